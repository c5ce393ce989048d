"""Collects the guarantees of the core and of the plug-ins, and their violation types (checker/rules.md, "Guarantees").

A run is checked against `guarantees_of(run.election, run.plugins)`. Functions that take a name or a code look in the
core first, and load plug-ins only if it is not there. Names and codes also come from files that another version or a
custom guarantee may have written, so these functions handle unknown values without raising.

The guarantees' modules are imported on the first call, so that commands start quickly. For that reason, do not call
these functions at import time.

>>> find("epochs").category, guarantee_of("two-leaders"), severity_of("two-leaders"), severity_of("new-in-0.9")
('safety', 'unique-leader', 'critical', None)
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache, partial
from importlib import import_module
from types import ModuleType
from typing import get_args

from onethrone.checker.checks import CHECKS, Checks
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.interface import Category, Guarantee, ViolationType
from onethrone.checker.model.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.model.levels import NO_POLICY, VIOLATION, Level, Levels, WarningPolicy
from onethrone.checker.model.results import NOT_REJOINED, REFUSED_DATA, Severity
from onethrone.checker.text import synonyms
from onethrone.extension import Loader, PluginError, unless_broken

CORE_RANKS = {
    "unique-leader": 10,
    "epochs": 20,
    "votes": 30,
    "stored": 40,
    "leader-history": 50,
    "durability": 60,
    "linearizable-reads": 70,
    "linearizable": 80,
    "evidence": 90,
    "no-crash": 100,
    "convergence": 110,
    "gray-failures": 120,
    "stepping-down": 130,
    "availability": 140,
    "catch-up": 150,
    "stability": 160,
    "service-recovery": 170,
}
"""The core's guarantees, each with its `Guarantee.rank`. Each has a module of that name in `checker.guarantees`."""


class _Catalog:
    """The guarantees of the core and of some plug-ins, by rank. Raises PluginError if a name or code is not unique."""

    def __init__(self, checks: Collection[Checks]) -> None:
        declared = [_core_guarantee(name) for name in CORE_RANKS]
        for one in checks:
            declared = [one.amend(guarantee) for guarantee in declared]
        declared += [guarantee for one in checks for guarantee in one.guarantees]
        declared.sort(key=lambda guarantee: (guarantee.rank, guarantee.name))
        _refuse_duplicates(declared)
        self.guarantees = {guarantee.name: guarantee for guarantee in declared}
        self.types: dict[str, dict[str, ViolationType]] = {}
        """The violation types by code and then by guarantee, because guarantees can share a code that has causes."""
        for guarantee in declared:
            for kind in guarantee.violation_types:
                self.types.setdefault(kind.code, {})[guarantee.name] = kind

    def guarantees_with(self, name: str) -> list[str]:
        return [owner for owner, kind in self.types.get(name.partition(":")[0], {}).items() if name in kind.names]

    def position(self, name: str, code: str) -> tuple[int, ...]:
        """Returns a sort key, worst first, that does not depend on which other plug-ins this catalog has."""
        guarantee, kind = self.guarantees[name], self.types[code][name]
        severity, index = get_args(Severity).index(kind.severity), guarantee.violation_types.index(kind)
        # The name's bytes break ties between plug-ins, so that findings of one type always stay together.
        return severity, kind.rank, guarantee.rank, *name.encode(), 0, index


@cache
def _catalog(*loaders: Loader[Checks]) -> _Catalog:
    return _Catalog([load() for load in loaders])


def _catalog_of(plugins: Iterable[str] | None) -> _Catalog:
    if plugins is not None:
        return _catalog(*CHECKS.of(plugins))
    loaders: list[Loader[Checks]] = []
    for _, load in CHECKS.installed():
        if _working_catalog(*loaders, load):
            loaders.append(load)
    return _catalog(*loaders)


@cache
def _working_catalog(*loaders: Loader[Checks]) -> _Catalog | None:
    """Returns None if one of the plug-ins is broken, or if two of them have the same name or code."""
    return unless_broken(partial(_catalog, *loaders))


def _core_first() -> Iterator[_Catalog]:
    """Yields the core's catalog and then each plug-in's, so that a search loads only what it gets to."""
    yield _catalog()
    for _, load in CHECKS.installed():
        if catalog := _working_catalog(load):
            yield catalog


def _core_guarantee(name: str) -> Guarantee:
    # Imported by name, because the guarantees use this module in turn, to rate their findings.
    module = import_module(f"onethrone.checker.guarantees.{name.replace('-', '_')}")
    return replace(_declared_in(module), rank=CORE_RANKS[name], election=AMONG_SERVERS)


def _declared_in(module: ModuleType) -> Guarantee:
    """Returns a module's `GUARANTEE`. Raises ValueError if it is missing or omits one of the violation types."""
    guarantee = getattr(module, "GUARANTEE", None)
    if not isinstance(guarantee, Guarantee):
        raise ValueError(f"{module.__name__} must end with GUARANTEE = Guarantee(...)")
    for name, value in vars(module).items():
        if isinstance(value, ViolationType) and value not in guarantee.violation_types:
            raise ValueError(f"{module.__name__}: {name} is missing from the violation_types of its GUARANTEE")
    return guarantee


def _refuse_duplicates(declared: Collection[Guarantee]) -> None:
    names = [guarantee.name for guarantee in declared]
    codes = [kind.code for guarantee in declared for kind in guarantee.violation_types if not kind.causes]
    codes += {kind.code for guarantee in declared for kind in guarantee.violation_types if kind.causes}
    if repeated := {word for words in (names, codes) for word in words if words.count(word) > 1}:
        raise PluginError(f"more than one guarantee declares {', '.join(sorted(repeated))}. Rename one of them.")


# ---- guarantees ------------------------------------------------------------------------------------------------------


def guarantees(plugins: Iterable[str] | None = None) -> Mapping[str, Guarantee]:
    """Returns the guarantees of the core and of these plug-ins by name, in the order of their ranks.

    Without `plugins`, this and the following functions load the checks of all installed plug-ins, and skip the broken
    ones. That suits lists and error messages. What a run does must depend only on its own plug-ins.

    Raises:
        PluginError: A plug-in is missing, or a name or a code is declared twice.
    """
    return _catalog_of(plugins).guarantees


def guarantees_of(election: ElectionKind, plugins: Iterable[str] | None = None) -> Mapping[str, Guarantee]:
    """Returns the guarantees for one kind of election by name, in the order of the results: safety first."""
    own = [guarantee for guarantee in guarantees(plugins).values() if guarantee.election in (election, None)]
    return {guarantee.name: guarantee for guarantee in sorted(own, key=lambda one: one.category != "safety")}


def cluster_guarantees_of(election: ElectionKind, plugins: Iterable[str] | None = None) -> Mapping[str, Guarantee]:
    """Returns `guarantees_of` without the guarantees about the services that use the cluster."""
    return {name: one for name, one in guarantees_of(election, plugins).items() if one.is_about_cluster}


def find(name: str) -> Guarantee | None:
    """Returns the guarantee of the core or of any plug-in that has this name, or None, as for a custom guarantee."""
    if not name:
        return None
    return next((one.guarantees[name] for one in _core_first() if name in one.guarantees), None)


def plugins_with(names: Iterable[str]) -> set[str]:
    """Returns the plug-ins that these guarantees belong to. It skips the core's names, and unknown ones."""
    if not (wanted := set(names) - CORE_RANKS.keys()):
        return set()
    plugins = set()
    for plugin, load in CHECKS.installed():
        if (catalog := _working_catalog(load)) and not wanted.isdisjoint(catalog.guarantees):
            plugins.add(plugin)
    return plugins


def in_order(names: Collection[str]) -> list[str]:
    """Sorts the names of guarantees as in `guarantees`. Unknown names come last, in the given order."""
    known = sorted((one.rank, one.name) for one in map(find, names) if one)
    return list(dict.fromkeys([*(name for _, name in known), *names]))


def election_of(names: Iterable[str]) -> ElectionKind:
    """Returns a run's kind of election, given the names of the guarantees that it has results for."""
    return next((one.election for one in map(find, names) if one and one.election), AMONG_SERVERS)


def is_liveness(name: str) -> bool:
    """Returns True if this guarantee requires something to happen within a deadline."""
    guarantee = find(name)
    return guarantee is not None and guarantee.category == "liveness"


def declared_as(name: str) -> str:
    """Returns the name under which a system enables or disables this guarantee, which is usually its own name."""
    if (guarantee := find(name)) is None:
        return name
    return guarantee.declared_with or name


def is_from_plugin(name: str) -> bool:
    """Returns True if a plug-in declares this guarantee."""
    return name not in CORE_RANKS and find(name) is not None


def is_opt_in(name: str) -> bool:
    """Returns True if this guarantee is only enforced for a system that declares it."""
    guarantee = find(name)
    return guarantee is not None and guarantee.opt_in


def rank(name: str) -> int:
    """Returns a sort key for a guarantee name: 0 for safety, 1 for liveness, and 2 if it is unknown."""
    guarantee = find(name)
    return get_args(Category).index(guarantee.category) if guarantee else 2


# ---- violations ------------------------------------------------------------------------------------------------------


def violation_types(plugins: Iterable[str] | None = None) -> Mapping[str, ViolationType]:
    """Returns the violation types by code, worst first. A shared code has the type of its first guarantee."""
    catalog = _catalog_of(plugins)
    pairs = [(next(iter(owners)), code) for code, owners in catalog.types.items()]
    return {code: catalog.types[code][name] for name, code in sorted(pairs, key=lambda pair: catalog.position(*pair))}


def _locate(code: str, prefer: Collection[str]) -> tuple[_Catalog, str] | None:
    """Returns the guarantee that reports a code or "CODE:CAUSE", and a catalog that has both."""
    if code in ("", REFUSED_DATA, NOT_REJOINED) or code.startswith(PREFIX):  # these have no type in any plug-in
        return None
    first, unseen = None, set(filter(None, prefer))
    for catalog in _core_first():
        for name in catalog.guarantees_with(code):
            if name in prefer:
                return catalog, name
            first = first or (catalog, name)
        unseen.difference_update(catalog.guarantees)
        if first and not unseen:
            break
    return first


def type_of(guarantee: str, code: str) -> ViolationType | None:
    """Returns the type of one guarantee's violations with this code, or None if the code is unknown."""
    if (found := _locate(code, [guarantee])) is None:
        return None
    catalog, name = found
    return catalog.types.get(code, {}).get(name)


def find_type(code: str) -> ViolationType | None:
    """Returns the type of the violations with this code, or None if the code is unknown."""
    return type_of("", code)


def guarantees_with(code: str, plugins: Iterable[str] | None = None) -> list[str]:
    """Returns the names of the guarantees that report violations with this code, or "CODE:CAUSE"."""
    return _catalog_of(plugins).guarantees_with(code)


def guarantee_of(code: str, prefer: Collection[str] = ()) -> str | None:
    """Returns the guarantee that reports this code, or None. Of several, one in `prefer` goes first."""
    found = _locate(code, prefer)
    return found[1] if found else None


def severity_of(code: str) -> Severity | None:
    """Returns the severity of violations with this code, or None if the code is unknown."""
    kind = find_type(code)
    return kind.severity if kind else None


def title_of(code: str) -> str:
    """Returns the short description of violations with this code, or "" if the code is unknown."""
    kind = find_type(code)
    return kind.title if kind else ""


def impact_rank(guarantee: str, code: str) -> tuple[int, ...]:
    """Returns a sort key that puts the worst type of violation first, and unknown codes last."""
    if found := _locate(code, [guarantee]):
        catalog, name = found
        if code in catalog.types:
            return *catalog.position(name, code), rank(guarantee)
    return len(get_args(Severity)), rank(guarantee)


# ---- levels (`checker.model.levels`) ---------------------------------------------------------------------------------


def _levels_of(code: str) -> Levels:
    kind = find_type(code)
    return kind.levels if kind else VIOLATION


def level_of(code: str, is_ruled_out: bool, policy: WarningPolicy = NO_POLICY, causes: Iterable[str] = ()) -> Level:
    """Returns the level of a proven finding with this code, after the user's `policy` is applied.

    `is_ruled_out` says whether an enforced guarantee forbids the finding.

    >>> level_of("lost-write", is_ruled_out=True), level_of("lost-write", is_ruled_out=False)
    ('failure', 'warning')
    >>> level_of("lost-write", is_ruled_out=False, policy=WarningPolicy(fail_on=("lost-write",)))
    'failure'
    """
    levels = _levels_of(code)
    level = levels.if_ruled_out if is_ruled_out else levels.otherwise
    if level == "failure":
        return policy.level_of_failure(code, causes)
    return policy.level_of_warning(code, causes) if level == "warning" else level


def saved_violation_fails(code: str, *, is_enforced: bool, is_promoted: bool) -> bool:
    """Returns True if a finding that `results.json` lists under `violations` fails its run.

    Releases before 0.6 also listed the harmless findings of guarantees that were not enforced there.
    """
    return is_enforced or is_promoted or level_of(code, is_ruled_out=False) == "failure"


# ---- other names -----------------------------------------------------------------------------------------------------


def canonical_names(names: Iterable[str], custom: Iterable[str] = ()) -> tuple[str, ...]:
    """Translates synonyms to the guarantees' own names, dropping duplicates and keeping unknown names.

    `custom` has the names of the run's custom guarantees, which are not treated as synonyms of built-in names.

    >>> canonical_names(["evidence", "terms", "epochs"])
    ('evidence', 'epochs')
    """
    custom = list(custom)
    current = (
        name if name in custom or find(name) else synonyms.resolve(name, [*guarantees(), *custom]) for name in names
    )
    return tuple(dict.fromkeys(current))
