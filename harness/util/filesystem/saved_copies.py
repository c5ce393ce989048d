"""Where a run keeps its copies of the files that a system file names.

A run's folder gets a copy of `thing.toml`, and a folder `thing.files` with a copy of each named file. That folder is
searched first, so the TOML file needs no change, wherever its files came from. The folder is ignored if it is itself
a run. Otherwise a pack named `thing.files.zip` could replace the files of your own `thing.toml`.

Uploads are not copied, and neither is a file that contains a secret (`harness.util.masking`). The copy of the system
file finds them through `thing.files/@uploads`, which holds the path of the original folder. A pack contains neither
that path nor secret files (`harness.reproduce.pack`).
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path, PurePosixPath
from urllib.parse import quote

from onethrone.harness.util.filesystem import files, provenance

SUFFIX = ".files"
ORIGIN, ORIGINAL = "@uploads", "@original"
"""The file with the original folder's path, and the file of `harness.plan.original_system`.

The names of copies are percent-encoded, so none clashes.
"""
NESTED = "@store"
"""The subfolder for the copy of another system file that the system file names."""
_PATH_BYTES_MAX = 4096
BYTES_MAX = 1 << 20
"""Maximum size of one file in `[files]`. Larger files must be uploads in `[programs]`."""


def is_below(name: str) -> bool:
    """Returns True if `name` is a relative path that stays inside the directory that it is relative to."""
    path = PurePosixPath(name)
    return bool(path.parts) and not path.is_absolute() and ".." not in path.parts and "\0" not in name


def text_of(path: Path) -> str:
    """Returns the content of a small text file, or "" if the file is binary, too large or unreadable.

    An empty file gives a newline, so that the result is truthy for every text file.
    """
    with contextlib.suppress(OSError):
        text = files.read_text(path, BYTES_MAX)
        if "\0" in text:
            return ""
        return text or "\n"
    return ""


def folder_of(system_file: Path) -> Path:
    """Returns the path of the folder `NAME.files`, which holds the copied files of the system file `NAME.toml`."""
    return system_file.parent / f"{system_file.stem}{SUFFIX}"


def has_copies(system_file: Path) -> bool:
    """Returns True if the system file's `NAME.files` folder exists, and is not a run that happens to have that name."""
    folder = folder_of(system_file)
    return os.path.isdir(folder) and not provenance.is_run(folder)


def find(system_file: Path, source: str) -> Path:
    """Returns the absolute path of the file that `from = source` names: its copy if there is one, or else the original.

    The original may not exist.
    """
    copied = copy_path(system_file, source)
    if has_copies(system_file) and os.path.isfile(copied):
        return copied.absolute()
    return (origin(system_file) / source).absolute()


def origin(system_file: Path) -> Path:
    """Returns the absolute folder of the original system file, which has the files that were not copied.

    If no such folder is recorded, or it does not exist on this machine, returns the folder of `system_file` itself.
    """
    folder = ""
    with contextlib.suppress(OSError):
        if has_copies(system_file):
            folder = os.fsdecode(files.read(folder_of(system_file) / ORIGIN, _PATH_BYTES_MAX))
    return Path(folder if os.path.isdir(folder) else system_file.parent).absolute()


def note_origin(system_file: Path, target: Path) -> None:
    """Records the original's folder for the copy `target`, so that it finds files that are not copied.

    Raises OSError.
    """
    folder_of(target).mkdir(exist_ok=True)
    files.write_atomically(folder_of(target) / ORIGIN, os.fsencode(origin(system_file)))


def copy_path(system_file: Path, source: str) -> Path:
    """Returns the path at which a copied system file keeps its copy of the file `source`."""
    return folder_of(system_file) / quote(source, safe="", errors="replace")


def copies_of(description: Path) -> list[Path]:
    """Returns the files that a run copied for a system file and the system files nested in it.

    The note about the original is left out, because it has its own seal.
    """
    folder = folder_of(description)
    paths = [path for path in _entries(folder) if path.name not in (NESTED, ORIGINAL)]
    for entry in _entries(folder / NESTED):
        paths += _entries(entry) or [entry]
    return paths


def _entries(folder: Path) -> list[Path]:
    """Returns the sorted entries of a folder, or an empty list if it cannot be listed."""
    try:
        return sorted(folder.iterdir())
    except OSError, ValueError:
        return []


def is_in_run(path: Path) -> bool:
    """Returns True if the path is inside a run's folder after symlinks are resolved."""
    return provenance.in_run(Path(os.path.realpath(path)))


def content_of(path: Path) -> bytes:
    """Returns the bytes of a file, or b"" if it cannot be read. The code that uses the file reports that error."""
    try:
        return files.read(path, files.PLAN_BYTES_MAX)
    except OSError, ValueError:
        return b""


def shown_text(file: Path) -> str:
    """Returns a file's text for the list of untrusted content, or a notice that says why it is left out.

    A file outside a run's folder is never shown, because it may be one of the user's secrets.
    """
    if not is_in_run(file):
        return "(sent from this machine to each host; the content is not shown, because it may be private)"
    content = content_of(file)
    if not content or b"\0" in content:
        return "NOT SHOWN (empty, unreadable, too large, or not text); it is sent to each host"
    return content.decode(errors="replace")
