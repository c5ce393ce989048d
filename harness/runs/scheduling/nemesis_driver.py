"""Drives the nemesis scheduler (`nemesis.scheduler`) on real hosts: its timers, its threads, and its ops.

The scheduler's calls and the ops that follow from them are made under one lock, so that the history's order is the
order of the scheduler's decisions.  Requests are sent from a thread pool of fixed size;
a host that does not answer occupies one of them until the deadline.

At a condition (`nemesis.timeline`), the driver polls the `RunWatch`.  It also asks before
every other step: while a fast run is late (`checker.fast_runs`), the faults are held, and the storm gets shorter.

A fault that is due waits for servers to rejoin (`NemesisScheduler.servers_to_await`), and the rest of the schedule
comes later by as much.  Each wait takes at most `rejoin_s`; all waits together take at most that, plus the length of
the schedule.  A server that misses its deadline is not waited for again, and faults that would exceed the limit with it
are refused.  The schedule ends at once when a fault cannot be undone.

A recovery phase begins only when no change of members is under way.  Recovery phases and conditions also wait for a
triggered fault whose answer is overdue: it may be in force, and no op says so yet.  Both have deadlines of their own.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import msgspec
import networkx  # noqa: F401 - imported on first use, it delayed a partition by 4 s on a busy machine

from onethrone.checker.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.guarantees.convergence import RECOVERY_PHASES
from onethrone.checker.watch import DEADLINE_PASSED
from onethrone.harness import describe_unexpected
from onethrone.harness.common import signals
from onethrone.harness.common.progress import Progress
from onethrone.harness.hosts.injector_client import Answer
from onethrone.harness.hosts.injectors import STEP_DEADLINE_S
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.elections.interface import RunWatch
from onethrone.nemesis.faults import (
    FAULT_TYPES,
    Fault,
    Request,
    ResolvedFault,
    When,
    describe_changes,
    describe_measurements,
)
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.generator import ISOLATE
from onethrone.nemesis.limits import NO_LIMITS, Limits, broken, on_members
from onethrone.nemesis.scenarios import random_faults
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.scheduler import (
    ARM,
    CHANGE,
    Arm,
    AwaitTurn,
    ChangeAfter,
    Commands,
    Dispatch,
    HostAnswer,
    NemesisScheduler,
    RecordOp,
    Retry,
    StopAfter,
    UndoFailure,
)
from onethrone.nemesis.targets import ClusterView
from onethrone.nemesis.timeline import START, STOP, WAIT, ScheduleCursor, TimelineEntry

LOG = logging.getLogger("onethrone.nemesis")

STEPS_AT_ONCE = 6
LONG_WAIT, LONG_WAIT_MIN_S = 3, 3.0
"""From this multiple of `detect_s` on, and from this time on, the progress lines name a wait between two rounds."""
POLL_S = 0.05
"""Seconds between two checks of whether servers have rejoined, or the cluster has converged."""
EVENT_POLL_S = 0.005
"""The same for an event, which the next step has to follow closely."""
AT_ONCE_S, ANSWER_WAIT_S = 0.02, 0.5
"""Steps of a scenario that are this close are sent together.  The next one waits this long for their answers."""

SendAll = Callable[[Mapping[str, Request], float], Mapping[str, Answer]]
"""Sends each host its request, all at once, and returns what each answered within the deadline (s) for its speed."""
SendArmed = Callable[[Mapping[str, Request], When, threading.Event], Mapping[str, Answer]]
"""Sends each host a request that waits for an event, and returns when one has done it, or the run is over."""
Step = Dispatch | Arm | Retry | StopAfter | ChangeAfter | AwaitTurn


class NemesisDriver:
    """Runs one schedule.  `run` returns when it is over, or when the history can no longer be written."""

    def __init__(
        self,
        schedule: Schedule,
        send_all: SendAll,
        addresses: Mapping[str, tuple[str, ...]],
        recorder: Recorder,
        monitor: ClusterMonitor,
        progress: Progress,
        arm: SendArmed | None = None,
        settle_s: float | None = None,
        limits: Limits = NO_LIMITS,
        detect_s: float = 0.0,
        rejoin_s: float = 60.0,
        watch: RunWatch | None = None,
        election: ElectionKind = AMONG_SERVERS,
        objection: Callable[[], str] = lambda: "",
    ) -> None:
        """`arm` is needed for faults that wait for an event, `watch` for conditions.  For `settle_s` see `NemesisPlan`.

        `detect_s` is how long the system takes to notice a lost peer.  For that long after a fault, a server that was
        hit counts as down whatever it reported last: it may be about to find that it was dropped.

        `objection` is asked until the first fault starts.  If it gives a reason, the schedule ends there.
        """
        self._scheduler = NemesisScheduler(schedule, limits)
        self._schedule = schedule
        self.cursor = ScheduleCursor(schedule)
        self._watch = watch
        self._election = election
        self._objection = objection
        self._send_all = send_all
        self._arm = arm
        self._timed = sum(map(_keeps_thread, schedule.faults))
        self._finished = threading.Event()
        self._disarm = threading.Event()
        """Set while hosts must not begin faults by themselves."""
        self._detect_s = detect_s
        self._rejoin_s = rejoin_s
        self._wait_budget_s = rejoin_s + schedule.duration_s
        self._unconfirmed_until: dict[str, float] = {}
        """By server that a fault has released: from when its reports count again, by `time.monotonic`."""
        self._overdue: set[str] = set()
        """The servers that did not rejoin in time."""
        self._slow: set[str] = set()
        """The faults whose answers were waited for in vain, such as a graceful stop."""
        self._addresses = addresses
        self._settle_s = settle_s
        self._recorder = recorder
        self._monitor = monitor
        self._candidates = monitor.view().candidates
        self._progress = progress
        self._lock = threading.Lock()
        self.errors: list[str] = []
        """What the harness itself failed at; a fault that a host refused is in the history, not here."""
        self.not_undone: list[UndoFailure] = []
        """The faults that hosts did not confirm to be over, after every try."""

    @property
    def finished(self) -> threading.Event:
        """Set when the schedule is over, however it ends."""
        return self._finished

    def run(self) -> None:
        """Walk through the timeline, then undo what is left."""
        # No more threads are made than wait at once.
        with ThreadPoolExecutor(STEPS_AT_ONCE + self._timed, thread_name_prefix="nemesis") as pool:
            try:
                self._walk(pool, self.cursor)
            finally:
                self._undo_all(pool)

    def _walk(self, pool: ThreadPoolExecutor, cursor: ScheduleCursor) -> None:
        """Do each entry when it is due, counted from now.  Returns after the last one, or when it has to end early."""
        started, is_calm = time.monotonic(), True
        while (entry := cursor.next) is not None:
            lost_s = self._await_entry(entry, started + entry.at_s)
            started += lost_s
            cursor.shorten(lost_s)
            if self._ends_within(0.0):
                break
            if is_calm and entry.fault and (objection := self._objection()):
                self._progress.announce(f"{objection}, so no faults will be injected")
                break
            is_calm &= entry.step != START
            if entry.awaited_trigger:
                self._wait_while(partial(self._scheduler.is_armed, entry.awaited_trigger), EVENT_POLL_S)
                cursor.advance(max(0.0, time.monotonic() - started - entry.at_s))
            elif entry.step == WAIT:
                cursor.advance(self._await_condition(entry, started + entry.at_s))
            else:
                self._on_due(pool, entry)
                cursor.advance()
                lost_s = self._await_answers(entry, started + entry.at_s, cursor.next)
                started += lost_s
                cursor.shorten(lost_s)

    def _await_answers(self, last: TimelineEntry, due: float, following: TimelineEntry | None) -> float:
        """Makes a scenario's sleep count from when its steps took effect; returns the seconds since they were `due`.

        A busy host needs as long for a step as a fast run does for an election, and the steps would lose their order.
        Random faults have no order to lose.  A burst needs no host, so it would overtake the cut that comes before it.
        """
        is_ordered = last.fault and last.fault.scenario.partition(".")[0] not in ("", random_faults.name)
        if not (is_ordered and following and (following.at_s - last.at_s > AT_ONCE_S or _starts_load(following))):
            return 0.0
        with self._lock:
            awaited = self._scheduler.unanswered() - self._slow
        deadline = time.monotonic() + ANSWER_WAIT_S
        self._wait_while(
            lambda: time.monotonic() < deadline and bool(awaited & self._scheduler.unanswered()), EVENT_POLL_S
        )
        with self._lock:
            self._slow = self._scheduler.unanswered()
        return max(0.0, time.monotonic() - due)

    def _undo_all(self, pool: ThreadPoolExecutor) -> None:
        self._finished.set()
        with self._catching("undoing the remaining faults"):
            self._submit(pool, self._decide(self._scheduler.undo_all))

    def _await_entry(self, entry: TimelineEntry, due: float) -> float:
        """Waits until `due`, by `time.monotonic`, and for the servers that it needs; returns the delay in seconds."""
        lost_s = 0.0
        if self._settle_s is not None and entry.step not in (STOP, WAIT):
            lost_s += self._await_settled(self._settle_s)
        if not self._ends_within(due + lost_s - time.monotonic()) and entry.step == START:
            lost_s += self._await_leader(entry) + self._await_servers()
        if entry.phase in RECOVERY_PHASES or entry.step == WAIT:
            lost_s += self._wait_while(lambda: self._scheduler.has_overdue_trigger)
        if entry.phase in RECOVERY_PHASES:
            lost_s += self._wait_while(lambda: self._scheduler.changes_members)
        return lost_s if entry.step == WAIT else lost_s + self._hold_while_late()

    def _wait_while(self, condition: Callable[[], bool], poll_s: float = POLL_S) -> float:
        """Waits while a condition on the scheduler holds; returns how long that took, in seconds."""
        started, waited_s = time.monotonic(), 0.0
        while True:
            with self._lock:
                is_over = not condition()
            if is_over or self.errors or self._ends_within(poll_s):
                return waited_s
            waited_s = time.monotonic() - started

    def _hold_while_late(self) -> float:
        """Leaves the faults as they are after a missed fast bound; returns how long that took, in seconds."""
        if self._watch is None or not self._watch.is_late():
            return 0.0
        started = time.monotonic()
        while self._watch.is_late() and not self._finished.is_set() and not self._ends_within(POLL_S):
            pass
        held_s = time.monotonic() - started
        self._progress.log(
            f"the cluster missed a deadline with shortened timeouts, so the schedule paused for {held_s:.1f} s"
        )
        return held_s

    def _ends_within(self, wait_s: float) -> bool:
        """Waits this long, unless the schedule has to end early; returns whether it has to."""
        for slice_s in signals.slices(wait_s):
            if self._recorder.failed.wait(slice_s) or self.not_undone:
                return True
            if self._watch is not None:
                self._watch.catch_up()
        return False

    def _await_condition(self, entry: TimelineEntry, due: float) -> float:
        """Waits for convergence or the bound; returns the seconds since the wait was `due`, by `time.monotonic`."""
        assert self._watch is not None
        while self._awaits_change(entry) or not (outcome := self._watch.outcome()):
            if self._ends_within(POLL_S):
                return time.monotonic() - due
        with self._lock:
            self._scheduler.on_waited(entry, outcome)
        waited_s = max(0.0, time.monotonic() - due)
        if outcome == DEADLINE_PASSED and not entry.holds:
            self._progress.log(f"{self._watch.describe_deadline()}; continuing")
        elif entry.begins_round and waited_s > max(LONG_WAIT * self._detect_s, LONG_WAIT_MIN_S):
            advice = (
                ", so the run has time for fewer faults; raise --time-limit to fit more"
                if self._schedule.limit_s
                else ""
            )
            self._progress.log(f"the next fault waited {waited_s:.0f} s for the cluster to converge{advice}")
        return waited_s

    def _awaits_change(self, entry: TimelineEntry) -> bool:
        """The cluster may look converged between two steps, while it has too few voters for the next round."""
        with self._lock:
            return entry.begins_round and self._scheduler.only_changes_members and not self.errors

    def _await_servers(self) -> float:
        """Waits until the servers are back that the next fault needs; returns how long that took, in seconds."""
        if not (awaited := self._awaited()):
            return 0.0
        self._progress.log(f"waiting for {join_names(sorted(awaited))} to rejoin before the next fault")
        started, deadline_s = time.monotonic(), min(self._rejoin_s + self._detect_s, self._wait_budget_s)
        while (awaited := self._awaited()) and not self._ends_within(POLL_S):
            if time.monotonic() - started > deadline_s:
                self._overdue |= awaited
                late = join_names(sorted(awaited))
                self._progress.log(
                    f"{late} did not rejoin within {deadline_s:.0f} s; skipping faults that would take too many "
                    "servers down"
                )
        waited_s = time.monotonic() - started
        self._wait_budget_s = max(0.0, self._wait_budget_s - waited_s)
        return waited_s

    def _awaited(self) -> set[str]:
        with self._lock:
            view = self._view()
            self._overdue &= view.absent.union(self._scheduler.servers_to_await(view))
            return self._scheduler.servers_to_await(view) - self._overdue

    def _await_settled(self, deadline_s: float) -> float:
        """Waits until every server follows one leader; returns how long that took, in seconds."""
        started = time.monotonic()
        if not self._monitor.wait(lambda monitor: monitor.converged(self._addresses), deadline_s):
            self._progress.log(f"{self._election.unsettled} after {deadline_s:g} s; continuing")
        return time.monotonic() - started

    def _await_leader(self, entry: TimelineEntry) -> float:
        """Before the leader is cut off for majority recovery, waits until there is one; returns the seconds waited.

        That cut is the run's test of `stepping-down`, and the last burst may have left an election unfinished.
        """
        fault, schedule = entry.fault, self._schedule
        if fault is None or (fault.type, fault.targets, fault.for_s) != (ISOLATE.type, "leader", None):
            return 0.0
        if fault.after:  # it has waited already
            return 0.0
        if any(other.for_s and other.at_s <= entry.at_s < schedule.end_s(other) for other in schedule.faults):
            return 0.0  # waiting would prolong a fault that may be what prevents an election
        started = time.monotonic()
        self._monitor.wait(self._has_leader, schedule.full_recovery_at_s - entry.at_s)
        return time.monotonic() - started

    def _has_leader(self, monitor: ClusterMonitor) -> bool:
        return bool(monitor.working()) if self._candidates else monitor.view().leader is not None

    def _on_due(self, pool: ThreadPoolExecutor, entry: TimelineEntry) -> None:
        with (
            contextlib.nullcontext() if entry.fault is None else self._catching(f"{entry.fault.id} {entry.fault.type}")
        ):
            self._submit(pool, self._decide(lambda: self._scheduler.on_due(entry, self._view())))

    def _view(self) -> ClusterView:
        now = time.monotonic()
        unconfirmed = {server for server, until in self._unconfirmed_until.items() if now < until}
        view = self._monitor.view(self._scheduler.broken)
        return msgspec.structs.replace(view, absent=frozenset(self._monitor.absent() | unconfirmed) - {*view.removed})

    def _submit(self, pool: ThreadPoolExecutor, steps: list[Step]) -> None:
        for step in steps:
            pool.submit(self._run_step, step)

    def _decide(self, decide: Callable[[], Commands]) -> list[Step]:
        """The steps that the scheduler decided on.  Its ops are in the history when this returns."""
        with self._lock:
            commands = decide()
            self._monitor.faults_in_force = self._scheduler.active
            ops = [command for command in commands if isinstance(command, RecordOp)]
            given_up = self._track_stops(ops)
            self._track(ops)
            for op in ops:
                self._recorder.note(op.process, op.type, op.f, op.value, error=op.error, at=op.at)
        for line in filter(None, (_progress_line(op, self._election) for op in ops)):
            self._progress.log(line)
        for failure in given_up:
            self._progress.announce(f"{failure.message}; no more faults will be injected")
        return [command for command in commands if not isinstance(command, RecordOp)]

    def _track(self, ops: list[RecordOp]) -> None:
        """Tells the monitor which servers may be paused, for the sake of the clients that read from them."""
        for op in ops:
            if op.resolved is not None:
                is_over = (op.value["step"], op.type) in ((START, "fail"), (STOP, "ok"))
                paused = [server for effect in op.resolved.effects for server in effect.get("paused", ())]
                self._monitor.set_paused(op.resolved.fault.id, () if is_over else paused)

    def _track_stops(self, ops: list[RecordOp]) -> list[UndoFailure]:
        """Takes note of the stops that were answered.  Returns those that have just failed for the last time."""
        for op in ops:
            if op.resolved is not None and op.type != "invoke" and op.value["step"] == STOP:
                view = self._monitor.view()
                released = broken(on_members(op.resolved.effects, view), view.dependents)
                self._unconfirmed_until |= dict.fromkeys(released, time.monotonic() + self._detect_s)
        failures = self._scheduler.undo_failures
        (self._disarm.set if failures or self._finished.is_set() else self._disarm.clear)()
        given_up = [failure for failure in failures if failure.final and failure not in self.not_undone]
        self.not_undone += given_up
        return given_up

    def _run_step(self, step: Step) -> None:
        """In a thread: the step, and the ones that follow from the answers to it."""
        fault = step.fault if isinstance(step, Arm | AwaitTurn) else step.resolved.fault
        steps, began = [step], time.monotonic()
        with self._catching(f"{fault.id} {fault.type}"):
            while steps:
                step = steps.pop(0)
                if isinstance(step, Dispatch):
                    steps += self._decide(self._send(step))
                    began = time.monotonic() if step.step == START else began
                elif isinstance(step, Arm):
                    steps += self._decide(self._await_trigger(step))
                    began = time.monotonic()
                elif isinstance(step, AwaitTurn):
                    steps += self._decide(self._await_turn(step))
                elif isinstance(step, ChangeAfter):
                    self._finished.wait(step.after_s)
                    steps[:0] = self._decide(lambda: self._scheduler.on_change_due(fault.id))
                elif isinstance(step, Retry) and self._recorder.failed.wait(step.after_s):
                    return
                else:
                    if isinstance(step, StopAfter):
                        self._finished.wait(began + step.for_s - time.monotonic())
                        self._hold_while_late()
                    steps += self._decide(lambda: self._scheduler.on_timer(fault.id))

    def _await_turn(self, turn: AwaitTurn) -> Callable[[], Commands]:
        """Waits for the procedures before this one, and returns how to ask the scheduler to begin it."""
        self._progress.log(f"{turn.fault.id} {turn.fault.type} is waiting for the previous membership change")
        while self._scheduler.is_waiting(turn.fault.id) and not self._finished.wait(POLL_S):
            pass
        return lambda: [] if self._finished.is_set() else self._scheduler.on_turn(turn, self._view())

    def _await_trigger(self, arm: Arm) -> Callable[[], Commands]:
        """Waits for the event, and returns how to ask the scheduler what to do about the answers."""
        fault, origin_ns = arm.fault, self._recorder.origin_ns
        assert self._arm is not None
        assert fault.when is not None
        own = {host: resolved.requests(self._addresses) for host, resolved in arm.hosts.items() if resolved is not None}
        requests = {host: own.get(host, {}).get(host, {"do": "ping", "fault": fault.id}) for host in arm.hosts}
        sent_ns = time.monotonic_ns() - origin_ns

        def convert(answer: Answer) -> HostAnswer:
            started = sent_ns if answer.unknown else answer.began_ns - answer.time_error_ns - origin_ns
            done_ns = answer.done_ns - origin_ns
            due_ns = done_ns - round(answer.verified.get("late_ms", 0) * 1e6)
            return HostAnswer(answer.ok, answer.verified, answer.error, answer.unknown, started, done_ns, due_ns)

        arm_hosts, when = self._arm, fault.when
        answers = self._request(fault, requests, lambda: arm_hosts(requests, when, self._disarm))
        host_answers = {host: convert(answer) for host, answer in answers.items()}
        return lambda: self._scheduler.on_trigger(fault.id, host_answers, self._view())

    def _send(self, send: Dispatch) -> Callable[[], Commands]:
        """Sends, and returns how to ask the scheduler what to do about the answers."""
        resolved, origin_ns = send.resolved, self._recorder.origin_ns
        requests = resolved.requests(self._addresses) if send.step == START else resolved.undo(self._addresses)
        if send.step == CHANGE and (change := resolved.change):
            requests = change.requests
        requests = {host: request for host, request in requests.items() if host not in send.done}
        sent_ns = time.monotonic_ns()
        answers = self._request(resolved.fault, requests, lambda: self._send_all(requests, STEP_DEADLINE_S))
        took_ms = (time.monotonic_ns() - sent_ns) / 1e6
        host_answers = {
            host: HostAnswer(
                answer.ok,
                answer.verified,
                answer.error,
                answer.unknown,
                max(answer.began_ns, sent_ns) - origin_ns,  # the error of a host's clock may date it earlier
                max(answer.done_ns, sent_ns) - origin_ns,
            )
            for host, answer in answers.items()
        }
        return lambda: self._scheduler.on_answers(resolved.fault.id, host_answers, took_ms)

    def _request(
        self, fault: Fault, requests: Mapping[str, Request], send_requests: Callable[[], Mapping[str, Answer]]
    ) -> Mapping[str, Answer]:
        try:
            return send_requests()
        except Exception as error:  # the hosts may have done it: the scheduler undoes what nobody knows of
            LOG.exception("%s", fault.id)
            self._add_error(f"{fault.id} {fault.type}", error)
            return {
                host: Answer(ok=False, error="Onethrone failed to send the request", unknown=True) for host in requests
            }

    @contextlib.contextmanager
    def _catching(self, context: str) -> Iterator[None]:
        """A step that raises must not vanish in its thread: the run is incomplete then, and says why."""
        try:
            yield
        except Exception as error:
            LOG.exception("%s", context)
            self._add_error(context, error)

    def _add_error(self, context: str, error: Exception) -> None:
        self.errors.append(f"{context}: {describe_unexpected(error)}")


def _starts_load(entry: TimelineEntry) -> bool:
    return bool(entry.fault and entry.step == START and FAULT_TYPES[entry.fault.type].is_load)


def _keeps_thread(fault: Fault) -> bool:
    """Whether the fault has a thread while it waits for an event, for its change, or for a procedure."""
    fault_type = FAULT_TYPES[fault.type]
    return bool(fault.when or fault_type.change(fault, (), {}) or fault_type.changes_members)


def _progress_line(op: RecordOp, election: ElectionKind) -> str:
    """The op as a line of progress; "" if it needs none."""
    resolved, step = op.resolved, op.value.get("step")
    if resolved is None:
        return _arm_progress_line(op) if step == ARM else election.phases.get(op.value["phase"], op.value["phase"])
    short = f"{resolved.fault.id} {resolved.fault.type}"
    fault_type, hosts = resolved.fault_type, list(resolved.hosts)
    ends_change = (step, op.type) == (STOP, "ok") and fault_type.changes_members
    if op.type == "invoke" or (ends_change and not resolved.effects):
        return ""
    if step == CHANGE or ends_change:
        news = (
            fault_type.describe(False, hosts, resolved.fault.params)
            if ends_change
            else fault_type.describe_change(hosts)
        )
        return f"{short}: {op.error or news}"
    if step == STOP:
        measured = describe_measurements(op.f, op.value["evidence"])
        return (
            f"{short} ended{election.held.get(op.value.get('held', ''), '')}{measured and f'  [{measured}]'}"
            if op.type == "ok"
            else f"{short} may still be active: {op.error}"
        )
    if op.type == "ok":
        after = f"{op.value['late_ms']:.1f} ms after its trigger" if "late_ms" in op.value else ""
        after = after or f"in {op.value['in_place_ms']:.0f} ms"
        changes = describe_changes(op.f, op.value["evidence"])
        return f"{resolved.fault.id} {_describe_fault(resolved)}{changes and ': '}{changes}  [verified {after}]"
    subject = f"{resolved.fault.id} {_describe_fault(resolved)} did not take effect" if resolved.hosts else short
    return f"{subject}: {op.error}"


def _arm_progress_line(op: RecordOp) -> str:
    short = f"{op.value['fault']} {op.f}"
    if op.type == "invoke":
        return f"{short} is waiting for the event {op.value['when']['event']!r}"
    return "" if op.type == "ok" else f"{short} did not take effect: {op.error}"


def _describe_fault(resolved: ResolvedFault) -> str:
    fault = resolved.fault
    params = " ".join(f"{name}={value}" for name, value in fault.params.items())
    targets, successor = resolved.targets or resolved.hosts, ""
    if resolved.fault_type.changes_members and len(targets) > 1:
        targets, successor = targets[:1], f"with {targets[1]}"
    reason = f"({resolved.reason})" if resolved.reason else ""
    return " ".join(filter(None, [fault.type, fault.shape, params, f"on {', '.join(targets)}", reason, successor]))
