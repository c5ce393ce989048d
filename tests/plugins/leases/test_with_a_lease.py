"""Failover, shrinking, bisection, campaigns and known bugs, on scripted histories of candidates."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from onethrone.checker.verdict import Verdict, check
from onethrone.harness import UsageError
from onethrone.harness.campaign.analysis.results import read as read_results
from onethrone.harness.campaign.analysis.totals import read_totals
from onethrone.harness.campaign.analysis.verdict import decide
from onethrone.harness.campaign.jobs import coverage, warning_counts
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.journal import CampaignJournal, Job
from onethrone.harness.campaign.outputs import report as campaign_report
from onethrone.harness.campaign.outputs import terminal
from onethrone.harness.campaign.outputs.markdown import markdown
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.plan.file import copy_system
from onethrone.harness.plan.schema import HostsPlan, Plan
from onethrone.harness.report.next_steps import known_finding, next_steps
from onethrone.harness.reproduce.shrink_on_hosts.runner import violated_alike
from onethrone.harness.reproduce.shrink_on_hosts.suspects import condensed
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.runs.series.record import RunRecord, outcome_of
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from onethrone.plugins.failover_times import measurement, metrics, report
from onethrone.plugins.failover_times.command import _new_plan, _with_defaults
from onethrone.plugins.failover_times.rounds import Round, read_rounds
from onethrone.plugins.failover_times.schedules import run_of
from onethrone.plugins.leases.campaign_counting import LeaseCounting
from onethrone.plugins.leases.checker.run_part import LeaseTerms
from tests.checker.history_builder import HistoryBuilder, partition
from tests.journeys.command import onethrone
from tests.support.failover_results import measured

LEASE = LeaseTerms("zookeeper", duration_s=4, failover_deadline_s=10, grace_s=4)
END_S = 40.0


class Run(HistoryBuilder):
    """The lock service n1, and three candidates."""

    def __init__(self, store: str = "zookeeper", **run: Any) -> None:
        ensemble = {f"n{sid}": {"sid": sid, "role": "candidate" if sid > 1 else "participant"} for sid in range(1, 5)}
        super().__init__(4, ensemble=ensemble, lease=msgspec.to_builtins(LEASE) | {"store": store}, **run)
        self.entries = [entry for entry in self.entries if entry[2].f != "state"]
        self.lead("n1", epoch=1, at=0.5)

    def works(self, host: str, since: float, until: float = END_S, **token: int) -> Run:
        for step in range(round((until - since) * 2) + 1):
            self.add(host, "info", "act", {"window_ns": 500_000_000 if step else 0, **token}, at=since + step / 2)
        return self

    def isolates(self, host: str, since: float, until: float, fault_type: str = "partition") -> Run:
        effects = partition(host, " ".join(other for other in self.hosts if other != host))
        fields = {"targets": [host], "reason": "working", "grudge": effects[0]["drops"]}
        self.fault(f"f{since:g}", fault_type, effects, since, until, **fields)
        return self

    def checked(self, folder: Path) -> Verdict:
        for phase, at in (("majority", END_S - 2), ("everyone", END_S - 1), ("end", END_S)):
            self.phase(phase, at)
        self.end(END_S + 1)
        return check(self.write(folder / "history.jsonl"))

    def rounds(self, folder: Path) -> list[Round]:
        self.checked(folder)
        return [round_ for rounds in read_rounds(folder).by_fault.values() for round_ in rounds]


def taken_over(last_work: float, at: float = 10.0, fault_type: str = "partition", **run: Any) -> Run:
    """n2 is isolated from 5 to 20 s, and n3 takes over."""
    return Run(**run).works("n2", 1, last_work).isolates("n2", 5, 20, fault_type).works("n3", at)


def paused() -> Run:
    """n2 works for a second, with a fencing token, after a pause that cost it the lease."""
    run = Run().works("n2", 1, 5, token=1).works("n3", 10, token=2).works("n2", 15.5, 16.5, token=1)
    run.fault("f1", "pause", [{"paused": ["n2"]}], 5.1, 15, targets=["n2"])
    return run


# ---- failover --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("last_work", "overlap_s"), [(7, 0), (20, 9.5)])
def test_a_round_has_the_time_until_another_works_and_the_overlap(
    tmp_path: Path, last_work: float, overlap_s: float
) -> None:
    (round_,) = taken_over(last_work).rounds(tmp_path)
    assert (round_.outcome, round_.lease_failover_ms, round_.overlap_ms) == ("led", 5000, 1000 * overlap_s)
    assert round_.change
    assert (round_.change.old_leader, round_.change.new_leader, round_.change.cause) == ("n2", "n3", "isolated")


def test_an_overlap_that_is_only_a_limit_is_measured_too(tmp_path: Path) -> None:
    (round_,) = paused().rounds(tmp_path)
    assert round_.overlap_ms


def test_a_round_fails_if_nobody_works_for_longer_than_the_deadline(tmp_path: Path) -> None:
    assert [taken_over(7, at).rounds(tmp_path)[0].outcome for at in (16.5, 17.5)] == ["led", "no leader"]


@pytest.mark.slow
@pytest.mark.parametrize(("resumes_at", "stopped"), [(7, False), (8, True)])
def test_a_fault_of_the_store_may_stop_the_work_without_a_failover(
    tmp_path: Path, resumes_at: float, stopped: bool
) -> None:
    run = Run().works("n2", 1, 5.5, token=1).works("n2", resumes_at, token=1)
    run.fault("f1", "disk-slow", [{"disk": ["n1"]}], 5, 10, targets=["n1"])
    (round_,) = run.rounds(tmp_path)
    assert (round_.outcome, round_.change, (round_.without_work_ms or 0) > 2000) == ("led", None, stopped)


def test_a_round_that_an_interruption_cut_short_is_no_round(tmp_path: Path) -> None:
    """It would pass for one in which the holder kept its lease."""
    run = Run().works("n2", 1, 6).isolates("n2", 5, 6)
    run.phase("end", 6.1)
    run.end(7)
    run.write(tmp_path / "history.jsonl")
    assert read_rounds(tmp_path).by_fault == {}


def test_a_round_is_left_out_if_two_were_working_already(tmp_path: Path) -> None:
    assert [round_.outcome for round_ in taken_over(END_S).isolates("n3", 25, 35).rounds(tmp_path)] == [
        "led",
        "contested",
    ]


@pytest.mark.parametrize(("late_s", "outcome"), [(0.3, "led"), (0.5, "starved")])
def test_only_a_stall_that_matters_beside_the_lease_spoils_a_round(tmp_path: Path, late_s: float, outcome: str) -> None:
    run = taken_over(7)
    run.add("n3", "info", "starved", {}, at=8)
    run.add("n3", "info", "recovered", {"longest_ns": round(late_s * 1e9)}, at=9)
    assert run.rounds(tmp_path)[0].outcome == outcome


def test_the_table_of_a_lease_has_failovers_overlaps_and_kept_leases(tmp_path: Path) -> None:
    rounds = [*taken_over(20).rounds(tmp_path), *Run().works("n2", 1).isolates("n2", 5, 6).rounds(tmp_path)]
    result = measured(metrics.row_of(rounds, system="x", title="X", settings={}, servers=4, fault="kill", lease=True))
    assert report.ending(result, Path()).startswith("The longest median time until failover is 5.00 s")
    for text in (report.table(result), report.render(result)):
        assert "two leaders at once in 1 round; no leader change in 1 round" in text
        assert "without writes" not in text


# ---- shrinking and bisecting -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("for_s", [1.0, None])
def test_a_condensed_schedule_keeps_two_leases_after_each_fault(for_s: float | None) -> None:
    first, last = (
        FaultSpec(f"f{at_s:g}", "kill", at_s, length, "working") for at_s, length in ((5.0, 1.0), (50.0, for_s))
    )
    schedule = Schedule(
        seed=1,
        servers=4,
        duration_s=120.0,
        warm_up_s=2.0,
        majority_at_s=80.0,
        full_recovery_at_s=100.0,
        faults=(first, last),
    )
    short = condensed(schedule, LEASE.duration_s)
    assert 8 <= short.faults[1].at_s - short.end_s(short.faults[0]) < 12
    assert 8 <= short.duration_s - short.end_s(short.faults[1]) < 12
    assert for_s or short.full_recovery_at_s - short.faults[1].at_s >= 8, "a permanent fault must outlast the lease"
    assert condensed(schedule).duration_s < 8


def test_a_smaller_case_must_violate_its_guarantee_in_the_same_way(tmp_path: Path) -> None:
    verdict = Run().works("n2", 1, 20, token=7).isolates("n2", 5, 20).works("n3", 10, token=7).checked(tmp_path)
    record = RunRecord.of("runs/a/b", verdict)
    assert violated_alike(record, {"token-reused"}) == violated_alike(record, ()) == tuple(verdict.violated)
    assert violated_alike(record, {"token-decreased", "overlap"}) == ("mutual-exclusion",)


def test_a_release_that_keeps_its_lease_through_a_short_fault_does_not_have_the_bug(tmp_path: Path) -> None:
    verdict = Run().works("n2", 1).isolates("n2", 5, 6, "refuse").checked(tmp_path)
    assert (verdict.valid, verdict.failovers) == (True, 0)
    assert outcome_of(verdict, "mutual-exclusion") == "held"
    assert outcome_of(verdict, "fencing-tokens") == "unknown", "it printed none"


def test_a_run_whose_faults_did_not_all_take_effect_does_not_acquit_a_release(tmp_path: Path) -> None:
    failed = Run().works("n2", 1).isolates("n2", 5, 6)
    for step in ("invoke", "fail"):
        failed.add("nemesis", step, "refuse", {"fault": "f2", "step": "start", "hosts": [], "effects": []}, at=9)
    for run in (failed, Run().works("n2", 1), Run().isolates("n2", 5, 6)):
        assert outcome_of(run.checked(tmp_path), "mutual-exclusion") == "unknown"


# ---- known bugs ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("store", "libraries", "fault_type", "last_work", "title"),
    [
        ("kubernetes", {"kubernetes": "37.0.3"}, "partition", 22, "waits past its renew deadline"),
        ("kubernetes", {"kubernetes": "37.0.3"}, "partition", 12, None),
        ("kubernetes", {"kubernetes": "37.0.3"}, "partition", END_S, None),
        ("kubernetes", {"kubernetes": "36.0.2"}, "refuse", END_S, "The leader keeps working"),
        ("kubernetes", {"kubernetes": "36.0.2"}, "refuse", 12, None),
        ("kubernetes", {"kubernetes": "36.0.3"}, "refuse", END_S, None),
        ("kubernetes", {"my-operator": ""}, "partition", 22, None),
        ("kubernetes", {"kubernetes_asyncio": "37.3.0"}, "partition", 22, "kubernetes_asyncio waits"),
        ("etcd", {"tooz": "9.2.0"}, "partition", 22, None),
        ("zookeeper", {"kazoo": "2.11.0"}, "partition", 22, "A busy kazoo client"),
        ("zookeeper", {"kazoo": "2.11.0"}, "partition", END_S, None),
        ("zookeeper", {"kazoo": "2.11.0"}, "refuse", 22, None),
        ("redis", {"kazoo": "2.11.0"}, "partition", 22, None),
        ("etcd", {"etcdctl": ""}, "partition", END_S, None),
    ],
)
def test_an_overlap_is_a_known_bug_only_with_its_library_and_its_symptom(
    tmp_path: Path, store: str, libraries: dict[str, str], fault_type: str, last_work: float, title: str | None
) -> None:
    run = taken_over(last_work, fault_type=fault_type, store=store, libraries=libraries)
    verdict = run.checked(tmp_path)
    finding = known_finding(verdict, Timeline.of(run.ops))
    assert verdict.violated == ["mutual-exclusion"]
    assert (finding is None) == (title is None)
    assert finding is None or str(title) in finding.title


def test_an_overlap_long_after_a_refusal_is_not_put_down_to_it(tmp_path: Path) -> None:
    run = (
        Run("kubernetes", libraries={"kubernetes": "36.0.2"})
        .works("n2", 1)
        .isolates("n2", 5, 6, "refuse")
        .works("n3", 25)
    )
    verdict = run.checked(tmp_path)
    assert (verdict.violated, known_finding(verdict, Timeline.of(run.ops))) == (["mutual-exclusion"], None)


@pytest.mark.parametrize("last_work", [16.5, 30, END_S])
def test_work_after_a_pause_is_the_bug_of_tooz_only_if_it_never_ends(tmp_path: Path, last_work: float) -> None:
    run = Run("etcd", libraries={"tooz": "9.2.0"}).works("n2", 1, 5).works("n3", 10).works("n2", 15.5, last_work)
    run.fault("f1", "pause", [{"paused": ["n2"]}], 5.1, 15, targets=["n2"])
    assert (known_finding(run.checked(tmp_path), Timeline.of(run.ops)) is not None) == (last_work == END_S)


@pytest.mark.parametrize(
    ("store", "library", "last_work", "is_known"),
    [
        ("kubernetes", "my-operator", 18, True),
        ("kubernetes", "my-operator", 30, False),
        ("kubernetes", "kubernetes", 18, False),
        ("etcd", "my-operator", 18, False),
    ],
)
def test_work_until_the_renew_deadline_after_a_pause_is_the_bug_of_client_go(
    tmp_path: Path, store: str, library: str, last_work: float, is_known: bool
) -> None:
    run = Run(store, libraries={library: ""}).works("n2", 1, 5).works("n3", 10).works("n2", 15.5, last_work)
    run.fault("f1", "pause", [{"paused": ["n2"]}], 5.1, 15, targets=["n2"])
    verdict = run.checked(tmp_path)
    finding = known_finding(verdict, Timeline.of(run.ops))
    assert [violation.code for violation in verdict.violations] == ["overlap-after-pause"]
    assert (finding is not None and "--accept overlap-after-pause" in finding.sentence) == is_known


@pytest.mark.parametrize(("isolated", "until", "is_known"), [("n2", 12, False), ("n3", 6, False), ("n3", 12, True)])
def test_equal_tokens_are_the_bug_of_etcd_only_after_the_lease_of_a_waiter_expired(
    tmp_path: Path, isolated: str, until: float, is_known: bool
) -> None:
    run = Run("etcd", libraries={"etcdctl": ""}).works("n2", 1, 20, token=1).isolates(isolated, 5, until)
    verdict = run.works("n3", 21, token=6).works("n4", 21, token=6).checked(tmp_path)
    assert (known_finding(verdict, Timeline.of(run.ops)) is not None) == is_known


def test_a_report_offers_the_fixed_release_of_the_library_and_a_bisection(tmp_path: Path) -> None:
    about: dict[str, Any] = {"store": "kubernetes", "libraries": {"kubernetes": "36.0.2"}}
    run = taken_over(END_S, fault_type="refuse", **about)
    run.ops[0].value["settings"] = run.ops[0].value["settings"] | {"version": "36.0.2"}
    verdict = run.checked(tmp_path)
    (tmp_path / "schedule.json").touch()
    commands = [step.command for step in next_steps(tmp_path, verdict, Timeline.of(run.ops))]
    assert commands[0] == f"onethrone run --schedule {tmp_path} --set version=36.0.3"
    assert f"onethrone bisect {tmp_path} --versions 36.0.2.." in commands


# ---- campaigns -------------------------------------------------------------------------------------------------------


def test_a_campaign_counts_failovers_by_the_fault_that_caused_them() -> None:
    run = taken_over(7).isolates("n4", 8, 8.5, "refuse")
    covered = coverage._of_outside_contenders(Timeline.of(run.ops), "leases", LeaseCounting())
    assert {after: times.max_ms for after, times in covered.elections.items()} == {"partition": 5000}
    assert covered.epochs == 2


def test_overlap_warnings_add_up_over_runs_and_violations_are_none(tmp_path: Path) -> None:
    short = WarningCount(1, "A short overlap.", "runs/0", (0.0,))
    total = short + warning_counts.of_run(paused().checked(tmp_path), "runs/1")["overlap-after-pause"]
    assert (total.runs, total.folder) == (2, "runs/1")
    assert "overlap" not in warning_counts.of_run(taken_over(20).checked(tmp_path), "runs/2")


@pytest.fixture
def candidates(tmp_path: Path) -> Path:
    (tmp_path / "job.sh").write_text("echo ACT\n")
    file = tmp_path / "job.toml"
    file.write_text('store = "none"\nstart = "sh job.sh"\n[files]\n"job.sh" = { from = "job.sh" }\n')
    return file


def test_a_plan_gives_candidates_their_own_size_and_the_usual_fault_set(candidates: Path) -> None:
    plan = plans.from_document({"targets": [{"system": str(candidates)}, {"system": "onethrone"}]})
    lease, own = plan.targets
    assert (lease.servers, own.servers) == ((3,), (5, 3))
    assert list(plans.fault_sets_of(plan, lease)) == list(plans.fault_sets_of(plan, own)) == ["all"]


def test_the_parallel_runs_of_a_campaign_give_candidates_different_scenarios_and_pairs(
    candidates: Path, tmp_path: Path
) -> None:
    plan = plans.from_document({"targets": [{"system": str(candidates)}]})
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        state.append("session", pid=1, length_s=9, fault_types={})
        _, second, third = (state.next_run(plan.hosts.ensembles[0]).job for _ in range(3))
    assert "isolated-holder" in second.scenarios + third.scenarios
    assert len({*second.pairs, *third.pairs}) > len(second.pairs) > 0
    assert second.scenarios[0] != third.scenarios[0]


def test_the_copy_of_a_candidate_outlives_its_files(candidates: Path, tmp_path: Path) -> None:
    copy = copy_system(str(candidates), None, tmp_path / "campaign")
    candidates.unlink()
    (tmp_path / "job.sh").unlink()
    assert plans.from_document({"targets": [{"system": copy}]}).targets[0].name == "job"
    assert copy_system("etcd", None, tmp_path / "other") == "etcd"


def test_failover_measures_candidates_with_their_own_hosts_and_faults(candidates: Path) -> None:
    plan = _with_defaults(_new_plan(str(candidates), [""], 1, Plan(hosts=HostsPlan(make="lab:5"))), True, True, "")
    measurement.check(plan, None)
    ((name, run),) = plan.systems
    _, schedule = run_of(run, dict.fromkeys(plan.faults, 1), 1)
    assert (name, run.hosts.make) == ("job.toml", "lab:3")
    assert {fault.type for fault in schedule.faults} == {"kill", "stop", "pause", "partition", "refuse"}
    assert all(fault.until and (fault.for_s or 0) > schedule.time_unit_s for fault in schedule.faults)
    with pytest.raises(UsageError, match="--faults: from-store needs a lock service"):
        measurement.check(plan._replace(faults=("from-store",)), None)


def test_overlap_warnings_are_in_every_output_of_a_campaign_and_fail_none(tmp_path: Path) -> None:
    plan = plans.CampaignPlan(
        hosts=plans.HostsSection(("lab:4",)),
        targets=(plans.Target("job", system="etcd", servers=(4,)),),
    )
    (tmp_path / plans.PLAN).write_text(plan.to_toml())
    overlap = WarningCount(1, "In one run, two candidates worked as leader at once for up to 2.5 s.", "runs/h00001")
    outcome = JobOutcome("passed", checked=["mutual-exclusion"], warnings={"overlap": overlap})
    journal = CampaignJournal(tmp_path)
    journal.write("session", pid=1, length_s=60, fault_types={})
    journal.write("plan", job=msgspec.to_builtins(Job("h00001", "hosts", "lab:4", "job", 4, "all", 7, "etcd")))
    journal.write("count", id="h00001", outcome=msgspec.to_builtins(outcome))
    campaign_report.write(tmp_path)
    totals = read_totals(tmp_path)
    page, junit = ((tmp_path / name).read_text() for name in ("report.html", "junit.xml"))
    results = read_results(tmp_path)
    for text in (page, markdown(results), terminal.result(results, verbose=True)):
        assert "two candidates worked as leader at once for up to 2.5 s" in text
        assert "Lost writes" not in text
    assert "<skipped>WARNING: In one run, two candidates" in junit
    assert "<failure" not in junit
    assert decide(plan, totals).valid is True


@pytest.mark.lab
@pytest.mark.leases
def test_bisect_skips_a_release_with_which_no_candidate_works(tmp_path: Path) -> None:
    """Release 1 works on every host, release 2 cannot start, and release 3 works on one."""
    (tmp_path / "toy.toml").write_text(
        'store = "none"\n'
        "start = '''\n"
        'test {release} = 2 && echo "No module named toy" && exit 1\n'
        "echo LEAD\n"
        "while sleep 0.2; do if test {release} = 1 -o {index} = 0; then echo ACT; fi; done'''\n"
        "[settings]\nrelease = 1\n[lease]\nduration_s = 2\n"
    )
    Schedule(
        seed=1,
        servers=3,
        duration_s=3.0,
        warm_up_s=1.0,
        majority_at_s=2.0,
        full_recovery_at_s=2.5,
        faults=(FaultSpec("f1", "pause", 1.0, 0.3, "waiting"),),
    ).save(tmp_path / "schedule.json")
    options = ("--system", tmp_path / "toy.toml", "--hosts", "lab:3", "--guarantee", "mutual-exclusion", "--runs", 1)
    releases = ("--versions", "1,2,3", "--install", "echo release={version}", "--results", tmp_path, "--json")
    result = onethrone("bisect", tmp_path / "schedule.json", *options, *releases).expect(2).json
    assert [release["state"] for release in result["releases"]] == ["bad", "unknown", "good"]
    assert result["releases"][1]["skipped"].endswith("it last printed: No module named toy")
