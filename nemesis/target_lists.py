"""The syntax of a fault's `targets`: words, host names, and references to earlier faults, alone or in a list.

The model.  `targets` is a list of *terms*, separated by commas.  `nemesis.targets` resolves them from left to right.

    leader                        a word of `nemesis.targets.TARGETS`
    n2, host:db-1                 a host by its name; only names like n2 need no prefix
    @f1                           the servers that fault f1 was aimed at
    @f1.2                         the second of them
    follower preferring @f1       that server, if the word could choose it now; otherwise any that it could
    follower except @f1 and n3    any of the above, without some servers

The rules:

1.  No term chooses a server that an earlier term of its list has chosen: "follower, follower" are two servers.
2.  A reference names a fault that starts earlier, has targets, and is not several faults in a row.
3.  When a fault is left out of a schedule, the first fault that referred to it inherits its targets, and later
    references lead to that heir.  So faults that hit the same server still do.  `Heirs` does that.

Example: f1 is left out.

    >>> heirs = Heirs()
    >>> heirs.leave_out("f1", "leader")
    >>> heirs.keep("f2", "follower, @f1"), heirs.keep("f3", "all except @f1")
    ('follower, leader', 'all except @f2.2')
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from onethrone.nemesis.extensions import group_words

HOST_PREFIX = "host:"
_PLAIN_HOST = re.compile(r"n[0-9]{1,2}")
_REFERENCE = re.compile(r"@([A-Za-z0-9_]{1,64})(?:\.([1-9][0-9]?))?")

_ONE_OF = {
    "followers": "follower",
    "majority": "voter",
    "majority-with-leader": "voter",
    "majority-without-leader": "follower",
    "minority": "voter",
    "all": "random",
    "store": "voter",
    "sentinels": "sentinel",
}
"""For each word that means several servers, a word for one of them, or the same word if there is none."""


class Term(NamedTuple):
    """One item of a target list: its name, the names after `except`, and the name after `preferring`."""

    name: str
    excluded: tuple[str, ...] = ()
    preferred: str = ""

    def __str__(self) -> str:
        name = f"{self.name} preferring {self.preferred}" if self.preferred else self.name
        return f"{name} except {' and '.join(self.excluded)}" if self.excluded else name


class FaultReference(NamedTuple):
    """A reference to the targets of an earlier fault, such as `@f1.2`. `position` counts from 1, and 0 means all."""

    fault: str
    position: int = 0

    def __str__(self) -> str:
        return f"@{self.fault}.{self.position}" if self.position else f"@{self.fault}"


def parse(targets: str) -> list[Term]:
    """Splits a target list into terms. It accepts any text: `nemesis.targets.syntax_problem` does the validation."""
    if not targets:
        return []
    terms = []
    for text in targets.split(","):
        name, keyword, excluded = " ".join(text.split()).partition(" except ")
        name, _, preferred = name.partition(" preferring ")
        terms.append(Term(name, tuple(excluded.split(" and ")) if keyword else (), preferred))
    return terms


def join(terms: Iterable[Term]) -> str:
    """Formats terms as a target list. This is the inverse of `parse`."""
    return ", ".join(map(str, terms))


def names(targets: str) -> list[str]:
    """Returns every role, host and reference in a target list, including those after `preferring` and `except`."""
    return [name for term in parse(targets) for name in (term.name, *filter(None, [term.preferred]), *term.excluded)]


def host_of(name: str) -> str:
    """Returns the host that a name such as "n2" or "host:db-1" selects, or "" for a role or a reference."""
    if name.startswith(HOST_PREFIX):
        return name.removeprefix(HOST_PREFIX)
    return name if _PLAIN_HOST.fullmatch(name) else ""


def name_of(host: str) -> str:
    """Returns how to write a host in a target list, such as "n2" or "host:db-1". The inverse of `host_of`."""
    return host if _PLAIN_HOST.fullmatch(host) else HOST_PREFIX + host


def renamed(targets: str, hosts: Mapping[str, str], words: Collection[str]) -> str:
    """Returns the target list with host aliases replaced according to `hosts`. Names in `words` stay unchanged.

    >>> renamed("db1, leader except host:db2", {"db1": "n1", "db2": "n2", "leader": "n3"}, ["leader"])
    'n1, leader except n2'
    """

    def host(name: str) -> str:
        other = name.removeprefix(HOST_PREFIX)
        return name_of(hosts[other]) if other in hosts and name not in words else name

    return join(Term(host(term.name), tuple(map(host, term.excluded)), host(term.preferred)) for term in parse(targets))


def reference_of(name: str) -> FaultReference | None:
    """Parses a name such as "@f1.2" as a reference. Returns None for a role or a host."""
    match = _REFERENCE.fullmatch(name)
    return FaultReference(match[1], int(match[2] or 0)) if match else None


def one_each(terms: Sequence[Term]) -> bool:
    """Returns True if none of the terms is a role that selects several servers, such as "followers"."""
    groups = _ONE_OF | group_words()
    return not any(term.name in groups for term in terms)


class Heirs:
    """Rewrites references to the faults that are dropped from a schedule. Pass it every fault, in start order.

    The first fault that refers to a dropped fault becomes its *heir*: it inherits the targets, and later references
    point to it.
    """

    def __init__(self) -> None:
        self._left_out: dict[str, list[Term]] = {}
        self._heirs: dict[FaultReference, FaultReference] = {}

    def leave_out(self, fault_id: str, targets: str) -> None:
        """Records that a fault with these targets is dropped from the schedule."""
        self._left_out[fault_id] = parse(targets)

    def keep(self, fault_id: str, targets: str) -> str:
        """Returns the rewritten targets of a fault that stays. With an empty `fault_id`, it does not become an heir."""
        if "@" not in targets:
            return targets
        pending = parse(targets)
        kept: list[Term] = []
        while pending:
            term = pending.pop(0)
            reference = self._gone(term.preferred or term.name)
            if reference is None:
                excluded = dict.fromkeys(self._current(name) for name in term.excluded if not self._gone(name))
                kept.append(Term(self._current(term.name), tuple(excluded), self._current(term.preferred)))
                continue
            inherited = self._inherited(reference, term)
            if fault_id and not (kept or pending) and (term.preferred or not term.excluded):
                self._heirs[reference] = FaultReference(fault_id)
            elif fault_id and len(inherited) == 1 and one_each([*kept, *inherited]):
                self._heirs[reference] = FaultReference(fault_id, len(kept) + 1)
            pending[:0] = inherited
        return join(kept)

    def _current(self, name: str) -> str:
        """Returns the name, redirected to the heir if it refers to a dropped fault that has one."""
        reference = reference_of(name)
        if reference is None:
            return name
        whole = self._heirs.get(FaultReference(reference.fault))
        if whole is not None:
            return str(FaultReference(whole.fault, whole.position or reference.position))
        return str(self._heirs.get(reference, reference))

    def _gone(self, name: str) -> FaultReference | None:
        """Returns the name as a reference if it refers to a dropped fault that has no heir, and otherwise None."""
        reference = reference_of(self._current(name))
        return reference if reference is not None and reference.fault in self._left_out else None

    def _inherited(self, reference: FaultReference, term: Term) -> list[Term]:
        """Returns the terms that replace `term`, which refers to a dropped fault. `reporter` becomes `random`."""
        terms = self._left_out[reference.fault]
        if reference.position:
            only = terms[min(reference.position, len(terms)) - 1]
            terms = [only._replace(name=(_ONE_OF | group_words()).get(only.name, only.name))]
        if term.preferred:
            first = terms[0]
            return [term._replace(preferred=first.name if reference_of(first.name) else first.preferred)]
        return [
            Term("random" if old.name == "reporter" else old.name, old.excluded + term.excluded, old.preferred)
            for old in terms
        ]
