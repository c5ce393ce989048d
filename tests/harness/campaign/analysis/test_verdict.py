"""One object decides what a campaign came to, and every output of the campaign says the same."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import msgspec
import pytest

from onethrone.checker.analysis.reported_errors import LoggedError
from onethrone.harness.campaign.analysis import by_system
from onethrone.harness.campaign.analysis.run_list import CampaignRun, RunList
from onethrone.harness.campaign.analysis.totals import TIME_UP, Totals, read_totals
from onethrone.harness.campaign.analysis.verdict import CampaignVerdict, decide
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.jobs.outcome import Failure, JobOutcome, RunVerdict, Signature
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.outputs.report import write as write_report
from onethrone.harness.campaign.planning import host_check
from onethrone.harness.campaign.planning.plan import VIOLATION, CampaignPlan, HostsSection, Target, load
from onethrone.harness.plan.options import EnsemblePlan
from tests.support.campaign_folders import make_job
from tests.support.outputs import HEADLINE_BY_WORD, VALID_BY_WORD, assert_pages_show, command

Entries = list[tuple[str, dict[str, Any]]]

ON_HOSTS = CampaignPlan(hosts=HostsSection(ensembles=("lab:3",)))
"""A plan of one worker, which `make_job` runs at."""
BEGUN: Entries = [("session", {"pid": 1, "length_s": 9, "fault_types": {}})]


def feed(*entries: tuple[str, dict[str, Any]]) -> Totals:
    result = Totals()
    for at, (what, about) in enumerate(entries, 1):
        result.feed({"at": float(at), "what": what, **about})
    return result


def counted(job: Job, verdict: RunVerdict, **fields: Any) -> Entries:
    outcome = msgspec.to_builtins(JobOutcome(verdict, **fields))
    return [("plan", {"job": msgspec.to_builtins(job)}), ("count", {"id": job.id, "outcome": outcome})]


def over(why: str = TIME_UP) -> Entries:
    return [("over", {"why": why})]


CANARY = counted(make_job(1, canary=True, bug="half-quorum"), "failed")
CANARY_FAILED = counted(make_job(10, canary=True, bug="half-quorum"), "inconclusive", error="n2 is gone")
PASSED = counted(make_job(2), "passed")
ABORTED = counted(make_job(3), "aborted")
FAILED_IN_THE_HARNESS = counted(make_job(4), "inconclusive", error="n2 is gone")
INCONCLUSIVE = counted(make_job(6), "inconclusive")
VIOLATED = counted(make_job(5), "failed")


def verdict(*entries: Entries, plan: CampaignPlan = ON_HOSTS) -> CampaignVerdict:
    return decide(plan, feed(*BEGUN, *(entry for group in entries for entry in group)))


def test_failed_beats_inconclusive_beats_passed_and_what_the_campaign_interrupted_counts_against_nobody() -> None:
    assert verdict(CANARY, PASSED, ABORTED, over()).valid is True
    assert verdict(CANARY, PASSED, INCONCLUSIVE).valid == "unknown"
    assert "Onethrone or its hosts failed" in verdict(CANARY, PASSED, FAILED_IN_THE_HARNESS).sentence
    assert verdict(CANARY, PASSED, INCONCLUSIVE, VIOLATED).valid is False
    assert verdict(PASSED).valid == "unknown"  # the canary never flew
    assert verdict(CANARY).valid == "unknown"  # nothing was run
    assert "time ran out before any run finished" in verdict(CANARY, over()).sentence
    assert verdict(CANARY, PASSED, over("interrupted")).valid == "unknown"


def test_a_campaign_needs_one_failover_in_all_its_runs_unless_the_user_chose_the_faults() -> None:
    gentle = counted(make_job(7), "passed", without_failover=True)
    unbounded = counted(make_job(8), "passed", without_failover=True, why_no_failover="add a deadline")
    assert verdict(CANARY, gentle, unbounded, PASSED, over()).valid is True
    assert verdict(CANARY, gentle, over()).valid == "unknown"
    assert verdict(CANARY, gentle, unbounded, over()).inconclusive == (
        "in every run of the built-in server, add a deadline",
    )
    chosen = msgspec.structs.replace(ON_HOSTS, fault_sets={"all": ("delay",)})
    result = verdict(CANARY, gentle, over(), plan=chosen)
    assert (result.valid, "no failover was tested" in result.summary.headline) == (True, True)
    assert "failover" not in verdict(CANARY, gentle, PASSED, over(), plan=chosen).sentence


def test_a_campaign_that_asks_for_membership_changes_needs_one_in_all_its_runs() -> None:
    refused, changed = (
        counted(make_job(7), "passed", without_change=True),
        counted(make_job(8), "passed", with_change=True),
    )
    assert verdict(CANARY, refused, PASSED, over()).valid == "unknown"
    assert verdict(CANARY, refused, changed, over()).valid is True


def test_violated_safety_is_listed_before_violated_liveness_however_often_each_came() -> None:
    def violating(number: int, guarantee: str, times: int) -> Entries:
        failure = Failure(Signature(guarantee, "shape", "onethrone"), "message", number, 1.0)
        jobs = [make_job(100 * number + each) for each in range(times)]
        return [entry for job in jobs for entry in counted(job, "failed", failure=failure)]

    result = verdict(
        CANARY, violating(2, "convergence", 9), violating(3, "unique-leader", 1), violating(4, "epochs", 3)
    )
    assert [group.failure.signature.guarantee for group in result.groups] == ["epochs", "unique-leader", "convergence"]


def test_a_worker_that_the_plan_names_and_that_gave_no_run_makes_the_campaign_inconclusive() -> None:
    two = msgspec.structs.replace(ON_HOSTS, hosts=HostsSection(ensembles=("lab:3", "n1,n2,n3")))
    failed = make_job(7)
    failed.worker = "n1,n2,n3"
    result = verdict(CANARY, PASSED, over(), plan=two)
    assert result.valid == "unknown"
    assert result.inconclusive == ("no run completed on n1,n2,n3",)
    result = verdict(CANARY, PASSED, counted(failed, "inconclusive", error="n2 is gone"), over(), plan=two)
    assert result.valid == "unknown"
    assert result.inconclusive[0] == "no run completed on n1,n2,n3 (Onethrone or its hosts failed in 1 attempt)"


def test_a_target_that_never_ran_is_uncertain_whether_or_not_it_plants_a_bug() -> None:
    for other in (Target(name="other"), Target(name="other", ensemble=EnsemblePlan(bug="half-quorum"))):
        result = verdict(CANARY, PASSED, over(), plan=msgspec.structs.replace(ON_HOSTS, targets=(Target(), other)))
        assert (result.valid, result.inconclusive) == ("unknown", ("no run of target 'other' completed",))


def test_a_canary_that_was_not_found_is_named() -> None:
    missed = counted(make_job(1, canary=True, bug="half-quorum"), "passed")
    result = verdict(missed, PASSED, over())
    assert "did not find the planted bug half-quorum in 1 run" in result.sentence


def test_a_planted_bug_that_was_expected_makes_the_campaign_pass_and_one_that_was_not_found_inconclusive() -> None:
    planted = msgspec.structs.replace(ON_HOSTS, targets=(Target(), Target(name="planted", expect=VIOLATION)))
    job = make_job(8, bug="half-quorum")
    job.target = "planted"
    result = verdict(CANARY, PASSED, counted(job, "failed"), over(), plan=planted)
    assert (result.valid, result.exit_code) == (True, 0)
    assert (
        "As expected by the plan, 1 run of the built-in server with the planted bug half-quorum failed."
        in result.sentence
    )
    assert verdict(CANARY, PASSED, counted(job, "passed"), over(), plan=planted).valid == "unknown"
    assert verdict(CANARY, PASSED, over(), plan=planted).valid == "unknown"  # it never ran
    unexpected = msgspec.structs.replace(ON_HOSTS, targets=(Target(), Target(name="planted")))
    assert verdict(CANARY, PASSED, counted(job, "failed"), over(), plan=unexpected).valid is False
    assert verdict(CANARY, counted(job, "failed"), VIOLATED, over(), plan=planted).valid is False


COMPLAINT = LoggedError("write out of order", 229, ["n2"], 7, 3_000_000_000, "Current zxid 7")

ENDINGS: dict[str, tuple[list[Entries], Any]] = {
    "passed": ([CANARY, PASSED, over()], True),
    "failed": ([CANARY, PASSED, VIOLATED, over()], False),
    "a run is inconclusive": ([CANARY, PASSED, INCONCLUSIVE, over()], "unknown"),
    "the harness failed": ([CANARY, PASSED, FAILED_IN_THE_HARNESS, over()], "unknown"),
    "nothing ran": ([over()], "unknown"),
    "only the canary ran": ([CANARY, over()], "unknown"),
    "the canary was not found": (
        [counted(make_job(1, canary=True, bug="half-quorum"), "passed"), PASSED, over()],
        "unknown",
    ),
    "the hosts died when the canary was due": ([CANARY, PASSED, CANARY_FAILED, over()], "unknown"),
    "the canary was found at its second try": ([CANARY_FAILED, CANARY, PASSED, over()], True),
    "interrupted": ([CANARY, PASSED, over("interrupted")], "unknown"),
    "aborted": ([CANARY, PASSED, ABORTED, over()], True),
}


ONE_PLACE = "hosts.ensembles = ['lab:3']\n"
TWO_PLACES = ONE_PLACE.replace("'lab:3'", "'lab:3', 'lab:5'")
TWO_SETTINGS = ONE_PLACE + "[[targets]]\nname = 'plain'\n[[targets]]\nname = 'other'\n"
PLANTED = TWO_SETTINGS + "ensemble = { bug = 'half-quorum' }\n"
EXPECTED = PLANTED + "expect = 'violation'\n"
WITH_BUG = msgspec.structs.replace(make_job(8, bug="half-quorum"), target="other")
FOUND, MISSED = counted(WITH_BUG, "failed"), counted(WITH_BUG, "passed")

OF_PLANS: dict[str, tuple[str, Entries, Any, str]] = {
    "an expected bug was found": (EXPECTED, FOUND, True, "As expected by the plan, 1 run of"),
    "an expected bug was not found": (EXPECTED, MISSED, "unknown", "was not found in 1 run"),
    "an expected bug and another were found": (
        EXPECTED,
        FOUND + VIOLATED,
        False,
        "in 1 of 2 runs of the built-in server",
    ),
    "a planted bug was not expected": (PLANTED, FOUND, False, "1 run of the built-in server with the planted bug"),
    "one of two workers completed no run": (TWO_PLACES, [], "unknown", "no run completed on lab:5"),
    "a target completed no run": (TWO_SETTINGS, [], "unknown", "no run of target 'other'"),
}
"""The plan, what happened besides the canary and a passed run, the verdict, and some of its words."""

Says = Callable[[Any, list[Entries], str], str]


def forged(session: Controller, entries: list[Entries]) -> Totals:
    """A session in which this happened."""
    for what, about in [*BEGUN, *(entry for group in entries for entry in group)]:
        session.state.append(what, **about)
    session.state.close()
    write_report(session.folder)
    return session.state.totals


@pytest.fixture
def every_output_says(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Says:
    """Runs `onethrone campaign` on a plan, with forged entries.  Returns the sentence that every output has."""

    def says(valid: Any, entries: list[Entries], plan: str) -> str:
        monkeypatch.setattr(host_check, "check", lambda *_: None)
        monkeypatch.setattr(Controller, "run", lambda session: forged(session, entries))
        file = tmp_path / "nightly.toml"
        file.write_text(plan, encoding="utf-8")
        code, out, _ = command(capsys, "campaign", file, "--results", tmp_path)
        folder = (tmp_path / "latest").resolve()
        verdict = decide(load(file), read_totals(folder))
        assert (verdict.valid, VALID_BY_WORD[verdict.word], code) == (
            valid,
            valid,
            {True: 0, False: 1, "unknown": 2}[valid],
        )
        assert (out.splitlines()[0], out.splitlines()[-2].split()) == (
            verdict.result,
            ["Report", str(folder / "report.html")],
        )
        assert out.startswith(f"{HEADLINE_BY_WORD[verdict.word]}: ")
        messages = msgspec.json.decode((folder / "summary.json").read_bytes())
        assert (messages["valid"], messages["summary"], messages["inconclusive"]) == (
            valid,
            verdict.sentence,
            list(verdict.inconclusive),
        )
        assert messages["harness_failed"] == verdict.harness_failed
        assert_pages_show(folder, verdict.word, verdict.sentence, verdict.sentence)
        suites = ET.parse(folder / "junit.xml").getroot()
        result = {child.tag for child in next(suites.iter("testcase"))}
        assert result == ({"failure"} if valid is False else {"error"} if valid == "unknown" else set())
        assert (suites.get("failures") != "0", suites.get("errors") != "0") == (
            valid is False,
            bool(verdict.inconclusive),
        )
        again, out, _ = command(capsys, "campaign", file, "--results", tmp_path, "--json")
        printed = msgspec.json.decode(out)
        assert (again, printed["valid"], printed["summary"]) == (code, valid, verdict.sentence)
        return verdict.sentence

    return says


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("ending", ENDINGS)
def test_every_output_of_a_campaign_gives_the_same_verdict(ending: str, every_output_says: Says) -> None:
    entries, valid = ENDINGS[ending]
    every_output_says(valid, entries, ONE_PLACE)


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("ending", OF_PLANS)
def test_every_output_of_a_campaign_holds_it_to_its_plan(ending: str, every_output_says: Says) -> None:
    plan, entries, valid, words = OF_PLANS[ending]
    assert words in every_output_says(valid, [CANARY, PASSED, entries, over()], plan)


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("fail", [False, True])
def test_what_servers_report_is_shown_and_fails_a_campaign_only_if_its_plan_says_so(
    fail: bool, tmp_path: Path, every_output_says: Says
) -> None:
    plan = f"{ONE_PLACE}fail_on_reported_errors = {str(fail).lower()}"
    with_errors = counted(make_job(9), "passed", reported_errors=[COMPLAINT])
    sentence = every_output_says(not fail, [CANARY, PASSED, with_errors, over()], plan)
    assert "servers logged errors in 1 run" in sentence.lower()
    assert sentence.startswith("FAILED: the servers" if fail else "PASSED: no violations")
    page = (tmp_path / "latest" / "report.html").read_text(encoding="utf-8")
    assert "229 writes out of order" in page
    assert COMPLAINT.line in page
    cases = ET.parse(tmp_path / "latest" / "junit.xml").getroot().iter("testcase")
    assert [case.get("name") for case in cases if case.find("failure") is not None] == (
        ["the campaign passed", "onethrone", "h00009: plain, 3 servers, all, seed 9"] if fail else []
    )


def test_errors_of_an_aborted_run_are_told_apart_from_those_of_the_runs_that_count() -> None:
    passed, aborted = (
        CampaignRun(make_job(1), JobOutcome(verdict, reported_errors=[COMPLAINT])) for verdict in ("passed", "aborted")
    )
    assert by_system.describe_errors(RunList([passed])) == "The servers logged errors in 1 run."
    assert by_system.describe_errors(RunList([passed, aborted])).endswith("2 runs, including 1 that did not complete.")
