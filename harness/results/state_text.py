"""Phrases about a server's state, which follow its name in progress messages and errors."""

from __future__ import annotations

from onethrone.checker.text.plural import plural
from onethrone.harness.results.timeline.leaders import Leaders, Leadership
from onethrone.harness.results.timeline.transitions import ServerTransition


def describe_start(leadership: Leadership, epoch_word: str, title: str = "leader") -> str:
    """Returns a phrase such as "became leader in term 3"."""
    epoch = "" if leadership.epoch is None else f" in {epoch_word} {leadership.epoch}"
    return f"became {title}{epoch}"


def describe_end(state: ServerTransition, what: str = "leading") -> str:
    """Returns a phrase such as "stopped leading", given the first state that a server reported after leading."""
    if state.role == "LEADING":
        return "no longer reports whether it is the leader"
    return f"stopped {what}: {state.reason}" if state.reason else f"stopped {what}"


def describe_reports(leaders: Leaders, server: str) -> str:
    """Returns a phrase about a running server's state, such as "is the leader". Several groups are summarized."""
    states = leaders.reports(server)
    unreported = [group for group, members in leaders.members.items() if server in members and group not in states]
    if states and unreported:
        return f"has reported no state for {plural(len(unreported), 'group')} (the first is {unreported[0]})"
    if len(states) > 1:
        looking = sum(state.role == "LOOKING" for state in states.values())
        return f"has no leader in {looking} of {plural(len(states), 'group')}"
    return _describe_state(next(iter(states.values()), None))


def _describe_state(state: ServerTransition | None) -> str:
    """Returns a phrase for one reported state, such as "follows server 3". None means that there is no report."""
    if state is None or state.implied:
        return "has reported no state"
    if not state.may_serve:
        return "is LOOKING" if state.role == "LOOKING" else f"is in phase {state.phase}"
    if state.role == "LEADING":
        return "is the leader"
    if state.unknown_leader is not None:
        return f"follows {state.unknown_leader!r}, which is not one of the servers"
    return "follows an unnamed leader" if state.leader is None else f"follows server {state.leader}"
