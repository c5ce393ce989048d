"""The referee on `linearizable-reads`: each answer to a read is held against every op before it."""

from __future__ import annotations

from typing import NamedTuple

from tests.checker.referee.case import NOT_JUDGED, NOT_TESTED, UNKNOWN, Case
from tests.checker.referee.client_values import meets_a_fault
from tests.checker.referee.cluster import Value, fields_of, is_client


class Stale(NamedTuple):
    """A read that missed a value."""

    answer: Value
    value: int
    age_ns: int


def returned(op: Value) -> set[int]:
    """The values that an op shows to be there."""
    if op["type"] != "ok":
        return set()
    if op["f"] == "read-all":
        return {n for first, last in op["value"] for n in range(first, last + 1)}
    if op["f"] == "read":
        return {op["value"][0]} & {op["value"][1]}
    return {op["value"]} if op["f"] == "create" else set()


def commit_times(ops: list[Value]) -> dict[int, int]:
    """For each value, the time of the first of these ops that committed it."""
    times: dict[int, int] = {}
    for n, op in enumerate(ops):
        for value in returned(op):
            if any(earlier["f"] == "create" and earlier["value"] == value for earlier in ops[: n + 1]):
                times.setdefault(value, op["time"])
    return times


def invoke_of(answer: Value, before: list[Value]) -> Value | None:
    """The `invoke` that an answer completes."""
    own = [op for op in before if (op["process"], op["f"]) == (answer["process"], answer["f"])]
    if answer["f"] == "read-all":
        own = [op for op in own if op.get("server") == answer.get("server")][-1:]
    invoke = None
    while own and own[-1]["type"] == "invoke":
        invoke = own.pop()
    return invoke


def asked_for(invoke: Value, answer: Value) -> bool:
    key = answer["value"][0]
    return invoke.get("server") == answer.get("server") and invoke.get("value") in (None, key, [key, None])


class Reads:
    """What the reads of a run show."""

    def __init__(self, case: Case) -> None:
        self.case = case
        self.checked: list[Value] = []
        self.stale: list[Stale] = []
        self.lost: set[int] = set()
        self.phases = [op for op in case.ops if op["process"] == "controller" and op["f"] == "phase"]
        clients = [op for op in case.ops if is_client(op)]
        for n, op in enumerate(clients):
            if op["type"] == "ok" and op["f"] in ("read", "read-all") and (invoke := invoke_of(op, clients[:n])):
                self.examine(invoke, op, clients[:n])
        self.of_lost_values = []
        if not {"durability", "best-history"} & set(case.value.get("unjudged") or ()):
            self.of_lost_values = [read for read in self.stale if read.value in self.lost]
            self.stale = [read for read in self.stale if read.value not in self.lost]

    def examine(self, invoke: Value, answer: Value, before: list[Value]) -> None:
        ages = {value: invoke["time"] - time for value, time in commit_times(before).items() if time < invoke["time"]}
        if answer["f"] == "read":
            key, result = answer["value"]
            self.checked += [answer] if key in ages and result is not None else []
            missed = {key} & ages.keys() if result is None and asked_for(invoke, answer) else set()
        else:
            missed = ages.keys() - returned(answer)
            phases = [fields_of(op)["phase"] for op in self.phases if op["index"] < invoke["index"]]
            if phases[-1:] in (["everyone"], ["all"], ["end"]) and not self.case.was_outsider(
                answer["server"], answer["time"]
            ):
                earlier = [op for op in before if op["index"] < invoke["index"]]
                dirty = self.case.value.get("dirty_reads")
                committed = commit_times([op for op in earlier if op["f"] == "create" or not dirty])
                self.lost |= committed.keys() - returned(answer)
        if missed:
            self.checked.append(answer)
            oldest = max(sorted(missed), key=lambda value: ages[value])
            self.stale.append(Stale(answer, oldest, ages[oldest]))

    def figures(self) -> tuple[int, int, float]:
        """How many reads were checked, how many were stale, and the greatest age in seconds."""
        longest_s = round(max((read.age_ns for read in self.stale), default=0) / 1e9, 3)
        return len(self.checked), len(self.stale), longest_s

    def exposed(self) -> int:
        """How many of the checked reads met a fault."""
        return sum(meets_a_fault(self.case, op["time"], 0, self.case.detection) for op in self.checked)


def linearizable_reads(case: Case) -> str:
    if "linearizable-reads" not in (case.value.get("claimed") or ()):
        return NOT_JUDGED
    reads = Reads(case)
    if not (reads.exposed() or reads.stale or reads.of_lost_values):
        return NOT_TESTED
    if reads.of_lost_values and not reads.stale:
        return UNKNOWN
    return case.of_proofs([[read.answer] for read in reads.stale], unknown=False)
