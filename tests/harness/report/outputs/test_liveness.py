"""The report of a liveness violation, in a real browser: its whole span, wherever the reader comes from."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import expect

from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder, partition
from tests.harness.report.pages import drawn_labels, lane_point, view
from tests.support.browser import Open
from tests.support.group_histories import led, together
from tests.support.report_histories import S, a_minute
from tests.support.verdicts import verdict_with

pytestmark = pytest.mark.browser


def without_leader(since: int, until: int) -> Verdict:
    """A verdict: a majority had no common leader between these seconds."""
    message = f"n1, n2, n3 had no common leader for {until - since}.0 s"
    faults = [{"fault": "f1", "f": "pause", "hosts": ["n4"], "surely": True}]
    times = (since + 9) * S, since * S, until * S
    violation = ViolationRecord("convergence", message, [1], ["n1", "n2", "n3"], faults, *times)
    return verdict_with(violation, summary="FAILED: convergence broken; first at 29 s.")


def test_a_violation_of_liveness_is_shown_whole_wherever_it_is_jumped_to(open_report: Open) -> None:
    page = open_report(a_minute(), without_leader(20, 33))
    box = page.locator(".violation")
    for text in ("20.000 s to 33.000 s", "13.0 s", "n1 n2 n3", "deadline passed"):
        expect(box).to_contain_text(text)
    jumps: list[Callable[[], None]] = [
        lambda: page.locator("[data-violation]").click(),
        lambda: page.keyboard.press("v"),
        lambda: page.locator("#timeline [data-do=violation]").click(),
    ]
    for jump in jumps:
        page.keyboard.press("0")
        assert view(page)[1] - view(page)[0] > 50e6
        jump()
        from_, until = view(page)
        assert 10e6 < from_ < 20e6
        assert 33e6 < until < 43e6
        expect(page.locator("#pinned")).to_contain_text("20.000 s")
        expect(page.locator("#pinned")).to_contain_text("33.000 s")


def test_hovering_the_bar_of_a_violation_of_liveness_shows_it(open_report: Open) -> None:
    page = open_report(a_minute(), without_leader(20, 33))
    page.keyboard.press("0")
    x, _ = lane_point(page, 0, 25)
    box = page.locator("#lanes").bounding_box()
    assert box
    page.mouse.move(x, box["y"] + 24 + 18 + 8)  # below the axis and the phases
    expect(page.locator("#tip")).to_contain_text("Violation 1: convergence")
    x, _ = lane_point(page, 0, 45)
    page.mouse.move(x, box["y"] + 24 + 18 + 8)
    expect(page.locator("#tip")).to_be_hidden()


@pytest.mark.parametrize(
    ("fault_type", "effects", "until_s", "why"),
    [
        ("pause", [{"paused": ["n3"]}], 4, "outside the majority, paused"),
        ("partition", partition("n3", "n1 n2"), 3.6, "outside the majority"),
        ("partition", partition("n3", "n1", "n2"), 7, "without a quorum"),
        ("pause", [{"paused": ["n1"]}], 4, ""),
    ],
)
def test_a_leader_that_cannot_lead_is_drawn_as_such(
    open_report: Open, tmp_path: Path, fault_type: str, effects: object, until_s: float, why: str
) -> None:
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", fault_type, effects, begin=2, end=until_s)
    builder.end(at=until_s + 1)
    page = open_report(tmp_path, builder.check(tmp_path))
    labels = {label for label in drawn_labels(page, "0") if label.startswith("n3 · epoch 1, ")}
    assert labels == ({f"n3 · epoch 1, {why}"} if why else set())


def test_each_group_has_a_row_with_its_elections_and_many_rows_are_folded(open_report: Open, tmp_path: Path) -> None:
    hostile = "</noscript><img src=x>"
    builders = {f"s{number}": led(("n1", 1, 1.0)) for number in range(10)}
    builder = together(**builders, **{hostile: led(("n2", 7, 2.0))}, late=led(("n3", 1, 6.0)))
    page = open_report(tmp_path, builder.check(tmp_path))
    expect(page.locator("#group option:checked")).to_contain_text("group late")
    rows = page.locator("#groups .group:visible")
    expect(rows).to_have_count(10)
    expect(rows.first.locator(".flag")).to_have_count(1)
    page.get_by_text("2 more groups").click()
    expect(rows).to_have_count(12)
    rows.get_by_text(hostile).click()
    row = rows.filter(has_text=hostile)
    expect(row.locator("tbody")).to_contain_text("n2")
    row.get_by_text("Show on the timeline").click()
    expect(page.locator("#group option:checked")).to_contain_text(hostile)
