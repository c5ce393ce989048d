"""Imported logs for a terminal: the incident, who led when, what the servers logged, what was read, and what to do."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from onethrone.checker.history import read
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.rerun import report_path
from onethrone.harness.report.changes.incident_causes import ROOTS
from onethrone.harness.report.changes.incident_file import Incident
from onethrone.harness.report.changes.table import ChangeTable
from onethrone.harness.report.formatting import thousands, truncate, visible
from onethrone.harness.report.incident.incident_view import IncidentView, incident_view
from onethrone.harness.report.incident.incident_words import QUOTE_MAX
from onethrone.harness.report.incident.wall_clock import WallClock
from onethrone.harness.report.next_steps import steps_after_import
from onethrone.harness.systems.logs.log_parsing import shorten

ROWS_MAX = 16
NO_GUESS = "No fault is guessed: no line shows one that Onethrone can inject."


def render(path: Path, verdict: Verdict, incident: Incident | None = None) -> str:
    """The text about a history or a run's folder; empty unless it was imported.  Raises HistoryError."""
    view = incident_view(path, verdict, incident, ROWS_MAX)
    if view is None:
        return ""
    step, report = steps_after_import(path)[0], report_path(path)
    is_invalid = verdict.valid is False
    opening = [view.judgment if is_invalid else "", view.headline, view.details, *view.flapping, view.unlogged]
    blocks = [
        [line for line in opening if line],
        _titled("Proof:", [*proof_lines(path, verdict, view)]),
        _titled(f"{view.system}, {view.span}:", [*_leader_lines(view)]),
        _titled("What else the servers logged:", [*symptom_lines(view, verdict)]),
        _titled("Files:", [*file_lines(view)]),
        ["Servers:", *table(view.servers)] if view.servers else [],
        _titled("Assumed:", [f"- {assumption}" for assumption in view.assumptions]),
        _titled("Notes:", [f"- {visible(note)}" for note in doubts(verdict)]),
        [] if is_invalid else [view.judgment],
        [*_guess_lines(path)],
        [*([f"Report: {report}"] if report.is_file() else []), f"{step.label}:", f"  {step.command}"],
    ]
    return "\n\n".join("\n".join(block) for block in blocks if block) + "\n"


def _guess_lines(path: Path) -> Iterator[str]:
    """What became of the guess, unless the next step is to run it."""
    if path.is_dir() and not (path / "schedule.toml").exists():
        yield NO_GUESS
    elif path.is_dir() and not (path / "plan.toml").exists():
        yield f"The guessed faults are in {path / 'schedule.toml'}, which says what you need to run them."


def doubts(verdict: Verdict) -> list[str]:
    """The verdict's reasons and notes, except the reason that every import has."""
    return [*(reason.message for reason in verdict.unknown if reason.code != "faults-unknown"), *verdict.notes]


def proof_lines(path: Path, verdict: Verdict, view: IncidentView) -> Iterator[str]:
    """The reports that prove the violations."""
    indexes = {index for violation in verdict.worst_first[:ROWS_MAX] for index in violation.ops}
    for op in read(path) if indexes else ():
        if op.index in indexes and isinstance(op.value, dict):
            quote = _quote(str(op.process), str(op.value.get("reason", "")))
            yield f"{view.clock.time(op.time)}  {quote} (op {op.index})"


def _change_lines(changes: ChangeTable, clock: WallClock) -> Iterator[str]:
    """Each gap with its cause and the most telling line, and each leader."""
    for row in changes.rows:
        group, at, length = f"{row.group}: " if row.group else "", clock.time(row.change.since), row.figures[-1]
        if length.text:
            yield f"{at}  {group}nobody, for {' '.join(filter(None, [length.text, length.note]))}. {row.why}"
            yield from (f"{'':{len(at)}}    {_quote(quote.host, quote.text)}" for quote in row.quotes[:1])
        if row.leader:
            yield f"{clock.time(row.change.until)}  {group}{', '.join([row.leader + row.grant, *row.notes])}"
        if row.steps:
            yield f"{'':{len(at)}}    {row.steps}"


def _leader_lines(view: IncidentView) -> Iterator[str]:
    changes = view.changes
    yield from _change_lines(changes, view.clock)
    if any(gap.old_leader and gap.began_earlier and not gap.is_routine for gap in view.incident.gaps):
        yield "A gap counts from the first line that shows it. A leader may fail a timeout before anybody notices."
    if changes.total > len(changes.rows):
        yield f"These are the {len(changes.rows)} longest gaps of {thousands(changes.total)}; see {changes.file}."


def symptom_lines(view: IncidentView, verdict: Verdict) -> Iterator[str]:
    """The symptoms and the errors, each at its first occurrence."""
    rows = [(row.first.time, row.text + (f" ({row.times} times)" if row.times > 1 else "")) for row in view.symptoms]
    quoted = {(row.first.host, row.first.time) for row in view.symptoms if row.first.kind in ROOTS}
    errors = [error for error in verdict.reported_errors if (error.hosts[0], error.time) not in quoted][:ROWS_MAX]
    rows += [(e.time, visible(f"{', '.join(e.hosts)}: {truncate(e.description, QUOTE_MAX)}")) for e in errors]
    yield from (f"{view.clock.time(time)}  {text}" for time, text in sorted(rows))
    if ROWS_MAX in (len(view.symptoms), len(errors)):
        yield "The report has the rest."


def file_lines(view: IncidentView) -> Iterator[str]:
    """Every file: what it was taken for, and what became of its lines."""
    for file in view.files:
        yield f"{file.path}: {file.taken_for}{file.servers and f', written by {file.servers}'}; {file.lines}"
        yield from (f"  {note}" for note in file.notes)


def table(rows: Sequence[Sequence[str]]) -> list[str]:
    """Indented lines whose columns are aligned."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  " + "  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]


def _titled(title: str, lines: list[str]) -> list[str]:
    return [title, *(f"  {line}" for line in lines)] if lines else []


def _quote(host: str, line: str) -> str:
    return visible(f'{host}: "{shorten(" ".join(line.split()), QUOTE_MAX)}"')
