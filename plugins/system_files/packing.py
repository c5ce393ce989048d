"""Leaves a system file's secret files and uploads out of a pack."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from onethrone.errors import UsageError
from onethrone.extension import require
from onethrone.harness.plan import original_system, system_inputs
from onethrone.harness.plan.left_out import MARKER
from onethrone.harness.reproduce.pack.inputs import InputFile, Inputs, Packing, is_secret_copy
from onethrone.harness.util.filesystem import saved_copies
from onethrone.plugins.system_files import placeholders, programs

_PATTERN_TABLES = ("patterns", "imports", "events", "guarantees", "refusals")
"""The tables of a system file that describe logs, where `token=` is followed by a regular expression."""


class SystemFilePacking(Packing):
    """Marks the entries of `[files]` and `[programs]`."""

    def mark_files(self, inputs: Inputs) -> None:
        for system in inputs.of_kind("system"):
            if "compose" in system.data:
                require(["compose"])  # only that plug-in finds the secrets in the files that containers mount
            settings = _settings_for(inputs, system.path)
            _choose_tables(system.data, settings)
            _mark_secret_files(inputs, system, settings)
            _mark_uploads(inputs, system, settings)

    def mark_secrets(self, inputs: Inputs, file: InputFile) -> Collection[str]:
        return _PATTERN_TABLES if file.kind == "system" else ()


def _settings_for(inputs: Inputs, path: Path) -> dict[str, Any]:
    """Returns the plan's settings, except for a nested system file, which gets them from the file that names it."""
    settings = placeholders.defaults(inputs.settings, [])
    if path in inputs.systems:
        return settings
    for system in inputs.of_kind("system"):
        with contextlib.suppress(UsageError):
            for nested in system_inputs.nested_in(str(system.path), settings):
                if Path(nested.name) == path:
                    return system_inputs.settings_in(nested)
    return settings


def _mark_secret_files(inputs: Inputs, system: InputFile, settings: dict[str, Any]) -> None:
    """Puts a marker into each `[files]` entry whose copy is missing or secret, and drops the secret copies."""
    document, path = system.data, system.path
    for name, source in _entries(placeholders.with_settings(document, settings), "files", "from"):
        copy, item = saved_copies.copy_path(path, source), None
        if copy not in inputs.names:
            item = inputs.file_item(_original_folder(inputs, path) / source, source)
        elif is_secret_copy(copy, source, name):
            inputs.dropped.add(inputs.names[copy])
            item = inputs.file_item(_original_folder(inputs, path) / source, source, copy)
        if item:
            document["files"][name] = {"from": item.marker}


def _mark_uploads(inputs: Inputs, system: InputFile, settings: dict[str, Any]) -> None:
    """Leaves out the uploads and image archives in a system file's `[programs]`.

    The path is replaced by a marker. If it comes from a setting, it is recorded so that the setting is marked
    later.
    """
    document, path = system.data, system.path
    filled = placeholders.with_settings(document, settings)
    # With `{version}` still in its path, `bisect` finds the other releases on the receiver's machine.
    unversioned = placeholders.with_settings(document, {**settings, "version": "{version}"})
    for key in ("upload", "image"):
        templates = dict(_entries(unversioned, "programs", key))
        for name, chosen in _entries(filled, "programs", key):
            source = templates.get(name, chosen)
            if key == "image" and not programs.is_archive(source):
                continue
            item = inputs.file_item(_original_folder(inputs, path) / os.path.expanduser(source), source)
            is_setting = re.fullmatch(r"\{\w+\}", str(document["programs"][name].get(key)))
            if is_setting and path in inputs.systems:
                inputs.local_paths[chosen] = item
            else:
                document["programs"][name] = unversioned["programs"].get(name, {}) | {key: item.marker}


def _original_folder(inputs: Inputs, system: Path) -> Path:
    """Returns the folder to which a system file's paths were relative before the run copied the file.

    The generated test's copy of the system file has the same original folder as the run's copy.
    """
    if system.is_relative_to(inputs.systems[-1].parent) and len(inputs.systems) > 1:
        system = inputs.systems[0].parent / system.relative_to(inputs.systems[-1].parent)
    folder = saved_copies.origin(system)
    is_noted = folder != system.parent
    return folder if is_noted else original_system.noted_folder(system) or folder


def _choose_tables(document: dict[str, Any], settings: dict[str, Any]) -> None:
    """Replaces a conditional `[files]` or `[programs]` table with the branch that the run used, in place."""
    filled = placeholders.with_settings(document, settings)
    for table in ("files", "programs"):
        if isinstance(filled.get(table), dict) and "when" in document[table]:
            document[table] = filled[table]


def _entries(document: dict[str, Any], table: str, key: str) -> Iterator[tuple[str, str]]:
    """Yields the name of each entry in `[files]` or `[programs]` with its path under `key`, unless that is a marker."""
    entries = document.get(table)
    if not isinstance(entries, dict):
        return
    for name, entry in entries.items():
        path = entry.get(key) if isinstance(entry, dict) else None
        if isinstance(path, str) and "\0" not in path and not MARKER.search(path):
            yield name, path
