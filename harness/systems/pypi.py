"""Releases that PyPI has: fetched once by the controller, and kept for later runs.

    archive = fetch("pysyncobj", "0.3.14", {"0.3.14": "2f6d..."})
    archive.path, archive.sha256          a wheel, or a source archive, as PyPI has it
    releases("pysyncobj")                 every version, the oldest first

The rules:

1.  The hash of a version that our docs name is pinned by its plug-in: an archive with another hash is refused.  Any
    other version is trusted when it is first fetched, and its hash belongs into the run (`Profile.settings`).
2.  Only the controller fetches.  Hosts get the files over SSH and need no network.
3.  Archives are kept in `$XDG_CACHE_HOME/onethrone/releases` (by default below `~/.cache`), each whole or not at all.
"""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.common import user_dirs

DEADLINE_S = 300
_VERSION = re.compile(r"\d[\w.]{0,40}")
_LISTED = "Available versions: "


@dataclass(frozen=True)
class Archive:
    """A release on this machine."""

    path: Path
    sha256: str


def fetch(project: str, version: str, pinned: Mapping[str, str]) -> Archive:
    """The archive of this version, from the cache or from PyPI; `pinned` are hashes by version.

    Raises UsageError where there is no such version, no network, or another archive than the pinned one.
    """
    if not _VERSION.fullmatch(version):
        raise UsageError(f"version: {version!r} is not a version, such as 2.12.3")
    archive = _fetched(project, version)
    if archive.sha256 != pinned.get(version, archive.sha256):
        raise UsageError(f"{archive.path} is not the {project} {version} that we know: remove it, and try again")
    return archive


@cache
def _fetched(project: str, version: str) -> Archive:
    cached = user_dirs.cache() / "releases"
    name = f"{project}-{version}"
    try:
        if not (cached / name).is_dir():
            cached.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=cached) as scratch:
                _download(project, version, Path(scratch, name))
                if not (cached / name).is_dir():  # another process may have been faster
                    os.rename(Path(scratch, name), cached / name)
        (path,) = (cached / name).iterdir()
        return Archive(path, hashlib.sha256(path.read_bytes()).hexdigest())
    except (OSError, ValueError) as error:
        raise UsageError(f"{name} cannot be kept in {cached}: {error}") from None


def releases(project: str) -> tuple[str, ...]:
    """The versions that PyPI has, the oldest first, without those that are tried out before a release.

    Raises UsageError where there is no such project, or no network.
    """
    said = _pip(f"the list of releases of {project}", "index", "versions", project)
    listed = next((line for line in said.splitlines() if line.startswith(_LISTED)), _LISTED).removeprefix(_LISTED)
    return tuple(reversed([version.strip() for version in listed.split(",") if version.strip()]))


def _download(project: str, version: str, folder: Path) -> None:
    _pip(f"{project} {version}", "download", "--quiet", "--no-deps", "--dest", str(folder), f"{project}=={version}")


def _pip(what: str, *words: str) -> str:
    """What pip prints.  Raises UsageError."""
    command = [sys.executable, "-P", "-m", "pip", "--disable-pip-version-check", *words]
    try:
        pip = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    except subprocess.TimeoutExpired:
        raise UsageError(f"{what} did not come from PyPI within {DEADLINE_S} s") from None
    if pip.returncode:
        why = [line for line in pip.stderr.splitlines() if line.startswith("ERROR")] or ["pip gave no reason"]
        raise UsageError(f"{what} cannot be had from PyPI: {why[-1].removeprefix('ERROR: ')}")
    return pip.stdout
