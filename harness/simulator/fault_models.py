"""What each kind of fault does to a simulated world, and how it is taken back.

The model.  A `FaultModel` is to the world what an injector is to a host: it carries out its kind on one host, and calls
`done` with the evidence when that is in effect.  `FAULT_MODELS` has one for each kind, under the kind's name; a kind that
is not in it cannot be simulated.  The rules are the injector's:

1.  What two faults hold is given back when the last of them is over.
2.  A host that dies (`HostKill`) is cut off before its server is gone, so no peer gets a reset.
3.  A server that is started while a fault pauses it begins when that fault is over, unless another has it down by then.
4.  A server that is stopped gracefully while it stands still is killed.

A server may be killed at the worst instant for it (`SimulationParameters.worst_instant`), unless the fault has chosen the instant
itself (`when`).  One that starts again may die soon after,
and be started once more, before the fault is said to be over (`SimulationParameters.restart_crashes`).
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from onethrone.harness.simulator.clock import MS, ORDINARY
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.topology import Path, SimulatedHost, SimulatedProcess
from onethrone.harness.simulator.world import World
from onethrone.nemesis.faults import Resolved
from onethrone.nemesis.kinds.base import Params
from onethrone.nemesis.kinds.clock import JUMP, SKEW, STROBE
from onethrone.node.agent.storage import Disk
from onethrone.node.protocol.events import StepDown

Evidence = dict[str, Any]
OnDone = Callable[[Evidence], None]


class FaultContext:
    """What carriers work on: the world, how harsh it is, and the source of their choices."""

    def __init__(self, world: World, parameters: SimulationParameters, random: random.Random) -> None:
        self.world = world
        self.parameters = parameters
        self.random = random


class FaultModel:
    """Carries out one kind of fault; made once for each run."""

    def __init__(self, stage: FaultContext) -> None:
        self.stage = stage
        self.world = stage.world

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        """The fault comes into effect on the host."""
        raise NotImplementedError

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        """The host gives back what the fault took."""
        raise NotImplementedError


# ---- servers down --------------------------------------------------------------------------------------------------


class Kill(FaultModel):
    """The server is killed, and started again."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        host.down[resolved.fault.id] = None
        process = host.process
        if process is None:
            done({"gone": True, "already": True})
            return
        process.on_death.append(lambda: done({"gone": True}))
        self.put_down(process, exact=resolved.fault.when is not None)

    def put_down(self, process: SimulatedProcess, exact: bool) -> None:
        if not exact and self.stage.random.random() < self.stage.parameters.worst_instant:
            self.world.doom_to_die(process)
        else:
            self.world.kill(process)

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        world, random, parameters = self.world, self.stage.random, self.stage.parameters
        del host.down[resolved.fault.id]
        if host.down:
            done({"held_down_by": list(host.down)})
            return
        crashes = 1 + (random.random() < 0.3) if random.random() < parameters.restart_crashes else 0

        def start(crashes: int) -> None:
            if host.down:  # another fault has it by now
                done({"held_down_by": list(host.down)})
                return
            world.start(host)
            process = host.process
            if crashes and process is not None:
                process.on_death.append(lambda: again(crashes - 1))
                world.doom_to_die(process)
            else:
                done({"lives": host.lives})

        def again(crashes: int) -> None:
            world.at(world.now + 1 + round(random.random() * parameters.start_latency), start, crashes)

        again(crashes)


class GracefulStop(Kill):
    """The server is stopped gracefully, and started again."""

    def put_down(self, process: SimulatedProcess, exact: bool) -> None:
        if process.held:
            self.world.kill(process)
        else:
            self.world.stop(process)


class ColdStart(GracefulStop):
    """The server is killed or stopped gracefully, as the fault says, and started again."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        self._gracefully = resolved.fault.params.get("how") == "stop"
        super().inject(resolved, host, done)

    def put_down(self, process: SimulatedProcess, exact: bool) -> None:
        if self._gracefully:
            super().put_down(process, exact)
        else:
            Kill.put_down(self, process, exact)


class HostKill(Kill):
    """The host is cut off, and then loses its power: its server dies, and what was not synced is gone."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        self._isolate(host, +1)
        host.loses_power = True
        if host.process is None:
            host.cut_power(self.world.now)
        super().inject(resolved, host, done)

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        self._isolate(host, -1)
        host.loses_power = False
        super().undo(resolved, host, done)

    def _isolate(self, host: SimulatedHost, change: int) -> None:
        for (a, b), path in self.world.network.paths.items():
            if host.name in (a, b):
                path.blocked += change


# ---- servers that stand still --------------------------------------------------------------------------------------


class Pause(FaultModel):
    """The server executes nothing."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        host.paused[resolved.fault.id] = None
        self.world.pause(host)
        done({"states": ["T"]})

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        del host.paused[resolved.fault.id]
        self.world.resume(host)
        done({"states": ["T" if host.paused else "R"]})


class FullDisk(FaultModel):
    """No write succeeds, which ends the server at its next one; if that came, it is started again."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        host.unwritable[resolved.fault.id] = "no space left"
        done({"free_bytes": 0})

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        del host.unwritable[resolved.fault.id]
        ended = host.process is None and not host.down and not host.unwritable
        if ended:
            self.world.start(host)
        done({"started_again": ended})


class FailingDisk(FullDisk):
    """The same, for another reason."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        host.unwritable[resolved.fault.id] = "I/O error"
        done({"write_error": "I/O error"})


class SlowDisk(FaultModel):
    """Each write takes longer, and the server stands still for it."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        host.disk_delay += round(resolved.fault.params["delay_ms"] * MS)
        done({"write_ms": host.disk_delay / MS})

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        host.disk_delay -= round(resolved.fault.params["delay_ms"] * MS)
        done({"write_ms": host.disk_delay / MS})


class LyingDisk(Kill):
    """At the end the server is killed, and started again with the files that it had at the beginning."""

    def __init__(self, stage: FaultContext) -> None:
        super().__init__(stage)
        self._kept: dict[str, dict[str, Disk]] = {}
        """By host and fault in force: what the disk really holds."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        kept = self._kept.setdefault(host.name, {})
        kept[resolved.fault.id] = next(iter(kept.values()), host.disk).copy()
        done({"write_kept": False})

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        host.down[resolved.fault.id] = None
        if host.process is not None:
            self.world.kill(host.process)
        host.disk, host.forgot = self._kept[host.name].pop(resolved.fault.id), True
        if host.unsynced is not None:
            host.unsynced.go_back_to(host.disk)
        super().undo(resolved, host, done)


class StepDownRequest(FaultModel):
    """The server is asked to give up the lead."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        process = host.process
        if process is not None:
            self.world.tell(process, StepDown())
        done({"asked": process is not None})

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        done({})


# ---- links ---------------------------------------------------------------------------------------------------------


class LinkFault(FaultModel):
    """Does something to what comes to the host over the links of the fault, and counts the packets that it hits."""

    def __init__(self, stage: FaultContext) -> None:
        super().__init__(stage)
        self._hit: dict[tuple[str, str], int] = {}
        """By fault in force and host: how many packets its paths had hit before."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        paths = self.paths(resolved, host)
        self._hit[resolved.fault.id, host.name] = sum(path.hit for path in paths)
        self.disturb_all(resolved, host, paths)
        done({"links": len(paths)})

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        paths = self.paths(resolved, host)
        self.leave_all(resolved, host, paths)
        hit = sum(path.hit for path in paths) - self._hit.pop((resolved.fault.id, host.name))
        done({"links": len(paths), "packets": hit})

    def paths(self, resolved: Resolved, host: SimulatedHost) -> list[Path]:
        return [self.world.network.paths[other, host.name] for other in resolved.grudge.get(host.name, [])]

    def disturb_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        """Begin the fault on these paths of a host."""
        raise NotImplementedError

    def leave_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        """End it there."""
        raise NotImplementedError


class Partition(LinkFault):
    """The links drop everything."""

    def disturb_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            path.blocked += 1

    def leave_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            path.blocked -= 1


class HeldLinks(LinkFault):
    """The links hold everything back, and deliver it at once when the fault is over."""

    def disturb_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            self.world.network.hold(path)

    def leave_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            self.world.network.let_go(path)


class FlappingLinks(LinkFault):
    """The links drop everything, and then nothing, in turn."""

    def __init__(self, stage: FaultContext) -> None:
        super().__init__(stage)
        self._cut: dict[tuple[str, str], bool] = {}
        """By fault in force and host: whether its links are cut now."""

    def disturb_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        self._cut[resolved.fault.id, host.name] = False
        self._toggle(resolved, host)

    def leave_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        was_cut = self._cut.pop((resolved.fault.id, host.name))
        for path in paths:
            path.blocked -= was_cut

    def _toggle(self, resolved: Resolved, host: SimulatedHost) -> None:
        fault, world = resolved.fault, self.world
        key = (fault.id, host.name)
        if key not in self._cut:
            return  # it was over before this toggle was due
        cut = self._cut[key] = not self._cut[key]
        for path in self.paths(resolved, host):
            path.blocked += 1 if cut else -1
        world.tell_of(host, "toggle", {"fault": fault.id, "cut": cut})
        lasts = fault.params["cut_ms"] if cut else fault.params["whole_ms"]
        world.at(world.now + round(lasts * MS), self._toggle, resolved, host)


class DegradedLinks(LinkFault):
    """The links do to packets what `disturb` says."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        """Adds this fault to what the faults in force do together on the path."""
        raise NotImplementedError

    def disturb_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            path.faults[resolved.fault.id] = (self.disturb, resolved.fault.params)
            path.add_up()

    def leave_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            del path.faults[resolved.fault.id]
            path.add_up()


class PacketLoss(DegradedLinks):
    """Packets are lost, or damaged: a packet with a wrong checksum is dropped."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        path.passed *= 1 - params["percent"] / 100


class RateLimit(DegradedLinks):
    """What is over a rate is dropped."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        path.rate = max(1, round(min(path.rate or 1e12, params["bytes_per_s"])))


class SlowLinks(DegradedLinks):
    """What is over a rate waits.  When the fault is over, its queue is dropped, and TCP sends that again."""

    def leave_all(self, resolved: Resolved, host: SimulatedHost, paths: list[Path]) -> None:
        super().leave_all(resolved, host, paths)
        for path in paths:
            if not path.slow:
                self.world.network.drop_queue(path)

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        path.slow = max(1, round(min(path.slow or 1e12, params["bytes_per_s"])))


class PacketDelay(DegradedLinks):
    """Packets are late."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        path.delay += round(params["delay_ms"] * MS)
        path.jitter += round(params.get("jitter_ms", 0) * MS)


class PacketReordering(DegradedLinks):
    """Packets overtake each other."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        path.reorder = (params["percent"] / 100, round(params["delay_ms"] * MS))


class PacketDuplication(DegradedLinks):
    """Packets come twice, which TCP hides."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        return


# ---- clocks --------------------------------------------------------------------------------------------------------


class ClockFault(FaultModel):
    """The server's clock jumps, runs at another rate, strobes or freezes."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        world, clock, params = self.world, host.clock, resolved.fault.params
        host.bends[resolved.fault.id] = dict(params)
        change = params["change"]
        if change == JUMP:
            clock.bend(world.now, clock.rate, round(params["offset_ms"] * MS))
            clock.lead += round(params["offset_ms"] * MS)
        else:
            self._bend(host, params)
            if change == STROBE:
                world.at(world.now + round(params["period_ms"] * MS), self._strobe, host, resolved.fault.id)
        world.clock_changed(host)
        done(self._shown(host))

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        del host.bends[resolved.fault.id]
        last = next(reversed(host.bends), None)
        if last is None or host.bends[last]["change"] == JUMP:
            host.clock.straighten(self.world.now)
        else:
            self._bend(host, host.bends[last])
        self.world.clock_changed(host)
        done(self._shown(host))

    def _bend(self, host: SimulatedHost, params: Params) -> None:
        """The clock runs at the rate of a skew, or stands still."""
        clock = host.clock
        rate = clock.rate_ordinary * round(params["rate"] * 1000) // 1000 if params["change"] == SKEW else 0
        clock.bend(self.world.now, rate)

    def _strobe(self, host: SimulatedHost, fault_id: str) -> None:
        if next(reversed(host.bends), None) == fault_id:
            host.clock.leap(self.world.now)
            self.world.clock_changed(host)
        if fault_id in host.bends:
            period = round(host.bends[fault_id]["period_ms"] * MS)
            self.world.at(self.world.now + period, self._strobe, host, fault_id)

    def _shown(self, host: SimulatedHost) -> Evidence:
        return {"rate": host.clock.rate / ORDINARY, "reads_ns": host.clock.read(self.world.now)}


class HostClockFault(FaultModel):
    """The wall clock of the host, by which our server waits for nothing."""

    def inject(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        done({"harmless": True})

    def undo(self, resolved: Resolved, host: SimulatedHost, done: OnDone) -> None:
        done({"harmless": True})


FAULT_MODELS: dict[str, type[FaultModel]] = {
    "partition": Partition,
    "flap": FlappingLinks,
    "loss": PacketLoss,
    "rate": RateLimit,
    "slow": SlowLinks,
    "delay": PacketDelay,
    "reorder": PacketReordering,
    "duplicate": PacketDuplication,
    "corrupt": PacketLoss,
    "kill": Kill,
    "stop": GracefulStop,
    "host-kill": HostKill,
    "pause": Pause,
    "clock": ClockFault,
    "cold-start": ColdStart,
    "rolling-restart": GracefulStop,
    "hold": HeldLinks,
    "disk-full": FullDisk,
    "step-down": StepDownRequest,
    "freeze": Pause,
    "power-cut": HostKill,
    "host-clock": HostClockFault,
    "disk-slow": SlowDisk,
    "disk-failing": FailingDisk,
    "disk-lying": LyingDisk,
}
"""By kind of fault."""
