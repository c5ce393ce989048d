"""Follows the logs of servers that are already running, and leaves the servers as they were.

For each server, the injector runs two helper processes: one streams its log, and one polls its status.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from onethrone.checker.model.schema import RunOp
from onethrone.errors import UsageError
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.deployment import Deployment
from onethrone.plugins.attach.spec_part import poller_of
from onethrone.plugins.attach.system import WHERE, AttachedSystem
from onethrone.systems import ServerSpec

LOG_STREAMER, POLLER = "log", "asker"
"""The names by which a host's injector knows the two helper processes."""


class AttachedDeployment(Deployment):
    """A `Deployment` for servers that were running before the run, and keep running after it."""

    def __init__(
        self,
        plan: Plan,
        cluster: ConnectedHosts,
        system: AttachedSystem,
        directory: str,
        run: RunOp,
        monitor: ClusterMonitor,
    ) -> None:
        super().__init__(plan, cluster, system, directory, run, monitor)
        self._attached = system
        self._attached_hosts = list(cluster.remotes)
        self.files.backlog = system.backlog
        self.intake.skewed = set(cluster.remotes)  # the time zone of their logs is unknown
        for group in system.leader_groups:  # before the time of the first states
            if reason := self.intake.record_group(group):
                raise UsageError(f"{group.label or group.group} cannot be checked: {reason}", where=WHERE)
        self._discovered_ns = time.monotonic_ns()
        """The time for the servers' initial states. It precedes every injector's start, and so every log line."""

    def set_names(self, deadline_s: float) -> None:
        """Does nothing, because the DNS names of attached servers belong to their owner."""

    def start_servers(self, deadline_s: float) -> None:
        """Attaches the injectors to the servers, records their current states, and follows their logs.

        New lines wait on the host until the initial states are in the history. Otherwise the `started` op would erase
        what such a line reported, and log readers do not repeat a report. Raises HostError.
        """
        self.cluster.on_each_host(self.installation.upload_files)
        self._attach_to(self._attached_hosts, deadline_s)
        states = self._attached.current_states(self.intake.parsers)
        for name, sid in self.intake.sids.items():
            self.monitor.report(name, "started", {"sid": sid}, controller_ns=self._discovered_ns)
            for state in states[name]:
                self.monitor.report(
                    name, "state", state.value(sid, self.intake.sid_by_identity), controller_ns=self._discovered_ns + 1
                )
        self.stream_logs()
        self.status_poller.start()

    def _attach_to(self, hosts: Sequence[str], deadline_s: float) -> None:
        """Starts the helper processes on these hosts, and makes their injectors find the servers. Raises HostError."""
        streamers, pollers, servers = {}, {}, {}
        for host in hosts:
            spec = self.installation.specs[host]
            streamers[host] = {"do": "start", "server": _helper_definition(LOG_STREAMER, spec, {})}
            if poller := poller_of(spec):
                environment = self.installation.release_on[host].environment(host)
                pollers[host] = {"do": "start", "server": _helper_definition(POLLER, poller, environment)}
            servers[host] = {"do": "attach", "server": self._attached.injector_spec(host)}
        for requests in (streamers, pollers, servers):
            self.injectors.expect_all(requests, deadline_s)

    def stop_servers(self, deadline_s: float) -> None:
        """Makes sure that every server is running as it was before the run, and stops the helper processes."""
        self.status_poller.stop()
        self.order.on_shutdown()
        for host, answer in self.injectors.request_all("stop", deadline_s, stop_s=0).items():
            if not answer.ok and host in self._attached_hosts:
                self.intake.fail(host, f"the server could not be restored to its original state: {answer.error}")
        for program in (LOG_STREAMER, POLLER):
            self.injectors.request_all("stop", deadline_s, name=program)

    def on_event(self, host: str, event: dict[str, Any]) -> None:
        """Makes the run incomplete if a helper process exits unexpectedly. Handles other events as usual."""
        program = event.get("server")
        if event["event"] != "stopped" or program not in (LOG_STREAMER, POLLER):
            super().on_event(host, event)
        elif not event["asked"]:
            self.intake.fail(
                host, f"the helper process that monitors the server exited ({event['how']} {event['code']})"
            )


def _helper_definition(name: str, helper: ServerSpec, environment: dict[str, str]) -> dict[str, Any]:
    """Returns the description from which an injector starts the helper process called `name`."""
    command = helper.command
    return {
        "name": name,
        "argv": helper.argv,
        "cwd": command.cwd,
        "env": environment | command.env,
        "stdout": command.output,
        "stderr": command.output,
    }
