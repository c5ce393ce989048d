"""Real ZooKeeper on hosts, given faults and checked: nothing that it does rightly is held against it.

ZooKeeper 3.8.0 does lose acknowledged values, in one of about thirty such runs: its followers log asynchronously while
they synchronize (ZOOKEEPER-4785 is one of the reports), and generated faults may kill a leader in that moment.  So a
run may fail with lost values, and then a second checker, which shares no code with the others, has to find the same.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import Op, read
from onethrone.checker.verdict import check
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.plugins.zookeeper.release import DEBIAN
from onethrone.plugins.zookeeper.txn_log import transactions
from tests.checker.referee.answers import VIOLATED
from tests.checker.referee.trial import referee_answer
from tests.plugins.incidents.importer import truth
from tests.support.injectors import STALL
from tests.support.lab_runs import uncertain_reasons

COMMAND = [
    sys.executable,
    "-c",
    "from onethrone.harness.cli import main; main()",
    "run",
    "--system",
    "zookeeper",
    "--json",
]
"""It is Debian's ZooKeeper, given as the jars of a release."""
FAST = ("tick_ms=500", "init_limit=4", "sync_limit=2", "max_notification_interval_ms=1000")

# At a load average of 36, the one-minute run took five minutes.
pytestmark = [pytest.mark.lab, pytest.mark.system, pytest.mark.catalog, pytest.mark.timeout(700)]


def stall(lab: Lab, host: str) -> None:
    """Nothing of the host's injector runs for a while: it measures what a starved host would."""
    stop = f"pid=$(cat /var/lib/onethrone/*/injector/pid) && {STALL}"
    subprocess.run(["ssh", "-F", lab.ssh_config, host, stop], check=True, timeout=60)


@pytest.fixture(scope="module")
def checked_run(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """A run of 60 s, and what `--json` says of it; n2 is stalled once, before the faults begin."""
    folder = tmp_path_factory.mktemp("zookeeper")
    history = folder / "results" / "current" / "history.jsonl"
    (folder / "release").mkdir()
    for jar in DEBIAN:
        shutil.copy(jar, folder / "release" / Path(jar).name.replace("zookeeper.", "zookeeper-3.8.0."))
    with Lab.up(3, folder / "lab") as lab:
        arguments = ["-F", str(lab.ssh_config), "--hosts", "n1,n2,n3", "--time-limit", "60", "--seed", "7"]
        arguments += ["--set", f"jars={folder / 'release'}"]
        arguments += [word for setting in FAST for word in ("--set", setting)]
        run = subprocess.Popen(
            [*COMMAND, *arguments, "--results", str(folder / "results")],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )  # fmt: skip
        try:
            until = time.monotonic() + 120
            while not (history.exists() and b'"phase"' in history.read_bytes()):
                assert run.poll() is None, run.communicate()
                assert time.monotonic() < until, "not within 120 s: the servers are started"
                time.sleep(0.05)
            stall(lab, "n2")
            output, progress = run.communicate(timeout=500)
        finally:
            run.kill()
    assert run.returncode in (0, 1, 2), progress + output
    result: dict[str, Any] = json.loads(output)
    return result


@pytest.fixture(scope="module")
def ops(checked_run: dict[str, Any]) -> list[Op]:
    return list(read(Path(checked_run["run"])))


def test_real_zookeeper_is_blamed_for_what_it_lost_and_of_nothing_else(
    checked_run: dict[str, Any], ops: list[Op]
) -> None:
    """docs/findings.md has both losses.  A run on a busy machine may be unknown, but then for that reason alone."""
    run = Path(checked_run["run"])
    if checked_run["valid"] == "unknown":
        assert not uncertain_reasons(check(run))
    results = json.loads((run / "results.json").read_text())["results"]
    violated = {guarantee for guarantee, result in results.items() if result["checked"] and result["valid"] is False}
    assert results["votes"]["checked"]
    cuts = (host for op in ops if op.f == "power-cut" for host in op.value.get("evidence", {}).values())
    others = ((host.get("lost_files", 0), [f for f in host.get("files", ()) if "Epoch" not in f]) for host in cuts)
    if any(lost > len(named) for lost, named in others):  # only a few files are named
        violated -= {"stored", "epochs", "votes", "unique-leader"}
    assert violated <= {"durability", "linearizable"}, checked_run["summary"]
    assert ("durability" in violated) is (referee_answer(run / "history.jsonl", "durability") == VIOLATED), checked_run[
        "summary"
    ]


def test_it_was_put_to_the_test(checked_run: dict[str, Any], ops: list[Op]) -> None:
    """How many faults fit into the minute depends on the machine.  The first burst and the last partition always do."""
    if "stopped_early" not in ops[-1].value:  # a power cut can make ZooKeeper forget its epoch
        assert sum(checked_run["counts"]["faults_verified"].values()) >= 6
        assert len(checked_run["counts"]["faults_verified"]) >= 4
        assert len({op.value["epoch"] for op in ops if op.f == "state" and op.value["established"]}) >= 3
    assert {"FOLLOWING", "LEADING"} <= {op.value["role"] for op in ops if op.f == "state"}
    written = [op for op in ops if isinstance(op.process, int) and op.f == "create" and op.type == "ok"]
    assert len(written) >= 20


def test_its_version_is_known_and_what_it_left_on_its_disks_was_inspected(
    checked_run: dict[str, Any], ops: list[Op]
) -> None:
    assert ops[0].value["settings"]["version"].startswith("3.8.0")
    run = Path(checked_run["run"])
    for host in ("n1", "n2", "n3"):
        logs = (run / host / "data").glob("log.*")
        assert sum(len(list(transactions(log.read_bytes()))) for log in logs) >= 20
    assert "cannot inspect" not in (run / "controller.log").read_text()


def test_no_line_of_its_log_is_unreadable_that_no_kill_cut(ops: list[Op]) -> None:
    killed = [op for op in ops if op.f == "stopped" and op.value["how"] == "signal"]
    assert len([op for op in ops if op.f == "unreadable"]) <= len(killed)


def test_a_host_that_stood_still_is_in_the_history_when_it_did_and_in_the_verdicts_notes(
    checked_run: dict[str, Any], ops: list[Op]
) -> None:
    starved = [op for op in ops if op.process == "n2" and op.f == "starved"]
    recovered = [op for op in ops if op.process == "n2" and op.f == "recovered"]
    assert starved
    assert max(op.value["longest_ns"] for op in recovered) > 400_000_000
    for begin, end in zip(starved, recovered, strict=False):
        assert begin.host_time is None, "dated back: it has no place among the reports of its host's clock"
        assert begin.time_error is not None
        lasted, off = end.value["lasted_ns"], (begin.time_error or 0) + (end.time_error or 0)
        assert abs((end.time - begin.time) - lasted) <= off
    notes = json.loads((Path(checked_run["run"]) / "results.json").read_text())["notes"]
    assert any("n2" in note and "CPU" in note for note in notes)


def test_its_logs_alone_give_the_same_leaders(checked_run: dict[str, Any], tmp_path: Path) -> None:
    """One host's clock is 5 s ahead. The suite `incidents` tries other offsets."""
    truth.assert_same_leaders(Path(checked_run["run"]), 5.0, tmp_path)


def test_a_second_leader_that_is_forged_in_its_logs_is_found(checked_run: dict[str, Any], tmp_path: Path) -> None:
    truth.assert_forgery_is_found(Path(checked_run["run"]), tmp_path)
