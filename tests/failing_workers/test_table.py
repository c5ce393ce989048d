"""The comparison of a campaign can fail: what ended otherwise than the table says is named."""

from __future__ import annotations

import pytest

from tests.failing_workers.table import MODES, PASSED, FailureMode, ObservedRun, Outage, deviations

BROKEN = Outage(at=100.0, by=101.0, repaired_at=200.0)
BY_NAME = {mode.name: mode for mode in MODES}


def run(number: int, started: float, ended: float, code: int, word: str, **about: object) -> ObservedRun:
    return ObservedRun(f"h{number}", "here", False, 1, started, ended, code, word, **about)  # type: ignore[arg-type]


def as_written(mode: FailureMode) -> list[ObservedRun]:
    """Four runs that end as the table says: before, during, broken, repaired."""
    spans = ((10, 40), (90, 120), (130, 140), (210, 240))
    expectation = (PASSED, mode.during, mode.after or PASSED, PASSED)
    reasons = {
        "shut": "refused",
        "firewalled": "x cannot reach firewalled2",
        "wrongkey": "wrongkey2: the host key is",
        "cutoff": "x cannot reach cutoff2",
        "killed": "the process was killed by SIGKILL",
        "stalled": "the run was suspended or paused for 9.1 s",
    }
    why = reasons.get(mode.name, f"{mode.name}2: only 1 MB of disk space is free")
    runs = [
        run(number, started, ended, end.code, end.word, harness=end.harness, why=why)
        for number, ((started, ended), end) in enumerate(zip(spans, expectation, strict=True), 1)
    ]
    return runs[1:3] if mode.at_once else runs[:3] if mode.after and not mode.repairs else runs


def broken_of(mode: FailureMode) -> Outage:
    if mode.breaks is None:
        return Outage()
    return BROKEN if mode.repairs else Outage(at=100.0, by=101.0)


@pytest.mark.parametrize("mode", MODES, ids=lambda mode: mode.name)
def test_runs_that_end_as_written_are_no_deviation_and_each_that_does_not_is_named(mode: FailureMode) -> None:
    runs, broken = as_written(mode), broken_of(mode)
    assert deviations(mode, runs, broken) == []
    for at, one in enumerate(runs):
        for changed in (
            {"code": one.code + 1}, {"word": "failed"},
            {"word": "passed" if one.word == "inconclusive" else "inconclusive"},
            {"harness": not one.harness},
        ):  # fmt: skip
            others = [*runs[:at], ObservedRun(**{**vars(one), **changed}), *runs[at + 1 :]]
            assert any(description.startswith(f"{one.id}:") for description in deviations(mode, others, broken)), (
                changed
            )


def test_a_reason_that_names_something_else_is_a_deviation() -> None:
    mode = BY_NAME["full"]
    runs = as_written(mode)
    runs[2].why = "frozen2: no answer"
    (description,) = deviations(mode, runs, BROKEN)
    assert description.startswith("h3: its reason is 'frozen2: no answer', and not 'full2: ")


def test_a_place_that_never_broke_or_never_ran_again_is_a_deviation() -> None:
    mode = BY_NAME["full"]
    runs = as_written(mode)
    assert "it was not broken: no run was in its fault phase after a good one" in deviations(mode, runs[:1], Outage())
    assert deviations(mode, runs[:2], Outage(at=100.0, by=101.0))[0] == "no run began while it was broken"
    assert deviations(mode, runs[:3], BROKEN) == ["no run began after it was repaired"]
