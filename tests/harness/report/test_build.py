"""What the report takes from a history, held against the history itself."""

from __future__ import annotations

import json
import re
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.checker.facts.conditions import certain_majority
from onethrone.checker.facts.fact import EFFECTS
from onethrone.checker.history import read
from onethrone.checker.loading import load
from onethrone.checker.model.results import Result, ViolationRecord
from onethrone.checker.model.schema import EnsembleSettings, RunOp
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.replay.messages import Exchange, RefusedDial
from onethrone.harness.report.build import build
from onethrone.harness.report.changes.table import ROWS_MAX
from onethrone.harness.report.chart import history_lines, messages
from onethrone.harness.report.columns import column
from onethrone.harness.report.outputs.page import render, write_report
from onethrone.harness.report.view import RunView
from onethrone.harness.report.violations import FORMULA_0_1
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from tests.harness.report.pages import expand
from tests.support.cases import marking
from tests.support.paths import TESTS
from tests.support.report_histories import MS, ReportHistoryBuilder, S, a_minute, an_hour
from tests.support.verdicts import verdict_with

HISTORIES = sorted((TESTS / "histories").glob("[!m]*.jsonl"))  # not the malformed ones
PASSED = verdict_with()


def lane(view: RunView, host: int, field: str) -> list[int]:
    return expand(view.data["lanes"][host][field])


def view_of(builder: ReportHistoryBuilder, tmp_path: Path, verdict: Verdict = PASSED) -> RunView:
    return build(builder.write(tmp_path / "history.jsonl"), verdict)


@given(st.lists(st.one_of(st.just(0), st.integers(-5, 5), st.integers(-(2**63), 2**63))))
def test_a_column_is_read_as_it_was_written(numbers: list[int]) -> None:
    assert expand(column(numbers)) == numbers


def test_columns_of_what_seldom_changes_are_short() -> None:
    assert len(json.dumps(column([7] * 10_000))) < 100


@pytest.mark.slow
@pytest.mark.parametrize("path", marking(HISTORIES, pytest.mark.needs_plugins, "bad-ineligible-replica"))
def test_every_reported_state_is_in_the_lanes_and_every_established_leader_has_a_leadership(path: Path) -> None:
    ops = [op for op in read(path) if op.f == "state"]
    view = build(path, PASSED)
    drawn = {
        (view.data["hosts"][h]["name"], index)
        for h in range(len(view.hosts))
        for index, state in zip(lane(view, h, "i"), lane(view, h, "s"), strict=True)
        if state >= 2
    }
    assert drawn == {(op.process, op.index) for op in ops}
    leaders = {(row.leader, row.change.epoch) for row in view.changes.rows if row.change.epoch is not None}
    established = [op for op in ops if op.value["role"] == "LEADING" and op.value.get("established")]
    assert leaders == {(op.process, op.value["epoch"]) for op in established if "epoch" in op.value}
    assert len(render(view, "onethrone check x")) > 10_000


@pytest.mark.parametrize("two_leaders", [False, True])
def test_the_timeline_has_the_times_without_a_leader_of_the_verdict(tmp_path: Path, two_leaders: bool) -> None:
    history = a_minute(two_leaders=two_leaders).write(tmp_path / "history.jsonl")
    verdict = check(history)
    view = build(history, verdict)
    longest_us = max(until - since for since, until in view.data["outages"])
    assert longest_us / 1e6 == pytest.approx(verdict.longest.leaderless_s, abs=0.001)
    assert view.data["outages"][0][0] > 0  # the time before the first start is ours


def test_two_leaders_of_one_epoch_are_marked_and_two_of_different_epochs_are_not(tmp_path: Path) -> None:
    wrong = view_of(a_minute(two_leaders=True), tmp_path).changes.rows
    assert [(row.change.epoch, row.leader) for row in wrong if row.alarm] == [(1, "n5"), (1, "n4")]
    assert not any(row.alarm for row in view_of(a_minute(), tmp_path).changes.rows)


def test_a_server_whose_host_was_killed_without_a_report_is_down_until_it_reports_again(tmp_path: Path) -> None:
    builder = ReportHistoryBuilder(servers=3)
    builder.start(0, "n1", "n2", "n3")
    builder.elect(100 * MS, "n3", ["n1", "n2"])
    builder.fault("host-kill", 5 * S, 8 * S, ["n3"], [{"down": ["n3"]}])
    builder.start(9 * S, "n3")
    builder.end(10 * S)
    view = view_of(builder, tmp_path)
    states = list(zip(lane(view, 2, "t"), lane(view, 2, "s"), strict=True))
    assert (5_021_000, 0) in states  # verified 21 ms after it was asked for
    assert view.changes.rows[-1].change.since == 5 * S + 21 * MS


def test_a_server_that_reported_its_end_is_not_taken_down_a_second_time(tmp_path: Path) -> None:
    view = view_of(a_minute(), tmp_path)
    states = lane(view, 3, "s")
    assert states.count(0) == 2  # killed once, and its host once
    assert all(a or b for a, b in pairwise(states))


def test_a_fault_that_did_not_happen_is_listed_and_not_drawn(tmp_path: Path) -> None:
    view = view_of(a_minute(), tmp_path)
    refused = next(f for f in view.faults["rows"] if f["type"] == "delay")
    assert refused["outcome"] == "failed"
    assert "Operation not permitted" in refused["error"]
    assert "delay" not in {f["type"] for f in view.data["faults"]}
    assert (view.faults["verified"], view.faults["failed"], view.faults["all"]) == (7, 1, 8)


def test_a_fault_that_is_never_undone_lasts_to_the_end_and_one_never_answered_is_unknown(tmp_path: Path) -> None:
    builder = ReportHistoryBuilder(servers=3)
    value = {"fault": "f1", "step": "start", "hosts": ["n1"], "effects": [{"paused": ["n1"]}]}
    builder.op(1 * S, "nemesis", "invoke", "pause", value)
    builder.end(9 * S)
    view = view_of(builder, tmp_path)
    assert view.faults["rows"][0]["outcome"] == "unknown"
    assert view.data["faults"][0]["t"][3] == view.data["end"]


def test_packets_that_a_fault_of_links_hit_are_added_up_and_a_partition_that_hit_none_has_a_note(
    tmp_path: Path,
) -> None:
    builder = ReportHistoryBuilder(servers=3)
    for number, (packets, more) in enumerate([(7, 5), (0, 0)]):
        value = {"fault": f"f{number}", "effects": [{"drops": {"n1": ["n2"], "n2": ["n1"]}}]}
        evidence = {"n1": {"rules": 0, "packets": packets}, "n2": {"rules": 0, "packets": more}}
        builder.op(
            (2 * number + 1) * S, "nemesis", "ok", "partition", value | {"step": "start", "evidence": {"n1": {}}}
        )
        builder.op((2 * number + 2) * S, "nemesis", "ok", "partition", value | {"step": "stop", "evidence": evidence})
    builder.end(9 * S)
    path = tmp_path / "history.jsonl"
    assert [row["packets"] for row in view_of(builder, tmp_path).faults["rows"]] == [12, 0]
    page = write_report(path, PASSED, tmp_path / "report.html", "onethrone run")
    assert page.read_text().count("dropped no packets") == 1


def test_the_order_of_a_hosts_own_clock_beats_the_jitter_of_its_mapping(tmp_path: Path) -> None:
    builder = ReportHistoryBuilder(servers=3)
    builder.start(0, "n1", "n2", "n3")
    early = builder.state(2 * S, "n1", "first")
    late = builder.state(2 * S, "n1", "second")
    builder.ops[early].update(host_time=9_000 * S, time=2 * S + 300)
    builder.ops[late].update(host_time=9_001 * S, time=2 * S)
    builder.end(3 * S)
    with (tmp_path / "history.jsonl").open("w") as out:
        for op in builder.ops:
            out.write(json.dumps(op) + "\n")
    view = build(tmp_path / "history.jsonl", PASSED)
    assert lane(view, 0, "i")[-2:] == [early, late]


def test_the_convergence_deadline_is_stated_as_the_checker_computes_it() -> None:
    for tick, init, sync, most in [(500, 10, 4, 2000), (100, 5, 2, 500), (2000, 10, 5, 60_000)]:
        run = RunOp(
            name="x",
            ensemble={},
            settings=EnsembleSettings(tick, init, sync, most),
        )
        stated = re.sub(r"(\d+) s\b", r"\1 * 1000", FORMULA_0_1["convergence"])
        names = {"init_limit": init, "sync_limit": sync, "tick": tick, "max_notification_interval": most}
        for name, number in names.items():
            stated = re.sub(rf"\b{name}\b", str(number), stated)
        assert re.fullmatch(r"[\d +*]+", stated)
        assert sum(_product(term) for term in stated.split("+")) * MS == run.convergence_ns


def _product(term: str) -> int:
    product = 1
    for factor in term.split("*"):
        product *= int(factor)
    return product


@pytest.mark.slow
def test_long_tables_keep_the_rows_that_matter_and_say_how_many_there_are(tmp_path: Path) -> None:
    view = view_of(an_hour(10_000), tmp_path)
    assert len(view.changes.rows) == ROWS_MAX < view.changes.total
    assert "The timeline shows all of them." in render(view, "x")
    assert len(view.data["leaderships"]["e"]) == view.changes.total


# ---- what led there, connectivity, elections, messages, lines ------------------------------------------------------


@pytest.fixture(scope="module")
def silent_leader(tmp_path_factory: pytest.TempPathFactory) -> RunView:
    """The view of a run in which a majority goes on following a leader that is paused."""
    folder = tmp_path_factory.mktemp("run")
    faults = (FaultSpec("f1", "stop", 2.0, 27.5, "follower"), FaultSpec("f2", "pause", 3.0, 26.0, "leader"))
    schedule = Schedule(
        seed=1, servers=5, duration_s=45.0, warm_up_s=1.0, majority_at_s=30.0, full_recovery_at_s=38.0, faults=faults
    )
    run = simulate(0, bug="leader-silence-ignored", schedule=schedule, save_to=folder)
    return build(folder, run.verdict)


def test_a_violation_of_liveness_is_shown_from_its_beginning_to_its_end(silent_leader: RunView) -> None:
    (row,) = silent_leader.findings.violated[0].rows
    violation = row.violation
    (drawn,) = silent_leader.data["violations"]
    assert violation.since is not None
    assert violation.until is not None
    assert violation.since < violation.time < violation.until
    assert (drawn["a"], drawn["t"], drawn["b"]) == tuple(
        t // 1000 for t in (violation.since, violation.time, violation.until)
    )
    assert [line.time for line in row.explanation.lines if "deadline passes" in line.text] == [violation.time]
    assert "f2" in row.explanation.faults, "the pause of the leader"
    [span] = [one.span for one in silent_leader.header.figures if one.label == "longest time without a leader"]
    assert span
    since, until = span
    assert until - since == pytest.approx(violation.until - violation.since, abs=1e6)


def test_what_did_not_get_through_in_a_span_is_counted_and_listed(silent_leader: RunView) -> None:
    (row,) = silent_leader.findings.violated[0].rows
    violation = row.violation
    lost = row.undelivered
    assert lost is not None
    assert 0 < lost["lost"] <= lost["sent"]
    assert lost["refused"] == 0
    assert sum(row["count"] for row in lost["rows"]) == lost["lost"]
    assert {row["to"] for row in lost["rows"]} == {"n5"}  # the paused leader, to which they go on writing
    assert all(violation.since <= row["first"] <= row["last"] <= violation.until for row in lost["rows"])


def test_what_did_not_get_through_has_elections_first_and_no_more_rows_than_it_says(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    traffic = Exchange(["n1", "n2"], descriptions=[("PING", "PING", "PING"), ("vote", "vote for server 1", "vote 1")])
    traffic.rows = [(n * S, n * S + MS if n % 2 else -1, 0, 1, n % 10 == 0, "election", 1, 1) for n in range(100)]
    traffic.refusals = [RefusedDial(n * S, "n2", "n1", "quorum", "Connection refused") for n in (5, 20, 30, 99)]
    lost = messages.undelivered(traffic, (10 * S, 40 * S))
    assert (lost["sent"], lost["lost"], lost["refused"], lost["more"]) == (31, 16, 2, 0)
    losses = [(row["kind"], row["from"], row["to"], row["count"]) for row in lost["rows"]]
    assert losses == [
        ("vote", "n1", "n2", 4),
        ("connection to the quorum port: Connection refused", "n2", "n1", 2),
        ("PING", "n1", "n2", 12),
    ]
    assert (lost["rows"][1]["first"], lost["rows"][1]["last"]) == (20 * S, 30 * S)
    monkeypatch.setattr(messages, "UNDELIVERED_MAX", 1)
    lost = messages.undelivered(traffic, (10 * S, 40 * S))
    assert ([row["kind"] for row in lost["rows"]], lost["more"]) == (["vote"], 2)


def test_violated_safety_is_shown_before_violated_liveness_whichever_came_first(tmp_path: Path) -> None:
    earlier, later = (
        ViolationRecord("convergence", "m", [0], [], [], 5 * S),
        ViolationRecord("unique-leader", "m", [0], [], [], 20 * S),
    )
    view = view_of(a_minute(), tmp_path, verdict_with(earlier, later))
    assert [card.guarantee for card in view.findings.violated] == ["unique-leader", "convergence"]
    assert [(v["n"], v["guarantee"]) for v in view.data["violations"]] == [(1, "unique-leader"), (2, "convergence")]


@pytest.mark.slow
@pytest.mark.parametrize("path", marking(HISTORIES, pytest.mark.needs_plugins, "bad-ineligible-replica"))
def test_connectivity_and_the_majority_are_at_every_instant_what_the_checkers_know(path: Path) -> None:
    view = build(path, PASSED)
    columns, hosts = view.data["connectivity"], [h["name"] for h in view.data["hosts"]]
    changes = list(zip(expand(columns["t"]), expand(columns["a"]), expand(columns["l"]), strict=True))
    table = load(read(path))
    for time in {op.time for op in table.events}:
        levels = {atom: level for t, atom, level in changes if t <= time // 1000}
        shown = {
            (columns["atoms"][a][0], *(hosts[h] for h in columns["atoms"][a][1:])): level
            for a, level in levels.items()
            if level
        }
        effects = {tuple(filter(None, fact[:3])): extent for fact, extent in table.rows(*EFFECTS) if time in extent.may}
        assert shown == {atom: 2 if time in extent.recorded else 1 for atom, extent in effects.items()}
        majorities = [None, *(m for t, m in columns["majority"] if t <= time // 1000)]
        healthy = certain_majority(table).at(time)
        assert majorities[-1] == (sorted(map(hosts.index, healthy.hosts)) if healthy and not healthy.gray else None)


def test_a_page_limits_messages_and_takes_first_those_around_a_violation_then_those_of_elections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    traffic = Exchange(["n1", "n2"], descriptions=[("PING", "PING", "PING"), ("vote", "vote for server 1", "vote 1")])
    traffic.rows = [(n * S, n * S + MS if n % 2 else -1, 0, 1, n % 10 == 0, "election", 1, 1) for n in range(100)]
    monkeypatch.setattr(messages, "MESSAGES_MAX", 15)
    chosen = messages._choose(traffic, [(51 * S, 51 * S)])
    assert set(range(48, 55)) <= set(chosen)  # within 3 s
    assert {0, 10, 20, 30, 40} <= set(chosen)
    assert len(chosen) == 15
    columns = messages.columns(traffic, ["n0", "n1", "n2"], chosen)
    assert expand(columns["f"]) == [1] * 15
    assert expand(columns["o"]) == [2] * 15
    assert set(expand(columns["w"])) == {-1, 1000}
    assert [columns["contents"][k][0] for k in expand(columns["k"])] == [
        "vote" if n % 10 == 0 else "PING" for n in chosen
    ]


def test_a_short_history_is_in_the_page_whole_and_of_a_long_one_what_matters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    builder = a_minute()
    lines = view_of(builder, tmp_path).data["ops"]
    assert lines["all"]
    assert [json.loads(line)["index"] for line in lines["x"]] == expand(lines["i"]) == list(range(len(builder.ops)))
    assert json.loads(lines["x"][40]) == {k: v for k, v in builder.ops[40].items() if v is not None}
    monkeypatch.setattr(history_lines, "REQUEST_BYTES_MAX", 1_000)
    without_requests = expand(view_of(builder, tmp_path).data["ops"]["i"])
    assert without_requests == [op["index"] for op in builder.ops if not isinstance(op["process"], int)]
    monkeypatch.setattr(history_lines, "REST_BYTES_MAX", 10_000)
    few = view_of(builder, tmp_path, verdict_with(ViolationRecord("epochs", "m", [500], [], [], 0)))
    included = set(expand(few.data["ops"]["i"]))
    assert not few.data["ops"]["all"]
    assert set(range(488, 513)) <= included
    assert {op["index"] for op in builder.ops if op["process"] == "nemesis"} <= included
    assert len(included) < len(builder.ops) / 2


def test_a_guarantee_that_is_not_checked_is_not_violated(tmp_path: Path) -> None:
    """Real ZooKeeper's log shows no epoch acks: that breaks nothing."""
    builder = a_minute()
    finding = ViolationRecord("evidence", "n1 shows none", [3], ["n1"], [], 5 * S, code="no-quorum", level="statistic")
    verdict = verdict_with()
    verdict.results = [Result("evidence", True, checked=False, noted=[finding])]
    view = view_of(builder, tmp_path, verdict)
    assert (view.findings.violated, view.findings.violation_count) == ([], 0)
    assert view.findings.guarantees[0]["status"] == "not enforced"
    assert view.findings.noted == []


def test_where_servers_are_of_several_systems_each_lane_says_which(tmp_path: Path) -> None:
    builder = a_minute()
    assert not view_of(builder, tmp_path).hosts[0]["system"]
    for host, server in builder.ops[0]["value"]["ensemble"].items():
        server["system"] = "ZooKeeper 3.8.0" if host == "n1" else "Onethrone"
    view = view_of(builder, tmp_path)
    assert [host["system"] for host in view.data["hosts"]][:2] == ["ZooKeeper 3.8.0", "Onethrone"]
    assert "ZooKeeper 3.8.0" in render(view, "onethrone check x")
