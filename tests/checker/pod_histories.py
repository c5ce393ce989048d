"""Builds the histories of runs on Kubernetes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder, good

LIVENESS = {"name": "liveness", "action": "GET :2379/health", "period_s": 2}
PANIC = ["panic: tocommit(9) is out of range"]


def cluster() -> HistoryBuilder:
    """Returns a history in which n2 leads, and which goes on from 8 s."""
    builder = good(kubernetes=True)
    builder.entries = [entry for entry in builder.entries if entry[0] < 8]
    return builder


def kubelet(builder: HistoryBuilder, event: str, at: float, host: str = "n1", **fields: Any) -> None:
    builder.add("controller", "info", "kubelet", {"host": host, "event": event, **fields}, at=at)


def stops(builder: HistoryBuilder, at: float, asked: str | None = None, host: str = "n1") -> None:
    builder.add(host, "info", "stopped", {"asked": asked, "pid": at}, at=at)
    kubelet(builder, "stopped", at, host, exit={"asked": asked})


def exited(builder: HistoryBuilder, at: float, code: int, lines: list[str] | None = None, **fields: Any) -> None:
    kubelet(builder, "exited", at, exit={"how": "exit", "code": code, "last_lines": lines or []}, **fields)


def returns(builder: HistoryBuilder, at: float, host: str = "n1", epoch: int = 2) -> None:
    kubelet(builder, "started", at, host)
    builder.started(host, at + 0.1)
    builder.follow(host, "n2", epoch, at + 0.5)


def killed(until: float = 12) -> HistoryBuilder:
    builder = cluster()
    builder.fault("f3", "kill", [{"down": ["n1"]}], 10, until, hosts=["n1"])
    stops(builder, 10.01, "kill")
    return builder


def checked(builder: HistoryBuilder, folder: Path, end_s: float = 200) -> Verdict:
    builder.phase("end", at=end_s)
    for host in builder.hosts:
        builder.read_all(host, [[1, 5]], at=end_s + 0.1)
    builder.end(at=end_s + 1)
    return builder.check(folder)
