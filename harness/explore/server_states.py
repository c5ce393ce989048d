"""What each event makes of each state of one server: worked out once by the core itself, and looked up ever after.

The model.  Few states of single servers make up very many states of an ensemble, and the core is a pure function.  So
`LocalSteps` numbers the states of servers (`LocalState`), and remembers the step of the core for each pair of a state
and an event (`LocalStep`).  An ensemble's state holds these numbers, and copying it copies no server.

1.  A state is a server's core, its disk, its open connections, and what it said last of its promises.  A dead server's
    is its disk and what it said.  Connections have labels: 0, 1, 2 ..., in the order of `Connection`.
2.  An event is a tuple: its kind (below), and what belongs to it.  Messages are numbers, too.
3.  Effects are what others can notice, in order.  `LocalStep.dead_after` has the server's state if it dies after so
    many of them.
4.  `wrong` is a first suspicion that a promise is broken, in words.  It accuses nobody: the checkers judge the history
    of the run (`harness.explore.counterexample`).  It only has to miss nothing that they would find.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from onethrone.harness.explore.canonical import CONN, NOW, key, number_of, renumbered
from onethrone.node.agent.storage import STORAGE_EFFECTS, Disk, StorageError
from onethrone.node.config import Config
from onethrone.node.protocol.core import BROADCAST, DISCOVERY
from onethrone.node.protocol.events import (
    Accepted,
    ClientRequest,
    Connected,
    Dial,
    Durable,
    Effect,
    Event,
    HangUp,
    Lost,
    Received,
    Reply,
    Report,
    Send,
    TimerDue,
)
from onethrone.node.protocol.server import Server
from onethrone.node.wire import packets
from onethrone.node.wire.messages import LOOKING, Notification

START, TIMER, CONNECTED, ACCEPTED, MESSAGE, LOST, WRITE, LATER, DIES, CUT, HEAL = range(11)
"""Kinds of events: (START,), (TIMER, name), (CONNECTED, label), (ACCEPTED, peer, port, message), (MESSAGE, label,
message), (LOST, label, reason), (WRITE, value), (LATER, nanoseconds).  The last three happen to an ensemble: (DIES,),
(CUT, servers on one side, as bits), (HEAL,)."""
SEND, CLOSE, DIAL, STORE, ESTABLISHED, ACKNOWLEDGED = range(6)
"""Kinds of effects: (SEND, label, message), (CLOSE, label), (DIAL, label, peer, port, timeout in ns), (STORE,),
(ESTABLISHED, epoch), (ACKNOWLEDGED, value)."""

_LEAVE_A_TRACE = (Report, *STORAGE_EFFECTS)
"""The effects that a dead server's state depends on."""

LocalEvent = tuple[Any, ...]
GONE: Final = -1
"""The label of a connection that is closed."""
DOWN: Final = -1
"""The leader of a server that does not run."""


class Connection(NamedTuple):
    """An open connection, as its server numbers it."""

    peer: int
    port: str
    dialled: bool


class ReportedEpochs(NamedTuple):
    """What a server reported last: its epochs, and the epoch that it granted, with the leader."""

    accepted: int = 0
    current: int = 0
    granted: tuple[int, int] = (0, 0)


class LocalState:
    """A state of one server; `server` is None while it is down.  `wrong` is what it died of, or died with."""

    __slots__ = ("conns", "disk", "due", "epoch", "holds", "leader", "round", "said", "server", "serves", "sid",
                 "timers", "wrong")  # fmt: skip

    def __init__(
        self,
        sid: int,
        server: Server | None,
        disk: Disk,
        conns: tuple[Connection, ...],
        said: ReportedEpochs,
        wrong: str,
    ) -> None:
        self.sid = sid
        self.server = server
        self.disk = disk
        self.conns = conns
        self.said = said
        self.wrong = wrong
        self.epoch = disk.epochs["acceptedEpoch"]
        self.timers: tuple[tuple[int, str], ...] = ()
        """When each is due, in nanoseconds from now, and its name."""
        self.leader = DOWN
        """Whom it serves under; 0 if it runs and serves nobody."""
        self.serves: tuple[int, int] | None = None
        """That leader and its epoch, as it reported them last; (0, 0) if there is none, and None while it is down."""
        self.round = 0
        self.holds: frozenset[int] = frozenset()
        """The values that its clients can read."""
        if server is not None:
            self.timers = tuple(sorted((due - NOW, name) for name, due in server.timers.items()))
            self.leader = server.vote.leader if server.phase == BROADCAST else 0
            self.serves = _serves(server.reported)
            self.round = server.round
            self.holds = frozenset(int(path[1:]) for path in server.database.nodes if path != "/")
        self.due = tuple([name for when, name in self.timers if when <= 0])
        """The timers that are due now."""


class LocalStep(NamedTuple):
    """`names` has the new label of each connection that was open before or was dialled, and GONE.  A server that dies
    after some of the effects is in the state `dead_after`, and has performed what the core asked for `up_to`."""

    after: int
    effects: tuple[tuple[Any, ...], ...]
    names: tuple[int, ...]
    dead_after: tuple[int, ...]
    up_to: tuple[int, ...]
    wrong: str
    inward: bool = False
    """It has no effect and changes no label, as most steps do."""


class LocalSteps:
    """All states and steps of servers that were seen so far."""

    def __init__(self, configs: dict[int, Config], server_class: type[Server]) -> None:
        self.configs = configs
        self.server_class = server_class
        self.states: dict[int, LocalState] = {}
        self.messages: dict[int, Any] = {}
        self._steps: dict[tuple[int, LocalEvent], LocalStep] = {}

    @property
    def tables(self) -> tuple[dict[Any, Any], ...]:
        """All that it knows.  They only grow, and their entries are valid in any other process."""
        return self.states, self.messages, self._steps

    def newcomer(self, sid: int) -> int:
        """A server that never ran, with an empty disk."""
        return self._number(sid, None, Disk(Durable(0, 0, 0, b"", ())), (), ReportedEpochs())

    def step(self, state: int, event: LocalEvent) -> LocalStep:
        found = self._steps.get((state, event))
        if found is None:
            found = self._steps[state, event] = self._work_out(self.states[state], event)
        return found

    def death(self, state: int) -> int:
        """The server dies as it is."""
        local = self.states[state]
        return self._dead(local.sid, local.disk, local.said, "")

    # ---- one step of the core --------------------------------------------------------------------------------------

    def _work_out(self, state: LocalState, event: LocalEvent) -> LocalStep:
        sid, conns = state.sid, list[Connection | None](state.conns)
        if event[0] == LATER:
            server = renumbered(state.server, event[1], {})
            server.now = NOW
            clear_dead_fields(server)
            same = tuple(range(len(conns)))
            return LocalStep(self._number(sid, server, state.disk, state.conns, state.said), (), same, (), (), "")
        try:
            server, effects = self._run(state, event, conns)
        except StorageError as error:
            return self._ended(state, f"server {sid} does not start: {error}")
        except Exception as error:  # noqa: BLE001 - whatever it is, it ends the server, as in the agent
            return self._ended(state, f"the core of server {sid} failed: {type(error).__name__}: {error}")
        return self._outcome(state, server, effects, conns)

    def _ended(self, state: LocalState, why: str) -> LocalStep:
        dead = self._number(state.sid, None, state.disk, (), state.said, why)
        return LocalStep(dead, (), (GONE,) * (len(state.conns) + 1), (dead,), (0,), why)  # one may be new

    def _run(self, state: LocalState, event: LocalEvent, conns: list[Connection | None]) -> tuple[Server, list[Effect]]:
        if event[0] == START:
            server = self.server_class(self.configs[state.sid], state.disk.load())
            server.next_conn = CONN
            return server, server.start(NOW)
        server = renumbered(state.server, 0, {})
        if event[0] == ACCEPTED:
            conns.append(Connection(event[1], event[2], False))
        server.next_conn = CONN + len(conns)
        effects: list[Effect] = []
        if event[0] == LOST:
            conns[event[1]] = None
        for told in core_events(event, self.messages, [CONN + label for label in range(len(conns))]):
            effects += server.step(NOW, told)
        return server, effects

    def _outcome(
        self, state: LocalState, server: Server, effects: list[Effect], conns: list[Connection | None]
    ) -> LocalStep:
        disk, said, wrong = state.disk, state.said, ""
        noticed: list[tuple[Any, ...]] = []
        dead = [self._dead(state.sid, disk, said, wrong)]
        up_to = [0]
        reported = state.server.reported if state.server else {}
        for effect in effects:
            seen: tuple[Any, ...] | None = None
            if isinstance(effect, Report):
                value = effect.value
                wrong = wrong or suspicion(said, effect, server) or unproven(reported, value)
                if value["established"] and not _leads_the_same(reported, value):
                    seen = (ESTABLISHED, value["epoch"])
                said, reported = said_in(effect, said), value
            elif isinstance(effect, STORAGE_EFFECTS):
                disk = disk.copy()
                disk.perform(effect)
                seen = (STORE,)
            else:
                seen = self._on_connection(effect, conns)
            if seen is not None:
                noticed.append(seen)
                dead.append(dead[-1])
                up_to.append(up_to[-1])
            up_to[-1] += 1
            if isinstance(effect, _LEAVE_A_TRACE):
                dead[-1] = self._dead(state.sid, disk, said, wrong)
        order = sorted((conn, label) for label, conn in enumerate(conns) if conn is not None)
        names = [GONE] * len(conns)
        for name, (_, label) in enumerate(order):
            names[label] = name
        renames = names != list(range(len(names)))
        if renames:
            server = renumbered(
                server, 0, {CONN + label: CONN + name for label, name in enumerate(names) if name != GONE}
            )
        server.next_conn = CONN
        clear_dead_fields(server)
        after = self._number(state.sid, server, disk, tuple([conn for conn, _ in order]), said)
        return LocalStep(
            after, tuple(noticed), tuple(names), tuple(dead), tuple(up_to), wrong, not (noticed or renames)
        )

    def _on_connection(self, effect: Effect, conns: list[Connection | None]) -> tuple[Any, ...] | None:
        if isinstance(effect, Send):
            label = effect.conn - CONN
            return None if conns[label] is None else (SEND, label, self._message(effect.message))
        if isinstance(effect, HangUp):
            label = effect.conn - CONN
            if conns[label] is None:
                return None
            conns[label] = None
            return (CLOSE, label)
        if isinstance(effect, Dial):
            label = effect.conn - CONN
            conns += [None] * (label + 1 - len(conns))
            conns[label] = Connection(effect.sid, effect.port, True)
            return (DIAL, label, effect.sid, effect.port, effect.timeout_ms * 1_000_000)
        if isinstance(effect, Reply) and effect.error == packets.OK:
            return (ACKNOWLEDGED, effect.session)
        return None

    # ---- numbers ---------------------------------------------------------------------------------------------------

    def _message(self, message: Any) -> int:
        number = number_of((type(message).__name__, message))
        self.messages.setdefault(number, message)
        return number

    def _dead(self, sid: int, disk: Disk, said: ReportedEpochs, wrong: str) -> int:
        """A server that dies now.  What it said must be on its disk."""
        epochs = disk.epochs
        if epochs["acceptedEpoch"] < said.accepted or epochs["currentEpoch"] < said.current:
            wrong = wrong or f"server {sid} said more than is on its disk"
        return self._number(sid, None, disk, (), said, wrong)

    def _number(
        self,
        sid: int,
        server: Server | None,
        disk: Disk,
        conns: tuple[Connection, ...],
        said: ReportedEpochs,
        wrong: str = "",
    ) -> int:
        number = number_of((sid, key(server), key(disk), conns, said, wrong))
        if number not in self.states:
            self.states[number] = LocalState(sid, server, disk, conns, said, wrong)
        return number


def clear_dead_fields(server: Server) -> None:
    """Takes out of a state what the core never reads again before it writes it anew.

    A planted bug may read what the correct server does not, so of its states only the count of half ticks is cut.
    """
    leading, learning = server.leading, server.learning
    if leading is not None:
        leading.half_ticks %= 2
    if server.__class__ is not Server:
        return
    looking = server.role == LOOKING
    for peer in server.peers.values():  # of messages that were sent, it only matters that there are any
        peer.last_sent = peer.last_sent and _SOME
        peer.queued = peer.queued and _SOME
        if peer.not_before <= NOW:
            peer.not_before = 0
        if not looking:
            peer.unanswered_since = 0
    if looking:
        server.vote = server.proposal
    else:
        server.proposal, server.interval = server.vote, 0
    if not server.pending:
        server.timers.pop("pending", None)
    if learning is not None and learning.connected:
        learning.give_up_at = learning.retry_ms = 0
    if leading is not None and server.phase != DISCOVERY:
        leading.electors, leading.epoch_acks, leading.minus_one = set(), {}, set()
        if server.phase == BROADCAST:
            leading.started_at = leading.deadline = 0
            leading.newleader_acks, leading.looking = set(), set()


_SOME = Notification(0, 0, 0, 0, 0, 0, None)


def core_events(event: LocalEvent, messages: Mapping[int, Any], conns: list[int]) -> list[Event]:
    """What a core is told: `conns` has the ids of its connections, by label; of an accepted one it is the last."""
    kind = event[0]
    if kind == MESSAGE:
        return [Received(conns[event[1]], messages[event[2]])]
    if kind == TIMER:
        return [TimerDue(event[1])]
    if kind == CONNECTED:
        return [Connected(conns[event[1]])]
    if kind == ACCEPTED:
        return [Accepted(conns[-1], event[2]), Received(conns[-1], messages[event[3]])]
    if kind == LOST:
        return [Lost(conns[event[1]], event[2])]
    payload = packets.encode_create_request(packets.CreateRequest(f"/{event[1]}", b"%d" % event[1]))
    return [ClientRequest(event[1], 1, packets.CREATE, payload, 0)]


# ---- suspicions ----------------------------------------------------------------------------------------------------


def said_in(report: Report, before: ReportedEpochs) -> ReportedEpochs:
    granted = report.granted
    vote = before.granted if granted is None else (granted["epoch"], granted["to"])
    return ReportedEpochs(report.value["accepted_epoch"], report.value["current_epoch"], vote)


def _serves(reported: Mapping[str, Any]) -> tuple[int, int]:
    serving = reported.get("phase") == BROADCAST and (reported["role"] != "LEADING" or reported["established"])
    return (reported["leader"], reported["epoch"]) if serving else (0, 0)


def _leads_the_same(before: Mapping[str, Any], value: Mapping[str, Any]) -> bool:
    return bool(before.get("established")) and before["epoch"] == value["epoch"]


def unproven(before: Mapping[str, Any], value: Mapping[str, Any]) -> str:
    """What a leader's report does not show, though the step that it reports needs a quorum."""
    if value["role"] != "LEADING":
        return ""
    needed = {
        "votes": before.get("role") != "LEADING",
        "epoch_acks": value["established"] and not _leads_the_same(before, value),
        "newleader_acks": value["phase"] == BROADCAST and before.get("phase") != BROADCAST,
    }
    missing = [kind for kind, needs in needed.items() if needs and kind not in value["evidence"]]
    return f"server {value['sid']} leads without {missing[0]}" if missing else ""


def suspicion(before: ReportedEpochs, report: Report, server: Server) -> str:
    """What is odd in a report, given what the same server said before."""
    value, now = report.value, said_in(report, before)
    if now.accepted < before.accepted or now.current < before.current or now.current > now.accepted:
        return f"server {server.sid}'s epochs went from {before[:2]} to {now[:2]}"
    if now.granted < before.granted or (now.granted[0] == before.granted[0] and now.granted[1] != before.granted[1]):
        return f"server {server.sid} granted {before.granted}, and then {now.granted}"
    if value["role"] != "LEADING":
        return ""
    quorum, evidence = len(server.voters) // 2 + 1, value["evidence"]
    for kind in ("votes", "epoch_acks", "newleader_acks"):
        shown = evidence.get(kind)
        if kind == "votes" and isinstance(shown, dict):
            shown = [
                sid for sid, vote in shown.items() if vote["state"] != "LOOKING" or vote["round"] >= value["round"]
            ]
        if shown is not None and len(set(map(int, shown)) & server.voters) < quorum:
            return f"server {server.sid} leads with {kind} of {sorted(shown)}"
    if "own" in evidence and sum(ack <= evidence["own"] for ack in evidence["epoch_acks"].values()) < quorum:
        return f"server {server.sid} leads with a history that is worse than a quorum's"
    return ""
