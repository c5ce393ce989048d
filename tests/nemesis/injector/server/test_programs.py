"""One program of a server is paused or killed (nemesis/injector/server/programs.py)."""

from __future__ import annotations

import pytest

from tests.support.injectors import DEADLINE_S, DIRECTORY, RUNNING, Ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]

# A supervisor, which prints the number of each `sleep` that it starts.
SUPERVISOR = """
import subprocess
while True:
    child = subprocess.Popen(["sleep", "600"])
    print(child.pid)
    child.wait()
"""


def children(one: Ensemble, count: int = 1) -> list[int]:
    def started() -> list[int]:
        pids = list(map(int, one.sh("n1", f"cat {DIRECTORY}/out").split()))
        return pids if len(pids) >= count else []

    return list(wait_for(started, "the supervisor has started its program"))


def start(one: Ensemble) -> tuple[int, int]:
    one.sh("n1", f"rm -f {DIRECTORY}/out")
    return one.start("n1", SUPERVISOR), children(one)[0]


def test_a_paused_program_stays_so_through_other_faults_and_a_restart(one: Ensemble) -> None:
    server, program = start(one)
    refusal = one.injectors["n1"].request("pause", DEADLINE_S, fault="f0", process="patroni")
    assert "no process named patroni; its processes are: python3, sleep" in refusal.error
    assert one.ask("n1", "pause", fault="f1", process="sleep") == {"pids": [program], "states": ["T"]}
    for do, params in (("pause", {}), ("throttle", {"percent": 50, "period_ms": 100})):
        one.ask("n1", do, fault="f2", **params)
        one.ask("n1", "undo", fault="f2")
        assert (one.state("n1", server) in RUNNING, one.state("n1", program)) == (True, "T")
    one.sh("n1", f"kill -9 {program}")
    successor = children(one, 2)[1]
    wait_for(lambda: one.state("n1", successor) == "T", "the new process is stopped")
    one.ask("n1", "undo", fault="f1")
    assert one.state("n1", successor) in RUNNING


def test_a_killed_program_is_kept_down_until_its_server_is_restarted(one: Ensemble) -> None:
    server, _ = start(one)
    assert not one.ask("n1", "kill", fault="f1", process="sleep")["gone"]
    children(one, 3)
    assert one.state("n1", server) in RUNNING
    assert one.ask("n1", "undo", fault="f1")["pid"] != server
    assert one.ask("n1", "kill", fault="f2", process="python3")["gone"]
