"""Builds histories in which members join and leave."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.checker.history_builder import HistoryBuilder

THREE, FOUR = "n1 n2 n3", "n1 n2 n3 n4"


class Changes(HistoryBuilder):
    """n3 leads n1 and n2, and has acknowledged the value 1.  n4 and n5 are spares.  The fault phase ends at 30 s."""

    def __init__(self, **run: Any) -> None:
        ensemble = {f"n{sid}": {"sid": sid, "role": "participant" if sid <= 3 else "spare"} for sid in range(1, 6)}
        super().__init__(3, ensemble=ensemble, **{"known_limits": [], **run})
        self.elect("n3", epoch=1, at=0.5)
        self.hosts += ["n4", "n5"]
        self.create(1, at=1, server="n3")
        self.phase("storm", at=1.5)
        self.fault("first", "pause", [{"paused": ["n1"]}], begin=1.6, end=1.7)

    def step(self, action: str, host: str, at: float, answer: str = "ok", took: float = 0.1, **fields: Any) -> None:
        value = {"change": f"{action}-{host}-{at}", "action": action, "host": host, **fields}
        self.add("controller", "invoke", "reconfigure", value, at=at)
        self.add("controller", answer, "reconfigure", value, at=at + took)

    def lists(self, servers: str, voters: str, at: float, learners: str = "") -> None:
        for host in servers.split():
            self.add(host, "info", "members", {"voters": voters.split(), "learners": learners.split()}, at=at)

    def start_empty(self, host: str, at: float) -> None:
        self.epochs[host], self.zxid[host] = (0, 0), 0
        self.started(host, at)
        self.state(host, at=at + 0.01)

    def join(self, host: str, at: float, action: str = "add-voter", **fields: Any) -> None:
        """The change stays undecided until the servers list it."""
        self.step(action, host, at, **{"empty": True, **fields})
        self.start_empty(host, at + 0.02)
        self.follow(host, "n3", 1, at + 0.05)

    def remove(self, host: str, at: float, remaining: str) -> None:
        self.step("remove", host, at)
        self.lists(remaining, remaining, at + 0.2)

    def exits(self, host: str, at: float, **fields: Any) -> None:
        self.add(host, "info", "stopped", {"how": "exit", "code": 1, **fields}, at=at)

    def look(self, hosts: str, at: float) -> None:
        for host in hosts.split():
            self.state(host, at=at)

    def finish(self, readers: str) -> None:
        for phase, at in (("majority", 30), ("everyone", 31), ("end", 32)):
            self.phase(phase, at)
        for n, host in enumerate(readers.split()):
            self.read_all(host, [[1, 1]], at=32.1 + n / 10)
        self.end(at=33)

    def answer(self, folder: Path, readers: str) -> str:
        """Ends the run.  Returns "passed", or the verdict with the codes of its violations or else of its
        uncertainties.
        """
        self.finish(readers)
        verdict = self.check(folder)
        if verdict.valid is True:
            return "passed"
        violated = {violation.code for result in verdict.results if result.checked for violation in result.violations}
        uncertainties = {reason.code for reason in verdict.inconclusive} - {"not-tested"}
        return f"{'inconclusive' if verdict.valid else 'failed'}: {' '.join(sorted(violated or uncertainties))}"
