"""Facts about hosts that were short of CPU time (docs/checking.md, "CPU starvation").

A *period* of CPU starvation lasts from a host's `starved` to its `recovered`.  The host may have lost all of it, and is
known to have lost only the first part:

    ops      starved   late ..... late      one second on time     recovered
    sure        |<------------------>|
    may         |<--------------------------------------------------->|

That is the fact `starved`.  It is also `stalled` if a delay was long enough to trip the system's failure detector.
A host that was only suspended (`stood_still`) lost exactly the reported delay.
"""

from __future__ import annotations

from typing import NamedTuple

from onethrone.checker.facts.fact import Extent, Fact, Rows
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import seconds

RECOVERY_NS = 1_000_000_000
"""A host reports `recovered` once it has woken on time for this long."""


class Period(NamedTuple):
    """A period in which one host was short of CPU time. `earliest` and `latest` allow for clock errors. Times are in
    ns.
    """

    host: str
    since: int
    until: int
    earliest: int
    latest: int
    reported_ns: int | None
    """The longest delay that was reported."""
    stood_still: bool
    """Whether the whole host was suspended, rather than busy."""

    @property
    def delay_ns(self) -> int:
        """The longest reported delay, or the length of the period if no delay was reported."""
        return self.until - self.since if self.reported_ns is None else self.reported_ns

    @property
    def delay_ends(self) -> int:
        """When the longest delay ends, if it is at the beginning of the period."""
        return min(self.since + self.delay_ns, self.until)


@derived
def periods(table: Table) -> list[Period]:
    """Returns the periods of CPU starvation of all hosts."""
    found = []
    for host, reports in table.by_host("starved", "recovered").items():
        starved: list[Op] = []
        for op in reports:
            if op.f == "starved":
                starved.append(op)
            elif starved and all(one.index < op.index for one in starved):  # no `host_time` keeps these in order
                found.append(_period(host, starved, op))
                starved = []
        if starved:
            found.append(_period(host, starved, None))
    return found


def _period(host: str, starved: list[Op], recovered: Op | None) -> Period:
    """Builds a period from a host's `starved` reports and the `recovered` report that ends them, if there is one."""
    since, earliest = starved[0].time, min(op.earliest for op in starved)
    until, latest = (max(since, recovered.time), recovered.latest) if recovered else (FOREVER, FOREVER)
    delays = [*(op.value.late_ns for op in starved), recovered.value.longest_ns if recovered else None]
    delay_ns = max((one for one in delays if one is not None), default=None)
    return Period(host, since, until, earliest, latest, delay_ns, all(op.value.stood_still for op in starved))


def facts(table: Table) -> Rows:
    """Yields the fact `starved` for each period, and also `stalled` if the delay could trigger the failure detector."""
    for period in periods(table.root):
        lost_until = period.delay_ends
        if not period.stood_still:
            lost_until = max(lost_until, period.until - RECOVERY_NS)
        lost, whole = Intervals([(period.since, lost_until)]), Intervals([(period.since, period.until)])
        widened = Intervals([(period.earliest, period.latest)])
        yield Fact("starved", period.host), Extent(lost, widened, whole)
        if period.delay_ns >= table.run.detection_ns:
            yield (
                Fact("stalled", period.host),
                Extent.exactly(lost) if period.stood_still else Extent(whole, widened, whole),
            )


def near(table: Table, hosts: frozenset[str], since: int, until: int) -> list[Period]:
    """Returns these hosts' periods of CPU starvation that may overlap `since` to `until`, sorted by their ends."""
    if not table.when("starved", of=hosts).may.overlapping(since, until):
        return []
    found = [one for one in periods(table.root) if one.host in hosts and one.earliest < until and one.latest > since]
    return sorted(found, key=lambda period: period.latest)


def may_have_lost(starved: list[Period], since: int, until: int) -> Intervals:
    """Returns the times that the hosts may have lost to these periods of starvation, for a wait from `since` to
    `until`.

    A busy host may have lost its whole period, but a suspended host only the reported delay.
    """
    lost = Intervals((one.earliest, one.latest) for one in starved if not one.stood_still)
    for period in (one for one in starved if one.stood_still):
        rest = Intervals(lost.gaps(max(since, period.earliest), min(until, period.latest)))
        lost |= rest.within(since, rest.after(period.delay_ns))
    return lost


def notes(table: Table) -> list[str]:
    """Returns a sentence for each host that was short of CPU time, saying how often and for how long."""
    sentences = []
    for host in sorted({period.host for period in periods(table)}):
        own = [period for period in periods(table) if period.host == host]
        total_ns = sum(max(0, min(period.until, table.last_time) - period.since) for period in own)
        longest_ns = max(period.reported_ns or 0 for period in own)
        late = f"; delays of up to {seconds(longest_ns)} s" if longest_ns else ""
        frequency = "once" if len(own) == 1 else plural(len(own), "time")
        what, role = ("these delays are", "candidate") if host in table.run.candidates else ("that time is", "server")
        sentences.append(
            f"{host} was short of CPU time for {seconds(total_ns)} s ({frequency}{late}); "
            f"{what} not counted against the {role}"
        )
    return sentences
