"""The checkers against the referee, on random histories: each promise, valid or invalid or unknown.

The 3,000 histories take about 25 s of one core; the suite `referee` runs a million.  A disagreement fails with the
seed and the minimal history, printed as lines.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import onethrone.checker.promises.convergence
import tests.checker.referee.liveness
from tests.checker.comparison import checked, compare, compare_file, compare_seeds, shrink, table
from tests.checker.random_histories import random_history
from tests.checker.referee.case import DAMAGE_OR_BUG, INVALID, UNKNOWN, VALID
from tests.checker.referee.trial import JUDGED, PROMISES, judge

HISTORIES = 1_500
PARTS = 3
FOUND = sorted((Path(__file__).parent / "disagreements").glob("*.jsonl"))
"""Small histories on which the checkers, the referee and the page once differed in two at least."""

SMALL = sorted((Path(__file__).parent.parent / "histories").glob("*.jsonl"))


@pytest.mark.parametrize("part", [0, *(pytest.param(part, marks=pytest.mark.slow) for part in range(1, PARTS))])
def test_the_checkers_judge_random_histories_as_the_referee_does(part: int, tmp_path: Path) -> None:
    seeds = range(part * HISTORIES // PARTS, (part + 1) * HISTORIES // PARTS)
    counts, disagreements = compare_seeds(seeds)
    kinds = {kind: seed for seed, kind in reversed(disagreements)}
    descriptions = [
        f"seed {seed}: {kind}\n" + "\n".join(json.dumps(op) for op in smallest.ops)
        for kind, seed in sorted(kinds.items())[:5]
        for smallest in [shrink(random_history(seed), kind, tmp_path / "h.jsonl")]
    ]
    assert not descriptions, f"{len(disagreements)} disagreements of {len(kinds)} kinds\n" + "\n\n".join(descriptions)
    # Else the histories would show nothing about the promise.
    for name in JUDGED:
        assert min(counts[name, label] for label in (VALID, INVALID)) > 0, table(counts)


@pytest.mark.parametrize(
    "seeds", [range(40), pytest.param(range(40, 190), marks=pytest.mark.slow)], ids=["few", "more"]
)
def test_the_checkers_judge_changes_of_membership_as_the_referee_does(seeds: range) -> None:
    counts, disagreements = compare_seeds(seeds, "members")
    assert disagreements == []
    for name in ("convergence", "gray-failures", "no-crash"):
        assert min(counts[name, label] for label in (VALID, INVALID, UNKNOWN)) > 0, table(counts)


def test_stretches_that_are_judged_while_the_run_goes_on_are_judged_alike(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The histories are shorter than the two minutes after which a stretch is judged, so it is made two seconds.

    Reports of a time before that are more, and both judges accuse less.
    """
    monkeypatch.setattr(onethrone.checker.promises.convergence, "SETTLED_NS", 2 * 10**9)
    monkeypatch.setattr(tests.checker.referee.liveness, "WINDOW_NS", 2 * 10**9)
    disagreements = [(n, k) for n in range(200) for k in compare(random_history(n), tmp_path / "h.jsonl")[1]]
    assert disagreements == []


def test_a_leader_lost_long_after_the_last_judgement_is_missed(tmp_path: Path) -> None:
    """Ten minutes with a leader, which are judged while they go on, and then none: the same window is judged on."""
    ops = [json.loads(line) for line in (SMALL[0].parent / "bad-throne-empties-without-a-fault.jsonl").open()]
    emptied = next(n for n, op in enumerate(ops) if op["index"] == 46)
    later = [{**op, "time": op["time"] + 600 * 10**9} for op in ops[emptied:]]
    phase = {"process": "controller", "type": "info", "f": "phase", "value": {"phase": "everyone"}}
    between = [{"time": second * 10**9, **phase} for second in (200, 400, 600)]
    lines = [json.dumps({**op, "index": n}) for n, op in enumerate([*ops[:emptied], *between, *later])]
    path = tmp_path / "h.jsonl"
    path.write_text("\n".join(lines) + "\n")
    assert checked(path)["convergence"] == judge(path)["convergence"] == INVALID


@pytest.mark.parametrize("path", [pytest.param(p, id=p.stem) for p in FOUND])
def test_the_checkers_and_the_referee_agree_where_they_once_did_not(path: Path) -> None:
    assert compare_file(path)[1] == []


@pytest.mark.parametrize("path", [pytest.param(p, id=p.stem) for p in SMALL if not p.stem.startswith("malformed")])
def test_the_referee_judges_the_small_histories_as_their_verdicts_say(path: Path) -> None:
    want = json.loads(path.with_suffix(".verdict.json").read_text())
    verdicts = judge(path)
    for name, verdict in verdicts.items():
        if verdict == DAMAGE_OR_BUG:
            verdicts[name] = INVALID if want["broken"] else UNKNOWN
    assert verdicts["verdict"] == {True: VALID, False: INVALID, "unknown": UNKNOWN}[want["valid"]]
    assert {name for name in PROMISES if verdicts.get(name) == INVALID} == set(want["broken"])
