"""The `health` ops: limited in number, and without secrets."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.servers.health_log import DETAILED_MAX, OUTPUT_CHARS_MAX, HealthLog
from onethrone.harness.util import masking
from onethrone.harness.util.terminal.progress import Progress


def recorded(folder: Path, codes: Iterable[int], output: str = "") -> list[dict[str, Any]]:
    recorder = Recorder(folder / "history.jsonl")
    log = HealthLog(["api"], ClusterMonitor(recorder, ["n1"], (), Progress(quiet=True)))
    for code in codes:
        log.on_event(
            "api", {"event": "health", "status": "healthy", "passed": not code, "code": code, "output": output}
        )
    recorder.close()
    return [op.value for op in read(folder)]


def test_a_flapping_check_does_not_fill_the_history_or_lose_its_last_pass(tmp_path: Path) -> None:
    values = recorded(tmp_path, [0, 1] * DETAILED_MAX + [0])
    assert (len(values), values[-1]["passed"]) == (DETAILED_MAX + 1, True)


def test_shortening_the_output_reveals_no_part_of_a_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masking, "_masks", [masking.Mask(["open-sesame-7731"])])
    (value,) = recorded(tmp_path, [1], "open-sesame-7731" + "." * (OUTPUT_CHARS_MAX - 4))
    assert value["output"].startswith("****.")
