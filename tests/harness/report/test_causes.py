"""The report says why a promise broke, and which server to inspect."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from onethrone.checker.catalog import LIVENESS, SAFETY
from onethrone.checker.history import Op
from onethrone.harness.report.build import build
from onethrone.harness.report.causes import Causes
from onethrone.harness.report.faults import FaultRow
from onethrone.harness.report.formatting import Strings, timestamp
from onethrone.harness.report.lanes import Lane
from onethrone.harness.report.violations import MEANS
from onethrone.harness.simulator.run import simulate
from tests.checker.story import Story, cut


def lane(host: str, *states: dict[str, Any]) -> Lane:
    made = Lane(host, Strings(1000), Strings(1000))
    for n, state in enumerate(states):
        made.feed(Op(n, n, host, "info", "state", {"epoch": 2} | state))
    return made


def test_every_promise_has_a_plain_meaning() -> None:
    assert tuple(MEANS) == SAFETY + LIVENESS


def test_the_one_server_that_does_not_follow_is_named_with_its_reason() -> None:
    retry = [{"role": "FOLLOWING", "phase": "discovery"}, {"role": "LOOKING", "reason": "refused"}]
    lanes = {
        "n1": lane("n1", {"role": "FOLLOWING"}),
        "n2": lane("n2", {"role": "LEADING", "established": True}),
        "n3": lane("n3", *retry * 3),
    }
    violation = {"promise": "convergence", "servers": list(lanes), "since": 0, "time": 4, "until": 9}
    found = Causes(lanes, {}, [], 9).of(violation)
    assert found["who"] == ["n3"]
    assert 'n3 went back to LOOKING 3 times (reason: "refused")' in found["cause"]


def test_the_end_of_a_partition_is_no_recovery(tmp_path: Path) -> None:
    story = Story(3)
    story.elect("n3", epoch=1, at=0.5)
    story.fault("f1", "partition", cut("n3", "n1 n2"), begin=2, end=7)
    story.end(at=8)
    view = build(tmp_path, story.check(tmp_path).to_dict())
    assert "n3 is cut off from n1 and n2" in view["broken"][0]["violations"][0]["cause"]
    assert "n3 is still leading" in view["led_to"][-1]["text"]


def test_a_cut_in_one_direction_cuts_nobody_off() -> None:
    assert not FaultRow("f1", "partition", 0, links={"n1": ["n2", "n3"]}).cut_off()


def test_a_lost_value_is_shown_where_it_was_acknowledged(tmp_path: Path) -> None:
    run = simulate(1, bug="sync-commits-lost", save_to=tmp_path)
    violation = build(tmp_path, run.verdict.to_dict())["broken"][0]["violations"][0]
    create = run.ops[violation["ops"][0]["index"]]
    assert f"{create.value}, was acknowledged at {timestamp(create.time)}" in violation["cause"]
    assert f"irst at {timestamp(violation['time'])}: " in (tmp_path / "report.html").read_text(), (
        "as its card writes it"
    )
