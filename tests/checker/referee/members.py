"""The referee on "Who is a member": every change so far is kept, and the roles are derived from them after each op."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import combinations
from typing import Any

Value = dict[str, Any]
Hosts = frozenset[str]

NEW_ROLES = {"add-voter": "voter", "add-learner": "learner", "promote": "voter", "remove": "none"}
FIRST_ROLES = {"participant": "voter", "observer": "learner"}


def is_change(op: Value) -> bool:
    return (op["process"], op["f"]) == ("controller", "reconfigure")


def listed_role(op: Value, host: str) -> str:
    voters, learners = op["value"]["voters"], op["value"].get("learners", ())
    return "voter" if host in voters else "learner" if host in learners else "none"


def with_new_servers(ops: list[Value]) -> list[Value]:
    """The same ops.  But a `started` of a new server is marked `new`, and a `stored` just before it left out."""
    marked = []
    expected: dict[str, str] = {}  # by host: the change that adds it
    seen = set()
    for op in ops:
        marked.append(op)
        if is_change(op):
            name, host = op["value"]["change"], op["value"]["host"]
            if name not in seen and op["value"].get("empty") and op["value"]["action"].startswith("add"):
                expected[host] = name
            if op["type"] == "fail" and expected.get(host) == name:
                del expected[host]
            seen.add(name)
        elif op["process"] in expected and op["f"] in ("started", "stored"):
            marked.pop()
            if op["f"] == "started":
                marked.append(op | {"new": True})
                del expected[op["process"]]
    return marked


@dataclass(frozen=True)
class Roles:
    """What the promises need to know of the members."""

    voters: tuple[str, ...]
    sure: Hosts
    outsiders: Hosts = frozenset()
    removed: Hosts = frozenset()
    joining: Hosts = frozenset()

    @property
    def settled(self) -> Hosts:
        """The sure voters that are not joining."""
        return self.sure - self.joining

    def majorities(self, hosts: Collection[str]) -> Iterator[bool]:
        """For each configuration, whether these hosts are a majority of it."""
        unsure = [voter for voter in self.voters if voter not in self.sure]
        for size in range(len(unsure) + 1):
            for others in combinations(unsure, size):
                voters = self.sure.union(others)
                yield 2 * len(voters.intersection(hosts)) > len(voters)


@dataclass(frozen=True)
class Change:
    invoke: Value
    host: str
    role: str
    was_possible: bool
    """Whether that role was possible just before."""
    was_ever_possible: bool
    outcome: str = "undecided"
    """Or "decided", "failed", or "dropped" for a later change."""
    has_ok: bool = False
    listed_by: Hosts = frozenset()


@dataclass(frozen=True)
class Members:
    """What the ops so far say of the members."""

    decided: dict[str, str]
    ever: frozenset[tuple[str, str]]
    """Each host with each role that it may have had."""
    changes: dict[str, Change] = field(default_factory=dict)
    joining: Hosts = frozenset()
    lists: dict[str, Value] = field(default_factory=dict)
    contradicted: tuple[Value, ...] = ()
    """The invokes of the failed changes that a voter has listed."""

    @classmethod
    def of(cls, run: Value) -> Members:
        roles = {
            host: FIRST_ROLES.get(about.get("role", "participant"), "none") for host, about in run["ensemble"].items()
        }
        return cls(roles, frozenset(roles.items()))

    def those(self, outcome: str) -> dict[str, Change]:
        return {name: change for name, change in self.changes.items() if change.outcome == outcome}

    def possible(self, host: str) -> set[str]:
        return {self.decided[host], *(one.role for one in self.those("undecided").values() if one.host == host)}

    def removal(self, host: str) -> Change | None:
        """The change by which a host is removed."""
        own = [change for change in self.changes.values() if change.host == host and change.outcome != "failed"]
        return next((one for one in own[-1:] if one.role == "none" and (one.has_ok or one.outcome == "decided")), None)

    def roles_if(self, given: dict[str, set[str]]) -> Roles:
        possible = {host: self.possible(host) for host in self.decided} | given
        return Roles(
            tuple(host for host in possible if "voter" in possible[host]),
            frozenset(host for host in possible if possible[host] == {"voter"}),
            frozenset(host for host in possible if "none" in possible[host]),
            frozenset(filter(self.removal, possible)),
            self.joining,
        )

    @cached_property
    def roles(self) -> Roles:
        return self.roles_if({})

    @property
    def are_disputed(self) -> bool:
        """Whether at least half of the voters have last listed other voters."""
        voters = set(self.roles.voters)
        others = [host for host in voters & set(self.lists) if set(self.lists[host]["value"]["voters"]) != voters]
        return bool(self.changes and others) and len(others) >= len(voters) / 2

    def after(self, op: Value, *, rejoins: bool, stopped: Collection[str]) -> Members:
        """`rejoins`: the op shows that its server has.  `stopped`: the servers that are known not to run after it."""
        members = self
        if is_change(op):
            members = (self if op["value"]["change"] in self.changes else self.invoked(op)).completed(op)
        elif op["f"] == "members":
            members = self.listed(op)
        elif rejoins and op["process"] in self.joining:
            members = replace(self, joining=self.joining - {op["process"]})
        while ready := [name for name, one in members.those("undecided").items() if members.is_ready(one, stopped)]:
            members = members.decide(ready[0])
        return members

    def invoked(self, op: Value) -> Members:
        host, action = op["value"]["host"], op["value"]["action"]
        role = NEW_ROLES[action]
        change = Change(op, host, role, role in self.possible(host), (host, role) in self.ever)
        joins = action.startswith("add") and host in self.roles.outsiders
        return replace(
            self,
            changes=self.changes | {op["value"]["change"]: change},
            ever=self.ever | {(host, role)},
            joining=self.joining | ({host} if joins else set()),
        )

    def completed(self, op: Value) -> Members:
        name = op["value"]["change"]
        change = self.changes[name]
        if op["type"] == "ok":
            change = replace(change, has_ok=True)
        elif op["type"] == "fail" and change.outcome == "undecided":
            change = replace(change, outcome="failed")
        return replace(self, changes=self.changes | {name: change})

    def listed(self, op: Value) -> Members:
        server, changes = op["process"], {}
        for name, one in self.changes.items():
            own = {server} if listed_role(op, one.host) == one.role else set()
            changes[name] = replace(one, listed_by=one.listed_by - {server} | own)
        last = {change.host: change for change in self.changes.values()}
        contradicted = [change.invoke for change in last.values() if self.contradicts(op, change)]
        return replace(
            self, changes=changes, lists=self.lists | {server: op}, contradicted=(*self.contradicted, *contradicted)
        )

    def contradicts(self, op: Value, change: Change) -> bool:
        previous, possible = self.lists.get(op["process"]), self.possible(change.host)
        return (
            change.outcome == "failed"
            and op["process"] in self.roles.sure - {change.host}
            and listed_role(op, change.host) == change.role
            and change.role not in possible
            and (
                not change.was_ever_possible
                or (bool(previous) and listed_role(previous or {}, change.host) in possible)
            )
        )

    def is_ready(self, change: Change, stopped: Collection[str]) -> bool:
        roles = self.roles_if({change.host: {change.role}})
        return (
            all(roles.majorities(change.listed_by))
            and set(roles.voters) <= {*change.listed_by, *stopped, *(roles.removed - {change.host})}
            and (change.has_ok or not change.was_possible)
        )

    def decide(self, name: str) -> Members:
        change, names = self.changes[name], list(self.changes)
        dropped = {
            other: replace(one, outcome="dropped")
            for other, one in self.those("undecided").items()
            if one.host == change.host and names.index(other) < names.index(name)
        }
        changes = self.changes | dropped | {name: replace(change, outcome="decided")}
        return replace(self, decided=self.decided | {change.host: change.role}, changes=changes)
