"""Validates the faults that a test requests from a live cluster, and generates random faults for it.

A scheduled run knows its faults before it starts a server, but a live cluster does not. Most fault types need no
preparation, and are always available. Those that change how a server starts (such as a preloaded clock library or a
separate disk) must be declared in the plan's `faults`.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from onethrone.harness import UsageError
from onethrone.harness.plan.checks import power_capabilities
from onethrone.harness.plan.schema import Plan, host_names, hosts_of_services, plugins_of, roles_of
from onethrone.harness.runs.activity import rules_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.systems.services import WithServices
from onethrone.nemesis import SEED_MAX, generator, scenarios, target_lists
from onethrone.nemesis.extensions import plugins_naming
from onethrone.nemesis.fault_types.backends import CLIENTS
from onethrone.nemesis.fault_types.interface import ENDLESS_S
from onethrone.nemesis.fault_types.members import MembershipFaultType
from onethrone.nemesis.fault_types.new_address import LATE_S
from onethrone.nemesis.faults import (
    CONVERGED,
    FAULT_TYPES,
    FaultError,
    FaultSpec,
    backends_of,
    check,
    conflicts,
    fault_type_hint,
    standalone_plugins,
)
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.recording import Recording
from onethrone.nemesis.scenario import scenario_sets
from onethrone.nemesis.schedule import SERVERS_MIN, Schedule
from onethrone.nemesis.targets import REPORTER, SPARE, TARGETS, ClusterView

UNANNOUNCED = "this fault type must be set up before the servers start"
TURN = 4
"""The default time per server in a multi-part fault, as a multiple of the system's `detect_s`."""


def _announced(
    fault_types: Collection[str], capabilities: Mapping[str, str], plugins: Collection[str]
) -> dict[str, str]:
    """Returns a host's capabilities, with a back end marked unavailable if it needs setup that no `fault_types` use."""
    used = {FAULT_TYPES[fault_type].backend_on(capabilities) for fault_type in fault_types if fault_type in FAULT_TYPES}
    unprepared = {name for name, backend in backends_of(plugins).items() if backend.is_prepared and backend not in used}
    return {name: why or (UNANNOUNCED if name in unprepared else "") for name, why in capabilities.items()}


def _live_scenarios(plugins: Collection[str]) -> tuple[str, ...]:
    """Returns the scenarios that a live cluster's random faults may use.

    Long and triggered scenarios are excluded, because a test may stop the faults at any moment and has its own clients.
    """
    suitable = [scenarios.random_faults, scenarios.failover, *generator.PRIMARY_BASIC]
    suitable += [each for added in scenario_sets(plugins) for each in added.live_scenarios]
    return tuple(name for name, each in scenarios.scenarios_of(plugins).items() if each.introduces or each in suitable)


def _is_symbolic(target: str) -> bool:
    """Returns True for a target word that a test may use, such as "leader"."""
    return target in TARGETS and target != REPORTER


class LiveFaults:
    """Validates and generates the faults that a live cluster of this system can get on these hosts.

    Attributes:
        schedule: A schedule without faults, which waits for convergence between steps.
        capabilities: The hosts' capabilities, without those that need setup that was not requested.
        fault_plugins: The plug-ins whose fault types the test may ask for. The hosts need their code.
        prepare: A callback that installs what the given faults need on the hosts. Raises UsageError and HostError.
    """

    def __init__(self, plan: Plan, system: System, ensemble: Ensemble, capabilities: run_schedule.Capabilities) -> None:
        """Raises UsageError if no host supports a fault type that the plan declares."""
        self.plan = plan
        self.profile = profile = system.profile()
        self.prepare: Callable[[Sequence[FaultSpec]], None] = lambda faults: None
        self._system = system
        self._plugins = plugins_of(plan, system)
        self.fault_plugins = {*self._plugins, *standalone_plugins()}
        self._ensemble = ensemble
        self._hosts = host_names(plan)
        self._roles = roles_of(plan, system)
        self._whole = WithServices(system, self._roles.services, self.fault_plugins)
        self.capabilities = {
            host: _announced(plan.nemesis.faults, own, self._plugins) for host, own in capabilities.items()
        }
        if plan.workload.custom_client:
            for own in self.capabilities.values():
                own[CLIENTS.name] = "a custom workload runs in the test process, where the controller cannot control it"
        unit_s = rules_of(system).schedules(plan).time_unit_s
        learners = {*ensemble.observers, *profile.roles.learners}
        servers = max(len(self._hosts) - len(learners), 0 if unit_s or profile.replication else SERVERS_MIN)
        empty = replace(Schedule.fault_phase_only(servers=servers, seed=plan.seed), until=CONVERGED, time_unit_s=unit_s)
        self.schedule = Recording(empty).schedule(0.0)
        self.check_fault_types(plan.nemesis.faults)

    def request(
        self, fault_type: str, targets: Sequence[str], shape: str, params: Mapping[str, Any], for_s: float | None
    ) -> FaultSpec:
        """Builds and validates a Fault from a test's request, filling in defaults. Raises UsageError.

        The fault's `for_s` is None if it lasts until it is stopped.
        """
        self._check_names([fault_type])
        text = ", ".join(map(self._target, targets)) or FAULT_TYPES[fault_type].usual_targets
        if FAULT_TYPES[fault_type].shaped and text and not shape:
            shape = "isolate" if len(targets) == 1 and target_lists.one_each(target_lists.parse(text)) else "split"
            shape = "isolate" if text == "all" or set(targets) >= set(self._hosts) else shape
        if params.get("copy_at_s"):
            raise UsageError(
                "a live cluster keeps only one copy of its data, taken at startup",
                where=f"{fault_type}: copy_at_s",
                remedy="Omit copy_at_s, or use a schedule.",
            )
        if for_s is None and params.get(LATE_S):  # the server starts at once, and must do so in a rerun too
            params = {**params, LATE_S: ENDLESS_S}
        fault = FaultSpec(
            "f0", fault_type, 0.0, self._several_parts_s() if for_s is None else for_s, text, shape, dict(params)
        )
        try:
            check(fault)
        except FaultError as error:
            raise UsageError(str(error), where=f"{fault_type}: {error.field.removeprefix('params.')}") from None
        if why := run_schedule.why_no_change(self.plan, self._system, fault):
            raise UsageError(why, where=fault_type)
        for mistake in run_schedule.missing_roles(self.plan, self._system, replace(self.schedule, faults=(fault,))):
            raise UsageError(mistake.message, where=fault_type)
        if len(FAULT_TYPES[fault_type].parts(fault, self.schedule.servers)) == 1:
            return replace(fault, for_s=for_s)
        if not _is_symbolic(text):
            example = FAULT_TYPES[fault_type].usual_targets
            raise UsageError(
                f"a {fault_type} is a sequence of faults, each of which picks its own servers",
                remedy=f"Omit the targets, or pass one symbolic target, such as {example!r}.",
            )
        return fault

    def check_hosts(self, fault_type: str, hosts: Collection[str], earlier_fault_types: Collection[str] = ()) -> None:
        """Raises UsageError if one of `hosts` does not support the fault type, or it conflicts with an earlier type."""
        by_reason: dict[str, list[str]] = {}
        for host in hosts:
            if reason := self._refusal(fault_type, host):
                by_reason.setdefault(UNANNOUNCED if UNANNOUNCED in reason else reason, []).append(host)
        if by_reason:
            announce = f"Declare it when you create the cluster: faults={[*self.plan.nemesis.faults, fault_type]}."
            raise UsageError(
                "\n".join(
                    f"cannot inject {fault_type} on {join_names(names)}: {why}" for why, names in by_reason.items()
                ),
                remedy=announce if list(by_reason) == [UNANNOUNCED] else "",
            )
        fault_types = {fault_type, *earlier_fault_types, *self.plan.nemesis.faults}
        if together := conflicts(fault_types, power_capabilities(self.plan)):
            raise UsageError("\n".join(together))

    def check_members(self, fault: FaultSpec, view: ClusterView) -> None:
        """Raises UsageError if the fault is impossible with the current membership."""
        if not isinstance(fault_type := FAULT_TYPES[fault.type], MembershipFaultType):
            names = target_lists.names(fault.targets) if fault_type.effect in ("down", "paused") else ()
            if any(name == SPARE or target_lists.host_of(name) in view.spares for name in names):
                raise UsageError(
                    "a spare host has no server yet", where=fault.type, remedy="Add the host to the cluster first."
                )
            return
        if (rules := self._system.server(self._hosts[0]).membership) and not rules.enabled:
            remedy = "Pass spares= when you create the cluster. If you only remove servers, spares=0 is enough."
            raise UsageError(
                f"{self.profile.name} was started with a fixed membership", where=fault.type, remedy=remedy
            )
        if fault_type.takes_spare(fault) and not view.spares:
            remedy = f"Create the cluster with more spares: spares={len(self._ensemble.spares) + 1}."
            raise UsageError(f"{fault.type} needs a spare host, and none is left", remedy=remedy)
        host = target_lists.host_of(fault.targets)
        if host in view.hosts and (host in view.servers) != fault_type.removes:
            raise UsageError(
                f"{host} is {'not a member' if fault_type.removes else 'already a member'}", where=fault.type
            )

    def random_schedule(self, fault_types: Collection[str], number: int, damaged: str = "") -> Schedule:
        """Generates a schedule of random faults that starts at time 0 and has no recovery phases. Raises UsageError.

        It also prepares the hosts for these faults.

        Args:
            number: Counts the random schedules of this cluster. It determines the seed and the fault IDs.
            damaged: The ID of an earlier random fault that has changed a server's data, if any.
        """
        plan = self.plan.replace(
            seed=random.Random(f"storm {self.plan.seed} {number}").randrange(SEED_MAX),
            nemesis=replace(
                self.plan.nemesis,
                faults=tuple(fault_types) or self.plan.nemesis.faults,
                scenarios=_live_scenarios(self._plugins),
            ),
            time=replace(self.plan.time, limit_s=0.0),
        )
        generated = run_schedule.choose(plan, self._system, self._ensemble, self.capabilities, None).schedule
        faults = [fault for fault in generated.faults if fault.for_s is not None and fault.when is None]
        if not faults:
            raise UsageError(
                "cannot generate random faults of these types for this cluster", remedy="Choose other fault types."
            )
        self.prepare(faults)
        moved = (replace(fault, at_s=round(fault.at_s - faults[0].at_s, 3)) for fault in faults)
        return self.schedule_of(generator.numbered(moved, f"s{number}f", damaged))

    def schedule_of(self, faults: tuple[FaultSpec, ...]) -> Schedule:
        """Returns a schedule that has only these faults, and ends when the last of them ends."""
        end_s = max(part.at_s + (part.for_s or 0.0) for fault in faults for part in self.parts(fault))
        return Schedule.fault_phase_only(faults, servers=self.schedule.servers, end_s=end_s, seed=self.plan.seed)

    def parts(self, fault: FaultSpec) -> Sequence[FaultSpec]:
        """Returns the steps of a multi-part fault, such as a rolling restart. A simple fault has one part."""
        return FAULT_TYPES[fault.type].parts(fault, self.schedule.servers)

    def _several_parts_s(self) -> float:
        """Returns the default duration in seconds of a multi-part fault, long enough to visit every server."""
        turn_s = max(
            TURN * self.profile.timing.detect_s, 2 * self.profile.timing.restart_s, 2 * self.schedule.time_unit_s
        )
        return round(self.schedule.servers * turn_s, 3)

    def _target(self, target: str) -> str:
        """Converts a host, service or symbolic target to its spelling in a schedule.

        Raises UsageError if the target is unknown, or is excluded from all faults.
        """
        hosts = self._roles.hosts
        if _is_symbolic(target) and target not in self.plan.hosts.names:
            return target
        target = target.removeprefix(target_lists.HOST_PREFIX)
        target = target if target in hosts else hosts_of_services(self.plan).get(target, target)
        if target in self.plan.nemesis.never:
            raise UsageError(
                f"{target} is excluded from all faults", remedy="Choose another host, or remove this one from `never`."
            )
        if target not in hosts:
            raise UsageError(
                f"unknown host or target {target!r}",
                remedy=f"The hosts are {join_names(list(hosts))}. "
                f"The targets are: {', '.join(filter(_is_symbolic, TARGETS))}.",
            )
        return target_lists.name_of(target)

    def _refusal(self, fault_type: str, host: str) -> str | None:
        """Returns why the host or its server does not support the fault type, or None if both do."""
        lacking = FAULT_TYPES[fault_type].why_not(self.capabilities[host])
        return self._whole.server(host).unsupported_faults.get(fault_type) or lacking or None

    def check_fault_types(self, fault_types: Collection[str], earlier_fault_types: Collection[str] = ()) -> None:
        """Raises UsageError if a fault type is unknown, is unsupported on all hosts, or conflicts with another type."""
        self._check_names(fault_types)
        for fault_type in fault_types:
            if all(self._refusal(fault_type, host) for host in self._hosts):
                self.check_hosts(fault_type, self._hosts)
            self.check_hosts(fault_type, (), [*fault_types, *earlier_fault_types])

    def _check_names(self, fault_types: Collection[str]) -> None:
        """Raises UsageError if one of the names is not a known fault type."""
        for fault_type in fault_types:
            if fault_type not in FAULT_TYPES:
                raise UsageError(f"unknown fault type {fault_type!r}{fault_type_hint(fault_type)}")
            if unused := plugins_naming([fault_type]).difference(self.fault_plugins):
                # The hosts lack its code, and the history would not name it.
                raise UsageError(
                    f"{fault_type} belongs to the plug-in {min(unused)!r}, which this cluster does not use",
                    remedy=f"Declare it when you create the cluster: faults={[*self.plan.nemesis.faults, fault_type]}.",
                )
