"""The report of a campaign: `report.html`, `summary.json` and `junit.xml` in its folder.

All three are built from `harness.campaign.metrics` and replaced atomically, so you can read them while it runs.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.catalog import CODES
from onethrone.harness.campaign import coverage, junit, metrics
from onethrone.harness.campaign.coverage import Coverage, Histogram
from onethrone.harness.campaign.journal import BACKENDS
from onethrone.harness.campaign.metrics import CampaignMetrics
from onethrone.harness.campaign.plan import PLAN, CampaignPlan, simulator_settings
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.campaign.totals import FailureGroup, RunCounts, Totals
from onethrone.harness.campaign.verdict import CampaignVerdict, decide
from onethrone.harness.common import files
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.report.formatting import duration, thousands, visible
from onethrone.harness.report.standalone_page import StandalonePage
from onethrone.harness.results import version
from onethrone.harness.simulator import coverage_points

BUCKETS, BUCKET_S = 96, 20.0
"""Maximum number and minimum width of the bars in the chart over time."""
SLOWEST = 12
COMMON = 12
RESULTS = ("valid", "aborted", "unknown", "planted", "invalid")
"""The results of runs, from the bottom of a bar to its top."""
LOW_MS, HIGH_MS = 10.0, 100_000.0


def write(campaign: Path) -> None:
    """Raises UsageError when the campaign's folder cannot be read, OSError when there is no room."""
    plan = read_plan(campaign / PLAN)
    results = metrics.read(campaign)
    view = build(campaign, plan, results)
    files.write_atomically(campaign / "report.html", render(view).encode("utf-8", errors="replace"))
    files.write_atomically(
        campaign / "summary.json", msgspec.json.format(msgspec.json.encode(summary(view)), indent=1) + b"\n"
    )
    files.write_atomically(campaign / "junit.xml", junit.junit(results, plan))


# ---- the view --------------------------------------------------------------------------------------------------------


def build(campaign: Path, plan: CampaignPlan, results: CampaignMetrics) -> dict[str, Any]:
    """The data of the page and of `summary.json`."""
    verdict = decide(plan, results.totals)
    return {
        **_header(campaign, plan, results, verdict),
        "groups": [_group(group, plan, verdict) for group in verdict.groups],
        "reported_errors": _reported_errors(results.aggregate),
        **_runs(plan, results.totals, results.aggregate),
        "over_time": _over_time(results),
        **_covered(results.aggregate, plan.kinds()),
        "elections": _elections(results.aggregate.coverage),
        "slowest": _slowest(campaign, plan, results.aggregate),
    }


def _header(campaign: Path, plan: CampaignPlan, results: CampaignMetrics, verdict: CampaignVerdict) -> dict[str, Any]:
    totals = results.totals
    return {
        "name": plan.name,
        "campaign": str(campaign),
        "quoted_folder": shlex.quote(str(campaign)),
        "program": version.full(),
        "systems": sorted(results.aggregate.systems),
        "verdict": {
            "valid": verdict.valid,
            "word": verdict.word,
            "sentence": verdict.sentence,
            "headline": verdict.summary.headline,
            "details": verdict.summary.details,
            "doubts": list(verdict.doubts),
        },
        "running": totals.stop_reason is None,
        "stop_reason": totals.stop_reason or "",
        "started": _date(totals.started_at),
        "updated": _date(totals.last_at),
        "active_s": totals.active_s,
        "length_s": plan.length_s,
        "sessions": totals.sessions,
        "disk_mb": totals.overall.bytes / 1e6,
        "rss_mb": totals.rss_mb,
        "harness_failed": verdict.harness_failed,
    }


def _runs(plan: CampaignPlan, totals: Totals, aggregate: metrics.OutcomeSum) -> dict[str, Any]:
    return {
        "runs": {backend: _counts(_of_backend(totals.by_target, backend)) for backend in BACKENDS},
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
        "rows": [_row(row) for row in reversed(aggregate.rows)],
        "rows_left_out": aggregate.rows_left_out,
        "unknowns": [_problem(problem) for problem in aggregate.unknowns],
        "harness": [_problem(problem) for problem in aggregate.harness],
        "repeats": [
            {
                "id": name,
                "seed": repeat.job.seed,
                "why": visible(repeat.first.repeat),
                "by": repeat.by,
                "result": repeat.word,
            }
            for name, repeat in totals.repeats.items()
        ],
    }


def _reported_errors(aggregate: metrics.OutcomeSum) -> list[dict[str, Any]]:
    return [
        {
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


def _covered(aggregate: metrics.OutcomeSum, kinds: list[str]) -> dict[str, Any]:
    """The coverage of both backends together."""
    both = Coverage()
    for backend in BACKENDS:
        both.add(aggregate.coverage[backend])
    return {
        "faults": both.verified(),
        "epochs": both.epochs,
        "coverage": _coverage(aggregate, kinds),
        "states": {
            "distinct": len(both.states),
            "curve": aggregate.states,
            "common": sorted(both.states.items(), key=lambda item: -item[1])[:COMMON],
            "rare": sorted(both.states.items(), key=lambda item: (item[1], item[0]))[:COMMON],
        },
        "coverage_points": dict(sorted(aggregate.coverage_points.items(), key=lambda item: item[1])),
        "never": coverage.unreached(both, kinds)
        | {
            "coverage_points": coverage_points.unreached(aggregate.coverage_points) if aggregate.coverage_points else []
        },
    }


def _slowest(campaign: Path, plan: CampaignPlan, aggregate: metrics.OutcomeSum) -> list[dict[str, Any]]:
    return [
        {
            "ms": election.ms,
            "after": election.after,
            "at_s": election.at_s,
            "run": election.run,
            "backend": backend,
            "rerun": _rerun_command(campaign, plan, election),
        }
        for backend in BACKENDS
        for election in aggregate.coverage[backend].slowest[:SLOWEST]
    ]


def summary(view: dict[str, Any]) -> dict[str, Any]:
    """What `summary.json` holds: the view, without what is only drawn."""
    left_out = ("over_time", "coverage", "elections", "states", "rows", "verdict", "never")
    return {
        "valid": view["verdict"]["valid"],
        "summary": view["verdict"]["sentence"],
        "doubts": view["verdict"]["doubts"],
        **{name: value for name, value in view.items() if name not in left_out},
        "without_leader": {
            backend: {name: times[name] for name in ("count", "median_ms", "p95_ms")} if times else None
            for backend, times in view["elections"]["all"].items()
        },
        "elections": [{name: row[name] for name in ("after", *BACKENDS)} for row in view["elections"]["rows"]],
        "faults_by_kind": view["coverage"]["faults"]["table"],
        "victims": view["coverage"]["victims"]["table"],
        "partitions": view["coverage"]["partitions"],
        "states_seen": view["states"]["distinct"],
        "never_reached": view["never"],
    }


def _group(group: FailureGroup, plan: CampaignPlan, verdict: CampaignVerdict) -> dict[str, Any]:
    failure = group.failure
    return {
        "id": group.id,
        "promise": failure.signature.promise,
        "code": visible(failure.signature.code),
        "severity": CODES[failure.signature.code].severity if failure.signature.code in CODES else None,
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
        "first_seen": _date(group.at),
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
    names = ("runs", "valid", "invalid", "unknown", "aborted", "harness")
    return {name: getattr(counts, name) for name in names} | {"seconds": round(counts.seconds, 1)}


def _of_backend(by: dict[tuple[str, str, str], RunCounts], backend: str) -> RunCounts:
    total = RunCounts()
    for key, counts in by.items():
        if key[0] == backend:
            total.add(counts)
    return total


def _row(row: metrics.HostRunRow) -> dict[str, Any]:
    fields: dict[str, Any] = msgspec.to_builtins(row)
    return fields | {
        "at": _time(row.at),
        "summary": visible(row.summary),
        "harness": visible(row.harness),
    }


def _problem(problem: metrics.RunProblem) -> dict[str, Any]:
    fields: dict[str, Any] = msgspec.to_builtins(problem)
    return fields | {"at": _time(problem.at), "why": visible(problem.why.strip())}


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
    return rerun_command(folder)


def _date(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M UTC") if at else ""


def _time(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%H:%M:%S")


def _over_time(results: CampaignMetrics) -> dict[str, Any]:
    """For each backend, bars that count the results of runs over time."""
    timeline = results.timeline
    if not timeline:
        return {"bars": {}, "times": [], "heights": {}, "bar_s": 0.0}
    first, last = results.totals.started_at, max(results.totals.started_at, results.totals.last_at, timeline[-1][0])
    width = max((last - first) / BUCKETS, BUCKET_S)
    buckets = min(BUCKETS, int((last - first) / width) + 1)
    bars: dict[str, list[dict[str, int]]] = {}
    for at, backend, counts, planted in timeline:
        row = bars.setdefault(backend, [dict.fromkeys(RESULTS, 0) for _ in range(buckets)])
        bucket = row[min(buckets - 1, max(0, int((at - first) / width)))]
        for result in ("valid", "aborted", "unknown"):
            bucket[result] += getattr(counts, result)
        bucket["planted" if planted else "invalid"] += counts.invalid
    heights = {backend: max(sum(bucket.values()) for bucket in row) for backend, row in bars.items()}
    stacks = {backend: [_stack(bucket, heights[backend]) for bucket in row] for backend, row in sorted(bars.items())}
    times = [_time(first + buckets * width * n / 4)[:5] for n in range(5)]
    return {"bars": stacks, "times": times, "heights": heights, "bar_s": width}


def _stack(bucket: dict[str, int], highest: int) -> list[tuple[str, float, float, int]]:
    """From the bottom up: (word, from, height, count), in shares of the highest bar; what is rare can still be seen."""
    parts, at = [], 0.0
    for result in RESULTS:
        if bucket[result]:
            height = max(bucket[result] / highest, 0.06 if result != "valid" else 0.02)
            height = min(height, 1.0 - at)
            parts.append((result, round(at, 4), round(height, 4), bucket[result]))
            at += height
    return parts


def _coverage(aggregate: metrics.OutcomeSum, kinds: list[str]) -> dict[str, Any]:
    faults, victims, _ = coverage.reachable(kinds)
    return {
        "faults": _matrix(faults, aggregate, "faults"),
        "victims": _matrix(victims, aggregate, "victims"),
        "partitions": {
            shape: {
                side: {
                    backend: aggregate.coverage[backend].partitions.get(shape, {}).get(side, 0) for backend in BACKENDS
                }
                for side in sorted({s for w in BACKENDS for s in aggregate.coverage[w].partitions.get(shape, {})})
            }
            for shape in sorted({shape for backend in BACKENDS for shape in aggregate.coverage[backend].partitions})
        },
        "refused": {
            kind: {backend: aggregate.coverage[backend].refused.get(kind, 0) for backend in BACKENDS}
            for kind in sorted({kind for backend in BACKENDS for kind in aggregate.coverage[backend].refused})
        },
    }


def _matrix(expected: coverage.Table, aggregate: metrics.OutcomeSum, name: str) -> dict[str, Any]:
    """Kinds of fault by target or state.  A cell is None if it was neither expected nor reached."""
    tables = {backend: getattr(aggregate.coverage[backend], name) for backend in BACKENDS}
    columns: dict[str, None] = {column: None for row in expected.values() for column in row}
    for table in tables.values():
        for counts in table.values():
            columns.update(dict.fromkeys(counts))
    rows = list(dict.fromkeys([*expected, *(kind for table in tables.values() for kind in table)]))
    cells: dict[str, dict[str, dict[str, Any] | None]] = {}
    for row in rows:
        cells[row] = {}
        for column in columns:
            counts = {backend: tables[backend].get(row, {}).get(column, 0) for backend in BACKENDS}
            both = sum(counts.values())
            is_expected = column in expected.get(row, {})
            shade = 0 if not both else min(5, 1 + int(math.log10(both) * 1.25))
            cells[row][column] = counts | {"both": both, "shade": shade} if both or is_expected else None
    return {"columns": list(columns), "table": cells}


def _elections(by_backend: dict[str, Coverage]) -> dict[str, Any]:
    names = sorted({after for backend in BACKENDS for after in by_backend[backend].elections}, key=_fault_order)
    rows = [
        {"after": after, **{backend: _distribution(by_backend[backend].elections.get(after)) for backend in BACKENDS}}
        for after in names
    ]
    overall = {backend: Histogram() for backend in BACKENDS}
    for backend in BACKENDS:
        for after, histogram in by_backend[backend].elections.items():
            if after != "start":
                overall[backend].add(histogram)
    return {"rows": rows, "all": {backend: _distribution(overall[backend]) for backend in BACKENDS}}


def _fault_order(name: str) -> tuple[bool, bool, str]:
    return name.endswith(" over"), name == "start", name


def _distribution(histogram: Histogram | None) -> dict[str, Any] | None:
    if histogram is None or not histogram.count:
        return None
    highest = max(histogram.bins.values())
    scale = math.log10(HIGH_MS / LOW_MS)
    bars = []
    for index, count in sorted(histogram.bins.items()):
        x = (index / coverage.BINS_PER_DECADE - math.log10(LOW_MS)) / scale
        if 0 <= x < 1:
            bars.append((round(100 * x, 2), round(max(1.5, 18 * count / highest), 2)))
    return {
        "count": histogram.count,
        "median_ms": round(histogram.quantile(0.5), 1),
        "p95_ms": round(histogram.quantile(0.95), 1),
        "max_ms": round(histogram.max_ms, 1),
        "bars": bars,
        "bar_width": round(100 / (coverage.BINS_PER_DECADE * scale), 2),
    }


# ---- the page --------------------------------------------------------------------------------------------------------


def render(view: dict[str, Any]) -> str:
    """The page, as text: one file that needs nothing beside it."""
    return _PAGE.render(view)


def _ms(ms: float) -> str:
    return duration(round(ms * 1e6))


def _points(curve: Iterable[tuple[int, int]]) -> str:
    """The points of a curve, in a box of 600 by 120."""
    points = [(0, 0), *curve]
    right, top = max(points[-1][0], 1), max(points[-1][1], 1)
    return " ".join(f"{600 * x / right:.1f},{120 - 120 * y / top:.1f}" for x, y in points)


_PAGE = StandalonePage(
    "onethrone.harness.campaign",
    "morning.html",
    "morning.css",
    duration=lambda s: duration(round(s * 1e9)),
    ms=_ms,
    thousands=thousands,
    points=_points,
)
