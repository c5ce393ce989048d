"""The classes of clients' ops give `availability` to a custom workload.  Its bound is 5.2 s here."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.facts import clients
from onethrone.checker.watch import ConvergenceWatch
from tests.checker.story import Story, cut


def custom(**run: Any) -> Story:
    """n3 leads for 40 s."""
    story = Story(3, **{"workload": "checks.py:Puts", "unjudged": ["durability"], "client_timeout_s": 2} | run)
    story.elect("n3", epoch=1, at=0.5)
    story.fault("f0", "partition", cut("n1", "n2 n3"), begin=1.1, end=1.2)
    for phase, at in (("storm", 1), ("majority", 30), ("everyone", 35), ("end", 40)):
        story.phase(phase, at=at)
    story.end(at=41)
    return story


def send(story: Story, f: str, outcome: str, times: Iterable[float], server: str | None = "n1") -> Story:
    for at in times:
        story.add(7, "invoke", f, {"key": "k"}, at=at, server=server)
        story.add(7, outcome, f, [at], at=at + 0.01, server=server)
    return story


def outage(f: str, outcome: str, server: str | None = "n1", **run: Any) -> Story:
    story = send(custom(**run), f, "ok", [*range(2, 11), *range(20, 40)], server)
    return send(story, f, outcome, range(11, 20), server)


@pytest.mark.parametrize(
    ("name", "outcome", "run", "valid"),
    [
        ("put", "fail", {}, False),
        ("writeKey", "info", {}, False),
        ("settle", "info", {}, True),
        ("get", "info", {}, True),
        ("cas", "fail", {}, True),
        ("cas", "info", {}, False),
        ("put_if_absent", "fail", {"writes": ["put_if_absent"]}, True),
        ("insert", "fail", {}, True),
        ("insert", "fail", {"writes": ["insert"]}, False),
        ("put", "fail", {"writes": []}, True),
        ("put", "fail", {"workload": ""}, True),
        ("put", "fail", {"leader_reads": True}, True),
    ],
)
def test_only_ops_that_had_to_succeed_convict(
    name: str, outcome: str, run: dict[str, Any], valid: bool, tmp_path: Path
) -> None:
    verdict = outage(f"own:{name}", outcome, **run).check(tmp_path)
    assert (verdict.valid, verdict.broken) == (valid, [] if valid else ["availability"])
    assert valid or verdict.longest.without_write_s == 9.01


def test_a_new_workload_of_ours_only_declares_its_classes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    story = outage("increment", "fail", workload="")
    assert story.check(tmp_path).counts["unknown_f"] == {"increment": 76}
    monkeypatch.setitem(clients.BUILT_IN, "increment", "write")
    verdict = story.check(tmp_path)
    assert (verdict.broken, verdict.counts["unknown_f"]) == (["availability"], {})


@pytest.mark.parametrize("is_cut", [False, True])
def test_a_write_without_a_server_counts_only_if_all_servers_must_serve(is_cut: bool, tmp_path: Path) -> None:
    story = outage("own:put", "fail", server=None)
    if is_cut:
        story.fault("f1", "partition", cut("n1", "n2 n3"), begin=10, end=20)
    assert story.check(tmp_path).valid is is_cut


@pytest.mark.parametrize(("failures", "valid"), [([], True), ([12], True), ([39], True), ([12, 18], "unknown")])
def test_a_slow_workload_is_in_doubt_only_if_it_fails_repeatedly(
    failures: list[float], valid: Any, tmp_path: Path
) -> None:
    story = send(send(custom(), "own:put", "ok", [2, 25]), "own:put", "info", failures)
    assert story.check(tmp_path).valid == valid


@pytest.mark.parametrize(("name", "valid"), [("put", False), ("get", True)])
def test_failed_connections_are_tries_of_a_workload_that_writes(name: str, valid: bool, tmp_path: Path) -> None:
    story = send(send(custom(), f"own:{name}", "ok", [2]), "connect", "fail", range(3, 40))
    assert story.check(tmp_path).valid is valid


def test_the_reason_names_the_ops_that_are_no_known_writes(tmp_path: Path) -> None:
    results = outage("own:transfer", "fail").check(tmp_path).results
    result = next(result for result in results if result.name == "availability")
    assert result.status == "not judged"
    assert "transfer" in result.reasons[0]


@pytest.mark.parametrize(
    ("name", "outcome", "ends"), [("put", "fail", False), ("put", "ok", True), ("cas", "fail", True)]
)
def test_a_recovery_waits_for_a_custom_write(name: str, outcome: str, ends: bool) -> None:
    story = send(send(custom(), f"own:{name}", "ok", [34]), f"own:{name}", outcome, [35.5])
    watch = ConvergenceWatch(detect_s=0.5)
    watch.feed(op for op in story.ops if op.time < 38e9)
    assert bool(watch.outcome(38 * 10**9)) is ends
