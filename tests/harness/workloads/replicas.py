"""A store with one leader and three copies, in memory, which misbehaves as a test says."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from onethrone.checker.history import Writer
from onethrone.harness.workloads.interface import Connect, OperationFailed, OutcomeUnknown
from onethrone.harness.workloads.operations import Record

HOSTS = ("n1", "n2", "n3")


def recording(history: Writer) -> Record:
    return lambda process, kind, f, value, server, error, age_ns, via: history.append(
        process, kind, f, value, time=time.monotonic_ns() - age_ns, server=server, error=error, via=via
    )


class Replicas:
    """Implements `Clients`.  Only the leader takes writes.  Its `connect` has to return the name of the host."""

    def __init__(self) -> None:
        self.leader = "n1"
        self.copies: dict[str, set[int]] = {host: set() for host in HOSTS}
        self.behind: set[str] = set()
        """The servers that get no new values."""
        self.silent: set[str] = set()
        """The servers that answer nothing for now."""
        self.forwarding = False
        """Whether a write through any server waits for as long as the leader of its time is silent."""
        self.forwarded: list[str] = []
        """The servers through which a write has waited so."""
        self.waiting: set[tuple[str, str]] = set()
        """The silent servers at which a call has waited, each with "read" or "write"."""
        self.listing: Callable[[str], set[int]] = lambda host: self.copies[host]

    def connect(self, connect: Connect, deadline_s: float) -> Session:
        return Session(self, str(connect(0)), deadline_s)


class Session:
    def __init__(self, replicas: Replicas, host: str, deadline_s: float) -> None:
        self._replicas, self._host, self._deadline_s = replicas, host, deadline_s
        self._closed = threading.Event()

    @property
    def usable(self) -> bool:
        return not self._closed.is_set()

    def _await_server(self, host: str, call: str = "write") -> None:
        deadline = time.monotonic() + self._deadline_s
        while host in self._replicas.silent:
            self._replicas.waiting.add((host, call))
            if self._closed.wait(0.002) or time.monotonic() > deadline:
                self.close()
                raise OutcomeUnknown("no answer")

    def write(self, value: int) -> None:
        leader = self._replicas.leader
        if self._replicas.forwarding and leader in self._replicas.silent:
            self._replicas.forwarded.append(self._host)
            self._await_server(leader)
        self._await_server(self._host)
        if self._host != self._replicas.leader:
            raise OperationFailed("not the leader")
        for host in {*HOSTS} - self._replicas.behind:
            self._replicas.copies[host].add(value)

    def read(self, value: int) -> int | None:
        self._await_server(self._host, "read")
        return value if value in self._replicas.copies[self._host] else None

    def read_all(self, deadline_s: float) -> set[int]:
        return self._replicas.listing(self._host)

    def close(self) -> None:
        self._closed.set()

    abort = close
