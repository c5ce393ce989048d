"""Files that somebody names on the command line, or that stand in a folder that somebody names.

A path may lead to a pipe, which never begins, to a device, which never ends, or to a file that does not fit into
memory.  Nothing opens such a path in any other way than through here (a history: `checker.history`).  What is wrong is
an OSError with a readable `strerror`, so an error of the file system and an error of ours read alike.

What we write in one piece is there as a whole or not at all (`write_atomically`).
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, TypeVar

import msgspec

from onethrone import _old_files
from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.history.reader import open_file as open_file  # noqa: PLC0414 - the one way to open a file

T = TypeVar("T")

PACK_SUFFIX = ".zip"
"""The suffix of a run in one file (`harness.results.packed_run`)."""

PLAN_BYTES_MAX = 1 << 20
JSON_BYTES_MAX = 64 << 20
"""Verdicts, and what else our commands write in one piece."""


def read(path: Path, bytes_max: int = JSON_BYTES_MAX) -> bytes:
    """The whole file.  Raises OSError, also for what is no regular file, or a larger one."""
    with open_file(path) as file:
        parts, size = [], 0
        while part := file.read(bytes_max + 1 - size):
            parts.append(part)
            size += len(part)
            if size > bytes_max:
                raise OSError(errno.EFBIG, f"it is larger than {bytes_max >> 20} MB", str(path))
    return b"".join(parts)


def read_saved(path: Path, file_name: str = "") -> bytes:
    """Reads a JSON file that Onethrone saved, and translates the names of release 0.5 in it. Raises OSError.

    `file_name` is the name under which such a file is usually saved, in case the user has renamed it.
    """
    return _old_files.upgrade_saved(read(path), file_name or path.name)


def read_record(path: Path, kind: type[T]) -> T | None:
    """A JSON file as this type; None if it is missing, unreadable or damaged."""
    try:
        return msgspec.json.decode(read_saved(path), type=kind)
    except (OSError, *JSON_ERRORS):
        return None


def open_below(folder: Path, name: str) -> IO[bytes]:
    """Opens a regular file in a folder that may come from anybody, buffered.  Raises OSError, also for a link."""
    if os.path.realpath(folder / name) != os.path.join(os.path.realpath(folder), name):
        raise OSError(errno.ELOOP, "it is a symlink", str(folder / name))
    return open_file(folder / name, buffering=-1)


def below(folder: Path, name: str) -> Path | None:
    """The folder of this name, which may come from anybody; None if it is not there, or leads out of `folder`."""
    try:
        path = (folder / name).resolve()
        inside = not Path(name).is_absolute() and path.is_relative_to(folder.resolve()) and path.is_dir()
    except (OSError, RuntimeError, ValueError):
        return None
    return folder / name if name and inside else None


def walk(folder: Path) -> Iterator[Path]:
    """Everything below a folder, at any depth, without following links.  Raises OSError."""
    pending = [folder]
    while pending:
        for path in pending.pop().iterdir():
            yield path
            if not path.is_symlink() and path.is_dir():
                pending.append(path)


@contextlib.contextmanager
def temporary_folder() -> Iterator[Path]:
    """A folder that is removed after the block.  If we are killed, a shell that waits for our end removes it."""
    with tempfile.TemporaryDirectory(prefix="onethrone-") as folder:
        command = ["/bin/sh", "-c", 'read -r _; rm -rf -- "$1"', "sh", folder]
        quiet = subprocess.DEVNULL
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, start_new_session=True) as sh:
            try:
                yield Path(folder)
            finally:
                sh.kill()


def temporary_path(path: Path) -> Path:
    """A hidden name for `path` while it is written.  `Path.with_name` would raise for "." and "/".

    Nobody can guess the name, so no link in a folder that somebody sent can be waiting there.
    """
    return path.parent / f".{path.name}.{secrets.token_hex(6)}"


@contextlib.contextmanager
def replacing(path: Path) -> Iterator[Path]:
    """A path to write to.  That file replaces `path` if the block succeeds, and is removed otherwise."""
    partial_path = temporary_path(path)
    try:
        yield partial_path
        partial_path.replace(path)
    finally:
        partial_path.unlink(missing_ok=True)


def write_atomically(path: Path, data: bytes) -> None:
    """Write the whole file or none of it.  Raises OSError."""
    with replacing(path) as partial_path:
        partial_path.write_bytes(data)
