"""What a campaign does with the findings of fast runs that do not count by themselves."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from onethrone.checker.history import encode
from onethrone.harness.campaign.analysis.results import read as read_results
from onethrone.harness.campaign.analysis.totals import TIME_UP, read_totals
from onethrone.harness.campaign.analysis.verdict import decide
from onethrone.harness.campaign.jobs.fast_findings import Confirmations, Suspected
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.outputs import report, terminal
from onethrone.harness.campaign.planning import confirmation
from onethrone.harness.campaign.planning.plan import Target
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.plan import written_schedule
from tests.checker.history_builder import HistoryBuilder
from tests.checker.lease_builder import handover
from tests.checker.shared_histories import FAST_LEASE, outage
from tests.support.campaign_folders import (
    PLAN_OF_ONE,
    counted_campaign,
    failing,
    fake_campaign,
    finish_run,
    first_run,
    make_job,
)

PLAN = replace(PLAN_OF_ONE, targets=(Target("fast", speedup=4, fast_variant_of="plain"), Target()))
OVERLAP, CLEAN = handover(stops_at=25), handover()
FAST_OVERLAP, FAST_CLEAN = handover(stops_at=25, run=FAST_LEASE), handover(run=FAST_LEASE)


@pytest.fixture
def state(tmp_path: Path) -> Iterator[CampaignState]:
    opened = CampaignState(fake_campaign(tmp_path / "nightly", plan=PLAN), PLAN, lambda _: None)
    yield opened
    opened.close()


def text(builder: HistoryBuilder) -> str:
    return b"".join(map(encode, builder.ops)).decode()


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    ("again", "valid", "sentence"),
    [(OVERLAP, False, "also reproduced"), (CLEAN, True, "not reproduced in 1 rerun")],
    ids=["comes back", "does not"],
)
def test_an_overlap_counts_only_if_it_comes_back_at_the_users_own_settings(
    state: CampaignState, again: HistoryBuilder, valid: bool, sentence: str
) -> None:
    fast = first_run(state)
    assert finish_run(state, fast, text(FAST_OVERLAP)).word == "unconfirmed"
    assert any(fast.id in reason for reason in decide(PLAN, state.totals).inconclusive)
    assert "passed" not in {system.word for system in decide(PLAN, state.totals).systems}
    aborted = state.waiting.pop().job
    finish_run(state, aborted, "", "aborted")
    repeat = state.waiting.pop().job
    assert (repeat.target, repeat.confirms, repeat.seed, state.totals.aborted) == ("plain", fast.id, fast.seed, {})
    finish_run(state, repeat, text(again))
    assert not any(each.job.is_run for each in state.waiting)
    assert not read_totals(state.folder).confirmations.open

    report.write(state.folder)
    summary = json.loads((state.folder / "summary.json").read_bytes())
    of_fast = next(system for system in summary["by_system"] if system["target"] == "fast")
    assert (summary["valid"], of_fast["suspected"]["codes"]) == (valid, ["overlap"])
    assert (of_fast["failed"], of_fast.get("unconfirmed", 0)) == ((0, 1) if valid else (1, 0))
    assert of_fast["verdict"] == ("passed" if valid else "failed")
    assert ("o violations were found" in summary["summary"]) == valid
    assert sentence in (state.folder / "report.html").read_text()


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "cut_short", "word", "valid"),
    [
        ("aborted", FAST_OVERLAP, "unconfirmed", "unknown"),
        ("aborted", FAST_CLEAN, "aborted", True),
        ("failed", FAST_OVERLAP, "unconfirmed", "unknown"),
        ("failed", FAST_CLEAN, "discarded", True),
    ],
)
def test_a_campaign_does_not_pass_if_its_last_run_was_cut_short_after_an_overlap(
    state: CampaignState, how: str, cut_short: HistoryBuilder, word: str, valid: object
) -> None:
    for builder in (FAST_CLEAN, CLEAN):
        finish_run(state, first_run(state), text(builder))
    without_end = "".join(text(cut_short).splitlines(keepends=True)[:-1])
    assert finish_run(state, first_run(state), without_end, how).word == word
    assert sum(bool(each.job.confirms) for each in state.waiting) == (word == "unconfirmed")
    state.append("over", why=TIME_UP)
    verdict = decide(PLAN, state.totals)
    assert (verdict.valid, all(system.word == "passed" for system in verdict.systems)) == (valid, valid is True)


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("is_confirmation", [True, False], ids=["in the confirmation", "in another run"])
def test_every_run_with_a_violation_counts_as_failed_once_it_occurred_with_normal_timeouts(
    state: CampaignState, is_confirmation: bool
) -> None:
    finish_run(state, first_run(state), text(FAST_OVERLAP))
    normal = first_run(state)
    finish_run(state, state.waiting.pop().job if is_confirmation else normal, text(OVERLAP))
    assert any(each.job.group for each in state.waiting), "the failure is followed up"
    for number, builder in enumerate((FAST_OVERLAP, FAST_CLEAN), 10):
        state.append("plan", job=to_builtins(job := replace(make_job(number), target="fast")))
        finish_run(state, job, text(builder))

    report.write(state.folder)
    summary = json.loads((state.folder / "summary.json").read_bytes())
    (failure,) = summary["failures"]
    assert (summary["total"]["failed"], failure["runs"], summary["groups"][0]["runs"]) == (3, 3, 3)
    assert [(rate["failed"], rate["runs"]) for rate in failure["rates"]] == [(1, 1), (2, 3)]
    junit = (state.folder / "junit.xml").read_text()
    assert len(ET.fromstring(junit).findall("testsuite[@name='hosts']/testcase/failure")) == 3
    for output in (terminal.result(read_results(state.folder)), (state.folder / "report.html").read_text(), junit):
        assert "in 3 of 4 runs" in output


@pytest.mark.needs_plugins
def test_a_run_counts_only_for_the_violations_that_it_had_and_that_were_reproduced(tmp_path: Path) -> None:
    runs = [("fast", JobOutcome("unconfirmed", suspected=Suspected(1, (code,)))) for code in ("overlap", "custom:x")]
    runs.append(("plain", failing("worked-after-expiry", "overlap")))
    results = read_results(counted_campaign(tmp_path / "nightly", PLAN.targets, *runs[:1]))
    assert results.total.failed == 0
    with closing(CampaignState(results.folder, PLAN, lambda _: None)) as state:
        for number, (target, outcome) in enumerate(runs[1:], 10):
            state.append("plan", job=to_builtins(job := replace(make_job(number), target=target)))
            state.count(job, outcome)
        (failure,) = decide(PLAN, state.totals).failures
        assert (state.totals.overall.failed, state.totals.overall.unconfirmed) == (2, 1)
    rates = {impact.code: [rate.failed for rate in impact.rates] for impact in failure.impact}
    assert rates == {"overlap": [1, 1], "worked-after-expiry": [1, 0]}


@pytest.mark.needs_plugins
@pytest.mark.parametrize("how", ["aborted", "failed"])
def test_a_rerun_that_was_cut_short_after_an_overlap_does_not_replace_the_discarded_run(
    state: CampaignState, how: str
) -> None:
    finish_run(state, first_run(state), "", "failed")
    without_end = "".join(text(FAST_OVERLAP).splitlines(keepends=True)[:-1])
    finish_run(state, state.waiting.pop().job, without_end, how)
    assert [(bool(each.job.repeats), bool(each.job.confirms)) for each in state.waiting] == [
        (True, False),
        (False, True),
    ]


@pytest.mark.needs_plugins
@pytest.mark.parametrize(("again", "word", "is_open"), [(OVERLAP, "failed", False), (CLEAN, "aborted", True)])
def test_a_shortened_confirmation_can_confirm_an_overlap_but_not_clear_it(
    state: CampaignState, again: HistoryBuilder, word: str, is_open: bool
) -> None:
    assert finish_run(state, first_run(state), text(FAST_OVERLAP)).last_suspect_fault
    assert finish_run(state, state.waiting.pop().job, text(again), is_shortened=True).word == word
    assert bool(state.totals.confirmations.open) == is_open


@pytest.mark.parametrize(
    ("last_fault", "available_s", "kept"),
    [
        ("f3", 900, "f1 f2 f3 f4"),
        ("f3", 200, "f1 f2 f3"),
        ("f3", 130, "f2 f3"),
        ("f3", 1, "f3"),
        ("", 1, "f1 f2 f3 f4"),
    ],
)
def test_a_confirmation_without_enough_time_repeats_the_last_faults_before_the_violation(
    last_fault: str, available_s: float, kept: str
) -> None:
    faults = [{"id": f"f{n}", "type": "pause", "targets": "leader", "at_s": 100 * n, "for_s": 50} for n in range(1, 5)]
    schedule = confirmation.shortened(
        written_schedule.complete({"faults": faults}, servers=3, seed=1), last_fault, available_s, 0.0
    )
    assert [fault.id for fault in schedule.faults] == kept.split()


def test_a_shortened_rerun_leaves_time_for_the_recorded_waits_and_for_the_outage() -> None:
    faults = [{"id": f"f{n}", "type": "pause", "targets": "leader", "at_s": 10 * n, "for_s": 2} for n in range(1, 5)]
    whole = written_schedule.complete({"faults": faults}, servers=3, seed=1)
    whole = replace(whole, waited_s={"f2.start": 40.0, "f3.start": 5.0, "f4.start": 60.0})
    schedule = confirmation.shortened(whole, "f3", 90, 0.0)
    assert [fault.id for fault in schedule.faults] == ["f2", "f3"]
    assert schedule.expected_s == schedule.duration_s + 65


def test_a_wait_that_missed_only_a_fast_deadline_is_listed_and_not_repeated(state: CampaignState) -> None:
    for elected_s in (5, 8, 2):
        assert finish_run(state, replace(first_run(state), target="fast"), text(outage(elected_s))).word == "passed"
    misses = state.totals.overall.misses
    assert (misses.runs, round(misses.longest_s), state.waiting) == (2, 8, [])
    assert misses.folder in state.totals.overall.remarks


@pytest.mark.parametrize(("comes_back_at", "repeated"), [(0, [1, 2, 4, 8, 16, 32, 64]), (1, [1]), (4, [1, 2, 4])])
def test_ever_fewer_runs_are_repeated_and_none_once_it_came_back(comes_back_at: int, repeated: list[int]) -> None:
    confirmations, seen = Confirmations(), []
    for number in range(1, 100):
        confirmations.note(Job(f"h{number}", "hosts", "lab:3", "fast"), Suspected(1, ("overlap",)))
        for name in list(confirmations.open):
            seen.append(number)
            confirmations.settle(name, ["overlap" if number == comes_back_at else "failover-timeout"])
    assert seen == repeated


def test_each_target_has_one_repeat_of_a_type_at_a_time() -> None:
    confirmations = Confirmations()
    for number, target in enumerate("aabab"):
        confirmations.note(Job(f"h{number}", "hosts", "lab:3", target), Suspected(1, ("overlap",)))
    assert list(confirmations.open) == ["h0", "h2"]


def test_a_type_of_violation_is_repeated_although_another_is_being_repeated() -> None:
    confirmations = Confirmations()
    for number, code in enumerate(("overlap", "worked-after-expiry")):
        confirmations.note(Job(f"h{number}", "hosts", "lab:3", "fast"), Suspected(1, (code,)))
    assert list(confirmations.open) == ["h0", "h1"]


@pytest.mark.needs_plugins
def test_a_repeat_that_showed_nothing_does_not_acquit(state: CampaignState) -> None:
    finish_run(state, first_run(state), text(FAST_OVERLAP))
    assert finish_run(state, state.waiting.pop().job, "", "failed", system_failed=True).word == "inconclusive"
    assert not state.waiting
    assert "still pending" in state.totals.overall.remarks


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("fast_variant_of", "expect"), [("left-out", "passed"), (None, "passed"), ("left-out", "violation")]
)
def test_a_repeat_is_no_fast_run_even_if_the_plan_has_no_other(
    tmp_path: Path, fast_variant_of: str | None, expect: str
) -> None:
    fast = Target("fast", speedup=4, fast_variant_of=fast_variant_of, expect=expect)
    folder = counted_campaign(tmp_path / "nightly", (fast,))
    plan = replace(PLAN, targets=(fast,))
    with closing(CampaignState(folder, plan, lambda _: None)) as state:
        state.append("plan", job=to_builtins(job := replace(make_job(1), target="fast")))
        state.append("plan", job=to_builtins(self_test := make_job(9, canary=True)))
        state.count(self_test, JobOutcome("failed"))
        finish_run(state, job, text(FAST_OVERLAP))
        finish_run(state, state.waiting.pop().job, text(OVERLAP))
        verdict = decide(plan, state.totals)
    reasons = [gap.why for gap in read_results(folder).gaps]
    assert "except in the reruns that checked a violation" in reasons
    assert [failure.rate for failure in verdict.failures] == [
        "1 of 1 run with normal timeouts and 1 of 1 run with shortened timeouts"
    ]
    assert (verdict.valid, verdict.inconclusive) == (expect == "violation", ())
    report.write(folder)
    page = (folder / "report.html").read_text()
    assert ("also reproduced" in page, "0 of 1" in page, "still pending" in page) == (True, False, False)
