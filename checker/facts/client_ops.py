"""Keeps the ops of clients, and indexes them as they arrive.

A long history has millions of them, far more than fit into the processor's cache. Each later pass over all of them
takes about as long as parsing them did, so the usual questions are answered from these indexes.
"""

from __future__ import annotations

from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator
from heapq import merge
from operator import attrgetter
from sys import intern

from onethrone.checker.history import Op, Process


class ClientOps:
    """The ops of clients so far. Iterating yields them in history order, which is also the order of each index."""

    def __init__(self, ops: Iterable[Op] = ()) -> None:
        self.by_name: dict[str, list[Op]] = defaultdict(list)
        self.unsuccessful: list[Op] = []
        """The answers `fail` and `info`."""
        self.routed: list[Op] = []
        """The ops that went through a proxy or through coordinators."""
        self.served_at: dict[str | None, array[int]] = defaultdict(lambda: array("q"))
        """The times of the answers `ok`, by server."""
        self.servers: dict[str | None, str | None] = {}
        """Maps each server that an op names to itself, so that the ops can share one string."""
        self._asked: dict[Process, int] = {}
        for op in ops:
            self.add(op)

    def __iter__(self) -> Iterator[Op]:
        return merge(*self.by_name.values(), key=attrgetter("index"))

    def add(self, op: Op) -> None:
        """Adds the next op. It then shares equal fields with earlier ops, which saves two fifths of its memory."""
        op.f, op.server = intern(op.f), self.servers.setdefault(op.server, op.server)
        self.by_name[op.f].append(op)
        if op.via:
            self.routed.append(op)
        if op.type == "invoke":
            if type(op.value) is int:
                self._asked[op.process] = op.value
            return
        if type(op.value) is int and (asked := self._asked.pop(op.process, None)) == op.value:
            op.value = asked
        if op.type == "ok":
            self.served_at[op.server].append(op.time)
        else:
            self.unsuccessful.append(op)
