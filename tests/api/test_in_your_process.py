"""`onethrone.run` leaves its caller's process alone."""

from __future__ import annotations

import logging
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import onethrone
from onethrone.harness.util.process.embedding import embedded
from onethrone.harness.util.terminal.progress import LOG, LogFile
from tests.support.lab_runs import faults, until
from tests.support.processes import wait_for_exit

CALLER = """
import logging, os, signal, sys, threading
import onethrone

def state():
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    loggers = [(log.level, [*log.handlers]) for log in (logging.root, logging.getLogger("paramiko"))]
    return handlers, loggers, [*sys.path], {**os.environ}, os.getcwd()

class Watcher(logging.Handler):
    def emit(self, record):
        states.append(state())

signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs ignore it
logging.getLogger("onethrone").addHandler(Watcher())
states = [state()]
try:
    onethrone.run(settings={"tick_ms": 500}, schedule=[{"type": "pause", "targets": "leader", "for_s": 500}])
except KeyboardInterrupt as interrupt:
    assert len(states) > 5 and all(other == states[0] for other in [*states, state()])
    print(interrupt)
"""


@pytest.mark.parametrize(("level", "seen"), [("WARNING", ["warning"]), ("INFO", ["first", "second", "warning"])])
def test_logs_of_runs_reach_the_callers_handlers_only_at_its_level(
    level: str, seen: list[str], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(level)
    caplog.handler.setLevel(logging.NOTSET)  # as `logging.basicConfig` leaves it
    first, second = LogFile(tmp_path / "first"), LogFile(tmp_path / "second")
    with embedded():
        before = (LOG.level, LOG.propagate, [*LOG.handlers])
        first.__enter__()
        LOG.info("first")
        with second:
            first.__exit__()  # runs in two threads end in any order
            LOG.info("second")
            LOG.warning("warning")
    assert caplog.messages == seen
    assert (LOG.level, LOG.propagate, LOG.handlers) == before
    assert [len((tmp_path / name).read_text().splitlines()) for name in ("first", "second")] == [1, 2]


@pytest.mark.lab
@pytest.mark.slow
def test_a_silent_run_is_healed_and_checked_before_ctrl_c_reaches_its_caller(tmp_path: Path) -> None:
    history = tmp_path / "results/current/history.jsonl"
    with subprocess.Popen(
        [sys.executable, "-c", CALLER], cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as caller:
        try:
            until(lambda: caller.poll() is not None or (history.exists() and bool(faults(history, "ok"))), 240, "pause")
        finally:
            caller.send_signal(signal.SIGINT)
        stdout, stderr = wait_for_exit(caller, 240)
    assert (caller.returncode, stderr) == (0, "")
    run = onethrone.load(tmp_path / "results/latest")
    assert stdout == f"Partial results are in {run.folder}.\n"
    assert "ended-early" in [reason.code for reason in run.uncertainties]
    assert [op.value["step"] for op in run.ops() if op.process == "nemesis" and op.type == "ok"] == ["start", "stop"]
    assert "f1 pause" in (run.folder / "controller.log").read_text()
