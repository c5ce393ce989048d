"""The register workload: clients write unique values, and look for them where they are most likely to be missing.

The model.  The system's plug-in decides how a value is written and read (`harness.workloads.interface.Clients`).
These are the generators (`harness.workloads.workers`):

*   Each server has a *writer*, or several.  Turns to write come at even intervals, and go to the writers that are free,
    so those that wait for a lost server leave no gap.  A writer whose write is not acknowledged tries again: soon while
    no server commits anything, and ever more rarely while others do.
*   Each server has a *reader*.  When its turn has come, it waits for the next value to be committed, and asks for that.
    Sometimes it then asks for an older value, or for one whose write is undecided.
*   A server that is elected gets a *scout*, which writes at once.  It then takes turns until a writer is back, since
    they may all wait for the old leader until their deadline.
*   A *probe* asks for the latest acknowledged value until it gets an answer.  A server gets one whenever it may be
    behind without knowing it: when it restarts, when it is elected, and when its successor has acknowledged a write.
*   If the system keeps lists, each server has an *appender* (`appends`).  All act at the same instants, to contend.
    They may all wait for the old leader, too.  So a scout appends once, and the old leader is then asked for the list.
*   If the system has an *application's client*, that writes too, at a steady pace.  It runs on the host of a server,
    and moves to the next one after each failure.  So it waits only while no copy of an application could write.

A reader does not give up on a paused server, and does not ask a paused leader until it has been replaced:

    n1, the leader    paused ................................................. resumes
    n2                             elected    write 8 (scout)  ok
    reader of n1      waits ..................................... read 8 ............ ok, without 8: stale

The rules:

1.  A value is written by one request, once.  A write with an unknown outcome is never retried.
2.  Opening a session is recorded only if a writer fails at it, and the server may be to blame (`connect`).
3.  What clients know about leaders and pauses only aims their operations.  No verdict rests on it.
4.  When everything is healed, every member lists all its values (`final_reads`).  Values are consecutive, so they are
    recorded as ranges: [[1, 599], [601, 700]].
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import NamedTuple

from onethrone.checker.history import OpType
from onethrone.harness.workloads.appends import Appends
from onethrone.harness.workloads.connections import describe_error, disconnect, has_hung_up
from onethrone.harness.workloads.final_reads import FinalReads
from onethrone.harness.workloads.interface import (
    Application,
    BurstLimits,
    ClientNotStarted,
    Clients,
    CostlyClients,
    OutcomeUnknown,
    RegisterClient,
    SocketLike,
)
from onethrone.harness.workloads.operations import (
    NO_SESSION,
    Caller,
    Record,
    RegisterOperations,
    blames_server,
    describe_outcomes,
)
from onethrone.harness.workloads.workers import (
    GENTLE_RATE_PER_S,
    RECONNECT_PAUSE_S,
    Steps,
    Turns,
    UnusableClients,
    Worker,
    Workload,
    WorkloadOptions,
)

BRISK_WRITES_PER_S, BRISK_READS_PER_S = 20.0, 15.0
"""The default pace of lightweight clients: writes in all, and reads on each server.  Every 100 ms then hold a write,
and most hold a read on each server (tests/benchmarks/test_clients.py)."""
BRISK_VALUES_MAX = 20_000
"""After this many values, about 17 minutes without bursts, the pace falls to `GENTLE_RATE_PER_S`, in bursts too:
servers keep every value, and the history grows by 50 MB an hour."""
APPEND_TURNS, APPEND_PERIOD_S_MIN = 5, 0.5
"""The time between an appender's operations, in turns to write, and in seconds at least."""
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
PROBE_PAUSE_S = 0.02
"""Seconds before a probe's second try.  The pause then doubles, up to `RECONNECT_PAUSE_S`."""
PROBE_READS_MAX = 5
SCOUT_S = 5.0
"""Maximum number of seconds for which a scout or a probe keeps trying."""
CLIENT_START_S, CLIENT_RETRY_S = 60.0, 5.0
"""Maximum number of seconds that a run waits for clients that are starting, and for clients that fail to."""

ConnectTo = Callable[[str, int], SocketLike]
"""Opens a connection to a port of a host, within a deadline of its own; raises OSError, EOFError or HarnessError."""


class ClusterNews(NamedTuple):
    """What clients know about the servers.

    Attributes:
        leader: Gives the host that was elected last, if that is known and it still leads.
        is_paused: Whether a fault may be pausing the server on a host.
        restarts: How often the server on a host has been started again.
        wait: Returns once a condition on these holds, or after some seconds.  It may return earlier.
    """

    leader: Callable[[], str | None] = lambda: None
    is_paused: Callable[[str], bool] = lambda _: False
    restarts: Callable[[str], int] = lambda _: 0
    wait: Callable[[Callable[[], bool], float], object] = lambda *_: time.sleep(PROBE_PAUSE_S)


class RegisterWorkload(Workload):
    """Half of `options.rate_per_s` are writes; None is the brisk pace.

    Args:
        leader_reads: Whether followers may refuse the final reads.
        appends: Whether the sessions implement `ListClient`.
        application: The application's client, if there is one.
    """

    operations: RegisterOperations

    def __init__(
        self,
        hosts: Sequence[str],
        clients: Clients,
        connect: ConnectTo,
        record: Record,
        options: WorkloadOptions,
        cluster: ClusterNews,
        *,
        leader_reads: bool = False,
        appends: bool = False,
        application: Application | None = None,
    ) -> None:
        super().__init__(hosts, RegisterOperations(record, self._on_commit), options)
        self._clients = clients
        self._costly = clients if isinstance(clients, CostlyClients) else None
        self._connect = connect
        self._cluster = cluster
        self._leader_reads = leader_reads
        self._appends = Appends() if appends else None
        self._application = application
        self._turns = Turns()
        self._changed = threading.Condition()
        self._newest = 0
        """The value that was committed last."""
        self._written_at = 0.0
        """When a writer's write was last acknowledged, by `time.monotonic`."""
        self._readers: list[_Reader] = []

    def start(self) -> None:
        if not self._readers:
            self.await_clients()
            self._await_application()
        self._turns, self._readers = Turns(), [_Reader(self, host) for host in self.hosts]
        super().start()
        self.spawn("watcher", "", partial(self._watch, *self._situation()))
        if self._application:
            self.spawn("application", self.hosts[-1], partial(self._write_via, self._application.via))
        for host, reader in zip(self.hosts, self._readers, strict=True):
            self.spawn(f"reader-{host}", host, reader.generate)
            if self._appends:
                self.spawn(f"appender-{host}", host, partial(self._append, self._appends))

    def await_clients(self) -> None:
        """Wait until a client has started on some host.  Raises UnusableClients if it fails to on every host."""
        started = time.monotonic()
        while time.monotonic() - started < CLIENT_START_S:
            errors = [self._session_error(host) for host in self.members()]
            if not all(isinstance(error, ClientNotStarted | TimeoutError) for error in errors):
                return
            waited_s = time.monotonic() - started
            if all(isinstance(error, ClientNotStarted) for error in errors) and waited_s >= CLIENT_RETRY_S:
                raise UnusableClients(
                    f"the client did not start on any host; on {self.hosts[0]}: {errors[0]}",
                    remedy="No fault was injected. Fix the client, and test it with `onethrone system check`.",
                )
            time.sleep(RECONNECT_PAUSE_S)

    def _await_application(self) -> None:
        """Let its drivers start on every host, or it would miss the first fault, and its waits would include starts."""
        hosts, deadline = self.members(), time.monotonic() + CLIENT_START_S
        while self._application and hosts and time.monotonic() < deadline:
            sessions = self._application.sessions
            hosts = [host for host in hosts if isinstance(self._session_error(host, sessions), TimeoutError)]

    def stop(self, deadline_s: float | None = None) -> bool:
        """An operation in progress becomes `info`."""
        self._stop.set()
        self._wake_readers()
        return super().stop(deadline_s)

    def final(self, deadline_s: float = 30.0, without: Collection[str] = ()) -> dict[str, str]:
        hosts, leader = [host for host in self.members() if host not in without], self._cluster.leader()
        reads = FinalReads(hosts, self.operations, self._session, leader, leader_reads=self._leader_reads)
        return reads.run(deadline_s)

    def describe(self) -> str:
        return f"writes: {describe_outcomes(self.operations.counts['create'], 'acknowledged')}"

    # ---- the client ----

    def open(self, worker: Worker) -> RegisterClient:
        def connect(port: int) -> SocketLike:
            connection = worker.connection = self._connect(worker.host, port)
            worker.interrupt = partial(disconnect, connection)
            if worker.stopping.is_set():  # too late for `stop` to do it
                worker.interrupt()
            return connection

        open_session = self._costly.connect_for_burst if self._costly and worker.in_burst else self._clients.connect
        if self._application and worker.via:
            open_session = self._application.sessions.connect
        session = open_session(connect, worker.deadline_s)
        worker.interrupt = session.abort
        return session

    def close(self, worker: Worker) -> None:
        worker.interrupt()

    def write(self, caller: Caller) -> OpType:
        return self.operations.write(caller)[0]

    def burst_limits(self) -> BurstLimits:
        limits = self._costly.burst_limits() if self._costly else BurstLimits()
        is_full = self.operations.last_value >= BRISK_VALUES_MAX
        return limits._replace(rate_per_s=GENTLE_RATE_PER_S) if is_full else limits

    def prepare(self, worker: Worker) -> bool:
        if has_hung_up(worker.connection):
            worker.drop_session()
        return worker.open()

    def _session(self, host: str, clients: Clients | None = None) -> RegisterClient:
        return (clients or self._clients).connect(lambda port: self._connect(host, port), self.options.deadline_s)

    def _session_error(self, host: str, clients: Clients | None = None) -> Exception | None:
        try:
            self._session(host, clients).close()
        except NO_SESSION as error:
            return error
        return None

    # ---- the generators ----

    def generate(self, worker: Worker) -> Steps:
        while worker.await_membership() and worker.sleep(self._take_turn()):
            yield from self._write_until_acknowledged(worker)
            self._written_at = time.monotonic()

    def _write_until_acknowledged(self, worker: Worker) -> Steps:
        """Only the first try has a turn, so a server that fails takes none from the others."""
        rest_s = 0.0
        while worker.await_membership():
            began, newest = time.monotonic(), self._newest
            yield from self._try_write(worker)
            if worker.outcome == "ok":
                return
            retry_s = max(RECONNECT_PAUSE_S, RETRY_TURNS * self._periods_s()[0])
            worker.sleep(began + retry_s - time.monotonic())
            rest_s = 0.0 if self._newest == newest else min(2 * rest_s + retry_s, REST_S_MAX)
            while self._newest != newest and time.monotonic() < began + rest_s:
                newest = self._newest
                worker.sleep(retry_s)

    def _try_write(self, worker: Worker) -> Steps:
        began_ns = time.monotonic_ns()
        yield self.write
        if worker.error and blames_server(worker.error):
            self.operations.not_connected(worker.host, time.monotonic_ns() - began_ns, describe_error(worker.error))

    def _write_via(self, via: str, worker: Worker) -> Steps:
        hosts, worker.via = itertools.cycle(self.hosts), via
        while worker.sleep(max(RECONNECT_PAUSE_S, self._periods_s()[0])):
            yield self.write
            if worker.outcome != "ok":
                worker.drop_session()
                worker.host = next(hosts)

    def _situation(self) -> tuple[str | None, dict[str, int]]:
        return self._cluster.leader(), {host: self._cluster.restarts(host) for host in self.hosts}

    def _watch(self, leader: str | None, restarts: dict[str, int], worker: Worker) -> Steps:
        """Send out the scouts and the probes."""

        def has_changed() -> bool:
            return self._situation() != (leader, restarts)

        last_leader = leader
        while not worker.stopping.is_set():
            self._cluster.wait(has_changed, RECONNECT_PAUSE_S)
            leader_before, restarts_before = leader, restarts
            leader, restarts = self._situation()
            for host in self.hosts:
                is_elected = host == leader != leader_before
                if is_elected or restarts[host] != restarts_before[host]:
                    self.spawn(f"probe-{host}", host, self._probe)
                if is_elected:
                    self.spawn(
                        f"scout-{host}", host, partial(self._scout, None if host == last_leader else last_leader)
                    )
            last_leader = leader or last_leader
        yield from ()

    def _scout(self, deposed: str | None, worker: Worker) -> Steps:
        until = time.monotonic() + SCOUT_S
        first_at: float | None = None
        while self._cluster.leader() == worker.host and time.monotonic() < until:
            yield from self._try_write(worker)
            is_acknowledged = worker.outcome == "ok"
            if is_acknowledged and first_at is None:
                first_at = time.monotonic()
                self._wake_readers()
                if deposed and not self._cluster.is_paused(deposed):
                    self.spawn(f"probe-{deposed}", deposed, partial(self._probe, within_s=RECONNECT_PAUSE_S))
                yield from self._scout_list(deposed)
            pause_s = self._take_turn() if is_acknowledged else RECONNECT_PAUSE_S
            worker.sleep(min(pause_s, until - time.monotonic()))
            if first_at is not None and self._written_at > first_at:
                return

    def _scout_list(self, deposed: str | None) -> Steps:
        if appends := self._appends:
            yield partial(self._call_list, appends, appends.next_append)
            if deposed:
                read = partial(self._call_list, appends, appends.next_read)
                self.spawn(f"list-probe-{deposed}", deposed, lambda _: iter([read]))

    def _probe(self, worker: Worker, within_s: float = SCOUT_S) -> Steps:
        """It has a session of its own, since the reader may wait for an answer that an election has swallowed."""
        operations, until, pause_s, reads = self.operations, time.monotonic() + within_s, PROBE_PAUSE_S, 0
        while operations.last_acknowledged and reads < PROBE_READS_MAX and time.monotonic() < until:
            yield lambda caller: operations.read(caller, operations.last_acknowledged, caller.client.read)
            if worker.outcome in ("ok", "info"):
                return
            worker.sleep(pause_s)
            pause_s, reads = min(2 * pause_s, RECONNECT_PAUSE_S), reads + (worker.outcome == "fail")

    def _call_list(self, appends: Appends, choose: Callable[[], tuple[str, object]], caller: Caller) -> OpType:
        invocation = self.operations.invoke(*choose(), caller.host)
        return self.operations.perform(invocation, partial(appends.invoke, caller.client, invocation.value))[0]

    def _append(self, appends: Appends, worker: Worker) -> Steps:
        while worker.await_membership():
            period_s = max(APPEND_PERIOD_S_MIN, APPEND_TURNS * self._periods_s()[0])
            worker.sleep(period_s - time.monotonic() % period_s)
            yield partial(self._call_list, appends, partial(appends.generate, worker.random))

    def _periods_s(self) -> tuple[float, float]:
        """Seconds between the turns of all writers, and between those of one reader."""
        if self.options.rate_per_s is None and self.operations.last_value < BRISK_VALUES_MAX:
            return 1 / BRISK_WRITES_PER_S, (1 + SECOND_READS) / BRISK_READS_PER_S
        period_s = 2 / (self.options.rate_per_s or GENTLE_RATE_PER_S)
        return period_s, (1 + SECOND_READS) * len(self.members()) * period_s

    def _take_turn(self) -> float:
        return self._turns.take(self._periods_s()[0])

    def _wake_readers(self) -> None:
        with self._changed:
            for reader in self._readers:
                reader.urgent.set()
            self._changed.notify_all()

    def _on_commit(self, value: int) -> None:
        with self._changed:
            self._newest = value
            self._changed.notify_all()
        for reader in self._readers:
            reader.abandon_if_overdue()


class _Reader:
    def __init__(self, workload: RegisterWorkload, host: str) -> None:
        self._workload = workload
        self._host = host
        self.urgent = threading.Event()
        """Ends the wait for its turn: a new leader has acknowledged its first value, or the workload stops."""
        self._reading: RegisterClient | None = None
        """The session of the read in progress."""
        self._overdue_at = 0.0
        """When that read may be abandoned, by `time.monotonic`."""
        self._abandoned = False

    def abandon_if_overdue(self) -> None:
        """Give up the read in progress, to make room for one of a newer value.  Any thread may call this."""
        with self._workload._changed:
            if (client := self._reading) is not None and self._workload._cluster.is_paused(self._host):
                self._overdue_at = time.monotonic() + self._workload.options.deadline_s
                return
            if client is None or time.monotonic() < self._overdue_at:
                return
            self._abandoned, self._reading = True, None
        client.abort()

    def generate(self, worker: Worker) -> Steps:
        due, worker.deadline_s = time.monotonic(), PAUSED_READ_S
        while worker.await_membership():
            period_s = self._workload._periods_s()[1]
            if not worker.open():
                worker.sleep(RECONNECT_PAUSE_S)
            elif value := self._await_turn(due, period_s):
                yield partial(self._read, value)
                turns = REFUSED_TURNS if worker.outcome == "fail" else 1
                if worker.outcome == "ok" and not self._abandoned and worker.random.random() < SECOND_READS:
                    yield partial(self._read, self._second_value(worker))
                if self._abandoned:
                    self._abandoned = False
                    worker.drop_session()
                due = max(min(due, time.monotonic()), time.monotonic() - period_s / 2) + turns * period_s

    def _await_turn(self, due: float, period_s: float) -> int:
        """The value to read: the first one that is committed after `due`, or else the newest.  0: none yet."""
        workload, cluster = self._workload, self._workload._cluster
        self.urgent.wait(due - time.monotonic())
        with workload._changed:
            before = workload._newest
            is_new = workload._changed.wait_for(lambda: self.urgent.is_set() or workload._newest != before, period_s)
            self.urgent.clear()
            newest = workload._newest
        return newest if not cluster.is_paused(self._host) or (is_new and cluster.leader() != self._host) else 0

    def _second_value(self, worker: Worker) -> int:
        undecided, last = self._workload.operations.undecided(), self._workload.operations.last_value
        if undecided and worker.random.random() < 0.5:
            return worker.random.choice(undecided)
        return worker.random.randint(max(1, last - RECENT + 1), last)

    def _read(self, value: int, caller: Caller) -> OpType:
        client: RegisterClient = caller.client

        def call(value: int) -> int | None:
            self._overdue_at, self._reading = time.monotonic() + self._workload.options.deadline_s, client
            try:
                return client.read(value)
            except OutcomeUnknown:
                if self._abandoned:
                    raise OutcomeUnknown("no answer in time") from None
                raise
            finally:
                with self._workload._changed:
                    self._reading = None

        return self._workload.operations.read(caller, value, call)
