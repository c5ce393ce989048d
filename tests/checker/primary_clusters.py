"""Small models of Patroni and of Redis with Sentinel, which advance one second at a time.

A model is correct unless it has one of the `possible_bugs`. It knows nothing about the checker's rules: it only does
what the real system would do under the same faults. `random_primaries` injects the faults and records the history.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field

STOPPED, LOOKING, FOLLOWING, LEADING = "stopped", "LOOKING", "FOLLOWING", "LEADING"
RETRY_TIMEOUT_S = 2
"""How long a primary tries to renew its lock before it steps down."""
DOWN_AFTER_S = 2
"""How long the Sentinels wait for a silent primary."""


@dataclass(frozen=True)
class Settings:
    holds_lock: bool
    ineligible: tuple[str, ...]
    replicas_required: int
    quorum: int = 0
    failsafe: bool = False
    synchronous: bool = False
    rewinds: bool = True
    ttl_s: int = 5
    replica_lag_s: int = 2


def possible_bugs(settings: Settings) -> list[str]:
    """Returns the bugs that can make a difference with these settings."""
    matters = {
        "slow-failover": True,
        "keeps-leading": True,
        "resigns": True,
        "does-not-follow": True,
        "two-winners": settings.holds_lock and not settings.synchronous,
        "promotes-ineligible": bool(settings.ineligible),
        "ignores-failsafe": settings.failsafe,
        "ignores-replicas": settings.synchronous or settings.replicas_required > 0,
        "cannot-rewind": settings.holds_lock and settings.rewinds,
    }
    return [bug for bug in matters if matters[bug]]


@dataclass
class Network:
    """The effects of the active faults. `frozen` has the members whose agent is frozen."""

    offline: set[str] = field(default_factory=set)
    frozen: set[str] = field(default_factory=set)
    drops: set[tuple[str, str]] = field(default_factory=set)

    def talks(self, one: str, other: str) -> bool:
        return self.offline.isdisjoint([one, other]) and self.drops.isdisjoint([(one, other), (other, one)])


@dataclass
class Member:
    host: str
    role: str
    upstream: str
    """The member that it is configured to replicate from."""
    data: set[int] = field(default_factory=set)
    streamed_at: int = 0
    busy_until: int = 0
    """When it has finished booting or stepping down."""
    renewed_at: int = 0
    """When it last confirmed that it may stay primary."""


class Cluster:
    """What both systems have in common: replication, restarts and writes. n1 is the first primary."""

    def __init__(self, rng: random.Random, hosts: list[str], coordinators: list[str], settings: Settings) -> None:
        self.rng, self.coordinators, self.settings = rng, coordinators, settings
        self.members = {host: Member(host, FOLLOWING, "n1") for host in hosts}
        self.members["n1"].role = LEADING
        self.network, self.now, self.bug = Network(), 0, ""

    def advance(self) -> None:
        self.now += 1
        self.coordinate()
        for member in self.members.values():
            if member.role in (LOOKING, FOLLOWING) and member.host not in self.network.offline:
                self._replicate(member)

    def coordinate(self) -> None:
        """Promotes and demotes members, and tells the replicas whom to follow."""
        raise NotImplementedError

    def restart(self, member: Member) -> None:
        raise NotImplementedError

    def may_acknowledge(self, primary: Member) -> bool:
        raise NotImplementedError

    def write(self, member: Member, value: int) -> str:
        """Returns the type of the op that answers a write."""
        if member.role == STOPPED:
            return "fail"
        if member.host in self.network.offline:
            return "info"
        if member.role != LEADING:
            return "fail"
        is_acknowledged = self.may_acknowledge(member)
        if not is_acknowledged and not self.settings.synchronous:
            return "fail"
        for holder in (member, *self.streaming_from(member)):
            holder.data.add(value)
        return "ok" if is_acknowledged else "info"

    def streaming_from(self, primary: Member) -> list[Member]:
        return [
            member
            for member in self.members.values()
            if (member.role, member.upstream, member.streamed_at) == (FOLLOWING, primary.host, self.now)
        ]

    def is_eligible(self, member: Member) -> bool:
        return member.host not in self.settings.ineligible or self.bug == "promotes-ineligible"

    def _replicate(self, member: Member) -> None:
        source = self.members[member.upstream]
        can_stream = source.role == LEADING and self.network.talks(member.host, source.host)
        may_discard = self.settings.rewinds and self.bug != "cannot-rewind"
        is_stuck = self.bug == "does-not-follow" and member.role == LOOKING and member.host == "n2"
        if (
            can_stream
            and self.now >= member.busy_until
            and not is_stuck
            and (may_discard or member.data <= source.data)
        ):
            member.role, member.data, member.streamed_at = FOLLOWING, set(source.data), self.now
        elif source.role != LEADING or self.now - member.streamed_at > 2:
            member.role = LOOKING

    def follow(self, member: Member, host: str) -> None:
        """Points a member at a primary. If it has to change anything, it is out of service for a moment."""
        if member.role == LEADING or member.upstream != host:
            member.role, member.upstream, member.busy_until = LOOKING, host, self.now + self.rng.randint(1, 2)


class Patroni(Cluster):
    """Each member's agent renews the lock in the DCS, or races for it once it has expired."""

    holder = leader = "n1"
    """The member that has the lock, if any, and the one that had it last."""
    standby = ""
    expires_at = failsafe_until = 0

    def restart(self, member: Member) -> None:
        member.role, member.busy_until = LOOKING, self.now + self.rng.randint(1, 3)

    def may_acknowledge(self, primary: Member) -> bool:
        if not self.settings.synchronous or self.bug == "ignores-replicas":
            return True
        if primary.host == self.leader and not self.standby:
            return not self.settings.replicas_required
        return self.standby in [member.host for member in self.streaming_from(primary)]

    def coordinate(self) -> None:
        if not any(map(self._reaches_store, self.coordinators)):
            self.expires_at = self.now + self.settings.ttl_s  # etcd renews all leases when it elects a leader
        if self.now > self.expires_at + (20 if self.bug == "slow-failover" else 0) and self.now > 1:
            self.holder = ""
        running = [member for member in self.members.values() if self._has_agent(member)]
        for member in sorted(running, key=lambda member: (member.role != LEADING, self.rng.random())):
            if member.role == LEADING:
                self._run_primary(member)
            elif self._reaches_store(member.host) and self.now >= member.busy_until:
                self._run_replica(member)

    def _has_agent(self, member: Member) -> bool:
        return member.role != STOPPED and member.host not in self.network.offline | self.network.frozen

    def _answers(self, member: Member, other: Member) -> bool:
        return self._has_agent(other) and self.network.talks(member.host, other.host)

    def _reaches_store(self, host: str) -> bool:
        """A server of the DCS forwards requests, so it is enough to reach one that is part of a majority."""
        return any(
            2 * len([other for other in self.coordinators if self.network.talks(server, other)])
            > len(self.coordinators)
            for server in self.coordinators
            if self.network.talks(host, server)
        )

    def _run_primary(self, member: Member) -> None:
        has_failsafe = self.settings.failsafe and self.bug != "ignores-failsafe"
        if self.bug == "resigns" and self.rng.random() < 0.04:
            self.holder = ""
            self.follow(member, member.host)
        elif self._reaches_store(member.host):
            if self.holder in ("", member.host) and self._may_lead(member):
                self._take_lock(member)
                self._choose_standby(member)
            elif self.bug != "keeps-leading" and self.now > member.renewed_at + self.rng.randint(0, 2):
                self.follow(member, self.holder or member.host)
        elif has_failsafe and all(self._accepts_failsafe(member, other) for other in self.members.values()):
            member.renewed_at, self.failsafe_until = self.now, self.now + self.settings.ttl_s
        elif self.now - member.renewed_at > RETRY_TIMEOUT_S and self.bug != "keeps-leading":
            self.follow(member, member.host)

    def _accepts_failsafe(self, member: Member, other: Member) -> bool:
        return self._answers(member, other) and (other is member or other.role != LEADING)

    def _run_replica(self, member: Member) -> None:
        if self.holder == member.host or (not self.holder and self._wins_race(member)):
            winners = [member]
            if self.bug == "two-winners":
                winners += [other for other in self.members.values() if other is not member and self._wins_race(other)]
            for winner in reversed(winners):  # The first one ends up with the lock.
                winner.role = LEADING
                self._take_lock(winner)
        elif self.holder:
            self.follow(member, self.holder)

    def _may_lead(self, member: Member) -> bool:
        return not self.settings.synchronous or member.host in (self.leader, self.standby)

    def _wins_race(self, member: Member) -> bool:
        if not (self._has_agent(member) and self.is_eligible(member) and self._may_lead(member)):
            return False
        others = [other for other in self.members.values() if self._answers(member, other)]
        if self.now <= self.failsafe_until or any(other.role == LEADING for other in others):
            return False
        rivals = [other for other in others if self.is_eligible(other) and self._reaches_store(other.host)]
        return not any(other.data > member.data and self._may_lead(other) for other in rivals)

    def _take_lock(self, member: Member) -> None:
        if member.host != self.leader:
            self.standby = ""
        self.holder = self.leader = member.host
        member.renewed_at, self.expires_at = self.now, self.now + self.settings.ttl_s

    def _choose_standby(self, primary: Member) -> None:
        replicas = [
            member.host
            for member in self.members.values()
            if (member.role, member.upstream) == (FOLLOWING, primary.host) and self.is_eligible(member)
            if self.now - member.streamed_at <= 2 and (member.host == self.standby or member.data == primary.data)
        ]
        if self.standby not in replicas:
            self.standby = self.rng.choice(replicas or [""])


class Sentinel(Cluster):
    """The Sentinels replace a silent primary, and reconfigure each member that they can reach."""

    primary = "n1"
    silent_s = 0

    def restart(self, member: Member) -> None:
        """A server that was primary comes back as primary."""
        member.role = LEADING if member.upstream == member.host else LOOKING
        member.renewed_at = self.now

    def may_acknowledge(self, primary: Member) -> bool:
        recent = [
            member
            for member in self.members.values()
            if member is not primary and member.upstream == primary.host
            if self.now - member.streamed_at <= self.settings.replica_lag_s
        ]
        return len(recent) >= self.settings.replicas_required or self.bug == "ignores-replicas"

    def coordinate(self) -> None:
        talks, needed = self.network.talks, max(len(self.coordinators) // 2 + 1, self.settings.quorum)
        doubting = [host for host in self.coordinators if not talks(host, self.primary)]
        leaders = [host for host in doubting if len([other for other in doubting if talks(host, other)]) >= needed]
        self.silent_s = self.silent_s + 1 if leaders else 0
        if self.silent_s > DOWN_AFTER_S + (20 if self.bug == "slow-failover" else 0):
            self._fail_over(self.rng.choice(leaders))
        elif self.bug == "resigns" and self.rng.random() < 0.04:
            self._fail_over(self.coordinators[0])
        watching = [host for host in self.coordinators if talks(host, self.primary)]
        for member in self.members.values():
            if member.host == self.primary:
                member.upstream, member.renewed_at = member.host, self.now
            elif not any(talks(host, member.host) for host in watching):
                member.renewed_at = self.now
            elif member.role != LEADING or (self.now > member.renewed_at + 3 and self.bug != "keeps-leading"):
                self.follow(member, self.primary)

    def _fail_over(self, sentinel: str) -> None:
        """To a Sentinel, an old primary is a replica too, and it has no broken link that would disqualify it."""
        replicas = [
            member
            for member in self.members.values()
            if member.host != self.primary and self.network.talks(sentinel, member.host) and self.is_eligible(member)
            if member.role == LEADING or self.now - member.streamed_at <= self.silent_s + 5 * DOWN_AFTER_S
        ]
        if replicas:
            chosen = max(replicas, key=lambda member: (member.streamed_at, self.rng.random()))
            chosen.role, self.primary, self.silent_s = LEADING, chosen.host, 0
