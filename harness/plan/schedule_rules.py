"""Translates a plan and its system into the terms of the schedule generator, with the help of the run's plug-ins.

The kind of election supplies the rules: `rules_of(system).schedules(plan).generate(capabilities, run_value)`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import RunOp
from onethrone.harness.plan import generated_schedule
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schedule_weaknesses import weaknesses_of
from onethrone.harness.plan.schema import Plan, RoleSource, events_of, plugins_of, time_limit_s
from onethrone.harness.systems.interface import ServerSpec, System
from onethrone.nemesis import generator
from onethrone.nemesis.dns_rounds import DNS
from onethrone.nemesis.faults import fault_types_of
from onethrone.nemesis.member_rounds import MembershipOptions
from onethrone.nemesis.scenario import scenario_sets
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import Context

HostBackends = Mapping[str, Collection[str]]
"""The names of each host's available fault back ends."""


class ScheduleExtension(RoleSource):
    """A `ScenarioSet` that also changes how the schedule of a run is made. The defaults change nothing.

    A run uses a plug-in as soon as it names one of its fault types or scenarios. So each method has to check that the
    plan really has the plug-in's feature.
    """

    def client_hosts(self, plan: Plan) -> tuple[str, ...]:
        """Returns the hosts on which the plug-in runs clients that find the cluster by DNS name."""
        return ()

    def fault_types(self, plan: Plan, system: System, usual: UsualFaults) -> UsualFaults:
        """Returns which fault types the run uses, given the core's choice."""
        return usual

    def context(self, plan: Plan, system: System, run: RunOp, context: Context) -> Context:
        """Returns the generator's context, usually with an added `RunEnvironment`."""
        return context

    def opening_slack(self, plan: Plan, system: System) -> int | None:
        """If the run should end after its opening scenarios, returns how many times its time limit they may take."""
        return None

    def opening_s(self, plan: Plan, system: System) -> float | None:
        """Returns how long the opening scenarios usually take, if that is not the run's time limit."""
        return None

    def adapt_written(self, plan: Plan, schedule: Schedule) -> Schedule:
        """Returns the schedule to run in place of one that was read from a file."""
        return schedule


class UsualFaults(NamedTuple):
    """The fault types of a generated schedule.

    Attributes:
        random: Those to pick at random, unless the user chose fault types.
        supporting: Those that scenarios may also use to set up a situation, unless the user chose fault types.
        unsupported: Those that must not be used in any case.
    """

    random: tuple[str, ...]
    supporting: tuple[str, ...]
    unsupported: frozenset[str]


class ScheduleRules:
    """How schedules are generated and reviewed for one plan. These defaults are for an election among servers."""

    def __init__(self, plan: Plan, system: System) -> None:
        self.plan, self.system, self.profile = plan, system, system.profile()
        self.plugins = plugins_of(plan, system)

    @property
    def time_unit_s(self) -> float:
        """The timeout to which a schedule is stretched (`Schedule.time_unit_s`), or 0 if its times stay fixed."""
        return 0.0

    def usual_fault_types(self, has_spares: bool = False, backends: Collection[str] = ()) -> list[str]:
        """Returns the fault types to inject if the user chooses none, on hosts that have these back ends."""
        in_campaign = bool(self.plan.nemesis.campaign_faults)
        return generated_schedule.usual_fault_types(self.profile, has_spares, backends, self.plugins, in_campaign)

    def generate(self, capabilities: HostBackends, run: Mapping[str, Any]) -> Schedule:
        """Generates a schedule from the plan's seed. `run` is the value of the `run` op. Raises ScheduleError.

        The caller removes any faults that still exceed the plan's limits.
        """
        nemesis, slack = self.plan.nemesis, _opening_slack(self.plan, self.system)
        return generated_schedule.generate(
            run,
            self.context(capabilities, run),
            time_limit_s(self.plan, self.system) * (slack or 1),
            only_opening=slack is not None,
            chosen=nemesis.scenarios or (),
            chosen_fault_types=nemesis.faults,
            isolate_leader=False if nemesis.never else None,  # isolating a server takes rules on every host
        )

    def context(self, capabilities: HostBackends, run: Mapping[str, Any]) -> Context:
        """Returns what the generator needs to know. Raises ScheduleError if a chosen fault type is unavailable."""
        plan, system = self.plan, self.system
        random, supporting = self._fault_types(capabilities)
        context = generated_schedule.context(run, self.profile.timing, random)._replace(
            supporting=supporting,
            events=tuple(events_of(plan, system)),
            changes=_possible_changes(system.server(next(iter(capabilities))), plan.hosts.spares or 0),
            max_down=plan.nemesis.max_down,
            is_idle=plan.workload.load == "idle",
            set_aside=plan.nemesis.set_aside or (),
            plugins=self.plugins,
        )
        return self.extend_context(context, run)

    def extend_context(self, context: Context, run: Mapping[str, Any]) -> Context:
        """Applies each plug-in's `ScheduleExtension.context`. A subclass that replaces `context` must call it."""
        for extension in schedule_extensions(self.plugins):
            context = extension.context(self.plan, self.system, parse_run(run), context)
        return context

    def extend_fault_types(self, usual: UsualFaults) -> UsualFaults:
        """Applies each plug-in's `ScheduleExtension.fault_types`. A subclass that replaces `context` must call it."""
        for extension in schedule_extensions(self.plugins):
            usual = extension.fault_types(self.plan, self.system, usual)
        return usual

    def _fault_types(self, capabilities: HostBackends) -> tuple[list[str], list[str]]:
        """Returns the random and the supporting fault types. Every host must support them, since any may lead."""
        plan, system = self.plan, self.system
        common = set.intersection(*map(set, capabilities.values()))
        generator.check_fault_types(plan.nemesis.faults, common)
        usual = UsualFaults(
            tuple(self.usual_fault_types(bool(plan.hosts.spares), common)),
            platform_traits(plan).supporting_fault_types,
            frozenset(name for host in capabilities for name in system.server(host).unsupported_faults),
        )
        usual = self.extend_fault_types(usual)
        if plan.nemesis.faults:
            usual = usual._replace(random=plan.nemesis.faults, supporting=())
        if set_aside := set(usual.random).intersection(plan.nemesis.set_aside or ()):
            random_types = tuple(name for name in usual.random if name not in set_aside)
            usual = usual._replace(random=random_types, supporting=(*usual.supporting, *set_aside))
        possible = [
            name
            for name, fault_type in fault_types_of(self.plugins).items()
            if fault_type.works_with(common) and name not in usual.unsupported
        ]
        # In the registry's order, so that the order in --faults does not change these lists.
        random = [name for name in possible if name in usual.random]
        return random, [name for name in possible if name in usual.supporting]

    def weaknesses(self, schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
        """Yields a warning for each part of a written schedule that cannot test anything, such as a short fault."""
        return weaknesses_of(self.profile, schedule, run)

    def describe_untried(self, generated: Schedule) -> str | None:
        """Returns a warning if the schedule has only DNS faults, which test little by themselves, or else None."""
        if {fault.type for fault in generated.faults} != {DNS}:
            return None
        return (
            f"{DNS} faults alone test little, because open connections keep working; add kill or partition to --faults"
        )


def schedule_extensions(plugins: Collection[str]) -> list[ScheduleExtension]:
    """Loads the extensions of these plug-ins."""
    return [each for each in scenario_sets(plugins) if isinstance(each, ScheduleExtension)]


def time_slack(plan: Plan, system: System) -> int:
    """Returns how many times longer a generated schedule's limit is than the plan's time limit."""
    return _opening_slack(plan, system) or 1


def usual_length_s(plan: Plan, system: System) -> float | None:
    """Returns the likely length of a generated schedule that should end well before its limit, or else None."""
    if plan.nemesis.schedule or (slack := _opening_slack(plan, system)) is None:
        return None
    limit_s = time_limit_s(plan, system)
    lengths_s = (extension.opening_s(plan, system) for extension in schedule_extensions(plugins_of(plan, system)))
    usual_s = max(filter(None, lengths_s), default=limit_s)
    return usual_s if usual_s < slack * limit_s else None


def _opening_slack(plan: Plan, system: System) -> int | None:
    slacks = (extension.opening_slack(plan, system) for extension in schedule_extensions(plugins_of(plan, system)))
    return max(filter(None, slacks), default=None)


def _possible_changes(server: ServerSpec, spares: int) -> MembershipOptions:
    """Returns which membership changes the generator may use for this server and number of spare hosts."""
    if (rules := server.membership) is None:
        return MembershipOptions()
    return MembershipOptions(spares, rules.same_host, rules.settle_s, rules.removes_leader or bool(server.step_down))
