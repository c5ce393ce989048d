"""What a server does, in words that follow its name in progress messages and errors."""

from __future__ import annotations

from onethrone.checker.plural import plural
from onethrone.harness.common.leaders import Leaders, Leadership
from onethrone.harness.common.transitions import Transition


def describe_start(leadership: Leadership, epoch_word: str, stores: int | None) -> str:
    """The start of a leadership.  `stores` is the number of a store's servers, or None without a lease."""
    epoch = "" if leadership.epoch is None else f" {epoch_word} {leadership.epoch}"
    if stores is None:
        return f"leads{epoch}"
    return "serves as the store" if stores == 1 else f"leads the store{epoch and ' in' + epoch}"


def describe_end(state: Transition, stores: int | None) -> str:
    """What the first state after a leadership says about its end."""
    if state.role == "LEADING":
        return "no longer shows whether it leads"
    what = "leading"
    if stores is not None:
        what = "serving as the store" if stores == 1 else "leading the store"
    return f"stopped {what}: {state.reason}" if state.reason else f"stopped {what}"


def describe_reports(leaders: Leaders, server: str) -> str:
    """The state of a running server, in all its groups."""
    states = leaders.reports(server)
    unreported = [group for group, members in leaders.members.items() if server in members and group not in states]
    if states and unreported:
        return f"has reported nothing on {plural(len(unreported), 'group')} (the first is {unreported[0]})"
    if len(states) > 1:
        looking = sum(state.role == "LOOKING" for state in states.values())
        return f"has no leader in {looking} of {plural(len(states), 'group')}"
    return _describe_state(next(iter(states.values()), None))


def _describe_state(state: Transition | None) -> str:
    if state is None or state.implied:
        return "has reported nothing"
    if not state.may_serve:
        return "is LOOKING" if state.role == "LOOKING" else f"is in {state.phase}"
    if state.role == "LEADING":
        return "leads"
    if state.unknown_leader is not None:
        return f"follows {state.unknown_leader!r}, which is none of the servers"
    return "follows a leader that it does not name" if state.leader is None else f"follows server {state.leader}"
