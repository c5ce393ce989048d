"""What a server does, in words that follow its name in progress messages and errors."""

from __future__ import annotations

from onethrone.checker.plural import plural
from onethrone.harness.common.leaders import Leaders, Leadership
from onethrone.harness.common.transitions import Transition


def describe_start(leadership: Leadership, epoch_word: str, stores: int | None) -> str:
    """The start of a leadership.  `stores` is the number of a store's servers, or None without a lease."""
    epoch = "" if leadership.epoch is None else f" in {epoch_word} {leadership.epoch}"
    if stores is None:
        return f"became leader{epoch}"
    return "is serving as the lock service" if stores == 1 else f"became leader of the lock service{epoch}"


def describe_end(state: Transition, stores: int | None) -> str:
    """What the first state after a leadership says about its end."""
    if state.role == "LEADING":
        return "no longer reports whether it is the leader"
    what = "leading"
    if stores is not None:
        what = "serving as the lock service" if stores == 1 else "leading the lock service"
    return f"stopped {what}: {state.reason}" if state.reason else f"stopped {what}"


def describe_reports(leaders: Leaders, server: str) -> str:
    """The state of a running server, in all its groups."""
    states = leaders.reports(server)
    unreported = [group for group, members in leaders.members.items() if server in members and group not in states]
    if states and unreported:
        return f"has reported no state for {plural(len(unreported), 'group')} (the first is {unreported[0]})"
    if len(states) > 1:
        looking = sum(state.role == "LOOKING" for state in states.values())
        return f"has no leader in {looking} of {plural(len(states), 'group')}"
    return _describe_state(next(iter(states.values()), None))


def _describe_state(state: Transition | None) -> str:
    if state is None or state.implied:
        return "has reported no state"
    if not state.may_serve:
        return "is LOOKING" if state.role == "LOOKING" else f"is in phase {state.phase}"
    if state.role == "LEADING":
        return "is the leader"
    if state.unknown_leader is not None:
        return f"follows {state.unknown_leader!r}, which is not one of the servers"
    return "follows an unnamed leader" if state.leader is None else f"follows server {state.leader}"
