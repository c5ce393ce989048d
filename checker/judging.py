"""All promises about what the servers of one group report, and the world that they look at.

Nearly all reports are of states, and few of them say anything new to most promises.  So a `state` is not handed to a
promise that it cannot concern.  Which those are, a promise says itself, by its member `states`:

==================  ===================================================================================================
`EVERY_STATE`       it needs all of them
`OF_LEADERS`        those as LEADING, and the host's next state, start or stop: what others say is nothing to it
`OF_MEMORY`         a host's first since its last start or stop, and those whose epochs or vote differ from the one
                    before
`OF_THE_WORLD`      those after which somebody else may lead, or which come when such a promise has to look at the time
==================  ===================================================================================================

That this changes no result is what the referee is for (`tests/checker/referee.py`): it is shown every state.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from onethrone.checker.availability import Availability
from onethrone.checker.history import Op, Process
from onethrone.checker.promises.base import (
    EVERY_STATE,
    OF_LEADERS,
    OF_MEMORY,
    OF_THE_WORLD,
    OfReports,
    Promise,
    of_reports,
)
from onethrone.checker.vocabulary import EVERY, Granted, Started, State, Stopped

Feed = Callable[[Op], None]


class _SaidBefore:
    """What the next state of a host is compared with."""

    def __init__(self) -> None:
        self.leads = False
        """Its last `state`, `started` or `stopped` was a state as LEADING."""
        self.known = False
        """Its last report was a state, with the epochs and the vote below."""
        self.accepted: int | None = None
        self.current: int | None = None
        self.granted: Granted | None = None


class Judging:
    """Give it every op of controller, nemesis and servers that concerns the group, in order and with typed values."""

    def __init__(self, world: Availability, promises: Sequence[Promise]) -> None:
        self.world = world
        self.promises = promises
        reported = [promise for promise in promises if of_reports(promise)]
        others = [promise for promise in reported if promise.states != OF_LEADERS]
        self._feeds: dict[type, list[Feed]] = {
            kind: [promise.feed for promise in others if kind in promise.takes] for kind in EVERY
        }
        self._every = _feeds(reported, EVERY_STATE)
        self._of_leaders = _feeds(reported, OF_LEADERS)
        self._of_memory = _feeds(reported, OF_MEMORY)
        self._of_the_world = _feeds(reported, OF_THE_WORLD)
        self._said: dict[Process, _SaidBefore] = {host: _SaidBefore() for host in world.run.ensemble}

    def feed(self, op: Op) -> None:
        """Takes an op that is no `state`, after the world has."""
        said, kind = self._said.get(op.process), type(op.value)
        if said is not None:
            said.known = False
            if said.leads and (kind is Started or kind is Stopped):
                said.leads = False
                for feed in self._of_leaders:
                    feed(op)
        for feed in self._feeds[kind]:
            feed(op)

    def state(self, op: Op, state: State) -> None:
        """Takes a `state`, whose value is given besides, and hands it to the world first."""
        if self.world.feed_state(op, state):
            for feed in self._of_the_world:
                feed(op)
        for feed in self._every:
            feed(op)
        said, leads = self._said[op.process], state.role == "LEADING"
        if leads or said.leads:
            said.leads = leads
            for feed in self._of_leaders:
                feed(op)
        accepted, current, granted = state.accepted_epoch, state.current_epoch, state.granted
        if not said.known or accepted != said.accepted or current != said.current or granted != said.granted:
            said.known, said.accepted, said.current, said.granted = True, accepted, current, granted
            for feed in self._of_memory:
                feed(op)


def _feeds(promises: Sequence[OfReports], states: str) -> list[Feed]:
    return [promise.feed for promise in promises if promise.states == states and State in promise.takes]
