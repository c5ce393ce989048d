"""A log that peers and clients cannot flood: lines have a budget, and those over it are only counted.

The first `BURST` lines of each level in each `WINDOW_S` are written.  The count of the others is written when the next
window starts.  A line has at most `MAX_LENGTH` characters and no control characters, whatever it quotes.  So an
attacker can add 12 kB per level in ten seconds, and a flood at one level hides nothing at another.  The agent's own
lines, such as those about its states, have no budget.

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
    """Wraps a `log(level, text)` function, and limits its lines per level and time window. `clock` returns seconds."""

    def __init__(self, log: Callable[[str, str], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._log = log
        self._clock = clock
        self._ends_at = 0.0
        self._counts: Dict[str, int] = {}
        """Lines of each level in this window."""

    def log(self, level: str, text: str) -> None:
        """Logs a line, escaped and shortened, or only counts it if its level has reached the limit for this window."""
        self.flush()
        count = self._counts[level] = self._counts.get(level, 0) + 1
        if count <= BURST:
            line = text if text.isprintable() else repr(text)[1:-1]
            self._log(level, line if len(line) <= MAX_LENGTH else line[: MAX_LENGTH - 3] + "...")

    def flush(self) -> None:
        """Logs how many lines were dropped and starts a new window, if the current one is over. Call this regularly."""
        now = self._clock()
        if now >= self._ends_at:
            counts, self._counts, self._ends_at = self._counts, {}, now + WINDOW_S
            for level, count in counts.items():
                if count > BURST:
                    noun = _NAMES.get(level, "lines")
                    self._log(level, "%d more %s were suppressed to keep this log short" % (count - BURST, noun))
