"""Runs on servers that are already running: finds them, follows their logs, and leaves them as they were.

`attach` finds the servers and reads their configuration, without changing anything. `AttachedDeployment` then replaces
the usual `Deployment`. For each server, the injector runs two helper processes: one streams its log, and one polls its
status.
"""

from __future__ import annotations

import base64
import ipaddress
import json
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.model.schema import RunOp
from onethrone.harness import ConnectionRefused, HostError, UnusableHosts, UsageError
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs import programs
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.systems import oldest_releases, registry
from onethrone.harness.systems.interface import Ensemble, Node, ServerSpec, System
from onethrone.harness.systems.services import unwrapped
from onethrone.harness.util import masking
from onethrone.harness.util.process import signals
from onethrone.harness.workloads.interface import SocketLike
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.injector.pods import COMMAND as POD_COMMAND
from onethrone.plugins.applications.plan.hosts import with_applications
from onethrone.plugins.attach import find_server_on_host, running_releases, script_on_host
from onethrone.plugins.attach.plan import AttachPlan
from onethrone.plugins.attach.running_releases import OldServer
from onethrone.plugins.attach.system import WHERE, AttachedSystem, RunningServer, Script, SupportsAttach
from onethrone.plugins.compose import knowledge
from onethrone.plugins.kubernetes.cluster import coordinators, traits
from onethrone.plugins.kubernetes.cluster.pods import dns_names
from onethrone.plugins.kubernetes.cluster.startup import SelectedPods
from onethrone.plugins.kubernetes.runs import leader_watch
from onethrone.plugins.kubernetes.systems.in_pods import InPods, reworded

LOG_STREAMER, POLLER = "log", "asker"
"""The names by which a host's injector knows the two helper processes."""
FORMING_S, SETTLING_S, RETRY_PAUSE_S = 60.0, 5.0, 2.0
"""How long `attach` keeps trying on pods that were just installed, and on others. Running pods may lack a leader."""


def attach(plan: Plan, cluster: ConnectedHosts, directory: str, *, dry_run: bool) -> tuple[AttachedSystem, Ensemble]:
    """Finds the servers that run on these hosts, and reads their configuration. Raises UsageError.

    Returns the system that represents them, and their ensemble. With `dry_run`, no script of the system runs on the
    hosts.
    """
    if not plan.kubernetes.enabled:
        return _attach_once(plan, cluster, directory, dry_run)
    if cluster.pods and plan.kubernetes.marks_leader:
        plan = leader_watch.with_first_leader(plan, cluster.pods)
    deadline = time.monotonic() + (SETTLING_S if plan.kubernetes.namespace else FORMING_S)
    while True:
        try:
            return _attach_once(plan, cluster, directory, dry_run)
        except UsageError as error:
            if error.where == coordinators.WHERE or time.monotonic() > deadline:
                raise reworded(error) from None
        time.sleep(RETRY_PAUSE_S)


def _attach_once(plan: Plan, cluster: ConnectedHosts, directory: str, dry_run: bool) -> tuple[AttachedSystem, Ensemble]:
    """Makes one attempt at `attach`."""
    planned, in_pods = unwrapped(system_of(plan)), plan.kubernetes.enabled
    assert isinstance(planned, SupportsAttach)
    may_write = plan.kubernetes.may_write and plan.workload.is_default and planned.profile().clients is not None
    running = find_running(plan, cluster)
    servers = {
        host: replace(
            server, run=None if dry_run else _runner(plan, cluster, server), in_pod=in_pods, gets_clients=may_write
        )
        for host, server in running.items()
        if host in plan.hosts.names or not in_pods
    }
    adapt_clients = None
    if may_write and not dry_run:  # first, because it may create a group that the configuration must include
        connect = partial(_connect, cluster, next(iter(servers)))
        adapt_clients = knowledge.for_system(plan.system).prepare_pods(servers, connect)
    old = _old_server(plan.system, servers)
    try:
        config = planned.read_configuration(servers)
    except UsageError as error:
        if old:
            raise old.explain(error) from None
        raise
    # Kubernetes has told us each pod's address, whichever DNS name or Service its peers reach it by.
    addresses = {} if in_pods else config.addresses
    nodes = {
        host: Node(host, config.sids[host], _address(host, addresses.get(host, ""), cluster), directory)
        for host in sorted(servers, key=config.sids.__getitem__)
    }
    ensemble = Ensemble(nodes, config.observers, config.groups, config.weights, owners=cluster.book.owners)
    system = registry.create(plan.system, config.settings, ensemble)
    clients = system.profile().clients if may_write else None
    if clients and adapt_clients:
        clients = replace(clients, sessions=adapt_clients(clients.sessions))
    if in_pods:
        system = InPods(system, ensemble, plan.kubernetes.coordinator_hosts, _coordinators(plan, cluster, system))
    if cluster.pods and plan.applications:
        system = with_applications(system, plan.applications, ensemble, dns_names(cluster.pods.kubectl))
    warnings, pod_traits = list(old.warnings) if old else [], None
    if in_pods and cluster.pods:
        selected = SelectedPods(cluster.pods.kubectl, plan)
        warnings += traits.notes(plan.kubernetes, selected.members, selected.tested)
        pod_traits = traits.traits_of(plan.kubernetes, selected.members, selected.tested)
    return AttachedSystem(system, ensemble, running, config, warnings, clients, pod_traits), ensemble


def _runner(plan: Plan, cluster: ConnectedHosts, server: RunningServer) -> Callable[[Script], str]:
    """Returns the function that runs scripts next to a server, with the variables by which they find it."""
    env = {"ONETHRONE_PORTS": " ".join(map(str, server.listens))}
    if plan.kubernetes.enabled:
        env |= {"ONETHRONE_POD": cluster.addresses[server.host][0], "ONETHRONE_MEMBERS": " ".join(plan.hosts.names)}
    return partial(run_script, cluster, server.host, plan.hosts.directory, env)


def _connect(cluster: ConnectedHosts, host: str, port: int) -> SocketLike:
    """Connects to a port of a host's server, which may not listen on the loopback address."""
    try:
        return cluster.remotes[host].forward("127.0.0.1", port)
    except ConnectionRefused:
        return cluster.remotes[host].forward(cluster.addresses[host][0], port)


def _coordinators(plan: Plan, cluster: ConnectedHosts, system: System) -> tuple[str, ...]:
    """Returns the hosts that replace the primary of a system in pods. Raises UsageError if the plan leaves one out."""
    assert cluster.pods is not None
    if (replication := system.profile().replication) is None:
        return ()
    used = {name for name in replication.coordinators if name in cluster.addresses}
    for name in sorted({*replication.coordinators} - used):
        addresses = _resolved(cluster.remotes[plan.hosts.names[0]], name)
        if any(ipaddress.ip_address(address).is_loopback for address in addresses):  # each member has a sidecar
            used.update(plan.hosts.names)
        else:
            pods = coordinators.pods_at(cluster.pods.kubectl, plan.kubernetes, addresses)
            used.update(coordinators.hosts_of(name, pods, cluster.addresses))
    return coordinators.deciding(plan.kubernetes, used)


def _old_server(system: str, servers: Mapping[str, RunningServer]) -> OldServer | None:
    """Returns the first server whose recent log shows a release older than the system supports, or None."""
    declared = oldest_releases.of_class(registry.load(system))
    if not declared:
        return None
    try:
        log_format = registry.log_format(system)
    except UsageError:  # its log names no release that we could read
        return None
    backlogs = signals.thread_map(lambda server: server.backlog(), servers.values())
    for host, lines in zip(servers, backlogs, strict=True):
        if old := running_releases.find(host, lines, log_format, declared):
            return old
    return None


def _address(host: str, configured: str, cluster: ConnectedHosts) -> str:
    """Returns the IP address by which peers know this server. Raises UsageError if its host does not have it."""
    own = cluster.addresses[host]
    others = [remote for name, remote in cluster.remotes.items() if name != host] or [cluster.remotes[host]]
    resolved = _resolved(others[0], configured)
    if not configured or "0.0.0.0" in resolved:
        return own[0]
    if not {*resolved} & {*own}:
        raise UsageError(
            f"{host}: the server is configured with the address {configured}, but the host has {join_names(list(own))}",
            where=WHERE,
            remedy="Check that the OpenSSH config points to the right host.",
        )
    return next(address for address in resolved if address in own)


def _resolved(remote: Remote, name: str) -> list[str]:
    """Returns the IP addresses that `name` resolves to on the host `remote`. An IP address resolves to itself."""
    try:
        return [str(ipaddress.ip_address(name))]
    except ValueError:
        output = remote.run(["getent", "ahosts", name], check=False, idempotent=True).text
        return list(dict.fromkeys(line.split()[0] for line in output.splitlines()))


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
        self._attached_hosts = cluster.pods.attached if cluster.pods else list(cluster.remotes)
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
        self._cluster.on_each_host(self.installation.upload_files)
        self._attach_to(self._attached_hosts, deadline_s)
        states = self._attached.current_states(self.intake.parsers)
        for name, sid in self.intake.sids.items():
            self._monitor.report(name, "started", {"sid": sid}, controller_ns=self._discovered_ns)
            for state in states[name]:
                self._monitor.report(
                    name, "state", state.value(sid, self.intake.sid_by_identity), controller_ns=self._discovered_ns + 1
                )
        self._stream_logs()
        self._status_poller.start()

    def _attach_to(self, hosts: Sequence[str], deadline_s: float) -> None:
        """Starts the helper processes on these hosts, and makes their injectors find the servers. Raises HostError."""
        streamers, pollers, servers = {}, {}, {}
        for host in hosts:
            spec = self.installation.specs[host]
            streamers[host] = {"do": "start", "server": _helper_definition(LOG_STREAMER, spec, {})}
            if spec.poller:
                environment = self.installation.release_on[host].environment(host)
                pollers[host] = {"do": "start", "server": _helper_definition(POLLER, spec.poller, environment)}
            servers[host] = {"do": "attach", "server": self._attached.injector_spec(host)}
        for requests in (streamers, pollers, servers):
            self._injectors.expect_all(requests, deadline_s)

    def stop_servers(self, deadline_s: float) -> None:
        """Makes sure that every server is running as it was before the run, and stops the helper processes."""
        self._status_poller.stop()
        self.order.on_shutdown()
        for host, answer in self._injectors.request_all("stop", deadline_s, stop_s=0).items():
            if not answer.ok and host in self._attached_hosts:
                self.intake.fail(host, f"the server could not be restored to its original state: {answer.error}")
        for program in (LOG_STREAMER, POLLER):
            self._injectors.request_all("stop", deadline_s, name=program)

    def _on_event(self, host: str, event: dict[str, Any]) -> None:
        """Makes the run incomplete if a helper process exits unexpectedly. Handles other events as usual."""
        program = event.get("server")
        if event["event"] != "stopped" or program not in (LOG_STREAMER, POLLER):
            super()._on_event(host, event)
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


# ---- finding the servers ---------------------------------------------------------------------------------------------

DEADLINE_S = 60.0
SCRIPT_S = 30.0
"""Maximum seconds for a `Script`."""
FILE_MAX, BACKLOG_MAX = 1 << 20, 4 << 20
"""Maximum bytes that are read of a file, and of a log."""

_QUERY = """
import socket, sys
for address in ("127.0.0.1", "::1", *sys.argv[3:]):
    try:
        with socket.create_connection((address, int(sys.argv[1])), 2) as sock:
            sock.sendall(sys.argv[2].encode())
            sock.settimeout(3)
            reply = b""
            while len(reply) < 8 << 20 and (part := sock.recv(65536)):
                reply += part
            sys.stdout.buffer.write(reply)
            break
    except OSError:
        continue
"""


def run_script(cluster: ConnectedHosts, host: str, directory: str, env: Mapping[str, str], script: Script) -> str:
    """Runs a system's script on the host as root, and returns its output. Implements `RunningServer.run`.

    `directory` is where the host keeps the programs of runs. Raises HostError and UnavailableProgram.
    """
    remote, privilege = cluster.remotes[host], cluster.privilege[host]
    with programs.environment_with(remote, privilege, script.programs, directory) as paths:
        request = {
            "command": script.command,
            "files": {name: base64.b64encode(content).decode() for name, content in script.files.items()},
            "env": {**paths, **env, **script.env},
            "within_s": SCRIPT_S,
        }
        command = remote.limited(DEADLINE_S, "python3", "-c", Path(script_on_host.__file__).read_text())
        stdin = json.dumps(request).encode()
        result = remote.run(privilege + command, input=stdin, deadline_s=DEADLINE_S + 3, check=False, idempotent=True)
    if result.status:
        lines = masking.masked(result.stderr.decode(errors="replace")).strip().splitlines()
        raise HostError(host, lines[-1][:200] if lines else "the command failed without an error message")
    return masking.masked(result.text)


def find_running(plan: Plan, cluster: ConnectedHosts) -> dict[str, RunningServer]:
    """Returns the running servers that the plan attaches to, by host. Raises UsageError or HostError."""
    if cluster.pods:
        return find_servers({host: cluster.remotes[host] for host in cluster.pods.attached}, cluster.privilege, None)
    return find_servers(cluster.remotes, cluster.privilege, plan.attach)


def find_servers(
    remotes: Mapping[str, Remote], privilege: Mapping[str, str], attach: AttachPlan | None
) -> dict[str, RunningServer]:
    """Returns the running server on each host. Raises UsageError that lists each host without one, or HostError."""

    def find_one(host: str) -> RunningServer | str:
        return find_server(remotes[host], privilege[host], attach)

    servers = dict(zip(remotes, signals.thread_map(find_one, remotes), strict=True))
    if problems := [f"{host}: {reason}" for host, reason in servers.items() if isinstance(reason, str)]:
        raise UnusableHosts(problems, remedy="Check the [attach] section of the plan.")
    return {host: server for host, server in servers.items() if isinstance(server, RunningServer)}


def find_server(remote: Remote, privilege: str, attach: AttachPlan | None) -> RunningServer | str:
    """Returns the server that `attach` describes on the host, or the reason why none was found. Raises HostError.

    If `attach` is None, the host is a Kubernetes pod, and knows the server's container.
    """
    criteria = {"pod": shlex.join(POD_COMMAND)}
    if attach is not None:
        criteria = {key: value.replace("{host}", remote.name) for key, value in msgspec.structs.asdict(attach).items()}
    argv = remote.limited(DEADLINE_S, "python3", "-", json.dumps(criteria))
    source = Path(find_server_on_host.__file__).read_bytes()
    result = remote.run(privilege + argv, input=source, deadline_s=DEADLINE_S + 3, idempotent=True)
    try:
        facts: dict[str, Any] = json.loads(result.stdout)
    except ValueError:
        raise HostError(
            remote.name, "cannot parse the host's description of its server", output=result.text[:500]
        ) from None
    if "error" in facts:
        return str(facts["error"])
    pid = facts["pid"]

    def output(command: list[str], bytes_max: int) -> bytes:
        """Runs a command as root, and returns the last `bytes_max` bytes of its output."""
        script = f"{remote.limited(20, *command)} 2>/dev/null | tail -c {bytes_max}"
        return remote.run(f"{privilege}sh -c {shlex.quote(script)}", deadline_s=DEADLINE_S, idempotent=True).stdout

    def read(path: str) -> bytes:
        """Returns the start of a file as the server sees it, through its root or working directory."""
        proc_path = f"/proc/{pid}/root{path}" if path.startswith("/") else f"/proc/{pid}/cwd/{path}"
        result = remote.run(
            privilege + remote.limited(10, "head", "-c", str(FILE_MAX), proc_path), check=False, idempotent=True
        )
        if result.status:
            raise HostError(remote.name, f"cannot read {path}, which {facts['what']} uses")
        return result.stdout

    def getenv(name: str) -> str:
        """Returns one of the server's environment variables. The rest stay on the host, as they may hold secrets."""
        entry = output(["grep", "-z", "-m1", f"^{name}=", f"/proc/{pid}/environ"], FILE_MAX)
        return entry.decode("utf-8", "replace").rstrip("\0").partition("=")[2]

    def query(port: int, text: str) -> str:
        """Sends `text` to a TCP port on the host, and returns the reply."""
        own = remote.run("hostname -I", check=False, idempotent=True).text.split()
        query_argv = ["python3", "-c", _QUERY, str(port), text, *own]
        return remote.run(shlex.join(query_argv), check=False, deadline_s=DEADLINE_S, idempotent=True).text

    return RunningServer(
        host=remote.name,
        label=facts["what"],
        pid=pid,
        argv=tuple(facts["argv"]) or (facts["program"],),
        listens=frozenset(facts["listens"]),
        read=read,
        query=query,
        getenv=getenv,
        log=facts["log"],
        backlog=lambda: output(facts["backlog"], BACKLOG_MAX).decode("utf-8", "replace").splitlines(),
        attach={
            "what": facts["what"],
            "find": facts["find"],
            "program": facts["program"],
            "start": None if facts["no_start"] else facts["start"],
            "hold": facts["hold"],
            "in_pod": attach is None,
        },
        irreversible={key: reason for key in ("start", "network") if (reason := facts.get(f"no_{key}", ""))},
    )
