"""Limits and rare paths of the checkers that mutation testing showed to be untested (docs/testing-the-checkers.md)."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest

from onethrone.checker import dispatch, tcp_backoff
from onethrone.checker.history import HistoryError, Op, ReorderBuffer, Writer, encode, ordering, read, reader
from onethrone.checker.promises import stepping_down
from onethrone.checker.reported_errors import ReportedErrors
from onethrone.checker.verdict import check
from tests.checker.many_groups import HOSTS, with_groups
from tests.checker.story import Story, cut, good


def test_late_leaders_beyond_the_limit_are_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stepping_down, "SPANS_MAX", 1)
    story = Story()
    story.elect("n3", epoch=1, at=0.5)
    for at in (10, 30, 50):
        story.fault(f"f{at}", "partition", cut("n3", "n1 n2"), begin=at, end=at + 10)
    story.end(at=70)
    assert "(the longest of 3 cases)" in story.check(tmp_path).summary


def test_ops_that_were_released_are_dropped() -> None:
    order = ReorderBuffer(window_ns=1)
    for index in range(3 * ordering.DROP_BATCH):
        order.push(Op(index, index, "n1", "info", "state"))
    order.pop_ready()
    assert len(order._buffer) < ordering.DROP_BATCH


@pytest.mark.parametrize(("after_bytes", "ratio", "refused"), [(1, 2, True), (1, 200, False), (10**9, 2, False)])
def test_a_compressed_history_is_refused_only_if_it_is_large_and_expands_too_much(
    after_bytes: int, ratio: int, refused: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reader, "_RATIO_AFTER_BYTES", after_bytes)
    monkeypatch.setattr(reader, "RATIO_MAX", ratio)
    path = tmp_path / "history.jsonl.gz"
    path.write_bytes(gzip.compress(b"".join(map(encode, good().ops))))
    if refused:
        with pytest.raises(HistoryError, match="times its size"):
            check(path)
    else:
        assert check(path).valid is True


def test_a_promise_that_is_not_judged_adds_no_violation_to_the_verdict(tmp_path: Path) -> None:
    story = good()
    story.create(6, at=3.5)
    assert story.check(tmp_path).violations
    story.ops[0].value["unjudged"] = ["durability"]
    assert not story.check(tmp_path).violations


def test_a_group_that_is_made_minutes_later_knows_what_its_servers_started_with(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    story = Story()
    story.add("n1", "info", "started", {"accepted_epoch": 0, "current_epoch": 1}, at=1)
    story.phase("storm", at=200)
    with_groups({"early": HOSTS}, story).add("controller", "info", "group", {"group": "late", "members": HOSTS}, at=201)
    story.end(at=202)
    at_once = story.check(tmp_path).to_dict()
    monkeypatch.setattr(dispatch, "BATCH_OPS", 1)
    assert story.check(tmp_path).to_dict() == at_once


def test_notes_on_silent_connections_are_limited() -> None:
    backoff = tcp_backoff.BackoffNotes()
    for _ in range(2 * tcp_backoff.NOTES_MAX):
        backoff.feed(Op(1, 1, "nemesis", "ok", "partition", {"evidence": {"n1": {"silent_ms": {"a:1": 9000}}}}))
    assert len(backoff.notes) == tcp_backoff.NOTES_MAX


def test_notes_on_missing_lines_are_limited(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(encode(Op(2 * n, n, "n1", "info", "state")) for n in range(200)))
    history = read(path)
    assert (len(list(history)), history.missing, len(history.notes)) == (200, 199, 100)


def test_a_reported_error_counts_at_least_once() -> None:
    errors = ReportedErrors()
    errors.add(Op(1, 1, "n1", "info", "complaint", {"count": 0}))
    assert errors.errors[0].count == 1


def test_a_writer_closes_its_file_once(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with Writer(path) as writer:
        writer.close()
    assert path not in [descriptor.resolve() for descriptor in Path("/proc/self/fd").iterdir()]
