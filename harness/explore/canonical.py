"""The canonical form of a server's state: without absolute times and connection ids, equivalent states are equal.

The model.  The core stores times and connection ids.  Here both are numbers far from any other in a state: the time is
always `NOW`, and connections are numbered from `CONN`.  So they can be recognized without knowing the fields, even in
those that a planted bug adds.

1.  `renumbered` copies a state.  It moves times back by the time that has passed, and renumbers the connections.  Times
    stop at `PAST`, since no timeout of the protocol is longer.
2.  `key` is equal for two states if and only if the core cannot tell them apart.  The order of a dict counts only if
    its keys are connections: a leader sends in that order, and may crash in between.
3.  `number_of` is 60 bits of a key's digest, so all processes agree on a state's number without communicating.

All copies share the immutable parts: configuration, quorums, messages and votes.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from hashlib import blake2b
from typing import Any, Final

import msgspec

from onethrone.node.config import Config
from onethrone.node.protocol.quorums import Hierarchical, Majority
from onethrone.node.protocol.votes import Ballot, Vote
from onethrone.node.wire.messages import Notification, QuorumPacket, Value

MS: Final = 1_000_000
NOW: Final = 1 << 52
CONN: Final = 1 << 54
_LOWEST, _TIMES_END, _CONNS_END = 1 << 51, 1 << 53, 1 << 55
PAST: Final = 2_000 * MS
"""The longest limit of an ensemble with the settings of `harness.explore.state_space`."""

_OWN_KEYS = frozenset((int, str, bytes, bool, float, type(None), Notification, QuorumPacket, Vote, Ballot))
_SHARED = _OWN_KEYS - {int} | {Config, Majority, Hierarchical}
_REPLACED = frozenset(("addresses", "reported"))
"""Fields that the core only ever replaces as a whole. They hold neither times nor connections."""


def renumbered(value: Any, passed: int, conns: Mapping[int, int]) -> Any:
    """A copy, `passed` nanoseconds later; a connection that `conns` does not name keeps its number."""
    return _copied(value, passed, conns, {})


def _copied(  # noqa: PLR0911 - one for each kind of value
    value: Any, passed: int, conns: Mapping[int, int], copies: dict[int, Any]
) -> Any:
    """`copies` maps the id of each original to its copy, so that shared objects stay shared."""
    kind = value.__class__
    if kind is int:
        if value < _LOWEST:
            return value
        if value < _TIMES_END:
            return max(value - passed, NOW - PAST)
        return conns.get(value, value) if value < _CONNS_END else value
    if kind in _SHARED:
        return value
    if kind is tuple:
        return tuple([_copied(item, passed, conns, copies) for item in value])
    if isinstance(value, tuple | frozenset):  # such as transactions: they hold neither
        return value
    if id(value) not in copies:
        copies[id(value)] = _copied_mutable(value, passed, conns, copies)
    return copies[id(value)]


def _copied_mutable(value: Any, passed: int, conns: Mapping[int, int], copies: dict[int, Any]) -> Any:
    kind = value.__class__
    if kind is dict:
        copy: Any = {
            _copied(name, passed, conns, copies): _copied(item, passed, conns, copies) for name, item in value.items()
        }
    elif kind is list or kind is set:
        copy = kind([_copied(item, passed, conns, copies) for item in value])
    else:
        copy = object.__new__(kind)
        copy.__dict__ = fields = value.__dict__.copy()
        for name, field in fields.items():
            if field >= _LOWEST if type(field) is int else not (type(field) in _SHARED or name in _REPLACED):
                fields[name] = _copied(field, passed, conns, copies)
    return copy


def key(value: Any) -> Hashable:  # noqa: PLR0911 - one for each kind of value
    """What two states have in common that the core cannot tell apart."""
    kind = value.__class__
    if kind in _OWN_KEYS:
        return value  # type: ignore[no-any-return]
    if kind is dict:
        items = [(name, key(item)) for name, item in value.items()]
        if items and (items[0][0].__class__ is not int or items[0][0] < CONN or items[0][1].__class__ is int):
            items.sort(key=_first)
        return tuple(items)
    if kind in _SHARED:
        return None  # the same in all states
    if kind is list or kind is tuple:
        return tuple([key(item) for item in value])
    if isinstance(value, tuple | frozenset):
        return value
    if kind is set:
        return frozenset(value)
    return tuple([field if type(field) in _OWN_KEYS else key(field) for field in value.__dict__.values()])


def _first(item: tuple[Any, Any]) -> Any:
    return item[0]


def _fields(message: Value) -> list[Any]:
    return [getattr(message, name) for name in message._fields]


_encode = msgspec.msgpack.Encoder(enc_hook=_fields, order="deterministic").encode


def number_of(name: Hashable) -> int:
    """The number of a key or a message.  Python's own `hash` of a text differs from process to process."""
    return int.from_bytes(blake2b(_encode(name), digest_size=8).digest()) >> 4
