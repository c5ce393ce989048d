"""Estimates how many cores a lab needs, for the plans that are made before any lab has run.

A campaign measures the real cost (`harness.runs.series.pool`). These estimates only decide the shares of its targets,
and what `--dry-run` predicts. A lab has a constant cost for its controller and its hosts. On top of that, each fault
costs CPU time on each server, mostly for restarts, and faults come faster the sooner the system detects a failure:

    cores = CONTROLLER_CORES + hosts * HOST_CORES + servers * fault_cpu_s / (detect_s + FAULT_EXTRA_S)

Example: three etcd servers with a failure detection time of 0.2 s need 0.1 + 0.15 + 0.36 / 0.7 = 0.76 cores.

To calibrate the constants, run `onethrone campaign --system NAME --hosts lab:3 --jobs 1` under
`python -m tests.benchmarks.cpu_shares` on an idle machine, and divide its CPU time by its length. Patroni gives the
constant cost, etcd `FAULT_CPU_S`, and ZooKeeper `JVM_FAULT_CPU_S`. Compare the result with `lab_cores` in the output of
`--dry-run --json`.
"""

from __future__ import annotations

from statistics import fmean

from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.plan import CampaignPlan, Target
from onethrone.harness.plan.schema import Plan, host_names, service_hosts, system_of
from onethrone.harness.runs.series import pool
from onethrone.harness.util.process import machine_load

CONTROLLER_CORES, HOST_CORES = 0.1, 0.05
FAULT_CPU_S, JVM_FAULT_CPU_S = 0.12, 0.45
"""The CPU time that a server needs in each failure detection time of the fault phase. A JVM is costly to restart."""
FAULT_EXTRA_S = 0.5
"""The part of the time between two faults that does not shrink with the system's timeouts."""


def lab_cores(run: Plan) -> float:
    """Estimates how many CPU cores this run's local test hosts and its controller keep busy on average."""
    system, servers = system_of(run), host_names(run)
    hosts = len(servers) + len(service_hosts(run, system))
    fault_cpu_s = 0.0
    for host in servers:
        is_jvm = any(program.name == "java" for program in system.server(host).needed_programs)
        fault_cpu_s += JVM_FAULT_CPU_S if is_jvm else FAULT_CPU_S
    return CONTROLLER_CORES + hosts * HOST_CORES + fault_cpu_s / (system.profile().timing.detect_s + FAULT_EXTRA_S)


def cores_by_size(plan: CampaignPlan, target: Target) -> dict[int, float]:
    """Maps each of the target's cluster sizes that fits into a local lab to the cores that such a lab needs."""
    fault_set = plans.fault_sets_of(plan, target)[0]
    return {
        size: lab_cores(plans.run_plan(plan, plans.hosts_of(plan, ensemble, size), target, fault_set, 0, ""))
        for ensemble in plans.local_ensembles(plan)
        for size in plans.sizes_on(plan, target, ensemble)
    }


def parallel_runs(plan: CampaignPlan, target: Target) -> float:
    """Estimates how many runs of the target would go on at once, on average, if it were the only target."""
    local = plans.local_ensembles(plan)
    on_other_hosts = sum(1 for each in plan.hosts.ensembles if each not in local and plans.runs_on(plan, target, each))
    costs = cores_by_size(plan, target).values()
    if not costs:
        return on_other_hosts
    cores = machine_load.usable_cores()
    labs = min(pool.BUSY * cores / fmean(costs), pool.labs_max(cores))
    return on_other_hosts + (plan.hosts.jobs or max(1.0, labs))
