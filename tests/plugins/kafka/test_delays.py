"""Each of Kafka's long delays is allowed for the faults that can cause it, and for no others."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.checker.history_builder import partition
from tests.checker.primary_builder import COORDINATORS, PrimaryHistoryBuilder

CONTROLLERS = " ".join(COORDINATORS)
LAG = {"replica_lag_time_max_ms": 20_000}
TIMEOUT = {"request_timeout_ms": 20_000}


def cluster(**settings: Any) -> PrimaryHistoryBuilder:
    """n1 leads n2 and n3. Writes have a deadline of 11 s."""
    settings = {"acks": "all", "socket_connection_setup_timeout_max_ms": 0} | settings
    run = {"plugins": ["kafka"], "settings": settings, "client_timeout_s": 1}
    return PrimaryHistoryBuilder(3, run, replicas_required=1 if settings["acks"] == "all" else 0)


def codes_after_stall(builder: PrimaryHistoryBuilder, folder: Path, since: int, until: int) -> list[str]:
    """Returns the codes of the violations if n1 fails every write between two times."""
    builder.writes("n1", 1, 1, since)
    builder.writes("n1", since, since, until, "info")
    builder.writes("n1", until, until, 102)
    return [one.code for one in builder.finish(100, n1=[[1, 101]]).check(folder).violations]


@pytest.mark.parametrize(
    ("sides", "settings", "until", "codes"),
    [
        pytest.param(("n1", "n3"), LAG, 45, [], id="the follower still sends heartbeats"),
        pytest.param(("n1", "n3"), LAG, 55, ["not-serving"], id="longer than the setting allows"),
        pytest.param((f"n1 n2 {CONTROLLERS}", "n3"), LAG, 45, ["not-serving"], id="its session expires instead"),
        pytest.param(("n2", "n3"), LAG, 45, ["not-serving"], id="followers do not fetch from each other"),
        pytest.param(("n1", "n3"), LAG | {"acks": "1"}, 45, ["not-serving"], id="writes do not wait for it"),
    ],
)
def test_writes_may_wait_for_a_lagging_follower(
    sides: tuple[str, str], settings: dict[str, Any], until: int, codes: list[str], tmp_path: Path
) -> None:
    builder = cluster(**settings)
    builder.hit(partition(*sides), 10, 80)
    assert codes_after_stall(builder, tmp_path, 10, until) == codes


@pytest.mark.parametrize(
    ("down", "codes"),
    [("n3 d1 d2", []), ("n3 d1", ["not-serving"]), ("d1 d2", ["not-serving"])],
)
def test_only_a_quorum_of_controllers_can_remove_a_follower(down: str, codes: list[str], tmp_path: Path) -> None:
    builder = cluster()
    for host in down.split():
        builder.kill(host, 10, 50)
    builder.streams("n3", "n1", 51)
    assert codes_after_stall(builder, tmp_path, 10, 45) == codes


@pytest.mark.parametrize(
    ("in_sync", "listed_at", "codes"),
    [
        pytest.param(["n1", "n2"], 15, ["not-serving"], id="it had been removed"),
        pytest.param(["n1", "n2", "n3"], 15, [], id="it was still in sync"),
        pytest.param(["n1", "n2"], 3, [], id="it may have been added again before it died"),
    ],
)
def test_writes_do_not_wait_for_a_dead_follower_that_kafka_has_removed(
    in_sync: list[str], listed_at: float, codes: list[str], tmp_path: Path
) -> None:
    builder = cluster()
    builder.kill("n3", 5, 90)
    builder.add("n1", "info", "replicas", {"in_sync": in_sync}, at=listed_at)
    for host in ("d1", "d2"):
        builder.kill(host, 50, 85)
    builder.streams("n3", "n1", 91)
    assert codes_after_stall(builder, tmp_path, 50, 85) == codes


@pytest.mark.parametrize(
    ("fault_type", "effects", "until", "codes"),
    [
        ("partition", partition("n1", "n3"), 40, []),
        ("partition", partition("n1", "n3"), 50, ["not-serving"]),
        ("partition", partition("n2", "n3"), 40, ["not-serving"]),
        ("pause", [{"paused": ["n3"]}], 40, ["not-serving"]),
        ("pause", [{"paused": ["d1"]}], 40, ["not-serving"]),
        ("host-kill", [{"down": ["d1"]}], 40, []),
        ("kill", [{"down": ["d1"]}], 40, ["not-serving"]),
    ],
)
def test_a_dead_connection_may_outlast_a_silent_fault(
    fault_type: str, effects: Any, until: int, codes: list[str], tmp_path: Path
) -> None:
    builder = cluster(**TIMEOUT)
    builder.fault("f1", fault_type, effects, 12, 15)
    assert codes_after_stall(builder, tmp_path, 12, until) == codes


def test_a_broker_may_wait_for_a_controller_while_that_is_paused(tmp_path: Path) -> None:
    builder = cluster(**TIMEOUT)
    builder.fault("f1", "pause", [{"paused": ["d1"]}], 12, 60)
    assert codes_after_stall(builder, tmp_path, 12, 40) == []


def test_an_isolated_leader_has_the_plain_deadline(tmp_path: Path) -> None:
    builder = cluster(**TIMEOUT)
    builder.hit(partition("n1", f"n2 n3 {CONTROLLERS}"), 10, 50)
    builder.promote("n2", 25, "n3")
    builder.streams("n1", "n2", 51)
    assert [one.code for one in builder.finish().check(tmp_path).violations] == ["no-leader"]


def test_a_failover_is_not_explained_as_a_lack_of_controllers(tmp_path: Path) -> None:
    builder = cluster()
    builder.hit(partition("n1", f"n2 n3 {CONTROLLERS}"), 10, 50)
    builder.writes("n1", 1, 1, 10)
    builder.promote("n2", 18, "n3")
    builder.writes("n2", 10, 10, 19, "info")
    builder.writes("n2", 19, 19, 102)
    builder.streams("n1", "n2", 51)
    results = builder.finish(100, n2=[[1, 101]]).check(tmp_path).results
    assert "no controller" not in " ".join(gap.describe() for result in results for gap in result.gaps)


@pytest.mark.parametrize(
    ("effects", "until", "is_slow"),
    [
        pytest.param(partition("n3", CONTROLLERS), 45, False, id="it is partitioned from the controllers"),
        pytest.param([{"down": ["d1", "d2"]}], 45, False, id="the controllers have no quorum"),
        pytest.param(partition("n3", CONTROLLERS), 20, True, id="it is still booting long after the partition"),
        pytest.param([{"down": ["d1"]}], 45, True, id="the controllers have a quorum"),
        pytest.param(partition("n3", "n1 n2"), 45, True, id="it is partitioned only from the brokers"),
    ],
)
def test_a_broker_cannot_boot_without_the_controllers(effects: Any, until: int, is_slow: bool, tmp_path: Path) -> None:
    builder = cluster()
    builder.hit(effects, 9, until)
    builder.hit([{"down": ["n3"]}], 10, 11)
    builder.stopped("n3", 10.01)
    builder.started("n3", 11.01)
    builder.streams("n3", "n1", 50)
    verdict = builder.finish(100).check(tmp_path)
    assert ("slow-boot" in {reason.code for reason in verdict.inconclusive}) == is_slow
