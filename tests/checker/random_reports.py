"""The ensemble of a random run, and how its reports arrive: in time or late, by clocks that may be wrong."""

from __future__ import annotations

import random
from typing import Any

from tests.checker.anomalies import chances

Value = dict[str, Any]
SECOND = 10**9
ERRORS = (10**6, 10**8, 5 * 10**8, 2 * SECOND, 10 * SECOND)
GREAT_ERRORS = (40 * SECOND, 110 * SECOND, 150 * SECOND)


class RandomReports:
    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.chance = chances(rng)
        voters = rng.choice((3, 3, 3, 4, 5))
        observers = rng.choice((0, 0, 0, 0, 0, 1, 1, 2))
        self.hosts = [f"n{i}" for i in range(1, voters + observers + 1)]
        self.voters = self.hosts[:voters]
        self.observers = self.hosts[voters:]
        self.offset = {host: rng.randrange(SECOND, 1000 * SECOND) for host in self.hosts}
        self.error = {host: self.clock_error() for host in self.hosts}
        self.accepted = dict.fromkeys(self.hosts, 0)
        self.current = dict.fromkeys(self.hosts, 0)
        self.granted: dict[str, Value | None] = dict.fromkeys(self.hosts)
        self.zxid = dict.fromkeys(self.hosts, 0)
        self.round = 1
        self.epoch = 0
        self.leader: str | None = None
        self.last_leader = ""
        self.reports_epochs = rng.random() < 0.97
        self.faults: dict[str, tuple[str, Value]] = {}  # the active ones: name -> kind and value of the start
        self.isolated: dict[str, set[str]] = {host: set() for host in self.hosts}
        self.down: set[str] = set()
        self.starved: list[str] = []
        self.created = 0
        self.committed: list[int] = []
        self.failed: list[int] = []
        self.entries: list[tuple[int, int, Value]] = []  # when it arrives, a tie-breaker, the op
        self.arrived = dict.fromkeys(self.hosts, 0)  # when the last report of each host arrives
        self.sent = dict.fromkeys(self.hosts, 0)
        self.now = 0

    def goes_wrong(self, anomaly: str) -> bool:
        return self.rng.random() < self.chance[anomaly]

    def clock_error(self) -> int:
        if not self.goes_wrong("time-error"):
            return self.rng.choice((0, 0, 200_000))
        return self.rng.choice(GREAT_ERRORS if self.rng.random() < 0.05 else ERRORS)

    def wait(self, most_s: float) -> None:
        self.now += self.rng.randrange(1, round(most_s * SECOND))

    # Writing

    def add(self, process: str | int, type: str, f: str, value: Any = None, **more: Any) -> None:
        op = {"time": self.now, "process": process, "type": type, "f": f, "value": value, **more}
        self.entries.append((self.now, len(self.entries), op))

    def report(self, host: str, f: str, value: Value, ago: int = 0, error: int | None = None) -> None:
        error = self.error[host] if error is None else error
        if self.goes_wrong("clock-changes"):
            error = self.rng.choice((0, *ERRORS))
        wrong = self.rng.randrange(-error, error + 1)
        host_time = self.now + self.offset[host] - ago
        arrives = self.now + self.rng.randrange(1, 2 * 10**6)
        if self.goes_wrong("late-report"):
            arrives += self.rng.randrange(5 * SECOND)
        if self.goes_wrong("very-late-report"):
            arrives += self.rng.randrange(200 * SECOND)
        if not self.goes_wrong("host-order"):
            arrives = max(arrives, self.arrived[host])
        self.arrived[host] = max(arrives, self.arrived[host])
        op = {"time": max(0, self.now + wrong), "process": host, "type": "info", "f": f, "value": value}
        op |= {"host_time": host_time, "time_error": error}
        self.sent[host] += 1
        self.entries.append((arrives, len(self.entries), op))

    def state(self, host: str, role: str, phase: str, **more: Any) -> None:
        value: Value = {
            "sid": self.sid(host),
            "role": role,
            "phase": phase,
            "round": self.round,
            "accepted_epoch": self.accepted[host],
            "current_epoch": self.current[host],
            "last_zxid": self.zxid[host],
            **more,
        }
        if self.granted[host] is not None and not self.goes_wrong("silent-votes"):
            value["granted"] = self.last_vote(host)
        if not self.reports_epochs:
            del value["accepted_epoch"], value["current_epoch"]
        elif self.goes_wrong("old-epoch"):
            field = self.rng.choice(("accepted_epoch", "current_epoch"))
            value[field] = max(0, value[field] + self.rng.choice((-1, 1)))
        for field in ("phase", "round", "leader", "epoch", "accepted_epoch", "current_epoch"):
            # An established leader must say its epoch.
            if field in value and not (field == "epoch" and "established" in value) and self.goes_wrong("silent-field"):
                del value[field]
        if value.get("granted") and self.goes_wrong("old-report"):
            value["granted"] = {**value["granted"], "epoch": max(0, value["granted"]["epoch"] - 1)}
            self.report(host, "state", value, ago=self.offset[host])
        else:
            self.report(host, "state", value)

    def last_vote(self, host: str) -> Value:
        """To whom it granted an epoch last, as it says or its disk has it."""
        vote: Value = dict(self.granted[host] or {"epoch": 0, "to": "nobody"})
        if self.goes_wrong("lost-vote"):
            field = self.rng.choice(("epoch", "to"))
            vote[field] = max(0, vote["epoch"] - 1) if field == "epoch" else self.rng.choice(("nobody", 1, 2))
        return vote

    def stored(self, host: str) -> None:
        """What the disk of a server that has died holds."""
        if self.goes_wrong("disk-unread"):
            return
        value: Value = {"accepted_epoch": self.accepted[host], "current_epoch": self.current[host]}
        if self.rng.random() < 0.5:
            value["granted"] = self.last_vote(host)
        if self.goes_wrong("disk-ahead"):
            value = {"accepted_epoch": self.epoch + 1, "granted": {"epoch": self.epoch + 1, "to": 1}}
        elif self.goes_wrong("lost-on-disk"):
            field = self.rng.choice(("accepted_epoch", "current_epoch"))
            value[field] = max(0, value[field] + self.rng.choice((-1, 1)))
        if self.rng.random() < 0.1:
            del value[self.rng.choice(sorted(value))]
        if "accepted_epoch" in value and self.goes_wrong("old-report"):
            value["accepted_epoch"] = max(0, value["accepted_epoch"] - 1)
            self.report(host, "stored", value, ago=self.offset[host])
        else:
            self.report(host, "stored", value)

    def sid(self, host: str) -> int:
        return self.hosts.index(host) + 1

    def sids(self, hosts: list[str]) -> list[int]:
        return [self.sid(host) for host in hosts]
