"""Lists the sources of events, and asks all of them."""

from __future__ import annotations

from typing import Protocol
from weakref import WeakKeyDictionary

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.history.custom import note_text
from onethrone.checker.model.op_types import op_types_of
from onethrone.extension import ExtensionPoint, Loader
from onethrone.harness.report.events import clients, faults, members, primaries, roles, services
from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.interface import EventSource, RunEvent
from onethrone.harness.report.formatting import compact, in_quotes, truncate
from onethrone.harness.results.timeline.timeline import Timeline


# Stands for `onethrone.plugin.Reporting`, which the core may not import.
class _DeclaresEvents(Protocol):
    @property
    def events(self) -> Loader[EventSource] | None: ...


_REPORT: ExtensionPoint[_DeclaresEvents] = ExtensionPoint("report")
_CORE = (faults.SOURCE, members.SOURCE, roles.SOURCE, primaries.SOURCE, clients.SOURCE, services.SOURCE)

_events: WeakKeyDictionary[Timeline, list[RunEvent]] = WeakKeyDictionary()


def plugin_sources(timeline: Timeline) -> list[EventSource]:
    """Returns the sources that the run's plug-ins add."""
    plugins = timeline.run.plugins if timeline.run else ()
    return [declared.events() for declared in _REPORT.of(plugins) if declared.events]


def sources_of(timeline: Timeline) -> list[EventSource]:
    """Returns all sources of a run, by rank."""
    return sorted([*_CORE, *plugin_sources(timeline)], key=lambda source: source.rank)


def all_events(evidence: RunEvidence, timeline: Timeline) -> list[RunEvent]:
    """Returns the events of a whole run in time order. They are cached, because a run may have hundreds of findings."""
    if timeline not in _events:
        events = (event for source in sources_of(timeline) for event in source.events(evidence, timeline))
        _events[timeline] = sorted(events, key=lambda event: event.time)
    return _events[timeline]


def describe_op(op: Op, timeline: Timeline) -> str:
    """Describes an op that a finding cites, as a clause such as "n1 acknowledges the write 7"."""
    for source in sources_of(timeline):
        if op.f in source.clauses:
            return source.clauses[op.f](op, timeline)
    if isinstance(op.process, int):
        return clients.describe_other_request(op)
    if (text := note_text(op)) is not None:
        return f"note from the test: {in_quotes(text)}"
    if op.f == "end":
        return "the run ends"
    declared = op_types_of(timeline.run.plugins).get(op.f) if timeline.run else None
    if declared and declared.describe:
        return declared.describe(msgspec.convert(op.value, declared.value_type))
    return f"{op.process} reports {op.f} {truncate(compact(op.value), clients.VALUE_MAX)}"
