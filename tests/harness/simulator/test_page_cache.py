"""Which unsynced writes a simulated power cut loses."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from onethrone.harness.replay.run import replay_run
from onethrone.harness.reproduce.shrink import case_file
from onethrone.harness.simulator.clock import SECOND
from onethrone.harness.simulator.page_cache import WRITEBACK_S, PageCache
from onethrone.node import bugs
from onethrone.node.protocol.core import UNSYNCED_DIRECTORY, UNSYNCED_EPOCHS, UNSYNCED_LOG
from onethrone.node.protocol.events import AppendTxns, StoreEpoch, TruncateLog
from tests.node.stored import txn
from tests.support.paths import TESTS

CASES = TESTS / "bugs"
FORGETFUL = sorted(name for name in bugs.names() if bugs.load(name).unsynced)


@pytest.mark.parametrize("name", FORGETFUL)
def test_a_server_that_does_not_sync_violates_its_guarantee_in_power_cuts_and_not_when_it_is_killed(name: str) -> None:
    case = case_file.load(CASES / f"{name}.json")
    assert {fault.type for fault in case.schedule.faults} >= {"host-kill"}
    killed = tuple(
        msgspec.structs.replace(fault, type="kill") if fault.type == "host-kill" else fault
        for fault in case.schedule.faults
    )
    gentle = msgspec.structs.replace(case, schedule=msgspec.structs.replace(case.schedule, faults=killed))
    assert case.guarantee in case.run().violated
    assert gentle.run().violated == []


def test_a_run_in_which_a_server_forgot_is_replayed_exactly(tmp_path: Path) -> None:
    case = case_file.load(CASES / "epoch-not-synced.json")
    case.run(save_to=tmp_path)
    assert replay_run(tmp_path).same


def test_what_is_not_synced_is_lost_until_the_kernel_has_written_it() -> None:
    cache = PageCache((UNSYNCED_EPOCHS,))
    cache.write(0, StoreEpoch("acceptedEpoch", 1))
    cache.write(20 * SECOND, StoreEpoch("acceptedEpoch", 2))
    cache.write(20 * SECOND, AppendTxns((txn(1),)))
    disk, lost = cache.cut_power(WRITEBACK_S * SECOND)
    assert (disk.epochs["acceptedEpoch"], disk.log, lost) == (1, [txn(1)], True)
    assert cache.cut_power(99 * SECOND)[1] is False


def test_a_sync_brings_what_was_appended_before_with_it() -> None:
    cache = PageCache((UNSYNCED_LOG,))
    cache.write(0, AppendTxns((txn(1), txn(2))))
    cache.write(0, TruncateLog(1))
    cache.write(0, AppendTxns((txn(3),)))
    assert cache.cut_power(1)[0].log == [txn(1)]


def test_what_is_appended_to_a_file_whose_name_is_not_synced_is_lost_with_it() -> None:
    cache = PageCache((UNSYNCED_DIRECTORY,))
    cache.write(0, AppendTxns((txn(1), txn(2))))
    cache.write(0, TruncateLog(1))
    cache.write(0, AppendTxns((txn(3),)))
    assert cache.cut_power(1)[0].log == [txn(1), txn(2)]
