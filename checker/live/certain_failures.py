"""Finds the failures that are already certain while a run is in progress (docs/schedules.md, "Stopping early").

The usual guarantees check the history so far, under the run's `--fail-on` and `--accept`. Warnings, unconfirmed
findings and misses of shortened deadlines are not violations, so they never count. Nor does a violation that later ops
could still explain:

1.  Its type is marked `needs_whole_run`. A server that cannot start, for example, may yet start.
2.  A fault has changed a server's data, and may be the cause. The final reads can decide that
    (`checker.violations.fault_impact`).
3.  It is a deadline that passed so recently that reports may still be buffered on a host (`LiveDelays.buffer_ns`).
4.  It is so recent that a plug-in may yet record an op that explains it (`LiveDelays.explanation_ns`).

Custom guarantees are not checked, because they may rely on the end of the history.

Example: at 152 s, a second server reports that it leads epoch 9. From then on, that failure is certain.
"""

from __future__ import annotations

from collections.abc import Iterable

from onethrone.checker import catalog
from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.live.recovery_conditions import (
    delays_of,
)
from onethrone.checker.loading import load_record, tabulate
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import check_guarantees, gc_paused
from onethrone.checker.violations.impact import worst_first


def certain_failures(ops: Iterable[Op], known_until: int, *, is_flushed: bool = False) -> list[ViolationRecord]:
    """Returns the violations that no later op can explain, worst first.

    Args:
        ops: The history so far.
        known_until: The run time, in ns, up to which all reports have arrived. Later violations are left out.
        is_flushed: Whether the hosts have just sent the reports that they had buffered.

    Raises:
        InvalidValue: An op is malformed.
    """
    with gc_paused():
        record = load_record(ops)
        delays = delays_of(record.run)
        known_until = max(1, known_until - delays.explanation_ns)
        record.known_until = known_until if is_flushed else max(1, known_until - delays.buffer_ns)
        table = tabulate(record, record.run)
        results, _ = check_guarantees(table, catalog.guarantees_of(table.run.election, table.run.plugins).values())
    violations = worst_first(list(results.values()))
    return [violation for violation in violations if violation.time <= known_until and _is_final(table, violation)]


def _is_final(table: Table, violation: ViolationRecord) -> bool:
    """Returns True unless the rest of the run could still explain this violation."""
    kind = catalog.find_type(violation.code)
    assert kind is not None  # custom guarantees are not checked during a run
    return not (kind.needs_whole_run or (kind.data_fault_rule and table.when("data").may))
