"""Which scenarios (`nemesis.scenarios`) a target's next run draws: a few, the least reached first.

The model.  A run that repeats a few scenarios goes deeper than one that has each once ("Swarm Testing", Groce et al.,
2012).  Some bugs show only in one *setup*: a size of the cluster, with low thresholds or without.  For each scenario
and setup, the journal gives the runs that `reached` it, and the `misses`: the runs that were planned for it since one
last did.  A new run takes the scenarios that have had the least *attention*:

    reached + misses * misses

The rules:

1.  A run counts as a miss from when it is planned.  So runs that start side by side get different scenarios.
    If it ends before the turn of a scenario, that miss is withdrawn.
2.  Misses count squared.  While the others are tried n times, a scenario that is never reached is tried about sqrt(n)
    times.
3.  Attention in another setup counts less.  So each scenario is tried once, and then in the setups that it lacks.
4.  A scenario that takes long gets half as many runs, and a run has at most one.
5.  A target's first run, and every seventh from there, draws the whole default storm, which has more kinds of fault.
6.  Hosts apply a fault no faster in a fast run, so it loses most races with an election.  A target with a fast twin
    favors those scenarios, and has them before its first whole storm.

Example: of eight scenarios, the second run gets four, and the third the others.  The fourth begins with those that
were reached, or tried, only at the other size.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Collection, Iterable
from typing import NamedTuple

from onethrone.harness.campaign.journal import Job
from onethrone.nemesis.member_rounds import MEMBERSHIP_FAULT_TYPES
from onethrone.nemesis.scenarios import SCENARIOS

SCENARIOS_PER_RUN = 4
ALL_SCENARIOS_EVERY = 7
"""A prime, so that these runs go through all setups."""
OTHER_SIZE, OTHER_THRESHOLDS, LONG, RACE = 0.2, 0.4, 2, 0.4
"""The factors of rules 3, 4 and 6."""


def takes_long(name: str) -> bool:
    """Whether a scenario takes tens of seconds.  A change of members does, since systems make the next one wait."""
    return name in SCENARIOS and (SCENARIOS[name].lasts_long or SCENARIOS[name].introduces == MEMBERSHIP_FAULT_TYPES)


class Trial(NamedTuple):
    """A scenario in a setup."""

    scenario: str
    servers: int
    low_thresholds: bool


class Swarm:
    """The scenarios that one target's runs were given, and those that they reached."""

    def __init__(self) -> None:
        self._planned = 0
        self._reached: Counter[Trial] = Counter()
        self._misses: Counter[Trial] = Counter()

    def choose(self, job: Job, possible: Iterable[str], *, has_fast_variant: bool = False) -> tuple[str, ...]:
        """The scenarios of a new job; none for the whole storm.  Its seed breaks ties, so combinations vary."""
        names = list(possible) if (self._planned - has_fast_variant) % ALL_SCENARIOS_EVERY else []
        random.Random(f"swarm {job.seed}").shuffle(names)
        names.sort(
            key=lambda name: (
                (1 + self._attention(name, job)) * (RACE if has_fast_variant and SCENARIOS[name].is_race else 1)
            )
        )
        long = [name for name in names if takes_long(name)]
        return tuple(name for name in names if name not in long[1:])[:SCENARIOS_PER_RUN]

    def _attention(self, name: str, job: Job) -> float:
        return (LONG if takes_long(name) else 1) * sum(
            (self._reached[trial] + misses**2)
            * (1 if trial.servers == job.servers else OTHER_SIZE)
            * (1 if trial.low_thresholds == job.low_thresholds else OTHER_THRESHOLDS)
            for trial, misses in self._misses.items()
            if trial.scenario == name
        )

    def plan(self, job: Job) -> None:
        """Count a run that was planned."""
        self._planned += 1
        self._misses.update(_trials(job))

    def count(self, job: Job, reached: Collection[str], skipped: Collection[str] = ()) -> None:
        """Count a run that has `reached` some of its scenarios, and had no time for the `skipped` ones."""
        for trial in _trials(job):
            if trial.scenario in reached:
                self._reached[trial] += 1
                self._misses[trial] = 0
            elif trial.scenario in skipped:
                self._misses[trial] = max(0, self._misses[trial] - 1)


def _trials(job: Job) -> list[Trial]:
    return [Trial(name, job.servers, job.low_thresholds) for name in job.scenarios]
