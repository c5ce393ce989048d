"""Small histories that once got a false violation, had a violation missed, or were accepted although malformed.

Each begins with three servers: n3 is established in epoch 1 with full evidence, n1 and n2 follow it.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError, Op, encode
from onethrone.checker.verdict import Verdict, check
from tests.checker.history_builder import CONVERGENCE_S, STEPPING_DOWN_S, HistoryBuilder, good, partition

ALONE = partition("n3", "n1 n2")
EVIDENCE = {"votes": [2, 3], "epoch_acks": {"2": [0, 0], "3": [0, 0]}, "own": [0, 0], "newleader_acks": [2, 3]}
ESTABLISHED = {"leader": 3, "epoch": 1, "established": True}


def led(n: int = 3, **run: Any) -> HistoryBuilder:
    builder = HistoryBuilder(n, **run)
    builder.elect("n3", epoch=1, at=0.5)
    return builder


def violated(verdict: Verdict) -> set[str]:
    return set(verdict.violated)


def result(verdict: Verdict, name: str) -> Any:
    return next(r for r in verdict.results if r.name == name)


# ---- the innocent ----------------------------------------------------------------------------------------------------


def test_a_server_that_was_only_perhaps_killed_need_not_report_its_state_again(tmp_path: Path) -> None:
    builder = led()
    value = {"fault": "k", "effects": [{"down": ["n1"]}]}
    for at, type, step in (
        (1.0, "invoke", "start"),
        (1.02, "info", "start"),
        (1.1, "invoke", "stop"),
        (1.2, "ok", "stop"),
    ):
        builder.add("nemesis", type, "kill", value | {"step": step}, at=at)
    builder.end(at=9.0)
    assert violated(builder.check(tmp_path)) == set()


@pytest.mark.parametrize("unrelated", [True, False])
def test_an_unrelated_op_does_not_show_that_a_leader_still_leads(unrelated: bool, tmp_path: Path) -> None:
    """The deadline is over at 2.72 s, and n3 steps down at 2.721 s, give or take 2 ms."""
    builder = led()
    builder.fault("p", "partition", ALONE, begin=1.0)
    if unrelated:
        builder.phase("storm", at=1.02 + STEPPING_DOWN_S + 0.0005)
    builder.add("n3", "info", "state", {"role": "LOOKING"}, at=1.02 + STEPPING_DOWN_S + 0.001, time_error=2_000_000)
    builder.end(at=3.0)
    assert violated(builder.check(tmp_path)) == set()


@pytest.mark.parametrize("unrelated", [True, False])
def test_an_unrelated_op_does_not_show_that_a_majority_still_has_no_leader(unrelated: bool, tmp_path: Path) -> None:
    builder = led()
    builder.state("n1", at=1.0)
    builder.state("n1", "FOLLOWING", "broadcast", at=1.0 + CONVERGENCE_S + 0.01).time_error = 20_000_000
    if unrelated:
        builder.phase("storm", at=1.0 + CONVERGENCE_S + 0.005)
    builder.end(at=5.0)
    assert violated(builder.check(tmp_path)) == set()


@pytest.mark.parametrize(("error", "valid"), [(0.3, True), (0.01, False)])
def test_two_reports_in_an_unlucky_order_may_have_overlapped(error: float, valid: bool, tmp_path: Path) -> None:
    """n2 leaves 50 ms before n1 comes back, as far as the clocks know: all may have had n3 for a moment."""
    builder = led()
    builder.state("n1", at=1.0)
    builder.state("n2", at=3.95).time_error = round(error * 1e9)
    builder.follow("n1", "n3", 1, at=4.0).time_error = round(error * 1e9)
    builder.follow("n2", "n3", 1, at=6.0)
    builder.end(at=7.0)
    assert (violated(builder.check(tmp_path)) == set()) is valid


@pytest.mark.parametrize("complete", [True, False])
@pytest.mark.parametrize("received", [7, None])
def test_missing_events_blame_nobody_whether_or_not_the_run_was_complete(
    complete: bool, received: int | None, tmp_path: Path
) -> None:
    builder = led()
    builder.fault("p", "partition", ALONE, begin=1.0)
    builder.state("n3", at=6.0)
    streams = {host: {"sent": 9, "received": 9} for host in builder.hosts} | {"n3": {"sent": 9, "received": received}}
    builder.end(at=6.1, complete=complete, streams=streams)
    verdict = builder.check(tmp_path)
    assert verdict.valid == "unknown"
    assert {r.name for r in verdict.results if any(why.code == "events-missing" for why in r.inconclusive)} == {
        "convergence",
        "stepping-down",
    }


def test_a_run_that_ended_early_with_all_its_events_is_checked(tmp_path: Path) -> None:
    builder = led()
    builder.fault("p", "partition", ALONE, begin=1.0)
    builder.state("n3", at=6.0)
    builder.end(at=6.1, complete=False)
    assert violated(builder.check(tmp_path)) == {"convergence", "stepping-down"}


@pytest.mark.parametrize(("last", "valid"), [(1.5, "unknown"), (100.0, False)])
def test_a_leader_whose_evidence_may_be_on_its_way_at_the_end_of_a_truncated_history_is_not_blamed(
    last: float, valid: Any, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    builder.state("n3", "LEADING", "broadcast", at=0.5, **ESTABLISHED)
    builder.phase("storm", at=last)
    assert result(builder.check(tmp_path), "evidence").valid == valid


@pytest.mark.parametrize(("end", "valid"), [(0.9, "unknown"), (3.0, False)])
def test_a_leader_of_the_last_second_may_have_come_to_show_nothing(end: float, valid: Any, tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.state("n3", "LEADING", "broadcast", at=0.5, **ESTABLISHED)
    builder.end(at=end)
    assert result(builder.check(tmp_path), "evidence").valid == valid


@pytest.mark.parametrize(("effect", "valid"), [("gremlins", True), ("disk", True), ("degraded", False)])
def test_an_effect_that_nobody_knows_may_keep_a_leader_from_stepping_down(
    effect: str, valid: bool, tmp_path: Path
) -> None:
    builder = led()
    targets = {"n1": ["n2"]} if effect == "degraded" else ["n3"]
    builder.fault("g", "gremlins", [{effect: targets}], begin=0.9)
    builder.fault("p", "partition", ALONE, begin=1.0)
    builder.state("n3", at=6.0)
    builder.end(at=6.1)
    assert ("stepping-down" not in violated(builder.check(tmp_path))) is valid


@pytest.mark.parametrize("established", [True, False])
def test_only_a_leader_that_was_established_has_to_have_the_best_history(established: bool, tmp_path: Path) -> None:
    builder = led()
    shown = {"votes": [1, 2], "own": [1, 5], "epoch_acks": {"1": [1, 6], "2": [1, 5]}, "newleader_acks": [1, 2]}
    builder.state("n2", "LEADING", "discovery", at=2.0, evidence=shown)
    if established:
        builder.state("n2", "LEADING", "synchronization", at=2.05, epoch=2, established=True)
    builder.state("n2", at=2.1)
    builder.end(at=2.2)
    assert violated(builder.check(tmp_path)) == ({"leader-history"} if established else set())


def test_reports_of_a_host_out_of_their_own_order_show_no_fall(tmp_path: Path) -> None:
    builder = led()
    for at, host_time, epoch in ((2.0, 20, 1), (2.1, 10, 0)):
        value = {"role": "LOOKING", "accepted_epoch": epoch, "current_epoch": epoch}
        builder.add("n1", "info", "state", value, at=at, host_time=host_time)
    builder.end(at=3.0)
    verdict = builder.check(tmp_path)
    assert result(verdict, "epochs").valid == "unknown"
    assert any("out of order according to their host's clock" in reason for reason in verdict.reasons)


def test_late_reports_do_not_hide_what_one_report_shows(tmp_path: Path) -> None:
    builder = led()
    for at, host_time, accepted in ((2.0, 20, 1), (2.1, 10, 0)):
        value = {"role": "LOOKING", "accepted_epoch": accepted, "current_epoch": 1}
        builder.add("n1", "info", "state", value, at=at, host_time=host_time)
    builder.end(at=3.0)
    assert violated(builder.check(tmp_path)) == {"epochs"}


def test_followers_without_leader_or_epoch_follow_whoever_leads(tmp_path: Path) -> None:
    """A log of level INFO does not say which epoch a follower follows."""
    builder = good()
    for _, _, op in builder.entries:
        if op.f == "state" and op.value["role"] == "FOLLOWING":
            for field in ("leader", "epoch", "phase"):
                del op.value[field]
    verdict = builder.check(tmp_path)
    assert verdict.valid is True, verdict.summary


def test_evidence_may_be_shown_in_pieces_and_before_being_established(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    pieces = ({"votes": [3], "epoch_acks": {"3": [0, 0]}}, {"votes": [2], "epoch_acks": {"2": [0, 0]}})
    for n, evidence in enumerate(pieces):
        builder.state("n3", "LEADING", "discovery", at=0.5 + n / 10, evidence=evidence)
    for n, sid in enumerate((3, 2)):
        evidence = {"newleader_acks": [sid]}
        builder.state("n3", "LEADING", "broadcast", at=1 + n / 10, evidence=evidence, **ESTABLISHED)
    builder.state("n3", at=2.0)
    builder.end(at=3.0)
    assert result(builder.check(tmp_path), "evidence").valid is True


@pytest.mark.parametrize(("voters", "valid"), [([2, 3], True), ([3], False)])
def test_who_acknowledged_the_epoch_did_not_elect_for_that(voters: list[int], valid: bool, tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.state("n3", "LEADING", "discovery", at=0.5, evidence={"votes": voters})
    builder.state("n3", "LEADING", "broadcast", at=0.6, evidence=EVIDENCE, **ESTABLISHED)
    builder.state("n3", at=2.0)
    builder.end(at=3.0)
    assert result(builder.check(tmp_path), "evidence").valid is valid


# ---- the guilty ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("who", ["observer", "nobody"])
def test_a_bad_clock_of_somebody_else_does_not_hide_a_leader_without_a_quorum(who: str, tmp_path: Path) -> None:
    ensemble = {f"n{sid}": {"sid": sid} for sid in (1, 2, 3)} | {"o": {"sid": 9, "role": "observer"}}
    builder = led(ensemble=ensemble)
    if who == "observer":
        builder.add("o", "info", "started", {}, at=0.1, time_error=100_000_000_000)
    builder.fault("p", "partition", ALONE, begin=1.0)
    builder.state("n3", at=9.0)
    builder.end(at=9.1)
    assert violated(builder.check(tmp_path)) == {"stepping-down", "convergence"}


def test_a_bad_clock_of_a_voter_outside_does_not_hide_a_majority_without_a_leader(tmp_path: Path) -> None:
    builder = led()
    builder.add("n3", "info", "state", {"role": "LOOKING"}, at=0.9, time_error=100_000_000_000)
    builder.fault("p", "partition", ALONE, begin=1.0)
    builder.state("n1", at=1.5)
    builder.state("n2", at=1.5)
    builder.end(at=9.0)
    assert violated(builder.check(tmp_path)) == {"convergence"}


@pytest.mark.parametrize("looking", [True, False])
def test_each_epoch_needs_evidence_of_its_own(looking: bool, tmp_path: Path) -> None:
    builder = led()
    if looking:
        builder.state("n3", at=1.9)
    few = {"votes": [3], "epoch_acks": {"3": [0, 0]}, "newleader_acks": [3]}
    builder.epochs["n3"] = (2, 2)
    builder.state("n3", "LEADING", "broadcast", at=2.0, **ESTABLISHED | {"epoch": 2}, evidence=few)
    builder.end(at=4.0)
    assert violated(builder.check(tmp_path)) == {"evidence"}


VOTE = {"leader": 3, "round": 5, "state": "LOOKING"}


@pytest.mark.parametrize(
    ("vote", "counts"),
    [
        (VOTE, True),
        ({}, True),
        (VOTE | {"leader": 1}, False),
        (VOTE | {"round": 4}, False),
        (VOTE | {"round": 6}, True),
        (VOTE | {"round": 4, "state": "FOLLOWING"}, True),
        ({"round": None, "leader": None}, True),
    ],
)
def test_the_content_of_a_vote_counts(vote: dict[str, Any], counts: bool, tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    evidence = EVIDENCE | {"votes": {"2": vote, "3": VOTE}}
    builder.state("n3", "LEADING", "broadcast", at=0.5, round=5, evidence=evidence, **ESTABLISHED)
    builder.end(at=3.0)
    assert (violated(builder.check(tmp_path)) == set()) is counts


@pytest.mark.parametrize("read_first", [True, False])
@pytest.mark.parametrize("f", ["read", "read-all"])
def test_a_value_whose_create_failed_is_never_read(f: str, read_first: bool, tmp_path: Path) -> None:
    builder = good()
    builder.add(1, "invoke", "create", 9, at=3.1, server="n1")
    builder.add(1, "fail", "create", 9, at=3.3 if read_first else 3.15, server="n1")
    builder.add(3, "invoke", f, at=3.2, server="n1")
    builder.add(3, "ok", f, [9, 9] if f == "read" else [[9, 9]], at=3.21, server="n1")
    for host in builder.hosts:
        builder.read_all(host, [[1, 5], [9, 9]], at=8.2)
    verdict = builder.check(tmp_path)
    assert violated(verdict) == {"durability"}
    assert any("9 was read although the write had definitely failed" in v.message for v in verdict.violations)


@pytest.mark.parametrize("reads", [([[1, 5]], [[1, 4]]), ([[1, 4]], [[1, 5]]), ([[1, 5]], [[1, 5]])])
def test_every_final_read_of_a_server_counts(reads: Any, tmp_path: Path) -> None:
    builder = good()
    for n, ranges in enumerate(reads):
        builder.read_all("n1", ranges, at=8.2 + n / 10)
    lacking = any(ranges == [[1, 4]] for ranges in reads)
    assert violated(builder.check(tmp_path)) == ({"durability"} if lacking else set())


@pytest.mark.parametrize(("accepted", "valid"), [(1, False), (2, True)])
def test_a_current_epoch_bounds_the_accepted_ones_that_follow(accepted: int, valid: bool, tmp_path: Path) -> None:
    builder = led()
    builder.add("n1", "info", "state", {"role": "LOOKING", "current_epoch": 2}, at=2.0)
    builder.add("n1", "info", "state", {"role": "LOOKING", "accepted_epoch": accepted}, at=2.1)
    builder.end(at=3.0)
    assert (violated(builder.check(tmp_path)) == set()) is valid


def test_a_follower_stuck_in_synchronization_has_not_converged(tmp_path: Path) -> None:
    builder = led()
    builder.state("n1", "FOLLOWING", "synchronization", at=1.0, leader=3, epoch=1)
    builder.end(at=1.0 + CONVERGENCE_S + 0.1)
    assert violated(builder.check(tmp_path)) == {"convergence"}


# ---- unknown ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("phases", "reasons"),
    [
        ([("majority", 5.0, 5.1)], 0),  # the fault holds from 5.12 on, and n1 and n2 go on
        ([("majority", 5.0, None)], 0),
        ([("majority", 5.0, 6.99)], 1),  # nobody is seen after it
        ([("everyone", 7.0, 7.98)], 1),  # not over before the phase
    ],
)
def test_a_recovery_phase_is_demonstrated_only_after_its_faults_hold(phases: Any, reasons: int, tmp_path: Path) -> None:
    ((recovery_phase, _, begin),) = phases
    builder = led()
    builder.phase("majority", at=5.0)
    builder.phase("everyone", at=7.0)
    builder.follow("n1", "n3", 1, at=7.01)
    builder.phase("end", at=8.0)
    if begin is not None:
        value = {"fault": "p", "step": "start", "effects": partition("n1", "n2 n3"), "evidence": {"n1": {}}}
        builder.add("nemesis", "invoke", "partition", value, at=begin)
        builder.add("nemesis", "ok", "partition", value, at=begin + 0.02)
        value = value | {"step": "stop"}
        builder.add("nemesis", "invoke", "partition", value, at=max(begin, 7.0) + 0.03)
        builder.add("nemesis", "ok", "partition", value, at=max(begin, 7.0) + 0.05)
        builder.follow("n1", "n3", 1, at=7.3)
    builder.end(at=9.0)
    messages = result(builder.check(tmp_path), "convergence").reasons
    assert len(messages) == reasons
    assert all(f"{'majority' if recovery_phase == 'majority' else 'full'} recovery" in reason for reason in messages)


def test_a_run_in_which_no_guarantee_is_checked_never_passes(tmp_path: Path) -> None:
    builder = good()
    builder.entries[0][2].value["unjudged"] = [r.name for r in good().check(tmp_path).results]
    (again := tmp_path / "again").mkdir()
    verdict = builder.check(again)
    assert verdict.valid == "unknown"
    assert "no guarantee is enforced" in verdict.reasons


def test_counts_of_a_host_are_compared_with_each_other_and_not_with_the_history(tmp_path: Path) -> None:
    builder = good()
    builder.drop("end", 9.0)
    builder.end(at=9.0, streams={host: {"sent": 1000, "received": 1000} for host in builder.hosts})
    assert builder.check(tmp_path).valid is True


@pytest.mark.parametrize("healed_at", [2.9, 3.1], ids=["before the answer", "after it"])
def test_a_fault_that_its_hosts_healed_is_not_active_for_sure_whenever_its_answer_comes(
    healed_at: float, tmp_path: Path
) -> None:
    builder = led()
    value = {"fault": "f", "effects": ALONE}
    builder.add("nemesis", "invoke", "partition", value | {"step": "start"}, at=2.0)
    builder.add("nemesis", "ok", "partition", value | {"step": "start"}, at=3.0)
    for host in builder.hosts:
        builder.add(host, "info", "healed", {"faults": ["f"]}, at=healed_at)
    builder.end(at=15.0)
    assert violated(builder.check(tmp_path)) == set()


def test_servers_that_change_their_state_often_within_its_time_error_are_checked_at_once(tmp_path: Path) -> None:
    """The times in which nine followers may have followed are compared, and not every choice of one state of each."""
    builder = HistoryBuilder(9)
    builder.elect("n9", epoch=1, at=0.5)
    for change in range(30):
        for host in builder.hosts[:8]:
            state = (
                {"role": "FOLLOWING", "leader": 9, "epoch": 1, "phase": "broadcast"}
                if change % 2
                else {"role": "LOOKING"}
            )
            builder.add(host, "info", "state", state, at=2 + change * 0.05, time_error=10**9)
    path = builder.write(tmp_path / "history.jsonl")
    command = "import sys; from onethrone.checker.verdict import check; check(sys.argv[1])"
    subprocess.run([sys.executable, "-c", command, str(path)], timeout=60, check=True)


def test_clients_ops_count_in_the_order_of_their_index(tmp_path: Path) -> None:
    """The read of 7 stands before its create, and says of itself that it was later."""
    builder = good()
    extra_ops = [
        Op(0, 0, 3, "ok", "read", [7, 7]),
        Op(0, 0, 3, "invoke", "create", 7),
        Op(0, 0, 3, "info", "create", 7),
    ]
    for n, op in enumerate(extra_ops):
        builder.entries.append((3.1 + n / 100, 1000 + n, op))
        op.time = round((3.3 - n / 100) * 1e9)
    assert violated(builder.check(tmp_path)) == {"durability"}


# ---- what makes no sense ---------------------------------------------------------------------------------------------

STATE: tuple[str, Any, str] = ("n1", "info", "state")
START: tuple[str, Any, str] = ("nemesis", "invoke", "kill")


@pytest.mark.parametrize(
    ("process", "type", "f", "value", "fields", "message"),
    [
        (*STATE, {"role": "LOOKING", "accepted_epoch": -1}, {}, "$.accepted_epoch"),
        (*STATE, {"role": "LOOKING", "current_epoch": -1}, {}, "$.current_epoch"),
        (*STATE, {"role": "LEADING", "epoch": -1}, {}, "$.epoch"),
        (*STATE, {"role": "LEADING", "evidence": {"votes": ["--1"]}}, {}, "evidence.votes: '--1' is not a server ID"),
        (*STATE, {"role": "LEADING", "evidence": {"votes": [True]}}, {}, "evidence.votes: True is not a server ID"),
        (*STATE, {"role": "LEADING", "evidence": {"epoch_acks": {"x": 1}}}, {}, "evidence.epoch_acks: 'x'"),
        (*STATE, {"role": "LEADING", "evidence": {"newleader_acks": 3}}, {}, "evidence.newleader_acks must be"),
        (*STATE, {"role": "LOOKING"}, {"time_error": -1}, "$.time_error"),
        (*STATE, {"role": "LOOKING"}, {"host_time": 1 << 61}, "$.host_time"),
        (*START, {"step": "start"}, {}, "`fault`"),
        ("nemesis", "info", "gossip", None, {}, "`fault`"),
        (
            3,
            "invoke",
            "read",
            1,
            {"server": "server"},
            "\"server\" must be a host in the run's ensemble, not 'server'",
        ),
        (3, "invoke", "create", 1, {"server": "n1"}, "'create' of 1 was already invoked or completed"),
    ],
)
def test_a_value_that_makes_no_sense_is_refused_with_its_line(
    process: Any, type: Any, f: str, value: Any, fields: Any, message: str, tmp_path: Path
) -> None:
    builder = good()
    op = builder.add(process, type, f, value, at=3.5, **fields)
    with pytest.raises(HistoryError) as caught:
        builder.check(tmp_path)
    assert message in str(caught.value)
    assert caught.value.line == op.index + 1


@pytest.mark.parametrize("time", [-(1 << 70), 1 << 62])
def test_a_time_beyond_all_clocks_is_refused(time: int, tmp_path: Path) -> None:
    path = good().write(tmp_path / "history.jsonl")
    lines = path.read_bytes().splitlines(keepends=True)
    lines[3] = lines[3].replace(b'"time":100000000', b'"time":%d' % time)
    path.write_bytes(b"".join(lines))
    with pytest.raises(HistoryError, match=r"\$\.time") as caught:
        check(path)
    assert caught.value.line == 4


@pytest.mark.parametrize("process", ["n1", "controller", 3])
def test_an_op_after_the_end_is_refused(process: Any, tmp_path: Path) -> None:
    path = good().write(tmp_path / "history.jsonl")
    count = len(path.read_bytes().splitlines())
    extra_ops = {"n1": ("state", {"role": "LOOKING"}), "controller": ("phase", {"phase": "end"}), 3: ("read", 1)}
    f, value = extra_ops[process]
    with path.open("ab") as file:
        file.write(encode(Op(count, 10**10, process, "invoke" if process == 3 else "info", f, value)))
    with pytest.raises(HistoryError, match='comes after "end"') as caught:
        check(path)
    assert caught.value.line == count + 1


@pytest.mark.parametrize("answer", ["ok", "fail", "info"])
def test_a_create_that_is_invoked_after_its_answer_is_refused_for_that(answer: str, tmp_path: Path) -> None:
    builder = good()
    builder.add(3, answer, "create", 77, at=3.5, server="n1")
    op = builder.add(3, "invoke", "create", 77, at=3.6, server="n1")
    with pytest.raises(HistoryError, match="'create' of 77 was already invoked or completed") as caught:
        builder.check(tmp_path)
    assert caught.value.line == op.index + 1


def test_a_server_that_stopped_answering_has_shown_no_recovery(tmp_path: Path) -> None:
    builder = good()
    builder.drop("state", at=7.5)
    builder.add("n1", "info", "state", {"role": "FOLLOWING", "assumed": True}, at=7.5)
    assert [reason.code for reason in builder.check(tmp_path).inconclusive] == ["no-recovery"]
    builder.follow("n1", "n2", 2, at=7.8)
    assert builder.check(tmp_path).valid is True


def test_a_leader_that_stopped_answering_has_not_stepped_down(tmp_path: Path) -> None:
    builder = good()
    assert "stepping-down" not in builder.check(tmp_path).summary
    builder.drop("state", at=2.3, process="n3")
    builder.add("n3", "info", "state", {"role": "LEADING", "epoch": 1, "assumed": True}, at=2.3)
    assert "Not tested: gray-failures, stepping-down" in builder.check(tmp_path).summary


def test_a_leader_needs_no_epoch_unless_unique_leader_is_checked(tmp_path: Path) -> None:
    builder = good()
    for op in builder.ops:
        if op.f == "state":
            op.value.pop("epoch", None)
    with pytest.raises(HistoryError, match='must have an "epoch"'):
        builder.check(tmp_path)
    builder.ops[0].value["unjudged"] = ["unique-leader"]
    assert builder.check(tmp_path).valid is True
