"""Simulated runs with planted bugs.  The simulator is deterministic, so a seed always gives the same run."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from syrupy.assertion import SnapshotAssertion

from tests.journeys.command import onethrone
from tests.snapshots.transcript import (
    TESTS,
    Transcript,
)

# A sample of the planted bugs that are quick to simulate.  Each has a short schedule in tests/bugs.
BUGS = [
    "accepted-epoch-in-memory", "acks-before-logging", "ahead-follower-accepted", "commit-after-sync-crashes",
    "current-epoch-in-memory", "epoch-granted-again", "epoch-not-above-own", "epoch-not-synced",
    "epoch-promised-twice", "forgets-epoch", "half-quorum", "leader-silence-ignored", "log-not-synced",
    "never-steps-down", "order-not-total", "promise-given-up", "proposals-lost-in-sync", "sync-commits-lost",
    "trunc-too-much", "votes-by-sid", "zxid-before-quorum",
]  # fmt: skip
BUGS_WITH_A_PAGE = ("acks-before-logging", "epoch-not-synced", "leader-silence-ignored")


def simulate(case_file: Path) -> Path:
    """Simulates the short schedule that triggers a planted bug, and returns the run's folder."""
    case = json.loads(case_file.read_bytes())
    Path("schedule.json").write_text(json.dumps(case["schedule"]), encoding="utf-8")
    options = ["--bug", case["bug"], "--seed", case["seed"], "--schedule", "schedule.json", "--jobs", 1, "--json"]
    folder = onethrone("simulate", *options).expect(0, 1, 2).folder
    return folder.rename("run")


@pytest.mark.parametrize("bug", BUGS)
def test_bug(bug: str, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    run = simulate(TESTS / f"bugs/{bug}.json")
    transcript.add_verdict(run)
    if bug in BUGS_WITH_A_PAGE:
        transcript.add_report(run)
    assert transcript.text() == snapshot


def test_simulate_and_replay(transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    transcript.run("simulate", "--bug", "half-quorum", "--seed", 1, "--servers", 3, "--time-limit", 30, "--jobs", 1)
    transcript.run("replay", "results/latest", "--bug", "none")
    assert transcript.text() == snapshot
