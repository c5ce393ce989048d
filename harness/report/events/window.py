"""Finds the period that an explanation covers. The same rules apply to every type of finding.

    faults     |- f1 -|      |---- f2 ----|
                                      |--- f3 ---|
    the harm                                        |========|
    window                   |-------------------------------|

The *harm* is the finding's own period, or else the time from the first op of its proof to the last. The window begins
earlier: when the finding's servers last had a settled role, and then before the last series of overlapping faults. So
no fault is in force when it begins. Times are in nanoseconds since the run began.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from onethrone.checker.model.results import ViolationRecord
from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.interface import SLACK_NS, RunEvent
from onethrone.harness.results.timeline.timeline import Timeline

SUSPECTS_MAX = 2
"""If a finding singles out at most this many servers, its window includes the last recent fault on each."""
RECENT_NS = 120 * 10**9
AFTERMATH_NS = 300_000_000
"""The checker ends a period as early as the history allows, so the event that ends it may come this much later."""


class ExplainedPeriod(NamedTuple):
    """The window of an explanation."""

    since: int
    until: int
    moments: Sequence[int]
    """The times around which events deserve the most detail, such as the start of the harm."""
    harm: tuple[int, int]
    """When the harm was done, which may be long before a final read discovers it."""
    near_since: int
    """The start of the last series of faults before the first of the `moments`."""


def window_of(evidence: RunEvidence, finding: ViolationRecord, about: Sequence[RunEvent]) -> ExplainedPeriod:
    """Returns the window of a finding, which includes the events that the sources have `about` it."""
    timeline, proof = evidence.timeline_of(finding), evidence.proof(finding)
    times = [*(event.time for event in about), *(op.time for op in proof if isinstance(op.process, int))]
    if finding.since is not None and finding.until is not None:
        harm = finding.since, finding.until
        times += [finding.since, finding.time, finding.until + AFTERMATH_NS]
        times += [op.time for op in proof if op.time > finding.until]
        if len(finding.servers) <= SUSPECTS_MAX:
            times += [time for host in finding.servers for time in _times_hit(timeline, host, finding.since)[-1:]]
    else:
        began = min([finding.time, *times])
        harm = next((span for span in finding.spans if span[0] - SLACK_NS <= began <= span[1]), (began, finding.time))
        times += [finding.time, *harm, *(op.time for op in proof)]
        if not finding.service:  # a service can be harmed in every fault of a run, and its proof picks one example
            times += [since for since, _ in finding.spans]
    onsets = [time for host in finding.servers if (time := _unsettled_since(timeline, host, harm[0])) is not None]
    if finding.gap:
        times.append(finding.gap.since)
    # The checker may name a fault that ended long ago, such as one that wiped a disk.
    times += [timeline.faults[one["fault"]].since for one in finding.faults if one["fault"] in timeline.faults]
    since = _start_of_faults(timeline, min([*times, *onsets]), evidence.is_shrunk)
    moments = [*onsets, harm[0], min(harm[1], finding.time)]
    return ExplainedPeriod(
        since, max(times), moments, harm, _start_of_faults(timeline, min(moments), evidence.is_shrunk)
    )


def _times_hit(timeline: Timeline, host: str, until: int) -> list[int]:
    """Returns when each fault that singled out a host began, in the `RECENT_NS` before `until`."""
    hits = (fault for fault in timeline.faults.values() if fault.happened and host in fault.targets)
    faults = (fault for fault in hits if len(fault.targets) <= SUSPECTS_MAX)
    return sorted(fault.since for fault in faults if until - RECENT_NS <= fault.since <= until)


def _unsettled_since(timeline: Timeline, host: str, time: int) -> int | None:
    """Returns when a server last stopped leading or following. None if it did either at `time`, or never had."""
    since = None
    for state in reversed(timeline.between(host, 0, time)):
        if state.may_serve:
            return since
        since = state.time
    return None


def _start_of_faults(timeline: Timeline, time: int, includes_all: bool) -> int:
    """Returns the start of the last series of overlapping faults that began by `time`, or `time` if there is none."""
    faults = [fault for fault in timeline.faults.values() if fault.happened and fault.since <= time]
    faults.sort(key=timeline.until, reverse=True)
    for fault in faults:
        if includes_all or fault is faults[0] or timeline.until(fault) + SLACK_NS >= time:
            time = min(time, fault.since)
    return time
