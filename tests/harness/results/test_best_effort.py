"""An explanation, an explanation or a report that fails never costs the verdict."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from onethrone.harness.cli.commands import main
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.runs.checking import write_verdict
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.harness.util.terminal.progress import Progress
from tests.support.paths import HISTORIES
from tests.support.simulations import RECIPE

VIOLATED = HISTORIES / "bad-two-leaders-in-one-epoch.jsonl"
REPORT = "onethrone.harness.report.outputs.page.build"
ONE = "simulate --schedule RUN"


def fail(monkeypatch: pytest.MonkeyPatch, target: str, error: BaseException) -> None:
    def failing(*_: object) -> None:
        raise error

    monkeypatch.setattr(target, failing)


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("run")
    RECIPE.run(save_to=folder)
    return folder


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "target", "error", "code", "warning"),
    [
        (ONE, REPORT, KeyError("x"), 1, "cannot write the report: KeyError"),
        ("shrink RUN --runs 3 --jobs 1", REPORT, KeyError("x"), 0, "cannot write the report"),
        (
            "shrink RUN --runs 3 --jobs 1",
            "onethrone.harness.reproduce.shrink.run.explanation_of",
            KeyError("x"),
            0,
            "cannot write the explanation",
        ),
    ],
)
def test_a_command_keeps_its_verdict_and_warns(
    command: str,
    target: str,
    error: BaseException,
    code: int,
    warning: str,
    run: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    fail(monkeypatch, target, error)
    with pytest.raises(SystemExit) as result:
        main([*command.replace("RUN", str(run)).split(), "--results", str(tmp_path)])
    out, err = capsys.readouterr()
    assert result.value.code == code, err
    assert "The run still violates the " in out or "FAILED" in out
    assert any(line.startswith("onethrone: warning: ") and warning in line for line in err.splitlines()), err
    assert json.loads(next(tmp_path.glob("*/2*/results.json")).read_text())["valid"] is False
    assert target != REPORT or "report.html" not in out


def test_a_run_on_hosts_keeps_its_verdict_without_a_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = RunFolder(tmp_path, tmp_path.parent)
    shutil.copy(VIOLATED, folder.history)
    fail(monkeypatch, REPORT, KeyError("x"))
    outcome = RunOutcome(write_verdict(folder, Progress(quiet=True)), folder)
    assert (outcome.exit_code, outcome.to_json()["report"]) == (1, None)
    assert outcome.summary.splitlines()[-1] == str(tmp_path)
    assert json.loads(folder.verdict.read_text())["valid"] is False
    assert "cannot write the report" in capsys.readouterr().err


def test_check_prints_the_verdict_without_its_details(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    fail(monkeypatch, "onethrone.harness.cli.check.render", KeyError("x"))
    with pytest.raises(SystemExit, match=r"^1$"):
        main(["check", "-v", str(VIOLATED)])
    out, err = capsys.readouterr()
    assert out.startswith("FAILED: ")
    assert "cannot show the details" in err
