"""What makes a verdict unknown: too little happened, or too much is missing.

A history is never valid in which too little happened to mean anything.  It is unknown, with the reason, when

*   no leader was ever established;
*   no fault was verified (an `ok` of the nemesis to a start, with evidence);
*   every voter's host was starved, and no server ever had its chance;
*   the history has no `end`, so the run was cut off: the promises are still judged up to the cut;
*   the run ended before its time (`end` with `complete: false`);
*   no promise is judged;
*   events of a host are missing (its counts in `end` differ, or there are none), lines are missing, or ops came too
    late to be ordered.

Promises add reasons of their own (`Result.unknown`): no create was acknowledged, a voter was not read at the end, an
act of the end shows no converged majority.

What is missing must not accuse.

*   A violation that rests on silence (nobody led, nobody stepped down, nobody showed evidence) is withdrawn when events
    are missing: of its server, or (liveness, since which majority needs a leader, and who has a quorum, rests on the
    starts and stops of all) of any voter.  `withdraw` makes it a reason for unknown.  Missing lines and late ops may
    have been of any server.
*   A violation of `convergence` or `stepping-down` is withdrawn when a voter was hindered: its host could not reach the
    others, say.
*   A violation of `leader-history` that joins two reports is withdrawn when events of its host are missing: what ended
    the first leadership may be among them.
*   A violation that rests on the order of two reports of one host is withdrawn when reports of that host were late.
*   Every violation is withdrawn from the start of a fault that `forgets`: no protocol survives a disk that lies.
    A start that failed did not happen.
*   After a cut, the last 30 s prove no silence (or two leases and 10 s, where the run states its lease): reports of
    that time may have been on their way.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from onethrone.checker.catalog import LIVENESS
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import History, Op, Process
from onethrone.checker.plural import plural
from onethrone.checker.results import Reason, Result, Violation, withdrawn
from onethrone.checker.schema import BOUND_MAX_S, End, FaultOp, RunOp
from onethrone.checker.servers import FOR_EVER

IN_FLIGHT_S = 30
"""Where the run does not say how long it waits for a host: reports older than this had arrived when it was cut off."""
GIVING_UP_S = 10
"""What it takes to give a host up, beyond two leases."""

NO_FAULT = "no fault was verified"

NEEDS_COMPLETE_REPORTS = ("convergence", "stepping-down", "evidence")
"""Promises with violations that rest on what nobody reported."""


ORDER_OF_ONE = ("epochs", "unique-leader", "votes", "stored")
"""Promises with violations that rest on the order of two reports of one host."""


def find_horizon(history: History) -> int:
    """The run time, in ns, from which on silence proves nothing.  Raises OSError, HistoryError."""
    last = history.last()
    if last is None or last.f == "end":
        return FOR_EVER
    first = next(iter(history), None)
    lease_s = first.value.get("lease_s") if first is not None and isinstance(first.value, dict) else None
    if isinstance(lease_s, int | float) and 0 <= lease_s <= BOUND_MAX_S:  # else the op is refused
        return last.time - round((2 * lease_s + GIVING_UP_S) * 1e9)
    return last.time - IN_FLIGHT_S * 10**9


class Happened:
    """Counts the faults, and keeps the `end`."""

    takes: tuple[type, ...] = (FaultOp, End)

    def __init__(self) -> None:
        self.faults: Counter[str] = Counter()
        """Kind of fault -> how many of them began."""
        self.verified: Counter[str] = Counter()
        """Kind of fault -> how many of them were verified."""
        self.end: End | None = None
        self._lies: list[Op] = []
        """The ops that start a fault which takes back what a server has synced."""
        self._invoked: dict[str, Op] = {}
        """By fault: the `invoke` among them that has no answer yet."""

    def excuses(self, violation: Violation) -> bool:
        """Whether a disk may have lied before it.

        The time of a report may be wrong, so its index counts, too.  The time at which a bound ran out allows for that.
        """
        last = -1 if violation.promise in LIVENESS else max(violation.ops, default=-1)
        return any(violation.time >= lie.time or last > lie.index for lie in self._lies)

    def _note_lie(self, start: Op) -> None:
        invoke = self._invoked.pop(start.value.fault, None)
        if start.type == "fail":
            self._lies = [lie for lie in self._lies if lie is not invoke]
        elif start.value.forgets:
            self._lies.append(start)
            if start.type == "invoke":
                self._invoked[start.value.fault] = start

    def feed(self, op: Op) -> None:
        value = op.value
        if type(value) is End:
            self.end = value
        elif value.step == "start":
            self._note_lie(op)
            if op.type == "invoke":
                self.faults[op.f] += 1
            elif op.type == "ok" and value.shown:
                self.verified[op.f] += 1


def hindered(run: RunOp, end: End | None) -> dict[str, Reason]:
    """Host -> what kept its server from taking part."""
    stated = {} if end is None else end.hindered
    return {host: Reason("hindered", why, (host,)) for host, why in stated.items() if host in run.ensemble}


def missing(
    run: RunOp, end: End | None, lines: int, late: Mapping[int, Process], unreadable: Mapping[str, int]
) -> tuple[dict[str, Reason], list[Reason]]:
    """Host -> what of it is missing; and the reasons for the verdict.

    `lines` are missing from the history; `late` are the ops that could not be ordered, and whose they are; `unreadable`
    is the number of each host's lines that could not be used.
    """
    holes = {host: f"{plural(count, 'line')} of {host} could not be used" for host, count in unreadable.items()}
    reasons = []
    if end is None:
        reasons.append(
            Reason("cut-off", "the history was cut off: it has no end op; the promises were checked up to the cut")
        )
    else:
        if not end.complete:
            why = f": {end.reason}" if end.reason else ""
            reasons.append(Reason("ended-early", f"the run ended before its time{why}"))
        for host in run.ensemble:
            stream = end.streams.get(host)
            if stream is None or stream.sent is None or stream.received is None:
                holes[host] = f"nobody knows how many events {host} sent"
            elif stream.sent not in (stream.received, stream.received + unreadable.get(host, 0)):
                holes[host] = f"{host} sent {plural(stream.sent, 'event')} and {stream.received} arrived"
    by_host = {host: Reason("events-missing", why, (host,)) for host, why in holes.items()}
    reasons += by_host.values()
    if lines:
        message = f"{plural(lines, 'line')} {'is' if lines == 1 else 'are'} missing from the history"
        reasons.append(Reason("lines-missing", message))
    if late:
        reasons.append(Reason("late-ops", f"ops came too late, or out of their host's own order: {list(late)[:10]}"))
    if lines or late:
        by_host = dict.fromkeys(run.ensemble, Reason(reasons[-1].code, "ops are missing or late"))
    return by_host, reasons


def withdraw(
    result: Result,
    voters: list[str],
    holes: Mapping[str, Reason],
    late: Mapping[int, Process],
    hindered: Mapping[str, Reason],
) -> None:
    """Takes back the violations that rest on silence where events are missing, or on an order that is not known.

    Those of liveness are taken back where a voter was hindered, too.
    """
    liveness = result.name in LIVENESS
    holes = {**hindered, **holes} if liveness else holes
    unordered = set(late.values())
    kept, shaky = [], []
    for violation in result.violations:
        servers = violation.servers
        hole = next((holes[host] for host in (voters if liveness else servers) if host in holes), None)
        of_order = result.name in ORDER_OF_ONE and len(servers) == 1 < len(violation.ops)
        joined = result.name == "leader-history" and len(violation.ops) > 1
        if hole is not None and (result.name in NEEDS_COMPLETE_REPORTS or joined):
            shaky.append(withdrawn(violation, hole))
        elif of_order and unordered.intersection(servers):
            shaky.append(withdrawn(violation, Reason("late-ops", "its reports came out of their order")))
        else:
            kept.append(violation)
    if not shaky:
        return
    result.violations = kept
    result.unknown = result.unknown + shaky
    if not result.violations:
        result.valid, result.more_violations = "unknown", 0


def withdraw_after_lie(result: Result, happened: Happened) -> None:
    """Takes back the violations that a disk may have caused which lied."""
    excused = [withdrawn(v, Reason("disk-lied", "a disk lied")) for v in result.violations if happened.excuses(v)]
    if excused:
        result.violations = [violation for violation in result.violations if not happened.excuses(violation)]
        result.unknown, result.more_violations = result.unknown + excused, 0
        if not result.violations:
            result.valid = "unknown"


def too_little(results: Mapping[str, Result], happened: Happened, worlds: Iterable[ClusterState]) -> list[Reason]:
    """Why nothing was put to the test."""
    reasons = []
    if not results["unique-leader"].stats.get("established"):
        reasons.append(Reason("no-leader-ever", "no leader was ever established"))
    if not sum(happened.verified.values()):
        reasons.append(Reason("no-fault", NO_FAULT))
    if any(cluster.never_got_the_processor() for cluster in worlds):
        reasons.append(Reason("starved", "every host was starved of the processor for as long as its server took part"))
    if not any(result.judged for result in results.values()):
        reasons.append(Reason("nothing-judged", "no promise is judged"))
    return reasons
