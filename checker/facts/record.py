"""The ops of a history in memory, validated and with typed values."""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterable
from itertools import chain
from operator import attrgetter
from sys import intern

from msgspec.structs import replace

from onethrone._migrations import histories
from onethrone.checker.facts.client_ops import ClientOps
from onethrone.checker.facts.reads import Reads
from onethrone.checker.history import Op
from onethrone.checker.model.extensions import add_plugin
from onethrone.checker.model.schema import CpuUse, CpuWait, End, InvalidValue, Reconfigure, RunOp


class HistoryRecord:
    """The validated ops of a history so far, sorted into lists by category. Most lists are in history order.

    Args:
        first: The first op of the history.
        parse_value: Always `checker.parsing.parse_value`. It is passed in because it needs the catalog of guarantees,
            and the guarantees depend on this package.

    Raises:
        InvalidValue: The first op is malformed, or is not `run`.
    """

    def __init__(self, first: Op, parse_value: Callable[[Op, RunOp | None], bool]) -> None:
        self._parse_value = parse_value
        self.events: list[Op] = []
        """The ops of hosts, nemesis and controller that have a typed value, other than `run`."""
        self.cpu_reports: list[Op] = []
        """The ops `cpu-wait` and `cpu-use`, sorted by time. They change no fact, so they are not among `events`."""
        self.longest_cpu_report_ns = 0
        self.remarks: list[Op] = []
        """The other ops of hosts, nemesis and controller, such as `status` and `complaint`, with untyped values."""
        self.clients = ClientOps()
        """The ops of clients, except for those that `reads` takes."""
        self.reads = Reads()
        self.end: Op | None = None
        self.known_until: int | None = None
        """For a run in progress, the time in ns up to which all reports are assumed to have arrived."""
        self.unreadable_at: int | None = None
        """If malformed ops were skipped, the time in ns of the last op before the first of them."""
        self.last = first
        """The last op that was added, with its untyped value."""
        self._count = 1
        self._changes: dict[str, list[Op]] = {}
        if (first.process, first.f) != ("controller", "run"):
            raise InvalidValue('the first op must be "run", from the process "controller"', first.index)
        self.first = replace(first)
        try:
            parse_value(self.first, None)
        except InvalidValue as error:
            raise InvalidValue(str(error), first.index) from None
        self.run: RunOp = self.first.value

    def __len__(self) -> int:
        return self._count

    @property
    def recorded_until(self) -> int:
        """The time until which the controller was certainly recording, in ns. The last op may be a late report."""
        of_clients = chain(*self.clients.by_name.values(), self.reads.waiting.values())
        ops = chain([self.first], self.events, self.cpu_reports, self.remarks, of_clients)
        return max(chain((op.earliest for op in ops), self.reads.times))

    @property
    def lines_missing(self) -> int:
        """The number of op indexes that the history skips. Always 0 for a run in progress, where it cannot be known."""
        return max(0, self.last.index + 1 - len(self)) if self.known_until is None else 0

    def extend(self, ops: Iterable[Op]) -> None:
        """Validates and adds the next ops of the history, without changing what the given objects say.

        Raises:
            InvalidValue: An op is malformed. The ops before it were added.
        """
        for op in ops:
            try:
                if self.end is not None:
                    raise InvalidValue(
                        'this op comes after "end", which must be the last op; remove it, '
                        'or move "end" to the last line'
                    )
                if isinstance(op.process, int):
                    if op.f != "read" or not self.reads.take(op):
                        self.clients.add(op)
                    if op.via and histories.PLUGIN_OF_ROUTED_CLIENT not in self.run.plugins:
                        add_plugin(self.run, histories.PLUGIN_OF_ROUTED_CLIENT)
                else:
                    self._add(replace(op, process=intern(op.process), f=intern(op.f)))
            except InvalidValue as error:
                raise InvalidValue(str(error), op.index) from None
            self.last = op
            self._count += 1

    def _add(self, op: Op) -> None:
        """Parses the value of a non-client op in place, and adds the op to `events`, `cpu_reports` or `remarks`."""
        if not self._parse_value(op, self.run):
            self.remarks.append(op)
            return
        kind = type(op.value)
        if kind is CpuWait or kind is CpuUse:
            insort(self.cpu_reports, op, key=attrgetter("time"))
            self.longest_cpu_report_ns = max(self.longest_cpu_report_ns, op.value.span_ns)
            return
        if kind is RunOp:
            raise InvalidValue('this is a second "run" op, but a history can contain only one run')
        if kind is Reconfigure:
            self._check_change(op, op.value)
        elif kind is End:
            self.end = op
        self.events.append(op)

    def _check_change(self, op: Op, change: Reconfigure) -> None:
        """Remembers a `reconfigure` op, or raises InvalidValue if it conflicts with earlier ops of the same change."""
        prefix = f"'reconfigure': change {change.change!r}"
        for earlier in self._changes.setdefault(change.change, []):
            first: Reconfigure = earlier.value
            if op.type == "invoke":
                raise InvalidValue(f"{prefix} was already invoked; give each step a unique name")
            if (first.action, first.host) != (change.action, change.host):
                raise InvalidValue(
                    f"{prefix} began as {first.action} of {first.host}, "
                    f"so it cannot complete as {change.action} of {change.host}"
                )
            if {earlier.type, op.type} == {"ok", "fail"}:
                raise InvalidValue(
                    f"{prefix} completed twice, as {earlier.type!r} and then as {op.type!r}; "
                    "it can have only one outcome"
                )
        self._changes[change.change].append(op)
