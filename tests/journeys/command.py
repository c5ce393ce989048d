"""The command line, run in this process: starting an interpreter for each of hundreds of cells is too slow."""

from __future__ import annotations

import contextlib
import io
import json
from pathlib import Path
from typing import Any, NamedTuple

from onethrone.harness.cli import main


class CommandResult(NamedTuple):
    """How a command ended."""

    code: int
    stdout: str
    stderr: str

    def expect(self, *codes: int) -> CommandResult:
        assert self.code in codes, f"exit code {self.code}\n{self.stdout}{self.stderr}"
        return self

    @property
    def json(self) -> Any:
        return json.loads(self.stdout)

    @property
    def folder(self) -> Path:
        """The folder that the command made, as its `--json` names it."""
        folder = Path(self.json["folder"]).resolve()
        assert folder.is_dir()
        return folder


def onethrone(*arguments: str | int | Path) -> CommandResult:
    """Run a command in the working directory."""
    stdout, stderr, code = io.StringIO(), io.StringIO(), None
    with contextlib.redirect_stdout(stdout), contextlib.redirect_stderr(stderr):
        try:
            main([str(word) for word in arguments])
        except SystemExit as stop:
            code = stop.code
    assert isinstance(code, int)
    return CommandResult(code, stdout.getvalue(), stderr.getvalue())
