"""The referee on what the reports of servers prove by themselves, each server's in their own order."""

from __future__ import annotations

from itertools import pairwise

from tests.checker.referee_case import INVALID, NOT_JUDGED, UNKNOWN, VALID, Case
from tests.checker.referee_world import Value, earliest, is_established, is_number, is_silent, latest, said


def unique_leader(case: Case) -> str:
    taken: dict[int, list[str]] = {}
    for host, reports in case.reports.items():
        before = None  # the epoch in which the previous report was an established leader
        for op in reports:
            leading = op["f"] == "state" and is_established(op["value"])
            epoch = op["value"]["epoch"] if leading else None
            if op["f"] == "state" and is_silent(op["value"]) and op["value"].get("epoch") in (None, before):
                continue
            if epoch is not None and epoch != before:
                taken.setdefault(epoch, []).append(host)
            before = epoch
    again = {host for hosts in taken.values() for host in hosts if hosts.count(host) > 1}
    if any(len(set(hosts)) > 1 for hosts in taken.values()) or again - case.late:
        return INVALID
    return UNKNOWN if again else VALID


def epochs(case: Case) -> str:
    reported = broken = withdrawn = False
    for host, reports in case.reports.items():
        floor = last = -1
        for op in reports:
            accepted, current = said(op).get("accepted_epoch"), said(op).get("current_epoch")
            fell = (accepted is not None and accepted < floor) or (current is not None and current < last)
            withdrawn |= fell and host in case.late
            broken |= fell and host not in case.late
            broken |= accepted is not None and current is not None and current > accepted
            if accepted is not None:
                floor = accepted
            elif current is not None:
                floor = max(floor, current)
            last = last if current is None else current
            reported |= accepted is not None or current is not None
    if broken:
        return INVALID
    return VALID if reported and not withdrawn else UNKNOWN


def is_lost(vote: Value, later: Value) -> bool:
    """Whether a vote is gone, where a later report names another one as the last."""
    if later["epoch"] != vote["epoch"]:
        return bool(later["epoch"] < vote["epoch"])
    return vote["to"] not in ("nobody", later["to"])


def votes(case: Case) -> str:
    reported = False
    lost: set[str] = set()
    for host, ops in case.said_by.items():
        for f in ("state", "stored"):
            granted = [vote for op in ops if op["f"] == f and (vote := said(op).get("granted")) is not None]
            reported |= bool(granted)
            lost |= {host} if any(is_lost(one, two) for one, two in pairwise(granted)) else set()
    return case.of_order(lost) if reported else NOT_JUDGED


def stored(case: Case) -> str:
    compared = False
    lost: set[str] = set()
    for host, ops in case.said_by.items():
        for n, disk in enumerate(ops):
            before = [op for op in ops[:n] if op["f"] != "stored"] if disk["f"] == "stored" else []
            if not before or before[-1]["f"] != "stopped":
                continue
            for field in ("accepted_epoch", "current_epoch", "granted"):
                reported = [said(op).get(field) for op in before if op["f"] != "stopped"]
                last = next((value for value in reversed(reported) if value is not None), None)
                found = said(disk).get(field)
                if last is not None and found is not None:
                    compared = True
                    lost |= {host} if (is_lost(last, found) if field == "granted" else found < last) else set()
    return case.of_order(lost) if compared else NOT_JUDGED


def leaderships(reports: list[Value]) -> list[list[Value]]:
    """The reports of each leadership of a host: unbroken, and of no two epochs."""
    found: list[list[Value]] = []
    unbroken = False
    for op in reports:
        if op["f"] != "state" or op["value"]["role"] != "LEADING":
            unbroken = False
            continue
        epochs = {report["value"].get("epoch") for report in found[-1]} - {None} if found else set()
        if unbroken and (op["value"].get("epoch") is None or epochs <= {op["value"]["epoch"]}):
            found[-1].append(op)
        else:
            found.append([op])
        unbroken = True
    return found


def leader_history(case: Case) -> str:
    judged = shown = joined = False
    is_quorum = case.ensemble.is_quorum
    for host, sid in case.ensemble.sids.items():
        for reports in leaderships(case.reports[host]):
            if not any(is_established(op["value"]) for op in reports):
                continue
            for op in reports:
                evidence = op["value"].get("evidence") or {}
                own, acks = evidence.get("own"), evidence.get("epoch_acks")
                shown |= acks is not None
                if own is None or not isinstance(acks, dict):
                    continue
                judged = True
                not_greater = {
                    int(other)
                    for other, (epoch, zxid) in acks.items()
                    if not (is_number(epoch) and is_number(zxid) and (epoch, zxid) > tuple(own))
                }
                if is_quorum(int(other) for other in acks) and not is_quorum(not_greater | {sid}):
                    if is_established(op["value"]) or host not in case.silent_hosts():
                        return INVALID
                    joined = True
    return UNKNOWN if joined or (shown and not judged) else VALID


def evidence(case: Case) -> str:
    guilty = set()
    ever = doubtful = False
    for host, reports in case.reports.items():
        for leadership in leaderships(reports):
            established = [op for op in leadership if is_established(op["value"])]
            ever |= bool(established)
            for kind in lacks_evidence(case, host, leadership):
                ending = next((op for before, op in pairwise(reports) if before is leadership[-1]), None)
                if ending is None:
                    excused = not established or owed_since(kind, established) > shown_until(case)
                else:
                    silent = all((op["value"].get("evidence") or {}).get(kind) is None for op in leadership)
                    excused = silent and is_kill(ending) and had_no_time(case, ending, owed_since(kind, established))
                if not excused:
                    guilty.add(host)
                doubtful |= bool(established)
    return case.of_silence(guilty, unknown=doubtful or not ever)


def had_no_time(case: Case, kill: Value, since: int) -> bool:
    n, ran_until = case.sorted.index(kill), earliest(kill)
    if ("paused", kill["process"]) in case.worlds[n].faults.possible:
        while n and ("paused", kill["process"]) in case.worlds[n - 1].faults.possible:
            n -= 1
        ran_until = min(ran_until, case.sorted[n]["time"])
    return ran_until - since < 10**9


def is_kill(op: Value) -> bool:
    return op["f"] == "stopped" and said(op).get("how") in ("signal", "power")


def owed_since(kind: str, established: list[Value]) -> int:
    """The latest time at which a leadership came to owe evidence of a kind that it lacks."""
    broadcast = kind == "newleader_acks"
    return next(latest(op) for op in established if not broadcast or op["value"].get("phase") == "broadcast")


def shown_until(case: Case) -> float:
    """What a leader owed by this time it had the time to show."""
    return case.known_until() if case.end is None else max(op["time"] for op in case.sorted) - 10**9


def lacks_evidence(case: Case, host: str, reports: list[Value]) -> list[str]:
    """The kinds of evidence that a leadership must show and did not."""
    shown: dict[str, set[int]] = {}
    established = elected = False  # whether it was reported as such by then, and whether it showed votes before
    for op in reports:
        evidence = op["value"].get("evidence") or {}
        established |= is_established(op["value"])
        elected |= not established and evidence.get("votes") is not None
        if evidence.get("votes") is not None and not (established and elected):
            shown.setdefault("votes", set()).update(votes_for(case.ensemble.sids[host], op["value"]))
        for kind in ("epoch_acks", "newleader_acks"):
            if evidence.get(kind) is not None:
                shown.setdefault(kind, set()).update(int(sid) for sid in evidence[kind])
    must = {"votes"} & set(shown)
    for op in reports:
        if is_established(op["value"]):
            must |= {"votes", "epoch_acks"}
            must |= {"newleader_acks"} if op["value"].get("phase") == "broadcast" else set()
    return [kind for kind in must if not case.ensemble.is_quorum(shown.get(kind, ()))]


def votes_for(leader: int, report: Value) -> set[int]:
    """The sids of votes that name this leader, in its round or a later one; what a vote does not say counts."""
    votes, its_round = report["evidence"]["votes"], report.get("round")
    if not isinstance(votes, dict):
        return {int(sid) for sid in votes}
    found = set()
    for sid, vote in votes.items():
        content = vote if isinstance(vote, dict) else {}
        in_round = content.get("round")
        earlier = in_round is not None and its_round is not None and in_round < its_round
        if content.get("state") in ("FOLLOWING", "LEADING"):
            earlier = False  # it was cast in an earlier election
        if str(content.get("leader")) in ("None", str(leader)) and not earlier:
            found.add(int(sid))
    return found
