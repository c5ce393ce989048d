"""What a run covered, counted from its history in one pass.

The history is read in order of time, into its timeline and the checker's account of time. These are counted:

*   `faults`      kind -> its target ("leader", "follower", ...) -> how often it was verified;
*   `refused`     kind -> how often it did not take effect, met nothing, or was not verified;
*   `victims`     kind -> the state of a server when the fault took effect (`nemesis.pairs`) -> how often;
*   `partitions`  shape -> the links that remained, and the leader's side -> how often;
*   `states`      an abstract state of the whole ensemble -> how often it was entered.

An *abstract state* ignores which server is which. It holds how many servers are in each role and phase, how far their
epochs lag behind the highest (0, 1, or 2 and more), and the remaining links:

    1 leading broadcast, 2 following broadcast, 1 LOOKING -1, 1 down | clean 4+1

An *election* is an interval in which there was a healthy majority and no leader, by the account of time
(`checker.account`). It is attributed to the last action of the nemesis before it: "kill" (the fault started),
"kill over" (it ended), or "start". Durations go into 20 bins per decade, so a whole campaign needs a few hundred
numbers, and quantiles are accurate to 6 %.

In a run with many groups, states and elections are those of the last group that was created before the faults.

Where candidates compete for a lease, an election is a takeover by another candidate. It lasts from the fault that cost
the old holder its lease to the first act of the new one, as in `failover`, so a takeover that no fault explains has no
length. There are no partitions or abstract states.

Example: `read_history(path)` of a run in which the leader was killed once:

    faults {"kill": {"leader": 1}}, victims {"kill": {"leader": 1}}
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Collection, Iterable
from functools import lru_cache
from itertools import islice
from operator import itemgetter
from pathlib import Path
from typing import Annotated, Any

import msgspec

from onethrone.checker import account
from onethrone.checker.election_kinds import AMONG_SERVERS, THROUGH_LEASE, ElectionKind
from onethrone.checker.facts.conditions import Conditions, conditions
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.loading import load_readable
from onethrone.checker.facts.table import Table as FactTable
from onethrone.checker.history import Op, ordered, read
from onethrone.checker.schema import State
from onethrone.harness.campaign.jobs.states_at_faults import CandidateStates, ServerStates
from onethrone.harness.campaign.journal import Amount, Measure
from onethrone.harness.common.timeline import FaultStep, InjectedFault, Timeline
from onethrone.harness.report.changes.takeovers import takeovers_of
from onethrone.harness.results.groups import of_measured_group
from onethrone.nemesis import pairs, storm
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.targets import TARGETS

BINS_PER_DECADE = 20
SLOWEST = 10
STATES_MAX = 20_000
"""Maximum number of distinct abstract states. Any others are counted together under `MORE`."""
MORE = "(more)"

LINKS, SUBSTITUTE = "links", "a substitute"
"""Stand-ins for a target: the shape needs none; no server matched the target, so another was hit."""

Counts = dict[str, Amount]
Table = dict[str, Counts]


class SlowElection(msgspec.Struct, array_like=True):
    """One of the longest times without a leader."""

    ms: Measure
    after: str
    at_s: Measure
    """When it started, in seconds of the run."""
    run: str = ""
    """The run's folder. The caller fills it in."""


class Histogram(msgspec.Struct):
    """Durations in milliseconds, in logarithmic bins."""

    count: Amount = 0
    total_ms: Measure = 0.0
    max_ms: Measure = 0.0
    bins: dict[Annotated[int, msgspec.Meta(ge=0, le=15 * BINS_PER_DECADE)], Amount] = {}

    def __post_init__(self) -> None:
        if self.count != sum(self.bins.values()):
            raise ValueError("the bins do not add up to the count")

    def record(self, ms: float) -> None:
        index = math.floor(BINS_PER_DECADE * math.log10(max(ms, 1.0)))
        self.count += 1
        self.total_ms += ms
        self.max_ms = max(self.max_ms, ms)
        self.bins[index] = self.bins.get(index, 0) + 1

    def add(self, other: Histogram) -> None:
        self.count += other.count
        self.total_ms += other.total_ms
        self.max_ms = max(self.max_ms, other.max_ms)
        add_counts(self.bins, other.bins)

    def quantile(self, share: float) -> float:
        """In milliseconds, accurate to 6 %; 0 for an empty histogram."""
        remaining = share * self.count
        for index in sorted(self.bins):
            remaining -= self.bins[index]
            if remaining <= 0:
                return min(self.max_ms, 10 ** ((index + 0.5) / BINS_PER_DECADE))
        return self.max_ms


class Coverage(msgspec.Struct):
    """The coverage of one run, or the sum of many."""

    faults: Table = {}
    refused: Counts = {}
    victims: Table = {}
    partitions: Table = {}
    states: Counts = {}
    elections: dict[str, Histogram] = {}
    slowest: list[SlowElection] = []
    epochs: Amount = 0
    """The number of leaderships, with or without an epoch."""
    lease: bool = False
    """Whether candidates competed for a lease."""

    @property
    def election(self) -> ElectionKind:
        """How the leaders of these runs were chosen."""
        return THROUGH_LEASE if self.lease else AMONG_SERVERS

    def add(self, other: Coverage) -> None:
        for name in ("faults", "victims", "partitions"):
            table: Table = getattr(self, name)
            for key, counts in getattr(other, name).items():
                add_counts(table.setdefault(key, {}), counts)
        add_counts(self.refused, other.refused)
        for state, count in other.states.items():
            self.enter(state, count)
        for after, histogram in other.elections.items():
            self.elections.setdefault(after, Histogram()).add(histogram)
        self.slowest = sorted(self.slowest + other.slowest, key=lambda s: -s.ms)[:SLOWEST]
        self.epochs += other.epochs
        self.lease |= other.lease

    def record_election(self, ms: float, after: str, at_s: float) -> None:
        self.elections.setdefault(after, Histogram()).record(ms)
        self.slowest.append(SlowElection(round(ms, 3), after, round(at_s, 3)))
        self.slowest.sort(key=lambda election: -election.ms)
        del self.slowest[SLOWEST:]

    def record_fault(self, fault: InjectedFault, victims: Iterable[str], side: str = "") -> None:
        """Count a fault, with the states of its victims and the leader's side of its partition."""
        if fault.outcome == "verified" and not fault.met_nothing:
            target = fault.aimed_at or LINKS
            _count_in(self.faults, fault.kind, target if target in (*TARGETS, LINKS) else SUBSTITUTE)
            for state in victims:
                _count_in(self.victims, fault.kind, state)
            if side and _cuts(fault.kind):
                _count_in(self.partitions, fault.shape, side)
        elif fault.outcome != "armed":
            add_counts(self.refused, {fault.kind: 1})

    def enter(self, state: str, count: int = 1) -> None:
        if state not in self.states and len(self.states) >= STATES_MAX:
            state = MORE
        self.states[state] = self.states.get(state, 0) + count

    def without_leader(self) -> Histogram:
        """The times of all elections, except those at startup."""
        total = Histogram()
        for after, times in self.elections.items():
            if after != "start":
                total.add(times)
        return total

    def pairs(self) -> list[str]:
        """The pairs of a kind and a state of the election that were met.  A server that is down or paused has none."""
        met = (pairs.Pair(kind, state) for kind, states in self.victims.items() for state in states)
        return [str(pair) for pair in met if pair.state in pairs.STATES]

    def verified(self) -> int:
        return sum(sum(targets.values()) for targets in self.faults.values())


def read_history(path: Path) -> Coverage:
    """The coverage of a history file, or of a run's folder.  Raises HistoryError."""
    history = read(path)
    has_lease = Timeline.of(islice(history, 1)).lease is not None
    return of_lease(Timeline.of(history)) if has_lease else of(of_measured_group(history))


def of(ops: Iterable[Op]) -> Coverage:
    """The coverage of a run whose servers elect a leader among themselves."""
    events = [op for op in ops if not isinstance(op.process, int)]
    reader = _CoverageReader(load_readable(events))
    for op in ordered(events):
        reader.feed(op)
    return reader.finish()


def of_lease(timeline: Timeline) -> Coverage:
    """The coverage of a run whose candidates compete for a lease."""
    covered = Coverage(epochs=timeline.lease_leaderships.count, lease=True)
    states = CandidateStates(timeline)
    for fault in timeline.faults.values():
        covered.record_fault(fault, states.met_by(fault))
    for takeover in takeovers_of(timeline):
        if takeover.old_leader != takeover.new_leader and (cause := takeover.blame.disruption):
            covered.record_election(max(0, takeover.until - cause.since) / 1e6, cause.fault.kind, cause.since / 1e9)
    return covered


class _CoverageReader:
    """One pass over one history."""

    def __init__(self, table: FactTable) -> None:
        self._table = table
        self._coverage = Coverage()
        self._timeline = Timeline()
        self._sides: dict[str, str] = {}
        """Partition -> the leader's side when it was requested."""
        self._verified = "start"
        self._actions = [(-FOREVER, "start")]
        """From each time on, in ns, the last action of the nemesis."""
        self._state = ""

    def feed(self, op: Op) -> None:
        now = conditions(self._table, "recorded").at(op.time)
        for event in self._timeline.feed(op):
            if isinstance(event, FaultStep) and event.step != "arm":  # an armed fault only waits for its event
                self._on_step(event, op, now.voters)
        is_change = op.process == "nemesis" or op.f in ("state", "started", "stopped")
        if is_change and (state := self._abstract(now, op.time)) != self._state:
            self._state = state
            self._coverage.enter(state)

    def finish(self) -> Coverage:
        for since, until in account.elections(self._table):
            # A majority that was broken up before it had a leader says nothing about election times.
            if until in account.led(self._table) and until in account.apart(self._table):
                _, action = self._actions[bisect_right(self._actions, since, key=itemgetter(0)) - 1]
                self._coverage.record_election((until - since) / 1e6, action, since / 1e9)
        states = ServerStates(self._timeline)
        for fault in self._timeline.faults.values():
            self._coverage.record_fault(fault, states.met_by(fault), self._sides.get(fault.id, ""))
        self._coverage.epochs = len(self._timeline.leaderships)
        return self._coverage

    def _on_step(self, event: FaultStep, op: Op, voters: Collection[str]) -> None:
        fault, step, outcome = event
        # From its `invoke` on: a killed server may report its end before the kill is verified.
        action = self._verified if outcome == "fail" else fault.kind if step != "stop" else f"{fault.kind} over"
        self._actions.append((op.time, action))
        if outcome == "ok":
            self._verified = action
        if (step, outcome) == ("start", "invoke") and isinstance(grudge := op.value.get("grudge"), dict):
            drops = {(a, b) for a, others in grudge.items() for b in others}
            self._sides[fault.id] = f"{links(voters, drops)}, {self._side(voters, drops)}"

    def _side(self, voters: Collection[str], drops: set[tuple[str, str]]) -> str:
        """Where the leader is when these links are cut."""
        leader = self._timeline.leaders.leader()
        if leader is None:
            return "nobody leads"
        near = [v for v in voters if v == leader or not drops & {(v, leader), (leader, v)}]
        if len(near) == len(voters):
            return "the leader untouched"
        if len(near) == 1:
            return "the leader alone"
        return f"the leader with {'a' if self._timeline.is_quorum(near) else 'no'} quorum"

    def _abstract(self, now: Conditions, time: int) -> str:
        hosts, absent = self._table.run.ensemble, now.hosts("absent")
        reports = {host: self._table.report_at(host, time) for host in hosts if host not in absent}
        states: dict[str, State] = {host: op.value for host, op in reports.items() if op and op.f == "state"}
        epochs = {host: one.epoch if one.epoch is not None else one.accepted_epoch or 0 for host, one in states.items()}
        highest = max(epochs.values(), default=0)
        counts: Counts = {}
        for host in hosts:
            behind = min(2, highest - epochs[host]) if host in epochs else 0
            label = f"{_describe_server(now, host, states.get(host))}{f' -{behind}' if behind > 0 else ''}"
            counts[label] = counts.get(label, 0) + 1
        return f"{', '.join(f'{n} {label}' for label, n in sorted(counts.items()))} | {_links_of(now)}"


@lru_cache(maxsize=1)
def _links_of(now: Conditions) -> str:
    return links(now.voters, {(fact.host, fact.peer) for fact in now.facts if fact.kind == "drops"})


def _describe_server(now: Conditions, host: str, state: State | None) -> str:
    if host in now.stopped:
        return "down" if host in now.hosts("stopped") else "paused"
    if state is None:
        return "starting"
    if state.role == "LOOKING":
        return "LOOKING"
    return f"{state.role.lower()} {state.phase or ''}".rstrip()


# ---- links -----------------------------------------------------------------------------------------------------------


def links(servers: Iterable[str], drops: Collection[tuple[str, str]]) -> str:
    """Describe the links that these drops leave between the servers.

    "whole"; "clean 3+2" when each part is fully connected and cut off from the others; "partial 5" when some servers
    reach each other only through others; "one-way 4+1" when a link is cut in one direction. The numbers are the sizes
    of the parts that are connected both ways.
    """
    names = list(servers)
    pairs = [(a, b) for n, a in enumerate(names) for b in names[n + 1 :]]
    cut = {(a, b): ((a, b) in drops) + ((b, a) in drops) for a, b in pairs}
    if not any(cut.values()):
        return "whole"
    part = _components(names, [pair for pair, directions in cut.items() if not directions])
    sizes = "+".join(map(str, sorted(map(len, set(part.values())), reverse=True)))
    if 1 in cut.values():
        return f"one-way {sizes}"
    inside = any(directions for (a, b), directions in cut.items() if part[a] == part[b])
    return f"{'partial' if inside else 'clean'} {sizes}"


def _components(servers: list[str], edges: Iterable[tuple[str, str]]) -> dict[str, frozenset[str]]:
    """Each server's connected component."""
    component = {server: frozenset([server]) for server in servers}
    for a, b in edges:
        if b not in component[a]:
            joined = component[a] | component[b]
            component.update(dict.fromkeys(joined, joined))
    return component


# ---- what can be covered ---------------------------------------------------------------------------------------------


def reachable(kinds: Collection[str]) -> tuple[Table, Table, list[str]]:
    """What a storm of these kinds can cover, with counts of 0: faults by target, victims by state, partition shapes."""
    templates = [template for template in (*storm.deposing(), *storm.others()) if template.kind in kinds]
    faults: Table = {}
    for template in templates:
        faults.setdefault(template.kind, {})[template.targets or LINKS] = 0
    isolates = storm.ISOLATE.kind in kinds  # then no other permanent fault hits the leader
    for template in storm.permanent():
        if template.kind in kinds:
            faults.setdefault(template.kind, {}).update({"follower": 0} if isolates else {"leader": 0, "follower": 0})
    order = [*TARGETS, LINKS]
    faults = {kind: {target: 0 for target in order if target in faults[kind]} for kind in KINDS if kind in faults}
    victims: Table = {}
    for kind, state in storm.drawable(kinds):
        victims.setdefault(kind, {})[state] = 0
    shapes = list(dict.fromkeys(template.shape for template in templates if _cuts(template.kind)))
    return faults, victims, shapes


def _cuts(kind: str) -> bool:
    """Whether faults of this kind partition the servers."""
    return kind in KINDS and KINDS[kind].style == "cut"


def unreached(covered: Coverage, kinds: Collection[str]) -> dict[str, list[str]]:
    """What a storm of these kinds can cover, and `covered` lacks."""
    faults, victims, shapes = reachable(kinds)
    return {
        "faults": [
            f"{k} of {w}" for k, targets in faults.items() for w in targets if not covered.faults.get(k, {}).get(w)
        ],
        "victims": [
            f"{k} while {s}" for k, states in victims.items() for s in states if not covered.victims.get(k, {}).get(s)
        ],
        "partitions": [shape for shape in shapes if shape not in covered.partitions],
    }


def _count_in(table: Table, row: str, column: str) -> None:
    """Add one to a cell."""
    counts = table.setdefault(row, {})
    counts[column] = counts.get(column, 0) + 1


def add_counts(counts: dict[Any, int], other: dict[Any, int]) -> None:
    """Add each count of `other` to the one with the same key."""
    for key, count in other.items():
        counts[key] = counts.get(key, 0) + count
