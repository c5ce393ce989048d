"""Zones, years, and the offsets between clocks."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.plugins.incidents.importer.dates import Calendar
from tests.plugins.incidents.importer.logs import Import, etcd, import_texts, zookeeper

SECOND_NS = 10**9
SHIFTS_S = [0.3, -0.3, 5, -5, 8 * 3600, -8 * 3600, 1234]


def assert_corrected(result: Import, host: str, ahead_s: float, within_s: float) -> None:
    clock = result.imported.clocks[host]
    assert clock.is_bounded
    assert (clock.min_ns or 0) <= round(ahead_s * SECOND_NS) <= (clock.max_ns or 0)
    errors = [op.time_error or 0 for op in result.ops if op.process == host]
    assert abs(clock.offset_ns - ahead_s * SECOND_NS) <= min(errors) <= max(errors) < within_s * SECOND_NS


@pytest.mark.slow
@pytest.mark.parametrize("ahead_s", SHIFTS_S)
def test_epochs_bound_a_clock_from_both_sides(ahead_s: float, tmp_path: Path) -> None:
    texts = {
        "a": etcd("a", "0 starts 1; 1 leads 2; 3.01 follows b 3; 5.01 follows c 4"),
        "b": etcd("b", "0 starts 1; 1.01 follows a 2; 3 leads 3; 5.01 follows c 4", ahead_s),
        "c": etcd("c", "0 starts 1; 1.01 follows a 2; 3.01 follows b 3; 5 leads 4"),
    }
    result = import_texts(tmp_path, texts)
    assert result.leaders == [("a", 2), ("b", 3), ("c", 4)]
    assert result.wall_time(0).startswith(("2031-03-04 10:00:00", "2031-03-04 09:59:59.9"))
    assert_corrected(result, "b", ahead_s, within_s=0.05)


@pytest.mark.slow
@pytest.mark.parametrize("ahead_s", SHIFTS_S)
def test_followers_without_epochs_are_matched_with_elections(ahead_s: float, tmp_path: Path) -> None:
    texts = {
        "a": zookeeper(1, "0 starts; 1 leads 1 2 3; 17 leads 2 2 3; 90 leads 3 2 3"),
        "b": zookeeper(2, "0 starts; 1 follows 1; 17 follows 1; 90 follows 1", ahead_s),
        "c": zookeeper(3, "0 starts; 1 follows 1; 17 follows 1; 90 follows 1"),
    }
    assert_corrected(import_texts(tmp_path, texts), "server-2", ahead_s, within_s=0.05)


def test_a_bound_allows_for_the_resolution_of_the_timestamps(tmp_path: Path) -> None:
    texts = {"a": zookeeper(1, "0 starts; 1 leads 1 2"), "b": zookeeper(2, "0 starts; 1 follows 1")}
    bounds = {(clock.min_ns, clock.max_ns) for clock in import_texts(tmp_path, texts).imported.clocks.values()}
    assert bounds == {(0, 0), (-1_000_000, 1_000_000)}


def test_a_follower_that_joins_late_in_a_reign_moves_no_clock(tmp_path: Path) -> None:
    mid_reign = zookeeper(1, "1 leads 1; 500 follows 3; 510 leads 3").partition("\n")[2]
    texts = {"a": mid_reign, "b": zookeeper(2, "490 follows 1")}
    assert [clock.offset_ns for clock in import_texts(tmp_path, texts).imported.clocks.values()] == [0, 0]


@pytest.mark.parametrize(("epoch_after", "apart_s"), [(1, 0), (3, 30)])
def test_a_follower_did_not_join_an_epoch_above_its_next_one(epoch_after: int, apart_s: int, tmp_path: Path) -> None:
    looks = "".join(zookeeper(2, "15 follows 2").splitlines(keepends=True)[:2])
    follower = zookeeper(2, "0 starts; 1 follows 1") + looks.replace("Epoch:0x0", f"Epoch:0x{epoch_after}")
    clocks = import_texts(tmp_path, {"a": zookeeper(1, "20 starts; 31 leads 3 2"), "b": follower}).imported.clocks
    assert round((clocks["server-1"].offset_ns - clocks["server-2"].offset_ns) / SECOND_NS) == apart_s


@pytest.mark.parametrize(("epoch_before", "apart_s"), [(4, 0), (2, 30)])
def test_a_follower_did_not_join_an_epoch_below_its_own(epoch_before: int, apart_s: int, tmp_path: Path) -> None:
    looks = "".join(zookeeper(2, "1 follows 2").splitlines(keepends=True)[:2])
    follower = looks.replace("Epoch:0x0", f"Epoch:0x{epoch_before}") + zookeeper(2, "1 follows 1").partition("\n")[2]
    clocks = import_texts(tmp_path, {"a": zookeeper(1, "20 starts; 31 leads 3 2"), "b": follower}).imported.clocks
    assert round((clocks["server-1"].offset_ns - clocks["server-2"].offset_ns) / SECOND_NS) == apart_s


def test_a_vote_that_was_needed_bounds_a_follower_from_below(tmp_path: Path) -> None:
    texts = {
        "a": etcd("a", "0 starts 1; 9 leads 2"),
        "b": etcd("b", "0 starts 1; 8.99 votes a 2; 9.01 follows a 2"),
        "c": etcd("c", "0 starts 1"),
    }
    clocks = import_texts(tmp_path, texts).imported.clocks
    assert (clocks["a"].is_bounded, clocks["b"].is_bounded, clocks["c"].is_bounded) == (True, True, False)
    texts["c"] = etcd("c", "0 starts 1; 8.99 votes a 2")
    assert not all(
        clock.is_bounded for host, clock in import_texts(tmp_path, texts).imported.clocks.items() if host < "c"
    )


@pytest.mark.parametrize(
    ("follower", "apart_s"),
    [
        ("0 follows c 1; 41 follows a 2", 0),
        ("0 follows c 1; 28801.01 follows a 2", 28800),
        ("28801 starts 1; 28801.01 follows a 2", 28800),
        ("0 follows c 1; 6 follows a 2; 105 follows a 3", 5),
        ("0 follows c 1; 6 follows a 2; 104 starts 2; 105 follows a 3", 0),
    ],
)
def test_a_late_follower_moves_only_by_a_zone_or_if_it_is_always_late(
    follower: str, apart_s: int, tmp_path: Path
) -> None:
    texts = {"a": etcd("a", "0 starts 1; 1 leads 2; 100 leads 3"), "b": etcd("b", follower)}
    clocks = import_texts(tmp_path, texts).imported.clocks
    assert clocks["b"].offset_ns - clocks["a"].offset_ns == apart_s * SECOND_NS
    assert not (clocks["a"].is_bounded and clocks["b"].is_bounded)


def test_a_clock_that_no_offset_fits_is_called_contradictory(tmp_path: Path) -> None:
    texts = {
        "a": etcd("a", "0 starts 1; 1 leads 2; 20.01 follows b 3; 40 leads 4; 60.01 follows b 5"),
        "b": etcd("b", "0 starts 1; 1.01 follows a 2; 20 leads 3; 40.01 follows a 4; 67 leads 5"),
    }
    result = import_texts(tmp_path, texts)
    (host,) = (host for host, clock in result.imported.clocks.items() if clock.contradictory)
    assert all((op.time_error or 0) > 6 * SECOND_NS for op in result.ops if op.process == host)


def test_a_clock_that_steps_back_gets_a_new_offset(tmp_path: Path) -> None:
    texts = {
        "a": etcd("a", "0 starts 1; 1 leads 2; 500.01 follows b 3; 600 leads 4; 700.01 follows b 5"),
        "b": etcd("b", "0 starts 1; 1.01 follows a 2; 500 leads 3; 300.01 follows a 4; 400 leads 5"),
    }
    result = import_texts(tmp_path, texts)
    assert result.leaders == [("a", 2), ("b", 3), ("a", 4), ("b", 5)]
    assert result.imported.clocks["b"].steps == 1
    assert abs(result.ops[-1].time - 700 * SECOND_NS) < SECOND_NS


def test_clocks_that_all_step_back_keep_the_order_and_are_pointed_out(tmp_path: Path) -> None:
    texts = {
        "a": zookeeper(1, "0 starts; 1 leads 1 2; 9000 follows 2; 6000 leads 3 2; 6100 follows 2; 6200 leads 5 2"),
        "b": zookeeper(
            2, "0 starts; 1 follows 1; 8999 leads 2 1; 9000 follows 3; 6000 follows 1; 6100 leads 4 1; 6200 follows 1"
        ),
    }
    result = import_texts(tmp_path, texts)
    assert [epoch for _, epoch in result.leaders] == [1, 2, 3, 4, 5]
    assert "jump back from 2031-03-04 12:30:00 to 2031-03-04 11:40:00" in " ".join(result.imported.assumptions)


@pytest.mark.parametrize(("ahead_s", "is_said"), [(60, False), (8 * 3600, True)])
def test_a_log_that_is_far_from_the_others_is_pointed_out(ahead_s: int, is_said: bool, tmp_path: Path) -> None:
    result = import_texts(tmp_path, {"a": etcd("a", "0 leads 2"), "b": etcd("b", "0 leads 3", ahead_s)})
    assert ("different time zone" in " ".join(result.imported.assumptions)) is is_said


def journal(*times: str) -> str:
    lines = (f"{time} host-a etcd[7]: {'a' * 16} became leader at term {term}\n" for term, time in enumerate(times, 2))
    return "".join(lines)


def times_of(result: Import) -> list[str]:
    return [result.wall_time(op.time)[:16] for op in result.ops if op.f == "state"]


def test_a_log_without_years_runs_across_new_year(tmp_path: Path) -> None:
    result = import_texts(tmp_path, {"a": journal("Dec 31 23:59:00", "Jan 01 00:01:00")}, year=2030)
    assert times_of(result) == ["2030-12-31 23:59", "2031-01-01 00:01"]
    assert result.imported.files[0].year == "given"


def test_a_log_without_years_takes_that_of_another_log(tmp_path: Path) -> None:
    result = import_texts(tmp_path, {"a": journal("Mar 04 10:05:00"), "b": etcd("b", "0 leads 1")})
    assert {time[:10] for time in times_of(result)} == {"2031-03-04"}


def test_the_hour_that_summer_time_repeats_stays_in_order(tmp_path: Path) -> None:
    result = import_texts(
        tmp_path,
        {"a": journal(*(f"Oct 26 02:{minute}:00" for minute in (40, 50, 10, 20, 55)))},
        year=2031,
        zone="Europe/Berlin",
    )
    assert [time[11:] for time in times_of(result)] == ["00:40", "00:50", "01:10", "01:20", "01:55"]
    assert (result.imported.zone, result.imported.assumptions) == ("Europe/Berlin", [])


def test_a_zone_does_not_move_times_that_state_theirs(tmp_path: Path) -> None:
    assert times_of(import_texts(tmp_path, {"a": etcd("a", "0 leads 2")}, zone="+9"))[0] == "2031-03-04 10:00"


@pytest.mark.parametrize(
    ("zone", "year"), [("Mars/Olympus", None), ("+25", None), ("../x", None), ("", None), (None, 31)]
)
def test_a_wrong_zone_or_year_is_refused(zone: str | None, year: int | None) -> None:
    with pytest.raises(UsageError, match=r"^--(zone|year): "):
        Calendar(zone, year)


@pytest.mark.parametrize(("since", "until"), [("2031-03-04 10:05", "2031-03-04T10:15Z"), ("10:05", "10:15:00")])
def test_a_window_opens_with_the_state_at_its_start(since: str, until: str, tmp_path: Path) -> None:
    log = etcd("a", "0 leads 1; 60 leads 2; 600 follows b 3; 1200 leads 4")
    result = import_texts(tmp_path, {"a": log}, since=since, until=until)
    assert (result.leaders, result.ops[1].time, result.ops[-1].time) == ([("a" * 16, 2)], 0, 600 * SECOND_NS)
    kept = next(result.folder.glob("*/server.log")).read_text()
    assert ("term 1" in kept, "term 3" in kept, "term 4" in kept) == (False, True, False)


def test_a_window_without_lines_says_what_the_logs_cover(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="from 2031-03-04 10:00:00 to 2031-03-04 10:01:00"):
        import_texts(tmp_path, {"a": etcd("a", "0 leads 1; 60 leads 2")}, since="2032-01-01")
