"""Services in a report and in the live view."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import expect

from onethrone.checker.verdict import check
from onethrone.harness.report.build import build
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.runs.live_view.screen import frame
from onethrone.harness.runs.live_view.watcher import HistoryWatcher
from tests.checker.primary_builder import PrimaryHistoryBuilder
from tests.harness.report.pages import drawn_labels, lane_point
from tests.support.browser import Open


def with_coordinators() -> PrimaryHistoryBuilder:
    """d1 and d2 decide, and d3 is some other service.  Two kills of d1 overlap."""
    builder = PrimaryHistoryBuilder(deciders=["d1", "d2"])
    builder.kill("d1", 10, 30)
    builder.kill("d1", 20, 40)
    return builder


def test_a_service_is_down_while_any_fault_holds_it_and_has_a_lane_if_it_decides_or_is_hit(tmp_path: Path) -> None:
    told = with_coordinators()
    states = Timeline.of(told.ops).services
    assert list(states) == ["d1", "d2"]
    assert [(round(one.time / 1e9), one.role == "down") for one in states["d1"]] == [
        (0, False),
        (10, True),
        (40, False),
    ]
    told.kill("d3", 45, 50)
    view = build(tmp_path, check(told.finish().write(tmp_path / "history.jsonl")))
    assert [host["name"] for host in view.hosts] == ["n1", "n2"]
    assert [host["role"] for host in view.data["hosts"][2:]] == ["coordinator", "coordinator", "service"]
    assert [fault["hosts"] for fault in view.data["faults"]] == [[2], [2], [4]]


def test_the_live_view_shows_a_fault_on_a_coordinator(tmp_path: Path) -> None:
    told = PrimaryHistoryBuilder()
    told.kill("d2", 10)
    watcher = HistoryWatcher(told.write(tmp_path / "history.jsonl"))
    watcher.read(1 << 20)
    lines = ["".join(text for text, _ in line).split()[:2] for line in frame(watcher, 100, 24)]
    assert lines[4:7] == [["d1", "coordinator"], ["d2", "down"], ["d3", "coordinator"]]


@pytest.mark.browser
def test_the_timeline_draws_the_coordinators(open_report: Open, tmp_path: Path) -> None:
    page = open_report(tmp_path, check(with_coordinators().finish().write(tmp_path / "history.jsonl")))
    assert drawn_labels(page, "0") >= {"running", "down"}
    page.mouse.move(*lane_point(page, 2, 25))
    expect(page.locator("#tip")).to_contain_text("d1 (coordinator): down")
    expect(page.locator("#instant-table tr").last).to_have_text("d2coordinatorrunning")
