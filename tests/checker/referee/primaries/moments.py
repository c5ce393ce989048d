"""Replays a history with a primary, and says what holds in each piece of time. All times are in seconds."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from itertools import pairwise
from math import inf
from typing import NamedTuple

from tests.checker.referee.case import SECOND, Op

Hosts = frozenset[str]
NOBODY: Hosts = frozenset()
POLL_S = 2
"""How late a change of role may be noticed."""


class Faults(NamedTuple):
    """The effects of the faults. A frozen agent is in `paused` too, and (a, b) in `drops` hears nothing from b."""

    down: Hosts = NOBODY
    paused: Hosts = NOBODY
    frozen_agents: Hosts = NOBODY
    drops: frozenset[tuple[str, str]] = frozenset()

    @property
    def stopped(self) -> Hosts:
        return self.down | self.paused

    def talks(self, one: str, other: str) -> bool:
        return (one, other) not in self.drops and (other, one) not in self.drops

    def touches(self, hosts: Hosts) -> bool:
        """Whether a fault is on one of these hosts, or on a link between two of them."""
        return bool(self.stopped & hosts) or any(hosts.issuperset(link) for link in self.drops)


@dataclass
class Moment:
    since: float = 0
    until: float = inf
    faults: Faults = field(default_factory=Faults)
    absent: Hosts = NOBODY
    """The members that have stopped, or have not reported a role since they started."""
    leading: Hosts = NOBODY
    upstreams: dict[str, str] = field(default_factory=dict)
    """Whom each replica follows."""
    promoted: str = ""
    """The replica that begins to lead in this moment, if any."""
    primary: str = ""
    caught_up: Hosts = NOBODY
    standbys: Hosts = NOBODY
    diverged: Hosts = NOBODY

    @property
    def offline(self) -> Hosts:
        return self.faults.stopped | self.absent

    def follows(self, host: str, leader: str) -> bool:
        return self.upstreams.get(host) == leader and leader in self.leading


class Write(NamedTuple):
    value: int
    server: str
    sent_at: float
    answered_at: float
    is_acknowledged: bool


class Run:
    """A history, with its settings, its `writes` and its `moments`."""

    def __init__(self, ops: list[Op]) -> None:
        self.ops = [op | {"time": op["time"] / SECOND} for op in ops]
        self.value: Op = ops[0]["value"]
        self.settings: Op = self.value["replication"]
        self.bounds: Op = self.value["bounds"]
        self.deadline_s: float = self.bounds["convergence_s"]
        self.timeout_s: float = self.value.get("client_timeout_s", 2)
        self.holds_lock = bool(self.settings.get("holds_lock"))
        self.coordinators = frozenset(self.settings.get("deciders", ()))
        self.members = frozenset(self.value["ensemble"]) - self.coordinators
        self.ineligible = frozenset(self.settings.get("ineligible", ()))
        self.needed = max(len(self.coordinators) // 2 + 1, self.settings.get("quorum", 0))
        self.phases: dict[str, float] = {op["value"]["phase"]: op["time"] for op in self.ops if op["f"] == "phase"}
        self.writes = list(self._writes())
        self.acknowledged = [write for write in self.writes if write.is_acknowledged]
        self.moments = list(self._replay())
        self._find_primaries()
        for host in self.members:
            self._find_candidate(host)
            if self.settings.get("rewinds") is False:
                self._find_divergence(host)

    def at(self, time: float) -> Moment:
        return next(moment for moment in self.moments if time < moment.until)

    def within(self, since: float, until: float) -> list[Moment]:
        return [moment for moment in self.moments if since < moment.until and moment.since <= until]

    def takeovers(self) -> list[tuple[Moment, Moment]]:
        """The moments before and after each change of the primary."""
        return [(old, new) for old, new in pairwise(self.moments) if old.primary not in ("", new.primary)]

    def is_lost(self, moment: Moment, host: str) -> bool:
        """Whether a member is offline, does not lead, or is isolated from enough coordinators to be deposed."""
        isolated_from = [other for other in self.coordinators if not moment.faults.talks(host, other)]
        return host not in moment.leading - moment.offline or len(isolated_from) >= self.needed

    def rejoined_at(self, host: str, time: float) -> float:
        """When a member next becomes the primary, or begins to follow it for longer than one poll."""
        since = inf
        for moment in self.within(time, inf):
            if moment.primary == host:
                return moment.since
            since = min(since, moment.since) if moment.follows(host, moment.primary) else inf
            if moment.until - since > POLL_S:
                return since
        return inf

    def _writes(self) -> Iterator[Write]:
        sent_at = {}
        for op in self.ops:
            if op["f"] == "create" and op["type"] == "invoke":
                sent_at[op["value"]] = op["time"]
            elif op["f"] == "create" and op["value"] in sent_at:
                yield Write(op["value"], op["server"], sent_at[op["value"]], op["time"], op["type"] == "ok")

    def _replay(self) -> Iterator[Moment]:
        """Cuts time at each fault and report, and wherever a replica may become or cease to be a candidate."""
        events = [op for op in self.ops if op["f"] in ("state", "stopped") or op["process"] == "nemesis"]
        events = [op for op in events if op["type"] != "ok"]
        delays_s = (0, self.settings.get("settle_s", 0), self.deadline_s if self.settings.get("synchronous") else 0)
        end = self.ops[-1]["time"]
        times = {0, end, *(op["time"] + delay_s for op in events for delay_s in delays_s)}
        hosts = {entry["sid"]: host for host, entry in self.value["ensemble"].items()}
        moment, effects, replicas = Moment(absent=self.members), dict[str, list[Op]](), set[str]()
        for since, until in pairwise(sorted(time for time in times if time <= end)):
            moment = replace(moment, since=since, until=until, promoted="")
            while events and events[0]["time"] <= since:
                op = events.pop(0)
                host, value = op["process"], op["value"]
                if host == "nemesis":
                    effects[value["fault"]] = [] if value["step"] == "stop" else value["effects"]
                    moment.faults = _faults([effect for own in effects.values() for effect in own])
                    continue
                role = value.get("role")
                moment.absent = moment.absent - {host} if role else moment.absent | {host}
                moment.leading = moment.leading | {host} if role == "LEADING" else moment.leading - {host}
                moment.upstreams = {other: leader for other, leader in moment.upstreams.items() if other != host}
                if role == "FOLLOWING":
                    moment.upstreams[host] = hosts[value["leader"]]
                    replicas.add(host)
                elif role != "LOOKING" and host in replicas:
                    moment.promoted = host if role else ""
                    replicas.remove(host)
            yield moment

    def _find_primaries(self) -> None:
        """The primary is the member that was promoted last, or one that leads while that member is lost."""
        primary, began = "", dict[str, float]()
        rivals: set[str] = set()  # They have been leading since before the primary took over.
        outdated: set[str] = set()  # The rivals that have been lost since then, and so do not have the lock.
        loyal: set[str] = set()  # The primary, and the members that have followed it.
        for moment in self.moments:
            began = {host: began.get(host, moment.since) for host in moment.leading}
            able = {host for host in moment.leading if not self.is_lost(moment, host)}
            heirs = [
                host
                for host in able
                if not (self.holds_lock and host in outdated) or any(moment.follows(other, host) for other in loyal)
            ]
            successor = moment.promoted
            if not successor and heirs and primary not in able:
                successor = max(heirs, key=began.__getitem__)
            if successor:
                primary, outdated, loyal, rivals = successor, set(), {successor}, set(moment.leading)
            rivals &= moment.leading
            outdated = (outdated & rivals) | (rivals - able)
            loyal |= {host for host in self.members if moment.follows(host, primary)}
            moment.primary = primary

    def _find_candidate(self, host: str) -> None:
        """Marks when a replica has caught up, and when it may be the synchronous standby."""
        is_caught_up = is_standby = has_settled = False
        streaming_since, followed_at = inf, -inf
        for before, moment in pairwise(self.moments):
            primary, faults = moment.primary, moment.faults
            if primary != before.primary:
                is_caught_up, is_standby, streaming_since, followed_at = False, False, inf, -inf
            is_lost, follows = self.is_lost(moment, primary), moment.follows(host, primary)
            has_sentinel_returned = not self.holds_lock and (before.faults.stopped - faults.stopped) & self.coordinators
            if host in moment.offline or has_sentinel_returned:
                is_caught_up, streaming_since = False, inf
            is_disturbed = host in moment.offline or not faults.talks(host, primary)
            is_streaming = follows and not is_disturbed
            is_settling = is_streaming and (not self.settings.get("synchronous") or self._can_choose_standby(moment))
            streaming_since = min(streaming_since, moment.since) if is_settling else inf
            is_still_settled = has_settled and is_caught_up and is_streaming
            has_settled = is_still_settled or moment.since >= streaming_since + self.settings.get("settle_s", 0)
            is_caught_up = has_settled or (is_caught_up and is_lost)
            followed_at = moment.until if follows else followed_at
            is_standby = moment.since < followed_at + self.deadline_s or (is_standby and is_lost)
            if is_caught_up:
                moment.caught_up |= {host}
            if is_standby and self.settings.get("synchronous"):
                moment.standbys |= {host}

    def _can_choose_standby(self, moment: Moment) -> bool:
        faults, primary = moment.faults, moment.primary
        reached = [other for other in self.coordinators - faults.stopped if faults.talks(primary, other)]
        return 2 * len(reached) > len(self.coordinators) and not self.is_lost(moment, primary)

    def _find_divergence(self, host: str) -> None:
        """Any member may have diverged in a takeover, except a candidate if a replica replaced a stopped primary."""
        since = 0.0
        for before, after in self.takeovers():
            has_followed = any(one.follows(after.primary, before.primary) for one in self.within(since, before.since))
            is_orderly, since = has_followed and before.primary not in before.leading, after.since
            peers = (self.members | self.coordinators) - {before.primary}
            is_candidate = host in before.caught_up - self.ineligible and not self.settings.get("synchronous")
            is_connected = all(before.faults.talks(host, peer) for peer in peers)
            if host != after.primary and not (is_candidate and is_connected and is_orderly):
                rejoined_at = self.rejoined_at(host, after.since)
                for moment in self.moments:
                    if after.since <= moment.since < rejoined_at and host not in moment.leading:
                        moment.diverged |= {host}


def _faults(effects: list[Op]) -> Faults:
    def hosts(*kinds: str) -> Hosts:
        return frozenset(host for effect in effects for kind in kinds for host in effect.get(kind, ()))

    drops = [(host, peer) for effect in effects for host, peers in effect.get("drops", {}).items() for peer in peers]
    return Faults(hosts("down"), hosts("paused", "program"), hosts("program"), frozenset(drops))
