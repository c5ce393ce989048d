"""What a promise makes its sentences from: `Phrases` for the damage of a run, and `GuaranteeSummary` for its summary.

>>> forgot = Violation("votes", "", [], ["n2"], [], 16, code="vote-forgotten", numbers={"epoch": 4})
>>> phrases = Phrases([forgot], Result("votes", False, [forgot]), Vocabulary(epoch="term"))
>>> f"{phrases.servers} forgot a vote{phrases.in_epochs}"
'n2 forgot a vote in term 4'
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Result, Valid, Violation
from onethrone.checker.vocabulary import Vocabulary

NAMED_MAX = 3
"""Maximum number of servers, or of epochs, that a sentence names.  Above that, it counts them."""


class Phrases(NamedTuple):
    """The violations of one type in one run, and phrases about them in the system's own `words`."""

    violations: Sequence[Violation]
    """At least one, worst first."""
    result: Result
    words: Vocabulary

    @property
    def worst(self) -> Violation:
        """The worst of the violations."""
        return self.violations[0]

    @property
    def hosts(self) -> set[str]:
        """The hosts of all the violations."""
        return {server for violation in self.violations for server in violation.servers}

    @property
    def groups(self) -> set[str]:
        """The groups of all the violations; none in a run without groups."""
        return {violation.group for violation in self.violations if violation.group is not None}

    @property
    def servers(self) -> str:
        """The servers of all the violations: "n1 and n2", or "4 servers"."""
        return name_servers(self.hosts)

    @property
    def each(self) -> str:
        """The word that follows several `servers`, with its space: " each"."""
        return " each" if len(self.hosts) > 1 else ""

    @property
    def worst_servers(self) -> str:
        """The servers of the worst violation."""
        return name_servers(self.worst.servers)

    @property
    def duration(self) -> str:
        """The number `duration_s` of the worst violation: "4.2 s", or "31 s"."""
        duration_s = self.worst.numbers.get("duration_s", 0)
        return f"{duration_s:,.0f} s" if round(duration_s, 1) >= 10 else f"{duration_s:.1f} s"

    @property
    def at_least(self) -> str:
        """The words before a count, with their space, if some violations are not listed: "at least "."""
        return "at least " if self.result.more_violations else ""

    @property
    def in_epochs(self) -> str:
        """The number `epoch` of each violation, after a space: " in terms 3 and 4".  Empty if they have none."""
        epochs, word = self._epochs, self.words.epoch
        if len(epochs) > NAMED_MAX:
            return f" in each of {self.at_least}{plural(len(epochs), word)}"
        return f" in {word}{'s' if len(epochs) > 1 else ''} {join_with_and(list(map(str, epochs)))}" if epochs else ""

    @property
    def in_one_epoch(self) -> str:
        """For what happened twice in an epoch, after a space: " in term 3", or " in the same term"."""
        return self.in_epochs if len(self._epochs) == 1 else f" in the same {self.words.epoch}"

    @property
    def _epochs(self) -> list[int]:
        """None if several groups are involved, since each counts its own."""
        epochs = {int(violation.numbers["epoch"]) for violation in self.violations if "epoch" in violation.numbers}
        return sorted(epochs) if len(self.groups) < 2 else []


def name_servers(names: Iterable[str]) -> str:
    """Names a few servers at the start of a sentence, or counts many.

    >>> name_servers(["n2", "n1"]), name_servers("abcd"), name_servers([])
    ('n1 and n2', '4 servers', 'A server')
    """
    servers = sorted(set(names) - {""})
    return plural(len(servers), "server") if len(servers) > NAMED_MAX else join_with_and(servers) or "A server"


class GuaranteeSummary(NamedTuple):
    """One promise's `result`, with as much of the verdict as its sentences may depend on."""

    result: Result
    words: Vocabulary
    valid: Valid
    """The verdict on the run."""
    results: Mapping[str, Result]
    """The results of all promises, by name."""
    limits: Sequence[Violation]
    """The overlaps that no lease could have prevented."""

    def is_violated(self, guarantee: str) -> bool:
        """Whether another promise is invalid in this run."""
        return guarantee in self.results and self.results[guarantee].status == "failed"
