"""Turns the plug-ins' options of `onethrone campaign` into keys of the campaign's plan.

The options are applied to a sample run, exactly as `onethrone run` would. The keys that they set are then written into
the plan's document, so that they are validated and saved like those in a file. Each run starts from that saved plan, so
an option without a `PluginOption.key` does not reach the runs.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Literal

import msgspec

from onethrone.declarations.options import OptionGroup, PluginOption
from onethrone.harness.campaign.planning.extension import (
    planning_of,
)
from onethrone.harness.plan import keys
from onethrone.harness.plan.options import OPTION_GROUPS, OptionValues, plugin_keywords, system_keywords
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.options import overridden
from onethrone.harness.util.formats.toml import Document


def _groups() -> list[OptionGroup]:
    return [group for _, group in OPTION_GROUPS.installed() if "campaign" in group.commands]


def describes_system(options: OptionValues) -> bool:
    """Returns True if the options describe a system, instead of naming one."""
    keywords = {keyword for keyword in system_keywords() if options.get(keyword)}
    for group in _groups():
        if not group.names_system and any(option.keyword in options for option in group.options):
            keywords -= set(group.also_reads)  # a shared option, such as --upload, may be meant for this group
    return bool(keywords)


def given(options: OptionValues, scope: Literal["target", "campaign"]) -> list[PluginOption]:
    """Returns the given options that set a key of each target, or of the campaign as a whole."""
    names = [name for name, key in keys.declared().items() if key.in_campaign == scope]
    declared = (option for group in _groups() for option in group.options)
    return [option for option in declared if option.keyword in options and option.key.partition(".")[0] in names]


def applied(run: Plan, options: OptionValues) -> Plan:
    """Returns the sample run with the plug-ins' options applied. Raises UsageError."""
    return overridden(run, {keyword: options[keyword] for keyword in plugin_keywords("campaign") if keyword in options})


def with_keys(table: Document, run: Plan, options: Iterable[PluginOption], folder: Path | None = None) -> Document:
    """Returns a table of the plan, with the keys of these options set as they are in the `applied` run.

    `folder` is where the plan will be saved, if it is meant for the user to edit.
    """
    table = dict(table)
    for option in options:
        name, _, field = option.key.partition(".")
        value = keys.value_in(run.parts, name)
        if field:
            table[name] = table.get(name, {}) | {field: _as_data(msgspec.structs.asdict(value)[field])}
        else:
            table[name] = _as_data(value)
        for planning in planning_of(keys.owners([name])):
            table |= planning.as_written(run, folder)
    return table


def _as_data(value: object) -> object:
    """Goes through JSON, because `to_builtins` keeps tuples, which parsed TOML never has."""
    return msgspec.json.decode(msgspec.json.encode(value))
