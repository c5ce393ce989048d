"""Watches the free disk space of a running campaign."""

from __future__ import annotations

import math

from onethrone.harness.campaign.control.session import CampaignSession, announce

DISK_CHECK_S = 1.0
DISK_FULL = "the disk is full"


class DiskWatch:
    """Notes in the journal when space runs out or returns. `is_full` is the result of the last check."""

    def __init__(self, session: CampaignSession) -> None:
        self._session, self._state = session, session.state
        self.is_full = False
        self._checked_at = -math.inf

    def poll(self) -> None:
        """Checks the disk, at most every `DISK_CHECK_S`."""
        if self._session.clock.now() - self._checked_at >= DISK_CHECK_S:
            self.check()

    def no_room(self) -> str | None:
        """Returns why the disk has no space for another job, or None if it has enough."""
        return DISK_FULL if self._state.is_full() else self._state.low_space()

    def check(self) -> None:
        """Records whether the disk has space for another run, and stops all child processes if the disk is full."""
        why, was_full = self.no_room(), self.is_full
        self._checked_at, self.is_full = self._session.clock.now(), why == DISK_FULL
        if (bool(why), self.is_full) != (bool(self._state.totals.no_room), was_full):
            self._state.append("disk", why=why or "")
            if not self._session.stop_reason:
                announce(f"waiting for disk space: {why}" if why else "disk space is available again")
        if self.is_full:
            for worker in self._session.workers:
                if worker.child is not None:
                    worker.child.stop(DISK_FULL)
