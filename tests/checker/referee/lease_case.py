"""What the referee knows of a run with a lease: its terms, the leaderships, and the times that excuse a candidate."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise

from tests.checker.referee.case import INVALID, NOT_TESTED, UNKNOWN, VALID, Case
from tests.checker.referee.cluster import (
    ANYTHING,
    FOREVER,
    LINKS,
    Interval,
    Period,
    Value,
    earliest,
    fields_of,
    in_order,
    latest,
)
from tests.checker.referee.time_account import length, outside, spans

SECOND = 10**9
BACKOFF_MAX = 120 * SECOND


@dataclass
class Judgment:
    """What became of one promise."""

    violations: list[tuple[str, float]] = field(default_factory=list)
    """The code and the time of each."""
    limits: list[tuple[float, float, str]] = field(default_factory=list)
    """The `since`, `until` and `excuse` of each."""
    unknown: bool = False
    tested: bool = True

    @property
    def label(self) -> str:
        return INVALID if self.violations else UNKNOWN if self.unknown else VALID if self.tested else NOT_TESTED

    def accuse(self, code: str, time: float, *, withdrawn: bool) -> None:
        self.unknown |= withdrawn
        self.violations += [] if withdrawn else [(code, time)]


def number(op: Value, name: str) -> int:
    return fields_of(op).get(name) or 0


def window_start(op: Value) -> int:
    """The earliest time of an op that may have a window."""
    return earliest(op) - (number(op, "window_ns") if op["f"] in ("act", "want") else 0)


def touch(one: Interval, two: Interval) -> bool:
    return one[0] <= two[1] and two[0] <= one[1]


def merged(times: Iterable[Interval]) -> list[Interval]:
    joined: list[Interval] = []
    for begin, end in sorted(times):
        if joined and begin <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(joined[-1][1], end))
        else:
            joined.append((begin, end))
    return joined


@dataclass(eq=False)
class Leadership:
    host: str
    acts: list[Value]
    lead: Value | None = None
    resumed: bool = False
    """Whether only a silence began it."""

    @property
    def token(self) -> int | None:
        tokens = [fields_of(op).get("token") for op in (*self.acts, self.lead or {})]
        return next((token for token in tokens if token is not None), None)

    @property
    def announced(self) -> bool:
        return self.lead is not None or self.token is not None

    @property
    def begun(self) -> int:
        return min(map(latest, self.acts))

    @property
    def lasted(self) -> int:
        return max(map(window_start, self.acts))


def with_clocks_of_voters(op: Value, voters: list[str]) -> Value:
    """The op without `runs_ordinarily`, and without the `clock` effects that this removes in a run with a lease."""
    if op["process"] != "nemesis" or not op["value"].get("runs_ordinarily") or op["value"].get("effects") is None:
        return op
    effects = [
        {kind: [host for host in hosts if host in voters] if kind == "clock" else hosts for kind, hosts in one.items()}
        for one in op["value"]["effects"]
    ]
    return {**op, "value": op["value"] | {"effects": effects, "runs_ordinarily": None}}


class LeaseCase(Case):
    def __init__(self, ops: list[Value]) -> None:
        roles = {host: about.get("role") or "participant" for host, about in ops[0]["value"]["ensemble"].items()}
        self.candidates = [host for host in roles if roles[host] == "candidate"]
        self.voters = [host for host in roles if roles[host] == "participant"]
        ops = [with_clocks_of_voters(op, self.voters) for op in ops]
        super().__init__(ops, *in_order(ops))
        self.terms: Value = self.value["lease"]
        self.lease, self.takeover, self.grace, self.tolerance = (
            round((self.terms.get(name) or 0) * 1e9) for name in ("duration_s", "takeover_s", "grace_s", "tolerance_s")
        )
        self.strict, self.assumed, self.probed = (bool(self.terms.get(x)) for x in ("strict", "assumed", "probed"))
        self.pace = min(self.lease // 4, SECOND)
        self.tail = max(self.lease, self.grace)
        self.boot = self.bound("boot_s", 0, 15_000)
        self.places = {op["index"]: n for n, op in enumerate(self.sorted)}
        self.acts = self.reported(self.candidates, "act")
        self.steps = [op for op in self.sorted if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
        self.last_phase = next((op for op in self.reported(["controller"], "phase") if is_end(op)), None)
        self.greatest_time = max(op["time"] for op in self.sorted)

    def place(self, op: Value) -> int:
        return self.places[op["index"]]

    def reported(self, hosts: Sequence[str], *fs: str) -> list[Value]:
        return [op for op in self.sorted if op["process"] in hosts and op["f"] in fs]

    def between(self, one: Value | None, two: Value, *fs: str) -> list[Value]:
        """The ops of the host of `two` that are sorted after `one`, if that is given, and ahead of `two`."""
        ops = self.sorted[0 if one is None else self.place(one) + 1 : self.place(two)]
        return [op for op in ops if op["process"] == two["process"] and op["f"] in fs]

    def times_when(self, holds: Sequence[bool]) -> list[Interval]:
        """From the `time` of each op after which something holds, to that of the op after which it no longer does."""
        return [
            (self.sorted[first]["time"], FOREVER if over is None else self.sorted[over]["time"])
            for first, over in spans(holds)
            if holds[first]
        ]

    def possible(self, matches: Callable[[tuple[str, ...]], bool]) -> list[Interval]:
        return self.times_when([any(map(matches, snapshot.faults.possible)) for snapshot in self.snapshots])

    def is_missing_events(self, hosts: Iterable[str]) -> bool:
        return bool(self.silent_hosts().intersection(hosts))

    # Leaderships

    def silence(self, previous: Value, act: Value) -> int:
        """The length of the silence that an act follows; 0 if it follows none."""
        gap = act["time"] - previous["time"]
        return gap if gap > self.pace and not number(act, "folded") else 0

    def begins_leadership(self, current: Leadership, act: Value) -> bool:
        previous, token = current.acts[-1], fields_of(act).get("token")
        announced = current.lead is not None if self.terms.get("volatile") else current.announced
        return bool(
            self.between(previous, act, "lead", "want")
            or (not self.probed and self.between(previous, act, "started", "stopped"))
            or (token is not None and current.token not in (None, token))
            or (self.probed and self.silence(previous, act))
            or (self.silence(previous, act) > self.lease and not announced)
        )

    @cached_property
    def first_leaderships(self) -> list[Leadership]:
        """Those of the first step."""
        leaderships: list[Leadership] = []
        for act in self.acts:
            current = next(
                (leadership for leadership in reversed(leaderships) if leadership.host == act["process"]), None
            )
            if current is None or self.begins_leadership(current, act):
                leads = self.between(current.acts[-1] if current else None, act, "lead")
                marks = not current or self.between(current.acts[-1], act, "lead", "want", "started", "stopped")
                leaderships.append(Leadership(act["process"], [act], leads[-1] if leads else None, resumed=not marks))
            else:
                current.acts.append(act)
        return leaderships

    def ended_between(self, leadership: Leadership, previous: Value, act: Value) -> list[Leadership]:
        """The leaderships that divide this one between two of its acts."""
        if self.probed or not self.silence(previous, act) or leadership.announced:
            return []
        return [
            other
            for other in self.first_leaderships
            if other.host != leadership.host
            if self.place(other.acts[0]) > self.place(leadership.acts[0])
            or (previous is leadership.acts[0] and leadership.resumed)
            if previous["time"] < other.acts[-1]["time"] < act["time"]
        ]

    @cached_property
    def leaderships(self) -> list[Leadership]:
        parts = []
        for leadership in self.first_leaderships:
            parts.append(Leadership(leadership.host, leadership.acts[:1], leadership.lead))
            for previous, act in pairwise(leadership.acts):
                if self.ended_between(leadership, previous, act):
                    parts.append(Leadership(leadership.host, []))
                parts[-1].acts.append(act)
        return sorted(parts, key=lambda leadership: (leadership.begun, self.place(leadership.acts[0])))

    def acts_after_unclear_silences(self) -> list[Value]:
        return [
            act
            for leadership in self.first_leaderships
            for previous, act in pairwise(leadership.acts)
            for other in self.ended_between(leadership, previous, act)
            if previous["time"] < other.acts[0]["time"] < act["time"]
        ]

    @cached_property
    def lead_moved(self) -> bool:
        end = self.place(self.last_phase) if self.last_phase else FOREVER
        return len({act["process"] for act in self.acts if self.place(act) < end}) > 1

    @cached_property
    def clock_faults(self) -> list[tuple[set[str], Value | None, Interval]]:
        return self.faults_of("clock")

    @cached_property
    def stall_faults(self) -> list[tuple[set[str], Value | None, Interval]]:
        return self.faults_of("disk") + self.faults_of("cpu")

    def faults_of(self, kind: str) -> list[tuple[set[str], Value | None, Interval]]:
        """The hosts, the size and the time of each."""
        faults: list[tuple[set[str], Value | None, Interval]] = []
        active: dict[str, int] = {}
        for op in self.steps:
            value = op["value"]
            hosts = {host for effect in value.get("effects") or () for host in effect.get(kind) or ()}
            if (op["type"], value["step"]) in (("ok", "stop"), ("fail", "start")):
                if (n := active.pop(value["fault"], None)) is not None:
                    faults[n] = (*faults[n][:2], (faults[n][2][0], op["time"]))
            elif hosts and value["step"] == "start" and value["fault"] not in active:
                active[value["fault"]] = len(faults)
                faults.append((hosts, value.get("size"), (op["time"], FOREVER)))
        return faults

    # What the store forgot

    @cached_property
    def data_losses(self) -> list[Interval]:
        losses = list(self.forgetting_faults())
        if self.terms.get("volatile"):
            losses += self.possible(lambda effect: effect[0] == "down" and effect[1] in self.voters)
            for stop in self.reported(self.voters, "stopped"):
                starts = [op for op in self.reported([stop["process"]], "started") if self.place(op) > self.place(stop)]
                if self.snapshots[self.place(stop)].phase != "end":
                    losses.append((stop["time"], starts[0]["time"] if starts else FOREVER))
        return losses

    def forgetting_faults(self) -> Iterator[Interval]:
        for n, op in enumerate(self.steps):
            if op["value"].get("forgets") and op["value"]["step"] == "start":
                ends = [
                    later["time"]
                    for later in self.steps[n:]
                    if later["value"]["fault"] == op["value"]["fault"]
                    if (later["type"], later["value"]["step"]) in (("ok", "stop"), ("fail", "start"))
                ]
                yield op["time"], min(ends, default=FOREVER)


def is_end(phase: Value) -> bool:
    return bool(phase["value"]["phase"] == "end")


@dataclass(frozen=True)
class Stall:
    host: str
    time: Interval
    length: float
    period: Period | None = None
    """None for a `paused`, a slow disk and a throttled CPU."""


class Suspect:
    """A suspect time, and its excuses."""

    def __init__(self, case: LeaseCase, hosts: Sequence[str], since: float, until: float) -> None:
        self.case, self.hosts, self.since, self.until = case, hosts, since, until
        self.stalls = [Stall(p.host, p.may_have_lost, p.delay, p) for p in case.periods if p.host in hosts]
        for host in hosts:
            self.stalls += [Stall(host, t, t[1] - t[0]) for t in case.possible(("paused", host).__eq__)]
            for hit, size, (begin, end) in case.stall_faults:
                if host in hit and (delay_s := (size or {}).get("delay_s")):
                    self.stalls.append(Stall(host, (begin, end), min(round(delay_s * 1e9), end - begin)))
        self.long = [stall for stall in self.stalls if 2 * stall.length >= case.lease]
        short = [s for s in self.stalls if s not in self.long and touch(s.time, (since - case.lease, until))]
        greatest = max(sum(stall.length for stall in short if stall.host == host) for host in hosts)
        self.allowance = case.tolerance + min(greatest, case.lease // 2)

    def grace(self, pauses: list[Interval]) -> list[Interval]:
        before = [end for begin, end in pauses if begin <= self.since + self.allowance]
        later = [end for begin, end in pauses if begin > self.since + self.allowance]
        starts = before[-1:] if before and before[-1] >= self.since - self.case.grace else later[:1]
        covered, remaining = [], float(self.case.grace)
        for begin, end in outside((min(starts, default=FOREVER), FOREVER), pauses):
            covered.append((begin, min(end, begin + remaining)))
            remaining -= end - begin
            if remaining <= 0:
                break
        return covered

    def excuses(self, long_stalls: list[Stall]) -> list[tuple[str, Interval]]:
        """Each excuse with a time that it covers, in the order of the table."""
        case = self.case
        excuses = []
        for host in self.hosts:
            pauses = merged(stall.time for stall in long_stalls if stall.host == host)
            excuses += [("outlived" if case.probed else "paused", time) for time in (*pauses, *self.grace(pauses))]
        for host in self.hosts if case.probed else ():
            held = [
                (window_start(t.acts[0]), latest(t.acts[-1]) + case.lease) for t in case.leaderships if t.host == host
            ]
            downs = [down for down in case.possible(("down", host).__eq__) if any(touch(down, time) for time in held)]
            excuses += [("outlived", (a, b + case.boot + case.tail)) for a, b in downs]
        if case.probed and case.last_phase:
            excuses.append(("outlived", (case.last_phase["time"], FOREVER)))
        excuses += [("store-lost-data", (a, b + case.tail)) for a, b in case.data_losses]
        if not case.voters:
            apart = case.possible(lambda effect: effect[0] in LINKS and set(effect[1:]) == set(self.hosts))
            excuses += [("no-store", (a, b + min(b - a, BACKOFF_MAX) + case.takeover)) for a, b in apart]
        return excuses + [("clock", time) for time in self.by_clocks([time for _, time in excuses])]

    def clock_faults(self) -> Iterator[tuple[Value | None, Interval]]:
        case = self.case
        for hosts, size, (begin, end) in case.clock_faults:
            if hosts & {*self.hosts, *case.voters} and touch((begin, end + case.tail), (self.since, self.until)):
                yield size, (begin, end)

    def by_clocks(self, covered: list[Interval]) -> Iterator[Interval]:
        errors, times = 0.0, []
        for size, (begin, end) in self.clock_faults():
            times.append((begin, end + self.case.tail))
            if size is None:
                errors = FOREVER
            else:
                errors += round(size.get("delay_s", 0) * 1e9 + size.get("drift", 0) * (min(end, self.until) - begin))
        right = outside((self.since, self.until), times)
        for begin, end in outside((self.since, self.until), [*covered, *right]):
            if errors > 0 and begin < end:
                yield begin, min(end, begin + errors)
                errors -= end - begin

    def uncovered(self, times: Iterable[Interval]) -> float:
        return length(outside((self.since, self.until), times))

    def is_excused(self, long_stalls: list[Stall] | None = None) -> bool:
        excuses = self.excuses(self.long if long_stalls is None else long_stalls)
        return self.uncovered(time for _, time in excuses) <= self.allowance

    def excuse(self) -> str:
        covering = (name for name, time in self.excuses(self.long) if self.uncovered([time]) < self.uncovered([]))
        return next(covering, "stalled")

    def is_stalled(self) -> bool:
        return self.is_excused() and self.excuse() == "stalled"

    def is_in_doubt(self) -> bool:
        unknown = self.case.possible(lambda effect: effect in ANYTHING)
        return any(touch(time, (self.since - self.case.tail, self.until)) for time in unknown)

    def depends_on_the_lease(self) -> bool:
        long_stalls = [stall for stall in self.stalls if stall in self.long or stall.period is None]
        return self.case.assumed and any(begin <= self.since <= end for _, (begin, end) in self.excuses(long_stalls))

    def needs_an_unsized_clock(self) -> bool:
        others = [time for name, time in self.excuses(self.long) if name != "clock"]
        return self.uncovered(others) > self.allowance and any(size is None for size, _ in self.clock_faults())

    def is_only_slowed(self) -> bool:
        grace = self.case.grace
        whole = [s for s in self.long if s.period is None and s.length >= s.time[1] - s.time[0]]
        return not self.is_excused(whole) and any(
            touch(stall.time, (self.since - grace, self.until))
            and self.until - self.since > stall.length + grace + self.allowance
            for stall in self.long
            if stall not in whole
        )
