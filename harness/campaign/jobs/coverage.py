"""Measures what a run covered, in one pass over its history.

The history is read in order of time, into a timeline and the checker's time breakdown. These are counted:

*   `faults`      fault type -> its target ("leader", "follower", ...) -> how often it was verified;
*   `refused`     fault type -> how often it failed, had no effect, or was not verified.

An *election* is an interval in which there was a healthy majority but no leader, according to the time breakdown
(`checker.analysis.run_stats`). It is attributed to the last action of the nemesis before it: "kill" (the fault
started), "kill over" (it ended), or "start". Durations go into 20 bins per decade, so a whole campaign needs a few
hundred numbers, and quantiles are accurate to 6 %.

In a run with many groups, only the elections of the last group that was created before the faults are counted.

If the contenders are not the servers, their plug-in times the failovers (`harness.campaign.jobs.extension`).

Example: `read_history(path)` of a run in which the leader was killed once:

    faults {"kill": {"leader": 1}}
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import itemgetter
from pathlib import Path
from typing import Annotated, Any

import msgspec

from onethrone._migrations import histories
from onethrone.checker.analysis import run_stats
from onethrone.checker.conclusions import scenarios
from onethrone.checker.conclusions.scenarios import Reach
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.history import Op, ordered, read
from onethrone.checker.loading import load_readable
from onethrone.checker.model.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.model.ledger import LOST_WRITE
from onethrone.checker.model.results import ViolationRecord, span_of
from onethrone.checker.text.plural import plural
from onethrone.harness.campaign.jobs.extension import ElectionCounting, election_counting
from onethrone.harness.campaign.journal import Amount, Measure
from onethrone.harness.results.groups import of_measured_group
from onethrone.harness.results.timeline.timeline import FaultStep, InjectedFault, Timeline
from onethrone.nemesis.dns_rounds import DNS
from onethrone.nemesis.pairs import PAIRS
from onethrone.nemesis.sweep import probe_named
from onethrone.nemesis.targets import TARGETS

BINS_PER_DECADE = 20
SLOWEST, SLOWEST_SHOWN = 10, 3
"""Number of the slowest elections that are kept, and of those that the campaign report links to."""

LINKS, SUBSTITUTE = "links", "a substitute"
"""Placeholders for a fault's target: the fault aims at no server; or no server matched, so another one was hit."""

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
        """Raises ValueError if the bins do not add up to `count`, as in a corrupted file."""
        if self.count != sum(self.bins.values()):
            raise ValueError("the bins do not add up to the count")

    def record(self, ms: float) -> None:
        """Adds one duration, in milliseconds."""
        index = math.floor(BINS_PER_DECADE * math.log10(max(ms, 1.0)))
        self.count += 1
        self.total_ms += ms
        self.max_ms = max(self.max_ms, ms)
        self.bins[index] = self.bins.get(index, 0) + 1

    def add(self, other: Histogram) -> None:
        """Merges another histogram into this one."""
        self.count += other.count
        self.total_ms += other.total_ms
        self.max_ms = max(self.max_ms, other.max_ms)
        add_counts(self.bins, other.bins)

    def quantile(self, share: float) -> float:
        """Returns a quantile (0.5 for the median) in milliseconds, accurate to 6 %, or 0 if the histogram is empty."""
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
    elections: dict[str, Histogram] = {}
    slowest: list[SlowElection] = []
    epochs: Amount = 0
    """The number of leaderships, with or without an epoch."""
    failovers: Amount | None = None
    """The runs' failovers, with or without a deadline. None if no run recorded the number.

    See `checker.analysis.failovers`.
    """
    has_outside_contenders: bool = msgspec.field(default=False, name="lease")
    """Whether the leaders were not servers."""
    election_plugin: str | msgspec.UnsetType = msgspec.UNSET
    """The plug-in that counted such leaders. Journals of release 0.6 do not name it."""
    scenarios: dict[str, Reach] = {}
    """For each scenario, how often it was tried, and how often it hit its target situation."""
    pairs: dict[str, Reach] = {}
    """For each pair of faults (`nemesis.pairs`), how often it was tried, and how often both faults took effect."""
    probes: dict[str, Reach] = {}
    """For each probe (`nemesis.sweep`), how often it was tried, and how often it was completed."""
    snapshots: Amount = 0
    """Number of snapshots that followers installed. Like `scenarios`, it is copied from the verdict."""

    @property
    def election(self) -> ElectionKind:
        """How the leaders of these runs were chosen."""
        return self.counting.kind if self.counting else AMONG_SERVERS

    @property
    def counting(self) -> ElectionCounting | None:
        """The plug-in's description of these elections, or None for elections among servers."""
        if not self.has_outside_contenders:
            return None
        return election_counting(self.election_plugin or histories.PLUGIN_OF_OUTSIDE_CONTENDERS)

    def add(self, other: Coverage) -> None:
        """Merges the coverage of other runs into this one."""
        for fault_type, targets in other.faults.items():
            add_counts(self.faults.setdefault(fault_type, {}), targets)
        add_counts(self.refused, other.refused)
        for after, histogram in other.elections.items():
            self.elections.setdefault(after, Histogram()).add(histogram)
        self.slowest = sorted(self.slowest + other.slowest, key=lambda s: -s.ms)[:SLOWEST]
        self.epochs += other.epochs
        if other.failovers is not None:
            self.failovers = (self.failovers or 0) + other.failovers
        self.has_outside_contenders |= other.has_outside_contenders
        self.election_plugin = self.election_plugin or other.election_plugin
        self.snapshots += other.snapshots
        for name, reach in other.scenarios.items():
            self.scenarios[name] = self.scenarios[name] + reach if name in self.scenarios else reach
        for name, reach in other.pairs.items():
            self.pairs[name] = self.pairs.get(name, Reach()) + reach
        for name, reach in other.probes.items():
            self.probes[name] = self.probes.get(name, Reach()) + reach

    def record_election(self, ms: float, after: str, at_s: float) -> None:
        """Records an election that took `ms`, began `at_s` into the run, and followed the nemesis action `after`."""
        self.elections.setdefault(after, Histogram()).record(ms)
        self.slowest.append(SlowElection(round(ms, 3), after, round(at_s, 3)))
        self.slowest.sort(key=lambda election: -election.ms)
        del self.slowest[SLOWEST:]

    def record_faults(self, faults: Iterable[InjectedFault]) -> None:
        """Adds a run's faults to the coverage.

        A pair of faults is reached if both took effect, and a probe if it got as far as the restart.
        """
        by_occurrence: defaultdict[str, list[InjectedFault]] = defaultdict(list)
        for fault in faults:
            self.record_fault(fault)
            by_occurrence[fault.scenario].append(fault)
        for label, own in by_occurrence.items():
            if (name := label.rpartition(".")[0]) in PAIRS:
                is_complete = sum(1 for fault in own if fault.counts) == 2
                self.pairs[name] = self.pairs.get(name, Reach()) + Reach(tried=1, reached=int(is_complete))
            elif probe := probe_named(name):
                is_complete = _is_complete_probe(own, probe.fault_type)
                self.probes[name] = self.probes.get(name, Reach()) + Reach(tried=1, reached=int(is_complete))

    def record_fault(self, fault: InjectedFault) -> None:
        """Counts a fault as verified, by type and target, or as refused.

        Ignores a fault whose trigger never fired, and a burst of writes, which is no fault.
        """
        if fault.counts:
            target = fault.aimed_at or LINKS
            if target != LINKS and target not in TARGETS:
                target = SUBSTITUTE
            add_counts(self.faults.setdefault(fault.type, {}), {target: 1})
        elif fault.outcome != "armed" and not fault.is_load:
            add_counts(self.refused, {fault.type: 1})

    def without_leader(self) -> Histogram:
        """Returns one histogram with the durations of all elections, except the elections at startup."""
        total = Histogram()
        for after, times in self.elections.items():
            if after != "start":
                total.add(times)
        return total

    @property
    def sentence(self) -> str:
        """A description of the scenarios and installed snapshots, or an empty string if there were none."""
        snapshots = f"Followers installed {plural(self.snapshots, 'snapshot')}." if self.snapshots else ""
        return f"{scenarios.describe(self.scenarios)} {snapshots}".strip()

    def verified(self) -> int:
        """Returns the total number of verified faults."""
        return sum(sum(targets.values()) for targets in self.faults.values())


def _is_complete_probe(faults: list[InjectedFault], fault_type: str) -> bool:
    """Returns True if a probe's single fault took effect, and the run went on to restart the affected server.

    A run that fails or is out of time skips its remaining faults, so a probe can end after any of its steps. Limits
    may omit the single fault, and a fault on another follower may come before it.
    """
    *earlier, last = faults
    singles = [fault for fault in earlier[:2] if fault.type == fault_type and fault.counts]
    is_restart = last.counts and bool(last.takes_down)
    if fault_type == DNS and len(earlier) <= 2:  # that is only the restart during the fault
        return False
    return is_restart and any(set(last.targets) <= set(single.targets) for single in singles)


def failed_probe(faults: Iterable[InjectedFault], violation: ViolationRecord) -> str:
    """Returns the name of the last probe that started before the violation began, or "" if there is none.

    A run's last probe includes the recovery after it. Lost writes belong to no probe: they show only at the end of
    the run, whenever they were lost.
    """
    if violation.code == LOST_WRITE:
        return ""
    began, _ = span_of(violation)
    earlier = [fault for fault in faults if fault.scenario and fault.requested is not None and fault.requested <= began]
    name = earlier[-1].scenario.rpartition(".")[0] if earlier else ""
    return name if probe_named(name) else ""


def read_history(path: Path) -> Coverage:
    """Returns the coverage of a history file, or of a run's folder. Raises HistoryError."""
    history = read(path)
    run = Timeline.of(islice(history, 1)).run
    if run and run.election != AMONG_SERVERS:
        for plugin in run.plugins:
            if (counting := election_counting(plugin)) and counting.kind == run.election:
                return _of_outside_contenders(Timeline.of(history), plugin, counting)
    return of_server_elections(of_measured_group(history))


def of_server_elections(ops: Iterable[Op]) -> Coverage:
    """Returns the coverage of a run whose servers elect a leader among themselves."""
    events = [op for op in ops if not isinstance(op.process, int)]
    table, timeline = load_readable(events), Timeline()
    steps = [(op.time, event) for op in ordered(events) for event in timeline.feed(op) if isinstance(event, FaultStep)]
    covered, actions = Coverage(epochs=len(timeline.leaderships)), list(_actions(steps))
    covered.record_faults(timeline.faults.values())
    for since, until in run_stats.elections(table):
        # A majority that was broken up before it had a leader says nothing about election times.
        if until in run_stats.with_leader(table) and until in run_stats.undisturbed_majority(table):
            _, action = actions[bisect_right(actions, since, key=itemgetter(0)) - 1]
            covered.record_election((until - since) / 1e6, action, since / 1e9)
    return covered


def _actions(steps: Iterable[tuple[int, FaultStep]]) -> Iterator[tuple[int, str]]:
    """Yields (time in ns, action) pairs, each naming the latest action of the nemesis from that time on.

    An action counts from its `invoke`, since a killed server may report its end before the kill is verified.
    """
    verified = "start"
    yield -FOREVER, verified
    for time, (fault, step, outcome) in steps:
        if step != "arm":  # an armed fault only waits for its event
            if outcome == "fail":
                action = verified
            elif step == "stop":
                action = f"{fault.type} over"
            else:
                action = fault.type
            if outcome == "ok":
                verified = action
            yield time, action


def _of_outside_contenders(timeline: Timeline, plugin: str, counting: ElectionCounting) -> Coverage:
    covered = Coverage(epochs=counting.leaderships(timeline), has_outside_contenders=True, election_plugin=plugin)
    covered.record_faults(timeline.faults.values())
    for failover in counting.failovers(timeline):
        covered.record_election(*failover)
    return covered


def add_counts(counts: dict[Any, int], other: dict[Any, int]) -> None:
    """Adds each count in `other` to the count with the same key in `counts`, in place."""
    for key, count in other.items():
        counts[key] = counts.get(key, 0) + count
