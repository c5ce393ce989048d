"""What the servers themselves reported as wrong: counted and shown, never judged.

>>> errors = ReportedErrors()
>>> for host, count in (("n1", 1), ("n2", 1), ("n2", 228)):
...     errors.add(Op(7, 1_500_000_000, host, "info", "complaint", {"signature": "write out of order", "count": count}))
>>> errors.add(Op(9, 1_600_000_000, "n1", "info", "complaint", {"signature": "digest mismatch", "line": "First ..."}))
>>> errors.summary()
'The servers themselves reported 230 writes out of order and 1 digest mismatch.'
>>> errors.found[0].hosts, errors.found[1].line
(['n1', 'n2'], 'First ...')
"""

from __future__ import annotations

import re

import msgspec

from onethrone.checker.history.op import Op
from onethrone.checker.plural import plural

KINDS_MAX = 1000
"""Maximum number of signatures that are told apart; the others count as one."""
NAMED_MAX = 5
"""Maximum number of signatures in the summary."""
_OTHERS = "error of another kind"
_NOUN = re.compile(r"[^:]*?(?= (?:above|in|of|on|out|with) |$)")
"""What there may be several of: "write" in "write out of order"."""


class ReportedError(msgspec.Struct):
    """One kind of trouble that servers reported."""

    signature: str
    count: int
    hosts: list[str]
    first: int
    """The index of the first op."""
    time: int
    """Of the first op, in nanoseconds of the run."""
    line: str
    """What the server wrote then."""

    @property
    def words(self) -> str:
        """How many there were of what: "3 digest mismatches"."""
        return describe_count(self.count, self.signature)


def describe_count(count: int, signature: str) -> str:
    """
    >>> in_words(1, "digest mismatch"), in_words(2, "digest mismatch"), in_words(2, "Exception in Learner.sync")
    ('1 digest mismatch', '2 digest mismatches', '2 Exceptions in Learner.sync')
    >>> in_words(2, "DataTree: this is odd")
    '2 times "DataTree: this is odd"'
    """
    noun = _NOUN.match(signature)
    if noun is None or ":" in signature:
        return f'{plural(count, "time")} "{signature}"'
    ending = "es" if noun[0].endswith(("s", "x", "ch", "sh")) else "s"
    return plural(count, signature, f"{noun[0]}{ending}{signature[noun.end() :]}")


class ReportedErrors:
    """The ops `complaint` of a history."""

    def __init__(self) -> None:
        self._by_signature: dict[str, ReportedError] = {}

    @property
    def found(self) -> list[ReportedError]:
        """In the order in which they first came: what came first may have caused the others."""
        return list(self._by_signature.values())

    def add(self, op: Op) -> None:
        value = op.value if isinstance(op.value, dict) else {}
        signature, line, count = value.get("signature"), value.get("line"), value.get("count")
        kind = signature if isinstance(signature, str) and signature else "error without a signature"
        if kind not in self._by_signature and len(self._by_signature) >= KINDS_MAX:
            kind = _OTHERS
        one = self._by_signature.get(kind)
        if one is None:
            text = line if isinstance(line, str) else ""
            one = self._by_signature[kind] = ReportedError(kind, 0, [], op.index, op.time, text)
        one.count += count if type(count) is int and count > 0 else 1
        if str(op.process) not in one.hosts:
            one.hosts.append(str(op.process))

    def summary(self) -> str:
        """One sentence, or nothing if there are none."""
        found = self.found
        if not found:
            return ""
        named = [one.words for one in found[:NAMED_MAX]]
        if len(found) > NAMED_MAX:
            named.append(f"{plural(len(found) - NAMED_MAX, 'more kind')} of errors")
        first = ", ".join(named[:-1])
        return f"The servers themselves reported {first}{' and ' if first else ''}{named[-1]}."
