"""What a built-in promise is: one `Guarantee`, which stands as `GUARANTEE` at the end of its module.

The model.  A `Guarantee` holds everything that the rest of Onethrone knows about a promise: its name and statement, how
it is checked, the types of its violations, and its sentences.  `checker.catalog` lists the modules.  Verdicts, reports,
campaigns, system files and `onethrone list` derive what they need from there.

Its `check` is a pure function from the table of facts to a result.  It reports through `checker.findings`, and measures
time with `checker.waits`.

A promise that lacks something, or contradicts itself, fails as its module is imported.  CONTRIBUTING.md, "Add a
promise", has a whole example.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, get_args

from onethrone.checker.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.results import Result, Severity, Violation
from onethrone.checker.vocabulary import ZAB
from onethrone.checker.wording import GuaranteeSummary, Phrases

if TYPE_CHECKING:  # parsing needs the names of the promises, and the table needs parsing
    from onethrone.checker.facts.table import Table

Category = Literal["safety", "liveness"]
"""Safety: a report can break it, and nothing repairs it later.  Liveness: it breaks when something does not happen
within a bound."""

Need = Literal["epochs", "votes", "disk", "restarts", "internals", "clients", "appends", "deadlines", "step-downs"]
"""What a system must provide, beyond who leads: the epoch of each leader; each server's vote; the disk of a server that
died; its epoch across restarts; a leader's evidence; clients that write and read; clients that append to lists; the
timeouts from which bounds follow; a report when a leader gives up."""

DataFaultRule = Literal["forgotten state", "second leader", "outdated leader", "corrupt read", "outage", "refusal"]
"""How a fault that changed a server's data can explain a violation (`checker.facts.forgetting.impact`)."""


class DeadlineSpec(NamedTuple):
    """The time bound that every system states for a promise."""

    key: str
    """Its field in `schema.Deadlines`."""
    longest_stat: str
    """The key of `Result.stats` that has the longest time which was held against it."""


@dataclass(frozen=True, kw_only=True)
class ViolationType:
    """One way in which a promise can break.

    Attributes:
        code: Its stable name.  Programs group and compare failures by it, never by a message.
        severity: How bad it is.
        title: What happened, for a list of many runs: "a server crashed".
        impact: Returns what all violations of this type did to one run, for the headline, without a period.
        headline: How the terminal's headline names the cluster, such as "{cluster} had {impact}". The impact then
            starts in lowercase. Empty if the impact has a subject of its own.
        rank: Its place among the types of the same severity.  The lowest is the worst.
        extent: Returns a key that is greater for the worse of two violations.  Of equal ones, the earlier is worse.
        data_fault_rule: How a data fault can explain it.  Without a rule, it counts in spite of such faults.
    """

    code: str
    severity: Severity
    title: str
    impact: Callable[[Phrases], str]
    headline: str = ""
    rank: int = 1000
    extent: Callable[[Violation], tuple[float, ...]] = lambda _: ()
    data_fault_rule: DataFaultRule | None = None

    def __post_init__(self) -> None:
        _check_name("code", self.code)
        _check_choice(self.code, "severity", self.severity, Severity)


def by_number(name: str) -> Callable[[Violation], tuple[float, ...]]:
    """Returns a `ViolationType.extent` that compares one of the `Violation.numbers`."""
    return lambda violation: (violation.numbers.get(name, 0),)


@dataclass(frozen=True, kw_only=True)
class Guarantee:
    """The declaration of a built-in promise.  The first five fields are required.

    Texts may contain `{leader}` and `{epoch}`, which become the system's own words.

    Attributes:
        name: What results, options and system files call it.
        statement: What it promises, as one sentence.
        category: Results and summaries list safety first, then liveness.
        check: Judges a table.
        violation_types: The ways in which it can break.
        needs: What a system must provide for it.  System files and attached servers cannot provide everything.
        opt_in: Whether it is judged only for a system that claims it.  Otherwise a system has to disclaim it.
        presumed: Whether a system file makes it without a claim.  A run that judges nothing else is not valid.
        declared_with: The promise whose bound it shares.  A system makes both or neither.
        needs_faults: Whether it can only be judged if the faults are known, which they are not in imported logs.
        election: The kind of election that it applies to.
        per_group: Whether `check` gets the table of each group in turn.  Otherwise it gets that of the run.
        deadline: Its time bound, if systems state one.
        warns_if_unenforced: Returns whether the summary mentions the violations in a result that is not judged.
        stat_labels: Labels for those keys of `Result.stats` that do not explain themselves.
        condition: What lasts during a violation that has a span, for the timeline: "no agreement on a {leader}".
        held: Returns a clause for the summary of a valid run in which it held.
        unharmed: Returns a sentence for the report of an invalid run in which it held; or nothing.
        remark: Returns sentences for the summary of any run; or nothing.
    """

    name: str
    statement: str
    category: Category
    check: Callable[[Table], Result]
    violation_types: tuple[ViolationType, ...]
    needs: tuple[Need, ...] = ()
    opt_in: bool = False
    presumed: bool = False
    declared_with: str = ""
    needs_faults: bool = True
    election: ElectionKind = AMONG_SERVERS
    per_group: bool = True
    deadline: DeadlineSpec | None = None
    warns_if_unenforced: Callable[[Result], bool] = lambda _: True
    stat_labels: Mapping[str, str] = field(default_factory=dict)
    condition: str = ""
    held: Callable[[GuaranteeSummary], str] = lambda _: ""
    unharmed: Callable[[GuaranteeSummary], str] = lambda _: ""
    remark: Callable[[GuaranteeSummary], str] = lambda _: ""

    @property
    def needs_election(self) -> bool:
        """Whether it is about votes and their epochs, which a primary and its replicas do not have."""
        return not {"votes", "disk", "restarts", "internals"}.isdisjoint(self.needs)

    def __post_init__(self) -> None:
        _check_name("guarantee name", self.name)
        _check_choice(self.name, "category", self.category, Category)
        for need in self.needs:
            _check_choice(self.name, "needs", need, Need)
        if not self.violation_types:
            raise ValueError(f"{self.name}: a guarantee needs at least one entry in violation_types")
        try:
            ZAB.fill(self.statement + self.condition)
        except LookupError:
            raise ValueError(
                f"{self.name}: statement and condition may only contain the placeholders {{leader}} and {{epoch}}"
            ) from None


def _check_name(what: str, name: str) -> None:
    if not re.fullmatch(r"[a-z0-9]+(-[a-z0-9]+)*", name):
        raise ValueError(f"the {what} {name!r} must be lowercase words joined by hyphens, such as 'two-leaders'")


def _check_choice(name: str, key: str, value: str, choices: Any) -> None:
    if value not in get_args(choices):
        raise ValueError(f"{name}: {key} must be one of {', '.join(get_args(choices))}, not {value!r}")
