"""Who may vote, after each op."""

from __future__ import annotations

from functools import lru_cache
from itertools import pairwise, product, takewhile
from math import inf
from typing import NamedTuple

from tests.checker.referee.case import Case, Op, earliest, latest
from tests.checker.referee.faults import faults

Hosts = frozenset[str]
ROLE_AFTER = {"add-voter": "voter", "promote": "voter", "add-learner": "learner", "remove": "none"}


class Members(NamedTuple):
    configurations: frozenset[Hosts]
    """Each possible set of voters."""
    decided: Hosts
    outsiders: Hosts
    """Those that may be no member."""
    joining: Hosts
    removed: Hosts
    changing: bool

    @property
    def voters(self) -> Hosts:
        return frozenset().union(*self.configurations)

    @property
    def sure_voters(self) -> Hosts:
        return self.voters.intersection(*self.configurations)


def _role_in(listed: Op, host: str) -> str:
    return "voter" if host in listed["voters"] else "learner" if host in listed.get("learners", ()) else "none"


class Changes:
    def __init__(self, case: Case) -> None:
        self.case = case
        self.roles = {host: "learner" if role == "observer" else "none" for host, role in case.roles.items()}
        self.roles |= dict.fromkeys(case.voters, "voter")
        self.undecided: dict[str, Op] = {}
        self.decided_at: dict[str, float] = {}
        self.seen: set[str] = set()
        self.joining: set[str] = set()
        self.last_start: dict[str, Op] = {}
        self.joined_after: dict[str, Op | None] = {}
        """For each host, the start of its last process that joined."""
        self.removed: set[str] = set()
        self.running = set(filter(case.ran_before, case.roles))
        self.exited: set[str] = set()
        self.disputed = False
        """Whether a server ever listed something that no change explains."""
        self.timeline = [(-inf, self._now())]
        time = -inf
        for op in case.ops if case.those("reconfigure", "members") else ():
            time = max(time, op["time"])  # a clock error may date a report before the host's previous report
            self._note(op, op["process"], op["value"])
            for name in list(self.undecided):
                self._decide(name, time)
            if self._now() != self.timeline[-1][1]:
                self.timeline.append((time, self._now()))

    def at(self, time: float) -> Members:
        return [members for since, members in self.timeline if since <= time][-1]

    def _possible(self, host: str) -> set[str]:
        return {self.roles[host], *(change["role"] for change in self.undecided.values() if change["host"] == host)}

    def _removed(self) -> set[str]:
        last = {one["host"]: one["role"] == "none" and one["accepted"] for one in self.undecided.values()}
        return {host for host in self.removed if last.get(host, True)}

    def _now(self) -> Members:
        choices = product(*([(host, role) for role in self._possible(host)] for host in self.roles))
        return Members(
            frozenset(frozenset(host for host, role in choice if role == "voter") for choice in choices),
            frozenset(host for host in self.roles if self.roles[host] == "voter"),
            frozenset(host for host in self.roles if "none" in self._possible(host) and not self.case.group),
            frozenset(self.joining),
            frozenset(self._removed()),
            bool(self.undecided),
        )

    def _note(self, op: Op, host: str, value: Op) -> None:
        if op["f"] == "reconfigure":
            self._note_step(op["type"], value["change"], value["host"], value["action"])
            start = self.joined_after.get(value["host"])
            if start and start["index"] > op["index"] and latest(start) >= op["time"]:
                self.joining.discard(value["host"])  # only its clock says that it joined before it was added
        elif op["f"] == "members":
            self.disputed |= any(_role_in(value, other) not in self._possible(other) for other in self.roles)
            for change in self.undecided.values():
                if change["telling"]:
                    change["lists"][host] = _role_in(value, change["host"])
        elif op["f"] == "stopped":
            self.running.discard(host)
            self.exited.add(host)
        elif op["f"] in ("started", "state"):
            if op["f"] == "started" or host not in self.exited:  # or else the state may be a late log line
                self.running.add(host)
            if op["f"] == "started":
                self.last_start[host] = op
            if value.get("role", "LOOKING") != "LOOKING" and value.get("phase", "broadcast") == "broadcast":
                self.joining.discard(host)
                self.joined_after[host] = self.last_start.get(host)

    def _note_step(self, outcome: str, name: str, host: str, action: str) -> None:
        role = ROLE_AFTER[action]
        if name not in self.seen:
            self.seen.add(name)
            self.undecided[name] = {
                "host": host,
                "role": role,
                "lists": {},
                "accepted": False,
                "telling": role not in self._possible(host),
            }
            self.joining |= {host} if action.startswith("add") and "none" in self._possible(host) else set()
        if outcome == "fail":
            self.undecided.pop(name, None)
        elif outcome == "ok" and name in self.undecided:
            self.undecided[name] |= {"telling": True, "accepted": True}
            self.removed |= {host} if role == "none" else set()

    def _died_silently(self, host: str, time: float) -> bool:
        """Whether a fault killed the server, faults have held it down since, and its host does not report the exit."""
        exits, down = self.case.those("stopped", by=host), ("down", host)
        steps = sorted({time, *(op["time"] for f in faults(self.case) for op in f.ops if op["time"] < time)})
        held = takewhile(lambda at: any(down in fault.at(at)[1] for fault in faults(self.case)), reversed(steps))
        starts = self.case.those("started", by=host)
        return any(
            not any(fault.since <= latest(op) and earliest(op) <= fault.until for op in exits)
            for at in held
            for fault in faults(self.case)
            if down in fault.at(at)[0] and not any(at < op["time"] <= time for op in starts)
        )

    def _is_dated_as_stopped(self, host: str, time: float) -> bool:
        """Whether the time lies between the recorded times of an exit and of the next start."""
        reports = self.case.those("started", "stopped", by=host)
        spans = pairwise([*map(self.case.time_by_order, reports), inf])
        return any(op["f"] == "stopped" and a <= time < b for op, (a, b) in zip(reports, spans, strict=True))

    def _decide(self, name: str, time: float) -> None:
        change = self.undecided[name]
        roles = self.roles | {change["host"]: change["role"]}
        listing = {host for host, role in change["lists"].items() if role == change["role"]}
        awaited = {host for host in self.running - self._removed() - listing if not self._died_silently(host, time)}
        awaited = {host for host in awaited if not self._is_dated_as_stopped(host, time)}
        own = {change["host"]}
        after = [old | own if change["role"] == "voter" else old - own for old in self._now().configurations]
        after = [voters - (self._removed() - listing) for voters in after]
        if all(2 * len(voters & listing) > len(voters) and not voters & awaited for voters in after):
            self.roles = roles
            (self.removed.add if change["role"] == "none" else self.removed.discard)(change["host"])
            names = list(self.undecided)
            for earlier in names[: names.index(name) + 1]:
                if self.undecided[earlier]["host"] == change["host"]:
                    del self.undecided[earlier]
                    self.decided_at[earlier] = time


@lru_cache(maxsize=4)
def changes(case: Case) -> Changes:
    return Changes(case)
