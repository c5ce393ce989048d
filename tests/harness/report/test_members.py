"""Who is a member when, and how causes, explanations and inconclusive verdicts name a change."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import expect

from onethrone.checker.verdict import check
from onethrone.harness.report.build import build
from onethrone.harness.report.view import RunView
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.runs.live_view.screen import frame
from onethrone.harness.runs.live_view.watcher import HistoryWatcher
from tests.checker.history_builder import partition
from tests.harness.report.membership_histories import Changing, disrupted, leader_replaced
from tests.harness.report.pages import drawn_labels, lane_point
from tests.support.browser import Open


def view_of(builder: Changing, folder: Path) -> RunView:
    return build(folder, check(builder.finish().write(folder / "history.jsonl")))


def causes(builder: Changing, folder: Path) -> list[str]:
    return [row.why for row in view_of(builder, folder).changes.rows[1:]]


def test_a_host_changes_its_status_at_the_request_and_at_the_decision() -> None:
    statuses = Timeline.of(leader_replaced().ops).membership_history.statuses
    assert {host: [(entry.time / 1e9, entry.status) for entry in entries] for host, entries in statuses.items()} == {
        "n1": [(0, "voter"), (18, "leaving"), (18.5, "removed")],
        "n2": [(0, "voter")],
        "n3": [(0, "voter")],
        "n4": [(0, "spare"), (4, "joining"), (5, "learner"), (9, "being promoted"), (9.5, "voter")],
        "n5": [(0, "spare"), (13, "joining"), (13.2, "spare")],
    }


def test_ops_that_the_checker_would_refuse_change_nothing() -> None:
    builder = Changing()
    builder.change("f1", "remove", "n9", at=3)
    builder.change("f2", "explode", "n1", at=4)
    builder.add("n1", "info", "members", {"voters": 3}, at=5)
    assert Timeline.of(builder.ops).membership_history.changes == {}


def test_a_quorum_is_that_of_the_voters_at_the_time(tmp_path: Path) -> None:
    builder = leader_replaced()
    builder.fault("f5", "partition", partition("n2", "n3 n4"), begin=22, end=28)
    builder.campaigns("n4", 4, at=23)
    builder.wins("n4", 4, "n3", at=23.2)
    assert causes(builder, tmp_path)[1] == "n2 was isolated from n3 and n4 (partition f5)."


def test_a_loss_during_a_change_names_both(tmp_path: Path) -> None:
    builder = Changing()
    builder.change("f1", "remove", "n3", at=4, outcome="info")
    builder.fault("f2", "kill", [{"down": ["n1"]}], begin=5, hosts=["n1"])
    builder.wins("n2", 3, "n3", at=6)
    assert causes(builder, tmp_path) == ["n1 was killed (kill f2), while the removal of n3 (f1) was pending."]


def test_a_removed_server_that_deposes_the_leader_is_named(tmp_path: Path) -> None:
    view = view_of(disrupted(), tmp_path)
    assert [row.change.cause for row in view.changes.rows] == ["start", "disrupted"]
    assert "The removal of n3" in str(view.opening)
    explanation = view_of(disrupted(times=12), tmp_path).opening
    assert "the removed server n3 still running" in explanation.why
    assert explanation.faults == ["f1"]


def test_the_explanation_says_of_which_voters_a_majority_is(tmp_path: Path) -> None:
    builder = leader_replaced()
    builder.stopped("n2", at=21)
    builder.campaigns("n3", 4, at=22)
    builder.campaigns("n4", 4, at=22)
    lines = [line.text for line in view_of(builder, tmp_path).opening.lines]
    assert any(line.endswith("The voters are then n2, n3 and n4.") for line in lines)


def test_a_new_server_on_a_used_host_is_not_blamed_for_forgetting(tmp_path: Path) -> None:
    builder = Changing()
    builder.says("n3", "FOLLOWING", 2, leader=1, epoch=2, accepted_epoch=2)
    builder.change("f1", "remove", "n3", at=3)
    builder.lists("n1 n2", "n1 n2", at=3.1)
    builder.stopped("n3", at=3.5)
    builder.change("f2", "add-voter", "n3", at=4)
    builder.started("n3", at=4.1)
    builder.says("n3", "LOOKING", 4.2, accepted_epoch=0)
    builder.says("n3", "LEADING", 5, epoch=2, established=True)
    assert "forgotten" not in view_of(builder, tmp_path).opening.why


def test_an_inconclusive_verdict_says_who_has_not_listed_the_change(tmp_path: Path) -> None:
    builder = Changing()
    builder.change("f1", "remove", "n3", at=4)
    builder.lists("n1", "n1 n2", at=5)
    view = view_of(builder, tmp_path)
    assert view.header.reason_groups[0].title == "A membership change was still pending at the end of the run."
    assert view.members
    assert view.members.rows[0].outcome == "Pending: n2 did not report the new membership."


def test_the_live_view_shows_the_members(tmp_path: Path) -> None:
    builder = leader_replaced()
    watcher = HistoryWatcher(builder.write(tmp_path / "history.jsonl"))
    watcher.read(1 << 20)
    lines = ["".join(text for text, _ in line).split()[:2] for line in frame(watcher, 100, 24)]
    assert lines[2:7] == [["n1", "removed"], ["n2", "voter"], ["n3", "voter"], ["n4", "voter"], ["n5", "spare"]]
    assert "n4 is a learner" in [entry.text for entry in watcher.status.events]


@pytest.mark.browser
def test_the_timeline_draws_each_status(open_report: Open, tmp_path: Path) -> None:
    page = open_report(tmp_path, check(leader_replaced().finish().write(tmp_path / "history.jsonl")))
    assert drawn_labels(page, "0") >= {"spare", "learner", "voter", "removed"}
    x, y = lane_point(page, 3, 4.5)
    page.mouse.move(x, y + 20)
    expect(page.locator("#tip")).to_contain_text("n4: joining (pending)")
    expect(page.locator("#instant-table tr").last).to_have_text("n5spare")
