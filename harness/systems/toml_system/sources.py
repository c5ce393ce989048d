"""The files on the controller that a TOML system names with `from`, and how they travel with its runs.

A run's folder gets a copy of `thing.toml`, and beside it a folder `thing.files` with a copy of each such file.  That
folder is searched first, so the TOML file needs no change, wherever its files came from.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import quote

SUFFIX = ".files"
BYTES_MAX = 1 << 20
"""Maximum size of one file.  Larger ones are programs."""


def folder_of(system_file: Path) -> Path:
    """The folder with the copies that belong to a TOML system."""
    return system_file.parent / f"{system_file.stem}{SUFFIX}"


def find(system_file: Path, source: str) -> Path:
    """The absolute path of the file that `from = source` names.  It may not exist."""
    copied = _copy_path(system_file, source)
    return (copied if os.path.isfile(copied) else system_file.parent / source).absolute()


def copy(sources: Iterable[str], system_file: Path, target: Path) -> None:
    """Copy the files that a TOML system names, for its copy `target`.  Raises OSError."""
    for source in sources:
        folder_of(target).mkdir(exist_ok=True)
        shutil.copyfile(find(system_file, source), _copy_path(target, source))


def _copy_path(system_file: Path, source: str) -> Path:
    return folder_of(system_file) / quote(source, safe="", errors="replace")
