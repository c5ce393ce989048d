"""The verdict in sentences: the summary that people read first, and notes on anything unusual."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.checker import catalog, dns_outages, failovers, tcp_backoff
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.facts import services, starvation
from onethrone.checker.facts.table import Table
from onethrone.checker.failover_cost import FailoverCost
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.impact import describe_causes, fault_impact_of, impact_of, worst_first
from onethrone.checker.interface import Guarantee
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Reason, Result, Valid, Violation, format_duration, seconds
from onethrone.checker.schema import UNSORTED_REPORTS, End, RunOp
from onethrone.checker.units import Seconds
from onethrone.checker.vacuity import FAULTS_UNKNOWN, effective_faults
from onethrone.checker.vocabulary import Vocabulary
from onethrone.checker.wording import GuaranteeSummary, Phrases

HEADLINE_WORDS_MAX = 16
"""Maximum number of words in a headline that has more than one sentence."""
MEASURED = ("durability", "unique-leader")
"""The promises that a run with `replication` measures even if it does not judge them."""


class LongestTimes(msgspec.Struct, frozen=True):
    """The times that every output gives, in seconds, for one run or for many.  None stands for not measured."""

    leaderless_s: Seconds | None = None
    """The longest outage: the longest time without a leader between the first leader and the start of our shutdown,
    whatever caused it."""
    wait_s: Seconds | None = None
    """The longest wait that counted against the bound of `convergence`.  It is no outage, so only programs get it."""
    without_write_s: Seconds | None = None
    """The longest time, in the same span, in which clients tried to write and no write was acknowledged."""
    boot_s: Seconds | None = None
    """The time from the first start until the first leader."""
    application_wait_s: Seconds | None = None
    """The longest time in which the application's client could not write, through the proxy or the Sentinels."""

    @classmethod
    def of(cls, results: Collection[Result]) -> LongestTimes:
        """Reads the times from the results of `convergence` or `failover`, and of `durability`."""
        checked = {result.name: result.stats for result in results if result.checked}
        measured = {result.name: result.stats for result in results}
        liveness = measured.get("convergence", measured.get("failover", {}))
        return cls(
            liveness.get("longest_leaderless_s"),
            checked.get("convergence", {}).get("longest_without_leader_s"),
            measured.get("durability", {}).get("longest_without_write_s"),
            liveness.get("longest_boot_s"),
            measured.get("durability", {}).get("application_wait_s"),
        )

    def __or__(self, other: LongestTimes) -> LongestTimes:
        """Returns the maximum of each time."""
        return LongestTimes(*map(_longer, msgspec.structs.astuple(self), msgspec.structs.astuple(other)))

    @property
    def sentence(self) -> str:
        """The times as short sentences; empty if nothing was measured."""
        times_s = {
            "Longest time without a leader": self.leaderless_s,
            "Longest time without an acknowledged write": self.without_write_s,
            "Longest write outage for the application": self.application_wait_s,
            "Time from startup to the first leader": self.boot_s,
        }
        return " ".join(f"{name}: {format_duration(time_s)}." for name, time_s in times_s.items() if time_s is not None)


def _longer(one_s: float | None, other_s: float | None) -> float | None:
    return max((time_s for time_s in (one_s, other_s) if time_s is not None), default=None)


class Untestable(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a run cannot test.  Each kind of fault, each promise and each scenario comes with the reason."""

    faults: dict[str, str] = {}
    guarantees: dict[str, str] = {}
    scenarios: dict[str, str] = {}
    """Those that a finished run did not reach."""

    @classmethod
    def of(cls, run: RunOp, results: Collection[Result] = (), end: End | None = None) -> Untestable:
        """What `run` and `end` state, and the promises for which `results` show that the system reported nothing."""
        if not run.faults_known:  # logs test nothing, and their verdict says so
            return cls()
        why = run.why if isinstance(run.why, dict) else {}
        unreported = {r.name: r.reasons[0] for r in results if not r.checked and r.reasons and not r.stats}
        guarantees = {
            name: str(why.get(name) or f"not enforced for {run.system or 'this system'}")
            for name, guarantee in catalog.guarantees_of(run.election).items()
            if name in run.unchecked or (guarantee.opt_in and name not in run.enforced_opt_ins)
        }
        guarantees |= {name: reason for name, reason in unreported.items() if name not in guarantees}
        if run.replication:
            omitted = [name for name, guarantee in catalog.guarantees().items() if guarantee.needs_election]
            omitted += MEASURED if run.client_timeout_s and not run.workload else ()
            guarantees = {name: reason for name, reason in guarantees.items() if name not in omitted}
        return cls(run.impossible_faults | (end.impossible_faults if end else {}), guarantees)

    @property
    def declarable(self) -> dict[str, str]:
        """The `guarantees` that are worth a mention: a claim or a pattern of the user's could make them testable."""
        internal = [name for name, guarantee in catalog.guarantees().items() if "internals" in guarantee.needs]
        return {name: why for name, why in self.guarantees.items() if name not in internal}

    @property
    def _by_noun(self) -> dict[str, dict[str, str]]:
        return {"fault": self.faults, "guarantee": self.declarable, "scenario": self.scenarios}

    @property
    def sentence(self) -> str:
        """The names of the faults and promises in one sentence; empty if there are none.

        >>> Untestable({"delay": "no netem"}, {"votes": "not logged", "stored": "not logged"}).sentence
        'Not supported here: the delay fault; the votes and stored guarantees.'
        """
        lists = "; ".join(filter(None, (_named("fault", self.faults), _named("guarantee", self.declarable))))
        return lists and f"Not supported here: {lists}."

    @property
    def reasons(self) -> list[str]:
        """A line for each reason, such as "the delay and reorder faults: WHY"."""
        return [
            f"{_named(noun, [name for name in reasons if reasons[name] == why])}: {why}"
            for noun, reasons in self._by_noun.items()
            for why in dict.fromkeys(reasons.values())
        ]


def _named(noun: str, names: Collection[str]) -> str:
    if not names:
        return ""
    return f"the {join_with_and(list(names))} {noun}{'s' if len(names) > 1 else ''}"


def stat_labels(guarantee: str) -> Mapping[str, str]:
    """Returns the `Guarantee.stat_labels` of a promise; none for one that is not built in."""
    return catalog.guarantees()[guarantee].stat_labels if guarantee in catalog.guarantees() else {}


def label(guarantee: str, key: str) -> str:
    """Returns the label, without a unit, for a key of a promise's `Result.stats`."""
    return stat_labels(guarantee).get(key, key.removesuffix("_s").replace("_", " "))


class Summary(NamedTuple):
    """The verdict in one line, and the same in two parts for a page."""

    text: str
    headline: str
    details: str
    """What follows the headline, less what pages show themselves: violations, `LongestTimes` and `Untestable`."""


class Harm(NamedTuple):
    """Something bad that happened in a run, but does not fail it."""

    text: str
    """A sentence, with its period."""
    code: str = ""
    """The code of the matching `ViolationType`, if there is one."""


def harms(results: Collection[Result], words: Vocabulary, cost: FailoverCost | None, restart_loops: str) -> list[Harm]:
    """Returns the harm that turns the headline of a passing run into PASSED WITH WARNINGS."""
    found = []
    if cost and cost.is_harmed:
        first, *others = cost.sentences()
        found += [Harm(first, "lost-write" if cost.lost else ""), *map(Harm, others)]
    found += unenforced_harms(results, words)
    if outages := known_limits(results):
        found.append(Harm(describe_known_limits(results, words), outages[0].code))
    if restart_loops:
        found.append(Harm(f"{restart_loops}."))
    return found


def unenforced_harms(results: Collection[Result], words: Vocabulary) -> list[Harm]:
    """Returns the worst impact of each guarantee that was violated but is not enforced, worst first."""
    ranked = []
    for result in unenforced_violations({result.name: result for result in results}):
        rank, code = min((catalog.impact_rank(result.name, one.code), one.code) for one in result.violations)
        ranked.append((rank, Harm(fault_impact_of(result.violations, list(results), words)[0], code)))
    return [harm for _, harm in sorted(ranked)]


def summarize(
    valid: Valid,
    results: Mapping[str, Result],
    untestable: Untestable,
    reasons: Sequence[Reason],
    table: Table,
    limits: Sequence[Violation] = (),
    cost: FailoverCost | None = None,
) -> Summary:
    """Puts the verdict into sentences.

    Args:
        valid: The verdict.
        results: The result of every promise, by name.
        untestable: The faults and the promises that the run could not test.
        reasons: Why the verdict is unknown; not empty if it is.
        table: The run's table.
        limits: The overlaps that no lease could have prevented.
        cost: For a primary, the writes that it lost and the time with two primaries.
    """
    run, words = table.run, table.run.words
    summaries = _summaries(valid, results, words, limits)
    unenforced, outages = unenforced_violations(results), known_limits(results.values())
    if valid is True:
        head = _summarize_passed(table, results, _describe_held(summaries), cost)
    else:
        if valid is False:
            head = _summarize_failed(list(results.values()), words)
        else:
            head = _one_part(_describe_inconclusive(reasons, results, words))
        if loops := services.describe_loops(table.end):
            head = extend_headline(head, f"Also, {loops}.")
        if cost:
            head = extend_headline(head, cost.describe([one.code for one in worst_first(results.values())]))
        if run.faults_known:
            head = head._replace(text=f"{head.text} System under test: {run.cluster_under_test}.")
    longest = LongestTimes.of(results.values()).sentence
    remarks = [guarantee.remark(summary) for guarantee, summary in summaries]
    parts = [*remarks, longest] if catalog.election_of(results) == THROUGH_LEASE else [longest, *remarks]
    parts += [_describe_own(results), _describe_idle(table), _describe_kept(kept_unsynced(table))]
    parts += [describe_untested(results.values()), untestable.sentence]
    if unenforced:
        parts.append(_describe_unenforced(unenforced))
    if names := dns_outages.listed(results.values()):
        head = _with_dns_outages(head, valid, names)
    if outages and valid is not True:
        head = append_sentences(head, describe_known_limits(results.values(), words))
    details = append_sentences(head, *(part for part in parts if part not in (longest, untestable.sentence))).details
    return append_sentences(head, *parts)._replace(details=details)


def known_limits(results: Collection[Result]) -> list[Violation]:
    """Returns the outages that a known limit covers, longest first."""
    outages = [outage for result in results for outage in result.known_limits]
    return sorted(outages, key=lambda outage: -outage.numbers.get("duration_s", 0))


def describe_known_limits(results: Collection[Result], words: Vocabulary) -> str:
    """Returns a sentence on the longest outage that a known limit covers; or nothing."""
    if not (outages := known_limits(results)):
        return ""
    worst, result = outages[0], next(result for result in results if result.name == outages[0].guarantee)
    impact = catalog.violation_types()[worst.code].impact(Phrases([worst], result, words))
    if len(outages) > 1:
        return f"{impact} (a known limit; the longest of {len(outages)} outages)."
    return f"{impact} (a known limit)."


def describe_untested(results: Collection[Result]) -> str:
    """Returns a sentence on the promises that the run happened not to exercise; or nothing."""
    untested = ", ".join(result.name for result in results if result.status == "not tested")
    return untested and f"Not tested: {untested}."


def _describe_idle(table: Table) -> str:
    idle = [fault.f for fault in table.faults if fault.started and fault.had_no_effect]
    if not idle:
        return ""
    return f"{plural(len(idle), 'fault')} had no effect and did not count: {', '.join(sorted(set(idle)))}."


def kept_unsynced(table: Table) -> dict[str, str]:
    """Returns the files in which a power cut may have left unsynced data, each with the reason."""
    kept = {}
    for host, own in (item for fault in table.faults if fault.started for item in fault.started.value.evidence.items()):
        if isinstance(own, dict) and "unmodeled" in own:
            kept[f"any file of {host}"] = str(own["unmodeled"])
        elif isinstance(own, dict) and isinstance(own.get("kept"), dict):
            kept |= {name: str(why) for name, why in own["kept"].items()}
    return kept


def _describe_kept(kept: Mapping[str, str]) -> str:
    if not kept:
        return ""
    name, why = next(iter(kept.items()))
    more = f" or in {plural(len(kept) - 1, 'other file')}" if len(kept) > 1 else ""
    return (
        f"Loss of unsynced data was not tested in {name} ({why}){more}, "
        "because the data may have survived the simulated power cut."
    )


def _with_dns_outages(head: Summary, valid: Valid, outages: Sequence[Violation]) -> Summary:
    """What wrong names have cost comes right after the headline."""
    sentence = dns_outages.describe(outages)
    details = f"{sentence} {head.details}".strip() if valid is True else f"{head.details} {sentence}".strip()
    return Summary(f"{head.text} {sentence}", head.headline, details)


def append_sentences(head: Summary, *sentences: str) -> Summary:
    """Returns the summary with more sentences at its end.  Empty ones are skipped."""
    text, details = (" ".join(filter(None, [start, *sentences])) for start in (head.text, head.details))
    return Summary(text, head.headline, details)


def extend_headline(head: Summary, sentences: str) -> Summary:
    """Returns the summary with more sentences in its headline, with which its text begins."""
    if not sentences:
        return head
    headline = f"{head.headline.removesuffix('.')}. {sentences}"
    return Summary(headline + head.text.removeprefix(head.headline).removeprefix("."), headline, head.details)


def _one_part(sentence: str) -> Summary:
    return Summary(sentence, sentence, "")


def _describe_inconclusive(reasons: Sequence[Reason], results: Mapping[str, Result], words: Vocabulary) -> str:
    if reasons[0] == FAULTS_UNKNOWN:
        return _describe_import(results["unique-leader"], words)
    more = f" (and {plural(len(reasons) - 1, 'more reason')})" if len(reasons) > 1 else ""
    return f"INCONCLUSIVE: {reasons[0].message}{more}."


def _describe_import(result: Result, words: Vocabulary) -> str:
    """The unknown verdict of a history without known faults.  `result` is that of `unique-leader`."""
    epochs = result.stats.get("epochs", 0)
    if not (result.checked and epochs):
        finding = f"no {words.leader} in the logs has a verifiable {words.epoch}, so nothing could be checked"
    elif result.valid is True:
        finding = f"no {words.epoch} has two {words.leaders} in these logs ({epochs} checked)"
    else:
        finding = f"it is unclear whether each {words.epoch} had only one {words.leader}"
    return f"INCONCLUSIVE: {finding}. Imported logs can never pass, because they do not show which faults were active."


def _summarize_passed(
    table: Table, results: Mapping[str, Result], held: Sequence[str], cost: FailoverCost | None
) -> Summary:
    """The headline reports any harm. Without harm, it names the cluster and counts its failovers."""
    run, fault_types = table.run, [fault.f for fault in effective_faults(table)]
    count = failovers.count(run, results)
    faults = f"{plural(len(fault_types), 'verified fault')} of {plural(len(set(fault_types)), 'type')}"
    details = f"Under {faults}, {join_with_and(held, last_comma=True) or 'no enforced guarantee was violated'}."
    warnings = harms(results.values(), run.words, cost, services.describe_loops(table.end))
    if not warnings:
        headline = passed_headline(run.cluster_under_test, count)
        return extend_headline(Summary(f"{headline}. {details}", headline, details), cost.describe() if cost else "")
    details = f"Otherwise, {run.cluster_under_test} had no violations{_in_failovers(count)}. {details}"
    if cost and not cost.is_harmed:
        details = f"{details} {cost.describe()}".strip()
    if outages := known_limits(results.values()):
        details = f"At {seconds(outages[0].time)} s: {outages[0].message}. {details}"
    headline = f"PASSED WITH WARNINGS: {' '.join(harm.text for harm in warnings)}"
    return Summary(f"{headline} {details}", headline, details)


def passed_headline(cluster: str, failover_count: int) -> str:
    """Returns the headline of a run that passed without warnings, without a period."""
    return f"PASSED: {cluster} had no violations{_in_failovers(failover_count)}"


def _in_failovers(count: int) -> str:
    return f" in {plural(count, 'failover')}" if count else ", but no failover was tested"


def _describe_unenforced(unenforced: Sequence[Result]) -> str:
    names, example = ", ".join(result.name for result in unenforced), unenforced[0].violations[0]
    return f"Violated but not enforced: {names}. At {seconds(example.time)} s: {example.message}."


def describe_changes(counts: Mapping[str, int]) -> str:
    """Returns a sentence on `Changes.counts`, so that a run of refusals does not pass for a test; or nothing.

    >>> describe_changes({"decided": 2, "failed": 1, "undecided": 0})
    'Membership changes: 2 took effect, 1 failed.'
    """
    words = {"decided": "took effect", "failed": "failed", "undecided": "still pending"}
    parts = [f"{count} {words[outcome]}" for outcome, count in counts.items() if count or outcome == "decided"]
    return f"Membership changes: {', '.join(parts)}." if parts else ""


def describe_snapshots(installed: int, low_thresholds: Mapping[str, int]) -> str:
    """Returns sentences on the thresholds that a run lowered, and the snapshots that it saw; or nothing."""
    values = ", ".join(f"{name} = {value}" for name, value in low_thresholds.items())
    count = f"Followers installed {plural(installed, 'snapshot')}." if installed else ""
    return (
        f"Lowered thresholds: {values}. {count or 'No follower reported installing a snapshot.'}" if values else count
    )


def unenforced_violations(results: Mapping[str, Result]) -> list[Result]:
    """The promises that were seen broken and are not judged."""
    unenforced = [result for result in results.values() if not result.checked and result.valid is False]
    guarantees = catalog.guarantees()
    return [r for r in unenforced if r.name not in guarantees or guarantees[r.name].warns_if_unenforced(r)]


def _describe_held(summaries: Sequence[tuple[Guarantee, GuaranteeSummary]]) -> list[str]:
    """Returns the clauses of the promises that held: the election's first promise, then liveness, then the others."""
    ordered = [*summaries[:1], *sorted(summaries[1:], key=lambda pair: pair[0].category != "liveness")]
    clauses = (guarantee.held(summary) for guarantee, summary in ordered if summary.result.status == "passed")
    return [clause for clause in clauses if clause]


def describe_unharmed(
    valid: Valid, results: Mapping[str, Result], words: Vocabulary, limits: Sequence[Violation]
) -> str:
    """For an invalid run, returns sentences on the worst kinds of damage that it did not have; otherwise nothing."""
    summaries = _summaries(valid, results, words, limits) if valid is False else []
    held = [(guarantee, summary) for guarantee, summary in summaries if summary.result.status == "passed"]
    held.sort(key=lambda pair: min(catalog.impact_rank(pair[0].name, kind.code) for kind in pair[0].violation_types))
    return " ".join(filter(None, (guarantee.unharmed(summary) for guarantee, summary in held)))


def _summaries(
    valid: Valid, results: Mapping[str, Result], words: Vocabulary, limits: Sequence[Violation]
) -> list[tuple[Guarantee, GuaranteeSummary]]:
    """Each built-in promise that has a result, with what it makes its sentences from."""
    guarantees = catalog.guarantees()
    return [
        (guarantees[name], GuaranteeSummary(result, words, valid, results, limits))
        for name, result in results.items()
        if name in guarantees
    ]


def _describe_own(results: Mapping[str, Result]) -> str:
    """A sentence on custom promises that held; or nothing."""
    held = [name for name, result in results.items() if name not in catalog.guarantees() and result.status == "passed"]
    return f"Your guarantee{'s' if len(held) > 1 else ''} {join_with_and(held)} held." if held else ""


def describe_fault_impact(impact: Sequence[Violation], results: Sequence[Result], words: Vocabulary) -> str:
    """Returns sentences on the damage that data faults did; or nothing."""
    if not impact:
        return ""
    sentences = " ".join(fault_impact_of(impact, results, words))
    return f"Impact of {describe_causes(impact)} (not counted as a violation): {sentences}"


def _summarize_failed(results: Sequence[Result], words: Vocabulary) -> Summary:
    """The damage, the names of the broken promises, and the worst violation.  The headline is the worst damage."""
    impact, violations = [impact.text for impact in impact_of(results, words)], worst_first(results)
    in_headline = 2 if len(" ".join(impact[:2]).split()) < HEADLINE_WORDS_MAX else 1
    guarantees = ", ".join(dict.fromkeys(violation.guarantee for violation in violations))
    worst = f"{'Worst violation, at' if len(violations) > 1 else 'At'} {seconds(violations[0].time)} s"
    is_named = all(violation.code.startswith(PREFIX) for violation in violations)  # by the damage of custom promises
    violated = "" if is_named else f" Violated: {guarantees}."
    text = f"FAILED: {' '.join(impact)}{violated} {worst}: {violations[0].message}."
    return Summary(text, f"FAILED: {' '.join(impact[:in_headline])}", "")


def notes(table: Table, unknown_f: Mapping[str, int]) -> list[str]:
    """Returns sentences about anything unusual that breaks no promise.  `unknown_f` counts the unparsed ops."""
    sentences = [*table.run.assumptions, *starvation.notes(table), *tcp_backoff.notes(table.faults)]
    for f, count in unknown_f.items():
        if f not in UNSORTED_REPORTS:
            sentences.append(f"ignored {plural(count, 'op')} with the unknown f {f!r}")
    return sentences


def name_systems(violation: Violation, systems: Mapping[str, str]) -> str:
    """Returns the violation's message, followed by the system of each of its servers if the ensemble mixes systems.

    >>> name_systems(Violation("votes", "n2 forgot its vote", [], ["n2"], [], 0), {"n1": "etcd", "n2": "ZooKeeper"})
    'n2 forgot its vote; servers involved: n2 (ZooKeeper)'
    """
    servers = [f"{host} ({systems[host]})" for host in violation.servers if systems.get(host, host) != host]
    return f"{violation.message}; servers involved: {join_with_and(servers)}" if servers else violation.message
