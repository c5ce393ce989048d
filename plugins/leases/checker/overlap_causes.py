"""Names the cause of an overlap that a fault explains, and says what would have avoided it.

The advice follows the evidence. After a pause, the length of the overlap tells two cases apart:

    about one unit of work    The leader may have been paused right after it checked its lease. No program avoids that.
    longer                    It started new work on an expired lease. Checking a deadline would have stopped it.

A finding keeps the evidence in its `numbers`, so that saved results can be worded again:

    units_of_work    how many units of work the overlap lasted, if a pause or a stall explains it
    clock_error_s    the most that the skewed clock had gained or lost, if a clock explains it
    clock_rate       that clock's seconds per real second, if it drifted
    monotonic        1 if the monotonic clock was skewed too, and not only the wall clock
    of_lock_service  1 if the clock belonged to the lock service, and not to one of the two candidates
"""

from __future__ import annotations

from onethrone.checker.facts.table import Table
from onethrone.checker.model.results import ViolationRecord, format_duration, seconds
from onethrone.plugins.leases.checker.allowances import ALLOWANCES, clock_faults
from onethrone.plugins.leases.checker.candidates import lease_of
from onethrone.plugins.leases.checker.leaderships import usual_pace_ns

_FENCE = "make the protected resource reject work from an old leader, and print the token in each ACT line"
_FENCING_ADVICE = f"No lease can prevent this. Use fencing tokens: {_FENCE}"
_ONE_UNIT_ADVICE = (
    "The overlap lasted about one unit of work. Even a leader that checks its lease can be paused right after the "
    f"check, so use fencing tokens: {_FENCE}"
)
_DEADLINE_CHECK = (
    "Before each unit of work, check on a monotonic clock that the last successful renewal was sent less than a lease "
    "ago"
)
_STORE_FAILOVER_ADVICE = (
    "A primary does not pass all its locks on to its replicas, so your program cannot prevent this. Make the work safe "
    "to run twice, or keep the lock in a service that replicates by consensus, such as etcd"
)
_WALL_CLOCK_ADVICE = (
    "Measure the lease with a monotonic clock, because the wall clock can jump. If your program already does, "
    "use fencing tokens: make the protected resource reject work from an old leader"
)
_DRIFT_ADVICE = (
    "A lease is only safe while the clocks differ by less than its margin. To tolerate more drift, make the leader "
    "stop earlier before its lease expires. To be safe with any clock, use fencing tokens"
)


def add_evidence(table: Table, overlap: ViolationRecord) -> None:
    """Adds the numbers about its cause to the finding of an overlap, whose `explained_by` must be set."""
    if overlap.explained_by in ("paused", "stalled") and (pace_ns := usual_pace_ns(table)):
        overlap.numbers["units_of_work"] = round(overlap.numbers["overlap_s"] / seconds(pace_ns))
    elif overlap.explained_by == "clock":
        overlap.numbers |= _clock_numbers(table, overlap)


def _clock_numbers(table: Table, overlap: ViolationRecord) -> dict[str, float]:
    """Returns the numbers of the clock that was furthest off during an overlap, or {} if no skew has a known size.

    A monotonic clock comes first, because the advice for a wall clock would not help against it.
    """
    until = overlap.until or overlap.time
    near = clock_faults(table, overlap.servers, overlap.time - lease_of(table).tail_ns, until)
    worst = max(
        (skew for skew in near if skew.is_known),
        key=lambda skew: (skew.is_monotonic, skew.error_ns(until)),
        default=None,
    )
    if worst is None:
        return {}
    numbers = {"clock_error_s": seconds(worst.error_ns(until))}
    if worst.rate is not None:
        numbers["clock_rate"] = worst.rate
    if worst.is_monotonic:
        numbers["monotonic"] = 1
    if worst.hosts.isdisjoint(overlap.servers):
        numbers["of_lock_service"] = 1
    return numbers


def cause(overlap: ViolationRecord) -> str | None:
    """Returns a clause such as "a candidate was paused", or None if no fault explains the overlap."""
    numbers = overlap.numbers
    if "clock_error_s" not in numbers:
        return ALLOWANCES.get(overlap.explained_by or "")
    clock = f"a candidate's {'monotonic' if 'monotonic' in numbers else 'wall'} clock"
    if "of_lock_service" in numbers:
        clock = "the lock service's clock"
    error = format_duration(numbers["clock_error_s"])
    if "clock_rate" in numbers:
        return f"{clock} ran at {numbers['clock_rate']:g}x speed, and drifted by up to {error}"
    return f"{clock} was off by up to {error}"


def deadline_advice(overlap: ViolationRecord) -> str | None:
    """Returns how to avoid most of an overlap that went on for several units of work after a pause, or else None."""
    if (units := overlap.numbers.get("units_of_work", 0)) <= 1:
        return None
    return (
        f"The old leader did about {units:,.0f} more units of work after it resumed, and could have avoided all but "
        f"one. {_DEADLINE_CHECK}"
    )


def advice(overlap: ViolationRecord) -> str:
    """Returns what to do about an overlap that a fault explains, without a final period."""
    if overlap.explained_by == "store-failover":
        return _STORE_FAILOVER_ADVICE
    if overlap.explained_by == "clock":
        return _DRIFT_ADVICE if overlap.numbers.keys() & {"monotonic", "of_lock_service"} else _WALL_CLOCK_ADVICE
    if avoidable := deadline_advice(overlap):
        return f"{avoidable}. Only fencing tokens make the remaining unit harmless"
    return _ONE_UNIT_ADVICE if "units_of_work" in overlap.numbers else _FENCING_ADVICE
