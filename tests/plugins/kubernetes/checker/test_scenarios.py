"""Each sign of the scenarios for Kubernetes has a history that shows it, and one that just misses it."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.conclusions.scenarios import Reach
from onethrone.plugins.kubernetes.nemesis.pod_scenarios import PodSign
from tests.checker.history_builder import HistoryBuilder
from tests.checker.scenario_histories import assert_reach, isolate, led_by_n1, story_name


def delete_pod(builder: HistoryBuilder, host: str, started: float) -> None:
    builder.fault(host, "delete-pod", [{"down": [host]}], 6, 7, scenario="it.1")
    builder.stopped(host, 6.01)
    builder.add("controller", "info", "kubelet", {"host": host, "event": "started"}, at=started)


def leader_pod_replaced(builder: HistoryBuilder, hits: bool) -> None:
    delete_pod(builder, "n1" if hits else "n2", started=8)


def replaced_in_partition(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n1", 5, 9)
    delete_pod(builder, "n1", started=8 if hits else 10)


def all_pods_replaced(builder: HistoryBuilder, hits: bool) -> None:
    for host in ("n1", "n2", "n3") if hits else ("n1", "n2"):
        delete_pod(builder, host, started=8)


@pytest.mark.parametrize(("kubernetes", "length_s", "count"), [(True, 38, 1), (True, 10, 0), (False, 38, 0)])
def test_any_long_isolation_of_a_pod_covers_the_long_partition(
    tmp_path: Path, kubernetes: bool, length_s: float, count: int
) -> None:
    builder = HistoryBuilder(3, scenarios={"it": [], "long-partition": ["long-partition"]}, kubernetes=kubernetes)
    builder.elect("n1", epoch=1, at=0.5)
    isolate(builder, "n3", 5, 5 + length_s)
    assert builder.check(tmp_path).scenarios["long-partition"] == Reach(count, count)


@pytest.mark.parametrize("hits", [True, False])
@pytest.mark.parametrize("sign", [sign.key for sign in PodSign])
def test_a_scenario_is_reached_only_if_the_history_shows_its_point(sign: str, hits: bool, tmp_path: Path) -> None:
    builder = led_by_n1(sign)
    globals()[story_name(sign)](builder, hits)
    assert_reach(builder, sign, hits, tmp_path)
