"""Histories of a cluster with the supporting service `api`, which has a health check."""

from __future__ import annotations

from typing import Any

from tests.checker.history_builder import HistoryBuilder

RECOVERED_S = 10
"""When full recovery begins. The only fault lasts from 5 s to 7 s."""


def with_api(*, has_leader: bool = True, **run: Any) -> HistoryBuilder:
    """A run in which `api` starts at 0 s, and passes its first check at 1 s. It has no end yet."""
    ensemble: dict[str, Any] = {f"n{sid}": {"sid": sid} for sid in (1, 2, 3)}
    ensemble["api"] = {"sid": 4, "role": "service", "name": "api", "used_by": []}
    builder = HistoryBuilder(3, ensemble=ensemble, **run)
    builder.add("controller", "info", "health", {"host": "api", "status": "starting"}, at=0)
    if has_leader:
        builder.elect("n3", epoch=1, at=0.5)
    passes(builder, 1)
    builder.phase("storm", at=4)
    builder.fault("f1", "pause", [{"paused": ["n1"]}], begin=5, end=7, hosts=["n1"])
    builder.phase("everyone", at=RECOVERED_S)
    return builder


def passes(builder: HistoryBuilder, at: float, host: str = "api") -> None:
    builder.add("controller", "info", "health", {"host": host, "status": "healthy", "passed": True, "code": 0}, at=at)


def fails(builder: HistoryBuilder, *times: float, host: str = "api") -> None:
    """Docker's status stays "healthy", as it does with a high `retries`."""
    value = {"host": host, "status": "healthy", "passed": False, "code": 22, "output": "HTTP 503"}
    for at in times:
        builder.add("controller", "info", "health", value, at=at)


def exits(builder: HistoryBuilder, at: float, **how: Any) -> None:
    stopped = {"how": "exit", "code": 1, "last_lines": ["connection lost"], **how}
    builder.add("controller", "info", "health", {"host": "api", "status": "stopped"}, at=at)
    builder.add("controller", "info", "service-exited", {"service": "api", "exit": stopped}, at=at)


def ended(builder: HistoryBuilder, at: float = 100) -> HistoryBuilder:
    builder.phase("end", at=at)
    builder.end(at=at + 1)
    return builder
