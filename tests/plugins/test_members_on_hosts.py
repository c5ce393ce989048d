"""Real systems change their members in a lab.  Every change takes effect, and the run passes."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.history import read
from tests.support.lab_runs import assert_passed_unless_starved, latest_run, onethrone
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

FAST = {
    "zookeeper": ("tick_ms=500", "init_limit=4", "sync_limit=2", "max_notification_interval_ms=1000"),
    "pysyncobj": ("connection_retry_s=0.5", "leader_fallback_s=3"),
    "mongodb": ("election_s=2",),
    "ovsdb": (),
}


def steps_of_passed_run(system: str, schedule: Path, seed: int, results: Path) -> list[tuple[str, str]]:
    """The outcome and the action of each step."""
    arguments = ["--system", system, "--hosts", "lab:3", "--seed", str(seed)]
    arguments += [word for setting in FAST[system] for word in ("--set", setting)]
    result = onethrone("run", *arguments, "--schedule", schedule, "--results", results, timeout_s=800)
    assert_passed_unless_starved(result, results)
    ops = [op for op in read(latest_run(results)) if op.f == "reconfigure" and op.type != "invoke"]
    return [(op.type, op.value["action"]) for op in ops]


@pytest.mark.members
def test_an_observer_is_promoted_and_replaces_the_leader_of_zookeeper(tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.toml"
    schedule.write_text('fault = [{ type = "replace-member", targets = "leader", join = "learner" }]')
    steps = steps_of_passed_run("zookeeper", schedule, 1, tmp_path / "results")
    assert steps == [("ok", "add-learner"), ("ok", "promote"), ("ok", "remove")]


@pytest.mark.members
def test_the_server_that_made_an_ovsdb_cluster_joins_it_again_with_empty_data(tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.toml"
    schedule.write_text('fault = [{ type = "replace-member", targets = "n1", onto = "same" }]')
    assert steps_of_passed_run("ovsdb", schedule, 1, tmp_path / "results") == [("ok", "remove"), ("ok", "add-voter")]


@pytest.mark.members
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize(("name", "count"), [("grow-and-shrink", 2), ("replace-all", 3)])
@pytest.mark.parametrize("system", FAST)
def test_members_change_under_kills_and_partitions(
    system: str, name: str, count: int, seed: int, tmp_path: Path
) -> None:
    text = (ROOT / f"examples/schedules/members-{name}.toml").read_text()
    if system == "ovsdb":  # isolating its leader during a join is the finding ovsdb-forgotten-joiner
        text = text.replace('"partition", targets = "leader"', '"partition", targets = "follower"')
        text = text.replace('"partition", shape = "halves"', '"partition", targets = "follower"')
    (schedule := tmp_path / "schedule.toml").write_text(text)
    steps = steps_of_passed_run(system, schedule, seed, tmp_path / "results")
    assert sorted(steps) == [("ok", "add-voter")] * count + [("ok", "remove")] * count
