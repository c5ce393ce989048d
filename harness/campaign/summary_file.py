"""`summary.json`: a campaign's results for programs.

`by_system` and `failures` have what the page shows.  The other counts are totals of the whole campaign.  Times are
never mixed: `without_leader` and `elections` are null for a backend on which several systems were measured.
"""

from __future__ import annotations

import math
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.harness.campaign import coverage
from onethrone.harness.campaign.by_system import SystemResult, damage
from onethrone.harness.campaign.coverage import Coverage, Histogram
from onethrone.harness.campaign.failure_details import FailureDetails, SmallestCase
from onethrone.harness.campaign.journal import BACKENDS
from onethrone.harness.campaign.outcome_sum import PROBLEMS_MAX, OutcomeSum, RunProblem
from onethrone.harness.campaign.plan import CampaignPlan, simulator_settings
from onethrone.harness.campaign.results import CampaignResults
from onethrone.harness.campaign.totals import FailureGroup, RepeatedRun, RunCounts, Totals
from onethrone.harness.campaign.verdict import CampaignVerdict
from onethrone.harness.common import files
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.report.formatting import visible
from onethrone.harness.results import version
from onethrone.harness.results.folder import resolve
from onethrone.harness.simulator import coverage_points


def summary(results: CampaignResults) -> dict[str, Any]:
    """The object in `summary.json`."""
    campaign, plan, verdict = results.folder, results.plan, results.verdict
    totals, aggregate = results.totals, results.outcomes
    return {
        "valid": verdict.valid,
        "summary": verdict.sentence,
        "doubts": list(verdict.doubts),
        "by_system": [system_fields(results, each) | _measured(aggregate, each) for each in verdict.systems],
        "failures": [failure_fields(each) | _advice(each) for each in results.failures],
        "not_tested": [gap._asdict() for gap in results.gaps],
        "name": plan.name,
        "campaign": str(campaign),
        "program": version.full(),
        "systems": sorted({total.system for total in aggregate.by_system} - {""}),
        "running": totals.stop_reason is None,
        "stop_reason": totals.stop_reason or "",
        "started": date(totals.started_at),
        "updated": date(totals.last_at),
        "active_s": totals.active_s,
        "length_s": plan.length_s,
        "sessions": totals.sessions,
        "disk_mb": totals.kept_bytes / 1e6,
        "rss_mb": totals.rss_mb,
        "harness_failed": verdict.harness_failed,
        "groups": [_group(group, plan, verdict) for group in verdict.groups],
        "reported_errors": _reported_errors(aggregate),
        **_runs(plan, totals, aggregate),
        **_covered(aggregate, plan.kinds()),
        **_times(aggregate),
        "slowest": [
            {"ms": slow.ms, "after": slow.after, "at_s": slow.at_s, "run": slow.run}
            | {"backend": total.backend, "target": total.target, "rerun": _rerun_command(campaign, plan, slow)}
            for total in aggregate.by_system
            for slow in total.coverage.slowest
        ],
    }


def system_fields(results: CampaignResults, system: SystemResult) -> dict[str, Any]:
    """A system's result, as `summary.json` and the webhook have it."""
    growth = system.growth
    return {
        "system": system.name,
        "target": system.target,
        "backend": system.backend,
        "speedup": system.speedup,
        "verdict": system.word,
        "outcome": system.outcome,
        **_counts(system.counts),
        "epochs": results.elections(system),
        "valid_without_failover": system.counts.without_failover,
        "checked": system.counts.checked,
        "longest": msgspec.to_builtins(system.counts.longest),
        "untestable": msgspec.to_builtins(system.untestable),
        **({"coverage": msgspec.structs.asdict(growth) | {"sentence": growth.sentence}} if growth else {}),
        **({"limits": msgspec.structs.asdict(system.counts.limited)} if system.counts.limited.runs else {}),
        **({"fast_misses": msgspec.structs.asdict(system.counts.misses)} if system.counts.misses.runs else {}),
        **({"suspected": msgspec.structs.asdict(system.counts.suspected)} if system.counts.suspected.runs else {}),
        **({"known_limits": system.counts.known_limits} if system.counts.known_limits else {}),
        **({"name_outages": system.counts.name_outages} if system.counts.name_outages else {}),
        **({"fault_damage": msgspec.structs.asdict(system.counts.damaged)} if system.counts.damaged.runs else {}),
    }


def failure_fields(details: FailureDetails) -> dict[str, Any]:
    """A distinct failure, as `summary.json` and the webhook have it.

    The code and message are its first run's, and `damage` is its worst run's.
    """
    failure, first = details.failure, details.failure.first
    return {
        "system": first.signature.system,
        "name": failure.name,
        "target": failure.targets[0],
        "damage": damage(failure.worst),
        "severity": failure.severity,
        "promise": first.signature.promise,
        "code": first.signature.code,
        "message": first.message,
        "bug": failure.bug,
        "expected": failure.expected,
        "runs": failure.runs,
        "rates": [rate._asdict() for rate in failure.rates],
        "damage_rates": [each._asdict() | {"rates": [r._asdict() for r in each.rates]} for each in failure.damage],
        "cases": [_case(each) for each in details.cases],
        "groups": [group.id for group in failure.groups],
        "folder": first.folder,
    }


def _case(smallest: SmallestCase) -> dict[str, Any]:
    more = {"size": smallest.size, "speedup": smallest.rate.speedup, "test_runs": smallest.test_runs}
    return msgspec.structs.asdict(smallest.case) | more


def _advice(details: FailureDetails) -> dict[str, Any]:
    return {
        "example": details.example._asdict(),
        "why": details.example.why,
        "follow_up": f"{details.replay} {details.shrink}".strip(),
        "smallest": details.example.folder if details.cases else "",
        "finding": details.finding and details.finding._asdict(),
        "next_steps": [step._asdict() for step in details.steps],
    }


def _measured(aggregate: OutcomeSum, system: SystemResult) -> dict[str, Any]:
    covered = aggregate.of(system.backend, system.target).coverage
    return {
        "faults": covered.verified(),
        "faults_by_kind": covered.faults,
        "without_leader": _distribution(covered.without_leader()),
        "elections": {after: _distribution(times) for after, times in covered.elections.items()},
    }


def _times(aggregate: OutcomeSum) -> dict[str, Any]:
    measured = [total for total in aggregate.by_system if total.coverage.elections]
    backends = [total.backend for total in measured]
    only = dict.fromkeys(BACKENDS, Coverage())
    only |= {total.backend: total.coverage for total in measured if backends.count(total.backend) == 1}
    return {
        "without_leader": {backend: _distribution(covered.without_leader()) for backend, covered in only.items()},
        "elections": [
            {"after": after, **{backend: _distribution(only[backend].elections.get(after)) for backend in BACKENDS}}
            for after in sorted({after for covered in only.values() for after in covered.elections})
        ],
    }


def _distribution(times: Histogram | None) -> dict[str, Any] | None:
    if times is None or not times.count:
        return None
    lengths = {"median_ms": times.quantile(0.5), "p95_ms": times.quantile(0.95), "max_ms": times.max_ms}
    return {"count": times.count, **{name: round(ms, 1) for name, ms in lengths.items()}}


def _runs(plan: CampaignPlan, totals: Totals, aggregate: OutcomeSum) -> dict[str, Any]:
    return {
        "runs": {backend: _counts(totals.of(backend=backend)) for backend in BACKENDS},
        "canary": {
            backend: {"bug": plan.canary.bug, "runs": stats.runs, "found": stats.detected}
            for backend, stats in sorted(totals.canary.items())
        },
        "targets": [
            {
                "backend": backend,
                "target": target,
                "fault_set": fault_set,
                "bug": totals.planted.get(target, ""),
                **_counts(counts),
            }
            for (backend, target, fault_set), counts in sorted(totals.by_target.items())
        ],
        "rows_left_out": aggregate.rows_left_out,
        "unknowns": [_problem(problem) for problem in aggregate.unknowns],
        "harness": [_problem(problem) for problem in aggregate.harness],
        "repeated": len(totals.repeats),
        "repeats": [
            {
                "id": name,
                "seed": repeat.job.seed,
                "why": visible(repeat.first.repeat),
                "by": repeat.by,
                "result": repeat.word,
            }
            for name, repeat in latest_repeats(totals).items()
        ],
    }


def latest_repeats(totals: Totals) -> dict[str, RepeatedRun]:
    """The repeated runs that outputs list."""
    return dict(list(totals.repeats.items())[-PROBLEMS_MAX:])


def _reported_errors(aggregate: OutcomeSum) -> list[dict[str, Any]]:
    return [
        {
            "target": error.target,
            "signature": visible(error.first.signature),
            "description": visible(error.description),
            "count": error.count,
            "runs": error.runs,
            "run": error.run,
            "at_s": error.first.time / 1e9,
            "hosts": error.first.hosts,
            "line": visible(error.first.line),
        }
        for error in sorted(aggregate.reported_errors.values(), key=lambda error: -error.runs)
    ]


def _covered(aggregate: OutcomeSum, kinds: list[str]) -> dict[str, Any]:
    """The coverage of the whole campaign."""
    both, by_backend = aggregate.coverage(), {backend: aggregate.coverage(backend) for backend in BACKENDS}
    faults, victims, _ = coverage.reachable(kinds)
    points = aggregate.coverage_points
    return {
        "faults": both.verified(),
        "epochs": both.epochs,
        "states_seen": len(both.states),
        "faults_by_kind": _matrix(faults, {backend: covered.faults for backend, covered in by_backend.items()}),
        "victims": _matrix(victims, {backend: covered.victims for backend, covered in by_backend.items()}),
        "partitions": {
            shape: {
                side: {backend: by_backend[backend].partitions.get(shape, {}).get(side, 0) for backend in BACKENDS}
                for side in sorted(sides)
            }
            for shape, sides in sorted(both.partitions.items())
        },
        "coverage_points": dict(sorted(points.items(), key=lambda item: item[1])),
        "never_reached": coverage.unreached(both, kinds)
        | {"coverage_points": coverage_points.unreached(points) if points else []},
    }


def _matrix(expected: coverage.Table, tables: dict[str, coverage.Table]) -> dict[str, Any]:
    """Kinds of fault by target or state.  A cell is None if it was neither expected nor reached."""
    sources = [expected, *tables.values()]
    columns = dict.fromkeys(column for table in sources for counts in table.values() for column in counts)

    def cell(kind: str, column: str) -> dict[str, int] | None:
        counts = {backend: table.get(kind, {}).get(column, 0) for backend, table in tables.items()}
        both = sum(counts.values())
        return counts | {"both": both, "shade": shade(both)} if both or column in expected.get(kind, {}) else None

    return {kind: {column: cell(kind, column) for column in columns} for table in sources for kind in table}


def shade(count: int) -> int:
    """How dark a cell with this count is, from 0 to 5.  It is in the summary because version 0.1 had it there."""
    return min(5, 1 + int(math.log10(count) * 1.25)) if count else 0


def _group(group: FailureGroup, plan: CampaignPlan, verdict: CampaignVerdict) -> dict[str, Any]:
    failure = group.failure
    return {
        "id": group.id,
        "promise": failure.signature.promise,
        "code": visible(failure.signature.code),
        "severity": catalog.severity_of(failure.signature.code),
        "message": visible(failure.message),
        "bug": failure.signature.bug,
        "system": failure.signature.system,
        "target": group.target,
        "expected": group.target in verdict.expected,
        "servers": group.servers,
        "fault_set": group.fault_set,
        "kinds": list(plan.fault_sets.get(group.fault_set, ())),
        "seed": failure.seed,
        "at_s": failure.at_s,
        "first_seen": date(group.at),
        "also": failure.also,
        "runs": group.runs,
        "first": failure.folder,
        "folders": [folder for folder in group.folders if folder != failure.folder],
        "replay": _follow_up(group.follow_ups.get("replay")),
        "shrink": _follow_up(group.follow_ups.get("shrink")),
    }


def _follow_up(result: dict[str, Any] | None) -> dict[str, Any] | None:
    """The result of a replay or a shrink, from the journal; None if there is none yet."""
    if result is None:
        return None
    names = {"words": "message", "story": "narrative", "why": "explanation"}
    defaults = {"message": "", "narrative": "", "folder": "", "test": ""}
    return defaults | {names.get(key, key): value for key, value in result.items()}


def _counts(counts: RunCounts) -> dict[str, Any]:
    names = (
        "runs",
        "valid",
        "invalid",
        "unknown",
        "aborted",
        "harness",
        *(["unconfirmed"] if counts.unconfirmed else []),
    )
    return {name: getattr(counts, name) for name in names} | {"seconds": round(counts.seconds, 1)}


def _problem(problem: RunProblem) -> dict[str, Any]:
    fields: dict[str, Any] = msgspec.to_builtins(problem)
    return fields | {"at": time_of_day(problem.at), "why": visible(problem.why.strip())}


def _rerun_command(campaign: Path, plan: CampaignPlan, election: coverage.SlowElection) -> str:
    """The command that repeats a simulated run, or "" if none can.  Saves the run's inputs in the campaign's folder."""
    if election.fault_set not in plan.fault_sets or all(target.name != election.target for target in plan.targets):
        return ""
    from onethrone.harness.simulator.parameters import draw_parameters
    from onethrone.harness.simulator.run import schedule_for_seed
    from onethrone.harness.simulator.simulated_run import INPUTS, RunInputs

    folder = campaign / "slowest" / str(election.seed)
    if folder.is_symlink() or folder.parent.is_symlink():  # the folder may come from anybody
        return ""
    if not (folder / INPUTS).exists():
        parameters = draw_parameters(election.seed, plan.fault_sets[election.fault_set])
        simulation = simulator_settings(plan, plan.target(election.target), election.servers)
        schedule, simulation = schedule_for_seed(election.seed, election.servers, simulation, parameters)
        if coverage.checksum(schedule) != election.drawn:
            return ""
        folder.mkdir(parents=True, exist_ok=True)
        files.write_atomically(folder / "schedule.json", schedule.to_json().encode())
        inputs = RunInputs(election.seed, election.servers, "", simulation, parameters)
        files.write_atomically(folder / INPUTS, msgspec.json.encode(inputs) + b"\n")
    return rerun_command(resolve(folder))


def date(at: float) -> str:
    """A Unix time to the minute; empty for 0."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M UTC") if at else ""


def time_of_day(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%H:%M:%S")
