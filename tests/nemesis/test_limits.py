"""Limits on what faults may hit hold before a run, and again when a fault is due and its servers are known."""

from __future__ import annotations

import itertools

import msgspec
import pytest

from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec, When, resolve
from onethrone.nemesis.grudges import AIMED
from onethrone.nemesis.limits import NO_LIMITS, Limits, broken, within
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.schedule_cursor import START, STOP, TimelineEntry
from onethrone.nemesis.scheduler import Dispatch, HostAnswer, NemesisScheduler, RecordOp
from onethrone.nemesis.targets import ClusterView, pick, rng_of
from tests.support.generated_schedules import generate

FIVE = ("n1", "n2", "n3", "n4", "n5")


def schedule(*faults: FaultSpec, servers: int = 5) -> Schedule:
    return Schedule(
        seed=7,
        servers=servers,
        duration_s=60.0,
        warm_up_s=3.0,
        majority_at_s=36.0,
        full_recovery_at_s=48.0,
        faults=faults,
    )


def hit(limits: Limits, generated: Schedule, leaders: list[str]) -> list[set[str]]:
    """The hosts that get requests while the schedule runs, at each step; who leads changes all the time."""
    scheduler, in_force, seen = NemesisScheduler(generated, limits), dict[str, set[str]](), []
    leader = itertools.cycle(leaders)
    for due in scheduler.timeline():
        commands = scheduler.on_due(due, ClusterView(FIVE, leader=next(leader), broken=frozenset(scheduler.broken)))
        for command in commands:
            if isinstance(command, Dispatch):
                fault = command.resolved.fault.id
                scheduler.on_answers(fault, {host: HostAnswer(True, {}) for host in command.resolved.hosts}, 1.0)
                if command.step == START:
                    in_force[fault] = broken(command.resolved.effects)
                    seen.append(set(command.resolved.acting))
                else:
                    in_force.pop(fault, None)
        if limits.max_down is not None:
            assert len(set().union(*in_force.values())) <= limits.max_down, due
    return seen


@pytest.mark.parametrize("seed", range(12))
def test_a_generated_schedule_hits_nobody_who_is_protected_and_no_more_than_may_be_down(seed: int) -> None:
    limits = Limits(max_down=1, never=("n3",))
    accepted, _ = within(
        generate(seed, 5, fault_types=["kill", "pause", "partition", "delay", "cold-start"]), limits, ClusterView(FIVE)
    )
    assert accepted.faults
    hit_hosts = hit(limits, accepted, ["n1", "n3", "n5"])
    assert hit_hosts
    assert not any("n3" in hosts for hosts in hit_hosts)


def test_a_fault_goes_too_if_it_hits_more_servers_without_the_one_that_it_refers_to() -> None:
    faults = FaultSpec("f1", "kill", 4.0, 1.0, "followers"), FaultSpec("f2", "kill", 6.0, 1.0, "all except @f1")
    assert within(schedule(*faults), Limits(max_down=1), ClusterView(FIVE))[1].keys() == {"f1", "f2"}
    assert within(schedule(*faults), Limits(max_down=4), ClusterView(FIVE))[1] == {}


@pytest.mark.parametrize("max_down", [1, 5])
def test_only_scenarios_are_generated_that_keep_to_the_limit_as_a_whole(max_down: int) -> None:
    generated = generate(1, 5, fault_types=["kill", "partition"], max_down=max_down)
    names = {fault.id: fault.scenario.partition(".")[0] for fault in generated.faults}
    assert {names[fault] for fault in within(generated, Limits(max_down), ClusterView(FIVE))[1]} <= {
        "",
        "random-faults",
    }
    assert "failover" in names.values()
    assert ("stale-voter" in names.values()) == (max_down == 5)


def test_without_limits_nothing_is_left_out() -> None:
    generated = generate(7, 5)
    assert within(generated, NO_LIMITS, ClusterView(FIVE)) == (generated, {})


def test_a_fault_is_refused_when_it_turns_out_that_the_leader_is_a_host_that_is_protected() -> None:
    scheduler = NemesisScheduler(schedule(FaultSpec("f1", "kill", 4.0, 2.0, "leader")), Limits(never=("n2",)))
    start = next(due for due in scheduler.timeline() if due.step == START)
    invoke, fail = scheduler.on_due(start, ClusterView(FIVE, leader="n2"))
    assert isinstance(fail, RecordOp)
    assert (fail.type, fail.error) == ("fail", "no server to target: leader (n2, which is protected by `never`)")
    assert isinstance(invoke, RecordOp)
    assert invoke.value["hosts"] == []


def test_a_second_fault_is_refused_while_another_server_is_down() -> None:
    faults = (FaultSpec("f1", "kill", 4.0, 20.0, "leader"), FaultSpec("f2", "pause", 5.0, 2.0, "leader"))
    scheduler = NemesisScheduler(schedule(*faults), Limits(max_down=1))
    first, second = (due for due in scheduler.timeline() if due.step == START)
    assert isinstance(scheduler.on_due(first, ClusterView(FIVE, leader="n1"))[1], Dispatch)
    _, fail = scheduler.on_due(second, ClusterView(FIVE, leader="n2"))
    assert isinstance(fail, RecordOp)
    assert fail.error == "n1 and n2 would be down or degraded at the same time, but max_down is 1"


YES, NO = HostAnswer(True, {}), HostAnswer(False, {}, "it does not start")
FIRST, SECOND = FaultSpec("f1", "kill", 4.0, 2.0, "leader"), FaultSpec("f2", "kill", 8.0, 2.0, "leader")


def step(
    scheduler: NemesisScheduler, step_name: str, fault: FaultSpec, view: ClusterView, answer: HostAnswer = YES
) -> str | None:
    """Starts or stops the fault, with this answer from its hosts.  Returns why it was not sent."""
    last = scheduler.on_due(TimelineEntry(0.0, step_name, fault=fault), view)[-1]
    if isinstance(last, RecordOp):
        return last.error
    assert isinstance(last, Dispatch)
    scheduler.on_answers(fault.id, dict.fromkeys(last.resolved.hosts, answer), 1.0)
    return None


def led_by(leader: str | None, *absent: str) -> ClusterView:
    return ClusterView(FIVE, leader=leader, absent=frozenset(absent if leader else FIVE))


@pytest.mark.parametrize(("max_down", "refused"), [(1, True), (2, False), (None, False)])
def test_a_server_that_does_not_serve_counts_as_down_whatever_the_cause(max_down: int | None, refused: bool) -> None:
    scheduler = NemesisScheduler(schedule(FIRST), Limits(max_down))
    assert scheduler.servers_to_await(led_by("n2", "n1")) == ({"n1"} if max_down else set())
    assert bool(step(scheduler, START, FIRST, led_by("n2", "n1"))) == refused


def test_a_fault_that_waits_for_an_event_counts_the_servers_that_are_absent_when_the_event_comes() -> None:
    fault = FaultSpec("f1", "kill", 4.0, 2.0, "reporter", when=When("elected"))
    for absent, expected in ((["n1"], RecordOp), ([], Dispatch)):
        scheduler = NemesisScheduler(schedule(fault), Limits(max_down=1))
        scheduler.on_due(TimelineEntry(4.0, START, fault=fault), led_by("n2"))
        assert isinstance(scheduler.on_trigger("f1", {"n2": YES}, led_by("n2", *absent))[-1], expected)


@pytest.mark.parametrize(("absent_before", "refused"), [((), False), (("n5",), True)])
def test_in_an_election_that_a_fault_caused_only_those_count_that_did_not_serve_before(
    absent_before: tuple[str, ...], refused: bool
) -> None:
    scheduler = NemesisScheduler(schedule(FIRST, SECOND), Limits(max_down=2))
    assert step(scheduler, START, FIRST, led_by("n1", *absent_before)) is None
    electing = msgspec.structs.replace(led_by(None), elected="n2")
    assert scheduler.servers_to_await(electing) == set(), "a wait would prolong the first fault"
    assert bool(step(scheduler, START, SECOND, electing)) == refused


def test_without_a_leader_and_without_a_fault_nobody_serves() -> None:
    assert step(NemesisScheduler(schedule(FIRST), Limits(max_down=2)), START, FIRST, led_by(None))


@pytest.mark.parametrize("last_try", [YES, NO])
def test_no_fault_begins_while_another_cannot_be_undone_even_without_limits(last_try: HostAnswer) -> None:
    scheduler = NemesisScheduler(schedule(FIRST, SECOND))
    step(scheduler, START, FIRST, led_by("n1"))
    step(scheduler, STOP, FIRST, led_by("n2"), NO)
    why = "f1 kill could not be undone on n1: it does not start"
    for answer in (NO, last_try):
        assert step(scheduler, START, SECOND, led_by("n2")) == why
        assert scheduler.servers_to_await(led_by("n2")) == {"n1"}
        scheduler.on_timer("f1")
        scheduler.on_answers("f1", {"n1": answer}, 1.0)
    assert [failure.final for failure in scheduler.undo_failures] == ([] if last_try.ok else [True])
    assert step(scheduler, START, SECOND, led_by("n2")) == (None if last_try.ok else why)


def test_a_host_that_refused_a_fault_has_nothing_to_undo() -> None:
    fault = FaultSpec("f1", "kill", 4.0, 2.0, "all")
    scheduler = NemesisScheduler(schedule(fault))
    scheduler.on_due(TimelineEntry(4.0, START, fault=fault), led_by("n1"))
    for _ in (START, STOP):
        scheduler.on_answers("f1", dict.fromkeys(FIVE, YES) | {"n2": NO}, 1.0)
    assert scheduler.undo_failures == []


def test_a_schedule_says_of_each_fault_why_it_cannot_keep_to_the_limits() -> None:
    faults = (
        FaultSpec("f1", "partition", 4.0, 2.0, "leader", "isolate"),
        FaultSpec("f2", "partition", 8.0, 2.0, "leader", "deaf"),
        FaultSpec("f3", "pause", 12.0, 2.0, "majority"),
        FaultSpec("f4", "kill", 16.0, 4.0, "leader"),
        FaultSpec("f5", "pause", 17.0, 1.0, "leader"),
    )
    assert within(schedule(*faults), Limits(never=("n4",)), ClusterView(FIVE))[1] == {
        "f1": "`never` protects n4 from faults"
    }
    assert within(schedule(*faults), Limits(max_down=1), ClusterView(FIVE))[1] == {
        "f3": "n1, n3 and n5 would be down or degraded at the same time, but max_down is 1",
        "f5": "together with overlapping faults, 2 servers could be down or degraded at the same time",
    }


def test_links_count_by_the_fewest_servers_that_have_a_part_in_them() -> None:
    assert broken([{"drops": {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}}]) == {"n1"}
    assert len(broken([{"drops": {a: ["n4", "n5"] for a in FIVE[:3]}}])) == 2
    assert broken([{"down": ["n2"]}, {"degraded": {"n1": ["n2"]}}]) == {"n2"}


def test_a_word_never_means_somebody_who_is_protected() -> None:
    view = ClusterView(FIVE, leader="n2", elected="n2", protected=frozenset({"n2", "n3"}))
    for word in ("follower", "followers", "majority", "minority", "random", "all", "voter", "previous-leader"):
        hosts = pick(word, view, rng_of(1, word)).hosts
        assert hosts
        assert not {"n2", "n3"} & {*hosts}, word
    for word in ("leader", "elected", "majority-with-leader"):
        assert pick(word, view, rng_of(1, word)).hosts == ()


@pytest.mark.parametrize("fault_type", [name for name, fault_type in FAULT_TYPES.items() if fault_type.shaped])
@pytest.mark.parametrize("shape", sorted(AIMED))
def test_a_host_that_may_never_be_hit_gets_no_order_and_one_that_gets_none_is_no_reason_to_refuse(
    fault_type: str, shape: str
) -> None:
    """A slow link is made on the host that sends."""
    declaration = FAULT_TYPES[fault_type]
    params = {name: param.choices[0] if param.choices else param.low for name, param in declaration.params.items()}
    fault = FaultSpec("f1", fault_type, 1.0, 1.0, targets="leader", shape=shape, params=params)
    resolved = resolve(fault, ClusterView(FIVE, leader="n2"), 7)
    assert set(resolved.acting) == set(resolved.requests({host: (f"10.42.0.{host[1:]}",) for host in FIVE}))
