"""Decodes the lines of a history whose run is known.  It exists for speed alone.

Most of a `state` is for people, such as its vote and its reason.  To build all that, and then a typed value of it,
takes nearly twice as long as to decode the typed value from the text.  But to decode each line by itself slows the ops
of clients down.  So each chunk is decoded in the way that would have suited those before.

Whatever is unusual is refused here.  The reader then decodes it in the plain way, or says what is wrong.  There is
one difference: a number that Python cannot hold, such as 1e999, passes here in a field that no checker reads.
"""

from __future__ import annotations

import functools
import io
from typing import Any, Generic, Literal, TypeVar

import msgspec

from onethrone.checker.history import Op, Process
from onethrone.checker.history.op import decode_lines
from onethrone.checker.schema import NO_HOSTS, OnDisk, RunOp, State

REPORT_BYTES = 170
"""Mean length of a line above which reports outweigh the rest.  A client's op has 110 bytes, a state 300 to 700."""

_STATE, _STORED = b'"f":"state"', b'"f":"stored"'
"""Hints only: a decoder refuses what is not for it."""

P = TypeVar("P", bound=Process)
F = TypeVar("F", bound=str)
V = TypeVar("V")
S = TypeVar("S", bound=str)


class _NarrowOp(Op, Generic[P, F, V, S], gc=False):
    """One class for all decoders: Python is slower with objects of several classes in one loop."""

    process: P
    f: F
    value: V = None  # type: ignore[assignment]
    server: S | None = None


class Decoding:
    """`decode_lines` is for `History.decode_lines`."""

    def __init__(self, run: RunOp) -> None:
        self._of_any, self._of_states, self._of_disks = _decoders(frozenset(run.ensemble))
        self._bytes = self._ops = 0

    def decode_lines(self, lines: bytes) -> list[Op]:
        """An op for each line; a `state` or `stored` may have its typed value.  Raises one of `JSON_ERRORS`."""
        # Text that is skipped is not checked for UTF-8.
        if self._bytes > REPORT_BYTES * self._ops and lines.isascii():
            state, stored, other = self._of_states.decode, self._of_disks.decode, self._of_any.decode
            ops = [
                state(line) if line.find(_STATE) > 0 else stored(line) if line.find(_STORED) > 0 else other(line)
                for line in io.BytesIO(lines)
            ]
        else:
            ops = decode_lines(lines, self._of_any)
        self._bytes += len(lines)
        self._ops += len(ops)
        return ops


@functools.lru_cache(maxsize=100)
def _decoders(hosts: frozenset[str]) -> tuple[msgspec.json.Decoder[Op], ...]:
    """For any op, for `state` and for `stored`.  They know the names of the hosts, and so make no copies of them."""
    one_of: Any = Literal
    narrow: Any = _NarrowOp
    host = one_of[tuple(hosts)]
    return (
        msgspec.json.Decoder(narrow[int | one_of[(*NO_HOSTS, *hosts)], str, Any, host]),
        msgspec.json.Decoder(narrow[host, Literal["state"], State, host]),
        msgspec.json.Decoder(narrow[host, Literal["stored"], OnDisk, host]),
    )
