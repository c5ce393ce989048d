"""Learns which of the lock service's keys is the candidates' lock (checker/rules.md, "Ownership").

The lock service lists every key that expires, including heartbeats and caches. The rules:

1.  A key is *plausible* if it explains all work before the first fault, and at least the first line of the run.
2.  A plausible key is *confirmed* if it changed hands together with the work: a candidate got it, and started to work
    at once, after another candidate had done the same. One candidate is enough if it announced a new leadership.
    A change right after a rival's restart does not count if the key may be that rival's heartbeat.
3.  A key *shows no owner* if two candidates had the same name in it, as with a constant value, or if its name changed
    under one working candidate, or many of its names outlasted a turn, as with a timestamp. It is never confirmed.
4.  A plausible key that changed hands but is not confirmed is *doubtful*. It proves nothing. But it may be the real
    lock, so it explains all work while anybody holds it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from onethrone.checker.facts.intervals import FOREVER, Intervals, sweep
from onethrone.checker.facts.table import Table, derived
from onethrone.plugins.leases.checker.candidates import lease_of
from onethrone.plugins.leases.checker.leaderships import usual_pace_ns
from onethrone.plugins.leases.checker.run_part import candidates_of
from onethrone.plugins.leases.checker.tenures import LockTenure, first_work, last_work, seen_tenures
from onethrone.plugins.leases.checker.unowned_work import START_NS, disturbed, starts_promptly, unowned_work

SHARED_MIN, SHARED_SHARE = 3, 1 / 3
"""How many of a key's tenures must have had several workers to doubt the key. A bug causes that only now and then."""


class LockKeys(NamedTuple):
    """The keys that may be the lock."""

    likely: list[str]
    """The confirmed keys if there are any, or else the plausible keys. The likeliest comes first."""
    doubtful: list[str]
    """The other keys that changed hands."""
    is_confirmed: bool


@derived
def lock_keys(table: Table) -> LockKeys:
    """Returns the keys that may be the lock. There are none in a history without `locks` ops."""
    plausible, confirmed, doubtful = [], [], []
    for key in _plausible_keys(table):
        handovers = list(_handovers(table, key))
        shows_owner = _shows_owner(table, key)
        if shows_owner:
            plausible.append(key)
        if shows_owner and any(
            old.owner != new.owner and not _may_be_restart(table, old, new) for old, new in handovers
        ):
            confirmed.append(key)
        elif any(winner(table, old) != winner(table, new) for old, new in handovers):
            doubtful.append(key)

    def wins(key: str) -> int:
        return len([tenure for tenure in seen_tenures(table)[key] if winner(table, tenure)])

    likely = sorted(confirmed or plausible, key=wins, reverse=True)
    return LockKeys(likely, [key for key in doubtful if key not in likely], bool(confirmed))


def _plausible_keys(table: Table) -> Iterator[str]:
    """Yields the keys that somebody held before the first fault, and that explain all work until then."""
    reports = table.ops("act")
    if not reports:
        return
    calm_until = min([table.shutdown_at, *(fault.since for fault in table.faults)])
    until = max(calm_until, reports[0].latest + 1)
    for key, tenures in seen_tenures(table).items():
        if not any(workers(table, tenure) for tenure in tenures if tenure.since < until):
            continue
        if all(work.uncertainty for work in unowned_work(table, key, until)):
            yield key


def workers(table: Table, tenure: LockTenure) -> list[str]:
    """Returns the candidates that seem to have worked during a tenure."""
    return [host for host in candidates_of(table.run) if first_work(table, host, tenure.since, tenure.until)]


@derived
def winner(table: Table, tenure: LockTenure) -> str | None:
    """Returns the candidate that seems to have got the key, because it started to work at once, or None."""
    hosts = [host for host in candidates_of(table.run) if starts_promptly(table, tenure, host)]

    def worked_until(host: str) -> int:
        work = last_work(table, host, tenure.since, tenure.until)
        return work.until if work else tenure.since

    return max(hosts, key=worked_until, default=None)


def _handovers(table: Table, key: str) -> Iterator[tuple[LockTenure, LockTenure]]:
    """Yields the consecutive tenures with a winner between which the work changed hands too."""
    won = [(tenure, host) for tenure in seen_tenures(table)[key] if (host := winner(table, tenure))]
    for (old, old_host), (new, host) in pairwise(won):
        if host == old_host:
            is_new_work = _has_op(table, host, "lead", new.since, new.until)
            is_new_work = is_new_work and not _has_op(table, host, "started", old.since, new.until)
        else:
            idle_since = max(old.seen_at, new.since - START_NS - 3 * usual_pace_ns(table))
            is_new_work = first_work(table, host, idle_since, new.since) is None
        if is_new_work:
            yield old, new


def _may_be_restart(table: Table, old: LockTenure, new: LockTenure) -> bool:
    """Returns True if two tenures may be the heartbeats of a candidate before and after a restart, and not locks."""
    if new.seen_at not in _several_keys_held(table):  # the winner would have a heartbeat too
        return False
    since = max(old.seen_at, new.since - max(lease_of(table).duration_ns, table.run.boot_ns))
    others = (other for other in candidates_of(table.run) if other != winner(table, new))
    return any(
        _has_op(table, other, "started", -FOREVER, old.seen_at) and _has_op(table, other, "started", since, new.seen_at)
        for other in others
    )


@derived
def _several_keys_held(table: Table) -> Intervals:
    """Returns when more than one key may have had an owner."""
    held = {key: Intervals((one.since, one.until) for one in tenures) for key, tenures in seen_tenures(table).items()}
    return sweep(held, len).where(lambda count: count > 1)


def _has_op(table: Table, host: str, name: str, since: int, until: int) -> bool:
    """Returns True if a host has an op with this name between two times."""
    ops = table.by_host(name)[host]
    position = bisect_left(ops, since, key=attrgetter("latest"))
    return position < len(ops) and ops[position].earliest <= until


def _shows_owner(table: Table, key: str) -> bool:
    """Returns False if a key's names do not tell its holders apart, or change while the holder stays the same."""
    tenures = seen_tenures(table)[key]
    host_by_name: dict[str | None, str] = {}
    for tenure in tenures:
        hosts = workers(table, tenure)
        host = hosts[0] if len(hosts) == 1 else winner(table, tenure)
        if host and host_by_name.setdefault(tenure.owner, host) != host:
            return False
    if any(_is_rewritten(table, old, new) for old, new in pairwise(tenures)):
        return False
    counts = [_certain_workers(table, tenure) for tenure in tenures]
    shared = sum(count > 1 for count in counts)
    return shared < max(SHARED_MIN, SHARED_SHARE * sum(count > 0 for count in counts))


def _is_rewritten(table: Table, old: LockTenure, new: LockTenure) -> bool:
    """Returns True if a key got a new name under one working candidate, which had no reason to have won it again."""
    hosts = workers(table, old)
    if not new.follows_rival or old.has_expired or len(hosts) != 1 or hosts != workers(table, new):
        return False
    host, near_ns = hosts[0], START_NS + usual_pace_ns(table)
    worked_before = last_work(table, host, new.since - near_ns, new.since)
    if not (worked_before and first_work(table, host, new.seen_at, new.seen_at + near_ns)):
        return False
    may_have_lost = disturbed(table, host).touches(old.lasted - lease_of(table).duration_ns, new.seen_at)
    return not (may_have_lost or _has_op(table, host, "lead", new.since, new.until))


def _certain_workers(table: Table, tenure: LockTenure) -> int:
    """Returns how many candidates worked while a tenure certainly lasted."""
    return sum(first_work(table, host, tenure.seen_at, tenure.lasted) is not None for host in candidates_of(table.run))
