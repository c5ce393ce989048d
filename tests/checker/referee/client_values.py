"""The referee on what clients wrote and read, in the order of the file."""

from __future__ import annotations

from typing import Any

from tests.checker.referee.case import NOT_TESTED, VALID, Case
from tests.checker.referee.cluster import effects_of, fields_of, is_client

CLIENTS = ("create", "read", "read-all")


def meets_a_fault(case: Case, time: int, before_ns: float, after_ns: float) -> bool:
    """Whether a verified fault lasted at this time, began within `before_ns` of it, or ended within `after_ns`."""
    steps = [op for op in case.sorted if op["process"] == "nemesis" and op["type"] == "ok"]
    for n, start in enumerate(steps):
        value = start["value"]
        if value["step"] != "start" or not value.get("evidence"):
            continue
        stops = [op for op in steps[n:] if (op["value"]["fault"], op["value"]["step"]) == (value["fault"], "stop")]
        until = stops[0]["time"] if stops else float("inf")
        effects = effects_of(value)
        if effects is not None and not effects:
            if "idle" in start:
                continue
            until = start["time"]
        if start["time"] - before_ns <= time <= until + after_ns:
            return True
    return False


def exposed_writes(case: Case) -> int:
    """The number of acknowledgements that met a fault."""
    acknowledgements = [op for op in case.ops if is_client(op) and (op["f"], op["type"]) == ("create", "ok")]
    return sum(meets_a_fault(case, op["time"], 5e9, 0) for op in acknowledgements)


def durability(case: Case) -> str:
    tried: set[int] = set()
    failed: set[int] = set()
    committed: set[int] = set()
    returned_ever: set[int] = set()
    acknowledged: set[int] = set()
    untried = False
    last_errors: dict[Any, str] = {}  # by server, how its last final read without values ended
    showing = []  # the answers that show a violation
    invoked: dict[Any, tuple[bool, set[int]]] = {}  # whether a final read, and what was committed at the invoke
    read_at_the_end: set[str] = set()
    phase = ""
    dirty = bool(case.value.get("dirty_reads"))
    for op in case.ops:
        if op["process"] == "controller" and op["f"] == "phase":
            phase = fields_of(op)["phase"]
            if phase == "storm":
                read_at_the_end, last_errors = set(), {}
        if not is_client(op) or op["f"] not in CLIENTS:
            continue
        f, value = op["f"], op.get("value")
        which = (op["process"], f, op.get("server"))
        if f == "create":
            tried.add(op["value"])
        if op["type"] == "invoke":
            invoked[which] = (phase in ("everyone", "all", "end"), set(acknowledged if dirty else committed))
            continue
        final, then = invoked.pop(which, (False, set()))
        if op["type"] == "fail" and f == "create":
            failed.add(op["value"])
            showing += [op] if op["value"] in returned_ever and not dirty else []
        if op["type"] != "ok":
            last_errors |= {op.get("server"): op["type"]} if f == "read-all" and final else {}
            continue
        if f == "create":
            acknowledged.add(op["value"])
            committed.add(op["value"])
            continue
        if f == "read":
            key, result = op["value"]
            showing += [op] if result is not None and result != key else []
            returned = set() if result is None else {result}
        else:
            returned = {n for first, last in value or () for n in range(first, last + 1)}
        untried |= bool(returned - tried)
        showing += (
            [op]
            if (returned & failed and (not dirty or (f == "read-all" and final)))
            or (returned - tried and not case.lines_missing)
            else []
        )
        returned_ever |= returned
        committed |= returned & tried
        if f == "read-all" and final:
            counts = not case.was_outsider(op["server"], op["time"])
            (read_at_the_end.add if counts else read_at_the_end.discard)(op["server"])
            showing += [op] if then - returned and counts else []
    may_refuse = len(read_at_the_end) == 1 and fields_of(case.ops[0]).get("leader_reads")
    refusing = {server for server, outcome in last_errors.items() if may_refuse and outcome == "fail"}
    everybody = case.members.roles.sure <= read_at_the_end | refusing | (
        case.snapshots[-1].absent if case.ensemble.followers_report else set()
    )
    is_read = everybody and (read_at_the_end or case.members.roles.sure)
    verdict = case.of_proofs([[op] for op in showing], unknown=untried or not (acknowledged and is_read))
    return NOT_TESTED if verdict == VALID and not exposed_writes(case) else verdict
