"""The table `[programs]` of a TOML system.

An upload's path is relative to the folder of the original file (`sources.origin`).  It is too large to travel.
"""

from __future__ import annotations

import dataclasses
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness.common import toml
from onethrone.harness.common.toml import Problem
from onethrone.harness.systems import programs
from onethrone.harness.systems.interface import Program
from onethrone.harness.systems.toml_system import placeholders, sources

_VERSION = "{version}"
_WORD = r"[A-Za-z_/][\w./+-]*"
_SIMPLE_COMMAND = re.compile(rf"\s*(?:exec +)?({_WORD})(?: [^;&|\n]*)?\s*", re.ASCII)
_FIRST_EXEC = re.compile(rf"\s*exec +({_WORD})\s", re.ASCII)
_FINAL_EXEC = re.compile(r"(?:^|\n|&& )exec +([A-Za-z_][\w.+-]*)(?: [^;&|\n]*)?\s*\Z", re.ASCII)
_MAY_FIND_MORE = re.compile(r"PATH|(?:^|[\s;&|(])(?:\.|source|eval|exec|exit)\s")
_SHELL_WORDS = re.compile(r"cd|command|eval|exec|exit|export|read|set|source|trap|ulimit|umask|wait")


class ProgramEntry(msgspec.Struct, frozen=True):
    """Where a program comes from; see `Program`."""

    conda: str = ""
    pypi: str = ""
    upload: str = ""
    debian: str = ""
    version: str = ""
    image: str = ""


def decode(table: Mapping[str, Any], system_file: Path, problems: list[Problem]) -> dict[str, Program]:
    """The valid entries by name, with the absolute paths of uploads.  Each other one adds to `problems`."""
    decoded = {}
    for name, value in table.items():
        if not isinstance(value, dict):
            message = f'must be a table such as {{ upload = "build/{name}" }}, not {toml.describe_value(value)}'
            problems.append(Problem("programs", name, message))
            continue
        unreadable: list[Problem] = []
        program = Program(name, **msgspec.structs.asdict(toml.decode(value, ProgramEntry, unreadable)))
        if is_archive(program.image):
            program = dataclasses.replace(program, image=_absolute(program.image, system_file))
        messages = [f"{problem.key}: {problem.message}" for problem in unreadable] or list(_problems(program))
        problems += [Problem("programs", name, message) for message in messages]
        if not messages:
            upload = program.upload and _absolute(program.upload, system_file)
            decoded[name] = dataclasses.replace(program, upload=upload)
    return decoded


def is_archive(image: str) -> bool:
    """Whether an image is given as a path, and not by its name."""
    return image.startswith(("/", ".", "~")) or image.endswith((".tar", ".tar.gz", ".tgz"))


def _absolute(path: str, system_file: Path) -> str:
    return os.path.normpath(sources.origin(system_file) / os.path.expanduser(path))


def _problems(program: Program) -> Iterator[str]:
    if program.image and program.version:
        yield f'an image takes its version as a tag, as in "{program.name}:{program.version}"'
    elif program.version and not program.is_fetched:
        yield (
            "`version` only works with conda, pypi or upload; Onethrone cannot choose the version of a program "
            "that is already installed on the hosts"
        )
    elif _VERSION not in program.version + program.image:
        yield from programs.problems(program)
    else:
        yield f'{_VERSION} needs a default in [settings], such as version = "1.2.3"'


def note_origin(document: toml.Document, system_file: Path, target: Path) -> None:
    """Let the copy `target` of a TOML system find its uploads.  Raises OSError."""
    entries = [entry for entry in _table(document).values() if isinstance(entry, dict)]
    if any("upload" in entry or is_archive(str(entry.get("image", ""))) for entry in entries):
        sources.note_origin(system_file, target)


def _table(document: toml.Document) -> dict[str, Any]:
    table = document.get("programs")
    return table if isinstance(table, dict) else {}


def of_document(document: toml.Document, system_file: Path) -> list[Program]:
    """The valid programs of a document that may be invalid, with the defaults of its settings."""
    return list(decode(_table(placeholders.with_settings(document)), system_file, []).values())


def versioned(document: toml.Document, system_file: Path, settings: Mapping[str, Any]) -> Program | None:
    """The first program whose release the setting `version` selects.  An upload or an image keeps `{version}`."""
    table = _table(placeholders.with_settings(document, {**settings, "version": _VERSION}))
    for name, entry in table.items():
        if _VERSION in (image := entry.get("image", "")):
            return Program(name, image=_absolute(image, system_file) if is_archive(image) else image)
        from_registry = entry.get("version") == _VERSION and "upload" not in entry
        if from_registry or _VERSION in entry.get("upload", ""):
            return decode({name: entry | {"version": ""}}, system_file, []).get(name)
    return None


def needed(declared: Iterable[Program], start: str, user: str) -> list[Program]:
    """The programs to check on the hosts: those of the table, and the one that `start` certainly runs."""
    by_name = {program.name: program for program in declared}
    if any(program.image for program in by_name.values()):  # see `commands_on_host`, rule 5
        return list(by_name.values())
    if name := command_of(start):
        by_name.setdefault(name, Program(name))
    return [dataclasses.replace(program, user=user) for program in by_name.values()]


def command_of(script: str) -> str:
    """The program that a script cannot do without, or "" if only the shell can tell.

    >>> command_of("exec thingd --id 1"), command_of("mkdir db\\nexec thingd"), command_of(". ./env; exec thingd")
    ('thingd', 'thingd', '')
    """
    script = script.replace("\\\n", " ")
    if match := _SIMPLE_COMMAND.fullmatch(script) or _FIRST_EXEC.match(script):
        is_relative = "/" in match[1] and not match[1].startswith("/")
        return "" if is_relative or _SHELL_WORDS.fullmatch(match[1]) else match[1]
    match = _FINAL_EXEC.search(script)
    return match[1] if match and not _MAY_FIND_MORE.search(script[: match.start()]) else ""


def used_by(declared: Mapping[str, Program], start: str, others: Sequence[str]) -> dict[str, Program]:
    """The programs that the `others` commands may need beside a server that we do not start: all but the server."""

    def is_in(name: str, text: str) -> bool:
        return re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", text) is not None

    return {
        name: program
        for name, program in declared.items()
        if not is_in(name, start) or any(is_in(name, command) for command in others)
    }
