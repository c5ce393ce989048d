"""The times that are not held against a candidate (docs/checking.md, "Excuses of a candidate").

The model.  No lease can stop a paused process from acting once more, or survive a store that forgets it.  So a *suspect
time*, such as an overlap, is excused if such causes cover it, up to the tolerance.  The *tail* is the longer of lease
and grace.  A *stall* is a pause, a starved period, or a slow disk or CPU; the last three are as long as their delay.

The rules:

1.  A stall of half a lease or more covers itself, and one grace after it.  More stalls earn no more grace.
2.  Shorter stalls, from one lease before, cover nothing.  They add their lengths to the tolerance, up to half a lease.
3.  A store that loses data covers that time and the tail.  If acts are probed, so does a holder that is down, with a
    boot on top, and so does our shutdown: the service outlives its manager.
4.  Without a store, a faulty link between the two covers itself, a back-off as long, and the bound of `failover`.
5.  A wrong clock of theirs, or of the store, covers as much of itself and the tail as it has gained or lost.
6.  A cut, a refusal, a slow store or a restart of the store excuses nothing.
7.  There are two readings, as for a wait.  The harsh one leaves out what is not verified, a clock that has no
    size, and a stall whose delay and grace are shorter than the suspect time.  The mild one excuses everything near an
    unknown effect; and, if the lease is assumed, whatever begins under an excuse, however short the fault's stall.

Example: the lease and the grace are 15 s.  A is paused from 0 to 25 s, and B takes over at 17 s.

    A acts until 35 s    the overlap from 17 to 35 s is covered             a limit
    A acts until 60 s    20 s of it are not                                 a violation
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from onethrone.checker.facts import starvation
from onethrone.checker.facts.candidates import earliest, lease_of, link
from onethrone.checker.facts.dns import BACKOFF_MAX_NS
from onethrone.checker.facts.fact import ON_LINKS, Extent, Fact, View
from onethrone.checker.facts.forgetting.breaches import store_losses
from onethrone.checker.facts.intervals import FOREVER, NEVER, Intervals, Span, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.leases.leaderships import leaderships
from onethrone.checker.results import Reason, seconds
from onethrone.checker.schema import LeaseTerms, Size

ALLOWANCES = {
    "paused": "a candidate was paused",
    "outlived": "a service outlived the candidate that managed it",
    "store-lost-data": "the lock service lost data",
    "no-store": "the candidates could not reach each other",
    "clock": "a clock was skewed",
    "stalled": "a candidate stalled briefly",
}
"""Each value of `Violation.explained_by`, and a clause for it that follows "after"."""


class Allowance(NamedTuple):
    """What the excuses make of a suspect time."""

    explained_by: str | None
    """A key of `ALLOWANCES`; None if the time is not excused."""
    covered_ns: int
    uncertainty: Reason | None = None
    """Why the two readings differ."""


class Stall(NamedTuple):
    """From `since` to `until`, a host stood still for up to `length_ns` at a time."""

    host: str
    since: int
    until: int
    length_ns: int
    is_starved: bool = False
    is_verified: bool = True

    def explains(self, late_ns: int) -> bool:
        """Whether the host surely stood still throughout, or for this long."""
        is_whole = not self.is_starved and self.length_ns == self.until - self.since
        return self.is_verified and (is_whole or late_ns <= self.length_ns)


class ClockFault(NamedTuple):
    """The clocks of these hosts may have been wrong, however little, from `since` to `until`, in ns."""

    hosts: frozenset[str]
    since: int
    until: int
    size: Size | None
    is_known: bool
    """Whether it is verified, and has a size."""

    def error_ns(self, time: int) -> int:
        """Returns the most that a clock has gained or lost by this time."""
        if self.size is None:
            return FOREVER
        return round(self.size.delay_s * 1e9 + self.size.drift * (min(time, self.until) - self.since))


def assumed_lease(lease: LeaseTerms) -> Reason:
    """Returns the doubt about an accusation that depends on a length of the lease which nobody stated."""
    message = f"the result depends on the lease duration, and {lease.duration_s:g} s is only a guess (set --lease-time)"
    return Reason("lease-assumed", message)


def allowance_for(table: Table, hosts: tuple[str, ...], since: int, until: int) -> Allowance:
    """Judges a suspect time, in ns, of one or two candidates, in both readings."""
    lease, span = lease_of(table), (since, until)
    near = since - lease.tail_ns
    stalls = [one for host in hosts for one in _stalls(table, host) if one.since <= until and near <= one.until]
    long = [one for one in stalls if 2 * one.length_ns >= lease.duration_ns]
    short = [one for one in stalls if one not in long and one.until >= since - lease.duration_ns]
    stalled_ns = max(sum(one.length_ns for one in short if one.host == host) for host in hosts)
    allowed_ns = lease.tolerance_ns + min(stalled_ns, lease.duration_ns // 2)
    needed_ns, clocks = until - since - allowed_ns, clock_faults(table, hosts, near, until)

    def covered(pauses: Sequence[Stall], wrong: Sequence[ClockFault], view: View = "may") -> dict[str, Intervals]:
        by_host = (Intervals((one.since, one.until) for one in pauses if one.host == host) for host in hosts)
        paused = union(_with_grace(own, since, allowed_ns, lease.grace_ns) for own in by_host)
        return _covers(table, _beyond_leases(table, hosts, view), span, paused, wrong)

    mild = covered(long, clocks)
    if (covered_ns := union(mild.values()).length_ns) < needed_ns:
        if table.when("unknown").may.touches(near, until):
            return Allowance(None, covered_ns, Reason("uncertain", "a fault with unknown effects may have been active"))
        if lease.assumed and since in union(
            covered([*long, *(s for s in stalls if not s.is_starved)], clocks).values()
        ):
            return Allowance(None, covered_ns, assumed_lease(lease))
        return Allowance(None, covered_ns)
    sure = [one for one in long if one.explains(needed_ns - lease.grace_ns)]
    harsh = covered(sure, [one for one in clocks if one.is_known], "sure")
    uncertainty = _uncertainty_reason(set(long) - set(sure)) if union(harsh.values()).length_ns < needed_ns else None
    return Allowance(next((name for name, times in mild.items() if times), "stalled"), covered_ns, uncertainty)


def _uncertainty_reason(stalls: Iterable[Stall]) -> Reason:
    for stall in sorted(stalls):
        late = f"{stall.host} was delayed by up to {seconds(stall.length_ns)} s"
        if stall.is_starved:
            return Reason("starved", f"{late} while short of CPU time")
        if stall.is_verified:
            return Reason("uncertain", f"{late} at a time by a slow disk or a throttled CPU")
    return Reason(
        "uncertain", "a fault could explain it, but that fault was never verified or its severity was not recorded"
    )


def _covers(
    table: Table, beyond: dict[str, Intervals], span: Span, paused: Intervals, clocks: Sequence[ClockFault]
) -> dict[str, Intervals]:
    """The part of a suspect time that each excuse covers, in the order of their precedence."""
    lease = lease_of(table)
    covers = {"paused": NEVER} | {name: times.within(*span) for name, times in beyond.items()}
    covers["outlived" if lease.probed else "paused"] |= paused.within(*span)
    wrong = Intervals((one.since, one.until + lease.tail_ns) for one in clocks).within(*span) - union(covers.values())
    return covers | {"clock": wrong.within(span[0], wrong.after(sum(one.error_ns(span[1]) for one in clocks)))}


def _with_grace(pauses: Intervals, since: int, allowed_ns: int, grace_ns: int) -> Intervals:
    """Applies rule 1.  The grace follows the last pause before the suspect time, or else the first one in it."""
    before = pauses.overlapping(since - grace_ns - 1, since + allowed_ns + 1)
    earning = before[-1:] or pauses.overlapping(since, FOREVER)[:1]
    return pauses | Intervals((end, Intervals(pauses.gaps(end, FOREVER)).after(grace_ns)) for _, end in earning)


def _active(table: Table, effect: Extent, view: View) -> Intervals:
    """When an effect excuses.  The harsh reading allows for the steps of a verified fault too."""
    return effect.may if view == "may" else effect.sure | (effect.may & table.when("unanswered").sure)


@derived
def _beyond_leases(table: Table, hosts: tuple[str, ...], view: View) -> dict[str, Intervals]:
    """Applies rules 3 and 4."""
    lease = lease_of(table)
    downs = [(table.shutdown_at, FOREVER)] if lease.probed else []
    for host in hosts if lease.probed else ():
        own = (one.work_reports for one in leaderships(table) if one.host == host)
        held = Intervals(
            (earliest(work_reports[0]), work_reports[-1].latest + lease.duration_ns) for work_reports in own
        )
        downs += [span for span in _active(table, table.when("down", "stopping", of=host), view) if held.touches(*span)]
    apart = NEVER if table.run.voters else _active(table, link(table, hosts[0], hosts[-1], *ON_LINKS), view)
    return {
        "outlived": Intervals((since, until + table.run.boot_ns + lease.tail_ns) for since, until in downs),
        "store-lost-data": Intervals((since, until + lease.tail_ns) for since, until in store_losses(table)),
        "no-store": Intervals(
            (since, until + min(until - since, BACKOFF_MAX_NS) + lease.failover_deadline_ns) for since, until in apart
        ),
    }


@derived
def _stalls(table: Table, host: str) -> list[Stall]:
    paused, periods = table.when("paused", of=host), starvation.periods(table)
    stalls = [
        Stall(host, one.earliest, one.latest, one.delay_ns, is_starved=True) for one in periods if one.host == host
    ]
    verified = {
        span for span in _active(table, paused, "sure") if 2 * (span[1] - span[0]) >= lease_of(table).duration_ns
    }
    for since, until in sorted({*paused.may, *verified}):
        stalls.append(Stall(host, since, until, until - since, is_verified=(since, until) in verified))
    for fault in table.faults:
        delay_ns = round(fault.value.size.delay_s * 1e9) if fault.value.size else 0
        slowed = union(fault.effects.get(Fact(kind, host), Extent()).may for kind in ("disk", "cpu"))
        for since, until in slowed if delay_ns else ():
            stalls.append(Stall(host, since, until, min(delay_ns, until - since), is_verified=bool(fault.started)))
    return stalls


def clock_faults(table: Table, candidates: Sequence[str], since: int, until: int) -> list[ClockFault]:
    """Returns the faults of these candidates' clocks, and of the store's, that touch a span, in ns."""
    hosts = {*candidates, *table.run.voters}
    return [one for one in _clock_faults(table) if one.since <= until and since <= one.until and one.hosts & hosts]


@derived
def _clock_faults(table: Table) -> list[ClockFault]:
    return [
        ClockFault(hosts, fault.since, fault.until, fault.value.size, bool(fault.started and fault.value.size))
        for fault in table.faults
        if (hosts := frozenset(fact.host for fact in fault.effects if fact.kind == "clock"))
    ]
