"""When the application's client has to get its writes through (docs/checking.md, "availability").

The model.  That client writes `via` a proxy, or asks the deciders for the primary.  Its *route* is the proxy and the
services that the proxy uses, or else the deciders.  `availability` judges it, and `checker.waits` measures it:

    due     while servers take writes, and no fault or exit is on the route or on its links to the primary
    met     when a write of that client is acknowledged

    writes to servers   ok ok  x  x  x  ok ok ok ok ok ok ok ok ok ok
    through the proxy   ok ok  x  x  x  x  x  x  x  x  x  x  x  x  ok
    wait                                |<------------------------>|

The rules:

1.  Nothing is due before the client's first acknowledged write, since it may lack a setting or a password.
2.  The mild clock starts again with each healthy majority, and after each fault on the route.  The harsh one stops.
3.  A proxy that was hit itself may not have come back as it was.  The rest of that wait is in doubt.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from onethrone.checker.facts import replicas, services, writes
from onethrone.checker.facts.conditions import certain_majority
from onethrone.checker.facts.fact import ON_HOSTS, ON_LINKS, Uncertainty
from onethrone.checker.facts.intervals import FOREVER, Intervals, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.results import Reason
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty

DEADLINE_MIN_NS: Final = 60_000_000_000
"""No run knows how often a proxy checks its servers.  This allows for three checks that are 20 s apart."""
PROXY_HIT: Final = Reason("service-faulted", "the application's proxy had exited or been hit by a fault")
FEW_TRIES: Final = Reason("few-tries", "the application did not keep trying")
INTERRUPTED: Final = Reason("uncertain", "faults came too often to give the application enough uninterrupted time")


def deadline_ns(run: RunOp) -> int:
    """Returns how long the client may take to find a primary that takes writes."""
    return max(DEADLINE_MIN_NS, run.convergence_ns + run.client_timeout_ns)


def certain_duties(table: Table, via: str) -> Iterator[Duty]:
    """Yields the times in which a healthy primary surely could be reached that way."""
    route = _route(table, via)
    for since, until, majority in certain_majority(table).within(table.started_at, _until(table)):
        if majority and majority.primary in majority.hosts and not (majority.is_read_only or majority.is_gray):
            for span in _hindered(table, route, majority.primary).gaps(since, until):
                yield Duty(route | {majority.primary}, *span, deadline_ns(table.run))


def duties(table: Table) -> tuple[list[Duty], list[Duty]]:
    """Returns the mild and the harsh reading."""
    if not (acknowledged := [op for op in writes.acknowledgements(table) if op.via]):
        return [], []
    via, first_at, timeout_ns = str(acknowledged[0].via), acknowledged[0].time, table.run.client_timeout_ns
    met = Intervals([(-FOREVER, first_at), *((op.time, op.time + 1) for op in acknowledged)])
    serving = Intervals((op.time, op.time + timeout_ns) for op in writes.acknowledgements(table))
    idle, route = Intervals(serving.gaps(-FOREVER, FOREVER)), _route(table, via)
    uncertainties = [
        uncertainty for gap in met.gaps(first_at, _until(table)) for uncertainty in _uncertainties(table, route, *gap)
    ]
    mild = [duty._replace(met=met, paused=idle, uncertainties=uncertainties) for duty in certain_duties(table, via)]
    hindered = union(_hindered(table, route, host).within(*span) for *span, host in replicas.primaries(table) if host)
    whole = Duty(route, first_at, _until(table), deadline_ns(table.run), met, idle | hindered)
    return mild, [whole._replace(uncertainties=[*uncertainties, Uncertainty(INTERRUPTED, ("wait",))])]


def failures(table: Table, since: int, until: int) -> list[writes.Attempt]:
    """Returns the client's attempts that began within a span, in ns, and did not succeed."""
    return [one for one in writes.attempts(table, since, until) if one.invoke.via and not one.is_ok]


def _until(table: Table) -> int:
    return min(table.shutdown_at, table.stopping_at)


@derived
def _route(table: Table, via: str) -> frozenset[str]:
    hosts = table.run.services
    proxies = {host for host, service in hosts.items() if (service.name or host) == via.partition(":")[0]}
    if not proxies:
        return frozenset(table.run.coordinators)
    return frozenset(host for host in hosts if proxies & services.users(table, host))


@derived
def _hindered(table: Table, route: frozenset[str], primary: str) -> Intervals:
    hosts = route | {primary}
    links = (extent.may for fact, extent in table.rows(*ON_LINKS) if {fact.host, fact.peer} <= hosts)
    return union([*links, table.when(*ON_HOSTS, "unknown", "no-clients", "service-down", of=hosts).may])


def _uncertainties(table: Table, route: frozenset[str], since: int, until: int) -> Iterator[Uncertainty]:
    """Those of one time without an acknowledgement.  The client may pause for a third of the bound."""
    if until - since <= deadline_ns(table.run):
        return
    hits = table.when(*ON_HOSTS, "unknown", "service-down", of=route.difference(table.run.coordinators)).may
    if (hit_at := hits.first_from(since)) < until:
        yield Uncertainty(PROXY_HIT, ("wait",), hit_at, until)
    tries = Intervals((one.invoke.time, one.invoke.time + 1) for one in failures(table, since, until))
    pauses = (gap for gap in tries.gaps(since, until) if 3 * (gap[1] - gap[0]) > deadline_ns(table.run))
    yield from (Uncertainty(FEW_TRIES, ("wait",), *gap) for gap in pauses)
