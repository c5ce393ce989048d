"""Breadth first through all states of an ensemble, those that take few reorderings first.

The model.  A state is taken once, and known ever after by its fingerprint, 64 bits.  What takes a reordering waits
until everything with fewer is done.  So the search is complete again and again: for the usual order, for every order
with one reordering, with two ...; and when no state is left, for every order.

1.  Each state is numbered.  The log has, for each, the state that it was reached from and the choice that was made
    there: the way back, in 10 bytes.
2.  States that wait are in files, but for the last few thousand.
3.  From each state in which a majority lacks a leader, the usual ways lead on to one.  How long that takes follows from
    the log, once all usual ways are known.
4.  What looks wrong is told to `confirm`, which judges the run.  If none is broken, the search goes on from there.
5.  `save` writes all that the search knows, `load` goes on with it.  Python's pickle does both: load only your own.

How likely is it that a state was taken for another one?  With n states, less than n^2 / 2^65: one in four million for
three million states.
"""

from __future__ import annotations

import marshal
import pickle
import resource
import shutil
import struct
import tempfile
import time
import zlib
from array import array
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO

from harness import UsageError
from harness.explore.ensemble import Ensembles, State
from harness.explore.local import LATER
from harness.explore.numbering import MS
from harness.results import files
from node.agent.agent import code_version

_IN_MEMORY = 20_000
"""Maximum number of states of a queue that are not in its file."""
_STEPS_MAX = 20_000
"""Of a way on which no leader comes."""
_LOOK_EVERY = 1_000
"""States between two looks at the clock and the memory."""
_CRC_RESIDUE = 0x2144DF1C
"""The CRC-32 of any bytes that end with their own CRC-32, as a saved exploration does."""

CONVERGENCE_MS = 9_000
"""The bound of the promise `convergence`, with the settings of `harness.explore.ensemble`."""
_UNKNOWN = (1 << 32) - 1
NEVER_MS = _UNKNOWN - 1

Waiting = tuple[int, int, State]
"""A state with its own number, and 0; or, where it has none yet, with that of the state before it, and the choice that
was made there."""


class StateQueue:
    """States that wait, first in, first out; all but the last few are in a file that has no name."""

    def __init__(self) -> None:
        self._last: list[Waiting] = []
        self._file: IO[bytes] | None = None
        self._count = 0

    def save(self, file: IO[bytes]) -> None:
        """Writes all of it, and takes out nothing."""
        self._put_away()
        assert self._file is not None
        file.write(struct.pack(">QQ", self._count, self._file.tell()))
        self._file.seek(0)
        shutil.copyfileobj(self._file, file)

    @staticmethod
    def load(file: IO[bytes]) -> StateQueue:
        queue = StateQueue()
        queue._count, size = struct.unpack(">QQ", file.read(16))
        queue._file = tempfile.TemporaryFile()  # noqa: SIM115
        while size:
            piece = file.read(min(size, 1 << 20))
            if not piece:
                raise EOFError
            queue._file.write(piece)
            size -= len(piece)
        return queue

    def __len__(self) -> int:
        return self._count

    def append(self, waiting: Waiting) -> None:
        self._count += 1
        self._last.append(waiting)
        if len(self._last) >= _IN_MEMORY:
            self._put_away()

    def _put_away(self) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the queue
        packed = marshal.dumps(self._last)
        self._file.write(len(packed).to_bytes(8) + packed)  # `marshal.load` would call the file for every number
        self._last = []

    def drain(self) -> Iterator[Waiting]:
        """Takes out all that is there now."""
        file, last, self._file, self._last = self._file, self._last, None, []
        if file is not None:
            end = file.tell()
            file.seek(0)
            while file.tell() < end:
                for waiting in marshal.loads(file.read(int.from_bytes(file.read(8)))):
                    self._count -= 1
                    yield waiting
            file.close()
        for waiting in last:
            self._count -= 1
            yield waiting


class Exploration:
    """A search through the states of `ensembles`, and how far it is."""

    def __init__(self, ensembles: Ensembles) -> None:
        self.ensembles = ensembles
        self.seen: dict[int, int] = {}
        """By fingerprint, the number of the state."""
        self.parents = array("I")
        self.choices = array("H")
        self.usual = array("I")
        """By state, the one that usually follows; itself where no majority lacks a leader."""
        self.passed = array("I")
        """By state, how much time passes on its usual way, in ms."""
        self.longest_ms = 0
        """The longest that any majority had no leader, when nothing more went wrong."""
        self.now, self.next, self.later = StateQueue(), StateQueue(), StateQueue()
        """States to be looked at now, one step on, and with one reordering more."""
        self.transitions = 0
        self.settled = 0
        """States in which all that the bounds allow has happened, and every server serves under one leader."""
        self.reorderings = 0
        self.depth = self.deepest = 0
        """Steps from the first state with this number of reorderings, or from one with fewer; and the most."""
        self.seconds = 0.0
        """Of the processor."""
        self.dismissed = 0
        """Ways that looked wrong, and broke no promise."""
        self.found: list[int] | None = None
        """The choices that lead to a broken promise."""
        self._reach(0, 0, ensembles.first().state, self.now)

    @property
    def states(self) -> int:
        return len(self.parents)

    @property
    def waiting(self) -> int:
        return len(self.now) + len(self.next) + len(self.later)

    @property
    def explored(self) -> int:
        """Up to how many reorderings every order was explored; -1 before the usual order is done."""
        return self.reorderings - bool(self.now or self.next)

    def run(
        self, confirm: Callable[[list[int]], bool], go_on: Callable[[], bool], reorderings: int | None = None
    ) -> None:
        """Searches until a promise is broken, no state within the limit of reorderings is left, or `go_on` says no.

        It may be called again after that.  `confirm` is given the choices of a way that looks wrong, and says whether
        a promise was broken on it.
        """
        while self.waiting and self.found is None and self._level(confirm, go_on):
            self.now, self.next = self.next, StateQueue()
            if self.now:
                self.depth += 1
                self.deepest = max(self.deepest, self.depth)
            elif self._never_converges(confirm) or self.reorderings == reorderings:
                return
            else:
                self.reorderings += 1
                self.depth = 0
                later, self.later = self.later, StateQueue()
                for before, choice, state in later.drain():
                    self._reach(before, choice, state, self.now)

    def _level(self, confirm: Callable[[list[int]], bool], go_on: Callable[[], bool]) -> bool:
        """Looks at all states of one depth; False where it was stopped before it was done."""
        began = time.process_time()
        waiting = self.now.drain()
        try:
            for number, _, state in waiting:
                if not number % _LOOK_EVERY:
                    self.seconds += time.process_time() - began
                    began = time.process_time()
                    if not go_on():
                        self.now.append((number, 0, state))
                        return False
                self._look(number, state, confirm)
                if self.found is not None:
                    return False
            return True
        finally:
            self.seconds += time.process_time() - began
            rest = StateQueue()
            for each in (*self.now.drain(), *waiting):
                rest.append(each)
            self.now = rest

    def _look(self, number: int, state: State, confirm: Callable[[list[int]], bool]) -> None:
        ensembles = self.ensembles
        if ensembles.bounds.writes and ensembles.differ(state) and self._is_broken(self.way_to(number), confirm):
            return
        lacks_leader = ensembles.lacks_leader(state)
        if not lacks_leader:
            self.usual[number] = number
        if ensembles.settled(state):
            self.settled += 1
            return
        for choice, way in enumerate(ensembles.ways(state)):
            self.transitions += 1
            if way.wrong and self._is_broken([*self.way_to(number), choice], confirm):
                return
            if way.reorderings:
                if hash(way.state) not in self.seen:
                    self.later.append((number, choice, way.state))
            else:
                self._reach(number, choice, way.state, self.next)
            if lacks_leader and way.usual:
                self.usual[number] = self.seen[hash(way.state)]
                self.passed[number] = sum(event[1] for _, event, _ in way.acts if event[0] == LATER) // MS

    def _is_broken(self, choices: list[int], confirm: Callable[[list[int]], bool]) -> bool:
        if confirm(choices):
            self.found = choices
            return True
        self.dismissed += 1
        return False

    def _reach(self, before: int, choice: int, state: State, queue: StateQueue) -> None:
        fingerprint = hash(state)
        if fingerprint not in self.seen:
            self.seen[fingerprint] = len(self.parents)
            queue.append((len(self.parents), 0, state))
            self.parents.append(before)
            self.choices.append(choice)
            self.usual.append(_UNKNOWN)
            self.passed.append(0)

    def _never_converges(self, confirm: Callable[[list[int]], bool]) -> bool:
        """Looks for the state from which a majority waits longest for a leader; True if that breaks the promise."""
        number, self.longest_ms = self._slowest()
        if self.longest_ms <= CONVERGENCE_MS:
            return False
        choices, waited = self.way_to(number), 0
        while waited <= CONVERGENCE_MS + 3_000 and len(choices) < _STEPS_MAX:
            choices.append(0)
            waited += self.passed[number]
            number = self.usual[number]
        return self._is_broken(choices, confirm)

    def _slowest(self) -> tuple[int, int]:
        """The state from which the usual ways take longest to a leader, and the time in ms."""
        times = array("I", [_UNKNOWN]) * self.states
        slowest = (0, 0)
        for first in range(self.states):
            way, at = [], first
            while times[at] == _UNKNOWN and self.usual[at] not in (at, _UNKNOWN):
                times[at] = NEVER_MS  # unless the way leads out of here
                way.append(at)
                at = self.usual[at]
            time_ms = times[at] if times[at] != _UNKNOWN else 0
            times[at] = time_ms
            for state in reversed(way):
                times[state] = time_ms = min(time_ms + self.passed[state], NEVER_MS)
            if time_ms > slowest[1]:
                slowest = (first, time_ms)
        return slowest

    def way_to(self, number: int) -> list[int]:
        """The choices that lead to a state from the first one."""
        choices = []
        while number:
            choices.append(self.choices[number])
            number = self.parents[number]
        return choices[::-1]

    # ---- to be gone on with ----------------------------------------------------------------------------------------

    def save(self, path: Path) -> None:
        """Writes all of it, or nothing.  Raises OSError."""
        making = path.with_name(path.name + ".new")
        queues = (self.now, self.next, self.later)
        with making.open("w+b") as file:
            file.write(_begin())
            pickle.dump({name: value for name, value in vars(self).items() if value not in queues}, file, protocol=5)
            for queue in queues:
                queue.save(file)
            file.seek(0)
            file.write(struct.pack("<I", _crc(file)))
        making.replace(path)

    @staticmethod
    def load(path: Path) -> Exploration:
        """Raises OSError, and UsageError for a file that this version did not write."""
        with files.open_file(path, buffering=-1) as file:
            begin = _begin()
            if file.read(len(begin)) != begin:
                raise UsageError(
                    "another version of Onethrone saved this exploration, or it is none",
                    where=str(path),
                    remedy="Explore again from the start.",
                )
            file.seek(0)
            if _crc(file) != _CRC_RESIDUE:  # damaged bytes can make pickle and marshal do anything
                raise UsageError("the file is cut off or damaged", where=str(path), remedy="Explore again.")
            file.seek(len(begin))
            exploration = object.__new__(Exploration)
            vars(exploration).update(pickle.load(file))
            exploration.now, exploration.next, exploration.later = (StateQueue.load(file) for _ in range(3))
            return exploration


def _crc(file: IO[bytes]) -> int:
    """The CRC-32 of the rest of the file."""
    crc = 0
    while piece := file.read(1 << 20):
        crc = zlib.crc32(piece, crc)
    return crc


def _begin() -> bytes:
    """What a saved exploration begins with.  The states of another core would be other states."""
    return f"onethrone exploration 2 {code_version()}\n".encode()


def memory() -> int:
    """The most bytes that this process has held."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
