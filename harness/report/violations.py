"""Builds the report's rows for guarantees, and for violations grouped by their impact."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from onethrone.checker import catalog
from onethrone.checker.results import Result, ViolationRecord
from onethrone.checker.summary import stat_labels
from onethrone.checker.verdict import Verdict
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.report.explanation import Explanation
from onethrone.harness.report.formatting import US, as_dict, format_field, visible
from onethrone.harness.report.list_picture import ListPicture

FORMULA_0_1 = {"convergence": "3 * init_limit * tick + sync_limit * tick + max_notification_interval + 1 s"}
"""The formula for the `convergence` deadline in a history that states none, as in version 0.1.

A test compares it with the checker's formula.
"""


class ViolationRow(NamedTuple):
    """A violation as the page lists it."""

    number: int
    violation: ViolationRecord
    message: str
    explanation: Explanation
    ops: list[tuple[int, bool]]
    """The index of each op of its proof, and whether the page quotes that op."""
    undelivered: dict[str, Any] | None
    """The messages that were lost during the violation, if they are known."""
    picture: ListPicture | None = None


class ImpactCard(NamedTuple):
    """A card on the page that lists the violations of one type, under a sentence on their impact."""

    impact: str
    guarantee: str
    statement: str
    rows: list[ViolationRow]
    unlisted: int
    """The number of violations that were only counted. Only set on a guarantee's last card."""


def statement_of(guarantee: str, words: Vocabulary) -> str:
    """Returns what a guarantee states, in the system's own terms, or "" if the guarantee is unknown."""
    return words.fill(catalog.guarantees()[guarantee].statement) if guarantee in catalog.guarantees() else ""


def in_own_words(name: str, words: Vocabulary) -> str:
    """Returns the name of a guarantee or statistic in the system's own terms: for Raft, `epochs` is "terms"."""
    return f"{words.epoch}s" if name == "epochs" else visible(name)


def span_of(violation: ViolationRecord) -> tuple[int, int]:
    """Returns the violation's start and end in nanoseconds. For an instantaneous violation, both are its time."""
    if violation.since is None or violation.until is None:
        return violation.time, violation.time
    return violation.since, violation.until


# ---- rows ----------------------------------------------------------------------------------------------------------


def headline(verdict: Verdict) -> dict[str, Any]:
    """Returns the template fields for the verdict at the top of the page, such as its status and summary."""
    misses = [_impact_row(miss, verdict) for miss in verdict.fast_misses]
    fault_impact = {
        "fault_impact_text": visible(verdict.fault_impact_text),
        "fault_impact": [_impact_row(impact, verdict) for impact in verdict.fault_impact],
    }
    return {
        "status": {True: "passed", False: "failed", "unknown": "inconclusive"}[verdict.valid],
        "cluster_under_test": visible(verdict.cluster_under_test),
        "headline": visible(verdict.headline or verdict.summary),
        "details": visible(verdict.details),
        "caveats": visible(verdict.caveats),
        "reasons": [visible(reason) for reason in verdict.reasons],
        **({"fast_misses": misses} if misses else {}),
    } | (fault_impact if verdict.fault_impact else {})


def _impact_row(impact: ViolationRecord, verdict: Verdict) -> dict[str, Any]:
    """Returns the template fields for a finding that does not fail the run, such as a data fault's impact."""
    group = "" if impact.group is None else f" ({verdict.group_name(impact.group)})"
    faults = list(dict.fromkeys(fault["fault"] for fault in impact.faults))
    return {
        "time": impact.time,
        "message": visible(impact.message + group),
        "faults": faults,
        "guarantee": impact.guarantee,
    }


def guarantee_row(result: Result, explanations: Mapping[str, str], words: Vocabulary) -> dict[str, Any]:
    """Returns the template fields for one guarantee: its name, status, statistics and reasons.

    `explanations` maps each guarantee to how its deadline is calculated, or to why it is not checked.
    """
    metrics = dict(result.stats)
    metrics |= {f"{state}_s": length_s for state, length_s in as_dict(metrics.pop("account_s", None)).items()}
    labels, stats = stat_labels(result.name), []
    for name, value in metrics.items():
        if value is not None:
            label, text = format_field(name, value)
            stats.append((labels.get(name, in_own_words(label, words)), text))
    reasons = [visible(reason) for reason in result.reasons]
    if (explanation := explanations.get(result.name)) and result.checked:
        stats.append(("how the deadline is calculated", explanation))
    elif explanation:
        reasons.insert(0, f"not checked: {explanation}")
    undecided = "inconclusive" if result.tested or result.must_be_tested else "not tested"
    return {
        "name": in_own_words(result.name, words),
        "statement": visible(result.description) or statement_of(result.name, words),
        "status": {True: "held", False: "violated", "unknown": undecided}[result.valid],
        "violations": result.violation_count,
        "checked": result.checked,
        "stats": stats,
        "reasons": reasons,
    }


def violation_data(row: ViolationRow, words: Vocabulary) -> dict[str, Any]:
    """Returns the data for drawing a violation: its time `t`, and its period from `a` to `b`, in microseconds.

    A violation that was only discovered later, such as a lost write, also has the period of its `cause`.
    """
    number, violation, focus = row.number, row.violation, row.explanation.focus
    guarantee = catalog.guarantees().get(violation.guarantee)
    return {
        "n": number,
        "t": violation.time // US,
        "a": None if violation.since is None else violation.since // US,
        "b": None if violation.until is None else violation.until // US,
        **({"cause": [time // US for time in focus]} if focus and focus[1] < violation.time else {}),
        "condition": words.fill(guarantee.condition) if guarantee else "",
        "guarantee": in_own_words(violation.guarantee, words),
        "message": visible(violation.message),
        "op": violation.ops[0] if violation.ops else 0,
        **({"quorumless": list(map(visible, violation.servers))} if violation.guarantee == "stepping-down" else {}),
    }


def by_impact(rows: Sequence[ViolationRow], verdict: Verdict) -> list[ImpactCard]:
    """Groups the violations into one card per sentence of the verdict's impact. `rows` must be worst first."""
    unlisted = {result.name: result.more_violations for result in verdict.results}
    descriptions = {result.name: visible(result.description) for result in verdict.results}
    cards, end = [], len(rows)
    for impact in reversed(verdict.impact):
        of_type, end = list(rows[impact.violation - 1 : end]), impact.violation - 1
        guarantee = of_type[0].violation.guarantee
        name = in_own_words(guarantee, verdict.words)
        statement = descriptions.get(guarantee) or statement_of(guarantee, verdict.words)
        cards.append(ImpactCard(visible(impact.text), name, statement, of_type, unlisted.pop(guarantee, 0)))
    return cards[::-1]
