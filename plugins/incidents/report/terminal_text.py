"""Formats the findings on imported logs for a terminal. `brief` is the default, and `render` shows everything."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from onethrone.checker.history import read
from onethrone.checker.text.plural import plural
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.formatting import thousands, truncate, visible
from onethrone.harness.results.rerun import report_path
from onethrone.harness.util.terminal.printing import colored, with_rows
from onethrone.plugins.incidents.analysis.causes import ROOTS, origin_of, reason_in
from onethrone.plugins.incidents.analysis.summary_file import Clue, Incident, LeaderGap
from onethrone.plugins.incidents.report.next_steps import steps_after_import
from onethrone.plugins.incidents.report.view import IncidentView, incident_view
from onethrone.plugins.incidents.report.wording import EXCERPT_NS, QUOTE_MAX, notable_gap

ROWS_MAX = 16
BRIEF_MAX = 3
"""Maximum number of additional gaps, and of lines of evidence, in the brief text."""
NO_GUESS = "No schedule was guessed, because Onethrone found no fault that it can inject."
_SERIOUS = {"disk-full", "disk-failed", "fatal", "failure", "slow-disk", "bad-certificate", "peer-unresolved"}
_SERIOUS |= {"store-denied", "store-error", "store-lost", "lock-lost", "resigns", "failover-failed"}
"""The symptoms that the brief text shows even if no gap is near."""


def brief(path: Path, verdict: Verdict, incident: Incident | None = None) -> str:
    """Returns a short summary of an imported history or run folder. Raises HistoryError."""
    view = incident_view(path, verdict, incident, ROWS_MAX)
    assert view is not None
    gap, report, is_failed = notable_gap(view.incident), report_path(path), verdict.valid is False
    gap = gap if gap and not (gap.is_routine and gap.new_leader) else None
    files = plural(sum(bool(file.servers) for file in view.files), "file")
    caveat, others = _main_caveat(view, verdict), _other_gaps(gap, view.incident)
    headline = view.verdict_text if is_failed else view.headline
    rows = {
        "Evidence": [*proof_lines(path, verdict, view)][:BRIEF_MAX],
        "Also": [*view.wording.other_facts(), _left_out([gap, *others], view.incident)],
        "Log lines": _log_lines(gap, others, view),
        "Guess": [*_guesses(gap, others, view)],
        "Logs": [f"{files} (system: {view.system}), {view.span}"],
        "Caveat": [caveat],
        "Verdict": [] if is_failed else ["INCONCLUSIVE: logs alone cannot prove that a cluster is correct."],
        "Report": [str(report)] if report.is_file() else [],
        "Next": [steps_after_import(path)[0].command],
    }
    return with_rows(colored(headline, verdict.valid), rows.items()) + "\n"


def _other_gaps(main: LeaderGap | None, incident: Incident) -> list[LeaderGap]:
    """Returns the gaps other than the main gap in chronological order, or the longest of each cause if too many."""
    gaps = sorted(incident.gaps, key=lambda gap: gap.weight_ns)
    others = [gap for gap in gaps if gap is not main and gap.old_leader and not gap.is_routine]
    longest = others if len(others) <= BRIEF_MAX else [*{gap.cause: gap for gap in others}.values()]
    longest.sort(key=lambda gap: (gap.cause in ("unknown", main and main.cause), -gap.weight_ns))
    return sorted(longest[:BRIEF_MAX], key=lambda gap: gap.since)


def _left_out(shown: list[LeaderGap | None], incident: Incident) -> str:
    """Returns a sentence that counts the gaps which the brief text does not describe, or "" if there are none."""
    rest = [gap for gap in incident.gaps if gap not in shown and not gap.is_routine]
    # An excerpt usually begins with a server that does not know its leader yet.
    rest = [gap for gap in rest if gap.old_leader or gap.length_ns > EXCERPT_NS or gap is not incident.gaps[0]]
    failovers = sum(gap.is_failover for gap in rest)
    counts = [plural(failovers, "failover")] if failovers else []
    if len(rest) > failovers:
        counts.append(plural(len(rest) - failovers, "other leader change or outage", "other leader changes or outages"))
    return f"This summary leaves out {' and '.join(counts)} (use -v to see more)." if counts else ""


def _log_lines(main: LeaderGap | None, others: list[LeaderGap], view: IncidentView) -> list[str]:
    """Returns the quotes of the brief text: the lines behind each guess, the main gap's hints, and serious errors."""
    clues = list(view.incident.unfinished_transfer)
    for gap in filter(None, [main, *others]):
        clues += [clue for clue in gap.clues if clue.line][:1]
    if main:
        clues += [clue for clue in main.clues if clue.line] if main.is_overlap else []
        clues += main.hints
    symptoms = [total.first for total in view.incident.symptoms]
    errors = [clue for clue in symptoms if clue.kind in _SERIOUS or (clue.kind == "transfer" and main is None)]
    # A client first logs each attempt that failed, and then what that means. So the last line counts as much.
    ends = {clue.kind: clue for clue in reversed(errors)}, {clue.kind: clue for clue in errors}
    seen = {(clue.kind, reason_in(clue)) for clue in clues}
    limit = len(clues) + BRIEF_MAX
    for clue in (*ends[0].values(), *ends[1].values()):
        if (clue.kind, reason_in(clue)) not in seen and len(clues) < limit:
            seen.add((clue.kind, reason_in(clue)))
            clues.append(clue)
    clues.sort(key=lambda clue: (clue.time, clue.op))
    return list(dict.fromkeys(f"{view.clock.second(clue.time)} {view.wording.clue(clue)}" for clue in clues))


def _guesses(main: LeaderGap | None, others: list[LeaderGap], view: IncidentView) -> Iterator[str]:
    """Yields the guessed cause of the main gap, and then the time, length and guessed cause of each other gap."""
    if main:
        yield view.wording.cause(main)
    yield view.wording.failed_failsafe()
    for gap in others:
        yield f"{view.clock.second(gap.since)} {view.wording.summary_of(gap)} {view.wording.cause(gap)}"


def _main_caveat(view: IncidentView, verdict: Verdict) -> str:
    """Returns the most important caveat about the import, or "" if there is none.

    In order, these are: what was left out, what may have been misread, whose log is missing, and what was assumed.
    """
    files, clocks = view.imported.files, view.imported.clocks.values()
    problems = [f"{file.path}: {[*file.notes, 'not recognized'][0]}" for file in files if not file.servers]
    if not view.incident.is_complete:
        problems.append("The logs contain too many elections. Use --since to see the later ones.")
    problems += caveats(verdict)
    problems += [f"{file.path}: {note}" for file in files if file.servers for note in file.notes]
    for clue in (total.first for total in view.incident.symptoms if total.first.kind == "unclear"):
        problems.append(
            f"Onethrone cannot interpret this line: {view.clock.second(clue.time)} {view.wording.clue(clue)}"
        )
    are_times_unsure = any(file.year == "assumed" for file in files) or any(clock.steps for clock in clocks)
    problems += [*view.assumptions, view.unlogged] if are_times_unsure else [view.unlogged, *view.assumptions]
    first, *rest = [*filter(None, problems)] or [""]
    return visible(f"{first} (use -v to see more)" if rest else first)


def render(path: Path, verdict: Verdict, incident: Incident | None = None) -> str:
    """Returns the full text about a history or run folder, or "" if it was not imported. Raises HistoryError."""
    view = incident_view(path, verdict, incident, ROWS_MAX)
    if view is None:
        return ""
    step, report = steps_after_import(path)[0], report_path(path)
    is_failed = verdict.valid is False
    opening = [view.verdict_text if is_failed else "", view.headline, view.details, *view.flapping, view.unlogged]
    report_lines = [f"Report: {report}"] if report.is_file() else []
    blocks = [
        [line for line in opening if line],
        _titled("Evidence:", [*proof_lines(path, verdict, view)]),
        _titled(f"{view.system}, {view.span}:", [*_leader_lines(view)]),
        _titled("Other events in the logs:", [*symptom_lines(view, verdict)]),
        _titled("Guess:", [*filter(None, [view.wording.failed_failsafe()])]),
        _titled("Files:", [*file_lines(view)]),
        ["Servers:", *table(view.servers)] if view.servers else [],
        _titled("Assumptions:", [f"- {assumption}" for assumption in view.assumptions]),
        _titled("Notes:", [f"- {visible(note)}" for note in caveats(verdict)]),
        [] if is_failed else [view.verdict_text],
        [*_guess_lines(path)],
        [*report_lines, f"{step.label}:", f"  {step.command}"],
    ]
    return "\n\n".join("\n".join(block) for block in blocks if block) + "\n"


def _guess_lines(path: Path) -> Iterator[str]:
    """Yields a line if no schedule was guessed, or if the guessed schedule has no plan to run it."""
    if path.is_dir() and not (path / "schedule.toml").exists():
        yield NO_GUESS
    elif path.is_dir() and not (path / "plan.toml").exists():
        yield f"The guessed faults are in {path / 'schedule.toml'}. The comment at the top explains how to run them."


def caveats(verdict: Verdict) -> list[str]:
    """Returns the verdict's notes and reasons for being inconclusive, except the reason that every import has."""
    return [*(reason.message for reason in verdict.inconclusive if reason.code != "faults-unknown"), *verdict.notes]


def proof_lines(path: Path, verdict: Verdict, view: IncidentView) -> Iterator[str]:
    """Yields the quoted log lines that prove the verdict's violations, each with its time and op index."""
    indexes = {index for violation in verdict.worst_first[:ROWS_MAX] for index in violation.ops}
    if not indexes:
        return
    for op in read(path):
        if op.index in indexes and isinstance(op.value, dict):
            clue = Clue(str(op.process), op.time, op.index, str(op.value.get("role")), str(op.value.get("reason", "")))
            clue.file, clue.logged = origin_of(op)
            yield f"{view.clock.time(op.time)}  {view.wording.clue(clue)} (op {op.index})"


def _change_lines(view: IncidentView) -> Iterator[str]:
    """Yields lines for each gap, with its most informative quotes and its guessed cause, and for each leader."""
    clock = view.clock
    for row in view.changes.rows:
        group, at, length = f"{row.group}: " if row.group else "", clock.time(row.change.since), row.durations[-1]
        if isinstance(gap := row.change, LeaderGap):
            yield f"{at}  {group}{view.wording.summary_of(gap, length.note)}"
            first = [clue for clue in gap.clues if clue.line and gap.cause != "start"][:1]
            for clue in sorted([*first, *gap.hints], key=lambda clue: clue.time):
                yield f"{'':{len(at)}}    {clock.time(clue.time)} {view.wording.clue(clue)}"
            yield f"{'':{len(at)}}    Guess: {row.why}"
        if row.leader:
            yield f"{clock.time(row.change.until)}  {group}{', '.join([row.leader + row.grant, *row.notes])}"
        if row.steps:
            yield f"{'':{len(at)}}    {row.steps}"


def _leader_lines(view: IncidentView) -> Iterator[str]:
    """Yields the leadership history, followed by notes on how gaps are measured and on omitted gaps."""
    changes = view.changes
    yield from _change_lines(view)
    if any(gap.old_leader and gap.began_earlier and not gap.is_routine for gap in view.incident.gaps):
        yield "A leaderless period is measured from the first sign of it. The leader may have failed earlier."
    if changes.total > len(changes.rows):
        yield (
            f"These are the {len(changes.rows)} longest of {thousands(changes.total)} leaderless periods. "
            f"{changes.file} lists them all."
        )


def symptom_lines(view: IncidentView, verdict: Verdict) -> Iterator[str]:
    """Yields a line for each symptom and each logged error, at the time of its first occurrence."""
    rows = [(row.first.time, row.text + (f" (first of {row.times})" if row.times > 1 else "")) for row in view.symptoms]
    quoted = {(row.first.host, row.first.time) for row in view.symptoms if row.first.kind in ROOTS}
    errors = [error for error in verdict.reported_errors if (error.hosts[0], error.time) not in quoted][:ROWS_MAX]
    rows += [(e.time, visible(f"{', '.join(e.hosts)}: {truncate(e.description, QUOTE_MAX)}")) for e in errors]
    yield from (f"{view.clock.time(time)}  {text}" for time, text in sorted(set(rows)))
    if ROWS_MAX in (len(view.symptoms), len(errors)):
        yield "See the report for the rest."


def file_lines(view: IncidentView) -> Iterator[str]:
    """Yields lines for each file: its detected format, its servers, and how many lines were recognized."""
    for file in view.files:
        yield f"{file.path}: {file.taken_for}{file.servers and f', written by {file.servers}'}; {file.lines}"
        yield from (f"  {note}" for note in file.notes)


def table(rows: Sequence[Sequence[str]]) -> list[str]:
    """Formats rows as indented lines with aligned columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  " + "  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]


def _titled(title: str, lines: list[str]) -> list[str]:
    """Returns the title followed by the indented lines, or an empty list if there are no lines."""
    return [title, *(f"  {line}" for line in lines)] if lines else []
