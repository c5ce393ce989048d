"""Six fixed faults for a cluster that is about to go live: which promises held, and how long it had no leader.

The faults come one after the other, each on an ensemble that has settled: every server follows one leader.  The leader
is cut off for longer than the system's bounds, which tests both of them.  The end shows that the ensemble converges
with all servers.  It is an ordinary run, judged by the same checkers.

The answer is "yes" only if every fault was verified and no promise that the system makes was broken or left in doubt.
A promise that no fault put to the test is "not tested", and the first line names it.

Candidates for a lease get seven steps of their own (`harness.experiments.lease_preflight`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from onethrone.checker import catalog
from onethrone.checker.plural import plural
from onethrone.checker.results import Result, Valid
from onethrone.checker.schema import LeaseTerms
from onethrone.checker.summary import LongestTimes
from onethrone.checker.verdict import Verdict
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.common.columns import aligned
from onethrone.harness.common.progress import Progress
from onethrone.harness.experiments import lease_preflight
from onethrone.harness.experiments.failover import report
from onethrone.harness.experiments.failover.rounds import Outcome, Round, read_rounds
from onethrone.harness.experiments.failover.schedules import workload
from onethrone.harness.experiments.lease_preflight import STEPS, StepCost
from onethrone.harness.plan import generator
from onethrone.harness.plan.schema import Plan, host_names
from onethrone.harness.report.violations import statement_of
from onethrone.harness.runs.dry_run import RUN, locate_system
from onethrone.harness.runs.run import RunOutcome, execute
from onethrone.harness.runs.run_schedule import limits_of, run_op_value
from onethrone.harness.systems.interface import System
from onethrone.nemesis.faults import Fault
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.lease_storm import Roles
from onethrone.nemesis.limits import within
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import STORE

FILE = "preflight.json"
COLD_START, LEADER_CUT = "cold_start", "leader"

WARM_UP_S, REST_S = 3.0, 2.0
"""Seconds before the first fault, and at least between two."""
COLD_S = 1.0
"""How long all servers are down."""

FAULTS = {
    "kill": ("kill the leader", Fault("kill", "kill", 0, targets="leader")),
    "pause": ("pause the leader", Fault("pause", "pause", 0, targets="leader")),
    LEADER_CUT: ("cut off the leader", Fault(LEADER_CUT, "partition", 0, targets="leader", shape="isolate")),
    "follower": ("cut off a follower", Fault("follower", "partition", 0, targets="follower", shape="isolate")),
    "one_way": ("cut one link one way", Fault("one_way", "partition", 0, targets="leader", shape="one-way")),
    COLD_START: (
        "start all servers cold",
        Fault(COLD_START, "cold-start", 0, targets="all", params={"start": "together", "how": "kill"}),
    ),
}
"""By the fault's id: its description, and the fault without its times."""

Held = Literal["yes", "no", "unknown", "not tested", "not promised"]


class PromiseOutcome(msgspec.Struct, frozen=True):
    """The result of one promise."""

    promise: str
    held: Held
    why: str


class FaultCost(msgspec.Struct, frozen=True):
    """What one fault cost.  A time that was not measured is None."""

    fault: str
    outcome: Outcome | Literal["left out", "not measured"]
    without_leader_ms: float | None = None
    without_writes_ms: float | None = None
    why: str = ""
    overlap_ms: float | None = None
    """With a lease: the longest overlap of two candidates that began in this step."""


class Preflight(msgspec.Struct, frozen=True, kw_only=True):
    """The answer, as `preflight.json` holds it."""

    valid: Valid
    summary: str
    system: str
    hosts: int
    promises: list[PromiseOutcome]
    faults: list[FaultCost]
    run: str
    """The folder of the run."""
    longest: LongestTimes = LongestTimes()
    candidates: int = 0
    """How many of the hosts compete for a lease."""


class PreparedRun(NamedTuple):
    """The plan and the schedule of a preflight."""

    plan: Plan
    system: str
    """What people call it."""
    schedule: Schedule
    left_out: Mapping[str, str]
    """Faults that make no sense here, or that the plan does not allow, and why."""
    standing_leader: bool = True
    """Without one, the faults still test the promises, but what they cost is not measured."""
    candidates: int = 0


def prepare(plan: Plan, *, cold_start: bool) -> PreparedRun:
    """The plan with clients that write often, and the schedule.  Raises UsageError.

    Servers that run already are looked for on their hosts: the schedule depends on their time-outs.
    """
    system, ensemble = locate_system(plan, f"{plan.hosts.directory}/{RUN}")
    profile, names, kinds = system.profile(), host_names(plan), plan.nemesis.kinds
    if profile.lease is not None:
        return _prepare_for_lease(plan, system, profile.lease)
    run = run_op_value(plan, system, ensemble)
    left_out = {} if cold_start else {COLD_START: "not asked for: --cold-start"}
    for name, (_, fault) in FAULTS.items():
        reasons = [reason for host in names if (reason := system.server(host).unsupported_faults.get(fault.kind))]
        if reasons or (kinds and fault.kind not in kinds):
            left_out[name] = reasons[0] if reasons else "not among the plan's kinds"
    faults = [fault for name, (_, fault) in FAULTS.items() if name not in left_out]
    schedule = _schedule(faults, len(names), 2 * profile.timing.detect_s + 1, generator.recovery_phase_s(run))
    schedule, refused = within(schedule, limits_of(plan), names)
    if not schedule.faults:
        reasons = [f"{FAULTS[name][0]}: {reason}" for name, reason in (left_out | refused).items()]
        raise UsageError("\n".join(["none of the faults is possible here", *reasons]))
    settle_s = run["bounds"]["convergence_s"] + plan.time.start_s  # servers that were killed have to start first
    nemesis = msgspec.structs.replace(plan.nemesis, kinds=(), triggers=0.0, settle_s=settle_s)
    if not profile.features.standing_leader:  # its servers would never settle
        nemesis = msgspec.structs.replace(nemesis, settle_s=None)
    prepared = plan.replace(nemesis=nemesis, workload=workload(len(names)))
    return PreparedRun(
        prepared, profile.title or profile.name, schedule, left_out | refused, profile.features.standing_leader
    )


def _prepare_for_lease(plan: Plan, system: System, lease: LeaseTerms) -> PreparedRun:
    profile, names, limits = system.profile(), host_names(plan), limits_of(plan)
    candidates = tuple(profile.candidates)
    stores = [name for name in names if name not in candidates]
    roles = Roles(len(stores), len(candidates), (), ())
    _, refused = within(lease_preflight.schedule_of(STEPS, roles, lease.duration_s, limits), limits, names, candidates)
    left_out: dict[str, str] = {}
    for name, fault in ((name, fault) for name, (_, faults) in STEPS.items() for fault in faults):
        hosts = stores if fault.targets == STORE else candidates
        reasons = [
            "" if hosts else "there is no store",
            *(system.server(host).unsupported_faults.get(fault.kind, "") for host in hosts),
            "not among the plan's kinds" if plan.nemesis.kinds and fault.kind not in plan.nemesis.kinds else "",
            refused.get(fault.id, ""),
        ]
        if any(reasons):
            left_out[name] = next(filter(None, reasons))
    if len(left_out) == len(STEPS):
        reasons = [f"{STEPS[name][0]}: {reason}" for name, reason in left_out.items()]
        raise UsageError("\n".join(["none of the faults is possible here", *reasons]))
    steps = [name for name in STEPS if name not in left_out]
    schedule = lease_preflight.schedule_of(steps, roles, lease.duration_s, limits)
    prepared = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, kinds=(), triggers=0.0))
    return PreparedRun(prepared, profile.title or profile.name, schedule, left_out, candidates=len(candidates))


def _schedule(faults: Iterable[Fault], servers: int, for_s: float, past_bounds_s: float) -> Schedule:
    """Each fault lasts `for_s`; the leader's cut and the last phase last `past_bounds_s`."""
    lengths_s = {COLD_START: COLD_S, LEADER_CUT: max(for_s, past_bounds_s)}
    return Schedule.in_sequence(
        (msgspec.structs.replace(fault, for_s=round(lengths_s.get(fault.id, for_s), 3)) for fault in faults),
        servers=servers,
        warm_up_s=WARM_UP_S,
        lead_in_s=REST_S,
        rest_s=REST_S,
        majority_recovery_s=for_s,  # no server stays broken then, so full recovery shows everything
        full_recovery_s=past_bounds_s,
    )


def run_preflight(prepared: PreparedRun, folder: Path, progress: Progress) -> tuple[Preflight, RunOutcome]:
    """Run the preflight, and save everything in this folder."""
    file = folder / "schedule.json"
    prepared.schedule.save(file)
    nemesis = msgspec.structs.replace(prepared.plan.nemesis, schedule=str(file))
    outcome = execute(prepared.plan.replace(nemesis=nemesis), folder / "runs", progress)
    run, verdict = outcome.folder.path, outcome.verdict
    if prepared.candidates:
        preflight = answer_for_lease(prepared, verdict, lease_preflight.read_costs(run, verdict), str(run))
    else:
        rounds = [round_ for of_fault in read_rounds(run).by_fault.values() for round_ in of_fault]
        preflight = answer(prepared, verdict, rounds, str(run))
    files.write_atomically(folder / FILE, msgspec.json.format(msgspec.json.encode(preflight), indent=1) + b"\n")
    return preflight, outcome


def answer(prepared: PreparedRun, verdict: Verdict, rounds: Iterable[Round], run: str = "") -> Preflight:
    """The result of the preflight, from its run."""
    by_fault = {round_.fault: round_ for round_ in rounds}
    costs = [_cost(name, by_fault.get(name), prepared.left_out.get(name, "")) for name in FAULTS]
    if not prepared.standing_leader:
        costs = [_unmeasured(cost) for cost in costs]
    return _answer(prepared, verdict, costs, run)


def answer_for_lease(
    prepared: PreparedRun, verdict: Verdict, steps: Mapping[str, StepCost], run: str = ""
) -> Preflight:
    """Like `answer`.  The checker alone says whether somebody took over in time."""
    costs = [_step_cost(name, steps.get(name), prepared.left_out.get(name, "")) for name in STEPS]
    return _answer(prepared, verdict, costs, run)


def _step_cost(name: str, step: StepCost | None, left_out: str) -> FaultCost:
    if left_out or step is None:
        return _cost(name, None, left_out)
    if not step.verified:
        return FaultCost(name, "not verified")
    return FaultCost(name, "led", step.without_leader_ms, why=step.remark, overlap_ms=step.overlap_ms)


def _describe(fault: str, candidates: int) -> str:
    return STEPS[fault][0] if candidates else FAULTS[fault][0]


def _answer(prepared: PreparedRun, verdict: Verdict, costs: list[FaultCost], run: str) -> Preflight:
    doubtful = [cost for cost in costs if cost.outcome not in ("led", "left out", "not measured")]
    valid: Valid = "unknown" if verdict.valid is True and doubtful else verdict.valid
    promises = [_held(result, verdict.words) for result in verdict.results if not catalog.is_measured(result.name)]
    untested = [promise.promise for promise in promises if promise.held == "not tested"]
    if valid is True and untested:
        summary = f"Every promise that was tested held; not tested: {join_names(untested)}"
    elif valid is True:
        summary = "Yes: every promise held"
    elif valid is False:
        summary = f"No: {join_names(verdict.broken)} did not hold"
    else:
        remarks = [f"{_describe(cost.fault, prepared.candidates)}: {_remark(cost)}" for cost in doubtful]
        summary = f"Unknown: {[*verdict.reasons, *remarks][0]}"
    if valid is True and verdict.limits:
        summary += f", apart from {plural(len(verdict.limits), 'overlap')} that no lease can prevent"
    return Preflight(
        valid=valid,
        summary=summary,
        system=prepared.system,
        hosts=prepared.schedule.servers,
        promises=promises,
        faults=costs,
        run=run,
        longest=verdict.longest,
        candidates=prepared.candidates,
    )


def _held(result: Result, words: Vocabulary) -> PromiseOutcome:
    statement = statement_of(result.name, words)
    if not result.judged:
        return PromiseOutcome(result.name, "not promised", statement)
    if result.status == "not tested":
        return PromiseOutcome(result.name, "not tested", "; ".join(result.reasons))
    held: dict[Valid, Held] = {True: "yes", False: "no", "unknown": "unknown"}
    first = result.violations[0].message if result.violations else "; ".join(result.reasons)
    return PromiseOutcome(result.name, held[result.valid], statement if result.valid is True else first)


def _cost(name: str, round_: Round | None, left_out: str) -> FaultCost:
    if left_out:
        return FaultCost(name, "left out", why=left_out)
    if round_ is None:
        return FaultCost(name, "unknown", why="the run ended before it")
    if name == COLD_START and round_.without_leader_ms is not None and round_.outcome == "no leader":
        # A leader came.  The bound is for servers that run, and these had to start first.
        return FaultCost(name, "led", round_.without_leader_ms, round_.without_writes_ms)
    return FaultCost(name, round_.outcome, round_.without_leader_ms, round_.without_writes_ms)


def _unmeasured(cost: FaultCost) -> FaultCost:
    """The cost of a fault to a system without a standing leader.  A fault that may not have happened stays in doubt."""
    if cost.why or cost.outcome == "not verified":
        return cost
    return FaultCost(cost.fault, "not measured", why="not measured: the system has no standing leader")


# ---- the table -------------------------------------------------------------------------------------------------------


def table(preflight: Preflight) -> str:
    """The answer for the terminal."""
    promises = [(promise.promise, promise.held, promise.why) for promise in preflight.promises]
    faults = [
        (
            _describe(cost.fault, preflight.candidates),
            report.duration(cost.without_leader_ms),
            report.duration(cost.overlap_ms or None if preflight.candidates else cost.without_writes_ms),
            _remark(cost),
        )
        for cost in preflight.faults
    ]
    hosts = f"{preflight.candidates} candidates" if preflight.candidates else f"{preflight.hosts} servers"
    columns = ("nobody acts", "two act at once") if preflight.candidates else ("without a leader", "without writes")
    headline = f"{preflight.summary}.  {preflight.system}, {hosts}.  {preflight.longest.sentence}"
    return "\n".join(
        [
            headline.rstrip(),
            "",
            *aligned([("promise", "held", ""), *promises]),
            "",
            *aligned([("fault", *columns, ""), *faults]),
        ]
    )


def _remark(cost: FaultCost) -> str:
    """A remark on a fault; empty if nothing is special."""
    remarks = {
        "led": "",
        "no leader": "no leader in time",
        "not verified": "no host confirmed the fault",
        "starved": "a host was short of CPU time",
        "unknown": "the next fault came too early, or reports are missing",
    }
    return cost.why or remarks.get(cost.outcome, cost.outcome)
