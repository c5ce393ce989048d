"""The outputs for stored histories, which have no logs or plan beside them."""

from __future__ import annotations

from pathlib import Path

import pytest
from syrupy.assertion import SnapshotAssertion

from tests.snapshots.transcript import (
    TESTS,
    Transcript,
    copy_history,
    stem,
)

LARGE_HISTORIES = (
    "nats-votes",
    "half-quorum",
    "etcd-outdated-candidates",
    "out-of-order-elected",
    "out-of-order-replayed",
    "out-of-order-spread",
)
"""All outputs of these would take several seconds, and hundreds of kilobytes."""


def histories(*folders: str) -> list[Path]:
    return [path for folder in folders for path in sorted((TESTS / folder).glob("*.jsonl*"))]


@pytest.mark.parametrize("history", histories("histories"), ids=stem)
def test_basic(history: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    run = copy_history(history)
    transcript.run("check", run)
    if transcript.add_verdict(run):
        transcript.run("check", run, "--json")
        transcript.add_report(run)
    assert transcript.text() == snapshot


@pytest.mark.parametrize("history", histories("findings/recorded", "checker/recorded"), ids=stem)
def test_finding(history: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    run = copy_history(history)
    if stem(history) in LARGE_HISTORIES:
        transcript.add_verdict(run)
    else:
        transcript.add_all_outputs(run)
    assert transcript.text() == snapshot


@pytest.mark.parametrize("history", histories("checker/wrong_verdicts", "checker/disagreements"), ids=stem)
def test_edge_case(history: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    transcript.add_verdict(copy_history(history))
    assert transcript.text() == snapshot
