"""The tables `[services]` and `[replication]` of a system file."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.model.replication import Replication
from onethrone.checker.model.schema import LIMITS
from onethrone.harness import UsageError
from onethrone.harness.plan import checks
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, system_of
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from onethrone.harness.systems.interface import Ensemble, Node, ServerSpec, System
from onethrone.plugins.system_files.system import COMMANDS, load_class

SERVERS = """
start = "exec thingd --store {store}"
patterns.leads = "I lead"
settings = { stores = 3, failsafe = false, never = "" }
"""
SERVICES = """
[services.store]
count = "{stores}"
port = 2379
start = "exec stored --name {host} --number {sid} --others {others}"
peers = { format = "{host}=http://{address}" }

[services.proxy]
start = "exec proxyd {servers} --first {first} --store {store}"
servers = { format = "{host}@{address}", separator = " " }
"""
REPLICATION = """
[replication]
coordinators = ["store"]
failsafe = "{failsafe}"
ineligible = ["{never}"]
"""


def written(folder: Path, text: str) -> Path:
    (folder / "thing.toml").write_text(text)
    return folder / "thing.toml"


def create(folder: Path, text: str, **settings: Any) -> System:
    kind = load_class(written(folder, text))
    nodes = {f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}", "/run") for sid in (1, 2)}
    return kind(kind.Settings(**settings), Ensemble(nodes))


def start_of(spec: ServerSpec) -> str:
    return str(json.loads(spec.read_files()[COMMANDS])["start"])


def test_servers_and_services_know_each_other(tmp_path: Path) -> None:
    system = create(tmp_path, SERVERS + SERVICES, stores=2)
    assert {spec.startup.name: start_of(spec) for spec in system.profile().services} == {
        "store1": "exec stored --name store1 --number 1 --others store2=http://store2",
        "store2": "exec stored --name store2 --number 2 --others store1=http://store1",
        "proxy": "exec proxyd n1@10.0.0.1 n2@10.0.0.2 --first 10.0.0.1 --store store1:2379,store2:2379",
    }
    assert start_of(system.server("n2")) == "exec thingd --store store1:2379,store2:2379"
    assert list(system.server("n2").startup.depends_on) == ["store1", "store2"]


def test_replication_follows_the_settings(tmp_path: Path) -> None:
    text = SERVERS + SERVICES + REPLICATION
    assert create(tmp_path, text).profile().replication == Replication(("store1", "store2", "store3"))
    changed = create(tmp_path, text, stores=1, failsafe=True, never="n1, n2").profile().replication
    assert changed == Replication(("store1",), ineligible=("n1", "n2"), failsafe=True)
    beside = create(tmp_path, SERVERS + '[replication]\ncoordinators = ["servers"]').profile().replication
    assert beside == Replication(("n1", "n2"))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (REPLICATION, "coordinators: each entry must be one of servers, not 'store'"),
        ("[services.store]\ncount = 2", "start: must be the command"),
        ('[services.store]\nstart = "x"\ncount = 10', "count"),
        ('[services.host]\nstart = "x"', "name of a placeholder"),
        ('[services.stores]\nstart = "x"', "also the name of a setting"),
        ("[services]\nstore = 3", "must be a table"),
        ("[replication]\nquorum = -1", "quorum"),
    ],
)
def test_mistakes_are_refused(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        create(tmp_path, SERVERS + text)


@pytest.mark.parametrize(
    ("table", "hosts", "refused"), [("", 2, True), (REPLICATION, 2, False), (REPLICATION, 1, True)]
)
def test_two_servers_are_enough_only_with_replication(tmp_path: Path, table: str, hosts: int, refused: bool) -> None:
    plan = Plan(system=str(written(tmp_path, SERVERS + SERVICES + table)), hosts=HostsPlan(make=f"lab:{hosts}"))
    assert any("needs at least" in str(problem.message) for problem in checks.problems(plan)) == refused


CLIENTS = 'clients = { command = "python3 client.py" }\n'


@pytest.mark.parametrize(
    ("entry", "key", "limits", "checked"),
    [
        ("", None, {}, []),
        ("durability = 100", None, {"lost_writes": 100}, ["durability"]),
        ('durability = "5s"', None, {"lost_writes_s": 5}, ["durability"]),
        ('unique-leader = "always"', None, {}, ["unique-leader"]),
        ('unique-leader = "1m"', None, {"two_primaries_s": 60}, ["unique-leader"]),
        ("", "lost_writes", {"lost_writes": 0}, ["durability"]),
        ('unique-leader = "1m"', "two_primaries_s", {"two_primaries_s": 0}, ["unique-leader"]),
    ],
)
def test_a_limit_in_the_file_or_the_plan_enforces_its_guarantee(
    entry: str, key: str | None, limits: dict[str, int], checked: list[str], tmp_path: Path
) -> None:
    path = written(tmp_path, f"{CLIENTS}{SERVERS}{SERVICES}{REPLICATION}[guarantees]\n{entry}")
    plan = Plan(system=str(path), hosts=HostsPlan(make="lab:2"))
    plan = plan.with_key(f"limits.{key}", 0) if key else plan
    run = run_op_value(checks.check(plan, "plan"), system_of(plan), ensemble_of(plan))
    assert {name: limit for name, limit in run["bounds"].items() if name in LIMITS} == limits
    assert sorted(set(LIMITS.values()).difference(run["unjudged"])) == checked


def test_only_a_primary_has_limits(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"durability.*with \[replication\], a limit"):
        create(tmp_path, f"{CLIENTS}{SERVERS}{SERVICES}[guarantees]\ndurability = 100")
    with pytest.raises(UsageError, match=r"lost_writes.*applies only to primary-replica"):
        checks.check(Plan(hosts=HostsPlan(make="lab:3")).with_key("limits.lost_writes", 5), "plan")
