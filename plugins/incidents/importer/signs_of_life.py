"""Infers from the lines between two reports of a server when it was last alive, and whether we missed an event.

    leads . . . snapshot            (silence)            banner  banner  starts
                ^ its last sign of life

The rules:

1.  The lines just before a report may already belong to it: a new process prints a banner, and an isolated leader logs
    errors. So the server was last seen in its old state where the longest recent silence began.
2.  A `contact` shows that the server's leader was still working. It does not become an op. Instead, the next report
    says when the last contact was.
3.  A line that no reader understood is `unclear` if it mentions a leader and contradicts the server's state.
4.  A report is marked `after_missing_lines` if the server may have had a leader before it that no line shows.
"""

from __future__ import annotations

import re
from collections import deque

from onethrone.harness.systems.logs.log_timestamps import SECOND_NS
from onethrone.plugins.incidents.log_formats import QUIET_NS
from onethrone.systems import StateReport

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
    r"|leader is \(?none\b"
)
_HAS_LEADER = re.compile(
    r"\b(?:new|elected|became|following|promoted|is now|i am|we have) (?:\S+ ){0,3}leader\b(?! because i am not)"
    r"|leadership acquired|election won"
)


class SignsOfLife:
    """Tracks the silences and the leader contacts in the log of one server."""

    def __init__(self) -> None:
        self._silences: deque[tuple[int, int]] = deque()
        """The end and the length of each recent silence that no later one outlasts."""
        self._last_ns: int | None = None
        self._contacts: dict[str | None, int] = {}
        self._last: dict[str | None, StateReport] = {}
        self._uncertainties: dict[str, int] = {}
        self._timeout: str | None = None
        """The leader on which the current line times out, "" if it names none, or else None."""

    def line(self, at_ns: int) -> None:
        """Records the time of the next line, and any silence before it."""
        silences, length_ns = self._silences, 0 if self._last_ns is None else at_ns - self._last_ns
        self._last_ns, self._timeout = at_ns, None
        if length_ns >= SILENCE_MIN_NS:
            if length_ns > QUIET_NS:
                self._uncertainties["after_silence"] = True
            while silences and min(silences[-1][1], SILENCE_MAX_NS) <= length_ns:
                silences.pop()
            silences.append((at_ns, length_ns))
        while len(silences) > 1 and silences[0][0] < at_ns - RECENT_NS:
            silences.popleft()

    def timed_out(self, leader: str | None) -> None:
        """Records that the current line gives up on this leader, or (for None) on waiting for any leader."""
        self._timeout = leader or ""

    def contact(self, group: str | None, at_ns: int) -> None:
        """Records that the group's leader was still working at this time."""
        if group in self._last:
            self._contacts[group] = at_ns
            self._silences.clear()

    def report(self, state: StateReport | None, at_ns: int) -> dict[str, int]:
        """Records a state (None for a start or a stop), and returns extra fields for its op.

        The fields say how long ago the server was last alive and had contact with its leader, and whether lines are
        missing.
        """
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
        """Returns True if a server that now reports no leader must have had a leader that it never logged.

        A follower that names no leader had one, unless its timeout names no leader either. A leader never times out on
        a leader, so a leader that does must have become a follower in between.
        """
        if state.role != "LOOKING" or (last and last.extra.get("remembered")):
            return False
        if last is None:
            return bool(self._timeout)
        if last.leader is not None:
            return last.role == "LEADING" and self._timeout is not None
        is_settled = last.role == "FOLLOWING" and last.epoch is None and last.extra.get("phase") in (None, "broadcast")
        return bool(self._timeout) or (is_settled and self._timeout is None)

    def is_contradicted(self, message: str) -> bool:
        """Returns True if an unrecognized message about a leader contradicts the server's state."""
        text, states = message[:300].lower(), self._last.values()
        if not states or not ("leader" in text or "stepp" in text or "election won" in text):
            return False
        if _HAS_NO_LEADER.search(text):
            return all(s.leader and (self._last_ns or 0) - (s.at.wall_ns or 0) > LATE_NS for s in states)
        return _HAS_LEADER.search(text) is not None and all(state.role == "LOOKING" for state in states)
