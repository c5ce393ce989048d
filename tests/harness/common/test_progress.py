"""The progress display: a bar on a terminal, and plain lines now and then anywhere else."""

from __future__ import annotations

import re
import sys

import pytest

from onethrone.harness.common import progress
from onethrone.harness.common.progress import Progress
from tests.support.terminal import Terminal

PROGRAM = r"""
from onethrone.harness.common import progress
progress.REDRAW_EVERY_S = 0
display = progress.Progress()
with display.task(total=10):
    display.log("seed [bold]2 failed")
    display.update("3 of 10 [red]seeds\x1b[2J", completed=3)
    input()
"""


def test_a_terminal_has_the_latest_update_below_the_lines() -> None:
    with Terminal([sys.executable, "-c", PROGRAM], columns=80, rows=10) as terminal:
        terminal.until(lambda: terminal.shows("3 of 10 [red]seeds"), "the update")
        assert terminal.screen[0].endswith("s  seed [bold]2 failed")
        assert "\x1b[2J" not in terminal.sent
        assert terminal.sent.rfind("\x1b[?25h") > terminal.sent.rfind("\x1b[?25l"), "the cursor is visible"
        terminal.type("\n")
        assert terminal.ended() == 0


def test_a_pipe_gets_an_update_only_after_a_silence(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    display = Progress()
    with display.task(total=3):
        display.log("started")
        display.update("1 of 3", completed=1)
        monkeypatch.setattr(progress, "LINE_EVERY_MAX_S", 0)
        display.update("2 of 3", completed=2)
    assert re.fullmatch(r" +[\d.]+s  started\n +[\d.]+s  2 of 3\n", capsys.readouterr().err)


def test_quiet_prints_nothing(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "LINE_EVERY_MAX_S", 0)
    display = Progress(quiet=True)
    with display.task():
        display.log("started")
        display.update("half done")
    assert capsys.readouterr() == ("", "")
