"""Builds the schedule of a *confirmation*: the rerun with normal timeouts of a run that had shortened timeouts.

A confirmation repeats the whole schedule, stretched to the normal timeouts. That can take longer than a short campaign
has left. It then repeats only the last bursts of faults before the violation, as many as fit. Such a rerun can confirm
the violation, but cannot clear it (`harness.campaign.jobs.host_run`).

The rerun of a discarded run is shortened in the same way, if that run missed a deadline on a busy machine. It can
clear that outage only if it still has all the faults that came before the outage.

Example: an overlap followed the 7th of 12 bursts, which would take 9 minutes. With 2 minutes left, bursts 6 and 7 run.
"""

from __future__ import annotations

from msgspec.structs import replace

from onethrone.harness.reproduce.shrink_on_hosts.suspects import bursts, condensed
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule


def shortened(schedule: Schedule, last_fault: str, available_s: float, time_unit_s: float) -> Schedule:
    """Returns the schedule, cut down to the faults that lead up to `last_fault` if it exceeds `available_s` seconds.

    Later faults are dropped, and then the earliest groups of overlapping faults until the rest fits. The group with
    `last_fault` stays even if it does not fit. The schedule is unchanged if no fault has that id.
    """
    last = schedule.faults_by_part().get(last_fault)
    if schedule.expected_s <= available_s or last is None:
        return schedule
    groups = list(bursts(schedule))
    end = next(number for number, burst in enumerate(groups, 1) if last in burst)
    following = groups[end][0] if end < len(groups) else None
    part = schedule
    for start in range(end):
        part = condensed(schedule.only(fault for burst in groups[start:end] for fault in burst), time_unit_s)
        part = _with_expected_waits(part, schedule, following)
        if part.expected_s <= available_s:
            break
    return part if part.faults else schedule


def omits_first_faults(part: Schedule, whole: Schedule) -> bool:
    """Returns True if `shortened` made `part` by dropping faults from the start of `whole`, not only from its end."""
    kept = {fault.id for fault in part.faults}
    return any(fault.id not in kept for fault in next(iter(bursts(whole)), ()))


def _with_expected_waits(part: Schedule, whole: Schedule, following: FaultSpec | None) -> Schedule:
    """Returns the shortened schedule `part` with the waiting times recorded in `whole` that still apply to it.

    The waits for recovery are needed to estimate the rerun's length, since they can take far longer than the faults.
    `following` is the first fault after the part, if there is one. The wait before that fault may be the very outage
    that the rerun has to show, so it moves to the part's recovery.
    """
    dropped = {fault.id for fault in whole.faults} - {fault.id for fault in part.faults}
    waited_s = {wait: length_s for wait, length_s in whole.waited_s.items() if wait.partition(".")[0] not in dropped}
    if part.faults:
        waited_s.pop(f"{part.faults[0].id}.start", None)
    if following is not None:
        waited_s["everyone"] = waited_s.get("everyone", 0.0) + whole.waited_s.get(f"{following.id}.start", 0.0)
    return replace(part, waited_s=waited_s)
