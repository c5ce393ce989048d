"""The guarantee `no-crash`: the page's table of exits, row by row."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile
from math import inf

from tests.checker.referee.answers import HELD, OPEN, UNCERTAIN, VIOLATED, Answer, with_uncertainty
from tests.checker.referee.case import LIFE, Case, Op, earliest, latest, ns
from tests.checker.referee.faults import Fault, faults, steps
from tests.checker.referee.members import changes
from tests.checker.referee.moments import moments

ABORTS = (4, 6, 7, 8, 11)
SIGKILL, SIGTERM = 9, 15


def no_crash(case: Case) -> Iterator[Answer]:
    for host in case.hosts("participant", "observer", "spare"):
        reports = case.those(*LIFE, by=host)
        for n, op in enumerate(reports):
            if op["f"] == "stopped" and not _is_same_exit(case, op, reports[:n]):
                answer = next(_rows(case, op, reports[:n], reports[n + 1 :]))
                repeated = any(other["f"] == "stopped" for other in reports[max(0, n - 1) : n] + reports[n + 1 : n + 2])
                answer = OPEN if repeated and answer != HELD else answer
                is_unreliable = case.lines_missing or case.disk_full_since(host) <= latest(op)
                yield with_uncertainty(answer) if is_unreliable else answer
    if case.those("child-exited"):
        yield OPEN


def _is_same_exit(case: Case, stop: Op, before: list[Op]) -> bool:
    """Whether the exit was already reported: no start lies in between, no kill may hide one, and no PID differs."""
    earlier = [op for op in takewhile(lambda op: op["f"] != "started", reversed(before)) if op["f"] == "stopped"]
    if not earlier or len({op["value"].get("pid") for op in [*earlier, stop]} - {None}) > 1:
        return False
    between = (m for m in moments(case) if earliest(earlier[-1]) <= m.until and m.since <= latest(stop))
    return not any(("down", stop["process"]) in moment.may for moment in between)


def _signal(stop: Op) -> int | None:
    how, code = stop["value"].get("how"), stop["value"].get("code", 0)
    return code if how == "signal" else code - 128 if code > 128 else None


def _has_joined(op: Op) -> bool:
    return bool(
        op["value"].get("role", "LOOKING") != "LOOKING" and op["value"].get("phase", "broadcast") == "broadcast"
    )


def _without_late_lines(reports: list[Op]) -> Iterator[Op]:
    """A state between a `stopped` and the next `started` says nothing about a new process."""
    is_running = True
    for op in reports:
        if op["f"] != "state":
            is_running = op["f"] == "started"
        elif is_running:
            yield op


def _breaks(case: Case, fault: Fault, host: str) -> bool:
    """Whether the fault hit the host's data or own name, or broke its disk."""
    return fault.breaks_disk(host) or bool(fault.is_large() and fault.effects & {("data", host), ("name", host)})


def _may_be_no_member(case: Case, stop: Op) -> bool:
    """Whether the server may have been removed, or not yet added, given how each membership change ended."""
    host = stop["process"]
    lists = [op for op in case.those("members", by=host) if op["index"] < stop["index"] and op["time"] <= stop["time"]]
    since = max(map(earliest, [stop, *lists]))
    during = [moment for moment in moments(case) if moment.since <= latest(stop) and since < moment.until]
    if not any(host in moment.members.outsiders for moment in during):
        return False
    own = [op for op in case.those("reconfigure") if op["value"]["host"] == host and op["value"]["action"] != "promote"]
    refused = {op["value"]["change"] for op in own if op["type"] == "fail"}
    own = [op for op in own if op["value"]["change"] not in refused and op["time"] <= latest(stop)]
    if not own:
        return host in case.hosts("spare")
    last, name = own[-1], own[-1]["value"]["change"]
    if last["value"]["action"] == "remove" or name not in changes(case).decided_at:
        return True
    was_accepted = last["type"] == "ok" and last["time"] <= stop["time"]
    has_joined = host not in changes(case).at(stop["time"]).joining
    return since < changes(case).decided_at[name] and not (was_accepted and has_joined)


def _latest_exit(case: Case, stop: Op, after: list[Op]) -> int:
    """An exit cannot have happened after a later report of its host, other than a late line of the old process."""
    later = [op for op in after if op["f"] != "state"] + list(_without_late_lines([stop, *after]))
    return latest(stop) if stop["process"] in case.disordered else min(map(latest, [stop, *later]))


def _rows(case: Case, stop: Op, before: list[Op], after: list[Op]) -> Iterator[Answer]:
    """The answer of each row that applies.  The first one decides."""
    host, value = stop["process"], stop["value"]
    at_latest = _latest_exit(case, stop, after)
    begun = [fault for fault in faults(case) if fault.since <= at_latest]
    active = [fault for fault in begun if earliest(stop) <= fault.until]
    during = [moment for moment in moments(case) if moment.since <= at_latest and earliest(stop) <= moment.until]
    graceful = _signal(stop) == SIGTERM or (value.get("how"), value.get("code", 0)) == ("exit", 0)
    orderly = case.shutdown < inf and case.end.get("complete", not case.is_truncated) and host not in case.silent
    if "asked" in value or value.get("how") == "power":
        yield HELD
    if kills := [fault for fault in active if any(("down", host) in fault.at(m.since)[1] for m in during)]:
        yield OPEN if any(op["f"] == "stopped" and op["time"] >= kills[0].since for op in before) else HELD
    undone = any(earliest(stop) <= until and since <= latest(stop) for since, until in steps(case, "fail"))
    late = latest(stop) >= case.shutdown and (graceful or "how" not in value or "permitted_by" in value)
    if undone or late or (graceful and not orderly) or not case.those("phase"):
        yield OPEN
    permitted = [fault for fault in begun if fault.type in value.get("permitted_by", ())]
    if (
        any(_breaks(case, fault, host) for fault in active)
        or any(earliest(stop) <= fault.until + case.boot for fault in permitted)
        or _may_be_no_member(case, stop)
    ):
        yield HELD
    if _signal(stop) == SIGKILL:
        yield UNCERTAIN
    joined = max((earliest(op) for op in _without_late_lines(before) if _has_joined(op)), default=-inf)
    recent = [fault for fault in begun if joined <= fault.until]
    if any(_breaks(case, fault, host) or fault.type == "power-cut" for fault in recent):
        yield OPEN
    if any(fault.breaks_disk(host) and fault.since <= stop["time"] < fault.until + ns(5) for fault in begun):
        yield HELD
    ours = [
        op for op in before if latest(op) >= joined and ("asked" in op["value"] or op["value"].get("how") == "power")
    ]
    if ours:
        yield OPEN
    if any(("down", host) in fault.effects and not fault.verified for fault in recent):
        yield OPEN
    killed = any(("down", host) in m.may for m in moments(case) if joined <= m.until and m.since <= at_latest)
    if killed and _signal(stop) not in ABORTS:
        yield HELD if any(map(_has_joined, after)) and "last_lines" not in value else OPEN
    known = "code" in value or value.get("how") == "exit"
    yield VIOLATED if known and not any(("unknown", host) in moment.may for moment in during) else UNCERTAIN
