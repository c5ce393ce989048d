"""The faults that a live cluster can be asked for, and the storms that it can draw.

A scheduled run knows its faults before it starts a server.  A live cluster does not.  Most kinds need no preparation,
and are always there.  Those that change how a server starts (a library for its clock, a disk of its own) have to be
announced in the plan's `faults`.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from onethrone.harness import UsageError
from onethrone.harness.plan.schema import Plan, host_names, hosts_of_services, roles_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.systems.services import WithServices
from onethrone.nemesis import SEED_MAX, generator, scenarios, target_lists
from onethrone.nemesis.fault_types.backends import CLIENTS
from onethrone.nemesis.fault_types.interface import ENDLESS_S
from onethrone.nemesis.fault_types.members import MembershipFaultType
from onethrone.nemesis.fault_types.new_address import LATE_S
from onethrone.nemesis.faults import (
    BACKENDS,
    CONVERGED,
    FAULT_TYPES,
    Fault,
    FaultError,
    check,
    conflicts,
    fault_type_hint,
)
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.recording import Recording
from onethrone.nemesis.schedule import SERVERS_MIN, Schedule
from onethrone.nemesis.targets import REPORTER, SPARE, TARGETS, ClusterView

UNANNOUNCED = "this fault type must be set up before the servers start"
WORDS = tuple(word for word in TARGETS if word != REPORTER)
TURN = 4
"""The default time for each server in a fault of several parts, as a multiple of the system's `detect_s`."""


def _announced(fault_types: Collection[str], capabilities: Mapping[str, str]) -> dict[str, str]:
    """A host's capabilities, less those that need a preparation, and that it uses for none of these kinds."""
    used = {FAULT_TYPES[fault_type].backend_on(capabilities) for fault_type in fault_types if fault_type in FAULT_TYPES}
    unprepared = {name for name, backend in BACKENDS.items() if backend.is_prepared and backend not in used}
    return {name: why or (UNANNOUNCED if name in unprepared else "") for name, why in capabilities.items()}


_LIVE_SCENARIOS = tuple(
    name
    for name, each in scenarios.SCENARIOS.items()
    if each.introduces or each in (scenarios.random_faults, scenarios.failover, *generator.PRIMARY_BASIC)
)
"""A test may end its storm at any instant, and has clients of its own.  So it gets no long or triggered sequences."""


class LiveFaults:
    """What this system can do on these hosts.

    Attributes:
        schedule: A schedule without faults, which has conditions.
        capabilities: Those of the hosts, less the ones that need a preparation that nobody asked for.
        prepare: Puts on the hosts what these faults need.  Raises UsageError and HostError.
    """

    def __init__(self, plan: Plan, system: System, ensemble: Ensemble, capabilities: run_schedule.Capabilities) -> None:
        """Raises UsageError if no host can do a kind that the plan announces."""
        self.plan = plan
        self.profile = profile = system.profile()
        self.prepare: Callable[[Sequence[Fault]], None] = lambda faults: None
        self._system = system
        self._ensemble = ensemble
        self._hosts = host_names(plan)
        self._roles = roles_of(plan, system)
        self._whole = WithServices(system, self._roles.services)
        self.capabilities = {host: _announced(plan.nemesis.faults, own) for host, own in capabilities.items()}
        if plan.workload.custom_client:
            for own in self.capabilities.values():
                own[CLIENTS.name] = "a custom workload runs in the test process, where the controller cannot control it"
        lease_s = profile.lease_time_s
        servers = max(len(self._hosts) - len(ensemble.observers), 0 if lease_s or profile.replication else SERVERS_MIN)
        empty = replace(
            Schedule.fault_phase_only(servers=servers, seed=plan.seed), until=CONVERGED, lease_time_s=lease_s
        )
        self.schedule = Recording(empty).schedule(0.0)
        self.check_fault_types(plan.nemesis.faults)

    def request(
        self, fault_type: str, targets: Sequence[str], shape: str, params: Mapping[str, Any], for_s: float | None
    ) -> Fault:
        """A valid fault, with the usual values for what was left out.  Raises UsageError.

        Its `for_s` is None if it lasts until it is stopped.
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
        if for_s is None and params.get(LATE_S):  # the server starts at once, and has to in a repeat, too
            params = {**params, LATE_S: ENDLESS_S}
        fault = Fault(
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
        if text not in WORDS:
            example = FAULT_TYPES[fault_type].usual_targets
            raise UsageError(
                f"a {fault_type} is a sequence of faults, each of which picks its own servers",
                remedy=f"Omit the targets, or pass one symbolic target, such as {example!r}.",
            )
        return fault

    def check_hosts(self, fault_type: str, hosts: Collection[str], earlier_fault_types: Collection[str] = ()) -> None:
        """Raises UsageError unless these hosts can do a fault of this kind, after faults of those kinds."""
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
        if together := conflicts({fault_type, *earlier_fault_types, *self.plan.nemesis.faults}):
            raise UsageError("\n".join(together))

    def check_members(self, fault: Fault, view: ClusterView) -> None:
        """Raises UsageError if the fault is impossible with the members of this instant."""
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
        """The rounds of the storm with this number, from time 0 on, without recovery phases.  Raises UsageError.

        `damaged` is the id of a fault by which an earlier storm has changed a server's data.
        """
        plan = self.plan.replace(
            seed=random.Random(f"storm {self.plan.seed} {number}").randrange(SEED_MAX),
            nemesis=replace(
                self.plan.nemesis, faults=tuple(fault_types) or self.plan.nemesis.faults, scenarios=_LIVE_SCENARIOS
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
        return self.alone(generator.numbered(moved, f"s{number}f", damaged))

    def alone(self, faults: tuple[Fault, ...]) -> Schedule:
        """A schedule that ends with the last of these faults."""
        end_s = max(part.at_s + (part.for_s or 0.0) for fault in faults for part in self.parts(fault))
        return Schedule.fault_phase_only(faults, servers=self.schedule.servers, end_s=end_s, seed=self.plan.seed)

    def parts(self, fault: Fault) -> Sequence[Fault]:
        return FAULT_TYPES[fault.type].parts(fault, self.schedule.servers)

    def _several_parts_s(self) -> float:
        turn_s = max(
            TURN * self.profile.timing.detect_s, 2 * self.profile.timing.restart_s, 2 * self.schedule.lease_time_s
        )
        return round(self.schedule.servers * turn_s, 3)

    def _target(self, target: str) -> str:
        hosts = self._roles.hosts
        if target in WORDS and target not in self.plan.hosts.names:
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
                remedy=f"The hosts are {join_names(list(hosts))}. The targets are: {', '.join(WORDS)}.",
            )
        return target_lists.name_of(target)

    def _refusal(self, fault_type: str, host: str) -> str:
        lacking = FAULT_TYPES[fault_type].why_not(self.capabilities[host])
        return self._whole.server(host).unsupported_faults.get(fault_type) or lacking

    def check_fault_types(self, fault_types: Collection[str], earlier_fault_types: Collection[str] = ()) -> None:
        """Raises UsageError unless some host can do each of these kinds, after faults of those kinds."""
        self._check_names(fault_types)
        for fault_type in fault_types:
            if all(self._refusal(fault_type, host) for host in self._hosts):
                self.check_hosts(fault_type, self._hosts)
            self.check_hosts(fault_type, (), [*fault_types, *earlier_fault_types])

    def _check_names(self, fault_types: Collection[str]) -> None:
        for fault_type in fault_types:
            if fault_type not in FAULT_TYPES:
                raise UsageError(f"unknown fault type {fault_type!r}{fault_type_hint(fault_type)}")
