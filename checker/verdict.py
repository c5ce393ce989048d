"""The verdict: all promises over one history (docs/checking.md, "The verdict").

`check(path)` turns the history into a table of facts, judges each promise on it, and returns
 a `Verdict`.  As in Jepsen, it is `True` (valid), `False` (invalid) or
"unknown".  Invalid beats unknown, and unknown beats valid.  A run that tested too little is unknown, never valid
(`checker.vacuity`).
"""

from __future__ import annotations

import contextlib
import gc
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import (
    catalog,
    custom,
    dns_outages,
    failovers,
    fast_runs,
    group_results,
    scenarios,
    summary,
    vacuity,
)
from onethrone.checker.election_kinds import ElectionKind
from onethrone.checker.facts import clients, dns, members, services
from onethrone.checker.facts.forgetting import impact as fault_impact
from onethrone.checker.facts.loading import load, tabulate
from onethrone.checker.facts.table import Table
from onethrone.checker.failover_cost import FailoverCost
from onethrone.checker.group_results import combine
from onethrone.checker.history import History, HistoryError, Op, read
from onethrone.checker.history.custom import note_text
from onethrone.checker.impact import Impact, impact_of, worst_first
from onethrone.checker.interface import Guarantee
from onethrone.checker.reported_errors import ReportedError, ReportedErrors
from onethrone.checker.results import Reason, Result, Valid, Violation, not_reported, seconds
from onethrone.checker.scenarios import Reach
from onethrone.checker.schema import InvalidValue
from onethrone.checker.summary import LongestTimes, Untestable
from onethrone.checker.vocabulary import ZAB, Vocabulary


class Verdict(msgspec.Struct, omit_defaults=True):
    """What a history proves.  A run saves it as `results.json`."""

    valid: Valid
    summary: str
    """The verdict in a few sentences."""
    inconclusive: list[Reason]
    """Why it is unknown, or would be if it were not invalid."""
    results: list[Result]
    """In the order of `checker.catalog`: safety first."""
    notes: list[str]
    """Anything unusual that breaks no promise."""
    run: dict[str, Any]
    """The run's `name`, `seed`, `system`, `history` (a path), `ops` (a count) and `length_s`.  In an ensemble that
    mixes systems, `systems` has each host's.
    """
    counts: dict[str, Any]
    """`faults` and `faults_verified` by kind, and `unknown_f`, the ops that the checkers do not parse.  In a run with
    changes of membership, `changes` has how many were `decided`, `failed` or stayed `undecided`.
    """
    reported_errors: list[ReportedError] = msgspec.field(default_factory=list, name="complaints")
    """Errors that the servers reported themselves.  They do not affect the verdict."""
    groups: dict[str, group_results.GroupVerdict] = {}
    """In a run with groups, the verdict on each."""
    headline: str = ""
    details: str = ""
    """The summary in two parts, as `checker.summary.Summary` has them; both empty if it has only one."""
    words: Vocabulary = msgspec.field(default=ZAB, name="vocabulary")
    """The system's own words, for sentences about this verdict."""
    limits: list[Violation] = []
    """The overlaps that no lease could have prevented, by time.  Each has an `explained_by`.  They break no promise."""
    fault_impact: list[Violation] = []
    """What faults did by changing a server's data, by time.  `faults` has the causes.  None of it is a system's bug."""
    untestable: Untestable = Untestable()
    """The faults, promises and scenarios that the run could not test."""
    scenarios: dict[str, Reach] = {}
    """For a drawn schedule, how often each was tried and reached."""
    speedup: float = 1
    """The factor by which the system's timeouts were divided."""
    fast_misses: list[Violation] = []
    """The waits that missed only the bound of the divided timeouts, longest first.  They break no promise."""
    cluster_under_test: str = ""
    """What the verdict is about, in the user's own names."""
    failovers: int | None = None
    """The number of failovers that were judged against a bound.  None in the results of earlier versions."""
    failover_cost: FailoverCost | None = None
    """For a primary, the writes that it lost and the time with two primaries, whether they are violations or not."""
    kept_unsynced: dict[str, str] = {}
    """The files in which a power cut may have left unsynced data, each with the reason."""
    snapshots: int = 0
    """How many times a server installed a snapshot from its leader."""
    low_thresholds: dict[str, int] = {}
    """The system's thresholds that the run lowered, with their values."""
    restart_loops: str = ""
    """A clause on the services that kept exiting, if any did."""

    @property
    def election(self) -> ElectionKind:
        """How the run's leader was chosen.  The names of the results show it."""
        return catalog.election_of(result.name for result in self.results)

    @property
    def reasons(self) -> list[str]:
        """The messages of `inconclusive`."""
        return [reason.message for reason in self.inconclusive]

    @property
    def lacks_only_faults(self) -> bool:
        """Whether the only reason for doubt is that no fault was verified."""
        return [reason.code for reason in self.inconclusive] == ["no-fault"]

    @property
    def valid_among_many(self) -> Valid:
        """What it counts as in a campaign or a sweep, where another run may supply a failover or a change."""
        lacks = {vacuity.NO_CHANGE.code, *(() if self.failovers else failovers.CODES)}
        is_only_lack = all(reason.code in lacks for reason in self.inconclusive)
        return True if self.valid == "unknown" and self.inconclusive and is_only_lack else self.valid

    @property
    def account_s(self) -> dict[str, float]:
        """The seconds in each state of the account of time (`checker.account`), added up over all groups."""
        return next((dict(result.stats["account_s"]) for result in self.results if "account_s" in result.stats), {})

    @property
    def longest(self) -> LongestTimes:
        """The longest times without a leader and without an acknowledged write, and the time of the boot."""
        return LongestTimes.of(self.results)

    @property
    def without_leader(self) -> tuple[int, int] | None:
        """When the longest time without a leader began and ended, in ns; None if there never was a leader."""
        return self._span("leaderless_from_s", "longest_leaderless_s")

    @property
    def without_write(self) -> tuple[int, int] | None:
        """When the longest time without an acknowledged write began and ended, in ns; None if no client wrote."""
        return self._span("without_write_from_s", "longest_without_write_s")

    def _span(self, start: str, length: str) -> tuple[int, int] | None:
        stats = next((result.stats for result in self.results if start in result.stats), None)
        if stats is None:
            return None
        since = round(stats[start] * 1e9)
        return since, since + round(stats[length] * 1e9)

    @property
    def violations(self) -> list[Violation]:
        """All violations of the judged promises, by time."""
        return sorted(
            (v for r in self.results if r.checked and r.valid is False for v in r.violations), key=lambda v: v.time
        )

    @property
    def known_limits(self) -> list[Violation]:
        """The outages that a known limit covers, longest first.  They break no promise."""
        return summary.known_limits(self.results)

    @property
    def dns_outages(self) -> list[Violation]:
        """What wrong names have cost, worst first.  It breaks no promise."""
        return dns_outages.listed(self.results)

    @property
    def dns_text(self) -> str:
        """Sentences on the names that were wrong at the worst violation, and on `dns_outages`; or nothing."""
        causes = next((dns.describe(violation.faults) for violation in self.worst_first), "")
        return " ".join(
            filter(None, [causes and f"At the same time, {causes}.", dns_outages.describe(self.dns_outages)])
        )

    @property
    def unconfirmed(self) -> list[Violation]:
        """The violations of a fast run that count only if they come back at the user's own settings."""
        return [violation for result in self.results for violation in result.unconfirmed]

    @property
    def cost_text(self) -> str:
        """`failover_cost` as the headline has it, after the violations; or nothing."""
        return self.failover_cost.describe([one.code for one in self.violations]) if self.failover_cost else ""

    @property
    def caveats(self) -> str:
        """Sentences on known limits, names, untested promises, speedup and snapshots, for a page without `details`."""
        limit = summary.describe_known_limits(self.results, self.words)
        speed = fast_runs.describe(self.speedup, self.results, self.fast_misses)
        dns_text, untested = self.dns_text, summary.describe_untested(self.results)
        snapshots = summary.describe_snapshots(self.snapshots, self.low_thresholds)
        return " ".join(filter(None, [limit, dns_text, untested, speed, snapshots]))

    @property
    def worst_first(self) -> list[Violation]:
        """The same violations, worst first.  Reports number them in this order, from 1."""
        return worst_first(self.results)

    @property
    def impact(self) -> list[Impact]:
        """A short sentence for each type of violation, worst first; none unless the run is invalid."""
        return impact_of(self.results, self.words)

    @property
    def fault_impact_text(self) -> str:
        """`fault_impact` in a few sentences, as the summary has it; empty if there is none."""
        return summary.describe_fault_impact(self.fault_impact, self.results, self.words)

    @property
    def unharmed(self) -> str:
        """For an invalid run, the worst kinds of damage that it was checked for and did not have; else empty."""
        results = {result.name: result for result in self.results}
        return summary.describe_unharmed(self.valid, results, self.words, self.limits)

    @property
    def violated(self) -> list[str]:
        """The judged promises that were broken."""
        return [result.name for result in self.results if result.checked and result.valid is False]

    def group_name(self, group: str) -> str:
        """What a sentence calls a group, such as "stream orders"."""
        return (self.groups[group].label if group in self.groups else "") or f"{self.words.group} {group}"

    def to_dict(self) -> dict[str, Any]:
        """Returns the object that `results.json` holds."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        results = zip(fields.pop("results"), self.results, strict=True)
        by_name = {plain.pop("name"): plain | {"reasons": result.reasons} for plain, result in results}
        for plain in by_name.values():
            del plain["limits"], plain["fault_impact"]
            for name in ("description", "known_limits", "unconfirmed", "dns_outages"):
                if not plain[name]:
                    del plain[name]
        impact = [impact._asdict() for impact in self.impact]
        fields["longest"] = msgspec.to_builtins(self.longest)
        return fields | ({"impact": impact} if impact else {}) | {"reasons": self.reasons, "results": by_name}

    def to_json(self) -> str:
        """Returns the text of `results.json`."""
        return msgspec.json.format(msgspec.json.encode(self.to_dict()), indent=2).decode() + "\n"


def check(
    path: str | Path,
    on_progress: Callable[[float], None] | None = None,
    guarantees: custom.CustomGuarantees | None = None,
) -> Verdict:
    """Checks a history against all promises.

    Args:
        path: A history file, or a run's folder.
        on_progress: Receives the share of the history that was read so far, from 0 to 1, many times a second.
        guarantees: The custom promises.  One that the history names, and that is not among these, is unknown.

    Returns:
        The verdict.  A broken promise is a result, not an exception.

    Raises:
        HistoryError: The history cannot be read or is malformed.  The error names file and line.
    """
    history = read(path)
    history.on_progress = on_progress
    try:
        with contextlib.nullcontext() if guarantees else _gc_paused():  # custom promises may make any garbage
            verdict = check_table(load(history), history.path, History(history.path), guarantees)
    except InvalidValue as error:
        line = None if error.index is None else history.line_of(error.index)
        raise HistoryError(history.path, line, str(error)) from None
    verdict.notes[:0] = history.notes
    return verdict


@contextlib.contextmanager
def _gc_paused() -> Iterator[None]:
    """A table only grows, so the garbage collector would walk it again and again, and find nothing."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def check_table(
    table: Table, path: Path, ops: Iterable[Op] = (), guarantees: custom.CustomGuarantees | None = None
) -> Verdict:
    """Returns the verdict on a run's table.

    Args:
        table: From `checker.facts.loading.load`.
        path: Where its history is, for the record.
        ops: That history, for the custom promises to read.
        guarantees: The custom promises.
    """
    run = table.run
    results, by_group = check_guarantees(table, catalog.guarantees_of(run.election).values())
    reasons = list(vacuity.reasons(table, results))
    results |= custom.check_guarantees(guarantees or {}, ops, table)
    checked = [result for result in results.values() if result.decides]
    # A server that died is often the cause of the other reasons, so the summary begins with it, unless we killed it.
    reasons = sorted(
        [*reasons, *_reasons_of(checked)],
        key=lambda one: (one.code not in ("own-error", "disturbed"), one.guarantee != "no-crash"),
    )
    valid = combine(result.valid for result in checked)
    is_otherwise_fine = valid is True and reasons in ([], [vacuity.NOTHING_CHECKED])  # else this advice misleads
    if run.default_faults and not failovers.count(run, results) and is_otherwise_fine:
        reasons.insert(0, failovers.why_none(run))
    reaches, untestable = scenarios.of(table), Untestable.of(run, results.values(), table.end)
    verdict = Verdict(
        valid="unknown" if valid is True and reasons else valid,
        summary="",
        inconclusive=reasons,
        results=list(results.values()),
        notes=[],
        run=_about_run(table, path),
        counts=_counts(table),
        groups=group_results.group_verdicts(by_group, _labels(table)),
        words=run.words,
        limits=[limit for result in results.values() for limit in result.limits],
        fault_impact=fault_impact.listed(table, results.values()),
        untestable=msgspec.structs.replace(untestable, scenarios=scenarios.unreached(reaches)),
        scenarios=reaches,
        speedup=run.speedup,
        fast_misses=_fast_misses(table, results),
        cluster_under_test=run.cluster_under_test,
        failovers=failovers.count(run, results),
        failover_cost=FailoverCost.of(table),
        kept_unsynced=summary.kept_unsynced(table),
        snapshots=len(table.ops("snapshot")),
        low_thresholds=run.low_thresholds,
        restart_loops=services.describe_loops(table.end),
    )
    _add_sentences(verdict, table, results)
    return verdict


def check_guarantees(
    table: Table, guarantees: Iterable[Guarantee]
) -> tuple[dict[str, Result], dict[str | None, dict[str, Result]]]:
    """Returns the results of these promises by name: for the whole run, and for each group."""
    guarantees = list(guarantees)
    by_group: dict[str | None, dict[str, Result]] = {group: {} for group in [None, *table.groups]}
    for guarantee in guarantees:
        for own in table.groups.values() if guarantee.per_group else [table]:
            by_group[own.group][guarantee.name] = _check(guarantee, own)
    return group_results.merge_all([guarantee.name for guarantee in guarantees], by_group, _labels(table)), by_group


def _check(guarantee: Guarantee, table: Table) -> Result:
    run = table.run
    means_nothing = guarantee.category == "liveness" and guarantee.name in run.unchecked and not run.standing_leader
    if run.replication and guarantee.needs_election and guarantee.name in run.unchecked:
        return not_reported(guarantee.name, "not applicable, because a primary and its replicas do not vote")
    if means_nothing or (guarantee.needs_faults and not run.faults_known):
        return Result(guarantee.name, True, checked=False)
    return guarantee.check(table)


def _labels(table: Table) -> dict[str, str]:
    return {op.value.group: op.value.label for op in table.ops("label")}


def _fast_misses(table: Table, results: dict[str, Result]) -> list[Violation]:
    """Judges a fast run once more, by its fast bounds, if a wait may have missed them."""
    if not fast_runs.may_have_missed(results.values(), table.run):
        return []
    liveness = [catalog.guarantees()[name] for name in results if catalog.is_liveness(name)]
    by_fast_deadlines, _ = check_guarantees(tabulate(table.record, table.run.at_fast_deadlines()), liveness)
    return fast_runs.misses(by_fast_deadlines.values(), results.values())


def _reasons_of(results: list[Result]) -> list[Reason]:
    """Returns the reasons of the results that are not valid, each labeled with its promise."""
    return [
        msgspec.structs.replace(reason, message=f"{result.name}: {reason.message}", guarantee=result.name)
        for result in results
        if result.valid is not True
        for reason in result.inconclusive
    ]


def _about_run(table: Table, path: Path) -> dict[str, Any]:
    run = table.run
    systems = {host: server.system for host, server in run.ensemble.items() if server.system}
    return {
        "name": run.name,
        "seed": run.seed,
        "system": run.system,
        **({"systems": systems} if systems else {}),
        "history": str(path),
        "ops": len(table.record),
        "length_s": seconds(table.last_time),
    }


def _counts(table: Table) -> dict[str, Any]:
    counts = {
        "faults": dict(Counter(fault.f for fault in table.faults if fault.value.step == "start")),
        "faults_verified": dict(Counter(fault.f for fault in vacuity.effective_faults(table))),
        "unknown_f": dict(
            Counter(op.f for op in table.record.remarks if note_text(op) is None)
            + Counter(clients.unknown_names(table))
        ),
    }
    changes = members.changes(table).counts()
    return counts | {"changes": changes} if changes else counts


def _add_sentences(verdict: Verdict, table: Table, results: dict[str, Result]) -> None:
    errors = ReportedErrors()
    for op in table.record.remarks:
        if op.f == "complaint":
            errors.add(op)
    for violation in verdict.violations:
        violation.message = summary.name_systems(violation, verdict.run.get("systems", {}))
    head = summary.summarize(
        verdict.valid, results, verdict.untestable, verdict.inconclusive, table, verdict.limits, verdict.failover_cost
    )
    verdict.summary, verdict.headline, verdict.details = summary.append_sentences(
        head,
        fast_runs.describe(verdict.speedup, verdict.results, verdict.fast_misses),
        summary.describe_snapshots(verdict.snapshots, verdict.low_thresholds),
        verdict.fault_impact_text,
        errors.summary(),
        summary.describe_changes(verdict.counts.get("changes", {})),
        services.describe(table.end),
        scenarios.describe_briefly(verdict.scenarios),
    )
    verdict.notes, verdict.reported_errors = summary.notes(table, verdict.counts["unknown_f"]), errors.errors
