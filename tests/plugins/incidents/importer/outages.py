"""Compares the gaps that an import finds in a run's logs with the outages in that run's own history.

    python -m tests.plugins.incidents.importer.outages FOLDER [SYSTEM...]

It records each system once (`recorded`), and imports its default-level logs in several *views*: whole, from one
server, trimmed to 40 lines around each outage, filtered as with grep, and both filtered and cut to the time of two
consecutive outages.  Outages and gaps that overlap are compared together, since a follower may miss a leader.
Each comparison has one outcome:

    tight     the truth is within the bounds, and the upper one is at most twice the lower one
    near      the truth is within the bounds, and each is within a factor of two of it
    wide      the truth is within the bounds
    unknown   the truth is not below the lower bound, and there is no upper one; or the explanation gives no length
    missed    an excerpt has one leader throughout an outage: it ends before the news, or the filter dropped that
    wrong     the truth is outside the bounds, or contradicts the sentence's figure; or uncut logs miss an outage
"""

from __future__ import annotations

import re
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from math import inf
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.history import read
from onethrone.harness import UsageError
from onethrone.harness.report.changes.elections import Election, elections_of
from onethrone.harness.report.chart.connectivity import table_of
from onethrone.harness.results import folder as folders
from onethrone.harness.results import log_index
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.analysis.summary_file import Incident, LeaderGap
from onethrone.plugins.incidents.importer.dates import Calendar
from onethrone.plugins.incidents.importer.run import ImportOptions, write_history
from onethrone.plugins.incidents.importer.sources import open_sources
from onethrone.plugins.incidents.report.wording import gap_length
from onethrone.plugins.leases.report.failovers import lease_changes
from onethrone.plugins.leases.tracker import lease_in
from onethrone.plugins.system_files.commands_on_host import PREFIX
from tests.plugins.incidents.importer import recorded

ERROR_S = 0.25
"""How well a run knows the time of a fault or of a report."""
EXCERPT_LINES = 40
OUTCOMES = ("tight", "near", "wide", "unknown", "missed", "wrong")
GREPS = (
    "leader|primary",
    "elect",
    r"WARN|ERR|WRN|\"warn\"|\"s\":\"[WE]\"",
    "LOOKING|LEADING|became|entering|transition",
)
_VERBOSE = re.compile(r' - (?:TRACE|DEBUG) |"level":"debug"|\[(?:DBG|TRC|DEBUG|TRACE)\]')

Logs = dict[str, list[tuple[float, str]]]
"""By host, its lines with their times."""


class Outage(NamedTuple):
    """A true time without a leader, in seconds since 1970."""

    since: float
    won: float
    until: float
    """When a quorum followed the winner.  Either time may count as the end."""
    failed: float
    """When the fault began, if it hit the leader.  A history counts a leader on a slow disk or link as long as it
    claims to lead, so the failure is anywhere between this time and `since`."""
    name: str = ""


class Comparison(NamedTuple):
    outcome: str
    detail: str


# ---- the truth -------------------------------------------------------------------------------------------------------


def true_outages(run: Path) -> tuple[list[Outage], float]:
    """The outages of a run, its boot among them, and when its shutdown began.  Of NATS, those of the meta group."""
    origin = next(batch.wall - batch.until for batch in log_index.read(run) if batch.wall)
    ops = [op for op in read(run) if isinstance(op.process, str)]
    group = "_meta_" if ops[0].value["system"] == "nats" else None
    ops = [op for op in ops if not isinstance(op.value, dict) or op.value.get("group") in (None, group)]
    starts = {op.value["fault"]: op for op in reversed(ops) if op.process == "nemesis" and "fault" in op.value}
    outages, elected = [], 0
    of_group = Timeline.of(ops, group)
    changes = lease_changes(of_group) if lease_in(of_group) else elections_of(of_group, table_of(ops, of_group))
    for change in changes:
        assert isinstance(change, Election)
        start = starts.get(change.fault)
        is_hit = start and start.time > elected and change.old_leader in start.value["targets"]
        failed = min(start.time, change.since) if start and is_hit else change.since
        since, won, until, failed_s = ((origin + ns) / 1e9 for ns in (change.since, change.won, change.until, failed))
        name = f"{change.old_leader}>{change.new_leader} {start.f if start else 'no fault'}"
        outages.append(Outage(since, won, until, failed_s, name if change.old_leader else "boot"))
        elected = change.won
    return outages, (origin + Timeline.of(ops, group).shutdown) / 1e9


def default_level(run: Path, until: float) -> Logs:
    """A line without a time, as in a stack trace, has the time and the level of the line before it."""
    logs: Logs = {}
    for path in sorted(run.glob("n?/server.log")):
        time, is_verbose = 0.0, False
        for line in path.read_text(errors="replace").splitlines():
            if stamp := parse_record(line).time:
                time, is_verbose = stamp.ns / 1e9, bool(_VERBOSE.search(line))
            if time < until and not is_verbose and not line.startswith(PREFIX):
                logs.setdefault(path.parent.name, []).append((time, line))
    return logs


def views(logs: Logs, outages: Sequence[Outage]) -> Iterator[tuple[str, str, Logs]]:
    """Each view's kind, its name and its lines."""
    yield "whole", "all", logs
    for host, lines in logs.items():
        yield "one server", host, {host: lines}
        middles = (sum(time < moment for time, _ in lines) for outage in outages[1:] for moment in outage[:2])
        for start in sorted({max(0, middle - before) // 5 * 5 for middle in middles for before in (0, 15, 35)}):
            yield "40 lines", f"{host}:{start + 1}", {host: lines[start : start + EXCERPT_LINES]}
    for pattern in GREPS:
        picked = {host: [line for line in logs[host] if re.search(pattern, line[1], re.IGNORECASE)] for host in logs}
        yield "grep", f"all:{pattern[:6]}", picked
        yield from (("grep", f"{host}:{pattern[:6]}", {host: lines}) for host, lines in picked.items())
        for number, (previous, outage) in enumerate(pairwise(outages)):
            since, until = previous.failed - 1, outage.until + ERROR_S
            window = {host: [line for line in picked[host] if since < line[0] < until] for host in picked}
            yield "grep, cut", f"{number}:{pattern[:6]}", window


# ---- what happened ---------------------------------------------------------------------------------------------------


def import_incident(paths: Sequence[str], system: str, results: Path) -> tuple[Incident, int]:
    """What an import finds, and its time 0 in nanoseconds since 1970."""
    folder = folders.create(results, "incident")
    with open_sources(paths) as sources:
        write_history(folder, sources, [registry.log_format(system)], Calendar(None, None), ImportOptions())
    return summarize.summarize_history(folder.path), next(iter(read(folder.path))).value["imported"]["started_at_ns"]


def compare(summary: Incident, origin: int, outages: Sequence[Outage]) -> Iterator[Comparison]:
    """The outcome of each set of outages and gaps that overlap, within the time of the logs."""
    start, end = origin / 1e9, (origin + summary.length_ns) / 1e9
    gaps = [gap for gap in summary.gaps if gap.group in (None, "_meta_")]
    seen = [_overlapping(outages, start + gap.since / 1e9, start + gap.until / 1e9) for gap in gaps]
    unseen = set(outages).difference(*seen)
    sets: list[tuple[set[Outage], list[LeaderGap]]] = []
    for gap, near in zip(gaps, seen, strict=True):
        if gap.began_earlier:  # then it may reach back to the old leader's last sign of life
            earlier = _overlapping(unseen, start + (gap.last_seen or 0) / 1e9 + 2 * ERROR_S, start + gap.until / 1e9)
            near |= {outage for outage in earlier if outage.name != "boot"}
            unseen -= near
        if sets and sets[-1][0] & near:
            sets[-1] = sets[-1][0] | near, [*sets[-1][1], gap]
        else:
            sets.append((near, [gap]))
    for near, gaps in sets:
        if not any(outage.name == "boot" for outage in near):
            yield _bounded(sorted(near), gaps, start)
    for outage in sorted(unseen):
        if outage.name != "boot" and start < outage.won and outage.since < end:
            yield _left_out(outage, summary, start)


def _overlapping(outages: Iterable[Outage], since: float, until: float) -> set[Outage]:
    return {outage for outage in outages if outage.failed - ERROR_S <= until and since <= outage.until + ERROR_S}


def _bounded(outages: list[Outage], gaps: list[LeaderGap], start: float) -> Comparison:
    shortest, longest = sum(one.won - one.since for one in outages), sum(one.until - one.failed for one in outages)
    low = sum(gap.at_least_ns or 0 for gap in gaps) / 1e9
    high = sum(inf if gap.at_most_ns is None else gap.at_most_ns for gap in gaps) / 1e9
    names = ", ".join(f"{one.name} at {one.since - start:.2f}" for one in outages) or "no outage"
    stated = ", ".join(f"{gap.since / 1e9:.2f}-{gap.until / 1e9:.2f}: {gap_length(gap)}" for gap in gaps)
    detail = f"{names}: {shortest:.2f} to {longest:.2f} s; stated {low:.2f} to {high:.2f} s ({stated})"
    claims = [(low, high), *([_figure(gaps[0])] if len(gaps) == 1 else [])]
    if any(least > longest + ERROR_S or most < shortest - ERROR_S for least, most in claims):
        return Comparison("wrong", detail)
    fits = {"unknown": high == inf, "tight": high <= 2 * low, "near": shortest <= 2 * low and high <= 2 * longest}
    return Comparison(next((outcome for outcome, holds in fits.items() if holds), "wide"), detail)


def _figure(gap: LeaderGap) -> tuple[float, float]:
    """The bounds that a reader takes from the words for a gap's length."""
    words = gap_length(gap)
    if gap.figure_ns is None or gap.is_partial or words.startswith("about"):
        return 0, inf
    figure_s = gap.figure_ns / 1e9
    return 0 if words.startswith("at most") else figure_s, inf if words.startswith("at least") else figure_s


def _left_out(outage: Outage, summary: Incident, start: float) -> Comparison:
    for leader in (leader for leader in summary.leaders if leader.group in (None, "_meta_")):
        until = start + (summary.length_ns if leader.until is None else leader.until) / 1e9
        if start + leader.since / 1e9 < outage.since - ERROR_S and outage.until + ERROR_S < until:
            claim = f"{leader.host} leads {leader.since / 1e9:.2f}-{until - start:.2f}"
            return Comparison("missed", f"{outage.name} at {outage.since - start:.2f}: left out; {claim}")
    return Comparison("unknown", f"{outage.name} at {outage.since - start:.2f}: not shown")


def measure(system: str, run: Path) -> Iterator[tuple[str, str, Comparison]]:
    """All comparisons of a run, each with the kind and the name of its view."""
    outages, shutdown = true_outages(run)
    for kind, name, logs in views(default_level(run, shutdown), outages):
        with tempfile.TemporaryDirectory() as temporary:
            for host, lines in logs.items():
                Path(temporary, host).write_text("".join(f"{line}\n" for _, line in lines))
            try:
                summary, origin = import_incident(
                    [f"{host}={temporary}/{host}" for host in logs], system, Path(temporary)
                )
            except UsageError:  # no line is about an election
                continue
        for outcome, detail in compare(summary, origin, outages):
            is_uncut = kind in ("whole", "one server")
            yield kind, name, Comparison("wrong" if outcome == "missed" and is_uncut else outcome, detail)


def main(folder: str, *systems: str) -> int:
    """Prints the comparisons of whole logs, those that went wrong, and the table."""
    counts: dict[tuple[str, str], Counter[str]] = {}
    for system in systems or recorded.TARGETS:
        for kind, name, (outcome, detail) in measure(system, recorded.record(system, Path(folder))):
            counts.setdefault((system, kind), Counter())[outcome] += 1
            if outcome in ("missed", "wrong") or kind == "whole":
                print(f"{outcome}: {system}, {kind} ({name}): {detail}")
    print(f"\n{'system':10} {'logs':10}", *(f"{outcome:>7}" for outcome in OUTCOMES))
    for (system, kind), count in sorted(counts.items(), key=lambda row: row[0][1], reverse=True):
        print(f"{system:10} {kind:10}", *(f"{count[outcome]:7}" for outcome in OUTCOMES))
    return any(count["wrong"] for count in counts.values())


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
