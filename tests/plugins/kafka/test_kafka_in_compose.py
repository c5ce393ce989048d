"""Real Kafka in a Compose file is recognized, and its controllers' election gets the right verdict.

The image is our own, and not Apache's.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from onethrone.checker.verdict import check
from tests.plugins.compose.runs import LOSE_LEADERS, RESULTS, elsewhere, members, run, run_op
from tests.plugins.kafka.image import kafka
from tests.support.lab_runs import assert_passed_unless_starved, latest_run
from tests.support.paths import ROOT

__all__ = ["elsewhere"]

pytestmark = [pytest.mark.lab, pytest.mark.kafka, pytest.mark.timeout(1300)]


@pytest.fixture(autouse=True)
def example(tmp_path: Path) -> None:
    shutil.copy(ROOT / "examples/compose/kafka/compose.yaml", tmp_path)
    (tmp_path / ".env").write_text(f"KAFKA_IMAGE={kafka().archive()}\n")


def test_combined_nodes_are_recognized_and_pass() -> None:
    assert_passed_unless_starved(run(LOSE_LEADERS, "compose.yaml/FETCH_TIMEOUT_MS=3000"), RESULTS)
    assert members() == ["kafka1", "kafka2", "kafka3"]
    assert run_op()["bounds"]["convergence_s"] == 23.0, "from KAFKA_CONTROLLER_QUORUM_FETCH_TIMEOUT_MS"


def test_a_clock_that_steps_back_blocks_the_election() -> None:
    result = run((ROOT / "examples/kafka/clock-steps-back.toml").read_text())
    assert result.returncode == 1, result.stdout + result.stderr
    assert {violation.code for violation in check(latest_run(RESULTS)).violations} == {"no-leader"}
