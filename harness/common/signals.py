"""Signals while a block of the controller's code lasts: who hears them, and that the former handlers come back.

with handled((signal.SIGTERM, signal.SIGHUP), interrupt):
    ...                                               # both end it as Ctrl-C does

Python calls a handler in the main thread, between two of its steps.  A signal that comes while that thread is on its
way into a wait, or that the kernel gives to another thread, is heard only when the wait is over: of 230 searches that
were interrupted at such a moment, 10 went on.  So no wait of the main thread is long (`slices`, `completed`, `thread_map`).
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

T = TypeVar("T")
Each = TypeVar("Each")

TERMINATING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""What ends a command: Ctrl-C, `kill`, and a terminal that is closed."""

MAX_WAIT_S = 0.5
"""Maximum seconds until the main thread hears a signal that did not end its wait."""


@contextlib.contextmanager
def handled(numbers: Sequence[signal.Signals], handler: Callable[[int, FrameType | None], None]) -> Iterator[None]:
    """While this lasts, `handler` is called for these signals.  Outside of the main thread nothing changes."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = {number: signal.signal(number, handler) for number in numbers}
    try:
        yield
    finally:
        for number, former in before.items():
            signal.signal(number, former)


def interrupt(number: int, _: FrameType | None) -> None:
    """A handler: ends what runs as Ctrl-C does."""
    raise KeyboardInterrupt(f"interrupted by {signal.Signals(number).name}")


def slices(wait_s: float) -> Iterator[float]:
    """A long wait of the main thread, in waits (s) between which signals are heard; there is at least one.

    any(event.wait(slice_s) for slice_s in slices(3600))
    """
    until = time.monotonic() + wait_s
    yield min(max(0.0, wait_s), MAX_WAIT_S)
    while (left_s := until - time.monotonic()) > 0:
        yield min(left_s, MAX_WAIT_S)


def completed(futures: Iterable[Future[T]]) -> Iterator[Future[T]]:
    """Each when it is done, the first one first, in waits between which signals are heard."""
    left = set(futures)
    while left:
        done, left = wait(left, MAX_WAIT_S, FIRST_COMPLETED)
        yield from done


def thread_map(do: Callable[[Each], T], of: Collection[Each], at_once: int = 10) -> list[T]:
    """The result of `do` for each item, in order, from a thread pool.  After the first failure, which is raised, and
    after a signal, no more are begun."""
    with ThreadPoolExecutor(at_once) as pool:
        futures = [pool.submit(do, each) for each in of]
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
