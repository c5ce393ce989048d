"""The states of a single server, and its step for each event: computed once by the core, and cached.

The model.  A few states of single servers combine into very many states of an ensemble, and the core is a pure
function.  So `LocalSteps` numbers the server states (`LocalState`) and caches the core's step for each state and event
(`LocalStep`).  An ensemble's state holds only these numbers, so copying it copies no server.

1.  A state consists of a server's core, its disk, its open connections, and the epochs that it reported last.  A dead
    server has only its disk and those epochs.  Connections are labeled 0, 1, 2 ..., in the order of `Connection`.
2.  An event is a tuple of its kind (below) and its arguments.  Messages are numbered, too.
3.  A step lists only the effects that others can observe.  `LocalStep.dead_after[n]` is the server's state if it
    crashes after n of them.
4.  A `suspicion` describes a possible violation.  It is no verdict: the checkers judge the run's history
    (`harness.explore.counterexample`).  It only must not miss anything that they would find.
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

_PERSISTENT = (Report, *STORAGE_EFFECTS)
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
    dialed: bool


class ReportedEpochs(NamedTuple):
    """What a server reported last: its epochs, and the epoch that it granted, with the leader."""

    accepted: int = 0
    current: int = 0
    granted: tuple[int, int] = (0, 0)


class LocalState:
    """A state of one server. `server` is None while it is down, and `suspicion` is what was wrong at its death."""

    __slots__ = (
        "conns",
        "disk",
        "due",
        "epoch",
        "epochs_reported",
        "holds",
        "leader",
        "round",
        "server",
        "serves",
        "sid",
        "suspicion",
        "timers",
    )  # fmt: skip

    def __init__(
        self,
        sid: int,
        server: Server | None,
        disk: Disk,
        conns: tuple[Connection, ...],
        epochs_reported: ReportedEpochs,
        suspicion: str,
    ) -> None:
        self.sid = sid
        self.server = server
        self.disk = disk
        self.conns = conns
        self.epochs_reported = epochs_reported
        self.suspicion = suspicion
        self.epoch = disk.epochs["acceptedEpoch"]
        self.timers: tuple[tuple[int, str], ...] = ()
        """When each is due, in nanoseconds from now, and its name."""
        self.leader = DOWN
        """The leader that it serves under; 0 if it runs without one."""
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
    """The result of one event.

    `names` maps each old or newly dialed label to its new label, or to GONE. A server that crashes after n of the
    `effects` is in the state `dead_after[n]`, and has performed `up_to[n]` of the core's own effects.
    """

    after: int
    effects: tuple[tuple[Any, ...], ...]
    names: tuple[int, ...]
    dead_after: tuple[int, ...]
    up_to: tuple[int, ...]
    suspicion: str
    internal: bool = False
    """Whether the step has no visible effect and changes no label, which holds for most steps."""


class LocalSteps:
    """The cache of all server states and steps so far."""

    def __init__(self, configs: dict[int, Config], server_class: type[Server]) -> None:
        self.configs = configs
        self.server_class = server_class
        self.states: dict[int, LocalState] = {}
        self.messages: dict[int, Any] = {}
        self._steps: dict[tuple[int, LocalEvent], LocalStep] = {}

    @property
    def tables(self) -> tuple[dict[Any, Any], ...]:
        """The caches. They only grow, and their entries are valid in any process."""
        return self.states, self.messages, self._steps

    def initial_state(self, sid: int) -> int:
        """A server that never ran, with an empty disk."""
        return self._number(sid, None, Disk(Durable(0, 0, 0, b"", ())), (), ReportedEpochs())

    def step(self, state: int, event: LocalEvent) -> LocalStep:
        step = self._steps.get((state, event))
        if step is None:
            step = self._steps[state, event] = self._compute_step(self.states[state], event)
        return step

    def death(self, state: int) -> int:
        """The state after a crash in this state."""
        local = self.states[state]
        return self._dead(local.sid, local.disk, local.epochs_reported, "")

    # ---- one step of the core --------------------------------------------------------------------------------------

    def _compute_step(self, state: LocalState, event: LocalEvent) -> LocalStep:
        sid, conns = state.sid, list[Connection | None](state.conns)
        if event[0] == LATER:
            server = renumbered(state.server, event[1], {})
            server.now = NOW
            clear_dead_fields(server)
            same = tuple(range(len(conns)))
            return LocalStep(
                self._number(sid, server, state.disk, state.conns, state.epochs_reported), (), same, (), (), ""
            )
        try:
            server, effects = self._run(state, event, conns)
        except StorageError as error:
            return self._failed(state, f"server {sid} does not start: {error}")
        except Exception as error:  # noqa: BLE001 - whatever it is, it ends the server, as in the agent
            return self._failed(state, f"the core of server {sid} failed: {type(error).__name__}: {error}")
        return self._outcome(state, server, effects, conns)

    def _failed(self, state: LocalState, reason: str) -> LocalStep:
        dead = self._number(state.sid, None, state.disk, (), state.epochs_reported, reason)
        return LocalStep(dead, (), (GONE,) * (len(state.conns) + 1), (dead,), (0,), reason)  # one may be new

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
        for core_event in core_events(event, self.messages, [CONN + label for label in range(len(conns))]):
            effects += server.step(NOW, core_event)
        return server, effects

    def _outcome(
        self, state: LocalState, server: Server, effects: list[Effect], conns: list[Connection | None]
    ) -> LocalStep:
        disk, epochs_reported, suspicion = state.disk, state.epochs_reported, ""
        visible: list[tuple[Any, ...]] = []
        dead = [self._dead(state.sid, disk, epochs_reported, suspicion)]
        up_to = [0]
        reported = state.server.reported if state.server else {}
        for effect in effects:
            visible_effect: tuple[Any, ...] | None = None
            if isinstance(effect, Report):
                value = effect.value
                suspicion = (
                    suspicion or check_report(epochs_reported, effect, server) or missing_evidence(reported, value)
                )
                if value["established"] and not _leads_the_same(reported, value):
                    visible_effect = (ESTABLISHED, value["epoch"])
                epochs_reported, reported = epochs_in(effect, epochs_reported), value
            elif isinstance(effect, STORAGE_EFFECTS):
                disk = disk.copy()
                disk.perform(effect)
                visible_effect = (STORE,)
            else:
                visible_effect = self._on_connection(effect, conns)
            if visible_effect is not None:
                visible.append(visible_effect)
                dead.append(dead[-1])
                up_to.append(up_to[-1])
            up_to[-1] += 1
            if isinstance(effect, _PERSISTENT):
                dead[-1] = self._dead(state.sid, disk, epochs_reported, suspicion)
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
        after = self._number(state.sid, server, disk, tuple([conn for conn, _ in order]), epochs_reported)
        return LocalStep(
            after, tuple(visible), tuple(names), tuple(dead), tuple(up_to), suspicion, not (visible or renames)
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

    def _dead(self, sid: int, disk: Disk, epochs_reported: ReportedEpochs, suspicion: str) -> int:
        """The state of a server that crashes now. The epochs that it reported must be on its disk."""
        epochs = disk.epochs
        if epochs["acceptedEpoch"] < epochs_reported.accepted or epochs["currentEpoch"] < epochs_reported.current:
            suspicion = suspicion or f"server {sid} reported a higher epoch than is on its disk"
        return self._number(sid, None, disk, (), epochs_reported, suspicion)

    def _number(
        self,
        sid: int,
        server: Server | None,
        disk: Disk,
        conns: tuple[Connection, ...],
        epochs_reported: ReportedEpochs,
        suspicion: str = "",
    ) -> int:
        number = number_of((sid, key(server), key(disk), conns, epochs_reported, suspicion))
        if number not in self.states:
            self.states[number] = LocalState(sid, server, disk, conns, epochs_reported, suspicion)
        return number


def clear_dead_fields(server: Server) -> None:
    """Reset the fields that the core will not read before it overwrites them, so that more states are equal.

    A planted bug may read what the correct server does not, so of its states only the count of half ticks is cut.
    """
    leading, learning = server.leading, server.learning
    if leading is not None:
        leading.half_ticks %= 2
    if server.__class__ is not Server:
        return
    looking = server.role == LOOKING
    _clear_peers(server, looking)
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


def _clear_peers(server: Server, looking: bool) -> None:
    for peer in server.peers.values():  # of messages that were sent, it only matters that there are any
        peer.last_sent = peer.last_sent and _PLACEHOLDER
        peer.queued = peer.queued and _PLACEHOLDER
        if peer.not_before <= NOW:
            peer.not_before = 0
        if not looking:
            peer.unanswered_since = 0


_PLACEHOLDER = Notification(0, 0, 0, 0, 0, 0, None)


def core_events(event: LocalEvent, messages: Mapping[int, Any], conns: list[int]) -> list[Event]:
    """The core's inputs for an event. `conns` has the connection ids by label; a newly accepted one comes last."""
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


def epochs_in(report: Report, before: ReportedEpochs) -> ReportedEpochs:
    granted = report.granted
    vote = before.granted if granted is None else (granted["epoch"], granted["to"])
    return ReportedEpochs(report.value["accepted_epoch"], report.value["current_epoch"], vote)


def _serves(reported: Mapping[str, Any]) -> tuple[int, int]:
    serving = reported.get("phase") == BROADCAST and (reported["role"] != "LEADING" or reported["established"])
    return (reported["leader"], reported["epoch"]) if serving else (0, 0)


def _leads_the_same(before: Mapping[str, Any], value: Mapping[str, Any]) -> bool:
    return bool(before.get("established")) and before["epoch"] == value["epoch"]


def missing_evidence(before: Mapping[str, Any], value: Mapping[str, Any]) -> str:
    """Describe the quorum that a leader's report should show and does not, or return ""."""
    if value["role"] != "LEADING":
        return ""
    needed = {
        "votes": before.get("role") != "LEADING",
        "epoch_acks": value["established"] and not _leads_the_same(before, value),
        "newleader_acks": value["phase"] == BROADCAST and before.get("phase") != BROADCAST,
    }
    missing = [kind for kind, needs in needed.items() if needs and kind not in value["evidence"]]
    return f"server {value['sid']} leads without {missing[0]}" if missing else ""


def check_report(before: ReportedEpochs, report: Report, server: Server) -> str:
    """Describe what is suspicious in a report, given the server's earlier epochs, or return ""."""
    value, now = report.value, epochs_in(report, before)
    if now.accepted < before.accepted or now.current < before.current or now.current > now.accepted:
        return f"server {server.sid}'s epochs went from {before[:2]} to {now[:2]}"
    if now.granted < before.granted or (now.granted[0] == before.granted[0] and now.granted[1] != before.granted[1]):
        return f"server {server.sid} granted {before.granted}, and then {now.granted}"
    if value["role"] != "LEADING":
        return ""
    quorum, evidence = len(server.voters) // 2 + 1, value["evidence"]
    for kind in ("votes", "epoch_acks", "newleader_acks"):
        members = evidence.get(kind)
        if kind == "votes" and isinstance(members, dict):
            members = [
                sid for sid, vote in members.items() if vote["state"] != "LOOKING" or vote["round"] >= value["round"]
            ]
        if members is not None and len(set(map(int, members)) & server.voters) < quorum:
            return f"server {server.sid} leads with {kind} of {sorted(members)}"
    if "own" in evidence and sum(ack <= evidence["own"] for ack in evidence["epoch_acks"].values()) < quorum:
        return f"server {server.sid} leads with a history that is worse than a quorum's"
    return ""
