"""A faster decoder for the lines of a history whose ensemble is known.

Most of a `state`, such as its vote and its reason, is only for people.  Building all of that and then converting it
takes nearly twice as long as decoding the typed value directly.  But decoding line by line slows down the ops of
clients.  So each chunk is decoded in the way that would have been best for the earlier ones.

Anything unusual is rejected here.  The reader then decodes it in the plain way, or reports the error.  There is one
difference: a number that Python cannot hold, such as 1e999, is accepted here in a field that no checker reads.
"""

from __future__ import annotations

import functools
import io
from typing import Any, Generic, Literal, TypeVar

import msgspec

from onethrone.checker.history import Op, Process
from onethrone.checker.history.op import decode_lines
from onethrone.checker.schema import RESERVED_NAMES, RunOp, State, Stored

REPORT_BYTES = 170
"""Mean length of a line above which reports outweigh the rest.  A client's op has 110 bytes, a state 300 to 700."""

_STATE, _STORED = b'"f":"state"', b'"f":"stored"'
"""Only hints: each decoder rejects other ops."""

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


class FastDecoder:
    """Decodes the lines that follow the op `run`.  Assign its `decode_lines` to `History.decode_lines`."""

    def __init__(self, run: RunOp) -> None:
        self._any_op, self._state_op, self._stored_op = _decoders(frozenset(run.ensemble))
        self._bytes = self._ops = 0

    def decode_lines(self, lines: bytes) -> list[Op]:
        """Decodes complete lines, one op each.  A `state` or `stored` may already have its typed value.

        Raises:
            JSON_ERRORS: A line is unusual or malformed.
        """
        # Text that is skipped is not checked for UTF-8.
        if self._bytes > REPORT_BYTES * self._ops and lines.isascii():
            state, stored, other = self._state_op.decode, self._stored_op.decode, self._any_op.decode
            ops = [
                state(line) if line.find(_STATE) > 0 else stored(line) if line.find(_STORED) > 0 else other(line)
                for line in io.BytesIO(lines)
            ]
        else:
            ops = decode_lines(lines, self._any_op)
        self._bytes += len(lines)
        self._ops += len(ops)
        return ops


@functools.lru_cache(maxsize=100)
def _decoders(hosts: frozenset[str]) -> tuple[msgspec.json.Decoder[Op], ...]:
    """Returns decoders for any op, for `state` and for `stored`.  They intern the names of the hosts."""
    one_of: Any = Literal
    narrow: Any = _NarrowOp
    host = one_of[tuple(hosts)]
    return (
        msgspec.json.Decoder(narrow[int | one_of[(*RESERVED_NAMES, *hosts)], str, Any, host]),
        msgspec.json.Decoder(narrow[host, Literal["state"], State, host]),
        msgspec.json.Decoder(narrow[host, Literal["stored"], Stored, host]),
    )
