"""The kind `new-address` without hosts: whom it hits, its steps, and the addresses that it gives out."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from onethrone.harness.hosts.address_book import SPARES, AddressBook
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.faults import FaultSpec, When, resolve
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.schedule_cursor import TimelineEntry
from onethrone.nemesis.scheduler import Arm, ChangeAfter, Commands, Dispatch, HostAnswer, NemesisScheduler, RecordOp
from onethrone.nemesis.targets import ClusterView

VIEW = ClusterView(("n1", "n2", "n3"), leader="n2")
HOMES = {host: f"10.42.0.{host[1]}" for host in VIEW.servers}
MOVED = {"n2": HostAnswer(True, {"from": "10.42.0.2", "to": "10.42.0.51", "names": {"n2.lab.internal": "n2"}})}


def move(for_s: float | None = 5.0, **params: Any) -> FaultSpec:
    return FaultSpec("f1", "new-address", 1.0, for_s, "leader", params=params)


def scheduler_of(fault: FaultSpec) -> NemesisScheduler:
    return NemesisScheduler(Schedule.fault_phase_only([fault], servers=3, end_s=9.0))


def steps(commands: Commands) -> list[tuple[str, str]]:
    return [
        (own.type, own.value["step"]) if isinstance(own, RecordOp) else ("send", own.step)
        for own in commands
        if isinstance(own, RecordOp | Dispatch)
    ]


def test_a_single_target_swaps_with_a_follower_and_both_count_as_down() -> None:
    swap = resolve(move(address="swap"), msgspec.structs.replace(VIEW, protected=frozenset({"n1"})), seed=1)
    assert swap.hosts == ("n2", "n3")
    assert Limits(max_down=1).refuse(swap.acting, swap.limited_effects)
    assert not resolve(move(address="swap"), msgspec.structs.replace(VIEW, broken=frozenset({"n1", "n3"})), 1).hosts


def test_a_protected_host_gets_no_stale_name() -> None:
    late = resolve(move(late_s=3), msgspec.structs.replace(VIEW, protected=frozenset({"n1"})), seed=1)
    assert late.effects == [{"down": ["n2"]}, {"names": {"n2": ["n2"], "n3": ["n2"]}}]
    assert set(late.requests({host: [home] for host, home in HOMES.items()})) == {"n2", "n3"}


@pytest.mark.parametrize(("for_s", "late_s", "down_s"), [(5.0, 3, 2.0), (5.0, 9, 0.0), (None, 3, 0.0), (5.0, 0, None)])
def test_the_server_starts_late_s_before_the_end(for_s: float | None, late_s: float, down_s: float | None) -> None:
    change = resolve(move(for_s, late_s=late_s), VIEW, seed=1).change
    assert (change and change.after_s) == down_s


def test_the_stop_waits_for_the_answers_to_the_change() -> None:
    fault = move(late_s=3)
    scheduler = scheduler_of(fault)
    scheduler.on_due(TimelineEntry(1.0, "start", fault=fault), VIEW)
    _, timer = scheduler.on_answers("f1", MOVED, 1.0)
    assert isinstance(timer, ChangeAfter)
    assert steps(scheduler.on_change_due("f1")) == [("invoke", "change"), ("send", "change")]
    assert scheduler.on_due(TimelineEntry(6.0, "stop", fault=fault), VIEW) == []
    commands = scheduler.on_answers("f1", MOVED, 1.0)
    assert steps(commands) == [("ok", "change"), ("invoke", "stop"), ("send", "stop")]
    assert isinstance(commands[0], RecordOp)
    assert [list(effect) for effect in commands[0].value["effects"]] == [["names"]]


def test_a_fault_that_stops_first_does_not_change() -> None:
    fault = move(late_s=3)
    scheduler = scheduler_of(fault)
    scheduler.on_due(TimelineEntry(1.0, "start", fault=fault), VIEW)
    scheduler.on_answers("f1", MOVED, 1.0)
    scheduler.undo_all()
    assert scheduler.on_change_due("f1") == []


def test_no_host_moves_by_itself_at_a_trigger() -> None:
    fault = msgspec.structs.replace(move(), targets="reporter", when=When("elected"))
    _, arm = scheduler_of(fault).on_due(TimelineEntry(1.0, "start", fault=fault), VIEW)
    assert isinstance(arm, Arm)
    assert arm.hosts == dict.fromkeys(VIEW.servers)


def test_a_campaign_of_moves_needs_few_addresses_and_never_gives_one_to_two_hosts() -> None:
    book, rng = AddressBook(), random.Random(1)
    for _ in range(2000):
        before, hosts = book.current(HOMES), rng.sample(VIEW.servers, rng.randint(1, 3))
        if hosts[1:] and rng.random() < 0.5:
            assert set(book.rotate(hosts, HOMES).values()) == {before[host] for host in hosts}
        else:
            assert set(book.fresh(hosts, HOMES).values()).isdisjoint(before.values())
        now = book.current(HOMES)
        assert len(set(now.values())) == 3
        assert {host for host in now if now[host] != before[host]} == set(hosts)
    assert len(book.owners) <= 3 * (SPARES + 1)


def test_a_simulated_server_is_not_reached_until_its_name_follows() -> None:
    fault = FaultSpec("f1", "new-address", 2.0, 8.0, "leader", params={"late_s": 7})
    schedule = Schedule(
        seed=1, servers=3, faults=(fault,), warm_up_s=1, majority_at_s=11, full_recovery_at_s=25, duration_s=40
    )
    run = simulate(1, schedule=schedule)
    answers = {op.value["step"]: op for op in run.ops if op.f == "new-address" and op.type == "ok"}
    [host] = answers["start"].value["moved"]
    restart = max(op.time for op in run.ops if (op.process, op.f) == (host, "started"))
    assert answers["start"].time < restart < answers["stop"].time - 6e9
    assert answers["stop"].value["evidence"][host]["lookups"] > 0
    assert run.verdict.valid is True
