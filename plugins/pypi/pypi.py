"""Releases from PyPI, which the controller downloads once and caches.

    archive = fetch_release("pysyncobj", "0.3.14", {"0.3.14": "2f6d..."})
    archive.path, archive.sha256          a wheel, or a source archive, as PyPI has it
    list_releases("pysyncobj")            every version, oldest first
    fetched(["pymongo==4.10.1", "redis"], host)     these packages and their dependencies, unpacked for such a host

The rules:

1.  A plug-in pins the hash of each version that our docs mention, and an archive with another hash is rejected.  Any
    other version is trusted on first use, and its hash should be recorded in the run (`Profile.settings`).
2.  Only the controller fetches.  Hosts get the files over SSH and need no network.
3.  Archives are cached in `$XDG_CACHE_HOME/onethrone/releases` (by default below `~/.cache`), each whole or not at all.

`fetch_release` is for a plug-in that unpacks an archive itself.  `fetched` builds a tree for `program_cache`, which has
its own rules: it pins no hash.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import importlib.metadata
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.systems.packages.program_cache import (
    Contents,
    HostPlatform,
    ProgramTree,
    UnavailableProgram,
    cached,
    digest,
    last_answer,
    locked,
    no_such_release,
)
from onethrone.harness.util.filesystem import files, user_dirs
from onethrone.harness.util.terminal import progress
from onethrone.plugins.pypi import run_pip

DEADLINE_S = 300
_VERSION = re.compile(r"\d[\w.]{0,40}")
_PIN = re.compile(r"\w[\w.-]*==\w[\w.!+-]*", re.ASCII)
_VARIES = re.compile(r"__pycache__|\.dist-info/")
"""Matches the files that differ between two installations of the same wheels, and so are left out of the hash."""
BUILD_LINES, LINE_MAX = 15, 300
"""Maximum number of lines of a failed build that an error quotes, and of characters in each."""
_REACH_REMEDY = (
    "Check your network, or set HTTPS_PROXY, PIP_CERT or PIP_INDEX_URL. To work offline, set PIP_NO_INDEX=1."
)


class _NoMatch(UnavailableProgram):
    """Every index answered, and none has a release that fits the `requirement`."""

    requirement = ""


class Resolution(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The releases that pip chose for one program's packages. It applies only to the same request."""

    requested: tuple[str, ...] = ()
    """The packages that were asked for, as NAME or NAME==VERSION."""
    python: str = ""
    """The hosts' Python version, such as "3.11"."""
    installed: tuple[str, ...] = ()
    """Every package that was installed, including dependencies, as NAME==VERSION."""

    @classmethod
    def of(cls, requirements: Sequence[str], host: HostPlatform, installed: tuple[str, ...]) -> Resolution:
        """Returns the record that `installed` was chosen for these requirements on such a host."""
        return cls(tuple(sorted(requirements)), _markers(host)["python_version"], installed)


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
        UsageError: The version does not exist, PyPI is unreachable, or the hash is not the pinned one.
    """
    if not _VERSION.fullmatch(version):
        raise UsageError(f"version: must be a version number such as 2.12.3, not {version!r}")
    archive = _cached_archive(project, version)
    if archive.sha256 != pinned.get(version, archive.sha256):
        raise UsageError(
            f"{archive.path} does not have the expected checksum for {project} {version}; delete it and try again"
        )
    return archive


@functools.cache
def _cached_archive(project: str, version: str) -> PyPIArchive:
    """Returns a release's archive from the cache, downloading it first if needed. Raises UsageError."""
    folder = user_dirs.cache() / "releases"
    name = f"{project}-{version}"
    try:
        if not (folder / name).is_dir():
            with locked(scratch := folder / f".{name}", name):
                if not (folder / name).is_dir():  # another process may have been faster
                    _download(project, version, scratch / name)
                    os.rename(scratch / name, folder / name)
        (path,) = (folder / name).iterdir()
        return PyPIArchive(path, hashlib.sha256(path.read_bytes()).hexdigest())
    except (OSError, ValueError) as error:
        raise UsageError(f"{name} cannot be saved in {folder}: {error}") from None


def list_releases(project: str) -> tuple[str, ...]:
    """List a project's releases on PyPI.

    Args:
        project: The name on PyPI.

    Returns:
        Every version except pre-releases, oldest first.

    Raises:
        UsageError: The project does not exist, or PyPI is unreachable.
    """
    arguments = ("index", "versions", "--json", "--ignore-requires-python", project)
    return tuple(reversed(json.loads(_pip(f"the list of releases of {project}", *arguments))["versions"]))


def _download(project: str, version: str, folder: Path) -> None:
    """Downloads a release's archive into `folder`, without its dependencies."""
    progress.current().announce(f"downloading {project} {version} from PyPI")
    with _listing_near([f"{project}=={version}"]):
        _pip(f"{project} {version}", "download", "--quiet", "--no-deps", "--dest", str(folder), f"{project}=={version}")


@contextlib.contextmanager
def _listing_near(requirements: Sequence[str]) -> Iterator[None]:
    """Replaces pip's error in the block with one that lists the closest releases, if a pinned one does not exist."""
    try:
        yield
    except _NoMatch:
        for requirement in requirements:
            project, version = _project(requirement), requirement.partition("==")[2]
            released: tuple[str, ...] = ()
            with contextlib.suppress(UnavailableProgram):
                released = list_releases(project) if version else ()
            if released and version not in released:
                raise no_such_release(project, version, "PyPI", released) from None
        raise


def fetched(
    requirements: Sequence[str], host: HostPlatform, resolutions: Sequence[Resolution] = ()
) -> contextlib.AbstractContextManager[ProgramTree]:
    """Returns a context manager that installs packages together unless they are cached, and keeps them cached.

    Each requirement is NAME or NAME==VERSION, optionally with extras. If one of the `resolutions` is for the same
    requirements and Python version, exactly its releases are installed. Raises UsageError.
    """
    request = ["pypi-packages", *requirements, *host]
    pins: tuple[str, ...] = ()
    for earlier in resolutions:
        if earlier == Resolution.of(requirements, host, earlier.installed):
            pins = earlier.installed
    for pin in pins:
        if not _PIN.fullmatch(pin):  # the plan may be untrusted, and pip would also accept an option or a URL
            raise UsageError(f"must be NAME==VERSION, not {pin!r}", where="[[packages]] installed")
    # A rerun on the same machine finds the original run's tree, so it needs no network.
    known = last_answer(request)
    if known is None or known.packages != pins:
        request += pins
    return cached(_project(requirements[0]), request, functools.partial(_install, requirements, pins, host))


def version_in(tree: ProgramTree, requirement: str) -> str:
    """Returns the release of a requirement's project that a tree contains, or "" if it has none."""
    versions = dict(package.split("==") for package in tree.packages)
    return versions.get(_project(requirement), "")


def _project(requirement: str) -> str:
    """Returns the normalized name (PEP 503) of a requirement's project.

    >>> _project("Async_Timeout[extra]==4.0.3")
    'async-timeout'
    """
    return re.sub(r"[-_.]+", "-", re.split(r"[\[=]", requirement)[0]).lower()


def _install(requirements: Sequence[str], pins: Sequence[str], host: HostPlatform, folder: Path) -> Contents:
    """Installs packages and their dependencies into `folder`, with one call of pip, so that all their versions agree.

    `pins` only constrain versions, and add no package. A package that has no wheel is built here, which works for any
    host if it is pure Python.  Raises UnavailableProgram.
    """
    display_name = ", ".join(requirement.replace("==", " ") for requirement in requirements)
    progress.current().announce(f"downloading {display_name} from PyPI")
    wheels, constraints = str(folder.with_name("wheels")), folder.with_name("constraints.txt")
    constraints.write_text("\n".join(pins), encoding="utf-8")
    common = ["--quiet", "--constraint", str(constraints), "--find-links", wheels]
    options = ["--target", str(folder), "--only-binary=:all:", f"--python-version={host.python}"]
    options += [f"--platform={tag}_{host.machine}" for tag in _platform_tags(host.glibc)]
    markers = _markers(host)
    if pins:
        display_name += " (with the releases that the plan lists under [[packages]])"
    for_host = f"{display_name} for Python {host.python} on {host.machine}"
    built: set[str] = set()
    with _listing_near([*requirements, *pins]):
        while True:
            try:
                _pip(for_host if built else display_name, "install", *options, *common, *requirements, markers=markers)
                break
            except _NoMatch as error:
                if not error.requirement or error.requirement in built:
                    raise
                # Only this package: the others may have wheels for the host's Python, but none for ours.
                build = ["--use-pep517", "--no-deps", "--wheel-dir", wheels, *common, error.requirement]
                _pip(display_name, "wheel", *build, markers=markers)
                built.add(error.requirement)
    for script in folder.glob("bin/*"):
        _use_python_of_host(script)
    installed = importlib.metadata.distributions(path=[str(folder)])
    packages = tuple(sorted(f"{_project(package.name)}=={package.version}" for package in installed))
    code = [path for path in files.walk(folder) if not _VARIES.search(str(path.relative_to(folder)))]
    return Contents("", digest(folder, code), packages=packages)


def _markers(host: HostPlatform) -> dict[str, str]:
    """Returns the environment markers (PEP 508) that conditional dependencies see on such a host."""
    return {
        **dict.fromkeys(("python_full_version", "implementation_version"), host.python),
        "python_version": ".".join(host.python.split(".")[:2]),
        "platform_machine": host.machine,
        "platform_system": "Linux",
        "sys_platform": "linux",
    }


def _platform_tags(glibc: str) -> list[str]:
    """Returns the wheel platform tags for a host with this glibc ("" for musl), best first (PEP 600 and PEP 656)."""
    if not glibc:
        return ["musllinux_1_2", "musllinux_1_1"]
    minor = int(glibc.split(".")[1])
    return [*(f"manylinux_2_{number}" for number in range(minor, 4, -1)), "manylinux2014", "linux"]


def _use_python_of_host(script: Path) -> None:
    """Rewrites an installed script so that it runs with the host's python3 instead of the controller's Python.

    pip writes the interpreter's path into the first line, or into the second if the path is long.
    """
    if script.is_file() and script.stat().st_size < 1 << 20 and (text := script.read_bytes()).startswith(b"#!"):
        script.write_bytes(
            re.sub(b'"?%s"?' % re.escape(os.fsencode(sys.executable)), b"/usr/bin/env python3", text, count=1)
        )


def _pip(display_name: str, *arguments: str, markers: Mapping[str, str] | None = None) -> str:
    """Runs pip, and returns its output. `display_name` names the download in messages. Raises UnavailableProgram."""
    with tempfile.NamedTemporaryFile("r", errors="replace") as file:
        command = [sys.executable, "-P", run_pip.__file__, json.dumps(markers or {}), *arguments]
        command += ["--disable-pip-version-check", "--log", file.name]
        try:
            with progress.working(f"downloading {display_name}", at_most_s=DEADLINE_S):
                pip = subprocess.run(
                    command, capture_output=True, text=True, errors="replace", timeout=DEADLINE_S, check=False
                )
        except subprocess.TimeoutExpired:
            raise UnavailableProgram(
                f"downloading {display_name} from PyPI timed out after {DEADLINE_S} s", remedy=_REACH_REMEDY
            ) from None
        log = re.sub(r"(?m)^\d{4}-\S+ ", "", file.read())
    if pip.returncode:
        raise _failure(display_name, log, pip.stderr)
    _refuse_unknown_extras(arguments, log)
    # A list would lack the releases of a skipped index.  Some indexes answer 403 for a project that they do not have.
    if arguments[0] == "index" and (error := _unreachable(display_name, log, answers="40[34]")):
        raise error
    return pip.stdout


def _refuse_unknown_extras(arguments: Sequence[str], log: str) -> None:
    """Raises UnavailableProgram for an extra that the user has mistyped. pip only warns, and installs without it."""
    with_extras = {_project(argument) for argument in arguments if "[" in argument}
    for warning, project in re.findall(r"(?m)^ *WARNING: ((\S+) \S+ does not provide the extra .*)", log):
        if _project(project) in with_extras:
            raise UnavailableProgram(warning, remedy="Correct the name of the extra, or remove it.")


def _failure(display_name: str, log: str, stderr: str) -> UnavailableProgram:
    """Returns the error that explains why pip failed. Only pip's `log` has build output and the skipped indexes."""
    before, *failed = re.split(r"(?m)^ *ERROR: .* exited with -?\d+$", log, maxsplit=1)
    if failed:
        step, *output = before.rpartition("Running command ")[2].splitlines()
        lines = [f"  {line.strip()[:LINE_MAX]}" for line in output if line.strip()][-BUILD_LINES:]
        return UnavailableProgram(
            "\n".join([f"building {display_name} or one of its dependencies failed ({step}):", *lines]),
            remedy="Install the build dependencies on this machine, or choose a release that has a wheel.",
        )
    conflict = re.search(r"The conflict is caused by:\n((?: +\S.*\n)+)", log)
    unavailable = _unavailable_requirement(log)
    if conflict and not _unreachable(display_name, log):
        lines = [f"  {line.strip()[:LINE_MAX]}" for line in conflict[1].splitlines()][:BUILD_LINES]
        no_match = _NoMatch(
            "\n".join([f"these packages cannot be installed together: {display_name}. pip says:", *lines]),
            remedy="Change or remove one of the pinned versions.",
        )
        no_match.requirement = unavailable
        return no_match
    lines = stderr.strip().splitlines() or ["pip gave no reason"]
    errors = [line.removeprefix("ERROR: ")[:LINE_MAX] for line in lines if line.startswith("ERROR")] or lines[-1:]
    reasons = [reason for reason in errors if not reason.startswith("Could not find a version")] or errors
    message = f"{display_name} cannot be fetched from PyPI: {'; '.join(reasons)}"
    if "No matching distribution" in stderr or "ResolutionImpossible" in stderr:
        no_match = _NoMatch(message)
        no_match.requirement = unavailable
        return _unreachable(display_name, log) or no_match
    return UnavailableProgram(message)


def _unavailable_requirement(log: str) -> str:
    """Returns the requirement for which pip found no usable file, or "" if it failed for another reason."""
    if match := re.search(r"No matching distribution found for ([^\s;]+)", log):
        return match[1]
    # If several releases of a package need it, pip reports a conflict, and spells it as "name<2 and >=1". A real
    # conflict looks the same, and remains after the package has been built.
    if match := re.search(r"no matching distributions available for your environment:\s+(\S+)", log):
        name = re.sub(r"[-_.]", "[-_.]", _project(match[1]))
        versions = re.search(rf"(?im)(?:depends on|The user requested) {name}([<>=!~][^;\n]*)", log)
        return match[1] + (versions[1].replace(" and ", ",") if versions else "")
    return ""


def _unreachable(display_name: str, log: str, answers: str = "404") -> UnavailableProgram | None:
    """Returns an error for the first index that pip could not reach, or None if there is none.

    An HTTP status that matches the regular expression `answers` counts as a normal answer.
    """
    for url, reason in re.findall(rf"(?m)^ *Could not fetch URL (\S+): (?!{answers} )(.*) - skipping$", log):
        cause = re.search(r"\[(?:Errno -?\d+|SSL[^]]*)\] ([^'\")(]+)", reason)
        return UnavailableProgram(
            f"{display_name} cannot be fetched, because the index {url} cannot be reached: "
            f"{cause[1].strip() if cause else reason[:LINE_MAX]}",
            remedy=_REACH_REMEDY,
        )
    return None
