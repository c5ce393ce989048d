"""The table of rules: each allowance has a case that it explains, and one that it must not.

The deadline of `convergence` is 3.2 s here, that of `stepping-down` 1.7 s, and the detection time 0.2 s.
"""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from onethrone.checker.verdict import Verdict, check
from tests.checker.history_builder import CONVERGENCE_S, STEPPING_DOWN_S, HistoryBuilder, partition
from tests.checker.long_histories import EVERYONE, answer, checked, led

BEGIN_S = 3.0


def outage(length_s: float, **run: Any) -> HistoryBuilder:
    """All three servers are without a leader for this long, with no fault."""
    builder = led(**run)
    for host in EVERYONE:
        builder.state(host, at=BEGIN_S)
    builder.elect("n3", epoch=2, at=BEGIN_S + length_s - 0.05)
    return builder


def starve(builder: HistoryBuilder, host: str, at: float, late_s: float, lasted_s: float | None = None) -> None:
    """As an injector reports it: the host has recovered a second after the delay."""
    builder.add(host, "info", "starved", {"late_ns": round(late_s * 1e9)}, at=at)
    builder.add(host, "info", "recovered", {"longest_ns": round(late_s * 1e9)}, at=at + (lasted_s or late_s + 1))


def step(
    builder: HistoryBuilder, name: str, which: str, effects: Any, at: float, answer: str, took_s: float = 0.1
) -> None:
    value = {"fault": name, "step": which, "effects": effects}
    builder.add("nemesis", "invoke", "partition", value, at=at)
    builder.add("nemesis", answer, "partition", value, at=at + took_s)


def status_of(verdict: Verdict, guarantee: str) -> str:
    return next(result.status for result in verdict.results if result.name == guarantee)


# ---- allowances ------------------------------------------------------------------------------------------------------


def test_hiccups_of_one_host_do_not_cover_the_outage_of_a_real_run() -> None:
    verdict = check(Path(__file__).parent / "recorded" / "outage-beside-hiccups.jsonl.gz")
    [violation] = verdict.violations
    assert (violation.code, violation.severity, violation.servers) == ("no-leader", "medium", ["n1", "n2"])
    assert violation.numbers == {"duration_s": 19.954, "waited_s": 15.135, "deadline_s": 9.0}
    assert "Longest time without a leader: 27.7 s." in verdict.summary


@pytest.mark.parametrize(
    ("length_s", "delays", "expected"),
    [
        (3.2, [], "passed"),
        (3.3, [], "no-leader"),
        (3.3, [(4, 0.14)], "starved"),  # it might have met the deadline on an idle machine
        (3.4, [(4, 0.14)], "starved"),  # the second until `recovered` counts neither for nor against the cluster
        (4.4, [(4, 0.14)], "no-leader"),
        (60, [(at, 0.11) for at in range(4, 62, 4)], "no-leader"),
        (7, [(6, 0.15)], "starved"),  # a stall restarts the timer
        (7, [(6, 0.14)], "no-leader"),
        (8, [(6, 0.2)], "no-leader"),  # and what follows it is checked
        (7, [(5, 3.3)], "starved"),  # it is longer than a deadline
        (30, [(at, 0.2) for at in range(5, 33, 3)], "starved"),
    ],
)
def test_an_allowance_is_worth_its_time(
    length_s: float, delays: list[tuple[float, float]], expected: str, tmp_path: Path
) -> None:
    builder = outage(length_s)
    for at, late_s in delays:
        starve(builder, "n1", at, late_s)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("length_s", "periods", "expected"),
    [
        (9.2, [(4, 9)], "starved"),
        (9.3, [(4, 9)], "no-leader"),
        (6, [(5.5, 6.5)], "starved"),
        (3.2, [(5.5, 6.5)], "passed"),
    ],
)
def test_a_suspension_is_an_uncertainty_for_its_whole_period(
    length_s: float, periods: list[tuple[float, float]], expected: str, tmp_path: Path
) -> None:
    builder = outage(length_s)
    for since, until in periods:
        builder.add("n1", "info", "starved", {"late_ns": 500_000_000, "stood_still": True}, at=since)
        builder.add("n1", "info", "recovered", {"stood_still": True}, at=until)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("since", "until", "expected"), [(3, None, "starved"), (3, 98, "passed"), (96, None, "passed")]
)
def test_a_host_that_is_starved_throughout_recovery_shows_none(
    since: float, until: float | None, expected: str, tmp_path: Path
) -> None:
    builder = led()
    builder.add("n2", "info", "starved", {"late_ns": 110_000_000}, at=since)
    if until:
        builder.add("n2", "info", "recovered", {}, at=until)
    assert answer(checked(builder, tmp_path, epoch=1)) == expected


def test_a_host_outside_the_majority_explains_nothing(tmp_path: Path) -> None:
    builder = led()
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=2, end=20)
    builder.state("n2", at=BEGIN_S)
    starve(builder, "n1", 3, 10)
    builder.elect("n3", epoch=2, at=10, voters="n2 n3")
    builder.follow("n1", "n3", 2, at=20.5)
    assert answer(checked(builder, tmp_path)) == "no-leader"


hiccups = st.lists(
    st.tuples(st.sampled_from(EVERYONE), st.integers(0, 12), st.floats(0.01, 0.19), st.booleans()),
    max_size=12,
    unique_by=lambda hiccup: hiccup[:2],
)


def with_hiccups(builder: HistoryBuilder, generated: list[tuple[str, int, float, bool]]) -> Verdict:
    for host, slot, late_s, at_once in generated:
        starve(builder, host, 2 + 1.3 * slot, late_s, late_s if at_once else None)
    with tempfile.TemporaryDirectory() as folder:
        return checked(builder, Path(folder))


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(hiccups, st.floats(0.001, 10))
def test_short_allowances_never_make_a_longer_outage_pass(
    generated: list[tuple[str, int, float, bool]], more_s: float
) -> None:
    allowance_s = sum(late_s for _, _, late_s, _ in generated)
    assert with_hiccups(outage(CONVERGENCE_S + allowance_s + more_s), generated).valid is not True


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(hiccups, st.floats(0.1, CONVERGENCE_S), st.floats(0.01, 30))
def test_an_allowance_never_makes_a_passing_history_fail(
    generated: list[tuple[str, int, float, bool]], length_s: float, stall_s: float
) -> None:
    builder = outage(length_s)
    starve(builder, "n2", 2.5, stall_s)
    assert with_hiccups(builder, generated).valid is not False


# ---- faults that explain nothing -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("outcome", "expected"), [("fail", "no-leader"), ("info", "uncertain")])
def test_only_a_verified_fault_starts_the_clock_again(outcome: str, expected: str, tmp_path: Path) -> None:
    builder = outage(6)
    step(builder, "f1", "start", partition("n1", "n2", "n3"), 5.5, outcome)
    if outcome == "info":
        step(builder, "f1", "stop", [], 6, "ok")
    assert answer(checked(builder, tmp_path)) == expected


def test_a_verified_fault_explains_an_outage_and_the_summary_still_gives_its_length(tmp_path: Path) -> None:
    builder = outage(60)
    builder.fault("f1", "partition", partition("n1", "n2", "n3"), begin=BEGIN_S, end=61)
    verdict = checked(builder, tmp_path)
    assert (verdict.valid, verdict.longest.leaderless_s, verdict.longest.wait_s) == (True, 60.0, 2.0)
    assert verdict.account_s["faulted"] == pytest.approx(58, abs=0.1)
    assert sum(verdict.account_s.values()) == pytest.approx(99.9)  # from the first start


def test_a_fault_without_evidence_explains_nothing(tmp_path: Path) -> None:
    builder = outage(60)
    step(builder, "f1", "start", partition("n1", "n2", "n3"), BEGIN_S, "ok")
    step(builder, "f1", "stop", [], 61, "ok")
    assert answer(checked(builder, tmp_path)) == "uncertain"


@pytest.mark.parametrize(
    ("host", "leaves", "expected"), [("n1", False, "passed"), ("n1", True, "uncertain"), ("n3", False, "uncertain")]
)
def test_an_uncertain_fault_is_fine_only_if_all_is_well_with_it_and_without(
    host: str, leaves: bool, expected: str, tmp_path: Path
) -> None:
    builder = led()
    step(builder, "f1", "start", [{"paused": [host]}], 2, "info")
    if leaves:
        builder.state(host, at=2.5)
    step(builder, "f1", "stop", [], 60, "ok")
    builder.follow("n1", "n3", 1, at=60.5)
    assert answer(checked(builder, tmp_path, epoch=1)) == expected


@pytest.mark.parametrize(("length_s", "expected"), [(3, "passed"), (30, "crashed")])
def test_servers_that_crash_with_no_fault_explain_nothing(length_s: float, expected: str, tmp_path: Path) -> None:
    builder = outage(length_s, unjudged=["no-crash"])
    for host in ("n1", "n2"):
        builder.stopped(host, at=BEGIN_S + 0.1)
        builder.started(host, at=BEGIN_S + length_s - 1)
        builder.state(host, at=BEGIN_S + length_s - 0.9)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("length_s", "error_s", "expected"),
    [(3, 0.05, "passed"), (3, 2, "clock-error"), (3.3, 0.1, "clock-error"), (3.5, 0.1, "no-leader")],
)
def test_a_clock_error_decides_nothing_near_the_deadline(
    length_s: float, error_s: float, expected: str, tmp_path: Path
) -> None:
    builder = outage(length_s)
    for op in builder.ops:
        if op.f == "state" and op.time >= BEGIN_S * 1e9:
            op.time_error = round(error_s * 1e9)
    assert answer(checked(builder, tmp_path)) == expected


def test_a_verified_fault_on_one_host_explains_neither_an_outage_nor_the_crash_of_the_others(tmp_path: Path) -> None:
    builder = outage(30, unjudged=["no-crash"])
    builder.fault("f1", "clock", [{"clock": ["n3"]}], begin=2, end=32)
    assert answer(checked(builder, tmp_path)) == "old-history"
    builder.epochs = dict.fromkeys(EVERYONE, (1, 1))
    for host in ("n1", "n2"):
        builder.stopped(host, at=4)
        builder.started(host, at=31)
        builder.state(host, at=31.1)
    assert answer(builder.check(tmp_path)) == "crashed"


@pytest.mark.parametrize("outcome", ["ok", "info"])
def test_a_kill_that_nobody_verified_explains_nothing(outcome: str, tmp_path: Path) -> None:
    builder = outage(30)
    builder.epochs = dict.fromkeys(EVERYONE, (1, 1))
    step(builder, "f1", "start", [{"down": list(EVERYONE)}], 3.1, outcome)
    step(builder, "f1", "stop", [], 31, "ok")
    for host in EVERYONE:
        builder.stopped(host, at=3.15)
        builder.started(host, at=31.05)
        builder.state(host, at=31.2)
    assert answer(checked(builder, tmp_path)) == "crashed"


def test_a_stalled_member_that_does_not_follow_is_inconclusive(tmp_path: Path) -> None:
    builder = led()
    builder.elect("n2", epoch=2, at=2)
    starve(builder, "n2", BEGIN_S, 20)
    for host in ("n1", "n3"):
        builder.state(host, at=3.3)
    builder.elect("n3", epoch=3, at=4, voters="n1 n3")
    builder.follow("n2", "n3", 3, at=24.2)
    assert answer(checked(builder, tmp_path, epoch=3)) == "starved"


def test_the_account_goes_on_until_we_stop_a_server(tmp_path: Path) -> None:
    builder = led()
    builder.phase("end", at=2)
    builder.stopped("n3", at=3)
    builder.add("n2", "info", "stopped", {"asked": "stop"}, at=13)
    builder.end(at=60)
    verdict = builder.check(tmp_path)
    assert (verdict.account_s["waiting"] + verdict.account_s["unobserved"]) >= 10
    assert verdict.longest.leaderless_s == 0, "our shutdown is no outage"


def test_the_boot_is_a_figure_of_its_own_and_no_outage(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.add(1, "invoke", "create", 1, at=0.2, server="n1")
    builder.elect("n3", epoch=1, at=2.05)
    builder.add(1, "ok", "create", 1, at=2.3, server="n1")
    for host in EVERYONE:
        builder.state(host, at=BEGIN_S)
    builder.elect("n3", epoch=2, at=BEGIN_S + 0.45)
    builder.end(at=5)
    verdict = builder.check(tmp_path)
    assert (verdict.longest.boot_s, verdict.longest.leaderless_s, verdict.longest.without_write_s) == (2, 0.5, 0.2)
    assert verdict.without_leader == (3_000_000_000, 3_500_000_000)


def test_a_cluster_that_has_a_leader_from_the_beginning_has_no_startup_time(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.entries = [entry for entry in builder.entries if entry[2].process == "controller"]  # nobody boots
    builder.state("n3", "LEADING", "broadcast", at=0.5, leader=3, epoch=1, established=True)
    builder.follow("n1", "n3", 1, at=0.5)
    builder.end(at=5)
    longest = builder.check(tmp_path).longest
    assert (longest.boot_s, longest.leaderless_s) == (None, 0)


def test_both_figures_end_where_our_shutdown_begins(tmp_path: Path) -> None:
    builder = led()
    for host in EVERYONE:
        builder.state(host, at=BEGIN_S)
    builder.add(1, "invoke", "create", 2, at=BEGIN_S, server="n1")
    builder.phase("end", at=BEGIN_S + 1)
    builder.add(1, "info", "create", 2, at=BEGIN_S + 2, server="n1")
    builder.add(2, "invoke", "create", 3, at=BEGIN_S + 9, server="n1")
    builder.end(at=20)
    longest = builder.check(tmp_path).longest
    assert (longest.leaderless_s, longest.without_write_s) == (1, 1)


@pytest.mark.parametrize(("also", "is_tested"), [("", False), ("client", True), ("pause", True)])
def test_isolating_clients_that_do_not_exist_tests_nothing(tmp_path: Path, also: str, is_tested: bool) -> None:
    builder = HistoryBuilder(3, unjudged=["durability"])
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "isolate-clients", [], begin=1.5, end=2, hosts=["n3"], cuts_clients=True)
    if also == "client":
        builder.create(1, at=1.0)
    elif also == "pause":
        builder.fault("f2", "pause", [{"paused": ["n1"]}], begin=2.5, end=2.6)
    builder.phase("majority", at=3)
    builder.phase("everyone", at=4)
    builder.end(at=5)
    verdict = builder.check(tmp_path)
    assert ("no-fault" not in [reason.code for reason in verdict.inconclusive]) is is_tested


def test_a_run_that_never_had_a_leader_does_not_claim_an_outage_of_zero(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.end(at=20)
    verdict = builder.check(tmp_path)
    assert (verdict.longest.leaderless_s, verdict.longest.boot_s, verdict.longest.sentence) == (None, None, "")


# ---- booting ---------------------------------------------------------------------------------------------------------


def rebooted(builder: HistoryBuilder, hosts: tuple[str, ...], boot_s: float) -> None:
    builder.epochs = dict.fromkeys(EVERYONE, (1, 1))
    builder.fault("f1", "kill", [{"down": list(hosts)}], begin=BEGIN_S + 0.1, end=BEGIN_S + 0.5)
    for host in hosts:
        builder.stopped(host, at=BEGIN_S + 0.11)
        builder.started(host, at=BEGIN_S + 0.51)
        builder.state(host, at=BEGIN_S + 0.51 + boot_s)


@pytest.mark.parametrize(
    ("hosts", "boot_s", "deadlines", "expected"),
    [
        (("n3",), 2, {}, "passed"),
        (("n3",), 10, {}, "no-leader"),  # the others are a majority
        (EVERYONE, 15, {}, "passed"),
        (EVERYONE, 15.1, {}, "slow-boot"),
        (EVERYONE, 15.1, {"boot_s": 30}, "passed"),
        (EVERYONE, 15.1, {"restart_s": 30}, "passed"),
    ],
)
def test_a_server_that_boots_is_down_for_a_bounded_time(
    hosts: tuple[str, ...], boot_s: float, deadlines: dict[str, float], expected: str, tmp_path: Path
) -> None:
    builder = outage(boot_s + 3, bounds=deadlines)  # the clock starts again when it rejoins
    rebooted(builder, hosts, boot_s)
    verdict = checked(builder, tmp_path)
    assert answer(verdict) == expected
    assert [r.servers for r in verdict.inconclusive] == [(host,) for host in hosts if expected == "slow-boot"]


def test_a_pause_stops_the_clock_of_a_boot(tmp_path: Path) -> None:
    builder = outage(33)
    rebooted(builder, EVERYONE, 30)
    builder.fault("f2", "pause", [{"paused": list(EVERYONE)}], begin=5, end=25)
    assert answer(checked(builder, tmp_path)) == "passed"


# ---- stepping down ---------------------------------------------------------------------------------------------------


def isolated(partition_s: float, leads_s: float | None, **run: Any) -> HistoryBuilder:
    """n2 leads epoch 2 and is isolated at 3.02 s.  It steps down after `leads_s`, or else when the partition heals."""
    builder = led(**run)
    builder.elect("n2", epoch=2, at=2)
    builder.fault("f1", "partition", partition("n2", "n1 n3"), begin=BEGIN_S, end=BEGIN_S + 0.02 + partition_s)
    builder.elect("n3", epoch=3, at=3.4, voters="n1 n3")
    if leads_s is not None:
        builder.state("n2", at=BEGIN_S + 0.02 + leads_s)
    builder.follow("n2", "n3", 3, at=BEGIN_S + partition_s + 0.3)
    return builder


@pytest.mark.parametrize(("leads_s", "status"), [(None, "not tested"), (0.5, "passed")])
def test_a_guarantee_that_was_not_tested_did_not_hold(leads_s: float | None, status: str, tmp_path: Path) -> None:
    verdict = checked(isolated(1, leads_s), tmp_path, epoch=3)
    assert (verdict.valid, status_of(verdict, "stepping-down")) == (True, status)
    assert ("Not tested: gray-failures, stepping-down," in verdict.summary) is (leads_s is None)


@pytest.mark.parametrize(
    ("leads_s", "delays", "expected"),
    [
        (STEPPING_DOWN_S + 0.1, [(4, 0.15)], "starved"),
        (20, [(at, 0.11) for at in range(4, 24, 2)], "stale-leader"),
        (20, [(3.5, 20)], "starved"),
    ],
)
def test_a_leader_without_a_quorum_has_the_same_allowances(
    leads_s: float, delays: list[tuple[float, float]], expected: str, tmp_path: Path
) -> None:
    builder = isolated(30, leads_s)
    for at, late_s in delays:
        starve(builder, "n2", at, late_s)
    assert answer(checked(builder, tmp_path, epoch=3)) == expected


@pytest.mark.parametrize(("host", "expected"), [("n2", "starved"), ("n1", "stale-leader")])
def test_only_its_own_wait_for_a_cpu_explains_why_a_leader_steps_down_late(
    host: str, expected: str, tmp_path: Path
) -> None:
    builder = isolated(30, STEPPING_DOWN_S + 1)
    builder.wait_for_cpu(host, 3, 6)
    assert answer(checked(builder, tmp_path, epoch=3)) == expected


@pytest.mark.parametrize(
    ("evidence", "is_reported"), [({"mode": "wall"}, True), ({"mode": "monotonic"}, False), ({}, False)]
)
def test_a_wrong_wall_clock_does_not_allow_a_leader_to_stay(evidence, is_reported, tmp_path):
    builder = isolated(30, 20)
    builder.fault("f9", "clock", [{"clock": ["n2"]}], 3.5, 29, hosts=["n2"], evidence={"n2": evidence})
    codes = [violation.code for violation in checked(builder, tmp_path, epoch=3).violations]
    assert codes == (["stale-leader"] if is_reported else [])


@pytest.mark.parametrize(
    ("links", "late_s", "codes"),
    [
        ({"n2": ["n1"]}, 1.4, []),
        ({"n2": ["n1"]}, 1.6, ["stale-leader"]),
        ({"n2": ["n1"], "n1": ["n2"]}, 2.9, []),
        ({"n3": ["n1"]}, 1.4, ["stale-leader"]),
    ],
)
def test_a_leader_may_stay_while_delayed_replies_still_reach_it(links, late_s, codes, tmp_path):
    builder = isolated(30, STEPPING_DOWN_S + late_s)
    builder.fault("f9", "delay", [{"degraded": links}], 2.5, 3.2, size={"delay_s": 1.5})
    assert [violation.code for violation in checked(builder, tmp_path, epoch=3).violations] == codes


@pytest.mark.parametrize("leads_s", [1, 10])
def test_our_own_shutdown_neither_tests_nor_blames_a_leader(leads_s: float, tmp_path: Path) -> None:
    builder = led()
    builder.phase("end", at=2)
    for host in ("n1", "n2"):
        builder.stopped(host, at=3)
    builder.state("n3", at=3 + leads_s)
    builder.end(at=20)
    assert status_of(builder.check(tmp_path), "stepping-down") == "not tested"


def test_a_heal_that_fails_does_not_start_the_leaders_clock_again(tmp_path: Path) -> None:
    builder = isolated(30, 3)
    step(builder, "f1", "stop", [], 4.5, "fail")
    assert answer(checked(builder, tmp_path, epoch=3)) == "stale-leader"


# ---- second witnesses ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("complete", "writes", "outcome", "expected"),
    [
        (False, range(4, 13, 2), "ok", "contradicted"),
        (False, range(4, 13, 2), "info", "no-leader"),
        (False, range(4, 8, 2), "ok", "no-leader"),  # what follows is still checked
        (True, range(4, 13, 2), "ok", "no-leader"),
    ],
)
def test_acknowledged_writes_contradict_a_log(
    complete: bool, writes: range, outcome: str, expected: str, tmp_path: Path
) -> None:
    builder = outage(10, complete_reports=complete, reports_from="the pattern `follows`")
    for at in writes:
        builder.create(at, at=at, type=outcome)
    verdict = checked(builder, tmp_path)
    assert answer(verdict) == expected
    assert ("check the pattern `follows`" in verdict.summary) is (expected == "contradicted")


@pytest.mark.parametrize(("server", "expected"), [("n1", "contradicted"), ("n2", "not-following")])
def test_a_write_speaks_only_for_its_server(server: str, expected: str, tmp_path: Path) -> None:
    builder = led(complete_reports=False)
    builder.state("n1", at=BEGIN_S)
    for at in range(4, 13, 2):
        builder.create(at, at=at, server=server)
    builder.follow("n1", "n3", 1, at=13)
    assert answer(checked(builder, tmp_path, epoch=1)) == expected


@pytest.mark.parametrize(("role", "expected"), [("FOLLOWING", "contradicted"), ("LOOKING", "no-leader")])
def test_a_status_contradicts_a_log_only_if_it_disagrees(role: str, expected: str, tmp_path: Path) -> None:
    builder = outage(10, complete_reports=False)
    for at in range(4, 13):
        builder.add("n1", "info", "status", {"role": role}, at=at)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("role", "at", "expected"),
    [("LOOKING", 4, "contradicted"), ("LEADING", 4, "stale-leader"), ("LOOKING", 6, "stale-leader")],
)
def test_a_leader_may_step_down_without_a_line(role: str, at: float, expected: str, tmp_path: Path) -> None:
    builder = isolated(10, None, complete_reports=False)
    builder.add("n2", "info", "status", {"role": role}, at=at)
    assert answer(checked(builder, tmp_path, epoch=3)) == expected


@pytest.mark.parametrize(("complete", "is_reported"), [(True, True), (False, False)])
def test_a_follower_that_is_silent_since_its_start_blames_no_leader_if_reports_may_be_missing(
    complete: bool, is_reported: bool, tmp_path: Path
) -> None:
    builder = led(complete_reports=complete)
    rebooted(builder, ("n1", "n2"), 10)
    builder.end(at=14)
    assert ("stepping-down" in builder.check(tmp_path).violated) is is_reported


# ---- one record, and what is not enforced ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("disk", "report", "expected"),
    [
        ({"granted": {"epoch": 5, "to": 3}}, {"granted": {"epoch": 5, "to": 3}}, "passed"),
        ({"granted": {"epoch": 5, "to": 3}}, {"granted": {"epoch": 5, "to": 2}}, "double-vote"),
        ({"granted": {"epoch": 5, "to": 3}}, {"granted": {"epoch": 5, "to": "nobody"}}, "vote-forgotten"),
        ({"accepted_epoch": 2}, {}, "epoch-decreased"),
    ],
)
def test_a_servers_disk_and_its_reports_are_one_record(
    disk: dict[str, Any], report: dict[str, Any], expected: str, tmp_path: Path
) -> None:
    builder = led()
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=3, end=4)
    builder.stopped("n1", at=3.01)
    builder.add("n1", "info", "stored", disk, at=3.1)
    builder.started("n1", at=4.01)
    builder.state("n1", at=4.1, **report)
    builder.follow("n1", "n3", 1, at=4.3)
    assert answer(checked(builder, tmp_path, epoch=1)) == expected


def test_the_first_line_says_what_was_violated_although_it_is_not_enforced(tmp_path: Path) -> None:
    builder = outage(60, unjudged=["unique-leader", "convergence"])
    builder.epochs = dict.fromkeys(EVERYONE, (1, 1))
    builder.lead("n2", 1, at=10)
    builder.state("n2", at=10.1)
    verdict = checked(builder, tmp_path)
    assert verdict.valid is True
    assert verdict.headline == "PASSED WITH WARNINGS: Two leaders in epoch 1."
    assert [warning.code for warning in verdict.warnings[:2]] == ["two-leaders", "no-leader"]


@pytest.mark.parametrize(
    ("standing_leader", "unchecked", "start"),
    [
        (False, ["convergence"], "PASSED:"),
        (True, ["convergence"], "PASSED WITH WARNINGS: No leader for 1 min 0 s"),
        (False, [], "FAILED"),
    ],
)
def test_an_outage_means_nothing_only_without_a_standing_leader_and_without_a_guarantee(
    standing_leader: bool, unchecked: list[str], start: str, tmp_path: Path
) -> None:
    verdict = checked(outage(60, unjudged=unchecked, standing_leader=standing_leader), tmp_path)
    assert verdict.summary.startswith(start)
    assert ("time without a leader" in verdict.summary) == (start != "PASSED:")


def falling_leaders(led_s: float, leaders: int = 3, **run: Any) -> HistoryBuilder:
    """From 3 s on, each election takes 2 s, and its leader lasts this long.  The last one stays."""
    builder = led(**run)
    for number in range(leaders):
        lost_s = BEGIN_S + number * (2 + led_s)
        for host in EVERYONE:
            builder.state(host, at=lost_s)
        builder.elect("n3", epoch=2 + number, at=lost_s + 1.95)
    return builder


def test_leaders_that_fall_at_once_only_stop_the_clock(tmp_path: Path) -> None:
    verdict = checked(falling_leaders(0.1), tmp_path, epoch=4)
    (violation,) = verdict.violations
    assert [violation.numbers[name] for name in ("duration_s", "waited_s", "brief_leaders")] == [6.2, 6.0, 2]
    assert violation.time == 6_300_000_000
    assert verdict.headline == "FAILED: No stable leader for 6.2 s despite a healthy majority."


@pytest.mark.parametrize("proof", ["time", "write", "fault"])
def test_what_makes_a_leadership_end_the_wait(proof: str, tmp_path: Path) -> None:
    builder = falling_leaders(0.21 if proof == "time" else 0.1, leaders=2)
    if proof == "write":
        builder.create(2, at=5.05)
    elif proof == "fault":
        builder.fault("ask", "step-down", [], begin=5.05, end=5.08)
    assert checked(builder, tmp_path, epoch=3).valid is True


@pytest.mark.parametrize("attempt", ["write", "fault"])
def test_a_write_or_a_fault_that_failed_does_not_end_the_wait(attempt: str, tmp_path: Path) -> None:
    builder = falling_leaders(0.1, leaders=2)
    if attempt == "write":
        builder.create(2, at=5.05, type="fail")
    for step, at in (("invoke", 5.05), ("fail", 5.07)) if attempt == "fault" else ():
        builder.add("nemesis", step, "step-down", {"fault": "ask", "step": "start", "effects": []}, at=at)
    assert checked(builder, tmp_path, epoch=3).violated == ["convergence"]


def test_leaders_that_fall_at_once_for_ten_minutes_are_one_wait(tmp_path: Path) -> None:
    builder = falling_leaders(0.1, leaders=150)
    builder.phase("end", at=400)
    builder.end(at=401)
    (violation,) = check(builder.write(tmp_path / "history.jsonl")).violations
    assert violation.numbers["brief_leaders"] == 149


def test_leaders_that_crash_at_once_leave_one_stretch_unexplained(tmp_path: Path) -> None:
    builder = led()
    for number in range(2):
        lost_s = BEGIN_S + number * 2.1
        builder.stopped("n3", at=lost_s)
        builder.started("n3", at=lost_s + 0.1)
        for host in EVERYONE:
            builder.state(host, at=lost_s + 0.2)
        builder.elect("n3", epoch=2 + number, at=lost_s + 1.95)
    results = {result.name: result for result in checked(builder, tmp_path, epoch=3).results}
    assert [reason.code for reason in results["convergence"].inconclusive] == ["crashed"]


# ---- our own signals -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("hosts", "asked", "expected"),
    [(["n1", "n2"], "stop", "passed"), (["n1"], "stop", "uncertain"), (["n1", "n2"], "kill", "uncertain")],
)
def test_a_slow_graceful_stop_explains_an_outage_only_if_it_leaves_no_quorum(
    hosts: list[str], asked: str, expected: str, tmp_path: Path
) -> None:
    builder = outage(9)
    value = {"fault": "f1", "step": "start", "effects": [{"down": hosts}]}
    builder.add("nemesis", "invoke", "stop", value, at=BEGIN_S - 0.1)
    builder.add("nemesis", "ok", "stop", value | {"evidence": {host: {"gone": True} for host in hosts}}, at=10.1)
    step(builder, "f1", "stop", [], 10.5, "ok")
    for host in hosts:
        builder.add(host, "info", "stopped", {"how": "exit", "code": 0, "asked": asked}, at=10)
        builder.started(host, at=10.7)
        builder.state(host, at=10.8)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize("is_stated", [True, False], ids=["stated", "first exit"])
@pytest.mark.parametrize(("stopping_s", "expected"), [(99.5, "passed"), (104, "no-leader")])
def test_deadlines_run_until_we_stop_the_servers(
    stopping_s: float, is_stated: bool, expected: str, tmp_path: Path
) -> None:
    builder = led()
    checked(builder, tmp_path, epoch=1)
    builder.drop("end", at=100)
    builder.state("n3", at=100)
    if not is_stated:
        builder.add("n1", "info", "stopped", {"how": "exit", "code": 0, "asked": "stop"}, at=stopping_s)
    builder.end(at=108, stopping_at=round(stopping_s * 1e9) if is_stated else None)
    assert answer(builder.check(tmp_path)) == expected
