"""The events that faults wait for, in what real servers write: each is found once for each time that it happened."""

from __future__ import annotations

import json
from collections.abc import Iterable

import pytest

from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, EventLines, Node
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.injector.triggers import EventMatcher
from onethrone.nemesis.schedule import Schedule
from tests.support.paths import ROOT

ONE = Ensemble({"n1": Node("n1", 1)})
NAMES = (
    "looking", "elected", "epoch accepted", "vote granted", "established", "synchronizing", "NEWLEADER acknowledged",
    "serving", "snapshot",
)  # fmt: skip

PEER = "[QuorumPeer[myid=1](plain=[0:0:0:0:0:0:0:0]:2181)(secure=disabled):"
LOGGED = f"""\
{PEER}QuorumPeer] - LOOKING
[WorkerReceiver[myid=1]:FastLeaderElection] - Notification: my state:LOOKING; n.sid:1, n.state:LOOKING
{PEER}QuorumPeer] - Peer state changed: following
{PEER}QuorumPeer] - FOLLOWING
{PEER}Learner] - FOLLOWING - LEADER ELECTION TOOK - 999 MS
{PEER}QuorumPeer] - Peer state changed: following - discovery
{PEER}Learner] - i UNKNOWN17 100000000 null
{PEER}QuorumPeer] - Peer state changed: following - synchronization
{PEER}Learner] - i DIFF 0 null
{PEER}QuorumPeer] - Peer state changed: following - synchronization - diff
{PEER}Learner] - i NEWLEADER 100000000 null
{PEER}QuorumPeer] - Peer state changed: following - synchronization
{PEER}Learner] - i UPTODATE ffffffffffffffff null
{PEER}QuorumPeer] - Peer state changed: following - broadcast
{PEER}QuorumPeer] - Peer state changed: looking
{PEER}QuorumPeer] - LOOKING
{PEER}QuorumPeer] - Peer state changed: leading
{PEER}QuorumPeer] - LEADING
{PEER}Leader] - LEADING - LEADER ELECTION TOOK - 462 MS
{PEER}QuorumPeer] - Peer state changed: leading - discovery
{PEER}QuorumPeer] - Peer state changed: leading - synchronization
{PEER}QuorumPeer] - Peer state changed: leading - broadcast
[main:ZKDatabase] - Snapshot loaded in 9 ms, highest zxid is 0x0, digest is 1371985504
{PEER}Learner] - Getting a snapshot from leader 0x100000259
""".splitlines()
"""Of a server of 3.8.0, which follows, leads, and restarts far behind."""


def matches(event: EventLines, lines: Iterable[str]) -> list[int]:
    """The numbers of the lines with which the event came."""
    matcher = EventMatcher(event)
    return [number for number, line in enumerate(lines) if matcher.feed(line)]


def test_each_event_of_a_follower_and_a_leader_is_in_the_log_of_zookeeper() -> None:
    events = registry.create("zookeeper", None, ONE).server("n1").events
    assert {name: matches(event, LOGGED) for name, event in events.items()} == {
        "looking": [0, 15],
        "elected": [17],
        "epoch accepted": [7],
        "vote granted": [7],
        "established": [20],
        "synchronizing": [9],
        "NEWLEADER acknowledged": [11],
        "serving": [13, 21],
        "snapshot": [23],
    }


def test_each_event_is_in_what_our_own_server_reports() -> None:
    kill = FaultSpec("f1", "kill", 2.0, 1.0, "leader")
    run = simulate(
        1,
        schedule=Schedule(
            seed=1, servers=3, duration_s=14.0, warm_up_s=1.0, majority_at_s=5.0, full_recovery_at_s=9.0, faults=(kill,)
        ),
        parameters=SimulationParameters(),
    )
    reports = [op.value for op in run.ops if op.f == "state"]
    lines = [json.dumps({"f": "state", "value": value}, separators=(",", ":")) for value in reports]
    events = registry.create("onethrone", None, ONE).server("n1").events

    def reasons(name: str) -> set[str]:
        return {reports[number]["reason"].split(" ")[0] for number in matches(events[name], lines)}

    assert len(matches(events["elected"], lines)) == len(matches(events["established"], lines)) == 2
    assert len(matches(events["serving"], lines)) == 2 * 3, "and one that comes back late, or was down"
    assert reasons("epoch accepted") == reasons("vote granted") == {"accepted"}
    assert reasons("NEWLEADER acknowledged") == {"synchronised"}
    assert len(matches(events["looking"], lines)) >= 5


@pytest.mark.parametrize("system", ["onethrone", "zookeeper"])
def test_the_page_on_triggers_lists_the_events_of_every_system(system: str) -> None:
    page = (ROOT / "docs" / "schedules.md").read_text()
    assert tuple(registry.create(system, None, ONE).server("n1").events) == NAMES
    assert all(f"`{name}`" in page for name in NAMES)
