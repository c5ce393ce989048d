"""docs/writing-a-system.md, followed to the letter: Debian's etcd passes `system check` by a file alone."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from onethrone.harness.systems import registry
from tests.journeys.command import onethrone
from tests.support.paths import ROOT

PAGE = (ROOT / "docs/writing-a-system.md").read_text()
*BLOCKS, TOP_KEYS = re.findall(r"^```toml\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
FILE = "\n".join([TOP_KEYS, *BLOCKS])
(CLIENT,) = re.findall(r"^```python\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
COMMANDS = [shlex.split(line)[2:] for line in PAGE.splitlines() if line.startswith("$ onethrone ")]


@pytest.fixture(autouse=True)
def files_of_the_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("my-etcd.toml").write_text(FILE)
    Path("client.py").write_text(CLIENT)
    registry.load.cache_clear()


def shown(*words: str) -> list[str]:
    """The first command of the page that has these words."""
    return next(command for command in COMMANDS if set(words) <= set(command))


@pytest.mark.slow
def test_a_dry_run_shows_the_commands_of_the_file() -> None:
    text = onethrone(*shown("run", "--set"), "--dry-run", "-v").expect(0).stdout
    assert "starts a server as nobody" in text
    assert "start: exec etcd --name n2 --data-dir data --initial-cluster n1=http://<n1>:2380,n2=" in text
    assert "[clients] command: python3 -u client.py true" in text
    assert "commands_on_host" not in text


@pytest.mark.long_journey
@pytest.mark.lab
@pytest.mark.system
def test_etcd_passes_the_check_and_its_logs_can_be_checked_again() -> None:
    """On a busy machine a guarantee may be inconclusive, but none is violated, and every part of the file works."""
    result = onethrone(*shown("check", "--hosts"), "--json").expect(0, 2).json
    codes = {finding["code"] for finding in result["findings"]}
    assert codes >= {"matched", "write-works", "read-works", "missing-works", "read-all-works", "restarts", "held"}
    seen = {finding["subject"] for finding in result["findings"] if finding["code"] == "event-seen"}
    assert seen >= {"looking", "vote granted", "elected"}
    unstated = {finding["subject"] for finding in result["findings"] if finding["code"] == "unstated"}
    assert unstated == {"[poll]", "[shortest_timeouts]", "[stored]"}
    assert {finding["topic"] for finding in result["findings"] if finding["level"] == "problem"} <= {"Guarantees"}
    assert onethrone(*shown("check", "--log"), "--json").expect(0).json["servers"] == result["servers"]
