"""Decides which codes a run tested, so that `--fail-on` never passes a run that could not have shown the finding.

    $ onethrone run --system no-clients.toml --fail-on lost-write
    INCONCLUSIVE: --fail-on names something that the run did not test

A code is *tested* if the run has such a finding, or if a guarantee that reports the code was exercised and the code's
own `ViolationType.requires` is met. Lost writes are only tested if every writer in the ledger was verified.
`--fail-on all` names no code, because no run can test them all.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from onethrone.checker import catalog
from onethrone.checker.facts.table import Table
from onethrone.checker.interface import Guarantee, ViolationType
from onethrone.checker.model import ledger
from onethrone.checker.model.ledger import WriteCounts
from onethrone.checker.model.levels import ALL, WarningPolicy
from onethrone.checker.model.results import Reason, Result
from onethrone.checker.model.schema import RunOp

UNTESTED: Final = "fail-on-untested"
"""The code of the reason that this module gives."""


def why_untested(table: Table, results: Mapping[str, Result], writes: Sequence[WriteCounts]) -> dict[str, str | None]:
    """Maps each name that `--fail-on` accepts to why the run did not test it, or to None if it did."""
    unverified = next((counts for counts in writes if not counts.is_verified), None)
    answers: dict[str, str | None] = {}
    for guarantee in _guarantees(table.run):
        for kind in guarantee.violation_types:
            why: str | None = f"the {guarantee.name} guarantee does not apply to this run"
            if kind.code == ledger.LOST_WRITE and unverified:
                why = f"no final read covers the {unverified.noun}s of {unverified.writer}"
            elif guarantee.name in results:
                why = _why_not_shown(table, results[guarantee.name], kind)
            for name in kind.names:
                if "warning" in kind.levels and (why is None or name not in answers):
                    answers[name] = why
    return answers


def _guarantees(run: RunOp) -> Collection[Guarantee]:
    """Returns the run's guarantees, or all installed ones if `--fail-on` names a code of a plug-in that is unused."""
    own = catalog.guarantees(run.plugins).values()
    names = {name for guarantee in own for kind in guarantee.violation_types for name in kind.names}
    return catalog.guarantees().values() if missing(run.warning_policy.fail_on, names) else own


def _why_not_shown(table: Table, result: Result, kind: ViolationType) -> str | None:
    """Returns why one guarantee's result does not show whether a type of finding happened, or None if it does."""
    if any(finding.code == kind.code for finding in result.findings):
        return None
    if kind.requires and not kind.requires.is_met(table, result):
        return kind.requires.otherwise
    # A reason with a time is a possible violation, which `Findings` has already rated by its own code.
    if reason := next((reason for reason in result.inconclusive if reason.time is None), None):
        return reason.message
    return None if result.checked or result.stats else f"the {result.name} guarantee is not checked for this system"


def missing(names: Iterable[str], tested: Collection[str]) -> list[str]:
    """Returns the names from `--fail-on` that are not among the `Verdict.tested_codes` of a series of runs."""
    return [name for name in dict.fromkeys(names) if name != ALL and name not in tested]


def reasons(policy: WarningPolicy, untested: Mapping[str, str | None]) -> Iterator[Reason]:
    """Yields a reason for each code that the policy fails on, and that the run did not test."""
    for name in policy.fail_on:
        if why := untested.get(name):
            yield Reason(UNTESTED, f"--fail-on {name} was not tested: {why}")
