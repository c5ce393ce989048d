"""A run's impact in plain words, worst first."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.checker import catalog
from onethrone.checker.model.results import Result, ViolationRecord
from onethrone.checker.text.vocabulary import ZAB, Vocabulary
from onethrone.checker.violations.impact import impact_of, worst_first


def violation(
    code: str, servers: str = "n1", time: int = 0, group: str | None = None, **numbers: Any
) -> ViolationRecord:
    guarantee = str(catalog.guarantee_of(code))
    return ViolationRecord(guarantee, "", [], servers.split(), [], time, code=code, group=group, numbers=numbers)


def results(*violations: ViolationRecord) -> list[Result]:
    stats = {"servers_read_at_the_end": ["n1", "n2"]}
    guarantees = dict.fromkeys(violation.guarantee for violation in violations)
    return [Result(name, False, [v for v in violations if v.guarantee == name], stats=stats) for name in guarantees]


def sentences(*violations: ViolationRecord, words: Vocabulary = ZAB) -> list[str]:
    return [impact.text for impact in impact_of(violations, results(*violations), words)]


@pytest.mark.needs_plugins
def test_every_code_has_a_sentence_and_they_are_in_the_order_of_severity() -> None:
    codes = list(catalog.violation_types())
    severities = [kind.severity for kind in catalog.violation_types().values()]
    assert severities == sorted(severities, key=["critical", "high", "medium"].index)
    findings = [violation(code) for code in reversed(codes)]
    assert [impact.code for impact in impact_of(findings, results(*findings), ZAB)] == codes


def test_the_worst_violation_is_the_first_whenever_it_happened() -> None:
    early, few, many = (
        violation("epoch-decreased"),
        violation("lost-write", "n1", 8, lost=1, acknowledged=9),
        violation("lost-write", "n2", 9, lost=4, acknowledged=9),
    )
    assert worst_first(results(early, few, many)) == [many, few, early]
    impacts = impact_of([early, few, many], results(early, few, many), ZAB)
    assert [(impact.text, impact.violation) for impact in impacts] == [
        ("Lost 4 of 9 acknowledged writes.", 1),
        ("n1 went back to an earlier epoch.", 3),
    ]


@pytest.mark.parametrize(
    ("one", "sentence"),
    [
        (violation("lost-write", lost=2, acknowledged=9), "Lost 2 of 9 acknowledged writes."),
        (violation("lost-write", lost=0, unacknowledged=1, acknowledged=9), "Lost 1 write that clients had read."),
        (
            violation("lost-write", lost=2, acknowledged=9, diverged=1),
            "Lost 2 of 9 acknowledged writes on n1 (the servers diverged).",
        ),
        (violation("no-leader", duration_s=17.2), "No primary for 17.2 s despite a healthy majority."),
        (
            violation("no-leader", duration_s=3.25, leaders=1),
            "No agreement on a primary for 3.3 s despite a healthy majority.",
        ),
        (violation("two-leaders", "n1 n2", epoch=1), "Two primaries in term 1."),
    ],
)
def test_a_sentence_is_made_from_fields_in_the_words_of_the_system(one: ViolationRecord, sentence: str) -> None:
    assert sentences(one, words=Vocabulary(epoch="term", leader="primary")) == [sentence]


def test_a_value_that_several_reads_return_counts_once() -> None:
    reads = [
        violation("garbage-read", host, values=1, first=first) for host, first in (("n1", 7), ("n2", 7), ("n2", 9))
    ]
    assert sentences(*reads) == ["Clients read 2 values that no client wrote."]


def test_servers_are_not_paired_with_the_epochs_of_others() -> None:
    first, second = violation("double-vote", "n1", epoch=3), violation("double-vote", "n2", epoch=1)
    assert sentences(first) == ["n1 voted twice in epoch 3."]
    assert sentences(first, second) == ["n1 and n2 each voted twice in the same epoch."]


def test_the_epochs_of_different_groups_are_not_listed_together() -> None:
    both = [violation("two-leaders", group=group, epoch=epoch) for epoch, group in enumerate("ab")]
    assert sentences(*both) == ["Two leaders in 2 groups."]


def test_a_real_violation_comes_before_a_warning_that_was_promoted() -> None:
    promoted, late = violation("lost-write", lost=4), violation("no-leader")
    promoted.is_promoted = True
    assert worst_first(results(promoted, late)) == [late, promoted]
