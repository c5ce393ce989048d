"""Who can take the lease, and from when (docs/checking.md, "failover").

The rules:

1.  The store *serves* while a healthy majority of it has converged, with nothing gray beside it: a gray store may miss
    the candidates' deadlines.  The store `none` always serves.
2.  A candidate is *gray* if it has a gray clock, disk, CPU or name, or a gray link to the store (without one, to a
    rival), and runs and is not cut off.  It may win or keep the lease, and still fail to act.
3.  A candidate is *able* if no fault impairs it, it is not gray, it uses a member of that majority, and it reaches all
    that it uses.  Whether its process runs does not matter, so a crash loop hides nothing.
4.  After a cut, or an outage of the store, a candidate *backs off* for as long again, as TCP and most clients do.
5.  It is *ready* after that, and after one boot, since many candidates exit when they lose the lease.

    the store is cut off   |--------------|
    the candidate                         |.. back-off ..| ready
"""

from __future__ import annotations

from bisect import bisect_right
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from onethrone.checker.facts.candidates import lease_of
from onethrone.checker.facts.conditions import NOBODY, UNSIZED, Conditions, Hosts, conditions, converged
from onethrone.checker.facts.dns import BACKOFF_MAX_NS
from onethrone.checker.facts.fact import ON_HOSTS, SLOWING, Fact, View
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, Intervals, Timeline, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.schema import RunOp

GRAY_LINKS = ("degraded", "names")


class Access(NamedTuple):
    """The candidates of an instant, if the store serves then.  `store` are the members of its healthy majority."""

    able: Hosts
    gray: Hosts
    store: Hosts


@derived
def access(table: Table, faults: View) -> Timeline[Access]:
    """Applies rules 2 and 3, by one view of the faults."""
    return conditions(table, faults).map(partial(_access, table.run))


def _access(run: RunOp, now: Conditions) -> Access:
    store = now.majority.hosts if now.majority and not now.majority.gray else NOBODY
    return Access(_able(run, now, store), _gray(run, now) - now.stopped, store)


def _peers(now: Conditions, host: str, *kinds: str) -> Hosts:
    links = (fact for fact in now.facts if fact.kind in kinds and host in (fact.host, fact.peer))
    return frozenset(fact.peer if fact.host == host else fact.host for fact in links)


def _gray(run: RunOp, now: Conditions) -> Hosts:
    return frozenset(
        host
        for host in set(run.candidates) - now.hosts("down")
        if host in now.hosts(*SLOWING) or _peers(now, host, *GRAY_LINKS).intersection(now.voters or run.candidates)
        if not now.voters or now.voters - _peers(now, host, "drops")
    )


def _able(run: RunOp, now: Conditions, store: Hosts) -> Hosts:
    def reaches_store(host: str) -> bool:
        uses = run.ensemble[host].uses
        used = store if uses is None else store.intersection(uses)
        return bool(used) and not used & _peers(now, host, "drops")

    healthy = frozenset(run.candidates) - now.hosts(*ON_HOSTS, "stopping", "unknown") - _gray(run, now)
    return frozenset(filter(reaches_store, healthy)) if now.voters else healthy


@derived
def serving(table: Table, faults: View) -> Intervals:
    """Applies rule 1.  Under the faults that may be active, only the roles that surely held count."""
    if not table.run.voters:
        return ALWAYS
    has_majority = access(table, faults).where(attrgetter("store"))
    return has_majority & converged(table, faults, "sure" if faults == "may" else "recorded")


@derived
def possible(table: Table, faults: View) -> Intervals:
    """Returns when the store serves, and a candidate is able."""
    return serving(table, faults) & access(table, faults).where(attrgetter("able"))


@derived
def expected(table: Table) -> Timeline[Hosts]:
    """Returns who would be able, if the store did as well as verified faults allow.

    Something gray in the store explains an outage only if it leaves no majority, or hits the leader.
    """
    leaders = table.timeline(["leads"], "recorded", lambda facts: frozenset(fact.host for fact in facts))
    return conditions(table, "sure").combine(leaders, partial(_expected, table.run))


def _expected(run: RunOp, now: Conditions, leaders: Hosts) -> Hosts:
    ignored = [Fact("clock", host) for host in now.voters]  # it explains only the time that it has gained or lost
    now = now.without([*ignored, *(fact for fact in now.facts if fact.kind in UNSIZED and not now.rules.has_sizes)])
    able, _, store = at_best(run, now)
    return NOBODY if leaders & now.within_reach(store) - store else able


def at_best(run: RunOp, now: Conditions) -> Access:
    """Returns the access that there would be if every server of the store ran, unless a fault keeps it down."""
    now = now.without(Fact(kind, host) for host in now.voters for kind in ("absent", "stopped", "recovering"))
    store = now.majority.hosts if now.majority else NOBODY
    return Access(_able(run, now, store), _gray(run, now), store)


@derived
def backoffs(table: Table, faults: View, host: str) -> Intervals:
    """Applies rule 4.  If there is a store, the cuts of other candidates do not count."""
    near = {host, *(table.run.voters or table.run.candidates)}
    causes = [extent.seen(faults) for fact, extent in table.rows("drops") if {fact.host, fact.peer} <= near]
    causes.append(Intervals(serving(table, faults).gaps(min((op.time for op in table.events[:1]), default=0), FOREVER)))
    disrupted = union(causes)
    return Intervals(
        (healed, healed + min(healed - since, BACKOFF_MAX_NS))
        for cause in causes
        for _, healed in cause
        for since, _ in disrupted.overlapping(healed - 1, healed)
    )


@derived
def _boots(table: Table, faults: View, host: str) -> list[Op]:
    """In the harsh reading, a start earns no time if the process before it could have taken over all its life."""
    starts = table.by_host("started")[host]
    if faults == "may":
        return starts
    due = (serving(table, faults) & access(table, faults).where(lambda now: host in now.able)) - table.when(
        "working"
    ).may
    return [*starts[:1], *(op for previous, op in pairwise(starts) if due.gaps(previous.time, op.time))]


def ready_at(table: Table, faults: View, host: str, since: int) -> int:
    """Applies rule 5 to a candidate that could have the lease from this time on, in ns."""
    retries_at = max([since, *(until for _, until in backoffs(table, faults, host).overlapping(since, since + 1))])
    starts = _boots(table, faults, host)
    position = bisect_right(starts, since, key=attrgetter("latest"))
    last_and_next = [op.latest for op in starts[max(0, position - 1) : position + 1]]
    boots = (
        time + table.run.boot_deadline_ns
        for time in last_and_next
        if time <= retries_at + lease_of(table).failover_deadline_ns
    )
    return max([retries_at, *boots])
