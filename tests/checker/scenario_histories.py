"""Builds histories with a scenario called "it", and checks whether they reach it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from onethrone.checker.conclusions.scenarios import Reach
from tests.checker.history_builder import HistoryBuilder, partition
from tests.support.evidence import EVIDENCE_CHECKS


def led_by_n1(*signs: str, **run: Any) -> HistoryBuilder:
    builder = HistoryBuilder(3, scenarios={"it": signs}, **run)
    builder.elect("n1", epoch=1, at=0.5)
    return builder


def isolate(builder: HistoryBuilder, host: str, begin: float, end: float, scenario: str = "it.1") -> None:
    others = " ".join(other for other in builder.hosts if other != host)
    builder.fault(f"f{begin}", "partition", partition(host, others), begin, end, scenario=scenario)


def kill(builder: HistoryBuilder, host: str, begin: float, end: float) -> None:
    builder.fault(f"f{begin}", "kill", [{"down": [host]}], begin, end, scenario="it.1")
    builder.stopped(host, begin + 0.01)
    builder.started(host, end + 0.01)


def with_evidence(builder: HistoryBuilder, fault_type: str, effect: dict[str, Any], **evidence: Any) -> None:
    builder.fault("f1", fault_type, [effect], 5, 9, scenario="it.1")
    builder.entries[-1][2].value["evidence"] = {"n2": evidence}


def story_name(sign: str) -> str:
    """A test's function that builds the history for a sign has the same name as the check for that sign."""
    return EVIDENCE_CHECKS[sign].is_shown.__name__.lstrip("_")


def assert_reach(builder: HistoryBuilder, sign: str, hits: bool, folder: Path) -> None:
    builder.end(at=40)
    verdict = builder.check(folder)
    assert verdict.scenarios == {"it": Reach(1, 1) if hits else Reach(1, 0, sign)}
    assert ("it" in verdict.untestable.scenarios) != hits
