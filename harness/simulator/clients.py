"""The register workload (`harness.workloads.registers`) without sockets. It records the same ops.

Each worker has a session on one server, and either writes the next unused number or reads one.  An operation is `info`
if it times out or its session closes.  The worker then continues as a new process, on the next server.  At the end,
each server is synced and read in full.

Simulated operations are costly, so there are few workers, and they may pause for seconds.  If a leader keeps its role
but no write succeeds, every server gets extra writes, as it does from its own writer on real hosts.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import Any

from onethrone.harness.simulator.clock import MS, SECOND
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.recorder import MemoryRecorder
from onethrone.harness.simulator.topology import ClientRead, SimulatedProcess
from onethrone.harness.simulator.world import World
from onethrone.harness.workloads.operations import ranges
from onethrone.harness.workloads.registers import RECENT
from onethrone.harness.workloads.zookeeper import ROOT, path_of
from onethrone.node.protocol.events import ClientRequest, Reply
from onethrone.node.wire import packets

DEADLINE = 2 * SECOND
PAUSE = 200 * MS
"""The time between a worker's attempts to open a session."""
TIMEOUT_MS = 10_000
STUCK_AFTER = 5 * SECOND
"""How long a leader may go without a successful write before the extra writes start. With the default tick, that leaves
time for a failover within the deadline of `availability`."""
EXTRA_WRITE_PERIOD = SECOND


class _Call:
    """A request that waits for its reply. `done(error)` is called once, with None if the outcome is unknown."""

    __slots__ = ("done", "over", "process", "session")

    def __init__(self, process: SimulatedProcess, session: int, done: Callable[[int | None], None]) -> None:
        self.process = process
        self.session = session
        self.done = done
        self.over = False

    def end(self, error: int | None) -> None:
        """Calls `done` with the error code, unless the call has already ended."""
        if not self.over:
            self.over = True
            self.done(error)


class SimulatedClients:
    """The clients of one run. They send requests to the servers and record their ops in the history."""

    def __init__(self, world: World, record: MemoryRecorder, parameters: SimulationParameters, seed: int) -> None:
        self.world = world
        self.record = record
        self.random = random.Random(f"clients {seed}")
        self.names = list(world.hosts)
        self.period = round(parameters.workers / parameters.client_rate * SECOND)
        self.workers = [_SimulatedWorker(self, number) for number in range(parameters.workers)]
        self.next_value = 1
        self.next_process = parameters.workers
        self.root_exists = False
        self.running = False
        self.written_epoch: int | None = None
        """The epoch of the latest successful write."""
        self.are_writes_stuck = False
        self.calls: dict[int, _Call] = {}
        """The pending requests by cxid (request id), which is unique within a run."""
        self.sessions: dict[SimulatedProcess, list[_SimulatedWorker]] = {}
        self.next_session = 1
        self.cxid = 0
        world.start_burst = lambda host, sessions, writes: _Burst(self, host, sessions, writes).stop
        world.reply = self.on_reply
        world.stopped_serving = self.on_stopped_serving

    def begin(self) -> None:
        """Starts the workers, each after a random delay of up to one period."""
        self.running = True
        for worker in self.workers:
            self.world.at(self.world.now + round(self.random.random() * self.period), worker.next_operation)
        self.write_if_stuck()

    def write_if_stuck(self) -> None:
        """Sends a write through each server if writes are stuck, and schedules the next check.

        A leader whose links pass pings but drop writes loses only the followers that forward a write. With few writes,
        it would keep its quorum past the deadline, and the checker could not tell whether the servers are to blame.
        The extra writes go on until one succeeds, because the workers may also be too slow to try the next leader.
        """
        if not self.running:
            return
        world = self.world
        servers = (host.process.server for host in world.hosts.values() if host.process is not None)
        if world.now - world.last_write < STUCK_AFTER:
            self.are_writes_stuck = False
        elif any(server.serving and server.current_epoch == self.written_epoch for server in servers):
            self.are_writes_stuck = True
        if self.are_writes_stuck:
            for name in self.names:
                _Burst(self, name, sessions=1, writes=1)
        world.at(world.now + EXTRA_WRITE_PERIOD, self.write_if_stuck)

    def stop(self) -> None:
        """Stop the workers. Pending operations end as unknown."""
        self.running = False
        for call in list(self.calls.values()):
            call.end(None)
        self.calls.clear()

    # ---- requests --------------------------------------------------------------------------------------------------

    def request(
        self, process: SimulatedProcess, session: int, kind: int, payload: bytes, done: Callable[[int | None], None]
    ) -> None:
        """Sends a request of the type `kind` to a server, with a timeout.

        `done` receives the error code: 0 for success, or None if the outcome is unknown.
        """
        cxid = self.new_cxid()
        call = self.calls[cxid] = _Call(process, session, done)
        self.world.at(self.world.now + DEADLINE, self.end, cxid, None)
        wall_ms = process.host.clock.read(self.world.now) // MS
        if not process.host.without_clients:
            self.world.notify(process, ClientRequest(session, cxid, kind, payload, wall_ms))
        if not call.over and not process.alive:
            self.end(cxid, None)

    def create(
        self, number: int, process: SimulatedProcess, session: int, done: Callable[[int, int | None], None]
    ) -> None:
        """Records and sends a write of the next unused value, as the history's process `number`.

        `done` receives that value and the error code.
        """
        value = self.next_value
        self.next_value += 1
        self.record.operation(number, "invoke", "create", value, process.host.name)
        payload = packets.encode_create_request(packets.CreateRequest(path_of(value), b"%d" % value))
        self.request(process, session, packets.CREATE, payload, partial(done, value))

    def complete(self, number: int, f: str, value: Any, server: str, error: int | None) -> None:
        """Records how the op of process `number` ended: `ok` if `error` is 0, `info` if None, else `fail`."""
        if error is None:
            self.record.operation(number, "info", f, value, server, "no answer")
        elif error:
            self.record.operation(number, "fail", f, value, server, f"error {error}")
        else:
            self.record.operation(number, "ok", f, value, server)
            if f == "create":
                self.world.last_write = self.world.now
                process = self.world.hosts[server].process
                assert process is not None, "it has just answered"
                self.written_epoch = process.server.current_epoch

    def end(self, cxid: int, error: int | None) -> None:
        """Ends the request `cxid` with this error code (None for unknown), if it is still pending."""
        call = self.calls.get(cxid)
        if call is not None:
            del self.calls[cxid]
            call.end(error)

    def on_reply(self, process: SimulatedProcess, reply: Reply) -> None:
        """Ends the request that a server's reply answers, unless a fault isolates the server's clients."""
        call = self.calls.get(reply.cxid)
        if call is not None and call.session == reply.session and not process.host.without_clients:
            self.end(reply.cxid, None if reply.error == packets.CONNECTION_LOSS else reply.error)

    def on_stopped_serving(self, process: SimulatedProcess) -> None:
        """Closes the server's client sessions, and ends its pending requests with an unknown outcome."""
        for worker in self.sessions.pop(process, ()):
            worker.closed(process)
        for cxid in [cxid for cxid, call in self.calls.items() if call.process is process]:
            self.end(cxid, None)

    # ---- the end ---------------------------------------------------------------------------------------------------

    def read_all(self, name: str) -> None:
        """Syncs the server `name` and records a read of all its registers, retrying until it answers."""
        process = self.world.hosts[name].process
        if process is None or process.suspended or not process.server.serving:
            self.world.at(self.world.now + PAUSE, self.read_all, name)
            return
        number = self.new_process()
        self.record.operation(number, "invoke", "read-all", None, name)

        def synced(error: int | None) -> None:
            if error is None:
                self.record.operation(number, "info", "read-all", None, name, "no answer")
                self.world.at(self.world.now + PAUSE, self.read_all, name)
                return
            prefix = ROOT + "/"
            values = (path[len(prefix) :] for path in process.server.database.nodes if path.startswith(prefix))
            self.record.operation(number, "ok", "read-all", ranges(map(int, values)), name)
            self.unread.discard(name)

        self.request(process, self.new_session(), packets.SYNC_OP, packets.encode_path(ROOT), synced)

    def read_everything(self, deadline: int) -> list[str]:
        """Runs the world until all servers were read in full or the deadline has passed.

        Returns the names of the servers that did not answer.
        """
        self.unread = set(self.names)
        for name in self.names:
            self.read_all(name)
        self.world.run_while(lambda: bool(self.unread), deadline)
        return [name for name in self.names if name in self.unread]

    def new_process(self) -> int:
        """Returns an unused process number for the history."""
        self.next_process += 1
        return self.next_process - 1

    def new_cxid(self) -> int:
        """Returns an unused request id."""
        self.cxid += 1
        return self.cxid

    def new_session(self) -> int:
        """Returns an unused session id."""
        self.next_session += 1
        return self.next_session - 1


class _SimulatedWorker:
    """Runs operations one at a time, as a process of the history with a session on one server."""

    def __init__(self, clients: SimulatedClients, number: int) -> None:
        self.clients = clients
        self.number = number
        self.at_host = number
        self.process: SimulatedProcess | None = None
        self.session = 0
        self.busy = False

    @property
    def host(self) -> str:
        """The name of the server that the worker is using, or will connect to next."""
        return self.clients.names[self.at_host % len(self.clients.names)]

    def closed(self, process: SimulatedProcess) -> None:
        """Drops the worker's session and moves on to the next server, if the session was on `process`."""
        if self.process is process:
            self.process = None
            self.at_host += 1

    def resume_after(self, after: int) -> None:
        """Schedules the worker's next operation `after` nanoseconds from now."""
        self.clients.world.at(self.clients.world.now + after, self.next_operation)

    def next_operation(self) -> None:
        """Connects if the worker has no session. Otherwise starts a read or a write at random."""
        clients = self.clients
        if not clients.running:
            return
        if self.process is None or not self.process.alive:
            self.connect()
        elif clients.random.random() < 0.5 and clients.next_value > 1:
            self.read(self.process)
        else:
            self.create(self.process)

    # ---- a session -------------------------------------------------------------------------------------------------

    def connect(self) -> None:
        """Opens a session on the current server and creates the root node if necessary.

        If the server does not accept the session, records a failed `connect` and tries the next server after a pause.
        """
        clients = self.clients
        process = clients.world.hosts[self.host].process
        began, server = clients.world.now, self.host

        def give_up(error: str) -> None:
            if clients.running:
                clients.record.operation(self.number, "invoke", "connect", None, server)
                clients.record.ops[-1].time = began
                clients.record.operation(self.number, "fail", "connect", None, server, error)
            self.at_host += 1
            self.resume_after(PAUSE)

        if process is None or not process.server.serving:
            give_up("refused")
            return
        self.session = clients.new_session()

        def on_session(error: int | None) -> None:
            if error is None or not process.alive or not process.server.serving:
                give_up("no answer")
                return
            self.process = process
            clients.sessions.setdefault(process, []).append(self)
            if clients.root_exists:
                self.resume_after(1)
                return
            payload = packets.encode_create_request(packets.CreateRequest(ROOT, b""))
            clients.request(process, self.session, packets.CREATE, payload, on_root_created)

        def on_root_created(error: int | None) -> None:
            clients.root_exists = error in (packets.OK, packets.NODE_EXISTS)
            if not clients.root_exists:
                self.process = None
            self.resume_after(1 if clients.root_exists else PAUSE)

        clients.request(process, self.session, packets.CREATE_SESSION, packets.encode_int32(TIMEOUT_MS), on_session)

    # ---- operations ------------------------------------------------------------------------------------------------

    def create(self, process: SimulatedProcess) -> None:
        """Starts a write of the next unused value on this server."""
        server = self.host
        self.clients.create(
            self.number, process, self.session, lambda value, error: self.end("create", value, server, error)
        )

    def read(self, process: SimulatedProcess) -> None:
        """Starts a read of a random, recently written register on this server."""
        clients = self.clients
        last = clients.next_value - 1
        value = clients.random.randint(max(1, last + 1 - RECENT), last)
        self.begin("read", [value, None])
        read = _Read(self, clients.new_cxid(), value)
        call = clients.calls[read.cxid] = _Call(process, self.session, read.done)
        if not process.host.without_clients:
            clients.world.notify(process, ClientRead(read.answer))
        if not call.over:
            clients.world.at(clients.world.now + DEADLINE, clients.end, read.cxid, None)

    def begin(self, f: str, value: Any) -> None:
        """Records the invocation of an operation in the history."""
        self.clients.record.operation(self.number, "invoke", f, value, self.host)

    def end(self, f: str, value: Any, server: str, error: int | None) -> None:
        """Records an operation's result, and schedules the next operation.

        After an unknown outcome (`error` is None), the worker continues as a new process on the next server.
        """
        clients = self.clients
        clients.complete(self.number, f, value, server, error)
        if error is None:
            self.number = clients.new_process()
            if self.process is not None:
                self.process = None
                self.at_host += 1
        if clients.running:
            self.resume_after(clients.period)


class _Burst:
    """Extra writes, as for a `load` fault. Simulated writes are costly, so by default each session sends only one."""

    def __init__(self, clients: SimulatedClients, host: str, sessions: int, writes: int) -> None:
        self.clients = clients
        self.host = host
        self.writes = writes or sessions
        self.sent = self.acknowledged = 0
        for _ in range(sessions):
            clients.world.at(clients.world.now + 1, self.write, clients.new_process(), clients.new_session())

    def stop(self) -> dict[str, int]:
        """Stops sending writes, and returns how many were sent and how many were acknowledged."""
        self.writes = 0
        return {"sent": self.sent, "acknowledged": self.acknowledged}

    def write(self, number: int, session: int) -> None:
        """Sends a write on this session if the burst has any left, and another one when it is acknowledged."""
        clients, process = self.clients, self.clients.world.hosts[self.host].process

        def done(value: int, error: int | None) -> None:
            clients.complete(number, "create", value, self.host, error)
            if error == 0:
                self.acknowledged += 1
                clients.world.at(clients.world.now + 1, self.write, number, session)

        if clients.running and clients.root_exists and self.sent < self.writes and process and process.server.serving:
            self.sent += 1
            clients.create(number, process, session, done)


class _Read:
    """A worker's read of one register."""

    def __init__(self, worker: _SimulatedWorker, cxid: int, register: int) -> None:
        self.worker = worker
        self.cxid = cxid
        self.server = worker.host
        self.register = register
        self.value: int | None = None

    def answer(self, process: SimulatedProcess) -> None:
        """Reads the register from the server's database, and ends the request successfully."""
        data = process.server.database.nodes.get(path_of(self.register))
        self.value = None if data is None else int(data)
        self.worker.clients.end(self.cxid, 0)

    def done(self, error: int | None) -> None:
        """Reports the value that was read, or the error, to the worker."""
        self.worker.end("read", [self.register, self.value], self.server, error)
