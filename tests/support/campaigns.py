"""Campaigns for tests: plans that are short, the command as its users run it, and what a journal says."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from onethrone.harness.campaign import journal
from onethrone.harness.campaign.analysis.totals import Totals, read_totals
from onethrone.harness.runs.series import child
from tests.support.processes import ONETHRONE

HOSTLESS = str(Path(__file__).with_name("hostless"))
"""As PYTHONPATH, this replaces the hosts of a campaign with the simulator."""

QUICK = """
name = "quick"
seed = 0
[hosts]
ensembles = ["lab:3"]
jobs = 1
[budget]
free_mb = 1.0
[[targets]]
name = "plain"
servers = [3]
fault_sets = ["crashes"]
system.onethrone.max_notification_interval_ms = 1000
"""

PLANTED = """
[[targets]]
name = "planted"
servers = [3]
fault_sets = ["crashes"]
system.onethrone.max_notification_interval_ms = 1000
ensemble = { bug = "forgets-epoch" }
"""


def onethrone(
    *arguments: str | Path, timeout_s: float = 240, code: int | None = None
) -> subprocess.CompletedProcess[str]:
    process = subprocess.run(
        [*ONETHRONE, *map(str, arguments)], capture_output=True, text=True, timeout=timeout_s, check=False
    )
    assert code is None or process.returncode == code, process.stdout + process.stderr
    return process


def start_campaign(*arguments: str | Path, log: Path) -> subprocess.Popen[bytes]:
    """A controller in a session of its own."""
    with log.open("ab") as file:
        return subprocess.Popen(
            [*ONETHRONE, "campaign", *map(str, arguments)], stdout=file, stderr=file, start_new_session=True
        )


def interrupted(plan: Path, results: Path, when: Callable[[Path], Any], why: str, *arguments: str) -> tuple[Path, int]:
    """The folder and the exit code of a campaign that got Ctrl-C as soon as `when` returned true."""
    process = start_campaign(plan, *arguments, "--results", results, "--for", "1h", log=results.with_name("log"))
    try:
        campaign = until(lambda: (results / "latest").exists() and latest_campaign(results), "the campaign starts")
        until(lambda: when(campaign), why)
        process.send_signal(signal.SIGINT)
        return campaign, process.wait(120)
    finally:
        process.kill()
        process.wait()


def latest_campaign(results: Path) -> Path:
    return (results / "latest").resolve()


def entries(campaign: Path, what: str) -> list[dict[str, Any]]:
    return [entry for entry in journal.read(campaign) if entry["what"] == what]


def totals(campaign: Path) -> Totals:
    return read_totals(campaign)


def until(condition: Callable[[], Any], why: str, deadline_s: float = 200) -> Any:
    end = time.monotonic() + deadline_s
    while not (result := condition()):
        assert time.monotonic() < end, f"not within {deadline_s} s: {why}"
        time.sleep(0.1)  # most conditions read a whole journal
    return result


def summary(campaign: Path) -> dict[str, Any]:
    content: dict[str, Any] = json.loads((campaign / "summary.json").read_bytes())
    return content


def kill_all(pids: list[int]) -> None:
    """SIGKILL for each of them that has not ended meanwhile."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def children(campaign: Path) -> list[int]:
    """Processes that work for this campaign."""
    return child.worker_pids_in(campaign)
