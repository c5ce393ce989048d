"""Who acted when, in a run whose candidates compete for a lease.  This is a part of `harness.common.timeline`.

    n2    act act act . . . . act act     lead  act act
          |-- span -|         |span |           |span |
          |-------- tenure ---------|     |-- tenure -|

The rules (docs/history.md, "Leases", has the checker's):

1.  A *tenure* is the acts of one candidate under one grant of the lease.  The next tenure begins with the first act
    after a `lead`, a `want`, a start of its process, or a change of its token.  What a probe sees may outlive the
    process, so there a start begins none.
2.  Under a probe, every silence ends a tenure.  If a tenure has neither a `lead` nor a token, so does a silence that
    is longer than the lease, or in which a rival came and went.  The silence of a pause is an exception: the checker
    cannot be sure of it, but a candidate that acts as soon as it resumes has hardly won the lease again.
    And a silence is longer here than for the checker, so that a slow probe is not a row of takeovers.
3.  A *span* is a part of a tenure without a silence.  A silence lasts more than `SILENCE_NS`, and more than twice the
    candidate's usual time between two acts.
4.  An act has the time of its op, which is the latest at which it may have happened.  So this shows what was seen,
    and the checker says what is sure.

    >>> tenures = Tenures(LeaseTerms("etcd", duration_s=4, takeover_s=6, grace_s=4))
    >>> for index, (time_s, host, folded) in enumerate([(1, "n2", 0), (5, "n2", 19), (9, "n3", 0)]):
    ...     _ = tenures.act(host, Op(index, time_s * 10**9, host, "info", "act"), Act(folded=folded))
    >>> [(tenure.host, tenure.since // 10**9, tenure.until // 10**9, tenure.acts) for tenure in tenures.all]
    [('n2', 1, 5, 21), ('n3', 9, 9, 1)]
    >>> [(since // 10**9, until // 10**9) for since, until in tenures.gaps(9 * 10**9)]
    [(5, 9)]

All times are nanoseconds of the run.
"""

from __future__ import annotations

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.schema import Act, Lead, LeaseTerms

SILENCE_NS = 1_000_000_000
FOLDED_NS = 35_000_000_000
"""A little more than the longest time between two `act` ops of a candidate that keeps acting."""


class ActingSpan(msgspec.Struct, gc=False):
    """Acts without a silence between them, from the first to the last."""

    since: int
    until: int
    op: int
    last_op: int
    acts: int = 1


class Tenure(msgspec.Struct):
    """The acts of one candidate under one grant of the lease."""

    host: str
    token: int | None
    spans: list[ActingSpan]
    """At least one, in the order of time."""
    is_announced: bool = False
    """Whether it has a `lead` or a token, so that the next one would show."""
    is_silent: bool = False
    """Whether the history says that no act has followed the last one."""

    @property
    def since(self) -> int:
        """The time of its first act."""
        return self.spans[0].since

    @property
    def until(self) -> int:
        """The time of its last act so far."""
        return self.spans[-1].until

    @property
    def acts(self) -> int:
        """The number of its acts, including those that were folded."""
        return sum(span.acts for span in self.spans)

    def goes_on(self, now: int) -> bool:
        """Whether the candidate still acts, as far as a growing history shows it."""
        return not self.is_silent and now - self.until < FOLDED_NS


class Tenures:
    """The tenures of a run, so far."""

    def __init__(self, lease: LeaseTerms) -> None:
        self.all: list[Tenure] = []
        """By their first act."""
        self._lease = lease
        self._lease_ns = round(lease.duration_s * 1e9)
        self._latest: dict[str, Tenure] = {}
        self._beginning: dict[str, Lead | None] = {}
        """The candidates whose next act begins a tenure, each with its `lead`."""
        self._resumed: dict[str, int] = {}
        self._down: set[str] = set()
        self._pace_ns: dict[str, int] = {}

    def of(self, host: str) -> list[Tenure]:
        """The tenures of one candidate."""
        return [tenure for tenure in self.all if tenure.host == host]

    def spans(self) -> list[tuple[ActingSpan, Tenure]]:
        """The spans of all tenures, by their first act."""
        return sorted(((span, tenure) for tenure in self.all for span in tenure.spans), key=lambda pair: pair[0].since)

    def during(self, host: str, since: int, until: int) -> Tenure | None:
        """A candidate's first tenure that touches this time."""
        return next((tenure for tenure in self.of(host) if tenure.since <= until and tenure.until >= since), None)

    def silence_ns(self, host: str) -> int:
        """The longest time between two acts of a candidate that is no silence."""
        return max(SILENCE_NS, 2 * self._pace_ns.get(host, 0))

    def gaps(self, until: int) -> list[tuple[int, int]]:
        """The times in which nobody acted, from the first act to `until`."""
        gaps, last = [], None
        for span, _ in self.spans():
            if last is not None and last < span.since <= until:
                gaps.append((last, span.since))
            last = max(last or 0, span.until) if span.since <= until else last
        silence_ns = max(map(self.silence_ns, self._latest), default=0)
        return gaps if last is None or until - last <= silence_ns else [*gaps, (last, until)]

    def announce(self, host: str, lead: Lead | None = None) -> None:
        """Applies a `lead`, or without one a `want`."""
        self._beginning[host] = lead
        self._silence(host)

    def restart(self, host: str) -> None:
        """Applies the start of a candidate's process."""
        if not self._lease.probed:
            self._down.discard(host)
            self.announce(host)

    def stop(self, host: str) -> None:
        """Applies the end of a candidate's process.  Its last acts may still be on their way."""
        if not self._lease.probed:
            self._down.add(host)
            self._silence(host)

    def resume(self, host: str, time: int) -> None:
        """Applies the end of a pause or a stall."""
        self._resumed[host] = time

    def act(self, host: str, op: Op, act: Act, is_last: bool = False) -> Tenure:
        """Applies an `act`, and returns its tenure.  `is_last` says that a silence followed it."""
        tenure = self._latest.get(host)
        span = ActingSpan(op.time, op.time, op.index, op.index)
        if tenure is None or (not act.folded and self._begins_tenure(tenure, op.time, act.token)):
            lead = self._beginning.pop(host, None)
            tenure = self._latest[host] = Tenure(host, lead.token if lead else None, [span], lead is not None)
            self.all.append(tenure)
        else:
            self._extend(tenure, span, act)
        tenure.token = tenure.token if act.token is None else act.token
        tenure.is_announced |= tenure.token is not None
        tenure.is_silent = is_last or host in self._beginning or host in self._down
        return tenure

    def forget(self, oldest: int) -> None:
        """Drops what ended before this time, except for the last span of each candidate."""
        self.all = [tenure for tenure in self.all if tenure.until >= oldest or self._latest[tenure.host] is tenure]
        for tenure in self.all:
            tenure.spans[:-1] = [span for span in tenure.spans[:-1] if span.until >= oldest]

    def _silence(self, host: str) -> None:
        if host in self._latest:
            self._latest[host].is_silent = True

    def _begins_tenure(self, latest: Tenure, time: int, token: int | None) -> bool:
        host, silence_ns = latest.host, self.silence_ns(latest.host)
        if host in self._beginning or (None not in (token, latest.token) and token != latest.token):
            return True
        # Until its pace is known, the first acts of a slow probe look like silences.
        if time - latest.until <= (silence_ns if host in self._pace_ns else max(silence_ns, self._lease_ns // 2)):
            return False
        if host in self._resumed and latest.until < self._resumed[host] and time - self._resumed[host] <= silence_ns:
            return False
        rivals = (other for other in self._latest.values() if other.since > latest.since and other.until > latest.until)
        has_moved = time - latest.until > self._lease_ns or any(not rival.goes_on(time) for rival in rivals)
        return self._lease.probed or (has_moved and not latest.is_announced)

    def _extend(self, tenure: Tenure, span: ActingSpan, act: Act) -> None:
        spans = tenure.spans
        span.until = span.since = max(span.since, spans[-1].until)
        spans.append(span)
        if act.folded:
            self._pace_ns[tenure.host] = (span.since - spans[-2].until) // (act.folded + 1)
            _join(spans, act.folded)
        # The first acts of a slow candidate look like silences until its pace is known.
        while len(spans) > 1 and spans[-1].since - spans[-2].until <= self.silence_ns(tenure.host):
            _join(spans)


def _join(spans: list[ActingSpan], between: int = 0) -> None:
    """Makes one span of the last two, which have this many acts between them."""
    last = spans.pop()
    spans[-1].until, spans[-1].last_op = last.until, last.last_op
    spans[-1].acts += between + last.acts
