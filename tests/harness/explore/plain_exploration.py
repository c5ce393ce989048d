"""An exploration without shards, queues, sleep sets or pointer jumping, to compare the real one with.

`python -m tests.harness.explore.plain_exploration` compares them
for the correct server and for every planted bug within reach
(docs/node/search.md).  That takes a few minutes; CI compares a few.
"""

from __future__ import annotations

import contextlib
import random
from typing import NamedTuple

from onethrone.harness.explore.convergence import NEVER_MS, elapsed_ms
from onethrone.harness.explore.search import Exploration
from onethrone.harness.explore.state_space import ExplorationBounds, State, StateSpace, Transition
from onethrone.node import bugs
from onethrone.node.protocol.server import Server


class Reached(NamedTuple):
    """`suspicion` has the text of every suspicion; `settled` counts the terminal states."""

    states: set[State]
    suspicion: set[str]
    settled: int
    longest_ms: int


def of(bounds: ExplorationBounds, bug: str = "") -> StateSpace:
    return StateSpace(bounds, bugs.load(bug) if bug else Server, bug)


def explore_plainly(space: StateSpace, reorderings: int) -> tuple[Reached, int]:
    """What all paths within the limit of reorderings reach, and the number of transitions."""
    states: set[State] = set()
    default: dict[State, Transition] = {}
    transition_count, transitions, suspicion = 0, [space.initial()], set()
    for remaining in range(reorderings, -1, -1):
        reordered: list[Transition] = []
        while transitions:
            transition = transitions.pop()
            transition_count += 1
            suspicion.add(transition.suspicion)
            is_new = transition.state not in states
            states.add(transition.state)
            if is_new and not space.settled(transition.state):
                in_order, _ = space.in_order(transition.state)
                if in_order and in_order[0].default and space.lacks_leader(transition.state):
                    default[transition.state] = in_order[0]
                transitions += in_order
                reordered += space.reordered(transition.state, 0) if remaining else []
        transitions = reordered
    longest_ms = max(_wait_ms(state, default) for state in states)
    return Reached(states, suspicion - {""}, sum(map(space.settled, states)), longest_ms), transition_count - 1


def _wait_ms(state: State, default: dict[State, Transition]) -> int:
    wait_ms, passed = 0, set()
    while (transition := default.get(state)) is not None:
        if id(transition) in passed:
            return NEVER_MS
        passed.add(id(transition))
        wait_ms, state = wait_ms + elapsed_ms(transition), transition.state
    return wait_ms


def explore_with_reductions(space: StateSpace, reorderings: int) -> tuple[Reached, int]:
    """The same by the real exploration.  It goes on after a suspicion, as if no promise were ever broken."""
    states, suspicion = {space.initial().state}, set[str]()
    within = space._within_bounds

    def watched(transitions: list[Transition]) -> list[Transition]:
        transitions = within(transitions)
        states.update(transition.state for transition in transitions)
        suspicion.update(transition.suspicion for transition in transitions)
        return transitions

    space._within_bounds = watched  # type: ignore[method-assign]
    with contextlib.closing(Exploration(space)) as exploration:
        exploration._path_to = lambda suspect: ([], space.initial().state)  # type: ignore[method-assign]
        exploration.space = space.fresh_copy()  # what the search itself looks at is not watched
        exploration.run(lambda choices: False, lambda: True, reorderings)
    assert len(states) == exploration.states
    return Reached(states, suspicion - {""}, exploration.settled, exploration.longest_ms), exploration.transitions


def skipped_on_random_paths(bug: str, transitions: int) -> int:
    """Checks that two other steps reach each state that a sleep set leaves out, far beyond what can be explored.

    Returns the number of such states.
    """
    rng, left_out = random.Random(bug), 0
    space = of(ExplorationBounds(3, crashes=2, partitions=1, epochs=9, writes=2), bug)
    for _ in range(transitions):
        state = space.initial().state
        for _ in range(300):
            onward = space.transitions(state)
            reordered = space.reordered(state, 0)
            for late in [transition for transition in reordered if transition.asleep]:
                tried = {transition.state for transition in space.reordered(late.state, late.asleep)}
                lost = {transition.state for transition in space.reordered(late.state, 0)} - tried
                left_out += len(lost)
                for other in onward:
                    if lost and other.actions != late.actions:
                        lost -= {transition.state for transition in space.transitions(other.state)}
                assert not lost, late.actions
            if not onward:
                break
            state = rng.choice(onward if rng.random() < 0.03 else [*onward[:1], *_whole(reordered)]).state
    return left_out


def _whole(transitions: list[Transition]) -> list[Transition]:
    """Those on which no server dies."""
    return [transition for transition in transitions if all(performed < 0 for _, _, performed in transition.actions)]


NO_FAULT = ExplorationBounds(epochs=2)
WITHIN_REACH = (
    *("half-quorum", "promises-not-awaited", "sync-commits-lost", "proposed-before-stored", "forgets-epoch"),
    *("accepted-epoch-in-memory", "promise-given-up", "promise-after-answer", "current-epoch-in-memory"),
    *("epoch-from-own-log", "epoch-granted-again", "own-vote-not-counted", "votes-for-the-dead"),
    *("connects-for-ever", "election-vote-not-updated", "leader-silence-ignored", "outstanding-not-forwarded"),
    *("proposals-lost-in-sync", "last-message-not-resent", "epoch-not-above-own"),
)
COMPARED = [
    ("", NO_FAULT, 5),
    ("", ExplorationBounds(writes=1), 2),
    ("", ExplorationBounds(2, crashes=1, epochs=2), 9),
    ("", ExplorationBounds(2, partitions=1, epochs=2), 3),
    *((bug, NO_FAULT, 2) for bug in WITHIN_REACH),
]
"""Planted bug, bounds and reorderings.  Nothing is asleep before the second reordering."""

if __name__ == "__main__":
    for name, within, late in COMPARED:
        (plain, all_), (real, fewer) = (
            explore(of(within, name), late) for explore in (explore_plainly, explore_with_reductions)
        )
        assert real == plain, (name, within)
        print(
            f"{name or 'the correct server'}, {within}, reorderings={late}: the same {len(real.states):,} states, "
            f"by {fewer:,} of {all_:,} transitions",
            flush=True,
        )
    for name in ("", *WITHIN_REACH):
        count = skipped_on_random_paths(name, transitions=10)
        print(f"{name or 'the correct server'}, with faults: {count:,} states left out, all reached in another order")
