"""Limits and rare paths of the checkers that mutation testing showed to be untested (CONTRIBUTING.md)."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest

from onethrone.checker.analysis import tcp_backoff
from onethrone.checker.analysis.reported_errors import LoggedErrorCounter
from onethrone.checker.history import HistoryError, Op, Writer, encode, read, reader
from onethrone.checker.loading import load
from onethrone.checker.verdict import check
from tests.checker.history_builder import good


@pytest.mark.parametrize(("after_bytes", "ratio", "refused"), [(1, 2, True), (1, 200, False), (10**9, 2, False)])
def test_a_compressed_history_is_refused_only_if_it_is_large_and_expands_too_much(
    after_bytes: int, ratio: int, refused: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reader, "_RATIO_AFTER_BYTES", after_bytes)
    monkeypatch.setattr(reader, "RATIO_MAX", ratio)
    path = tmp_path / "history.jsonl.gz"
    path.write_bytes(gzip.compress(b"".join(map(encode, good().ops))))
    if refused:
        with pytest.raises(HistoryError, match="times its compressed size"):
            check(path)
    else:
        assert check(path).valid is True


def test_a_guarantee_that_is_not_checked_adds_no_violation_to_the_verdict(tmp_path: Path) -> None:
    builder = good()
    builder.create(6, at=3.5)
    assert builder.check(tmp_path).violations
    builder.ops[0].value["unjudged"] = ["durability"]
    assert not builder.check(tmp_path).violations


def test_notes_on_silent_connections_are_limited() -> None:
    builder = good()
    for number in range(2 * tcp_backoff.NOTES_MAX):
        builder.fault(f"s{number}", "partition", [], begin=1.6, end=1.7)
        builder.entries[-1][2].value["evidence"] = {"n1": {"silent_ms": {"a:1": 9000}}}
    assert len(tcp_backoff.notes(load(builder.ops).faults)) == tcp_backoff.NOTES_MAX


def test_notes_on_missing_lines_are_limited(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(encode(Op(2 * n, n, "n1", "info", "state")) for n in range(200)))
    history = read(path)
    assert (len(list(history)), history.missing, len(history.notes)) == (200, 199, 100)


def test_a_reported_error_counts_at_least_once() -> None:
    errors = LoggedErrorCounter()
    errors.add(Op(1, 1, "n1", "info", "complaint", {"count": 0}))
    assert errors.errors[0].count == 1


def test_a_writer_closes_its_file_once(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with Writer(path) as writer:
        writer.close()
    assert path not in [descriptor.resolve() for descriptor in Path("/proc/self/fd").iterdir()]
