"""The event queue returns events in time order, and simultaneous ones in the order in which they were added."""

from __future__ import annotations

import random

from onethrone.harness.simulator.event_queue import Event, EventQueue


def test_it_gives_what_a_stable_sort_gives_and_nothing_early() -> None:
    rng, event_queue, now = random.Random(1), EventQueue(), 0
    waiting: list[Event] = []
    for _ in range(300):
        for _ in range(rng.randrange(12)):
            waiting.append(Event(now + rng.choice((0, 1, 2, 5, 100))))
            event_queue.add(waiting[-1])
        now += rng.randrange(4)
        due = sorted((one for one in waiting if one.when <= now), key=lambda one: one.when)
        waiting = [one for one in waiting if one.when > now]
        assert [event_queue.pop(now) for _ in range(len(due) + 1)] == [*due, None]
