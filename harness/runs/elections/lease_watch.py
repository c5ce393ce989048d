"""Decides when a wait is over in a run whose candidates compete for a lease (docs/schedules.md, "Conditions").

The model.  Most acts never reach the history, so this watch asks the monitor who acts, and reads only the faults from
the ops.  It ends waits, and judges nothing.  A candidate is *eligible* if no fault impairs it, and it reaches a store
that has a quorum.  The first rule that applies says how long a wait lasts, counted from the nemesis's last step:

1.  The store could serve, and does not: until it does, or its bounds have passed.
2.  Several candidates act.  Under a fault: for a lease, so that the overlap shows.  Otherwise for 4/3 of the grace,
    so that it is proved.  The older ones then act for ever, and later waits ignore them.  Both get two more of the
    slowest one's rounds, since an act is dated back to the one before it.
3.  Nobody is eligible: until nobody acts, at most 4/3 of the lease.  That proves `lease-expiry`.
4.  An eligible candidate acts: for a third of a lease.  If it has sat out a fault of its own or of the store, for up to
    one and a half leases: it may have lost the lease without noticing, and its rival has yet to begin.  A rival
    that was restarted gets as long to boot as the first act of the run took, at most two leases.  Candidates
    that take turns, one short job each, are never steady.  So the wait also ends at a new turn after two leases.
5.  Another candidate acts, which may be right (a failsafe mode): until a rival would have taken over.  One that rule 2
    ignored then counts again, since it may have won the lease back.  So does one that says that it has (`lead`).
6.  Nobody acts: for 4/3 of the bound of `takeover`, from when that promise's clock starts.  That is after
    a back-off as long as the last disruption, and after a candidate that was started has had time to boot.
    After wrong names, their allowance comes on top, also in rule 1.
    If `takeover` is not claimed, as for a lock that never expires, such waits would leave no time for other faults.
    So a fault is then held for three leases, and only the last one for the whole time.

Candidates that announce many turns would meet rule 2 or 4 for ever.  So their wait ends with a turn that begins after a
third of a lease, or after one and a half under a fault.

Between two faults, a wait then goes on until every candidate is `ready`, at most for the bound of `takeover`.  One that
is still catching up could not take over, and the next outage would be ours.

Example: the holder is cut off, the lease is 3 s, and the bound of `takeover` is 6 s.

    0 s cut    2 s it stops    4 s a rival acts    5 s  CONVERGED
    0 s cut    it goes on      4 s a rival acts    8 s  BOUND
    0 s cut    2 s it stops    nobody acts        11 s  BOUND
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

import msgspec

from onethrone.checker.convergence_watch import BOUND, CONVERGED, PAST_BOUND, STABLE
from onethrone.checker.fault_effects import Effect
from onethrone.checker.history import Op
from onethrone.checker.promises.convergence import bound_ns
from onethrone.checker.schema import LeaseTerms, Lookups, RunOp
from onethrone.checker.wrong_names import allowance_ns
from onethrone.harness.results.acting import OngoingLeadership
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.timeline import START, STOP

UNNOTICED = 1.5
"""The longer time of rule 4, in leases."""
BOOT_MAX = 2.0
"""The longest time that rule 4 gives a candidate to boot, in leases."""
TURNS = 2.0
"""How long rule 4 watches candidates that take turns, in leases."""
QUICK_TURNS = 4
"""Number of `lead` lines within one wait that show that the candidates take turns."""
UNCLAIMED = 3.0
"""The shorter time of rule 6, in leases."""
MARGIN_S = 1.0
"""Added to a wait that has to prove something, for clock errors and late reports."""
RESTART_S = 2.0
"""Seconds after a step within which a candidate's start is put down to that step."""
BACKOFF_MAX_S = 120.0
"""The longest time between two retransmissions of TCP."""


class _Fault(NamedTuple):
    began_s: float
    targets: frozenset[str]
    effects: frozenset[Effect]
    allowance_s: float | None
    """How long wrong names may outlast it; None if it has none."""


class LeaseWatch:
    """Implements `Watch`.  Create it before the first fault."""

    def __init__(self, recorder: Recorder, monitor: ClusterMonitor, run: RunOp, lease: LeaseTerms) -> None:
        self._recorder = recorder
        self._monitor = monitor
        self._run = run
        self._lease = lease
        self._fast_takeover_s = (run.at_fast_bounds().lease or lease).takeover_s
        """The bound for the lease in force.  In a fast run, that of `lease` is the user's own."""
        self._store_bound_s = PAST_BOUND * (run.boot_ns + bound_ns(run)) / 1e9
        self._ops: deque[Op] = deque()
        self._faults: dict[str, _Fault] = {}
        """The faults that may be in force."""
        self._recent: list[_Fault] = []
        """The faults since the last time that none was in force."""
        self._unanswered: set[str] = set()
        self._step_s = self._store_back_s = self._backoff_until_s = self._names_right_s = 0.0
        self._silent_until_s = 0.0
        """Until when hosts have said that TCP will not retransmit."""
        self._disrupted_s: float | None = None
        """When the links or the store began to be disrupted, while they are."""
        self._started_s: dict[str, float] = {}
        self._boot_s: float | None = None
        """How long the first act of the run took.  0 with a probe, which may have waited for a new database."""
        self._waiting_s: float | None = None
        self._is_recovering = False
        self._unready: set[str] = set()
        self._first_turn_s = -1.0
        """When rule 4 first applied after the last step."""
        self._leads_s: deque[float] = deque(maxlen=QUICK_TURNS)
        """When the latest leaderships were announced."""
        self._zombies: set[tuple[str, int]] = set()
        """The host and the beginning of each leadership that goes on for ever."""
        recorder.listener = self._ops.append

    def catch_up(self) -> None:
        for op in [self._ops.popleft() for _ in range(len(self._ops))]:
            if op.process == "nemesis" and op.value["step"] in (START, STOP):
                self._on_step(op.type, op.value, op.time / 1e9)
            elif op.f == "started":
                self._started_s[str(op.process)] = op.time / 1e9
            elif op.f == "phase":
                self._is_recovering = op.value["phase"] not in ("calm", "storm")
            elif op.f == "ready":
                (self._unready.discard if op.value["ready"] else self._unready.add)(str(op.process))
            elif op.f == "lead":
                self._leads_s.append(op.time / 1e9)
                self._zombies = {zombie for zombie in self._zombies if zombie[0] != op.process}
            elif op.f == "act" and self._boot_s is None:
                took_s = op.time / 1e9 - self._started_s.get(str(op.process), op.time / 1e9)
                self._boot_s = 0.0 if self._lease.probed else min(took_s, BOOT_MAX * self._lease.duration_s)

    def outcome(self) -> str:
        self.catch_up()
        now_s, lease = self._recorder.now() / 1e9, self._lease
        waiting_s = now_s if self._waiting_s is None else self._waiting_s
        longest_s = max(lease.takeover_s, lease.duration_s, lease.grace_s + lease.tolerance_s) + MARGIN_S
        if now_s - max(waiting_s, self._step_s, self._backoff_until_s) > 2 * self._store_bound_s + 4 * longest_s:
            outcome = BOUND
        else:
            outcome = "" if self._unanswered else self._await_ready(self._answer(now_s), now_s)
        self._waiting_s = None if outcome else waiting_s
        return outcome

    def is_late(self) -> bool:
        """The clock is that of rule 6."""
        self.catch_up()
        if self._run.fast_bounds is None or "takeover" in self._run.unjudged or self._monitor.leaderships():
            return False
        effects = {effect for fault in self._faults.values() for effect in fault.effects}
        stores = _quorum(self._run.voters, effects)
        eligible = [host for host in self._run.candidates if self._eligible(host, stores, effects)]
        if not eligible or (stores and not self._serves(stores)):
            return False
        waited_s = self._recorder.now() / 1e9 - self._ready_s(eligible, max(self._step_s, self._store_back_s))
        return self._fast_takeover_s < waited_s < PAST_BOUND * self._lease.takeover_s + MARGIN_S

    def describe_bound(self) -> str:
        acting = sorted(self._monitor.acting())
        if len(acting) > 1:
            return f"{join_names(acting)} still act together"
        return f"{acting[0]} still acts" if acting else "nobody has taken over in time"

    def _on_step(self, outcome: str, value: dict[str, Any], at_s: float) -> None:
        name = value["fault"]
        self._step_s = max(self._step_s, at_s)
        (self._unanswered.add if outcome == "invoke" else self._unanswered.discard)(name)
        if (value["step"], outcome) == (START, "invoke"):
            effects = self._run.effects.to_tuples(self._run.effects.parse(value["effects"]))
            fault = _Fault(at_s, frozenset(value.get("targets") or value["hosts"]), effects, self._allowance_s(value))
            self._recent = [*self._faults.values(), fault]
            self._faults[name] = fault
            if self._disrupted_s is None and self._disrupts(fault):
                self._disrupted_s = at_s
        elif (value["step"], outcome) in ((START, "fail"), (STOP, "ok")):
            ended = self._faults.pop(name, None)
            silences_ms = [ms for own in value.get("evidence", {}).values() for ms in own.get("silent_ms", {}).values()]
            silent_s = min(BACKOFF_MAX_S, max(silences_ms, default=0) / 1000)
            self._silent_until_s = max(self._silent_until_s, at_s + silent_s)
            self._back_off(at_s)
            if ended is not None and ended.allowance_s is not None:
                self._names_right_s = max(self._names_right_s, at_s + ended.allowance_s)
                backoff_s = min(BACKOFF_MAX_S, at_s - ended.began_s)
                self._backoff_until_s = max(self._backoff_until_s, self._names_right_s + backoff_s)

    def _allowance_s(self, start: dict[str, Any]) -> float | None:
        times = self._run.lookup_times
        if "lookups" not in start:
            return times.cache_s if start.get("moved") else None
        return allowance_ns(msgspec.convert(start["lookups"], Lookups), times) / 1e9

    def _disrupts(self, fault: _Fault) -> bool:
        return any(effect[0] == "drops" or effect[-1] in self._run.voters for effect in fault.effects)

    def _back_off(self, at_s: float) -> None:
        """Clients may wait as long again as the disruption has lasted by now."""
        if self._disrupted_s is not None:
            self._backoff_until_s = max(self._backoff_until_s, at_s + min(BACKOFF_MAX_S, at_s - self._disrupted_s))

    def _answer(self, now_s: float) -> str:
        effects = {effect for fault in self._faults.values() for effect in fault.effects}
        stores = _quorum(self._run.voters, effects)
        if stores and not self._serves(stores):
            self._store_back_s = now_s
            self._back_off(now_s)
            return _after(now_s - max(self._step_s, self._names_right_s), self._store_bound_s, BOUND)
        if not any(map(self._disrupts, self._faults.values())):
            self._disrupted_s = None
        return CONVERGED if self._has_taken_turns() else self._await_candidates(stores, effects, now_s)

    def _has_taken_turns(self) -> bool:
        since_s, leads_s = max(self._step_s, self._store_back_s), self._leads_s
        needed_s = (UNNOTICED if self._faults else STABLE) * self._lease.duration_s
        return len(leads_s) == QUICK_TURNS and leads_s[0] > since_s and leads_s[-1] - since_s >= needed_s

    def _await_candidates(self, stores: Sequence[str], effects: Collection[Effect], now_s: float) -> str:
        """Rules 2 to 6."""
        acting = self._monitor.leaderships()
        self._zombies &= {leadership[:2] for leadership in acting}
        leaderships = [leadership for leadership in acting if leadership[:2] not in self._zombies]
        if len(leaderships) > 1:
            return self._await_overlap(leaderships, now_s)
        lease, since_s = self._lease, max(self._step_s, self._store_back_s)
        expiry_s = PAST_BOUND * lease.duration_s + lease.tolerance_s + MARGIN_S
        eligible = [host for host in self._run.candidates if self._eligible(host, stores, effects)]
        if not eligible:
            return _after(now_s - self._step_s, expiry_s if leaderships else 0.0, CONVERGED)
        if leaderships and leaderships[0].host in eligible:
            return self._await_steady(leaderships[0], since_s)
        if acting:
            return self._await_rival(now_s - since_s, max(self._fast_takeover_s, expiry_s))
        return self._await_anybody(eligible, since_s, now_s)

    def _await_ready(self, outcome: str, now_s: float) -> str:
        if outcome != CONVERGED or self._faults or not self._unready:
            return outcome
        if now_s - self._step_s < self._lease.takeover_s:
            return ""
        self._monitor.log(f"`ready` still fails on {join_names(sorted(self._unready))}; going on")
        return outcome

    def _await_anybody(self, eligible: Sequence[str], since_s: float, now_s: float) -> str:
        """Rule 6."""
        if self._faults and not self._is_recovering and "takeover" in self._run.unjudged:
            return _after(now_s - since_s, UNCLAIMED * self._lease.duration_s, BOUND)
        return _after(now_s - self._ready_s(eligible, since_s), PAST_BOUND * self._lease.takeover_s + MARGIN_S, BOUND)

    def _ready_s(self, eligible: Sequence[str], since_s: float) -> float:
        """When the clock of `takeover` starts at the latest.  A candidate in a crash loop is allowed one restart."""
        from_s = max(since_s, self._backoff_until_s, self._monitor.last_act_ns / 1e9)
        started_s = min(from_s + self._lease.takeover_s, *(self._started_s.get(host, 0.0) for host in eligible))
        return max(from_s, started_s + self._run.boot_ns / 1e9)

    def _serves(self, stores: Sequence[str]) -> bool:
        unclaimed = "convergence" in self._run.unjudged
        return self._monitor.converged(stores) or (unclaimed and self._monitor.has_leader(stores))

    def _eligible(self, host: str, stores: Collection[str], effects: Collection[Effect]) -> bool:
        if _impaired(host, effects):
            return False
        if not self._run.voters:
            return not any(host in fault.targets for fault in self._faults.values())
        uses = self._run.ensemble[host].uses or self._run.voters
        return any(store in stores and _connected(host, store, effects) for store in uses)

    def _await_overlap(self, leaderships: Sequence[OngoingLeadership], now_s: float) -> str:
        """Rule 2.  Without a store, and for what a probe sees, the checker excuses more than the grace."""
        lease, (newest, *older) = self._lease, leaderships
        allowed_s = max(lease.grace_s, lease.duration_s) + (self._run.boot_ns / 1e9 if lease.probed else 0.0)
        if not self._run.voters:
            allowed_s = max(allowed_s, self._backoff_until_s - self._step_s + lease.takeover_s)
        needed_s = lease.duration_s if self._faults else PAST_BOUND * allowed_s + MARGIN_S
        needed_s += 2 * max(leadership.pace_ns for leadership in leaderships) / 1e9
        if now_s - max(self._step_s, newest.since_ns / 1e9) < needed_s + PAST_BOUND * lease.tolerance_s:
            return ""
        if not self._faults:
            self._zombies |= {leadership[:2] for leadership in older}
        return BOUND

    def _await_rival(self, passed_s: float, needed_s: float) -> str:
        """Rule 5."""
        if passed_s < needed_s:
            return ""
        self._zombies.clear()
        return BOUND

    def _await_steady(self, leadership: OngoingLeadership, since_s: float) -> str:
        """Rule 4.  It counts to the latest act: a candidate that has just gone silent is not steady."""
        lease, began_s, last_s = self._lease, leadership.since_ns / 1e9, leadership.last_ns / 1e9
        if self._first_turn_s < since_s:
            self._first_turn_s = last_s
        if began_s - self._first_turn_s >= TURNS * lease.duration_s:
            return CONVERGED
        sat_out = [fault for fault in self._recent if began_s < fault.began_s]
        needed_s = STABLE * lease.duration_s
        if any(fault.targets & {leadership.host, *self._run.voters} for fault in sat_out):
            needed_s = max(lease.duration_s, min(self._fast_takeover_s, UNNOTICED * lease.duration_s))
        if sat_out and last_s < self._silent_until_s:  # the hosts that were healed are not back yet
            return ""
        started_s = max(self._started_s.get(host, 0.0) for host in self._run.candidates)
        if last_s < min(started_s, since_s + RESTART_S) + (self._boot_s or 0.0):
            return ""
        return _after(last_s - max(since_s, began_s), needed_s, CONVERGED)


def _after(passed_s: float, needed_s: float, outcome: str) -> str:
    return outcome if passed_s >= needed_s else ""


def _impaired(host: str, effects: Collection[Effect]) -> bool:
    return any(effect[1:] == (host,) for effect in effects)


def _connected(a: str, b: str, effects: Collection[Effect]) -> bool:
    return not any(effect[1:] in ((a, b), (b, a)) for effect in effects)


def _quorum(stores: Sequence[str], effects: Collection[Effect]) -> list[str]:
    """The healthy servers of the store that each reach a majority, if they are one; otherwise none."""
    healthy = [store for store in stores if not _impaired(store, effects)]
    members = [a for a in healthy if 2 * sum(_connected(a, b, effects) for b in healthy) > len(stores)]
    return members if 2 * len(members) > len(stores) else []
