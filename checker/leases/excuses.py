"""The times that are not held against a candidate (docs/judging.md, "Excuses of a candidate").

No lease can stop a paused process from acting once more, or survive a store that forgets it.  So a *suspect time*, such
as an overlap, is compared with the times that such causes cover.  The rules:

1.  A pause that is long enough to cost the lease covers itself, and one grace after it.  More pauses earn no more.
2.  A store that loses data, and a dead manager of a service that acts, cover themselves and a tail.
3.  A bent clock covers as much of itself and a tail as it has gained or lost.  Another candidate's covers nothing.
4.  Short stalls cover nothing, but allow for their own length, and for half a lease at most.
5.  A cut, a refusal, a slow store or a restart of the store excuses nothing.
6.  A slow disk stalls its candidate for the delay of one sync, at any time of the fault.  A long delay is a pause.
    A throttled CPU does the same with its delay.  Neither acquits for more than that delay and the grace.

Example: the lease and the grace are 15 s.  A is paused from 0 to 25 s, and B takes over at 17 s.

    A acts until 35 s    the overlap from 17 to 35 s is covered             a limit
    A acts until 60 s    20 s of it are not                                 a violation
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.leaderships import earliest
from onethrone.checker.leases.record import LeaseRecord, SizedFault
from onethrone.checker.leases.spans import Span, Spans
from onethrone.checker.results import Reason, seconds
from onethrone.checker.wrong_names import BACKOFF_MAX_NS

EXCUSES = {
    "paused": "a candidate was paused",
    "outlived": "a service outlived the candidate that manages it",
    "store-lost-data": "the store lost data",
    "no-store": "the candidates could not reach each other",
    "clock": "a clock was wrong",
    "stalled": "a candidate stalled briefly",
}
"""Each value of `Violation.excuse`, and a clause for it that follows "after"."""

LEASE_ASSUMED = "lease-assumed"
UNSIZED_CLOCK = Reason("old-history", "a clock was wrong, and this history does not say by how much")


class Stall(NamedTuple):
    """A time in which a host was paused, throttled, starved or waiting for its disk, in nanoseconds of the run."""

    since: int
    until: int
    length_ns: int
    """The longest time for which the host stood still in it."""
    starved: bool

    @property
    def is_partial(self) -> bool:
        """Whether the host may have run for most of it."""
        return self.starved or self.length_ns < self.until - self.since


class Judgment(NamedTuple):
    """What the excuses make of a suspect time."""

    excuse: str | None
    """A key of `EXCUSES`; None if the time is not excused."""
    covered_ns: int
    doubt: Reason | None
    """Why it is neither an accusation nor an acquittal."""


def assumed_lease(record: LeaseRecord) -> Reason:
    """Returns the doubt about an accusation that depends on a length of the lease which nobody stated."""
    length = f"{record.lease.duration_s:g} s"
    return Reason(LEASE_ASSUMED, f"it depends on the lease time, and {length} is only a guess (state --lease-time)")


class Excuses:
    """Judges suspect times of the run in `record`."""

    def __init__(self, record: LeaseRecord) -> None:
        self._record = record
        self._leaderships = record.leaderships
        self._lease = lease = record.lease
        self._tail_ns = max(lease.duration_ns, lease.grace_ns)
        self._stalls = {host: self._stalls_of(host) for host in record.candidates}
        self._pauses = self._pauses_by_host(partial=True)
        self._whole_pauses = self._pauses_by_host(partial=False)
        self._any_pauses = {
            host: Spans((s.since, s.until) for s in stalls if self._is_long(s) or not s.starved)
            for host, stalls in self._stalls.items()
        }
        """What the pauses would be if the lease were shorter than we assume."""
        self._unknown = Spans(record.spans("unknown"))
        self._others: dict[tuple[str, ...], dict[str, Spans]] = {}

    def judge(self, hosts: Sequence[str], since: int, until: int) -> Judgment:
        """Judges the suspect time from `since` to `until`, in ns, of one or two candidates."""
        allowance_ns = self._allowance_ns(hosts, since, until)
        by_excuse = self._covers(hosts, since, until, allowance_ns, self._pauses)
        covered_ns = _union(by_excuse).covered_ns(since, until)
        if until - since - covered_ns > allowance_ns:
            return Judgment(None, covered_ns, self._doubt_about_accusing(hosts, since, until, allowance_ns))
        excuse = next((name for name, spans in by_excuse if Spans(spans).covered_ns(since, until)), "stalled")
        without_clocks_ns = until - since - _union(by_excuse[:-1]).covered_ns(since, until)
        if without_clocks_ns > allowance_ns and any(f.size is None for f in self._clock_faults(hosts, since, until)):
            return Judgment(excuse, covered_ns, UNSIZED_CLOCK)
        return Judgment(excuse, covered_ns, self._doubt_about_acquitting(hosts, since, until, allowance_ns))

    def _stalls_of(self, host: str) -> list[Stall]:
        stalls = [Stall(since, until, until - since, False) for since, until in self._record.spans("paused", host)]
        for fault in self._record.stall_faults:
            if host in fault.hosts and fault.size is not None and fault.size.delay_s:
                length_ns = min(round(fault.size.delay_s * 1e9), fault.until - fault.since)
                stalls.append(Stall(fault.since, fault.until, length_ns, False))
        for period in self._record.cluster.fault_state.starvation.periods.get(host, []):
            length_ns = period.until - period.since if period.delay_ns is None else period.delay_ns
            stalls.append(Stall(period.earliest, period.latest, length_ns, True))
        return stalls

    def _is_long(self, stall: Stall) -> bool:
        return 2 * stall.length_ns >= self._lease.duration_ns

    def _pauses_by_host(self, partial: bool) -> dict[str, Spans]:
        return {
            host: Spans((s.since, s.until) for s in stalls if self._is_long(s) and (partial or not s.is_partial))
            for host, stalls in self._stalls.items()
        }

    def _stalls_touching(self, host: str, since: int, until: int) -> list[Stall]:
        return [stall for stall in self._stalls[host] if stall.since <= until and stall.until >= since]

    def _allowance_ns(self, hosts: Sequence[str], since: int, until: int) -> int:
        lease_ns = self._lease.duration_ns
        stalled_ns = max(
            sum(s.length_ns for s in self._stalls_touching(host, since - lease_ns, until) if not self._is_long(s))
            for host in hosts
        )
        return self._lease.tolerance_ns + min(stalled_ns, lease_ns // 2)

    def _covers(
        self, hosts: Sequence[str], since: int, until: int, allowance_ns: int, pauses: dict[str, Spans]
    ) -> list[tuple[str, list[Span]]]:
        """The excuses in the order of their precedence, each with the times near the suspect one that it covers."""
        paused = [span for host in hosts for span in pauses[host].touching(since, until)]
        paused += [span for host in hosts for span in self._grace(pauses[host], since, allowance_ns)]
        key = tuple(sorted(hosts))
        if key not in self._others:
            self._others[key] = self._other_excuses(key)
        others = [(name, spans.touching(since, until)) for name, spans in self._others[key].items()]
        covers = [("outlived" if self._lease.probed else "paused", paused), *others]
        return [*covers, ("clock", self._clock_errors(hosts, since, until, _union(covers)))]

    def _clock_faults(self, hosts: Sequence[str], since: int, until: int) -> list[SizedFault]:
        concerned = {*hosts, *self._record.cluster.voters}
        return [
            fault
            for fault in self._record.clock_faults
            if fault.since <= until and fault.until + self._tail_ns >= since and concerned.intersection(fault.hosts)
        ]

    def _clock_errors(self, hosts: Sequence[str], since: int, until: int, covered: Spans) -> list[Span]:
        """The earliest parts of the suspect time that only wrong clocks cover, as far as their errors add up."""
        faults = self._clock_faults(hosts, since, until)
        wrong = Spans((fault.since, fault.until + self._tail_ns) for fault in faults)
        left_ns, parts = sum(fault.error_ns(until) for fault in faults), []
        for gap_since, gap_until in covered.gaps(since, until) if faults else ():
            for start, end in wrong.touching(gap_since, gap_until):
                length_ns = min(left_ns, min(end, gap_until) - max(start, gap_since))
                if length_ns > 0:
                    parts.append((max(start, gap_since), max(start, gap_since) + length_ns))
                    left_ns -= length_ns
        return parts

    def _grace(self, pauses: Spans, since: int, allowance_ns: int) -> list[Span]:
        """The one grace that a host's pauses earn, if any."""
        spans, left_ns = pauses.spans, self._lease.grace_ns
        position = bisect_right(spans, (since + allowance_ns, 2 * FOREVER))
        if position and spans[position - 1][1] >= since - left_ns:
            position -= 1
        if position == len(spans):
            return []
        start = resumed = spans[position][1]
        for paused, next_resumed in spans[position + 1 :]:
            if paused - resumed >= left_ns:
                break
            left_ns, resumed = left_ns - (paused - resumed), next_resumed
        return [(start, resumed + left_ns)]

    def _other_excuses(self, hosts: tuple[str, ...]) -> dict[str, Spans]:
        record, lease = self._record, self._lease
        downs = [span for host in hosts for span in self._downs_in_office(host)] if lease.probed else []
        if lease.probed and record.ended is not None:  # the run itself stops the managers
            downs.append((record.ended, FOREVER))
        apart = [(since, until + min(until - since, BACKOFF_MAX_NS)) for since, until in record.spans("apart", *hosts)]
        return {
            "outlived": Spans(downs).extended(record.cluster.run.boot_ns + self._tail_ns),
            "store-lost-data": Spans(record.spans("data-loss")).extended(self._tail_ns),
            "no-store": Spans(apart).extended(lease.takeover_ns),
        }

    def _downs_in_office(self, host: str) -> list[Span]:
        """The times in which a host was down and may have held the lease.  Nothing outlives a waiting candidate."""
        own = (leadership.acts for leadership in self._leaderships if leadership.host == host)
        held = Spans((earliest(acts[0]), acts[-1].latest + self._lease.duration_ns) for acts in own)
        return [span for span in self._record.spans("down", host) if held.touching(*span)]

    def _doubt_about_accusing(self, hosts: Sequence[str], since: int, until: int, allowance_ns: int) -> Reason | None:
        if self._unknown.touching(since - self._tail_ns, until):
            return Reason("in-doubt", "a fault with unknown effects may have been active")
        if self._lease.assumed:
            covers = self._covers(hosts, since, until, allowance_ns, self._any_pauses)
            if _union(covers).touching(since, since):
                return assumed_lease(self._record)
        return None

    def _doubt_about_acquitting(self, hosts: Sequence[str], since: int, until: int, allowance_ns: int) -> Reason | None:
        """A partial stall covers all of its time, but the host is known to have lost only its delay."""
        grace_ns = self._lease.grace_ns
        covers = self._covers(hosts, since, until, allowance_ns, self._whole_pauses)
        if until - since - _union(covers).covered_ns(since, until) <= allowance_ns:
            return None
        for host in hosts:
            for stall in self._stalls_touching(host, since - grace_ns, until):
                is_exceeded = until - since > stall.length_ns + grace_ns + allowance_ns
                if stall.is_partial and self._is_long(stall) and is_exceeded:
                    late = f"{host} ran up to {seconds(stall.length_ns)} s late"
                    if stall.starved:
                        return Reason("starved", f"{late} for lack of CPU time")
                    return Reason("stall-unclear", f"{late} at a time, because of a slow disk or a throttled CPU")
        return None


def _union(by_excuse: list[tuple[str, list[Span]]]) -> Spans:
    return Spans(span for _, spans in by_excuse for span in spans)
