"""A wrong name excuses what it can cause, and nothing else."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.watch import BOUND, ConvergenceWatch
from tests.checker.gray_story import BOUNDS, outage
from tests.checker.lease_story import LeaseStory
from tests.checker.story import Story, cut

ALL = ["n1", "n2", "n3"]
EVERYBODY = dict.fromkeys(ALL, ALL)
TIMES = {"timeout_s": 10, "cache_s": 30, "negative_cache_s": 4}


def misname(
    story: Story, asks: dict[str, list[str]], begin: float, end: float, answer: str = "nxdomain", **more: Any
) -> None:
    """`met` has the lookups that each host counts, `down` the hosts that move, and `fields` the rest of `lookups`."""
    names = {f"{host}.lab": host for hosts in asks.values() for host in hosts}
    lookups = {"answer": answer, "names": names, **more.pop("fields", {})}
    met, down = dict.fromkeys(asks, 3) | more.pop("met", {}), more.pop("down", [])
    effects = [{"names": asks}, {"down": down}]
    story.fault("f1", "dns", effects, begin, end, hosts=list(asks), lookups=lookups, moved=down, **more)
    story.entries[-1][2].value["evidence"] = {host: {"lookups": count} for host, count in met.items()}


@pytest.mark.parametrize(
    ("answer", "delay_s", "allowance_s"),
    [("nxdomain", None, 4), ("servfail", None, 4), ("timeout", None, 14), ("stale", None, 30), ("slow", 3, 3)],
)
@pytest.mark.parametrize("late", [False, True])
def test_the_bound_grows_by_what_the_answer_can_leave_behind(
    answer: str, delay_s: float | None, allowance_s: float, late: bool, tmp_path: Path
) -> None:
    story = outage(until=20 + 9 + allowance_s + (0.5 if late else -0.5), lookup_times=TIMES)
    misname(story, EVERYBODY, 2, 20, answer, fields={"delay_s": delay_s} if delay_s else {})
    verdict = story.check(tmp_path)
    assert (verdict.valid, verdict.broken) == (not late, ["convergence"] * late)
    assert "n1.lab, n2.lab and n3.lab from dns f1" in verdict.summary


def test_an_outage_says_who_asked_for_which_name_and_what_they_got(tmp_path: Path) -> None:
    stale = {"addresses": {"n1.lab": "10.0.0.1", "n2.lab": "10.0.0.2"}, "owners": {"n1.lab": "n2", "n2.lab": "n1"}}
    misname(story := outage(), {"n1": ["n2"], "n2": ["n1"]}, 2, 29, "stale", fields=stale)
    story.fault("f2", "pause", [{"paused": ["n3"]}], 2.5, 31)
    verdict = story.check(tmp_path)
    assert verdict.valid is True
    assert verdict.details.startswith(
        "Wrong names, not held against the system: at 2.5 s, there was no leader for 27.53 s, when n1 and n2 got a "
        "stale address for n2.lab (10.0.0.2, now n1's) and n1.lab (10.0.0.1, now n2's) from dns f1."
    )
    assert verdict.name_outages[0].faults[0]["asked"] == {"n1": ["n2"], "n2": ["n1"]}


def test_a_follower_that_stays_out_is_shown_and_a_brief_election_is_not(tmp_path: Path) -> None:
    misname(story := outage(until=4), {"n1": ["n2", "n3"]}, 2, 20, "timeout")
    story.state("n1", at=5)
    story.follow("n1", "n2", 2, at=28.9)
    verdict = story.check(tmp_path)
    assert verdict.valid is True
    assert [one.message for one in verdict.name_outages] == [
        "n1 followed no leader for 23.90 s, when n1 got no answer for n2.lab and n3.lab from dns f1"
    ]


def test_the_name_of_a_server_that_is_away_excuses_nothing(tmp_path: Path) -> None:
    misname(story := outage(until=25), {"n1": ["n3"], "n2": ["n3"]}, 2, 4, "stale")
    story.fault("f2", "pause", [{"paused": ["n3"]}], 2.5, 31)
    assert story.check(tmp_path).broken == ["convergence"]


@pytest.mark.parametrize(
    ("answer", "name", "broken"), [("nxdomain", "n3", ["convergence"]), ("nxdomain", "n2", []), ("timeout", "n3", [])]
)
def test_a_failed_lookup_of_a_server_that_is_away_touches_no_other_link(
    answer: str, name: str, broken: list[str], tmp_path: Path
) -> None:
    misname(story := outage(), {"n1": ["n2", "n3"]}, 2, 29, answer)
    story.entries[-1][2].value["evidence"]["n1"]["looked_up"] = {f"{name}.lab": 3}
    story.fault("f2", "pause", [{"paused": ["n3"]}], 2.5, 31)
    assert story.check(tmp_path).broken == broken


def test_a_later_wait_gets_only_the_rest_of_the_allowance(tmp_path: Path) -> None:
    misname(story := outage(until=13.5, lookup_times=TIMES | {"negative_cache_s": 2}), EVERYBODY, 1.6, 2)
    assert [one.numbers["bound_s"] for one in story.check(tmp_path).violations] == [10.02]


@pytest.mark.parametrize(("met", "broken"), [(ALL, ["convergence"]), (["n1", "n2"], ["gray-failures"]), (["n1"], [])])
def test_a_host_that_looked_nothing_up_is_not_gray(met: list[str], broken: list[str], tmp_path: Path) -> None:
    misname(story := outage(), EVERYBODY, 2, 29, met=dict.fromkeys(met, 0))
    assert story.check(tmp_path).broken == broken


def test_a_fault_that_met_no_lookup_tested_nothing(tmp_path: Path) -> None:
    misname(story := outage(until=4), EVERYBODY, 2, 29, met=dict.fromkeys(ALL, 0))
    assert [reason.code for reason in story.check(tmp_path).unknown] == ["no-fault"]


@pytest.mark.parametrize(("delay_s", "broken"), [(0.05, ["convergence"]), (2, [])])
def test_an_answer_that_is_a_little_late_is_healthy(delay_s: float, broken: list[str], tmp_path: Path) -> None:
    misname(story := outage(), EVERYBODY, 2, 29, "slow", fields={"delay_s": delay_s}, size={"delay_s": delay_s})
    assert story.check(tmp_path).broken == broken


@pytest.mark.parametrize(("cache_s", "broken"), [(30, []), (10, ["convergence"]), (0, ["convergence"])])
@pytest.mark.parametrize("asks", [{}, {"n2": ["n1"], "n3": ["n1"]}], ids=["at once", "late, but never looked up"])
def test_a_cache_may_keep_the_old_address_after_a_move(asks: Any, cache_s: int, broken: Any, tmp_path: Path) -> None:
    story = outage(lookup_times=TIMES | {"cache_s": cache_s})
    misname(story, asks, 1.6, 2, "stale", down=["n1"], met=dict.fromkeys(ALL, 0))
    verdict = story.check(tmp_path)
    assert (verdict.broken, verdict.unknown) == (broken, [])
    assert ("n2 and n3 may have kept the old address" in verdict.summary) == bool(cache_s)


def test_a_known_limit_can_name_the_fault(tmp_path: Path) -> None:
    misname(story := outage(), {"n1": ["n2"]}, 2, 29)
    [violation] = story.check(tmp_path).violations
    assert violation.message.startswith("beside a wrong name n1 -> n2 (dns f1)")
    assert violation.message.endswith('known_limits = [{ kind = "dns", role = "follower" }]')
    misname(story := outage(known_limits=[{"kind": "dns", "role": "follower"}]), {"n1": ["n2"]}, 2, 29)
    verdict = story.check(tmp_path)
    assert (verdict.valid, len(verdict.known_limits)) == (True, 1)
    assert 'n1 got "no such name" for n2.lab' in verdict.details


def test_a_leader_needs_no_lookup_to_step_down(tmp_path: Path) -> None:
    misname(story := outage(until=12), EVERYBODY, 1.6, 2, "timeout")
    story.fault("f2", "partition", cut("n3", "n1 n2"), 2.1, 11)
    story.drop("state", 3.0, "n3")
    assert story.check(tmp_path).broken == ["stepping-down"]


@pytest.mark.parametrize(
    ("asks", "met", "exits_at", "explained"),
    [
        ({"n1": ["n1"]}, 3, 8, True),
        ({"n1": ["n2", "n3"]}, 3, 8, False),
        ({"n2": ["n1"]}, 3, 8, False),
        ({"n1": ["n1"]}, 0, 8, False),
        ({"n1": ["n1"]}, 3, 40, False),
    ],
    ids=["its own name", "the others' names", "its name elsewhere", "never looked up", "long after"],
)
def test_only_its_own_name_explains_an_exit(
    asks: Any, met: int, exits_at: int, explained: bool, tmp_path: Path
) -> None:
    misname(story := outage(until=4), asks, 5, 10, met=dict.fromkeys(asks, met))
    story.add("n1", "info", "stopped", {"how": "exit", "code": 14}, at=exits_at)
    story.started("n1", at=exits_at + 1)
    story.follow("n1", "n2", 2, at=exits_at + 3)
    verdict = story.check(tmp_path)
    assert verdict.broken == ([] if explained else ["no-crash"])
    assert ('n1 exited with status 14, when n1 got "no such name" for n1.lab' in verdict.summary) == explained


@pytest.mark.parametrize(("name", "broken"), [("n1.lab", []), ("n2.lab", ["no-crash"])])
def test_its_own_name_explains_an_exit_only_if_it_was_looked_up(name: str, broken: Any, tmp_path: Path) -> None:
    misname(story := outage(until=4), {"n1": ALL}, 5, 10)
    story.entries[-1][2].value["evidence"]["n1"]["looked_up"] = {name: 3}
    story.add("n1", "info", "stopped", {"how": "exit", "code": 14}, at=8)
    story.started("n1", at=9)
    story.follow("n1", "n2", 2, at=11)
    verdict = story.check(tmp_path)
    assert verdict.broken == broken
    assert f'n1 got "no such name" for {name} from dns f1' in verdict.summary


@pytest.mark.parametrize(("asker", "valid"), [("n1", True), ("n2", "unknown")])
def test_a_boot_may_wait_for_its_own_lookups(asker: str, valid: Any, tmp_path: Path) -> None:
    misname(story := outage(until=4), {asker: ["n3"]}, 5, 25, "timeout")
    story.fault("f2", "kill", [{"down": ["n1"]}], 6, 7)
    story.started("n1", at=7.01)
    story.follow("n1", "n2", 2, at=35)
    assert story.check(tmp_path).valid == valid


@pytest.mark.parametrize(("until", "broken"), [(33, []), (37, ["availability"])])
def test_writes_have_the_allowance_too(until: int, broken: list[str], tmp_path: Path) -> None:
    story = outage(until=4, lookup_times=TIMES, client_timeout_s=2)
    misname(story, EVERYBODY, 5, 10, "timeout")
    for number in range(5, 146):
        story.create(number, at=number / 2, type="fail" if 9 < number / 2 < until else "ok")
    verdict = story.check(tmp_path)
    assert verdict.broken == broken
    assert [one.code for one in verdict.name_outages] == ([] if broken else ["not-serving"])


@pytest.mark.parametrize(
    ("askers", "acts_at", "broken"), [("n3 n4", 68, []), ("n3 n4", 71, ["takeover"]), ("n3", 68, ["takeover"])]
)
def test_candidates_that_look_up_the_store(askers: str, acts_at: int, broken: list[str], tmp_path: Path) -> None:
    """From 30 s: the bound is 15 s, the negative cache 4 s, and the clients back off for the fault's 21 s."""
    story = LeaseStory(run={"lookup_times": TIMES, "known_limits": []})
    story.acts("n2", 1, 10)
    misname(story, {host: ["n1"] for host in askers.split()}, 9, 30)
    story.kill("n2", 10.1, 100)
    story.acts("n3", acts_at, 120)
    verdict = story.finish(120).check(tmp_path)
    assert verdict.broken == broken
    assert 'got "no such name" for n1.lab' in verdict.summary


def test_a_wait_of_the_nemesis_lasts_through_the_allowance() -> None:
    story = outage(until=200, lookup_times=TIMES | {"cache_s": 100})
    misname(story, EVERYBODY, 2, 20, "stale")
    watch = ConvergenceWatch(BOUNDS["detection_s"])
    watch.feed(op for op in story.ops if op.time < 60 * 10**9)
    assert [watch.outcome(second * 10**9) for second in (21, 131, 133)] == ["", "", BOUND]


def test_a_move_of_an_unknown_host_is_malformed(tmp_path: Path) -> None:
    (story := outage()).fault("f1", "new-address", [], 2, 3, moved=["n9"])
    with pytest.raises(HistoryError, match="moved: 'n9' is not a host"):
        story.check(tmp_path)


@pytest.mark.parametrize("step", ["change", "stop"])
def test_a_server_boots_from_the_step_that_ends_its_down(step: str, tmp_path: Path) -> None:
    """So a server that then stays silent has exceeded the bound on booting.  It has not crashed."""
    story = outage(until=5)
    story.entries = [entry for entry in story.entries if entry[2].process != "n1" or entry[2].time < 2e9]
    story.fault("f1", "new-address", [{"down": ["n1"]}], 2, 69 if step == "change" else 2.5)
    for type, at in (("invoke", 2.5), ("ok", 2.52)) if step == "change" else ():
        story.add("nemesis", type, "new-address", {"fault": "f1", "step": step, "effects": []}, at=at)
    story.started("n1", 60.0)
    story.follow("n1", "n2", 2, at=60.1)
    verdict = story.check(tmp_path)
    assert verdict.valid is not True
    assert any("n1 ran for 57" in reason for reason in verdict.reasons)
