"""Deadlines that grow with the slowness of the host, which the controller measures (`serve --slowness`)."""

from __future__ import annotations


class DeadlineScale:
    """Scales the time that this host has for one step.  Never `heal_after_s`, or how long a fault lasts."""

    def __init__(self, slowness: float = 1.0, heal_after_s: float = 0.0) -> None:
        self.slowness = slowness
        self.heal_after_s = heal_after_s

    def scaled(self, seconds: float) -> float:
        return seconds * self.slowness

    def blocking(self, seconds: float) -> float:
        """For a step during which no heartbeat is read: it grows to half of `heal_after_s` at most."""
        return max(seconds, min(self.scaled(seconds), self.heal_after_s / 2))


DEADLINES = DeadlineScale()
