"""What clients appended to contended lists, and what they saw of them (docs/checking.md, "linearizable").

The model is that of Elle's list-append test, with one operation in each transaction.  The value of every op is
[key, value, list].  An `append` adds a unique value to the list with that key, and a `read-list` has the value 0.

The rules:

1.  The `ok` of an append shows the list up to its own value.  A list without that value shows nothing.
2.  An append without an `ok` or a `fail` may take effect at any later time, or never.
3.  An answer without an `invoke` may have been asked for at any earlier time.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.history import Op
from onethrone.checker.schema import InvalidValue

NAMES: Final = ("append", "read-list")


class _Value(NamedTuple):
    key: int
    value: int
    seen: list[int] | None


class Call(msgspec.Struct, eq=False, gc=False):
    """One append or read, which took effect between `since` and `until`, in ns, if it did."""

    ops: list[Op]
    value: int
    """0 for a read."""
    since: int = -FOREVER
    until: int = FOREVER
    seen: list[int] | None = None
    """The list when it had taken effect, if its answer shows that."""

    @property
    def last(self) -> Op:
        """Its answer, or else its `invoke`."""
        return self.ops[-1]

    @property
    def server(self) -> str:
        """What a sentence calls its server."""
        return self.last.server or "a server"


def by_key(ops: Iterable[Op]) -> dict[int, list[Call]]:
    """Pairs ops with one of the `NAMES`, which are in the order of the file.  Raises InvalidValue."""
    calls: dict[int, list[Call]] = defaultdict(list)
    known: dict[object, Call] = {}
    for op in ops:
        key, value, seen = _parse(op)
        identity = (key, value, None if value else op.process)
        if (call := known.get(identity)) is None:
            call = known[identity] = Call([op], value, op.time if op.type == "invoke" else -FOREVER)
            calls[key].append(call)
        elif op.type != "invoke" and call.last.type == "invoke":
            call.ops.append(op)
        elif value:
            advice = "each value may be appended only once, with one outcome"
            raise InvalidValue(f"'append' of {value} was already invoked or completed; {advice}", op.index)
        if op.type == "ok":
            call.until, call.seen = max(op.time, call.since), _up_to(value, seen or []) if value else seen
        if op.type != "invoke" and not value:
            del known[identity]
    return dict(calls)


def _parse(op: Op) -> tuple[int, int, list[int] | None]:
    try:
        key, value, seen = msgspec.convert(op.value, _Value)
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of {op.f!r} must be [key, value, list or null]: {error}", op.index) from None
    if bool(value) != (op.f == "append"):
        raise InvalidValue(f"{op.f!r} cannot have the value {value}; only reads have the value 0", op.index)
    return key, value, seen


def _up_to(value: int, seen: list[int]) -> list[int] | None:
    """A client may have read the list after its append, so what follows its value need not be committed."""
    while seen and seen[-1] != value:
        seen.pop()
    return seen or None
