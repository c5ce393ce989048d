"""Temporary signal handlers, and waits that a signal can interrupt.

with handled((signal.SIGTERM, signal.SIGHUP), interrupt):
    ...                                               # both end it as Ctrl-C does

Python calls a handler in the main thread, between two of its steps.  A signal that comes while that thread is on its
way into a wait, or that the kernel gives to another thread, is handled only when the wait is over: of 230 searches that
were interrupted at such a moment, 10 went on.  So the main thread waits in `slices`, also in `completed` and
`thread_map`.
"""

from __future__ import annotations

import contextlib
import signal
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from types import FrameType
from typing import TypeVar

from onethrone.harness.common.embedding import is_embedded

T = TypeVar("T")
Item = TypeVar("Item")

TERMINATING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""What ends a command: Ctrl-C, `kill`, and a terminal that is closed."""

MAX_WAIT_S = 0.5
"""Maximum seconds until the main thread handles a signal that did not end its wait."""


@contextlib.contextmanager
def handled(numbers: Sequence[signal.Signals], handler: Callable[[int, FrameType | None], None]) -> Iterator[None]:
    """While this lasts, `handler` is called for these signals.  Not if embedded, nor outside the main thread.

    A signal that is ignored stays so: that is how `nohup` keeps a command alive when its terminal closes.
    """
    if is_embedded() or threading.current_thread() is not threading.main_thread():
        yield
        return
    heeded = [number for number in numbers if signal.getsignal(number) is not signal.SIG_IGN]
    before = {number: signal.signal(number, handler) for number in heeded}
    try:
        yield
    finally:
        for number, previous in before.items():
            signal.signal(number, previous)


def interrupt(number: int, _: FrameType | None) -> None:
    """A handler: ends what runs as Ctrl-C does."""
    raise KeyboardInterrupt(f"interrupted by {signal.Signals(number).name}")


def slices(wait_s: float) -> Iterator[float]:
    """A long wait of the main thread, in waits (s) between which signals are handled; there is at least one.

    any(event.wait(slice_s) for slice_s in slices(3600))
    """
    until = time.monotonic() + wait_s
    yield min(max(0.0, wait_s), MAX_WAIT_S)
    while (remaining_s := until - time.monotonic()) > 0:
        yield min(remaining_s, MAX_WAIT_S)


def completed(futures: Iterable[Future[T]]) -> Iterator[Future[T]]:
    """Each when it is done, the first one first, in waits between which signals are handled."""
    pending = set(futures)
    while pending:
        done, pending = wait(pending, MAX_WAIT_S, FIRST_COMPLETED)
        yield from done


def thread_map(function: Callable[[Item], T], items: Collection[Item], workers: int = 10) -> list[T]:
    """Like `map`, on a thread pool.  No more calls start after a signal, or after a failure, which is raised."""
    with ThreadPoolExecutor(workers) as pool:
        futures = [pool.submit(function, item) for item in items]
        try:
            for future in completed(futures):
                future.result()
        finally:
            for future in futures:
                future.cancel()
    return [future.result() for future in futures]


def result(future: Future[T]) -> T:
    """What it returns, or raises, when it is done."""
    return next(completed([future])).result()
