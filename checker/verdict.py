"""The verdict: all promises over one history (docs/judging.md, "The verdict").

`check(path)` streams the history and returns a `Verdict`.  As in Jepsen, it is `True` (valid), `False` (invalid) or
"unknown".  Invalid beats unknown, and unknown beats valid.  A run that tested too little is unknown, never valid
(`checker.inconclusive`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import (
    catalog,
    custom,
    failovers,
    fast_runs,
    gray_faults,
    group_results,
    inconclusive,
    name_outages,
    services,
    summary,
    wrong_names,
)
from onethrone.checker.cross_check import SuspectedViolation, SuspectingChecker, cross_check
from onethrone.checker.damage import Damage, damage_of, worst_first
from onethrone.checker.dispatch import Dispatcher
from onethrone.checker.election_kinds import THROUGH_LEASE, ElectionKind
from onethrone.checker.fast_decoder import FastDecoder
from onethrone.checker.forgetting.damage import FaultDamage
from onethrone.checker.group_results import combine
from onethrone.checker.history import History, HistoryError, Op, read
from onethrone.checker.promises import no_crash
from onethrone.checker.promises.availability import Availability
from onethrone.checker.promises.convergence import Convergence
from onethrone.checker.reported_errors import ReportedError
from onethrone.checker.results import Reason, Result, Valid, Violation, seconds
from onethrone.checker.schema import InvalidValue, RunOp
from onethrone.checker.summary import LongestTimes, Untestable
from onethrone.checker.vocabulary import ZAB, Vocabulary


class Verdict(msgspec.Struct, omit_defaults=True):
    """What a history proves.  A run saves it as `results.json`."""

    valid: Valid
    summary: str
    """The verdict in a few sentences."""
    unknown: list[Reason]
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
    """The overlaps that no lease could have prevented, by time.  Each has an `excuse`.  They break no promise."""
    fault_damage: list[Violation] = []
    """What faults did by changing a server's data, by time.  `faults` has the causes.  None of it is a system's bug."""
    untestable: Untestable = Untestable()
    """The faults and the promises that the run could not test."""
    speedup: float = 1
    """The factor by which the system's timeouts were divided."""
    fast_misses: list[Violation] = []
    """The waits that missed only the bound of the divided timeouts, longest first.  They break no promise."""
    subject: str = ""
    """What the verdict is about, in the user's own names."""
    failovers: int | None = None
    """The number of failovers that were judged against a bound.  None in the results of earlier versions."""
    kept_unsynced: dict[str, str] = {}
    """The files in which a power cut may have left unsynced data, each with the reason."""

    @property
    def election(self) -> ElectionKind:
        """How the run's leader was chosen.  The names of the results show it."""
        return catalog.election_of(result.name for result in self.results)

    @property
    def reasons(self) -> list[str]:
        """The messages of `unknown`."""
        return [reason.message for reason in self.unknown]

    @property
    def lacks_only_faults(self) -> bool:
        """Whether the only reason for doubt is that no fault was verified."""
        return [reason.code for reason in self.unknown] == ["no-fault"]

    @property
    def valid_among_many(self) -> Valid:
        """What it counts as in a campaign or a sweep, where another run may supply the failover that it lacks."""
        is_only_lack = not self.failovers and all(reason.code in failovers.CODES for reason in self.unknown)
        return True if self.valid == "unknown" and self.unknown and is_only_lack else self.valid

    @property
    def account_s(self) -> dict[str, float]:
        """The seconds in each state of the account of time (`checker.time_account`), added up over all groups."""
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
            (v for r in self.results if r.judged and r.valid is False for v in r.violations), key=lambda v: v.time
        )

    @property
    def known_limits(self) -> list[Violation]:
        """The outages that a known limit covers, longest first.  They break no promise."""
        return summary.known_limits(self.results)

    @property
    def name_outages(self) -> list[Violation]:
        """What wrong names have cost, worst first.  It breaks no promise."""
        return name_outages.listed(self.results)

    @property
    def names_text(self) -> str:
        """Sentences on the names that were wrong at the worst violation, and on `name_outages`; or nothing."""
        causes = next((wrong_names.describe(violation.faults) for violation in self.worst_first), "")
        return " ".join(filter(None, [causes and f"Meanwhile, {causes}.", name_outages.describe(self.name_outages)]))

    @property
    def unconfirmed(self) -> list[Violation]:
        """The violations of a fast run that count only if they come back at the user's own settings."""
        return [violation for result in self.results for violation in result.unconfirmed]

    @property
    def caveats(self) -> str:
        """Sentences on known limits, names, untested promises and the speedup, for a page without `details`."""
        limit = summary.describe_known_limits(self.results, self.words)
        speed = fast_runs.describe(self.speedup, self.results, self.fast_misses)
        names, untested = self.names_text, summary.describe_untested(self.results)
        return " ".join(filter(None, [limit and f"Also, {limit}.", names, untested, speed]))

    @property
    def worst_first(self) -> list[Violation]:
        """The same violations, worst first.  Reports number them in this order, from 1."""
        return worst_first(self.results)

    @property
    def damage(self) -> list[Damage]:
        """A short sentence for each type of violation, worst first; none unless the run is invalid."""
        return damage_of(self.results, self.words)

    @property
    def fault_damage_text(self) -> str:
        """`fault_damage` in a few sentences, as the summary has it; empty if there is none."""
        return summary.describe_fault_damage(self.fault_damage, self.results, self.words)

    @property
    def unharmed(self) -> str:
        """For an invalid run, the worst kinds of damage that it was checked for and did not have; else empty."""
        results = {result.name: result for result in self.results}
        return summary.describe_unharmed(self.valid, results, self.words, self.limits)

    @property
    def broken(self) -> list[str]:
        """The judged promises that were broken."""
        return [result.name for result in self.results if result.judged and result.valid is False]

    def group_name(self, group: str) -> str:
        """What a sentence calls a group, such as "stream orders"."""
        return (self.groups[group].label if group in self.groups else "") or f"{self.words.group} {group}"

    def to_dict(self) -> dict[str, Any]:
        """Returns the object that `results.json` holds."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        results = zip(fields.pop("results"), self.results, strict=True)
        by_name = {plain.pop("name"): plain | {"reasons": result.reasons} for plain, result in results}
        for plain in by_name.values():
            for name in ("description", "known_limits", "unconfirmed", "name_outages"):
                if not plain[name]:
                    del plain[name]
        damage = [damage._asdict() for damage in self.damage]
        fields["longest"] = msgspec.to_builtins(self.longest)
        return fields | ({"damage": damage} if damage else {}) | {"reasons": self.reasons, "results": by_name}

    def to_json(self) -> str:
        """Returns the text of `results.json`."""
        return msgspec.json.format(msgspec.json.encode(self.to_dict()), indent=2).decode() + "\n"


def check(
    path: str | Path, on_progress: Callable[[float], None] | None = None, promises: custom.CustomPromises | None = None
) -> Verdict:
    """Checks a history against all promises.

    Args:
        path: A history file, or a run's folder.
        on_progress: Receives the share of the history that was read so far, from 0 to 1, many times a second.
        promises: The custom promises.  One that the history names, and that is not among these, is unknown.

    Returns:
        The verdict.  A broken promise is a result, not an exception.

    Raises:
        HistoryError: The history cannot be read or is malformed.  The error names file and line.
    """
    history = read(path)
    return build_verdict(_dispatched(history, on_progress), history, history, promises)


def _dispatched(
    history: History, on_progress: Callable[[float], None] | None = None, at_fast_bounds: bool = False
) -> Dispatcher:
    """Returns a dispatcher that has been fed the whole history.  Raises HistoryError."""
    try:
        dispatcher = Dispatcher(inconclusive.find_horizon(history), at_fast_bounds=at_fast_bounds)
    except OSError as error:
        why = f"cannot be read: {error.strerror}; give a file, which can be read more than once"
        raise HistoryError(history.path, None, why) from None
    history.on_progress = on_progress
    for ops in history.chunks():
        had_run = dispatcher.run is not None
        try:
            dispatcher.feed(ops)
        except InvalidValue as error:
            raise HistoryError(history.path, history.line_of(dispatcher.error_index), str(error)) from None
        del ops  # while they are in the processor's cache
        if not had_run and dispatcher.run is not None:
            history.decode_lines = FastDecoder(dispatcher.run).decode_lines
    history.on_progress = None  # later passes would start over
    if dispatcher.run is None:
        raise HistoryError(history.path, None, "there is no op in it")
    return dispatcher


def _fast_misses(history: History, run: RunOp, results: dict[str, Result]) -> list[Violation]:
    """Judges the history of a fast run once more, by its fast bounds, if a wait may have missed them."""
    if not fast_runs.may_have_missed(results.values(), run):
        return []
    again = read(history.path)
    by_fast_bounds = build_verdict(_dispatched(again, at_fast_bounds=True), again, again)
    return fast_runs.misses(by_fast_bounds.results, results.values())


def _cross_check(dispatcher: Dispatcher, ops: Iterable[Op]) -> None:
    suspects: dict[str | None, list[tuple[SuspectedViolation, int]]] = {
        name: [
            (suspect, checker.bound_ns)
            for checker in group.checkers.values()
            if isinstance(checker, SuspectingChecker)
            for suspect in checker.close()
        ]
        for name, group in dispatcher.by_group.items()
    }
    if any(suspects.values()):
        clusters = {name: group.cluster for name, group in dispatcher.by_group.items()}
        cross_check(ops, suspects, dispatcher.written_group, clusters)


def _note_missing(dispatcher: Dispatcher, run: RunOp, history: History) -> list[Reason]:
    """Notes in `dispatcher.facts` what the history lacks, and returns the reasons for unknown that follow from it."""
    facts, late, cluster = dispatcher.facts, dispatcher.order.late, dispatcher.cluster
    assert cluster is not None
    idle = run.effects.hosts_in(cluster.members.idle(cluster.fault_state))
    facts.gaps, reasons = inconclusive.missing_events(
        run, idle, facts.end, history.missing, late, dispatcher.unreadable, dispatcher.why_unreadable
    )
    reasons += cluster.members.reasons()
    facts.impaired = inconclusive.impaired_hosts(run, facts.end)
    return [*([] if run.faults_known else [inconclusive.FAULTS_UNKNOWN]), *reasons, *facts.impaired.values()]


def _read_again(dispatcher: Dispatcher, run: RunOp, ops: Iterable[Op]) -> FaultDamage | None:
    """Makes the further passes that this history needs.  Returns None if no fault changed a server's data."""
    assert dispatcher.cluster is not None
    assert dispatcher.clients is not None
    dispatcher.clients.excuse_outsiders()
    damage = FaultDamage(dispatcher, ops, dispatcher.facts.gaps) if dispatcher.cluster.data_faults() else None
    if dispatcher.clients.lost():
        dispatcher.clients.find_proofs(ops)
    if run.complete_reports is False:
        _cross_check(dispatcher, ops)
    checkers = dispatcher.by_group[dispatcher.written_group].checkers
    availability, convergence = checkers.get("availability"), checkers.get("convergence")
    if isinstance(availability, Availability) and isinstance(convergence, Convergence):
        availability.examine(ops, convergence)
    return damage


def _finish_group(
    dispatcher: Dispatcher, run: RunOp, group: str | None, damage: FaultDamage | None
) -> dict[str, Result]:
    """Returns one group's results by promise, less the violations that are in doubt."""
    finished, cluster = dispatcher.finish(group), dispatcher.by_group[group].cluster
    results, voters = {}, cluster.members.all_voters
    for name, promise in catalog.promises_of(run.election).items():
        if promise.needs_faults and not run.faults_known:
            results[name] = Result(name, True, judged=False)
        if name not in finished:
            continue
        results[name] = result = finished[name]
        result.judged = result.judged and name not in run.unjudged
        name_outages.name_causes(result, cluster)
        if promise.rests_on_timing:
            fast_runs.withhold(result, run)
        if promise.election == THROUGH_LEASE:  # `leases.findings` has withdrawn them, by the rules for leases
            continue
        inconclusive.withdraw(result, promise.rests_on, voters, dispatcher.facts, dispatcher.order.late)
        inconclusive.withdraw_for_members(result, promise.counts_quorums, cluster)
        inconclusive.withdraw_after_lost_sync(result, dispatcher.facts)
        if result.judged:
            gray_faults.apply_limits(result, run)
        is_unclaimed_liveness = promise.category == "liveness" and not result.judged
        if damage is not None and not is_unclaimed_liveness:
            damage.set_aside(result, group)
        if is_unclaimed_liveness and not run.standing_leader:
            results[name] = Result(name, True, judged=False)
    return results


def _judge_custom(
    promises: custom.CustomPromises | None, ops: Iterable[Op], dispatcher: Dispatcher, damage: FaultDamage | None
) -> dict[str, Result]:
    """Returns the results of the custom promises by name, less the violations that are in doubt."""
    cluster = dispatcher.cluster
    assert cluster is not None
    results = custom.judge(promises or {}, ops, cluster.run, dispatcher.facts, cluster.now, bool(cluster.lines_missing))
    if damage is not None:
        for result in results.values():
            damage.set_aside(result, None)
    return results


def _vacuity_reasons(dispatcher: Dispatcher, run: RunOp, results: dict[str, Result]) -> list[Reason]:
    """Returns the reasons why the run tested too little, given the results of the built-in promises."""
    if not run.faults_known:
        return []
    if dispatcher.lease_record is None:
        if not (results["durability"].stats.get("creates") or dispatcher.has_custom_ok):
            inconclusive.note_undisturbed(results["convergence"], dispatcher.facts)
        reasons = inconclusive.vacuity_reasons(results, dispatcher.facts, dispatcher.clusters)
        stayed_leaderless = any(isinstance(one, Convergence) and one.stayed_leaderless for one in dispatcher.checkers)
        if stayed_leaderless and run.must_recover and not results["convergence"].judged:
            reasons.append(inconclusive.STAYED_LEADERLESS)
    else:
        reasons = inconclusive.lease_vacuity_reasons(dispatcher.lease_record, dispatcher.facts)
    is_judged = any(result.judged and not catalog.promises()[name].presumed for name, result in results.items())
    return reasons if is_judged else [*reasons, inconclusive.NOTHING_JUDGED]


def _with_exits_first(dispatcher: Dispatcher, reasons: list[Reason]) -> list[Reason]:
    """A server that died is often the cause of the other reasons, so the summary begins with it."""
    if dispatcher.exits is not None and dispatcher.lease_record is not None:
        return [*dispatcher.exits.store_reasons(dispatcher.facts), *reasons]
    return sorted(reasons, key=lambda reason: reason.promise != no_crash.PROMISE.name)


def _reasons_of(results: list[Result]) -> list[Reason]:
    """Returns the reasons of the results that are not valid, each labeled with its promise."""
    return [
        msgspec.structs.replace(reason, message=f"{result.name}: {reason.message}", promise=result.name)
        for result in results
        if result.valid is not True
        for reason in result.unknown
    ]


def _workload_reasons(dispatcher: Dispatcher, run: RunOp) -> list[Reason]:
    """A client that is simply broken must not make the promises about its operations hold."""
    if not run.workload or dispatcher.has_custom_ok:
        return []
    why = f"; the first error: {dispatcher.custom_error[:200]!r}" if dispatcher.custom_error else ""
    return [Reason("workload-failed", f"no operation of your workload succeeded{why}")]


def _about_run(run: RunOp, systems: dict[str, str], history: History, ops: int, length_ns: int) -> dict[str, Any]:
    return {
        "name": run.name,
        "seed": run.seed,
        "system": run.system,
        **({"systems": systems} if systems else {}),
        "history": str(history.path),
        "ops": ops,
        "length_s": seconds(length_ns),
    }


def build_verdict(
    dispatcher: Dispatcher, history: History, second_pass: Iterable[Op], promises: custom.CustomPromises | None = None
) -> Verdict:
    """Finishes the promises and builds the verdict.  Use it instead of `check` for ops that are not in a file.

    Args:
        dispatcher: It has been fed the whole history, at least the `run` op.
        history: The source of the path, the reader's notes and the number of missing lines.
        second_pass: The same ops again.  They are read only to prove or cross-check a violation.
        promises: The custom promises.  They read `second_pass`.
    """
    run, cluster, facts = dispatcher.run, dispatcher.cluster, dispatcher.facts
    assert run is not None
    assert cluster is not None
    dispatcher.drain()
    cluster.lines_missing = history.missing
    reasons = _note_missing(dispatcher, run, history)
    damage = _read_again(dispatcher, run, second_pass)
    by_group = {group: _finish_group(dispatcher, run, group, damage) for group in dispatcher.by_group}
    results = group_results.merge_all(catalog.promises_of(run.election), by_group, dispatcher.labels)
    reasons += _vacuity_reasons(dispatcher, run, results)
    if promises or run.promises:
        ops = History(history.path) if second_pass is history else second_pass  # without the typed decoder
        results |= _judge_custom(promises, ops, dispatcher, damage)
    reasons += inconclusive.withdraw_if_disturbed(results, facts)
    judged = [result for result in results.values() if result.decides]
    systems = {host: server.system for host, server in run.ensemble.items() if server.system}
    for result in judged:
        for violation in result.violations:
            violation.message = summary.name_systems(violation, systems)
    reasons = _with_exits_first(dispatcher, [*reasons, *_workload_reasons(dispatcher, run), *_reasons_of(judged)])
    valid = combine(result.valid for result in judged)
    failover_count = failovers.count(run, results)
    is_otherwise_fine = valid is True and reasons in ([], [inconclusive.NOTHING_JUDGED])  # else this advice misleads
    if run.default_faults and not failover_count and is_otherwise_fine:
        reasons.insert(0, failovers.why_none(run))
    if valid is True and reasons:
        valid = "unknown"
    limits = [] if dispatcher.lease_record is None else dispatcher.lease_record.limits
    untestable = Untestable.of(run, results.values(), facts.end)
    sentences = summary.summarize(valid, results, untestable, reasons, facts, run, limits)
    fault_damage = [] if damage is None else damage.finish()
    damage_text = summary.describe_fault_damage(fault_damage, list(results.values()), run.words)
    fast_misses = _fast_misses(history, run, results)
    speed_text = fast_runs.describe(run.speedup, results.values(), fast_misses)
    sentences = summary.append_sentences(sentences, speed_text, damage_text, dispatcher.reported_errors.summary())
    changes = cluster.members.counts()
    sentences = summary.append_sentences(sentences, summary.describe_changes(changes), services.describe(facts.end))
    notes = summary.notes(history, cluster, dispatcher.unknown_f)
    return Verdict(
        valid,
        sentences.text,
        reasons,
        list(results.values()),
        [*notes, *dispatcher.backoff_notes.notes],
        _about_run(run, systems, history, dispatcher.ops, cluster.now),
        {
            "faults": dict(facts.faults),
            "faults_verified": dict(facts.verified),
            "unknown_f": dict(dispatcher.unknown_f),
            **({"changes": changes} if changes else {}),
        },
        dispatcher.reported_errors.errors,
        group_results.group_verdicts(by_group, dispatcher.labels),
        headline=sentences.headline,
        details=sentences.details,
        words=run.words,
        limits=limits,
        fault_damage=fault_damage,
        untestable=untestable,
        speedup=run.speedup,
        fast_misses=fast_misses,
        subject=run.subject,
        failovers=failover_count,
        kept_unsynced=facts.kept,
    )
