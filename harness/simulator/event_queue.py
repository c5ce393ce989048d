"""A simulation's future events, in time order. Simultaneous events fire in the order in which they were added."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Any


class Event:
    """An event that fires at `when`, in nanoseconds."""

    __slots__ = ("when",)

    def __init__(self, when: int) -> None:
        self.when = when

    def fire(self) -> None:
        """Performs the event's action. Subclasses implement this."""
        raise NotImplementedError


class Call(Event):
    """An event that calls a function. Frequent events have classes of their own, which is faster."""

    __slots__ = ("arguments", "callback")

    def __init__(self, when: int, callback: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        super().__init__(when)
        self.callback = callback
        self.arguments = arguments

    def fire(self) -> None:
        """Calls the callback with its arguments."""
        self.callback(*self.arguments)


class EventQueue:
    """A priority queue of events, ordered by their time and then by the order in which they were added."""

    def __init__(self) -> None:
        self.added = 0
        self._heap: list[tuple[int, int, Event]] = []

    def add(self, event: Event) -> None:
        """Adds an event, which fires after all simultaneous events that were added before it."""
        self.add_as(event, self.reserve())

    def reserve(self) -> int:
        """Reserves a place among simultaneous events, and returns its number for a later `add_as`."""
        self.added += 1
        return self.added

    def add_as(self, event: Event, number: int) -> None:
        """Add an event as if it had been added when `number` was reserved.  One event at a time may use a number."""
        heapq.heappush(self._heap, (event.when, number, event))

    def pop(self, until: int) -> Event | None:
        """Remove and return the next event, or return None if there is none up to `until`."""
        if not self._heap or self._heap[0][0] > until:
            return None
        return heapq.heappop(self._heap)[2]
