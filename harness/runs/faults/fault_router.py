"""Routes each fault request to whatever applies it: an injector, the power command, `Moves`, or the workload."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

from onethrone.checker.text import synonyms
from onethrone.harness.hosts import reboots
from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.hosts.injectors import Injectors
from onethrone.harness.plan import latency
from onethrone.harness.plan.schema import Plan, plugins_of
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.faults.loads import Loads
from onethrone.harness.runs.faults.moves import Moves
from onethrone.harness.runs.faults.power_faults import PowerFaults
from onethrone.harness.runs.faults.rejoin_checks import RejoinChecks
from onethrone.harness.runs.servers import releases
from onethrone.harness.runs.servers.installation import Installation
from onethrone.harness.runs.servers.intake import Intake
from onethrone.harness.systems.interface import System
from onethrone.nemesis.fault_types.backends import SNAPSHOTS
from onethrone.nemesis.fault_types.interface import POWER_COMMAND
from onethrone.nemesis.fault_types.load import WORKLOAD
from onethrone.nemesis.faults import Request, When, backends_of, fault_types_of

ANSWER_S = 10.0
"""Seconds that a host gets to answer a triggered fault, in addition to the wait for the trigger."""


class FaultRouter:
    """Prepares the hosts for faults, and sends each fault request to the component that applies it.

    `reboot(host, log_tails)` restarts a host after a power cut. A server gets at least `restart_s` seconds to restart.
    """

    def __init__(
        self,
        plan: Plan,
        cluster: ConnectedHosts,
        system: System,
        installation: Installation,
        injectors: Injectors,
        intake: Intake,
        monitor: ClusterMonitor,
        reboot: Callable[[str, str], None],
        restart_s: float,
    ) -> None:
        self._cluster = cluster
        self._installation = installation
        self._injectors = injectors
        self.send_to_injectors: Callable[[Mapping[str, Request], float], dict[str, InjectorAnswer]] = injectors.send_all
        """Sends one step of a fault. A platform whose hosts come and go replaces this."""
        self._intake = intake
        self._monitor = monitor
        self._system = system
        plugins = {*plugins_of(plan, system), *cluster.fault_plugins}
        self._backends = backends_of(plugins)
        self._clock_actions = {
            each.request["do"] for each in fault_types_of(plugins).values() if each.effect == "clock"
        }
        """The requests that change a host's clock, after which the timestamps in its server's log may be wrong."""
        self._latency = latency.as_fault(plan.nemesis, cluster.servers)
        self.power = PowerFaults(
            cluster, injectors, plan.nemesis.heal_after_s, self._on_power_loss, reboot, self._log_tails
        )
        self.moves = Moves(cluster, injectors, installation.specs, installation.directory)
        self.loads: Loads | None = None
        self.rejoin_checks = RejoinChecks(system.profile(), monitor, injectors.send_all, intake.fail, restart_s)

    def prepare_backends(self, deadline_s: float) -> None:
        """Sets up the back ends that this run's faults will use, before any server starts. Raises HostError."""
        for backend in self._backends.values():
            if backend.prepare and (hosts := self._cluster.hosts_with(backend)):
                paths = {
                    host: f"{self._installation.directory}/{self._installation.servers[host].data_dir}"
                    for host in hosts
                }
                self._injectors.expect_all(
                    {host: Request(do=backend.prepare, path=paths[host]) for host in hosts}, deadline_s
                )

    def start_latency(self, deadline_s: float, hosts: Collection[str] = ()) -> None:
        """Adds the plan's constant network latency, if any, on `hosts` (by default, on all). Raises HostError."""
        if self._latency is not None:
            requests = self._latency.requests(self._cluster.addresses)
            requests = {host: self._completed(host, requests[host]) for host in hosts or requests}
            for answer in self.send_to_injectors(requests, deadline_s).values():
                answer.expect()

    def stop_latency(self, deadline_s: float) -> dict[str, dict[str, Any]]:
        """Removes the plan's network latency, and returns each host's measurements.

        Hosts that fail are left out of the result. They try again when they shut down.
        """
        if self._latency is None:
            return {}
        answers = self.send_to_injectors(self._latency.undo(self._cluster.addresses), deadline_s)
        return {host: answer.verified for host, answer in answers.items() if answer.ok}

    def copy_data(self, hosts: Iterable[str], times_s: Sequence[float], deadline_s: float) -> None:
        """Tells the hosts to copy their servers' data at these times, in seconds from now. Raises HostError."""
        if times_s and (requests := {host: Request(do="copy-data", at_s=list(times_s)) for host in hosts}):
            self._injectors.expect_all(requests, deadline_s)

    def sync_data(self, hosts: Collection[str], deadline_s: float) -> None:
        """Marks all data that these servers have written as synced, so it survives power cuts. Raises HostError."""
        if hosts := [host for host in self._cluster.hosts_with(SNAPSHOTS) if host in hosts]:
            self._injectors.expect_all({host: Request(do="sync-data") for host in hosts}, deadline_s)

    def send_all(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        """Applies one step of a fault on several hosts at once. The requests and the answers are keyed by host."""
        requests = {host: self._completed(host, request) for host, request in requests.items()}
        if any(_is_for_power_command(request) for request in requests.values()):
            return self.power.send_all(requests)
        if self.loads and any(request.get("by") == WORKLOAD for request in requests.values()):
            return self.loads.send_all(requests)
        if self.moves.handles(requests):
            return self.moves.send_all(requests, deadline_s)
        self._intake.skewed |= {host for host, request in requests.items() if request["do"] in self._clock_actions}
        requests = {host: self.rejoin_checks.with_outcome(host, request) for host, request in requests.items()}
        answers = self.send_to_injectors(requests, deadline_s)
        for host, answer in answers.items():
            if answer.verified.get("on_probation"):
                self._intake.changed_data.add(host)
                self.rejoin_checks.begin(host, requests[host]["fault"])
        return answers

    def arm(self, requests: Mapping[str, Request], when: When, cancelled: threading.Event) -> dict[str, InjectorAnswer]:
        """Tells each host to apply its request when its server logs the trigger event. See `Injectors.send_armed`."""
        self._intake.skewed |= {host for host, request in requests.items() if request["do"] in self._clock_actions}
        timing = {"nth": when.nth, "after_ms": when.after_ms, "within_s": when.within_s}
        armed = {}
        for host, request in requests.items():
            events = synonyms.SynonymDict(self._installation.release_on[host].system.server(host).events)
            path, lines = self._intake.log_path(host), events[when.event]
            armed[host] = {**self._completed(host, request), "when": {"path": path, "lines": lines, **timing}}
        return self._injectors.send_armed(armed, when.within_s + when.after_ms / 1000 + ANSWER_S, cancelled)

    def _completed(self, host: str, request: Request) -> Request:
        """Returns the request with run-specific details added: the back end, the release, or the client ports."""
        for name in request.get("backends", ()):
            if host in self._cluster.hosts_with(self._backends[name]):
                request = {**request, "backend": name}
                break
        if request["do"] == "upgrade":
            release = self._installation.releases[request["version"]]
            fields = releases.switch_fields(
                host, self._installation.directory, release, self._installation.releases.values()
            )
            return {**request, **fields, "server": self._installation.definition(host, release)}
        if "clients" in request:
            return {**request, "clients": self._client_access(host) | request["clients"]}
        return request

    def _client_access(self, host: str) -> dict[str, Any]:
        """Returns what an injector needs to block a server's clients: the client ports and the server's user.

        The addresses of all servers except contenders are listed as `spared`, because servers may use the same
        ports.
        """
        profile, server = self._system.profile(), self._installation.servers[host]
        ports = {port.number for port in profile.ports if port.protocol == "tcp" and not port.peers}
        ports = ports.union([server.client_port or profile.default_port]) - {0}
        peers = self._monitor.servers_among(self._installation.servers)
        spared = [address for name in peers for address in self._cluster.addresses[name]]
        return {"ports": sorted(ports), "spared": spared, "user": server.user}

    def _on_power_loss(self, host: str) -> None:
        """Records that the host's server stopped in a power cut. Its last log lines have already arrived."""
        self._monitor.report(host, "stopped", {"how": "power"}, controller_ns=time.monotonic_ns())

    def _log_tails(self, host: str) -> str:
        """Fetches the ends of the host's logs, so that they can be restored after a power cut."""
        return reboots.save_log_tails(self._installation.folders[host], self._installation.servers[host].logs)


def _is_for_power_command(request: Request) -> bool:
    """Returns True if the request needs the power command, rather than being simulated with snapshots."""
    return request.get("by") == POWER_COMMAND and request.get("backend") != SNAPSHOTS.name
