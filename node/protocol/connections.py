"""Who dials whom on the election port, and what a connection carries first (QuorumCnxManager; protocol section 1).

Between two servers there is at most one connection, and the server with the larger sid dials it.

1.  A server that has something to send to a peer, and no connection to it, dials it; never twice at a time.
2.  The dialer introduces itself with an initial message.  If it has the larger sid it keeps the connection.  If it has
    the smaller one it hangs up, and the peer dials back.
3.  The newest connection of a peer replaces an older one.
4.  Only the newest message is queued for each peer, because a notification holds its sender's whole vote.  The last
    message sent may have been lost with its connection, so a new connection starts with it, brought up to date
    (`first_message`).
5.  A server that dials us has a bounded time to introduce itself, and an unknown peer never displaces a member.

There is no heartbeat on this port.  A server that is LOOKING therefore checks its connections once a second.  It dials
voters that it is not connected to, and redials those that have not answered for two seconds: TCP can take minutes to
resume a connection that a partition has stalled.  With a short tick, it checks every two ticks and redials after four.

Example: server 1 of {1, 2} starts.  `[Dial(1, to 2)]`; `Connected(1)` gives `[Send(1, InitialMessage(1)), HangUp(1)]`;
server 2 dials back, `Accepted(2)`, `Received(2, InitialMessage(2))` gives `[Send(2, Notification(...))]`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Dict, Optional

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.core import MS, Core
from onethrone.node.protocol.events import Dial, Durable, HangUp, Send
from onethrone.node.wire.messages import ELECTION, LOOKING, Address, InitialMessage, Notification, QuorumPacket

V1 = -65536
GENERIC_OBSERVER = (1 << 63) - 1
"""The sid that a server without one of its own shows (QuorumPeer.OBSERVER_ID)."""

CHECK_INTERVAL_MS = 1000
CHECK_INTERVAL_TICKS = 2
SILENCE_MS = 2000
SILENCE_TICKS = 4
DIAL_BACK_MS = 500
"""Maximum time for a larger peer to dial back; then we introduce ourselves again."""
MAX_UNKNOWN_PEERS = 64
MAX_PENDING = 512


@dataclass
class Peer:
    """Our state for another server's election port.  Times are in ns; `conn` is the established connection."""

    conn: Optional[int] = None
    dialing: Optional[int] = None
    queued: Optional[Notification] = None
    last_sent: Optional[Notification] = None
    dial_back: Optional[Address] = None
    """Dial this address as soon as the dial in flight is over."""
    not_before: int = 0
    unanswered_since: int = 0
    """When we sent the oldest message that it has not answered; 0 if there is none."""


@dataclass
class Pending:
    """An accepted connection that has not identified itself, or whose FOLLOWERINFO is held until the election ends."""

    port: str
    deadline: int
    held: Optional[QuorumPacket] = None
    """The learner's first packet, if it arrived during an election and is held until the election ends."""


def is_wildcard(address: Address) -> bool:
    """Returns True for an address such as 0.0.0.0, which a peer may listen on but we cannot dial (ZOOKEEPER-2164)."""
    return address[0] in ("0.0.0.0", "::", "[::]", "0:0:0:0:0:0:0:0", "")


class ConnectionLayer(Core):
    """The layer of a server that maintains one election connection to each peer."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.peers: Dict[int, Peer] = {m.sid: Peer() for m in config.members if m.sid != self.sid}
        self.addresses = {m.sid: m.election_address for m in config.members}
        self.sid_of: Dict[int, int] = {}
        """The peer of each established election connection."""
        self.dials: Dict[int, int] = {}
        """Election dials in flight, and to whom."""
        self.pending: Dict[int, Pending] = {}
        self.generic_observers = 0
        limit = max(1000, config.tick_ms)
        self.dial_timeout_ms = min(config.connect_timeout_ms, limit)
        """No longer than a second or a tick: TCP repeats a lost SYN after 1, 2, 4 s, a new dial sends one at once."""
        self.introduction = InitialMessage(V1, self.sid, (self.addresses[self.sid],))

    # ---- provided by the layer above--------------------------------------------------------------------------------

    def current_notification(self, sid: int) -> Notification:
        """Returns the notification with our current vote and role, to be sent to `sid`."""
        raise NotImplementedError

    # ---- sending ---------------------------------------------------------------------------------------------------

    def send_to(self, sid: int, message: Notification) -> None:
        """Sends a notification to `sid`. Without a connection, dials it and queues only this newest notification."""
        peer = self.peers.get(sid)
        if peer is None:
            return
        if peer.conn is not None:
            peer.last_sent = message
            peer.unanswered_since = peer.unanswered_since or self.now
            self.out.append(Send(peer.conn, message))
        else:
            peer.queued = message
            self.dial(sid, peer)

    def first_message(self, sid: int, peer: Peer) -> Optional[Notification]:
        """Returns the notification to send first on a new connection, or None if there is nothing to send.

        ZooKeeper sends the queued message, or else the last one sent, however old: a leader greets a returning server
        with a stale LOOKING vote (trap 5).  We send our current vote, if there is anything to send at all.
        """
        if peer.queued is None and peer.last_sent is None and (self.role != LOOKING or sid not in self.voters):
            return None
        return self.current_notification(sid)

    # ---- dialing --------------------------------------------------------------------------------------------------

    def dial(self, sid: int, peer: Peer, address: Optional[Address] = None) -> None:
        """Starts to connect to a peer's election port, unless a dial is in progress or we await its dial back."""
        if peer.dialing is not None or self.now < peer.not_before:
            return
        target = address or self.addresses.get(sid)
        if target is None:
            self.log("WARN", "Invalid server id: %d: nobody knows its address" % sid)
            return
        conn = self.new_conn()
        peer.dialing = conn
        self.dials[conn] = sid
        self.out.append(Dial(conn, ELECTION, sid, target, self.dial_timeout_ms))

    def on_dialed(self, conn: int) -> None:
        """Handles a successful dial: keeps the connection if our sid is larger, else hangs up for the peer to dial
        back.
        """
        sid = self.dials.pop(conn)
        peer = self.peers[sid]
        peer.dialing = None
        if self.keeps_dialed(sid):
            self.out.append(Send(conn, self.introduction))
            self.keep(sid, conn)
            return
        if peer.conn is not None:
            # The larger peer dialed us meanwhile: an introduction would make it replace a good connection.
            self.reached("dial-overtaken")
            self.out.append(HangUp(conn))
            return
        peer.not_before = self.now + DIAL_BACK_MS * MS
        self.out.append(Send(conn, self.introduction))
        self.out.append(HangUp(conn))

    def keeps_dialed(self, sid: int) -> bool:
        """Returns True if we keep a connection that we dialed to `sid`, because our sid is larger (section 1.2)."""
        return sid < self.sid

    def keep(self, sid: int, conn: int) -> None:
        """Makes `conn` the election connection of `sid`, closes any older one, and sends our vote if needed (section
        1.3).
        """
        peer = self.peers[sid]
        self.drop(peer)
        peer.conn = conn
        peer.unanswered_since = peer.not_before = 0
        self.sid_of[conn] = sid
        message = self.first_message(sid, peer)
        peer.queued = None
        if message is not None:
            self.send_to(sid, message)

    def drop(self, peer: Peer) -> None:
        """Closes the election connection to this peer, if there is one."""
        if peer.conn is not None:
            del self.sid_of[peer.conn]
            self.out.append(HangUp(peer.conn))
            peer.conn = None

    # ---- being dialed ---------------------------------------------------------------------------------------------

    def on_accepted(self, conn: int, port: str) -> None:
        """Gives a new inbound connection a deadline to identify itself. Closes the oldest if too many are waiting."""
        if len(self.pending) >= MAX_PENDING:
            oldest = next(iter(self.pending))
            del self.pending[oldest]
            self.out.append(HangUp(oldest))
            self.reached("too-many-unidentified")
        limit = self.sync_limit if port == ELECTION else self.init_limit
        self.pending[conn] = Pending(port, self.now + limit)
        self.check_pending_by(self.now + limit)

    def check_pending_by(self, deadline: int) -> None:
        """Makes sure that the timer for unidentified connections fires no later than `deadline` (ns)."""
        self.set_timer("pending", min(self.timers.get("pending", deadline), deadline))

    def on_pending_timer(self) -> None:
        """Closes inbound connections that did not identify themselves in time (section 1.4), or were held too long."""
        for conn in [conn for conn, pending in self.pending.items() if pending.deadline <= self.now]:
            pending = self.pending.pop(conn)
            self.log(
                "WARN", "Closing connection %d on the %s port: it did not get to its business" % (conn, pending.port)
            )
            self.reached("handshake-timed-out")
            self.out.append(HangUp(conn))
        if self.pending:
            self.check_pending_by(min(pending.deadline for pending in self.pending.values()))

    def refuse(self, conn: int, reason: str) -> None:
        """Closes an inbound connection that we do not want, and logs the reason."""
        self.pending.pop(conn, None)
        self.log("WARN", "Closing connection %d: %s" % (conn, reason))
        self.out.append(HangUp(conn))

    def on_introduced(self, conn: int, message: InitialMessage) -> None:
        """Handles a dialer's initial message: keeps the connection if its sid is larger, else hangs up and dials back.

        See section 1.2.
        """
        if conn not in self.pending or self.pending[conn].port != ELECTION:
            return
        sid = message.sid
        if sid == GENERIC_OBSERVER:
            self.generic_observers += 1
            sid = -self.generic_observers
        if sid == self.sid:
            self.refuse(conn, "it has our own server id %d" % sid)
            return
        peer = self.peers.get(sid)
        if peer is None:
            if len(self.peers) >= len(self.config.members) + MAX_UNKNOWN_PEERS:
                self.refuse(conn, "too many servers that are not in the configuration")
                return
            self.reached("stranger")
            peer = self.peers[sid] = Peer()
        del self.pending[conn]
        if self.keeps_accepted(sid):
            self.keep(sid, conn)
            return
        self.drop(peer)
        self.out.append(HangUp(conn))
        advertised = [address for address in message.addresses if not is_wildcard(address)]
        address = advertised[0] if advertised else self.addresses.get(sid)
        if address is None:
            self.log("WARN", "Cannot dial back server %d: it named no address" % sid)
            self.forget_unknown_peer(sid)
            return
        if peer.dialing is not None:
            self.reached("dial-back-waits")
            peer.dial_back = address
            return
        peer.not_before = 0
        self.dial(sid, peer, address)

    def keeps_accepted(self, sid: int) -> bool:
        """Returns True if we keep a connection that `sid` dialed, because its sid is larger (section 1.2)."""
        return sid > self.sid

    # ---- losing connections ----------------------------------------------------------------------------------------

    def on_dial_failed(self, conn: int) -> None:
        """Clears a failed dial of an election port, and starts the dial back that was waiting for it, if any."""
        sid = self.dials.pop(conn)
        peer = self.peers[sid]
        peer.dialing = None
        if peer.dial_back is not None:
            address, peer.dial_back = peer.dial_back, None
            self.dial(sid, peer, address)
        elif peer.conn is None:
            self.forget_unknown_peer(sid)

    def on_peer_lost(self, conn: int) -> None:
        """Marks a peer as disconnected after its election connection has ended."""
        sid = self.sid_of.pop(conn)
        self.peers[sid].conn = None
        self.forget_unknown_peer(sid)

    def forget_unknown_peer(self, sid: int) -> None:
        """Removes the state of a peer that is not in the configuration, unless it is connected or being dialed."""
        peer = self.peers[sid]
        if sid not in self.addresses and peer.conn is None and peer.dialing is None:
            del self.peers[sid]

    # ---- checking connections while LOOKING ------------------------------------------------------------------------

    def check_connections(self) -> None:
        """Dials the voters that are not connected or have gone silent, and schedules the next check."""
        self.set_timer("connections", self.now + min(CHECK_INTERVAL_MS * MS, CHECK_INTERVAL_TICKS * self.tick))
        for sid in sorted(self.voters):
            peer = self.peers.get(sid)
            if peer is None:
                continue
            if peer.conn is None:
                self.dial(sid, peer)
            elif self.is_silent(peer):
                self.reached("silent-connection")
                self.drop(peer)
                self.dial(sid, peer)

    def is_silent(self, peer: Peer) -> bool:
        """Returns True if the peer has not answered us for 2 s or four ticks, whichever is shorter."""
        return 0 < peer.unanswered_since <= self.now - min(SILENCE_MS * MS, SILENCE_TICKS * self.tick)
