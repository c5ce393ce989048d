"""What a violation names: the ops that prove it, and the values that are lost or came from nowhere."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.facts.values import LISTED_MAX
from tests.checker.history_builder import CONVERGENCE_S, HistoryBuilder, good
from tests.checker.verdicts import violations


def test_a_lost_value_comes_with_all_that_shows_it_committed(tmp_path: Path) -> None:
    builder = good()
    read = builder.add(3, "ok", "read", [4, 4], at=4.0, server="n1")
    other = builder.add(3, "ok", "read", [5, 5], at=4.1, server="n1")
    builder.drop("read-all", 8.1)
    builder.drop("read-all", 8.11)
    finals = []
    for n, host in enumerate(builder.hosts):
        builder.add(2, "invoke", "read-all", at=8.2 + n / 10, server=host)
        finals.append(builder.add(2, "ok", "read-all", [[1, 3], [5, 5]], at=8.25 + n / 10, server=host))
    losses = violations(builder, "durability", tmp_path)
    assert [v.ops for v in losses] == [[read.index, *(final.index for final in finals)]]
    assert other.index not in losses[0].ops


def test_a_stretch_without_a_leader_names_the_op_that_began_it(tmp_path: Path) -> None:
    """n1 leaves its leader at 1 s, and says so again at 2 s: the leader was lost at 1 s."""
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    looking = builder.state("n1", at=1.0)
    again = builder.state("n1", at=2.0)
    builder.end(at=2.0 + CONVERGENCE_S)
    (violation,) = violations(builder, "convergence", tmp_path)
    assert {looking.index, again.index} <= set(violation.ops)
    assert violation.time == round((1.0 + CONVERGENCE_S) * 1e9)


def test_values_from_nowhere_are_named_up_to_a_hundred(tmp_path: Path) -> None:
    builder = good()
    builder.add(3, "ok", "read-all", [[1, 3], [50, 52]], at=8.5, server="n1")
    builder.add(3, "ok", "read-all", [[1, 3], [1000, 5000]], at=8.6, server="n1")
    few, many = [v.message for v in violations(builder, "durability", tmp_path) if "no client wrote" in v.message]
    assert ": 50-52 (" in few
    assert f": 1000-{999 + LISTED_MAX}, ... (" in many


def test_too_few_votes_name_the_ops_that_showed_them(tmp_path: Path) -> None:
    """The third report shows nothing new, and of servers that have no vote a hundred are named."""
    builder = good()
    reports = [
        builder.state("n3", "LEADING", "discovery", at=2.31 + n / 100, leader=3, evidence={"votes": votes})
        for n, votes in enumerate(([3, *range(100, 180)], [3, *range(200, 280)], [3, 100]))
    ]
    builder.state("n3", at=2.4)
    (violation,) = violations(builder, "evidence", tmp_path)
    assert violation.ops == [report.index for report in reports[:2]]
    assert ", 179, 200," in violation.message
    assert "219" in violation.message
    assert "220" not in violation.message


@pytest.mark.parametrize("shown_in", [0, 2])
def test_only_earlier_evidence_serves_a_resumed_epoch_whatever_the_clock_says(tmp_path: Path, shown_in: int) -> None:
    builder = HistoryBuilder(3, strict_epochs=False)
    for n, role in enumerate(["LEADING", "LOOKING", "LEADING", "LOOKING"]):
        evidence = {"votes": [1, 2], "epoch_acks": [1, 2]} if n == shown_in else None
        state = {"role": role, "epoch": 1, "established": role == "LEADING", "evidence": evidence}
        builder.add("n1", "info", "state", state, at=1, host_time=n, time_error=10).time -= n
    builder.end(at=3)
    assert [one.code for one in violations(builder, "evidence", tmp_path)] == (["no-evidence"] if shown_in else [])
