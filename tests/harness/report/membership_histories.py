"""Forged histories of a Raft cluster whose members change."""

from __future__ import annotations

from typing import Any

from tests.checker.history_builder import HistoryBuilder, partition

DEADLINES = {"detection_s": 1, "convergence_s": 5, "stepping_down_s": 30}


class Changing(HistoryBuilder):
    """n1 leads n2 and n3 in term 2 from 1 s on, and n4 and n5 are spares."""

    def __init__(self) -> None:
        ensemble = {f"n{sid}": {"sid": sid, "role": "participant" if sid <= 3 else "spare"} for sid in range(1, 6)}
        words = {"epoch": "term", "looking": "looking for a leader"}
        unchecked = ["evidence", "durability"]
        super().__init__(3, ensemble=ensemble, vocabulary=words, unjudged=unchecked, bounds=DEADLINES, known_limits=[])
        self.hosts = list(ensemble)
        self.wins("n1", 2, "n2 n3", at=1)
        self.phase("storm", at=2)

    def says(self, host: str, role: str, at: float, **fields: Any) -> None:
        self.add(host, "info", "state", {"sid": self.sid(host), "role": role, **fields}, at=at)

    def campaigns(self, host: str, term: int, at: float) -> None:
        self.says(host, "LOOKING", at, granted={"epoch": term, "to": self.sid(host)})

    def wins(self, leader: str, term: int, followers: str, at: float) -> None:
        self.says(leader, "LEADING", at, epoch=term, established=True)
        for host in followers.split():
            self.says(host, "FOLLOWING", at + 0.01, leader=self.sid(leader), epoch=term)

    def change(self, name: str, action: str, host: str, at: float, outcome: str = "ok", **fields: Any) -> None:
        """One step, in a fault of its own, which is answered after 200 ms."""
        fault_type = "remove-member" if action == "remove" else "add-member"
        value = {"fault": name, "hosts": [host], "targets": [host], "effects": [], "evidence": {host: {"done": True}}}
        for step, type, after in [
            ("start", "invoke", 0),
            ("start", "ok", 0.3),
            ("stop", "invoke", 0.4),
            ("stop", "ok", 0.4),
        ]:
            self.add("nemesis", type, fault_type, value | {"step": step}, at=at + after)
        change = {"change": f"{name}.1", "action": action, "host": host, "fault": name, "empty": "add" in action}
        self.add("controller", "invoke", "reconfigure", change, at=at)
        self.add("controller", outcome, "reconfigure", change, at=at + 0.2, **fields)

    def lists(self, reporters: str, voters: str, at: float, learners: str = "") -> None:
        for host in reporters.split():
            self.add(host, "info", "members", {"voters": voters.split(), "learners": learners.split()}, at=at)

    def joins(self, host: str, at: float) -> None:
        self.started(host, at=at)
        self.says(host, "FOLLOWING", at + 0.3, leader=1, epoch=2)

    def finish(self, at: float = 30) -> Changing:
        for later, phase in enumerate(("majority", "everyone", "end")):
            self.phase(phase, at=at + later)
        self.end(at=at + 3)
        return self


def leader_replaced() -> Changing:
    """n4 joins as a learner and is promoted, the addition of n5 is refused, and the leader is removed."""
    builder = Changing()
    builder.change("f1", "add-learner", "n4", at=4)
    builder.joins("n4", at=4.2)
    builder.lists("n1 n2 n3 n4", "n1 n2 n3", at=5, learners="n4")
    builder.change("f2", "promote", "n4", at=9)
    builder.lists("n1 n2 n3 n4", "n1 n2 n3 n4", at=9.5)
    builder.change("f3", "add-voter", "n5", at=13, outcome="fail", error="unhealthy cluster")
    builder.change("f4", "remove", "n1", at=18)
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 0}, at=18.1)
    builder.lists("n2 n3 n4", "n2 n3 n4", at=18.5)
    builder.campaigns("n2", 3, at=19)
    builder.wins("n2", 3, "n3 n4", at=19.2)
    return builder


def disrupted(times: int = 1) -> Changing:
    """n3 is removed and goes on.  Its terms depose n1 at 10 s, and keep the others from electing one for `times` s."""
    builder = Changing()
    builder.change("f1", "remove", "n3", at=4)
    builder.lists("n1 n2", "n1 n2", at=4.5)
    for number in range(times):
        builder.campaigns("n3", 3 + number, at=9.9 + number)
    builder.says("n1", "LOOKING", 10, deposed_by={"epoch": 3, "sid": 3})
    builder.says("n2", "LOOKING", 10.01)
    builder.wins("n1", 3 + times, "n2", at=10 + times)
    return builder


def two_majorities() -> Changing:
    """While the addition of n4 is undecided, n2 leads n1's term, too."""
    builder = Changing()
    builder.fault("f1", "partition", partition("n1 n4", "n2 n3"), begin=3, end=20)
    builder.change("f2", "add-voter", "n4", at=4, outcome="info")
    builder.joins("n4", at=4.2)
    builder.lists("n1 n4", "n1 n2 n3 n4", at=5)
    builder.campaigns("n2", 2, at=6)
    builder.wins("n2", 2, "n3", at=6.2)
    return builder
