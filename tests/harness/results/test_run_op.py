"""The op `run` states what a system guarantees: deadlines in seconds, and what is not enforced, and why."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from onethrone.checker.model.extensions import parse_run
from onethrone.harness import UsageError
from onethrone.harness.results.run_op import run_value
from onethrone.harness.systems import mixed
from onethrone.harness.systems.interface import Ensemble, GuaranteeSpec, Node, Profile, Timing
from onethrone.harness.systems.onethrone_system import Onethrone
from onethrone.harness.systems.zookeeper_protocol.settings import ZooKeeperSettings

THREE = Ensemble({f"n{sid}": Node(f"n{sid}", sid) for sid in (1, 2, 3)})


class WithoutGuarantees(Onethrone):
    """The built-in server with other guarantees, and without clients."""

    guarantees: Sequence[GuaranteeSpec] = ()

    def profile(self) -> Profile:
        return Profile("bare", self.guarantees, Timing(detect_s=1.0))

    def clients(self) -> Any:
        return None


@pytest.mark.needs_plugins
@pytest.mark.parametrize("tick_ms", [1, 7, 100, 333, 500, 2000])
@pytest.mark.parametrize(("init_limit", "sync_limit", "most_ms"), [(4, 2, 1000), (1, 9, 1), (10, 5, 60_000)])
def test_the_deadlines_that_a_run_states_are_those_of_histories_that_state_none(
    tick_ms: int, init_limit: int, sync_limit: int, most_ms: int
) -> None:
    from onethrone.plugins.zookeeper.system import ZooKeeper

    settings = ZooKeeperSettings(tick_ms, init_limit, sync_limit, most_ms)
    for kind in (Onethrone, ZooKeeper):
        value = run_value("x", 0, kind(settings, THREE), THREE)
        stated = parse_run(value)
        silent = parse_run({**value, "bounds": {}})
        assert stated.deadlines.convergence_s is not None
        assert stated.deadlines.stepping_down_s is not None
        assert stated.convergence_ns == silent.convergence_ns
        assert stated.stepping_down_ns == silent.stepping_down_ns


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("system", "by_host", "enforced"),
    [
        ("etcd", {}, ["linearizable-reads", "linearizable"]),
        ("onethrone", {}, None),
        ("zookeeper", {}, ["linearizable"]),
        ("zookeeper", {"n2": "onethrone"}, None),
    ],
)
def test_linearizable_reads_are_enforced_only_by_a_system_that_says_so(
    system: str, by_host: dict[str, str], enforced: list[str] | None
) -> None:
    value = run_value("x", 0, mixed.create(system, by_host, None, THREE), THREE)
    assert value.get("claimed") == enforced
    assert "linearizable-reads" not in value["unjudged"], "older checkers refuse a name that they do not know"


def test_a_mixed_ensemble_guarantees_linearizable_reads_only_if_all_its_systems_do() -> None:
    spec = GuaranteeSpec("linearizable-reads")
    assert [mixed._weakest([[spec], other])[0].kind for other in ([spec], [])] == ["always", "reported"]


def test_a_deadline_of_the_plan_takes_the_place_of_the_systems_and_of_its_formula() -> None:
    value = run_value("x", 0, Onethrone(ZooKeeperSettings(), THREE), THREE, {"convergence_s": 6.0})
    assert value["bounds"] == {"convergence_s": 6.0, "stepping_down_s": 4.0, "boot_s": 15.0, "detection_s": 1.0}
    assert list(value["why"]) == ["stepping-down"]


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("system", "by_host", "boot_s", "complete"),
    [
        ("onethrone", {}, 15, True),
        ("zookeeper", {}, 60, False),
        ("onethrone", {"n2": "zookeeper"}, 60, False),
        ("etcd", {}, 30, False),
    ],
)
def test_only_our_own_server_reports_completely_and_the_slowest_boot_counts(
    system: str, by_host: dict[str, str], boot_s: float, complete: bool
) -> None:
    value = run_value("x", 0, mixed.create(system, by_host, None, THREE), THREE)
    assert (value["bounds"]["boot_s"], value["bounds"]["detection_s"]) == (
        boot_s,
        10.0 if system == "zookeeper" else 1.0,
    )
    assert (value["complete_reports"], "reports_from" in value) == (complete, not complete)


@pytest.mark.needs_plugins
def test_what_a_system_does_not_guarantee_is_not_checked_and_the_reason_stands_beside_it() -> None:
    from onethrone.plugins.zookeeper.system import ZooKeeper

    value = run_value("x", 0, ZooKeeper(ZooKeeperSettings(), THREE), THREE)
    assert value["unjudged"] == ["evidence"]
    assert "does not log the epoch" in value["why"]["evidence"]


def test_without_clients_durability_is_not_checked() -> None:
    system = WithoutGuarantees(ZooKeeperSettings(), THREE)
    system.guarantees = [
        GuaranteeSpec("convergence", "within", 3.0),
        GuaranteeSpec("stepping-down", "reported", 2.0, why="it never does"),
    ]
    value = run_value("x", 0, system, THREE)
    assert value["unjudged"] == ["stepping-down", "durability", "availability", "catch-up"]
    assert value["why"]["durability"] == "Onethrone has no read/write client for bare"
    assert value["bounds"] == {"convergence_s": 3.0, "stepping_down_s": 2.0, "boot_s": 15.0, "detection_s": 0.5}


def test_a_system_that_states_no_deadline_is_refused() -> None:
    with pytest.raises(UsageError, match="bare declares no deadline for convergence"):
        run_value("x", 0, WithoutGuarantees(ZooKeeperSettings(), THREE), THREE)
