"""The referee on wrong names: the allowance after each, found by searching the ops of its fault."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import pairwise
from typing import NamedTuple

from tests.checker.referee.cluster import FOREVER, Ensemble, Interval, Value, is_small, wrong_names_of


class Allowance(NamedTuple):
    pairs: set[tuple[str, str]]
    wrong_since: float | None
    """None after a move."""
    time: Interval


class Names:
    def __init__(self, sorted_ops: list[Value], run: Value, ensemble: Ensemble) -> None:
        self.times = {"timeout_s": 10, "cache_s": 30, "negative_cache_s": 10} | (run.get("lookup_times") or {})
        self.ensemble, self.has_lease = ensemble, bool(run.get("lease"))
        steps = [op for op in sorted_ops if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
        faults = {op["value"]["fault"] for op in steps if "lookups" in op["value"] or wrong_names_of(op["value"])}
        faults |= {op["value"]["fault"] for op in steps if op["value"].get("moved")}
        of_faults = [[op for op in steps if op["value"]["fault"] == fault] for fault in faults]
        self.all = [one for ops in of_faults for one in (*self.after_wrong_names(ops), *self.after_moves(ops))]

    def length_s(self, lookups: Value) -> float:
        timeout_s, cache_s, negative_s = (self.times[name] for name in ("timeout_s", "cache_s", "negative_cache_s"))
        by_answer = {"nxdomain": negative_s, "servfail": negative_s, "stale": cache_s}
        by_answer["timeout"] = timeout_s + negative_s
        is_in_time = lookups.get("delay_s", FOREVER) < timeout_s / 2
        by_answer["slow"] = lookups["delay_s"] if is_in_time else by_answer["timeout"]
        return float(by_answer[lookups["answer"]] if lookups else max(by_answer.values()))

    def after_wrong_names(self, ops: list[Value]) -> Iterator[Allowance]:
        wrong: list[Value] = []
        for op in ops:
            size = op["value"].get("size")
            if (op["type"], op["value"]["step"]) == ("fail", "start"):
                wrong = []
            elif op["type"] != "fail" and wrong_names_of(op["value"]):
                wrong += [] if size is not None and is_small(size, self.ensemble) else [op]
            elif op["type"] == "ok" and wrong:
                yield self.until(op["time"], wrong)
                wrong = []
        if wrong:
            yield self.until(FOREVER, wrong)

    def until(self, end: float, wrong: list[Value]) -> Allowance:
        stated = [op["value"]["lookups"] for op in wrong if op["value"].get("lookups")]
        length = round(self.length_s(stated[-1] if stated else {}) * 1e9)
        backoff = min(end - wrong[0]["time"], 120e9) if self.has_lease else 0
        return Allowance(wrong_names_of(wrong[-1]["value"]), wrong[0]["time"], (end, end + length + backoff))

    def after_moves(self, ops: list[Value]) -> Iterator[Allowance]:
        decisive = [op for op in ops if op["type"] == "ok" or op["value"]["step"] == "start"]
        for start, back in pairwise(decisive):
            if start["value"]["step"] == "start" != back["value"]["step"] and start["type"] != "fail":
                pairs = {(a, b) for a in self.ensemble.sids for b in start["value"].get("moved", ()) if a != b}
                yield Allowance(pairs, None, (back["time"], back["time"] + round(self.times["cache_s"] * 1e9)))

    def allowance(self, hosts: Collection[str], time: Interval) -> float:
        """How much of this time lies in an allowance of these hosts."""
        spans = [one.time for one in self.all if len(hosts) > 1 and any({*pair} <= {*hosts} for pair in one.pairs)]
        cuts = sorted({*time, *(end for span in spans for end in span if time[0] < end < time[1])})
        return sum(b - a for a, b in pairwise(cuts) if time[0] < time[1] and any(x <= a and b <= y for x, y in spans))

    def hindrances(self, host: str) -> list[Interval]:
        """The times in which the clock of its boot stands."""
        own = [one for one in self.all if any(asker == host for asker, _ in one.pairs)]
        return [(one.wrong_since, one.time[1]) for one in own if one.wrong_since is not None]
