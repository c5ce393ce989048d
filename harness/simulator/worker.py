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
    """Returns a pool of `jobs` worker processes, which ignore Ctrl-C and exit when their parent dies.

    Processes are not recycled between batches: memory is flat over seeds (tests/benchmarks), and a pool that
    replaces its processes may wait forever for the last ones (python/cpython#115634).
    """
    with _safe_path():  # the pool starts multiprocessing's resource tracker
        return ProcessPoolExecutor(jobs, mp_context=_SafeContext(), initializer=_prepare)


@contextlib.contextmanager
def _safe_path() -> Iterator[None]:
    """Sets PYTHONSAFEPATH during the block, so that new Python processes do not import from the working directory.

    multiprocessing starts them with `python -c`, which otherwise would.
    """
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
    """A spawned process that does not import modules from the working directory while it starts."""

    def start(self) -> None:
        """Starts the process with PYTHONSAFEPATH set."""
        with _safe_path():
            super().start()


class _SafeContext(SpawnContext):
    """A multiprocessing context that creates each process as a `_SafeProcess`."""

    Process = _SafeProcess


def _prepare() -> None:
    """Sets up a worker process to ignore Ctrl-C, which the parent handles, and to exit when the parent does."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_die_with_parent, daemon=True).start()


def _die_with_parent() -> None:
    """Waits for the parent process to end and then exits, so that an orphaned worker does not wait forever."""
    parent = parent_process()
    if parent is not None:
        parent.join()
        os._exit(1)
