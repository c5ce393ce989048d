"""Runs of six systems, in which each fault type strikes the leader once."""

from __future__ import annotations

from pathlib import Path
from typing import Any, NamedTuple

import onethrone


class Target(NamedTuple):
    detect_s: int
    """About how long the followers wait for a silent leader."""
    settings: dict[str, Any]
    """What it takes to have the timeouts that the system ships with."""
    lacks: tuple[str, ...] = ()


TARGETS = {
    "etcd": Target(2, {}),
    "zookeeper": Target(10, {"tick_ms": 2000, "init_limit": 10, "sync_limit": 5}),
    "nats": Target(9, {"streams": 2}, ("remove-member",)),
    "nomad": Target(3, {}, ("remove-member", "new-address", "dns")),
    "consul": Target(12, {}, ("remove-member", "new-address", "dns")),
    "mongodb": Target(11, {}),
}


def schedule(target: Target) -> list[dict[str, Any]]:
    long_ms = 1500 * target.detect_s
    faults: list[dict[str, Any]] = [
        {"type": "kill"},
        {"type": "disk-slow", "delay_ms": 600_000},
        {"type": "pause"},
        {"type": "delay", "delay_ms": long_ms},
        {"type": "new-address", "late_s": 2},
        {"type": "partition"},
        {"type": "cpu-throttle", "percent": 5, "period_ms": long_ms},
        {"type": "disk-slow", "delay_ms": long_ms // 2},
        {"type": "loss", "percent": 80},
        {"type": "dns", "answer": "nxdomain", "targets": "all", "id": "dns"},
        {"type": "kill", "with": "dns", "for": 2},
        {"type": "remove-member", "min_voters": 2},
    ]
    usual = {"targets": "leader", "for": target.detect_s * 1.5 + 3}
    return [usual | fault for fault in faults if not {fault["type"], fault.get("with")} & {*target.lacks}]


def record(system: str, folder: Path) -> Path:
    """The system's run in `folder`, which is made only if there is none."""
    latest = folder / system / "latest"
    if not (latest / "results.json").exists():
        target = TARGETS[system]
        onethrone.run(system, hosts="lab:3", schedule=schedule(target), settings=target.settings, results=folder)
    return latest
