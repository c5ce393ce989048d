"""Turns an application's outages into gaps, and has their rules (`checker.deadlines`).

    cluster       ok ok  x  x  x  ok ok ok ok ok ok ok ok ok ok ok ok ok
    application   ok ok  x  x  x  x  x  x  x  x  x  x  x  x  x  x  x  ok
    deadline             |<- failover deadline ->|<----- 60 s ----->|

One outage is compared twice. A `RecoveryGap` adds up all the time in which the application was required to work
(`plugins.applications.checker.recovery_rules`). A `ReconnectGap` has more rules, and counts only uninterrupted time
that nothing can explain.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from itertools import zip_longest
from typing import Final, Self

from onethrone.checker.deadlines.common import RequestGap
from onethrone.checker.deadlines.interface import Gap, GapRule, instants
from onethrone.checker.deadlines.unclear_times import unconfirmed
from onethrone.checker.facts import cpu, writes
from onethrone.checker.facts.conditions import (
    NOBODY,
    certain_majority,
    expected_majority,
    leaders,
)
from onethrone.checker.facts.fact import EFFECTS, ON_HOSTS, View
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import FOREVER, NEVER, Intervals, Span, union
from onethrone.checker.facts.table import Table
from onethrone.checker.model.results import Reason
from onethrone.plugins.applications.checker.outages import Outage
from onethrone.plugins.applications.checker.recovery_rules import (
    REFUSING_FAULTS,
    ROLE_LAG_NS,
    TCP_BACKOFF_MAX_NS,
    TestedApplication,
    checked_until,
    deadline_ns,
    observed_until,
    proxies,
    required,
    route,
    route_affected,
    silent_faults,
)

REQUEST_GAP_MAX_NS: Final = 3_000_000_000
"""The longest time between two requests of steady traffic. At the lowest rate, they are 2 s apart."""
INTERRUPTED: Final = Reason("uncertain", "faults came too often to give the application enough uninterrupted time")
PROXY_HIT: Final = Reason("service-faulted", "the application's proxy had exited or been hit by a fault")


@dataclass(frozen=True)
class RecoveryGap(RequestGap):
    """An outage of an application. `accepting` has the times at which the cluster accepted writes."""

    title = "`slow-reconnect` and `did-not-reconnect`"
    idle_reason = Reason("few-tries", "the application did not keep trying")
    application: TestedApplication
    outage: Outage = field(compare=False)
    accepting: Intervals

    @classmethod
    def of(
        cls, table: Table, application: TestedApplication, outage: Outage, accepting: Intervals, now_ns: int
    ) -> Self:
        """Returns the gap for an outage, as far as it is known at `now_ns`."""
        span = outage.since, min(outage.until, now_ns, checked_until(table))
        name = application.via
        label = f"without a write through {name}" if application.is_automatic else f"in which {name} was down"
        return cls(NOBODY, *span, deadline_ns(table.run, application), application, outage, accepting, label=label)

    def part(self, table: Table, since: int, until: int) -> Self:
        """Returns a part of this gap, whose hosts are the route and the leaders at that time."""
        # The uncertainties about the application's own host come from its exits, which explain nothing.
        hosts = route(table, self.application) - {self.application.host}
        leading = {leader for _, _, leader in required(table, self.application, since, until)}
        return replace(self, hosts=hosts | leading, since=since, until=until)

    def peers(self, table: Table) -> frozenset[str]:
        """Returns the application's host, its route and the leaders."""
        return self.hosts | {self.application.host}

    def shortage(self, table: Table) -> cpu.Shortage:
        """Returns what a lack of CPU time may have cost the application and the hosts that it needs."""
        if self.application.is_automatic or table.run.workload or not table.run.client_timeout_s:
            return cpu.shortage(table, cpu.with_dependencies(table, self.peers(table)), *self.span)
        # Time counts only while our own writes succeed. So the servers had enough CPU time, and held no election.
        hosts = proxies(table, self.application) | {self.application.host}
        return replace(cpu.shortage(table, hosts, *self.span), stalls=NEVER)

    def idle(self, table: Table) -> Intervals:
        """Returns the pauses of more than a third of the deadline. A program that hangs on a request is trying."""
        requests = self.outage.requests
        tries = Intervals((request.invoke.time, request.invoke.time + 1) for request in requests)
        if self.application.is_program:
            tries |= Intervals((invoke.time, answer.time if answer else FOREVER) for invoke, answer in requests)
        pauses = tries.gaps(self.outage.since, self.until)
        return Intervals((since, until) for since, until in pauses if 3 * (until - since) > self.deadline_ns)


class ReconnectGap(RecoveryGap):
    """An outage of one of the user's applications, for proving that it did not reconnect."""

    title = "`did-not-reconnect`, for your application"


class ProxyGap(RecoveryGap):
    """An outage of the automatic client. It has short timeouts and one connection, so it needs no extra time."""

    title = "`did-not-reconnect`, for Onethrone's client of a proxy or the Sentinels"


class SlowProxyGap(Gap):
    """An outage of the automatic client, for comparing it with the clients that connect directly."""

    title = "`slow-reconnect`, for Onethrone's client of a proxy or the Sentinels"


@dataclass(frozen=True)
class DowntimeGap(RequestGap):
    """The part of an application's outage that belongs to one failover."""

    title = "`application-downtime`"
    idle_reason = Reason("few-tries", "Onethrone sent it no requests for part of that time")
    application: TestedApplication
    outage: Outage = field(compare=False)

    def shortage(self, table: Table) -> cpu.Shortage:
        """Returns what a lack of CPU time may have cost the application and the servers."""
        return cpu.shortage(table, cpu.with_dependencies(table, self.hosts | {self.application.host}), *self.span)

    def idle(self, table: Table) -> Intervals:
        """Returns the pauses just before a recovery. Traffic pauses if the host is unreachable, or requests hang."""
        pauses, until = [], min(self.outage.until, observed_until(table, self.application))
        for request, following in zip_longest(self.outage.requests, self.outage.requests[1:]):
            if request.is_ok or (following and not following.is_ok):
                continue
            start = request.invoke.time
            if self.application.is_program:
                start = request.answer.time if request.answer else FOREVER
            pauses.append((start, following.invoke.time if following else until))
        return Intervals((start, end) for start, end in pauses if end - start > REQUEST_GAP_MAX_NS)


def _not_required(table: Table, gap: RecoveryGap) -> Intervals:
    return gap.outside(Intervals((start, end) for start, end, _ in required(table, gap.application, *gap.span)))


def _interruptions(table: Table, gap: RecoveryGap) -> Intervals:
    """Returns when the application was not required to work, and the instants at which the cluster changed."""
    return _not_required(table, gap) | instants(start for start, _, _ in required(table, gap.application, *gap.span))


def _may_hang(table: Table, gap: ReconnectGap) -> Intervals:
    return _interruptions(table, gap) | _hindering_faults(table, gap.outage.since)


def _first_failover(table: Table, gap: RecoveryGap) -> Intervals:
    since = gap.outage.since
    return NEVER if gap.application.is_automatic else Intervals([(since, since + table.run.convergence_ns)])


def _after_proxy_fault(table: Table, gap: ProxyGap) -> Intervals:
    hits = table.when(*ON_HOSTS, "unknown", "service-down", of=proxies(table, gap.application)).may
    return Intervals([(hits.first_from(gap.outage.since), FOREVER)])


def _effect_times(fault: RecordedFault) -> Intervals:
    """Returns the times at which a fault may have had any effect."""
    return union(extent.may for extent in fault.effects.values())


def _hindering_faults(table: Table, since: int) -> Intervals:
    """Returns when a fault may keep a correct application from recovering, in an outage that began at `since`."""
    faults = [fault for fault in table.faults if fault.until > since]
    others = union(_effect_times(fault) for fault in faults if fault.f not in REFUSING_FAULTS)
    old_leader_down = Intervals(
        (start, end)
        for fact, extent in table.rows("down")
        for start, end in extent.sure.overlapping(since, FOREVER)
        if table.when("leads", of=fact.host).may.overlapping(since - ROLE_LAG_NS, start)
    )
    services_hit = table.when(*ON_HOSTS, of=frozenset(table.run.services)).may
    return others | services_hit | (table.when(*EFFECTS).may - old_leader_down)


def _tcp_backoff(table: Table, since: int, view: View) -> Intervals:
    """Returns when TCP may not yet have retried a packet that a fault dropped in an outage that began at `since`.

    TCP doubles the time between its retries, so the next one may take as long as the silence has lasted. The host of a
    paused server still acknowledges packets.
    """
    faults = [fault for fault in silent_faults(table, since, FOREVER) if fault.started or view == "may"]
    dropping = [fault for fault in faults if any(fact.kind != "paused" for fact in fault.effects)]
    silent_since = max(since, min((fault.since for fault in dropping), default=since))
    ends = (fault.until for fault in dropping if fault.until < FOREVER)
    return Intervals((end, end + min(TCP_BACKOFF_MAX_NS, end - silent_since)) for end in ends)


def _cannot_work(table: Table, gap: DowntimeGap, faults: View) -> Intervals:
    """Returns when certain or possible faults left no healthy, writable majority, or affected the route to it."""
    majorities = expected_majority(table, "sure") if faults == "sure" else certain_majority(table)
    possible: list[Span] = []
    for since, until, majority in majorities.within(*gap.span):
        if majority and not (majority.is_read_only or majority.is_gray):
            for start, end, leading in leaders(table).within(since, until):
                leader = min(leading & majority.hosts, default="")
                possible += route_affected(table, gap.application, leader).seen(faults).gaps(start, end)
    return gap.outside(Intervals(possible))


RULES = (
    GapRule(
        name="first-failover",
        applies_to=RecoveryGap,
        effect="subtracts",
        label="for the failover",
        when="The first failover deadline of an outage of your application.",
        allowance=_first_failover,
    ),
    GapRule(
        name="leader-unreachable",
        applies_to=RecoveryGap,
        effect="subtracts",
        label="without a working leader in reach",
        when="The cluster accepts no writes or has a gray failure, or a fault affects the leader or the "
        "[route](#application-recovery) to it.",
        allowance=lambda table, gap: gap.outside(gap.accepting) | (_not_required(table, gap) - unconfirmed(table)),
        uncertainty=_not_required,
    ),
    GapRule(
        name="faults-active",
        applies_to=ReconnectGap,
        effect="splits",
        label="while faults may have kept it from reconnecting",
        when="The leader or the majority changes, or any fault is active. The exception is a `kill` or `stop` of "
        "members that include the old leader, because they refuse connections.",
        allowance=lambda table, gap: _may_hang(table, gap) - unconfirmed(table),
        uncertainty=_may_hang,
    ),
    GapRule(
        name="tcp-backoff",
        applies_to=ReconnectGap,
        effect="subtracts",
        label="for TCP retransmissions",
        when="After a fault that dropped packets, for as long as the silence has lasted, up to 2 minutes.",
        allowance=lambda table, gap: _tcp_backoff(table, gap.outage.since, "sure"),
        uncertainty=lambda table, gap: _tcp_backoff(table, gap.outage.since, "may"),
    ),
    GapRule(
        name="proxy-interrupted",
        applies_to=ProxyGap,
        effect="splits",
        label="while the cluster or the route changed",
        when="The leader or the majority changes, or a fault affects the route.",
        uncertainty=_interruptions,
        reason=lambda _table, _gap: INTERRUPTED,
    ),
    GapRule(
        name="proxy-hit",
        applies_to=ProxyGap,
        effect="splits",
        label="after a fault on the proxy",
        when="The rest of the outage after the proxy exited or had a fault, since it may not have recovered properly.",
        uncertainty=_after_proxy_fault,
        reason=lambda _table, _gap: PROXY_HIT,
    ),
    GapRule(
        name="nobody-served",
        applies_to=SlowProxyGap,
        effect="subtracts",
        label="while other clients could not write either",
        when="The clients that connect directly cannot write either.",
        allowance=lambda table, gap: gap.outside(writes.served(table)),
    ),
    GapRule(
        name="failover-impossible",
        applies_to=DowntimeGap,
        effect="subtracts",
        label="while faults left no way to recover",
        when="There is no healthy majority that can accept writes, there is a gray failure, or a fault affects the "
        "route.",
        allowance=lambda table, gap: _cannot_work(table, gap, "sure"),
        uncertainty=lambda table, gap: _cannot_work(table, gap, "may"),
    ),
)
