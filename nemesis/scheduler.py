"""The conductor: a schedule and the answers of hosts in, history ops and orders out.

The model.  A driver has hosts, real or simulated, and a clock.  It walks the conductor's `timeline` and calls `due` at
each entry's time.  The conductor returns what to do, in order: write a `RecordOp` to the history, `Dispatch` a fault's
start or stop to all of its hosts, or call `again` after a pause (`Retry`).  When all hosts have answered, the driver
calls `answered`, and does what that returns.  So a fault goes

    due        resolved to servers with what is known of the ensemble at that instant, and written as `invoke`
    ok         every host has read back that it is in effect, with what it read as the evidence
    fail       no host did it, so it did not happen
    info       some hosts did it, or nobody knows; whatever was done of it is undone at once

and in the same way when it is over.  The conductor has no threads, no clock and does no I/O.  `harness.runs.nemesis_driver`
drives it on hosts, `harness.simulator.nemesis` in a simulated world, and both write the same history.  The rules:

1.  Nothing is sent that is not in the history.
2.  A fault that did not come into effect everywhere is no fault: its halves are undone, and it counts for nothing.
3.  A step that takes long (a graceful stop, a host that does not answer) holds up no other.  A fault's stop waits for
    the answers to its own start.
4.  Whatever is in force when the schedule ends is taken back (`undo_all`), in whatever way it ends.
5.  At one instant, first come the stops, then the phase, then the starts.
6.  A stop that a host did not confirm is sent again, up to `UNDO_TRIES` times in all.  Otherwise its servers would be
    in doubt for the rest of the run.
7.  What a fault for good holds counts as broken (`View.broken`) from its start to its stop, and is not hit again.
8.  A fault that would break the limits (`nemesis.limits`) is not sent: nobody knew before whom it would hit.
9.  While a stop has failed (`undo_failures`), no fault begins.  After the last try that is so for the rest of the run.

A server that two faults hold is given back when the last of them is over; the hosts see to that.

A fault with `when` waits for an event.  When it is due, the hosts of the servers that it names are *armed* (`Arm`).
Each watches what its own server reports, and carries its part of the fault out by itself if that is aimed at the
`reporter`.  So it acts within milliseconds, wherever the controller is.  In the history that is

    arm     `invoke` before it is sent; then `ok` (the event came), or `fail` (it did not, or nobody could do anything)
    start   as of any fault, but its `invoke` is dated back to when the first host began

An armed fault has no effects: a checker that held it for possible would judge nobody for as long as it waits.  But
where a host does not answer, the fault may have begun whenever it was armed, and `invoke` is dated back to that.

Example: the only host of a kill answers, and the fault is in force:

    >>> from onethrone.nemesis.schedule import Schedule
    >>> kill = Fault(id="f1", kind="kill", at_s=1.0, for_s=2.0, targets="leader")
    >>> conductor = Conductor(Schedule(1, 3, 9.0, 1.0, 5.0, 7.0, (kill,)))
    >>> [due.at_s for due in conductor.timeline()]
    [0.0, 1.0, 1.0, 3.0, 5.0, 7.0, 9.0]
    >>> note, send = conductor.on_due(conductor.timeline()[2], View(("n1", "n2", "n3"), leader="n2"))
    >>> note.type, note.f, send.step, send.resolved.hosts
    ('invoke', 'kill', 'start', ('n2',))
    >>> [ok] = conductor.on_answers("f1", {"n2": HostAnswer(True, {"gone": True})}, took_ms=2.5)
    >>> ok.type, ok.value["evidence"]
    ('ok', {'n2': {'gone': True}})
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Literal, NamedTuple

import msgspec

from onethrone.nemesis.faults import Fault, Resolved, resolve
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.limits import NO_LIMITS, Limits, broken
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import REPORTER, View, pick, rng_of

UNDO_TRIES, UNDO_AGAIN_S = 3, 2.0
"""Maximum number of times that a stop is sent, and seconds between them."""

PHASE, ARM, START, STOP = "phase", "arm", "start", "stop"

_ORDER = {STOP: 0, PHASE: 1, START: 2}


OpType = Literal["invoke", "ok", "fail", "info"]


class TimelineEntry(NamedTuple):
    """An entry of the timeline: a phase begins, or a fault starts or stops, `at_s` seconds after the beginning."""

    at_s: float
    step: str
    phase: str = ""
    fault: Fault | None = None


class HostAnswer(NamedTuple):
    """What one host answered to an order.

    `began` and `done` are when it began with it and had verified it, in nanoseconds of the run.  `unknown`: nobody
    knows whether it was done.  Of a host that was armed, `began` is the earliest time at which that can have been, and
    `due` when it had to act: the event had come, and `after_ms` were over.
    """

    ok: bool
    verified: dict[str, Any]
    error: str = ""
    unknown: bool = False
    began: int = 0
    done: int = 0
    due: int = 0


class RecordOp(NamedTuple):
    """An op for the history.  `resolved` is the fault that it is about, or None.

    `at` is when it was, in nanoseconds of the run; None is this very moment.
    """

    process: str
    type: OpType
    f: str
    value: dict[str, Any]
    error: str | None = None
    resolved: Resolved | None = None
    at: int | None = None


class Dispatch(NamedTuple):
    """All hosts of the fault have to start or stop it; `answered` wants what they answered.

    The hosts in `done` have done their part already.
    """

    resolved: Resolved
    step: str
    done: Collection[str] = ()


class Arm(NamedTuple):
    """These hosts have to wait for the event of the fault's `when`; `reported` wants what they answered.

    A host starts its part of its own fault at once.  None: it only says that the event came.  When one has answered,
    the others need not wait any more.
    """

    fault: Fault
    hosts: dict[str, Resolved | None]


class Retry(NamedTuple):
    """`again` has to be called after so many seconds, unless the history can no longer be written."""

    resolved: Resolved
    after_s: float


class UndoFailure(NamedTuple):
    """A host has not confirmed that a fault is over.  `final`: it will not be asked again."""

    fault: Fault
    host: str
    error: str
    final: bool

    @property
    def message(self) -> str:
        return f"{self.fault.id} {self.fault.kind} could not be undone on {self.host}: {self.error}"


class StopAfter(NamedTuple):
    """The fault is to last so long: `again` has to be called then, or when the schedule is over."""

    resolved: Resolved
    for_s: float


Commands = list[RecordOp | Dispatch | Arm | Retry | StopAfter]


class _Begun:
    """A fault between its start and its end."""

    def __init__(self, resolved: Resolved, event: tuple[str, int] | None = None) -> None:
        self.resolved = resolved
        self.event = event
        """Of one that waited for an event: the server that reported it, and when the fault was due, in ns."""
        self.by_itself: dict[str, HostAnswer] = {}
        """What hosts answered that did their part when the event came."""
        self.in_force = False
        self.stopping = False
        """Its hosts have been told to stop it: it is over, or did not come into effect everywhere."""
        self.is_due = False
        """Its stop is due."""
        self.asked = False
        """Its hosts have not answered yet to its stop."""
        self.tries_left = UNDO_TRIES
        self.untouched: set[str] = set()
        """The hosts that refused its start, and so have nothing to undo."""


class NemesisScheduler:
    """Carries out one schedule.  Not safe for use from several threads at once: the driver sees to that."""

    def __init__(self, schedule: Schedule, limits: Limits = NO_LIMITS) -> None:
        self._schedule = schedule
        self._limits = limits
        self._begun: dict[str, _Begun] = {}
        self._broken: dict[str, tuple[str, ...]] = {}
        """By fault for good: the servers that it holds."""
        self._armed: dict[str, Arm] = {}
        self._over: set[str] = set()
        """The faults whose stop was due; one that is still armed then must not begin to last."""
        self._undo_failures: dict[str, list[UndoFailure]] = {}
        """By fault: the hosts that did not confirm its latest stop."""
        self._down: set[str] = set()
        """The servers that counted against `max_down` when a fault began last, with those that it broke."""

    def timeline(self) -> list[TimelineEntry]:
        """All phases, starts and stops, in the order in which they are due."""
        dues = [TimelineEntry(at_s, PHASE, phase=name) for at_s, name in self._schedule.phases()]
        dues += [TimelineEntry(step.at_s, step.step, fault=step.fault) for step in self._schedule.steps()]
        return sorted(dues, key=lambda due: (due.at_s, _ORDER[due.step]))

    @property
    def broken(self) -> list[str]:
        """The servers that faults for good hold, for the view that `due` wants."""
        return [server for held in self._broken.values() for server in held]

    @property
    def active(self) -> bool:
        """Whether a fault may be in force."""
        return bool(self._begun or self._armed)

    @property
    def undo_failures(self) -> list[UndoFailure]:
        """The stops that failed at their latest try."""
        return [failure for failures in self._undo_failures.values() for failure in failures]

    def servers_to_await(self, view: View) -> set[str]:
        """The servers that a driver should wait for before the next fault, which might be refused until they are back.

        None while a fault is in force: the wait would make it last longer, and they may be waiting for its end.
        """
        if any(not (begun.is_due or begun.stopping) and begun.resolved.effects for begun in self._begun.values()):
            return set()
        awaited = {failure.host for failure in self.undo_failures}
        return awaited if self._limits.max_down is None else awaited.union(self._held(), view.absent)

    def on_due(self, due: TimelineEntry, view: View) -> Commands:
        """What to do now that the entry is due.  `view` is what is known of the ensemble at this instant."""
        if due.fault is None:
            return [RecordOp("controller", "info", "phase", {"phase": due.phase})]
        if due.step == STOP:
            return self._stop(due.fault.id)
        view = self._limited(view)
        return self._start(due.fault, view) if due.fault.when is None else self._arm(due.fault, view)

    def on_answers(self, fault_id: str, answers: Mapping[str, HostAnswer], took_ms: float) -> Commands:
        """What to do now that all hosts have answered to the fault's last `Dispatch`, `took_ms` after it."""
        begun = self._begun[fault_id]
        return self._stopped(begun, answers) if begun.stopping else self._started(begun, answers, took_ms)

    def on_trigger(self, fault_id: str, answers: Mapping[str, HostAnswer], view: View) -> Commands:
        """What to do now that no host waits any more for the event of an `Arm`."""
        arm = self._armed.pop(fault_id)
        came = {host: answer for host, answer in answers.items() if answer.ok}
        # A host that does not answer may have begun by itself.
        began = came | {host: answer for host, answer in answers.items() if answer.unknown and arm.hosts[host]}
        if not began:
            return [_of_arm("fail", arm, _alike(answers))]
        first = min(began, key=lambda host: began[host].began)
        todo = [_of_arm("ok", arm, server=first) if came else _of_arm("info", arm, _alike(answers))]
        own = [resolved for host in began if (resolved := arm.hosts[host]) is not None]
        if not own:
            resolved = resolve(
                arm.fault, msgspec.structs.replace(self._limited(view), reporter=first), self._schedule.seed
            )
            return todo + self._begin(resolved, view, (first, began[first].due))
        return todo + self._began(_together(own), began, first)

    def on_timer(self, fault_id: str) -> Commands:
        """What to do now that the time of a `Retry` or a `Last` is over."""
        begun = self._begun.get(fault_id)
        return [] if begun is None or begun.asked else self._undo(begun)

    def undo_all(self) -> Commands:
        """What to do at the end, whenever that comes: stop everything that is not yet being stopped."""
        self._over.update(self._armed)
        return [what for fault_id in list(self._begun) for what in self._stop(fault_id)]

    def _limited(self, view: View) -> View:
        return msgspec.structs.replace(view, protected=frozenset(self._limits.never))

    def _held(self) -> set[str]:
        """The servers that are broken by faults that have begun, and are not confirmed to be over."""
        return {server for begun in self._begun.values() for server in broken(begun.resolved.effects)}

    def _admit(self, resolved: Resolved, view: View) -> str:
        """Counts the fault against the limits.  Returns why it may not begin; empty if it may."""
        if self._undo_failures:
            return self.undo_failures[0].message
        if self._limits == NO_LIMITS:
            return ""
        held = self._held()
        electing = bool(held) and (view.leader is None or view.leader in held)
        self._down = held.union(self._down, view.down) if electing else held.union(view.absent)
        refused = self._limits.refuse(resolved.acting, resolved.effects, self._down)
        if not refused:
            self._down |= broken(resolved.effects)
        return refused

    # ---- one fault -------------------------------------------------------------------------------------------------

    def _arm(self, fault: Fault, view: View) -> Commands:
        assert fault.when is not None
        seed = self._schedule.seed
        watched = pick(fault.when.server or "all", view, rng_of(seed, fault.id)).hosts
        # A fault that might be refused is decided here, when its event has come.
        by_itself = fault.targets == REPORTER and self._limits == NO_LIMITS and not self._undo_failures
        arm = self._armed[fault.id] = Arm(
            fault,
            {
                host: resolve(fault, msgspec.structs.replace(view, reporter=host), seed) if by_itself else None
                for host in watched
            },
        )
        return [_of_arm("invoke", arm), arm]

    def _began(self, resolved: Resolved, answers: dict[str, HostAnswer], first: str) -> Commands:
        """Hosts began by themselves.  What a fault of links needs on other hosts follows now."""
        begun = self._keep(resolved, (first, answers[first].due))
        begun.by_itself = answers
        invoke = self._note("invoke", begun, at=answers[first].began)
        if not resolved.kind.shaped:
            took = max(answer.done for answer in answers.values()) - answers[first].began
            return [invoke, *self._started(begun, answers, took / 1e6)]
        if len(answers) == 1:
            return [invoke, Dispatch(resolved, START, answers)]
        error = f"{join_names(list(answers))} reported it at once, and each cut its own links"
        return [invoke, self._note("info", begun, error), *self._undo(begun)]

    def _start(self, fault: Fault, view: View) -> Commands:
        return self._begin(resolve(fault, view, self._schedule.seed), view)

    def _begin(self, resolved: Resolved, view: View, event: tuple[str, int] | None = None) -> Commands:
        refused = self._admit(resolved, view)
        begun = self._keep(resolved, event)
        invoke = self._note("invoke", begun)
        if refused or not resolved.hosts:
            del self._begun[resolved.fault.id]
            self._broken.pop(resolved.fault.id, None)
            return [invoke, self._note("fail", begun, refused or f"nobody to hit: {resolved.reason}")]
        return [invoke, Dispatch(resolved, START)]

    def _keep(self, resolved: Resolved, event: tuple[str, int] | None) -> _Begun:
        fault = resolved.fault
        if fault.for_s is None:
            self._broken[fault.id] = resolved.targets or resolved.hosts
        begun = self._begun[fault.id] = _Begun(resolved, event)
        begun.is_due = fault.id in self._over
        return begun

    def _note(
        self, type: OpType, begun: _Begun, error: str | None = None, at: int | None = None, **more: Any
    ) -> RecordOp:
        """An op of the fault's start."""
        resolved, value = begun.resolved, begun.resolved.value(START)
        if begun.event is not None and resolved.fault.when is not None:
            value["trigger"] = {"server": begun.event[0], "event": resolved.fault.when.event}
        return RecordOp("nemesis", type, resolved.fault.kind, value | more, error, resolved, at)

    def _started(self, begun: _Begun, answers: Mapping[str, HostAnswer], took_ms: float) -> Commands:
        answers = {**begun.by_itself, **answers}
        resolved = begun.resolved
        if all(answer.ok for answer in answers.values()):
            began = sorted((answer.began, number, host) for number, (host, answer) in enumerate(answers.items()))
            found: dict[str, Any] = {
                "evidence": {host: answer.verified for host, answer in answers.items()},
                "began": {host: began_ns for began_ns, _, host in began},
                "in_place_ms": round(took_ms, 3),
            }
            if begun.event is not None:
                found["late_ms"] = round((max(answer.done for answer in answers.values()) - begun.event[1]) / 1e6, 3)
            begun.in_force = True
            todo: Commands = [self._note("ok", begun, **found)]
            if begun.is_due:
                return todo + self._undo(begun)
            lasts_s = resolved.fault.for_s
            return [*todo, StopAfter(resolved, lasts_s)] if begun.event is not None and lasts_s is not None else todo
        error = _errors(answers)
        begun.untouched = {host for host, answer in answers.items() if not (answer.ok or answer.unknown)}
        if any(answer.ok or answer.unknown for answer in answers.values()):
            return [self._note("info", begun, error), *self._undo(begun)]
        self._forget(begun)
        return [self._note("fail", begun, error)]

    def _stop(self, fault_id: str) -> Commands:
        begun = self._begun.get(fault_id)
        self._over.add(fault_id)
        if begun is None:
            self._broken.pop(fault_id, None)
            return []
        begun.is_due = True
        return self._undo(begun) if begun.in_force and not begun.stopping else []

    def _undo(self, begun: _Begun) -> Commands:
        begun.stopping = begun.asked = True
        begun.tries_left -= 1
        resolved = begun.resolved
        invoke = RecordOp("nemesis", "invoke", resolved.fault.kind, resolved.value(STOP), None, resolved)
        return [invoke, Dispatch(resolved, STOP)]

    def _stopped(self, begun: _Begun, answers: Mapping[str, HostAnswer]) -> Commands:
        resolved, error = begun.resolved, _errors(answers)
        evidence = {host: answer.verified for host, answer in answers.items() if answer.ok}
        value = resolved.value(STOP) | {"evidence": evidence}
        todo: Commands = [
            RecordOp("nemesis", "info" if error else "ok", resolved.fault.kind, value, error or None, resolved)
        ]
        self._undo_failures.pop(resolved.fault.id, None)
        if failed := [host for host in answers if host not in evidence and host not in begun.untouched]:
            self._undo_failures[resolved.fault.id] = [
                UndoFailure(resolved.fault, host, answers[host].error, not begun.tries_left) for host in failed
            ]
        if error and begun.tries_left:
            begun.asked = False
            return [*todo, Retry(resolved, UNDO_AGAIN_S)]
        self._forget(begun)
        return todo

    def _forget(self, begun: _Begun) -> None:
        fault_id = begun.resolved.fault.id
        del self._begun[fault_id]
        if begun.is_due:
            self._broken.pop(fault_id, None)


def _of_arm(type: OpType, arm: Arm, error: str | None = None, server: str | None = None) -> RecordOp:
    """An op of a fault that waits for an event: nothing of it is in effect."""
    fault = arm.fault
    value = {"fault": fault.id, "step": ARM, "hosts": list(arm.hosts), "effects": []}
    value |= {"when": msgspec.to_builtins(fault.when)} | ({"server": server} if server else {})
    return RecordOp("nemesis", type, fault.kind, value, error)


def _together(parts: Iterable[Resolved]) -> Resolved:
    """One fault, of parts that several hosts began by themselves."""
    first, *others = parts
    for other in others:
        grudge = {
            host: list(dict.fromkeys([*first.grudge.get(host, []), *other.grudge.get(host, [])]))
            for host in {**first.grudge, **other.grudge}
        }
        hosts = tuple(dict.fromkeys([*first.hosts, *other.hosts]))
        first = Resolved(first.fault, hosts, (*first.targets, *other.targets), first.reason, grudge)
    return first


def _alike(answers: Mapping[str, HostAnswer]) -> str:
    """What kept hosts from doing it, once for all that say the same."""
    hosts: dict[str, list[str]] = {}
    for host, answer in answers.items():
        hosts.setdefault(answer.error, []).append(host)
    return "; ".join(f"{join_names(who)}: {error}" for error, who in hosts.items() if error)


def _errors(answers: Mapping[str, HostAnswer]) -> str:
    """What kept hosts from doing it, each with its name; empty when all did it."""
    return "; ".join(f"{host}: {answer.error}" for host, answer in answers.items() if not answer.ok)
