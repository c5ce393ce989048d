"""A well-formed history, or one group of it, as plain JSON.  All times are in nanoseconds."""

from __future__ import annotations

import json
from collections.abc import Collection
from functools import cached_property
from itertools import combinations, takewhile
from math import inf
from pathlib import Path
from typing import Any

from tests.checker.referee.answers import UNCERTAIN, VIOLATED, Answer

Op = dict[str, Any]
Span = tuple[float, float]
SECOND = 10**9
LIFE = ("state", "started", "stopped")
ATTEMPTS = ("create", "append", "connect")
SORTED = (*LIFE, "stored", "healed", "recovered", "members", "repaired", "child-exited", "act", "lead", "want")


def read(path: Path) -> list[Op]:
    return [parse(line) for line in path.read_bytes().split(b"\n")[:-1]]


def parse(text: str | bytes) -> Any:
    """A field that is null is the same as none."""
    return json.loads(text, object_hook=lambda of: {name: value for name, value in of.items() if value is not None})


def ns(seconds: float) -> int:
    return round(seconds * SECOND)


def earliest(op: Op) -> int:
    return int(op["time"] - op.get("time_error", 0))


def latest(op: Op) -> int:
    return int(op["time"] + op.get("time_error", 0))


def is_quorum(run: Op, voters: Collection[int], sids: Collection[int]) -> bool:
    rule = run.get("quorum", {})

    def weight(some: Collection[int]) -> int:
        return sum(rule.get("weights", {}).get(str(sid), 1) for sid in some)

    groups = [set(group) for group in rule.get("groups", {"all": voters}).values() if weight(group)]
    return 2 * sum(2 * weight(group & set(sids)) > weight(group) for group in groups) > len(groups)


class Case:
    def __init__(self, ops: list[Op], group: str | None = None) -> None:
        self.file, self.group = ops, group
        self._quorums: dict[tuple[frozenset[str], frozenset[str]], bool] = {}
        run = self.run = ops[0]["value"]
        self.clients = [op for op in ops if isinstance(op["process"], int)]
        self.end: Op = ops[-1].get("value", {}) if ops[-1]["f"] == "end" else {}
        self.is_truncated = ops[-1]["f"] != "end"
        made = {op["value"]["group"]: op["value"]["members"] for op in ops if op["f"] == "group"}
        self.groups: dict[str, list[str]] = run.get("groups", {}) | made
        self.roles = {host: entry.get("role", "participant") for host, entry in run["ensemble"].items()}
        self.sids: dict[str, int] = {host: entry["sid"] for host, entry in run["ensemble"].items()}
        self.voters = frozenset(self.groups[group] if group else self.hosts("participant"))
        self._sort([{"value": {}} | op for op in ops if isinstance(op["process"], str)])
        self._read_deadlines(run["settings"], run.get("bounds", {}))
        self.lines_missing = ops[-1]["index"] >= len(ops)
        self.silent = set(filter(self._lacks_events, self.roles)) | self.disordered
        """The hosts whose silence proves nothing."""
        self._find_ends()

    def disk_full_since(self, *hosts: str) -> float:
        """When the first of these hosts ran out of disk space."""
        return min((op["time"] for op in self.those("out-of-space") if op["value"]["host"] in hosts), default=inf)

    def _find_ends(self) -> None:
        """Deadlines run from `first` to `horizon`."""
        ran = next((op["time"] for op in self.those("started", "state") if op["process"] in self.voters), inf)
        self.first = max([ran, *(op["time"] for op in self.those("group") if self.group)])
        self.last = max(op["time"] for op in self.ops + self.clients)
        self.shutdown = min((since for since, _ in self.phases("end")), default=inf)
        stops = [op for op in self.those("stopped") if op["time"] >= self.shutdown]
        ours = [op for op in stops if op["value"].get("asked") == "stop"] or stops
        in_flight = ns(2 * self.run["lease_s"] + 10 if "lease_s" in self.run else 30) if self.is_truncated else 0
        self.stopping = self.end.get("stopping_at", min((op["time"] for op in ours), default=inf))
        self.horizon = min(self.stopping, max(map(earliest, self.file)) - in_flight)

    def _sort(self, ops: list[Op]) -> None:
        times: dict[int, int] = {}
        newest: dict[str, Op] = {}
        clocked = [op for op in ops if "host_time" in op and op["f"] in SORTED]
        for op in clocked:
            before = newest.get(op["process"], op)
            if before["host_time"] <= op["host_time"]:
                newest[op["process"]], times[op["index"]] = (
                    op,
                    max(op["time"], times.get(before["index"], int(op["time"]))),
                )
        for some in ops, clocked:
            some.sort(key=lambda op: times.get(op["index"], int(op["time"])))
        self.ops = [op for op in ops if not self.group or op["value"].get("group", self.group) == self.group]
        pairs = [(a, b) for a, b in combinations(clocked, 2) if a["process"] == b["process"]]
        in_one_group = [
            (a, b) for a, b in pairs if len({a["value"].get("group"), b["value"].get("group")} - {None}) < 2
        ]
        self.disordered = {a["process"] for a, b in in_one_group if a["host_time"] > b["host_time"]}
        """The hosts whose reports contradict their own clock."""
        self.is_misdated = any(earliest(a) > latest(b) for a, b in pairs)
        """Whether some report is wrong by more than its error."""

    def _read_deadlines(self, settings: Op, deadlines: Op) -> None:
        tick_s, interval_s = settings.get("tick_ms", 0) / 1e3, settings.get("max_notification_interval_ms", 6e4) / 1e3
        init_s, sync_s = tick_s * settings.get("init_limit", 0), tick_s * settings.get("sync_limit", 0)
        self.convergence = ns(deadlines.get("convergence_s", 3 * init_s + sync_s + interval_s + 1))
        self.stepping_down = ns(deadlines.get("stepping_down_s", max(init_s, sync_s) + 2 * tick_s + 1))
        self.detection = ns(deadlines.get("detection_s", sync_s or 1))
        self.boot = ns(max(deadlines.get("boot_s", 15), deadlines.get("restart_s", 0)))
        self.timeout = ns(self.run.get("client_timeout_s", 2))

    def _lacks_events(self, host: str) -> bool:
        if self.lines_missing or self.those("unreadable", by=host):
            return True
        if self.is_truncated or (self.roles[host] in ("spare", "service") and not self.those(*LIFE, by=host)):
            return False
        stream = self.end.get("streams", {}).get(host, {})
        return "sent" not in stream or stream["sent"] != stream.get("received")

    @cached_property
    def gets_writes(self) -> bool:
        """Whether the clients' writes count for this group."""
        setup = takewhile(lambda op: op["f"] != "phase", self.file)
        created = [*self.run.get("groups", ()), *(op["value"]["group"] for op in setup if op["f"] == "group")]
        return not self.group or self.group in created[-1:]

    def hosts(self, *roles: str) -> list[str]:
        return [host for host, role in self.roles.items() if role in roles]

    def those(self, *fs: str, by: str | None = None) -> list[Op]:
        return [op for op in self.ops if op["f"] in fs and by in (None, op["process"]) and op["process"] != "nemesis"]

    def latest_by_order(self, report: Op) -> int:
        """A report cannot have happened after a later report of its host, unless their order is in doubt."""
        if report["process"] in self.disordered:
            return latest(report)
        own = self.those(*LIFE, by=report["process"])
        return min(map(latest, own[own.index(report) :]))

    def time_by_order(self, report: Op) -> int:
        """The recorded time. If two times contradict the order, the less precise one moves, or else the second."""
        own = self.those(*LIFE, by=report["process"])

        def moved_back(n: int) -> int:
            better = (op for op in own[n:] if op.get("time_error", 0) < own[n].get("time_error", 0))
            return max(earliest(own[n]), min([own[n]["time"], *(op["time"] for op in better)]))

        return max(map(moved_back, range(own.index(report) + 1)))

    def ran_before(self, host: str) -> bool:
        """Whether the server was running when the history began."""
        return self.roles[host] != "spare" and [op["f"] for op in self.those(*LIFE, by=host)[:1]] != ["started"]

    def is_quorum(self, hosts: Collection[str], voters: Collection[str]) -> bool:
        rule, key = {} if self.group else self.run, (frozenset(hosts), frozenset(voters))
        if key not in self._quorums:
            self._quorums[key] = is_quorum(rule, [self.sids[one] for one in voters], [self.sids[one] for one in hosts])
        return self._quorums[key]

    def phases(self, *names: str) -> list[Span]:
        ops = self.those("phase")
        ends = [*(op["time"] for op in ops[1:]), inf]
        return [(op["time"], end) for op, end in zip(ops, ends, strict=False) if op["value"]["phase"] in names]

    def calls(self, *fs: str) -> list[tuple[Op | None, Op]]:
        """The answers that clients got, each behind its `invoke` if the history has that."""
        pending: dict[object, Op] = {}
        calls = []
        for op in self.clients:
            key = op["process"], op["f"], op.get("server")
            if op["type"] == "invoke":
                pending[key] = op
            elif op["f"] in fs:
                calls.append((pending.pop(key, None), op))
        return calls

    def by_silence_of(self, *hosts: str) -> Answer:
        """What a finding counts as if it needs all reports of these hosts."""
        return UNCERTAIN if self.silent & set(hosts) else VIOLATED

    def by_order_of(self, host: str) -> Answer:
        """What a finding counts as if it needs only the order of this host's reports."""
        return UNCERTAIN if host in self.disordered else VIOLATED
