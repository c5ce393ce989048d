"""Simulates TCP connections in virtual time.

Between two hosts there is a `Path` for each direction, which faults and background noise can degrade. A connection is a
`SimulatedLink` with one `Pipe` for each direction. A message takes its path's delay, and never overtakes the previous
message on its pipe. The rules follow TCP over a network that loses packets:

1.  If the path drops a message when it would arrive (a partition, loss, or a rate limit), the pipe *stalls*, and no
    later message arrives either. The message is retransmitted after 200, 400, 800 ms and so on. Once it gets through,
    the waiting messages follow.
2.  A blocked path also drops the acknowledgments for the opposite direction. Ten more messages get through in that
    direction (the initial window of RFC 6928), and then it stalls too.
3.  On the election port, a sender loses the connection if its data stays unacknowledged for tickTime x syncLimit
    (`node.agent.links` sets TCP_USER_TIMEOUT). The other end is not notified, so the connection is half open.
4.  A connection that is reset loses everything in flight, and delivers nothing more. Each end is notified at most once,
    either immediately or when it next sends.
5.  The kernel accepts connections even for a paused server. The server learns of a connection with its first complete
    message, and closes a connection on which no message arrived in time.
6.  A message that arrives at a closed end is answered with a reset.
7.  Each connection attempt (a *dial*) looks up the peer's name. A failed lookup ends the attempt immediately. With no
    DNS answer or a stale address, the attempt times out.
8.  When a server is killed, the kernel closes its connections. A host that dies closes nothing. Its peers find out only
    when they send something after the host has restarted, and get a reset.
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
"""How many messages a sender may have unacknowledged before it stalls."""
HEADERS = 66
"""Bytes of Ethernet, IP and TCP around a message."""
RESETS_FOR = 4 * SECOND
"""Random resets pause once no write has succeeded for this long.

Each reset can cause an election, and the checker does not know about them, so many in a row would fail a correct
server.
"""


class WrongDnsAnswer:
    """A DNS fault's answer, with its `delay` in nanoseconds and the number of lookups that it has affected."""

    def __init__(self, answer: str, delay: int) -> None:
        self.answer = answer
        self.delay = delay
        self.affected_lookups = 0


class Network:
    """All paths and connections of a world."""

    def __init__(
        self, world: Topology, parameters: SimulationParameters, seed: int, timeout_ns: int, syn_retry_ns: int
    ) -> None:
        """Creates the paths between all hosts, each with a random base delay.

        `timeout_ns` is tickTime x syncLimit. A connection attempt repeats its SYN after `syn_retry_ns`.
        """
        self.world = world
        self.timeout_ns = timeout_ns
        self.syn_retry_ns = syn_retry_ns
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
        self._shape = _delay_factors(parameters.delay_tail, rng)
        self._parameters = parameters
        self._noise = random.Random(f"weather {seed}")  # another label would change every seed's run
        self._links: dict[SimulatedLink, None] = {}
        self.wrong_dns_answers: dict[tuple[str, str], list[WrongDnsAnswer]] = {}
        """The active DNS faults for each (asking host, host being looked up)."""

    def reseed(self, seed: int) -> None:
        """Reseeds the random generators for message delays and background noise."""
        self._delays.seed(f"network {seed}")
        self._noise.seed(f"weather {seed}")

    # ---- messages --------------------------------------------------------------------------------------------------

    def send(self, pipe: Pipe, message: Message | LinkEnd) -> None:
        """Queues a message on the pipe, and schedules its arrival unless the pipe is stalled.

        On a dead connection the message is dropped. If the connection died silently, the sender gets a reset.
        """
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
        """Schedules a message's arrival after a random delay, but never before the pipe's previous message."""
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
        """Returns a random delay in nanoseconds for a single packet on this path, such as a SYN or a reset."""
        if path.delay:
            path.hit += 1
        return path.base * self._shape[int(self.random() * 256)] // 1024 + path.delay

    def disturbed_arrival(self, path: Path, message: Message | LinkEnd) -> int:
        """Returns when a message sent now arrives over a degraded path, with its queueing and jitter."""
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

    def gets_through(self, path: Path, port: str, message: Message | LinkEnd | None) -> bool:
        """Returns False if a fault drops a packet that is due now, and counts that packet as affected.

        A packet that gets through uses up part of the path's rate limit. `message` is None for a packet without data.
        """
        if path.blocked:
            path.hit += 1
            return False
        if path.disturbed:
            if port in path.blocked_ports or (path.lost and self.random() < path.lost):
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
        """Delivers the pipe's first message. Stalls the pipe instead if a fault drops it or the window is full."""
        if pipe.stalled or not pipe.queue or pipe.link.dead:
            return
        path = pipe.path
        if (path.blocked or path.disturbed) and not self.gets_through(path, pipe.link.port, pipe.queue[0]):
            self.stall(pipe)
            return
        if pipe.loses_acks():
            if not pipe.unacked:
                self.begin_waiting(pipe)
            if pipe.unacked >= WINDOW:
                self.stall(pipe)
                return
            pipe.unacked += 1
        elif pipe.since:
            pipe.unacked = pipe.since = 0
        self.hand_to_peer(pipe, pipe.pop())

    def hand_to_peer(self, pipe: Pipe, message: Message | LinkEnd) -> None:
        """Gives an arrived message, FIN or reset to the process at the other end of the pipe.

        The first message also tells that process about the connection. A closed end answers with a reset.
        """
        link, to = pipe.link, pipe.other
        if isinstance(message, LinkEnd):
            self.lose(to, message.reason)
            link.dead = True
            self._links.pop(link, None)
            return
        process = to.process
        if process is None:
            self.kill(link)
            if pipe.open and not pipe.loses_acks():
                self.world.at(self.world.now + self.delay(pipe.back), self.lose, pipe, RESET.reason)
            return
        self.messages += 1
        if not to.conn:
            if self.world.now > link.accepted_at + self.timeout_ns:
                # The server gave up on this connection long ago. Do not call `shut`: `abandon` would then use fewer
                # random numbers, which would change the runs of existing seeds.
                to.process = None
                self.hand_to_peer(pipe, message)
                return
            to.conn = process.new_accepted(to)
            self.world.notify(process, Accepted(to.conn, link.port))
        if to.open:  # it may have hung up at once
            self.world.notify(process, Received(to.conn, message))

    # ---- stalls ----------------------------------------------------------------------------------------------------

    def stall(self, pipe: Pipe) -> None:
        """Stops deliveries on the pipe, and schedules the first retransmission."""
        pipe.stalled = True
        pipe.rto = RTO_FIRST
        self.world.at(self.world.now + pipe.rto, self.retry, pipe)
        self.begin_waiting(pipe)

    def begin_waiting(self, pipe: Pipe) -> None:
        """Notes that the pipe has unacknowledged data. On the election port, starts the TCP user timeout."""
        if not pipe.since:
            pipe.since = self.world.now
            if pipe.link.port == ELECTION:
                self.world.at(self.world.now + self.timeout_ns, self.user_timeout, pipe, pipe.since)

    def retry(self, pipe: Pipe) -> None:
        """Retransmits a stalled pipe's first message. If it gets through, the rest follow. If not, backs off."""
        if pipe.link.dead or not pipe.stalled:
            return
        if not pipe.queue:  # everything was delivered when the path was released
            pipe.stalled = False
            return
        if not self.gets_through(pipe.path, pipe.link.port, pipe.queue[0]) or (
            pipe.loses_acks() and pipe.unacked >= WINDOW
        ):
            pipe.rto = min(2 * pipe.rto, RTO_LONGEST)
            self.world.at(self.world.now + pipe.rto, self.retry, pipe)
            return
        pipe.stalled = False
        if pipe.loses_acks():
            pipe.unacked += 1
        else:
            pipe.since = pipe.unacked = 0
        self.hand_to_peer(pipe, pipe.pop())
        for message in list(pipe.queue):
            self.schedule(pipe, message)

    def user_timeout(self, pipe: Pipe, since: int) -> None:
        """Drops the connection if its data has been unacknowledged ever since `since` (TCP_USER_TIMEOUT).

        Only the sender is notified.
        """
        link = pipe.link
        if pipe.since == since and not link.dead and (pipe.stalled or pipe.loses_acks()):
            self.kill(link, silently=True)
            self.lose(pipe, "Connection timed out")

    def hold(self, path: Path) -> None:
        """Hold all packets on the path, as a stalled switch does."""
        path.blocked += 1
        path.holds += 1

    def release_held(self, path: Path) -> None:
        """Ends one hold on the path. After the last one, delivers the held packets unless it is blocked.

        That includes the packets of connections that their sender has closed in the meantime.
        """
        path.blocked -= 1
        path.holds -= 1
        if path.holds:
            return
        held, path.held = path.held, []
        if path.blocked:
            return  # a partition drops the held packets
        now = self.world.now
        for arrive, arguments in held:
            self.world.at(now + self.delay(path), arrive, *arguments)
        for link in self._links:
            for pipe in (link.dialer, link.acceptor):
                if pipe.path is path and pipe.stalled:
                    self.world.at(now + self.delay(path), self.retry, pipe)

    def drop_queue(self, path: Path) -> None:
        """Drops the queue of a path that is no longer slow. TCP retransmits the messages after `RTO_FIRST`."""
        now = self.world.now
        path.busy_until = min(path.busy_until, now)
        for link in self._links:
            for pipe in (link.dialer, link.acceptor):
                if pipe.path is path and pipe.last > now + RTO_FIRST and not pipe.stalled:
                    pipe.last = now
                    self.stall(pipe)

    def arrive_late(self, pipe: Pipe, messages: list[Message | LinkEnd]) -> None:
        """Delivers the held messages of a dead connection, as long as the receiving end is still open."""
        for message in messages:
            if pipe.other.open:
                self.hand_to_peer(pipe, message)

    # ---- connections -----------------------------------------------------------------------------------------------

    def dial(self, process: SimulatedProcess, dial: Dial) -> None:
        """Starts a connection attempt for the process. DNS faults may delay it, fail it, or make it time out."""
        target = self.world.at_address[dial.address[0]]
        source = process.host.name
        wrong = self.wrong_dns_answers.get((source, target))
        link = SimulatedLink(dial.port, self.paths[source, target], self.paths[target, source])
        link.dialer.conn = dial.conn
        link.dialer.open_for(process)
        process.conns[dial.conn] = link.dialer
        deadline = self.world.now + dial.timeout_ms * MS
        if not wrong:
            self.syn(link, target, deadline)
            return
        for name in wrong:
            name.affected_lookups += 1
        answers = {name.answer for name in wrong}
        answered = min(self.world.now + 1 + sum(name.delay for name in wrong), deadline)
        if answers == {"slow"}:
            self.world.at(answered, self.syn, link, target, deadline)
        elif "timeout" in answers or answers.isdisjoint(("nxdomain", "servfail")):
            self.world.at(deadline, self.syn, link, target, deadline)
        else:
            self.world.at(answered, self.lose, link.dialer, "Name or service not known")

    def syn(self, link: SimulatedLink, target: str, deadline: int) -> None:
        """Sends a SYN and schedules the next one, until the connection is up or the attempt times out at `deadline`."""
        if not link.dialer.open or link.up:
            return
        now = self.world.now
        if now >= deadline:
            self.lose(link.dialer, "no connection in time")
            return
        self.world.at(now + self.delay(link.dialer.path), self.syn_arrives, link, target)
        self.world.at(min(now + self.syn_retry_ns, deadline), self.syn, link, target, deadline)

    def syn_arrives(self, link: SimulatedLink, target: str) -> None:
        """Accepts a SYN at the target host, or refuses it if no server is running. A fault may drop or hold it."""
        forward, back = link.dialer.path, link.acceptor.path
        if not link.dialer.open or link.up:
            return
        for path in (forward, back):
            if not self.gets_through(path, link.port, None):
                if path.holds:
                    path.held.append((self.syn_arrives, (link, target)))
                return
        process = self.world.hosts[target].process
        answer_at = self.world.now + self.delay(back)
        if process is None:
            self.world.at(answer_at, self.refuse, link)
            return
        if not link.accepted_at:
            link.acceptor.open_for(process)
            link.accepted_at = self.world.now
        self.world.at(answer_at, self.connected, link)

    def refuse(self, link: SimulatedLink) -> None:
        """Tells the connecting process that its connection was refused, unless it is already established."""
        if not link.up:
            self.lose(link.dialer, "Connection refused")

    def connected(self, link: SimulatedLink) -> None:
        """Completes the handshake and notifies the connecting process, or resets it if the link has died."""
        process = link.dialer.process
        if link.up or process is None:
            return
        if link.dead:  # the acceptor has died in the meantime
            self.lose(link.dialer, RESET.reason)
            return
        link.up = True
        self._links[link] = None
        self.world.notify(process, Connected(link.dialer.conn))

    def hang_up(self, pipe: Pipe) -> None:
        """Close this end. Messages that it has sent still arrive."""
        self.close(pipe, FIN)

    def close(self, pipe: Pipe, ending: LinkEnd) -> None:
        """Closes this end of a connection, and sends `ending` (a FIN or a reset) if the connection is up."""
        link = pipe.link
        pipe.shut()
        if link.up and not link.dead:
            self.send(pipe, ending)
        elif not link.up:
            link.dead = True

    def kill(self, link: SimulatedLink, silently: bool = False) -> None:
        """Marks a connection as dead and discards its messages, except held ones. Neither end is notified.

        If `silently` is true, the next end that sends gets a reset.
        """
        link.dead = True
        link.silently = silently
        for pipe in (link.dialer, link.acceptor):
            if pipe.path.holds and pipe.queue:
                pipe.path.held.append((self.arrive_late, (pipe, pipe.queue[:WINDOW])))
            pipe.queue.clear()
        self._links.pop(link, None)

    def reset_links(self, paths: list[Path]) -> None:
        """Reset every connection over one of these paths."""
        for link in [link for link in self._links if link.dialer.path in paths or link.dialer.back in paths]:
            self.kill(link, silently=True)
            for end in (link.dialer, link.acceptor):
                end.back.hit += 1
                self.world.at(self.world.now + self.delay(end.back), self.lose, end, RESET.reason)

    def lose(self, pipe: Pipe, reason: str) -> None:
        """Closes this end of a connection, and tells its process that the connection was lost for this reason."""
        process = pipe.process
        if process is None:
            return
        pipe.shut()
        if pipe.conn:
            self.world.notify(process, Lost(pipe.conn, reason))

    def abandon(self, process: SimulatedProcess, rng: random.Random) -> None:
        """Close the connections of a dead process. A random part of the messages in flight still arrives."""
        for pipe in list(process.pipes):
            intact = rng.random() < 0.5
            if not intact and pipe.queue:
                for _ in range(rng.randint(1, len(pipe.queue))):
                    pipe.queue.pop()
            self.close(pipe, FIN if intact else RESET)

    def forget_connections(self, host: str) -> None:
        """Discards everything that a dead host had yet to send, including the FINs from `abandon`."""
        outgoing = [path for (source, _), path in self.paths.items() if source == host]
        for link in list(self._links):
            for pipe in (link.dialer, link.acceptor):
                if pipe.path in outgoing:
                    pipe.queue.clear()
                    pipe.since = 0  # its user timeout has died, too
                    if not pipe.other.open and not pipe.other.queue:
                        self.kill(link)

    # ---- background noise ------------------------------------------------------------------------------------------

    def start_noise(self) -> None:
        """Starts stalling paths and resetting connections at random, until the fault phase ends."""
        for rate, action in (
            (self._parameters.stalls, self.stall_random_path),
            (self._parameters.resets, self.reset_random_link),
        ):
            if rate:
                self._schedule_noise(rate, action)

    def _schedule_noise(self, rate: float, action: Any) -> None:
        """Schedules `action` after a random delay, so that it occurs `rate` times per second on average."""
        at = self.world.now + max(1, round(self._noise.expovariate(rate) * SECOND))
        self.world.at(at, self._make_noise, rate, action)

    def _make_noise(self, rate: float, action: Any) -> None:
        """Calls `action` and schedules its next occurrence, unless the fault phase has ended."""
        if self.world.in_fault_phase:
            action()
            self._schedule_noise(rate, action)

    def stall_random_path(self) -> None:
        """Holds back the new packets on a random path for up to 400 ms."""
        path = self.paths[self._noise.choice(list(self.paths))]
        path.held_until = self.world.now + round(self._noise.uniform(0.01, 0.4) * SECOND * self.world.pace)
        path.disturbed = True
        self.world.at(path.held_until, self.end_stall, path, path.held_until)

    def end_stall(self, path: Path, held_until: int) -> None:
        """Ends a path's random stall, unless a newer stall has replaced it."""
        if path.held_until == held_until:
            path.held_until = 0
            path.combine_faults()

    def reset_random_link(self) -> None:
        """Resets a random connection, sometimes without notifying one or both ends.

        Does nothing if no write has succeeded recently (see `RESETS_FOR`).
        """
        if not self._links or self.world.now - self.world.last_write > RESETS_FOR * self.world.pace:
            return
        link = self._noise.choice(list(self._links))
        ends = [link.dialer, link.acceptor]
        if self._noise.random() < self._parameters.half_open:
            ends = self._noise.choice(([link.dialer], [link.acceptor], []))
        self.kill(link, silently=True)
        for end in ends:
            self.world.at(self.world.now + self.delay(end.back), self.lose, end, RESET.reason)


class _Arrival(Event):
    """The event in which the next message of a pipe is due at its receiver."""

    __slots__ = ("network", "pipe")

    def __init__(self, when: int, network: Network, pipe: Pipe) -> None:
        super().__init__(when)
        self.network = network
        self.pipe = pipe

    def fire(self) -> None:
        """Tries to deliver the pipe's first message."""
        self.network.deliver(self.pipe)


def _delay_factors(tail: str, rng: random.Random) -> list[int]:
    """Returns 256 random delay factors to pick from, in 1024ths of the median, for a narrow, wide or heavy `tail`."""
    if tail == "narrow":
        return [round(1024 * rng.uniform(0.8, 1.2)) for _ in range(256)]
    if tail == "wide":
        return [round(1024 * rng.uniform(0.1, 4)) for _ in range(256)]
    return [round(1024 * min(40.0, rng.paretovariate(1.2) * 0.6)) for _ in range(256)]


def size_of(message: Message | LinkEnd | None) -> int:
    """Returns a message's approximate size on the wire in bytes. None means a packet without data."""
    if isinstance(message, QuorumPacket):
        data = message.data
        return HEADERS + 20 + (len(data) if data else 0)
    if isinstance(message, SnapshotStream):
        return HEADERS + len(message.stream)
    config = getattr(message, "config", None)
    if config:
        return HEADERS + 44 + len(config)
    return HEADERS if message is None else HEADERS + 30
