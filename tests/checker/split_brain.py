"""The history of a primary that loses writes in a split brain, for the tests of warnings."""

from __future__ import annotations

from typing import Any

from tests.checker.history_builder import partition
from tests.checker.primary_builder import DEADLINES, PrimaryHistoryBuilder

UNENFORCED = ["durability", "unique-leader", "epochs", "evidence"]
KEPT = [[1, 9], [115, 161]]


def enforcing(guarantee: str, **limits: float) -> dict[str, Any]:
    return {"unjudged": [name for name in UNENFORCED if name != guarantee], "bounds": DEADLINES | limits}


def split_brain(run: dict[str, Any] | None = None, until: int = 30, **replication: Any) -> PrimaryHistoryBuilder:
    """n1 is isolated at 10 s, and takes the writes from 10 on.  n2 takes those from 115 on, beginning at 15 s."""
    builder = PrimaryHistoryBuilder(run=run, loss_setting="min-replicas", fencing_setting="watchdog", **replication)
    builder.writes("n1", 1, 1, until)
    builder.hit(partition("n1", "n2 d1 d2 d3"), 10, 30)
    builder.promote("n2", 14)
    builder.writes("n2", 115, 15, 62)
    builder.idles("n1", 31)
    if replication.get("rewinds", True):
        builder.streams("n1", "n2", 32)
    return builder
