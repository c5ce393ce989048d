"""Formats a failover measurement as a terminal summary, a terminal table, or a self-contained HTML page."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from onethrone.checker.text.plural import plural
from onethrone.harness.report.formatting import truncate
from onethrone.harness.report.outputs.standalone_page import StandalonePage
from onethrone.harness.util.terminal.printing import Row, colored, with_rows
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.grudges import SHAPES
from onethrone.plugins.failover_times.columns import aligned
from onethrone.plugins.failover_times.metrics import (
    Distribution,
    Failover,
    FailoverRow,
    Metric,
    SampleComparison,
    duration,
    sample,
)
from onethrone.plugins.failover_times.rounds import Outcome
from onethrone.plugins.failover_times.schedules import REPLACEMENTS

NAMES: dict[Metric, str] = {
    "without_leader": "without a leader",
    "without_writes": "without writes",
    "lease_failover": "until failover",
    "overlap": "with two leaders",
    "failures": "rounds that missed the failover deadline",
}

IMPACT_CHARS_MAX = 120
IN_TITLE = ("version", "sha256")
"""Settings that the title already covers."""

_OUTCOMES: dict[Outcome, str] = {
    "no leader": "missed the failover deadline",
    "not verified": "in which the fault could not be verified",
    "starved": "excluded because the hosts were overloaded",
    "contested": "excluded because two candidates were already working as leader",
    "unknown": "repeated because the result was inconclusive",
}


def headline(failover: Failover) -> str:
    """Returns the measurement's most important result in one sentence."""
    if failover.violated:
        return f"FAILED: {plural(len(failover.violated), 'run')} violated a guarantee"
    if failover.remaining:
        return f"{plural(failover.remaining, 'round is', 'rounds are')} still to be measured"
    if failover.compared is not None:
        return _comparison_headline(failover)
    return _slowest(failover)


def _comparison_headline(failover: Failover) -> str:
    """Returns the verdict on a measurement that was compared with a baseline."""
    assert failover.compared is not None
    if worse := failover.compared.count("worse"):
        return f"FAILED: {worse} of {plural(len(failover.compared.samples), 'measurement')} got worse than the baseline"
    if few := failover.compared.count("too few rounds"):
        subject = plural(few, "measurement has", "measurements have")
        return f"INCONCLUSIVE: {subject} too few rounds for a comparison with the baseline"
    if failover.valid is True:
        return f"PASSED{' WITH WARNINGS' if failover.warnings else ''}: nothing got worse than the baseline"
    return "INCONCLUSIVE: nothing got worse than the baseline, but some faults could not be measured"


def _slowest(failover: Failover) -> str:
    """Returns a sentence that names the system and fault with the longest median time."""
    main = _main_times(failover)
    medians = [(times.median_ms, row.system, row.fault, metric) for row, metric, times in main if times]
    if not medians:
        return f"The time {NAMES[main[0][1] if main else 'without_leader']} could not be measured"
    slowest, system, fault, metric = max(medians)
    return f"The longest median time {NAMES[metric]} is {duration(slowest)} ({system}, {fault})"


def systems(failover: Failover) -> dict[str, str]:
    """Maps each system to its version and settings, such as "etcd 3.4.23, heartbeat_ms 100, election_ms 1000"."""
    return {
        row.system: ", ".join(
            [row.title, *(f"{name} {value}" for name, value in row.settings.items() if name not in IN_TITLE)]
        )
        for row in failover.rows
    }


def notes(row: FailoverRow) -> str:
    """Summarizes the unusual rounds of a row: "no leader change in 3 rounds; 1 round missed the failover deadline"."""
    remarks = []
    if overlaps := sum(map(bool, sample(row.rounds, "overlap"))):
        remarks.append(f"two leaders at once in {plural(overlaps, 'round')}")
    if row.leader_kept:
        remarks.append(f"no leader change in {plural(row.leader_kept, 'round')}")
    remarks += [
        f"{plural(row.counts[outcome], 'round')} {text}" for outcome, text in _OUTCOMES.items() if outcome in row.counts
    ]
    return "; ".join(remarks)


def change(sample: SampleComparison) -> str:
    """Formats a comparison with the baseline: `without a leader: 1.21 s -> 1.80 s, worse (p = 0.0001)`."""
    before, after = (f"{n:.0%}" if sample.metric == "failures" else duration(n) for n in (sample.before, sample.after))
    return f"{NAMES[sample.metric]}: {before} -> {after}, {sample.result} (p = {sample.p_value:.2g})"


def ending(failover: Failover, folder: Path) -> str:
    """Returns the summary that the command prints at its end: the headline, key numbers and the next command."""
    samples = failover.compared.samples if failover.compared else []
    worse = [f"{sample.system}, {sample.fault}, {change(sample)}" for sample in samples if sample.result == "worse"]
    remarks = [f"{row.system}, {row.fault}: {notes(row)}" for row in failover.rows if _has_trouble(row)]
    rounds = sum(len(row.rounds) for row in failover.rows)
    more = ["failover", "--resume", str(folder), "--rounds", str(2 * failover.rounds_per_fault)]
    command = ["check", str(folder / failover.violated[0].run)] if failover.violated else more
    rows: list[Row] = [
        ("Violation", [truncate(run.summary, IMPACT_CHARS_MAX) for run in failover.violated[:1]]),
        (
            "Warning",
            [
                f"{code} in {plural(len(runs), 'run')}, such as {folder / runs[0]}"
                for code, runs in failover.warnings.items()
            ],
        ),
        ("Worse", _first_and_count(worse)),
        ("Medians", (_medians(failover, system) for system in failover.systems)),
        ("Longest", "" if worse else _longest(failover)),
        ("Also", [*_first_and_count(remarks), failover.caveat]),
        ("Tested", f"{plural(rounds, 'round')} on {failover.hosts}"),
        ("Report", str(folder / "report.html")),
        ("Next", shlex.join(["onethrone", *command])),
    ]
    color = "unknown" if failover.valid is True and failover.warnings else failover.valid
    return with_rows(colored(f"{headline(failover)}.", color), rows)


def _first_and_count(lines: list[str]) -> list[str]:
    """Returns a list with only the first line, to which "(and N more)" is added if there are others."""
    return [f"{lines[0]} (and {len(lines) - 1} more)"] if len(lines) > 1 else lines


def _has_trouble(row: FailoverRow) -> bool:
    """Returns True if any round of the row missed the deadline, was not measured, or had two leaders at once."""
    return any(outcome in row.counts for outcome in _OUTCOMES) or any(sample(row.rounds, "overlap"))


def _main_times(failover: Failover) -> list[tuple[FailoverRow, Metric, Distribution | None]]:
    """Returns each row with the metric that the summary reports for it, and that metric's distribution.

    That is the row's main metric, or the time without writes if all measured faults are member replacements.
    """
    has_only_replacements = set(failover.faults) <= set(REPLACEMENTS)
    place = 1 if has_only_replacements else 0
    return [(row, *row.distributions[place]) for row in failover.rows]


def _medians(failover: Failover, system: str) -> str:
    """Returns one line with the system's median time for each fault, or "" if nothing was measured."""
    own = [(row.fault, times) for row, _, times in _main_times(failover) if row.system == system]
    medians = ", ".join(f"{fault} {duration(times.median_ms)}" for fault, times in own if times)
    return f"{system}: {medians}" if medians else ""


def _longest(failover: Failover) -> str:
    """Describes the longest single round with its system and fault, or returns "" if nothing was measured."""
    longest = [(times.max_ms, metric, row.system, row.fault) for row, metric, times in _main_times(failover) if times]
    if not longest:
        return ""
    ms, metric, system, fault = max(longest)
    return f"{duration(ms)} {NAMES[metric]} ({system}, {fault})"


def table(failover: Failover) -> str:
    """Returns all statistics of the measurement as text tables, for `-v`."""
    headings = ("fault", "system", "", "rounds", "min", "median", "p90", "p99", "max", "")
    lines = aligned([headings, *_rows(failover)], right=range(3, 9))
    lines += ["", *(f"{system}: {description}" for system, description in systems(failover).items())]
    lines += [f"{run.run}: {run.summary}" for run in failover.violated]
    if failover.compared is not None:
        lines += ["", f"Compared with {failover.compared.file} (significance level {failover.compared.alpha:.2g}):"]
        lines += [f"{sample.system}, {sample.fault}, {change(sample)}" for sample in failover.compared.samples]
    return "\n".join(lines)


def _rows(failover: Failover) -> Iterator[tuple[str, ...]]:
    """Yields the cells of the terminal table: two rows, one per metric, for each fault and system."""
    for fault in failover.faults:
        for row in failover.rows:
            if row.fault == fault:
                (main, main_times), (other, other_times) = row.distributions
                yield fault, row.system, NAMES[main], *_numbers(main_times), notes(row)
                yield "", "", NAMES[other], *_numbers(other_times), ""


def _numbers(distribution: Distribution | None) -> tuple[str, ...]:
    """Returns the table cells for a distribution: rounds, min, median, p90, p99 and max."""
    if distribution is None:
        return "0", *["–"] * 5
    times_ms = (
        distribution.min_ms,
        distribution.median_ms,
        distribution.p90_ms,
        distribution.p99_ms,
        distribution.max_ms,
    )
    return str(distribution.rounds), *map(duration, times_ms)


LOW_MS = 10.0
"""The left edge of the charts, whose scale is logarithmic. Shorter times are drawn at this edge."""

_PAGE = StandalonePage("onethrone.plugins.failover_times", "page.html", "page.css", ms=duration, change=change)


def render(failover: Failover) -> str:
    """Returns the measurement's report as a self-contained HTML page."""
    high = _right_edge(failover)
    return _PAGE.render(
        {
            "failover": failover,
            "headline": headline(failover),
            "systems": systems(failover),
            "legend": [
                " or ".join(dict.fromkeys(NAMES[row.distributions[place][0]] for row in failover.rows))
                for place in (0, 1)
            ],
            "sections": [
                {
                    "fault": fault,
                    "about": _describe_fault(fault),
                    "rows": [_row(row, high) for row in failover.rows if row.fault == fault],
                }
                for fault in failover.faults
            ],
            "ticks": [duration(LOW_MS * 10**n) for n in range(round(math.log10(high / LOW_MS)) + 1)],
        }
    )


def _right_edge(failover: Failover) -> float:
    """Returns the charts' right edge in milliseconds: a power of ten that covers every duration, at least 1000."""
    distributions = [distribution for row in failover.rows for _, distribution in row.distributions if distribution]
    longest = max((distribution.max_ms for distribution in distributions), default=0.0)
    return max(1000.0, 10.0 ** math.ceil(math.log10(max(longest, 1.0))))


def _describe_fault(fault: str) -> str:
    """Returns a one-line description of a fault, usually from the docstring of its type or partition shape."""
    if fault in REPLACEMENTS:
        return REPLACEMENTS[fault]
    description = SHAPES[fault].__doc__ if fault in SHAPES else FAULT_TYPES[fault].doc
    return (description or "").partition("\n")[0]


def _row(row: FailoverRow, high: float) -> dict[str, Any]:
    """Returns the template data for one row of the page. `high` is the chart's right edge in milliseconds."""
    return {
        "system": row.system,
        "notes": notes(row),
        "quiet_ms": row.quiet_ms,
        "samples": [
            {
                "label": NAMES[metric],
                "distribution": distribution,
                "positions": [_position(ms, high) for ms in sample(row.rounds, metric)],
                "median": _position(distribution.median_ms, high) if distribution else None,
            }
            for metric, distribution in row.distributions
        ],
    }


def _position(ms: float, high: float) -> float:
    """Returns a duration's position on a logarithmic chart, from 0 (the left edge) to 100 (`high` milliseconds)."""
    return round(100 * math.log10(max(ms, LOW_MS) / LOW_MS) / math.log10(high / LOW_MS), 2)
