"""Adds, removes and replaces members: the procedures behind the kinds of `nemesis.fault_types.members`.

The model.  A system offers single steps (`harness.systems.members`), and a procedure is what an operator makes of them:

    add        start the server and add it, in the system's order; wait until it has joined; promote it if it learns
    remove     have a leader step down if the system asks for that; remove the server; stop it
    replace    both, in the system's order; on the same host, the removal comes first

Each step is an op `reconfigure`.  The rules:

1.  Its `invoke` is recorded before a joining server starts, and before any server is asked.
2.  The leader is asked, or the voters in turn if none comes.  The step is repeated until its deadline.  Only a
    procedure's first try goes to its `via`: a change that a deposed leader has dropped would stay undecided for ever.
3.  It is `ok` when a majority of the voters lists it (`harness.runs.member_polls`).  One server's list would not do:
    a deposed leader may list a change that never commits.
4.  It is `fail` if every try was certainly refused, and otherwise `info`.  Either ends the procedure.  Nothing is
    undone, and a server that may be a member is left running.
5.  Other faults may keep a step from succeeding, so time under them counts less towards its deadline (`UNDER_FAULTS`).
6.  Removals may overlap.  One begins only if enough voters are left when all that may still commit have done so.

Example: etcd replaces n2 with n4 in three steps, `f1.1` remove n2, `f1.2` add-learner n4 and `f1.3` promote n4.
"""

from __future__ import annotations

import functools
import itertools
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from msgspec.structs import replace

from onethrone.checker.membership import LEARNER, NONE, ROLE_AFTER, VOTER, Membership, role_in
from onethrone.checker.schema import ChangeAction, Members, Reconfigure
from onethrone.harness import HostError
from onethrone.harness.hosts.injector_client import Answer
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.member_polls import MemberPolls
from onethrone.harness.systems.interface import System
from onethrone.harness.systems.logs.log_parsing import printable
from onethrone.harness.systems.members import MemberChange, Reconfiguration
from onethrone.harness.workloads.interface import OperationFailed
from onethrone.nemesis.fault_types.interface import Request
from onethrone.nemesis.fault_types.load import WORKLOAD
from onethrone.nemesis.fault_types.members import MIN_VOTERS, PROCEDURE, RETURNS, STOPPED, VIA

POLL_S, RETRY_S = 0.05, 0.5
"""Seconds between two looks at the servers' lists, and after a try that was not accepted."""
LIST_S, CHANGE_MIN_S = 5.0, 10.0
"""Seconds that a server has to list the members, and the least that it has to answer a step."""
ELECTIONS = 4
"""A step's deadline is the system's time to boot and to settle, plus this multiple of its `detect_s`."""
UNDER_FAULTS = 0.25
"""The share of the time under other faults that counts towards a deadline."""
LOGGED_MAX = 5
"""Maximum number of different errors of one step in the progress lines."""

_DONE = {
    "add-voter": "added as a voter",
    "add-learner": "added as a learner",
    "promote": "promoted to a voter",
    "remove": "removed",
}


class _Abandoned(Exception):
    """A procedure cannot go on.  The message says why."""


@dataclass
class _Procedure:
    """One fault's start, and what it has done so far."""

    fault: str
    leaves: str
    joins: str
    join: str
    removed: str
    deadline_s: float
    """For each request to an injector."""
    via: str = ""
    """The server that gets the next try, whoever leads."""
    steps: list[str] = field(default_factory=list)
    """The actions that took effect."""
    has_acted: bool = False
    """Whether anything may have changed."""


@dataclass
class _Step:
    change: Reconfigure
    is_accepted: bool = False
    may_have_happened: bool = False
    error: str = "no server was available to receive the request"
    led_at: float = field(default_factory=time.monotonic)
    """When it began, or last found a leader."""
    logged: set[str] = field(default_factory=set)


class MemberChanges:
    """Runs the procedures of one run, and passes all other requests to the deployment.  Thread-safe.

    A new server gets at least `boot_s` to boot, whatever its profile says.
    """

    def __init__(
        self, system: System, hosts: Sequence[str], deployment: Deployment, monitor: ClusterMonitor, boot_s: float = 0.0
    ) -> None:
        self.cancelled = threading.Event()
        """A procedure ends early once this is set."""
        self._system = system
        self._timing = system.profile().timing
        self._boot_s = max(self._timing.boot_deadline_s, boot_s)
        self._first_host = hosts[0]
        self._deployment = deployment
        self._monitor = monitor
        self._polls = MemberPolls(hosts, self._list, monitor)
        self._leaving: dict[str, str] = {}
        """By procedure that runs, the host that it removes.  The monitor's lock guards it."""
        self._confirmed: set[str] = set()
        """The steps that were `ok`."""
        self._away: dict[str, str] = {}
        """By fault, the host whose server returns at its end."""
        self._other_faults: set[str] = set()
        """The other faults that may be in force."""

    def stop(self) -> None:
        """End the procedure, if one runs, and the polls."""
        self.cancelled.set()
        self._polls.stop()

    def send_all(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, Answer]:
        """Like `FaultRouter.send_all`.  A procedure has deadlines of its own."""
        host, request = next(iter(requests.items()), ("", Request()))
        if request.get("by") != PROCEDURE:
            answers = self._deployment.faults.send_all(requests, deadline_s)
            is_fault = request.get("do") != "undo" and request.get("by") != WORKLOAD
            holds = is_fault and any(answer.ok for answer in answers.values())
            (self._other_faults.add if holds else self._other_faults.discard)(request.get("fault", ""))
            return answers
        if request["do"] != "undo":
            return {host: self._run(host, request, deadline_s)}
        if request["fault"] in self._away:
            return self._deployment.faults.send_all({host: Request(do="undo", fault=request["fault"])}, deadline_s)
        return {host: Answer(True, began_ns=time.monotonic_ns(), done_ns=time.monotonic_ns(), host=host)}

    # ---- procedures --------------------------------------------------------------------------------------------------

    def _run(self, host: str, request: Request, deadline_s: float) -> Answer:
        join, removed = request.get("join", self._rules.joins_as[0]), request.get("removed", STOPPED)
        procedure = _Procedure(request["fault"], request["leaves"], request["joins"], join, removed, deadline_s)
        procedure.via = request.get(VIA, "")
        began_ns, error = time.monotonic_ns(), ""
        try:
            with self._monitor.lock:
                self._check(procedure, request.get(MIN_VOTERS, 0))
                self._leaving[procedure.fault] = procedure.leaves
            self._follow(procedure)
        except _Abandoned as abandoned:
            error = str(abandoned)
        except HostError as failure:
            error, procedure.has_acted = f"{failure.host}: {failure.message}", True
        finally:
            with self._monitor.lock:
                self._leaving.pop(procedure.fault, None)
        evidence: dict[str, Any] = {"steps": procedure.steps, "voters": list(self._members().voters)}
        unknown = bool(error) and procedure.has_acted
        return Answer(not error, evidence, error, unknown, began_ns, time.monotonic_ns(), host=host)

    def _follow(self, procedure: _Procedure) -> None:
        leaves, joins = procedure.leaves, procedure.joins
        removes_first = leaves == joins or self._rules.replacement == "remove-first"
        if procedure.removed == RETURNS:
            self._away[procedure.fault], procedure.has_acted = leaves, True
            self._request(procedure, leaves, do="kill", how="stop")
        if leaves and removes_first:
            self._remove(procedure)
        if joins:
            self._add(procedure)
        if leaves and not removes_first:
            self._remove(procedure)

    def _check(self, procedure: _Procedure, min_voters: int) -> None:
        leaves, joins, members = procedure.leaves, procedure.joins, self._members()
        if leaves and not self._monitor.members.is_member(leaves):
            raise _Abandoned(f"{leaves} is not a member")
        if leaves and leaves in self._leaving.values():
            raise _Abandoned(f"{leaves} is already being removed")
        staying = {host for host in members.voters if not self._monitor.members.may_be_removed(host)}
        staying -= {leaves, *self._leaving.values()}
        if leaves and not staying:
            raise _Abandoned(f"{leaves} is the last voter")
        if len(staying) + bool(joins) < min_voters:
            raise _Abandoned(f"fewer than {min_voters} voters might be left")
        if joins != leaves and self._monitor.members.is_member(joins):
            raise _Abandoned(
                f"{joins} {'may already be' if role_in(members, joins) == NONE else 'is already'} a member"
            )
        if joins and not self._rules.same_host and joins not in self._monitor.view().spares:
            raise _Abandoned(f"{joins} has run a server before, and this system cannot reuse a host")

    def _add(self, procedure: _Procedure) -> None:
        host, before = procedure.joins, self._members()
        joined = Members(before.voters, (*before.learners, host))
        if procedure.join == VOTER:
            joined = Members((*before.voters, host), before.learners)
        start = functools.cache(lambda: self._deployment.join(host, joined, procedure.deadline_s))
        self._deployment.leave(host, procedure.deadline_s)  # a removed server may still run there
        try:
            self._step(procedure, "add-voter" if procedure.join == VOTER else "add-learner", host, start)
        except _Abandoned:
            if not self._monitor.members.is_member(host):
                self._deployment.leave(host, procedure.deadline_s)
            raise
        if not any(self._has_joined(host) for _ in self._until_deadline()):
            raise _Abandoned(f"{host} was added, but has not joined: {self._monitor.describe([host])}")
        self._deployment.faults.sync_data(
            [host], procedure.deadline_s
        )  # like the first servers, once they had a leader
        if procedure.join == LEARNER:
            self._step(procedure, "promote", host)

    def _has_joined(self, host: str) -> bool:
        """Some systems' learners list nothing, and some systems' followers report nothing."""
        listed = self._polls.lists().get(host)
        return (listed is not None and role_in(listed, host) != NONE) or host not in self._monitor.absent()

    def _remove(self, procedure: _Procedure) -> None:
        host = procedure.leaves
        self._step(procedure, "remove", host)
        if procedure.removed == STOPPED:
            self._deployment.leave(host, procedure.deadline_s)

    def _request(self, procedure: _Procedure, host: str, **request: str) -> None:
        """Raises HostError."""
        self._deployment.faults.send_all({host: Request(request, fault=procedure.fault)}, procedure.deadline_s)[
            host
        ].expect()

    # ---- one step ----------------------------------------------------------------------------------------------------

    def _step(
        self, procedure: _Procedure, action: ChangeAction, host: str, start: Callable[[], object] | None = None
    ) -> None:
        """`start` starts the server that joins, the first time that it is called.  Raises _Abandoned and HostError."""
        name = f"{procedure.fault}.{len(procedure.steps) + 1}"
        step = _Step(Reconfigure(name, action, host, procedure.fault, procedure.via, empty=start is not None))
        self._polls.on_invoke(lambda: self._monitor.note_change("invoke", step.change))
        self._monitor.log(f"{name} {host} is being {_DONE[action]}")
        outcome: Literal["ok", "fail", "info"] = "info"
        try:
            if self._repeat(procedure, step, start or (lambda: None)):
                outcome = "ok"
        finally:
            if outcome != "ok" and not (step.is_accepted or step.may_have_happened):
                outcome = "fail"
            procedure.has_acted |= outcome != "fail"
            self._monitor.note_change(outcome, step.change, None if outcome == "ok" else step.error)
        if outcome != "ok":
            raise _Abandoned(
                f"{host} {'may not have been' if outcome == 'info' else 'was not'} {_DONE[action]}: {step.error}"
            )
        self._confirmed.add(name)
        procedure.steps.append(action)
        self._monitor.log(f"{name} {host} was {_DONE[action]}")

    def _repeat(self, procedure: _Procedure, step: _Step, start: Callable[[], object]) -> bool:
        """Try the step until a majority lists it.  Returns False at its deadline."""
        next_try, tries = 0.0, itertools.count()
        for _ in self._until_deadline():
            listing = self._listing(step)
            is_committed = self._is_committed(step, listing)
            step.may_have_happened |= is_committed or bool(listing - {step.change.host})
            if self._rules.starts_first or step.is_accepted or is_committed:
                start()
            if is_committed:
                return True
            if time.monotonic() >= next_try and (via := procedure.via or self._via(step, next(tries))):
                procedure.via = ""
                is_accepted = self._try(procedure, step, via)
                next_try = time.monotonic() + (ELECTIONS * self._timing.detect_s if is_accepted else RETRY_S)
        return False

    def _try(self, procedure: _Procedure, step: _Step, via: str) -> bool:
        """Returns whether the server has accepted the step."""
        change = step.change = replace(step.change, via=via)
        removes_leader = change.action == "remove" and change.host == via == self._monitor.leader()
        if removes_leader and not self._rules.removes_leader:
            step.error = f"{change.host} has not stepped down"
            self._deployment.faults.send_all(
                {change.host: Request(do="step-down", fault=procedure.fault)}, procedure.deadline_s
            )
            return False
        request = MemberChange(change.action, change.host, self._members_before(procedure))
        try:
            with self._deployment.access(via, max(CHANGE_MIN_S, ELECTIONS * self._timing.detect_s)) as server:
                self._interface(via).change(server, request)
        except Exception as error:  # noqa: BLE001 - a plug-in's code, against a server that may be down or paused
            step.may_have_happened |= not isinstance(error, OperationFailed)
            problem = printable(str(error)) or type(error).__name__
            step.error = f"{via}: {problem}"
            if problem not in step.logged and len(step.logged) < LOGGED_MAX:
                step.logged.add(problem)
                self._monitor.log(
                    f"{change.change} {change.host} has not been {_DONE[change.action]} yet: {step.error}"
                )
            return False
        step.is_accepted, step.error = (
            True,
            f"{via} accepted the change, but it does not appear on a majority of the servers",
        )
        if why := self._polls.problems.get(via):
            step.error += f" ({via} did not list its members: {printable(why)})"
        return True

    def _via(self, step: _Step, number: int) -> str:
        """The server to ask in the try with this number; empty if none is worth asking yet."""
        voters = [host for host in self._members().voters if self._monitor.processes.all_running([host])]
        voters = [host for host in voters if not self._monitor.processes.is_paused(host)]
        if (leader := self._monitor.leader()) in voters:
            step.led_at = time.monotonic()
            return str(leader)
        # A server without a leader may hold the request until its deadline, long after the election.
        may_elect = time.monotonic() - step.led_at < ELECTIONS * self._timing.detect_s
        return voters[number % len(voters)] if voters and not may_elect else ""

    def _listing(self, step: _Step) -> set[str]:
        """The servers that list the step."""
        host, role = step.change.host, ROLE_AFTER[step.change.action]
        return {server for server, members in self._polls.lists().items() if role_in(members, host) == role}

    def _is_committed(self, step: _Step, listing: set[str]) -> bool:
        """Whether these servers are a majority of the voters after the step.  A server that joins does not count."""
        voters = set(self._members().voters) - {step.change.host}
        voters -= {host for host in voters - listing if self._has_left(host, voters & listing)}
        with self._monitor.lock:
            is_decided = not self._monitor.members.membership.is_undecided(step.change)
        return is_decided or 2 * len(voters & listing) > len(voters)

    def _has_left(self, host: str, witnesses: set[str]) -> bool:
        """Whether another removal has taken this voter away before it could list a step.

        One that still answers does count: it may be part of a majority that knows of neither removal.
        """
        lists = self._polls.lists()
        is_silent = host in self._polls.problems or not self._monitor.processes.all_running([host])
        is_unlisted = all(witness in lists and role_in(lists[witness], host) == NONE for witness in witnesses)
        return is_silent and is_unlisted and self._monitor.members.may_be_removed(host)

    def _until_deadline(self) -> Iterator[None]:
        """Yields at once, and then every POLL_S until a step's deadline."""
        left_s = self._boot_s + self._rules.settle_s + ELECTIONS * self._timing.detect_s
        while left_s > 0 and not self.cancelled.is_set():
            began = time.monotonic()
            yield
            self.cancelled.wait(POLL_S)
            left_s -= (time.monotonic() - began) * (UNDER_FAULTS if self._other_faults else 1)

    # ---- what is known -----------------------------------------------------------------------------------------------

    def _members(self) -> Members:
        """The members after the changes that are decided, or were `ok`."""
        with self._monitor.lock:
            roles, undecided = dict(self._monitor.members.membership.roles), self._monitor.members.membership.undecided
        roles |= {change.host: ROLE_AFTER[change.action] for change in undecided if change.change in self._confirmed}
        return Membership(roles).members

    def _members_before(self, procedure: _Procedure) -> Members:
        """Without those that earlier procedures are removing: a request that lists all members would add them again."""
        with self._monitor.lock:
            gone = list(self._leaving.values())[: list(self._leaving).index(procedure.fault)]
        members = self._members()
        voters, learners = ([host for host in own if host not in gone] for own in (members.voters, members.learners))
        return Members(tuple(voters), tuple(learners))

    @functools.cached_property
    def _rules(self) -> Reconfiguration:
        return self._interface(self._first_host)

    def _interface(self, host: str) -> Reconfiguration:
        interface = self._system.server(host).membership
        assert interface is not None  # or the schedule would have been refused
        return interface

    def _list(self, host: str) -> Members:
        with self._deployment.access(host, LIST_S) as server:
            return self._interface(host).members(server)
