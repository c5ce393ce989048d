"""What one run reached, and at which instants.

The model.  Whenever a server reports a state or stops, the ensemble is reduced to a *feature*, which has three parts:

    disks    for each server: its accepted epoch against the highest current epoch, whether it has that epoch, and
             whether it has the last transaction; and whether anything was written in that epoch
    detail   the same for each server, together with its role and phase
    edge     both, as they were before: the same state is new when it is reached from another

Servers are sorted, and no epoch or zxid appears.  So the same situation in another epoch, with other servers, is not
new.   Disks come first because they outlast every fault: a bug that needs many faults builds its case there.

Each coverage point (`harness.simulator.coverage_points`) is a feature, too, at the first report after it.

Example: n1 has promised the next epoch and died; n2 and n3 look for a leader, and n3 lacks a transaction.

    disks    ((0, True, False), (0, True, True), (1, True, True)), True
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, NamedTuple

import msgspec

from onethrone.harness.simulator.world import World
from onethrone.harness.systems.onethrone_system import EVENT_LINES

EVENTS = {event: lines[0] for lines, event in {lines: event for event, lines in reversed(EVENT_LINES.items())}.items()}
"""The events that faults can wait for, each under its first name, with the texts that its report holds."""

AHEAD_MAX = 2
"""Accepted epochs further ahead are not told apart.  At 2 the next leader's epoch may be too low for the server."""

Feature = tuple[Hashable, ...]
"""Disks, detail and edge; or a coverage point alone."""


class Occurrence(NamedTuple):
    """An event of `EVENTS`, when it came, and when it had come before.  Times are the world's, in nanoseconds."""

    event: str
    at: int
    before: int


class Instant(NamedTuple):
    """A time of a run, in nanoseconds, and the last event up to it."""

    at: int
    after: Occurrence | None


class Trace:
    """Pass its `watch` to `simulate`. Only the storm is traced, since no fault may start before or after it."""

    def __init__(self) -> None:
        self.reached: dict[Feature, Instant] = {}
        """When each feature was first reached."""
        self._roles: dict[str, tuple[str, str]] = {}
        self._event_times: dict[str, int] = {}
        self._last: Occurrence | None = None
        self._coverage: dict[str, int] = {}
        self._storming = False
        self._now: tuple[Hashable, ...] = ()

    def watch(self, world: World, host: str, f: str, value: Any) -> None:
        if not world.in_storm:
            return
        if f == "state":
            self._roles[host] = (value["role"], value["phase"])
            self._note_event(world.now, msgspec.json.encode(value).decode())
        elif f == "stopped":
            self._roles.pop(host, None)
        else:
            return
        instant = Instant(world.now, self._last)
        if self._storming:
            before, self._now = self._now, self._state(world)
            if self._now != before:
                self.reached.setdefault((*self._now, before), instant)
            for coverage_point, _ in sorted(world.coverage.items() - self._coverage.items()):
                self.reached.setdefault((coverage_point,), instant)
        else:  # the schedule begins when all serve
            self._storming = sum(phase == "broadcast" for _, phase in self._roles.values()) == len(world.hosts)
        self._coverage = world.coverage.copy()

    def _note_event(self, now: int, line: str) -> None:
        for event, texts in EVENTS.items():
            if texts[0] in line and all(text in line for text in texts):
                self._last = Occurrence(event, now, self._event_times.get(event, 0))
                self._event_times[event] = now
                return

    def _state(self, world: World) -> tuple[Hashable, Hashable]:
        disks = [host.disk for host in world.hosts.values()]
        zxids = [disk.log[-1].zxid if disk.log else disk.snapshot_zxid for disk in disks]
        epochs = [(disk.epochs["acceptedEpoch"], disk.epochs["currentEpoch"]) for disk in disks]
        epoch, last = max([current for _, current in epochs]), max(zxids)
        ranks = [
            (max(-1, min(accepted - epoch, AHEAD_MAX)), current == epoch, zxid == last)
            for (accepted, current), zxid in zip(epochs, zxids, strict=True)
        ]
        roles = [self._roles.get(host, ("", "")) for host in world.hosts]
        return (tuple(sorted(ranks)), last >> 32 == epoch), tuple(sorted(zip(ranks, roles, strict=True)))
