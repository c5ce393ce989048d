"""What makes a verdict unknown: too little happened, or too much is missing (docs/judging.md, "The verdict").

A history that tested nothing is never valid.  It is unknown when

*   no leader was ever established;
*   no fault was verified (by an `ok` of its start, with evidence);
*   its faults only cut clients off, and no client ran;
*   every voter's host was starved for as long as its server was healthy;
*   it has no `end`, so the run was cut off; the promises are still judged up to the cut;
*   the run ended early (`end` with `complete: false`);
*   no promise is judged;
*   it had the default faults, and judged no failover (`checker.failovers`);
*   a system that `must_recover` has no bound, and had no leader throughout full recovery;
*   its faults are not known, because it was made from logs;
*   a change of members is undecided at its end, contradicted, or added a learner in vain (`checker.member_record`);
*   events of a host are missing, lines are missing, or ops arrived too late to be sorted.

Promises add reasons of their own (`Result.unknown`).

Missing data must not cause a false accusation, so some violations are *withdrawn*: they become reasons for unknown.
Each promise declares what its violations rest on (`Promise.rests_on`).

*   A violation that rests on the absence of a report (nobody led, stepped down, or showed evidence) is withdrawn when
    events of its server are missing.  For liveness, events of any voter count.  Missing lines and late ops may belong
    to any server.
*   A liveness violation is withdrawn when a voter was impaired, for example by a missing route between hosts.
    So is it, and a crash, after a service has exited by itself (`checker.services`).
*   A violation that takes two reports to be of one leadership is withdrawn when events of its host are missing, since
    one of those may have ended it.
*   A violation that rests on the order of two reports of one host is withdrawn when reports of that host were late.
*   Every violation after the start of a fault that `forgets` is withdrawn: no protocol survives a disk that loses
    synced data.  A start that failed does not count.
*   A violation that rests on who votes is withdrawn when that is not known.
*   In a history that was cut off, the absence of reports proves nothing after the *horizon*: 30 s before the last op,
    or 10 s and twice `RunOp.heal_after_s` if the run states that.  Later reports may have been in flight.
"""

from __future__ import annotations

import textwrap
from collections.abc import Collection, Mapping, Sequence

from onethrone.checker import catalog, services
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import History, Process
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.findings import NEVER_MOVED
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.plural import plural
from onethrone.checker.promises.interface import Proof
from onethrone.checker.results import Reason, Result, Violation, seconds, withdrawn
from onethrone.checker.run_facts import DISK_LIED, RunFacts
from onethrone.checker.schema import BOUND_MAX_S, End, RunOp

IN_FLIGHT_S = 30
"""Seconds that a report may be in flight, if the run does not state its lease."""
GIVE_UP_S = 10
"""Seconds that a run needs to give up on a host, beyond twice its `heal_after_s`."""

NO_FAULT = "no fault was verified"
NOTHING_JUDGED = Reason("nothing-judged", "no promise is judged")
UNDISTURBED = Reason("undisturbed", "the faults only cut clients off, and no client ran, so they tested nothing")
STAYED_LEADERLESS = Reason("no-recovery", "nobody led in full recovery, and no bound says how long that may take")
FAULTS_UNKNOWN = Reason("faults-unknown", "logs do not say which faults were active, so they cannot prove a run valid")
VOTERS_UNCERTAIN = Reason("clock-error", "the hosts' clocks are too uncertain to tell who was a voter then")

WHY_CHARS = 200
"""Maximum number of characters that a verdict spends on why a line could not be used."""


def find_horizon(history: History) -> int:
    """Returns the time after which missing reports prove nothing, in ns of the run; `FOREVER` if there is an `end`.

    Raises:
        HistoryError: The history cannot be read.
        OSError: The file is not seekable.
    """
    last = history.last()
    if last is None or last.f == "end":
        return FOREVER
    first = next(iter(history), None)
    heal_after_s = first.value.get("lease_s") if first is not None and isinstance(first.value, dict) else None
    if isinstance(heal_after_s, int | float) and 0 <= heal_after_s <= BOUND_MAX_S:  # else the op is refused
        return last.time - round((2 * heal_after_s + GIVE_UP_S) * 1e9)
    return last.time - IN_FLIGHT_S * 10**9


def impaired_hosts(run: RunOp, end: End | None) -> dict[str, Reason]:
    """Returns a reason for each host whose server the environment kept from taking part."""
    stated = {} if end is None else end.impaired
    return {host: Reason("hindered", why, (host,)) for host, why in stated.items() if host in run.ensemble}


def _describe_unreadable(host: str, count: int, why: str) -> str:
    why = textwrap.shorten(why, WHY_CHARS, placeholder="...")
    return f"{plural(count, 'line')} of {host} could not be used" + (f" ({why})" if why else "")


def missing_events(
    run: RunOp,
    idle: Collection[str],
    end: End | None,
    lines: int,
    late: Mapping[int, Process],
    unreadable: Mapping[str, int],
    why_unreadable: Mapping[str, str],
) -> tuple[dict[str, Reason], list[Reason]]:
    """Finds out what is missing from a history.

    Args:
        run: The value of the first op.
        idle: The spares whose servers never ran.  They need no counts.
        end: The value of the last op; None if the history was cut off.
        lines: The number of missing lines.
        late: The ops that could not be sorted, as index -> process.
        unreadable: Host -> the number of its lines that could not be parsed.
        why_unreadable: Host -> what was wrong with the first of them.

    Returns:
        A reason for each host whose events may be incomplete, and the reasons for the verdict.
    """
    gaps = {host: _describe_unreadable(host, count, why_unreadable[host]) for host, count in unreadable.items()}
    reasons = []
    if end is None:
        reasons.append(
            Reason("cut-off", "the history was cut off: it has no end op; the promises were checked up to the cut")
        )
    else:
        if not end.complete:
            why = f": {end.reason}" if end.reason else ""
            reasons.append(Reason("ended-early", f"the run ended early{why}"))
        for host in run.ensemble if run.faults_known else ():
            stream = end.streams.get(host)
            if stream is None or stream.sent is None or stream.received is None:
                gaps |= {} if host in idle else {host: f"it is unknown how many events {host} sent"}
            elif stream.sent not in (stream.received, stream.received + unreadable.get(host, 0)):
                gaps[host] = f"{host} sent {plural(stream.sent, 'event')} and {stream.received} arrived"
    by_host = {host: Reason("events-missing", why, (host,)) for host, why in gaps.items()}
    reasons += by_host.values()
    if lines:
        message = f"{plural(lines, 'line')} {'is' if lines == 1 else 'are'} missing from the history"
        reasons.append(Reason("lines-missing", message))
    if late:
        reasons.append(
            Reason("late-ops", f"ops arrived too late to be sorted, or out of their host's order: {list(late)[:10]}")
        )
    if lines or late:
        by_host = dict.fromkeys(run.ensemble, Reason(reasons[-1].code, "ops are missing or late"))
    return by_host, reasons


def withdraw(result: Result, proof: Proof, voters: list[str], facts: RunFacts, late: Mapping[int, Process]) -> None:
    """Withdraws the violations that missing or late events put in doubt.

    Args:
        result: The result to change, in place.
        proof: What the promise's violations rest on.
        voters: The hosts of the group's voters.
        facts: The hosts that were impaired, or whose events may be incomplete.
        late: The ops that could not be sorted, as index -> process.
    """
    liveness = catalog.is_liveness(result.name)
    gaps = facts.liveness_gaps if liveness else facts.gaps
    unordered = set(late.values())
    standing, reasons = [], []
    for violation in result.violations:
        servers = violation.servers
        gap = next((gaps[host] for host in (voters if liveness else servers) if host in gaps), None)
        gap = gap or (services.failure(facts.service_exits, violation.time) if liveness else None)
        needs_order = proof == "order" and len(servers) == 1 < len(violation.ops)
        joined = proof == "adjacency" and len(violation.ops) > 1
        if gap is not None and (proof == "absence" or joined):
            reasons.append(withdrawn(violation, gap))
        elif needs_order and unordered.intersection(servers):
            reasons.append(withdrawn(violation, Reason("late-ops", "its reports arrived out of order")))
        else:
            standing.append(violation)
    _keep(result, standing, reasons)


def withdraw_if_disturbed(results: Mapping[str, Result], facts: RunFacts) -> list[Reason]:
    """If our clock disturbed a server, withdraws what was not proved before its first fault.  Returns the reasons."""
    end, skew = facts.end, facts.first_skew
    reasons = [Reason("disturbed", why, (host,)) for host, why in (end.disturbed if end else {}).items()]
    for result in results.values() if reasons else ():
        earlier = [
            one for one in result.violations if skew and one.time < skew.time and max(one.ops, default=0) < skew.index
        ]
        _keep(result, earlier, [withdrawn(one, reasons[0]) for one in result.violations if one not in earlier])
    return reasons


def withdraw_for_members(result: Result, counts_quorums: bool, cluster: ClusterState) -> None:
    """Withdraws, in place, the violations that rest on who voted at a time for which that is not known."""
    members = cluster.members
    if members.last_step is None or not (counts_quorums or catalog.is_liveness(result.name)):
        return
    standing, reasons = [], []
    for violation in result.violations:
        if members.contradiction is not None and violation.time >= members.contradiction[0]:
            reasons.append(withdrawn(violation, members.contradiction[1]))
        elif counts_quorums and members.voters_changed_near(violation.time, cluster.error_ns):
            reasons.append(withdrawn(violation, VOTERS_UNCERTAIN))
        else:
            standing.append(violation)
    _keep(result, standing, reasons)


def _keep(result: Result, standing: list[Violation], reasons: list[Reason]) -> None:
    if not reasons:
        return
    result.violations = standing
    result.unknown = result.unknown + reasons
    if not result.violations:
        result.valid, result.more_violations = "unknown", 0


def follows_lost_sync(violation: Violation, facts: RunFacts) -> bool:
    """Whether a disk may have lost synced data before the violation.

    A report's time may be wrong, so its index counts too.  The time of a liveness violation already allows for that.
    """
    last = -1 if catalog.is_liveness(violation.promise) else max(violation.ops, default=-1)
    return facts.after_lost_sync(violation.time, last)


def withdraw_after_lost_sync(result: Result, facts: RunFacts) -> None:
    """Withdraws, in place, the violations that a disk may have caused by losing synced data."""
    excused = [withdrawn(v, DISK_LIED) for v in result.violations if follows_lost_sync(v, facts)]
    if excused:
        result.violations = [violation for violation in result.violations if not follows_lost_sync(violation, facts)]
        result.unknown, result.more_violations = result.unknown + excused, 0
        if not result.violations:
            result.valid = "unknown"


def note_undisturbed(convergence: Result, facts: RunFacts) -> None:
    """For a run without clients: marks `convergence` as not tested, in place, if its faults only cut clients off."""
    if (
        convergence.judged
        and convergence.valid is not False
        and 0 < facts.of_clients == facts.verified.total() - facts.idle
    ):
        convergence.valid, convergence.tested = "unknown", False
        convergence.unknown = [*convergence.unknown, UNDISTURBED]


def vacuity_reasons(results: Mapping[str, Result], facts: RunFacts, clusters: Sequence[ClusterState]) -> list[Reason]:
    """Returns why a run among servers tested nothing, given the results by promise and the state of each group."""
    reasons = []
    if not results["unique-leader"].stats.get("established"):
        reasons.append(Reason("no-leader-ever", "no leader was ever established"))
    verified = facts.verified.total()
    if facts.idle == verified and all(cluster.members.decided_by is None for cluster in clusters):
        why = "no fault met a single packet or sync, so none tested anything" if verified else NO_FAULT
        reasons.append(Reason("no-fault", why))
    if any(cluster.was_always_starved() for cluster in clusters):
        reasons.append(Reason("starved", "every host was starved of CPU time for as long as its server took part"))
    return reasons


def lease_vacuity_reasons(record: LeaseRecord, facts: RunFacts) -> list[Reason]:
    """Returns why a run with a lease tested too little (docs/judging.md, "The verdict of a lease run")."""
    acted, reasons = bool(record.leaderships), []
    if not acted:
        reasons.append(Reason("no-leader-ever", "no candidate ever acted"))
    if not sum(facts.verified.values()):
        if not record.turns_unclear or "mutual-exclusion" in record.cluster.run.unjudged:  # else the run stopped there
            reasons.append(Reason("no-fault", NO_FAULT))
    elif record.longest_fault_ns < record.lease.duration_ns:
        lengths = f"of {record.lease.duration_s:g} s; the longest took {seconds(record.longest_fault_ns)} s"
        reasons.append(Reason("no-long-fault", f"no fault lasted as long as the lease {lengths}"))
    if acted and not record.lead_moved:
        reasons.append(Reason("lead-never-moved", NEVER_MOVED))
    if record.full_at != FOREVER:
        message = f"the candidates reported too much, so nothing after {seconds(record.full_at)} s was judged"
        reasons.append(Reason("too-many", message))
    return reasons
