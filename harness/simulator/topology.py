"""What a simulated world is made of: hosts, the processes on them, the links between these, and time.

The model.  Things happen in the order of time, and those of one instant in the order in which they were asked for.
`network` moves messages over this ground, and `world` lives on it: it steps the cores and performs their effects.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from onethrone.harness.simulator.clock import SimulatedClock
from onethrone.harness.simulator.event_queue import Call, Event, EventQueue
from onethrone.harness.simulator.page_cache import PageCache
from onethrone.node.agent.journal import Journal
from onethrone.node.agent.storage import Disk, StorageEffect
from onethrone.node.config import Config
from onethrone.node.protocol.events import Durable, Effect
from onethrone.node.protocol.events import Event as CoreEvent
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Message


class LinkEnd:
    """The end of a pipe's messages: a FIN or a reset that comes after them."""

    def __init__(self, reason: str) -> None:
        self.reason = reason


FIN, RESET = LinkEnd("closed by the peer"), LinkEnd("reset by the peer")


class Path:
    """What one direction between two hosts does to packets."""

    __slots__ = ("base", "blocked", "busy_until", "delay", "disturbed", "faults", "held", "held_until", "hit",
                 "holds", "jitter", "lost", "passed", "rate", "reorder", "slow")  # fmt: skip

    def __init__(self, base: int) -> None:
        self.base = base
        """Median delay."""
        self.blocked = 0
        """How many faults drop everything."""
        self.disturbed = False
        """Anything below is set."""
        self.faults: dict[str, tuple[Callable[[Path, dict[str, Any]], None], dict[str, Any]]] = {}
        """Degrading faults in force: by id, what the fault adds to the sum, and its parameters."""
        self.passed = 1.0
        """The share of packets that no fault loses."""
        self.lost = 0.0
        self.delay = self.jitter = self.rate = self.slow = 0
        self.reorder: tuple[float, int] = (0.0, 0)
        self.busy_until = 0
        self.held_until = 0
        self.holds = 0
        """How many faults hold everything up; each blocks the path, too."""
        self.held: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        """What they hold beside the messages of open connections: what happens when it arrives."""
        self.hit = 0
        """How many packets were lost or late here, by any fault."""

    def add_up(self) -> None:
        """What the faults in force do together."""
        self.passed = 1.0
        self.delay = self.jitter = self.rate = self.slow = 0
        self.reorder = (0.0, 0)
        for disturb, params in self.faults.values():
            disturb(self, params)
        self.lost = 1 - self.passed
        self.disturbed = bool(self.faults) or self.held_until > 0


class Pipe:
    """One end of a connection, and the direction in which it sends."""

    __slots__ = ("back", "conn", "last", "link", "other", "path", "process", "queue", "rto", "since",
                 "stalled", "unacked")  # fmt: skip

    def __init__(self, link: SimulatedLink, path: Path, back: Path) -> None:
        self.link = link
        self.other = self
        """The other end, once there is one."""
        self.process: SimulatedProcess | None = None
        """Whose it is, while it is open.  So nothing here keeps a dead server in memory."""
        self.conn = 0
        """What its process calls it; 0 until the process has heard of it."""
        self.path = path
        self.back = back
        self.queue: list[Message | LinkEnd] = []
        self.last = 0
        """When the last message arrives."""
        self.stalled = False
        self.since = 0
        """Since when something is unacknowledged, or 0."""
        self.unacked = 0
        self.rto = 0

    @property
    def open(self) -> bool:
        return self.process is not None

    def take(self) -> Message | LinkEnd:
        """The first message leaves the queue."""
        if len(self.queue) > 1:
            return self.queue.pop(0)
        only = self.queue[0]
        self.queue.clear()  # a list that `pop` empties asks the C library for memory, and again when it is filled
        return only

    def open_for(self, process: SimulatedProcess) -> None:
        self.process = process
        process.pipes[self] = None

    def shut(self) -> None:
        if self.process is not None:
            del self.process.pipes[self]
            self.process = None


class SimulatedLink:
    """One connection, with the `Pipe`s of its two ends."""

    __slots__ = ("accepted_at", "acceptor", "dead", "dialler", "port", "silently", "up")

    def __init__(self, port: str, there: Path, back: Path) -> None:
        self.port = port
        self.up = False
        self.dead = False
        """Nothing arrives any more."""
        self.silently = False
        """... and an end that sends is told so."""
        self.accepted_at = 0
        """0 until it is accepted."""
        self.dialler, self.acceptor = Pipe(self, there, back), Pipe(self, back, there)
        self.dialler.other, self.acceptor.other = self.acceptor, self.dialler


class ClientRead:
    """A client asks the server for what it has; `answer(process)` is called when the server gets to it."""

    def __init__(self, answer: Callable[[SimulatedProcess], None]) -> None:
        self.answer = answer


class SimulatedHost:
    """A machine.  `address` is what servers dial."""

    def __init__(self, name: str, config: Config, address: str, clock: SimulatedClock) -> None:
        self.name = name
        self.config = config
        self.address = address
        self.clock = clock
        self.clock_base = clock.lead
        self.disk = Disk(Durable(0, 0, 0, b"", ()))
        """What its files hold, for whoever reads them now."""
        self.unsynced: PageCache | None = None
        """What a power cut would take back; None: its server syncs all that it writes."""
        self.loses_power = False
        """Its server dies with the whole host."""
        self.forgot = False
        """A power cut took something back since its server started last."""
        self.process: SimulatedProcess | None = None
        self.lives = 0
        self.down: dict[str, None] = {}
        """Faults that hold its server down."""
        self.paused: dict[str, None] = {}
        """Faults that hold its server paused."""
        self.unwritable: dict[str, str] = {}
        """Faults that let no write to its disk succeed, and why it fails."""
        self.disk_delay = 0
        """How much longer a write takes, by its faults."""
        self.bends: dict[str, dict[str, Any]] = {}
        """Faults of its clock, with their parameters; the latest holds."""
        self.starting = False
        """Its server is to start when it is no longer paused."""
        self.events = 0
        """Reports of its server and its injector: the count of its stream."""
        self.journal: Journal | None = None
        self.log: Any = None

    def write(self, now: int, effect: StorageEffect) -> None:
        """The effect is in the files, and as durable as the server makes it."""
        self.disk.perform(effect)
        if self.unsynced is not None:
            self.unsynced.write(now, effect)

    def cut_power(self, now: int) -> None:
        """What was not synced is gone."""
        if self.unsynced is not None:
            self.disk, lost = self.unsynced.cut_power(now)
            self.forgot = self.forgot or lost


class SimulatedProcess:
    """One life of a server."""

    __slots__ = ("alive", "backlog", "busy", "conns", "doom", "doomed_by_disk", "held", "host", "last", "next",
                 "on_death", "pipes", "rest", "server", "timers", "wakes")  # fmt: skip

    def __init__(self, host: SimulatedHost, server: Server) -> None:
        self.host = host
        self.server = server
        self.alive = True
        self.held = False
        """It executes nothing: it is paused or busy."""
        self.busy: list[Any] | None = None
        """While it syncs: the effect that is under way, and the effects that come after it."""
        self.rest: list[Effect] = []
        """Effects that are still to be performed by a process that was paused while it synced."""
        self.backlog: deque[Any] = deque()
        self.conns: dict[int, Pipe] = {}
        self.pipes: dict[Pipe, None] = {}
        """Its open ends of connections, also those that it has not heard of yet."""
        self.timers: dict[str, int] = {}
        """Due, by its own clock."""
        self.wakes: dict[str, Event] = {}
        """When each timer is looked at next."""
        self.next = 2
        self.last = 0
        self.doom = -1
        """Number of effects left before the server dies; -1: it is not doomed."""
        self.doomed_by_disk = ""
        """It dies "before" or "after" its next effect on the disk."""
        self.on_death: list[Callable[[], None]] = []

    def new_accepted(self, pipe: Pipe) -> int:
        conn = self.next
        self.next += 2
        self.conns[conn] = pipe
        return conn


class Topology:
    """Time and the hosts.  `pace` is what times of the world are multiplied with (`harness.simulator.parameters.pace`)."""

    def __init__(self, hosts: dict[str, SimulatedHost], pace: float) -> None:
        self.now = 0
        self.event_queue = EventQueue()
        self.marks: dict[str, int] = {}
        """Coverage marks that were reached, and how often."""
        self.hosts = hosts
        self.at_address = {host.address: name for name, host in hosts.items()}
        self.pace = pace

    def at(self, when: int, do: Callable[..., None], *arguments: Any) -> None:
        """`do` is called with these arguments at this time."""
        self.event_queue.add(Call(when, do, arguments))

    def reached(self, mark: str) -> None:
        """A rare branch of the core, or one of the world's cruelties, happened (`harness.simulator.coverage_points`)."""
        self.marks[mark] = self.marks.get(mark, 0) + 1

    def tell(self, process: SimulatedProcess, event: CoreEvent | ClientRead) -> None:
        """The process gets an event, now or as soon as it executes again; a world says how."""
        raise NotImplementedError
