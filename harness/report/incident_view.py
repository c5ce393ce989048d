"""What a person reads about imported logs, as rows of text.  The page, Markdown and the terminal share it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.imported import Imported, ImportedClock, ImportedFile
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.schema import RunOp
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.causes.lines import StoryLine
from onethrone.harness.report.formatting import duration, thousands, visible
from onethrone.harness.report.incident import of_history
from onethrone.harness.report.incident_file import Clue, Gap, Incident, Leader
from onethrone.harness.report.incident_words import INSTANT_NS, Reign, Wording, gap_length, notable_gap, reigns
from onethrone.harness.report.story import NO_STORY, Story
from onethrone.harness.report.wall_clock import WallClock
from onethrone.harness.results.run_op import run_of

ROWS_MAX = 100
"""Maximum number of rows of a table."""
MARGIN_NS = 1_000_000_000


class ReignRow(NamedTuple):
    """A gap, and the leader after it.  A text is empty where there is nothing to say."""

    since: int
    until: int
    """The gap's span, or the leader's start twice."""
    group: str
    length: str
    uncertainty: str
    cause: str
    clues: list[Clue]
    """The clues that quote a line."""
    leader: str
    tenure: str
    """How long it led, and who says so."""
    op: int | None
    steps: list[tuple[int, str]]
    """When the leader was elected, and when each of the first few servers followed it."""


class SymptomRow(NamedTuple):
    """All occurrences of one symptom."""

    text: str
    times: int
    first: Clue
    last_time: int


class FileRow(NamedTuple):
    """What became of one file."""

    path: str
    taken_for: str
    servers: str
    lines: str
    notes: list[str]


class IncidentView(NamedTuple):
    """Everything that a report shows about an incident.  All its texts are safe to print."""

    incident: Incident
    clock: WallClock
    system: str
    span: str
    """When the logs begin and end, and in which zone."""
    headline: str
    details: str
    flapping: list[str]
    """A sentence on each period of flapping, except the one in the headline."""
    story: Story
    """The story of the gap that the report opens on."""
    group: str | None
    """The group of that gap."""
    longest: Gap | None
    rows: list[ReignRow]
    """If there are too many, the longest gaps."""
    all_rows: int
    symptoms: list[SymptomRow]
    files: list[FileRow]
    servers: list[tuple[str, str]]
    """Each server, and a text on its log and its clock."""
    assumptions: list[str]
    unlogged: str
    """A sentence on the servers without a log."""
    judgment: str


def incident_view(
    path: Path, verdict: Verdict, incident: Incident | None = None, rows_max: int = ROWS_MAX
) -> IncidentView | None:
    """The view of a history or a run's folder; None unless it was imported.  Raises HistoryError."""
    run = run_of(path)
    if run is None or (imported := run.imported) is None:
        return None
    incident = incident or of_history(path)
    end = max(incident.length_ns, round(verdict.run["length_s"] * 1e9))
    clock = WallClock.of(imported, end)
    wording, gap = Wording(incident, run.words, clock), notable_gap(incident)
    every, headline = reigns(incident), wording.headline()
    ranked = sorted(every, key=lambda reign: (reign.gap is gap, _weight(reign.gap)), reverse=True)
    shown = sorted(ranked[:rows_max], key=lambda reign: reign.since)
    first = clock.second(0) if clock.has_days else f"{clock.date} {clock.second(0)}"
    year = f" {clock.date[:4]}" if clock.has_days else ""
    cut = f"There are too many elections, so this summary ends at {clock.second(incident.length_ns)}."
    return IncidentView(
        incident,
        clock,
        visible(f"{imported.title or imported.system} {imported.version}".strip()),
        f"{first} to {clock.second(end)}{year} ({clock.zone})",
        headline,
        " ".join(filter(None, [wording.details(), "" if incident.is_complete else f"{cut} Use --since to see more."])),
        [text for flapping in incident.flapping[:rows_max] if (text := wording.flapping(flapping)) != headline],
        _story(gap, every, incident, wording) if gap else NO_STORY,
        gap.group if gap else None,
        gap if gap and not gap.is_routine and (gap.length_ns >= INSTANT_NS or not gap.began_earlier) else None,
        [_row(reign, incident, wording, run, imported) for reign in shown],
        len(every),
        _symptom_rows(incident, wording, gap.since if gap else 0, rows_max),
        [_file_row(file) for file in imported.files],
        [(visible(host), _server_text(host, imported, clock)) for host in run.ensemble],
        [visible(assumption) for assumption in imported.assumptions],
        _unlogged(run),
        _judgment(verdict),
    )


def _judgment(verdict: Verdict) -> str:
    worst = (f"{violation.message[0].upper()}{violation.message[1:]}." for violation in verdict.worst_first[:1])
    return visible(" ".join([verdict.headline or verdict.summary, *worst]))


# ---- leaders and gaps ----------------------------------------------------------------------------------------------


def _weight(gap: Gap | None) -> int:
    return -1 if gap is None or gap.is_routine else gap.length_ns


def _row(reign: Reign, incident: Incident, wording: Wording, run: RunOp, imported: Imported) -> ReignRow:
    gap, leader = reign
    if leader:
        name, tenure = wording.leader(leader), _tenure(leader, run)
    elif gap and gap.new_leader:
        name, tenure = visible(gap.new_leader), "continues to lead"
    elif gap and gap.has_unnamed_successor:
        name, tenure = "a server that the logs do not name", ""
    else:
        name, tenure = "nobody", "as far as the logs show" if gap and gap.fades_out else "until the logs end"
    return ReignRow(
        reign.since,
        gap.until if gap else reign.since,
        visible(incident.labels.get(reign.group or "", "")),
        gap_length(gap) if gap else "",
        _uncertainty(gap, imported) if gap else "",
        wording.cause(gap) if gap else "",
        _quotes(gap) if gap and gap.cause != "start" else [],
        name,
        tenure,
        leader.op if leader else None,
        _steps(leader) if leader else [],
    )


def _steps(leader: Leader) -> list[tuple[int, str]]:
    steps = [] if leader.elected is None else [(leader.elected, "elected at")]
    joins = [(time, f"{visible(host)} follows at") for host, time in leader.followers.items() if host != leader.seen_by]
    return steps + joins[:4]


def _quotes(gap: Gap) -> list[Clue]:
    """The most telling line of each server."""
    by_host: dict[str, Clue] = {}
    for clue in (clue for clue in gap.clues if clue.line):
        by_host.setdefault(clue.host, _printable(clue))
    return list(by_host.values())


def _tenure(leader: Leader, run: RunOp) -> str:
    length = "until the logs end" if leader.until is None else f"for {duration(leader.until - leader.since)}"
    witness = "" if leader.seen_by == leader.host else f"according to {visible(leader.seen_by)}"
    return ", ".join(filter(None, [length if run.standing_leader else "", witness]))


def _uncertainty(gap: Gap, imported: Imported) -> str:
    """What the clocks and the timestamps' precision add to a gap's length, or take from it."""
    files = [file for file in imported.files if not set(file.servers).isdisjoint(gap.clocks)]
    error_ns = max(gap.error_ns, *(file.resolution_ns for file in files), 0)
    clocks = [imported.clocks.get(host, ImportedClock()) for host in gap.clocks if host != imported.reference]
    if not gap.length_ns or gap.is_routine:
        return ""
    if len(gap.clocks) > 1 and (gap.error_ns > gap.length_ns or not all(clock.is_bounded for clock in clocks)):
        return visible(f"if the clocks of {join_with_and(gap.clocks)} agree")
    return f"± {duration(error_ns)}" if error_ns > 2_000_000 else ""


def _story(gap: Gap, every: list[Reign], incident: Incident, wording: Wording) -> Story:
    lines = [StoryLine(clue.time, f"{wording.clue(clue)}.", clue.op, clue.host) for clue in gap.clues]
    leader = next(reign.leader for reign in every if reign.gap is gap)
    if leader:
        is_own, name = gap.clocks[-1] == leader.host, wording.leader(leader)
        lines = [line for line in lines if line.op != leader.op]
        text = f"{name} leads." if is_own else f"{visible(gap.clocks[-1])} follows {name}."
        lines.append(StoryLine(gap.until, text, leader.op, leader.host if is_own else gap.clocks[-1]))
    lines.sort(key=lambda line: line.time)
    bursts = (
        burst for burst in incident.flapping if burst.group == gap.group and burst.since <= gap.since <= burst.until
    )
    span = next(bursts, gap)
    since, until = min(span.since, lines[0].time), max(span.until, min(lines[-1].time, gap.until + 60 * MARGIN_NS))
    margin = max(MARGIN_NS, (until - since) // 4)
    focus = (max(0, since - margin), min(incident.length_ns, until + margin))
    return Story(wording.cause(gap), lines, [], gap.seen_by, focus)


def _symptom_rows(incident: Incident, wording: Wording, near: int, rows_max: int) -> list[SymptomRow]:
    """If there are too many, those that were logged nearest to this time."""
    first_led = min((leader.since for leader in incident.leaders), default=0)
    totals = [t for t in incident.symptoms if t.first.kind != "peer-back"]
    totals = [t for t in totals if t.first.kind != "no-data" or t.last_time > first_led]
    totals = sorted(totals, key=lambda t: max(0, t.first.time - near, near - t.last_time))[:rows_max]
    totals.sort(key=lambda t: t.first.time)
    return [SymptomRow(wording.clue(t.first, t.count), t.count, _printable(t.first), t.last_time) for t in totals]


def _printable(clue: Clue) -> Clue:
    return Clue(visible(clue.host), clue.time, clue.op, clue.kind, " ".join(visible(clue.line).split()))


# ---- files, servers and clocks -------------------------------------------------------------------------------------


def _file_row(file: ImportedFile) -> FileRow:
    form = " in ".join(filter(None, [file.layout, file.envelope]))
    taken_for = f"{file.system}{f' ({form})' if form else ''}" if file.system else "not recognized"
    skipped = ", ".join(f"{thousands(count)} {reason}" for reason, count in file.skipped.items() if count)
    lines = f"{thousands(file.understood)} of {thousands(file.lines)} line{'s' * (file.lines != 1)} understood"
    notes = [*([f"skipped: {skipped}"] if skipped else []), *_time_notes(file), *file.notes]
    return FileRow(
        visible(file.path), visible(taken_for), visible(", ".join(file.servers)), lines, [*map(visible, notes)]
    )


def _time_notes(file: ImportedFile) -> Iterator[str]:
    unstated = [name for name, source in (("zone", file.zone), ("year", file.year)) if source == "assumed"]
    parts = [f"no {' or '.join(unstated)}"] if unstated else []
    parts += ["whole seconds only"] if file.resolution_ns >= 10**9 else []
    if parts and file.understood:
        yield f"timestamps: {', '.join(parts)}"


def _server_text(host: str, imported: Imported, clock: WallClock) -> str:
    server = imported.servers.get(host)
    names = [name for name in server.names if name != host] if server else []
    parts = [f"also called {', '.join(names[:4])}"] if names else []
    if server is None or server.since is None or server.until is None:
        parts.append("no log")
    else:
        parts.append(f"log from {clock.second(server.since)} to {clock.second(server.until)}")
    if host in imported.clocks and len(imported.clocks) > 1:
        is_reference = host == imported.reference
        parts.append("all times use its clock" if is_reference else _offset(imported.clocks[host], imported.reference))
    return visible("; ".join(parts))


def _offset(clock: ImportedClock, reference: str) -> str:
    moved = f"{'back' if clock.offset_ns > 0 else 'forward'} by {duration(abs(clock.offset_ns))}"
    corrected = f", so its times were moved {moved}" if clock.offset_ns else ""
    if clock.contradictory:
        return f"its clock jumped or drifted against {reference}'s{corrected}"
    if clock.min_ns is None and clock.max_ns is None:
        return f"nothing shows how far its clock is from {reference}'s{corrected}"
    low, high = _apart(clock.min_ns, "behind"), _apart(clock.max_ns, "ahead")
    if low and high:
        bounds = f"between {low} and {high}"
    elif low:
        bounds = f"at most {low}, and may be far ahead" if (clock.min_ns or 0) <= 0 else f"at least {low}"
    else:
        bounds = f"at most {high}, and may be far behind" if (clock.max_ns or 0) >= 0 else f"at least {high}"
    return f"compared with {reference}'s, its clock is {bounds}{corrected}"


def _apart(ns: int | None, side_of_zero: str) -> str:
    return "" if ns is None else f"{duration(abs(ns))} {'behind' if ns < 0 else 'ahead' if ns else side_of_zero}"


def _unlogged(run: RunOp) -> str:
    hosts = [host for host, server in run.ensemble.items() if not server.logged]
    names = join_with_and(hosts if len(hosts) <= 5 else [*hosts[:4], plural(len(hosts) - 4, "other")])
    sentence = f"There is no log of {names}: only the other servers mention {'them' if hosts[1:] else 'it'}."
    return visible(sentence) if hosts else ""
