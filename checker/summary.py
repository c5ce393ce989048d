"""The verdict in sentences: the summary that people read first, and notes on anything unusual."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.checker.catalog import ALL_PROMISES, MEASURED_ONLY, OPT_IN
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.damage import damage_of, describe_overlap, fault_damage_of, missing_writes, worst_first
from onethrone.checker.history import History
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.inconclusive import FAULTS_UNKNOWN, RunFacts
from onethrone.checker.leases.excuses import EXCUSES
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Reason, Result, Valid, Violation, format_age, seconds
from onethrone.checker.schema import UNSORTED_REPORTS, Bound
from onethrone.checker.vocabulary import ZAB, Vocabulary

HEADLINE_WORDS_MAX = 16
"""Maximum number of words in a headline that has more than one sentence."""

STAT_LABELS = {
    "unique-leader": {"established": "leaderships"},
    "epochs": {"reports": "state reports checked"},
    "votes": {"votes": "votes checked"},
    "leader-history": {"leaders_judged": "leaders checked"},
    "evidence": {"leaderships": "leaders checked"},
    "durability": {
        "creates": "writes sent",
        "acknowledged": "writes acknowledged",
        "longest_without_write_s": "longest time without an acknowledged write",
        "without_write_from_s": "that time began at",
    },
    "linearizable-reads": {
        "checked": "reads checked",
        "stale": "stale reads",
        "longest_stale_s": "age of the stalest",
        "from_deposed_leaders": "stale reads from a deposed leader",
        "stale_by_server": "stale reads by server",
        "of_lost_values": "reads of values that were lost",
        "refused_by_cut_off_leaders": "reads that a cut-off leader did not answer",
    },
    "convergence": {
        "bound_s": "time bound",
        "windows": "periods with a connected majority",
        "proving": "periods that tested it",
        "short": "periods too short to tell",
        "longest_without_leader_s": "longest time to agree on a leader",
        "longest_leaderless_s": "longest time without a leader",
        "led_s": "time with a leader",
        "waiting_s": "time waiting to agree",
        "faulted_s": "time in which faults left no majority",
        "excused_s": "time excused by slow hosts",
        "unobserved_s": "time not observed",
    },
    "stepping-down": {
        "bound_s": "time bound",
        "leaders_without_quorum": "leaders that lost their quorum",
        "longest_s": "longest time leading without a quorum",
    },
    "partial-connectivity": {
        "windows": "periods with a partly connected majority",
        "total_s": "their total length",
        "without_leader_s": "of that, without a leader",
        "longest_without_leader_s": "longest time without a leader",
    },
    "mutual-exclusion": {
        "longest_overlap_s": "longest overlap",
        "slow_pace_s": "usual time between two acts",
        "limits": "overlaps that no lease can prevent",
        "longest_limit_s": "the longest of those",
    },
    "fencing-tokens": {"fenced_acts": "late acts that a fence would refuse"},
    "lease-expiry": {
        "leaders_cut_off": "leaders cut off for longer than the lease",
        "longest_late_s": "longest time acting after the expiry",
    },
    "takeover": {
        "bound_s": "time bound",
        "takeover_times_s": "time without a leader before each",
        "longest_wait_s": "longest wait that was judged",
        "longest_leaderless_s": "longest time without a leader",
        "led_s": "time with a leader",
        "waiting_s": "time waiting for a takeover",
        "faulted_s": "time in which faults allowed none",
        "excused_s": "time in which faults were changing",
        "unobserved_s": "time waiting for the store",
    },
}
"""Labels for those keys of a promise's `Result.stats` that do not explain themselves."""


class LongestTimes(msgspec.Struct, frozen=True):
    """The times that every summary gives, in seconds, for one run or for many."""

    leaderless_s: Bound = 0.0
    """The longest real time without a leader, whatever caused it."""
    wait_s: Bound | None = None
    """The longest wait that `convergence` judged; None where it is not judged.  It can exceed `leaderless_s`, since it
    lasts until every member of the healthy majority follows the leader."""
    without_write_s: Bound | None = None
    """The longest time in which clients tried to write, and no write was acknowledged; None if none tried."""

    @classmethod
    def of(cls, results: Collection[Result]) -> LongestTimes:
        """Reads the times from the results of `convergence` or `takeover`, and of `durability`."""
        judged = {result.name: result.stats for result in results if result.judged}
        measured = {result.name: result.stats for result in results}
        return cls(
            measured.get("convergence", measured.get("takeover", {})).get("longest_leaderless_s", 0.0),
            judged.get("convergence", {}).get("longest_without_leader_s"),
            measured.get("durability", {}).get("longest_without_write_s"),
        )

    def __or__(self, other: LongestTimes) -> LongestTimes:
        """Returns the maximum of each time."""
        return LongestTimes(
            max(self.leaderless_s, other.leaderless_s),
            _longer(self.wait_s, other.wait_s),
            _longer(self.without_write_s, other.without_write_s),
        )

    @property
    def sentence(self) -> str:
        """The times as a sentence or two; empty if nothing was measured."""
        wait = f"; longest wait until all healthy servers followed one: {self.wait_s} s"
        sentences = []
        if self.leaderless_s or self.wait_s is not None:
            sentences += [f"Longest time without a leader: {self.leaderless_s} s{'' if self.wait_s is None else wait}."]
        if self.without_write_s is not None:
            sentences += [f"Longest time without an acknowledged write: {self.without_write_s} s."]
        return " ".join(sentences)


def _longer(one_s: float | None, other_s: float | None) -> float | None:
    return max((time_s for time_s in (one_s, other_s) if time_s is not None), default=None)


def label(promise: str, key: str) -> str:
    """Returns the label, without a unit, for a key of a promise's `Result.stats`."""
    return STAT_LABELS.get(promise, {}).get(key, key.removesuffix("_s").replace("_", " "))


class Summary(NamedTuple):
    """The verdict in one line, and the same in two parts for a page."""

    text: str
    headline: str
    details: str
    """What follows the headline, except for violations and the longest times, which pages show themselves."""


def summarize(
    valid: Valid,
    results: Mapping[str, Result],
    unjudged: Sequence[str],
    reasons: Sequence[Reason],
    facts: RunFacts,
    words: Vocabulary = ZAB,
    limits: Sequence[Violation] = (),
) -> Summary:
    """Puts the verdict into sentences.

    Args:
        valid: The verdict.
        results: The result of every promise, by name.
        unjudged: The promises that the system does not claim, or does not report enough data for.
        reasons: Why the verdict is unknown; not empty if it is.
        facts: The run's faults.
        words: The system's own words.
        limits: The overlaps that no lease could have prevented.
    """
    has_lease = "takeover" in results
    unclaimed = _broken_unclaimed(results)
    if valid is False:
        head = _summarize_invalid(list(results.values()), words)
    elif valid == "unknown":
        head = _one_part(_describe_unknown(reasons, results, words))
    else:
        held = _describe_lease_held(results) if has_lease else _describe_held(results, words)
        opening = "The claimed promises held" if unclaimed else "Valid"
        head = _summarize_valid(opening, held, [name for name in results if name in unjudged], facts)
    untested = ", ".join(result.name for result in results.values() if result.status == "not tested")
    longest = LongestTimes.of(results.values()).sentence
    if has_lease:
        expiry = "" if results["mutual-exclusion"].violations else _describe_expiry(results["lease-expiry"])
        pace = "" if valid is False else _describe_slow_pace(results["mutual-exclusion"])
        parts = [_describe_limits(results, limits), pace, expiry, longest]
    else:
        parts = [longest, _describe_reads(results["linearizable-reads"], words)]
    parts.append(_describe_own(results))
    parts.append(untested and f"Not tested: {untested}.")
    if unclaimed:
        broken = f"{join_with_and([result.name for result in unclaimed])} broke (not claimed by the system)"
        first = f"{unclaimed[0].violations[0].message}."
        if valid is True:
            parts.insert(0, head.text)
            head = Summary(f"Valid only in part: {broken}: {first}", f"Valid only in part: {broken}", first)
        else:
            parts.append(f"Also, {broken}: {first}")
    details = append_sentences(head, *(part for part in parts if part != longest)).details
    return append_sentences(head, *parts)._replace(details=details)


def append_sentences(head: Summary, *sentences: str) -> Summary:
    """Returns the summary with more sentences at its end.  Empty ones are skipped."""
    text, details = (" ".join(filter(None, [start, *sentences])) for start in (head.text, head.details))
    return Summary(text, head.headline, details)


def _one_part(sentence: str) -> Summary:
    return Summary(sentence, sentence, "")


def _describe_unknown(reasons: Sequence[Reason], results: Mapping[str, Result], words: Vocabulary) -> str:
    if reasons[0] == FAULTS_UNKNOWN:
        return _describe_import(results["unique-leader"], words)
    more = f" (and {plural(len(reasons) - 1, 'more reason')})" if len(reasons) > 1 else ""
    return f"Unknown: {reasons[0].message}{more}."


def _describe_import(result: Result, words: Vocabulary) -> str:
    """The unknown verdict of a history without known faults.  `result` is that of `unique-leader`."""
    epochs = result.stats.get("epochs", 0)
    if not (result.judged and epochs):
        finding = f"no {words.leader} in the logs names its own {words.epoch}, so nothing was judged"
    elif result.valid is True:
        finding = f"no {words.epoch} has two {words.leaders} in these logs ({epochs} checked)"
    else:
        finding = f"it is unclear whether each {words.epoch} had one {words.leader}"
    return f"Unknown: {finding}. Logs do not say which faults were active, so they never prove a cluster valid."


def _summarize_valid(label: str, held: Sequence[str], unjudged: Sequence[str], facts: RunFacts) -> Summary:
    faults = plural(sum(facts.verified.values()), "verified fault")
    under = f"under {faults} of {plural(len(facts.verified), 'kind')}{_unjudged(unjudged)}."
    text = f"{label}: {join_with_and(held, last_comma=True) or 'no claimed promise was broken'}, {under}"
    if len(held) < 2:
        return _one_part(text)
    return Summary(text, f"{label}: {held[0]}", f"{', and '.join(held[1:]).capitalize()}, {under}")


def _broken_unclaimed(results: Mapping[str, Result]) -> list[Result]:
    """The promises that were seen broken and are not judged.

    A system that does not claim `evidence` shows none, and one that does not claim `convergence` may report no
    followers.  Neither is broken by that alone.  Many leaders are meant to go on without their store, so the same holds
    for `lease-expiry`.
    """
    times = results["convergence"].stats if "convergence" in results else {}
    had_leaders = times.get("longest_leaderless_s", 0) <= times.get("bound_s", 0)
    ignored = ("evidence", "convergence", "lease-expiry") if had_leaders else ("evidence",)
    return [r for r in results.values() if not r.judged and r.valid is False and r.name not in ignored]


def _describe_held(results: Mapping[str, Result], words: Vocabulary) -> list[str]:
    """Returns a phrase for each of the main promises that was judged."""
    phrases = []
    if results["unique-leader"].judged:
        epochs = results["unique-leader"].stats["epochs"]
        phrases.append(f"{plural(epochs, words.epoch)} had one {words.leader}{'' if epochs == 1 else ' each'}")
    if results["convergence"].judged:
        bound_s = results["convergence"].stats["bound_s"]
        phrases.append(f"no healthy majority waited more than {bound_s} s for a {words.leader}")
    if results["durability"].judged:
        phrases.append(f"none of {plural(results['durability'].stats['acknowledged'], 'acknowledged value')} was lost")
    return phrases


def _describe_lease_held(results: Mapping[str, Result]) -> list[str]:
    """Returns a phrase for each promise of a lease that held."""
    held = {name: result.stats for name, result in results.items() if result.status == "valid"}
    phrases = []
    if stats := held.get("mutual-exclusion"):
        leaderships = plural(stats["tenures"], "leadership")
        if "limits" in stats:
            phrases.append(f"{leaderships} overlapped only where no lease can prevent it")
        elif stats["overlaps"]:
            phrases.append(f"{leaderships} overlapped only within the tolerance")
        else:
            phrases.append(f"no two candidates acted at once in {leaderships}")
    if stats := held.get("takeover"):
        phrases.append(f"no takeover took more than {stats['bound_s']} s once it was possible")
    if stats := held.get("fencing-tokens"):
        phrases.append(f"each of {plural(stats['tokens'], 'fencing token')} had one holder")
    if "lease-expiry" in held:
        phrases.append("no leader that was cut off outlasted its lease")
    return phrases


def _describe_own(results: Mapping[str, Result]) -> str:
    """A sentence on the user's own promises that held; or nothing."""
    held = [name for name, result in results.items() if name not in ALL_PROMISES and result.status == "valid"]
    return f"Your promise{'s' * (len(held) > 1)} {join_with_and(held)} held." if held else ""


def _describe_limits(results: Mapping[str, Result], limits: Sequence[Violation]) -> str:
    """Sentences on the overlaps that no lease could have prevented, with what to do about them; or nothing."""
    if not limits:
        return ""
    longest = max(limits, key=lambda limit: limit.numbers["overlap_s"])
    count, tokens = results["mutual-exclusion"].stats["limits"], results["fencing-tokens"]
    fenced = tokens.stats.get("fenced_acts") if tokens.valid is True else None
    advice = (
        f"Check the fencing token where the work lands: that would have refused {plural(fenced, 'late act')}."
        if fenced
        else "If that can do harm, fence: make the resource refuse work from an old leader."
    )
    return (
        f"A limit of leases: {join_with_and(longest.servers)} both acted "
        f"{describe_overlap(longest.numbers['overlap_s'])} after {EXCUSES[longest.excuse or 'stalled']}"
        f"{f' (one of {count} such overlaps)' if count > 1 else ''}. {advice}"
    )


def describe_causes(damage: Sequence[Violation]) -> str:
    """Names the data faults behind this damage: "the wipe of n2 (f1)", or "4 data faults on n2"."""
    causes = {(fault["fault"], fault["f"], host) for one in damage for fault in one.faults for host in fault["hosts"]}
    names, kinds, hosts = (sorted({cause[part] for cause in causes}) for part in range(3))
    if len(names) == 1:
        return f"the {kinds[0]} of {join_with_and(hosts)} ({names[0]})"
    return f"{len(names)} data faults on {join_with_and(hosts)}"


def describe_fault_damage(damage: Sequence[Violation], results: Sequence[Result], words: Vocabulary) -> str:
    """Returns sentences on the damage that data faults did; or nothing."""
    if not damage:
        return ""
    sentences = " ".join(fault_damage_of(damage, results, words))
    return f"Damage from {describe_causes(damage)}, not held against the system: {sentences}"


def _describe_slow_pace(result: Result) -> str:
    """A sentence on what the run could not see, if its acts were far apart; or nothing."""
    if not (pace_s := result.stats.get("slow_pace_s")):
        return ""
    return f"Acts were {pace_s:.1f} s apart, so an overlap of up to {2 * pace_s:.1f} s could go unnoticed."


def _describe_expiry(result: Result) -> str:
    """A sentence on acts after the lease's expiry, if they are no violation; or nothing."""
    if result.judged or not result.violations:
        return ""
    latest = max(result.violations, key=lambda violation: violation.numbers["late_s"])
    late = format_age(latest.numbers["late_s"])
    return f"{latest.servers[0]} acted {late} after its lease had expired (lease-expiry is not claimed)."


def _describe_reads(result: Result, words: Vocabulary) -> str:
    """A sentence on stale reads that are no violation, or on how hard a promise that held was tested; or nothing."""
    stats = result.stats
    if result.status == "valid":
        refused = stats["refused_by_cut_off_leaders"]
        held = f"None of {plural(stats['checked'], 'read')} was stale"
        if refused:
            return f"{held}, and a cut-off {words.leader} left {refused} more unanswered."
        return f"{held}, but no cut-off {words.leader} had to refuse one."
    if result.judged or "longest_stale_s" not in stats:
        return ""
    return (
        f"Stale reads, which the system does not claim to prevent: {stats['stale']} of {stats['checked']}, "
        f"{missing_writes(stats['stale'], stats['longest_stale_s'])}."
    )


def _unjudged(unjudged: Sequence[str]) -> str:
    names = [name for name in unjudged if name not in (*MEASURED_ONLY, *OPT_IN)]
    return f" (not judged: {', '.join(names)})" if names else ""


def _summarize_invalid(results: Sequence[Result], words: Vocabulary) -> Summary:
    """The damage, the names of the broken promises, and the worst violation.  The headline is the worst damage."""
    damage, violations = [damage.text for damage in damage_of(results, words)], worst_first(results)
    in_headline = 2 if len(" ".join(damage[:2]).split()) < HEADLINE_WORDS_MAX else 1
    promises = ", ".join(dict.fromkeys(violation.promise for violation in violations))
    worst = f"{'The worst violation, at' if len(violations) > 1 else 'At'} {seconds(violations[0].time)} s"
    is_named = all(violation.code.startswith(PREFIX) for violation in violations)  # by the damage of own promises
    broken = "" if is_named else f" Broken: {promises}."
    text = f"Invalid: {' '.join(damage)}{broken} {worst}: {violations[0].message}."
    return Summary(text, f"Invalid: {' '.join(damage[:in_headline])}", "")


def notes(
    history: History, cluster: ClusterState, unknown_f: Mapping[str, int], explained: Collection[int] = ()
) -> list[str]:
    """Returns sentences about anything unusual that breaks no promise.

    Args:
        history: The file, read to its end.
        cluster: The state after the last op.
        unknown_f: The number of ops with each `f` that the checkers do not parse.
        explained: The indexes of the stops that a data fault explains.
    """
    sentences = list(history.notes)
    for host, index in cluster.fault_state.unexplained_stops if cluster.run.faults_known else ():
        if host not in cluster.run.candidates and index not in explained:  # many exit when they lose the lease
            sentences.append(f"{host} stopped although no fault had taken it down (op {index})")
    sentences += cluster.fault_state.starvation.notes(cluster.now, cluster.run.candidates)
    for f, count in unknown_f.items():
        if f not in UNSORTED_REPORTS:
            sentences.append(f"{plural(count, 'op')} with f {f!r}, which the checkers ignore")
    return sentences


def name_systems(text: str, systems: Mapping[str, str]) -> str:
    """Adds each host's system after its first mention, for an ensemble that mixes systems.

    >>> name_systems("n2 follows n1 (op 7)", {"n1": "onethrone", "n2": "ZooKeeper 3.8.0"})
    'n2 (ZooKeeper 3.8.0) follows n1 (onethrone, op 7)'
    """
    if not systems:
        return text
    mentioned: set[str] = set()

    def with_system(match: re.Match[str]) -> str:
        host, bracket = match.groups()
        if host in mentioned:
            return match[0]
        mentioned.add(host)
        return f"{host} ({systems[host]}{', ' if bracket else ')'}"

    hosts = "|".join(re.escape(host) for host in sorted(systems, key=len, reverse=True))
    return re.sub(rf"(?<![\w.-])({hosts})(?![\w-]|\.\w)( \()?", with_system, text)
