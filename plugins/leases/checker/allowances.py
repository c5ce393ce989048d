"""Decides when a fault explains why a candidate worked for too long (checker/rules.md, "Allowances").

No lease can stop a paused process from working once more, or survive a lock service that forgets it. So a *suspect
period*, such as an overlap of two leaders, is allowed if such causes cover all of it except for the tolerance.

The *tail* is the longer of the lease and `grace_s`. A *stall* is a pause, or a slow disk or CPU. Except for a pause,
the length of a stall is the delay that it causes. A host's late wakeups count as stalls in the best case only.

The rules:

1.  A pause, or another stall of at least half a lease, covers its own time. The one that can have cost the lease also
    covers the work that it interrupted (`plugins.leases.checker.interrupted_work`). The stall of a candidate that was
    only waiting covers nothing: if it began and ended while the older leader was in office, it cannot be why that
    leader went on.
2.  Other stalls cover nothing. Those from one lease before the period on add their lengths to the tolerance, up to
    half a lease. If the user set `grace_s`, or work is observed by a probe, that goes for short pauses too, and
    `grace_s` takes the place of the interrupted work.
3.  If the lock service loses data, the time until one tail after it can last have renewed a lost lease is covered. If
    work is observed by a probe, the service can outlive the candidate that manages it. So the time in which the holder
    is down or booting is covered too, plus the tail, and so is the final shutdown. If the lock service is a primary
    with replicas, the time in which the two candidates may rely on different primaries is covered
    (`plugins.leases.checker.store_failovers`).
4.  Without a lock service, a faulty link between the two candidates covers its own time, a backoff of the same length,
    and the failover deadline.
5.  A candidate's skewed monotonic clock covers as much time as it has gained or lost, within the fault and the tail.
    So does the lock service's clock, but for one tail at most, after which the holder's own clock has told it to stop.
    A candidate's wall clock covers nothing, because the program need not read it.
6.  A partition, a refused request, a slow lock service or a restart of the lock service covers nothing.
7.  As with waits, there is a best and a worst case. The worst case ignores unverified faults, clock faults of unknown
    size, and stalls whose delay and aftermath are shorter than the suspect period. The best case allows everything
    near a fault with unknown effects. If the lease duration is only assumed, it also allows any period that begins
    during an allowance that depends on that duration.

Example: a unit of work takes 0.2 s. A is paused from 0 to 25 s, and B takes over at 17 s.

    A works until 25.2 s    the overlap from 17 to 25.2 s is covered    listed as a limit of leases
    A works until 35 s      9.7 s of the overlap are not covered        a violation
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from onethrone.checker.facts import cpu
from onethrone.checker.facts.fact import ON_LINKS, Extent, Fact, View
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import FOREVER, NEVER, Intervals, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.results import Reason, seconds
from onethrone.checker.model.schema import Size
from onethrone.plugins.leases.checker import interrupted_work
from onethrone.plugins.leases.checker.candidates import earliest, lease_of, link
from onethrone.plugins.leases.checker.leaderships import leaderships
from onethrone.plugins.leases.checker.run_part import BACKOFF_MAX_NS, LeaseTerms
from onethrone.plugins.leases.checker.store_failovers import store_losses, unprotected

ALLOWANCES = {
    "paused": "a candidate was paused",
    "outlived": "a service outlived the candidate that managed it",
    "store-lost-data": "the lock service lost data",
    "store-failover": "the lock service lost the lock in a failover or restart",
    "no-store": "the candidates could not reach each other",
    "clock": "a clock was skewed",
    "stalled": "a candidate stalled briefly",
}
"""Maps each `explained_by` value of an allowed overlap to a clause that explains it in messages."""


class LeaseAllowance(NamedTuple):
    """Whether faults explain a suspect period, and how much of it they cover."""

    explained_by: str | None
    """A key of `ALLOWANCES`, or None if faults do not explain the period."""
    covered_ns: int
    uncertainty: Reason | None = None
    """Why the best and the worst case disagree, or None if they agree."""


class CandidateStall(NamedTuple):
    """A period from `since` to `until`, in ns, in which a host was frozen for up to `length_ns` at a time."""

    host: str
    since: int
    until: int
    length_ns: int
    is_verified: bool = True
    is_pause: bool = False

    def explains(self, late_ns: int) -> bool:
        """Returns True if the stall is verified, and either froze the host throughout or can delay it by `late_ns`."""
        is_whole = self.length_ns == self.until - self.since
        return self.is_verified and (is_whole or late_ns <= self.length_ns)


class WaitingRival(NamedTuple):
    """A period, in ns, in which a candidate did no work, and another was the leader throughout."""

    host: str
    since: int
    until: int

    def contains(self, stall: CandidateStall) -> bool:
        """Returns True if this candidate had the stall, and only within this period."""
        return stall.host == self.host and self.since < stall.since and stall.until < self.until


class ClockSkew(NamedTuple):
    """A fault that may have skewed these hosts' clocks, by any amount, from `since` to `until`, in ns."""

    hosts: frozenset[str]
    since: int
    until: int
    size: Size | None
    is_known: bool
    """Whether the fault was verified and its size is recorded."""
    monotonic: frozenset[str]
    """The candidates whose monotonic clock it skewed too, and not only their wall clock."""
    rate: float | None
    """The clock's seconds per real second, or None if it did not drift or was not measured."""

    def error_ns(self, time: int) -> int:
        """Returns the most that a clock can have gained or lost by `time`, or `FOREVER` if the size is unknown."""
        if self.size is None:
            return FOREVER
        return round(self.size.delay_s * 1e9 + self.size.drift * (min(time, self.until) - self.since))

    def is_unavoidable(self, table: Table, candidates: Iterable[str]) -> bool:
        """Returns True if these candidates cannot do without a clock that it skewed."""
        return not (self.monotonic.isdisjoint(candidates) and self.hosts.isdisjoint(table.run.voters))


class _SuspectPeriod(NamedTuple):
    """A period, in ns, in which one or two candidates should not have worked, with the clocks that may explain it."""

    hosts: tuple[str, ...]
    since: int
    until: int
    clocks: list[ClockSkew]
    has_fixed_grace: bool


def assumed_lease(lease: LeaseTerms) -> Reason:
    """Returns the inconclusive reason for a finding that depends on a lease duration that the user did not state."""
    message = f"the result depends on the lease duration, and {lease.duration_s:g} s is only a guess (set --lease-time)"
    return Reason("lease-assumed", message)


def allowance_for(
    table: Table,
    hosts: tuple[str, ...],
    since: int,
    until: int,
    waited: WaitingRival | None = None,
    *,
    is_last_line: bool = False,
    trusts_wall_clocks: bool = False,
) -> LeaseAllowance:
    """Decides whether faults explain why one or two candidates kept working from `since` to `until`, in ns.

    The result has an `uncertainty` if the answer differs between the best and the worst case.

    Args:
        table: The table of facts.
        hosts: The candidates.
        since: The start of the suspect period.
        until: Its end.
        waited: Stalls within this period explain nothing.
        is_last_line: Whether the period ends with a line instead of proven work. The line may end an unusually long
            unit of work, so a stall is followed by the whole of `grace_s`.
        trusts_wall_clocks: Whether to answer for a program that measures its lease with the wall clock.
    """
    lease = lease_of(table)
    near = since - lease.tail_ns
    stalls = _stalls_around(table, hosts, since, until, waited)
    clocks = clock_faults(table, hosts, near, until)
    if trusts_wall_clocks:
        clocks = [clock._replace(monotonic=clock.hosts) for clock in clocks]
    clocks = [clock for clock in clocks if clock.is_unavoidable(table, hosts)]
    suspect = _SuspectPeriod(hosts, since, until, clocks, lease.has_fixed_grace or is_last_line)
    allowance, delays = _allowance_given(table, suspect, stalls), cpu.delays(table, hosts, near, until)
    if allowance.explained_by or allowance.uncertainty or not delays:
        return allowance
    stalls += [CandidateStall(delay.host, delay.earliest, delay.latest, delay.longest_ns) for delay in delays]
    with_delays = _allowance_given(table, suspect, stalls)
    if with_delays.explained_by:
        return with_delays._replace(uncertainty=cpu.shortage(table, frozenset(hosts), near, until).reason)
    return allowance


def pauses_before(
    table: Table, hosts: tuple[str, ...], since: int, waited: WaitingRival | None
) -> list[CandidateStall]:
    """Returns the pauses that may have cost a candidate its lease, so that an overlap began at `since`, in ns.

    If there was a fault of another type too, a pause only counts if it is enough by itself: it lasted a whole lease, or
    it is long and the rival took over during it.
    """
    lease = lease_of(table)
    near = since - lease.tail_ns
    only_pauses = all(
        fact.kind == "paused"
        for fault in table.faults
        if fault.since <= since and near <= fault.until
        for fact in fault.effects
    )
    stalls = _stalls_around(table, hosts, since, since, waited)

    def is_enough(pause: CandidateStall) -> bool:
        return pause.length_ns >= lease.duration_ns or (_is_long(table, pause.length_ns) and since <= pause.until)

    return [stall for stall in stalls if stall.is_pause and (only_pauses or is_enough(stall))]


def _stalls_around(
    table: Table, hosts: tuple[str, ...], since: int, until: int, waited: WaitingRival | None
) -> list[CandidateStall]:
    """Returns the candidates' stalls from one tail before `since` to `until`, in ns, except those within `waited`."""
    near = since - lease_of(table).tail_ns
    stalls = [stall for host in hosts for stall in _stalls(table, host) if stall.since <= until and near <= stall.until]
    return [stall for stall in stalls if not (waited and waited.contains(stall))]


def _is_long(table: Table, stall_ns: int) -> bool:
    """Returns True if a stall of this length can cost a lease that is renewed in good time."""
    return 2 * stall_ns >= lease_of(table).duration_ns


def _allowance_given(table: Table, suspect: _SuspectPeriod, stalls: list[CandidateStall]) -> LeaseAllowance:
    """Implements `allowance_for`, given the candidates' stalls around the suspect period."""
    hosts, since, until, clocks, has_fixed_grace = suspect
    lease = lease_of(table)
    exact = [] if has_fixed_grace else [stall for stall in stalls if stall.is_pause]
    long = [stall for stall in stalls if stall in exact or _is_long(table, stall.length_ns)]
    short = [stall for stall in stalls if stall not in long and stall.until >= since - lease.duration_ns]
    stalled_ns = max(sum(stall.length_ns for stall in short if stall.host == host) for host in hosts)
    allowed_ns = lease.tolerance_ns + min(stalled_ns, lease.duration_ns // 2)
    needed_ns = until - since - allowed_ns

    def with_aftermath(host: str, pauses: Intervals) -> Intervals:
        """Returns a host's long stalls, and the time for which it may keep working after them."""
        # Only one stall can have cost the lease: the last around the start of the period, or else the first in it.
        before = pauses.overlapping(since - lease.grace_ns - 1, since + allowed_ns + 1)
        causes = before[-1:] or pauses.overlapping(since, FOREVER)[:1]
        if not causes:
            return pauses
        resumed = causes[0][1]
        if has_fixed_grace:
            ended = pauses.after_gaps(resumed, lease.grace_ns)
        else:
            ended = interrupted_work.finished_at(table, host, causes[0], pauses, until)
        return pauses | Intervals([(resumed, ended)])

    def covered(
        pauses: Sequence[CandidateStall], skews: Sequence[ClockSkew], view: View = "may"
    ) -> dict[str, Intervals]:
        """Returns the part of the period that each allowance covers, given these stalls and skewed clocks."""
        paused = union(
            with_aftermath(host, Intervals((pause.since, pause.until) for pause in pauses if pause.host == host))
            for host in hosts
        )
        return _covers(table, suspect, _beyond_leases(table, hosts, view), paused, skews)

    best_case = covered(long, clocks)
    covered_ns = union(best_case.values()).length_ns
    if covered_ns < needed_ns:
        if table.when("unknown").may.touches(since - lease.tail_ns, until):
            reason = Reason("uncertain", "a fault with unknown effects may have been active")
            return LeaseAllowance(None, covered_ns, reason)
        # The real lease may be shorter than the assumed one, so any stall may have been long enough.
        inexact = [stall for stall in stalls if stall not in exact]
        if lease.assumed and since in union(covered(inexact, clocks).values()):
            return LeaseAllowance(None, covered_ns, assumed_lease(lease))
        return LeaseAllowance(None, covered_ns)
    grace_ns = lease.grace_ns if has_fixed_grace else interrupted_work.unit_ns(table)
    certain = [stall for stall in long if stall.explains(needed_ns - grace_ns)]
    worst_case = covered(certain, [clock for clock in clocks if clock.is_known], "sure")
    uncertainty = None
    if union(worst_case.values()).length_ns < needed_ns:
        uncertainty = uncertainty_reason(set(long) - set(certain))
    explained_by = next((name for name, times in best_case.items() if times), "stalled")
    return LeaseAllowance(explained_by, covered_ns, uncertainty)


def uncertainty_reason(stalls: Iterable[CandidateStall]) -> Reason:
    """Returns the reason why an allowance is uncertain, given the stalls that count only in the best case."""
    for stall in sorted(stalls):
        late = f"{stall.host} was delayed by up to {seconds(stall.length_ns)} s"
        if stall.is_verified:
            return Reason("uncertain", f"{late} at a time by a slow disk or a throttled CPU")
    return Reason(
        "uncertain", "a fault could explain it, but it is unclear whether that fault was active or how severe it was"
    )


def _covers(
    table: Table, suspect: _SuspectPeriod, beyond: dict[str, Intervals], paused: Intervals, clocks: Sequence[ClockSkew]
) -> dict[str, Intervals]:
    """Returns the part of a suspect period that each key of `ALLOWANCES` covers, in order of precedence.

    `beyond` comes from `_beyond_leases`, and `paused` has the long stalls with their aftermath.
    """
    lease, span = lease_of(table), (suspect.since, suspect.until)
    covers = {"paused": NEVER} | {name: times.within(*span) for name, times in beyond.items()}
    covers["outlived" if lease.probed else "paused"] |= paused.within(*span)
    skewed = Intervals((clock.since, clock.until + lease.tail_ns) for clock in clocks).within(*span)
    uncovered = skewed - union(covers.values())
    error_ns = sum(clock.error_ns(suspect.until) for clock in clocks)
    if all(clock.monotonic.isdisjoint(suspect.hosts) for clock in clocks):
        error_ns = min(error_ns, lease.tail_ns)
    return covers | {"clock": uncovered.within(span[0], uncovered.after(error_ns))}


def _active(table: Table, effect: Extent, view: View) -> Intervals:
    """Returns when a fault's effect counts toward an allowance: whenever it is possible ("may"), or certain ("sure").

    "sure" includes the time in which a verified fault was being started or stopped.
    """
    return effect.may if view == "may" else effect.sure | (effect.may & table.when("unanswered").sure)


@derived
def _beyond_leases(table: Table, hosts: tuple[str, ...], view: View) -> dict[str, Intervals]:
    """Returns the times covered by the causes that no lease can protect against, by key of `ALLOWANCES`.

    These are a service that outlives its candidate, a lock service that loses data or fails over, and, without a lock
    service, candidates that cannot reach each other.
    """
    lease = lease_of(table)
    downs = []
    if lease.probed:
        downs.append((table.shutdown_at, FOREVER))
        for host in hosts:
            own = (leadership.work_reports for leadership in leaderships(table) if leadership.host == host)
            held = Intervals((earliest(reports[0]), reports[-1].latest + lease.duration_ns) for reports in own)
            down = _active(table, table.when("down", "stopping", of=host), view)
            downs += [(since, _booted_at(table, host, until)) for since, until in down if held.touches(since, until)]
    apart = NEVER if table.run.voters else _active(table, link(table, hosts[0], hosts[-1], *ON_LINKS), view)
    return {
        "outlived": Intervals((since, until + lease.tail_ns) for since, until in downs),
        "store-lost-data": Intervals(
            (since, _last_renewal_at(table, since, until) + lease.tail_ns) for since, until in store_losses(table)
        ),
        "store-failover": unprotected(table, hosts[0], hosts[-1]),
        "no-store": Intervals(
            (since, until + min(until - since, BACKOFF_MAX_NS) + lease.failover_deadline_ns) for since, until in apart
        ),
    }


def _booted_at(table: Table, host: str, restarted: int) -> int:
    """Returns by when a restarted candidate had booted: after `boot_s`, or when it was first seen to compete, in ns."""
    lines = table.by_host("want", "lead")[host]
    competes_at = next((op.latest for op in lines if earliest(op) >= restarted), FOREVER)
    return min(restarted + table.run.boot_ns, competes_at)


def _last_renewal_at(table: Table, since: int, until: int) -> int:
    """Returns when a lease can last have been renewed, if the lock service lost it between two times, in ns.

    A single server renews nothing while it is down, and has forgotten the lease when it is back.
    """
    if len(table.run.voters) != 1:
        return until
    downs = table.when("down", of=table.run.voters[0]).sure.within(since, until)
    return max((down_at for down_at, _ in downs), default=until)


@derived
def _stalls(table: Table, host: str) -> list[CandidateStall]:
    """Returns all of a host's stalls: pauses, and slow disk or CPU faults."""
    paused, stalls, is_exact = table.when("paused", of=host), [], not lease_of(table).has_fixed_grace
    verified = {span for span in _active(table, paused, "sure") if _is_long(table, span[1] - span[0]) or is_exact}
    for since, until in sorted({*paused.may, *verified}):
        stalls.append(CandidateStall(host, since, until, until - since, (since, until) in verified, is_pause=True))
    for fault in table.faults:
        delay_ns = round(fault.value.size.delay_s * 1e9) if fault.value.size else 0
        if not delay_ns:
            continue
        slowed = union(fault.effects.get(Fact(kind, host), Extent()).may for kind in ("disk", "cpu"))
        for since, until in slowed:
            stalls.append(
                CandidateStall(host, since, until, min(delay_ns, until - since), is_verified=bool(fault.started))
            )
    return stalls


def clock_faults(table: Table, candidates: Sequence[str], since: int, until: int) -> list[ClockSkew]:
    """Returns the clock faults on these candidates or on the lock service that touch a span, in ns."""
    hosts = {*candidates, *table.run.voters}
    return [skew for skew in _clock_faults(table) if skew.since <= until and since <= skew.until and skew.hosts & hosts]


@derived
def _clock_faults(table: Table) -> list[ClockSkew]:
    """Returns every fault in the run that affects a clock."""
    return [
        _clock_skew(table, fault, hosts)
        for fault in table.faults
        if (hosts := frozenset(fact.host for fact in fault.effects if fact.kind == "clock"))
    ]


def _clock_skew(table: Table, fault: RecordedFault, hosts: frozenset[str]) -> ClockSkew:
    size, evidence = fault.value.size, (fault.started.value.evidence if fault.started else None) or {}
    readings = {host: own for host, own in evidence.items() if isinstance(own, dict)}
    candidates = hosts.difference(table.run.voters)
    monotonic = frozenset(host for host in candidates if readings.get(host, {}).get("mode") == "monotonic")
    rates = [own["rate"] for own in readings.values() if isinstance(own.get("rate"), int | float)]
    # The size is exact, but only the measured rate tells a slow clock from a fast one.
    rate = round(1 + (size.drift if rates[0] > 1 else -size.drift), 3) if rates and size and size.drift else None
    return ClockSkew(hosts, fault.since, fault.until, size, bool(fault.started and size), monotonic, rate)


def wall_clock_faults(table: Table) -> int:
    """Returns the number of verified clock faults on candidates, or 0 if any of them skewed a monotonic clock."""
    on_candidates = [skew for skew in _clock_faults(table) if skew.is_known and skew.hosts.difference(table.run.voters)]
    return 0 if any(skew.monotonic for skew in on_candidates) else len(on_candidates)
