"""Calls the webhook of a campaign at the first failure, and when the campaign ends.

A child process sends it, so a server that is slow, wrong or gone never holds the runs up.  A first failure is announced
once, also if the campaign is resumed: the journal has an entry for it.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from onethrone.harness.campaign import follow_up
from onethrone.harness.campaign.child import Child
from onethrone.harness.campaign.plan import END, FIRST_FAILURE, VIOLATION
from onethrone.harness.campaign.state import CampaignState

DEADLINE_S = 60.0
"""For all tries together: a server may send a byte now and then for ever."""


class Notifier:
    """Sends what the plan asks for, beside a campaign that goes on."""

    def __init__(self, books: CampaignState, say: Callable[[str], None]) -> None:
        self._books = books
        self._say = say
        self._on = books.plan.notify.on if books.plan.notify.url else ()
        self._expected = {setting.name for setting in books.plan.settings if setting.expect == VIOLATION}
        self._child: Child | None = None

    def look(self) -> None:
        """Begin what is due, and see what became of the last one.  Never waits."""
        if self._child is not None:
            self._is_over()
        elif FIRST_FAILURE in self._on and self._is_failure_new():
            self._books.note("announce", event=FIRST_FAILURE)
            self._begin(FIRST_FAILURE)

    def finish(self) -> None:
        """The campaign has ended: send that, and wait until it is sent, or given up."""
        self._wait()
        if END in self._on:
            self._begin(END)
            self._wait()

    def _is_failure_new(self) -> bool:
        tally = self._books.tally
        return not tally.announced and any(group.setting not in self._expected for group in tally.groups.values())

    def _begin(self, event: str) -> None:
        folder = self._books.folder / ".notify"
        try:
            folder.mkdir(exist_ok=True)
            self._child = Child(["notify", str(self._books.folder), event], folder, end_s=1.0)
            self._child.allow(DEADLINE_S, "the webhook's server")
        except OSError as error:
            self._say(f"the webhook was not called: {error.strerror}")

    def _wait(self) -> None:
        while self._child is not None and not self._is_over():
            time.sleep(0.05)

    def _is_over(self) -> bool:
        assert self._child is not None
        code = self._child.poll()
        if code is None:
            return False
        if code:
            why = self._child.why or follow_up.exit_reason(code, self._books.folder / ".notify")
            self._say(f"the webhook was not called: {why}")
        self._child = None
        return True
