"""The effect of each kind of fault on the simulated world, and how it is undone.

The model.  A `FaultModel` is to the simulator what an injector is to a host: it injects its kind of fault on one host,
and calls `done` with the evidence once the fault is in effect.  A kind names its model's class as its `simulation`,
and several kinds may share one.  The rules are the injector's:

1.  Where two faults overlap, their common effect is undone when the last of them ends.
2.  A host that dies (`HostKill`) is cut off before its server exits, and forgets its connections, so no peer
    hears of their end.
3.  A server that is started during a pause starts when the pause ends, unless another fault has it down by then.
4.  A graceful stop kills a server that is suspended.

A kill may be delayed to the worst moment for the server (`SimulationParameters.worst_instant`), unless the fault has a
trigger.  A restarted server may crash and restart again before the fault ends (`SimulationParameters.restart_crashes`).
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any

from onethrone.harness.hosts.address_book import AddressBook
from onethrone.harness.simulator.clock import MS, NORMAL_RATE, SECOND
from onethrone.harness.simulator.network import WrongDnsAnswer
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.topology import Path, SimulatedHost, SimulatedProcess
from onethrone.harness.simulator.world import World
from onethrone.nemesis.fault_types.clock import JUMP, SKEW, STROBE
from onethrone.nemesis.fault_types.cpu_throttle import period_ms
from onethrone.nemesis.fault_types.dns import STALE, SWAP, stale_addresses
from onethrone.nemesis.fault_types.interface import Params
from onethrone.nemesis.fault_types.load import IN_FLIGHT
from onethrone.nemesis.faults import Fault, ResolvedFault
from onethrone.nemesis.injector.disk.data_files import CUT_MAX_BYTES
from onethrone.nemesis.injector.network.resolver import name_of
from onethrone.node.agent.storage import LOG, Disk
from onethrone.node.protocol.events import Durable, StepDown
from onethrone.node.wire.messages import ELECTION, QUORUM

FILES, TXN_BYTES = 3, 100
"""How many files our server has on a host, and about how much of its log one transaction takes."""
PORTS, CLIENT_PORT = {2888: QUORUM, 3888: ELECTION}, 2181
"""The ports of the simulated servers."""

Evidence = dict[str, Any]
OnDone = Callable[[Evidence], None]


class FaultContext:
    """What all fault models of a run share."""

    def __init__(self, world: World, parameters: SimulationParameters, random: random.Random) -> None:
        self.world = world
        self.parameters = parameters
        self.random = random
        self.disk_copies: dict[tuple[str, float], tuple[int, Disk]] = {}
        """By host and `copy_at_s`: when its disk was copied, and the copy."""
        self.unreadable_disks: set[str] = set()
        """The hosts with a file that their server would refuse."""

    def copy_disks(self, at_s: float) -> None:
        """Copy every disk, for the faults that restore it to this time."""
        for host in self.world.hosts.values():
            self.disk_copies[host.name, at_s] = self.world.now, host.disk.copy()


class FaultModel:
    """Simulates faults of one or several kinds. Each run creates its own instance."""

    def __init__(self, context: FaultContext) -> None:
        self.context = context
        self.world = context.world

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        """Start the fault on the host, and call `done` with the evidence once it is in effect."""
        raise NotImplementedError

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        """End the fault on the host, and call `done` with the evidence once it is undone."""
        raise NotImplementedError

    def advance(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        """The same for the step in between, if the kind has one (`FaultType.change`)."""
        raise NotImplementedError


def fault_models(base: type[FaultModel] = FaultModel) -> dict[str, type[FaultModel]]:
    """All fault models, by the names of their classes."""
    models = {}
    for model in base.__subclasses__():
        models[model.__name__] = model
        models.update(fault_models(model))
    return models


# ---- servers down --------------------------------------------------------------------------------------------------


class Kill(FaultModel):
    """The server is killed, and started again."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        host.down[resolved.fault.id] = None
        process = host.process
        if process is None:
            done({"gone": True, "already": True})
            return
        process.on_death.append(lambda: done({"gone": True}))
        self.terminate(process, exact=resolved.fault.when is not None)

    def terminate(self, process: SimulatedProcess, exact: bool) -> None:
        if not exact and self.context.random.random() < self.context.parameters.worst_instant:
            self.world.schedule_crash(process)
        else:
            self.world.kill(process)

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        world, random, parameters = self.world, self.context.random, self.context.parameters
        del host.down[resolved.fault.id]
        if host.down:
            done({"held_down_by": list(host.down)})
            return
        crashes = 1 + (random.random() < 0.3) if random.random() < parameters.restart_crashes else 0

        def start(crashes: int) -> None:
            if host.down:  # another fault holds it down by now
                done({"held_down_by": list(host.down)})
                return
            world.start(host)
            process = host.process
            if crashes and process is not None:
                process.on_death.append(lambda: start_later(crashes - 1))
                world.schedule_crash(process)
            else:
                done({"lives": host.starts})

        def start_later(crashes: int) -> None:
            world.at(world.now + 1 + round(random.random() * parameters.start_latency), start, crashes)

        start_later(crashes)


class GracefulStop(Kill):
    """The server is stopped gracefully, and started again."""

    def terminate(self, process: SimulatedProcess, exact: bool) -> None:
        if process.suspended:
            self.world.kill(process)
        else:
            self.world.stop(process)


class ColdStart(GracefulStop):
    """The server is killed or stopped gracefully, as the fault says, and started again."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        self._graceful = resolved.fault.params.get("how") == "stop"
        super().inject(resolved, host, done)

    def terminate(self, process: SimulatedProcess, exact: bool) -> None:
        if self._graceful:
            super().terminate(process, exact)
        else:
            Kill.terminate(self, process, exact)


class HostKill(Kill):
    """The host is cut off, and then loses its power: its server dies, and what was not synced is gone."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        self._isolate(host, +1)
        host.loses_power = True
        if host.process is None:
            self.world.cut_power(host)
        super().inject(resolved, host, done)

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        self._isolate(host, -1)
        host.loses_power = False
        super().undo(resolved, host, done)

    def _isolate(self, host: SimulatedHost, change: int) -> None:
        for (a, b), path in self.world.network.paths.items():
            if host.name in (a, b):
                path.blocked += change


# ---- paused servers, and disks --------------------------------------------------------------------------------------


class Pause(FaultModel):
    """The server executes nothing."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        host.paused[resolved.fault.id] = None
        self.world.pause(host)
        done({"states": ["T"]})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        del host.paused[resolved.fault.id]
        self.world.resume(host)
        done({"states": ["T" if host.paused else "R"]})


class Throttle(FaultModel):
    """The server is paused for a share of each period."""

    def __init__(self, context: FaultContext) -> None:
        super().__init__(context)
        self._active: set[tuple[str, str]] = set()

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        self._active.add((resolved.fault.id, host.name))
        self._toggle(resolved.fault, host)
        done({"states": ["T"]})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        self._active.remove((resolved.fault.id, host.name))
        if resolved.fault.id in host.paused:
            del host.paused[resolved.fault.id]
            self.world.resume(host)
        done({"states": ["T" if host.paused else "R"]})

    def _toggle(self, fault: Fault, host: SimulatedHost) -> None:
        if (fault.id, host.name) not in self._active:
            return
        percent = fault.params["percent"]
        if fault.id in host.paused:
            del host.paused[fault.id]
            self.world.resume(host)
        else:
            host.paused[fault.id], percent = None, 100 - percent
            self.world.pause(host)
        self.world.at(self.world.now + round(period_ms(fault.params) * MS * percent / 100), self._toggle, fault, host)


class FullDisk(FaultModel):
    """Every write fails, so the server exits at its next one. It is restarted when the fault ends."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        host.unwritable[resolved.fault.id] = "no space left"
        done({"free_bytes": 0})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        del host.unwritable[resolved.fault.id]
        must_restart = host.process is None and not host.down and not host.unwritable
        if must_restart:
            self.world.start(host)
        done({"started_again": must_restart})


class FailingDisk(FullDisk):
    """Like a full disk, but writes fail with an I/O error."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        host.unwritable[resolved.fault.id] = "I/O error"
        done({"write_error": "I/O error"})


class SlowDisk(FaultModel):
    """Each write takes longer, and the server waits for it, but not beyond the end of the fault."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        host.disk_delay += round(resolved.fault.params["delay_ms"] * MS)
        done({"write_ms": host.disk_delay / MS})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        host.disk_delay -= round(resolved.fault.params["delay_ms"] * MS)
        if host.process is not None and host.process.synced_at > self.world.now + host.disk_delay:
            self.world.end_sync_in(host.process, host.disk_delay)
        done({"write_ms": host.disk_delay / MS})


class Wipe(Kill):
    """The server is killed, and starts again with an empty disk."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        def change(killed: Evidence) -> None:
            evidence = self.change(resolved.fault.params, host)
            host.lost_writes = True
            if host.unsynced is not None:
                host.unsynced.reset_to(host.disk)
            done(killed | evidence)

        super().inject(resolved, host, change)

    def change(self, params: Params, host: SimulatedHost) -> Evidence:
        """Change the disk of a server that is down."""
        host.disk = Disk(Durable(0, 0, 0, b"", ()))
        return {"deleted_files": FILES}


class Restore(Wipe):
    """The server is killed, and starts again with an earlier copy of its disk."""

    def change(self, params: Params, host: SimulatedHost) -> Evidence:
        now, old = self.world.now, host.disk
        copied, copy = self.context.disk_copies.get((host.name, float(params.get("copy_at_s", 0))), (now, old))
        host.disk = copy.copy()
        changed = sum(old.epochs[name] != epoch for name, epoch in copy.epochs.items()) + (old.log != copy.log)
        return {"changed_files": changed, "copy_age_s": round((now - copied) / SECOND, 3)}


class BitFlip(Wipe):
    """The server is killed, and a bit of its log is flipped.  Its checksums find that, so it exits and is repaired."""

    def change(self, params: Params, host: SimulatedHost) -> Evidence:
        self.context.unreadable_disks.add(host.name)
        return {"file": params.get("file", LOG), "offset": params.get("offset", 0), "bit": params.get("bit", 0)}

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        if host.name in self.context.unreadable_disks:
            self.context.unreadable_disks.remove(host.name)
            self.world.emit(host, "stopped", {"how": "exit", "code": 254, "reason": "a file is damaged"})
            self.world.emit(host, "repaired", {"fault": resolved.fault.id, "why": "exited"})
        super().undo(resolved, host, done)


class Truncate(BitFlip):
    """The server is killed, and its log loses its last transactions.  It refuses any other file that is cut short."""

    def change(self, params: Params, host: SimulatedHost) -> Evidence:
        cut_bytes = int(params.get("bytes") or round(CUT_MAX_BYTES ** self.context.random.random()))
        file = params.get("file", LOG)
        if fnmatchcase(LOG, file.rpartition("/")[2]):
            host.disk = host.disk.copy()
            del host.disk.log[-math.ceil(cut_bytes / TXN_BYTES) :]
        else:
            self.context.unreadable_disks.add(host.name)
        return {"file": file, "cut_bytes": cut_bytes}


class StepDownRequest(FaultModel):
    """The server is asked to give up the lead."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        process = host.process
        if process is not None:
            self.world.notify(process, StepDown())
        done({"asked": process is not None})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        done({})


class Load(FaultModel):
    """Extra clients write at the server."""

    def __init__(self, context: FaultContext) -> None:
        super().__init__(context)
        self._stops: dict[tuple[str, str], Callable[[], Evidence]] = {}

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        sessions, writes = IN_FLIGHT * resolved.fault.params["writers"], resolved.fault.params.get("writes", 0)
        self._stops[resolved.fault.id, host.name] = self.world.start_burst(host.name, sessions, writes)
        done({"sessions": sessions})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        done(self._stops.pop((resolved.fault.id, host.name), dict)())


class IsolateClients(FaultModel):
    """Requests of clients, and the replies to them, are lost."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        port = resolved.fault.params.get("port", CLIENT_PORT)
        if port == CLIENT_PORT:
            host.without_clients[resolved.fault.id] = None
        done({"ports": [port]})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        host.without_clients.pop(resolved.fault.id, None)
        done({"rules": 0})


# ---- links ---------------------------------------------------------------------------------------------------------


class LinkFault(FaultModel):
    """Disturbs the host's incoming paths that the fault names, and counts the affected packets."""

    def __init__(self, context: FaultContext) -> None:
        super().__init__(context)
        self._hit: dict[tuple[str, str], int] = {}
        """By fault and host: how many packets its paths had hit before."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        paths = self.paths(resolved, host)
        self._hit[resolved.fault.id, host.name] = sum(path.hit for path in paths)
        self.disturb_paths(resolved, host, paths)
        done({"links": len(paths)})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        paths = self.paths(resolved, host)
        self.restore_paths(resolved, host, paths)
        hit = sum(path.hit for path in paths) - self._hit.pop((resolved.fault.id, host.name))
        done({"links": len(paths), "packets": hit})

    def paths(self, resolved: ResolvedFault, host: SimulatedHost) -> list[Path]:
        return [self.world.network.paths[other, host.name] for other in resolved.grudge.get(host.name, [])]

    def disturb_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        """Start the fault on these paths."""
        raise NotImplementedError

    def restore_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        """End the fault on these paths."""
        raise NotImplementedError


class Partition(LinkFault):
    """The links drop everything."""

    def disturb_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            path.blocked += 1

    def restore_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            path.blocked -= 1


class RefusingLinks(Partition):
    """The connections on the links are reset, and no new ones are made.  A dial times out instead of being refused."""

    def disturb_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        super().disturb_paths(resolved, host, paths)
        self.world.network.reset_links(paths)


class DnsFault(FaultModel):
    """The host's dials of some peers fail or are late.  Its own name does not matter, and no address is swapped."""

    def __init__(self, context: FaultContext) -> None:
        super().__init__(context)
        self._wrong: dict[tuple[str, str], WrongDnsAnswer] = {}
        """By fault and host."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        params, named = resolved.fault.params, resolved.grudge[host.name]
        wrong = WrongDnsAnswer(params["answer"], round(params.get("delay_s", 0) * SECOND))
        self._wrong[resolved.fault.id, host.name] = wrong
        for other in named:
            self.world.network.wrong_dns_answers.setdefault((host.name, other), []).append(wrong)
        evidence: Evidence = {"names": {name_of(other): other for other in named}}
        if wrong.answer == STALE:
            addresses = {name: [address] for address, name in self.world.at_address.items()}
            evidence |= {"addresses": stale_addresses(params, named, addresses), "owners": dict.fromkeys(named)}
        done(evidence)

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        wrong = self._wrong.pop((resolved.fault.id, host.name))
        for other in resolved.grudge[host.name]:
            self.world.network.wrong_dns_answers[host.name, other].remove(wrong)
        done({"lookups": wrong.affected_lookups})


class NewAddress(Kill):
    """A kill, after which dials of the host time out until its name follows.  Addresses are only in the evidence."""

    def __init__(self, context: FaultContext) -> None:
        super().__init__(context)
        self._book = AddressBook()
        self._homes = {name: address for address, name in self.world.at_address.items()}
        self._moves: dict[str, dict[str, Evidence]] = {}
        """By fault and host."""
        self._wrong: dict[tuple[str, str], WrongDnsAnswer] = {}

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        fault, before = resolved.fault, self._book.current(self._homes)
        if fault.id not in self._moves:
            move = self._book.rotate if fault.params.get("address") == SWAP else self._book.fresh
            new = move(resolved.hosts, self._homes)
            self._moves[fault.id] = {name: {"from": before[name], "to": new[name]} for name in new}
        evidence = self._moves[fault.id][host.name]
        wrong = self._wrong[fault.id, host.name] = WrongDnsAnswer(STALE, 0)
        for asker in resolved.grudge:
            self.world.network.wrong_dns_answers.setdefault((asker, host.name), []).append(wrong)
            evidence["names"] = {name_of(name): name for name in resolved.hosts}
        super().inject(resolved, host, lambda killed: done(killed | evidence))

    def advance(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        super().undo(resolved, host, done)

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        wrong = self._wrong.pop((resolved.fault.id, host.name))
        for asker in resolved.grudge:
            self.world.network.wrong_dns_answers[asker, host.name].remove(wrong)
        counted = {"lookups": wrong.affected_lookups} if resolved.grudge else {}
        if resolved.fault.id in host.down:
            super().undo(resolved, host, lambda started: done(started | counted))
        else:
            done(counted)


class HeldLinks(LinkFault):
    """The links hold everything back, and deliver it at once when the fault is over."""

    def disturb_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            self.world.network.hold(path)

    def restore_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            self.world.network.release_held(path)


class FlappingLinks(LinkFault):
    """The links drop everything, and then nothing, in turn."""

    def __init__(self, context: FaultContext) -> None:
        super().__init__(context)
        self._cut: dict[tuple[str, str], bool] = {}
        """By fault and host: whether its links are cut now."""

    def disturb_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        self._cut[resolved.fault.id, host.name] = False
        self._toggle(resolved, host)

    def restore_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        was_cut = self._cut.pop((resolved.fault.id, host.name))
        for path in paths:
            path.blocked -= was_cut

    def _toggle(self, resolved: ResolvedFault, host: SimulatedHost) -> None:
        fault, world = resolved.fault, self.world
        key = (fault.id, host.name)
        if key not in self._cut:
            return  # it was over before this toggle was due
        cut = self._cut[key] = not self._cut[key]
        for path in self.paths(resolved, host):
            path.blocked += 1 if cut else -1
        world.emit(host, "toggle", {"fault": fault.id, "cut": cut})
        duration_ms = fault.params["cut_ms"] if cut else fault.params["whole_ms"]
        world.at(world.now + round(duration_ms * MS), self._toggle, resolved, host)


class DegradedLinks(LinkFault):
    """The links drop or delay packets, as `disturb` defines."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        """Add this fault to the combined effect of the path's active faults."""
        raise NotImplementedError

    def disturb_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            path.faults[resolved.fault.id] = (self.disturb, resolved.fault.params)
            path.combine_faults()

    def restore_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        for path in paths:
            del path.faults[resolved.fault.id]
            path.combine_faults()


class PacketLoss(DegradedLinks):
    """Packets are lost, or damaged: a packet with a wrong checksum is dropped."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        path.passed *= 1 - params["percent"] / 100


class PartitionPort(DegradedLinks):
    """The connections to one port lose everything.  As on a host, a port that no peer uses changes nothing."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        if params["port"] in PORTS:
            path.blocked_ports += (PORTS[params["port"]],)


class RateLimit(DegradedLinks):
    """Traffic above a rate is dropped."""

    @staticmethod
    def disturb(path: Path, params: Params) -> None:
        path.rate = max(1, round(min(path.rate or 1e12, params["bytes_per_s"])))


class SlowLinks(DegradedLinks):
    """Traffic above a rate is queued. When the fault ends, the queue is dropped and TCP retransmits."""

    def restore_paths(self, resolved: ResolvedFault, host: SimulatedHost, paths: list[Path]) -> None:
        super().restore_paths(resolved, host, paths)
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

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        world, clock, params = self.world, host.clock, resolved.fault.params
        host.clock_faults[resolved.fault.id] = dict(params)
        change = params["change"]
        if change == JUMP:
            clock.skew(world.now, clock.rate, round(params["offset_ms"] * MS))
            clock.offset += round(params["offset_ms"] * MS)
        else:
            self._skew(host, params)
            if change == STROBE:
                world.at(world.now + round(params["period_ms"] * MS), self._strobe, host, resolved.fault.id)
        world.clock_changed(host)
        done(self._evidence(host))

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        del host.clock_faults[resolved.fault.id]
        last = next(reversed(host.clock_faults), None)
        if last is None or host.clock_faults[last]["change"] == JUMP:
            host.clock.restore(self.world.now)
        else:
            self._skew(host, host.clock_faults[last])
        self.world.clock_changed(host)
        done(self._evidence(host))

    def _skew(self, host: SimulatedHost, params: Params) -> None:
        """Run the clock at the rate of a skew, or freeze it."""
        clock = host.clock
        rate = clock.normal_rate * round(params["rate"] * 1000) // 1000 if params["change"] == SKEW else 0
        clock.skew(self.world.now, rate)

    def _strobe(self, host: SimulatedHost, fault_id: str) -> None:
        if next(reversed(host.clock_faults), None) == fault_id:
            host.clock.catch_up(self.world.now)
            self.world.clock_changed(host)
        if fault_id in host.clock_faults:
            period = round(host.clock_faults[fault_id]["period_ms"] * MS)
            self.world.at(self.world.now + period, self._strobe, host, fault_id)

    def _evidence(self, host: SimulatedHost) -> Evidence:
        return {"rate": host.clock.rate / NORMAL_RATE, "reads_ns": host.clock.read(self.world.now)}


class HostClockFault(FaultModel):
    """Changes the host's wall clock. That has no effect, because our server's timers do not use it."""

    def inject(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        done({"harmless": True})

    def undo(self, resolved: ResolvedFault, host: SimulatedHost, done: OnDone) -> None:
        done({"harmless": True})
