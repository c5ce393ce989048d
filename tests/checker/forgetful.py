"""Histories with data faults, for the tests and for tests/histories."""

from __future__ import annotations

import random
from dataclasses import replace
from typing import Any

from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.random_histories import RandomHistory, random_history
from tests.checker.random_outages import RandomOutages


class Forgetful(HistoryBuilder):
    """n1 leads epoch 1 from 0.5 s on, and the values 1 to 3 are acknowledged by 1.4 s.

    With `raft`, followers report no phase and leaders no evidence, so nothing shows that a server has caught up.
    """

    def __init__(self, n: int = 3, raft: bool = False, **run: Any) -> None:
        self.raft = raft
        super().__init__(n, **({"unjudged": ["evidence", "leader-history"]} if raft else {}) | run)
        self.elect("n1", epoch=1, at=0.5)
        for value in (1, 2, 3):
            self.create(value, at=1 + value / 10)
        self.phase("storm", at=1.5)

    def state(self, host: str, role: str = "LOOKING", phase: str = "election", *, at: float, **fields: Any) -> Any:
        op = super().state(host, role, phase, at=at, **fields)
        if self.raft and phase == "broadcast":
            op.value["phase"] = None
        if self.raft:
            op.value.pop("evidence", None)
        return op

    def kill(self, host: str, begin: float, end: float, fault_type: str = "kill", **fields: Any) -> None:
        effects = [{"down": [host]}, *([] if fault_type == "kill" else [{"data": [host]}])]
        self.fault(f"{host}-{begin:g}", fault_type, effects, begin, end, hosts=[host], **fields)
        self.stopped(host, at=begin + 0.01)
        if fault_type != "kill":
            self.epochs[host] = (0, 0)
        self.started(host, at=end + 0.01)
        self.state(host, at=end + 0.05)

    def wipe(self, host: str, begin: float = 2, end: float = 3) -> None:
        self.kill(host, begin, end, "wipe")

    def bitflip(self, host: str, begin: float = 2, end: float = 3) -> None:
        self.kill(host, begin, end, "bitflip", corrupts=True)

    def answer(self, fault: str, outcome: str) -> None:
        """Changes the outcome of a fault's start.  One that failed has no stop."""
        steps = [op for op in self.ops if op.process == "nemesis" and op.value["fault"] == fault]
        steps[1].type = outcome  # type: ignore[assignment]
        for op in steps[2:] if outcome == "fail" else ():
            self.entries = [entry for entry in self.entries if entry[2] is not op]

    def exit(self, host: str, at: float) -> None:
        self.add(host, "info", "stopped", {"how": "exit", "code": 2}, at=at)

    def repair(self, host: str, at: float, epoch: int = 1, why: str = "exited") -> None:
        self.add(host, "info", "repaired", {"why": why}, at=at)
        self.epochs[host] = (epoch, epoch)
        self.started(host, at=at + 0.01)
        self.state(host, at=at + 0.05)

    def fail_over(self, old: str, new: str, epoch: int, at: float, voters: str) -> None:
        """`old` is down for a second, in which `voters` elect `new`.  Then it follows."""
        self.kill(old, at, at + 1)
        for host in voters.split():
            self.state(host, at=at + 0.1)
        self.elect(new, epoch, at + 0.3, voters)
        self.follow(old, new, epoch, at=at + 1.2)

    def isolate(self, host: str, begin: float, end: float) -> None:
        others = " ".join(other for other in self.hosts if other != host)
        self.fault(f"partition-{begin:g}", "partition", partition(host, others), begin, end, hosts=[host])

    def finish(self, at: float, values: list[list[int]] | None = None, **lacking: Any) -> Forgetful:
        """Both recoveries, and a final read of `values` on each server.  `n2=...` gives n2 others, or None no read."""
        self.phase("majority", at=at)
        self.phase("everyone", at=at + 0.5)
        self.phase("end", at=at + 1)
        for number, host in enumerate(self.hosts):
            if (ranges := lacking.get(host, values or [[1, 3]])) is not None:
                self.read_all(host, ranges, at=at + 1.1 + number / 50)
        self.end(at=at + 2)
        return self


def wiped_follower(raft: bool = False, n: int = 3) -> Forgetful:
    """n2 is wiped, and follows n1 again at 3.2 s."""
    builder = Forgetful(n, raft)
    builder.wipe("n2")
    builder.follow("n2", "n1", 1, at=3.2)
    return builder


def elected_by_a_wiped_server(n: int = 3, voters: str = "n2 n3", **run: Any) -> Forgetful:
    """n2 is wiped.  Before it has rejoined, n1 dies, and `voters` elect n3 in epoch 2."""
    builder = Forgetful(n, **run)
    builder.wipe("n2")
    builder.fail_over("n1", "n3", epoch=2, at=3.1, voters=voters)
    for host in sorted(set(builder.hosts) - {"n1", *voters.split()}):
        builder.follow(host, "n3", 2, at=3.6)
    return builder


def random_history_with_data_faults(seed: int, kind: type[RandomOutages] = RandomOutages) -> RandomHistory:
    """A random history in which most faults that take servers down also wipe them, and some exits are repaired."""
    history, rng = random_history(seed, kind), random.Random(f"{seed} data")
    wipes: dict[str, bool] = {}
    wiped: set[str] = set()
    ops = []
    for op in history.ops:
        ops.append(dict(op))
        value = op.get("value")
        if op["process"] == "nemesis" and value and wipes.setdefault(value["fault"], rng.random() < 0.8):
            effects = value.get("effects") or []
            if hosts := [host for effect in effects for host in effect.get("down", ())]:
                ops[-1]["value"] = value | {"effects": [*effects, {"data": hosts}]}
                wiped.update(hosts)
        elif op["f"] == "stopped" and op["process"] in wiped and rng.random() < 0.2:
            ops.append(op | {"f": "repaired", "value": {}})
    return replace(history, ops=tuple(op | {"index": index} for index, op in enumerate(ops)))
