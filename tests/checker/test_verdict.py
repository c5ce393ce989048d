"""The verdict: how results combine, what is uncertain, and when a run tested too little."""

from __future__ import annotations

import itertools
import json
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker import catalog
from onethrone.checker.conclusions.group_results import combine
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.model.results import VIOLATIONS_MAX, Valid
from onethrone.checker.verdict import Verdict, check
from tests.checker.history_builder import HistoryBuilder, good, partition

HISTORIES = Path(__file__).parent.parent / "histories"


@pytest.mark.parametrize("verdicts", list(itertools.product([True, "unknown", False], repeat=3)))
def test_failed_beats_inconclusive_beats_passed(verdicts: tuple[Valid, ...]) -> None:
    worst = max(verdicts, key=[True, "unknown", False].index)
    assert combine(verdicts) == worst


def test_results_json_says_valid_in_the_words_of_the_design(tmp_path: Path) -> None:
    value = json.loads(good().check(tmp_path).to_json())
    assert value["valid"] is True
    not_applicable = {"settings", "application-writes", "application-recovery", "service-recovery", "switchover"}
    assert value["results"].keys() == catalog.guarantees_of(AMONG_SERVERS).keys() - not_applicable
    assert json.loads(check(HISTORIES / "bad-two-leaders-in-one-epoch.jsonl").to_json())["valid"] is False
    assert json.loads(check(HISTORIES / "inconclusive-cut-off.jsonl").to_json())["valid"] == "unknown"


def test_a_truncated_history_is_checked_up_to_its_end_and_silence_at_its_end_blames_nobody(tmp_path: Path) -> None:
    """Nobody steps down, and nobody is elected, in the last 30 s before the controller died: nobody knows."""
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=2.0)
    builder.create(1, at=20.0)
    builder.phase("storm", at=20.0)
    assert builder.check(tmp_path).valid == "unknown"
    builder.phase("majority", at=60.0)
    verdict = builder.check(tmp_path)
    assert {r.name for r in verdict.results if r.valid is False} == {"stepping-down", "convergence"}
    assert any("truncated" in reason for reason in verdict.reasons)


@pytest.mark.parametrize(("lease_s", "is_reported"), [(None, True), (10, True), (30, False)])
def test_where_a_history_was_truncated_reports_may_be_missing_until_the_run_gives_up(
    lease_s: int | None, is_reported: bool, tmp_path: Path
) -> None:
    """The run waits that long for a host that it has lost."""
    builder = HistoryBuilder(3, **({"lease_s": lease_s} if lease_s else {}))
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=2.0)
    builder.create(1, at=20.0)
    builder.phase("storm", at=60.0)
    assert ({r.name for r in builder.check(tmp_path).results if r.valid is False} != set()) is is_reported


def test_a_truncated_last_line_is_noted(tmp_path: Path) -> None:
    path = good().write(tmp_path / "history.jsonl")
    path.write_bytes(path.read_bytes()[:-30])
    verdict = check(path)
    assert verdict.valid == "unknown"
    assert any("is truncated" in note for note in verdict.notes)


def test_lines_taken_out_make_the_verdict_inconclusive_at_best(tmp_path: Path) -> None:
    path = good().write(tmp_path / "history.jsonl")
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join(line for line in lines if b'"value":3' not in line))
    verdict = check(path)
    assert verdict.valid == "unknown"
    assert "2 lines are missing from the history" in verdict.reasons
    assert ("events-missing", "durability") in [(reason.code, reason.guarantee) for reason in verdict.inconclusive]


def test_a_shown_violation_stands_although_events_are_missing(tmp_path: Path) -> None:
    """Two leaders in one epoch are two leaders in one epoch, whatever else was lost."""
    builder = good()
    builder.lead("n1", 2, at=4.5)
    builder.entries = [entry for entry in builder.entries if entry[2].f != "end"]
    builder.end(at=9.0, streams={})
    verdict = builder.check(tmp_path)
    assert verdict.valid is False
    assert any("number of events that n1 sent is unknown" in reason for reason in verdict.reasons)


BLOCKED = {"n1": "n2 cannot reach n1 at 10.0.0.1 port 3888: no route to host"}


def test_silence_blames_no_server_whose_host_could_not_reach_the_others(tmp_path: Path) -> None:
    def nobody_leads(**end: Any) -> Verdict:
        builder = HistoryBuilder(3)
        for host in builder.hosts:
            builder.state(host, at=0.2)
        builder.end(at=9.0, complete=False, **end)
        return builder.check(tmp_path)

    assert nobody_leads().violated == ["convergence"]
    verdict = nobody_leads(hindered=BLOCKED)
    assert verdict.valid == "unknown"
    assert BLOCKED["n1"] in verdict.reasons
    assert ("hindered", "convergence") in [(reason.code, reason.guarantee) for reason in verdict.inconclusive]
    assert nobody_leads(hindered={"n9": "it is not one of the servers"}).violated == ["convergence"]
    left_out = nobody_leads(impossible_faults={"clock": "it is static"})
    assert (left_out.untestable.faults, left_out.violated) == ({"clock": "it is static"}, ["convergence"])


def test_what_a_server_says_of_itself_blames_it_also_where_its_host_was_blocked(tmp_path: Path) -> None:
    builder = good()
    builder.lead("n1", 2, at=4.5)
    builder.entries = [entry for entry in builder.entries if entry[2].f != "end"]
    builder.end(at=9.0, hindered=BLOCKED)
    assert "unique-leader" in builder.check(tmp_path).violated


@pytest.mark.parametrize("has_two_leaders", [False, True])
def test_a_run_that_our_instruments_disturbed_is_inconclusive(tmp_path: Path, has_two_leaders: bool) -> None:
    builder = good()
    if has_two_leaders:
        builder.lead("n1", 2, at=4.5)
    builder.entries = [entry for entry in builder.entries if entry[2].f != "end"]
    builder.end(at=9.0, disturbed={"n1": "our clock made it hang"})
    verdict = builder.check(tmp_path)
    assert (verdict.valid, verdict.violated) == ("unknown", [])


@pytest.mark.parametrize(("has_two_leaders", "valid"), [(False, "unknown"), (True, False)])
def test_a_failure_of_our_own_process_passes_no_run_and_hides_no_safety_violation(
    tmp_path: Path, has_two_leaders: bool, valid: Valid
) -> None:
    builder = good()
    if has_two_leaders:
        builder.lead("n1", 2, at=4.5)
    builder.entries = [entry for entry in builder.entries if entry[2].f != "end"]
    builder.end(at=9.0, own_errors={"n1": "n1: Onethrone's injector failed: MemoryError"})
    verdict = check(builder.write(tmp_path / "history.jsonl"))
    assert verdict.valid == valid
    assert verdict.inconclusive[0].message == "n1: Onethrone's injector failed: MemoryError"


@pytest.mark.parametrize(("skewed_at", "valid"), [(4.2, "unknown"), (4.8, False)])
def test_our_clock_explains_nothing_before_its_first_fault(tmp_path: Path, skewed_at: float, valid: object) -> None:
    builder = good()
    builder.lead("n1", 2, at=4.5)
    builder.fault("skew", "clock", [{"clock": ["n1"]}], begin=skewed_at, end=4.9)
    builder.entries = [entry for entry in builder.entries if entry[2].f != "end"]
    builder.end(at=9.0, disturbed={"n1": "our clock made it hang"})
    assert check(builder.write(tmp_path / "history.jsonl")).valid == valid


def test_a_run_whose_hosts_were_blocked_by_their_environment_does_not_pass(tmp_path: Path) -> None:
    builder = good()
    builder.entries = [entry for entry in builder.entries if entry[2].f != "end"]
    builder.end(at=9.0, hindered=BLOCKED)
    assert builder.check(tmp_path).valid == "unknown"


def test_an_unknown_f_is_counted(tmp_path: Path) -> None:
    builder = good()
    builder.add("n1", "info", "gossip", {"a": 1}, at=3.0)
    builder.add(4, "ok", "delete", 3, at=3.0)
    verdict = builder.check(tmp_path)
    assert verdict.valid is True
    assert verdict.counts["unknown_f"] == {"gossip": 1, "delete": 1}
    assert len(verdict.notes) == 2


def test_a_guarantee_that_a_system_cannot_show_is_not_checked(tmp_path: Path) -> None:
    builder = good()
    builder.entries[0][2].value["unjudged"] = ["evidence"]
    for _, _, op in builder.entries:
        if op.f == "state":
            op.value.pop("evidence", None)
    verdict = builder.check(tmp_path)
    (result,) = [r for r in verdict.results if r.name == "evidence"]
    assert not result.checked
    assert verdict.valid is True


def test_violations_are_listed_up_to_a_limit_and_all_counted(tmp_path: Path) -> None:
    builder = good()
    for i in range(300):
        builder.epochs["n3"] = (9 - i % 2, 0)
        builder.state("n3", at=7.6 + i / 1000)
    (result,) = [r for r in builder.check(tmp_path).results if r.name == "epochs"]
    assert len(result.violations) == VIOLATIONS_MAX
    assert result.violation_count > VIOLATIONS_MAX


def test_a_lost_value_names_the_op_that_acknowledged_it(tmp_path: Path) -> None:
    path = HISTORIES / "bad-acknowledged-value-lost.jsonl"
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    (acknowledged,) = [op["index"] for op in lines if op["f"] == "create" and op["value"] == 3 and op["type"] == "ok"]
    (violation,) = check(path).violations
    assert acknowledged in violation.ops


def test_a_time_within_the_error_bounds_of_the_deadline_does_not_fail_the_run(tmp_path: Path) -> None:
    """n3 steps down 1.93 s after the partition is certain, 0.23 s beyond its deadline: with 0.25 s of error nobody can
    say so.
    """
    for error, valid in ((None, False), (250_000_000, "unknown")):
        builder = good()
        builder.drop("state", 2.3, "n3")
        builder.state("n3", at=3.95)
        for _, _, op in builder.entries:
            if op.process == "n3":
                op.time_error = error
        (folder := tmp_path / str(error)).mkdir()
        (result,) = [r for r in builder.check(folder).results if r.name == "stepping-down"]
        assert result.valid is valid


def test_a_paused_leader_steps_down_from_its_resume_on(tmp_path: Path) -> None:
    builder = good()
    builder.drop("state", 2.3, "n3")
    builder.fault("f3", "pause", [{"paused": ["n3"]}], begin=2.1, end=3.7, hosts=["n3"])
    builder.state("n3", at=3.9)
    verdict = builder.check(tmp_path)
    assert verdict.valid is True, verdict.summary


def test_an_ack_that_nobody_can_read_is_not_held_against_a_leader(tmp_path: Path) -> None:
    """A real ZooKeeper's log gives the zxid of an ack and not its epoch."""
    builder = good()
    for _, _, op in builder.entries:
        if op.f == "state" and "epoch_acks" in op.value.get("evidence", {}):
            op.value["evidence"]["epoch_acks"] = {sid: [None, 0] for sid in ("1", "2")}
    verdict = builder.check(tmp_path)
    assert verdict.valid is True, verdict.summary


def test_what_a_server_was_before_it_started_again_is_over_without_a_report_of_its_own(tmp_path: Path) -> None:
    builder = good()
    builder.started("n2", at=2.75)
    builder.state("n2", "LEADING", "broadcast", at=2.8, epoch=2, established=True)
    assert "unique-leader" in [v.guarantee for v in builder.check(tmp_path).violations]


def test_epochs_that_fell_while_a_server_was_down_are_seen_when_it_starts(tmp_path: Path) -> None:
    builder = good()
    builder.add("n1", "info", "started", {"sid": 1, "accepted_epoch": 0, "current_epoch": 0}, at=7.115)
    assert {v.guarantee for v in builder.check(tmp_path).violations} == {"epochs"}


def test_a_leader_that_stopped_before_it_showed_its_evidence_lacks_it(tmp_path: Path) -> None:
    builder = good()
    builder.state("n2", "LEADING", "broadcast", at=7.3, epoch=2, established=True)
    builder.stopped("n2", at=7.2)
    builder.started("n2", at=7.25)
    assert "evidence" in [v.guarantee for v in builder.check(tmp_path).violations]


def test_who_was_elected_by_too_few_shows_no_evidence_even_if_it_was_never_established(tmp_path: Path) -> None:
    for votes, valid in (([2, 3], True), ([3], False)):
        builder = good()
        builder.state("n3", "LEADING", "discovery", at=2.31, leader=3, evidence={"votes": votes})
        builder.state("n3", at=2.32)
        (folder := tmp_path / str(len(votes))).mkdir()
        (result,) = [r for r in builder.check(folder).results if r.name == "evidence"]
        assert result.valid is valid


def test_a_single_server_that_leads_from_its_first_report_on_has_converged(tmp_path: Path) -> None:
    builder = HistoryBuilder(1)
    builder.drop("state", 0.15)
    builder.state("n1", "LEADING", "broadcast", at=0.5, leader=1, epoch=1, established=True)
    for phase, at in (("majority", 1.0), ("everyone", 2.0), ("end", 3.0)):
        builder.phase(phase, at=at)
    builder.end(at=4.0)
    (result,) = [r for r in builder.check(tmp_path).results if r.name == "convergence"]
    assert (result.valid, result.reasons) == (True, [])
