"""The parts of a campaign by themselves: what is covered, when failures are the same, the journal, deadlines."""

from __future__ import annotations

import gzip
import os
import re
import signal
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.checker.verdict import check
from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.campaign.analysis import results, totals
from onethrone.harness.campaign.analysis.totals import Totals, read_totals
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.jobs import coverage, host_run, outcome
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.coverage import Coverage, Histogram
from onethrone.harness.campaign.journal import CampaignJournal, Job
from onethrone.harness.campaign.planning.plan import CampaignPlan, HostsSection, Target
from onethrone.harness.campaign.planning.time_limits import SessionClock
from onethrone.harness.runs.series.child import ChildProcess
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.printing import printable
from tests.checker.history_builder import HistoryBuilder
from tests.support.campaign_folders import fake_campaign, make_job
from tests.support.campaigns import until
from tests.support.paths import HISTORIES

# ---- coverage --------------------------------------------------------------------------------------------------------


def read(builder: HistoryBuilder, tmp_path: Path) -> Coverage:
    return coverage.read_history(builder.write(tmp_path / "history.jsonl"))


def hit(
    builder: HistoryBuilder, fault_type: str, target: str, *, at: float, until: float, effects: list[Any], **value: Any
) -> None:
    """A fault as the nemesis tells it: aimed by a word, and verified."""
    messages = {"fault": f"f{at:g}", "hosts": [target], "targets": [target], "effects": effects, **value}
    for type_, step, when in (("invoke", "start", at), ("ok", "start", at + 0.01), ("invoke", "stop", until)):
        evidence = {"evidence": {target: {"seen": True}}} if type_ == "ok" else {}
        builder.add("nemesis", type_, fault_type, messages | {"step": step} | evidence, at=when)
    builder.add("nemesis", "ok", fault_type, messages | {"step": "stop", "effects": []}, at=until + 0.01)


@pytest.fixture
def killed() -> HistoryBuilder:
    """n3 leads, is killed, and n2 is established 0.79 s after."""
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    hit(builder, "kill", "n3", at=2.0, until=5.0, effects=[{"down": ["n3"]}], reason="leader")
    builder.stopped("n3", at=2.005)
    builder.state("n1", at=2.2)
    builder.state("n2", at=2.2)
    builder.elect("n2", epoch=2, at=2.75, voters="n1 n2")
    return builder


def test_a_fault_is_counted_by_its_word(killed: HistoryBuilder, tmp_path: Path) -> None:
    result = read(killed, tmp_path)
    assert result.faults == {"kill": {"leader": 1}}
    assert result.epochs == 2


def test_the_time_without_a_leader_is_put_down_to_the_fault_that_began_it(
    killed: HistoryBuilder, tmp_path: Path
) -> None:
    result = read(killed, tmp_path)
    assert result.elections["kill"].count == 1
    # From the kill's verification to the moment that n1 follows n2 in broadcast.
    assert result.elections["kill"].max_ms == pytest.approx(790, abs=40)
    assert result.slowest[0].after == "kill"


def test_what_was_not_verified_covers_nothing(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    messages = {"fault": "f1", "step": "start", "hosts": ["n1"], "effects": [{"paused": ["n1"]}]}
    builder.add("nemesis", "invoke", "pause", messages, at=1.0)
    builder.add("nemesis", "fail", "pause", messages, at=1.1)
    result = read(builder, tmp_path)
    assert result.faults == {}
    assert result.refused == {"pause": 1}


def test_a_word_that_fitted_nobody_is_counted_apart(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    reason = "leader (no leader: picked a random server)"
    hit(builder, "pause", "n1", at=1.0, until=2.0, effects=[{"paused": ["n1"]}], reason=reason)
    assert read(builder, tmp_path).faults == {"pause": {"a substitute": 1}}


@given(st.lists(st.floats(1, 1e6), min_size=1, max_size=60), st.floats(0.01, 1))
def test_a_quantile_of_the_histogram_is_near_the_true_one_and_histograms_add_up(ms: list[float], share: float) -> None:
    whole, one, other = Histogram(), Histogram(), Histogram()
    for n, length in enumerate(ms):
        whole.record(length)
        (one if n % 2 else other).record(length)
    one.add(other)
    assert one.bins == whole.bins
    assert one.count == whole.count == len(ms)
    true = sorted(ms)[max(0, -int(-share * len(ms) // 1) - 1)]
    assert true / 1.13 <= whole.quantile(share) <= true * 1.13


# ---- signatures ------------------------------------------------------------------------------------------------------


def test_failures_are_the_same_if_their_codes_are_whatever_their_words() -> None:
    def key(history: str, target: Target) -> outcome.Signature:
        verdict = check(HISTORIES / f"{history}.jsonl")
        assert verdict.violations
        return outcomes.failure_of(verdict, target, "", 1).signature

    plain = Target()
    assert key("bad-two-leaders-in-one-epoch", plain) == outcome.Signature("unique-leader", "two-leaders", "onethrone")
    others = [Target(system="etcd"), Target(expect="violation")]
    assert len({key("bad-acknowledged-value-lost", target) for target in (plain, *others)}) == 3


@pytest.mark.parametrize(("applications", "failures"), [(("shop", "shop"), 1), (("shop", "billing"), 2)])
def test_the_failures_of_different_applications_are_different_failures(
    applications: tuple[str, str], failures: int, tmp_path: Path
) -> None:
    verdict, runs = check(HISTORIES / "bad-acknowledged-value-lost.jsonl"), []
    for name in applications:
        verdict.violations[0].service = name
        runs.append(outcomes.failure_of(verdict, Target(), "", 1))
    assert len(results.read(fake_campaign(tmp_path / "nightly", *runs)).verdict.failures) == failures


# ---- the journal -----------------------------------------------------------------------------------------------------


def write_run(state: CampaignJournal, job: Job) -> None:
    state.write("plan", job=msgspec.to_builtins(job))
    state.write("begin", id=job.id, pid=1)
    state.write("end", id=job.id, code=0, why="")
    state.write("count", id=job.id, outcome={"verdict": "passed"})


def test_a_journal_cut_at_any_byte_is_read_up_to_its_last_whole_line_and_continues(tmp_path: Path) -> None:
    state = CampaignJournal(tmp_path)
    for number in range(3):
        write_run(state, make_job(number))
    state.close()
    whole = (tmp_path / journal.FILE).read_bytes()
    for at in range(len(whole) - 400, len(whole) + 1, 7):
        (tmp_path / journal.FILE).write_bytes(whole[:at])
        lines = whole[:at].count(b"\n")
        assert len(list(journal.read(tmp_path))) == lines
        read_totals(tmp_path)
        again = CampaignJournal(tmp_path)
        again.write("over", why="x")
        again.close()
        assert [entry["what"] for entry in journal.read(tmp_path)][-1] == "over"
        assert len(list(journal.read(tmp_path))) == lines + 1


def test_a_run_that_is_counted_twice_is_an_error_that_names_the_line(tmp_path: Path) -> None:
    state = CampaignJournal(tmp_path)
    write_run(state, make_job(1))
    state.write("count", id="h00001", outcome={"verdict": "passed"})
    with pytest.raises(UsageError, match=r"campaign\.jsonl:5"):
        read_totals(tmp_path)


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ('{"at":4,"what":"count","id":"h00009","outcome":{}}', "h00009 was never planned"),
        ('{"at":4,"what":"end","id":"h00009","code":0,"why":""}', "h00009 was never planned"),
        ('{"at":4,"what":"thin","id":"h00009","bytes":1}', "it removes run h00009"),
        ('{"at":4,"what":"end","id":"h00001","why":""}', "'code' is missing"),
        ('{"at":4,"what":"count","id":"h00001","outcome":{"verdict":"many"}}', "one of its fields has the wrong type"),
        ('{"at":4,"what":"begin","id":["h00001"]}', "one of its fields has the wrong type"),
        ('{"at":"x","what":"over","why":""}', "one of its fields has the wrong type"),
        ("garbage", "not a JSON object"),
        ("[1]", "not a JSON object"),
        ("\xff", "not a JSON object"),
    ],
)
def test_a_damaged_journal_is_refused_clearly_with_the_line_and_what_to_do(
    tmp_path: Path, line: str, reason: str
) -> None:
    state = CampaignJournal(tmp_path)
    state.write("session", pid=1, length_s=1.0, fault_types={})
    state.write("plan", job=msgspec.to_builtins(make_job(1)))
    state.write("begin", id="h00001", pid=1)
    state.close()
    with (tmp_path / journal.FILE).open("ab") as file:
        file.write(line.encode("latin-1") + b"\n")
    with pytest.raises(UsageError) as caught:
        read_totals(tmp_path)
    message = str(caught.value)
    assert message.startswith(f"{tmp_path / journal.FILE}:4: ")
    assert reason in message
    assert "Restore it from a backup, or start a new campaign" in message
    assert not re.search(r"Error|malformed|`", message)


def test_only_the_time_that_controllers_were_at_it_counts() -> None:
    result = Totals()
    for at, what in ((0.0, "session"), (40.0, "alive"), (60.0, "alive"), (5000.0, "session"), (5030.0, "alive")):
        result.feed({"at": at, "what": what, "rss_mb": 40.0, "free_mb": 1})
    assert result.active_s == 90.0


# ---- retention -------------------------------------------------------------------------------------------------------


def test_a_passing_run_is_made_small_and_can_still_be_checked(tmp_path: Path) -> None:
    history = Path("tests/histories/good-run.jsonl").read_bytes()
    (tmp_path / "history.jsonl").write_bytes(history)
    kept = {"plan.toml", "thing.toml", "schedule.json", "results.json", "report.html"}
    for name in (*kept, "controller.log"):
        (tmp_path / name).write_text(name)
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "journal.jsonl").write_text("much")
    host_run.compact(tmp_path)
    assert {path.name for path in tmp_path.iterdir()} == {*kept, "history.jsonl.gz"}
    assert gzip.decompress((tmp_path / "history.jsonl.gz").read_bytes()) == history


# ---- deadlines -------------------------------------------------------------------------------------------------------


def test_a_large_count_reaches_the_terminal_as_it_is() -> None:
    assert printable(totals.quantity(2800, "run")) == "2,800 runs"


@pytest.mark.parametrize("why", ["", "the schedule took longer than 80 s"])
def test_after_a_run_was_killed_its_hosts_have_two_leases_to_put_themselves_right(why: str, tmp_path: Path) -> None:
    """Whoever killed it: the campaign, the kernel for want of memory, or a person."""
    plan = CampaignPlan(hosts=HostsSection(ensembles=("n1,n2,n3",)), heal_after_s=30.0)
    (tmp_path / "campaign.toml").write_text(plan.to_toml())
    controller = Controller(tmp_path, plan, SessionClock(60.0), lambda _: None)
    worker = controller._session.workers[0]
    worker.pending = controller.state.next_run(worker.name)
    worker.started_at = began = controller._session.clock.now()
    try:
        controller._supervisor._on_exit(worker, -signal.SIGKILL, why)
        assert worker.shared.backoff_until > began + 2 * plan.heal_after_s
    finally:
        controller._stop_all_and_wait()
        controller.state.close()


@pytest.mark.parametrize("at_once", [(signal.SIGTERM,), (signal.SIGTERM, signal.SIGHUP)], ids=["one", "two"])
@pytest.mark.needs_plugins  # without `serve`, the child exits at once
def test_signals_that_come_together_end_a_run_in_order_and_a_later_one_kills_it(
    at_once: Sequence[signal.Signals], tmp_path: Path
) -> None:
    """As when a login session ends."""
    plan = CampaignPlan(hosts=HostsSection(ensembles=("n1,n2,n3",)))
    (tmp_path / "campaign.toml").write_text(plan.to_toml())
    controller = Controller(tmp_path, plan, SessionClock(60.0), lambda _: None)
    worker = controller._session.workers[0]
    worker.child = child = ChildProcess(
        ["command", "serve", "--port", "0", "--results", str(tmp_path)], tmp_path, end_s=600
    )
    os.kill(child.pid, signal.SIGSTOP)
    os.waitpid(child.pid, os.WUNTRACED)  # from now on it outlives SIGTERM
    try:
        with signals.noted(controller._signals):
            for number in at_once:
                os.kill(os.getpid(), number)
            controller._handle_signals()
            assert child.poll() is None
            assert child.why == "interrupted"
            os.kill(os.getpid(), signal.SIGTERM)
            controller._handle_signals()
            until(lambda: child.poll() == -signal.SIGKILL, "it is killed")
            worker.child = None
    finally:
        controller._stop_all_and_wait()
        controller.state.close()


@pytest.mark.parametrize(
    ("late_s", "why", "is_killed"), [(15, "", False), (26, "interrupted", False), (36, "interrupted", True)]
)
@pytest.mark.needs_plugins  # without `serve`, the child exits at once
def test_a_run_that_outlasts_the_campaign_is_stopped_and_then_killed(
    late_s: float, why: str, is_killed: bool, tmp_path: Path
) -> None:
    plan = CampaignPlan(hosts=HostsSection(ensembles=("n1,n2,n3",)))
    controller = Controller(tmp_path, plan, SessionClock(600), lambda _: None)
    argv = ["command", "serve", "--port", "0", "--results", str(tmp_path)]
    controller._session.workers[0].pending = controller.state.next_run("n1,n2,n3")
    controller._session.workers[0].child = child = ChildProcess(argv, tmp_path, end_s=600)
    os.kill(child.pid, signal.SIGSTOP)
    os.waitpid(child.pid, os.WUNTRACED)  # from now on it outlives SIGTERM
    try:
        controller._session.time = SessionClock(600, time.monotonic() - 600 - late_s)
        controller._check_clock()
        assert child.why == why
        until(lambda: (child.poll() is not None) == is_killed, "it is killed", 20)
    finally:
        if child.poll() is None:
            child.kill()
        child.wait()
        controller.state.close()
