"""Turns the arguments of `import` (files, folders and pipes) into logs that have each line once and in order.

A *log* is one or more files that continue each other. Mistaking two files of one log for two servers could show two
leaders where there was one, so files are joined in two cases:

1. Copies. One file begins with a line of another, and has the same lines from there on. Their names do not matter.
   A file whose lines are all in another file, such as the output of `grep`, is skipped.
2. Rotations. The names differ only by a number or a date, and the times do not overlap. The times give the order.

Files to which the user gave different names are never joined. Every file is in a log, or in `skipped` with a reason.
"""

from __future__ import annotations

import contextlib
import io
import os
import re
import select
import stat
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count, islice, pairwise
from pathlib import PurePath
from typing import IO

from onethrone.errors import UsageError
from onethrone.harness.systems.logs.log_timestamps import DAY_NS
from onethrone.plugins.incidents.importer.log_text import CHUNK_BYTES, ExpansionBudget, NotALog
from onethrone.plugins.incidents.importer.source_file import SourceFile, Spool, reason_of

FILES_MAX = 5000
"""Maximum number of files and folders in one import."""
PIPE_BYTES_MAX = 4 << 30
PIPE_SILENCE_S = 60.0
"""Seconds without data after which a pipe counts as ended."""
ROTATION_OVERLAP_NS = 10_000_000
"""How far the threads of a server may log out of order, across a rotation."""
COMPARED_MAX = 20
COMPARED_FREE_LINES = 1_000_000
"""The search for copies may read `COMPARED_MAX` times the lines of all files, plus this many."""
OPENING_LINES = 200
"""Opening two files takes as long as reading this many lines."""
STANDARD_INPUT = "standard input"

_NAMED = re.compile(r"([^/=]+)=(.+)", re.DOTALL)
_COMPRESSED = re.compile(r"\.(?:gz|bz2|xz)$")
_ROTATED = re.compile(
    r"[._-](?:\d{10,19}|20\d\d-?[01]\d-?[0-3]\d(?:[T_.-]\d+)*)(?=\.[a-z]+$|$)|(?<=[a-z])\.(\d{1,4})$|[.-](?:old|previous)\b"
)
_EXTENSION = re.compile(r"(?:\.(?:log|txt|out|jsonl?))+$", re.IGNORECASE)


@dataclass(frozen=True)
class SkippedFile:
    """A file that is not read, and why, as a phrase."""

    path: str
    reason: str


@dataclass
class SourceLog:
    """Files that continue each other.

    Attributes:
        files: The files, oldest first.
        name: The server's name from `NAME=FILE`, or "".
        stem: A short name from the path, which no other log has.
    """

    files: list[SourceFile]
    name: str = ""
    stem: str = ""


@dataclass
class Sources:
    """The logs of an import, in the order of the arguments, and the files that are in none."""

    logs: list[SourceLog] = field(default_factory=list)
    skipped: list[SkippedFile] = field(default_factory=list)


@contextlib.contextmanager
def open_sources(arguments: Sequence[str]) -> Iterator[Sources]:
    """Finds the logs that the arguments name. They can be read until the `with` block ends.

    Args:
        arguments: Files, folders, or "-" for standard input. Each may follow `NAME=`.

    Raises:
        UsageError: An argument does not exist, or there is no file with text at all.
    """
    with tempfile.TemporaryFile(prefix="onethrone-") as temporary:
        finder = _Finder(Spool(temporary))
        for argument in arguments:
            finder.add_argument(argument)
        skipped = finder.skipped
        files = _filter_readable(SourceFile.inspect, list(finder.files.values()), skipped)
        logs = _join_rotations(_join_copies(files, skipped))
        if not logs:
            problems = "".join(f"\n{file.path}: {file.reason}" for file in skipped[:10])
            raise UsageError(f"found no readable logs{problems}", remedy="Pass the server logs as text files.")
        position = {file: index for index, file in enumerate(files)}
        logs.sort(key=lambda log: min(position[file] for file in log.files))
        _choose_stems(logs)
        _choose_labels(files)
        yield Sources(logs, skipped)


class _Finder:
    """Collects the files that the arguments name, each only once."""

    def __init__(self, spool: Spool) -> None:
        self.files: dict[Hashable, SourceFile] = {}
        self.skipped: list[SkippedFile] = []
        self._spool = spool
        self._allowance = ExpansionBudget()
        self._folders: set[Hashable] = set()

    def add_argument(self, argument: str) -> None:
        """Adds the files of one argument. Raises UsageError if the path cannot be read."""
        named = None if os.path.lexists(argument) else _NAMED.fullmatch(argument)
        name, path = named.groups() if named else ("", argument)
        try:
            if path == "-":
                self._add_standard_input(name)
            elif stat.S_ISFIFO((status := os.stat(path)).st_mode):
                with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
                    self._add_pipe((status.st_dev, status.st_ino), path, name, pipe)
            else:
                self._add_tree(path, name)
        except (OSError, ValueError) as error:
            reason = reason_of(error) if isinstance(error, OSError) else "not a valid path"
            raise UsageError(
                reason,
                where=path or '""',
                remedy="Each argument must be a file, a folder, NAME=FILE, or - for standard input.",
            ) from None

    def _add_standard_input(self, name: str) -> None:
        """Adds standard input as a file. Raises UsageError if nothing is piped in."""
        if sys.stdin is None or sys.stdin.isatty():
            raise UsageError(
                "nothing is piped into standard input", where="-", remedy="Pipe a log into the command, or pass a file."
            )
        self._add_pipe("-", STANDARD_INPUT, name, sys.stdin.buffer)

    def _add_pipe(self, key: Hashable, path: str, name: str, pipe: IO[bytes]) -> None:
        """Copies a pipe to the spool and adds it as a file, unless it was already added."""
        if self._is_new(key, path, name):
            notes: list[str] = []
            span = self._spool.append(_read_pipe(pipe, notes))
            self.files[key] = SourceFile(path, name, self._spool, span, self._allowance, is_spooled=True)
            self.files[key].notes += notes

    def _add_tree(self, root: str, name: str) -> None:
        """Adds a file, or all files below a folder. Raises UsageError if there are too many."""
        pending = [root]
        while pending:
            if len(pending) + len(self.files) + len(self.skipped) + len(self._folders) > FILES_MAX:
                raise UsageError(
                    f"found more than {FILES_MAX:,} files", where=root, remedy="Pass only the server logs."
                )
            path = pending.pop()
            try:
                pending += self._visit(path, name)
            except (OSError, NotALog) as error:
                self.skipped.append(SkippedFile(path, reason_of(error)))

    def _visit(self, path: str, name: str) -> list[str]:
        """Adds a file and returns [], or returns the paths in a folder. Raises OSError and NotALog.

        Symlinks are followed, because Kubernetes keeps its logs behind them.
        """
        status = os.stat(path)
        key = (status.st_dev, status.st_ino)
        if stat.S_ISDIR(status.st_mode):
            if key in self._folders:
                raise NotALog("this folder was already read")
            self._folders.add(key)
            return [os.path.join(path, entry) for entry in sorted(os.listdir(path), reverse=True)]
        if not stat.S_ISREG(status.st_mode):
            raise NotALog("not a regular file")
        if self._is_new(key, path, name):
            self.files[key] = SourceFile(
                path, name, self._spool, range(status.st_size), self._allowance, is_spooled=False
            )
        return []

    def _is_new(self, key: Hashable, path: str, name: str) -> bool:
        """Returns True if the file has not been added yet. Otherwise records the path as a skipped duplicate."""
        if earlier := self.files.get(key):
            earlier.name = earlier.name or name
            self.skipped.append(SkippedFile(path, f"the same file as {earlier.path}"))
        return earlier is None


def _read_pipe(pipe: IO[bytes], notes: list[str]) -> Iterator[bytes]:
    """Yields the data of a pipe until it ends. Stops early and adds a note if the pipe stalls or is too large."""
    try:
        descriptor = pipe.fileno()
    except io.UnsupportedOperation:  # a program has replaced standard input
        yield pipe.read(PIPE_BYTES_MAX)
        return
    size = 0
    while size < PIPE_BYTES_MAX and select.select([descriptor], [], [], PIPE_SILENCE_S)[0]:
        if not (chunk := os.read(descriptor, CHUNK_BYTES)):
            return
        size += len(chunk)
        yield chunk
    notes.append(f"the input did not end, so only the first {size:,} bytes were read")


def _filter_readable(
    step: Callable[[SourceFile], None], files: list[SourceFile], skipped: list[SkippedFile]
) -> list[SourceFile]:
    """Calls `step` on each file, and returns the files for which it succeeds. Adds the rest to `skipped`."""
    passed = []
    for file in files:
        try:
            step(file)
            passed.append(file)
        except (OSError, NotALog) as error:
            skipped.append(SkippedFile(file.path, "; ".join([reason_of(error), *file.notes])))
    return passed


def _join_copies(files: list[SourceFile], skipped: list[SkippedFile]) -> list[SourceLog]:
    """Groups the files into logs, joining files that overlap. Adds complete duplicates to `skipped`."""
    holders: dict[str, dict[SourceFile, int]] = {file.anchor[1]: {} for file in files if file.anchor}
    """For each file's anchor, the files that have that line, and where."""

    def survey(file: SourceFile) -> None:
        for text, index in file.survey(holders).items():
            holders[text][file] = index

    def order(file: SourceFile) -> tuple[int, int, int]:
        others = holders[file.anchor[1]] if file.anchor else {}
        depth = max((index - other.anchor[0] for other, index in others.items() if other.anchor), default=0)
        return _span_ns(file)[0], depth, -file.length

    logs: list[SourceLog] = []
    log_of: dict[SourceFile, SourceLog] = {}
    surveyed = _filter_readable(survey, files, skipped)
    lines_left = COMPARED_FREE_LINES + COMPARED_MAX * sum(file.length for file in surveyed)

    def join(file: SourceFile) -> None:
        nonlocal lines_left
        others = holders[file.anchor[1]] if file.anchor else {}
        for other in reversed([other for other in log_of if other in others]):
            log, cost = log_of[other], other.length + OPENING_LINES
            if cost > lines_left:
                raise NotALog("too many other files contain this file's first line; import fewer files")
            lines_left -= cost
            if (not file.name or log.name in ("", file.name)) and _continues(file, other, others[other], log):
                break
        else:
            logs.append(log := SourceLog([], file.name))
        log.files.append(file)
        log_of[file] = log

    _filter_readable(join, sorted(surveyed, key=order), skipped)
    return logs


def _continues(file: SourceFile, other: SourceFile, index: int, log: SourceLog) -> bool:
    """Returns True if `file` begins with the lines of `other` from `index` on, and marks them as repeated.

    Raises NotALog if `file` has no new lines at all.
    """
    start = file.anchor[0] if file.anchor else 0
    lines = ((position, line) for position, line in enumerate(file.entries()) if position >= start and line[1])
    position, line = next(lines, (0, None))
    has_gaps = False
    for _, text, is_truncated in islice(other.entries(), index, None):
        if line is None:
            break
        if text == line[1] or (line[2] and text.startswith(line[1])):
            position, line = next(lines, (0, None))
        elif text and not (is_truncated and line[1].startswith(text)):
            has_gaps = True
    if line is not None and has_gaps:
        return False
    log.name = log.name or file.name
    if line is None:
        raise NotALog(f"all of its lines are also in {other.path}")
    file.repeated = position
    return True


def _span_ns(file: SourceFile) -> tuple[int, int]:
    """Returns the first and the last time in a file, or (0, 0) if it has no timestamps."""
    return (file.first.ns, (file.last or file.first).ns) if file.first else (0, 0)


def _join_rotations(logs: list[SourceLog]) -> list[SourceLog]:
    """Returns the logs, with the rotated files of each server joined into one log."""
    paths = {_COMPRESSED.sub("", file.path) for log in logs for file in log.files}
    keys: list[Callable[[SourceLog], Hashable]] = [
        lambda log: (log.name, _unrotated(log.files[-1], paths)),
        lambda log: log.name or id(log),
    ]
    for key in keys:
        groups = defaultdict(list)
        for log in logs:
            groups[key(log)].append(log)
        logs = [log for group in groups.values() for log in _in_sequence(group)]
    return logs


def _unrotated(file: SourceFile, paths: Container[str] = ()) -> str:
    """Returns the path that a file had before it was rotated or compressed."""
    folder, name = os.path.split(_COMPRESSED.sub("", file.path))
    name = _ROTATED.sub("", name) or name
    if "CRI" in file.stats.envelope and re.fullmatch(r"\d+\.log", name):  # the kubelet counts restarts
        return folder or name
    unnumbered = os.path.join(folder, re.sub(r"\.\d+(?=\.log$)", "", name))  # without that file, 1 is a server's id
    return unnumbered if unnumbered in paths else os.path.join(folder, name)


def _in_sequence(group: list[SourceLog]) -> list[SourceLog]:
    """Returns a list with one joined log if the logs follow each other in time, or else the logs unchanged.

    Logs that overlap in time come from different servers.
    """
    half_year_ns = 183 * DAY_NS
    latest_ns = max(_span_ns(log.files[0])[0] for log in group)

    def span(log: SourceLog) -> tuple[int, ...]:
        first, number = log.files[0].first, re.search(r"\.(\d{1,4})(?:\.\w+)?$", log.files[0].path)
        times: tuple[int, ...] = (_span_ns(log.files[0])[0], _span_ns(log.files[-1])[1])
        if first and not first.has_year:  # January follows December
            times = tuple(ns + 366 * DAY_NS if ns < latest_ns - half_year_ns else ns for ns in times)
        if not (first and first.has_date):
            times = (0, 0)
        return *times, -int(number[1]) if number else 0  # a higher rotation number means an older file

    ordered = sorted(group, key=span)
    if any(span(earlier)[1] > span(later)[0] + ROTATION_OVERLAP_NS for earlier, later in pairwise(ordered)):
        return group
    return [SourceLog([file for log in ordered for file in log.files], group[0].name)]


def _choose_labels(files: list[SourceFile]) -> None:
    """Gives each file a `label` that no other file has, and that JSON can hold."""
    uses = Counter(os.path.basename(file.path) for file in files)
    for file in files:
        name = os.path.basename(file.path)
        file.label = (name if uses[name] == 1 else file.path).encode(errors="replace").decode()


def _choose_stems(logs: list[SourceLog]) -> None:
    """Gives each log a unique `stem`: its file name, or else a distinguishing folder name, or both."""
    groups = defaultdict(list)
    for log in sorted(logs, key=lambda log: not log.files[-1].first):  # files without times are hardly logs
        parts = PurePath(os.path.abspath(_unrotated(log.files[-1]))).parts
        stem = "stdin" if log.files[-1].path == STANDARD_INPUT else _EXTENSION.sub("", parts[-1]) or parts[-1]
        groups[stem].append((log, [stem, *parts[-2:0:-1], os.path.basename(log.files[-1].path)]))
    choices: list[tuple[SourceLog, str, str]] = []
    for stem, members in groups.items():
        best = max(zip(*(names for _, names in members), strict=False), key=lambda names: len(set(names)))
        choices += [(log, name, stem) for (log, _), name in zip(members, best, strict=True)]
    uses = Counter(name for log, name, _ in choices if log.files[-1].first)
    taken: set[str] = set()
    for log, name, stem in choices:
        base = f"{name}-{stem}" if uses[name] > 1 and name != stem else name
        log.stem, suffixes = base, count(2)
        while log.stem in taken:
            log.stem = f"{base}-{next(suffixes)}"
        taken.add(log.stem)
