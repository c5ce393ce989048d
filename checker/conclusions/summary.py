"""Turns a verdict into sentences: the summary that people read first, and notes on anything unusual."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.checker import catalog
from onethrone.checker.analysis import failovers, tcp_backoff
from onethrone.checker.checks import VerdictPart
from onethrone.checker.conclusions.insufficient_testing import FAULTS_UNKNOWN, effective_faults
from onethrone.checker.facts import cpu
from onethrone.checker.facts.table import Table
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.interface import Guarantee
from onethrone.checker.model.ledger import CLUSTER
from onethrone.checker.model.results import (
    LimitResult,
    Reason,
    Result,
    Valid,
    ViolationRecord,
    format_duration,
    seconds,
)
from onethrone.checker.model.schema import UNSORTED_REPORTS, End, RunOp
from onethrone.checker.model.units import Seconds
from onethrone.checker.model.wording import GuaranteeSummary, describe_cluster
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.checker.violations import dns_outages
from onethrone.checker.violations.impact import (
    ImpactSentence,
    attribute,
    describe_causes,
    headline_failures,
    impact_of,
    worst_first,
)

HEADLINE_WORDS_MAX = 16
"""Maximum number of words in a headline that has more than one sentence."""
MEASURED = ("durability", "unique-leader")
"""The guarantees that a run with `replication` measures even if they are not enforced."""
_LEADER_TIMES = ("longest_leaderless_s", "longest_boot_s")


class LongestTimes(msgspec.Struct, frozen=True):
    """The key durations that every output shows, in seconds, for one run or for many. None means not measured."""

    leaderless_s: Seconds | None = None
    """The longest time without a leader between the first leader and the final shutdown, whatever the cause."""
    wait_s: Seconds | None = None
    """The longest wait that counted against the failover deadline. It is not an outage, so it is not displayed."""
    without_write_s: Seconds | None = None
    """The longest time, in the same span, in which clients tried to write and no write was acknowledged."""
    boot_s: Seconds | None = None
    """The time from the first start until the first leader."""
    routed_wait_s: Seconds | None = msgspec.field(default=None, name="application_wait_s")
    """The longest time in which Onethrone's own client could not write through the proxy or the Sentinels."""

    @classmethod
    def of(cls, results: Collection[Result]) -> LongestTimes:
        """Reads the times from the results of the guarantee on failovers, and of `durability`."""
        checked = {result.name: result.stats for result in results if result.checked}
        measured = {result.name: result.stats for result in results}
        liveness = next((stats for stats in measured.values() if not stats.keys().isdisjoint(_LEADER_TIMES)), {})
        return cls(
            liveness.get("longest_leaderless_s"),
            checked.get("convergence", {}).get("longest_without_leader_s"),
            measured.get("durability", {}).get("longest_without_write_s"),
            liveness.get("longest_boot_s"),
            measured.get("durability", {}).get("application_wait_s"),
        )

    def __or__(self, other: LongestTimes) -> LongestTimes:
        """Returns the maximum of each time."""
        return LongestTimes(*map(_longer, msgspec.structs.astuple(self), msgspec.structs.astuple(other), strict=True))

    @property
    def sentence(self) -> str:
        """The times as short sentences; empty if nothing was measured."""
        times_s = {
            "Longest time without a leader": self.leaderless_s,
            "Longest time without an acknowledged write": self.without_write_s,
            "Longest write outage through the proxy or Sentinels": self.routed_wait_s,
            "Time from startup to the first leader": self.boot_s,
        }
        return " ".join(f"{name}: {format_duration(time_s)}." for name, time_s in times_s.items() if time_s is not None)


def _longer(one_s: float | None, other_s: float | None) -> float | None:
    """Returns the longer of two durations, ignoring None. Returns None if both are None."""
    return max((time_s for time_s in (one_s, other_s) if time_s is not None), default=None)


class Untestable(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fault types, guarantees and scenarios that a run cannot test, each mapped to the reason."""

    faults: dict[str, str] = {}
    guarantees: dict[str, str] = {}
    scenarios: dict[str, str] = {}
    """The scenarios that never hit their target situation in a finished run."""

    @classmethod
    def of(cls, run: RunOp, results: Collection[Result] = (), end: End | None = None) -> Untestable:
        """Collects the fault types and guarantees that a run cannot test.

        They come from the `run` and `end` ops, and from the `results` for which the system reported no data.
        """
        if not run.faults_known:  # logs test nothing, and their verdict says so
            return cls()
        why = run.why if isinstance(run.why, dict) else {}
        unreported = {r.name: r.reasons[0] for r in results if not r.checked and r.reasons and not r.stats}
        guarantees = {
            name: str(why.get(name) or f"not enforced for {run.system or 'this system'}")
            for name, guarantee in catalog.guarantees_of(run.election, run.plugins).items()
            if name in run.unchecked or (guarantee.opt_in and name not in run.enforced_opt_ins)
            if guarantee.applies_to(run)
        }
        guarantees |= {name: reason for name, reason in unreported.items() if name not in guarantees}
        declared = catalog.guarantees(run.plugins)
        omitted = [name for name, guarantee in declared.items() if guarantee.always_measured]
        if run.replication:
            omitted += [name for name, guarantee in declared.items() if guarantee.needs_election]
            if run.client_timeout_s and not run.workload:
                omitted += MEASURED
        guarantees = {name: reason for name, reason in guarantees.items() if name not in omitted}
        return cls(run.impossible_faults | (end.impossible_faults if end else {}), guarantees)

    @property
    def declarable(self) -> dict[str, str]:
        """The untested guarantees that the user could make testable, by declaring them or adding a log pattern."""
        internal = [one.name for one in map(catalog.find, self.guarantees) if one and "internals" in one.needs]
        return {name: why for name, why in self.guarantees.items() if name not in internal}

    @property
    def _by_noun(self) -> dict[str, dict[str, str]]:
        """The three mappings of names to reasons, keyed by the noun that messages use for them."""
        return {"fault": self.faults, "guarantee": self.declarable, "scenario": self.scenarios}

    @property
    def sentence(self) -> str:
        """One sentence that names the unsupported faults and guarantees, or "" if there are none.

        >>> Untestable({"delay": "no netem"}, {"votes": "not logged", "stored": "not logged"}).sentence
        'Not supported here: the delay fault; the votes and stored guarantees.'
        """
        lists = "; ".join(filter(None, (_named("fault", self.faults), _named("guarantee", self.declarable))))
        return f"Not supported here: {lists}." if lists else ""

    @property
    def reasons(self) -> list[str]:
        """A line for each reason, such as "the delay and reorder faults: WHY"."""
        lines = []
        for noun, reasons in self._by_noun.items():
            for why in dict.fromkeys(reasons.values()):
                names = [name for name in reasons if reasons[name] == why]
                # Each reason was written for a single guarantee.
                text = re.sub(r"\b(check|claim|enable|guarantee) it\b", r"\1 them", why) if len(names) > 1 else why
                lines.append(f"{_named(noun, names)}: {text}")
        return lines


def _named(noun: str, names: Collection[str]) -> str:
    """Returns a phrase such as "the delay and reorder faults", or "" if there are no names."""
    if not names:
        return ""
    return f"the {join_with_and(list(names))} {noun}{'s' if len(names) > 1 else ''}"


def stat_labels(guarantee: str, plugins: Collection[str] = ()) -> Mapping[str, str]:
    """Returns a guarantee's display labels for its statistics, or {} if the guarantee is not built in."""
    declared = catalog.guarantees(plugins).get(guarantee) or catalog.find(guarantee)
    return declared.stat_labels if declared else {}


def label(guarantee: str, key: str, plugins: Collection[str] = ()) -> str:
    """Returns the display label, without a unit, for one key of a guarantee's `Result.stats`."""
    return stat_labels(guarantee, plugins).get(key, key.removesuffix("_s").replace("_", " "))


class Summary(NamedTuple):
    """A verdict as one line of `text`, and split into `headline` and `details` for a web page."""

    text: str
    headline: str
    details: str
    """The text after the headline, without what pages show separately: violations, times and untestable items."""


def summarize(
    valid: Valid,
    results: Mapping[str, Result],
    untestable: Untestable,
    reasons: Sequence[Reason],
    table: Table,
    parts: Sequence[VerdictPart] = (),
) -> Summary:
    """Returns the headline, details and full text that describe a verdict.

    Args:
        valid: The verdict.
        results: The result of every guarantee, by name.
        untestable: The faults and guarantees that the run could not test.
        reasons: Why the run is inconclusive. Must not be empty for an inconclusive run.
        table: The run's table of facts.
        parts: The plug-ins' parts of the verdict.
    """
    run, words, listed = table.run, table.run.words, list(results.values())
    summaries = _summaries(valid, results, words)
    warnings = impact_of((warning for result in listed for warning in result.warnings), listed, words)
    if valid is True:
        head = _summarize_passed(table, results, _describe_held(summaries), warnings, parts)
    else:
        if valid is False:
            head = _summarize_failed(listed, words)
        else:
            head = _one_part(_describe_inconclusive(reasons, results, words))
        system = f"System under test: {run.cluster_under_test}." if run.faults_known else ""
        head = _extend_text(head, _describe_warnings("Warnings", warnings), system)
    head = _extend_text(head, *(part.describe(run.cluster_under_test) for part in parts))
    accepted = impact_of((warning for result in listed for warning in result.accepted), listed, words)
    longest = LongestTimes.of(listed).sentence
    remarks = [guarantee.remark(summary) for guarantee, summary in summaries]
    # If the contenders are not the servers, the remarks say how well their leadership could be observed at all.
    rest = [*remarks, longest] if run.election_model.outside_contenders else [longest, *remarks]
    rest += [
        _describe_warnings("Accepted", accepted),
        _describe_custom_guarantees(results),
        _describe_ineffective_faults(table),
        _describe_kept(kept_unsynced(table)),
        describe_untested(listed),
        untestable.sentence,
    ]
    if names := dns_outages.listed(listed):
        head = _with_dns_outages(head, valid, names)
    details = append_sentences(head, *(one for one in rest if one not in (longest, untestable.sentence))).details
    return append_sentences(head, *rest)._replace(details=details)


def summarize_subjects(
    valid: Valid,
    results: Mapping[str, Result],
    reasons: Sequence[Reason],
    table: Table,
    parts: Sequence[VerdictPart],
    limits: Sequence[LimitResult],
) -> Summary:
    """Like `summarize`, for a run in which the cluster is only the environment. It leaves the cluster out."""
    run, listed = table.run, list(results.values())
    failures = [attribute(impact) for impact in impact_of(worst_first(listed), listed, run.words)]
    warnings = impact_of((warning for result in listed for warning in result.warnings), listed, run.words)
    accepted = impact_of((warning for result in listed for warning in result.accepted), listed, run.words)
    own, named = [warning for warning in warnings if not warning.is_environment], headline_failures(failures)
    passed = passed_headline(run.cluster_under_test, failovers.count(run, results), listed, parts)
    if failures:
        headline = f"FAILED: {'; '.join(failure.clause for failure in named)}"
    elif valid == "unknown":
        headline = _describe_inconclusive(reasons, results, run.words).removesuffix(".")
    elif warnings:
        named, own = own[:1], own[1:]
        clauses = [named[0].clause if named else "only the cluster has warnings"]
        # Subjects that only suffered from the cluster should first be told how well they did themselves.
        if all(one.is_environment or one.causes == [CLUSTER] for result in listed for one in result.warnings):
            clauses.insert(0, passed.removeprefix("PASSED: "))
        headline = f"PASSED WITH WARNINGS: {'; '.join(clauses)}"
    else:
        headline = passed
    head = _extend_text(
        Summary(f"{headline}.", headline, ""),
        # After several failures, it would be unclear which of them the details are about.
        named[0].text.removeprefix(named[0].brief).strip() if len(named) == 1 else "",
        *(failure.brief for failure in failures if failure not in named),
        *dict.fromkeys(f"{impact.advice}." for impact in named if impact.advice),
        _describe_warnings("Warnings", own),
        _describe_warnings("Accepted", [warning for warning in accepted if not warning.is_environment]),
        *(
            f"Limits of {subject}: {', '.join(limit.describe() for limit in limits if limit.subject == subject)}."
            for subject in dict.fromkeys(limit.subject for limit in limits)
        ),
        *(part.describe(run.cluster_under_test) for part in parts),
    )
    return append_sentences(head, _describe_custom_guarantees(results), _describe_ineffective_faults(table))


def _describe_warnings(label: str, warnings: Sequence[ImpactSentence]) -> str:
    """Returns the label and a sentence for each type of warning, with its code, or "" if there are none."""
    sentences = [f"{warning.brief.removesuffix('.')} [{warning.code}]." for warning in warnings]
    return f"{label}: {' '.join(sentences)}" if sentences else ""


def describe_untested(results: Collection[Result]) -> str:
    """Returns a sentence that lists the guarantees that the run never exercised, or "" if there are none."""
    untested = ", ".join(result.name for result in results if result.status == "not tested")
    return f"Not tested: {untested}." if untested else ""


def _describe_ineffective_faults(table: Table) -> str:
    """Returns a sentence about the verified faults that had no effect, or "" if there are none."""
    idle = [fault.f for fault in table.faults if fault.started and fault.had_no_effect]
    if not idle:
        return ""
    return f"{plural(len(idle), 'fault')} had no effect and did not count: {', '.join(sorted(set(idle)))}."


def kept_unsynced(table: Table) -> dict[str, str]:
    """Maps each file whose unsynced data may have survived a simulated power cut to the reason."""
    kept = {}
    for fault in table.faults:
        if not fault.started:
            continue
        for host, evidence in fault.started.value.evidence.items():
            if isinstance(evidence, dict) and "unmodeled" in evidence:
                kept[f"any file of {host}"] = str(evidence["unmodeled"])
            elif isinstance(evidence, dict) and isinstance(evidence.get("kept"), dict):
                kept |= {name: str(why) for name, why in evidence["kept"].items()}
    return kept


def _describe_kept(kept: Mapping[str, str]) -> str:
    """Returns a warning that the loss of unsynced data was not tested in these files, or "" if there are none."""
    if not kept:
        return ""
    name, why = next(iter(kept.items()))
    more = f" or in {plural(len(kept) - 1, 'other file')}" if len(kept) > 1 else ""
    return (
        f"Loss of unsynced data was not tested in {name} ({why}){more}, "
        "because the data may have survived the simulated power cut."
    )


def _with_dns_outages(head: Summary, valid: Valid, outages: Sequence[ViolationRecord]) -> Summary:
    """Returns the summary with a sentence about the DNS outages. In a passed run, it opens the details."""
    sentence = dns_outages.describe(outages)
    details = f"{sentence} {head.details}".strip() if valid is True else f"{head.details} {sentence}".strip()
    return Summary(f"{head.text} {sentence}", head.headline, details)


def append_sentences(head: Summary, *sentences: str) -> Summary:
    """Returns the summary with more sentences at its end. Empty ones are skipped."""
    text, details = (" ".join(filter(None, [start, *sentences])) for start in (head.text, head.details))
    return Summary(text, head.headline, details)


def _extend_text(head: Summary, *sentences: str) -> Summary:
    """Returns the summary with more sentences in its full text only, because pages show them separately."""
    return head._replace(text=" ".join(filter(None, [head.text, *sentences])))


def _one_part(sentence: str) -> Summary:
    """Returns a summary that consists of a headline only."""
    return Summary(sentence, sentence, "")


def _describe_inconclusive(reasons: Sequence[Reason], results: Mapping[str, Result], words: Vocabulary) -> str:
    """Returns the headline of an inconclusive run, which gives the first reason and counts the others."""
    if reasons[0] == FAULTS_UNKNOWN:
        return _describe_import(results["unique-leader"], words)
    more = f" (and {plural(len(reasons) - 1, 'more reason')})" if len(reasons) > 1 else ""
    return f"INCONCLUSIVE: {reasons[0].message}{more}."


def _describe_import(result: Result, words: Vocabulary) -> str:
    """Returns the INCONCLUSIVE headline for imported logs, given the result of `unique-leader`."""
    epochs = result.stats.get("epochs", 0)
    if not (result.checked and epochs):
        finding = f"Onethrone found no {words.leader} with a verifiable {words.epoch}, so nothing could be checked"
    elif result.valid is True:
        finding = f"Onethrone found no {words.epoch} with two {words.leaders} ({epochs} checked)"
    else:
        finding = f"it is unclear whether each {words.epoch} had only one {words.leader}"
    return f"INCONCLUSIVE: {finding}. Imported logs can never pass, because they do not show which faults were active."


def _summarize_passed(
    table: Table,
    results: Mapping[str, Result],
    held: Sequence[str],
    warnings: Sequence[ImpactSentence],
    parts: Sequence[VerdictPart],
) -> Summary:
    """Returns the summary of a passed run. `held` has a clause for each guarantee that held.

    The headline is about the worst of the `warnings`. Without warnings, it names the cluster and counts its failovers.
    """
    run, fault_types = table.run, [fault.f for fault in effective_faults(table)]
    count = failovers.count(run, results)
    faults = f"{plural(len(fault_types), 'verified fault')} of {plural(len(set(fault_types)), 'type')}"
    details = f"Under {faults}, {join_with_and(held, last_comma=True) or 'no enforced guarantee was violated'}."
    if not warnings:
        headline = passed_headline(run.cluster_under_test, count, results.values(), parts)
        return Summary(f"{headline}. {details}", headline, details)
    details = (
        f"Otherwise, {describe_cluster(run.cluster_under_test)} had no violations{_in_failovers(count)}. {details}"
    )
    worst, *others = warnings
    advice = f"{worst.advice}." if worst.advice else ""
    brief = worst.brief
    if unchecked := unchecked_writes(results.values()):
        brief = f"{brief.removesuffix('.')}{unchecked}."
    first = f"PASSED WITH WARNINGS: {worst.text.replace(worst.brief, brief, 1)}"
    text = [first, advice, _describe_warnings("Other warnings", others), details]
    return Summary(" ".join(filter(None, text)), f"PASSED WITH WARNINGS: {brief}", details)


def passed_headline(
    cluster: str, failover_count: int, results: Collection[Result], parts: Sequence[VerdictPart] = ()
) -> str:
    """Returns the headline of a run that passed without warnings, without a period.

    It is about the cluster, unless one of the plug-ins' `parts` has its own. It names what the user accepted.
    """
    usual = f"PASSED: {describe_cluster(cluster)} had no violations{_in_failovers(failover_count)}"
    usual += unchecked_writes(results)
    headline = next(filter(None, (part.passed_headline(failover_count) for part in parts)), usual)
    if accepted := sorted({finding.code for result in results for finding in result.accepted}):
        headline += f" (apart from the accepted {join_with_and(accepted)})"
    return headline


def unchecked_writes(results: Collection[Result]) -> str:
    """Returns the end of a passed run's headline if no client wrote to the cluster, or else ""."""
    stats = {result.name: result.stats for result in results}
    # Only `availability` has statistics about the writes of a custom workload.
    if stats.get("durability", {}).get("creates") == 0 and not stats.get("availability"):
        return " (writes were not checked)"
    return ""


def _in_failovers(count: int) -> str:
    """Returns the end of a headline: " in 3 failovers", or ", but no failover was tested"."""
    return f" in {plural(count, 'failover')}" if count else ", but no failover was tested"


def describe_changes(counts: Mapping[str, int]) -> str:
    """Returns a sentence that counts the membership changes by outcome, or "" if there were none.

    Without it, a run in which the system refused every change would look like a successful test.

    >>> describe_changes({"decided": 2, "failed": 1, "undecided": 0})
    'Membership changes: 2 took effect, 1 failed.'
    """
    words = {"decided": "took effect", "failed": "failed", "undecided": "still pending"}
    parts = [f"{count} {words[outcome]}" for outcome, count in counts.items() if count or outcome == "decided"]
    return f"Membership changes: {', '.join(parts)}." if parts else ""


def describe_snapshots(installed: int, low_thresholds: Mapping[str, int]) -> str:
    """Describes the thresholds that a run lowered and the snapshots that followers installed, or returns ""."""
    count = f"Followers installed {plural(installed, 'snapshot')}." if installed else ""
    if not low_thresholds:
        return count
    values = ", ".join(f"{name} = {value}" for name, value in low_thresholds.items())
    return f"Lowered thresholds: {values}. {count or 'No follower reported installing a snapshot.'}"


def _describe_held(summaries: Sequence[tuple[Guarantee, GuaranteeSummary]]) -> list[str]:
    """Returns a clause for each guarantee that held: the main safety guarantee, then liveness, then the rest."""
    ordered = [*summaries[:1], *sorted(summaries[1:], key=lambda pair: pair[0].category != "liveness")]
    clauses = (guarantee.held(summary) for guarantee, summary in ordered if summary.result.has_held)
    return [clause for clause in clauses if clause]


def describe_unharmed(valid: Valid, results: Mapping[str, Result], words: Vocabulary) -> str:
    """For a failed run, says what did not go wrong, such as that no write was lost. Otherwise returns ""."""
    summaries = _summaries(valid, results, words) if valid is False else []
    held = [(guarantee, summary) for guarantee, summary in summaries if summary.result.has_held]
    held.sort(key=lambda pair: min(catalog.impact_rank(pair[0].name, kind.code) for kind in pair[0].violation_types))
    return " ".join(filter(None, (guarantee.unharmed(summary) for guarantee, summary in held)))


def _summaries(
    valid: Valid, results: Mapping[str, Result], words: Vocabulary
) -> list[tuple[Guarantee, GuaranteeSummary]]:
    """Pairs each built-in guarantee that has a result with the data that its sentences are built from."""
    return [
        (guarantee, GuaranteeSummary(result, words, valid, results))
        for name, result in results.items()
        if (guarantee := catalog.find(name))
    ]


def _describe_custom_guarantees(results: Mapping[str, Result]) -> str:
    """Returns a sentence that names the custom guarantees that held, or "" if there are none."""
    held = [name for name, result in results.items() if not catalog.find(name) and result.status == "passed"]
    return f"Your guarantee{'s' if len(held) > 1 else ''} {join_with_and(held)} held." if held else ""


def describe_fault_impact(impact: Sequence[ViolationRecord], results: Sequence[Result], words: Vocabulary) -> str:
    """Describes the impact of data faults, which does not count as a violation, or returns "" if there is none."""
    if not impact:
        return ""
    sentences = " ".join(sentence.text for sentence in impact_of(impact, results, words))
    return f"Attributed to {describe_causes(impact)}, so not counted as a violation: {sentences}"


def _summarize_failed(results: Sequence[Result], words: Vocabulary) -> Summary:
    """Returns the summary of a failed run: the impact, the violated guarantees, and the worst violation.

    The headline has the worst impact, and the second worst too if both fit.
    """
    violations = worst_first(results)
    impact = [impact.text for impact in impact_of(violations, results, words)]
    in_headline = 2 if len(" ".join(impact[:2]).split()) < HEADLINE_WORDS_MAX else 1
    guarantees = ", ".join(dict.fromkeys(violation.guarantee for violation in violations))
    worst = f"{'Worst violation, at' if len(violations) > 1 else 'At'} {seconds(violations[0].time)} s"
    is_named = all(violation.code.startswith(PREFIX) for violation in violations)  # Their impact names them.
    violated = "" if is_named else f" Violated: {guarantees}."
    text = f"FAILED: {' '.join(impact)}{violated} {worst}: {violations[0].message}."
    if violations[0].advice:
        text += f" {violations[0].advice}."
    return Summary(text, f"FAILED: {' '.join(impact[:in_headline])}", "")


def notes(table: Table, unknown_f: Mapping[str, int]) -> list[str]:
    """Returns notes on anything unusual that is not a violation. `unknown_f` counts the unparsed ops by their `f`."""
    sentences = [*table.run.assumptions, *cpu.notes(table), *tcp_backoff.notes(table.faults)]
    for f, count in unknown_f.items():
        if f not in UNSORTED_REPORTS:
            sentences.append(f"ignored {plural(count, 'op')} with the unknown f {f!r}")
    return sentences


def name_systems(violation: ViolationRecord, systems: Mapping[str, str]) -> str:
    """Returns the violation's message, followed by the system of each of its servers if the cluster mixes systems.

    >>> forgot = ViolationRecord("votes", "n2 forgot its vote", [], ["n2"], [], 0)
    >>> name_systems(forgot, {"n1": "etcd", "n2": "ZooKeeper"})
    'n2 forgot its vote; servers involved: n2 (ZooKeeper)'
    """
    servers = [f"{host} ({systems[host]})" for host in violation.servers if systems.get(host, host) != host]
    return f"{violation.message}; servers involved: {join_with_and(servers)}" if servers else violation.message
