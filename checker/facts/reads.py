"""Pairs the `read` ops of clients with their answers, and keeps the usual ones in little memory.

Two thirds of a history are reads, and nearly all of them return the value that they asked for. Such a *hit* takes
40 bytes here, and 700 as two ops. `checker.facts.values` decides what the reads prove.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from itertools import compress, repeat
from operator import eq

from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.history import Op, Process


class Reads:
    """The single-value reads of a history so far. The hits are columns, in the order of their answers."""

    def __init__(self) -> None:
        self.indexes = array("q")
        self.times = array("q")
        self.invoked_at = array("q")
        """When each hit was asked for, or `-FOREVER` if its answer matches no `invoke`."""
        self.keys = array("q")
        self.servers: list[str | None] = []
        self.invokes: dict[int, Op] = {}
        """The `invoke` of each answer that is no hit, by the index of the answer."""
        self.waiting: dict[Process, Op] = {}
        """Each client's earliest `invoke` that has no answer yet."""
        self.first_by_server: dict[str | None, Op] = {}

    def take(self, op: Op) -> bool:
        """Adds the next `read` op. Returns False for an answer that is no hit, which the caller has to keep."""
        first = self.first_by_server.setdefault(op.server, op)
        if op.type == "invoke":
            self.waiting.setdefault(op.process, op)  # an answer may belong to the earliest of several
            return True
        invoke = self.waiting.pop(op.process, None)
        key, result = op.value if type(op.value) is list and len(op.value) == 2 else (None, None)
        if op.type == "ok" and type(key) is int and type(result) is int and 0 <= key == result < FOREVER:
            self.indexes.append(op.index)
            self.times.append(op.time)
            self.invoked_at.append(invoke.time if invoke else -FOREVER)
            self.keys.append(key)
            self.servers.append(first.server)  # one string for all of the server's hits
            return True
        if invoke:
            self.invokes[op.index] = invoke
        return False

    def answer(self, position: int) -> Op:
        """Returns the `ok` of the hit at this position in the columns. The number of its client is not kept."""
        key = self.keys[position]
        return Op(
            self.indexes[position], self.times[position], -1, "ok", "read", [key, key], server=self.servers[position]
        )

    def of_server(self, column: array[int], server: str) -> Iterator[int]:
        """Yields the entries of one of the columns that belong to this server's hits."""
        return compress(column, map(eq, self.servers, repeat(server)))
