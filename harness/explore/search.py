"""Breadth first through all states of an ensemble, those that take few reorderings first.

The model.  A state is expanded once, and remembered by its 64-bit fingerprint.  A state that needs another reordering
waits until all states with fewer are done.  So the search completes level by level: for the default order, for every
order with one reordering, with two ...; and when no state is left, for every order.

1.  Shards hold the states (`harness.explore.shard`).  The search goes in rounds: each shard expands some states, and
    then gets those that the others reached for it.  No count depends on the number of shards.
2.  From each state in which a majority lacks a leader, the default transitions lead on to one.  How long that takes is
    worked out whenever a number of reorderings is done.  A server that waits for minutes makes new states all that
    time, so a few states are also followed on the path there.
3.  Each suspicious path goes to `confirm`, which judges its run.  If no promise is broken, the search continues.
4.  `save` writes all that the search knows, and `load` resumes it, on any number of shards.  Python's pickle does
    both, and can run anything.  So the file has a checksum, and this user's seal on that (`harness.common.provenance`).

How likely is it that a state was taken for another one?  With n states, less than n^2 / 2^65: one in four million for
three million states.  For the states of single servers, which are far fewer, it is n^2 / 2^61.
"""

from __future__ import annotations

import hashlib
import math
import pickle
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any, NamedTuple

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.common import files, provenance
from onethrone.harness.explore.convergence import CONVERGENCE_MS, NEVER_MS, STEPS_MAX, wait_for_leader
from onethrone.harness.explore.shard import ASKED_MAX, SHARED, Mail, Shard, ShardStats, SuspectState, memory, version
from onethrone.harness.explore.state_space import DEFAULT, State, StateSpace
from onethrone.harness.explore.workers import Shards, in_this_process

ROUND = 1_000
"""Maximum number of states that a shard expands in one round.  Between rounds the search can be stopped."""
_SAMPLED_EVERY = 64
"""Steps of depth between two samples of waits for a leader."""
_DIGEST_BYTES = hashlib.sha256().digest_size

Confirm = Callable[[list[int]], bool]
"""Receives the choices of a suspicious path (see `StateSpace.transition`), and returns whether it breaks a promise."""
ShardFactory = Callable[[StateSpace], Shards]
"""Makes the shards: see `harness.explore.workers`."""

_SAVED = (
    *("longest_ms", "transitions", "settled", "out_of_bounds", "dismissed"),
    *("reorderings", "explored", "depth", "deepest", "seconds", "growth"),
)


class ReorderingLevel(NamedTuple):
    """The cumulative cost of finishing every order with up to this many reorderings."""

    reorderings: int
    states: int
    transitions: int
    core_s: float
    memory_mb: int


class Exploration:
    """A search through the states of `space`, and how far it is.  `close` it.  Its methods raise ShardLost."""

    def __init__(self, space: StateSpace, make_shards: ShardFactory = in_this_process) -> None:
        self.space = space
        self.longest_ms = 0
        """The longest wait of a majority for a leader, with no further fault."""
        self.transitions = 0
        self.settled = 0
        """Number of terminal states: faults and writes are used up, and all servers serve under one leader."""
        self.out_of_bounds = 0
        """Number of transitions that were skipped because they leave the bounds."""
        self.dismissed = 0
        """Number of suspicious paths that broke no promise."""
        self.reorderings = 0
        self.explored = -1
        """Up to how many reorderings every order was explored and judged; -1 before the default order is."""
        self.depth = self.deepest = 0
        """Steps since the last reordering or the start of all servers, that one included; and the most.  At depth 0
        the states of fewer reorderings are looked at for their next one."""
        self.seconds = 0.0
        """CPU seconds of all shards."""
        self.growth: list[ReorderingLevel] = []
        """One for each number of reorderings that was explored."""
        self.counterexample: list[int] | None = None
        """The choices that lead to a broken promise."""
        self._stats = ShardStats(0, 0, 0, 0, 0, 0, 0.0)
        self._shards = make_shards(space)

    def close(self) -> None:
        self._shards.close()

    @property
    def shards(self) -> int:
        return len(self._shards)

    @property
    def states(self) -> int:
        return self._stats.states

    @property
    def waiting(self) -> int:
        return self._stats.now + self._stats.next + self._stats.later

    @property
    def memory(self) -> int:
        """The bytes that this process and those of the shards hold."""
        return memory() + (0 if self._shards.here else self._stats.memory)

    @property
    def memory_needed(self) -> int:
        """The bytes that all of them may hold before `should_continue` is asked again."""
        return self.memory + self._stats.headroom

    @property
    def every_order(self) -> bool:
        """Whether no state is left, with any number of reorderings."""
        return self.explored == self.reorderings and not self.waiting

    def run(self, confirm: Confirm, should_continue: Callable[[], bool], reorderings: int | None = None) -> bool:
        """Search until a promise is broken, no state within `reorderings` is left, or `should_continue` is false.

        Returns False in the last case. The search can then be resumed with another call.
        """
        limit = math.inf if reorderings is None else reorderings
        if not self.states:
            self._count(self._shards.all(Shard.begin, None))
        while self.counterexample is None:
            if self._stats.now:
                if not should_continue():
                    return False
                self._round(confirm)
            elif self._stats.next:
                self._count(self._shards.all(Shard.switch_to, "next"))
                self.depth += 1
                self.deepest = max(self.deepest, self.depth)
                if self.depth % _SAMPLED_EVERY == 0:
                    self._sample_waits(confirm)
            else:
                self._check_convergence(confirm)
                self._count(self._shards.all(Shard.stats, None))
                self.explored = self.reorderings - (self.counterexample is not None)
                if self.explored == len(self.growth):
                    cost = round(self.seconds, 2), self.memory >> 20
                    self.growth.append(ReorderingLevel(self.explored, self.states, self.transitions, *cost))
                if self.counterexample is not None or not self._stats.later or self.reorderings >= limit:
                    break
                self._count(self._shards.all(Shard.switch_to, "later"))
                self.reorderings += 1
                self.depth = 0
        return True

    def _round(self, confirm: Confirm) -> None:
        results = self._shards.all(Shard.expand, (ROUND, self.depth == 0))
        updates = [[other.updates for other in results if other is not result] for result in results]
        deliveries = [*zip(_delivered([result.mail for result in results]), updates, strict=True)]
        self._count(self._shards.each(Shard.receive, deliveries))
        for result in results:
            self.transitions += result.transitions
            self.settled += result.settled
            self.out_of_bounds += result.out_of_bounds
            for suspect in result.suspects:
                if self.counterexample is None:
                    self._judge(self._path_to(suspect)[0] + [DEFAULT] * suspect.default_steps, confirm)

    def _count(self, holdings: list[ShardStats]) -> None:
        self._stats = ShardStats._make(map(sum, zip(*holdings, strict=True)))
        self.seconds += holdings[0].seconds if self._shards.here else self._stats.seconds

    def _judge(self, choices: list[int], confirm: Confirm) -> None:
        if confirm(choices):
            self.counterexample = choices
        else:
            self.dismissed += 1

    def _check_convergence(self, confirm: Confirm) -> None:
        """Finds the new state from which a majority waits longest for a leader.  A wait that is too long is judged."""
        longest_ms, slowest = self._slowest()
        self.longest_ms = max(self.longest_ms, longest_ms)
        if longest_ms > CONVERGENCE_MS:
            self._judge_wait(slowest, confirm)

    def _sample_waits(self, confirm: Confirm) -> None:
        for endless in self._shards.all(Shard.sample, None):
            if endless is not None and self.counterexample is None:
                self.longest_ms = NEVER_MS
                self._judge_wait(endless, confirm)

    def _judge_wait(self, fingerprint: int, confirm: Confirm) -> None:
        choices, state = self._path_to(SuspectState(fingerprint))
        self._judge(choices + [DEFAULT] * wait_for_leader(self.space, state)[1], confirm)

    def _slowest(self) -> tuple[int, int]:
        """Compute the pending waits for a leader. Return the longest, in ms, and its state."""
        shards, longest = self._shards, (0, 0)
        for _ in range(STEPS_MAX.bit_length() + 1):
            unknown = max(shards.all(Shard.begin_pass, None))
            for _ in range(0, unknown, ASKED_MAX):
                answers = shards.each(Shard.answer, _delivered(shards.all(Shard.ask, None)))
                longest = max(longest, *shards.each(Shard.jump, _delivered(answers)))
        endless = [state for state in shards.all(Shard.give_up, None) if state is not None]
        return (NEVER_MS, endless[0]) if endless else longest

    def _path_to(self, suspect: SuspectState) -> tuple[list[int], State]:
        """The choices that lead there from the first state, and the state that they end in."""
        state = self.space.initial().state
        back, first = [suspect.state], hash(state)
        while back[-1] != first:
            back.append(self._shards.one(back[-1] % self.shards, Shard.parent_of, back[-1]))
        steps = [(to, False) for to in reversed(back[:-1])]
        choices = []
        for to, suspicion in steps if suspect.leads_to is None else [*steps, (suspect.leads_to, True)]:
            transitions = self.space.transitions(state)
            matches = [
                at
                for at, transition in enumerate(transitions)
                if hash(transition.state) == to and (transition.suspicion or not suspicion)
            ]
            if not matches:
                raise HarnessError("the exploration is wrong: the path to one of its states cannot be taken again")
            choices.append(matches[0])
            state = transitions[matches[0]].state
        return choices, state

    # ---- save and resume -------------------------------------------------------------------------------------------

    def save(self, path: Path) -> None:
        """Save the exploration atomically. Raises OSError."""
        with files.replacing(path) as partial_path, partial_path.open("w+b") as file:
            body_at = file.write(_header() + bytes(_DIGEST_BYTES + provenance.SEAL_BYTES))
            pickle.dump((self.space.fresh_copy(), {name: getattr(self, name) for name in _SAVED}), file)
            for index in range(self.shards):
                first = True
                while piece := self._shards.one(index, Shard.next_piece, first):
                    pickle.dump(piece, file)
                    first = False
            pickle.dump(None, file)
            file.seek(body_at)
            digest = _digest(file)
            file.seek(0)
            file.write(_header() + digest + provenance.seal(digest))

    @staticmethod
    def load(path: Path, make_shards: ShardFactory = in_this_process, *, trusted: bool = False) -> Exploration:
        """Raises OSError, and UsageError for a file of another version, or of another user unless it is `trusted`."""
        with files.open_file(path, buffering=-1) as file:
            header = _header()
            if file.read(len(header)) != header:
                raise UsageError(
                    "this is not an exploration that this version of Onethrone saved",
                    where=str(path),
                    remedy="Explore again from the start.",
                )
            digest, seal = file.read(_DIGEST_BYTES), file.read(provenance.SEAL_BYTES)
            body_at = file.tell()
            if _digest(file) != digest:  # damaged bytes can make pickle do anything
                raise UsageError("the file is cut off or damaged", where=str(path), remedy="Explore again.")
            if not trusted and seal != provenance.seal(digest):
                raise UsageError(
                    "you did not save this exploration here, and it is a Python pickle, which can run any code",
                    where=str(path),
                    remedy="It was not loaded. If you trust whoever made it, add --trust.",
                )
            file.seek(body_at)
            space, counters = pickle.load(file)
            exploration = Exploration(space, make_shards)
            vars(exploration).update(counters)
            try:
                while piece := pickle.load(file):
                    exploration._restore(*piece)
                exploration._count(exploration._shards.all(Shard.stats, None))
            except BaseException:  # even on Ctrl-C, or the shards would keep running
                exploration.close()
                raise
            return exploration

    def _restore(self, name: str, entries: list[Any]) -> None:
        count = self.shards
        shares: list[list[Any]] = [entries if name == SHARED else [] for _ in range(count)]
        for entry in () if name == SHARED else entries:
            shares[entry[0] % count].append(entry)
        self._shards.each(Shard.restore, [(name, share) for share in shares])


def _delivered(sent: list[Mail]) -> list[Mail]:
    """Transpose the mail: from each shard's outbox to each shard's inbox."""
    return [[*packets] for packets in zip(*sent, strict=True)]


def _digest(file: IO[bytes]) -> bytes:
    """The SHA-256 of the rest of the file."""
    digest = hashlib.sha256()
    while piece := file.read(1 << 20):
        digest.update(piece)
    return digest.digest()


def _header() -> bytes:
    """The first line of a saved exploration. It has the version, because other code would number states differently."""
    return f"onethrone exploration {version()}\n".encode()
