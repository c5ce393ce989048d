"""Lists the built-in guarantees and their violation types (docs/checking.md, "Guarantees").

Each module in `MODULES` declares one guarantee (`checker.interface`). The modules are imported on the first call of a
function here, so that commands start quickly. For that reason, do not call these functions at import time.

Names and codes also come from files that another version or a custom guarantee may have written. So every function
that takes a name or a code handles unknown values without raising.

>>> guarantees()["epochs"].category, guarantee_of("two-leaders"), severity_of("two-leaders"), severity_of("new-in-0.9")
('safety', 'unique-leader', 'critical', None)
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import cache
from importlib import import_module
from types import ModuleType
from typing import get_args

from onethrone import _old_names
from onethrone.checker.interface import Category, Guarantee, ViolationType
from onethrone.checker.model.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.model.results import Severity
from onethrone.checker.text import synonyms
from onethrone.plugins.leases.checker.run_part import THROUGH_LEASE

MODULES = (
    "checker.guarantees.unique_leader",
    "checker.guarantees.epochs",
    "checker.guarantees.votes",
    "checker.guarantees.stored",
    "checker.guarantees.leader_history",
    "checker.guarantees.durability",
    "plugins.applications.checker.application_writes",
    "checker.guarantees.linearizable_reads",
    "checker.guarantees.linearizable",
    "checker.guarantees.evidence",
    "checker.guarantees.no_crash",
    "plugins.failover_settings.guarantee",
    "checker.guarantees.convergence",
    "checker.guarantees.gray_failures",
    "checker.guarantees.stepping_down",
    "checker.guarantees.availability",
    "plugins.applications.checker.application_recovery",
    "checker.guarantees.catch_up",
    "checker.guarantees.stability",
    "checker.guarantees.service_recovery",
    "plugins.leases.checker.mutual_exclusion",
    "plugins.leases.checker.fencing_tokens",
    "plugins.leases.checker.lease_expiry",
    "plugins.leases.checker.failover",
)
"""The modules in `checker` that declare a guarantee. Results of the same category are listed in this order."""

RENAMED = {
    "best-history": ("leader-history", "durability"),
    "partial-connectivity": (),
    **{old: (new,) for old, new in _old_names.GUARANTEES.items()},
}
"""Maps each guarantee name from earlier versions to the guarantees that replaced it."""


# ---- guarantees ------------------------------------------------------------------------------------------------------


@cache
def guarantees() -> Mapping[str, Guarantee]:
    """Returns all built-in guarantees by name, in the order of `MODULES`.

    Raises:
        ValueError: A declaration is incomplete, or a name or a code is declared twice.
    """
    declared = [_declared_in(import_module(f"onethrone.{module}")) for module in MODULES]
    names = [guarantee.name for guarantee in declared]
    codes = [kind.code for guarantee in declared for kind in guarantee.violation_types if not kind.causes]
    codes += {kind.code for guarantee in declared for kind in guarantee.violation_types if kind.causes}
    if repeated := {word for words in (names, codes) for word in words if words.count(word) > 1}:
        raise ValueError(f"more than one guarantee declares {', '.join(sorted(repeated))}")
    return dict(zip(names, declared, strict=True))


def _declared_in(module: ModuleType) -> Guarantee:
    """Returns a module's `GUARANTEE`. Raises ValueError if it is missing or omits one of the violation types."""
    guarantee = getattr(module, "GUARANTEE", None)
    if not isinstance(guarantee, Guarantee):
        raise ValueError(f"{module.__name__} must end with GUARANTEE = Guarantee(...)")
    for name, value in vars(module).items():
        if isinstance(value, ViolationType) and value not in guarantee.violation_types:
            raise ValueError(f"{module.__name__}: {name} is missing from the violation_types of its GUARANTEE")
    return guarantee


@cache
def guarantees_of(election: ElectionKind) -> Mapping[str, Guarantee]:
    """Returns the guarantees for one kind of election by name, in the order of the results: safety first."""
    names = sorted((name for name, guarantee in guarantees().items() if guarantee.election == election), key=rank)
    return {name: guarantees()[name] for name in names}


def cluster_guarantees_of(election: ElectionKind) -> Mapping[str, Guarantee]:
    """Returns `guarantees_of(election)` without the guarantees about the user's applications and services."""
    return {name: guarantee for name, guarantee in guarantees_of(election).items() if guarantee.is_about_cluster}


def election_of(names: Iterable[str]) -> ElectionKind:
    """Returns a run's kind of election, given the names of the guarantees that it has results for."""
    return AMONG_SERVERS if guarantees_of(THROUGH_LEASE).keys().isdisjoint(names) else THROUGH_LEASE


def is_liveness(name: str) -> bool:
    """Returns True if this built-in guarantee requires something to happen within a deadline."""
    return name in guarantees() and guarantees()[name].category == "liveness"


def declared_as(name: str) -> str:
    """Returns the name under which a system enables or disables this guarantee, which is usually its own name."""
    if (guarantee := guarantees().get(name)) is None:
        return name
    return guarantee.declared_with or name


def is_opt_in(name: str) -> bool:
    """Returns True if this guarantee is only enforced for a system that declares it."""
    return name in guarantees() and guarantees()[name].opt_in


def rank(name: str) -> int:
    """Returns a sort key for a guarantee name: 0 for safety, 1 for liveness, and 2 if it is not built in."""
    return get_args(Category).index(guarantees()[name].category) if name in guarantees() else 2


# ---- violations ------------------------------------------------------------------------------------------------------


@cache
def _declared_types() -> Mapping[tuple[str, str], ViolationType]:
    """Returns the violation types of all built-in guarantees by (guarantee, code), worst first."""
    kinds = [(name, kind) for name, guarantee in guarantees().items() for kind in guarantee.violation_types]
    kinds.sort(key=lambda pair: (get_args(Severity).index(pair[1].severity), pair[1].rank))
    return {(name, kind.code): kind for name, kind in kinds}


@cache
def violation_types() -> Mapping[str, ViolationType]:
    """Returns the violation types by code, worst first. A shared code has the type of its first guarantee."""
    return {code: kind for (name, code), kind in _declared_types().items() if name == guarantee_of(code)}


def type_of(guarantee: str, code: str) -> ViolationType | None:
    """Returns the type of one guarantee's violations with this code, or None if the code is not built in."""
    return _declared_types().get((guarantee, code)) or violation_types().get(code)


def guarantees_with(code: str) -> list[str]:
    """Returns the names of the built-in guarantees that report violations with this code, or "CODE:CAUSE"."""
    kinds = ((name, _declared_types().get((name, code.partition(":")[0]))) for name in guarantees())
    return [name for name, kind in kinds if kind and code in kind.names]


def guarantee_of(code: str, prefer: Collection[str] = ()) -> str | None:
    """Returns the built-in guarantee that reports this code, or None. Of several, one in `prefer` goes first."""
    return min(guarantees_with(code), key=lambda name: name not in prefer, default=None)


def severity_of(code: str) -> Severity | None:
    """Returns the severity of violations with this code, or None if the code is not built in."""
    return violation_types()[code].severity if code in violation_types() else None


def title_of(code: str) -> str:
    """Returns the short description of violations with this code, or "" if the code is not built in."""
    return violation_types()[code].title if code in violation_types() else ""


def impact_rank(guarantee: str, code: str) -> tuple[int, int]:
    """Returns a sort key that puts the worst type of violation first."""
    order, key = list(_declared_types()), (guarantee_of(code, [guarantee]) or "", code)
    return order.index(key) if key in order else len(order), rank(guarantee)


# ---- other names -----------------------------------------------------------------------------------------------------


def current_names(names: Iterable[str], custom: Iterable[str] = ()) -> tuple[str, ...]:
    """Translates old guarantee names and synonyms to current names, dropping duplicates and keeping unknown names.

    `custom` has the names of the run's custom guarantees, which are not treated as synonyms of built-in names.

    >>> current_names(["best-history", "evidence", "terms"])
    ('leader-history', 'durability', 'evidence', 'epochs')
    """
    known = [*guarantees(), *custom]
    return tuple(dict.fromkeys(synonyms.resolve(new, known) for name in names for new in RENAMED.get(name, (name,))))
