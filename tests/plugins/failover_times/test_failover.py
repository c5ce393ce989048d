"""`onethrone failover` without hosts: rounds read from histories, the rank test, and what is refused."""

from __future__ import annotations

import itertools
import math
import re
import shutil
from contextlib import nullcontext
from pathlib import Path

import msgspec
import pytest

from onethrone.checker.history import HistoryError, Op
from onethrone.checker.verdict import check
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.cli.commands import main
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.results.folder import create
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.harness.runs.series.runner import Series
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.failover_times import metrics, report
from onethrone.plugins.failover_times.baseline import Baseline, classify_change, rank_test, smallest_p_value
from onethrone.plugins.failover_times.command import _new_plan
from onethrone.plugins.failover_times.measurement import Measurement
from onethrone.plugins.failover_times.metrics import FILE, Distribution, FailoverRow
from onethrone.plugins.failover_times.rounds import Round, read_rounds, rounds_of
from onethrone.plugins.failover_times.schedules import run_of
from tests.checker.history_builder import CONVERGENCE_S, HistoryBuilder, partition
from tests.harness.report.membership_histories import Changing
from tests.support.failover_results import measured, row
from tests.support.paths import HISTORIES
from tests.support.series import run_in_this_process

# ---- rounds ----------------------------------------------------------------------------------------------------------


def in_fault_phase() -> HistoryBuilder:
    """n3 leads epoch 1, and something is written every 100 ms until 2 s."""
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.phase("storm", at=1.0)
    for value in range(10):
        builder.create(value, at=1.0 + value / 10)
    return builder


def only_round(builder: HistoryBuilder, at: float = 20.0) -> Round:
    """The history's only round, which goes on until then."""
    builder.phase("majority", at=at)
    builder.end(at=at + 1)
    [[only]] = rounds_of(builder.ops).by_fault.values()
    return only


def killed() -> HistoryBuilder:
    """The leader is killed at 2 s for 3 s, and nobody else leads yet."""
    builder = in_fault_phase()
    builder.fault("f1", "kill", [{"down": ["n3"]}], begin=2.0, end=5.0, targets=["n3"], began={"n3": 2_005_000_000})
    builder.stopped("n3", at=2.01)
    return builder


def test_a_round_lasts_from_the_fault_until_a_quorum_follows_a_leader() -> None:
    builder = killed()
    builder.elect("n2", epoch=2, at=3.0, voters="n1 n2")
    builder.create(20, at=3.2)
    builder.create(21, at=19.9)
    result = only_round(builder)
    assert (result.outcome, result.at_s) == ("led", 2.005)
    assert result.without_leader_ms == pytest.approx(1045)  # from when the host began until a quorum follows
    assert result.without_writes_ms == pytest.approx(16_700)
    assert result.quiet_ms == pytest.approx(100)
    assert result.change
    assert (result.change.old_leader, result.change.new_leader, result.change.cause) == ("n3", "n2", "killed")
    assert msgspec.json.decode(msgspec.json.encode(result), type=Round) == result


def test_a_leader_for_which_the_others_waited_returns_with_the_end_of_its_fault() -> None:
    builder = in_fault_phase()
    builder.fault("f1", "pause", [{"paused": ["n3"]}], begin=2.0, end=3.0, targets=["n3"])
    result = only_round(builder)
    assert (result.outcome, result.change) == ("led", None)
    assert result.without_leader_ms == pytest.approx(1000)


def test_a_round_that_ended_before_the_deadline_proves_no_missing_leader() -> None:
    assert only_round(killed(), at=2.0 + CONVERGENCE_S - 0.5).outcome == "unknown"
    assert only_round(killed(), at=2.0 + CONVERGENCE_S + 0.5).outcome == "no leader"


def test_of_a_follower_that_is_isolated_the_leader_is_not_lost() -> None:
    builder = in_fault_phase()
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=2.0, end=3.0, targets=["n1"], shape="isolate")
    result = only_round(builder)
    assert (result.fault, result.outcome, result.without_leader_ms) == ("f1", "led", 0)


def test_a_leader_that_a_fault_leaves_with_a_quorum_was_never_lost() -> None:
    builder = in_fault_phase()
    builder.fault("f1", "partition", [{"drops": {"n1": ["n3"]}}], begin=2.0, end=3.0, targets=["n3"], shape="one-way")
    result = only_round(builder)
    assert (result.outcome, result.without_leader_ms) == ("led", 0)


@pytest.mark.parametrize("late", [False, True])
def test_a_leader_that_comes_too_late_or_never_is_a_failure(late: bool) -> None:
    builder = killed()
    if late:
        builder.elect("n2", epoch=2, at=2.1 + CONVERGENCE_S, voters="n1 n2")
    result = only_round(builder)
    assert result.outcome == "no leader"
    assert (result.without_leader_ms is None) is not late


def test_of_several_elections_in_a_round_the_longest_counts() -> None:
    builder = in_fault_phase()
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=2.0, end=5.0, targets=["n3"], shape="isolate")
    builder.state("n3", "LEADING", "broadcast", at=2.5, leader=3, epoch=1, established=True)  # it does not know yet
    builder.elect("n2", epoch=2, at=3.5, voters="n1 n2")
    builder.state("n2", at=5.1)  # the old leader comes back with a higher term, and deposes the new one
    builder.elect("n1", epoch=3, at=6.0)
    result = only_round(builder)
    assert result.outcome == "led"
    assert result.without_leader_ms == pytest.approx(1550)


def test_of_many_groups_the_one_that_was_made_last_is_measured() -> None:
    """That of all servers has its new leader at 3 s, and that of the clients at 4 s."""
    hosts = ["n1", "n2", "n3"]
    ops = []
    for group, at in (("all", 3.0), ("clients", 4.0)):
        builder = killed()
        builder.elect("n2", epoch=2, at=at, voters="n1 n2")
        builder.phase("majority", at=9.0)
        builder.end(at=10.0)
        states = [op for op in builder.ops if op.f == "state"]
        for op in states:
            op.value = {**op.value, "group": group}
        created = Op(0, 0, "controller", "info", "group", {"group": group, "members": hosts})
        ops += [created, *(states if group == "all" else builder.ops)]
    ops.sort(key=lambda op: (op.f != "run", op.time))
    next(op for op in ops if op.f == "run").value["groups"] = {}
    assert rounds_of(ops).by_fault["kill"][0].without_leader_ms == pytest.approx(2045)


def test_an_unverified_fault_measures_nothing() -> None:
    builder = in_fault_phase()
    for type in ("invoke", "fail"):
        value = {"fault": "f1", "step": "start", "hosts": ["n3"], "targets": ["n3"], "effects": [{"down": ["n3"]}]}
        builder.add("nemesis", type, "kill", value, at=2.0)
    result = only_round(builder)
    assert (result.outcome, result.without_leader_ms, result.without_writes_ms) == ("not verified", None, None)


def test_a_host_without_the_processor_says_nothing_of_the_system() -> None:
    builder = killed()
    builder.add("n1", "info", "starved", {"late_ns": 300_000_000}, at=2.2)
    builder.add("n1", "info", "recovered", {"longest_ns": 300_000_000}, at=2.6)
    builder.elect("n2", epoch=2, at=3.0, voters="n1 n2")
    assert only_round(builder).outcome == "starved"


@pytest.mark.parametrize("received", [None, 9, 10])
def test_missing_reports_leave_a_round_unknown(received: int | None) -> None:
    """None: the history has no end, since the harness was killed."""
    builder = killed()
    builder.phase("majority", at=9.0)
    if received is not None:
        builder.end(at=10.0, streams={host: {"sent": 10, "received": received} for host in builder.hosts})
    [only] = rounds_of(builder.ops).by_fault["kill"]
    assert only.outcome == ("no leader" if received == 10 else "unknown")


# ---- the rank test ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("u", "choices"), [(0, 1), (1, 2), (2, 4), (3, 7), (4, 12), (5, 19)])
def test_the_rank_test_has_the_published_values(u: int, choices: int) -> None:
    """Mann and Whitney's table for 5 beside 5 numbers; u counts the pairs in the wrong order."""
    before, after = [1.0, 2.0, 3.0, 4.0, 5.0], [5.5 - u, 7.0, 8.0, 9.0, 10.0]
    assert rank_test(after, before) == pytest.approx(choices / math.comb(10, 5))


def test_ties_are_counted_as_every_choice_of_ranks_counts_them() -> None:
    after, before = [3.0, 3.0, 5.0, math.inf], [1.0, 3.0, 3.0, 4.0, 5.0]
    numbers = [*after, *before]
    rank = {number: sum(n < number for n in numbers) + numbers.count(number) / 2 for number in numbers}
    sums = [sum(rank[n] for n in chosen) for chosen in itertools.combinations(numbers, 4)]
    assert rank_test(after, before) == pytest.approx(sum(s >= sums[0] for s in sums) / len(sums))


def test_many_ties_do_not_hide_that_some_rounds_lose_their_leader_now() -> None:
    """A round that keeps its leader has a duration of 0. All 10 others of 60 rounds are among the later 30."""
    after, before = [0.0] * 20 + [900.0 + n for n in range(10)], [0.0] * 30
    p_value, change = classify_change(after, before, 0.005)
    assert p_value == pytest.approx(math.comb(30, 10) / math.comb(60, 10))
    assert change == "worse"


def test_large_samples_have_the_result_of_scipys_own_test() -> None:
    from scipy import stats  # not above: every process that collects this file would spend a second on it

    after, before = [float(n % 23 + 2) for n in range(70)], [float(n % 19) for n in range(50)]
    assert rank_test(after, before) == pytest.approx(stats.mannwhitneyu(after, before, alternative="greater").pvalue)
    assert rank_test(before, before) > 0.5
    assert rank_test([1.0] * 9, [1.0] * 9) == 1


def test_failed_rounds_have_an_exact_p_value() -> None:
    """All 6 failures of 40 rounds are among the later 20."""
    assert rank_test([1.0] * 6 + [0.0] * 14, [0.0] * 20) == pytest.approx(math.comb(20, 6) / math.comb(40, 6))


def test_a_histogram_is_ranked_as_its_numbers_are_however_many_there_are() -> None:
    for times in (1, 100):
        assert rank_test({1.0: times, 2.0: 3 * times}, {1.0: 2 * times, 0.5: 0}) == rank_test(
            [1.0] * times + [2.0] * 3 * times, [1.0] * 2 * times
        )
    usual, slower = {100.0: 10**12, 200.0: 10**12}, {100.0: 10**12, 400.0: 10**12}
    assert [classify_change(new, usual, 0.01)[1] for new in (usual, slower)] == ["not worse", "worse"]


def test_quantiles() -> None:
    assert Distribution.of([float(n) for n in range(200, 0, -1)]) == Distribution(200, 1, 100.5, 180, 200, 198)
    assert Distribution.of([3.0, 1.0, 2.0]) == Distribution(3, 1, 2, 3, 3, None)


# ---- the baseline ----------------------------------------------------------------------------------------------------


def result(after: list[float], before: list[float]) -> str:
    """Of the lengths and the failures, whatever is worse; infinity is a round without a leader."""
    actual = {sample.result for sample in Baseline(measured(row(before)), "b").compare(measured(row(after))).samples}
    return next(result for result in ("worse", "too few rounds", "not worse") if result in actual)


def test_a_sample_is_worse_only_if_it_is_clearly_longer() -> None:
    before = [1000.0 + n for n in range(10)]
    assert result([ms * 1.5 for ms in before], before) == "worse"
    assert result([ms * 1.1 for ms in before], before) == "not worse"  # a busier machine
    assert result(before, [ms * 1.5 for ms in before]) == "not worse"
    assert result([*before[:19], *[3000.0] * 21], [*before] * 4) == "worse"  # half of them need a second election
    assert result([*before[:2], *[math.inf] * 8], before) == "worse"  # no leader at all


def test_too_few_rounds_decide_nothing() -> None:
    assert smallest_p_value(4, 4) > 0.01 > smallest_p_value(5, 5)
    assert result([9e9] * 4, [1.0] * 4) == "too few rounds"
    assert result([9e9] * 5, [1.0] * 5) == "worse"


def test_the_level_is_shared_by_all_comparisons() -> None:
    rows = [row([1.0, 2.0]), row([1.0, 2.0], fault="pause"), row([0.0, 0.0], fault="one-way")]  # the last cannot differ
    assert Baseline(measured(*rows), "b").compare(measured(*rows)).alpha == pytest.approx(0.005)


def test_a_measurement_that_begins_can_be_compared_already() -> None:
    before = measured(row([1.0]))
    assert Baseline(before, "b").compare(msgspec.structs.replace(before, rows=[row([])])).samples == []


def test_a_baseline_that_measured_nothing_is_refused() -> None:
    """No sample would be compared, so nothing could ever be worse."""
    with pytest.raises(UsageError, match="no completed rounds for onethrone with the fault kill"):
        Baseline(measured(row([])), "b").compare(measured(row([9e9] * 10)))


def test_the_exit_code_follows_from_the_comparison() -> None:
    def valid(after: list[float], before: list[float]) -> object:
        now = measured(row(after))
        compared = Baseline(measured(row(before)), "b").compare(now)
        return msgspec.structs.replace(now, compared=compared).valid

    assert valid([9.0] * 10, [1.0] * 10) is True
    assert valid([999.0] * 10, [1.0] * 10) is False
    assert valid([9.0] * 3, [1.0] * 3) == "unknown"


def simulated(seed: int, tick_ms: int) -> list[Round]:
    """The leader of our own server is paused 20 times, in the simulator."""
    _, schedule = run_of(Plan(hosts=HostsPlan(make="lab:3")), {"pause": 20}, seed)
    run = simulate(
        seed,
        schedule=schedule,
        settings=SimulatorSettings(tick_ms=tick_ms, swarm=False),
        parameters=SimulationParameters(),
    )
    return rounds_of(run.ops).by_fault["pause"]


@pytest.mark.slow
def test_our_server_with_ticks_longer_by_half_is_worse_and_the_same_server_is_not() -> None:
    def row_of(seed: int, tick_ms: int) -> FailoverRow:
        return metrics.row_of(
            simulated(seed, tick_ms), system="onethrone", title="", settings={}, servers=3, fault="pause"
        )

    baseline = Baseline(measured(row_of(1, 500)), "b")
    again, slower = (baseline.compare(measured(row_of(2, tick_ms))) for tick_ms in (500, 750))
    assert [sample.result for sample in again.samples] == ["not worse"] * 2
    assert slower.samples[0].result == "worse"


# ---- what people see -------------------------------------------------------------------------------------------------


def test_the_99th_percentile_is_shown_from_200_rounds_on() -> None:
    spreads = [row([float(n) for n in range(1, count + 1)]).without_leader for count in (199, 200)]
    assert [spread and spread.p99_ms for spread in spreads] == [None, 198]


def test_the_ending_is_short_and_says_what_failed() -> None:
    rows = (row([1200.0, 1300.0, math.inf], "etcd"), row([900.0, 2500.0, 1000.0], "etcd", "pause"))
    assert report.ending(measured(*rows), Path("m")).splitlines() == [
        "The longest median time without a leader is 1.25 s (etcd, kill).",
        "  Medians     etcd: kill 1.25 s, pause 1.00 s",
        "  Longest     2.50 s without a leader (etcd, pause)",
        "  Also        etcd, kill: 1 round missed the failover deadline",
        "  Tested      6 rounds on lab:3",
        "  Report      m/report.html",
        "  Next        onethrone failover --resume m --rounds 6",
    ]


def test_table_and_page_say_what_failed() -> None:
    failover = measured(row([1200.0, 1300.0, math.inf]), row([0.0] * 3, "etcd", "one-way"))
    for text in (
        report.table(failover) + report.ending(failover, Path()),
        re.sub(r"<[^>]+>", " ", report.render(failover)),
    ):
        assert "The longest median time without a leader is 1.25 s (onethrone, kill)" in text
        assert "1 round missed the failover deadline" in text
        assert "no leader change in 3 rounds" in text
        assert "tick_ms 500" in text


# ---- what is refused -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("given", "says"),
    [
        ("--faults kil", "--faults: unknown fault 'kil' (did you mean kill?)"),
        ("--faults replace-member", "--faults: replace-follower: no membership commands are defined for onethrone"),
        ("--system zookeper", "--system: unknown system 'zookeper'"),
        ("--system etcd/election=5", "--system election: unknown key"),
        ("--system kill/", "--system: unknown system 'kill'"),
        ("--system tick_ms=5", "as in etcd/election_ms=500"),
        ("--system onethrone@1", "onethrone does not support choosing a version"),
        ("--hosts lab:2", "at least 3"),
        ("--rounds 0", "--rounds"),
        ("--baseline {tmp}/garbage", "garbage: this is not a valid failover.json"),
        ("--baseline {tmp}/nowhere", "nowhere: No such file"),
        ("--baseline {tmp} --system etcd", "--baseline: the baseline has no results for etcd"),
        ("--baseline {tmp} --faults pause", "--baseline: the baseline has no results for the fault pause"),
        ("--baseline {tmp} --hosts lab:5", "--baseline: the baseline measured onethrone with 3 servers, not 5"),
        ("--resume", "there is no measurement to resume"),
        ("--resume --system etcd", "--system cannot be changed"),
        ("{tmp}", "only be passed together with --resume"),
    ],
)
def test_wrong_input_is_refused_before_anything_is_made(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], given: str, says: str
) -> None:
    (tmp_path / "garbage").write_bytes(b"\x00{[")
    (tmp_path / FILE).write_bytes(msgspec.json.encode(measured(row([1.0]))))
    results = tmp_path / "results"
    faults = [] if "--faults" in given or "--resume" in given else ["--faults", "kill"]
    with pytest.raises(SystemExit) as ended:
        main(["failover", *faults, "--results", str(results), *given.format(tmp=tmp_path).split()])
    assert says in capsys.readouterr().err
    assert ended.value.code == 254
    assert not results.exists()


@pytest.mark.parametrize(("history", "violated"), [("bad-two-leaders-in-one-epoch", True), ("good-run", False)])
def test_a_run_that_was_killed_is_checked_and_its_violation_fails_the_measurement(
    tmp_path: Path, history: str, violated: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = tmp_path / "runs" / "1-onethrone" / "20261201T210000Z"
    run.mkdir(parents=True)
    shutil.copy(HISTORIES / f"{history}.jsonl", run / "history.jsonl")
    plan = _new_plan("onethrone", ["pause"], 1, Plan(hosts=HostsPlan(make="lab:3")))
    with Series(tmp_path, "measurement", Progress(quiet=True)) as series:
        result = Measurement(series, plan, Progress(quiet=True)).result()
    assert (result.valid is False, len(result.violated)) == (violated, int(violated))
    assert report.ending(result, Path()).startswith("FAILED: 1 run violated") == violated
    assert (run / "report.html").is_file()

    monkeypatch.setattr(Measurement, "_take_turns", lambda *_: None)  # no run adds a round
    with nullcontext() if violated else pytest.raises(HarnessError, match="no usable round"):
        assert Measurement(series, plan, Progress(quiet=True)).run().valid is False


@pytest.mark.parametrize(("history", "code"), [("bad-two-leaders-in-one-epoch", 1), ("good-run", 130)])
def test_an_interrupted_measurement_fails_only_if_a_run_has_a_violation(
    tmp_path: Path, history: str, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def execute(plan: Plan, results: Path, *_: object, **__: object) -> RunOutcome:
        folder = create(results, plan.name)
        shutil.copy(HISTORIES / f"{history}.jsonl", folder.history)
        return RunOutcome(check(folder.history), folder, "interrupted by SIGINT", interrupted=True)

    run_in_this_process(monkeypatch, execute)
    with pytest.raises(SystemExit) as ended:
        main(["failover", "--faults", "pause", "--results", str(tmp_path)])
    assert ended.value.code == code


def test_a_system_with_many_groups_is_measured_with_one_unless_the_command_line_says_otherwise() -> None:
    plan = Plan(hosts=HostsPlan(make="lab:3"))
    [one, two] = _new_plan("nats,nats/streams=2", ["kill"], 1, plan).systems
    assert [system_of(target.plan).profile().settings["streams"] for target in (one, two)] == [1, 2]


def test_a_schedule_holds_as_many_rounds_as_are_missing() -> None:
    plan = Plan(hosts=HostsPlan(make="lab:3"))
    _, schedule = run_of(plan, {"kill": 1, "isolate": 3}, 1)
    assert sorted(fault.shape or fault.type for fault in schedule.faults) == ["isolate"] * 3 + ["kill"]
    assert len(run_of(plan, {"kill": 90, "isolate": 90}, 1)[1].faults) == 20


def test_replacements_come_last_in_short_runs_and_use_spares_only_in_a_lab() -> None:
    lab, own = (
        Plan(system="etcd", hosts=hosts) for hosts in (HostsPlan(make="lab:3"), HostsPlan(names=("a", "b", "c")))
    )
    rounds = {"replace-follower": 9, "replace-leader": 9}
    assert [fault.type for fault in run_of(lab, rounds | {"kill": 1}, 1)[1].faults] == ["kill"]
    _, schedule = run_of(lab, rounds, 1)
    assert sorted(fault.targets for fault in schedule.faults) == ["follower", "follower", "leader", "leader"]
    assert (schedule.spares, run_of(own, rounds, 1)[1].spares) == (4, 0)


def test_a_replacement_costs_the_pauses_in_its_procedure_and_not_its_length() -> None:
    builder = Changing()
    value = {"fault": "f1", "step": "start", "hosts": ["n1"], "effects": [], "reason": "leader", "evidence": {"n1": {}}}
    builder.add("nemesis", "invoke", "replace-member", value, at=3)
    builder.says("n1", "LOOKING", at=8)
    builder.wins("n2", 3, "n1 n3", at=9)
    builder.add("nemesis", "ok", "replace-member", value, at=12)
    for tenth in (*range(20, 80), *range(95, 200)):
        builder.create(tenth, at=tenth / 10)
    [measured] = rounds_of(builder.finish(20).ops).by_fault["replace-leader"]
    assert (measured.without_leader_ms, measured.without_writes_ms) == (1010, 1600)


def test_ops_of_a_history_are_read_in_the_order_in_which_things_happened() -> None:
    """The controller may hear of the new leader before it hears that the fault is in place."""
    builder = killed()
    builder.elect("n2", epoch=2, at=3.0, voters="n1 n2")
    builder.phase("majority", at=9.0)
    builder.end(at=10.0)
    ops: list[Op] = sorted(builder.ops, key=lambda op: op.process == "nemesis")
    ops.sort(key=lambda op: op.f in ("end", "phase"))
    assert rounds_of(ops).by_fault["kill"][0].without_leader_ms == pytest.approx(1045)


def test_a_history_whose_leader_is_not_in_its_ensemble_is_unreadable(tmp_path: Path) -> None:
    builder = killed()
    builder.elect("n2", epoch=2, at=3.0, followers=["n1"])
    only_round(builder)
    history = builder.write(tmp_path / "history.jsonl")
    history.write_text(history.read_text().replace('"n3":{"sid"', '"n4":{"sid"', 1))
    with pytest.raises(HistoryError, match="'n3' reports"):
        read_rounds(tmp_path)
