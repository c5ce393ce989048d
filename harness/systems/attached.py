"""A system whose servers somebody else runs: read as ever, hit by faults, and never written to.

The rules:

1.  A command follows its log, and the system's own reader reads what that prints.  Times in it are not used, since
    nobody knows the time zone: lines are dated by when they appeared.
2.  Clients do not write, so `durability` is not judged.  Nor is a promise that needs more than servers log by default.
3.  What cannot be undone is refused: a server that nobody can start again is not killed.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, runtime_checkable

from onethrone.checker.catalog import MEASURED_ONLY, PROMISE_NAMES
from onethrone.harness.systems.base import (
    Command,
    Ensemble,
    EventLines,
    HostTime,
    Lifecycle,
    LogParser,
    Profile,
    PromiseClaim,
    StateReport,
    System,
    events_of,
    status_of,
)
from onethrone.harness.workloads.base import Connect
from onethrone.nemesis.faults import KINDS

LOG = "server.log"
LOG_MAX = 256 << 20
"""Maximum number of bytes of its log that a run takes."""
JUDGED = ("unique-leader", "votes", "convergence", "stepping-down")
"""Promises that show in what servers log by default."""

_OF_NETWORK = ("nft", "dup", "tbf", "netem", "frames")
_SENSELESS = {
    "clock": "the server was not started with a clock that can be bent",
    "power-cut": "nobody knows how its host starts the server when it boots",
    "disk-full": "the server's data is on its host's own disk, which is never filled",
    "disk-slow": "the server's data is on its host's own disk, which is never made slow",
    "disk-failing": "the server's data is on its host's own disk, which never has to fail",
    "disk-lying": "the server's data is on its host's own disk, which is never made to lie",
}


class AttachedSystem:
    """See `harness.systems.base.System`, and `Life` there.  `system` is the one that the servers run."""

    Settings: Any = None

    def __init__(
        self,
        system: System,
        ensemble: Ensemble,
        servers: Mapping[str, RunningServer],
        said: Mapping[str, StateReport],
    ) -> None:
        """`said`: what servers answered when they were asked just now."""
        self._system = system
        self._said = said
        self._ensemble = ensemble
        self._servers = servers
        self._beside = system.poller() if isinstance(system, SupportsPolling) else None

    def profile(self) -> Profile:
        """The ports are in use, as they should be."""
        profile = self._system.profile()
        claims = {claim.promise: claim for claim in profile.claims}
        unseen = "a server that is attached does not report enough for it"
        for promise in PROMISE_NAMES:
            if promise not in (*JUDGED, *MEASURED_ONLY):
                claims[promise] = PromiseClaim(promise, "reported", why=unseen)
        return dataclasses.replace(profile, claims=tuple(claims.values()), ports=())

    def identity(self, host: str) -> str:
        return self._system.identity(host)

    def log_parser(self, host: str) -> LogParser:
        return self._system.log_parser(host)

    def clients(self) -> None:
        """Nothing is written into somebody else's cluster."""

    def status(self, host: str, connect: Connect, deadline_s: float) -> Iterable[StateReport]:
        return status_of(self._system, host, connect, deadline_s)

    def backlog(self, host: str) -> Sequence[str]:
        """The last lines of the server's own log."""
        return self._servers[host].backlog()

    def unsupported_faults(self, host: str) -> Mapping[str, str]:
        found = {**self._system.unsupported_faults(host), **_SENSELESS}
        cannot = self._servers[host].irreversible
        for name, kind in KINDS.items():
            if kind.effect == "down" and "start" in cannot:
                found[name] = cannot["start"]
            elif kind.needs in _OF_NETWORK and "network" in cannot:
                found[name] = cannot["network"]
        return found

    def events(self) -> Mapping[str, EventLines]:
        return events_of(self._system)

    def lifecycle(self) -> AttachedSystem:
        return self

    def logs(self, host: str) -> tuple[str, ...]:
        return (LOG,)

    def files(self, host: str) -> dict[str, bytes]:
        return {} if self._beside is None else self._beside.files(host)

    def command(self, host: str) -> Command:
        """What follows the server's log."""
        directory = self._ensemble.nodes[host].directory
        words = ("prlimit", f"--fsize={LOG_MAX}", "--", *self._servers[host].log)
        return Command(words, directory, f"{directory}/{LOG}")

    def poller_command(self, host: str) -> Command | None:
        """A program of ours that asks the server what it is, or whether it is ready."""
        return None if self._beside is None else self._beside.command(host)

    def current_state(self, host: str, reader: LogParser) -> StateReport | None:
        """What the server is now, from its answer or the end of its log; None: nobody knows, or it will be asked."""
        if host in self._said:
            return self._said[host]
        said = None
        for line in self._servers[host].backlog():
            said = next((one for one in reversed([*reader.parse(line)]) if isinstance(one, StateReport)), said)
        return None if said is None else dataclasses.replace(said, at=HostTime())

    def injector_spec(self, host: str) -> dict[str, Any]:
        """What the host's injector has to know of the server."""
        return {**self._servers[host].attach, "log": f"{self._ensemble.nodes[host].directory}/{LOG}"}


# Servers that run already: what their hosts show of them, and what a system can tell from that.
#
# The model.  A plan with the table `[attach]` says how a server is found on its host.  `harness.runs.attach` finds it,
# as a `RunningServer`.  A system that is `SupportsAttach` reads the rest (who takes part, at which addresses, with which
# limits) from the servers' own configuration, and nothing of theirs is ever written.


@dataclass(frozen=True)
class RunningServer:
    """A server's process, as its host shows it."""

    host: str
    label: str
    """What people call it: "zookeeper.service"."""
    pid: int
    argv: tuple[str, ...]
    listens: frozenset[int]
    """The TCP ports at which the process, or one below it, listens."""
    read: Callable[[str], bytes]
    """The first megabyte of a file as the server sees it, relative to its working directory.  Raises HostError."""
    query: Callable[[int, str], str]
    """What the server answers to a text that is sent to one of its ports; empty where it says nothing."""
    log: Sequence[str]
    """The command that prints the server's log from now on, and does not end."""
    backlog: Callable[[], Sequence[str]]
    """The last lines of the log until now."""
    attach: Mapping[str, Any]
    """What the host's injector is told (`nemesis.injector.attached`)."""
    irreversible: Mapping[str, str] = field(default_factory=dict)
    """What cannot be done to it, and undone again: "start" or "network", with the reason."""


@dataclass(frozen=True)
class ConfiguredServers:
    """An ensemble as its servers are configured."""

    settings: Any
    """Of the system, for the bounds: an instance of its `Settings`."""
    sids: Mapping[str, int]
    """By host."""
    addresses: Mapping[str, str]
    """By host, the name or address at which the other servers reach it; empty where none is configured."""
    observers: Sequence[str] = ()
    groups: Sequence[Sequence[str]] = ()
    weights: Mapping[str, int] = field(default_factory=dict)
    states: Mapping[str, StateReport] = field(default_factory=dict)
    """What servers said of themselves when they were asked just now."""


@runtime_checkable
class SupportsAttach(Protocol):
    """A system that understands the configuration of servers that somebody else started."""

    @classmethod
    def read_configuration(cls, servers: Mapping[str, RunningServer]) -> ConfiguredServers:
        """Raises UsageError where these servers are no ensemble, or not all of it."""


@runtime_checkable
class SupportsPolling(Protocol):
    """A system whose servers are asked what they are, or whether they are ready, where their log does not say it."""

    def poller(self) -> Lifecycle | None:
        """The program of ours that asks a server, and runs beside it; None: the log says it."""
