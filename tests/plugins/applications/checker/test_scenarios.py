"""Each sign of the scenarios for applications has a history that shows it, and one that just misses it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.plugins.applications.nemesis.client_scenarios import ClientSign
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.primary_builder import PrimaryHistoryBuilder
from tests.checker.scenario_histories import assert_reach, kill, story_name, with_evidence


def lost_reply(builder: HistoryBuilder, hits: bool) -> None:
    with_evidence(builder, "lose-replies", {"degraded": {"api": ["n2"]}}, packets=3 if hits else 0)
    kill(builder, "n3", 6, 7)


def proxy_restart(builder: HistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "kill", [{"down": ["lb" if hits else "api"]}], 5, 9, scenario="it.1")


def application_restart(builder: HistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "kill", [{"down": ["api" if hits else "lb"]}], 5, 9, scenario="it.1")


def old_primary_back(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    kill(builder, "n1", 5, 9)
    builder.promote("n2", 7)
    if hits:
        builder.streams("n1", "n2", 10)


def silent_primary(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    others = "n2 d1 d2 d3 api" if hits else "n2 d1 d2 d3"
    builder.fault("f1", "partition", partition("n1", others), 5, 9, scenario="it.1")
    builder.promote("n2", 7)


def switchover(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "step-down", [], 5, 9, hosts=["n1"], scenario="it.1")
    if hits:
        builder.promote("n2", 7)


def dead_seed(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "kill", [{"down": ["d1"]}], 3, 9 if hits else 6, scenario="it.1")
    kill(builder, "n1", 5, 9)
    builder.promote("n2", 7)


def long_outage(builder: HistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "refuse", partition("api", "n1 n2"), 5, 38 if hits else 20, scenario="it.1")


def changed_address(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    moved = ["n2" if hits else "n1"]
    builder.fault("f1", "new-address", [{"down": moved}], 3, 4, moved=moved, scenario="it.1")
    builder.promote("n2", 7)


@pytest.mark.parametrize("hits", [True, False])
@pytest.mark.parametrize("sign", [sign.key for sign in ClientSign])
def test_a_scenario_is_reached_only_if_the_history_shows_its_point(sign: str, hits: bool, tmp_path: Path) -> None:
    run: dict[str, Any] = {"scenarios": {"it": [sign]}}
    services = {host: {"sid": sid, "role": "service", "used_by": []} for sid, host in enumerate(("api", "lb"), 20)}
    services["migrate"] = {"sid": 22, "role": "service", "used_by": ["api"]}  # a job, which no fault touches
    run |= {"ensemble": services, "proxies": ["lb"], "applications": {"api": {"kind": "http", "host": "api"}}}
    builder = PrimaryHistoryBuilder(3, run)
    globals()[story_name(sign)](builder, hits)
    assert_reach(builder, sign, hits, tmp_path)
