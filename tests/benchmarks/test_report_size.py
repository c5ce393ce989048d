"""The report of an hour: 100,000 transitions in one file below 10 MB, open within a second, zoomed within 50 ms.

All that a page can hold is in it: as many messages as it takes, the faults' effects, lines of the history, violations.

With 50 MB of logs the file stays below 15 MB.  To compare its speed with that of an older version, on the same run:

    git worktree add ../older da7cbdc
    ONETHRONE_OLDER=../older pytest -m benchmark -s tests/benchmarks/test_report_size.py
"""

from __future__ import annotations

import os
import random
import sys
import time
from itertools import product
from pathlib import Path
from statistics import median
from typing import NamedTuple

import pytest
from playwright.sync_api import Browser, Page

from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.harness.replay.messages import Exchange
from onethrone.harness.report.build import build
from onethrone.harness.report.chart.messages import MESSAGES_MAX, columns
from onethrone.harness.report.outputs.page import render
from tests.benchmarks.resource_usage import run_measured
from tests.support.browser import chromium as chromium  # noqa: PLC0414 - a fixture
from tests.support.paths import ROOT
from tests.support.report_histories import S, an_hour
from tests.support.server_logs import write_logs
from tests.support.verdicts import verdict_with

pytestmark = pytest.mark.browser

TRANSITIONS = 100_000
HOSTS = ["n1", "n2", "n3", "n4", "n5"]


def verdict(times: list[int]) -> Verdict:
    """A run that violated a guarantee every minute."""
    violations = [
        ViolationRecord("evidence", f"no quorum, {n}", [40 * n], ["n1"], [], t) for n, t in enumerate(times, 1)
    ]
    return verdict_with(*violations, summary="FAILED: 60 times.")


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
    took.push([performance.now() - began, Math.max(0, ...draws)]);
  }
  return took;
}"""
"""Zooms from the whole hour to 50 ms and back, and jumps: for each key how long until the frame, and the draw in it."""

MARKS = "['drawn', 'ready', 'logs'].map((name) => performance.getEntriesByName(name)[0]?.startTime ?? 0)"

BROWSE_LOGS = """async () => {
  const list = document.getElementById('log-list'), search = document.getElementById('log-search');
  performance.clearMeasures('draw-logs');
  for (let step = 1; step < 20; step++) {
    list.scrollTop = list.scrollHeight * step / 20;
    await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
  }
  const scroll = Math.max(...performance.getEntriesByName('draw-logs').map((e) => e.duration));
  const searches = ['e', 'quorum', 'no such text', ''].map((text) => {
    const began = performance.now();
    search.value = text;
    search.dispatchEvent(new Event('input', {bubbles: true}));
    return performance.now() - began;
  });
  return [scroll, Math.max(...searches)];
}"""
"""The slowest draw of a scroll through all logs, and the slowest search."""


class Timing(NamedTuple):
    """Milliseconds.  Each is the best of several tries: what the page costs, without what else the machine did."""

    drawn: float
    ready: float
    logs: float
    """From the start of navigation until the timeline is drawn, the page is ready, and the logs are shown."""
    draws: list[float]
    frames: list[float]
    """For each key of ZOOMS."""
    zoom_cpu: float
    """The CPU time of all of them, with layout and painting.  Other work on the machine hardly changes it."""

    def __str__(self) -> str:
        return (
            f"timeline drawn after {self.drawn:.0f} ms, ready after {self.ready:.0f} ms, "
            f"{f'logs after {self.logs:.0f} ms, ' if self.logs else ''}{len(self.draws)} zooms and jumps: "
            f"draw {median(self.draws):.1f} ms median, {max(self.draws):.1f} worst; "
            f"key to frame {median(self.frames):.1f} ms median, {max(self.frames):.1f} worst; "
            f"{self.zoom_cpu:.0f} ms of CPU time"
        )


def zoom(page: Page) -> tuple[list[list[float]], float]:
    """The result of ZOOMS, and the milliseconds of CPU time that the page took for them."""
    page.locator("#lanes").focus()
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})
    took = page.evaluate(ZOOMS)
    metrics = {metric["name"]: metric["value"] for metric in session.send("Performance.getMetrics")["metrics"]}
    return took, metrics["TaskDuration"] * 1e3


def timings(chromium: Browser, *reports: Path) -> list[Timing]:
    """The reports take turns, so that they meet the same load."""
    openings: dict[Path, list[list[float]]] = {report: [] for report in reports}
    rounds: dict[Path, list[tuple[list[list[float]], float]]] = {report: [] for report in reports}
    for turn, report in product(range(8), reports):
        with chromium.new_page(viewport={"width": 1400, "height": 900}) as page:
            page.goto(report.as_uri())
            page.wait_for_function("() => performance.getEntriesByName('ready').length")
            openings[report].append(page.evaluate(MARKS))
            assert page.evaluate("performance.getEntriesByName('drawn')[0].detail.transitions") >= TRANSITIONS * 0.99
            if turn < 4:
                rounds[report].append(zoom(page))
    results = []
    for report in reports:
        drawn, ready, logs = (min(column) for column in zip(*openings[report], strict=True))
        by_key = list(zip(*(took for took, _ in rounds[report]), strict=True))
        frames, draws = ([min(took[part] for took in key) for key in by_key] for part in (0, 1))
        results.append(Timing(drawn, ready, logs, draws, frames, min(cpu for _, cpu in rounds[report])))
    return results


@pytest.mark.benchmark
def test_the_report_of_a_hundred_thousand_transitions_is_small_opens_fast_and_zooms_fast(
    chromium: Browser, tmp_path: Path
) -> None:
    history = an_hour(TRANSITIONS).write(tmp_path / "history.jsonl")
    began = time.perf_counter()
    view = build(history, verdict([60 * S * minute for minute in range(1, 60)]))
    view.data["messages"] = columns(chatter(3600), HOSTS, list(range(MESSAGES_MAX)))
    report = tmp_path / "report.html"
    report.write_text(render(view, "onethrone run --seed 1"), encoding="utf-8")
    written_s = time.perf_counter() - began
    size = report.stat().st_size
    [timing] = timings(chromium, report)
    print(f"\n{TRANSITIONS:,} transitions, {MESSAGES_MAX:,} messages: {written_s:.1f} s to write, {size / 1e6:.2f} MB")
    print(timing)
    assert size < 10e6
    assert timing.drawn < 1_000
    assert timing.ready < 1_500
    assert max(timing.draws) < 50
    assert median(timing.frames) < 50


def written_by(checkout: Path, run: Path, report: Path) -> float:
    """Writes the report with the code of a checkout, and prints the cost.  Returns the peak of memory in bytes."""
    package = "onethrone.harness" if (checkout / "onethrone").is_dir() else "harness"
    command = [sys.executable, "-c", f"from {package}.cli import main; main()", "report", str(run)]
    usage = run_measured(command, checkout)
    size = (run / "report.html").rename(report).stat().st_size
    print(
        f"{checkout}: {size / 1e6:.2f} MB, checked and written in {usage.cpu_s:.1f} s of CPU time "
        f"and {usage.peak_memory_mb:.0f} MB of memory"
    )
    return usage.peak_memory_mb * 1e6


@pytest.mark.benchmark
def test_fifty_megabytes_of_logs_leave_the_report_small_and_fast(chromium: Browser, tmp_path: Path) -> None:
    run = tmp_path / "run"
    run.mkdir()
    builder = an_hour(TRANSITIONS)
    builder.write(run / "history.jsonl")
    write_logs(builder, run, routine_lines=310_000)
    log_bytes = sum(log.stat().st_size for log in run.glob("*/server.log"))
    print(f"\n{TRANSITIONS:,} transitions, {log_bytes / 1e6:.0f} MB of logs")
    reports = [tmp_path / "now.html"]
    peak_bytes = written_by(ROOT, run, reports[0])
    if older := os.environ.get("ONETHRONE_OLDER"):
        reports.append(tmp_path / "older.html")
        written_by(Path(older).resolve(), run, reports[1])
    now, *before = timings(chromium, *reports)
    print(f"now: {now}")
    for old in before:
        ratios = {
            "drawn": now.drawn / old.drawn,
            "ready": now.ready / old.ready,
            "drawing of all zooms": sum(now.draws) / sum(old.draws),
            "key to frame": sum(now.frames) / sum(old.frames),
            "CPU time of zooms": now.zoom_cpu / old.zoom_cpu,
        }
        print(f"older: {old}\nnow / older:", ", ".join(f"{name} {ratio:.2f}" for name, ratio in ratios.items()))
        assert max(ratios.values()) <= 1.5
    with chromium.new_page(viewport={"width": 1400, "height": 900}) as page:
        page.goto(reports[0].as_uri())
        scroll, search = (min(took) for took in zip(*(page.evaluate(BROWSE_LOGS) for _ in range(3)), strict=True))
        print(f"{page.locator('#log-count').inner_text()} in the page: scroll {scroll:.1f} ms, search {search:.0f} ms")
    assert log_bytes >= 50e6
    assert reports[0].stat().st_size <= 15e6
    assert peak_bytes < 600e6
    assert now.drawn < 1_000
    assert max(now.draws) < 50
    assert scroll < 16
    assert search < 200
