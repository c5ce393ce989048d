"""Holds a fault until an application's writes reach its list again (docs/schedules.md, "Conditions").

An API can keep acknowledging writes while its worker hangs on a silent primary. Healing would revive that worker, and
hide the bug. So the wait continues until a write arrives, or `plugins.applications.checker.delivery` can prove a stall.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final

from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.live.recovery_conditions import LiveDelays, RecoveredCluster, RecoveringClient, RecoveryCondition
from onethrone.checker.model.schema import RunOp
from onethrone.plugins.applications.checker import delivery, observations
from onethrone.plugins.applications.checker.ops import APPLICATION_LIST, APPLICATION_WRITE
from onethrone.plugins.applications.checker.run_part import applications_of

MARGIN_NS: Final = 3_000_000_000
"""How long the timer runs past `max_delay_s`, to cover clock errors and late reports."""
NO_LIST_NS: Final = 30_000_000_000
"""How much longer to wait for the list that would prove a stall."""
DOWN_NS: Final = 5_000_000_000
"""An application that has acknowledged nothing for this long is down, and the wait for its recovery applies."""
WAITING_MAX: Final = 100_000


class _ArrivalWatch:
    """Follows the acknowledgements and the lists of one application."""

    def __init__(self, name: str, max_delay_s: float) -> None:
        self.name = name
        self.limit_ns = round(max_delay_s * 1e9) + MARGIN_NS
        self.give_ups = 0
        self._has_given_up = False
        self._arrivals = observations.Arrivals()
        self._polls: dict[object, Op] = {}
        self._waiting: deque[Op] = deque(maxlen=WAITING_MAX)
        self._listed_at = self._arrived_at = self._worked_at = 0

    @property
    def is_overdue(self) -> bool:
        """Whether the latest list had nothing new, and a stall may yet be proven."""
        return bool(self._waiting) and self._listed_at > self._arrived_at and not self._has_given_up

    def add(self, op: Op) -> None:
        """Adds an op of a request to the application."""
        if op.f == APPLICATION_WRITE and op.type == "ok" and op.value > self._arrivals.newest:
            self._waiting.append(op)
        elif op.f == APPLICATION_LIST and op.type == "invoke":
            self._polls[op.process] = op
        elif op.f == APPLICATION_LIST and (invoke := self._polls.pop(op.process, None)) and op.type == "ok":
            self._add_list(observations.parse(invoke, op))

    def _add_list(self, observation: observations.ListObservation) -> None:
        if self._arrivals.add(observation):
            # It was stored after the previous list, and not before it was acknowledged.
            self._arrived_at, self._worked_at, self._has_given_up = observation.answer.time, self._listed_at, False
            while self._waiting and self._waiting[0].value <= self._arrivals.newest:
                self._worked_at = max(self._worked_at, self._waiting.popleft().time)
        self._listed_at = observation.asked_at

    def needs_time(self, cluster: RecoveredCluster, now_ns: int) -> bool:
        """Returns True if no write has arrived since the cluster last changed, and one is due."""
        if self._has_given_up or not self._listed_at or self._worked_at > cluster.changed_at:
            return False
        if not self._waiting or now_ns - self._waiting[-1].time > DOWN_NS:
            return False
        due = delivery.within_reach(cluster.table, self.name) & cluster.accepting_writes
        if not due.overlapping(now_ns - DOWN_NS, now_ns):
            return False
        times = (op.time for op in self._waiting if op.time in due)
        since = max(self._arrived_at, next(islice(times, delivery.STALL_WRITES_MIN - 1, None), now_ns))
        if due.within(since, max(self._listed_at, now_ns - NO_LIST_NS)).length_ns > self.limit_ns:
            self._has_given_up = True
            self.give_ups += 1
        return not self._has_given_up


class ArrivalCondition(RecoveryCondition):
    """Makes a run wait for the writes to the user's applications."""

    def __init__(self, run: RunOp) -> None:
        entries = applications_of(run).items()
        self._watches = {name: _ArrivalWatch(name, entry.max_delay_s) for name, entry in entries if entry.lists}
        self.delays = LiveDelays(extra_wait_ns=2 * self.longest_client_wait_ns)

    @property
    def needs_past(self) -> bool:
        """Whether writes have stopped arriving, and the time until now may count toward a stall."""
        return any(watch.is_overdue for watch in self._watches.values())

    @property
    def longest_client_wait_ns(self) -> int:
        """The longest wait for a write to arrive."""
        return max((watch.limit_ns + NO_LIST_NS for watch in self._watches.values()), default=0)

    def add_client_op(self, op: Op) -> None:
        """Passes an op to the watch of its application."""
        if op.via and op.via in self._watches:
            self._watches[op.via].add(op)

    def count_alarms(self, table: Table, now_ns: int) -> int:
        """Returns how often the writes did not arrive in time."""
        return sum(watch.give_ups for watch in self._watches.values())

    def recovering_clients(self, cluster: RecoveredCluster, now_ns: int) -> list[RecoveringClient]:
        """Returns the applications whose writes have yet to arrive."""
        waiting = [name for name, watch in self._watches.items() if watch.needs_time(cluster, now_ns)]
        return [RecoveringClient(name) for name in waiting]
