"""The rules for a run whose candidates compete for a lease. Its servers are the lock service, and not under test."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.live.watch import PAST_DEADLINE, longest_clock_ns
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import join_with_and
from onethrone.checker.verdict import check
from onethrone.harness.plan.generated_schedule import allowances_s, usual_fault_types
from onethrone.harness.plan.schema import Plan, events_of, time_limit_s
from onethrone.harness.results.cluster_status import ClusterStatus
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.elections.interface import RunWatch
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis import dns_rounds, generator
from onethrone.nemesis.faults import BACKENDS, FAULT_TYPES, DefaultUse, default_fault_types
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.pairs import possible_pairs
from onethrone.nemesis.scenarios import SCENARIOS
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import Context, Impossible
from onethrone.plugins.leases.checker.mutual_exclusion import TURNS_UNCLEAR
from onethrone.plugins.leases.checker.run_part import LeaseTerms
from onethrone.plugins.leases.checker.watch import LeaseFailoverWatch
from onethrone.plugins.leases.nemesis import lease_scenarios
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles
from onethrone.plugins.leases.runs.deployment import LeaseDeployment
from onethrone.plugins.leases.runs.first_work import await_first_work
from onethrone.plugins.leases.runs.monitor import LeaseMonitor, LeaseStatus
from onethrone.plugins.leases.runs.run_op import with_lease
from onethrone.plugins.leases.systems.parts import candidates_of

CATCH_UP_S = 10.0
"""Seconds that the hosts get to send their latest work reports."""


class LeaseRules:
    """The `ElectionRules` for candidates that compete for a lease."""

    def __init__(self, system: System, lease: LeaseTerms) -> None:
        self._system = system
        self._profile = system.profile()
        self._lease = lease

    def generate(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any], limits: Limits
    ) -> Schedule:
        """Generates a schedule of faults for the candidates and the lock service, timed in units of the lease."""
        return generator.generate(
            run["seed"],
            self._context(plan, capabilities, run),
            time_limit_s(plan, self._system),
            chosen=plan.nemesis.scenarios or (),
            chosen_fault_types=plan.nemesis.faults,
        )

    def scenarios(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]
    ) -> dict[str, Impossible | None]:
        """Maps each scenario that suits this lease test to what it lacks, or to None if it can be generated."""
        context = self._context(plan, capabilities, run)
        return {name: scenario.why_not(context) for name, scenario in SCENARIOS.items() if scenario.suits(context)}

    def pairs(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]
    ) -> dict[str, float]:
        """Maps the name of each fault pair that can be generated to its weight. Higher weights are picked sooner."""
        return possible_pairs(self._context(plan, capabilities, run))

    def _context(self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]) -> Context:
        """Returns what the fault schedule generator needs to know about a lease test: roles, lease length and limits.

        Raises ScheduleError if the plan names an unknown fault type.
        """
        generator.check_fault_types(plan.nemesis.faults, BACKENDS)
        run_op = parse_run(run)
        # If the user asked for DNS faults, they get every wrong answer, however long the recovery from it takes.
        costs_s = {} if plan.nemesis.faults else allowances_s(run_op)
        return Context.of_lease(self._roles(plan, capabilities, run_op), self._lease.duration_s)._replace(
            events=tuple(events_of(plan, self._system)),
            answers=dns_rounds.affordable(costs_s, time_limit_s(plan, self._system)),
            max_down=plan.nemesis.max_down,
        )

    def _roles(self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: RunOp) -> LeaseRoles:
        """Returns the number of lock service hosts and of candidates, and the fault types that each role supports."""
        system, asked_for = self._system, plan.nemesis.faults

        def can_do(host: str, fault_type: str) -> bool:
            return (
                FAULT_TYPES[fault_type].works_with(capabilities[host])
                and fault_type not in system.server(host).unsupported_faults
            )

        def fault_types_of(role: Collection[str], where: DefaultUse) -> list[str]:
            """Returns the wanted fault types that all hosts of the role support."""
            supported = []
            usual = usual_fault_types(self._profile)
            for fault_type in asked_for or [name for name in default_fault_types(where) if name in usual]:
                # A network fault affects links between the hosts of both roles.
                hosts = capabilities if FAULT_TYPES[fault_type].shaped else role
                if all(can_do(host, fault_type) for host in hosts):
                    supported.append(fault_type)
            return supported

        return LeaseRoles(
            stores=len(run.voters),
            candidates=len(run.candidates),
            store_fault_types=fault_types_of(run.voters, DefaultUse.STORES),
            candidate_fault_types=fault_types_of(run.candidates, DefaultUse.CANDIDATES),
            store_detect_s=self._profile.candidate_traits.store_detect_s,
            has_protected_hosts=bool(plan.nemesis.never),
        )

    def weaknesses(self, schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
        """Yields nothing, because none are known before the run. The verdict says if no fault outlasted the lease."""
        return iter(())

    def describe_untried(self, generated: Schedule) -> str | None:
        """Returns a note about the standard lease faults that the schedule omits, or None if it has them all."""
        stores = generated.servers - len(self._profile.candidates)
        if not (untried := lease_scenarios.missing_basic_faults(generated, stores)):
            return None
        return (
            f"this run does not include the {join_with_and(untried)}; for full coverage, raise --time-limit, and "
            "check that --faults, --never and --max-down allow these faults"
        )

    def describe_start(self) -> str:
        """Returns the progress message for waiting until the lock service is ready."""
        return f"waiting for {self._lease.store} to be ready"

    def describe_failed_start(self, problem: str) -> str:
        """Returns the error message for a lock service that did not start because of `problem`."""
        return f"the lock service {self._lease.store} did not start: {problem}"

    def amend_run_op(self, value: dict[str, Any], plan: Plan, ensemble: Ensemble) -> dict[str, Any]:
        """Adds the lease and its candidates."""
        return with_lease(value, plan, self._profile, ensemble)

    def create_monitor(
        self, recorder: Recorder, hosts: Sequence[str], spares: Collection[str], run: RunOp, progress: Progress
    ) -> ClusterMonitor:
        """Returns the monitor that tracks who leads on `hosts`, which include the `spares`."""
        candidates, word = candidates_of(self._profile), self._profile.words.epoch
        return LeaseMonitor(
            recorder, hosts, run.learners, progress, word, candidates=candidates, lease=self._lease, spares=spares
        )

    def create_status(self, monitor: ClusterMonitor, hosts: Sequence[str]) -> ClusterStatus:
        """Returns the object that answers a live cluster's questions from the monitor of `create_monitor`."""
        return LeaseStatus(LeaseMonitor.of(monitor), hosts)

    def deployment_class(self) -> type[Deployment]:
        """Returns the class that controls the processes on the hosts, if Onethrone starts them."""
        return LeaseDeployment

    def start_contenders(self, deployment: Deployment, monitor: ClusterMonitor, deadline_s: float, logs: Path) -> None:
        """Starts all candidates, and waits until one works as leader. Raises NoWorkReported and HostError."""
        deployment.start(monitor.contenders, deadline_s)
        monitor.log("started the candidates; waiting for one to work as leader")
        await_first_work(deployment, LeaseMonitor.of(monitor), self._profile, str(logs))

    def objection(self, deployment: Deployment, monitor: ClusterMonitor, history: Path) -> str | None:
        """Returns a reason to skip all faults if several candidates already seem to work at once, or else None.

        The checker makes this decision, so the verdict is sure to give the same reason.
        """
        if len(LeaseMonitor.of(monitor).view().worked) < 2:
            return None
        deployment.catch_up(CATCH_UP_S)
        is_unclear = any(reason.code == TURNS_UNCLEAR for reason in check(history).inconclusive)
        return "several candidates already seem to be working as leader at once" if is_unclear else None

    def watch(self, recorder: Recorder, monitor: ClusterMonitor, run_op: Op) -> RunWatch:
        """Returns a watch that ends a wait once one candidate works steadily as leader."""
        return RunWatch(LeaseFailoverWatch(LeaseMonitor.of(monitor)), recorder, run_op)

    def leader_timeout_s(self, run: RunOp) -> float:
        """Returns the seconds for the lock service to start, an old lease to expire, and a candidate to take over."""
        store_s = (run.boot_deadline_ns + longest_clock_ns(run)) / 1e9
        return store_s + PAST_DEADLINE * (self._lease.duration_s + (run.lease or self._lease).failover_deadline_s)

    def describe_end(self, monitor: ClusterMonitor) -> str | None:
        """Returns None, because the lock service's epochs are of no interest."""
        return None
