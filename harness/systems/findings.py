"""The bugs of docs/findings.md, and how to recognize each of them in a run.

A run matches a finding if it tested that system, in a release that is not known to have the fix, and shows the
finding's symptom.  A symptom is more than a broken promise: lost writes alone may be any bug.  Even so, a match is a
resemblance and no proof, and reports say so.

With a lease, the bug is in a library of the candidates.  Nearly every such bug ends in an overlap, so the symptom also
says which fault came before it, and when the old candidate stopped.

>>> [finding.fixed_in for finding in FINDINGS if finding.system == "pysyncobj"]
[('0.3.16',), ('0.3.8',), ()]
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import NamedTuple

from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.common.transitions import Transition

LONG_PARTITION_NS = 10 * 10**9
"""After this long without an answer, TCP's next retry may be as far away again."""
JUST_AFTER_NS = 3 * 10**9
"""Maximum time between the end of a partition and the start of a wait that is put down to it."""
SLACK_NS = 10**9
"""A candidate whose last act is this close to a moment still acted then."""


class Finding(NamedTuple):
    """A bug that Onethrone has found in another project."""

    system: str
    """The system under test; with a lease, the candidates' library, or their store as in `etcd-server`."""
    title: str
    """Its heading in docs/findings.md."""
    shows: Callable[[Verdict, Timeline], bool]
    """Whether a run has its symptom."""
    fixed_in: tuple[str, ...] = ()
    """The first release with the fix on each branch, oldest first.  Empty if we know of none."""
    url: str = ""
    """The project's own issue or fix."""
    store: str = ""
    """The store that the library talks to; empty for a system without a lease."""
    unless: str = ""
    """A mistake in the user's program that has the same symptom."""
    since: str = ""
    """The first release with the bug; empty if we know of none without it."""

    def version_in(self, timeline: Timeline) -> str:
        """The release of the system or library that a run tested; empty if that is not known."""
        return _libraries(timeline).get(self.system, "") if self.store else timeline.version

    @property
    def page(self) -> str:
        """Its section of the documentation, from the root of the repository."""
        return "docs/findings.md#" + re.sub(r"[^\w -]", "", self.title).lower().replace(" ", "-")

    def fix_for(self, version: str) -> str:
        """The nearest release with the fix for a user of `version`; empty if we know of none."""
        release = _numbers(version)
        return next((fix for fix in self.fixed_in if _numbers(fix) > release), "")

    def affects(self, version: str) -> bool:
        """Whether this release may have the bug.  An unknown version is empty."""
        return not (self.is_fixed(version) or () < _numbers(version) < _numbers(self.since))

    def is_fixed(self, version: str) -> bool:
        """Whether this release is known to have the fix.  An unknown version is empty.

        >>> finding = Finding("nats", "", lambda *run: True, ("2.11.12", "2.12.4"))
        >>> [finding.is_fixed(version) for version in ("2.9.10", "2.11.13", "2.12.3", "2.13.0", "")]
        [False, True, False, True, False]
        """
        release, fixes = _numbers(version), [_numbers(fix) for fix in self.fixed_in]
        return any(release >= fix and (release[:2] == fix[:2] or fix == fixes[-1]) for fix in fixes)


def match(verdict: Verdict, timeline: Timeline) -> Finding | None:
    """The worst finding that a run resembles."""
    tested = {("", verdict.run.get("system"))}
    if timeline.run and timeline.run.lease:
        tested = {(timeline.run.lease.store, library) for library in _libraries(timeline)}
    possible = (finding for finding in FINDINGS if (finding.store, finding.system) in tested)
    return next((f for f in possible if f.affects(f.version_in(timeline)) and f.shows(verdict, timeline)), None)


def _libraries(timeline: Timeline) -> dict[str, str]:
    """The candidates' libraries and store, with their releases.  To PyPI, `-`, `_` and `.` in a name are the same."""
    libraries = timeline.run.libraries if timeline.run else {}
    store = {f"{timeline.lease.store}-server": timeline.store_version} if timeline.lease else {}
    return {re.sub(r"[_.]", "-", name): release for name, release in libraries.items()} | store


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d{1,9}", version)[:3])


# ---- symptoms --------------------------------------------------------------------------------------------------------


def _codes(verdict: Verdict) -> set[str]:
    return {violation.code for violation in verdict.violations}


def _forgets_term(verdict: Verdict, timeline: Timeline) -> bool:
    return "epoch-decreased" in _codes(verdict)


def _counts_itself(verdict: Verdict, timeline: Timeline) -> bool:
    """A server has joined, and a majority has not elected a leader."""
    voters = timeline.voters_at(timeline.now)
    return "convergence" in verdict.broken and not set(voters) <= set(timeline.voters_at(0))


def _removes_two_at_once(verdict: Verdict, timeline: Timeline) -> bool:
    removals = (change for change in timeline.roster.changes.values() if change.step.action == "remove")
    return "lost-write" in _codes(verdict) and any(
        first.decided is None or second.requested < first.decided for first, second in pairwise(removals)
    )


def _leads_after_stuck_handover(verdict: Verdict, timeline: Timeline) -> bool:
    """A leader took no writes, and had been asked twice to step down in one of its earlier terms."""
    requests = [fault for fault in timeline.faults.values() if fault.kind == "step-down"]
    return any(
        sum(old.host in fault.hosts and old.since <= fault.since <= (old.until or 0) for fault in requests) > 1
        for outage in verdict.violations
        if outage.code == "not-serving"
        for new in timeline.leaderships
        if new.since <= outage.time <= (new.until or timeline.now)
        for old in timeline.leaderships
        if old.host == new.host and old.since < new.since
    )


def _forgets_votes(verdict: Verdict, timeline: Timeline) -> bool:
    """Releases that write an earlier term over a later one lose votes, too, and that is another bug."""
    return "vote-forgotten" in _codes(verdict) and not {"epoch-decreased", "epoch-not-stored"} & _codes(verdict)


def _answers_before_storing(verdict: Verdict, timeline: Timeline) -> bool:
    return {"vote-not-stored", "double-vote"} <= _codes(verdict)


def _stale_follower_wins(verdict: Verdict, timeline: Timeline) -> bool:
    return "lost-write" in _codes(verdict) and any(map(_leads_unsynchronized, timeline.transitions.values()))


def _leads_unsynchronized(states: list[Transition]) -> bool:
    """Whether a server led although it had begun to synchronize with a leader, and had not finished."""
    synchronizing = False
    for before, state in pairwise(states):
        if before.role == "FOLLOWING" and before.phase in ("synchronization", "broadcast"):
            synchronizing = before.phase == "synchronization"
        if synchronizing and state.established:
            return True
    return False


def _waits_after_partition(verdict: Verdict, timeline: Timeline) -> bool:
    healed = [
        timeline.until(fault)
        for fault in timeline.faults.values()
        if fault.happened and fault.links and timeline.until(fault) - fault.since >= LONG_PARTITION_NS
    ]
    waits = [v.since for v in verdict.violations if v.code == "no-leader" and v.since is not None]
    return any(abs(since - time) <= JUST_AFTER_NS for since in waits for time in healed)


def _logs_out_of_order(verdict: Verdict, timeline: Timeline) -> bool:
    return verdict.valid is not False and any("out of order" in error.signature for error in verdict.reported_errors)


def _cuts_off(fault: InjectedFault, host: str, timeline: Timeline) -> bool:
    """Whether a fault keeps a candidate from talking to every server of the store."""
    cut = all(host in fault.links.get(store, ()) or store in fault.links.get(host, ()) for store in timeline.voters)
    return fault.happened and cut


def _overlaps(verdict: Verdict, timeline: Timeline) -> Iterator[tuple[Violation, InjectedFault, int]]:
    """Each overlap with the last fault that cut its older candidate off, and that leadership's last act."""
    for overlap in verdict.violations:
        older = next((host for host in overlap.servers if host != overlap.leader), "")
        since = overlap.since or 0
        leaderships = [leadership for leadership in timeline.lease_leaderships.of(older) if leadership.since <= since]
        if overlap.code != "overlap" or overlap.excuse or not leaderships:
            continue
        during = (fault for fault in timeline.faults.values() if leaderships[-1].since <= fault.since <= since)
        cuts = [fault for fault in during if _cuts_off(fault, older, timeline)]
        if cuts:
            yield overlap, max(cuts, key=lambda fault: fault.since), leaderships[-1].until


def _is_unaware(overlap: Violation, cut: InjectedFault, last_act: int) -> bool:
    """Whether the overlap began during a silent cut, and lasted until its end."""
    healed = cut.stop_requested
    return cut.kind == "partition" and healed is not None and (overlap.since or 0) <= healed <= last_act + SLACK_NS


def _acts_through_cut(verdict: Verdict, timeline: Timeline) -> bool:
    return any(_is_unaware(*overlap) for overlap in _overlaps(verdict, timeline))


def _stops_only_after_cut(verdict: Verdict, timeline: Timeline) -> bool:
    """A candidate that never stops does not listen to its library at all."""
    return any(
        _is_unaware(overlap, cut, last_act) and last_act < timeline.shutdown - SLACK_NS
        for overlap, cut, last_act in _overlaps(verdict, timeline)
    )


def _acts_after_refusal(verdict: Verdict, timeline: Timeline) -> bool:
    return any(cut.kind == "refuse" for _, cut, _ in _overlaps(verdict, timeline))


def _acts_after_pause(verdict: Verdict, timeline: Timeline) -> bool:
    """An overlap that a pause excuses only in part."""
    return any(
        fault.since <= (overlap.since or 0) <= timeline.until(fault) + SLACK_NS
        for overlap in verdict.violations
        if overlap.code == "overlap" and not overlap.excuse
        for fault in timeline.faults.values()
        if fault.happened and not set(overlap.servers).isdisjoint(fault.affected("paused"))
    )


def _loses_lease_after_hang(verdict: Verdict, timeline: Timeline) -> bool:
    """A candidate acted all through a long fault of the store's disk, then reported an error and stopped.

    Nothing else may have hit anybody meanwhile.
    """
    faults = [fault for fault in timeline.faults.values() if fault.happened]
    lease_ns = timeline.lease.duration_ns if timeline.lease else 0
    return bool(verdict.reported_errors) and any(
        leadership.since <= fault.since
        and -SLACK_NS <= leadership.until - timeline.until(fault) <= lease_ns
        and leadership.until < timeline.shutdown - SLACK_NS
        and sum(f.since <= leadership.until + SLACK_NS and timeline.until(f) >= fault.since for f in faults) == 1
        for fault in faults
        if set(fault.affected("disk")) & set(timeline.voters) and timeline.until(fault) - fault.since > lease_ns
        for leadership in timeline.lease_leaderships.all
    )


def _expired_waiter_wins(verdict: Verdict, timeline: Timeline) -> bool:
    """Two leaderships share a token, and one of them had been cut off while it waited."""
    return any(
        fault.since < reuse.time
        and _cuts_off(fault, host, timeline)
        and not any(
            leadership.since <= fault.since <= leadership.until for leadership in timeline.lease_leaderships.of(host)
        )
        for reuse in verdict.violations
        if reuse.code == "token-reused" and len(reuse.servers) > 1
        for host in reuse.servers
        for fault in timeline.faults.values()
    )


FINDINGS = (
    Finding("zookeeper", "A follower with a stale zxid wins, and values are lost", _stale_follower_wins),
    Finding("zookeeper", "The election stalls after a long partition", _waits_after_partition),
    Finding(
        "zookeeper",
        "A follower writes its transaction log out of order",
        _logs_out_of_order,
        ("3.9.3",),
        "https://issues.apache.org/jira/browse/ZOOKEEPER-4394",
    ),
    Finding("etcd", "etcd 3.5 waits on dead connections after a partition", _waits_after_partition, since="3.5"),
    Finding("nats", "NATS 2.9.10 elects two leaders in a term", _answers_before_storing, ("2.10.12",)),
    Finding(
        "nats",
        "NATS forgets votes within a term",
        _forgets_votes,
        ("2.11.12", "2.12.4"),
        "https://github.com/nats-io/nats-server/pull/7698",
    ),
    Finding("pysyncobj", "A library forgets its term, and loses acknowledged values", _forgets_term, ("0.3.16",)),
    Finding(
        "pysyncobj",
        "A server that joins counts itself twice",
        _counts_itself,
        ("0.3.8",),
        "https://github.com/bakwc/PySyncObj/pull/131",
    ),
    Finding("pysyncobj", "A cut-off leader removes its followers, and commits alone", _removes_two_at_once),
    Finding(
        "nomad",
        "A Nomad leader refuses all writes after an interrupted handover",
        _leads_after_stuck_handover,
        url="https://github.com/hashicorp/raft/issues/696",
    ),
    Finding(
        "kubernetes",
        "A refused request ends the election, but not the work",
        _acts_after_refusal,
        ("36.0.3",),
        "https://github.com/kubernetes-client/python/issues/1914",
        store="kubernetes",
    ),
    Finding(
        "kubernetes",
        "The Python Kubernetes client waits past its renew deadline",
        _acts_through_cut,
        store="kubernetes",
    ),
    Finding(
        "kazoo",
        "A busy kazoo client does not notice a lost connection",
        _stops_only_after_cut,
        store="zookeeper",
        unless="your candidate keeps working while its connection is SUSPENDED",
    ),
    Finding(
        "etcdctl",
        "etcd gives a lock to a waiter whose lease has expired",
        _expired_waiter_wins,
        ("3.5.0",),
        "https://github.com/etcd-io/etcd/issues/11456",
        store="etcd",
    ),
    Finding(
        "kubernetes-asyncio",
        "kubernetes_asyncio also waits past its renew deadline",
        _acts_through_cut,
        store="kubernetes",
    ),
    Finding(
        "tooz",
        "tooz renews an etcd lock that has expired",
        _acts_after_pause,
        store="etcd",
        unless="your candidate ignores the result of the lock's heartbeat",
    ),
    Finding(
        "etcd-server",
        "An etcd leader whose sync hangs revokes every lease",
        _loses_lease_after_hang,
        ("3.4.31", "3.5.13"),
        "https://github.com/etcd-io/etcd/issues/15247",
        store="etcd",
    ),
)
"""For each system, the worst first."""
