"""Implements `import_logs`, which turns log files into a run folder with a history, a verdict and a report."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.checker.model.schema import SCHEMA
from onethrone.checker.verdict import Verdict, check
from onethrone.harness import HarnessError, Message, Option, UsageError
from onethrone.harness.report import report_run
from onethrone.harness.results import folder as folders
from onethrone.harness.results import verdict_file
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_timestamps import DAY_NS
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.progress import working
from onethrone.plugins.incidents.analysis import summarize, summary_file
from onethrone.plugins.incidents.imported import Imported, ImportedServer
from onethrone.plugins.incidents.importer import guess, history, import_notes
from onethrone.plugins.incidents.importer.clocks import Clocks
from onethrone.plugins.incidents.importer.dates import Calendar, date_in
from onethrone.plugins.incidents.importer.history import PlacedPart, Span
from onethrone.plugins.incidents.importer.parts import LogSplitter
from onethrone.plugins.incidents.importer.servers import IncidentCluster
from onethrone.plugins.incidents.importer.sources import SourceLog, Sources, open_sources
from onethrone.systems import LogFormat

LENGTH_MAX_NS = 10 * 365 * DAY_NS
PEEKED_LINES = 20_000
"""How far into each log we look for a year, for the logs that state none."""


@dataclass(frozen=True)
class ImportOptions:
    """The options of `onethrone import`, as the user wrote them."""

    system: str | None = None
    zone: str | None = None
    year: int | None = None
    since: str | None = None
    until: str | None = None
    name: str = "incident"
    results: Path = Path("results")


def import_logs(logs: Sequence[str], options: ImportOptions) -> tuple[RunFolder, Verdict]:
    """Imports logs into a new run folder, and returns the folder and its verdict.

    Args:
        logs: Files, folders, "-" for standard input, or any of these after "NAME=".

    Raises:
        UsageError: An option is wrong, or the logs cannot be read or say nothing. No folder is left then.
        HarnessError: The folder cannot be written.
    """
    folders.check_name(options.name)
    folders.check_writable(options.results)
    calendar = Calendar(options.zone, options.year)
    _window(options, calendar, (0, 0))  # reject a malformed --since or --until before reading any logs
    formats = registry.log_formats() if options.system is None else [registry.log_format(options.system)]
    with signals.handled(signals.TERMINATING, signals.interrupt), open_sources(logs) as sources:
        folder = folders.create(options.results, options.name)
        try:
            write_history(folder, sources, formats, calendar, options)
        except OSError as error:
            folder.discard()
            raise _write_error(folder, error) from None
        except BaseException:  # Ctrl-C, too: half a history must not stay
            folder.discard()
            raise
    with folder.in_progress():
        try:
            return folder, _check_history(folder)
        except OSError as error:
            raise _write_error(folder, error) from None


def _write_error(folder: RunFolder, error: OSError) -> HarnessError:
    """Returns the error to raise when the run folder cannot be written."""
    remedy = Message("Free up space there, or choose another results folder with ", Option("results"), ".")
    return HarnessError(f"{folder.path}: cannot save the import: {error.strerror}", remedy=remedy)


def _check_history(folder: RunFolder) -> Verdict:
    """Checks the history, writes the verdict, summary, guessed schedule and report, and returns the verdict."""
    with working("checking the history") as work:
        verdict = check(folder.history, work.advance)
    verdict_file.write(verdict, folder.verdict)
    with working("looking for leaderless periods and their causes"):
        summary = summarize.summarize_history(folder.path)
        summary_file.write(folder.path, summary)
        guess.write(folder.path, summary)
    report_run(folder.path, verdict)
    return verdict


def write_history(
    folder: RunFolder, sources: Sources, formats: Sequence[LogFormat], calendar: Calendar, options: ImportOptions
) -> None:
    """Writes the history and the servers' logs into an empty folder. Raises UsageError or OSError."""
    if calendar.year is None:
        calendar.anchor_ns = next(filter(None, (_first_dated(log, calendar) for log in sources.logs)), None)
        calendar.is_year_stated = calendar.anchor_ns is not None
    with tempfile.TemporaryDirectory(prefix=".spool-", dir=folder.path) as spool, working("reading the logs") as work:
        splitter = LogSplitter(formats, calendar, Path(spool), is_given=options.system is not None)
        for log in sources.logs:
            work.describe(f"reading {log.files[0].path}")
            splitter.read(log)
        work.describe("writing the history")
        ensemble = IncidentCluster(import_notes.choose_parts(splitter, formats))
        clocks = Clocks(ensemble)
        parts = history.place(ensemble, clocks)
        span = (min(placed.span[0] for placed in parts), max(placed.span[1] for placed in parts))
        window = _validated_window(_window(options, calendar, span), span, calendar)
        imported = _imported(ensemble, clocks, parts, window)
        imported.zone, imported.files = (
            calendar.zone_name,
            import_notes.describe_files(splitter, ensemble, sources.skipped),
        )
        imported.assumptions = list(import_notes.caveats(imported, ensemble, calendar))
        imported.assumptions += import_notes.assumptions(imported.files, ensemble, calendar, span[0])
        history.write_logs(folder, ensemble, parts, window)
        history.write(folder, _run_value(options.name, ensemble, imported), ensemble, parts, window)


def _first_dated(log: SourceLog, calendar: Calendar) -> int | None:
    """Returns the first time with a year in a log, from a timestamp or else from a message, or None."""
    days = set()
    for record in islice(chain.from_iterable(file.records() for file in log.files), PEEKED_LINES):
        if record.time and record.time.has_year:
            return calendar.time_of(record.time, None)
        if record.time and record.time.has_date:
            days.add(record.time.ns // DAY_NS)
    lines = islice(chain.from_iterable(file.entries() for file in log.files), PEEKED_LINES)
    stamp = next(filter(None, (date_in(text, days) for _, text, _ in lines)), None)
    return calendar.time_of(stamp, None) if stamp else None


def _window(options: ImportOptions, calendar: Calendar, span: Span) -> Span:
    """Returns the part of the logs' time span that --since and --until select. Raises UsageError for a bad time.

    A time of day without a date is placed nearest to the middle of the span, or of its last day if the span is longer.
    """
    middle = max(span[1] - DAY_NS // 2, sum(span) // 2)
    since = span[0] if options.since is None else calendar.parse(options.since, Option("since"), middle)
    until = span[1] if options.until is None else calendar.parse(options.until, Option("until"), middle)
    return max(since, span[0]), min(until, span[1])


def _validated_window(window: Span, span: Span, calendar: Calendar) -> Span:
    """Returns the time window unchanged. Raises UsageError if it is empty or longer than 10 years."""
    covered = f"from {calendar.format(span[0])} to {calendar.format(span[1])}"
    if window[0] > window[1]:
        raise UsageError(
            Message("the logs have no lines between ", Option("since"), " and ", Option("until")),
            remedy=f"The logs run {covered}.",
        )
    if window[1] - window[0] > LENGTH_MAX_NS:
        raise UsageError(
            f"the logs span more than 10 years, {covered}",
            remedy=Message("Select a shorter period with ", Option("since"), " and ", Option("until"), "."),
        )
    return window


def _imported(ensemble: IncidentCluster, clocks: Clocks, parts: Sequence[PlacedPart], window: Span) -> Imported:
    """Returns the import's metadata: the system, its version, and each server's log period and clock."""
    log_format = parts[0].part.log_format
    by_end = sorted(parts, key=lambda placed: placed.span[1])
    servers = {server.host: ImportedServer(server.names) for server in ensemble.servers}
    for server in ensemble.logged:
        times = [min(max(time, window[0]), window[1]) for p in parts if p.server is server for time in p.span]
        servers[server.host].since, servers[server.host].until = min(times) - window[0], max(times) - window[0]
    for placed in by_end:
        if placed.part.contact is not None:
            contact = placed.span[1] - (placed.part.last - placed.part.contact)
            servers[placed.server.host].contact = min(max(contact, window[0]), window[1]) - window[0]
    return Imported(
        log_format.name,
        window[0],
        log_format.title,
        log_format.run_as,
        next((placed.part.version for placed in reversed(by_end) if placed.part.version), ""),
        servers=servers,
        reference=clocks.reference.host,
        clocks={server.host: clocks.of_host(server.host) for server in ensemble.servers if server.parts},
        has_quorum=getattr(log_format, "has_quorum", True),
    )


def _run_value(name: str, ensemble: IncidentCluster, imported: Imported) -> dict[str, Any]:
    """Returns the value of the history's first op, `run`."""
    log_format = ensemble.logged[0].parts[0].log_format
    of_epochs = [name for name, guarantee in catalog.guarantees(plugins=()).items() if "epochs" in guarantee.needs]
    unchecked = [] if log_format.has_epochs else of_epochs
    return {
        "schema": SCHEMA,
        "name": name,
        "system": log_format.name,
        "ensemble": {
            server.host: {"sid": server.sid, "role": "participant", **({} if server.parts else {"logged": False})}
            for server in ensemble.servers
        },
        **({"groups": {group: list(hosts) for group, hosts in ensemble.groups.items()}} if ensemble.groups else {}),
        "settings": {},
        "complete_reports": False,
        "reports_from": "that the log covers the whole election",
        "vocabulary": msgspec.structs.asdict(log_format.words),
        **({} if log_format.standing_leader else {"standing_leader": False}),
        "unjudged": unchecked,
        "why": dict.fromkeys(unchecked, f"{log_format.title} does not log {log_format.words.epoch}s"),
        "faults_known": False,
        "imported": imported,
    }
