"""Merges the results of several groups, each of which elects its own leader, into the results of the run.

A promise is broken if it is broken in any group, and holds if it holds in all that could be judged (docs/checking.md,
"Groups").  Statistics are added up, except for bounds and longest times, of which the maximum is taken.

    >>> one = Result("epochs", True, stats={"reports": 3})
    >>> two = Result("epochs", "unknown", [], 0, [Reason("x", "none")])
    >>> both = merge("epochs", {"a": one, "b": two}, {})
    >>> both.valid, both.reasons, both.stats
    ('unknown', ['none (group b)'], {'reports': 3})
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, Valid, Violation, not_reported

NAMED_MAX = 5
"""Maximum number of groups that a reason names."""


def combine(verdicts: Iterable[Valid]) -> Valid:
    """Merges verdicts: invalid beats unknown, and unknown beats valid, as in Jepsen's `merge-valid`."""
    outcomes = list(verdicts)
    if False in outcomes:
        return False
    return "unknown" if "unknown" in outcomes else True


class GroupVerdict(msgspec.Struct, omit_defaults=True):
    """The verdict on one group, in brief."""

    valid: Valid
    violated: list[str]
    """The judged promises that it broke."""
    epochs: int
    longest_without_leader_s: float
    """The longest wait that was judged."""
    longest_leaderless_s: float
    """The longest real time without a leader, after the first one."""
    label: str = ""
    """What people call it, such as "stream orders", if its own name says little."""


def group_verdicts(
    by_group: Mapping[str | None, Mapping[str, Result]], labels: Mapping[str, str]
) -> dict[str, GroupVerdict]:
    """Returns the verdict of each named group.  `by_group` maps group -> promise -> result."""
    return {
        group: GroupVerdict(
            combine(result.valid for result in results.values() if result.decides),
            [result.name for result in results.values() if result.checked and result.valid is False],
            results["unique-leader"].stats["epochs"],
            results["convergence"].stats.get("longest_without_leader_s", 0.0),
            results["convergence"].stats.get("longest_leaderless_s", 0.0),
            labels.get(group, ""),
        )
        for group, results in by_group.items()
        if group is not None
    }


def merge_all(
    guarantees: Iterable[str], by_group: Mapping[str | None, Mapping[str, Result]], labels: Mapping[str, str]
) -> dict[str, Result]:
    """Returns the run's result for each promise.

    Args:
        guarantees: The names of the run's promises, in order.
        by_group: Group -> promise -> result.  The key None has the promises that belong to no group.
        labels: What people call some of the groups.
    """
    merged = {}
    for name in guarantees:
        results = {
            group: of_group[name] for group, of_group in by_group.items() if group is not None and name in of_group
        }
        if name in by_group[None]:
            merged[name] = by_group[None][name]
        else:
            merged[name] = merge(name, results, labels) if results else not_reported(name, "the run had no groups")
    return merged


def merge(guarantee: str, results: Mapping[str, Result], labels: Mapping[str, str]) -> Result:
    """Merges one promise's `results`, by group.  Messages get the group's name."""
    checked = {group: result for group, result in results.items() if result.checked}
    checked = {group: result for group, result in checked.items() if result.decides} or checked
    violations = _merge_violations({group: result.violations for group, result in results.items()}, labels)
    known_limits = _merge_violations({group: result.known_limits for group, result in results.items()}, labels)
    dns_outages = _merge_violations({group: result.dns_outages for group, result in results.items()}, labels)
    return Result(
        guarantee,
        combine(result.valid for result in (checked or results).values()),
        violations[:VIOLATIONS_MAX],
        sum(result.violation_count for result in results.values()) - len(violations[:VIOLATIONS_MAX]),
        _merge_reasons(checked or results, labels),
        _merge_stats(result.stats for result in results.values()),
        bool(checked),
        any(result.tested for result in (checked or results).values()),
        known_limits=known_limits[:VIOLATIONS_MAX],
        fault_impact=_merge_violations({group: result.fault_impact for group, result in results.items()}, labels),
        dns_outages=dns_outages[:VIOLATIONS_MAX],
    )


def _merge_violations(by_group: Mapping[str, list[Violation]], labels: Mapping[str, str]) -> list[Violation]:
    """All by time, each with its group."""
    violations = [
        msgspec.structs.replace(one, message=f"{one.message} ({_list_groups([group], labels)})", group=group)
        for group, of_group in by_group.items()
        for one in of_group
    ]
    return sorted(violations, key=lambda violation: violation.time)


def _merge_reasons(results: Mapping[str, Result], labels: Mapping[str, str]) -> list[Reason]:
    """Each reason once, with the groups that have it."""
    groups_by_reason: dict[Reason, list[str]] = {}
    for group, result in results.items():
        for reason in result.inconclusive:
            groups_by_reason.setdefault(reason, []).append(group)
    return [
        msgspec.structs.replace(
            reason, message=f"{reason.message} ({_list_groups(groups, labels)})", groups=tuple(groups)
        )
        for reason, groups in groups_by_reason.items()
    ]


def _list_groups(groups: list[str], labels: Mapping[str, str]) -> str:
    more = len(groups) - NAMED_MAX
    names = ", ".join(labels.get(group, group) for group in groups[:NAMED_MAX])
    noun = "" if groups[0] in labels else "groups " if len(groups) > 1 else "group "
    return noun + names + (f" and {more} more" if more > 0 else "")


def _merge_stats(stats: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    merged: dict[str, Any] = {}
    for one in stats:
        if "leaderless_from_s" in one and one["longest_leaderless_s"] > merged.get("longest_leaderless_s", -1):
            merged["leaderless_from_s"] = one["leaderless_from_s"]
        for name, number in one.items():
            if name == "leaderless_from_s":
                continue
            if isinstance(number, dict):
                merged[name] = _merge_stats([merged.get(name, {}), number])
                continue
            greatest = name.startswith(("longest", "deadline"))
            merged[name] = max(merged.get(name, 0), number) if greatest else merged.get(name, 0) + number
    return {name: round(number, 3) if isinstance(number, float) else number for name, number in merged.items()}
