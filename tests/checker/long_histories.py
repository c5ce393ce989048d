"""The beginning and the end of a run of 100 s, around whatever a test puts between them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder, partition

EVERYONE = ("n1", "n2", "n3")


def led(**run: Any) -> HistoryBuilder:
    builder = HistoryBuilder(3, **run)
    builder.elect("n3", epoch=1, at=0.5)
    builder.create(1, at=1.0)
    builder.phase("storm", at=1.5)
    return builder


def checked(builder: HistoryBuilder, folder: Path, epoch: int = 2) -> Verdict:
    """Ends the run well at 100 s: n3 leads this epoch, and n1 is isolated for a while."""
    builder.epochs = dict.fromkeys(EVERYONE, (epoch, epoch))
    builder.phase("majority", at=90)
    builder.fault("last", "partition", partition("n1", "n2 n3"), begin=90.1, end=95.1)
    builder.state("n1", at=90.4)
    builder.phase("everyone", at=95)
    builder.follow("n1", "n3", epoch, at=95.4)
    builder.phase("end", at=99)
    values = sorted(op.value for op in builder.ops if op.f == "create" and op.type == "ok")
    for host in EVERYONE:
        builder.read_all(host, [[value, value] for value in values], at=99.1)
    builder.end(at=100)
    return builder.check(folder)


def answer(verdict: Verdict) -> str:
    """ "passed", or the code of the first violation, or else of the first reason."""
    return "passed" if verdict.valid is True else (verdict.violations or verdict.inconclusive)[0].code
