"""Drives the conductor (`nemesis.scheduler`) on hosts: its times, its threads, and what it writes.

The conductor's calls and the ops that follow from them are made under one lock, so that the history's order is the
order of the conductor's decisions.  Orders are sent by the threads of a pool that is as large at the end of the night
as at its beginning; a host that does not answer occupies one of them until the deadline.

A fault that is due waits for servers to rejoin (`NemesisScheduler.servers_to_await`), and the rest of the schedule
comes later by as much.  Each wait takes at most `rejoin_s`; all waits together take at most that, plus the length of
the schedule.  A server that misses its deadline is not waited for again, and faults that would exceed the limit with it
are refused.  The schedule ends at once when a fault cannot be undone.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor

import msgspec
import networkx  # noqa: F401 - imported on first use, it delayed a partition by 4 s on a busy machine

from onethrone.harness import describe_unexpected
from onethrone.harness.common import signals
from onethrone.harness.common.progress import Progress
from onethrone.harness.hosts.injector_client import Answer
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.watch.status import PHASES
from onethrone.nemesis.faults import Fault, Request, Resolved, When
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.limits import NO_LIMITS, Limits, broken
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.scheduler import (
    ARM,
    START,
    STOP,
    Arm,
    Commands,
    Dispatch,
    HostAnswer,
    NemesisScheduler,
    RecordOp,
    Retry,
    StopAfter,
    TimelineEntry,
    UndoFailure,
)
from onethrone.nemesis.storm import ISOLATE
from onethrone.nemesis.targets import View

LOG = logging.getLogger("onethrone.nemesis")

STEPS_AT_ONCE = 6
STEP_DEADLINE_S = 20.0
"""For a step on all of its hosts; a graceful stop that takes longer becomes a kill on the host before that."""
REJOIN_POLL_S = 0.05
"""Seconds between two checks of whether servers have rejoined."""

SendAll = Callable[[Mapping[str, Request], float], Mapping[str, Answer]]
"""Sends each host its order, all at once, and returns what each answered within the deadline (s) for its speed."""
SendArmed = Callable[[Mapping[str, Request], When, threading.Event], Mapping[str, Answer]]
"""Sends each host an order that waits for an event, and returns when one has done it, or the run is over."""
Step = Dispatch | Arm | Retry | StopAfter


class ConductorOnHosts:
    """Carries one schedule out.  `run` returns when it is over, or when the history can no longer be written."""

    def __init__(
        self,
        schedule: Schedule,
        send_all: SendAll,
        addresses: Mapping[str, tuple[str, ...]],
        record: Recorder,
        observer: ClusterMonitor,
        progress: Progress,
        arm: SendArmed | None = None,
        settle_s: float | None = None,
        limits: Limits = NO_LIMITS,
        detect_s: float = 0.0,
        rejoin_s: float = 60.0,
    ) -> None:
        """`arm` is needed for a schedule with faults that wait for an event; for `settle_s` see `NemesisPlan`.

        `detect_s` is how long the system takes to notice a lost peer.  For that long after a fault, a server that was
        hit counts as down whatever it reported last: it may be about to find that it was dropped.
        """
        self._conductor = NemesisScheduler(schedule, limits)
        self._schedule = schedule
        self._send_all = send_all
        self._arm = arm
        self._waiting = sum(fault.when is not None for fault in schedule.faults)
        self._over = threading.Event()
        self._disarm = threading.Event()
        """Set while hosts must not begin faults by themselves."""
        self._detect_s = detect_s
        self._rejoin_s = rejoin_s
        self._wait_left_s = rejoin_s + schedule.duration_s
        self._in_doubt_until: dict[str, float] = {}
        """By server that a fault has released: from when its reports count again, by `time.monotonic`."""
        self._overdue: set[str] = set()
        """The servers that did not rejoin in time."""
        self._addresses = addresses
        self._settle_s = settle_s
        self._record = record
        self._observer = observer
        self._progress = progress
        self._lock = threading.Lock()
        self.errors: list[str] = []
        """What the harness itself failed at; a fault that a host refused is in the history, not here."""
        self.not_undone: list[UndoFailure] = []
        """The faults that hosts did not confirm to be over, after every try."""

    def run(self) -> None:
        """Walk through the timeline, then take back what is left."""
        started = time.monotonic()
        # A fault that waits for an event has a thread while it waits and lasts; no more are made than wait at once.
        with ThreadPoolExecutor(STEPS_AT_ONCE + self._waiting, thread_name_prefix="nemesis") as pool:
            try:
                for due in self._conductor.timeline():
                    if self._settle_s is not None and due.step != STOP:
                        started += self._settled(self._settle_s)
                    wait_s = started + due.at_s - time.monotonic()
                    if not self._ends_within(wait_s) and due.step == START:
                        started += self._await_leader(due) + self._await_servers()
                    if self._ends_within(0.0):
                        break
                    self._due(pool, due)
            finally:
                self._over.set()
                with self._noted("the end"):
                    self._begin(pool, self._decided(self._conductor.undo_all))

    def _ends_within(self, wait_s: float) -> bool:
        """Waits this long, unless the schedule has to end early; returns whether it has to."""
        return any(self._record.failed.wait(slice_s) or self.not_undone for slice_s in signals.slices(wait_s))

    def _await_servers(self) -> float:
        """Waits until the servers are back that the next fault needs; returns how long that took, in seconds."""
        if not (awaited := self._awaited()):
            return 0.0
        self._progress.log(f"the next fault waits for {join_names(sorted(awaited))} to be back")
        began, deadline_s = time.monotonic(), min(self._rejoin_s + self._detect_s, self._wait_left_s)
        while (awaited := self._awaited()) and not self._ends_within(REJOIN_POLL_S):
            if time.monotonic() - began > deadline_s:
                self._overdue |= awaited
                late = join_names(sorted(awaited))
                self._progress.log(
                    f"{late} did not rejoin within {deadline_s:.0f} s; faults over the limit are skipped"
                )
        waited_s = time.monotonic() - began
        self._wait_left_s = max(0.0, self._wait_left_s - waited_s)
        return waited_s

    def _awaited(self) -> set[str]:
        with self._lock:
            view = self._view()
            self._overdue &= view.absent.union(self._conductor.servers_to_await(view))
            return self._conductor.servers_to_await(view) - self._overdue

    def _settled(self, deadline_s: float) -> float:
        """Waits until every server follows one leader; returns how long that took, in seconds."""
        began = time.monotonic()
        if not self._observer.wait(lambda seen: seen.converged(self._addresses), deadline_s):
            self._progress.log(f"not every server follows one leader after {deadline_s:g} s; going on")
        return time.monotonic() - began

    def _await_leader(self, due: TimelineEntry) -> float:
        """Before the leader is cut off for act one, waits until there is one; returns how long that took, in seconds.

        That cut is the run's test of `stepping-down`, and the last bout may have left an election unfinished.
        """
        fault, schedule = due.fault, self._schedule
        if fault is None or (due.step, fault.kind, fault.targets, fault.for_s) != (START, ISOLATE.kind, "leader", None):
            return 0.0
        if any(other.for_s and other.at_s <= due.at_s < schedule.end_s(other) for other in schedule.faults):
            return 0.0  # waiting would prolong a fault that may be what prevents an election
        began = time.monotonic()
        self._observer.wait(lambda seen: seen.view().leader is not None, schedule.everyone_at_s - due.at_s)
        return time.monotonic() - began

    def _due(self, pool: ThreadPoolExecutor, due: TimelineEntry) -> None:
        with contextlib.nullcontext() if due.fault is None else self._noted(f"{due.fault.id} {due.fault.kind}"):
            self._begin(pool, self._decided(lambda: self._conductor.on_due(due, self._view())))

    def _view(self) -> View:
        now = time.monotonic()
        in_doubt = {server for server, until in self._in_doubt_until.items() if now < until}
        view = self._observer.view(self._conductor.broken)
        return msgspec.structs.replace(view, absent=frozenset(self._observer.absent() | in_doubt))

    def _begin(self, pool: ThreadPoolExecutor, steps: list[Step]) -> None:
        for step in steps:
            pool.submit(self._carry_out, step)

    def _decided(self, decide: Callable[[], Commands]) -> list[Step]:
        """The steps that the conductor decided on.  Its notes are in the history when this returns."""
        with self._lock:
            todo = decide()
            self._observer.faults_in_force = self._conductor.active
            notes = [what for what in todo if isinstance(what, RecordOp)]
            given_up = self._track_stops(notes)
            for note in notes:
                self._record.note(note.process, note.type, note.f, note.value, error=note.error, at=note.at)
        for words in filter(None, map(_words, notes)):
            self._progress.log(words)
        for failure in given_up:
            self._progress.log(f"{failure.message}; no more faults are injected")
        return [what for what in todo if not isinstance(what, RecordOp)]

    def _track_stops(self, notes: list[RecordOp]) -> list[UndoFailure]:
        """Takes note of the stops that were answered.  Returns those that have just failed for the last time."""
        for note in notes:
            if note.resolved is not None and note.type != "invoke" and note.value["step"] == STOP:
                released = broken(note.resolved.effects)
                self._in_doubt_until |= dict.fromkeys(released, time.monotonic() + self._detect_s)
        failures = self._conductor.undo_failures
        (self._disarm.set if failures or self._over.is_set() else self._disarm.clear)()
        given_up = [failure for failure in failures if failure.final and failure not in self.not_undone]
        self.not_undone += given_up
        return given_up

    def _carry_out(self, step: Step) -> None:
        """In a thread: the step, and the ones that follow from the answers to it."""
        fault = step.fault if isinstance(step, Arm) else step.resolved.fault
        steps = [step]
        with self._noted(f"{fault.id} {fault.kind}"):
            while steps:
                step = steps.pop(0)
                if isinstance(step, Dispatch):
                    steps += self._decided(self._sent(step))
                elif isinstance(step, Arm):
                    steps += self._decided(self._armed(step))
                elif isinstance(step, Retry) and self._record.failed.wait(step.after_s):
                    return
                else:
                    if isinstance(step, StopAfter):
                        self._over.wait(step.for_s)
                    steps += self._decided(lambda: self._conductor.on_timer(fault.id))

    def _armed(self, arm: Arm) -> Callable[[], Commands]:
        """Waits for the event, and returns how to ask the conductor what to do about the answers."""
        fault, origin_ns = arm.fault, self._record.origin_ns
        assert self._arm is not None
        assert fault.when is not None
        own = {host: resolved.requests(self._addresses) for host, resolved in arm.hosts.items() if resolved is not None}
        orders = {host: own.get(host, {}).get(host, {"do": "ping", "fault": fault.id}) for host in arm.hosts}
        asked_ns = time.monotonic_ns() - origin_ns

        def found(answer: Answer) -> HostAnswer:
            began = asked_ns if answer.unknown else answer.began_ns - answer.time_error_ns - origin_ns
            done = answer.done_ns - origin_ns
            due = done - round(answer.verified.get("late_ms", 0) * 1e6)
            return HostAnswer(answer.ok, answer.verified, answer.error, answer.unknown, began, done, due)

        arm_hosts, when = self._arm, fault.when
        answers = self._asked(fault, orders, lambda: arm_hosts(orders, when, self._disarm))
        heard = {host: found(answer) for host, answer in answers.items()}
        return lambda: self._conductor.on_trigger(fault.id, heard, self._view())

    def _sent(self, send: Dispatch) -> Callable[[], Commands]:
        """Sends, and returns how to ask the conductor what to do about the answers."""
        resolved, origin_ns = send.resolved, self._record.origin_ns
        orders = resolved.requests(self._addresses) if send.step == START else resolved.undo(self._addresses)
        orders = {host: order for host, order in orders.items() if host not in send.done}
        asked_ns = time.monotonic_ns()
        answers = self._asked(resolved.fault, orders, lambda: self._send_all(orders, STEP_DEADLINE_S))
        took_ms = (time.monotonic_ns() - asked_ns) / 1e6
        found = {
            host: HostAnswer(
                answer.ok,
                answer.verified,
                answer.error,
                answer.unknown,
                answer.began_ns - origin_ns,
                answer.done_ns - origin_ns,
            )
            for host, answer in answers.items()
        }
        return lambda: self._conductor.on_answers(resolved.fault.id, found, took_ms)

    def _asked(
        self, fault: Fault, orders: Mapping[str, Request], ask: Callable[[], Mapping[str, Answer]]
    ) -> Mapping[str, Answer]:
        try:
            return ask()
        except Exception as error:  # the hosts may have done it: the conductor undoes what nobody knows of
            LOG.exception("%s", fault.id)
            self._failed(f"{fault.id} {fault.kind}", error)
            return {host: Answer(ok=False, error="the harness failed to send", unknown=True) for host in orders}

    @contextlib.contextmanager
    def _noted(self, what: str) -> Iterator[None]:
        """A step that raises must not vanish in its thread: the run is incomplete then, and says why."""
        try:
            yield
        except Exception as error:
            LOG.exception("%s", what)
            self._failed(what, error)

    def _failed(self, what: str, error: Exception) -> None:
        self.errors.append(f"{what}: {describe_unexpected(error)}")


def _words(note: RecordOp) -> str:
    """The note for the progress on the terminal; "" where there is nothing to say."""
    resolved, step = note.resolved, note.value.get("step")
    if resolved is None:
        return _about_arm(note) if step == ARM else PHASES.get(str(note.value["phase"]), str(note.value["phase"]))
    short = f"{resolved.fault.id} {resolved.fault.kind}"
    if note.type == "invoke":
        return ""
    if step == STOP:
        return f"{short} is over" if note.type == "ok" else f"{short}: not surely over: {note.error}"
    if note.type == "ok":
        after = f"{note.value['late_ms']:.1f} ms after its event" if "late_ms" in note.value else ""
        after = after or f"in {note.value['in_place_ms']:.0f} ms"
        return f"{resolved.fault.id} {_in_words(resolved)}  [verified {after}]"
    if not resolved.hosts:
        return f"{short}: {note.error}"
    return f"{resolved.fault.id} {_in_words(resolved)}: not in effect: {note.error}"


def _about_arm(note: RecordOp) -> str:
    short = f"{note.value['fault']} {note.f}"
    if note.type == "invoke":
        return f"{short} waits for the event {note.value['when']['event']!r}"
    return "" if note.type == "ok" else f"{short}: not in effect: {note.error}"


def _in_words(resolved: Resolved) -> str:
    fault = resolved.fault
    params = " ".join(f"{name}={value}" for name, value in fault.params.items())
    whom = ", ".join(resolved.targets or resolved.hosts)
    return " ".join(
        filter(None, [fault.kind, fault.shape, params, f"of {whom}", f"({resolved.reason})" if resolved.reason else ""])
    )
