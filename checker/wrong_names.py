"""Wrong names, and the time that they may cost after they are right again (docs/judging.md, "Wrong names").

The model.  While a host gets no answer or a wrong one for a name, its link to that name's host is gray
(`checker.fault_effects`).  The end of the fault does not reach the process at once: a lookup may still wait, and a
cache may still hold the answer.  That time is the *allowance*.  It follows from the run's `LookupTimes`:

===============================  =======================================================================
after                            the allowance is
===============================  =======================================================================
`nxdomain`, `servfail`           `negative_cache_s`
`timeout`                        `timeout_s` + `negative_cache_s`
`slow`                           the delay; as for `timeout` if one of the two tries may have given up
`stale`                          `cache_s`
a move, from the host's return   `cache_s`, even if the name followed at once or nobody looked it up
===============================  =======================================================================

The rules:

1.  The bound of a wait grows by the time that the wait shares with an allowance.
2.  It does so only if both the host that asked and the one that it looked up are among those that wait.  A leader
    steps down by itself, so that bound never grows.
3.  A host that looked nothing up during the fault had no wrong names, and one that looked up only others' did not lack
    its own.  A lookup that fails at once touches no other link.  After any other answer, all of the host's links stay
    gray: a lookup that hangs may have held up the rest, and a stale address may lead to a third host.
4.  With a lease, the allowance is longer by the length of the fault: clients of a store back off.
5.  The clock of a host's boot stands while it gets wrong answers, and during their allowance.

Example: the bound is 11 s, and n3's resolver is silent until 20 s.  With glibc, all three must have converged by 41 s.
If n3 is down, n1 and n2 have only their 11 s.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from onethrone.checker.fault_effects import Effects
from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.schema import FaultOp, Lookups, LookupTimes, RunOp

BACKOFF_MAX_NS: Final = 120 * 10**9
"""The longest time between two retries of TCP (TCP_RTO_MAX), and of gRPC."""
NAMED_MAX: Final = 3
"""Maximum number of names, and of faults, in a sentence."""

CACHED: Final = "cached"
"""In place of an answer: the name was right, but the hosts may have remembered the old address."""


def allowance_ns(lookups: Lookups | None, times: LookupTimes) -> int:
    """Returns the allowance after these answers.  Without them, that is the longest of all.

    >>> [allowance_ns(Lookups("slow", delay_s=delay_s), LookupTimes(10, 30, 10)) / 1e9 for delay_s in (2, 5)]
    [2.0, 20.0]
    """
    failed_s = times.timeout_s + times.negative_cache_s
    if lookups is None:
        return round(max(failed_s, times.cache_s) * 1e9)
    if lookups.answer == "slow" and lookups.delay_s is not None and 2 * lookups.delay_s < times.timeout_s:
        return round(lookups.delay_s * 1e9)
    at_once_s = {"nxdomain": times.negative_cache_s, "servfail": times.negative_cache_s, "stale": times.cache_s}
    return round(at_once_s.get(lookups.answer, failed_s) * 1e9)


def drop_unasked(step: FaultOp, steps: list[FaultOp], stop: FaultOp, effects: Effects) -> None:
    """Applies rule 3, in place, to one of the `steps` of a fault that has come to this `stop`."""
    asks, looked_up = step.asks or {}, stop.looked_up or {}
    owners = {name: host for each in steps if each.lookups for name, host in each.lookups.names.items()}
    answers = {each.lookups.answer for each in steps if each.lookups}
    met = {}
    for asker, hosts in asks.items():
        names = looked_up.get(asker)
        spared: set[str] = set()
        if names is not None and all(name in owners for name in names):
            spared = {*(hosts if answers <= {"nxdomain", "servfail"} else [asker])} - {owners[name] for name in names}
        if names != [] and (kept := [host for host in hosts if host not in spared]):
            met[asker] = kept
    step.effects_after = step.effects_after & ~effects.parse([{"names": asks}]) | effects.parse([{"names": met}])
    step.asks, step.met_nothing = met or None, not step.effects_after


class WrongTime(NamedTuple):
    """Names were wrong from `since` to `until`, and the allowance lasts until `over`.  Times are ns of the run."""

    fault: str
    f: str
    asks: Mapping[str, list[str]]
    """By host, the hosts whose names were wrong for it."""
    lookups: Lookups | None
    since: int
    until: int = FOREVER
    over: int = FOREVER
    is_cached: bool = False
    """Whether only caches were wrong, after a move."""
    looked_up: Mapping[str, list[str]] | None = None
    """`FaultOp.looked_up`."""

    def concerns(self, hosts: Collection[str]) -> bool:
        """Whether one of these hosts had a wrong name for one of them."""
        return any(asker in hosts and any(host in hosts for host in named) for asker, named in self.asks.items())

    def fields(self, hosts: Collection[str]) -> dict[str, Any]:
        """Returns it as one of a violation's `faults`, as far as it concerns these hosts and met lookups."""
        asks = {asker: [host for host in named if host in hosts] for asker, named in self.asks.items()}
        asks = {asker: named for asker, named in asks.items() if asker in hosts and named}
        lookups = msgspec.to_builtins(self.lookups) or {}
        lookups |= {"answer": CACHED} if self.is_cached else {}
        met = {name for asker in asks for name in (self.looked_up or {}).get(asker, ())}
        if names := {name: host for name, host in lookups.get("names", {}).items() if name in met}:
            lookups["names"] = names
        own = {"asked": asks, "lookups": lookups}
        return {"fault": self.fault, "f": self.f, "hosts": list(asks), "surely": False} | own


class WrongNames:
    """The times in which names were wrong in `run`, after the ops so far."""

    def __init__(self, run: RunOp) -> None:
        self._run = run
        self._open: dict[str, WrongTime] = {}
        self._closed: list[WrongTime] = []
        self._moved: dict[str, FaultOp] = {}
        """By fault, the start of a move whose hosts are not back yet."""
        self.is_watching = False
        """Whether any fault so far has had wrong names, or has moved a host."""

    def feed(self, op: Op, step: FaultOp, is_small: bool) -> None:
        """Applies a nemesis op.  `is_small`: its fault is small by itself."""
        name, known, self.is_watching = step.fault, self._open.get(step.fault), True
        if (op.type, step.step) == ("fail", "start"):
            self._open.pop(name, None)
            self._moved.pop(name, None)
        elif step.asks and op.type != "fail" and not is_small:
            since, lookups = (op.time, None) if known is None else (known.since, known.lookups)
            lookups = step.lookups if step.lookups and (step.lookups.names or not lookups) else lookups
            self._open[name] = WrongTime(name, op.f, step.asks, lookups, since)
        elif op.type == "ok" and known is not None:
            over = op.time + allowance_ns(known.lookups, self._run.lookup_times)
            over += min(op.time - known.since, BACKOFF_MAX_NS) if self._run.lease else 0
            self._closed.append(self._open.pop(name)._replace(until=op.time, over=over, looked_up=step.looked_up))
        if step.step == "start" and step.moved and op.type != "fail":
            self._moved[name] = step
        elif op.type == "ok" and name in self._moved:
            self._note_return(op, self._moved.pop(name))

    def _note_return(self, op: Op, start: FaultOp) -> None:
        asks = {asker: [host for host in start.moved if host != asker] for asker in self._run.ensemble}
        asks = {asker: named for asker, named in asks.items() if named}
        if cache_ns := round(self._run.lookup_times.cache_s * 1e9):
            cached = WrongTime(start.fault, op.f, asks, start.lookups, op.time, op.time, op.time + cache_ns, True)
            self._closed.append(cached)

    def _during(self, since: int, until: int) -> Iterator[WrongTime]:
        return (one for one in (*self._open.values(), *self._closed) if one.since <= until and one.over >= since)

    def allowed_ns(self, hosts: Collection[str], since: int, until: int) -> int:
        """Returns by how much the bound grows for a wait of these hosts between these times, in ns."""
        if not self._closed or len(hosts) < 2:
            return 0
        spans = [(one.until, one.over) for one in self._during(since, until) if one.concerns(hosts)]
        return _covered_ns(spans, since, until)

    def hindered_ns(self, host: str, since: int, until: int) -> int:
        """Returns for how long a host may have waited for a lookup between these times.  A new process has no cache."""
        spans = [(one.since, one.over) for one in self._during(since, until) if host in one.asks and not one.is_cached]
        return _covered_ns(spans, since, until)

    def causes(self, hosts: Collection[str], since: int, until: int) -> list[dict[str, Any]]:
        """Returns the faults of names that concerned these hosts between these times, as a violation's `faults`."""
        times = sorted(self._during(since, until), key=lambda one: (one.is_cached, -one.until))
        by_fault: dict[str, dict[str, Any]] = {}
        for one in times:
            if one.concerns(hosts):
                by_fault.setdefault(one.fault, one.fields(hosts))
        return list(by_fault.values())


def _covered_ns(spans: Iterable[tuple[int, int]], since: int, until: int) -> int:
    covered_ns = 0
    for start, end in sorted(spans):
        covered_ns += max(0, min(end, until) - max(start, since))
        since = max(since, end)
    return covered_ns


def describe(faults: Iterable[Mapping[str, Any]]) -> str:
    """Says who asked for which name, and what they got, for those of a violation's `faults` that concern names.

    >>> lookups = {"answer": "stale", "names": {"n3.lab": "n3"}, "addresses": {"n3.lab": "10.0.0.3"}}
    >>> describe([{"fault": "f1", "f": "dns", "asked": {"n2": ["n3"]}, "lookups": lookups}])
    'n2 got a stale address for n3.lab (10.0.0.3) from dns f1'
    """
    clauses = [_describe(fault) for fault in faults if "asked" in fault]
    return "; ".join([*clauses[:NAMED_MAX], *[f"and {len(clauses) - NAMED_MAX} more"] * (len(clauses) > NAMED_MAX)])


def _describe(fault: Mapping[str, Any]) -> str:
    lookups, hosts = fault["lookups"], {host for named in fault["asked"].values() for host in named}
    names = [name for name, host in lookups.get("names", {}).items() if host in hosts]
    shown = [_with_address(name, lookups) for name in names] or sorted(hosts)
    if len(shown) > NAMED_MAX:
        shown[NAMED_MAX - 1 :] = [plural(len(shown) - NAMED_MAX + 1, "more name")]
    got = {
        "nxdomain": 'got "no such name"',
        "servfail": "got a server failure",
        "timeout": "got no answer",
        "slow": f"got answers {lookups.get('delay_s') or 0:g} s late",
        "stale": "got a stale address",
        CACHED: "may have kept the old address",
    }.get(lookups.get("answer", ""), "got a wrong answer")
    return f"{join_with_and(list(fault['asked']))} {got} for {join_with_and(shown)} from {fault['f']} {fault['fault']}"


def _with_address(name: str, lookups: Mapping[str, Any]) -> str:
    address, owner = lookups.get("addresses", {}).get(name), lookups.get("owners", {}).get(name)
    return name if not address else f"{name} ({address}, now {owner}'s)" if owner else f"{name} ({address})"
