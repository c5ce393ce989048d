"""Decides whether an application keeps failing requests after it has recovered (docs/checking.md).

A *calm period* is a time after the first fault with one leader within reach, and no step of the nemesis. A *late error*
is a request that fails in it, although the application has been serving for `SETTLE_NS`. Consecutive failures count as
one, because they may have a single cause.

    one dead connection in a pool    x x x . . . x . . . x . . . x . . . x . . . x     the errors last
    stale connections, dropped once  x x x . x . x . . x . . . . . x . . . . . . .     they die down
    a stray error                    x x x . . . . . . . . x . . . . . . . . . . .

Errors *last* if, within one calm period, they go on for a whole window without becoming rarer, and are clearly more
frequent than allowed. Until enough requests have succeeded in a row, they are a *suspicion*, and the run keeps
watching.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from onethrone.checker.facts import cpu
from onethrone.checker.facts.conditions import leaders
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.facts.writes import Attempt
from onethrone.plugins.applications.checker import outages
from onethrone.plugins.applications.checker import recovery_rules as rules
from onethrone.plugins.applications.checker import requests as applications
from onethrone.plugins.applications.checker.outages import NormalBehavior
from onethrone.plugins.applications.checker.recovery_rules import TestedApplication

SETTLE_NS: Final = 2_000_000_000
PROOF_REQUESTS_MIN: Final = 150
"""A pool finds its stale connections by using them, so at a low rate it needs more time."""
STEADY_SHARE: Final = 0.7
"""Errors have not become rarer if the last third of their time has this share of the errors in the middle third."""
PATTERN_MIN: Final = 3
"""Fewer late errors are stray errors."""
GLANCE, CLEARED, UNRELATED = 120, 300, 600
"""Numbers of requests: enough to meet one dead connection in 100 that take turns, enough to meet it with 95% certainty
if they are picked at random, and so many that the errors on either side have nothing to do with each other."""
TIMEOUT_MIN_NS: Final = 100_000_000
"""A faster error is not a timeout, so a wait for a CPU did not cause it."""


class LastingErrors(NamedTuple):
    """The requests from the first to the last of the errors that lasted, and when that was proved, in ns."""

    requests: Sequence[Attempt]
    proved_at: int


class LateErrors:
    """The late errors of one application up to `now_ns`. `requests` are in the order in which they were sent."""

    def __init__(
        self,
        table: Table,
        application: TestedApplication,
        requests: Sequence[Attempt],
        normal: NormalBehavior,
        accepting: Intervals,
        now_ns: int,
    ) -> None:
        self._table, self._application, self._normal = table, application, normal
        sent = outages.relevant(requests)
        self.periods = [
            _settled(_sent_between(sent, since, until), until - normal.stall_ns, accepting)
            for since, until in _calm_periods(table, application, normal.first_fault_at, now_ns)
        ] or [[]]
        """The requests that count in each calm period."""
        self.requests = [request for period in self.periods for request in period]

    def lasting(self, *, with_uncertain: bool = False) -> LastingErrors | None:
        """Returns the first errors that are proved to last, or None. `with_uncertain` counts every late error."""
        # Failing some requests is no worse than failing all of them, so it may go on for at least as long.
        limit_ns = rules.deadline_ns(self._table.run, self._application)
        window_ns = min(max(rules.DEADLINE_MIN_NS, limit_ns), rules.HOLD_MAX_NS)
        for period in self.periods:
            if not period or period[-1].invoke.time - period[0].invoke.time < window_ns:
                continue
            for chain in _chains(period):
                certain = [position for position in chain if with_uncertain or self._is_certain(period, position)]
                times = [period[position].invoke.time for position in certain]
                for last, time in enumerate(times):
                    if time - times[0] < window_ns or not _is_steady(times, last):
                        continue
                    so_far = period[certain[0] : certain[last] + 1]
                    if len(so_far) >= PROOF_REQUESTS_MIN and self._exceeds_limit(so_far, deviations=3):
                        return LastingErrors(period[certain[0] : certain[-1] + 1], time)
        return None

    def suspicious(self, *, is_final: bool) -> list[Attempt]:
        """Returns the latest late errors if they may yet turn out to last, or else [].

        Between two faults, only the current period counts, and a shorter look is enough: later periods will show more.
        """
        requests = self.requests if is_final else self.periods[-1]
        if not (chains := _chains(requests)):
            return []
        chain = chains[-1]
        needed = CLEARED if is_final else min(GLANCE, 4 * chain[-1])
        if len(chain) >= PATTERN_MIN:
            needed = max(needed, min(UNRELATED, 6 * (chain[-1] - chain[0]) // (len(chain) - 1)))
        if len(requests) - chain[-1] > max(needed, 2 * outages.STREAK):
            return []
        # At a low rate, that many requests would take many minutes.
        if requests[-1].invoke.time - requests[chain[-1]].invoke.time > 2 * rules.DEADLINE_MIN_NS:
            return []
        return [requests[one] for one in chain] if self._exceeds_limit(requests[chain[0] :], deviations=1) else []

    def _exceeds_limit(self, requests: Sequence[Attempt], deviations: int) -> bool:
        """Returns True if more requests failed than allowed, by this many standard deviations."""
        allowed = self._normal.allowed_error_rate * len(requests)
        return error_rate(requests) * len(requests) > allowed + deviations * math.sqrt(allowed)

    def _is_certain(self, period: Sequence[Attempt], position: int) -> bool:
        """Returns False if a request may yet succeed, or may have failed for lack of CPU time."""
        table, (invoke, answer) = self._table, period[position]
        if answer is None:
            return False
        later = period[position + 1 : position + outages.STREAK]
        if sum(1 for one in later if one.is_ok and one.answer and one.answer.time < answer.time) >= outages.STREAK / 3:
            return True  # the machine was fast enough for the requests that overtook it
        hosts = rules.proxies(table, self._application) | {self._application.host} | leaders(table).at(invoke.time)
        shortage, took_ns = cpu.shortage(table, hosts, invoke.time, answer.time), answer.time - invoke.time
        return not shortage.stalls and (took_ns < TIMEOUT_MIN_NS or 2 * shortage.lost.length_ns < took_ns)


@derived
def of(table: Table, application: TestedApplication) -> LateErrors:
    """Returns the late errors of an application, given the table of a finished run."""
    requests, normal = applications.requests(table, application.via), rules.normal_behavior(table, application)
    until = rules.observed_until(table, application)
    return LateErrors(table, application, requests, normal, rules.accepting_writes(table), until)


def error_rate(requests: Sequence[Attempt]) -> float:
    """Returns the share of these requests that did not succeed."""
    return sum(1 for request in requests if not request.is_ok) / max(1, len(requests))


def _calm_periods(table: Table, application: TestedApplication, since: int, until: int) -> Iterator[Span]:
    for _, spans in groupby(rules.required(table, application, min(since, until), until), key=lambda span: span[2]):
        for start, end in Intervals(span[:2] for span in spans):
            yield from pairwise([start, *(time for time in rules.steps_at(table) if start < time < end), end])


def _sent_between(requests: Sequence[Attempt], since: int, until: int) -> Sequence[Attempt]:
    first, end = (bisect_left(requests, time, key=lambda one: one.invoke.time) for time in (since, until))
    return requests[first:end]


def _settled(requests: Sequence[Attempt], until: int, accepting: Intervals) -> list[Attempt]:
    """Returns the requests of a calm period that had no reason to fail. The next fault may hit those after `until`."""
    serving_at = min((one.answer.time for one in requests if one.answer and one.is_ok), default=FOREVER)
    return [one for one in _sent_between(requests, serving_at + SETTLE_NS, until) if one.invoke.time in accepting]


def _chains(requests: Sequence[Attempt]) -> list[list[int]]:
    """Returns the positions of the late errors, in groups that are `UNRELATED` to each other."""
    chains: list[list[int]] = []
    for position, (previous, request) in enumerate(pairwise(requests), 1):
        if previous.is_ok and not request.is_ok:
            if not chains or position - chains[-1][-1] > UNRELATED:
                chains.append([])
            chains[-1].append(position)
    return chains


def _is_steady(times: Sequence[int], last: int) -> bool:
    """Returns True unless the errors up to position `last` are few or dying down. The first third may have a flood."""
    third_ns = (times[last] - times[0]) // 3
    second, third = (bisect_left(times, times[0] + count * third_ns) for count in (1, 2))
    # The last error is not counted, because we chose to look just when it came.
    in_middle, at_end = third - second, last - third
    return in_middle >= 2 and at_end >= STEADY_SHARE * in_middle
