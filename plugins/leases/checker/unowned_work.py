"""Finds the work that one key does not explain, supposing that it is the lock (checker/rules.md, "Ownership").

Owners are anonymous, so the work itself shows whose a tenure is. The rules, for each tenure in order:

1.  A candidate *claims* a tenure if it worked in it, and none of its earlier tenures or allowances explains that work.
    A tenure that nobody claims may be anybody's, and so may an unseen one.
2.  A tenure lets its owner work until a *deadline*. After the owner's own release, that is the tenure's end. After an
    expiry, a line may be `LINE_DELAY_NS` late. After any other end, the owner may not know, and has its lease.
3.  Work after a candidate's latest deadline is unowned, unless `plugins.leases.checker.allowances` explains it.
4.  If several candidates claim a tenure, some work is unowned whichever of them is the owner. The candidates other than
    the evident owner are blamed.

    tenures    |------- a -------|      |------- b -------|
    n2 works     | | | | | | | |    |                            after its release: unowned
    n3 works                              | | | | | | | |
    n4 works                                    |                in a tenure that n3 claims too: unowned
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from onethrone.checker.facts import cpu
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.results import Reason
from onethrone.plugins.leases.checker.allowances import allowance_for, assumed_lease
from onethrone.plugins.leases.checker.candidates import lease_of, session_lock_answers
from onethrone.plugins.leases.checker.leaderships import LINE_DELAY_NS, usual_pace_ns
from onethrone.plugins.leases.checker.run_part import candidates_of
from onethrone.plugins.leases.checker.store_failovers import store_losses
from onethrone.plugins.leases.checker.tenures import LockTenure, WorkProof, all_tenures, first_work, last_work
from onethrone.plugins.leases.checker.turns import faults_on

START_NS = 1_000_000_000
"""A winner prints its first ACT line within this time and one unit of work after it has got the lock."""


class RightToWork(NamedTuple):
    """Until when, in ns, a candidate may work because of a tenure."""

    deadline: int
    tenure: LockTenure
    is_by_lease: bool = False
    """Whether the deadline depends on the lease duration."""


class UnownedWork(NamedTuple):
    """The first and last work of a candidate in a period in which it had no right to work."""

    host: str
    first: WorkProof
    last: WorkProof
    lost: LockTenure
    """The last tenure before that work that may have been the candidate's."""
    uncertainty: Reason | None
    """Why a fault may explain the work after all."""
    during: LockTenure | None = None
    """The latest tenure that had begun by then."""
    owner: str | None = None
    """The candidate that evidently owned `during`."""


def unowned_work(
    table: Table, key: str, until: int = FOREVER, *, shows_owner: bool = True, knows_each_end: bool = False
) -> Iterator[UnownedWork]:
    """Yields the work before `until` that a key does not explain, tenure by tenure.

    Unless the key `shows_owner`, each of its tenures may belong to several candidates. With `knows_each_end`, an
    owner is not given its lease after the end of a tenure, so the work that is yielded proves nothing.
    """
    hosts, tenures = candidates_of(table.run), all_tenures(table, key)
    rights = {host: _right(table, tenures[0], host) for host in hosts}
    lost = dict.fromkeys(hosts, tenures[0])
    for tenure, following in pairwise(tenures[1:]):
        if tenure.since >= until:
            return
        end = min(following.since, until)
        granted = {host: _right(table, tenure, host) for host in hosts}
        if knows_each_end:
            granted = dict.fromkeys(hosts, RightToWork(tenure.until + LINE_DELAY_NS, tenure))
        claims = {}
        if shows_owner and tenure.owner is not None:
            claims = _claims(table, rights, granted, end)
        owner = _evident_owner(table, tenure, claims)
        for host in hosts:
            # The evident owner is only a guess, so a candidate that is blamed here gets the tenure's rights too.
            if (host in claims or not claims) and granted[host].deadline >= rights[host].deadline:
                rights[host] = granted[host]
            if host in claims and host != owner:
                yield claims[host]._replace(lost=lost[host], during=tenure, owner=owner)
                continue
            if host == owner or not claims:
                lost[host] = tenure
            if work := _unexcused(table, host, rights[host], tenure.since, end):
                yield work._replace(during=tenure, owner=owner)


def _claims(
    table: Table, rights: dict[str, RightToWork], granted: dict[str, RightToWork], until: int
) -> dict[str, UnownedWork]:
    """Returns each candidate's work before `until` that the `granted` right would explain, and its old one does not."""
    claims = {}
    for host, right in granted.items():
        work = _unexcused(table, host, rights[host], right.tenure.since, min(until, right.deadline))
        if work and not work.uncertainty:
            claims[host] = work
    return claims


def _unexcused(table: Table, host: str, right: RightToWork, since: int, until: int) -> UnownedWork | None:
    """Returns a candidate's work between two times that neither its right nor a fault certainly explains, or None."""
    lease, last = lease_of(table), last_work(table, host, since, until)
    if last is None or last.since <= right.deadline:
        return None
    first = first_work(table, host, max(since, right.deadline), until) or last
    if lease.tolerance_ns and last.since - first.since <= lease.tolerance_ns:
        return None
    uncertainty = assumed_lease(lease) if lease.assumed and right.is_by_lease else None
    # Most work is far from any fault, and looking up the allowances takes time in proportion to the faults.
    if lease.probed or disturbed(table, host).touches(right.deadline - 2 * lease.tail_ns, last.until):
        allowance = allowance_for(table, (host,), right.deadline, last.since, is_last_line=True)
        if allowance.explained_by and not allowance.uncertainty:
            return None
        uncertainty = allowance.uncertainty or uncertainty
    return UnownedWork(host, first, last, right.tenure, uncertainty)


def _right(table: Table, tenure: LockTenure, host: str) -> RightToWork:
    """Returns until when a candidate may work if a tenure is its own."""
    lease, until = lease_of(table), tenure.until
    if is_released_by(table, tenure, host):
        return RightToWork(until, tenure)
    if tenure.has_expired:
        return RightToWork(until + LINE_DELAY_NS, tenure)
    if tenure.owner is None and not disturbed(table, host).touches(max(tenure.since, until - lease.tail_ns), until):
        return RightToWork(until + LINE_DELAY_NS, tenure)
    renewed_by = until
    if lease.expires and (isolations := table.when("isolated", of=host).sure.overlapping(tenure.lasted, until + 1)):
        renewed_by = min(since if until <= healed else until for since, healed in isolations)
    return RightToWork(max(until, renewed_by + lease.tail_ns) + LINE_DELAY_NS, tenure, is_by_lease=True)


def is_released_by(table: Table, tenure: LockTenure, host: str) -> bool:
    """Returns True if a tenure ended early, and a request of this candidate is the only one that can have ended it."""
    ended = tenure.ended
    if ended is None or tenure.has_expired or ended.value.is_sampled or set(ended.value.replies_to) != {host}:
        return False
    # A lock that ends with its connection is gone before the reply to the candidate's next attempt to connect.
    lease = lease_of(table)
    may_end_with_connection = not lease.expires or session_lock_answers(table) or lease.store.startswith("postgres")
    faults = disturbed(table, host) if may_end_with_connection else store_losses(table)
    return not faults.touches(tenure.lasted - lease.duration_ns, tenure.until)


def _evident_owner(table: Table, tenure: LockTenure, claims: dict[str, UnownedWork]) -> str | None:
    """Returns the claimant that started to work when the tenure began, or else the one that worked last."""

    def evidence(host: str) -> tuple[bool, int]:
        was_working = last_work(table, host, tenure.since - lease_of(table).pace_ns, tenure.since)
        return starts_promptly(table, tenure, host) and not was_working, claims[host].last.until

    return max(claims, key=evidence, default=None)


def starts_promptly(table: Table, tenure: LockTenure, host: str) -> bool:
    """Returns True if a candidate worked at the beginning of a tenure."""
    until = min(tenure.until, tenure.seen_at + START_NS + usual_pace_ns(table))
    return first_work(table, host, tenure.since, until) is not None


@derived
def disturbed(table: Table, host: str) -> Intervals:
    """Returns when a fault or a late wakeup may have affected this candidate or the lock service."""
    hosts = {host, *table.run.voters}
    delays = Intervals((delay.earliest, delay.latest) for delay in cpu.delays(table, hosts))
    without_effects = Intervals(
        (fault.since, fault.until)
        for fault in table.faults
        if not fault.effects and hosts.intersection(fault.value.targets or fault.value.hosts or hosts)
    )
    return faults_on(table, host) | without_effects | delays | store_losses(table) | table.when("unknown").may
