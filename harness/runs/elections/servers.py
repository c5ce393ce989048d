"""The rules of a run whose servers elect a leader among themselves."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.live.watch import PAST_DEADLINE, ConvergenceWatch, longest_clock_ns
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import plural
from onethrone.harness.plan import generated_schedule
from onethrone.harness.plan.schema import (
    Plan,
    events_of,
    is_default_pod_run,
    roles_of,
    tests_clients_first,
    time_limit_s,
)
from onethrone.harness.results.cluster_status import ClusterStatus
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.elections.interface import RunWatch
from onethrone.harness.systems.interface import Ensemble, Profile, ServerSpec, System
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis import generator
from onethrone.nemesis.dns_rounds import DNS
from onethrone.nemesis.faults import FAULT_TYPES, resolve
from onethrone.nemesis.grudges import FROM_PEERS, FROM_STORE
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.member_rounds import MembershipOptions
from onethrone.nemesis.pairs import possible_pairs
from onethrone.nemesis.scenarios import SCENARIOS
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import AGAINST_CLIENTS, SUPPORTING, Context, Impossible
from onethrone.nemesis.targets import ClusterView
from onethrone.plugins.kubernetes.nemesis.pod_faults import DELETE_POD, PodTraits

REPORT_LAG_S = 0.15
"""Seconds by which the reports of one host may overtake each other: its server's and its injector's come separately."""

_CLEAN_PARTITIONS = ("isolate", "split", "halves", "shatter", FROM_STORE, FROM_PEERS)
"""The shapes that split servers into disjoint sides, with no one-way link and no server that bridges them."""


class ServerRules:
    """The `ElectionRules` for servers that elect a leader among themselves."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._profile = system.profile()

    def generate(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any], limits: Limits
    ) -> Schedule:
        """Generates a schedule from the plan's seed, using the plan's fault types and scenarios."""
        limit_s, detect_s = time_limit_s(plan, self._system), self._profile.timing.detect_s
        if plan.kubernetes.enabled:
            only_opening = is_default_pod_run(plan)
            if only_opening:
                limit_s *= generator.POD_SLACK
        else:
            has_spare_time = limit_s > generator.default_application_limit_s(detect_s)
            only_opening = tests_clients_first(plan, self._system) and not has_spare_time
        return generated_schedule.generate(
            run,
            self._context(plan, capabilities, run),
            limit_s,
            only_opening=only_opening,
            chosen=plan.nemesis.scenarios or (),
            chosen_fault_types=plan.nemesis.faults,
            isolate_leader=False if limits.never else None,  # isolating a server takes rules on every host
        )

    def scenarios(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]
    ) -> dict[str, Impossible | None]:
        """Maps each scenario that suits this system to what it lacks, or to None if it can be generated."""
        context = self._context(plan, capabilities, run)
        return {name: scenario.why_not(context) for name, scenario in SCENARIOS.items() if scenario.suits(context)}

    def pairs(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]
    ) -> dict[str, float]:
        """Maps the name of each fault pair that can be generated to its weight. Higher weights are picked sooner."""
        return possible_pairs(self._context(plan, capabilities, run))

    def _context(self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]) -> Context:
        """Returns the generator's context, with only the fault types that every host supports, since any may lead."""
        system, spares = self._system, plan.hosts.spares or 0
        common = set.intersection(*map(set, capabilities.values()))
        generator.check_fault_types(plan.nemesis.faults, common)
        unsupported = {fault_type for host in capabilities for fault_type in system.server(host).unsupported_faults}
        if pods := _pod_traits(plan, system):
            unsupported.update(pods.unsupported)
        possible = [
            name
            for name, fault_type in FAULT_TYPES.items()
            if fault_type.works_with(common) and name not in unsupported
        ]
        wanted = plan.nemesis.faults or generated_schedule.usual_fault_types(self._profile, bool(spares), common)
        supporting: tuple[str, ...] = ()
        if not (plan.nemesis.faults or plan.is_attached):
            supporting = SUPPORTING + AGAINST_CLIENTS if plan.applications else SUPPORTING
        elif pods and not plan.nemesis.faults:
            wanted, supporting = pods.default_fault_types, SUPPORTING + AGAINST_CLIENTS
            if DELETE_POD not in pods.spared:  # so scenarios may delete the leader's pod, even in the user's namespace
                supporting += (DELETE_POD,)
        return generated_schedule.context(
            run, self._profile.timing, [fault_type for fault_type in possible if fault_type in wanted]
        )._replace(
            supporting=[fault_type for fault_type in possible if fault_type in supporting],
            events=tuple(events_of(plan, system)),
            changes=_possible_changes(system.server(next(iter(capabilities))), spares),
            max_down=plan.nemesis.max_down,
            pods=pods,
        )

    def weaknesses(self, schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
        """Yields a warning for each part of a written schedule that cannot test anything, such as a short fault."""
        yield from _short_phases(schedule, run)
        yield from _short_faults(schedule, self._profile)
        yield from _unused_ports(schedule, self._profile)
        yield from _lost_majority(schedule, parse_run(run))
        yield from _partial_partitions(schedule)

    def describe_untried(self, generated: Schedule) -> str | None:
        """Returns a warning if the schedule has only DNS faults, which test little by themselves, or else None."""
        if {fault.type for fault in generated.faults} != {DNS}:
            return None
        return (
            f"{DNS} faults alone test little, because open connections keep working; add kill or partition to --faults"
        )

    def describe_start(self) -> str:
        """Returns the progress message for waiting for the first leader."""
        return "started the servers; waiting for the first leader"

    def describe_failed_start(self, problem: str) -> str:
        """Returns `problem` unchanged, as the error message for servers that elected no first leader."""
        return problem

    def amend_run_op(self, value: dict[str, Any], plan: Plan, ensemble: Ensemble) -> dict[str, Any]:
        """Returns `value` unchanged."""
        return value

    def create_monitor(
        self, recorder: Recorder, hosts: Sequence[str], spares: Collection[str], run: RunOp, progress: Progress
    ) -> ClusterMonitor:
        """Returns the monitor that tracks who leads on `hosts`, which include the `spares`."""
        return ClusterMonitor(recorder, hosts, run.learners, progress, self._profile.words.epoch, spares=spares)

    def create_status(self, monitor: ClusterMonitor, hosts: Sequence[str]) -> ClusterStatus:
        """Returns the object that answers a live cluster's questions from the monitor of `create_monitor`."""
        return ClusterStatus(monitor, hosts)

    def deployment_class(self) -> type[Deployment]:
        """Returns the class that controls the processes on the hosts, if Onethrone starts them."""
        return Deployment

    def start_contenders(self, deployment: Deployment, monitor: ClusterMonitor, deadline_s: float, logs: Path) -> None:
        """Does nothing, because only the servers compete."""

    def objection(self, deployment: Deployment, monitor: ClusterMonitor, history: Path) -> str | None:
        """Returns None, because the servers have a leader by now, which is all that a run needs."""
        return None

    def watch(self, recorder: Recorder, monitor: ClusterMonitor, run_op: Op) -> RunWatch:
        """Returns a watch that ends a wait once the servers have converged on one leader."""
        return RunWatch(ConvergenceWatch(self._profile.timing.detect_s, REPORT_LAG_S), recorder, run_op)

    def leader_timeout_s(self, run: RunOp) -> float:
        """Returns the seconds that the servers may take to boot and then elect a leader."""
        return (run.boot_deadline_ns + longest_clock_ns(run)) / 1e9

    def describe_end(self, monitor: ClusterMonitor) -> str | None:
        """Returns a progress message with the number of epochs that had a leader, or None if none had."""
        return f"{plural(monitor.epochs, monitor.epoch_word)} had an established leader" if monitor.epochs else None


def _pod_traits(plan: Plan, system: System) -> PodTraits | None:
    """Returns what is known so far about the members' pods, or None if the run is not on Kubernetes."""
    if not plan.kubernetes.enabled:
        return None
    roles = roles_of(plan, system)
    traits = system.profile().parts.get(PodTraits) or plan.kubernetes.pod_traits
    listed = [host for host in plan.kubernetes.coordinator_hosts if host in roles.services]
    return traits._replace(operators=tuple(host for host in listed if host not in roles.coordinators))


def _possible_changes(server: ServerSpec, spares: int) -> MembershipOptions:
    """Returns which membership changes the generator may use for this server and number of spare hosts."""
    if (rules := server.membership) is None:
        return MembershipOptions()
    return MembershipOptions(spares, rules.same_host, rules.settle_s, rules.removes_leader or bool(server.step_down))


# ---- the weaknesses of a written schedule ----------------------------------------------------------------------------


def _short_phases(schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
    """Yields a warning for each fixed-length recovery phase that is shorter than the failover deadline."""
    needed_s = generated_schedule.recovery_phase_s(run)
    deadline_s = round(needed_s / PAST_DEADLINE, 1)
    lengths_s = {"full recovery": schedule.duration_s - schedule.full_recovery_at_s}
    if schedule.full_recovery_at_s > schedule.majority_at_s or any(fault.for_s is None for fault in schedule.faults):
        lengths_s = {"majority recovery": schedule.full_recovery_at_s - schedule.majority_at_s} | lengths_s
    if schedule.until or "convergence" in run["unjudged"]:
        return
    for phase, length_s in lengths_s.items():
        if length_s < deadline_s:
            yield (
                f"{phase} lasts only {length_s:g} s, too short to show a missed deadline of {deadline_s:g} s; extend "
                f"it to {needed_s:.0f} s, or omit the phases from the schedule"
            )


def _short_faults(schedule: Schedule, profile: Profile) -> Iterator[str]:
    """Yields a warning if all faults are partitions or pauses that end before the system can detect them.

    Such faults are noticed only by a timeout, whereas a process that ends is noticed at once.
    """
    detection_s = profile.timing.silence_s
    is_silent = all(
        FAULT_TYPES[fault.type].effect in ("drops", "paused") and not fault.when for fault in schedule.faults
    )
    if is_silent and not any(fault.for_s is None or fault.until for fault in schedule.faults):
        longest_s = max(fault.for_s or 0.0 for fault in schedule.faults)
        if longest_s < detection_s:
            yield (
                f"no fault lasts longer than {longest_s:g} s, but {profile.title or profile.name} needs "
                f"{detection_s:g} s to detect a failure; make the faults longer, or keep them active with until = "
                '"converged"'
            )


def _unused_ports(schedule: Schedule, profile: Profile) -> Iterator[str]:
    """Yields a warning for each network fault on a port that the servers do not use to talk to each other."""
    ports = [port.number for port in profile.ports if port.peers]
    if not ports:
        return
    for fault in schedule.faults:
        if FAULT_TYPES[fault.type].shaped and (port := fault.params.get("port")) and port not in ports:
            advice = (
                "use the fault type isolate-clients"
                if port == profile.default_port
                else f"they use {', '.join(map(str, ports))}"
            )
            yield f"{fault.id} may have no effect: the servers do not talk to each other on port {port}; {advice}"


def _lost_majority(schedule: Schedule, run: RunOp) -> Iterator[str]:
    """Yields a warning if the permanent faults leave no majority of the servers running.

    It assumes that the first server leads, and that each permanent fault avoids the servers of earlier ones. It skips
    schedules with membership changes, whose majority is not known in advance, and primaries, which need no majority.
    """
    if run.replication or any(FAULT_TYPES[fault.type].changes_members for fault in schedule.faults):
        return
    members = tuple(host for host, entry in run.ensemble.items() if entry.role != "spare")
    view = ClusterView(members, leader=next(iter(run.voters)))
    permanent = [fault for fault in schedule.faults if fault.for_s is None]
    stopping = [fault for fault in permanent if FAULT_TYPES[fault.type].effect in ("down", "paused")]
    if not schedule.missing_roles(len(run.ensemble), 0):
        for fault in stopping:
            if "@" not in fault.targets:
                view = msgspec.structs.replace(view, broken=view.broken | {*resolve(fault, view, schedule.seed).hosts})
    if not run.quorums().is_quorum(run.ensemble[host].sid for host in run.voters if host not in view.broken):
        yield (
            f"the permanent faults ({', '.join(fault.id for fault in stopping)}) leave no majority, so the majority "
            "recovery phase tests nothing; give them a duration with `for`"
        )


def _partial_partitions(schedule: Schedule) -> Iterator[str]:
    """Yields a warning for each permanent network fault that lets some packets through.

    A majority counts as healthy only if every other voter is offline, or partitioned from it in both directions.
    """
    for fault in schedule.faults:
        fault_type = FAULT_TYPES[fault.type]
        is_clean = fault_type.effect == "drops" and "port" not in fault.params and fault.shape in _CLEAN_PARTITIONS
        if fault.for_s is None and fault_type.shaped and not is_clean and fault.targets != "observer":
            yield (
                f"{fault.id} is permanent and lets some packets through, so there may never be a healthy majority, "
                "and the run may be inconclusive; give the fault a duration with `for`"
            )
