"""Verdicts to open a report with, and what its page shows."""

from __future__ import annotations

from typing import Any

from playwright.sync_api import Page

from onethrone.checker.model.results import Result, ViolationRecord
from onethrone.checker.verdict import Verdict
from tests.support.report_histories import ReportHistoryBuilder
from tests.support.verdicts import verdict_with

PASSED = verdict_with(summary="PASSED: each of 5 epochs had one leader.")
PASSED.results = [Result("unique-leader", True, stats={"epochs": 5})]


def failed_verdict(builder: ReportHistoryBuilder, message: str = "epoch 1 had two leaders, n5 and n4") -> Verdict:
    """The right verdict for a history with two leaders of epoch 1."""
    proofs = [
        op for op in builder.ops if op["f"] == "state" and op["value"]["established"] and op["value"]["epoch"] == 1
    ]
    by_n5, by_n4 = (next(op for op in proofs if op["process"] == host) for host in ("n5", "n4"))
    faults = [{"fault": "f1", "f": "partition", "hosts": ["n1"], "surely": True}]
    ops = [by_n5["index"], by_n4["index"]]
    violation = ViolationRecord("unique-leader", message, ops, ["n4", "n5"], faults, by_n4["time"])
    return verdict_with(violation, summary="FAILED: epoch 1 had two leaders.")


def view(page: Page) -> tuple[float, float]:
    """The window of the timeline, in microseconds of the run, when all that was asked for is generated."""
    page.evaluate("() => new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
    from_, until = page.evaluate(
        "() => { const d = document.getElementById('lanes').dataset; return [d.from, d.until] }"
    )
    return float(from_), float(until)


def lane_point(page: Page, host: int, second: float) -> tuple[float, float]:
    """Where on the screen a host's lane shows that second."""
    canvas = page.locator("#lanes")
    canvas.scroll_into_view_if_needed()
    box = canvas.bounding_box()
    assert box
    data = canvas.evaluate("e => ({gutter: +e.dataset.gutter, lanes: e.dataset.lanes.split(' ').map(Number)})")
    from_, until = view(page)
    share = (second * 1e6 - from_) / (until - from_)
    return box["x"] + data["gutter"] + share * (box["width"] - data["gutter"]), box["y"] + data["lanes"][host] + 10


def drawn_labels(page: Page, key: str = "Escape") -> set[str]:
    """The texts on the timeline after this key is pressed."""
    view(page)
    page.evaluate(
        """() => {
          window.labels = [];
          const context = document.getElementById('lanes').getContext('2d');
          context.fillText = (text, ...place) => {
            window.labels.push(text);
            CanvasRenderingContext2D.prototype.fillText.call(context, text, ...place);
          };
        }"""
    )
    page.keyboard.press(key)
    view(page)
    return set(page.evaluate("() => window.labels"))


def expand(written: Any) -> list[int]:
    """What the page's script makes of a column."""
    if isinstance(written, list):
        differences = written
    else:
        differences, index = [0] * written["n"], 0
        for distance, difference in zip(written["d"][::2], written["d"][1::2], strict=True):
            index += distance
            differences[index] = difference
    out, at = [], 0
    for difference in differences:
        at += difference
        out.append(at)
    return out
