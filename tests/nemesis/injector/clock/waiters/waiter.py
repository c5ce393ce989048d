"""Waits for 20 ms in every way, again and again.  test_timed_waits.py describes the output."""

from __future__ import annotations

import asyncio
import ctypes
import multiprocessing
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable

STEP_S = 0.02
LIBC = ctypes.CDLL(None)


def alarm() -> None:
    signal.setitimer(signal.ITIMER_REAL, STEP_S)
    signal.sigwait([signal.SIGALRM])


def foreign() -> None:
    LIBC.clock_nanosleep(1, 1, (ctypes.c_long * 2)(*divmod(time.monotonic_ns() + 20_000_000, 10**9)), None)


def repeat(name: str, wait: Callable[[], object]) -> None:
    while True:
        before = time.monotonic()
        wait()
        os.write(1, f"{'WRONG-' * (time.monotonic() < before)}{name} {time.time():.0f}\n".encode())


if __name__ == "__main__":
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    semaphore = multiprocessing.get_context("fork").Semaphore(0)
    ways: dict[str, Callable[[], object]] = {
        "sleep": lambda: time.sleep(STEP_S),
        "event": lambda: threading.Event().wait(STEP_S),
        "semaphore_wall": lambda: semaphore.acquire(timeout=STEP_S),
        "select": lambda: select.select([], [], [], STEP_S),
        "asyncio": lambda: asyncio.run(asyncio.sleep(STEP_S)),
        "child": lambda: subprocess.run(["sleep", str(STEP_S)], check=True),
        "alarm": alarm,
        "foreign": foreign,
    }
    os.write(1, b"%d\n" % (len(ways) + 1))
    if not os.fork():
        repeat("forked", ways["sleep"])
    for way in ways.items():
        threading.Thread(target=repeat, args=way).start()
    signal.pause()
