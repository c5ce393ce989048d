"""A run on servers that somebody else runs: they are found, watched, hit, and left as they were.

`attach` finds them and reads their configuration.  `AttachedFleet` does with them what `Fleet` does with servers of its
own.  Beside each server, the injector runs programs of ours that follow its log, and ask it what it is.
"""

from __future__ import annotations

import ipaddress
import logging
import time
from typing import Any

from onethrone.checker.schema import RunOp
from onethrone.harness import UsageError
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs import discovery
from onethrone.harness.runs.cluster import Cluster
from onethrone.harness.runs.fleet import Fleet
from onethrone.harness.systems import registry
from onethrone.harness.systems.attached import AttachedSystem, SupportsAttach
from onethrone.harness.systems.base import Command, Ensemble, Node
from onethrone.nemesis.formatting import join_names

LOG = logging.getLogger("onethrone.fleet")

FOLLOWER, ASKER = "log", "asker"
"""Names of the programs of ours beside a server, as its host's injector knows them."""


def attach(plan: Plan, hosts: Cluster, directory: str) -> tuple[AttachedSystem, Ensemble]:
    """The servers that run on these hosts, and who they are.  Raises UsageError."""
    plug_in = registry.load(plan.system)
    assert issubclass(plug_in, SupportsAttach)
    servers = discovery.find(hosts.remotes, hosts.privilege, plan.attach)
    found = plug_in.read_configuration(servers)
    places = {
        host: Node(host, found.sids[host], _address(host, found.addresses.get(host, ""), hosts), directory)
        for host in sorted(servers, key=found.sids.__getitem__)
    }
    ensemble = Ensemble(places, found.observers, found.groups, found.weights)
    return AttachedSystem(plug_in(found.settings, ensemble), ensemble, servers, found.states), ensemble


def _address(host: str, configured: str, hosts: Cluster) -> str:
    """The address by which the other servers know this one.  Raises UsageError if its host does not have it."""
    own = hosts.addresses[host]
    others = [remote for name, remote in hosts.remotes.items() if name != host] or [hosts.remotes[host]]
    known = _resolved(others[0], configured)
    if not configured or "0.0.0.0" in known:
        return own[0]
    if not {*known} & {*own}:
        raise UsageError(
            f"{host}: its server is configured at {configured}, and the host has {join_names(list(own))}",
            where="[attach]",
            remedy="See that the OpenSSH config leads to the right host.",
        )
    return next(address for address in known if address in own)


def _resolved(remote: Remote, name: str) -> list[str]:
    """The addresses of a name, as another host knows them."""
    try:
        return [str(ipaddress.ip_address(name))]
    except ValueError:
        said = remote.run(["getent", "ahosts", name], check=False, idempotent=True).text
        return list(dict.fromkeys(line.split()[0] for line in said.splitlines()))


class AttachedFleet(Fleet):
    """See `Fleet`.  The servers run before it, and after it."""

    def __init__(
        self, plan: Plan, hosts: Cluster, system: AttachedSystem, directory: str, run: RunOp, observer: ClusterMonitor
    ) -> None:
        super().__init__(plan, hosts, system, directory, run, observer)
        self._attached = system
        self._bent = set(hosts.remotes)  # nobody knows the time zone of their logs
        self._found_ns = time.monotonic_ns()
        """Before any injector starts, and so before every time that a line of a log can get."""

    def start_servers(self, deadline_s: float) -> None:
        """Follow the servers' logs, and attach to them.  Raises HostError.

        New lines wait on the host until the servers' first states are in the history.  Otherwise `started` would erase
        what such a line said, and readers do not repeat themselves.
        """
        self._everywhere(self._put_files)
        self._order_all({name: {"do": "start", "server": self._server(name)} for name in self._injectors}, deadline_s)
        asking = {
            name: command for name in self._injectors if (command := self._attached.poller_command(name)) is not None
        }
        self._order_all({name: {"do": "start", "server": _ours(ASKER, asking[name])} for name in asking}, deadline_s)
        self._order_all(
            {name: {"do": "attach", "server": self._attached.injector_spec(name)} for name in self._injectors},
            deadline_s,
        )
        for name, sid in self._sids.items():
            self._observer.report(name, "started", {"sid": sid}, controller_ns=self._found_ns)
            said = self._attached.current_state(name, self._follows[name])
            if said is not None:
                self._observer.report(name, "state", said.value(sid, self._sid_of), controller_ns=self._found_ns + 1)
        self._tail_events()
        self._witness.start()

    def _server(self, name: str) -> dict[str, Any]:
        return _ours(FOLLOWER, self._attached.command(name))

    def _last_lines(self, host: str) -> list[str]:
        return [*self._attached.backlog(host), *super()._last_lines(host)]

    def stop_servers(self, deadline_s: float) -> None:
        """See that every server runs as before, and stop following their logs."""
        self._witness.stop()
        for host, answer in self._injectors.request_all("stop", deadline_s).items():
            if not answer.ok:
                self._harm(host, f"its server is not as it was: {answer.error}")
        for program in (FOLLOWER, ASKER):
            self._injectors.request_all("stop", deadline_s, name=program)

    def _event(self, host: str, event: dict[str, Any]) -> None:
        program = event.get("server")
        if event["event"] != "stopped" or program not in (FOLLOWER, ASKER):
            super()._event(host, event)
        elif not event["asked"]:
            self._harm(host, f"the program that follows its server ended ({event['how']} {event['code']})")


def _ours(name: str, command: Command) -> dict[str, Any]:
    """A program of ours, as the injector starts it."""
    return {
        "name": name,
        "argv": list(command.argv),
        "cwd": command.cwd,
        "env": dict(command.env),
        "stdout": command.output,
        "stderr": command.output,
    }
