"""The small histories of tests/histories, each with its verdict in NAME.verdict.json: read one to learn a rule."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker import catalog
from onethrone.checker.history import History, HistoryError
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.model.results import format_duration, seconds
from onethrone.checker.verdict import Verdict, check
from tests.support.cases import marking

FOLDER = Path(__file__).parent.parent / "histories"
HISTORIES = sorted(FOLDER.glob("*.jsonl"))


def expected_verdict(path: Path) -> dict[str, Any]:
    value: dict[str, Any] = json.loads(path.with_suffix(".verdict.json").read_text())
    return value


def named(*prefixes: str) -> list[Any]:
    return marking((p for p in HISTORIES if p.stem.startswith(prefixes)), pytest.mark.needs_plugins, "bad-ineligible")


def violated(verdict: Verdict) -> set[str]:
    return {result.name for result in verdict.results if result.valid is False}


@pytest.mark.parametrize("path", named("good", "bad", "inconclusive"))
def test_a_history_has_its_verdict(path: Path) -> None:
    expected, verdict = expected_verdict(path), check(path)
    assert verdict.valid == expected["valid"], verdict.summary
    assert violated(verdict) == set(expected["violated"])
    text = "\n".join([verdict.summary, *verdict.reasons, *(v.message for v in verdict.violations)])
    for phrase in expected["says"]:
        assert phrase in text
    if path.stem.startswith("bad"):
        assert len(expected["violated"]) == 1, "another guarantee must not find a bad history by luck"
        assert_violations_name_ops_servers_and_time(verdict, path)
        assert_only_liveness_violations_span_their_deadline(verdict)


def assert_violations_name_ops_servers_and_time(verdict: Verdict, path: Path) -> None:
    ops = {op.index: op for op in History(path)}
    assert verdict.violations
    for violation in verdict.violations:
        assert violation.ops
        assert violation.servers
        assert set(violation.ops) <= ops.keys()
        assert 0 < violation.time <= max(op.time for op in ops.values())


def assert_only_liveness_violations_span_their_deadline(verdict: Verdict) -> None:
    for result in verdict.results:
        for violation in result.violations:
            if not catalog.is_liveness(result.name):
                assert (violation.since, violation.until) == (None, None)
                continue
            assert violation.since is not None
            assert violation.until is not None
            deadline_ns = round(result.stats["deadline_s"] * 1e9)
            assert violation.since + deadline_ns == violation.time < violation.until
            assert f"for {format_duration(seconds(violation.until - violation.since))} (" in violation.message


def test_a_violation_without_a_span_has_no_such_fields_in_results_json() -> None:
    safety, liveness = (
        check(FOLDER / f"bad-{name}.jsonl").to_dict()["results"]
        for name in ("two-leaders-in-one-epoch", "majority-without-a-leader")
    )
    assert not {"since", "until"} & safety["unique-leader"]["violations"][0].keys()
    assert {"since", "until"} <= liveness["convergence"]["violations"][0].keys()


@pytest.mark.needs_plugins
def test_every_guarantee_has_a_bad_history() -> None:
    guarantees = {guarantee for path in HISTORIES for guarantee in expected_verdict(path).get("violated", [])}
    assert guarantees == catalog.cluster_guarantees_of(AMONG_SERVERS).keys() - {"stability"}  # It only warns.


def test_every_history_has_a_verdict_and_the_other_way_round() -> None:
    verdicts = {p.name.removesuffix(".verdict.json") for p in FOLDER.glob("*.verdict.json")}
    assert verdicts == {p.stem for p in HISTORIES}
    assert all(p.stem.startswith(("good-", "bad-", "inconclusive-", "malformed-")) for p in HISTORIES)


@pytest.mark.parametrize("path", named("malformed"))
def test_a_malformed_history_is_an_error_that_names_its_line(path: Path) -> None:
    with pytest.raises(HistoryError) as caught:
        check(path)
    assert str(caught.value) == f"{path}{expected_verdict(path)['error']}"
