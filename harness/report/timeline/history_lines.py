"""The lines of the history that the page includes: all of a short run's, and the important ones of a long run's.

There is a budget for each of four ranks: the lines around each op that proves a violation; faults, phases and the
reports of established leaders; the requests of clients and the reports of waits for a CPU, which are both frequent; and
everything else.  The last two are all or nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from onethrone.checker.history import Op, encode
from onethrone.harness.report.columns import column
from onethrone.harness.report.formatting import as_dict, truncate, visible

CONTEXT_OPS = 12
"""Number of ops that are included before and after each proof."""
LINE_MAX = 6_000
"""Maximum length of a line."""
CUT_SHORT = " ... (truncated; see history.jsonl)"
PROOF_BYTES_MAX = 800_000
IMPORTANT_BYTES_MAX = 300_000
REQUEST_BYTES_MAX = 200_000
"""About 90 s at 10 operations a second.  Beyond that the plots show them, and they must not crowd out the rest."""
REST_BYTES_MAX = 800_000

_PROOF, _IMPORTANT, _REQUEST, _REST = range(4)


class HistoryLines:
    """Feed it every op.  `proofs` has the indexes of the ops that prove a violation."""

    def __init__(self, proofs: Iterable[int]) -> None:
        self._near_proofs = {proof + offset for proof in proofs for offset in range(-CONTEXT_OPS, CONTEXT_OPS + 1)}
        self._free_bytes = [PROOF_BYTES_MAX, IMPORTANT_BYTES_MAX, REQUEST_BYTES_MAX, REST_BYTES_MAX]
        self._lines: tuple[dict[int, str], ...] = ({}, {}, {}, {})

    def feed(self, op: Op) -> None:
        rank = _PROOF if op.index in self._near_proofs else _rank(op)
        if self._free_bytes[rank] <= 0:
            return
        line = self._lines[rank][op.index] = truncate(encode(op).decode().rstrip("\n"), LINE_MAX, CUT_SHORT)
        self._free_bytes[rank] -= len(line)
        if rank >= _REQUEST and self._free_bytes[rank] <= 0:
            self._lines[rank].clear()  # the beginning alone would be of little use

    def columns(self) -> dict[str, Any]:
        lines = {index: line for of_rank in self._lines for index, line in of_rank.items()}
        indexes = sorted(lines)
        return {"i": column(indexes), "x": [visible(lines[i]) for i in indexes], "all": min(self._free_bytes) > 0}


def _rank(op: Op) -> int:
    is_leader = op.f in ("act", "lead") or (op.f == "state" and bool(as_dict(op.value).get("established")))
    if op.process in ("nemesis", "controller") or is_leader:
        return _IMPORTANT
    return _REQUEST if isinstance(op.process, int) or op.f == "cpu-wait" else _REST
