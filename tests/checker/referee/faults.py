"""The effects of the nemesis, and starved hosts."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from math import inf
from typing import Any, NamedTuple

from tests.checker.referee.case import SECOND, Case, Op, Span, earliest, latest, ns

Fact = tuple[Any, ...]
"""A kind, a host, and perhaps more, as in ("drops", "n1", "n2")."""
Facts = frozenset[Fact]
OF_LINKS = ("drops", "degraded", "names")
GRAY = ("clock", "disk", "cpu", "data", "name", "unknown")
SIZED = ("degraded", "clock", "disk", "cpu", "names", "name")
NEVER_RECOVERED: Op = {"index": inf, "time": 2**62, "f": "recovered", "value": {}}


class Fault:
    def __init__(self, case: Case, ops: list[Op]) -> None:
        self.case, self.ops, self.type = case, ops, ops[0]["f"]
        self.value: Op = {name: value for op in reversed(ops) for name, value in op["value"].items()}
        starts = [op for op in ops if (op["type"], op["value"]["step"]) == ("ok", "start")]
        self.verified = any(op["value"].get("evidence") for op in starts)
        stops = [op["value"] for op in ops if (op["type"], op["value"]["step"]) == ("ok", "stop")]
        self.evidence: Op = stops[-1].get("evidence", {}) if stops else {}
        counts = [of[name] for of in self.evidence.values() for name in ("packets", "syncs", "lookups") if name in of]
        self.had_no_effect = bool(counts) and not any(counts)
        self.steps = list(self._steps())
        self.changes = list(self._changes())
        self.effects: Facts = frozenset().union(*(may for _, _, may in self.changes))
        self.had_no_effect |= not self.effects and any(of.get("looked_up") for of in self.evidence.values())
        self.since = ops[0]["time"]
        self.until = inf if self.changes[-1][2] else self.changes[-1][0]
        name = self.value["fault"]
        self.healed = [op for op in case.those("healed") if name in op["value"].get("faults", [name])]
        self.starts = [op for op in case.those("started") if case.latest_by_order(op) >= self.since]

    def _steps(self) -> Iterator[tuple[Op, Op]]:
        """The first and the last op of each step.  They are the same if the other one is missing."""
        ops = list(self.ops)
        while ops:
            first = ops.pop(0)
            answered = first["type"] == "invoke" and ops and ops[0]["type"] != "invoke"
            yield first, ops.pop(0) if answered else first

    def _changes(self) -> Iterator[tuple[float, Facts, Facts]]:
        """From when on which effects are done, and which may be."""
        done: Facts = frozenset()
        may = done
        yield -inf, done, may
        for first, last in self.steps:
            if last["type"] != "fail":
                asked = frozenset(filter(self._counts, self._listed(first["value"])))
                done, may = done & asked, may | asked
                yield first["time"], done, may
            if last["type"] == "ok":
                done = may = frozenset(filter(self._counts, self._listed(first["value"] | last["value"])))
                yield last["time"], done, may

    def _listed(self, value: Op) -> Iterator[Fact]:
        for effect in [] if value["step"] == "stop" else value.get("effects", [{"anything": []}]):
            for kind, hosts in effect.items():
                if kind in OF_LINKS:
                    yield from ((kind, host, peer) for host in hosts for peer in hosts[host] if peer != host)
                    yield from (("name", host) for host in hosts if kind == "names" and host in hosts[host])
                elif kind in ("down", "paused", *GRAY):
                    yield from ((kind, host) for host in hosts)
                else:
                    yield from (("unknown", host) for host in self.case.roles)

    def _counts(self, fact: Fact) -> bool:
        if self.had_no_effect and fact[0] in (*OF_LINKS, "name", "disk"):
            return False
        lookups, counted = self.value.get("lookups", {}), self.evidence.get(fact[1], {})
        if fact[0] in ("name", "names"):
            asked = {lookups.get("names", {}).get(name, fact[-1]) for name in counted.get("looked_up", ())}
            only_those = fact[0] == "name" or lookups.get("answer") in ("nxdomain", "servfail")
            return counted.get("lookups") != 0 and (fact[-1] in asked or not asked or not only_those)
        return not (fact[0] == "clock" and self.value.get("runs_ordinarily") and "lease" not in self.case.run)

    def is_large(self) -> bool:
        small = "size" in self.value and _is_small(self.case, self.value["size"])
        asked = filter(self._counts, self._listed(self.ops[0]["value"]))
        return any(fact[0] not in SIZED or not small for fact in self.effects.union(asked))

    def breaks_disk(self, host: str) -> bool:
        """Whether the host's disk fails, or is so slow that the server may exit."""
        size = self.value.get("size")
        return ("disk", host) in self.effects and (size is None or ns(size.get("delay_s", 0)) > self.case.detection)

    def at(self, time: float) -> tuple[Facts, Facts]:
        """The effects that surely hold, and those that may."""
        _, done, may = [change for change in self.changes if change[0] <= time][-1]
        done = done if self.verified else frozenset()
        since = max((b["time"] for _, b in self.steps if b["type"] == "ok" and b["time"] <= time), default=inf)
        healed = self.healed_by(time)
        starts = [op for op in self.starts if since <= op["time"] < self.until]
        started = {("down", op["process"]) for op in starts if earliest(op) <= time}
        asked = max([since, *(a["time"] for a, _ in self._applying() if a["time"] <= time)])
        back = {("down", op["process"]) for op in self.starts if asked <= earliest(op) and latest(op) <= time}
        return frozenset(fact for fact in done - started if fact[1] not in healed), may - back - self._undone(may, time)

    def _applying(self) -> list[tuple[Op, Op]]:
        """The steps that may have applied an effect."""
        return [(a, b) for a, b in self.steps if a["value"]["step"] != "stop" and b["type"] != "fail"]

    def healed_by(self, time: float) -> set[str]:
        """The hosts that may have undone the last confirmed step by themselves."""
        asked = [a for a, b in self.steps if b["type"] == "ok" and b["time"] <= time]
        return {op["process"] for op in self.healed if asked and earliest(op) <= time and not _precedes(op, asked[-1])}

    def shutdowns(self) -> Iterator[tuple[str, Span]]:
        """From each request to stop a server gracefully until its exit. It still runs in that time."""
        for op in self.case.those("stopped"):
            _, done, may = [change for change in self.changes if change[0] <= op["time"]][-1]
            if op["value"].get("asked") == "stop" and ("down", op["process"]) in may - done:
                yield op["process"], (self.since, op["time"])

    def _undone(self, facts: Facts, time: float) -> Facts:
        """The effects that are surely gone, since their hosts healed them and no step can have applied them again."""
        begun = [b for a, b in self._applying() if a["time"] <= time]
        healed = {
            op["process"]
            for op in self.healed
            if latest(op) <= time and all(b["type"] == "ok" and b["time"] < earliest(op) for b in begun)
        }
        hosts = set(self.value.get("hosts") or self.case.roles)
        return frozenset(
            fact
            for fact in facts
            if fact[0] not in ("down", "data", "unknown") and {fact[1], *hosts.intersection(fact[2:])} <= healed
        )


def _precedes(report: Op, step: Op) -> bool:
    """A report that the controller had received before it began a step is older, whatever its clock error."""
    return bool(latest(report) < step["time"] or (report["index"] < step["index"] and report["time"] <= step["time"]))


@lru_cache(maxsize=4)
def faults(case: Case) -> list[Fault]:
    active: dict[str, list[Op]] = {}
    over = []
    for op in case.ops:
        if op["process"] == "nemesis" and op["value"]["step"] != "arm":
            active.setdefault(op["value"]["fault"], []).append(op)
            if is_over(active[op["value"]["fault"]]):
                over.append(active.pop(op["value"]["fault"]))
    return [Fault(case, ops) for ops in [*over, *active.values()]]


def is_over(ops: list[Op]) -> bool:
    """Whether the fault with these ops was healed, or failed to start."""
    step = ops[-1]["type"], ops[-1]["value"]["step"]
    return step == ("ok", "stop") or (step == ("fail", "start") and len(ops) <= 2)


def with_effect(case: Case, *kinds: str) -> list[Fault]:
    return [fault for fault in faults(case) if any(fact[0] in kinds for fact in fault.effects)]


def effects_at(case: Case, time: float) -> tuple[set[Fact], set[Fact], list[Op], list[Op]]:
    """The large effects that surely hold and those that may, and then the same for the sizes of the small ones."""
    active = [(fault, *fault.at(time)) for fault in faults(case) if fault.since <= time < fault.until]
    sure, surely_small = _by_size(case, [(fault, some) for fault, some, _ in active])
    may, small = _by_size(case, [(fault, some) for fault, _, some in active])
    return sure, may, surely_small, small


def _by_size(case: Case, active: list[tuple[Fault, Facts]]) -> tuple[set[Fact], list[Op]]:
    """The large effects of these faults together, and the sizes of the small ones."""
    facts, small = {fact for _, some in active for fact in some}, {}
    for fact in facts:
        sizes = [fault.value.get("size") for fault, some in active if fact in some]
        if fact[0] in SIZED and None not in sizes:
            total = {name: sum(size.get(name, 0) for size in sizes if size) for name in ("loss", "delay_s", "drift")}
            if _is_small(case, total):
                small[fact] = total
    return facts - small.keys(), list(small.values())


def _is_small(case: Case, size: Op) -> bool:
    detection_s = min(case.detection / SECOND, case.run.get("lease", {}).get("duration_s", inf) / 4)
    limits = {"loss": 0.02 * min(1, detection_s), "delay_s": detection_s / 10, "drift": 0.1}
    return all(size.get(name, 0) <= limit for name, limit in limits.items())


def steps(case: Case, *outcomes: str, verified_only: bool = False) -> list[Span]:
    """When a step with one of these outcomes awaited its answer.  Those of small faults do not count."""
    return [
        (first["time"], fault.until if last["type"] == "invoke" else last["time"])
        for fault in faults(case)
        for first, last in fault.steps
        if last["type"].replace("invoke", "info") in outcomes and fault.is_large()
        if fault.verified or not verified_only
    ]


def allowances(case: Case, *, verified_only: bool = False) -> Iterator[tuple[set[str], Span]]:
    """The host that asked and the one that it looked up, and the time that they may need after a DNS fault."""
    times = {"timeout_s": 10, "cache_s": 30, "negative_cache_s": 10} | case.run.get("lookup_times", {})
    for fault in (fault for fault in faults(case) if fault.verified or not verified_only):
        lookups = fault.value.get("lookups", {})
        answer, seconds = lookups.get("answer"), times["timeout_s"] + times["negative_cache_s"]
        if answer is None:
            seconds = max(seconds, times["cache_s"])
        elif answer in ("nxdomain", "servfail", "stale"):
            seconds = times["cache_s" if answer == "stale" else "negative_cache_s"]
        elif answer == "slow" and 2 * lookups.get("delay_s", inf) < times["timeout_s"]:
            seconds = lookups["delay_s"]
        for fact in fault.effects & effects_at(case, fault.until - 1)[1]:
            if fact[0] in ("name", "names"):
                yield set(fact[1:]), (fault.until, fault.until + ns(seconds))
        returns = [op["time"] for op in fault.ops if op["type"] == "ok" and op["value"]["step"] != "start"]
        if returns:
            yield from (
                ({host}, (returns[0], returns[0] + ns(times["cache_s"]))) for host in fault.value.get("moved", ())
            )


class Period(NamedTuple):
    """A time in which a host was starved."""

    host: str
    may: Span
    lost: Span
    delay: int
    stood_still: bool


@lru_cache(maxsize=4)
def periods(case: Case) -> list[Period]:
    found = []
    for host in case.roles:
        starved: list[Op] = []
        for op in [*case.those("starved", "recovered", by=host), NEVER_RECOVERED]:
            if op["f"] == "starved":
                starved.append(op)
            elif starved and all(one["index"] < op["index"] for one in starved):
                found.append(_period(starved, op))
                starved = []
    return found


def _period(starved: list[Op], end: Op) -> Period:
    since, until = starved[0]["time"], end["time"]
    delays = [op["value"][name] for op in [*starved, end] for name in ("late_ns", "longest_ns") if name in op["value"]]
    delay, still = max(delays, default=until - since), all(op["value"].get("stood_still") for op in starved)
    may = min(map(earliest, starved)), latest(end)
    lost = (since, min(until, since + delay)) if still else may
    return Period(starved[0]["process"], may, lost, delay, still)
