"""Replicated databases and Compose files as lock services, before any host exists."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from onethrone.harness.plan.schema import host_names, roles_of, system_of
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling.run_schedule import usual_fault_types
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.nemesis.fault_types.interface import FaultSpec
from onethrone.nemesis.faults import resolve
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles
from onethrone.plugins.leases.nemesis.view import CandidateView
from onethrone.plugins.leases.systems import stores
from tests.plugins.leases.generated_schedules import generate_for_lease
from tests.support.outputs import command
from tests.support.paths import ROOT

COMPOSE = ROOT / "examples/compose/redis/compose.yaml"
REPLICATED = ("patroni", "redis-sentinel", "mongodb")
VIEW = CandidateView(
    ("n1", "n2", "n3", "n4", "n5"),
    leader="n2",
    candidates=("n4", "n5"),
    working=("n5",),
    services=("etcd", "proxy"),
    coordinators=("etcd",),
    leading_coordinator="etcd",
)


def environment(store: str, count: int = 2) -> dict[str, str]:
    nodes = {f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}", "/run") for sid in range(1, count + 1)}
    return stores.create(store, Ensemble(nodes)).environment(Node("n9", 9), 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "hosts"),
    [
        *((store, 6) for store in REPLICATED),
        *((store, 4) for store in stores.names() if store not in (*REPLICATED, stores.NONE)),
        (stores.NONE, 3),
        ("consul", 4),
        ("patroni --stores 2", 5),
        (f"{COMPOSE.parent}", 6),
        (f"{COMPOSE}/MIN_REPLICAS=1", 6),
    ],
)
def test_a_dry_run_has_hosts_for_the_lock_service(options: str, hosts: int, capsys: pytest.CaptureFixture[str]) -> None:
    code, output, error = command(capsys, "run", "--candidate", "sleep 9", "--dry-run", "--store", *options.split())
    assert code == 0, error
    assert f"Creates lab:{hosts} " in output
    assert "does not include" not in output
    assert "hours" not in output, "the usual lease must not count as too long"
    assert "placeholder" not in error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("mongodb --stores 2", "at least 3"),
        ("patroni --hosts lab:4", "needs 3 hosts for the lock service"),
        (f"{COMPOSE} --stores 5", "has 3 members"),
        (f"{COMPOSE}/MIN_REPLICA=1", "does not use a variable named MIN_REPLICA"),
    ],
)
def test_an_impossible_lock_service_is_refused(options: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    code, _, error = command(capsys, "run", "--candidate", "sleep 9", "--dry-run", "--store", *options.split())
    assert (code, message in error) == (254, True), error


@pytest.mark.slow
def test_the_members_of_a_compose_file_keep_their_names() -> None:
    with ExitStack() as resources:
        plan, _ = plan_of({"store": str(COMPOSE), "candidate": "sleep 9"}, resources, dry_run=True)
        assert host_names(plan) == ("redis1", "redis2", "redis3", "n4", "n5", "n6")
        assert roles_of(plan, system_of(plan)).services == ("sentinel1", "sentinel2", "sentinel3")


def test_candidates_connect_as_in_production() -> None:
    patroni = environment("patroni")
    assert patroni["ONETHRONE_STORE"] == "10.0.0.1:5432,10.0.0.2:5432"
    assert (patroni["PGHOST"], patroni["PGPORT"]) == ("10.0.0.1,10.0.0.2", "5432,5432")
    assert environment("redis-sentinel")["ONETHRONE_COORDINATORS"] == "sentinel1:26379,sentinel2:26379,sentinel3:26379"
    assert environment("mongodb", 3)["MONGODB_URI"].endswith("10.0.0.3:27017/?replicaSet=rs")


def test_candidates_use_the_proxy_of_a_compose_file(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text("services: {a: {image: pg}, b: {image: pg}, lb: {image: haproxy}}")
    (tmp_path / "db.toml").write_text(
        'compose = "compose.yaml"\nsystem = "patroni"\nmembers = ["a", "b"]\n'
        'assumed = { settings.proxy = "lb:5000", client_ports = { a = 5433, b = 5434 } }'
    )
    variables = environment(str(tmp_path / "db.toml"))
    assert (variables["ONETHRONE_STORE"], variables["ONETHRONE_PROXY"]) == ("a:5433,b:5434", "lb:5000")
    assert (variables["PGHOST"], variables["PGPORT"]) == ("lb", "5000")


def test_a_schedule_begins_with_three_failovers_of_a_replicated_database() -> None:
    fault_types = ("kill", "pause", "partition")
    roles = LeaseRoles(3, 2, fault_types, fault_types, store_detect_s=20)
    faults = generate_for_lease(1, roles, 300.0).faults[:3]
    assert [(fault.type, fault.until) for fault in faults] == [(name, "converged") for name in fault_types]
    kill, pause, split = (resolve(fault, VIEW, 1) for fault in faults)
    assert kill.targets == pause.targets == ("n2",)
    assert split.grudge["n2"] == split.grudge["n5"] == ["n1", "n3", "n4", "etcd", "proxy"]


@pytest.mark.parametrize("shape", ["isolate", "from-store"])
def test_a_proxy_does_not_bridge_a_partition(shape: str) -> None:
    fault = FaultSpec(id="f1", type="partition", at_s=1, targets="working", shape=shape)
    assert {"n1", "n2", "n3", "etcd", "proxy"} <= set(resolve(fault, VIEW, 1).grudge["n5"])


@pytest.mark.parametrize(("store", "steps_down"), [("redis-sentinel", False), ("patroni", True)])
def test_a_step_down_that_would_lose_the_lease_is_no_default(store: str, steps_down: bool) -> None:
    with ExitStack() as stack:
        plan, _ = plan_of({"candidate": "sleep 9", "store": store}, stack, dry_run=True)
        assert ("step-down" in usual_fault_types(system_of(plan))) is steps_down
