"""What a single member owes after a fault.  The failover deadline is 10 s, and a boot may take 60 s."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.live.watch import CONVERGED, DEADLINE_PASSED, ConvergenceWatch
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.explanation import explanation_of
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.primary_builder import PrimaryHistoryBuilder

DEADLINES = {"convergence_s": 10, "stepping_down_s": 6, "detection_s": 1, "boot_s": 60}
REFUSED = "[Errno 111] Connection refused"


def cluster(*forwarding: str, **run: Any) -> HistoryBuilder:
    """n3 leads.  Before the faults, one write succeeds through each of `forwarding`, and one read through n1."""
    builder = HistoryBuilder(3, bounds=DEADLINES, known_limits=[], client_timeout_s=2, **run)
    builder.elect("n3", epoch=1, at=0.5)
    for value, host in enumerate(["n3", *forwarding], 1):
        builder.create(value, at=1 + value / 10, server=host)
    builder.read(1, "n1", at=1.8, found=True)
    builder.phase("storm", at=2)
    return builder


def restart(builder: HistoryBuilder, host: str, at: float, follows_at: float | None) -> None:
    """The server is killed 2 s before `at`.  It reports LOOKING as soon as it has restarted."""
    builder.fault(f"kill-{host}-{at}", "kill", [{"down": [host]}], at - 2, at)
    builder.stopped(host, at - 1.99)
    builder.started(host, at + 0.01)
    builder.state(host, at=at + 0.1)
    if follows_at:
        builder.follow(host, "n3", 1, at=follows_at)


def finish(builder: HistoryBuilder, at: int = 100, writes_from: int = 3, unread: str = "") -> HistoryBuilder:
    """n3 acknowledges the value 1000 + t at each second t.  Full recovery begins 1 s after `at`."""
    for second in range(writes_from, at + 2):
        builder.create(1000 + second, at=second, server="n3")
    for delay, phase in enumerate(("majority", "everyone", "end")):
        builder.phase(phase, at + delay)
    written = sorted(op.value for op in builder.ops if (op.f, op.type) == ("create", "ok"))
    for host in builder.hosts:
        if host != unread:
            builder.read_all(host, [[value, value] for value in written], at + 2.5)
    builder.end(at + 3)
    return builder


def outcome(verdict: Verdict) -> object:
    return [(one.code, *one.servers) for one in verdict.violations] or verdict.outcome


def wait_ends(builder: HistoryBuilder, since_s: float, watch: ConvergenceWatch | None = None) -> tuple[str, float]:
    """How and when a wait ends that begins at this time."""
    watch, ops = watch or ConvergenceWatch(detect_s=1), builder.ops
    ops = [op for op in ops if not watch.live.run or op.time > since_s * 1e9 - 1e9]  # it has had the earlier ones
    for now_ns in range(round(since_s * 1e9), 200_000_000_000, 250_000_000):
        while ops and ops[0].time <= now_ns:
            watch.feed([ops.pop(0)])
        if ending := watch.outcome(now_ns):
            return ending, now_ns / 1e9
    raise AssertionError("the wait never ends")


@pytest.mark.parametrize(
    ("was_isolated", "voters", "expected"),
    [(True, "n3 n4 n5", []), (True, "", ["no-recovery"]), (False, "n3 n4 n5", ["no-recovery"])],
)
def test_a_majority_recovers_without_a_member_whose_isolation_blocked_no_packet(
    was_isolated, voters, expected, tmp_path
) -> None:
    builder = HistoryBuilder(5, bounds=DEADLINES)
    builder.elect("n1", epoch=1, at=0.5)
    builder.phase("storm", at=2)
    builder.fault("f1", "partition", partition("n1", "n2 n3 n4 n5"), 10, 12)
    no_packets = {host: {"packets": 0} for host in builder.hosts}
    if was_isolated:
        builder.fault("f2", "refuse", partition("n2", "n1 n3 n4 n5"), 10.1, 12, evidence=no_packets)
    builder.phase("majority", at=10.2)
    builder.state("n1", at=10.5)
    if voters:
        builder.elect("n5", epoch=2, at=11, voters=voters)
    builder.phase("everyone", at=12.1)
    builder.elect("n5", epoch=3, at=13)
    builder.phase("end", at=20)
    builder.end(21)
    reasons = builder.check(tmp_path).inconclusive
    assert [reason.code for reason in reasons if "majority recovery" in reason.message] == expected


# ---- rejoining ----


@pytest.mark.parametrize("follows_at", [22, 69])
def test_a_restarted_follower_has_the_time_for_a_boot(follows_at: int, tmp_path: Path) -> None:
    builder = cluster()
    restart(builder, "n1", 10, follows_at)
    assert outcome(finish(builder).check(tmp_path)) == "passed"


@pytest.mark.parametrize(("follows_at", "length"), [(72, "1 min 2 s"), (None, "1 min 33 s")])
def test_a_late_follower_is_named(follows_at: int | None, length: str, tmp_path: Path) -> None:
    builder = cluster()
    restart(builder, "n1", 10, follows_at)
    verdict = finish(builder).check(tmp_path)
    assert outcome(verdict) == [("not-following", "n1")]
    assert f"n1 did not rejoin for {length} after a restart" in verdict.headline
    gap = verdict.violations[0].gap
    assert gap
    assert f"(deadline {gap.extended_deadline_ns / 1e9} s, counted from " in verdict.violations[0].message
    assert "--start-timeout" in verdict.violations[0].advice
    assert "Last known roles: n1 has no leader" in str(explanation_of(builder.ops, verdict))


def test_a_server_that_hangs_in_its_boot_explains_its_missing_final_read(tmp_path: Path) -> None:
    builder = cluster()
    builder.fault("f1", "kill", [{"down": ["n1"]}], 8, 10)
    builder.stopped("n1", 8.01)
    builder.started("n1", 10.01)
    codes = [reason.code for reason in finish(builder, unread="n1").check(tmp_path).inconclusive]
    assert codes.index("slow-boot") < codes.index("no-final-read")


def test_a_follower_that_only_took_part_in_an_election_is_not_named_with_a_late_one(tmp_path: Path) -> None:
    builder = cluster()
    builder.fault("f1", "partition", partition("n1", "n2 n3"), 4, 7)
    builder.state("n1", at=6)
    for host in ("n2", "n3"):
        builder.state(host, at=9)
    builder.elect("n3", epoch=2, at=9.5, voters="n2 n3")
    builder.follow("n1", "n3", 2, at=30)
    assert outcome(finish(builder, writes_from=10).check(tmp_path)) == [("not-following", "n1")]


def test_a_follower_that_was_not_restarted_has_only_the_failover_deadline(tmp_path: Path) -> None:
    builder = cluster()
    builder.fault("f1", "partition", partition("n1", "n2 n3"), 5, 10)
    builder.state("n1", at=6)
    builder.follow("n1", "n3", 1, at=22)
    assert outcome(finish(builder).check(tmp_path)) == [("not-following", "n1")]


@pytest.mark.parametrize(
    ("error", "elected_at", "expected"),
    [
        (REFUSED, 25, "passed"),
        ("no leader", 25, [("no-leader", "n1", "n2", "n3")]),
        (REFUSED, 85, [("no-leader", "n1", "n2", "n3")]),
    ],
)
def test_an_election_may_wait_only_for_servers_that_are_visibly_still_booting(
    error: str, elected_at: int, expected: object, tmp_path: Path
) -> None:
    builder = cluster(complete_reports=False)
    for host in builder.hosts:
        restart(builder, host, 10, None)
        for second in range(11, elected_at):
            builder.add(7, "invoke", "connect", at=second, server=host)
            builder.add(7, "fail", "connect", at=second, server=host, error=error)
    builder.elect("n3", epoch=2, at=elected_at)
    assert outcome(finish(builder, writes_from=elected_at + 1).check(tmp_path)) == expected
    assert wait_ends(builder, 10.5)[0] == (CONVERGED if expected == "passed" else DEADLINE_PASSED)


@pytest.mark.parametrize(("follows_at", "ending", "end_s"), [(50, CONVERGED, 50.5), (None, DEADLINE_PASSED, 73.5)])
def test_the_run_waits_for_a_restarted_follower(follows_at: int | None, ending: str, end_s: float) -> None:
    builder = cluster()
    restart(builder, "n1", 10, follows_at)
    assert list(wait_ends(finish(builder), 10.5)) == [ending, pytest.approx(end_s, abs=0.6)]


# ---- forwarding writes ----


def refusing(times: range, *forwarding: str, accepts_at: float | None = None) -> HistoryBuilder:
    """n1 restarts at 10 s, serves a read, and refuses a write at each of these seconds."""
    builder = cluster(*forwarding)
    restart(builder, "n1", 10, follows_at=11)
    builder.read(1, "n1", at=11.5, found=True)
    for second in times:
        builder.create(2000 + second, at=second + 0.5, type="fail", server="n1")
    if accepts_at:
        builder.create(3000, at=accepts_at, server="n1")
    return builder


@pytest.mark.parametrize(
    ("times", "forwarding", "accepts_at", "expected"),
    [
        (range(12, 101, 8), ["n2"], None, [("not-forwarding", "n1")]),
        (range(12, 40), ["n1"], 41, [("not-forwarding", "n1")]),
        (range(12, 20), ["n2"], 21, "passed"),
        (range(12, 101), [], None, "passed"),
        (range(12, 101, 30), ["n2"], None, "inconclusive"),
        (range(95, 101), ["n2"], None, "inconclusive"),
    ],
    ids=["for ever", "for long", "briefly", "nobody forwarded", "few tries", "the run ends too early"],
)
def test_a_follower_must_forward_writes_if_followers_did_before(
    times: range, forwarding: list[str], accepts_at: int | None, expected: object, tmp_path: Path
) -> None:
    builder = finish(refusing(times, *forwarding, accepts_at=accepts_at))
    verdict = builder.check(tmp_path)
    assert outcome(verdict) == expected
    assert ("No write through n1" in str(explanation_of(builder.ops, verdict))) == bool(verdict.violations)


@pytest.mark.parametrize(("first", "expected"), [(12, "inconclusive"), (13, [("not-forwarding", "n1")])])
def test_a_write_that_failed_while_a_fault_was_being_healed_proves_nothing(
    first: int, expected: object, tmp_path: Path
) -> None:
    """Without the first write, the failures last for 8 s, which is within the deadline."""
    builder = refusing(range(first, 30, 8), "n2", accepts_at=30)
    builder.fault("f9", "partition", [{"drops": {"n1": ["n2", "n3"]}}], 11.6, 12.49)
    assert outcome(finish(builder).check(tmp_path)) == expected


def test_a_member_that_always_refused_writes_may_go_on_doing_so(tmp_path: Path) -> None:
    builder = refusing(range(12, 101), "n2")
    builder.create(99, at=1.9, type="fail", server="n1")
    assert outcome(finish(builder).check(tmp_path)) == "passed"


@pytest.mark.parametrize(("accepts_at", "end_s"), [(19, 19.25), (None, 11 + 4 / 3 * 70)])
def test_full_recovery_waits_for_a_write_through_each_member(accepts_at: int | None, end_s: float) -> None:
    builder = refusing(range(11, accepts_at or 120), "n2", accepts_at=accepts_at)
    builder.create(3001, at=12.7, server="n2")
    builder.phase("everyone", at=12)
    assert list(wait_ends(finish(builder, at=120), 12)) == [CONVERGED, pytest.approx(end_s, abs=0.6)]


@pytest.mark.parametrize(("accepts_at", "end_s"), [(19, 19.25), (None, 11 + 4 / 3 * 70)])
def test_the_next_fault_waits_until_a_member_has_taken_a_write_again(accepts_at: int | None, end_s: float) -> None:
    builder = refusing(range(11, accepts_at or 120), "n2", accepts_at=accepts_at)
    assert list(wait_ends(finish(builder, at=120), 12)) == [CONVERGED, pytest.approx(end_s, abs=0.6)]


def test_the_next_fault_waits_only_once_for_a_member_that_takes_no_writes() -> None:
    builder = refusing(range(11, 140), "n2")
    builder.fault("later", "pause", [{"paused": ["n2"]}], 106, 106.1)
    builder.create(3001, at=106.5, server="n2")
    watch = ConvergenceWatch(detect_s=1)
    finish(builder, at=140)
    wait_ends(builder, 12, watch)
    assert watch.alarms == 1
    assert wait_ends(builder, 106.5, watch)[1] < 110


def test_the_next_fault_does_not_wait_for_a_member_of_a_cluster_that_never_forwarded_writes() -> None:
    assert wait_ends(finish(refusing(range(11, 120)), at=120), 12)[1] < 14


# ---- catching up between faults ----


@pytest.mark.parametrize("was_up_to_date", [False, True])
@pytest.mark.parametrize(("stuck_until", "expected"), [(25, "passed"), (60, [("not-caught-up", "n1")])])
def test_a_member_must_catch_up_after_each_fault(
    was_up_to_date: bool, stuck_until: int, expected: object, tmp_path: Path
) -> None:
    builder = cluster()
    restart(builder, "n1", 10, follows_at=11)
    builder.read(1011, "n1", at=11.5, found=was_up_to_date)
    for second in range(16, stuck_until):
        builder.read(1012, "n1", at=second)
    restart(builder, "n1", stuck_until + 2, follows_at=stuck_until + 3)
    assert outcome(finish(builder).check(tmp_path)) == expected


def test_one_read_of_a_stalled_client_does_not_fail_a_run(tmp_path: Path) -> None:
    builder = cluster()
    restart(builder, "n1", 10, follows_at=11)
    builder.read(1011, "n1", at=11.5, found=True)
    builder.add(7, "invoke", "read", [1011, None], at=20, server="n1")
    builder.add(7, "info", "read", [1011, None], at=40, server="n1", error="timeout")
    builder.read(1040, "n1", at=40.5, found=True)
    assert outcome(finish(builder).check(tmp_path)) == "inconclusive"


@pytest.mark.parametrize(("serves_at", "expected"), [(50, "passed"), (80, [("not-caught-up", "n1")])])
def test_a_follower_has_the_time_for_a_boot_to_serve_its_first_read(
    serves_at: int, expected: object, tmp_path: Path
) -> None:
    builder = cluster()
    restart(builder, "n1", 10, follows_at=11)
    for second in range(12, serves_at):
        builder.read(1, "n1", at=second, type="fail")
    builder.read(1000 + serves_at, "n1", at=serves_at + 0.5, found=True)
    assert outcome(finish(builder).check(tmp_path)) == expected


# ---- a diverged primary ----


@pytest.mark.parametrize(
    ("demotes_at", "writes_until", "violated"), [(16, 16, []), (None, 16, ["convergence"]), (16, 60, ["convergence"])]
)
def test_a_diverged_member_need_not_rejoin_but_must_stop_acting_as_primary(
    demotes_at: int | None, writes_until: int, violated: list[str], tmp_path: Path
) -> None:
    builder = PrimaryHistoryBuilder(run={"client_timeout_s": 2}, rewinds=False, holds_lock=True)
    builder.hit(partition("n1", "d1 d2 d3"), 10, 14.5)
    builder.promote("n2", 14)
    builder.writes("n1", 1, 1, writes_until)
    builder.writes("n2", 100, 15, 62)
    if demotes_at:
        builder.idles("n1", demotes_at)
    assert builder.finish().check(tmp_path).violated == violated


@pytest.mark.parametrize(("stale_until", "expected"), [(18, "passed"), (60, [("not-caught-up", "n2")])])
def test_a_member_whose_very_first_read_is_stale_must_catch_up(
    stale_until: int, expected: object, tmp_path: Path
) -> None:
    builder = cluster()
    restart(builder, "n2", 10, follows_at=11)
    for second in range(12, 90):
        builder.read(1000 + second - 4, "n2", at=second + 0.5, found=second > stale_until)
    assert outcome(finish(builder).check(tmp_path)) == expected
