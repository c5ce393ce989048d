"""A simulated ensemble as it is asked for: groups and weights on the command line, or the plan of a run on hosts."""

from __future__ import annotations

import re
from decimal import Decimal

from onethrone.harness import UsageError
from onethrone.harness.common import toml
from onethrone.harness.common.toml import Problem
from onethrone.harness.plan import schema as plans
from onethrone.harness.plan.checks import voter_problems
from onethrone.harness.simulator.clock import SECOND
from onethrone.harness.simulator.parameters import Branch
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.harness.systems.zookeeper.settings import ZooKeeperSettings
from onethrone.nemesis.schedule import SEED_MAX

_GROUPS = re.compile(r"\d{1,3}(,\d{1,3})*(/\d{1,3}(,\d{1,3})*)*")
_BRANCHES = re.compile(r"\d{1,5}(\.\d{1,9})?:\d{1,10}(,\d{1,5}(\.\d{1,9})?:\d{1,10})*")
_WEIGHTS = re.compile(r"\d{1,3}=\d{1,4}(,\d{1,3}=\d{1,4})*")


def parse_groups(text: str) -> tuple[tuple[int, ...], ...]:
    """Parse `--groups`, such as "1,2,3/4,5,6", into the server ids of each group."""
    if not _GROUPS.fullmatch(text):
        raise UsageError(f"--groups {text!r}: give the ids of each group's servers, as in 1,2,3/4,5,6/7,8,9")
    return tuple(tuple(map(int, group.split(","))) for group in text.split("/"))


def parse_weights(text: str) -> dict[int, int]:
    """Parse `--weights`, such as "4=2,9=0", into weights by server id."""
    if not _WEIGHTS.fullmatch(text):
        raise UsageError(f"--weights {text!r}: give server ids with their weights, as in 4=2,9=0")
    return {int(sid): int(weight) for sid, weight in (pair.split("=") for pair in text.split(","))}


def parse_branches(text: str) -> tuple[Branch, ...]:
    """Parse `--branches`, such as "12.5:7,30:2": seed 7 from 12.5 s on, and seed 2 from 30 s on."""
    if text and not _BRANCHES.fullmatch(text):
        raise UsageError(f"--branches {text[:50]!r}: give seconds and seeds in the order of time, as in 12.5:7,30:2")
    pairs = [pair.split(":") for pair in text.split(",") if pair]
    branches = tuple(Branch(int(Decimal(at) * SECOND), int(seed)) for at, seed in pairs)
    if [at for at, _ in branches] != sorted(at for at, _ in branches) or any(seed > SEED_MAX for _, seed in branches):
        raise UsageError(f"--branches {text[:50]}: times have to rise, and a seed is at most {SEED_MAX}")
    return branches


def check_ensemble(servers: int, settings: SimulatorSettings) -> None:
    """Raises UsageError for an ensemble that no server could lead, with every reason."""
    sids = range(1, servers + 1)
    observers = sids[servers - settings.observers :]
    problems = voter_problems(sids, observers, settings.groups, settings.weights)
    toml.refuse("", [Problem("", key and f"--{key}", message) for key, message in problems])


def settings_from_plan(plan: plans.Plan) -> SimulatorSettings:
    """The ensemble of a run on hosts.  Observers come last here; the others keep the order that elections go by.

    The servers of a system that is configured otherwise than ours get the default settings.
    """
    ensemble, servers = plan.ensemble, plan.system_settings
    servers = servers if isinstance(servers, ZooKeeperSettings) else ZooKeeperSettings()
    ordered = sorted(plans.host_names(plan), key=lambda name: name in ensemble.observers)
    sid_of = {name: sid for sid, name in enumerate(ordered, 1)}
    return SimulatorSettings(
        tick_ms=servers.tick_ms,
        init_limit=servers.init_limit,
        sync_limit=servers.sync_limit,
        max_notification_interval_ms=servers.max_notification_interval_ms,
        observers=len(ensemble.observers),
        groups=tuple(tuple(sid_of[name] for name in group) for group in ensemble.groups),
        weights={sid_of[name]: weight for name, weight in ensemble.weights.items()},
    )
