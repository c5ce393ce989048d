"""Targets that are lists, hosts and references: what they choose, what is refused, and what is left without a fault."""

from __future__ import annotations

import itertools
import re

import pytest
from msgspec.structs import replace

from onethrone.nemesis.faults import FaultSpec, When, resolve
from onethrone.nemesis.limits import Limits, within
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse
from onethrone.nemesis.schedule_cursor import WAIT, ScheduleCursor
from onethrone.nemesis.targets import ClusterView, pick, rng_of
from tests.support.nemesis_checks import kills

HOSTS = ("n1", "n2", "n3", "db-4")
VIEW = ClusterView(HOSTS, leader="n2", aimed={"f1": ("n3", "n1"), "f2": ("n2",)})


@pytest.mark.parametrize(
    ("targets", "hosts"),
    [
        ("n3", ("n3",)),
        ("host:db-4,leader", ("db-4", "n2")),
        ("@f1", ("n3", "n1")),
        ("@f1.2", ("n1",)),
        ("@f1.3", ()),
        ("@f9", ()),
        ("follower except @f1", ("db-4",)),
        ("all  except leader and @f1.1", ("n1", "db-4")),
        ("follower preferring @f1.2", ("n1",)),
        ("follower preferring @f2 except @f1", ("db-4",)),
        ("@f2, leader", ("n2",)),
        ("leader except @f2", ()),
        ("@f1, follower", ("n3", "n1", "db-4")),
        ("all, random", HOSTS),
    ],
)
def test_a_list_chooses_these_servers_whatever_the_seed(targets: str, hosts: tuple[str, ...]) -> None:
    assert {pick(targets, VIEW, rng_of(seed, "f3")).hosts for seed in range(10)} == {hosts}


def test_a_name_reaches_a_permanently_broken_server_but_never_a_protected_one() -> None:
    view = replace(VIEW, broken=frozenset({"n3"}), protected=frozenset({"n1"}))
    assert pick("@f1, n1", view, rng_of(1, "f3")).hosts == ("n3",)


def test_a_list_of_two_names_both_ends_of_a_link() -> None:
    for seed in range(10):
        assert resolve(FaultSpec("f3", "partition", 0, 1, "n3, leader", "one-way"), VIEW, seed).grudge == {"n2": ["n3"]}


def test_a_link_of_a_reference_to_nobody_is_not_picked_at_random() -> None:
    assert resolve(FaultSpec("f3", "partition", 0, 1, "@f9", "link"), VIEW, 1).hosts == ()


@pytest.mark.parametrize(
    ("targets", "error"),
    [
        (("leeder",), "unknown target 'leeder'"),
        (("leader,",), "unknown target ''"),
        (("all except",), "unknown target 'all except'"),
        (("host:",), "unknown target 'host:'"),
        (("leader, reporter",), "reporter cannot be combined with other targets"),
        (("leader preferring n1",), "`preferring` only works with"),
        (("@f1",), "fault f1: targets: @f1: no earlier fault has the id f1"),
        (("all except @f2", "leader"), "no earlier fault has the id f2"),
        (("leader", "@f1.2"), "f1 only targets leader"),
    ],
)
def test_targets_that_mean_nothing_are_refused(targets: tuple[str, ...], error: str) -> None:
    with pytest.raises(ScheduleError, match=re.escape(error)):
        parse(kills(*targets).to_json())


@pytest.mark.parametrize(
    ("first", "error"),
    [
        (FaultSpec("f1", "partition", 1, 1, shape="halves"), "f1 has no targets"),
        (FaultSpec("f1", "rolling-restart", 1, 1, "oldest"), "f1 is a sequence of faults"),
    ],
)
def test_a_reference_needs_a_fault_with_one_set_of_targets(first: FaultSpec, error: str) -> None:
    schedule = kills("leader", "@f1")
    with pytest.raises(ScheduleError, match=error):
        parse(replace(schedule, faults=(first, schedule.faults[1])).to_json())


@pytest.mark.parametrize(
    ("targets", "left"),
    [
        (("leader", "@f1", "@f1", "follower except @f1"), ["leader", "@f2", "follower except @f2"]),
        (("leader", "follower except @f1"), ["follower"]),
        (("leader, follower", "@f1.2", "@f1.1", "@f1.2"), ["follower", "leader", "@f2"]),
        (("followers", "@f1", "@f1.2"), ["followers", "@f2.2"]),
        (("leader", "follower preferring @f1", "@f1"), ["follower", "@f2"]),
        (("followers", "@f1.2"), ["follower"]),
    ],
)
def test_the_first_fault_that_refers_to_a_removed_one_inherits_its_targets(
    targets: tuple[str, ...], left: list[str]
) -> None:
    schedule = kills(*targets)
    assert [fault.targets for fault in schedule.only(schedule.faults[1:]).faults] == left


def test_every_subset_of_a_schedule_with_references_is_valid() -> None:
    schedule = kills(
        "leader, follower",
        "@f1.2",
        "minority except @f2",
        "@f3, @f1.1",
        "@f4.2, @f2",
        "voter preferring @f5 except @f2",
    )
    waiting = FaultSpec("f7", "kill", 7, 1, "reporter", when=When("elected", "@f2", within_s=1))
    faults = (*schedule.faults, waiting, FaultSpec("f8", "pause", 9, 1, "@f7"))
    for size in range(len(faults) + 1):
        for kept in itertools.combinations(faults, size):
            assert len(parse(replace(schedule, faults=faults).only(kept).to_json()).faults) == size


def test_a_fault_phase_that_ends_early_leaves_no_reference_to_a_round_that_did_not_run() -> None:
    rounds = [FaultSpec(f"f{number}", "kill", 5.0 * number, 1, "leader", after="converged") for number in (1, 2)]
    faults = (*rounds, FaultSpec("f3", "pause", 15, None, "@f2"))
    cursor = ScheduleCursor(
        Schedule(
            seed=1,
            servers=3,
            duration_s=18,
            warm_up_s=1,
            majority_at_s=16,
            full_recovery_at_s=17,
            faults=faults,
            until="converged",
            limit_s=18,
        )
    )
    while cursor.next is not None:
        cursor.advance(3.0 if cursor.next.step == WAIT else 0.0)
    recorded = parse(cursor.recorded().to_json())
    assert [(fault.id, fault.targets) for fault in recorded.faults] == [("f1", "leader"), ("f3", "leader")]


@pytest.mark.parametrize(("second", "refused"), [("@f1", []), ("leader", ["f2"]), ("follower except @f1", ["f2"])])
def test_two_faults_of_the_same_server_count_once_against_max_down(second: str, refused: list[str]) -> None:
    assert list(within(kills("leader", second), Limits(max_down=1), ClusterView(HOSTS))[1]) == refused
