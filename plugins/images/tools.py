"""The tools that read Compose files, and that pull, unpack and start images.

We use the tool on your PATH.  Without one, we fetch it from conda-forge into the cache of programs.  If that fails, the
error names Debian's package.

    subprocess.run([*command("docker-compose"), "config"])      # on the controller
    ServerSpec(..., programs=[for_hosts("crun")])               # on hosts
"""

from __future__ import annotations

import contextlib
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path
from typing import Literal, NamedTuple

from onethrone.extension import PluginError
from onethrone.harness.systems.packages.program_cache import HostPlatform, UnavailableProgram
from onethrone.harness.systems.programs import fetched
from onethrone.harness.util.filesystem import user_dirs
from onethrone.systems import Program

Name = Literal["docker-compose", "skopeo", "umoci", "crun"]


class _Tool(NamedTuple):
    """What a tool is needed for, and the Debian package that provides it."""

    purpose: str
    debian: str
    is_on_conda_forge: bool = True


_TOOLS: dict[Name, _Tool] = {
    "docker-compose": _Tool("read Compose files", "docker-compose (version 2 or later, or docker-compose-plugin)"),
    "skopeo": _Tool("pull images", "skopeo"),
    "umoci": _Tool("unpack images", "umoci", is_on_conda_forge=False),
    "crun": _Tool("start containers", "crun"),
}
_SYSTEM_PATH = "/usr/local/bin:/usr/bin:/bin"
"""The folders of commands that are also visible to the hosts of a lab."""
_VERSION_DEADLINE_S = 60
_in_use = contextlib.ExitStack()
"""Keeps the fetched tools in the cache until this process ends."""
_fetched: dict[tuple[Name, Path], Path] = {}


def command(name: Name) -> list[str]:
    """Returns the start of a command that runs the tool on the controller, fetching it if needed. Raises UsageError."""
    return _installed(name) or [str(_from_conda_forge(name))]


def for_hosts(name: Name) -> Program:
    """Returns the `Program` that provides the tool on hosts: the installed one if there is one, or conda-forge's."""
    if shutil.which(name, path=_SYSTEM_PATH):
        return Program(name, debian=_TOOLS[name].debian)
    return Program(name, conda=name)


def users_compose() -> list[str]:
    """Returns the Compose command to suggest to the user. Debian 12 has `docker-compose`, but no `docker compose`."""
    if shutil.which("docker-compose") and not _is_recent_compose(["docker", "compose"]):
        return ["docker-compose"]
    return ["docker", "compose"]


def container_init() -> str:
    """Returns the path of a static init program for `init: true`, such as Docker's own, or "" if none is installed."""
    folders = [os.environ.get("PATH", ""), "/usr/libexec/docker", "/usr/lib/docker", "/usr/libexec/podman"]
    for name in ("docker-init", "tini-static", "catatonit"):
        if path := shutil.which(name, path=":".join(folders)):
            return os.path.realpath(path)
    return ""


def _installed(name: Name) -> list[str]:
    """Returns the command for the tool if a usable version is on PATH, or else an empty list."""
    spellings: list[str] = [name]
    if name == "docker-compose":
        spellings.append("docker compose")
    for spelling in spellings:
        first, *others = spelling.split()
        if (path := shutil.which(first)) and (name != "docker-compose" or _is_recent_compose([path, *others])):
            return [os.path.abspath(path), *others]
    return []


def _is_recent_compose(argv: list[str]) -> bool:
    """Returns True if the command is Docker Compose 2 or later.

    Version 1, which Debian 12 has, cannot print JSON. Neither can podman-compose, which may be installed under its
    name.
    """
    try:
        output = subprocess.run(
            [*argv, "version", "--short"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_VERSION_DEADLINE_S,
            check=True,
        ).stdout
    except (OSError, subprocess.SubprocessError):
        return False
    return not re.search(rb"^v?[01]\.", output, re.MULTILINE)  # the build of conda-forge prints "dev"


def _from_conda_forge(name: Name) -> Path:
    """Fetches the tool from conda-forge unless it is cached, and returns its path. Raises UnavailableProgram."""
    tool, key = _TOOLS[name], (name, user_dirs.programs())
    problem = f"Onethrone needs {name} to {tool.purpose}, but it is not installed"
    remedy = f"To install it, run as root: apt-get install {tool.debian}"
    if not tool.is_on_conda_forge:
        raise UnavailableProgram(problem, remedy=remedy)
    if key not in _fetched or not _fetched[key].exists():
        here = HostPlatform(platform.machine(), platform.python_version(), platform.libc_ver()[1])
        try:
            _fetched[key] = _in_use.enter_context(fetched(Program(name, conda=name), here)).path / "bin" / name
        except (UnavailableProgram, PluginError) as error:
            raise UnavailableProgram(f"{problem}\n{error}", remedy=remedy) from None
    return _fetched[key]
