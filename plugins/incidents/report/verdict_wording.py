"""Tells what happened in imported logs, in place of the usual conclusion."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import msgspec

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.wording import Narrative, NextStep, VerdictWording
from onethrone.harness.results.run_op import run_of
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.imported import imported_of
from onethrone.plugins.incidents.report import terminal_text
from onethrone.plugins.incidents.report.markdown import incident_markdown
from onethrone.plugins.incidents.report.next_steps import steps_after_import
from onethrone.plugins.incidents.report.view import incident_view

_EXPLANATIONS = {
    "faults-unknown": (
        "The logs do not show which faults were active.",
        "Replay the incident with `onethrone run --schedule`.",
    ),
    "epochs-recounted": (
        "The logs may be from two clusters.",
        "Import each cluster's logs separately, or use --since.",
    ),
}


def wording(verdict: Verdict) -> VerdictWording:
    """Replaces the conclusion: imported logs can never pass, so their verdict says little."""
    return VerdictWording(explanations=_EXPLANATIONS, narrative=lambda path: _narrative(path, verdict))


def _narrative(path: Path, verdict: Verdict) -> Narrative | None:
    run = run_of(path)
    return _IncidentNarrative(path, verdict) if run and imported_of(run) else None


@dataclass(frozen=True)
class _IncidentNarrative(Narrative):
    path: Path
    verdict: Verdict

    def text(self, *, is_verbose: bool) -> str:
        """Returns the leader changes and outages in the logs."""
        return (terminal_text.render if is_verbose else terminal_text.brief)(self.path, self.verdict)

    def json_keys(self) -> Mapping[str, object]:
        """Returns the summary of the incident."""
        return {"incident": msgspec.to_builtins(summarize.summarize_history(self.path))}

    def markdown(self) -> str | None:
        """Returns what the logs show."""
        view = incident_view(self.path, self.verdict)
        return incident_markdown(self.path, self.verdict, view) if view else None

    def next_steps(self) -> list[NextStep]:
        """Returns the commands that replay or share the incident."""
        return steps_after_import(self.path)
