"""Installs release 0.7.0 from the repository's history, so that a benchmark can time it in the same run."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

COMMIT = "0f100bad8"
ROOT = Path(__file__).parents[2]
VENV = ROOT / "build" / "release-0.7"


def command() -> Path:
    """Returns the release's `onethrone` command. The first call installs it."""
    onethrone = VENV / "bin" / "onethrone"
    if not onethrone.exists():
        subprocess.run([sys.executable, "-m", "venv", "--clear", VENV], check=True)
        with tempfile.TemporaryDirectory() as folder:
            archive = Path(folder, "onethrone.tar.gz")
            subprocess.run(["git", "archive", "--prefix=onethrone/", "-o", archive, COMMIT], cwd=ROOT, check=True)
            subprocess.run([VENV / "bin" / "pip", "install", "--quiet", f"{archive}[conda]"], check=True)
    return onethrone
