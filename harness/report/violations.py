"""What was promised and what broke, as the rows of the report: the violations by their damage, and the promises."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from onethrone.checker import catalog
from onethrone.checker.results import Result, Violation
from onethrone.checker.summary import stat_labels
from onethrone.checker.verdict import Verdict
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.report.formatting import US, as_dict, format_field, visible
from onethrone.harness.report.list_picture import ListPicture
from onethrone.harness.report.story import Story

FORMULA_0_1 = {"convergence": "3 * init_limit * tick + sync_limit * tick + max_notification_interval + 1 s"}
"""The bound of `convergence` in a history that states none.  A test compares it with the checker's."""


class ViolationRow(NamedTuple):
    """A violation as the page lists it."""

    number: int
    violation: Violation
    message: str
    story: Story
    ops: list[tuple[int, bool]]
    """The index of each op of its proof, and whether the page quotes that op."""
    undelivered: dict[str, Any] | None
    """The messages that were lost during its span, if they are known."""
    picture: ListPicture | None = None


class DamageCard(NamedTuple):
    """The violations of one type."""

    damage: str
    promise: str
    statement: str
    rows: list[ViolationRow]
    unlisted: int
    """On the last card of a promise, the number of its violations that were only counted."""


def statement_of(promise: str, words: Vocabulary) -> str:
    """What a promise says, in the system's words; empty for one that this version does not know."""
    return words.fill(catalog.promises()[promise].statement) if promise in catalog.promises() else ""


def in_own_words(name: str, words: Vocabulary) -> str:
    """The name of a promise or of a count as the page shows it: for Raft, `epochs` is "terms"."""
    return f"{words.epoch}s" if name == "epochs" else visible(name)


def span_of(violation: Violation) -> tuple[int, int]:
    """The span of a violation of liveness, or else its instant twice, in nanoseconds."""
    if violation.since is None or violation.until is None:
        return violation.time, violation.time
    return violation.since, violation.until


# ---- rows ----------------------------------------------------------------------------------------------------------


def headline(verdict: Verdict) -> dict[str, Any]:
    """The verdict as the top of the page states it."""
    misses = [_damage_row(miss, verdict) for miss in verdict.fast_misses]
    fault_damage = {
        "fault_damage_text": visible(verdict.fault_damage_text),
        "fault_damage": [_damage_row(damage, verdict) for damage in verdict.fault_damage],
    }
    return {
        "status": {True: "valid", False: "invalid", "unknown": "unknown"}[verdict.valid],
        "subject": visible(verdict.subject),
        "headline": visible(verdict.headline or verdict.summary),
        "details": visible(verdict.details),
        "cost_text": visible(verdict.cost_text),
        "caveats": visible(verdict.caveats),
        "reasons": [visible(reason) for reason in verdict.reasons],
        **({"fast_misses": misses} if misses else {}),
    } | (fault_damage if verdict.fault_damage else {})


def _damage_row(damage: Violation, verdict: Verdict) -> dict[str, Any]:
    group = "" if damage.group is None else f" ({verdict.group_name(damage.group)})"
    faults = list(dict.fromkeys(fault["fault"] for fault in damage.faults))
    return {
        "time": damage.time,
        "message": visible(damage.message + group),
        "faults": faults,
        "promise": damage.promise,
    }


def promise_row(result: Result, explanations: Mapping[str, str], words: Vocabulary) -> dict[str, Any]:
    """`explanations` has, for each promise, where its bound comes from or why it is not judged."""
    metrics = dict(result.stats)
    metrics |= {f"{state}_s": length_s for state, length_s in as_dict(metrics.pop("account_s", None)).items()}
    labels, stats = stat_labels(result.name), []
    for name, value in metrics.items():
        if value is not None:
            label, text = format_field(name, value)
            stats.append((labels.get(name, in_own_words(label, words)), text))
    reasons = [visible(reason) for reason in result.reasons]
    if (explanation := explanations.get(result.name)) and result.judged:
        stats.append(("the time bound is", explanation))
    elif explanation:
        reasons.insert(0, f"not judged: {explanation}")
    undecided = "unknown" if result.tested or result.must_be_tested else "not tested"
    return {
        "name": in_own_words(result.name, words),
        "statement": visible(result.description) or statement_of(result.name, words),
        "status": {True: "held", False: "broken", "unknown": undecided}[result.valid],
        "violations": result.violation_count,
        "judged": result.judged,
        "stats": stats,
        "reasons": reasons,
    }


def violation_data(row: ViolationRow, words: Vocabulary) -> dict[str, Any]:
    """What the timeline draws of a violation, in microseconds: its instant `t`, and its span from `a` to `b`.

    One that was discovered only later, such as a lost write, also has the span of its `cause`.
    """
    number, violation, focus = row.number, row.violation, row.story.focus
    promise = catalog.promises().get(violation.promise)
    return {
        "n": number,
        "t": violation.time // US,
        "a": None if violation.since is None else violation.since // US,
        "b": None if violation.until is None else violation.until // US,
        **({"cause": [time // US for time in focus]} if focus and focus[1] < violation.time else {}),
        "condition": words.fill(promise.condition) if promise else "",
        "promise": in_own_words(violation.promise, words),
        "message": visible(violation.message),
        "op": violation.ops[0] if violation.ops else 0,
        **({"quorumless": list(map(visible, violation.servers))} if violation.promise == "stepping-down" else {}),
    }


def by_damage(rows: Sequence[ViolationRow], verdict: Verdict) -> list[DamageCard]:
    """A card for each sentence of the damage.  `rows` are all violations, worst first."""
    unlisted = {result.name: result.more_violations for result in verdict.results}
    descriptions = {result.name: visible(result.description) for result in verdict.results}
    cards, end = [], len(rows)
    for damage in reversed(verdict.damage):
        of_type, end = list(rows[damage.violation - 1 : end]), damage.violation - 1
        promise = of_type[0].violation.promise
        name = in_own_words(promise, verdict.words)
        statement = descriptions.get(promise) or statement_of(promise, verdict.words)
        cards.append(DamageCard(visible(damage.text), name, statement, of_type, unlisted.pop(promise, 0)))
    return cards[::-1]
