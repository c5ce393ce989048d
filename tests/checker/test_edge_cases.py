"""Details of the checkers that mutation testing showed to be untested (CONTRIBUTING.md)."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker import group_results
from onethrone.checker.facts.loading import load
from onethrone.checker.history import HistoryError
from onethrone.checker.results import Reason, Result, not_reported
from onethrone.checker.verdict import check
from tests.checker.clock_errors import SECOND, assert_spans, report, split
from tests.checker.story import Story, good
from tests.checker.verdicts import violations


def test_a_value_that_was_acknowledged_without_an_invoke_must_not_be_lost(tmp_path: Path) -> None:
    story = good()
    story.add(1, "ok", "create", 6, at=3.5, server="n1")
    assert story.check(tmp_path).broken == ["durability"]


def test_a_value_that_only_a_read_of_everything_committed_is_proven_by_that_read(tmp_path: Path) -> None:
    story = good()
    story.create(6, at=3.5, type="info")
    proof = story.add(3, "ok", "read-all", [[1, 6]], at=4.5, server="n1")
    lost, *_ = violations(story, "durability", tmp_path)
    assert proof.index in lost.ops


def test_a_majority_without_a_leader_is_described_with_the_fault_on_whom_it_follows(tmp_path: Path) -> None:
    story = Story(3)
    story.elect("n3", epoch=1, at=0.5)
    story.fault("f1", "pause", [{"paused": ["n3"]}], begin=1, hosts=["n3"])
    story.state("n2", at=2)
    story.end(at=9)
    (violation,) = violations(story, "convergence", tmp_path)
    assert violation.message.endswith("n1 is FOLLOWING n3 in epoch 1; n2 is LOOKING")


def test_a_leader_behind_its_quorum_is_named_with_its_system_and_those_ahead(tmp_path: Path) -> None:
    story = Story(3)
    for host, about in story.ops[0].value["ensemble"].items():
        about["system"] = "Theirs" if host == "n3" else "Ours"
    story.lead("n3", 1, 1, epoch_acks={"1": [0, 7], "2": [0, 7], "3": [0, 0]})
    (violation,) = violations(story, "leader-history", tmp_path)
    assert violation.servers == ["n1", "n2", "n3"]
    assert violation.message.startswith("n3 leads")
    assert violation.message.endswith("; involved: n1 (Ours), n2 (Ours) and n3 (Theirs)")


def test_connections_that_stayed_silent_after_a_fault_are_noted(tmp_path: Path) -> None:
    story = good()
    over = next(op for op in story.ops if (op.f, op.type) == ("partition", "ok") and op.value["step"] == "stop")
    over.value["evidence"] = {"n1": {"silent_ms": {"10.42.0.3:3888": 1500}}}
    assert "up to 1.5 s away on port 3888" in story.check(tmp_path).notes[0]


def test_votes_are_counted_when_they_are_given(tmp_path: Path) -> None:
    story = Story(3)
    for at, to in enumerate(("nobody", 2, 2), 1):
        story.state("n1", at=at, granted={"epoch": 1, "to": to})
    assert story.check(tmp_path).to_dict()["results"]["votes"]["stats"] == {"votes": 1}


def test_groups_that_report_nothing_count_only_if_none_reports_anything() -> None:
    silent = not_reported("votes", "no votes")
    assert group_results.merge("votes", {"a": Result("votes", True), "b": silent}, {}) == Result("votes", True)
    assert group_results.merge("votes", {"b": silent}, {}) == Result(
        "votes", "unknown", [], 0, [Reason("not-reported", "no votes (group b)", groups=("b",))], {}, False
    )


def test_a_cut_history_may_state_a_lease_of_zero_and_must_state_a_run(tmp_path: Path) -> None:
    story = Story(3, lease_s=0)
    story.phase("storm", at=50)
    assert load(story.ops).horizon == 40 * SECOND
    story.ops[0].value = 7
    with pytest.raises(HistoryError, match="the value of 'run'"):
        check(story.write(tmp_path / "h.jsonl"))


def test_starvation_may_have_begun_before_a_state_that_is_sorted_ahead_of_it(tmp_path: Path) -> None:
    story = split()
    for host in ("n1", "n5"):
        report(story, f"{host} LOOKING", 21)
        report(story, f"{host} starved", 22, 4)
    assert_spans(story, tmp_path, 8, 8)
