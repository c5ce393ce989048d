"""Decides when an application had to recover from an outage (checker/rules.md, "application-recovery").

An application is either one of the user's (`plugins.applications.checker.requests`), or the *automatic client*, which
Onethrone runs through a proxy or the Sentinels. Its *route* consists of its own host, the services that it uses, and
the coordinators. It is *required* to work while a healthy majority has a leader that accepts writes, and no fault or
exit affects the route, that leader, or the links between them. A fault on the old leader is no excuse. For the user's
applications, neither is a fault on a minority of the coordinators.

`plugins.applications.checker.gaps` compares its outages with their deadlines.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Final, NamedTuple, get_args

from onethrone.checker.facts import services, writes
from onethrone.checker.facts.conditions import HealthyMajority, certain_majority, leaders
from onethrone.checker.facts.fact import ON_HOSTS, ON_LINKS, Extent, View
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, Intervals, StepFunction, sweep
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.schema import RunOp
from onethrone.plugins.applications.checker import outages
from onethrone.plugins.applications.checker import requests as applications
from onethrone.plugins.applications.checker.ops import (
    OF_APPLICATIONS,
)
from onethrone.plugins.applications.checker.outages import Outage
from onethrone.plugins.applications.checker.run_part import applications_of, other_clients_of

DEADLINE_MIN_NS: Final = 60_000_000_000
"""How long the automatic client may take. A proxy's health check interval is unknown: this allows three 20 s apart."""
HOLD_MAX_NS: Final = 600_000_000_000
"""The most downtime that a run waits for, whatever the user's limit is."""
ROLE_LAG_NS: Final = 3_000_000_000
"""How far apart an outage and the change of roles that caused it may appear, since roles and requests are sampled."""
REFUSING_FAULTS: Final = ("kill", "stop")
"""The fault types that close a server's connections, and make its host refuse new ones."""
SILENCING: Final = ("down", "paused", "drops", "degraded", "no-clients", "unknown")
"""The effects with which any other fault can leave a connection without an answer."""


class TestedApplication(NamedTuple):
    """One of the user's applications, or the automatic client."""

    via: str
    """Its `Op.via`: the name of the user's application, or what the automatic client connects through."""
    host: str = ""
    """The host that it runs on. The automatic client has none."""
    is_program: bool = False
    """Whether it gets its next request only after it has answered."""

    @property
    def is_automatic(self) -> bool:
        """Whether this is Onethrone's own proxy or Sentinel client, and not one of the user's applications."""
        return not self.host


def of_user(run: RunOp) -> list[TestedApplication]:
    """Returns the user's applications."""
    return [
        TestedApplication(name, entry.host, entry.kind == "program") for name, entry in applications_of(run).items()
    ]


@derived
def automatic_client(table: Table) -> TestedApplication | None:
    """Returns Onethrone's own client that goes through a proxy or the Sentinels, or None if it sent no request."""
    vias = (op.via for op in table.record.clients.routed if op.via and op.f not in OF_APPLICATIONS)
    return next((TestedApplication(via) for via in vias), None)


def deadline_ns(run: RunOp, application: TestedApplication) -> int:
    """Returns how long the timers of an application may run."""
    if application.is_automatic:
        return max(DEADLINE_MIN_NS, run.convergence_ns + run.client_timeout_ns)
    return round(applications_of(run)[application.via].max_downtime_s * 1e9)


def longest_proof_ns(run: RunOp) -> int:
    """Returns how long a run watches an outage to prove that it is too long, if the timer never pauses."""
    limits_ns = [min(HOLD_MAX_NS, deadline_ns(run, application)) for application in of_user(run)]
    return max([deadline_ns(run, TestedApplication("")), *limits_ns])


# ---- what happened to it ---------------------------------------------------------------------------------------------


@derived
def outages_of(table: Table, application: TestedApplication) -> list[Outage]:
    """Returns an application's outages after its first success, by time, given the table of a finished run."""
    if application.is_automatic:
        return list(_outages_of_automatic_client(table))
    requests = applications.requests(table, application.via)
    normal = normal_behavior(table, application)
    return outages.find(requests, normal, steps_at(table), observed_until(table, application))


@derived
def normal_behavior(table: Table, application: TestedApplication) -> outages.NormalBehavior:
    """Returns how one of the user's applications behaved before the first fault of a finished run."""
    requests, entry = applications.requests(table, application.via), applications_of(table.run)[application.via]
    return outages.baseline(requests, min(steps_at(table), default=FOREVER), entry.max_error_rate)


def _outages_of_automatic_client(table: Table) -> Iterator[Outage]:
    """Yields an outage for each long gap after an acknowledged write of Onethrone's own proxy or Sentinel client.

    A gap is long from a third of `DEADLINE_MIN_NS` on. The gap after the last write ends at `FOREVER`.
    """
    acknowledged_at = sorted(op.time for op in writes.acknowledgements(table) if op.via)
    for since, until in pairwise([*acknowledged_at, FOREVER]):
        if 3 * (until - since) >= DEADLINE_MIN_NS:
            yield Outage(since + 1, until, automatic_attempts(table, since, until))


def automatic_attempts(table: Table, since: int, until: int) -> list[writes.Attempt]:
    """Returns the unsuccessful writes of Onethrone's proxy or Sentinel client that began between two times, in ns."""
    return [attempt for attempt in writes.attempts(table, since, until) if attempt.invoke.via and not attempt.is_ok]


@derived
def observed_until(table: Table, application: TestedApplication) -> int:
    """Returns until when a finished run observed one of the user's applications, in ns, or 0 if it got no request.

    For an HTTP service, that is when the last request was sent. For a client program, it is when the last request was
    answered, or the end of the checked time if that request hung.
    """
    requests = applications.requests(table, application.via)
    if not requests:
        return 0
    invoke, answer = requests[-1]
    if not application.is_program:
        return invoke.time + 1  # a later timeout says nothing about how a later request would have fared
    return answer.time if answer else max(invoke.time, checked_until(table))


@derived
def steps_at(table: Table) -> list[int]:
    """Returns the sorted times of all ops of the faults, in ns."""
    return sorted(op.time for fault in table.faults for op in fault.ops)


def exits(table: Table, application: TestedApplication) -> list[Op]:
    """Returns the `service-exited` ops of an application, except those that a fault on its own host explains."""
    service = table.run.services.get(application.host)
    if service is None:
        return []
    hit = table.when(*ON_HOSTS, "unknown", of=application.host).may
    named = (op for op in table.ops("service-exited") if op.value.service == (service.name or application.host))
    return [op for op in named if not hit.touches(op.time - ROLE_LAG_NS, op.time)]


def final_exit(table: Table, application: TestedApplication) -> Op | None:
    """Returns the exit after which an application was not restarted, and will not be, or None if there is none."""
    is_down = FOREVER - 1 in table.when("service-down", of=application.host).sure
    for op in exits(table, application)[-1:]:
        if is_down and not (op.value.exit and op.value.exit.restarts):
            return op
    return None


# ---- its route -------------------------------------------------------------------------------------------------------


@derived
def proxies(table: Table, application: TestedApplication) -> frozenset[str]:
    """Returns the services that an application goes through or uses, other than the coordinators."""
    hosts = table.run.services
    if application.is_automatic:
        name = application.via.partition(":")[0]
        users = {host for host, service in hosts.items() if (service.name or host) == name}
    else:
        users = {application.host}
    used = frozenset(host for host in hosts if users & services.users(table, host))
    return used.difference(table.run.coordinators, [application.host])


@derived
def route(table: Table, application: TestedApplication) -> frozenset[str]:
    """Returns the hosts that an application needs besides the leader: its own, its proxies and the coordinators.

    Onethrone's own client only needs its proxies, or the coordinators if it has no proxy.
    """
    coordinators = table.run.coordinators
    if application.is_automatic:
        return proxies(table, application) or frozenset(coordinators)
    # A coordinator may share its host with the old leader. The healthy majority already requires enough of them.
    return proxies(table, application).union([application.host], table.run.services.keys() & coordinators)


@derived
def route_affected(table: Table, application: TestedApplication, leader: str) -> Extent:
    """Returns when a fault or an exit affected the hosts that an application needs, the leader, or their links.

    Pass "" as `leader` to leave the leader out. For the user's applications, only the exits of the cluster's services
    count, and the coordinators only count while at least half of them are affected.
    """
    hosts = route(table, application) | {leader}
    if application.is_automatic:
        return _affected(table, hosts, frozenset())
    own = frozenset([application.host])
    coordinators = hosts.intersection(table.run.coordinators) - {leader} - own
    each = {host: _affected(table, own | {host}, own) for host in coordinators}

    def without_majority(view: View) -> Intervals:
        counts = sweep({host: extent.seen(view) for host, extent in each.items()}, len)
        return counts.where(lambda count: count > 0 and 2 * count >= len(coordinators))

    on_route = _affected(table, hosts - coordinators, own.union(other_clients_of(table.run)))
    return Extent.union([on_route, Extent(*map(without_majority, get_args(View)))])


def _affected(table: Table, hosts: frozenset[str], may_exit: frozenset[str]) -> Extent:
    """Returns the times at which any of `hosts` had a fault or was not running, or a link between them had a fault.

    A service that exited by itself does not count if its host is in `may_exit`.
    """
    links = [extent for fact, extent in table.rows(*ON_LINKS) if {fact.host, fact.peer} <= hosts]
    exited = table.when("service-down", of=hosts - may_exit)
    return Extent.union([*links, exited, table.when(*ON_HOSTS, "unknown", "no-clients", "stopped", of=hosts)])


# ---- when it had to work ---------------------------------------------------------------------------------------------


@derived
def writable(table: Table) -> StepFunction[tuple[HealthyMajority, str] | None]:
    """Returns the healthy majority and its leader at each instant at which they certainly could accept writes.

    The value is None at all other times.
    """

    def with_leader(majority: HealthyMajority | None, leading: frozenset[str]) -> tuple[HealthyMajority, str] | None:
        if majority is None or majority.is_read_only or majority.is_gray:
            return None
        hosts = leading & majority.hosts
        if majority.primary:
            hosts &= {majority.primary}
        return (majority, min(hosts)) if hosts else None

    return certain_majority(table).combine(leaders(table), with_leader)


@derived
def accepting_writes(table: Table) -> Intervals:
    """Returns the times at which the cluster counts as accepting writes: one client timeout from each acknowledgement.

    Returns `ALWAYS` if the run has a custom workload or no acknowledged write. Only the servers' roles count then.
    """
    if not (acknowledgements := writes.acknowledgements(table)) or table.run.workload:
        return ALWAYS
    return Intervals((op.time, op.time + table.run.client_timeout_ns) for op in acknowledgements)


def required(table: Table, application: TestedApplication, since: int, until: int) -> Iterator[tuple[int, int, str]]:
    """Yields (start, end, leader) for each period between two times in which an application was required to work.

    It is required to work while a healthy majority has a writable leader, and no fault affects its route there.
    """
    for start, end, state in writable(table).within(max(since, table.started_at), min(until, checked_until(table))):
        if state:
            _, leader = state
            for span in route_affected(table, application, leader).may.gaps(start, end):
                yield *span, leader


def within_reach(
    table: Table, application: TestedApplication, accepting: Intervals, since: int, until: int
) -> Intervals:
    """Returns when, between two times, a working leader was certainly within the reach of an application's host.

    `accepting` is `accepting_writes(table)`, or `RecoveredCluster.accepting_writes` during a run.
    """
    return Intervals((start, end) for start, end, _ in required(table, application, since, until)) & accepting


def old_leaders(table: Table, since: int, until: int) -> frozenset[str]:
    """Returns the servers that led shortly before or during the period from `since` to `until`, but not at its end."""
    return frozenset(table.hosts("leads", since - ROLE_LAG_NS, until)) - leaders(table).at(until - 1)


def silent_faults(table: Table, since: int, until: int) -> list[RecordedFault]:
    """Returns the faults between two times that may have left a connection open without an answer."""
    near = (fault for fault in table.faults if fault.since < until and since < fault.until)
    silencing = (fault for fault in near if any(fact.kind in SILENCING for fact in fault.effects))
    return [fault for fault in silencing if fault.f not in REFUSING_FAULTS]


def checked_until(table: Table) -> int:
    """Returns when Onethrone began to shut the cluster down, in ns. Nothing is required after that."""
    return min(table.shutdown_at, table.stopping_at)
