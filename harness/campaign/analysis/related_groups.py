"""Which groups of failing runs are one failure.

The journal groups runs by their first violation.  One bug often breaks several promises, in an order that varies, and
two bugs may meet in one run.  The rules:

1.  Two groups are *related* if the rarer of their first violations comes with the other in at least half of its runs.
2.  They are not, if both promises were shrunk to the end, and each needs a fault with an effect that the other does
    not need.  Kinds say less: the smallest cases of one bug often restart a server in different ways.
3.  A failure is one group and those that are related to it, not a chain of them: two bugs may have the same symptom.
    The group whose violation most often comes before the others goes first, since it is the closest to a cause.

    g1  double-vote, then lost-write       one failure
    g2  lost-write
    g3  leader-behind, then lost-write     another
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

import msgspec

from onethrone.harness.campaign.analysis.totals import FailureGroup, FollowUp
from onethrone.nemesis.faults import KINDS


def failures_among(groups: Iterable[FailureGroup], targets: Collection[str]) -> Iterator[tuple[FailureGroup, ...]]:
    """The groups of each distinct failure in the runs of these targets, in their order."""
    own = [group for group in groups if not group.occurrences.keys().isdisjoint(targets)]
    codes = {group.id: _runs_by_code(group, targets) for group in own}
    overall = sum(codes.values(), Counter[str]())

    def lead(group: FailureGroup) -> int:
        return 2 * codes[group.id][_code(group)] - overall[_code(group)]

    def is_related(one: FailureGroup, other: FailureGroup) -> bool:
        together = sum(min(runs[_code(one)], runs[_code(other)]) for runs in codes.values())
        is_usual = 2 * together >= min(overall[_code(one)], overall[_code(other)])
        return is_usual and one.failure.signature.bug == other.failure.signature.bug and not _differ(one, other)

    remaining = sorted(own, key=lead, reverse=True)
    while remaining:
        related = {group.id for group in remaining if group is remaining[0] or is_related(remaining[0], group)}
        remaining = [group for group in remaining if group.id not in related]
        yield tuple(group for group in own if group.id in related)


def companions(group: FailureGroup, groups: Iterable[FailureGroup]) -> list[FailureGroup]:
    """The other groups of the failure to which this one belongs."""
    failure = next((each for each in failures_among(groups, group.occurrences) if group in each), ())
    return [other for other in failure if other is not group]


def _code(group: FailureGroup) -> str:
    return group.failure.signature.code


def _runs_by_code(group: FailureGroup, targets: Collection[str]) -> Counter[str]:
    own = (seen for target, seen in group.occurrences.items() if target in targets)
    return sum((Counter(seen.damage | {_code(group): seen.runs}) for seen in own), Counter[str]())


def _differ(one: FailureGroup, other: FailureGroup) -> bool:
    first, second = _needed_effects(one, other), _needed_effects(other, one)
    return bool(first - second and second - first)


def _needed_effects(group: FailureGroup, other: FailureGroup) -> set[str]:
    """The effects in the smallest case of a group's promise, from its own search or else from the other's."""
    for searched in (group, other):
        search = msgspec.convert(searched.follow_ups.get("shrink", {"ok": False}), FollowUp)
        for case in search.cases if search.complete or not search.status else ():
            if case.promise == group.failure.signature.promise:
                effects = (KINDS[kind].effect for kind in case.kinds if kind in KINDS)
                return {"drops" if effect == "degraded" else effect for effect in effects}  # either can cut a link
    return set()
