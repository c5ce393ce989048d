"""Decides which lease tests can have experiments, and which schedules run as one."""

from __future__ import annotations

from onethrone.harness.plan.schema import Plan, system_of
from onethrone.nemesis.fault_types.interface import FaultSpec
from onethrone.nemesis.formatting import REQUEST_EVENT
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import REPORTER, ClusterView, hosts_of
from onethrone.plugins.leases.nemesis.break_requests import BreakRequests
from onethrone.plugins.leases.systems.system import LeaseSystem
from onethrone.plugins.system_files import images

SCENARIO = "experiment"
"""The scenario of an experiment's faults. They name hosts, which relies on the order in which its candidates start."""
FAULT_TYPES = (BreakRequests.name, "kill", "stop", "pause", "refuse")


def why_impossible(plan: Plan) -> str | None:
    """Returns why the plan's system cannot run without SSH hosts, or None if it can."""
    system = system_of(plan)
    if not isinstance(system, LeaseSystem):
        return "its servers do not compete for a lock"
    file, store = system.file, system.store
    if not store.table.protocol or len(store.nodes) != 1:
        return "the lock service is not a single server of Redis, etcd, ZooKeeper, Kubernetes or PostgreSQL"
    server = system.server(store.nodes[0].host)
    obstacles = {
        "the lock service needs a container or a setup step": server.sandbox or server.prepare or _has_init(system),
        "the candidates run in containers": images.image_of(file.programs),
        "the candidates talk to each other": file.ports,
        "the candidates are observed through a probe or log files": file.probe.command or file.log_files,
        "the run adds network latency": plan.nemesis.latency_s,
    }
    return next((why for why, applies in obstacles.items() if applies), None)


def _has_init(system: LeaseSystem) -> bool:
    init = system.server(system.store.nodes[0].host).init
    return bool(system.profile().services or (init and init(1.0)))


def is_experiment(schedule: Schedule) -> bool:
    """Returns True if a schedule comes from an experiment, or has a fault that needs the proxy."""
    return any(
        fault.type == BreakRequests.name or _awaits_request(fault) or fault.scenario.partition(".")[0] == SCENARIO
        for fault in schedule.faults
    )


def _awaits_request(fault: FaultSpec) -> bool:
    return fault.when is not None and fault.when.event.startswith(REQUEST_EVENT)


def fault_problem(fault: FaultSpec, roles: ClusterView) -> str | None:
    """Returns why an experiment cannot inject this fault, or None if it can."""
    when = fault.when
    needs_lab = {
        fault.type: fault.type not in FAULT_TYPES,
        f"{fault.type} with {', '.join(fault.params)}": fault.type != BreakRequests.name and fault.params,
        f"the shape {fault.shape}": fault.shape not in ("", "isolate"),
    }
    if what := next((what for what, applies in needs_lab.items() if applies), None):
        return f"{what} needs a lab"
    if when and not _awaits_request(fault):
        return f'without a lab, the only events are requests, such as "{REQUEST_EVENT}GET", and not {when.event!r}'
    if when and (fault.targets != REPORTER or when.blocks):
        return f'a fault at a request needs targets = "{REPORTER}", and cannot have `blocks`'
    targets = (when.server or "candidates") if when else fault.targets
    if not targets or not set(roles.stores).isdisjoint(hosts_of(targets, roles)):
        return "only candidates can be its targets"
    return None
