"""A run is one of Kafka's known bugs only with that bug's whole signature.

The histories in `recorded` come from real runs of the schedules in examples/kafka, except that `crashed-replicas` and
`leader-clock` come from campaigns. Each case changes one fact.
"""

from __future__ import annotations

import copy
from functools import cache
from pathlib import Path

import msgspec
import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.plugins.kafka.known_bugs import BUGS
from onethrone.plugins.known_bugs.finding_signatures import SignatureEvidence
from tests.plugins.known_bugs.changes import SECOND_NS, Change, fault, title_of, update, violations

CLOCK, ISOLATED, LAST_REPLICA, CRASHED = "clock-steps-back", "isolate-controller", "last-replica", "crashed-replicas"
LINGER = "leader-clock"
TITLES = dict(zip((CLOCK, ISOLATED, LAST_REPLICA, CRASHED, LINGER), (bug.title for bug in BUGS), strict=True))


@cache
def recorded(name: str) -> SignatureEvidence:
    history = Path(__file__).with_name("recorded") / f"{name}.jsonl.gz"
    return SignatureEvidence(check(history), Timeline.of(read(history)))


def title_after(name: str, change: Change) -> str | None:
    run = copy.deepcopy(recorded(name))
    change(run)
    return title_of(run)


def release(version: str) -> Change:
    return lambda run: run.timeline.settings.update(version=version)


def reports(host: str, at_s: float, role: str) -> Change:
    def change(run: SignatureEvidence) -> None:
        state = msgspec.convert({"host": host, "time": round(at_s * 1e9), "op": 0, "role": role}, ServerTransition)
        run.timeline.transitions[host].append(state)
        run.timeline.transitions[host].sort(key=lambda one: one.time)

    return change


def clock(**parameters: object) -> Change:
    return fault("clock", parameters=parameters)


def short_step_and_wait(run: SignatureEvidence) -> None:
    clock(change="jump", offset_ms=8000)(run)
    violations("no-leader", until=43 * SECOND_NS)(run)


def all_lose_power(run: SignatureEvidence) -> None:
    fault("f3", effects=[{"down": ["n1", "n2", "n3"]}])(run)


def syncs_each_write(run: SignatureEvidence) -> None:
    assert run.timeline.run is not None
    assert run.timeline.run.replication is not None
    replication = msgspec.structs.replace(run.timeline.run.replication, sync_setting="")
    update(run.timeline, run=msgspec.structs.replace(run.timeline.run, replication=replication))


def _faults(run: SignatureEvidence, fault_type: str) -> list[InjectedFault]:
    return [one for one in run.faults if one.type == fault_type]


def others_are(fault_type: str) -> Change:
    def change(run: SignatureEvidence) -> None:
        for kill in _faults(run, "kill"):
            kill.type = fault_type

    return change


SAME_CAUSE: list[tuple[str, str, Change]] = [
    *((name, "as recorded", lambda _: None) for name in TITLES),
    (CLOCK, "a fast clock was corrected", clock(change="skew", rate=15)),
    (
        CLOCK,
        "the clock jumped back",
        fault("clock", parameters={"change": "jump", "offset_ms": -65_000}, stopped=90 * SECOND_NS),
    ),
    (ISOLATED, "the followers were down", fault("f1", links={}, effects=[{"down": ["n1", "n3"]}])),
    (CRASHED, "an upgrade would not help", release("3.9.1")),
    (CRASHED, "the hosts of the others crashed", others_are("host-kill")),
    (LAST_REPLICA, "a follower was isolated", fault("one", effects=[], links={"n2": ["n1", "n3"]})),
]

OTHER_CAUSES: list[tuple[str, str, Change]] = [
    (CLOCK, "the release has no pre-vote", release("3.9.1")),
    (CLOCK, "the step was on the dead leader", fault("clock", effects=[{"clock": ["n3"]}])),
    (CLOCK, "the clock had caught up before the deadline", short_step_and_wait),
    (CLOCK, "the clock was only slow", clock(change="skew", rate=0.5)),
    (CLOCK, "the outage went on long after the stall", violations("no-leader", until=120 * SECOND_NS)),
    (CLOCK, "the follower got a new timer after the step", reports("n2", 18, "FOLLOWING")),
    (CLOCK, "the follower's timer expired", reports("n2", 23, "LOOKING")),
    (CLOCK, "the server was no follower", reports("n2", 10, "LOOKING")),
    (CLOCK, "the others were a quorum", violations("no-leader", servers=["n1", "n2", "n3"])),
    (LINGER, "writes stopped later", violations("not-serving", since=25 * SECOND_NS)),
    (LINGER, "the outage outlasted the step", violations("not-serving", until=200 * SECOND_NS)),
    (LINGER, "the step was on a follower", fault("f8", effects=[{"clock": ["n2"]}])),
    (LINGER, "the server was elected after the step", reports("n1", 30, "LEADING")),
    (ISOLATED, "the release has the fix", release("3.7.0")),
    (ISOLATED, "the leader resigned late", reports("n2", 30, "LOOKING")),
    (ISOLATED, "the leader still reached a follower", fault("f1", links={"n1": ["n2"], "n2": ["n1"]})),
    (CRASHED, "the others shut down cleanly", others_are("stop")),
    (CRASHED, "the last replica was only killed", lambda run: update(_faults(run, "power-cut")[0], type="kill")),
    (LAST_REPLICA, "the release has the fix", release("4.1.0")),
    (LAST_REPLICA, "the leader was only killed", fault("f3", type="kill")),
    (LAST_REPLICA, "another broker lost power", fault("f3", effects=[{"down": ["n1"]}])),
    (LAST_REPLICA, "another broker led next", lambda run: update(run.timeline.leaderships[1], host="n1")),
    (LAST_REPLICA, "one follower stayed healthy", fault("two", effects=[])),
    (LAST_REPLICA, "the broker caught up before it led", reports("n3", 51, "FOLLOWING")),
    (LAST_REPLICA, "later writes survived", violations("lost-write", spans=[(20 * SECOND_NS, 22 * SECOND_NS)])),
    (LAST_REPLICA, "the writes came after it", violations("lost-write", spans=[(55 * SECOND_NS, 60 * SECOND_NS)])),
    (LAST_REPLICA, "no other broker kept the writes", all_lose_power),
    (LAST_REPLICA, "the writes were on disk", syncs_each_write),
    (LAST_REPLICA, "some replicas kept the writes", violations("lost-write", numbers={"diverged": 1})),
]


@pytest.mark.parametrize(("name", "change"), [pytest.param(name, how, id=why) for name, why, how in SAME_CAUSE])
def test_a_run_with_the_signature_is_the_known_bug(name: str, change: Change) -> None:
    assert title_after(name, change) == TITLES[name]


@pytest.mark.parametrize(("name", "change"), [pytest.param(name, how, id=why) for name, why, how in OTHER_CAUSES])
def test_the_same_failure_with_another_cause_is_not_known(name: str, change: Change) -> None:
    assert title_after(name, change) is None


def test_a_later_blackout_does_not_hide_the_known_bug() -> None:
    assert title_of(recorded("last-replica-and-blackout")) == TITLES[LAST_REPLICA]
