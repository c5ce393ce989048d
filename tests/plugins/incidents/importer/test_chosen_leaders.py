"""Imports of servers with many groups, whose leaders a coordinator chooses."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.plugins.incidents.importer.run import ImportOptions, import_logs
from onethrone.plugins.incidents.report import terminal_text
from onethrone.plugins.system_files import catalog

pytestmark = pytest.mark.slow

FORMAT = r"""[imports]
quorum = false
writer = 'worker (?P<alias>\w+):'
group = 'shard (?P<group>\w+)'
leads = 'leading shard \w+ in epoch (?P<epoch>\d+)'
follows = 'shard \w+ is led by (?P<leader>\w+) in epoch (?P<epoch>\d+)'
no_leader = 'shard \w+ is offline'
[imports.symptoms]
led-before = 'instead of (?P<peer>\w+)'
store-lost = 'heartbeat timed out'
"""
VOTER = """10:00:00 [RaftManager id=1] Completed transition to Unattached(epoch=0) from null
10:00:01 [RaftManager id=1] Completed transition to FollowerState(epoch=1, leaderId=2) from Unattached(epoch=0)
10:00:02 [RaftManager id=1] Completed transition to Unattached(epoch=2) from FollowerState(epoch=1, leaderId=2)
10:00:03 [RaftManager id=1] Completed transition to FollowerState(epoch=2, leaderId=2) from Unattached(epoch=2)"""


@pytest.fixture(autouse=True)
def log_format(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "log.toml").write_text(FORMAT)
    folders = catalog._folders() | {"shards": tmp_path}
    monkeypatch.setattr(catalog, "_folders", lambda: folders)


def imported(folder: Path, **logs: str) -> tuple[Path, Verdict, str]:
    """Imports a log for each worker, whose lines begin with a time. Returns the folder, the verdict and the text."""
    for name, log in logs.items():
        lines = [f"2031-03-04 {line[:8]},000 INFO worker {name}:{line[8:]}\n" for line in log.splitlines()]
        (folder / f"{name}.log").write_text("".join(lines))
    run, verdict = import_logs([f"{folder}/{name}.log" for name in logs], ImportOptions(results=folder / "results"))
    return run.path, verdict, terminal_text.brief(run.path, verdict)


def test_a_leader_change_counts_for_more_than_another_systems_state_changes(tmp_path: Path) -> None:
    log = "10:00:00 shard x is led by b in epoch 1\n10:00:09 leading shard x in epoch 2"
    _, _, text = imported(tmp_path, a=log, voter=VOTER)
    assert "(system: shards)" in text


def test_a_new_leader_may_name_the_old_one(tmp_path: Path) -> None:
    _, _, text = imported(tmp_path, a="10:00:09 leading shard x in epoch 2 instead of b")
    assert "b had lost leadership by 10:00:09, and a took over" in text


def test_a_coordinator_may_count_a_groups_epochs_again(tmp_path: Path) -> None:
    first = "10:00:00 leading shard x in epoch 1\n10:00:05 shard x is offline"
    second = "10:00:00 shard x is led by a in epoch 1\n10:00:09 leading shard x in epoch 1"
    _, verdict, _ = imported(tmp_path, a=first, b=second)
    assert not verdict.violations
    assert "epochs-recounted" in [reason.code for reason in verdict.inconclusive]


def test_a_server_that_loses_many_groups_at_once_had_one_fault(tmp_path: Path) -> None:
    def for_each_shard(line: str) -> str:
        return "".join(line.format(shard) + "\n" for shard in "xyz")

    old = for_each_shard("10:00:00 leading shard {} in epoch 1") + "10:01:00 heartbeat timed out\n"
    old += for_each_shard("10:01:09 shard {} is led by b in epoch 2")
    new = for_each_shard("10:00:00 shard {} is led by a in epoch 1")
    new += for_each_shard("10:01:05 leading shard {} in epoch 2")
    folder, _, _ = imported(tmp_path, a=old, b=new)
    assert (folder / "schedule.toml").read_text().count("[[fault]]") == 1


def test_groups_that_were_left_out_are_the_main_caveat(tmp_path: Path) -> None:
    log = "".join(f"10:00:00 leading shard s{number} in epoch 1\n" for number in range(201))
    _, _, text = imported(tmp_path, a=log + "10:09:00 there is no leader")
    assert "some lines were left out: the log has more than 200 groups" in text


def test_a_leader_called_none_is_no_leader(tmp_path: Path) -> None:
    _, _, text = imported(tmp_path, a="10:00:00 shard x is offline\n10:00:09 the new leader is none")
    assert "cannot interpret" not in text
