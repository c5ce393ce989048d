"""The guarantee `catch-up`.  Its deadline is 10 s here.  n3 leads, and n1 is the member in question."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.checker.history_builder import HistoryBuilder, partition

PASSED: tuple[str, list[str]] = ("passed", [])
FAILED, INCONCLUSIVE = ("failed", ["not-caught-up"]), ("inconclusive", ["catching-up"])


def recovered(*, served: bool = True, readable: str = "n2 n3", **run: Any) -> HistoryBuilder:
    """The values 1 to 9 are written before full recovery at 10 s.  The final reads begin at 30 s."""
    builder = HistoryBuilder(3, **run)
    builder.elect("n3", epoch=1, at=0.5)
    for value in range(1, 10):
        builder.create(value, at=value, server="n3")
    if served:
        builder.read(1, "n1", at=1.5, found=True)
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=2.1, end=4.1)
    for phase, at in (("storm", 2), ("majority", 5), ("everyone", 10), ("end", 30)):
        builder.phase(phase, at=at)
    for host in readable.split():
        builder.read_all(host, [[1, 9]], at=30.1)
    builder.end(at=70)
    return builder


def ask(
    builder: HistoryBuilder, times: Iterable[int], kind: str = "info", has: Callable[[int], int] | None = None
) -> HistoryBuilder:
    """Final reads of n1 that take half a second.  `has` gives its greatest value at a time."""
    for at in times:
        builder.add(at, "invoke", "read-all", at=at, server="n1")
        builder.add(at, kind, "read-all", has and [[1, has(at)]], at=at + 0.5, server="n1", error="no answer in time")
    return builder


def outcome(builder: HistoryBuilder, folder: Path) -> tuple[str, list[str]]:
    result = next(result for result in builder.check(folder).results if result.name == "catch-up")
    return result.status, [one.code for one in result.violations] + [one.code for one in result.inconclusive]


@pytest.mark.parametrize("kind", ["info", "fail"])
@pytest.mark.parametrize(
    ("times", "expected"), [(range(31, 42), FAILED), (range(31, 41), INCONCLUSIVE), ([31, 40, 50, 60], INCONCLUSIVE)]
)
def test_a_member_is_blamed_if_it_was_asked_in_vain_for_the_whole_deadline(
    kind: str, times: list[int], expected: Any, tmp_path: Path
) -> None:
    assert outcome(ask(recovered(), times, kind), tmp_path) == expected


@pytest.mark.parametrize(("until", "expected"), [(40, PASSED), (45, FAILED)])
def test_it_has_to_catch_up_within_the_deadline(until: int, expected: Any, tmp_path: Path) -> None:
    builder = ask(recovered(), range(31, until))
    builder.read_all("n1", [[1, 9]], at=60)
    assert outcome(builder, tmp_path) == expected


@pytest.mark.parametrize(("host", "status"), [("n1", "inconclusive"), ("n3", "inconclusive"), ("n2", "failed")])
def test_it_may_be_late_if_it_or_its_leader_waits_for_a_cpu(host: str, status: str, tmp_path: Path) -> None:
    builder = ask(recovered(), range(31, 45))
    builder.read_all("n1", [[1, 9]], at=60)
    builder.wait_for_cpu(host, 31, 40)
    assert outcome(builder, tmp_path)[0] == status


@pytest.mark.parametrize(("gains_until", "expected"), [(60, INCONCLUSIVE), (40, FAILED)])
def test_a_member_whose_list_still_grows_is_not_blamed(gains_until: int, expected: Any, tmp_path: Path) -> None:
    builder = ask(recovered(), range(31, 60), has=lambda at: min(at, gains_until) // 8)
    assert outcome(builder, tmp_path) == expected


@pytest.mark.parametrize(("found", "expected"), [(1, FAILED), (5, INCONCLUSIVE), (9, PASSED)])
def test_single_reads_show_how_far_a_member_is(found: int, expected: Any, tmp_path: Path) -> None:
    builder = recovered(readable="n1 n2 n3")
    for at in range(12, 28):
        builder.read(5 if at < 20 else 8, "n1", at=at)
    builder.read(found, "n1", at=20.5, found=True)
    assert outcome(builder, tmp_path) == expected


def test_a_member_that_never_served_reads_need_not(tmp_path: Path) -> None:
    assert outcome(ask(recovered(served=False), range(31, 60)), tmp_path) == PASSED


def test_a_client_that_can_list_nowhere_blames_nobody(tmp_path: Path) -> None:
    assert outcome(ask(recovered(readable=""), range(31, 60)), tmp_path)[0] == "not checked"


@pytest.mark.parametrize(
    ("readable", "kind", "has_led", "expected"),
    [
        ("n3", "fail", False, PASSED),
        ("n2 n3", "fail", True, FAILED),
        ("n3", "info", False, FAILED),
        ("n3", "info", True, PASSED),
    ],
)
def test_followers_need_not_serve_where_only_leaders_do(
    readable: str, kind: str, has_led: bool, expected: Any, tmp_path: Path
) -> None:
    builder = ask(recovered(readable=readable, leader_reads=True), range(31, 60), kind)
    if has_led:
        builder.elect("n1", epoch=2, at=1.6)
        builder.elect("n3", epoch=3, at=1.9)
    assert outcome(builder, tmp_path) == expected


def test_a_follower_that_refuses_single_reads_too_gets_no_allowance(tmp_path: Path) -> None:
    builder = ask(recovered(readable="n3", leader_reads=True), [31], "fail")
    builder.read(9, "n1", at=29, type="fail")
    assert outcome(builder, tmp_path) == INCONCLUSIVE


def test_no_clock_runs_under_a_fault(tmp_path: Path) -> None:
    builder = ask(recovered(), range(31, 60))
    builder.fault("f2", "partition", partition("n1", "n2 n3"), begin=9, end=55)
    assert outcome(builder, tmp_path) == INCONCLUSIVE


@pytest.mark.parametrize(("unchecked", "violated"), [([], ["durability"]), (["durability"], ["catch-up"])])
def test_a_short_list_is_one_finding(unchecked: list[str], violated: list[str], tmp_path: Path) -> None:
    builder = ask(recovered(unjudged=unchecked), range(31, 45), "ok", has=lambda _: 3)
    assert builder.check(tmp_path).violated == violated


@pytest.mark.parametrize(("until", "expected"), [(39, PASSED), (65, INCONCLUSIVE)])
def test_a_member_that_keeps_rejoining_gains_no_time(until: int, expected: object, tmp_path: Path) -> None:
    builder = ask(recovered(), range(31, until))
    builder.read_all("n1", [[1, 9]], at=until)
    for at in range(33, until, 5):
        builder.state("n1", at=at)
        builder.follow("n1", "n3", 1, at=at + 0.1)
    assert outcome(builder, tmp_path) == expected
