"""Breadth first through all states of an ensemble, those that take few reorderings first.

The model.  A state is taken once, and known ever after by its fingerprint, 64 bits.  What takes a reordering waits
until everything with fewer is done.  So the search is complete again and again: for the usual order, for every order
with one reordering, with two ...; and when no state is left, for every order.

1.  Shards hold the states (`harness.explore.shard`).  The search goes in rounds: each shard looks at some states, and
    then gets those that the others reached for it.  No count depends on the number of shards.
2.  From each state in which a majority lacks a leader, the usual ways lead on to one.  How long that takes is worked
    out whenever a number of reorderings is done.  A server that waits for minutes makes new states all that time, so a
    few states are also followed on the way there.
3.  What looks wrong is given to `confirm`, which judges the run.  If no promise is broken, the search goes on.
4.  `save` writes all that the search knows, and `load` goes on with it, on any number of shards.  Python's pickle does
    both, and can run anything.  So the file has a checksum, and this user's seal on that (`harness.common.origin`).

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
from onethrone.harness.common import files, origin
from onethrone.harness.explore.convergence import CONVERGENCE_MS, NEVER_MS, STEPS_MAX, wait_for_leader
from onethrone.harness.explore.shard import ASKED_MAX, SHARED, Mail, Shard, ShardStats, Suspect, memory, version
from onethrone.harness.explore.state_space import USUAL, State, StateSpace
from onethrone.harness.explore.workers import Shards, in_this_process

ROUND = 1_000
"""Maximum number of states that a shard looks at in one round.  Between rounds the search can be stopped."""
_SAMPLED_EVERY = 64
"""Steps of depth between two samples of waits for a leader."""
_DIGEST_BYTES = hashlib.sha256().digest_size

Confirm = Callable[[list[int]], bool]
"""Is given the choices of a way that looks wrong, for `StateSpace.way`; says whether it broke a promise."""
ShardFactory = Callable[[StateSpace], Shards]
"""Makes the shards: see `harness.explore.workers`."""

_SAVED = (
    *("longest_ms", "transitions", "settled", "beyond", "dismissed"),
    *("reorderings", "explored", "depth", "deepest", "seconds", "growth"),
)


class Level(NamedTuple):
    """What it took to finish every order with up to so many reorderings, from the start."""

    reorderings: int
    states: int
    transitions: int
    core_s: float
    memory_mb: int


class Exploration:
    """A search through the states of `ensembles`, and how far it is.  `close` it.  Its methods raise ShardLost."""

    def __init__(self, ensembles: StateSpace, place: ShardFactory = in_this_process) -> None:
        self.ensembles = ensembles
        self.longest_ms = 0
        """The longest that any majority had no leader, when nothing more went wrong."""
        self.transitions = 0
        self.settled = 0
        """States in which all that the bounds allow has happened, and every server serves under one leader."""
        self.beyond = 0
        """Ways that were not taken since they led out of the bounds."""
        self.dismissed = 0
        """Ways that looked wrong, and broke no promise."""
        self.reorderings = 0
        self.explored = -1
        """Up to how many reorderings every order was explored and judged; -1 before the usual order is."""
        self.depth = self.deepest = 0
        """Steps since the last reordering or the start of all servers, that one included; and the most.  At depth 0
        the states of fewer reorderings are looked at for their next one."""
        self.seconds = 0.0
        """Of the processor, in all shards."""
        self.growth: list[Level] = []
        """One for each number of reorderings that was explored."""
        self.found: list[int] | None = None
        """The choices that lead to a broken promise."""
        self._held = ShardStats(0, 0, 0, 0, 0, 0, 0.0)
        self._shards = place(ensembles)

    def close(self) -> None:
        self._shards.close()

    @property
    def shards(self) -> int:
        return len(self._shards)

    @property
    def states(self) -> int:
        return self._held.states

    @property
    def waiting(self) -> int:
        return self._held.now + self._held.next + self._held.later

    @property
    def memory(self) -> int:
        """The bytes that this process and those of the shards hold."""
        return memory() + (0 if self._shards.here else self._held.memory)

    @property
    def memory_needed(self) -> int:
        """The bytes that all of them may hold before `go_on` is asked again."""
        return self.memory + self._held.headroom

    @property
    def every_order(self) -> bool:
        """Whether no state is left, with any number of reorderings."""
        return self.explored == self.reorderings and not self.waiting

    def run(self, confirm: Confirm, go_on: Callable[[], bool], reorderings: int | None = None) -> bool:
        """Searches until a promise is broken, no state within the limit of reorderings is left, or `go_on` says no.

        Returns False in the last case, and may be called again then.
        """
        limit = math.inf if reorderings is None else reorderings
        if not self.states:
            self._count(self._shards.all(Shard.begin, None))
        while self.found is None:
            if self._held.now:
                if not go_on():
                    return False
                self._round(confirm)
            elif self._held.next:
                self._count(self._shards.all(Shard.go_on_with, "next"))
                self.depth += 1
                self.deepest = max(self.deepest, self.depth)
                if self.depth % _SAMPLED_EVERY == 0:
                    self._sample_waits(confirm)
            else:
                self._look_for_leaders(confirm)
                self._count(self._shards.all(Shard.holding, None))
                self.explored = self.reorderings - (self.found is not None)
                if self.explored == len(self.growth):
                    took = round(self.seconds, 2), self.memory >> 20
                    self.growth.append(Level(self.explored, self.states, self.transitions, *took))
                if self.found is not None or not self._held.later or self.reorderings >= limit:
                    break
                self._count(self._shards.all(Shard.go_on_with, "later"))
                self.reorderings += 1
                self.depth = 0
        return True

    def _round(self, confirm: Confirm) -> None:
        looked = self._shards.all(Shard.look, (ROUND, self.depth == 0))
        news = [[other.news for other in looked if other is not one] for one in looked]
        deliveries = [*zip(_delivered([one.mail for one in looked]), news, strict=True)]
        self._count(self._shards.each(Shard.receive, deliveries))
        for one in looked:
            self.transitions += one.transitions
            self.settled += one.settled
            self.beyond += one.beyond
            for suspicion in one.suspicions:
                if self.found is None:
                    self._judge(self._way_to(suspicion)[0] + [USUAL] * suspicion.usual_steps, confirm)

    def _count(self, holdings: list[ShardStats]) -> None:
        self._held = ShardStats._make(map(sum, zip(*holdings, strict=True)))
        self.seconds += holdings[0].seconds if self._shards.here else self._held.seconds

    def _judge(self, choices: list[int], confirm: Confirm) -> None:
        if confirm(choices):
            self.found = choices
        else:
            self.dismissed += 1

    def _look_for_leaders(self, confirm: Confirm) -> None:
        """Finds the new state from which a majority waits longest for a leader.  A wait that is too long is judged."""
        longest_ms, slowest = self._slowest()
        self.longest_ms = max(self.longest_ms, longest_ms)
        if longest_ms > CONVERGENCE_MS:
            self._judge_wait(slowest, confirm)

    def _sample_waits(self, confirm: Confirm) -> None:
        for endless in self._shards.all(Shard.sample, None):
            if endless is not None and self.found is None:
                self.longest_ms = NEVER_MS
                self._judge_wait(endless, confirm)

    def _judge_wait(self, fingerprint: int, confirm: Confirm) -> None:
        choices, state = self._way_to(Suspect(fingerprint))
        self._judge(choices + [USUAL] * wait_for_leader(self.ensembles, state)[1], confirm)

    def _slowest(self) -> tuple[int, int]:
        """Of the states whose wait for a leader was not known: the longest wait, in ms, and its state."""
        shards, longest = self._shards, (0, 0)
        for _ in range(STEPS_MAX.bit_length() + 1):
            unknown = max(shards.all(Shard.begin_pass, None))
            for _ in range(0, unknown, ASKED_MAX):
                answers = shards.each(Shard.answer, _delivered(shards.all(Shard.ask, None)))
                longest = max(longest, *shards.each(Shard.jump, _delivered(answers)))
        endless = [state for state in shards.all(Shard.give_up, None) if state is not None]
        return (NEVER_MS, endless[0]) if endless else longest

    def _way_to(self, suspicion: Suspect) -> tuple[list[int], State]:
        """The choices that lead there from the first state, and the state that they end in."""
        state = self.ensembles.first().state
        back, first = [suspicion.state], hash(state)
        while back[-1] != first:
            back.append(self._shards.one(back[-1] % self.shards, Shard.parent_of, back[-1]))
        steps = [(to, False) for to in reversed(back[:-1])]
        choices = []
        for to, wrong in steps if suspicion.leads_to is None else [*steps, (suspicion.leads_to, True)]:
            ways = self.ensembles.ways(state)
            fitting = [at for at, way in enumerate(ways) if hash(way.state) == to and (way.wrong or not wrong)]
            if not fitting:
                raise HarnessError("the exploration is wrong: the way to one of its states cannot be taken again")
            choices.append(fitting[0])
            state = ways[fitting[0]].state
        return choices, state

    # ---- to be continued -------------------------------------------------------------------------------------------

    def save(self, path: Path) -> None:
        """Writes all of it, or nothing.  Raises OSError."""
        making = files.temporary_path(path)
        try:
            with making.open("w+b") as file:
                body_at = file.write(_begin() + bytes(_DIGEST_BYTES + origin.SEAL_BYTES))
                pickle.dump((self.ensembles.anew(), {name: getattr(self, name) for name in _SAVED}), file)
                for index in range(self.shards):
                    first = True
                    while piece := self._shards.one(index, Shard.next_piece, first):
                        pickle.dump(piece, file)
                        first = False
                pickle.dump(None, file)
                file.seek(body_at)
                digest = _digest(file)
                file.seek(0)
                file.write(_begin() + digest + origin.seal(digest))
            making.replace(path)
        finally:
            making.unlink(missing_ok=True)

    @staticmethod
    def load(path: Path, place: ShardFactory = in_this_process, *, trusted: bool = False) -> Exploration:
        """Raises OSError, and UsageError for a file of another version, or of another user unless it is `trusted`."""
        with files.open_file(path, buffering=-1) as file:
            begin = _begin()
            if file.read(len(begin)) != begin:
                raise UsageError(
                    "this is not an exploration that this version of Onethrone saved",
                    where=str(path),
                    remedy="Explore again from the start.",
                )
            digest, seal = file.read(_DIGEST_BYTES), file.read(origin.SEAL_BYTES)
            body_at = file.tell()
            if _digest(file) != digest:  # damaged bytes can make pickle do anything
                raise UsageError("the file is cut off or damaged", where=str(path), remedy="Explore again.")
            if not trusted and seal != origin.seal(digest):
                raise UsageError(
                    "you did not save this exploration here, and it is a Python pickle, which can run any code",
                    where=str(path),
                    remedy="It was not loaded. If you trust whoever made it, add --trust.",
                )
            file.seek(body_at)
            ensembles, figures = pickle.load(file)
            exploration = Exploration(ensembles, place)
            vars(exploration).update(figures)
            try:
                while piece := pickle.load(file):
                    exploration._restore(*piece)
                exploration._count(exploration._shards.all(Shard.holding, None))
            except BaseException:  # Ctrl-C, too: nobody else ends its shards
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
    """What each shard gets of what each has sent."""
    return [[*packets] for packets in zip(*sent, strict=True)]


def _digest(file: IO[bytes]) -> bytes:
    """The SHA-256 of the rest of the file."""
    digest = hashlib.sha256()
    while piece := file.read(1 << 20):
        digest.update(piece)
    return digest.digest()


def _begin() -> bytes:
    """What a saved exploration begins with.  The states of other code would be other states."""
    return f"onethrone exploration {version()}\n".encode()
