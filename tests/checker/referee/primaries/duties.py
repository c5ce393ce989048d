"""Says who must have a primary in one moment. It finds the coordinators that can decide by trying all subsets."""

from __future__ import annotations

from functools import lru_cache
from itertools import combinations
from typing import NamedTuple

from tests.checker.referee.primaries.moments import NOBODY, Faults, Hosts, Moment, Run


class Duty(NamedTuple):
    """The members that must agree on a primary. The timer restarts when any field changes."""

    hosts: Hosts
    primary: str
    coordinators: Hosts
    bad_links: frozenset[tuple[str, str]]
    """The links that make this a gray failure."""
    is_read_only: bool


@lru_cache(maxsize=1000)
def deciding(faults: Faults, coordinators: Hosts, needed: int) -> Hosts:
    """The coordinators that are among `needed` running ones that all reach each other."""
    groups = combinations(coordinators - faults.stopped, needed)
    return NOBODY.union(*(group for group in groups if not faults.touches(frozenset(group))))


def spread(faults: Faults, hosts: Hosts, among: Hosts) -> Hosts:
    """`hosts`, and the running hosts in `among` that exchange any packet with them, directly or not."""
    for _ in among:
        hosts |= {host for host in among - faults.stopped if _is_near(faults, host, hosts)}
    return hosts


def _is_near(faults: Faults, host: str, others: Hosts) -> bool:
    return any(not {(host, other), (other, host)} <= faults.drops for other in others)


def reached(faults: Faults, host: str, others: Hosts) -> Hosts:
    return frozenset(other for other in others if faults.talks(host, other))


def reaches_store(run: Run, faults: Faults, host: str) -> bool:
    """The servers of a DCS forward requests to each other."""
    servers = spread(faults, reached(faults, host, run.coordinators - faults.stopped), run.coordinators)
    return 2 * len(servers) > len(run.coordinators)


def may_stay(run: Run, moment: Moment, host: str) -> bool:
    """Whether a primary needs no lock, can renew it, or is covered by failsafe mode."""
    if not run.holds_lock or reaches_store(run, moment.faults, host):
        return True
    registered = [other for other in run.members - moment.offline if reaches_store(run, moment.faults, other)]
    return bool(run.settings.get("failsafe")) and all(moment.faults.talks(host, other) for other in registered)


def is_isolated(run: Run, moment: Moment, host: str) -> bool:
    """Whether the coordinators must replace this member if it is the primary."""
    if not run.holds_lock:
        return bool(
            deciding(moment.faults, run.coordinators - reached(moment.faults, host, run.coordinators), run.needed)
        )
    return not may_stay(run, moment, host) if host in moment.leading else not reaches_store(run, moment.faults, host)


def is_failover_due(run: Run, moment: Moment, backed: Hosts) -> bool:
    primary = moment.primary
    eligible = run.members - run.ineligible - {primary}
    if run.holds_lock and primary in moment.absent - moment.faults.stopped:  # It is booting, and may have the lock.
        return False
    if primary in moment.offline and not eligible:  # Settings that forbid every failover are no excuse.
        return bool(backed)
    candidates = backed & eligible & moment.caught_up
    is_gone = primary in moment.offline or is_isolated(run, moment, primary)
    return is_gone and bool(candidates) and moment.standbys & eligible <= candidates


def duty(run: Run, moment: Moment) -> Duty | None:
    faults, primary = moment.faults, moment.primary
    coordinators = deciding(faults, run.coordinators, run.needed)
    healthy = run.members - moment.offline - moment.diverged
    backed = frozenset(host for host in healthy if deciding(faults, reached(faults, host, coordinators), run.needed))
    if not primary:
        return None
    if is_failover_due(run, moment, backed):
        hosts = backed - {primary}
        running = run.members - moment.offline - {primary}
        contenders = frozenset(host for host in running if _is_near(faults, host, coordinators))
    elif _must_lead(run, moment, healthy, backed):
        informed = {host for host in backed if reached(faults, host, coordinators) == coordinators}
        hosts = reached(faults, primary, healthy) & {primary, *informed, *moment.caught_up}
        contenders = frozenset([primary])
    else:
        return None
    involved = contenders | spread(faults, coordinators, run.coordinators)
    bad_links = frozenset(link for link in faults.drops if involved.issuperset(link))
    return Duty(hosts, primary, coordinators, bad_links, _is_read_only(run, moment, hosts, bool(bad_links)))


def _must_lead(run: Run, moment: Moment, healthy: Hosts, backed: Hosts) -> bool:
    """Whether the primary itself must keep leading, or lead again."""
    primary = moment.primary
    if primary not in moment.leading & healthy:
        return primary in backed and moment.standbys <= backed
    is_failsafe = run.settings.get("failsafe") and reached(moment.faults, primary, healthy) == run.members
    return primary in backed or not run.holds_lock or bool(is_failsafe)


def _is_read_only(run: Run, moment: Moment, hosts: Hosts, is_gray: bool) -> bool:
    required = run.settings.get("replicas_required", 0)
    useless = run.ineligible - {moment.primary} if required and run.settings.get("synchronous") else NOBODY
    waits_for_standby = moment.primary in hosts and moment.standbys - hosts - moment.faults.down
    return bool(len(hosts - useless) <= required or (required and is_gray) or waits_for_standby)


def successors(run: Run, moment: Moment) -> Hosts:
    """The replicas that could commit writes without a primary that is running, leads, and may stay."""
    faults, primary = moment.faults, moment.primary
    if primary not in moment.leading - moment.offline or not may_stay(run, moment, primary):
        return NOBODY
    due = duty(run, moment)
    if is_isolated(run, moment, primary) and not (due and primary in due.hosts):
        return NOBODY
    healthy = run.members - moment.offline - moment.diverged - {primary}
    backed = frozenset(
        host for host in healthy if deciding(faults, reached(faults, host, run.coordinators), run.needed)
    )
    if not moment.standbys - run.ineligible <= backed:
        return NOBODY
    useless = run.ineligible if run.settings.get("synchronous") else NOBODY
    teams = [reached(faults, host, backed) for host in backed - run.ineligible]
    return NOBODY.union(*(team for team in teams if len(team - useless) > run.settings.get("replicas_required", 0)))


def is_met(run: Run, moment: Moment, due: Duty) -> bool:
    """All members of the duty must follow one of them. In a gray failure, any leader that may stay will do."""
    if due.bad_links:
        leaders = [host for host in moment.leading - moment.offline if may_stay(run, moment, host)]
        return any(host in due.hosts or not is_isolated(run, moment, host) for host in leaders)
    return any(
        all(host == leader or moment.follows(host, leader) for host in due.hosts)
        for leader in moment.leading & due.hosts
    )
