"""The built-in promises, and the types of their violations (docs/checking.md, "What must hold").

Each module in `MODULES` declares one promise (`checker.interface`).  They are imported when a function here
is first called.  That keeps commands quick to start.  So call none of
these functions while a module is being imported.

Names and codes also come from files, which another version or a custom promise may have written.  So every function
that takes one has an answer for one that it does not know.

>>> guarantees()["epochs"].category, guarantee_of("two-leaders"), severity_of("two-leaders"), severity_of("new-in-0.9")
('safety', 'unique-leader', 'critical', None)
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache
from importlib import import_module
from types import ModuleType
from typing import get_args

from onethrone import _old_names
from onethrone.checker import synonyms
from onethrone.checker.election_kinds import AMONG_SERVERS, THROUGH_LEASE, ElectionKind
from onethrone.checker.interface import Category, Guarantee, ViolationType
from onethrone.checker.results import Severity

MODULES = (
    "guarantees.unique_leader",
    "guarantees.epochs",
    "guarantees.votes",
    "guarantees.stored",
    "guarantees.leader_history",
    "guarantees.durability",
    "guarantees.linearizable_reads",
    "guarantees.linearizable",
    "guarantees.evidence",
    "guarantees.no_crash",
    "guarantees.convergence",
    "guarantees.gray_failures",
    "guarantees.stepping_down",
    "guarantees.availability",
    "guarantees.catch_up",
    "leases.mutual_exclusion",
    "leases.fencing_tokens",
    "leases.lease_expiry",
    "leases.failover",
)
"""The modules in `checker` that declare a promise.  Results of the same category come in this order."""

RENAMED = {
    "best-history": ("leader-history", "durability"),
    "partial-connectivity": (),
    **{old: (new,) for old, new in _old_names.GUARANTEES.items()},
}
"""Names in the histories and run folders of earlier versions, and the promises that each stands for."""


# ---- promises --------------------------------------------------------------------------------------------------------


@cache
def guarantees() -> Mapping[str, Guarantee]:
    """Returns all built-in promises by name, in the order of `MODULES`.

    Raises:
        ValueError: A declaration is incomplete, or a name or a code is declared twice.
    """
    declared = [_declared_in(import_module(f"onethrone.checker.{module}")) for module in MODULES]
    names = [guarantee.name for guarantee in declared]
    codes = [kind.code for guarantee in declared for kind in guarantee.violation_types]
    if repeated := {word for words in (names, codes) for word in words if words.count(word) > 1}:
        raise ValueError(f"more than one guarantee declares {', '.join(sorted(repeated))}")
    return dict(zip(names, declared, strict=True))


def _declared_in(module: ModuleType) -> Guarantee:
    guarantee = getattr(module, "GUARANTEE", None)
    if not isinstance(guarantee, Guarantee):
        raise ValueError(f"{module.__name__} must end with GUARANTEE = Guarantee(...)")
    for name, value in vars(module).items():
        if isinstance(value, ViolationType) and value not in guarantee.violation_types:
            raise ValueError(f"{module.__name__}: {name} is missing from the violation_types of its GUARANTEE")
    return guarantee


@cache
def guarantees_of(election: ElectionKind) -> Mapping[str, Guarantee]:
    """Returns the promises of a kind of election by name, in the order of the results: safety first."""
    names = sorted((name for name, guarantee in guarantees().items() if guarantee.election == election), key=rank)
    return {name: guarantees()[name] for name in names}


def election_of(names: Iterable[str]) -> ElectionKind:
    """Returns the kind of election of a run that has results for these promises."""
    return AMONG_SERVERS if guarantees_of(THROUGH_LEASE).keys().isdisjoint(names) else THROUGH_LEASE


def is_liveness(name: str) -> bool:
    """Whether this promise breaks when something does not happen within a bound."""
    return name in guarantees() and guarantees()[name].category == "liveness"


def declared_as(name: str) -> str:
    """Returns the promise that a system claims, or disclaims, for this one: usually itself."""
    if (guarantee := guarantees().get(name)) is None:
        return name
    return guarantee.declared_with or name


def is_opt_in(name: str) -> bool:
    """Whether this promise is judged only for a system that claims it."""
    return name in guarantees() and guarantees()[name].opt_in


def rank(name: str) -> int:
    """Returns a sort key for a promise name: 0 for safety, 1 for liveness, 2 for any other."""
    return get_args(Category).index(guarantees()[name].category) if name in guarantees() else 2


# ---- violations ------------------------------------------------------------------------------------------------------


@cache
def violation_types() -> Mapping[str, ViolationType]:
    """Returns the types of violation of all built-in promises by code, worst first."""
    kinds = [kind for guarantee in guarantees().values() for kind in guarantee.violation_types]
    kinds.sort(key=lambda kind: (get_args(Severity).index(kind.severity), kind.rank))
    return {kind.code: kind for kind in kinds}


def guarantee_of(code: str) -> str | None:
    """Returns the name of the built-in promise whose violations have this code; None if there is none."""
    kind = violation_types().get(code)
    return next((name for name, guarantee in guarantees().items() if kind in guarantee.violation_types), None)


def severity_of(code: str) -> Severity | None:
    """Returns the severity of violations with this code; None if no built-in promise has it."""
    return violation_types()[code].severity if code in violation_types() else None


def title_of(code: str) -> str:
    """Returns the `ViolationType.title` of this code; empty if no built-in promise has it."""
    return violation_types()[code].title if code in violation_types() else ""


def impact_rank(guarantee: str, code: str) -> tuple[int, int]:
    """Returns a sort key that puts the worst type of violation first."""
    codes = list(violation_types())
    return rank(guarantee), codes.index(code) if code in codes else len(codes)


# ---- other names -----------------------------------------------------------------------------------------------------


def current_names(names: Iterable[str], custom: Iterable[str] = ()) -> tuple[str, ...]:
    """Translates promise names from a user or from an older file.  Duplicates are dropped, and unknown names are kept.

    `custom` are the names of the run's custom promises, if it may have any.

    >>> current_names(["best-history", "evidence", "terms"])
    ('leader-history', 'durability', 'evidence', 'epochs')
    """
    known = [*guarantees(), *custom]
    return tuple(dict.fromkeys(synonyms.resolve(new, known) for name in names for new in RENAMED.get(name, (name,))))


def legacy_name(name: str) -> str:
    """Returns the promise's name in version 0.1, for keys that must match those in older campaign folders."""
    return next((old for old, new in RENAMED.items() if name in new), name)
