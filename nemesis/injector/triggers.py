"""Requests that wait for an event: a line in a file, which the server under test writes when something happens to it.

The model.  `at` of a request postpones it to an instant, and `when` to an event.  The injector follows the file, and
begins as soon as the event is in it.  It knows no system, only what to look for:

    {"id": 17, "do": "kill", "fault": "f3", "how": "kill", "when": {"path": "/run/.../events.jsonl",
     "lines": [["\\"role\\":\\"LOOKING\\""]], "nth": 1, "after_ms": 0, "within_s": 10}}

An event is some lines that come one after the other, with any others between them.  Each is known by the texts that it
holds.  There are no patterns, so matching a line takes no longer than reading it.  The rules:

1.  Only lines count that are written after the request came.
2.  The kernel wakes us when a file changes (inotify).  Where it cannot, the files are polled every 20 ms.
3.  An event that does not come within `within_s` is missed: the request is refused, and nothing was done.
4.  A request waits until it begins, is missed, or is `disarmed`; healing ends it, too.  So nothing waits for ever.
5.  Its answer says how late the fault was in effect (`late_ms`): after the event was written, and `after_ms` were over.
    The file's own time says when that was, which the kernel takes from its last tick: this is up to 4 ms too long.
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
BOUNDS = {"nth": (1, 1000), "after_ms": (0, 10000), "within_s": (0, 60)}

Later = Callable[[float, Callable[[], None]], None]
"""Takes a delay in seconds and a function, and calls the function after the delay."""


class EventMatcher:
    """Finds one event in the lines of a log.  An event without lines never happens."""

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
    """One request that waits.  `on_fire` is given the time at which it was due, in ns of CLOCK_MONOTONIC."""

    def __init__(self, when: dict[str, Any], on_fire: Callable[[int], None], on_miss: Callable[[str], None]) -> None:
        self.event = EventMatcher(when["lines"])
        self.remaining: int = when["nth"]
        self.after_s: float = when["after_ms"] / 1000
        self.on_fire = on_fire
        self.on_miss = on_miss
        self.tail = FileStream("", when["path"], _end_offset(when["path"]))

    def fired_at(self) -> int | None:
        """When the event was written (CLOCK_MONOTONIC, ns), if it is in the file now.  Raises OSError."""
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
    """All requests that wait, by their faults."""

    def __init__(self, later: Later) -> None:
        self._later = later
        self._armed: dict[str, Trigger] = {}
        self._due: dict[str, Trigger] = {}
        """Those whose event came, for as long as `after_ms`."""
        self._inotify = Inotify()
        self.fd = self._inotify.fd
        """Readable when a file has changed; -1 without inotify."""
        self._watches: set[int] = set()

    @property
    def faults(self) -> list[str]:
        return sorted([*self._armed, *self._due])

    def arm(self, fault_id: str, when: object, on_fire: Callable[[int], None], on_miss: Callable[[str], None]) -> None:
        """Wait for the event, and call either `on_fire` or `on_miss`, once.  Raises Refused."""
        checked = _validate(when)
        if fault_id in self._armed or fault_id in self._due:
            raise Refused("%s is already waiting for an event" % fault_id)
        trigger = self._armed[fault_id] = Trigger(checked, on_fire, on_miss)
        if self.fd >= 0:
            self._watches.add(self._inotify.watch(trigger.tail.path, MODIFIED))
        self._later(checked["within_s"], lambda: self._expire(fault_id, trigger, checked["within_s"]))

    def changed(self) -> None:
        """`fd` is readable."""
        for _ in self._inotify.changed():
            pass
        self.poll()

    def poll(self) -> None:
        """Read the files, and fire the triggers whose events have occurred."""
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
        if self._due.get(fault_id) is trigger:
            del self._due[fault_id]
            trigger.on_fire(due)

    def _expire(self, fault_id: str, trigger: Trigger, within_s: float) -> None:
        if self._armed.get(fault_id) is trigger:
            self.poll()
        if self._armed.get(fault_id) is trigger:
            self.disarm(fault_id, "the event did not occur within %g s" % within_s)

    def disarm(self, fault_id: str, reason: str) -> bool:
        """Cancel the fault's trigger.  Returns whether there was one."""
        trigger = self._armed.pop(fault_id, None) or self._due.pop(fault_id, None)
        if trigger is not None:
            trigger.on_miss(reason)
        return trigger is not None

    def disarm_all(self, reason: str) -> None:
        for fault_id in self.faults:
            self.disarm(fault_id, reason)


def _end_offset(path: str) -> int:
    """The end of the file's last whole line; a server that starts again may remove a line that is cut."""
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            start = file.seek(max(0, size - LINE_MAX_BYTES))
            return start + file.read(LINE_MAX_BYTES).rfind(b"\n") + 1
    except FileNotFoundError:
        return 0  # its server was never started


def _validate(when: object) -> dict[str, Any]:
    """The request's `when`.  Raises Refused, naming the field."""
    if not isinstance(when, dict):
        raise Refused("when: must be an object")
    if not isinstance(when.get("path"), str):
        raise Refused("when: path: must be a path")
    lines = when.get("lines")
    if not isinstance(lines, list) or not 0 < len(lines) <= LINES_MAX or not all(map(_is_line, lines)):
        raise Refused("when: lines: must be 1 to %d lists of 1 to %d strings" % (LINES_MAX, TEXTS_MAX))
    checked = {"path": when["path"], "lines": lines}
    for name, (low, high) in BOUNDS.items():
        checked[name] = value = when.get(name, low)
        if isinstance(value, bool) or not isinstance(value, (int, float)) or not low <= value <= high:
            raise Refused("when: %s: %r is not between %d and %d" % (name, value, low, high))
    return checked


def _is_line(texts: object) -> bool:
    return (
        isinstance(texts, list)
        and 0 < len(texts) <= TEXTS_MAX
        and all(isinstance(text, str) and 0 < len(text) <= TEXT_MAX_CHARS for text in texts)
    )
