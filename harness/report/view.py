"""The *view* of a run: everything that its page and its Markdown reports show. `build` makes it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypedDict

from onethrone.checker.model.election_kinds import ElectionKind
from onethrone.checker.model.results import LimitResult
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.checker.violations.impact import ImpactSentence
from onethrone.harness.report.advisors import KnownFinding
from onethrone.harness.report.changes.table import ChangeTable
from onethrone.harness.report.clients import ClientView
from onethrone.harness.report.elections.election_view import ElectionView
from onethrone.harness.report.explanation import Explanation
from onethrone.harness.report.inconclusive import ReasonGroup
from onethrone.harness.report.members import MemberTable
from onethrone.harness.report.page_labels import Legend, PageLabels
from onethrone.harness.report.section import PageFile, ReportSection
from onethrone.harness.report.server_logs.log_excerpt import LogExcerpt
from onethrone.harness.report.server_logs.logs import LogLine
from onethrone.harness.report.violations import ImpactCard, NotedGroup
from onethrone.harness.report.wording import KeyFigure, NextStep

Row = dict[str, Any]


class GeneralFacts(TypedDict):
    """What the `run` op says, as text, and how long the history is."""

    name: str
    system: str
    bug: str
    simulated: bool
    seed: str
    quorum: str
    settings: list[tuple[str, str]]
    programs: list[tuple[str, str]]
    latency: str
    deadlines: list[tuple[str, str]]
    explanations: dict[str, str]
    end: int
    observed: tuple[int, int]
    ops: int


@dataclass(frozen=True, kw_only=True)
class HeaderView:
    """The headline of a report, and the sentences and figures under it."""

    verdict: Row
    reason_groups: list[ReasonGroup]
    headline_impact: list[ImpactSentence]
    impact: list[ImpactSentence]
    warning_impact: list[ImpactSentence]
    accepted_impact: list[ImpactSentence]
    subjects: list[str]
    limits: list[tuple[LimitResult, str]]
    """Each limit of the `subjects`, with its remark."""
    subjects_untested: str
    environment: str
    environment_warning: int | None
    """The number of the worst warning about the environment."""
    exceeded_limits: Sequence[str]
    unharmed: str
    untestable: str
    figures: list[KeyFigure]


@dataclass(frozen=True, kw_only=True)
class FindingsView:
    """What each guarantee found, and the evidence."""

    violated: list[ImpactCard]
    warned: list[ImpactCard]
    violation_count: int
    warning_count: int
    noted: list[NotedGroup]
    guarantees: list[Row]
    proofs: list[Row]
    replay_command: str


@dataclass(frozen=True, kw_only=True)
class RunView:
    """The sections of a run's report, and what they show."""

    # ---- The whole page

    sections: Sequence[ReportSection]
    labels: PageLabels
    words: Vocabulary
    election: ElectionKind
    run: GeneralFacts
    folder: str
    hosts: list[dict[str, str]]
    roles: dict[str, str]
    """The role of each host that is not an ordinary server."""
    scripts: tuple[PageFile, ...]
    styles: tuple[PageFile, ...]

    # ---- The first screen

    header: HeaderView
    opening: Explanation
    explanation_log: list[LogLine]
    finding: KnownFinding | None

    # ---- The timeline and the logs

    data: Row
    """The JSON that the scripts draw."""
    legend: Legend
    on_timeline: dict[str, int]
    """The index of each group that the timeline can show."""
    logs: LogExcerpt | None

    # ---- Findings

    findings: FindingsView

    # ---- Leaders

    changes: ChangeTable
    elections: ElectionView | None
    """None if a plug-in supplied `changes`."""
    leaders: Row
    failovers: int | None
    groups: list[Row]
    group_elections: dict[str, ElectionView]
    members: MemberTable | None

    # ---- The rest

    clients: ClientView
    longest_without_write: tuple[int, int] | None
    reported_errors: list[Row]
    faults: Row
    rerun: str
    next_steps: list[NextStep]
    notes: list[str]

    def variables(self) -> dict[str, Any]:
        """Returns what templates see: each field, with those of `header` and `findings` at the top level."""
        own = {name: value for name, value in vars(self).items() if name not in ("header", "findings")}
        return own | vars(self.header) | vars(self.findings)
