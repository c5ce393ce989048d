"""The referee on `takeover`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate

from tests.checker.referee.cluster import (
    FOREVER,
    Effects,
    Interval,
    Situation,
    Snapshot,
    Value,
    earliest,
    latest,
    leads,
)
from tests.checker.referee.lease_case import BACKOFF_MAX, SECOND, Judgment, LeaseCase, number, window_start
from tests.checker.referee.time_account import Hosts, Stretch, explains, length, outside, waits_run_out


def shared(one: Interval, two: Interval) -> float:
    return max(0, min(one[1], two[1]) - max(one[0], two[0]))


def clock_error(size: Value, lasted: float) -> int:
    error: float = size.get("delay_s", 0) * 1e9 + size.get("drift", 0) * lasted
    return round(error)


class Takeover:
    def __init__(self, case: LeaseCase) -> None:
        self.case = case
        self.hosts = frozenset(case.ensemble.sids)
        self.serving = [self.serving_majority(snapshot) for snapshot in case.snapshots]
        self.states = [self.state_after(n) for n in range(len(case.sorted))]
        self.greatest = list(accumulate((op["time"] for op in case.sorted), max))

    # Idle times

    def covered(self, host: str) -> list[Interval]:
        covers: list[Interval] = []
        for act in self.case.reported([host], "act"):
            begin: float = window_start(act) if self.case.probed else earliest(act)
            covers.append((min(begin, covers[-1][0]) if covers and number(act, "folded") else begin, latest(act)))
        return covers

    @cached_property
    def idle_times(self) -> list[Interval]:
        case = self.case
        if not case.acts:
            return []
        end = min(case.last_phase["time"] if case.last_phase else case.greatest_time, case.known_until() - 30 * SECOND)
        return outside((case.acts[0]["time"], end), [time for host in case.candidates for time in self.covered(host)])

    # Periods

    def serving_majority(self, snapshot: Snapshot) -> Hosts | None:
        """None if the store does not serve.  The store `none` has no members."""
        if not self.case.voters:
            return frozenset()
        majority = snapshot.situation.majority
        return majority if majority is not None and snapshot.has_converged(majority) else None

    def is_faulted(self, snapshot: Snapshot) -> bool:
        """Whether verified faults keep every candidate from taking over, or leave the store's leader gray."""
        voters = set(self.case.voters)
        effects = snapshot.faults.explaining - {("clock", voter) for voter in voters}
        if not voters:
            return not self.able(effects, frozenset())
        up = frozenset(voter for voter in voters if ("down", voter) not in effects)
        now = Situation(self.case.ensemble, effects, effects, {host: host in up for host in self.hosts}, up)
        if now.conditions is None:
            return True
        leaders = {host for host in voters if leads(snapshot.states[host]) and not now.is_offline(host)}
        others = frozenset(
            e for e in effects if e[0] not in ("disk", "cpu", "name", "degraded") or not voters.issuperset(e[1:])
        )
        has_gray_leader = now.conditions.is_gray and not leaders <= now.conditions.members
        return has_gray_leader or not self.able(others, now.conditions.members)

    def able(self, effects: Effects, majority: Hosts | None) -> list[str]:
        on_store = {effect[0] for effect in effects if set(effect[1:]) <= set(self.case.voters)}
        is_slow = on_store & {"degraded", "clock", "disk", "cpu", "name"}
        if majority is None or is_slow or any(e[0] == "anything" for e in effects):
            return []
        awake = [host for host in self.case.candidates if not effects & {("down", host), ("paused", host)}]
        awake = [host for host in awake if not self.is_gray(host, effects)]
        return [host for host in awake if not self.case.voters or self.reaches(host, effects, majority)]

    def is_gray(self, host: str, effects: Effects) -> bool:
        peers = self.case.voters or self.case.candidates
        lossy = any(effects & {("degraded", host, peer), ("degraded", peer, host)} for peer in peers)
        cuts = [effects & {("drops", host, voter), ("drops", voter, host)} for voter in self.case.voters]
        if cuts and all(cuts):
            return False
        is_slow = any((kind, host) in effects for kind in ("clock", "disk", "cpu", "name"))
        return (lossy or is_slow) and ("down", host) not in effects

    def is_slight(self, n: int) -> bool:
        """Whether this op changed no effects but small ones, while there were some."""
        pair = [snapshot.faults for snapshot in self.case.snapshots[max(0, n - 1) : n + 1]]
        unchanged = len({(faults.possible, faults.sure, faults.verified) for faults in pair}) == 1
        return unchanged and any(faults.small for faults in pair)

    def reaches(self, host: str, effects: Effects, majority: Hosts) -> bool:
        uses = self.case.value["ensemble"][host].get("uses")
        used = majority if uses is None else majority.intersection(uses)
        return bool(used) and not any(effects & {("drops", host, voter), ("drops", voter, host)} for voter in used)

    def state_after(self, n: int) -> str:
        faults = self.case.snapshots[n].faults
        if self.able(faults.possible, self.serving[n]):
            return "waiting"
        if faults.under_way:
            return "excused"
        return "faulted" if self.is_faulted(self.case.snapshots[n]) else "unobserved"

    def has_crashed_voter(self, n: int) -> bool:
        return bool(self.case.snapshots[n].crashed.intersection(self.case.voters))

    def summary(self, n: int) -> object:
        """What cannot change within a period."""
        states = self.case.snapshots[n].states
        leaders = {(host, (states[host] or {}).get("epoch")) for host in self.serving[n] or () if leads(states[host])}
        return self.states[n], self.serving[n], leaders, self.has_crashed_voter(n)

    @cached_property
    def periods(self) -> list[tuple[int, int | None]]:
        """The place of each one's first op, and that of the next one's."""
        steps = {n for n in map(self.case.place, self.case.steps) if not self.is_slight(n)}
        firsts = [n for n in range(len(self.states)) if n == 0 or n in steps or self.summary(n) != self.summary(n - 1)]
        return list(zip(firsts, [*firsts[1:], None], strict=True))

    def lasts(self, first: int, over: int | None) -> Interval:
        return self.greatest[first], self.greatest[-1 if over is None else over]

    @cached_property
    def backoffs(self) -> dict[str, dict[int, float]]:
        return {host: self.backoffs_of(host) for host in self.case.candidates}

    def backoffs_of(self, host: str) -> dict[int, float]:
        """The end of each, by the place of the op that relieves a disruption."""
        hosts = {host, *(self.case.voters or self.case.candidates)}
        drops = [
            {effect for effect in snapshot.faults.possible if effect[0] == "drops" and hosts.issuperset(effect[1:])}
            for snapshot in self.case.snapshots
        ]
        ends, began = {}, None
        for n, op in enumerate(self.case.sorted):
            serves = self.serving[n] is not None
            if began is not None and (drops[n - 1] - drops[n] or (serves and self.serving[n - 1] is None)):
                ends[n] = op["time"] + min(op["time"] - began, BACKOFF_MAX)
            began = None if serves and not drops[n] else op["time"] if began is None else began
        return ends

    # Waits

    def ready(self, host: str, since: float, first: int) -> float:
        t = max([since, *(until for n, until in self.backoffs[host].items() if n <= first)])
        starts = [latest(op) for op in self.case.reported([host], "started")]
        restarts = [start for start in starts if since < start <= t + self.case.takeover]
        counted = restarts[:1] or [start for start in starts if start <= since][-1:]
        return max([t, *(start + self.case.boot for start in counted)])

    def measured(self, idle_times: list[Interval]) -> Iterator[tuple[Interval, bool, float, list[str]]]:
        """Each span, whether a candidate is gray in it, its bound with the last holder's clock error, who is able."""
        case = self.case
        for first, over in self.periods:
            effects = case.snapshots[first].faults.possible
            able = self.able(effects, self.serving[first])
            gray = [host for host in case.candidates if self.is_gray(host, effects)]
            for begin, end in idle_times if able else ():
                before = sorted((act for act in case.acts if act["time"] <= begin), key=lambda act: act["time"])
                if not (before and before[-1]["process"] in gray):
                    start = min(self.ready(host, max(begin, latest(case.sorted[first])), first) for host in able)
                    errors = [
                        FOREVER if size is None else clock_error(size, min(act["time"], ended) - began)
                        for act in before[-1:]
                        for hosts, size, (began, ended) in case.clock_faults
                        if hosts & {act["process"], *case.voters} and began <= act["time"] <= ended + case.lease
                    ]
                    span = (start, end if over is None else min(end, earliest(case.sorted[over])))
                    yield span, bool(gray), case.takeover + min(sum(errors), 2**62), able

    # What must be explained

    def is_doubtful(self, first: int) -> bool:
        faults, op = self.case.snapshots[first].faults, self.case.sorted[first]
        return (
            self.states[first] not in ("excused", "faulted")
            and not faults.under_way
            and (self.has_crashed_voter(first) or bool(faults.possible - faults.verified) or op["type"] == "fail")
        )

    def is_explained(self, stretch: Interval) -> bool:
        case, settings = self.case, self.case.value["settings"]
        ticks = 3 * settings.get("init_limit", 0) + settings.get("sync_limit", 0)
        convergence = case.bound("convergence_s", ticks, settings.get("max_notification_interval_ms", 60_000) + 1000)
        errors = sum(
            clock_error(size, min(end, stretch[1]) - begin)
            for hosts, size, (begin, end) in case.clock_faults
            if size is not None and hosts & set(case.voters) and begin < stretch[1] and stretch[0] < end
        )
        overdue = (
            stretch[0] + case.boot + convergence + errors + case.names.allowance(case.voters, stretch),
            stretch[1],
        )
        return length([stretch]) <= case.takeover or not any(
            (self.is_doubtful(first) and shared(stretch, self.lasts(first, over)))
            or (self.states[first] == "unobserved" and shared(overdue, self.lasts(first, over)))
            for first, over in self.periods
        )

    def has_no_recovery(self) -> bool:
        case = self.case
        if not case.acts or case.last_phase is None or self.states[case.place(case.last_phase) - 1] == "faulted":
            return False
        steps: list[Value] = [op for op in case.steps if case.place(op) < case.place(case.last_phase)]
        due = max([case.last_phase["time"] - case.lease, *(op["time"] for op in steps[-1:])])
        return not any(act["time"] >= due for act in case.acts)

    def judge(self) -> Judgment:
        case = self.case
        judgment = Judgment(unknown=self.has_no_recovery(), tested=case.lead_moved)
        guessed = case.assumed and not case.terms.get("takeover_stated")
        withdrawn = guessed or bool(case.silent_hosts() or case.hindered)
        for idle in self.idle_times:
            lengths = [end - begin for (begin, end), *_ in self.measured([idle])]
            judgment.unknown |= sum(ns for ns in lengths if 0 < ns <= case.takeover) > 2 * case.takeover
        for span, has_gray_rival, allowed, able in self.measured(self.idle_times):
            bound = min(case.grown(allowed, {host, *(case.voters or case.candidates)}, span) for host in able)
            ran_out = waits_run_out(case, self.hosts, span, bound, [], [])
            long = waits_run_out(case, self.hosts, span, bound + 2 * case.lease, [], []) if has_gray_rival else ran_out
            for time in ran_out:
                excused = case.after_a_lost_sync(time) or case.after_a_service_exit(time)
                judgment.accuse("no-takeover", time, withdrawn=withdrawn or not long or excused)
            judgment.unknown |= not ran_out and not explains(case, Stretch(self.hosts, span, []), allowed)
        firsts = [case.sorted[first] for first, _ in self.periods]
        completions = [(op["time"], op["time"]) for op in firsts if op["process"] == "nemesis" and op["type"] == "ok"]
        stretches = [stretch for idle in self.idle_times for stretch in outside(idle, completions)]
        judgment.unknown |= not all(map(self.is_explained, stretches))
        return judgment

    def figures(self) -> dict[str, float]:
        """The longest idle time, and the seconds in each state of the account but `led`, to the millisecond."""
        long = [idle for idle in self.idle_times if length([idle]) > self.case.pace]
        totals = dict.fromkeys(("waiting", "excused", "faulted", "unobserved"), 0.0)
        for first, over in self.periods:
            totals[self.states[first]] += sum(shared(idle, self.lasts(first, over)) for idle in long)
        totals["longest_leaderless"] = max((length([idle]) for idle in self.idle_times), default=0)
        return {name: round(ns / 1e9, 3) for name, ns in totals.items()}
