"""Lines that are decoded in the fast way give what the plain way gives: the same verdict, or the same refusal."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.fast_decoder import FastDecoder
from onethrone.checker.history import HistoryError
from onethrone.checker.history.op import decode_lines
from onethrone.checker.schema import EnsembleSettings, RunOp, ServerEntry, State, Stored
from onethrone.checker.verdict import check
from tests.checker.random_histories import random_history
from tests.checker.story import good


def outcome(path: Path) -> str:
    try:
        return check(path).to_json()
    except HistoryError as error:
        return str(error)


def in_both_ways(path: Path) -> tuple[str, str]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("onethrone.checker.history.reader._CHUNK_BYTES", 200)
        patch.setattr("onethrone.checker.fast_decoder.REPORT_BYTES", 0)
        fast = outcome(path)
        patch.setattr(FastDecoder, "decode_lines", lambda _, lines: decode_lines(lines))
        return fast, outcome(path)


def test_states_are_decoded_to_their_type_once_they_are_the_bulk() -> None:
    line = b'{"index":1,"time":1,"process":"n1","type":"info","f":"state","value":{"role":"LOOKING","reason":"%s"}}\n'
    decoding = FastDecoder(RunOp({"n1": ServerEntry(1)}, EnsembleSettings()))
    assert [type(decoding.decode_lines(line % (200 * b"x"))[0].value) for _ in range(2)] == [dict, State]


def test_what_a_disk_held_is_decoded_to_its_type_too() -> None:
    line = b'{"index":1,"time":1,"process":"n1","type":"info","f":"stored","value":{"sid":1,"file":"%s"}}\n'
    decoding = FastDecoder(RunOp({"n1": ServerEntry(1)}, EnsembleSettings()))
    assert [type(decoding.decode_lines(line % (200 * b"x"))[0].value) for _ in range(2)] == [dict, Stored]


@pytest.mark.slow
def test_random_histories_get_the_same_verdict(tmp_path: Path) -> None:
    for seed in range(200):
        random_history(seed).write(tmp_path / "h.jsonl")
        fast, plain = in_both_ways(tmp_path / "h.jsonl")
        assert fast == plain, seed


@pytest.mark.parametrize(
    ("usual", "odd"),
    [
        (b"not sufficient", b"\xff"),
        (b"not sufficient", b"\\ud800"),
        (b'"votes":[1,2]', b'"votes":["1","2"]'),
        (b'"votes":[1,2]', b'"votes":{"1":null,"2":7}'),
        (b'"votes":[1,2]', b'"votes":{"one":{}}'),
        (b'"votes":[1,2]', b'"votes":[true,2]'),
        (b'"reason"', b'"evidence":{"votes":3},"reason"'),
        (b'"reason"', b'"established":true,"reason"'),
        (b'"reason"', b'"group":"orders","reason"'),
        (b'"sid":1,"role":"FOLLOWING"', b'"sid":2,"role":"FOLLOWING"'),
        (b'"n3","type":"info","f":"state"', b'"n3","type":"ok","f":"state"'),
        (b'"n3","type":"info","f":"state"', b'"n9","type":"info","f":"state"'),
        (b'"f":"partition","value":{', b'"f":"partition","value":{"f":"state","role":"LOOKING",'),
        (b'"f":"state"', b'"f": "state"'),
        (b'"f":"state","value":{', b'"f":"stored","value":{'),
        (b'"f":"state","value":{', b'"f":"stored","value":{"group":"orders",'),
        (b'"f":"state","value":{"sid":1,', b'"f":"stored","value":{"sid":2,'),
        (b'"f":"state","value":{', b'"f":"stored","value":{"granted":{"epoch":-1,"to":1},'),
        (b'"n3","type":"info","f":"state"', b'"n3","type":"ok","f":"stored"'),
        (b'\n{"index":9,', b'\n\n{"index":9,'),
        (b'\n{"index":9,', b'{"index":9,'),
        (b'"f":"partition","value":{', b'"f":"state","value":{"role":"LOOKING",'),
    ],
)
def test_an_odd_line_is_taken_or_refused_in_the_same_way(usual: bytes, odd: bytes, tmp_path: Path) -> None:
    path = good().write(tmp_path / "h.jsonl")
    assert usual in path.read_bytes()
    path.write_bytes(path.read_bytes().replace(usual, odd))
    fast, plain = in_both_ways(path)
    assert fast == plain
