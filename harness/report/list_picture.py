"""Builds the diagram for a violation of `linearizable`, with one row for each operation in its proof.

    n3   [ append 107 ]                     101  104 (107)
    n2                   [ append 109 ]     101  104 (109)

Times are evenly spaced, because only their order matters, and a call of 2 ms may follow a call of 20 s. The lists are
aligned by position, and show only the columns around the values that the violation is about.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from onethrone.checker.facts import lists
from onethrone.checker.facts.lists import ListCall
from onethrone.checker.history import Op
from onethrone.checker.model.results import ViolationRecord
from onethrone.harness.report.formatting import truncate, visible

COLUMNS_MAX = 9


class CallRow(NamedTuple):
    """One operation in the diagram.

    `start` and `end` are indexes into `ListPicture.times`. An operation with an unknown outcome ends after the last
    index.
    """

    server: str
    label: str
    outcome: str
    start: int
    end: int
    cells: list[tuple[str, bool]] | None
    """The list that the operation returned: each cell's text, and whether to highlight it."""


class ListPicture(NamedTuple):
    """The diagram's rows, and the times of their ops in nanoseconds."""

    rows: list[CallRow]
    times: list[int]


def calls_of(proof: Iterable[Op]) -> list[ListCall]:
    """Returns the list appends and list reads in a proof, sorted by the time of their last op."""
    ops = sorted((op for op in proof if op.f in lists.NAMES), key=lambda op: op.index)
    return sorted((call for calls in lists.by_key(ops).values() for call in calls), key=lambda call: call.last.time)


def draw(violation: ViolationRecord, proof: list[Op]) -> ListPicture | None:
    """Builds the diagram for a violation of `linearizable`. Returns None for other violations, or without list ops."""
    if violation.guarantee != "linearizable" or not (calls := calls_of(proof)):
        return None
    ops = [op for op in proof if op.type != "info"]
    positions = {op.index: position for position, op in enumerate(ops)}
    marked = {violation.numbers.get("value"), violation.numbers.get("rival")}
    columns, rows = _columns([call.seen or call.returned or [] for call in calls], marked), []
    for call in sorted(calls, key=lambda call: call.since):
        outcome, seen, cells = call.last.type.replace("invoke", "info"), call.seen or call.returned, None
        if seen is not None:
            cells = [
                ("…", False) if is_gap else (str(seen[n]), seen[n] in marked) for n, is_gap in columns if n < len(seen)
            ]
        start = positions.get(call.ops[0].index, 0)
        end = len(ops) if outcome == "info" else positions[call.last.index]
        label = f"append {call.value}" if call.value else "read"
        rows.append(CallRow(truncate(visible(call.server), 10), label, outcome, start, end, cells))
    return ListPicture(rows, [op.time for op in ops])


def _columns(seen: list[list[int]], marked: set[float | None]) -> list[tuple[int, bool]]:
    """Returns the list positions to show, each with True if it is a placeholder for omitted positions.

    `seen` are the lists that were returned, and `marked` are the values to highlight.
    """
    length = max(map(len, seen), default=0)
    at_issue = {n for values in seen for n, value in enumerate(values) if value in marked}
    shown = {*at_issue, *(n - 1 for n in at_issue), *(len(values) - 1 for values in seen)}
    if length <= COLUMNS_MAX:
        shown = set(range(length))
    return [(n, n not in shown) for n in range(length) if n == 0 or n in shown or n - 1 in shown][:COLUMNS_MAX]
