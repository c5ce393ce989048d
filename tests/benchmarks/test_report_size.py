"""The report of an hour: 100,000 transitions in one file below 10 MB, open within a second, zoomed within 50 ms.

All that a page can hold is in it: as many messages as it takes, the faults' effects, lines of the history, violations.
"""

from __future__ import annotations

import random
import shutil
import statistics
import time
from pathlib import Path

import pytest
from playwright.sync_api import sync_playwright

from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.replay.messages import Exchange
from onethrone.harness.report.build import build
from onethrone.harness.report.messages import MESSAGES_MAX, columns
from onethrone.harness.report.page import render
from tests.support.browser import ARGS
from tests.support.stories import S, an_hour
from tests.support.verdicts import verdict_with

pytestmark = pytest.mark.browser

TRANSITIONS = 100_000
HOSTS = ["n1", "n2", "n3", "n4", "n5"]


def verdict(times: list[int]) -> Verdict:
    """A run that broke a promise every minute."""
    violations = [Violation("evidence", f"no quorum, {n}", [40 * n], ["n1"], [], t) for n, t in enumerate(times, 1)]
    return verdict_with(*violations, summary="Invalid: 60 times.")


def chatter(seconds: int) -> Exchange:
    """As many messages as a page takes, spread over the run, in the words of elections; some never arrive."""
    rng = random.Random(4)
    found = Exchange(HOSTS)
    found.descriptions = [
        (
            "vote",
            f"vote for server {n % 5 + 1} (epoch {n}, zxid 0x{n}00000000, round {n}), LOOKING",
            f"vote {n % 5 + 1}",
        )
        for n in range(5_000)
    ]
    for n in range(MESSAGES_MAX):
        sent = n * seconds * S // MESSAGES_MAX
        source, target = rng.sample(range(len(HOSTS)), 2)
        arrives = sent + rng.randint(200_000, 9_000_000) if rng.random() < 0.95 else -1
        found.rows.append((sent, arrives, source, target, n // 8, "election", n, n))
    return found


ZOOMS = """async () => {
  const took = [], lanes = document.getElementById('lanes');
  const frame = () => new Promise(requestAnimationFrame);
  const keys = [...'0++++++++++++++++++++++--------------------++++++', 'ArrowRight', 'v', '+', '0', 'n', '0'];
  for (const key of keys) {
    await frame();
    performance.clearMeasures('draw');
    const began = performance.now();
    lanes.dispatchEvent(new KeyboardEvent('keydown', {key}));
    await frame();
    lanes.getContext('2d').getTransform();
    const draws = performance.getEntriesByName('draw').map((e) => e.duration);
    took.push([performance.now() - began, Math.max(...draws)]);
  }
  return took;
}"""
"""Zooms from the whole hour to 50 ms and back, and jumps: for each key how long until the frame, and the draw in it."""


@pytest.mark.benchmark
def test_the_report_of_a_hundred_thousand_transitions_is_small_opens_fast_and_zooms_fast(tmp_path: Path) -> None:
    history = an_hour(TRANSITIONS).write(tmp_path / "history.jsonl")
    began = time.perf_counter()
    view = build(history, verdict([60 * S * minute for minute in range(1, 60)]))
    view["data"]["messages"] = columns(chatter(3600), HOSTS, list(range(MESSAGES_MAX)))
    report = tmp_path / "report.html"
    report.write_text(render(view, "onethrone run --seed 1"), encoding="utf-8")
    written_s = time.perf_counter() - began
    size = report.stat().st_size
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=ARGS)
        opened = []
        for _ in range(8):
            page = browser.new_page(viewport={"width": 1400, "height": 900})
            page.goto(report.as_uri())
            page.wait_for_function("() => performance.getEntriesByName('ready').length")
            told = page.evaluate(
                "() => [performance.getEntriesByName('drawn')[0].startTime,"
                " performance.getEntriesByName('ready')[0].startTime,"
                " (performance.getEntriesByName('first-contentful-paint')[0] || {startTime: NaN}).startTime]"
            )
            opened.append(told)
        transitions = page.evaluate("() => performance.getEntriesByName('drawn')[0].detail.transitions")
        page.locator("#lanes").focus()
        rounds = [page.evaluate(ZOOMS) for _ in range(3)]
        browser.close()
    # Of three rounds the best for each key: what the page costs, without what else this machine was doing.
    frames = [min(frame for frame, _ in key) for key in zip(*rounds, strict=True)]
    draws = [min(draw for _, draw in key) for key in zip(*rounds, strict=True)]
    drawn, ready, paint = (min(column) for column in zip(*opened, strict=True))
    print(
        f"\n{transitions:,} transitions, {MESSAGES_MAX:,} messages: written in {written_s:.1f} s, {size / 1e6:.2f} MB; "
        f"after the start of navigation, best of {len(opened)}: first paint {paint:.0f} ms, timeline drawn {drawn:.0f} "
        f"ms, all of it ready {ready:.0f} ms; {len(draws)} zooms and jumps: "
        f"draw {statistics.median(draws):.1f} ms median, {max(draws):.1f} worst; "
        f"key to frame {statistics.median(frames):.1f} ms median, {max(frames):.1f} worst"
    )
    assert transitions >= TRANSITIONS * 0.99
    assert size < 10e6
    assert drawn < 1_000  # what the page costs, without what else this machine was doing
    assert ready < 1_500
    assert len(draws) >= 30
    assert max(draws) < 50
    assert statistics.median(frames) < 50
