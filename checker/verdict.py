"""Checks all guarantees against one history, and produces the verdict (checker/rules.md, "The verdict").

`check(path)` turns the history into a table of facts, checks each guarantee against it, and returns a `Verdict`. As in
Jepsen, its `valid` is `True` (passed), `False` (failed) or "unknown" (inconclusive), and the worst result wins. A run
that tested too little is inconclusive, and never passes (`checker.conclusions.insufficient_testing`).
"""

from __future__ import annotations

import contextlib
import gc
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Literal

import msgspec

from onethrone.checker import catalog
from onethrone.checker.analysis import failovers
from onethrone.checker.analysis.reported_errors import LoggedError, LoggedErrorCounter
from onethrone.checker.checks import VerdictPart, checks_of, subjects_of
from onethrone.checker.conclusions import (
    environment,
    exact_times,
    fail_on,
    group_results,
    insufficient_testing,
    scenarios,
    shortened_timeouts,
    summary,
)
from onethrone.checker.conclusions.group_results import combine
from onethrone.checker.conclusions.scenarios import Reach
from onethrone.checker.conclusions.summary import LongestTimes, Untestable
from onethrone.checker.facts import clients, dns, members, services
from onethrone.checker.facts.table import Table
from onethrone.checker.guarantees import custom
from onethrone.checker.history import History, HistoryError, Op, read
from onethrone.checker.history.custom import note_text
from onethrone.checker.interface import Guarantee
from onethrone.checker.loading import load, tabulate
from onethrone.checker.model.election_kinds import ElectionKind
from onethrone.checker.model.gap_record import GapRecord
from onethrone.checker.model.ledger import WriteCounts
from onethrone.checker.model.levels import WarningPolicy
from onethrone.checker.model.results import (
    LimitResult,
    Reason,
    Result,
    SettingResult,
    Valid,
    ViolationRecord,
    not_reported,
    seconds,
    worst_gaps,
)
from onethrone.checker.model.schema import OUT_OF_TIME, EarlyStop, InvalidValue
from onethrone.checker.text.vocabulary import ZAB, Vocabulary
from onethrone.checker.violations import dns_outages, fault_impact
from onethrone.checker.violations.impact import ImpactSentence, by_badness, headline_failures, impact_of, worst_first
from onethrone.extension import NO_PARTS, Parts

Outcome = Literal["passed", "warnings", "failed", "inconclusive"]
"""The result of a run as people see it. "warnings" is PASSED WITH WARNINGS, which Jepsen's `valid` cannot express."""

_ROOT_CAUSES = ("own-error", "script-crashed", "out-of-space", "network-outage", "disturbed", environment.UNAVAILABLE)


class Verdict(msgspec.Struct, omit_defaults=True):
    """The outcome of checking a history. A run saves it as `results.json`."""

    valid: Valid
    summary: str
    """The verdict in a few sentences."""
    inconclusive: list[Reason]
    """Why the run is inconclusive, or would be if it had not failed."""
    results: list[Result]
    """The result of each guarantee, in the order of `checker.catalog`: safety first."""
    notes: list[str]
    """Anything unusual that is not a violation."""
    run: dict[str, Any]
    """The run's `name`, `seed`, `system`, `history` (a path), `ops` (a count) and `length_s`.

    In a cluster that mixes systems, `systems` maps each host to its system.
    """
    counts: dict[str, Any]
    """`faults` and `faults_verified` count faults by type, and `unknown_f` counts the ops that were not parsed.

    In a run with membership changes, `changes` has how many were `decided`, `failed` or stayed `undecided`.
    """
    reported_errors: list[LoggedError] = msgspec.field(default_factory=list, name="complaints")
    """Errors that the servers reported themselves. They do not affect the verdict."""
    groups: dict[str, group_results.GroupVerdict] = {}
    """In a run with groups, the verdict on each group."""
    headline: str = ""
    details: str = ""
    """The part of the summary that follows `headline` on a web page (see `checker.conclusions.summary.Summary`)."""
    words: Vocabulary = msgspec.field(default=ZAB, name="vocabulary")
    """The system's own words, for sentences about this verdict."""
    fault_impact: list[ViolationRecord] = []
    """The findings that data faults explain, by time, with the causes in `faults`. They are not violations."""
    untestable: Untestable = Untestable()
    """The faults, guarantees and scenarios that the run could not test."""
    scenarios: dict[str, Reach] = {}
    """For a generated schedule, how often each scenario was tried and hit its target situation."""
    speedup: float = 1
    """The factor by which the system's timeouts were divided."""
    fast_misses: list[ViolationRecord] = []
    """The waits that missed only the deadline for the shortened timeouts, longest first. They are not violations."""
    cluster_under_test: str = ""
    """The name of the cluster that the verdict is about."""
    failovers: int | None = None
    """The number of failovers that were checked against a deadline. None in the results of earlier versions."""
    kept_unsynced: dict[str, str] = {}
    """Maps each file whose unsynced data may have survived a simulated power cut to the reason."""
    snapshots: int = 0
    """How many times a server installed a snapshot from its leader."""
    low_thresholds: dict[str, int] = {}
    """The system's thresholds that the run lowered, with their values."""
    policy_options: list[str] = []
    """The `--fail-on` and `--accept` options that this verdict needs, if they differ from those of the run."""
    writes: list[WriteCounts] = []
    """The totals of the ledger of writes, for each writer that had a write acknowledged."""
    tested_codes: list[str] = []
    """The codes of the warnings that the run would have noticed (`checker.conclusions.fail_on`)."""
    stopped_early: EarlyStop | None = None
    """When and why the run stopped injecting faults, if it skipped some."""
    subjects: list[str] = []
    """The programs that the verdict is about, if the cluster is only their environment."""
    limits: list[LimitResult] = []
    """How the `subjects` did against each of their limits."""
    environment: str = ""
    """In a run with `subjects`, one line about the cluster."""
    plugins: tuple[str, ...] = ()
    """The plug-ins that the run used. `results.json` omits them, so they are read from the history next to it."""
    parts: Parts = NO_PARTS
    """The plug-ins' own data (`checker.checks.VerdictPart`)."""

    @property
    def plugin_parts(self) -> list[VerdictPart]:
        """The entries of `parts`, with their type."""
        return [part for part in self.parts if isinstance(part, VerdictPart)]

    @property
    def outcome(self) -> Outcome:
        """The verdict in one word: "passed", "warnings" (passed with warnings), "failed" or "inconclusive"."""
        if self.valid is True:
            return "warnings" if self.warnings else "passed"
        return "failed" if self.valid is False else "inconclusive"

    @property
    def election(self) -> ElectionKind:
        """How the run's leader was chosen, as inferred from which guarantees have results."""
        return catalog.election_of(result.name for result in self.results)

    @property
    def leader_title(self) -> str:
        """What to call the leader that the run tested, such as "primary"."""
        return self.election.leader_title.format(leader=self.words.leader)

    @property
    def reasons(self) -> list[str]:
        """The messages of `inconclusive`."""
        return [reason.message for reason in self.inconclusive]

    @property
    def lacks_only_faults(self) -> bool:
        """Whether the only reason for being inconclusive is that no fault took effect."""
        return [reason.code for reason in self.inconclusive if reason.code != fail_on.UNTESTED] == ["no-fault"]

    @property
    def valid_in_campaign(self) -> Valid:
        """The verdict that the run contributes to a campaign or a sweep.

        A run that is inconclusive only because it had no failover, no membership change or no fault of some type counts
        as passed, because another run may have had one. So does a run that checked a failover, and then ran out of time
        for more faults. The same goes for an untested code in `--fail-on`, which the caller has to look for in
        `tested_codes`.
        """
        tolerated = {insufficient_testing.NO_CHANGE.code, insufficient_testing.FAULT_UNTESTED, fail_on.UNTESTED}
        if self.failovers:
            tolerated.add(OUT_OF_TIME)
        else:
            tolerated |= {*failovers.CODES, *self.election.mild_reasons}
        is_tolerated = all(reason.code in tolerated for reason in self.inconclusive)
        if self.valid == "unknown" and self.inconclusive and is_tolerated:
            return True
        return self.valid

    @property
    def account_s(self) -> dict[str, float]:
        """The time breakdown: the seconds spent in each state, summed over all groups.

        See `checker.analysis.run_stats`.
        """
        return next((dict(result.stats["account_s"]) for result in self.results if "account_s" in result.stats), {})

    @property
    def longest(self) -> LongestTimes:
        """The longest times without a leader and without an acknowledged write, and the startup time."""
        return LongestTimes.of(self.results)

    @property
    def gaps(self) -> list[GapRecord]:
        """The sums for the notable gaps of all guarantees, worst first."""
        return worst_gaps(gap for result in self.results for gap in result.gaps)

    @property
    def worst_gap_text(self) -> str:
        """The sum for the worst gap (`GapRecord.badness`), or "" if there is none.

        Also "" if the gap belongs to the worst finding, whose explanation has the sum, or if the run failed for
        another reason and met every deadline. A run with `subjects` has its `limits` instead.
        """
        if self.subjects:
            return ""
        for gap in self.gaps[:1]:
            is_explained = any(finding.gap == gap for finding in self.findings[:1])
            if not is_explained and (self.valid is not False or gap.outcome != "met"):
                return self.describe_gap(gap)
        return ""

    def describe_gap(self, gap: GapRecord) -> str:
        """Returns when and where a gap began, and its sum."""
        where = "" if gap.group is None else f" in {self.group_name(gap.group)}"
        return f"At {seconds(gap.since):.1f} s{where}: {gap.describe()}"

    @property
    def without_leader(self) -> tuple[int, int] | None:
        """When the longest time without a leader began and ended, in ns; None if there never was a leader."""
        return self._span("leaderless_from_s", "longest_leaderless_s")

    @property
    def without_write(self) -> tuple[int, int] | None:
        """When the longest time without an acknowledged write began and ended, in ns; None if no client wrote."""
        return self._span("without_write_from_s", "longest_without_write_s")

    def _span(self, start: str, length: str) -> tuple[int, int] | None:
        """Returns (since, until) in ns from the statistics with the keys `start` and `length`, or None if absent."""
        stats = next((result.stats for result in self.results if start in result.stats), None)
        if stats is None:
            return None
        since = round(stats[start] * 1e9)
        return since, since + round(stats[length] * 1e9)

    @property
    def violations(self) -> list[ViolationRecord]:
        """All listed findings that fail the run, sorted by time."""
        violations = [violation for result in self.results for violation in result.violations]
        return sorted(violations, key=lambda violation: violation.time)

    @property
    def warnings(self) -> list[ViolationRecord]:
        """The findings that are harmful but do not fail the run, worst first (`checker.model.levels`)."""
        return by_badness(warning for result in self.results for warning in result.warnings)

    @property
    def findings(self) -> list[ViolationRecord]:
        """The violations and then the warnings, each worst first. Reports number them in this order, starting at 1."""
        return [*self.worst_first, *self.warnings]

    @property
    def main_finding(self) -> ViolationRecord | None:
        """The finding to explain first: the worst one, unless it is only a warning about the environment."""
        for finding in self.findings:
            if finding.level == "failure" or not finding.is_environment:
                return finding
        return None

    @property
    def headline_impact(self) -> list[ImpactSentence]:
        """The sentences that the headline consists of. Empty if it is not about a finding."""
        if self.valid is True:
            return [warning for warning in self.warning_impact if not warning.is_environment][:1]
        return headline_failures(self.impact) if self.subjects else self.impact[:1]

    @property
    def noted(self) -> list[ViolationRecord]:
        """The findings that are only listed, by time: accepted ones, statistics and unproven warnings.

        The statistics of `evidence` are left out. They only show that a system does not log all of its votes.
        """
        noted = [finding for result in self.results for finding in result.noted]
        shown = [finding for finding in noted if (finding.guarantee, finding.level) != ("evidence", "statistic")]
        return sorted(shown, key=lambda finding: finding.time)

    @property
    def settings(self) -> list[SettingResult]:
        """Whether each failover setting that is on worked, did not work or was not tested. Only a primary has any."""
        return [setting for result in self.results for setting in result.settings]

    @property
    def dns_outages(self) -> list[ViolationRecord]:
        """The outages during DNS faults, worst first. They are not violations."""
        return dns_outages.listed(self.results)

    @property
    def dns_text(self) -> str:
        """Sentences about the DNS faults during the worst violation and about `dns_outages`, or ""."""
        causes = next((dns.describe(violation.faults) for violation in self.worst_first), "")
        during_violation = f"At the same time, {causes}." if causes else ""
        return " ".join(filter(None, [during_violation, dns_outages.describe(self.dns_outages)]))

    @property
    def unconfirmed(self) -> list[ViolationRecord]:
        """The findings of a run with shortened timeouts that count only if reproduced with normal timeouts."""
        return [violation for result in self.results for violation in result.unconfirmed]

    @property
    def caveats(self) -> str:
        """Sentences on an early stop, DNS, untested guarantees, speedup and snapshots, for a page without `details`."""
        speed = shortened_timeouts.describe(self.speedup, self.results, self.fast_misses)
        dns_text, untested = self.dns_text, summary.describe_untested(self.results)
        snapshots = summary.describe_snapshots(self.snapshots, self.low_thresholds)
        of_plugins = (part.caveat() for part in self.plugin_parts)
        return " ".join(filter(None, [self.early_stop_text, dns_text, untested, speed, snapshots, *of_plugins]))

    @property
    def early_stop_text(self) -> str:
        """For a failed run that stopped injecting faults early, a sentence that says when and why. Otherwise ""."""
        if self.stopped_early is None or self.valid is not False:
            return ""
        return f"The run {insufficient_testing.describe_early_stop(self.stopped_early)}."

    @property
    def worst_first(self) -> list[ViolationRecord]:
        """The listed findings that fail the run, worst first."""
        return worst_first(self.results)

    @property
    def impact(self) -> list[ImpactSentence]:
        """A short sentence for each type of violation, worst first. Empty unless the run failed."""
        return impact_of(self.worst_first, self.results, self.words)

    @property
    def warning_impact(self) -> list[ImpactSentence]:
        """A short sentence for each type of warning, worst first. A run that did not pass can have them too."""
        return impact_of(self.warnings, self.results, self.words, first_number=len(self.violations) + 1)

    @property
    def accepted_impact(self) -> list[ImpactSentence]:
        """A short sentence for each type of finding that the user accepts, worst first."""
        accepted = (finding for result in self.results for finding in result.accepted)
        return impact_of(accepted, self.results, self.words, first_number=len(self.findings) + 1)

    @property
    def fault_impact_text(self) -> str:
        """`fault_impact` in a few sentences, as the summary has it; empty if there is none."""
        return summary.describe_fault_impact(self.fault_impact, self.results, self.words)

    @property
    def unharmed(self) -> str:
        """For a failed run, sentences about what did not go wrong, such as that no write was lost. Otherwise ""."""
        results = {result.name: result for result in self.results}
        return summary.describe_unharmed(self.valid, results, self.words)

    @property
    def missed_scenarios(self) -> list[str]:
        """The names of the scenarios that were possible, but did not run or missed their target."""
        return [name for name, reach in self.scenarios.items() if not (reach.reached or reach.impossible)]

    @property
    def violated(self) -> list[str]:
        """The names of the guarantees that fail the run."""
        return [result.name for result in self.results if result.valid is False]

    def writes_of(self, finding: ViolationRecord) -> WriteCounts | None:
        """Returns the ledger's totals for the writer that a finding is about, or None if there are none."""
        same = (counts for counts in self.writes if counts.guarantee == finding.guarantee)
        return next((counts for counts in same if finding.service in ("", counts.writer)), None)

    def group_name(self, group: str) -> str:
        """Returns the name of a group for use in a sentence, such as "stream orders"."""
        return (self.groups[group].label if group in self.groups else "") or f"{self.words.group} {group}"

    def brief_parts(self) -> dict[str, Any]:
        """Returns the plug-ins' keys for the short result that `onethrone run --json` prints."""
        brief = (msgspec.to_builtins(part) for part in self.plugin_parts if part.in_short_result)
        keys = {key: value for plain in brief for key, value in plain.items()}
        if self.subjects:
            keys |= {"limits": msgspec.to_builtins(self.limits), "environment": self.environment}
        return keys

    def _plain_fields(self) -> dict[str, Any]:
        """Returns the fields as plain data, with the keys of each part at the position that it asks for."""
        own = msgspec.to_builtins(msgspec.structs.replace(self, plugins=(), parts=NO_PARTS))
        # Iterate over all declared keys, because a part may follow a key that is omitted from `own`.
        keys, fields = self.__struct_encode_fields__, {}
        for key in keys:
            if key in own:
                fields[key] = own[key]
            for part in self.plugin_parts:
                if key == (part.follows if part.follows in keys else "parts"):
                    fields.update(msgspec.to_builtins(part))
        return fields

    def to_dict(self) -> dict[str, Any]:
        """Returns the object that `results.json` holds."""
        fields = self._plain_fields()
        results = zip(fields.pop("results"), self.results, strict=True)
        by_name = {plain.pop("name"): plain | {"reasons": result.reasons} for plain, result in results}
        for plain in by_name.values():
            # The file has these two at its top level.
            del plain["fault_impact"], plain["settings"]
            for name in ("description", "warnings", "noted", "needs_proof", "unconfirmed", "dns_outages", "gaps"):
                if not plain[name]:
                    del plain[name]
        impact = [impact.to_dict() for impact in self.impact]
        fields["outcome"] = self.outcome
        fields["warnings"] = [warning.to_dict() for warning in self.warning_impact]
        if self.settings:
            fields["settings"] = msgspec.to_builtins(self.settings)
        fields["longest"] = msgspec.to_builtins(self.longest)
        return fields | ({"impact": impact} if impact else {}) | {"reasons": self.reasons, "results": by_name}

    def to_json(self) -> str:
        """Returns the text of `results.json`."""
        return msgspec.json.format(msgspec.json.encode(self.to_dict()), indent=2).decode() + "\n"


def check(
    path: str | Path,
    on_progress: Callable[[float], None] | None = None,
    guarantees: custom.CustomGuarantees | None = None,
    policy: WarningPolicy | None = None,
) -> Verdict:
    """Reads a history, checks all guarantees against it, and returns the verdict.

    Args:
        path: A history file, or a run's folder.
        on_progress: Called many times a second with the fraction of the history that has been read, from 0 to 1.
        guarantees: The custom guarantees. If the history lists one that is missing here, it is inconclusive.
        policy: The warnings to fail on and to accept. Default: the policy that the history records.

    Returns:
        The verdict. A violation is reported in it, and is not raised as an exception.

    Raises:
        HistoryError: The history cannot be read or is malformed. The error gives the file and the line.
    """
    history = read(path)
    history.on_progress = on_progress
    try:
        with contextlib.nullcontext() if guarantees else gc_paused():  # User code may create cycles.
            return _check_history(history, guarantees, policy)
    except InvalidValue as error:
        # The table knows ops only by their index, but the user needs a line of the file.
        line = None if error.index is None else history.line_of(error.index)
        raise HistoryError(history.path, line, str(error)) from None


def _check_history(
    history: History, guarantees: custom.CustomGuarantees | None, policy: WarningPolicy | None
) -> Verdict:
    """Does the work of `check`. The table is garbage once this returns, so the next collection frees it."""
    table = load(history)
    saved_policy = table.run.warning_policy
    if policy is not None:
        for own in (table, *table.groups.values()):  # each group has its own copy of the `run` op
            own.run.warning_policy = policy
    verdict = check_table(table, history.path, History(history.path), guarantees)
    verdict.notes[:0] = history.notes
    verdict.policy_options = table.run.warning_policy.options_replacing(saved_policy)
    return verdict


@contextlib.contextmanager
def gc_paused() -> Iterator[None]:
    """Disables the garbage collector inside the block. A table only grows, so collecting would just waste time."""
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
    """Checks all guarantees against a table of facts, and returns the verdict.

    Args:
        table: The run's table, from `checker.loading.load`.
        path: The path of the history, which is only recorded in the verdict.
        ops: The ops of that history, for the custom guarantees to read.
        guarantees: The custom guarantees.
    """
    run = table.run
    declared = catalog.guarantees_of(run.election, run.plugins).values()
    results, by_group = check_guarantees(table, declared)
    reasons = list(insufficient_testing.reasons(table, results))
    results |= custom.check_guarantees(guarantees or {}, ops, table)
    checked = [result for result in results.values() if result.affects_verdict]
    reasons += _reasons_of(checked)
    if any(reason.code == "slow-boot" for reason in reasons):  # a server that hangs cannot answer the final read either
        reasons.sort(key=lambda reason: reason.code == "no-final-read")
    # A server that died is often the cause of the other reasons, so the summary begins with it, unless we killed it.
    reasons.sort(key=lambda reason: (reason.code not in _ROOT_CAUSES, reason.guarantee != "no-crash"))
    valid = combine(result.valid for result in checked)
    # Each of these may build and check a second table, so only a run that is about to pass pays for them.
    if valid is True and not reasons:
        reasons = _hidden_by_unverified_faults(table) or _hidden_by_imprecise_times(table)
        reasons += insufficient_testing.untested_fault_types(table)
    # Advice on how to get a failover would mislead if the run has any other problem.
    is_otherwise_fine = valid is True and reasons in ([], [insufficient_testing.NOTHING_CHECKED])
    if run.default_faults and not failovers.count(run, results) and is_otherwise_fine:
        reasons.insert(0, failovers.why_no_failover(run))
    accounts = (account for guarantee in declared for account in guarantee.accounts(table))
    writes = [account.counts for account in accounts if account.counts.acknowledged]
    untested = fail_on.why_untested(table, results, writes)
    reasons += fail_on.reasons(run.warning_policy, untested)
    reaches, untestable = scenarios.measure_reach(table), Untestable.of(run, results.values(), table.end)
    verdict = Verdict(
        # A reason can only take away a pass. A proven violation stands, however little else was tested.
        valid="unknown" if valid is True and reasons else valid,
        summary="",
        inconclusive=reasons,
        results=list(results.values()),
        notes=[],
        run=_about_run(table, path),
        counts=_counts(table),
        groups=group_results.group_verdicts(by_group, _labels(table)),
        words=run.words,
        fault_impact=fault_impact.listed(table, results.values()),
        untestable=msgspec.structs.replace(untestable, scenarios=scenarios.unreached(reaches)),
        scenarios=reaches,
        speedup=run.speedup,
        fast_misses=_fast_misses(table, results),
        cluster_under_test=run.cluster_under_test,
        failovers=failovers.count(run, results),
        kept_unsynced=summary.kept_unsynced(table),
        snapshots=len(table.ops("snapshot")),
        low_thresholds=run.low_thresholds,
        writes=writes,
        tested_codes=[name for name, why in untested.items() if why is None],
        stopped_early=table.end.stopped_early if table.end else None,
        subjects=subjects_of(run),
        plugins=tuple(run.plugins),
        parts=Parts(*filter(None, (checks.part(table) for checks in checks_of(run.plugins)))),
    )
    verdict.limits = [limit for part in verdict.plugin_parts for limit in part.limits(run, verdict.results, reasons)]
    # The sentences come last, because they quote properties of the verdict.
    _add_sentences(verdict, table, results)
    return verdict


def check_guarantees(
    table: Table, guarantees: Iterable[Guarantee]
) -> tuple[dict[str, Result], dict[str | None, dict[str, Result]]]:
    """Checks these guarantees, and returns (merged results by name, results by group and name)."""
    guarantees = [one for one in guarantees if one.applies_to(table.run) and one.applies_to_history(table)]
    by_group: dict[str | None, dict[str, Result]] = {group: {} for group in [None, *table.groups]}
    for guarantee in guarantees:
        if guarantee.per_group:
            for group_table in table.groups.values():
                by_group[group_table.group][guarantee.name] = _check(guarantee, group_table)
        else:
            by_group[table.group][guarantee.name] = _check(guarantee, table)
    return group_results.merge_all([guarantee.name for guarantee in guarantees], by_group, _labels(table)), by_group


def _check(guarantee: Guarantee, table: Table) -> Result:
    """Checks one guarantee against one table, or returns an unchecked result if it does not apply to the run."""
    run = table.run
    means_nothing = guarantee.category == "liveness" and guarantee.name in run.unchecked and not run.standing_leader
    if run.replication and guarantee.needs_election and guarantee.name in run.unchecked:
        return not_reported(guarantee.name, "not applicable, because a primary and its replicas do not vote")
    if means_nothing or (guarantee.needs_faults and not run.faults_known):
        return Result(guarantee.name, True, checked=False)
    result = guarantee.check(table)
    if subjects_of(run):
        environment.set_aside(result, guarantee, run)
    return result


def _labels(table: Table) -> dict[str, str]:
    """Maps each group that has a readable label, such as "stream orders", to that label."""
    return {op.value.group: op.value.label for op in table.ops("label")}


def _fast_misses(table: Table, results: dict[str, Result]) -> list[ViolationRecord]:
    """Returns the waits that missed only the shortened deadlines, by checking liveness again if necessary."""
    if not shortened_timeouts.may_have_missed(results.values(), table.run):
        return []
    # Only the deadlines change, so the safety guarantees need no second check.
    liveness = [catalog.guarantees(table.run.plugins)[name] for name in results if catalog.is_liveness(name)]
    by_fast_deadlines, _ = check_guarantees(tabulate(table.record, table.run.at_fast_deadlines()), liveness)
    return shortened_timeouts.misses(by_fast_deadlines.values(), results.values())


def _unverified_faults(table: Table) -> dict[str, str]:
    """Maps the ID of each fault that may have had an effect, but that no host ever confirmed, to its type."""
    return {
        fault.name: fault.f for fault in table.faults if not fault.started and (fault.effects or fault.pending("fail"))
    }


def _hidden_by_unverified_faults(table: Table) -> list[Reason]:
    """Returns a reason if a run that seems to pass would fail without the faults that no host ever confirmed."""
    unverified = _unverified_faults(table)
    if not unverified:
        return []
    without = tabulate(table.record, table.run, ignored_faults=unverified)
    results, _ = check_guarantees(without, catalog.guarantees_of(table.run.election, table.run.plugins).values())
    names = ", ".join(f"{fault_type} {name}" for name, fault_type in unverified.items())
    return _possible_violation(results, f"an unverified fault may have been active ({names})")


def _hidden_by_imprecise_times(table: Table) -> list[Reason]:
    """Returns a reason if a run that seems to pass does so only thanks to a late `ok` or a clock error."""
    guarantees = exact_times.guarantees_to_repeat(table.run)
    if not guarantees:
        return []
    exact = tabulate(exact_times.rewrite(table.record), table.run, ignored_faults=_unverified_faults(table))
    results, _ = check_guarantees(exact, guarantees)
    cause = "the time that the hosts took to confirm a fault, or the error of their clocks, may explain it"
    # A second uncertainty, such as a CPU stall, may leave the finding unproven even with exact times.
    unproven = _reasons_of([result for result in results.values() if result.affects_verdict])
    return _possible_violation(results, cause) or [reason for reason in unproven if reason.time is not None]


def _possible_violation(results: dict[str, Result], cause: str) -> list[Reason]:
    """Returns a reason that quotes the worst violation, if any, in the results of a history without an uncertainty."""
    why = f"a possible violation was not counted, because {cause}"
    return [
        Reason("uncertain", f"{why}. Observed: {one.message}", tuple(one.servers), one.guarantee, time=one.time)
        for one in worst_first(list(results.values()))[:1]
    ]


def _reasons_of(results: list[Result]) -> list[Reason]:
    """Returns the inconclusive reasons of the results that did not pass, each labeled with its guarantee."""
    return [
        msgspec.structs.replace(reason, message=f"{result.name}: {reason.message}", guarantee=result.name)
        for result in results
        if result.valid is not True
        for reason in result.inconclusive
    ]


def _about_run(table: Table, path: Path) -> dict[str, Any]:
    """Returns the run's metadata for `Verdict.run`, such as its name, seed and length."""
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
    """Counts the faults, unparsed ops and membership changes, for `Verdict.counts`."""
    counts = {
        "faults": dict(Counter(fault.f for fault in table.faults if fault.value.step == "start")),
        "faults_verified": dict(Counter(fault.f for fault in insufficient_testing.effective_faults(table))),
        "unknown_f": dict(
            Counter(op.f for op in table.record.remarks if note_text(op) is None)
            + Counter(clients.unknown_names(table))
        ),
    }
    changes = members.changes(table).counts()
    return counts | {"changes": changes} if changes else counts


def _add_sentences(verdict: Verdict, table: Table, results: dict[str, Result]) -> None:
    """Fills in the verdict's summary, headline, details, notes and logged errors.

    In a cluster that mixes systems, it also adds the servers' systems to each violation's message.
    """
    errors = LoggedErrorCounter()
    for op in table.record.remarks:
        if op.f == "complaint":
            errors.add(op)
    for violation in verdict.findings:
        violation.message = summary.name_systems(violation, verdict.run.get("systems", {}))
    if verdict.subjects:
        impact, leaderless_s = [*verdict.impact, *verdict.warning_impact], verdict.longest.leaderless_s
        verdict.environment = environment.describe(impact, verdict.results, leaderless_s, verdict.leader_title)
        head = summary.summarize_subjects(
            verdict.valid, results, verdict.inconclusive, table, verdict.plugin_parts, verdict.limits
        )
        head = head._replace(text=f"{head.text} Cluster: {verdict.environment}.")
    else:
        head = summary.summarize(
            verdict.valid, results, verdict.untestable, verdict.inconclusive, table, verdict.plugin_parts
        )
    verdict.summary, verdict.headline, verdict.details = summary.append_sentences(
        head,
        verdict.early_stop_text,
        shortened_timeouts.describe(verdict.speedup, verdict.results, verdict.fast_misses),
        summary.describe_snapshots(verdict.snapshots, verdict.low_thresholds),
        verdict.fault_impact_text,
        errors.summary(),
        summary.describe_changes(verdict.counts.get("changes", {})),
        services.describe(table.end),
        *(part.caveat() for part in verdict.plugin_parts),
        scenarios.describe_briefly(verdict.scenarios),
    )
    verdict.notes, verdict.reported_errors = summary.notes(table, verdict.counts["unknown_f"]), errors.errors
