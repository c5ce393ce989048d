"""Decides, while a run is in progress, whether to keep waiting for an application (docs/schedules.md, "Conditions").

`checker.live.watch` asks once the cluster itself needs no more time. An application has *recovered* if it has no
ongoing outage, and its requests have been succeeding for a few seconds since the last change in the cluster. Until
then, the wait continues for as long as the application is required to work, and `plugins.applications.checker.gaps` has
not yet proved a missed deadline.

    kill ... new primary ... 30 successes                        the wait ends
    kill ... new primary ... errors until the deadline + 6 s     the wait ends, and the application has failed

The rules:

1.  After an application was proved to be slow, waits ignore it until that outage is over. Only full recovery
    still waits, because the verdict depends on it.
2.  After it was proved not to reconnect, or has exited and will not be restarted, no wait includes it again.
3.  The automatic client has recovered as soon as one write has succeeded since the last change.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from typing import Final

from onethrone.checker.deadlines.comparison import GapComparison, compare
from onethrone.checker.deadlines.interface import Gap
from onethrone.checker.facts import clients
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.facts.writes import Attempt
from onethrone.checker.history import Op
from onethrone.checker.live.recovery_conditions import (
    LiveDelays,
    RecoveredCluster,
    RecoveringClient,
    RecoveryCondition,
)
from onethrone.checker.model.schema import RunOp
from onethrone.plugins.applications.checker import outages
from onethrone.plugins.applications.checker import recovery_rules as rules
from onethrone.plugins.applications.checker.gaps import ProxyGap, ReconnectGap, RecoveryGap
from onethrone.plugins.applications.checker.ops import (
    APPLICATION_READ,
    APPLICATION_WRITE,
)
from onethrone.plugins.applications.checker.outages import NormalBehavior, Outage
from onethrone.plugins.applications.checker.recovery_rules import TestedApplication

MARGIN_NS: Final = 6_000_000_000
"""How long a timer runs past its deadline, to cover clock errors and late reports."""
STEADY_NS: Final = 3_000_000_000
"""How long requests must have been succeeding since the last change."""
STEADY_AT_END_NS: Final = 5_000_000_000
"""Replaces `STEADY_NS` in full recovery, because no later wait would notice a few broken connections."""
REQUESTS_MAX: Final = 100_000
"""Maximum number of requests to remember. At the highest rate, they span more than the longest wait."""


class ApplicationWatch:
    """Follows the requests to one application, and decides whether the current wait must continue for it."""

    def __init__(self, application: TestedApplication) -> None:
        self.application = application
        self.has_failed = False
        """Whether it has certainly failed to recover, so that there is no point in waiting for it again."""
        self.has_just_missed = False
        """Whether the latest wait gave up on it."""
        self._answered: deque[Attempt] = deque(maxlen=REQUESTS_MAX)
        self._in_flight: dict[object, Op] = {}
        self._baseline: NormalBehavior | None = None
        self._outage: Outage | None = None
        """The outage that was ongoing when `needs_time` was last called."""
        self._missed_at = -FOREVER

    @property
    def needs_past(self) -> bool:
        """Whether old ops must be kept, because the application is in an outage that is not yet a proven failure."""
        return self._outage is not None and not self.has_failed

    def add(self, op: Op) -> None:
        """Adds the `invoke` or the answer of a request."""
        if op.type == "invoke":
            self._in_flight[op.process] = op
        elif (invoke := self._in_flight.pop(op.process, None)) and not self.has_failed:
            self._answered.append(Attempt(invoke, op))

    def needs_time(self, table: Table, accepting: Intervals, changed_at: int, now_ns: int) -> bool:
        """Returns True if the application has not recovered, and the run has to wait for it.

        Args:
            table: The current table of the group that clients write to.
            accepting: When the cluster may have accepted writes, judging by its acknowledgements.
            changed_at: The time of the last step of the nemesis or change of roles, in ns.
            now_ns: The current time of the run.
        """
        self.has_failed = self.has_failed or rules.final_exit(table, self.application) is not None
        if self.has_failed:
            return False
        requests = self._requests()
        if not any(request.is_ok for request in requests):
            return False
        self._outage = outage = self._ongoing_outage(table, requests, changed_at, now_ns)
        if not any(rules.required(table, self.application, now_ns, now_ns + 1)):
            return False
        if outage is None:
            return not self._is_steady(table, requests, changed_at, now_ns)
        is_cluster_serving = accepting.overlapping(now_ns - table.run.convergence_ns, now_ns)
        if not is_cluster_serving or (outage.since <= self._missed_at and not _is_at_end(table)):
            return False
        return self._has_time_left(table, outage, accepting, now_ns)

    def end_wait(self) -> None:
        """Forgets the requests that no later wait needs. Call this when a wait is over."""
        self.has_just_missed = False
        if self._outage is None and self._baseline is not None:
            successes = [request for request in self._answered if request.is_ok]
            self._answered = deque(successes[-1:], maxlen=REQUESTS_MAX)

    def _requests(self) -> list[Attempt]:
        """Returns the remembered requests, in the order in which they were sent."""
        requests = [*self._answered, *(Attempt(invoke, None) for invoke in self._in_flight.values())]
        return sorted(requests, key=lambda request: request.invoke.time)

    def _ongoing_outage(self, table: Table, requests: list[Attempt], changed_at: int, now_ns: int) -> Outage | None:
        """Returns the outage that the application is in, or None."""
        steps_at = rules.steps_at(table)
        self._baseline = self._baseline or outages.baseline(requests, min(steps_at, default=now_ns))
        if self.application.is_automatic:
            written_at = max(request.answer.time for request in requests if request.answer and request.is_ok)
            later = [request for request in requests if request.invoke.time >= written_at]
            return Outage(written_at + 1, FOREVER, later) if written_at < changed_at else None
        found = outages.find(requests, self._baseline, steps_at, now_ns)
        return found[-1] if found and not found[-1].is_over else None

    def _is_steady(self, table: Table, requests: list[Attempt], changed_at: int, now_ns: int) -> bool:
        """Returns True if the requests since `changed_at` are enough to show that no outage is beginning."""
        if self.application.is_automatic or self._baseline is None:
            return True
        if now_ns - changed_at > rules.DEADLINE_MIN_NS:  # our requests may not reach it, and waiting will not help
            return True
        steady_ns = STEADY_AT_END_NS if _is_at_end(table) else STEADY_NS
        successes_at = [one.invoke.time for one in requests if one.is_ok and one.invoke.time >= changed_at]
        if not successes_at or successes_at[-1] - changed_at < steady_ns:
            return False
        return not outages.has_open_burst(requests, self._baseline, rules.steps_at(table), now_ns)

    def _has_time_left(self, table: Table, outage: Outage, accepting: Intervals, now_ns: int) -> bool:
        """Returns True if the application has not yet clearly missed its recovery deadline in this outage.

        A miss sets `has_just_missed`. If no fault can explain the miss, it also sets `has_failed`.
        """
        facts = (table, self.application, outage, accepting, now_ns)
        strict = _with_margin(table, (ProxyGap if self.application.is_automatic else ReconnectGap).of(*facts))
        self.has_failed = bool(strict.missed)
        may_yet_fail = any(wait.since < wait.until == now_ns for wait in (*strict.met, *strict.overdue))
        if self.has_failed or (not may_yet_fail and _with_margin(table, RecoveryGap.of(*facts)).missed):
            self._missed_at, self.has_just_missed = now_ns, True
            return False
        return True


class ApplicationsCondition(RecoveryCondition):
    """Makes a run wait for the user's applications and for the automatic client."""

    def __init__(self, run: RunOp) -> None:
        self._run = run
        self._watches: dict[TestedApplication, ApplicationWatch] = {}
        self._longest_wait_ns = 2 * rules.longest_proof_ns(run)
        if rules.of_user(run):
            # The two recovery phases may have no step between them.
            self.delays = LiveDelays(extra_wait_ns=2 * self._longest_wait_ns)

    @property
    def needs_past(self) -> bool:
        """Whether an application is in an outage that is not yet a proven failure."""
        return any(watch.needs_past for watch in self._watches.values())

    @property
    def longest_client_wait_ns(self) -> int:
        """The longest wait for applications after the cluster has recovered, or 0 if none has had a request."""
        return self._longest_wait_ns if self._watches else 0

    def add_client_op(self, op: Op) -> None:
        """Passes a request or its answer to the watch of the application in `op.via`, creating the watch if needed.

        It ignores an application's final list, and the reads of Onethrone's own proxy or Sentinel client.
        """
        if not op.via:
            return
        if op.f in (APPLICATION_WRITE, APPLICATION_READ):
            owners = [one for one in rules.of_user(self._run) if one.via == op.via]
        else:
            owners = [TestedApplication(op.via)] if clients.class_of(op.f, self._run) in ("write", "connect") else []
        for owner in owners:
            if owner not in self._watches:
                self._watches[owner] = ApplicationWatch(owner)
            self._watches[owner].add(op)

    def recovering_clients(self, cluster: RecoveredCluster, now_ns: int) -> list[RecoveringClient]:
        """Returns the applications that have not recovered, and still have time."""
        recovering = []
        for application, watch in self._watches.items():
            changed_at = cluster.changed_at
            if not application.is_automatic:
                # It may have been writing to a primary that has rejoined.
                changed_at = max(changed_at, cluster.joined_at)
            elif "availability" in self._run.unchecked:
                continue
            if watch.needs_time(cluster.table, cluster.accepting_writes, changed_at, now_ns):
                recovering.append(RecoveringClient(application.via, belongs_to_user=not application.is_automatic))
        return recovering

    def end_wait(self) -> list[str]:
        """Prepares the watches for the next wait, and returns the user's applications that this wait gave up on."""
        late = [one.via for one, watch in self._watches.items() if watch.has_just_missed and not one.is_automatic]
        for watch in self._watches.values():
            watch.end_wait()
        return late


def _is_at_end(table: Table) -> bool:
    """Returns True if the run has reached full recovery, the last phase, in which all faults are healed."""
    return table.phases.at(FOREVER - 1) == "everyone"


def _with_margin(table: Table, gap: Gap) -> GapComparison:
    """Compares a gap with its deadline plus `MARGIN_NS`."""
    return compare(table, [replace(gap, deadline_ns=gap.deadline_ns + MARGIN_NS)])
