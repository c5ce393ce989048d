"""From a job to the plan of its run, and the scenarios that such a run can have.

A job has all that the campaign chose for it, so its repeat gets the same plan.
"""

from __future__ import annotations

from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning.plan import HOSTS_CANNOT, CampaignPlan, can_make_spares, hosts_of, run_plan
from onethrone.harness.campaign.planning.swarm import takes_long
from onethrone.harness.plan import thresholds
from onethrone.harness.plan.schema import Plan, ensemble_of, host_names, system_of, time_limit_s
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.nemesis.fault_types.backends import POWER
from onethrone.nemesis.faults import BACKENDS, FAULT_TYPES
from onethrone.nemesis.member_rounds import SPARES
from onethrone.nemesis.scenarios import random_faults
from onethrone.nemesis.schedule import ScheduleError

LONG_S = 25.0
"""Seconds that a run gets on top for a scenario that lasts long, so that the others still have their turn."""


def plan_of(plan: CampaignPlan, job: Job) -> Plan:
    """The plan of a job's run."""
    run = _with_all_scenarios(plan, job)
    if not job.scenarios:
        return run
    if job.has_spares:
        run = _with_spares(run)
    if more_s := extra_s(plan, job):
        run = run.with_key("time.limit_s", time_limit_s(run, system_of(run)) + more_s)
    return run.with_key("nemesis.scenarios", (*job.scenarios, random_faults.name))  # which any host can do


def extra_s(plan: CampaignPlan, job: Job) -> float:
    """By how much a job's run is longer than its target's others.  A length that the plan states is kept."""
    is_long = any(map(takes_long, job.scenarios))
    return LONG_S if is_long and not (plan.time.limit_s or plan.target(job.target).limit_s) else 0.0


def can_lower_thresholds(plan: CampaignPlan, job: Job) -> bool:
    return not thresholds.why_not(_with_all_scenarios(plan, job))


def possible_scenarios(plan: CampaignPlan, job: Job) -> dict[str, bool]:
    """Those that a job can be given, and whether each needs spare hosts.  Random faults are part of every run."""
    run = _with_all_scenarios(plan, job)
    without = _possible(plan, run)
    return {name: name not in without for name in _possible(plan, _with_spares(run)) if name != random_faults.name}


def _with_all_scenarios(plan: CampaignPlan, job: Job) -> Plan:
    hosts = hosts_of(plan, job.worker, job.servers)
    run = run_plan(plan, hosts, plan.target(job.target), job.fault_set, job.seed, job.id)
    return run.with_key("ensemble.bug", job.bug).with_key(thresholds.KEY, job.low_thresholds or None)


def _with_spares(run: Plan) -> Plan:
    if run.nemesis.faults or not can_make_spares(run):
        return run_schedule.with_spares(run)
    return run.with_key("hosts.spares", SPARES)


def _possible(plan: CampaignPlan, run: Plan) -> list[str]:
    """The hosts are taken to have every back end that their check did not miss, but no power command."""
    lacking = {
        POWER,
        *(backend for fault_type in plan.hosts.unsupported_faults for backend in FAULT_TYPES[fault_type].backends),
    }
    host = {name: HOSTS_CANNOT if backend in lacking else "" for name, backend in BACKENDS.items()}
    system = system_of(run)
    capabilities = run_schedule.usable_capabilities(dict.fromkeys(host_names(run), host), system, run)
    try:
        return [
            name for name, why in run_schedule.scenarios(run, system, ensemble_of(run), capabilities).items() if not why
        ]
    except ScheduleError:  # the run says which of its kinds it cannot have
        return []
