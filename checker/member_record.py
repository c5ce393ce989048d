"""What changes of membership mean for the checkers (docs/judging.md, "Changes of membership").

The model.  `checker.membership` says which roles each host may have.  The checkers never list the possible
configurations.  They need only the `Roles`: who may vote, who surely does, and who may be no member at all.

    n4         add.invoke     follows     decided     remove.invoke     ok     decided
    voter          |----------------------------------------------------------------|
    sure voter                               |--------------|
    outsider   ------------------------------|              |------------------------------>
    joining        |-------------|
    removed                                                              |----------------->

Two things follow from the order of the file, which no clock error can change (`ChangeReader`): whether the ops of a
change agree with each other, and which `started` begins a new server.

Memory: a few entries for each change.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection
from itertools import pairwise
from typing import Any, NamedTuple

from onethrone.checker.fault_effects import Effects
from onethrone.checker.fault_state import FaultState
from onethrone.checker.history import Op, Process
from onethrone.checker.majority import Roles
from onethrone.checker.membership import NONE, ROLE_AFTER, VOTER, MemberRole, Membership, role_in
from onethrone.checker.plural import join_with_and
from onethrone.checker.results import VIOLATIONS_MAX, Reason
from onethrone.checker.schema import InvalidValue, Members, Reconfigure, RunOp

ADDITIONS = ("add-voter", "add-learner")

REMOVED_SERVER = "removed server"
"""The `class` of a removed server among a violation's `faults`."""

CONTRADICTED = "change-contradicted"

_ACTIONS = {"add-voter": "adding {}", "add-learner": "adding {}", "promote": "promoting {}", "remove": "removing {}"}


def _name(change: Reconfigure) -> str:
    return f"change {change.change} ({_ACTIONS[change.action].format(change.host)})"


class Removal(NamedTuple):
    """A change that removes a server, the `kind` of its fault, and whether the server `led` at its `invoke`."""

    change: Reconfigure
    kind: str
    led: bool

    def fields(self, _: Effects) -> dict[str, Any]:
        """Returns the server as one of a violation's `faults`, like `GrayFault.fields`."""
        change, role = self.change, "leader" if self.led else "follower"
        plain = {"fault": change.fault or change.change, "f": self.kind, "hosts": [change.host], "surely": True}
        return plain | {"class": REMOVED_SERVER, "role": role, "members": [change.host], "change": change.change}

    def is_active(self, _since: int, _until: int) -> bool:
        """It is throughout a window, since that closes when the server no longer lingers."""
        return True


class _Invoked(NamedTuple):
    op: Op
    is_first: bool
    """Whether its host could never have had the new role before."""


class MemberRecord:
    """The membership of `run` after the sorted ops so far, and what it has been."""

    def __init__(self, run: RunOp) -> None:
        self._effects = run.effects
        self._followers_report = "convergence" not in run.unjudged
        self.membership = Membership.of(run)
        self.roles = Roles.of(run)
        self.eras = [self.roles]
        """Each value that `roles` has had."""
        self._since: list[int] = []
        """When each but the first began, in ns."""
        self.last_step: int | None = None
        """The time, in ns, of the last op `reconfigure`; None in a run without changes."""
        self.decided_by: Op | None = None
        """The last op after which a change was decided."""
        self.decided = 0
        """The number of changes that were."""
        self.failed: set[str] = set()
        """The changes that were dropped by their `fail`."""
        self.removals: dict[str, Removal] = {}
        """By change."""
        self.contradiction: tuple[int, Reason] | None = None
        """From when on, in ns, nobody knows the voters, because a server lists a change that failed."""
        self.new_servers: set[int] = set()
        """The indexes of the ops `started` that begin a new server.  A `ChangeReader` adds them."""
        self._invoked: dict[str, _Invoked] = {}
        self._refused: dict[str, _Invoked] = {}
        """By host, its last change if that has failed."""
        self._once_possible = set(self.membership.roles.items())
        self._lists: dict[str, Members] = {}

    def feed(self, op: Op, fault_state: FaultState, leaders: Collection[str], now: int) -> bool:
        """Applies a sorted op that is not a `state`, after `fault_state` has.  Returns whether `roles` changed."""
        joining = self.roles.joining
        if type(op.value) is Members:
            self._feed_list(op, str(op.process), op.value)
        elif type(op.value) is Reconfigure:
            if op.value.change not in self._invoked:
                joining |= self._begin(op, op.value, fault_state, leaders)
            self._feed_step(op, op.value)
        if self.last_step is None:
            return False
        down = fault_state.stopped | self.idle(fault_state)
        if decided := self.membership.decide(self._effects.hosts_in(self._effects.downs & ~down)):
            self.decided_by, self.decided = op, self.decided + len(decided)
        return self._update(joining, now)

    def idle(self, fault_state: FaultState) -> int:
        """Returns the spares whose servers have never run, as a bit set."""
        hosts = self._effects.hosts_in(self.eras[0].outsiders)
        return sum(self._effects.down[host] for host in hosts if fault_state.running[host] is None)

    def note_joined(self, host: str, now: int) -> None:
        """Records that a joining server leads, follows or observes."""
        self._update(self.roles.joining & ~self._effects.down[host], now)

    def _begin(self, op: Op, change: Reconfigure, fault_state: FaultState, leaders: Collection[str]) -> int:
        """Returns the host as a bit set if it is joining from now on."""
        new_role = (change.host, ROLE_AFTER[change.action])
        self._invoked[change.change] = _Invoked(op, new_role not in self._once_possible)
        self._once_possible.add(new_role)
        self._refused.pop(change.host, None)
        if change.action == "remove":
            fault = fault_state.faults.get(change.fault)
            self.removals[change.change] = Removal(change, op.f if fault is None else fault.f, change.host in leaders)
        self.membership.on_change("invoke", change)
        return self.roles.outsiders & self._effects.down[change.host] if change.action in ADDITIONS else 0

    def _feed_step(self, op: Op, change: Reconfigure) -> None:
        self.last_step = op.time
        if op.type == "fail" and self.membership.is_undecided(change):
            self.failed.add(change.change)
            self._refused[change.host] = self._invoked[change.change]
        if op.type != "invoke":
            self.membership.on_change(op.type, change)

    def _feed_list(self, op: Op, reporter: str, members: Members) -> None:
        previous, self._lists[reporter] = self._lists.get(reporter), members
        self.membership.on_members(reporter, members)
        for host, (invoke, is_first) in self._refused.items():
            possible, role = self.membership.possible_roles(host), ROLE_AFTER[invoke.value.action]
            is_witness = reporter != host and self.roles.sure & self._effects.down[reporter]
            is_news = is_first or (previous is not None and role_in(previous, host) in possible)  # else it may lag
            is_earliest = self.contradiction is None or invoke.time < self.contradiction[0]
            if role_in(members, host) == role and role not in possible and is_witness and is_news and is_earliest:
                message = f"{reporter} lists {_name(invoke.value)} although it had been refused (op {op.index})"
                self.contradiction = (invoke.time, Reason(CONTRADICTED, message, (host, reporter)))

    def _update(self, joining: int, now: int) -> bool:
        membership, down = self.membership, self._effects.down
        possible: dict[int, set[MemberRole]] = {down[host]: membership.possible_roles(host) for host in down}
        roles = Roles(
            voters=sum(host for host, own in possible.items() if VOTER in own),
            sure=sum(host for host, own in possible.items() if own == {VOTER}),
            outsiders=sum(host for host, own in possible.items() if NONE in own),
            removed=sum(down[host] for host in down if membership.removal(host) is not None),
            joining=joining,
        )
        if roles == self.roles:
            return False
        self.roles = roles
        self.eras.append(roles)
        self._since.append(now)
        return True

    # ---- queries ----

    def removed(self, hosts: int) -> dict[str, Removal]:
        """Returns, by change, the removals of these removed hosts, a bit set."""
        changes = (self.membership.removal(host) for host in self._effects.hosts_in(hosts))
        return {change.change: self.removals[change.change] for change in changes if change is not None}

    def was_outsider(self, host: str, time: int) -> bool:
        """Whether the host may have been no member at this time, in ns."""
        return self.eras[bisect_right(self._since, time)].outsiders & self._effects.down.get(host, 0) != 0

    def voters_changed_near(self, time: int, error_ns: int) -> bool:
        """Whether the voters, or the sure ones, changed less than `error_ns` before or after this time, in ns."""
        steps = zip(self._since, pairwise(self.eras), strict=True)
        return any(abs(at - time) < error_ns and (a.voters, a.sure) != (b.voters, b.sure) for at, (a, b) in steps)

    def invoked_within(self, since: int, until: int) -> list[int]:
        """Returns when changes were invoked between these times, in ns."""
        return [invoked.op.time for invoked in self._invoked.values() if since < invoked.op.time < until]

    @property
    def all_voters(self) -> list[str]:
        """The hosts that have ever been possible voters, in the order of their sids."""
        return [host for host in self.membership.roles if (host, VOTER) in self._once_possible]

    def counts(self) -> dict[str, int]:
        """Returns how many changes were `decided`, `failed` and are `undecided`; nothing in a run without any."""
        counts = {"decided": self.decided, "failed": len(self.failed), "undecided": len(self.membership.undecided)}
        return {} if self.last_step is None else counts

    def reasons(self) -> list[Reason]:
        """Returns why the members are not known, or a change showed nothing, after the last op."""
        reasons = [] if self.contradiction is None else [self.contradiction[1]]
        for change in self.membership.undecided[:VIOLATIONS_MAX]:
            silent = self.membership.not_listing(change)
            why = f"{join_with_and(silent)} had not listed it" if silent else "the system never confirmed it"
            message = f"{_name(change)} was still undecided at the end: {why}"
            reasons.append(Reason("change-undecided", message, tuple(dict.fromkeys([change.host, *silent]))))
        if self.last_step is not None and not reasons:
            reasons += self._other_voters()
        learners = self.roles.joining & ~(self.roles.voters | self.roles.outsiders)  # a voter fails the recovery
        for host in self._effects.hosts_in(learners) if self._followers_report else ():
            reasons.append(
                Reason("never-joined", f"{host} was added as a learner, and never followed anybody", (host,))
            )
        return reasons

    def _other_voters(self) -> list[Reason]:
        """Returns a reason if the system has lost a change, made one by itself, or lists what is not so."""
        voters = self.membership.members.voters
        differing = [host for host in voters if host in self._lists and set(self._lists[host].voters) != set(voters)]
        if not differing or 2 * len(differing) < len(voters):  # a minority may lag
            return []
        listed = ", ".join(self._lists[differing[0]].voters)
        message = f"the voters should be {', '.join(voters)} at the end, but {differing[0]} last listed {listed}"
        return [Reason(CONTRADICTED, message, tuple(differing))]


class ChangeReader:
    """Follows the changes in the order of the file.  It adds the index of each new server's `started` to a set."""

    def __init__(self, new_servers: set[int]) -> None:
        self._new_servers = new_servers
        self._steps: dict[str, Reconfigure] = {}
        self._outcomes: dict[str, str] = {}
        self.emptied: dict[Process, str] = {}
        """The hosts whose next server starts with empty data, each with the change that says so."""

    def feed(self, op: Op, change: Reconfigure) -> None:
        """Takes a parsed op `reconfigure`.

        Raises:
            InvalidValue: It contradicts an earlier op of the same change.
        """
        name, first = change.change, self._steps.get(change.change)
        if first is None:
            self._steps[name] = change
            if change.empty and change.action in ADDITIONS:
                self.emptied[change.host] = name
        elif op.type == "invoke":
            raise InvalidValue(f"'reconfigure': change {name!r} was invoked before; give each step a name of its own")
        elif (first.action, first.host) != (change.action, change.host):
            raise InvalidValue(
                f"'reconfigure': change {name!r} began as {first.action} of {first.host}, "
                f"and cannot complete as {change.action} of {change.host}"
            )
        if op.type in ("ok", "fail") and (before := self._outcomes.setdefault(name, op.type)) != op.type:
            raise InvalidValue(
                f"'reconfigure': change {name!r} ended as {before!r} before, and now as {op.type!r}; it has one outcome"
            )
        if op.type == "fail" and self.emptied.get(change.host) == name:
            del self.emptied[change.host]

    def sift(self, ops: list[Op]) -> list[Op]:
        """Finds the new servers among the next unparsed ops.  Leaves out each `stored` that may be of either server."""
        kept = []
        for op in ops:
            if op.f == "started" and self.emptied.pop(op.process, None) is not None:
                self._new_servers.add(op.index)
            if op.f != "stored" or op.process not in self.emptied:
                kept.append(op)
        return kept
