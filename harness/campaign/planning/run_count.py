"""Predicts how many runs each target of a campaign gets, by playing the campaign through on an idle machine.

Each ensemble works through its rotation (`rotation`). Its runs get their time limits as in a real campaign
(`time_limits`), and take `OVERHEAD_S` longer than that. Existing hosts have one run at a time. Labs start whenever the
pool (`harness.runs.series.pool`) would find room for them, if they cost what `lab_cost` estimates. A self-test, if any,
takes the first run. Nothing fails, so no time goes to shrinking.

Example: two cores have room for two labs of 0.8 cores each. In ten minutes, that gives about 16 runs of 60 s.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from onethrone.harness.campaign.planning import lab_cost, rotation
from onethrone.harness.campaign.planning.first_runs import labs_at_start, starting_at_once
from onethrone.harness.campaign.planning.plan import CampaignPlan, local_ensembles, sizes_on
from onethrone.harness.campaign.planning.time_limits import RunLength
from onethrone.harness.runs.scheduling.run_schedule import OVERHEAD_S
from onethrone.harness.runs.series import pool
from onethrone.harness.systems import registry
from onethrone.harness.util.process import machine_load

RUNS_MAX = 20_000
"""After this many runs, the rest of a campaign is extrapolated."""


class _Turn(NamedTuple):
    """A run that is next in a rotation, and the cores that its lab needs."""

    target: str
    cores: float
    is_self_test: bool = False


class _Running(NamedTuple):
    """A run that has started. Runs are ordered by their ends."""

    end_s: float
    limit_s: float
    turn: _Turn


def count_runs(plan: CampaignPlan, length_s: float) -> Counter[str]:
    """Returns the expected number of runs of each target, in a campaign of `length_s` seconds."""
    local = local_ensembles(plan)
    groups = [[ensemble] for ensemble in plan.hosts.ensembles if ensemble not in local]
    if local:
        groups.insert(0, local)
    runs: Counter[str] = Counter()
    is_self_test_due = True
    for ensembles in groups:
        turns = _turns(plan, ensembles)
        targets = rotation.targets_on(plan, ensembles[0])
        built_in = next((target for target in targets if registry.is_simulated(target.system_name)), None)
        if built_in and is_self_test_due:
            is_self_test_due = False
            cores = max(lab_cost.cores_by_size(plan, built_in).values(), default=0.0)
            turns = itertools.chain([_Turn(built_in.name, cores, is_self_test=True)], turns)
        runs += _Rehearsal(plan, ensembles, length_s).play(turns)
    return runs


def _turns(plan: CampaignPlan, ensembles: Sequence[str]) -> Iterator[_Turn]:
    """Yields the target and CPU cost of each run that a campaign would start, endlessly, for estimating run counts.

    It cycles through these groups of hosts, and through their targets and cluster sizes.
    """
    cores = {target.name: lab_cost.cores_by_size(plan, target) for target in plan.targets}
    rotations = {ensemble: itertools.cycle(rotation.turns(plan, ensemble)) for ensemble in ensembles}
    earlier: Counter[tuple[str, str]] = Counter()
    for ensemble in itertools.cycle(ensembles):
        target = next(rotations[ensemble])
        sizes = sizes_on(plan, target, ensemble)
        size = sizes[earlier[ensemble, target.name] % len(sizes)]
        earlier[ensemble, target.name] += 1
        yield _Turn(target.name, cores[target.name].get(size, 0.0))


class _Rehearsal:
    """Plays through the runs on one set of existing hosts, or in all labs of this machine."""

    def __init__(self, plan: CampaignPlan, ensembles: Sequence[str], length_s: float) -> None:
        self._length_s = length_s
        self._lengths = {
            target.name: RunLength(plan, target) for each in ensembles for target in rotation.targets_on(plan, each)
        }
        self._jobs = plan.hosts.jobs if ensembles[0] in local_ensembles(plan) else 1
        """The fixed number of parallel runs, or None if the pool decides."""
        self._at_once = sum(len(starting_at_once(plan, ensemble)) for ensemble in ensembles)
        self._first_labs = max(1, sum(labs_at_start(plan, ensemble) for ensemble in ensembles))
        self._cores = machine_load.usable_cores()
        self._running: list[_Running] = []
        self._now_s = 0.0

    def play(self, turns: Iterator[_Turn]) -> Counter[str]:
        """Simulates a campaign's scheduling of these runs, and returns how many each target would get. Nothing is run.

        Runs that no longer fit into the time, and the self-test, are not counted. Beyond `RUNS_MAX`, it extrapolates.
        """
        runs: Counter[str] = Counter()
        for number, turn in enumerate(itertools.islice(turns, RUNS_MAX)):
            if number >= self._at_once:
                self._wait_for_room()
            left_s = self._length_s - self._now_s
            if self._lengths[turn.target].fits(left_s):
                self._start(turn, waiting_targets=len(self._lengths) - len(runs))
                if not turn.is_self_test:
                    runs[turn.target] += 1
            elif not any(length.fits(left_s) for length in self._lengths.values()):
                return runs
        times = self._length_s / max(run.end_s for run in self._running)
        return Counter({target: round(count * max(1.0, times)) for target, count in runs.items()})

    def _start(self, turn: _Turn, waiting_targets: int) -> None:
        """Adds a simulated run that starts at the current simulated time.

        Its time limit leaves room for all `waiting_targets`, the number of targets that have had no run yet.
        """
        in_a_row = max(1, math.ceil(waiting_targets / self._first_labs))
        limit_s = self._lengths[turn.target].limit_s(self._length_s - self._now_s, in_a_row)
        heapq.heappush(self._running, _Running(self._now_s + limit_s + OVERHEAD_S, limit_s, turn))
        if not self._jobs:
            self._now_s += pool.SPACING_CORE_S / self._cores

    def _wait_for_room(self) -> None:
        """Advances the simulated clock, and ends simulated runs, until there is capacity for another run."""
        while self._running and (self._running[0].end_s <= self._now_s or not self._has_room()):
            ended = heapq.heappop(self._running)
            self._now_s = max(self._now_s, ended.end_s)
            self._lengths[ended.turn.target].record(ended.limit_s, ended.limit_s, ended.limit_s + OVERHEAD_S)

    def _has_room(self) -> bool:
        """Returns True if the `jobs` limit, or else the CPU budget, allows one more parallel run in the simulation.

        At least one simulated run must be in progress.
        """
        labs = len(self._running)
        if self._jobs:
            return labs < self._jobs
        used_cores = sum(run.turn.cores for run in self._running)
        has_cores = pool.comes_closer(used_cores, used_cores / labs, pool.BUSY * self._cores)
        return has_cores and labs < pool.labs_max(self._cores)
