"""Two winners of the lease, one of which works only once. The lease is 10 s, and a unit of work takes 0.2 s."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict
from tests.checker.lease_builder import LeaseHistoryBuilder


def after_an_outage(*, strict: bool = False) -> LeaseHistoryBuilder:
    """n2 leads until the lock service is paused from 10 to 30 s."""
    builder = LeaseHistoryBuilder(strict=strict)
    builder.works("n2", 1, 15)
    builder.pause("n1", 10, 30)
    builder.restart("n2", 15.1)
    return builder


def wins_once(builder: LeaseHistoryBuilder, host: str, at: float) -> None:
    builder.works(host, at, at, lead=True)
    builder.restart(host, at + 0.002)


def finished(builder: LeaseHistoryBuilder, tmp_path: Path) -> Verdict:
    builder.works("n2", 35, 60, lead=True)
    return builder.finish(60).check(tmp_path)


def warnings(verdict: Verdict) -> list[tuple[str, list[str]]]:
    assert verdict.valid is True
    return [(warning.code, warning.servers) for result in verdict.results for warning in result.warnings]


@pytest.mark.parametrize("strict", [False, True])
def test_two_single_units_within_3_ms_are_a_warning_and_never_a_failure(strict: bool, tmp_path: Path) -> None:
    builder = after_an_outage(strict=strict)
    wins_once(builder, "n3", 31)
    wins_once(builder, "n4", 31.003)
    verdict = finished(builder, tmp_path)
    assert warnings(verdict) == [("simultaneous-win", ["n3", "n4"])]
    assert "n3 and n4 both started working as leader within 3 ms of each other" in verdict.summary


@pytest.mark.parametrize("once_at", [30.997, 31.003])
def test_one_of_the_winners_may_work_on(once_at: float, tmp_path: Path) -> None:
    builder = after_an_outage()
    wins_once(builder, "n3", once_at)
    builder.works("n4", 31, 34)
    builder.kill("n4", 34, 50)
    assert warnings(finished(builder, tmp_path)) == [("simultaneous-win", ["n3", "n4"])]


def test_wins_that_are_a_unit_of_work_apart_are_none(tmp_path: Path) -> None:
    builder = after_an_outage()
    wins_once(builder, "n3", 31)
    wins_once(builder, "n4", 31.2)
    assert not warnings(finished(builder, tmp_path))


def test_a_winner_that_we_stop_may_release_the_lock_at_once(tmp_path: Path) -> None:
    builder = after_an_outage()
    builder.works("n3", 31, 31)
    builder.kill("n3", 30.995, 50)
    builder.works("n4", 31.02, 34)
    builder.kill("n4", 34, 50)
    assert not warnings(finished(builder, tmp_path))


def test_a_program_that_takes_turns_may_have_a_very_short_one(tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder()
    builder.works("n2", 1, 5, lead=True)
    builder.works("n3", 5.1, 9, lead=True)
    builder.pause("n1", 10, 30)
    wins_once(builder, "n4", 31)
    wins_once(builder, "n3", 31.003)
    assert not warnings(finished(builder, tmp_path))


def test_a_single_unit_long_after_the_rival_began_is_named_as_such(tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder()
    builder.works("n2", 1, 60)
    builder.works("n3", 20, 20)
    builder.kill("n3", 19.99, 30)
    verdict = builder.finish(60).check(tmp_path)
    assert (verdict.valid, "n3 printed a single ACT line at 20.0 s" in verdict.summary) == ("unknown", True)


def test_an_old_fault_does_not_hide_that_a_program_takes_turns(tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder()
    builder.pause("n1", 2, 3)
    builder.works("n2", 1, 14, lead=True)
    builder.works("n3", 14.1, 30, lead=True)
    builder.works("n4", 30.1, 30.1, lead=True)
    builder.works("n3", 30.12, 34, lead=True)
    assert not warnings(finished(builder, tmp_path))


def test_a_leader_that_crashes_does_not_take_turns(tmp_path: Path) -> None:
    builder = after_an_outage()
    wins_once(builder, "n3", 31)
    wins_once(builder, "n4", 31.003)
    builder.works("n2", 42, 50, lead=True)
    builder.restart("n2", 50.1)
    builder.works("n3", 55, 70)
    assert warnings(builder.finish(70).check(tmp_path)) == [("simultaneous-win", ["n3", "n4"])]


def test_the_last_unit_of_a_paused_leader_is_no_win(tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder()
    builder.works("n2", 1, 10)
    builder.pause("n2", 10.1, 20.5)
    builder.works("n2", 20.52, 20.52)
    builder.works("n3", 20.55, 60)
    assert not warnings(builder.finish(60).check(tmp_path))
