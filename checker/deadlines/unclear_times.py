"""Finds out why it is uncertain when a gap or an allowance began or ended."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.deadlines.interface import Gap
from onethrone.checker.facts import sizes
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import Intervals, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.results import Reason
from onethrone.checker.text.plural import join_with_and


def why_unclear(table: Table, gap: Gap) -> Reason:
    """Returns the first of the possible causes that the history shows during a gap. The last is the clock error."""
    return next(_causes(table, gap))


def _causes(table: Table, gap: Gap) -> Iterator[Reason]:
    span = gap.span
    if crashed := [host for host in table.hosts("crashed", *span) if host in table.hosts("voter", *span)]:
        message = f"{', '.join(crashed)} had stopped without a verified fault to explain it"
        yield Reason("crashed", message, tuple(crashed))
    if faults := [fault for fault in table.faults if _unconfirmed(table.root, fault).overlapping(*span)]:
        yield _describe_unconfirmed(faults)
    if table.when("changing", "joining").may.overlapping(*span):
        yield Reason("uncertain", "a membership change was pending at the time")
    if looping := [fact.host for fact, away in table.rows("absent") if len(away.may.overlapping(*span)) > 1]:
        yield Reason("crashed", f"{', '.join(looping)} kept exiting during that time", tuple(looping))
    if table.run.known_limits is None and table.when("degraded", "clock", "disk").may.overlapping(*span):
        yield Reason("uncertain", "this history is too old to record how severe its faults were")
    since = gap.since - table.run.boot_deadline_ns  # a slow step also blurs the end of the boot that follows it
    pending_ns = table.when("unanswered", "failing").may.within(since, gap.until).length_ns
    if all((op.time_error or 0) < pending_ns for op in table.events if op.earliest <= gap.until):
        slow = Reason("uncertain", "the hosts were slow to confirm that a fault had taken effect")
        yield gap.shortage(table).stall_reason or slow
    yield Reason("clock-error", "the hosts' timestamps are too imprecise to be sure")


@derived
def unconfirmed(table: Table) -> Intervals:
    """Returns the times at which a fault may have been active, although no host had confirmed that.

    The first instant of a verified step is left out. That step certainly happened, so it may restart a timer once.
    """
    pending = Intervals((since + 1, until) for since, until in table.when("unanswered").sure)
    return pending | union(_unconfirmed(table.root, fault) for fault in table.faults)


@derived
def _unconfirmed(table: Table, fault: RecordedFault) -> Intervals:
    extents = set(sizes.large_effects(table, fault).values())
    return union(extent.may - extent.sure for extent in extents) - fault.pending("ok")


def _describe_unconfirmed(faults: list[RecordedFault]) -> Reason:
    if unverified := [f"{fault.f} {fault.name}" for fault in faults if not (fault.started and fault.healed)]:
        return Reason("uncertain", f"an unverified fault may have been active ({', '.join(unverified)})")
    fault = faults[0]
    hosts = join_with_and(sorted(fault.healed))
    return Reason("uncertain", f"{hosts} undid {fault.f} {fault.name} early, and it is unclear whether it was over")
