"""Generated membership changes are possible, and each comes with another fault."""

from __future__ import annotations

from itertools import accumulate
from typing import Any

import pytest
from msgspec.structs import replace

from onethrone.nemesis.faults import FaultSpec, resolve
from onethrone.nemesis.member_rounds import ADD, MEMBERSHIP_FAULT_TYPES, PARTNERS, REMOVE, REPLACE, MembershipOptions
from onethrone.nemesis.membership_validation import impossible
from onethrone.nemesis.schedule import Schedule, ScheduleError, mistakes
from onethrone.nemesis.targets import ClusterView
from tests.support.generated_schedules import generate

SEEDS = range(8)


def generated(
    seed: int, servers: int = 3, fault_types: Any = MEMBERSHIP_FAULT_TYPES + PARTNERS, **options: Any
) -> Schedule:
    return generate(seed, servers, 120.0, fault_types=fault_types, **options)


def changes_of(schedule: Schedule) -> list[FaultSpec]:
    return [fault for fault in schedule.faults if fault.type in MEMBERSHIP_FAULT_TYPES]


@pytest.mark.slow
@pytest.mark.parametrize("servers", [3, 5])
@pytest.mark.parametrize(
    "changes", [MembershipOptions(), MembershipOptions(spares=0), MembershipOptions(spares=1, same_host=False)], ids=str
)
def test_generated_membership_changes_are_possible_and_leave_three_voters(
    servers: int, changes: MembershipOptions
) -> None:
    for schedule in (generated(seed, servers, changes=changes) for seed in SEEDS):
        assert not list(mistakes(schedule))
        assert not impossible(schedule.faults, servers)
        assert schedule.spares <= changes.spares
        voters = accumulate(((f.type == ADD) - (f.type == REMOVE) for f in schedule.faults), initial=servers)
        assert all(count >= 3 for fault, count in zip(schedule.faults, voters, strict=False) if fault.after)
        assert changes.same_host or all(f.targets != "removed" and "onto" not in f.params for f in schedule.faults)
        assert not any("join" in fault.params for fault in schedule.faults)
        assert sum(fault.for_s is None for fault in schedule.faults) == 1  # more could leave no majority of three


def test_a_fault_strikes_at_each_change_once_the_system_accepts_changes() -> None:
    victims = set()
    for schedule in (
        generated(seed, changes=MembershipOptions(settle_s=5.0), chosen=["member-change"]) for seed in range(40)
    ):
        assert {fault.type for fault in changes_of(schedule)} == set(MEMBERSHIP_FAULT_TYPES)
        for change in changes_of(schedule):
            [partner] = [f for f in schedule.faults if f is not change and -5 < f.at_s - change.at_s <= 1.5]
            assert partner.type in PARTNERS
            assert change.at_s < schedule.end_s(partner)
            victims.add(partner.targets.replace(change.id, "own"))
    assert victims == {"leader", "follower", "@own", "@own.1", "@own.2"}


@pytest.mark.parametrize("servers", [3, 5, 7])
def test_only_both_overlapping_removals_give_the_isolated_leader_a_majority(servers: int) -> None:
    partition, first, second, *_ = generated(1, servers, chosen=["overlapping-changes"]).faults
    view = ClusterView(tuple(f"n{number + 1}" for number in range(servers)), leader="n2")
    side = resolve(partition, view, 1).targets
    assert servers - 2 < 2 * len(side) <= servers - 1
    for removal in (resolve(fault, replace(view, aimed={partition.id: side}), 1) for fault in (first, second)):
        assert (removal.fault.type, removal.fault.params["via"], removal.hosts[0] in side) == (REMOVE, "n2", False)


def test_an_even_number_of_voters_is_split_in_half() -> None:
    faults = generated(1, fault_types=[ADD, "partition"], chosen=["member-change"]).faults
    splits = [(f.scenario, f.targets) for f in faults if f.shape == "split" and f.scenario.startswith("member-change")]
    assert splits == [("member-change.1", "leader, follower")]  # of four voters, and not of five


def test_a_leader_that_cannot_be_removed_is_not_picked() -> None:
    assert "leader" not in {
        fault.targets for fault in changes_of(generated(1, changes=MembershipOptions(removes_leader=False)))
    }
    assert "leader" in {fault.targets for fault in changes_of(generated(1))}


def test_a_generated_removal_is_skipped_if_an_earlier_addition_has_failed() -> None:
    removal = next(fault for fault in generated(1, chosen=["member-change"]).faults if fault.type == REMOVE)
    three, four = (ClusterView(("n1", "n2", "n3", "n4")[:count], leader="n1") for count in (3, 4))
    assert [len(resolve(removal, view, 1).hosts) for view in (three, four)] == [0, 1]


@pytest.mark.parametrize(
    ("fault_type", "changes"),
    [(REMOVE, MembershipOptions()), (ADD, MembershipOptions(0)), (REPLACE, MembershipOptions(0, False))],
)
def test_a_fault_type_that_cannot_be_generated_is_refused(fault_type: str, changes: MembershipOptions) -> None:
    with pytest.raises(ScheduleError, match=f"cannot generate {fault_type} faults"):
        generated(1, fault_types=[fault_type, "kill"], changes=changes)
