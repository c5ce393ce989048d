"""The lines of the servers' logs that the page includes: all of them if they fit, else windows around what matters.

A *moment* is a line or a time that matters, and its *reach* is how many lines on either side deserve to be there.  The
windows of all moments grow together, in proportion to their reach, until the page is full.  So every moment has its own
line before any has its neighbors.  What lies between two windows becomes one row, which counts the missing lines.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import groupby
from typing import Any, NamedTuple
from urllib.parse import quote

from onethrone.checker.results import Violation
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.columns import column, deflated
from onethrone.harness.report.formatting import US, visible
from onethrone.harness.report.server_logs.log_file import ERROR, LogFile
from onethrone.harness.report.server_logs.logs import TEXT_LENGTH_MAX, ServerLogs, lines_of

LINES_MAX = 100_000
TEXT_BYTES_MAX = 12_000_000
PACKED_BYTES_MAX = 4_000_000
"""Maximum size of the excerpt: in lines, as text, and in the page.  Noise does not compress, so it meets the last."""
MOMENTS_MAX = 1_000
"""Maximum number of moments of one kind."""

PROOF_REACH, CITED_REACH, LEADER_REACH, OTHER_REACH = 64, 16, 4, 1
GROWTH = (0, *(1 << power for power in range(18)))
"""The factors by which reaches are multiplied, one after the other."""

ESTIMATED, PROOF = 4, 8
"""The flags of a row, which are added to the index of its level."""


class IncludedLog(NamedTuple):
    """How much of a log is in the page."""

    path: str
    url: str
    """Relative to the run's folder."""
    lines: int
    included: int


class LogExcerpt(NamedTuple):
    """What the page shows of the logs."""

    files: list[IncludedLog]
    hosts: list[str]
    linked_ops: frozenset[int]
    """The ops whose line is known."""
    links_are_inferred: bool
    has_estimates: bool
    packed: str
    """The rows, for `static/log_rows.js`."""


class _Moment(NamedTuple):
    file: LogFile
    row: int
    reach: int


class _Row(NamedTuple):
    time: int
    file: int
    number: int
    flags: int
    missing: int = 0
    """The number of lines that are left out from this one on; 0 if the row is a line."""
    text: str = ""
    message: str | int = 0
    """The message, or the length of the prefix that it lacks."""


def excerpt(logs: ServerLogs, timeline: Timeline, violations: Sequence[Violation]) -> LogExcerpt | None:
    """None if there are no logs.  Call it when the rest of the report has cited its lines."""
    if not logs.files:
        return None
    proofs = [logs.sources[op] for violation in violations for op in violation.ops if op in logs.sources]
    moments = list(_moments(logs, timeline, violations, proofs))
    bytes_max = TEXT_BYTES_MAX
    while True:
        kept = _choose(logs.files, moments, bytes_max)
        rows = list(merge(*(_rows(n, file, kept[file], set(proofs)) for n, file in enumerate(logs.files))))
        packed = deflated(_columns(logs, rows))
        if len(packed) <= PACKED_BYTES_MAX or not any(row.text for row in rows):
            break
        used = sum(_cost(logs.files[row.file], row.number - 1) for row in rows if not row.missing)
        bytes_max = int(0.8 * used * PACKED_BYTES_MAX / len(packed))
    files = [
        IncludedLog(visible(file.path), quote(file.path, errors="surrogateescape"), len(file), kept[file].count(1))
        for file in logs.files
    ]
    hosts = list(dict.fromkeys(visible(file.host) for file in logs.files))
    inferred = any(file in logs.inferred for file, _ in logs.sources.values())
    has_estimates = any(row.flags & ESTIMATED for row in rows)
    return LogExcerpt(files, hosts, frozenset(logs.sources), inferred, has_estimates, packed)


def _moments(
    logs: ServerLogs, timeline: Timeline, violations: Sequence[Violation], proofs: Sequence[tuple[LogFile, int]]
) -> Iterator[_Moment]:
    """The most important come first."""

    def at(times: Iterable[int | None], reach: int) -> Iterator[_Moment]:
        for time in _sample([time for time in times if time is not None]):
            for file in logs.files:
                yield _Moment(file, min(len(file) - 1, bisect_left(file.times, time)), reach)

    by_path = {visible(file.path): file for file in logs.files}
    yield from (_Moment(file, row, PROOF_REACH) for file, row in proofs[:MOMENTS_MAX])
    yield from (_Moment(by_path[line.file], line.number - 1, CITED_REACH) for line in logs.cited)
    yield from at((time for violation in violations for time in (violation.time, violation.since)), PROOF_REACH)
    yield from at((time for leader in timeline.leaderships for time in (leader.since, leader.until)), LEADER_REACH)
    yield from at(
        (time for leadership in timeline.lease_leaderships.all for time in (leadership.since, leadership.until)),
        LEADER_REACH,
    )
    yield from at((time for fault in timeline.faults.values() for time in (fault.since, fault.until)), OTHER_REACH)
    for file in logs.files:
        errors = [match.start() for match in re.finditer(b"%c+" % ERROR, file.levels)]
        yield from (_Moment(file, row, OTHER_REACH) for row in _sample(errors))
        yield from (_Moment(file, row, LEADER_REACH) for row in (0, len(file) - 1))


def _sample(numbers: Sequence[int]) -> Sequence[int]:
    """At most MOMENTS_MAX of them, spread evenly."""
    return numbers[:: len(numbers) // MOMENTS_MAX + 1]


def _cost(file: LogFile, row: int) -> int:
    return min(TEXT_LENGTH_MAX, file.size_of(row))


def _choose(files: Sequence[LogFile], moments: Sequence[_Moment], bytes_max: int) -> dict[LogFile, bytearray]:
    """For each line of each file, 1 if it is included."""
    if sum(map(len, files)) <= LINES_MAX and sum(file.offsets[-1] for file in files) <= bytes_max:
        return {file: bytearray(b"\1" * len(file)) for file in files}
    kept = {file: bytearray(len(file)) for file in files}
    free_lines, free_bytes = LINES_MAX, bytes_max
    for file, middle, reach in (
        moment._replace(reach=moment.reach * factor) for factor in GROWTH for moment in moments
    ):
        marks, row, end = kept[file], max(0, middle - reach), middle + reach + 1
        while (row := marks.find(0, row, end)) >= 0:
            free_lines, free_bytes = free_lines - 1, free_bytes - _cost(file, row)
            if free_lines < 0 or free_bytes < 0:
                return kept
            marks[row] = 1
    return kept


def _rows(index: int, file: LogFile, kept: bytearray, proofs: set[tuple[LogFile, int]]) -> Iterator[_Row]:
    for is_kept, group in groupby(range(len(file)), key=kept.__getitem__):
        rows = list(group)
        if not is_kept:
            yield _Row(file.times[rows[0]], index, rows[0] + 1, 0, len(rows))
            continue
        for row, line in zip(rows, lines_of(file, rows), strict=False):
            flags = file.levels[row] + (ESTIMATED if line.estimated else 0) + (PROOF if (file, row) in proofs else 0)
            prefix = line.text.removesuffix(line.message)
            # The page counts characters differently outside of ASCII.
            message = len(prefix) if prefix != line.text and prefix.isascii() else line.message
            yield _Row(line.time, index, line.number, flags, 0, line.text, message)


def _columns(logs: ServerLogs, rows: Sequence[_Row]) -> dict[str, Any]:
    """Line numbers are by file, and the others by row.  Times are microseconds."""
    numbers: list[list[int]] = [[] for _ in logs.files]
    for row in rows:
        numbers[row.file].append(row.number)
    sources: dict[LogFile, list[tuple[int, int]]] = {file: [] for file in logs.files}
    for op, (file, row_index) in sorted(logs.sources.items()):
        sources[file].append((op, row_index + 1))
    return {
        "files": [
            {
                "path": visible(file.path),
                "host": visible(file.host),
                "numbers": column(of_file),
                "ops": column(op for op, _ in sources[file]),
                "sources": column(number for _, number in sources[file]),
            }
            for file, of_file in zip(logs.files, numbers, strict=True)
        ],
        "t": column(row.time // US for row in rows),
        "file": [row.file for row in rows],
        "flags": [row.flags for row in rows],
        "missing": column(row.missing for row in rows),
        "text": [row.text for row in rows],
        "message": [row.message for row in rows],
    }
