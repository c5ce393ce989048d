"""Reads a project before its variables are substituted, if `config --no-interpolate` cannot.

That command rejects some valid files, such as one with `ulimits: {nofile: "${N:-4096}"}`. Compose does not check what
is under an `x-` key, so we put each file's text there, and let Compose parse it.

The result only tells `secrets` which words and variables the files have. It never decides what runs. So files are
merged crudely: the last one that has a key of a service gives its whole value. A value that this misses counts as
external, which is the safe side.
"""

from __future__ import annotations

import os
import re
import textwrap
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from onethrone.errors import UsageError
from onethrone.harness.util.filesystem import files

_DOCUMENT_MARKER = re.compile(r"^(?:---|\.\.\.|%.*)(?=\s|$)", re.MULTILINE)
_MERGE_TAG = re.compile(r"(?<!\S)!(?:reset|override)\b")


def read(paths: Sequence[Path], parse: Callable[[str], dict[str, Any]]) -> dict[str, Any]:
    """Returns the project in these files, with every document that they refer to under `x-files`. Raises UsageError.

    `parse` returns what `config --no-interpolate` prints for the text of a project.
    """
    return _read(paths, parse)[0]


def env_files(paths: Sequence[Path], parse: Callable[[str], dict[str, Any]]) -> list[Path]:
    """Returns the env files from which included projects may take their variables. Raises UsageError."""
    found: set[Path] = set()
    for path, document in _read(paths, parse)[1]:
        found.add(path.with_name(".env"))
        for entry in document.get("include") or ():
            if isinstance(entry, dict):
                found.add(path.parent / entry.get("project_directory", "") / ".env")
                found.update(path.parent / name for name in _as_list(entry.get("env_file", [])))
    return sorted(filter(os.path.isfile, found))


def _read(
    paths: Sequence[Path], parse: Callable[[str], dict[str, Any]]
) -> tuple[dict[str, Any], list[tuple[Path, dict[str, Any]]]]:
    """Returns the result of `read`, and each YAML document that went into it, with its file."""
    seen: set[Path] = set()
    documents: list[tuple[Path, dict[str, Any]]] = []
    project: dict[str, Any] = {"services": {}, "configs": {}, "x-files": []}

    def add(path: Path, *, is_merged: bool) -> None:
        if path in seen or not os.path.isfile(path):  # the name may contain a variable
            return
        seen.add(path)
        for document in filter(None, parse(_as_extension(path))["x-documents"]):
            project["x-files"].append(document)
            documents.append((path, document))
            for name in _included(document):
                add((path.parent / name).resolve(), is_merged=is_merged)
            for name in _extended(document):
                add((path.parent / name).resolve(), is_merged=False)
            if not is_merged:
                continue
            for key in ("services", "configs"):
                for name, entry in (document.get(key) or {}).items():
                    project[key][name] = project[key].get(name, {}) | (entry or {})

    for path in paths:
        add(path, is_merged=True)
    return project, documents


def _as_extension(path: Path) -> str:
    """Returns a project that has the file's YAML documents as a list under `x-documents`. Raises UsageError."""
    try:
        text = files.read(path, files.PLAN_BYTES_MAX).decode("utf-8-sig", errors="replace")
    except OSError as error:
        raise UsageError(f"cannot read the file: {error.strerror}", where=str(path)) from None
    # Compose would drop a key with `!reset`, and an earlier file's value would then seem to apply.
    documents = _DOCUMENT_MARKER.split(_MERGE_TAG.sub("", text))
    return "services: {}\nx-documents:\n" + "".join(f"-\n{textwrap.indent(each, '  ')}\n" for each in documents)


def _included(document: dict[str, Any]) -> Iterator[str]:
    """Yields the names of the files under `include`."""
    for entry in document.get("include") or ():
        names = entry.get("path", []) if isinstance(entry, dict) else entry
        yield from _as_list(names)


def _as_list(names: str | list[str]) -> list[str]:
    """Returns the value of a key that takes one name or several."""
    return [names] if isinstance(names, str) else names


def _extended(document: dict[str, Any]) -> Iterator[str]:
    """Yields the names of the files whose services the document's services extend."""
    for service in (document.get("services") or {}).values():
        extends = (service or {}).get("extends")
        if isinstance(extends, dict) and "file" in extends:
            yield extends["file"]
