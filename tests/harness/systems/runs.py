"""Running a system on a lab."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support.paths import ROOT


def run(folder: Path, code: int, *arguments: str) -> dict[str, Any]:
    """A run of 20 s, and what `--json` says of it."""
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
    assert process.returncode == code, process.stdout + process.stderr
    result: dict[str, Any] = json.loads(process.stdout)
    return result | {"progress": process.stderr}
