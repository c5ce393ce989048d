"""The timestamp, the level and the message of a line, in the layouts that servers have."""

from __future__ import annotations

import time

import pytest

from onethrone.harness.systems.logs import log_layout

MS = 10**6
TEN = 36_000_000 * MS
"""10:00:00."""


@pytest.mark.parametrize(
    ("line", "stamp", "level", "message"),
    [
        ("2031-03-04 10:00:00,250 [myid:] - WARN  [Peer[myid=2]:Learner] - lost", (TEN + 250 * MS, MS), "warn", "lost"),
        ("[197] 2031/03/04 10:00:00.000250 [ERR] lost", (TEN + 250_000, 1000), "error", "lost"),
        ("2031-03-04T10:00:00.250+0100 [DEBUG] raft: lost", (TEN + 250 * MS, MS), "debug", "raft: lost"),
        ("2031-03-04 10:00:00.250 [warning] <0.1.0> lost", (TEN + 250 * MS, MS), "warn", "<0.1.0> lost"),
        ("2031-03-04 10:00:00.250000 W | raft: lost", (TEN + 250 * MS, 1000), "warn", "raft: lost"),
        ("2031-03-04 10:00:00,250 INFO: lost", (TEN + 250 * MS, MS), "info", "lost"),
        ("E0304 10:00:00.250000 lost", (TEN + 250 * MS, 1000), "error", "lost"),
        ("7:X 04 Mar 2031 10:00:00.250 # +sdown", (TEN + 250 * MS, MS), None, "# +sdown"),
        ("Mar 04 10:00:00 n1 raft[7]: lost", (TEN, 1000 * MS), None, "n1 raft[7]: lost"),
        ("    1.250000 INFO  lost", (1250 * MS, 1000), "info", "lost"),
        (
            '{"level":"warn","ts":"2031-03-04T10:00:00.250Z","msg":"lost","n":1}',
            (TEN + 250 * MS, MS),
            "warn",
            "lost n=1",
        ),
        (
            '{"t":{"$date":"2031-03-04T10:00:00.250+00:00"},"s":"D2","msg":"lost"}',
            (TEN + 250 * MS, MS),
            "debug",
            "lost",
        ),
        ('{"msg":"lost","time":1930384800250}', (TEN + 250 * MS, MS), None, "lost"),
        ('{"ts":1930384800.25,"msg":"lost"}', (TEN + 250 * MS, 10 * MS), None, "lost"),
        ('{"at": 36000000000000, "term": 3}', (TEN, 1), None, "term=3"),
        ('{"msg": "cut off', None, None, '{"msg": "cut off'),
        ("panic: out of range", None, "error", "panic: out of range"),
        ("peer 02:42:10:00:00:11 is gone", None, None, "peer 02:42:10:00:00:11 is gone"),
        ("the peer sent an ERROR packet", None, "error", "the peer sent an ERROR packet"),
        ("redis error: reset", None, "error", "redis error: reset"),
        ("java.io.IOException: reset", None, None, "java.io.IOException: reset"),
        ("LIBRAFT   1930384800250000000 lost", (TEN + 250 * MS, 1), None, "lost"),
        ("1930384800250 lost", (TEN + 250 * MS, MS), None, "lost"),
        ("session 1930384800250 lost", None, None, "session 1930384800250 lost"),
        ("the error is no level", None, None, "the error is no level"),
        ("", None, None, ""),
    ],
)
def test_a_line_is_taken_apart(line: str, stamp: tuple[int, int] | None, level: str | None, message: str) -> None:
    assert log_layout.timestamp(line.encode()) == stamp
    assert log_layout.level(line.encode()) == level
    assert log_layout.message(line) == message


@pytest.mark.parametrize("unit", ["(", "1", "1:", "[", '{"a":', "a.", "Error", "thread '", " "])
def test_no_line_makes_a_pattern_slow(unit: str) -> None:
    line, began = unit * (4000 // len(unit)) + "!", time.process_time()
    for _ in range(20):
        log_layout.timestamp(line.encode())
        log_layout.level(line.encode())
        log_layout.is_continuation(line.encode())
        log_layout.message(line)
    assert time.process_time() - began < 0.2


def test_a_klog_message_has_no_process_id_or_source_line() -> None:
    assert log_layout.message('E0104 01:44:06.021883     120 lock.go:473] "Failed" err="EOF"') == '"Failed" err="EOF"'
