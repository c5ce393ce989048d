"""The one pass over a run with a lease.  It keeps what the promises need, and judges nothing.

It keeps the ops of the candidates, the times in which effects were possible, and the run's *periods*.  A period is a
time in which nothing changed that matters to a takeover (docs/judging.md, "takeover"):

    nemesis     cut n2: invoke  ok                    kill the store: invoke  ok
    periods     waiting | waiting | waiting .................. | excused | faulted

Memory: at most `RECORDS_MAX` ops and as many periods.  A night with a fault every ten seconds has 20,000 of each.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from itertools import combinations
from typing import Any, ClassVar

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.election_kinds import THROUGH_LEASE, ElectionKind
from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.leaderships import Leadership, leaderships_of
from onethrone.checker.leases.spans import Span, Spans, Switch
from onethrone.checker.promises.interface import ALL_STATES
from onethrone.checker.results import Violation
from onethrone.checker.schema import CANDIDATE_TYPES, SORTED_TYPES, Act, FaultOp, Phase, Size, Started, Stopped
from onethrone.checker.time_account import EXCUSED, FAULTED, UNOBSERVED, WAITING
from onethrone.checker.wrong_names import BACKOFF_MAX_NS

RECORDS_MAX = 300_000
"""Maximum number of ops of candidates, and of periods, that are judged."""


@dataclass(frozen=True, slots=True)
class Period:
    """A time in which neither the faults nor the store changed.  Times are nanoseconds of the run."""

    op: Op
    """The op that started it."""
    since: int
    state: str
    """One of the states of `checker.time_account`, except for `LED`."""
    able: list[str]
    """The candidates that can take over, if the state is `WAITING`."""
    gray: list[str]
    """The candidates that may win or keep the lease, and still fail to act."""
    backoff_until: dict[str, int]
    """By candidate."""
    crashed: list[str]
    """The servers of the store that are down, although no verified fault explains it."""
    in_doubt: bool
    """Whether something other than a verified fault may keep the candidates from acting."""
    faults: list[dict[str, Any]]
    """In the form of `Violation.faults`."""


@dataclass(slots=True)
class SizedFault:
    """A fault of the clocks, disks or CPUs of these hosts, from its first op to its end, in ns of the run."""

    hosts: list[str]
    size: Size | None
    since: int
    until: int = FOREVER

    def error_ns(self, time: int) -> int:
        """The most that a clock has gained or lost by this time."""
        if self.size is None:
            return FOREVER
        return round(self.size.delay_s * 1e9 + self.size.drift * (min(time, self.until) - self.since))


class LeaseRecord:
    """Collects a run with a lease.  The dispatcher feeds it as it feeds a `Checker`, after `cluster`."""

    election: ClassVar[ElectionKind] = THROUGH_LEASE
    op_types: tuple[type, ...] = SORTED_TYPES + CANDIDATE_TYPES
    state_filter: str = ALL_STATES

    def __init__(self, cluster: ClusterState) -> None:
        assert cluster.run.lease is not None
        self.cluster = cluster
        self.lease = cluster.run.lease
        self.candidates = cluster.run.candidates
        self.ops: list[Op] = []
        """The candidates' `act`, `lead`, `want`, `started` and `stopped`, sorted."""
        self.periods: list[Period] = []
        self.clock_faults: list[SizedFault] = []
        self.stall_faults: list[SizedFault] = []
        """Those of disks and CPUs.  Both lists have the small ones too."""
        self.actors: set[str] = set()
        """The hosts that acted before the phase `end`."""
        self.verified: set[str] = set()
        """The faults whose start was verified."""
        self.ended: int | None = None
        """The time, in ns, of the phase `end`."""
        self.first_step = FOREVER
        """The time, in ns, of the first op of the nemesis that is no `arm`."""
        self.last_step = -FOREVER
        """The time, in ns, of the last op of the nemesis before that phase."""
        self.last_period: Period | None = None
        """The last period before that phase."""
        self.full_at = FOREVER
        """The time, in ns, from which nothing was recorded because of `RECORDS_MAX`."""
        self.limits: list[Violation] = []
        """The overlaps that no lease could have prevented, once `mutual-exclusion` has been judged."""
        self.turns_unclear = False
        """Whether the candidates seemed to act together before any fault, likewise."""
        self._switches: defaultdict[tuple[str, ...], Switch] = defaultdict(Switch)
        self._seen: tuple[object, ...] = ()
        self._effects = (0, 0)
        self._drops = 0
        self._serves = False
        self._disrupted_at: dict[str, int] = {}
        self._backoff_until = dict.fromkeys(self.candidates, -FOREVER)
        self._drops_of = {host: self._drops_that_concern(host) for host in self.candidates}
        self._fault_state = (0, 0, 0, 0)
        self._sized: dict[tuple[str, str], SizedFault] = {}
        """Those that have not ended, by id and kind of effect."""
        self._losing: set[str] = set()
        """The faults that may lose synced data now."""
        self._exited: set[str] = set()
        """The servers of the store that have stopped, and not yet started again."""
        self._verified_at: dict[str, int] = {}
        self._longest_fault_ns = 0

    # ---- queries ----

    @cached_property
    def leaderships(self) -> list[Leadership]:
        """The leaderships of all candidates.  Read it only after the last op."""
        return leaderships_of(self.lease, self.ops)

    def spans(self, *condition: str) -> list[Span]:
        """Returns the times in which a condition held.

        Args:
            *condition: ("down", host), ("paused", host) or ("unknown",) for a possible effect; ("apart",
                host, host), with sorted names, for a link that may be faulty; ("cut-off", host); or ("data-loss",).
        """
        return self._switches[condition].spans

    def faults_at(self, time: int) -> list[dict[str, Any]]:
        """Returns the faults that may have been active at this time, in ns, in the form of `Violation.faults`."""
        position = bisect_right(self.periods, time, key=lambda period: period.since)
        return self.periods[position - 1].faults if position else []

    @property
    def longest_fault_ns(self) -> int:
        """How long the longest verified fault surely lasted."""
        return max([self._longest_fault_ns, *(self.cluster.now - since for since in self._verified_at.values())])

    @property
    def lead_moved(self) -> bool:
        """Whether two candidates acted before the phase `end`."""
        return len(self.actors) > 1

    # ---- updates ----

    def add_data_losses(self, spans: Iterable[Span]) -> None:
        """Adds times in which the store may have lost data, after the last op."""
        switch = self._switches["data-loss",]
        switch.spans = Spans([*switch.spans, *spans]).spans

    def feed(self, op: Op) -> None:
        """Records the next sorted op."""
        if max(len(self.ops), len(self.periods)) > RECORDS_MAX:
            self.full_at = min(self.full_at, op.time)
            return
        value, host = op.value, str(op.process)
        kind = type(value)
        if kind in CANDIDATE_TYPES:
            self.ops.append(op)
            if kind is Act and self.ended is None:
                self.actors.add(host)
            if self.periods:
                return
        elif kind is Started or kind is Stopped:
            self._note_process(op, host)
        elif kind is Phase and value.phase == "end" and self.ended is None:
            self.ended, self.last_period = op.time, self.periods[-1] if self.periods else None
        is_step = kind is FaultOp and value.step != "arm"
        if is_step:
            self._note_step(op, value)
        self._note_effects(op.time)
        self._note_period(op, not self._is_slight() and is_step)

    def _is_slight(self) -> bool:
        """Whether the last op changed no effects but small ones, while there were some.  Call it once for each op."""
        state = self.cluster.fault_state
        before, self._fault_state = self._fault_state, (state.small.effects, state.possible, state.sure, state.verified)
        return bool(before[0] or state.small.effects) and before[1:] == self._fault_state[1:]

    def _note_process(self, op: Op, host: str) -> None:
        if host in self.candidates:
            self.ops.append(op)
        elif type(op.value) is Started:
            self._exited.discard(host)
        elif self.cluster.fault_state.phase != "end" and host in self.cluster.voters:
            self._exited.add(host)

    def _note_step(self, op: Op, step: FaultOp) -> None:
        self.first_step = min(self.first_step, op.time)
        if self.ended is None:
            self.last_step = op.time
        ends = (op.type, step.step) in (("ok", "stop"), ("fail", "start"))
        if ends:
            self._losing.discard(step.fault)
        elif step.forgets:
            self._losing.add(step.fault)
        for kind, faults in (("clock", self.clock_faults), ("disk", self.stall_faults), ("cpu", self.stall_faults)):
            key, hit = (step.fault, kind), self.cluster.effects.of_kind(kind, step.effects_after)
            if ends and key in self._sized:
                self._sized.pop(key).until = op.time
            elif hit and step.step == "start" and not ends and key not in self._sized:
                self._sized[key] = SizedFault(self.cluster.effects.hosts_in(hit), step.size, op.time)
                faults.append(self._sized[key])
        if (op.type, step.step) == ("ok", "start") and step.has_evidence:
            self.verified.add(step.fault)
            self._verified_at.setdefault(step.fault, op.time)
        elif step.step == "stop" and step.fault in self._verified_at:
            self._longest_fault_ns = max(self._longest_fault_ns, op.time - self._verified_at.pop(step.fault))

    def _note_effects(self, time: int) -> None:
        cluster, switches = self.cluster, self._switches
        effects, possible, sure = cluster.effects, cluster.fault_state.possible, cluster.fault_state.sure
        voters = cluster.voter_set.voters
        forgets = self.lease.volatile and bool(possible & voters or self._exited)
        switches["data-loss",].set(forgets or bool(self._losing), time)
        if (possible, sure) == self._effects:
            return
        self._effects = (possible, sure)
        switches["unknown",].set(bool(possible >> effects.unknown_from), time)
        cut_from, _ = effects.cut_links(sure)
        for host in self.candidates:
            switches["down", host].set(bool(possible & effects.down[host]), time)
            switches["paused", host].set(bool(effects.paused(possible) & effects.down[host]), time)
            switches["cut-off", host].set(bool(voters) and not voters & ~cut_from[effects.position[host]], time)
        if not voters:
            apart_from, _ = effects.cut_links(possible, degraded=True)
            for one, other in combinations(sorted(self.candidates), 2):
                switches["apart", one, other].set(bool(apart_from[effects.position[one]] & effects.down[other]), time)

    def _note_period(self, op: Op, is_step: bool) -> None:
        cluster, fault_state = self.cluster, self.cluster.fault_state
        members = cluster.health.members if cluster.converged() else 0
        serves = bool(members) or not cluster.voters
        self._note_backoff(op.time, serves)
        able = self._able(fault_state.possible, members) if serves else []
        state = WAITING if able else self._why_nobody_can()
        leaders = [cluster.leader_refs[host] for host in cluster.followers if members & cluster.effects.down[host]]
        crashed = cluster.effects.hosts_in(cluster.health.crashed)
        seen = (state, members, leaders, bool(crashed))
        if is_step or seen != self._seen:
            self._seen = seen
            unexplained = bool(crashed) or fault_state.possible != fault_state.verified or op.type == "fail"
            in_doubt = unexplained and state != FAULTED and not fault_state.unanswered
            gray, backoff_until = self._gray(fault_state.possible), dict(self._backoff_until)
            faults = cluster.active_faults()
            self.periods.append(Period(op, cluster.now, state, able, gray, backoff_until, crashed, in_doubt, faults))

    def _drops_that_concern(self, host: str) -> int:
        """All `drops`, shifted to the lowest bits, except for those of other candidates if there is a store."""
        effects, voters = self.cluster.effects, self.cluster.voter_set.voters
        hosts = voters | effects.down[host] if voters else effects.downs
        return effects.of_kind("drops", effects.between("drops", hosts))

    def _note_backoff(self, time: int, serves: bool) -> None:
        drops = self.cluster.effects.of_kind("drops", self.cluster.fault_state.possible)
        if self.periods and (drops, serves) == (self._drops, self._serves):
            return
        for host, own in self._drops_of.items():
            relieved = bool(self._drops & ~drops & own) or (serves and not self._serves)
            if relieved and host in self._disrupted_at:
                backoff_ns = min(time - self._disrupted_at[host], BACKOFF_MAX_NS)
                self._backoff_until[host] = max(self._backoff_until[host], time + backoff_ns)
            if serves and not drops & own:
                self._disrupted_at.pop(host, None)
            else:
                self._disrupted_at.setdefault(host, time)
        self._drops, self._serves = drops, serves

    def _why_nobody_can(self) -> str:
        """The state of a period in which no candidate is sure to be able to take over."""
        cluster = self.cluster
        effects, voter_set = cluster.effects, cluster.voter_set
        if cluster.fault_state.unanswered:
            return EXCUSED
        clocks = voter_set.voters << effects.first["clock"]  # they explain only the time that they gain or lose
        verified = cluster.fault_state.verified & ~(voter_set.unsized | clocks)
        offline = verified & effects.downs | effects.paused(verified)
        conditions = voter_set.conditions(verified, offline, effects.downs & ~effects.unhealthy(verified), 0)
        leaders = sum(effects.down[host] for host in cluster.followers)
        if conditions.healthy and leaders & ~(conditions.connected | offline):  # a gray leader may answer too late
            return FAULTED
        on_store = sum(voter_set.voters << effects.first[kind] for kind in ("disk", "cpu", "name"))
        on_store |= effects.between("degraded", voter_set.voters)
        return UNOBSERVED if self._able(verified & ~on_store, conditions.connected) else FAULTED

    def _able(self, active: int, members: int) -> list[str]:
        """The candidates that can take over under the `active` effects, if these servers of the store serve."""
        run, effects = self.cluster.run, self.cluster.effects
        voters = self.cluster.voter_set.voters
        slow = effects.slowed(active)
        if active >> effects.unknown_from or slow & voters or active & effects.between("degraded", voters):
            return []
        cut_from, _ = effects.cut_links(active)

        def reaches_store(host: str) -> bool:
            uses = run.ensemble[host].uses
            used = members if uses is None else members & sum(effects.down[server] for server in set(uses))
            return bool(used) and not used & cut_from[effects.position[host]]

        impaired, gray = effects.unhealthy(active), self._gray(active)
        unimpaired = [host for host in self.candidates if not impaired & effects.down[host] and host not in gray]
        return list(filter(reaches_store, unimpaired)) if voters else unimpaired

    def _gray(self, active: int) -> list[str]:
        """The candidates with a gray clock, disk, CPU or link to the store, unless they are down or cut off."""
        effects, voters = self.cluster.effects, self.cluster.voter_set.voters
        gray = effects.slowed(active)
        if degraded := active & effects.all_of("degraded"):
            peers = voters or effects.downs
            apart_from, _ = effects.cut_links(degraded, degraded=True)
            gray |= sum(effects.down[h] for h in self.candidates if apart_from[effects.position[h]] & peers)
        cut_from, _ = effects.cut_links(active)
        reaching = [host for host in self.candidates if not voters or voters & ~cut_from[effects.position[host]]]
        return [host for host in reaching if gray & ~active & effects.down[host]]
