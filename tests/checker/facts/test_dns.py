"""A DNS fault explains only the failures that it can cause."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.live.watch import DEADLINE_PASSED, ConvergenceWatch
from onethrone.harness.report.explanation import explanation_of
from tests.checker.gray_histories import DEADLINES, outage
from tests.checker.history_builder import partition
from tests.checker.history_edits import TIMES, add_dns_fault

ALL = ["n1", "n2", "n3"]
EVERYBODY = dict.fromkeys(ALL, ALL)


@pytest.mark.parametrize(
    ("answer", "delay_s", "allowance_s"),
    [("nxdomain", None, 4), ("servfail", None, 4), ("timeout", None, 14), ("stale", None, 30), ("slow", 3, 3)],
)
@pytest.mark.parametrize("late", [False, True])
def test_the_deadline_grows_by_what_the_answer_can_leave_behind(
    answer: str, delay_s: float | None, allowance_s: float, late: bool, tmp_path: Path
) -> None:
    builder = outage(until=20 + 9 + allowance_s + (0.5 if late else -0.5), lookup_times=TIMES)
    add_dns_fault(builder, EVERYBODY, 2, 20, answer, fields={"delay_s": delay_s} if delay_s else {})
    verdict = builder.check(tmp_path)
    assert (verdict.valid, verdict.violated) == (not late, ["convergence"] * late)
    assert "n1.lab, n2.lab and n3.lab because of dns fault f1" in verdict.summary


def test_an_outage_says_who_asked_for_which_name_and_what_they_got(tmp_path: Path) -> None:
    stale = {"addresses": {"n1.lab": "10.0.0.1", "n2.lab": "10.0.0.2"}, "owners": {"n1.lab": "n2", "n2.lab": "n1"}}
    add_dns_fault(builder := outage(), {"n1": ["n2"], "n2": ["n1"]}, 2, 29, "stale", fields=stale)
    builder.fault("f2", "pause", [{"paused": ["n3"]}], 2.5, 31)
    verdict = builder.check(tmp_path)
    assert (
        verdict.headline == "PASSED WITH WARNINGS: No leader for 27.5 s during a DNS fault (writes were not checked)."
    )
    (warning,) = verdict.warnings
    assert warning.message == (
        "there was no leader for 27.5 s; at the same time, n1 and n2 got a "
        "stale address for n2.lab (10.0.0.2, now n1's) and n1.lab (10.0.0.1, now n2's) because of dns fault f1"
    )
    assert warning.faults[0]["asked"] == {"n1": ["n2"], "n2": ["n1"]}
    assert "stale address" in str(explanation_of(builder.ops, verdict))


@pytest.mark.parametrize("has_leader", [False, True])
@pytest.mark.parametrize(("fault_ends_at", "is_warning"), [(10, False), (20, True)])
def test_an_outage_is_a_warning_if_it_fills_a_deadline_while_dns_fails(
    has_leader: bool, fault_ends_at: int, is_warning: bool, tmp_path: Path
) -> None:
    builder = outage(until=4 if has_leader else 21, lookup_times=TIMES, client_timeout_s=2)
    add_dns_fault(builder, EVERYBODY, 2, fault_ends_at, "timeout")
    for number in range(2, 146):
        builder.create(number, at=number / 2, type="fail" if 2.5 < number / 2 < 22 else "ok")
    verdict = builder.check(tmp_path)
    assert verdict.valid is True
    assert [one.code for one in verdict.warnings] == ["not-serving" if has_leader else "no-leader"] * is_warning
    assert bool(verdict.dns_outages) != is_warning


def test_a_follower_that_stays_out_is_shown_and_a_brief_election_is_not(tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=4), {"n1": ["n2", "n3"]}, 2, 20, "timeout")
    builder.state("n1", at=5)
    builder.follow("n1", "n2", 2, at=28.9)
    verdict = builder.check(tmp_path)
    assert verdict.valid is True
    assert [one.message for one in verdict.dns_outages] == [
        "n1 did not follow any leader for 23.9 s after n1 got no DNS response for n2.lab and n3.lab because of dns "
        "fault f1"
    ]


def test_the_name_of_a_server_that_is_away_explains_nothing(tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=25), {"n1": ["n3"], "n2": ["n3"]}, 2, 4, "stale")
    builder.fault("f2", "pause", [{"paused": ["n3"]}], 2.5, 31)
    assert builder.check(tmp_path).violated == ["convergence"]


@pytest.mark.parametrize(
    ("answer", "name", "violated"), [("nxdomain", "n3", ["convergence"]), ("nxdomain", "n2", []), ("timeout", "n3", [])]
)
def test_a_failed_lookup_of_a_server_that_is_away_touches_no_other_link(
    answer: str, name: str, violated: list[str], tmp_path: Path
) -> None:
    add_dns_fault(builder := outage(), {"n1": ["n2", "n3"]}, 2, 29, answer)
    builder.entries[-1][2].value["evidence"]["n1"]["looked_up"] = {f"{name}.lab": 3}
    builder.fault("f2", "pause", [{"paused": ["n3"]}], 2.5, 31)
    assert builder.check(tmp_path).violated == violated


def test_a_later_wait_gets_only_the_rest_of_the_allowance(tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=13.5, lookup_times=TIMES | {"negative_cache_s": 2}), EVERYBODY, 1.6, 2)
    assert [one.numbers["deadline_s"] for one in builder.check(tmp_path).violations] == [10.02]


@pytest.mark.parametrize(
    ("affected", "violated"), [(ALL, ["convergence"]), (["n1", "n2"], ["gray-failures"]), (["n1"], [])]
)
def test_a_host_that_looked_nothing_up_is_not_gray(affected: list[str], violated: list[str], tmp_path: Path) -> None:
    add_dns_fault(builder := outage(), EVERYBODY, 2, 29, affected=dict.fromkeys(affected, 0))
    assert builder.check(tmp_path).violated == violated


def test_a_fault_that_affected_no_lookup_tested_nothing(tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=4), EVERYBODY, 2, 29, affected=dict.fromkeys(ALL, 0))
    assert [reason.code for reason in builder.check(tmp_path).inconclusive] == ["no-fault"]


@pytest.mark.parametrize(("delay_s", "violated"), [(0.05, ["convergence"]), (2, [])])
def test_an_answer_that_is_a_little_late_is_healthy(delay_s: float, violated: list[str], tmp_path: Path) -> None:
    add_dns_fault(builder := outage(), EVERYBODY, 2, 29, "slow", fields={"delay_s": delay_s}, size={"delay_s": delay_s})
    assert builder.check(tmp_path).violated == violated


@pytest.mark.parametrize(("cache_s", "violated"), [(30, []), (10, ["convergence"]), (0, ["convergence"])])
@pytest.mark.parametrize("asks", [{}, {"n2": ["n1"], "n3": ["n1"]}], ids=["at once", "late, but never looked up"])
def test_a_cache_may_keep_the_old_address_after_a_move(asks: Any, cache_s: int, violated: Any, tmp_path: Path) -> None:
    builder = outage(lookup_times=TIMES | {"cache_s": cache_s})
    add_dns_fault(builder, asks, 1.6, 2, "stale", down=["n1"], affected=dict.fromkeys(ALL, 0))
    verdict = builder.check(tmp_path)
    assert (verdict.violated, verdict.inconclusive) == (violated, [])
    assert ("n2 and n3 may have cached the old address" in verdict.summary) == bool(cache_s)


@pytest.mark.parametrize(
    ("forgets_names", "until", "is_late"), [(True, 22.5, False), (True, 23.5, True), (False, 22.5, True)]
)
def test_a_cache_may_keep_the_failed_lookup_of_a_stopped_container(forgets_names, until, is_late, tmp_path):
    """The servers are back at 10 s. The deadline is 9 s, and a failed lookup is cached for 4 s."""
    builder = outage(until=until, lookup_times=TIMES, forgets_names=forgets_names)
    builder.fault("f1", "kill", [{"down": ["n1", "n2"]}], 3.1, 10)
    for host in ("n1", "n2"):
        builder.started(host, 10.0)
        builder.state(host, at=10.01)
    assert ("convergence" in builder.check(tmp_path).violated) == is_late


def test_a_known_limit_can_name_the_fault(tmp_path: Path) -> None:
    add_dns_fault(builder := outage(), {"n1": ["n2"]}, 2, 29)
    [violation] = builder.check(tmp_path).violations
    assert violation.message.startswith("with a DNS fault n1 -> n2 (dns f1)")
    assert violation.advice.endswith('known_limits = [{ type = "dns", role = "follower" }]')
    add_dns_fault(builder := outage(known_limits=[{"kind": "dns", "role": "follower"}]), {"n1": ["n2"]}, 2, 29)
    verdict = builder.check(tmp_path)
    assert (verdict.valid, len(verdict.warnings)) == (True, 1)
    assert "n1 got NXDOMAIN for n2.lab" in verdict.warnings[0].message
    assert "every healthy majority had a leader" not in verdict.details


def test_a_leader_needs_no_lookup_to_step_down(tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=12), EVERYBODY, 1.6, 2, "timeout")
    builder.fault("f2", "partition", partition("n3", "n1 n2"), 2.1, 11)
    builder.drop("state", 3.0, "n3")
    assert builder.check(tmp_path).violated == ["stepping-down"]


@pytest.mark.parametrize(
    ("asks", "affected", "exits_at", "explained"),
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
    asks: Any, affected: int, exits_at: int, explained: bool, tmp_path: Path
) -> None:
    add_dns_fault(builder := outage(until=4), asks, 5, 10, affected=dict.fromkeys(asks, affected))
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 14}, at=exits_at)
    builder.started("n1", at=exits_at + 1)
    builder.follow("n1", "n2", 2, at=exits_at + 3)
    verdict = builder.check(tmp_path)
    assert verdict.violated == ([] if explained else ["no-crash"])
    assert ("n1 exited with status 14 after n1 got NXDOMAIN for n1.lab" in verdict.summary) == explained


@pytest.mark.parametrize(("name", "violated"), [("n1.lab", []), ("n2.lab", ["no-crash"])])
def test_its_own_name_explains_an_exit_only_if_it_was_looked_up(name: str, violated: Any, tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=4), {"n1": ALL}, 5, 10)
    builder.entries[-1][2].value["evidence"]["n1"]["looked_up"] = {name: 3}
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 14}, at=8)
    builder.started("n1", at=9)
    builder.follow("n1", "n2", 2, at=11)
    verdict = builder.check(tmp_path)
    assert verdict.violated == violated
    assert f"n1 got NXDOMAIN for {name} because of dns fault f1" in verdict.summary


@pytest.mark.parametrize(("asker", "valid"), [("n1", True), ("n2", "unknown")])
def test_a_boot_may_wait_for_its_own_lookups(asker: str, valid: Any, tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=4), {asker: ["n3"]}, 5, 25, "timeout")
    builder.fault("f2", "kill", [{"down": ["n1"]}], 6, 7)
    builder.started("n1", at=7.01)
    builder.follow("n1", "n2", 2, at=35)
    assert builder.check(tmp_path).valid == valid


def test_an_unverified_fault_does_not_excuse_a_slow_boot(tmp_path: Path) -> None:
    add_dns_fault(builder := outage(until=4), {"n1": ["n3"]}, 5, 25, "timeout", evidence={})
    builder.fault("f2", "kill", [{"down": ["n1"]}], 6, 7)
    builder.started("n1", at=7.01)
    builder.follow("n1", "n2", 2, at=35)
    assert "slow-boot" in {reason.code for result in builder.check(tmp_path).results for reason in result.inconclusive}


@pytest.mark.parametrize(("until", "violated"), [(33, []), (37, ["availability"])])
def test_writes_have_the_allowance_too(until: int, violated: list[str], tmp_path: Path) -> None:
    builder = outage(until=4, lookup_times=TIMES, client_timeout_s=2)
    add_dns_fault(builder, EVERYBODY, 5, 10, "timeout")
    for number in range(5, 146):
        builder.create(number, at=number / 2, type="fail" if 9 < number / 2 < until else "ok")
    verdict = builder.check(tmp_path)
    assert verdict.violated == violated
    assert [one.code for one in verdict.dns_outages] == ([] if violated else ["not-serving"])


def test_a_wait_of_the_nemesis_lasts_through_the_allowance() -> None:
    builder = outage(until=200, lookup_times=TIMES | {"cache_s": 100})
    add_dns_fault(builder, EVERYBODY, 2, 20, "stale")
    watch = ConvergenceWatch(DEADLINES["detection_s"])
    watch.feed(op for op in builder.ops if op.time < 60 * 10**9)
    assert [watch.outcome(second * 10**9) for second in (21, 131, 133)] == ["", "", DEADLINE_PASSED]


def test_a_move_of_an_unknown_host_is_malformed(tmp_path: Path) -> None:
    (builder := outage()).fault("f1", "new-address", [], 2, 3, moved=["n9"])
    with pytest.raises(HistoryError, match="moved: 'n9' is not a host"):
        builder.check(tmp_path)


@pytest.mark.parametrize("step", ["change", "stop"])
def test_a_server_boots_from_the_step_that_ends_its_down(step: str, tmp_path: Path) -> None:
    """So a server that then stays silent has missed the boot deadline.  It has not crashed."""
    builder = outage(until=5)
    builder.entries = [entry for entry in builder.entries if entry[2].process != "n1" or entry[2].time < 2e9]
    builder.fault("f1", "new-address", [{"down": ["n1"]}], 2, 69 if step == "change" else 2.5)
    for type, at in (("invoke", 2.5), ("ok", 2.52)) if step == "change" else ():
        builder.add("nemesis", type, "new-address", {"fault": "f1", "step": step, "effects": []}, at=at)
    builder.started("n1", 60.0)
    builder.follow("n1", "n2", 2, at=60.1)
    verdict = builder.check(tmp_path)
    assert verdict.valid is not True
    assert any("n1 ran for 57" in reason for reason in verdict.reasons)
