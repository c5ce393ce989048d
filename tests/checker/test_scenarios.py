"""Which scenarios a history has reached.  Each sign has a history that shows it, and one that just misses it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from onethrone.checker.conclusions.scenarios import Reach
from onethrone.nemesis.scenarios import Sign
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.primary_builder import PrimaryHistoryBuilder
from tests.checker.scenario_histories import assert_reach, isolate, kill, led_by_n1, story_name, with_evidence


def remove(builder: HistoryBuilder, host: str, at: float, outcome: str, via: str = "n1") -> None:
    builder.fault(host, "remove-member", [], at, at + 0.2, scenario="it.1")
    change = {"change": host, "action": "remove", "host": host, "fault": host, "via": via}
    builder.add("controller", "invoke", "reconfigure", change, at=at + 0.05)
    builder.add("controller", outcome, "reconfigure", change, at=at + 0.1)


def failover(builder: HistoryBuilder, hits: bool) -> None:
    isolate(builder, "n1" if hits else "n3", 5, 9)
    builder.elect("n2", epoch=2, at=7, voters="n2 n3")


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


@pytest.mark.parametrize("hits", [True, False])
@pytest.mark.parametrize("sign", [sign.key for sign in Sign])
def test_a_scenario_is_reached_only_if_the_history_shows_its_point(sign: str, hits: bool, tmp_path: Path) -> None:
    is_of_primary = sign.startswith(("decider", "lagging"))
    builder = PrimaryHistoryBuilder(2, {"scenarios": {"it": [sign]}}) if is_of_primary else led_by_n1(sign)
    globals()[story_name(sign)](builder, hits)
    assert_reach(builder, sign, hits, tmp_path)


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


def test_each_occurrence_counts_once_and_only_with_a_verified_fault(tmp_path: Path) -> None:
    builder = led_by_n1()
    isolate(builder, "n2", 5, 6)
    isolate(builder, "n3", 7, 8)
    for outcome in ("invoke", "fail"):
        builder.add("nemesis", outcome, "kill", {"fault": "f9", "step": "start", "scenario": "it.2"}, at=9)
    assert builder.check(tmp_path).scenarios == {"it": Reach(2, 1)}


def test_a_scenario_that_was_impossible_or_not_generated_is_among_what_was_not_tested(tmp_path: Path) -> None:
    verdict = led_by_n1(impossible_scenarios={"long-partition": "it needs a partition"}).check(tmp_path)
    assert list(verdict.untestable.scenarios) == ["it", "long-partition"]
    assert verdict.untestable.scenarios["long-partition"] == "it needs a partition"
    assert "long partition" in verdict.summary
