"""Builds the texts and table rows about imported logs that the HTML, Markdown and terminal reports share."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.changes.table import ROWS_MAX, ChangeRow, ChangeTable, DurationCell, Quote, most_important
from onethrone.harness.report.explanation import NO_EXPLANATION, Explanation, ExplanationLine
from onethrone.harness.report.formatting import duration, sentence, thousands, visible
from onethrone.harness.results.run_op import run_of
from onethrone.plugins.incidents.analysis.causes import ROOTS
from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.analysis.summary_file import FILE_NAME, Clue, Incident, Leader, LeaderGap, SymptomCount
from onethrone.plugins.incidents.imported import Imported, ImportedClock, ImportedFile, hosts_without_logs, imported_of
from onethrone.plugins.incidents.log_formats import LOCK_SYSTEMS, SERVER_WORDS
from onethrone.plugins.incidents.report.wall_clock import WallClock
from onethrone.plugins.incidents.report.wording import SIGNS, Wording, gap_bounds, gap_length, notable_gap

MARGIN_NS = 1_000_000_000
_SKIP_REASONS = {
    "not about elections": "not recognized",
    "unreadable": "unparsable",
    "without a time": "without a timestamp",
    "repeated": "duplicated",
    "about a leader, but not understood": "about leadership but not recognized",
    "added by the collector": "added by the log collector",
    "of no known system": "not recognized",
}
"""How to show the keys of `ImportedFile.skipped`. The keys are stored in histories, so they cannot be reworded."""


class SymptomRow(NamedTuple):
    """All occurrences of one symptom."""

    text: str
    origin: str
    """The file and the server of the first line."""
    times: int
    first: Clue
    last_time: int


class FileRow(NamedTuple):
    """How one input file was interpreted, and how many of its lines were recognized."""

    path: str
    taken_for: str
    servers: str
    lines: str
    notes: list[str]


class IncidentView(NamedTuple):
    """Everything that a report shows about an incident. All its texts are safe to print."""

    incident: Incident
    clock: WallClock
    system: str
    span: str
    """When the logs begin and end, and in which zone."""
    headline: str
    details: str
    flapping: list[str]
    """A sentence on each period of flapping, except the one in the headline."""
    explanation: Explanation
    """The "What happened" section for the main gap, which the report opens with."""
    group: str | None
    """The group of that gap."""
    longest: LeaderGap | None
    """That gap, if it was an outage of the whole cluster."""
    length: str
    bounds: str
    """The lower and upper bounds of the main gap's length, as far as they add to `length`."""
    changes: ChangeTable
    symptoms: list[SymptomRow]
    files: list[FileRow]
    servers: list[tuple[str, str]]
    """Each server, and a text on its log and its clock."""
    assumptions: list[str]
    unlogged: str
    """A sentence on the servers without a log."""
    verdict_text: str
    wording: Wording
    imported: Imported


def incident_view(
    path: Path, verdict: Verdict, incident: Incident | None = None, rows_max: int = ROWS_MAX
) -> IncidentView | None:
    """Returns the view of a history or run folder, or None if it was not imported. Raises HistoryError."""
    run = run_of(path)
    if run is None or (imported := imported_of(run)) is None:
        return None
    incident = incident or summarize_history(path)
    if incident.is_about_primaries:
        run = replace(run, vocabulary=replace(run.words, leader="primary"), standing_leader=True)
    end = max(incident.length_ns, round(verdict.run["length_s"] * 1e9))
    clock = WallClock.of(imported, end)
    hosts = {*run.ensemble, *(leader.host for leader in incident.leaders)}
    server, has_lock = SERVER_WORDS.get(imported.system, "server"), imported.system in LOCK_SYSTEMS
    wording = Wording(incident, run.words, clock, hosts, server=server, has_lock=has_lock)
    gap = notable_gap(incident)
    is_opinion = gap is not None and (gap.is_one_view or (incident.is_about_primaries and not gap.is_failover))
    headline = wording.headline()
    flapping = [text for burst in incident.flapping[:rows_max] if (text := wording.flapping(burst)) != headline]
    first = clock.second(0) if clock.has_days else f"{clock.date} {clock.second(0)}"
    year = f" {clock.date[:4]}" if clock.has_days else ""
    details = [wording.details()]
    if not incident.is_complete:
        details.append(
            f"The logs contain too many elections, so this summary stops at {clock.second(incident.length_ns)}. "
            "Use --since to see the later ones."
        )
    return IncidentView(
        incident,
        clock,
        visible(f"{imported.title or imported.system} {imported.version}".strip()),
        f"{first} to {clock.second(end)}{year} ({clock.zone})",
        headline,
        " ".join(filter(None, details)),
        flapping,
        _explanation(gap, incident, wording) if gap else NO_EXPLANATION,
        gap.group if gap else None,
        gap if gap and not (gap.is_routine or gap.is_overlap or is_opinion) else None,
        gap_length(gap, SIGNS) if gap else "",
        gap_bounds(gap) if gap else "",
        _table(incident, flapping, wording, run, clock, rows_max),
        _symptom_rows(incident, wording, gap.since if gap else 0, rows_max),
        [_file_row(file) for file in imported.files],
        [(visible(host), _server_text(host, imported, clock)) for host in run.ensemble],
        [visible(assumption) for assumption in imported.assumptions],
        _missing_logs_text(run, incident),
        _verdict_text(verdict),
        wording,
        imported,
    )


def _verdict_text(verdict: Verdict) -> str:
    """Returns the verdict's headline, followed by its worst violation if there is one."""
    worst = (sentence(violation.message, violation.servers) for violation in verdict.worst_first[:1])
    return visible(" ".join([verdict.headline or verdict.summary, *worst]))


# ---- leaders and gaps ----------------------------------------------------------------------------------------------


def _table(
    incident: Incident, flapping: list[str], wording: Wording, run: RunOp, clock: WallClock, rows_max: int
) -> ChangeTable:
    """Returns the table of leader changes. If there are too many, it keeps the main gap and the longest gaps."""
    changes, notable, leader = incident.changes, notable_gap(incident), run.words.leader
    leaders: dict[int | None, Leader] = {own.op: own for own in incident.leaders}

    def importance(change: LeaderChange) -> tuple[bool, int]:
        return change is notable, change.weight_ns if isinstance(change, LeaderGap) and not change.is_routine else -1

    def row(change: LeaderChange) -> ChangeRow:
        group = visible(incident.labels.get(change.group or "", ""))
        row = ChangeRow(change, (change.since, change.until), "", [], [DurationCell("")], "", group=group)
        row = _with_gap(row, change, wording, run, clock) if isinstance(change, LeaderGap) else row
        if own := leaders.get(change.new_op):
            notes = _how_it_led(own, run, clock)
            row = row._replace(leader=wording.leader(own), notes=notes, steps=_election_steps_text(own, clock))
        return row

    quiet = (
        f"Onethrone found no {leader} and no election. The logs may cover only a quiet period, so try importing a "
        "longer time range."
    )
    footnote = f"A leaderless period is measured from the first sign of it. The old {leader} may have failed earlier."
    return ChangeTable(
        "Leadership history",
        "leaderless period",
        flapping if changes else [quiet],
        ["Guessed cause", "Duration", f"Next {leader}"],
        [row(change) for change in most_important(changes, importance, rows_max)],
        len(changes),
        no_cause=f"Onethrone found no leaderless period before this {leader}.",
        footnote=footnote if incident.gaps else "",
        group_heading=run.words.group.capitalize() if len(incident.labels) > 1 else "",
        file=FILE_NAME,
    )


def _with_gap(row: ChangeRow, gap: LeaderGap, wording: Wording, run: RunOp, clock: WallClock) -> ChangeRow:
    """Returns the row with the gap's cause, quotes and length, and with a note on how the gap ended."""
    imported = imported_of(run)
    assert imported is not None
    if gap.new_leader:
        leader, notes = visible(gap.new_leader), [f"remains {run.words.leader}"]
    elif gap.has_unnamed_successor:
        leader, notes = "an unidentified server", []
    else:
        leader, notes = "", ["no recovery found"]
    bounds = "" if gap.is_routine or not gap_bounds(gap) else f"({gap_bounds(gap)})"
    length = DurationCell(gap_length(gap), " ".join(filter(None, [_uncertainty(gap, imported), bounds])))
    if gap.is_overlap:
        length = DurationCell("none found", "(possible overlap)")
    return row._replace(
        why=wording.cause(gap), quotes=_quotes(gap, wording, clock), durations=[length], leader=leader, notes=notes
    )


def _election_steps_text(leader: Leader, clock: WallClock) -> str:
    """Returns a text that says when the leader was elected, and when its first few followers joined."""
    steps = [] if leader.elected is None else [f"elected at {clock.time(leader.elected)}"]
    joins = [f"{host} follows at {clock.time(at)}" for host, at in leader.followers.items() if host != leader.seen_by]
    return visible("; ".join(steps + joins[:4]))


def _quotes(gap: LeaderGap, wording: Wording, clock: WallClock) -> list[Quote]:
    """Returns the log lines to quote for a gap: each server's most informative line, and then the hints."""
    by_host: dict[str, Clue] = {}
    for clue in gap.clues:
        if clue.line and gap.cause != "start":
            by_host.setdefault(clue.host, clue)
    return [
        Quote(f"{clock.time(clue.time)} {wording.origin(clue)}", _printable(clue).line, clue.op)
        for clue in (*by_host.values(), *gap.hints)
    ]


def _how_it_led(leader: Leader, run: RunOp, clock: WallClock) -> list[str]:
    """Returns a list with at most one note: how long the server led, or else which follower's log names it."""
    if leader.seen_by != leader.host:  # a follower goes on naming a leader that has failed
        return [f"according to {visible(leader.seen_by)}"]
    length = "no later change found" if leader.until is None else f"for {duration(leader.until - leader.since)}"
    length = f"until at least {clock.time(leader.until)}" if leader.ends_unseen and leader.until is not None else length
    return [length] if run.standing_leader else []


def _uncertainty(gap: LeaderGap, imported: Imported) -> str:
    """Returns a note on the error of a gap's length, such as "± 1.0 s", or "" if none is needed."""
    files = [file for file in imported.files if not set(file.servers).isdisjoint(gap.clocks)]
    error_ns = max(gap.error_ns, *(file.resolution_ns for file in files), 0)
    clocks = [imported.clocks.get(host, ImportedClock()) for host in gap.clocks if host != imported.reference]
    if not gap.figure_ns or gap.is_routine or gap.is_uncertain:
        return ""
    if len(gap.clocks) > 1 and (gap.error_ns > gap.length_ns or not all(clock.is_bounded for clock in clocks)):
        return visible(f"assuming that the clocks of {join_with_and(gap.clocks)} agree")
    return f"± {duration(error_ns)}" if error_ns > 2_000_000 else ""


def _explanation(gap: LeaderGap, incident: Incident, wording: Wording) -> Explanation:
    """Returns the "What happened" section for a gap: its cause, its events, and the time span to show."""

    def step(clue: Clue) -> str:
        quote = wording.clue(clue) if clue.line else ""
        if clue.kind == "LOOKING" and clue.host == gap.old_leader:
            return visible(f"{clue.host} loses leadership. {quote}".strip())
        return quote or f"{wording.clue(clue)}."

    lines = [ExplanationLine(clue.time, step(clue), clue.op, clue.host) for clue in (*gap.clues, *gap.hints)]
    leader = next((own for own in incident.leaders if own.op == gap.new_op), None)
    if leader:
        is_own, name = gap.clocks[-1] == leader.host, wording.leader(leader)
        lines = [line for line in lines if line.op != leader.op]
        text = f"{name} takes over." if is_own else f"{visible(gap.clocks[-1])} follows {name}."
        lines.append(ExplanationLine(gap.until, text, leader.op, leader.host if is_own else gap.clocks[-1]))
    if gap.began_unseen and gap.last_seen is not None and gap.last_seen < gap.since:
        lines.append(ExplanationLine(gap.last_seen, visible(f"{gap.old_leader} is still the leader."), None, None))
    lines.sort(key=lambda line: line.time)
    bursts = (
        burst for burst in incident.flapping if burst.group == gap.group and burst.since <= gap.since <= burst.until
    )
    span = next(bursts, gap)
    since, until = min(span.since, lines[0].time), max(span.until, min(lines[-1].time, gap.until + 60 * MARGIN_NS))
    margin = max(MARGIN_NS, (until - since) // 4)
    focus = (max(0, since - margin), min(incident.length_ns, until + margin))
    return Explanation(wording.cause(gap), lines, [], gap.seen_by, focus)


def _symptom_rows(incident: Incident, wording: Wording, near: int, rows_max: int) -> list[SymptomRow]:
    """Returns the rows of the symptom table in chronological order.

    If there are too many, possible root causes are kept first, and then the symptoms nearest to the time `near`.
    """

    def distance(total: SymptomCount) -> tuple[bool, int]:
        return total.first.kind not in ROOTS, max(0, total.first.time - near, near - total.last_time)

    first_led = min((leader.since for leader in incident.leaders), default=0)
    totals = [t for t in incident.symptoms if t.first.kind not in ("peer-back", "failover")]
    totals = [t for t in totals if t.first.kind != "removed" or not t.first.peer_name]  # restarts replay them
    totals = [t for t in totals if t.first.kind != "no-data" or t.last_time > first_led]
    # One line may show both a problem and that its server was the leader.
    lines = {(t.first.host, t.first.time, t.first.line) for t in totals if t.first.kind != "led-before"}
    totals = [
        t for t in totals if t.first.kind != "led-before" or (t.first.host, t.first.time, t.first.line) not in lines
    ]
    totals = sorted(totals, key=distance)[:rows_max]
    totals.sort(key=lambda t: t.first.time)
    return [
        SymptomRow(wording.clue(t.first, t.count), wording.origin(t.first), t.count, _printable(t.first), t.last_time)
        for t in totals
    ]


def _printable(clue: Clue) -> Clue:
    """Returns a copy of the clue's basic fields, with its host and its line made safe to print."""
    return Clue(visible(clue.host), clue.time, clue.op, clue.kind, " ".join(visible(clue.line).split()))


# ---- files, servers and clocks -------------------------------------------------------------------------------------


def _file_row(file: ImportedFile) -> FileRow:
    """Returns the table row that describes how a file was interpreted."""
    form = " in ".join(filter(None, [file.layout, file.envelope]))
    taken_for = f"{file.system}{f' ({form})' if form else ''}" if file.system else "not recognized"
    skipped = ", ".join(f"{thousands(count)} {_skip_reason(reason)}" for reason, count in file.skipped.items() if count)
    lines = f"{thousands(file.understood)} of {thousands(file.lines)} line{'s' if file.lines != 1 else ''} recognized"
    notes = [f"skipped: {skipped}"] if skipped else []
    notes += [*_time_notes(file), *file.notes]
    return FileRow(
        visible(file.path), visible(taken_for), visible(", ".join(file.servers)), lines, [*map(visible, notes)]
    )


def _skip_reason(key: str) -> str:
    """Returns the display text for a key of `ImportedFile.skipped`."""
    if key in _SKIP_REASONS:
        return _SKIP_REASONS[key]
    if key.startswith("of "):  # "of etcd", "of other programs"
        return f"from {key.removeprefix('of ')}"
    return key


def _time_notes(file: ImportedFile) -> Iterator[str]:
    """Yields a note if the file's timestamps have no zone, no year, or only whole seconds."""
    unstated = [name for name, source in (("zone", file.zone), ("year", file.year)) if source == "assumed"]
    parts = [f"no {' or '.join(unstated)}"] if unstated else []
    parts += ["whole seconds only"] if file.resolution_ns >= 10**9 else []
    if parts and file.understood:
        yield f"timestamps: {', '.join(parts)}"


def _server_text(host: str, imported: Imported, clock: WallClock) -> str:
    """Returns a description of a server: its other names, the period that its log covers, and its clock."""
    server = imported.servers.get(host)
    names = [name for name in server.names if name != host] if server else []
    parts = [f"also known as {', '.join(names[:4])}"] if names else []
    if server is None or server.since is None or server.until is None:
        parts.append("no log")
    else:
        parts.append(f"log from {clock.second(server.since)} to {clock.second(server.until)}")
    if host in imported.clocks and len(imported.clocks) > 1:
        is_reference = host == imported.reference
        parts.append(
            "all times are shown on this server's clock"
            if is_reference
            else _clock_offset_text(imported.clocks[host], imported.reference)
        )
    return visible("; ".join(parts))


def _clock_offset_text(clock: ImportedClock, reference: str) -> str:
    """Returns a clause that says how a clock relates to the clock of the `reference` host."""
    moved = f"{'back' if clock.offset_ns > 0 else 'forward'} by {duration(abs(clock.offset_ns))}"
    corrected = f", so its timestamps were shifted {moved}" if clock.offset_ns else ""
    if clock.contradictory:
        return f"its clock jumped or drifted relative to {reference}'s{corrected}"
    if clock.min_ns is None and clock.max_ns is None:
        return f"its clock offset from {reference} is unknown{corrected}"
    low, high = _format_offset(clock.min_ns, "behind"), _format_offset(clock.max_ns, "ahead")
    if low and high:
        bounds = f"between {low} and {high}"
    elif low:
        bounds = f"at most {low}, but could be far ahead" if (clock.min_ns or 0) <= 0 else f"at least {low}"
    else:
        bounds = f"at most {high}, but could be far behind" if (clock.max_ns or 0) >= 0 else f"at least {high}"
    return f"relative to {reference}, its clock is {bounds}{corrected}"


def _format_offset(ns: int | None, side_of_zero: str) -> str:
    """Formats a clock offset as "2.0 s ahead" or "2.0 s behind", and None as "". 0 gets the word `side_of_zero`."""
    if ns is None:
        return ""
    side = side_of_zero
    if ns:
        side = "behind" if ns < 0 else "ahead"
    return f"{duration(abs(ns))} {side}"


def _missing_logs_text(run: RunOp, incident: Incident) -> str:
    """Returns sentences on whose logs are missing and what that leaves uncertain, or "" if there are none."""
    hosts = hosts_without_logs(run)
    names = join_with_and(hosts if len(hosts) <= 5 else [*hosts[:4], plural(len(hosts) - 4, "other")])
    # A log that does not name its writer may be from one of them.
    sentence = (
        f"The logs mention {names}, but no log is known to be from {'them' if len(hosts) > 1 else 'that server'}."
    )
    is_unconfirmed = (hosts or len(run.ensemble) < 2) and any(leader.until is None for leader in incident.leaders)
    caveat = (
        "Servers can learn of a leader change late, so the last few seconds are uncertain." if is_unconfirmed else ""
    )
    return visible(f"{sentence if hosts else ''} {caveat}".strip())
