"""Chooses the system of an import, and describes how each file was used and what had to be assumed."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal

from onethrone.checker.text.plural import join_with_and, plural
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems.logs.log_timestamps import ZONE_STEP_NS
from onethrone.plugins.incidents.imported import Imported, ImportedFile
from onethrone.plugins.incidents.importer.dates import Calendar
from onethrone.plugins.incidents.importer.parts import UNDATED, UNDERSTOOD, UNREADABLE, FileFacts, LogPart, LogSplitter
from onethrone.plugins.incidents.importer.servers import IncidentCluster
from onethrone.plugins.incidents.importer.sources import SkippedFile
from onethrone.systems import LogFormat

UNRECOGNIZED = "of no known system"
_ADDRESS = re.compile(r"\d{1,3}(?:\.\d{1,3}){3}")


def _understood_lines(part: LogPart) -> int:
    """Returns the number of lines in the part that the log reader understood."""
    return sum(counts[UNDERSTOOD] for counts in part.counts.values())


def _relevance(parts: Sequence[LogPart]) -> tuple[int, int, int]:
    """Ranks a system by the leader changes that one server saw, then by state reports, then by understood lines.

    The start of a cluster can take more state reports than a failover of another system in the same logs.
    """
    states = sum(len(part.state_times) for part in parts)
    return max((part.leader_changes for part in parts), default=0), states, sum(map(_understood_lines, parts))


def choose_parts(splitter: LogSplitter, formats: Sequence[LogFormat]) -> list[LogPart]:
    """Returns the parts of the system that ranks highest in `_relevance`.

    Raises:
        UsageError: No line says anything about an election.
    """
    by_system = [[t for t in splitter.parts if t.log_format is known and _understood_lines(t)] for known in formats]
    parts = max(by_system, key=_relevance)
    if not any(part.stretches for part in parts):
        raise _nothing_understood(splitter, formats, parts)
    return parts


def _nothing_understood(splitter: LogSplitter, formats: Sequence[LogFormat], parts: Sequence[LogPart]) -> UsageError:
    """Returns the error that best explains why the logs had no lines about leader election."""
    facts = max(splitter.files, key=lambda facts: (any(facts in part.counts for part in parts), facts.records))
    where = facts.file.path + (" and the other logs" if len(splitter.files) > 1 else "")
    sample = f"; the first line is {facts.sample!r}" if facts.sample else ""
    if parts:
        title = parts[0].log_format.title
        problem = f"this is a log from {title}, but Onethrone recognized no lines about leader election"
        return UsageError(
            problem,
            where=where,
            remedy="Import more of the log around the incident, written at log level info.",
        )
    if splitter.undated.total() and not splitter.parts:
        remedy = (
            "Remove any prefix before the timestamps, or collect the log again with timestamps, for example with "
            "`docker logs --timestamps`."
        )
        return UsageError(f"no line starts with a timestamp in a known format{sample}", where=where, remedy=remedy)
    systems = formats[0].title if len(formats) == 1 else "any supported system"
    known = (
        "" if len(formats) == 1 else f"The supported systems are {join_with_and([known.name for known in formats])}. "
    )
    advice = Message(
        f"{known}For any other system, describe its log patterns in a system file and pass ",
        Option("system"),
        " FILE.toml.",
    )
    return UsageError(f"found no lines about leader election from {systems}{sample}", where=where, remedy=advice)


def _origin(is_lacking: bool, is_given: bool) -> Literal["stated", "given", "assumed"]:
    """Returns where a time zone or a year came from: the log ("stated"), the user ("given"), or a guess."""
    if not is_lacking:
        return "stated"
    return "given" if is_given else "assumed"


def describe_files(
    splitter: LogSplitter, ensemble: IncidentCluster, skipped: Iterable[SkippedFile]
) -> list[ImportedFile]:
    """Returns a description of every input file, including the files that were skipped."""
    unread = [ImportedFile(_encodable(file.path), notes=[f"not read: {file.reason}"]) for file in skipped]
    return [_describe_file(facts, splitter, ensemble) for facts in splitter.files] + unread


def _encodable(path: str) -> str:
    """Replaces the bytes of a path that are not valid UTF-8, because JSON cannot hold them."""
    return path.encode(errors="replace").decode()


def _describe_file(facts: FileFacts, splitter: LogSplitter, ensemble: IncidentCluster) -> ImportedFile:
    """Returns the description of a file that was read: its servers, its format, its line counts and its notes."""
    hosts = {part: server.host for server in ensemble.logged for part in server.parts if facts in part.counts}
    system = ensemble.logged[0].parts[0].log_format
    counts: Counter[str] = sum((part.counts[facts] for part in hosts), Counter())
    counts[UNDATED] = splitter.undated[system.name, facts]
    notes = list(facts.file.notes)
    reasons = dict.fromkeys(part.unreadable_reason for part in hosts if part.counts[facts][UNREADABLE])
    notes += [f"some lines were left out: {reason}" for reason in reasons if reason]
    others = _other_systems(facts, splitter.parts, system, is_shared=bool(hosts))
    notes += [
        f"contains lines from {other.title}; to import those lines, pass --system {other.name}" for other in others
    ]
    if len(others) == 1:
        rest = f"of {others[0].title}"
    elif hosts or others:
        rest = "of other programs"
    else:
        rest = UNRECOGNIZED
    counts[rest] = facts.records - counts.total()
    for path in dict.fromkeys(better.log.files[0].path for part in hosts for better in ensemble.covered[part]):
        notes.append(f"overlaps with {path} for the same server, so that file was used for the overlapping period")
    if uncertain := sum(part.uncertain for part in hosts if len(hosts) > 1):
        notes.append(
            f"lines from several servers are interleaved, so {plural(uncertain, 'state change')} may be attributed to "
            "the wrong server; use one file per server, or prefix each line with the server's name"
        )
    stats = facts.file.stats
    counts.update(stats.skipped)
    return ImportedFile(
        _encodable(facts.file.path),
        system.name if hosts else "",
        stats.envelope,
        stats.layout,
        list(dict.fromkeys(hosts.values())),
        counts.total(),
        counts.pop(UNDERSTOOD, 0),
        dict(+counts),  # the unary plus drops counts of zero
        _origin(facts.lacks_zone, bool(splitter.calendar.zone_name)),
        _origin(facts.lacks_year, splitter.calendar.year is not None),
        facts.resolution_ns,
        [_encodable(note) for note in notes],
    )


def _other_systems(facts: FileFacts, parts: Sequence[LogPart], system: LogFormat, is_shared: bool) -> list[LogFormat]:
    """Returns the systems other than `system` whose lines the file contains.

    `is_shared` says that the file also has lines of `system`. Another system then counts only if it found states of its
    own, rather than recognizing the same lines.
    """
    ours = {at for part in parts if part.log_format is system and facts in part.counts for at in part.state_times[:100]}
    others = {
        part.log_format.name: part.log_format
        for part in parts
        if part.log_format is not system and facts in part.counts and _understood_lines(part)
        if not is_shared or (part.state_times and part.state_times[0] not in ours)
    }
    return list(others.values())


def assumptions(
    files: Sequence[ImportedFile], ensemble: IncidentCluster, calendar: Calendar, start_ns: int
) -> Iterator[str]:
    """Yields a sentence for each fact that the logs do not state and that was assumed, such as the year."""
    used = [file for file in files if file.servers]
    if paths := [file.path for file in used if file.year == "assumed"]:
        year = calendar.format(start_ns)[:4]
        stated = f"Timestamps without a year are assumed to be in {year}, because another line mentions that year."
        guessed = f"{_timestamps_phrase(paths, used)} no year, so {year} is assumed."
        yield f"{stated if calendar.is_year_stated else guessed} Pass --year if that is wrong."
    if paths := [file.path for file in used if file.zone == "assumed"]:
        yield f"{_timestamps_phrase(paths, used)} no time zone, so UTC is assumed. Pass --zone if that is wrong."
    if len(ensemble.clusters) > 1:
        yield (
            f"The logs contain {len(ensemble.clusters)} different cluster IDs. Each cluster is checked as a separate "
            "group."
        )
    elif len(ensemble.logged) > 1 and not all(any(t.cluster for t in server.parts) for server in ensemble.logged):
        shard = ", and all failovers from one shard" if ensemble.is_sharded else ""
        yield f"All logs are assumed to come from one cluster{shard}."
    for name in dict.fromkeys(part.log.name for server in ensemble.logged for part in server.parts):
        hosts = [server.host for server in ensemble.logged if any(part.log.name == name for part in server.parts)]
        if name and len(hosts) > 1:
            yield (
                f"The log that you named {_encodable(name)} contains lines from several servers: "
                f"{join_with_and(hosts)}."
            )


def caveats(imported: Imported, ensemble: IncidentCluster, calendar: Calendar) -> Iterator[str]:
    """Yields warnings about logs that may have been misread, such as a log whose timestamps jump back."""
    spans = {host: (server.since or 0, server.until or 0) for host, server in imported.servers.items()}
    for server in ensemble.logged:
        since, until = spans[server.host]
        others = [spans[other.host] for other in ensemble.logged if other is not server]
        apart_ns = min((max(first - until, since - last) for first, last in others), default=0)
        if apart_ns > ZONE_STEP_NS and not imported.clocks[server.host].is_bounded:
            yield (
                f"The log of {server.host} seems to cover a different period than the other logs. Check whether it "
                "uses a different time zone."
            )
        if step := next(filter(None, (part.went_back for part in server.parts)), None):
            yield (
                f"The timestamps in the log of {server.host} jump back from {calendar.format(step[0])} to "
                f"{calendar.format(step[1])}, so times and durations around that point may be wrong. If daylight "
                "saving time ended then, pass --zone. If another server's log begins there, put it in its own file."
            )
        own = (name for part in server.parts for names, is_self in part.aliases.items() if is_self for name in names)
        addresses = list(dict.fromkeys(match[0] for match in map(_ADDRESS.match, own) if match))
        if len(addresses) > 1:
            yield (
                f"{server.host} is assumed to be one server that had several addresses: {join_with_and(addresses[:5])}."
            )


def _timestamps_phrase(paths: Sequence[str], used: Sequence[ImportedFile]) -> str:
    """Returns the start of a sentence about these files, such as "The timestamps in the logs have"."""
    if len(paths) == 1:
        return f"The timestamps in {paths[0]} have" if len(used) > 1 else "The timestamps in the log have"
    return (
        "The timestamps in the logs have"
        if len(paths) == len(used)
        else f"The timestamps in {len(paths)} of the files have"
    )
