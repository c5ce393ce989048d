"""Lists the sources of events, and asks all of them. This is the only shared module that names a feature."""

from __future__ import annotations

from weakref import WeakKeyDictionary

from onethrone.checker.history import Op
from onethrone.checker.history.custom import note_text
from onethrone.harness.report.events import clients, faults, members, primaries, roles, services
from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.interface import RunEvent
from onethrone.harness.report.formatting import compact, in_quotes, truncate
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.applications.report import events as applications
from onethrone.plugins.kubernetes.report import events as pods
from onethrone.plugins.leases.report import events as leases

SOURCES = (
    faults.SOURCE,
    members.SOURCE,
    roles.SOURCE,
    primaries.SOURCE,
    clients.SOURCE,
    leases.SOURCE,
    applications.SOURCE,
    services.SOURCE,
    pods.SOURCE,
)
"""Events with the same time are listed in this order."""

_events: WeakKeyDictionary[Timeline, list[RunEvent]] = WeakKeyDictionary()


def all_events(evidence: RunEvidence, timeline: Timeline) -> list[RunEvent]:
    """Returns the events of a whole run in time order. They are cached, because a run may have hundreds of findings."""
    if timeline not in _events:
        events = (event for source in SOURCES for event in source.events(evidence, timeline))
        _events[timeline] = sorted(events, key=lambda event: event.time)
    return _events[timeline]


def describe_op(op: Op, timeline: Timeline) -> str:
    """Describes an op that a finding cites, as a clause such as "n1 acknowledges the write 7"."""
    for source in SOURCES:
        if op.f in source.clauses:
            return source.clauses[op.f](op, timeline)
    if isinstance(op.process, int):
        return clients.describe_other_request(op)
    if (text := note_text(op)) is not None:
        return f"note from the test: {in_quotes(text)}"
    if op.f == "end":
        return "the run ends"
    return f"{op.process} reports {op.f} {truncate(compact(op.value), clients.VALUE_MAX)}"
