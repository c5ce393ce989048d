"""How long a majority waits for a leader, once nothing more goes wrong.

The model.  From a state, the default transitions lead on (`StateSpace.default`): no fault begins, none ends, and
nothing is late. The wait ends when all servers of the majority serve under one of them, as the promise `convergence`
has it.

The bounds of an exploration do not end a wait.  Servers that elect a dead leader again and again leave the bound on
rounds after 7.7 s, and would look as if they had a leader in time.  So a wait is followed beyond the bounds.
A settled state may still go wrong later: `steps_to_failure` lets time pass there.
"""

from __future__ import annotations

from onethrone.harness.explore.canonical import MS
from onethrone.harness.explore.server_states import LATER
from onethrone.harness.explore.state_space import State, StateSpace, Transition

CONVERGENCE_MS = 9_000
"""The bound of the promise `convergence`, with the settings of `harness.explore.state_space`."""
FOLLOWED_MS = CONVERGENCE_MS + 3_000
"""How long a wait is followed: enough for the checkers to see that it is too long."""
NEVER_MS = 1 << 32
"""The wait for a leader that does not come."""
STEPS_MAX = 1 << 14
"""Default steps after which a leader that has not come never does."""


def elapsed_ms(transition: Transition) -> int:
    """How much time passes on a transition."""
    return sum([event[1] // MS for _, event, _ in transition.actions if event[0] == LATER])


def wait_for_leader(space: StateSpace, state: State) -> tuple[int, int]:
    """The wait from this state in ms, or `NEVER_MS`; and the number of default steps that show it."""
    wait_ms = steps = 0
    while space.lacks_leader(state):
        if wait_ms > FOLLOWED_MS or steps == STEPS_MAX:
            return NEVER_MS, steps
        transition = space.default(state)
        state, wait_ms, steps = transition.state, wait_ms + elapsed_ms(transition), steps + 1
        if transition.suspicion:  # a server that has failed is down, which would excuse the others
            return NEVER_MS, steps
    return wait_ms, steps


def steps_to_failure(space: StateSpace, state: State) -> int:
    """The number of default steps after which a settled ensemble looks wrong; 0 if it cycles or stays healthy."""
    seen, time_ms = {state}, 0
    while time_ms <= FOLLOWED_MS and len(seen) < STEPS_MAX:
        transition = space.default(state)
        state, time_ms = transition.state, time_ms + elapsed_ms(transition)
        if transition.suspicion or space.diverged(state):
            return len(seen)
        wait_ms, steps = wait_for_leader(space, state)
        if wait_ms > CONVERGENCE_MS:
            return len(seen) + steps
        if state in seen:
            break
        seen.add(state)
    return 0
