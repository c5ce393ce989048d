"""Names what a series of runs tries to reproduce: the violation of a guarantee, or a warning.

A *goal* is the name of a guarantee, or "warning:" followed by a code. Saved searches store it under `guarantee`.

>>> [describe(goal) for goal in ("durability", for_warning("lost-write"))]
['the durability guarantee', 'the lost-write warning']
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.checker import catalog
from onethrone.checker.history import read
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.plan import warning_policy

if TYPE_CHECKING:
    from onethrone.harness.report.explanation import Explanation

_PREFIX = "warning:"


def for_warning(code: str) -> str:
    """Returns the goal string that makes a series search for this warning: the code with a prefix."""
    return f"{_PREFIX}{code}"


def for_finding(warning: ViolationRecord) -> str:
    """Returns the goal for this warning. It has the cause if the code alone would stand for another guarantee.

    Otherwise a search for the writes that an application lost could end at those that the cluster loses anyway.
    """
    return for_warning(_own_name(warning) or warning.code)


def _own_name(finding: ViolationRecord) -> str | None:
    """Returns the finding's code or "CODE:CAUSE", whichever first stands for its own guarantee."""
    return next((name for name in finding.names if catalog.guarantee_of(name) == finding.guarantee), None)


def codes_of_services(verdict: Verdict) -> frozenset[str]:
    """Returns the code or "CODE:CAUSE" of each guarantee's worst violation, if that is about a subject of the run.

    One guarantee covers unrelated bugs of such a service, so a smaller case has to keep these codes.
    """
    worst = {violation.guarantee: violation for violation in reversed(verdict.worst_first)}
    return frozenset(filter(None, (_own_name(one) for one in worst.values() if one.service in verdict.subjects)))


def warning_code(goal: str) -> str | None:
    """Returns the code of the goal's warning, or None if the goal is a guarantee."""
    return goal.removeprefix(_PREFIX) if goal.startswith(_PREFIX) else None


def guarantee_of(goal: str) -> str:
    """Returns the name of the guarantee that a warning goal belongs to. Any other goal is returned unchanged."""
    return catalog.guarantee_of(warning_code(goal) or "") or goal


def describe(goal: str) -> str:
    """Names the goal for a sentence, such as "the durability guarantee"."""
    code = warning_code(goal)
    return f"the {code} warning" if code else f"the {goal} guarantee"


def describe_outcome(goal: str, is_reproduced: bool) -> str:
    """Says what a run showed, such as "the durability guarantee held" or "the lost-write warning came back"."""
    if warning_code(goal):
        return f"{describe(goal)} {'came back' if is_reproduced else 'did not come back'}"
    return f"{describe(goal)} {'was violated' if is_reproduced else 'held'}"


def of_option(code: str, guarantee: str | None) -> str:
    """Returns the goal for `--warning CODE`. Raises UsageError if the code is unknown, or `guarantee` is also given."""
    if guarantee:
        raise UsageError("--warning cannot be combined with --guarantee", remedy="Remove one of them.")
    code = code.replace("_", "-")
    if mistake := warning_policy.describe_mistake(code):
        raise UsageError(mistake, where="--warning")
    return for_warning(code)


def of_verdict(verdict: Verdict, named: str = "") -> tuple[str, ...]:
    """Returns what a shrink should reproduce: the violated guarantees, worst first, or else the worst warning, or ().

    If the user has `named` a goal, only that goal is returned. A named guarantee that has only warnings is replaced by
    its worst warning.
    """
    if named and named in verdict.violated:
        return (named,)
    if code := warning_code(named):
        worst = worst_finding(verdict, named)
        return (for_finding(worst) if worst and worst.service and code == worst.code else named,)
    if not named and verdict.violations:
        return tuple(dict.fromkeys(violation.guarantee for violation in verdict.worst_first))
    for warning in verdict.warnings:
        if named in ("", warning.guarantee):
            return (for_finding(warning),)
    return (named,) if named else ()


def worst_finding(verdict: Verdict, goal: str) -> ViolationRecord | None:
    """Returns the run's worst finding that matches `goal`, a guarantee or a warning, or None if no finding matches.

    Accepted warnings match too.
    """
    if code := warning_code(goal):
        accepted = (finding for result in verdict.results for finding in result.accepted)
        return next((finding for finding in (*verdict.findings, *accepted) if code in finding.names), None)
    return next((violation for violation in verdict.worst_first if violation.guarantee == goal), None)


def describe_impact(verdict: Verdict, goal: str) -> str:
    """Returns the impact of the worst finding with which a run reproduced the goal, or "" if it did not."""
    finding = worst_finding(verdict, goal)
    impacts = (*verdict.impact, *verdict.warning_impact, *verdict.accepted_impact)
    key = finding and (finding.guarantee, finding.code)
    return next((impact.text for impact in impacts if (impact.guarantee, impact.code) == key), "")


def explain(run: Path, verdict: Verdict, goal: str, is_shrunk: bool = False) -> Explanation | None:
    """Returns the cause and the events behind a saved run's worst finding for `goal`, or None without such a finding.

    `is_shrunk` says that the run is the result of shrinking. Raises HistoryError if its history cannot be read.
    """
    from onethrone.harness.report.events.evidence import RunEvidence  # slow to import
    from onethrone.harness.report.explanation import explain_violation

    finding = worst_finding(verdict, goal)
    if finding is None:
        return None
    findings = verdict.findings if finding in verdict.findings else [finding]
    return explain_violation(RunEvidence.of(read(run), findings, is_shrunk), finding)
