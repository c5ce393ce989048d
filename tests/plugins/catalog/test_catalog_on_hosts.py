"""The systems of the catalog, under faults: none is blamed, and each weakened setting is caught."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import Verdict
from onethrone.plugins.system_files import catalog
from tests.support.lab_runs import longest_stall_s, run_and_check, uncertain_reasons
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.system, pytest.mark.pypi, pytest.mark.timeout(1300)]

SYSTEMS = list(catalog.systems())
OLDEST = ["mongodb@5.0.3", "nomad@1.3.14"]
COMMON_FAULTS = ROOT / "examples/schedules/common-faults.toml"
ISOLATE_LEADER = """
{"schema": 3, "seed": 1, "servers": 3, "calm_s": 1, "majority_at_s": 2, "everyone_at_s": 3, "duration_s": 4,
 "until": "converged",
 "faults": [{"id": "f1", "type": "partition", "shape": "isolate", "at_s": 1, "targets": "leader"}]}
"""


def calm_writes(run: Path) -> list[bool]:
    """For each write that was invoked while no fault was active, whether it was acknowledged."""
    active: set[str] = set()
    acknowledged: dict[int, bool] = {}
    for op in read(run):
        if op.process == "nemesis" and (op.type, op.value["step"]) == ("invoke", "start"):
            active.add(op.value["fault"])
        elif op.process == "nemesis" and op.type != "invoke" and op.value["step"] == "stop":
            active.discard(op.value["fault"])
        elif op.f == "create" and (op.value in acknowledged or (op.type == "invoke" and not active)):
            acknowledged[op.value] = op.type == "ok"
    return list(acknowledged.values())


def assert_not_blamed(verdict: Verdict, run: Path) -> None:
    """A run on a busy machine may be unknown, but then for that reason alone."""
    assert verdict.violations == []
    assert not uncertain_reasons(verdict)
    writes = calm_writes(run)
    assert 2 * sum(writes) >= len(writes) or longest_stall_s(run)


@pytest.mark.parametrize("system", ["ovsdb", pytest.param("consul/raft_multiplier=1", marks=pytest.mark.catalog)])
def test_a_leader_that_is_isolated_is_replaced(system: str, tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.json"
    schedule.write_text(ISOLATE_LEADER)
    verdict = run_and_check(tmp_path, f"run --system {system} --schedule {schedule}")
    assert_not_blamed(verdict, tmp_path / "latest")
    states = [op.value for op in read(tmp_path / "latest") if op.f == "state"]
    assert len({state["epoch"] for state in states if state["established"]} - {None}) >= 2


@pytest.mark.catalog
def test_consul_is_read_back_although_its_gossip_has_lost_a_server(tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.json"
    schedule.write_text(json.dumps(json.loads(ISOLATE_LEADER) | {"everyone_at_s": 38, "duration_s": 39}))
    verdict = run_and_check(tmp_path, f"run --system consul/raft_multiplier=1 --schedule {schedule}")
    assert not uncertain_reasons(verdict)
    assert verdict.violations == []
    assert [op.type for op in read(tmp_path / "latest") if op.f == "read-all"] == ["invoke", "ok"] * 3


@pytest.mark.catalog
@pytest.mark.parametrize("system", [*SYSTEMS, *OLDEST])
def test_a_generated_run_does_not_fail_the_run(system: str, tmp_path: Path) -> None:
    assert_not_blamed(run_and_check(tmp_path, f"run --system {system} --seed 1"), tmp_path / "latest")


@pytest.mark.catalog
@pytest.mark.parametrize("system", SYSTEMS)
def test_the_common_faults_do_not_fail_the_run(system: str, tmp_path: Path) -> None:
    assert_not_blamed(run_and_check(tmp_path, f"run --schedule {COMMON_FAULTS} --system {system}"), tmp_path / "latest")


@pytest.mark.catalog
@pytest.mark.parametrize(
    ("system", "setting", "guarantee"),
    [
        ("mongodb", "w=1", "durability"),
        ("mongodb", "read_concern=local", "linearizable-reads"),
        ("consul/raft_multiplier=1", "reads=stale", "linearizable-reads"),
        ("etcd", "reads=serializable", "linearizable-reads"),
        ("etcd", "reads=serializable", "linearizable"),
    ],
)
def test_a_weaker_setting_violates_a_guarantee(system: str, setting: str, guarantee: str, tmp_path: Path) -> None:
    violated = run_and_check(tmp_path, f"run --schedule {COMMON_FAULTS} --system {system} --set {setting}").violated
    assert guarantee in violated
    assert set(violated) <= {"durability", "linearizable-reads", "linearizable"}


@pytest.mark.catalog
@pytest.mark.parametrize(("read_concern", "is_stale"), [("local", True), ("linearizable", False)])
def test_a_deposed_primary_of_mongodb_serves_local_reads(read_concern: str, is_stale: bool, tmp_path: Path) -> None:
    schedule = ROOT / "examples/deposed-leaders.json"
    settings = f"--set read_concern={read_concern} --set read_preference=primary"
    verdict = run_and_check(tmp_path, f"run --system mongodb {settings} --schedule {schedule}")
    assert ("linearizable-reads" in verdict.violated) is is_stale
    assert is_stale or not verdict.violated
