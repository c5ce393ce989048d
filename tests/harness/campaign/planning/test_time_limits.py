"""A campaign's runs are fitted into its length, and its first runs check that its systems start."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.harness.campaign.planning import first_runs
from onethrone.harness.campaign.planning.plan import from_document
from onethrone.harness.campaign.planning.time_limits import SLOW_BOOT_S, RunLength

pytestmark = pytest.mark.needs_plugins


def etcd(**keys: Any) -> RunLength:
    plan = from_document({"targets": [{"system": "etcd"}], **keys})
    return RunLength(plan, plan.targets[0])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("left_s", "turns", "limit_s"),
    [(3600, 1, 120), (220, 1, 120), (219, 1, 189), (100, 1, 70), (200, 2, 70), (60, 2, 20)],
    ids=["usual", "another fits", "the last is longer", "shortened", "shared", "never below the shortest"],
)
def test_a_run_gets_the_time_limit_with_which_it_finishes_in_time(left_s: float, turns: int, limit_s: float) -> None:
    length = etcd()
    length.record(limit_s=120, history_s=140, took_s=150)
    assert length.limit_s(left_s, turns) == limit_s
    assert (length.fits(50), length.fits(49)) == (True, False)


def test_the_first_run_leaves_half_of_a_short_campaign_unless_the_user_set_its_length() -> None:
    assert etcd().limit_s(180) == 78
    assert [etcd(time={"limit_s": 120}).limit_s(left_s) for left_s in (140, 100)] == [120, 88]


@pytest.mark.slow
def test_the_first_run_of_a_slow_system_gets_nearly_all_of_a_short_campaign() -> None:
    plan = from_document({"targets": [{"system": "patroni"}]})
    length = RunLength(plan, plan.targets[0])
    assert length.limit_s(length.usual_s) == length.usual_s - SLOW_BOOT_S - length.overhead_s
    assert length.limit_s(600) == 600 - SLOW_BOOT_S - length.overhead_s > length.usual_s, "a second run is too short"


def test_neither_a_download_nor_one_slow_run_shortens_later_runs_much() -> None:
    length = etcd()
    length.record(limit_s=120, history_s=125, took_s=900)
    assert length.overhead_s == 50
    for history_s in (2000, 125, 125, 125):
        length.record(limit_s=120, history_s=history_s, took_s=history_s + 5)
    assert length.overhead_s == 10


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hosts", "systems", "at_once"),
    [
        ({"jobs": 2}, ["etcd", "zookeeper"], ["etcd", "zookeeper"]),
        ({"jobs": 1}, ["etcd", "zookeeper"], ["etcd"]),
        ({"ensembles": ["a,b,c"]}, ["etcd", "zookeeper"], ["etcd"]),
        ({"jobs": 1}, ["etcd", "onethrone"], []),
        ({}, ["onethrone"], []),
    ],
)
def test_only_a_system_that_starts_at_once_is_checked_by_its_first_run(
    hosts: dict[str, Any], systems: list[str], at_once: list[str]
) -> None:
    plan = from_document({"hosts": hosts, "targets": [{"system": system} for system in systems]})
    assert [target.name for target in first_runs.starting_at_once(plan, plan.hosts.ensembles[0])] == at_once
