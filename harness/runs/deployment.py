"""Deployment: installs a run's servers on their hosts, starts and stops them, collects their files, and cleans up.

Each host has an injector, which starts and stops the server, streams its log and applies faults.  What the hosts send
back goes to `harness.runs.intake`.

    with Deployment(plan, cluster, system, directory, run, monitor) as deployment:   # the injectors are up
        deployment.start_servers(60)
        deployment.send_all({"n2": {"do": "pause", "fault": "f1"}}, 20)
        deployment.join("n4", Members(("n1", "n2", "n3", "n4")), 20)                 # a spare host waits until now
        deployment.stop_servers(60)
                                                    # every fault is undone, and the run's files on the hosts are gone
"""

from __future__ import annotations

import contextlib
import glob
import itertools
import json
import logging
import shlex
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from onethrone.checker import synonyms
from onethrone.checker.schema import Members, RunOp
from onethrone.harness import ConnectionLost, DeadlinePassed, HarnessError, describe_unexpected, masking
from onethrone.harness.common import signals
from onethrone.harness.hosts import data_folder, leftovers, reboots
from onethrone.harness.hosts.injector_client import ARCHIVE, Answer, Line
from onethrone.harness.hosts.injectors import Injectors
from onethrone.harness.hosts.privileges import SharedFolder
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE, UNREACHABLE
from onethrone.harness.plan import latency
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs import names, releases
from onethrone.harness.runs.cluster import Cluster
from onethrone.harness.runs.intake import EVENTS, HEARTBEATS, Intake
from onethrone.harness.runs.moves import Moves
from onethrone.harness.runs.power_faults import PowerFaults
from onethrone.harness.runs.probation import Probations
from onethrone.harness.runs.releases import Release
from onethrone.harness.runs.startup import StartOrder
from onethrone.harness.runs.status_poller import StatusPoller
from onethrone.harness.systems import container_on_host
from onethrone.harness.systems.interface import (
    Inspection,
    ServerSpec,
    System,
)
from onethrone.harness.systems.log_parsing import exit_reason, printable, sample_line
from onethrone.harness.systems.members import REFUSED, ServerAccess
from onethrone.harness.systems.reports import ReportedError
from onethrone.harness.systems.services import WithServices, health_check
from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown
from onethrone.nemesis.faults import BACKENDS, KINDS, Request, When
from onethrone.nemesis.injector.actions import STEP_DOWN_S
from onethrone.nemesis.injector.processes import DEFAULT_STOP_S
from onethrone.nemesis.kinds.backends import SECCOMP, SNAPSHOTS, VDSO
from onethrone.nemesis.kinds.interface import POWER_COMMAND

LOG = logging.getLogger(__name__)

CLOCK_ACTIONS = {kind.request["do"] for kind in KINDS.values() if kind.effect == "clock"}
"""The requests after which a server's lines may have wrong times."""

ANSWER_S = 10.0
"""Seconds that a host has for a fault that waited for an event, beyond the time that it waited."""

LAST_STOP_S = 2.0
"""Seconds that the leader has to exit at the end of a run, once its followers are gone."""
FAST_WAIT_MIN_S = 1.0
"""The least time that a server of a fast run has to step down, or to stop at the end.

A fault's graceful stop keeps its usual time: saving data gets no faster, and a kill could lose what a stop never would.
"""

INIT_GRACE_S = 10.0
"""Seconds that a command of `ServerSpec.init` has to say why it failed, beyond the time that it may retry."""

SAMPLED_BYTES = 64 << 10
"""How much of a log's end is searched for a sample line."""

QUOTED_BYTES = 2000
"""How much of the end of a command's standard error is quoted."""

EXEC_ERRORS = ("not found", "No such file or directory", "Permission denied", "Exec format error")
"""How the messages of shells and of the loader end."""

ELF_MAGIC = b"\x7fELF"
"""The first bytes of a Linux executable."""


class Deployment:
    """The injectors and servers of one run, as a context manager that leaves nothing behind."""

    def __init__(
        self,
        plan: Plan,
        cluster: Cluster,
        system: System,
        directory: str,
        run: RunOp,
        monitor: ClusterMonitor,
        joined: dict[str, Members] | None = None,
    ) -> None:
        """`joined` is the system's `Ensemble.joined`."""
        self._joined = {} if joined is None else joined
        self._cluster = cluster
        self._directory = directory
        self._folders = {
            host: SharedFolder(remote, cluster.privilege[host], directory) for host, remote in cluster.remotes.items()
        }
        self._monitor = monitor
        self._system = system
        self._candidates = run.candidates
        self._unstarted = set(self._candidates)
        """Spares, the candidates until the store serves, and what waits for a dependency.  They have no logs yet."""
        system = WithServices(system, cluster.services)
        self._specs = {host: system.server(host) for host in cluster.remotes}
        self._servers = {host: self._specs[host] for host in cluster.servers}
        self._resting = set(monitor.view().spares)
        """The spares, and the hosts whose servers have left.  Not even a reboot starts them."""
        self._installed: dict[str, list[str]] = {}
        """By host, the files that are not its server's data, wherever they lie."""
        self._releases = {"": Release(system, cluster.programs)}
        """The first release, and those that are staged, by version."""
        self._release_on = dict.fromkeys(cluster.remotes, self._releases[""])
        self.still_broken: list[str] = []
        """After the block: what could not be undone, in sentences that name the host."""
        self.unhealed: set[str] = set()
        """After the block: the hosts that did not confirm that they have undone everything, nor say what is left."""
        self._injectors = Injectors(
            cluster.remotes,
            f"{directory}/injector",
            heal_after_s=plan.nemesis.heal_after_s,
            privilege=cluster.privilege,
            on_lines=self._on_lines,
            on_event=self._on_event,
        )
        self.intake = Intake(self._servers, run, directory, self._injectors, monitor)
        checked = [host for host in self._specs if self._health(host, self._releases[""])]
        self.order = StartOrder(self._specs, cluster.services, checked, monitor, self.output)
        self._power_faults = PowerFaults(
            cluster, self._injectors, plan.nemesis.heal_after_s, self._on_power_loss, self._reboot, self._log_tails
        )
        self._moves = Moves(cluster, self._injectors, self._specs, directory)
        self._seed = plan.seed
        self._init_output = b""
        self._stop_s, self._step_down_s = (
            max(FAST_WAIT_MIN_S, wait_s / plan.time.speedup) for wait_s in (DEFAULT_STOP_S, STEP_DOWN_S)
        )
        self._latency = latency.as_fault(plan.nemesis, cluster.servers)
        self._probations = Probations(system.profile(), monitor, self._injectors.send_all, self.intake.fail)
        self._status_poller = StatusPoller(
            {host: server.status for host, server in self._servers.items() if server.status},
            cluster.current_addresses,
            self.intake.sid_by_identity,
            lambda host, *target: cluster.remotes[host].forward(*target),
            monitor,
        )

    def __enter__(self) -> Deployment:
        try:
            self._on_each_host(lambda host: self._folders[host].make())
            self._injectors.start()
        except BaseException:
            self._remove()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._remove()

    def _remove(self) -> None:
        self._status_poller.stop()
        self._probations.stop()
        self.still_broken += self._power_faults.close()
        unclean = set()
        for host, answer in self._injectors.shutdown().items():
            if not answer.ok:
                LOG.warning("%s: the injector did not exit cleanly: %s", host, answer.error)
                if not self._heal(host):
                    unclean.add(host)  # its folder tells `onethrone heal` what to undo
        for problem in self.still_broken:
            self._monitor.log(problem)
        if self._cluster.keep:
            return
        failed = self._on_each_host(
            lambda host: None if host in unclean else self._folders[host].remove(), raises=False
        )
        for host, problem in failed.items():
            self._monitor.log(f"{host}: {self._directory} is left behind ({problem}); `onethrone heal` removes it")

    def _heal(self, host: str) -> bool:
        """Undo what an unresponsive injector left, with a separate command: its watchdog may be dead, too.

        Returns False if the run's folder has to stay, because something is still broken or the host did not answer.
        """
        folder = SharedFolder(
            self._cluster.remotes[host], self._cluster.privilege[host], self._directory, deadline_s=leftovers.DEADLINE_S
        )
        try:
            outcome = json.loads(folder.run(_HEAL)) or {}
        except (*UNREACHABLE, ValueError) as error:
            LOG.warning("%s: healing it failed: %s", host, error)
            self._monitor.log(
                f"{host}: its injector is lost, and it cannot be healed now. Its server runs on until the host heals "
                f"itself, or, if injector and watchdog were both killed, until `onethrone heal` ends it"
            )
            self.unhealed.add(host)
            return not isinstance(error, ConnectionLost | DeadlinePassed)  # else `heal` may get further later
        if pids := ", ".join(map(str, outcome.get("ended", ()))):
            self._monitor.log(f"{host}: ended the server that its injector left (process {pids})")
        self.still_broken += [f"{host}: {problem}" for problem in outcome.get("stuck", ())]
        return not outcome.get("stuck")

    def _on_each_host(self, action: Callable[[str], object], *, raises: bool = True) -> dict[str, str]:
        """Call `action` for all hosts at once.  Raises the first failure, or else returns the failures by host."""
        problems: dict[str, str] = {}

        def attempt(host: str) -> None:
            try:
                action(host)
            except UNREACHABLE as error:
                if raises:
                    raise
                problems[host] = str(error)

        signals.thread_map(attempt, self._cluster.remotes, CONNECTING_AT_ONCE)
        return problems

    # ---- servers -----------------------------------------------------------------------------------------------------

    def set_names(self, deadline_s: float) -> None:
        """Make the servers' names resolve on all hosts, if they have resolvers.  Raises HostError, UsageError."""
        if names.has_resolvers(self._cluster):
            self._request_all(dict.fromkeys(self._specs, names.records(self._cluster, self._specs)), deadline_s)

    def prepare_backends(self, deadline_s: float) -> None:
        """Set up the back ends that this run's faults will use, before any server starts.  Raises HostError."""
        for backend in BACKENDS.values():
            if backend.prepare and (hosts := self._cluster.hosts_with(backend)):
                paths = {host: f"{self._directory}/{self._servers[host].data_dir}" for host in hosts}
                self._request_all({host: Request(do=backend.prepare, path=paths[host]) for host in hosts}, deadline_s)

    def start_latency(self, deadline_s: float, hosts: Collection[str] = ()) -> None:
        """Put the plan's latency in force on these hosts, or on all.  Raises HostError."""
        if self._latency is not None:
            requests = self._latency.requests(self._cluster.addresses)
            self._request_all({host: self._completed(host, requests[host]) for host in hosts or requests}, deadline_s)

    def stop_latency(self, deadline_s: float) -> dict[str, dict[str, Any]]:
        """End the plan's latency, and return what each host has measured.  The shutdown retries where this fails."""
        if self._latency is None:
            return {}
        answers = self._injectors.send_all(self._latency.undo(self._cluster.addresses), deadline_s)
        return {host: answer.verified for host, answer in answers.items() if answer.ok}

    def copy_data(self, hosts: Iterable[str], times_s: Sequence[float], deadline_s: float) -> None:
        """Have these hosts copy their servers' data at these times, in seconds from now.  Raises HostError."""
        if times_s and (requests := {host: Request(do="copy-data", at_s=list(times_s)) for host in hosts}):
            self._request_all(requests, deadline_s)

    def sync_data(self, hosts: Collection[str], deadline_s: float) -> None:
        """Let all that these servers have written so far count as synced in a power cut.  Raises HostError."""
        if hosts := [host for host in self._cluster.hosts_with(SNAPSHOTS) if host in hosts]:
            self._request_all({host: Request(do="sync-data") for host in hosts}, deadline_s)

    def start_servers(self, deadline_s: float) -> None:
        """Put all files on the hosts, and start servers and services in their order.  Candidates and spares wait.

        Raises HostError and SetupFailed.
        """
        self._unstarted.update(self._specs)
        self._on_each_host(self._upload_files)
        self._stream_logs()
        self._define(self._resting, deadline_s)
        hosts = [host for host in self._specs if host not in (*self._candidates, *self._resting)]
        self.order.start(hosts, lambda ready: self._start(ready, deadline_s), deadline_s)
        self._status_poller.start()

    def start_candidates(self, deadline_s: float) -> None:
        """Start the candidates for a lease, all at once.  Raises HostError."""
        self._start(self._candidates, deadline_s)

    def _start(self, hosts: Sequence[str], deadline_s: float) -> None:
        self._unstarted.difference_update(hosts)
        requests = {host: {"do": "start", "server": self._start_definition(host)} for host in hosts}
        for host, answer in self._injectors.send_all(requests, deadline_s).items():
            if host in self._servers or not self.order.is_gone(host):  # a job may be over at once
                answer.expect()

    def join(self, host: str, members: Members, deadline_s: float) -> None:
        """Start a new server, with empty data, that is configured to join these members.  It is one of them.

        A server that still runs on the host is stopped first.  Unless that host was upgraded, the new server runs
        the release of most members.  If a fault holds it down, it starts when that fault ends.  Raises HostError.
        """
        is_used = host not in self._unstarted
        self.leave(host, deadline_s)
        self._joined[host] = members
        versions = Counter(self._release_on[other].version for other in members.voters if other != host)
        version = self._release_on[host].version or max(versions, key=versions.__getitem__, default="")
        release = self._release_on[host] = self._releases[version]
        spec = self._specs[host] = self._servers[host] = release.system.server(host)
        self._upload_files(host)
        for staged in self._releases.values():
            staged.forget(host)
            if staged.version:
                self._stage_on(host, staged)
        self.intake.replace_server(host, spec)
        self._status_poller.replace_query(host, spec.status)
        self._unstarted.discard(host)
        self._define([host], deadline_s, empty=is_used and bool(spec.data_dir or not spec.before_join))
        if spec.before_join:
            remote = self._cluster.remotes[host]
            command = remote.limited(deadline_s, *release.with_programs(host, spec.before_join))
            remote.run(self._cluster.privilege[host] + command, deadline_s=deadline_s + 3, input=self._init_output)
        self._resting.discard(host)
        answer = self._injectors.send_all({host: Request(do="start")}, deadline_s)[host]
        answer.expect()
        if faults := answer.verified.get("held_down_by"):
            self._monitor.log(f"the new server on {host} starts at the end of {', '.join(faults)}")

    def leave(self, host: str, deadline_s: float) -> None:
        """Stop a host's server, if it runs.  Only `join` starts one there again.  Raises HostError."""
        self._resting.add(host)
        how = "kill" if self._monitor.is_paused(host) else "stop"
        self._request_all({host: Request(do="stop", how=how)}, deadline_s)

    def _define(self, hosts: Collection[str], deadline_s: float, *, empty: bool = False) -> None:
        """Describe servers that do not run to their injectors, so that faults can hold them all the same."""
        requests = {host: Request(do="define", server=self._start_definition(host), empty=empty) for host in hosts}
        self._request_all(requests, deadline_s)

    @contextlib.contextmanager
    def access(self, host: str, deadline_s: float) -> Iterator[ServerAccess]:
        """How the functions of `ServerSpec.membership` reach the host's server, during the block."""

        def run(argv: Sequence[str]) -> str:
            remote, argv = self._cluster.remotes[host], self._moves.with_current_addresses(host, argv)
            command = remote.limited(deadline_s, *self._release_on[host].with_programs(host, argv))
            try:
                result = remote.run(self._cluster.privilege[host] + command, deadline_s=deadline_s, check=False)
            except DeadlinePassed:  # its message quotes all our wrappers
                raise OutcomeUnknown(f"the command did not end within {deadline_s:g} s") from None
            if result.status != 0:
                why = " ".join(masking.masked(result.stderr[-QUOTED_BYTES:].decode(errors="replace")).split())
                error = OperationFailed if result.status == REFUSED else OutcomeUnknown
                raise error(why or f"the command failed with exit code {result.status}")
            return result.stdout.decode(errors="replace")

        with self._status_poller.connecting(host) as connect:
            yield ServerAccess(host, connect, run, deadline_s)

    def _stream_logs(self) -> None:
        for host, server in self._servers.items():
            self._injectors[host].tail(EVENTS, self._log_path(host))
            if heartbeat := server.heartbeat:
                self._injectors[host].tail(HEARTBEATS, f"{self._directory}/{heartbeat.path}")

    def _log_path(self, host: str) -> str:
        return f"{self._directory}/{self.intake.parsers[host].path}"

    def _request_all(self, requests: Mapping[str, Request], deadline_s: float) -> None:
        for answer in self._injectors.send_all(requests, deadline_s).values():
            answer.expect()

    def _upload_files(self, host: str) -> None:
        release = self._release_on[host]
        files = release.system.server(host).read_files()
        self._installed[host] = [*files, *self._specs[host].logs, *self._specs[host].own_logs]
        for path, content in files.items():
            self._put(host, content, f"{self._directory}/{path}")
        if host in release.programs:
            release.programs[host].link_into(self._directory)

    def _put(self, host: str, content: bytes, path: str) -> None:
        self._cluster.remotes[host].put(content, path, 0o755 if content.startswith(ELF_MAGIC) else 0o644)

    def stage(self, release: Release) -> None:
        """Put a release's files on all hosts, ready for an upgrade.  Raises HostError."""
        if release.version not in self._releases:
            self._on_each_host(lambda host: self._stage_on(host, release))
            self._releases = {**self._releases, release.version: release}

    def _stage_on(self, host: str, release: Release) -> None:
        for path, content in release.system.server(host).read_files().items():
            self._put(host, content, releases.staged_path(self._directory, release, path))
        if trees := release.programs[host].tree_names:
            release.programs[host].store.link(trees, {})

    def init(self, within_s: float) -> None:
        """Make a cluster of servers that need that (`ServerSpec.init`).  Raises HarnessError."""
        members = {host: server for host, server in self._servers.items() if self._monitor.is_member(host)}
        commands = {host: server.init(within_s) for host, server in members.items() if server.init}
        if any(commands.values()):
            self._monitor.log("initializing the cluster")
        for round_ in itertools.zip_longest(*commands.values()):
            for host, argv in zip(commands, round_, strict=True):
                if argv:
                    self._init_output = self._run_init_command(host, argv, self._init_output, within_s + INIT_GRACE_S)

    def _run_init_command(self, host: str, argv: Sequence[str], stdin: bytes, deadline_s: float) -> bytes:
        remote = self._cluster.remotes[host]
        command = self._cluster.privilege[host] + remote.limited(
            deadline_s, *self._release_on[host].with_programs(host, argv)
        )
        result = remote.run(command, deadline_s=deadline_s + 3, input=stdin, check=False)
        if result.status != 0:
            why = " ".join(result.stderr[-QUOTED_BYTES:].decode(errors="replace").split())
            raise HarnessError(
                f"{host}: {why or f'a command that initializes the cluster failed with exit code {result.status}'}",
                remedy="No fault was injected. Look at the command and at the servers' logs. "
                "If it only needs more time, raise [time] start_s.",
            )
        return result.stdout

    def prepare(self, deadline_s: float) -> bool:
        """Give the servers what they need before the run begins; False if they need nothing.  Raises HostError."""
        host, remote = next(iter(self._cluster.remotes.items()))
        command = self._servers[host].prepare
        if command:
            remote.run(shlex.join(self._release_on[host].with_programs(host, command)), deadline_s=deadline_s)
        return bool(command)

    def _start_definition(self, host: str) -> dict[str, Any]:
        return self._definition(host, self._release_on[host])

    def _definition(self, host: str, release: Release) -> dict[str, Any]:
        """The server of a release, as the injector starts it."""
        spec = release.system.server(host)
        command = spec.command
        is_skewed = host in self._cluster.hosts_with(VDSO)
        server: dict[str, Any] = {
            "argv": spec.argv,
            "cwd": command.cwd,
            "env": release.environment(host) | ({} if spec.container else command.env),
            "stdout": command.output,
            "stderr": command.output,
            "clock": command.clock if is_skewed else None,
            "supervisor": command.takes_wrappers,
            "step_down_s": self._step_down_s,
        }
        snapshots = host in self._cluster.hosts_with(SNAPSHOTS)
        if snapshots or host in self._cluster.hosts_with(SECCOMP):
            server["syncs"] = {"wrap_at": len(command.argv) if command.takes_wrappers else 0, "snapshots": snapshots}
        if command.restart_s is not None:
            server["restart_s"] = command.restart_s
        if host in self._cluster.services:  # nothing that it saves is needed, and a shell as process 1 ignores SIGTERM
            server["stop_s"] = 0
        if spec.startup.restart != "no":
            server["restart"] = spec.startup.restart
        if health := self._health(host, release):
            server["health"] = health
        if command.exits:
            server["exits"] = [{"status": e.status, "line": e.line, "faults": list(e.faults)} for e in command.exits]
        if command.reader:
            server["reader"] = list(command.reader)
        if command.clck is not None:
            server["clck"] = list(command.clck)
        if spec.step_down:
            server["step_down"] = release.with_programs(host, spec.step_down)
        return server | self._places(host, spec)

    def _places(self, host: str, spec: ServerSpec) -> dict[str, Any]:
        """The part of a definition that says where the server's files are."""
        places: dict[str, Any] = {}
        if spec.state_files:
            places["disk"] = [f"{glob.escape(self._directory)}/{path}" for path in spec.state_files.paths]
            places["watch"] = spec.state_files.parse_changed is not None
        if spec.data_dir:
            places["data"] = {"path": spec.data_dir, "installed": self._installed[host], "seed": self._seed}
        if spec.container:
            places["container"] = f"{self._directory}/{container_on_host.FOLDER}"
        if spec.container and spec.data_dir:
            places["data"]["layers"] = container_on_host.layers(self._directory, spec.container.name)
        return places

    def _health(self, host: str, release: Release) -> dict[str, Any]:
        """The host's health check, as the injector takes it; empty if it has none."""
        spec, trees = release.system.server(host), release.programs[host].trees if host in release.programs else {}
        check = health_check(spec, trees)
        return asdict(check) if check and check.test else {}

    def catch_up(self, deadline_s: float) -> dict[str, dict[str, int | None]]:
        """Like `Intake.drain`, while the servers run.  Candidates first record the acts that they hold back."""

        def catch_up(host: str) -> None:
            if heartbeat := self._specs[host].heartbeat:
                self._folders[host].run(_FLUSH.format(path=shlex.quote(heartbeat.flush_path)))
            self._injectors[host].request("drain", deadline_s).expect()

        failed = self._on_each_host(catch_up, raises=False)
        received = {host: self.intake.received(host) for host in self._servers}
        return {host: {"sent": None if host in failed else n, "received": n} for host, n in received.items()}

    def stop_servers(self, deadline_s: float) -> None:
        """Stop every server gracefully; one that does not exit is killed by its injector.

        Candidates go first, and the leader goes last.  Otherwise it might hand over its leadership, which is no
        election under test, or wait for a successor that has exited: etcd does for 7 s.
        """
        self._status_poller.stop()
        self._probations.stop()
        self.order.on_shutdown()
        self.intake.shutdown_ns = self.intake.shutdown_ns or time.monotonic_ns()
        stop, leader = Request(do="stop", how="stop"), self._monitor.leader()
        followers = [host for host in self._servers if host not in (*self._candidates, *self._unstarted, leader)]
        answers = self._injectors.send_all(dict.fromkeys(self._candidates, stop), deadline_s)
        answers |= self._injectors.send_all({host: {**stop, "stop_s": self._stop_s} for host in followers}, deadline_s)
        if leader is not None:
            stop_s = min(self._stop_s, LAST_STOP_S) * self._injectors[leader].slowness
            answers |= self._injectors.send_all({leader: {**stop, "stop_s": stop_s}}, deadline_s)
        services = [host for host in self._cluster.services if host not in self._unstarted]
        answers |= self._injectors.send_all(dict.fromkeys(services, stop), deadline_s)
        for host, answer in answers.items():
            if not answer.ok:
                LOG.warning("%s: the server did not stop cleanly: %s", host, answer.error)

    # ---- faults ------------------------------------------------------------------------------------------------------

    def send_all(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, Answer]:
        requests = {host: self._completed(host, request) for host, request in requests.items()}
        if any(_is_for_power_command(request) for request in requests.values()):
            return self._power_faults.send_all(requests)
        if self._moves.handles(requests):
            return self._moves.send_all(requests, deadline_s)
        self.intake.skewed |= {host for host, request in requests.items() if request["do"] in CLOCK_ACTIONS}
        requests = {host: self._probations.with_outcome(host, request) for host, request in requests.items()}
        answers = self._injectors.send_all(requests, deadline_s)
        for host, answer in answers.items():
            if answer.verified.get("on_probation"):
                self.intake.changed_data.add(host)
                self._probations.begin(host, requests[host]["fault"])
        return answers

    def _completed(self, host: str, request: Request) -> Request:
        """The request, with what a kind of fault cannot know: the host's back end, the releases, the clients' ports."""
        for name in request.get("backends", ()):
            if host in self._cluster.hosts_with(BACKENDS[name]):
                request = {**request, "backend": name}
                break
        if request["do"] == "upgrade":
            release = self._releases[request["version"]]
            fields = releases.switch_fields(host, self._directory, release, self._releases.values())
            return {**request, **fields, "server": self._definition(host, release)}
        if "clients" in request:
            return {**request, "clients": self._client_access(host) | request["clients"]}
        return request

    def _client_access(self, host: str) -> dict[str, Any]:
        """How clients reach a server.  The other servers are spared, because they may use the same ports."""
        profile, server = self._system.profile(), self._servers[host]
        ports = {port.number for port in profile.ports if port.protocol == "tcp" and not port.peers}
        ports = ports.union([server.client_port or profile.default_port]) - {0}
        peers = [name for name in self._servers if name not in self._candidates]
        spared = [address for name in peers for address in self._cluster.addresses[name]]
        return {"ports": sorted(ports), "spared": spared, "user": server.user}

    def arm(self, requests: Mapping[str, Request], when: When, cancelled: threading.Event) -> dict[str, Answer]:
        """Have each host apply its request when its server reports the event; see `Injectors.send_armed`."""
        self.intake.skewed |= {host for host, request in requests.items() if request["do"] in CLOCK_ACTIONS}
        bounds = {"nth": when.nth, "after_ms": when.after_ms, "within_s": when.within_s}
        armed = {}
        for host, request in requests.items():
            events = synonyms.SynonymDict(self._release_on[host].system.server(host).events)
            path, lines = self._log_path(host), events[when.event]
            armed[host] = {**self._completed(host, request), "when": {"path": path, "lines": lines, **bounds}}
        return self._injectors.send_armed(armed, when.within_s + when.after_ms / 1000 + ANSWER_S, cancelled)

    def _on_power_loss(self, host: str) -> None:
        """The host has lost power.  Its server's last lines have arrived."""
        self._monitor.report(host, "stopped", {"how": "power"}, controller_ns=time.monotonic_ns())

    def _log_tails(self, host: str) -> str:
        return reboots.save_log_tails(self._folders[host], self._servers[host].logs)

    def _reboot(self, host: str, log_tails: str) -> None:
        """The host has power again: wait for it to boot, and restart its injector and server.  Raises HostError."""
        path = self._log_path(host)
        offsets = {EVENTS: reboots.await_boot(self._cluster.remotes[host], self._folders[host], path, log_tails)}
        if heartbeat := self._servers[host].heartbeat:
            self._folders[host].run(f'rm -f "$1"/{shlex.quote(heartbeat.path)}')
            offsets[HEARTBEATS] = (0, 0)
        self._upload_files(host)
        for release in list(self._releases.values())[1:]:
            self._stage_on(host, release)
        self._injectors.restart(host, offsets)
        self.start_latency(reboots.DEADLINE_S, [host])
        if host in self._resting:
            self._define([host], reboots.DEADLINE_S)
            return
        self._injectors[host].request(
            "start", reboots.DEADLINE_S, server=self._start_definition(host), booted=True
        ).expect()

    def _on_lines(self, host: str, stream: str, lines: list[Line]) -> None:
        if stream == HEARTBEATS:
            self._monitor.saw_act(host)
        else:
            self.intake.on_lines(host, [masking.masked(line) if isinstance(line, str) else line for line in lines])

    def _on_event(self, host: str, event: dict[str, Any]) -> None:
        if event["event"] == "upgraded":  # after the last line of the old release, and before the first of the new one
            release = self._release_on[host] = self._releases[event["version"]]
            self.intake.parsers[host] = release.system.server(host).parser()
        else:
            if lines := event.get("last_lines"):
                event = event | {"last_lines": list(map(masking.masked, lines))}
            self.intake.on_event(host, event)
            self.order.on_event(host, event)

    # ---- the servers' files ------------------------------------------------------------------------------------------

    def sample_log_line(self, host: str) -> str:
        """A line that shows what the host's server reports; empty if there is none.  Raises HostError."""
        return sample_line(self.output(host))

    def output(self, host: str) -> list[str]:
        """The last lines that the host's program printed itself.  Raises HostError."""
        return list(filter(str.strip, map(self._specs[host].unwrap, self._last_lines(host))))

    def log_problems(self) -> dict[str, str]:
        """By host, why its server's log is incomplete (`ServerSpec.check_log`).  A lost host has no entry."""
        problems: dict[str, str] = {}

        def check(host: str) -> None:
            if (command := self._specs[host].check_log) and host not in self._unstarted:
                problems[host] = printable(self._folders[host].run(shlex.join(command)))

        self._on_each_host(check, raises=False)
        return {host: problems[host] for host in self._servers if problems.get(host)}

    def exec_error(self, host: str) -> str:
        """The last line in a server's log about a program that cannot be run; empty if none is.  Raises HostError."""
        lines = reversed(self._last_lines(host))
        return next((line for line in lines if line.endswith(EXEC_ERRORS) or container_on_host.NOT_STARTED in line), "")

    def exit_reason(self, host: str) -> str:
        """The line of a server's log that most likely says why it exited; empty if none does.  Raises HostError."""
        lines = self._last_lines(host)
        return next((printable(line) for line in lines if container_on_host.NOT_STARTED in line), exit_reason(lines))

    def _last_lines(self, host: str) -> list[str]:
        path = shlex.quote((self.intake.parsers.get(host) or self._specs[host].parser()).path)
        tail = self._folders[host].run(f'tail -c {SAMPLED_BYTES} "$1"/{path} 2>/dev/null || true')
        return masking.masked(tail).splitlines()

    def inspect(self, folders: Mapping[str, Path], deadline_s: float) -> None:
        """Fetch the servers' data if their system inspects it, and record the errors that it finds."""
        started = {host: server for host, server in self._servers.items() if host not in self._unstarted}
        inspections = {host: server.inspection for host, server in started.items() if server.inspection}
        if not inspections:
            return
        data_dirs = {host: folder / "data" for host, folder in folders.items()}

        def fetch(host: str) -> None:
            self._folders[host].chown_to_login()
            if host in inspections:
                data_folder.fetch(
                    self._cluster.remotes[host],
                    f"{self._directory}/{inspections[host].directory}",
                    data_dirs[host],
                    deadline_s,
                )

        missing = self._on_each_host(fetch, raises=False)
        for host, problem in missing.items():
            self._monitor.log(f"{host}: the data of its server is not inspected: {problem}")
        try:
            for host, reported in _find_errors(inspections, data_dirs):
                value = {"signature": reported.signature, "line": reported.line, "count": reported.count}
                self._monitor.report(host, "complaint", value, controller_ns=time.monotonic_ns())
        except HarnessError:
            raise
        except Exception as error:  # noqa: BLE001 - a plug-in's parser, on files that may hold anything
            self._monitor.log(f"the servers' data cannot be inspected: {describe_unexpected(error)}")
        finally:
            masking.mask_files(path for folder in data_dirs.values() for path in folder.rglob("*"))

    def collect(self, folders: Mapping[str, Path], deadline_s: float) -> list[str]:
        """Fetch every host's logs and journal into its folder.  Returns what could not be fetched, and why."""
        started = time.monotonic()
        problems: list[str] = []

        def fetch(host: str) -> None:
            self._folders[host].chown_to_login()
            for log in () if host in self._unstarted else self._specs[host].logs:
                remaining_s = max(1.0, deadline_s - (time.monotonic() - started) / self._injectors[host].slowness)
                try:
                    self._cluster.remotes[host].get(
                        f"{self._directory}/{log}", folders[host] / log, deadline_s=remaining_s
                    )
                except UNREACHABLE as error:
                    problems.append(f"{log} of {host} could not be fetched: {error}")
                finally:
                    masking.mask_files([folders[host] / log])

        failures = self._on_each_host(fetch, raises=False)
        return problems + [f"no log of {host} could be fetched: {reason}" for host, reason in failures.items()]


def _is_for_power_command(request: Request) -> bool:
    return request.get("by") == POWER_COMMAND and request.get("backend") != SNAPSHOTS.name


def _find_errors(
    inspections: Mapping[str, Inspection], copies: Mapping[str, Path]
) -> Iterator[tuple[str, ReportedError]]:
    """Run the inspections on the local copies that have arrived.  Both are by host."""
    hosts_by_directory: dict[str, list[str]] = {}
    for host, inspection in inspections.items():
        hosts_by_directory.setdefault(inspection.directory, []).append(host)
    for hosts in hosts_by_directory.values():
        yield from inspections[hosts[0]].find_errors({host: copies[host] for host in hosts if copies[host].is_dir()})


_HEAL = f'python3 "$1/injector/{ARCHIVE}" heal --dir "$1/injector" --slowness "$ONETHRONE_SLOWNESS"'
_FLUSH = 'f="$1"/{path}; : > "$f"; for _ in $(seq 500); do test -e "$f" || exit 0; sleep 0.02; done; exit 1'
