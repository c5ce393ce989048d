"""Reads and writes the TOML of run and campaign plans. Extends `harness.util.formats.toml` with the system under test.

A table with the fields `system` and `system_settings` names a system.  In TOML that is a key, `system = "NAME"`, or a
table `[system.NAME]` with the system's settings.  NAME is in the notation of `harness.systems.notation`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import tomli_w

from onethrone._migrations import chain, plans
from onethrone.extension import NO_PARTS, Parts, PluginError, require, unusable
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.plan import key_files, left_out
from onethrone.harness.plan import keys as plan_keys
from onethrone.harness.systems import notation, own_names, registry
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document, Problem

SYSTEM, SETTINGS, ENSEMBLE = "system", "system_settings", "ensemble"
TARGETS = "targets"
"""The array of tables in a campaign's plan, each of which names a system."""


def read(path: Path, kind: type[msgspec.Struct], remedy: str = "") -> Document:
    """Parses a plan file for the Struct `kind`, and returns its document with current key names and absolute paths.

    `remedy` says what to do if the file is missing. Raises UsageError.
    """
    document = toml.read(path, remedy, file_format=_format_of(kind))
    document.pop(chain.KEY, None)
    if "start" in document and "patterns" in document:
        raise UsageError(
            f"{path}: this is a system file, not a plan", remedy=Message("Pass it as ", Option("system"), f" {path}")
        )
    if not document.keys() <= {*kind.__struct_fields__, *plan_keys.declared()}:
        for handler in key_files.of_keys(plan_keys.declared()):
            handler.refuse_as_plan(document, path)
    return with_absolute_paths(toml.with_canonical_keys(document, kind), path.parent)


def _format_of(kind: type[msgspec.Struct]) -> str:
    return "campaign plan" if TARGETS in kind.__struct_fields__ else "plan"


def system_tables(document: Document) -> list[Document]:
    """Returns the tables that may name a system: the top level, and each target of a campaign."""
    targets = document.get(TARGETS)
    if not isinstance(targets, list):
        return [document]
    return [document, *(table for table in targets if isinstance(table, dict))]


def rename_systems(document: Document, rename: Callable[[str], str]) -> None:
    """Applies `rename` to the system of the plan and of each campaign target, in place."""
    for table in system_tables(document):
        system = table.get(SYSTEM)
        if isinstance(system, str):
            table[SYSTEM] = rename(system)
        elif isinstance(system, dict):
            table[SYSTEM] = {rename(text): settings for text, settings in system.items()}


def with_absolute_paths(document: Document, folder: Path) -> Document:
    """Resolves the paths of the files that a plan names against `folder`, in place. Returns the document."""
    rename_systems(document, lambda text: _absolute(text, folder))
    for table in system_tables(document):
        _make_references_absolute(table, folder)
        left_out.resolve_uploads(table, folder)
        for owner in (table, table.get("hosts")):
            if isinstance(owner, dict) and isinstance(by_host := owner.get("systems"), dict):
                by_host |= {host: _absolute(text, folder) for host, text in by_host.items() if isinstance(text, str)}
    return document


def _make_references_absolute(table: Document, folder: Path) -> None:
    """Resolves the file paths of a table's custom guarantees and workload against `folder`, in place."""
    if isinstance(guarantees := table.get("guarantees"), list):
        table["guarantees"] = [absolute_reference(text, folder) if type(text) is str else text for text in guarantees]
    if isinstance(workload := table.get("workload"), dict) and isinstance(workload.get("client"), str):
        workload["client"] = absolute_reference(workload["client"], folder)


def absolute_reference(reference: str, folder: Path) -> str:
    """Returns `FILE.py:NAME` with the path resolved against `folder`. Any other reference is returned unchanged."""
    file, _, name = reference.rpartition(":")
    return f"{os.path.normpath(folder.resolve() / file)}:{name}" if file.endswith(".py") else reference


def _absolute(text: str, folder: Path) -> str:
    """Returns a --system value with its file paths resolved against `folder`. Raises UsageError."""
    if notation.has_file_suffix(text) and os.path.isfile(folder / text):
        return registry.absolute(text, folder)
    registry.refuse_unsupported(text, folder)
    return notation.with_files(text, lambda name: registry.absolute(name, folder))


def decode[Table: msgspec.Struct](
    document: Document, kind: type[Table], problems: list[Problem], at: str = "", *, as_data: bool = False
) -> Table:
    """Decodes a plan's table like `toml.decode`, including its system and the system's settings.

    With `as_data`, a system that is not installed is neither imported nor read: it keeps its name, and has no settings.
    """
    hints = {key: hint for key, hint in toml.hints_of(kind).items() if key not in (SETTINGS, plan_keys.FIELD)}
    added = plan_keys.names_in(kind)
    # Only the types of the keys that are present are imported, unless an unknown key needs a suggestion.
    is_known = document.keys() <= {*hints, *added}
    for name in added:
        if name in document or not is_known:
            hints |= toml.hints_of(plan_keys.part_type(name))
    names_system = SETTINGS in kind.__struct_fields__
    others = {key: value for key, value in document.items() if key != SYSTEM or not names_system}
    misplaced: list[Problem] = []
    fields = toml.decode_fields(others, hints, misplaced, at, partial(decode, as_data=as_data))
    if values := {name: fields.pop(name) for name in added if name in fields}:
        fields[plan_keys.FIELD] = plan_keys.with_values(NO_PARTS, values)
    if names_system:
        fields |= _system_fields(document, fields, hints, problems, at, as_data)
        misplaced = [_point_to_settings(problem, fields, at) for problem in misplaced]
    if plan_keys.FIELD in kind.__struct_fields__:
        misplaced = [_point_to_plugin(one) if one.table == at and one.key not in hints else one for one in misplaced]
    problems += misplaced
    return kind(**fields)


def _system_fields(
    document: Document,
    fields: dict[str, Any],
    hints: Mapping[str, Any],
    problems: list[Problem],
    at: str,
    as_data: bool,
) -> dict[str, Any]:
    """Decodes the key `system`, and returns the fields that it sets: the system, its settings, and per-host systems.

    Mistakes are appended to `problems`. `fields` has the table's other fields, which are already decoded.
    """
    system: dict[str, Any] = {}
    defaults = (part.default_system() for part in plan_keys.parts_in(fields.get(plan_keys.FIELD, NO_PARTS)))
    default = next(filter(None, defaults), registry.DEFAULT)
    try:
        name, table, by_host = _parse_system(document.get(SYSTEM, default))
        if by_host and "systems" in hints:  # a campaign's target has this key itself, and a run has it in [hosts]
            system["systems"] = by_host | fields.get("systems", {})
        elif by_host:
            hosts = fields.get("hosts", hints["hosts"]())
            system["hosts"] = msgspec.structs.replace(hosts, systems=by_host | hosts.systems)
        if as_data and name not in registry.names():
            return system | {SYSTEM: name}
        settings_type = registry.load(name).Settings
    except UsageError as error:
        problems.append(Problem(at, SYSTEM, str(error)))
        return system
    table = own_names.translated(table, settings_type())
    strings = toml.string_keys(settings_type)  # `w = 1` means "1" where the default is "majority"
    table = {key: str(value) if key in strings and type(value) is int else value for key, value in table.items()}
    settings = toml.decode(table, settings_type, problems, _dotted(at, SYSTEM, name))
    return system | {SYSTEM: name, SETTINGS: None if settings == settings_type() else settings}


def _parse_system(value: Any) -> tuple[str, Document, dict[str, str]]:
    """Splits the value of the key `system` into the name, the settings (with the version) and the per-host systems.

    Raises UsageError.
    """
    text, table = next(iter(value.items())) if isinstance(value, dict) and len(value) == 1 else (value, {})
    if not (isinstance(text, str) and isinstance(table, dict)):
        raise UsageError(
            f'must name exactly one system, as in {SYSTEM} = "{registry.DEFAULT}" or [{SYSTEM}.{registry.DEFAULT}]'
        )
    default, by_host = notation.parse_ensemble(text)
    name, version, settings = default or notation.SystemSpec(registry.DEFAULT)
    if version and name in registry.names():
        registry.with_version(None, name, version)
    inline = notation.settings_table(settings) | ({"version": version} if version else {})
    if duplicates := sorted(inline.keys() & table.keys()):
        raise UsageError(f"{duplicates[0]} is set twice, in {text!r} and in the system's table; remove one")
    return name, table | inline, by_host


def _point_to_plugin(problem: Problem) -> Problem:
    """Returns the problem of an unknown key, with a better message if the key's plug-in is missing or broken."""
    if problem.key in plans.PLUGIN_OF_PLAN_KEY or problem.key in unusable():
        try:
            require([plans.PLUGIN_OF_PLAN_KEY.get(problem.key, problem.key)])
        except PluginError as error:
            return problem._replace(message=f"unknown key; {error}")
    return problem


def _point_to_settings(problem: Problem, fields: Mapping[str, Any], at: str) -> Problem:
    """Returns the problem, with a better message if its key is a system setting that was put into `[ensemble]`."""
    name = fields.get(SYSTEM)
    if problem.table != _dotted(at, ENSEMBLE) or name not in registry.names():
        return problem
    if problem.key not in registry.load(name).Settings.__struct_fields__:
        return problem
    return problem._replace(message=f"this key belongs in [{_dotted(at.partition(' ')[0], SYSTEM, name)}]")


def _dotted(*names: str) -> str:
    """Joins the non-empty names with dots."""
    return ".".join(filter(None, names))


def dumps(plan: msgspec.Struct) -> str:
    """Returns the plan as TOML text, with every key that has a value, including the system's settings."""
    return tomli_w.dumps(chain.stamped(_to_document(plan), _format_of(type(plan))))


def _to_document(value: Any) -> Any:
    """Converts a plan, or part of one, to dicts and lists. Omits None, and puts the settings under `[system.NAME]`."""
    if isinstance(value, tuple | list):
        return [_to_document(item) for item in value]
    if isinstance(value, dict):
        return {key: _to_document(item) for key, item in value.items()}
    if not isinstance(value, msgspec.Struct):
        return value
    fields: dict[str, Any] = {}
    for key, item in msgspec.structs.asdict(value).items():
        fields |= plan_keys.values_in(item) if isinstance(item, Parts) else {key: item}
    for key in fields.keys() & plan_keys.declared():
        if isinstance(table := fields[key], msgspec.Struct) and table.__struct_config__.omit_defaults:
            fields[key] = msgspec.to_builtins(table) or None  # only the keys that are set
    if SETTINGS in fields:
        name = fields[SYSTEM]
        settings = _to_document(fields.pop(SETTINGS) or registry.load(name).Settings())
        fields[SYSTEM] = {name: settings} if settings else name
    return {key: _to_document(item) for key, item in fields.items() if item is not None}
