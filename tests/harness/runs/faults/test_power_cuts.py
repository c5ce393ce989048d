"""Power cuts without a power command: which runs generate them, and what a run on a lab makes of one."""

from __future__ import annotations

import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import check
from onethrone.harness.plan.schema import system_of
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.nemesis.faults import FAULT_TYPES, describe_changes
from tests.checker.history_builder import good
from tests.support.lab_runs import latest_run, onethrone
from tests.support.paths import ROOT
from tests.support.toml_systems import load_system

ALL_AT_ONCE = ROOT / "examples/schedules/power-cut.toml"
LAB = {"nft", "seccomp", "snapshots"}
THING = 'start = "thing"\ndata_dir = "."\n{}\n[patterns]\nleads = "leads"\nno_leader = "looks"\n'


def generated_targets(system: str, settings: dict[str, Any], capabilities: set[str]) -> set[str]:
    """The targets of the power cuts in the default schedules of a few seeds."""
    with ExitStack() as resources:
        plan, _ = plan_of({"system": system, "hosts": "lab:3", "settings": settings}, resources, dry_run=True)
    schedules = [run_schedule.generate(plan.replace(seed=seed), system_of(plan), capabilities) for seed in range(4)]
    return {
        fault.targets for generated in schedules for fault in generated.schedule.faults if fault.type == "power-cut"
    }


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "settings", "survives"),
    [
        ("onethrone", {}, True),
        ("etcd", {}, True),
        ("etcd", {"flags": "--unsafe-no-fsync"}, False),
        ("zookeeper", {}, True),
        ("zookeeper", {"flags": "-Dzookeeper.forceSync=no"}, False),
        ("zookeeper", {"config": "forceSync = no"}, False),
        ("nats", {}, False),
        ("nats", {"config": 'jetstream { sync_interval: "always" }'}, True),
        ("nats", {"config": "jetstream { sync_interval: 1s }  # not sync_interval: always"}, False),
        ("pysyncobj", {}, False),
    ],
)
def test_seeds_cut_the_power_of_a_system_that_guarantees_to_survive_it(
    system: str, settings: dict[str, Any], survives: bool
) -> None:
    targets = generated_targets(system, settings, LAB)
    assert targets >= {"all", "leader", "follower"} if survives else not targets


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("capabilities", [{"nft"}, LAB | {"power"}])
def test_no_seed_cuts_the_power_of_hosts_that_cannot_do_it_or_would_have_to_boot(capabilities: set[str]) -> None:
    assert not generated_targets("etcd", {}, capabilities)


@pytest.mark.needs_plugins
def test_a_system_file_can_declare_the_guarantee_and_its_log_files_are_spared(tmp_path: Path) -> None:
    assert "power-cut" not in run_schedule.usual_fault_types(load_system(tmp_path, THING.format("")))
    system = load_system(tmp_path, THING.format('survives_power_cut = true\nlog_files = ["./logs/{host}.log"]'))
    assert "power-cut" in run_schedule.usual_fault_types(system)
    assert system.server("n1").own_logs == ["data/logs/n1.log"]


def test_the_loss_is_put_into_words() -> None:
    evidence: dict[str, Any] = {
        "n1": {"lost_bytes": 1200, "lost_files": 2, "files": ["a", "b"]},
        "n2": {"lost_bytes": 1, "lost_files": 1, "files": ["a"]},
        "n3": {"lost_bytes": 0, "lost_files": 0, "files": []},
        "n4": {"unmodeled": "it uses io_uring"},
        "n5": {"lost_bytes": 0, "kept": {"db": "it is large"}},
    }
    assert describe_changes("power-cut", evidence).split("; ") == [
        "n1: 1,200 bytes lost in 2 files",
        "n2: 1 byte lost in a",
        "n3: nothing lost",
        "n4: the server was only killed, because its unsynced data could not be tracked: it uses io_uring",
        "n5: nothing lost, db may have kept unsynced data (it is large)",
    ]
    describe = FAULT_TYPES["power-cut"].describe
    assert describe(True, ["n1"], {"evidence": evidence}) == "n1 loses power (1,201 unsynced bytes lost)"
    for other in ({"n1": {"status": "off"}}, {"n1": 3}, None):
        assert describe(True, ["n1"], {"evidence": other}) == "n1 loses power"


@pytest.mark.parametrize(
    ("evidence", "kept"),
    [
        ({"kept": {"db": "it is large", "log": "so is this"}}, ["it is large", "so is this"]),
        ({"unmodeled": "it uses io_uring"}, ["it uses io_uring"]),
        ({"lost_bytes": 0}, []),
    ],
)
def test_the_verdict_says_where_no_loss_was_tested(evidence: dict[str, Any], kept: list[str], tmp_path: Path) -> None:
    builder = good()
    for step, at in (("start", 5.5), ("stop", 6.0)):
        value = {"fault": "cut", "step": step, "hosts": ["n1"], "effects": [{"down": ["n1"]}] * (step == "start")}
        builder.add("nemesis", "invoke", "power-cut", value, at=at)
        builder.add("nemesis", "ok", "power-cut", value | {"evidence": {"n1": evidence}}, at=at + 0.01)
    verdict = builder.check(tmp_path)
    assert verdict.valid is True
    assert list(verdict.kept_unsynced.values()) == kept
    assert not kept or kept[0] in verdict.summary


@pytest.mark.lab
@pytest.mark.long_journey  # in CI, the injector's tests lose unsynced writes, and the simulator finds this bug
def test_a_server_that_does_not_sync_its_log_is_caught_and_the_run_replays(tmp_path: Path) -> None:
    options = ("--hosts", "lab:3", "--schedule", ALL_AT_ONCE, "--results", tmp_path)
    result = onethrone("run", *options, "--bug", "log-not-synced")
    run = latest_run(tmp_path)
    assert "durability" in check(run).violated, result.stdout + result.stderr
    assert "bytes lost in version-2/txnlog" in (run / "report.html").read_text()
    assert json.loads(onethrone("replay", run, "--json").stdout)["verdict_same"] is True


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(("store", "refusal"), [("etcd", ""), ("redis", ""), ("kubernetes", "would then overlap")])
def test_only_a_store_that_syncs_its_leases_may_lose_its_power(store: str, refusal: str) -> None:
    with ExitStack() as resources:
        plan, _ = plan_of({"store": store, "candidate": "sleep 1000"}, resources, dry_run=True)
        system = system_of(plan)
        of_store = system.server("n1").unsupported_faults.get("power-cut", "")
        of_candidate = run_schedule.perfect_capabilities(["n2"], system)["n2"]["snapshots"]
    assert refusal in of_store if refusal else not of_store
    assert of_candidate == "a candidate has no data directory"
