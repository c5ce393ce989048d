"""Tracks which faults are active, which servers run, and which hosts are starved.

None of this depends on what servers report about elections, so all groups of a run share one `FaultState`.

The model (docs/judging.md, "Faults" and "Servers").  A fault is a set of effects (`checker.fault_effects`).  The
history brackets its start and its end, and each promise uses the bracket that cannot cause a false accusation:

    time ------- start.invoke ---- start.ok ------------------- stop.invoke ---- stop.ok ------->
    possibly           |<--------------------------------------------------------->|
    surely                            |<------------------------------>|

*   An `invoke` makes the new effects possible.  Effects that the fault is about to lose are no longer sure.  `ok` makes
    the new effects sure and ends the old ones.  `fail` (it did not happen) restores the state before the `invoke`.
    `info` (unknown) leaves old and new effects possible; only those in both sets stay sure.
*   A stop is a change to no effects, and a toggle of a flapping link is a change to other effects.  So one rule covers
    all steps.
*   After a host reports `healed`, its share of those faults is no longer sure.  It stays possible until the nemesis
    stops them.  A `started` report ends a sure `down`, even if the stop that caused it later ends as `fail`.
*   A server *runs* from its `started` to its `stopped`, or until a `down` of it is sure: a killed server cannot report
    its own death.
*   When an `ok` ends the last `down` of a server, the server runs again, since the nemesis verified that.  If it was
    known to be down, its state is unknown until its next report.  Otherwise it keeps its state, since it may have
    nothing new to report.
*   An unknown effect may do anything: while one is possible, no server is healthy.
*   A sure effect is *verified* if the `ok` of its fault's start had evidence.  Only verified effects explain an outage.
*   Effects that are too small to disturb an election (`checker.fault_sizes`) are neither possible nor sure.

Sets of hosts and of effects are bit sets, as in `checker.fault_effects`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from onethrone.checker.excuses import Starvation
from onethrone.checker.fault_sizes import SmallFaults
from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.schema import (
    CANDIDATE_TYPES,
    End,
    FaultOp,
    GroupOp,
    Healed,
    Members,
    Phase,
    Reconfigure,
    Recovered,
    Repaired,
    RunOp,
    Size,
    Started,
    Starved,
    Stopped,
)
from onethrone.checker.wrong_names import WrongNames

HEALS_MAX = 1000
"""Maximum number of `healed` reports that are kept.  A host sends at most one a lease."""

_WITHOUT_EFFECT = frozenset({GroupOp, Reconfigure, Members, *CANDIDATE_TYPES})


class ActiveFault:
    """A fault, from its `first` op to its last `ok`.  It has a `size` only if it is small by itself."""

    def __init__(self, first: Op, size: Size | None) -> None:
        self.f = first.f
        self.since, self.until = first.time, FOREVER
        self.value: FaultOp = first.value
        self.hosts = self.value.hosts
        self.size = size
        self.possible = 0
        self.sure = 0
        self.surely = False
        """Whether it is surely active, with whatever effects."""
        self.verified = False
        """Whether the `ok` of its start had evidence."""
        self.has_names = False
        """Whether it has had the effect `names`."""
        self.target = 0
        """Its effects if the last invoke succeeds."""
        self.saved: tuple[int, int, bool] | None = None
        """`possible`, `sure` and `surely` before the invoke that has no answer yet."""
        self.healed = 0
        """The effects that hosts undid since that invoke."""

    def step(self, outcome: str, value: FaultOp) -> bool:
        """Applies a nemesis op whose type is `outcome`.  Returns whether the fault is over."""
        if outcome == "invoke" or self.saved is None:
            self.saved, self.healed = (self.possible, self.sure, self.surely), 0
            self.target = value.effects_after
        elif value.has_effects:
            self.target = value.effects_after  # what was verified counts, not what was requested
        possible, sure, surely = self.saved
        if outcome != "invoke":
            self.saved = None
        if outcome == "ok":
            self.verified = value.has_evidence if value.step == "start" else self.verified
            self.possible, self.sure, self.surely = self.target, self.target & ~self.healed, value.step != "stop"
            return value.step == "stop"
        if outcome == "fail":
            self.possible, self.sure, self.surely = possible, sure, surely
            return value.step == "start" and not (possible or surely)
        self.possible, self.sure, self.surely = possible | self.target, sure & self.target, False
        return False

    def mark_healed(self, effects: int) -> None:
        """Records that a host undid these effects.  They are no longer sure, whatever answers a pending `invoke`."""
        self.sure &= ~effects
        if self.saved is not None:
            self.healed |= effects
            was_possible, was_sure, surely = self.saved
            self.saved = was_possible, was_sure & ~effects, surely

    def started(self, down: int) -> None:
        """Records that the server with this `down` bit runs again, whatever answers a pending `invoke`."""
        if self.sure & down:
            self.sure &= ~down
            self.possible &= ~down
        if self.saved is not None and self.saved[1] & down:
            was_possible, was_sure, surely = self.saved
            self.saved = was_possible & ~down, was_sure & ~down, surely


class ChangedData:
    """What faults have done to the servers' data so far.  It outlasts the faults."""

    def __init__(self) -> None:
        self.changes = 0
        """Counts the ops that may have changed the data of a server, once for each server."""
        self.corrupted = 0
        """The hosts whose data may be wrong, and was not repaired since."""
        self.repaired = 0
        """The hosts that have had their good data back since its last change."""

    def change(self, op: Op, step: FaultOp, hosts: int) -> None:
        """Applies an op of a fault that may change the data of these hosts."""
        if step.step != "stop":
            self.changes += hosts.bit_count()
            if op.type in ("ok", "info"):
                self.corrupted |= hosts if step.corrupts else 0
                self.repaired &= ~hosts

    def repair(self, host: int) -> None:
        """Records that a host has put its good data back."""
        self.corrupted &= ~host
        self.repaired |= host


class FaultState:
    """The faults and the server processes of `run`, after the ops so far."""

    shutdown_at: int = FOREVER
    """The run time, in ns, at which the phase `end` began."""
    stopping_at: int = FOREVER
    """The run time, in ns, at which the run began to stop its servers, after the final reads."""
    ended: int = FOREVER
    """The time, in ns, of the run's `end`."""

    def __init__(self, run: RunOp) -> None:
        self.effects = effects = run.effects
        self.phase: str | None = None
        """The phase of the run; None before the first `phase` op."""
        self.possible = self.sure = 0
        """The effects that may be active, and those that surely are."""
        self.verified = 0
        """The sure effects whose faults were verified."""
        self.explaining = 0
        """The effects that can explain why a server is down: verified ones, and those of unanswered steps."""
        self.small = SmallFaults(run)
        self.names = WrongNames(run)
        self.events = 0
        """Counts the ops that may have changed something: all but the nemesis's `invoke` and `fail`."""
        self.unanswered: set[str] = set()
        """Faults with an `invoke` that is still unanswered."""
        self.starvation = Starvation(effects.down, run.detection_ns)
        self.running: dict[str, bool | None] = dict.fromkeys(effects.hosts)
        """Whether each host's server runs; None if nothing is known of it yet."""
        self.unseen = effects.downs
        """The hosts whose servers are not known to have started or stopped yet."""
        self.stopped = 0
        """The hosts whose servers do not run."""
        self.unhealthy = 0
        """The hosts whose servers a fault may impair."""
        self.offline = 0
        """The hosts whose servers are surely paused, or do not run."""
        self.key = 0
        """Everything that a `GroupHealth` depends on, packed into one number."""
        self.crashed = 0
        """The hosts whose servers are down, although no injected fault explains it."""
        self.state_lost = 0
        """The hosts whose servers have no known state after the last op."""
        self.data = ChangedData()
        self.stopped_at: dict[str, int] = {}
        """The latest time, in ns, of the last `stopped` of each host."""
        self.graceful_stops: list[tuple[int, int, int]] = []
        """For each server that a fault stopped gracefully: the fault's start and the exit, in ns, and all the servers
        that faults were taking down by then."""
        self.paused_at: dict[str, int] = {}
        """The time, in ns, at which a pause or a throttle of each server last became possible, after neither was."""
        self.released_at: dict[str, int] = {}
        """The earliest time, in ns, of the last op after which a `down` of each server was no longer sure."""
        self.last_stop = -FOREVER
        """No `stopped` so far can have happened after this time, in ns."""
        self.last_step = -FOREVER
        """The greatest time, in ns, of the starts, changes and stops of faults so far."""
        self._heals: list[Op] = []
        """The `healed` reports that may have happened after the last `invoke`."""
        self.faults: dict[str, ActiveFault] = {}
        self._active_faults: list[dict[str, Any]] | None = None

    def feed(self, op: Op) -> bool:
        """Applies the next op.

        Args:
            op: A parsed op of the controller, the nemesis or a host, in sorted order.  Not a `state` or `stored`.

        Returns:
            Whether the active effects, the running servers or the starved hosts may have changed.
        """
        value = op.value
        self.state_lost = 0
        if type(value) is FaultOp:
            return value.step != "arm" and self._feed_fault(op, value)  # an armed fault has no effects yet
        if type(value) is Phase:
            self.phase = value.phase
            self.starvation.all_phase = self.starvation.now
            if value.phase == "end":
                self.shutdown_at = min(self.shutdown_at, op.time)
        elif type(value) is End:
            self.ended = op.time
            self.stopping_at = min(self.stopping_at, max(self.shutdown_at, value.stopping_at or FOREVER))
        elif type(value) not in _WITHOUT_EFFECT:
            self._feed_report(op, str(op.process), value)
            return True
        return False

    def _feed_fault(self, op: Op, value: FaultOp) -> bool:
        name, possible = value.fault, self.possible
        before = (possible, self.sure, self.verified, self.explaining, self.small.effects)
        self.last_step = op.time if op.time > self.last_step else self.last_step  # twice as fast as max
        if op.type == "invoke":
            self.unanswered.add(name)
        else:
            self.unanswered.discard(name)
            self.events += op.type != "fail"
        fault = self.faults.get(name)
        if fault is None:
            fault = self.faults[name] = ActiveFault(op, self.small.size_of(value))
        if value.asks or value.moved or self.names.is_watching:
            self.names.feed(op, value, fault.size is not None)
            fault.has_names = fault.has_names or bool(value.asks)
        if fault.step(op.type, value):
            del self.faults[name]
            fault.until = op.time
        if changed := self.effects.of_kind("data", fault.possible):
            self.data.change(op, value, changed)
        if self._heals and op.type == "invoke":
            self._replay_heals(op, name, fault)
        self._active_faults = None
        self._merge_faults(op)
        if before == (self.possible, self.sure, self.verified, self.explaining, self.small.effects):
            return False
        if op.type == "ok" and value.step != "start" and (restarted := possible & ~self.possible & self.effects.downs):
            self._set_running(restarted, True)  # that is verified, whether or not they report it
        if paused := self.effects.stalled(self.possible) & ~self.effects.stalled(possible):
            self.paused_at.update(dict.fromkeys(self.effects.hosts_in(paused), op.time))
        self._derive_hosts()
        return True

    def _replay_heals(self, invoke: Op, name: str, fault: ActiveFault) -> None:
        """Repeats the heals that may have come after this `invoke`, though they are sorted ahead of it."""
        self._heals = [heal for heal in self._heals if heal.latest >= invoke.time]
        for heal in self._heals:
            if heal.index > invoke.index and (heal.value.faults is None or name in heal.value.faults):
                fault.mark_healed(self.effects.all_on(str(heal.process)))

    def _feed_report(self, op: Op, host: str, value: Any) -> None:
        down = self.effects.down[host]
        self.events += type(value) is not Starved and type(value) is not Recovered
        if type(value) is Started:
            self.state_lost = down
            self._set_running(down, True)
            for fault in self.faults.values():
                fault.started(down)
        elif type(value) is Stopped:
            if value.asked == "stop":
                self._note_graceful_stop(op, down)
            self._set_running(down, False)
            self.stopped_at[host] = op.latest
            self.last_stop = max(self.last_stop, op.latest)
        elif type(value) is Healed:
            self._heals = [*self._heals[1 - HEALS_MAX :], op]
            for name, fault in self.faults.items():
                if value.faults is None or name in value.faults:
                    fault.mark_healed(self.effects.all_on(host))
        else:
            self._feed_condition(op, host, value)
        self._merge_faults(op)
        self._derive_hosts()

    def _note_graceful_stop(self, op: Op, down: int) -> None:
        starts = [fault.since for fault in self.faults.values() if fault.saved and fault.target & down]
        if starts:
            self.graceful_stops.append((max(starts), op.time, self.explaining & self.effects.downs))
        if self.phase == "end":  # the `end` of an earlier version does not say when that began
            self.stopping_at = min(self.stopping_at, op.time)

    def _feed_condition(self, op: Op, host: str, value: Any) -> None:
        if type(value) is Repaired:
            self.data.repair(self.effects.down[host])
        elif type(value) is Starved:
            self.starvation.feed_starved(host, op)
        elif type(value) is Recovered:
            self.starvation.feed_recovered(host, op)

    def _set_running(self, hosts: int, runs: bool) -> None:
        self.unseen &= ~hosts
        self.stopped = self.stopped & ~hosts if runs else self.stopped | hosts
        for host in self.effects.hosts_in(hosts):
            self.running[host] = runs

    def _merge_faults(self, op: Op) -> None:
        possible = sure = verified = pending = 0
        has_sizes = False
        for fault in self.faults.values():
            has_sizes = has_sizes or fault.size is not None
            possible |= fault.possible
            sure |= fault.sure
            if fault.verified:
                verified |= fault.sure
            if fault.saved is not None:
                pending |= fault.possible
        if has_sizes or self.small.effects:
            faults, small = self.faults.values(), self.small
            small.update(op.time, tuple([(fault.possible, fault.size) for fault in faults]))
            sure &= ~small.among(tuple([(fault.sure, fault.size) for fault in faults]))[0]
            verified &= ~small.among(tuple([(fault.sure, fault.size) for fault in faults if fault.verified]))[0]
            possible, pending = possible & ~small.effects, pending & ~small.effects
        if released := self.sure & ~sure & self.effects.downs:
            self.released_at.update(dict.fromkeys(self.effects.hosts_in(released), op.earliest))
        self.possible, self.sure, self.verified, self.explaining = possible, sure, verified, verified | pending

    def _derive_hosts(self) -> None:
        """Works out what the effects mean for the servers."""
        effects, possible, sure = self.effects, self.possible, self.sure
        if killed := sure & effects.downs & ~self.stopped:
            self._set_running(killed, False)
        self.state_lost |= self.stopped
        self.unhealthy = effects.unhealthy(possible)
        self.offline = effects.paused(sure) | self.stopped
        self.crashed = self.stopped & ~(self.explaining | effects.may_exit(self.explaining))
        width = possible.bit_length()  # the other two sets of effects are parts of this one
        effects_key = ((possible << width | sure) << width | self.verified) << 32 | width
        self.key = (effects_key << len(effects.hosts) | self.stopped) << len(effects.hosts) | self.crashed

    def is_small(self, name: str) -> bool:
        """Whether the fault with this name is active, and has only small effects."""
        fault = self.faults.get(name)
        return fault is not None and fault.possible != 0 and not fault.possible & self.possible

    def grown(self, bound_ns: int, hosts: Collection[str], since: int, until: int) -> int:
        """Returns a bound plus what small faults and wrong names can add to a wait of these hosts.  Times are in ns."""
        return self.small.grown(bound_ns, since, until) + self.names.allowed_ns(hosts, since, until)

    def but_for_names(self) -> int:
        """Returns the effects that may be active, small ones too, other than those of wrong names."""
        possible = 0
        for fault in self.faults.values():
            possible |= fault.possible & ~self.effects.counted if fault.has_names else fault.possible
        return possible

    def stopped_by(self, hosts: int) -> int:
        """Returns the latest stop time, in ns, of the `hosts` that are known to be down only from their own report."""
        hosts &= self.stopped & ~(self.sure | self.effects.paused(self.sure))
        return max((self.stopped_at.get(host, -FOREVER) for host in self.effects.hosts_in(hosts)), default=-FOREVER)

    def unverified(self) -> list[str]:
        """Returns the faults with a possible effect that is not verified, each as "kind name"."""
        in_doubt = self.possible & ~self.verified
        return [f"{fault.f} {name}" for name, fault in self.faults.items() if fault.possible & in_doubt]

    def active_faults(self) -> list[dict[str, Any]]:
        """Returns the faults that may be active, in the form of `Violation.faults`."""
        if self._active_faults is None:
            self._active_faults = [
                {"fault": name, "f": fault.f, "hosts": fault.hosts, "surely": fault.surely}
                for name, fault in self.faults.items()
            ]
        return self._active_faults
