"""A log that strangers cannot fill: lines have a budget, and what is over it is counted.

The first `BURST` lines of each level in each `WINDOW_S` are written.  The others are counted, and the count is written
when the next window begins.  A line has at most `MAX_LENGTH` characters, without control characters, whatever name or
text it quotes.  So strangers can add 12 kB of each level to the log in ten seconds, whatever they do, and what they do
at one level hides nothing of another.  The agent's own lines, such as those about its states, have no budget.

Example, with 200 bad connections in a second:

    20 lines "closing election connection of ...", and ten seconds later "180 more warnings were left out, ..."
"""

from __future__ import annotations

import time
from typing import Callable, Dict

BURST = 20
WINDOW_S = 10.0
MAX_LENGTH = 500
_NAMES = {"WARN": "warnings", "ERROR": "errors"}


class RateLimitedLog:
    """`log(level, text)` with the budget above; `clock` gives seconds."""

    def __init__(self, log: Callable[[str, str], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._log = log
        self._clock = clock
        self._ends_at = 0.0
        self._counts: Dict[str, int] = {}
        """Lines of each level in this window."""

    def log(self, level: str, text: str) -> None:
        self.tell_left_out()
        count = self._counts[level] = self._counts.get(level, 0) + 1
        if count <= BURST:
            shown = text if text.isprintable() else repr(text)[1:-1]
            self._log(level, shown if len(shown) <= MAX_LENGTH else shown[: MAX_LENGTH - 3] + "...")

    def tell_left_out(self) -> None:
        """To be called now and then: a window that is over, and what was left out in it."""
        now = self._clock()
        if now >= self._ends_at:
            counts, self._counts, self._ends_at = self._counts, {}, now + WINDOW_S
            for level, count in counts.items():
                if count > BURST:
                    what = _NAMES.get(level, "lines")
                    self._log(level, "%d more %s were left out, to keep this log short" % (count - BURST, what))
