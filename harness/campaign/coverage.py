"""What a run covered, counted from its history in one pass.

The history is read in order of time, beside the checkers' own model of the ensemble. These are counted:

*   `faults`      kind -> its target ("leader", "follower", ...) -> how often it was verified;
*   `refused`     kind -> how often it did not take effect, or was not verified;
*   `victims`     kind -> the state of a server when the fault hit it -> how often;
*   `partitions`  shape -> the links that remained, and the leader's side -> how often;
*   `states`      an abstract state of the whole ensemble -> how often it was entered.

An *abstract state* ignores which server is which. It holds how many servers are in each role and phase, how far their
epochs lag behind the highest (0, 1, or 2 and more), and the remaining links:

    1 leading broadcast, 2 following broadcast, 1 LOOKING -1, 1 down | clean 4+1

An *election* is an interval in which there was a healthy majority and no leader, by the account of time
(`checker.time_account`). It is attributed to the last action of the nemesis before it: "kill" (the fault started),
"kill over" (it ended), or "start". Durations go into 20 bins per decade, so a whole campaign needs a few hundred
numbers, and quantiles are accurate to 6 %.

In a run with many groups, states and elections are those of the last group that was created before the faults.

Example: `read_history(path)` of a run in which the leader was killed once:

    faults {"kill": {"leader": 1}}, victims {"kill": {"leading broadcast": 1}}
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Annotated, Any

import msgspec

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, ReorderBuffer, read
from onethrone.checker.parsing import parse_value
from onethrone.checker.schema import InvalidValue, RunOp, Started, State, Stopped
from onethrone.checker.time_account import TimeAccount
from onethrone.harness.campaign.journal import Amount, Measure
from onethrone.harness.results.groups import of_measured_group
from onethrone.nemesis import storm
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import TARGETS

BINS_PER_DECADE = 20
SLOWEST = 10
STATES_MAX = 20_000
"""Maximum number of distinct abstract states. Any others are counted together under `MORE`."""
MORE = "(more)"

VICTIMS = (
    "LOOKING",
    *(
        f"{role} {phase}"
        for role in ("leading", "following")
        for phase in ("discovery", "synchronization", "broadcast")
    ),
    "paused",
    "down",
)
"""The states in which faults should hit a server. An observer's states are counted only if they occur."""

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
    """The run's folder, or its seed. The caller fills in this field and the following ones."""
    target: str = ""
    fault_set: str = ""
    servers: Amount = 0
    seed: int = 0
    """A simulated run leaves no folder, so the report repeats it from these fields."""
    drawn: int = 0
    """The checksum of the schedule that the seed drew.  A version that draws another cannot repeat the run."""


def checksum(schedule: Schedule) -> int:
    """The value of `SlowElection.drawn` for a run of this schedule."""
    return zlib.crc32(schedule.to_json().encode())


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
    """Leaders that were established."""
    lease: bool = False
    """Whether candidates competed for a lease (`harness.campaign.lease_coverage`)."""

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

    def verified(self) -> int:
        return sum(sum(targets.values()) for targets in self.faults.values())


def read_history(path: Path) -> Coverage:
    """The coverage of a history file, or of a run's folder.  Raises HistoryError, InvalidValue."""
    return of(of_measured_group(read(path)))


def of(ops: Iterable[Op]) -> Coverage:
    """The coverage of these ops.  Replaces their values with typed ones.  Raises InvalidValue."""
    reader = _CoverageReader()
    order = ReorderBuffer()
    for op in ops:
        if op.process.__class__ is not int:
            order.push(op)
            for ready in order.pop_ready():
                reader.feed(ready)
    for ready in order.pop_all():
        reader.feed(ready)
    return reader.coverage


class _CoverageReader:
    """One pass over one history."""

    def __init__(self) -> None:
        self.coverage = Coverage()
        self.run: RunOp | None = None
        self.cluster: ClusterState | None = None
        self._account: TimeAccount
        self._requested: dict[str, tuple[list[str], str]] = {}
        """Fault -> the states of its victims when it was requested, and the leader's side of a partition."""
        self._after = self._verified = "start"
        self._electing = False
        self._election_after = ""
        """The action of the nemesis after which the last election began."""
        self._state = ""
        self._links: tuple[int, str] = (-1, "")
        self._established: dict[str, int] = {}

    def feed(self, op: Op) -> None:
        raw = op.value
        try:
            if not parse_value(op, self.run):
                return
        except InvalidValue:
            if self.run is None:
                raise
            return  # the checkers report malformed ops
        if isinstance(op.value, RunOp):
            self.run = op.value
            self.cluster = ClusterState(op.value)
            self._account = TimeAccount(self.cluster, record=True)
            return
        cluster = self.cluster
        assert cluster is not None
        if op.process == "nemesis" and raw.get("step") == "start" and op.type == "invoke":
            self._on_request(raw)
        cluster.feed(op)
        self._account.feed(op)
        if op.process == "nemesis":
            self._on_nemesis(op, raw)
        elif isinstance(op.value, State):
            self._count_epoch(str(op.process), op.value)
        elif not isinstance(op.value, Started | Stopped):
            return
        self._count_election()
        state = self._abstract()
        if state != self._state:
            self._state = state
            self.coverage.enter(state)

    # ---- faults ----------------------------------------------------------------------------------------------------

    def _on_request(self, raw: dict[str, Any]) -> None:
        cluster = self.cluster
        assert cluster is not None
        victims = [host for host in raw.get("targets") or raw.get("hosts") or () if host in cluster.running]
        grudge = raw.get("grudge")
        side = ""
        if isinstance(grudge, dict):
            drops = {(a, b) for a, others in grudge.items() for b in others}
            side = f"{links(cluster.voters, drops)}, {self._side(drops)}"
        self._requested[str(raw.get("fault"))] = ([self._describe(host) for host in victims], side)

    def _side(self, drops: set[tuple[str, str]]) -> str:
        """Where the leader is when these links are cut."""
        cluster = self.cluster
        assert cluster is not None
        leading = cluster.leading
        if not leading:
            return "nobody leads"
        leader = max(leading, key=lambda host: getattr(cluster.states[host], "epoch", 0) or 0)
        near = [v for v in cluster.voters if v == leader or not drops & {(v, leader), (leader, v)}]
        if len(near) == len(cluster.voters):
            return "the leader untouched"
        if len(near) == 1:
            return "the leader alone"
        return f"the leader with {'a' if cluster.quorums.is_quorum(cluster.sids(near)) else 'no'} quorum"

    def _on_nemesis(self, op: Op, raw: dict[str, Any]) -> None:
        if raw.get("step") == "arm":
            return  # it waits for its event
        # From its `invoke` on: a killed server may report its end before the kill is verified.
        self._after = self._verified if op.type == "fail" else op.f if raw.get("step") == "start" else f"{op.f} over"
        if op.type == "ok":
            self._verified = self._after
        if raw.get("step") != "start" or op.type == "invoke":
            return
        states, side = self._requested.pop(str(raw.get("fault")), ([], ""))
        if op.type != "ok" or not raw.get("evidence"):
            self.coverage.refused[op.f] = self.coverage.refused.get(op.f, 0) + 1
            return
        target = str(raw.get("reason") or LINKS)
        count_in(self.coverage.faults, op.f, target if target in TARGETS or target == LINKS else SUBSTITUTE)
        for state in states:
            count_in(self.coverage.victims, op.f, state)
        if side and _cuts(op.f):
            count_in(self.coverage.partitions, str(raw.get("shape")), side)

    # ---- the ensemble ----------------------------------------------------------------------------------------------

    def _describe(self, host: str) -> str:
        cluster = self.cluster
        assert cluster is not None
        state = cluster.states[host]
        if cluster.running[host] is False:
            return "down"
        if ("paused", host) in cluster.possible:
            return "paused"
        if state is None:
            return "starting"
        if state.role == "LOOKING":
            return "LOOKING"
        return f"{state.role.lower()} {state.phase or ''}".rstrip()

    def _abstract(self) -> str:
        cluster = self.cluster
        assert cluster is not None
        if self._links[0] != cluster.revision:
            drops = {(atom[1], atom[2]) for atom in cluster.sure if atom[0] == "drops"}
            self._links = (cluster.revision, links(cluster.voters, drops))
        epochs = {
            host: state.epoch if state.epoch is not None else state.accepted_epoch or 0
            for host, state in cluster.states.items()
            if state is not None
        }
        highest = max(epochs.values(), default=0)
        counts: Counts = {}
        for host in cluster.running:
            behind = min(2, highest - epochs[host]) if host in epochs else 0
            label = f"{self._describe(host)}{f' -{behind}' if behind > 0 else ''}"
            counts[label] = counts.get(label, 0) + 1
        return f"{', '.join(f'{n} {label}' for label, n in sorted(counts.items()))} | {self._links[1]}"

    def _count_epoch(self, host: str, state: State) -> None:
        if state.is_established and state.epoch is not None:
            self.coverage.epochs += self._established.get(host) != state.epoch
            self._established[host] = state.epoch

    def _count_election(self) -> None:
        account = self._account
        if account.elections:
            since, until, elected = account.elections.pop()
            if elected:  # a majority that was broken up before it had a leader says nothing about election times
                self.coverage.record_election((until - since) / 1e6, self._election_after, since / 1e9)
        if account.electing_since is not None and not self._electing:
            self._election_after = self._after
        self._electing = account.electing_since is not None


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
    victims = {kind: dict.fromkeys(VICTIMS, 0) for kind in faults}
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


def count_in(table: Table, row: str, column: str) -> None:
    """Add one to a cell."""
    counts = table.setdefault(row, {})
    counts[column] = counts.get(column, 0) + 1


def add_counts(counts: dict[Any, int], other: dict[Any, int]) -> None:
    """Add each count of `other` to the one with the same key."""
    for key, count in other.items():
        counts[key] = counts.get(key, 0) + count
