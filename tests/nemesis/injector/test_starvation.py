"""How late the injector wakes, and what it makes of that.  Times are milliseconds; 50 after the last is in time."""

from __future__ import annotations

from typing import Any

from onethrone.nemesis.injector.starvation import LATE_S, PERIOD_S, RECOVERED_S, WakeupTracker

MS = 1_000_000
IN_TIME = round(PERIOD_S * 1000)
LATE = IN_TIME + round(LATE_S * 1000)
"""A sleep that is just not late."""


class Sleeper:
    def __init__(self) -> None:
        self.now = 1000
        self.wakes = WakeupTracker(self.now * MS)
        self.events: list[tuple[str, dict[str, Any]]] = []

    def sleeps(self, *lengths: int) -> Sleeper:
        for length in lengths:
            self.now += length
            event = self.wakes.wake(self.now * MS)
            self.events += [event] if event is not None else []
        return self

    def named(self) -> list[tuple[str, int]]:
        return [(name, fields["host_time"] // MS) for name, fields in self.events]


def for_ms(ms: int) -> list[int]:
    return [IN_TIME] * (ms // IN_TIME)


def test_a_host_in_time_says_nothing() -> None:
    assert Sleeper().sleeps(*for_ms(60_000), LATE, IN_TIME, LATE).events == []


def test_a_host_is_starved_since_the_last_wake_in_time() -> None:
    sleeper = Sleeper().sleeps(*for_ms(500), LATE + 1)
    assert sleeper.events == [("starved", {"late_ns": (LATE + 1 - IN_TIME) * MS, "host_time": 1500 * MS})]


def test_it_has_recovered_after_a_whole_while_in_time() -> None:
    whole = round(RECOVERED_S * 1000)
    sleeper = Sleeper().sleeps(400, *for_ms(whole - IN_TIME))
    assert sleeper.named() == [("starved", 1000)]
    sleeper.sleeps(IN_TIME)
    assert sleeper.named() == [("starved", 1000), ("recovered", 1400 + whole)]
    assert sleeper.events[-1][1] == {
        "lasted_ns": (400 + whole) * MS,
        "longest_ns": 350 * MS,
        "host_time": (1400 + whole) * MS,
    }


def test_a_host_that_is_late_again_and_again_is_starved_once_and_tells_the_longest_delay() -> None:
    sleeper = Sleeper()
    for late in (300, 900, 200):
        sleeper.sleeps(late, *for_ms(800))
    sleeper.sleeps(*for_ms(1000))
    assert [name for name, _ in sleeper.events] == ["starved", "recovered"]
    assert sleeper.events[-1][1]["longest_ns"] == 850 * MS
    sleeper.sleeps(300, *for_ms(2000))
    assert [name for name, _ in sleeper.events] == ["starved", "recovered"] * 2
    assert sleeper.events[-1][1]["longest_ns"] == 250 * MS


def test_a_stall_is_reported_while_it_lasts_and_once() -> None:
    sleeper = Sleeper().sleeps(*for_ms(500))
    checks = [sleeper.wakes.check((1500 + ms) * MS) for ms in (IN_TIME, LATE, 5000, 6000)]
    assert [event and event[0] for event in checks] == [None, None, "starved", None]
    sleeper.sleeps(9000, *for_ms(1000))
    ((name, fields),) = sleeper.events
    assert (name, fields["longest_ns"]) == ("recovered", (9000 - IN_TIME) * MS)
