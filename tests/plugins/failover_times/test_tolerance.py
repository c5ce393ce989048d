"""`onethrone failover --tolerance` without hosts: the bisection, whole searches in the simulator, and the output."""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec
import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, host_names, system_of
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.runs.scheduling.run_schedule import UnsupportedFaults
from onethrone.harness.runs.series import process
from onethrone.harness.runs.series.record import RunRecord
from onethrone.harness.runs.series.runner import Ended, Series, SeriesRequest
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.schedule import Schedule, parse
from onethrone.plugins.failover_times import metrics, report, tolerance_report
from onethrone.plugins.failover_times.command import _new_plan, _with_search
from onethrone.plugins.failover_times.measurement import FailoverPlan, Measurement, load_failover_plan
from onethrone.plugins.failover_times.metrics import Failover
from onethrone.plugins.failover_times.rounds import Outcome, Round
from onethrone.plugins.failover_times.schedules import probing_run_of
from onethrone.plugins.failover_times.tolerance import PRECISION, SIZED, Bracket, Tolerance
from tests.journeys.command import onethrone
from tests.support.failover_results import measured, row

LAB = Plan(hosts=HostsPlan(make="lab:3"))
QUIET = Progress(quiet=True)

# ---- the bisection ---------------------------------------------------------------------------------------------------


def probed(*, changed: bool = False, gap_ms: float = 50.0, outcome: Outcome = "led") -> Round:
    return Round(outcome, "r", 1.0, 0.0, gap_ms, change=LeaderChange(0, 1, "n1", "n2") if changed else None)


def unsearched(system: str = "onethrone", fault: str = "pause") -> Tolerance:
    return Tolerance(system=system, fault=fault, scale=SIZED[fault].scale(detect_s=2.0))


def searched(answer: Callable[[float], Round], steps: int = 99, **names: str) -> Tolerance:
    """The search after so many runs, or at its end.  Each end gets three rounds."""
    tolerance, rounds = unsearched(**names), list[tuple[float, Round]]()
    for _ in range(steps):
        rounds += [(size, answer(size)) for size in tolerance.narrowing_sizes() or tolerance.repeated_sizes(3)]
        tolerance = tolerance.with_rounds(rounds)
    return tolerance


def turning_at(leader: float, writes: float = 1e9) -> Callable[[float], Round]:
    return lambda size: probed(changed=size >= leader, gap_ms=2500.0 if size >= writes else 50.0)


@pytest.mark.parametrize(("leader", "writes"), [(11, 4900), (333, 333), (1200, 3000), (3000, 700)])
def test_both_thresholds_are_bracketed_and_their_ends_repeated(leader: float, writes: float) -> None:
    tolerance = searched(turning_at(leader, writes), steps=8)
    assert (tolerance.narrowing_sizes(), tolerance.repeated_sizes(3)) == ([], [])
    sizes = [probe.size for probe in tolerance.probes]
    for bracket, threshold in ((tolerance.leader, leader), (tolerance.writes, writes)):
        assert bracket.safe is not None
        assert bracket.fatal is not None
        assert bracket.safe < threshold <= bracket.fatal <= PRECISION * bracket.safe
        assert (sizes.count(bracket.safe), sizes.count(bracket.fatal)) == (3, 3)


def test_the_search_ends_at_the_ends_of_its_scale() -> None:
    tolerance = searched(turning_at(leader=0))
    assert (tolerance.leader, tolerance.writes) == (Bracket(None, 10, None, 10), Bracket(5000, None, 5000, None))
    assert tolerance.narrowing_sizes() == []


@pytest.mark.parametrize("seed", range(5))
def test_a_random_timeout_gives_a_wide_bracket_that_no_probe_contradicts(seed: int) -> None:
    rng = random.Random(seed)
    tolerance = searched(lambda size: probed(changed=size > rng.uniform(700, 1400)))
    safe, fatal = tolerance.leader.safe, tolerance.leader.fatal
    assert safe is not None
    assert fatal is not None
    assert 700 / PRECISION <= safe < fatal <= 1400 * PRECISION
    assert all(size > safe if failed else size < fatal for size, failed in tolerance.answers("leader"))
    assert tolerance.narrowing_sizes() == []


@pytest.mark.parametrize("outcome", ["starved", "not verified", "contested", "unknown"])
def test_a_round_that_says_nothing_moves_no_bracket_and_is_tried_again(outcome: Outcome) -> None:
    rounds = [(500.0, probed()), (2000.0, probed(changed=True)), (1000.0, probed(changed=True, outcome=outcome))]
    tolerance = unsearched().with_rounds(rounds)
    assert tolerance.leader == Bracket(500, 2000, 500, 2000)
    assert 1000 in tolerance.narrowing_sizes()


@pytest.mark.parametrize("fault", SIZED)
@pytest.mark.parametrize("system", ["onethrone/tick_ms=50", "nats"])
def test_each_size_on_a_scale_gives_a_valid_fault_from_which_it_can_be_read(system: str, fault: str) -> None:
    [(_, plan)] = _new_plan(system, ["kill"], 1, LAB).systems
    scale = SIZED[fault].scale(system_of(plan).profile().timing.detect_s)
    sizes = [scale.smallest, *scale.first, scale.largest]
    _, schedule = probing_run_of(plan, [(fault, size) for size in sizes], 1, 100.0)
    assert [SIZED[fault].size_of(hit) for hit in parse(schedule.to_json()).faults] == sizes == sorted(sizes)


def test_a_round_trip_is_two_delays() -> None:
    assert SIZED["delay"].fault(300.0, detect_s=2.0, lease=False).params == {"delay_ms": 150}


# ---- whole searches --------------------------------------------------------------------------------------------------


class SimulatedSeries(Series):
    """Simulates each run, on hosts that lack the back ends of `disk-slow`.  The run `interrupted_at` gets a Ctrl-C."""

    interrupted_at = 0

    def advance(self, wanted: Iterable[SeriesRequest] = ()) -> Ended | None:
        for request in wanted:
            try:
                return Ended(request, 0.0, self._simulate(request.plan, request.schedule))
            except UsageError as error:
                return Ended(request, 0.0, error)
        return None

    def _simulate(self, plan: Plan, schedule: Schedule | None) -> RunRecord:
        system = system_of(plan)
        lacking = {backend.name: "its disk is a toy" for backend in FAULT_TYPES["disk-slow"].backends}
        hosts = {
            name: own | lacking for name, own in run_schedule.perfect_capabilities(host_names(plan), system).items()
        }
        run_schedule.choose(plan, system, ensemble_of(plan), hosts, schedule)
        if len(self.records) + 1 == self.interrupted_at:
            raise KeyboardInterrupt
        settings = SimulatorSettings(tick_ms=system.profile().settings["tick_ms"], swarm=False)
        run = simulate(len(self.records), schedule=schedule, settings=settings, parameters=SimulationParameters())
        path = f"runs/{plan.name}/{len(self.records)}"
        (self.folder / path).mkdir(parents=True)
        (self.folder / path / "history.jsonl").write_bytes(run.history())
        run.schedule.save(self.folder / path / "schedule.json")
        self._record(RunRecord.of(path, run.verdict))
        return self.records[-1]


def planned(systems: str, faults: str, rounds: int, base: Plan = LAB) -> FailoverPlan:
    return _with_search(_new_plan(systems, faults.split(","), rounds, base), 600.0, default_faults=False)


def measure(folder: Path, plan: FailoverPlan, interrupted_at: int = 0) -> Failover:
    with SimulatedSeries(folder, "measurement", QUIET) as series:
        series.interrupted_at = interrupted_at
        return Measurement(series, plan, QUIET).run()


@pytest.mark.slow
def test_the_tolerance_of_our_server_moves_with_its_tick(tmp_path: Path) -> None:
    """A follower gives up after `sync_limit` ticks, which is two, and was last pinged up to half a tick before."""
    result = measure(tmp_path, planned("onethrone/tick_ms=200,onethrone/tick_ms=600", "pause,isolate", 4))
    for tolerance, tick_ms in zip(result.tolerances, (200, 600), strict=True):
        assert 1.5 * tick_ms / PRECISION <= (tolerance.leader.safe or 0) < 2 * tick_ms
        assert 1.5 * tick_ms < (tolerance.leader.fatal or 0) <= 2 * tick_ms * PRECISION
    [sentence] = tolerance_report.trade_offs(result)
    assert re.fullmatch(
        r"onethrone/tick_ms=600 keeps its leader with longer pauses \(.+ vs\. \d+ ms\), "
        r"while onethrone/tick_ms=200 fails over faster \(isolate: \d+ ms vs\. 1\.\d+ s\)\.",
        sentence,
    )
    assert result.valid is True
    assert metrics.load(tmp_path).tolerances == result.tolerances


@pytest.mark.slow
def test_a_search_is_resumed_with_its_probes_and_what_the_hosts_lack(tmp_path: Path) -> None:
    plan = planned("onethrone", "pause,disk-slow", 1)
    with pytest.raises(KeyboardInterrupt):
        measure(tmp_path / "resumed", plan, interrupted_at=3)
    half = metrics.load(tmp_path / "resumed")
    assert (len(half.tolerances[0].probes), bool(half.remaining)) == (2, True)
    result = measure(tmp_path / "resumed", load_failover_plan(tmp_path / "resumed", None))
    assert result.tolerances == measure(tmp_path / "at-once", plan).tolerances
    assert result.spent_s["onethrone"] >= half.spent_s["onethrone"]
    assert re.search(r"disk-slow +onethrone .* not measured, because its disk is a toy\n", report.table(result))
    assert result.valid is True


def test_what_the_hosts_lack_reaches_the_parent_of_a_run() -> None:
    error = process._unpickled(process._raised(UnsupportedFaults("no", remedy="", reasons={"delay": "why"})).raised)
    assert isinstance(error, UnsupportedFaults)
    assert error.reasons == {"delay": "why"}


@pytest.mark.slow
def test_a_search_whose_time_is_spent_starts_no_run_until_it_gets_more(tmp_path: Path) -> None:
    with pytest.raises(KeyboardInterrupt):
        measure(tmp_path, planned("onethrone", "pause", 1), interrupted_at=3)
    spent = msgspec.structs.replace(metrics.load(tmp_path), spent_s={"onethrone": 590.0})
    (tmp_path / metrics.FILE).write_bytes(msgspec.json.encode(spent))
    plan = load_failover_plan(tmp_path, None)
    assert "needs a larger time budget" in report.table(measure(tmp_path, plan, interrupted_at=3))
    assert "needs a larger time budget" not in report.table(measure(tmp_path, plan._replace(budget_s=1200.0)))


def test_a_run_ends_when_the_time_is_up() -> None:
    _, schedule = probing_run_of(LAB, [("loss", 5.0)] * 10, 1, limit_s=30.0)
    run = simulate(1, schedule=schedule, settings=SimulatorSettings(swarm=False), parameters=SimulationParameters())
    assert 1 < len(run.schedule.faults) < 10
    assert run.schedule.expected_s <= 30


def test_a_fault_over_the_limits_is_not_measured_and_without_another_the_answer_is_unknown(tmp_path: Path) -> None:
    result = measure(tmp_path, planned("onethrone", "loss", 1, LAB.replace(nemesis=NemesisPlan(max_down=1))))
    assert re.search("not measured, because .*max_down is 1", report.table(result))
    assert (report.headline(result), result.valid) == ("Fault tolerance could not be measured", "unknown")


# ---- what people see -------------------------------------------------------------------------------------------------


def with_tolerances(*tolerances: Tolerance) -> Failover:
    """A measurement whose time is up, and whose systems fail over equally fast."""
    systems = dict.fromkeys(tolerance.system for tolerance in tolerances)
    result = measured(*(row([900.0, 1000.0, 1100.0, 1200.0], system) for system in systems))
    return msgspec.structs.replace(result, tolerances=[*tolerances], budget_s=60, spent_s=dict.fromkeys(systems, 60))


def test_table_and_page_give_the_brackets_and_say_what_is_missing() -> None:
    result = with_tolerances(
        searched(turning_at(1100)),
        searched(turning_at(50), steps=1, fault="loss"),
        searched(lambda _: probed(outcome="not verified"), fault="delay"),
        searched(lambda _: probed(outcome="starved"), steps=1, fault="disk-slow"),
    )
    ending = report.ending(result, Path())
    assert ("Tolerates   onethrone: pause 1.00 s" in ending, "Not tested  onethrone, delay: " in ending) == (True, True)
    for text in (report.table(result) + ending, re.sub(r"<[^>]+>", " ", report.render(result))):
        words = " ".join(text.split())
        assert "onethrone can lose its leader with a pause of 1.20 s" in words
        assert "leader changes 1.00 s (0/3) 1.20 s (3/3) 1.20 s (3/3)" in words
        assert re.search(r"writes stop 5.00 s \(0/3\) – – \d+ reached the largest size", words)
        assert "leader changes 20 % (0/1) 80 % (1/1) 80 % (1/1) 2 needs a larger time budget" in words
        assert "not measured, because the hosts could not verify" in words
        assert "not measured, because the hosts were overloaded" in words
    assert result.valid == "unknown"


def test_the_sentence_claims_no_difference_that_lies_within_the_brackets() -> None:
    precise, vague = searched(turning_at(1100), system="a"), searched(turning_at(600), steps=1, system="b")
    assert tolerance_report.trade_offs(with_tolerances(precise, vague)) == [
        "No difference was measured between b and a."
    ]
    assert tolerance_report.trade_offs(with_tolerances(precise, searched(turning_at(600), system="b"))) == [
        "a keeps its leader with longer pauses (1.00 s vs. 500 ms), with no measured downside."
    ]


@pytest.mark.parametrize(
    ("given", "says"),
    [
        ("--faults delay", "Add --tolerance 10m"),
        ("--tolerance 10m --faults kill", "--tolerance needs a fault whose severity"),
        ("--tolerance 10m --faults pause,los", "unknown fault 'los' (did you mean loss?)"),
        ("--tolerance 5s", "from 120 s to"),
        ("--tolerance soon", "expected a duration"),
    ],
)
def test_wrong_input_is_refused_before_anything_is_made(tmp_path: Path, given: str, says: str) -> None:
    assert says in onethrone("failover", "--results", tmp_path / "results", *given.split()).expect(254).stderr
    assert not (tmp_path / "results").exists()
