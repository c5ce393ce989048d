"""Records how much of this machine's CPU time a run on a lab uses, and how much other programs use.

A lab that a run creates consists of descendants of the controller. So that process tree is the whole run: the servers,
and our controller, injectors, polls and clients. `checker.facts.cpu` subtracts what the servers report for themselves.
Other hosts may be on other machines, so nothing is recorded for them.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator

from onethrone.harness import HarnessError
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.util.process.machine_load import LocalMachine
from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.cpu_wait import TICK_NS

SAMPLE_PERIOD_S = 1.0


class ProcessTreeMeter:
    """Measures the CPU time of a process and its descendants, including those that have exited."""

    def __init__(self, root_pid: int) -> None:
        self._is_in_tree = {root_pid: True}
        """By pid. Each process is looked up only once, so that the machine's other processes cost nothing."""
        self._ticks = 0
        self.measure_ns()

    def measure_ns(self) -> int:
        """Returns the CPU time that the tree has used since the last call."""
        self._is_in_tree = {pid: self._includes(pid) for pid in linux.process_ids()}
        pids = [pid for pid, is_in_tree in self._is_in_tree.items() if is_in_tree]
        before, self._ticks = self._ticks, sum(linux.cpu_ticks_and_threads(pid)[0] for pid in pids)
        return max(0, self._ticks - before) * TICK_NS  # an orphan's time leaves the tree when it exits

    def _includes(self, pid: int) -> bool:
        """Returns True if a process is the root or one of its descendants."""
        try:
            while pid not in self._is_in_tree:
                pid = linux.read_process(pid).parent
        except ProcessLookupError:
            return False
        return self._is_in_tree[pid]


@contextlib.contextmanager
def recording_cpu_use(recorder: Recorder) -> Iterator[None]:
    """During the block, writes a `cpu-use` op for each second in which the machine is at least half busy."""
    done = threading.Event()

    def record() -> None:
        machine, run, sampled_at = LocalMachine(counts_niced=True), ProcessTreeMeter(os.getpid()), time.monotonic_ns()
        while not done.wait(SAMPLE_PERIOD_S):
            since, sampled_at = sampled_at, time.monotonic_ns()
            span_ns, busy_cores, run_ns = sampled_at - since, machine.measure().busy_cores, run.measure_ns()
            if busy_cores >= machine.cores / 2:
                outside_ns = max(0, round(busy_cores * span_ns) - run_ns)
                use = {"span_ns": span_ns, "cores": machine.cores, "run_ns": run_ns, "outside_ns": outside_ns}
                with contextlib.suppress(HarnessError):  # the recorder remembers its failure, and the run reports it
                    recorder.append_sample("cpu-use", use)

    threading.Thread(target=record, name="cpu-use", daemon=True).start()
    try:
        yield
    finally:
        done.set()
