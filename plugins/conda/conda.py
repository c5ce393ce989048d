"""Programs from conda-forge, with the shared libraries that they need.  No other channel is used.

py-rattler resolves and installs them in a child process (`conda_solver`), which a deadline can end.  A package's own
scripts never run on this machine.  `$ONETHRONE_CONDA_FORGE` is the URL of a mirror.

Packages contain the path at which they are installed.  So a tree is built for `LINKS/NAME`, where every host has it.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from onethrone.extension import require_extra
from onethrone.harness.systems.packages.program_cache import (
    DEADLINE_S,
    Contents,
    HostPlatform,
    ProgramTree,
    UnavailableProgram,
    cached,
    no_such_release,
)
from onethrone.harness.util.filesystem import user_dirs
from onethrone.harness.util.terminal import progress

CHANNEL = "https://conda.anaconda.org/conda-forge"
MIRROR_VARIABLE = "ONETHRONE_CONDA_FORGE"
_SUBDIRS = {"x86_64": "linux-64", "aarch64": "linux-aarch64", "arm64": "linux-aarch64", "ppc64le": "linux-ppc64le"}
_UNUSED = ("conda-meta", "include", "man", "share/doc", "share/info", "share/man", "lib/cmake", "lib/pkgconfig")
"""Folders with headers, documentation and metadata, which are deleted because servers do not need them."""


def channel() -> str:
    """Returns the URL of conda-forge, or of the user's mirror."""
    return os.environ.get(MIRROR_VARIABLE) or CHANNEL


def list_releases(package: str) -> tuple[str, ...]:
    """Returns all versions of a package for this machine's architecture, oldest first. Raises UnavailableProgram."""
    return tuple(_solver(f"the list of releases of {package}", package, platform.machine())["releases"])


def fetched(package: str, version: str, host: HostPlatform) -> contextlib.AbstractContextManager[ProgramTree]:
    """Returns a context manager that installs a release unless it is cached, and keeps it cached during the block."""
    request = ["conda", channel(), package, version, host.machine, host.glibc]
    return cached(package, request, functools.partial(install, package, version, host))


def install(package: str, version: str, host: HostPlatform, folder: Path) -> Contents:
    """Installs a release (the newest for "") and its dependencies into `folder`. Returns its version and their hash.

    Raises UnavailableProgram.
    """
    display_name = f"{package} {version}".strip()
    if not host.glibc:
        raise UnavailableProgram(f"{display_name} from conda-forge needs glibc, which the host does not have")
    progress.current().announce(f"downloading {display_name} from conda-forge")
    answer = _solver(display_name, package, host.machine, version=version, glibc=host.glibc, folder=str(folder))
    if "sha256" not in answer:
        raise no_such_release(package, version, "conda-forge", answer["releases"])
    for name in _UNUSED:
        shutil.rmtree(folder / name, ignore_errors=True)
    for library in folder.glob("lib/*.a"):
        library.unlink()
    if package != "python":  # `python3` stays the host's, for which libraries from PyPI are chosen
        (folder / "bin" / "python3").unlink(missing_ok=True)
    return Contents(answer["version"], answer["sha256"])


def _solver(display_name: str, package: str, machine: str, **options: str) -> dict[str, Any]:
    """Runs `conda_solver` in a child process, and returns its answer. Raises UnavailableProgram.

    `display_name` names the download in messages. `options` are added to the request.
    """
    require_extra("conda", "rattler", f"downloading {display_name} from conda-forge")
    if machine not in _SUBDIRS:
        raise UnavailableProgram(f"conda-forge has no packages for the architecture {machine!r}")
    cache = str(user_dirs.cache() / "conda-forge")
    request = {"channel": channel(), "cache": cache, "package": package, "subdir": _SUBDIRS[machine], **options}
    command = [sys.executable, "-P", "-m", f"{__name__}_solver", json.dumps(request)]
    try:
        with progress.working(f"downloading {display_name}", at_most_s=DEADLINE_S):
            child = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    except subprocess.TimeoutExpired:
        raise UnavailableProgram(
            f"downloading {display_name} from conda-forge timed out after {DEADLINE_S} s"
        ) from None
    if child.returncode:
        reason = " ".join(child.stderr.split())[-600:] or f"exit status {child.returncode}"
        raise UnavailableProgram(
            f"{display_name} cannot be fetched from conda-forge: {reason}",
            remedy=f"If {channel()} is unreachable, set HTTPS_PROXY, SSL_CERT_FILE or {MIRROR_VARIABLE}.",
        )
    answer: dict[str, Any] = json.loads(child.stdout)
    if not answer["releases"]:
        raise UnavailableProgram(f"conda-forge has no package {package!r} for {_SUBDIRS[machine]}")
    return answer
