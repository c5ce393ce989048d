"""The known bugs of lease libraries and lock services, with their signatures, for the plug-in `known_bugs`."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import permutations

from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline
from onethrone.plugins.known_bugs.finding_signatures import SLACK_NS, SignatureEvidence, separates
from onethrone.plugins.known_bugs.findings import KnownBug
from onethrone.plugins.leases.checker.overlap_causes import AFTER_PAUSE
from onethrone.plugins.leases.checker.ownership import WORK_WITHOUT_LOCK
from onethrone.plugins.leases.checker.run_part import lease_terms, libraries_of
from onethrone.plugins.leases.timeline import LeaseLeadership
from onethrone.plugins.leases.tracker import leaderships_in, lease_in, store_version


@dataclass(frozen=True, kw_only=True)
class LibraryBug(KnownBug):
    """A bug whose `system` is the candidates' library, or their lock service as in `etcd-server`."""

    store: str
    """The lock service that the library talks to."""

    def was_tested(self, verdict: Verdict, timeline: Timeline) -> bool:
        """Returns True if the run's candidates used this library with this lock service."""
        terms = lease_terms(timeline.run) if timeline.run else None
        return terms is not None and terms.store == self.store and self.system in _libraries(timeline)

    def version_in(self, timeline: Timeline) -> str:
        """Returns the release of the library or the lock service that a run tested, or "" if that is unknown."""
        return _libraries(timeline).get(self.system, "")


class ClientGoBug(LibraryBug):
    """A bug of client-go, which is compiled into a program, so that a run never lists it."""

    def was_tested(self, verdict: Verdict, timeline: Timeline) -> bool:
        """Returns True if the run's candidates used a Kubernetes Lease, but no other client that we know."""
        terms = lease_terms(timeline.run) if timeline.run else None
        other_clients = {"kubernetes", "kubernetes-asyncio"} & _libraries(timeline).keys()
        return terms is not None and terms.store == self.store and not other_clients


def _libraries(timeline: Timeline) -> dict[str, str]:
    """Returns the releases of the candidates' libraries and of the lock service, by name.

    Library names are normalized, because PyPI treats `-`, `_` and `.` alike.
    """
    libraries = libraries_of(timeline.run) if timeline.run else {}
    store = {f"{lease.store}-server": store_version(timeline)} if (lease := lease_in(timeline)) else {}
    return {re.sub(r"[_.]", "-", name): release for name, release in libraries.items()} | store


def _lease_ns(run: SignatureEvidence) -> int:
    """The duration of the lease, or 0 if the system has no lease."""
    return lease.duration_ns if (lease := lease_in(run.timeline)) else 0


def _isolates(fault: InjectedFault, host: str, run: SignatureEvidence) -> bool:
    """Returns True if the fault separates the candidate on `host` from every server of the lock service."""
    return all(separates(fault, host, store) for store in run.timeline.voters)


def _older_leadership(violation: ViolationRecord, run: SignatureEvidence) -> LeaseLeadership | None:
    """Returns the leadership that went on in an unexplained overlap or without its lock, or else None."""
    is_overlap = violation.code == "overlap" and not violation.explained_by
    if not (is_overlap or _is_after_lost_lock(violation)) or violation.since is None:
        return None
    older = next((host for host in violation.servers if host != violation.leader), "")
    earlier = [own for own in leaderships_in(run.timeline).of(older) if own.since <= violation.since]
    return earlier[-1] if earlier else None


def _is_after_lost_lock(violation: ViolationRecord) -> bool:
    """Returns True if a violation is the work of a leader that no longer held its lock."""
    return violation.code == WORK_WITHOUT_LOCK.code and "late_s" in violation.numbers


def _faults_that_isolate(
    leadership: LeaseLeadership, fault_type: str, run: SignatureEvidence
) -> Iterator[InjectedFault]:
    """Yields the faults of this type that isolated the leader from the lock service after its leadership began."""
    for fault in run.faults:
        if fault.type == fault_type and fault.since >= leadership.since and _isolates(fault, leadership.host, run):
            yield fault


def _stopped_by_itself(leadership: LeaseLeadership, run: SignatureEvidence) -> bool:
    """Returns True if the leader stopped working by itself, and not because of a fault or the end of the run."""
    if leadership.until >= run.timeline.shutdown - SLACK_NS:
        return False
    return not any(
        leadership.host in (*fault.takes_down, *fault.affected("paused"))
        for fault in run.faults
        if abs(fault.took_effect - leadership.until) <= SLACK_NS
    )


def waits_for_answer_past_deadline(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if the old leader worked throughout a partition, and stopped once its pending request was answered.

    A candidate that never stops does not listen to its library at all, which is another bug.
    """
    old = _older_leadership(violation, run)
    if old is None or not _stopped_by_itself(old, run):
        return False
    for partition in _faults_that_isolate(old, "partition", run):
        healed = partition.stop_requested
        if healed is None or not partition.since <= (violation.since or 0) <= healed:
            continue
        longest_backoff_ns = healed - partition.since
        if healed - SLACK_NS <= old.until <= healed + longest_backoff_ns + _lease_ns(run):
            return True
    return False


def works_on_after_refusal(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if the old leader kept working after its connections were refused and its lease expired."""
    old = _older_leadership(violation, run)
    if old is None or _stopped_by_itself(old, run):
        return False
    # The lease expires, and another candidate then needs up to one more to notice.
    return any(
        0 <= (violation.since or 0) - partition.since <= 2 * _lease_ns(run)
        for partition in _faults_that_isolate(old, "refuse", run)
    )


def renews_expired_lock(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if a leader lost its lock in a pause, and then resumed work and never noticed."""
    if violation.code == WORK_WITHOUT_LOCK.code:
        return _never_stops_after_pause(violation, run)
    resumed = _resumed_leadership(violation, run)
    return resumed is not None and not _stopped_by_itself(resumed[0], run)


def _never_stops_after_pause(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if work without the lock began during or soon after a pause of that leader, and never ended."""
    host = violation.servers[0]
    own = [one for one in leaderships_in(run.timeline).of(host) if one.since <= violation.time]
    if not own or _stopped_by_itself(own[-1], run):
        return False
    pauses = run.faults_during(violation.time - _lease_ns(run) - SLACK_NS, violation.time)
    return any(host in pause.affected("paused") and own[0].since <= pause.since for pause in pauses)


def works_until_renew_deadline(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if a paused leader resumed work beside its successor, and gave up within a lease."""
    if (resumed := _resumed_leadership(violation, run)) is None:
        return False
    leadership, resumed_at = resumed
    return leadership.until - resumed_at <= _lease_ns(run)


def _resumed_leadership(violation: ViolationRecord, run: SignatureEvidence) -> tuple[LeaseLeadership, int] | None:
    """Returns the leadership that went on after a pause in which another took over, and when the pause ended, in ns.

    Returns None for other violations.
    """
    if violation.code != AFTER_PAUSE or violation.explained_by or violation.since is None:
        return None
    leaderships = leaderships_in(run.timeline)
    for pause in run.faults_during(violation.since - SLACK_NS, violation.since):
        resumed = run.timeline.until(pause) + SLACK_NS
        for paused, successor in permutations(violation.servers):
            # The pause may split its work into two leaderships.
            own = [one for one in leaderships.of(paused) if one.since <= resumed]
            was_leader = any(one.since <= pause.since <= one.until + SLACK_NS for one in own)
            took_over = any(pause.since <= one.since <= resumed for one in leaderships.of(successor))
            if paused in pause.affected("paused") and was_leader and took_over:
                return own[-1], run.timeline.until(pause)
    return None


def expired_waiter_wins(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if a waiter was isolated until its lease expired, and then shared a token or had no lock."""
    is_shared = violation.code == "token-reused" and len(violation.servers) > 1
    is_never_held = violation.code == WORK_WITHOUT_LOCK.code and not _is_after_lost_lock(violation)
    if not (is_shared or is_never_held):
        return False
    for host in violation.servers:
        leaderships = [own for own in leaderships_in(run.timeline).of(host) if own.since <= violation.time]
        for partition in run.faults:
            # A lease is renewed when a third of it is over, so a partition of half its length may be enough.
            is_long = 2 * (run.timeline.until(partition) - partition.since) >= _lease_ns(run)
            if not (is_long and partition.since < violation.time and _isolates(partition, host, run)):
                continue
            # It must still be the same wait: a process that has led or restarted since has a new lease.
            has_led = any(own.until >= partition.since for own in leaderships[:-1])
            was_waiting = bool(leaderships) and leaderships[-1].since > partition.since and not has_led
            has_restarted = bool(run.timeline.between(host, partition.since, violation.time))
            if was_waiting and not has_restarted:
                return True
    return False


def _revoked_leaderships(run: SignatureEvidence) -> Iterator[LeaseLeadership]:
    """Yields the leaderships that lasted through a long disk hang on etcd's leader, and ended right after it."""
    hosts_with_errors = {host for error in run.verdict.reported_errors for host in error.hosts}
    for hang in run.faults:
        ended = run.timeline.until(hang)
        was_replaced = any(
            own.host in hang.affected("disk") and own.since <= hang.since <= run.timeline.until(own) <= ended + SLACK_NS
            for own in run.timeline.leaderships
        )
        if hang.type != "disk-slow" or ended - hang.since <= _lease_ns(run) or not was_replaced:
            continue
        for own in leaderships_in(run.timeline).all:
            ends_with_hang = own.since <= hang.since and -SLACK_NS <= own.until - ended <= _lease_ns(run)
            is_only_fault = run.faults_during(hang.since, own.until + SLACK_NS) == [hang]
            if ends_with_hang and is_only_fault and own.host in hosts_with_errors and _stopped_by_itself(own, run):
                yield own


def revokes_leases_after_hang(run: SignatureEvidence) -> bool:
    """Returns True if a candidate lost a properly renewed lease when a hung fsync in etcd's old leader ended."""
    return any(_revoked_leaderships(run))


def overlaps_after_revocation(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if a new leader started before the old one could notice that a hung etcd revoked its lease."""
    return any(
        violation.guarantee in ("mutual-exclusion", "lease-expiry")
        and own.host in violation.servers
        and abs(violation.time - own.until) <= _lease_ns(run)
        for own in _revoked_leaderships(run)
    )


LIBRARY_BUGS = (
    LibraryBug(
        "kubernetes",
        "The leader keeps working after its lease renewal is refused",
        works_on_after_refusal,
        ("36.0.3",),
        "https://github.com/kubernetes-client/python/issues/1914",
        store="kubernetes",
        unless="your candidate keeps working after onstopped_leading",
    ),
    LibraryBug(
        "kubernetes",
        "The Python Kubernetes client waits past its renew deadline",
        waits_for_answer_past_deadline,
        store="kubernetes",
    ),
    ClientGoBug(
        "client-go",
        "A client-go leader keeps working after a pause",
        works_until_renew_deadline,
        store="kubernetes",
        unless="your candidate uses another library that does not notice a pause",
        workaround=(
            "To avoid it, check the time of the last renewal before each unit of work, as examples/leases/go/deadline "
            f"does. To live with it, pass --accept {AFTER_PAUSE}."
        ),
    ),
    LibraryBug(
        "kazoo",
        "A busy kazoo client does not notice a lost connection",
        waits_for_answer_past_deadline,
        store="zookeeper",
        unless="your candidate keeps working while its connection is SUSPENDED",
    ),
    LibraryBug(
        "etcdctl",
        "etcd gives a lock to a waiter whose lease has expired",
        expired_waiter_wins,
        ("3.5.0",),
        "https://github.com/etcd-io/etcd/issues/11456",
        store="etcd",
    ),
    LibraryBug(
        "kubernetes-asyncio",
        "kubernetes_asyncio waits past its renew deadline",
        waits_for_answer_past_deadline,
        store="kubernetes",
    ),
    LibraryBug(
        "tooz",
        "tooz renews an etcd lock that has expired",
        renews_expired_lock,
        store="etcd",
        unless="your candidate ignores the result of the lock's heartbeat",
    ),
    LibraryBug(
        "etcd-server",
        "An etcd leader whose fsync hangs revokes every lease",
        overlaps_after_revocation,
        ("3.4.31", "3.5.13"),
        "https://github.com/etcd-io/etcd/issues/15247",
        store="etcd",
        in_errors=revokes_leases_after_hang,
    ),
)
"""For each library, the worst bug comes first."""
