"""Replays one server's journal through the protocol core.

The model.  A journal holds all inputs of a server, in order, each with a digest of the resulting effects.  The inputs
are fed to a fresh core, which must reproduce two things:

*   the *effects* of each input, by their digest: every message, timer and write, byte for byte;
*   the *transitions*: the state reports among these effects, as the host's `events.jsonl` and the history have them.

The rules:

1.  A server's replay stops at the first difference, because its state has diverged from then on.
2.  A crash may cut the effects of an input short.  So the transitions of a process's last input may be missing from the
    records, but no others.
3.  A journal that was modified is an error that names the file and the line, not a difference.
"""

from __future__ import annotations

import json
import struct
from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import Op
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.node.agent import journal
from onethrone.node.agent.journal import Entry, JournalError, JournalStep, Start, digest
from onethrone.node.agent.storage import StorageError
from onethrone.node.config import Config
from onethrone.node.protocol import describe
from onethrone.node.protocol.events import Effect, Report
from onethrone.node.protocol.server import Server
from onethrone.node.wire.jute import WireError

JOURNAL = "journal.jsonl"

WRONG_TYPE = (
    struct.error,
    WireError,
    StorageError,
    TypeError,
    AttributeError,
    LookupError,
    ValueError,
    ArithmeticError,
)
"""The errors that a line with a valid CRC can cause if another program wrote it."""
WRONG_FIELD = "the checksum is valid, but a field has the wrong type"


@dataclass
class Difference:
    """The first point at which the replay differs from the recording."""

    host: str
    line: int
    time_s: float | None
    input: str
    problem: str
    recorded: list[str]
    repeated: list[str]

    def lines(self) -> list[str]:
        when = "" if self.time_s is None else f" ({self.time_s:.3f} s)"
        lines = [
            f"{self.host}: {self.problem}, at {self.host}/{JOURNAL}:{self.line}{when}",
            f"  input:    {self.input}",
        ]
        for name, descriptions in (("recorded", self.recorded), ("replayed", self.repeated)):
            first, *rest = descriptions or ["nothing"]
            lines += [f"  {name}: {first}", *(f"            {line}" for line in rest)]
        return lines


class ClockMap:
    """Maps a server's own clock to run time, by the transitions whose run time the history has.

    It interpolates between transitions, and so follows a clock that a fault has skewed.
    """

    def __init__(self) -> None:
        self._processes: list[tuple[int, list[tuple[int, int]]]] = []

    def begin(self, line: int) -> None:
        """A server process began at `line` of the journal."""
        self._processes.append((line, []))

    def add(self, now: int, time: int) -> None:
        if self._processes:
            self._processes[-1][1].append((now, time))

    def at(self, line: int, now: int) -> int | None:
        """The run time in ns of the entry at `line`, at the server's time `now`; None if the history has no anchor."""
        process = bisect_right(self._processes, line, key=lambda process: process[0]) - 1
        points = self._processes[process][1] if process >= 0 else []
        if not points:
            return None
        after = bisect_right(points, now, key=lambda point: point[0])
        if 0 < after < len(points):
            (now_a, time_a), (now_b, time_b) = points[after - 1], points[after]
            return time_a + (now - now_a) * (time_b - time_a) // max(1, now_b - now_a)
        nearest_now, nearest_time = points[max(0, after - 1)]
        return nearest_time + now - nearest_now


@dataclass
class ServerReplay:
    """The result of replaying one server's journal."""

    host: str
    inputs: int = 0
    starts: int = 0
    effects: int = 0
    transitions: int = 0
    cut_short: int = 0
    """Number of transitions that were never recorded because a crash followed their input."""
    difference: Difference | None = None
    damage: str = ""
    """Why the rest of the journal cannot be read, with file and line."""
    notes: list[str] = field(default_factory=list)
    codes: set[str] = field(default_factory=set)
    """Digests of the programs that wrote it."""
    repeated: dict[int, Any] = field(default_factory=dict)
    """The replayed value of each `state` op, by its index in the history."""
    times: ClockMap = field(default_factory=ClockMap)

    @property
    def same(self) -> bool:
        return self.difference is None and not self.damage


class _Entries(Iterator[Entry]):
    """Iterates over a journal, and tracks the current line and whether it is the last of its process."""

    def __init__(self, path: Path, note: Callable[[str], None]) -> None:
        self._path = path
        self._iterator = self._entries(note)
        self._next: Entry | None = None
        self._error: JournalError | None = None
        self.line = 0
        self._advance()

    def _entries(self, note: Callable[[str], None]) -> Iterator[Entry]:
        files.open_file(self._path).close()  # what reads a journal would wait for a pipe
        for line, entry in enumerate(journal.read(str(self._path), note), 1):
            if entry.now.bit_length() > 63:
                raise JournalError("the timestamp is out of range", f"{self._path}:{line}")
            if isinstance(entry, Start):
                try:  # text that is multiplied to nanoseconds takes gigabytes
                    msgspec.convert(asdict(entry.config), Config)
                except (msgspec.ValidationError, RecursionError):
                    raise JournalError(WRONG_FIELD, f"{self._path}:{line}") from None
            yield entry

    def _advance(self) -> None:
        try:
            self._next = next(self._iterator, None)
        except JournalError as error:
            self._next, self._error = None, error
        except OSError as error:
            raise UsageError(
                f"cannot be read: {error.strerror}",
                where=str(self._path),
                remedy=f"{JOURNAL} must be a regular file. Copy it again from the original run.",
            ) from None

    def __next__(self) -> Entry:
        if self._next is None:
            if self._error is not None:
                raise self._error
            raise StopIteration
        entry = self._next
        self.line += 1
        self._advance()
        return entry

    @property
    def is_last_of_process(self) -> bool:
        return isinstance(self._next, Start) or self._next is None


class RecordedTransitions:
    """The transitions of one server in one file. The replay must reproduce them in order."""

    def __init__(self, name: str, states: list[tuple[Any, Op | None]], *, holes: bool = False) -> None:
        self.name = name
        self._states = states
        self._holes = holes
        self._at = 0

    def comparable(self, value: dict[str, Any]) -> dict[str, Any]:
        """The fields of a transition that the next record can confirm: version 0.1 had no `granted`."""
        if isinstance(self.next, dict) and "granted" not in self.next:
            return {name: item for name, item in value.items() if name != "granted"}
        return value

    def take(self, value: Any, *, may_be_missing: bool) -> tuple[bool, Op | None]:
        """Consume the next record if it matches. Return whether `value` is acceptable, and its op."""
        if self._at < len(self._states) and self._states[self._at][0] == value:
            self._at += 1
            return True, self._states[self._at - 1][1]
        return may_be_missing or self._holes, None

    @property
    def next(self) -> Any:
        """What is recorded next, or None."""
        return self._states[self._at][0] if self._at < len(self._states) else None


# ---- one server ------------------------------------------------------------------------------------------------------


@dataclass
class ReplayedStep:
    """One replayed input. `server` is in the state after it."""

    line: int
    entry: Entry
    effects: list[Effect]
    server: Server
    names: describe.PeerNames
    is_last_of_process: bool


def replay_steps(
    path: Path,
    bug: str | None = None,
    *,
    until: Callable[[int, Entry], bool] = lambda line, entry: False,
    note: Callable[[str], None] = lambda text: None,
) -> Iterator[ReplayedStep]:
    """A journal's inputs, repeated one at a time, as long as they are not past `until`.

    `bug` puts another core in the place of the one that ran ("" is the correct one).  Raises JournalError, with file
    and line; UsageError where there is no file that can be read.
    """
    entries = _Entries(path, note)

    def entries_to_replay() -> Iterator[Entry]:
        for entry in entries:
            if until(entries.line, entry):
                return
            yield entry._replace(bug=bug) if bug is not None and isinstance(entry, Start) else entry

    servers: list[Server] = []
    repeated = journal.replay(entries_to_replay(), servers.append)
    names: describe.PeerNames | None = None
    while True:
        try:
            entry, effects = next(repeated)
        except StopIteration:
            return
        except JournalError as error:
            raise error if error.where else JournalError(str(error), f"{path}:{entries.line}") from None
        if isinstance(entry, Start) or names is None:
            names = describe.PeerNames(servers[-1])
        names.refresh()
        yield ReplayedStep(entries.line, entry, effects, servers[-1], names, entries.is_last_of_process)


def replay_host(
    folder: Path,
    host: str,
    records: list[RecordedTransitions],
    bug: str | None = None,
    on_step: Callable[[ReplayedStep], None] = lambda step: None,
) -> ServerReplay:
    """Replay one server's journal and compare it with the records. `on_step` receives every step that matches."""
    result = ServerReplay(host)
    path = folder / host / JOURNAL
    step: ReplayedStep | None = None
    try:
        for step in _steps_until_failure(path, bug, result):
            result.inputs += 1
            result.effects += len(step.effects)
            if isinstance(step.entry, Start):
                result.starts += 1
                result.codes.add(step.entry.code)
                result.times.begin(step.line)
            result.difference = _effects_differ(path, step, result) or _transitions_differ(step, records, result)
            if result.difference is not None:
                return result
            on_step(step)
        if step is not None and result.same:
            result.difference = _missing_transition(step, records, result)
    except WRONG_TYPE:
        result.damage = f"{path}:{step.line if step else 1}: {WRONG_FIELD}"
    if step is None and result.same:
        empty = path.stat().st_size == 0
        problem = "the journal is empty; copy it again, or delete it" if empty else "the journal has no complete line"
        result.damage = f"{path}: {problem}"
    return result


def _steps_until_failure(path: Path, bug: str | None, result: ServerReplay) -> Iterator[ReplayedStep]:
    """The steps of a journal. If it is damaged or the core raises, record that in `result` and stop."""
    line = 0
    try:
        for step in replay_steps(path, bug, note=result.notes.append):
            line = step.line
            yield step
    except JournalError as error:
        result.damage = str(error)
    except UsageError:
        raise
    except Exception as error:  # noqa: BLE001 - the core fails on an input that it handled in the run
        failure = f"{type(error).__name__}: {error}"
        result.difference = Difference(
            result.host, line + 1, None, "see this journal line", "the protocol code raised an exception", [], [failure]
        )


def _missing_transition(
    last: ReplayedStep, records: list[RecordedTransitions], result: ServerReplay
) -> Difference | None:
    for record in records:
        if record.next is not None:
            problem = f"the replay did not produce a transition recorded in {record.name}"
            return _difference(last, result, problem, [_recorded_transition(record.next)], [])
    return None


def _recorded_transition(value: Any) -> str:
    """Describe a recorded transition, which may be malformed."""
    try:
        return describe.transition(value)
    except WRONG_TYPE:
        return "a malformed transition (a field has the wrong type)"


def _effects_differ(path: Path, step: ReplayedStep, result: ServerReplay) -> Difference | None:
    if digest(step.effects) == step.entry.effects:
        return None
    recorded = _recorded_effects(path, step)
    repeated = [describe.effect(effect, step.names, step.entry.now) for effect in step.effects]
    return _difference(step, result, "the effects differ", recorded, repeated)


def _recorded_effects(path: Path, differs: ReplayedStep) -> list[str]:
    """Describe the recorded effects. The journal has only their digest, so the original core must be rerun."""
    try:
        for step in replay_steps(path):
            if step.line == differs.line:
                if digest(step.effects) == step.entry.effects:
                    return [describe.effect(effect, step.names, step.entry.now) for effect in step.effects]
                break
    except Exception:  # noqa: BLE001 - another version of the core, on inputs that were not made for it
        pass
    return [f"effects with the digest {differs.entry.effects} (the journal stores only the digest)"]


def _transitions_differ(
    step: ReplayedStep, records: list[RecordedTransitions], result: ServerReplay
) -> Difference | None:
    for effect in step.effects:
        if not isinstance(effect, Report):
            continue
        transition = json.loads(json.dumps(effect.op_value))
        result.transitions += 1
        missing = False
        for record in records:
            value, expected = record.comparable(transition), record.next
            matches, op = record.take(value, may_be_missing=step.is_last_of_process)
            if not matches:
                recorded = [
                    f"{record.name}: " + ("no more transitions" if expected is None else _recorded_transition(expected))
                ]
                return _difference(step, result, "a transition differs", recorded, [describe.transition(value)])
            if op is not None:
                result.repeated[op.index] = value
                result.times.add(step.entry.now, op.time)
            elif step.is_last_of_process and expected != value:
                missing = True
        result.cut_short += missing
    return None


def _difference(
    step: ReplayedStep, result: ServerReplay, problem: str, recorded: list[str], repeated: list[str]
) -> Difference:
    time = result.times.at(step.line, step.entry.now)
    return Difference(
        result.host,
        step.line,
        None if time is None else round(time / 1e9, 3),
        describe_input(step),
        problem,
        recorded,
        repeated,
    )


def describe_input(step: ReplayedStep) -> str:
    if isinstance(step.entry, JournalStep):
        return describe.event(step.entry.event, step.names)
    bug = f" with the bug {step.entry.bug}" if step.entry.bug else ""
    return f"the server starts{bug}"
