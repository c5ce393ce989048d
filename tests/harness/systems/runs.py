"""Running a system on a lab."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from onethrone.checker.verdict import check
from tests.support.lab_runs import latest_run, uncertain_reasons
from tests.support.paths import ROOT


def run(folder: Path, code: int, *arguments: str) -> dict[str, Any]:
    """What `--json` says of a run.  On a busy machine a valid one may be unknown, but then for that reason alone."""
    command = [
        sys.executable,
        "-c",
        "from onethrone.harness.cli import main; main()",
        "run",
        "--hosts",
        "lab:3",
        "--json",
        "-v",
    ]
    process = subprocess.run(
        [*command, "--seed", "5", "--results", str(folder), *arguments],
        cwd=ROOT, capture_output=True, text=True, timeout=240, check=False,
    )  # fmt: skip
    is_starved = (code, process.returncode) == (0, 2) and not uncertain_reasons(check(latest_run(folder)))
    assert process.returncode == code or is_starved, process.stdout + process.stderr
    result: dict[str, Any] = json.loads(process.stdout)
    return result | {"progress": process.stderr}
