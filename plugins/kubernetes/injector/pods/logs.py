"""Reads a container's output from the kubelet's log files, across restarts and log rotation.

Each start of a container has its own file: 0.log, 1.log and so on. An entry is a full line (F) or part of a line (P):

    2027-01-01T17:40:37.123456789Z stderr F elected leader at term 2
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from onethrone.plugins.kubernetes.injector.pods import POD_LOGS

POLL_S = 0.02
RECENT_BYTES = 2 << 20


def folder_of(pod_id: str, container: str) -> Path:
    """Returns the folder with a container's log files."""
    return Path(POD_LOGS, pod_id, container)


def has_started(pod_id: str) -> bool:
    """Returns True if any container of the pod has ever started."""
    return any(Path(POD_LOGS, pod_id).glob("*/*.log"))


def recent(folder: Path) -> bytes:
    """Returns the end of what the container has printed since it last started."""
    path = _newest(folder)
    if path is None:
        return b""
    with path.open("rb") as file:
        if file.seek(max(0, path.stat().st_size - RECENT_BYTES)):
            file.readline()
        return _read_entries(file)


def follow(folder: Path, *, from_start: bool) -> Iterator[bytes]:
    """Yields the container's output as it appears, forever. It skips the existing output unless `from_start`."""
    while True:
        with contextlib.suppress(FileNotFoundError):  # the kubelet has just rotated or deleted the file
            if path := _newest(folder):
                yield from _follow_file(path, from_start)
        from_start = True
        time.sleep(POLL_S)


def _follow_file(path: Path, from_start: bool) -> Iterator[bytes]:
    """Yields the output in one log file, until a newer file takes its place."""
    with path.open("rb") as file:
        if not from_start:
            _read_entries(file)
        while _is_current(path, file):
            yield _read_entries(file)
            time.sleep(POLL_S)
        yield _read_entries(file)


def _is_current(path: Path, file: BinaryIO) -> bool:
    """Returns False once there is a newer log file than the open `file`. Until then, it may still get entries."""
    try:
        return os.path.samestat((_newest(path.parent, int(path.stem)) or path).stat(), os.fstat(file.fileno()))
    except FileNotFoundError:
        return True


def _newest(folder: Path, at_least: int = 0) -> Path | None:
    """Returns the log file of the container's latest start, or None if there is none from start `at_least` on."""
    try:
        starts = [int(name[: -len(".log")]) for name in os.listdir(folder) if name.endswith(".log")]
    except FileNotFoundError:
        return None
    latest = max(starts, default=-1)
    return folder / ("%d.log" % latest) if latest >= at_least else None


def _read_entries(file: BinaryIO) -> bytes:
    """Returns the text of the file's unread entries. An entry that is still being written is left for the next call."""
    *entries, unfinished = file.read().split(b"\n")
    if unfinished:
        file.seek(-len(unfinished), os.SEEK_CUR)
    output = bytearray()
    for entry in entries:
        _time, _stream, tag, text = entry.split(b" ", 3)
        output += text if tag == b"P" else text + b"\n"
    return bytes(output)
