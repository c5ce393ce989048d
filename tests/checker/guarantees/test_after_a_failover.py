"""After a failover, the application must find the new primary, and the old one must start again."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.conclusion import conclusion
from onethrone.harness.report.explanation import explanation_of
from onethrone.harness.report.outputs.page import write_report
from tests.checker.history_builder import partition
from tests.checker.primary_builder import DEADLINES, PrimaryHistoryBuilder, behind_proxy

NEVER = 999


def outcome(verdict: Verdict) -> object:
    return [violation.code for violation in verdict.violations] or verdict.valid


@pytest.mark.parametrize("via", ["lb:5000", "Sentinel"])
@pytest.mark.parametrize(
    ("back_at", "expected"), [(70, True), (78, "unknown"), (90, ["did-not-reconnect"]), (NEVER, ["did-not-reconnect"])]
)
def test_the_application_has_a_minute_to_find_the_primary(
    via: str, back_at: int, expected: object, tmp_path: Path
) -> None:
    assert outcome(behind_proxy(back_at, via=via).finish(200).check(tmp_path)) == expected


@pytest.mark.parametrize(
    ("fails_at", "back_at", "code"),
    [(10, 78, "slow-reconnect"), (10, NEVER, "did-not-reconnect"), (0, NEVER, "did-not-reconnect")],
)
def test_an_outage_behind_an_inferred_proxy_is_a_warning_that_names_the_setting(
    fails_at: int, back_at: int, code: str, tmp_path: Path
) -> None:
    builder = behind_proxy(back_at, fails_at=fails_at, inferred={"via": 'proxy = "lb:5000"'}).finish(200)
    verdict = builder.check(tmp_path)
    assert "Requests to lb:5000 keep failing" in str(explanation_of(builder.ops, verdict))
    assert (verdict.outcome, [warning.code for warning in verdict.warnings]) == ("warnings", [code])
    assert 'add proxy = "lb:5000" to [settings]' in verdict.warnings[0].advice


def test_an_application_that_did_not_reconnect_is_told_once_with_its_error(tmp_path: Path) -> None:
    builder = behind_proxy(NEVER).finish(200)
    verdict = builder.check(tmp_path)
    assert verdict.headline.count("could not write") == 1
    assert "clients got 'read-only'" in verdict.violations[0].message
    assert 'keep failing with "read-only"' in str(explanation_of(builder.ops, verdict))
    assert "could not write" in write_report(tmp_path, verdict, tmp_path / "report.html", "").read_text()


def test_an_application_that_never_worked_blames_nobody(tmp_path: Path) -> None:
    verdict = behind_proxy(NEVER, fails_at=0).finish(200).check(tmp_path)
    assert outcome(verdict) == "unknown"
    assert "no-application-writes" in [reason.code for reason in verdict.inconclusive]


@pytest.mark.parametrize(
    ("via", "effects", "until", "expected"),
    [
        ("lb:5000", [{"down": ["lb"]}], 170, True),
        ("lb:5000", [{"down": ["lb"]}], 30, "unknown"),
        ("lb:5000", partition("lb", "n2"), 170, True),
        ("lb:5000", partition("lb", "n2"), 30, ["did-not-reconnect"]),
        ("lb:5000", [{"down": ["d1"]}], 170, ["did-not-reconnect"]),
        ("Sentinel", [{"down": ["d1"]}], 170, True),
    ],
)
def test_a_fault_on_the_route_explains_its_own_time(
    via: str, effects: Any, until: int, expected: object, tmp_path: Path
) -> None:
    builder = behind_proxy(190, via=via)
    builder.hit(effects, 25, until)
    assert outcome(builder.finish(200).check(tmp_path)) == expected


def test_an_application_that_stopped_trying_blames_nobody(tmp_path: Path) -> None:
    builder = behind_proxy(NEVER)
    builder.entries = [entry for entry in builder.entries if not (entry[2].via and 40 < entry[0] < 180)]
    assert outcome(builder.finish(200).check(tmp_path)) == "unknown"


def never_up(errors: range, boot_s: int = 15, **replication: Any) -> PrimaryHistoryBuilder:
    """n1 is killed, and restarted at 20 s.  It reports no state again, but an error at each of these seconds."""
    builder = PrimaryHistoryBuilder(2, {"bounds": DEADLINES | {"boot_s": boot_s}}, agent="patroni", **replication)
    builder.hit([{"down": ["n1"]}], 10, 20)
    builder.stopped("n1", 10.01)
    builder.promote("n2", 14)
    builder.started("n1", 20.01)
    for second in errors:
        error = {"signature": "Failed to rewind", "line": "ERROR: Failed to rewind from n2"}
        builder.add("n1", "info", "complaint", error, at=second)
    return builder


def test_a_server_whose_agent_repeats_an_error_cannot_start(tmp_path: Path) -> None:
    builder = never_up(range(22, 60, 2)).finish()
    verdict = builder.check(tmp_path)
    assert outcome(verdict) == ["cannot-start"]
    assert "'Failed to rewind' (19 times)" in verdict.violations[0].message
    assert "Failed to rewind from n2" in str(explanation_of(builder.ops, verdict))


@pytest.mark.parametrize(
    ("errors", "settings", "expected"),
    [
        (range(0), {}, "unknown"),
        (range(22, 40, 2), {}, "unknown"),
        (range(22, 60, 2), {"boot_s": 50}, "unknown"),
        (range(22, 60, 2), {"rewinds": False, "synchronous": True}, True),
    ],
    ids=["it is slow", "it got past the error", "it still has time", "it may not be rewound"],
)
def test_a_server_that_may_yet_start_or_need_not_is_not_blamed(
    errors: range, settings: dict[str, Any], expected: object, tmp_path: Path
) -> None:
    assert outcome(never_up(errors, **settings).finish().check(tmp_path)) == expected


@pytest.mark.parametrize(("healed_at", "expected"), [(30, ["cannot-start"]), (58, "unknown")])
def test_only_errors_after_the_last_fault_count(healed_at: int, expected: object, tmp_path: Path) -> None:
    builder = never_up(range(22, 62))
    builder.hit(partition("n1", "n2"), 21, healed_at)
    assert outcome(builder.finish().check(tmp_path)) == expected


@pytest.mark.parametrize(("streams_s", "expected"), [(0.5, ["not-following"]), (3, [])])
def test_a_replica_that_streams_for_an_instant_has_not_rejoined(
    streams_s: float, expected: list[str], tmp_path: Path
) -> None:
    builder = never_up(range(22, 60, 2))
    builder.writes("n2", 1, 15, 62)
    for second in range(21, 60, 5):
        builder.streams("n1", "n2", second)
        builder.idles("n1", second + streams_s)
    verdict = builder.finish().check(tmp_path)
    assert [violation.code for violation in verdict.violations] == expected
    for violation in verdict.violations:
        assert "n1 did not follow the leader for" in verdict.headline
        assert "n1 kept logging 'Failed to rewind'" in violation.message


def test_a_server_that_answers_clients_has_started(tmp_path: Path) -> None:
    builder = never_up(range(22, 60, 2))
    builder.read(1, "n1", 50)
    assert not builder.finish().check(tmp_path).violations


def test_failed_starts_on_a_busy_machine_are_inconclusive(tmp_path: Path) -> None:
    builder = never_up(range(22, 60, 2))
    builder.wait_for_cpu("n1", 20, 60)
    assert outcome(builder.finish().check(tmp_path)) == "unknown"


@pytest.mark.parametrize(
    ("errors", "boot_s", "is_mentioned"),
    [(range(0), 15, True), (range(0), 50, False), (range(22, 60, 2), 15, False)],
    ids=["it is overdue", "it still has time", "it has its own violation"],
)
def test_another_failure_does_not_hide_a_server_that_did_not_start(
    errors: range, boot_s: int, is_mentioned: bool, tmp_path: Path
) -> None:
    verdict = never_up(errors, boot_s, ineligible=["n2"]).finish().check(tmp_path)
    assert verdict.valid is False
    assert ("n1 ran for" in conclusion(tmp_path, verdict, with_explanation=False)) == is_mentioned
