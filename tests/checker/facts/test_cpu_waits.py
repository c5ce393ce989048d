"""A deadline that is missed while servers wait for a CPU (checker/facts/cpu.py).

The deadline for a leader is 3.2 s here, and the failure detection time is 0.2 s.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.long_histories import EVERYONE, answer, checked, led
from tests.checker.primary_builder import PrimaryHistoryBuilder

BUSY, MILDLY_BUSY, THREE_SPIN, FIVE_SPIN = (0.1, 0.9), (0.01, 0.1), (2 / 3, 1 / 3), (0.4, 0.6)
"""The shares of the time that a server runs and waits.  The last two are for spinning servers on two idle cores."""


def outage(length_s: float) -> HistoryBuilder:
    """All three servers are without a leader for this long, from 3 s on."""
    builder = led()
    for host in EVERYONE:
        builder.state(host, at=3)
    builder.elect("n3", epoch=2, at=2.95 + length_s)
    return builder


@pytest.mark.parametrize(
    ("length_s", "until_s", "shares", "expected"),
    [
        (3.1, 99, BUSY, "passed"),
        (3.5, 3, BUSY, "no-leader"),  # the machine was busy only before the outage
        (3.5, 99, BUSY, "starved"),
        (4.5, 99, MILDLY_BUSY, "starved"),  # each of three servers waits a tenth of the time
        (4.7, 99, MILDLY_BUSY, "no-leader"),
        (4.0, 4, BUSY, "starved"),  # the deadline starts again after the stall
        (4.4, 4, BUSY, "no-leader"),
        (70, 99, BUSY, "starved"),
        (4.9, 99, THREE_SPIN, "no-leader"),
        (8.1, 99, FIVE_SPIN, "no-leader"),
    ],
)
def test_a_missed_deadline_is_inconclusive_as_far_as_the_waits_explain_it(
    length_s: float, until_s: float, shares: tuple[float, float], expected: str, tmp_path: Path
) -> None:
    builder = outage(length_s)
    builder.wait_for_cpu("n1 n2 n3", 0, until_s, *shares)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(("gap_ns", "expected"), [(20_000, "starved"), (150_000_000, "no-leader")])
def test_a_stall_goes_on_across_the_small_gaps_between_reports(gap_ns: int, expected: str, tmp_path: Path) -> None:
    builder, span_ns = outage(5), 150_000_000
    value = {"span_ns": span_ns, "ran_ns": 15_000_000, "waited_ns": 135_000_000}  # alone, too short for a stall
    for number in range(1, 3):
        builder.add("n3", "info", "cpu-wait", value, at=5 + number * (span_ns + gap_ns) / 1e9)
    assert answer(checked(builder, tmp_path)) == expected


def test_the_reason_says_who_waited_for_how_long_and_what_to_do(tmp_path: Path) -> None:
    builder = outage(4)
    builder.wait_for_cpu("n1 n3", 3, 5)
    (reason,) = checked(builder, tmp_path).inconclusive
    assert reason.message.endswith(
        "(deadline 3.2 s), but n1 and n3 waited for a CPU; "
        "repeat the run on a less busy machine, or with fewer servers or longer timeouts"
    )


def test_the_first_election_of_cold_servers_may_be_late_too(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=4)
    builder.create(1, at=5)
    builder.wait_for_cpu("n1 n2 n3", 0, 3.5)
    assert answer(checked(builder, tmp_path, epoch=1)) == "starved"


def test_a_server_outside_the_majority_explains_nothing(tmp_path: Path) -> None:
    builder = led()
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=2, end=20)
    builder.state("n2", at=3)
    builder.wait_for_cpu("n1", 2, 20)
    builder.elect("n3", epoch=2, at=7, voters="n2 n3")
    builder.follow("n1", "n3", 2, at=20.5)
    assert answer(checked(builder, tmp_path)) == "no-leader"


def test_two_leaders_in_one_epoch_fail_the_run_on_a_busy_machine(tmp_path: Path) -> None:
    builder = led()
    builder.lead("n2", epoch=1, at=3)
    builder.wait_for_cpu("n1 n2 n3", 0, 99)
    assert "two-leaders" in [violation.code for violation in checked(builder, tmp_path).violations]


@pytest.mark.parametrize(("host", "status"), [("n2", "inconclusive"), ("d1", "inconclusive"), ("lb", "failed")])
def test_a_failover_depends_on_the_coordinators_but_not_on_an_unused_service(
    host: str, status: str, tmp_path: Path
) -> None:
    builder = PrimaryHistoryBuilder(
        run={"ensemble": {"lb": {"sid": 20, "role": "service", "name": "lb", "used_by": []}}}
    )
    builder.kill("n1", 10, 40)
    builder.promote("n2", 23)
    builder.streams("n1", "n2", 41)
    builder.wait_for_cpu(host, 12, 18)
    results = builder.finish().check(tmp_path).results
    assert next(result.status for result in results if result.name == "convergence") == status
