"""Runs with shortened timeouts: `speedup` under `[time]` divides the system's timeouts (`harness.systems.timeouts`).

A plan stores the user's own settings and the speedup separately. `system_of` applies the speedup, so repeating a plan
also repeats its speed. The times in a schedule refer to the speed of the plan that it came with.

The rules:

1.  TCP's backoff, disks and process startup do not get faster. So the failover deadline gets an allowance.
2.  At another speed, a schedule is scaled by as much as the system's failure detection time. That may be less than the
    speedup: for example, the election timeout of NATS is not configurable.
3.  Clients time out sooner, but never in less than a second. They keep their rate, because CPU time is what is scarce.

Example: with `--speedup 10`, etcd's election timeout is 100 ms. Its deadline of 11 s becomes 2 s, plus an allowance of
2.7 s. Repeating that run with `--speedup 1` turns a pause of 0.3 s into 3 s.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from onethrone.checker.model.schema import CLIENT_TIMEOUT_S
from onethrone.harness.plan.options import WEEK_S
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan, own_settings, settings_of, system_of
from onethrone.harness.systems import registry, timeouts
from onethrone.harness.util.formats.toml import Problem
from onethrone.nemesis.schedule import Schedule

KEY = "time.speedup"
ALLOWANCE_S = 3.0
"""The most that is added to a shortened deadline. After a 3 s partition, TCP stays silent for up to 3.2 s more."""
CLIENT_TIMEOUT_MIN_S = 1.0


def fastest(plan: Plan) -> float:
    """Returns the highest speedup that the plan's system allows, which is 1 if its timeouts cannot be shortened."""
    return timeouts.fastest(own_settings(plan)) if platform_traits(plan).manages_servers else 1.0


def why_no_faster(plan: Plan) -> str:
    """Returns the reason why the speedup cannot be higher than `fastest(plan)`."""
    settings = own_settings(plan)
    if not (platform := platform_traits(plan)).manages_servers:
        return platform.why_not_configurable
    if shortest := timeouts.shortest_values(settings):
        name = min(shortest, key=lambda name: getattr(settings, name) / shortest[name])
        return f"{name} is {getattr(settings, name):g}, and cannot be less than {shortest[name]:g}"
    if (loader := registry.loader_of(plan.system)) and loader.why_no_speedup:
        return loader.why_no_speedup
    return "none of the system's settings is declared as a timeout (`[shortest_timeouts]` in a system file)"


def problems(plan: Plan) -> Iterator[Problem]:
    """Yields the reasons why the plan's speedup cannot be used with its system."""
    if plan.time.speedup == 1:
        return
    if plan.time.speedup > (most := fastest(plan)):
        advice = f"use a speedup of at most {most:g}" if most > 1 else "use a speedup of 1"
        yield Problem("time", "speedup", f"{why_no_faster(plan)}; {advice}")
    elif not own_settings(plan).problems():
        yield from (Problem("time", "speedup", f"with this speedup, {why}") for why in settings_of(plan).problems())


def changes(plan: Plan) -> str:
    """Describes the settings that the speedup changes, such as "election_ms 100 instead of 1000"."""
    own, fast = own_settings(plan), settings_of(plan)
    names = timeouts.shortest_values(own)
    return ", ".join(f"{name} {getattr(fast, name):g} instead of {getattr(own, name):g}" for name in names)


def at_speed(plan: Plan, speedup: float) -> Plan:
    """Returns the plan with another speedup. Slowing down extends the time limit. For a schedule, use `stretched`."""
    other = plan.with_key(KEY, speedup)
    if not plan.time.limit_s or speedup >= plan.time.speedup:
        return other
    return other.with_key("time.limit_s", min(WEEK_S, round(plan.time.limit_s * _stretch(plan, speedup), 3)))


def stretched(schedule: Schedule, plan: Plan, speedup: float) -> Schedule:
    """Returns the plan's schedule for another speedup, with times scaled like failure detection. Raises UsageError."""
    return schedule.stretched(_stretch(plan, speedup))


def _stretch(plan: Plan, speedup: float) -> float:
    """Returns the factor by which the failure detection time changes if `speedup` replaces the plan's speedup."""
    old_s = system_of(plan).profile().timing.detect_s
    new_s = system_of(plan.with_key(KEY, speedup)).profile().timing.detect_s
    return new_s / old_s


def client_timeout_s(plan: Plan) -> float:
    """Returns the clients' request timeout: the plan's, or the default, which a speedup shortens to 1 s at least."""
    usual_s = CLIENT_TIMEOUT_S if plan.time.speedup == 1 else round(CLIENT_TIMEOUT_S / _stretch(plan, 1.0), 3)
    return plan.workload.deadline_s or max(CLIENT_TIMEOUT_MIN_S, usual_s)


def with_allowance(run: dict[str, Any], plan: Plan) -> dict[str, Any]:
    """Returns the value of the `run` op with its failover deadline extended for delays that a speedup cannot shorten.

    The allowance never extends the deadline beyond that at normal speed.
    """
    if plan.time.speedup == 1:
        return run
    deadline_s = run["bounds"]["convergence_s"]
    guarantees = system_of(plan.with_key(KEY, 1.0)).profile().guarantees
    own_s = next(spec.deadline_s for spec in guarantees if spec.guarantee == "convergence")
    added_s = round(max(0.0, min(ALLOWANCE_S * (1 - 1 / plan.time.speedup), own_s - deadline_s)), 3)
    return run | {"bounds": run["bounds"] | {"convergence_s": round(deadline_s + added_s, 9)}}
