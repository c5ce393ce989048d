"""What candidates for a lease did, and what happened to their store, as facts (docs/checking.md, "Leases").

    acts         the candidate acts: when its line appears, while its probe runs, and throughout its folded acts
    cut-off      packets are dropped between it and each server of the store, in at least one direction
    loses-data   the store may forget who holds the lease: it is `volatile`, and one of its servers is down

The work behind a line may be much older than the line.  A proof that a candidate acted late uses `earliest`.
"""

from __future__ import annotations

from functools import reduce
from operator import and_

from onethrone.checker.facts.fact import Extent, Fact, Rows
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.schema import LeaseTerms, Want, WorkReport


def lease_of(table: Table) -> LeaseTerms:
    """Returns the terms of a run that has a lease."""
    assert table.run.lease is not None
    return table.run.lease


def earliest(op: Op) -> int:
    """Returns the earliest time, in ns, of an op of a candidate.  An `act` or a `want` has a window."""
    window_ns: int = op.value.window_ns if isinstance(op.value, WorkReport | Want) else 0
    return op.earliest - window_ns


def link(table: Table, one: str, other: str, *kinds: str) -> Extent:
    """Returns when an effect of these kinds is on the link between two hosts, in either direction."""
    return Extent.union([extent for fact, extent in table.rows(*kinds) if {fact.host, fact.peer} == {one, other}])


def facts(table: Table) -> Rows:
    """Yields the facts above."""
    if (lease := table.run.lease) is None:
        return
    for host in table.run.candidates:
        yield Fact("working", host), _working(table.by_host("act")[host], lease.probed)
        dropped_links = [link(table, host, server, "drops") for server in table.run.voters]
        yield Fact("isolated", host), Extent(*(reduce(and_, views) for views in zip(*dropped_links, strict=True)))
    for server in table.run.voters if lease.volatile else ():
        exits = (span for span in table.when("stopped", of=server).may if span[0] > -FOREVER)
        early = Intervals(span for span in exits if _stopped_at(table, server, span[0]) < table.shutdown_at)
        yield Fact("loses-data"), Extent(may=early | table.when("down", of=server).may)


def _stopped_at(table: Table, server: str, since: int) -> int:
    return table.when("stopped", of=server).recorded.first_from(since)


def _working(work_reports: list[Op], is_probed: bool) -> Extent:
    sure, may, recorded = [], [], []
    for previous, report in zip(work_reports[:1] + work_reports, work_reports, strict=False):
        first = previous if report.value.folded else report
        window_ns = first.value.window_ns if is_probed else 0
        sure.append((first.latest, report.earliest + 1))
        may.append((min(first.earliest - window_ns, report.earliest), report.latest + 1))
        recorded.append((min(first.time - window_ns, report.time), report.time + 1))
    return Extent(Intervals(sure), Intervals(may), Intervals(recorded))
