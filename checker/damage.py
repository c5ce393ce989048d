"""The damage of a run in plain words: one short sentence for each type of violation, worst first.

The sentences are made from the fields of the violations, in the system's own words.  Wrong data is worst, then two
leaders, then the broken rules that make those possible, then missed bounds.  Of two violations of one type, the one
that lost more, lasted longer or was staler is worse, and otherwise the earlier one.  A deposed leader's stale reads are
worse than any others.

>>> two = Violation("unique-leader", "", [], ["n1", "n2"], [], 16, code="two-leaders", numbers={"epoch": 1})
>>> lost = Violation("durability", "", [], ["n1"], [], 63, code="lost-write", numbers={"lost": 35, "acknowledged": 164})
>>> results = [Result("unique-leader", False, [two]), Result("durability", False, [lost])]
>>> [damage.text for damage in damage_of(results, Vocabulary(epoch="term"))]
['Lost 35 of 164 acknowledged writes.', 'Two leaders in term 1.']
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import NamedTuple

from onethrone.checker.catalog import CODES, NOT_REJOINED, REFUSED_DATA, rank
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Result, Violation, format_age
from onethrone.checker.vocabulary import Vocabulary

NAMED_MAX = 3
"""Maximum number of servers, or of epochs, that a sentence names.  Above that, it counts them."""

SENTENCES = {
    "lost-write": "Lost {writes}",
    "aborted-read": "Clients read {values} whose write had failed",
    "garbage-read": "Clients read {values} that nobody wrote",
    "stale-read": "{stale_reads}",
    "two-leaders": "Two {leaders}{in_epochs}",
    "overlap": "{worst} both acted {overlap}",
    "token-reused": "{worst} acted with the same fencing token, {token}",
    "token-decreased": "{newer} took over with a lower fencing token, {token}",
    "acted-after-expiry": "{worst} acted {late} after its lease had expired",
    "epoch-reused": "{servers}{each} became {leader} twice{in_one_epoch}",
    "double-vote": "{servers}{each} voted twice{in_one_epoch}",
    "leader-behind": "{behind} became {leader} with an outdated log",
    "no-quorum": "{servers} became {leader} without a quorum",
    "epoch-decreased": "{servers} went back to an earlier {epoch}",
    "vote-forgotten": "{servers} forgot a vote",
    "epoch-not-stored": "{servers} went down without the latest {epoch} on disk",
    "vote-not-stored": "{servers} went down without the latest vote on disk",
    "epoch-not-accepted": "{servers} entered a new {epoch} without accepting it",
    "no-evidence": "{servers} became {leader} without showing a quorum",
    "no-leader": "No {common}{leader} for {duration} with a healthy majority",
    "stale-leader": "{worst} stayed {leader} for {duration} without a quorum",
    "no-takeover": "No candidate took over for {duration}",
}
"""The sentence for each code of `checker.catalog.CODES`, worst first."""

_FAULT_SENTENCES = {
    REFUSED_DATA: "{} refused to serve with the changed data.",
    NOT_REJOINED: "{} never rejoined.",
}
"""The same for the codes that only damage by a fault has."""

_EXTENTS = ("lost", "duration_s", "age_s", "overlap_s", "late_s")
"""The numbers that say how bad a violation is."""

_ORDER = {code: position for position, code in enumerate(SENTENCES)}


class Damage(NamedTuple):
    """The violations of one type, in one sentence."""

    text: str
    """With its period."""
    code: str
    """A key of `checker.catalog.CODES`."""
    violation: int
    """The number of the worst of them, counting from 1 in the order of `worst_first`."""


def damage_rank(promise: str, code: str) -> tuple[int, int]:
    """Returns a sort key that puts the worst type of violation first."""
    return rank(promise), _ORDER.get(code, len(_ORDER))


def worst_first(results: Iterable[Result]) -> list[Violation]:
    """Returns the listed violations of the judged promises, worst first."""

    def badness(violation: Violation) -> tuple[int, int, bool, float, int]:
        extent = next((violation.numbers[name] for name in _EXTENTS if name in violation.numbers), 0)
        from_deposed_leader = violation.code == "stale-read" and violation.leader is not None
        return *damage_rank(violation.promise, violation.code), not from_deposed_leader, -extent, violation.time

    return sorted((v for r in results if r.judged and r.valid is False for v in r.violations), key=badness)


def damage_of(results: Sequence[Result], words: Vocabulary) -> list[Damage]:
    """Returns a sentence for each type of violation among the judged promises, worst first; none if all held."""
    by_name = {result.name: result for result in results}
    damage, number = [], 1
    for (promise, code), same in groupby(worst_first(results), key=lambda v: (v.promise, v.code)):
        violations = list(same)
        damage.append(Damage(_sentence(violations, by_name[promise], words), code, number))
        number += len(violations)
    return damage


def fault_damage_of(damage: Sequence[Violation], results: Sequence[Result], words: Vocabulary) -> list[str]:
    """Returns a sentence for each type of damage in `Verdict.fault_damage`, worst first."""
    stats = {result.name: result.stats for result in results}
    ordered = worst_first([Result("", False, list(damage))])
    sentences = []
    for promise, code in dict.fromkeys((violation.promise, violation.code) for violation in ordered):
        same = [violation for violation in ordered if (violation.promise, violation.code) == (promise, code)]
        if code in _FAULT_SENTENCES:
            sentences.append(_FAULT_SENTENCES[code].format(_servers(s for v in same for s in v.servers)))
        else:
            sentences.append(_sentence(same, Result(promise, False, same, stats=stats.get(promise, {})), words))
    return sentences


def _sentence(violations: Sequence[Violation], result: Result, words: Vocabulary) -> str:
    """The violations have one code, and the worst is first."""
    worst = violations[0]
    if worst.code.startswith(PREFIX):
        times = f" {result.violation_count:,} times" if result.violation_count > 1 else ""
        return f"Your promise {worst.promise} was broken{times}."
    if worst.code not in CODES:  # from a version without codes, or a later one
        return f"The promise {worst.promise} was broken."
    groups = {violation.group for violation in violations if violation.group is not None}
    epochs = sorted({int(v.numbers["epoch"]) for v in violations if "epoch" in v.numbers and len(groups) < 2})
    duration_s = worst.numbers.get("duration_s", 0)
    servers = {server for violation in violations for server in violation.servers}
    at_least = "at least " if result.more_violations else ""
    values_by_first = {v.numbers.get("first"): int(v.numbers.get("values", 1)) for v in violations}  # reads repeat them
    text = SENTENCES[worst.code].format(
        epoch=words.epoch,
        leader=words.leader,
        worst=_servers(worst.servers),
        servers=_servers(servers),
        each=" each" if len(servers) > 1 else "",
        leaders=words.leaders,
        behind=_servers(violation.leader or "" for violation in violations),
        in_epochs=_in_epochs(epochs, words, at_least),
        in_one_epoch=_in_epochs(epochs, words) if len(epochs) == 1 else f" within one {words.epoch}",
        writes=_lost_writes(violations, result),
        stale_reads=_stale_reads(violations, words),
        values=plural(sum(values_by_first.values()), "value"),
        common="common " if worst.numbers.get("leaders") else "",
        duration=f"{duration_s:,.0f} s" if round(duration_s, 1) >= 10 else f"{duration_s:.1f} s",
        overlap=describe_overlap(worst.numbers.get("overlap_s", 0)),
        newer=_servers([worst.leader or ""]),
        token=worst.numbers.get("token", "unknown"),
        late=format_age(worst.numbers.get("late_s", 0)),
    )
    if worst.since is not None and len(violations) > 1:
        return f"{text} ({'one' if at_least else 'the longest'} of {result.violation_count:,} cases)."
    if len(groups) > 1:
        return f"{text} in {at_least}{plural(len(groups), words.group)}."
    return f"{text} ({words.group} {worst.group})." if groups else f"{text}."


def describe_overlap(overlap_s: float) -> str:
    """Says how long two candidates both acted.  A single act of one of them has no length.

    >>> describe_overlap(41.32), describe_overlap(0.25), describe_overlap(0)
    ('for 41.3 s', 'for 250 ms', 'for a moment')
    """
    return f"for {format_age(overlap_s)}" if overlap_s >= 0.001 else "for a moment"


def _servers(names: Iterable[str]) -> str:
    servers = sorted(set(names) - {""})
    return plural(len(servers), "server") if len(servers) > NAMED_MAX else join_with_and(servers) or "A server"


def _in_epochs(epochs: Sequence[int], words: Vocabulary, at_least: str = "") -> str:
    if len(epochs) > NAMED_MAX:
        return f" in each of {at_least}{plural(len(epochs), words.epoch)}"
    return f" in {words.epoch}{'s' * (len(epochs) > 1)} {join_with_and(list(map(str, epochs)))}" if epochs else ""


def _stale_reads(violations: Sequence[Violation], words: Vocabulary) -> str:
    servers = {server for violation in violations for server in violation.servers}
    deposed = len(servers) == 1 and all(violation.leader for violation in violations)
    reads = sum(int(violation.numbers.get("reads", 0)) for violation in violations)
    age_s = max(violation.numbers.get("age_s", 0) for violation in violations)
    who = f"{f'Deposed {words.leader} ' if deposed else ''}{_servers(servers)}"
    return f"{who} answered {plural(reads, 'stale read')}, {missing_writes(reads, age_s)}"


def missing_writes(reads: int, age_s: float) -> str:
    """Says how stale these reads were.  The server may have been further behind than the write that they missed.

    >>> missing_writes(1, 0.19), missing_writes(2, 4.12), missing_writes(2, 0.0003)
    ('missing a write 190 ms old', 'missing writes up to 4.1 s old', 'missing writes under 1 ms old')
    """
    writes = "a write" if reads == 1 else "writes up to" if age_s >= 0.001 else "writes"
    return f"missing {writes} {format_age(age_s)} old"


def _lost_writes(violations: Sequence[Violation], result: Result) -> str:
    """What any final read lacks, and where, unless every server that was read lacks something."""
    numbers = violations[0].numbers
    only_read = int(numbers.get("only_read_in_all", numbers.get("only_read", 0)))
    acknowledged = int(numbers.get("lost_in_all", numbers.get("lost", 0))) - only_read
    lacking = {server for violation in violations for server in violation.servers}
    where = "" if lacking.issuperset(result.stats.get("servers_read_at_the_end", ())) else f" on {_servers(lacking)}"
    if only_read and not acknowledged:
        return f"{plural(only_read, 'write')}{where} that clients had read"
    more = f", and {only_read:,} more that clients had read" if only_read else ""
    return f"{acknowledged:,} of {plural(int(numbers.get('acknowledged', 0)), 'acknowledged write')}{where}{more}"
