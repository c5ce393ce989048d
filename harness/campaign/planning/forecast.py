"""Estimates what a campaign will run, and how often. Nothing here touches a host or the network.

The numbers of runs come from `run_count`. They are for this machine when it is idle, and for a campaign in which
nothing fails, because shrinking a failure on hosts takes time away from later runs.
"""

from __future__ import annotations

from collections.abc import Iterator
from statistics import fmean

import msgspec

from onethrone.checker import catalog
from onethrone.checker.conclusions.summary import Untestable
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.text.plural import plural
from onethrone.extension import NO_PARTS, Parts
from onethrone.harness.campaign.planning import experiments, lab_cost, sweep
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.extension import (
    ForecastPart,
    planning_of,
)
from onethrone.harness.campaign.planning.job_plan import possible_probes, sample_jobs
from onethrone.harness.campaign.planning.plan import CampaignPlan, Target
from onethrone.harness.campaign.planning.run_count import count_runs
from onethrone.harness.campaign.planning.time_limits import RunLength
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan, ensemble_of, host_names, plugins_of, system_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from onethrone.harness.systems import registry
from onethrone.harness.util.formats import durations
from onethrone.nemesis.extensions import plugins_naming
from onethrone.nemesis.faults import default_fault_types, fault_types_of
from onethrone.parts import encode


class TargetForecast(msgspec.Struct, frozen=True):
    """The expected runs of one target, and what they can test."""

    name: str
    runs: int
    run_s: float
    """The length of a run's schedule, in seconds. A short campaign shortens it, and so may a campaign's last runs."""
    hosts: list[str]
    servers: list[int]
    fault_sets: dict[str, list[str]]
    """The fault types in each fault set. The campaign will skip any that its hosts turn out not to support."""
    left_out: dict[str, str]
    """The fault types in these sets that the target does not support, each with the reason."""
    checked: list[str]
    unchecked: dict[str, str]
    """The guarantees that cannot make one of its runs fail, each with the reason."""
    uncommon: list[str] = []
    """The fault types in its fault sets that need something that most hosts do not have, such as a power command."""
    lab_cores: float = 0.0
    """The estimated number of cores that one of its labs needs. It is 0 if the target only runs on existing hosts."""
    parts: Parts = NO_PARTS
    """The plug-ins' `ForecastPart`s."""


class Forecast(msgspec.Struct, frozen=True):
    """What a campaign of `length_s` seconds will do."""

    length_s: float
    targets: list[TargetForecast]
    canary: str
    """The planted bug of the self-test that runs first. Empty if no target is the built-in server."""
    shrink_each_s: float
    """Maximum seconds for reproducing and shrinking one failure on hosts."""
    shrink_all_s: float
    """Maximum seconds for reproducing and shrinking all failures of an ensemble."""


def forecast(plan: CampaignPlan, length_s: float) -> Forecast:
    """Estimates how many runs each target of a validated plan gets in a campaign of `length_s` seconds."""
    lengths_s = {target.name: RunLength(plan, target).limit_s(length_s) for target in plan.targets}
    runs = count_runs(plan, length_s)
    targets = [
        msgspec.structs.replace(
            _forecast_target(plan, target, runs[target.name], lengths_s[target.name]),
            lab_cores=round(fmean(lab_cost.cores_by_size(plan, target).values() or [0.0]), 2),
        )
        for target in plan.targets
    ]
    shrink_s = 0.0 if all(map(_is_simulated, plan.targets)) else plan.shrink.share * length_s
    canary = plan.canary.bug if any(map(_is_simulated, plan.targets)) else ""
    return Forecast(length_s, targets, canary, min(shrink_s, plan.shrink.limit_s), shrink_s)


def _is_simulated(target: Target) -> bool:
    """Returns True if the target is the built-in server, which can also run in the simulator."""
    return registry.is_simulated(target.system_name)


def _forecast_target(plan: CampaignPlan, target: Target, runs: int, run_s: float) -> TargetForecast:
    """Builds a target's forecast from the given run count and times, and adds its hosts, faults and guarantees."""
    sizes = {ensemble: plans.sizes_on(plan, target, ensemble) for ensemble in plan.hosts.ensembles}
    run = plans.any_run(plan, target)
    election = system_of(run).profile().election if run else AMONG_SERVERS
    added = [planning.forecast(run) for planning in planning_of(plugins_of(run))] if run else []
    fault_sets, left_out = _fault_sets(plan, target, run)
    unchecked = run_schedule.untestable(run, system_of(run), ensemble_of(run)).guarantees if run else {}
    # The `run` op names the plug-ins that will check the run, which may be more than the plan names.
    plugins = run_op_value(run, system_of(run), ensemble_of(run)).get("plugins", ()) if run else ()
    checked = [name for name in catalog.cluster_guarantees_of(election, plugins) if name not in unchecked]
    return TargetForecast(
        target.name,
        runs,
        run_s,
        hosts=[ensemble for ensemble in plan.hosts.ensembles if sizes[ensemble]],
        servers=sorted(set().union(*sizes.values())),
        fault_sets=fault_sets,
        left_out=left_out,
        checked=checked,
        unchecked=unchecked,
        uncommon=_uncommon_fault_types(run, set().union(*fault_sets.values())) if run else [],
        parts=Parts(*filter(None, added)),
    )


def _uncommon_fault_types(run: Plan, fault_types: set[str]) -> list[str]:
    """Returns those of `fault_types` that typical hosts could not inject in this run."""
    system = system_of(run)
    run = run.replace(plugins=(*(run.plugins or ()), *plugins_naming(fault_types)))
    expected = run_schedule.expected_capabilities(run, system)
    capabilities = {host: expected[host] for host in host_names(run)}
    return [
        fault_type
        for fault_type in run_schedule.impossible_fault_types(system, capabilities, plugins_of(run, system))
        if fault_type in fault_types
    ]


def _fault_sets(plan: CampaignPlan, target: Target, run: Plan | None) -> tuple[dict[str, list[str]], dict[str, str]]:
    """Returns the usable fault types in each of the target's fault sets, and why each of the others is left out."""
    impossible, usual = {}, default_fault_types()
    if run is not None:
        system = system_of(run)
        impossible = dict.fromkeys(plan.hosts.unsupported_faults, plans.HOSTS_CANNOT)
        impossible |= run_schedule.impossible_fault_types(
            system, run_schedule.perfect_capabilities(host_names(run), system)
        )
        usual = run_schedule.usual_fault_types(system, plans.can_make_spares(run), run)
        platform = platform_traits(run)
        impossible |= platform.unsupported_faults
        if platform.default_fault_types is not None:
            usual = list(dict.fromkeys([*platform.default_fault_types, *platform.unsupported_faults]))
    unsupported = plans.unsupported_faults(plan, target) | impossible
    wanted = {name: plan.fault_sets[name] or usual for name in plans.fault_sets_of(plan, target)}
    remaining = {
        name: [
            fault_type
            for fault_type in fault_types
            if fault_type not in (unsupported if plan.fault_sets[name] else impossible)
        ]
        for name, fault_types in wanted.items()
    }
    gone = set().union(*wanted.values()).difference(*remaining.values())
    return remaining, {name: unsupported[name] for name in fault_types_of(plugins_naming(gone)) if name in gone}


def untestable(plan: CampaignPlan) -> dict[str, Untestable]:
    """Maps each target's name to the fault types and guarantees that its runs cannot test, with the reasons."""
    targets = (_forecast_target(plan, target, 0, 0) for target in plan.targets)
    return {target.name: Untestable(target.left_out, target.unchecked) for target in targets}


def fault_types(plan: CampaignPlan) -> dict[str, list[str]]:
    """Maps each target's name to the fault types that its runs pick from."""
    fault_sets = {target.name: _fault_sets(plan, target, plans.any_run(plan, target))[0] for target in plan.targets}
    return {name: sorted(set().union(*sets.values())) for name, sets in fault_sets.items()}


def describe_sweeps(plan: CampaignPlan, expected: Forecast) -> Iterator[str]:
    """Yields a line for each system: how many of its single faults there is time to probe, or why it has no sweep."""
    setups = experiments.setups(plan)
    for name in dict.fromkeys(target.original for target in plan.targets):
        if name in setups:
            yield (
                f"{name} starts with a sweep of experiments, whose size is known after about a minute. "
                "Lab runs wait for it, and then get a third of the machine, so there will be fewer than estimated here."
            )
            continue
        variants = {each.name: each for each in expected.targets if plan.target(each.name).original == name}
        options = [(job.target, possible_probes(plan, job)) for job in sample_jobs(plan) if job.target in variants]
        possible = {probe for _, own in options for probe in own.weights}
        probe_s = {target: own.probe_s for target, own in options if own.weights}
        count = round(sum(_sweep_s(plan, variants[each], expected.length_s) / probe_s[each] for each in probe_s))
        if not possible:
            yield f"{name} has no sweep: a probe needs a fault on one server, and a way to restart it, such as kill."
        elif not count:
            yield f"{name} has no sweep: the campaign is too short."
        else:
            how_many = "all" if count >= len(possible) else f"about {count} of the"
            yield f"The sweep has time to probe {how_many} {plural(len(possible), 'single fault')} of {name}."


def _sweep_s(plan: CampaignPlan, target: TargetForecast, length_s: float) -> float:
    """Estimates the seconds of a target's schedules that the sweep may take."""
    length = RunLength(plan, plan.target(target.name))
    if length.is_worthwhile(sweep.SHARE_MAX * length_s):
        return sweep.SHARE_MAX * target.runs * target.run_s
    return target.runs // sweep.REPEAT_EVERY * target.run_s


def describe_shortening(plan: CampaignPlan, expected: Forecast) -> Iterator[str]:
    """Yields a line if the campaign has no time for runs as long as the user asked for."""
    if plan.time.limit_s and any(target.run_s < plan.time.limit_s for target in expected.targets):
        yield f"Runs are shorter than their time limit of {durations.text(plan.time.limit_s)}, to finish in time."


def _by_reason(reasons: dict[str, str]) -> Iterator[str]:
    """Yields one line per distinct reason, with the names that share it, such as "kill, pause: WHY"."""
    for why in dict.fromkeys(reasons.values()):
        yield f"{', '.join(name for name in reasons if reasons[name] == why)}: {why}"


def to_json(expected: Forecast) -> str:
    """Returns the forecast as `--dry-run --json` prints it."""
    document = msgspec.structs.asdict(expected) | {"targets": [encode(target) for target in expected.targets]}
    return msgspec.json.encode(document).decode()


def summary(target: TargetForecast) -> str:
    """Returns a one-line forecast, such as "etcd: about 400 runs of 60 s on lab:5"."""
    on_hosts = f"about {plural(target.runs, 'run')} of {target.run_s:g} s on {' and '.join(target.hosts)}"
    return f"{target.name}: {on_hosts}"


def _describe_target(target: TargetForecast, verbose: bool) -> Iterator[str]:
    """Yields the lines of `--dry-run` about one target's cluster sizes, fault types and guarantees."""
    parts = [part for part in target.parts if isinstance(part, ForecastPart)]
    sizes = (part.describe_sizes(target.servers) for part in parts)
    size = next(filter(None, sizes), f"{' or '.join(map(str, target.servers))} servers")
    faults = plural(len(set().union(*target.fault_sets.values())), "fault type")
    yield f"{size}, {faults}, {plural(len(target.checked), 'guarantee')}"
    yield from (line for part in parts for line in part.lines())
    if target.uncommon:
        yield f"faults that many hosts do not support, and that are skipped there: {', '.join(target.uncommon)}"
    if verbose:
        yield from (f"fault set {name}: {', '.join(fault_types)}" for name, fault_types in target.fault_sets.items())
        yield from (f"skips {line}" for line in _by_reason(target.left_out))
        yield f"checks: {', '.join(target.checked) or 'nothing'}"
        yield from (f"does not check {line}" for line in _by_reason(target.unchecked))


def describe(expected: Forecast, *, verbose: bool = False) -> Iterator[str]:
    """Yields the lines that `--dry-run` prints."""
    length = durations.text(expected.length_s)
    if sum(target.runs * target.run_s for target in expected.targets) > expected.length_s:
        length += " with several runs at a time"
    yield f"Dry run. Estimate for a campaign of {length}, if this machine is otherwise idle and no run fails:"
    for target in expected.targets:
        yield summary(target)
        yield from (f"  {line}" for line in _describe_target(target, verbose))
    if expected.canary:
        yield f"A self-test runs first, on the built-in server with the planted bug {expected.canary}."
    if expected.shrink_all_s:
        each, in_all = map(durations.text, (expected.shrink_each_s, expected.shrink_all_s))
        yield f"Shrinking may take up to {each} per failure, and {in_all} in total."
