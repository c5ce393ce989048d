"""The source of the events for the candidates for a lease.

    17.950 s  n2 is last seen working as leader before a break of 6.4 s.
    19.225 s  n3 starts working as leader with fencing token 8.
    24.310 s  n2 resumes work as leader with its old fencing token 7.

The lock service does not say which candidate holds a lock. So its answers only appear where a finding cites them:

    50.000 s  The lock "leader" is free.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Iterator
from itertools import zip_longest

from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.history import Op
from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.interface import EventSource, RunEvent
from onethrone.harness.report.formatting import as_dict, duration
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.leases.checker.ownership import quote_key
from onethrone.plugins.leases.timeline import LeaseLeadership
from onethrone.plugins.leases.tracker import leaderships_in

KEYS_SHOWN_MAX = 3
"""Maximum number of keys that the event for one `locks` op names."""


def events(evidence: RunEvidence, timeline: Timeline) -> Iterator[RunEvent]:
    """Yields an event for the start and for the end of each period of uninterrupted work."""
    all_starts = sorted(span.since for span, _ in leaderships_in(timeline).spans())
    for host in timeline.contenders.hosts:
        leaderships = leaderships_in(timeline).of(host)
        starts = sorted(span.since for leadership in leaderships for span in leadership.spans)
        for leadership in leaderships:
            yield from _work(leadership, starts, all_starts, timeline)
        yield from _work_while_down(host, timeline)


def _work_while_down(host: str, timeline: Timeline) -> Iterator[RunEvent]:
    """Yields an event for each time that work was reported for a candidate well after its process had ended."""
    spans = [span for leadership in leaderships_in(timeline).of(host) for span in leadership.spans]
    working, states = Intervals((span.since, span.until + 1) for span in spans), timeline.transitions[host]
    for state, following in zip_longest(states, states[1:]):
        time = working.first_from(state.time + leaderships_in(timeline).silence_ns(host))
        if state.role == "down" and time < (following.time if following else timeline.now):
            yield RunEvent(time, f"{host} is down, but its work as leader goes on", (host,), is_major=True)


def _work(
    leadership: LeaseLeadership, starts: list[int], all_starts: list[int], timeline: Timeline
) -> Iterator[RunEvent]:
    """Yields the events of one leadership.

    `starts` has the start of each period of work of its candidate, and `all_starts` has those of all candidates.
    """
    host, token = leadership.host, _with_token(leadership.token)
    silence_ns = leaderships_in(timeline).silence_ns(host)
    run_ends_at = min(timeline.shutdown, timeline.now) - silence_ns

    def change(time: int, op: int, text: str, role: str) -> RunEvent:
        return RunEvent(time, text, (host,), (op,), is_predicate=True, is_major=True, role=role)

    start = f"starts working as leader{token}"
    resumed = f" with its old fencing token {leadership.token}" if token else ", with no sign that it won a new lease"
    for span in leadership.spans:
        yield change(span.since, span.op, start, "works as leader")
        start = f"resumes work as leader{resumed}"
        following = bisect(starts, span.until)
        if following < len(starts):
            end = f"is last seen working as leader before a break of {duration(starts[following] - span.until)}"
        elif span.until >= run_ends_at:
            end = "is still working as leader as the run ends"
        else:
            end = "is last seen working as leader"
        yield change(span.until, span.last_op, end, "")
        # Only a silence or a rival's turn shows that the work has ended. Until then, a report may still be on its way.
        next_turn = bisect(all_starts, span.until)
        silent_at = min([span.until + silence_ns, *all_starts[next_turn : next_turn + 1]])
        if not timeline.between(host, span.until, silent_at) and following == bisect(starts, silent_at):
            yield change(silent_at, span.last_op, "", "is not working as leader")


def _with_token(token: object) -> str:
    """Returns a suffix that names a fencing token, or "" for None."""
    return "" if token is None else f" with fencing token {token}"


def _clause(op: Op, timeline: Timeline) -> str:
    """Describes an op of a candidate."""
    return f"{op.process} {_PREDICATES[op.f]}{_with_token(as_dict(op.value).get('token'))}"


def _lock_clause(op: Op, timeline: Timeline) -> str:
    """Describes what a `locks` op says about the first few keys that changed."""
    value = as_dict(op.value)
    clauses = []
    for key, owner in list(as_dict(value.get("changes")).items())[:KEYS_SHOWN_MAX]:
        change = "is free" if owner is None else "has a new owner"
        if key in value.get("expired", ()):
            change = "expires" if owner is None else "expires, and has a new owner"
        clauses.append(f"the lock {quote_key(key)} {change}")
    return "; ".join(clauses) or "no lock has changed"


_PREDICATES = {
    "act": "works as leader",
    "lead": "announces that it is the leader",
    "want": "starts competing for the lease",
}

SOURCE = EventSource(events, clauses=dict.fromkeys(_PREDICATES, _clause) | {"locks": _lock_clause}, rank=60)
