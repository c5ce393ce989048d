"""The tables `[services]` and `[replication]` of a system file."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.schema import Replication
from onethrone.harness import UsageError
from onethrone.harness.plan import checks
from onethrone.harness.plan.schema import HostsPlan, Plan
from onethrone.harness.systems.interface import Ensemble, Node, ServerSpec, System
from onethrone.harness.systems.toml_system.system import COMMANDS, load_class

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
deciders = ["store"]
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
    beside = create(tmp_path, SERVERS + '[replication]\ndeciders = ["servers"]').profile().replication
    assert beside == Replication(("n1", "n2"))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (REPLICATION, "deciders: needs some of servers, not 'store'"),
        ("[services.store]\ncount = 2", "start: needs the command"),
        ('[services.store]\nstart = "x"\ncount = 10', "count"),
        ('[services.host]\nstart = "x"', "no placeholder"),
        ('[services.stores]\nstart = "x"', "also the name of a setting"),
        ("[services]\nstore = 3", "needs a table"),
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
