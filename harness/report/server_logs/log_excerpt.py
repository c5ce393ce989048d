"""Selects the server log lines that the page includes: all lines if they fit, or else windows around key moments.

A *moment* is an important line or time, and its *reach* is how many lines of context it deserves on each side. The
windows of all moments grow together, in proportion to their reach, until the page is full. So every moment gets its own
line before any moment gets context. The gap between two windows becomes one row, which counts the omitted lines.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import groupby
from typing import Any, NamedTuple
from urllib.parse import quote

from onethrone.checker.model.results import ViolationRecord
from onethrone.harness.report.columns import column, deflated
from onethrone.harness.report.formatting import US, visible
from onethrone.harness.report.server_logs.log_file import ERROR, ServerLogFile
from onethrone.harness.report.server_logs.logs import TEXT_LENGTH_MAX, ServerLogs, lines_of
from onethrone.harness.results.timeline.timeline import Timeline

LINES_MAX = 100_000
"""Maximum number of lines in the excerpt."""
TEXT_BYTES_MAX = 12_000_000
"""Maximum size of the excerpt before compression."""
PACKED_BYTES_MAX = 4_000_000
"""Maximum size of the compressed excerpt. This is the limit for logs that compress badly."""
MOMENTS_MAX = 1_000
"""Maximum number of moments of one kind."""

PROOF_REACH, CITED_REACH, LEADER_REACH, OTHER_REACH = 64, 16, 4, 1
GROWTH = (0, *(1 << power for power in range(18)))
"""The factors by which the reaches are multiplied, in successive rounds."""

ESTIMATED, PROOF, OWN = 4, 8, 16
"""The flags of a row, which are added to the index of its level."""


class IncludedLog(NamedTuple):
    """A log file, with its total number of lines and the number that the page includes."""

    path: str
    url: str
    """The link to the file, relative to the run's folder."""
    lines: int
    included: int


class LogExcerpt(NamedTuple):
    """The part of the server logs that the page shows."""

    files: list[IncludedLog]
    hosts: list[str]
    linked_ops: frozenset[int]
    """The indexes of the ops whose log line is known."""
    links_are_inferred: bool
    has_estimates: bool
    has_services: bool
    own_lines: int
    """The number of included lines that our own polls and clients caused, which are hidden at first."""
    packed: str
    """The compressed rows, which `static/log_rows.js` reads."""


class _Moment(NamedTuple):
    """An important log line, and how many lines of context it deserves on each side."""

    file: ServerLogFile
    row: int
    reach: int


class _Row(NamedTuple):
    """A row in the page's log viewer: one line, or a gap of omitted lines."""

    time: int
    file: int
    number: int
    flags: int
    missing: int = 0
    """The number of omitted lines, starting at `number`. 0 if the row is a line."""
    text: str = ""
    message: str | int = 0
    """The line without its timestamp and level, or the length of that prefix in `text`."""


def excerpt(logs: ServerLogs, timeline: Timeline, violations: Sequence[ViolationRecord]) -> LogExcerpt | None:
    """Selects and compresses the log lines for the page. Returns None if there are no logs.

    Call it after the rest of the report has cited its lines, so that those lines are included.
    """
    if not logs.files:
        return None
    proofs = [logs.sources[op] for violation in violations for op in violation.ops if op in logs.sources]
    moments = list(_moments(logs, timeline, violations, proofs))
    bytes_max = TEXT_BYTES_MAX
    while True:
        kept = _choose(logs.files, moments, bytes_max)
        rows = list(merge(*(_rows(logs, n, kept[file], set(proofs)) for n, file in enumerate(logs.files))))
        packed = deflated(_columns(logs, rows))
        if len(packed) <= PACKED_BYTES_MAX or not any(row.text for row in rows):
            break
        used = sum(_cost(logs.files[row.file], row.number - 1) for row in rows if not row.missing)
        # Try again with less text. Aim 20% below the limit, since the compression ratio is only an estimate.
        bytes_max = int(0.8 * used * PACKED_BYTES_MAX / len(packed))
    files = [
        IncludedLog(visible(file.path), quote(file.path, errors="surrogateescape"), len(file), kept[file].count(1))
        for file in logs.files
    ]
    hosts = list(dict.fromkeys(visible(file.host) for file in logs.files))
    inferred = any(file in logs.inferred for file, _ in logs.sources.values())
    has_estimates = any(row.flags & ESTIMATED for row in rows)
    has_services = any(file.host not in timeline.transitions for file in logs.files)
    own_lines = sum(1 for row in rows if row.flags & OWN)
    return LogExcerpt(files, hosts, frozenset(logs.sources), inferred, has_estimates, has_services, own_lines, packed)


def _moments(
    logs: ServerLogs,
    timeline: Timeline,
    violations: Sequence[ViolationRecord],
    proofs: Sequence[tuple[ServerLogFile, int]],
) -> Iterator[_Moment]:
    """Yields the log lines to show with context, the most important first.

    These are proofs, cited lines, the times of violations, leader changes and faults, errors, and both ends of each
    file.
    """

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
        (time for leadership in timeline.contenders.periods() for time in (leadership.since, leadership.until)),
        LEADER_REACH,
    )
    yield from at((time for fault in timeline.faults.values() for time in (fault.since, fault.until)), OTHER_REACH)
    for file in logs.files:
        errors = [match.start() for match in re.finditer(b"%c+" % ERROR, file.levels)]
        yield from (_Moment(file, row, OTHER_REACH) for row in _sample(errors))
        yield from (_Moment(file, row, LEADER_REACH) for row in (0, len(file) - 1))


def _sample(numbers: Sequence[int]) -> Sequence[int]:
    """Returns at most `MOMENTS_MAX` of the numbers, evenly spaced."""
    return numbers[:: len(numbers) // MOMENTS_MAX + 1]


def _cost(file: ServerLogFile, row: int) -> int:
    """Returns how many bytes a line counts against the excerpt's size limit."""
    return min(TEXT_LENGTH_MAX, file.size_of(row))


def _choose(
    files: Sequence[ServerLogFile], moments: Sequence[_Moment], bytes_max: int
) -> dict[ServerLogFile, bytearray]:
    """Returns a mask for each file, with 1 for each line to include within `LINES_MAX` lines and `bytes_max`."""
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


def _rows(logs: ServerLogs, index: int, kept: bytearray, proofs: set[tuple[ServerLogFile, int]]) -> Iterator[_Row]:
    """Yields the viewer's rows for the file at `index`: one for each kept line, and one for each gap."""
    file = logs.files[index]
    with_ops = {row for source, row in logs.sources.values() if source is file}
    for is_kept, group in groupby(range(len(file)), key=kept.__getitem__):
        rows = list(group)
        if not is_kept:
            yield _Row(file.times[rows[0]], index, rows[0] + 1, 0, len(rows))
            continue
        is_own = False
        for row, line in zip(rows, lines_of(file, rows), strict=False):
            flags = file.levels[row] + (ESTIMATED if line.estimated else 0) + (PROOF if (file, row) in proofs else 0)
            if not line.text[:1].isspace():  # A stack trace is hidden along with its first line.
                is_own = logs.own_lines.includes(file.host, line.message)
            if is_own and row not in with_ops:
                flags += OWN
            prefix = line.text.removesuffix(line.message)
            # JavaScript and Python may disagree on the length of non-ASCII text, so send the message itself then.
            message = len(prefix) if prefix != line.text and prefix.isascii() else line.message
            yield _Row(line.time, index, line.number, flags, 0, line.text, message)


def _columns(logs: ServerLogs, rows: Sequence[_Row]) -> dict[str, Any]:
    """Returns the rows as columns for the page, with times in microseconds. Line numbers are stored per file."""
    numbers: list[list[int]] = [[] for _ in logs.files]
    for row in rows:
        numbers[row.file].append(row.number)
    sources: dict[ServerLogFile, list[tuple[int, int]]] = {file: [] for file in logs.files}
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
