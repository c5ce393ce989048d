"""DNS faults, and the time that they may still cost after they have ended (checker/rules.md, "DNS faults").

While a host gets no answer or a wrong answer for a name, its link to that name's host counts as degraded
(`checker.facts.faults`).  The end of the fault does not reach the process at once: a lookup may still wait, and a
cache may still hold the answer.  That time is the *allowance*.  It follows from the run's `LookupTimes`:

===============================  =======================================================================
after                            the allowance is
===============================  =======================================================================
`nxdomain`, `servfail`           `negative_cache_s`
`timeout`                        `timeout_s` + `negative_cache_s`
`slow`                           the delay; as for `timeout` if one of the two tries may have given up
`stale`                          `cache_s`
a move, from the host's return   `cache_s`, even if the name followed at once or nobody looked it up
the fact `new-address`           `cache_s`, which includes the cache of the cluster's DNS
a restart, with `forgets_names`  `negative_cache_s`
===============================  =======================================================================

The rules:

1.  The deadline of a wait is extended by the time in which the wait overlaps an allowance.
2.  This applies only if the wait involves both the host that asked and the host that it looked up. A leader steps down
    on its own, so the step-down deadline is never extended.
3.  If the contenders back off (`ElectionModel.dns_backoff_ns`), the length of the fault is added to the allowance.
4.  The timer for a host's boot deadline pauses while the host gets wrong answers, and during their allowance.

Example: the deadline is 11 s, and n3's resolver is silent until 20 s. With glibc, all three must converge by 41 s.
If n3 is down, n1 and n2 have only their 11 s.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from onethrone.checker.facts.fact import View
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import FOREVER, Intervals, union
from onethrone.checker.facts.sizes import small_sum
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.schema import Lookups, LookupTimes, RunOp
from onethrone.checker.text.plural import join_with_and, plural

NAMED_MAX: Final = 3
"""Maximum number of DNS names, and of faults, that one message lists."""

CACHED: Final = "cached"
"""A stand-in for a DNS answer: the resolver was right, but the hosts may have cached the old address."""


def allowance_ns(lookups: Lookups | None, times: LookupTimes) -> int:
    """Returns how long a DNS fault with these answers may affect a process after it ends (the maximum, for None).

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


class DnsFaultTime(NamedTuple):
    """A period in which DNS answers were wrong, from `since` to `until`. Its allowance lasts until `over`. In ns."""

    fault: RecordedFault
    asks: Mapping[str, list[str]]
    """Maps each host that asked to the hosts for which it got wrong answers."""
    lookups: Lookups | None
    since: int
    until: int
    over: int
    is_cached: bool = False
    """Whether only cached answers were wrong, after a host moved to a new address or got its name back."""
    is_guess: bool = False
    """Whether we saw no lookups, so that the hosts may not use DNS at all. It is allowed for, but never blamed."""

    @property
    def is_certain(self) -> bool:
        """Whether the fault is verified. A guess rests on a new address or a restart, and not on its fault."""
        return self.is_guess or self.fault.started is not None

    def concerns(self, hosts: Collection[str]) -> bool:
        """Returns True if one of these hosts got a wrong DNS answer about one of these hosts."""
        return any(asker in hosts and any(host in hosts for host in named) for asker, named in self.asks.items())

    def fields(self, hosts: Collection[str]) -> dict[str, Any]:
        """Describes this fault for a finding's `faults`, limited to these hosts and the names that they looked up."""
        asks = {asker: [host for host in named if host in hosts] for asker, named in self.asks.items()}
        asks = {asker: named for asker, named in asks.items() if asker in hosts and named}
        lookups = msgspec.to_builtins(self.lookups) or {}
        if self.is_cached:
            lookups |= {"answer": CACHED}
        looked_up = {name for asker in asks for name in self.fault.looked_up.get(asker, ())}
        if names := {name: host for name, host in lookups.get("names", {}).items() if name in looked_up}:
            lookups["names"] = names
        own = {"asked": asks, "lookups": lookups}
        return {"fault": self.fault.name, "f": self.fault.f, "hosts": list(asks), "surely": False} | own


@derived
def fault_times(table: Table) -> list[DnsFaultTime]:
    """Returns all periods in which DNS answers were wrong, whether in the resolver or only in caches."""
    of_faults = [one for fault in table.faults for one in (*_answers(fault, table.run), *_caches(fault, table.run))]
    return [*of_faults, *_caches_after_new_addresses(table), *_caches_after_restarts(table)]


def _answers(fault: RecordedFault, run: RunOp) -> Iterator[DnsFaultTime]:
    """Yields the periods in which a fault made the resolver give wrong or late answers, unless the fault is minor."""
    wrong = {fact: extent.may for fact, extent in fault.effects.items() if fact.kind in ("name", "names")}
    if not wrong or small_sum([fault], run):
        return
    asks: dict[str, list[str]] = {}
    for asker, host in sorted((fact.host, fact.peer or fact.host) for fact in wrong):
        asks.setdefault(asker, []).append(host)
    stated: list[Lookups] = [op.value.lookups for op in fault.ops if op.value.lookups and op.value.step != "stop"]
    lookups = max(reversed(stated), key=lambda one: bool(one.names), default=None)
    for since, until in union(wrong.values()):
        backoff_ns = min(until - since, run.election_model.dns_backoff_ns)
        over = min(FOREVER, until + allowance_ns(lookups, run.lookup_times) + backoff_ns)
        yield DnsFaultTime(fault, asks, lookups, since, until, over)


def _caches(fault: RecordedFault, run: RunOp) -> Iterator[DnsFaultTime]:
    """Yields the period in which caches may still hold the old address, if the fault moved a host to a new address."""
    moves = [op.value for op in fault.ops if op.value.step == "start" and op.value.moved]
    if not moves or not run.lookup_times.cache_s:
        return
    asks = {asker: [host for host in moves[-1].moved if host != asker] for asker in run.ensemble}
    for back in [op.time for op in fault.ops if op.type == "ok" and op.value.step != "start"][:1]:
        over = back + round(run.lookup_times.cache_s * 1e9)
        yield DnsFaultTime(fault, asks, moves[-1].lookups, back, back, over, is_cached=True)


def _caches_after_new_addresses(table: Table) -> Iterator[DnsFaultTime]:
    """Yields the periods in which caches may still hold the old address of a host that its supervisor replaced.

    Each belongs to the latest fault, which must have caused the replacement.
    """
    for fact, extent in table.rows("new-address"):
        asks = {asker: [fact.host] for asker in table.run.ensemble if asker != fact.host}
        for since, until in extent.may:
            if earlier := [fault for fault in table.faults if fault.ops[0].time <= since]:
                over = until - 1 + round(table.run.lookup_times.cache_s * 1e9)
                yield DnsFaultTime(earlier[-1], asks, None, since, since, over, is_cached=True, is_guess=True)


def _caches_after_restarts(table: Table) -> Iterator[DnsFaultTime]:
    """Yields the periods in which caches may still hold a failed lookup of a server that was down."""
    negative_cache_ns = round(table.run.lookup_times.negative_cache_s * 1e9)
    if not (table.run.forgets_names and negative_cache_ns):
        return
    for fault in table.faults:
        for fact, extent in fault.effects.items():
            if fact.kind != "down":
                continue
            asks = {asker: [fact.host] for asker in table.run.ensemble if asker != fact.host}
            for _, back in extent.may:
                over = min(FOREVER, back + negative_cache_ns)
                yield DnsFaultTime(fault, asks, None, back, back, over, is_cached=True, is_guess=True)


@derived
def allowances(table: Table, hosts: frozenset[str], view: View = "may") -> Intervals:
    """Returns the times after DNS faults among these hosts that certainly or possibly extend their deadlines."""
    periods = (one for one in fault_times(table.root) if view == "may" or one.is_certain)
    return Intervals((one.until, one.over) for one in periods if len(hosts) > 1 and one.concerns(hosts))


def boot_delays(table: Table, host: str) -> Intervals:
    """Returns the times at which a booting server on this host may have been held up by a verified DNS fault.

    Cached answers do not count, because a new process has no cache.
    """
    periods = (one for one in fault_times(table.root) if one.is_certain and not one.is_cached)
    return Intervals((one.since, one.over) for one in periods if host in one.asks)


def causes(table: Table, hosts: Collection[str], since: int, until: int) -> list[dict[str, Any]]:
    """Returns the DNS faults that affected these hosts between two times, in the form of a finding's `faults`."""
    during = [one for one in fault_times(table.root) if one.since <= until and one.over >= since]
    by_fault: dict[str, dict[str, Any]] = {}
    for one in sorted(during, key=lambda one: (one.is_cached, -one.until)):
        if one.concerns(hosts) and not one.is_guess:
            by_fault.setdefault(one.fault.name, one.fields(hosts))
    return list(by_fault.values())


def describe(faults: Iterable[Mapping[str, Any]]) -> str:
    """Describes the DNS faults among a violation's `faults`: who looked up which name, and what they got.

    >>> lookups = {"answer": "stale", "names": {"n3.lab": "n3"}, "addresses": {"n3.lab": "10.0.0.3"}}
    >>> describe([{"fault": "f1", "f": "dns", "asked": {"n2": ["n3"]}, "lookups": lookups}])
    'n2 got a stale address for n3.lab (10.0.0.3) because of dns fault f1'
    """
    clauses = [_describe(fault) for fault in faults if "asked" in fault]
    if len(clauses) > NAMED_MAX:
        clauses[NAMED_MAX:] = [f"and {len(clauses) - NAMED_MAX} more"]
    return "; ".join(clauses)


def _describe(fault: Mapping[str, Any]) -> str:
    """Describes one DNS fault, such as "n2 got NXDOMAIN for n3.lab because of dns fault f1"."""
    lookups, hosts = fault["lookups"], {host for named in fault["asked"].values() for host in named}
    names = [name for name, host in lookups.get("names", {}).items() if host in hosts]
    shown = [_with_address(name, lookups) for name in names] or sorted(hosts)
    if len(shown) > NAMED_MAX:
        shown[NAMED_MAX - 1 :] = [plural(len(shown) - NAMED_MAX + 1, "more name")]
    got = {
        "nxdomain": "got NXDOMAIN",
        "servfail": "got SERVFAIL",
        "timeout": "got no DNS response",
        "slow": f"got DNS responses {lookups.get('delay_s') or 0:g} s late",
        "stale": "got a stale address",
        CACHED: "may have cached the old address",
    }.get(lookups.get("answer", ""), "got a wrong DNS response")
    return (
        f"{join_with_and(list(fault['asked']))} {got} for {join_with_and(shown)} because of {fault['f']} fault "
        f"{fault['fault']}"
    )


def _with_address(name: str, lookups: Mapping[str, Any]) -> str:
    """Returns a DNS name followed by its stale address and that address's new owner, as far as they are known."""
    address, owner = lookups.get("addresses", {}).get(name), lookups.get("owners", {}).get(name)
    if not address:
        return name
    return f"{name} ({address}, now {owner}'s)" if owner else f"{name} ({address})"
