"""A schedule as data: what is left out is filled in, and what is given stays."""

from __future__ import annotations

import doctest
import json
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan import written_schedule
from onethrone.harness.plan.written_schedule import complete
from onethrone.nemesis import schedule as schedules
from tests.support.paths import SCHEDULES

KILL = {"kind": "kill", "targets": "leader"}


def test_the_example_is_true() -> None:
    assert doctest.testmod(written_schedule) == (0, 3)


@pytest.mark.parametrize(
    ("first", "at_s"),
    [({"for_s": 4}, 6), ({"until": "converged"}, 3), ({}, 2), ({"at_s": 10, "for_s": 0.5}, 11.5)],
    ids=["timed", "held", "permanent", "late"],
)
def test_a_fault_without_a_time_follows_the_one_before(first: dict[str, Any], at_s: float) -> None:
    second = complete([KILL | first, KILL], 3, 0).faults[1]
    assert (second.id, second.at_s, second.after, second.for_s) == ("f2", at_s, "converged", None)


def test_a_fault_with_a_time_does_not_wait_and_keeps_the_id_of_its_position() -> None:
    schedule = complete([KILL | {"at_s": 5, "for_s": 9}, KILL | {"at_s": 0, "for_s": 1}], 3, 0)
    assert [(fault.id, fault.after) for fault in schedule.faults] == [("f2", ""), ("f1", "")]
    assert (schedule.calm_s, schedule.majority_at_s, schedule.until) == (0, 15, "converged")


def test_the_storm_leaves_time_for_a_fault_that_waits_for_an_event() -> None:
    waiting = KILL | {"for_s": 1, "when": {"event": "elected", "within_s": 20}}
    assert complete([waiting], 3, 0).majority_at_s == 23


def test_phases_that_are_left_out_follow_those_that_are_given() -> None:
    schedule = complete({"faults": [], "everyone_at_s": 30, "seed": 9}, 5, 1)
    assert (schedule.majority_at_s, schedule.duration_s, schedule.seed, schedule.servers) == (2, 31, 9, 5)


def test_a_whole_schedule_stays_as_it_is() -> None:
    for file in SCHEDULES.glob("*.json"):
        assert complete(json.loads(file.read_text()), 7, 1) == schedules.load(file), file


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (KILL, "needs a list of faults"),
        ([KILL, KILL | {"for": 1}], r"faults\[1\] \(f2\): there is no key 'for'"),
        ([KILL | {"for_s": "3s"}, KILL], r"\(f1\): for_s: needs a number of seconds"),
        ([KILL | {"targets": {"n1"}}], "only dicts, lists"),
        ({"faults": ["kill"]}, r"faults\[0\]"),
        ({"faults": [KILL | {"for_s": 9}], "majority_at_s": 5}, "has to be over by majority_at_s"),
    ],
)
def test_wrong_data_is_refused_with_its_place(data: Any, problem: str) -> None:
    with pytest.raises(UsageError, match=f"^schedule: .*{problem}"):
        complete(data, 3, 0)
