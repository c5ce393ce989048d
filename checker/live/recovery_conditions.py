"""Lets plug-ins make a running test wait for more than the cluster (docs/schedules.md, "Conditions").

After a step of the nemesis, `checker.live.watch` waits for three things in turn. Plug-ins provide the first and last:

    step |--- pending_restarts ---|--- the cluster's own timers ---|--- recovering_clients ---| next step

None of this affects the verdict, except that a deadline can only be checked if the run has waited for it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.model.extensions import HistoryExtension, extensions_of
from onethrone.checker.model.schema import RunOp


class PendingRestarts(NamedTuple):
    """Says that a supervisor has yet to restore the cluster, so that the cluster's timers cannot start.

    Attributes:
        hosts: The hosts whose servers it has yet to restart. Empty if the wait is for something else.
        supervisor: Its name, as in "waiting for systemd to bring n1 back".
        noun: What it calls any of those hosts, with an article, as in "waiting for systemd to bring a unit back".
        limit_ns: How long the user should expect a restart to take at most.
    """

    hosts: list[str]
    supervisor: str
    noun: str
    limit_ns: int


class RecoveredCluster(NamedTuple):
    """The state of a cluster that needs no more time. All times are in ns.

    Attributes:
        table: The current table of the group that clients write to.
        accepting_writes: When the cluster may have accepted writes, judging by its acknowledgements.
        changed_at: The time of the last step of the nemesis or change of the leader.
        joined_at: When a server last became the leader or a follower.
    """

    table: Table
    accepting_writes: Intervals
    changed_at: int
    joined_at: int


class RecoveringClient(NamedTuple):
    """A client that has not recovered, and still has time. Users are only told about their own clients."""

    name: str
    belongs_to_user: bool = True


class LiveDelays(NamedTuple):
    """How much longer things take in a run because of a plug-in, in ns.

    Attributes:
        explanation_ns: How late an op that explains a violation may arrive. A run does not stop early before that.
        buffer_ns: How long a host may hold back reports, so that their absence does not yet prove a missed deadline.
        extra_wait_ns: How much longer all the waits of a run may take together, before the run counts as hung.
    """

    explanation_ns: int = 0
    buffer_ns: int = 0
    extra_wait_ns: float = 0


class RecoveryCondition:
    """What a plug-in adds to the waits of one run. Every method does nothing by default.

    The tables that it gets have only the recent ops, and whatever is true now stays true in them forever. The watch
    polls it many times a second, from one thread at a time.
    """

    delays = LiveDelays()
    needs_all_events = False
    """Whether the plug-in's facts depend on old reports and faults, so that the watch may never drop them."""
    longest_rest_ns = FOREVER
    """Limits how long a recovered cluster must stay stable. A fault that may yet cause a failover is exempt."""
    needs_all_replicas = True
    """Whether each replica must be ready for a promotion before the next fault. If not, one is enough."""

    @property
    def needs_past(self) -> bool:
        """Whether the watch must keep all ops for now, because an outage has outlasted a wait."""
        return False

    @property
    def longest_client_wait_ns(self) -> int:
        """How much `recovering_clients` may add to the maximum length of one wait."""
        return 0

    def add_client_op(self, op: Op) -> None:
        """Notes the next op of any client. The tables have only a few of them."""

    def count_alarms(self, table: Table, now_ns: int) -> int:
        """Returns how many things have happened so far that may be failures. A new one makes the run check itself."""
        return 0

    def pending_restarts(self, table: Table, now_ns: int) -> PendingRestarts | None:
        """Returns what must happen before the cluster's timers start, or None. It has to give up by itself."""
        return None

    def recovering_clients(self, cluster: RecoveredCluster, now_ns: int) -> list[RecoveringClient]:
        """Returns the clients that the wait must continue for. Only an election among servers asks."""
        return []

    def end_wait(self) -> list[str]:
        """Prepares for the next wait, and returns the names of the user's clients that missed a deadline in this."""
        return []


@dataclass(frozen=True)
class RecoveryRule(HistoryExtension):
    """Declares a plug-in's `RecoveryCondition`.

    Attributes:
        create: Returns a new condition for a run, or None if that run needs none.
    """

    create: Callable[[RunOp], RecoveryCondition | None]


def conditions_of(run: RunOp) -> list[RecoveryCondition]:
    """Creates the conditions of a run's plug-ins."""
    return [condition for rule in extensions_of(run.plugins, RecoveryRule) if (condition := rule.create(run))]


def delays_of(run: RunOp) -> LiveDelays:
    """Returns the sums of the delays of a run's plug-ins."""
    delays = [condition.delays for condition in conditions_of(run)]
    return LiveDelays(
        explanation_ns=sum(delay.explanation_ns for delay in delays),
        buffer_ns=sum(delay.buffer_ns for delay in delays),
        extra_wait_ns=sum(delay.extra_wait_ns for delay in delays),
    )
