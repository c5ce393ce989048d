"""A queue of calls that one background thread makes in order.

The thread that reads an injector's channel must always be ready for the next reply. Parsing a server's log can take
far longer than receiving it, so that thread only queues the log lines and events here.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable

IDLE_S = 2.0
"""Seconds without work after which the thread ends. The next call starts a new one."""


class DeliveryQueue:
    """Makes calls one after the other, in the order in which they were added. Any thread may use it.

    Args:
        name: The name of the background thread.
        on_error: Receives the exception if a call raises one. No call is made after that.
    """

    def __init__(self, name: str, on_error: Callable[[Exception], None]) -> None:
        self.added = 0
        """The number of calls that were added so far."""
        self._name = name
        self._on_error = on_error
        self._calls: deque[Callable[[], None]] = deque()
        self._finished = 0
        self._changed = threading.Condition()
        self._has_thread = False
        self._is_closed = False

    def add(self, call: Callable[[], None]) -> None:
        """Queues a call, unless the queue is closed."""
        with self._changed:
            self.added += 1
            if self._is_closed:
                return
            self._calls.append(call)
            self._changed.notify_all()
            if not self._has_thread:
                self._has_thread = True
                threading.Thread(target=self._work, name=self._name, daemon=True).start()

    def wait_for(self, count: int, timeout_s: float) -> bool:
        """Waits until the first `count` calls have returned, or the queue is closed. Returns False on a timeout."""
        with self._changed:
            return self._changed.wait_for(lambda: self._finished >= count or self._is_closed, timeout_s)

    def close(self) -> None:
        """Drops the calls that have not begun, and all later ones."""
        with self._changed:
            self._is_closed = True
            self._calls.clear()
            self._changed.notify_all()

    def _work(self) -> None:
        """Makes the queued calls until the queue is idle or closed. A call that raises is reported, and closes the
        queue.
        """
        while (call := self._next_call()) is not None:
            try:
                call()
            except Exception as error:  # noqa: BLE001 - the owner decides what a failure means
                try:
                    self._on_error(error)
                finally:
                    self.close()
            with self._changed:
                self._finished += 1
                self._changed.notify_all()

    def _next_call(self) -> Callable[[], None] | None:
        """Waits for the next call and returns it. Returns None if the queue is idle or closed; the thread must then
        exit.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._calls or self._is_closed, IDLE_S)
            if self._calls:
                return self._calls.popleft()
            self._has_thread = False
            return None
