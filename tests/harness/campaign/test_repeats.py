"""A run that was lost is repeated; the repeat counts, and every output lists both."""

from __future__ import annotations

import contextlib
import gzip
import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from onethrone.checker import catalog
from onethrone.checker.conclusions.summary import LongestTimes
from onethrone.checker.history import encode
from onethrone.checker.verdict import check
from onethrone.harness.campaign import retention
from onethrone.harness.campaign.analysis.results import read as read_results
from onethrone.harness.campaign.analysis.totals import TIME_UP, Totals, read_totals
from onethrone.harness.campaign.analysis.verdict import decide
from onethrone.harness.campaign.control.recovery import recover
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.jobs import coverage
from onethrone.harness.campaign.jobs.downtime import DowntimeTotals
from onethrone.harness.campaign.jobs.launcher import JobLauncher
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.journal import Job, JobSpec, read_spec
from onethrone.harness.campaign.outputs import markdown, report, terminal
from onethrone.harness.campaign.planning.plan import Retention
from onethrone.harness.campaign.planning.time_limits import SessionClock
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.plan import written_schedule
from onethrone.harness.plan.schema import Plan
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.shared_histories import led
from tests.support.campaign_folders import PLAN_OF_ONE, fake_campaign, finish_run, first_run, make_job
from tests.support.paths import HISTORIES


def history(name: str = "good-run", **end: Any) -> str:
    """A recorded history, with these fields in its last op."""
    *ops, last = map(json.loads, (HISTORIES / f"{name}.jsonl").read_text().splitlines())
    return "".join(f"{json.dumps(op)}\n" for op in [*ops, last | {"value": last["value"] | end}])


def without_faults() -> str:
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.create(1, at=1.0)
    for at, phase in enumerate(("storm", "majority", "everyone"), 2):
        builder.phase(phase, at=at)
    builder.create(2, at=3.5)
    builder.create(3, at=4.5)
    for host in ("n1", "n2", "n3"):
        builder.read_all(host, [[1, 3]], at=5.0)
    builder.end(at=6.0)
    return b"".join(map(encode, builder.ops)).decode()


GOOD, VIOLATED = history(), history("bad-two-leaders-in-one-epoch", hindered={"n1": "its port is closed"})
BLOCKED = history(hindered={"n1": "its port is closed"})
TRUNCATED = "".join(GOOD.splitlines(keepends=True)[:-1])
_LAST = json.loads(GOOD.splitlines()[-1])
_EXIT = {"process": "n1", "f": "stopped", "value": {"pid": 7}}
_NO_SPACE = {"f": "out-of-space", "value": {"host": "n1", "free_bytes": 0}, "index": _LAST["index"] + 1}
SERVER_EXITED = f"{TRUNCATED}{json.dumps(_LAST | _EXIT)}\n"
EXITED_ON_FULL_DISK = f"{SERVER_EXITED}{json.dumps(_LAST | _NO_SPACE)}\n"


@pytest.fixture
def state(tmp_path: Path) -> Iterator[CampaignState]:
    """Of a campaign whose canary was found."""
    opened = CampaignState(fake_campaign(tmp_path / "nightly"), PLAN_OF_ONE, lambda _: None)
    opened.append("session")
    yield opened
    opened.close()


@pytest.mark.parametrize(("text", "counts"), [(history(complete=False), False), (VIOLATED, True)], ids=["", "violated"])
def test_an_aborted_run_keeps_its_outages_but_adds_no_coverage_unless_it_violated_a_guarantee(
    state: CampaignState, text: str, counts: bool
) -> None:
    finish_run(state, first_run(state), text, "aborted")
    total, covered = state.totals.overall, read_results(state.folder).totals.of("plain").coverage
    figures = (total.longest.leaderless_s, total.longest.boot_s, total.seconds, covered.verified(), covered.epochs)
    assert list(map(bool, figures)) == [True, True, counts, counts, counts]


def test_a_campaign_is_inconclusive_only_until_one_run_has_checked_a_failover(state: CampaignState) -> None:
    first, rest = GOOD.split("\n", 1)
    op = json.loads(first)
    op["value"] |= {"default_faults": True, "unjudged": ["convergence"]}
    finish_run(state, first_run(state), f"{json.dumps(op)}\n{rest}", "complete")
    (reason,) = decide(PLAN_OF_ONE, state.totals).inconclusive
    assert "--failover-deadline" in reason
    finish_run(state, first_run(state), GOOD, "complete")
    assert decide(PLAN_OF_ONE, state.totals).valid is True


def test_a_run_that_was_aborted_before_its_first_op_is_not_inconclusive(state: CampaignState) -> None:
    job = first_run(state)
    (run := state.folder / "runs" / job.id / job.id / "20261201T220000Z").mkdir(parents=True)
    (run / "history.jsonl").touch()
    assert finish_run(state, job, "", "aborted").word == "aborted"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "how", "printed", "repeats"),
    [
        (BLOCKED, "complete", {}, 1),
        (history(streams={}), "complete", {}, 1),
        (TRUNCATED, "failed", {}, 1),
        ("", "failed", {"error": "n1: gone"}, 1),
        (GOOD, "complete", {"stood_still_s": 65.0}, 1),
        (BLOCKED, "failed", {"system_failed": True}, 1),
        (history(complete=False), "failed", {"system_failed": True}, 0),
        (history(complete=False), "complete", {}, 0),
        (SERVER_EXITED, "failed", {}, 0),
        (EXITED_ON_FULL_DISK, "complete", {}, 1),
        (BLOCKED, "aborted", {}, 0),
        (VIOLATED, "complete", {}, 0),
        (GOOD, "complete", {}, 0),
    ],
    ids=lambda value: value if isinstance(value, str) and len(value) < 9 else "",
)
def test_a_run_is_repeated_only_if_the_system_is_not_to_blame(
    state: CampaignState, text: str, how: str, printed: dict[str, Any], repeats: int
) -> None:
    finish_run(state, first_run(state), text, how, **printed)
    assert sum(bool(each.job.repeats) for each in state.waiting) == repeats


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "valid", "word", "tag"),
    [(GOOD, True, "passed", None), (VIOLATED, False, "failed", "failure")],
    ids=["passed", "failed"],
)
def test_the_repeat_has_the_same_seed_and_counts_and_both_runs_are_listed(
    state: CampaignState, text: str, valid: object, word: str, tag: str | None
) -> None:
    first = first_run(state)
    finish_run(state, first, BLOCKED)
    assert decide(state.plan, state.totals).valid == "unknown"
    report.write(state.folder)  # an early report, whose sums the last one goes on from
    repeat = state.waiting.pop().job
    assert msgspec.structs.replace(repeat, id=first.id, repeats="", attempt=1) == first
    finish_run(state, repeat, text)
    assert not any(each.job.is_run for each in state.waiting), "there is no second repeat"

    report.write(state.folder)
    summary = json.loads((state.folder / "summary.json").read_bytes())
    assert (summary["valid"], summary["runs"]["runs"], summary["runs"][word]) == (valid, 1, 1)
    assert [(each["id"], each["by"], each["result"]) for each in summary["repeats"]] == [(first.id, repeat.id, word)]
    assert first.id not in [each["id"] for each in summary["inconclusive_runs"]]
    cases = ET.parse(state.folder / "junit.xml").findall("testsuite[@name='hosts']/testcase")
    assert [next((child.tag for child in case), None) for case in cases] == ["skipped", tag]
    assert f"rerun of {first.id}" in (state.folder / "report.html").read_text()
    assert f"rerun as {repeat.id}: {word}" in markdown.markdown(read_results(state.folder))


@pytest.mark.parametrize(("last", "valid"), [(GOOD, True), (BLOCKED, "unknown")], ids=["passed", "inconclusive"])
def test_a_seed_gets_three_attempts_and_only_the_last_counts(state: CampaignState, last: str, valid: object) -> None:
    finish_run(state, first_run(state), BLOCKED)
    finish_run(state, state.waiting.pop().job, BLOCKED)
    finish_run(state, state.waiting.pop().job, last)
    assert (state.waiting, state.totals.overall.runs, decide(state.plan, state.totals).valid) == ([], 1, valid)
    assert ("its port is closed" in decide(state.plan, state.totals).summary.headline) == (valid is not True)


@pytest.mark.slow
@pytest.mark.parametrize(("how", "printed"), [("failed", {}), ("complete", {"stood_still_s": 65.0})])
@pytest.mark.parametrize(("text", "valid"), [(GOOD, "unknown"), (VIOLATED, False)], ids=["", "violated"])
def test_the_violation_and_the_outages_of_a_disturbed_run_count_and_its_coverage_does_not(
    state: CampaignState, how: str, printed: dict[str, Any], text: str, valid: object
) -> None:
    finish_run(state, first_run(state), text, how, **printed)
    total, covered = state.totals.overall, read_results(state.folder).totals.of("plain").coverage
    assert (bool(total.longest.boot_s), covered.verified(), covered.epochs) == (True, 0, 0)
    assert decide(state.plan, state.totals).valid == valid


@pytest.mark.slow
@pytest.mark.parametrize(
    ("at_once", "others", "valid"),
    [((1, 1), 0, True), ((1, 1, 1), 8, "unknown"), ((1, 1, 1), 9, True), ((4,), 0, True)],
)
def test_many_lost_runs_make_the_campaign_inconclusive_unless_one_accident_lost_them(
    state: CampaignState, at_once: tuple[int, ...], others: int, valid: object
) -> None:
    for count in at_once:
        jobs = [first_run(state) for _ in range(count)]
        for job in jobs:
            state.append("begin", id=job.id)
        for job in jobs:
            finish_run(state, job, "", "failed")
    for job in [*(repeat.job for repeat in state.waiting), *(first_run(state) for _ in range(others))]:
        state.count(job, JobOutcome("passed"))
    verdict = decide(state.plan, read_totals(state.folder))
    assert (verdict.valid, "it ended early" in verdict.summary.headline) == (valid, valid is not True)


@pytest.mark.slow
@pytest.mark.parametrize(("attempts", "why", "inconclusive"), [(1, TIME_UP, 0), (2, TIME_UP, 1), (1, "interrupted", 1)])
def test_a_discarded_run_counts_as_nothing_only_if_the_time_was_up_before_its_first_rerun(
    state: CampaignState, attempts: int, why: str, inconclusive: int
) -> None:
    finish_run(state, first_run(state), GOOD)
    finish_run(state, first_run(state), BLOCKED)
    if attempts == 2:
        finish_run(state, state.waiting.pop().job, BLOCKED)
    state.append("over", why=why)
    assert (state.totals.overall.inconclusive, state.totals.lost.causes.total()) == (inconclusive, attempts)
    assert (decide(state.plan, state.totals).valid is True) == (inconclusive == 0)


def test_an_aborted_run_is_the_next_to_run_once_and_takes_no_turn(state: CampaignState) -> None:
    first = first_run(state)
    finish_run(state, first, history(complete=False), "aborted")
    assigned = dict(read_totals(state.folder).assigned)
    again = first_run(state)
    assert msgspec.structs.replace(again, id=first.id, replaces="") == first
    assert read_totals(state.folder).assigned == assigned
    assert first_run(state).seed != first.seed


@pytest.mark.slow
@pytest.mark.parametrize("killed", ["before it was planned", "before it began", "while it ran"])
def test_a_resumed_campaign_makes_the_repeat_while_it_has_time(
    tmp_path: Path, killed: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = CampaignState(fake_campaign(tmp_path / "nightly"), PLAN_OF_ONE, lambda _: None)
    first = first_run(state)
    if killed == "before it was planned":
        monkeypatch.setattr(state, "plan_repeats", lambda: None)
    finish_run(state, first, BLOCKED)
    if killed == "while it ran":
        finish_run(state, state.waiting.pop().job, GOOD, "aborted")
    state.close()

    controller = Controller(state.folder, PLAN_OF_ONE, SessionClock(60.0), lambda _: None)
    try:
        recover(controller._session)
        (repeat,) = controller.state.waiting
        assert (repeat.job.repeats, repeat.job.seed) == (first.id, first.seed)
        assert controller._dispatcher._is_ready(repeat, controller._session.workers[0], 1.0)
        controller._session.halt(TIME_UP)
        assert not controller._dispatcher._is_ready(repeat, controller._session.workers[0], 1.0)
    finally:
        controller.state.close()


def starved_after_the_third_fault() -> str:
    """A history in which an election after f3 may have missed its deadline, while the servers waited for a CPU."""
    builder = led()
    for number in (1, 2, 3, 4):
        begin_s = 20.0 if number == 4 else 2 + number / 5
        builder.fault(f"f{number}", "partition", partition("n1", "n2 n3"), begin=begin_s, end=begin_s + 0.1)
    for host in builder.hosts:
        builder.state(host, at=3)
    builder.elect("n3", epoch=2, at=6.5)
    builder.wait_for_cpu("n1 n2 n3", 0, 10)
    builder.end(30.0)
    return b"".join(map(encode, builder.ops)).decode()


def finish_starved_run(state: CampaignState) -> Job:
    """Counts a run that was discarded after an outage of 3.6 s, and saves its schedule of four faults."""
    outcome = finish_run(state, job := first_run(state), starved_after_the_third_fault())
    assert (outcome.verdict, outcome.starved) == ("discarded", True)
    faults = [{"id": f"f{n}", "type": "pause", "targets": "leader", "at_s": 100 * n, "for_s": 50} for n in range(1, 5)]
    recorded = written_schedule.complete({"faults": faults}, servers=3, seed=1)
    recorded.save(state.folder / outcome.folder / "schedule.json")
    return job


def test_a_run_whose_servers_spin_is_repeated_without_blaming_the_machine(state: CampaignState) -> None:
    recorded = Path(__file__).parents[2] / "checker/recorded/livelock-on-an-unknown-machine.jsonl.gz"
    outcome = finish_run(state, first_run(state), gzip.decompress(recorded.read_bytes()).decode())
    assert (outcome.verdict, outcome.starved, len(state.waiting)) == ("discarded", True, 1)
    state.append("over", why=TIME_UP)
    assert "the servers were spinning" in decide(state.plan, state.totals).sentence
    assert list(state.totals.lost.causes) == ["the servers used up the CPU themselves, as in a busy loop"]


def start_rerun(state: CampaignState, left_s: float) -> tuple[str, JobSpec]:
    """Returns the faults that a controller with this much time left gives to the waiting rerun, and its `job.json`."""
    copy = shutil.copytree(state.folder, state.folder.with_name("resumed"))
    started: list[Plan] = []
    controller = Controller(copy, PLAN_OF_ONE, SessionClock(left_s), lambda _: None)
    with contextlib.closing(controller.state), pytest.MonkeyPatch.context() as patch:
        patch.setattr(JobLauncher, "run", lambda _, folder, run, *__, **___: started.append(run))
        (rerun,) = controller.state.totals.pending.values()
        (folder := copy / "runs" / rerun.job.id).mkdir()
        controller._supervisor._processes.start(controller._session.workers[0], rerun.job, folder)
    schedule = written_schedule.load(Path(str(started[0].nemesis.schedule)))
    return " ".join(fault.id for fault in schedule.faults), read_spec(folder)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("left_s", "kept", "valid"), [(3600, "f1 f2 f3 f4", True), (260, "f1 f2 f3", True), (160, "f2 f3", "unknown")]
)
def test_a_rerun_clears_an_outage_only_if_it_had_time_for_all_the_faults_before_it(
    state: CampaignState, left_s: float, kept: str, valid: object
) -> None:
    finish_run(state, first_run(state), GOOD)
    finish_starved_run(state)
    faults, spec = start_rerun(state, left_s)
    finish_run(state, state.waiting.pop().job, GOOD, spec=spec)
    state.append("over", why=TIME_UP)
    assert (faults, decide(state.plan, state.totals).valid) == (kept, valid)


def test_the_faults_before_an_outage_are_replayed_even_if_the_first_rerun_was_lost(state: CampaignState) -> None:
    first = finish_starved_run(state)
    finish_run(state, state.waiting.pop().job, "", "failed")
    assert retention.next_to_remove(state.totals, Retention(failing=0)) != first.id
    assert start_rerun(state, 260)[0] == "f1 f2 f3"
    finish_run(state, last := state.waiting.pop().job, GOOD)
    assert f"(rerun as {last.id}: passed)" in decide(state.plan, state.totals).sentence


@pytest.mark.slow
@pytest.mark.parametrize(("is_rerun", "valid"), [(True, True), (False, "unknown")])
def test_every_output_names_the_outage_of_a_discarded_run(state: CampaignState, is_rerun: bool, valid: object) -> None:
    finish_run(state, first_run(state), GOOD)
    starved = finish_starved_run(state)
    if is_rerun:
        finish_run(state, state.waiting.pop().job, GOOD)
    state.append("over", why=TIME_UP)

    report.write(state.folder)
    results, summary = read_results(state.folder), json.loads((state.folder / "summary.json").read_bytes())
    junit = ET.parse(state.folder / "junit.xml").findall("testsuite[@name='verdict']/testcase")[0]
    assert (summary["valid"], junit.find("error") is None) == (valid, is_rerun)
    assert round(summary["by_system"][0]["longest"]["leaderless_s"], 2) == 3.55
    printed = " ".join(terminal.result(results).split())
    assert "up to 3.6 s without a leader (in a discarded run)" in printed
    page, xml = (state.folder / "report.html").read_text(), ET.tostring(junit, "unicode")
    named = f"{starved.id} (seed {starved.seed}) may have violated convergence, with up to 3.6 s without a leader"
    for output in (printed, page, summary["summary"], xml, markdown.markdown(results).replace("\\", "")):
        assert named in output


def test_the_warnings_of_a_discarded_run_outlast_a_rerun_without_any(state: CampaignState) -> None:
    first, rest = history("bad-acknowledged-value-lost", hindered={"n1": "its port is closed"}).split("\n", 1)
    op = json.loads(first)
    op["value"] |= {"unjudged": [name for name in catalog.guarantees() if name != "convergence"]}
    assert finish_run(state, first_run(state), f"{json.dumps(op)}\n{rest}").verdict == "discarded"
    finish_run(state, state.waiting.pop().job, GOOD)
    verdict = decide(state.plan, state.totals)
    rates = {warning.code: str(warning.rate) for warning in verdict.warnings}
    assert (verdict.word, rates["lost-write"]) == ("warnings", "1 of 2 runs")


@st.composite
def outcomes(draw: st.DrawFn) -> JobOutcome:
    """The outcome of a run that counts: passed, or inconclusive because it may have missed a deadline."""
    leaderless_s, without_write_s, downtime_s = (draw(st.integers(0, 60)) for _ in range(3))
    outcome = JobOutcome("passed", longest=LongestTimes(leaderless_s, None, without_write_s))
    if draw(st.booleans()):
        outcome.verdict = "inconclusive"
    if lost := draw(st.integers(0, 3)):
        outcome.warnings = {"lost-write": WarningCount(1, f"Lost {lost}.", "", (lost,), lost, 10)}
    outcome.downtimes = {"api": DowntimeTotals(1, 0, downtime_s, 1, lost)}
    return outcome


def figures(runs: list[tuple[Job, JobOutcome]]) -> tuple[object, list[float]]:
    """Returns the verdict of a campaign whose time was up after these runs, and figures for which more is worse."""
    totals = Totals()
    for job, outcome in [(make_job(0, canary=True), JobOutcome("failed")), *runs]:
        totals.feed({"at": 1, "what": "plan", "job": msgspec.to_builtins(job)})
        totals.feed({"at": 1, "what": "count", "id": job.id, "outcome": msgspec.to_builtins(outcome)})
    totals.feed({"at": 1, "what": "over", "why": TIME_UP})
    verdict = decide(PLAN_OF_ONE, totals)
    (counts,) = (system.counts for system in verdict.systems)
    api = counts.downtimes.get("api", DowntimeTotals())
    found = [counts.longest.leaderless_s or 0, counts.longest.without_write_s or 0, api.downtime_s, api.lost]
    for warning in verdict.warnings:
        found += [warning.rate.failed / warning.rate.runs, warning.counted.lost, *warning.counted.extent]
    return verdict.valid, found


@pytest.mark.slow
@given(others=st.lists(outcomes(), max_size=3), chosen=outcomes(), rerun=st.none() | outcomes())
def test_discarding_a_run_never_improves_the_figures_and_only_a_rerun_improves_the_verdict(
    others: list[JobOutcome], chosen: JobOutcome, rerun: JobOutcome | None
) -> None:
    runs = [(make_job(number), outcome) for number, outcome in enumerate(others, 3)]
    if rerun:
        runs.append((make_job(2, repeats=make_job(1).id, attempt=2), rerun))
    discarded = msgspec.structs.replace(chosen, verdict="discarded", error="the hosts were overloaded")
    if chosen.verdict == "inconclusive":
        discarded.possibly_violated = ["convergence"]

    valid_if_kept, if_kept = figures([(make_job(1), chosen), *runs])
    valid, if_discarded = figures([(make_job(1), discarded), *runs])

    assert all(after >= before for before, after in zip(if_kept, if_discarded, strict=True))
    if rerun is None and valid_if_kept is not True:
        assert valid is not True
    if rerun and all(outcome.verdict == "passed" for outcome in (rerun, *others)):
        assert valid is True


@st.composite
def histories(draw: st.DrawFn) -> str:
    """A history with one outage near the deadline of 3.2 s, perhaps on a busy machine, and perhaps a lost write."""
    builder = led(unjudged=["durability"])
    builder.create(1, at=1.0)
    builder.create(2, at=1.5)
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=2, end=2.1)
    for host in builder.hosts:
        builder.state(host, at=3)
    builder.elect("n3", epoch=2, at=3 + draw(st.sampled_from([3.5, 1, 4])))
    if not draw(st.booleans()):
        builder.wait_for_cpu("n1 n2 n3", 0, 10)
    last = draw(st.integers(1, 2))
    for host in builder.hosts:
        builder.read_all(host, [[1, last]], at=11)
    builder.end(12.0)
    return b"".join(map(encode, builder.ops)).decode()


@pytest.mark.slow
@pytest.mark.parametrize(("how", "stood_still_s"), [("complete", 0), ("complete", 65), ("failed", 0), ("aborted", 0)])
@settings(max_examples=6, deadline=None)
@given(text=histories())
def test_a_campaign_shows_what_a_check_of_the_history_shows_however_the_run_ended(
    tmp_path_factory: pytest.TempPathFactory, how: str, stood_still_s: float, text: str
) -> None:
    folder = fake_campaign(tmp_path_factory.mktemp("ended") / "nightly")
    with contextlib.closing(CampaignState(folder, PLAN_OF_ONE, lambda _: None)) as state:
        state.append("session")
        state.count(first_run(state), JobOutcome("passed"))
        outcome = finish_run(state, first_run(state), text, how, stood_still_s=stood_still_s)
        state.append("over", why=TIME_UP)
    alone, total = check(folder / outcome.folder), state.totals.overall

    assert total.longest == alone.longest
    assert total.warnings.keys() == {warning.code for warning in alone.warnings}
    if (alone.longest.leaderless_s or 0) > 3.2:
        assert decide(PLAN_OF_ONE, state.totals).valid is not True


def test_the_summary_names_a_write_outage_of_a_discarded_run(state: CampaignState) -> None:
    outcome = JobOutcome("discarded", longest=LongestTimes(1, None, 20), possibly_violated=["availability"])
    state.count(first_run(state), outcome)
    state.count(state.waiting.pop().job, JobOutcome("passed"))
    assert "20.0 s without an acknowledged write" in (decide(state.plan, state.totals).discarded or "")


def test_a_rerun_that_ran_out_of_time_does_not_replace_the_discarded_run(state: CampaignState) -> None:
    out_of_time = history(stopped_early={"time": 1, "code": "out-of-time"})
    assert finish_run(state, first_run(state), out_of_time).word == "passed"
    finish_run(state, first_run(state), BLOCKED)
    assert finish_run(state, state.waiting.pop().job, out_of_time).word == "aborted"


@pytest.mark.parametrize(
    ("is_shortened", "has_faults", "word"),
    [(True, False, "aborted"), (False, False, "inconclusive"), (True, True, "passed")],
)
def test_a_shortened_run_that_tested_nothing_counts_as_nothing(
    state: CampaignState, is_shortened: bool, has_faults: bool, word: str
) -> None:
    text = GOOD if has_faults else without_faults()
    assert finish_run(state, first_run(state), text, is_shortened=is_shortened).word == word


def test_a_run_that_the_campaign_had_no_time_to_check_makes_it_inconclusive(state: CampaignState) -> None:
    finish_run(state, first_run(state), GOOD)
    job = first_run(state)
    state.append("over", why=TIME_UP)
    assert decide(state.plan, state.totals).valid is True
    state.append("end", id=job.id, code=-9, why="interrupted")
    assert job.id in decide(state.plan, state.totals).inconclusive[0]


def test_coverage_that_cannot_be_counted_does_not_cost_the_verdict(
    state: CampaignState, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coverage, "read_history", lambda _: 1 / 0)
    result = finish_run(state, first_run(state), VIOLATED)
    assert result.verdict == "failed"


def test_the_campaign_report_says_that_a_power_cut_kept_unsynced_data(state: CampaignState) -> None:
    finish_run(state, first_run(state), GOOD)
    finish_run(state, first_run(state), GOOD.replace('"evidence": {', '"evidence": {"n9": {"unmodeled": "io_uring"}, '))
    assert "In 1 run, unsynced data may have survived" in read_totals(state.folder).overall.remarks
