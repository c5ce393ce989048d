"""The nemesis scheduler: it turns a schedule and the answers of hosts into history ops and requests.

The model.  A driver has hosts, real or simulated, and a clock.  It walks the timeline (`nemesis.timeline`) and calls
`on_due` at each entry's time.  The scheduler returns commands, in order: write an op to the history (`RecordOp`),
`Dispatch` a fault's start or stop to all of its hosts, or call `on_timer` after a pause (`Retry`).  When all hosts have
answered, the driver calls `on_answers`, and executes the commands that it returns.  So the start of a fault is recorded
as

    invoke     it is due, and was resolved to servers with what is known of the ensemble at that instant
    ok         every host has read back that it is in effect; what they read is the evidence
    fail       no host applied it, so it did not happen
    info       some hosts applied it, or nobody knows; it is undone at once

and its stop likewise.  The scheduler has no threads, no clock and no I/O.  One driver runs it on hosts, another in a
simulated world, and both write the same history.  The rules:

1.  Nothing is sent that is not in the history.
2.  A fault that did not take effect everywhere is undone, and does not count.
3.  A slow step (a graceful stop, a host that does not answer) delays no other.  A fault's stop waits for the answers to
    its own start.
4.  Whatever is in force when the schedule ends is undone (`undo_all`), however it ends.
5.  At one instant, first come the stops, then the phase, then the starts.
6.  A stop that a host did not confirm is sent again, up to `UNDO_TRIES` times in all.  Otherwise its servers would be
    in doubt for the rest of the run.
7.  Servers under a permanent fault count as broken (`ClusterView.broken`) until it stops, and are not hit again.
    A server that has only lost its clients may still lead, so it is not broken.
8.  A fault that would exceed the limits (`nemesis.limits`) is not sent.  Its servers were not known any earlier.
9.  While a stop has failed (`undo_failures`), no fault starts.  After the last try, that holds for the rest of the run.

A fault may have one more step between the two, a `change` (`FaultType.change`).  It is tried once, and the stop waits
for its answers.

The start of a fault that changes the members is a whole procedure (`nemesis.fault_types.members`).  One that cannot
overlap those before it waits for its turn (`AwaitTurn`), and is resolved only then.  Without a length, it stops as soon
as its procedure is over.

A server that two faults hold is released when the last of them is over; the hosts ensure that.

A fault with `when` waits for an event.  When it is due, the hosts of the servers that it names are *armed* (`Arm`).
Each watches what its own server reports, and applies its part of the fault by itself if the target is `reporter`.  So
it acts within milliseconds, wherever the controller is.  In the history that is

    arm     `invoke` before it is sent; then `ok` (the event occurred), or `fail` (it did not, or arming failed)
    start   as for any fault, but its `invoke` is backdated to when the first host began

An armed fault has no effects: a checker that considered it possible would judge nobody for as long as it waits.  But if
a host does not answer, the fault may have started at any time since it was armed, and `invoke` is backdated to that.

Example: the only host of a kill answers, and the fault is in force:

    >>> from onethrone.nemesis.schedule import Schedule
    >>> kill = Fault(id="f1", type="kill", at_s=1.0, for_s=2.0, targets="leader")
    >>> schedule = Schedule(
    ...     seed=1, servers=3, faults=(kill,), warm_up_s=1.0, majority_at_s=5.0, full_recovery_at_s=7.0, duration_s=9.0
    ... )
    >>> scheduler = NemesisScheduler(schedule)
    >>> [entry.at_s for entry in scheduler.timeline()]
    [0.0, 1.0, 1.0, 3.0, 5.0, 7.0, 9.0]
    >>> op, send = scheduler.on_due(scheduler.timeline()[2], ClusterView(("n1", "n2", "n3"), leader="n2"))
    >>> op.type, op.f, send.step, send.resolved.hosts
    ('invoke', 'kill', 'start', ('n2',))
    >>> [ok] = scheduler.on_answers("f1", {"n2": HostAnswer(True, {"gone": True})}, took_ms=2.5)
    >>> ok.type, ok.value["evidence"]
    ('ok', {'n2': {'gone': True}})
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from itertools import takewhile
from typing import Any, Literal, NamedTuple

import msgspec

from onethrone.nemesis.fault_types.backends import MEMBERS, STEP_DOWN
from onethrone.nemesis.fault_types.members import overlaps
from onethrone.nemesis.faults import FAULT_TYPES, Fault, ResolvedFault, resolve
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.limits import NO_LIMITS, Limits, broken, on_members
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import REPORTER, ClusterView, pick, rng_of
from onethrone.nemesis.timeline import START, STOP, WAIT, TimelineEntry, entries

UNDO_TRIES, UNDO_AGAIN_S = 3, 2.0
"""Maximum number of times that a stop is sent, and seconds between them."""

ARM, CHANGE = "arm", "change"

OpType = Literal["invoke", "ok", "fail", "info"]


class HostAnswer(NamedTuple):
    """One host's answer to a request.

    `began` and `done` are when the host started and when it had verified the result, in nanoseconds of the run.
    `unknown` means that the outcome is unknown.  For a host that was armed, `began` is the earliest possible time, and
    `due` is when it had to act: `after_ms` after the event.
    """

    ok: bool
    verified: dict[str, Any]
    error: str = ""
    unknown: bool = False
    began: int = 0
    done: int = 0
    due: int = 0


class RecordOp(NamedTuple):
    """Write an op to the history.  `resolved` is the fault that it is about, or None.

    `at` is its time, in nanoseconds of the run; None is now.
    """

    process: str
    type: OpType
    f: str
    value: dict[str, Any]
    error: str | None = None
    resolved: ResolvedFault | None = None
    at: int | None = None


class Dispatch(NamedTuple):
    """Start, change or stop the fault on all of its hosts, and pass their answers to `on_answers`.

    The hosts in `done` have applied their part already.
    """

    resolved: ResolvedFault
    step: str
    done: Collection[str] = ()


class Arm(NamedTuple):
    """Make these hosts wait for the event of the fault's `when`, and pass their answers to `on_trigger`.

    A host with a resolved fault applies its part at once.  One with None only reports the event.  When one host has
    answered, the others can stop waiting.
    """

    fault: Fault
    hosts: dict[str, ResolvedFault | None]


class Retry(NamedTuple):
    """Call `on_timer` after `after_s`, unless the history can no longer be written."""

    resolved: ResolvedFault
    after_s: float


class UndoFailure(NamedTuple):
    """A host has not confirmed that a fault is over.  `final`: it will not be asked again."""

    fault: Fault
    host: str
    error: str
    final: bool

    @property
    def message(self) -> str:
        return f"{self.fault.id} {self.fault.type} could not be undone on {self.host}: {self.error}"


class StopAfter(NamedTuple):
    """Call `on_timer` after `for_s`, the duration of a triggered fault, or when the schedule is over."""

    resolved: ResolvedFault
    for_s: float


class ChangeAfter(NamedTuple):
    """Call `on_change_due` after `after_s`, or when the schedule is over."""

    resolved: ResolvedFault
    after_s: float


class AwaitTurn(NamedTuple):
    """Call `on_turn` once the fault no longer `is_waiting`.  `event` is as in `_ActiveFault`."""

    fault: Fault
    event: tuple[str, int] | None = None


Commands = list[RecordOp | Dispatch | Arm | Retry | StopAfter | ChangeAfter | AwaitTurn]


class _ActiveFault:
    """A fault between its start and its end."""

    def __init__(self, resolved: ResolvedFault, event: tuple[str, int] | None = None) -> None:
        self.resolved = resolved
        self.event = event
        """Of one that waited for an event: the server that reported it, and when the fault was due, in ns."""
        self.self_started: dict[str, HostAnswer] = {}
        """What hosts answered that did their part when the event came."""
        self.in_force = False
        self.changing = False
        """Its hosts have not answered yet to its change."""
        self.stopping = False
        """Its hosts were sent its stop: it is over, or did not come into effect everywhere."""
        self.stop_due = False
        """Its stop is due."""
        self.stop_pending = False
        """Its hosts have not answered yet to its stop."""
        self.tries_left = UNDO_TRIES
        self.held: dict[str, str] = {}
        """Of one that was held: how that ended, as a field of its stop."""
        self.untouched: set[str] = set()
        """The hosts that refused its start, and so have nothing to undo."""


class NemesisScheduler:
    """Runs one schedule.  Not thread-safe: the driver serializes all calls."""

    def __init__(self, schedule: Schedule, limits: Limits = NO_LIMITS) -> None:
        self._schedule = schedule
        self._limits = limits
        self._active: dict[str, _ActiveFault] = {}
        self._broken: dict[str, tuple[str, ...]] = {}
        """By permanent fault: the servers that it holds."""
        self._aimed: dict[str, tuple[str, ...]] = {}
        """By fault that has started: its targets, for the faults that refer to it."""
        self._armed: dict[str, Arm] = {}
        self._changes: dict[str, Fault] = {}
        """The faults that change the members, and whose procedures are not over, oldest first."""
        self._stop_due: set[str] = set()
        """The faults whose stop was due; one that is still armed then must not begin to last."""
        self._undo_failures: dict[str, list[UndoFailure]] = {}
        """By fault: the hosts that did not confirm its latest stop."""
        self._down: set[str] = set()
        """The servers that counted against `max_down` when a fault began last, with those that it broke."""

    def timeline(self) -> list[TimelineEntry]:
        """All entries in the order in which they are due, if no wait takes any time."""
        return entries(self._schedule)

    @property
    def broken(self) -> list[str]:
        """The servers under permanent faults, for the view that `on_due` takes."""
        return [server for held in self._broken.values() for server in held]

    @property
    def active(self) -> bool:
        """Whether a fault may be in force."""
        return bool(self._active or self._armed)

    @property
    def changes_members(self) -> bool:
        """Whether a procedure runs, or waits for its turn."""
        return bool(self._changes)

    @property
    def only_changes_members(self) -> bool:
        """Whether a procedure runs or waits, and no other fault may keep it from succeeding."""
        return self.changes_members and all(
            active.resolved.fault_type.changes_members for active in self._active.values()
        )

    @property
    def has_overdue_trigger(self) -> bool:
        """Whether a fault should be over, and its hosts have yet to say if its event came."""
        return not self._stop_due.isdisjoint(self._armed)

    def is_waiting(self, fault_id: str) -> bool:
        """Whether this fault has to wait for another one's procedure."""
        changes = list(self._changes.values())
        running = list(takewhile(overlaps, changes)) or changes[:1]
        return any(fault.id == fault_id for fault in changes[len(running) :])

    def unanswered(self) -> set[str]:
        """The faults whose start or stop is under way, but for requests that a server may take long to obey."""
        return {
            fault_id
            for fault_id, active in self._active.items()
            if (active.stop_pending or not active.in_force)
            and not {STEP_DOWN, MEMBERS}.intersection(active.resolved.fault_type.backends)
        }

    def is_armed(self, fault_id: str) -> bool:
        """Whether this fault still waits for its event."""
        return fault_id in self._armed

    def is_active(self, fault_id: str) -> bool:
        """Whether this fault has begun, and its hosts may still be asked to stop it."""
        return fault_id in self._active

    @property
    def undo_failures(self) -> list[UndoFailure]:
        """The stops that failed at their latest try."""
        return [failure for failures in self._undo_failures.values() for failure in failures]

    def servers_to_await(self, view: ClusterView) -> set[str]:
        """The servers that a driver should wait for, because the next fault might be refused until they are back.

        Empty while a fault is in force: waiting would prolong it, and they may be waiting for its end.
        """
        if any(
            not (active.stop_due or active.stopping) and active.resolved.limited_effects
            for active in self._active.values()
        ):
            return set()
        awaited = {failure.host for failure in self.undo_failures}
        return awaited if self._limits.max_down is None else awaited.union(self._held(view), view.absent)

    def on_due(self, entry: TimelineEntry, view: ClusterView) -> Commands:
        """The commands for an entry that is due.  `view` is what is known of the ensemble at this instant."""
        if entry.step == WAIT:
            return []
        if entry.fault is None:
            return [RecordOp("controller", "info", "phase", {"phase": entry.phase})]
        if entry.step == STOP:
            return self._stop(entry.fault.id)
        view = self._with_protected(view)
        return self._start(entry.fault, view) if entry.fault.when is None else self._arm(entry.fault, view)

    def refusal(self, resolved: ResolvedFault, view: ClusterView) -> str:
        """Why this fault may not begin now; empty if it may."""
        down = self._down
        refused = self._admit(resolved, view)
        self._down = down
        return refused

    def on_request(self, resolved: ResolvedFault, view: ClusterView) -> Commands:
        """The commands to start a fault that no schedule has, and that its caller has resolved."""
        return self._begin(resolved, view)

    def on_turn(self, turn: AwaitTurn, view: ClusterView) -> Commands:
        """The commands for the end of an `AwaitTurn`."""
        return self._start(turn.fault, self._with_protected(view), turn.event)

    def on_waited(self, entry: TimelineEntry, outcome: str) -> None:
        """Takes note of how a wait ended: "converged" or "bound".  The ops of a held fault's stop say so."""
        if entry.holds and entry.fault is not None and entry.fault.id in self._active:
            self._active[entry.fault.id].held = {"held": outcome}

    def on_answers(self, fault_id: str, answers: Mapping[str, HostAnswer], took_ms: float) -> Commands:
        """The commands after all hosts have answered the fault's last `Dispatch`, `took_ms` after it."""
        active = self._active[fault_id]
        if active.changing:
            return self._on_change_answers(active, answers)
        return (
            self._on_stop_answers(active, answers)
            if active.stopping
            else self._on_start_answers(active, answers, took_ms)
        )

    def on_trigger(self, fault_id: str, answers: Mapping[str, HostAnswer], view: ClusterView) -> Commands:
        """The commands after all hosts of an `Arm` have stopped waiting for its event."""
        arm = self._armed.pop(fault_id)
        fired = {host: answer for host, answer in answers.items() if answer.ok}
        # A host that does not answer may have begun by itself.
        began = fired | {host: answer for host, answer in answers.items() if answer.unknown and arm.hosts[host]}
        if not began:
            return [_arm_op("fail", arm, _grouped_errors(answers))]
        first = min(began, key=lambda host: began[host].began)
        commands = [_arm_op("ok", arm, server=first) if fired else _arm_op("info", arm, _grouped_errors(answers))]
        parts = [resolved for host in began if (resolved := arm.hosts[host]) is not None]
        if not parts:
            return commands + self._start(arm.fault, self._with_protected(view), (first, began[first].due))
        return commands + self._on_self_start(_merge(parts), began, first)

    def on_timer(self, fault_id: str) -> Commands:
        """The commands for the end of a `Retry` or a `StopAfter`."""
        active = self._active.get(fault_id)
        if active is not None and active.changing:
            return self._stop(fault_id)
        return [] if active is None or active.stop_pending else self._undo(active)

    def on_change_due(self, fault_id: str) -> Commands:
        """The commands for the end of a `ChangeAfter`."""
        active = self._active.get(fault_id)
        if active is None or active.stopping:
            return []
        active.changing, resolved = True, active.resolved
        invoke = RecordOp("nemesis", "invoke", resolved.fault.type, resolved.value(CHANGE), None, resolved)
        return [invoke, Dispatch(resolved, CHANGE)]

    def undo_all(self) -> Commands:
        """The commands for the end, whenever that comes: stop every fault that is not being stopped yet."""
        self._stop_due.update(self._armed)
        return [command for fault_id in list(self._active) for command in self._stop(fault_id)]

    def _with_protected(self, view: ClusterView) -> ClusterView:
        return msgspec.structs.replace(view, protected=frozenset(self._limits.never), aimed=self._aimed)

    def _held(self, view: ClusterView) -> set[str]:
        """The servers that are broken by faults that have begun, and are not confirmed to be over."""
        return {
            server
            for active in self._active.values()
            for server in broken(on_members(active.resolved.limited_effects, view), view.dependents)
        }

    def _admit(self, resolved: ResolvedFault, view: ClusterView) -> str:
        """Counts the fault against the limits.  Returns why it may not begin; empty if it may."""
        if self._undo_failures:
            return self.undo_failures[0].message
        if self._limits == NO_LIMITS:
            return ""
        held = self._held(view)
        electing = bool(held) and (view.leader is None or view.leader in held)
        self._down = held.union(self._down, view.down) if electing else held.union(view.absent)
        self._down.difference_update(view.removed)
        effects = on_members(resolved.limited_effects, view)
        refused = self._limits.refuse(resolved.acting, effects, self._down, view.dependents)
        if not refused:
            self._down |= broken(effects, view.dependents)
        return refused

    # ---- one fault -------------------------------------------------------------------------------------------------

    def _arm(self, fault: Fault, view: ClusterView) -> Commands:
        assert fault.when is not None
        seed = self._schedule.seed
        watched = pick(fault.when.server or "all", view, rng_of(seed, fault.id)).hosts
        # A fault that might be refused is decided here, when its event has come.
        self_started = fault.targets == REPORTER and self._limits == NO_LIMITS and not self._undo_failures
        self_started &= not (
            FAULT_TYPES[fault.type].moves or FAULT_TYPES[fault.type].changes_members or FAULT_TYPES[fault.type].is_load
        )
        # Two hosts that each cut their own links would spoil all that waits for this fault.
        self_started &= not (FAULT_TYPES[fault.type].shaped and fault.when.blocks)
        arm = self._armed[fault.id] = Arm(
            fault,
            {
                host: resolve(fault, msgspec.structs.replace(view, reporter=host), seed) if self_started else None
                for host in watched
            },
        )
        return [_arm_op("invoke", arm), arm]

    def _on_self_start(self, resolved: ResolvedFault, answers: dict[str, HostAnswer], first: str) -> Commands:
        """Hosts began by themselves.  What a fault of links needs on other hosts follows now."""
        active = self._activate(resolved, (first, answers[first].due))
        active.self_started = answers
        invoke = self._start_op("invoke", active, at=answers[first].began)
        if not resolved.fault_type.shaped and answers.keys() >= set(resolved.acting):
            took_ns = max(answer.done for answer in answers.values()) - answers[first].began
            return [invoke, *self._on_start_answers(active, answers, took_ns / 1e6)]
        if len(answers) == 1:
            return [invoke, Dispatch(resolved, START, answers)]
        error = (
            f"{join_names(list(answers))} reported the event at the same time, "
            "and each applied the fault to its own links"
        )
        return [invoke, self._start_op("info", active, error), *self._undo(active)]

    def _start(self, fault: Fault, view: ClusterView, event: tuple[str, int] | None = None) -> Commands:
        seen = view if event is None else msgspec.structs.replace(view, reporter=event[0])
        if FAULT_TYPES[fault.type].changes_members:
            self._changes[fault.id] = fault
            if self.is_waiting(fault.id):
                return [AwaitTurn(fault, event)]
            leaving = {host for other in self._changes for host in self._aimed.get(other, ())}
            seen = msgspec.structs.replace(seen, broken=seen.broken | leaving)
        return self._begin(resolve(fault, seen, self._schedule.seed), view, event)

    def _end_turn(self, fault: Fault) -> None:
        self._changes.pop(fault.id, None)

    def _begin(self, resolved: ResolvedFault, view: ClusterView, event: tuple[str, int] | None = None) -> Commands:
        refused = self._admit(resolved, view)
        active = self._activate(resolved, event)
        invoke = self._start_op("invoke", active)
        if refused or not resolved.hosts:
            del self._active[resolved.fault.id]
            self._end_turn(resolved.fault)
            self._broken.pop(resolved.fault.id, None)
            return [invoke, self._start_op("fail", active, refused or f"no server to target: {resolved.reason}")]
        return [invoke, Dispatch(resolved, START)]

    def _activate(self, resolved: ResolvedFault, event: tuple[str, int] | None) -> _ActiveFault:
        fault = resolved.fault
        self._aimed[fault.id] = resolved.targets
        if fault.for_s is None and resolved.fault_type.changes_members:
            self._stop_due.add(fault.id)
        elif fault.for_s is None and (resolved.effects or not resolved.fault_type.hides_server):
            self._broken[fault.id] = resolved.targets or resolved.hosts
        active = self._active[fault.id] = _ActiveFault(resolved, event)
        active.stop_due = fault.id in self._stop_due
        return active

    def _start_op(
        self, type: OpType, active: _ActiveFault, error: str | None = None, at: int | None = None, **fields: Any
    ) -> RecordOp:
        """An op of the fault's start."""
        resolved, value = active.resolved, active.resolved.value(START)
        if active.event is not None and resolved.fault.when is not None:
            value["trigger"] = {"server": active.event[0], "event": resolved.fault.when.event}
        return RecordOp("nemesis", type, resolved.fault.type, value | fields, error, resolved, at)

    def _on_start_answers(self, active: _ActiveFault, answers: Mapping[str, HostAnswer], took_ms: float) -> Commands:
        answers = {**active.self_started, **answers}
        resolved = active.resolved
        self._end_turn(resolved.fault)
        if all(answer.ok for answer in answers.values()):
            began = sorted((answer.began, number, host) for number, (host, answer) in enumerate(answers.items()))
            details: dict[str, Any] = {
                "evidence": {host: answer.verified for host, answer in answers.items()},
                "began": {host: began_ns for began_ns, _, host in began},
                "in_place_ms": round(took_ms, 3),
            }
            details |= resolved.fault_type.verified_fields(resolved.fault.params, details["evidence"])
            if active.event is not None:
                details["late_ms"] = round((max(answer.done for answer in answers.values()) - active.event[1]) / 1e6, 3)
            active.in_force = True
            commands: Commands = [self._start_op("ok", active, **details)]
            if active.stop_due:
                return commands + self._undo(active)
            if change := resolved.change:
                commands.append(ChangeAfter(resolved, change.after_s))
            lasts_s = resolved.fault.for_s
            return (
                [*commands, StopAfter(resolved, lasts_s)]
                if resolved.fault.has_own_timer and lasts_s is not None
                else commands
            )
        error = _errors(answers)
        active.untouched = {host for host, answer in answers.items() if not (answer.ok or answer.unknown)}
        if any(answer.ok or answer.unknown for answer in answers.values()):
            return [self._start_op("info", active, error), *self._undo(active)]
        self._deactivate(active)
        return [self._start_op("fail", active, error)]

    def _on_change_answers(self, active: _ActiveFault, answers: Mapping[str, HostAnswer]) -> Commands:
        active.changing, resolved, error = False, active.resolved, _errors(answers)
        value = resolved.value(CHANGE) | {"evidence": {host: own.verified for host, own in answers.items() if own.ok}}
        op = RecordOp("nemesis", "info" if error else "ok", resolved.fault.type, value, error or None, resolved)
        return [op, *self._undo(active)] if active.stop_due else [op]

    def _stop(self, fault_id: str) -> Commands:
        active = self._active.get(fault_id)
        self._stop_due.add(fault_id)
        if active is None:
            self._broken.pop(fault_id, None)
            return []
        active.stop_due = True
        return self._undo(active) if active.in_force and not (active.stopping or active.changing) else []

    def _undo(self, active: _ActiveFault) -> Commands:
        active.stopping = active.stop_pending = True
        active.tries_left -= 1
        resolved = active.resolved
        invoke = RecordOp("nemesis", "invoke", resolved.fault.type, resolved.value(STOP) | active.held, None, resolved)
        return [invoke, Dispatch(resolved, STOP)]

    def _on_stop_answers(self, active: _ActiveFault, answers: Mapping[str, HostAnswer]) -> Commands:
        resolved, error = active.resolved, _errors(answers)
        evidence = {host: answer.verified for host, answer in answers.items() if answer.ok}
        value = resolved.value(STOP) | active.held | {"evidence": evidence}
        commands: Commands = [
            RecordOp("nemesis", "info" if error else "ok", resolved.fault.type, value, error or None, resolved)
        ]
        self._undo_failures.pop(resolved.fault.id, None)
        if failed := [host for host in answers if host not in evidence and host not in active.untouched]:
            self._undo_failures[resolved.fault.id] = [
                UndoFailure(resolved.fault, host, answers[host].error, not active.tries_left) for host in failed
            ]
        if error and active.tries_left:
            active.stop_pending = False
            return [*commands, Retry(resolved, UNDO_AGAIN_S)]
        self._deactivate(active)
        return commands

    def _deactivate(self, active: _ActiveFault) -> None:
        fault_id = active.resolved.fault.id
        del self._active[fault_id]
        if active.stop_due:
            self._broken.pop(fault_id, None)


def _arm_op(type: OpType, arm: Arm, error: str | None = None, server: str | None = None) -> RecordOp:
    """An op of a fault that waits for an event: nothing of it is in effect."""
    fault = arm.fault
    value = {"fault": fault.id, "step": ARM, "hosts": list(arm.hosts), "effects": []}
    value |= {"when": msgspec.to_builtins(fault.when)} | ({"server": server} if server else {})
    value |= {"scenario": fault.scenario} if fault.scenario else {}
    return RecordOp("nemesis", type, fault.type, value, error)


def _merge(parts: Iterable[ResolvedFault]) -> ResolvedFault:
    """One fault, merged from the parts that several hosts started by themselves."""
    first, *others = parts
    for other in others:
        grudge = {
            host: list(dict.fromkeys([*first.grudge.get(host, []), *other.grudge.get(host, [])]))
            for host in {**first.grudge, **other.grudge}
        }
        hosts = tuple(dict.fromkeys([*first.hosts, *other.hosts]))
        first = ResolvedFault(first.fault, hosts, (*first.targets, *other.targets), first.reason, grudge)
    return first


def _grouped_errors(answers: Mapping[str, HostAnswer]) -> str:
    """The hosts' errors, each once with all hosts that reported it."""
    hosts: dict[str, list[str]] = {}
    for host, answer in answers.items():
        hosts.setdefault(answer.error, []).append(host)
    return "; ".join(f"{join_names(names)}: {error}" for error, names in hosts.items() if error)


def _errors(answers: Mapping[str, HostAnswer]) -> str:
    """The hosts' errors, each with the host's name; empty if all succeeded."""
    return "; ".join(f"{host}: {answer.error}" for host, answer in answers.items() if not answer.ok)
