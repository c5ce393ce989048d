"""Cross-checks suspected liveness violations, for systems whose reports may be incomplete.

The model (docs/judging.md, "Cross-checking reports").  `convergence` and `stepping-down` accuse a server of what it did
*not* report.  But a log can drop a line, and a pattern can miss one.  So in a run with `complete_reports: false`, each
suspected violation is checked against three kinds of *witness*: replies to `status` requests, acknowledged writes, and
followers that name a leader which has not said that it leads (`Naming`).

The time of a witness that contradicts the reports is not counted.  The time before and after it is still judged:

    reports    n1 has no leader ------------------------------------------|
    write via n1                     |--ok--|
    judged     |<------------------->|      |<--------------------------->|

This takes a second pass over the history, so it is done only if there is a suspected violation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol, runtime_checkable

import msgspec

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.excuses import Excuse, Wait, waits
from onethrone.checker.history import Op, Process
from onethrone.checker.intervals import FOREVER, RoleInterval, followed_times
from onethrone.checker.results import Reason, seconds
from onethrone.checker.schema import RunOp, StatusAnswer
from onethrone.checker.wrong_names import CACHED

QUOTE_CHARS = 200
"""Maximum number of characters that a reason quotes of a line."""


class Naming:
    """A `follower` names `leader` during `interval`, and in `times` (ns) enough others may follow it too.

    That is a witness until the leader's own reports know better (`note`).  So a follower is no witness for a leader
    that has since died or stepped down.  Like a leadership, a naming must last for the time of failure detection.
    """

    def __init__(
        self, follower: str, leader: str, interval: RoleInterval, times: list[tuple[int, int]], run: RunOp
    ) -> None:
        self.follower = follower
        self.leader = leader
        self.interval = interval
        self.times = times
        self.until = FOREVER
        """The latest time, in ns, of the first report of the leader that knows better."""
        self._noticed_by = interval.since + run.detection_ns
        """A follower may be first to notice that the old leader is gone.  By then, in ns, the new one has too."""
        self._lasting_ns = run.detection_ns
        self._previous: StatusAnswer | None = None

    def note(self, report: Op, state: StatusAnswer | None) -> None:
        """Applies the leader's next `state`, with what it says; or its next `started` or `stopped`."""
        named, previous = self.interval.leader_ref[1], self._previous
        self._previous = state
        epoch, led = (None if each is None else each.epoch for each in (state, previous))
        steps_down = previous is not None and previous.role == "LEADING" and (state is None or state.role != "LEADING")
        ends = report.f == "stopped" or (steps_down and (named is None or led is None))
        is_over = named is not None and ((epoch or 0) > named or (steps_down and led == named))
        if is_over or (ends and report.latest >= self.interval.since) or report.earliest > self._noticed_by:
            self.until = min(self.until, report.latest)

    def lasting_times(self) -> list[tuple[int, int]]:
        """Returns the times, in ns, in which it is a witness, once the leader's reports have been noted."""
        times = [(since, min(until, self.until)) for since, until in self.times]
        return [(since, until) for since, until in times if until - since >= self._lasting_ns]


def find_namings(
    suspect: SuspectedViolation,
    intervals: Mapping[str, list[RoleInterval]],
    boots: Mapping[str, list[tuple[int, int]]],
    partners: Mapping[str, list[str]] | None,
    suffice: Callable[[list[str]], bool],
    run: RunOp,
) -> list[Naming]:
    """Finds where enough servers may follow one that a follower names.

    Args:
        suspect: The time without a leader.
        intervals: The roles of each server that can lead or follow in it.
        boots: By host, when its server ran without having reported a state, in ns.  Only then may any other server
            lead: at other times it is down, paused or cut off.
        partners: In a gray window, whom each of them reaches.  With None, all reach each other.
        suffice: Whether a leader and its followers are enough.
        run: The group.
    """
    namings = []
    for follower, own in sorted(intervals.items()):
        for interval in own:
            if interval.leads or interval.since > suspect.until or interval.until < suspect.since:
                continue
            leader = run.host(interval.leader_ref[0])
            able = [(-FOREVER, FOREVER)] if leader in intervals else boots.get(leader, [])
            near = {host: intervals[host] for host in (partners or {}).get(leader, intervals) if host != leader}
            shared = followed_times(leader, interval, near, suffice) if able and follower in near else []
            times = [(max(a, c, suspect.since), min(b, d, suspect.until)) for a, _, b, _ in shared for c, d in able]
            if times := [(since, until) for since, until in times if until - since >= run.detection_ns]:
                namings.append(Naming(follower, leader, interval, times, run))
    return namings


class SuspectedViolation:
    """A time in which `hosts` surely had to elect a leader or step down, and did not report doing so.

    Args:
        hosts: The members of a majority, or a leader.
        since: The start, in nanoseconds of the run.
        until: The end.
        failed_steps: The times within it in which a step of the nemesis was under way that then failed.
    """

    def __init__(self, hosts: frozenset[str], since: int, until: int, failed_steps: list[Excuse]) -> None:
        self.hosts = hosts
        self.since = since
        self.until = until
        self.failed_steps = failed_steps
        self.contradictions: list[Excuse] = []
        """The times in which a witness contradicts the reports."""
        self.witness: Op | Naming | None = None
        """The first one that does."""
        self.unmatched: dict[str, str] = {}
        """By host, the last line of an op `unmatched` before the end."""

    def waits(self, cluster: ClusterState, bound_ns: int) -> list[Wait]:
        """Returns the parts of the time that count against the servers."""
        starved = cluster.fault_state.starvation.excuses(self.hosts, self.since, self.until, cluster.error_ns)
        excuses = [*starved, *self.failed_steps, *self.contradictions]
        return waits(self.since, self.until, excuses, self.grown(cluster, bound_ns))

    def grown(self, cluster: ClusterState, bound_ns: int) -> int:
        """Returns the bound for this time, in ns: that of the promise, plus what faults can add."""
        return cluster.fault_state.grown(bound_ns, self.hosts, self.since, self.until)

    def contradicted_by_status(self, answer: Op) -> bool:
        """Whether this `status` of one of its hosts, from within its time, contradicts that host's reports."""
        return False

    def contradicted_by_write(self, server: str, invoked: int, acknowledged: int) -> bool:
        """Whether a write through one of its hosts, between these times in ns, contradicts that host's reports."""
        return False

    def namings(self, cluster: ClusterState) -> list[Naming]:
        """Returns the reports of followers that may contradict those of their leader."""
        return []

    def contradict(self, witness: Op | Naming, since: int, until: int, bound_ns: int) -> None:
        """Excludes the time of a witness, in ns.  Times within one bound of each other are merged to save memory."""
        self.witness = self.witness or witness
        if self.contradictions and -bound_ns <= since - self.contradictions[-1].until <= bound_ns:
            last = self.contradictions.pop()
            since, until = min(since, last.since), max(until, last.until)
        self.contradictions.append(Excuse(since, until, True))

    def contradiction(self, cluster: ClusterState, subject: str) -> Reason | None:
        """Returns the reason that replaces the violation, if there is a witness.  `subject` starts the message."""
        witness = self.witness
        if witness is None:
            return None
        if isinstance(witness, Naming):
            host = witness.leader
            proof = (
                f"{witness.follower} names {host} as its {cluster.run.words.leader} (op {witness.interval.since_op})"
            )
        else:
            host = witness.server or str(witness.process)
            proof = f"{host}'s status disagrees" if witness.f == "status" else f"a write through {host} succeeded"
            proof += f" (op {witness.index})"
        if host in self.unmatched:
            proof += f", and {host} logged a line that no pattern matched: {self.unmatched[host]!r}"
        advice = cluster.run.reports_from or "how its log is parsed"
        faults = cluster.fault_state.names.causes(cluster.run.ensemble, 0, self.until)
        if stale := [one for one in faults if one["lookups"].get("answer") in ("stale", CACHED)]:
            advice += f", and whether it took one server for another after {stale[0]['f']} {stale[0]['fault']}"
        times = f"for {seconds(self.until - self.since)} s starting at {seconds(self.since)} s"
        return Reason("contradicted", f"{subject} {times}, but {proof}; check {advice}", (host,))


Suspects = Mapping[str | None, Sequence[tuple[SuspectedViolation, int]]]


@runtime_checkable
class SuspectingChecker(Protocol):
    """A `Checker` whose violations are cross-checked."""

    bound_ns: int

    def close(self) -> Sequence[SuspectedViolation]:
        """Judges what is still open at the end of the history, and returns the suspected violations."""


def cross_check(
    ops: Iterable[Op],
    suspects: Suspects,
    written_group: str | None,
    clusters: Mapping[str | None, ClusterState],
) -> None:
    """Marks the times of the suspected violations that a witness contradicts.

    Args:
        ops: The whole history, in the order of the file.  It must have been validated.
        suspects: By group, each with the bound of its promise in nanoseconds.
        written_group: The group that clients write to.
        clusters: The state of each group at the end of the history.
    """
    invoked: dict[Process, Op] = {}
    followers = _FollowerWitnesses(suspects, clusters)
    for op in ops:
        if op.f in ("state", "started", "stopped", "unmatched"):
            followers.feed(op)
        elif op.f == "status" and op.process != "nemesis":
            for suspect, bound_ns in suspects.get(op.value.get("group"), ()):
                if _within(suspect, str(op.process), op.earliest, op.latest) and suspect.contradicted_by_status(op):
                    suspect.contradict(op, op.earliest, op.latest, bound_ns)
        elif op.f == "create" and type(op.process) is int:
            invoke = invoked.pop(op.process, None)
            if op.type == "invoke":
                invoked[op.process] = op
            elif op.type == "ok" and invoke is not None and invoke.value == op.value and op.server is not None:
                _check_write(op, op.server, invoke.time, suspects.get(written_group, ()))
    followers.contradict()


class _FollowerWitnesses:
    """The namings within all suspected violations, while the reports of their leaders are read again."""

    def __init__(self, suspects: Suspects, clusters: Mapping[str | None, ClusterState]) -> None:
        self._suspects = suspects
        self._namings: list[tuple[Naming, SuspectedViolation, int]] = []
        self._by_leader: dict[Process, list[tuple[str | None, Naming]]] = {}
        for group, of_group in suspects.items():
            for suspect, bound_ns in of_group:
                for naming in suspect.namings(clusters[group]):
                    self._namings.append((naming, suspect, bound_ns))
                    self._by_leader.setdefault(naming.leader, []).append((group, naming))

    def feed(self, op: Op) -> None:
        if op.f != "unmatched":
            namings = self._by_leader.get(op.process, [])
            is_state = namings and op.f == "state"  # a second pass may have typed its value, or not
            state = msgspec.convert(op.value, StatusAnswer, from_attributes=True) if is_state else None
            for group, naming in namings:
                if state is None or state.group == group:
                    naming.note(op, state)
        elif isinstance(op.value, dict):
            for suspect, _ in self._suspects.get(None, ()):
                if op.time <= suspect.until:
                    suspect.unmatched[str(op.process)] = str(op.value.get("line"))[:QUOTE_CHARS]

    def contradict(self) -> None:
        """The longest comes first, so that the reason names it."""
        parts = [(since, until, each) for each in self._namings for since, until in each[0].lasting_times()]
        for since, until, (naming, suspect, bound_ns) in sorted(parts, key=lambda part: part[0] - part[1]):
            suspect.contradict(naming, since, until, bound_ns)


def _check_write(ok: Op, server: str, invoked: int, suspects: Sequence[tuple[SuspectedViolation, int]]) -> None:
    for suspect, bound_ns in suspects:
        if _within(suspect, server, invoked, ok.time) and suspect.contradicted_by_write(server, invoked, ok.time):
            suspect.contradict(ok, invoked, ok.time, bound_ns)


def _within(suspect: SuspectedViolation, host: str, since: int, until: int) -> bool:
    return suspect.since <= since <= until <= suspect.until and host in suspect.hosts
