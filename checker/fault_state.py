"""The conditions under which servers work: which faults are in force, which servers run, which hosts are starved.

They do not depend on what servers say about elections, so all groups of a run share them.

The model.  A fault is a set of effects (`checker.effects`).  The history knows of each fault an interval with blurred
ends, and a promise is judged by the side that does not accuse:

    time ------- start.invoke ---- start.ok ------------------- stop.invoke ---- stop.ok ------->
    possibly           |<--------------------------------------------------------->|
    surely                            |<------------------------------>|

*   An `invoke` makes the new effects possible, and those that the fault is about to lose no longer sure.  `ok` makes
    the new ones sure and ends the old ones.  `fail` (it did not happen) restores what was before the `invoke`.  `info`
    (unknown) leaves old and new effects possible, and sure only those that are both.
*   "stop" is a change to no effects; a toggle of a flapping link is a change to other effects.  So one rule does for
    all steps.
*   A `healed` report of a host makes that host's share of its faults no longer sure, until the nemesis says that they
    are over.  A `started` report ends a `down` that was sure: the server is up again, even if the stop that the nemesis
    asked for before it ends as `fail`.
*   A server *runs* from its `started` to its `stopped`, or to the moment when a `down` of it is sure: a killed server
    cannot report that.
*   When the last `down` of a server is over by an `ok`, the server runs again: that is what the nemesis verified.  A
    fault of several servers is over when the last of them is up.  A server that did not run until then has no known
    state until its next report.  One that did (it has reported its start, or nobody knows that it was ever down) keeps
    its state: it may have nothing new to report.
*   An effect that is not listed in `checker.effects` may do anything: while it is possible, no server is fit.
*   A sure effect is *verified* if its fault's start was answered with evidence.  Only such effects explain an outage.

A set of hosts is an `int` here, with the bit of `Effects.down` for each host.
"""

from __future__ import annotations

from typing import Any

from onethrone.checker.excuses import Starvation
from onethrone.checker.history import Op
from onethrone.checker.schema import (
    End,
    FaultOp,
    GroupOp,
    Healed,
    Phase,
    Recovered,
    RunOp,
    Started,
    Starved,
    Stopped,
)
from onethrone.checker.servers import FOR_EVER

STOPS_MAX = 100
"""Maximum number of stops that are kept of those that no fault explains."""

HEALS_MAX = 1000
"""Maximum number of `healed` reports that are kept.  A host sends at most one a lease."""


class InForce:
    """A fault between its first invoke and its last ok."""

    def __init__(self, f: str, hosts: list[str]) -> None:
        self.f = f
        self.hosts = hosts
        self.possible = 0
        self.sure = 0
        self.surely = False
        """It is surely in force (with whatever effects)."""
        self.shown = False
        """The `ok` of its start had evidence."""
        self.target = 0
        """Its effects if the last invoke succeeds."""
        self.saved: tuple[int, int, bool] | None = None
        """`possible`, `sure` and `surely` before the invoke that has no answer yet."""
        self.healed = 0
        """The effects that hosts undid since that invoke."""

    def step(self, outcome: str, value: FaultOp) -> bool:
        """Takes an op of the nemesis, whose type is `outcome`.  Returns whether the fault is over."""
        if outcome == "invoke" or self.saved is None:
            self.saved, self.healed = (self.possible, self.sure, self.surely), 0
            self.target = value.after
        elif value.listed:
            self.target = value.after  # what was verified counts, not what was requested
        possible, sure, surely = self.saved
        if outcome != "invoke":
            self.saved = None
        if outcome == "ok":
            self.shown = value.shown if value.step == "start" else self.shown
            self.possible, self.sure, self.surely = self.target, self.target & ~self.healed, value.step != "stop"
            return value.step == "stop"
        if outcome == "fail":
            self.possible, self.sure, self.surely = possible, sure, surely
            return value.step == "start" and not (possible or surely)
        self.possible, self.sure, self.surely = possible | self.target, sure & self.target, False
        return False

    def undone(self, effects: int) -> None:
        """A host undid these effects: they are no longer sure, and no answer makes them so again."""
        self.sure &= ~effects
        if self.saved is not None:
            self.healed |= effects
            was_possible, was_sure, surely = self.saved
            self.saved = was_possible, was_sure & ~effects, surely

    def started(self, down: int) -> None:
        """The server with this `down` runs again: where that was sure it is over, whatever answers the invoke."""
        if self.sure & down:
            self.sure &= ~down
            self.possible &= ~down
        if self.saved is not None and self.saved[1] & down:
            was_possible, was_sure, surely = self.saved
            self.saved = was_possible & ~down, was_sure & ~down, surely


class Conditions:
    """Feed it every op of controller, nemesis and hosts but `state` and `stored`, in order and with typed values."""

    def __init__(self, run: RunOp) -> None:
        self.effects = effects = run.effects
        self.phase: str | None = None
        self.possible = 0
        """The effects that may be in force."""
        self.sure = 0
        """The effects that are surely in force."""
        self.verified = 0
        """Those of them whose faults were verified."""
        self.ours = 0
        """The effects that explain why a server does not run: those verified, and those of steps under way."""
        self.events = 0
        """Counts the ops that may have changed something: all but the nemesis's `invoke` and `fail`."""
        self.under_way: set[str] = set()
        """Faults with an `invoke` that has no answer yet."""
        self.starvation = Starvation(effects.down, run.detection_ns)
        self.running: dict[str, bool | None] = dict.fromkeys(effects.hosts)
        """None: nothing is known of the server yet."""
        self.unheard = effects.downs
        """The hosts whose servers were neither started nor stopped yet, as far as anybody knows."""
        self.stopped = 0
        """The hosts whose servers do not run."""
        self.unfit = 0
        """The hosts whose servers may be kept from work."""
        self.gone = 0
        """The hosts whose servers are surely paused, or do not run."""
        self.key = 0
        """Everything that a `Situation` depends on, in one number."""
        self.crashed = 0
        """The hosts whose servers do not run, although no fault of ours explains it."""
        self.stateless = 0
        """The hosts whose servers have no known state after the last op."""
        self.stopped_at: dict[str, int] = {}
        """The latest time, in ns, of the last `stopped` of each host."""
        self.paused_at: dict[str, int] = {}
        """The time, in ns, at which a pause of each server last became possible."""
        self.released_at: dict[str, int] = {}
        """The earliest time, in ns, of the last op after which a `down` of each server was no longer sure."""
        self.last_stop = -FOR_EVER
        """No `stopped` so far can have happened after this time, in ns."""
        self.last_step = -FOR_EVER
        """The greatest time, in ns, of the starts, changes and stops of faults so far."""
        self.ended = FOR_EVER
        """The time, in ns, of the run's `end`."""
        self.stopped_by_themselves: list[tuple[str, int]] = []
        """Host and op of the first stops that no fault explains."""
        self._heals: list[Op] = []
        """The `healed` reports that may have happened after the last `invoke`."""
        self._faults: dict[str, InForce] = {}
        self._faults_now: list[dict[str, Any]] | None = None

    def feed(self, op: Op) -> bool:
        """Returns whether who runs, who is starved, or what is in force may have changed."""
        value = op.value
        self.stateless = 0
        if type(value) is FaultOp:
            return value.step != "arm" and self._fault(op, value)  # a fault that waits takes nothing from anybody
        if type(value) is Phase:
            self.phase = value.phase
        elif type(value) is End:
            self.ended = op.time
        elif type(value) is not GroupOp:
            self._report(op, str(op.process), value)
            return True
        return False

    def _fault(self, op: Op, value: FaultOp) -> bool:
        name, possible, sure, verified, ours = value.fault, self.possible, self.sure, self.verified, self.ours
        if op.time > self.last_step:  # noqa: PLR1730 - twice as fast as max
            self.last_step = op.time
        if op.type == "invoke":
            self.under_way.add(name)
        else:
            self.under_way.discard(name)
            self.events += op.type != "fail"
        fault = self._faults.get(name)
        if fault is None:
            fault = self._faults[name] = InForce(op.f, value.hosts)
        if fault.step(op.type, value):
            del self._faults[name]
        if self._heals and op.type == "invoke":
            self._heal_again(op, name, fault)
        self._faults_now = None
        self._add_up(op)
        if possible == self.possible and sure == self.sure and verified == self.verified and ours == self.ours:
            return False
        if op.type == "ok" and value.step == "stop" and (back := possible & ~self.possible & self.effects.downs):
            self._run(back, True)  # that is verified, whether or not they report it
        if paused := self.effects.paused(self.possible & ~possible):
            self.paused_at.update(dict.fromkeys(self.effects.hosts_down(paused), op.time))
        self._conclude()
        return True

    def _heal_again(self, invoke: Op, name: str, fault: InForce) -> None:
        """Repeats the heals that may have come after this `invoke`, though they are sorted ahead of it."""
        self._heals = [heal for heal in self._heals if heal.latest >= invoke.time]
        for heal in self._heals:
            if heal.index > invoke.index and (heal.value.faults is None or name in heal.value.faults):
                fault.undone(self.effects.about(str(heal.process)))

    def _report(self, op: Op, host: str, value: Any) -> None:
        down = self.effects.down[host]
        self.events += type(value) is not Starved and type(value) is not Recovered
        if type(value) is Started:
            self.stateless = down
            self._run(down, True)
            for fault in self._faults.values():
                fault.started(down)
        elif type(value) is Stopped:
            self._run(down, False)
            self.stopped_at[host] = op.latest
            self.last_stop = max(self.last_stop, op.latest)
            explained = self.possible & (down | self.effects.on_host("disk", host)) or self.phase == "end"
            if not explained and len(self.stopped_by_themselves) < STOPS_MAX:
                self.stopped_by_themselves.append((host, op.index))
        elif type(value) is Healed:
            self._heals = [*self._heals[1 - HEALS_MAX :], op]
            for name, fault in self._faults.items():
                if value.faults is None or name in value.faults:
                    fault.undone(self.effects.about(host))
        elif type(value) is Starved:
            self.starvation.begin(host, op)
        elif type(value) is Recovered:
            self.starvation.end(host, op)
        self._add_up(op)
        self._conclude()

    def _run(self, hosts: int, runs: bool) -> None:
        self.unheard &= ~hosts
        self.stopped = self.stopped & ~hosts if runs else self.stopped | hosts
        for host in self.effects.hosts_down(hosts):
            self.running[host] = runs

    def _add_up(self, op: Op) -> None:
        possible = sure = verified = pending = 0
        for fault in self._faults.values():
            possible |= fault.possible
            sure |= fault.sure
            if fault.shown:
                verified |= fault.sure
            if fault.saved is not None:
                pending |= fault.possible
        if released := self.sure & ~sure & self.effects.downs:
            self.released_at.update(dict.fromkeys(self.effects.hosts_down(released), op.earliest))
        self.possible, self.sure, self.verified, self.ours = possible, sure, verified, verified | pending

    def _conclude(self) -> None:
        """Works out what the effects mean for the servers."""
        effects, possible, sure = self.effects, self.possible, self.sure
        if killed := sure & effects.downs & ~self.stopped:
            self._run(killed, False)
        self.stateless |= self.stopped
        self.unfit = effects.unfit(possible)
        self.gone = effects.paused(sure) | self.stopped
        self.crashed = self.stopped & ~(self.ours | self.ours >> effects.first["disk"])
        width = possible.bit_length()  # the other two sets of effects are parts of this one
        effects_key = ((possible << width | sure) << width | self.verified) << 32 | width
        self.key = (effects_key << len(effects.hosts) | self.stopped) << len(effects.hosts) | self.crashed

    def stopped_by(self, hosts: int) -> int:
        """The time, in ns, by which those of these servers had surely stopped that are down by their own word alone."""
        hosts &= self.stopped & ~(self.sure | self.effects.paused(self.sure))
        return max((self.stopped_at.get(host, -FOR_EVER) for host in self.effects.hosts_down(hosts)), default=-FOR_EVER)

    def unverified(self) -> list[str]:
        """The faults of which some possible effect is not verified, each as its kind and name."""
        return [f"{fault.f} {name}" for name, fault in self._faults.items() if fault.possible & ~self.verified]

    def faults_now(self) -> list[dict[str, Any]]:
        """The faults that may be in force, for a violation."""
        if self._faults_now is None:
            self._faults_now = [
                {"fault": name, "f": fault.f, "hosts": fault.hosts, "surely": fault.surely}
                for name, fault in self._faults.items()
            ]
        return self._faults_now
