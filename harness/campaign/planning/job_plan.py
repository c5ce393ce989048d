"""Builds the plan of a job's run, and finds the scenarios that such a run can have.

A job records everything that the campaign chose for it, so a rerun gets the same plan.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning.plan import (
    HOSTS_CANNOT,
    CampaignPlan,
    can_make_spares,
    has_fixed_length,
    hosts_of,
    run_plan,
)
from onethrone.harness.campaign.planning.rotation import combinations
from onethrone.harness.campaign.planning.swarm import PAIRS_PER_SCENARIO, takes_long
from onethrone.harness.plan import thresholds
from onethrone.harness.plan.checks import power_capabilities
from onethrone.harness.plan.schema import (
    Plan,
    ensemble_of,
    host_names,
    plugins_of,
    system_of,
    time_limit_s,
    with_plugins_of_faults,
)
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.nemesis import pairs
from onethrone.nemesis.fault_types.backends import POWER
from onethrone.nemesis.faults import FAULT_TYPES, backends_of
from onethrone.nemesis.member_rounds import SPARES
from onethrone.nemesis.scenarios import random_faults
from onethrone.nemesis.schedule import ScheduleError
from onethrone.nemesis.script import Context
from onethrone.nemesis.sweep import SweepOptions, sweep_options

LONG_S = 25.0
"""Extra seconds for a run with a long scenario, so that its other scenarios still get their turn."""


def plan_of(plan: CampaignPlan, job: Job) -> Plan:
    """Returns the plan of a job's run, with the job's scenarios and the spare hosts and extra time that they need."""
    run = _with_all_scenarios(plan, job).with_key("nemesis.set_aside", job.set_aside or None)
    if job.probes:
        return with_plugins_of_faults(run.with_key("nemesis.scenarios", job.probes))
    if not job.scenarios:
        return with_plugins_of_faults(run)
    if job.has_spares:
        run = _with_spares(run)
    if more_s := extra_s(plan, job):
        run = run.with_key("time.limit_s", time_limit_s(run, system_of(run)) + more_s)
    return with_plugins_of_faults(run.with_key("nemesis.scenarios", _rounds(job)))


def _rounds(job: Job) -> tuple[str, ...]:
    """Returns the names of the job's scenarios and fault pairs, interleaved in the order in which they run.

    A round of random faults, which any host can run, is inserted halfway, because a run may not finish all rounds.
    """
    names: list[str] = []
    for index, scenario in enumerate(job.scenarios):
        own_pairs = job.pairs[index * PAIRS_PER_SCENARIO : (index + 1) * PAIRS_PER_SCENARIO]
        names += [*own_pairs[:1], scenario, *own_pairs[1:]]  # so a run of only two or three rounds has both
    names.insert((len(names) + 1) // 2, random_faults.name)
    return tuple(names)


def extra_s(plan: CampaignPlan, job: Job) -> float:
    """Returns the extra seconds that a job's run gets for a long scenario, or 0 if the plan fixes the run length."""
    is_fixed = has_fixed_length(plan, plan.target(job.target))
    return LONG_S if any(map(takes_long, job.scenarios)) and not is_fixed else 0.0


def can_lower_thresholds(plan: CampaignPlan, job: Job) -> bool:
    """Returns True if the job's run can lower its system's snapshot and batch thresholds."""
    return not thresholds.why_cannot_lower(_with_all_scenarios(plan, job))


def can_vary_load(plan: CampaignPlan, job: Job) -> bool:
    """Returns True if the job's run has built-in clients, and the user has not said how hard they work."""
    run = _with_all_scenarios(plan, job)
    has_clients = run.workload.is_default and system_of(run).profile().clients is not None
    return has_clients and run.workload.rate_per_s is None and run.workload.load is None


def possible_scenarios(plan: CampaignPlan, job: Job) -> dict[str, bool]:
    """Maps each scenario that the job can run to whether it needs spare hosts. Omits random faults, which every run
    has.
    """
    run = _with_all_scenarios(plan, job)
    without = _runnable_scenarios(plan, run)
    return {
        name: name not in without for name in _runnable_scenarios(plan, _with_spares(run)) if name != random_faults.name
    }


def possible_pairs(plan: CampaignPlan, job: Job) -> dict[str, float]:
    """Maps the name of each fault pair that the job can run to its selection weight."""
    context = _generator_context(plan, job)
    return pairs.possible_pairs(context._replace(set_aside=job.set_aside)) if context else {}


def possible_probes(plan: CampaignPlan, job: Job) -> SweepOptions:
    """Returns the probes that the job can run."""
    context = _generator_context(plan, job)
    return sweep_options(context) if context else SweepOptions({}, 0.0, has_opening=False)


def pairs_by_target(plan: CampaignPlan) -> dict[str, list[str]]:
    """Maps each target's name to the pairs of faults that are possible with any of its sizes and fault sets."""
    return _by_target(plan, lambda job: possible_pairs(plan, job))


def probes_by_target(plan: CampaignPlan) -> dict[str, list[str]]:
    """Maps each target's name to the probes that are possible with any of its sizes and fault sets."""
    return _by_target(plan, lambda job: possible_probes(plan, job).weights)


def _by_target(plan: CampaignPlan, names_of: Callable[[Job], Iterable[str]]) -> dict[str, list[str]]:
    possible: dict[str, set[str]] = {}
    for job in sample_jobs(plan):
        possible.setdefault(job.target, set()).update(names_of(job))
    return {target: sorted(names) for target, names in possible.items()}


def sample_jobs(plan: CampaignPlan) -> Iterator[Job]:
    """Yields a job for each combination of hosts, target, size and fault set."""
    for worker in plan.hosts.ensembles:
        for target, servers, fault_set, _ in combinations(plan, worker):
            yield Job("any", "hosts", worker, target, servers, fault_set)


def _generator_context(plan: CampaignPlan, job: Job) -> Context | None:
    """Returns what the schedule generator would know about the job's run, or None if it would refuse the run."""
    run = _with_all_scenarios(plan, job)
    try:
        return run_schedule.generator_context(run, system_of(run), ensemble_of(run), _assumed_capabilities(plan, run))
    except ScheduleError:  # the run itself will report the unsupported fault types
        return None


def _with_all_scenarios(plan: CampaignPlan, job: Job) -> Plan:
    """Returns the plan of a job's run, before it is restricted to the job's scenarios."""
    hosts = hosts_of(plan, job.worker, job.servers)
    run = run_plan(plan, hosts, plan.target(job.target), job.fault_set, job.seed, job.id)
    if job.load:
        run = run.with_key("workload.load", job.load)
    return run.with_key("ensemble.bug", job.bug).with_key(thresholds.KEY, job.low_thresholds or None)


def _with_spares(run: Plan) -> Plan:
    """Returns the run's plan with spare hosts for membership changes, if it can have them."""
    if run.nemesis.faults or not can_make_spares(run):
        return run_schedule.with_spares(run)
    return run.with_key("hosts.spares", SPARES)


def _runnable_scenarios(plan: CampaignPlan, run: Plan) -> list[str]:
    """Returns the names of the scenarios that this run can have."""
    try:
        lacks = run_schedule.scenarios(run, system_of(run), ensemble_of(run), _assumed_capabilities(plan, run))
    except ScheduleError:  # the run itself will report the unsupported fault types
        return []
    return [name for name, why in lacks.items() if not why]


def _assumed_capabilities(plan: CampaignPlan, run: Plan) -> run_schedule.Capabilities:
    """Returns the fault injection back ends that each host is assumed to support, without contacting the hosts.

    The back ends of the plan's `unsupported_faults` are taken to be unavailable. So is a real power cut, except on
    hosts that are known to have one.
    """
    lacking = {backend for fault_type in plan.hosts.unsupported_faults for backend in FAULT_TYPES[fault_type].backends}
    if not power_capabilities(run):
        lacking.add(POWER)
    host = {name: HOSTS_CANNOT if backend in lacking else "" for name, backend in backends_of(plugins_of(run)).items()}
    return run_schedule.usable_capabilities(dict.fromkeys(host_names(run), host), system_of(run), run)
