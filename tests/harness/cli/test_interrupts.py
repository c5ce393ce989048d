"""Ctrl-C, whenever it comes, ends a command soon, without a traceback, and with no figures of what never happened."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.journeys.command import onethrone
from tests.support.simulations import killed_leader

BEGIN = """if True:
    import os, signal, sys
    class Here:
        def find_spec(self, name, path=None, target=None):
            if name == {module!r}:
                sys.meta_path.remove(here)
                os.kill(os.getpid(), signal.SIGINT)
    here = Here()
    sys.meta_path.insert(0, here)
    from onethrone.harness.cli import main
    main()
"""
"""Interrupts itself at the import of a module."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "module",
    [
        "onethrone.harness.cli.commands",
        "click",
        "onethrone.harness.cli.options",
        "onethrone.harness.cli.simulate",
        "onethrone.nemesis.schedule",
    ],
)
def test_ctrl_c_while_modules_are_loaded_prints_no_traceback(tmp_path: Path, module: str) -> None:
    argv = ["simulate", "--seeds", "0:1000", "--results", str(tmp_path)]
    result = subprocess.run(
        [sys.executable, "-c", BEGIN.format(module=module), *argv],
        capture_output=True, text=True, check=False, timeout=60,
    )  # fmt: skip
    assert result.returncode in (-signal.SIGINT, 130)
    assert result.stderr.strip() in ("", "onethrone: interrupted")
    assert result.stdout == ""


@pytest.mark.slow
def test_many_seeds_that_are_interrupted_before_the_first_batch_end_at_once_and_tell_nothing(tmp_path: Path) -> None:
    hold = """if True:
        import onethrone.harness.simulator.sweep as sweep
        def hold(*waited, **how):  # the batches are handed out, and each would take minutes
            if sweep.wait is hold:
                print("waiting", file=sys.stderr, flush=True)
                sweep.wait = wait
            return wait(*waited, **how)
        import sys
        wait, sweep.wait = sweep.wait, hold
        from onethrone.harness.cli import main
        main()
    """
    schedule = tmp_path / "a-day.json"  # generating faults for a whole day would take seconds
    replace(killed_leader(), duration_s=86400.0).save(schedule)
    argv = ["simulate", "--seeds", "0:1000", "--schedule", str(schedule), "--jobs", "2", "--results", str(tmp_path)]
    with subprocess.Popen(
        [sys.executable, "-c", hold, *argv, "--quiet"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stderr is not None
        assert process.stderr.readline() == "waiting\n"
        process.send_signal(signal.SIGINT)
        stdout, stderr = process.communicate(timeout=60)
    assert stdout == "INCONCLUSIVE: the simulation was interrupted.\n  Tested      0 seeds, 0 s of simulated time\n"
    assert stderr == ""
    assert process.returncode == 130


@pytest.mark.slow
def test_the_search_for_all_bugs_ends_at_once_when_it_is_interrupted(tmp_path: Path) -> None:
    hold = """if True:
        import sys
        import onethrone.harness.simulator.bug_search as bug_search
        from onethrone.harness.util.process import signals
        completed = signals.completed
        def hold(futures):  # the only worker is at a bug that it does not find
            print("waiting", file=sys.stderr, flush=True)
            yield from completed(futures)
        signals.completed = hold
        bug_search.bugs.names = lambda: ["stale-promises-counted"]
        from onethrone.harness.cli import main
        main()
    """
    argv = ["simulate", "--bug", "all", "--seeds", "0:1000000", "--jobs", "1", "--quiet"]
    with subprocess.Popen(
        [sys.executable, "-c", hold, *argv, "--results", str(tmp_path)],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    ) as process:  # fmt: skip
        assert process.stderr is not None
        assert process.stderr.readline() == "waiting\n"
        process.send_signal(signal.SIGINT)
        stdout, stderr = process.communicate(timeout=30)
    assert (stdout, stderr.strip()) == ("", "onethrone: interrupted")
    assert process.returncode == 130


def test_an_error_is_json_too_where_json_is_asked_for(tmp_path: Path) -> None:
    for argv in (
        ["check", "--json"],
        ["replay", "--json"],
        ["report", "--json"],
        ["simulate", "--json", "--schedule"],
    ):
        result = onethrone(*argv, tmp_path / "none").expect(254)
        (error,) = json.loads(result.stdout).values()
        assert str(tmp_path / "none") in error
        assert error in result.stderr
