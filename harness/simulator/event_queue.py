"""What is still to happen in a simulated world, in the order of time.

Things of one instant happen in the order in which they were added.

The agenda is a pairing heap (Fredman, Sedgewick, Sleator and Tarjan, 1986): each thing points to its children, which
all come after it.  With `heapq`, a tuple and its numbers had to be made for each message and each timer, and that took
an eighth of a seed's time.  Compiled, this makes one object.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class Event:
    """Something that happens at `when`, in nanoseconds.  It can be added to an agenda once."""

    __slots__ = ("child", "number", "sibling", "when")

    def __init__(self, when: int) -> None:
        self.when = when
        self.number = 0
        self.child: Event | None = None
        self.sibling: Event | None = None

    def happen(self) -> None:
        raise NotImplementedError


class Call(Event):
    """A function is called.  What happens very often has a class of its own, which is faster."""

    __slots__ = ("arguments", "do")

    def __init__(self, when: int, do: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        super().__init__(when)
        self.do = do
        self.arguments = arguments

    def happen(self) -> None:
        do = self.do  # compiled, `self.do(*...)` looks it up by its name
        do(*self.arguments)


class EventQueue:
    def __init__(self) -> None:
        self.added = 0
        self._first: Event | None = None

    def add(self, happening: Event) -> None:
        self.added += 1
        happening.number = self.added
        self._first = happening if self._first is None else _meld(self._first, happening)

    def take(self, until: int) -> Event | None:
        """Removes the next thing and returns it, unless it happens after `until`."""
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


def _meld(one: Event, other: Event) -> Event:
    """The earlier of the two, with the later as its child."""
    if other.when < one.when or (other.when == one.when and other.number < one.number):
        one, other = other, one
    other.sibling, one.child = one.child, other
    return one
