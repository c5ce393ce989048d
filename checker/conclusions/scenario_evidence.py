"""Checks for evidence that a scenario hit its target situation (`checker.conclusions.scenarios`).

Each check is a function of one `Occurrence`. The checks never fail a run, so they take the recorded timestamps at face
value. `nemesis.scenarios` uses the same names to say which evidence each scenario needs.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from itertools import pairwise

from onethrone.checker.analysis import run_stats
from onethrone.checker.analysis.occurrences import EvidenceCheck, Occurrence, ServerAbsence
from onethrone.checker.facts import clients, members, writes
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.leaderships import leaderships

LONG_PARTITION_NS = 26_000_000_000
"""The minimum length of a long partition. By then, TCP waits about as long again before it retransmits."""


EVIDENCE_CHECKS: dict[str, EvidenceCheck] = {}
"""The core's evidence checks, by the name that histories use."""


def _evidence(if_missing: str, key: str = "") -> Callable[[Callable[[Occurrence], bool]], EvidenceCheck]:
    """Returns a decorator that registers a function as an evidence check in `EVIDENCE_CHECKS`.

    `key` is the check's name in histories. It defaults to the function's name with hyphens, so renaming such a function
    changes the history format.
    """

    def register(test: Callable[[Occurrence], bool]) -> EvidenceCheck:
        name = key or test.__name__.strip("_").replace("_", "-")
        return EVIDENCE_CHECKS.setdefault(name, EvidenceCheck(test, if_missing))

    return register


# ---- elections ----


@_evidence("no other server took over from the leader")
def _failover(occurrence: Occurrence) -> bool:
    """Returns True if another server became the leader while a fault kept the old leader away."""
    return any(
        win.process != old.host and old.fault.since < win.time < old.until
        for old in occurrence.deposed
        for win in occurrence.wins
    )


@_evidence("no server restarted during an election")
def _restart_in_election(occurrence: Occurrence) -> bool:
    """Returns True if a server restarted during or just after an election, with no leader while it was down."""
    for absence in occurrence.absences:
        before = absence.fault.since - 1
        role = occurrence.role(absence.host, before)
        is_fresh = any(0 <= before - win.time <= occurrence.table.run.detection_ns for win in occurrence.wins)
        is_electing = role == "LOOKING" or (role and is_fresh)
        if (
            absence.how == "down"
            and is_electing
            and absence.until < occurrence.until
            and not run_stats.with_leader(occurrence.table).overlapping(absence.since, absence.until)
        ):
            return True
    return False


@_evidence("no server that had missed a leader change or a write rejoined during an election")
def _stale_voter(occurrence: Occurrence) -> bool:
    """Returns True if a server that had missed a leader change or a write returned while there was no leader."""
    missed = [*occurrence.wins, *occurrence.during(writes.acknowledgements(occurrence.table))]
    led, soon_ns = run_stats.with_leader(occurrence.table), occurrence.table.run.detection_ns
    returns = (
        absence
        for absence in occurrence.absences
        if absence.until < occurrence.until and led.gaps(absence.until, absence.fault.until + soon_ns)
    )
    return any(absence.since < op.time < absence.until for absence in returns for op in missed)


@_evidence("no election had competing candidates or a second round")
def _contested(occurrence: Occurrence) -> bool:
    """Returns True if an election had a split vote, skipped an epoch, or needed another round."""
    candidates = defaultdict(set)
    for op in occurrence.during(occurrence.table.ops("state")):
        if vote := op.value.granted:
            candidates[vote.epoch].add(vote.to)
    epochs = sorted(
        {(won.epoch, won.reports[0].time) for won in leaderships(occurrence.table) if won.epoch is not None}
    )
    states = (pairwise(op.value for op in occurrence.during(own)) for own in occurrence.table.by_host("state").values())
    return (
        any(len(rivals) > 1 for rivals in candidates.values())
        or any(
            new > old + 1 and occurrence.since <= time < occurrence.until for (old, _), (new, time) in pairwise(epochs)
        )
        or any(
            old.role == new.role == "LOOKING" and 0 < (old.round or 0) < (new.round or 0)
            for own in states
            for old, new in own
        )
    )


@_evidence("no fault hit between a step-down request and the election of the next leader")
def _handover(occurrence: Occurrence) -> bool:
    """Returns True if a fault hit a leader after it was asked to step down, and before the next election."""
    asked = [
        fault
        for fault in occurrence.table.faults
        if fault.f == "step-down" and occurrence.since <= fault.since < occurrence.until
    ]
    return any(
        absence.host in request.value.hosts
        and request.steps[0].outcome != "fail"
        and request.since < absence.since
        and not any(request.since < win.time < absence.since for win in occurrence.wins)
        for request in asked
        for absence in occurrence.absences
    )


# ---- logs ----


@_evidence("no isolated leader was left with unacknowledged writes")
def _tail(occurrence: Occurrence) -> bool:
    """Returns True if an isolated leader was left with unacknowledged writes at the end of its log."""
    return any(_has_tail(occurrence, absence) for absence in occurrence.deposed)


@_evidence("no two leaders in a row were isolated with unacknowledged writes")
def _leaders_in_a_row(occurrence: Occurrence) -> bool:
    """Returns True if two different leaders in a row were isolated with unacknowledged writes."""
    return any(
        old.host != new.host and _has_tail(occurrence, old) and _has_tail(occurrence, new)
        for old, new in pairwise(occurrence.deposed)
    )


def _has_tail(occurrence: Occurrence, leader: ServerAbsence) -> bool:
    """Returns True if this leader was isolated, and received a write that it could not commit in that time.

    A write that failed while the server was still the leader does not count, because it may never have entered the log.
    """
    return leader.how == "isolated" and any(
        answer is None
        or answer.type == "info"
        or answer.time > leader.until
        or (answer.type == "fail" and occurrence.role(leader.host, answer.time) != "LEADING")
        for invoke, answer in writes.attempts(occurrence.table, leader.fault.since, leader.until)
        if invoke.server == leader.host and occurrence.role(leader.host, invoke.time) == "LEADING"
        if clients.class_of(invoke.f, occurrence.table.run) != "connect"
    )


@_evidence("the server that had fallen behind did not become the leader")
def _absentee_led(occurrence: Occurrence) -> bool:
    """Returns True if the first server that a fault took away became the leader after it returned."""
    first = [absence for absence in occurrence.absences if absence.fault is occurrence.absences[0].fault]
    return any(
        win.process == absence.host and win.time >= absence.until for absence in first for win in occurrence.wins
    )


@_evidence("no server reported installing a snapshot (this requires low snapshot thresholds and the `snapshot` event)")
def _snapshot(occurrence: Occurrence) -> bool:
    """Returns True if a server reported installing a snapshot during the occurrence."""
    return bool(occurrence.during(occurrence.table.ops("snapshot")))


# ---- a primary and its coordinators ----


def _coordinators_lost(occurrence: Occurrence, fault: RecordedFault) -> set[str]:
    """Returns the coordinators that a fault stopped, or partitioned from the primary, long enough to be noticed."""
    primaries = {host for host in occurrence.table.run.ensemble if occurrence.role(host, fault.since) == "LEADING"}
    return {
        fact.host
        for fact, extent in fault.effects.items()
        if fact.kind in ("down", "paused") or (fact.kind == "drops" and fact.peer in primaries)
        if extent.recorded.length_ns >= occurrence.table.run.detection_ns
    }.intersection(occurrence.table.run.coordinators)


@_evidence("the primary never lost a majority of the coordinators for long enough to notice", key="deciders-out")
def _coordinators_out(occurrence: Occurrence) -> bool:
    """Returns True if one fault made a majority of the coordinators unavailable to the primary."""
    return any(
        2 * len(_coordinators_lost(occurrence, fault)) > len(occurrence.table.run.coordinators)
        for fault in occurrence.faults
    )


@_evidence("no partition left the primary with a minority of the coordinators", key="decider-with-primary")
def _coordinator_with_primary(occurrence: Occurrence) -> bool:
    """Returns True if a partition left the primary with some coordinators, but only a minority."""
    count = len(occurrence.table.run.coordinators)
    return any(
        count / 2 < len(_coordinators_lost(occurrence, absence.fault)) < count
        for absence in occurrence.deposed
        if absence.how == "isolated"
    )


@_evidence("no replica took over while a coordinator was unavailable", key="decider-lost")
def _coordinator_lost(occurrence: Occurrence) -> bool:
    """Returns True if a server was promoted while a fault kept a coordinator unavailable."""
    return any(
        fault.since < win.time < fault.until and _coordinators_lost(occurrence, fault)
        for fault in occurrence.faults
        for win in occurrence.wins
    )


@_evidence("the primary did not die while a replica was partitioned from it")
def _lagging_replica(occurrence: Occurrence) -> bool:
    """Returns True if the primary was taken down while a replica was affected by a partition."""
    return any(
        old.since in occurrence.table.when("drops", of=replica).recorded
        for old in occurrence.deposed
        for replica in occurrence.table.run.ensemble
        if old.how == "down" and replica != old.host
    )


# ---- disks and restarts ----


@_evidence("no disk sync was in progress when the power failed")
def _held_sync(occurrence: Occurrence) -> bool:
    """Returns True if a server died while a fault was delaying one of its disk syncs."""
    return any(
        fault.held_sync_at_exit(absence.host)
        for absence in occurrence.absences
        if absence.how == "down"
        for fault in occurrence.faults
    )


@_evidence("every restarted server had rejoined before the next crash")
def _recovering(occurrence: Occurrence) -> bool:
    """Returns True if a server was taken down while an earlier, recently restarted server had not yet rejoined."""
    crashes = [absence for absence in occurrence.absences if absence.how == "down"]
    return any(
        not occurrence.table.when("joined", of=first.host).recorded.overlapping(first.until, second.since)
        for first in crashes
        for second in crashes
        if first.until < second.since < first.until + occurrence.table.run.convergence_ns
    )


# ---- faults that last ----


@_evidence("no partition lasted long enough for TCP to back off")
def _long_partition(occurrence: Occurrence) -> bool:
    """Returns True if a server was isolated for long enough that TCP backed off (`LONG_PARTITION_NS`)."""
    return any(
        absence.how == "isolated"
        and min(absence.until, occurrence.table.last_time) - absence.since >= LONG_PARTITION_NS
        for absence in occurrence.absences
    )


@_evidence("no fault lasted as long as the failover deadline", key="whole-bound")
def _whole_deadline(occurrence: Occurrence) -> bool:
    """Returns True if a fault lasted at least as long as the failover deadline for the timeouts in use."""
    deadline_ns = occurrence.table.run.at_fast_deadlines().convergence_ns
    return any(min(fault.until, occurrence.table.last_time) - fault.since >= deadline_ns for fault in occurrence.faults)


# ---- DNS faults and membership changes ----


@_evidence("no server changed its address or made a DNS lookup that a fault affected")
def _dns_fault(occurrence: Occurrence) -> bool:
    """Returns True if a fault changed a server's address, or affected a DNS lookup."""
    return any(fault.value.moved or any(fault.looked_up.values()) for fault in occurrence.faults)


@_evidence("no membership change took effect")
def _member_change(occurrence: Occurrence) -> bool:
    """Returns True if a membership change that was requested during the occurrence took effect."""
    return any(op.value.change in members.changes(occurrence.table).decided for op in occurrence.changes)


@_evidence("no membership change was requested while another was pending")
def _overlapping_changes(occurrence: Occurrence) -> bool:
    """Returns True if a membership change was requested while the previous change was still pending.

    A change that was answered is no longer pending, even if the servers have not listed it yet.
    """
    answered = {op.value.change: op.time for op in occurrence.table.ops("reconfigure") if op.type in ("ok", "fail")}
    return any(
        new.time - 1 in occurrence.table.when("changing", of=old.value.host).recorded
        and new.time < answered.get(old.value.change, FOREVER)
        for old, new in pairwise(occurrence.changes)
    )


@_evidence("no membership change was sent to an isolated leader")
def _change_at_deposed(occurrence: Occurrence) -> bool:
    """Returns True if a membership change was sent to a leader while a fault kept that leader away."""
    asked = {(op.value.change, op.value.via) for op in occurrence.table.ops("reconfigure")}
    return any(
        (op.value.change, old.host) in asked and old.fault.since <= op.time < old.until
        for op in occurrence.changes
        for old in occurrence.deposed
    )
