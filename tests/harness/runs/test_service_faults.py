"""Faults on the services of a toy primary, and on its agent alone, on a lab."""

from __future__ import annotations

import json
import random
from pathlib import Path

import pytest
from msgspec.structs import replace

from onethrone import Cluster
from onethrone.checker.history import read
from onethrone.harness.runs.servers.store_leader import StoreLeader
from onethrone.nemesis.targets import ClusterView, pick
from tests.support.lab_runs import assert_passed_unless_starved, faults, latest_run, onethrone, uncertain_reasons
from tests.support.outputs import command
from tests.support.paths import ROOT

pytestmark = pytest.mark.needs_plugins

TOY = ROOT / "tests/toys/primary.toml"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "problem"),
    [
        (
            {"type": "kill", "targets": "lock4"},
            "you can also target these services by name: lock1, lock2, lock3, proxy",
        ),
        ({"type": "isolate-clients", "targets": "proxy"}, "can only target a server"),
        ({"type": "kill", "targets": "leader", "when": {"event": "elected", "server": "voter"}}, "only servers report"),
    ],
)
def test_what_no_service_can_have_is_refused(
    fault: dict[str, object], problem: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (schedule := tmp_path / "schedule.json").write_text(json.dumps({"faults": [fault]}))
    code, _, errors = command(capsys, "run", "--system", TOY, "--hosts", "lab:2", "--schedule", schedule, "--dry-run")
    assert (code, problem in errors) == (254, True), errors


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "problem"),
    [
        (str(TOY), ""),
        ("redis-sentinel", "no permanent leader"),
        ("redis-sentinel/via=sentinal", "via: must be Sentinel"),
    ],
    ids=["store", "sentinels", "via"],
)
def test_a_store_has_a_leader_and_sentinels_have_none(
    system: str, problem: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (schedule := tmp_path / "schedule.toml").write_text(
        'fault = [{ type = "kill", targets = "store-leader", for = "1s" }]'
    )
    code, _, errors = command(
        capsys, "run", "--system", system, "--hosts", "lab:2", "--schedule", schedule, "--dry-run"
    )
    assert (code, problem in errors) == (254 if problem else 0, True), errors


def test_the_stores_leader_is_the_last_one_to_log_that_it_leads() -> None:
    store, view = (
        StoreLeader(["e1", "e2"]),
        ClusterView(("n1",), "n1", services=("e1", "e2"), coordinators=("e1", "e2")),
    )
    for host, change, leader in [
        ("e1", "a1a1a1a1a1a1a1a1 became leader at term 2", "e1"),
        ("e2", "b2b2b2b2b2b2b2b2 became follower at term 2", "e1"),
        ("e2", "b2b2b2b2b2b2b2b2 became leader at term 3", "e2"),
        ("e1", "a1a1a1a1a1a1a1a1 became follower at term 3", "e2"),
    ]:
        store.feed(host, f"raft2031/03/04 10:00:00 INFO: {change}")
        chosen = pick("store-leader", replace(view, leading_coordinator=store.leader), random.Random(0))
        assert chosen == ((leader,), "store-leader")


@pytest.mark.lab
@pytest.mark.slow
def test_a_test_hits_services_by_name_and_by_role(tmp_path: Path) -> None:
    with Cluster(TOY, hosts="lab:2", results=tmp_path) as cluster:
        old = cluster.leader()
        with cluster.kill("lock1", "proxy"), cluster.partition(old, shape="from-store"):
            cluster.wait_until(lambda: cluster.status()[old].role != "leader")
        with cluster.pause(cluster.leader(), process="primary_agent") as pause:  # the lock may still be free
            cluster.wait_for_leader(other_than=pause.hosts)
        with cluster.stop("store"):
            pass
    assert not uncertain_reasons(cluster.result.verdict)
    assert [len(op.value["targets"]) for op in faults(cluster.folder, "ok")] == [2, 1, 1, 3]
    assert not [op for op in read(cluster.folder) if op.f == "service-exited"]


SCHEDULE = """
fault = [
  { type = "pause", targets = "leader", process = "primary_agent", until = "converged" },
  { type = "kill", targets = "leader", process = "primary_agent", until = "converged" },
  { type = "kill", targets = "store", for = "5s" },
  { type = "stop", targets = "lock1", for = "1s" },
  { type = "clock", targets = "lock2", change = "jump", offset_ms = 100, for = "1s" },
  { type = "disk-slow", targets = "lock3", delay_ms = 100, for = "1s" },
]
"""


@pytest.mark.lab
@pytest.mark.compose
def test_faults_reach_process_1_and_services_that_have_a_restart_policy(tmp_path: Path) -> None:
    from tests.support import images

    scripts = {f"/{path.name}": path.read_text() for path in TOY.parent.glob("primary_*.py")}
    image, locks = str(images.python().derive("toy-primary", scripts).archive()), ["lock1", "lock2", "lock3"]
    commands = {name: f"python3 /primary_agent.py {name} {','.join(locks)}" for name in ("db1", "db2")}
    commands |= dict.fromkeys(locks, "python3 /primary_lock.py")
    services = {name: {"image": image, "command": line, "restart": "always"} for name, line in commands.items()}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    rest = TOY.read_text().partition("[replication]")[2].replace('["lock"]', json.dumps(locks))
    head = 'compose = "compose.yaml"\nmembers = ["db1", "db2"]\ndetect_s = 2.5\n[replication]'
    (tmp_path / "toy.toml").write_text(head + rest)
    (tmp_path / "faults.toml").write_text(SCHEDULE)
    options = ("--system", tmp_path / "toy.toml", "--schedule", tmp_path / "faults.toml", "--results", tmp_path)
    assert_passed_unless_starved(onethrone("run", *options), tmp_path)
    ops, started = list(read(latest_run(tmp_path))), faults(latest_run(tmp_path), "ok")
    assert [next(iter(op.value["effects"][0])) for op in started] == ["program", *["down"] * 3, "clock", "disk"]
    ended = next(
        op for op in ops if op.process == "nemesis" and (op.value["fault"], op.value["step"]) == ("f3", "stop")
    )
    assert not [
        op for op in ops if op.f == "state" and op.value["role"] == "LEADING" and started[2].time < op.time < ended.time
    ]
    assert not [op for op in ops if op.f == "service-exited"]
