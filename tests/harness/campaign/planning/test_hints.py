"""What a campaign tells the user about their own system file (see harness/campaign/planning/hints.py)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.outputs import command

pytestmark = pytest.mark.needs_plugins

BARE = """
start = "thingd"
patterns.leads = "I lead"
guarantees.convergence = "10s"
"""
COMPLETE = f"""{BARE}
data_dir = "data"
step_down = "thingctl resign"
settings = {{ election_ms = 1000, batch = 64 }}
shortest_timeouts.election_ms = 100
lowest_thresholds.batch = 2
"""
COMMANDS = 'clients = { write = "put {value}", read = "get {value}", read_all = "list" }'


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "missing"),
    [
        (BARE, ["[clients], [shortest_timeouts], [lowest_thresholds], data_dir and step_down"]),
        (COMPLETE + COMMANDS, ["[clients] command"]),
        (COMPLETE + 'clients.command = "driver"', []),
    ],
    ids=["bare", "shell-commands", "complete"],
)
def test_one_line_names_the_keys_that_would_make_the_test_harder(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, text: str, missing: list[str]
) -> None:
    (tmp_path / "thing.toml").write_text(text)
    code, out, err = command(capsys, "campaign", "--system", str(tmp_path / "thing.toml"), "--dry-run")
    assert code == 0, err
    hints = [line.partition("tested harder with ")[2] for line in out.splitlines() if "tested harder" in line]
    assert [hint.partition(";")[0] for hint in hints] == missing


def test_a_built_in_system_file_gets_no_hint(capsys: pytest.CaptureFixture[str]) -> None:
    code, out, _ = command(capsys, "campaign", "--system", "nomad", "--dry-run")
    assert (code, "tested harder" in out) == (0, False)
