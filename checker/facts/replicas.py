"""Who the primary is, and which replicas could replace it, as facts (docs/checking.md, "Primaries").

The model.  In a run with `replication`, one member at a time is the primary.  It is *lost* while it is offline, does
not lead, or is cut off from enough deciders to depose it.

    primary     it was promoted last.  That holds while it is lost too, until another member takes over
    caught-up   a replica has followed the primary for `settle_s`, with no fault on itself or on that link
    standby     in synchronous mode, a replica has followed the primary lately, and so may be the synchronous one
    diverged    it may hold writes that the new primary lacks, and the settings forbid rewinding it

The rules:

1.  A replica that begins to lead was promoted.  Any other member that leads takes over only from a lost primary, so an
    old primary that returns as one does not.  With a lock, neither does one that has merely not stepped down yet.
2.  What a replica was when the primary was lost, it stays for as long as that lasts.  But a fault on the replica ends
    `caught-up`.  So does the return of a decider that is no store: it may not know the replicas, or find them stale.
3.  Deciders promote the most advanced replica.  So one that they could have chosen has not diverged, unless the old
    primary still led.  Any other member may have, until it follows a primary again.

    n1            leads -----------| killed
    n2            follows -----------|            leads ------>
    primary       n1 -----------------------------| n2 ------->
    n2 caught-up       |--------------------------|
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from onethrone.checker.facts.fact import IMPAIRING, ON_LINKS, Extent, Fact, Rows
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, Intervals, Span, Timeline, sweep, union
from onethrone.checker.facts.servers import is_following
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.replication import Replication

KINDS: Final = ("primary", "caught-up", "standby", "diverged")
POLL_NS: Final = 2_000_000_000
"""By how much polls may misplace a change of role."""


def facts(table: Table) -> Rows:
    """Yields the facts above."""
    if (settings := table.run.replication) is None:
        return
    for since, until, primary in primaries(table):
        if primary:
            yield Fact("primary", primary), Extent.exactly(Intervals([(since, until)]))
            for host in (host for host in table.run.voters if host != primary):
                for kind, times in _as_replica(table, settings, host, primary).items():
                    yield Fact(kind, host), Extent.exactly(times.within(since, until))
                if not settings.rewinds and _may_diverge(table, settings, host, since):
                    span = (since, _rejoined_at(table, host, since))
                    yield Fact("diverged", host), Extent.exactly(Intervals([span]))


@derived
def primaries(table: Table) -> Timeline[str]:
    """Returns the primary at each instant, by rule 1; empty before the first."""
    changes, voters = [(-FOREVER, "")], table.run.voters
    holds_lock = table.run.replication is not None and table.run.replication.holds_lock
    promotions = {time: host for host in voters for time in _promotions(table, host)}
    able = sweep({host: ALWAYS - lost(table, host) for host in voters}, frozenset)
    for time in sorted({*promotions, *able.times}):
        (since, primary), rivals = changes[-1], [(_leads_since(table, host, time), host) for host in able.at(time)]
        heirs = [(began, host) for began, host in rivals if began >= since or not holds_lock]
        if time in promotions:
            changes.append((time, promotions[time]))
        elif heirs and primary not in able.at(time):
            changes.append((time, max(heirs)[1]))
    return Timeline(changes)


def _promotions(table: Table, host: str) -> Iterator[int]:
    follows, assumed, stopped = (table.when(kind, of=host).recorded for kind in ("follows", "assumed", "stopped"))
    for since, until in table.when("leads", of=host).recorded.gaps(-FOREVER, FOREVER):
        started_at = max([since, *(end for _, end in stopped.overlapping(since, until))])
        if until < FOREVER and (follows - assumed).overlapping(started_at, until):
            yield until


def _leads_since(table: Table, host: str, time: int) -> int:
    return table.when("leads", of=host).recorded.overlapping(time, time + 1)[0][0]


@derived
def lost(table: Table, host: str) -> Intervals:
    """Returns when a member is lost, if it is the primary."""
    coordinators = table.run.coordinators
    needed = max(1, min(len(coordinators), table.run.coordinators_needed))
    dropped_links = sweep({other: _bad_link(table, host, other, "drops") for other in coordinators}, len)
    offline = table.when("down", "paused", "stopping", of=host).may
    return (
        (ALWAYS - table.when("leads", of=host).recorded) | offline | dropped_links.where(lambda count: count >= needed)
    )


def _bad_link(table: Table, host: str, other: str, *kinds: str) -> Intervals:
    return union(extent.may for fact, extent in table.rows(*kinds) if {fact.host, fact.peer} == {host, other})


@derived
def _following(table: Table, host: str, primary: str) -> Intervals:
    """A server that answers no poll is assumed to follow, which shows nothing."""
    reported = union(
        following.recorded & leading.recorded
        for leads, leading in table.rows("leads")
        for follows, following in table.rows("follows")
        if (follows.host, leads.host) == (host, primary) and is_following(follows, leads)
    )
    return reported - table.when("assumed", of=host).recorded


@derived
def _as_replica(table: Table, settings: Replication, host: str, primary: str) -> dict[str, Intervals]:
    """When a member is `caught-up` and a `standby`, if the other is the primary."""
    following, away = _following(table, host, primary), lost(table, primary)
    impaired = table.when(*IMPAIRING, of=host).may
    watchers = frozenset(() if settings.holds_lock else table.run.coordinators) - {primary}
    restarts = [span for watcher in watchers for span in table.when("down", "paused", of=watcher).may]
    setbacks = impaired | Intervals((until, until + 1) for _, until in restarts if until < FOREVER)
    hindered = setbacks | _bad_link(table, host, primary, *ON_LINKS)
    caught_up: list[Span] = []
    for since, until in following - hindered:
        if (settled_at := since + round(settings.settle_s * 1e9)) < until:
            kept_until = _while_lost(away, until, 0 if until in hindered else POLL_NS)
            caught_up.append((settled_at, min(kept_until, setbacks.first_from(until))))
    lately = ((since, min(FOREVER, until + table.run.convergence_ns)) for since, until in following)
    standby = [(since, _while_lost(away, until, 0)) for since, until in lately if settings.synchronous]
    return {"caught-up": Intervals(caught_up), "standby": Intervals(standby)}


def _while_lost(away: Intervals, time: int, slack_ns: int) -> int:
    """Applies rule 2 to something that would end at this time."""
    return max([time, *(until for _, until in away.overlapping(time, time + slack_ns + 1))])


def _may_diverge(table: Table, settings: Replication, host: str, promoted_at: int) -> bool:
    """Applies rule 3."""
    before = promoted_at - 1
    if not (old := primaries(table).at(before)):
        return False
    has_bad_link = any(before in _bad_link(table, host, other, *ON_LINKS) for other in _others(table, old))
    could_be_chosen = before in _as_replica(table, settings, host, old)["caught-up"] and not has_bad_link
    is_passed_over = settings.synchronous or host in settings.ineligible
    return not could_be_chosen or is_passed_over or before in table.when("leads", of=old).recorded


def _others(table: Table, host: str) -> Iterator[str]:
    return (other for other in (*table.run.voters, *table.run.coordinators) if other != host)


def _rejoined_at(table: Table, host: str, time: int) -> int:
    """A replica that has diverged may stream for an instant, each time that it tries."""
    for since, until, primary in primaries(table).within(time, FOREVER):
        if primary == host:
            return since
        for start, end in _following(table, host, primary).within(since, until):
            if end - start > POLL_NS:
                return start
    return FOREVER
