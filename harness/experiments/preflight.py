"""Six fixed faults for a cluster that is about to go live: which promises held, and how long it had no leader.

The faults come one after the other, each on an ensemble that has settled: every server follows one leader.  The leader
is cut off for longer than the system's bounds, which tests both of them.  The end shows that the ensemble converges
with all servers.  It is an ordinary run, judged by the same checkers.

The answer is "yes" only if every fault was verified and no promise that the system makes was broken or left in doubt.
A promise that no fault put to the test is "not tested", and the first line names it.

Candidates for a lease get seven other steps.  A step lasts from its first fault to the first fault of the next.  The
steps that most often leave a candidate acting for ever come last, since such a candidate no longer competes.  The kill
follows the waiter's step as its second handover (`nemesis.lease_storm`, rule 4).
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from onethrone.checker.election_kinds import AMONG_SERVERS, THROUGH_LEASE, ElectionKind
from onethrone.checker.history import read
from onethrone.checker.plural import plural
from onethrone.checker.results import Result, Valid, Violation
from onethrone.checker.summary import LongestTimes
from onethrone.checker.verdict import Verdict
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.common.columns import aligned
from onethrone.harness.common.progress import Progress
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.experiments.failover.metrics import duration
from onethrone.harness.experiments.failover.rounds import Outcome, Round, read_rounds, to_ms
from onethrone.harness.experiments.failover.schedules import workload
from onethrone.harness.plan import generator
from onethrone.harness.plan.schema import Plan, host_names
from onethrone.harness.report.violations import statement_of
from onethrone.harness.runs.dry_run import RUN, locate_system
from onethrone.harness.runs.run import RunOutcome, execute
from onethrone.harness.runs.run_schedule import limits_of, run_op_value
from onethrone.harness.systems.interface import Profile, System
from onethrone.nemesis import lease_storm
from onethrone.nemesis.faults import CONVERGED, KINDS, Fault
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.lease_storm import BRIEF, CALM, LONG, OUTLASTING, WAITER_CALM, Roles
from onethrone.nemesis.limits import within
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import ACTING, STORE, WAITING, ClusterView, hosts_of

FILE = "preflight.json"
COLD_START, LEADER_CUT = "cold_start", "leader"

WARM_UP_S, REST_S = 3.0, 2.0
"""Seconds before the first fault, and at least between two."""
COLD_S = 1.0
"""How long all servers are down."""
REST_LEASES = 2 * CALM
"""Leases between two faults."""

Steps = Mapping[str, tuple[str, Sequence[Fault]]]
"""By the id of its first fault: each step's description, and its faults without their times."""

SERVER_STEPS: Steps = {
    "kill": ("kill the leader", [Fault("kill", "kill", 0, targets="leader")]),
    "pause": ("pause the leader", [Fault("pause", "pause", 0, targets="leader")]),
    LEADER_CUT: ("cut off the leader", [Fault(LEADER_CUT, "partition", 0, targets="leader", shape="isolate")]),
    "follower": ("cut off a follower", [Fault("follower", "partition", 0, targets="follower", shape="isolate")]),
    "one_way": ("cut one link one way", [Fault("one_way", "partition", 0, targets="leader", shape="one-way")]),
    COLD_START: (
        "start all servers cold",
        [Fault(COLD_START, "cold-start", 0, targets="all", params={"start": "together", "how": "kill"})],
    ),
}


def _fault(
    name: str, kind: str, targets: str, leases: float, *, held: bool = False, rest: float = REST_LEASES
) -> Fault:
    return Fault(name, kind, rest - REST_LEASES, leases, targets, after=CONVERGED, until=CONVERGED if held else "")


LEASE_STEPS: Steps = {
    "stop": ("stop the leader", [_fault("stop", "stop", ACTING, BRIEF, held=True)]),
    "waiter": (
        "cut off the waiters, then stop the leader",
        [
            _fault("waiter", "partition", WAITING, OUTLASTING),
            _fault("handover", "stop", ACTING, BRIEF, held=True, rest=WAITER_CALM),
        ],
    ),
    "kill": ("kill the leader", [_fault("kill", "kill", ACTING, BRIEF, held=True)]),
    "store": ("kill the store", [_fault("store", "kill", STORE, OUTLASTING)]),
    "pause": ("pause the leader", [_fault("pause", "pause", ACTING, OUTLASTING, held=True)]),
    "refuse": ("refuse the leader's connections briefly", [_fault("refuse", "refuse", ACTING, BRIEF)]),
    "cut": ("cut off the leader", [_fault("cut", "partition", ACTING, LONG, held=True)]),
}
"""The lengths of these faults count in leases."""

STEPS = {AMONG_SERVERS: SERVER_STEPS, THROUGH_LEASE: LEASE_STEPS}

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
    """Steps that make no sense here, or that the plan does not allow, and why."""
    election: ElectionKind
    standing_leader: bool = True
    """Without one, the faults still test the promises, but what they cost is not measured."""
    candidates: int = 0


def prepare(plan: Plan, *, cold_start: bool) -> PreparedRun:
    """The plan with clients that write often, and the schedule.  Raises UsageError.

    Servers that run already are looked for on their hosts: the schedule depends on their time-outs.
    """
    system, ensemble = locate_system(plan, f"{plan.hosts.directory}/{RUN}")
    profile, names, limits = system.profile(), host_names(plan), limits_of(plan)
    steps, candidates = STEPS[profile.election], tuple(profile.candidates)
    left_out = {COLD_START: "not asked for: --cold-start"} if COLD_START in steps and not cold_start else {}
    left_out |= {name: why for name in steps for fault in steps[name][1] if (why := _why_not(fault, plan, system))}
    plan = plan.replace(nemesis=replace(plan.nemesis, kinds=(), triggers=0.0))
    if profile.election == THROUGH_LEASE:
        _, refused = within(_lease_schedule(left_out, plan, profile), limits, names, candidates)
        left_out |= {name: refused[fault.id] for name in steps for fault in steps[name][1] if fault.id in refused}
        schedule, standing_leader = _lease_schedule(left_out, plan, profile), True
    else:
        run, standing_leader = run_op_value(plan, system, ensemble), profile.features.standing_leader
        schedule = _schedule(left_out, len(names), 2 * profile.timing.detect_s + 1, generator.recovery_phase_s(run))
        schedule, refused = within(schedule, limits, names)
        left_out |= refused
        settle_s = run["bounds"]["convergence_s"] + plan.time.start_s  # servers that were killed have to start first
        nemesis = replace(plan.nemesis, settle_s=settle_s if standing_leader else None)  # else they never settle
        plan = plan.replace(nemesis=nemesis, workload=workload(len(names)))
    if not schedule.faults:
        reasons = [f"{steps[name][0]}: {reason}" for name, reason in left_out.items()]
        raise UsageError("\n".join(["none of the faults is possible here", *reasons]))
    title = profile.title or profile.name
    return PreparedRun(plan, title, schedule, left_out, profile.election, standing_leader, len(candidates))


def _why_not(fault: Fault, plan: Plan, system: System) -> str:
    """Why the system or the plan rules out this fault; empty if neither does."""
    view = ClusterView(tuple(host_names(plan)), candidates=tuple(system.profile().candidates))
    hosts, kinds = hosts_of(fault.targets, view), plan.nemesis.kinds
    reasons = [
        "" if hosts else "there is no store",
        *(system.server(host).unsupported_faults.get(fault.kind, "") for host in hosts),
        "not among the plan's kinds" if kinds and fault.kind not in kinds else "",
    ]
    return next(filter(None, reasons), "")


def _faults(steps: Steps, left_out: Container[str]) -> list[Fault]:
    return [fault for name, (_, faults) in steps.items() if name not in left_out for fault in faults]


def _lease_schedule(left_out: Container[str], plan: Plan, profile: Profile) -> Schedule:
    servers, candidates, limits = len(host_names(plan)), len(profile.candidates), limits_of(plan)
    waiters = lease_storm.waiters(Roles(servers - candidates, candidates, (), ()), limits)

    def aimed(fault: Fault) -> Fault:
        targets = waiters if fault.targets == WAITING else fault.targets
        return replace(fault, targets=targets, shape=lease_storm.cut_shape(limits) if KINDS[fault.kind].shaped else "")

    in_leases = Schedule.in_sequence(
        map(aimed, _faults(LEASE_STEPS, left_out)),
        servers=servers,
        warm_up_s=CALM,
        rest_s=REST_LEASES,
        majority_recovery_s=CALM,
        full_recovery_s=CALM,
        until=CONVERGED,
        lease_time_s=1.0,
    )
    return in_leases.for_lease(profile.lease_time_s)


def _schedule(left_out: Container[str], servers: int, for_s: float, past_bounds_s: float) -> Schedule:
    """Each fault lasts `for_s`; the leader's cut and the last phase last `past_bounds_s`."""
    lengths_s = {COLD_START: COLD_S, LEADER_CUT: max(for_s, past_bounds_s)}
    return Schedule.in_sequence(
        (replace(fault, for_s=round(lengths_s.get(fault.id, for_s), 3)) for fault in _faults(SERVER_STEPS, left_out)),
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
    nemesis = replace(prepared.plan.nemesis, schedule=str(file))
    outcome = execute(prepared.plan.replace(nemesis=nemesis), folder / "runs", progress)
    run, verdict = outcome.folder.path, outcome.verdict
    preflight = answer(prepared, verdict, read_costs(run, verdict), str(run))
    files.write_atomically(folder / FILE, msgspec.json.format(msgspec.json.encode(preflight), indent=1) + b"\n")
    return preflight, outcome


def answer(prepared: PreparedRun, verdict: Verdict, measured: Iterable[FaultCost], run: str = "") -> Preflight:
    """The result of the preflight, from its run and the costs of the steps that began."""
    steps, by_step = STEPS[prepared.election], {cost.fault: cost for cost in measured}
    by_step |= {name: FaultCost(name, "left out", why=why) for name, why in prepared.left_out.items()}
    costs = [by_step.get(name, FaultCost(name, "unknown", why="the run ended before it")) for name in steps]
    if not prepared.standing_leader:
        costs = [_unmeasured(cost) for cost in costs]
    doubtful = [cost for cost in costs if cost.outcome not in ("led", "left out", "not measured")]
    valid: Valid = "unknown" if verdict.valid is True and doubtful else verdict.valid
    promises = [_held(result, verdict.words) for result in verdict.results]
    untested = [promise.promise for promise in promises if promise.held == "not tested"]
    if valid is True and untested:
        summary = f"Every promise that was tested held; not tested: {join_names(untested)}"
    elif valid is True:
        summary = "Yes: every promise held"
    elif valid is False:
        summary = f"No: {join_names(verdict.broken)} did not hold"
    else:
        remarks = [f"{steps[cost.fault][0]}: {_remark(cost)}" for cost in doubtful]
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


# ---- the costs -------------------------------------------------------------------------------------------------------


def read_costs(folder: Path, verdict: Verdict) -> Iterable[FaultCost]:
    """The cost of each step that began.  Raises HistoryError."""
    if verdict.election == THROUGH_LEASE:
        return _lease_costs(Timeline.of(read(folder)), verdict)
    return [cost_of(round_) for of_fault in read_rounds(folder).by_fault.values() for round_ in of_fault]


def cost_of(round_: Round) -> FaultCost:
    """The cost of a fault to servers that elect their leader."""
    # A leader came.  The bound is for servers that run, and these had to start first.
    started = round_.fault == COLD_START and round_.without_leader_ms is not None and round_.outcome == "no leader"
    outcome = "led" if started else round_.outcome
    return FaultCost(round_.fault, outcome, round_.without_leader_ms, round_.without_writes_ms)


def _lease_costs(timeline: Timeline, verdict: Verdict) -> Iterator[FaultCost]:
    """The checker alone says whether somebody took over in time."""
    began = {name: timeline.faults[name].since for name in LEASE_STEPS if name in timeline.faults}
    violations = [violation for result in verdict.results if result.judged for violation in result.violations]
    findings, gaps = [*violations, *verdict.limits], list(timeline.lease_leaderships.gaps(timeline.shutdown))
    for (name, since), until in zip(began.items(), [*list(began.values())[1:], timeline.shutdown], strict=False):
        faults = [timeline.faults.get(fault.id) for fault in LEASE_STEPS[name][1]]
        if not all(fault is not None and fault.outcome == "verified" for fault in faults):
            yield FaultCost(name, "not verified")
            continue
        idle_ns = max([0, *(min(end, until) - max(start, since) for start, end in gaps)])
        during = [finding for finding in findings if since <= finding.time < until]
        overlap_s = max((finding.numbers.get("overlap_s", 0) for finding in during), default=0)
        why = _describe_findings(during, _overlaps_at(findings, since))
        yield FaultCost(name, "led", to_ms(idle_ns), why=why, overlap_ms=1000.0 * overlap_s)


def _overlaps_at(findings: Iterable[Violation], time: int) -> bool:
    return any(one.code == "overlap" and (one.since or 0) < time < (one.until or 0) for one in findings)


def _describe_findings(findings: Sequence[Violation], contested: bool) -> str:
    remarks = [
        f"a limit ({finding.excuse}): use fencing tokens" if finding.excuse else f"breaks {finding.promise}"
        for finding in findings
    ]
    return "; ".join(dict.fromkeys([*remarks, *(["two were acting already"] if contested else [])]))


def _unmeasured(cost: FaultCost) -> FaultCost:
    """The cost of a fault to a system without a standing leader.  A fault that may not have happened stays in doubt."""
    if cost.why or cost.outcome == "not verified":
        return cost
    return FaultCost(cost.fault, "not measured", why="not measured: the system has no standing leader")


# ---- the table -------------------------------------------------------------------------------------------------------


def table(preflight: Preflight) -> str:
    """The answer for the terminal."""
    promises = [(promise.promise, promise.held, promise.why) for promise in preflight.promises]
    if preflight.candidates:
        steps, hosts, columns = LEASE_STEPS, f"{preflight.candidates} candidates", ("nobody acts", "two act at once")
    else:
        steps, hosts, columns = SERVER_STEPS, f"{preflight.hosts} servers", ("without a leader", "without writes")
    faults = [
        (
            steps[cost.fault][0],
            duration(cost.without_leader_ms),
            duration(cost.overlap_ms or cost.without_writes_ms),
            _remark(cost),
        )
        for cost in preflight.faults
    ]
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
