"""Splits a server's reports into leaderships, which `leader-history` and `evidence` judge one at a time.

A *leadership* is an unbroken stretch of one host's reports with role LEADING that name no two epochs.  Any other state,
a start or a stop ends it; a report of another epoch ends it and begins the next, which needs its own evidence.  A
report without an epoch belongs to the current leadership (docs/judging.md, "leader-history").

    LEADING    LEADING 1    LEADING 1, established    LEADING 2, established    LOOKING
    |------------------- epoch 1 -----------------|   |------ epoch 2 -----|
"""

from __future__ import annotations

from typing import Generic, TypeVar

from onethrone.checker.history import Op, Process
from onethrone.checker.schema import State


class ReportedLeadership:
    """An unbroken stretch in which one server reports LEADING, in one epoch."""

    def __init__(self) -> None:
        self.epoch: int | None = None
        self.established: Op | None = None
        """The first report that it is established."""


L = TypeVar("L", bound=ReportedLeadership)


class Leaderships(Generic[L]):
    """The current leadership of each host.  `kind` is the class to create for a new one."""

    def __init__(self, kind: type[L]) -> None:
        self.kind = kind
        self.active: dict[Process, L] = {}

    def feed(self, op: Op) -> tuple[L | None, L | None]:
        """Applies a `state`, `started` or `stopped`.

        Returns:
            The leadership that it ends, and the one that it belongs to.  Either may be None.
        """
        host, state = op.process, op.value
        previous = self.active.get(host)
        if type(state) is not State or state.role != "LEADING":
            if previous is not None:
                del self.active[host]
            return previous, None
        ended, current = None, previous
        if current is not None and current.epoch != state.epoch and None not in (current.epoch, state.epoch):
            ended, current = current, None
        if current is None:
            current = self.active[host] = self.kind()
        if state.epoch is not None:
            current.epoch = state.epoch
        if state.established and current.established is None:
            current.established = op
        return ended, current
