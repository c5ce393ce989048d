"""The referee on what lasted too long: a majority without a leader, a leader without a quorum."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile

from tests.checker.referee_case import UNKNOWN, Case
from tests.checker.referee_world import (
    REPORTS,
    WINDOW_NS,
    Value,
    World,
    earliest,
    follows,
    is_established,
    latest,
    leads,
)

Spell = tuple[Value, float, float]
"""A state, and from when to when it is possibly current."""
Hosts = frozenset[str]
Telling = Callable[[Value, World], bool]
"""Whether a `state` of a span's host, with the world after it, may have ended the span."""


def spans(values: Sequence[object]) -> list[tuple[int, int | None]]:
    """The longest stretches of equal values: the place of the first, and that of the first one after it, if any."""
    begins = [n for n, value in enumerate(values) if n == 0 or values[n - 1] != value]
    return list(zip(begins, [*begins[1:], None], strict=True))


def own_stops(case: Case, n: int) -> dict[str, int]:
    """The voters that do not run by their own report alone after place n, and the latest time of their last stop."""
    world = case.worlds[n]
    return {
        voter: latest(op)
        for voter in case.ensemble.voters
        if world.runs[voter] is False and not {("down", voter), ("paused", voter)} & world.faults.sure
        for op in case.sorted[: n + 1]
        if op["process"] == voter and op["f"] == "stopped"
    }


def settled(case: Case, n: int, hosts: Hosts) -> int:
    """The time that is settled for the op at place n and these hosts."""
    so_far = case.sorted[: n + 1]
    times = [op["time"] for op in so_far if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
    times += [latest(op) for op in so_far if op["process"] in hosts]
    return int(max([latest(case.sorted[n]), *times, *own_stops(case, n).values()]))


def gives_back(case: Case, op: Value) -> bool:
    if op["process"] == "nemesis":
        return op["value"]["step"] in ("change", "stop")
    return op["f"] in ("started", "healed") and op["process"] in case.ensemble.voters


def may_precede_a_stop(case: Case, n: int, begin: int) -> bool:
    """Whether the op at place n ends a span that began then: "An earlier stop may have come later"."""
    op = case.sorted[n]
    return gives_back(case, op) and any(
        case.worlds[n].situation.is_gone(voter) and stop > max(begin, earliest(op))
        for voter, stop in own_stops(case, n).items()
    )


def not_before(case: Case, op: Value) -> int:
    ahead = [] if op["f"] == "starved" else takewhile(lambda other: other is not op, case.sorted)
    return max(
        earliest(one) for one in (op, *ahead) if one is op or (one["process"], one["f"]) == (op["process"], "state")
    )


def later_ends(case: Case, n: int, hosts: Hosts, telling: Telling) -> list[int]:
    """The earliest times of the reports behind place n that count in "A later report may have ended it"."""
    return [
        not_before(case, op)
        for op, world in zip(case.sorted[n + 1 :], case.worlds[n + 1 :], strict=True)
        if earliest(op) < earliest(case.sorted[n])
        if (op["process"] in case.ensemble.voters and op["f"] in ("started", "healed"))
        or (op["process"] in hosts and op["f"] in ("started", "healed", "stopped", "starved"))
        or (op["process"] in hosts and op["f"] == "state" and telling(op, world))
    ]


def closes(case: Case, n: int | None, hosts: Hosts, telling: Telling) -> float:
    """When the span that the op at place n ends is over, or one that no op ends, as far as silence means something."""
    if n is None:
        known = [op["time"] for op in case.sorted if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
        known += [earliest(op) for op in case.sorted if op["f"] == "state"]
        ends = [max([op["time"], *known]) for op in case.sorted if op["process"] == "controller" and op["f"] == "end"]
        return float(min(max(op["time"] for op in case.sorted), case.known_until(), *ends))
    return min(earliest(case.sorted[n]), case.known_until(), *later_ends(case, n, hosts, telling))


def measured(case: Case, first: int, over: int | None, hosts: Hosts, telling: Telling) -> Iterator[tuple[float, float]]:
    """The beginning and the end of each span of a condition that holds from place `first` until place `over`."""
    begin = settled(case, first, hosts)
    for n in range(first + 1, len(case.sorted) if over is None else over):
        if may_precede_a_stop(case, n, begin):
            yield begin, closes(case, n, hosts, telling)
            begin = settled(case, n, hosts)
    yield begin, closes(case, over, hosts, telling)


# Convergence


def what_it_says(state: Value | None) -> tuple[object, ...] | None:
    """What two states must say alike to be one."""
    if state is None:
        return None
    phase = state.get("phase") or "broadcast"
    leader = "itself" if state["role"] == "LEADING" else state.get("leader")
    return (state["role"], phase, leader, state.get("epoch"), is_established(state))


def spells_of(case: Case, host: str) -> list[Spell]:
    found = []
    for n, over in spans([what_it_says(world.states[host]) for world in case.worlds]):
        state = case.worlds[n].states[host]
        if state is None:
            continue
        begin = min(earliest(op) for op in case.sorted[n:over] if op["process"] == host and op["f"] == "state")
        until = float("inf") if over is None else max(begin, latest(case.sorted[over]))
        found.append((state, float(begin), until))
    return found


def may_have_converged(
    case: Case, spells: dict[str, list[Spell]], majority: frozenset[str]
) -> list[tuple[float, float]]:
    """The intervals, both ends included, in which a majority may have converged."""
    found = []
    for leader in majority:
        for leading, begin, end in spells[leader]:
            together = [(begin, end)] if leads(leading) else []
            for host in majority - {leader} if together else ():
                together = [
                    (max(a, begin), min(b, end))
                    for state, begin, end in spells[host]
                    if follows(state, leading, case.ensemble.sids[leader])
                    for a, b in together
                ]
            found += [(a, b) for a, b in together if a <= b]
    return found


def is_behind_its_kill(op: Value, world: World) -> bool:
    return op["value"]["role"] in ("LEADING", "FOLLOWING") and world.runs[op["process"]] is False


def convergence(case: Case) -> str:
    settings = case.value["settings"]
    bound = case.bound(
        "convergence_s",
        3 * settings["init_limit"] + settings["sync_limit"],
        settings.get("max_notification_interval_ms", 60000) + 1000,
    )
    if tells_of_long_ago(case):
        return UNKNOWN
    ran_out = []
    owed = [world.situation.majority for world in case.worlds]
    spells: dict[str, list[Spell]] = {}  # most histories have no window that is long enough to need them
    for n, over in spans(owed):
        majority = owed[n]
        if majority is None:
            continue
        for opens, until in measured(case, n, over, majority, is_behind_its_kill):
            if until - opens <= bound:
                continue
            spells = spells or {voter: spells_of(case, voter) for voter in case.ensemble.voters}
            last = opens  # up to when the majority was without a leader at most
            for begin, end in sorted([*may_have_converged(case, spells, majority), (until, until)]):
                if min(begin, until) - last > bound:
                    ran_out.append(last + bound)
                last = max(last, end)
    return case.of_time(ran_out, unknown=not (is_shown(case, "majority") and is_shown(case, "everyone")))


def tells_of_long_ago(case: Case) -> bool:
    """Whether a report of a voter may be of over two minutes before the time of an op that counts before it."""
    greatest, reports = float("-inf"), (*REPORTS, "healed", "starved")
    for op in case.sorted:
        greatest = max(greatest, op["time"])
        if op["f"] in reports and op["process"] in case.ensemble.voters and earliest(op) < greatest - WINDOW_NS:
            return True
    return False


def is_shown(case: Case, act: str) -> bool:
    """Whether a majority had converged after some op of an act of the end, and no fault began in the act after it."""
    of_act = [(op, world) for op, world in zip(case.sorted, case.worlds, strict=True) if world.phase == act]
    for op, world in reversed(of_act):
        if shows(case, act, world):
            return True
        if op["process"] == "nemesis" and op["type"] == "invoke" and op["value"]["step"] == "start":
            return False
    return False


def shows(case: Case, act: str, world: World) -> bool:
    majority = world.situation.majority
    if majority is None or any(fault.under_way for fault in world.faults.values()):
        return False
    if act == "everyone" and (majority != set(case.ensemble.voters) or world.faults.possible):
        return False
    return world.has_converged(majority)


# Others


def stepping_down(case: Case) -> str:
    """Judges every span: the referee's histories are too short to reach the limit of 1,000."""
    settings = case.value["settings"]
    bound = case.bound("stepping_down_s", max(settings["init_limit"], settings["sync_limit"]) + 2, 1000)
    alone = [world.lead_without_quorum() for world in case.worlds]
    ran_out = [
        begin + bound
        for leader in set().union(*alone)
        for n, over in spans([leader in leaders for leaders in alone])
        if leader in alone[n]
        for begin, end in measured(case, n, over, frozenset({leader}), lambda op, _: not is_established(op["value"]))
        if end - begin > bound
    ]
    return case.of_time(ran_out, unknown=False)


def partial_connectivity(case: Case) -> dict[str, float]:
    """What is measured: the number of windows, and seconds to the millisecond."""
    parts = [not world.situation.majority and world.situation.is_partly_connected for world in case.worlds]
    empty = [part and not world.has_followed_leader() for part, world in zip(parts, case.worlds, strict=True)]
    windows, without = lengths(case, parts), lengths(case, empty)
    return {
        "windows": len(windows),
        "total_s": round(sum(windows) / 1e9, 3),
        "without_leader_s": round(sum(without) / 1e9, 3),
        "longest_without_leader_s": round(max(without, default=0) / 1e9, 3),
    }


def lengths(case: Case, holds: list[bool]) -> list[int]:
    """How long something held, each time that it did, by the `time` of the ops."""
    times = [op["time"] for op in case.sorted]
    return [max(0, (max(times) if over is None else times[over]) - times[n]) for n, over in spans(holds) if holds[n]]
