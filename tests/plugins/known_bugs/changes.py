"""Changes one fact of a recorded run, to test whether it still has the signature of a known bug."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from onethrone.harness.report.next_steps import known_finding
from onethrone.plugins.known_bugs.finding_signatures import SignatureEvidence

SECOND_NS = 10**9
Change = Callable[[SignatureEvidence], None]


def title_of(run: SignatureEvidence) -> str | None:
    finding = known_finding(run.verdict, run.timeline)
    return finding.title if finding else None


def update(target: object, **fields: Any) -> None:
    for name, value in fields.items():
        setattr(target, name, value)


def violations(code: str, **fields: Any) -> Change:
    """Changes these fields of each violation with this code."""

    def change(run: SignatureEvidence) -> None:
        for violation in run.violations(code):
            update(violation, **fields)

    return change


def fault(name: str, **fields: Any) -> Change:
    return lambda run: update(run.timeline.faults[name], **fields)
