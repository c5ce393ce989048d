"""Targets, shapes, limits and storms where services run beside the members, and deciders replace a primary."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from onethrone.nemesis.faults import Fault, resolve
from onethrone.nemesis.limits import Limits, within
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import ClusterView, pick, rng_of

MEMBERS, STORE = ("db1", "db2"), ("s1", "s2", "s3")
VIEW = ClusterView(MEMBERS, leader="db2", services=(*STORE, "proxy"), deciders=STORE)
VOTING = replace(VIEW, deciders=())
"""The same services beside members that vote."""
BESIDE = ClusterView(("db1", "db2", "db3"), leader="db2", deciders=("db1", "db2", "db3"))
"""A Sentinel beside each member."""


def cut_from(host: str, shape: str, targets: str, view: ClusterView = VIEW, seed: int = 1) -> set[str]:
    return set(resolve(Fault("f1", "partition", 0, 1, targets, shape), view, seed).grudge.get(host, ()))


@pytest.mark.parametrize(
    ("target", "members", "deciders"),
    [
        *((word, set(), 3) for word in ("store", "sentinels")),
        *((word, set(), 1) for word in ("voter", "sentinel", "minority")),
        ("majority", set(), 2),
        ("majority-with-leader", {"db2"}, 2),
        ("majority-without-leader", {"db1"}, 2),
        ("all", {"db1", "db2"}, 0),
        ("leader, host:s2, sentinel", {"db2"}, 2),
        ("host:proxy", {"proxy"}, 0),
    ],
)
def test_targets_about_a_quorum_mean_the_deciders(target: str, members: set[str], deciders: int) -> None:
    for seed in range(10):
        hosts = set(pick(target, VIEW, rng_of(seed, "f1")).hosts)
        assert (hosts - set(STORE), len(hosts & set(STORE))) == (members, deciders)


def test_a_primary_that_is_a_decider_counts_toward_their_majority() -> None:
    assert len(hosts := pick("majority-with-leader", BESIDE, rng_of(1, "f1")).hosts) == 2
    assert "db2" in hosts
    assert pick("majority-without-leader", BESIDE, rng_of(1, "f1")).hosts == ("db1", "db3")


@pytest.mark.parametrize(
    ("shape", "targets", "view", "cut"),
    [
        ("isolate", "leader", VIEW, {"db1", *STORE, "proxy"}),
        ("from-store", "leader", VIEW, set(STORE)),
        ("from-peers", "leader", VIEW, {"db1"}),
        ("split", "leader, host:s1", VIEW, {"db1", "s2", "s3", "proxy"}),
        ("link", "leader, host:s1", VIEW, {"s1"}),
        ("isolate", "leader", VOTING, {"db1"}),
        ("shatter", "", VOTING, {"db1"}),
        ("isolate", "host:proxy", VOTING, {"proxy"}),
        ("link", "leader, host:s1", VOTING, {"s1"}),
    ],
)
def test_a_cut_reaches_services_if_they_decide_or_are_named(
    shape: str, targets: str, view: ClusterView, cut: set[str]
) -> None:
    assert cut_from("db2", shape, targets, view) == cut


def test_halves_put_either_part_of_the_deciders_on_the_side_of_the_primary() -> None:
    cuts = [cut_from("db2", "halves", "", seed=seed) for seed in range(20)]
    assert all("db1" in cut for cut in cuts)
    assert {len(cut.intersection(STORE)) for cut in cuts} == {1, 2}


@pytest.mark.parametrize(
    ("faults", "refused"),
    [
        ([("kill", "leader", ""), ("kill", "voter", "")], False),
        ([("partition", "leader", "isolate"), ("pause", "host:proxy", "")], False),
        ([("partition", "leader, sentinel", "split")], False),
        ([("kill", "majority", "")], True),
        ([("partition", "leader", "from-store"), ("kill", "follower", "")], True),
    ],
)
def test_max_down_holds_for_members_and_services_separately(faults: list[tuple[str, str, str]], refused: bool) -> None:
    lines = [Fault(f"f{n}", kind, 1, 1, targets, shape) for n, (kind, targets, shape) in enumerate(faults)]
    schedule = Schedule.storm_only(lines, servers=2, end_s=3)
    assert bool(within(schedule, Limits(1), MEMBERS, services=VIEW.services, deciders=STORE)[1]) == refused
