"""Builds the plan and the schedule for each run of a measurement. The schedule hits the leader again and again.

A fault lasts long enough for the cluster to notice it and, in most cases, to elect a new leader. The next fault begins
once every server follows one leader again (`NemesisPlan.settle_s`), plus a random delay. The delay is needed because
servers send heartbeats at fixed intervals, and faults must not always start at the same point of that cycle. So a round
takes as long as the system needs, and shows whether a leader was elected within the failover deadline.

The faults of a run are shuffled, so that no fault always follows the same other fault.

Member replacements get short runs of their own, because each uses up a spare host. Such a round lasts until the
membership change is decided. The user's own hosts have no spares, so there the new server reuses the old server's host.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial
from itertools import chain

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.options import MAX_WORKERS, WorkloadPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, host_names, system_of
from onethrone.harness.runs.scheduling.run_schedule import missing_roles, over_limits, run_op_value, why_no_change
from onethrone.harness.systems import registry
from onethrone.harness.util.formats.toml import did_you_mean
from onethrone.nemesis.fault_types.interface import PROCESS
from onethrone.nemesis.fault_types.members import SAME, ReplaceMember
from onethrone.nemesis.faults import CONVERGED, FAULT_TYPES, FaultSpec
from onethrone.nemesis.grudges import SHAPES
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import selects_clients
from onethrone.plugins.failover_times.rounds import timing_of

ROUNDS_PER_RUN = 20
"""Maximum number of rounds in one run.  They take two to three minutes, which limits the cost of a failed run."""

REPLACEMENTS = {
    "replace-follower": "A new server with no data replaces a follower, using the system's documented procedure.",
    "replace-leader": "A new server with no data replaces the leader, using the system's documented procedure.",
}
"""The two ways in which `replace-member` is measured."""
REPLACEMENTS_PER_RUN = 4

_BY_SEVERITY = ("delay", "loss", "disk-slow")
"""Fault types that users ask for, but that cause a failover only if they are severe enough."""

WARM_UP_S, RECOVERY_S = 2.0, 1.0
"""Seconds before the first round, and of each recovery phase after the last one."""

REST_S, JITTER_S = 1.5, 1.0
"""Minimum seconds from a settled cluster to the next fault, so that clients can reconnect, and the random extra."""


CLIENTS_PER_SERVER = 3
OPERATIONS_PER_S = 100.0
"""The rate of all clients together. Half of the operations are writes."""
WRITE_DEADLINE_S = 0.3
"""Seconds until a client tries the next server. A write that went to a lost leader gets no answer."""


@cache
def faults() -> Mapping[str, FaultSpec]:
    """Returns every fault whose failover time can be measured, by its name in `--faults`."""
    fault_types = [
        name
        for name, fault_type in FAULT_TYPES.items()
        if not (fault_type.shaped or fault_type.permanent_damage or fault_type.params.keys() - {PROCESS})
        and not selects_clients(fault_type.usual_targets)
    ]
    by_name = {fault_type: FaultSpec(id="f", type=fault_type, at_s=0.0, targets="leader") for fault_type in fault_types}
    by_name |= {shape: FaultSpec(id="f", type="partition", at_s=0.0, targets="leader", shape=shape) for shape in SHAPES}
    for name, fault_type in FAULT_TYPES.items():
        if (
            fault_type.effect == "drops"
            and name != "partition"
            and all(param.optional for param in fault_type.params.values())
        ):
            by_name[name] = FaultSpec(id="f", type=name, at_s=0.0, targets="leader", shape="isolate")
    for name in REPLACEMENTS:
        by_name[name] = FaultSpec(id="f", type=ReplaceMember.name, at_s=0.0, targets=name.removeprefix("replace-"))
    return {name: fault for name, fault in by_name.items() if len(FAULT_TYPES[fault.type].parts(fault, 3)) == 1}


def fault_names(words: Iterable[str]) -> tuple[str, ...]:
    """Returns the fault names in `--faults` without duplicates, and expands `replace-member` to its two forms.

    >>> fault_names(["kill", " replace-member", "kill"])
    ('kill', 'replace-follower', 'replace-leader')
    """
    names = (REPLACEMENTS if word == ReplaceMember.name else [word] for word in map(str.strip, words))
    return tuple(dict.fromkeys(chain.from_iterable(names)))


def check_names(names: Sequence[str]) -> None:
    """Raises UsageError if a fault does not exist or has no single failover time."""
    for name in names:
        if name in _BY_SEVERITY:
            raise UsageError(
                f"{name} has no single failover time, because its effect depends on how severe it is",
                where="--faults",
                remedy=f"To test it, use `onethrone run --faults {name}`.",
            )
        if name not in faults():
            raise UsageError(f"unknown fault {name!r}{did_you_mean(name, faults())}", where="--faults")


def check_faults(plan: Plan, names: Sequence[str]) -> None:
    """Raises UsageError if a fault does not exist, does not apply to the system, or exceeds the plan's limits."""
    check_names(names)
    timing = timing_of(registry.plugins_of(plan.system))
    contenders = timing.contenders(system_of(plan).profile()) if timing else []
    for name in names:
        for host in contenders or host_names(plan):
            if reason := system_of(plan).server(host).unsupported_faults.get(faults()[name].type):
                raise UsageError(f"{name}: {reason}", where="--faults")
        fault = msgspec.structs.replace(faults()[name], params=_replacement_params(plan))
        if reason := why_no_change(plan, system_of(plan), fault):
            raise UsageError(f"{name}: {reason}", where="--faults")
        schedule = _schedule([name], 0, len(host_names(plan)), for_s=1.0)
        for mistake in missing_roles(plan, system_of(plan), schedule):
            raise UsageError(mistake.message, where="--faults")
        for reason in over_limits(plan, schedule).values():
            remedy = "Remove this fault, or change the limits (--max-down, --never)."
            raise UsageError(f"{name}: {reason}", where="--faults", remedy=remedy)


def run_of(plan: Plan, rounds: Mapping[str, int], number: int) -> tuple[Plan, Schedule]:
    """Returns the plan and the schedule of a system's next run, with at most `rounds[name]` rounds of each fault.

    `number` is the number of the run, and is used as its seed. Member replacements run only after all other faults.
    """
    system, servers = system_of(plan), len(host_names(plan))
    if timing := timing_of(registry.plugins_of(plan.system)):
        return plan.replace(seed=number), timing.schedule(plan, _next_rounds(rounds), number)
    if rounds.keys() <= REPLACEMENTS.keys():
        names = _next_rounds(rounds)[:REPLACEMENTS_PER_RUN]
        return plan.replace(seed=number, workload=workload(servers)), _replacement_schedule(plan, names, number)
    rounds = {name: count for name, count in rounds.items() if name not in REPLACEMENTS}
    deadline_s = run_op_value(plan, system, ensemble_of(plan))["bounds"]["convergence_s"]
    nemesis = msgspec.structs.replace(plan.nemesis, settle_s=deadline_s + 1)
    schedule = _schedule(_next_rounds(rounds), number, servers, for_s=2 * system.profile().timing.detect_s + 1)
    return plan.replace(seed=number, workload=workload(servers), nemesis=nemesis), schedule


def workload(servers: int) -> WorkloadPlan:
    """Returns a workload whose clients write often enough to reveal a short outage."""
    return WorkloadPlan(
        workers=min(MAX_WORKERS, CLIENTS_PER_SERVER * servers),
        rate_per_s=OPERATIONS_PER_S,
        deadline_s=WRITE_DEADLINE_S,
    )


def _next_rounds(rounds: Mapping[str, int]) -> list[str]:
    """Returns the fault name for each round of the next run, taken round-robin from the missing `rounds`."""
    turns = range(ROUNDS_PER_RUN)
    return [fault for turn in turns for fault, count in rounds.items() if turn < count][:ROUNDS_PER_RUN]


def _replacement_params(plan: Plan) -> dict[str, str]:
    """Returns a member replacement's parameters: on the user's own hosts, it must reuse the same host."""
    return {} if host_spec(plan.hosts).provisioned else {"onto": SAME}


def _replacement_schedule(plan: Plan, names: Sequence[str], number: int) -> Schedule:
    """Returns a shuffled schedule of these member replacements, each waiting for the cluster to converge."""
    params = _replacement_params(plan)
    return _in_sequence(
        (
            msgspec.structs.replace(hit, params=params, after=CONVERGED, until=CONVERGED)
            for hit in shuffled(names, number, REST_S, JITTER_S)
        ),
        seed=number,
        servers=len(host_names(plan)),
        until=CONVERGED,
    )


def _schedule(names: Sequence[str], number: int, servers: int, for_s: float) -> Schedule:
    """Returns a schedule of these faults, shuffled with the seed `number`, each lasting `for_s` seconds."""
    return _in_sequence(shuffled(names, number, for_s, JITTER_S), seed=number, servers=servers)


_in_sequence = partial(
    Schedule.in_sequence,
    warm_up_s=WARM_UP_S,
    lead_in_s=REST_S,
    rest_s=REST_S,
    majority_recovery_s=RECOVERY_S,
    full_recovery_s=RECOVERY_S,
)


def shuffled(names: Sequence[str], seed: int, for_s: float, jitter_s: float) -> list[FaultSpec]:
    """Returns the named faults in random order, each lasting `for_s` and delayed by up to `jitter_s` seconds."""
    rng, order = random.Random(seed), list(names)
    rng.shuffle(order)
    return [
        msgspec.structs.replace(faults()[name], id=f"f{index}", at_s=rng.uniform(0, jitter_s), for_s=for_s)
        for index, name in enumerate(order, 1)
    ]
