"""A schedule with membership changes is refused if it is impossible, and stays possible when it is made smaller."""

from __future__ import annotations

import contextlib
import random
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan.options import Options
from onethrone.harness.plan.written_schedule import complete
from onethrone.harness.reproduce.shrink import passes
from onethrone.harness.reproduce.shrink.search import Case, Search
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.runs.options import plan_of
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.member_rounds import MEMBERSHIP_FAULT_TYPES, PARTNERS
from onethrone.nemesis.membership_validation import impossible
from onethrone.nemesis.schedule import Schedule, mistakes
from tests.support.generated_schedules import generate

FAULT_TYPES = {"add": "add-member", "remove": "remove-member", "replace": "replace-member"}


def faults(text: str) -> list[dict[str, Any]]:
    """The faults of a text such as "add spare; kill n4"."""
    pairs = (fault.split() for fault in text.split(";"))
    return [
        {"type": FAULT_TYPES.get(fault_type, fault_type), "targets": targets}
        | ({} if fault_type in FAULT_TYPES else {"for": 1})
        for fault_type, targets in pairs
    ]


def text_of(schedule: Schedule) -> str:
    return "; ".join(f"{fault.type.removesuffix('-member')} {fault.targets}" for fault in schedule.faults)


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("remove n4; add spare", "f1: n4 is a spare host, and no earlier fault adds it to the cluster"),
        ("kill n4; add spare", "f1: n4 is a spare host"),
        ("add n2", "f1: n2 is already a member"),
        ("add spare; add @f1", "f2: n4 is already a member"),
        ("replace n1; remove n1", "f2: n1 was already removed"),
        ("remove leader; replace @f1", "f2: @f1 was already removed"),
        ("replace leader; add removed; add removed", "f3: no removed server is available"),
        ("remove leader; remove leader; remove leader", "f3: it would remove the last member"),
        ("partition spare", "f1: no spare host is left"),
        ("partition n4; add n4; remove n4; add n4", ""),
        ("remove leader; add n1", ""),
        ("remove leader; add n1; remove @f1", ""),
        ("replace leader; remove @f1; add @f1", ""),
        ("remove n1; kill removed; add removed; remove n1", ""),
    ],
)
def test_an_impossible_change_is_refused_before_the_run(text: str, error: str) -> None:
    options = Options(system="etcd", hosts="lab:3", schedule=faults(text))
    with contextlib.ExitStack() as stack, pytest.raises(UsageError, match=error) if error else contextlib.nullcontext():
        dry_run(plan_of(options, stack, dry_run=True)[0])


@pytest.mark.parametrize(
    ("text", "left"),
    [
        ("add spare; kill @f1; remove @f1; kill leader", "kill leader"),
        ("add spare; partition n4; remove leader; pause @f3", "pause leader"),
        ("replace leader; kill @f1.2; pause @f1.1", "pause leader"),
        ("replace follower; add @f1; kill @f2", ""),
        ("replace follower; add removed", ""),
        ("replace n1; add n1", ""),
        ("add spare; add spare; remove leader; remove follower", "add spare; remove leader"),
        ("remove leader; remove follower", "remove follower"),
    ],
)
def test_the_faults_that_need_a_change_are_left_out_with_it(text: str, left: str) -> None:
    schedule = complete(faults(text), servers=3, seed=0)
    assert text_of(schedule.only(schedule.faults[1:])) == left


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("scenario", "voters_min"), [("member-change", 3), ("overlapping-changes", 1)])
def test_any_part_of_a_generated_schedule_is_possible(seed: int, scenario: str, voters_min: int) -> None:
    rng, schedule = (
        random.Random(seed),
        generate(seed, 3, 90, fault_types=MEMBERSHIP_FAULT_TYPES + PARTNERS, chosen=[scenario]),
    )
    for _ in range(10):
        part = schedule.only(fault for fault in schedule.faults if rng.random() < 0.6)
        assert not list(mistakes(part))
        assert not impossible(part.faults, 3, voters_min=voters_min)


@pytest.mark.parametrize(
    ("servers", "text", "smallest"),
    [
        (
            3,
            "kill leader; add spare; add spare; pause @f2; remove follower; remove leader",
            (3, "add spare; remove leader"),
        ),
        (5, "kill leader; remove follower; remove leader", (4, "remove leader")),
    ],
)
def test_shrinking_keeps_the_members_that_a_removal_needs(servers: int, text: str, smallest: tuple[int, str]) -> None:
    def fails(case: Case) -> tuple[int, ...]:
        assert not impossible(case.faults, case.schedule.servers, voters_min=3)
        return (0,) * ("remove leader" in text_of(case.schedule))

    search = Search(Case(complete(faults(text), servers, seed=0), (0,), SimulationParameters()), fails)
    best = search.run([passes.fewer_faults, passes.fewer_servers, passes.simpler_faults]).schedule
    assert (best.servers, text_of(best)) == smallest
