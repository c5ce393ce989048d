"""What clients wrote and read."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from math import inf

from tests.checker.referee.answers import NOT_HELD, NOT_VIOLATED, OPEN, UNCERTAIN, VIOLATED, Answer
from tests.checker.referee.case import Case, Op
from tests.checker.referee.members import changes

FINAL = ("everyone", "all", "end")


def _returned(op: Op) -> set[int]:
    if op["type"] != "ok" or op["f"] not in ("read", "read-all"):
        return set()
    if op["f"] == "read":
        return {op["value"][1]} - {None}
    return {value for first, last in op["value"] for value in range(first, last + 1)}


def _creates(case: Case, *types: str) -> dict[int, Op]:
    """The first op of these types for each value."""
    return {op["value"]: op for op in reversed(case.clients) if op["f"] == "create" and op["type"] in types}


def _commits(case: Case) -> dict[int, Op]:
    tried: set[int] = set()
    commits: dict[int, Op] = {}
    for op in case.clients:
        if op["f"] == "create":
            tried.add(op["value"])
        elif op["f"] == "read" and _returned(op) and op["value"][0] != op["value"][1]:
            continue  # garbage commits nothing
        for value in [op["value"]] if (op["f"], op["type"]) == ("create", "ok") else _returned(op) & tried:
            commits.setdefault(value, op)
    return commits


def _final_reads(case: Case, outcome: str = "ok") -> list[tuple[Op, Op]]:
    def is_final(invoke: Op) -> bool:
        phases = [op["value"]["phase"] for op in case.file if op["f"] == "phase" and op["index"] < invoke["index"]]
        return bool(phases) and phases[-1] in FINAL

    calls = [(invoke, op) for invoke, op in case.calls("read-all") if invoke and is_final(invoke)]
    return [(i, op) for i, op in calls if op["type"] == outcome and op["server"] not in changes(case).at(inf).outsiders]


def _lost(case: Case) -> set[int]:
    due = _creates(case, "ok") if case.run.get("dirty_reads") else _commits(case)
    return {
        v for invoke, op in _final_reads(case) for v in due.keys() - _returned(op) if due[v]["index"] < invoke["index"]
    }


def durability(case: Case) -> Iterator[Answer]:
    tried, failed = _creates(case, "invoke", "ok", "fail", "info"), _creates(case, "fail")
    finals = {op["index"]: invoke["index"] for invoke, op in _final_reads(case)}
    if _lost(case):
        yield VIOLATED
    for op in case.clients:
        for value in _returned(op):
            if op["f"] == "read" and value != op["value"][0]:
                yield VIOLATED
            elif value not in tried or tried[value]["index"] > op["index"]:
                yield UNCERTAIN if case.lines_missing else VIOLATED
            if value in failed and (
                not case.run.get("dirty_reads") or finals.get(op["index"], 0) > failed[value]["index"]
            ):
                yield VIOLATED
    answered = {op["server"] for _, op in _final_reads(case)}
    if case.run.get("leader_reads") and len(answered) == 1:
        answered |= {op["server"] for _, op in _final_reads(case, "fail")}
    if _final_reads(case) and [op["value"]["phase"] for op in case.file if op["f"] == "phase"][-1] not in FINAL:
        yield NOT_VIOLATED
    if not _creates(case, "ok") or not answered or changes(case).at(inf).sure_voters - answered:
        yield UNCERTAIN if case.clients else NOT_VIOLATED


def _is_ambiguous(case: Case, invoke: Op) -> bool:
    """Whether the invokes and answers of this client fail to alternate, so that nobody can pair them."""
    own = [op for op in case.clients if (op["process"], op["f"]) == (invoke["process"], invoke["f"])]
    return any((one["type"] == "invoke") == (two["type"] == "invoke") for one, two in pairwise(own))


def linearizable_reads(case: Case) -> Iterator[Answer]:
    commits = _commits(case)
    lost = set() if {"durability", "best-history"} & set(case.run.get("unjudged", ())) else _lost(case)
    for invoke, op in case.calls("read", "read-all"):
        if invoke and op["type"] == "ok" and (op["f"] == "read-all" or op["value"][1] is None):
            asked = commits.keys() & op["value"][:1] if op["f"] == "read" else commits.keys()
            missed = {value for value in asked - _returned(op) if commits[value]["time"] < invoke["time"]}
            if missed and (
                _is_ambiguous(case, invoke) or any(commits[value]["index"] > op["index"] for value in missed)
            ):
                yield OPEN
            elif missed:
                yield UNCERTAIN if missed <= lost else NOT_HELD if missed & lost or case.lines_missing else VIOLATED
