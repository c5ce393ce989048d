"""Connections as TCP has them, in virtual time.

The model.  Between two hosts there is a `Path` for each direction, and faults and weather change what it does.  A
connection is a `Link` with two `Pipe`s, one for each direction.  A message takes its path's delay, and never overtakes
the one before it on its pipe.  The rules, as in TCP over a network that loses packets:

1.  A message that the path drops when it would arrive (a partition, loss, a policed rate) *stalls* its pipe: nothing
    behind it arrives either.  It is tried again after 200, 400, 800 ms ..., and when it gets through, all that waited
    follows.
2.  A path that is cut takes the acknowledgements of the other direction with it.  Ten messages more get through
    there (the initial window of RFC 6928), then that direction stalls too.
3.  On the election port a sender whose data stays unacknowledged for tickTime x syncLimit loses the connection
    (`node.agent.links` sets TCP_USER_TIMEOUT); the other end is not told: the connection is half open.
4.  A connection that is cut (a reset) loses everything under way.  Nothing arrives on it ever after.  Each end is told
    once, at once or when it next sends, if at all.
5.  A host accepts for a server that stands still: the kernel does.  A server hears of an accepted connection with the
    first whole message, and gives up one on which none came in time.
6.  What arrives for an end that was closed is answered with a reset.
"""

from __future__ import annotations

import random
from typing import Any

from onethrone.harness.simulator.clock import MS, SECOND
from onethrone.harness.simulator.event_queue import Event
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.topology import (
    FIN,
    RESET,
    LinkEnd,
    Path,
    Pipe,
    SimulatedLink,
    SimulatedProcess,
    Topology,
)
from onethrone.node.protocol.events import Accepted, Connected, Dial, Lost, Received
from onethrone.node.wire.messages import ELECTION, Message, QuorumPacket, SnapshotStream

RTO_FIRST, RTO_LONGEST = 200 * MS, 120 * SECOND
WINDOW = 10
HEADERS = 66
"""Bytes of Ethernet, IP and TCP around a message."""


class Network:
    """All paths and connections of a world."""

    def __init__(
        self, world: Topology, parameters: SimulationParameters, seed: int, patience: int, attempt: int
    ) -> None:
        """`patience`: tickTime x syncLimit; `attempt`: how long a dial waits for an answer to its SYN; both ns."""
        self.world = world
        self.patience = patience
        self.attempt = attempt
        self._delays = random.Random(f"network {seed}")
        self.random = self._delays.random
        self.messages = 0
        rng = random.Random(f"paths {seed}")
        names = list(world.hosts)
        self.paths = {
            (a, b): Path(max(1000, round(parameters.delay * rng.uniform(0.5, 2))))
            for a in names
            for b in names
            if a != b
        }
        self._shape = _shape(parameters.delay_tail, rng)
        self._knobs = parameters
        self._weather = random.Random(f"weather {seed}")
        self._links: dict[SimulatedLink, None] = {}

    def reseed(self, seed: int) -> None:
        self._delays.seed(f"network {seed}")
        self._weather.seed(f"weather {seed}")

    # ---- messages --------------------------------------------------------------------------------------------------

    def send(self, pipe: Pipe, message: Message | LinkEnd) -> None:
        link = pipe.link
        if link.dead:
            if link.silently and pipe.open:
                link.silently = False
                self.world.at(self.world.now + self.delay(pipe.path), self.lose, pipe, RESET.reason)
            return
        pipe.queue.append(message)
        if not pipe.stalled:
            self.schedule(pipe, message)

    def schedule(self, pipe: Pipe, message: Message | LinkEnd) -> None:
        world, path = self.world, pipe.path
        if path.disturbed:
            arrives = self.disturbed_arrival(path, message)
        else:
            arrives = world.now + path.base * self._shape[int(self.random() * 256)] // 1024
        if arrives <= pipe.last:
            arrives = pipe.last + 1
        pipe.last = arrives
        world.event_queue.add(_Arrival(arrives, self, pipe))

    def delay(self, path: Path) -> int:
        """For a packet by itself (a SYN, a reset)."""
        return path.base * self._shape[int(self.random() * 256)] // 1024 + path.delay

    def disturbed_arrival(self, path: Path, message: Message | LinkEnd) -> int:
        now = self.world.now
        leaves = max(now, path.held_until)
        if path.delay or path.slow or path.reorder[0]:
            path.hit += 1
        if path.slow:
            leaves = path.busy_until = max(leaves, path.busy_until) + size_of(message) * SECOND // path.slow
        arrives = leaves + path.base * self._shape[int(self.random() * 256)] // 1024 + path.delay
        if path.jitter:
            arrives = max(now + 1, arrives + round((2 * self.random() - 1) * path.jitter))
        if path.reorder[0] and self.random() >= path.reorder[0]:
            arrives += path.reorder[1]  # the others are delayed, so the share overtakes them (netem's way)
        return arrives

    def gets_through(self, path: Path, message: Message | LinkEnd | None) -> bool:
        """Whether a packet that would arrive now does."""
        if path.blocked:
            path.hit += 1
            return False
        if path.disturbed:
            if path.lost and self.random() < path.lost:
                path.hit += 1
                return False
            if path.rate:
                # A policer with a bucket of a tenth of a second: what is over the rate vanishes.
                now = self.world.now
                free = max(path.busy_until, now - SECOND // 10) + size_of(message) * SECOND // path.rate
                if free > now:
                    path.hit += 1
                    return False
                path.busy_until = free
        return True

    def deliver(self, pipe: Pipe) -> None:
        """The first message of the pipe arrives, if anything does."""
        if pipe.stalled or not pipe.queue or pipe.link.dead:
            return
        path = pipe.path
        if (path.blocked or path.disturbed) and not self.gets_through(path, pipe.queue[0]):
            self.stall(pipe)
            return
        if pipe.back.blocked:
            if not pipe.unacked:
                self.begin_waiting(pipe)
            if pipe.unacked >= WINDOW:
                self.stall(pipe)
                return
            pipe.unacked += 1
        elif pipe.since:
            pipe.unacked = pipe.since = 0
        self.hand_over(pipe, pipe.take())

    def hand_over(self, pipe: Pipe, message: Message | LinkEnd) -> None:
        link, to = pipe.link, pipe.other
        if isinstance(message, LinkEnd):
            self.lose(to, message.reason)
            link.dead = True
            self._links.pop(link, None)
            return
        process = to.process
        if process is None:
            self.kill(link)
            if pipe.open and not pipe.back.blocked:
                self.world.at(self.world.now + self.delay(pipe.back), self.lose, pipe, RESET.reason)
            return
        self.messages += 1
        if not to.conn:
            if self.world.now > link.accepted_at + self.patience:
                to.process = None  # given up long ago; not `shut`, since seeds depend on what `abandon` draws for it
                self.hand_over(pipe, message)
                return
            to.conn = process.new_accepted(to)
            self.world.tell(process, Accepted(to.conn, link.port))
        if to.open:  # it may have hung up at once
            self.world.tell(process, Received(to.conn, message))

    # ---- stalls ----------------------------------------------------------------------------------------------------

    def stall(self, pipe: Pipe) -> None:
        pipe.stalled = True
        pipe.rto = RTO_FIRST
        self.world.at(self.world.now + pipe.rto, self.retry, pipe)
        self.begin_waiting(pipe)

    def begin_waiting(self, pipe: Pipe) -> None:
        if not pipe.since:
            pipe.since = self.world.now
            if pipe.link.port == ELECTION:
                self.world.at(self.world.now + self.patience, self.user_timeout, pipe, pipe.since)

    def retry(self, pipe: Pipe) -> None:
        if pipe.link.dead or not pipe.stalled:
            return
        if not pipe.queue:  # all of it was handed over when its path was let go
            pipe.stalled = False
            return
        if not self.gets_through(pipe.path, pipe.queue[0]) or (pipe.back.blocked and pipe.unacked >= WINDOW):
            pipe.rto = min(2 * pipe.rto, RTO_LONGEST)
            self.world.at(self.world.now + pipe.rto, self.retry, pipe)
            return
        pipe.stalled = False
        if pipe.back.blocked:
            pipe.unacked += 1
        else:
            pipe.since = pipe.unacked = 0
        self.hand_over(pipe, pipe.take())
        for message in list(pipe.queue):
            self.schedule(pipe, message)

    def user_timeout(self, pipe: Pipe, since: int) -> None:
        """Rule 3."""
        link = pipe.link
        if pipe.since == since and not link.dead and (pipe.stalled or pipe.back.blocked):
            self.world.reached("unacknowledged-too-long")
            self.kill(link, silently=True)
            self.lose(pipe, "Connection timed out")

    def hold(self, path: Path) -> None:
        """Everything on the path waits, as behind a switch that stalls."""
        path.blocked += 1
        path.holds += 1

    def let_go(self, path: Path) -> None:
        """What waits arrives at once, what was sent over connections that their sender has given up included."""
        path.blocked -= 1
        path.holds -= 1
        if path.holds:
            return
        held, path.held = path.held, []
        if path.blocked:
            return  # by a cut, which takes it
        now = self.world.now
        for arrive, what in held:
            self.world.at(now + self.delay(path), arrive, *what)
        for link in self._links:
            for pipe in (link.dialler, link.acceptor):
                if pipe.path is path and pipe.stalled:
                    self.world.at(now + self.delay(path), self.retry, pipe)

    def drop_queue(self, path: Path) -> None:
        """The link is fast again.  What waits in its queue is dropped, and TCP sends it again after `RTO_FIRST`."""
        now = self.world.now
        path.busy_until = min(path.busy_until, now)
        for link in self._links:
            for pipe in (link.dialler, link.acceptor):
                if pipe.path is path and pipe.last > now + RTO_FIRST and not pipe.stalled:
                    pipe.last = now
                    self.stall(pipe)

    def arrive_late(self, pipe: Pipe, messages: list[Message | LinkEnd]) -> None:
        for message in messages:
            if pipe.other.open:
                self.hand_over(pipe, message)

    # ---- connections -----------------------------------------------------------------------------------------------

    def dial(self, process: SimulatedProcess, dial: Dial) -> None:
        target = self.world.at_address[dial.address[0]]
        here = process.host.name
        link = SimulatedLink(dial.port, self.paths[here, target], self.paths[target, here])
        link.dialler.conn = dial.conn
        link.dialler.open_for(process)
        process.conns[dial.conn] = link.dialler
        self.syn(link, target, self.world.now + dial.timeout_ms * MS)

    def syn(self, link: SimulatedLink, target: str, deadline: int) -> None:
        """One attempt of a dial, and the next one if there is no answer."""
        if not link.dialler.open or link.up:
            return
        now = self.world.now
        if now >= deadline:
            self.lose(link.dialler, "no connection in time")
            return
        self.world.at(now + self.delay(link.dialler.path), self.syn_arrives, link, target)
        self.world.at(min(now + self.attempt, deadline), self.syn, link, target, deadline)

    def syn_arrives(self, link: SimulatedLink, target: str) -> None:
        there, back = link.dialler.path, link.acceptor.path
        if not link.dialler.open or link.up:
            return
        for path in (there, back):
            if not self.gets_through(path, None):
                if path.holds:
                    path.held.append((self.syn_arrives, (link, target)))
                return
        process = self.world.hosts[target].process
        answered = self.world.now + self.delay(back)
        if process is None:
            self.world.at(answered, self.refuse, link)
            return
        if not link.accepted_at:
            link.acceptor.open_for(process)
            link.accepted_at = self.world.now
        self.world.at(answered, self.connected, link)

    def refuse(self, link: SimulatedLink) -> None:
        if not link.up:
            self.lose(link.dialler, "Connection refused")

    def connected(self, link: SimulatedLink) -> None:
        process = link.dialler.process
        if link.up or process is None:
            return
        if link.dead:  # whoever accepted it has died meanwhile
            self.lose(link.dialler, RESET.reason)
            return
        link.up = True
        self._links[link] = None
        self.world.tell(process, Connected(link.dialler.conn))

    def hang_up(self, pipe: Pipe) -> None:
        """This end closes, after what it has sent."""
        self.close(pipe, FIN)

    def close(self, pipe: Pipe, how: LinkEnd) -> None:
        link = pipe.link
        pipe.shut()
        if link.up and not link.dead:
            self.send(pipe, how)
        elif not link.up:
            link.dead = True

    def kill(self, link: SimulatedLink, silently: bool = False) -> None:
        link.dead = True
        link.silently = silently
        for pipe in (link.dialler, link.acceptor):
            if pipe.path.holds and pipe.queue:
                pipe.path.held.append((self.arrive_late, (pipe, pipe.queue[:WINDOW])))
            pipe.queue.clear()
        self._links.pop(link, None)

    def lose(self, pipe: Pipe, reason: str) -> None:
        """The process at this end is told that its connection is over."""
        process = pipe.process
        if process is None:
            return
        pipe.shut()
        if pipe.conn:
            self.world.tell(process, Lost(pipe.conn, reason))

    def abandon(self, process: SimulatedProcess, rng: random.Random) -> None:
        """Its process is gone: of what is under way to its peers a random part still arrives, and then the end."""
        for pipe in list(process.pipes):
            whole = rng.random() < 0.5
            if not whole and pipe.queue:
                self.world.reached("cut-in-the-middle")
                for _ in range(rng.randint(1, len(pipe.queue))):
                    pipe.queue.pop()
            self.close(pipe, FIN if whole else RESET)

    # ---- weather ---------------------------------------------------------------------------------------------------

    def begin_weather(self, until: int) -> None:
        """Stalls and resets, from now until then."""
        for rate, happen in ((self._knobs.stalls, self.hold_a_path), (self._knobs.resets, self.reset_a_link)):
            if rate:
                self._again(rate, happen, until)

    def _again(self, rate: float, happen: Any, until: int) -> None:
        at = self.world.now + max(1, round(self._weather.expovariate(rate) * SECOND))
        if at < until:
            self.world.at(at, self._happen, rate, happen, until)

    def _happen(self, rate: float, happen: Any, until: int) -> None:
        happen()
        self._again(rate, happen, until)

    def hold_a_path(self) -> None:
        path = self.paths[self._weather.choice(list(self.paths))]
        path.held_until = self.world.now + round(self._weather.uniform(0.01, 0.4) * SECOND * self.world.pace)
        path.disturbed = True
        self.world.at(path.held_until, self.release, path, path.held_until)

    def release(self, path: Path, held_until: int) -> None:
        if path.held_until == held_until:
            path.held_until = 0
            path.add_up()

    def reset_a_link(self) -> None:
        if not self._links:
            return
        link = self._weather.choice(list(self._links))
        ends = [link.dialler, link.acceptor]
        if self._weather.random() < self._knobs.half_open:
            self.world.reached("half-open")
            ends = self._weather.choice(([link.dialler], [link.acceptor], []))
        self.kill(link, silently=True)
        for end in ends:
            self.world.at(self.world.now + self.delay(end.back), self.lose, end, RESET.reason)


class _Arrival(Event):
    __slots__ = ("network", "pipe")

    def __init__(self, when: int, network: Network, pipe: Pipe) -> None:
        super().__init__(when)
        self.network = network
        self.pipe = pipe

    def happen(self) -> None:
        self.network.deliver(self.pipe)


def _shape(tail: str, rng: random.Random) -> list[int]:
    """256 multiples of the median delay, in 1024ths: a distribution to draw from quickly."""
    if tail == "narrow":
        return [round(1024 * rng.uniform(0.8, 1.2)) for _ in range(256)]
    if tail == "wide":
        return [round(1024 * rng.uniform(0.1, 4)) for _ in range(256)]
    return [round(1024 * min(40.0, rng.paretovariate(1.2) * 0.6)) for _ in range(256)]


def size_of(message: Message | LinkEnd | None) -> int:
    """About how many bytes it takes on the wire; None is a packet without data."""
    if isinstance(message, QuorumPacket):
        data = message.data
        return HEADERS + 20 + (len(data) if data else 0)
    if isinstance(message, SnapshotStream):
        return HEADERS + len(message.stream)
    config = getattr(message, "config", None)
    return HEADERS + (44 + len(config) if config else 30 if message is not None else 0)
