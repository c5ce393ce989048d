"""Which scenarios a history has reached.  Each sign has a history that shows it, and one that just misses it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.conclusions.scenarios import Reach
from onethrone.nemesis.scenarios import Sign
from onethrone.plugins.applications.nemesis.client_scenarios import CLIENT_BASIC, ClientSign
from onethrone.plugins.kubernetes.nemesis.pod_scenarios import PodSign
from onethrone.plugins.leases.nemesis.lease_scenarios import LeaseSign
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.lease_builder import LeaseHistoryBuilder
from tests.checker.primary_builder import PrimaryHistoryBuilder
from tests.support.evidence import EVIDENCE_CHECKS


def led_by_n1(*signs: str, **run: Any) -> HistoryBuilder:
    builder = HistoryBuilder(3, scenarios={"it": signs}, **run)
    builder.elect("n1", epoch=1, at=0.5)
    return builder


def isolate(builder: HistoryBuilder, host: str, begin: float, end: float, scenario: str = "it.1") -> None:
    others = " ".join(other for other in builder.hosts if other != host)
    builder.fault(f"f{begin}", "partition", partition(host, others), begin, end, scenario=scenario)


def kill(builder: HistoryBuilder, host: str, begin: float, end: float) -> None:
    builder.fault(f"f{begin}", "kill", [{"down": [host]}], begin, end, scenario="it.1")
    builder.stopped(host, begin + 0.01)
    builder.started(host, end + 0.01)


def with_evidence(builder: HistoryBuilder, fault_type: str, effect: dict[str, Any], **evidence: Any) -> None:
    builder.fault("f1", fault_type, [effect], 5, 9, scenario="it.1")
    builder.entries[-1][2].value["evidence"] = {"n2": evidence}


def remove(builder: HistoryBuilder, host: str, at: float, outcome: str, via: str = "n1") -> None:
    builder.fault(host, "remove-member", [], at, at + 0.2, scenario="it.1")
    change = {"change": host, "action": "remove", "host": host, "fault": host, "via": via}
    builder.add("controller", "invoke", "reconfigure", change, at=at + 0.05)
    builder.add("controller", outcome, "reconfigure", change, at=at + 0.1)


def failover(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n1" if hits else "n3", 5, 9)
    builder.elect("n2", epoch=2, at=7, voters="n2 n3")


def lease_failover(builder: LeaseHistoryBuilder, hits: bool) -> None:
    builder.works("n2", 1, 6)
    isolate(builder, "n2", 5, 25)
    builder.works("n3" if hits else "n2", 26, 35, lead=True)


def restart_in_election(builder: HistoryBuilder, hits: bool) -> None:
    kill(builder, "n1", 5, 6)
    builder.state("n2", at=5.5)
    builder.state("n3", at=5.5)
    kill(builder, "n3", 6.5, 7 if hits else 9)
    builder.elect("n2", epoch=2, at=8, voters="n1 n2")


def stale_voter(builder: HistoryBuilder, hits: bool) -> None:
    kill(builder, "n3", 5, 10 if hits else 6.5)
    builder.create(1, at=6)
    kill(builder, "n1", 9.99, 12)


def contested(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n1", 5, 9)
    builder.elect("n2", epoch=3 if hits else 2, at=7, voters="n2 n3")


def handover(builder: HistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "step-down", [], 5, 5.1, hosts=["n1"], scenario="it.1")
    builder.elect("n2", epoch=2, at=6, voters="n2 n3")
    isolate(builder, "n1", 5.5 if hits else 6.5, 9)


def tail(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n1", 5, 9)
    builder.create(1, at=5.5, type="info" if hits else "fail")


def leaders_in_a_row(builder: HistoryBuilder, hits: bool) -> None:
    tail(builder, hits=True)
    builder.elect("n2", epoch=2, at=7, voters="n2 n3")
    isolate(builder, "n2", 8, 10)
    builder.create(2, at=8.5, type="info", server="n2" if hits else "n3")


def absentee_led(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n2", 5, 6)
    isolate(builder, "n3", 7, 8)
    builder.elect("n2" if hits else "n3", epoch=2, at=9)


def snapshot(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n2", 5, 6)
    isolate(builder, "n3", 8, 9, "another.2")
    builder.add("n2", "info", "snapshot", {}, at=7 if hits else 10)


def delete_pod(builder: HistoryBuilder, host: str, started: float) -> None:
    builder.fault(host, "delete-pod", [{"down": [host]}], 6, 7, scenario="it.1")
    builder.stopped(host, 6.01)
    builder.add("controller", "info", "kubelet", {"host": host, "event": "started"}, at=started)


def leader_pod_replaced(builder: HistoryBuilder, hits: bool) -> None:
    delete_pod(builder, "n1" if hits else "n2", started=8)


def replaced_in_partition(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n1", 5, 9)
    delete_pod(builder, "n1", started=8 if hits else 10)


def all_pods_replaced(builder: HistoryBuilder, hits: bool) -> None:
    for host in ("n1", "n2", "n3") if hits else ("n1", "n2"):
        delete_pod(builder, host, started=8)


def held_sync(builder: HistoryBuilder, hits: bool) -> None:
    with_evidence(builder, "disk-slow", {"disk": ["n2"]}, syncs=3, killed=int(hits))
    kill(builder, "n2", 6, 7)


def recovering(builder: HistoryBuilder, hits: bool) -> None:
    kill(builder, "n2", 5, 6)
    builder.follow("n2", "n1", 1, at=9 if hits else 6.5)
    kill(builder, "n2", 7, 8)


def long_partition(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n2", 5, 35 if hits else 25)


def whole_deadline(builder: HistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "loss", [{"degraded": {"n2": ["n1"]}}], 5, 35 if hits else 6, scenario="it.1")


def dns_fault(builder: HistoryBuilder, hits: bool) -> None:
    with_evidence(builder, "dns", {"names": {"n2": ["n1"]}}, lookups=int(hits), looked_up={"n1": 1} if hits else {})
    kill(builder, "n2", 6, 7)


def member_change(builder: HistoryBuilder, hits: bool) -> None:
    remove(builder, "n3", 5, "ok" if hits else "fail")
    for host in ("n1", "n2") if hits else ():
        builder.add(host, "info", "members", {"voters": ["n1", "n2"]}, at=6)


def overlapping_changes(builder: HistoryBuilder, hits: bool) -> None:
    remove(builder, "n3", 5, "info" if hits else "fail")
    remove(builder, "n2", 6, "fail")


def change_at_deposed(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n1", 5, 9)
    remove(builder, "n3", 6, "info", via="n1" if hits else "n2")


def coordinators_out(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "pause", [{"paused": ["d1", "d2"] if hits else ["d1"]}], 5, 9, scenario="it.1")


def coordinator_with_primary(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    sides = ("n1 d1", "n2 d2 d3") if hits else ("n1", "n2 d1 d2 d3")
    builder.fault("f1", "partition", partition(*sides), 5, 9, scenario="it.1")


def coordinator_lost(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "kill", [{"down": ["d1"]}], 3, 9 if hits else 6, scenario="it.1")
    kill(builder, "n1", 5, 9)
    builder.promote("n2", 7)


def lagging_replica(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "partition", partition("n1", "n2"), 3, 6 if hits else 4, scenario="it.1")
    kill(builder, "n1", 5, 9)


def lost_reply(builder: HistoryBuilder, hits: bool) -> None:
    with_evidence(builder, "lose-replies", {"degraded": {"api": ["n2"]}}, packets=3 if hits else 0)
    kill(builder, "n3", 6, 7)


def proxy_restart(builder: HistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "kill", [{"down": ["lb" if hits else "api"]}], 5, 9, scenario="it.1")


def old_primary_back(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    kill(builder, "n1", 5, 9)
    builder.promote("n2", 7)
    if hits:
        builder.streams("n1", "n2", 10)


def silent_primary(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    others = "n2 d1 d2 d3 api" if hits else "n2 d1 d2 d3"
    builder.fault("f1", "partition", partition("n1", others), 5, 9, scenario="it.1")
    builder.promote("n2", 7)


def switchover(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "step-down", [], 5, 9, hosts=["n1"], scenario="it.1")
    if hits:
        builder.promote("n2", 7)


def dead_seed(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    coordinator_lost(builder, hits)


def long_outage(builder: HistoryBuilder, hits: bool) -> None:
    builder.fault("f1", "refuse", partition("api", "n1 n2"), 5, 38 if hits else 20, scenario="it.1")


def changed_address(builder: PrimaryHistoryBuilder, hits: bool) -> None:
    moved = ["n2" if hits else "n1"]
    builder.fault("f1", "new-address", [{"down": moved}], 3, 4, moved=moved, scenario="it.1")
    builder.promote("n2", 7)


CLIENT_SIGNS = {sign.key for scenario in CLIENT_BASIC for sign in scenario.shows} - {"failover"}


def builder_for(sign: str) -> HistoryBuilder:
    run: dict[str, Any] = {"scenarios": {"it": [sign]}}
    if sign == LeaseSign.LEASE_FAILOVER.key:
        return LeaseHistoryBuilder(stores=0, run=run)
    if sign in CLIENT_SIGNS:
        services = {host: {"sid": sid, "role": "service", "used_by": []} for sid, host in enumerate(("api", "lb"), 20)}
        services["migrate"] = {"sid": 22, "role": "service", "used_by": ["api"]}  # a job, which no fault touches
        run |= {"ensemble": services, "proxies": ["lb"], "applications": {"api": {"kind": "http", "host": "api"}}}
    is_of_primary = sign in CLIENT_SIGNS or sign.startswith(("decider", "lagging"))
    return PrimaryHistoryBuilder(3 if sign in CLIENT_SIGNS else 2, run) if is_of_primary else led_by_n1(sign)


@pytest.mark.parametrize("hits", [True, False])
@pytest.mark.parametrize("sign", EVIDENCE_CHECKS)
def test_a_scenario_is_reached_only_if_the_history_shows_its_point(sign: str, hits: bool, tmp_path: Path) -> None:
    builder = builder_for(sign)
    tell: Callable[[HistoryBuilder, bool], None] = globals()[EVIDENCE_CHECKS[sign].is_shown.__name__.lstrip("_")]
    tell(builder, hits)
    builder.end(at=40)
    verdict = builder.check(tmp_path)
    assert verdict.scenarios == {"it": Reach(1, 1) if hits else Reach(1, 0, sign)}
    assert ("it" in verdict.untestable.scenarios) != hits


def refused_handover(builder: HistoryBuilder) -> None:
    for outcome in ("invoke", "fail"):
        value = {"fault": "f1", "step": "start", "hosts": ["n1"], "scenario": "it.1"}
        builder.add("nemesis", outcome, "step-down", value, at=5)
    isolate(builder, "n3", 4, 5)
    isolate(builder, "n1", 5.5, 9)


def removals_in_turn(builder: HistoryBuilder) -> None:
    remove(builder, "n3", 5, "ok")
    remove(builder, "n2", 6, "ok")


def unreported_recovery(builder: HistoryBuilder) -> None:
    kill(builder, "n2", 5, 6)
    kill(builder, "n2", 30, 31)


@pytest.mark.parametrize(
    ("sign", "tell"),
    [("handover", refused_handover), ("overlapping-changes", removals_in_turn), ("recovering", unreported_recovery)],
)
def test_what_only_resembles_a_sign_does_not_count(
    sign: str, tell: Callable[[HistoryBuilder], None], tmp_path: Path
) -> None:
    tell(builder := led_by_n1(sign))
    builder.end(at=40)
    assert builder.check(tmp_path).scenarios == {"it": Reach(1, 0, sign)}


def test_the_nemesis_and_the_checker_know_the_same_signs() -> None:
    assert {sign.key for sign in (*Sign, *LeaseSign, *ClientSign, *PodSign)} == set(EVIDENCE_CHECKS)


def test_each_occurrence_counts_once_and_only_with_a_verified_fault(tmp_path: Path) -> None:
    builder = led_by_n1()
    isolate(builder, "n2", 5, 6)
    isolate(builder, "n3", 7, 8)
    for outcome in ("invoke", "fail"):
        builder.add("nemesis", outcome, "kill", {"fault": "f9", "step": "start", "scenario": "it.2"}, at=9)
    assert builder.check(tmp_path).scenarios == {"it": Reach(2, 1)}


@pytest.mark.parametrize(("kubernetes", "length_s", "count"), [(True, 38, 1), (True, 10, 0), (False, 38, 0)])
def test_any_long_isolation_of_a_pod_covers_the_long_partition(
    tmp_path: Path, kubernetes: bool, length_s: float, count: int
) -> None:
    builder = HistoryBuilder(3, scenarios={"it": [], "long-partition": ["long-partition"]}, kubernetes=kubernetes)
    builder.elect("n1", epoch=1, at=0.5)
    isolate(builder, "n3", 5, 5 + length_s)
    assert builder.check(tmp_path).scenarios["long-partition"] == Reach(count, count)


def test_a_scenario_that_was_impossible_or_not_generated_is_among_what_was_not_tested(tmp_path: Path) -> None:
    verdict = led_by_n1(impossible_scenarios={"long-partition": "it needs a partition"}).check(tmp_path)
    assert list(verdict.untestable.scenarios) == ["it", "long-partition"]
    assert verdict.untestable.scenarios["long-partition"] == "it needs a partition"
    assert "long partition" in verdict.summary
