"""Every state of an ensemble within bounds, and every way on from it.

The model.  A state is a tuple of plain numbers: a `LocalSteps` number for each server, the connections between them,
and what is left of the bounds.  `ways` gives all that can happen next.  The rules:

1.  Messages on a connection arrive in order, and so does its end.  To open one (dial, accept, first message) is one
    step.  When a server dies, what it sent arrives, or a part of it.
2.  Messages take no time.  Time passes when none is under way and no timer is due, up to the next timer that is.  What
    is due at one instant happens in any order, together with the messages that come of it.
3.  A partition holds messages up, and everything on its way arrives when it is over.  So messages are late by as much
    time as a partition lasts.  TCP and dials give up meanwhile, as in `harness.simulator.network`.
4.  A server dies at any time, between any two effects, and starts again at any time.
5.  Of all ways on, the first is the *usual* one.  To take another one is a *reordering*.  A fault is none, nor is its
    end while nothing else is going on.  The search takes the states of few reorderings first.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.explore.local import (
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
from harness.explore.numbering import MS
from harness.simulator.run import address_of
from harness.simulator.simulated_run import SimulatorSettings
from node.config import Config, Member
from node.protocol.messages import ELECTION, QUORUM
from node.protocol.server import Server

SETTINGS = SimulatorSettings(swarm=False)

PORTS = (ELECTION, QUORUM)
FIN, DEAD = -1, -3  # not -2: in Python it has the hash of -1
"""Ends of a queue: its sender has closed; or has died, and a reset may overtake what it sent."""
UNTOLD = -3
"""The label of an accepted connection of which the server has not heard yet."""
DIALLING, OPEN, HALF_OPEN = range(3)
PATIENCE = SETTINGS.tick_ms * SETTINGS.sync_limit * MS
"""TCP_USER_TIMEOUT on the election port."""

Link = tuple[Any, ...]
"""Port (of `PORTS`), sid and sid, label and label, DIALLING ..., queue and queue, due and due: dialler first, then
acceptor.  A queue holds what its end has sent.  `due` is when the end gives up, in nanoseconds from now; -1: it does
not."""
State = tuple[tuple[int, ...], tuple[Link, ...], tuple[Any, ...]]
"""Servers, connections, and: crashes, partitions and writes left, the cut, who was established, which writes were
acknowledged.  The cut is the set of servers on one side, as bits; 0: there is none."""
CRASHES, PARTITIONS, WRITES, DIVIDED, OWNERS, ACKNOWLEDGED_WRITES = range(6)


class ExplorationBounds(NamedTuple):
    servers: int = 3
    crashes: int = 0
    partitions: int = 0
    epochs: int = 1
    writes: int = 0


class Way(msgspec.Struct, gc=False):
    """One way on.  `acts` are what happens to servers, in order: (sid, event, how many effects are performed, or -1 for
    all).  Acts of sid 0 are the world's: (0, (LATER, ns)), (0, (CUT, servers)), (0, (HEAL,)); a death is
    (sid, (DIES,), 0)."""

    reorderings: int
    state: State
    acts: tuple[tuple[Any, ...], ...]
    wrong: str
    usual: bool = False


class Ensembles:
    """The states of an ensemble of these bounds."""

    def __init__(self, bounds: ExplorationBounds, server_class: type[Server], bug: str = "") -> None:
        self.bounds = bounds
        self.bug = bug
        """The name of the one that `server_class` has."""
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
        self.beyond = 0
        """Ways that were not taken since they led out of the bounds."""
        self.rounds = 2 * (bounds.epochs + bounds.crashes + bounds.partitions)
        """An election in a higher round is out of the bounds."""
        self._deaths: list[Way] = []
        self._cuts = [2 * side for side in range(1, 1 << (bounds.servers - 1))]

    def first(self) -> Way:
        """All servers have started, and nothing has arrived yet."""
        bounds = self.bounds
        servers = tuple(self.steps.newcomer(sid) for sid in range(1, bounds.servers + 1))
        state: State = (servers, (), (bounds.crashes, bounds.partitions, bounds.writes, 0, (), 0))
        way = Way(0, state, (), "")
        for sid in range(1, bounds.servers + 1):
            way = self._step(way, sid, (START,))
        self._deaths = []
        return way

    def settled(self, state: State) -> bool:
        """Nothing is left to happen: every server serves under one leader, and all that the bounds allow has been."""
        _, links, rest = state
        return not any(rest[:4]) and self.agreed(state) and not any(link[6] or link[7] for link in links)

    def differ(self, state: State) -> bool:
        """Whether servers that serve under one leader, with nothing under way, hold different writes, or lost one."""
        acknowledged = state[2][ACKNOWLEDGED_WRITES]
        if not self.agreed(state) or any(link[6] or link[7] for link in state[1]):
            return False
        held = {self.local[number].holds for number in state[0]}
        return len(held) > 1 or any(acknowledged >> value & 1 and value not in min(held) for value in range(10))

    def agreed(self, state: State) -> bool:
        leaders = {self.local[number].leader for number in state[0]}
        return len(leaders) == 1 and 0 not in leaders

    def lacks_leader(self, state: State) -> bool:
        """Whether a majority is up and can talk, and no leader serves with a majority."""
        cut, quorum = state[2][DIVIDED], self.bounds.servers // 2 + 1
        sides: dict[int, list[int]] = {}
        for sid, number in enumerate(state[0], 1):
            if self.local[number].server is not None:
                sides.setdefault(cut >> sid & 1, []).append(self.local[number].leader)
        whole = [leaders for leaders in sides.values() if len(leaders) >= quorum]
        return any(max(map(leaders.count, {*leaders} - {0}), default=0) < quorum for leaders in whole)

    # ---- what can happen next --------------------------------------------------------------------------------------

    def ways(self, state: State) -> list[Way]:
        """The usual one comes first."""
        found: list[Way] = []
        for way in chain(self._arrivals(state), self._timers(state)):
            way.reorderings = 1 if found else 0
            self._add(way, found)
        quiet = not found
        if quiet:
            found = [self._later(state)]
        found[0].usual = True
        for way in self._faults(state, quiet):
            self._add(way, found)
        within = [way for way in found if self._is_within(way)]
        self.beyond += len(found) - len(within)
        return within

    def _add(self, way: Way, found: list[Way]) -> None:
        """Adds the way that was just made, and those on which a server dies in the middle of it."""
        found.append(way)
        if self._deaths:
            found += [replace(death, reorderings=way.reorderings) for death in self._deaths]
            self._deaths = []

    def _is_within(self, way: Way) -> bool:
        for number in way.state[0]:
            local = self.local[number]
            if local.epoch > self.bounds.epochs or local.round > self.rounds:
                return False
        return True

    def _arrivals(self, state: State) -> Iterator[Way]:  # noqa: PLR0912 - a branch for each thing that arrives
        servers, links, rest = state
        cut = rest[DIVIDED]
        for at, link in enumerate(links):
            _, dialler, acceptor, mine, _, status, sent, answered, _, _ = link
            if not (sent or answered or status == DIALLING):
                continue
            if cut and (cut >> dialler ^ cut >> acceptor) & 1:
                continue
            before = Way(0, (servers, links[:at] + links[at + 1 :], rest), (), "")
            if status == DIALLING:
                if self.local[servers[acceptor - 1]].server is None:
                    yield self._step(before, dialler, (LOST, mine, "Connection refused"))
                else:
                    yield self._connect(before, link)
                continue
            for end in (1, 0):
                queue = link[7 - end]
                if not queue:
                    continue
                sid, label = link[1 + end], link[3 + end]
                if queue[0] >= 0:
                    rest_of_it = _with(link, 7 - end, queue[1:])
                    if label == UNTOLD:
                        yield self._accept(before, rest_of_it, queue[0])
                    else:
                        way = Way(0, (servers, (*before.state[1], rest_of_it), rest), (), "")
                        yield self._step(way, sid, (MESSAGE, label, queue[0]))
                if queue[0] < 0 or queue[-1] == DEAD:
                    if label == UNTOLD:
                        yield replace(before)  # a copy, since `ways` changes what it is given
                    else:
                        yield self._step(before, sid, (LOST, label, "closed by the peer"))

    def _connect(self, before: Way, link: Link) -> Way:
        """The dialler hears that it is connected, and the acceptor hears its first message."""
        opened = (*link[:4], UNTOLD, OPEN, (), (), -1, -1)
        servers, links, rest = before.state
        way = self._step(Way(0, (servers, (*links, opened), rest), (), ""), link[1], (CONNECTED, link[3]))
        servers, links, rest = way.state
        for at, each in enumerate(links):
            if each[:3] == link[:3] and each[4] == UNTOLD and each[6] and each[6][0] >= 0:
                way = replace(way, state=(servers, links[:at] + links[at + 1 :], rest))
                return self._accept(way, _with(each, 6, each[6][1:]), each[6][0])
        return way

    def _accept(self, before: Way, link: Link, message: int) -> Way:
        port, dialler, acceptor = link[:3]
        servers, links, rest = before.state
        label = len(self.local[servers[acceptor - 1]].conns)
        way = replace(before, state=(servers, (*links, _with(link, 4, label)), rest))
        return self._step(way, acceptor, (ACCEPTED, dialler, PORTS[port], message))

    def _timers(self, state: State) -> Iterator[Way]:
        way = Way(0, state, (), "")
        for number in state[0]:
            local = self.local[number]
            for due, name in local.timers:
                if due <= 0:
                    yield self._step(way, local.sid, (TIMER, name))
        servers, links, rest = state
        for at, link in enumerate(links):
            if link[8] and link[9]:
                continue
            for end in (0, 1):
                if link[8 + end] == 0:
                    others = links[:at] + links[at + 1 :]
                    if link[5] != DIALLING and link[4 - end] != GONE:
                        changed = list(link)
                        changed[3 + end], changed[5], changed[6:10] = GONE, HALF_OPEN, [(), (), -1, -1]
                        changed[9 - end] = link[9 - end]
                        others = (*others, tuple(changed))
                    way = Way(0, (servers, others, rest), (), "")
                    yield self._step(way, link[1 + end], (LOST, link[3 + end], "Connection timed out"))

    def _later(self, state: State) -> Way:
        """Time passes until something is due."""
        servers, links, rest = state
        dues = [due for number in servers for due, _ in self.local[number].timers]
        dues += [due for link in links for due in link[8:] if due > 0 and self._is_cut(rest[DIVIDED], link)]
        passed = min(dues)
        step = self.steps.step
        servers = tuple([self._aged(step, number, passed) for number in servers])
        links = tuple(
            [
                (*link[:8], *[due - passed if due > 0 else due for due in link[8:]])
                if self._is_cut(rest[DIVIDED], link)
                else link
                for link in links
            ]
        )
        return Way(0, (servers, links, rest), ((0, (LATER, passed), -1),), "")

    def _aged(self, step: Any, number: int, passed: int) -> int:
        return number if self.local[number].server is None else step(number, (LATER, passed)).after

    @staticmethod
    def _is_cut(cut: int, link: Link) -> int:
        return (cut >> link[1] ^ cut >> link[2]) & 1 if cut else 0

    # ---- faults, their ends, and clients ---------------------------------------------------------------------------

    def _faults(self, state: State, quiet: bool) -> Iterator[Way]:
        servers, links, rest = state
        late = 0 if quiet else 1
        for number in servers:
            local = self.local[number]
            if local.server is None:
                if not local.wrong:
                    yield self._step(Way(late, state, (), ""), local.sid, (START,))
                continue
            if rest[CRASHES]:
                yield self._die(Way(0, state, ((local.sid, (DIES,), 0),), ""), local.sid, self.steps.death(number))
            if rest[WRITES] and local.leader:
                written = (*rest[:WRITES], rest[WRITES] - 1, *rest[WRITES + 1 :])
                value = self.bounds.writes - written[WRITES]
                yield self._step(Way(0, (servers, links, written), (), ""), local.sid, (WRITE, value))
        if rest[DIVIDED]:
            healed = tuple([(*link[:8], link[8] if link[5] == DIALLING else -1, -1) for link in links])
            yield Way(late, (servers, healed, (*rest[:DIVIDED], 0, *rest[DIVIDED + 1 :])), ((0, (HEAL,), -1),), "")
        elif rest[PARTITIONS]:
            left = (rest[CRASHES], rest[PARTITIONS] - 1, rest[WRITES])
            for cut in self._cuts:
                held = tuple([self._held_up(link) if self._is_cut(cut, link) else link for link in links])
                yield Way(0, (servers, held, (*left, cut, *rest[DIVIDED + 1 :])), ((0, (CUT, cut), -1),), "")

    @staticmethod
    def _held_up(link: Link) -> Link:
        if link[0] or link[5] != OPEN:
            return link
        return (*link[:8], *[PATIENCE if link[6 + end] and link[3 + end] != GONE else -1 for end in (0, 1)])

    # ---- what a step does to the ensemble --------------------------------------------------------------------------

    def _step(self, before: Way, sid: int, event: LocalEvent) -> Way:
        """A server is told of an event, and all of its effects are performed; `self._deaths` has the ways on which it
        dies between two of them."""
        step = self.steps.step(before.state[0][sid - 1], event)
        if before.state[2][CRASHES] and len(step.effects) > 1:
            for performed in range(1, len(step.effects)):
                way = self._perform(before, sid, event, step, performed)
                self._deaths.append(self._die(way, sid, step.dead_after[performed]))
        return self._perform(before, sid, event, step, -1)

    def _perform(  # noqa: PLR0912 - a branch for each effect
        self, before: Way, sid: int, event: LocalEvent, step: LocalStep, performed: int
    ) -> Way:
        servers, links, rest = before.state
        mine: dict[int, tuple[list[Any], int]] = {}
        after = []
        for link in links:
            if link[1] == sid and link[3] >= 0:
                mine[link[3]] = (list(link), 0)
            elif link[2] == sid and link[4] >= 0:
                mine[link[4]] = (list(link), 1)
            else:
                after.append(link)
        wrong = before.wrong or step.wrong
        for effect in step.effects if performed < 0 else step.effects[:performed]:
            kind = effect[0]
            if kind == SEND:
                self._send(*mine[effect[1]], effect[2], rest[DIVIDED])
            elif kind == CLOSE:
                closed, end = mine.pop(effect[1])
                if _close(closed, end, FIN):
                    after.append(tuple(closed))
            elif kind == DIAL:
                _, label, peer, port, timeout = effect
                mine[label] = ([PORTS.index(port), sid, peer, label, UNTOLD, DIALLING, (), (), timeout, -1], 0)
            elif kind == ESTABLISHED:
                if any(owner[0] == effect[1] for owner in rest[OWNERS]):
                    wrong = wrong or f"epoch {effect[1]} has a second leader: {sid}"
                rest = (*rest[:OWNERS], tuple(sorted({*rest[OWNERS], (effect[1], sid)})), *rest[OWNERS + 1 :])
            elif kind == ACKNOWLEDGED:
                rest = (*rest[:ACKNOWLEDGED_WRITES], rest[ACKNOWLEDGED_WRITES] | 1 << effect[1])
        for label, (kept, end) in mine.items():
            kept[3 + end] = step.names[label]
            after.append(tuple(kept))
        after.sort()
        servers = (*servers[: sid - 1], step.after, *servers[sid:])
        return Way(before.reorderings, (servers, tuple(after), rest), (*before.acts, (sid, event, performed)), wrong)

    def _send(self, link: list[Any], end: int, message: int, cut: int) -> None:
        if link[4 - end] != GONE:
            link[6 + end] += (message,)
            if cut and not link[0] and link[8 + end] < 0 and self._is_cut(cut, tuple(link)):
                link[8 + end] = PATIENCE
        elif link[5] == HALF_OPEN:
            link[7 - end] = (FIN,)  # a reset

    def _die(self, before: Way, sid: int, dead: int) -> Way:
        """The server is gone; its peers get what it has sent, or a part, and then the end."""
        servers, links, rest = before.state
        after = []
        for link in links:
            end = 0 if link[1] == sid else 1
            if sid in link[1:3] and link[3 + end] != GONE and not (end and link[5] == DIALLING):
                closed = list(link)
                if _close(closed, end, DEAD):
                    after.append(tuple(closed))
            else:
                after.append(link)
        after.sort()
        rest = (rest[CRASHES] - 1, *rest[1:])
        servers = (*servers[: sid - 1], dead, *servers[sid:])
        return replace(before, state=(servers, tuple(after), rest), wrong=before.wrong or self.local[dead].wrong)


def _close(link: list[Any], end: int, how: int) -> bool:
    """This end of a connection closes; False where nothing is left of it."""
    if link[5] != OPEN or link[4 - end] == GONE:
        return False
    link[3 + end], link[7 - end], link[8 + end] = GONE, (), -1
    link[6 + end] += (how,)
    return True


def _with(link: Link, at: int, value: Any) -> Link:
    return (*link[:at], value, *link[at + 1 :])
