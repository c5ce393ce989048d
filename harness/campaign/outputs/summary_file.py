"""`summary.json`: a campaign's results for programs.

`by_system` and `failures` have what the page shows.  The other counts are totals of the whole campaign.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.harness.campaign.analysis.by_system import SystemResult, impact
from onethrone.harness.campaign.analysis.failure_details import FailureDetails, SmallestCase
from onethrone.harness.campaign.analysis.outcome_sum import PROBLEMS_MAX, OutcomeSum, RunProblem
from onethrone.harness.campaign.analysis.previous import Changes
from onethrone.harness.campaign.analysis.results import CampaignResults
from onethrone.harness.campaign.analysis.totals import FailureGroup, RepeatedRun, RunCounts, Totals
from onethrone.harness.campaign.analysis.verdict import CampaignVerdict
from onethrone.harness.campaign.jobs.coverage import Histogram
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.report.formatting import visible
from onethrone.harness.results import version


def summary(results: CampaignResults) -> dict[str, Any]:
    """The object in `summary.json`."""
    campaign, plan, verdict = results.folder, results.plan, results.verdict
    totals, aggregate = results.totals, results.outcomes
    return {
        "valid": verdict.valid,
        "summary": verdict.sentence,
        "inconclusive": list(verdict.inconclusive),
        "by_system": [system_fields(results, each) | _measured(aggregate, each) for each in verdict.systems],
        "failures": [failure_fields(each) | _advice(each) for each in results.failures],
        "changes": results.changes and _changes(results.changes),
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
        **_covered(aggregate),
        "slowest": [
            {"ms": slow.ms, "after": slow.after, "at_s": slow.at_s, "run": slow.run, "target": total.target}
            for total in aggregate.by_system
            for slow in total.coverage.slowest
        ],
    }


def _changes(changes: Changes) -> dict[str, Any]:
    """Each failure is given by the code of its first violation."""
    lists = {"new": changes.new, "still_there": changes.still_there, "gone": changes.gone, "not_run": changes.not_run}
    codes = {name: [failure.first.signature.code for failure in failures] for name, failures in lists.items()}
    return {"since": str(changes.earlier.folder), "summary": str(changes), **codes}


def system_fields(results: CampaignResults, system: SystemResult) -> dict[str, Any]:
    """A system's result, as `summary.json` and the webhook have it."""
    return {
        "system": system.name,
        "target": system.target,
        "speedup": system.speedup,
        "verdict": system.word,
        "outcome": system.outcome,
        **_counts(system.counts),
        "epochs": results.elections(system),
        "passed_without_failover": system.counts.without_failover,
        "checked": system.counts.checked,
        "longest": msgspec.to_builtins(system.counts.longest),
        "untestable": msgspec.to_builtins(system.untestable),
        **({"failover_cost": msgspec.to_builtins(cost)} if (cost := system.counts.failover_cost) else {}),
        **({"limits": msgspec.structs.asdict(system.counts.limited)} if system.counts.limited.runs else {}),
        **({"fast_misses": msgspec.structs.asdict(system.counts.misses)} if system.counts.misses.runs else {}),
        **({"suspected": msgspec.structs.asdict(system.counts.suspected)} if system.counts.suspected.runs else {}),
        **({"known_limits": system.counts.known_limits} if system.counts.known_limits else {}),
        **({"dns_outages": system.counts.dns_outages} if system.counts.dns_outages else {}),
        **(
            {"fault_impact": msgspec.structs.asdict(system.counts.fault_impact)}
            if system.counts.fault_impact.runs
            else {}
        ),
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
        "impact": impact(failure.worst),
        "severity": failure.severity,
        "guarantee": first.signature.guarantee,
        "code": first.signature.code,
        "message": first.message,
        "bug": failure.bug,
        "expected": failure.expected,
        "runs": failure.runs,
        "rates": [rate._asdict() for rate in failure.rates],
        "impact_rates": [each._asdict() | {"rates": [r._asdict() for r in each.rates]} for each in failure.impact],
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
    covered = aggregate.of(system.target).coverage
    return {
        "faults": covered.verified(),
        "faults_by_type": covered.faults,
        "scenarios": msgspec.to_builtins(covered.scenarios),
        "snapshots": covered.snapshots,
        "without_leader": _distribution(covered.without_leader()),
        "elections": {after: _distribution(times) for after, times in covered.elections.items()},
    }


def _distribution(times: Histogram | None) -> dict[str, Any] | None:
    if times is None or not times.count:
        return None
    lengths = {"median_ms": times.quantile(0.5), "p95_ms": times.quantile(0.95), "max_ms": times.max_ms}
    return {"count": times.count, **{name: round(ms, 1) for name, ms in lengths.items()}}


def _runs(plan: CampaignPlan, totals: Totals, aggregate: OutcomeSum) -> dict[str, Any]:
    return {
        "runs": _counts(totals.overall),
        "canary": {"bug": plan.canary.bug, "runs": totals.canary.runs, "found": totals.canary.detected},
        "targets": [
            {
                "target": target,
                "fault_set": fault_set,
                "bug": totals.planted.get(target, ""),
                **_counts(counts),
            }
            for (target, fault_set), counts in sorted(totals.by_target.items())
        ],
        "rows_left_out": aggregate.rows_left_out,
        "inconclusive_runs": [_problem(problem) for problem in aggregate.inconclusive_runs],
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


def _covered(aggregate: OutcomeSum) -> dict[str, Any]:
    """The coverage of the whole campaign."""
    covered = aggregate.coverage()
    return {
        "faults": covered.verified(),
        "epochs": covered.epochs,
        "faults_by_type": covered.faults,
    }


def _group(group: FailureGroup, plan: CampaignPlan, verdict: CampaignVerdict) -> dict[str, Any]:
    failure = group.failure
    return {
        "id": group.id,
        "guarantee": failure.signature.guarantee,
        "code": visible(failure.signature.code),
        "severity": catalog.severity_of(failure.signature.code),
        "message": visible(failure.message),
        "bug": failure.signature.bug,
        "system": failure.signature.system,
        "target": group.target,
        "expected": group.target in verdict.expected,
        "servers": group.servers,
        "fault_set": group.fault_set,
        "fault_types": list(plan.fault_sets.get(group.fault_set, ())),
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
    names = {"words": "message", "explanation": "narrative"}
    defaults = {"message": "", "narrative": "", "folder": "", "test": ""}
    return defaults | {names.get(key, key): value for key, value in result.items()}


def _counts(counts: RunCounts) -> dict[str, Any]:
    names = (
        "runs",
        "passed",
        "failed",
        "inconclusive",
        "aborted",
        "harness",
        *(["unconfirmed"] if counts.unconfirmed else []),
    )
    return {name: getattr(counts, name) for name in names} | {"seconds": round(counts.seconds, 1)}


def _problem(problem: RunProblem) -> dict[str, Any]:
    fields: dict[str, Any] = msgspec.to_builtins(problem)
    return fields | {"at": time_of_day(problem.at), "why": visible(problem.why.strip())}


def date(at: float) -> str:
    """A Unix time to the minute; empty for 0."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M UTC") if at else ""


def time_of_day(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%H:%M:%S")
