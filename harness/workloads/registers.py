"""The register workload: clients write unique values, and look for them where they are most likely to be missing.

The model.  Each client is a thread with one session on one server.  The system's plug-in decides how a value is written
and read (`harness.workloads.interface.Clients`).  Half of the operations are writes.

*   A *writer* writes the next unused integer.  It moves to another server when a write is not acknowledged,
    and slows down while all servers refuse.
*   The *scout* writes one value through each new leader, at once, while the writers may still wait for the old one.
*   Each server has a *reader*, which never leaves it.  When its turn has come, it waits for the next value to be
    committed, and asks for that.  Sometimes it then asks for an older value, or for one whose write is undecided.

A reader does not give up on a paused server, and does not ask a paused leader until it has been replaced:

    n1, the leader    paused ................................................. resumes
    n2                             elected    write 8 (scout)  ok
    reader of n1      waits ..................................... read 8 ............ ok, without 8: stale

The rules:

1.  A value is written by one request, once.  A write with an unknown outcome is never retried.
2.  A process does one operation at a time, and one that finished with `info` may still be in progress.  So after an
    `info` the client continues as a new process (Jepsen's rule).
3.  Opening a session is not an operation, and is not recorded.
4.  What clients know about leaders and pauses only aims their operations.  No verdict rests on it.
5.  When everything is healed, every server lists all its values (`final_reads`).  Values are consecutive, so they are
    recorded as ranges: [[1, 599], [601, 700]].

Example:

    workload = Workload(["n1", "n2", "n3"], sessions, connect, history, now=run_clock)
    workload.start()
    ...
    workload.stop(deadline_s=5)
    workload.read_all(deadline_s=30)
"""

from __future__ import annotations

import logging
import random
import threading
import time
from collections.abc import Callable, Collection, Sequence

from onethrone.checker.history import OpType, Writer
from onethrone.harness import UsageError, describe_unexpected
from onethrone.harness.workloads.connections import disconnect
from onethrone.harness.workloads.final_reads import FinalReads
from onethrone.harness.workloads.interface import ClientNotStarted, Clients, OutcomeUnknown, RegisterClient, SocketLike
from onethrone.harness.workloads.operations import NO_SESSION, Caller, Commit, Operations

LOG = logging.getLogger("onethrone.workload")

RECONNECT_PAUSE_S = 0.2
"""Seconds between a client's attempts to open a session, and between the scout's attempts to write."""
RECENT = 200
"""A reader's second read picks one of this many most recent values."""
SECOND_READS = 0.5
"""The share of a reader's turns that have a second read."""
REFUSED_TURNS = 3
"""A reader waits this many times as long after a refusal, since some followers refuse every read."""
BACKOFF_TURNS_MAX = 5
"""While every server refuses, a writer slows down by up to this factor."""
PAUSED_READ_S = 120.0
"""Maximum number of seconds that a read waits for a paused server."""
LEADER_POLL_S = 0.05
SCOUT_S = 5.0
"""Maximum number of seconds for which the scout tries one leader."""
CLIENT_START_S, CLIENT_RETRY_S = 60.0, 5.0
"""Maximum number of seconds that a run waits for clients that are starting, and for clients that fail to."""

ConnectTo = Callable[[str, int], SocketLike]
"""Opens a connection to a port of a host, within a deadline of its own; raises OSError, EOFError or HarnessError."""


class UnusableClients(UsageError):
    """The system's client starts on no host."""


class Workload:
    """The clients of one run.

    Args:
        now: Gives nanoseconds since the run began, on the controller's clock.
        workers: The number of writers.
        leader: Gives the host that was elected last, if that is known and it still leads.
        is_paused: Whether a fault may be pausing the server on a host.
    """

    def __init__(
        self,
        hosts: Sequence[str],
        clients: Clients,
        connect: ConnectTo,
        history: Writer,
        now: Callable[[], int],
        *,
        workers: int = 3,
        rate_per_s: float = 10.0,
        deadline_s: float = 2.0,
        seed: int = 0,
        leader: Callable[[], str | None] = lambda: None,
        is_paused: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._hosts = list(hosts)
        self._clients = clients
        self._connect = connect
        self._deadline_s = deadline_s
        self._seed = seed
        self._leader = leader
        self._is_paused = is_paused
        self._stop = threading.Event()
        self._operations = Operations(history, now, self._on_commit)
        self._news = threading.Condition()
        self._newest: Commit | None = None
        self._scouted = 0
        """Number of values that the scout has written.  Each is read at once, out of turn."""
        self._workers = workers
        self._rate_per_s = rate_per_s
        self._readers: list[_Reader] = []
        self._threads: list[_ClientThread] = []
        self.counts = self._operations.counts
        """By operation, how many finished as "ok", "fail" and "info"; updated while the clients run."""
        self.errors: list[str] = []
        """The errors of clients that crashed, for example because the history could not be written.  Normally empty."""

    def await_clients(self) -> None:
        """Wait until a client has started on some host.  Raises UnusableClients if it fails to on every host."""
        started = time.monotonic()
        while time.monotonic() - started < CLIENT_START_S:
            errors = [self._session_error(host) for host in self._hosts]
            if not all(isinstance(error, ClientNotStarted | TimeoutError) for error in errors):
                return
            waited_s = time.monotonic() - started
            if all(isinstance(error, ClientNotStarted) for error in errors) and waited_s >= CLIENT_RETRY_S:
                raise UnusableClients(
                    f"the client starts on no host; on {self._hosts[0]}: {errors[0]}",
                    remedy="No fault was injected. Correct the client, and try it with `onethrone system check`.",
                )
            time.sleep(RECONNECT_PAUSE_S)

    def start(self) -> None:
        """Start the clients, and return immediately.  After `stop`, new clients go on with the next value."""
        self._stop = threading.Event()
        workers, each_per_s = self._workers, self._rate_per_s / 2
        read_period_s = (1 + SECOND_READS) * len(self._hosts) / each_per_s
        writers = [_Writer(self, number, workers / each_per_s, number / each_per_s) for number in range(workers)]
        self._readers = [_Reader(self, host, read_period_s) for host in self._hosts]
        self._threads = [*writers, *self._readers, _Scout(self, "scout", self._hosts[0])]
        for client in self._threads:
            client.thread.start()

    def stop(self, deadline_s: float = 10.0) -> bool:
        """Stop every client.  An operation in progress becomes `info`.  Returns whether all stopped in time."""
        self._stop.set()
        with self._news:
            self._news.notify_all()
        for client in self._threads:
            client.abort()
        deadline = time.monotonic() + deadline_s
        for client in self._threads:
            if client.thread.ident is not None:
                client.thread.join(max(0.0, deadline - time.monotonic()))
        return not any(client.thread.is_alive() for client in self._threads)

    def read_all(
        self, deadline_s: float = 30.0, *, leader_reads: bool = False, without: Collection[str] = ()
    ) -> dict[str, str]:
        """Make the final reads, after `stop`.  Returns the hosts that have none, each with the reason.

        With `leader_reads`, followers may refuse.  The hosts in `without` are not asked.
        """
        hosts = [host for host in self._hosts if host not in without]
        reads = FinalReads(hosts, self._operations, self._session, self._leader(), leader_reads=leader_reads)
        return reads.run(deadline_s)

    def _session(self, host: str) -> RegisterClient:
        return self._clients.connect(lambda port: self._connect(host, port), self._deadline_s)

    def _session_error(self, host: str) -> Exception | None:
        try:
            self._session(host).close()
        except NO_SESSION as error:
            return error
        return None

    def _on_commit(self, commit: Commit) -> None:
        with self._news:
            self._newest = commit
            self._news.notify_all()
        for reader in self._readers:
            reader.abandon_if_overdue()


class _ClientThread:
    """One thread, with a process number and at most one session, on `_host`."""

    def __init__(self, workload: Workload, name: str, host: str) -> None:
        self._workload = workload
        self._operations = workload._operations
        self._stop = workload._stop
        self._random = random.Random(f"{workload._seed} {name}")
        self._host = host
        self._client: RegisterClient | None = None
        self._connection: SocketLike | None = None
        self._process = self._operations.new_process()
        self.thread = threading.Thread(target=self._run, name=name, daemon=True)

    def abort(self) -> None:
        """Interrupt the operation in progress, or the opening of a session.  Any thread may call this."""
        client, connection = self._client, self._connection
        if client is not None:
            client.abort()
        elif connection is not None:
            disconnect(connection)

    def _run(self) -> None:
        try:
            self._work()
        except Exception as error:  # a client that died silently would make the run look healthy
            LOG.exception("%s crashed", self.thread.name)
            self._workload.errors.append(f"{self.thread.name}: {describe_unexpected(error)}")
        finally:
            self._drop_session()

    def _work(self) -> None:
        raise NotImplementedError

    def _caller(self, deadline_s: float) -> Caller | None:
        """Opens a session if there is none.  None if that fails, after a pause, or if the workload is to stop."""
        try:
            if self._client is None:
                self._client = self._workload._clients.connect(self._connect, deadline_s)
        except NO_SESSION as error:
            LOG.debug("%s: no session on %s: %s", self.thread.name, self._host, error)
            self._drop_session()
            self._stop.wait(RECONNECT_PAUSE_S)
            return None
        return None if self._stop.is_set() else Caller(self._process, self._host, self._client)

    def _connect(self, port: int) -> SocketLike:
        connection = self._connection = self._workload._connect(self._host, port)
        if self._stop.is_set():  # too late for `abort`
            disconnect(connection)
        return connection

    def _finish(self, caller: Caller, outcome: OpType) -> None:
        if outcome == "info":
            self._process = self._operations.new_process()
        if not caller.client.usable:
            self._drop_session()

    def _drop_session(self) -> None:
        self.abort()
        self._client = self._connection = None


class _Writer(_ClientThread):
    """Writers take turns at even intervals, and move in different directions, so that a fault does not bunch them."""

    def __init__(self, workload: Workload, number: int, period_s: float, offset_s: float) -> None:
        super().__init__(workload, f"writer-{number}", workload._hosts[number % len(workload._hosts)])
        self._period_s = period_s
        self._offset_s = offset_s
        self._step = -1 if number % 2 else 1
        self._newest_at_move: Commit | None = None

    def _work(self) -> None:
        refusals = 0
        due = first = time.monotonic() + self._offset_s
        while not self._stop.wait(max(0.0, due - time.monotonic())):
            caller = self._caller(self._workload._deadline_s)
            if caller is None:
                self._move(refused=False)
                continue
            due = first + ((time.monotonic() - first) // self._period_s + 1) * self._period_s
            outcome = self._operations.write(caller)[0]
            self._finish(caller, outcome)
            refusals = refusals + 1 if outcome == "fail" else 0
            if refusals:
                self._back_off(min(refusals, BACKOFF_TURNS_MAX) * self._period_s)
            if outcome != "ok":
                self._move(refused=outcome == "fail")

    def _back_off(self, wait_s: float) -> None:
        """Wait after a refusal, but only until some server has committed a value."""
        workload = self._workload
        with workload._news:
            workload._news.wait_for(lambda: self._stop.is_set() or workload._newest is not self._newest_at_move, wait_s)

    def _move(self, *, refused: bool) -> None:
        """Go to the next server.  After a refusal, prefer one that has committed a value since the last move."""
        hosts, newest = self._workload._hosts, self._workload._newest
        self._drop_session()
        if refused and newest is not None and newest is not self._newest_at_move and newest.host != self._host:
            self._host = newest.host
        else:
            self._host = hosts[(hosts.index(self._host) + self._step) % len(hosts)]
        self._newest_at_move = newest


class _Scout(_ClientThread):
    def _work(self) -> None:
        known, until = self._workload._leader(), 0.0
        while not self._stop.wait(LEADER_POLL_S):
            leader = self._workload._leader()
            if leader is not None and leader != known:
                self._drop_session()
                self._host, until = leader, time.monotonic() + SCOUT_S
            known = leader
            if time.monotonic() >= until or self._write():
                self._drop_session()
                until = 0.0

    def _write(self) -> bool:
        caller = self._caller(self._workload._deadline_s)
        if caller is None:
            return False
        outcome = self._operations.write(caller)[0]
        self._finish(caller, outcome)
        if outcome != "ok":
            self._stop.wait(RECONNECT_PAUSE_S)
            return False
        with self._workload._news:
            self._workload._scouted += 1
            self._workload._news.notify_all()
        return True


class _Reader(_ClientThread):
    def __init__(self, workload: Workload, host: str, period_s: float) -> None:
        super().__init__(workload, f"reader-{host}", host)
        self._period_s = period_s
        self._scouted = 0
        self._overdue_at: float | None = None
        """When the read in progress may be abandoned, by `time.monotonic`."""
        self._abandoned = False

    def abandon_if_overdue(self) -> None:
        """Give up the read in progress, to make room for one of a newer value.  Any thread may call this."""
        with self._workload._news:
            if self._overdue_at is not None and self._workload._is_paused(self._host):
                self._overdue_at = time.monotonic() + self._workload._deadline_s
                return
            if self._overdue_at is None or time.monotonic() < self._overdue_at:
                return
            self._abandoned, self._overdue_at, client = True, None, self._client
        if client is not None:
            client.abort()

    def _work(self) -> None:
        due = time.monotonic()
        while not self._stop.is_set():
            caller = self._caller(PAUSED_READ_S)
            if caller is None or (commit := self._await_turn(due)) is None:
                continue
            outcome = self._read(caller, commit.value)
            if outcome == "ok" and self._client and self._random.random() < SECOND_READS and not self._stop.is_set():
                self._read(caller, self._second_value())
            turns = REFUSED_TURNS if outcome == "fail" else 1
            due = max(min(due, time.monotonic()), time.monotonic() - self._period_s / 2) + turns * self._period_s

    def _await_turn(self, due: float) -> Commit | None:
        """The value to read: the first one that is committed after `due`, or else the newest.  None: not yet."""
        workload = self._workload

        def is_urgent() -> bool:
            return self._stop.is_set() or workload._scouted != self._scouted

        with workload._news:
            workload._news.wait_for(is_urgent, due - time.monotonic())
            before = workload._newest
            is_new = workload._news.wait_for(lambda: is_urgent() or workload._newest is not before, self._period_s)
            self._scouted, newest = workload._scouted, workload._newest
        if self._stop.is_set() or (workload._is_paused(self._host) and not (is_new and self._is_replaced())):
            return None
        return newest

    def _is_replaced(self) -> bool:
        return self._workload._leader() != self._host

    def _second_value(self) -> int:
        undecided, last = self._operations.undecided(), self._operations.last_value
        if undecided and self._random.random() < 0.5:
            return self._random.choice(undecided)
        return self._random.randint(max(1, last - RECENT + 1), last)

    def _read(self, caller: Caller, value: int) -> OpType:
        def call(value: int) -> int | None:
            self._overdue_at = time.monotonic() + self._workload._deadline_s
            try:
                return caller.client.read(value)
            except OutcomeUnknown:
                if self._abandoned:
                    raise OutcomeUnknown("no answer in time") from None
                raise
            finally:
                with self._workload._news:
                    self._overdue_at = None

        outcome = self._operations.read(caller, value, call)
        self._finish(caller, outcome)
        if self._abandoned:
            self._abandoned = False
            self._drop_session()
        return outcome
