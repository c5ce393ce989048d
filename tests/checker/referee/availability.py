"""The referee on `availability`: a healthy majority that acknowledges no write."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, pairwise

from tests.checker.referee.case import INVALID, NOT_JUDGED, NOT_TESTED, UNKNOWN, Case
from tests.checker.referee.cluster import (
    FOREVER,
    Conditions,
    Interval,
    Value,
    follows,
    is_client,
    is_small,
    leads,
    without_sure,
)
from tests.checker.referee.liveness import Span, convergence_bound, is_known_limit, judge_windows, restores
from tests.checker.referee.time_account import Hosts, Stretch, explains, waits_run_out

IN_DOUBT = "in doubt"


@dataclass
class Window:
    conditions: Conditions | str
    places: list[int]
    over: int | None
    time: Interval
    failed: list[Interval] = field(default_factory=list)

    @property
    def members(self) -> Hosts:
        return frozenset() if isinstance(self.conditions, str) else self.conditions.members

    @property
    def lingering(self) -> bool:
        return not isinstance(self.conditions, str) and bool(self.conditions.lingering)


@dataclass
class Try:
    time: Interval
    op: Value
    stalled: bool = False


class Service:
    """What the clients of a group got, and when a write had to succeed."""

    def __init__(self, case: Case) -> None:
        self.case = case
        self.states_timeout = case.value.get("client_timeout_s") is not None
        self.timeout = round((case.value.get("client_timeout_s") or 2) * 10**9)
        self.bound = convergence_bound(case) + self.timeout
        self.greatest = list(accumulate((op["time"] for op in case.sorted), max))
        self.cut_off = list(self.servers_cut_off())
        self.windows = self.find_windows()
        self.tries = list(self.find_tries())
        self.loads = list(self.find_loads())
        least = min(10**9, case.detection)
        self.gaps = [(a, b) for a, b in pairwise([-FOREVER, *case.acknowledged, FOREVER]) if b - a > least]

    def servers_cut_off(self) -> Iterator[set[str]]:
        active: dict[str, list[str]] = {}
        for op, snapshot in zip(self.case.sorted, self.case.snapshots, strict=True):
            value: Value = op["value"] if op["process"] == "nemesis" else {"step": None}
            if (op["type"], value["step"]) in (("ok", "stop"), ("fail", "start")):
                active.pop(value["fault"], None)
            elif (
                value["step"] == "start"
                and (value.get("cuts_clients") or (not self.states_timeout and value.get("effects") == []))
                and not self.is_slight(snapshot.faults[value["fault"]].first["value"].get("size"))
            ):
                active[value["fault"]] = value.get("hosts") or []
            yield {host for hosts in active.values() for host in hosts}

    def is_slight(self, size: Value | None) -> bool:
        if size is None or not is_small(size, self.case.ensemble):
            return False
        return bool(round(20 * size.get("delay_s", 0) * 1e9) <= self.timeout)

    def leaders(self, n: int) -> set[str]:
        snapshot = self.case.snapshots[n]
        return {
            host
            for host in (snapshot.conditions.members if snapshot.conditions else ())
            if leads(snapshot.states[host])
        }

    def followed(self, n: int) -> set[str]:
        """The servers, anywhere, that lead and that a member of the majority follows."""
        snapshot, sids = self.case.snapshots[n], self.case.ensemble.sids
        members, states = snapshot.conditions.members if snapshot.conditions else (), snapshot.states
        return {
            host
            for host, state in states.items()
            if leads(state) and any(follows(states[member], state, sids[host]) for member in members)
        }

    def due_after(self, n: int) -> Conditions | str | None:
        case, snapshot = self.case, self.case.snapshots[n]
        is_partial = case.group is not None and len(case.ensemble.voters) < len(case.ensemble.sids)
        if snapshot.phase == "end" or (is_partial and snapshot.faults.possible):
            return None
        if snapshot.conditions and self.leaders(n) & self.cut_off[n]:
            return None if self.states_timeout else IN_DOUBT
        return without_sure(snapshot.conditions) or (None if snapshot.is_faulted else IN_DOUBT)

    def is_event(self, n: int) -> bool:
        op = self.case.sorted[n]
        if op["process"] == "nemesis":
            return op["type"] in ("ok", "info") and op["value"]["step"] != "arm"
        return restores(self.case, n) or op["f"] in ("stopped", "repaired") or self.case.changes_roles(n)

    def find_windows(self) -> list[Window]:
        ops, snapshots = self.case.sorted, self.case.snapshots
        due = [self.due_after(n) for n in range(len(ops))]
        windows, n = [], 1
        while n < len(ops):
            first, window = n, Window(due[n] or "", [], None, (0, 0))
            while n < len(ops):
                if due[n] == due[first]:
                    window.places.append(n)
                    n += 1
                    continue
                window.over = over = n
                while n < len(ops) and ops[over]["type"] == "invoke" and not self.is_event(n):
                    if due[n] == due[first] or not snapshots[n].faults.under_way:
                        break
                    n += 1
                if n == len(ops) or n == over or due[n] != due[first] or self.is_event(n):
                    break
                window.failed.append((max(self.greatest[first], ops[over]["time"]), self.greatest[n]))
                window.over = None
            end = self.greatest[-1] if window.over is None else ops[window.over]["time"]
            window.time = (self.greatest[first], max(self.greatest[first], end))
            windows += [window] if due[first] else []
        return windows

    def find_tries(self) -> Iterator[Try]:
        ops = [op for op in self.case.ops if is_client(op)]
        for n, op in enumerate(ops):
            if op["type"] == "invoke" and op["f"] in ("create", "connect"):
                same = [one for one in ops[n + 1 :] if all(one.get(k) == op.get(k) for k in ("f", "process", "value"))]
                answer = same[0] if same else op
                took = max(0, answer["time"] - op["time"]) if same else self.timeout
                if not same or answer["type"] in ("fail", "info"):
                    yield Try((op["time"], op["time"] + min(took, self.timeout)), answer, took > 2 * self.timeout)

    def find_loads(self) -> Iterator[Interval]:
        """From a first try to the next final read."""
        phase, begin, last = None, None, -FOREVER
        for op in self.case.ops if self.case.is_written else ():
            if (op["process"], op["f"]) == ("controller", "phase"):
                phase = {"all": "everyone"}.get(op["value"]["phase"], op["value"]["phase"])
            elif is_client(op) and op["f"] in ("create", "connect") and begin is None:
                begin = max(last, op["time"])
            elif is_client(op) and (op["f"], op["type"]) == ("read-all", "invoke") and phase in ("everyone", "end"):
                if begin is not None:
                    last = max(begin, op["time"])
                    yield begin, last
                begin = None
        if begin is not None:
            yield begin, FOREVER

    def under_load(self, time: Interval) -> list[Interval]:
        return [(max(a, time[0]), min(b, time[1])) for a, b in self.loads if max(a, time[0]) < min(b, time[1])]

    def counts(self, window: Window, attempt: Try) -> bool:
        for time in attempt.time:
            n = max((n for n in window.places if self.greatest[n] <= time), default=window.places[0])
            servers = self.leaders(n) or self.followed(n) if self.case.value.get("leader_reads") else window.members
            if attempt.op.get("server") not in servers & self.case.snapshots[n].roles.settled - self.cut_off[n]:
                return False
        return True

    def failures(self, window: Window, gap: Interval) -> list[Try]:
        within = [one for one in self.tries if gap[0] <= one.time[0] < gap[1] and one.time[1] <= gap[1]]
        return [one for one in within if one.op["f"] == "create" or self.counts(window, one)]

    def long_gaps(self) -> Iterator[tuple[Window, Interval]]:
        for window in self.windows:
            for begin, end in self.under_load((window.time[0], min(window.time[1], self.case.known_until()))):
                parts = [(max(a, begin), min(b, end)) for a, b in self.gaps]
                yield from ((window, (a, b)) for a, b in parts if b - a > self.bound)

    def expiries(self, window: Window, gap: Interval, convicted: Sequence[Interval]) -> list[tuple[float, Interval]]:
        """When the bound ran out while clients kept trying, and in which such time."""
        pause = max(self.timeout, (self.bound - self.timeout) // 3)
        runs: list[Interval] = []
        tries = [one for one in self.tries if gap[0] <= one.time[0] < gap[1] and not one.stalled]
        for begin, end in sorted(one.time for one in tries if self.counts(window, one)):
            if runs and begin - runs[-1][1] <= pause:
                runs[-1] = (runs[-1][0], max(end, runs[-1][1]))
            else:
                runs.append((begin, end))
        error = max(op.get("time_error", 0) for op in self.case.sorted if op["process"] in self.case.ensemble.sids)
        times = [(max(a, window.time[0] + error), min(b, gap[1], window.time[1] - error)) for a, b in runs]
        invoked = [change.invoke["time"] for change in self.case.members.changes.values()]
        return [
            (expiry, time)
            for time in times
            for bound in [self.case.grown(self.bound, window.members, time)]
            for restarts in [[*convicted, *((at, at + 1) for at in invoked if time[0] < at < time[1])]]
            for expiry in waits_run_out(self.case, window.members, time, bound, window.failed, restarts)
        ]

    def served(self, begin: float, end: float) -> bool:
        return not any(a < begin and end < b for a, b in self.gaps)

    def recovery(self, phase: str) -> str | None:
        """How the last such phase ended: "served", "failed" or "untried"; None if it had no majority."""
        ops = self.case.sorted
        starts = [n for n, op in enumerate(ops) if (op["process"], op["f"]) == ("controller", "phase")]
        first = max((n for n in starts if self.case.snapshots[n].phase == phase), default=len(ops))
        over = min((n for n in starts if n > first), default=len(ops))
        windows = [one for one in self.windows if one.members and any(first <= n < over for n in one.places)]
        if not windows:
            return None
        window, end = windows[-1], self.greatest[over] if over < len(ops) else FOREVER
        loads = [load for load in self.under_load(window.time) if load[0] < end]
        start, stop = loads[-1] if loads else (window.time[1], window.time[1])
        since = max(start, min(stop, end) - max(self.timeout, 2 * 10**9))
        if self.served(since, stop):
            return "served"
        if self.failures(window, (since, stop)):
            return "failed"
        for before in windows[-2:-1]:
            lately = max(before.time[0], self.greatest[first], stop - max(self.timeout, 2 * 10**9))
            if (
                before.members == window.members
                and (before.lingering or window.lingering)
                and self.served(lately, stop)
            ):
                return "served"
        return "served" if self.served(max(start, min(since, self.greatest[first])), stop) else "untried"


def is_excused(case: Case, window: Span, expiry: float, time: Interval, bound: float) -> bool:
    """Whether it is beside something gray, and within a known limit or from before those."""
    return bool(window.gray or window.lingering) and (
        bool(window.gray and not case.ensemble.has_sizes)
        or is_known_limit(case, window, expiry, time[1], case.grown(bound, window.hosts, time))
    )


def convicted_times(case: Case) -> list[Interval]:
    waits = [*judge_windows(case, gray=False)[0], *judge_windows(case, gray=True)[0]]
    return [time for span, expiry, time in waits if not is_excused(case, span, expiry, time, convergence_bound(case))]


def availability(case: Case) -> str:
    service = Service(case)
    if not any(begin < end for begin, end in service.loads):
        return NOT_JUDGED
    if not case.acknowledged:
        return UNKNOWN if {"durability", "best-history"} & set(case.value.get("unjudged") or ()) else NOT_TESTED
    recoveries = [service.recovery(phase) for phase in ("majority", "everyone")]
    gaps = list(service.long_gaps())
    convicted = convicted_times(case) if gaps else []
    limited = [
        time
        for span, expiry, time in (judge_windows(case, gray=True)[0] if gaps and case.ensemble.has_sizes else ())
        if is_excused(case, span, expiry, time, convergence_bound(case))
    ]
    ran_out: list[float] = []
    unknown, untested, met_limit = "failed" in recoveries, "untried" in recoveries, False
    for window, gap in gaps:
        expiries = service.expiries(window, gap, convicted)
        conditions = None if isinstance(window.conditions, str) else window.conditions
        span = Span(window.members, window.places[0], window.over, *window.time, conditions=conditions)
        for expiry, time in expiries:
            if not is_excused(case, span, expiry, time, service.bound):
                ran_out.append(expiry)
            elif not case.ensemble.has_sizes or case.of_time([expiry], unknown=False, tested=True) != INVALID:
                unknown = True
            else:
                met_limit = True  # which has tested the promise, whatever else happened
        stretch = Stretch(
            window.members or frozenset(case.snapshots[window.places[0]].roles.voters), gap, window.failed, limited
        )
        if not expiries and not explains(case, stretch, service.bound):
            untested = True
            unknown |= any(
                one.time[0] > gap[0] + service.bound - service.timeout for one in service.failures(window, gap)
            )
    unknown |= untested and service.states_timeout
    verdict = case.of_time(ran_out, unknown=unknown, tested=met_limit or (not untested and any(recoveries)))
    return case.unless_damage(verdict, ran_out) if verdict == INVALID else verdict
