"""The source of the events that only primaries and replicas have. Their changes of role are in `roles`."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.interface import EventSource, RunEvent, event_of
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.results.timeline.timeline import Timeline


def events(evidence: RunEvidence, timeline: Timeline) -> Iterator[RunEvent]:
    """Yields an event whenever a replica says that a setting forbids its promotion."""
    for op in evidence.named("promotion-refused"):
        text = f"refuses a promotion because of {as_dict(op.value).get('setting')}"
        yield event_of(op, text, "refused promotion", is_major=True)


SOURCE = EventSource(events, rank=40)
