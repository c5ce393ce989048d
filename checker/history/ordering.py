"""Sorts the ops of a history by when they happened.

A history lists ops in the order in which the controller learned of them. Sorting proves no order between hosts: one op
certainly precedes another only if its `Op.latest` is before the other's `Op.earliest`.
"""

from __future__ import annotations

from collections.abc import Iterable

from onethrone.checker.history.op import Op, Process


def ordered(ops: Iterable[Op]) -> list[Op]:
    """Sorts ops, given in file order, by `time`.

    Reports from one host that arrived in the order of that host's own clock stay in that order, even if converting
    their timestamps to the controller's clock has reordered them.
    """
    reached: dict[Process, tuple[int, int]] = {}

    def sort_time(op: Op) -> int:
        if op.host_time is None:
            return op.time
        host_time, time = reached.get(op.process) or (op.host_time, op.time)
        if op.host_time < host_time:
            return op.time
        time = max(time, op.time)
        reached[op.process] = (op.host_time, time)
        return time

    return sorted(ops, key=sort_time)
