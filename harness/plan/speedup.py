"""A fast run: `speedup` under `[time]`, which divides the system's timeouts (`harness.systems.timeouts`).

The model.  A plan keeps the user's own settings, and the speedup beside them.  `system_of` divides them, so whatever
repeats a plan repeats its speed.  The times of a schedule belong to the speed of the plan that it came with.

The rules:

1.  TCP's back-off, a disk and the start of a process do not scale.  So the bound of `convergence` gets an allowance.
2.  At another speed, a schedule is stretched as much as the system's time of failure detection.  That may be less than
    the speedup: the election timeout of NATS is no setting.
3.  Clients give up sooner, but never in less than a second.  They keep their rate, because the CPU is what is scarce.

Example: with `--speedup 10`, etcd's election timeout is 100 ms.  Its bound of 11 s becomes 2 s, plus 2.7 s of
allowance.  `--speedup 1` on that run's folder turns a pause of 0.3 s into one of 3 s.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from onethrone.checker.schema import CLIENT_TIMEOUT_S
from onethrone.harness.common.toml import Problem
from onethrone.harness.plan.options import WEEK_S
from onethrone.harness.plan.schema import Plan, own_settings, settings_of, system_of
from onethrone.harness.systems import registry, timeouts
from onethrone.nemesis.schedule import Schedule

KEY = "time.speedup"
ALLOWANCE_S = 3.0
"""The most that a speedup adds to a bound.  After a cut of 3 s, TCP stays silent for up to 3.2 s more."""
CLIENT_TIMEOUT_MIN_S = 1.0


def fastest(plan: Plan) -> float:
    """The greatest speedup that the plan's system allows; 1 if it allows none."""
    return 1.0 if plan.attach.enabled else timeouts.fastest(own_settings(plan))


def why_no_faster(plan: Plan) -> str:
    """What limits `fastest`."""
    settings = own_settings(plan)
    if plan.attach.enabled:
        return "[attach] cannot reconfigure running servers"
    if shortest := timeouts.shortest_values(settings):
        name = min(shortest, key=lambda name: getattr(settings, name) / shortest[name])
        return f"{name} is {getattr(settings, name):g}, and cannot be less than {shortest[name]:g}"
    if registry.is_lease(plan.system):
        return "the candidates' lease duration does not come from a timeout setting (see docs/leases.md)"
    return "none of the system's settings is declared as a timeout (`[shortest_timeouts]` in a system file)"


def problems(plan: Plan) -> Iterator[Problem]:
    """Why a run of this system cannot have the plan's speedup."""
    if plan.time.speedup == 1:
        return
    if plan.time.speedup > (most := fastest(plan)):
        advice = f"use a speedup of at most {most:g}" if most > 1 else "use a speedup of 1"
        yield Problem("time", "speedup", f"{why_no_faster(plan)}; {advice}")
    elif not own_settings(plan).problems():
        yield from (Problem("time", "speedup", f"with this speedup, {why}") for why in settings_of(plan).problems())


def changes(plan: Plan) -> str:
    """The settings that the speedup changes, such as "election_ms 100 instead of 1000"."""
    own, fast = own_settings(plan), settings_of(plan)
    names = timeouts.shortest_values(own)
    return ", ".join(f"{name} {getattr(fast, name):g} instead of {getattr(own, name):g}" for name in names)


def at_speed(plan: Plan, speedup: float) -> Plan:
    """The plan with another speedup.  A slower run gets a longer time limit.  For its schedule, use `stretched`."""
    other = plan.with_key(KEY, speedup)
    if not plan.time.limit_s or speedup >= plan.time.speedup:
        return other
    return other.with_key("time.limit_s", min(WEEK_S, round(plan.time.limit_s * _stretch(plan, speedup), 3)))


def stretched(schedule: Schedule, plan: Plan, speedup: float) -> Schedule:
    """A schedule of this plan, for a run with another speedup (rule 2).  Raises UsageError."""
    return schedule.stretched(_stretch(plan, speedup))


def _stretch(plan: Plan, speedup: float) -> float:
    old, new = (system_of(each).profile().timing.detect_s for each in (plan, plan.with_key(KEY, speedup)))
    return new / old


def client_timeout_s(plan: Plan) -> float:
    """How long a client waits for an answer (rule 3)."""
    usual_s = CLIENT_TIMEOUT_S if plan.time.speedup == 1 else round(CLIENT_TIMEOUT_S / _stretch(plan, 1.0), 3)
    return plan.workload.deadline_s or max(CLIENT_TIMEOUT_MIN_S, usual_s)


def with_allowance(run: dict[str, Any], plan: Plan) -> dict[str, Any]:
    """The value of the op `run`, with the allowance of rule 1.  A bound that the plan states stays as it is."""
    if plan.time.speedup == 1 or plan.deadlines.convergence_s:
        return run
    deadline_s = run["bounds"]["convergence_s"]
    guarantees = system_of(plan.with_key(KEY, 1.0)).profile().guarantees
    own_s = next(spec.deadline_s for spec in guarantees if spec.guarantee == "convergence")
    added_s = round(max(0.0, min(ALLOWANCE_S * (1 - 1 / plan.time.speedup), own_s - deadline_s)), 3)
    return run | {"bounds": run["bounds"] | {"convergence_s": round(deadline_s + added_s, 9)}}
