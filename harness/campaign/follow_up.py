"""What follows a failure: the run is replayed, and made as small as it gets.

Each is a command of `onethrone` in a process of its own, and says its result as JSON.
"""

from __future__ import annotations

import json
import signal
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.campaign.journal import Job
from onethrone.harness.common import files
from onethrone.harness.results.explanation import Explanation

KINDS = ("replay", "shrink")
SAID_BYTES_MAX = 4 << 20
_STORY_MAX = 4000


def arguments(job: Job, campaign: Path, shrink_s: float) -> list[str]:
    """The command, for `harness.cli.worker`."""
    run = str(campaign / job.run)
    if job.kind == "replay":
        return ["command", "replay", run, "--json"]
    out, budget = str(shrunk_folder(campaign, job)), f"{shrink_s:g}s"
    return ["command", "shrink", run, "--out", out, "--budget", budget, "--jobs", "1", "--json"]


def shrunk_folder(campaign: Path, job: Job) -> Path:
    """The folder that the smallest failing run goes to."""
    return campaign / "failures" / job.group / "small"


def result_of(job: Job, campaign: Path, code: int, why: str, folder: Path) -> dict[str, Any]:
    """What it came to, for the journal: `ok`, `words`, and for a smaller run what there is to tell of it."""
    found = json_output(folder)
    if why or not found or "error" in found:
        return {"ok": False, "words": why or exit_reason(code, folder).replace(f"{campaign}/", "")}
    if job.kind == "replay":
        same = bool(found.get("same")) and found.get("verdict_same") is True
        if same:
            return {"ok": True, "words": "replayed: the same transitions and the same verdict, from the journals"}
        return {"ok": False, "words": "replayed, and not the same"}
    kept = ("promise", "seed", "servers", "faults", "faults_before", "runs", "took_s", "interrupted")
    told: dict[str, Any] = {name: found[name] for name in kept if name in found}
    for name in ("folder", "test"):
        if found.get(name):
            path = Path(str(found[name]))
            told[name] = str(path.relative_to(campaign)) if path.is_relative_to(campaign) else str(path)
    return {"ok": True, "story": str(found.get("story", ""))[:_STORY_MAX], "why": _why(found), **told}


def _why(found: dict[str, Any]) -> list[str]:
    """When the failure became inevitable, and how the nearest passing run differs; empty where nobody could say."""
    try:
        return msgspec.convert(found.get("explained"), Explanation).in_words()
    except msgspec.ValidationError:
        return []


def json_output(folder: Path, out_name: str = "out") -> dict[str, Any]:
    """The JSON object that the child of this folder printed, its result or its error; empty if there is none."""
    try:
        found = json.loads(files.read(folder / out_name, SAID_BYTES_MAX))
    except (OSError, *JSON_ERRORS):
        return {}
    return found if isinstance(found, dict) else {}


def exit_reason(code: int, folder: Path, out_name: str = "out") -> str:
    """Why the child of this folder ended by itself: the signal, its error, its last logged line, or its exit code.

    What a killed process logged last is no reason.
    """
    if code < 0:
        return f"its process was killed by {_name_of(-code)}"
    result = json_output(folder, out_name)
    error = str(result.get("error") or result.get("failure") or "")
    return (error.partition("\n")[0] or _last_line(folder / "log") or f"its process ended with code {code}")[:500]


def _name_of(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:  # a real-time signal
        return f"signal {number}"


def _last_line(log: Path) -> str:
    try:
        with log.open("rb") as file:
            size = file.seek(0, 2)
            file.seek(max(0, size - 8192))
            return file.read().decode(errors="replace").strip().rpartition("\n")[2].strip()
    except OSError:
        return ""
