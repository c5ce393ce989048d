"""The states of an ensemble within bounds, and the transitions between them.

The model.  A state is a tuple of plain numbers: a `LocalSteps` number for each server, the connections between them,
and what is left of the bounds.  `transitions` lists everything that can happen next.  The rules:

1.  Messages on a connection arrive in order, and so does its end.  To open one (dial, accept, first message) is one
    step.  When a server dies, what it sent arrives, or a part of it.
2.  Messages take no time.  Time passes when none is in flight and no timer is due, up to the next timer.  What
    is due at one instant happens in any order, together with the messages that come of it.
3.  A partition holds messages, and delivers them when it ends.  So a message can be as late as a partition is long.
    TCP and dials time out meanwhile, as in `harness.simulator.network`.
4.  A server dies at any time, between any two effects, and starts again at any time.
5.  The first transition of a state is the *default* one.  Taking another is a *reordering*.  A fault does not count as
    one, nor does its end while nothing else is pending.  The search visits states with few reorderings first.
6.  Events at different servers commute.  Where two of them are both reorderings, only one order is tried: the lower
    sid first.  After a message to n3, one that was waiting for n1 is *asleep* (Godefroid's sleep sets, one step deep):

        s ---- to n1 ----> a ---- to n3 ----> t         tried
        s ---- to n3 ----> b - - -to n1 - - > t         left out

    No state is lost, and none takes more reorderings.  The omitted path takes two; the other takes at most two.  If
    its second step is asleep in turn, then the same holds for a higher sid, and there is a highest.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from onethrone.harness.explore.canonical import MS, PAST
from onethrone.harness.explore.server_states import (
    ACCEPTED,
    ACKNOWLEDGED,
    CLOSE,
    CONNECTED,
    CUT,
    DIAL,
    DIES,
    ESTABLISHED,
    GONE,
    HEAL,
    LATER,
    LOST,
    MESSAGE,
    SEND,
    START,
    TIMER,
    WRITE,
    LocalEvent,
    LocalStep,
    LocalSteps,
)
from onethrone.harness.simulator.run import address_of
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.node.config import Config, Member
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import ELECTION, QUORUM

SETTINGS = SimulatorSettings(swarm=False)

PORTS = (ELECTION, QUORUM)
FIN, DEAD = -1, -3  # not -2: in Python it has the hash of -1
"""Markers at the end of a queue: the sender has closed, or has died (then a reset may overtake its messages)."""
UNANNOUNCED = -3
"""The label of an accepted connection that the server has not been notified of yet."""
DIALING, OPEN, HALF_OPEN = range(3)
USER_TIMEOUT = SETTINGS.tick_ms * SETTINGS.sync_limit * MS
"""TCP_USER_TIMEOUT on the election port."""

Link = tuple[Any, ...]
"""Port (of `PORTS`), sid and sid, label and label, DIALING ..., queue and queue, due and due: dialer first, then
acceptor.  A queue holds what its end has sent.  `due` is when the end gives up, in nanoseconds from now; -1: it does
not."""
State = tuple[tuple[int, ...], tuple[Link, ...], tuple[Any, ...]]
"""Servers, connections, and: crashes, partitions and writes left, the cut, who was established, which writes were
acknowledged.  The cut is the set of servers on one side, as bits; 0: there is none."""
CRASHES, PARTITIONS, WRITES, PARTITION, OWNERS, ACKNOWLEDGED_WRITES = range(6)


class ExplorationBounds(NamedTuple):
    servers: int = 3
    crashes: int = 0
    partitions: int = 0
    epochs: int = 1
    writes: int = 0


class Transition(msgspec.Struct, gc=False):
    """A transition to `state`.

    `actions` lists what happens, in order, as (sid, event, number of effects performed or -1 for all). Actions with sid
    0 affect the whole ensemble: (LATER, ns), (CUT, servers) and (HEAL,). A crash is (sid, (DIES,), 0).
    """

    state: State
    actions: tuple[tuple[Any, ...], ...] = ()
    suspicion: str = ""
    asleep: int = 0
    """The events that need not be tried next, as the sum of their `bit`."""
    default: bool = False


EnabledEvent = tuple[Callable[[State, int, Any], Transition], int, Any, int, int]
"""An event that can happen without a fault and before time passes: the function that builds its transition, that
function's two arguments after the state, the servers involved as bits, and the event's `bit` (0: never asleep).
"""

ARRIVAL, ENDING, TIMEOUT = range(3)
DEFAULT = -1
"""The choice of the default transition, even if it leads out of the bounds."""


def bit(sid: int, kind: int, which: int) -> int:
    """Identify an event by the label of its connection, or the index of its timer. No other server changes these."""
    return 1 << 8 * (3 * which + kind) + sid if which >= 0 else 0


def asleep_after(servers: int, due: list[EnabledEvent]) -> int:
    """Which of the events that are due are asleep after one that these servers took out of turn."""
    return sum([event for _, _, _, involved, event in due if involved < servers and not involved & servers])


class StateSpace:
    """The states of an ensemble within `bounds`."""

    def __init__(self, bounds: ExplorationBounds, server_class: type[Server], bug: str = "") -> None:
        self.bounds = bounds
        self.bug = bug
        """The name of the bug in `server_class`, if any."""
        sids = range(1, bounds.servers + 1)
        members = tuple(Member(sid, address_of(sid), 2888, 3888) for sid in sids)
        configs = {
            sid: Config(
                sid,
                members,
                tick_ms=SETTINGS.tick_ms,
                init_limit=SETTINGS.init_limit,
                sync_limit=SETTINGS.sync_limit,
                max_notification_interval_ms=SETTINGS.max_notification_interval_ms,
            )
            for sid in sids
        }
        self.steps = LocalSteps(configs, server_class)
        self.local = self.steps.states
        self.out_of_bounds = 0
        """Number of transitions that were skipped because they leave the bounds."""
        self.rounds = 2 * (bounds.epochs + bounds.crashes + bounds.partitions)
        """An election in a higher round is out of the bounds."""
        self._deaths: list[Transition] = []
        self._cuts = [2 * side for side in range(1, 1 << (bounds.servers - 1))]

    def fresh_copy(self) -> StateSpace:
        """The same state space, with empty caches."""
        return StateSpace(self.bounds, self.steps.server_class, self.bug)

    def initial(self) -> Transition:
        """The transition to the initial state: all servers have started, and no message has arrived yet."""
        bounds = self.bounds
        servers = tuple(self.steps.initial_state(sid) for sid in range(1, bounds.servers + 1))
        state: State = (servers, (), (bounds.crashes, bounds.partitions, bounds.writes, 0, (), 0))
        transition = Transition(state)
        for sid in range(1, bounds.servers + 1):
            transition = self._step(transition, sid, (START,))
        self._deaths = []
        return transition

    def settled(self, state: State) -> bool:
        """Whether the faults and writes are used up, nothing is pending, and all servers serve under one leader."""
        return not any(state[2][:4]) and self.agreed(state) and not self._due(state)

    def diverged(self, state: State) -> bool:
        """Whether servers under one leader, with no message in flight, differ in their writes or have lost one."""
        acknowledged = state[2][ACKNOWLEDGED_WRITES]
        if not self.agreed(state) or any(link[6] or link[7] for link in state[1]):
            return False
        contents = {self.local[number].holds for number in state[0]}
        return len(contents) > 1 or any(acknowledged >> value & 1 and value not in min(contents) for value in range(10))

    def agreed(self, state: State) -> bool:
        leader = self.local[state[0][0]].leader
        return leader > 0 and all(self.local[number].leader == leader for number in state[0])

    def lacks_leader(self, state: State) -> bool:
        """Whether a connected majority is up, but does not agree on a leader among its own members."""
        return _lacks_leader(tuple([self.local[number].serves for number in state[0]]), state[2][PARTITION])

    # ---- what can happen next --------------------------------------------------------------------------------------

    def transitions(self, state: State) -> list[Transition]:
        """All transitions from a state, the default one first."""
        return [*self.in_order(state)[0], *self.reordered(state, 0)]

    def transition(self, state: State, choice: int) -> Transition:
        """The transition with the index `choice` in `transitions`, or the default one for `DEFAULT`."""
        return self.default(state) if choice == DEFAULT else self.transitions(state)[choice]

    def default(self, state: State) -> Transition:
        """The default transition, even if it leads out of the bounds.  Some server has to be up."""
        transition = self._default(state, self._due(state))[0]
        self._deaths = []
        return transition

    def _default(self, state: State, due: list[EnabledEvent]) -> list[Transition]:
        if not due:
            return self._advance_time(state)
        apply, at, argument, _, _ = due[0]
        return [apply(state, at, argument)]

    def in_order(self, state: State) -> tuple[list[Transition], bool]:
        """The transitions that take no reordering, the default one first; and whether there may be others."""
        due = self._due(state)
        transitions = self._default(state, due)
        if transitions:
            transitions[0].default = True
        transitions += [*self._faults(state), *(() if due else self._recoveries(state))]
        down = self.bounds.crashes and any(self.local[number].server is None for number in state[0])
        return self._within_bounds(transitions), len(due) > 1 or bool(due and (down or state[2][PARTITION]))

    def reordered(self, state: State, asleep: int) -> list[Transition]:
        """The transitions that take a reordering, but for events that are asleep."""
        due, transitions = self._due(state), []
        for apply, at, argument, servers, event in due[1:]:
            if not event & asleep:
                transitions.append(transition := apply(state, at, argument))
                if not state[2][PARTITION]:  # across a cut, a send and a close do not commute
                    transition.asleep = asleep_after(servers, due)
        return self._within_bounds([*transitions, *(self._recoveries(state) if due else ())])

    def _within_bounds(self, transitions: list[Transition]) -> list[Transition]:
        """These transitions and their variants with a crash midway, unless they leave the bounds."""
        transitions += self._deaths
        self._deaths = []
        within = [transition for transition in transitions if self._is_within(transition)]
        self.out_of_bounds += len(transitions) - len(within)
        return within

    def _is_within(self, transition: Transition) -> bool:
        for number in transition.state[0]:
            local = self.local[number]
            if local.epoch > self.bounds.epochs or local.round > self.rounds:
                return False
        return True

    def _due(self, state: State) -> list[EnabledEvent]:
        """In the default order: what arrives, the servers' timers, and connections that give up."""
        servers, links, rest = state
        cut = rest[PARTITION]
        due: list[EnabledEvent] = []
        expired: list[EnabledEvent] = []
        for at, link in enumerate(links):
            _, _, _, _, _, status, sent, answered, dialer_due, acceptor_due = link
            if not (dialer_due and acceptor_due):
                expired += [(self._time_out, at, end, 0, 0) for end in (0, 1) if link[8 + end] == 0]
            if not (sent or answered or status == DIALING) or (cut and self._is_cut(cut, link)):
                continue
            if status == DIALING:
                due.append((self._dial_arrives, at, 0, 1 << link[1] | 1 << link[2], bit(link[1], ARRIVAL, link[3])))
            for end, queue in ((1, sent), (0, answered)):
                if not queue:
                    continue
                sid, label = link[1 + end], link[3 + end]
                if queue[0] >= 0:
                    due.append((self._message_arrives, at, end, 1 << sid, bit(sid, ARRIVAL, label)))
                if queue[0] < 0 or queue[-1] == DEAD:
                    due.append((self._end_arrives, at, end, 1 << sid, bit(sid, ENDING, label)))
        return due + self._timers_due(servers) + expired

    def _timers_due(self, servers: tuple[int, ...]) -> list[EnabledEvent]:
        return [
            (self._timer, sid, name, 1 << sid, bit(sid, TIMEOUT, at))
            for sid, number in enumerate(servers, 1)
            for at, name in enumerate(self.local[number].due)
        ]

    def _dial_arrives(self, state: State, at: int, end: int) -> Transition:
        before, link = _without(state, at)
        if self.local[state[0][link[2] - 1]].server is None:
            return self._step(before, link[1], (LOST, link[3], "Connection refused"))
        return self._connect(before, link)

    def _message_arrives(self, state: State, at: int, end: int) -> Transition:
        servers, links, rest = state
        link = links[at]
        queue, label = link[7 - end], link[3 + end]
        shorter = _with(link, 7 - end, queue[1:])
        if label == UNANNOUNCED:
            return self._accept(_without(state, at)[0], shorter, queue[0])
        return self._step(
            Transition((servers, _with(links, at, shorter), rest)), link[1 + end], (MESSAGE, label, queue[0])
        )

    def _end_arrives(self, state: State, at: int, end: int) -> Transition:
        before, link = _without(state, at)
        label = link[3 + end]
        return (
            before if label == UNANNOUNCED else self._step(before, link[1 + end], (LOST, label, "closed by the peer"))
        )

    def _connect(self, before: Transition, link: Link) -> Transition:
        """Notify the dialer that it is connected, and deliver its first message to the acceptor."""
        opened = (*link[:4], UNANNOUNCED, OPEN, (), (), -1, -1)
        servers, links, rest = before.state
        transition = self._step(Transition((servers, (*links, opened), rest)), link[1], (CONNECTED, link[3]))
        servers, links, rest = transition.state
        for at, candidate in enumerate(links):
            if candidate[:3] == link[:3] and candidate[4] == UNANNOUNCED and candidate[6] and candidate[6][0] >= 0:
                transition = replace(transition, state=(servers, links[:at] + links[at + 1 :], rest))
                return self._accept(transition, _with(candidate, 6, candidate[6][1:]), candidate[6][0])
        return transition

    def _accept(self, before: Transition, link: Link, message: int) -> Transition:
        port, dialer, acceptor = link[:3]
        servers, links, rest = before.state
        label = len(self.local[servers[acceptor - 1]].conns)
        transition = replace(before, state=(servers, (*links, _with(link, 4, label)), rest))
        return self._step(transition, acceptor, (ACCEPTED, dialer, PORTS[port], message))

    def _timer(self, state: State, sid: int, name: str) -> Transition:
        return self._step(Transition(state), sid, (TIMER, name))

    def _time_out(self, state: State, at: int, end: int) -> Transition:
        before, link = _without(state, at)
        if link[5] != DIALING and link[4 - end] != GONE:
            changed = list(link)
            changed[3 + end], changed[5], changed[6:10] = GONE, HALF_OPEN, [(), (), -1, -1]
            changed[9 - end] = link[9 - end]
            servers, others, rest = before.state
            before = Transition((servers, (*others, tuple(changed)), rest))
        return self._step(before, link[1 + end], (LOST, link[3 + end], "Connection timed out"))

    def _advance_time(self, state: State) -> list[Transition]:
        """Let time pass until the next deadline. Time stands still while all servers are down."""
        servers, links, rest = state
        dues = [due for number in servers for due, _ in self.local[number].timers]
        dues += [due for link in links for due in link[8:] if due > 0 and self._is_cut(rest[PARTITION], link)]
        if all(self.local[number].server is None for number in servers):
            return []
        passed = min(dues, default=PAST)  # time passes for servers that wait without a deadline, too
        step = self.steps.step
        servers = tuple([self._aged(step, number, passed) for number in servers])
        links = tuple(
            [
                (*link[:8], *[due - passed if due > 0 else due for due in link[8:]])
                if self._is_cut(rest[PARTITION], link)
                else link
                for link in links
            ]
        )
        return [Transition((servers, links, rest), ((0, (LATER, passed), -1),))]

    def _aged(self, step: Any, number: int, passed: int) -> int:
        return number if self.local[number].server is None else step(number, (LATER, passed)).after

    @staticmethod
    def _is_cut(cut: int, link: Link) -> int:
        return (cut >> link[1] ^ cut >> link[2]) & 1 if cut else 0

    # ---- faults, their ends, and clients ---------------------------------------------------------------------------

    def _faults(self, state: State) -> Iterator[Transition]:
        servers, links, rest = state
        for number in servers if rest[CRASHES] or rest[WRITES] else ():
            local = self.local[number]
            if rest[CRASHES] and local.server is not None:
                yield self._die(Transition(state, ((local.sid, (DIES,), 0),)), local.sid, self.steps.death(number))
            if rest[WRITES] and local.leader > 0:
                written = _with(rest, WRITES, rest[WRITES] - 1)
                value = self.bounds.writes - written[WRITES]
                yield self._step(Transition((servers, links, written)), local.sid, (WRITE, value))
        if rest[PARTITIONS] and not rest[PARTITION]:
            remaining = _with(rest, PARTITIONS, rest[PARTITIONS] - 1)
            for cut in self._cuts:
                links_after = tuple([self._held_up(link) if self._is_cut(cut, link) else link for link in links])
                yield Transition((servers, links_after, _with(remaining, PARTITION, cut)), ((0, (CUT, cut), -1),))

    def _recoveries(self, state: State) -> Iterator[Transition]:
        servers, links, rest = state
        for number in servers:
            local = self.local[number]
            if local.server is None and not local.suspicion:
                yield self._step(Transition(state), local.sid, (START,))
        if rest[PARTITION]:
            healed = tuple([(*link[:8], link[8] if link[5] == DIALING else -1, -1) for link in links])
            yield Transition((servers, healed, _with(rest, PARTITION, 0)), ((0, (HEAL,), -1),))

    @staticmethod
    def _held_up(link: Link) -> Link:
        if link[0] or link[5] != OPEN:
            return link
        return (*link[:8], *[USER_TIMEOUT if link[6 + end] and link[3 + end] != GONE else -1 for end in (0, 1)])

    # ---- what a step does to the ensemble --------------------------------------------------------------------------

    def _step(self, before: Transition, sid: int, event: LocalEvent) -> Transition:
        """Give a server an event and perform all its effects. Add the crashes between two effects to `_deaths`."""
        step = self.steps.step(before.state[0][sid - 1], event)
        if before.state[2][CRASHES] and len(step.effects) > 1:
            for performed in range(1, len(step.effects)):
                transition = self._perform(before, sid, event, step, performed)
                self._deaths.append(self._die(transition, sid, step.dead_after[performed]))
        return self._perform(before, sid, event, step, -1)

    def _perform(self, before: Transition, sid: int, event: LocalEvent, step: LocalStep, performed: int) -> Transition:
        servers, links, rest = before.state
        servers = (*servers[: sid - 1], step.after, *servers[sid:])
        actions, suspicion = (*before.actions, (sid, event, performed)), before.suspicion or step.suspicion
        if step.internal:
            return Transition((servers, tuple(sorted(links)), rest), actions, suspicion)
        own_links, after = _split_links(links, sid)
        for effect in step.effects if performed < 0 else step.effects[:performed]:
            kind = effect[0]
            if kind == SEND:
                self._send(*own_links[effect[1]], effect[2], rest[PARTITION])
            elif kind == CLOSE:
                closed, end = own_links.pop(effect[1])
                after += [tuple(closed)] if _close(closed, end, FIN) else []
            elif kind == DIAL:
                _, label, peer, port, timeout = effect
                own_links[label] = ([PORTS.index(port), sid, peer, label, UNANNOUNCED, DIALING, (), (), timeout, -1], 0)
            elif kind == ESTABLISHED:
                if any(owner[0] == effect[1] for owner in rest[OWNERS]):
                    suspicion = suspicion or f"epoch {effect[1]} has a second leader: {sid}"
                rest = _with(rest, OWNERS, tuple(sorted({*rest[OWNERS], (effect[1], sid)})))
            elif kind == ACKNOWLEDGED:
                rest = _with(rest, ACKNOWLEDGED_WRITES, rest[ACKNOWLEDGED_WRITES] | 1 << effect[1])
        for label, (own_link, end) in own_links.items():
            own_link[3 + end] = step.names[label]
            after.append(tuple(own_link))
        after.sort()
        return Transition((servers, tuple(after), rest), actions, suspicion)

    def _send(self, link: list[Any], end: int, message: int, cut: int) -> None:
        if link[4 - end] != GONE:
            link[6 + end] += (message,)
            if cut and not link[0] and link[8 + end] < 0 and self._is_cut(cut, tuple(link)):
                link[8 + end] = USER_TIMEOUT
        elif link[5] == HALF_OPEN:
            link[7 - end] = (FIN,)  # a reset

    def _die(self, before: Transition, sid: int, dead: int) -> Transition:
        """Crash a server. Its peers receive some or all of its messages, and then the end of the connection."""
        servers, links, rest = before.state
        after = []
        for link in links:
            end = 0 if link[1] == sid else 1
            if sid in link[1:3] and link[3 + end] != GONE and not (end and link[5] == DIALING):
                closed = list(link)
                if _close(closed, end, DEAD):
                    after.append(tuple(closed))
            else:
                after.append(link)
        after.sort()
        rest = (rest[CRASHES] - 1, *rest[1:])
        servers = (*servers[: sid - 1], dead, *servers[sid:])
        return replace(
            before, state=(servers, tuple(after), rest), suspicion=before.suspicion or self.local[dead].suspicion
        )


@lru_cache(10_000)
def _lacks_leader(leaders: tuple[tuple[int, int] | None, ...], cut: int) -> bool:
    """Cached, because its arguments take few values: mostly all servers have the same leader, or none."""
    quorum = len(leaders) // 2 + 1
    for side in (0, 1):
        up = {sid: of for sid, of in enumerate(leaders, 1) if of and cut >> sid & 1 == side}
        if len(up) >= quorum:
            return len(set(up.values())) > 1 or min(up.values())[0] not in up
    return False


def _split_links(links: tuple[Link, ...], sid: int) -> tuple[dict[int, tuple[list[Any], int]], list[Link]]:
    """The server's open connections by label, each as a mutable copy and the server's end; and all other links."""
    own_links: dict[int, tuple[list[Any], int]] = {}
    others = []
    for link in links:
        if link[1] == sid and link[3] >= 0:
            own_links[link[3]] = (list(link), 0)
        elif link[2] == sid and link[4] >= 0:
            own_links[link[4]] = (list(link), 1)
        else:
            others.append(link)
    return own_links, others


def _close(link: list[Any], end: int, how: int) -> bool:
    """Close one end of a connection. Return False if nothing is left of the connection."""
    if link[5] != OPEN or link[4 - end] == GONE:
        return False
    link[3 + end], link[7 - end], link[8 + end] = GONE, (), -1
    link[6 + end] += (how,)
    return True


def _without(state: State, at: int) -> tuple[Transition, Link]:
    """The state without one of its connections, and that connection."""
    servers, links, rest = state
    return Transition((servers, links[:at] + links[at + 1 :], rest)), links[at]


def _with(fields: tuple[Any, ...], at: int, value: Any) -> tuple[Any, ...]:
    return (*fields[:at], value, *fields[at + 1 :])
