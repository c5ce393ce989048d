"""Deadlines that grow with the slowness of the host, which the controller measures (`serve --slowness`)."""

from __future__ import annotations


class DeadlineScale:
    """Scales the time that this host has for one step.  Never for a lease, or for how long a fault lasts."""

    def __init__(self, slowness: float = 1.0, lease_s: float = 0.0) -> None:
        self.slowness = slowness
        self.lease_s = lease_s

    def scaled(self, seconds: float) -> float:
        return seconds * self.slowness

    def blocking(self, seconds: float) -> float:
        """For a step during which nobody watches or renews the lease: it grows to half a lease at most."""
        return max(seconds, min(self.scaled(seconds), self.lease_s / 2))


DEADLINES = DeadlineScale()
