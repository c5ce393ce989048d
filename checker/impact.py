"""The damage of a run in plain words: one short sentence for each type of violation, worst first.

Each type of violation makes its sentence from the fields of the violations, in the system's own words.  Wrong data is
worst, then two leaders, then the broken rules that make those possible, then missed bounds.  Of two violations of one
type, the one that lost more, lasted longer or was staler is worse, and otherwise the earlier one.  `ViolationType`
declares all of that.

>>> two = Violation("unique-leader", "", [], ["n1", "n2"], [], 16, code="two-leaders", numbers={"epoch": 1})
>>> lost = Violation("durability", "", [], ["n1"], [], 63, code="lost-write", numbers={"lost": 35, "acknowledged": 164})
>>> results = [Result("unique-leader", False, [two]), Result("durability", False, [lost])]
>>> [damage.text for damage in impact_of(results, Vocabulary(epoch="term"))]
['Lost 35 of 164 acknowledged writes.', 'Two leaders in term 1.']
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import NamedTuple

from onethrone.checker import catalog
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Result, Violation
from onethrone.checker.vocabulary import Vocabulary
from onethrone.checker.wording import Phrases, name_servers

REFUSED_DATA, NOT_REJOINED = "refused-data", "not-rejoined"
"""The codes that only the damage of a data fault has.  Its other codes are those of violations."""

_FAULT_SENTENCES = {
    REFUSED_DATA: "{} refused to run with the modified data.",
    NOT_REJOINED: "{} never rejoined.",
}


class Impact(NamedTuple):
    """The violations of one type, in one sentence."""

    text: str
    """With its period."""
    code: str
    """The code of their type."""
    violation: int
    """The number of the worst of them, counting from 1 in the order of `worst_first`."""


def worst_first(results: Iterable[Result]) -> list[Violation]:
    """Returns the listed violations of the judged promises, worst first."""

    def badness(violation: Violation) -> tuple[float, ...]:
        kind = catalog.violation_types().get(violation.code)
        extent = () if kind is None else kind.extent(violation)
        return *catalog.impact_rank(violation.guarantee, violation.code), *(-part for part in extent), violation.time

    return sorted((v for r in results if r.checked and r.valid is False for v in r.violations), key=badness)


def impact_of(results: Sequence[Result], words: Vocabulary) -> list[Impact]:
    """Returns a sentence for each type of violation among the judged promises, worst first; none if all held."""
    by_name = {result.name: result for result in results}
    impact, number = [], 1
    for (guarantee, code), same in groupby(worst_first(results), key=lambda v: (v.guarantee, v.code)):
        violations = list(same)
        impact.append(Impact(_sentence(Phrases(violations, by_name[guarantee], words)), code, number))
        number += len(violations)
    return impact


def name_cluster(sentence: str, code: str, cluster: str) -> str:
    """Makes the cluster the subject of an impact sentence, unless that type of violation names its own subject.

    >>> name_cluster("Two leaders in term 1.", "two-leaders", "etcd")
    'etcd had two leaders in term 1.'
    """
    violation_type = catalog.violation_types().get(code)
    if violation_type is None or not violation_type.headline:
        return sentence
    return violation_type.headline.format(cluster=cluster, impact=sentence[:1].lower() + sentence[1:])


def describe_causes(impact: Sequence[Violation]) -> str:
    """Names the data faults behind this damage: "the wipe fault on n2 (f1)", or "4 data faults on n2"."""
    causes = {(fault["fault"], fault["f"], host) for one in impact for fault in one.faults for host in fault["hosts"]}
    names, fault_types, hosts = (sorted({cause[part] for cause in causes}) for part in range(3))
    if len(names) == 1:
        return f"the {fault_types[0]} fault on {join_with_and(hosts)} ({names[0]})"
    return f"{len(names)} data faults on {join_with_and(hosts)}"


def fault_impact_of(impact: Sequence[Violation], results: Sequence[Result], words: Vocabulary) -> list[str]:
    """Returns a sentence for each type of damage in `Verdict.fault_impact`, worst first."""
    stats = {result.name: result.stats for result in results}
    ordered = worst_first([Result("", False, list(impact))])
    sentences = []
    for guarantee, code in dict.fromkeys((violation.guarantee, violation.code) for violation in ordered):
        same = [violation for violation in ordered if (violation.guarantee, violation.code) == (guarantee, code)]
        if code in _FAULT_SENTENCES:
            sentences.append(_FAULT_SENTENCES[code].format(name_servers(s for v in same for s in v.servers)))
        else:
            result = Result(guarantee, False, same, stats=stats.get(guarantee, {}))
            sentences.append(_sentence(Phrases(same, result, words)))
    return sentences


def _sentence(of: Phrases) -> str:
    worst, count, groups = of.worst, of.result.violation_count, of.groups
    if worst.code.startswith(PREFIX):
        return f"Your guarantee {worst.guarantee} was violated{f' {count:,} times' if count > 1 else ''}."
    if worst.code not in catalog.violation_types():  # from a version without codes, or a later one
        return f"The {worst.guarantee} guarantee was violated."
    text = catalog.violation_types()[worst.code].impact(of)
    if worst.since is not None and len(of.violations) > 1:
        return f"{text} ({'one' if of.at_least else 'the longest'} of {count:,} occurrences)."
    if len(groups) > 1:
        return f"{text} in {of.at_least}{plural(len(groups), of.words.group)}."
    return f"{text} ({of.words.group} {worst.group})." if groups else f"{text}."
