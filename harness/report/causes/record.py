"""What the servers and the faults of a run did, arranged to answer questions about causes.

A server is *settled* while it is an established leader, or follows one and has caught up.  Two kinds of event lead from
a violation to a fault:

*   A *departure*: a server ceases to be settled.  Its cause is a fault that came between the server and its leader
    within the time that the system needs to notice.  For a leader, `harness.report.changes.losses` finds it.
*   A *regression*: a server reports less than it did before, of what it must never forget: its epoch, its vote, or its
    log.  If it was down in between, the cause is the fault that took it down.

A fault that stops a server or cuts a link is *hard*.  The others only make things slower or less reliable.  One of
those is blamed only if no hard fault fits, and always as an inference.

All times are nanoseconds of the run.
"""

from __future__ import annotations

import copy
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Literal, NamedTuple

from onethrone.checker.facts.fact import SLOWING
from onethrone.checker.history import Op, ordered
from onethrone.checker.results import Violation
from onethrone.checker.schema import EnsembleSettings, Granted, RunOp
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.changes.losses import LossFinder
from onethrone.harness.report.fault_index import FaultIndex, Impact
from onethrone.harness.report.outages import Stretches

SLACK_NS = 100_000_000
"""Two events that are this close may have happened in either order, or be two reports of one thing."""
FOREVER = 1 << 62

_HARD = ("down", "asked", "paused", "drops")
_SOFT = ("disk", "cpu", "degraded", "clock")
_STRENGTH = {effect: -position for position, effect in enumerate(_HARD + _SOFT)}
"""The effects of faults (`checker.facts.fact`).  A fault that lists none has only `asked` its servers to act."""
_EFFECTS = {"killed": "down", "stopped": "down", "paused": "paused", "transferred": "asked", "removed": "asked"}
"""The effect behind each cause of a loss, other than lost links."""


class Hit(NamedTuple):
    """One effect of a fault on a server, or on its link with `peer`."""

    fault: InjectedFault
    effect: str
    peer: str | None
    since: int
    until: int

    @property
    def hard(self) -> bool:
        """Whether it stops a server or cuts a link."""
        return self.effect in _HARD


class Regression(NamedTuple):
    """A server reported less than before.  `down` is when it went down in between, if it did."""

    what: Literal["epoch", "vote", "log"]
    before: Transition
    after: Transition
    down: Transition | None

    @property
    def is_second_vote(self) -> bool:
        """Whether the server gave its vote to another server in the same epoch."""
        old, new = self.before.granted, self.after.granted
        return self.what == "vote" and old is not None and new is not None and new.contradicts(old)


class Departure(NamedTuple):
    """A server's last settled state, and the one that followed."""

    before: Transition
    after: Transition


def settled(state: Transition | None) -> bool:
    """Whether the server is an established leader, or follows one and has caught up."""
    if state is None or state.role not in ("LEADING", "FOLLOWING", "OBSERVING"):
        return False
    return state.established or state.phase in ("broadcast", None)


class RunRecord:
    """Collects what the causes of these violations need, while it feeds the ops of a history to `timeline`."""

    def __init__(self, timeline: Timeline, violations: Sequence[Violation]) -> None:
        self.timeline = timeline
        self.violations = violations
        self.ops: dict[int, Op] = {}
        """The ops that prove the violations, by index."""
        self.writes: defaultdict[int, dict[str, Op]] = defaultdict(dict)
        """For the first value of each violation that has values: the ops of its `create`, by type."""
        self._indexes = {index for violation in violations for index in violation.ops}
        self._values = {violation.numbers["first"] for violation in violations if "first" in violation.numbers}
        self._transitions: dict[str | None, list[Transition]] = {violation.group: [] for violation in violations}
        """Of each group that has a violation, with the starts and stops of the servers."""
        self._written: str | None = None
        """The group that clients write to: the last one that was created before the first phase."""
        self._groups: dict[str | None, Group] = {}

    @classmethod
    def of(cls, ops: Iterable[Op], violations: Sequence[Violation]) -> RunRecord:
        """The record of a whole history, whose ops may be in the order of the file."""
        record = cls(Timeline(), violations)

        def without_clients() -> Iterator[Op]:
            for op in ops:
                if isinstance(op.process, int):
                    record.feed(op)
                else:
                    yield op

        for op in ordered(without_clients()):
            record.feed(op)
        return record

    def feed(self, op: Op) -> None:
        """Applies the next op.  Those of clients may come out of order."""
        if op.index in self._indexes:
            self.ops[op.index] = op
        if self._values and op.f == "create" and type(op.value) is int and op.value in self._values:
            self.writes[op.value][op.type] = op
        events = self.timeline.feed(op)
        if op.f == "group" and None in self._transitions and self.timeline.members and not self.timeline.phases:
            self._written = next(reversed(self.timeline.members))
            self._transitions.setdefault(self._written, list(self._transitions[None]))
        for event in events if self._transitions else ():
            if isinstance(event, Transition):
                for group in self._transitions if event.group is None else {event.group} & self._transitions.keys():
                    self._transitions[group].append(event)

    def proof(self, violation: Violation) -> list[Op]:
        """The ops that prove a violation, in the order of time."""
        ops = (self.ops[index] for index in violation.ops if index in self.ops)
        return sorted(ops, key=lambda op: (op.time, op.index))

    def group_of(self, violation: Violation) -> Group:
        """What happened in a violation's group.  If that is not known, only the starts and stops of the servers."""
        name = self._written if violation.group is None else violation.group
        if name not in self._groups:
            self._groups[name] = Group(self, name, self._transitions[name])
        return self._groups[name]

    @cached_property
    def faults(self) -> FaultIndex:
        """Call it after the last op."""
        return FaultIndex(self.timeline)


def _hits(impact: Impact, host: str) -> Iterator[Hit]:
    fault = impact.fault
    on_server = {"down": impact.down, "paused": impact.paused} | {name: fault.affected(name) for name in SLOWING}
    effects: list[tuple[str, str | None]] = [(effect, None) for effect, hosts in on_server.items() if host in hosts]
    effects += [("asked", None)] if not fault.effects and host in fault.targets else []
    for effect, links in (("drops", impact.cut), ("degraded", impact.degraded)):
        effects += [(effect, peer) for end, peer in sorted(links) if end == host]
    return (Hit(fault, effect, peer, fault.took_effect, impact.until) for effect, peer in effects)


class Group:
    """What the servers of one group did, and which faults hit them."""

    def __init__(self, record: RunRecord, name: str | None, transitions: Iterable[Transition]) -> None:
        timeline = record.timeline
        self.record = record
        self.words = timeline.words
        self.run = timeline.run or RunOp({}, EnsembleSettings())
        self.states: defaultdict[str, list[Transition]] = defaultdict(list)
        for state in transitions:
            self.states[state.host].append(state)
        self.timeline = copy.copy(timeline)
        """The run's timeline, with the transitions of this group."""
        self.timeline.group, self.timeline.transitions = name, self.states
        self.voters = self.timeline.voters
        self.leaderships = self.timeline.leaderships_of(self.timeline.group)

    # ---- servers -------------------------------------------------------------------------------------------------

    def state_at(self, host: str, time: int) -> Transition | None:
        """The last transition of a server up to `time`."""
        return self.timeline.state_at(host, time)

    def between(self, host: str, since: int, until: int = FOREVER) -> Iterator[Transition]:
        """The transitions of a server from `since` to `until`, both included."""
        states = self.states[host]
        for position in range(bisect_left(states, since, key=lambda state: state.time), len(states)):
            if states[position].time > until:
                break
            yield states[position]

    def leader_of(self, state: Transition | None) -> str | None:
        """The server that leads in this state, or that it follows, as far as it says."""
        if state is None or state.role == "LEADING":
            return state.host if state else None
        if state.role not in ("FOLLOWING", "OBSERVING"):
            return None
        if state.leader is not None:
            return self.run.host(state.leader)
        leadership = self.leadership_at(state.time + SLACK_NS)
        return leadership.host if leadership and leadership.host != state.host else None

    def leadership_at(self, time: int, host: str | None = None) -> Leadership | None:
        """The last leadership that began up to `time`, of one server or of any."""
        count = bisect_right(self.leaderships, time, key=lambda leadership: leadership.since)
        latest_first = (self.leaderships[position] for position in reversed(range(count)))
        return next((leadership for leadership in latest_first if host in (None, leadership.host)), None)

    def flaws(self, leadership: Leadership) -> set[str]:
        """The codes of the violations by this leader during its election."""
        election, host = range(leadership.elected, leadership.since + SLACK_NS), leadership.host
        violations = (violation for violation in self.record.violations if violation.group == leadership.group)
        return {violation.code for violation in violations if violation.time in election and host in violation.servers}

    def is_over(self, time: int) -> bool:
        """Whether the run had reached its last phase, in which it shuts the servers down."""
        return self.timeline.shutdown <= min(time, self.timeline.now)

    @cached_property
    def departures(self) -> dict[str, list[Departure]]:
        """By host, in the order of time."""
        return {host: list(_departures(states)) for host, states in self.states.items()}

    def departure(self, host: str, time: int) -> Departure | None:
        """The last time up to `time` that a server ceased to be settled."""
        departures = self.departures.get(host, [])
        count = bisect_right(departures, time, key=lambda departure: departure.after.time)
        return departures[count - 1] if count else None

    @cached_property
    def _regressions(self) -> list[Regression]:
        regressions = (regression for states in self.states.values() for regression in _regressions(states))
        return sorted(filter(self._is_of_one_server, regressions), key=lambda regression: regression.after.time)

    def _is_of_one_server(self, regression: Regression) -> bool:
        """A server that has joined with empty data is a new one, and has forgotten nothing."""
        before, after = regression.before, regression.after
        joins = (change for change in self.timeline.roster.changes.values() if change.step.empty)
        return not any(join.step.host == after.host and before.time <= join.requested <= after.time for join in joins)

    def regressions(self, since: int, until: int) -> list[Regression]:
        """The regressions of all servers that showed from `since` to `until`, in the order of time."""
        first = bisect_left(self._regressions, since, key=lambda regression: regression.after.time)
        return self._regressions[
            first : bisect_right(self._regressions, until, key=lambda regression: regression.after.time)
        ]

    def went_down(self, host: str, since: int, until: int = FOREVER) -> Transition | None:
        """The first time from `since` to `until` that a server went down."""
        return next((state for state in self.between(host, since, until) if state.role == "down"), None)

    # ---- faults --------------------------------------------------------------------------------------------------

    @cached_property
    def stretches(self) -> Stretches:
        """What each server was doing, and waiting for."""
        return Stretches(self.timeline)

    def hits(self, host: str, since: int, until: int) -> list[Hit]:
        """The effects on a server and its links at some time from `since` to `until`."""
        impacts = self.record.faults.during(since, until)
        return [hit for impact in impacts for hit in _hits(impact, host) if hit.since <= until]

    def took_down(self, down: Transition) -> Hit | None:
        """The fault that took a server down.  If several tried, the last one got there."""
        latest = down.time + max(down.time_error, SLACK_NS // 20)
        hits = [hit for hit in self.hits(down.host, down.time - SLACK_NS, latest) if hit.effect == "down"]
        return max(hits, key=lambda hit: hit.since, default=None)

    def kept_apart(self, host: str, leader: str, since: int, until: int) -> Hit | None:
        """The fault that did the most to keep a server from its leader from `since` to `until`."""
        hits = [hit for hit in self.hits(host, since, until) if hit.peer in (None, leader) and hit.effect != "asked"]
        return strongest(hits + [hit for hit in self.hits(leader, since, until) if hit.peer is None], since, until)

    def cut_from_quorum(self, leader: str, since: int, until: int) -> list[Hit]:
        """The hard faults that together left a leader no quorum, the one that cost it the most voters first."""
        if self.run.replication:  # its quorum is that of the store
            cuts = (hit for decider in self.run.deciders for hit in self._hard_between(leader, decider, since, until))
            return list({hit.fault.id: hit for hit in cuts}.values())
        by_voter = {
            voter: strongest(self._hard_between(leader, voter, since, until), since, until)
            for voter in self.timeline.voters_at(until)
            if voter != leader
        }
        if self.timeline.is_quorum([leader, *(voter for voter, hit in by_voter.items() if hit is None)], until):
            return []
        hits = [hit for hit in by_voter.values() if hit]
        voters = Counter(hit.fault.id for hit in hits)
        by_fault = {hit.fault.id: hit for hit in hits}
        return sorted(by_fault.values(), key=lambda hit: (-voters[hit.fault.id], -hit.since))

    def _hard_between(self, leader: str, voter: str, since: int, until: int) -> list[Hit]:
        hits = self.hits(voter, since, until)
        return [hit for hit in hits if hit.hard and hit.effect != "asked" and hit.peer in (None, leader)]

    def cause_of(self, departure: Departure | None) -> Hit | None:
        """The fault that made a server lose its leader, or a leader its followers."""
        if departure is None:
            return None
        host, leader, time = departure.after.host, self.leader_of(departure.before), departure.after.time
        if departure.after.role == "down":
            return self.took_down(departure.after)
        if leader == host:
            return self._cause_of_loss(departure)
        # An attempt may wait much longer than a settled server does.
        since = max(
            time - 2 * self.run.detection_ns if settled(departure.before) else 0, departure.before.time - SLACK_NS
        )
        hit = self.kept_apart(host, leader or host, since, time)
        its_end = self.departure(leader, time + SLACK_NS) if leader else None
        if (
            (hit is None or not hit.hard)
            and its_end
            and its_end.before.role == "LEADING"
            and its_end.after.time >= since
        ):
            return self.cause_of(its_end) or hit
        return hit

    def _cause_of_loss(self, departure: Departure) -> Hit | None:
        """The fault that `losses` blames for the end of a leadership, or of an attempt to lead."""
        before, after = departure
        leadership = Leadership(
            before.host, before.group, before.epoch, before.time, before.op, before.time, ended_by=after
        )
        loss = LossFinder(self.timeline, self.record.faults).loss(leadership, after.time, after.time, after)
        if loss.is_suspect and not settled(before) and (lost := self._lost_supporter(departure)):
            return lost
        if loss.fault is None:
            return None
        effect = "suspect" if loss.is_suspect else _EFFECTS.get(loss.cause, "drops")
        return Hit(loss.fault, effect, None, loss.fault.took_effect, self.timeline.until(loss.fault))

    def _lost_supporter(self, attempt: Departure) -> Hit | None:
        """The fault that cost a server a supporter while it tried to lead.  It may have had none to spare."""
        leader, since, until = attempt.before.host, attempt.before.time, attempt.after.time
        voters = (voter for voter in self.timeline.voters_at(since) if voter != leader)
        hits = ((voter, hit) for voter in voters for hit in self._hard_between(leader, voter, since, until))
        lost = [hit for voter, hit in hits if self.leader_of(self.state_at(voter, hit.since - 1)) == leader]
        return strongest(lost, since, until)

    def interruption(self, state: Transition | None) -> Hit | None:
        """The fault that ended the attempt to lead or to follow in which a server was in this state."""
        if state is None or self.leader_of(state) is None:
            return None
        later = (other for other in self.between(state.host, state.time) if other.op > state.op)
        end = next((other for other in later if other.role != state.role), None)
        return self.cause_of(Departure(state, end)) if end else None


def strongest(hits: Iterable[Hit], since: int, until: int) -> Hit | None:
    """The likeliest cause of what happened at `until`: a hard fault, one that acts at once, or the longest one."""

    def likelihood(hit: Hit) -> tuple[bool, bool, int, int, int]:
        sudden = hit.effect in ("down", "asked") and until - hit.since < 3 * SLACK_NS
        overlap_ns = min(hit.until, until) - max(hit.since, since)
        return hit.hard, sudden, overlap_ns, _STRENGTH.get(hit.effect, -len(_STRENGTH)), -hit.since

    return max(hits, key=likelihood, default=None)


def _departures(states: Sequence[Transition]) -> Iterator[Departure]:
    """`before` is the first report of the settled state, so that it says since when the server was in it."""
    before: Transition | None = None
    for state in states:
        if before is not None and not (settled(state) and (state.role, state.leader) == (before.role, before.leader)):
            yield Departure(before, state)
            before = None
        if before is None and settled(state):
            before = state


def _regressions(states: Sequence[Transition]) -> Iterator[Regression]:
    """A log may get shorter while its server runs, since a leader may truncate it.

    Of a server that never reports its epoch, leaderships and votes show it.  They may be reported out of order, so
    they too count only across a restart.
    """
    has_epochs = any(state.accepted_epoch is not None for state in states)
    only_at_restart = ("log",) if has_epochs else ("log", "epoch")
    last: dict[str, tuple[Transition, int | Granted]] = {}
    down: Transition | None = None
    for state in states:
        down = state if state.role == "down" else down
        # A zxid whose counter is 0 only marks the start of an epoch, and is in no log.
        zxid = None if state.last_zxid and not state.last_zxid & 0xFFFFFFFF else state.last_zxid
        values: dict[Literal["epoch", "vote", "log"], int | Granted | None]
        values = {"epoch": state.accepted_epoch if has_epochs else state.own_epoch, "vote": state.granted, "log": zxid}
        for what, value in values.items():
            if value is None:
                continue
            before, old = last.get(what, (state, value))
            last[what] = state, value
            restart = down if down is not None and before.time <= down.time and before.op < state.op else None
            if value != old and _is_less(value, old) and (restart or what not in only_at_restart):
                yield Regression(what, before, state, restart)


def _is_less(value: int | Granted, old: int | Granted) -> bool:
    if isinstance(value, Granted) and isinstance(old, Granted):
        return not value.keeps(old)
    return isinstance(value, int) and isinstance(old, int) and value < old
