"""The timeouts of SSH operations, which share one thread."""

from __future__ import annotations

import threading

from onethrone.harness.hosts.ssh.alarms import Alarms
from tests.support.injectors import wait_for


def test_only_the_block_that_takes_too_long_is_interrupted_and_no_thread_stays() -> None:
    alarms, quick, slow, long = Alarms("test alarms"), threading.Event(), threading.Event(), threading.Event()
    with alarms.after(600, long.set):
        with alarms.after(0.5, quick.set):
            pass
        with alarms.after(0.6, slow.set):
            assert slow.wait(30)
    wait_for(lambda: all(thread.name != "test alarms" for thread in threading.enumerate()), "the thread's exit")
    assert not quick.is_set()
    assert not long.is_set()
