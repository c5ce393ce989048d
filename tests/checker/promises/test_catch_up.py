"""The promise `catch-up`.  Its bound is 10 s here.  n3 leads, and n1 is the member in question."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.checker.story import Story, cut

VALID: tuple[str, list[str]] = ("valid", [])
INVALID, UNKNOWN = ("invalid", ["not-caught-up"]), ("unknown", ["catching-up"])


def recovered(*, served: bool = True, readable: str = "n2 n3", **run: Any) -> Story:
    """The values 1 to 9 are written before full recovery at 10 s.  The final reads begin at 30 s."""
    story = Story(3, **run)
    story.elect("n3", epoch=1, at=0.5)
    for value in range(1, 10):
        story.create(value, at=value, server="n3")
    if served:
        story.read(1, "n1", at=1.5, found=True)
    story.fault("f1", "partition", cut("n1", "n2 n3"), begin=2.1, end=4.1)
    for phase, at in (("storm", 2), ("majority", 5), ("everyone", 10), ("end", 30)):
        story.phase(phase, at=at)
    for host in readable.split():
        story.read_all(host, [[1, 9]], at=30.1)
    story.end(at=70)
    return story


def ask(story: Story, times: Iterable[int], kind: str = "info", has: Callable[[int], int] | None = None) -> Story:
    """Final reads of n1 that take half a second.  `has` gives its greatest value at a time."""
    for at in times:
        story.add(at, "invoke", "read-all", at=at, server="n1")
        story.add(at, kind, "read-all", has and [[1, has(at)]], at=at + 0.5, server="n1", error="no answer in time")
    return story


def outcome(story: Story, folder: Path) -> tuple[str, list[str]]:
    result = next(result for result in story.check(folder).results if result.name == "catch-up")
    return result.status, [one.code for one in result.violations] + [one.code for one in result.unknown]


@pytest.mark.parametrize("kind", ["info", "fail"])
@pytest.mark.parametrize(
    ("times", "expected"), [(range(31, 42), INVALID), (range(31, 41), UNKNOWN), ([31, 40, 50, 60], UNKNOWN)]
)
def test_a_member_is_convicted_if_it_was_asked_in_vain_for_the_whole_bound(
    kind: str, times: list[int], expected: Any, tmp_path: Path
) -> None:
    assert outcome(ask(recovered(), times, kind), tmp_path) == expected


@pytest.mark.parametrize(("until", "expected"), [(40, VALID), (45, INVALID)])
def test_it_has_to_catch_up_within_the_bound(until: int, expected: Any, tmp_path: Path) -> None:
    story = ask(recovered(), range(31, until))
    story.read_all("n1", [[1, 9]], at=60)
    assert outcome(story, tmp_path) == expected


@pytest.mark.parametrize(("host", "status"), [("n1", "unknown"), ("n3", "unknown"), ("n2", "invalid")])
def test_it_may_be_late_if_it_or_its_leader_waits_for_a_cpu(host: str, status: str, tmp_path: Path) -> None:
    story = ask(recovered(), range(31, 45))
    story.read_all("n1", [[1, 9]], at=60)
    story.wait_for_cpu(host, 31, 40)
    assert outcome(story, tmp_path)[0] == status


@pytest.mark.parametrize(("gains_until", "expected"), [(60, UNKNOWN), (40, INVALID)])
def test_a_member_whose_list_still_grows_is_not_convicted(gains_until: int, expected: Any, tmp_path: Path) -> None:
    story = ask(recovered(), range(31, 60), has=lambda at: min(at, gains_until) // 8)
    assert outcome(story, tmp_path) == expected


@pytest.mark.parametrize(("found", "expected"), [(1, INVALID), (5, UNKNOWN), (9, VALID)])
def test_single_reads_show_how_far_a_member_is(found: int, expected: Any, tmp_path: Path) -> None:
    story = recovered(readable="n1 n2 n3")
    for at in range(12, 28):
        story.read(5 if at < 20 else 8, "n1", at=at)
    story.read(found, "n1", at=20.5, found=True)
    assert outcome(story, tmp_path) == expected


def test_a_member_that_never_served_reads_need_not(tmp_path: Path) -> None:
    assert outcome(ask(recovered(served=False), range(31, 60)), tmp_path) == VALID


def test_a_client_that_can_list_nowhere_convicts_nobody(tmp_path: Path) -> None:
    assert outcome(ask(recovered(readable=""), range(31, 60)), tmp_path)[0] == "not judged"


@pytest.mark.parametrize(
    ("readable", "kind", "has_led", "expected"),
    [
        ("n3", "fail", False, VALID),
        ("n2 n3", "fail", True, INVALID),
        ("n3", "info", False, INVALID),
        ("n3", "info", True, VALID),
    ],
)
def test_followers_need_not_serve_where_only_leaders_do(
    readable: str, kind: str, has_led: bool, expected: Any, tmp_path: Path
) -> None:
    story = ask(recovered(readable=readable, leader_reads=True), range(31, 60), kind)
    if has_led:
        story.elect("n1", epoch=2, at=1.6)
        story.elect("n3", epoch=3, at=1.9)
    assert outcome(story, tmp_path) == expected


def test_a_follower_that_refuses_single_reads_too_is_not_excused(tmp_path: Path) -> None:
    story = ask(recovered(readable="n3", leader_reads=True), [31], "fail")
    story.read(9, "n1", at=29, type="fail")
    assert outcome(story, tmp_path) == UNKNOWN


def test_no_clock_runs_under_a_fault(tmp_path: Path) -> None:
    story = ask(recovered(), range(31, 60))
    story.fault("f2", "partition", cut("n1", "n2 n3"), begin=9, end=55)
    assert outcome(story, tmp_path) == UNKNOWN


@pytest.mark.parametrize(("unjudged", "broken"), [([], ["durability"]), (["durability"], ["catch-up"])])
def test_a_short_list_is_one_finding(unjudged: list[str], broken: list[str], tmp_path: Path) -> None:
    story = ask(recovered(unjudged=unjudged), range(31, 45), "ok", has=lambda _: 3)
    assert story.check(tmp_path).broken == broken


@pytest.mark.parametrize(("until", "expected"), [(39, VALID), (65, UNKNOWN)])
def test_a_member_that_keeps_rejoining_gains_no_time(until: int, expected: object, tmp_path: Path) -> None:
    story = ask(recovered(), range(31, until))
    story.read_all("n1", [[1, 9]], at=until)
    for at in range(33, until, 5):
        story.state("n1", at=at)
        story.follow("n1", "n3", 1, at=at + 0.1)
    assert outcome(story, tmp_path) == expected
