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
    "candidates": "waiting",
    "store": "voter",
    "sentinels": "sentinel",
}
"""For each word that means several servers, a word for one of them."""


class Term(NamedTuple):
    """One item of a list: what it names, the names after `except`, and the name after `preferring`."""

    name: str
    excluded: tuple[str, ...] = ()
    preferred: str = ""

    def __str__(self) -> str:
        name = f"{self.name} preferring {self.preferred}" if self.preferred else self.name
        return f"{name} except {' and '.join(self.excluded)}" if self.excluded else name


class Reference(NamedTuple):
    """The servers of an earlier fault.  `position` counts from 1; 0 means all of them."""

    fault: str
    position: int = 0

    def __str__(self) -> str:
        return f"@{self.fault}.{self.position}" if self.position else f"@{self.fault}"


def parse(targets: str) -> list[Term]:
    """The terms of a list; none for "".  Any text has terms: `nemesis.targets.problem` says whether they are valid."""
    terms = []
    for text in targets.split(",") if targets else ():
        name, keyword, excluded = " ".join(text.split()).partition(" except ")
        name, _, preferred = name.partition(" preferring ")
        terms.append(Term(name, tuple(excluded.split(" and ")) if keyword else (), preferred))
    return terms


def join(terms: Iterable[Term]) -> str:
    """The inverse of `parse`."""
    return ", ".join(map(str, terms))


def names(targets: str) -> list[str]:
    """Every word, host and reference in a list, also those after `preferring` and `except`."""
    return [name for term in parse(targets) for name in (term.name, *filter(None, [term.preferred]), *term.excluded)]


def host_of(name: str) -> str:
    """The host that this name means; "" for a word or a reference."""
    if name.startswith(HOST_PREFIX):
        return name.removeprefix(HOST_PREFIX)
    return name if _PLAIN_HOST.fullmatch(name) else ""


def name_of(host: str) -> str:
    """The inverse of `host_of`."""
    return host if _PLAIN_HOST.fullmatch(host) else HOST_PREFIX + host


def renamed(targets: str, hosts: Mapping[str, str], words: Collection[str]) -> str:
    """The list, with these hosts in place of their other names.  A word keeps its meaning.

    >>> renamed("db1, leader except host:db2", {"db1": "n1", "db2": "n2", "leader": "n3"}, ["leader"])
    'n1, leader except n2'
    """

    def host(name: str) -> str:
        other = name.removeprefix(HOST_PREFIX)
        return name_of(hosts[other]) if other in hosts and name not in words else name

    return join(Term(host(one.name), tuple(map(host, one.excluded)), host(one.preferred)) for one in parse(targets))


def reference_of(name: str) -> Reference | None:
    """The reference that this name is; None for a word or a host."""
    match = _REFERENCE.fullmatch(name)
    return Reference(match[1], int(match[2] or 0)) if match else None


def one_each(terms: Sequence[Term]) -> bool:
    """Whether no word among these terms means several servers."""
    return not any(term.name in _ONE_OF for term in terms)


class Heirs:
    """Rewrites the targets of a schedule's faults by rule 3.  Pass it every fault, in the order of their starts."""

    def __init__(self) -> None:
        self._left_out: dict[str, list[Term]] = {}
        self._heirs: dict[Reference, Reference] = {}

    def leave_out(self, fault_id: str, targets: str) -> None:
        """Take note of a fault that is left out."""
        self._left_out[fault_id] = parse(targets)

    def keep(self, fault_id: str, targets: str) -> str:
        """The new targets of a fault that stays.  Without `fault_id`, it inherits for itself alone."""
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
                self._heirs[reference] = Reference(fault_id)
            elif fault_id and len(inherited) == 1 and one_each([*kept, *inherited]):
                self._heirs[reference] = Reference(fault_id, len(kept) + 1)
            pending[:0] = inherited
        return join(kept)

    def _current(self, name: str) -> str:
        """The name, or the reference to its heir."""
        reference = reference_of(name)
        if reference is None:
            return name
        whole = self._heirs.get(Reference(reference.fault))
        if whole is not None:
            return str(Reference(whole.fault, whole.position or reference.position))
        return str(self._heirs.get(reference, reference))

    def _gone(self, name: str) -> Reference | None:
        """The reference that this name is, if its fault was left out and has no heir."""
        reference = reference_of(self._current(name))
        return reference if reference is not None and reference.fault in self._left_out else None

    def _inherited(self, reference: Reference, term: Term) -> list[Term]:
        """The terms that take the place of one with this reference.  An heir has no event, and so no `reporter`."""
        terms = self._left_out[reference.fault]
        if reference.position:
            only = terms[min(reference.position, len(terms)) - 1]
            terms = [only._replace(name=_ONE_OF.get(only.name, only.name))]
        if term.preferred:
            first = terms[0]
            return [term._replace(preferred=first.name if reference_of(first.name) else first.preferred)]
        return [
            Term("random" if old.name == "reporter" else old.name, old.excluded + term.excluded, old.preferred)
            for old in terms
        ]
