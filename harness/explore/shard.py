"""One share of an exploration's states: those whose fingerprint leaves the same remainder.

The model.  Of k shards, number i owns the states with `fingerprint % k == i`.  Only it knows whether such a state was
seen, and only it expands one.  Shards never talk to each other.  They return *mail*, a packet for each shard, and the
search (`harness.explore.search`) delivers it before the next round.

1.  A state is expanded twice: for the transitions that take no reordering, and later for the others.  So a search that
    is bounded by reorderings never works out what lies beyond its bound.
2.  For each state the shard keeps the fingerprint of the state before it.  That is the path back.
3.  Every shard knows all states and steps of single servers.  What one computes, the others receive with its mail.
4.  How long a majority waits for a leader follows from the default transitions, which lead from shard to shard.  Each
    pass of `ask`, `answer` and `jump` over the waits doubles the number of steps that are added up (pointer jumping).
"""

from __future__ import annotations

import hashlib
import marshal
import os
import pickle
import sys
import time
from collections.abc import Iterator
from functools import cache
from itertools import chain, islice
from pathlib import Path
from typing import Any, NamedTuple

from onethrone.harness.explore.convergence import NEVER_MS, elapsed_ms, steps_to_failure, wait_for_leader
from onethrone.harness.explore.queue import IN_MEMORY, StateQueue
from onethrone.harness.explore.state_space import SETTINGS, State, StateSpace, Transition
from onethrone.node.agent.agent import code_version

ASKED_MAX = 20_000
"""Maximum number of waits that a shard asks about at once.  All at once took a third of all memory."""
ROUND_BYTES = 32 << 20
"""Bytes that a shard may need for the states of one round, and for the pieces of its queues that it reads or writes."""
SAMPLE = 200
"""Number of states that `sample` follows."""

Mail = list[bytes]
"""A packet for each shard, or from each."""
Piece = tuple[str, list[Any]]
"""A part of what a shard knows: the name of a table or queue, and entries that begin with a fingerprint.  Or `SHARED`,
and what every shard knows."""
SHARED = "shared"
_TABLES, _QUEUES = ("parents", "waits_ms", "successors", "asleep"), ("now", "next", "later")


class SuspectState(NamedTuple):
    """A suspicious state, or a suspicious transition from it to `leads_to`. Both are fingerprints."""

    state: int
    leads_to: int | None = None
    default_steps: int = 0
    """Number of default steps after which the problem shows."""


class RoundResult(NamedTuple):
    """What a shard found in one round."""

    mail: Mail
    updates: bytes
    """States and steps of single servers, for all other shards."""
    suspects: list[SuspectState]
    transitions: int
    settled: int
    out_of_bounds: int


class ShardStats(NamedTuple):
    """The size of a shard: its states, the length of each queue, and the bytes of its process.

    `headroom` is how many more bytes it may need before the search can next stop and save. `seconds` is the CPU time
    since the previous stats.
    """

    states: int
    now: int
    next: int
    later: int
    memory: int
    headroom: int
    seconds: float


class Shard:
    """Shard number `index` of `count`. Each public method takes one argument; arguments and results can be pickled."""

    def __init__(self, space: StateSpace, index: int, count: int) -> None:
        self.space, self.index, self.count = space, index, count
        self.parents: dict[int, int] = {}
        """The parent of each known state. The initial state is its own parent."""
        self.waits_ms: dict[int, int] = {}
        """How long a majority waits for a leader from a state on, if that is known and more than 0."""
        self.successors: dict[int, tuple[int | None, int]] = {}
        """For waits that are still pending: a later state on the default path (None: a leader), and the ms to it."""
        self.asleep: dict[int, int] = {}
        """For each state that a reordering reached, and that was not expanded yet: the events that are asleep."""
        self.now, self.next, self.later = StateQueue(), StateQueue(), StateQueue()
        """States to be expanded now, one step on, and for their reorderings."""
        self._pending: list[int] = []
        """The states of `successors` that this pass has not got to yet."""
        self._shared = [0] * len(space.steps.tables)
        """How many entries of each of the servers' tables the other shards have, too."""
        self._pieces: Iterator[Piece] = iter(())
        self._clock_s = time.process_time()

    def version(self, _: None) -> str:
        return version()

    def close(self) -> None:
        for name in _QUEUES:
            getattr(self, name).close()

    # ---- the search ------------------------------------------------------------------------------------------------

    def begin(self, _: None) -> ShardStats:
        first = self.space.initial().state
        if hash(first) % self.count == self.index:
            self._reach([(hash(first), hash(first), None, first)])
        return self.stats(None)

    def expand(self, task: tuple[int, bool]) -> RoundResult:
        """Expand up to the given number of states of `now`: for their reorderings, or for their other transitions."""
        count, reordering = task
        space, shards = self.space, self.count
        out_of_bounds = space.out_of_bounds
        reached: list[list[Any]] = [[] for _ in range(shards)]
        suspects, settled = [], 0
        for fingerprint, asleep, state in self.now.take(count):
            if reordering:
                transitions = space.reordered(state, asleep)
            else:
                if space.bounds.writes and space.diverged(state):
                    suspects.append(SuspectState(fingerprint))
                transitions = self._in_order(fingerprint, state)
                if not transitions and space.settled(state):
                    settled += 1
                    if steps := steps_to_failure(space, state):
                        suspects.append(SuspectState(fingerprint, None, steps))
            for transition in transitions:
                to = hash(transition.state)
                reached[to % shards].append(
                    (to, fingerprint, transition.asleep if reordering else None, transition.state)
                )
                if transition.suspicion:
                    suspects.append(SuspectState(fingerprint, to))
        transition_count = sum(map(len, reached))
        self._reach(reached[self.index])
        reached[self.index] = []
        mail = [marshal.dumps(packet) for packet in reached]
        return RoundResult(
            mail, self._cache_updates(), suspects, transition_count, settled, space.out_of_bounds - out_of_bounds
        )

    def _in_order(self, fingerprint: int, state: State) -> list[Transition]:
        asleep = self.asleep.pop(fingerprint, 0)
        if self.space.settled(state):
            return []
        transitions, more = self.space.in_order(state)
        if more:
            self.later.append((fingerprint, asleep, state))
        if not self.space.lacks_leader(state):
            return transitions
        if transitions and transitions[0].default:
            self.successors[fingerprint] = (hash(transitions[0].state), elapsed_ms(transitions[0]))
        else:  # it leads out of the bounds
            self.successors[fingerprint] = (None, wait_for_leader(self.space, state)[0])
        return transitions

    def _reach(self, reached: list[tuple[int, int, int | None, State]]) -> None:
        """Add states, each given as (fingerprint, parent, sleep set or None without a reordering, state)."""
        parents, sleeping = self.parents, self.asleep
        for fingerprint, parent, asleep, state in reached:
            if fingerprint not in parents:
                parents[fingerprint] = parent
                self.next.append((fingerprint, 0, state))
                if asleep is not None:
                    sleeping[fingerprint] = asleep
            elif asleep and fingerprint in sleeping:  # it came with as many reorderings, so either reason holds
                sleeping[fingerprint] |= asleep

    def _cache_updates(self) -> bytes:
        """The entries of the servers' tables that the other shards lack, if there are any others."""
        tables = zip(self.space.steps.tables, self._shared, strict=True) if self.count > 1 else ()
        return pickle.dumps([[*islice(reversed(table.items()), len(table) - size)] for table, size in tables])

    def _merge_caches(self, updates: list[list[Any]]) -> None:
        for table, entries in zip(self.space.steps.tables, updates, strict=False):
            table.update(entries)
        self._shared = [len(table) for table in self.space.steps.tables]

    def receive(self, delivery: tuple[Mail, list[bytes]]) -> ShardStats:
        """Process the mail of a round, and the other shards' cache updates."""
        mail, updates = delivery
        for packet in updates:
            self._merge_caches(pickle.loads(packet))
        for packet in mail:
            self._reach(marshal.loads(packet))
        return self.stats(None)

    def switch_to(self, queue: str) -> ShardStats:
        """Replace the exhausted queue `now` with the queue of this name."""
        self.now.close()
        self.now = getattr(self, queue)
        setattr(self, queue, StateQueue())
        return self.stats(None)

    def stats(self, _: None) -> ShardStats:
        before_s, self._clock_s = self._clock_s, time.process_time()
        queues = len(self.now), len(self.next), len(self.later)
        return ShardStats(len(self.parents), *queues, memory(), self._headroom(), self._clock_s - before_s)

    def _headroom(self) -> int:
        """A full table doubles in size, and computing the waits fills a table as large as `successors`."""
        tables = (*(getattr(self, name) for name in _TABLES), *self.space.steps.tables)
        return ROUND_BYTES + 2 * max(map(sys.getsizeof, tables)) + sys.getsizeof(self.successors)

    def parent_of(self, fingerprint: int) -> int:
        return self.parents[fingerprint]

    # ---- how long it takes to a leader -----------------------------------------------------------------------------

    def sample(self, _: None) -> int | None:
        """One of the next few states from which no leader comes, if there is one."""
        for fingerprint, _asleep, state in islice(chain.from_iterable(self.now.pieces()), SAMPLE):
            if wait_for_leader(self.space, state)[0] == NEVER_MS:
                return fingerprint
        return None

    def begin_pass(self, _: None) -> int:
        """Returns the number of waits that are not known."""
        self._pending = [*self.successors]
        return len(self._pending)

    def ask(self, _: None) -> Mail:
        """Ask the owners of the successor states how long their waits are, the deepest states first."""
        queries: list[set[int]] = [set() for _ in range(self.count)]
        for state in self._pending[-ASKED_MAX:]:
            if (to := self.successors[state][0]) is not None:
                queries[to % self.count].add(to)
        return [marshal.dumps([*packet]) for packet in queries]

    def answer(self, mail: Mail) -> Mail:
        """For each state: where it leads, or None if its wait is known; and the time in ms."""
        successors, waits_ms = self.successors, self.waits_ms
        return [
            marshal.dumps(
                {state: successors.get(state) or (None, waits_ms.get(state, 0)) for state in marshal.loads(packet)}
            )
            for packet in mail
        ]

    def jump(self, mail: Mail) -> tuple[int, int]:
        """Returns the longest wait that has become known, in ms, and its state."""
        answers, successors, longest = [marshal.loads(packet) for packet in mail], self.successors, (0, 0)
        for state in self._pending[-ASKED_MAX:]:
            to, so_far_ms = successors[state]
            further, more_ms = (None, 0) if to is None else answers[to % self.count][to]
            wait_ms = min(so_far_ms + more_ms, NEVER_MS)
            if further is not None:
                successors[state] = (further, wait_ms)
                continue
            del successors[state]
            if wait_ms:
                self.waits_ms[state] = wait_ms
                longest = max(longest, (wait_ms, state))
        del self._pending[-ASKED_MAX:]
        return longest

    def give_up(self, _: None) -> int | None:
        """Record the waits that are still unknown as endless. Return the state of one of them, if any."""
        endless, self.successors = self.successors, {}
        self.waits_ms.update(dict.fromkeys(endless, NEVER_MS))
        return next(iter(endless), None)

    # ---- save and resume -------------------------------------------------------------------------------------------

    def next_piece(self, first: bool) -> Piece | None:
        """Return the shard's contents a piece at a time, and None after the last. Nothing is removed."""
        if first:
            self._pieces = self._all_pieces()
        return next(self._pieces, None)

    def _all_pieces(self) -> Iterator[Piece]:
        for position, table in enumerate(self.space.steps.tables if self.index == 0 else ()):
            yield from ((SHARED, [*[[]] * position, entries]) for entries in _in_pieces(table))
        for name in _TABLES:
            yield from ((name, entries) for entries in _in_pieces(getattr(self, name)))
        for name in _QUEUES:
            yield from ((name, entries) for entries in getattr(self, name).pieces())

    def restore(self, piece: Piece) -> None:
        """Takes a piece that `next_piece` returned, or its own share of one."""
        name, entries = piece
        if name == SHARED:
            self._merge_caches(entries)
        elif name in _TABLES:
            getattr(self, name).update(entries)
        else:
            for entry in entries:
                getattr(self, name).append(entry)


def _in_pieces(table: dict[Any, Any]) -> Iterator[list[Any]]:
    entries = iter(table.items())
    while piece := [*islice(entries, IN_MEMORY)]:
        yield piece


@cache
def version() -> str:
    """A digest of all that states and fingerprints depend on: the core, its settings, this package, and Python."""
    digest = hashlib.sha256(f"{code_version()} {SETTINGS} {sys.version_info[:2]}".encode())
    for source in sorted(Path(__file__).parent.glob("*.py")):
        digest.update(source.read_bytes())
    return digest.hexdigest()[:16]


def memory() -> int:
    """The bytes that this process holds now.  Its peak would include what a Dask worker did before."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
