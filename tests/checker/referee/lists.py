"""Linearizability by its definition: try every order of the operations."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from tests.checker.referee.answers import NOT_VIOLATED, VIOLATED, Answer
from tests.checker.referee.case import Case, Op


class Step(NamedTuple):
    since: float
    until: float
    value: int
    result: list[int] | None


def linearizable(case: Case) -> Iterator[Answer]:
    ops = [op for op in case.clients if op["f"] in ("append", "read-list")]
    for key in {op["value"][0] for op in ops}:
        yield NOT_VIOLATED if has_an_order([op for op in ops if op["value"][0] == key], case.run) else VIOLATED


def has_an_order(ops: list[Op], run: Op) -> bool:
    """For the ops of one key, each of which has its `invoke`."""
    steps, are_fresh = [], "linearizable-reads" in run["claimed"]
    for position, invoke in enumerate(ops):
        answer = next((op for op in ops[position + 1 :] if op["process"] == invoke["process"]), invoke)
        _, value, result = answer["value"]
        if invoke["type"] != "invoke" or answer["type"] == "fail":
            continue
        if answer["type"] != "ok":
            steps += [Step(invoke["time"], inf, value, None)] if value else []
        elif value:
            ends = [n + 1 for n, one in enumerate(result or ()) if one == value]
            steps.append(Step(invoke["time"], answer["time"], value, result[: max(ends)] if ends else None))
        elif are_fresh or not run.get("dirty_reads"):
            steps.append(Step(invoke["time"] if are_fresh else -inf, answer["time"], 0, result))
    return _search(steps, [])


def _search(left: list[Step], state: list[int]) -> bool:
    deadline = min((step.until for step in left), default=inf)
    for n, step in enumerate(left):
        after = [*state, step.value] if step.value else state
        if step.since <= deadline and step.result in (None, after) and _search(left[:n] + left[n + 1 :], after):
            return True
    return deadline == inf
