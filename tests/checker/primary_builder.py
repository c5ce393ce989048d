"""Short histories of a primary and its replicas.  n1 is the first primary, and d1 to d3 are the coordinators."""

from __future__ import annotations

from typing import Any

from tests.checker.history_builder import HistoryBuilder

DEADLINES = {"convergence_s": 10, "stepping_down_s": 5, "detection_s": 1}
COORDINATORS = ["d1", "d2", "d3"]
LOCK: dict[str, Any] = {"holds_lock": True}


class PrimaryHistoryBuilder(HistoryBuilder):
    def __init__(self, n: int = 2, run: dict[str, Any] | None = None, **replication: Any) -> None:
        ensemble: dict[str, Any] = {f"n{sid}": {"sid": sid} for sid in range(1, n + 1)}
        ensemble |= {host: {"sid": 10 + n, "role": "service", "name": host} for n, host in enumerate(COORDINATORS)}
        ensemble |= (run or {}).get("ensemble", {})
        usual = {
            "unjudged": ["durability", "unique-leader", "epochs", "evidence"],
            "known_limits": [],
            "bounds": DEADLINES,
        }
        fields = usual | (run or {}) | {"ensemble": ensemble}
        super().__init__(n, replication={"deciders": COORDINATORS} | replication, **fields)
        self.promote("n1", 0.5, *self.hosts[1:])

    def promote(self, host: str, at: float, *replicas: str) -> None:
        self.add(host, "info", "state", {"role": "LEADING", "established": True, "epoch_inferred": True}, at=at)
        for replica in replicas:
            self.streams(replica, host, at + 0.1)

    def streams(self, host: str, primary: str, at: float) -> None:
        self.add(host, "info", "state", {"role": "FOLLOWING", "leader": self.sid(primary)}, at=at)

    def idles(self, hosts: str, at: float) -> None:
        for host in hosts.split():
            self.add(host, "info", "state", {"role": "LOOKING"}, at=at)

    def hit(self, effects: Any, begin: float, end: float | None = None) -> None:
        self.fault(f"f{len(self.entries)}", "some", effects, begin, end)

    def kill(self, host: str, begin: float, end: float | None = None) -> None:
        self.hit([{"down": [host]}], begin, end)
        if host in self.hosts:
            self.stopped(host, begin + 0.01)
            if end is not None:
                self.started(host, end + 0.01)
                self.idles(host, end + 0.1)

    def writes(self, server: Any, first: int, since: int, until: int, type: str = "ok") -> None:
        """One write a second."""
        for second in range(since, until):
            self.create(first + second - since, second + 0.25, type, server)

    def finish(self, at: float = 60, /, **lists: list[list[int]]) -> PrimaryHistoryBuilder:
        for delay, phase in enumerate(("majority", "everyone", "end")):
            self.phase(phase, at + delay)
        for host, ranges in lists.items():
            self.read_all(host, ranges, at + 2.5)
        self.end(at + 3)
        return self


def behind_proxy(
    back_at: int, *, via: str = "lb:5000", fails_at: int = 10, heals: bool = True, **run: Any
) -> PrimaryHistoryBuilder:
    """n2 replaces n1 at 14 s, and takes writes until 200 s.  The application's writes fail until `back_at`."""
    builder = PrimaryHistoryBuilder(
        run={"ensemble": {"lb": {"sid": 20, "role": "service", "name": "lb", "used_by": []}}, **run}
    )
    builder.writes("n1", 1, 1, 10)
    builder.kill("n1", 10, 20 if heals else None)
    builder.promote("n2", 14)
    builder.writes("n2", 15, 15, 202)
    if heals:
        builder.streams("n1", "n2", 21)
    for second in range(1, 202):
        error = "read-only" if fails_at <= second < back_at else None
        builder.add(9, "invoke", "create", 1000 + second, at=second + 0.5, via=via)
        builder.add(9, "fail" if error else "ok", "create", 1000 + second, at=second + 0.6, via=via, error=error)
    return builder
