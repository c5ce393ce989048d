"""The step that runs `step_down` tells a crash from a refusal, in words that the checker understands."""

from __future__ import annotations

import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from onethrone.checker.conclusions.script_crashes import crash_in
from onethrone.plugins.system_files import steps_on_host


def commands(folder: Path, step_down: str) -> Any:
    """Stands in for the `Commands` of a running server."""
    return SimpleNamespace(
        base=folder,
        config={"step_down": step_down},
        shell=lambda script: ["sh", "-c", script],
        chown=lambda _: None,
        spawn=lambda argv, **options: subprocess.Popen(argv, cwd=folder, **options),
        server_runs=lambda: True,
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "crash"),
    [
        ("""python3 -c '{}["name"]'""", "KeyError: 'name'"),
        ("""python3 -c 'raise ValueError("x" * 5000)'""", "ValueError"),
        ("python3 -c 'import nowhere' | cat", "ModuleNotFoundError"),
        ("python3 -c 'if'", "SyntaxError"),
        ("python3 nowhere.py", "nowhere.py"),
        ("nowhere", "nowhere"),
        ("if then", "yntax error"),
        ("ulimit -c 0; kill -SEGV $$", "SIGSEGV"),
        ("python3 -c 'raise ConnectionRefusedError(111, str())'", None),
    ],
)
def test_a_command_that_crashes_injects_no_fault(tmp_path: Path, command: str, crash: str | None) -> None:
    with pytest.raises(steps_on_host.StepFailed) as raised:
        steps_on_host.step_down(commands(tmp_path, command), 60)
    found = crash_in(str(raised.value))
    assert found is None if crash is None else crash in str(found)


@pytest.mark.parametrize("command", ["echo not the leader >&2; exit 1", "echo refused: no; python3 -c 1/0; true"])
def test_a_refusal_is_an_answer(tmp_path: Path, command: str, capsys: pytest.CaptureFixture[str]) -> None:
    steps_on_host.step_down(commands(tmp_path, command), 60)
    assert capsys.readouterr().out.startswith(("exit code 1: not the leader", "refused: no"))
