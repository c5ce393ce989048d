"""What the lines between two reports of a server show: that it was alive, or that we have missed some news.

    leads . . . snapshot            (silence)            banner  banner  starts
                ^ its last sign of life

The rules:

1.  The lines just before a report may already belong to it: a new process prints a banner, and a leader that is cut off
    complains.  So the server was last seen in its old state where the longest recent silence began.
2.  A `contact` shows that its leader was still at work.  It is no op; the next report says when the last one was.
3.  A line that no reader understood is `unclear` if it speaks of a leader, and contradicts the server's state.
4.  A report says so if the server may have had a leader before it, without a line about that.
"""

from __future__ import annotations

import re
from collections import deque

from onethrone.harness.systems.logs.log_formats import QUIET_NS
from onethrone.harness.systems.logs.log_timestamps import SECOND_NS
from onethrone.harness.systems.reports import StateReport

RECENT_NS = 60 * SECOND_NS
"""Maximum time that a server takes to start, or to give up the lead."""
SILENCE_MIN_NS = SECOND_NS // 2
"""A shorter pause between two lines is no silence."""
SILENCE_MAX_NS = 10 * SECOND_NS
"""Silences of this length count as equally long, so the last one wins."""
LATE_NS = 10 * SECOND_NS
"""Requests that began without a leader may fail for this long after an election."""

_HAS_NO_LEADER = re.compile(
    r"\b(?:no|lost|without an?) (?:\w+ ){0,2}leader|leadership (?:was )?lost|(?<!not )\bstepp(?:ed|ing) down\b"
)
_HAS_LEADER = re.compile(
    r"\b(?:new|elected|became|following|promoted|is now|i am|we have) (?:\S+ ){0,3}leader\b(?! because i am not)"
    r"|leadership acquired|election won"
)


class SignsOfLife:
    """Follows the lines of one server."""

    def __init__(self) -> None:
        self._silences: deque[tuple[int, int]] = deque()
        """The end and the length of each recent silence that no later one outlasts."""
        self._last_ns: int | None = None
        self._contacts: dict[str | None, int] = {}
        self._last: dict[str | None, StateReport] = {}
        self._uncertainties: dict[str, int] = {}
        self._timeout: str | None = None
        """On whom it has timed out by the present line; empty for nobody."""

    def line(self, at_ns: int) -> None:
        """Takes the time of the next line."""
        silences, length_ns = self._silences, 0 if self._last_ns is None else at_ns - self._last_ns
        self._last_ns, self._timeout = at_ns, None
        if length_ns >= SILENCE_MIN_NS:
            self._uncertainties |= {"after_silence": True} if length_ns > QUIET_NS else {}
            while silences and min(silences[-1][1], SILENCE_MAX_NS) <= length_ns:
                silences.pop()
            silences.append((at_ns, length_ns))
        while len(silences) > 1 and silences[0][0] < at_ns - RECENT_NS:
            silences.popleft()

    def timed_out(self, leader: str | None) -> None:
        """Rule 4.  The server has given up on a leader, or on waiting for one."""
        self._timeout = leader or ""

    def contact(self, group: str | None, at_ns: int) -> None:
        """Note that the group's leader was still at work at this time (rule 2)."""
        if group in self._last:
            self._contacts[group] = at_ns
            self._silences.clear()

    def report(self, state: StateReport | None, at_ns: int) -> dict[str, int]:
        """Takes a state, or None for a start or a stop.  Returns the fields that its op gets by these rules."""
        times = {"alive_ago_ns": self._silences[0][0] - self._silences[0][1]} if self._silences else {}
        if (group := state.group if state else None) in self._contacts:
            times["contact_ago_ns"] = self._contacts.pop(group)
        if state and self._was_led(self._last.get(group), state):
            self._uncertainties["after_missing_lines"] = True
        if state is None:
            self._last.clear()
            self._contacts.clear()
        else:
            self._last[group] = state
        if len(self._last) < 2:  # else another group's report may follow the same silence
            self._silences.clear()
        uncertainties, self._uncertainties = self._uncertainties, {}
        return {name: max(0, at_ns - time) for name, time in times.items()} | uncertainties

    def _was_led(self, last: StateReport | None, state: StateReport) -> bool:
        """Rule 4.  A follower that names no leader had one, unless it times out on nobody.  No leader times out."""
        if state.role != "LOOKING" or (last and last.extra.get("remembered")):
            return False
        if last is None:
            return bool(self._timeout)
        if last.leader is not None:
            return last.role == "LEADING" and self._timeout is not None
        is_settled = last.role == "FOLLOWING" and last.epoch is None and last.extra.get("phase") in (None, "broadcast")
        return bool(self._timeout) or (is_settled and self._timeout is None)

    def is_contradicted(self, message: str) -> bool:
        """Whether a message that no reader understood contradicts the server's state (rule 3)."""
        text, states = message[:300].lower(), self._last.values()
        if not states or not ("leader" in text or "stepp" in text or "election won" in text):
            return False
        if _HAS_NO_LEADER.search(text):
            return all(s.leader and (self._last_ns or 0) - (s.at.wall_ns or 0) > LATE_NS for s in states)
        return _HAS_LEADER.search(text) is not None and all(state.role == "LOOKING" for state in states)
