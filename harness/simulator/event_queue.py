"""The future events of a simulation, in time order. Simultaneous events fire in the order in which they were added.

The queue is a pairing heap (Fredman, Sedgewick, Sleator and Tarjan, 1986): each event points to its children, which all
come after it. `heapq` needs a tuple and boxed integers for each message and timer, which took an eighth of a seed's
time. When compiled, this heap allocates one object for each event.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class Event:
    """An event that fires at `when`, in nanoseconds. It can be added to a queue only once."""

    __slots__ = ("child", "number", "sibling", "when")

    def __init__(self, when: int) -> None:
        self.when = when
        self.number = 0
        self.child: Event | None = None
        self.sibling: Event | None = None

    def fire(self) -> None:
        raise NotImplementedError


class Call(Event):
    """An event that calls a function. Frequent events have classes of their own, which is faster."""

    __slots__ = ("arguments", "callback")

    def __init__(self, when: int, callback: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        super().__init__(when)
        self.callback = callback
        self.arguments = arguments

    def fire(self) -> None:
        callback = self.callback  # compiled, `self.callback(*...)` looks it up by its name
        callback(*self.arguments)


class EventQueue:
    def __init__(self) -> None:
        self.added = 0
        self._first: Event | None = None

    def add(self, event: Event) -> None:
        self.add_as(event, self.reserve())

    def reserve(self) -> int:
        """Reserve a place among simultaneous events, for an event whose time is not known yet."""
        self.added += 1
        return self.added

    def add_as(self, event: Event, number: int) -> None:
        """Add an event as if it had been added when `number` was reserved.  One event at a time may use a number."""
        event.number = number
        self._first = event if self._first is None else _meld(self._first, event)

    def pop(self, until: int) -> Event | None:
        """Remove and return the next event, or return None if there is none up to `until`."""
        first = self._first
        if first is None or first.when > until:
            return None
        child, first.child = first.child, None
        pairs: Event | None = None
        while child is not None:  # two by two, into a list that begins with the last pair
            pair, other, child = child, child.sibling, None
            if other is not None:
                child = other.sibling
                pair = _meld(pair, other)
            pair.sibling, pairs = pairs, pair
        self._first = None
        while pairs is not None:
            pair, pairs = pairs, pairs.sibling
            pair.sibling = None
            self._first = pair if self._first is None else _meld(self._first, pair)
        return first


def _meld(first: Event, second: Event) -> Event:
    """Make the later event a child of the earlier one, and return the earlier one."""
    if second.when < first.when or (second.when == first.when and second.number < first.number):
        first, second = second, first
    second.sibling, first.child = first.child, second
    return first
