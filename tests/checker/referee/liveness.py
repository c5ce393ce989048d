"""The referee on what lasted too long: a majority without a leader, a leader without a quorum."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations, takewhile

from tests.checker.referee.case import INVALID, UNKNOWN, Case
from tests.checker.referee.cluster import (
    FOREVER,
    REPORTS,
    WINDOW_NS,
    Conditions,
    Interval,
    Snapshot,
    Value,
    earliest,
    follows,
    impairs,
    is_client,
    is_established,
    latest,
    leads,
    named_epoch,
    starts_small_fault,
    without_sure,
)
from tests.checker.referee.time_account import (
    Account,
    Hosts,
    Stretch,
    by_greatest_time,
    explains,
    outside,
    spans,
    waits_run_out,
)

RoleInterval = tuple[Value, float, float]
"""A state, and from when to when it is possibly current."""


@dataclass
class Span:
    """A window of a majority, or a leader's time without a quorum."""

    hosts: Hosts
    first: int
    """The place of the op that begins it."""
    over: int | None
    """The place of the op that ends it, if any does."""
    begin: float
    end: float
    failed: list[Interval] = field(default_factory=list)
    """The times of the failed steps after which it went on."""
    failed_positions: list[tuple[int, int]] = field(default_factory=list)
    conditions: Conditions | None = None
    """Those of a window."""

    @property
    def gray(self) -> Conditions | None:
        """The same, beside something gray."""
        return self.conditions if self.conditions and self.conditions.is_gray else None

    @property
    def lingering(self) -> Hosts:
        return self.conditions.lingering if self.conditions else frozenset()

    @property
    def must_follow(self) -> Hosts:
        return self.conditions.sure if self.conditions else frozenset()


def own_stops(case: Case, n: int) -> dict[str, int]:
    """The voters that do not run by their own report alone after place n, and the latest time of their last stop."""
    snapshot = case.snapshots[n]
    return {
        voter: latest(op)
        for voter in snapshot.roles.voters
        if snapshot.runs[voter] is False and not {("down", voter), ("paused", voter)} & snapshot.faults.sure
        for op in case.sorted[: n + 1]
        if op["process"] == voter and op["f"] == "stopped"
    }


def settled(case: Case, n: int, hosts: Hosts) -> int:
    """The time that is settled for the op at place n and these hosts."""
    so_far = case.sorted[: n + 1]
    times = [op["time"] for op in so_far if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
    times += [latest(op) for op in so_far if op["process"] in hosts]
    return int(max([latest(case.sorted[n]), *times, *own_stops(case, n).values()]))


def restores(case: Case, n: int) -> bool:
    """Whether the op at position n is a restoring report."""
    op = case.sorted[n]
    if op["process"] not in case.ensemble.sids:
        return False
    return op["f"] in ("started", "healed") or (
        op["f"] == "state" and (case.snapshots[n - 1].states[op["process"]] is None or case.changes_recovering(n))
    )


def may_precede_a_stop(case: Case, n: int, begin: float) -> bool:
    """Whether the op at place n ends a span that began then: "An earlier stop may have come later"."""
    op = case.sorted[n]
    if op["process"] == "nemesis":
        counts = op["value"]["step"] in ("change", "stop")
    else:
        counts = op["process"] in case.snapshots[n].roles.voters and restores(case, n)
    return counts and any(stop > max(begin, earliest(op)) for stop in own_stops(case, n).values())


def not_before(case: Case, op: Value) -> int:
    ahead = takewhile(lambda other: other is not op, case.sorted)
    return max(
        earliest(one) for one in (op, *ahead) if one is op or (one["process"], one["f"]) == (op["process"], "state")
    )


def later_ends(case: Case, n: int, hosts: Hosts, of_leader: bool) -> list[int]:
    """The earliest times of the reports behind place n that count in "A later report may have ended it"."""
    return [
        not_before(case, op)
        for later, op in enumerate(case.sorted[n + 1 :], n + 1)
        if earliest(op) < earliest(case.sorted[n])
        if (op["process"] in {*case.snapshots[later].roles.voters, *hosts} and restores(case, later))
        or (op["process"] in hosts and op["f"] == "stopped")
        or (op["process"] in hosts and op["f"] == "state" and of_leader and not is_established(op["value"]))
    ]


def closes(case: Case, n: int | None, hosts: Hosts, of_leader: bool) -> float:
    """When the span that the op at place n ends is over, or one that no op ends."""
    if n is None:
        step_times = [op["time"] for op in case.sorted if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
        step_times += [earliest(op) for op in case.sorted if op["f"] == "state"]
        ends = [
            max([op["time"], *step_times]) for op in case.sorted if op["process"] == "controller" and op["f"] == "end"
        ]
        return float(min([max(op["time"] for op in case.sorted), *ends]))
    return min([earliest(case.sorted[n]), *later_ends(case, n, hosts, of_leader)])


def unbroken(case: Case, holds: Sequence[Hosts | Conditions | None], of_leader: bool) -> Iterator[Span]:
    """The spans of a condition; `holds` has the hosts for which it holds after each op."""
    for first, over in spans(holds):
        held = holds[first]
        if held is None:
            continue
        hosts, conditions = (held.members, held) if isinstance(held, Conditions) else (held, None)
        opened, begin = first, settled(case, first, hosts)
        for n in range(first + 1, len(case.sorted) if over is None else over):
            if may_precede_a_stop(case, n, begin):
                yield Span(hosts, opened, n, begin, closes(case, n, hosts, of_leader), conditions=conditions)
                opened, begin = n, settled(case, n, hosts)
        yield Span(hosts, opened, over, begin, closes(case, over, hosts, of_leader), conditions=conditions)


def is_failed_step(case: Case, one: Span, two: Span, of_leader: bool) -> bool:
    """Whether only a step of the nemesis that failed lies between two consecutive spans."""
    if one.over is None or (one.hosts, one.conditions) != (two.hosts, two.conditions):
        return False
    return (
        (case.sorted[one.over]["type"], case.sorted[two.first]["type"]) == ("invoke", "fail")
        and case.sorted[one.over]["process"] == case.sorted[two.first]["process"] == "nemesis"
        and not any(map(case.changes_roles, range(one.over, two.first)))
        and max(op["time"] for op in case.sorted[: two.first + 1]) - earliest(case.sorted[one.over]) <= 60 * 10**9
        and not any(
            (op["type"] in ("ok", "info") and op["value"]["step"] != "arm")
            if op["process"] == "nemesis"
            else restores(case, n)
            or op["f"] == "stopped"
            or (of_leader and op["f"] == "state" and op["process"] in one.hosts)
            for n, op in enumerate(case.sorted[one.over : two.first], one.over)
        )
    )


def measured(case: Case, holds: Sequence[Hosts | Conditions | None], *, of_leader: bool) -> list[Span]:
    """The spans of a condition, which go on after failed steps."""
    joined_spans: list[Span] = []
    for span in unbroken(case, holds, of_leader):
        if joined_spans and is_failed_step(case, joined_spans[-1], span, of_leader):
            last = joined_spans[-1]
            assert last.over is not None
            last.failed.append((earliest(case.sorted[last.over]), span.begin))
            last.failed_positions.append((last.over, span.first))
            last.over, last.end = span.over, span.end
        else:
            joined_spans.append(span)
    return joined_spans


# Second witnesses


def statuses(case: Case, hosts: Hosts, time: Interval) -> list[Value]:
    """The answers of these hosts that lie wholly within a time."""
    return [
        op
        for op in case.ops
        if op["f"] == "status" and op["process"] in hosts and op["value"].get("group") == case.group
        if time[0] <= earliest(op) and latest(op) <= time[1]
    ]


def writes(case: Case, hosts: Hosts, time: Interval) -> Iterator[tuple[str, Interval]]:
    """The server and the time of each create that went through these hosts and lies wholly within a time."""
    if not case.is_written:
        return
    invoked: dict[tuple[int, int], float] = {}
    for op in case.ops:
        if is_client(op) and op["f"] == "create":
            begin = invoked.pop((op["process"], op["value"]), FOREVER)
            if op["type"] == "invoke":
                invoked[op["process"], op["value"]] = op["time"]
            elif op["type"] == "ok" and op.get("server") in hosts and time[0] <= begin <= op["time"] <= time[1]:
                yield op["server"], (begin, op["time"])


def current(case: Case, host: str, time: Interval) -> list[Value]:
    """The states of a server that were possibly current in a time."""
    return [state for state, begin, end in intervals_of(case, host) if begin <= time[1] and time[0] <= end]


def is_reported(case: Case, status: Value) -> bool:
    """Whether a state that was possibly current leads, or follows, as a `status` says."""
    answer = status["value"]
    return any(
        state["role"] == answer["role"]
        and (leads(state) or (state["role"] == "FOLLOWING" and state.get("phase") in (None, "broadcast")))
        and all(
            None in (named_epoch(state) if name == "epoch" else state.get(name), answer.get(name))
            or state[name] == answer[name]
            for name in (("epoch",) if leads(state) else ("epoch", "leader"))
        )
        for state in current(case, status["process"], (earliest(status), latest(status)))
    )


def had_a_leader(case: Case, server: str, members: Hosts, time: Interval) -> bool:
    return any(
        leader == server or follows(state, leading, case.ensemble.sids[leader])
        for leader in members
        for leading in current(case, leader, time)
        if leads(leading)
        for state in current(case, server, time)
    )


def signs_of_a_leader(case: Case, hosts: Hosts, time: Interval) -> list[Interval]:
    """The times of the witnesses that contradict the reports of a time without a leader."""
    answers = [op for op in statuses(case, hosts, time) if op["value"]["role"] in ("LEADING", "FOLLOWING")]
    return [
        *((earliest(op), latest(op)) for op in answers if not is_reported(case, op)),
        *(when for server, when in writes(case, hosts, time) if not had_a_leader(case, server, hosts, when)),
    ]


def named_leaders(case: Case, window: Span, time: Interval) -> Iterator[Interval]:
    """The lasting times in which a server names a leader that enough others may follow, and that has not objected."""
    hosts = {sid: host for host, sid in case.ensemble.sids.items()}
    ensemble = case.snapshots[window.first].ensemble
    able = window.hosts if window.gray is None else set(ensemble.voters) - window.gray.offline
    roles = {host: intervals_of(case, host) for host in able}
    for follower, (state, begin, end) in ((host, interval) for host in able for interval in roles[host]):
        leader = hosts.get(state.get("leader", -1), follower)
        if leader == follower or not follows(state, state, state["leader"]):
            continue
        named = {leader: [({"role": "LEADING", "epoch": state.get("epoch")}, begin, end)]}
        if window.gray is None:
            led = may_have_converged(case, roles | named, window.must_follow, [leader])
        else:
            links = window.gray.links if leader in able else frozenset()
            near = [host for host in able - {leader} if not {("drops", leader, host), ("drops", host, leader)} & links]
            led = [
                when
                for size in range(len(near) + 1 if follower in near else 0)
                for others in combinations(near, size)
                if ensemble.are_quorum([leader, *others])
                for when in may_have_converged(case, roles | named, frozenset([leader, *others]), [leader])
            ]
        timed = case.group is None or leader in case.ensemble.voters
        alive = [time] if leader in able else [part for boot in Account(case).boots(leader) for part in boot if timed]
        until = min(time[1], objection(case, leader, state.get("epoch"), begin))
        times = [(max(a, c, time[0]), min(b, d, until)) for a, b in united(led) for c, d in alive]
        yield from ((a, b) for a, b in times if b - a >= case.detection)


def united(times: list[Interval]) -> list[Interval]:
    """The same time in sorted parts that do not touch."""
    parts: list[Interval] = []
    for begin, end in sorted(times):
        if parts and begin <= parts[-1][1]:
            parts[-1] = (parts[-1][0], max(end, parts[-1][1]))
        else:
            parts.append((begin, end))
    return parts


def objection(case: Case, leader: str, epoch: int | None, named: float) -> float:
    """From when on a server's own reports deny that it leads this epoch, as a follower began to say at `named`."""
    reports = sorted(case.reports[leader], key=lambda op: op["index"])
    states: list[Value] = [op["value"] if op["f"] == "state" else {} for op in reports]
    times = [FOREVER]
    for op, before, state in zip(reports, [{}, *states], states, strict=False):
        stepped_down = before.get("role") == "LEADING" != state.get("role")
        if None not in (epoch, before.get("epoch")) and stepped_down:
            denies = before["epoch"] == epoch
        else:
            denies = stepped_down and latest(op) >= named
        denies |= op["f"] == "stopped" and latest(op) >= named
        denies |= epoch is not None and (state.get("epoch") or 0) > epoch
        if denies or earliest(op) > named + case.detection:
            times.append(latest(op))
    return min(times)


def signs_of_stepping_down(case: Case, hosts: Hosts, time: Interval) -> list[Interval]:
    return [(earliest(op), FOREVER) for op in statuses(case, hosts, time) if op["value"]["role"] != "LEADING"]


def accuse(case: Case, span: Span, time: Interval, bound: float, *, of_leader: bool) -> tuple[list[float], bool]:
    """When the bound ran out in a measured time, and whether only witnesses keep that from having happened."""
    time = (time[0], min(time[1], case.bounds_end()))
    bound = case.grown(bound, span.hosts, time)
    ran_out = waits_run_out(case, span.hosts, time, bound, span.failed, [])
    if not ran_out or case.value.get("complete_reports", True):
        return ran_out, False
    unobserved = (signs_of_stepping_down if of_leader else signs_of_a_leader)(case, span.hosts, time)
    unobserved += [when for _, when in writes(case, span.hosts, time) if span.gray]
    unobserved += [] if of_leader else named_leaders(case, span, time)
    ran_out = waits_run_out(case, span.hosts, time, bound, span.failed, unobserved)
    return ran_out, not ran_out


# Convergence


def reported_role(state: Value | None) -> tuple[object, ...] | None:
    """What two states must say alike to be one."""
    if state is None:
        return None
    phase = state.get("phase") or "broadcast"
    leader = "itself" if state["role"] == "LEADING" else state.get("leader")
    return (state["role"], phase, leader, named_epoch(state), is_established(state))


def intervals_of(case: Case, host: str) -> list[RoleInterval]:
    intervals = []
    for n, over in spans([reported_role(snapshot.states[host]) for snapshot in case.snapshots]):
        state = case.snapshots[n].states[host]
        if state is None:
            continue
        begin = min(earliest(op) for op in case.sorted[n:over] if op["process"] == host and op["f"] == "state")
        until = float("inf") if over is None else max(begin, latest(case.sorted[over]))
        intervals.append((state, float(begin), until))
    return intervals


def may_have_converged(
    case: Case, intervals_by_host: dict[str, list[RoleInterval]], followers: Hosts, leaders: Iterable[str]
) -> list[tuple[float, float]]:
    """The intervals, both ends included, in which these followers may have followed one of these leaders."""
    overlaps = []
    for leader in leaders:
        for leading, begin, end in intervals_by_host[leader]:
            together = [(begin, end)] if leads(leading) else []
            for host in followers - {leader} if together else ():
                together = [
                    (max(a, begin), min(b, end))
                    for state, begin, end in intervals_by_host[host]
                    if follows(state, leading, case.ensemble.sids[leader])
                    for a, b in together
                ]
            overlaps += [(a, b) for a, b in together if a <= b]
    return overlaps


def interventions(case: Case) -> Iterator[Interval]:
    """The starts of faults that did not fail, and the beginnings of the phase `end`."""
    invoked: dict[str, float] = {}
    for op, snapshot in zip(case.sorted, case.snapshots, strict=True):
        if op["process"] == "nemesis" and op["value"]["step"] == "start":
            begin = invoked.pop(op["value"]["fault"], op["time"])
            if starts_small_fault(op, snapshot.faults):
                continue
            if op["type"] == "invoke":
                invoked[op["value"]["fault"]] = op["time"]
            elif op["type"] != "fail":
                yield begin, op["time"]
        elif (op["process"], op["f"]) == ("controller", "phase") and op["value"]["phase"] == "end":
            yield op["time"], op["time"]
    yield from ((begin, FOREVER) for begin in invoked.values())


def without_brief(case: Case, window: Span, led: list[Interval]) -> list[Interval]:
    """Returns the leaderships that end a wait.  The others join the times in which the window's clock stops."""
    leaderships = united(led)
    brief = [
        (begin, end)
        for begin, end in leaderships
        if window.begin < begin and end < min(window.end, begin + case.detection) and not case.wrote_soon_after(begin)
        if not any(first <= end and begin <= last for first, last in interventions(case))
    ]
    window.failed += brief
    return [leadership for leadership in leaderships if leadership not in brief]


def may_have_been_led(case: Case, intervals: dict[str, list[RoleInterval]], window: Span) -> list[Interval]:
    """The intervals in which a window's majority may have converged or, if it is gray, any quorum that can talk."""
    if window.gray is None:
        return may_have_converged(case, intervals, window.must_follow, window.hosts)
    ensemble = case.snapshots[window.first].ensemble
    online = [voter for voter in ensemble.voters if voter not in window.gray.offline]
    return [
        time
        for leader in online
        for size in range(len(online))
        for others in combinations([voter for voter in online if voter != leader], size)
        if ensemble.are_quorum([leader, *others])
        if not any({("drops", leader, other), ("drops", other, leader)} & window.gray.links for other in others)
        for time in may_have_converged(case, intervals, frozenset([leader, *others]), [leader])
    ]


def removal_as_limit(case: Case, n: int, host: str) -> Value:
    """The known limit that covers a server which lingers after place n."""
    removal = case.snapshots[n].members.removal(host)
    assert removal is not None
    fault, then = removal.invoke["value"].get("fault"), case.snapshots[case.places[removal.invoke["index"]]]
    kinds = [op["f"] for op in case.sorted if op["process"] == "nemesis" and op["value"]["fault"] == fault]
    led = then.is_established(host) or leads(then.states[host])
    return {"kind": [*kinds, "reconfigure"][0], "role": "leader" if led else "follower"}


def is_known_limit(case: Case, window: Span, expiry: float, end: float, bound: float) -> bool:
    """Whether a known limit covers a wait in a gray window that ran out at `expiry`, and lasted until `end`."""
    if any(
        removal_as_limit(case, window.first, host) in (case.value.get("known_limits") or ())
        for host in window.lingering
    ):
        return True
    places = range(window.first, len(case.sorted) if window.over is None else window.over)
    for n in (n for n in places if n == window.first or case.sorted[n]["process"] == "nemesis"):
        is_within = window.gray and without_sure(case.snapshots[n].conditions) == without_sure(window.gray)
        for name in case.snapshots[n].gray_faults() if is_within else ():
            first = case.snapshots[n].faults[name].first
            before, value = case.snapshots[case.sorted.index(first) - 1], first["value"]
            aimed_at = value.get("targets") or value.get("hosts") or ()
            hits_leader = any(before.is_established(host) or leads(before.states[host]) for host in aimed_at)
            limit = {"kind": first["f"], "role": "leader" if hits_leader else "follower"}
            limit |= {key: value[key] for key in ("shape", "port") if value.get(key)}
            later = zip(case.sorted[n:], case.snapshots[n:], strict=True)
            ended = next((op["time"] for op, after in later if after.faults[name].first is not first), FOREVER)
            if limit in (case.value.get("known_limits") or ()) and first["time"] <= expiry and end - ended <= bound:
                return True
    return False


def gray_failures(case: Case) -> str:
    if is_too_imprecise(case):
        return UNKNOWN
    waits, unknown, tested = judge_windows(case, gray=True)
    ran_out = [expiry for _, expiry, _ in waits]
    verdict = case.of_time(ran_out, unknown=unknown, tested=tested)
    if verdict != INVALID:
        return verdict
    is_old = not case.ensemble.has_sizes
    unknown |= is_old
    bound = convergence_bound(case)
    standing = [
        expiry
        for span, expiry, time in waits
        if not (span.gray and is_old)
        if not is_known_limit(case, span, expiry, time[1], case.grown(bound, span.hosts, time))
    ]
    withdrawn = any(case.after_a_lost_sync(time) or case.after_a_contradiction(time) for time in ran_out)
    verdict = case.of_time(standing, unknown=unknown or withdrawn, tested=True)
    return case.unless_damage(verdict, standing)


def convergence_bound(case: Case) -> float:
    settings = case.value["settings"]
    return case.bound(
        "convergence_s",
        3 * settings.get("init_limit", 0) + settings.get("sync_limit", 0),
        settings.get("max_notification_interval_ms", 60000) + 1000,
    )


def judge_windows(case: Case, *, gray: bool) -> tuple[list[tuple[Span, float, Interval]], bool, bool]:
    """Each expiry of the bound with its window and time; whether there is a doubt; whether a window was a test."""
    bound = convergence_bound(case)
    intervals_by_host = {voter: intervals_of(case, voter) for voter in case.ever_voters}
    ran_out = []
    tested = contradicted = False
    for window in measured(case, [snapshot.conditions for snapshot in case.snapshots], of_leader=False):
        if bool(window.gray or window.lingering) != gray:
            continue
        led = may_have_been_led(case, intervals_by_host, window)
        tested |= any(begin <= window.end and window.begin <= end for begin, end in led)
        for time in outside((window.begin, window.end), without_brief(case, window, led)):
            more, saved = accuse(case, window, time, bound, of_leader=False)
            ran_out += [(window, expiry, time) for expiry in more]
            contradicted |= saved
    stretches = [
        stretch
        for stretch in Account(case).stretches()
        if stretch.is_gray == gray and not any(a < stretch.time[1] and stretch.time[0] < b for _, _, (a, b) in ran_out)
    ]
    return ran_out, contradicted or not all(explains(case, stretch, bound) for stretch in stretches), tested


def convergence(case: Case) -> str:
    if is_too_imprecise(case):
        return UNKNOWN
    waits, unknown, tested = judge_windows(case, gray=False)
    unknown |= not (is_shown(case, "majority") and is_shown(case, "everyone")) or Account(case).has_slow_boot()
    ran_out = [expiry for _, expiry, _ in waits]
    return case.unless_damage(case.of_time(ran_out, unknown=unknown, tested=tested), ran_out)


def is_too_imprecise(case: Case) -> bool:
    """Whether a report of a voter, or a former one, may be over two minutes older than an op sorted before it."""
    greatest, reports = float("-inf"), (*REPORTS, "healed", "starved")
    for op, snapshot in zip(case.sorted, case.snapshots, strict=True):
        greatest = max(greatest, op["time"])
        if (
            op["f"] in reports
            and (op["process"], "voter") in snapshot.members.ever
            and earliest(op) < greatest - WINDOW_NS
        ):
            return True
    return False


def is_shown(case: Case, recovery_phase: str) -> bool:
    """Whether a majority had converged after some op of a recovery phase, and no fault started later in that phase."""
    of_phase = [n for n, snapshot in enumerate(case.snapshots) if snapshot.phase == recovery_phase]
    for n in reversed(of_phase):
        op, snapshot = case.sorted[n], case.snapshots[n]
        began = max(m for m in of_phase if m <= n and case.sorted[m]["f"] == "phase")
        starved = {p.host for p in case.periods if p.first < began and n < p.over and recovery_phase == "everyone"}
        if shows(case, recovery_phase, snapshot) and starved.isdisjoint(snapshot.situation.majority or ()):
            return True
        is_invoked = n > 0 and len(snapshot.members.changes) > len(case.snapshots[n - 1].members.changes)
        if (
            is_invoked
            or op["f"] == "repaired"
            or (op["process"] == "nemesis" and op["type"] == "invoke" and op["value"]["step"] == "start")
        ):
            return False
    return False


def shows(case: Case, recovery_phase: str, snapshot: Snapshot) -> bool:
    majority = snapshot.situation.majority
    if majority is None or snapshot.faults.under_way:
        return False
    if recovery_phase == "everyone" and (
        majority != set(snapshot.roles.voters) - snapshot.absent
        or snapshot.faults.possible
        or snapshot.members.those("undecided")
    ):
        return False
    assumed = any((snapshot.states[host] or {}).get("assumed") for host in majority)
    return snapshot.has_converged(majority) and not assumed


# Others


def stepping_down(case: Case) -> str:
    """Judges every span: the referee's histories are too short to reach the limit of 1,000."""
    settings = case.value["settings"]
    bound = case.bound("stepping_down_s", max(settings.get("init_limit", 0), settings.get("sync_limit", 0)) + 2, 1000)
    alone = [snapshot.lead_without_quorum() for snapshot in case.snapshots]
    ran_out: list[float] = []
    stretches = []
    tested = contradicted = False
    incomplete = case.value.get("complete_reports") is False
    assumed = [snapshot.assumed_without_quorum() if incomplete else set() for snapshot in case.snapshots]
    for leader in set().union(*alone, *assumed):
        hosts = frozenset({leader})
        after = [(leader in leaders, snapshot) for leaders, snapshot in zip(alone, case.snapshots, strict=True)]
        healthy = [hosts if lost and leader in snapshot.situation.healthy else None for lost, snapshot in after]
        for span in measured(case, healthy, of_leader=True):
            more, saved = accuse(case, span, (span.begin, span.end), bound, of_leader=True)
            ran_out += more
            contradicted |= saved
            ending = {} if span.over is None else case.sorted[span.over]
            tested |= (ending.get("process"), ending.get("f")) == (leader, "state") and not ending["value"].get(
                "assumed"
            )
            failed = [by_greatest_time(case, *places) for places in span.failed_positions]
            stretches.append(Stretch(hosts, by_greatest_time(case, span.first, span.over), failed))
        in_doubt = [
            ((lost and leader not in snapshot.situation.healthy) or leader in unsure)
            and not impairs(snapshot.faults.verified, leader)
            for (lost, snapshot), unsure in zip(after, assumed, strict=True)
        ]
        stretches += [Stretch(hosts, by_greatest_time(case, n, over), []) for n, over in spans(in_doubt) if in_doubt[n]]
    unknown = contradicted or not all(explains(case, stretch, bound) for stretch in stretches)
    return case.of_time(ran_out, unknown=unknown, tested=tested)
