"""Standard output and standard error: what a terminal would obey is escaped everywhere, and a full disk is named."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.harness.util.terminal.printing import printable
from tests.checker.history_builder import good
from tests.support.processes import ONETHRONE
from tests.support.terminal import Terminal

HOSTILE = "\x1b[31m\x1b]0;owned\x07\x9b2J\u202etxt"
ESCAPED = "\\u001b[31m\\u001b]0;owned\\u0007\\u009b2J\\u202etxt"


COMMANDS = [
    ("check", "-v", "{history}"),
    ("check", "{missing}"),
    ("run", "--hosts", "lab:3", "--schedule", "{missing}"),
    ("run", "--plan", "{missing}"),
    ("run", "--hosts", "lab:3", "--schedule", "{schedule}"),
    ("run", "--hosts", f"{HOSTILE}:3"),
    ("run", HOSTILE),
    ("simulate", "--schedule", "{missing}"),
    ("simulate", "--bug", HOSTILE),
    ("campaign", "{missing}"),
    ("campaign", "--resume", "{missing}"),
    ("shrink", "{missing}"),
    ("replay", "{missing}"),
    ("report", "{missing}"),
    ("hosts", "check", "--hosts", "n1", "-F", "{missing}"),
    ("report", "{history}", "--to", "edn"),
]
RUN_EACH = """if True:
    import contextlib, json, sys
    from onethrone.harness.cli import main
    for argv in json.loads(sys.argv[1]):
        with contextlib.suppress(SystemExit):
            main(argv)
        print("end of command", flush=True)
"""
"""Runs several commands in one process, because imports take most of their time."""


@pytest.mark.slow
def test_no_command_sends_a_terminal_what_it_would_obey(tmp_path: Path) -> None:
    builder = good()
    builder.ops[3].error = HOSTILE
    builder.write(tmp_path / f"{HOSTILE}.jsonl")
    (tmp_path / "schedule.json").write_text(json.dumps({"faults": [{"id": HOSTILE, "type": "kill"}]}))
    paths = {
        "history": tmp_path / f"{HOSTILE}.jsonl",
        "missing": tmp_path / f"{HOSTILE}.none",
        "schedule": tmp_path / "schedule.json",
    }
    commands = [[word.format(**paths) for word in argv] for argv in COMMANDS]
    with Terminal([sys.executable, "-c", RUN_EACH, json.dumps(commands)], columns=2000) as terminal:
        assert terminal.ended() == 0
        *outputs, _ = terminal.sent.split("end of command")
    own_colors = r"\x1b\[1;3[123]m(?=PASSED|FAILED|INCONCLUSIVE)(.*?)\x1b\[0m"
    for argv, output in zip(COMMANDS, outputs, strict=True):
        assert not set(re.sub(own_colors, r"\1", output)) & set("\x1b\x07\x9b\u202e"), (argv, output)
        assert "owned" in output, argv


def test_what_json_prints_says_the_same_escaped_or_not(tmp_path: Path) -> None:
    builder = good()
    builder.write(tmp_path / f"{HOSTILE}.jsonl")
    done = subprocess.run(
        [*ONETHRONE, "check", "--json", str(tmp_path / f"{HOSTILE}.jsonl")], capture_output=True, text=True, check=False
    )
    assert "\u202e" not in done.stdout
    assert json.loads(done.stdout)["run"]["history"] == str(tmp_path / f"{HOSTILE}.jsonl")


def test_an_escape_is_how_json_has_the_character() -> None:
    text = HOSTILE + "\U000e0001\udc9b"
    assert printable(HOSTILE) == ESCAPED
    assert json.loads(f'"{printable(text)}"') == text
    assert printable("plain, \u00e4, \u4e2d\n\tnext") == "plain, \u00e4, \u4e2d\n\tnext"


@pytest.mark.slow
def test_text_that_the_streams_encoding_lacks_is_escaped_too(tmp_path: Path) -> None:
    env = {**os.environ, "PYTHONIOENCODING": "ascii"}
    done = subprocess.run(
        [*ONETHRONE, "check", str(tmp_path / "\u00e4\u202e")], capture_output=True, text=True, env=env, check=False
    )
    assert done.returncode == 254
    assert f"{tmp_path}/\\xe4\\u202e" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("argv", [("--help",), ("check", "{history}"), ("report", "{history}", "--to", "edn")])
def test_standard_output_that_is_full_is_said_by_its_name(tmp_path: Path, argv: tuple[str, ...]) -> None:
    good().write(tmp_path / "history.jsonl")
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [*ONETHRONE, *(word.format(history=tmp_path) for word in argv)],
            stdout=full, stderr=subprocess.PIPE, text=True, check=False,
        )  # fmt: skip
    assert done.returncode == 255
    assert done.stderr == "onethrone: standard output: no space left on device\n"


@pytest.mark.slow
def test_a_reader_that_went_away_is_not_complained_of(tmp_path: Path) -> None:
    good().write(tmp_path / "history.jsonl")
    for argv in (["check", str(tmp_path)], ["report", str(tmp_path), "--to", "edn"], ["--help"]):
        reading, writing = os.pipe()
        os.close(reading)
        done = subprocess.run([*ONETHRONE, *argv], stdout=writing, stderr=subprocess.PIPE, text=True, check=False)
        os.close(writing)
        assert (done.returncode, done.stderr) == (255, "")


@pytest.mark.slow
def test_a_pipe_that_breaks_inside_the_program_is_no_reader_that_went_away(tmp_path: Path) -> None:
    begin = """if True:
        import multiprocessing.resource_tracker as tracker
        def cannot_start(): raise BrokenPipeError(32, "Broken pipe")
        tracker.getfd = cannot_start
        from onethrone.harness.cli import main
        main()
    """
    done = subprocess.run(
        [sys.executable, "-c", begin, "simulate", "--seeds", "0:8", "--quiet", "--results", str(tmp_path)],
        capture_output=True, text=True, check=False, timeout=120,
    )  # fmt: skip
    assert done.returncode == 255
    assert done.stderr.startswith("onethrone: a child process died")
