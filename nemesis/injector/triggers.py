r"""Triggers: requests that wait until the server under test writes certain lines to its log.

A request's `at` postpones it to an instant, and its `when` postpones it until an event. The injector follows the file,
and starts the request as soon as the event appears. It knows nothing about the system, only what to look for:

    {"id": 17, "do": "kill", "fault": "f3", "how": "kill", "when": {"path": "/run/.../events.jsonl",
     "lines": [["\\"role\\":\\"LOOKING\\""]], "nth": 1, "after_ms": 0, "within_s": 10}}

An event is a sequence of lines, with any other lines between them. Each line is recognized by the substrings that it
contains. There are no regular expressions, so matching a line takes no longer than reading it. The rules:

1.  Only lines that are written after the request arrived count.
2.  The kernel wakes us when a file changes (inotify). Without inotify, the files are polled every 20 ms.
3.  If the event does not occur within `within_s`, the request is refused, and has no effect.
4.  A request waits until it starts, times out, is disarmed, or all faults are undone. So nothing waits forever.
5.  The response's `late_ms` is the time from the event plus `after_ms` until the fault was in effect. The event's time
    is the file's modification time, which the kernel takes from its last tick, so `late_ms` is up to 4 ms too high.
"""

from __future__ import annotations

import os
import time
from typing import Any, Callable, Sequence

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.file_streams import LINE_MAX_BYTES, FileStream
from onethrone.nemesis.injector.inotify import MODIFIED, Inotify

LINES_MAX, TEXTS_MAX, TEXT_MAX_CHARS = 8, 8, 500
"""Maximum number of lines of an event, of texts in a line, and of characters in a text."""
RANGES = {"nth": (1, 1000), "after_ms": (0, 10000), "within_s": (0, 60)}
"""The allowed range of each number in `when`. The minimum is also the default."""

Later = Callable[[float, Callable[[], None]], None]
"""Takes a delay in seconds and a function, and calls the function after the delay."""


class EventMatcher:
    """Finds one event in the lines of a log. An event without lines never happens."""

    def __init__(self, lines: Sequence[Sequence[str]]) -> None:
        self._lines = lines
        self._next = 0

    def feed(self, line: str) -> bool:
        """Takes the next line, and returns whether it completes the event."""
        if not self._lines or not all(text in line for text in self._lines[self._next]):
            return False
        self._next = (self._next + 1) % len(self._lines)
        return self._next == 0


class Trigger:
    """One request that waits for an event.

    `on_fire` receives the time at which the request was due, in monotonic nanoseconds. `on_miss` receives the reason
    why the request will never start.
    """

    def __init__(self, when: dict[str, Any], on_fire: Callable[[int], None], on_miss: Callable[[str], None]) -> None:
        self.event = EventMatcher(when["lines"])
        self.remaining: int = when["nth"]
        self.after_s: float = when["after_ms"] / 1000
        self.on_fire = on_fire
        self.on_miss = on_miss
        self.tail = FileStream("", when["path"], _end_offset(when["path"]))

    def fired_at(self) -> int | None:
        """Reads the file's new lines. Returns when the event's `nth` occurrence was written, or None if not yet.

        The time is in monotonic nanoseconds. Raises OSError.
        """
        while True:
            push = self.tail.read()
            if push is None:
                return None
            for line in push["lines"]:
                if isinstance(line, str) and self.event.feed(line):
                    self.remaining -= 1
                    if not self.remaining:
                        return time.monotonic_ns() - max(0, time.time_ns() - os.stat(self.tail.path).st_mtime_ns)


class Triggers:
    """All requests that wait for an event, by fault id."""

    def __init__(self, later: Later) -> None:
        self._later = later
        self._armed: dict[str, Trigger] = {}
        self._due: dict[str, Trigger] = {}
        """The triggers whose event has occurred, and which now wait for their `after_ms`."""
        self._inotify = Inotify()
        self.fd = self._inotify.fd
        """Readable when a file has changed; -1 without inotify."""
        self._watches: set[int] = set()

    @property
    def faults(self) -> list[str]:
        """The sorted ids of the faults that wait for their event, or for the delay after it."""
        return sorted([*self._armed, *self._due])

    def arm(self, fault_id: str, when: object, on_fire: Callable[[int], None], on_miss: Callable[[str], None]) -> None:
        """Starts to watch for the event in `when`. Later, either `on_fire` or `on_miss` is called, once.

        Raises Refused if `when` is invalid, or the fault already has a trigger.
        """
        checked = _validate(when)
        if fault_id in self._armed or fault_id in self._due:
            raise Refused("%s is already waiting for an event" % fault_id)
        trigger = self._armed[fault_id] = Trigger(checked, on_fire, on_miss)
        if self.fd >= 0:
            self._watches.add(self._inotify.watch(trigger.tail.path, MODIFIED))
        self._later(checked["within_s"], lambda: self._expire(fault_id, trigger, checked["within_s"]))

    def changed(self) -> None:
        """Consumes the pending inotify events, and polls the triggers. Call this when `fd` is readable."""
        for _ in self._inotify.changed():
            pass
        self.poll()

    def poll(self) -> None:
        """Reads the watched files, and fires or schedules the triggers whose events have occurred."""
        for fault_id, trigger in list(self._armed.items()):
            try:
                written = trigger.fired_at()
            except OSError as error:
                self.disarm(fault_id, "cannot read the server's events: %s" % error)
                continue
            if written is not None:
                self._due[fault_id] = self._armed.pop(fault_id)
                due = written + round(trigger.after_s * 1e9)
                wait_s = (due - time.monotonic_ns()) / 1e9
                if wait_s > 0:
                    self._later(wait_s, lambda f=fault_id, t=trigger, d=due: self._begin(f, t, d))  # type: ignore[misc]
                else:
                    self._begin(fault_id, trigger, due)
        if not self._armed:
            while self._watches:
                self._inotify.forget(self._watches.pop())

    def _begin(self, fault_id: str, trigger: Trigger, due: int) -> None:
        """Fires a trigger whose event and delay are over, unless it was disarmed meanwhile."""
        if self._due.get(fault_id) is trigger:
            del self._due[fault_id]
            trigger.on_fire(due)

    def _expire(self, fault_id: str, trigger: Trigger, within_s: float) -> None:
        """Handles a trigger's timeout: reads its file one last time, and disarms it if the event is missing."""
        if self._armed.get(fault_id) is trigger:
            self.poll()
        if self._armed.get(fault_id) is trigger:
            self.disarm(fault_id, "the event did not occur within %g s" % within_s)

    def disarm(self, fault_id: str, reason: str) -> bool:
        """Cancels the fault's trigger, and calls its `on_miss` with `reason`. Returns False if there is none."""
        trigger = self._armed.pop(fault_id, None) or self._due.pop(fault_id, None)
        if trigger is not None:
            trigger.on_miss(reason)
        return trigger is not None

    def disarm_all(self, reason: str) -> None:
        """Cancels every trigger, and calls each `on_miss` with `reason`."""
        for fault_id in self.faults:
            self.disarm(fault_id, reason)


def _end_offset(path: str) -> int:
    """Returns the offset after the file's last complete line, or 0 if the file does not exist.

    The file's size would not do, because a restarting server may remove an incomplete last line.
    """
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            start = file.seek(max(0, size - LINE_MAX_BYTES))
            return start + file.read(LINE_MAX_BYTES).rfind(b"\n") + 1
    except FileNotFoundError:
        return 0  # its server was never started


def _validate(when: object) -> dict[str, Any]:
    """Returns a request's `when` with its defaults filled in. Raises Refused, naming the invalid field."""
    if not isinstance(when, dict):
        raise Refused("when: must be an object")
    if not isinstance(when.get("path"), str):
        raise Refused("when: path: must be a path")
    lines = when.get("lines")
    if not isinstance(lines, list) or not 0 < len(lines) <= LINES_MAX or not all(map(_is_line, lines)):
        raise Refused("when: lines: must be 1 to %d lists of 1 to %d strings" % (LINES_MAX, TEXTS_MAX))
    checked = {"path": when["path"], "lines": lines}
    for name, (low, high) in RANGES.items():
        checked[name] = value = when.get(name, low)
        if isinstance(value, bool) or not isinstance(value, (int, float)) or not low <= value <= high:
            raise Refused("when: %s: %r is not between %d and %d" % (name, value, low, high))
    return checked


def _is_line(texts: object) -> bool:
    """Returns True if `texts` validly describes one line of an event: a short list of non-empty strings."""
    return (
        isinstance(texts, list)
        and 0 < len(texts) <= TEXTS_MAX
        and all(isinstance(text, str) and 0 < len(text) <= TEXT_MAX_CHARS for text in texts)
    )
