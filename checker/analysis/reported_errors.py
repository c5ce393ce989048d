"""Counts and describes the errors that servers logged (ops with `f` "complaint"). These alone never fail a run.

>>> errors = LoggedErrorCounter()
>>> for host, count in (("n1", 1), ("n2", 1), ("n2", 228)):
...     errors.add(Op(7, 1_500_000_000, host, "info", "complaint", {"signature": "write out of order", "count": count}))
>>> errors.add(Op(9, 1_600_000_000, "n1", "info", "complaint", {"signature": "digest mismatch", "line": "First ..."}))
>>> errors.summary()
'The servers logged 230 writes out of order and 1 digest mismatch.'
>>> errors.errors[0].hosts, errors.errors[1].line
(['n1', 'n2'], 'First ...')
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

import msgspec

from onethrone.checker.history.op import Op
from onethrone.checker.text.plural import join_with_and, plural

KINDS_MAX = 1000
"""Maximum number of signatures that are counted separately; the others count as one."""
NAMED_MAX = 5
"""Maximum number of signatures in the summary."""
SUMMARY_CHARS = 250
"""Maximum number of characters that the summary spends on signatures, unless the first is longer."""
_OTHERS = "error of another type"
_NOUN = re.compile(r"[^:]*?(?= (?:above|in|of|on|out|with) |$)")
"""Matches the part of a signature that takes the plural ending, such as "write" in "write out of order"."""
_WORDS = re.compile(r"([A-Za-z][\w.'-]* ){0,3}[A-Za-z][\w.-]+")
"""Matches a noun phrase of up to four words. Anything else is a fragment of a log line, and has no plural."""


class LoggedError(msgspec.Struct):
    """All occurrences of one error, identified by its signature."""

    signature: str
    count: int
    hosts: list[str]
    first: int
    """The index of the first op."""
    time: int
    """The time of the first op, in nanoseconds of the run."""
    line: str
    """The log line of the first occurrence."""

    @property
    def description(self) -> str:
        """The count with the signature, such as "3 digest mismatches"."""
        return describe_count(self.count, self.signature)


def describe_count(count: int, signature: str) -> str:
    """Returns a count followed by an error's signature, which is made plural if it is a noun phrase.

    >>> [describe_count(n, "digest mismatch") for n in (1, 2)], describe_count(2, "Exception in Learner.sync")
    (['1 digest mismatch', '2 digest mismatches'], '2 Exceptions in Learner.sync')
    >>> describe_count(2, "DataTree: this is odd")
    '2 occurrences of "DataTree: this is odd"'
    >>> describe_count(2, "-failover-abort master N")
    '2 occurrences of "-failover-abort master N"'
    """
    noun = _NOUN.match(signature)
    if noun is None or ":" in signature or not _WORDS.fullmatch(noun[0]):
        return f'{plural(count, "occurrence")} of "{signature}"'
    ending = "es" if noun[0].endswith(("s", "x", "ch", "sh")) else "s"
    return plural(count, signature, f"{noun[0]}{ending}{signature[noun.end() :]}")


def recurring_errors(ops: Iterable[Op], host: str, since: int, until: int) -> dict[str, list[Op]]:
    """Returns up to three errors that a host logged in every third of a time span, in ns, as ops by signature.

    An error is dated by when its line was read, because a server that never reports a state gives no earlier limit.
    """
    errors: dict[str, list[Op]] = {}
    for op in ops:
        if (op.process, op.f) == (host, "complaint") and since <= op.latest < until and isinstance(op.value, dict):
            errors.setdefault(str(op.value.get("signature")), []).append(op)
    recurring = []
    for signature, occurrences in errors.items():
        thirds = {3 * (op.latest - since) // (until - since) for op in occurrences}
        if len(thirds) == 3:
            recurring.append((signature, occurrences))
    return dict(recurring[:3])


def quote(errors: Mapping[str, list[Op]]) -> str:
    """Formats errors, given as ops by signature, as a list of quoted signatures with their counts."""
    return join_with_and([f"{text[:200]!r} ({plural(len(own), 'time')})" for text, own in errors.items()])


class LoggedErrorCounter:
    """Counts the reported errors of a history by signature."""

    def __init__(self) -> None:
        self._by_signature: dict[str, LoggedError] = {}

    @property
    def errors(self) -> list[LoggedError]:
        """The errors in order of first occurrence, because the first may have caused the others."""
        return list(self._by_signature.values())

    def add(self, op: Op) -> None:
        """Counts one `complaint` op. A malformed value counts as one error without a signature."""
        value = op.value if isinstance(op.value, dict) else {}
        signature, line, count = value.get("signature"), value.get("line"), value.get("count")
        kind = signature if isinstance(signature, str) and signature else "error without a signature"
        if kind not in self._by_signature and len(self._by_signature) >= KINDS_MAX:
            kind = _OTHERS
        error = self._by_signature.get(kind)
        if error is None:
            text = line if isinstance(line, str) else ""
            error = self._by_signature[kind] = LoggedError(kind, 0, [], op.index, op.time, text)
        error.count += count if type(count) is int and count > 0 else 1
        if str(op.process) not in error.hosts:
            error.hosts.append(str(op.process))

    def summary(self) -> str:
        """Returns one sentence that lists the errors, or "" if there are none."""
        errors = self.errors
        if not errors:
            return ""
        phrases = [error.description for error in errors[:NAMED_MAX]]
        while len(phrases) > 1 and sum(map(len, phrases)) > SUMMARY_CHARS:
            phrases.pop()
        if len(errors) > len(phrases):
            phrases.append(plural(len(errors) - len(phrases), "other error type"))
        first = ", ".join(phrases[:-1])
        return f"The servers logged {first}{' and ' if first else ''}{phrases[-1]}."
