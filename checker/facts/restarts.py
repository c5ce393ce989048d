"""Works out how long a restarted server may still be booting, although it has already reported a state.

Many servers log a role first, and then replay their log or load a snapshot. So the first report does not prove that the
boot is over. Such a server has the time for a boot (`boot_s`), not only the time for an election.

    n1            killed   started   LOOKING ....... replays its log ....... FOLLOWING
    time allowed           |<------------------------------ boot_s ------------------------------>|
                           |<------------ head start ------------>|<----- failover deadline ----->|

The rules:

1.  A restarted server is *rejoining* until it first leads, or follows a server that leads.
2.  A guarantee gives it a *head start*, so that the guarantee's own deadline cannot pass before `boot_s` has. Time in
    which a fault affects its host does not use up the head start.
3.  A restarted server without a role is still `booting` while its port refuses connections, provided that this ends
    within `boot_s`. Nobody can count on its vote until then. This only applies if its state is read from a log.
"""

from __future__ import annotations

import re
from bisect import bisect_left, insort
from collections import defaultdict
from typing import Final

from onethrone.checker.facts import clients, servers
from onethrone.checker.facts.conditions import parties
from onethrone.checker.facts.fact import ON_HOSTS, Extent, Fact, Rows, View
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived, last_until
from onethrone.checker.history import Op

_PORT_CLOSED: Final = re.compile(
    "connection refused|econnrefused|couldn't connect to server|cannot connect from the host", re.IGNORECASE
)
"""How the C library, Node.js, curl and our own SSH tunnels say that nothing listens on a port."""


def found_port_closed(op: Op) -> bool:
    """Returns True if a client's op failed because nothing was listening on its server's port."""
    return bool(op.error and _PORT_CLOSED.search(op.error))


def closed_ports(table: Table) -> Rows:
    """Yields `booting` and `absent` for the time in which a restarted server without a role refused connections."""
    if table.run.complete_reports is not False or table.run.replication:
        return
    for host in table.run.ensemble:
        for since, ended_at in lives(table, host):
            until = min(ended_at, table.when("joined", of=host).may.first_from(since))
            refusals = _refusals(table.root)[host]
            closed_at = max(refusals[bisect_left(refusals, since) : bisect_left(refusals, until)], default=since)
            if since < closed_at <= _booted_for(table, host, since, table.run.boot_deadline_ns, "may"):
                extent = Extent.exactly(Intervals([(since, closed_at)]))
                yield Fact("booting", host), extent
                yield Fact("absent", host), extent


@derived
def _refusals(table: Table) -> dict[str | None, list[int]]:
    """Maps each server to the times at which a client found its port closed, in order."""
    times: dict[str | None, list[int]] = defaultdict(list)
    for op in filter(found_port_closed, table.record.clients.unsuccessful):
        insort(times[op.server], op.time)
    return times


@derived
def lives(table: Table, host: str) -> list[Span]:
    """Returns the span from each restart of a host's server until that process ended."""
    absences = [one for one in servers.absences(table, host) if not one.is_first_boot]
    # Without a reported exit, the two lives must touch, so that `head_start` sees no break between them.
    ends = [*(one.since if one.has_exit else one.restarted_at for one in absences), FOREVER]
    return [(one.restarted_at, end) for one, end in zip(absences, ends[1:], strict=True) if one.restarted_at < end]


@derived
def rejoining(table: Table, host: str) -> Intervals:
    """Returns the times from each restart of a server until it led, observed, or followed a server that led."""
    if not lives(table, host):
        return Intervals()
    in_party = parties(table, "recorded").where(lambda led: any(host in party.hosts for party in led))
    observing = table.when("joined", of=host).recorded - table.when("leads", "follows", of=host).recorded
    back = in_party | observing
    return Intervals((since, min(until, back.first_from(since))) for since, until in lives(table, host))


def head_start(table: Table, host: str, starting: Intervals, deadline_ns: int, view: View = "may") -> Intervals:
    """Returns the grace periods after a server's restarts, in which a timer of `deadline_ns` does not run yet.

    A grace period and the deadline add up to `boot_s`, so there is none if the deadline is longer. `starting` has a
    span from each restart until the server first did what the timer waits for, which also ends the grace period.
    `view` selects the part that is certain, or the longest period that is possible.
    """
    length_ns = table.run.boot_deadline_ns - deadline_ns
    if length_ns <= 0:
        return Intervals()
    spans = starting.spans
    if view == "may":
        # A restart without a reported exit leaves no break in `starting`, but the new process has to boot all the same.
        # That restart is a crash, so its head start must not be certain.
        spans = [span for life in lives(table, host) for span in starting.within(*life)]
    return Intervals((since, min(until, _booted_for(table, host, since, length_ns, view))) for since, until in spans)


@derived
def silent(table: Table, host: str) -> Intervals:
    """Returns the times from each restart of a server until it first served any request of a client."""
    return Intervals((since, clients.first_served(table, host, since, until)) for since, until in lives(table, host))


def _booted_for(table: Table, host: str, since: int, length_ns: int, view: View) -> int:
    """Returns when a server that restarted at `since` had had `length_ns` in which no fault slowed down its boot."""
    if view == "may" and (started := last_until(table.by_host("started")[host], since)):
        since = max(since, started.latest)
    return table.when(*ON_HOSTS, of=host).seen(view).after_gaps(since, length_ns)
