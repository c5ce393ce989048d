"""Storms that prefer pairs of a kind of fault and a state of the election."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from onethrone.nemesis import lease_storm, pairs, storm
from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.faults import BACKENDS, KINDS, Fault
from onethrone.nemesis.schedule import Schedule

EVENTS = ("looking", "vote granted", "elected")
ROLES = lease_storm.Roles(1, 3, ("kill", "pause", "partition"), ("kill", "pause", "partition", "refuse"))


def drawn(*prefer: str, kinds: tuple[str, ...] = ("kill", "pause"), events: tuple[str, ...] = EVENTS) -> Schedule:
    return storm.draw(1, 5, 90, capabilities=BACKENDS, kinds=kinds, variety=storm.Variety(events=events, prefer=prefer))


def untimed(schedule: Schedule) -> list[Fault]:
    return [replace(fault, id="", at_s=0.0) for fault in schedule.faults if fault.for_s is not None]


@pytest.mark.parametrize("events", [EVENTS, ()])
def test_every_drawable_pair_gives_a_schedule_that_can_be_loaded(events: tuple[str, ...], tmp_path: Path) -> None:
    for kind in KINDS:
        prefer = [str(pair) for pair in storm.drawable([kind, "kill"]) if pair.kind == kind]
        schedule = drawn(*prefer, kinds=(kind, "kill"), events=events)
        schedule.save(tmp_path / "schedule.json")
        assert schedules.load(tmp_path / "schedule.json").faults == schedule.faults
        assert {fault.when.event for fault in schedule.faults if fault.when} <= set(events)


def test_a_preference_adds_rounds_and_leaves_the_others_as_they_are() -> None:
    plain, preferring = untimed(drawn()), untimed(drawn("pause:voter"))
    added = [fault for fault in preferring if fault not in plain]
    assert [fault for fault in preferring if fault in plain] == plain[: len(preferring) - len(added)]
    assert {(fault.kind, fault.when.event) for fault in added if fault.when} == {("pause", "vote granted")}


def test_a_fault_that_prefers_a_booting_server_hits_the_old_leader_just_after_its_restart() -> None:
    plain = untimed(drawn())
    added = (fault for fault in drawn("pause:booting").faults if replace(fault, id="", at_s=0.0) not in plain)
    kill, pause = next(added), next(added)
    assert (kill.kind, kill.targets, pause.kind, pause.targets) == ("kill", "leader", "pause", "previous-leader")
    assert 0 < pause.at_s - kill.at_s - (kill.for_s or 0) <= 0.501


def test_pairs_that_these_kinds_cannot_reach_are_ignored() -> None:
    kinds = ("loss", "step-down")
    assert list(map(str, storm.drawable(kinds))) == ["loss:leader", "loss:follower", "step-down:leader"]
    assert drawn("loss:voter", "kill:leader", "loss:holder", kinds=kinds) == drawn(kinds=kinds)


def test_a_fault_that_prefers_a_takeover_hits_a_waiting_candidate_while_the_lease_runs_out() -> None:
    faults = lease_storm.draw(1, ROLES, 4.0, 194.0, prefer=["refuse:takeover"]).faults
    before, aimed = next((faults[n - 1], fault) for n, fault in enumerate(faults) if not fault.after)
    assert (before.kind, before.targets, aimed.kind, aimed.targets) == ("kill", "acting", "refuse", "waiting")
    assert 0 < aimed.at_s - before.at_s < 4.0


def test_a_text_that_is_no_pair_is_named() -> None:
    assert pairs.problem("kill:voter") == ""
    assert all("the states are" in pairs.problem(text) for text in ("kill", "kill:king", "slay:voter"))
