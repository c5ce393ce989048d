"""What counts in a *fast run*, whose timeouts were divided (docs/checking.md, "Fast runs").

The model.  The user asks about their own settings.  TCP, the disk and the CPU do not get faster with the timeouts, so
a fast run may show what those settings never would.  The op `run` has the bounds at the user's own settings in the
usual places, and the shorter ones in `RunOp.fast_deadlines`.  The rules:

1.  A violation that rests on no timing counts at any speed.
2.  A promise of liveness is judged by the user's own bound.  A wait that misses only the fast bound is listed, and
    breaks nothing.  The nemesis holds its faults during such a wait (`ConvergenceWatch.is_late`).
3.  Any other violation that rests on timing is *unconfirmed*.  It makes the run unknown,
    and counts only if a repeat at the user's own settings shows it again.

Example: etcd's bound for convergence is 11 s, and 2 s with its timeouts divided by 10.

    without a leader for    1.5 s: valid    5 s: valid, and listed    12 s: invalid
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from onethrone.checker import catalog
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Result, Violation, format_duration
from onethrone.checker.schema import RunOp


def may_have_missed(results: Collection[Result], run: RunOp) -> bool:
    """Whether some wait was so long that it is worth judging the history by the fast bounds, too."""
    shortest_s = run.fast_deadlines.shortest_s if run.fast_deadlines else float("inf")
    return any(
        result.stats.get(name, 0) > shortest_s
        for result in _liveness(results)
        for name in ("longest_without_leader_s", "longest_s", "longest_gap_s", "longest_wait_s")
    )


def misses(by_fast_deadlines: Collection[Result], results: Collection[Result]) -> list[Violation]:
    """Returns the waits that rule 2 lists, longest first.  Both arguments are results of the same history."""
    reported = [one for result in _liveness(results) for one in (*result.violations, *result.known_limits)]
    missed = [one for result in _liveness(by_fast_deadlines) for one in result.violations]
    listed = [one for one in missed if not any(_is_same_outage(one, other) for other in reported)]
    return sorted(listed, key=lambda miss: -miss.numbers["duration_s"])


def _liveness(results: Collection[Result]) -> list[Result]:
    return [result for result in results if result.checked and catalog.is_liveness(result.name)]


def _is_same_outage(one: Violation, other: Violation) -> bool:
    is_alike = (one.guarantee, one.group) == (other.guarantee, other.group)
    return is_alike and (other.since or 0) <= one.time <= (other.until or 0)


def describe(speedup: float, results: Collection[Result], listed: Sequence[Violation]) -> str:
    """Returns sentences on the speedup, the bounds that were judged, and the `misses`; nothing for another run."""
    if speedup == 1:
        return ""
    with_deadlines = [
        r for r in _liveness(results) if "deadline_s" in r.stats and catalog.declared_as(r.name) == r.name
    ]
    deadlines = join_with_and([f"{result.stats['deadline_s']:g} s for {result.name}" for result in with_deadlines])
    text = f"Timeouts were shortened {speedup:g}x"
    text += f", but the deadlines are based on your normal timeouts: {deadlines}." if deadlines else "."
    if listed:
        length, deadline = (format_duration(listed[0].numbers[name]) for name in ("duration_s", "deadline_s"))
        text += (
            f" In {plural(len(listed), 'case')}, only the deadline for the shortened timeouts was missed, which is not"
            f" a violation (worst case: {listed[0].guarantee} took {length}; shortened deadline {deadline})."
        )
    return text
