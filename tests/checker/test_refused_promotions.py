"""An outage is a warning only if a setting kept ruling out every eligible replica."""

from __future__ import annotations

import gzip
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.verdict import check
from tests.checker.comparison import compare_file
from tests.checker.history_builder import partition
from tests.checker.primary_builder import PrimaryHistoryBuilder

THROUGHOUT = range(13, 30, 2)


def outage(**options: Any) -> PrimaryHistoryBuilder:
    """Nobody replaces n1 from 10 s to 30 s, and n2 keeps refusing. The deadline is 10 s."""
    builder = PrimaryHistoryBuilder(3, **options)
    builder.kill("n1", 10, 30)
    builder.idles("n2 n3", 10.2)
    builder.promote("n1", 31, "n2", "n3")
    refuse(builder, "n2", THROUGHOUT)
    return builder


def refuse(builder: PrimaryHistoryBuilder, host: str, times: Iterable[float], **fields: Any) -> None:
    for at in times:
        builder.add(host, "info", "promotion-refused", {"setting": "max_lag", "line": "too far behind"} | fields, at=at)


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("times", "options", "outcome"),
    [
        pytest.param(THROUGHOUT, {}, "warnings", id="both replicas refuse"),
        pytest.param([], {}, "failed", id="only one refuses"),
        pytest.param([], {"ineligible": ["n3"]}, "warnings", id="the only eligible one refuses"),
        pytest.param([], {"ineligible": ["n2", "n3"]}, "failed", id="no failover is ever possible"),
        pytest.param([], {"synchronous": True}, "inconclusive", id="the standby is unknown"),
        pytest.param(range(13, 24), {}, "failed", id="one stops refusing"),
        pytest.param(range(23, 30), {}, "failed", id="one refuses only after the deadline"),
        pytest.param([13, 19, 29], {}, "failed", id="one is silent in between"),
        pytest.param(THROUGHOUT, {"run": {"warning_policy": {"fail_on": ["no-leader"]}}}, "failed", id="--fail-on"),
    ],
)
def test_the_verdict_when(times: Iterable[int], options: dict[str, Any], outcome: str, tmp_path: Path) -> None:
    builder = outage(**options)
    refuse(builder, "n3", times)
    assert builder.finish().check(tmp_path).outcome == outcome
    if outcome != "inconclusive":
        assert compare_file(builder.write(tmp_path / "compared.jsonl"))[1] == []


def test_an_uncertainty_does_not_hide_that_the_refusals_stopped(tmp_path: Path) -> None:
    builder = outage()
    refuse(builder, "n3", range(13, 24))
    builder.add("nemesis", "invoke", "pause", {"fault": "x", "step": "start", "effects": [{"paused": ["n3"]}]}, at=24)
    for step in ("invoke", "ok"):
        builder.add("nemesis", step, "pause", {"fault": "x", "step": "stop", "verified": True}, at=30)
    verdict = builder.finish().check(tmp_path)
    assert verdict.outcome == "inconclusive"
    assert "explains only the part" in " ".join(verdict.reasons)


@pytest.mark.parametrize("is_due", [True, False])
def test_one_warning_names_the_setting_the_line_and_the_whole_outage(is_due: bool, tmp_path: Path) -> None:
    builder = outage()
    if not is_due:
        builder.hit(partition("n1", "n2 n3"), 5, 11)
    refuse(builder, "n2", THROUGHOUT, replicas=["n3"])
    verdict = builder.finish().check(tmp_path)
    (warning,) = verdict.findings
    assert verdict.outcome == "warnings"
    assert 19.9 < warning.numbers["duration_s"] < 21.1
    assert "because max_lag" in verdict.headline
    assert "n2 logged 'too far behind'" in warning.message


@pytest.mark.parametrize(("successor", "settings"), [("n1", ["max_lag"]), ("n2", [])])
def test_a_short_outage_is_a_warning_unless_the_replica_took_over(
    successor: str, settings: list[str], tmp_path: Path
) -> None:
    builder = PrimaryHistoryBuilder()
    builder.kill("n1", 10, 15)
    refuse(builder, "n2", [13, 15])
    builder.promote(successor, 16, *(host for host in builder.hosts if host != successor))
    assert [finding.setting for finding in builder.finish().check(tmp_path).findings] == settings


@pytest.mark.parametrize("fields", [{"setting": ""}, {"line": 3}, {"replicas": ["n9"]}, {"group": "orders"}])
def test_a_malformed_refusal_is_rejected(fields: dict[str, Any], tmp_path: Path) -> None:
    builder = outage()
    refuse(builder, "n3", [15], **fields)
    with pytest.raises(HistoryError):
        builder.finish().check(tmp_path)


@pytest.mark.parametrize(
    ("busy", "error_s", "outcome"), [("n3", 0, "inconclusive"), ("n2", 0, "failed"), ("", 1, "inconclusive")]
)
def test_a_refusal_may_only_seem_to_be_late(busy: str, error_s: int, outcome: str, tmp_path: Path) -> None:
    builder = outage()
    refuse(builder, "n3", [19, 21, 25, 27, 29])
    builder.wait_for_cpu(busy, 21, 25, ran=0.3, waited=0.3)
    for op in builder.ops:
        if op.f == "promotion-refused":
            op.time_error = error_s * 10**9
    assert builder.finish().check(tmp_path).outcome == outcome


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_a_run_of_patroni_passes_only_because_of_its_refusals(tmp_path: Path) -> None:
    """The schedule lies next to the recording."""
    recording = Path(__file__).parent / "recorded" / "lagging-replicas.jsonl.gz"
    verdict = check(recording)
    (warning,) = verdict.findings
    assert (verdict.outcome, warning.setting) == ("warnings", "maximum_lag_on_failover")
    assert "My wal position exceeds maximum replication lag" in warning.message

    without = tmp_path / "history.jsonl"
    without.write_bytes(gzip.decompress(recording.read_bytes()).replace(b"promotion-refused", b"unmatched-refusal"))
    (violation,) = check(without).violations
    assert (violation.since, violation.until) == (warning.since, warning.until)
