"""The files that version 0.1 wrote, and commands that read them."""

from __future__ import annotations

import gzip
import json
import subprocess
from pathlib import Path
from typing import Any

from tests.journeys import command
from tests.support.processes import ONETHRONE

V0_1 = Path(__file__).with_name("v0_1")
IN_PROCESS = ("check", "replay", "report", "simulate")
"""Commands that take less time than starting an interpreter for them."""


def onethrone(*words: str | Path, code: int, or_code: int | None = None) -> str:
    """What it prints, having ended with one of these codes."""
    if words[0] in IN_PROCESS:
        return command.onethrone(*words).expect(code, code if or_code is None else or_code).stdout
    ended = subprocess.run([*ONETHRONE, *map(str, words)], capture_output=True, text=True, timeout=200, check=False)
    assert ended.returncode in (code, or_code), f"{words}: exit code {ended.returncode}\n{ended.stdout}{ended.stderr}"
    return ended.stdout


def read(path: Path) -> dict[str, Any]:
    document: dict[str, Any] = json.loads(path.read_bytes())
    return document


def history(run: Path) -> list[str]:
    file = run / "history.jsonl"
    lines = file.read_bytes() if file.exists() else gzip.decompress((run / "history.jsonl.gz").read_bytes())
    return lines.decode().splitlines()
