"""Services, and whom their failures put in doubt (docs/checking.md, "Services").

The model.  A host with the role `service` runs something beside the servers, such as a proxy.  No promise is about it.
Its *users* are the hosts that depend on it or were seen to connect to it, also through other services.

    service-down    the service has exited by itself, and has not started again

The rules:

1.  While a service is down, and for one bound after that, the waits and the exits of its users are in doubt.
2.  The same holds while a fault has an effect on the service, or on a user's link to it.  Nothing says how much a user
    needs it, so even a verified fault neither convicts nor acquits.  A decider is the exception: what a fault on it
    means is known (`checker.facts.conditions`).
3.  A history of version 0.4 states neither users nor restarts.  There, an exit concerns everybody until the end.
4.  A service in a restart loop is in the headline.  If it never stayed up, and uses the servers, they were tested
    without what they are there for, so the run is unknown.  A single one that exits with 0 is taken for a job.

    proxy         exits        starts
    doubt    |------|------------|---- one bound ----|
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from onethrone.checker.facts.fact import ON_HOSTS, ON_LINKS, Extent, Fact, Rows, Uncertainty
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Reason, format_duration
from onethrone.checker.schema import End, RestartLoop, ServiceEnd

NOTICE_NS: Final = 5 * 10**9
"""For how long a service may have been failing when we hear of its exit."""
STAYED_UP_S: Final = 10
"""Seconds after which a service counts as having started.  Docker's restart policies use the same."""


def facts(table: Table) -> Rows:
    """Yields `service-down`.  A service that the run does not declare has its name for a host."""
    hosts = {entry.name or host: host for host, entry in table.run.services.items()}
    starts: dict[str, int] = {}
    for op in reversed(table.ops("service-exited", "service-started")):
        host = hosts.get(op.value.service, op.value.service)
        if op.f == "service-started":
            starts[host] = op.time
        else:
            down = Intervals([(op.time, starts.get(host, FOREVER))])
            yield Fact("service-down", host), Extent(down, down | Intervals([(op.time - NOTICE_NS, op.time)]), down)


@derived
def users(table: Table, host: str) -> frozenset[str]:
    """Returns a host, and all that use it.  Candidates use their store, and members their deciders."""
    run, found = table.run, {host}
    uses = {(op.value.host, op.value.to) for op in table.ops("connected")}
    uses.update((candidate, voter) for candidate in run.candidates for voter in run.voters)
    uses.update(
        (voter, coordinator) for voter in run.voters for coordinator in run.coordinators if coordinator in run.services
    )
    for service, entry in run.services.items():
        uses.update((user, service) for user in (run.ensemble if entry.used_by is None else entry.used_by))
    while more := {user for user, used in uses if used in found} - found:
        found |= more
    return frozenset(found)


def uncertainties(table: Table) -> Iterator[Uncertainty]:
    """Applies the rules."""
    run = table.run
    deadline_ns = run.lease.failover_deadline_ns if run.lease else run.convergence_ns
    for reason, times, hosts in _failures(table):
        for since, until in Intervals((since, min(FOREVER, until + deadline_ns)) for since, until in times):
            yield Uncertainty(reason, ("exit", "wait"), since, until, hosts)


def _failures(table: Table) -> Iterator[tuple[Reason, Intervals, frozenset[str] | None]]:
    names = {host: entry.name or host for host, entry in table.run.services.items()}
    for fact, extent in table.rows("service-down"):
        reason = Reason("service-exited", f"the service {names.get(fact.host, fact.host)} had exited unexpectedly")
        yield reason, extent.may, users(table, fact.host) if fact.host in names else None
    names = {host: name for host, name in names.items() if host not in table.run.coordinators}
    for fact, extent in table.rows(*ON_HOSTS, *ON_LINKS) if names else ():
        for service, user in ((fact.host, fact.peer or fact.host), (fact.peer, fact.host)):
            if service in names and user in users(table, service):
                reason = Reason("service-faulted", f"a fault had hit the service {names[service]} or a link to it")
                yield reason, extent.may, users(table, user)


def reasons(table: Table) -> Iterator[Reason]:
    """Applies rule 4."""
    loops = {name: loop for name, loop in _loops(table.end).items() if loop.longest_up_s < STAYED_UP_S}
    loops = {name: loop for name, loop in loops.items() if loop.uses_servers}
    if len(loops) > 1 or any(not loop.succeeded for loop in loops.values()):
        advice = (
            "see the logs in services/, or disable services that the cluster does not need with `profiles: [unused]`"
        )
        problem = (
            f"{join_with_and(list(loops))} kept exiting, "
            f"so {table.run.cluster_under_test} ran without the services that use it"
        )
        yield Reason("never-stayed-up", f"{problem}; {advice}")


def _loops(end: End | None) -> dict[str, RestartLoop]:
    return {name: one.loop for name, one in end.services.items() if one.loop} if end else {}


def describe_loops(end: End | None) -> str:
    """Returns a clause for the headline; or nothing."""
    if not (loops := _loops(end)):
        return ""
    restarts = plural(sum(loop.restarts for loop in loops.values()), "restart")
    return f"{join_with_and(list(loops))} {'were' if len(loops) > 1 else 'was'} in a restart loop ({restarts})"


def describe(end: End | None) -> str:
    """Returns sentences on the services and the set-up; or nothing."""
    return " ".join(_sentences(end)) if end else ""


def _sentences(end: End) -> Iterator[str]:
    if end.services:
        yield f"Supporting services (not checked): {join_with_and(list(end.services))}."
    yield from (f"The service {_describe_exits(name, one)}." for name, one in end.services.items() if one.exits)
    if end.setup_s:
        yield f"Setup time (not checked): {format_duration(end.setup_s)}."
    if end.setup_exits:
        counts = join_with_and([f"{host} {plural(count, 'time')}" for host, count in end.setup_exits.items()])
        yield f"Servers that exited during setup and were restarted by their restart policy: {counts}."


def _describe_exits(name: str, service: ServiceEnd) -> str:
    fate = "was restarted" if service.restarted else "stayed down"
    words = f" ({service.last_line[:200]!r})" if service.last_line else ""
    return f"{name} exited unexpectedly {plural(service.exits, 'time')}{words} and {fate}"
