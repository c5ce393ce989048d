"""Finds out from the logs of a first boot which services elect a leader, and which system they are.

The model.  Each service's log goes to every format that `onethrone import` knows.  A service *votes* in the format that
recognizes most of its lines, if that format's reader finds a role in them.  The voters of one format and one cluster
are a *tier*.  The names of services and images play no part.

The rules:

1.  Observers, agents and clients are no voters, even if they have the same image.
2.  Of several clusters, only the user knows which one matters, so we ask.  A cluster that is slow, broken or of an
    unknown system logs no role, so services that merely look like one count too.
3.  Two leaders in one tier may be two clusters whose logs give no id.  We ask then, too, unless the file shows that
    all leaders but one are *standalone* servers.
4.  A *database* is a tier whose format names those that decide its failover (`decided_by`): a store, or Sentinels.  It
    is the subject, and they are its *deciders*.  A service that runs both is a member, and decides too.
5.  Of a database with shards, one shard is the subject, and the others decide.  Only its servers can tell them apart.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from onethrone.harness.systems.compose import guess, knowledge
from onethrone.harness.systems.containers import Service
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import LogFormat, MessageReader, Record, ServerNames
from onethrone.harness.systems.reports import HostTime, Role, StateReport
from onethrone.nemesis.formatting import join_names

LINES_MAX = 20_000
"""Maximum number of a service's first lines that are read."""


def decided_by(log_format: LogFormat) -> Sequence[str]:
    """The formats of the servers that may decide its failover.  Empty if its own servers vote."""
    return getattr(log_format, "decided_by", ())


def is_sharded(log_format: LogFormat) -> bool:
    """Whether a cluster has several primaries (rule 5)."""
    return getattr(log_format, "is_sharded", False)


def decides(log_format: LogFormat, database: LogFormat) -> bool:
    """Whether servers with this log may decide the failover of that database."""
    return log_format.name in decided_by(database) and log_format is not database


@dataclass
class _Reading:
    """What one format makes of a log."""

    format: LogFormat
    reader: MessageReader
    roles: dict[str | None, Role] = field(default_factory=dict)
    """The latest one in each group."""
    cluster: str = ""
    may_vote: bool = False

    def read(self, record: Record) -> None:
        self.may_vote = self.may_vote or bool(re.search(knowledge.of(self.format.name).voter_line, record.line))
        for report in self.reader.read(record, HostTime()):
            if isinstance(report, StateReport):
                self.roles[report.group] = report.role
            elif isinstance(report, ServerNames) and report.is_self:
                self.cluster = report.cluster or self.cluster


class ServiceLog:
    """The beginning of one service's log, and what the formats make of it."""

    def __init__(self, name: str, formats: Sequence[LogFormat]) -> None:
        self.name = name
        self.lines: list[str] = []
        self._formats = formats
        self._readings: dict[LogFormat, _Reading] = {}
        self._recognized: Counter[LogFormat] = Counter()

    def feed(self, line: str) -> None:
        """Read the next line."""
        if len(self.lines) >= LINES_MAX:
            return
        record = parse_record(line)
        for each in self._formats:
            if each.recognizes(record):
                self._recognized[each] += 1
                if each not in self._readings:
                    reading = self._readings[each] = _Reading(each, each.reader(self.name))
                    for earlier in self.lines:
                        reading.read(parse_record(earlier))
        self.lines.append(line)
        for reading in self._readings.values():
            reading.read(record)

    @property
    def _reading(self) -> _Reading | None:
        readings = [self._readings[each] for each, _ in self._recognized.most_common()]
        databases = [one for one in readings if one.roles and decides(readings[0].format, one.format)]
        return next(iter(databases or readings), None)

    def decides_for(self, database: LogFormat) -> bool:
        """Whether it runs a server that may decide the failover of this database, even beside another one."""
        readings = self._readings.values()
        return any(one.roles and one.may_vote and decides(one.format, database) for one in readings)

    @property
    def format(self) -> LogFormat | None:
        """The format that recognizes most of its lines, or the database beside that (rule 4)."""
        return self._reading.format if self._reading else None

    @property
    def is_no_voter(self) -> bool:
        """Whether it has logged a role as a client does, without the line of a voter."""
        return self._reading is not None and bool(self._reading.roles) and not self._reading.may_vote

    @property
    def cluster(self) -> str:
        """The id of its cluster, if it has logged one."""
        return self._reading.cluster if self._reading else ""

    @property
    def group(self) -> str | None:
        """The group that all servers are in, or else the first."""
        roles = self._reading.roles if self._reading else {}
        return knowledge.of(self.format.name if self.format else "").common_group or next(iter(roles), None)

    @property
    def role(self) -> Role | None:
        """Its latest role in that group.  None if it has logged none, or if it is no server of its system."""
        reading = self._reading
        return reading.roles.get(self.group) if reading and reading.may_vote else None


@dataclass(frozen=True)
class Tier:
    """The servers of one cluster.  `voters` and `observers` are the logs of its services; the rest are names."""

    format: LogFormat
    voters: Sequence[ServiceLog]
    observers: Sequence[ServiceLog] = ()
    coordinators: Sequence[str] = ()
    standalone: Sequence[str] = ()

    @property
    def members_min(self) -> int:
        """The least number of voters that survives a failure."""
        return guess.REPLICATED_MIN if decided_by(self.format) else guess.MEMBERS_MIN

    @property
    def members(self) -> list[str]:
        """The names of the voters."""
        return [log.name for log in self.voters]

    @property
    def leaders(self) -> list[str]:
        """Those that lead now."""
        return [log.name for log in self.voters if log.role == "LEADING"]

    @property
    def is_settled(self) -> bool:
        """Whether it has elected, as far as it ever does without a fault."""
        is_led = 0 < len(self.leaders) < len(self.voters) if is_sharded(self.format) else len(self.leaders) == 1
        has_elected = is_led and all(log.role in ("LEADING", "FOLLOWING") for log in self.voters)
        return has_elected if self.format.standing_leader else all(log.role for log in self.voters)

    def __str__(self) -> str:
        return f"{self.format.title} on {join_names(self.members)}"


def tiers(logs: Mapping[str, ServiceLog]) -> list[Tier]:
    """The tiers in these logs, the largest first."""
    with_role: defaultdict[LogFormat, list[ServiceLog]] = defaultdict(list)
    for log in (logs[name] for name in guess.in_order(logs)):
        if log.format and log.role:
            with_role[log.format].append(log)
    tiers = [_tier(cluster) for of_format in with_role.values() for cluster in _clusters(of_format)]
    return sorted((tier for tier in tiers if tier.voters), key=lambda tier: len(tier.voters), reverse=True)


def by_format(logs: Iterable[ServiceLog]) -> list[Tier]:
    """For each format, all of these services that log in it, with a role or without."""
    groups: defaultdict[LogFormat, list[ServiceLog]] = defaultdict(list)
    for log in logs:
        if log.format:
            groups[log.format].append(log)
    return [tier for tier in map(Tier, groups, groups.values()) if len(tier.voters) >= tier.members_min]


def without_standalone(tier: Tier, services: Collection[Service]) -> Tier:
    """Rule 3.  A member with a mistake in its settings leads alone, too.  So one that looks like a member stays."""
    alone = guess.unrelated([one for one in services if one.name in tier.members])
    rest = replace(tier, voters=[log for log in tier.voters if log.name not in alone], standalone=alone)
    is_cluster = len(rest.voters) >= tier.members_min and len(rest.leaders) == 1
    return rest if is_cluster and {*alone} <= {*tier.leaders} and not is_sharded(tier.format) else tier


def with_coordinators(tier: Tier, logs: Mapping[str, ServiceLog], services: Collection[Service]) -> Tier:
    """Rule 4.  Of several stores, the one that a member names counts.  So does a server of it that has no role yet."""
    named = guess.named_by([one for one in services if one.name in tier.members], services)
    own = [log.name for log in tier.voters if log.decides_for(tier.format)]
    stores = [other.members for other in tiers(logs) if decides(other.format, tier.format)]
    store = max(stores, key=lambda names: not named.isdisjoint(names), default=[])
    return replace(tier, coordinators=guess.in_order({*own, *store, *silent_peers(store, logs, services)}))


def silent_peers(names: Collection[str], logs: Mapping[str, ServiceLog], services: Collection[Service]) -> list[str]:
    """The services that look like one more of these servers, and have shown no role."""
    peers = guess.peers(services, names) if names else []
    return [name for name in peers if not (logs[name].role or logs[name].is_no_voter)]


def other_clusters(tier: Tier, logs: Mapping[str, ServiceLog], services: Collection[Service]) -> dict[str, list[str]]:
    """Rule 2: the services of what may be further clusters, each by its description.

    Beside a database, services that merely look alike are proxies, applications, or deciders that log to a file.
    """
    others = [other for other in tiers(logs) if {*other.members}.isdisjoint(tier.members)]
    others = [other for other in others if other.members[0] not in tier.coordinators]
    clusters = {str(other): other.members for other in others if len(other.voters) > 1}
    voters = [name for other in others for name in other.members]
    own = [name for name, log in logs.items() if log.format is tier.format and name not in voters]  # agents too
    for names in [] if decided_by(tier.format) else guess.replicas(services, own):
        if not any({*names} & {*members} for members in clusters.values()):
            clusters[f"{join_names(names)}, which look like replicas of the same server"] = names
    return clusters


def tier_of(members: Sequence[ServiceLog], others: Iterable[ServiceLog], named: LogFormat | None) -> Tier | None:
    """The tier of members that the user has named, even if they elected nobody.  None unless they have one format.

    A database needs no log, since it is polled.  So if the user has `named` that format too, its logs may show none.
    """
    default = named if named and decided_by(named) else None
    first = members[0].format or default
    if first is None or any((log.format or default) is not first for log in members):
        return None
    return Tier(first, members, [log for log in others if log.format is first and log.role == "OBSERVING"])


def _clusters(logs: Sequence[ServiceLog]) -> Collection[Sequence[ServiceLog]]:
    """A server may log the id of its cluster late, or never.  So ids divide the servers only if they differ."""
    ids = dict.fromkeys(log.cluster for log in logs if log.cluster)
    return [[log for log in logs if log.cluster == one] for one in ids] if len(ids) > 1 else [logs]


def _tier(logs: Sequence[ServiceLog]) -> Tier:
    assert logs[0].format is not None
    observers = [log for log in logs if log.role == "OBSERVING"]
    return Tier(logs[0].format, [log for log in logs if log not in observers], observers)
