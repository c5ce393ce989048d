"""The guarantees that servers violate by what they report.  Every report is compared with every earlier one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import combinations, groupby
from typing import Any

from tests.checker.referee.answers import HELD, NOT_HELD, NOT_VIOLATED, OPEN, UNCERTAIN, VIOLATED, Answer
from tests.checker.referee.case import LIFE, SECOND, Case, Op, earliest, latest
from tests.checker.referee.faults import faults
from tests.checker.referee.members import changes

EPOCHS = ("accepted_epoch", "current_epoch")


def servers(case: Case) -> Iterator[list[Op]]:
    """The reports of each server.  A member that is added with empty data is a new one."""
    for host in case.roles:
        reports: list[Op] = []
        new = set(_new_starts(case, host))
        for op in case.those(*LIFE, "stored", by=host):
            if op["index"] in new:
                yield reports
                reports = []
            reports.append(op)
        yield reports


def _new_starts(case: Case, host: str) -> Iterator[int]:
    emptied, seen = False, set()
    for op in case.file:
        if op["f"] == "reconfigure" and op["value"]["host"] == host and op["value"].get("empty"):
            emptied = (emptied or op["value"]["change"] not in seen) and op["type"] != "fail"
            seen.add(op["value"]["change"])
        elif emptied and op["process"] == host and op["f"] in ("started", "stored"):
            yield op["index"]
            emptied = op["f"] == "stored"


def leaderships(case: Case) -> Iterator[list[Op]]:
    """Each unbroken series of one host's reports as the leader of one epoch."""
    for host in case.roles:
        led: list[Op] = []
        for op in case.those(*LIFE, by=host):
            leading = op["value"].get("role") == "LEADING"
            if led and (not leading or len({one["value"].get("epoch") for one in [*led, op]} - {None}) > 1):
                yield led
                led = []
            led += [op] * leading
        if led:
            yield led


def _established(led: list[Op]) -> list[Op]:
    return [op for op in led if op["value"].get("established")]


def _is_not_established(op: Op) -> bool:
    """A leader that does not say is unchanged."""
    return not op["value"].get("established", op["value"].get("phase") not in ("election", "discovery"))


def _is_strict(run: Op) -> bool:
    zab = run["vocabulary"].get("epoch", "epoch") == "epoch" if "vocabulary" in run else "system" not in run
    return bool(run.get("strict_epochs", zab or "tick_ms" in run["settings"]))


def unique_leader(case: Case) -> Iterator[Answer]:
    parts = [list(part) for led in leaderships(case) for _, part in groupby(led, _is_not_established)]
    claims = [_established(part)[-1] for part in parts if _established(part)]
    recounted = any(op["value"].get("recounted") for op in case.those("state"))
    named = list(filter(_names_epoch, claims))
    if recounted or named != claims:
        yield NOT_VIOLATED
    for one, two in combinations(named, 2):
        if one["value"]["epoch"] != two["value"]["epoch"]:
            continue
        if one["process"] != two["process"]:
            yield NOT_HELD if recounted else VIOLATED
        elif case.run.get("faults_known") is not False:
            began, resumed = (
                next(op for part in parts if claim in part for op in _established(part) if _names_epoch(op))
                for claim in (one, two)
            )
            if not _may_resume(case, began, resumed):
                yield case.by_order_of(one["process"])


def _names_epoch(op: Op) -> bool:
    return "epoch" in op["value"] and not op["value"].get("epoch_inferred")


def _may_resume(case: Case, one: Op, two: Op) -> bool:
    reports = case.those(*LIFE, by=one["process"])
    between = reports[reports.index(one) : reports.index(two) + 1]
    restarted = any(op["f"] != "state" for op in between) and not case.run.get("durable_epochs")
    seen = max(op["value"].get(name, 0) for op in between for name in ("epoch", "seen_epoch", *EPOCHS))
    return not (_is_strict(case.run) or restarted or seen > one["value"]["epoch"])


def _pairs(case: Case) -> Iterator[tuple[Op, Op, list[str]]]:
    """Any two reports of one server, and the kinds of all that follow the first, up to the second."""
    for reports in servers(case):
        kinds = [op["f"] for op in reports]
        for (i, one), (j, two) in combinations(enumerate(reports), 2):
            yield one, two, kinds[i + 1 : j + 1]


def _forgotten(case: Case, one: Op, two: Op, since: list[str]) -> Answer:
    """The referee does not look for witnesses of what a server has only logged."""
    binding = case.run.get("binding_reports", case.run.get("complete_reports", True))
    was_killed = any(
        ("down", one["process"]) in fault.at(op["time"])[0]
        for fault in faults(case)
        for op in fault.ops
        if latest(one) <= op["time"] < earliest(two)
    )
    has_restarted = was_killed or "started" in since or "stopped" in since
    return case.by_order_of(one["process"]) if binding or one["f"] == "stored" or not has_restarted else OPEN


def _fell(one: Op, two: Op, names: Iterable[str] = EPOCHS) -> bool:
    if "current_epoch" in one:
        one = {"accepted_epoch": one["current_epoch"]} | one
    return any(two[name] < one[name] for name in names if name in one and name in two)


def _lost_vote(one: Op, two: Op) -> bool:
    old, new = one.get("granted"), two.get("granted")
    return bool(
        old
        and new
        and (new["epoch"] < old["epoch"] or (new["epoch"] == old["epoch"] and old["to"] not in ("nobody", new["to"])))
    )


def epochs(case: Case) -> Iterator[Answer]:
    reporting = {op["process"] for op in case.those("state", "started") if op["value"].keys() & EPOCHS}
    if not reporting:
        yield NOT_VIOLATED
    for op in case.those("state", "started"):
        if op["value"].get("current_epoch", 0) > op["value"].get("accepted_epoch", 2**64):
            yield VIOLATED
    for one, two, since in _pairs(case):
        was_loaded = "started" in since and "stored" not in since[: since.index("started")]
        if two["f"] != "stored" and (one["f"] != "stored" or was_loaded) and _fell(one["value"], two["value"]):
            yield _forgotten(case, one, two, since)
        if one["process"] not in reporting and "started" in since and _fell(one["value"], two["value"], ["epoch"]):
            yield OPEN


def votes(case: Case) -> Iterator[Answer]:
    for one, two, since in _pairs(case):
        if _lost_vote(one["value"], two["value"]):
            old, new = one["value"]["granted"], two["value"]["granted"]
            if one["f"] == two["f"] or "started" in since or (old["epoch"] == new["epoch"] and new["to"] != "nobody"):
                yield _forgotten(case, one, two, since)


def stored(case: Case) -> Iterator[Answer]:
    """What a server had already lost in a later report is a matter of `epochs` or `votes`."""
    losses = [
        (a, b, since)
        for a, b, since in _pairs(case)
        if _fell(a["value"], b["value"]) or _lost_vote(a["value"], b["value"])
    ]
    for one, two, since in losses:
        if one["f"] != "stored" and since[-2:] == ["stopped", "stored"]:
            earlier = any(other is one and len(between) < len(since) for other, _, between in losses)
            yield OPEN if earlier else _forgotten(case, one, two, since)


def _shown(led: list[Op], kind: str) -> list[tuple[int, Any, Op]]:
    """Each sid in the evidence of this kind, with its details and the state that lists it."""
    pieces = [(op["value"].get("evidence", {}).get(kind, []), op["value"]) for op in led]
    return [(int(sid), of[sid] if isinstance(of, dict) else None, state) for of, state in pieces for sid in of]


def _quorums(case: Case, led: list[Op], sids: Iterable[int]) -> set[bool]:
    """Whether the sids may be a quorum, at each time of the leadership."""
    hosts = [host for sid in sids for host in case.sids if case.sids[host] == sid]
    error = max(op.get("time_error", 0) for op in case.ops)
    if any(abs(since - op["time"]) <= error for since, _ in changes(case).timeline for op in led):
        members = [one for _, one in changes(case).timeline]
        return {True, all(case.is_quorum(hosts, one.decided) for one in members)}
    members = [changes(case).at(op["time"]) for op in led]
    return {any(case.is_quorum(hosts, voters) for voters in one.configurations) for one in members}


def leader_history(case: Case) -> Iterator[Answer]:
    has_acks = has_histories = False
    for led in filter(_established, leaderships(case)):
        for op in led:
            host, own = op["process"], op["value"].get("evidence", {}).get("own", [None])
            acks = {sid: pair for sid, pair, _ in _shown([op], "epoch_acks")}
            known = {sid: pair for sid, pair in acks.items() if pair and None not in pair + own}
            has_acks, has_histories = has_acks or bool(acks), has_histories or bool(known)
            ahead = {sid for sid, pair in known.items() if pair > own} - {case.sids[host]}
            quorums = _quorums(case, [op], {case.sids[host], *acks} - ahead)
            if ahead and True in _quorums(case, [op], acks) and False in quorums:
                unsure = True in quorums or changes(case).at(op["time"]).changing
                yield OPEN if unsure else VIOLATED if _established([op]) else case.by_silence_of(host)
    if has_acks and not has_histories:
        yield NOT_VIOLATED


def _is_vote_for(sid: int, vote: Op | None, state: Op) -> bool:
    vote = vote or {}
    old = _fell(state, vote, ["round"]) and vote.get("state") not in ("FOLLOWING", "LEADING")
    return vote.get("leader", sid) == sid and not old


def evidence(case: Case) -> Iterator[Answer]:
    if not _established(case.those("state")) or not any("evidence" in op["value"] for op in case.those("state")):
        yield OPEN
        return
    for led in leaderships(case):
        host, established = led[0]["process"], _established(led)
        early = led[: led.index(established[0])] if established else led
        ballots = _shown(early if any("votes" in op["value"].get("evidence", {}) for op in early) else led, "votes")
        voters = [sid for sid, vote, state in ballots if _is_vote_for(case.sids[host], vote, state)]
        if not established and ballots and False in _quorums(case, led, voters):
            yield OPEN
        serving = [op for op in established if op["value"].get("phase") == "broadcast"]
        for kind, due in ("votes", established), ("epoch_acks", established), ("newleader_acks", serving):
            shown = [sid for sid, _, _ in _shown(led, kind)]
            quorums = _quorums(case, led, voters if kind == "votes" else shown)
            if due and False in quorums:
                lacking = case.by_silence_of(host) | (UNCERTAIN if _may_lack_time(case, due[0]) else frozenset())
                yield OPEN if True in quorums else lacking if _is_strict(case.run) else lacking | HELD


def _may_lack_time(case: Case, due: Op) -> bool:
    host = due["process"]
    ends: list[tuple[float, float]] = [
        (earliest(op), latest(op)) for op in case.those("stopped", "started", by=host)
    ] + [(case.horizon, 2**62)]
    ends += [(fault.since, fault.until) for fault in faults(case) if fault.effects & {("down", host), ("paused", host)}]
    return any(since <= latest(due) + SECOND and earliest(due) <= until for since, until in ends)
