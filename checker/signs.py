"""The signs by which a scenario is reached (`checker.scenarios`).  Each is a function of one occurrence.

A sign is a figure, and accuses nobody, so it takes the history's times at face value.  `nemesis.scenarios.Sign` has
the same names.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import NamedTuple

from onethrone.checker import account
from onethrone.checker.facts import clients, members, writes
from onethrone.checker.facts.faults import Fault
from onethrone.checker.facts.intervals import FOREVER, Intervals, union
from onethrone.checker.facts.leaderships import leaderships, quorum_at
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op

LONG_PARTITION_NS = 26_000_000_000
"""By now, TCP waits as long again for its next retransmission."""


class Absence(NamedTuple):
    """A fault kept a server `down`, `paused`, or `isolated` from every quorum.  Times are in ns."""

    how: str
    host: str
    fault: Fault
    since: int
    until: int


class Occurrence:
    """The verified `faults` of one occurrence, and the time from its first fault to the next occurrence or phase."""

    def __init__(self, table: Table, faults: list[Fault], until: int) -> None:
        self.table, self.faults = table, faults
        self.since, self.until = faults[0].since, until
        self.absences = [absence for fault in faults for absence in _absences(table, fault)]
        self.wins = self.during(_wins(table))

    def during(self, ops: list[Op]) -> list[Op]:
        """Returns those of these ops that fall into its time."""
        return [op for op in ops if self.since <= op.time < self.until]

    def role(self, host: str, time: int) -> str:
        """Returns the role that a server had last reported; empty if it was down or booting."""
        report = self.table.report_at(host, time)
        return str(report.value.role) if report and report.f == "state" else ""

    @property
    def deposed(self) -> list[Absence]:
        """The absences of leaders.  A fault that waited for a win may be dated a little before it."""
        return [
            one
            for one in self.absences
            if "LEADING" in (self.role(one.host, one.fault.since), self.role(one.host, one.since))
        ]

    @property
    def changes(self) -> list[Op]:
        """The `invoke` of each of its changes of members."""
        return self.during(list(members.changes(self.table).invokes.values()))


@derived
def _wins(table: Table) -> list[Op]:
    """The first report of each leadership, in the order of time."""
    return sorted((leadership.reports[0] for leadership in leaderships(table)), key=lambda op: op.time)


def _absences(table: Table, fault: Fault) -> Iterator[Absence]:
    dropped_links: dict[str, dict[str, Intervals]] = defaultdict(dict)
    for fact, extent in fault.effects.items():
        if fact.kind in ("down", "paused") and fact.host in table.run.ensemble:
            yield from (Absence(fact.kind, fact.host, fault, *span) for span in extent.recorded)
        elif fact.kind == "drops":
            dropped_links[fact.host][fact.peer] = dropped_links[fact.peer][fact.host] = extent.recorded
    quorum, coordinators = quorum_at(table, fault.since), table.run.coordinators
    for host in table.run.ensemble:
        has_coordinators = 2 * len(dropped_links[host].keys() & coordinators) < len(coordinators)
        if dropped_links[host] and not (
            has_coordinators
            if coordinators
            else quorum.is_quorum(table.run.ensemble.keys() - dropped_links[host].keys())
        ):
            yield from (Absence("isolated", host, fault, *span) for span in union(dropped_links[host].values()))


class Sign(NamedTuple):
    """A test of an occurrence, and the words for a try that fails it."""

    is_shown: Callable[[Occurrence], bool]
    lack: str


SIGNS: dict[str, Sign] = {}


def _sign(lack: str, key: str = "") -> Callable[[Callable[[Occurrence], bool]], Sign]:
    """Registers a sign under its `key` in histories, which by default follows from the function's name."""
    return lambda test: SIGNS.setdefault(key or test.__name__.strip("_").replace("_", "-"), Sign(test, lack))


# ---- elections ----


@_sign("no other server took over from the leader")
def _failover(at: Occurrence) -> bool:
    return any(
        win.process != old.host and old.fault.since < win.time < old.until for old in at.deposed for win in at.wins
    )


@_sign("no server restarted during an election")
def _restart_in_election(at: Occurrence) -> bool:
    """It was looking for a leader, or had only just found one.  Nobody led a quorum while it was down."""
    for one in at.absences:
        before = one.fault.since - 1
        role = at.role(one.host, before)
        is_fresh = any(0 <= before - win.time <= at.table.run.detection_ns for win in at.wins)
        is_electing = role == "LOOKING" or (role and is_fresh)
        if (
            one.how == "down"
            and is_electing
            and one.until < at.until
            and not account.led(at.table).overlapping(one.since, one.until)
        ):
            return True
    return False


@_sign("no server that had missed a leader change or a write rejoined during an election")
def _stale_voter(at: Occurrence) -> bool:
    missed = [*at.wins, *at.during(writes.acknowledgements(at.table))]
    led, soon_ns = account.led(at.table), at.table.run.detection_ns
    returns = (one for one in at.absences if one.until < at.until and led.gaps(one.until, one.fault.until + soon_ns))
    return any(one.since < op.time < one.until for one in returns for op in missed)


@_sign("no election had competing candidates or a second round")
def _contested(at: Occurrence) -> bool:
    """Votes of one epoch went to different servers, or a leader skipped an epoch, or a server changed its round."""
    candidates = defaultdict(set)
    for op in at.during(at.table.ops("state")):
        if vote := op.value.granted:
            candidates[vote.epoch].add(vote.to)
    epochs = sorted({(one.epoch, one.reports[0].time) for one in leaderships(at.table) if one.epoch is not None})
    states = (pairwise(op.value for op in at.during(own)) for own in at.table.by_host("state").values())
    return (
        any(len(rivals) > 1 for rivals in candidates.values())
        or any(new > old + 1 and at.since <= time < at.until for (old, _), (new, time) in pairwise(epochs))
        or any(
            old.role == new.role == "LOOKING" and 0 < (old.round or 0) < (new.round or 0)
            for own in states
            for old, new in own
        )
    )


@_sign("no fault hit between a step-down request and the election of the next leader")
def _handover(at: Occurrence) -> bool:
    asked = [fault for fault in at.table.faults if fault.f == "step-down" and at.since <= fault.since < at.until]
    return any(
        one.host in request.value.hosts
        and request.steps[0].outcome != "fail"
        and request.since < one.since
        and not any(request.since < win.time < one.since for win in at.wins)
        for request in asked
        for one in at.absences
    )


# ---- logs ----


@_sign("no isolated leader was left with unacknowledged writes")
def _tail(at: Occurrence) -> bool:
    return any(_has_tail(at, one) for one in at.deposed)


@_sign("no two leaders in a row were isolated with unacknowledged writes")
def _leaders_in_a_row(at: Occurrence) -> bool:
    return any(old.host != new.host and _has_tail(at, old) and _has_tail(at, new) for old, new in pairwise(at.deposed))


def _has_tail(at: Occurrence, leader: Absence) -> bool:
    """It was sent a write while it still led.  One that failed at once may never have entered its log."""
    return leader.how == "isolated" and any(
        answer is None
        or answer.type == "info"
        or answer.time > leader.until
        or (answer.type == "fail" and at.role(leader.host, answer.time) != "LEADING")
        for invoke, answer in writes.attempts(at.table, leader.fault.since, leader.until)
        if invoke.server == leader.host and at.role(leader.host, invoke.time) == "LEADING"
        if clients.class_of(invoke.f, at.table.run) != "connect"
    )


@_sign("the server that had fallen behind did not become the leader")
def _absentee_led(at: Occurrence) -> bool:
    first = [one for one in at.absences if one.fault is at.absences[0].fault]
    return any(win.process == one.host and win.time >= one.until for one in first for win in at.wins)


@_sign("no server reported installing a snapshot (this requires low snapshot thresholds and the `snapshot` event)")
def _snapshot(at: Occurrence) -> bool:
    return bool(at.during(at.table.ops("snapshot")))


# ---- a primary and its deciders ----


def _coordinators_lost(at: Occurrence, fault: Fault) -> set[str]:
    """Those that a fault stops, or cuts off from the primary, for long enough to be missed."""
    primaries = {host for host in at.table.run.ensemble if at.role(host, fault.since) == "LEADING"}
    return {
        fact.host
        for fact, extent in fault.effects.items()
        if fact.kind in ("down", "paused") or (fact.kind == "drops" and fact.peer in primaries)
        if extent.recorded.length_ns >= at.table.run.detection_ns
    }.intersection(at.table.run.coordinators)


@_sign("the primary never lost a majority of the coordinators for long enough to notice", key="deciders-out")
def _coordinators_out(at: Occurrence) -> bool:
    return any(2 * len(_coordinators_lost(at, fault)) > len(at.table.run.coordinators) for fault in at.faults)


@_sign("no partition left the primary with a minority of the coordinators", key="decider-with-primary")
def _coordinator_with_primary(at: Occurrence) -> bool:
    count = len(at.table.run.coordinators)
    return any(
        count / 2 < len(_coordinators_lost(at, one.fault)) < count for one in at.deposed if one.how == "isolated"
    )


@_sign("no replica took over while a coordinator was unavailable", key="decider-lost")
def _coordinator_lost(at: Occurrence) -> bool:
    return any(
        fault.since < win.time < fault.until and _coordinators_lost(at, fault) for fault in at.faults for win in at.wins
    )


@_sign("the primary did not die while a replica was partitioned from it")
def _lagging_replica(at: Occurrence) -> bool:
    return any(
        old.since in at.table.when("drops", of=replica).recorded
        for old in at.deposed
        for replica in at.table.run.ensemble
        if old.how == "down" and replica != old.host
    )


# ---- disks and restarts ----


@_sign("no disk sync was in progress when the power failed")
def _held_sync(at: Occurrence) -> bool:
    return any(fault.held_sync_at_exit(one.host) for one in at.absences if one.how == "down" for fault in at.faults)


@_sign("every restarted server had rejoined before the next crash")
def _recovering(at: Occurrence) -> bool:
    crashes = [one for one in at.absences if one.how == "down"]
    return any(
        not at.table.when("joined", of=first.host).recorded.overlapping(first.until, second.since)
        for first in crashes
        for second in crashes
        if first.until < second.since < first.until + at.table.run.convergence_ns
    )


# ---- faults that last ----


@_sign("no partition lasted long enough for TCP to back off")
def _long_partition(at: Occurrence) -> bool:
    return any(
        one.how == "isolated" and min(one.until, at.table.last_time) - one.since >= LONG_PARTITION_NS
        for one in at.absences
    )


@_sign("no fault lasted as long as the failover deadline", key="whole-bound")
def _whole_deadline(at: Occurrence) -> bool:
    deadline_ns = at.table.run.at_fast_deadlines().convergence_ns
    return any(min(fault.until, at.table.last_time) - fault.since >= deadline_ns for fault in at.faults)


# ---- names and members ----


@_sign("no server changed its address or made a DNS lookup that a fault affected")
def _dns_fault(at: Occurrence) -> bool:
    return any(fault.value.moved or any(fault.looked_up.values()) for fault in at.faults)


@_sign("no membership change took effect")
def _member_change(at: Occurrence) -> bool:
    return any(op.value.change in members.changes(at.table).decided for op in at.changes)


@_sign("no membership change was requested while another was pending")
def _overlapping_changes(at: Occurrence) -> bool:
    """An acknowledged change is over, even if the servers have not listed it yet."""
    answered = {op.value.change: op.time for op in at.table.ops("reconfigure") if op.type in ("ok", "fail")}
    return any(
        new.time - 1 in at.table.when("changing", of=old.value.host).recorded
        and new.time < answered.get(old.value.change, FOREVER)
        for old, new in pairwise(at.changes)
    )


@_sign("no membership change was sent to an isolated leader")
def _change_at_deposed(at: Occurrence) -> bool:
    asked = {(op.value.change, op.value.via) for op in at.table.ops("reconfigure")}
    return any(
        (op.value.change, old.host) in asked and old.fault.since <= op.time < old.until
        for op in at.changes
        for old in at.deposed
    )
