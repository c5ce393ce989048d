"""What happened in each round of a run, read from its history.

A round lasts from the start of one fault to that of the next.  Two durations are measured in it:

    leader    n1 ==========|                    |===== n2 ====================|== n3 ====     without a leader: a
                           |<------- a -------->|                             |< b (shorter)
    writes    || || | || |                           | || || | || | || | || ||    || | ||     without writes: c
                          |<----------- c ---------->|

*   *Without a leader* is the longest such time in the account of time (`checker.account`).  It ends when a quorum
    follows a leader.  Where the fault itself takes the leader or its quorum, it begins when the first host began the
    fault.  A round in which the leader was not lost has 0.
*   *Without writes* is the longest time between two acknowledged writes, of all clients together.  Some time passes
    between two writes even when nothing is wrong (`quiet_ms`).

A round also has its change of leader, as the run's report finds it.  The two lengths can differ: a paused leader may
come back without any change, and one time without a leader may hold several.

Where a run has many groups, the one that was made last is measured.  With one group for clients, that is theirs.

Where candidates compete for a lease, two other durations are measured:

    fault          |
    n2    act act act act act act act
    n3             :              act act act act
                   |<- takeover ->|<--->| overlap

*   *Takeover* is the time from the fault to the first act of another candidate.  A round in which the old candidate
    kept the lease has none.  That act may be a stale holder's, so the round need not have a change of leader.
*   *Overlap* is the longest time for which two candidates surely acted at once, as the checker found it, whether it is
    a violation or a limit.  It is 0 in most rounds.

A round fails if nobody acted for longer than the bound of `lease_failover`.  It is *contested*, and not measured, if
another candidate was still acting when the fault began.

Silence proves the lack of a leader only if all reports arrived.  So the rounds of a run whose history is not
complete are unknown.
"""

from __future__ import annotations

import bisect
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise
from pathlib import Path
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from onethrone.checker import account
from onethrone.checker.history import HistoryError, Op, ordered, read
from onethrone.checker.results import seconds
from onethrone.checker.schema import LeaseTerms
from onethrone.checker.verdict import check
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.report.changes.elections import elections_of
from onethrone.harness.report.changes.lease_failovers import lease_failovers_of
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.report.timeline.connectivity import table_of
from onethrone.harness.results.groups import of_measured_group
from onethrone.nemesis.fault_types.members import ReplaceMember

QUIET_NS = 1_000_000_000
"""The time before a fault in which writes show how often they come."""
HARMLESS_LEASES = 0.1
"""A host that was late by less than this does not spoil a round: takeovers vary by more."""

Outcome = Literal["led", "no leader", "not verified", "starved", "contested", "unknown"]
"""led           there was a leader again within the bound, or all the time
no leader     there was none within the bound of `convergence`
not verified  no host confirmed the fault, so nothing was measured
starved       a host was short of CPU time, so the durations say nothing about the system
contested     two candidates for a lease were acting when the fault began
unknown       reports are missing, or the round ended too early to tell"""

Milliseconds = Annotated[float, msgspec.Meta(ge=-1e15, le=1e15)]
"""Any difference of two times in a history."""


class Round(msgspec.Struct, frozen=True):
    """One fault, and what it cost.  A duration that was not measured is None."""

    outcome: Outcome
    run: str
    """The folder of its run."""
    at_s: float
    """When the fault began, in seconds of the run."""
    without_leader_ms: Milliseconds | None = None
    without_writes_ms: Milliseconds | None = None
    quiet_ms: Milliseconds | None = None
    """The longest time between two writes in the second before the fault."""
    fault: str = ""
    """Its id in the schedule."""
    lease_failover_ms: Milliseconds | None = None
    overlap_ms: Milliseconds | None = None
    """With a lease, these two take the place of the other durations."""
    change: LeaderChange | None = None
    """The first change of leader in a measured round; None if the leader stayed, or came back without an election."""
    without_work_ms: Milliseconds | None = None
    """With a lease, the longest time in which no candidate acted."""


class RunRounds(NamedTuple):
    """What a run shows: its rounds by fault, and the version that the servers report, if they do."""

    by_fault: dict[str, list[Round]]
    version: str = ""


def read_rounds(folder: Path) -> RunRounds:
    """The rounds of a run that were over when its history ended.  Raises HistoryError."""
    try:
        if lease := Timeline.of(islice(read(folder), 1)).lease:
            return RunRounds(_LeaseRounds(folder, lease).by_fault())
        return rounds_of(read(folder), folder.name)
    except msgspec.ValidationError as problem:
        raise HistoryError(folder, None, str(problem)) from None


def rounds_of(ops: Iterable[Op], run: str = "") -> RunRounds:
    """The rounds of a history's ops, which are read twice; `run` names the folder."""
    writes, others = [], []
    for op in of_measured_group(ops):
        if type(op.process) is not int:
            others.append(op)
        elif op.f == "create" and op.type == "ok":
            writes.append(op.time)
    versions = [as_dict(op.value).get("version") for op in others if op.f == "started"]
    version = next(filter(None, reversed(versions)), "")
    return RunRounds(_ServerRounds(run, list(ordered(others)), sorted(writes)).by_fault(), str(version))


class _RoundsReader(ABC):
    """Divides a run into rounds, and sets aside those that say nothing.  A subclass measures the others.

    Args:
        name: The folder of the run.
        ops: Its history, in the order of time.  The ops of clients may be left out.
    """

    def __init__(self, name: str, ops: Sequence[Op]) -> None:
        self._name, self._ops = name, ops
        self.timeline = Timeline.of(ops)
        self._table = table_of(ops, self.timeline)
        self.harmless_ns = 0
        """A host that was late by less than this does not spoil a round."""

    @abstractmethod
    def spans(self) -> Iterable[tuple[InjectedFault, int, int]]:
        """The fault of each round, and when the round starts and ends."""

    @abstractmethod
    def measure(self, round_: Round, fault: InjectedFault, end_ns: int) -> Round:
        """Fills in the durations, the change of leader and the outcome of a round."""

    def by_fault(self) -> dict[str, list[Round]]:
        """The rounds, by what `--faults` calls their fault."""
        stalls, is_complete = list(self._stalls()), self._all_arrived()
        by_fault: dict[str, list[Round]] = {}
        for fault, start_ns, end_ns in self.spans():
            round_ = Round("unknown", self._name, seconds(fault.took_effect), fault=fault.id)
            if is_complete and fault.outcome != "verified":
                round_ = replace(round_, outcome="not verified")
            elif is_complete and any(since < end_ns and until > start_ns for since, until in stalls):
                round_ = replace(round_, outcome="starved")
            elif is_complete:
                round_ = self.measure(round_, fault, end_ns)
            by_fault.setdefault(_name(fault), []).append(round_)
        return by_fault

    def _all_arrived(self) -> bool:
        """Whether every report that the hosts wrote is in the history."""
        run, end = self.timeline.run, self.timeline.end
        if run is None or end is None:
            return False
        streams = [end.streams.get(host) for host in run.ensemble]
        return all(s is not None and s.sent is not None and s.sent == s.received for s in streams)

    def _stalls(self) -> Iterator[tuple[int, int]]:
        """The times in which a host was short of CPU time."""
        starved: dict[int | str, int] = {}
        for op in self._ops:
            if op.f == "starved":
                starved.setdefault(op.process, op.time)
            elif op.f == "recovered" and op.process in starved:
                since, late_ns = starved.pop(op.process), as_dict(op.value).get("longest_ns")
                if not (isinstance(late_ns, int) and late_ns < self.harmless_ns):
                    yield since, op.time
        yield from ((since, self.timeline.now) for since in starved.values())


class _ServerRounds(_RoundsReader):
    """Measures servers that elect their leader.  `writes` has the time of each acknowledgment, in order."""

    def __init__(self, name: str, ops: Sequence[Op], writes: list[int]) -> None:
        super().__init__(name, ops)
        self._writes = writes
        self._changes = [change.plain() for change in elections_of(self.timeline, self._table) if change.old_leader]

    def spans(self) -> Iterator[tuple[InjectedFault, int, int]]:
        faults = [fault for fault in self.timeline.faults.values() if fault.requested is not None]
        faults.sort(key=lambda fault: fault.since)
        recoveries = [phase.time for phase in self.timeline.phases if phase.phase == "majority"]
        for position, fault in enumerate(faults, 1):
            ends = [time for time in recoveries if time > fault.since]
            if ends := ends + [following.since for following in faults[position : position + 1]]:
                yield fault, fault.since, min(ends)

    def measure(self, round_: Round, fault: InjectedFault, end_ns: int) -> Round:
        start_ns, longest_ns, open_ns = fault.took_effect, 0, 0
        is_gradual = fault.type == ReplaceMember.name  # its start is a whole procedure
        for since, until in account.outages(self._table):
            began = start_ns if since <= (fault.started or fault.since) and not is_gradual else since
            if fault.since < until <= end_ns:
                longest_ns = max(longest_ns, until - began)
            elif since < end_ns < until:
                open_ns = end_ns - began
        is_late = max(open_ns, longest_ns) > self._table.run.convergence_ns
        if open_ns and not is_late:  # on a busy machine, the next fault may come too early
            return round_
        first = bisect.bisect_left(self._writes, start_ns)
        before = self._writes[bisect.bisect_left(self._writes, start_ns - QUIET_NS) : first]
        during = self._writes[first : bisect.bisect_left(self._writes, end_ns)]
        return replace(
            round_,
            outcome="no leader" if is_late else "led",
            without_leader_ms=None if open_ns else to_ms(longest_ns),
            without_writes_ms=_longest_ms([before[-1], *during, end_ns]) if before else None,
            quiet_ms=_longest_ms(before) if len(before) > 1 else None,
            change=next((change for change in self._changes if fault.since <= change.since < end_ns), None),
        )


class _LeaseRounds(_RoundsReader):
    """Measures candidates that compete for a lease."""

    def __init__(self, folder: Path, lease: LeaseTerms) -> None:
        super().__init__(folder.name, list(ordered(read(folder))))
        verdict = check(folder)
        violations = [violation for result in verdict.results for violation in result.violations]
        self._overlaps = [finding for finding in (*violations, *verdict.limits) if finding.code == "overlap"]
        self._changes = [failover.plain() for failover in lease_failovers_of(self.timeline)]
        self._lease, self.harmless_ns = lease, round(HARMLESS_LEASES * lease.duration_ns)

    def spans(self) -> Iterator[tuple[InjectedFault, int, int]]:
        faults = sorted(self.timeline.faults.values(), key=lambda fault: fault.since)
        times = [*(fault.took_effect for fault in faults), self.timeline.shutdown]
        recoveries = [phase.time for phase in self.timeline.phases if phase.phase == "majority"]
        is_cut_short = bool(faults) and max(recoveries, default=-1) < faults[-1].since
        return zip(faults[:-1] if is_cut_short else faults, times, times[1:], strict=False)

    def measure(self, round_: Round, fault: InjectedFault, end_ns: int) -> Round:
        start_ns, leaderships = fault.took_effect, self.timeline.lease_leaderships
        hit = set(fault.targets).difference(self.timeline.voters)  # a fault of the store makes nobody a rival
        rivals = [span for span, leadership in leaderships.spans() if hit and leadership.host not in hit]
        first_ns = next((span.since for span in rivals if span.until > start_ns and span.since < end_ns), None)
        gaps = [(max(since, start_ns), until) for since, until in leaderships.gaps(self._table, end_ns)]
        if first_ns is not None and first_ns < start_ns:
            return replace(round_, outcome="contested")
        longest_ns = max([0, *(until - since for since, until in gaps)])
        round_ = replace(round_, without_work_ms=to_ms(longest_ns))
        if longest_ns > self._lease.failover_deadline_ns:
            return replace(round_, outcome="no leader")
        if first_ns is None and gaps and gaps[-1][1] == end_ns:
            return round_
        overlaps_s = [found.numbers["overlap_s"] for found in self._overlaps if start_ns <= (found.since or 0) < end_ns]
        return replace(
            round_,
            outcome="led",
            lease_failover_ms=None if first_ns is None else to_ms(first_ns - start_ns),
            overlap_ms=1000.0 * max(overlaps_s, default=0),
            change=next((change for change in self._changes if start_ns <= change.until < end_ns), None),
        )


def _name(fault: InjectedFault) -> str:
    """What `--faults` calls it."""
    if fault.type == ReplaceMember.name:
        return "replace-leader" if fault.aimed_at.startswith("leader") else "replace-follower"
    return fault.shape if fault.type == "partition" and fault.shape else fault.type


def _longest_ms(times: list[int]) -> float:
    return to_ms(max(after - before for before, after in pairwise(times)))


def to_ms(ns: int) -> float:
    """Nanoseconds as milliseconds, to the microsecond."""
    return round(ns / 1e6, 3)
