"""What a series remembers of a run: enough to choose the next one without reading a history again."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from onethrone.checker import catalog
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.failovers import NO_DEADLINE, NO_FAILOVER
from onethrone.checker.results import NOT_TESTED
from onethrone.checker.verdict import Verdict
from onethrone.harness.series import pool

Outcome = Literal["violated", "held", "unknown"]
TOO_GENTLE = ("no-long-fault", "lead-never-moved")
"""Reasons which say that a schedule put a lease to little test."""

RUN_PATH = r"\A\w[\w-]*/\w[\w.-]*/\w[\w.-]*\Z"
"""A run's folder, in that of its series.  A journal may come from anybody, and must not lead out of its folder."""


class RunRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """One run that has a history: a line of `tried.jsonl`."""

    run: Annotated[str, msgspec.Meta(pattern=RUN_PATH)]
    """Its folder, in that of the series: `runs/<the plan's name>/<UTC time>`."""
    schedule: str = ""
    """The schedule that it was given, as JSON; empty if its plan named one."""
    program: str = ""
    """A digest of what it tested.  Like `schedule`, it is empty if the run was recorded only on resuming."""
    summary: str = ""
    violated: tuple[str, ...] = ()
    held: tuple[str, ...] = ()
    """The promises that it broke, and those that it showed to hold (`outcome_of`)."""
    codes: tuple[str, ...] = ()
    """The codes of its violations."""
    impact: str = ""
    """The worst that happened in it, as a sentence."""
    has_faults: bool = False
    """Whether any fault was verified."""
    starved: bool = False
    """Whether this machine was too busy for it.  Then it says nothing about a promise that it did not break."""
    failure: str = ""
    remedy: str = ""
    """What kept the harness from finishing it, and what to do about that."""
    interrupted: bool = False
    repair: str = ""
    """What it left broken on the hosts (`RunOutcome.repair`)."""

    @classmethod
    def of(cls, run: str, verdict: Verdict) -> RunRecord:
        """The record of a run of which only the verdict is known."""
        return cls(
            run,
            summary=verdict.summary,
            violated=tuple(verdict.violated),
            held=tuple(result.name for result in verdict.results if outcome_of(verdict, result.name) == "held"),
            codes=tuple(dict.fromkeys(violation.code for violation in verdict.violations)),
            impact=next((impact.text for impact in verdict.impact), ""),
            has_faults=bool(verdict.counts.get("faults_verified")),
            starved=pool.starved({reason.code for reason in verdict.inconclusive}),
        )

    @property
    def name(self) -> str:
        """The name of its plan."""
        return self.run.split("/")[1]

    @property
    def error(self) -> str:
        """The failure with its remedy, as `onethrone run` prints it; empty if there was none."""
        return "\n  ".join(filter(None, [self.failure, self.remedy]))

    def outcome(self, guarantee: str) -> Outcome:
        """What it shows about one promise."""
        if guarantee in self.violated:
            return "violated"
        return "held" if guarantee in self.held and not self.starved else "unknown"


def outcome_of(verdict: Verdict, guarantee: str) -> Outcome:
    """What a run shows about one promise.  Doubts about other promises do not matter.

    Nor does it matter that the faults were too gentle to test a lease, if all of them took effect.  The question is
    whether this schedule breaks the promise, and a correct candidate may well keep its lease through it.
    """
    if guarantee in verdict.violated:
        return "violated"
    general = {reason.code for reason in verdict.inconclusive if reason.guarantee is None} - {NO_FAILOVER, NO_DEADLINE}
    result = next((result for result in verdict.results if result.name == guarantee and result.checked), None)
    if result is None:
        return "unknown"
    of_lease = catalog.election_of([guarantee]) == THROUGH_LEASE
    if of_lease and verdict.counts["faults"] == verdict.counts["faults_verified"]:
        return (
            "unknown"
            if (general | {reason.code for reason in result.inconclusive}) - {*TOO_GENTLE, NOT_TESTED}
            else "held"
        )
    return "held" if result.valid is True and not general else "unknown"
