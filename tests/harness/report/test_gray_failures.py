"""An outage beside a gray failure, and a known limit, from the simulator and a plan to the explanation and JUnit."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

import onethrone
from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.plan import file, schema
from onethrone.harness.report.explanation import explanation_of
from onethrone.harness.report.outputs.junit import run_junit
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from tests.checker.gray_histories import DEAF_LEADER, deafen, outage


@pytest.mark.slow
def test_the_explanation_of_a_simulated_gray_outage_names_its_fault(tmp_path: Path) -> None:
    mute = [{"type": "partition", "shape": "mute", "targets": "leader", "for": "15s"}]
    run = onethrone.simulate(seed=2, servers=3, schedule=mute, bug="leader-silence-ignored", results=tmp_path)
    explanation = explanation_of(read(run.folder), check(run.folder), "gray-failures")
    assert explanation is not None
    assert "a one-way " in explanation.why
    assert explanation.faults == ["f1"]
    assert onethrone.simulate(seed=2, servers=3, schedule=mute, results=tmp_path).valid is True


def test_the_line_that_a_violation_suggests_works_in_a_plan_and_shows_in_every_output(tmp_path: Path) -> None:
    deafen(builder := outage(), "n3")
    line = builder.check(tmp_path).violations[0].advice.rpartition(": ")[2]
    (tmp_path / "plan.toml").write_text(f"{line}\n[hosts]\nmake = 'lab:3'\n")
    (tmp_path / "saved.toml").write_text(file.load(tmp_path / "plan.toml").to_toml())
    plan = file.load(tmp_path / "saved.toml")
    limits = run_op_value(plan, schema.system_of(plan), schema.ensemble_of(plan))["known_limits"]
    assert limits == [DEAF_LEADER]

    deafen(builder := outage(known_limits=limits), "n3")
    verdict = builder.check(tmp_path)
    skipped = ET.fromstring(run_junit(tmp_path, verdict)).find(".//testcase[@name='gray-failures']/skipped")
    assert skipped is not None
    assert skipped.text.startswith("Warning at 11.020 s: ")
    (outcome := JobOutcome("passed")).note_findings(verdict)
    assert "gray-outage" in outcome.warnings
