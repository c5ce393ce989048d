"""A fault excuses only what it can cause: small faults, `gray-failures`, and known limits (docs/judging.md)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.faults import Fault, ResolvedFault
from tests.checker.gray_story import BOUNDS, DEAF_LEADER, deafen, gray, outage
from tests.checker.story import Story, cut

BETWEEN_FOLLOWERS = {"n1": ["n2"], "n2": ["n1"]}


def inject(story: Story, kind: str, params: dict[str, Any], name: str = "f2", end: float = 29.0) -> None:
    """A fault on n1, or between n1 and n2, with the value that the nemesis gives it."""
    on_links = kind not in ("clock", "host-clock", "disk-slow")
    fault = Fault(name, kind, 0, targets="follower", shape="link" if on_links else "", params=params)
    hosts = ("n1", "n2") if on_links else ("n1",)
    value = ResolvedFault(fault, hosts, hosts, "", BETWEEN_FOLLOWERS if on_links else {}).value("start")
    fields = {key: field for key, field in value.items() if key not in ("fault", "step", "effects")}
    story.fault(name, kind, value["effects"], 2.2, end, **fields)


def with_leader_cut(until: float = 30.0, **run: Any) -> Story:
    story = outage(until, **run)
    story.fault("f1", "partition", cut("n3", "n1 n2"), 2.0, until - 0.5)
    return story


# ---- small faults ----

SMALL_AND_GRAY = [
    ("loss", {"percent": 0.01}, {"percent": 3}),
    ("loss", {"percent": 2, "port": 2888}, {"percent": 100, "port": 2888}),
    ("corrupt", {"percent": 1}, {"percent": 20}),
    ("delay", {"delay_ms": 80, "jitter_ms": 20}, {"delay_ms": 80, "jitter_ms": 21}),
    ("reorder", {"percent": 50, "delay_ms": 10}, {"percent": 50, "delay_ms": 500}),
    ("rate", {"bytes_per_s": 1e6}, {"bytes_per_s": 5e4}),
    ("slow", {"bytes_per_s": 1e6}, {"bytes_per_s": 300}),
    ("flap", {"cut_ms": 10, "whole_ms": 5000}, {"cut_ms": 50, "whole_ms": 50}),
    ("duplicate", {"percent": 100}, None),
    ("clock", {"change": "skew", "rate": 0.9}, {"change": "skew", "rate": 0.7}),
    ("clock", {"change": "strobe", "period_ms": 50}, {"change": "freeze"}),
    ("host-clock", {"change": "drift", "rate": 1.1}, {"change": "drift", "rate": 2}),
    ("disk-slow", {"delay_ms": 50}, {"delay_ms": 500}),
    ("cpu-throttle", {"percent": 90}, {"percent": 80}),
    ("cpu-throttle", {"percent": 95, "period_ms": 1000}, {"percent": 95, "period_ms": 10_000}),
]


@pytest.mark.parametrize(("kind", "small", "large"), SMALL_AND_GRAY)
def test_a_small_fault_within_the_last_majority_excuses_nothing_and_a_gray_one_does(
    kind: str, small: dict[str, Any], large: dict[str, Any] | None, tmp_path: Path
) -> None:
    inject(story := with_leader_cut(), kind, small)
    assert story.check(tmp_path).broken == ["convergence"]
    if large is not None:
        inject(story := with_leader_cut(), kind, large)
        verdict = story.check(tmp_path)
        assert verdict.valid is True
        assert verdict.account_s["faulted"] > 25


def test_the_limits_follow_the_time_of_failure_detection(tmp_path: Path) -> None:
    inject(story := with_leader_cut(bounds=BOUNDS | {"detection_s": 0.1}), "loss", {"percent": 1})
    assert story.check(tmp_path).valid is True
    inject(story := with_leader_cut(bounds=BOUNDS | {"detection_s": 5}), "delay", {"delay_ms": 400})
    assert story.check(tmp_path).broken == ["convergence"]


def test_overlapping_faults_are_classed_by_their_sum(tmp_path: Path) -> None:
    story = with_leader_cut()
    for name in ("f2", "f3"):
        inject(story, "delay", {"delay_ms": 60}, name)
    assert story.check(tmp_path).valid is True


@pytest.mark.parametrize(("until", "bound_s"), [(13.3, None), (13.9, 11.0)])
def test_the_bound_grows_by_what_a_small_fault_can_add(until: float, bound_s: float | None, tmp_path: Path) -> None:
    inject(story := with_leader_cut(until), "delay", {"delay_ms": 100})
    verdict = story.check(tmp_path)
    assert [violation.numbers["bound_s"] for violation in verdict.violations] == ([bound_s] if bound_s else [])
    assert verdict.valid is (bound_s is None)
    assert with_leader_cut(until).check(tmp_path).broken == ["convergence"]


def test_the_loss_of_all_packets_is_a_cut(tmp_path: Path) -> None:
    fault = Fault("f1", "loss", 0, targets="leader", shape="isolate", params={"percent": 100})
    effects = ResolvedFault(fault, ("n3",), ("n3",), "", cut("n3", "n1 n2")[0]["drops"]).effects
    (story := outage()).fault("f1", "loss", effects, 2.0, 29.0)
    assert story.check(tmp_path).broken == ["convergence"]


def count_packets(story: Story, name: str, packets: int, counted: str = "packets") -> None:
    for op in story.ops:
        if op.type == "ok" and op.process == "nemesis" and (op.value["fault"], op.value["step"]) == (name, "stop"):
            op.value["evidence"] = {"n1": {counted: 0}, "n2": {counted: packets}}


@pytest.mark.parametrize(("packets", "broken"), [(0, ["convergence"]), (1, [])])
def test_a_fault_that_met_no_packet_makes_nobody_gray(packets: int, broken: list[str], tmp_path: Path) -> None:
    inject(story := with_leader_cut(), "cut-port", {"port": 9999})
    count_packets(story, "f2", packets)
    assert story.check(tmp_path).broken == broken


@pytest.mark.parametrize(("packets", "codes"), [(0, ["no-fault"]), (1, [])])
def test_a_run_whose_faults_met_no_packet_tested_nothing(packets: int, codes: list[str], tmp_path: Path) -> None:
    inject(story := outage(until=4.0), "cut-port", {"port": 9999})
    count_packets(story, "f2", packets)
    assert [reason.code for reason in story.check(tmp_path).unknown] == codes


@pytest.mark.parametrize(("syncs", "broken"), [(0, ["convergence"]), (1, [])])
def test_a_slow_disk_that_met_no_sync_makes_nobody_gray(syncs: int, broken: list[str], tmp_path: Path) -> None:
    inject(story := with_leader_cut(), "disk-slow", {"delay_ms": 500})
    count_packets(story, "f2", syncs, "syncs")
    assert story.check(tmp_path).broken == broken


# ---- gray-failures ----

BESIDE_A_MAJORITY = {
    "a skewed clock on n1": [{"clock": ["n1"]}],
    "a bad disk on n3": [{"disk": ["n3"]}],
    "a throttled CPU on n3": [{"cpu": ["n3"]}],
    "a one-way cut n2 -> n1": [{"drops": {"n1": ["n2"]}}],
    "a partial partition n1 <-> n2": [{"drops": BETWEEN_FOLLOWERS}],
    "a bad link at n3": [{"degraded": {"n3": ["n1", "n2"]}}],
}


@pytest.mark.parametrize("name", BESIDE_A_MAJORITY)
@pytest.mark.parametrize("until", [11.0, 30.0])
def test_a_majority_beside_something_gray_needs_a_leader(name: str, until: float, tmp_path: Path) -> None:
    (story := outage(until)).fault("f1", "some", BESIDE_A_MAJORITY[name], 2.0, 40.0)
    verdict = story.check(tmp_path)
    assert verdict.broken == (["gray-failures"] if until > 12 else [])
    assert verdict.valid is (until < 12)
    assert verdict.summary.startswith(f"Invalid: No leader for 27 s beside {name}." if until > 12 else "Valid: ")
    assert gray(verdict).tested
    assert verdict.account_s["faulted"] < 0.1


def test_without_a_healthy_fully_connected_majority_nothing_is_promised(tmp_path: Path) -> None:
    ring = {f"n{n + 1}": [f"n{(n + 2) % 5 + 1}", f"n{(n + 3) % 5 + 1}"] for n in range(5)}
    (story := outage(servers=5)).fault("f1", "partition", [{"drops": ring}], 2.0, 29.0)
    verdict = story.check(tmp_path)
    assert (verdict.valid, gray(verdict).status) == (True, "not tested")
    assert (verdict.longest.leaderless_s or 0) > 26


def test_any_leader_with_a_quorum_will_do_even_a_gray_one(tmp_path: Path) -> None:
    (story := outage()).fault("f1", "clock", [{"clock": ["n1"]}], 2.0, 29.0)
    story.elect("n1", epoch=2, at=5.0, voters="n1 n3")
    story.state("n1", at=29.5)
    story.drop("state", 30.0)
    story.entries = [entry for entry in story.entries if not 30 <= entry[0] < 31]
    story.epochs = dict.fromkeys(story.hosts, (2, 2))
    story.elect("n2", epoch=3, at=30.0)
    assert gray(story.check(tmp_path)).status == "valid"


@pytest.mark.parametrize("effects", [[{"paused": ["n5"]}], [{"drops": {f"n{n}": ["n5"] for n in range(1, 5)}}]])
def test_followers_of_a_leader_that_they_cannot_hear_have_none(effects: Any, tmp_path: Path) -> None:
    story = outage(servers=5, unjudged=["durability", "stepping-down"])
    story.drop("state", 3.0)
    story.fault("f1", "clock", [{"clock": ["n1"]}], 1.8, 29.0)
    story.fault("f2", "some", effects, 2.0, 29.0)
    assert story.check(tmp_path).broken == ["gray-failures"]


@pytest.mark.parametrize(("host", "broken"), [("n1", ["gray-failures"]), ("n2", [])])
def test_the_clock_starts_again_only_when_a_fault_changes_who_is_healthy(
    host: str, broken: list[str], tmp_path: Path
) -> None:
    (story := outage(servers=5)).fault("f1", "clock", [{"clock": ["n1"]}], 2.0, 29.0)
    for number in range(3):
        story.fault(f"d{number}", "disk-full", [{"disk": [host]}], 6.0 + 8 * number, 10.0 + 8 * number)
    assert story.check(tmp_path).broken == broken


def test_the_beats_of_a_flapping_link_do_not_restart_the_clock(tmp_path: Path) -> None:
    inject(story := outage(), "flap", {"cut_ms": 1000, "whole_ms": 1000})
    for beat in range(3, 29):
        story.add("n1", "info", "toggle", {"fault": "f2", "cut": beat % 2 == 0}, at=beat + 0.1)
    assert story.check(tmp_path).broken == ["gray-failures"]


def test_a_gray_fault_that_was_not_verified_accuses_nobody(tmp_path: Path) -> None:
    (story := outage()).fault("f1", "clock", [{"clock": ["n1"]}], 2.0, 29.0)
    next(op for op in story.ops if op.type == "ok").type = "info"
    assert story.check(tmp_path).valid == "unknown"


def test_a_system_that_does_not_promise_convergence_does_not_promise_it_under_gray_faults(tmp_path: Path) -> None:
    deafen(story := outage(unjudged=["durability", "convergence"]), "n1")
    assert not gray(story.check(tmp_path)).judged


def test_a_history_from_before_these_rules_is_at_worst_unknown(tmp_path: Path) -> None:
    deafen(story := outage(known_limits=None), "n3")
    assert [reason.code for reason in story.check(tmp_path).unknown] == ["old-history"]
    (story := with_leader_cut(known_limits=None)).fault("f2", "loss", [{"degraded": BETWEEN_FOLLOWERS}], 2.2, 29.0)
    verdict = story.check(tmp_path)
    assert verdict.valid == "unknown"
    assert "too old to say" in verdict.summary


# ---- known limits ----


def test_a_violation_gives_the_line_to_add_and_that_line_covers_it(tmp_path: Path) -> None:
    deafen(story := outage(), "n3", port=2888)
    line = 'known_limits = [{ kind = "partition", role = "leader", shape = "deaf", port = 2888 }]'
    assert story.check(tmp_path).violations[0].message.endswith(line)
    deafen(story := outage(known_limits=[DEAF_LEADER | {"port": 2888}]), "n3", port=2888)
    verdict = story.check(tmp_path)
    assert (verdict.valid, len(verdict.known_limits)) == (True, 1)
    assert verdict.headline.startswith("Valid, but for a known limit: no leader for 26 s beside a bad port 2888 at n3.")
    assert verdict.summary.startswith(verdict.headline)


@pytest.mark.parametrize("other", [{"kind": "refuse"}, {"shape": "mute"}, {"role": "follower"}, {"port": 2888}])
def test_a_limit_covers_only_its_own_kind_shape_role_and_port(other: dict[str, Any], tmp_path: Path) -> None:
    deafen(story := outage(known_limits=[DEAF_LEADER | other]), "n3")
    assert story.check(tmp_path).broken == ["gray-failures"]


@pytest.mark.parametrize(("end", "valid"), [(21.0, True), (19.0, False)])
def test_a_limit_covers_no_more_than_the_bound_after_its_fault(end: float, valid: bool, tmp_path: Path) -> None:
    deafen(story := outage(known_limits=[DEAF_LEADER | {"port": 1}]), "n3", end=end, port=1)
    deafen(story, "n3", "f2", port=2)
    verdict = story.check(tmp_path)
    assert verdict.valid is valid
    assert ("no known limit lists a bad port 2 " in verdict.summary) is valid


def test_no_limit_excuses_an_outage_after_the_fault_or_a_second_leader(tmp_path: Path) -> None:
    deafen(story := outage(known_limits=[DEAF_LEADER]), "n3", end=15.0)
    verdict = story.check(tmp_path)
    assert verdict.broken == ["convergence"]
    assert "Also, a known limit: no leader for 13 s" in verdict.summary
    deafen(story := outage(known_limits=[DEAF_LEADER]), "n3")
    story.lead("n1", 1, at=20.0, voters="n1 n2")
    story.state("n1", at=20.1)
    assert "unique-leader" in story.check(tmp_path).broken


# ---- what must not excuse ----


@pytest.mark.parametrize("effect", [{"disk": ["n1"]}, {"clock": ["n1"]}])
def test_in_an_old_history_no_fault_that_may_have_been_small_explains_an_outage(effect: Any, tmp_path: Path) -> None:
    for known_limits, valid in ((None, "unknown"), ([], True)):
        (story := with_leader_cut(known_limits=known_limits)).fault("f2", "some", [effect], 2.2, 29.0)
        assert story.check(tmp_path).valid == valid


def test_in_an_old_history_such_faults_do_not_restart_the_clock(tmp_path: Path) -> None:
    story = outage(known_limits=None)
    for number in range(3):
        story.fault(f"f{number}", "duplicate", [{"degraded": {"n1": ["n2"]}}], 6.0 + 8 * number, 10.0 + 8 * number)
    assert story.check(tmp_path).valid == "unknown"


@pytest.mark.parametrize(("size", "broken"), [({}, ["convergence"]), (None, [])])
def test_a_small_fault_does_not_explain_why_a_leader_fell_at_once(size: Any, broken: list[str], tmp_path: Path) -> None:
    story = outage()
    story.entries = [entry for entry in story.entries if not 30 <= entry[0] < 31]
    story.epochs = dict.fromkeys(story.hosts, (1, 1))
    for epoch, at in enumerate(range(8, 30, 5), 2):
        story.elect("n2", epoch, at=at)
        story.fault(f"f{at}", "duplicate", [{"degraded": {"n1": ["n2"]}}], at + 0.1, at + 2, size=size)
        for host in story.hosts:
            story.state(host, at=at + 0.2)
    story.elect("n2", epoch=9, at=31.0)
    assert story.check(tmp_path).broken == broken
