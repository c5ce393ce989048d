"""Tracks a child's progress from its output files, and sets the deadline of each phase."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.campaign.child import ChildProcess
from onethrone.harness.campaign.host_run import run_folder
from onethrone.harness.campaign.journal import SEEDS
from onethrone.harness.campaign.plan import CampaignPlan

_OVERLAP = 256
_CHUNK = 1 << 20
_NEMESIS = b'"process":"nemesis"'


class RunDeadlines:
    """For a run on hosts, whose history shows its phase.

    Each step of the nemesis renews the deadline, since a slow cluster prolongs a schedule that waits for it.
    """

    def __init__(self, folder: Path, plan: CampaignPlan, length_s: float, child: ChildProcess) -> None:
        self._folder = folder
        self._child = child
        self._history: Path | None = None
        self._offset = 0
        self._tail = b""
        self._deadline: tuple[float, str] | None = None
        deadlines, time = plan.deadlines, plan.time
        phase = b'"f":"phase","value":{"phase":"%s"'
        if plan.hosts.max_down is not None:  # faults wait for servers to rejoin: see `harness.runs.nemesis_driver`
            length_s += length_s + time.start_s
        self._steps = [
            (b"", 2 * time.start_s + deadlines.slack_s, "starting the servers, and electing a first leader,"),
            (phase % b"calm", length_s + deadlines.slack_s, "the schedule"),
            (phase % b"end", 2 * time.collect_s + deadlines.slack_s, "collecting"),
            (b'"f":"end","value":', deadlines.judge_s, "judging"),
        ]
        child.allow(deadlines.hosts_s, "creating and connecting the hosts")

    def poll(self) -> None:
        if self._history is None:
            run = run_folder(self._folder)
            if run is None or not (run / "history.jsonl").exists():
                return
            self._history = run / "history.jsonl"
        while self._steps:
            marker, seconds, step = self._steps[0]
            if marker and not self._seen(marker):
                return
            self._deadline = seconds, step
            self._child.allow(*self._deadline)
            self._steps.pop(0)

    def _seen(self, marker: bytes) -> bool:
        """Whether the marker was written since the last call.  The next call continues right after it."""
        assert self._history is not None
        try:
            with self._history.open("rb") as file:
                file.seek(self._offset)
                while True:
                    chunk = file.read(_CHUNK)
                    text = self._tail + chunk
                    if self._deadline is not None and _NEMESIS in chunk:
                        self._child.allow(*self._deadline)
                    position = text.find(marker)
                    if position >= 0:
                        self._offset += len(chunk) - (len(text) - position - len(marker))
                        self._tail = b""
                        return True
                    self._offset += len(chunk)
                    self._tail = text[-_OVERLAP:]
                    if not chunk:
                        return False
        except OSError:
            return False


class BatchDeadlines:
    """For a batch of seeds, whose `seeds.jsonl` grows or is touched with each run."""

    def __init__(self, folder: Path, plan: CampaignPlan, child: ChildProcess) -> None:
        self._path = folder / SEEDS
        self._seconds = plan.deadlines.seed_s
        self._child = child
        self._seen = (-1, -1)
        self.poll()

    def poll(self) -> None:
        try:
            status = self._path.stat()
            seen = status.st_size, status.st_mtime_ns
        except OSError:
            seen = 0, 0
        if seen != self._seen:
            self._seen = seen
            self._child.allow(self._seconds, "one simulated run")
