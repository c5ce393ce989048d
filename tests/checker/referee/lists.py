"""Linearizability by its definition: try every order of the operations. Also the final reads of lists."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from tests.checker.referee import recovery, values
from tests.checker.referee.answers import HELD, NOT_HELD, NOT_VIOLATED, UNCERTAIN, VIOLATED, Answer
from tests.checker.referee.case import Case, Op, Span
from tests.checker.referee.faults import periods
from tests.checker.referee.levels import CODES, Finding


class Step(NamedTuple):
    since: float
    until: float
    value: int
    result: list[int] | None


def linearizable(case: Case) -> Iterator[Answer | Finding]:
    ops = [op for op in case.clients if op["f"] in ("append", "read-list")]
    calls = [(invoke, op) for invoke, op in case.calls("append", "read-list") if invoke]
    shown = {value for _, op in calls if op["type"] == "ok" for value in op["value"][2] or ()}
    for key in {op["value"][0] for op in ops}:
        on_key = [call for call in calls if call[1]["value"][0] == key]
        if not has_an_order([op for op in ops if op["value"][0] == key], case.run):
            yield Finding(VIOLATED, CODES["linearizable"][1:])
        elif shown:
            yield from (Finding(answer, ("lost-write",)) for answer in _losses(case, on_key))
        reads = [op for op in ops if (op["f"], op["type"], op["value"][0]) == ("read-list", "invoke", key)]
        finals = [invoke for invoke in reads if _final_read_before(case, invoke)]
        if finals and not any(invoke in finals and op["type"] == "ok" for invoke, op in on_key):
            yield UNCERTAIN
    appends = [call for call in calls if call[1]["f"] == "append"]
    yield UNCERTAIN if len(appends) >= 20 and not shown else _stopped(case, appends, shown)


def _final_read_before(case: Case, invoke: Op) -> Op | None:
    """The server's last successful final read, if it came before this request."""
    own = [op for _, op in values.final_reads(case) if op["server"] == invoke["server"]]
    return own[-1] if own and own[-1]["time"] <= invoke["time"] else None


def _calm(case: Case, host: str, *, surely: bool) -> list[Span]:
    """When a server had to be up to date. The referee leaves open what a starved host changes."""
    if case.run["ensemble"][host].get("delay_s") or (surely and periods(case)):
        return []
    return recovery.serving(case, host, surely=surely, boots_early=False)


def _losses(case: Case, calls: list[recovery.Call]) -> Iterator[Answer]:
    """An answer for each acknowledged append that the last list of a server lacks."""
    answered = sorted((call for call in calls if call[1]["type"] == "ok"), key=lambda call: call[1]["time"])
    last_lists = {op["server"]: (invoke, op) for invoke, op in answered if op["value"][2] is not None}
    sent = {op["value"]: op["time"] for op in case.clients if (op["f"], op["type"]) == ("create", "invoke")}
    for host, (invoke, last) in last_lists.items():
        final = _final_read_before(case, invoke)
        for append in (op for _, op in answered if op["f"] == "append" and op["value"][1] not in last["value"][2]):
            if append is not last and append["time"] >= invoke["time"]:
                continue
            is_nowhere = all(append["value"][1] not in op["value"][2] for _, op in last_lists.values())
            had_time = [
                any(
                    min(until, invoke["time"]) - max(since, append["time"]) >= recovery.deadline(case)
                    for since, until in calm
                )
                for calm in (_calm(case, host, surely=True), _calm(case, host, surely=False))
            ]
            has_caught_up = final and any(sent.get(value, 0) > append["time"] for value in values.listed(final))
            if has_caught_up or (is_nowhere and had_time[0]):
                yield UNCERTAIN if case.lines_missing else VIOLATED
            elif is_nowhere:
                suspected = UNCERTAIN if final or append is last else HELD
                yield suspected | NOT_HELD if had_time[1] else suspected


def _stopped(case: Case, appends: list[recovery.Call], shown: set[int]) -> Answer:
    """Appends have stopped for good if ten of them, over more than a timeout, had no effect in a healthy cluster."""
    worked = max((i["time"] for i, op in appends if op["type"] == "ok" or op["value"][1] in shown), default=0)

    def have_stopped(*, surely: bool) -> bool:
        later = [invoke for invoke, _ in appends if invoke["time"] > worked]
        times = [op["time"] for op in later if recovery.is_in(op["time"], _calm(case, op["server"], surely=surely))]
        return len(times) >= 10 and max(times) - min(times) > case.timeout

    return UNCERTAIN if have_stopped(surely=True) else NOT_VIOLATED if have_stopped(surely=False) else HELD


def has_an_order(ops: list[Op], run: Op) -> bool:
    """For the ops of one key, each of which has its `invoke`."""
    steps, are_fresh = [], "linearizable-reads" in set(run["claimed"]) - set(run.get("unjudged", ()))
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
