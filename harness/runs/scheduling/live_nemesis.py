"""The nemesis of a live cluster, which takes requests from a test and records them as a schedule.

It is a `NemesisDriver`, so its faults are verified, limited and written to the history like those of any run, and hosts
undo them if the controller dies. A requested fault lasts until the test stops it. Timed faults and random faults are
small schedules, each executed by a background thread (a *walker*). `nemesis.recording` merges everything into one
schedule, which is saved after every step.

1.  A request that is invalid or exceeds the limits raises UsageError, and leaves no trace in the history.
2.  A start or stop returns once every host has verified it. Otherwise it raises HarnessError with the hosts' reasons.
3.  When the test waits for the cluster, the wait is recorded as a condition of its next step, unless a walker is
    running. A condition delays everything after it, so it would distort the timing of the walker's schedule.
4.  `recover` goes through both recovery phases, and the next fault begins the fault phase (`storm`) again. The recorded
    schedule keeps only the last recovery. Earlier ones become waits.

Example:

    with LiveNemesis(live_faults, path, send_all, addresses, recorder, monitor, progress, watch) as nemesis:
        fault = nemesis.start("kill", ["leader"])
        nemesis.stop(fault.id)
        nemesis.recover()
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self

from msgspec.structs import replace

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.election_rules import RunWatch
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.runs.scheduling.driver_rules import WaitRules
from onethrone.harness.runs.scheduling.live_faults import LiveFaults
from onethrone.harness.runs.scheduling.nemesis_driver import POLL_S, STEPS_AT_ONCE, NemesisDriver, SendAll, Step
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis import target_lists
from onethrone.nemesis.fault_types.backends import RELEASES
from onethrone.nemesis.faults import CONVERGED, FAULT_TYPES, FaultSpec
from onethrone.nemesis.recording import Recording
from onethrone.nemesis.schedule import DURATION_MAX_S, Schedule
from onethrone.nemesis.schedule_cursor import PHASE, START, STOP, ScheduleCursor, TimelineEntry
from onethrone.nemesis.scheduler import CHANGE, Commands, RecordOp
from onethrone.nemesis.targets import STORE_LEADER, hosts_of

ANSWER_MAX_S = 600.0
"""Maximum seconds to wait for a step. Each request to a host has its own, much shorter timeout."""
CATCH_UP_S = 1.0
"""How often the watch processes new ops while nobody is waiting for it, in seconds."""
ABOUT_A_LEADER = ("leader", "majority-with-leader", "majority-without-leader", STORE_LEADER)
"""A request with one of these targets waits until there is a leader."""


class StartedFault(NamedTuple):
    """An active fault. `hosts` are its targets or, if it has none, the hosts whose links it affects."""

    id: str
    type: str
    hosts: tuple[str, ...]


@dataclass
class _Tracked:
    """The progress of a fault, over all of its parts."""

    fault: FaultSpec
    parts: Sequence[FaultSpec]
    requested: bool
    """True if the test requested the fault, and False if it was generated at random."""
    hosts: tuple[str, ...] = ()
    begun: set[str] = field(default_factory=set)
    verified: bool = False
    error: str = ""
    """Why a part of the fault did not take effect."""


class _Walker(NamedTuple):
    """A background thread that executes a schedule or times a fault, and the event that cancels it."""

    thread: threading.Thread
    cancel: threading.Event


class LiveNemesis(NemesisDriver):
    """Injects faults on request. Use it as a context manager instead of calling `run`. Thread-safe.

    Leaving the context undoes every fault.
    """

    _watch: RunWatch

    def __init__(
        self,
        live_faults: LiveFaults,
        path: Path,
        send_all: SendAll,
        addresses: Mapping[str, tuple[str, ...]],
        recorder: Recorder,
        monitor: ClusterMonitor,
        progress: Progress,
        watch: RunWatch,
    ) -> None:
        """`path` is where the recorded schedule is saved."""
        plan = live_faults.plan
        super().__init__(
            replace(live_faults.schedule, duration_s=DURATION_MAX_S),
            send_all,
            addresses,
            recorder,
            monitor,
            progress,
            limits=run_schedule.limits_of(plan),
            watch=watch,
            election=live_faults.profile.election,
            waits=WaitRules(
                detect_s=live_faults.profile.timing.detect_s,
                rejoin_s=max(plan.time.request_s, live_faults.profile.timing.boot_deadline_s),
            ),
        )
        self._live_faults = live_faults
        self._path = path
        self._pool = ThreadPoolExecutor(STEPS_AT_ONCE, thread_name_prefix="nemesis")
        self._recording = Recording(live_faults.schedule)
        self._zero_ns = recorder.now()
        self._changed = threading.Condition(self._lock)
        self._saving = threading.Lock()
        self._changing = threading.Lock()
        """Held during a membership change, so that the next change picks its host only afterwards."""
        self._by_part: dict[str, _Tracked] = {}
        self._walkers: dict[str, _Walker] = {}
        """The background threads, by the ID of their timed fault. The key "" is for the random faults."""
        self._requests = self._random_schedules = 0
        self._phase = ""
        self._has_waited = False
        self._interruption = threading.Event()
        self._own = threading.local()
        """Thread-local state. Its `cancel` is the event that ends the current thread's waits."""

    def __enter__(self) -> Self:
        self._zero_ns = self._recorder.now()
        self._decide(lambda: self._enter_phase("calm"))
        threading.Thread(target=self._feed_watch, name="nemesis-watch", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.interrupt()
        try:
            self._cancel(list(self._walkers))
        finally:
            self._undo_all(self._pool)
            self._pool.shutdown()
        if self._phase == "everyone":
            self._decide(lambda: self._enter_phase("end"))

    # ---- requests ----------------------------------------------------------------------------------------------------

    def start(
        self,
        fault_type: str,
        targets: Sequence[str] = (),
        shape: str = "",
        params: Mapping[str, Any] | None = None,
        for_s: float | None = None,
    ) -> StartedFault:
        """Starts a fault, and returns once the hosts have verified it (or its first part, if it has several).

        Args:
            fault_type: A key of `nemesis.faults.FAULT_TYPES`.
            targets: Host names, and symbolic targets from `nemesis.targets.TARGETS`. If a target depends on the leader,
                the call waits until there is one.
            shape: The shape of a network fault. By default the targets are separated from all other servers.
            params: The fault type's parameters.
            for_s: Seconds after which the fault ends. By default it ends when it is stopped, or after its last part.

        Raises:
            UsageError: The request is invalid, the hosts do not support it, or it would exceed the plan's limits.
            HarnessError: No leader was elected, or the hosts did not verify the fault. The fault has been undone.
        """
        request = self._live_faults.request(fault_type, targets, shape, params or {}, for_s)
        if RELEASES in FAULT_TYPES[fault_type].backends:
            self._live_faults.check_fault_types([fault_type])
            self._live_faults.prepare([request])
        self._own.cancel = self._interruption
        with self._changing if FAULT_TYPES[fault_type].changes_members else nullcontext():
            return self._start_verified(request, for_s)

    def _start_verified(self, request: FaultSpec, for_s: float | None) -> StartedFault:
        """Waits until the cluster is ready, starts the fault, and waits for the hosts to verify it.

        If they do not, it undoes the fault and raises HarnessError. With `for_s`, a thread ends the fault after that
        long.
        """
        fault_type = request.type
        self._await_targets(request)
        self._await_servers()
        if self._own.cancel.is_set():
            raise HarnessError(f"the {fault_type} fault was interrupted before it started")
        tracked = self._start_parts(request) if len(self._live_faults.parts(request)) > 1 else self._start(request)
        self._await(lambda: tracked.verified or (bool(tracked.error) and not self._is_active(tracked)))
        if not tracked.verified:
            self._cancel([tracked.fault.id])
            self._end([tracked])
            raise HarnessError(
                f"{tracked.fault.id} {fault_type} did not take effect: {tracked.error or self._why_unanswered()}"
            )
        if for_s is not None and len(tracked.parts) == 1:
            self._spawn(tracked.fault.id, [tracked], partial(self._ends_within, for_s))
        return StartedFault(tracked.fault.id, fault_type, tracked.hosts)

    def stop(self, fault_id: str, *, at_once: bool = False) -> None:
        """Undoes a fault, and returns once that is verified. A timed fault first runs to its end, unless `at_once`.

        Raises:
            UsageError: No such fault was started.
            HarnessError: A host did not undo the fault, or a later part of it did not take effect.
        """
        tracked = self._by_part.get(fault_id)
        if tracked is None:
            raise UsageError(f"unknown fault {fault_id!r}")
        walker, interruption = self._walkers.get(fault_id), self._interruption
        while walker is not None and walker.thread.is_alive() and not (at_once or interruption.is_set()):
            walker.thread.join(POLL_S)
        self._cancel([fault_id])
        self._end([tracked])
        self._check_undone([tracked])
        if tracked.verified and tracked.error:
            raise HarnessError(f"part of {fault_id} {tracked.fault.type} did not take effect: {tracked.error}")

    def heal(self) -> None:
        """Stops the random faults and undoes every fault now. Raises HarnessError if a host did not undo one."""
        self._cancel(list(self._walkers))
        with self._lock:
            faults = [tracked for tracked in self._tracked() if tracked.begun]
        self._end(faults)
        self._check_undone(faults)

    def start_random_faults(self, fault_types: Collection[str] = ()) -> None:
        """Injects faults that are generated from the seed in the background, until `stop_random_faults` is called.

        Args:
            fault_types: The fault types to pick from. Defaults to those of the plan, or else to the usual ones.

        Raises:
            UsageError: Random faults are already being injected, or the hosts do not support these fault types.
        """
        if "" in self._walkers:
            raise UsageError(
                "random faults are already being injected", remedy="Stop them before you call random_faults() again."
            )
        self._live_faults.check_fault_types(fault_types, self._fault_types())
        faults: list[_Tracked] = []
        self._spawn("", faults, partial(self._run_random_faults, self._generate(fault_types), fault_types, faults))

    def stop_random_faults(self) -> None:
        """Stops injecting random faults, and undoes the active ones. Raises HarnessError if a host did not undo one."""
        self._cancel([""])
        with self._lock:
            faults = [tracked for tracked in self._tracked() if tracked.begun and not tracked.requested]
        self._end(faults)
        self._check_undone(faults)

    def waited(self) -> None:
        """Notes that the test has waited for a leader or for convergence, so that a rerun waits at the same point."""
        with self._lock:
            self._has_waited |= not any(walker.thread.is_alive() for walker in self._walkers.values())

    def recover(self) -> bool:
        """Undoes all faults, and goes through the recovery phases. Returns True if the cluster converged in time.

        The phase stays `everyone` until the next fault. Raises HarnessError if a host did not undo a fault.
        """
        interruption, has_converged = self._interruption, False
        self.heal()
        phases = ["everyone"]
        if self._phase != "everyone":
            phases.insert(0, "majority")
        for phase in phases:
            self._decide(partial(self._enter_phase, phase))
            has_converged = self._converges(interruption, None)
        self._save()
        return has_converged

    def await_convergence(self, timeout_s: float | None = None) -> bool:
        """Waits for the cluster to converge while the faults stay active. Returns True if it did.

        Without `timeout_s`, the wait ends when the system's failover deadline has passed.
        """
        return self._converges(self._interruption, timeout_s)

    def _converges(self, interruption: threading.Event, timeout_s: float | None) -> bool:
        """Implements `await_convergence`, but gives up early if the event `interruption` is set."""
        self._own.cancel, end_s = interruption, self._now_s() + (DURATION_MAX_S if timeout_s is None else timeout_s)
        self._watch.outcome()  # discards the outcome of an earlier wait that was abandoned
        while (outcome := self._watch.outcome()) != CONVERGED:
            if (outcome and timeout_s is None) or self._now_s() >= end_s or self._ends_within(POLL_S):
                break
        self.waited()
        return outcome == CONVERGED

    def interrupt(self) -> None:
        """Ends the long waits of the calls that are in progress. Later calls wait as usual."""
        interruption, self._interruption = self._interruption, threading.Event()
        interruption.set()

    def in_force(self) -> list[StartedFault]:
        """Returns the faults that may be active, in the order in which they started."""
        with self._lock:
            faults = [tracked for tracked in self._tracked() if self._is_active(tracked)]
            return [StartedFault(tracked.fault.id, tracked.fault.type, tracked.hosts) for tracked in faults]

    def recorded(self) -> Schedule:
        """Returns a schedule that repeats everything that has happened so far."""
        with self._lock:
            return self._recording.schedule(self._now_s())

    # ---- starting and stopping ---------------------------------------------------------------------------------------

    def _await_targets(self, request: FaultSpec) -> None:
        """Waits for a leader if the request's targets depend on one. Raises HarnessError if none is elected in time."""
        tested = self._monitor.view().alias("leader")
        words = [word for word in target_lists.names(request.targets) if word in (tested, *ABOUT_A_LEADER)]
        if not words:
            return
        of_store = not {"leader", tested}.intersection(words)
        for _ in range(round(self._rejoins.rejoin_s / POLL_S)):
            has_leader = bool(self._monitor.view().leader) if of_store else self._has_leader(self._monitor)
            if has_leader:
                self.waited()
                return
            if self._ends_within(POLL_S):
                return
        waited_s = self._rejoins.rejoin_s
        raise HarnessError(
            f"cannot inject {request.type} on the target {words[0]}: there was no leader for {waited_s:g} s"
        )

    def _start(self, request: FaultSpec) -> _Tracked:
        """Picks the hosts for a single-part fault, validates it, and sends it without waiting for the answers."""
        tracked: list[_Tracked] = []

        def begin() -> Commands:
            view = self._view()
            fault = replace(request, id=f"f{self._requests + 1}", for_s=request.for_s or DURATION_MAX_S)
            protected = frozenset(self._live_faults.plan.nemesis.never)
            self._live_faults.check_members(fault, view)
            resolved = self._recording.resolve(fault, replace(view, protected=protected))
            self._live_faults.check_hosts(fault.type, resolved.acting, self._fault_types())
            if not resolved.hosts:
                raise UsageError(f"the {fault.type} fault would not affect any host: {resolved.reason}")
            if refusal := self._scheduler.refusal(resolved, view):
                error = HarnessError if self._scheduler.undo_failures else UsageError
                raise error(f"cannot inject {fault.type}: {refusal}")
            self._requests += 1
            tracked.append(self._register(resolved.fault, requested=True))
            return self._enter_phase("storm") + self._scheduler.on_request(resolved, view)

        self._submit(self._pool, self._decide(begin))
        return tracked[0]

    def _start_parts(self, request: FaultSpec) -> _Tracked:
        """Validates a multi-part fault, and starts a background thread that injects its parts in turn."""
        self._live_faults.check_hosts(
            request.type, hosts_of(request.targets, self._monitor.view()), self._fault_types()
        )
        if refused := run_schedule.over_limits(self._live_faults.plan, self._live_faults.schedule_of((request,))):
            raise UsageError(f"cannot inject {request.type}: {refused[request.id]}")
        with self._lock:
            self._requests += 1
            tracked = self._register(replace(request, id=f"f{self._requests}"), requested=True)
        cursor = ScheduleCursor(self._live_faults.schedule_of((tracked.fault,)))
        self._spawn(tracked.fault.id, [tracked], partial(self._walk, self._pool, cursor))
        return tracked

    def _register(self, fault: FaultSpec, *, requested: bool) -> _Tracked:
        """Starts tracking a fault under the IDs of all its parts, and returns the tracking record."""
        tracked = _Tracked(fault, self._live_faults.parts(fault), requested)
        self._by_part |= {part.id: tracked for part in tracked.parts}
        return tracked

    def _tracked(self) -> list[_Tracked]:
        """Returns the tracking record of every registered fault, once each."""
        return [tracked for part, tracked in self._by_part.items() if part == tracked.fault.id]

    def _fault_types(self) -> set[str]:
        """Returns the types of all faults that have been started so far."""
        return {tracked.fault.type for tracked in list(self._by_part.values()) if tracked.begun}

    def _is_active(self, tracked: _Tracked) -> bool:
        """Returns True if any part of the fault may still be active."""
        return any(self._scheduler.is_active(part.id) for part in tracked.parts)

    def _end(self, faults: Sequence[_Tracked]) -> None:
        """Stops these faults all at once, and waits for their hosts to answer."""

        def stop() -> Commands:
            parts = [part for tracked in faults for part in tracked.parts if self._scheduler.is_active(part.id)]
            entries = [TimelineEntry(0.0, STOP, fault=part) for part in parts]
            return [command for entry in entries for command in self._scheduler.on_due(entry, self._view())]

        self._submit(self._pool, self._decide(stop))
        self._await(lambda: not any(map(self._is_active, faults)))

    def _check_undone(self, faults: Sequence[_Tracked]) -> None:
        """Raises HarnessError if one of the faults could not be undone, or may still be active."""
        parts = {part.id for tracked in faults for part in tracked.parts}
        with self._lock:
            problems = [failure.message for failure in self._scheduler.undo_failures if failure.fault.id in parts]
            pending = [tracked.fault for tracked in faults if self._is_active(tracked)]
        problems = problems or [
            f"{fault.id} {fault.type} may still be active: {self._why_unanswered()}" for fault in pending
        ]
        if problems:
            raise HarnessError("\n".join(problems))

    def _await(self, condition: Callable[[], bool]) -> None:
        """Waits until the hosts' answers make `condition` true. Gives up on a timeout, an error or shutdown."""
        errors = len(self.errors)
        with self._lock:
            for slice_s in signals.slices(ANSWER_MAX_S):
                if self._changed.wait_for(condition, slice_s) or self._recorder.failed.is_set():
                    return
                if len(self.errors) > errors or self._finished.is_set():
                    return

    def _why_unanswered(self) -> str:
        """Returns the likely reason why a step got no answer: a recorder failure, the last error, or silent hosts."""
        return self._recorder.failure or next(reversed(self.errors), "the hosts did not answer")

    # ---- threads that walk through schedules -------------------------------------------------------------------------

    def _spawn(self, name: str, faults: list[_Tracked], walk: Callable[[], object]) -> None:
        """Starts a cancelable thread, known as `name`, that calls `walk` and then stops any active `faults`."""

        def main() -> None:
            self._own.cancel = cancel
            with self._catching(name or "random faults"):
                try:
                    walk()
                finally:
                    with self._lock:
                        for tracked in (tracked for tracked in faults if not tracked.begun):
                            tracked.error = "the fault was canceled before it started"
                    self._end(faults)

        cancel = threading.Event()
        thread = threading.Thread(target=main, name=f"nemesis-{name or 'random-faults'}", daemon=True)
        with self._lock:
            self._walkers[name] = _Walker(thread, cancel)
            thread.start()

    def _cancel(self, names: Collection[str]) -> None:
        """Cancels the background threads with these names, if they exist, and waits for them to finish."""
        walkers = {name: walker for name in names if (walker := self._walkers.get(name))}
        for walker in walkers.values():
            walker.cancel.set()
        for name, walker in walkers.items():
            walker.thread.join(ANSWER_MAX_S)
            with self._lock:
                self._walkers.pop(name, None)

    def _generate(self, fault_types: Collection[str]) -> Schedule:
        """Generates the next schedule of random faults, allowing for any data that earlier ones have changed."""
        generated = [
            tracked.fault for tracked in list(self._by_part.values()) if tracked.begun and not tracked.requested
        ]
        damaged = next((fault.id for fault in generated if FAULT_TYPES[fault.type].permanent_damage), "")
        schedule = self._live_faults.random_schedule(fault_types, self._random_schedules + 1, damaged)
        self._random_schedules += 1
        return schedule

    def _run_random_faults(self, schedule: Schedule, fault_types: Collection[str], faults: list[_Tracked]) -> None:
        """Executes `schedule`, and then further random schedules, until the thread is canceled.

        `faults` is updated in place to hold the faults of the current schedule, so that the caller can stop them.
        """
        while True:
            with self._lock:
                faults[:] = [self._register(fault, requested=False) for fault in schedule.faults]
            self._walk(self._pool, ScheduleCursor(schedule))
            if self._ends_within(0.0):
                return
            schedule = self._generate(fault_types)

    def _feed_watch(self) -> None:
        """Feeds new ops to the watch periodically until shutdown, so that it never has a large backlog."""
        with self._catching("monitoring the cluster"):
            while not self._finished.wait(CATCH_UP_S):
                self._watch.catch_up()

    # ---- overrides of NemesisDriver, and recording -------------------------------------------------------------------

    def _ends_within(self, wait_s: float) -> bool:
        """Sleeps for up to `wait_s` seconds. Returns True early if this thread is canceled or the run has to end."""
        return any(
            self._own.cancel.wait(slice_s) or self._recorder.failed.is_set() or self.not_undone
            for slice_s in signals.slices(wait_s)
        )

    def _on_due(self, pool: ThreadPoolExecutor, entry: TimelineEntry) -> None:
        """Executes an entry of a background schedule, but skips its phase changes, which are not those of the run."""
        if entry.step == START:
            self._decide(lambda: self._enter_phase("storm"))
        if entry.step != PHASE:
            super()._on_due(pool, entry)

    def _enter_phase(self, phase: str) -> Commands:
        """Switches to `phase` and returns the scheduler's commands for that, or none if it is the current phase."""
        if phase == self._phase:
            return []
        self._phase = phase
        self._recording.phase(phase, self._now_s())
        return self._scheduler.on_due(TimelineEntry(0.0, PHASE, phase), self._view())

    def _decide(self, decide: Callable[[], Commands]) -> list[Step]:
        """Like `NemesisDriver._decide`, but also saves the recorded schedule and wakes up waiting threads."""
        steps = super()._decide(decide)
        self._save()
        with self._lock:
            self._changed.notify_all()
        return steps

    def _track(self, ops: list[RecordOp]) -> None:
        """Updates each fault's tracking record, and the recorded schedule, from the scheduler's new ops."""
        super()._track(ops)
        for op in ops:
            if op.resolved is None:
                continue
            tracked = self._by_part[op.resolved.fault.id]
            if op.value["step"] == CHANGE:
                tracked.error = tracked.error or op.error or ""
            elif op.type == "invoke" and op.value["step"] == START:
                self._on_start(tracked, op)
            elif op.type == "invoke":
                self._on_stop(tracked, op)
            elif op.value["step"] == START:
                tracked.verified |= op.type == "ok"
                tracked.error = tracked.error or op.error or ""
                if op.type == "fail":
                    self._recording.stop(tracked.fault.id, self._now_s())

    def _on_start(self, tracked: _Tracked, op: RecordOp) -> None:
        """Notes that a part of a fault is starting. The first part adds the fault to the recorded schedule."""
        assert op.resolved is not None
        if not tracked.begun:
            fault = replace(tracked.fault, after=self._condition()) if tracked.requested else tracked.fault
            by_role = tracked.requested and len(tracked.parts) == 1
            self._recording.start(fault, self._now_s(), op.resolved.targets if by_role else ())
        tracked.begun.add(op.resolved.fault.id)
        tracked.hosts = op.resolved.targets or op.resolved.hosts

    def _on_stop(self, tracked: _Tracked, op: RecordOp) -> None:
        """Notes in the recorded schedule that a fault, or a part of it, ends now."""
        fault = tracked.fault
        if len(tracked.parts) > 1:
            is_whole = len(tracked.begun) == len(tracked.parts)
            self._recording.stop(fault.id, self._now_s(), least_s=(fault.for_s or 0.0) if is_whole else 0.0)
        elif tracked.requested:
            self._recording.stop(fault.id, self._now_s(), self._condition())
        else:
            self._recording.stop(fault.id, self._now_s(), CONVERGED if "held" in op.value else "")

    def _condition(self) -> str:
        """Returns the condition to record for the test's next step: CONVERGED if it has just waited, or else "".

        The wait is then forgotten, so it applies to only one step.
        """
        has_waited, self._has_waited = self._has_waited, False
        return CONVERGED if has_waited else ""

    def _now_s(self) -> float:
        """Returns the seconds since the nemesis was started."""
        return (self._recorder.now() - self._zero_ns) / 1e9

    def _save(self) -> None:
        """Writes the recorded schedule to its file. A failure is only logged."""
        with self._saving:
            try:
                files.write_atomically(self._path, self.recorded().to_json().encode())
            except OSError as error:
                self._progress.log(f"cannot save {self._path}: {error.strerror}")
