"""Decides when this machine has room for one more lab in parallel.

A lab may need a fifth of a core or two cores. That depends on the system under test, its timeouts, and the machine. The
pool therefore measures the load (`harness.util.process.machine_load`) instead of using a fixed number. It does not
start runs itself. The caller asks it a few times a second:

    while work:
        if pool.has_room(len(running)):
            running.append(start_a_run())
            pool.started()
        ...                                    # and `pool.finished(starved)` for each run that has ended

The rules:

1.  There is always room for one lab. The pool never stops a run.
2.  Another lab starts if that brings the load closer to the *CPU budget*, and there is enough memory. So at least half
    of the lab must fit into the budget, which begins at `BUSY` of the cores.
3.  The cost of a lab is the machine's load per lab in the last `HISTORY_S`, or in the last `LONG_HISTORY_S` if that is
    more. A slow system is cheap for a minute, until its servers have to rejoin. Times in which a lab was booting count
    very little, because a system that mostly waits may still need all cores to boot.
4.  Averages lag, so there must also have been room since the last start, and in the last `RECENT_S`. Starts are spaced
    out. A lab that costs more than the earlier ones is thus noticed before the next one starts, and a boot does not
    coincide with another burst.
5.  The budget shrinks if threads wait too long for a CPU, and grows back slowly when they do not. It shrinks only once
    until another lab has started or ended, because a smaller budget cannot relieve the machine before then.
6.  The budget also shrinks when a run is lost to CPU starvation. It takes `GOOD_RUNS_PER_LOSS` good runs to undo that,
    so in the long term, only about one run in that many is lost.
7.  While a run that was lost to starvation is rerun, a whole core of the budget stays free. A busy machine can hide a
    real outage behind the servers' waits for a CPU, and a rerun under the same load would hide it again.
8.  If the user gave a number with `--jobs`, that is the limit, regardless of the load.
9.  If other work takes whatever CPU time is free, the load says nothing about the labs (`SharedMachine`). They then get
    a fixed share of the budget, and each is taken to cost what the caller estimates.

Example: two cores give a budget of 1.7. Three labs use 1.2 cores, so a fourth starts. Four use 1.6, so a fifth waits.

`--verbose` prints each decision with its measurements.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from itertools import takewhile
from statistics import fmean
from typing import NamedTuple

from onethrone.checker.text.plural import plural
from onethrone.harness.util.process.machine_load import LocalMachine, MachineLoad
from onethrone.harness.util.terminal import progress

# ---- how hard to drive the machine ----

BUSY = 0.85
"""The largest CPU budget, as a share of the cores."""
QUEUE_MAX = 5.0
"""No lab starts while the machine has more runnable threads per core, on average. At `BUSY`, Patroni has about 3.5."""
OVERLOAD_QUEUE = 10.0
"""With more runnable threads per core, the machine is overloaded. JVMs and Go servers reach 9 without harming a run."""
OVERLOAD_FACTOR, CALM_FACTOR = 0.85, 1.03
"""What the budget is multiplied by after each `ADJUST_S` with an overload, and without one."""
LOSS_FACTOR, GOOD_RUNS_PER_LOSS = 0.9, 30
"""What the budget is multiplied by after each lost run, and how many good runs restore it."""
RERUN_SPARE_CORES = 1.0
"""How much of the budget stays free while a run that was lost to CPU starvation is rerun."""
FACTOR_MIN = 0.5
"""Neither overloads nor losses shrink the budget to less than this share, since the labs may not be their cause."""
LABS_PER_CORE_MAX = 6

# ---- how to measure ----

SAMPLE_S = 0.25
RECENT_S, HISTORY_S, LONG_HISTORY_S = 3.0, 40.0, 120.0
ADJUST_S = 30.0
"""Seconds between two adjustments of the budget to the run queue, in which excess labs can finish."""
SPACING_CORE_S = 12.0
"""Seconds between two starts on a single core. A start uses about half as much CPU time."""
BOOT_S, BOOT_WEIGHT = 20.0, 0.05
"""For how long after its start a lab may be booting, and how much a measurement counts meanwhile."""
LAB_BYTES = 1 << 30
"""The memory reserved for a lab that is still booting. It is enough for five JVMs."""

STARVED_REASONS = frozenset({"starved", "spinning", "clock-error", "uncertain", "events-missing"})
"""The reasons for an inconclusive verdict that can be caused by a lack of CPU time.

Spinning servers are only inconclusive if the machine had other work too, so a rerun with less load can fail them.
"""


def starved(codes: Collection[str]) -> bool:
    """Returns True if any of these reason codes of an inconclusive run suggests that it was short of CPU time."""
    return not STARVED_REASONS.isdisjoint(codes)


def labs_max(cores: float) -> int:
    """Returns how many labs may run in parallel on this many cores, however little they cost."""
    return math.ceil(LABS_PER_CORE_MAX * cores)


def comes_closer(used_cores: float, lab_cores: float, budget_cores: float) -> bool:
    """Returns True if at least half of one more lab, which needs `lab_cores`, fits into the unused CPU budget.

    Requiring the whole lab to fit would leave two cores half idle whenever a lab needs about one.
    """
    return used_cores + lab_cores / 2 <= budget_cores


class SharedMachine(NamedTuple):
    """The labs' `share` of the CPU budget while other work fills the machine, and the estimated cores of one lab."""

    share: float
    lab_cores: float


class _Sample(NamedTuple):
    """A measurement that covers the `length_s` seconds before `at_s`, in which `labs` labs were running."""

    at_s: float
    length_s: float
    labs: int
    is_boot: bool
    load: MachineLoad


class _Averages(NamedTuple):
    """The load over the last `HISTORY_S`."""

    lab_cores: float
    queue_per_core: float
    used_cores: float
    """The cores in use since the number of labs last changed, or in the last `RECENT_S` if that is more."""


class LabPool:
    """Decides how many labs may run on this machine at once. No method blocks.

    Attributes:
        maximum: The number of labs that is never exceeded. A busy machine has room for fewer.
    """

    def __init__(
        self, jobs: int | None = None, machine: LocalMachine | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Creates a pool for exactly `jobs` labs, or for as many as the machine can handle if `jobs` is None."""
        self._machine, self._clock, self._is_fixed = machine or LocalMachine(), clock, bool(jobs)
        self.maximum = jobs or labs_max(self._machine.cores)
        self._samples: deque[_Sample] = deque()
        self._averages: _Averages | None = None
        """None unless the last `RECENT_S` were measured."""
        self._boots: deque[float] = deque()
        """The start times of the labs that may still be booting."""
        self._overload_factor = self._loss_factor = 1.0
        self._measured_at = self._adjusted_at = clock()
        self._started_at = -math.inf
        self._have_labs_changed = True
        """Whether a lab has started or ended since an overload last shrank the budget."""

    @property
    def budget_cores(self) -> float:
        """How many cores the machine may keep busy at present."""
        return BUSY * self._machine.cores * self._overload_factor * self._loss_factor

    def has_room(self, running: int, *, has_starved_rerun: bool = False, shared: SharedMachine | None = None) -> bool:
        """Returns True if another lab may start while `running` labs are already running.

        `has_starved_rerun` says that one of them repeats a run that was lost for lack of CPU time.
        """
        if self._is_fixed:
            return running < self.maximum
        now = self._clock()
        if now - self._measured_at >= SAMPLE_S:
            self._measure(now, running)
            self._adjust_budget(now, running)
        if not running:
            return True
        is_spaced = now - self._started_at >= SPACING_CORE_S / self._machine.cores
        budget_cores = self.budget_cores - (RERUN_SPARE_CORES if has_starved_rerun else 0.0)
        has_cores = self._has_cores(running, budget_cores, shared)
        return running < self.maximum and is_spaced and has_cores and self._has_memory()

    def started(self) -> None:
        """Records that a lab has started, so that the next start is delayed and memory is reserved."""
        if not self._is_fixed:
            self._started_at = self._clock()
            self._boots.append(self._started_at)
            self._have_labs_changed = True
            self._log("starting a lab")

    def finished(self, starved: bool) -> None:
        """Records that a lab has ended. `starved` says that its run may have been lost for lack of CPU time."""
        if self._is_fixed:
            return
        self._have_labs_changed = True
        if starved:
            self._loss_factor = max(FACTOR_MIN, self._loss_factor * LOSS_FACTOR)
            self._log("a run was short of CPU time")
        else:
            self._loss_factor = min(1.0, self._loss_factor / LOSS_FACTOR ** (1 / GOOD_RUNS_PER_LOSS))

    def _has_cores(self, running: int, budget_cores: float, shared: SharedMachine | None) -> bool:
        """Returns True if the CPU budget has room for at least half of one more lab of the average cost.

        Returns False if the load has not been measured yet, or if too many threads are waiting for a CPU.
        """
        averages = self._averages
        if averages is None or averages.queue_per_core > QUEUE_MAX:
            return False
        if shared is not None:
            return comes_closer(running * shared.lab_cores, shared.lab_cores, shared.share * budget_cores)
        used_cores = max(averages.used_cores, running * averages.lab_cores)
        return comes_closer(used_cores, averages.lab_cores, budget_cores)

    def _has_memory(self) -> bool:
        """Returns True if there is enough memory for one more lab, and for the labs that are still booting."""
        return self._samples[-1].load.available_bytes >= (len(self._boots) + 1) * LAB_BYTES

    def _measure(self, now: float, running: int) -> None:
        """Takes a sample of the load, forgets old samples and boots, and updates the averages."""
        load, length_s = self._machine.measure(), now - self._measured_at
        self._measured_at = now
        while self._boots and now - self._boots[0] >= BOOT_S:
            self._boots.popleft()
        while self._samples and now - self._samples[0].at_s >= LONG_HISTORY_S:
            self._samples.popleft()
        if running and length_s <= RECENT_S:  # after a longer gap, we do not know how many labs caused this load
            self._samples.append(_Sample(now, length_s, running, bool(self._boots), load))
        self._averages = _averages_of(self._samples, now)

    def _adjust_budget(self, now: float, running: int) -> None:
        """Once every `ADJUST_S`, shrinks the CPU budget if the machine is overloaded, and otherwise lets it grow."""
        if self._averages is None or now - self._adjusted_at < ADJUST_S:
            return
        self._adjusted_at = now
        if self._averages.queue_per_core <= OVERLOAD_QUEUE:
            self._overload_factor = min(1.0, self._overload_factor * CALM_FACTOR)
        elif running > 1 and self._have_labs_changed:  # no budget would have prevented the overload of a single lab
            self._have_labs_changed = False
            self._overload_factor = max(FACTOR_MIN, self._overload_factor * OVERLOAD_FACTOR)
        self._log(f"{plural(running, 'lab')} running")

    def _log(self, event: str) -> None:
        """Logs an event with the budget and the measurements. It is only printed with `--verbose`."""
        line = f"{event}; the CPU budget is {self.budget_cores:.2f} cores"
        if averages := self._averages:
            line += (
                f" ({averages.used_cores:.2f} in use, {averages.lab_cores:.2f} per lab, "
                f"{averages.queue_per_core:.1f} runnable threads per core)"
            )
        progress.current().log(line)


def _averages_of(all_samples: Sequence[_Sample], now: float) -> _Averages | None:
    """Returns the average cores per lab, cores in use and run queue length from these samples of the machine's load.

    Returns None if the samples cover less than half of the `RECENT_S` seconds before `now`.
    """
    samples = [sample for sample in all_samples if now - sample.at_s < HISTORY_S]
    recent = [sample for sample in samples if now - sample.at_s < RECENT_S]
    if sum(sample.length_s for sample in recent) < RECENT_S / 2:
        return None
    of_present_labs = list(takewhile(lambda sample: sample.labs == samples[-1].labs, reversed(samples)))
    return _Averages(
        lab_cores=max(_lab_cores(samples), _lab_cores(all_samples)),
        queue_per_core=_mean(samples, lambda sample: sample.load.queue_per_core),
        used_cores=max(
            fmean(sample.load.busy_cores for sample in recent),
            _mean(of_present_labs, lambda sample: sample.load.busy_cores),
        ),
    )


def _lab_cores(samples: Sequence[_Sample]) -> float:
    """Estimates the cores that one lab uses: the average of busy cores divided by the average number of labs."""
    return _mean(samples, lambda sample: sample.load.busy_cores) / _mean(samples, lambda sample: sample.labs)


def _mean(samples: Sequence[_Sample], value_of: Callable[[_Sample], float]) -> float:
    """Returns the time-weighted mean of `value_of`. Samples taken while a lab boots are scaled by `BOOT_WEIGHT`."""
    weights = [sample.length_s * (BOOT_WEIGHT if sample.is_boot else 1.0) for sample in samples]
    return fmean([value_of(sample) for sample in samples], weights)
