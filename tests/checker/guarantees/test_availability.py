"""`availability`: each condition has a case that must fail, and one that must not.

The deadline is 5.2 s here: 3.2 s of `convergence`, and the clients' timeout of 2 s.  Tries may be 2 s apart.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict
from tests.checker.comparison import compare_file
from tests.checker.history_builder import HistoryBuilder, partition

FULL = "database space exceeded"


def serving(gap: tuple[float, float] = (0, 0), **run: Any) -> HistoryBuilder:
    """n3 leads for 40 s, and a write succeeds every 0.5 s outside the gap.  Recovery begins at 30 and 35 s."""
    builder = HistoryBuilder(3, **{"client_timeout_s": 2} | run)
    builder.elect("n3", epoch=1, at=0.5)
    builder.phase("storm", at=1)
    builder.fault("f0", "partition", partition("n1", "n2 n3"), begin=1.1, end=1.2)
    values = [value for value in range(2, 80) if not gap[0] < value / 2 < gap[1]]
    for value in values:
        builder.create(value, at=value / 2, server="n3")
    for phase, at in (("majority", 30), ("everyone", 35), ("end", 40)):
        builder.phase(phase, at=at)
    for host in builder.hosts:
        builder.read_all(host, [[value, value] for value in values], at=40.1)
    builder.end(at=41)
    return builder


def refuse(builder: HistoryBuilder, times: Sequence[float], server: str = "n1", took_s: float = 0.01) -> HistoryBuilder:
    for at in times:
        value = 1000 + len(builder.entries)
        builder.add(value, "invoke", "create", value, at=at, server=server)
        builder.add(value, "fail", "create", value, at=at + took_s, server=server, error=FULL)
    return builder


def refusing(server: str = "n1", **run: Any) -> HistoryBuilder:
    """No write succeeds from 10 to 20 s, and clients try every second."""
    return refuse(serving((10, 20), **run), range(11, 20), server)


def availability(verdict: Verdict) -> Result:
    return next(result for result in verdict.results if result.name == "availability")


def outcome(builder: HistoryBuilder, folder: Path) -> tuple[str, list[str]]:
    result = availability(builder.check(folder))
    return result.status, [reason.code for reason in result.inconclusive]


def refereed(builder: HistoryBuilder, folder: Path) -> str:
    """The status, which the referee has to accept."""
    status = outcome(builder, folder)[0]
    assert [kind for kind in compare_file(folder / "history.jsonl")[1] if kind.guarantee == "availability"] == []
    return status


def test_a_cluster_that_serves_passes(tmp_path: Path) -> None:
    verdict = serving().check(tmp_path)
    assert (verdict.valid, availability(verdict).status) == (True, "passed")


def test_a_leader_that_refuses_every_write_is_blamed_and_its_error_is_quoted(tmp_path: Path) -> None:
    builder = refusing()
    builder.fault("small", "loss", [{"degraded": {"n1": ["n2"]}}], begin=12, end=19, size={"loss": 0.0001})
    verdict = builder.check(tmp_path)
    (violation,) = verdict.violations
    assert (violation.since, violation.time, violation.until) == (11 * 10**9, 17_200_000_000, 19_010_000_000)
    assert [fault["fault"] for fault in violation.faults] == ["small"]
    assert verdict.summary.startswith(
        "FAILED: No write succeeded for 8.0 s despite a healthy majority. Violated: avail"
    )
    assert f"clients got '{FULL}' (9 times)" in verdict.summary


@pytest.mark.parametrize(("until_s", "status"), [(15.0, "passed"), (15.5, "failed")])
def test_the_deadline_includes_the_timeout_of_the_clients(until_s: float, status: str, tmp_path: Path) -> None:
    builder = refuse(serving((10, until_s)), [10.1, 12, 14, until_s - 0.1])
    assert outcome(builder, tmp_path) == (status, [])


@pytest.mark.parametrize(("availability_s", "status"), [(8.5, "passed"), (5, "failed")])
def test_the_deadline_includes_the_waits_of_the_system(availability_s: float, status: str, tmp_path: Path) -> None:
    """As when etcd has restarted, and publishes its name a second time."""
    builder = refusing(bounds={"convergence_s": 3.2, "stepping_down_s": 3, "availability_s": availability_s})
    assert outcome(builder, tmp_path)[0] == status


def test_a_connection_that_fails_is_a_try(tmp_path: Path) -> None:
    builder = serving((10, 20))
    for at in range(11, 20):
        builder.add(7, "invoke", "connect", at=at, server="n1")
        builder.add(7, "fail", "connect", at=at + 0.01, server="n1", error="refused")
    verdict = builder.check(tmp_path)
    assert (verdict.violated, verdict.counts["unknown_f"]) == (["availability"], {})


@pytest.mark.parametrize("times", [[], [11, 19], [11, 12, 13, 16, 17, 18, 19]])
def test_clients_that_did_not_try_all_along_prove_nothing_either_way(times: list[float], tmp_path: Path) -> None:
    assert outcome(refuse(serving((10, 20)), times), tmp_path) == ("inconclusive", ["few-tries"])


@pytest.mark.parametrize(("took_s", "status"), [(2.1, "failed"), (4.5, "inconclusive")])
def test_a_client_that_stood_still_blames_nobody(took_s: float, status: str, tmp_path: Path) -> None:
    assert outcome(refuse(serving((10, 25)), range(11, 20, 2), took_s=took_s), tmp_path)[0] == status


@pytest.mark.parametrize(("late_s", "status"), [(0.1, "failed"), (1, "inconclusive")])
def test_only_a_stall_of_a_server_restarts_the_clock(late_s: float, status: str, tmp_path: Path) -> None:
    builder = refusing()
    builder.add("n3", "info", "starved", {"late_ns": round(late_s * 1e9)}, at=14.5)
    builder.add("n3", "info", "recovered", {}, at=15.5)
    assert outcome(builder, tmp_path)[0] == status


def test_servers_that_wait_for_a_cpu_may_acknowledge_writes_late(tmp_path: Path) -> None:
    builder = refusing()
    builder.wait_for_cpu("n3", 12, 16)
    assert outcome(builder, tmp_path) == ("inconclusive", ["starved"])


@pytest.mark.parametrize(
    ("isolated", "server", "status"), [("n1", "n1", "inconclusive"), ("n1", "n2", "failed"), ("n3", "n1", "passed")]
)
@pytest.mark.parametrize("is_old", [False, True])
def test_clients_that_a_fault_hinders_blame_nobody(
    isolated: str, server: str, status: str, is_old: bool, tmp_path: Path
) -> None:
    builder = refusing(server, client_timeout_s=None if is_old else 2)
    builder.fault(
        "f1", "isolate-clients", [], begin=9, end=19.5, hosts=[isolated], cuts_clients=None if is_old else True
    )
    may_be_a_step_down = is_old and status == "passed"
    assert outcome(builder, tmp_path)[0] == ("inconclusive" if may_be_a_step_down else status)


@pytest.mark.parametrize(
    ("size", "timeout_s", "status"),
    [
        ({"delay_s": 0.001}, 2, "failed"),
        ({"loss": 0.0001}, 2, "failed"),
        ({"delay_s": 0.02}, 0.4, "failed"),
        ({"delay_s": 0.02}, 0.3, "passed"),
        ({"delay_s": 1}, 2, "passed"),
        ({"loss": 0.5}, 2, "passed"),
    ],
)
def test_a_slight_fault_of_the_clients_hides_no_outage(
    size: dict[str, float], timeout_s: float, status: str, tmp_path: Path
) -> None:
    builder = refusing("n3", client_timeout_s=timeout_s)
    builder.fault("f1", "delay-clients", [], begin=9, end=19.5, hosts=["n3"], cuts_clients=True, size=size)
    assert outcome(builder, tmp_path)[0] == status


@pytest.mark.parametrize(("server", "status"), [("n1", "inconclusive"), ("n3", "failed")])
def test_where_followers_may_refuse_only_tries_at_the_leader_fail_the_run(
    server: str, status: str, tmp_path: Path
) -> None:
    assert outcome(refusing(server, leader_reads=True), tmp_path)[0] == status


@pytest.mark.parametrize(("server", "status"), [("n1", "inconclusive"), ("n3", "failed")])
def test_a_leader_that_keeps_falling_before_it_answers_is_blamed(server: str, status: str, tmp_path: Path) -> None:
    builder = refuse(serving((10, 20), leader_reads=True), range(11, 20, 2), server, took_s=0.55)
    for at in range(11, 20, 2):
        for host in builder.hosts:
            builder.state(host, "LOOKING", at=at + 0.5)
        builder.elect("n3", epoch=at, at=at + 0.6)
    assert refereed(builder, tmp_path) == status


@pytest.mark.parametrize(
    ("asked", "falls", "status"), [("n3", True, "passed"), ("n3", False, "failed"), ("n1", True, "failed")]
)
def test_a_leader_may_fall_as_often_as_it_is_asked_to(asked: str, falls: bool, status: str, tmp_path: Path) -> None:
    builder = refuse(serving((10, 20), leader_reads=True), range(11, 20, 2), "n3", took_s=0.55)
    for at in range(11, 20, 2):
        builder.fault(f"f{at}", "step-down", [], at, at + 0.1, hosts=[asked])
        if falls:
            builder.state("n3", at=at + 0.1)
            builder.elect("n3", epoch=at, at=at + 1.9)
    assert refereed(builder, tmp_path) == status


def test_a_harmless_fault_is_no_request_to_step_down(tmp_path: Path) -> None:
    builder = refuse(serving((10, 20), leader_reads=True), range(11, 20, 2), "n3", took_s=0.55)
    for at in range(11, 20, 2):
        builder.fault(f"f{at}", "clock", [{"clock": ["n3"]}], at + 0.45, at + 0.7, hosts=["n3"], runs_ordinarily=True)
        builder.state("n3", at=at + 0.5)
        builder.elect("n3", epoch=at, at=at + 0.6)
    assert refereed(builder, tmp_path) == "failed"


def test_a_burst_explains_nothing_even_while_its_start_fails(tmp_path: Path) -> None:
    builder = refusing()
    for kind, at in (("invoke", 11), ("fail", 19)):
        builder.add("nemesis", kind, "load", {"fault": "f1", "step": "start", "effects": [], "is_load": True}, at=at)
    assert refereed(builder, tmp_path) == "failed"


@pytest.mark.parametrize(("answer", "status"), [([], "passed"), ("info", "failed"), ("fail", "inconclusive")])
def test_an_append_is_a_write_unless_it_is_refused(answer: Any, status: str, tmp_path: Path) -> None:
    builder = serving((10, 20))
    for at in range(11, 20):
        builder.append(at, answer, "n1", at)
    assert refereed(builder, tmp_path) == status


@pytest.mark.parametrize(
    ("server", "successor", "status"),
    [("n3", None, "failed"), ("n1", None, "inconclusive"), ("n3", "n2", "inconclusive")],
)
def test_tries_at_a_gray_leader_fail_the_run_while_the_majority_follows_it(
    server: str, successor: str | None, status: str, tmp_path: Path
) -> None:
    builder = refusing(server, leader_reads=True, known_limits=[])
    builder.fault("f1", "disk-slow", [{"disk": ["n3"]}], begin=9, end=21, hosts=["n3"])
    if successor:
        builder.elect(successor, epoch=2, at=10.5, voters="n1 n2")
        builder.elect(successor, epoch=2, at=21.1)
    assert outcome(builder, tmp_path)[0] == status


@pytest.mark.parametrize("effects", [partition("n1", "n2 n3"), [{"disk": ["n1"]}]], ids=["partition", "gray failure"])
@pytest.mark.parametrize(("server", "status"), [("n1", "inconclusive"), ("n2", "failed")])
def test_only_tries_through_the_majority_fail_the_run(effects: Any, server: str, status: str, tmp_path: Path) -> None:
    builder = refusing(server, known_limits=[])
    builder.fault("f1", "fault", effects, begin=9, end=21, hosts=["n1"])
    assert outcome(builder, tmp_path)[0] == status


def test_a_known_limit_covers_it(tmp_path: Path) -> None:
    builder = refusing("n2", known_limits=[{"kind": "disk-slow", "role": "follower"}])
    builder.fault("f1", "disk-slow", [{"disk": ["n1"]}], begin=9, end=21, hosts=["n1"])
    verdict = builder.check(tmp_path)
    assert (verdict.valid, [outage.code for outage in verdict.warnings]) == (True, ["not-serving"])


@pytest.mark.parametrize(("served_at", "valid"), [(20, True), (28, "unknown")])
def test_the_outage_that_a_known_limit_covers_leaves_no_uncertainty_but_a_longer_gap_does(
    served_at: float, valid: Any, tmp_path: Path
) -> None:
    builder = serving((10, served_at), known_limits=[{"kind": "disk-slow", "role": "leader"}])
    builder.fault("f1", "disk-slow", [{"disk": ["n3"]}], begin=9, end=29, hosts=["n3"])
    for host in builder.hosts:
        builder.state(host, at=10.1)
    builder.elect("n3", epoch=2, at=19.5)
    verdict = builder.check(tmp_path)
    assert (verdict.valid, [outage.code for outage in verdict.warnings]) == (valid, ["gray-outage"])


def test_a_write_through_any_server_ends_the_wait(tmp_path: Path) -> None:
    builder = refuse(serving((10, 19.5)), range(11, 19), "n2")
    builder.fault("f1", "disk-slow", [{"disk": ["n1"]}], begin=9, end=21, hosts=["n1"])
    builder.create(500, at=14.7, server="n1")
    assert outcome(builder, tmp_path) == ("passed", [])


@pytest.mark.parametrize(("answer", "status"), [("ok", "passed"), ("fail", "failed"), ("info", "inconclusive")])
def test_only_a_verified_fault_explains_a_gap(answer: str, status: str, tmp_path: Path) -> None:
    builder, value = refusing(), {"fault": "f1", "step": "start", "effects": partition("n1", "n2", "n3")}
    builder.add("nemesis", "invoke", "partition", value, at=14)
    builder.add("nemesis", answer, "partition", value | {"evidence": {"n1": {"rules": 2}}}, at=14.1)
    for kind in ("invoke", "ok") if answer != "fail" else ():
        builder.add("nemesis", kind, "partition", value | {"step": "stop"}, at=19.9)
    assert outcome(builder, tmp_path)[0] == status


@pytest.mark.parametrize(
    ("error", "reads_work", "valid"),
    [
        ("HTTP 503: b''", False, False),
        ("READONLY You can't write against a read only replica.", False, False),
        ("no answer in time", True, False),
        ("no answer in time", False, "unknown"),
        ("HTTP 403: b'permission denied'", True, "unknown"),
        ("[Errno 111] Connection refused by 10.0.0.1:503", False, "unknown"),
    ],
)
def test_a_leader_that_never_serves_fails_unless_the_clients_may_be_at_fault(
    error: str, reads_work: bool, valid: object, tmp_path: Path
) -> None:
    builder = refuse(serving((0, 99)), range(1, 40))
    for op in builder.ops:
        if op.error:
            op.error = error
        elif op.f == "read-all" and op.type == "ok" and not reads_work:
            op.type, op.value = "fail", None
    verdict = builder.check(tmp_path)
    assert verdict.valid == valid
    assert {violation.code for violation in verdict.violations} == ({"not-serving"} if valid is False else set())


def test_a_run_in_which_no_write_succeeded_blames_nobody(tmp_path: Path) -> None:
    verdict = refuse(serving((0, 99)), range(1, 40)).check(tmp_path)
    assert verdict.summary.startswith(f"INCONCLUSIVE: durability: no write was acknowledged; clients got '{FULL}'")


@pytest.mark.parametrize(("elected_s", "violated"), [(19, ["convergence"]), (13.5, ["convergence", "availability"])])
def test_an_outage_without_a_leader_is_one_finding(elected_s: float, violated: list[str], tmp_path: Path) -> None:
    builder = refusing()
    for host in builder.hosts:
        builder.state(host, at=10.1)
    builder.elect("n3", epoch=2, at=elected_s)
    assert builder.check(tmp_path).violated == violated


@pytest.mark.parametrize(("server", "status"), [("n1", "passed"), ("n3", "inconclusive")])
def test_a_follower_may_refuse_the_only_write_after_a_final_read(server: str, status: str, tmp_path: Path) -> None:
    builder = serving((39, 99), leader_reads=True)
    builder.read_all("n3", [[2, 78]], at=39.2)
    assert outcome(refuse(builder, [39.9], server), tmp_path)[0] == status


@pytest.mark.parametrize(("gap", "phase"), [((31, 36), "majority"), ((37, 99), "full")])
def test_each_recovery_phase_ends_with_a_write(gap: tuple[float, float], phase: str, tmp_path: Path) -> None:
    builder = refuse(serving(gap), [gap[0] + 2.5])
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=29, end=35.1)
    (reason,) = builder.check(tmp_path).reasons
    assert reason.startswith(f"availability: no write was acknowledged at the end of the {phase} recovery")


@pytest.mark.parametrize(("last_write_s", "reasons"), [(34.5, []), (31, ["no-recovery"])])
def test_a_brief_majority_at_the_end_of_a_phase_needs_no_write(last_write_s, reasons, tmp_path: Path) -> None:
    """The majority changes twice around the start of the next phase, too briefly for idle clients to write."""
    builder = refuse(serving((last_write_s, 35.5)), [33.9])
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=29, end=34.97)
    builder.fault("f2", "partition", partition("n1", "n2 n3"), begin=35.1, end=35.2)
    assert outcome(builder, tmp_path)[1] == reasons


@pytest.mark.parametrize(
    ("times", "status"), [([], "not tested"), ([11, 19], "inconclusive"), (range(11, 20), "failed")]
)
def test_an_older_history_is_checked_by_the_tries_that_it_has(times: list[float], status: str, tmp_path: Path) -> None:
    assert outcome(refuse(serving((10, 20), client_timeout_s=None), times), tmp_path)[0] == status


def test_clients_that_stopped_for_the_final_reads_of_a_checkpoint_leave_no_gap(tmp_path: Path) -> None:
    builder = serving((10, 20))
    builder.phase("everyone", at=9)
    builder.read_all("n1", [[2, 20]], at=10.1)
    builder.phase("storm", at=19)
    assert outcome(builder, tmp_path) == ("passed", [])


def test_a_final_read_that_is_dated_before_its_phase_hides_no_outage(tmp_path: Path) -> None:
    builder = refusing()
    read = next(op for op in builder.ops if op.f == "read-all")
    read.time = 5 * 10**9
    assert outcome(builder, tmp_path) == ("failed", [])


def test_a_short_timeout_does_not_make_a_hiccup_a_missing_recovery(tmp_path: Path) -> None:
    assert outcome(refuse(serving(client_timeout_s=0.1), [39.92]), tmp_path) == ("passed", [])
