"""Builds the schedule of a *confirmation*: the rerun with normal timeouts of a run that had shortened timeouts.

A confirmation repeats the whole schedule, stretched to the normal timeouts. That can take longer than a short campaign
has left. It then repeats only the last bursts of faults before the violation, as many as fit. Such a rerun can confirm
the violation, but cannot clear it (`harness.campaign.jobs.host_run`).

The rerun of a discarded run is shortened in the same way, if that run missed a deadline on a busy machine.

Example: an overlap followed the 7th of 12 bursts, which would take 9 minutes. With 2 minutes left, bursts 6 and 7 run.
"""

from __future__ import annotations

from onethrone.checker.schema import LeaseTerms
from onethrone.harness.series.shrink_on_hosts.suspects import bursts, condensed
from onethrone.nemesis.schedule import Schedule


def shortened(schedule: Schedule, last_fault: str, available_s: float, lease: LeaseTerms | None) -> Schedule:
    """Returns the schedule if it fits into `available_s` seconds, and otherwise the part that ends with `last_fault`.

    That part has at least one burst, even if it does not fit. The schedule is unchanged if it has no such fault.
    """
    last = schedule.faults_by_part().get(last_fault)
    if schedule.expected_s <= available_s or last is None:
        return schedule
    groups = list(bursts(schedule))
    end = next(number for number, burst in enumerate(groups, 1) if last in burst)
    part = schedule
    for start in range(end):
        part = condensed(schedule.only(fault for burst in groups[start:end] for fault in burst), lease)
        if part.expected_s <= available_s:
            break
    return part if part.faults else schedule
