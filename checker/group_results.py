"""Results of several groups as those of one run.

Each group is judged by itself, with its own world and its own promises (`checker.dispatch`).  A promise is broken if it
is in any group, and held if it is in all that could be judged.  Numbers are added up, but for those of which the
greatest is meant (bounds, and what is called the longest).

    >>> one = Result("epochs", True, stats={"reports": 3})
    >>> two = Result("epochs", "unknown", [], 0, [Reason("x", "none")])
    >>> both = merged("epochs", {"a": one, "b": two})
    >>> both.valid, both.reasons, both.stats
    ('unknown', ['none (group b)'], {'reports': 3})
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from onethrone.checker.catalog import PROMISE_NAMES
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, Valid, unreported

NAMED_MAX = 5
"""Maximum number of groups that a reason names."""


def combine(verdicts: Iterable[Valid]) -> Valid:
    """Invalid beats unknown beats valid."""
    known = list(verdicts)
    if False in known:
        return False
    return "unknown" if "unknown" in known else True


class GroupVerdict(msgspec.Struct):
    """What became of one group, in a line."""

    valid: Valid
    broken: list[str]
    """The judged promises that it broke."""
    epochs: int
    longest_without_leader_s: float
    """The longest wait that was judged."""
    longest_leaderless_s: float
    """The longest real time without a leader."""


def lines(by_group: Mapping[str | None, Mapping[str, Result]]) -> dict[str, GroupVerdict]:
    """By group; empty for a run with one that has no name."""
    return {
        group: GroupVerdict(
            combine(result.valid for result in results.values() if result.decides),
            [result.name for result in results.values() if result.judged and result.valid is False],
            results["unique-leader"].stats["epochs"],
            results["convergence"].stats["longest_without_leader_s"],
            results["convergence"].stats["longest_leaderless_s"],
        )
        for group, results in by_group.items()
        if group is not None
    }


def in_one(by_group: Mapping[str | None, Mapping[str, Result]]) -> dict[str, Result]:
    """The results of the run, by promise; under None are those that no group has."""
    found = {}
    for name in PROMISE_NAMES:
        results = {group: of[name] for group, of in by_group.items() if group is not None and name in of}
        if name in by_group[None]:
            found[name] = by_group[None][name]
        else:
            found[name] = merged(name, results) if results else unreported(name, "there was no group")
    return found


def merged(promise: str, results: Mapping[str, Result]) -> Result:
    """`results`: of this promise, by group."""
    judged = {group: result for group, result in results.items() if result.judged}
    judged = {group: result for group, result in judged.items() if result.decides} or judged
    kept = [
        msgspec.structs.replace(violation, message=f"{violation.message} (group {group})", group=group)
        for group, result in results.items()
        for violation in result.violations
    ]
    kept.sort(key=lambda violation: violation.time)
    return Result(
        promise,
        combine(result.valid for result in (judged or results).values()),
        kept[:VIOLATIONS_MAX],
        sum(result.violation_count for result in results.values()) - len(kept[:VIOLATIONS_MAX]),
        _reasons(judged or results),
        _stats(result.stats for result in results.values()),
        bool(judged),
        any(result.tested for result in (judged or results).values()),
    )


def _reasons(results: Mapping[str, Result]) -> list[Reason]:
    """Each reason once, with the groups that have it."""
    having: dict[Reason, list[str]] = {}
    for group, result in results.items():
        for reason in result.unknown:
            having.setdefault(reason, []).append(group)
    return [
        msgspec.structs.replace(reason, message=f"{reason.message} ({_named(groups)})", groups=tuple(groups))
        for reason, groups in having.items()
    ]


def _named(groups: list[str]) -> str:
    more = len(groups) - NAMED_MAX
    names = ", ".join(groups[:NAMED_MAX]) + (f" and {more} more" if more > 0 else "")
    return f"group{'s' if len(groups) > 1 else ''} {names}"


def _stats(stats: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for one in stats:
        for name, number in one.items():
            if isinstance(number, dict):
                found[name] = _stats([found.get(name, {}), number])
                continue
            greatest = name.startswith(("longest", "bound"))
            found[name] = max(found.get(name, 0), number) if greatest else found.get(name, 0) + number
    return {name: round(number, 3) if isinstance(number, float) else number for name, number in found.items()}
