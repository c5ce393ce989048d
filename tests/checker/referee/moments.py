"""Partitions time wherever anything may change, and says what holds in each piece."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import combinations, pairwise
from math import inf
from typing import NamedTuple

from tests.checker.referee.case import ATTEMPTS, LIFE, Case, Op, Span, earliest, latest
from tests.checker.referee.faults import GRAY, OF_LINKS, Fact, Facts, Fault, allowances, effects_at, faults, periods
from tests.checker.referee.members import Hosts, Members, changes


class Moment(NamedTuple):
    since: float
    until: float
    sure: Facts
    may: Facts
    surely_small: list[Op]
    small: list[Op]
    members: Members


@lru_cache(maxsize=4)
def moments(case: Case) -> list[Moment]:
    times: set[float] = {time for op in case.ops for time in (earliest(op), op["time"], latest(op))}
    times |= {op["time"] for op in case.clients} | {case.horizon, case.last + 1}
    times |= {op["time"] + case.timeout for op in case.clients if op["type"] == "invoke" and op["f"] in ATTEMPTS}
    times |= {period.lost[1] for period in periods(case)} | {span[1] for _, span in allowances(case)}
    times |= {op["time"] - op["value"]["span_ns"] for op in case.those("cpu-wait")}
    reports = [row for host in case.roles for row in _reported(case, host)]
    reports += [row for host in case.roles for row in _closed_ports(case, host)]
    reports += [(("stopping", host), span, span) for fault in faults(case) for host, span in fault.shutdowns()]
    times |= {span[0] for _, span, _ in reports if span[0] > -inf}
    times |= {until for _, _, (since, until) in reports if until - since == 1}
    found, killed = [], set[Fact]()
    for since, until in pairwise(sorted(time for time in times if time <= case.last + 1)):
        sure, may, surely_small, small = effects_at(case, since)
        killed |= {("unheard", fact[1]) for fact in sure if fact[0] == "down"}
        may |= {fact for fact, _, (begin, end) in reports if begin <= since < end} - killed
        sure |= {fact for fact, (begin, end), _ in reports if begin <= since < end} - killed
        may |= set(_unexplained_absences(case, sure, may, since))
        members = changes(case).at(since)
        found.append(Moment(since, until, frozenset(sure), frozenset(may), surely_small, small, members))
    return found


def _unexplained_absences(case: Case, sure: set[Fact], may: set[Fact], time: float) -> Iterator[Fact]:
    """A server that only an unverified fault keeps down counts as crashed."""
    for host in case.roles:
        is_held = ("stopped", host) in sure and ("down", host) in may and ("unheard", host) not in may
        if is_held and not any(fault.verified and ("down", host) in fault.at(time)[1] for fault in faults(case)):
            yield "crashed", host


def joined(some: Iterable[Moment]) -> list[Span]:
    spans: list[Span] = []
    for moment in some:
        spans.append((spans.pop()[0] if spans and spans[-1][1] == moment.since else moment.since, moment.until))
    return spans


@lru_cache(maxsize=40)
def lives(case: Case, host: str) -> list[Span]:
    """From each restart of a server that had reported a state, until it was gone again."""
    found: list[Span] = []
    started, has_reported = None, False
    for (_, _, before, _), (early, _, facts, time) in pairwise(_reports(case, host)):
        has_reported |= ("absent", host) not in before
        is_restart = has_reported and ("boots", host) in facts - before
        if started is not None and (is_restart or ("stopped", host) in facts):
            # A process that exits while it is still booting has not begun a life.
            found += [] if ("absent", host) in before else [(started, time if is_restart else early)]
            started = None
        if is_restart:
            started = time
    found += [] if started is None else [(started, inf)]
    return [(since, until) for since, until in found if since < until]


def first_absence(case: Case, host: str) -> float:
    """The earliest time at which the server can have exited or restarted. Its first boot is neither."""
    changes = pairwise(_reports(case, host))
    return min(
        (
            early
            for (_, _, before, _), (early, _, facts, _) in changes
            if ("stopped", host) in facts or ("absent", host) in facts - before
        ),
        default=inf,
    )


def _closed_ports(case: Case, host: str) -> Iterator[tuple[Fact, Span, Span]]:
    """A restarted server without a role still boots while it refuses connections, if that ends within `boot_s`."""
    for since, ended in lives(case, host) if case.run.get("complete_reports") is False else ():
        joins = [max(since, may[0]) for fact, _, may in _reported(case, host) if fact[0] == "joined" and may[1] > since]
        refusals = [
            op["time"]
            for op in case.clients
            if op.get("server") == host and "connection refused" in op.get("error", "").lower()
            if since <= op["time"] < min([ended, *joins])
        ]
        if refusals and max(refusals) <= since + case.boot:
            yield from (((kind, host), (since, max(refusals)), (since, max(refusals))) for kind in ("boots", "absent"))


@lru_cache(maxsize=40)
def _reported(case: Case, host: str) -> list[tuple[Fact, Span, Span]]:
    """Each fact that the host reports, with a time in which it surely holds, and the one in which it may."""
    said = [*_reports(case, host), (inf, inf, set[Fact](), inf)]
    rows = []
    for n, (early, late, facts, _) in enumerate(said):
        for fact in facts - said[n - 1][2]:
            end = next(report for report in said[n:] if fact not in report[2])
            rows.append((fact, (late, end[0]), (early, max(end[1], early + 1))))
    return rows


def _reports(case: Case, host: str) -> list[tuple[float, float, set[Fact], float]]:
    """The earliest and the latest time of each report, what holds after it, and its recorded time."""
    at_first: set[Fact] = {("absent", host), ("unheard", host), ("boots" if _ran(case, host) else "stopped", host)}
    said = [(-inf, -inf, at_first, -inf)]
    own: list[int] = []
    stand_ins = dict(_stand_ins(case, host))
    restarts = [op["time"] for op in case.ops if stand_ins.get(op["index"]) == "started"]
    starts = case.those("started", by=host)
    restarts = [time for time in restarts if not any(earliest(op) <= time <= _started_by(case, op) for op in starts)]
    for op in case.ops:
        f, before = op["f"] if op["process"] == host else stand_ins.get(op["index"]), said[-1][2]
        stopped, crashed = ("stopped", host) in before, before & {("crashed", host)}
        has_old_process = len(said) > 1  # or else a state cannot be a late line, and the `started` was lost
        if f == "state" and (not has_old_process or any(op["time"] <= end <= latest(op) for end in restarts)):
            stopped = False
        if f not in LIFE or (stopped and f == "state"):
            continue
        if op["process"] != host:
            is_reported = f == "started" and any(earliest(start) <= op["time"] < start["time"] for start in starts)
            if is_reported or stopped == (f == "stopped"):
                continue  # no stand-in is needed
        facts: set[Fact] = {("absent", host), ("stopped" if f == "stopped" else "boots", host), *crashed}
        if f == "state":
            facts = set(_state(host, op["value"]))
        elif not stopped and (f == "stopped" or ("boots", host) not in before) and not _is_explained(case, host, op):
            facts.add(("crashed", host))
        if op["process"] == host:  # the host's earlier reports cannot have happened after this one
            for n in own:
                said[n] = (said[n][0], max(said[n][0], min(said[n][1], latest(op))), *said[n][2:])
            own.append(len(said))
        time = case.time_by_order(op) if op["process"] == host else op["time"]
        said.append((earliest(op), latest(op), facts, time))
    return said


def _started_by(case: Case, start: Op) -> int:
    """A process cannot have started after its own exit."""
    own = case.those("started", "stopped", by=start["process"])
    return min(map(latest, own[own.index(start) :]))


def _ran(case: Case, host: str) -> bool:
    """Whether the server was running when the history began. A kill before its first report shows that, too."""
    kills = {index for index, f in _stand_ins(case, host) if f == "stopped"}
    first = min((op["time"] for op in case.those(*LIFE, by=host)[:1]), default=inf)
    was_killed = any(op["index"] in kills and op["time"] <= first for op in case.ops)
    return case.ran_before(host) or (was_killed and case.roles[host] != "spare")


def _stand_ins(case: Case, host: str) -> Iterator[tuple[int, str]]:
    """The indexes of the nemesis's ops that stand in for a report of the host."""
    for fault in faults(case):
        kills = [op for op in fault.ops if op["type"] == "ok" and ("down", host) in fault.at(op["time"])[1]]
        kills = [op for op in kills if host not in fault.healed_by(op["time"])]
        if not any(fault.since <= latest(op) and earliest(op) <= fault.until for op in case.those("stopped", by=host)):
            yield from ((op["index"], "stopped") for op in kills[:1])
        for op in fault.ops:
            if ("down", host) in fault.at(op["time"] - 1)[1] - effects_at(case, op["time"])[1]:
                yield op["index"], "started"


def _is_explained(case: Case, host: str, stop: Op) -> bool:
    def is_fatal(fault: Fault, time: float) -> bool:
        active = fault.at(time)[1] & effects_at(case, time)[1]
        return has(active, host, "down", "data", "name") or (has(active, host, "disk") and fault.breaks_disk(host))

    return any(
        is_fatal(fault, time)
        for fault in faults(case)
        for time in (earliest(stop), fault.since, latest(stop))
        if fault.verified and earliest(stop) <= time <= latest(stop)
    )


def _state(host: str, state: Op) -> Iterator[Fact]:
    serves = state.get("phase", "broadcast") == "broadcast"
    if state["role"] == "LEADING" and serves and state.get("established") is not False:
        yield "leads", host, None if state.get("epoch_inferred") else state.get("epoch")
    if state["role"] == "FOLLOWING" and serves:
        yield "follows", host, state.get("leader"), state.get("epoch")
    if state["role"] != "LOOKING" and serves:
        yield "joined", host
    yield from ((flag, host) for flag in ("established", "assumed") if state.get(flag))


def has(facts: Facts, host: str, *kinds: str) -> bool:
    return any((kind, host) in facts for kind in kinds)


def is_offline(facts: Facts, host: str) -> bool:
    return has(facts, host, "down", "paused", "absent")


def is_healthy(facts: Facts, host: str) -> bool:
    return not is_offline(facts, host) and not has(facts, host, *GRAY)


def drops(facts: Facts, one: str, other: str) -> int:
    """In how many directions the link is blocked."""
    return (("drops", one, other) in facts) + (("drops", other, one) in facts)


def works(facts: Facts, one: str, other: str) -> bool:
    return not any((kind, one, other) in facts or (kind, other, one) in facts for kind in OF_LINKS)


class Majority(NamedTuple):
    """The healthy majorities of a moment.  They have changed if any field has."""

    hosts: Hosts
    undecided: Hosts
    lingering: Hosts
    beside: tuple[Hosts, Hosts, Facts] | None = None
    """Unless it is apart: who is healthy, who is offline, and which links are bad."""

    @property
    def is_gray(self) -> bool:
        return bool(self.beside or self.lingering)


@lru_cache(maxsize=1000)
def majority(case: Case, facts: Facts, members: Members) -> Majority | None:
    online = frozenset(host for host in members.voters if not is_offline(facts, host))
    healthy = frozenset(host for host in online if is_healthy(facts, host))
    quorums = [
        frozenset(some)
        for size in range(len(healthy))
        for some in combinations(healthy, size + 1)
        if all(works(facts, *pair) for pair in combinations(some, 2))
        if all(case.is_quorum(set(some) - members.joining, voters) for voters in members.configurations)
    ]
    if not quorums:
        return None
    hosts = frozenset().union(*quorums)
    stopping = {
        host for host in case.roles if has(facts, host, "stopping") and not has(facts, host, "paused", "absent")
    }
    running = stopping | {host for host in case.roles if not is_offline(facts, host)}
    near = {host for host in running if any(drops(facts, host, other) < 2 for other in hosts)}
    # A clock error can date a state before the start of its process, which leaves the server stopped but not absent.
    lingering = frozenset(host for host in members.removed & near if not has(facts, host, "stopped"))
    found = Majority(hosts, hosts - members.sure_voters, lingering)
    if hosts in quorums and online & near == hosts:
        return found
    links = (fact for fact in facts if fact[0] in OF_LINKS)
    bad = frozenset(link for link in links if set(link[1:]) <= (members.voters if link[0] == "drops" else healthy))
    return found._replace(beside=(healthy, online, bad))


def certain(case: Case, moment: Moment) -> Majority | None:
    found = majority(case, moment.sure, moment.members)
    return found if found == majority(case, moment.may, moment.members) else None


@lru_cache(maxsize=1000)
def expected(case: Case, facts: Facts, may: Facts, members: Members) -> Majority | None:
    """A fault of a history without sizes may have been small."""
    ignored = {
        ("absent", fact[1]) for fact in may if fact[0] == "crashed" and fact[1] in members.sure_voters - members.joining
    }
    ignored |= {fact for fact in facts if fact[0] in ("degraded", "clock", "disk") and "known_limits" not in case.run}
    found = majority(case, facts - ignored, members)
    changes_quorum = members.voters != members.sure_voters - members.joining
    has_faults = any(fact[0] in ("down", "paused", *GRAY, *OF_LINKS) for fact in facts)
    # A voter's own report of its exit is certain, even if the nemesis has not confirmed the step that killed it.
    is_held_down = any(has(facts, host, "stopped") and not has(may, host, "crashed") for host in members.decided)
    if not found and changes_quorum and not (has_faults or is_held_down):
        return Majority(members.decided, frozenset(), frozenset())
    return found and Majority(
        found.hosts & members.decided, frozenset(), found.lingering - members.decided, _among(found, members.decided)
    )


def _among(due: Majority, voters: Hosts) -> tuple[Hosts, Hosts, Facts] | None:
    """The part of a gray failure that concerns these voters. The rest depends on a pending membership change."""
    if not due.beside:
        return None
    healthy, online, links = due.beside
    bad = frozenset(link for link in links if set(link[1:]) <= voters)
    return (healthy & voters, online & voters, bad) if bad or voters - healthy else None


@lru_cache(maxsize=1000)
def leaders(case: Case, roles: Facts, effects: Facts, members: Members, any_quorum: bool = False) -> Hosts:
    """The leaders on which the majority has converged, or with `any_quorum`, all that have a quorum."""
    due, found = None if any_quorum else majority(case, effects, members), set()
    for _, leader, epoch in (fact for fact in roles if fact[0] == "leads"):
        behind = {leader} | {
            fact[1]
            for fact in roles
            if fact[0] == "follows" and fact[2] in (None, case.sids[leader]) and len({fact[3], epoch} - {None}) < 2
        }
        if any_quorum and "convergence" in case.run.get("unjudged", ()):  # it may not report its followers
            behind |= members.voters
        behind = {
            host
            for host in behind
            if not has(effects, host, "down", "paused", "stopped") and not drops(effects, host, leader)
        }
        has_quorum = leader in behind and any(case.is_quorum(behind, voters) for voters in members.configurations)
        needed = {
            host for host in members.sure_voters if due and host in due.hosts and not has(roles, host, "starting")
        }
        if has_quorum and (not due or due.beside or (leader in due.hosts and needed <= behind)):
            found.add(leader)
    return frozenset(found)
