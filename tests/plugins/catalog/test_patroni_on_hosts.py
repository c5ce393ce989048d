"""PostgreSQL with Patroni, by name and from Compose files: does it fail over, what is lost, are there two primaries?"""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import Verdict, check
from tests.checker.verdicts import largest
from tests.plugins.compose.runs import RESULTS, elsewhere, members, run, run_op, write
from tests.support import conda_images, images, patroni
from tests.support.lab_runs import assert_passed_unless_starved, latest_run, onethrone
from tests.support.paths import ROOT

__all__ = ["elsewhere"]
pytestmark = [pytest.mark.lab, pytest.mark.pypi, pytest.mark.timeout(1500)]

SECRET = "Zq8vX2mK7pLw4"
KILL_PRIMARY = '[[fault]]\ntype = "kill"\ntargets = "leader"\nuntil = "converged"\n'
ISOLATE_PRIMARY = KILL_PRIMARY.replace("kill", "partition")
SWITCH_OVER = '[[fault]]\ntype = "step-down"\ntargets = "leader"\n'
FREEZE_PATRONI = '[[fault]]\ntype = "pause"\ntargets = "leader"\nprocess = "patroni"\nfor = "45s"\n'


def passed_run(schedule: str, system: str = "compose.yaml") -> Verdict:
    """Returns the verdict on a passed run, in which some write was acknowledged, and whose folder has no password."""
    Path("schedule.toml").write_text(schedule)
    hosts = () if system.endswith(".yaml") else ("--hosts", "lab:2")
    result = onethrone("run", "--system", system, "--schedule", "schedule.toml", *hosts, timeout_s=900)
    print(result.stderr, result.stdout)
    assert_passed_unless_starved(result, RESULTS)
    assert [path for path in RESULTS.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()] == []
    verdict = check(latest_run(RESULTS))
    assert any(result.stats.get("acknowledged") for result in verdict.results if result.name == "durability")
    return verdict


def servers(store: dict[str, Any], count: int = 2, **dcs: Any) -> dict[str, dict[str, Any]]:
    """Patroni's configuration for each member."""
    return {f"pg{n}": patroni.configuration(f"pg{n}", store, "${DB_PASSWORD}", **dcs) for n in range(1, count + 1)}


def write_inline(configurations: dict[str, dict[str, Any]], others: dict[str, Any]) -> None:
    image = str(patroni.image().archive())
    variables = {name: {"PATRONI_CONFIGURATION": json.dumps(own)} for name, own in configurations.items()}
    write(others | {name: {"image": image, "environment": own} for name, own in variables.items()})


@pytest.fixture(autouse=True)
def secret(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DB_PASSWORD", SECRET)


@pytest.mark.catalog
def test_an_isolated_primary_loses_writes_unless_the_mode_is_strict() -> None:
    assert largest(passed_run(ISOLATE_PRIMARY, "patroni"), "lost-write", "lost")
    assert largest(passed_run(ISOLATE_PRIMARY, "patroni/synchronous_mode=strict"), "lost-write", "lost") == 0


@pytest.mark.catalog
def test_a_frozen_patroni_leaves_two_primaries() -> None:
    assert largest(passed_run(FREEZE_PATRONI, "patroni"), "two-primaries", "duration_s")


@pytest.mark.compose
def test_the_example_is_written_to_through_its_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(ROOT / "examples/compose/patroni", ".", dirs_exist_ok=True)
    monkeypatch.setenv("PATRONI_IMAGE", str(patroni.image().archive()))
    passed_run(KILL_PRIMARY)
    assert (members(), run_op()["replication"]["deciders"]) == (["pg1", "pg2"], ["etcd"])
    acknowledgements = [op for op in read(latest_run(RESULTS)) if op.f == "create" and op.type == "ok"]
    assert {op.via for op in acknowledgements} == {None, "haproxy:5001"}


@pytest.mark.compose
def test_a_primary_that_no_replica_may_replace_fails() -> None:
    configurations = servers({"etcd3": {"hosts": "dcs1:2379,dcs2:2379,dcs3:2379"}})
    configurations["pg2"]["tags"] = {"failover_priority": 0}
    write_inline(configurations, patroni.etcd_services(str(images.etcd().archive()), 3))
    result = run(KILL_PRIMARY)
    print(result.stderr, result.stdout)
    assert result.returncode == 1
    assert "convergence" in check(latest_run(RESULTS)).violated


@pytest.mark.compose
def test_spilo_with_zookeeper_on_other_ports_guarantees_no_loss_in_strict_mode() -> None:
    dcs = patroni.TIMEOUTS | {"synchronous_mode": True, "synchronous_mode_strict": True}
    variables = {"ZOOKEEPER_HOSTS": "'keeper:2181'", "PGPASSWORD_SUPERUSER": "${DB_PASSWORD}", "PGPORT": "5544"}
    variables |= {"APIPORT": "8118", "SPILO_CONFIGURATION": json.dumps({"bootstrap": {"dcs": dcs}})}
    server = {"image": str(patroni.spilo().archive()), "environment": variables, "restart": "always"}
    write({"keeper": {"image": str(images.zookeeper().archive())}, "one": server, "two": server, "three": server})
    assert largest(passed_run(ISOLATE_PRIMARY), "lost-write", "lost") == 0
    assert (members(), run_op()["replication"]["deciders"]) == (["one", "three", "two"], ["keeper"])
    assert "durability" not in run_op()["unjudged"]


@pytest.mark.compose
def test_spilo_switches_over_to_a_replica_with_a_separate_wal_folder() -> None:
    basebackup = {"checkpoint": "fast", "waldir": "/home/postgres/pgdata/wal"}
    own = {"bootstrap": {"dcs": patroni.TIMEOUTS}, "postgresql": {"basebackup": basebackup}}
    variables = {"ETCD3_HOSTS": "'dcs1:2379'", "SPILO_CONFIGURATION": json.dumps(own)}
    server = {"image": str(patroni.spilo().archive()), "environment": variables}
    write(patroni.etcd_services(str(patroni.image().archive()), 1) | {"one": server, "two": server})
    passed_run(SWITCH_OVER)
    leaders = {op.process for op in read(latest_run(RESULTS)) if op.f == "state" and op.value["role"] == "LEADING"}
    assert leaders == {"one", "two"}


@pytest.mark.compose
def test_consul_is_the_store_of_a_superuser_that_needs_the_socket() -> None:
    configurations = servers({"consul": {"host": "mesh:8500"}}, failsafe_mode=True)
    for own in configurations.values():
        own["postgresql"] |= {"use_unix_socket": True, "pg_hba": ["local all all peer", "host replication all all md5"]}
        own["postgresql"]["authentication"]["superuser"] = {"username": "postgres"}
    agent = "agent -server -bootstrap-expect=1 -client=0.0.0.0 -hcl=disable_update_check=true"
    write_inline(configurations, {"mesh": {"image": str(conda_images.consul().archive()), "command": agent}})
    passed_run(KILL_PRIMARY)
    assert (run_op()["replication"]["deciders"], run_op()["replication"]["failsafe"]) == (["mesh"], True)


@pytest.mark.compose
def test_members_that_are_their_own_store_decide() -> None:
    configurations = servers({}, 3)
    for name, own in configurations.items():
        partners = [f"{other}:2222" for other in configurations if other != name]
        own["raft"] = {"self_addr": f"{name}:2222", "partner_addrs": partners, "data_dir": "/var/lib/postgresql/raft"}
    write_inline(configurations, {})
    passed_run(KILL_PRIMARY)
    assert run_op()["replication"]["deciders"] == ["pg1", "pg2", "pg3"]


@pytest.mark.catalog
def test_lagging_replicas_cause_a_warning_that_names_the_setting() -> None:
    schedule = str(ROOT / "tests/checker/recorded/lagging-replicas.toml")
    options = ("--set", "stores=1", "--hosts", "lab:3", "--schedule", schedule)
    assert_passed_unless_starved(onethrone("run", "--system", "patroni", *options, timeout_s=900), RESULTS)
    assert "maximum_lag_on_failover" in [warning.setting for warning in check(latest_run(RESULTS)).warnings]
