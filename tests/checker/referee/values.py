"""What clients wrote and read."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from math import inf

from tests.checker.referee.answers import NOT_HELD, NOT_VIOLATED, OPEN, UNCERTAIN, VIOLATED, Answer
from tests.checker.referee.case import Case, Op, ns
from tests.checker.referee.levels import Finding
from tests.checker.referee.members import changes
from tests.checker.referee.moments import moments

FINAL = ("everyone", "all", "end")


def _returned(op: Op) -> set[int]:
    if op["type"] != "ok" or op["f"] not in ("read", "read-all"):
        return set()
    if op["f"] == "read":
        return {op["value"][1]} - {None}
    return listed(op)


def listed(op: Op) -> set[int]:
    return {value for first, last in op.get("value", ()) for value in range(first, last + 1)}


def _creates(case: Case, *types: str) -> dict[int, Op]:
    """The first op of these types for each value."""
    return {op["value"]: op for op in reversed(case.clients) if op["f"] == "create" and op["type"] in types}


@lru_cache(maxsize=4)
def commits(case: Case) -> dict[int, Op]:
    tried: set[int] = set()
    found: dict[int, Op] = {}
    for op in case.clients:
        if op["f"] == "create":
            tried.add(op["value"])
        elif op["f"] == "read" and _returned(op) and op["value"][0] != op["value"][1]:
            continue  # garbage commits nothing
        for value in [op["value"]] if (op["f"], op["type"]) == ("create", "ok") else _returned(op) & tried:
            found.setdefault(value, op)
    return found


@lru_cache(maxsize=12)
def final_reads(case: Case, outcome: str = "ok") -> list[tuple[Op, Op]]:
    def is_final(invoke: Op) -> bool:
        phases = [op["value"]["phase"] for op in case.file if op["f"] == "phase" and op["index"] < invoke["index"]]
        return bool(phases) and phases[-1] in FINAL

    calls = [(invoke, op) for invoke, op in case.calls("read-all") if invoke and is_final(invoke)]
    return [(i, op) for i, op in calls if op["type"] == outcome and op["server"] not in changes(case).at(inf).outsiders]


def durable(case: Case) -> dict[int, Op]:
    """For each value that must survive, the op from which on it must."""
    return _creates(case, "ok") if case.run.get("dirty_reads") else commits(case)


def _lost(case: Case) -> set[int]:
    due = durable(case)
    tried, lost = _creates(case, "invoke", "ok", "fail", "info"), set()
    for invoke, op in final_reads(case):
        applied = invoke["index"]
        if delay(case, invoke):  # it has lost a write only if it has a later one
            applied = min(applied, max((tried[value]["index"] for value in listed(op) & due.keys()), default=-1))
        lost |= {value for value in due.keys() - listed(op) if due[value]["index"] < applied}
    return lost


def _leads(case: Case, request: Op, *, surely: bool) -> bool:
    now = (m.sure if surely else m.may for m in moments(case) if m.since <= request["time"] < m.until)
    return any(fact[:2] == ("leads", request["server"]) for facts in now for fact in facts)


def delay(case: Case, request: Op) -> int:
    """How far the server of a request may lag on purpose. A leader gets no delay."""
    delay_s = case.run["ensemble"].get(request.get("server"), {}).get("delay_s", 0)
    return 0 if not delay_s or _leads(case, request, surely=True) else ns(delay_s)


def lacking(case: Case, op: Op, due: dict[int, Op]) -> list[Op]:
    """The op in `due` of each value that a final read lacks, although a leader has it."""
    kept = {value for i, answer in final_reads(case) if _leads(case, i, surely=False) for value in listed(answer)}
    return [due[value] for value in kept - listed(op) & due.keys()]


def lag(case: Case, invoke: Op, op: Op) -> int:
    """The age of the oldest value that is `lacking`."""
    return max([0, *(invoke["time"] - commit["time"] for commit in lacking(case, op, commits(case)))])


def durability(case: Case) -> Iterator[Answer | Finding]:
    tried, failed = _creates(case, "invoke", "ok", "fail", "info"), _creates(case, "fail")
    finals = {op["index"]: invoke["index"] for invoke, op in final_reads(case)}
    if _lost(case):
        yield Finding(VIOLATED, ("lost-write",))
    for op in case.clients:
        for value in _returned(op):
            if op["f"] == "read" and value != op["value"][0]:
                yield Finding(VIOLATED, ("garbage-read",))
            elif value not in tried or tried[value]["index"] > op["index"]:
                yield Finding(UNCERTAIN if case.lines_missing else VIOLATED, ("garbage-read",))
                if value in failed and not case.run.get("dirty_reads"):  # wrong even if its `invoke` is a missing line
                    yield Finding(VIOLATED, ("garbage-read", "aborted-read"))
            elif value in failed and (
                not case.run.get("dirty_reads") or finals.get(op["index"], 0) > failed[value]["index"]
            ):
                yield Finding(VIOLATED, ("aborted-read",))
    answered = {op["server"] for _, op in final_reads(case)}
    if case.run.get("leader_reads") and len(answered) == 1:
        answered |= {op["server"] for _, op in final_reads(case, "fail")}
    if final_reads(case) and [op["value"]["phase"] for op in case.file if op["f"] == "phase"][-1] not in FINAL:
        yield NOT_VIOLATED
    exempt = set(case.run.get("without_data", ()))
    partial = [op for outcome in ("fail", "info") for _, op in final_reads(case, outcome) if "value" in op]
    exempt |= {op["server"] for op in partial if case.run["ensemble"][op["server"]].get("delay_s")}
    if not _creates(case, "ok") or not answered or changes(case).at(inf).sure_voters - answered - exempt:
        yield UNCERTAIN if case.clients else NOT_VIOLATED


def _is_ambiguous(case: Case, invoke: Op) -> bool:
    """Whether the invokes and answers of this client fail to alternate, so that nobody can pair them."""
    own = [op for op in case.clients if (op["process"], op["f"]) == (invoke["process"], invoke["f"])]
    return any((one["type"] == "invoke") == (two["type"] == "invoke") for one, two in pairwise(own))


def linearizable_reads(case: Case) -> Iterator[Answer]:
    committed = commits(case)
    lost = set() if {"durability", "best-history"} & set(case.run.get("unjudged", ())) else _lost(case)
    for invoke, op in case.calls("read", "read-all"):
        if (
            invoke
            and op["type"] == "ok"
            and (op["f"] == "read-all" or op["value"][1] is None)
            and not delay(case, invoke)
        ):
            asked = committed.keys() & op["value"][:1] if op["f"] == "read" else committed.keys()
            unseen = asked - _returned(op)
            began_by = op["time"] if unseen and _is_ambiguous(case, invoke) else invoke["time"]
            missed = {value for value in unseen if committed[value]["time"] < began_by}
            if missed and (
                _is_ambiguous(case, invoke) or any(committed[value]["index"] > op["index"] for value in missed)
            ):
                yield OPEN
            elif missed:
                yield UNCERTAIN if missed <= lost else NOT_HELD if missed & lost or case.lines_missing else VIOLATED
