"""Maintains the table of facts for a run that is still in progress, for `checker.live.watch`.

A table is built from all its ops at once, but a run asks for one many times a second. So this module keeps only the
ops that can still matter, and rebuilds the table only when a host, the nemesis or the controller has added such an op.
In that table, whatever is true now stays true forever.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from onethrone.checker.facts import clients, dns, restarts, writes
from onethrone.checker.facts.client_ops import ClientOps
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, Intervals, Span
from onethrone.checker.facts.record import HistoryRecord
from onethrone.checker.facts.table import Table, last_until
from onethrone.checker.history import Op
from onethrone.checker.live.recovery_conditions import (
    RecoveryCondition,
    conditions_of,
)
from onethrone.checker.loading import tabulate
from onethrone.checker.model.schema import InvalidValue, RunOp, State
from onethrone.checker.parsing import parse_value

IGNORED = frozenset(
    {"stored", "snapshot", "status", "complaint", "unmatched", "unreadable", "symptom", "toggle", "end"}
)
"""The `f` of the ops that cannot affect whether a wait is over."""
_FIELDS_WITHOUT_ROLE = 2
"""The number of fields that `_repeats_role` remembers of a server that neither leads nor follows."""
_SAME_EXIT_NS = 200_000_000
"""A server and its host may both report one exit. Reports that are this close count as one."""


class FailedStarts(NamedTuple):
    """When a server exited by itself since it last had a role: the first time, and the last two times, in ns."""

    first_at: int
    previous_at: int
    last_at: int


class LiveTable:
    """The recent ops of a run in progress, their table of facts, and the times of the latest events, in ns.

    Attributes:
        is_malformed: Whether any op was malformed. The final check reports which one.
        phase: The current phase of the run.
        step_at: The time of the latest nemesis op or membership change op.
        fault_started_at: When the latest fault or membership change started, or `-FOREVER` if a stop has followed.
        elected_at: When a server last became the leader.
        joined_at: When a server last became the leader or a follower.
        written_at: When the latest write was acknowledged.
        tried_at: Maps each server to the time of the latest attempt to write to it.
        written_through: Maps each server to the time of the latest write that it acknowledged.
        unproven: The hosts that a fault has hit, or that have failed a write, since they last acknowledged one.
        before_faults: Which members forwarded writes before the first fault, or None until that fault.
        conditions: What the run's plug-ins add to its waits.
        failed_starts: Maps each server that has exited by itself, and has had no role since, to those exits.
        alarms: How often a server exited by itself, or led an epoch that is not newer than that of another leader.
    """

    def __init__(self) -> None:
        self.is_malformed = False
        self.phase = ""
        self.step_at = self.elected_at = self.joined_at = 0
        self.fault_started_at = self.written_at = -FOREVER
        self.tried_at: dict[str | None, int] = {}
        self.written_through: dict[str | None, int] = {}
        self.unproven: set[str | None] = set()
        self.before_faults: writes.BeforeFaults | None = None
        self.conditions: list[RecoveryCondition] = []
        self.failed_starts: dict[str, FailedStarts] = {}
        self.alarms = 0
        self._newest_leaders: dict[str | None, tuple[int, str]] = {}
        """Maps each group to its highest epoch so far, and the host that led it."""
        self._accepting: list[Span] = []
        self._record: HistoryRecord | None = None
        self._table: Table | None = None
        self._roles: dict[object, dict[object, list[object]]] = {}
        """Maps host -> group -> the role-related fields of the host's latest `state` op."""

    @property
    def run(self) -> RunOp | None:
        """The value of the `run` op, or None until that op has been added."""
        return None if self._record is None else self._record.run

    @property
    def table(self) -> Table:
        """The current table of facts, rebuilt if it is out of date. The `run` op must have been added."""
        assert self._record is not None
        if self._table is None:
            self._table = tabulate(self._record, self._record.run)
        return self._table

    @property
    def accepting_writes(self) -> Intervals:
        """When the cluster has counted as accepting writes so far: for one client timeout from each acknowledgement.

        It is `ALWAYS` with a custom workload, or before the first acknowledgement.
        """
        return Intervals(self._accepting) if self._accepting and not self.table.run.workload else ALWAYS

    def extend(self, ops: Iterable[Op]) -> None:
        """Adds the next ops of the history without modifying them. A malformed op sets `is_malformed`."""
        for op in ops:
            try:
                if self._record is None:
                    self._record = HistoryRecord(op, parse_value)
                    self._record.known_until = FOREVER
                    self.conditions = conditions_of(self._record.run)
                elif type(op.process) is int:
                    self._add_client_op(self._record, op)
                elif op.f in ("cpu-wait", "cpu-use") and op.process != "nemesis":  # no fact changes, so keep the table
                    self._record.extend([op])
                elif op.process == "nemesis" or (op.f not in IGNORED and not self._repeats_role(op)):
                    self._add_event(self._record, op)
            except InvalidValue:
                self.is_malformed = True

    def _add_client_op(self, record: HistoryRecord, op: Op) -> None:
        """Updates the times of the latest write attempt and acknowledgement.

        Other ops are ignored, unless they show that a server without a role has not opened its port yet.
        """
        for condition in self.conditions:
            condition.add_client_op(op)
        if restarts.found_port_closed(op) and self._lacks_role(op.server):
            record.clients.add(op)
            self._table = None
        op_class = clients.class_of(op.f, record.run)
        is_writer = op_class == "connect" and (self.tried_at or not record.run.workload)
        if not (op_class == "write" or is_writer or (op_class == "conditional" and op.type in ("ok", "info"))):
            return
        if op.type == "ok" or not self.tried_at or (op.type == "fail" and self.before_faults is None):
            record.clients.add(op)
        if not self.tried_at:
            self._table = None
        if op.type == "invoke" or op_class == "conditional":  # only its answer shows that it was not refused
            self.tried_at[op.server] = op.time
        if op.type == "ok":
            self.written_at = max(self.written_at, op.time)
            self.written_through[op.server] = op.time
            self.unproven.discard(op.server)
            self._add_acknowledgement(op.time, op.time + record.run.client_timeout_ns)
        elif op.type != "invoke":
            self.unproven.add(op.server)

    def _add_acknowledgement(self, since: int, until: int) -> None:
        """Adds a span to `accepting_writes`. Overlapping spans are merged at once, so that the list stays short."""
        if self._accepting and since <= self._accepting[-1][1]:
            since, _ = self._accepting.pop()
        self._accepting.append((since, until))

    def _lacks_role(self, host: str | None) -> bool:
        """Returns True if a server has reported a state since it started, and that state has no role."""
        return any(len(role) == _FIELDS_WITHOUT_ROLE for role in self._roles.get(host, {}).values())

    def _repeats_role(self, op: Op) -> bool:
        """Returns True if `op` is a `state` op that repeats its server's previous role, and remembers the role.

        Most `state` ops are steps of an election in which the server still has no role. Skipping them avoids rebuilds.
        """
        if op.f != "state" or not isinstance(state := op.value, dict):
            return False
        role = [state.get("established") or False, state.get("assumed")]
        if state.get("role") != "LOOKING" and state.get("phase") in (None, "broadcast"):
            role += map(state.get, ("role", "leader", "epoch", "established", "epoch_inferred"))
        roles, group = self._roles.setdefault(op.process, {}), str(state.get("group"))
        previous, roles[group] = roles.get(group), role
        return role == previous

    def _add_event(self, record: HistoryRecord, op: Op) -> None:
        """Records an op of a host, the nemesis or the controller, and updates the phase and the latest times.

        This invalidates the cached table, unless the op only starts or stops a burst of writes.
        """
        if op.process == "nemesis" and op.value.get("is_load"):
            record.extend([op])
            return
        if op.process == "nemesis" and op.value.get("step") != "arm" and self.before_faults is None:
            self._table = None  # it lacks the latest writes
            self.before_faults = writes.before_faults(self.table.written)
        record.extend([op])
        self._table = None
        if op.process == "nemesis" or op.f == "reconfigure":
            self.step_at = max(self.step_at, op.time)
            self.unproven.update(op.value.get("targets") or ())
            if op.type == "invoke":
                self.fault_started_at = op.time if op.value.get("step", "start") == "start" else -FOREVER
            if any(
                "down" in effect for effect in op.value.get("effects") or ()
            ):  # It may restart without reporting it.
                self._roles.clear()
        elif op.f == "phase":
            self.phase = record.events[-1].value.phase
        elif op.f in ("started", "stopped"):
            self._roles.pop(op.process, None)
            if op.f == "stopped" and op.process in record.run.ensemble:
                self._add_exit(record.events[-1])
        elif op.f == "state" and (state := record.events[-1].value).has_joined and state.role != "OBSERVING":
            self._add_role(op, state)

    def _add_role(self, op: Op, state: State) -> None:
        """Records when a server became the leader or a follower, and forgets its failed starts."""
        self.joined_at = max(self.joined_at, op.earliest)
        self.failed_starts.pop(str(op.process), None)
        if state.role == "LEADING":
            self.elected_at = max(self.elected_at, op.earliest)
            self._add_leader(str(op.process), state)

    def _add_exit(self, op: Op) -> None:
        """Adds a parsed `stopped` op to `failed_starts` and `alarms`, unless a fault ended the server."""
        host, stopped = str(op.process), op.value
        if stopped.asked or stopped.is_sigkill or stopped.how == "power":
            return
        earlier = self.failed_starts.get(host, FailedStarts(op.time, -FOREVER, -FOREVER))
        if op.time - earlier.last_at > _SAME_EXIT_NS:
            self.failed_starts[host] = FailedStarts(earlier.first_at, earlier.last_at, op.time)
            self.alarms += 1

    def _add_leader(self, host: str, state: State) -> None:
        """Remembers the leader of the newest epoch, or counts an alarm if another host has led this or a later one."""
        if state.epoch is None:
            return
        epoch, leader = self._newest_leaders.get(state.group, (-1, host))
        if state.epoch > epoch:
            self._newest_leaders[state.group] = state.epoch, host
        elif leader != host:
            self.alarms += 1

    def _needs_past(self, table: Table) -> bool:
        """Returns True if old ops must be kept, because a plug-in needs them or a restarted voter is rejoining.

        They are also kept until the writes before the first fault have been evaluated.
        """
        if any(condition.needs_past for condition in self.conditions):
            return True
        if self.before_faults is None:
            return bool(self.tried_at)
        if "convergence" in table.run.unchecked:  # it may never report that it follows
            return False
        voters = [(group, host) for group in table.groups.values() for host in group.hosts("voter", FOREVER - 1)]
        return any(FOREVER - 1 in restarts.rejoining(group, host) for group, host in voters)

    def forget_past(self, memory_ns: int) -> None:
        """Drops the faults that ended, and the reports that were superseded, more than `memory_ns` ago.

        Call this only while no wait is being timed, because that wait may depend on the dropped ops.
        """
        table, record, then = self.table, self.table.record, self.table.last_time - memory_ns
        if not any(condition.needs_past for condition in self.conditions):
            record.cpu_reports = [op for op in record.cpu_reports if op.time > then]
        if self._needs_past(table):
            return
        ops = list(record.clients)
        record.clients = ClientOps([op for op in ops if not restarts.found_port_closed(op)][-1:] or ops[-1:])
        if table.ops("reconfigure") or table.when("data").may or table.run.replication:
            return  # these leave facts that depend on old reports
        if any(condition.needs_all_events for condition in self.conditions):
            return
        lasting = {times.fault for times in dns.fault_times(table) if times.over > then}
        faults = [fault for fault in table.faults if fault.until > then or fault in lasting]
        kept = {id(op) for fault in faults for op in fault.ops}
        for group in {table, *table.groups.values()}:
            for reports in (("state", "started", "stopped"), ("starved", "recovered")):
                kept.update(id(last_until(ops, then)) for ops in group.by_host(*reports).values())
        for host in table.hosts("stopped", then):
            kept.update(map(id, _reports_of_stop(table, host, then)))
        replaced = ("state", "started", "stopped", "starved", "recovered")
        record.events = [
            op
            for op in record.events
            if op.time > then or id(op) in kept or (op.process != "nemesis" and op.f not in replaced)
        ]


def _reports_of_stop(table: Table, host: str, time: int) -> Iterator[Op | None]:
    """Yields the `stopped` op of a server that is down at `time`, and its last state before that in each group.

    Without such a state, its restart would pass for its first start, which has no head start. A wait would then end
    long before the checker's deadline, and the next fault could hide a server that never rejoins.
    """
    yield last_until(table.by_host("stopped")[host], time)
    for stopped_at, _ in table.when("stopped", of=host).recorded.overlapping(time, time + 1):
        yield from (last_until(group.by_host("state")[host], stopped_at) for group in table.groups.values())
