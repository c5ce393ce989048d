"""Cross-checks suspected liveness violations, for systems whose reports may be incomplete.

The model (docs/judging.md, "Cross-checking reports").  `convergence` and `stepping-down` accuse a server of what it did
*not* report.  But a log can drop a line, and a pattern can miss one.  So in a run with `complete_reports: false`, each
suspected violation is checked against two kinds of *witness*: replies to `status` requests, and acknowledged writes.

The time of a witness that contradicts the reports is not counted.  The time before and after it is still judged:

    reports    n1 has no leader ------------------------------------------|
    write via n1                     |--ok--|
    judged     |<------------------->|      |<--------------------------->|

This takes a second pass over the history, so it is done only if there is a suspected violation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol, runtime_checkable

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.excuses import Excuse, Wait, waits
from onethrone.checker.history import Op, Process
from onethrone.checker.results import Reason, seconds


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
        self.witness: Op | None = None
        """The first op that does."""

    def waits(self, cluster: ClusterState, bound_ns: int) -> list[Wait]:
        """Returns the parts of the time that count against the servers."""
        starved = cluster.fault_state.starvation.excuses(self.hosts, self.since, self.until, cluster.error_ns)
        excuses = [*starved, *self.failed_steps, *self.contradictions]
        return waits(self.since, self.until, excuses, self.grown(cluster, bound_ns))

    def grown(self, cluster: ClusterState, bound_ns: int) -> int:
        """Returns the bound for this time, in ns: that of the promise, plus what small faults can add."""
        return cluster.fault_state.small.grown(bound_ns, self.since, self.until)

    def contradicted_by_status(self, answer: Op) -> bool:
        """Whether this `status` of one of its hosts, from within its time, contradicts that host's reports."""
        return False

    def contradicted_by_write(self, server: str, invoked: int, acknowledged: int) -> bool:
        """Whether a write through one of its hosts, between these times in ns, contradicts that host's reports."""
        return False

    def contradict(self, witness: Op, since: int, until: int, bound_ns: int) -> None:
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
        host = witness.server or str(witness.process)
        proof = f"{host}'s status disagrees" if witness.f == "status" else f"a write through {host} succeeded"
        advice = cluster.run.reports_from or "how its log is parsed"
        times = f"for {seconds(self.until - self.since)} s starting at {seconds(self.since)} s"
        return Reason("contradicted", f"{subject} {times}, but {proof} (op {witness.index}); check {advice}", (host,))


@runtime_checkable
class SuspectingChecker(Protocol):
    """A `Checker` whose violations are cross-checked."""

    bound_ns: int

    def close(self) -> Sequence[SuspectedViolation]:
        """Judges what is still open at the end of the history, and returns the suspected violations."""


def cross_check(
    ops: Iterable[Op],
    suspects: Mapping[str | None, Sequence[tuple[SuspectedViolation, int]]],
    written_group: str | None,
) -> None:
    """Marks the times of the suspected violations that a witness contradicts.

    Args:
        ops: The whole history, in the order of the file.  It must have been validated.
        suspects: By group, each with the bound of its promise in nanoseconds.
        written_group: The group that clients write to.
    """
    invoked: dict[Process, Op] = {}
    for op in ops:
        if op.f == "status" and op.process != "nemesis":
            for suspect, bound_ns in suspects.get(op.value.get("group"), ()):
                if _within(suspect, str(op.process), op.earliest, op.latest) and suspect.contradicted_by_status(op):
                    suspect.contradict(op, op.earliest, op.latest, bound_ns)
        elif op.f == "create" and type(op.process) is int:
            invoke = invoked.pop(op.process, None)
            if op.type == "invoke":
                invoked[op.process] = op
            elif op.type == "ok" and invoke is not None and invoke.value == op.value and op.server is not None:
                _check_write(op, op.server, invoke.time, suspects.get(written_group, ()))


def _check_write(ok: Op, server: str, invoked: int, suspects: Sequence[tuple[SuspectedViolation, int]]) -> None:
    for suspect, bound_ns in suspects:
        if _within(suspect, server, invoked, ok.time) and suspect.contradicted_by_write(server, invoked, ok.time):
            suspect.contradict(ok, invoked, ok.time, bound_ns)


def _within(suspect: SuspectedViolation, host: str, since: int, until: int) -> bool:
    return suspect.since <= since <= until <= suspect.until and host in suspect.hosts
