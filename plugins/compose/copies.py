"""The copy of a Compose project in a run's folder, which is enough to rerun it anywhere.

The copy is a Compose file in JSON, as `config` prints it, with only the keys that a lab supports. Reading it does not
need Compose. Each secret is replaced with `${NAME}` (see `secrets`). The files of saved mounts (see `mounts`) are
stored in the same folder as the copies of a system file's own files (see `toml_system.sources`).

    thing.files/compose.yaml              {"name": ..., "services": ..., "x-onethrone": a `Header`}
    thing.files/@mount1-conf%2Fzoo.cfg    the file zoo.cfg of the first mount
"""

from __future__ import annotations

import json
import os
import shlex
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.text.plural import join_with_and
from onethrone.errors import UsageError
from onethrone.harness.util.filesystem import files, saved_copies
from onethrone.plugins.compose import mounts
from onethrone.plugins.compose.model import Model
from onethrone.plugins.images.containers import VolumeFile
from onethrone.plugins.system_files.sources import is_compose_file

KEY = "x-onethrone"
MOUNT_PREFIX = "@mount"
"""The prefix of saved mount files. It cannot clash with a system file's own files, which are percent-encoded."""
_NAME_BYTES_MAX = 240


class Header(msgspec.Struct, frozen=True):
    """The metadata of a copy, stored under its `x-onethrone` key."""

    origin: str
    """The path of the original."""
    notes: list[str]
    variables: list[str]
    """The variables that replace secrets."""
    mounts: dict[str, dict[str, int]]
    """The modes of the files and folders in each saved mount, by the mount's original path."""
    masked: list[str] = []
    """The `variables` whose values were masked in the run's output."""
    settings: dict[str, str] = {}
    """The variables that the user gave as settings.  The copy has them filled in."""
    overrides: list[str] = []
    """The paths of the other files that Compose chose, such as an override file."""
    folder: str = ""
    """The folder in which Compose chose them. Default: that of the original."""


class Copy(NamedTuple):
    """A project without its secrets. `document` has the keys of a `Model`, with each literal `$` doubled."""

    document: dict[str, Any]
    header: Header
    trees: Mapping[str, mounts.Tree]

    def write(self, target: Path) -> None:
        """Saves the copy as the file `target`, along with the files of its mounts. Raises OSError."""
        for number, (source, tree) in enumerate(self.trees.items(), 1):
            for name, file in tree.items():
                if not stat.S_ISDIR(file.mode):
                    folder_of(target).mkdir(exist_ok=True)
                    files.write_atomically(folder_of(target) / _file_name(number, source, name), file.content)
        text = json.dumps(self.document | {KEY: msgspec.to_builtins(self.header)}, indent=1)
        files.write_atomically(target, f"{text}\n".encode())


def folder_of(copy: Path) -> Path:
    """Returns the folder for a copy's mount files: that of the system file that names the copy, or else its own."""
    return copy.parent if copy.parent.name.endswith(saved_copies.SUFFIX) else saved_copies.folder_of(copy)


def fits(source: str, tree: mounts.Tree) -> bool:
    """Returns True if all file names in a mount are printable, and short enough to be saved once they are encoded."""
    return all(len(_file_name(999, source, name)) <= _NAME_BYTES_MAX and name.isprintable() for name in tree)


def _file_name(number: int, source: str, name: str) -> str:
    """Returns the name under which the file `name` of mount `number`, originally at `source`, is saved."""
    return f"{MOUNT_PREFIX}{number}-" + quote(os.fsencode(PurePosixPath(PurePosixPath(source).name, name)), safe="")


def _parse(path: Path) -> tuple[dict[str, Any], Header] | None:
    """Returns a copy's document and header, or None if the file is unreadable or is not a copy."""
    try:
        document = msgspec.json.decode(files.read(path, files.PLAN_BYTES_MAX), type=dict[str, Any])
        return document, msgspec.convert(document.pop(KEY, None), Header)
    except (OSError, *JSON_ERRORS):
        return None


def _model_of(path: Path) -> tuple[Model, Header] | None:
    """Returns a copy's model and header, or None if the file is corrupted or is not a copy."""
    if not is_compose_file(path) or (parsed := _parse(path)) is None:
        return None
    try:
        return msgspec.convert(parsed[0], Model), parsed[1]
    except msgspec.ValidationError, RecursionError:
        return None


def is_copy(path: Path) -> bool:
    """Returns True if a file is a run's copy of a Compose file."""
    return _model_of(path) is not None


def mounts_left_behind(path: Path) -> list[str]:
    """Returns the mount sources that a copy uses but does not include, or [] for any other file."""
    if (parsed := _model_of(path)) is None:
        return []
    model, header = parsed
    paths = (content.file for name in model.services for _, _, content in model.mounts_of(name))
    return [path for path in dict.fromkeys(paths) if path and path.replace("$$", "$") not in header.mounts]


def read(path: Path) -> Copy | None:
    """Reads a copy and its saved mounts, or returns None for any other file. Raises UsageError if corrupted."""
    if (parsed := _parse(path)) is None:
        return None
    document, header = parsed
    trees: dict[str, mounts.Tree] = {}
    for number, (source, modes) in enumerate(header.mounts.items(), 1):
        if "." not in modes or any(name.startswith("/") or ".." in name.split("/") or "\0" in name for name in modes):
            raise UsageError(f"the file list for the mount {source} is corrupted", where=str(path))
        trees[source] = {name: _file(path, _file_name(number, source, name), mode) for name, mode in modes.items()}
    return Copy(document, header, trees)


def _file(copy: Path, name: str, mode: int) -> VolumeFile:
    """Reads the saved mount file `name` of a copy, or returns a folder if `mode` says so. Raises UsageError."""
    mode &= 0o177777
    if stat.S_ISDIR(mode):
        return VolumeFile(mode)
    try:
        with files.open_below(folder_of(copy), name) as file:
            return VolumeFile(mode, file.read(mounts.BYTES_MAX))
    except OSError as error:
        raise UsageError(f"cannot read the file: {error.strerror}", where=str(folder_of(copy) / name)) from None


def variables_in(folder: Path) -> dict[str, bool]:
    """Returns the secret variables of all copies under a folder, each with whether its value was masked.

    Raises OSError.
    """
    parsed = (_parse(path) for path in sorted(files.walk(folder)) if is_compose_file(path))
    return {name: name in header.masked for _, header in filter(None, parsed) for name in header.variables}


def listing(path: Path) -> list[str] | None:
    """Returns lines that list everything a copy would run, or read from this machine. Nothing is executed.

    Returns None if the file is not a valid copy, or if its variables could hide a mount.
    """
    if (parsed := _parse(path)) is None:
        return None
    document, header = parsed
    try:
        model = msgspec.convert(document, Model)
        if _hides_mounts(model, document):
            return None
    except msgspec.ValidationError, RecursionError:
        return None
    lines = [f"service {name}: {line}" for name in model.services for line in _service_lines(model, name, header)]
    if header.variables:
        lines += [f"reads {join_with_and(header.variables)} from your environment, or else from {header.origin}"]
    return lines


def _hides_mounts(model: Model, document: dict[str, Any]) -> bool:
    """Returns True if a variable appears in a key or a mount, so that a listing could miss a file that is read."""
    parts = [(mount, content.file) for name in model.services for _, mount, content in model.mounts_of(name)]
    return "${" in repr(parts) or _has_variable_key(document)


def _has_variable_key(value: Any) -> bool:
    """Returns True if any key in this JSON data, at any depth, contains `${`."""
    if isinstance(value, dict):
        return any("${" in key or _has_variable_key(item) for key, item in value.items())
    return isinstance(value, list) and any(map(_has_variable_key, value))


def _service_lines(model: Model, name: str, header: Header) -> Iterator[str]:
    """Yields lines that describe a service's image, commands, user, environment and mounts."""
    entry = model.services[name]
    yield f"image = {model.image_of(name)}"
    commands = {"entrypoint": entry.entrypoint, "command": entry.command}
    commands["healthcheck"] = entry.healthcheck.test if entry.healthcheck else None
    yield from (f"{key} = {shlex.join(words)}" for key, words in commands.items() if words)
    yield from (
        f"{key} = {value}" for key, value in (("user", entry.user), ("working_dir", entry.working_dir)) if value
    )
    yield from (f"environment {key} = {value}" for key, value in entry.environment.items())
    for _, mount, content in model.mounts_of(name):
        if content.file and content.file.replace("$$", "$") in header.mounts:
            yield f"mounts the run's copy of {content.file} at {mount.target}"
        elif content.file:
            yield f"READS {content.file} FROM THIS MACHINE, and mounts a copy at {mount.target}"
        elif content.content or content.environment:
            yield f"mounts this text at {mount.target}: {content.content or f'${{{content.environment}}}'}"
