"""Planned failovers: their downtime, and which refusals count against the cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.model.results import Result
from onethrone.harness.workloads.operations import ranges
from onethrone.plugins.applications.checker.verdict_part import summaries_of
from tests.checker.history_builder import partition
from tests.checker.primary_builder import PrimaryHistoryBuilder

REFUSAL = "refused: NOGOODSLAVE No suitable replica to promote"


def asked(answer: str | None, down_s: range = range(0), lists: bool = False) -> PrimaryHistoryBuilder:
    """n1 is asked to step down at 30 s. The application's requests fail in the seconds `down_s`."""
    api = {"sid": 20, "role": "service", "name": "api", "used_by": []}
    run = {"ensemble": {"api": api}, "applications": {"api": {"kind": "http", "host": "api", "lists": lists}}}
    builder = PrimaryHistoryBuilder(run=run, settle_s=13)
    for step, at in (("start", 30), ("stop", 31)):
        value = {"fault": "ask", "hosts": ["n1"], "effects": [], "step": step}
        builder.add("nemesis", "invoke", "step-down", value, at=at)
        builder.add("nemesis", "ok", "step-down", value | {"evidence": {"n1": {"answer": answer}}}, at=at + 0.1)
    for tick in range(5, 310):
        builder.add(1000 + tick, "invoke", "app-read", at=tick / 5, via="api")
        builder.add(1000 + tick, "info" if tick // 5 in down_s else "ok", "app-read", at=tick / 5 + 0.01, via="api")
    return builder


def result_of(builder: PrimaryHistoryBuilder, folder: Path) -> Result:
    return next(result for result in builder.finish().check(folder).results if result.name == "switchover")


@pytest.mark.parametrize(("down_s", "planned_s"), [(range(0), 0), (range(33, 37), 4), (range(20, 24), 0)])
def test_a_planned_failover_has_its_own_downtime(down_s: range, planned_s: int, tmp_path: Path) -> None:
    builder = asked("accepted: OK", down_s)
    builder.promote("n2", 32, "n1")
    (summary,) = summaries_of(builder.finish().check(tmp_path))
    (planned,) = summary.planned_failovers
    assert (planned.old, planned.new, round(planned.downtime_ns / 1e9)) == ("n1", "n2", planned_s)
    assert any(outage.is_planned for outage in summary.outages) is bool(planned_s)


@pytest.mark.parametrize(("answer", "quote"), [(REFUSAL, 'refused: "NOGOODSLAVE No'), ("accepted: OK", "n1 was still")])
def test_a_healthy_cluster_that_keeps_its_primary_gets_a_warning(answer: str, quote: str, tmp_path: Path) -> None:
    builder = asked(answer)
    builder.hit(partition("api", "n1 n2"), 20, 28)  # this leaves the cluster healthy
    (warning,) = result_of(builder, tmp_path).warnings
    assert warning.code == "switchover-refused"
    assert quote in warning.message


@pytest.mark.parametrize(
    ("answer", "killed", "at", "why"),
    [
        (REFUSAL, "n2", 20, "catching up"),
        (REFUSAL, "d1", 20, "catching up"),
        ("accepted: OK", "d1", 32, "the run went on"),
        ("cannot log in to a Sentinel", "d1", 5, "cannot log in"),
        (None, "d1", 5, "no answer"),
    ],
)
def test_other_failed_requests_test_nothing(answer: str | None, killed: str, at: int, why: str, tmp_path: Path) -> None:
    builder = asked(answer)
    builder.kill(killed, at, at + 2)
    builder.streams("n2", "n1", at + 3)
    result = result_of(builder, tmp_path)
    assert (result.status, result.findings) == ("not tested", [])
    assert why in result.inconclusive[0].message


@pytest.mark.parametrize(("lost", "cause"), [({32, 33}, "cluster"), ({37, 38}, "unknown"), ({50, 51}, "application")])
def test_an_old_primary_that_stays_writable_loses_the_first_writes(lost: set[int], cause: str, tmp_path: Path) -> None:
    builder = asked("accepted: OK", lists=True)
    builder.writes("n1", 1, 1, 42)
    builder.promote("n2", 32)
    for second in range(32, 62):
        builder.create(100 + second, second + 0.4, "ok", "n2")
    builder.streams("n1", "n2", 42)
    for second in range(1, 60):
        builder.add(2000 + second, "invoke", "app-write", second, at=second + 0.5, via="api")
        builder.add(2000 + second, "ok", "app-write", second, at=second + 0.6, via="api")
    builder.add(2000, "invoke", "app-list", at=61.5, via="api")
    builder.add(2000, "ok", "app-list", {"values": ranges({*range(1, 60)} - lost), "repeats": []}, at=61.6, via="api")
    kept = [[1, 31], [132, 161]]
    (summary,) = summaries_of(builder.finish(n1=kept, n2=kept).check(tmp_path))
    assert summary.lost_by[cause] == summary.lost == 2
