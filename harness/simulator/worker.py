"""Worker processes that run seeds on this machine."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import parent_process
from multiprocessing.context import SpawnContext, SpawnProcess


def make_processes(jobs: int) -> ProcessPoolExecutor:
    """A pool with the given number of processes.

    Processes are not recycled between batches: memory is flat over seeds (tests/benchmarks), and a pool that
    replaces its processes may wait forever for the last ones (python/cpython#115634).
    """
    with _safe_path():  # the pool starts multiprocessing's resource tracker
        return ProcessPoolExecutor(jobs, mp_context=_SafeContext(), initializer=_prepare)


@contextlib.contextmanager
def _safe_path() -> Iterator[None]:
    """Start Python as with -P.  multiprocessing uses `python -c`, which would import from the working directory."""
    previous = os.environ.get("PYTHONSAFEPATH")
    os.environ["PYTHONSAFEPATH"] = "1"
    try:
        yield
    finally:
        if previous is None:
            os.environ.pop("PYTHONSAFEPATH", None)
        else:
            os.environ["PYTHONSAFEPATH"] = previous


class _SafeProcess(SpawnProcess):
    def start(self) -> None:
        with _safe_path():
            super().start()


class _SafeContext(SpawnContext):
    Process = _SafeProcess


def _prepare() -> None:
    """Ignore Ctrl-C (the parent handles it), and exit with the parent."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_die_with_parent, daemon=True).start()


def _die_with_parent() -> None:
    """Without this a worker of a sweep that was killed waits for its next batch forever."""
    parent = parent_process()
    if parent is not None:
        parent.join()
        os._exit(1)
