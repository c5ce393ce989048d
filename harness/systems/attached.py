"""A system whose servers somebody else runs: read as ever, hit by faults, and never written to.

The rules:

1.  A command follows its log, and the system's own reader reads what that prints.  Times in it are not used, since
    nobody knows the time zone: lines are dated by when they appeared.
2.  Clients do not write, so `durability` is not judged.  Nor is a promise that needs more than servers log by default.
3.  What cannot be undone is refused: a server that nobody can start again is not killed.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from onethrone.checker.catalog import MEASURED_ONLY, PROMISE_NAMES
from onethrone.harness.systems.base import (
    Claim,
    Command,
    Ensemble,
    EventLines,
    Follow,
    HostTime,
    Profile,
    Said,
    System,
    events_of,
    status_of,
)
from onethrone.harness.systems.running import Questioned, RunningServer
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
        said: Mapping[str, Said],
    ) -> None:
        """`said`: what servers answered when they were asked just now."""
        self._system = system
        self._said = said
        self._ensemble = ensemble
        self._servers = servers
        self._beside = system.beside() if isinstance(system, Questioned) else None

    def profile(self) -> Profile:
        """The ports are in use, as they should be."""
        profile = self._system.profile()
        claims = {claim.promise: claim for claim in profile.claims}
        unseen = "a server that is attached does not report enough for it"
        for promise in PROMISE_NAMES:
            if promise not in (*JUDGED, *MEASURED_ONLY):
                claims[promise] = Claim(promise, "reported", why=unseen)
        return dataclasses.replace(profile, claims=tuple(claims.values()), ports=())

    def identity(self, host: str) -> str:
        return self._system.identity(host)

    def follow(self, host: str) -> Follow:
        return self._system.follow(host)

    def clients(self) -> None:
        """Nothing is written into somebody else's cluster."""

    def status(self, host: str, connect: Connect, deadline_s: float) -> Iterable[Said]:
        return status_of(self._system, host, connect, deadline_s)

    def backlog(self, host: str) -> Sequence[str]:
        """The last lines of the server's own log."""
        return self._servers[host].backlog()

    def cannot(self, host: str) -> Mapping[str, str]:
        found = {**self._system.cannot(host), **_SENSELESS}
        cannot = self._servers[host].cannot
        for name, kind in KINDS.items():
            if kind.effect == "down" and "start" in cannot:
                found[name] = cannot["start"]
            elif kind.needs in _OF_NETWORK and "network" in cannot:
                found[name] = cannot["network"]
        return found

    def events(self) -> Mapping[str, EventLines]:
        return events_of(self._system)

    def life(self) -> AttachedSystem:
        return self

    def logs(self, host: str) -> tuple[str, ...]:
        return (LOG,)

    def files(self, host: str) -> dict[str, bytes]:
        return {} if self._beside is None else self._beside.files(host)

    def command(self, host: str) -> Command:
        """What follows the server's log."""
        directory = self._ensemble.places[host].directory
        words = ("prlimit", f"--fsize={LOG_MAX}", "--", *self._servers[host].log)
        return Command(words, directory, f"{directory}/{LOG}")

    def beside(self, host: str) -> Command | None:
        """A program of ours that asks the server what it is, or whether it is ready."""
        return None if self._beside is None else self._beside.command(host)

    def now(self, host: str, reader: Follow) -> Said | None:
        """What the server is now, from its answer or the end of its log; None: nobody knows, or it will be asked."""
        if host in self._said:
            return self._said[host]
        said = None
        for line in self._servers[host].backlog():
            said = next((one for one in reversed([*reader.read(line)]) if isinstance(one, Said)), said)
        return None if said is None else dataclasses.replace(said, at=HostTime())

    def attach(self, host: str) -> dict[str, Any]:
        """What the host's injector has to know of the server."""
        return {**self._servers[host].attach, "log": f"{self._ensemble.places[host].directory}/{LOG}"}
