"""Releases from PyPI, which the controller downloads once and caches.

    archive = fetch_release("pysyncobj", "0.3.14", {"0.3.14": "2f6d..."})
    archive.path, archive.sha256          a wheel, or a source archive, as PyPI has it
    list_releases("pysyncobj")            every version, oldest first

The rules:

1.  A plug-in pins the hash of each version that our docs mention, and an archive with another hash is rejected.  Any
    other version is trusted on first use, and its hash should be recorded in the run (`Profile.settings`).
2.  Only the controller fetches.  Hosts get the files over SSH and need no network.
3.  Archives are cached in `$XDG_CACHE_HOME/onethrone/releases` (by default below `~/.cache`), each whole or not at all.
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
from onethrone.harness.common import progress, user_dirs

DEADLINE_S = 300
_VERSION = re.compile(r"\d[\w.]{0,40}")
_LISTED = "Available versions: "


@dataclass(frozen=True)
class PyPIArchive:
    """A release in the cache on this machine.

    Attributes:
        path: The wheel or source archive, exactly as PyPI serves it.
        sha256: Its hash, in hexadecimal.
    """

    path: Path
    sha256: str


def fetch_release(project: str, version: str, pinned: Mapping[str, str]) -> PyPIArchive:
    """Get a release from the cache, or download it from PyPI.

    Args:
        project: The name on PyPI.
        version: A version such as "2.12.3".
        pinned: The expected SHA-256 hashes, by version.  A version that is not listed is trusted on first use.

    Returns:
        The archive in the cache.

    Raises:
        UsageError: The version does not exist, PyPI is out of reach, or the hash is not the pinned one.
    """
    if not _VERSION.fullmatch(version):
        raise UsageError(f"version: {version!r} is not a version, such as 2.12.3")
    archive = _cached_archive(project, version)
    if archive.sha256 != pinned.get(version, archive.sha256):
        raise UsageError(f"{archive.path} is not the {project} {version} that we know: remove it, and try again")
    return archive


@cache
def _cached_archive(project: str, version: str) -> PyPIArchive:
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
        return PyPIArchive(path, hashlib.sha256(path.read_bytes()).hexdigest())
    except (OSError, ValueError) as error:
        raise UsageError(f"{name} cannot be saved in {cached}: {error}") from None


def list_releases(project: str) -> tuple[str, ...]:
    """List a project's releases on PyPI.

    Args:
        project: The name on PyPI.

    Returns:
        Every version except pre-releases, oldest first.

    Raises:
        UsageError: The project does not exist, or PyPI is out of reach.
    """
    output = _pip(f"the list of releases of {project}", "index", "versions", project)
    listed = next((line for line in output.splitlines() if line.startswith(_LISTED)), _LISTED).removeprefix(_LISTED)
    return tuple(reversed([version.strip() for version in listed.split(",") if version.strip()]))


def _download(project: str, version: str, folder: Path) -> None:
    progress.current().log(f"downloading {project} {version} from PyPI")
    _pip(f"{project} {version}", "download", "--quiet", "--no-deps", "--dest", str(folder), f"{project}=={version}")


def _pip(subject: str, *arguments: str) -> str:
    """Run pip, and return its output.  Raises UsageError."""
    command = [sys.executable, "-P", "-m", "pip", "--disable-pip-version-check", *arguments]
    try:
        with progress.working(f"downloading {subject}", at_most_s=DEADLINE_S):
            pip = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    except subprocess.TimeoutExpired:
        raise UsageError(f"{subject} did not come from PyPI within {DEADLINE_S} s") from None
    if pip.returncode:
        errors = [line for line in pip.stderr.splitlines() if line.startswith("ERROR")] or ["pip gave no reason"]
        raise UsageError(f"{subject} cannot be fetched from PyPI: {errors[-1].removeprefix('ERROR: ')}")
    return pip.stdout
