"""The figures of a run: its boot, its outages, and where its time went (docs/checking.md, "The figures").

They take the ops at face value, and decide nothing.  Verdicts, reports, `failover` and campaigns all get them here.
Each instant from the first start to our first stop is in the first of these states that applies:

    led          the group has converged; or no majority is certain to be apart, and it has a leader
    faulted      verified faults, and servers that boot, leave no healthy majority
    explained    a member of the majority is starved; or there is none for certain while the nemesis awaits an answer
    waiting      there is a healthy majority
    unobserved   a fault is in doubt, or servers have crashed
"""

from __future__ import annotations

from typing import Final

from onethrone.checker.facts import writes
from onethrone.checker.facts.conditions import certain_majority, converged, expected_majority, leaders
from onethrone.checker.facts.intervals import ALWAYS, Intervals, Span, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.results import seconds

LABELS: Final = {
    "longest_leaderless_s": "longest time without a leader",
    "leaderless_from_s": "longest leaderless period began at",
    "longest_boot_s": "time from startup to the first leader",
}
"""The labels of `outage_stats`."""


@derived
def led(table: Table) -> Intervals:
    """Returns when some server led a quorum."""
    return leaders(table).where()


@derived
def apart(table: Table) -> Intervals:
    """Returns when a healthy majority was certain to be apart."""
    return certain_majority(table).where(lambda majority: majority and not majority.gray)


@derived
def outages(table: Table) -> list[Span]:
    """Returns the times without a leader before our shutdown, whatever their cause.  The boot is among them."""
    return led(table).gaps(table.started_at, min(table.shutdown_at, table.last_time))


@derived
def elections(table: Table) -> Intervals:
    """Returns the parts of the outages in which a healthy majority was apart."""
    return Intervals(outages(table)) & apart(table)


def first_leader_at(table: Table) -> int | None:
    """Returns when the boot ended, in ns; None if nobody led before our shutdown."""
    time = led(table).first_from(table.started_at)
    return time if time <= min(table.shutdown_at, table.last_time) else None


def states(table: Table) -> dict[str, Intervals]:
    """Returns the times in each state."""
    majorities = certain_majority(table)
    starved = union(
        table.when("starved", of=majority.hosts).recorded.within(since, until)
        for since, until, majority in majorities
        if majority and table.when("starved").may
    )
    tests = {
        "led": converged(table, "recorded", "recorded") | (led(table) - apart(table)),
        "faulted": expected_majority(table, "sure").where(lambda majority: majority is None),
        "explained": starved | (table.when("unanswered").may - majorities.where()),
        "waiting": majorities.where(),
        "unobserved": ALWAYS,
    }
    rest, times = Intervals([(table.started_at, table.stopping_at)]), {}
    for state, applies in tests.items():
        times[state], rest = rest & applies, rest - applies
    return {state: times[state] for state in ("led", "waiting", "faulted", "explained", "unobserved")}


def stats(table: Table) -> dict[str, object]:
    """Returns the figures for `Result.stats`.  A group that never had a leader has no boot and no outage."""
    account = {"account_s": {state: seconds(times.length_ns) for state, times in states(table).items()}}
    if (led_at := first_leader_at(table)) is None:
        return {**account}
    later = [outage for outage in outages(table) if outage[0] > led_at]
    longest = max(later, key=lambda outage: outage[1] - outage[0], default=(0, 0))
    return {**outage_stats(led_at - table.started_at, longest), **account}


def write_stats(table: Table) -> dict[str, float]:
    """Returns the longest time without an acknowledged write, from the first leader to our shutdown; or nothing."""
    if (wait := writes.longest_wait(table, first_leader_at(table) or 0, table.shutdown_at)) is None:
        return {}
    figures = {"longest_without_write_s": seconds(wait[1] - wait[0]), "without_write_from_s": seconds(wait[0])}
    application_ns = writes.longest_wait_of_application(table)
    return figures if application_ns is None else figures | {"application_wait_s": seconds(application_ns)}


def outage_stats(boot_ns: int, longest_outage: Span) -> dict[str, float]:
    """Returns the `Result.stats` that `summary.LongestTimes` reads."""
    since, until = longest_outage
    return {
        "longest_leaderless_s": seconds(until - since),
        "leaderless_from_s": seconds(since),
        "longest_boot_s": seconds(boot_ns),
    }
