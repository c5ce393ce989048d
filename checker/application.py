"""Decides when the application's client must be able to write (docs/checking.md, "availability").

The application's client does not talk to a fixed server. It writes `via` a proxy, or asks the coordinators for the
primary. Its *route* consists of the proxy and the services that the proxy uses, or else of the coordinators.
The `availability` guarantee checks this client, and `checker.waits` measures its waits:

    required    while the servers accept writes, and no fault or exit affects the route or its links to the primary
    satisfied   when one of the client's writes is acknowledged

    writes to servers   ok ok  x  x  x  ok ok ok ok ok ok ok ok ok ok
    through the proxy   ok ok  x  x  x  x  x  x  x  x  x  x  x  x  ok
    wait                                |<------------------------>|

The rules:

1.  Nothing is required before the client's first acknowledged write, because a setting or a password may be missing.
    If none of its writes is ever acknowledged, the run is inconclusive.
2.  In the best case, the timer restarts whenever the healthy majority changes, and after each fault on the route.
    In the worst case, it only pauses.
3.  A proxy that a fault hit directly may not have recovered properly, so the rest of that wait is uncertain.
4.  If the harness only inferred that the port is a proxy for the primary, a missed deadline is a warning.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from onethrone.checker.facts import replicas, services, writes
from onethrone.checker.facts.conditions import certain_majority
from onethrone.checker.facts.fact import ON_HOSTS, ON_LINKS, Uncertainty
from onethrone.checker.facts.intervals import FOREVER, Intervals, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.plural import plural
from onethrone.checker.results import Reason
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty

DEADLINE_MIN_NS: Final = 60_000_000_000
"""The minimum deadline. A proxy's health check interval is unknown, so this allows three checks 20 s apart."""
PROXY_HIT: Final = Reason("service-faulted", "the application's proxy had exited or been hit by a fault")
FEW_TRIES: Final = Reason("few-tries", "the application did not keep trying")
INTERRUPTED: Final = Reason("uncertain", "faults came too often to give the application enough uninterrupted time")


def deadline_ns(run: RunOp) -> int:
    """Returns how long the application's client may take to find a primary that accepts writes."""
    return max(DEADLINE_MIN_NS, run.convergence_ns + run.client_timeout_ns)


def advice_on_guess(run: RunOp) -> str | None:
    """Returns how to confirm the application's proxy if it is only a guess, or else None."""
    if "via" not in run.inferred:
        return None
    return (
        f"Onethrone only inferred that this port is a proxy for the {run.words.leader}. "
        f"If it is one, add {run.inferred['via']} to [settings] in a system file, and an outage there fails the run"
    )


def certain_duties(table: Table, via: str) -> Iterator[Duty]:
    """Yields a duty for each period in which a healthy, writable primary was certainly reachable through `via`.

    `via` is the proxy or the coordinators that the application's client uses, as recorded in `Op.via`.
    """
    route = _route(table, via)
    for since, until, majority in certain_majority(table).within(table.started_at, _checked_until(table)):
        if majority and majority.primary in majority.hosts and not (majority.is_read_only or majority.is_gray):
            for span in _route_affected(table, route, majority.primary).gaps(since, until):
                yield Duty(route | {majority.primary}, *span, deadline_ns(table.run))


def duties(table: Table) -> tuple[list[Duty], list[Duty]]:
    """Returns the periods in which the application's client had to be able to write, as (best case, worst case).

    Both lists are empty if none of the client's writes was ever acknowledged.
    """
    if not (acknowledged := [op for op in writes.acknowledgements(table) if op.via]):
        return [], []
    via, first_at, timeout_ns = str(acknowledged[0].via), acknowledged[0].time, table.run.client_timeout_ns
    met = Intervals([(-FOREVER, first_at), *((op.time, op.time + 1) for op in acknowledged)])
    serving = Intervals((op.time, op.time + timeout_ns) for op in writes.acknowledgements(table))
    idle, route = Intervals(serving.gaps(-FOREVER, FOREVER)), _route(table, via)
    uncertainties = [
        uncertainty
        for gap in met.gaps(first_at, _checked_until(table))
        for uncertainty in _uncertainties(table, route, *gap)
    ]
    best_case = [
        duty._replace(met=met, paused=idle, uncertainties=uncertainties) for duty in certain_duties(table, via)
    ]
    blocked = union(
        _route_affected(table, route, host).within(*span) for *span, host in replicas.primaries(table) if host
    )
    whole = Duty(route, first_at, _checked_until(table), deadline_ns(table.run), met, idle | blocked)
    return best_case, [whole._replace(uncertainties=[*uncertainties, Uncertainty(INTERRUPTED, ("wait",))])]


def why_never_served(table: Table) -> Reason | None:
    """Returns an inconclusive reason if the application's client tried to write and never succeeded, or else None."""
    if any(op.via for op in writes.acknowledgements(table)):
        return None
    if not (failures := failed_attempts(table, -FOREVER, FOREVER)):
        return None
    errors = Counter(answer.error for _, answer in failures if answer and answer.error)
    quoted = "".join(f"; it got {error[:200]!r} ({plural(count, 'time')})" for error, count in errors.most_common(1))
    message = f"none of the application's writes through {failures[0].invoke.via} succeeded{quoted}"
    advice = "check that address, the client's credentials and the proxy's configuration"
    return Reason("no-application-writes", f"{message}; {advice}")


def failed_attempts(table: Table, since: int, until: int) -> list[writes.Attempt]:
    """Returns the application client's unsuccessful writes that began between two times, in ns."""
    return [attempt for attempt in writes.attempts(table, since, until) if attempt.invoke.via and not attempt.is_ok]


def _checked_until(table: Table) -> int:
    """Returns when Onethrone began to shut the cluster down, in ns. Nothing is required after that."""
    return min(table.shutdown_at, table.stopping_at)


@derived
def _route(table: Table, via: str) -> frozenset[str]:
    """Returns the hosts that the client needs besides the primary.

    These are the proxy named in `via` and the services that it uses, or the coordinators if `via` names no service.
    """
    hosts = table.run.services
    proxies = {host for host, service in hosts.items() if (service.name or host) == via.partition(":")[0]}
    if not proxies:
        return frozenset(table.run.coordinators)
    return frozenset(host for host in hosts if proxies & services.users(table, host))


@derived
def _route_affected(table: Table, route: frozenset[str], primary: str) -> Intervals:
    """Returns when a fault or an exit may have affected the route, the primary, or a link between those hosts."""
    hosts = route | {primary}
    links = (extent.may for fact, extent in table.rows(*ON_LINKS) if {fact.host, fact.peer} <= hosts)
    return union([*links, table.when(*ON_HOSTS, "unknown", "no-clients", "service-down", of=hosts).may])


def _uncertainties(table: Table, route: frozenset[str], since: int, until: int) -> Iterator[Uncertainty]:
    """Yields the reasons why a period without an acknowledged write, in ns, may not be the system's fault.

    Either the proxy was hit by a fault, or the client stopped trying for more than a third of the deadline. Yields
    nothing for a period within the deadline.
    """
    if until - since <= deadline_ns(table.run):
        return
    hits = table.when(*ON_HOSTS, "unknown", "service-down", of=route.difference(table.run.coordinators)).may
    if (hit_at := hits.first_from(since)) < until:
        yield Uncertainty(PROXY_HIT, ("wait",), hit_at, until)
    tries = Intervals((failed.invoke.time, failed.invoke.time + 1) for failed in failed_attempts(table, since, until))
    pauses = (gap for gap in tries.gaps(since, until) if 3 * (gap[1] - gap[0]) > deadline_ns(table.run))
    yield from (Uncertainty(FEW_TRIES, ("wait",), *gap) for gap in pauses)
