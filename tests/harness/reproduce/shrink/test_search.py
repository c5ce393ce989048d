"""Making a failing case smaller (`harness.reproduce.shrink.search`), on predicates that need no simulator."""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import Callable, Sequence

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from onethrone.harness.reproduce.shrink import passes
from onethrone.harness.reproduce.shrink.search import BudgetSpent, Case, Search, Seeds, size
from onethrone.harness.simulator.parameters import SimulationParameters, generate_parameters
from onethrone.nemesis.faults import FaultSpec, When
from onethrone.nemesis.schedule import Schedule, parse
from tests.support.generated_schedules import generate

ROUGH_WORLD = generate_parameters(7)


def case_of(faults: int) -> Case:
    """So many kills, a second apart."""
    built = tuple(FaultSpec(f"f{n}", "kill", 3.0 + n, 0.9, "leader") for n in range(1, faults + 1))
    return Case(
        Schedule(
            seed=7, servers=5, duration_s=60.0, warm_up_s=3.0, majority_at_s=36.0, full_recovery_at_s=48.0, faults=built
        ),
        (7,),
        ROUGH_WORLD,
    )


def generated_case(seed: int = 7) -> Case:
    return Case(generate(seed, 5), (seed,), ROUGH_WORLD)


def search(case: Case, fails: Callable[[Case], bool], *, shorten_recovery: bool = False) -> Search:
    """Ended, by itself."""
    built = Search(case, lambda case: case.seeds if fails(case) else ())
    built.run(passes.choose(shorten_recovery=shorten_recovery))
    assert built.complete
    return built


def ids(case: Case) -> list[str]:
    return [fault.id for fault in case.faults]


@pytest.mark.slow
@settings(max_examples=25)
@given(st.integers(1, 12).flatmap(lambda n: st.tuples(st.just(n), st.sets(st.integers(1, n)))))
def test_exactly_the_faults_that_are_needed_are_left(generated: tuple[int, set[int]]) -> None:
    faults, needed = generated
    needed_ids = {f"f{n}" for n in needed}
    best = search(case_of(faults), lambda case: needed_ids <= set(ids(case)))
    assert set(ids(best.best)) == needed_ids


@settings(max_examples=25)
@given(st.integers(1, 6), st.integers(0, 10**6))
def test_no_single_fault_can_be_left_out_whatever_fails(faults: int, salt: int) -> None:
    """Against brute force: any predicate on the sets of faults, also one that is not monotone."""
    everything = frozenset(f"f{n}" for n in range(1, faults + 1))
    subsets = [frozenset(s) for size in range(faults + 1) for s in itertools.combinations(sorted(everything), size)]
    failing = {s for s in subsets if s == everything or _coin(f"{salt} {sorted(s)}")}
    remaining = frozenset(ids(search(case_of(faults), lambda case: frozenset(ids(case)) in failing).best))
    assert remaining in failing
    assert not [one for one in remaining if remaining - {one} in failing]


def _coin(text: str) -> bool:
    return hashlib.sha256(text.encode()).digest()[0] < 100


@pytest.mark.slow
@settings(max_examples=15)
@given(st.floats(0.05, 0.9), st.floats(3.0, 4.0))
def test_a_fault_is_as_short_as_it_may_be_and_as_early(for_s: float, at_s: float) -> None:
    best = search(case_of(1), lambda case: bool(case.faults) and case.faults[0].for_s >= for_s).best  # type: ignore[operator]
    assert for_s <= (best.faults[0].for_s or 0) <= max(for_s * 1.3, for_s + 0.1)
    best = search(case_of(1), lambda case: bool(case.faults) and case.faults[0].at_s >= at_s).best
    assert at_s <= best.faults[0].at_s <= at_s * 1.3


def test_what_fails_always_ends_with_nothing_at_all() -> None:
    best = search(generated_case(), lambda case: True, shorten_recovery=True).best
    assert not best.faults
    assert best.parameters == SimulationParameters()
    assert (best.schedule.servers, best.schedule.majority_at_s, best.schedule.duration_s) == (3, 1.0, 1.0)


def test_fault_types_shapes_targets_and_params_become_simple() -> None:
    """A fault that may be anything ends as the simplest; one that has to disturb links keeps its kind alone."""
    anything = search(generated_case(), lambda case: bool(case.faults)).best.faults[0]
    assert (anything.type, anything.targets, anything.shape, anything.params) == ("kill", "leader", "", {})
    late = FaultSpec("f1", "delay", 4.25, 2.375, "follower", "bridge", {"delay_ms": 437, "jitter_ms": 12})
    case = Case(
        Schedule(
            seed=7,
            servers=5,
            duration_s=60.0,
            warm_up_s=3.0,
            majority_at_s=36.0,
            full_recovery_at_s=48.0,
            faults=(late,),
        ),
        (7,),
        ROUGH_WORLD,
    )
    shrunk = search(case, lambda case: [fault.type for fault in case.faults] == ["delay"]).best.faults[0]
    assert (shrunk.targets, shrunk.shape, shrunk.params) == ("leader", "isolate", {"delay_ms": 400})


def test_a_permanent_fault_gets_an_end_if_that_fails_too() -> None:
    permanent = FaultSpec("f1", "kill", 35.5, None, "leader")
    case = Case(
        Schedule(
            seed=7,
            servers=5,
            duration_s=60.0,
            warm_up_s=3.0,
            majority_at_s=36.0,
            full_recovery_at_s=48.0,
            faults=(permanent,),
        ),
        (7,),
        ROUGH_WORLD,
    )
    assert search(case, lambda case: len(case.faults) == 1).best.faults[0].for_s is not None
    shrunk = search(case, lambda case: [fault.for_s for fault in case.faults] == [None])
    assert shrunk.best.faults[0].for_s is None


def test_the_recovery_phases_keep_their_length_unless_they_may_not() -> None:
    schedule = search(case_of(3), lambda case: True).best.schedule
    assert (
        schedule.full_recovery_at_s - schedule.majority_at_s,
        schedule.duration_s - schedule.full_recovery_at_s,
    ) == (12.0, 12.0)
    nine = search(
        case_of(3), lambda case: case.schedule.duration_s - case.schedule.majority_at_s >= 9, shorten_recovery=True
    )
    assert 9 <= nine.best.schedule.duration_s - nine.best.schedule.majority_at_s < 11


@pytest.mark.slow
@settings(max_examples=8)
@given(st.integers(0, 10**6))
def test_it_ends_whatever_the_predicate_says_and_asks_once_for_each_valid_case(salt: int) -> None:
    evaluated: list[bytes] = []
    sizes = [size(generated_case())]

    def fails(case: Case) -> bool:
        assert parse(case.schedule.to_json()) == case.schedule
        evaluated.append(case.key())
        return _coin(f"{salt} {case.key()!r}")

    built = Search(
        generated_case(),
        lambda case: case.seeds if fails(case) else (),
        improved=lambda best, how: sizes.append(size(best)),
    )
    built.run(passes.choose(shorten_recovery=True))
    assert built.complete
    assert len(set(evaluated)) == len(evaluated) == built.evaluations
    assert sizes == sorted(set(sizes), reverse=True)


@pytest.mark.parametrize("budget", [0, 1, 8, 20])
def test_a_spent_budget_leaves_the_best_so_far(budget: int) -> None:
    runs = 0
    needed_ids = {"f4", "f11"}

    def fails(case: Case) -> Seeds:
        nonlocal runs
        if runs == budget:
            raise BudgetSpent
        runs += 1
        return case.seeds if needed_ids <= set(ids(case)) else ()

    built = Search(case_of(18), fails)
    best = built.run(passes.choose())
    assert best is built.best
    assert runs == budget
    assert not built.complete
    assert needed_ids <= set(ids(best))
    assert len(best.faults) <= (18 if budget < 2 else 17)


def test_two_related_faults_of_eighteen_are_found_in_a_few_dozen_runs() -> None:
    best = search(case_of(18), lambda case: {"f4", "f11"} <= set(ids(case)))
    assert ids(best.best) == ["f4", "f11"]
    assert best.evaluations < 100


def test_what_may_be_asked_next_is_foreseen_in_its_order() -> None:
    prefetched: list[bytes] = []
    evaluated: list[bytes] = []

    def fails(case: Case) -> Seeds:
        evaluated.append(case.key())
        assert case.key() == prefetched.pop(0)
        return case.seeds if {"f4", "f11"} <= set(ids(case)) else ()

    def prefetch(cases: Sequence[Case]) -> None:
        prefetched[:] = [case.key() for case in cases]

    Search(case_of(18), fails, prefetch=prefetch).run(passes.choose())
    assert evaluated


def test_the_seeds_that_fail_are_kept_with_the_case() -> None:
    built = Search(case_of(4), lambda case: (3, 7) if case.faults else ())
    assert built.run(passes.choose()).seeds == (3, 7)
    assert msgspec.structs.replace(built.best, seeds=(1,)).key() == built.best.key()


def test_a_trigger_becomes_a_time_or_as_simple_as_it_may_be() -> None:
    when = When("elected", "follower", nth=4, after_ms=120, within_s=9.0)
    waits = FaultSpec("f1", "kill", 5.0, 2.0, "reporter", when=when)
    case = Case(
        Schedule(
            seed=7,
            servers=5,
            duration_s=60.0,
            warm_up_s=3.0,
            majority_at_s=36.0,
            full_recovery_at_s=48.0,
            faults=(waits,),
        ),
        (7,),
        ROUGH_WORLD,
    )
    assert search(case, lambda case: bool(case.faults)).best.faults[0].when is None

    def only_by_the_second_event(case: Case) -> bool:
        return any(fault.when is not None and fault.when.nth >= 2 for fault in case.faults)

    [fault] = search(case, only_by_the_second_event).best.faults
    assert fault.when is not None
    assert (fault.when.server, fault.when.nth, fault.when.after_ms, fault.targets) == ("", 2, 0, "reporter")
    assert fault.when.within_s < 1


def test_a_case_keeps_the_hosts_that_it_names_and_the_server_that_two_faults_share() -> None:
    case = case_of(4)
    faults = tuple(
        msgspec.structs.replace(fault, targets=targets)
        for fault, targets in zip(case.faults, ("leader", "@f1", "@f1", "n4"), strict=True)
    )
    case = msgspec.structs.replace(case, schedule=msgspec.structs.replace(case.schedule, faults=faults))

    def fails(case: Case) -> bool:
        targets = {fault.id: fault.targets for fault in case.faults}
        return "f2" in targets and targets.get("f3", "").startswith("@") and targets.get("f4") == "n4"

    best = search(case, fails).best
    assert [fault.targets for fault in best.faults] == ["leader", "@f2", "n4"]
    assert best.schedule.servers == 4
