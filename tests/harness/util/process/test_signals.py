"""Signals are heard soon, whichever thread of the process the kernel gives them to."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from concurrent.futures import Future

import pytest

from onethrone.harness.util.process import signals


def in_slices(waiting: threading.Event) -> None:
    for slice_s in signals.slices(3600):
        waiting.set()
        threading.Event().wait(slice_s)


def for_a_future(waiting: threading.Event) -> None:
    waiting.set()
    never: Future[None] = Future()
    signals.result(never)


@pytest.mark.parametrize("wait", [in_slices, for_a_future])
def test_a_signal_that_another_thread_received_ends_a_long_wait_of_the_main_thread(
    wait: Callable[[threading.Event], None],
) -> None:
    waiting = threading.Event()

    def receive() -> None:
        waiting.wait(60)
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
        signal.sigtimedwait([], 60)  # it stays, as a thread of a pool would

    receiver = threading.Thread(target=receive, daemon=True)
    receiver.start()
    with signals.handled([signal.SIGTERM], signals.interrupt), pytest.raises(KeyboardInterrupt, match="SIGTERM"):
        wait(waiting)


def test_the_slices_of_a_wait_that_is_over_are_one_look() -> None:
    assert list(signals.slices(-1.0)) == [0.0]
    assert list(signals.slices(0.0)) == [0.0]
