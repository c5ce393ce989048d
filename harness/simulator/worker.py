"""Worker processes that run seeds, on this machine or as children of Dask's workers.

A worker process imports nothing of the simulator before it has chosen the compiled modules or the sources
(`harness.simulator.compiled`).  A Dask worker cannot make that choice itself: it has imported the sources by the time
that it unpickles a task, and `explore` needs them there.  So each of its threads hands its tasks to a child process.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from multiprocessing import current_process, parent_process
from multiprocessing.context import SpawnContext, SpawnProcess
from typing import Any, TypeVar

from onethrone.harness.simulator import compiled

T = TypeVar("T")


def make_processes(jobs: int, *, daemon: bool = False) -> ProcessPoolExecutor:
    """A pool with the given number of processes.  With `daemon`, it need not be shut down before we exit.

    Processes are not recycled between batches: memory is flat over seeds (tests/benchmarks), and a pool that
    replaces its processes may wait forever for the last ones (python/cpython#115634).
    """
    with _safe_path():  # the pool starts multiprocessing's resource tracker
        return ProcessPoolExecutor(
            jobs, mp_context=_DaemonContext() if daemon else _SafeContext(), initializer=_prepare
        )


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


class _DaemonProcess(_SafeProcess):
    def start(self) -> None:
        self.daemon = True
        super().start()


class _DaemonContext(SpawnContext):
    Process = _DaemonProcess


def _prepare() -> None:
    """Ignore Ctrl-C (the parent handles it), exit with the parent, and load the simulator."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_die_with_parent, daemon=True).start()
    compiled.use()
    from onethrone.harness.simulator import run  # noqa: F401 - so that it is loaded by now

    compiled.collect_seldom()


def _die_with_parent() -> None:
    """Without this a worker of a sweep that was killed waits for its next batch forever."""
    parent = parent_process()
    if parent is not None:
        parent.join()
        os._exit(1)


# ---- on a Dask cluster -----------------------------------------------------------------------------------------------


class ChildDied(Exception):
    """The child of a Dask worker died during a task.  The next task gets a new one."""


class DaskExecutor(Executor):
    """Wraps Dask's executor, so that each task runs in a worker process."""

    def __init__(self, dask_executor: Executor) -> None:
        self._dask_executor = dask_executor

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        return self._dask_executor.submit(_call_in_child, fn, *args, **kwargs)


class _Child(threading.local):
    pool: ProcessPoolExecutor | None = None
    started_without_build = False


_child = _Child()


def _call_in_child(function: Callable[..., T], *args: Any, **kwargs: Any) -> T:
    if _child.pool is not None and _child.started_without_build and compiled.is_built():
        _child.pool.shutdown()
        _child.pool = None
    if _child.pool is None:
        # Dask's nanny makes its worker a daemon, which may not have children lest they outlive it.  Ours never do.
        current_process().daemon = False
        _child.started_without_build = compiled.is_missing()
        _child.pool = make_processes(1, daemon=True)
    try:
        return _child.pool.submit(function, *args, **kwargs).result()
    except BrokenProcessPool as error:
        _child.pool.shutdown()
        _child.pool = None
        raise ChildDied(str(error)) from None
