"""Writes the file that `--store`, `--candidate` and their companions stand for.

Small scripts go under `[files]`, so that a run's folder and its pack carry them.  Builds, folders and whatever may be
a secret are uploads, which no pack carries; `start` links them into the working directory.  The first package of
`--pypi` gets the setting `version`, for `bisect`.  `--lease-time` is a timeout that `--speedup` may divide only if the
command or one of its scripts names `ONETHRONE_LEASE_S`.  Any other candidate may have a lease time of its own.

>>> from pathlib import Path
>>> options = CandidateOptions("etcd", "python3 -m patroni", pypi=("patroni==4.1.5",))
>>> written = document(options, Path("/nowhere"))
>>> written["start"], written["settings"], written["programs"]
('exec python3 -m patroni', {'version': '4.1.5'}, {'patroni': {'pypi': 'patroni', 'version': '{version}'}})
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import os
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import TypeVar

import tomli_w

from onethrone.harness import Option, UsageError
from onethrone.harness.common.toml import Document
from onethrone.harness.systems import notation, programs, registry
from onethrone.harness.systems.images import reference
from onethrone.harness.systems.interface import Ensemble, Node, Program
from onethrone.harness.systems.lease import file, stores
from onethrone.harness.systems.lease.needs import Needs, is_script
from onethrone.harness.systems.packages.uploads import IGNORED
from onethrone.harness.systems.toml_system.sources import may_be_secret

Result = TypeVar("Result")

IMAGE = "image"
"""The key of an image under `[programs]`.  In `start`, it stands for the image's entrypoint."""
SCRIPTS_MAX = 20
"""Maximum number of scripts in a folder that goes under `[files]`.  A larger one is an upload."""
_SIMPLE_COMMAND = re.compile(r"(?!(?:exec|cd|while|until|for|if|\.) )[\w./-]+(?: [^;&|\n]*)?")
_MAIN_CLASS = re.compile(r" (?:-cp|-classpath|--class-path) \S+ (?:-\S+ )*(?:\w+\.)*([A-Z][A-Za-z0-9]*)(?!\S)")


@dataclasses.dataclass(frozen=True)
class CandidateOptions:
    """The options that describe an election through a lease.  Empty or None for one that was not given."""

    store: str = ""
    candidate: str = ""
    lease_s: float | None = None
    stores: int | None = None
    pypi: Sequence[str] = ()
    uploads: Sequence[str] = ()
    probe: str = ""


def document(options: CandidateOptions, folder: Path) -> Document:
    """The file for a user whose current directory is `folder`.  Its paths are absolute.  Raises UsageError."""
    needs = Needs(folder)
    image, command = _split_image(options.candidate.strip(), folder)
    start = _in_option(Option("candidate"), needs.add_command, f"true {command}".strip() if image else command)
    start = start.replace("true", IMAGE, 1) if image else start
    probe = _in_option(Option("probe"), needs.add_command, options.probe)
    for path in options.uploads:
        _in_option(Option("upload"), needs.add_path, path)
    scripts, builds = _sorted_out(needs.paths)
    uploads = {_label(name, number): (name, path) for number, (name, path) in enumerate(builds.items(), 1)}
    links = [_link(label, name) for label, (name, _) in uploads.items()]
    packages, version = _packages(options.pypi)
    if image and packages:
        raise UsageError(
            "cannot be used when the candidate is a container image; install the package in the image instead",
            where=Option("pypi"),
        )
    store = checked_store(options, folder)
    is_timeout = options.lease_s and _reads_lease_time(start, scripts.values())
    keys = {
        "name": _name({}, re.sub(r"[:@].*", "", image.rpartition("/")[2])) if image else _name(needs.paths, start),
        "store": store,
        "stores": options.stores,
        "start": "\n".join([*links, f"exec {start}" if _SIMPLE_COMMAND.fullmatch(start) else start]),
        "settings": version | ({"lease_s": options.lease_s} if options.lease_s else {}),
        "shortest_timeouts": is_timeout and {"lease_s": stores.create(store, Ensemble({})).table.shortest_lease_s},
        "lease": options.lease_s and {"duration_s": "{lease_s}"},
        "probe": probe and {"command": probe},
        "files": {name: {"from": str(path)} for name, path in scripts.items()},
        "programs": ({IMAGE: {"image": image}} if image else {})
        | packages
        | {label: {"upload": str(path)} for label, (_, path) in uploads.items()},
    }
    return {key: value for key, value in keys.items() if value}


def _split_image(candidate: str, folder: Path) -> tuple[str, str]:
    """The image with which `--candidate` begins, or "", and the rest.  Its tag or its registry tells it from a program.

    >>> [_split_image(text, Path("/"))[0] for text in ("op:1.2 -v", "ghcr.io/me/op", "docker://op", "bin/op", "op")]
    ['op:1.2', 'ghcr.io/me/op', 'op', '', '']
    """
    first, _, rest = candidate.partition(" ")
    path, name = os.path.normpath(folder / os.path.expanduser(first)), first.removeprefix("docker://")
    if first.endswith((".tar", ".tar.gz", ".tgz")):
        return path, rest
    has_marks = ":" in first or ("/" in first and re.search(r"\w\.\w|^localhost$", first.partition("/")[0]))
    return (name, rest) if has_marks and reference.parse(name) and not os.path.exists(path) else ("", candidate)


def _reads_lease_time(start: str, scripts: Iterable[Path]) -> bool:
    name = "ONETHRONE_LEASE_S"
    with contextlib.suppress(OSError):  # the file's check names a script that cannot be read
        return name in start or "{lease_s}" in start or any(name.encode() in path.read_bytes() for path in scripts)
    return False


def checked_store(options: CandidateOptions, folder: Path) -> str:
    """The store, with the absolute path if it is a file.  Raises UsageError."""
    if options.store not in stores.names():
        registry.refuse_kubernetes(options.store, folder)
    store = notation.with_files(options.store, lambda name: os.path.normpath(folder / name))
    if problem := file.store_problem(store):
        raise UsageError(problem, where=Option("store"))
    if problem := file.count_problem(store, options.stores):
        raise UsageError(problem, where=Option("stores"))
    stores.create(store, Ensemble({f"n{sid}": Node(f"n{sid}", sid) for sid in range(1, (options.stores or 1) + 1)}))
    return store


def relative_to(folder: Path, written: Document) -> Document:
    """The same file for this folder, with relative paths, so that it can go into a repository."""

    def relative(path: str) -> str:
        return os.path.relpath(path, folder.resolve())

    def entries(table: str, key: str) -> Document:
        return {name: own | {key: relative(own[key])} if key in own else own for name, own in written[table].items()}

    tables = {
        table: entries(table, key) for table, key in (("files", "from"), ("programs", "upload")) if table in written
    }
    return written | tables | {"store": notation.with_files(written["store"], relative)}


def to_toml(written: Document) -> bytes:
    """The text of the file.  Raises UsageError."""
    heading = "# Candidates that compete for a lease. docs/leases.md describes every key.\n"
    try:
        return (heading + tomli_w.dumps(written, multiline_strings=True)).encode()
    except UnicodeEncodeError:
        raise UsageError("the candidate's command and its paths must be valid UTF-8") from None


def _in_option(option: Option, add: Callable[[str], Result], text: str) -> Result:
    try:
        if "\0" in text:
            raise UsageError("cannot contain a null character")
        return add(text)
    except UsageError as error:
        raise UsageError(error.texts["message"], where=option, remedy=error.texts["remedy"]) from None


def _sorted_out(paths: Mapping[str, Path]) -> tuple[dict[str, Path], dict[str, Path]]:
    """The scripts and the uploads, by their paths on the hosts.  What lies in an upload is left out."""
    scripts: dict[str, Path] = {}
    builds: dict[str, Path] = {}
    for name, path in paths.items():
        inside = _small_folder(path) if path.is_dir() else ([path] if is_script(path) else [])
        is_private = path.parent.name.startswith(".") or any(map(may_be_secret, [path, *inside]))  # ~/.kube/config
        if inside and not is_private:
            scripts |= {str(PurePosixPath(name, script.relative_to(path))): script for script in inside}
        else:
            builds[name] = path

    def outside_uploads(entries: Mapping[str, Path]) -> dict[str, Path]:
        above = {name: set(map(str, PurePosixPath(name).parents)) for name in entries}
        return {name: path for name, path in entries.items() if above[name].isdisjoint(builds)}

    return outside_uploads(scripts), outside_uploads(builds)


def _small_folder(folder: Path) -> list[Path]:
    """The files of a folder if they are a few scripts.  Otherwise none."""
    paths = list(itertools.islice(_files_below(folder), SCRIPTS_MAX + 1))
    are_plain = not any(path.is_symlink() or "/." in f"/{path.relative_to(folder)}" for path in paths)
    return paths if len(paths) <= SCRIPTS_MAX and are_plain and all(map(is_script, paths)) else []


def _files_below(folder: Path) -> Iterator[Path]:
    for parent, folders, names in os.walk(folder):
        folders[:] = sorted(name for name in folders if name not in IGNORED)
        links = [name for name in folders if os.path.islink(os.path.join(parent, name))]
        yield from (Path(parent, name) for name in sorted([*names, *links]))


def _label(name: str, number: int) -> str:
    """An upload's key under `[programs]`.  It keeps a plain name, since Node.js looks for `node_modules` by name."""
    plain = re.sub(r"[^\w.+-]", "_", PurePosixPath(name).name, flags=re.ASCII)[:80]
    return plain if plain == name and not plain.startswith((".", "-", "+")) else f"upload{number}-{plain}".rstrip("-")


def _link(label: str, name: str) -> str:
    """The shell command that puts an upload at its path in the working directory."""
    if name == ".":
        return f"ln -sfn {{programs}}/{label}/* ."
    folder = os.path.dirname(name)
    mkdir = f"mkdir -p -- {shlex.quote(folder)}; " if folder else ""
    return f"{mkdir}ln -sfn -- {{programs}}/{label} {shlex.quote(name)}"


def _packages(requirements: Sequence[str]) -> tuple[dict[str, dict[str, str]], dict[str, str | float]]:
    """The entries of `[programs]` for `--pypi`, and the setting `version`.  Raises UsageError."""
    entries: dict[str, dict[str, str]] = {}
    settings: dict[str, str | float] = {}
    for requirement in requirements:
        package, equals, version = (part.strip() for part in requirement.partition("=="))
        name = package.partition("[")[0]
        if (
            not package
            or (equals and not version)
            or any(programs.problems(Program(name, pypi=package, version=version)))
        ):
            raise UsageError(f"must be NAME or NAME==VERSION, not {requirement!r}", where=Option("pypi"))
        if name in entries:
            raise UsageError(f"{name} is given twice", where=Option("pypi"))
        if not entries:
            settings["version"], version = version, "{version}"
        entries[name] = {"pypi": package} | ({"version": version} if version else {})
    return entries, settings


def _name(paths: Mapping[str, Path], start: str) -> str:
    """The name of the runs: that of a JVM's main class, of the first file that the command names, or of its program."""
    if main := _MAIN_CLASS.search(start):
        return main[1][:24]
    first = next(iter(paths.values()), Path(start.partition(" ")[0] if _SIMPLE_COMMAND.fullmatch(start) else ""))
    return re.sub(r"[^A-Za-z0-9_-]+", "-", first.stem)[:24].strip("-_") or "candidate"
