"""Why a promise broke, as far as the history shows it: the sentences at the top of a violation.

    stepping-down   the faults that cost the leader its quorum
    convergence     the servers that did not follow the newest leader when the bound ran out, and their own reasons
    durability      when the first lost value was committed, the faults then, and the state of the server that lacks it

They state what was recorded, and never change a verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from itertools import pairwise
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import Violation
from onethrone.harness.common.timeline import Timeline, Transition
from onethrone.harness.report.faults import summarize_fault
from onethrone.harness.report.formatting import timestamp
from onethrone.nemesis.formatting import join_names

NAMED_MAX = 3
"""Maximum number of servers, and of faults, that a cause describes."""


class Cause(NamedTuple):
    """What the history shows of the cause of a violation."""

    text: str
    """Empty if it shows nothing."""
    servers: list[str]
    """The servers to inspect."""
    committed: int | None = None
    """When the first lost value was committed, in nanoseconds of the run."""


def find_cause(violation: Violation, timeline: Timeline, proofs: Mapping[int, Op]) -> Cause:
    """The cause of a violation.

    Args:
        violation: A violation in the run of `timeline`.
        timeline: The run's timeline.  Its transitions explain nothing that happened in another group.
        proofs: Ops that prove violations, by index.
    """
    hosts = [host for host in violation.servers if host in timeline.transitions]
    cause = None
    if hosts and violation.code == "lost-write":
        cause = _lost_write(violation, hosts[0], timeline, proofs)
    elif hosts and violation.since is not None and violation.until is not None:
        if violation.promise == "stepping-down":
            faults = _faults_at(timeline, violation.since)
            cause = Cause(f"{hosts[0]} lost its quorum under {faults}, and kept leading.", violation.servers)
        elif violation.group == timeline.group:
            cause = _no_leader(hosts, timeline, violation.time, (violation.since, violation.until))
    return cause or Cause("", violation.servers)


def _no_leader(hosts: list[str], timeline: Timeline, deadline: int, span: tuple[int, int]) -> Cause | None:
    states = [state for host in hosts if (state := timeline.state_at(host, deadline))]
    if leaders := [(state.epoch or 0, state.host) for state in states if state.established]:
        epoch, leader = max(leaders)
        joined = {leader} | {state.host for state in states if state.follows(epoch)}
        hosts = [host for host in hosts if host not in joined]
        if not hosts:
            return None
        summary = f"{join_names(hosts)} did not follow {leader}, the leader of epoch {epoch}."
    else:
        summary = f"None of these servers was an established leader, under {_faults_at(timeline, deadline)}."
    attempts = [_attempts(host, timeline, deadline, span) for host in hosts[:NAMED_MAX]]
    return Cause(" ".join([summary, *attempts]), hosts)


def _attempts(host: str, timeline: Timeline, deadline: int, span: tuple[int, int]) -> str:
    """How often a server gave up within the span of a violation, and why; or else the state that it stayed in."""
    reasons = Counter(
        after.reason
        for before, after in pairwise(timeline.transitions[host])
        if span[0] <= after.time <= span[1] and after.role == "LOOKING" and before.role in ("FOLLOWING", "LEADING")
    )
    if reasons:
        behavior = f"went back to LOOKING {plural(reasons.total(), 'time')}"
        source, reason = "most frequent reason" if len(reasons) > 1 else "reason", reasons.most_common(1)[0][0]
    else:
        state = timeline.state_at(host, deadline)
        behavior = f"was still {_describe(state)}"
        source, reason = "last report", state.reason if state else ""
    return f"{host} {behavior}" + (f' ({source}: "{reason}").' if reason else ".")


def _lost_write(violation: Violation, host: str, timeline: Timeline, proofs: Mapping[int, Op]) -> Cause | None:
    """The proof of a loss is the ops that committed the values, and then the final read."""
    commit = proofs.get(min(violation.ops)) if len(violation.ops) > 1 else None
    if commit is None:
        return None
    event = f"value, {commit.value}, was acknowledged" if commit.f == "create" else "value was read"
    through = f" through {commit.server}" if commit.server else ""
    text = f"The first lost {event} at {timestamp(commit.time)}{through}, under {_faults_at(timeline, commit.time)}."
    if timeline.group is None:  # else the history does not say which group holds the value
        text += f" {host} was {_describe(timeline.state_at(host, commit.time))} then."
        later = (state for state in timeline.transitions[host] if state.time > commit.time)
        if joined := next((state for state in later if state.follows(state.epoch) or state.established), None):
            text += f" From {timestamp(joined.time)} it was {_describe(timeline.state_at(host, joined.time))}."
    return Cause(text, violation.servers, commit.time)


def _faults_at(timeline: Timeline, time: int) -> str:
    names = [f"{fault.id} ({summarize_fault(fault)})" for fault in timeline.faults_during(time, time)]
    if len(names) > NAMED_MAX:
        names[NAMED_MAX:] = [plural(len(names) - NAMED_MAX, "more fault")]
    return join_names(names) if names else "no fault"


def _describe(state: Transition | None) -> str:
    if state is None:
        return "in an unknown state"
    return state.role + (f" in epoch {state.epoch}" if state.epoch is not None and state.role != "LOOKING" else "")
