"""Adds network latency for the whole run, as between regions: `latency_s` and `jitter_s` under `[nemesis]`.

Every packet between two hosts is delayed, from before the first server starts until the last has stopped. Hosts apply
this as a `delay` fault on every link. But the history does not record it as a fault: it is the normal network, in
which the system must meet its guarantees. The rules:

1.  The latency never explains a violation. Instead, the system's deadlines grow as they would for a minor fault.
2.  It must stay well below the system's failure detection timeout, or no election could be expected to finish.

Example: with 50 ms of latency and 10 ms of jitter, a deadline of 9 s becomes 10.2 s.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Any

from onethrone.checker.facts.sizes import TRIPS
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.systems.interface import Profile
from onethrone.harness.util.formats.toml import Problem
from onethrone.nemesis.fault_types.delay import Delay
from onethrone.nemesis.faults import FaultSpec, ResolvedFault, resolve
from onethrone.nemesis.targets import ClusterView

FAULT_TYPE = Delay.name
FAULT_ID = "_latency_of_the_run"
SHARE_MAX = 0.25
"""The maximum latency plus jitter, as a fraction of the failure detection time. A round trip then takes half."""


def as_fault(plan: NemesisPlan, hosts: Sequence[str]) -> ResolvedFault | None:
    """Returns the `delay` fault that applies the plan's latency to all links, or None if the plan has no latency."""
    if not plan.latency_s:
        return None
    return resolve(
        FaultSpec(FAULT_ID, FAULT_TYPE, 0.0, shape="shatter", params=_params(plan)), ClusterView(tuple(hosts)), 0
    )


def problems(plan: NemesisPlan, profile: Profile) -> Iterator[Problem]:
    """Yields the reasons why the plan's latency and jitter cannot be used with this system."""
    if (plan.jitter_s or 0) > (plan.latency_s or 0):
        yield Problem("nemesis", "jitter_s", "must not be greater than latency_s")
    if plan.latency_s and plan.never:
        yield Problem(
            "nemesis", "latency_s", "cannot be combined with `never`, because the latency applies to every host"
        )
    detection_s = min(profile.timing.silence_s, profile.renewal_s or profile.timing.silence_s)
    if _longest_s(plan) > SHARE_MAX * detection_s:
        yield Problem(
            "nemesis",
            "latency_s",
            f"latency plus jitter must be at most {SHARE_MAX * detection_s * 1000:g} ms, because {profile.name} may "
            f"consider a peer dead after {detection_s:g} s; raise the system's timeouts, or use the `delay` fault",
        )


def allowance_s(plan: NemesisPlan) -> float:
    """Returns the seconds by which the plan's latency extends a deadline."""
    return TRIPS * _longest_s(plan)


def with_latency(run: dict[str, Any], plan: NemesisPlan, own_deadlines: Collection[str]) -> dict[str, Any]:
    """Returns the value of the `run` op with the latency recorded, and with deadlines and timeouts extended for it.

    The deadlines named in `own_deadlines` were set by the user, and are not extended.
    """
    if not plan.latency_s:
        return run
    added_s = allowance_s(plan)

    def grown(deadlines: dict[str, Any], *names: str) -> dict[str, Any]:
        return deadlines | {name: round(deadlines[name] + added_s, 9) for name in names if name not in own_deadlines}

    run = run | {"latency": _params(plan), "bounds": grown(run["bounds"], "convergence_s", "stepping_down_s", "boot_s")}
    formulas = {"convergence": "convergence_s", "stepping-down": "stepping_down_s"}
    stated = [
        name for name, deadline in formulas.items() if deadline not in own_deadlines and name not in run["unjudged"]
    ]
    run["why"] = run["why"] | {name: f"{run['why'][name]}, plus {added_s:g} s for the latency" for name in stated}
    return grown(run, "client_timeout_s") if "client_timeout_s" in run else run


def _longest_s(plan: NemesisPlan) -> float:
    """Returns the longest delay of a packet in seconds: latency plus jitter."""
    return (plan.latency_s or 0.0) + (plan.jitter_s or 0.0)


def _params(plan: NemesisPlan) -> dict[str, float]:
    """Returns the plan's latency and jitter as parameters of the `delay` fault, in milliseconds."""
    return {"delay_ms": round((plan.latency_s or 0) * 1000, 3), "jitter_ms": round((plan.jitter_s or 0) * 1000, 3)}
