"""Compares gaps with their deadline (checker/rules.md, "Deadlines"), one moment at a time.

Each guarantee is timed twice. The *worst case* applies only the allowances, and a gap that is late in it cannot pass.
The *best case* also applies the uncertainties, and a gap that is still late is a violation.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import groupby
from math import inf
from typing import NamedTuple

from tests.checker.referee import cpu
from tests.checker.referee.case import SECOND, Case, Op, Span, ns
from tests.checker.referee.faults import allowances, faults, steps
from tests.checker.referee.members import Hosts, changes
from tests.checker.referee.moments import Moment
from tests.checker.referee.restarts import Boot


class Tick(NamedTuple):
    moment: Moment
    duty: object
    """What is due and not met, or something false.  A wait lasts while it stays the same."""
    hosts: Hosts
    runs: bool = True
    expected: Hosts = frozenset()
    """Further hosts whose stalls count, because they have to act in the worst case."""
    missing: Hosts = frozenset()
    """The hosts without which the others certainly were a healthy majority."""


Wait = list[Tick]


def waits(case: Case, ticks: Iterable[Tick]) -> Iterator[Wait]:
    checked = (tick for tick in ticks if case.first <= tick.moment.since < case.horizon)
    return (list(wait) for duty, wait in groupby(checked, lambda tick: tick.duty) if duty)


def within(moment: Moment, spans: Iterable[Span]) -> bool:
    return any(since <= moment.since < until for since, until in spans)


def span_of(wait: Wait) -> Span:
    return wait[0].moment.since, wait[-1].moment.until


def length(ticks: Iterable[Tick]) -> float:
    return sum(tick.moment.until - tick.moment.since for tick in ticks if tick.runs)


def grown(case: Case, wait: Wait, deadline: float, *, is_best_case: bool = True) -> float:
    def added(sizes: list[Op]) -> float:
        most = {name: max((size[name] for size in sizes), default=0) for name in ("loss", "delay_s", "drift")}
        return SECOND * (most["loss"] > 0) + ns(20 * most["delay_s"]) + most["drift"] * deadline

    def may_be_misled(tick: Tick) -> bool:
        return within(tick.moment, (span for hosts, span in allowed if not hosts & tick.missing))

    after_dns = allowances(case, verified_only=not is_best_case)
    allowed = [(hosts, span) for hosts, span in after_dns if len(wait[0].hosts) > 1 and hosts <= wait[0].hosts]
    minor = [tick.moment.surely_small for tick in wait] + [tick.moment.small for tick in wait if is_best_case]
    return deadline + max(map(added, minor)) + length(filter(may_be_misled, wait))


def is_unobserved(case: Case, *hosts: str) -> bool:
    """Whether the history is too unreliable to prove that these hosts missed a deadline."""
    return not _contenders(case, hosts).isdisjoint([*case.silent, *case.end.get("hindered", ())])


def _contenders(case: Case, hosts: Iterable[str]) -> set[str]:
    return {*hosts, *case.hosts("candidate")}.union(*(members.voters for _, members in changes(case).timeline))


def becomes_unreliable(case: Case) -> bool:
    """Whether the history proves nothing from some time on. The referee does not know from when."""
    return "disturbed" in case.end or changes(case).disputed or any("forgets" in f.value for f in faults(case))


def late_in_best_case(
    case: Case, ticks: Iterable[Tick], deadline: float, boots: Collection[Boot] = (), extension=lambda wait: 0
) -> Iterator[Wait]:
    """The pieces that exceed the deadline even after the uncertainties."""
    unheard, failed_steps = {("unheard", host) for host in case.voters}, steps(case, "fail")
    for wait in waits(case, ticks):
        hosts = wait[0].hosts
        if length(wait) <= deadline or is_unobserved(case, *hosts):
            continue
        whole = wait[0].moment.since, wait[-1].moment.until
        vague = cpu.vague_suspensions(case, hosts | wait[0].expected, whole, deadline)
        splits = [
            *cpu.stalls(case, hosts | wait[0].expected, vague),
            (case.disk_full_since(*_contenders(case, hosts)), inf),
        ]
        split = (t._replace(duty=not (within(t.moment, splits) or unheard & t.moment.may)) for t in wait)
        for piece in waits(case, split):
            counted = [tick for tick in piece if tick.runs and not within(tick.moment, failed_steps)]
            lost = cpu.lost_time(case, hosts, [tick.moment for tick in counted])
            for period in vague:
                inside = length(tick for tick in counted if within(tick.moment, [period.may]))
                lost += min(inside, cpu.wasted(case, period, deadline) - period.delay)
            lost += sum(boot.lost for boot in boots if boot.host in hosts and within(piece[0].moment, [boot.overtime]))
            if length(counted) - lost > grown(case, piece, deadline) + extension(piece):
                yield piece


def late_in_worst_case(case: Case, ticks: Iterable[Tick], deadline: float) -> Iterator[Wait]:
    """The pieces that exceed the deadline after the allowances alone."""
    return (wait for wait in waits(case, ticks) if length(wait) > grown(case, wait, deadline, is_best_case=False))
