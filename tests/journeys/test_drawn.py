"""Failing runs whose schedules were drawn, and not written by hand, go through the commands that study a failure.

Drawn schedules have what written ones lack: faults in parts, faults that overlap, faults that never end.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from checker.verdict import check
from tests.journeys.command import onethrone

BUGS = {
    "epoch-from-own-log": "unique-leader",
    "forgets-epoch": "epochs",
    "half-quorum": "evidence",
    "epoch-granted-again": "votes",
    "epoch-not-synced": "stored",
    "acks-before-logging": "durability",
    "leader-silence-ignored": "convergence",
    "own-vote-not-counted": "convergence",
    "never-steps-down": "stepping-down",
    "epoch-not-above-own": "unique-leader",
}
"""Bugs that many seeds find, and a promise that each breaks."""

IN_CI = ("epoch-from-own-log", "leader-silence-ignored")


@pytest.mark.parametrize(
    "bug", [pytest.param(bug, marks=[] if bug in IN_CI else pytest.mark.long_journey) for bug in BUGS]
)
def test_a_drawn_failure_is_explained_reported_replayed_repeated_and_shrunk(
    bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    seeds, studied = (6, 1) if bug in IN_CI else (40, 3)
    sweep = onethrone("simulate", "--bug", bug, "--seeds", f"0:{seeds}", "--jobs", 1, "--json").expect(1)
    assert (sweep.json["troubles"], sweep.stderr.count("cannot be")) == ([], 0)
    runs = [
        Path(failing["run"]) for failing in sweep.json["failing"] if failing["run"] and BUGS[bug] in failing["broken"]
    ]
    assert runs
    for run in runs[:studied]:
        onethrone("report", run).expect(0)
        onethrone("replay", run).expect(0)
        again = onethrone("simulate", "--schedule", run, "--no-explain", "--json").expect(1).folder
        assert (again / "history.jsonl").read_bytes() == (run / "history.jsonl").read_bytes()
        small = onethrone("shrink", run, "--promise", BUGS[bug], "--runs", 15, "--jobs", 1, "--json").expect(0)
        assert "explained" in small.json
        assert BUGS[bug] in check(small.folder).broken
