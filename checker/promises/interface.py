"""What a built-in promise is: one `Promise`, which stands as `PROMISE` at the end of its module.

The model.  A `Promise` holds everything that the rest of Onethrone knows about a promise: its name and statement, how
it is checked, the types of its violations, and its sentences.  `checker.catalog` lists the modules.  Verdicts, reports,
campaigns, system files and `onethrone list` derive what they need from there.

A promise is checked in one of three ways:

1.  A `Checker` is fed the ops of one group, sorted by time, as a Jepsen checker is.  Most promises are.
2.  `FromRecord` names a function that judges a record at the end of the run.  Promises about clients share one record,
    because their ops are too many to be read twice.  Promises about candidates share another.
3.  `PartOf` names a promise whose `Checker` decides this one too.

A promise that lacks something, or contradicts itself, fails as its module is imported.  CONTRIBUTING.md, "Add a
promise", has a whole example.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, Literal, NamedTuple, Protocol, TypeVar, get_args

from onethrone.checker.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.results import (
    NOT_TESTED,
    VIOLATIONS_MAX,
    VIOLATIONS_PER_DATA_FAULT,
    Reason,
    Result,
    Severity,
    Valid,
    Violation,
)
from onethrone.checker.vocabulary import ZAB
from onethrone.checker.wording import Phrases, PromiseSummary

if TYPE_CHECKING:  # commands import this module before they choose between the compiled checker and its sources
    from onethrone.checker.cluster_state import ClusterState
    from onethrone.checker.history import Op
    from onethrone.checker.run_facts import RunFacts

# ---- how a promise is checked ----------------------------------------------------------------------------------------

ALL_STATES: Final = "all"
"""Every `state` report."""
LEADER_STATES: Final = "leader"
"""Reports with role LEADING, and the same host's next `state`, `started` or `stopped`."""
DURABLE_CHANGES: Final = "durable"
"""A host's first `state` after any other report, and each whose epochs or vote differ from the previous one."""
CLUSTER_CHANGES: Final = "cluster"
"""Reports that may change who leads, or that arrive when a bound has to be checked."""


class OpsReader(Protocol):
    """Receives the ops of servers, nemesis and controller that concern one group, sorted by time.

    It may read the group's `ClusterState`, which has already been updated with the op.
    """

    op_types: tuple[type, ...]
    """The types of the op values that it needs; `schema.SORTED_TYPES` for a promise with a time bound."""
    state_filter: str
    """Which `state` reports it needs: one of the four constants above."""

    def feed(self, op: Op) -> None:
        """Processes the next op, whose value is parsed."""


class Checker(OpsReader, Protocol):
    """Checks one promise for one group.  It is created with the group's `ClusterState`."""

    @property
    def violations(self) -> Violations:
        """The violations among the ops so far, which the live screen shows."""

    def finish(self) -> Result:
        """Returns the result.  It is called once, after the last op."""


class SharedRecord(Protocol):
    """What promises are judged from after the last op, such as `ClientRecord`, `LeaseRecord` or `ExitRecord`."""

    election: ClassVar[ElectionKind]
    """The kind of election that its promises apply to."""


R = TypeVar("R", bound=SharedRecord)


@dataclass(frozen=True)
class FromRecord(Generic[R]):
    """The check of a promise that `judge` decides after the last op, from the run's one instance of `record`."""

    record: type[R]
    judge: Callable[[R, RunFacts], Result]


@dataclass(frozen=True)
class PartOf:
    """The check of a promise that `judge` decides after the last op, from a group's checker of another `promise`.

    A system that does not make that promise does not make this one.
    """

    promise: str
    judge: Callable[[Any], Result]


# ---- the declaration -------------------------------------------------------------------------------------------------

Category = Literal["safety", "liveness"]
"""Safety: a report can break it, and nothing repairs it later.  Liveness: it breaks when something does not happen
within a bound."""

Need = Literal["epochs", "votes", "disk", "internals", "clients", "standing leader", "step-downs"]
"""What a system must provide, beyond who leads: the epoch of each leader; each server's vote; the disk of a server that
died; durable epochs and a leader's evidence; clients that write and read; a leader at all times; a report when a
leader gives up."""

Proof = Literal["presence", "order", "adjacency", "absence"]
"""What a violation rests on, which decides when missing data withdraws it (`checker.inconclusive`): reports that are
there; the order of one host's reports; that a host reported nothing between two of them; or a report that never came.
"""

DataFaultRule = Literal["forgotten state", "second leader", "outdated leader", "corrupt read", "outage", "refusal"]
"""The ways in which a fault that changed a server's data can explain a violation (`checker.forgetting.judge`)."""


class Bound(NamedTuple):
    """The time bound that every system states for a promise."""

    key: str
    """Its field in `schema.Bounds`."""
    longest_stat: str
    """The key of `Result.stats` that has the longest time which was held against it."""


@dataclass(frozen=True, kw_only=True)
class ViolationType:
    """One way in which a promise can break.

    Attributes:
        code: Its stable name.  Programs group and compare failures by it, never by a message.
        severity: How bad it is.
        title: What happened, for a list of many runs: "two leaders shared an epoch".
        damage: Returns what all violations of this type did to one run, for the headline, without a period.
        rank: Its place among the types of the same severity.  The lowest is the worst.
        extent: Returns a key that is greater for the worse of two violations.  Of equal ones, the earlier is worse.
        data_fault_rule: How a data fault can explain it.  Without a rule, it counts in spite of such faults.
    """

    code: str
    severity: Severity
    title: str
    damage: Callable[[Phrases], str]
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
class Promise:
    """The declaration of a built-in promise.  The first five fields are required.

    Texts may contain `{leader}` and `{epoch}`, which become the system's own words.

    Attributes:
        name: What results, options and system files call it.
        statement: What it promises, as one sentence.
        category: Results and summaries list safety first, then liveness.
        check: The class of its `Checker`, a `FromRecord`, or a `PartOf`.
        violation_types: The ways in which it can break.
        needs: What a system must provide for it.  System files and attached servers cannot provide everything.
        opt_in: Whether it is judged only for a system that claims it.  Otherwise a system has to disclaim it.
        presumed: Whether a system file makes it without a claim.  A run that judges nothing else is not valid.
        claimed_with: The promise whose bound it shares.  A system makes both or neither.
        needs_faults: Whether it can only be judged if the faults are known, which they are not in imported logs.
        rests_on: What proves its violations.
        counts_quorums: For a promise of safety, whether a violation rests on who the voters are at its time.
        rests_on_timing: For a promise of safety, whether a correct system may break it if its timeouts are too short.
            A fast run then convicts nobody of it (`checker.fast_runs`).  Liveness always rests on timing.
        bound: Its time bound, if systems state one.
        is_broken_unclaimed: Returns whether the summary mentions the violations in a result that is not judged.
        stat_labels: Labels for those keys of `Result.stats` that do not explain themselves.
        condition: What lasts during a violation that has a span, for the timeline: "no common {leader}".
        held: Returns a clause for the summary of a valid run in which it held.
        unharmed: Returns a sentence for the report of an invalid run in which it held; or nothing.
        remark: Returns sentences for the summary of any run; or nothing.
    """

    name: str
    statement: str
    category: Category
    check: Callable[[ClusterState], Checker] | FromRecord[Any] | PartOf
    violation_types: tuple[ViolationType, ...]
    needs: tuple[Need, ...] = ()
    opt_in: bool = False
    presumed: bool = False
    claimed_with: str = ""
    needs_faults: bool = True
    rests_on: Proof = "presence"
    counts_quorums: bool = False
    rests_on_timing: bool = False
    bound: Bound | None = None
    is_broken_unclaimed: Callable[[Result], bool] = lambda _: True
    stat_labels: Mapping[str, str] = field(default_factory=dict)
    condition: str = ""
    held: Callable[[PromiseSummary], str] = lambda _: ""
    unharmed: Callable[[PromiseSummary], str] = lambda _: ""
    remark: Callable[[PromiseSummary], str] = lambda _: ""

    def __post_init__(self) -> None:
        _check_name("promise", self.name)
        _check_choice(self.name, "category", self.category, Category)
        _check_choice(self.name, "rests_on", self.rests_on, Proof)
        for need in self.needs:
            _check_choice(self.name, "needs", need, Need)
        if not self.violation_types:
            raise ValueError(f"{self.name}: a promise needs violation_types")
        try:
            ZAB.fill(self.statement + self.condition)
        except LookupError:
            raise ValueError(f"{self.name}: its texts may only contain {{leader}} and {{epoch}}") from None
        members = () if isinstance(self.check, FromRecord | PartOf) else ("op_types", "state_filter", "feed", "finish")
        if lacking := [member for member in members if not hasattr(self.check, member)]:
            raise ValueError(f"{self.name}: the class that checks it lacks {', '.join(lacking)}")

    @property
    def election(self) -> ElectionKind:
        """The kind of election that it applies to.  A `Checker` judges servers."""
        record: type[SharedRecord] | None = self.check.record if isinstance(self.check, FromRecord) else None
        return AMONG_SERVERS if record is None else record.election


def _check_name(what: str, name: str) -> None:
    if not re.fullmatch(r"[a-z0-9]+(-[a-z0-9]+)*", name):
        raise ValueError(f"the {what} {name!r} has to be lowercase words with hyphens, such as 'two-leaders'")


def _check_choice(name: str, key: str, value: str, choices: Any) -> None:
    if value not in get_args(choices):
        raise ValueError(f"{name}: {key} has to be one of {', '.join(get_args(choices))}, not {value!r}")


# ---- collecting violations -------------------------------------------------------------------------------------------


class Violations:
    """Collects the violations of the promise named `promise`.  Lists the first `VIOLATIONS_MAX`, and counts all.

    `data_faults` returns the number of data faults so far.  Each makes room for the violations that it will explain.
    """

    def __init__(self, promise: str, data_faults: Callable[[], int] = int) -> None:
        self.promise = promise
        self._data_faults = data_faults
        self.listed: list[Violation] = []
        self.count = 0

    def add(
        self,
        kind: ViolationType,
        message: str,
        ops: list[int],
        servers: list[str],
        faults: list[dict[str, Any]],
        time: int,
        span: tuple[int, int] | tuple[None, None] = (None, None),
        leader: str | None = None,
        **numbers: int | float | None,
    ) -> None:
        """Records a violation.

        Args:
            kind: One of the promise's `violation_types`.
            message: What happened, for people.
            ops: Indexes of the ops that prove it.
            servers: The hosts involved.
            faults: The faults that may have been active, from `ClusterState.active_faults`.
            time: When the promise broke, in nanoseconds of the run.
            span: For a liveness promise, the start and end of the wait, in nanoseconds of the run.
            leader: See `Violation.leader`.
            **numbers: The numbers in the message.  Those that are None are left out.
        """
        self.count += 1
        if len(self.listed) < VIOLATIONS_MAX + VIOLATIONS_PER_DATA_FAULT * self._data_faults():
            violation = Violation(self.promise, message, sorted(set(ops)), sorted(set(servers)), faults, time, *span)
            violation.code, violation.severity, violation.leader = kind.code, kind.severity, leader
            violation.numbers = {name: number for name, number in numbers.items() if number is not None}
            self.listed.append(violation)

    def add_report(
        self, kind: ViolationType, message: str, op: Op, earlier: list[int], cluster: ClusterState, **numbers: Any
    ) -> None:
        """Records a violation by the server that reported `op`.  The ops with the `earlier` indexes help prove it."""
        self.add(kind, message, [*earlier, op.index], [str(op.process)], cluster.active_faults(), op.time, **numbers)

    def append(self, violation: Violation) -> None:
        """Records a violation that the caller has built."""
        self.count += 1
        if len(self.listed) < VIOLATIONS_MAX:
            self.listed.append(violation)

    def result(self, stats: dict[str, Any], reasons: list[Reason] | None = None, untested: str = "") -> Result:
        """Builds the promise's result.

        Args:
            stats: What the promise counted and measured.
            reasons: Why the promise cannot be called valid.
            untested: Why the run never exercised the promise; empty if it did.

        Returns:
            Invalid if there is a violation, otherwise unknown if there is a reason, otherwise valid.
        """
        reasons = [*(reasons or []), *([Reason(NOT_TESTED, untested)] if untested and not self.count else [])]
        valid: Valid = False if self.count else "unknown" if reasons else True
        tested = bool(self.count or not untested)
        return Result(self.promise, valid, self.listed, self.count - len(self.listed), reasons, stats, tested=tested)
