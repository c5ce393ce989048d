"""docs/writing-a-system.md, followed to the letter: real Redis Sentinels come to a verdict by a file alone."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.plan.file import load
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.results.run_op import run_value
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node, StateReport
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.system]

PAGE = (ROOT / "docs/writing-a-system.md").read_text()
EXAMPLE = "examples/redis-sentinel.toml"
HOSTS = ("n1", "n2", "n3")

WALK = PAGE[: PAGE.index("## Poll instead")]
FILE = "\n".join(re.findall(r"^```toml\n(.*?)^```", WALK, re.MULTILINE | re.DOTALL))
COMMANDS = [line[2:] for line in WALK.splitlines() if line.startswith("$ onethrone ")]


def onethrone(folder: Path, command: str) -> subprocess.CompletedProcess[str]:
    """A command of the page, in a folder that has the file of the page."""
    arguments = shlex.split(command)[1:]
    program = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", *arguments]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return subprocess.run(
        program, cwd=folder, env=environment, capture_output=True, text=True, timeout=240, check=False
    )


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of the run that the page shows."""
    folder = tmp_path_factory.mktemp("reader")
    (folder / "examples").mkdir()
    (folder / EXAMPLE).write_text(FILE)
    (command,) = (command for command in COMMANDS if command.startswith("onethrone run"))
    process = onethrone(folder, f"{command} --seed 5")
    assert process.returncode in (0, 2), process.stdout + process.stderr
    return (folder / "results/latest").resolve()


def test_the_example_is_the_file_of_the_page() -> None:
    assert tomllib.loads(FILE) == tomllib.loads((ROOT / EXAMPLE).read_text())


def test_sentinels_come_to_a_verdict_on_what_the_file_claims(run: Path) -> None:
    """A run on a busy machine may be unknown, but then for that reason alone."""
    verdict = check(run)
    assert verdict.valid is True or all("CPU time" in reason for reason in verdict.reasons), verdict.reasons
    assert {result.name for result in verdict.results if result.judged} == {"unique-leader", "votes"}
    assert sum(verdict.counts["faults_verified"].values()) >= 3
    assert "not judged: redis-sentinel does not claim it" in (run / "report.html").read_text()


def test_the_folder_of_the_run_is_all_that_a_rerun_needs(run: Path) -> None:
    system = load(run / "plan.toml").system
    assert system == str(run / "redis-sentinel.toml")
    assert Path(system).read_text() == FILE


def test_the_log_of_the_run_explains_each_matching_line(run: Path) -> None:
    command = next(command for command in COMMANDS if "--log results/latest" in command)
    process = onethrone(run.parents[2], command)
    assert process.returncode == 0, process.stdout + process.stderr
    assert re.search(r"^line \d+: leads epoch 1\n.*\+elected-leader master main", process.stdout, re.MULTILINE)


def judged(logs: dict[str, str], folder: Path) -> Verdict:
    """The verdict on servers that print these logs, one after the other."""
    ensemble = Ensemble({host: Node(host, sid) for sid, host in enumerate(HOSTS, 1)})
    system = registry.create(str(ROOT / EXAMPLE), None, ensemble)
    sids = {system.identity(host): node.sid for host, node in ensemble.nodes.items()}
    folder.mkdir()
    record = Recorder(folder / "history.jsonl")
    record.note("controller", "info", "run", run_value("forged", 1, system, ensemble))
    for host, log in logs.items():
        parser = system.log_parser(host)
        for line in log.splitlines():
            for report in parser.parse(line):
                if isinstance(report, StateReport):
                    record.note(host, "info", "state", report.value(ensemble.nodes[host].sid, sids))
    record.note("controller", "info", "end", {"complete": True, "streams": {}})
    record.close()
    return check(folder)


def test_a_second_leader_in_a_forged_log_breaks_the_promise(run: Path, tmp_path: Path) -> None:
    logs = {host: (run / host / "server.log").read_text() for host in HOSTS}
    assert judged(logs, tmp_path / "true").violations == []
    led = next(op.value["epoch"] for op in read(run) if op.f == "state" and op.value["established"])
    thief = "n2" if f"+vote-for-leader {'0' * 39}1 {led}" in logs["n1"] else "n1"
    own = f"{'0' * 39}{HOSTS.index(thief) + 1}"
    logs[thief] += f"# +vote-for-leader {own} {led}\n# +elected-leader master main 10.0.0.1 6379\n"
    verdict = judged(logs, tmp_path / "forged")
    assert verdict.valid is False
    assert f"epoch {led} has two established leaders" in "\n".join(v.message for v in verdict.violations)
