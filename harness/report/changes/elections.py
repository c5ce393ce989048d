"""The elections of a group: why the old leader fell, and how long each phase of the election took.

    n1  leads ==========|
    n2  follows --------------------| campaigns . . . . . . | leads ===================
    n3  follows ----------------------| . . . . . . . . . . . . . . . | follows -------
                        |<- detection ->|<---- election ---->|<- catching up ->|
                       loss      the first server       n2 has won      a quorum follows n2
                                 gives up on n1

The loss and the end are those of the checker's time without a leader (`checker.account`), so the phases add up to
it.  `losses` finds the cause of a loss.  All times are nanoseconds of the run.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise

from onethrone.checker import account
from onethrone.checker.facts.table import Table
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.changes.losses import Loss, LossFinder
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.fault_index import FaultIndex


class Election(LeaderChange, kw_only=True):
    """From the loss of one leader until a quorum follows the next, with the reports that show it."""

    loss: Loss | None
    """None for the first election."""
    winner: Leadership | None
    """None if the run ended without one."""
    noticed: Transition | None
    """The first report in which a server gave up on the old leader; None if none did."""
    served: bool
    """Whether a quorum came to follow the winner.  If not, `until` is the winner's own loss, or the end of the run."""
    with_majority: Sequence[tuple[int, int]]
    """The parts of it in which there was a healthy majority."""

    @property
    def no_majority_ns(self) -> int:
        """The time without a healthy majority; 0 if that is little more than it takes to verify a fault."""
        ns = self.length_ns - sum(until - since for since, until in self.with_majority)
        return ns if ns > max(self.length_ns / 10, 100e6) else 0

    @property
    def won(self) -> int:
        """When the winner had the votes."""
        return self.until if self.winner is None else min(max(self.winner.elected, self.since), self.until)

    @property
    def detection_ns(self) -> int | None:
        return None if self.noticed is None else min(self.noticed.time, self.won) - self.since

    @property
    def election_ns(self) -> int:
        return self.won - self.since - (self.detection_ns or 0)

    @property
    def catch_up_ns(self) -> int | None:
        return self.until - self.won if self.served else None


def elections_of(timeline: Timeline, table: Table) -> list[Election]:
    """The elections of the timeline's group, in order.

    Args:
        timeline: The timeline of a whole run.
        table: That group's table of facts.
    """
    group = _Group(timeline, table)
    leaderships = [
        leadership for leadership in timeline.leaderships_of(timeline.group) if leadership.since < group.shutdown
    ]
    if table.run.replication:  # an old primary that returns as one wins nothing
        reigns = {host: table.when("primary", of=host).sure for host in table.run.ensemble}
        leaderships = [one for one in leaderships if reigns[one.host].overlapping(one.since, timeline.until(one))]
    pairs = pairwise([None, *leaderships, None])
    return [election for old, new in pairs if (election := group.election(old, new))]


class _Group:
    """Times the elections of one group."""

    def __init__(self, timeline: Timeline, table: Table) -> None:
        self._timeline = timeline
        self._table = table
        self._losses = LossFinder(timeline, FaultIndex(timeline))
        self.shutdown = timeline.shutdown

    def election(self, old: Leadership | None, new: Leadership | None) -> Election | None:
        """The election between two leaderships; None if `old` lasted until the end."""
        loss = noticed = None
        if old is not None:
            end = min(self._timeline.until(old), self.shutdown, new.since if new else self.shutdown)
            outage = self._outage_at(end)
            since = outage[0] if outage and outage[0] >= old.since else end
            if since >= min(self.shutdown, self._timeline.now) and new is None and not self._ended_early(old):
                return None
            noticed = self._losses.first_to_give_up(old, since, new.since if new else self.shutdown)
            loss = self._losses.loss(old, since, end, noticed)
            loss = loss if loss.fault or loss.cause == "crashed" else loss._replace(starved=self._starved(since))
        elif new is not None:
            since = (self._outage_at(new.since) or (new.since,))[0]
        else:
            return None
        until, served = self._end(since, new)
        return Election(
            since=since,
            until=max(since, until),
            old_leader=old.host if old else None,
            new_leader=new.host if new else None,
            epoch=new.epoch if new else None,
            new_op=new.op if new else None,
            group=self._timeline.group,
            cause=loss.cause if loss else "start",
            fault=loss.fault.id if loss and loss.fault else None,
            inferred=bool(loss and loss.inferred),
            loss=loss,
            winner=new,
            noticed=noticed,
            served=served,
            with_majority=account.elections(self._table).within(since, until).spans,
        )

    def _ended_early(self, leadership: Leadership) -> bool:
        return leadership.until is not None and leadership.until < self.shutdown

    def _outage_at(self, time: int) -> tuple[int, int] | None:
        outages = account.outages(self._table)
        count = bisect_right(outages, time, key=lambda outage: outage[0])
        return outages[count - 1] if count and time <= outages[count - 1][1] else None

    def _end(self, since: int, winner: Leadership | None) -> tuple[int, bool]:
        """When the election ended, and whether it ended with a leader that a quorum followed."""
        if winner is None:
            return (self._outage_at(since) or (since, since))[1], False
        until = (self._outage_at(winner.since) or (0, winner.since))[1]
        fell = min(self._timeline.until(winner), self.shutdown)
        return (until, True) if until < fell or until == winner.since else (fell, False)

    def _starved(self, time: int) -> tuple[str, ...]:
        since, voters = time - self._table.run.detection_ns, self._timeline.voters_at(time)
        return tuple(host for host in voters if self._table.when("starved", of=host).sure.touches(since, time))
