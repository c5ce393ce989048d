"""Which scenarios, sizes and thresholds a campaign's runs get, and what the campaign report says of them."""

from __future__ import annotations

from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from onethrone.checker.conclusions.scenarios import Reach
from onethrone.harness.campaign.analysis import results
from onethrone.harness.campaign.jobs.coverage import Coverage
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.outputs import markdown, report, terminal
from onethrone.harness.campaign.planning.job_plan import LONG_S, plan_of, possible_scenarios
from onethrone.harness.campaign.planning.plan import from_document, run_lengths_s
from onethrone.harness.campaign.planning.swarm import SCENARIOS_PER_RUN, Swarm, takes_long
from onethrone.harness.campaign.state import CampaignState
from onethrone.nemesis.scenarios import SCENARIOS
from onethrone.nemesis.script import Among
from tests.support.campaign_folders import WITH_FAST_VARIANTS, counted_campaign, make_job

OF_THE_CLUSTER = [name for name, scenario in SCENARIOS.items() if not scenario.lacks or scenario.among == Among.OTHER]


def session(folder: Path, **keys: Any) -> closing[CampaignState]:
    state = CampaignState(folder, from_document({"targets": [{"system": "etcd"}], **keys}), lambda _: None)
    state.append("session", pid=1, length_s=9, fault_types={})
    return closing(state)


def next_jobs(state: CampaignState, count: int) -> list[Job]:
    return [state.next_run("lab:5").job for _ in range(count)]


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_a_short_campaign_tries_each_scenario_at_both_sizes_even_if_it_is_resumed(tmp_path: Path) -> None:
    jobs = []
    for _ in range(3):
        with session(tmp_path) as state:
            jobs += next_jobs(state, 7)
    possible = {(name, job.servers) for job in jobs[:2] for name in possible_scenarios(state.plan, job)}
    assert {("power-cut-in-sync", 3), ("member-change", 5)} <= possible
    assert {(name, job.servers) for job in jobs for name in job.scenarios} >= possible
    assert [len(job.scenarios) for job in jobs[7:]] == [0, *[SCENARIOS_PER_RUN] * 6] * 2
    assert max(sum(SCENARIOS[name].lasts_long for name in job.scenarios) for job in jobs) == 1


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("stated", [None, True, False])
def test_each_size_gets_low_thresholds_in_half_of_its_runs_unless_the_plan_says(
    stated: bool | None, tmp_path: Path
) -> None:
    with session(tmp_path, **({} if stated is None else {"low_thresholds": stated})) as state:
        setups = {(job.servers, bool(plan_of(state.plan, job).nemesis.low_thresholds)) for job in next_jobs(state, 4)}
    assert setups == {(size, low) for size in (3, 5) for low in (True, False) if stated in (None, low)}


@pytest.mark.needs_plugins
def test_a_repeat_has_the_same_plan(tmp_path: Path) -> None:
    with session(tmp_path) as state:
        _, job = next_jobs(state, 2)
        state.count(job, JobOutcome("discarded", error="starved"))
    run = plan_of(state.plan, state.waiting[0].job)
    assert run.replace(name=job.id) == plan_of(state.plan, job)
    assert set(run.nemesis.scenarios or ()) > set(job.scenarios)


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_a_run_gets_spares_or_more_time_only_for_a_scenario_that_needs_them(tmp_path: Path) -> None:
    with session(tmp_path) as state:
        jobs = next_jobs(state, 7)
    for job in jobs:
        run, scenarios = plan_of(state.plan, job), [SCENARIOS[name] for name in job.scenarios]
        changes = any("add-member" in each.introduces for each in scenarios)
        assert bool(run.hosts.spares) == changes
        is_longer = run.time.limit_s == run_lengths_s(state.plan)["etcd"] + LONG_S
        assert is_longer == (changes or any(each.lasts_long for each in scenarios))


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "lacking"),
    [
        ({"fault_sets": {"all": ["kill"]}}, "long-partition"),
        ({"hosts": {"unsupported_faults": ["delay"]}}, "slow-election"),
        ({"hosts": {"ensembles": ["a,b,c,d,e"]}}, "member-change"),
    ],
)
def test_no_run_gets_a_scenario_that_its_fault_types_or_hosts_rule_out(keys: dict[str, Any], lacking: str) -> None:
    plan = from_document({"targets": [{"system": "etcd"}], **keys})
    possible = possible_scenarios(plan, Job("h1", "hosts", plan.hosts.ensembles[0], "etcd", 3, "all"))
    assert {"failover", lacking}.intersection(possible) == {"failover"}


def test_a_scenario_that_is_never_reached_gets_a_small_share_of_a_campaign_and_combinations_vary() -> None:
    swarm, jobs = Swarm(), [make_job(number) for number in range(300)]
    for job in jobs:
        job.scenarios = swarm.choose(job, OF_THE_CLUSTER)
        swarm.plan(job)
        swarm.count(job, set(job.scenarios) - {"snapshot"})
    tries = Counter(name for job in jobs for name in job.scenarios)
    assert 3 < tries["snapshot"] < tries["failover"] / 4
    assert len({frozenset(job.scenarios) for job in jobs}) > 200


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("tried", [0, 1])
def test_a_scenario_for_which_a_run_had_no_time_keeps_its_turn(tried: int, tmp_path: Path) -> None:
    with session(tmp_path) as state:
        _, job = next_jobs(state, 2)
        state.count(job, JobOutcome("passed", coverage=Coverage(scenarios={job.scenarios[-1]: Reach(tried)})))
    jobs = (msgspec.structs.replace(job, seed=seed) for seed in range(20))
    firsts = {state.totals.swarms["etcd"].choose(each, job.scenarios)[0] for each in jobs}
    assert (firsts == {job.scenarios[-1]}) != tried


@pytest.mark.needs_plugins
@pytest.mark.parametrize("reached", [0, 1])
def test_a_scenario_that_the_full_mix_reached_waits_for_the_others(reached: int, tmp_path: Path) -> None:
    with session(tmp_path) as state:
        (job,) = next_jobs(state, 1)
        assert not job.scenarios
        state.count(job, JobOutcome("passed", coverage=Coverage(scenarios={"stale-voter": Reach(1, reached)})))
    jobs = (msgspec.structs.replace(job, seed=seed) for seed in range(20))
    firsts = {state.totals.swarms["etcd"].choose(each, ["stale-voter", "late-votes"])[0] for each in jobs}
    assert ("stale-voter" not in firsts) == reached


@pytest.mark.parametrize(("among", "has_pairs"), [(Among.VOTERS, [False, True]), (Among.REPLICAS, [True, True])])
def test_untried_scenarios_go_before_pairs_only_if_the_servers_vote(among: Among, has_pairs: list[bool]) -> None:
    names = [name for name in OF_THE_CLUSTER if SCENARIOS[name].among == among and not takes_long(name)][:10]
    swarm, jobs = Swarm(), [make_job(number) for number in range(3)]
    for job in jobs:
        job.scenarios = swarm.choose(job, names)
        job.pairs = swarm.choose_pairs(job, {"crash-leader-then-crash-same": 1.0})
        swarm.plan(job)
    assert [bool(job.pairs) for job in jobs[1:]] == has_pairs
    assert len(jobs[1].scenarios) == (SCENARIOS_PER_RUN if has_pairs[0] else 2 * SCENARIOS_PER_RUN)


def test_the_target_with_normal_timeouts_begins_with_the_scenarios_that_race_with_an_event() -> None:
    of_voters = [name for name in OF_THE_CLUSTER if Among.VOTERS in SCENARIOS[name].among]
    chosen = Swarm().choose(make_job(1), of_voters, has_fast_variant=True)
    assert [SCENARIOS[name].is_race for name in chosen[:3]] == [True] * 3


@pytest.mark.needs_plugins
def test_a_campaign_with_an_application_begins_with_the_scenarios_for_clients(tmp_path: Path) -> None:
    with session(tmp_path, targets=[{"system": "etcd", "applications": [{"read": "http://n1:2379/health"}]}]) as state:
        _, job = next_jobs(state, 2)
    assert all(SCENARIOS[name].is_essential for name in job.scenarios)
    assert len(job.scenarios) == SCENARIOS_PER_RUN


@pytest.mark.needs_plugins
def test_the_campaign_report_adds_up_fast_variants_and_says_why_a_scenario_was_not_reached(tmp_path: Path) -> None:
    fast = {"stale-voter": Reach(3, 2), "failover": Reach(1, 0, "failover"), "snapshot": Reach(impossible="Load")}
    runs = {"etcd-fast": fast, "etcd": fast | {"failover": Reach(1, 1)}}
    outcomes = ((name, JobOutcome("passed", coverage=Coverage(scenarios=runs[name], snapshots=4))) for name in runs)
    folder = counted_campaign(tmp_path / "nightly", WITH_FAST_VARIANTS[2:], *outcomes)
    report.write(folder)
    campaign_report, summary = results.read(folder), msgspec.json.decode((folder / "summary.json").read_bytes())
    assert [(gap.names, gap.why) for gap in campaign_report.gaps if gap.subject == "scenario"] == [
        (("snapshot",), "Load")
    ]
    assert [(row["scenarios"]["stale-voter"]["reached"], row["snapshots"]) for row in summary["by_system"]] == [
        (2, 4)
    ] * 2
    assert campaign_report.reached["etcd"].scenarios["stale-voter"] == Reach(6, 4)
    for text in (
        terminal.result(campaign_report, verbose=True),
        markdown.markdown(campaign_report),
        (folder / "report.html").read_text(),
    ):
        assert all(part in text for part in ("stale-voter", "8 snapshots", "Load"))


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_parallel_runs_get_different_pairs_and_a_pair_without_time_keeps_its_turn(tmp_path: Path) -> None:
    with session(tmp_path) as state:
        *_, first, second = next_jobs(state, 5)
        assert first.pairs
        assert set(first.pairs).isdisjoint(second.pairs)
        assert set(plan_of(state.plan, first).nemesis.scenarios or ()) > set(first.pairs)
        tried, skipped = first.pairs[0], first.pairs[1]
        state.count(first, JobOutcome("passed", coverage=Coverage(pairs={tried: Reach(1, 1)})))
    assert state.totals.swarms["etcd"].choose_pairs(first, {tried: 1.0, skipped: 1.0})[0] == skipped


@pytest.mark.parametrize("has_fast_variant", [False, True])
def test_the_target_with_normal_timeouts_begins_with_the_pairs_that_test_margins(has_fast_variant: bool) -> None:
    job = msgspec.structs.replace(make_job(1), scenarios=("failover",))
    weights = {"crash-leader-then-crash-same": 1.0, "latency-leader-with-crash-same": 0.5}
    first, _ = Swarm().choose_pairs(job, weights, has_fast_variant=has_fast_variant)
    assert first.startswith("latency") == has_fast_variant
