"""The fault types that change a server's data: their parameters, and how they are generated."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.nemesis import generator
from onethrone.nemesis.fault_types.data import copy_times
from onethrone.nemesis.faults import BACKENDS, FaultError, FaultSpec, check, describe_changes
from onethrone.nemesis.schedule import Schedule, parse
from tests.support.generated_schedules import generate

DATA = ("wipe", "restore", "truncate", "bitflip")
CAPABILITIES = set(BACKENDS)


def of_data(schedule: Schedule) -> list[FaultSpec]:
    return [fault for fault in schedule.faults if fault.type in DATA]


@pytest.mark.parametrize("seed", range(3))
def test_a_generated_schedule_changes_the_data_of_one_server_while_nothing_else_happens(seed: int) -> None:
    schedule = generate(seed, 3, 90, fault_types=(*DATA, "kill", "partition"))
    first, *later = of_data(schedule)
    assert {fault.type for fault in of_data(schedule)} == set(DATA)
    assert {fault.targets for fault in later} == {f"@{first.id}"}
    for fault in of_data(schedule):
        assert [other for other in schedule.faults if other.at_s <= fault.at_s < schedule.end_s(other)] == [fault]
    assert parse(schedule.to_json()) == schedule
    assert of_data(generate(seed, 3)) == []


def test_later_random_faults_of_a_live_cluster_hit_the_server_of_the_first() -> None:
    faults = [FaultSpec("", "kill", 0, 1, "leader"), FaultSpec("", "wipe", 2, 1, "leader")]
    assert [fault.targets for fault in generator.numbered(faults, "s2f", "s1f7")] == ["leader", "@s1f7"]


@pytest.mark.parametrize(
    ("fault_type", "params"),
    [
        ("truncate", {"file": "../zoo.cfg"}),
        ("truncate", {"file": "/etc/passwd"}),
        ("truncate", {"file": 3}),
        ("truncate", {"bytes": 0}),
        ("bitflip", {"bit": 1.5}),
        ("restore", {"copy_at_s": 5}),
    ],
)
def test_wrong_parameters_are_named(fault_type: str, params: dict[str, Any]) -> None:
    with pytest.raises(FaultError) as error:
        check(FaultSpec("f1", fault_type, 5.0, 1.0, "leader", params=params))
    assert error.value.field == f"params.{next(iter(params))}"


def test_the_time_of_a_copy_is_scaled_with_the_lease() -> None:
    restore = FaultSpec("f1", "restore", 5.0, 1.0, "store-leader", params={"copy_at_s": 4})
    schedule = Schedule(
        seed=1,
        servers=5,
        duration_s=9.0,
        warm_up_s=1.0,
        majority_at_s=7.0,
        full_recovery_at_s=8.0,
        faults=(restore,),
        time_unit_s=4.0,
    )
    assert copy_times(schedule.in_units_of(1.0).faults) == [1.0]


def test_the_evidence_becomes_words_unless_it_is_malformed() -> None:
    assert describe_changes("truncate", {"n1": {"file": "log", "cut_bytes": 1}}) == "log lost its last 1 byte"
    assert describe_changes("wipe", {"n1": 3}) == describe_changes("kill", {"n1": {}}) == ""
