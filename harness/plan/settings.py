"""Applies a system's settings in the form KEY=VALUE, which `--set` takes and `bisect --install` reads."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import msgspec

from onethrone.harness import Message, Option, Text, UsageError, joined
from onethrone.harness.plan.schema import Plan
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.interface import SystemSettings
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.compose import variables

OPTION = Option("settings")


def with_settings(plan: Plan, changes: Iterable[str], option: Text = OPTION) -> Plan:
    """Returns the plan with these KEY=VALUE changes to its system's settings. A value is TOML or an unquoted string.

    Raises UsageError, which names `option`, for an unknown key or an invalid value.
    """
    changes = list(changes)
    if changes and registry.is_compose(plan.system):
        changes = variables.without_variables(Path(plan.system), changes)
    settings: type[SystemSettings] = registry.load(plan.system).Settings
    try:
        table = notation.settings_table(changes, toml.string_keys(settings))
    except UsageError as error:
        raise UsageError(error.texts["message"], where=option) from None
    problems: list[Problem] = []
    decoded = toml.decode(table, settings, problems)
    if problems:
        raise UsageError(joined("\n", (Message(option, " ", problem.text) for problem in problems)))
    if not table:
        return plan
    before = plan.system_settings or settings()
    return plan.replace(
        system_settings=msgspec.structs.replace(before, **{key: getattr(decoded, key) for key in table})
    )
