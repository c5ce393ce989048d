"""Kafka's known bugs, with their signatures, for the plug-in `known_bugs`. docs/findings.md describes each bug."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.model.results import ViolationRecord
from onethrone.harness.results.timeline.timeline import InjectedFault
from onethrone.plugins.known_bugs.finding_signatures import SLACK_NS, SignatureEvidence, separates
from onethrone.plugins.known_bugs.findings import KnownBug

CRASHES = ("kill", "host-kill", "power-cut")
"""The faults that Kafka counts as an unclean shutdown, after which a replica is no longer eligible to lead."""
ELR_DOCS = "https://kafka.apache.org/41/operations/eligible-leader-replicas"


def _is_stopped_by(fault: InjectedFault, host: str) -> bool:
    return host in (*fault.takes_down, *fault.affected("paused"))


def _steps_back(host: str, run: SignatureEvidence) -> Iterator[tuple[int, int]]:
    """Yields when a server's wall clock stepped back, and when it had caught up again, in nanoseconds."""
    for fault in run.faults:
        if host not in fault.affected("clock"):
            continue
        # A clock that is ahead steps back when its fault ends.
        began, ended = fault.took_effect, run.timeline.until(fault)
        offset_ns = round(fault.parameters.get("offset_ms", 0) * 10**6)
        drift_ns = round((fault.parameters.get("rate", 1) - 1) * (ended - began))
        if offset_ns < 0:
            yield began, min(began - offset_ns, ended)
        elif offset_ns + drift_ns > 0:
            yield ended, ended + offset_ns + drift_ns


def _has_stalled_timer(host: str, violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if a follower's fetch timer stood still past the deadline, and an election soon followed."""
    state = run.timeline.state_at(host, violation.time)
    if state is None or state.role != "FOLLOWING" or violation.until is None:
        return False
    deadline_ns = violation.numbers.get("deadline_s", 0) * 10**9
    # Each change of state creates a new timer, so the server must have been in this state since before the step.
    return any(
        state.time <= stepped <= violation.time < caught_up and violation.until <= caught_up + deadline_ns
        for stepped, caught_up in _steps_back(host, run)
    )


def follower_rejects_pre_votes(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if an election needed the vote of a follower whose clock had stepped back."""
    if violation.code != "no-leader":
        return False
    stalled = {host for host in violation.servers if _has_stalled_timer(host, violation, run)}
    return bool(stalled) and not run.timeline.is_quorum(set(violation.servers) - stalled, violation.time)


def leader_keeps_lingering(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if writes stopped just as the leader's clock stepped back, and it stayed the leader."""
    if violation.code != "not-serving" or violation.since is None or violation.until is None:
        return False
    states = {host: run.timeline.state_at(host, violation.time) for host in run.timeline.voters}
    return any(
        state.time <= stepped and abs(violation.since - stepped) <= SLACK_NS and violation.until <= caught_up + SLACK_NS
        for host, state in states.items()
        if state is not None and state.role == "LEADING"
        for stepped, caught_up in _steps_back(host, run)
    )


def leader_never_resigns(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if faults took a leader's quorum away, and the leader did not resign for as long as they lasted."""
    if violation.code != "stale-leader" or len(violation.servers) != 1:
        return False
    (leader,) = violation.servers
    lost_until: dict[str, int] = {}
    for fault in run.faults_during(violation.time, violation.time):
        for peer in run.timeline.voters:
            if peer != leader and (separates(fault, leader, peer) or _is_stopped_by(fault, peer)):
                lost_until[peer] = max(lost_until.get(peer, 0), run.timeline.until(fault))
    if run.timeline.is_quorum(set(run.timeline.voters) - set(lost_until), violation.time):
        return False
    states = run.timeline.between(leader, violation.time, min(lost_until.values(), default=0) - SLACK_NS)
    return not states or states[0].role == "down"


def _leads_again_as_last_replica(cut: InjectedFault, written: int, run: SignatureEvidence) -> bool:
    """Returns True if a broker was the next leader after its power cut, and had no other replica to catch up with.

    Args:
        written: When the last of the lost writes was acknowledged.
    """
    successor = next((one for one in run.timeline.leaderships_of(None) if one.elected > cut.took_effect), None)
    if successor is None or (host := successor.host) not in cut.takes_down:
        return False
    if any(state.role == "FOLLOWING" for state in run.timeline.between(host, cut.took_effect, successor.elected)):
        return False
    faults = run.faults_during(written, successor.elected)
    others = set(run.timeline.voters) - {host}
    return all(any(_is_stopped_by(one, other) or separates(one, host, other) for one in faults) for other in others)


def _without_power(written: int, cut: InjectedFault, run: SignatureEvidence) -> set[str]:
    """Returns the hosts that lost power after a write, and before this power cut ended."""
    cuts = (one for one in run.faults if one.type == "power-cut")
    since, until = written - SLACK_NS, run.timeline.until(cut)
    return {host for one in cuts if since <= one.took_effect <= until for host in one.takes_down}


def _cuts_after(written: int, violation: ViolationRecord, run: SignatureEvidence) -> list[InjectedFault]:
    """Returns the power cuts that can have taken the lost writes up to this time."""
    later_losses = [since for since, _ in violation.spans if since > written]
    cuts = (cut for cut in run.faults if cut.type == "power-cut" and cut.took_effect >= written - SLACK_NS)
    # A power cut takes only the end of a log. If a later write has survived, something else lost these.
    return [
        cut
        for cut in cuts
        if not run.timeline.has_acknowledged_between(written + 1, min([cut.took_effect, *later_losses]))
    ]


def _cuts_of_last_replica(violation: ViolationRecord, run: SignatureEvidence) -> list[InjectedFault]:
    """Returns the last replica's power cut for each period of lost writes, or [] if some period lacks one.

    A period is left out if all brokers lost power, because every release then loses writes by design.
    """
    if violation.code != "lost-write" or violation.numbers.get("diverged"):
        return []
    replication = run.timeline.run.replication if run.timeline.run else None
    if replication is None or not replication.sync_setting:  # a broker that syncs each write must keep it
        return []
    found = []
    for _, written in violation.spans:
        cuts = _cuts_after(written, violation, run)
        partial = [cut for cut in cuts if not _without_power(written, cut, run) >= set(run.timeline.voters)]
        own = [cut for cut in partial if _leads_again_as_last_replica(cut, written, run)]
        if not own and len(partial) == len(cuts):
            return []
        found += own[:1]
    return found


def _have_all_crashed(cut: InjectedFault, run: SignatureEvidence) -> bool:
    """Returns True if every broker was down after a crash during this power cut."""
    faults = run.faults_during(cut.took_effect, run.timeline.until(cut))
    return {host for one in faults if one.type in CRASHES for host in one.takes_down} >= set(run.timeline.voters)


def last_replica_truncates_the_others(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if the last in-sync replica lost these writes and led again, though another could be trusted."""
    return any(not _have_all_crashed(cut, run) for cut in _cuts_of_last_replica(violation, run))


def last_known_leader_truncates_the_others(violation: ViolationRecord, run: SignatureEvidence) -> bool:
    """Returns True if the last in-sync replica lost these writes, and led again because all others had crashed."""
    cuts = _cuts_of_last_replica(violation, run)
    return bool(cuts) and all(_have_all_crashed(cut, run) for cut in cuts)


BUGS = (
    KnownBug(
        "kraft",
        "Kafka elects no controller after a follower's clock steps back",
        follower_rejects_pre_votes,
        since="4.0.0",
    ),
    KnownBug(
        "kraft",
        "An isolated Kafka controller never resigns",
        leader_never_resigns,
        ("3.7.0",),
        "https://issues.apache.org/jira/browse/KAFKA-15489",
    ),
    KnownBug(
        "kafka",
        "Kafka loses writes when its last in-sync replica loses power",
        last_replica_truncates_the_others,
        ("4.1.0",),
        ELR_DOCS,
    ),
    KnownBug(
        "kafka",
        "Kafka loses writes when its last in-sync replica loses power after the others crashed",
        last_known_leader_truncates_the_others,
        url=ELR_DOCS,
        workaround="To avoid it, set log.flush.interval.messages=1.",
    ),
    KnownBug("kraft", "Kafka's active controller commits nothing after its clock steps back", leader_keeps_lingering),
)
