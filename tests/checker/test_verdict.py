"""The verdict: how results combine, what is in doubt, and the vacuity rule."""

from __future__ import annotations

import itertools
import json
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker import catalog
from onethrone.checker.election_kinds import AMONG_SERVERS
from onethrone.checker.group_results import combine
from onethrone.checker.results import VIOLATIONS_MAX, Valid
from onethrone.checker.verdict import Verdict, check
from tests.checker.story import Story, cut, good

HISTORIES = Path(__file__).parent.parent / "histories"


@pytest.mark.parametrize("verdicts", list(itertools.product([True, "unknown", False], repeat=3)))
def test_invalid_beats_unknown_beats_valid(verdicts: tuple[Valid, ...]) -> None:
    worst = max(verdicts, key=[True, "unknown", False].index)
    assert combine(verdicts) == worst


def test_the_summary_of_a_valid_run_gives_the_figures(tmp_path: Path) -> None:
    assert good().check(tmp_path).summary == (
        "Valid: onethrone broke no promise in 1 failover. Under 2 verified faults of 2 kinds, "
        "2 epochs had one leader each, every healthy majority had a leader within the bound of 3.2 s, and none "
        "of 4 acknowledged values was lost (4 met a fault). "
        "Longest time without a leader: 630 ms. Longest time without an acknowledged write: 610 ms. "
        "Boot, until the first leader: 450 ms. Not tested: gray-failures, availability. "
        "Not supported here: the promises linearizable-reads, linearizable, votes and stored."
    )


def test_results_json_says_valid_in_the_words_of_the_design(tmp_path: Path) -> None:
    value = json.loads(good().check(tmp_path).to_json())
    assert value["valid"] is True
    assert value["results"].keys() == catalog.promises_of(AMONG_SERVERS).keys()
    assert json.loads(check(HISTORIES / "bad-two-leaders-in-one-epoch.jsonl").to_json())["valid"] is False
    assert json.loads(check(HISTORIES / "unknown-cut-off.jsonl").to_json())["valid"] == "unknown"


def test_a_cut_history_is_checked_up_to_the_cut_and_silence_at_its_end_accuses_nobody(tmp_path: Path) -> None:
    """Nobody steps down, and nobody is elected, in the last 30 s before the controller died: nobody knows."""
    story = Story(3)
    story.elect("n3", epoch=1, at=0.5)
    story.fault("f1", "partition", cut("n3", "n1 n2"), begin=2.0)
    story.create(1, at=20.0)
    story.phase("storm", at=20.0)
    assert story.check(tmp_path).valid == "unknown"
    story.phase("majority", at=60.0)
    verdict = story.check(tmp_path)
    assert {r.name for r in verdict.results if r.valid is False} == {"stepping-down", "convergence"}
    assert any("cut off" in reason for reason in verdict.reasons)


@pytest.mark.parametrize(("lease_s", "accused"), [(None, True), (10, True), (30, False)])
def test_where_a_history_was_cut_reports_may_be_missing_until_the_run_gives_up(
    lease_s: int | None, accused: bool, tmp_path: Path
) -> None:
    """The run waits that long for a host that it has lost."""
    story = Story(3, **({"lease_s": lease_s} if lease_s else {}))
    story.elect("n3", epoch=1, at=0.5)
    story.fault("f1", "partition", cut("n3", "n1 n2"), begin=2.0)
    story.create(1, at=20.0)
    story.phase("storm", at=60.0)
    assert ({r.name for r in story.check(tmp_path).results if r.valid is False} != set()) is accused


def test_a_cut_last_line_is_noted(tmp_path: Path) -> None:
    path = good().write(tmp_path / "history.jsonl")
    path.write_bytes(path.read_bytes()[:-30])
    verdict = check(path)
    assert verdict.valid == "unknown"
    assert any("is truncated" in note for note in verdict.notes)


def test_lines_taken_out_make_the_verdict_unknown_at_best(tmp_path: Path) -> None:
    path = good().write(tmp_path / "history.jsonl")
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join(line for line in lines if b'"value":3' not in line))
    verdict = check(path)
    assert verdict.valid == "unknown"
    assert "2 lines are missing from the history" in verdict.reasons
    assert ("events-missing", "durability") in [(reason.code, reason.promise) for reason in verdict.unknown]


def test_a_shown_violation_stands_although_events_are_missing(tmp_path: Path) -> None:
    """Two leaders in one epoch are two leaders in one epoch, whatever else was lost."""
    story = good()
    story.lead("n1", 2, at=4.5)
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
    story.end(at=9.0, streams={})
    verdict = story.check(tmp_path)
    assert verdict.valid is False
    assert any("it is unknown how many events n1 sent" in reason for reason in verdict.reasons)


HINDERED = {"n1": "n2 cannot reach n1 at 10.0.0.1 port 3888: no route to host"}


def test_silence_accuses_no_server_whose_host_could_not_reach_the_others(tmp_path: Path) -> None:
    def nobody_leads(**end: Any) -> Verdict:
        story = Story(3)
        for host in story.hosts:
            story.state(host, at=0.2)
        story.end(at=9.0, complete=False, **end)
        return story.check(tmp_path)

    assert nobody_leads().broken == ["convergence"]
    verdict = nobody_leads(hindered=HINDERED)
    assert verdict.valid == "unknown"
    assert HINDERED["n1"] in verdict.reasons
    assert ("hindered", "convergence") in [(reason.code, reason.promise) for reason in verdict.unknown]
    assert nobody_leads(hindered={"n9": "it is not one of the servers"}).broken == ["convergence"]
    left_out = nobody_leads(impossible_faults={"clock": "it is static"})
    assert (left_out.untestable.faults, left_out.broken) == ({"clock": "it is static"}, ["convergence"])


def test_what_a_server_says_of_itself_accuses_it_also_where_its_host_was_hindered(tmp_path: Path) -> None:
    story = good()
    story.lead("n1", 2, at=4.5)
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
    story.end(at=9.0, hindered=HINDERED)
    assert "unique-leader" in story.check(tmp_path).broken


@pytest.mark.parametrize("has_two_leaders", [False, True])
def test_a_run_that_our_instruments_disturbed_is_unknown(tmp_path: Path, has_two_leaders: bool) -> None:
    story = good()
    if has_two_leaders:
        story.lead("n1", 2, at=4.5)
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
    story.end(at=9.0, disturbed={"n1": "our clock made it hang"})
    verdict = story.check(tmp_path)
    assert (verdict.valid, verdict.broken) == ("unknown", [])


@pytest.mark.parametrize(("has_two_leaders", "valid"), [(False, "unknown"), (True, False)])
def test_a_failure_of_our_own_process_passes_no_run_and_hides_no_safety_violation(
    tmp_path: Path, has_two_leaders: bool, valid: Valid
) -> None:
    story = good()
    if has_two_leaders:
        story.lead("n1", 2, at=4.5)
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
    story.end(at=9.0, own_errors={"n1": "n1: Onethrone's injector failed: MemoryError"})
    verdict = check(story.write(tmp_path / "history.jsonl"))
    assert verdict.valid == valid
    assert verdict.unknown[0].message == "n1: Onethrone's injector failed: MemoryError"


@pytest.mark.parametrize(("skewed_at", "valid"), [(4.2, "unknown"), (4.8, False)])
def test_our_clock_excuses_nothing_before_its_first_fault(tmp_path: Path, skewed_at: float, valid: object) -> None:
    story = good()
    story.lead("n1", 2, at=4.5)
    story.fault("skew", "clock", [{"clock": ["n1"]}], begin=skewed_at, end=4.9)
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
    story.end(at=9.0, disturbed={"n1": "our clock made it hang"})
    assert check(story.write(tmp_path / "history.jsonl")).valid == valid


def test_a_run_whose_hosts_were_hindered_is_not_valid(tmp_path: Path) -> None:
    story = good()
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
    story.end(at=9.0, hindered=HINDERED)
    assert story.check(tmp_path).valid == "unknown"


def test_an_unknown_f_is_counted(tmp_path: Path) -> None:
    story = good()
    story.add("n1", "info", "gossip", {"a": 1}, at=3.0)
    story.add(4, "ok", "delete", 3, at=3.0)
    verdict = story.check(tmp_path)
    assert verdict.valid is True
    assert verdict.counts["unknown_f"] == {"gossip": 1, "delete": 1}
    assert len(verdict.notes) == 2


def test_a_promise_that_a_system_cannot_show_is_not_judged(tmp_path: Path) -> None:
    story = good()
    story.entries[0][2].value["unjudged"] = ["evidence"]
    for _, _, op in story.entries:
        if op.f == "state":
            op.value.pop("evidence", None)
    verdict = story.check(tmp_path)
    (result,) = [r for r in verdict.results if r.name == "evidence"]
    assert not result.judged
    assert verdict.valid is True


def test_violations_are_listed_up_to_a_bound_and_all_counted(tmp_path: Path) -> None:
    story = good()
    for i in range(300):
        story.epochs["n3"] = (9 - i % 2, 0)
        story.state("n3", at=7.6 + i / 1000)
    (result,) = [r for r in story.check(tmp_path).results if r.name == "epochs"]
    assert len(result.violations) == VIOLATIONS_MAX
    assert result.violation_count > VIOLATIONS_MAX


def test_a_lost_value_names_the_op_that_acknowledged_it(tmp_path: Path) -> None:
    path = HISTORIES / "bad-acknowledged-value-lost.jsonl"
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    (acknowledged,) = [op["index"] for op in lines if op["f"] == "create" and op["value"] == 3 and op["type"] == "ok"]
    (violation,) = check(path).violations
    assert acknowledged in violation.ops


def test_a_time_within_the_error_bounds_of_the_bound_does_not_accuse(tmp_path: Path) -> None:
    """n3 steps down 1.93 s after the cut is sure, 0.23 s beyond its bound: with 0.25 s of error nobody can say so."""
    for error, valid in ((None, False), (250_000_000, "unknown")):
        story = good()
        story.drop("state", 2.3, "n3")
        story.state("n3", at=3.95)
        for _, _, op in story.entries:
            if op.process == "n3":
                op.time_error = error
        (folder := tmp_path / str(error)).mkdir()
        (result,) = [r for r in story.check(folder).results if r.name == "stepping-down"]
        assert result.valid is valid


def test_a_paused_leader_steps_down_from_its_resume_on(tmp_path: Path) -> None:
    story = good()
    story.drop("state", 2.3, "n3")
    story.fault("f3", "pause", [{"paused": ["n3"]}], begin=2.1, end=3.7, hosts=["n3"])
    story.state("n3", at=3.9)
    verdict = story.check(tmp_path)
    assert verdict.valid is True, verdict.summary


def test_an_ack_that_nobody_can_read_is_not_held_against_a_leader(tmp_path: Path) -> None:
    """A real ZooKeeper's log gives the zxid of an ack and not its epoch."""
    story = good()
    for _, _, op in story.entries:
        if op.f == "state" and "epoch_acks" in op.value.get("evidence", {}):
            op.value["evidence"]["epoch_acks"] = {sid: [None, 0] for sid in ("1", "2")}
    verdict = story.check(tmp_path)
    assert verdict.valid is True, verdict.summary


def test_what_a_server_was_before_it_started_again_is_over_without_a_report_of_its_own(tmp_path: Path) -> None:
    story = good()
    story.started("n2", at=2.75)
    story.state("n2", "LEADING", "broadcast", at=2.8, epoch=2, established=True)
    assert "unique-leader" in [v.promise for v in story.check(tmp_path).violations]


def test_epochs_that_fell_while_a_server_was_down_are_seen_when_it_starts(tmp_path: Path) -> None:
    story = good()
    story.add("n1", "info", "started", {"sid": 1, "accepted_epoch": 0, "current_epoch": 0}, at=7.115)
    assert {v.promise for v in story.check(tmp_path).violations} == {"epochs"}


def test_a_leader_that_stopped_before_it_showed_its_evidence_lacks_it(tmp_path: Path) -> None:
    story = good()
    story.state("n2", "LEADING", "broadcast", at=7.3, epoch=2, established=True)
    story.stopped("n2", at=7.2)
    story.started("n2", at=7.25)
    assert "evidence" in [v.promise for v in story.check(tmp_path).violations]


def test_who_was_elected_by_too_few_shows_no_evidence_even_if_it_was_never_established(tmp_path: Path) -> None:
    for votes, valid in (([2, 3], True), ([3], False)):
        story = good()
        story.state("n3", "LEADING", "discovery", at=2.31, leader=3, evidence={"votes": votes})
        story.state("n3", at=2.32)
        (folder := tmp_path / str(len(votes))).mkdir()
        (result,) = [r for r in story.check(folder).results if r.name == "evidence"]
        assert result.valid is valid


def test_a_single_server_that_leads_from_its_first_report_on_has_converged(tmp_path: Path) -> None:
    story = Story(1)
    story.drop("state", 0.15)
    story.state("n1", "LEADING", "broadcast", at=0.5, leader=1, epoch=1, established=True)
    for phase, at in (("majority", 1.0), ("everyone", 2.0), ("end", 3.0)):
        story.phase(phase, at=at)
    story.end(at=4.0)
    (result,) = [r for r in story.check(tmp_path).results if r.name == "convergence"]
    assert (result.valid, result.reasons) == (True, [])
