"""A shrink on hosts does not drift from a new failure to a known bug that violates the same guarantee."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.harness.plan.schema import HostsPlan, Plan
from onethrone.harness.reproduce.shrink import NotReproduced
from onethrone.harness.reproduce.shrink_on_hosts.runner import Effort, shrink_on_hosts
from onethrone.harness.reproduce.shrink_on_hosts.suspects import find_suspects
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from tests.checker.history_builder import HistoryBuilder
from tests.support.series import end_every_run_like

pytestmark = pytest.mark.needs_plugins

KNOWN, NEW = "record 50 with index 677 skips past expected index 27", "Parsing raft header failed"
SCHEDULE = Schedule(
    seed=1,
    servers=3,
    faults=(FaultSpec("f1", "disk-full", 2.0, 3.0, "follower"),),
    warm_up_s=1.0,
    majority_at_s=30.0,
    full_recovery_at_s=40.0,
    duration_s=100.0,
)


def cannot_start(folder: Path, last_line: str) -> Verdict:
    """Saves a run of ovsdb in which n1 keeps exiting with this line after its disk was full."""
    builder = HistoryBuilder(3, system="ovsdb")
    builder.elect("n3", epoch=1, at=0.5)
    builder.phase("storm", at=1.5)
    builder.fault("f1", "disk-full", [{"disk": ["n1"]}], begin=2, end=5)
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 0, "asked": "stop"}, at=8)
    for at in range(9, 99, 10):
        builder.started("n1", at=at)
        builder.add("n1", "info", "stopped", {"how": "exit", "code": 1, "last_lines": [last_line]}, at=at + 0.1)
    builder.phase("end", at=90)
    builder.end(at=100)
    folder.mkdir()
    return builder.check(folder)


@pytest.mark.parametrize(("original", "rerun", "counts"), [(NEW, KNOWN, False), (KNOWN, KNOWN, True), (NEW, NEW, True)])
def test_a_known_bug_counts_only_if_the_original_run_had_it(
    original: str, rerun: str, counts: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    suspects = find_suspects(tmp_path / "run", cannot_start(tmp_path / "run", original), SCHEDULE, "no-crash")
    cannot_start(tmp_path / "rerun", rerun)
    end_every_run_like(tmp_path / "rerun", monkeypatch)
    plan, effort = Plan(system="ovsdb", hosts=HostsPlan(make="lab:3")), Effort(runs_max=1)
    arguments = (plan, SCHEDULE, ["no-crash"], suspects, tmp_path / "small", effort, Progress())
    if counts:
        assert shrink_on_hosts(*arguments).failing
    else:
        with pytest.raises(NotReproduced):
            shrink_on_hosts(*arguments)
