"""Decodes the lines of a history whose run is known.  It exists for speed alone: no verdict depends on it.

Most of a `state` is for people: its vote, its reason, the evidence of a follower.  To build all that, and then a typed
value of it, takes twice as long as to decode the typed value from the text.  But to decode each value by itself slows
the ops of clients down.  So each chunk is decoded in the way that would have suited the one before.

Whatever is unusual is refused here.  The reader then decodes it in the plain way, or says what is wrong.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, Literal

import msgspec

from checker.history import Op
from checker.vocabulary import NO_HOSTS, RunOp, State

REPORT_BYTES = 170
"""Mean length of a line above which reports outweigh the rest.  A client's op has 110 bytes, a state 300 to 700."""

_state = msgspec.json.Decoder(State).decode
_anything = msgspec.json.Decoder().decode


class Decoding:
    """`decode_lines` is for `History.decode_lines`."""

    def __init__(self, run: RunOp) -> None:
        self._hosts = run.ensemble
        self._with_values, self._with_texts = _decoders(tuple(run.ensemble))
        self._many_reports = False

    def decode_lines(self, lines: bytes) -> list[Op]:
        """The ops; a `state` may have its typed value.  Raises one of `NO_OP`."""
        if self._many_reports and lines.isascii():  # text that is skipped is not checked for UTF-8
            ops, hosts = self._with_texts(lines), self._hosts
            for op in ops:
                text = op.value
                if text is not None:
                    op.value = _state(text) if op.f == "state" and op.process in hosts else _anything(text)
        else:
            ops = self._with_values(lines)
        self._many_reports = len(lines) > REPORT_BYTES * len(ops)
        return ops


@functools.lru_cache(maxsize=100)
def _decoders(hosts: tuple[str, ...]) -> list[Callable[[bytes], list[Op]]]:
    """One that decodes values, and one that leaves them as text.  Both reuse the names of hosts."""
    literal: Any = Literal
    names: list[Any] = [("process", int | literal[(*NO_HOSTS, *hosts)]), ("server", literal[(None, *hosts)], None)]
    kinds: list[Any] = [
        msgspec.defstruct("OpOfRun", [*names, ("value", value, None)], bases=(Op,), gc=False)
        for value in (Any, msgspec.Raw)
    ]
    return [msgspec.json.Decoder(kind).decode_lines for kind in kinds]
