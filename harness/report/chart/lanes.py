"""Encodes each server's state changes as columns, from which the page draws its lane. `static/run.js` reads them.

A state is one number, the sum of its role, its phase and `ESTABLISHED`: 134 is an established leader in broadcast.
A contender that is not a server has the same columns, and its epoch is the number of its leadership.
Times are in microseconds, and -1 means that the server did not report the field.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from onethrone.harness.report.columns import StringTable, column
from onethrone.harness.report.formatting import US, compact
from onethrone.harness.results.timeline.contenders import ContenderState
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.results.timeline.transitions import ServerTransition

TEXT_BYTES_MAX = 1_000_000
"""Maximum total size of the votes and reasons in the page."""
EVIDENCE_BYTES_MAX = 750_000
"""Maximum total size of the election evidence in the page."""

ESTABLISHED = 100
_ROLES = {"down": 0, "starting": 1, "LOOKING": 2, "FOLLOWING": 3, "LEADING": 4, "OBSERVING": 5}
_PAUSED = 6
_PHASES = {"election": 0, "discovery": 10, "synchronization": 20, "broadcast": 30, None: 40}


class Lanes:
    """Builds the columns of the servers' lanes, and holds the two string tables that the columns refer to."""

    def __init__(self, timeline: Timeline) -> None:
        self.texts = StringTable(TEXT_BYTES_MAX)
        self.evidence = StringTable(EVIDENCE_BYTES_MAX)
        # Add the strings in time order, so that a full table affects the end of the run instead of the last server.
        everything = (state for transitions in timeline.lanes.values() for state in transitions)
        for state in sorted(everything, key=lambda state: state.time):
            self.texts.add(_vote(state.vote))
            self.texts.add(state.reason)
            self.evidence.add(state.evidence)

    def columns(self, timeline: Timeline, hosts: Iterable[str]) -> list[dict[str, Any]]:
        """Returns the columns of each host in this timeline, which may be that of any group."""
        return [
            self._contender_columns(timeline, host)
            if host in timeline.contenders.hosts
            else self._columns(timeline.lanes.get(host, []))
            for host in hosts
        ]

    def _contender_columns(self, timeline: Timeline, host: str) -> dict[str, Any]:
        """Returns the columns of a contender that is not a server, with the leadership's number as the epoch."""
        states = timeline.contenders.states(host)
        columns = self._columns(
            [ServerTransition(host, state.time, state.op, "down", state.reason) for state in states]
        )
        return columns | {
            "s": column(map(_encode_contender, states)),
            "e": _optional(state.leadership for state in states),
        }

    def _columns(self, transitions: Sequence[ServerTransition]) -> dict[str, Any]:
        """Returns one column for each field of these state changes. `static/run.js` explains the keys."""
        zxids = [-1 if state.last_zxid is None else state.last_zxid for state in transitions]
        return {
            "t": column(state.time // US for state in transitions),
            "i": column(state.op for state in transitions),
            "s": column(map(_encode, transitions)),
            "e": _optional(state.epoch for state in transitions),
            "r": _optional(state.round for state in transitions),
            "l": _optional(state.leader for state in transitions),
            "a": _optional(state.accepted_epoch for state in transitions),
            "c": _optional(state.current_epoch for state in transitions),
            "zh": column(zxid >> 32 for zxid in zxids),  # in halves, since JavaScript's numbers have 53 bits
            "zl": column(zxid & 0xFFFFFFFF for zxid in zxids),
            "v": column(self.texts.add(_vote(state.vote)) for state in transitions),
            "w": column(self.texts.add(state.reason) for state in transitions),
            "x": column(self.evidence.add(state.evidence) for state in transitions),
            "d": column(state.time_error // US for state in transitions),
        }


def _optional(numbers: Iterable[int | None]) -> list[int] | dict[str, Any]:
    """Returns the numbers as a delta-encoded column, with -1 for None."""
    return column(-1 if number is None else number for number in numbers)


def _encode_contender(state: ContenderState) -> int:
    leading, paused = ESTABLISHED + _ROLES["LEADING"] + _PHASES[None], _PAUSED + _PHASES[None]
    return {"leading": leading, "paused": paused, "waiting": _ROLES["LOOKING"], "down": _ROLES["down"]}[state.kind]


def _encode(state: ServerTransition) -> int:
    """Returns the state number for a server: the sum of the codes for its role, its phase and being established."""
    if state.phase is None and state.role in ("down", "starting", "LOOKING"):
        return _ROLES[state.role]
    return _ROLES[state.role] + _PHASES[state.phase] + (ESTABLISHED if state.established else 0)


def _vote(vote: Any) -> str:
    """Formats a vote as text, such as `server 5, zxid 0x200000000, round 3, epoch 2`, or "" for no vote."""
    if not isinstance(vote, dict):
        return compact(vote) if vote else ""
    parts = []
    for name, value in vote.items():
        is_zxid = name == "zxid" and type(value) is int and value >= 0
        label = "server" if name == "leader" else name
        parts.append(f"{label} 0x{value:x}" if is_zxid else f"{label} {value}")
    return ", ".join(parts)
