"""Deadlines that grow with the slowness of the host, which the controller measures (`serve --slowness`)."""

from __future__ import annotations

DEFAULT_STOP_S = 10.0
"""Seconds between SIGTERM and SIGKILL."""
STEP_DOWN_S = 5.0
"""Maximum seconds for a server to answer a request to step down, unless its definition has `step_down_s`."""


class DeadlineScale:
    """Extends timeouts on a slow host. It never changes `heal_after_s` or how long a fault lasts."""

    def __init__(self, slowness: float = 1.0, heal_after_s: float = 0.0) -> None:
        self.slowness = slowness
        self.heal_after_s = heal_after_s

    def scaled(self, seconds: float) -> float:
        """Returns a timeout multiplied by the host's slowness."""
        return seconds * self.slowness

    def blocking(self, seconds: float) -> float:
        """Returns the scaled timeout for a step that blocks the event loop, so no heartbeat is read.

        Scaling raises the timeout to at most half of `heal_after_s`, and never lowers it.
        """
        return max(seconds, min(self.scaled(seconds), self.heal_after_s / 2))


DEADLINES = DeadlineScale()
