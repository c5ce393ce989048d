"""Loads a TOML system from a text, and feeds lines to its parser."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node, System
from onethrone.harness.systems.reports import LogParser, ServerReport

NODES = {f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}", "/run/7") for sid in (1, 2, 3)}


def load_system(folder: Path, text: str) -> System:
    """The system that this text describes."""
    path = folder / f"thing{time.monotonic_ns()}.toml"
    path.write_text(text)
    return registry.create(str(path), None, Ensemble(NODES))


def refused(folder: Path, text: str) -> list[str]:
    with pytest.raises(UsageError) as caught:
        load_system(folder, text)
    return [line.partition(".toml:")[2] for line in str(caught.value).splitlines()]


def parse(log: LogParser, *lines: str) -> list[ServerReport]:
    return [report for line in lines for report in log.parse(line)]
