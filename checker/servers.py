"""What the servers last reported: who leads, and who follows whom.

A state says whom a server *serves*: an established leader itself, a follower its leader, both in broadcast.  What it
does not say differs from nothing (`agree`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from onethrone.checker.schema import RunOp, State

FOR_EVER: Final = (1 << 62) - 1
"""The greatest number that compiled code keeps in a machine word."""

Serves = tuple[int | None, int | None]
"""The leader's sid and epoch."""


class Servers:
    """What the servers last reported."""

    def __init__(
        self,
        run: RunOp,
        running: dict[str, bool | None],
        states: dict[str, State | None],
        serves: dict[str, Serves | None],
        state_ops: dict[str, int],
    ) -> None:
        self.run = run
        self.running = running
        """None: no report of the server has come yet."""
        self.states = states
        """The last state of each running server; None where it does not run, or its state is not known."""
        self.serves = serves
        """Whom each server follows, or itself if it leads, where it may be in broadcast; None: neither.  What a
        follower does not say is None in it."""
        self.state_ops = state_ops
        """The index of the op that reported the state."""
        self.leaders_revision = 0
        """Rises when `serves` or `leading` changes."""
        self.leading: list[str] = []
        """The hosts that last reported to be an established leader.  Replaced, never changed."""
        self.find_leading()

    def find_leading(self) -> None:
        self.leading = [host for host, state in self.states.items() if state is not None and state.established]

    def follows(self, host: str, leader: str) -> bool:
        """Whether `host` is the `leader`, or follows it in its epoch, in broadcast, as far as is known."""
        lead, serves = self.serves[leader], self.serves[host]
        return lead is not None and serves is not None and may_follow(serves, lead)

    def picture(self) -> Servers:
        """A copy, for a message that may have to be written later."""
        return Servers(self.run, self.running.copy(), self.states.copy(), self.serves.copy(), self.state_ops.copy())

    def followed(self, host: str) -> str | None:
        """The host that `host` follows, as far as it says."""
        state = self.states[host]
        return None if state is None or state.leader is None else self.run.host(state.leader)

    def describe(self, host: str) -> str:
        """A server in a few words, for messages."""
        return f"{host} is {self._state_words(host)}"

    def doing(self, hosts: Iterable[str]) -> str:
        """Servers in a few words, those in the same state together."""
        alike: dict[str, list[str]] = {}
        for host in hosts:
            alike.setdefault(self._state_words(host), []).append(host)
        return "; ".join(f"{', '.join(h)} {'is' if len(h) == 1 else 'are'} {words}" for words, h in alike.items())

    def _state_words(self, host: str) -> str:
        state = self.states[host]
        if self.running[host] is False:
            return "down"
        if state is None:
            return "in an unknown state"
        words = str(state.role)
        if state.role in ("FOLLOWING", "OBSERVING") and state.leader is not None:
            words += f" {self.run.host(state.leader)}"
        if state.epoch is not None:
            words += f" in epoch {state.epoch}"
        return words + (f" ({state.phase})" if state.phase and state.phase not in ("broadcast", "election") else "")


def may_follow(serves: Serves, lead: Serves) -> bool:
    """Whether a server that serves so may follow this leader: what is unknown differs from nothing."""
    return serves == lead or (serves[0] in (None, lead[0]) and (lead[1] is None or serves[1] in (None, lead[1])))
