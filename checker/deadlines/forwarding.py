"""Decides when a single member must accept writes (checker/rules.md, "availability").

If followers forwarded writes to the leader before the first fault, then every member must accept writes again once the
faults are healed. The `availability` guarantee checks this, and `checker.deadlines` compares the gaps:

    writes through n2   ok  ok  ok  ok  ok  ok  ok  ok  ok  ok  ok  ok
    writes through n1   ok | killed |   x     x       x       x     ok
    gap                                 |<------------------->|

The rules:

1.  Voters and non-voters are separate roles. A member must accept writes if a follower in its present role did so
    before the first fault. A member that only refused writes at that time, or has never served a client, need not.
2.  A gap lasts from its first failed write to its last, if most writes through some other server succeed meanwhile.
3.  A member whose writes were still failing when the run ended makes the run inconclusive, even within the deadline.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from operator import attrgetter
from typing import Final

from onethrone.checker.analysis import recovery
from onethrone.checker.deadlines.members import MemberGap
from onethrone.checker.facts import writes
from onethrone.checker.facts.fact import View
from onethrone.checker.facts.intervals import ALWAYS, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.results import Reason

RETRY_NS: Final = 10_000_000_000
"""The longest pause between two writes through a failing member. Our writers back off for up to 8 s."""


@dataclass(frozen=True)
class ForwardingGap(MemberGap):
    """Consecutive `failures` of writes through one member between two faults."""

    idle_reason = Reason("few-tries", "clients did not keep writing through it")
    failures: list[writes.Attempt] = field(compare=False)

    def due(self, table: Table, view: View) -> Intervals:
        """Returns when the member certainly or possibly had to accept writes."""
        return _due(table, self.host, view)

    def requests(self, table: Table) -> list[Span]:
        """Returns when each failed write was sent and when it ended."""
        return [(one.invoke.time, _ended_at(table, one)) for one in self.failures]

    def pauses(self, table: Table, counted: Intervals) -> Intervals:
        """Returns the pauses between two writes that are longer than `RETRY_NS`."""
        requests = (span for span in self.requests(table) if span[0] in counted)
        pauses = ((ended_at, sent_at) for (_, ended_at), (sent_at, _) in pairwise(requests))
        return Intervals((since, until) for since, until in pauses if until - since > RETRY_NS)


@derived
def required(table: Table, host: str, before: writes.BeforeFaults, view: View = "sure") -> Intervals:
    """Returns the times at which a member had to accept writes, because it had rejoined and all faults were healed.

    There are none unless members of its kind forwarded writes `before` the faults, and it did not refuse them then.
    """
    if host in before.refusing:
        return Intervals()
    voting = table.when("voter", of=host).sure
    times = voting if before.voters_forward else Intervals()
    if before.others_forward:
        times |= ALWAYS - table.when("voter", "undecided", of=host).may
    if not times:
        return times
    return (times & recovery.serving(table, host, view)) - table.when("changing").may


@derived
def _due(table: Table, host: str, view: View) -> Intervals:
    """Returns the `required` times at which some server had acknowledged a write within half the deadline."""
    pause_ns = recovery.deadline_ns(table.run) // 2
    working = Intervals((since, until + pause_ns) for since, until in writes.served(table))
    return required(table, host, writes.before_faults(table), view) & working


@derived
def gaps(table: Table) -> list[ForwardingGap]:
    """Returns each series of writes that failed through one member after faults were healed, while others took writes.

    The list is empty if followers did not forward writes to the leader before the first fault.
    """
    before, deadline_ns = writes.before_faults(table), recovery.deadline_ns(table.run)
    if not (before.voters_forward or before.others_forward):
        return []
    found = []
    for host in (host for host in table.run.ensemble if recovery.has_served(table, host)):
        label = f"without a write through {host}"
        for span in recovery.healed(table, "may"):
            for failures in _series_of_failures(table, host, _due(table, host, "may").within(*span)):
                since, until = failures[0].invoke.time, _ended_at(table, failures[-1])
                if _others_accept_writes(table, host, since - deadline_ns // 2, until):
                    found.append(ForwardingGap(frozenset([host]), since, until, deadline_ns, failures, label=label))
    return found


def _series_of_failures(table: Table, host: str, due: Intervals) -> Iterator[list[writes.Attempt]]:
    """Yields each series of writes through `host` that failed while `due`, with no success in between."""
    if not due & writes.failed_through(table).get(host, Intervals()):
        return
    attempts = [one for one in _attempts(table, due.spans[0][0], due.spans[-1][1]) if one.invoke.server == host]
    for is_ok, series in groupby(attempts, key=attrgetter("is_ok")):
        if not is_ok and (failures := [one for one in series if one.invoke.time in due]):
            yield failures


def _attempts(table: Table, since: int, until: int) -> list[writes.Attempt]:
    """Returns the attempts to write that began between two times and have an answer."""
    return [one for one in writes.attempts(table, since, until) if one.answer]


def _others_accept_writes(table: Table, host: str, since: int, until: int) -> bool:
    """Returns True if most writes through some other server succeeded between two times.

    Otherwise the whole cluster is in trouble, and `host` is not to blame.
    """
    others = [one for one in _attempts(table, since, until) if one.invoke.server != host]
    tried = Counter(one.invoke.server for one in others)
    accepted = Counter(one.invoke.server for one in others if one.is_ok)
    return any(2 * count > tried[server] for server, count in accepted.items())


def _ended_at(table: Table, failure: writes.Attempt) -> int:
    """Returns when a failed write ended, but at the latest after the clients' timeout, since a client may stall."""
    answer = failure.answer or failure.invoke
    return min(answer.time, failure.invoke.time + table.run.client_timeout_ns) + 1


def unfinished(table: Table) -> Iterator[ForwardingGap]:
    """Yields the series of failed writes of each member that was still failing them when the clients stopped writing.

    A member that accepted any write after the last fault was healed is left out.
    """
    last_write_at = max((until - 1 for _, until in writes.served(table)), default=0)
    for gap in gaps(table):
        (first, answer), last = gap.failures[0], gap.failures[-1].invoke
        if answer and answer.time >= last_write_at:  # stopping the clients aborts the writes that are in progress
            continue
        if table.run.workload and len(gap.failures) == 1:  # a client that writes rarely finds its connection dead
            continue
        is_final = first.time >= recovery.healed(table, "may").spans[-1][0] and last_write_at - last.time < RETRY_NS
        if is_final and not _has_recovered(table, gap.host):
            yield gap


def _has_recovered(table: Table, host: str) -> bool:
    """Returns True if a write through `host` succeeded after the last fault was healed."""
    healed_at = recovery.healed(table, "may").spans[-1][0]
    return any(op.server == host and op.time >= healed_at for op in writes.acknowledgements(table))
