"""Refuses a default run that a timeout would stretch to hours, and names that timeout.

A run's default length and its deadlines follow from the system's timeouts.  A system is *too slow* if that
length, or a single wait for recovery, exceeds `DEFAULT_MAX_S`.  Usually somebody has mixed up two units.

The rules:

1.  A run of such a system needs an explicit length: a time limit, a schedule, or a number of rounds.  It then gets a
    warning instead of an error.
2.  Each system has its own formulas, so we find the cause by experiment.  We halve each numeric setting in turn, and
    name those that shorten the run the most.
3.  If no setting does, the times are written out in a system file or a plug-in, and we name those.

Example: with Sentinel's `down-after-milliseconds` at 1800000, the error begins with "a default run would last
6 h 2 min, because down-after-milliseconds is 1800000 (30 min)".
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from onethrone.checker.live.watch import PAST_DEADLINE
from onethrone.harness import Message, Option, Text, UsageError
from onethrone.harness.plan.options import WEEK_S
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan, own_settings, system_of, time_limit_s
from onethrone.harness.systems import registry, timeouts
from onethrone.harness.systems.interface import Profile, System
from onethrone.harness.systems.services import unwrapped
from onethrone.harness.systems.timeouts import HasOtherSettings, NumericSetting
from onethrone.harness.util.formats import durations
from onethrone.nemesis.formatting import join_names

DEFAULT_MAX_S = 3600.0
"""The longest default run, and the longest wait in one.  Vendors' default timeouts need less than 20 min."""
SAVING_MIN = 0.1
"""A setting is a cause only if halving it saves at least this share of the time."""
LONG_S = 120.0
"""A time in a system file or plug-in is reported as a cause if it is at least this long."""
DERIVED_TIMEOUTS = 4
"""A deadline of up to this many timeouts is a default or follows from the timeout, so it is not a separate cause."""


class _Times(NamedTuple):
    """How long a run without a time limit takes, and how long it may wait for the cluster to recover from one fault."""

    run_s: float
    wait_s: float

    @property
    def longest_s(self) -> float:
        """The length of the run or the wait for one recovery, whichever is longer, in seconds."""
        return max(self.run_s, self.wait_s)


def is_too_slow(plan: Plan, system: System) -> bool:
    """Returns True if a default run, or a single wait for recovery, could take more than an hour."""
    return _times(plan, system).longest_s > DEFAULT_MAX_S


def explanation(plan: Plan, system: System) -> str:
    """Returns a sentence on what would take too long and which timeout causes it. The system must be `is_too_slow`."""
    times = _times(plan, system)
    if times.run_s > DEFAULT_MAX_S:
        effect = f"a default run would last {durations.text(times.run_s)}"
    else:
        effect = f"the run may wait {durations.text(times.wait_s)} for the cluster to recover from a single fault"
    causes = _slow_settings(plan, system) or _long_times(system.profile(), _time_names(plan))
    return f"{effect}, because {join_names(causes)}"


def refuse_if_too_slow(plan: Plan, system: System, way_out: Text = "") -> None:
    """Raises UsageError if the system is too slow, and the plan has neither a time limit nor a schedule.

    `way_out` is the option that sets a length, for a command that has no time limit.
    """
    if plan.time.limit_s or plan.nemesis.schedule or not is_too_slow(plan, system):
        return
    minutes = math.ceil(min(_times(plan, system).run_s, WEEK_S) / 60)
    way_out = way_out or Option("time_limit_s", f"{minutes}m")
    raise UsageError(
        explanation(plan, system),
        remedy=Message(
            "Check the value and its unit. If it is correct, set the run's length explicitly with ", way_out
        ),
    )


def warnings(plan: Plan, system: System) -> list[str]:
    """Returns a warning that the run may take hours if the system is too slow, and otherwise an empty list."""
    if not is_too_slow(plan, system):
        return []
    return [f"warning: this may take hours: {explanation(plan, system)}"]


def _times(plan: Plan, system: System) -> _Times:
    """Returns the default length of a run and its longest wait for recovery, ignoring the plan's time limit."""
    # The user's deadline replaces the system's. A longer one is ignored here, since no timeout caused it.
    failover = system.profile().election.failover_guarantee
    own_s = {failover: plan.deadlines.convergence_s, "stepping-down": plan.deadlines.stepping_down_s}
    deadlines_s = [
        min(deadline_s, own_s.get(name) or deadline_s) for name, deadline_s in _deadlines_s(system.profile()).items()
    ]
    return _Times(
        time_limit_s(plan.with_key("time.limit_s", 0.0), system), PAST_DEADLINE * max(deadlines_s, default=0.0)
    )


def _deadlines_s(profile: Profile) -> dict[str, float]:
    """Maps each guarantee that a run waits for to its deadline. Includes convergence even if it is not enforced."""
    return {
        spec.guarantee: spec.deadline_s
        for spec in profile.guarantees
        if spec.kind == "within" or spec.guarantee == "convergence"
    }


def _slow_settings(plan: Plan, system: System) -> list[str]:
    """Finds the settings that make the run long by halving each in turn, and describes them with their values."""
    now_s = _times(plan, system).longest_s
    savings_s: dict[str, float] = {}
    for setting in _numeric_settings(plan, system):
        half = setting.value // 2 if isinstance(setting.value, int) else setting.value / 2
        try:
            saving_s = now_s - _times(plan, setting.system_with(half)).longest_s
        except UsageError:  # the system allows no lower value
            continue
        if saving_s >= SAVING_MIN * now_s:
            savings_s[setting.description] = saving_s
    best_s = max(savings_s.values(), default=0.0)
    return [description for description, saving_s in savings_s.items() if saving_s >= best_s / 4]


def _numeric_settings(plan: Plan, system: System) -> Iterator[NumericSetting]:
    """Yields each numeric setting of the system, with a function that creates the system with another value for it."""
    if isinstance(own := unwrapped(system), HasOtherSettings):
        yield from own.other_settings()
    if not platform_traits(plan).manages_servers:  # the servers' own settings have replaced the plan's
        return
    settings = own_settings(plan)

    def system_with(key: str, value: float) -> System:
        return system_of(plan.replace(system_settings=msgspec.structs.replace(settings, **{key: value})))

    yield from timeouts.numeric_settings(msgspec.structs.asdict(settings), system_with, _time_names(plan))


def _time_names(plan: Plan) -> Mapping[str, str]:
    loader = registry.loader_of(plan.system)
    return loader.time_names if loader else {}


def _long_times(profile: Profile, names: Mapping[str, str]) -> list[str]:
    """Describes the long timeouts and deadlines in a profile, each as "KEY is DURATION" with its system file key."""
    timeout_s = profile.timing.detect_s
    times_s = {names.get("detect_s", "detect_s"): timeout_s}
    for guarantee, deadline_s in _deadlines_s(profile).items():
        if deadline_s > DERIVED_TIMEOUTS * timeout_s:
            times_s[names.get(guarantee, f"[guarantees] {guarantee}")] = deadline_s
    least_s = min(LONG_S, max(times_s.values()))
    return [f"{key} is {durations.text(time_s)}" for key, time_s in times_s.items() if time_s >= least_s]
