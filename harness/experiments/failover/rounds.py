"""What happened in each round of a run, read from its history.

A round lasts from the start of one fault to that of the next.  Two durations are measured in it:

    leader    n1 ==========|                    |===== n2 ====================|== n3 ====     without a leader: a
                           |<------- a -------->|                             |< b (shorter)
    writes    || || | || |                           | || || | || | || | || ||    || | ||     without writes: c
                          |<----------- c ---------->|

*   *Without a leader* is the longest such time in the account of time (`checker.time_account`).  It ends when a quorum
    follows a leader.  Where the fault itself takes the leader or its quorum, it begins when the first host began the
    fault.  A round in which the leader was not lost has 0.
*   *Without writes* is the longest time between two acknowledged writes, of all clients together.  Some time passes
    between two writes even when nothing is wrong (`quiet_ms`).

A round also has its change of leader, as the run's report finds it.  The two lengths can differ: a paused leader may
come back without any change, and one time without a leader may hold several.

Where a run has many groups, the one that was made last is measured.  With one group for clients, that is theirs.

Silence proves the lack of a leader only if all reports arrived.  So the rounds of a run whose history is not
complete are unknown.
"""

from __future__ import annotations

import bisect
from collections.abc import Iterable
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple

import msgspec

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import HistoryError, Op, ordered, read
from onethrone.checker.parsing import parse_value
from onethrone.checker.promises.convergence import bound_ns
from onethrone.checker.schema import End, FaultOp, InvalidValue, Phase, RunOp, Started
from onethrone.checker.time_account import TimeAccount
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.leader_changes import leader_changes
from onethrone.harness.results.groups import of_measured_group

QUIET_NS = 1_000_000_000
"""The time before a fault in which writes show how often they come."""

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
    takeover_ms: Milliseconds | None = None
    overlap_ms: Milliseconds | None = None
    """With a lease, these two take the place of the other durations (`lease_rounds`)."""
    change: LeaderChange | None = None
    """The first change of leader in a measured round; None if the leader stayed, or came back without an election."""


class RunRounds(NamedTuple):
    """What a run shows: its rounds by fault, and the version that the servers report, if they do."""

    by_fault: dict[str, list[Round]]
    version: str = ""


class _FaultStart(msgspec.Struct):
    """The fields of a fault's op that the checkers do not validate."""

    began: dict[str, Annotated[int, msgspec.Meta(gt=-(1 << 62), lt=1 << 62)]] | None = None


class _CurrentRound:
    """The round in progress."""

    def __init__(self, fault: str, name: str, invoked: int) -> None:
        self.fault = fault
        self.name = name
        self.invoked = self.start_ns = self.confirmed_ns = invoked
        self.verified = False
        self.starved = False

    def without_leader_ns(self, since: int, until: int) -> int:
        """The length that this time without a leader has in the round."""
        return until - (self.start_ns if since <= self.confirmed_ns else since)


def read_rounds(folder: Path) -> RunRounds:
    """The rounds of a run that were over when its history ended.  Raises HistoryError."""
    try:
        return rounds_of(read(folder), folder.name)
    except (InvalidValue, msgspec.ValidationError) as problem:
        raise HistoryError(folder, None, str(problem)) from None


def rounds_of(ops: Iterable[Op], run: str = "") -> RunRounds:
    """The rounds of a history's ops, which are read twice; `run` names the folder."""
    reader = _RoundsReader(run)
    for op in ordered(of_measured_group(ops)):
        reader.feed(op)
    return reader.finish()


class _RoundsReader:
    """One pass over one history."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._version = ""
        self._run: RunOp | None = None
        self._cluster: ClusterState
        self._account: TimeAccount
        self._writes: list[int] = []
        """When each was acknowledged."""
        self._ops: list[Op] = []
        """Copies of all other ops, since parsing changes them."""
        self._changes: list[LeaderChange] = []
        self._current: _CurrentRound | None = None
        self._closed: list[tuple[_CurrentRound, int, int, int]] = []
        """Rounds, when they ended, their longest time without a leader, and how long one had lasted by their end."""
        self._complete = False

    def feed(self, op: Op) -> None:
        if type(op.process) is int:
            if op.f == "create" and op.type == "ok":
                self._writes.append(op.time)
            return
        raw = op.value or {}
        self._ops.append(msgspec.structs.replace(op))
        try:
            if not parse_value(op, self._run):
                return
        except InvalidValue:
            if self._run is None:
                raise
            return  # the checkers say what is wrong with it
        value = op.value
        if type(value) is RunOp:
            self._run, self._cluster = value, ClusterState(value)
            self._account = TimeAccount(self._cluster, record=True)
            return
        self._advance(op, raw)
        self._cluster.feed(op)
        self._account.feed(op)
        if self._current is not None:
            self._update_round(self._current, op, raw)

    def _advance(self, op: Op, raw: dict[str, Any]) -> None:
        """Start and end rounds, and note the version and whether the history is complete."""
        value = op.value
        if type(value) is FaultOp and value.step == "start" and op.type == "invoke":
            self._close(op.time)
            self._current = _CurrentRound(fault_name(op.f, str(raw.get("shape") or "")), str(raw.get("fault")), op.time)
        elif type(value) is Phase and value.phase == "majority":
            self._close(op.time)
        elif type(value) is Started:
            self._version = str(raw.get("version") or self._version)
        elif type(value) is End:
            self._complete = all_arrived(value, self._cluster.run)

    def _update_round(self, round_: _CurrentRound, op: Op, raw: dict[str, Any]) -> None:
        """Apply an op to the round in progress."""
        round_.starved |= self._cluster.fault_state.starvation.now != 0
        if type(op.value) is FaultOp and op.value.step == "start" and op.type == "ok":
            round_.verified, round_.confirmed_ns = bool(raw.get("evidence")), op.time
            round_.start_ns = min((msgspec.convert(raw, _FaultStart).began or {}).values(), default=round_.start_ns)

    def _close(self, now: int) -> None:
        round_, self._current = self._current, None
        if round_ is not None:
            outages, since = self._account.outages, self._account.leaderless_since
            lengths = [round_.without_leader_ns(*outage) for outage in outages if outage[1] > round_.invoked]
            open_ns = 0 if since is None else round_.without_leader_ns(since, now)
            self._closed.append((round_, now, max([0, *lengths]), open_ns))
        self._account.outages.clear()

    def finish(self) -> RunRounds:
        self._writes.sort()
        self._changes = [change for change in leader_changes(self._ops) if change.old_leader]
        by_fault: dict[str, list[Round]] = {}
        for round_, *times in self._closed:
            by_fault.setdefault(round_.fault, []).append(self._round(round_, *times))
        return RunRounds(by_fault, self._version)

    def _round(self, round_: _CurrentRound, end_ns: int, longest_ns: int, open_ns: int) -> Round:
        outcome, at_s = self._outcome(round_, longest_ns, open_ns), round(round_.start_ns / 1e9, 3)
        if outcome not in ("led", "no leader"):
            return Round(outcome, self._name, at_s, fault=round_.name)
        first = bisect.bisect_left(self._writes, round_.start_ns)
        before = self._writes[bisect.bisect_left(self._writes, round_.start_ns - QUIET_NS) : first]
        during = self._writes[first : bisect.bisect_left(self._writes, end_ns)]
        return Round(
            outcome,
            self._name,
            at_s,
            None if open_ns else to_ms(longest_ns),
            _longest_ms([before[-1], *during, end_ns]) if before else None,
            _longest_ms(before) if len(before) > 1 else None,
            round_.name,
            change=next((change for change in self._changes if round_.invoked <= change.since < end_ns), None),
        )

    def _outcome(self, round_: _CurrentRound, longest_ns: int, open_ns: int) -> Outcome:
        if not self._complete:
            return "unknown"
        if not round_.verified:
            return "not verified"
        if round_.starved:
            return "starved"
        if max(open_ns, longest_ns) > bound_ns(self._cluster.run):
            return "no leader"
        return "unknown" if open_ns else "led"  # on a busy machine, the next fault may come too early


def fault_name(kind: str, shape: str) -> str:
    """What `--faults` calls a fault."""
    return shape if kind == "partition" and shape else kind


def all_arrived(end: End, run: RunOp) -> bool:
    """Whether every report that the hosts wrote is in the history."""
    streams = [end.streams.get(host) for host in run.ensemble]
    return all(s is not None and s.sent is not None and s.sent == s.received for s in streams)


def _longest_ms(times: list[int]) -> float:
    return to_ms(max(after - before for before, after in pairwise(times)))


def to_ms(ns: int) -> float:
    """Nanoseconds as milliseconds, to the microsecond."""
    return round(ns / 1e6, 3)
