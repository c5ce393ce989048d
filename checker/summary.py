"""The verdict in sentences: what a person reads first, and what was odd."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.checker.catalog import LIVENESS, MEASURED_ONLY, PROMISE_NAMES
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import History
from onethrone.checker.inconclusive import Happened
from onethrone.checker.plural import plural
from onethrone.checker.results import Reason, Result, Valid, seconds
from onethrone.checker.schema import FOR_REPORTS, Bound

LABELS = {"longest_without_leader_s": "longest wait", "longest_leaderless_s": "longest without a leader"}
"""The figures of `convergence` whose keys do not say what they are.  The first key is older than the second."""


class LongestTimes(msgspec.Struct, frozen=True):
    """The two figures of every summary, for one run or for many."""

    leaderless_s: Bound = 0.0
    """The longest real time without a leader, whatever caused it."""
    wait_s: Bound | None = None
    """The longest wait that `convergence` judged; None where it is not judged."""

    @classmethod
    def of(cls, convergence: Result) -> LongestTimes:
        stats = convergence.stats
        wait_s = stats.get("longest_without_leader_s") if convergence.judged else None
        return cls(stats.get("longest_leaderless_s", 0.0), wait_s)

    def __or__(self, other: LongestTimes) -> LongestTimes:
        """The greater of each figure."""
        waits = [wait_s for wait_s in (self.wait_s, other.wait_s) if wait_s is not None]
        return LongestTimes(max(self.leaderless_s, other.leaderless_s), max(waits, default=None))

    @property
    def sentence(self) -> str:
        """Empty if nothing was measured."""
        judged = "" if self.wait_s is None else f"; longest judged wait: {self.wait_s} s"
        return f"Longest time without a leader: {self.leaderless_s} s{judged}." if self != LongestTimes() else ""


def label(promise: str, figure: str) -> str:
    """The words for a key of a promise's `Result.stats`, without its unit."""
    plain = figure.removesuffix("_s").replace("_", " ")
    return LABELS.get(figure, plain) if promise == "convergence" else plain


class Summary(NamedTuple):
    """The verdict in one line, and the same in two parts for a page."""

    text: str
    headline: str
    details: str
    """What follows the headline, except for an invalid run's first violation, which pages describe themselves."""


def summarize(
    valid: Valid, results: Mapping[str, Result], unjudged: Sequence[str], reasons: Sequence[Reason], happened: Happened
) -> Summary:
    """The verdict in words.  `unjudged`: the promises that the system does not claim, or report enough for."""
    seen = _broken_unclaimed(results)
    if valid is False:
        head = _invalid([result for result in results.values() if result.judged and result.valid is False])
    elif valid == "unknown":
        more = f" (and {plural(len(reasons) - 1, 'more reason')})" if len(reasons) > 1 else ""
        head = _whole(f"Unknown: {reasons[0].message}{more}.")
    else:
        head = _valid("What it claims held" if seen else "Valid", _held(results), unjudged, happened)
    untested = ", ".join(result.name for result in results.values() if result.status == "not tested")
    parts = [LongestTimes.of(results["convergence"]).sentence, untested and f"Not tested: {untested}."]
    if seen:
        broken = f"{_listed([result.name for result in seen])} broke, which the system does not claim"
        first = f"{seen[0].violations[0].message}."
        if valid is True:
            parts.insert(0, head.text)
            head = Summary(f"Valid only in part: {broken}: {first}", f"Valid only in part: {broken}", first)
        else:
            parts.append(f"Also, {broken}: {first}")
    return append_sentences(head, *parts)


def append_sentences(head: Summary, *sentences: str) -> Summary:
    """A summary with more sentences at its end; empty ones are left out."""
    text, details = (" ".join(filter(None, [start, *sentences])) for start in (head.text, head.details))
    return Summary(text, head.headline, details)


def _whole(sentence: str) -> Summary:
    return Summary(sentence, sentence, "")


def _valid(label: str, held: Sequence[str], unjudged: Sequence[str], happened: Happened) -> Summary:
    faults = plural(sum(happened.verified.values()), "verified fault")
    under = f"under {faults} of {plural(len(happened.verified), 'kind')}{_unjudged(unjudged)}."
    text = f"{label}: {_listed(held) or 'no claimed promise was broken'}, {under}"
    if len(held) < 3:
        return _whole(text)
    return Summary(text, f"{label}: {held[0]}", f"{', and '.join(held[1:]).capitalize()}, {under}")


def _broken_unclaimed(results: Mapping[str, Result]) -> list[Result]:
    """The promises that were seen broken and are not judged.

    A system that does not claim `evidence` shows none, and one that does not claim `convergence` may report no
    followers.  Neither is broken by that alone.
    """
    times = results["convergence"].stats
    had_leaders = times.get("longest_leaderless_s", 0) <= times.get("bound_s", 0)
    ignored = ("evidence", "convergence") if had_leaders else ("evidence",)
    return [r for r in results.values() if not r.judged and r.valid is False and r.name not in ignored]


def _held(results: Mapping[str, Result]) -> list[str]:
    """What was shown to hold; a promise that was not judged is not claimed."""
    shown = []
    if results["unique-leader"].judged:
        shown.append(f"{plural(results['unique-leader'].stats['epochs'], 'epoch')} had one leader each")
    if results["convergence"].judged:
        shown.append(f"no healthy majority waited more than {results['convergence'].stats['bound_s']} s for a leader")
    if results["durability"].judged:
        shown.append(f"none of {plural(results['durability'].stats['acknowledged'], 'acknowledged value')} was lost")
    return shown


def _listed(parts: Sequence[str]) -> str:
    if len(parts) < 2:
        return "".join(parts)
    return f"{', '.join(parts[:-1])}{',' if len(parts) > 2 else ''} and {parts[-1]}"


def _unjudged(unjudged: Sequence[str]) -> str:
    names = [name for name in PROMISE_NAMES if name in unjudged and name not in MEASURED_ONLY]
    return f" (not judged: {', '.join(names)})" if names else ""


def _invalid(broken: Sequence[Result]) -> Summary:
    """Names the broken promises, safety first, and of the safer ones the first violation."""
    names = ", ".join(
        result.name + (f" ({result.violation_count} times)" if result.violation_count > 1 else "") for result in broken
    )
    worst = [result for result in broken if result.name not in LIVENESS] or broken
    first = min((v for result in worst for v in result.violations), key=lambda v: v.time)
    which = f"{first.promise} first" if len(broken) > 1 else "first"
    headline = f"Invalid: {names} broken"
    return Summary(f"{headline}; {which} at {seconds(first.time)} s: {first.message}.", headline, "")


def notes(history: History, cluster: ClusterState, unknown_f: Mapping[str, int]) -> list[str]:
    """What was found odd and breaks no promise."""
    found = list(history.notes)
    for host, index in cluster.fault_state.stopped_by_themselves:
        found.append(f"{host} stopped though no fault had it down (op {index})")
    found += cluster.fault_state.starvation.notes(cluster.now)
    for f, count in unknown_f.items():
        if f not in FOR_REPORTS:
            found.append(f"{plural(count, 'op')} with f {f!r}, which no checker knows")
    return found
