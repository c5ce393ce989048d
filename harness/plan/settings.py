"""Applies a system's settings in the form KEY=VALUE, as `--set` takes them."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec

from onethrone.harness import Message, Option, Text, UsageError, joined
from onethrone.harness.plan.options import OptionValues
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.system_inputs import inputs_of
from onethrone.harness.systems import notation, own_names, registry
from onethrone.harness.systems.interface import SystemSettings
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Problem

OPTION = Option("settings")


def with_settings(plan: Plan, changes: Iterable[str], option: Text = OPTION) -> Plan:
    """Returns the plan with these KEY=VALUE changes to its system's settings. A value is TOML or an unquoted string.

    Raises UsageError, which names `option`, for an unknown key or an invalid value.
    """
    changes = list(changes)
    if changes and notation.is_file(plan.system):
        changes = inputs_of(plan.system).without_variables(Path(plan.system), changes)
    settings: type[SystemSettings] = registry.load(plan.system).Settings
    try:
        table = notation.settings_table(changes, toml.string_keys(settings))
    except UsageError as error:
        raise UsageError(error.texts["message"], where=option) from None
    before = plan.system_settings or settings()
    table = own_names.translated(table, before)
    problems: list[Problem] = []
    decoded = toml.decode(table, settings, problems)
    if problems:
        raise UsageError(joined("\n", (Message(option, " ", problem.text) for problem in problems)))
    if not table:
        return plan
    return plan.replace(
        system_settings=msgspec.structs.replace(before, **{key: getattr(decoded, key) for key in table})
    )


def assignments_in(options: OptionValues) -> list[str]:
    """Returns the option `settings` as a list of `KEY=VALUE` strings, as `--set` takes them."""
    settings = options.get("settings") or ()
    if not isinstance(settings, Mapping):
        return list(settings)
    return [f"{key}={_toml_value(value)}" for key, value in settings.items()]


def _toml_value(value: object) -> str:
    """Formats a Python value as an inline TOML value."""
    if isinstance(value, Mapping):
        return f"{{{', '.join(f'{_toml_value(key)} = {_toml_value(part)}' for key, part in value.items())}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_toml_value, value))}]"
    return json.dumps(value, ensure_ascii=False, default=str)
