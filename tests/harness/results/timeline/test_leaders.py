"""Faults, the Python API, the live screen and the report name the same leader, whatever the hosts are called."""

from __future__ import annotations

from contextlib import closing
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.harness.results.cluster_status import ClusterStatus
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.runs.live_view.status import RunStatus
from onethrone.harness.util.terminal.progress import Progress

HOSTS = ("n1", "n2", "n3")
Step = tuple[int, str, dict[str, Any]]
"""Which of two hosts reports, and the `f` and the value of its op."""


def leads(who: int, epoch: int | None = None, **more: Any) -> Step:
    return who, "state", {"role": "LEADING", "established": True, "epoch": epoch, **more}


CASES: dict[str, tuple[list[Step], int | None, int]] = {
    "higher epoch": ([leads(0, 1), leads(1, 2)], 1, 2),
    "lower epoch comes later": ([leads(0, 2), leads(1, 1)], 0, 2),
    "same epoch": ([leads(0, 2), leads(1, 2)], 1, 2),
    "no epochs": ([leads(0), leads(1)], 1, 2),
    "only the old leader names an epoch": ([leads(0, 2), leads(1)], 1, 2),
    "only the new leader names an epoch": ([leads(0), leads(1, 2)], 1, 2),
    "the old leader repeats itself": ([leads(0), leads(1), leads(0)], 1, 2),
    "the epoch is named late": ([leads(0), leads(0, 2)], 0, 1),
    "a poll fails": ([leads(0), leads(1), leads(1, established=None, assumed=True)], 1, 2),
    "an old poll recovers": ([leads(0), leads(0, established=None, assumed=True), leads(1), leads(0)], 1, 2),
    "the old leader wins again": ([leads(0), leads(1), (0, "state", {"role": "LOOKING"}), leads(0)], 0, 3),
    "it restarts and wins": ([leads(0), leads(1), (0, "stopped", {}), (0, "started", {}), leads(0)], 0, 3),
    "the new leader dies": ([leads(0), leads(1), (1, "stopped", {})], 0, 2),
    "the only leader dies": ([leads(0), (0, "stopped", {})], None, 1),
    "in a group": ([leads(0, group="g"), leads(1, group="g")], 1, 2),
}
"""The reports, who leads after them, and the number of leaderships."""


@pytest.mark.parametrize("pair", list(permutations(["n1", "n3"])), ids="-".join)
@pytest.mark.parametrize("case", CASES)
def test_everybody_names_the_newest_leader(case: str, pair: tuple[str, str], tmp_path: Path) -> None:
    steps, who, leaderships = CASES[case]
    screen = RunStatus()
    with closing(Recorder(tmp_path / "history.jsonl")) as recorder:
        recorder.listener = screen.feed
        monitor = ClusterMonitor(recorder, HOSTS, (), Progress(quiet=True))
        if "group" in steps[0][2]:
            monitor.add_group("g", HOSTS)
        reports: list[tuple[str, str, dict[str, Any]]] = [(host, "started", {}) for host in HOSTS]
        reports += [(pair[index], f, value) for index, f, value in steps]
        for time_ms, (host, f, value) in enumerate(reports):
            monitor.report(host, f, value, controller_ns=recorder.origin_ns + time_ms * 1_000_000)
    timeline = Timeline.of(read(recorder.path))
    answers = [monitor.view().leader, monitor.leader(), ClusterStatus(monitor, HOSTS).leader(), screen.leader]
    assert {*answers, timeline.leaders.leader()} == {None if who is None else pair[who]}
    assert len(timeline.leaderships) == leaderships


def test_a_stale_leader_does_not_stand_in_for_a_paused_one(tmp_path: Path) -> None:
    with closing(Recorder(tmp_path / "history.jsonl")) as recorder:
        monitor = ClusterMonitor(recorder, HOSTS, (), Progress(quiet=True))
        for host in ("n3", "n1"):
            monitor.report(host, "started", {}, controller_ns=0)
            monitor.report(host, *leads(0)[1:], controller_ns=0)
        monitor.set_paused("f1", ["n1"])
        assert (monitor.view().leader, ClusterStatus(monitor, HOSTS).leader()) == ("n1", None)
        assert not monitor.converged(["n1", "n3"])
