"""The table of a run that still goes on, for `checker.watch`.

A table is made from all its ops at once, and a run asks for one many times a second.  So this keeps only the ops that
can matter to the present, and makes a new table only when one of them has come from a host, the nemesis or the
controller.  In that table, whatever holds now holds for ever.
"""

from __future__ import annotations

from collections.abc import Iterable

from onethrone.checker.facts import clients, dns
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.loading import tabulate
from onethrone.checker.facts.record import Record
from onethrone.checker.facts.table import Table, last_until
from onethrone.checker.history import Op
from onethrone.checker.schema import InvalidValue, RunOp

IGNORED = frozenset(
    {"stored", "snapshot", "status", "complaint", "unmatched", "unreadable", "symptom", "toggle", "end"}
)
"""The ops that end no wait."""


class LiveTable:
    """The recent ops of a run, and the times of the latest ones, in ns.

    Attributes:
        is_malformed: Whether an op was.  The verdict will say which.
        phase: The phase of the run.
        step_at: The last op of the nemesis, or of a change of members.
        fault_started_at: The last start of a fault or change, unless a stop has followed.
        elected_at: When a server last began to lead.
        joined_at: When one last began to lead, or to follow.
        written_at: The last acknowledged write.
        tried_at: By server, the last attempt to write.
        application_write: The last acknowledged write of the application's client.
    """

    def __init__(self) -> None:
        self.is_malformed = False
        self.phase = ""
        self.step_at = self.elected_at = self.joined_at = 0
        self.fault_started_at = self.written_at = -FOREVER
        self.tried_at: dict[str | None, int] = {}
        self.application_write: Op | None = None
        self._record: Record | None = None
        self._table: Table | None = None
        self._roles: dict[object, dict[object, object]] = {}
        """By host and group, what its last state says about its role."""

    @property
    def run(self) -> RunOp | None:
        """The value of the first op; None until that has come."""
        return None if self._record is None else self._record.run

    @property
    def table(self) -> Table:
        """The table, once there is a `run`."""
        assert self._record is not None
        if self._table is None:
            self._table = tabulate(self._record, self._record.run)
        return self._table

    def extend(self, ops: Iterable[Op]) -> None:
        """Adds the next ops of the history, and does not change them."""
        for op in ops:
            try:
                if self._record is None:
                    self._record = Record(op)
                    self._record.known_until = FOREVER
                elif type(op.process) is int:
                    self._add_client_op(self._record, op)
                elif op.f == "cpu-wait" and op.process != "nemesis":  # it changes no fact, so the table stays valid
                    self._record.extend([op])
                elif op.process == "nemesis" or (op.f not in IGNORED and not self._repeats_role(op)):
                    self._add_event(self._record, op)
            except InvalidValue:
                self.is_malformed = True

    def _add_client_op(self, record: Record, op: Op) -> None:
        op_class = clients.class_of(op.f, record.run)
        is_writer = op_class == "connect" and (self.tried_at or not record.run.workload)
        if not (op_class == "write" or is_writer or (op_class == "conditional" and op.type in ("ok", "info"))):
            return
        if op.type == "ok" or not self.tried_at:
            record.clients.append(op)
        if not self.tried_at:
            self._table = None
        if op.type == "invoke" or op_class == "conditional":  # only its answer shows that it was not refused
            self.tried_at[op.server] = op.time
        if op.type == "ok":
            self.written_at = max(self.written_at, op.time)
            self.application_write = op if op.via else self.application_write

    def _repeats_role(self, op: Op) -> bool:
        """Most states are steps of an election, in which the server goes on to have no role."""
        if op.f != "state" or not isinstance(state := op.value, dict):
            return False
        role = [state.get("established") or False, state.get("assumed")]
        if state.get("role") != "LOOKING" and state.get("phase") in (None, "broadcast"):
            role += map(state.get, ("role", "leader", "epoch", "established", "epoch_inferred"))
        roles, group = self._roles.setdefault(op.process, {}), str(state.get("group"))
        previous, roles[group] = roles.get(group), role
        return role == previous

    def _add_event(self, record: Record, op: Op) -> None:
        record.extend([op])
        if op.process == "nemesis" and op.value.get("is_load"):
            return
        self._table = None
        if op.process == "nemesis" or op.f == "reconfigure":
            self.step_at = max(self.step_at, op.time)
            if op.type == "invoke":
                self.fault_started_at = op.time if op.value.get("step", "start") == "start" else -FOREVER
            if any("down" in effect for effect in op.value.get("effects") or ()):  # it may restart without a word
                self._roles.clear()
        elif op.f == "phase":
            self.phase = record.events[-1].value.phase
        elif op.f in ("started", "stopped"):
            self._roles.pop(op.process, None)
        elif op.f == "state" and (state := record.events[-1].value).has_joined and state.role != "OBSERVING":
            self.joined_at = max(self.joined_at, op.earliest)
            if state.role == "LEADING":
                self.elected_at = max(self.elected_at, op.earliest)

    def forget_past(self, memory_ns: int) -> None:
        """Drops the faults that were over, and the reports that were replaced, this long ago.  No clock may run."""
        table, record, then = self.table, self.table.record, self.table.last_time - memory_ns
        del record.clients[:-1]
        record.cpu_waits = [op for op in record.cpu_waits if op.time > then]
        if table.ops("reconfigure") or table.when("data").may or table.run.replication:
            return  # these leave facts that depend on old reports
        lasting = {one.fault for one in dns.fault_times(table) if one.over > then}
        faults = [fault for fault in table.faults if fault.until > then or fault in lasting]
        kept = {id(op) for fault in faults for op in fault.ops}
        for group in {table, *table.groups.values()}:
            for reports in (("state", "started", "stopped"), ("starved", "recovered")):
                kept.update(id(last_until(ops, then)) for ops in group.by_host(*reports).values())
        kept.update(id(last_until(table.by_host("stopped")[host], then)) for host in table.hosts("stopped", then))
        replaced = ("state", "started", "stopped", "starved", "recovered")
        record.events = [
            op
            for op in record.events
            if op.time > then or id(op) in kept or (op.process != "nemesis" and op.f not in replaced)
        ]
