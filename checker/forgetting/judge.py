"""Decides which violations are the damage that a data fault did (docs/judging.md, "Data faults").

Consensus is safe because any two quorums share a server that remembers what it did in the first.  A server that forgot
cannot be that server.  So a violation counts only if it is proved with the forgetful servers taken out:

1.  A server's own epochs and votes may fall across the change of its data, and nowhere else.
2.  A second leader in an epoch counts, unless two quorums could have met only in servers that forgot that epoch.
3.  A missing write counts, unless a `Breach` explains it, or the forgetful server itself lacks it.

Example, with three servers.  n1 leads.  n1 and n2 store a write while n3 is cut off.  Then n2 is wiped.

    n1 stays up, and the write is lost                            counts: n1 still had it
    n1 dies, n2 and n3 elect a leader, and the write is lost      damage: only n2 was in both quorums
    n2 catches up first, then n1 dies, and the write is lost      counts: n2 had it again

Each type of violation names the rule that can explain it (`ViolationType.data_fault_rule`).
The first rule leaves a promise valid.  Damage under the others makes it unknown, since a bug could hide behind it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any

from onethrone.checker import catalog
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.forgetting.record import Forgetting, ForgettingRecord, GroupRecord, Role
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.spans import Span
from onethrone.checker.promises.convergence import bound_ns
from onethrone.checker.promises.interface import DataFaultRule
from onethrone.checker.results import Violation

REPORT_LAG_NS = 1_000_000_000
"""How long an epoch may go unreported where reports are incomplete, as between two polls."""

SEARCH_MAX = 12
"""Maximum number of undecided voters whose every split is tried, under a hierarchical quorum."""


class Breach:
    """From `since` on, a leader may lack writes that were invoked by `written_by`, because of these `causes`.

    It begins with an election that needed a forgetful server, with an outdated leader that such a server could keep in
    office, or with a leader whose own data is corrupt.  Times are nanoseconds of the run.
    """

    def __init__(self, since: int, written_by: int, causes: list[Forgetting], forked: bool = False) -> None:
        self.since = since
        self.written_by = written_by
        self.causes = causes
        self.forked = forked
        """Whether the servers' histories may have diverged, which also endangers later writes."""
        self.settled = FOREVER
        """When all voters had followed a leader for a whole bound again."""


class GroupJudge:
    """Finds the causes of violations in one group.  An empty list of causes means that the violation counts.

    Args:
        record: The run's data faults.
        group: The group's roles.
        cluster: The group's state after the last op.
        gaps: The hosts whose events may be incomplete.  If one is a voter, an election may have gone unseen.
    """

    def __init__(
        self, record: ForgettingRecord, group: GroupRecord, cluster: ClusterState, gaps: Collection[str]
    ) -> None:
        self._record, self._group, self._run = record, group, group.run
        self._quorums, self._voters = cluster.quorums, set(cluster.members.all_voters)
        self._has_changes = cluster.members.last_step is not None
        self._leaders = group.leaders
        self._forgettings = [f for f in record.forgettings if f.host in self._voters]
        lag_ns = REPORT_LAG_NS if group.run.complete_reports is False else 0
        self._complete = complete = self._voters.isdisjoint(gaps)
        self._highest = {f: group.highest_epoch(f.cut + lag_ns) if complete else FOREVER for f in self._forgettings}
        """The highest epoch that each server may have forgotten."""
        self._synced = {f: self._first_sync(f) for f in record.forgettings}
        self._caught_up = {f: self._catch_up(f) for f in record.forgettings}
        self._lacking: set[Forgetting] = set()
        """The changes after which the server's own final read lacked an earlier write."""
        self.breaches = [*self._unsafe_elections(), *self._outdated_leaders(), *self._corrupt_leaders()]
        for breach in self.breaches:
            breach.settled = self._calm_end(cluster.voters, breach.since)

    # ---- recovery ----

    def _first_sync(self, forgetting: Forgetting) -> Role | None:
        roles = self._group.roles[forgetting.host]
        return next((role for role in roles if role.synced and role.since > forgetting.cut), None)

    def _catch_up(self, forgetting: Forgetting) -> int:
        """When the server surely had its leader's history again."""
        sync = self._synced[forgetting]
        calm_end = self._calm_end([forgetting.host], max(forgetting.cut, forgetting.back))
        return calm_end if sync is None else min(calm_end, sync.surely_since)

    def _calm_end(self, hosts: Sequence[str], after: int) -> int:
        """The end of the first time, as long as the bound of `convergence`, without a fault or a change of role."""
        length_ns = bound_ns(self._run)
        spans = [(max(since, after), until) for since, until in self._record.quiet]
        for host in hosts:
            roles = [(role.surely_since, role.surely_until) for role in self._group.roles[host]]
            spans = _overlaps(spans, roles, length_ns)
        return min(FOREVER, spans[0][0] + length_ns) if spans else FOREVER

    def _unrecovered(self, leader: Role) -> list[Forgetting]:
        """The changes whose servers may have elected this leader before they had caught up."""
        return [
            f
            for f in self._forgettings
            if f.back <= leader.surely_since
            if leader.since <= self._caught_up[f] or self._synced_with(f, leader)
        ]

    def _synced_with(self, forgetting: Forgetting, leader: Role) -> bool:
        sync = self._synced[forgetting]
        same_epoch = sync is not None and sync.epoch is not None and sync.epoch == leader.epoch
        return same_epoch and leader.since <= self._caught_up[forgetting] + REPORT_LAG_NS

    # ---- quorums ----

    def _may_meet_only_in(
        self, forgettings: Iterable[Forgetting], one: Collection[str], other: Collection[str]
    ) -> bool:
        """Whether two quorums can share no servers but the forgetful ones, if they contain `one` and `other`."""
        forgetful, voters = {f.host for f in forgettings}, self._voters
        first, second = (voters.intersection(side) | forgetful for side in (one, other))
        if not forgetful or first & second != forgetful:
            return False
        if self._has_changes:  # the two may be of different configurations
            return True
        free = sorted(voters - first - second)
        splits: Iterable[Collection[str]] = (free[:size] for size in range(len(free) + 1))
        if self._quorums.groups:
            if len(free) > SEARCH_MAX:
                return True
            splits = (part for size in range(len(free) + 1) for part in combinations(free, size))
        return any(
            self._is_quorum(first.union(part)) and self._is_quorum(second | set(free).difference(part))
            for part in splits
        )

    def _is_quorum(self, hosts: Iterable[str]) -> bool:
        return self._quorums.is_quorum(map(self._run.sid, hosts))

    # ---- breaches ----

    def _unsafe_elections(self) -> Iterator[Breach]:
        for previous, leader in zip([None, *self._leaders], self._leaders, strict=False):
            if previous is None or not self._stayed(previous, leader):
                yield from self._election(leader.since, self._unrecovered(leader), leader.supporters, leader.epoch)
        if not (self._complete and self._leaders):
            for forgetting in self._forgettings:
                earlier = [f for f in self._forgettings if f.back <= forgetting.back <= self._caught_up[f]]
                yield from self._election(forgetting.back, earlier, (), None)

    def _stayed(self, previous: Role, leader: Role) -> bool:
        """Whether a leader was elected again, without a restart and with no other leader in between."""
        consecutive = previous.epoch is not None and leader.epoch in (previous.epoch, previous.epoch + 1)
        saw_all = self._complete and self._run.complete_reports is not False
        return (previous.host, previous.life) == (leader.host, leader.life) and (consecutive or saw_all)

    def _election(
        self, time: int, unrecovered: list[Forgetting], supporters: Collection[str], epoch: int | None
    ) -> Iterator[Breach]:
        """The older a write, the more servers may have forgotten it.  Finds the newest for which they are enough."""
        newest_first = sorted(unrecovered, key=lambda f: -f.cut)
        for count, last in enumerate(newest_first, 1):
            if self._may_meet_only_in(causes := newest_first[:count], (), supporters):
                went_back = epoch is not None and any(epoch < self._highest[f] for f in causes)
                yield Breach(time, last.cut, causes, went_back)
                return

    def _outdated_leaders(self) -> Iterator[Breach]:
        """Leaders that a server may have supported again, because it forgot that it had elected another."""
        for old in self._leaders:
            forgetful = [f for f in self._forgettings if f.back <= old.until and (old.epoch or 0) <= self._highest[f]]
            for new in self._leaders if forgetful else ():
                causes = [f for f in forgetful if self._may_have_replaced(new, old, f)]
                if causes and self._may_meet_only_in(causes, old.supporters & {old.host}, new.supporters):
                    since = max(old.since, min(f.back for f in causes))
                    yield Breach(since, max(f.cut for f in causes), causes, forked=True)
                    break

    def _may_have_replaced(self, new: Role, old: Role, forgetting: Forgetting) -> bool:
        if (new.host, new.life) == (old.host, old.life):
            return False
        if old.epoch is None or new.epoch is None:
            return old.since <= new.surely_since and new.since <= forgetting.cut + REPORT_LAG_NS
        return old.epoch <= new.epoch <= self._highest[forgetting]

    def _corrupt_leaders(self) -> Iterator[Breach]:
        for forgetting in self._forgettings:
            for role in self._group.roles[forgetting.host]:
                if role.leads and role.until >= forgetting.back and role.since <= forgetting.corrupt_until:
                    yield Breach(max(role.since, forgetting.back), forgetting.cut, [forgetting])
                    break

    # ---- writes ----

    def note_loss(self, server: str, written: int, read: int) -> None:
        """Notes the oldest write that a final read lacks.  Call it for each such read before `causes_of_miss`."""
        self._lacking.update(self._own_loss(server, written, read))
        for breach in self.breaches:
            breach.forked |= breach.since <= read and written <= breach.written_by

    def _own_loss(self, server: str | None, written: int, read: int) -> list[Forgetting]:
        return [
            f
            for f in self._record.forgettings
            if server in (None, f.host) and written <= f.cut and f.back <= read
            if (sync := self._synced[f]) is None or read <= max(sync.surely_since, f.corrupt_until)
        ]

    def causes_of_miss(self, server: str | None, written: int, read: int, everywhere: bool) -> list[Forgetting]:
        """Returns the causes of a read that missed a committed write.

        Args:
            server: The server that answered, if known.
            written: When the write was invoked, in ns.
            read: When the read was answered, in ns.
            everywhere: False if some server may still have the write, so that only a replica diverged.
        """
        causes = self._own_loss(server, written, read)
        if not everywhere:
            causes += [f for f in self._record.forgettings if f.host == server and f in self._lacking]
        for breach in self.breaches:
            forked = breach.forked and (written <= breach.settled or not everywhere)
            if breach.since <= read and (written <= breach.written_by or forked):
                causes += breach.causes
        return causes

    def is_everywhere(self, lacking: Collection[str], read: Collection[str]) -> bool:
        """Whether a write is gone for sure, given the servers that lack it and those that were `read` at the end."""
        return set(read).issubset(lacking) and self._is_quorum(lacking)

    # ---- other violations ----

    def causes_of_own_state(self, violation: Violation) -> list[Forgetting]:
        """Returns the changes that explain a violation about the state of a forgetful server itself."""
        ops = [self._record.ops[index] for index in violation.ops if index in self._record.ops]
        if _rule_of(violation) != "forgotten state":
            return []
        return [
            f
            for f in self._record.forgettings
            if f.host in violation.servers
            if any(op.latest >= f.op.earliest or op.index > f.op.index for op in ops)
            if any(op.earliest <= self._unreliable_until(f) or op.index < f.cut_index for op in ops)
        ]

    def _unreliable_until(self, forgetting: Forgetting) -> int:
        """A server with corrupt data may report epochs that it never had, until a leader has corrected them."""
        return max(forgetting.cut, min(forgetting.corrupt_until, self._caught_up[forgetting]))

    def causes_of(self, violation: Violation) -> list[Forgetting]:
        """Returns the causes of a violation that involves other servers or clients, except for missing writes."""
        ops, rule = self._record.ops, _rule_of(violation)
        time = max([violation.time, *(ops[index].latest for index in violation.ops if index in ops)])
        acting = [f for f in self._record.forgettings if f.back <= max(time, violation.until or time)]
        corrupt = [f for f in acting if violation.time <= f.corrupt_until]
        if rule == "second leader":
            return self._causes_of_second_leader(violation, acting)
        if rule == "outdated leader":
            behind = [f for f in acting if f.host == violation.leader and violation.time <= self._caught_up[f]]
            return behind + [f for f in corrupt if violation.time <= self._caught_up[f] or f.host == violation.leader]
        if rule == "corrupt read":
            spread = [f for b in self.breaches if b.since <= time for f in b.causes if f.corrupt_until >= b.since]
            return spread + [f for f in corrupt if f.host in violation.servers or not violation.servers]
        if rule == "refusal":  # a write can depend on a lost one, as a node of ZooKeeper does on its parent
            return self.causes_by(violation.time) + self._causes_of_outage(violation, corrupt)
        return self._causes_of_outage(violation, corrupt) if rule == "outage" else []

    def causes_by(self, time: int) -> list[Forgetting]:
        """Returns the causes of all breaches that began by this time, in ns."""
        return [f for breach in self.breaches if breach.since <= time for f in breach.causes]

    def _causes_of_second_leader(self, violation: Violation, acting: list[Forgetting]) -> list[Forgetting]:
        epoch = int(violation.numbers["epoch"])
        causes = [f for f in acting if epoch <= self._highest.get(f, -1)]
        if len(violation.servers) == 1:  # the same server led twice
            first = min(self._record.ops[index].earliest for index in violation.ops)
            return [f for f in causes if f.host in violation.servers and first <= f.cut]
        one, other = (self._electors(host, epoch) for host in violation.servers)
        return causes if self._may_meet_only_in(causes, one, other) else []

    def _electors(self, leader: str, epoch: int) -> set[str]:
        roles = [role for role in self._group.roles[leader] if role.leads and role.epoch == epoch]
        voters = self._group.votes.get((epoch, leader), set()) - {f.host for f in self._forgettings}  # they vote again
        return voters.union([leader], *(role.supporters for role in roles))

    def _causes_of_outage(self, violation: Violation, corrupt: list[Forgetting]) -> list[Forgetting]:
        """Servers whose histories diverged may refuse each other, and one with corrupt data may refuse anybody."""
        forks = [b for b in self.breaches if b.forked and b.since <= violation.time <= b.settled]
        members = [f for f in corrupt if f.host in violation.servers]
        others = set(violation.servers).difference(f.host for f in members)
        others_failed = self._is_quorum(others) and not violation.numbers.get("leaders")
        return [f for breach in forks for f in breach.causes] + ([] if others_failed else members)


def _rule_of(violation: Violation) -> DataFaultRule | None:
    kind = catalog.violation_types().get(violation.code)
    return None if kind is None else kind.data_fault_rule


def _overlaps(one: Sequence[Span], other: Sequence[Span], length_ns: int) -> list[Span]:
    """The times in both lists, in order, that last at least `length_ns`."""
    one, other = ([span for span in spans if span[1] - span[0] >= length_ns] for spans in (one, other))
    shared = ((max(a[0], b[0]), min(a[1], b[1])) for a in one for b in other)
    return sorted(span for span in shared if span[1] - span[0] >= length_ns)


def faults_of(causes: Iterable[Forgetting]) -> list[dict[str, Any]]:
    """Returns each cause once, in the form of `Violation.faults`."""
    return list({(f.fault["fault"], f.host): f.fault for f in sorted(causes, key=lambda f: f.op.index)}.values())
