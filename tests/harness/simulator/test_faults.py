"""Fault types in the simulated world that do more than their declared effects."""

from __future__ import annotations

import pytest

from onethrone.harness.simulator.clock import MS
from onethrone.harness.simulator.topology import LinkEnd
from onethrone.nemesis.faults import FaultSpec
from onethrone.node.agent.storage import CURRENT
from onethrone.node.protocol.events import StepDown
from onethrone.node.wire.messages import ELECTION, PING, QuorumPacket
from tests.support.simulated import Ensemble


def test_what_a_stalled_switch_held_arrives_at_once_even_when_its_sender_has_given_the_connection_up() -> None:
    ensemble = Ensemble()
    leader = ensemble.settle()
    low, high = sorted(name for name in ensemble.world.hosts if name != leader)
    link, pipe = ensemble.connection(low, high, ELECTION)
    path = ensemble.world.network.paths[low, high]
    ensemble.world.network.hold(path)
    since = ensemble.world.now
    vote = ensemble.process(low).server.current_notification(int(high[1:]))
    ensemble.world.network.send(pipe, vote)
    ensemble.until(lambda: link.dead)  # nothing was acknowledged for tickTime x syncLimit
    assert ensemble.deliveries(since, low, high) == []
    ensemble.world.network.release_held(path)
    ensemble.run(0.01)
    assert vote in ensemble.deliveries(since, low, high)
    assert path.blocked == 0


def test_what_waits_for_a_slow_link_arrives_soon_after_the_link_is_fast_again() -> None:
    ensemble = Ensemble()
    leader = ensemble.settle()
    follower = next(name for name in ensemble.world.hosts if name != leader)
    ensemble.run_faults(FaultSpec("f1", "slow", 1.0, 0.5, "leader", "isolate", params={"bytes_per_s": 200}))
    ensemble.until(lambda: ensemble.is_in_force("f1"))
    since, (_, pipe) = ensemble.world.now, ensemble.connection(leader, follower)
    packet = QuorumPacket(PING, 0, bytes(1000))
    for _ in range(5):
        ensemble.world.network.send(pipe, packet)
    ensemble.until(lambda: ensemble.is_over("f1"))
    assert packet not in ensemble.deliveries(since, leader, follower), "5 kB take 25 s"
    ensemble.run(0.3)
    assert ensemble.deliveries(since, leader, follower).count(packet) == 5


@pytest.mark.parametrize(("fault_type", "closes"), [("kill", True), ("host-kill", False), ("power-cut", False)])
def test_only_a_host_that_lives_on_closes_the_connections_of_its_dead_server(fault_type: str, closes: bool) -> None:
    ensemble = Ensemble()
    leader = ensemble.settle()
    follower = next(name for name in ensemble.world.hosts if name != leader)
    _, to_leader = ensemble.connection(follower, leader)
    since = ensemble.world.now
    ensemble.run_faults(FaultSpec("f1", fault_type, 1.0, 0.05, "leader"))
    ensemble.until(lambda: ensemble.is_over("f1"))
    ensemble.run(0.3)  # long enough for a retransmission, and too short for the follower's timeout
    ends = [message for message in ensemble.deliveries(since, leader, follower) if isinstance(message, LinkEnd)]
    assert (bool(ends), to_leader.open) == (closes, not closes)
    ensemble.world.network.send(to_leader, QuorumPacket(PING, 0, b""))
    ensemble.run(0.05)
    assert not to_leader.open, "the host answers with a reset"


def test_a_fault_of_links_says_how_many_packets_it_hit() -> None:
    ensemble = Ensemble()
    ensemble.settle()
    ensemble.run_faults(
        FaultSpec("f1", "hold", 1.0, 2.0, "", "shatter"), FaultSpec("f2", "partition", 5.0, 2.0, "leader", "isolate")
    )
    ensemble.until(lambda: ensemble.is_over("f2"))
    stops = [op for op in ensemble.record.ops if op.type == "ok" and op.value["step"] == "stop"]
    assert all(sum(evidence["packets"] for evidence in op.value["evidence"].values()) > 0 for op in stops)


def test_after_a_cold_start_the_one_that_was_kept_back_joins_those_that_elected_and_wrote_without_it() -> None:
    ensemble = Ensemble()
    ensemble.settle()
    ensemble.run_faults(FaultSpec("f1", "cold-start", 1.0, 8.0, "all", params={"start": "one-late"}))
    ensemble.until(lambda: ensemble.is_in_force("f1_2"))
    [late] = [host.name for host in ensemble.world.hosts.values() if host.down]
    ensemble.until(lambda: ensemble.is_in_force("f1"))
    assert all(host.process is None for host in ensemble.world.hosts.values())
    ensemble.until(lambda: ensemble.is_over("f1"))
    others = [name for name in ensemble.world.hosts if name != late]
    ensemble.until(lambda: ensemble.observer.converged(others))
    assert ensemble.host(late).process is None
    epoch = ensemble.process(others[0]).server.current_epoch
    assert ensemble.host(late).disk.epochs[CURRENT] < epoch, "its disk is stale"
    ensemble.settle()
    assert ensemble.process(late).server.current_epoch >= epoch


def test_a_rolling_restart_is_each_server_in_turn() -> None:
    ensemble = Ensemble(servers=5)
    ensemble.settle()
    since = ensemble.world.now
    ensemble.run_faults(FaultSpec("f1", "rolling-restart", 1.0, 15.0, "oldest"))
    ensemble.until(lambda: ensemble.is_over("f1_5"))
    stopped = [host for at, host, f, _ in ensemble.reports if f == "stopped" and at > since]
    assert sorted(stopped) == ["n1", "n2", "n3", "n4", "n5"]
    ensemble.settle()


def test_a_server_without_space_ends_at_its_next_write_and_is_started_again_when_there_is_some() -> None:
    ensemble = Ensemble()
    leader = ensemble.settle()
    ensemble.run_faults(
        FaultSpec("f1", "disk-full", 1.0, 6.0, "leader"), FaultSpec("f2", "step-down", 2.0, 0.1, "leader")
    )
    ensemble.until(lambda: any(f == "stopped" for *_, f, _ in ensemble.reports))
    [(_, host, _, value)] = [report for report in ensemble.reports if report[2] == "stopped"]
    assert (host, value["how"], value["code"]) == (leader, "exit", 10), "the next epoch is to be stored"
    ensemble.until(lambda: ensemble.is_over("f1"))
    ensemble.settle()
    assert ensemble.process(leader).alive


def time_to_the_next_epoch(delay_ms: int) -> int:
    """From when the leader steps down until all servers have the next epoch, while each write takes so much longer."""
    ensemble = Ensemble()
    epoch = ensemble.process(ensemble.settle()).server.current_epoch
    slow = FaultSpec("f1", "disk-slow", 1.0, 60.0, "all", params={"delay_ms": delay_ms})
    ensemble.run_faults(slow, FaultSpec("f2", "step-down", 2.0, 0.1, "leader"))
    ensemble.until(lambda: ensemble.is_over("f2"))
    since = ensemble.world.now
    ensemble.until(lambda: all(ensemble.process(host).server.current_epoch > epoch for host in ensemble.world.hosts))
    return ensemble.world.now - since


def test_servers_whose_disks_are_slow_take_longer_to_begin_an_epoch() -> None:
    assert time_to_the_next_epoch(1000) - time_to_the_next_epoch(10) > 1000 * MS


def test_a_sync_that_hangs_returns_when_its_fault_ends() -> None:
    ensemble = Ensemble()
    ensemble.settle()
    hang = FaultSpec("f1", "disk-slow", 1.0, 10.0, "all", params={"delay_ms": 600_000})
    ensemble.run_faults(hang, FaultSpec("f2", "step-down", 2.0, 0.1, "leader"))
    ensemble.until(lambda: any(ensemble.process(host).busy for host in ensemble.world.hosts))
    ensemble.until(lambda: ensemble.is_over("f1"))
    ended = ensemble.world.now
    ensemble.settle()
    assert ensemble.world.now - ended < 60_000 * MS


def test_a_leader_that_is_asked_to_steps_down_and_another_server_goes_on_as_before() -> None:
    ensemble = Ensemble()
    leader = ensemble.settle()
    epoch = ensemble.process(leader).server.current_epoch
    follower = next(name for name in ensemble.world.hosts if name != leader)
    ensemble.world.notify(ensemble.process(follower), StepDown())
    assert ensemble.observer.converged(ensemble.world.hosts)
    ensemble.run_faults(FaultSpec("f1", "step-down", 1.0, 0.1, "leader"))
    ensemble.until(lambda: ensemble.is_over("f1"))
    [*_, reports] = [value for _, host, f, value in ensemble.reports if (host, f) == (leader, "state")]
    assert reports["reason"] == "asked to step down"
    ensemble.settle()
    assert ensemble.process(leader).server.current_epoch == epoch + 1
