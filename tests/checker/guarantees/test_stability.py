"""The guarantee `stability`: each reason for losing a leader, from both sides, and rejected writes."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.model.levels import WarningPolicy
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import check
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.primary_builder import PrimaryHistoryBuilder

SHARED = Path(__file__).parents[2] / "snapshots" / "inputs" / "histories"
DEADLINES = {"convergence_s": 10, "stepping_down_s": 6, "detection_s": 1}


def cluster(**run: Any) -> HistoryBuilder:
    """Three voters, led by n1 from 0.5 s on."""
    builder = HistoryBuilder(3, bounds=DEADLINES, known_limits=[], client_timeout_s=2, **run)
    builder.elect("n1", 1, at=0.5)
    return builder


def falls(
    builder: HistoryBuilder, at: float, successor: str, epoch: int, voters: str = "n1 n2 n3", gap_s: float = 2
) -> None:
    """The voters lose their leader at `at`, and elect `successor` after `gap_s`."""
    for host in voters.split():
        builder.state(host, at=at)
    builder.elect(successor, epoch, at + gap_s, voters)


def kill(builder: HistoryBuilder, host: str, at: float) -> None:
    builder.fault(f"kill-{host}", "kill", [{"down": [host]}], at)
    builder.stopped(host, at + 0.01)


def warnings(builder: HistoryBuilder, folder: Path) -> list[ViolationRecord]:
    builder.phase("end", 100)
    builder.end(110)
    return next(result for result in builder.check(folder).results if result.name == "stability").warnings


def times(builder: HistoryBuilder, folder: Path) -> list[int]:
    return [round(warning.time / 1e9) for warning in warnings(builder, folder)]


def test_the_warning_names_the_leader_and_quotes_the_servers(tmp_path: Path) -> None:
    builder = cluster()
    builder.add("n2", "info", "complaint", {"signature": "old", "line": "long ago"}, at=5)
    builder.add("n1", "info", "complaint", {"signature": "slow", "line": "heartbeat took too long"}, at=29.5)
    report = builder.state("n1", at=30, reason="lease expired")
    builder.elect("n2", 2, at=32)
    (warning,) = warnings(builder, tmp_path)
    assert (warning.leader, warning.since, warning.until) == ("n1", 30 * 10**9, 32_040_000_000)
    assert report.index in warning.ops
    assert warning.message.endswith("; n1 logged 'heartbeat took too long'; n1 logged 'lease expired'")


def starve(builder: HistoryBuilder, late_s: float) -> None:
    builder.add("n3", "info", "starved", {"late_ns": round(late_s * 1e9)}, at=21)
    builder.add("n3", "info", "recovered", {}, at=22 + late_s)


def reconfigure(builder: HistoryBuilder) -> None:
    for outcome, at in (("invoke", 21), ("fail", 22)):
        builder.add("controller", outcome, "reconfigure", {"change": "c", "action": "remove", "host": "n3"}, at=at)


REASONS: dict[str, Callable[[HistoryBuilder], None]] = {
    "partition": lambda builder: builder.fault("f", "partition", partition("n3", "n1 n2"), 20, 22),
    "pause": lambda builder: builder.fault("f", "pause", [{"paused": ["n3"]}], 20, 22),
    "clock": lambda builder: builder.fault("f", "clock", [{"clock": ["n3"]}], 20, 22),
    "loss": lambda builder: builder.fault("f", "loss", [{"degraded": {"n3": ["n1"]}}], 20, 22, size={"loss": 0.01}),
    "request": lambda builder: builder.fault("f", "step-down", [], 22),
    "load": lambda builder: builder.fault("f", "load", [], 20, 22, is_load=True),
    "stall": lambda builder: starve(builder, 0.8),
    "membership": reconfigure,
}


@pytest.mark.parametrize("reason", REASONS)
@pytest.mark.parametrize(("at", "expected"), [(31, []), (34, [34])])
def test_a_reason_lasts_for_one_deadline(reason: str, at: int, expected: list[int], tmp_path: Path) -> None:
    builder = cluster()
    REASONS[reason](builder)
    falls(builder, at, "n2", 2)
    assert times(builder, tmp_path) == expected


@pytest.mark.parametrize(
    "harmless",
    [
        lambda builder: builder.fault("f", "delay", [{"degraded": {"n3": ["n1"]}}], 20, 40, size={"delay_s": 0.01}),
        lambda builder: builder.fault("f", "isolate-clients", [], 20, 40, hosts=["n1"], cuts_clients=True),
        lambda builder: starve(builder, 0.1),
    ],
)
def test_what_cannot_depose_a_leader_is_no_reason(harmless: Callable[[HistoryBuilder], None], tmp_path: Path) -> None:
    builder = cluster()
    harmless(builder)
    falls(builder, 24, "n2", 2)
    assert times(builder, tmp_path) == [24]


def test_a_gray_failure_explains_every_loss_while_it_lasts(tmp_path: Path) -> None:
    builder = cluster()
    builder.fault("f", "partition", partition("n1", "n2"), 20)
    for epoch in range(2, 7):
        falls(builder, 15 * epoch, "n3", epoch)
    assert times(builder, tmp_path) == []


@pytest.mark.parametrize(("led_s", "expected"), [(0.3, []), (3, [25])])
def test_a_member_that_stays_down_explains_one_election(led_s: float, expected: list[int], tmp_path: Path) -> None:
    builder = cluster()
    kill(builder, "n1", 20)
    falls(builder, 21, "n2", 2, "n2 n3", gap_s=1)
    falls(builder, 22 + led_s, "n3", 3, "n2 n3")
    assert times(builder, tmp_path) == expected


def test_each_member_that_goes_down_explains_a_failover(tmp_path: Path) -> None:
    builder = cluster()
    kill(builder, "n3", 20)
    falls(builder, 40, "n2", 2, "n1 n2")
    kill(builder, "n1", 60)
    builder.state("n2", at=62)
    assert times(builder, tmp_path) == []


@pytest.mark.parametrize("earlier_fault", [False, True])
def test_a_primary_is_demoted_right_after_its_promotion(earlier_fault: bool, tmp_path: Path) -> None:
    builder = PrimaryHistoryBuilder(3)
    if earlier_fault:
        builder.hit([{"paused": ["n3"]}], 17, 18)
    builder.kill("n1", 20)
    builder.promote("n2", 23, "n3")
    builder.idles("n2 n3", 25)
    builder.promote("n3", 52, "n2")
    assert [warning.leader for warning in warnings(builder, tmp_path)] == ["n2"]


def test_an_old_primary_that_restarts_as_primary_has_no_role_to_lose(tmp_path: Path) -> None:
    builder = PrimaryHistoryBuilder(3)
    builder.kill("n1", 20, 30)
    builder.promote("n2", 23, "n3")
    builder.promote("n1", 31)
    builder.streams("n1", "n2", 50)
    assert times(builder, tmp_path) == []


@pytest.mark.parametrize(
    ("declared", "at", "gap_s", "expected"),
    [(False, 30, 0, [30]), (True, 30, 0, []), (True, 30, 2, [30]), (False, 5, 0, []), (False, 5, 2, [5])],
)
def test_a_handover_needs_a_declaration_except_after_startup(
    declared: bool, at: int, gap_s: int, expected: list[int], tmp_path: Path
) -> None:
    builder = cluster(automatic_handover=declared)
    falls(builder, at, "n2", 2, gap_s=gap_s)
    assert times(builder, tmp_path) == expected


def test_a_witness_may_hand_over(tmp_path: Path) -> None:
    builder = cluster(without_data=["n3"])
    kill(builder, "n1", 20)
    falls(builder, 21, "n3", 2, "n2 n3")
    falls(builder, 25, "n2", 3, "n2 n3", gap_s=0)
    assert times(builder, tmp_path) == []


def test_a_leader_that_never_reports_its_loss_is_replaced(tmp_path: Path) -> None:
    builder = cluster()
    builder.elect("n2", 2, at=30, voters="n2 n3")
    builder.follow("n1", "n2", 2, at=60)
    assert times(builder, tmp_path) == [30]


@pytest.mark.parametrize(("count", "epochs_per_fall", "expected"), [(2, 1, 0), (3, 1, 3), (3, 2, 0)])
def test_frequent_faults_do_not_hide_leaders_that_keep_resigning(
    count: int, epochs_per_fall: int, expected: int, tmp_path: Path
) -> None:
    """If an epoch is skipped, then the returning follower has campaigned, which does depose a leader."""
    builder = cluster()
    for number in range(1, count + 1):
        builder.fault(f"f{number}", "partition", partition("n3", "n1 n2"), 20 * number, 20 * number + 2)
        falls(builder, 20 * number + 3, "n1", 1 + number * epochs_per_fall)
    assert len(warnings(builder, tmp_path)) == expected


@pytest.mark.parametrize(("count", "expected"), [(3, 0), (4, 3)])
def test_a_loss_after_a_stall_does_not_make_coincidences_frequent(count: int, expected: int, tmp_path: Path) -> None:
    builder = cluster()
    starve(builder, 0.8)
    for number in range(1, count + 1):
        builder.fault(f"f{number}", "partition", partition("n3", "n1 n2"), 20 * number, 20 * number + 2)
        falls(builder, 20 * number + 3, "n1", 1 + number)
    assert len(warnings(builder, tmp_path)) == expected


@pytest.mark.parametrize("uncertainty", ["busy", "shortened", "missing", "shutdown", "crash", "simulated"])
def test_no_warning_without_proof(uncertainty: str, tmp_path: Path) -> None:
    runs: dict[str, dict[str, Any]] = {"shortened": {"speedup": 4}, "simulated": {"simulated": True}}
    builder = cluster(**runs.get(uncertainty, {}))
    if uncertainty == "busy":
        builder.wait_for_cpu("n1", 28, 30)
    elif uncertainty == "missing":
        builder.add("n3", "info", "unreadable", {"line": "?"}, at=10)
    elif uncertainty == "crash":
        builder.stopped("n1", 29)
    falls(builder, 101 if uncertainty == "shutdown" else 30, "n2", 2, "n2 n3")
    assert warnings(builder, tmp_path) == []


def write(builder: HistoryBuilder, server: str, since: int, until: int, ok_of_five: int, took_s: float = 0.01) -> None:
    """Five writes a second, of which the first `ok_of_five` succeed."""
    for number in range(5 * since, 5 * until):
        value, client = 1000 * builder.sid(server) + number, 100 * builder.sid(server) + number % 20
        builder.add(client, "invoke", "create", value, at=number / 5, server=server)
        if number % 5 < ok_of_five:
            builder.add(client, "ok", "create", value, at=number / 5 + 0.01, server=server)
        else:
            builder.add(client, "fail", "create", value, at=number / 5 + took_s, server=server, error="overloaded")


@pytest.mark.parametrize(("length_s", "ok_of_five", "expected"), [(15, 2, 1), (15, 3, 0), (8, 1, 0)])
def test_most_writes_fail_for_ten_seconds(length_s: int, ok_of_five: int, expected: int, tmp_path: Path) -> None:
    builder = cluster()
    write(builder, "n1", 1, 40, 5)
    write(builder, "n1", 40, 40 + length_s, ok_of_five)
    write(builder, "n1", 40 + length_s, 99, 5)
    found = warnings(builder, tmp_path)
    assert [warning.code for warning in found] == ["writes-rejected"] * expected
    assert all("clients got 'overloaded'" in warning.message for warning in found)


def test_a_brief_burst_of_failures_does_not_hide_a_long_period_after_it(tmp_path: Path) -> None:
    builder = cluster()
    for since, until, ok_of_five in (1, 22, 5), (22, 28, 0), (28, 31, 5), (31, 44, 2):
        write(builder, "n1", since, until, ok_of_five)
    write(builder, "n1", 44, 99, 5)
    assert [warning.code for warning in warnings(builder, tmp_path)] == ["writes-rejected"]


def test_followers_may_refuse_all_writes(tmp_path: Path) -> None:
    builder = cluster(leader_reads=True)
    for server, ok_of_five in (("n1", 5), ("n2", 0), ("n3", 0)):
        write(builder, server, 1, 60, ok_of_five)
    assert warnings(builder, tmp_path) == []


def test_writes_may_fail_during_a_gray_failure(tmp_path: Path) -> None:
    builder = cluster()
    builder.fault("f", "disk-slow", [{"disk": ["n2"]}], 10, 60)
    write(builder, "n1", 1, 10, 5)
    write(builder, "n1", 10, 60, 1)
    assert warnings(builder, tmp_path) == []


@pytest.mark.parametrize(("took_s", "expected"), [(2, 0), (0.01, 1)])
def test_a_busy_machine_explains_timeouts_but_not_refusals(took_s: float, expected: int, tmp_path: Path) -> None:
    builder = cluster()
    builder.wait_for_cpu("n1", 1, 60)
    write(builder, "n1", 1, 60, 1, took_s)
    assert len(warnings(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("name", "code", "headline"),
    [
        ("leader-falls-every-ten-seconds-and-nine-are-leaderless", "unprovoked-failover", "lost their role 28 times"),
        ("one-write-in-fifty-succeeds-after-the-failover", "writes-rejected", "1,380 of 1,410 writes failed"),
    ],
)
def test_an_unstable_cluster_is_no_plain_pass(name: str, code: str, headline: str) -> None:
    verdict = check(SHARED / f"{name}.jsonl.gz")
    assert (verdict.outcome, verdict.warnings[0].code) == ("warnings", code)
    assert headline in verdict.headline
    assert check(SHARED / f"{name}.jsonl.gz", policy=WarningPolicy(fail_on=(code,))).violated == ["stability"]
