"""What a test can ask of its cluster, in the controller.  Each public method of `Session` is a request.

A *checkpoint* judges the run so far, and lets it go on.  The cluster recovers as at the end of a run, the clients make
their final reads, and the hosts send all that they have.  A copy of the history then gets an op `end`, and becomes an
ordinary run's folder, `checkpoints/N`, without the servers' logs.
"""

from __future__ import annotations

import functools
import threading
from concurrent.futures import Future
from typing import Any

import msgspec

from onethrone.checker.history import OpType
from onethrone.harness import HarnessError, UsageError, WaitTimeout
from onethrone.harness.common.progress import Progress
from onethrone.harness.plan.checks import has_changing_members
from onethrone.harness.plan.schema import hosts_of_services
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.runs import run
from onethrone.harness.runs.checking import write_verdict
from onethrone.harness.runs.endpoints import Endpoints
from onethrone.harness.runs.live.status import ClusterStatus
from onethrone.harness.runs.scheduling.live_nemesis import LiveNemesis
from onethrone.harness.workloads.workers import Workload
from onethrone.nemesis.formatting import join_names

CHECKPOINTS = "checkpoints"


class Session:
    """A cluster that is ready.  Safe to use from any thread.  Arguments and results are JSON."""

    def __init__(
        self, phases: run.Phases, nemesis: LiveNemesis, workload: Workload | None, endpoints: Endpoints
    ) -> None:
        self._phases = phases
        self._nemesis = nemesis
        self._workload = workload
        self._endpoints = endpoints
        self._status = ClusterStatus(phases.monitor, phases.names, phases.run_op.candidates)
        self._begun: dict[int, Future[str | None]] = {}
        """By the number that the test gave a fault or a storm: the fault's id, once the request is answered."""
        self._random_faults_number: int | None = None
        self._checking = threading.Lock()
        self._checkpoints = 0
        self.closing = threading.Event()

    def facts(self) -> dict[str, Any]:
        """What never changes."""
        phases = self._phases
        return {
            "hosts": list(phases.names),
            "servers": [host for host in phases.names if host not in phases.run_op.candidates],
            "members_can_change": has_changing_members(phases.plan, phases.system),
            "folder": str(phases.folder.path.absolute()),
            "seed": phases.plan.seed,
            "guarantees": phases.plan.guarantees or (),
            "workload": msgspec.to_builtins(phases.plan.workload),
            "timeout_s": self._default_timeout_s(),
        }

    def describe(self) -> str:
        """What the cluster is doing, for the end of an error."""
        faults = [f"{fault.id} {fault.type} on {join_names([*fault.hosts])}" for fault in self._nemesis.in_force()]
        lines = [
            f"Cluster: {self._status.describe()}.",
            f"Active faults: {'; '.join(faults) or 'none'}.",
            f"Run: {self._phases.folder.path}",
        ]
        return "\n  ".join(lines)

    # ---- who leads ---------------------------------------------------------------------------------------------------

    def status(self, group: str | None) -> dict[str, tuple[str, int | None]]:
        return self._status.of_hosts(self._status.find_group(group))

    def members(self) -> list[str]:
        return list(self._phases.servers)

    def leader(self, group: str | None, other_than: list[str], timeout_s: float) -> str:
        other_than = list(map(self._host, other_than))
        name, leader = self._status.find_group(group), None

        def is_over(_: object) -> bool:
            nonlocal leader
            leader = self._status.leader(name, other_than)
            return leader is not None or self.closing.is_set()

        self._phases.monitor.wait(is_over, timeout_s)
        self._check_open()
        if leader is None:
            other = f" other than {join_names(other_than)}" if other_than else ""
            raise WaitTimeout(f"there was no leader{other} within {timeout_s:g} s")
        self._nemesis.waited()
        return leader

    def followers(self, group: str | None, timeout_s: float) -> list[str]:
        return self._status.followers(self.leader(group, [], timeout_s), self._status.find_group(group))

    def converge(self, timeout_s: float | None) -> None:
        converged = self._nemesis.await_convergence(timeout_s)
        self._check_open()
        if not converged:
            limit = "the system's deadlines" if timeout_s is None else f"{timeout_s:g} s"
            raise WaitTimeout(f"the cluster did not converge within {limit}")

    def _default_timeout_s(self) -> float:
        return float(round(self._phases.rules.leader_timeout_s(self._phases.run_op) + 0.5))

    # ---- faults ------------------------------------------------------------------------------------------------------

    def expect(self, number: int) -> None:
        """Call this before `fault` and `random_faults` get their thread, so that an `undo` cannot overtake them."""
        self._begun[number] = Future()

    def fault(self, number: int, fault_type: str, targets: list[str], **arguments: Any) -> dict[str, Any]:
        begun, fault = self._begun[number], None
        try:
            fault = self._nemesis.start(fault_type, targets, **arguments)
        finally:
            begun.set_result(fault and fault.id)
        return {"id": fault.id, "hosts": fault.hosts}

    def random_faults(self, number: int, fault_types: list[str]) -> dict[str, Any]:
        begun = self._begun[number]
        try:
            self._nemesis.start_random_faults(fault_types)
            self._random_faults_number = number
        finally:
            begun.set_result(None)
        return {}

    def undo(self, number: int, at_once: bool) -> None:
        """End a fault or a storm, unless it has never begun or is over."""
        if (begun := self._begun.get(number)) is None:
            return
        if fault_id := begun.result():
            self._nemesis.stop(fault_id, at_once=at_once)
        elif number == self._random_faults_number:
            self._nemesis.stop_random_faults()
        self._begun.pop(number, None)

    def heal(self) -> None:
        self._nemesis.heal()

    # ---- the test's own clients --------------------------------------------------------------------------------------

    def endpoint(self, host: str, port: int | None) -> str:
        return self._endpoints.endpoint(self._host(host), port)

    def note(self, text: str) -> None:
        self._phases.recorder.append_note(text)

    def record(
        self, process: int, kind: OpType, f: str, value: Any, server: str | None, error: str | None, age_ns: int
    ) -> None:
        server = None if server is None else self._host(server)
        self._phases.recorder.append_client(process, kind, f, value, server, error, age_ns)

    def workload_failed(self, errors: list[str]) -> None:
        self._phases.own_errors[:] = errors

    # ---- judging -----------------------------------------------------------------------------------------------------

    def recover(self) -> None:
        self._nemesis.recover()

    def checkpoint(self) -> str:
        """Save the run so far, which has recovered.  Returns the folder.  Without custom promises, it is judged."""
        phases = self._phases
        with self._checking:
            self._checkpoints += 1
            path = phases.folder.path / CHECKPOINTS / str(self._checkpoints)
            if self._workload:
                phases.final_reads(self._workload, "")
            try:
                self._save(RunFolder(path, path.parent, linked=False))
            except OSError as error:
                raise HarnessError(f"cannot write {path}: {error.strerror}", remedy=run.MAKE_ROOM) from None
            finally:
                if self._workload and not self.closing.is_set():
                    self._workload.start()
            return str(path.absolute())

    def _save(self, folder: RunFolder) -> None:
        phases = self._phases
        streams = phases.deployment.catch_up(phases.plan.time.collect_s)
        reason = phases.problems(self._nemesis, self._workload)
        folder.path.mkdir(parents=True)
        end = {"complete": not reason, "streams": streams, "reason": reason or None}
        end |= phases.deployment.intake.end_fields()
        phases.recorder.save_copy(folder.history, end | phases.deployment.order.end_fields())
        run.save_plan(phases.plan, folder)
        self._nemesis.recorded().save(folder.schedule)
        if not phases.plan.guarantees:
            write_verdict(folder, Progress(quiet=True))

    @functools.cached_property
    def _services(self) -> dict[str, str]:
        return hosts_of_services(self._phases.plan)

    def _host(self, name: str) -> str:
        """The host of this name, or that of this member of a Compose file."""
        if name in self._phases.names:
            return name
        if name not in self._services:
            remedy = f"The hosts are {join_names([*self._phases.names])}."
            raise UsageError(f"unknown host {name!r}", remedy=remedy)
        return self._services[name]

    def _check_open(self) -> None:
        if self.closing.is_set():
            raise UsageError("the cluster was closed during this call")
