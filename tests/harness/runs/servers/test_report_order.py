"""Reports of a host keep the order of its clock, however our estimate of that clock changes."""

from __future__ import annotations

from hypothesis import example, given
from hypothesis import strategies as st

from onethrone.checker.history import Op, ordered
from onethrone.harness.runs.servers.intake import ReportOrder

MS = 1_000_000


@given(st.lists(st.tuples(st.integers(0, 50), st.integers(-20, 20)), max_size=10))
@example([(27, 6), (46, 3), (33, -1)])  # of NATS: a line, the stop, and a last line that made a good run inconclusive
def test_lines_that_come_after_later_reports_are_sorted_as_the_host_wrote_them(reports: list[tuple[int, int]]) -> None:
    lines, history = ReportOrder(), []
    for index, (true_ms, off_ms) in enumerate(reports):
        time, error = lines.insert(true_ms * MS, (true_ms + off_ms) * MS, 20 * MS)
        assert abs(time - true_ms * MS) <= error
        history.append(Op(index, time, "n1", "info", "state", host_time=true_ms * MS))
    assert [op.host_time for op in ordered(history)] == sorted(true_ms * MS for true_ms, _ in reports)


def test_a_line_whose_clock_was_set_by_an_hour_moves_no_other_report() -> None:
    lines = ReportOrder()
    lines.insert(3_600_000 * MS, 10 * MS, 3_600_000 * MS)
    assert lines.insert(20 * MS, 20 * MS, MS) == (20 * MS, MS)
