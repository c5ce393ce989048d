"""The register workload: clients write unique values, and look for them where they are most likely to be missing.

The model.  Each client is a thread with one session on one server, which it never leaves.  The system's plug-in decides
how a value is written and read (`harness.workloads.interface.Clients`).

*   Each server has a *writer*, or several.  Turns to write come at even intervals, and go to the writers that are free,
    so those that wait for a lost server leave no gap.  A writer whose write is not acknowledged tries again: soon while
    no server commits anything, and ever more rarely while others do.
*   Each server has a *scout*, which writes at once when its server is elected.  It then takes turns until a writer is
    back, since they may all wait for the old leader until their deadline.
*   Each server has a *reader*.  When its turn has come, it waits for the next value to be committed, and asks for that.
    Sometimes it then asks for an older value, or for one whose write is undecided.

A reader does not give up on a paused server, and does not ask a paused leader until it has been replaced:

    n1, the leader    paused ................................................. resumes
    n2                             elected    write 8 (scout)  ok
    reader of n1      waits ..................................... read 8 ............ ok, without 8: stale

The rules:

1.  A value is written by one request, once.  A write with an unknown outcome is never retried.
2.  A process does one operation at a time, and one that finished with `info` may still be in progress.  So after an
    `info` the client continues as a new process (Jepsen's rule).
3.  Opening a session is recorded only if a writer fails at it, and the server may be to blame (`connect`).
4.  What clients know about leaders and pauses only aims their operations.  No verdict rests on it.
5.  Clients rest while their server is no member.  When everything is healed, every member lists all its values
    (`final_reads`).  Values are consecutive, so they are recorded as ranges: [[1, 599], [601, 700]].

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
from onethrone.harness.workloads.connections import describe_error, disconnect
from onethrone.harness.workloads.final_reads import FinalReads
from onethrone.harness.workloads.interface import ClientNotStarted, Clients, OutcomeUnknown, RegisterClient, SocketLike
from onethrone.harness.workloads.operations import NO_SESSION, Caller, Commit, Operations, blames_server

LOG = logging.getLogger("onethrone.workload")

GENTLE_RATE_PER_S = 10.0
"""The default rate of clients that may be costly, and on servers that are somebody else's."""
BRISK_WRITES_PER_S, BRISK_READS_PER_S = 20.0, 15.0
"""The default pace of lightweight clients: writes in all, and reads on each server.  Every 100 ms then hold a write,
and most hold a read on each server (tests/benchmarks/test_clients.py)."""
BRISK_VALUES_MAX = 20_000
"""After this many values, about 17 minutes, the pace falls to `GENTLE_RATE_PER_S`: servers keep every value, and the
history grows by 50 MB an hour."""
RECONNECT_PAUSE_S = 0.2
"""Seconds between a client's attempts to open a session, and minimum seconds between tries of a write that fails."""
RETRY_TURNS = 2.5
"""At a low rate, the tries of a write that fails are this many turns apart: 0.5 s at `GENTLE_RATE_PER_S`."""
REST_S_MAX = 8.0
"""Maximum number of seconds between a writer's tries, while its server fails and others commit values."""
RECENT = 200
"""A reader's second read picks one of this many most recent values."""
SECOND_READS = 0.5
"""The share of a reader's turns that have a second read."""
REFUSED_TURNS = 3
"""A reader waits this many times as long after a refusal, since some followers refuse every read."""
PAUSED_READ_S = 120.0
"""Maximum number of seconds that a read waits for a paused server."""
LEADER_POLL_S = 0.05
SCOUT_S = 5.0
"""Maximum number of seconds for which a scout writes after an election."""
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
        workers: The number of writers.  Each server gets one, even if that makes more.
        rate_per_s: Operations a second, of all clients together; half are writes.  None: the brisk pace.
        leader: Gives the host that was elected last, if that is known and it still leads.
        is_paused: Whether a fault may be pausing the server on a host.
        is_member: Whether a host's server is a member now.  The clients of any other host rest.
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
        rate_per_s: float | None = GENTLE_RATE_PER_S,
        deadline_s: float = 2.0,
        seed: int = 0,
        leader: Callable[[], str | None] = lambda: None,
        is_paused: Callable[[str], bool] = lambda _: False,
        is_member: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._hosts = list(hosts)
        self._clients = clients
        self._connect = connect
        self._deadline_s = deadline_s
        self._seed = seed
        self._leader = leader
        self._is_paused = is_paused
        self._is_member = is_member
        self._stop = threading.Event()
        self._operations = Operations(history, now, self._on_commit)
        self._news = threading.Condition()
        self._newest: Commit | None = None
        self._scouted = 0
        """Number of leaders through which a scout has written.  The first value of each is read at once."""
        self._written = 0
        """Number of the writers' writes that were acknowledged."""
        self._next_turn = 0.0
        """When the first turn to write is due that nobody has taken, by `time.monotonic`."""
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
            errors = [self._session_error(host) for host in self._members()]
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
        self._stop, self._next_turn, hosts = threading.Event(), 0.0, self._hosts
        writers = [_Writer(self, f"writer-{n}", hosts[n % len(hosts)]) for n in range(max(self._workers, len(hosts)))]
        self._readers = [_Reader(self, host) for host in hosts]
        self._threads = [*writers, *self._readers, *(_Scout(self, f"scout-{host}", host) for host in hosts)]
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
        hosts = [host for host in self._members() if host not in without]
        reads = FinalReads(hosts, self._operations, self._session, self._leader(), leader_reads=leader_reads)
        return reads.run(deadline_s)

    def _members(self) -> list[str]:
        return list(filter(self._is_member, self._hosts))

    def _periods_s(self) -> tuple[float, float]:
        """Seconds between the turns of all writers, and between those of one reader."""
        if self._rate_per_s is None and self._operations.last_value < BRISK_VALUES_MAX:
            return 1 / BRISK_WRITES_PER_S, (1 + SECOND_READS) / BRISK_READS_PER_S
        period_s = 2 / (self._rate_per_s or GENTLE_RATE_PER_S)
        return period_s, (1 + SECOND_READS) * len(self._members()) * period_s

    def _take_turn(self) -> float:
        """Reserve the next turn to write, and return the seconds until it.  Turns that nobody took are not made up."""
        with self._news:
            now = time.monotonic()
            due = max(self._next_turn, now)
            self._next_turn = due + self._periods_s()[0]
        return due - now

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
        """Opens a session if there is none.  None if that fails, or if the workload is to stop."""
        if not self._await_membership():
            return None
        began_ns = time.monotonic_ns()
        try:
            if self._client is None:
                self._client = self._workload._clients.connect(self._connect, deadline_s)
        except NO_SESSION as error:
            LOG.debug("%s: no session on %s: %s", self.thread.name, self._host, error)
            self._drop_session()
            self._on_no_session(error, time.monotonic_ns() - began_ns)
            return None
        return None if self._stop.is_set() else Caller(self._process, self._host, self._client)

    def _await_membership(self) -> bool:
        """Rests without a session while its server is no member.  False if the workload is to stop meanwhile."""
        while not self._workload._is_member(self._host):
            self._drop_session()
            if self._stop.wait(RECONNECT_PAUSE_S):
                return False
        return True

    def _on_no_session(self, error: Exception, waited_ns: int) -> None:
        """Only the attempts of writers are evidence."""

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
    def _work(self) -> None:
        workload = self._workload
        while self._await_membership() and not self._stop.wait(workload._take_turn()):
            if self._write_until_acknowledged():
                with workload._news:
                    workload._written += 1

    def _write_until_acknowledged(self) -> bool:
        """Only the first try has a turn, so a server that fails takes none from the others.  False: it is to stop."""
        workload, rest_s = self._workload, 0.0
        while not self._stop.is_set():
            began, newest = time.monotonic(), workload._newest
            if self._write():
                return True
            retry_s = max(RECONNECT_PAUSE_S, RETRY_TURNS * workload._periods_s()[0])
            self._stop.wait(max(0.0, began + retry_s - time.monotonic()))
            rest_s = 0.0 if workload._newest is newest else min(2 * rest_s + retry_s, REST_S_MAX)
            while workload._newest is not newest and time.monotonic() < began + rest_s and not self._stop.is_set():
                newest = workload._newest
                self._stop.wait(retry_s)
        return False

    def _on_no_session(self, error: Exception, waited_ns: int) -> None:
        if blames_server(error) and not self._stop.is_set():
            self._operations.not_connected(self._process, self._host, waited_ns, describe_error(error))

    def _write(self) -> bool:
        """Try once, and return whether the write was acknowledged."""
        caller = self._caller(self._workload._deadline_s)
        if caller is None:
            return False
        outcome = self._operations.write(caller)[0]
        self._finish(caller, outcome)
        return outcome == "ok"


class _Scout(_Writer):
    def _work(self) -> None:
        led = self._leads()
        while not self._stop.wait(LEADER_POLL_S):
            leads = self._leads()
            if leads and not led:
                self._stand_in()
                self._drop_session()
            led = leads and self._leads()

    def _leads(self) -> bool:
        return self._workload._leader() == self._host and self._workload._is_member(self._host)

    def _stand_in(self) -> None:
        """Write through a new leader, until a writer has done so as well."""
        workload, until = self._workload, time.monotonic() + SCOUT_S
        written: int | None = None
        while self._leads() and time.monotonic() < until and written in (None, workload._written):
            if not self._write():
                pause_s = RECONNECT_PAUSE_S
            else:
                if written is None:
                    with workload._news:
                        written = workload._written
                        workload._scouted += 1
                        workload._news.notify_all()
                pause_s = workload._take_turn()
            if self._stop.wait(min(pause_s, until - time.monotonic())):
                return


class _Reader(_ClientThread):
    def __init__(self, workload: Workload, host: str) -> None:
        super().__init__(workload, f"reader-{host}", host)
        self._scouted = 0
        self._overdue_at: float | None = None
        """When the read in progress may be abandoned, by `time.monotonic`."""
        self._abandoned = False

    @property
    def _period_s(self) -> float:
        return self._workload._periods_s()[1]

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
            if caller is None:
                self._stop.wait(RECONNECT_PAUSE_S)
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
        return newest if workload._is_member(self._host) else None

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
