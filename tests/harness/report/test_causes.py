"""The report says why a promise broke, and which server to inspect."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from onethrone.checker.catalog import CODES
from onethrone.checker.damage import SENTENCES
from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.report.build import build
from onethrone.harness.report.causes import find_cause
from onethrone.harness.report.faults import cut_off
from onethrone.harness.report.formatting import timestamp
from onethrone.harness.simulator.run import simulate
from tests.checker.story import Story, cut


def test_every_promise_has_a_plain_meaning() -> None:
    assert SENTENCES.keys() == CODES.keys()


def test_the_one_server_that_does_not_follow_is_named_with_its_reason() -> None:
    retry = [{"role": "FOLLOWING", "phase": "discovery"}, {"role": "LOOKING", "reason": "refused"}]
    reports: dict[str, list[Any]] = {
        "n1": [{"role": "FOLLOWING"}],
        "n2": [{"role": "LEADING", "established": True}],
        "n3": retry * 3,
    }
    timeline = Timeline.of(
        Op(time, time, host, "info", "state", {"epoch": 2} | state)
        for host, states in reports.items()
        for time, state in enumerate(states)
    )
    cause = find_cause(Violation("convergence", "", [], list(reports), [], 4, since=0, until=9), timeline, {})
    assert cause.servers == ["n3"]
    assert 'n3 went back to LOOKING 3 times (reason: "refused")' in cause.text


def test_the_end_of_a_partition_is_no_recovery(tmp_path: Path) -> None:
    story = Story(3)
    story.elect("n3", epoch=1, at=0.5)
    story.fault("f1", "partition", cut("n3", "n1 n2"), begin=2, end=7)
    story.end(at=8)
    view = build(tmp_path, story.check(tmp_path))
    assert "n3 is cut off from n1 and n2" in view["violated"][0]["violations"][0]["cause"]
    assert "n3 is still leading" in view["steps"][-1].text


def test_a_cut_in_one_direction_cuts_nobody_off() -> None:
    assert not cut_off(InjectedFault("f1", "partition", 0, links={"n1": ["n2", "n3"]}))


def test_a_lost_value_is_shown_where_it_was_acknowledged(tmp_path: Path) -> None:
    run = simulate(1, bug="sync-commits-lost", save_to=tmp_path)
    violation = build(tmp_path, run.verdict)["violated"][0]["violations"][0]
    create = run.ops[violation["ops"][0]["index"]]
    assert f"{create.value}, was acknowledged at {timestamp(create.time)}" in violation["cause"]
    assert f"irst at {timestamp(violation['time'])}: " in (tmp_path / "report.html").read_text(), (
        "as its card writes it"
    )
