"""The transitions of each server as columns, from which the page draws a lane (`static/run.js` reads them).

A state is one number, the sum of its role, its phase and `ESTABLISHED`: 134 is an established leader in broadcast.
A candidate for a lease has the same columns: it is a leader while it acts, and its epoch numbers its leadership.
Times are in microseconds, and -1 is a field that the server did not report.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from onethrone.harness.common.timeline import CandidateState, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.columns import StringTable, column
from onethrone.harness.report.formatting import US, compact

TEXT_BYTES_MAX = 1_000_000
EVIDENCE_BYTES_MAX = 750_000
"""Maximum size of what hosts wrote, however long the run was."""

ESTABLISHED = 100
_ROLES = {"down": 0, "starting": 1, "LOOKING": 2, "FOLLOWING": 3, "LEADING": 4, "OBSERVING": 5}
_PAUSED = 6
_PHASES = {"election": 0, "discovery": 10, "synchronization": 20, "broadcast": 30, None: 40}


class Lanes:
    """The columns of all servers, and the two tables of texts that they refer to."""

    def __init__(self, timeline: Timeline) -> None:
        self.texts = StringTable(TEXT_BYTES_MAX)
        self.evidence = StringTable(EVIDENCE_BYTES_MAX)
        # If the tables fill up, the end of the run loses its texts, and not the last server.
        everything = (state for transitions in timeline.lanes.values() for state in transitions)
        for state in sorted(everything, key=lambda state: state.time):
            self.texts.add(_vote(state.vote))
            self.texts.add(state.reason)
            self.evidence.add(state.evidence)

    def columns(self, timeline: Timeline, hosts: Iterable[str]) -> list[dict[str, Any]]:
        """The columns of these servers in the timeline of any group.  All groups share the tables of texts."""
        candidates = timeline.candidates
        return [
            self._candidate_columns(timeline, host)
            if host in candidates
            else self._columns(timeline.lanes.get(host, []))
            for host in hosts
        ]

    def _candidate_columns(self, timeline: Timeline, host: str) -> dict[str, Any]:
        states = timeline.candidate_states(host)
        number_of = {id(leadership): number for number, leadership in enumerate(timeline.lease_leaderships.all)}
        columns = self._columns([Transition(host, state.time, state.op, "down", state.reason) for state in states])
        return columns | {
            "s": column(map(_encode_candidate, states)),
            "e": _optional(number_of.get(id(state.leadership)) for state in states),
        }

    def _columns(self, transitions: Sequence[Transition]) -> dict[str, Any]:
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
    return column(-1 if number is None else number for number in numbers)


def _encode_candidate(state: CandidateState) -> int:
    working, paused = ESTABLISHED + _ROLES["LEADING"] + _PHASES[None], _PAUSED + _PHASES[None]
    return {"working": working, "paused": paused, "waiting": _ROLES["LOOKING"], "down": _ROLES["down"]}[state.doing]


def _encode(state: Transition) -> int:
    if state.phase is None and state.role in ("down", "starting", "LOOKING"):
        return _ROLES[state.role]
    return _ROLES[state.role] + _PHASES[state.phase] + (ESTABLISHED if state.established else 0)


def _vote(vote: Any) -> str:
    """Such as `server 5, zxid 0x200000000, round 3, epoch 2`."""
    if not isinstance(vote, dict):
        return compact(vote) if vote else ""
    parts = []
    for name, value in vote.items():
        is_zxid = name == "zxid" and type(value) is int and value >= 0
        parts.append(f"{'server' if name == 'leader' else name} {f'0x{value:x}' if is_zxid else value}")
    return ", ".join(parts)
