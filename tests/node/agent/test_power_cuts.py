"""What a server finds on its disk after its host lost power: all that it was told was done, unless a bug is planted."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from onethrone.node import bugs
from onethrone.node.agent.storage import Disk, StorageEffect, StorageError
from onethrone.node.protocol.events import AppendTxns, Durable, StoreEpoch, StoreSnapshot, TruncateLog
from tests.node.stored import EMPTY, STORAGE_STEPS, live, restart, txn

FORGETFUL = sorted(name for name in bugs.names() if bugs.load(name).unsynced)

TXNS = st.lists(st.builds(txn, st.integers(1, 40), st.binary(max_size=5)), max_size=3).map(tuple)
EFFECTS = st.one_of(
    st.builds(StoreEpoch, st.just("acceptedEpoch"), st.integers(5, 9)),
    st.builds(StoreEpoch, st.just("currentEpoch"), st.integers(1, 5)),
    st.builds(AppendTxns, TXNS),
    st.builds(TruncateLog, st.integers(0, 40)),
    st.builds(StoreSnapshot, st.integers(0, 40), st.binary(min_size=1, max_size=9), TXNS),
)


def states_of(incarnation: list[StorageEffect]) -> list[Durable]:
    """What the disk holds before the first effect, and after each."""
    disk = Disk(EMPTY)
    states = [disk.load()]
    for effect in incarnation:
        disk.perform(effect)
        states.append(disk.load())
    return states


@settings(max_examples=40, suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture])
@given(incarnation=st.lists(EFFECTS, min_size=1, max_size=8), crash_at=st.integers(0, 60), torn=st.floats(0, 1))
def test_no_power_cut_takes_back_what_was_done(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, incarnation: list[StorageEffect], crash_at: int, torn: float
) -> None:
    incarnation = [StoreEpoch("acceptedEpoch", 5), *incarnation]
    folder = tmp_path / "server"
    try:
        done, _ = live(folder, monkeypatch, (crash_at, torn, True), incarnation)
        assert restart(folder) in states_of(incarnation)[done : done + 2]
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def forgets(folder: Path, monkeypatch: pytest.MonkeyPatch, bug: str, crash_at: int, lose_unsynced: bool) -> bool:
    """Whether a server with the bug finds less than it was told was done, or cannot even start."""
    done, _ = live(folder, monkeypatch, (crash_at, 0.0, lose_unsynced), STORAGE_STEPS, bugs.load(bug).unsynced)
    try:
        return restart(folder) not in states_of(STORAGE_STEPS)[done : done + 2]
    except StorageError:
        return True
    finally:
        shutil.rmtree(folder)


@pytest.mark.slow
@pytest.mark.parametrize("bug", FORGETFUL)
def test_a_server_that_does_not_sync_forgets_in_a_power_cut_and_not_when_it_is_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str
) -> None:
    crashes = range(10, 70, 4)
    assert any(forgets(tmp_path / "server", monkeypatch, bug, crash_at, True) for crash_at in crashes)
    assert not any(forgets(tmp_path / "server", monkeypatch, bug, crash_at, False) for crash_at in crashes)
