"""What the report writes for people: numbers, times, texts, and whatever a history holds."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from onethrone.checker.history import Op
from onethrone.checker.model.results import ViolationRecord
from onethrone.harness.report.build import _summary, build
from onethrone.harness.report.columns import StringTable
from onethrone.harness.report.events.sources import describe_op
from onethrone.harness.report.formatting import duration, format_field, timestamp, visible
from onethrone.harness.report.outputs.page import render
from onethrone.harness.results.timeline.timeline import Timeline
from tests.checker.history_builder import HistoryBuilder, partition
from tests.support.report_histories import MS, S
from tests.support.verdicts import verdict_with


@pytest.mark.parametrize("role", ["LOOKING", "FOLLOWING"])
def test_what_a_server_did_not_report_is_left_out(role: str) -> None:
    op = Op(0, 0, "n1", "info", "state", {"role": role})
    assert _summary(op, Timeline()) == role
    assert describe_op(op, Timeline()) == f"n1 is {role}"


def test_rates_and_times_are_written_with_their_units() -> None:
    assert format_field("bytes_per_s", 19262) == ("bytes", "19262/s")
    assert format_field("deadline_s", 3.25) == ("deadline", "3.25 s")


def test_one_of_a_thing_is_singular(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "partition", partition("n3", "n1", "n2"), begin=2, end=7)
    builder.end(at=8)
    page = render(build(tmp_path, builder.check(tmp_path)), "")
    assert set(re.findall(r" 1 (faults?|violations?)\b", page)) == {"fault", "violation"}


def test_a_full_table_of_texts_says_so() -> None:
    strings = StringTable(10)
    assert strings.add("12345678") == strings.add("12345678") == 1
    assert strings.add("abcdefgh") == -1
    assert strings.full


@pytest.mark.parametrize(
    ("text", "shown"),
    [("plain", "plain"), ("\x1b[31m", "\\u001b[31m"), ("a\u202eb", "a\\u202eb"), ("é – ♛\n", "é – ♛\n")],
)
def test_control_characters_are_written_out(text: str, shown: str) -> None:
    assert visible(text) == shown


def test_times_are_written_for_people() -> None:
    assert [timestamp(ns) for ns in (9_350 * MS, 729_350 * MS, 3_729_350 * MS, None)] == [
        "9.350 s",
        "12:09.350",
        "1:02:09.350",
        "–",
    ]
    assert [duration(ns) for ns in (412 * MS, 3_210 * MS, 62_837 * MS, 125 * S, 3_725 * S)] == [
        "412 ms",
        "3.2 s",
        "1 min 3 s",
        "2 min 5 s",
        "1 h 2 min",
    ]


junk = st.recursive(
    st.one_of(st.none(), st.booleans(), st.integers(-(2**63), 2**63 - 1), st.text(max_size=8)),
    lambda inner: st.one_of(st.lists(inner, max_size=3), st.dictionaries(st.text(max_size=6), inner, max_size=3)),
    max_leaves=6,
)
FIELDS = [
    "fault",
    "step",
    "hosts",
    "effects",
    "grudge",
    "links",
    "evidence",
    "role",
    "phase",
    "epoch",
    "established",
    "vote",
    "leader",
    "reason",
    "last_zxid",
    "ensemble",
    "settings",
    "bounds",
    "quorum",
    "complete",
    "how",
]


@pytest.mark.slow
@settings(max_examples=60)
@given(
    st.lists(
        st.tuples(
            st.sampled_from(["n1", "nemesis", "controller", 3]),
            st.sampled_from(["invoke", "ok", "fail", "info"]),
            st.sampled_from(["state", "started", "stopped", "run", "phase", "end", "pause", "create", "odd"]),
            st.one_of(junk, st.dictionaries(st.sampled_from(FIELDS), junk, max_size=5)),
        ),
        min_size=1,
        max_size=8,
    )
)
def test_no_value_of_any_op_keeps_the_report_from_being_written(
    tmp_path_factory: pytest.TempPathFactory, ops: list[tuple[Any, str, str, Any]]
) -> None:
    path = tmp_path_factory.mktemp("junk") / "history.jsonl"
    with path.open("w") as out:
        for index, (process, kind, f, value) in enumerate(ops):
            op = {"index": index, "time": index * S, "process": process, "type": kind, "f": f, "value": value}
            out.write(json.dumps(op) + "\n")
    verdict = verdict_with(ViolationRecord("epochs", "m", [0], ["n1"], [], 0))
    page = render(build(path, verdict), "x")
    assert page.count("<script") == 4
