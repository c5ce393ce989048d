"""The follow-ups of a failure: the run is replayed, and then shrunk.  For real systems, see `host_shrink`.

Each is an `onethrone` command in a child process, which prints its result as JSON.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness.campaign.journal import Job
from onethrone.harness.reproduce.shrink_on_hosts import case_folder
from onethrone.harness.results.shrink_file import ShrunkCase
from onethrone.harness.runs.series.child import exit_reason, json_output
from onethrone.nemesis import schedule as schedules

KINDS = ("replay", "shrink")
_NARRATIVE_MAX = 4000


def arguments(job: Job, campaign: Path, shrink_s: float, jobs: int = 1) -> list[str]:
    """Returns the `harness.cli.worker` arguments for a replay or shrink job. A shrink uses up to `jobs` labs."""
    run = str(campaign / job.run)
    if job.kind == "replay":
        return ["command", "replay", run, "--json"]
    out, budget = str(shrunk_folder(campaign, job)), f"{shrink_s:g}s"
    return ["command", "shrink", run, "--out", out, "--budget", budget, "--jobs", str(jobs), "--json"]


def shrunk_folder(campaign: Path, job: Job) -> Path:
    """Returns the folder in which a shrink job saves its smallest failing case."""
    return campaign / "failures" / job.group / "small"


def result_of(job: Job, campaign: Path, code: int, why: str, folder: Path) -> dict[str, Any]:
    """Builds the journal's result for a replay or a simulated shrink, from the JSON output saved in `folder`.

    The result has `ok`, and a message or the explanation and size of the shrunk run. `code` is the exit code of the
    child process, and `why` is the reason it was stopped, if it was.
    """
    output = json_output(folder)
    if why or not output or "error" in output:
        return {"ok": False, "message": why or exit_reason(code, folder).replace(f"{campaign}/", "")}
    if job.kind == "replay":
        same = bool(output.get("same")) and output.get("verdict_same") is True
        if same:
            return {"ok": True, "message": "replaying the journals gave the same state transitions and verdict"}
        return {"ok": False, "message": "the replay differs from the recorded run"}
    keys = ("guarantee", "seed", "servers", "faults", "faults_before", "runs", "took_s", "interrupted")
    details: dict[str, Any] = {name: output[name] for name in keys if name in output}
    for name in ("folder", "test"):
        if output.get(name):
            path = Path(str(output[name]))
            details[name] = str(path.relative_to(campaign)) if path.is_relative_to(campaign) else str(path)
    if case := _case(shrunk_folder(campaign, job), output):
        details["cases"] = [msgspec.to_builtins(case.below(shrunk_folder(Path(), job)))]
    return {"ok": True, "narrative": str(output.get("explanation", ""))[:_NARRATIVE_MAX], **details}


def _case(folder: Path, output: dict[str, Any]) -> ShrunkCase | None:
    """Returns the case that a simulated shrink saved in `folder`, or None if its schedule cannot be read."""
    try:
        schedule = schedules.load(folder / "schedule.json")
    except schedules.ScheduleError:
        return None
    test, servers = Path(str(output.get("test", ""))).name, output.get("servers", schedule.servers)
    case = ShrunkCase(output.get("guarantee", ""), servers=servers, runs=1, failures=1, folder=".", run=".", test=test)
    return case_folder.with_description(case, schedule, folder)
