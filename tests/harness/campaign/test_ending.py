"""The end of a campaign: what becomes of its last runs, and that nothing makes it overrun its time."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from onethrone.checker.history import encode
from onethrone.harness import UsageError
from onethrone.harness.campaign import report_process
from onethrone.harness.campaign.analysis.totals import TIME_UP
from onethrone.harness.campaign.analysis.verdict import decide
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.cli.campaign import _ending_in_time
from onethrone.harness.util.process import signals
from tests.checker.history_builder import HistoryBuilder, good, partition
from tests.checker.shared_histories import isolated_leader
from tests.support.campaign_folders import PLAN_OF_ONE, fake_campaign, finish_run, first_run


@pytest.fixture
def state(tmp_path: Path) -> Iterator[CampaignState]:
    opened = CampaignState(fake_campaign(tmp_path / "nightly"), PLAN_OF_ONE, lambda _: None)
    yield opened
    opened.close()


def text(builder: HistoryBuilder) -> str:
    return b"".join(map(encode, builder.ops)).decode()


def out_of_time(*, fails_over: bool = True, recovers: bool = True, last_kept: int = 3) -> HistoryBuilder:
    """A run that heals a partition of its leader at 4 s, and skips majority recovery."""
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.create(1, at=1.1)
    builder.phase("storm", at=1.5)
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=2.0, end=4.0, hosts=["n3"])
    for host in ("n1", "n2", "n3"):
        builder.state(host, at=2.3)
    if fails_over:
        builder.elect("n2", epoch=2, at=2.6, voters="n1 n2")
        if recovers:
            builder.follow("n3", "n2", 2, at=4.3)
    else:
        builder.elect("n3", epoch=2, at=4.3)
    builder.phase("majority", at=4.001)
    builder.phase("everyone", at=4.002)
    builder.create(2, at=4.6)
    builder.create(3, at=4.7)
    builder.phase("end", at=4.8)
    for host in ("n1", "n2", "n3"):
        builder.read_all(host, [[1, last_kept]], at=4.85)
    builder.end(4.95, stopped_early={"time": 4 * 10**9, "code": "out-of-time"})
    return builder


@pytest.mark.parametrize(
    ("builder", "word"),
    [
        (out_of_time(), "passed"),
        (out_of_time(last_kept=2), "failed"),
        (out_of_time(recovers=False), "inconclusive"),
    ],
    ids=["nothing wrong", "lost write", "no full recovery"],
)
def test_a_run_that_was_out_of_time_counts_by_what_it_did_test(
    state: CampaignState, tmp_path: Path, builder: HistoryBuilder, word: str
) -> None:
    assert finish_run(state, first_run(state), text(builder)).word == word
    assert builder.check(tmp_path).valid is not True


def test_a_run_that_was_out_of_time_before_a_failover_or_in_a_confirmation_does_not_pass(state: CampaignState) -> None:
    assert finish_run(state, first_run(state), text(out_of_time(fails_over=False))).word == "aborted"
    assert finish_run(state, replace(first_run(state), confirms="h00009"), text(out_of_time())).word == "aborted"


def test_the_warnings_of_an_interrupted_run_count(state: CampaignState) -> None:
    finish_run(state, first_run(state), text(good()))
    warned = isolated_leader(steps_down_s=None, unjudged=["stepping-down"])
    warned.end(8.0, complete=False)
    assert finish_run(state, first_run(state), text(warned), "aborted").word == "aborted"
    state.append("over", why=TIME_UP)
    verdict = decide(PLAN_OF_ONE, state.totals)
    assert (verdict.word, {str(warning.rate) for warning in verdict.warnings}) == ("warnings", {"1 of 2 runs"})


def test_failovers_are_counted_without_a_deadline(state: CampaignState) -> None:
    outcome = finish_run(state, first_run(state), text(good(unjudged=["convergence"])))
    assert (outcome.coverage.failovers, outcome.without_failover) == (1, True)


def test_the_final_report_is_given_up_when_the_time_is_up(
    state: CampaignState, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(report_process, "FINAL_REPORT_MIN_S", 0.0)
    report_process.ReportProcess(state).finish(0.0)
    assert not (state.folder / "summary.json").exists()


def test_a_first_boot_that_uses_up_the_whole_campaign_is_interrupted() -> None:
    never = threading.Event()
    with pytest.raises(UsageError, match="were up before"), _ending_in_time(60.0, time.monotonic() - 69.9):
        any(never.wait(slice_s) for slice_s in signals.slices(30))
    with pytest.raises(KeyboardInterrupt), _ending_in_time(60.0, time.monotonic()):
        raise KeyboardInterrupt
