"""Reads a history a second time, for what `checker.forgetting.judge` needs: who forgot when, and who led.

A fault with the effect `data` makes a server forget what it had stored.  So does the repair that may follow:

    start.invoke    start.ok              stop.invoke     follows a leader again
         |-------------|----------------------|-------------------|--------------->
       since          cut                   back               caught up

The server may have lost whatever it did up to `cut`.  From `back` on it may act without that knowledge.  A start that
failed changes nothing.  After a start in doubt, the data may change at any time until the fault's stop.

Times are nanoseconds of the run.  Each is rounded outward by its clock error, so that no error can accuse.

Memory: one entry for each change of a server's role or highest epoch, and one for each value that a read missed.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.spans import Span
from onethrone.checker.parsing import parse_value
from onethrone.checker.schema import FaultOp, Repaired, RunOp, State


class Forgetting:
    """One change of the data of `host`.  `fault` is in the form of `Violation.faults`, and `op` begins the change."""

    def __init__(self, host: str, fault: dict[str, Any], op: Op) -> None:
        self.host = host
        self.fault = fault
        self.op = op
        self.cut = FOREVER
        self.cut_index = FOREVER
        """The index of the op that gives `cut`."""
        self.back = FOREVER
        self.corrupt_until = -FOREVER
        """Until when its data may be wrong, and not only old."""
        self.repair: Op | None = None
        """The report that the host put the good data back."""

    def cut_at(self, op: Op) -> None:
        """Records that the data may have changed as late as this op."""
        self.cut = op.latest if self.cut == FOREVER else max(self.cut, op.latest)
        self.cut_index = op.index


class Role:
    """An unbroken time in which `host` leads, or follows one leader.  `op` is the first report of it."""

    def __init__(self, host: str, op: Op, life: int) -> None:
        state: State = op.value
        self.host = host
        self.leads = state.role == "LEADING"
        self.leader = state.leader
        self.epoch = state.epoch
        self.life = life
        """How often the server had started or stopped before."""
        self.since = op.earliest
        self.surely_since = op.latest
        self.until = FOREVER
        self.surely_until = FOREVER
        self.synced = not self.leads and state.phase == "broadcast"
        """Whether the follower reported that it has its leader's history."""
        self.supporters = {host}
        """The servers that surely elected this leader, and whose histories were no better than its own."""


class GroupRecord:
    """The roles, epochs and votes of the group that `run` describes."""

    def __init__(self, run: RunOp) -> None:
        self.run = run
        self.roles: dict[str, list[Role]] = {host: [] for host in run.ensemble}
        self.votes: dict[tuple[int, str], set[str]] = {}
        """(epoch, candidate) -> the servers that reported granting it that epoch."""
        self._lives = dict.fromkeys(run.ensemble, 0)
        self._shown: dict[str, set[str]] = {}
        """By host, the supporters that it has shown as a leader that is not established yet."""
        self._highest: dict[str, list[tuple[int, int]]] = {host: [] for host in run.ensemble}
        """By host, the earliest time and the value of each epoch that was higher than all of its earlier ones."""

    @property
    def leaders(self) -> list[Role]:
        """The leaderships, by their start."""
        return sorted((r for roles in self.roles.values() for r in roles if r.leads), key=lambda role: role.since)

    def highest_epoch(self, time: int) -> int:
        """Returns the highest epoch that any server may have reported by this time."""
        positions = [(rises, bisect_right(rises, (time, FOREVER))) for rises in self._highest.values()]
        return max((rises[position - 1][1] for rises, position in positions if position), default=0)

    def feed_process(self, host: str, op: Op) -> None:
        """Applies a `started` or a `stopped`."""
        self._lives[host] += 1
        self._shown.pop(host, None)
        self._end_role(host, op)

    def feed_epochs(self, host: str, op: Op, epoch: int | None) -> None:
        """Notes the epochs and the vote of a `state` or a `stored`.  `epoch` is that of its role."""
        vote, rises = op.value.granted, self._highest[host]
        highest = max(epoch or 0, op.value.accepted_epoch or 0, op.value.current_epoch or 0, vote.epoch if vote else 0)
        if not rises or highest > rises[-1][1]:
            while rises and rises[-1][0] >= op.earliest:
                rises.pop()
            rises.append((op.earliest, highest))
        if vote is not None and isinstance(vote.to, int):
            self.votes.setdefault((vote.epoch, self.run.host(vote.to)), set()).add(host)

    def feed_state(self, host: str, op: Op) -> None:
        """Applies a `state`."""
        state: State = op.value
        self.feed_epochs(host, op, state.epoch)
        leads = state.is_established or state.may_be_established
        follows = state.role == "FOLLOWING" and state.phase in (None, "broadcast")
        role = self._open_role(host)
        same_role = role is not None and (leads if role.leads else follows and role.leader == state.leader)
        if role is not None and same_role and (role.epoch is None or state.epoch in (None, role.epoch)):
            role.epoch = state.epoch if role.epoch is None else role.epoch
            return
        self._end_role(host, op)
        shown = self._supporters(state) or self._shown.pop(host, set())
        self._shown[host] = shown if state.role == "LEADING" and not leads else set()
        if leads or follows:
            role = Role(host, op, self._lives[host])
            role.supporters |= shown
            self.roles[host].append(role)

    def _supporters(self, state: State) -> set[str]:
        """An ack that is ahead of the leader came too late to count."""
        proof = state.evidence
        if proof is None or not isinstance(proof.epoch_acks, dict) or not _is_pair(proof.own):
            return set()
        return {self.run.host(sid) for sid, ack in proof.epoch_acks.items() if _is_pair(ack) and ack <= proof.own}

    def _open_role(self, host: str) -> Role | None:
        roles = self.roles[host]
        return roles[-1] if roles and roles[-1].until == FOREVER else None

    def _end_role(self, host: str, op: Op) -> None:
        if (role := self._open_role(host)) is not None:
            role.surely_until, role.until = op.earliest, op.latest


def _is_pair(value: Any) -> bool:
    return type(value) is list and len(value) == 2 and all(type(part) is int and part >= 0 for part in value)


class ForgettingRecord:
    """What a history says about its data faults.

    Args:
        run: The parsed value of the first op, with all groups of the run.
        ops: The whole history, in the order of the file.  They are not changed.
        indexes: The ops to keep in `ops`.
        is_missed: Whether a read missed this value.
    """

    def __init__(
        self, run: RunOp, ops: Iterable[Op], indexes: Collection[int], is_missed: Callable[[int], bool]
    ) -> None:
        self.run = run
        self.groups: dict[str | None, GroupRecord] = {None: GroupRecord(run)}
        self.groups.update({name: GroupRecord(run.for_group(name)) for name in run.groups or ()})
        self.forgettings: list[Forgetting] = []
        self.ops: dict[int, Op] = {}
        """By index."""
        self.written_at: dict[int, int] = {}
        """Missed value -> when its write was invoked."""
        self.quiet: list[Span] = [(0, FOREVER)]
        """The times without any fault."""
        self._active: dict[str, list[Forgetting]] = {}
        """By fault that may be active, the changes that it made."""
        self._invokes: dict[str, Op] = {}
        self._in_doubt: set[str] = set()
        for op in ops:
            if op.index in indexes:
                self.ops[op.index] = op
            if type(op.process) is not int:
                self._feed(op)
            elif op.f == "create" and op.type == "invoke" and type(op.value) is int and is_missed(op.value):
                self.written_at[op.value] = op.time

    def _feed(self, op: Op) -> None:
        host = str(op.process)
        if host == "nemesis":
            self._feed_step(self._parsed(op))
        elif host not in self.run.ensemble:
            return
        elif op.f == "state":
            op = self._parsed(op)
            self.groups[op.value.group].feed_state(host, op)
        elif op.f == "stored":
            op = self._parsed(op)
            self.groups[op.value.group].feed_epochs(host, op, None)
        elif op.f == "repaired":
            self._feed_repair(host, self._parsed(op))
        elif op.f in ("started", "stopped"):
            self._feed_process(host, op)

    def _parsed(self, op: Op) -> Op:
        if op.value is None or type(op.value) is dict:
            op = op.__copy__()  # type: ignore[attr-defined]
            parse_value(op, self.run)
        return op

    def _feed_step(self, op: Op) -> None:
        step: FaultOp = op.value
        if step.step == "arm":
            return
        if not self._active:
            self.quiet[-1] = (self.quiet[-1][0], op.time)
        changes = self._active.setdefault(step.fault, [])
        if op.type == "invoke":
            self._invokes[step.fault] = op
        if step.step == "stop":
            self._feed_stop(op, changes)
        elif op.type == "fail":
            self._feed_failure(step, changes)
        else:
            self._feed_change(op, changes)
        if not self._active:
            self.quiet.append((op.time, FOREVER))

    def _feed_failure(self, step: FaultOp, changes: list[Forgetting]) -> None:
        for forgetting in [f for f in changes if f.op is self._invokes.get(step.fault) and f.cut == FOREVER]:
            changes.remove(forgetting)
            self.forgettings.remove(forgetting)
        if step.step == "start" and step.fault not in self._in_doubt:
            del self._active[step.fault]

    def _feed_change(self, op: Op, changes: list[Forgetting]) -> None:
        step, effects = op.value, self.run.effects
        hosts = effects.hosts_in(effects.of_kind("data", step.effects_after))
        for host in hosts:
            if all(forgetting.host != host for forgetting in changes):
                changes.append(Forgetting(host, {"fault": step.fault, "f": op.f, "hosts": [host], "surely": False}, op))
                self.forgettings.append(changes[-1])
        if op.type == "info":
            self._in_doubt.add(step.fault)
        for forgetting in changes:
            if step.corrupts:
                forgetting.corrupt_until = FOREVER
            if op.type == "info" or not step.effects_after & effects.down[forgetting.host]:
                forgetting.back = min(forgetting.back, op.time)
            if op.type == "ok" and forgetting.host in hosts:
                forgetting.cut_at(op)
                forgetting.fault["surely"] = True

    def _feed_stop(self, op: Op, changes: list[Forgetting]) -> None:
        for forgetting in changes:
            forgetting.back = min(forgetting.back, op.time)
            if op.type == "ok" and (forgetting.cut == FOREVER or op.value.fault in self._in_doubt):
                forgetting.cut_at(op)
        if op.type == "ok":
            del self._active[op.value.fault]

    def _feed_process(self, host: str, op: Op) -> None:
        for group in self.groups.values():
            group.feed_process(host, op)
        for forgetting in self.forgettings:
            if forgetting.host != host or op.latest < forgetting.op.time:
                continue
            if op.f == "started":
                forgetting.back = min(forgetting.back, op.earliest)
            elif forgetting.cut != FOREVER and forgetting in self._active.get(forgetting.fault["fault"], ()):
                forgetting.cut_at(op)  # the fault may change the data again

    def _feed_repair(self, host: str, op: Op) -> None:
        repair: Repaired = op.value
        causes = [f for f in self.forgettings if f.host == host and repair.fault in (None, f.fault["fault"])]
        if not causes:
            return
        cause = next((f for f in reversed(causes) if f.op.f != "repaired"), causes[-1])
        cause.repair, cause.corrupt_until = op, min(cause.corrupt_until, op.latest)
        again = Forgetting(host, cause.fault, op)
        again.cut_at(op)
        again.back = op.earliest
        self.forgettings.append(again)
