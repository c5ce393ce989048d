"""The controller's side of the requests that a test can make. Each public method of `LiveSession` is a request.

A *checkpoint* checks the run so far, and then lets it continue. The cluster recovers as at the end of a run, the
clients make their final reads, the plug-ins' activities finish, and the hosts send all pending reports. A copy of
the history then gets an `end` op, and is saved as an ordinary run folder, `checkpoints/N`, without the servers' logs.
"""

from __future__ import annotations

import functools
import threading
from concurrent.futures import Future
from typing import Any

import msgspec

from onethrone.checker.history import OpType
from onethrone.harness import HarnessError, UsageError, WaitTimeout
from onethrone.harness.plan.checks import has_changing_members
from onethrone.harness.plan.schema import hosts_of_services
from onethrone.harness.results.cluster_status import ClusterStatus
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.runs import run
from onethrone.harness.runs.checking import write_verdict
from onethrone.harness.runs.endpoints import Endpoints
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.phases.finish import finish_activities, stop_activities, stop_clients
from onethrone.harness.runs.phases.prepare import save_plan
from onethrone.harness.runs.scheduling.live_nemesis import LiveNemesis
from onethrone.harness.util.terminal.progress import Progress
from onethrone.harness.workloads.workers import Workload
from onethrone.nemesis.formatting import join_names

CHECKPOINTS = "checkpoints"


class LiveSession:
    """Handles a test's requests to a cluster that is ready. Arguments and results are JSON values. Thread-safe."""

    def __init__(
        self, context: RunContext, nemesis: LiveNemesis, workload: Workload | None, endpoints: Endpoints
    ) -> None:
        self._context = context
        self._nemesis = nemesis
        self._workload = workload
        self._endpoints = endpoints
        self._status = ClusterStatus(context.monitor, context.host_names)
        self._begun: dict[int, Future[str | None]] = {}
        """For each number that the test gave a request, a future of the fault's ID (None for random faults)."""
        self._random_faults_number: int | None = None
        self._checking = threading.Lock()
        self._checkpoints = 0
        self.closing = threading.Event()

    def facts(self) -> dict[str, Any]:
        """Returns the properties of the cluster that never change, such as its hosts, seed and run folder."""
        context = self._context
        return {
            "hosts": list(context.host_names),
            "servers": context.monitor.servers_among(context.host_names),
            "services": self._service_names(),
            "members_can_change": has_changing_members(context.plan, context.system),
            "folder": str(context.folder.path.absolute()),
            "seed": context.plan.seed,
            "guarantees": context.plan.guarantees or (),
            "workload": msgspec.to_builtins(context.plan.workload),
            "timeout_s": self._default_timeout_s(),
        }

    def describe(self) -> str:
        """Returns a summary of the servers' roles, the active faults and the run folder, to append to an error."""
        faults = [f"{fault.id} {fault.type} on {join_names([*fault.hosts])}" for fault in self._nemesis.in_force()]
        lines = [
            f"Cluster: {self._status.describe()}.",
            f"Active faults: {'; '.join(faults) or 'none'}.",
            f"Run: {self._context.folder.path}",
        ]
        return "\n  ".join(lines)

    # ---- who leads ---------------------------------------------------------------------------------------------------

    def status(self, group: str | None) -> dict[str, tuple[str, int | None]]:
        """Returns the current role and epoch of each host, or of each member of `group`."""
        return self._status.of_hosts(self._status.find_group(group))

    def members(self) -> list[str]:
        """Returns the hosts that are cluster members now."""
        return list(self._context.servers)

    def leader(self, group: str | None, other_than: list[str], timeout_s: float) -> str:
        """Waits for a leader that is not in `other_than`, and returns its host. Raises WaitTimeout."""
        other_than = list(map(self._host, other_than))
        name, leader = self._status.find_group(group), None

        def is_over(_: object) -> bool:
            nonlocal leader
            leader = self._status.leader(name, other_than)
            return leader is not None or self.closing.is_set()

        self._context.monitor.wait(is_over, timeout_s)
        self._check_open()
        if leader is None:
            other = f" other than {join_names(other_than)}" if other_than else ""
            raise WaitTimeout(f"there was no leader{other} within {timeout_s:g} s")
        self._nemesis.waited()
        return leader

    def followers(self, group: str | None, timeout_s: float) -> list[str]:
        """Waits for a leader, and returns the other running voters or waiting contenders. Raises WaitTimeout."""
        return self._status.followers(self.leader(group, [], timeout_s), self._status.find_group(group))

    def converge(self, timeout_s: float | None) -> None:
        """Waits for the cluster to converge. Raises WaitTimeout after `timeout_s`, or else the system's deadline."""
        converged = self._nemesis.await_convergence(timeout_s)
        self._check_open()
        if not converged:
            limit = "the system's deadlines" if timeout_s is None else f"{timeout_s:g} s"
            raise WaitTimeout(f"the cluster did not converge within {limit}")

    def _default_timeout_s(self) -> float:
        """Returns the default timeout for waiting for a leader, in whole seconds."""
        return float(round(self._context.rules.leader_timeout_s(self._context.run_op) + 0.5))

    # ---- faults ------------------------------------------------------------------------------------------------------

    def expect(self, number: int) -> None:
        """Registers a fault request's number. Call it before the request's thread starts, so `undo` can wait for it."""
        self._begun[number] = Future()

    def fault(self, number: int, fault_type: str, targets: list[str], **arguments: Any) -> dict[str, Any]:
        """Starts the fault that the test calls `number`. Returns its ID and hosts once they have verified it."""
        begun, fault = self._begun[number], None
        try:
            fault = self._nemesis.start(fault_type, targets, **arguments)
        finally:
            begun.set_result(fault and fault.id)
        return {"id": fault.id, "hosts": fault.hosts}

    def random_faults(self, number: int, fault_types: list[str]) -> dict[str, Any]:
        """Starts injecting random faults in the background, until `undo` is called with the same `number`."""
        begun = self._begun[number]
        try:
            self._nemesis.start_random_faults(fault_types)
            self._random_faults_number = number
        finally:
            begun.set_result(None)
        return {}

    def undo(self, number: int, at_once: bool) -> None:
        """Ends the fault or the random faults that were started as `number`, if they are still active.

        A timed fault first runs to its end, unless `at_once` is True.
        """
        if (begun := self._begun.get(number)) is None:
            return
        if fault_id := begun.result():
            self._nemesis.stop(fault_id, at_once=at_once)
        elif number == self._random_faults_number:
            self._nemesis.stop_random_faults()
        self._begun.pop(number, None)

    def heal(self) -> None:
        """Stops the random faults, and undoes every active fault."""
        self._nemesis.heal()

    # ---- the test's own clients --------------------------------------------------------------------------------------

    def endpoint(self, host: str, port: int | None) -> str:
        """Returns a local address that forwards to a port on the host, by default the client port."""
        return self._endpoints.endpoint(self._host(host), port)

    def logs(self, host: str) -> list[str]:
        """Returns the last lines that the server or service on the host has printed. Raises HostError."""
        return self._context.deployment.files.printed(self._host(host))

    def note(self, text: str) -> None:
        """Records a note from the test in the history."""
        self._context.recorder.append_note(text)

    def record(
        self, process: int, kind: OpType, f: str, value: Any, server: str | None, error: str | None, age_ns: int
    ) -> None:
        """Records an op of one of the test's own clients, which happened `age_ns` nanoseconds ago."""
        server = None if server is None else self._host(server)
        self._context.recorder.append_client(process, kind, f, value, server, error, age_ns)

    def workload_failed(self, errors: list[str]) -> None:
        """Stores the errors of the test's custom workload, which make the run incomplete."""
        self._context.test_workload_errors[:] = errors

    # ---- checking ----------------------------------------------------------------------------------------------------

    def recover(self) -> None:
        """Undoes all faults, and waits for the cluster to go through the recovery phases."""
        self._nemesis.recover()

    def checkpoint(self) -> str:
        """Saves the run so far as a new checkpoint folder, and returns its path. Call `recover` first.

        This also writes the verdict, unless the run has custom guarantees, which the test's process must check.
        """
        context = self._context
        with self._checking:
            self._checkpoints += 1
            path = context.folder.path / CHECKPOINTS / str(self._checkpoints)
            stop_activities(context)
            if self._workload:
                stop_clients(context, self._workload, with_final_reads=True)
            try:
                finish_activities(context, is_complete=True)
                self._save(RunFolder(path, path.parent, linked=False))
            except OSError as error:
                raise HarnessError(f"cannot write {path}: {error.strerror}", remedy=run.DISK_FULL_REMEDY) from None
            finally:
                if not self.closing.is_set():
                    self._resume_clients()
            return str(path.absolute())

    def _resume_clients(self) -> None:
        """Starts the built-in clients and the activities again, after a checkpoint."""
        if self._workload:
            self._workload.start()
        for activity in self._context.started_activities:
            activity.resume()

    def _save(self, folder: RunFolder) -> None:
        """Writes the history so far, the plan and the schedule to `folder`, and the verdict if it can."""
        context = self._context
        streams = context.deployment.catch_up(context.plan.time.collect_s)
        reason = context.why_incomplete(self._nemesis, self._workload)
        folder.path.mkdir(parents=True)
        end = {"complete": not reason, "streams": streams, "reason": reason}
        end |= context.deployment.intake.end_fields()
        context.recorder.save_copy(folder.history, end | context.deployment.order.end_fields())
        save_plan(context.plan, folder)
        self._nemesis.recorded().save(folder.schedule)
        if not context.plan.guarantees:
            write_verdict(folder, Progress(quiet=True))

    @functools.cached_property
    def _services(self) -> dict[str, str]:
        """Maps the system's own names for its services and servers to their hosts."""
        return hosts_of_services(self._context.plan)

    def _service_names(self) -> list[str]:
        return [entry.name or host for host, entry in self._context.run_op.services.items()]

    def _host(self, name: str) -> str:
        """Returns the host for a host name or a service's name. Raises UsageError if it is unknown."""
        if name in self._context.host_names:
            return name
        if name not in self._services:
            remedy = f"The hosts are {join_names([*self._context.host_names])}."
            if services := self._service_names():
                remedy += f" You can also name a service: {', '.join(services)}."
            raise UsageError(f"unknown host {name!r}", remedy=remedy)
        return self._services[name]

    def _check_open(self) -> None:
        """Raises UsageError if the cluster is being closed."""
        if self.closing.is_set():
            raise UsageError("the cluster was closed during this call")
