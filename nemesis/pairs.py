"""Pairs of a kind of fault and the state of the election that it meets, and how a storm aims at one.

The model.  What a fault can break depends on what its server was doing at that instant.  Chance mostly finds a leader
or a follower, because an election takes milliseconds.  A *pair* such as "kill:voter" names a kind and one of these
states:

    leader       leads, and has for a while
    new-leader   has won an election, and is not established yet, or only just (`NEW`)
    follower     follows a leader that is not new, or believes so
    candidate    has no leader, and asks for votes
    voter        has no leader, and does not ask for votes; or follows a new leader, or synchronizes with one
    booting      was started, and has not led, followed or asked for votes since

With a lease, the states are:

    holder       acts
    standby      waits while another candidate acts
    takeover     waits while nobody acts
    store        is a server of the store

A campaign counts the pairs that its runs met (`harness.campaign.jobs.coverage`), and gives each new run the rarest to
prefer.  The rules of aiming:

1.  A leader and a follower are always there.  The other states need an election, so a fault of the leader comes first.
2.  A fault waits for the system's event of its state, and hits the server that reported it.  Without such an event it
    strikes at about the right time.
3.  Aiming may miss.  Only the history says what a fault met.

Example: a voter of a system that reports its votes, and of one that reports nothing.

    >>> aim(random.Random(1), Pair("kill", VOTER), ["vote granted"], detect_s=1.0, deposed_s=1.5).when.event
    'vote granted'
    >>> aim(random.Random(1), Pair("kill", VOTER), [], detect_s=1.0, deposed_s=1.5)
    Aim(targets='follower', at_s=0.594, when=None)
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable
from typing import NamedTuple

from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.kinds.interface import When, log_uniform
from onethrone.nemesis.targets import REPORTER

LEADER, NEW_LEADER, FOLLOWER = "leader", "new-leader", "follower"
CANDIDATE, VOTER, BOOTING = "candidate", "voter", "booting"
HOLDER, STANDBY, TAKEOVER, STORE = "holder", "standby", "takeover", "store"
SERVER_STATES = (LEADER, FOLLOWER, CANDIDATE, VOTER, NEW_LEADER, BOOTING)
LEASE_STATES = (HOLDER, STANDBY, TAKEOVER, STORE)
STATES = SERVER_STATES + LEASE_STATES

NEW = 0.25
"""How long a leader is new, as a share of the shortest silence that the system notices.  A storm waits longer than
that between two rounds."""
ELECTED_BY = 1.5
"""The time from the loss of a leader in which the next one is usually elected, as a multiple of `detect_s`."""
ARMED_S = 0.05
"""Seconds that hosts get to begin watching for an event, before the fault that causes it."""
WITHIN_MAX_S = 20.0
BOOT_MS = (2, 500)
"""The range of times after its start at which a server is hit.  Nothing says how long a system takes to boot."""


class Pair(NamedTuple):
    """A kind of fault, and the state that it met or is meant to meet.  Files write it as `kill:voter`."""

    kind: str
    state: str

    def __str__(self) -> str:
        return f"{self.kind}:{self.state}"

    @classmethod
    def parse(cls, text: str) -> Pair:
        kind, _, state = text.partition(":")
        return cls(kind, state)


def problem(text: str) -> str:
    """Why this text is not a pair; empty if it is."""
    kind, state = Pair.parse(text)
    if kind in KINDS and state in STATES:
        return ""
    return f"{text!r} is not a kind of fault and a state, such as 'kill:voter'; the states are: {', '.join(STATES)}"


def among(texts: Iterable[str], drawable: Collection[Pair]) -> list[Pair]:
    """Those of these pairs that are drawable, in their order."""
    return [pair for pair in map(Pair.parse, texts) if pair in drawable]


class Aim(NamedTuple):
    """Whom a fault hits, and when: in seconds of its round, or at an event from then on."""

    targets: str
    at_s: float
    when: When | None = None


def aim(rng: random.Random, pair: Pair, events: Collection[str], detect_s: float, deposed_s: float) -> Aim:
    """How to meet this pair, if the leader is hit at `ARMED_S`, for `deposed_s` seconds."""
    state = pair.state
    if state in (LEADER, FOLLOWER):
        return Aim(state, 0.0)
    if state == BOOTING:
        return Aim("previous-leader", round(ARMED_S + deposed_s + log_uniform(rng, *BOOT_MS) / 1000, 3))
    for event, watched, targets in _TRIGGERS[state]:
        if event in events:
            within_s = round(min(WITHIN_MAX_S, 2 * ARMED_S + ELECTED_BY * detect_s), 3)
            is_alone = watched == "followers" and KINDS[pair.kind].shaped  # two that cut links at once are undone
            return Aim(targets, 0.0, When(event, "follower" if is_alone else watched, within_s=within_s))
    return Aim("elected" if state == NEW_LEADER else "follower", round(rng.uniform(0.5, 1.2) * detect_s, 3))


_TRIGGERS = {
    CANDIDATE: [("looking", "followers", REPORTER)],
    VOTER: [("vote granted", "follower", REPORTER), ("elected", "", "follower")],
    NEW_LEADER: [("elected", "", REPORTER)],
}
"""By state, best first: an event, whose it is, and whom the fault hits then.  All voters report at once, so only one
is watched."""
