"""A run on servers that are already running: finds them, follows their logs, and leaves them as they were.

`attach` finds the servers and reads their configuration, and changes none.  `AttachedDeployment` then stands in for
a `Deployment`.  Beside each server, the injector runs two helpers: one streams its log, and one polls its status.
"""

from __future__ import annotations

import base64
import ipaddress
import json
import shlex
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.schema import RunOp
from onethrone.harness import HostError, UnusableHosts, UsageError, masking
from onethrone.harness.common import signals
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.attach import AttachPlan
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs import find_server_on_host, programs, script_on_host
from onethrone.harness.runs.cluster import Cluster
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.systems import oldest_releases, registry, running_releases
from onethrone.harness.systems.attached import WHERE, AttachedSystem, RunningServer, Script, SupportsAttach
from onethrone.harness.systems.interface import Ensemble, Node, ServerSpec
from onethrone.harness.systems.running_releases import OldServer
from onethrone.nemesis.formatting import join_names

LOG_STREAMER, POLLER = "log", "asker"
"""The names of the helpers beside a server, as its host's injector knows them."""


def attach(plan: Plan, cluster: Cluster, directory: str, *, dry_run: bool) -> tuple[AttachedSystem, Ensemble]:
    """The servers that run on these hosts, and who they are.  Raises UsageError."""
    planned = system_of(plan)
    assert isinstance(planned, SupportsAttach)
    servers = find_servers(cluster.remotes, cluster.privilege, plan.attach)
    for host, server in () if dry_run else servers.items():
        env = {"ONETHRONE_PORTS": " ".join(map(str, server.listens))}
        servers[host] = replace(server, run=partial(run_script, cluster, host, plan.hosts.directory, env))
    old = _old_server(plan.system, servers)
    try:
        config = planned.read_configuration(servers)
    except UsageError as error:
        if old:
            raise old.explain(error) from None
        raise
    nodes = {
        host: Node(host, config.sids[host], _address(host, config.addresses.get(host, ""), cluster), directory)
        for host in sorted(servers, key=config.sids.__getitem__)
    }
    ensemble = Ensemble(nodes, config.observers, config.groups, config.weights)
    system = registry.create(plan.system, config.settings, ensemble)
    return AttachedSystem(system, ensemble, servers, config, old.warnings if old else ()), ensemble


def _old_server(system: str, servers: Mapping[str, RunningServer]) -> OldServer | None:
    """The first server whose recent log shows a release that is older than the system supports."""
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


def _address(host: str, configured: str, cluster: Cluster) -> str:
    """The address by which the other servers know this one.  Raises UsageError if its host does not have it."""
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
    """The addresses of a name, as another host knows them."""
    try:
        return [str(ipaddress.ip_address(name))]
    except ValueError:
        output = remote.run(["getent", "ahosts", name], check=False, idempotent=True).text
        return list(dict.fromkeys(line.split()[0] for line in output.splitlines()))


class AttachedDeployment(Deployment):
    """See `Deployment`.  The servers run before it, and after it."""

    def __init__(
        self, plan: Plan, cluster: Cluster, system: AttachedSystem, directory: str, run: RunOp, monitor: ClusterMonitor
    ) -> None:
        super().__init__(plan, cluster, system, directory, run, monitor)
        self._attached = system
        self.files.backlog = system.backlog
        self.intake.skewed = set(cluster.remotes)  # nobody knows the time zone of their logs
        for group in system.leader_groups:  # before the time of the first states
            if reason := self.intake.record_group(group):
                raise UsageError(f"{group.label or group.group} cannot be checked: {reason}", where=WHERE)
        self._discovered_ns = time.monotonic_ns()
        """Before any injector starts, and so before every time that a line of a log can get."""

    def set_names(self, deadline_s: float) -> None:
        """Nothing: the servers' names are their owner's."""

    def start_servers(self, deadline_s: float) -> None:
        """Follow the servers' logs, and attach to them.  Raises HostError.

        New lines wait on the host until the servers' first states are in the history.  Otherwise `started` would erase
        what such a line said, and readers do not repeat themselves.
        """
        self._cluster.on_each_host(self.installation.upload_files)
        self._injectors.expect_all(
            {name: {"do": "start", "server": self._start_definition(name)} for name in self._injectors}, deadline_s
        )
        pollers = {name: server.poller for name, server in self.installation.servers.items() if server.poller}
        self._injectors.expect_all(
            {
                name: {
                    "do": "start",
                    "server": _helper_definition(
                        POLLER, pollers[name], self.installation.release_on[name].environment(name)
                    ),
                }
                for name in pollers
            },
            deadline_s,
        )
        self._injectors.expect_all(
            {name: {"do": "attach", "server": self._attached.injector_spec(name)} for name in self._injectors},
            deadline_s,
        )
        states = self._attached.current_states(self.intake.parsers)
        for name, sid in self.intake.sids.items():
            self._monitor.report(name, "started", {"sid": sid}, controller_ns=self._discovered_ns)
            for state in states[name]:
                self._monitor.report(
                    name, "state", state.value(sid, self.intake.sid_by_identity), controller_ns=self._discovered_ns + 1
                )
        self._stream_logs()
        self._status_poller.start()

    def _start_definition(self, name: str) -> dict[str, Any]:
        return _helper_definition(LOG_STREAMER, self.installation.servers[name], {})

    def stop_servers(self, deadline_s: float) -> None:
        """See that every server runs as before, and stop following their logs."""
        self._status_poller.stop()
        for host, answer in self._injectors.request_all("stop", deadline_s).items():
            if not answer.ok:
                self.intake.fail(host, f"the server could not be restored to its original state: {answer.error}")
        for program in (LOG_STREAMER, POLLER):
            self._injectors.request_all("stop", deadline_s, name=program)

    def _on_event(self, host: str, event: dict[str, Any]) -> None:
        program = event.get("server")
        if event["event"] != "stopped" or program not in (LOG_STREAMER, POLLER):
            super()._on_event(host, event)
        elif not event["asked"]:
            self.intake.fail(
                host, f"the helper process that monitors the server exited ({event['how']} {event['code']})"
            )


def _helper_definition(name: str, helper: ServerSpec, environment: dict[str, str]) -> dict[str, Any]:
    """A helper, as the injector starts it."""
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


def run_script(cluster: Cluster, host: str, directory: str, env: Mapping[str, str], script: Script) -> str:
    """Implements `RunningServer.run`.  `directory` holds the programs of runs.  Raises UnavailableProgram, too."""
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


def find_servers(
    remotes: Mapping[str, Remote], privilege: Mapping[str, str], attach: AttachPlan
) -> dict[str, RunningServer]:
    """The server of each host.  Raises UsageError with everything that is wrong, one host a line, or HostError."""

    def find_one(host: str) -> RunningServer | str:
        return find_server(remotes[host], privilege[host], attach)

    servers = dict(zip(remotes, signals.thread_map(find_one, remotes), strict=True))
    if problems := [f"{host}: {reason}" for host, reason in servers.items() if isinstance(reason, str)]:
        raise UnusableHosts(problems, remedy="Check the [attach] section of the plan.")
    return {host: server for host, server in servers.items() if isinstance(server, RunningServer)}


def find_server(remote: Remote, privilege: str, attach: AttachPlan) -> RunningServer | str:
    """The server, or why there is none."""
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
        """The last bytes of what a command prints, as root."""
        script = f"{remote.limited(20, *command)} 2>/dev/null | tail -c {bytes_max}"
        return remote.run(f"{privilege}sh -c {shlex.quote(script)}", deadline_s=DEADLINE_S, idempotent=True).stdout

    def read(path: str) -> bytes:
        proc_path = f"/proc/{pid}/root{path}" if path.startswith("/") else f"/proc/{pid}/cwd/{path}"
        result = remote.run(
            privilege + remote.limited(10, "head", "-c", str(FILE_MAX), proc_path), check=False, idempotent=True
        )
        if result.status:
            raise HostError(remote.name, f"cannot read {path}, which {facts['what']} uses")
        return result.stdout

    def getenv(name: str) -> str:
        """The other variables stay on the host, because they may hold secrets."""
        entry = output(["grep", "-z", "-m1", f"^{name}=", f"/proc/{pid}/environ"], FILE_MAX)
        return entry.decode("utf-8", "replace").rstrip("\0").partition("=")[2]

    def query(port: int, text: str) -> str:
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
        },
        irreversible={key: reason for key in ("start", "network") if (reason := facts.get(f"no_{key}", ""))},
    )
