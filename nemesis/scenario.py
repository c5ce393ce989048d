"""Defines what a scenario is, and how a plug-in adds some. `nemesis.scenarios` has those of the core."""

from __future__ import annotations

import enum
import random
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from onethrone.declarations.scenarios import ScenarioNames
from onethrone.extension import ExtensionPoint
from onethrone.nemesis.fault_types.interface import FaultSpec
from onethrone.nemesis.limits import Limits, within
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import Among, Context, Impossible, Primary, ScenarioScript, ScriptRules
from onethrone.nemesis.targets import TargetWords

ATTEMPTS_MAX = 5
"""How many times to generate a scenario before giving up on staying within `max_down`."""
_CLUSTER_TYPES = {
    Among.VOTERS: "servers that elect their own leader",
    Among.REPLICAS: "a primary with replicas",
    Among.OTHER: "another kind of election",
}


class ScenarioSign(enum.Enum):
    """Evidence that a scenario hit its target situation, found in the history before the next scenario starts.

    Subclasses list the signs, each with a clause that describes it.
    """

    @property
    def key(self) -> str:
        """The sign's name in a history, under which the checker looks up its test."""
        return self.name.lower().replace("_", "-")


class Scenario(NamedTuple):
    """A named function that writes a sequence of faults to a `ScenarioScript`.

    Attributes:
        name: The name in plans, schedules and reports.
        doc: One sentence that says what happens.
        write: The function. It raises `Impossible` if the run lacks something that it needs.
        shows: The signs that show, together with a verified fault, that the scenario hit its target situation.
        introduces: The fault types that the scenario exists for, which are not picked at random.
        lasts_long: Whether it takes tens of seconds, even with shortened timeouts.
        is_race: Whether a fault must land within a small part of a timeout, which is rare with shortened timeouts.
        among: The types of cluster that it is for.
        has_setting: For a scenario that tests a setting of a primary, returns whether that setting is on.
        is_essential: Whether it tests what the user set the run up for, so that campaigns pick it more often.
        may_overlap: Whether the generator may now and then let it overlap with the scenario before or after it.
        lacks: For a scenario that suits only some runs, returns what a run would need, or None if it suits.
        is_sequence: Whether it is pointless if `max_down` drops some of its faults.
    """

    name: str
    doc: str
    write: Callable[[ScenarioScript], None]
    shows: tuple[ScenarioSign, ...] = ()
    introduces: tuple[str, ...] = ()
    lasts_long: bool = False
    is_race: bool = False
    among: Among = Among.VOTERS
    has_setting: Callable[[Primary], bool] | None = None
    is_essential: bool = False
    may_overlap: bool = True
    lacks: Callable[[Context], str | None] | None = None
    is_sequence: bool = True

    def suits(self, context: Context) -> bool:
        """Returns True if the scenario is meant for this kind of run. It may still lack a fault type."""
        return self._unmet_need(context) is None

    def _unmet_need(self, context: Context) -> str | None:
        if self.lacks and (need := self.lacks(context)):
            return need
        if context.rules(ScriptRules).cluster_type(context) not in self.among:
            return " or ".join(text for among, text in _CLUSTER_TYPES.items() if among in self.among)
        if self.has_setting and not (context.primary and self.has_setting(context.primary)):
            return "the setting that it tests (docs/scenarios.md)"
        return None

    def generate(self, script: ScenarioScript) -> list[FaultSpec]:
        """Generates the scenario's faults, timed from its start. Raises Impossible if it cannot run here.

        A sequence is pointless with some steps missing, so the scenario must stay within `max_down` as a whole.
        """
        if need := self._unmet_need(script.context):
            raise Impossible(needs=need)
        for _ in range(ATTEMPTS_MAX):
            script.begin()
            self.write(script)
            faults = script.finish()
            if not self.is_sequence or _keeps_to_limit(faults, script.context):
                return faults
        raise Impossible(needs="a higher max_down")

    def why_not(self, context: Context) -> Impossible | None:
        """Returns an `Impossible` that says what the scenario lacks in this cluster, or None if it can run."""
        try:
            self.generate(ScenarioScript(random.Random(0), context))
        except Impossible as lack:
            return lack
        return None


def _keeps_to_limit(faults: list[FaultSpec], context: Context) -> bool:
    """Returns True if the faults stay within the context's `max_down`, whichever server is leader."""
    if context.max_down is None:
        return True
    end_s = max(fault.latest_s + (fault.for_s or 0) for fault in faults)
    schedule = Schedule.fault_phase_only(faults, servers=context.servers, end_s=end_s)
    _, refused = within(schedule, Limits(context.max_down), context.rules(ScriptRules).roles(context))
    return not refused


def scenario(
    *shows: ScenarioSign,
    introduces: tuple[str, ...] = (),
    lasts_long: bool = False,
    is_race: bool = False,
    among: Among = Among.VOTERS,
    has_setting: Callable[[Primary], bool] | None = None,
    is_essential: bool = False,
    may_overlap: bool = True,
    lacks: Callable[[Context], str | None] | None = None,
    is_sequence: bool = True,
) -> Callable[[Callable[[ScenarioScript], None]], Scenario]:
    """Returns a decorator that turns a function into a `Scenario`, with its name and its docstring's first line."""

    def define(write: Callable[[ScenarioScript], None]) -> Scenario:
        return Scenario(
            name=write.__name__.replace("_", "-"),
            doc=(write.__doc__ or "").partition("\n")[0],
            write=write,
            shows=shows,
            introduces=introduces,
            lasts_long=lasts_long,
            is_race=is_race,
            among=among,
            has_setting=has_setting,
            is_essential=is_essential,
            may_overlap=may_overlap and not (lasts_long or introduces),
            lacks=lacks,
            is_sequence=is_sequence and not introduces,
        )

    return define


def scenarios_in(namespace: Mapping[str, object]) -> dict[str, Scenario]:
    """Returns the scenarios that a module has defined so far by name, in order. Pass its `globals()`."""
    found = [value for value in namespace.values() if isinstance(value, Scenario)]
    return {each.name: each for each in found if each.write.__module__ == namespace["__name__"]}


class ScenarioSet(TargetWords):
    """The scenarios and target words of a plug-in. Runs that use the plug-in mix them with the core's.

    To also change how a run's schedule is generated, derive from `harness.plan.schedule_rules.ScheduleExtension`.
    """

    scenarios: Mapping[str, Scenario] = {}
    """The scenarios by name."""
    scenarios_after = ""
    """The scenario after which they are listed. Default: at the end. Changing this changes each seed's schedule."""
    live_scenarios: tuple[Scenario, ...] = ()
    """The scenarios that suit a live cluster's random faults, because they are short and wait for no event."""


SCENARIO_SETS: ExtensionPoint[ScenarioNames[ScenarioSet]] = ExtensionPoint("scenarios")


def scenario_sets(plugins: Collection[str]) -> list[ScenarioSet]:
    """Loads the scenario sets of these plug-ins."""
    return [names.load() for names in SCENARIO_SETS.of(plugins)]
