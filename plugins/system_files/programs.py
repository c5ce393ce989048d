"""The table `[programs]` of a TOML system.

An upload's path is relative to the folder of the original file (`saved_copies.origin`). Uploads are too large to be
copied into a run's folder.
"""

from __future__ import annotations

import dataclasses
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness import Option, UsageError
from onethrone.harness.systems import programs
from onethrone.harness.util.filesystem import saved_copies
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.system_files import placeholders
from onethrone.systems import Program

_VERSION = "{version}"
_WORD = r"[A-Za-z_/][\w./+-]*"
_SIMPLE_COMMAND = re.compile(rf"\s*(?:exec +)?({_WORD})(?: [^;&|\n]*)?\s*", re.ASCII)
_FIRST_EXEC = re.compile(rf"\s*exec +({_WORD})\s", re.ASCII)
_FINAL_EXEC = re.compile(r"(?:^|\n|&& )exec +([A-Za-z_][\w.+-]*)(?: [^;&|\n]*)?\s*\Z", re.ASCII)
_MAY_FIND_MORE = re.compile(r"PATH|(?:^|[\s;&|(])(?:\.|source|eval|exec|exit)\s")
"""Matches shell code that may change PATH or end the script, so that a later `exec` proves nothing."""
_SHELL_WORDS = re.compile(r"cd|command|eval|exec|exit|export|read|set|source|trap|ulimit|umask|wait")


@cache
def entry_type(source_names: tuple[str, ...]) -> type[msgspec.Struct]:
    """Returns the type of an entry of `[programs]`, which has `version` and a key for each source of a `Program`."""
    return msgspec.defstruct("ProgramEntry", [(key, str, "") for key in (*source_names, "version")], frozen=True)


def _with_origin(program: Program, source: str, origin: str) -> Program:
    return dataclasses.replace(program, origins=(*program.origins, (source, origin)))  # the last value counts


def decode(table: Mapping[str, Any], system_file: Path, problems: list[Problem]) -> dict[str, Program]:
    """Returns the valid entries of `[programs]` by name, with absolute paths. Appends each mistake to `problems`."""
    decoded, entry = {}, entry_type(tuple(programs.source_names()))
    for name, value in table.items():
        if not isinstance(value, dict):
            message = f'must be a table such as {{ upload = "build/{name}" }}, not {toml.describe_value(value)}'
            problems.append(Problem("programs", name, message))
            continue
        unreadable: list[Problem] = []
        program = Program(name, **msgspec.structs.asdict(toml.decode(value, entry, unreadable)))
        if is_archive(program.origin_in("image")):
            program = _with_origin(program, "image", _absolute(program.origin_in("image"), system_file))
        messages = [f"{problem.key}: {problem.message}" for problem in unreadable] or list(_problems(program))
        problems += [Problem("programs", name, message) for message in messages]
        if not messages:
            upload = program.upload and _absolute(program.upload, system_file)
            decoded[name] = _with_origin(program, "upload", upload)
    return decoded


def is_archive(image: str) -> bool:
    """Returns True if an image is given as the path of an archive, and not by its name in a registry."""
    return image.startswith(("/", ".", "~")) or image.endswith((".tar", ".tar.gz", ".tgz"))


def _absolute(path: str, system_file: Path) -> str:
    """Returns the absolute form of a path from a system file, resolved against the folder of the original file."""
    return os.path.normpath(saved_copies.origin(system_file) / os.path.expanduser(path))


def _problems(program: Program) -> Iterator[str]:
    """Yields a message for each mistake in one entry of `[programs]`."""
    if program.origin_in("image") and program.version:
        yield f'an image takes its version as a tag, as in "{program.name}:{program.version}"'
    elif program.version and not program.is_fetched:
        yield (
            "`version` only works for a program that Onethrone downloads or uploads; it cannot choose the version of "
            "a program that is already installed on the hosts"
        )
    elif _VERSION not in program.version + program.origin_in("image"):
        yield from programs.problems(program)
    else:
        yield f'{_VERSION} needs a default in [settings], such as version = "1.2.3"'


def note_origin(document: toml.Document, system_file: Path, target: Path) -> None:
    """Records the original folder for the copy `target` of a system file, if it has uploads or image archives.

    The copy needs that folder to find them. Raises OSError.
    """
    entries = [entry for entry in _table(document).values() if isinstance(entry, dict)]
    if any("upload" in entry or is_archive(str(entry.get("image", ""))) for entry in entries):
        saved_copies.note_origin(system_file, target)


def _table(document: toml.Document) -> dict[str, Any]:
    """Returns the `[programs]` table of a document, or an empty table if it is missing or not a table."""
    table = document.get("programs")
    return table if isinstance(table, dict) else {}


def of_document(document: toml.Document, system_file: Path) -> list[Program]:
    """Returns the valid programs of a document that may be invalid, using the defaults of its settings."""
    return list(decode(_table(placeholders.with_settings(document)), system_file, []).values())


def versioned_program(document: toml.Document, system_file: Path, settings: Mapping[str, Any]) -> Program | None:
    """Returns the first program whose release the setting `version` selects, or None if there is none.

    The path of an upload and the name of an image still contain `{version}`.
    """
    table = _table(placeholders.with_settings(document, {**settings, "version": _VERSION}))
    for name, entry in table.items():
        if _VERSION in (image := entry.get("image", "")):
            return Program(name, image=_absolute(image, system_file) if is_archive(image) else image)
        from_registry = entry.get("version") == _VERSION and "upload" not in entry
        if from_registry or _VERSION in entry.get("upload", ""):
            return decode({name: entry | {"version": ""}}, system_file, []).get(name)
    return None


def needed(declared: Iterable[Program], start: str, user: str) -> list[Program]:
    """Returns the programs that hosts need: the `declared` ones, plus the one that the `start` script certainly runs.

    Each is marked to be run by `user`. If one of the declared programs is an image, they are returned unchanged.
    """
    by_name = {program.name: program for program in declared}
    if any(program.origin_in("image") for program in by_name.values()):  # `start` may run a program inside the image
        return list(by_name.values())
    if name := required_program(start):
        by_name.setdefault(name, Program(name))
    return [dataclasses.replace(program, user=user) for program in by_name.values()]


def required_program(script: str) -> str:
    """Returns the program that a shell script certainly runs, or "" if that cannot be told without running it.

    >>> required_program("exec thingd --id 1"), required_program("mkdir db && exec thingd")
    ('thingd', 'thingd')
    >>> required_program(". ./env; exec thingd")
    ''
    """
    script = script.replace("\\\n", " ")
    if match := _SIMPLE_COMMAND.fullmatch(script) or _FIRST_EXEC.match(script):
        is_relative = "/" in match[1] and not match[1].startswith("/")
        return "" if is_relative or _SHELL_WORDS.fullmatch(match[1]) else match[1]
    match = _FINAL_EXEC.search(script)
    return match[1] if match and not _MAY_FIND_MORE.search(script[: match.start()]) else ""


def used_by(declared: Mapping[str, Program], start: str, others: Sequence[str]) -> dict[str, Program]:
    """Returns the declared programs that the commands in `others` may need when Onethrone does not start the server.

    These are all programs except those that only the `start` command mentions.
    """

    def is_in(name: str, text: str) -> bool:
        return re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", text) is not None

    return {
        name: program
        for name, program in declared.items()
        if not is_in(name, start) or any(is_in(name, command) for command in others)
    }


def pypi_programs(requirements: Sequence[str]) -> tuple[dict[str, dict[str, str]], dict[str, str | float]]:
    """Converts `--pypi` requirements to (entries of `[programs]`, settings). Raises UsageError for an invalid one.

    The version of the first package becomes the setting `version`.
    """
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
            # The first package takes its version from the setting `version`, so that `bisect` can vary it.
            settings["version"] = version
            version = "{version}"
        entries[name] = {"pypi": package} | ({"version": version} if version else {})
    return entries, settings
