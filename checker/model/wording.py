"""Provides the inputs for a guarantee's sentences: `Phrases` for impact, and `GuaranteeSummary` for the summary.

>>> forgot = ViolationRecord("votes", "", [], ["n2"], [], 16, code="vote-forgotten", numbers={"epoch": 4})
>>> phrases = Phrases([forgot], Result("votes", False, [forgot]), Vocabulary(epoch="term"))
>>> f"{phrases.servers} forgot a vote{phrases.in_epochs}"
'n2 forgot a vote in term 4'
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from onethrone.checker.model.results import VIOLATIONS_MAX, Result, Valid, ViolationRecord, format_duration
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.text.vocabulary import Vocabulary

TOOL_NAME = "onethrone"
"""A cluster with this name gets another one in sentences. Only wording depends on it, never a check."""

NAMED_MAX = 3
"""Maximum number of servers, or of epochs, that a sentence names. Above that, it counts them."""


class Phrases(NamedTuple):
    """The violations of one type in one run, and phrases about them in the system's own `words`."""

    violations: Sequence[ViolationRecord]
    """The violations, worst first. There is at least one."""
    result: Result
    words: Vocabulary

    @property
    def worst(self) -> ViolationRecord:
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
        """A phrase for the servers of all the violations, such as "n1 and n2" or "4 servers"."""
        return name_servers(self.hosts)

    @property
    def each(self) -> str:
        """The word " each" if the violations involve several servers, or else ""."""
        return " each" if len(self.hosts) > 1 else ""

    @property
    def worst_servers(self) -> str:
        """A phrase for the servers of the worst violation, such as "n1 and n2"."""
        return name_servers(self.worst.servers)

    @property
    def duration(self) -> str:
        """The formatted duration of the worst violation, such as "4.2 s"."""
        return format_duration(self.worst.numbers.get("duration_s", 0))

    @property
    def at_least(self) -> str:
        """The prefix "at least " for a count if some violations are not listed, or else ""."""
        if self.worst.level == "failure":
            return "at least " if self.result.more_violations else ""
        listed = self.result.warnings if self.worst.level == "warning" else self.result.noted
        return "at least " if len(listed) >= VIOLATIONS_MAX else ""

    @property
    def in_epochs(self) -> str:
        """A phrase for the violations' epochs, such as " in terms 3 and 4", or "" if they have none."""
        epochs, word = self._epochs, self.words.epoch
        if not epochs:
            return ""
        if len(epochs) > NAMED_MAX:
            return f" in each of {self.at_least}{plural(len(epochs), word)}"
        return f" in {word}{'s' if len(epochs) > 1 else ''} {join_with_and(list(map(str, epochs)))}"

    @property
    def in_one_epoch(self) -> str:
        """A phrase for something that happened twice in one epoch: " in term 3" or " in the same term"."""
        return self.in_epochs if len(self._epochs) == 1 else f" in the same {self.words.epoch}"

    @property
    def _epochs(self) -> list[int]:
        """The violations' epochs, sorted. Empty if several groups are involved, because each has its own epochs."""
        epochs = {int(violation.numbers["epoch"]) for violation in self.violations if "epoch" in violation.numbers}
        return sorted(epochs) if len(self.groups) < 2 else []


def name_servers(names: Iterable[str]) -> str:
    """Names a few servers at the start of a sentence, or counts many.

    >>> name_servers(["n2", "n1"]), name_servers("abcd"), name_servers([])
    ('n1 and n2', '4 servers', 'A server')
    """
    servers = sorted(set(names) - {""})
    return plural(len(servers), "server") if len(servers) > NAMED_MAX else join_with_and(servers) or "A server"


def describe_cluster(name: str) -> str:
    """Returns the phrase that a sentence uses for the cluster under test.

    The built-in server has the tool's own name, so "onethrone lost 3 writes" would seem to blame the tool.

    >>> describe_cluster("etcd"), describe_cluster("onethrone"), describe_cluster("db1 and db2")
    ('etcd', 'the built-in server', 'the cluster of db1 and db2')
    """
    if name == TOOL_NAME:
        return "the built-in server"
    return f"the cluster of {name}" if " and " in name else name


class GuaranteeSummary(NamedTuple):
    """One guarantee's `result`, with the parts of the verdict that its summary sentences may use."""

    result: Result
    words: Vocabulary
    valid: Valid
    """The verdict on the run."""
    results: Mapping[str, Result]
    """The results of all guarantees, by name."""

    def is_violated(self, guarantee: str) -> bool:
        """Returns True if the named guarantee is enforced and failed in this run."""
        return guarantee in self.results and self.results[guarantee].status == "failed"
