"""How plug-ins take part in turning options into a plan (`Planning.steps`). `harness.runs.options` leads."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from onethrone.declarations.options import OptionGroup, PluginOption
from onethrone.declarations.planning import Planning
from onethrone.extension import ExtensionPoint
from onethrone.harness import Message, Option, Text, UsageError
from onethrone.harness.plan import keys, system_inputs
from onethrone.harness.plan.keys import HasParts
from onethrone.harness.plan.model import Plan, named_plugins
from onethrone.harness.plan.options import OPTION_GROUPS, OptionValues, plugins_reading
from onethrone.harness.plan.settings import assignments_in
from onethrone.harness.systems import notation, registry
from onethrone.harness.util.terminal.progress import Progress


@dataclass(frozen=True)
class PlanRequest:
    """What the user has asked for.

    Attributes:
        options: The options that were given, by keyword. For `OptionSteps.finished`, `system` is always a string, and
            `settings` a list of KEY=VALUE.
        resources: Holds temporary files until the run ends.
        progress: Where a slow step says what it is doing.
        dry_run: True if nothing may be started or changed.
        plan_file: The plan that the options override, if there is one.
    """

    options: OptionValues
    resources: ExitStack
    progress: Progress
    dry_run: bool = False
    plan_file: Path | None = None


class OptionSteps:
    """A plug-in's steps from options to a plan, in the order in which they happen. Override what you need.

    They are called if one of the plug-in's options is given, or if the plan names the plug-in. All may raise
    UsageError.
    """

    def with_system(self, options: OptionValues, resources: ExitStack) -> tuple[OptionValues, list[Text]]:
        """Returns the options with those that describe a system replaced by `system`, and notices for the user."""
        return options, []

    def complete_file(self, system: notation.SystemSpec, request: PlanRequest) -> str | None:
        """Returns a temporary, complete file to use instead of the system's own file, or None to keep that one."""
        return None

    def takes_uploads(self, options: OptionValues) -> bool:
        """Returns True if --upload is meant for the plug-in. Otherwise it supplies what a pack left out."""
        return False

    def with_hosts(self, plan: Plan, request: PlanRequest) -> Plan:
        """Returns the plan with the hosts that only the plug-in can determine. Most options are not yet applied."""
        return plan

    def completed(self, plan: Plan, options: OptionValues) -> Plan:
        """Returns the plan with the defaults that depend on its system and settings. It is validated next."""
        return plan

    def with_consent(self, plan: Plan, options: OptionValues) -> Plan:
        """Returns the plan with the permissions that the options give, or raises UsageError if one is missing.

        A platform that provides the hosts must check its consent here. A dry run skips this step.
        """
        return plan

    def finished(self, plan: Plan, request: PlanRequest) -> tuple[Plan, list[Text]]:
        """Returns the valid plan with any last change, and notices about what may surprise the user."""
        return plan, []

    def try_speedup(self, plan: Plan, *, needs_proof: bool) -> str | None:
        """Returns why the system cannot run with the plan's speedup after all, or None. It may start the system.

        `needs_proof` is False if the user asked for the speedup, and so gets the benefit of any doubt.
        """
        return None


PLANNING: ExtensionPoint[Planning[object, OptionSteps, object, object, object]] = ExtensionPoint("planning")


def _load(plugins: Iterable[str]) -> list[OptionSteps]:
    return [planning.steps() for planning in PLANNING.of(plugins) if planning.steps]


def steps_for(options: OptionValues, plan: Plan | None = None, plan_file: Path | None = None) -> list[OptionSteps]:
    """Returns the steps of the plug-ins that the options, the plan, or the files next to it call for."""
    plugins = list(plugins_reading(options))
    if plan:
        plugins += named_plugins(plan)
    for plugin, planning in PLANNING.installed():
        if plan_file and planning.file and (plan_file.parent / planning.file).is_file():
            plugins.append(plugin)
    return _load(plugins)


def with_system(options: OptionValues, resources: ExitStack) -> tuple[OptionValues, list[Text]]:
    """Applies each `OptionSteps.with_system`."""
    notices: list[Text] = []
    for steps in steps_for(options):
        options, more = steps.with_system(options, resources)
        notices += more
    return options, notices


def prepared_system(system: str, request: PlanRequest) -> str:
    """Returns a value of --system with each folder or incomplete file replaced by a complete system file.

    Unless this is a dry run, a plug-in may boot the system once. Raises UsageError, and HarnessError if that fails.
    """

    def complete(spec: notation.SystemSpec) -> str:
        changes = [change for change in (*spec.settings, *assignments_in(request.options)) if "=" in change]
        nested = system_inputs.nested_in(registry.absolute(spec.name, Path()), notation.settings_table(changes))
        for steps in _load(plugin for one in (spec, *nested) for plugin in registry.plugins_of(one.name)):
            if file := steps.complete_file(spec, request):
                return file
        return spec.name

    return notation.with_files_of(registry.file_in_folder(system), complete)


def with_hosts(plan: Plan, request: PlanRequest) -> Plan:
    """Applies each `OptionSteps.with_hosts`. Unless this is a dry run, that may start the system once."""
    for steps in steps_for(request.options, plan):
        plan = steps.with_hosts(plan, request)
    return plan


def completed(plan: Plan, options: OptionValues) -> Plan:
    """Applies each `OptionSteps.completed`."""
    for steps in steps_for(options, plan):
        plan = steps.completed(plan, options)
    return plan


def finished(plan: Plan, request: PlanRequest) -> tuple[Plan, list[Text]]:
    """Applies each `OptionSteps.finished`, and adds a notice for each option that has no effect."""
    notices: list[Text] = [
        Message(Option(option.keyword), f" has no effect without a plan that has a [{option.needs_table}] table")
        for _, option in _unused(plan, request.options)
    ]
    for steps in steps_for(request.options, plan, request.plan_file):
        plan, more = steps.finished(plan, request)
        notices += more
    return plan, notices


def try_speedup(plan: Plan, *, needs_proof: bool) -> str | None:
    """Returns the first reason of any `OptionSteps.try_speedup`, or None."""
    return next(filter(None, (steps.try_speedup(plan, needs_proof=needs_proof) for steps in steps_for({}, plan))), None)


def require_speedup(plan: Plan) -> None:
    """Raises UsageError if a trial shows that the system does not follow the speedup that the user asked for."""
    if why := try_speedup(plan, needs_proof=False):
        raise UsageError(why, where=Option("speedup"), remedy="Use a speedup of 1.")


def refuse_unused(plan: HasParts, options: OptionValues) -> None:
    """Raises UsageError for an option whose table the plan lacks, since the user meant to test something else."""
    for group, option in _unused(plan, options):
        message = f"{Option(option.keyword)} needs a plan with a [{option.needs_table}] table"
        raise UsageError(message, remedy=f"See {group.guide}.")


def _unused(plan: HasParts, options: OptionValues) -> Iterator[tuple[OptionGroup, PluginOption]]:
    tables = keys.values_in(plan.parts)
    for _, group in OPTION_GROUPS.installed():
        for option in group.options:
            if options.get(option.keyword) and option.needs_table and option.needs_table not in tables:
                yield group, option
