"""Runs that attach to an existing ZooKeeper ensemble, and what they change on its hosts."""

from __future__ import annotations

import difflib
import json
import subprocess
from pathlib import Path
from typing import Any

from onethrone.checker.verdict import check
from onethrone.harness.hosts.ssh.remote import Remote
from tests.support.processes import ONETHRONE

HOSTS = ("n1", "n2", "n3")


def changes(before: dict[str, list[str]], after: dict[str, list[str]]) -> list[str]:
    """Each line that came or went."""
    return [
        line
        for host, lines in before.items()
        for line in difflib.unified_diff(lines, after[host], host, host, n=0, lineterm="")
    ]


def serves(config: Path) -> bool:
    """Whether every server follows a leader, or is it."""
    modes = []
    for host in HOSTS:
        with Remote(host, config) as remote:
            modes.append(remote.run("echo srvr | nc -w 2 127.0.0.1 2181 | grep Mode", check=False).text)
    return sorted(modes) == ["Mode: follower", "Mode: follower", "Mode: leader"]


def plan(
    config: Path,
    folder: Path,
    attach: str = 'unit = "zookeeper.service"',
    system: str = "zookeeper",
    heal_after_s: float = 60,
) -> Path:
    """Writes a plan without long partitions, after which ZooKeeper's election really stalls (docs/findings.md)."""
    file = folder / "plan.toml"
    file.write_text(
        f"""
        name = "attached"
        seed = 7
        system = "{system}"
        [attach]
        {attach}
        [hosts]
        names = ["n1", "n2", "n3"]
        ssh_config = "{config}"
        allowed = ["n1", "n2", "n3"]
        [nemesis]
        heal_after_s = {heal_after_s}
        scenarios = ["random-faults", "failover", "uncommitted-tail", "stale-voter"]
        """
    )
    return file


def run(plan: Path, *argv: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*ONETHRONE, "run", "--plan", str(plan), "--results", str(plan.parent / "results"), *argv],
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )


def verdict(done: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    """The run passed, or is inconclusive only because the machine was busy."""
    assert done.returncode in (0, 2), done.stderr + done.stdout
    result: dict[str, Any] = json.loads(done.stdout)
    assert not result["violations"], result
    if result["valid"] == "unknown":
        assert "starved" in {reason.code for reason in check(Path(result["run"])).inconclusive}, result["summary"]
    return result
