"""The rules of a run whose servers elect a leader among themselves."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.schema import RunOp
from onethrone.checker.watch import PAST_DEADLINE, ConvergenceWatch, longest_clock_ns
from onethrone.harness.plan import generated_schedule
from onethrone.harness.plan.schema import Plan, events_of, time_limit_s
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.elections.interface import RunWatch
from onethrone.harness.systems.interface import Profile, ServerSpec, System
from onethrone.nemesis import generator
from onethrone.nemesis.dns_rounds import DNS
from onethrone.nemesis.faults import FAULT_TYPES, resolve
from onethrone.nemesis.grudges import FROM_PEERS, FROM_STORE
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.member_rounds import Changes
from onethrone.nemesis.scenarios import SCENARIOS
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import SUPPORTING, Context, Impossible
from onethrone.nemesis.targets import ClusterView

REPORT_LAG_S = 0.15
"""Seconds by which the reports of one host may overtake each other: its server's and its injector's come separately."""

_CLEAN_PARTITIONS = ("isolate", "split", "halves", "shatter", FROM_STORE, FROM_PEERS)
"""The shapes that cut each pair of servers in both directions or not at all, and leave no server in between."""


class ServerRules:
    """Implements `ElectionRules`."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._profile = system.profile()

    def generate(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any], limits: Limits
    ) -> Schedule:
        return generated_schedule.generate(
            run,
            self._context(plan, capabilities, run),
            time_limit_s(plan, self._system),
            chosen=plan.nemesis.scenarios or (),
            chosen_fault_types=plan.nemesis.faults,
            isolate_leader=False if limits.never else None,  # isolating a server takes rules on every host
        )

    def scenarios(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]
    ) -> dict[str, Impossible | None]:
        context = self._context(plan, capabilities, run)
        return {name: scenario.why_not(context) for name, scenario in SCENARIOS.items() if scenario.suits(context)}

    def _context(self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]) -> Context:
        """Any server may be the leader, so a kind is drawn only if every host can do it."""
        system, spares = self._system, plan.hosts.spares or 0
        common = set.intersection(*map(set, capabilities.values()))
        generator.check_fault_types(plan.nemesis.faults, common)
        unsupported = {fault_type for host in capabilities for fault_type in system.server(host).unsupported_faults}
        possible = [
            name
            for name, fault_type in FAULT_TYPES.items()
            if fault_type.works_with(common) and name not in unsupported
        ]
        wanted = plan.nemesis.faults or generated_schedule.usual_fault_types(self._profile, bool(spares), common)
        supporting = () if plan.nemesis.faults or plan.attach.enabled else SUPPORTING
        return generated_schedule.context(
            run, self._profile.timing, [fault_type for fault_type in possible if fault_type in wanted]
        )._replace(
            supporting=[fault_type for fault_type in possible if fault_type in supporting],
            events=tuple(events_of(plan, system)),
            changes=_possible_changes(system.server(next(iter(capabilities))), spares),
            max_down=plan.nemesis.max_down,
        )

    def weaknesses(self, schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
        yield from _short_phases(schedule, run)
        yield from _short_faults(schedule, self._profile)
        yield from _unused_ports(schedule, self._profile)
        yield from _lost_majority(schedule, msgspec.convert(run, RunOp))
        yield from _partial_partitions(schedule)

    def describe_untried(self, generated: Schedule) -> str:
        """No fault is part of every storm.  But a wrong name needs a fault beside it."""
        if {fault.type for fault in generated.faults} != {DNS}:
            return ""
        return (
            f"{DNS} faults alone test little, because open connections keep working; add kill or partition to --faults"
        )

    def describe_start(self) -> str:
        return "started the servers; waiting for the first leader"

    def describe_failed_start(self, problem: str) -> str:
        return problem

    def start_candidates(self, deployment: Deployment, monitor: ClusterMonitor, deadline_s: float, logs: Path) -> None:
        """There are none."""

    def objection(self, deployment: Deployment, monitor: ClusterMonitor, history: Path) -> str:
        """The servers have a leader by now, which is all that a run needs."""
        return ""

    def watch(self, recorder: Recorder, monitor: ClusterMonitor, run_op: Op) -> RunWatch:
        return RunWatch(ConvergenceWatch(self._profile.timing.detect_s, REPORT_LAG_S), recorder, run_op)

    def leader_timeout_s(self, run: RunOp) -> float:
        return (run.boot_deadline_ns + longest_clock_ns(run)) / 1e9

    def describe_end(self, monitor: ClusterMonitor) -> str:
        return f"{plural(monitor.epochs, monitor.epoch_word)} had an established leader" if monitor.epochs else ""


def _possible_changes(server: ServerSpec, spares: int) -> Changes:
    if (rules := server.membership) is None:
        return Changes()
    return Changes(spares, rules.same_host, rules.settle_s, rules.removes_leader or bool(server.step_down))


# ---- the weaknesses of a written schedule ----------------------------------------------------------------------------


def _short_phases(schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
    needed_s = generated_schedule.recovery_phase_s(run)
    deadline_s = round(needed_s / PAST_DEADLINE, 1)
    lengths_s = {"full recovery": schedule.duration_s - schedule.full_recovery_at_s}
    if schedule.full_recovery_at_s > schedule.majority_at_s or any(fault.for_s is None for fault in schedule.faults):
        lengths_s = {"majority recovery": schedule.full_recovery_at_s - schedule.majority_at_s} | lengths_s
    for phase, length_s in lengths_s.items() if not schedule.until and "convergence" not in run["unjudged"] else ():
        if length_s < deadline_s:
            yield (
                f"{phase} lasts only {length_s:g} s, too short to show a missed deadline of {deadline_s:g} s; extend "
                f"it to {needed_s:.0f} s, or omit the phases from the schedule"
            )


def _short_faults(schedule: Schedule, profile: Profile) -> Iterator[str]:
    """A cut or a pause is noticed only by its silence.  A process that ends is noticed at once."""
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
    ports = [port.number for port in profile.ports if port.peers]
    for fault in schedule.faults if ports else ():
        if FAULT_TYPES[fault.type].shaped and (port := fault.params.get("port")) and port not in ports:
            advice = (
                "use the fault type isolate-clients"
                if port == profile.default_port
                else f"they use {', '.join(map(str, ports))}"
            )
            yield f"{fault.id} may have no effect: the servers do not talk to each other on port {port}; {advice}"


def _lost_majority(schedule: Schedule, run: RunOp) -> Iterator[str]:
    """Assumes that the first server leads.  Each permanent fault avoids the servers of those before it.

    Nothing is known beforehand of a majority whose members change.  A primary needs none.
    """
    if run.replication or any(FAULT_TYPES[fault.type].changes_members for fault in schedule.faults):
        return
    members = tuple(host for host, entry in run.ensemble.items() if entry.role != "spare")
    view = ClusterView(members, leader=next(iter(run.voters)))
    permanent = [fault for fault in schedule.faults if fault.for_s is None]
    stopping = [fault for fault in permanent if FAULT_TYPES[fault.type].effect in ("down", "paused")]
    for fault in stopping if not schedule.missing_roles(len(run.ensemble), 0) else ():
        if "@" not in fault.targets:
            view = msgspec.structs.replace(view, broken=view.broken | {*resolve(fault, view, schedule.seed).hosts})
    if not run.quorums().is_quorum(run.ensemble[host].sid for host in run.voters if host not in view.broken):
        yield (
            f"the permanent faults ({', '.join(fault.id for fault in stopping)}) leave no majority, so the majority "
            "recovery phase tests nothing; give them a duration with `for`"
        )


def _partial_partitions(schedule: Schedule) -> Iterator[str]:
    """A majority is healthy only if each other voter is offline, or cut from it in both directions."""
    for fault in schedule.faults:
        fault_type = FAULT_TYPES[fault.type]
        is_clean = fault_type.effect == "drops" and "port" not in fault.params and fault.shape in _CLEAN_PARTITIONS
        if fault.for_s is None and fault_type.shaped and not is_clean and fault.targets != "observer":
            yield (
                f"{fault.id} is permanent and lets some packets through, so there may never be a healthy majority, "
                "and the run may be inconclusive; give the fault a duration with `for`"
            )
