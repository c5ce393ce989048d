"""What the referee knows: the order of a history's ops, and the cluster state after each (docs/judging.md)."""

from __future__ import annotations

from bisect import insort
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import combinations
from pathlib import Path
from typing import Any

import msgspec

from tests.checker.referee.members import Members, Roles, with_new_servers

Value = dict[str, Any]
Effects = frozenset[tuple[str, ...]]
"""Each is ("drops", hearer, speaker), ("degraded", hearer, speaker), ("down", host), ..., or ("anything",)."""

Interval = tuple[float, float]
"""From when to when, in nanoseconds."""

FOREVER = float("inf")
NOTHING: Effects = frozenset()
ANYTHING: Effects = frozenset({("anything",)})
LINKS = ("drops", "degraded")
SERVERS = ("down", "paused", "clock", "disk", "data", "cpu", "name")
GRADUAL = ("degraded", "clock", "disk")
REPORTS = ("state", "started", "stopped")

DECODER = msgspec.json.Decoder()

WINDOW_NS = 120 * 10**9
WINDOW_OPS = 100_000


def read(path: Path) -> list[Value]:
    """The ops in the order of the file; a last line that was cut is left out."""
    whole, _, last = path.read_bytes().rpartition(b"\n")
    ops: list[Value] = DECODER.decode_lines(whole)
    if last:
        with suppress(msgspec.DecodeError):
            ops.append(DECODER.decode(last))
    return ops


def fields_of(op: Value) -> Value:
    """The value of an op, as an object."""
    value = op.get("value")
    return value if isinstance(value, dict) else {}


def earliest(op: Value) -> int:
    return int(op["time"] - op.get("time_error", 0))


def latest(op: Value) -> int:
    return int(op["time"] + op.get("time_error", 0))


def is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


# Order


def is_client(op: Value) -> bool:
    return isinstance(op["process"], int)


def is_sorted(op: Value) -> bool:
    """Whether an op is one of those that are not clients' and whose `f` is listed; any `f` of the nemesis is."""
    if is_client(op):
        return False
    if op["process"] == "nemesis":
        return True
    if op["process"] == "controller":
        return op["f"] in ("run", "phase", "reconfigure", "end")
    others = ("stored", "members", "healed", "repaired", "starved", "recovered", "act", "lead", "want")
    return op["f"] in (*REPORTS, *others)


def keys(ops: list[Value]) -> list[int]:
    """The key of each op, in the order of the file."""
    sort_keys: list[int] = []
    greatest: dict[Any, tuple[int, int]] = {}  # by process: its greatest host time so far, and that op's key
    for op in ops:
        process, host_time, key = op["process"], op.get("host_time"), op["time"]
        if host_time is not None:
            if process in greatest and host_time >= greatest[process][0]:
                key = max(key, greatest[process][1])
            # Of equal greatest host times the last one has the greatest key, since it has at least the others'.
            greatest[process] = max(greatest.get(process, (host_time, key)), (host_time, key))
        sort_keys.append(key)
    return sort_keys


def without_idle_links(ops: list[Value]) -> list[Value]:
    """The same ops.  But a fault that has met nothing within 100 s has no effects on links or disks, and is `idle`."""
    ops, counted = list(ops), (*LINKS, "disk", "name")
    starts: dict[str, list[int]] = {}
    for n, op in enumerate(ops):
        value = fields_of(op)
        if op["process"] == "nemesis" and any(effect[0] in counted for effect in effects_of(value) or ()):
            starts.setdefault(value["fault"], []).append(n)
        elif is_stopped(op) and (places := starts.pop(value["fault"], None)):
            shown = [own if type(own) is dict else {} for own in (value.get("evidence") or {}).values()]
            is_idle = shown and all(own.get("packets") == 0 or own.get("syncs") == 0 for own in shown)
            for place in places if op["time"] - ops[places[0]]["time"] < 100 * 10**9 else ():
                step = ops[place]["value"]
                if wrong_names_of(step):
                    ops[place] = without_unasked(ops[place], value.get("evidence") or {}, [ops[m] for m in places])
                elif is_idle:
                    effects = [{kind: of for kind, of in one.items() if kind not in counted} for one in step["effects"]]
                    ops[place] = {**ops[place], "idle": True, "value": {**step, "effects": effects}}
    return ops


def wrong_names_of(value: Value) -> set[tuple[str, str]]:
    """Who asks for whose name, by the effects of a step."""
    effects = [] if value["step"] == "stop" else value.get("effects") or []
    return {(a, b) for effect in effects for a, hosts in effect.get("names", {}).items() for b in hosts}


def without_unasked(op: Value, evidence: Value, steps: list[Value]) -> Value:
    """The same op, in which names are wrong only for the hosts that may have looked something up."""
    asked = [(a, b) for a, b in sorted(wrong_names_of(op["value"])) if evidence.get(a, {}).get("lookups") != 0]
    owners = {name: host for step in steps for name, host in step["value"].get("lookups", {}).get("names", {}).items()}
    seen = {a: {owners.get(name, a) for name in own.get("looked_up") or ()} or {a} for a, own in evidence.items()}
    asked = [(a, b) for a, b in asked if a != b or a in seen.get(a, {a})]
    if all(
        step["value"]["lookups"]["answer"] in ("nxdomain", "servfail") for step in steps if "lookups" in step["value"]
    ):
        met = {a: [owners.get(name) for name in own.get("looked_up") or [None]] for a, own in evidence.items()}
        asked = [(a, b) for a, b in asked if {b, None} & set(met.get(a, [None]))]
    effects = [{kind: of for kind, of in one.items() if kind != "names"} for one in op["value"]["effects"]]
    value = op["value"] | {"effects": [*effects, *({"names": {a: [b]}} for a, b in asked)]}
    return op | {"value": value} | ({} if effects_of(value) else {"idle": True})


def in_order(ops: list[Value]) -> tuple[list[Value], set[str]]:
    """The sorted ops in the order in which they count, and the processes of those that were late."""
    mine = [op for op in with_new_servers(without_idle_links(ops)) if is_sorted(op)]
    waiting: list[tuple[int, int]] = []  # the key and the place of each op, the next one first
    passed: list[tuple[int, int]] = []
    late = set()
    greatest = last_passed = float("-inf")
    for n, key in enumerate(keys(mine)):
        greatest = max(greatest, key)
        if key < last_passed:
            late.add(mine[n]["process"])
        insort(waiting, (key, n))
        while waiting and (waiting[0][0] < greatest - WINDOW_NS or len(waiting) > WINDOW_OPS):
            passed.append(waiting.pop(0))
            last_passed = max(last_passed, passed[-1][0])
    ordered = [mine[n] for _, n in (*passed, *waiting)]
    greatest_host_time: dict[Any, int] = {}  # by process: its greatest host time so far
    for op in ordered:
        if op.get("host_time") is not None:
            mark = int(op["host_time"])
            if greatest_host_time.get(op["process"], mark) > mark:
                late.add(op["process"])
            greatest_host_time[op["process"]] = max(greatest_host_time.get(op["process"], mark), mark)
    return ordered, late


# The cluster state


@dataclass(frozen=True)
class Ensemble:
    """The servers of a run, with their roles at one instant."""

    sids: dict[str, int]
    roles: Roles
    spares: frozenset[str]
    groups: tuple[frozenset[int], ...]
    weights: dict[int, int]
    followers_report: bool
    complete_reports: bool
    boot_ns: int
    detection_s: float
    patience_s: float
    """The time against which the sizes of faults are measured."""
    has_sizes: bool
    known: dict[frozenset[int], bool] = field(default_factory=dict)
    """What `is_quorum` found: it is asked of few sets, and often."""

    @classmethod
    def of(cls, run: Value) -> Ensemble:
        sids = {host: server["sid"] for host, server in run["ensemble"].items()}
        roles = Members.of(run).roles
        quorum = run.get("quorum") or {"kind": "majority"}
        groups: Iterable[list[int]] = ()
        weights: dict[int, int] = {}
        if quorum["kind"] == "hierarchical":
            groups = quorum["groups"].values()
            weights = {int(sid): weight for sid, weight in (quorum.get("weights") or {}).items()}
        settings, detection_s = run.get("settings", {}), (run.get("bounds") or {}).get("detection_s")
        if detection_s is None:
            detection_s = settings.get("sync_limit", 0) * settings.get("tick_ms", 0) / 1000 or 1
        voting = {sids[voter] for voter in roles.voters}
        return cls(
            sids,
            roles,
            frozenset(host for host, about in run["ensemble"].items() if about.get("role") == "spare"),
            tuple(frozenset(group) & voting for group in groups),
            {sid: weights.get(sid, 1) for sid in voting},
            "convergence" not in (run.get("unjudged") or ()),
            run.get("complete_reports") is not False,
            15 * 10**9 if (boot_s := (run.get("bounds") or {}).get("boot_s")) is None else round(boot_s * 1e9),
            detection_s,
            min(detection_s, run["lease"]["duration_s"] / 4) if run.get("lease") else detection_s,
            run.get("known_limits") is not None,
        )

    @property
    def voters(self) -> tuple[str, ...]:
        return self.roles.voters

    def is_quorum(self, sids: Iterable[int]) -> bool:
        """Whether they are a possible quorum."""
        members = frozenset(sids)
        if members not in self.known:
            self.known[members] = self.hold_quorum(members)
        return self.known[members]

    def hold_quorum(self, members: frozenset[int]) -> bool:
        if not self.groups:
            return any(self.roles.majorities([host for host, sid in self.sids.items() if sid in members]))
        heavy = [group for group in self.groups if sum(self.weights[sid] for sid in group) > 0]
        won = [
            group
            for group in heavy
            if 2 * sum(self.weights[sid] for sid in group & members) > sum(self.weights[sid] for sid in group)
        ]
        return 2 * len(won) > len(heavy)

    def are_quorum(self, hosts: Iterable[str]) -> bool:
        return self.is_quorum(self.sids[host] for host in hosts)

    def are_sure_quorum(self, hosts: Collection[str]) -> bool:
        return self.are_quorum(hosts) if len(self.roles.sure) == len(self.voters) else all(self.roles.majorities(hosts))

    def can_elect(self, hosts: Iterable[str]) -> bool:
        return self.are_sure_quorum(frozenset(hosts) - self.roles.joining)


def without(host: str, effects: Effects) -> Effects:
    """Those that are not on this host."""
    return frozenset(effect for effect in effects if len(effect) < 2 or effect[1] != host)


@dataclass(frozen=True)
class Fault:
    possible: Effects = NOTHING
    sure: Effects = NOTHING
    under_way: bool = False
    before: tuple[Effects, Effects] = (NOTHING, NOTHING)  # P and S of the invoke that is under way
    invoked: Effects = ANYTHING  # E of that invoke
    healed_by: frozenset[str] = frozenset()  # the hosts that healed it since then
    verified: bool = False  # the last `ok` of its start has evidence
    first: Value = field(default_factory=dict, compare=False)  # its first op; empty once it is over

    def started(self, host: str) -> Fault:
        down = {("down", host)}
        p, s = self.before
        before = (p - down, s - down) if self.under_way and down <= s else (p, s)
        if down <= self.sure:
            return replace(self, possible=self.possible - down, sure=self.sure - down, before=before)
        return replace(self, before=before)

    def healed(self, host: str) -> Fault:
        """The page names only what is sure; but a `fail` or an `info` must not bring back what the host undid."""

        p, s = self.before
        return replace(
            self, sure=without(host, self.sure), before=(p, without(host, s)), healed_by=self.healed_by | {host}
        )


class Faults(dict[str, Fault]):
    """Those of a snapshot, by name, and their effects together; nobody changes them."""

    def __init__(self, faults: dict[str, Fault], ensemble: Ensemble) -> None:
        super().__init__(faults)
        self.possible, self.small = summed([(fault.possible, fault) for fault in faults.values()], ensemble)
        self.sure, _ = summed([(fault.sure, fault) for fault in faults.values()], ensemble)
        self.verified, _ = summed([(fault.sure, fault) for fault in faults.values() if fault.verified], ensemble)
        self.explaining = frozenset(e for e in self.verified if ensemble.has_sizes or e[0] not in GRADUAL)
        """In an old history, the others may have been small."""
        self.ours = self.verified.union(*(x.possible & self.possible for x in faults.values() if x.under_way))
        self.under_way = any(fault.under_way for fault in faults.values())


def starts_small_fault(op: Value, faults: Faults) -> bool:
    effects = faults[op["value"]["fault"]].possible
    return bool(effects) and not effects & faults.possible


def is_small(size: Value, ensemble: Ensemble) -> bool:
    limits = {"loss": 0.02 * min(1, ensemble.patience_s), "delay_s": ensemble.patience_s / 10, "drift": 0.1}
    return all(size.get(name, 0) <= limit + 1e-12 for name, limit in limits.items())


def summed(faults: list[tuple[Effects, Fault]], ensemble: Ensemble) -> tuple[Effects, list[dict[str, float]]]:
    """The effects that are not small, and the size of each that is."""
    large, small = set(), []
    for effect in NOTHING.union(*(effects for effects, _ in faults)):
        sizes = [fields_of(fault.first).get("size") for effects, fault in faults if effect in effects]
        total = {name: sum((size or {}).get(name, 0) for size in sizes) for name in ("loss", "delay_s", "drift")}
        is_gradual = effect[0] in (*GRADUAL, "cpu", "name")
        if is_gradual and None not in sizes and is_small(total, ensemble):
            small.append(total)
        else:
            large.add(effect)
    return frozenset(large), small


def impairs(effects: Effects, host: str) -> bool:
    """Whether one of these effects keeps a server from being healthy."""
    return any(effect[0] == "anything" or (effect[0] in SERVERS and effect[1] == host) for effect in effects)


@dataclass(frozen=True)
class Conditions:
    """The members of all healthy majorities and, if something gray is beside them, all that restarts the clock."""

    members: frozenset[str]
    is_gray: bool
    sure: frozenset[str]
    """The members that are sure voters."""
    lingering: frozenset[str]
    healthy: frozenset[str] = frozenset()
    offline: frozenset[str] = frozenset()
    links: Effects = NOTHING
    voters: tuple[tuple[str, ...], frozenset[str]] | None = None
    """All of them, and the sure ones."""

    @property
    def is_for_gray_failures(self) -> bool:
        return self.is_gray or bool(self.lingering)


def without_sure(conditions: Conditions | None) -> Conditions | None:
    """The same conditions, whichever voters are sure."""
    if conditions is None:
        return None
    return replace(conditions, sure=frozenset(), voters=conditions.voters and (conditions.voters[0], frozenset()))


def does_not_run(ensemble: Ensemble, runs: Runs, host: str) -> bool:
    return runs[host] is False or (runs[host] is None and host in ensemble.spares)


@dataclass
class Situation:
    """Who runs, who is healthy, and which links work: all that is known after an op but what the states say."""

    ensemble: Ensemble
    possible: Effects
    sure: Effects
    runs: dict[str, bool | None]
    known: frozenset[str]
    """The servers whose state is known."""
    maybe_restarted: frozenset[str] = frozenset()
    """The servers that may be back."""
    recovering: frozenset[str] = frozenset()

    @cached_property
    def healthy(self) -> frozenset[str]:
        return frozenset(host for host in self.known if self.runs[host] and not impairs(self.possible, host))

    def boots(self, host: str) -> bool:
        return self.runs[host] is True and host not in self.known | self.maybe_restarted

    def is_stopped(self, host: str) -> bool:
        is_down = does_not_run(self.ensemble, self.runs, host) and host not in self.maybe_restarted
        return is_down or ("paused", host) in self.sure

    def is_offline(self, host: str) -> bool:
        return self.is_stopped(host) or self.boots(host)

    def link_is_intact(self, a: str, b: str) -> bool:
        return ("drops", a, b) not in self.possible and ("degraded", a, b) not in self.possible

    def is_cut_from(self, a: str, b: str) -> bool:
        return ("drops", a, b) in self.sure

    @cached_property
    def majority(self) -> frozenset[str] | None:
        """The majority that must have a leader."""
        healthy = [voter for voter in self.ensemble.voters if voter in self.healthy]
        if not self.ensemble.can_elect(healthy):
            return None
        for size in range(len(healthy), 0, -1):
            for members in combinations(healthy, size):
                if self.ensemble.can_elect(members) and self.is_apart(members):
                    others = frozenset(members) - self.recovering
                    return others if self.ensemble.can_elect(others) else None
        return None

    def is_apart(self, members: tuple[str, ...]) -> bool:
        """Whether all members have intact links, and no other voter can join in."""
        others = [voter for voter in self.ensemble.voters if voter not in members]
        return all(self.link_is_intact(a, b) for a in members for b in members if a != b) and all(
            self.is_offline(other) or all(self.is_cut_from(other, m) and self.is_cut_from(m, other) for m in members)
            for other in others
        )

    @cached_property
    def conditions(self) -> Conditions | None:
        """Who is healthy; None without a healthy, fully connected majority."""
        sure = self.ensemble.roles.sure
        if self.majority is not None:
            return Conditions(self.majority, False, self.majority & sure, self.lingering(self.majority))
        voters = self.ensemble.voters
        healthy = [voter for voter in voters if voter in self.healthy - self.recovering]
        connected = frozenset(
            member
            for size in range(1, len(healthy) + 1)
            for members in combinations(healthy, size)
            if self.ensemble.can_elect(members) and all(self.link_is_intact(a, b) for a in members for b in members)
            for member in members
        )
        if not connected:
            return None
        among = {"drops": set(voters), "degraded": set(healthy)}
        links = frozenset(effect for effect in self.possible if among.get(effect[0], set()) >= set(effect[1:]) != set())
        offline = frozenset(filter(self.is_offline, voters))
        lingering = self.lingering(connected)
        return Conditions(
            connected, True, connected & sure, lingering, frozenset(healthy), offline, links, (voters, sure)
        )

    def lingering(self, members: frozenset[str]) -> frozenset[str]:
        return frozenset(
            host
            for host in self.ensemble.roles.removed
            if not self.is_offline(host)
            if not all(self.is_cut_from(host, other) and self.is_cut_from(other, host) for other in members - {host})
        )

    @cached_property
    def without_quorum(self) -> frozenset[str]:
        """The servers that would lead without a quorum: too few voters may talk with them."""
        members = self.known - self.ensemble.roles.outsiders
        return frozenset(host for host in members if not self.ensemble.are_quorum({host, *self.company(host)}))

    def company(self, host: str) -> list[str]:
        """The voters that may talk with a server."""
        all_report = self.ensemble.followers_report and self.ensemble.complete_reports
        return [
            voter
            for voter in self.ensemble.voters
            if not (self.is_offline(voter) if all_report else self.is_stopped(voter))
            if not self.is_cut_from(voter, host) and not self.is_cut_from(host, voter)
        ]


@dataclass(frozen=True)
class Data:
    """What data faults have done to the servers, by the greatest time so far, `now`."""

    now: int = 0
    began: bool = False
    recovering: frozenset[str] = frozenset()
    corrupt: frozenset[str] = frozenset()
    repaired: frozenset[str] = frozenset()
    rejoined: dict[str, int] = field(default_factory=dict)


@dataclass
class Snapshot:
    """What is known after an op."""

    phase: str | None
    faults: Faults
    runs: dict[str, bool | None]
    states: dict[str, Value | None]
    crashed: frozenset[str]
    reported: dict[str, Value]
    """The last `state`, `started` or `stopped` of each server."""
    released: dict[str, Value]
    """The last op that ended a sure `down` of each server."""
    situation: Situation
    verified: Situation
    """The situation if only verified faults had happened."""
    members: Members
    data: Data = field(default_factory=Data)

    @property
    def ensemble(self) -> Ensemble:
        return self.situation.ensemble

    @property
    def roles(self) -> Roles:
        return self.members.roles

    @property
    def absent(self) -> frozenset[str]:
        """The servers that have not rejoined with their changed data."""
        return self.data.recovering - self.data.repaired

    def is_established(self, host: str) -> bool:
        state = self.states[host]
        return self.runs[host] is True and state is not None and is_established(state)

    def has_converged(self, majority: frozenset[str]) -> bool:
        sids, sure = self.ensemble.sids, majority & self.roles.sure
        return any(
            self.runs[leader] is True
            and leads(self.states[leader])
            and all(follows(self.states[host], self.states[leader], sids[leader]) for host in sure - {leader})
            for leader in majority
        )

    @cached_property
    def conditions(self) -> Conditions | None:
        """Those under which a leader is due.  Beside something gray, they must not rest on anything in doubt."""
        now, voters = self.situation, self.ensemble.voters
        if now.majority is not None:
            return now.conditions
        silent = {voter for voter in voters if self.runs[voter] is None} - now.ensemble.spares
        if silent or now.maybe_restarted.intersection(voters):
            return None
        paused = frozenset(effect for effect in now.sure if effect[0] == "paused")
        if_verified = Situation(
            now.ensemble,
            self.faults.verified,
            self.faults.verified | paused,
            now.runs,
            now.known,
            recovering=now.recovering,
        )
        return now.conditions if now.conditions == if_verified.conditions else None

    @property
    def is_faulted(self) -> bool:
        is_changing = self.roles.settled != set(self.roles.voters)
        is_stopped = any(runs is False and ("down", host) in self.faults.possible for host, runs in self.runs.items())
        return self.verified.conditions is None and (bool(self.faults.verified) or is_stopped or not is_changing)

    def gray_faults(self) -> set[str]:
        """The faults on the voters that can still talk with a healthy majority, or on the links between them."""
        now, hosts = self.situation, set(self.conditions.members if self.conditions else ())
        online = [voter for voter in now.ensemble.voters if not now.is_offline(voter)]
        for _ in online:
            hosts |= {a for a in online for b in hosts if not (now.is_cut_from(a, b) and now.is_cut_from(b, a))}
        gray = {e for e in now.possible if e[0] not in ("down", "paused", "anything") and hosts.issuperset(e[1:])}
        return {name for name, fault in self.faults.items() if fault.possible & gray}

    def has_leader(self) -> bool:
        """Whether a leader that is not gone holds a quorum with the voters that follow it and may talk with it."""
        ensemble = self.ensemble
        for leader, state in self.states.items():
            if leads(state) and not self.situation.is_offline(leader):
                company = [
                    voter
                    for voter in self.situation.company(leader)
                    if not ensemble.followers_report or follows(self.states[voter], state, ensemble.sids[leader])
                ]
                if ensemble.are_quorum({leader, *company}):
                    return True
        return False

    def lead_without_quorum(self) -> set[str]:
        """The established leaders without a quorum, healthy or not."""
        if self.phase == "end" and self.crashed.intersection(self.ensemble.voters):
            return set()
        return {host for host in self.situation.without_quorum if self.is_established(host)}

    def assumed_without_quorum(self) -> set[str]:
        """The leaders without a quorum whose state is only assumed."""
        if self.phase == "end" and self.crashed.intersection(self.ensemble.voters):
            return set()
        states = {host: self.states[host] or {} for host in self.situation.without_quorum}
        return {host for host, state in states.items() if state.get("assumed") and may_be_established(state)}


def is_established(state: Value) -> bool:
    return state["role"] == "LEADING" and state.get("established") is True


def named_epoch(state: Value) -> int | None:
    """Its epoch, unless that is a leader's which is only inferred."""
    return None if state["role"] == "LEADING" and state.get("epoch_inferred") else state.get("epoch")


def has_role(state: Value | None) -> bool:
    """Whether a server in this state has rejoined."""
    if state is None or state.get("phase") not in (None, "broadcast"):
        return False
    return state.get("established") is not False if state["role"] == "LEADING" else state["role"] != "LOOKING"


def may_be_established(state: Value) -> bool:
    """Whether it leads, and says nothing of whether it is established."""
    return (
        state["role"] == "LEADING"
        and state.get("established") is None
        and state.get("phase") not in ("election", "discovery")
    )


def leads(state: Value | None) -> bool:
    """Whether this is a state of a leader who may be in phase `broadcast`."""
    return (
        state is not None
        and (is_established(state) or may_be_established(state))
        and state.get("phase") in (None, "broadcast")
    )


def follows(state: Value | None, leading: Value | None, sid: int) -> bool:
    """Whether a server in this state follows that leader; what is unknown differs from nothing."""
    return (
        state is not None
        and leading is not None
        and state["role"] == "FOLLOWING"
        and state.get("phase") in (None, "broadcast")
        and state.get("leader") in (None, sid)
        and (named_epoch(leading) is None or state.get("epoch") in (None, leading["epoch"]))
    )


def effects_of(value: Value) -> Effects | None:
    """The effects that an op lists; None if it lists none."""
    if value["step"] == "stop":
        return NOTHING
    if value.get("effects") is None:
        return None
    parsed: set[tuple[str, ...]] = set()
    for effect in value["effects"]:
        for kind, targets in effect.items():
            if kind in LINKS:
                parsed |= {(kind, a, b) for a, senders in targets.items() for b in senders if a != b}
            elif kind == "names":
                parsed |= {("name", a) if a == b else ("degraded", a, b) for a, b in wrong_names_of(value)}
            elif kind == "clock" and value.get("runs_ordinarily"):
                continue
            elif kind in SERVERS:
                parsed |= {(kind, host) for host in targets}
            else:
                parsed |= ANYTHING
    return frozenset(parsed)


def after(op: Value, fault: Fault) -> Fault:
    """A fault after an op of the nemesis."""
    if op["type"] == "invoke":
        listed = effects_of(op["value"])
        e = ANYTHING if listed is None else listed
        now = (fault.possible, fault.sure)
        return Fault(fault.possible | e, fault.sure & e, True, now, e, verified=fault.verified)
    listed = effects_of(op["value"])
    e = (fault.invoked if fault.under_way else ANYTHING) if listed is None else listed
    p, s = fault.before if fault.under_way else (fault.possible, fault.sure)
    verified = e
    for host in fault.healed_by if fault.under_way else ():
        verified = without(host, verified)
    possible, sure = {"info": (p | e, s & e), "ok": (e, verified), "fail": (p, s)}[op["type"]]
    step = op["value"]["step"] if op["type"] == "ok" else None
    shown = {"start": bool(op["value"].get("evidence")), "stop": False}
    return Fault(possible, sure, verified=shown.get(step or "", fault.verified))


def healed_again(op: Value, fault: Fault, heals: list[Value]) -> Fault:
    for heal in heals:
        named = fields_of(heal).get("faults")
        may_follow = op["type"] == "invoke" and heal["index"] > op["index"] and latest(heal) >= op["time"]
        if may_follow and (named is None or op["value"]["fault"] in named):
            fault = fault.healed(heal["process"])
    return fault


def is_stopped(op: Value) -> bool:
    return bool(op["process"] == "nemesis" and op["type"] == "ok" and op["value"]["step"] == "stop")


Runs = dict[str, bool | None]
Situations = dict[Any, Situation]
"""By all that they are made of: many snapshots of a history have the same."""


def remembered(situations: Situations, new: Situation) -> Situation:
    servers = (tuple(new.runs.values()), new.known, new.maybe_restarted, new.recovering)
    return situations.setdefault((new.possible, new.sure, new.ensemble.roles, servers), new)


def exit_causes(host: str) -> Effects:
    return frozenset((kind, host) for kind in ("down", "disk", "name"))


def crashed_after(last: Snapshot, faults: Faults, runs: Runs, known: frozenset[str]) -> frozenset[str]:
    stopped = {host for host in runs if runs[host] is False and not faults.ours & exit_causes(host)}
    return frozenset(h for h in last.crashed | stopped if h not in known and ("down", h) not in faults.verified)


def is_on_trial(last: Snapshot, data: Data, host: str) -> bool:
    lately = data.now - data.rejoined.get(host, -FOREVER) <= last.situation.ensemble.boot_ns
    return last.phase != "end" and host not in data.repaired and (lately or host in data.recovering | data.corrupt)


def data_after_state(last: Snapshot, data: Data, host: str, state: Value | None) -> Data:
    follower = state is not None and state["role"] == "FOLLOWING" and state.get("phase") in (None, "broadcast")
    leader = state is not None and state["role"] == "LEADING" and state.get("established") is not False
    if follower or (leader and state is not None and state.get("phase") in (None, "broadcast")):
        rejoined = {host: data.now} if host in data.recovering else {}
        return replace(data, recovering=data.recovering - {host}, rejoined=data.rejoined | rejoined)
    members = last.situation.majority or frozenset()
    alone = host in members and host in data.rejoined and last.has_converged(members - {host})
    return replace(data, recovering=data.recovering | {host}) if alone and is_on_trial(last, data, host) else data


def data_after(last: Snapshot, op: Value, faults: Faults, runs: Runs, states: dict[str, Value | None]) -> Data:
    data, host, value = replace(last.data, now=max(last.data.now, op["time"])), op["process"], fields_of(op)
    if host in runs and op["f"] == "state":
        return data_after_state(last, data, host, states[host]) if runs[host] else data
    if host == "nemesis" and op["type"] in ("ok", "info") and value["step"] != "stop":
        hit = {effect[1] for effect in faults[value["fault"]].possible if effect[0] == "data"}
        data = replace(
            data, repaired=data.repaired - hit, corrupt=data.corrupt.union(hit if value.get("corrupts") else ())
        )
    data = replace(data, began=data.began or any(effect[0] == "data" for effect in faults.possible))
    lost = {server for server in runs if runs[server] is False or (host, op["f"]) == (server, "started")}
    new = {server for server in lost if ("data", server) in faults.possible and op["type"] != "invoke"}
    new = set() if host == "controller" or op["f"] in ("stored", "members") else new
    if host in runs and op["f"] == "repaired":
        data = replace(data, repaired=data.repaired | {host}, corrupt=data.corrupt - {host})
        new |= {host} if data.began else set()
    if host in runs and op["f"] == "stopped" and not faults.ours & exit_causes(host):
        new |= {host} if is_on_trial(last, data, host) else set()
    fresh = {host} if "new" in op else set()
    return replace(data, recovering=data.recovering - fresh | new, corrupt=data.corrupt - fresh)


def next_snapshot(last: Snapshot, op: Value, heals: list[Value], situations: Situations) -> Snapshot:
    """`heals` are the `healed` reports that are sorted ahead of the op."""
    if op["process"] == "nemesis" and op["value"]["step"] == "arm":
        return last
    faults, runs, states = last.faults, dict(last.runs), dict(last.states)
    host, f, value, phase, ensemble = op["process"], op["f"], fields_of(op), last.phase, last.situation.ensemble
    if host == "nemesis":
        name = value["fault"]
        before = faults.get(name, Fault())
        fault = healed_again(op, after(op, before), heals)
        is_over = is_stopped(op) or (op["type"], value["step"], fault.possible) == ("fail", "start", NOTHING)
        faults = Faults({**faults, name: replace(fault, first={} if is_over else before.first or op)}, ensemble)
    elif f == "phase":
        phase = {"core": "majority", "all": "everyone"}.get(value["phase"], value["phase"])
    elif f == "healed":
        named = value.get("faults")
        faults = Faults({n: x.healed(host) if named is None or n in named else x for n, x in faults.items()}, ensemble)
    elif f == "started":
        runs[host], states[host] = True, None
        faults = Faults({n: x.started(host) for n, x in faults.items()}, ensemble)
    elif f == "state":
        runs[host] = True if runs[host] is None else runs[host]
        states[host] = value if runs[host] else None
    elif f == "stopped":
        runs[host], states[host] = False, None
    for effect in faults.sure:
        if effect[0] == "down":
            runs[effect[1]], states[effect[1]] = False, None
    if host == "nemesis" and op["type"] == "ok" and value["step"] in ("change", "stop"):
        for kind, *of in last.faults.possible - faults.possible:
            if kind == "down":
                states[of[0]] = states[of[0]] if runs[of[0]] else None
                runs[of[0]] = True
    known = frozenset(server for server, state in states.items() if state is not None)
    data = data_after(last, op, faults, runs, states)
    stopped = [server for server in runs if does_not_run(ensemble, runs, server)]
    members = last.members.after(op, rejoins=f == "state" and has_role(states.get(host)), stopped=stopped)
    if members.roles != ensemble.roles:
        ensemble = replace(ensemble, roles=members.roles, known={})
    crashed = (crashed_after(last, faults, runs, known) - data.recovering) & members.roles.settled
    reported = {**last.reported, host: op} if f in REPORTS else last.reported
    released = last.released | {effect[1]: op for effect in last.faults.sure - faults.sure if effect[0] == "down"}
    maybe_restarted = frozenset(
        server
        for server in released.keys() & reported.keys() - known
        if ("down", server) not in faults.sure
        if reported[server]["f"] == "state" and latest(reported[server]) >= earliest(released[server])
    )
    up = known | crashed | maybe_restarted
    situation = remembered(
        situations, Situation(ensemble, faults.possible, faults.sure, runs, known, maybe_restarted, data.recovering)
    )
    verified = Situation(
        ensemble,
        faults.explaining,
        faults.explaining,
        {server: server in up for server in runs},
        up,
        recovering=data.recovering,
    )
    verified = remembered(situations, verified)
    return Snapshot(phase, faults, runs, states, crashed, reported, released, situation, verified, members, data)


def snapshots(sorted_ops: list[Value], ensemble: Ensemble, members: Members) -> list[Snapshot]:
    """The cluster state after each op."""
    nobody = Situation(ensemble, NOTHING, NOTHING, dict.fromkeys(ensemble.sids), frozenset())
    snapshot = Snapshot(
        None,
        Faults({}, ensemble),
        nobody.runs,
        dict.fromkeys(ensemble.sids),
        frozenset(),
        {},
        {},
        nobody,
        nobody,
        members,
    )
    situations: Situations = {}
    heals: list[Value] = []
    sequence = []
    for op in sorted_ops:
        snapshot = next_snapshot(snapshot, op, heals, situations)
        heals += [op] if op["f"] == "healed" and op["process"] != "nemesis" else []
        sequence.append(snapshot)
    return sequence


# Starvation


@dataclass
class Period:
    """A host's `starved` reports up to the `recovered` that counts, if any does."""

    host: str
    first: int
    """The place of the first `starved` among the sorted ops."""
    starved: list[Value]
    over: float = FOREVER
    """The place of the `recovered`."""
    recovered: Value | None = None

    @property
    def by_time(self) -> Interval:
        begin = self.starved[0]["time"]
        return begin, max(begin, self.recovered["time"]) if self.recovered else FOREVER

    @property
    def delay(self) -> float:
        ops = [*self.starved, self.recovered or {}]
        stated = [
            fields_of(op)[name]
            for op in ops
            for name in ("late_ns", "longest_ns")
            if fields_of(op).get(name) is not None
        ]
        return float(max(stated, default=self.by_time[1] - self.by_time[0]))

    @property
    def stood_still(self) -> bool:
        return all(fields_of(op).get("stood_still") for op in self.starved)

    @property
    def may_have_lost(self) -> Interval:
        begin = min(map(earliest, self.starved))
        return begin, max(begin, latest(self.recovered)) if self.recovered else FOREVER

    @property
    def known_lost(self) -> Interval:
        begin, end = self.by_time
        return begin, min(end, begin + self.delay if self.stood_still else max(begin + self.delay, end - 10**9))


def periods(sorted_ops: list[Value], host: str) -> list[Period]:
    starved_periods: list[Period] = []
    for n, op in enumerate(sorted_ops):
        starved = bool(starved_periods) and starved_periods[-1].recovered is None
        if op["process"] == host and op["f"] == "starved":
            if not starved:
                starved_periods.append(Period(host, n, []))
            starved_periods[-1].starved.append(op)
        elif (op["process"], op["f"]) == (host, "recovered") and starved:
            in_turn = all(op["index"] > other["index"] for period in starved_periods for other in period.starved)
            if in_turn:
                starved_periods[-1].over, starved_periods[-1].recovered = n, op
    return starved_periods
