"""A user may say "term" wherever a name has "epoch", and the other way round."""

from __future__ import annotations

import inspect
import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import onethrone
from onethrone import systems, testing
from onethrone.checker.history import HistoryError
from onethrone.checker.verdict import check
from onethrone.harness.campaign.planning.plan import Canary
from onethrone.harness.cli.commands import onethrone as command_line
from onethrone.harness.plan.options import EnsemblePlan
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.faults import FaultSpec, When
from onethrone.nemesis.schedule import Schedule
from tests.checker.history_builder import good
from tests.support.simulations import short_run

HISTORIES = Path(__file__).parents[1] / "histories"


def json_of(*argv: str) -> Any:
    return json.loads(CliRunner().invoke(command_line, [*argv, "--json", "--quiet"], catch_exceptions=False).stdout)


@pytest.mark.slow
def test_options_guarantees_and_bugs_on_the_command_line(tmp_path: Path) -> None:
    _, schedule = short_run(tmp_path)
    run = onethrone.simulate(seed=1, schedule=schedule, bug="forgets-term", results=tmp_path)
    quickly = ("--runs", "2", "--jobs", "1", "--out", str(tmp_path / "small"))
    shrunk = json_of("shrink", str(run.folder), "--guarantee", "terms", "--bug", "forgets-term", *quickly)
    assert shrunk["guarantee"] == "epochs"


def test_a_bug_in_a_plan_or_a_campaign() -> None:
    assert EnsemblePlan(bug="forgets-term").bug == Canary("forgets-term").bug == "forgets-epoch"


def test_the_event_that_a_fault_waits_for() -> None:
    faults = (
        FaultSpec("f1", "kill", 2.0, 2.0, "leader"),
        FaultSpec("f2", "kill", 1.5, 1.0, "reporter", when=When("term accepted")),
    )
    schedule = Schedule(
        seed=1, servers=3, duration_s=20.0, warm_up_s=1.0, majority_at_s=9.0, full_recovery_at_s=14.0, faults=faults
    )
    ops = simulate(1, schedule=schedule).ops
    assert any(op.process == "nemesis" and "trigger" in op.value for op in ops)


def test_a_guarantee_in_a_history(tmp_path: Path) -> None:
    builder = good()
    builder.entries[0][2].value["unjudged"] = ["terms"]
    assert [
        result.checked for result in check(builder.write(tmp_path / "history.jsonl")).results if result.name == "epochs"
    ] == [False]


def test_a_custom_guarantee_called_terms_does_not_disable_ours(tmp_path: Path) -> None:
    builder = good()
    builder.entries[0][2].value.update(unjudged=["terms"], promises={"terms": "mine.py:terms"})
    with pytest.raises(HistoryError, match="unjudged: unknown guarantee 'terms'"):
        check(builder.write(tmp_path / "history.jsonl"))


def test_the_python_api() -> None:
    assert testing.held(onethrone.check(HISTORIES / "good-run.jsonl"), "terms")
    (violation,) = onethrone.check(HISTORIES / "bad-two-leaders-in-one-epoch.jsonl").violations
    assert violation.numbers["term"] == 2
    assert systems.GuaranteeSpec("terms", "reported").guarantee == "epochs"
    report: Any = systems.StateReport
    assert report(systems.HostTime(), "LEADING", term=4) == report(systems.HostTime(), "LEADING", epoch=4)
    with pytest.raises(TypeError, match="term"):
        report(systems.HostTime(), "LEADING", term=4, epoch=5)


def test_every_public_field_with_epoch_has_its_synonym() -> None:
    public = [getattr(module, name) for module in (onethrone, systems) for name in module.__all__]
    fields = [(cls, name) for cls in public if inspect.isclass(cls) for name in inspect.get_annotations(cls)]
    with_epoch = [(cls, name) for cls, name in fields if "epoch" in name and cls is not systems.LogFormat]
    assert len(with_epoch) >= 5
    assert [(cls, name) for cls, name in with_epoch if not hasattr(cls, name.replace("epoch", "term"))] == []
