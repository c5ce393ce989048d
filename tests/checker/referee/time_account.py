"""The referee on "The account of time": the clock that accuses, and the stretches that must be explained."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import accumulate

from tests.checker.referee.case import Case
from tests.checker.referee.cluster import (
    FOREVER,
    Conditions,
    Interval,
    Period,
    does_not_run,
    fields_of,
    impairs,
    starts_small_fault,
)

Hosts = frozenset[str]

STATES = ("led", "waiting", "faulted", "excused", "unobserved")


def spans(values: Sequence[object]) -> list[tuple[int, int | None]]:
    """The longest runs of equal values: the place of the first, and that of the first one after it, if any."""
    begins = [n for n, value in enumerate(values) if n == 0 or values[n - 1] != value]
    return list(zip(begins, [*begins[1:], None], strict=True))


def outside(time: Interval, holes: Iterable[Interval]) -> list[Interval]:
    """The parts of a time that the holes leave, in their order.  A hole of no length cuts it, too."""
    parts = [time]
    for begin, end in holes:
        if begin <= end:
            parts = [(a, b) for x, y in parts for a, b in ((x, min(y, begin)), (max(x, end), y)) if a < b]
    return [(a, b) for a, b in parts if a < b]


def length(parts: Iterable[Interval]) -> float:
    return sum(end - begin for begin, end in parts)


def waits_run_out(
    case: Case, hosts: Hosts, time: Interval, bound: float, failed: list[Interval], unobserved: list[Interval]
) -> list[float]:
    """When the clock passes the bound, for each wait of a measured time in which it does."""
    periods = [period for period in case.periods if period.host in hosts]
    vague = [period for period in periods if period.stood_still and 0 < period.delay < length([period.by_time])]
    stalls = [period for period in periods if case.is_stall(period)]
    stops = [*failed, *(period.may_have_lost for period in periods if period not in vague)]

    def shared(period: Period, wait: Interval) -> float:
        return min(period.may_have_lost[1], wait[1]) - max(period.may_have_lost[0], wait[0])

    def runs_out(wait: Interval, remaining: float) -> list[float]:
        remaining += sum(max(0, min(period.delay, shared(period, wait))) for period in vague)
        for begin, end in outside(wait, stops):
            if end - begin > remaining:
                return [begin + remaining]
            remaining -= end - begin
        return []

    expiries = []
    for whole in outside(time, [*(period.may_have_lost for period in stalls if period not in vague), *unobserved]):
        restarts = [period.may_have_lost for period in stalls if period in vague and shared(period, whole) > 0]
        certain = [expiry for wait in outside(whole, restarts) for expiry in runs_out(wait, bound)]
        expiries += certain or runs_out(whole, (len(restarts) + 1) * bound)
    return expiries


@dataclass
class Stretch:
    hosts: Hosts
    time: Interval
    invoked: list[Interval]
    """The times in which an `invoke` excused it."""
    brief: list[Interval] = field(default_factory=list)
    is_gray: bool = False


def stopping_quorum(case: Case, hosts: Hosts) -> Iterator[Interval]:
    """The graceful stops that left these hosts no quorum."""
    for op, snapshot in zip(case.sorted, case.snapshots, strict=True):
        if op["f"] == "stopped" and fields_of(op).get("asked") == "stop":
            asking = [
                one for one in snapshot.faults.values() if one.under_way and ("down", op["process"]) in one.invoked
            ]
            rest = {host for host in hosts if ("down", host) not in snapshot.faults.ours}
            if asking and rest != hosts and not case.snapshots[-1].ensemble.are_quorum(rest):
                yield max(one.first["time"] for one in asking), op["time"]


def explains(case: Case, stretch: Stretch, bound: float) -> bool:
    time = (stretch.time[0], min(stretch.time[1], case.bounds_end()))
    bound = case.grown(bound, stretch.hosts, time)
    uncounted = [*stretch.brief, *stopping_quorum(case, stretch.hosts)]
    leaderless = length(outside(time, uncounted))
    if leaderless <= bound:
        return True
    periods = [period for period in case.periods if period.host in stretch.hosts]
    excused = [*stretch.invoked, *uncounted, *(period.known_lost for period in periods)]
    stops = [*stretch.invoked, *uncounted, *(period.known_lost for period in periods if not case.is_stall(period))]
    stalls = [period for period in periods if case.is_stall(period)]
    early = [period.known_lost if period.stood_still else period.by_time for period in stalls]
    ends = [period.by_time[1] for period in stalls]
    late = [(a, b) if end == FOREVER else (end - (b - a), end) for (a, b), end in zip(early, ends, strict=True)]
    error = max(op.get("time_error", 0) for op in case.sorted)
    allowed = bound + 2 * error * (error <= 250 * 10**6)
    return (
        leaderless - length(outside(time, excused)) <= bound
        and leaderless <= 3 * bound
        and all(length(outside(wait, stops)) <= allowed for wait in [*outside(time, early), *outside(time, late)])
    )


def by_greatest_time(case: Case, first: int, over: int | None) -> Interval:
    """From one sorted op to another, or to the last."""
    times = [op["time"] for op in case.sorted]
    return max(times[: first + 1]), max(times if over is None else times[: over + 1])


class Account:
    """The state of each instant of a run, or of one of its groups."""

    def __init__(self, case: Case) -> None:
        self.case = case
        greatest = list(accumulate((op["time"] for op in case.sorted), max))
        after = list(zip(greatest, case.sorted, case.snapshots, strict=True))
        stops = [
            n
            for n, (_, op, snapshot) in enumerate(after)
            if op["f"] == "stopped" and op["process"] != "nemesis" and snapshot.phase == "end"
            if not snapshot.ensemble.are_quorum(
                voter for voter in snapshot.roles.voters if not does_not_run(case.ensemble, snapshot.runs, voter)
            )
        ]
        self.over = min([len(after), *stops])
        """The place of the op that ends the account."""
        self.end = greatest[min(self.over, len(after) - 1)]
        runs = [time for time, _, snapshot in after if any(snapshot.runs[voter] for voter in snapshot.roles.voters)]
        creations = [
            op["time"]
            for op in case.ops
            if (op["process"], op["f"]) == ("controller", "group") and op["value"]["group"] == case.group
        ]
        self.begin = max([min(runs, default=self.end), *creations])
        self.times = [min(max(time, self.begin), self.end) for time in greatest]

    def between(self, first: int, over: int | None) -> Interval:
        """The time of the account from one sorted op to another, or to its end."""
        return self.times[first], self.end if over is None else self.times[over]

    @cached_property
    def has_leader(self) -> list[bool]:
        return [snapshot.has_leader() for snapshot in self.case.snapshots]

    def state_after(self, n: int) -> str:
        snapshot = self.case.snapshots[n]
        majority = snapshot.situation.majority
        if majority is not None:
            awake = majority - self.case.stalled_after(n)
            if snapshot.has_converged(majority) or (self.has_leader[n] and snapshot.has_converged(awake)):
                return "led"
            return "excused" if majority & self.case.starved_after(n) else "waiting"
        if self.has_leader[n]:
            return "led"
        if snapshot.conditions is not None:
            return "excused" if snapshot.conditions.members & self.case.starved_after(n) else "waiting"
        if snapshot.is_faulted:
            return "faulted"
        return "excused" if snapshot.faults.under_way else "unobserved"

    @cached_property
    def states(self) -> list[str]:
        """One after each sorted op."""
        return [self.state_after(n) for n in range(len(self.times))]

    def members(self) -> Iterator[Conditions | None]:
        """After each op: the verified conditions after the last op that may end a stretch."""
        members, snapshots = None, self.case.snapshots
        for n, op in enumerate(self.case.sorted):
            if op["process"] == "nemesis":
                counts = op["type"] == "ok"
            else:
                stopped = op["f"] == "stopped" and not snapshots[n].faults.under_way
                counts = (
                    stopped
                    or self.case.changes_recovering(n)
                    or (op["f"] == "state" and snapshots[n - 1].states[op["process"]] is None)
                )
            members = snapshots[n].verified.conditions if counts or self.case.decides(n) else members
            yield members

    def is_brief(self, first: int, over: int, members: list[Conditions | None]) -> bool:
        """Whether the stretch before place `first` goes on at `over`, although the group was led in between."""
        case, (begin, end) = self.case, self.between(first, over)
        last = case.snapshots[over]
        return (
            not {self.states[first - 1], self.states[over]} & {"led", "faulted"}
            and len(set(members[first - 1 : over + 1])) == 1
            and end - begin < case.detection
            and not case.wrote_soon_after(begin)
            and last.phase != "end"
            and not (last.faults.under_way and last.conditions)
            and not any(
                op["value"].get("evidence") and not starts_small_fault(op, case.snapshots[n].faults)
                for n, op in enumerate(case.sorted[first + 1 : over + 1], first + 1)
                if (op["process"], op["type"]) == ("nemesis", "ok") and op["value"]["step"] == "start"
            )
        )

    def stretches(self) -> Iterator[Stretch]:
        snapshots, members = self.case.snapshots, list(self.members())
        brief = [
            (first, over)
            for first, over in spans(self.states)
            if self.states[first] == "led" and first and over is not None and self.is_brief(first, over, members)
        ]
        leaderless = [
            state not in ("led", "faulted") or any(first <= n < over for first, over in brief)
            for n, state in enumerate(self.states)
        ]
        for first, over in spans(list(zip(leaderless, members, strict=True))):
            if leaderless[first]:
                places = [n for n in range(first, min(self.over, over or self.over)) if self.states[n] != "led"]
                due = {n: snapshots[n].conditions or snapshots[n].verified.conditions for n in places}
                hosts = {host for n, one in due.items() for host in (one.members if one else snapshots[n].roles.voters)}
                is_gray = any(one.is_for_gray_failures for n in places if (one := snapshots[n].conditions))
                invoked = [
                    self.between(n, n + 1 if n + 1 < len(snapshots) else None)
                    for n in places
                    if self.states[n] == "excused" and snapshots[n].conditions is None
                ]
                times = [self.between(*leadership) for leadership in brief]
                yield Stretch(frozenset(hosts), self.between(first, over), invoked, times, is_gray)

    def boots(self, host: str) -> Iterator[list[Interval]]:
        """The timed parts of each boot of a server."""
        snapshots = self.case.snapshots
        booting = [snapshot.situation.boots(host) for snapshot in snapshots]
        alive = next((n for n, snapshot in enumerate(snapshots) if snapshot.runs[host] is not None), None)
        if alive is not None and self.case.sorted[alive]["f"] == "state" and host not in self.case.ensemble.spares:
            yield [self.between(0, alive)]
        hindered = [impairs(one.faults.verified, host) or host in one.absent | one.roles.outsiders for one in snapshots]
        excused = [self.between(n, over) for n, over in spans(hindered) if hindered[n]]
        excused += self.case.names.hindrances(host)
        yield from (outside(self.between(n, over), excused) for n, over in spans(booting) if booting[n])

    def has_slow_boot(self) -> bool:
        ensemble, bound = self.case.ensemble, self.case.bound("boot_s", 0, 15_000)
        timed = ensemble.sids if self.case.group is None else ensemble.voters
        return any(length(parts) > bound for host in timed for parts in self.boots(host))

    def figures(self) -> dict[str, float]:
        """The nanoseconds in each state, and the longest time without a leader after the boot, before the shutdown."""
        totals = dict.fromkeys(STATES, 0.0)
        for n, over in spans(self.states):
            totals[self.states[n]] += length([self.between(n, over)])
        regained = [(n, self.times[n]) for n, _ in spans(self.has_leader) if self.has_leader[n]]
        ends = [  # one that is sorted in late does not shorten an outage that is over
            max([op["time"], *(time for m, time in regained if m < n)])
            for n, op in enumerate(self.case.sorted)
            if op["f"] == "phase" and op["value"]["phase"] == "end"
        ]
        led = [self.between(n, over) for n, over in spans(self.has_leader) if self.has_leader[n]]
        first_leader = min((since for since, _ in led), default=self.end)
        return totals | {
            "longest_leaderless": max(
                (length([outage]) for outage in outside((first_leader, min([self.end, *ends])), led)), default=0
            )
        }
