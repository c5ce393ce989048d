"""Decides which of a target's runs belong to the sweep (`nemesis.sweep`), and which probes each of them gets.

A campaign begins with the sweep, and gives it at most three quarters of its time. Scenarios and pairs get the rest:

    a fast system    | sweep | sweep | sweep | scenarios | scenarios | scenarios | sweep | scenarios ...     |
    a slow system    | sweep                              | sweep                      | scenarios           |
    with a failure   | sweep, which fails | sweep                                      | shrink              |
                     start                                                      three quarters             end

The rules:

1.  While some probe is untried, a run belongs to the sweep if it fits into the sweep's share, if necessary by being
    shorter. Only the time in which a run of the sweep is going on counts against that share. If probes are slow, such
    a run is longer than usual, so that the cluster's boot and its final recovery take less of the share.
2.  After that, the sweep has every fourth run. Damage often depends on the server, the timing or the cluster size, so
    the least tried probes are repeated.
3.  A target and its fast variant each try every probe, but among equally tried probes, they prefer those that the other
    has tried least. Beyond that, the order is random, but favors a high weight. The seed of the run decides it.
4.  A probe counts as tried as soon as it is planned, so that parallel runs get different probes. That is withdrawn if
    the run ends before it gets to the probe, for example because an earlier probe found a failure. That earlier probe
    stays tried. The first probe of a run is never withdrawn, or one that the hosts cannot inject would be planned for
    ever. A probe that was left incomplete without a failure is withdrawn once: with more load, it may have an effect.
5.  If a plug-in has scenarios for what the user asked to test, such as an application, the first run is left to them.
6.  A probe that has failed is *set aside* until all other probes and all scenarios have been tried, so that one bug
    cannot take up the campaign. Meanwhile, other runs leave its fault type out of random faults and pairs, unless they
    all rely on it.
"""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning.time_limits import RunLength, SessionClock
from onethrone.nemesis.script import CRASH, PARTITION
from onethrone.nemesis.sweep import SweepOptions, probe_named

SHARE_MAX = 3 / 4
"""The fraction of a campaign's time that the sweep may take."""
REPEAT_EVERY = 4
"""Once every probe has been tried, or the share is used up, one in this many runs belongs to the sweep."""
PROBES_PER_RUN = 8
"""While some probe is untried, a run is extended to make room for this many."""
JITTER = 0.6
"""Each weight is multiplied by a random factor between this value and 1."""


def fault_types_to_set_aside(probes: Collection[str]) -> tuple[str, ...]:
    """Returns the fault types of these failed probes, except those without which no run could force a failover."""
    fault_types = {probe.fault_type for probe in map(probe_named, probes) if probe}
    return tuple(sorted(fault_types - {CRASH[0], *PARTITION}))


class SweepTime(NamedTuple):
    """The time limit that a run of the sweep would get if it started now, and whether it fits the share."""

    limit_s: float
    fits_share: bool
    extended_s: float = 0.0
    """The limit to which the run may be extended, or 0 if it may not."""

    def limit_for(self, probes_s: float) -> float:
        """Returns the time limit of a run whose probes take about `probes_s` seconds together."""
        return max(self.limit_s, float(math.floor(min(self.extended_s, probes_s))))


class SweepShare:
    """Measures how much of a session the sweep has taken, and gives out the rest of its share."""

    def __init__(self, clock: SessionClock) -> None:
        self._clock = clock
        self._used_s = 0.0
        self._noted_at_s = clock.elapsed_s()

    def note(self, *, was_sweeping: bool) -> None:
        """Counts the time since the last call against the share, if a run of the sweep was going on."""
        now_s = self._clock.elapsed_s()
        if was_sweeping:
            self._used_s += now_s - self._noted_at_s
        self._noted_at_s = now_s

    def time_for(self, length: RunLength, turns: int) -> SweepTime:
        """Returns the time for a run of the sweep. `turns` is the number of runs that share the time that is left."""
        share_left_s = min(SHARE_MAX * self._clock.length_s - self._used_s, self._clock.left_s())
        if length.is_worthwhile(share_left_s / turns):
            extended_s = min(length.longest_s(self._clock.left_s(), turns), share_left_s / turns - length.overhead_s)
            return SweepTime(length.limit_s(share_left_s, turns), fits_share=True, extended_s=extended_s)
        return SweepTime(length.limit_s(self._clock.left_s(), turns), fits_share=False)


class SweepProgress:
    """Tracks how often each probe has been tried on one target, and picks the probes of its next run."""

    def __init__(self) -> None:
        self.runs = self._sweep_runs = 0
        self._attempts: Counter[str] = Counter()
        self.failed: set[str] = set()
        """The probes during which a run has failed."""
        self._retried: set[str] = set()

    def has_tried(self, probe: str) -> bool:
        """Returns True if this probe has run, or is planned."""
        return self._attempts[probe] > 0

    def choose(
        self, job: Job, options: SweepOptions, time: SweepTime, variants: Collection[SweepProgress] = ()
    ) -> tuple[str, ...]:
        """Returns as many probes as fit into a new job's run, or an empty tuple if it is not the sweep's turn.

        `variants` are the sweeps of the same system with any timeouts.
        """
        if not (options.weights and self._has_turn(options, time)):
            return ()
        rng = random.Random(f"sweep {job.seed}")
        priority = {name: weight * rng.uniform(JITTER, 1) for name, weight in options.weights.items()}
        by_any = sum((variant._attempts for variant in variants), Counter[str]())
        names = sorted(priority, key=lambda name: (self._attempts[name], by_any[name], -priority[name]))
        untried = sum(1 for name in names if not self._attempts[name])
        limit_s = time.limit_for(min(untried, PROBES_PER_RUN) * options.probe_s)
        return tuple(names[: math.ceil(limit_s / options.probe_s)])

    def _has_turn(self, options: SweepOptions, time: SweepTime) -> bool:
        if options.has_opening and not self.runs:
            return False
        if time.fits_share and not all(self._attempts[name] for name in options.weights):
            return True
        return (self._sweep_runs + 1) * REPEAT_EVERY <= self.runs + 1

    def plan(self, job: Job) -> None:
        """Records a newly planned run of the target, whether or not it belongs to the sweep."""
        self.runs += 1
        if job.probes:
            self._sweep_runs += 1
            self._attempts.update(job.probes)

    def count(self, job: Job, tried: Collection[str], incomplete: Collection[str] = ()) -> None:
        """Records a finished run of the sweep, which got to the probes in `tried`, but left some `incomplete`."""
        if job.is_repeat:  # its probes were counted with the run that it repeats
            return
        # Without any coverage, the run will be repeated or replaced, or had a planted bug and is not measured.
        if tried:
            self._attempts -= Counter(name for name in job.probes[1:] if name not in tried)
        retries = set(incomplete) - self._retried
        self._retried |= retries
        self._attempts -= Counter(retries)
