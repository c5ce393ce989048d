"""A process of a pool that runs seeds; it imports nothing of the simulator before it has chosen how to run it."""

from __future__ import annotations

import os
import signal
import threading
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context, parent_process

from harness.simulator import compiled


def make_processes(jobs: int) -> ProcessPoolExecutor:
    """A pool with the given number of processes.

    Processes are not recycled between batches: memory is flat over seeds (tests/benchmarks), and a pool that
    replaces its processes may wait for ever for the last ones (python/cpython#115634).
    """
    return ProcessPoolExecutor(jobs, mp_context=get_context("spawn"), initializer=_prepare)


def _prepare() -> None:
    """Ctrl-C is for the sweep, whose death is ours too."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_die_with_parent, daemon=True).start()
    compiled.use()
    from harness.simulator import run  # noqa: F401 - so that it is loaded by now

    compiled.collect_seldom()


def _die_with_parent() -> None:
    """Without this a worker of a sweep that was killed waits for its next batch for ever."""
    parent = parent_process()
    if parent is not None:
        parent.join()
        os._exit(1)
