"""Decodes the lines of a history whose run is known.  It exists for speed alone.

Most of a `state` is for people, such as its vote and its reason.  To build all that, and then a typed value of it,
takes nearly twice as long as to decode the typed value from the text.  But to decode each value by itself slows the ops
of clients down.  So each chunk is decoded in the way that would have suited those before.

Whatever is unusual is refused here.  The reader then decodes it in the plain way, or says what is wrong.  There is
one difference: a number that Python cannot hold, such as 1e999, passes here in a field that no checker reads.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, Generic, Literal, TypeVar

import msgspec

from checker.history import Op, Process
from checker.vocabulary import NO_HOSTS, RunOp, State

REPORT_BYTES = 170
"""Mean length of a line above which reports outweigh the rest.  A client's op has 110 bytes, a state 300 to 700."""

_state = msgspec.json.Decoder(State).decode
_anything = msgspec.json.Decoder().decode

P = TypeVar("P", bound=Process)
V = TypeVar("V")
S = TypeVar("S", bound=str)


class _NarrowOp(Op, Generic[P, V, S], gc=False):
    """One class for all decoders: Python is slower with objects of several classes in one loop."""

    process: P
    value: V = None  # type: ignore[assignment]  # msgspec allows no union with Raw
    server: S | None = None


class Decoding:
    """`decode_lines` is for `History.decode_lines`."""

    def __init__(self, run: RunOp) -> None:
        self._hosts = frozenset(run.ensemble)
        self._bytes = self._ops = 0

    def decode_lines(self, lines: bytes) -> list[Op]:
        """The ops; a `state` may have its typed value.  Raises one of `NO_OP`."""
        hosts = self._hosts
        # Text that is skipped is not checked for UTF-8.
        values_as_text = self._bytes > REPORT_BYTES * self._ops and lines.isascii()
        ops = _decoder(hosts, values_as_text)(lines)
        for op in ops if values_as_text else ():
            text = op.value
            if text is not None:
                op.value = _state(text) if op.f == "state" and op.process in hosts else _anything(text)
        self._bytes += len(lines)
        self._ops += len(ops)
        return ops


@functools.lru_cache(maxsize=100)
def _decoder(hosts: frozenset[str], values_as_text: bool) -> Callable[[bytes], list[Op]]:
    """It knows the names of the hosts, and so makes no copies of them."""
    one_of: Any = Literal
    narrow: Any = _NarrowOp
    value = msgspec.Raw if values_as_text else Any
    kind = narrow[int | one_of[(*NO_HOSTS, *hosts)], value, one_of[tuple(hosts)]]
    return msgspec.json.Decoder(kind).decode_lines
