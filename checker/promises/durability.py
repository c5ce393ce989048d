"""Promise `durability`: a value that was acknowledged, or read as committed, is in every final read.

The rule (docs/judging.md, "durability") is that of Jepsen's set test, and follows from ZAB's and Raft's promise that a
committed entry survives every change of leader.  Clients create values, each a number that is used once in the run.

*   A value is *committed* once its create was acknowledged (`ok`), or once any read returned it: even if nobody
    acknowledged it, it was committed by then.  It stays committed, whatever comes later.
*   A *final read* is a `read-all` of one server, after a sync, that a client invoked in phase `everyone` or `end`.  It
    has to return every value that was committed when it was invoked.  Every one counts.  An `ok` without an `invoke` by
    the same client of the same server (or a second `ok`) is not final, since its time of invocation is unknown.
*   No read, final or not, returns a value that no client tried to create before, nor one whose create ended as `fail`:
    that promises that it did not happen (Jepsen calls such a read aborted).
*   A read of one key returns that key, or null.  Null never breaks this promise; see `linearizable-reads`.

        create 7  invoke   ok                                        7 is committed from here on
        create 8  invoke         info                                8 may or may not be there ...
        read 8                         ok [8,8]                      ... and is committed from here on
        read-all on n2                          ok [[1,6],[8,8]]     7 is lost on n2

Unless a system says that its reads return only committed values, the run has `dirty_reads`.  A final read then needs
only the acknowledged values, and only a final read is an aborted one.  Values that were read and then vanished are
counted, and break `linearizable-reads` if that is claimed.

It is tested only by acknowledged writes that met a fault (`checker.exposure`).

The controller runs all clients, so their ops have one clock, and the order of the file is their order.

It is unknown when no write was acknowledged, or when a voter has no final read.  A voter that
refused its last one (`fail`) needs none if the run says that only leaders may serve them (`leader_reads`), and
exactly one server did.

Where lines are missing from the history, a value that nobody tried to create is no violation but a reason for
`unknown`: its create may be in them.

It also measures the longest time without an acknowledged write, which no promise judges.  The clock starts when a write
is sent or a request goes wrong, and stops at the next acknowledgement; it restarts at once if another write is under
way.  A client whose request went wrong keeps trying to connect, which the history does not show.  So only the end of
the load stops the clock otherwise: the first final read, or the phase `end`.

Memory: one byte for each value that was tried, in pages, and nine if it was acknowledged.  `checker.read_log`, which
this module feeds, keeps the only ops.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, ClassVar

import msgspec

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.exposure import FRESH_NS, Times
from onethrone.checker.history import Op, Process
from onethrone.checker.history.custom import is_custom
from onethrone.checker.intervals import FOREVER
from onethrone.checker.plural import plural
from onethrone.checker.promises.interface import FromRecord, Promise, Violations, ViolationType, by_number
from onethrone.checker.read_log import COMMITS_MAX, ReadLog
from onethrone.checker.results import DATA_FAULT, Reason, Result, seconds
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.schema import InvalidValue
from onethrone.checker.wording import Phrases, PromiseSummary

UNTRIED, TRIED, FAILED, ABORTED, READ, ACKNOWLEDGED = range(6)
"""What is known of a value; from ABORTED on it is committed.  ABORTED: it was read, and its create failed.  READ: it
was read, and its create has no answer but `info`."""
COMMITTED = (ABORTED, READ, ACKNOWLEDGED)
_PAGE_BITS = 10
_PAGE = 1 << _PAGE_BITS
_IN_PAGE = _PAGE - 1

LISTED_MAX = 100
"""Maximum number of values that a violation names; the others are counted."""

PROVEN_MAX = 10
"""Maximum number of lost values for which a violation also names the ops that show them to be committed."""

UNEXPOSED = f"no write was acknowledged during a fault, or in the {FRESH_NS / 1e9:g} s before one"

Ranges = list[tuple[int, int]]


class ValueTable:
    """The status of every value, one byte each, in pages."""

    def __init__(self) -> None:
        self.pages: dict[int, bytearray] = {}

    def __getitem__(self, value: int) -> int:
        page = self.pages.get(value >> _PAGE_BITS)
        return page[value & _IN_PAGE] if page is not None else UNTRIED

    def page(self, value: int) -> bytearray:
        """The page that holds `value`."""
        page = self.pages.get(value >> _PAGE_BITS)
        if page is None:
            page = self.pages[value >> _PAGE_BITS] = bytearray(_PAGE)
        return page

    def count(self, *statuses: int) -> int:
        """The number of values that have one of these statuses, none of which is UNTRIED."""
        return sum(page.count(status) for page in self.pages.values() for status in statuses)

    def inside(self, ranges: Ranges) -> Iterator[tuple[int, int, int]]:
        """The parts of existing pages that `ranges` cover: page number, first, one past the last."""
        for first, last in ranges:
            low, high = first >> _PAGE_BITS, last >> _PAGE_BITS
            numbers: Iterable[int] = range(low, high + 1)
            if high - low > len(self.pages):
                numbers = [number for number in sorted(self.pages) if low <= number <= high]
            for number in numbers:
                if number in self.pages:
                    base = number << _PAGE_BITS
                    yield number, max(first - base, 0), min(last + 1 - base, _PAGE)

    def outside(self, ranges: Ranges) -> Iterator[tuple[int, int, int]]:
        """The parts of existing pages that `ranges` do not cover."""
        gaps, begin = [], 0
        for first, last in ranges:
            if first > begin:
                gaps.append((begin, first - 1))
            begin = last + 1
        gaps.append((begin, ((max(self.pages, default=0) + 1) << _PAGE_BITS) + begin))
        return self.inside(gaps)

    def committed_outside(self, ranges: Ranges) -> Iterator[int]:
        """The committed values that `ranges` do not cover, in order."""
        return self.having(self.outside(ranges), *COMMITTED)

    def having(self, parts: Iterable[tuple[int, int, int]], *statuses: int) -> Iterator[int]:
        """The values in these parts of pages that have one of the statuses, in order."""
        for number, begin, end in parts:
            page = self.pages[number]
            positions: list[int] = []
            for old_status in statuses:
                at = page.find(old_status, begin, end)
                while at >= 0:
                    positions.append(at)
                    at = page.find(old_status, at + 1, end)
            for at in sorted(positions):
                yield (number << _PAGE_BITS) + at

    def untried_inside(self, ranges: Ranges) -> tuple[int, list[int]]:
        """The number of values of `ranges` that nobody tried, and the first of them."""
        count = sum(last - first + 1 for first, last in ranges)
        for number, begin, end in self.inside(ranges):
            page = self.pages[number]
            count -= end - begin - page.count(UNTRIED, begin, end)
        sample: list[int] = []
        if count:
            for first, last in ranges:
                for value in range(first, last + 1):
                    if self[value] == UNTRIED:
                        sample.append(value)
                        if len(sample) == min(count, LISTED_MAX):
                            return count, sample
        return count, sample

    def commit(self, ranges: Ranges) -> tuple[list[int], list[int]]:
        """Commits the tried values in `ranges`.  Returns the newly committed ones, and those whose create failed."""
        new_values: list[int] = []
        failed: list[int] = []
        for number, begin, end in self.inside(ranges):
            page = self.pages[number]
            for old_status, new_status in ((TRIED, READ), (FAILED, ABORTED)):
                at = page.find(old_status, begin, end)
                while at >= 0:
                    page[at] = new_status
                    new_values.append((number << _PAGE_BITS) + at)
                    if old_status == FAILED:
                        failed.append(new_values[-1])
                    at = page.find(old_status, at + 1, end)
        return new_values, sorted(failed)


class IncompleteRead:
    """A final read, and the sorted `values` that it lacks.  `causes` are the data faults that explain the loss."""

    def __init__(self, op: Op, values: Iterable[int], statuses: ValueTable, causes: list[dict[str, Any]]) -> None:
        self.op = op
        self.causes = causes
        self.missing = 0
        self.only_read = 0
        """How many of the missing values were never acknowledged."""
        self.sample: list[int] = []
        self._ranges: list[list[int]] = []
        for value in values:
            self.missing += 1
            self.only_read += statuses[value] != ACKNOWLEDGED
            if len(self.sample) < LISTED_MAX:
                self.sample.append(value)
            if self._ranges and self._ranges[-1][1] == value - 1:
                self._ranges[-1][1] = value
            else:
                self._ranges.append([value, value])

    def values(self) -> Iterator[int]:
        """Yields all missing values."""
        for first, last in self._ranges:
            yield from range(first, last + 1)


class ClientRecord:
    """What the clients of a run wrote and read, and what that means for `durability`.  All groups share it.

    `cluster` supplies the ensemble and the faults.
    """

    election: ClassVar[ElectionKind] = AMONG_SERVERS

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(PROMISE.name)
        self.servers: frozenset[str | None] = frozenset({*cluster.run.ensemble, None})
        """What the `server` of an op may be."""
        self.values = ValueTable()
        self._page_start, self._page = 0, bytearray()
        """The page of the last create in `values`: its first value, and the statuses."""
        self.read_log = ReadLog(is_timed="linearizable-reads" not in cluster.run.unjudged)
        self.acknowledged = 0
        self.acknowledged_at = Times()
        self.tried = 0
        self.reads = 0
        self.unanswered = 0
        """The number of writes that are under way."""
        self.waiting_since = FOREVER
        """Since when clients have been trying to write without an acknowledgement, in ns; FOREVER if they have not."""
        self.longest_wait = (0, 0)
        """The longest such time so far but the first: its start and its length, in ns."""
        self._first_wait: tuple[int, int] | None = None
        """The start and the end of the first, which may include the boot."""
        self._shutdown_at = FOREVER
        self._last_attempt = 0
        self._write_error = ""
        self.open_reads: dict[tuple[Process, str | None], tuple[Op, str | None, list[int]]] = {}
        """(client, server) -> the `invoke` of its read-all, the phase then, and the values committed since."""
        self.final_reads: dict[str, int] = {}
        """The servers that were read at the end, and when last, in ns."""
        self.absent: list[str] = []
        """The servers that need no final read, because they never rejoined after a data fault."""
        self.failed_final_reads: dict[str | None, Op] = {}
        """By server, the last final read that ended as `fail` or `info`."""
        self.incomplete_reads: list[IncompleteRead] = []
        """Final reads that lack values, the first hundred."""
        self.lost_values = ValueTable()
        """The status of each value that some final read lacks."""
        self.dirty_values: set[int] = set()
        """With `dirty_reads`, the values that some final read lacks, and that were only read."""
        self.phantoms: list[tuple[Op, int, list[int]]] = []
        """Reads of values that nobody tried: the op, how many values, and the first of them."""
        self.committed_at: dict[int, list[int]] = {}
        """Lost value -> the ops that show it to be committed."""

    def feed_clients(self, ops: Iterator[Op], phase: str | None, others: list[Op]) -> Op | None:
        """Consumes ops up to the next one of the controller, which may start another phase.

        Args:
            ops: In the order of the file.
            phase: The phase that they belong to.
            others: Receives the ops of servers and of the nemesis.

        Returns:
            The op that it stopped at: the controller's, or a client's with an unknown `f`.  None when `ops` is
            exhausted.

        Raises:
            InvalidValue: A client's op is malformed.  The error has its `index`.
        """
        while (op := self._feed_ordinary(ops, others)) is not None:
            if op.process == "controller":
                if op.f == "phase" and type(op.value) is dict:
                    self._on_phase(op)
                return op
            if not self._feed_client(op, phase):
                return op
            if len(self.read_log.commits) >= COMMITS_MAX:
                self.read_log.next_generation()
                self.acknowledged_at.pack()
            if op.f == "create" and op.type != "info":
                self._page_start, self._page = op.value & ~_IN_PAGE, self.values.page(op.value)
        return None

    def _feed_ordinary(self, ops: Iterator[Op], others: list[Op]) -> Op | None:  # noqa: PLR0912, PLR0915
        """Consumes ordinary creates and reads, and returns the first other op of a client or of the controller.

        `_feed_client` has all the rules.  This loop inlines those for the bulk of a history: a call for each op would
        cost a third more.
        """
        tried = reads = 0
        servers, open_reads, log, writes = self.servers, self.open_reads, self.read_log, self.cluster.writes
        invokes, commits, page, first = log.invokes, log.commits, self._page, self._page_start
        acknowledged_at, times_reads = self.acknowledged_at.recent, log.is_timed
        end, acknowledged_before = first + len(page), len(acknowledged_at)
        try:
            for op in ops:
                if type(op.process) is not int:
                    if op.process == "controller":
                        return op
                    others.append(op)
                    continue
                if op.server not in servers:
                    pass
                elif op.f == "create":
                    value = op.value
                    if type(value) is int and value >= first and value < end:
                        at = value - first
                        if op.type == "invoke":
                            if page[at] == UNTRIED:
                                page[at] = TRIED
                                tried += 1
                                self.unanswered += 1
                                self._last_attempt = op.time
                                if self.waiting_since == FOREVER:
                                    self.waiting_since = op.time
                                continue
                        elif op.type == "ok" and page[at] == TRIED and not open_reads:
                            page[at] = ACKNOWLEDGED
                            commits[value] = op
                            acknowledged_at.append(op.time)
                            if op.time > writes.no_gap_until:
                                writes.acknowledge(op.time)
                            elif op.time > writes.last:
                                writes.last = op.time
                            if op.time - self.waiting_since > self.longest_wait[1] or not self.unanswered:
                                self._time_acknowledgement(op.time)
                            else:
                                self.unanswered -= 1
                                self.waiting_since = op.time if self.unanswered else FOREVER
                            continue
                elif op.f == "read":
                    if op.type == "invoke":
                        invokes.setdefault(op.process, op)
                        continue
                    try:
                        key, result = op.value
                        if key == result and type(key) is type(result) is int and op.type == "ok":
                            commit = commits[key] if key in commits else log.older_commits[key]
                            if commit.time < invokes.pop(op.process).time:
                                reads += 1
                                if times_reads:
                                    log.checked_at.recent.append(op.time)
                                continue
                    except (KeyError, TypeError, ValueError):
                        pass  # no invoke, no value that was committed lately, or no value at all
                return op
        finally:
            self.tried += tried
            self.reads += reads
            log.checked += reads
            self.acknowledged += len(acknowledged_at) - acknowledged_before
        return None

    def _on_phase(self, op: Op) -> None:
        if op.value.get("phase") == "end":
            self._stop_waiting(op.time)
            self._shutdown_at = min(self._shutdown_at, op.time)
        elif op.value.get("phase") == "storm":  # after a test's checkpoint: its reads say nothing about later faults
            self.final_reads.clear()
            self.failed_final_reads.clear()

    def _feed_client(self, op: Op, phase: str | None) -> bool:
        """Applies a client's op.  Returns False if its `f` is unknown.  Raises InvalidValue with the op's index."""
        if is_custom(op):
            return False
        try:
            if op.server not in self.servers:
                raise InvalidValue(f'"server" has to be a host of the run\'s ensemble, not {op.server!r}')
            if op.f == "create":
                self._create(op)
            elif op.f == "read" and op.type == "ok":
                self._read(op)
            elif op.f == "read":
                self.read_log.unanswered(op)
            elif op.f == "read-all":
                self._read_all(op, phase)
            if op.f in ("create", "connect"):
                self.cluster.writes.note_load(op.time, True)
                self._write_error = op.error or self._write_error
            self._time_request(op, phase)
        except InvalidValue as error:
            error.index = op.index
            raise
        return op.f in ("create", "read", "read-all", "connect")

    def _time_request(self, op: Op, phase: str | None) -> None:
        """Runs the clock of the time without an acknowledged write."""
        if op.f == "create" and op.type == "ok":
            self._time_acknowledgement(op.time)
        elif op.f == "create":
            self.unanswered = self.unanswered + 1 if op.type == "invoke" else max(0, self.unanswered - 1)
            self.waiting_since, self._last_attempt = min(self.waiting_since, op.time), op.time
        elif op.f in ("read", "connect") and op.type in ("fail", "info"):
            self.waiting_since, self._last_attempt = min(self.waiting_since, op.time), op.time
        elif op.f == "read-all" and op.type == "invoke" and phase in ("everyone", "end") and not self.unanswered:
            self._stop_waiting(op.time)

    def _time_acknowledgement(self, time: int) -> None:
        self._stop_waiting(time)
        if self.unanswered > 1:
            self.waiting_since = time
        self.unanswered = max(0, self.unanswered - 1)

    def _stop_waiting(self, time: int) -> None:
        time = min(time, self._shutdown_at)
        if self._first_wait is None and time > self.waiting_since:
            self._first_wait = (self.waiting_since, time)
        elif time - self.waiting_since > self.longest_wait[1]:
            self.longest_wait = (self.waiting_since, time - self.waiting_since)
        self.waiting_since = FOREVER

    def _wait_stats(self) -> dict[str, float]:
        """The longest time without an acknowledged write, between the first leader and our shutdown."""
        self._stop_waiting(self._last_attempt)
        since, until = self._first_wait or (0, 0)
        since = max(since, self.cluster.first_leader_at or 0)
        since, length_ns = (since, until - since) if until - since >= self.longest_wait[1] else self.longest_wait
        return {"longest_without_write_s": seconds(length_ns), "without_write_from_s": seconds(since)}

    def _create(self, op: Op) -> None:
        value = op.value
        if type(value) is not int or value < 0:
            raise InvalidValue(f"the value of 'create' must be a non-negative integer, not {value!r}")
        page, at = self.values.page(value), value & _IN_PAGE
        status = page[at]
        if op.type == "invoke":
            if status != UNTRIED:
                raise InvalidValue(
                    f"'create' of {value} was invoked or answered before; "
                    "a value is created once, and its invoke comes first"
                )
            self.tried += 1
            page[at] = TRIED
        elif op.type == "ok":
            _check_answer(value, status, (FAILED, ABORTED), "fail", "ok")
            if status not in COMMITTED:
                self._commit(value, status, op)
            elif status == READ and self.cluster.run.dirty_reads:
                for _, _, since in self.open_reads.values():
                    since.append(value)
            self.acknowledged += 1
            self.acknowledged_at.recent.append(op.time)
            self.cluster.writes.acknowledge(op.time)
            page[at] = ACKNOWLEDGED
        elif op.type == "fail":
            _check_answer(value, status, (ACKNOWLEDGED,), "ok", "fail")
            if status == READ and not self.cluster.run.dirty_reads:
                self._aborted(op, [value])
            page[at] = ABORTED if status in COMMITTED else FAILED
        elif status == UNTRIED:
            page[at] = TRIED  # an answer shows that it was invoked

    def _commit(self, value: int, status: int, op: Op) -> None:
        """`op` read or acknowledged a value that was not committed by then."""
        self.values.page(value)[value & _IN_PAGE] = ABORTED if status == FAILED else READ
        self.read_log.commits[value] = op
        for _, _, since in self.open_reads.values():
            since.append(value)

    def _read(self, op: Op) -> None:
        """The answer to a read of one key."""
        value = op.value
        if value.__class__ is not list or len(value) != 2 or value[0].__class__ is not int or value[0] < 0:
            raise InvalidValue(f"the value of 'read' has to be [key, result], not {value!r}")
        key, result = value
        if result is not None and result.__class__ is not int:
            raise InvalidValue(f"the result of 'read' has to be a number or null, not {result!r}")
        self.reads += 1
        status = self.values[key]
        self.read_log.read(op, status >= ABORTED)
        if result is None or (status >= ABORTED and result == key):
            return
        if result != key:
            message = f"a read of {key} returned {result} (op {op.index})"
            self._bad_read(GARBAGE_READ, message, op, 1, result)
        elif status == UNTRIED:
            self._phantom(op, 1, [key])
        elif status < ABORTED:
            if status == FAILED and not self.cluster.run.dirty_reads:
                self._aborted(op, [key])
            self._commit(key, status, op)

    def _read_all(self, op: Op, phase: str | None) -> None:
        if op.type == "invoke":
            self.open_reads[op.process, op.server] = (op, phase, [])
            if phase in ("everyone", "end"):
                self.cluster.writes.note_load(op.time, False)
                self._page = bytearray()  # so that `_feed_client` sees the next create
            return
        invoke, invoked_phase, since = self.open_reads.pop((op.process, op.server), (None, None, []))
        if op.type != "ok":
            if invoked_phase in ("everyone", "end"):
                self.failed_final_reads[op.server] = op
            return
        ranges = parse_ranges(op.value)
        if op.server not in self.cluster.run.ensemble:
            raise InvalidValue(f"'read-all' needs \"server\", a host of the run's ensemble, not {op.server!r}")
        self.reads += 1
        count, sample = self.values.untried_inside(ranges)
        if count:
            self._phantom(op, count, sample)
        if is_final := invoked_phase in ("everyone", "end"):
            self._check_final_read(op, ranges, set(since))
        if invoke is not None:
            self.read_log.read_all(invoke, op, self.values.committed_outside(ranges))
        new_values, failed = self.values.commit(ranges)
        self.read_log.commits.update(dict.fromkeys(new_values, op))
        if self.cluster.run.dirty_reads:
            failed = list(self.values.having(self.values.inside(ranges), ABORTED)) if is_final else []
        if failed:
            self._aborted(op, failed)
        for _, _, others in self.open_reads.values():
            others.extend(new_values)

    def _check_final_read(self, op: Op, ranges: Ranges, concurrent: set[int]) -> None:
        """`concurrent` are the values that were committed after the read was invoked, which it may lack."""
        missing: Iterable[int] = (value for value in self.values.committed_outside(ranges) if value not in concurrent)
        if self.cluster.run.dirty_reads:
            missing = self._without_dirty(missing)
        read = IncompleteRead(op, missing, self.values, [])
        for value in read.values():
            self.lost_values.page(value)[value & _IN_PAGE] = self.values[value]
        self.final_reads[str(op.server)] = op.time
        if read.missing and len(self.incomplete_reads) < LISTED_MAX:
            self.incomplete_reads.append(read)

    def _without_dirty(self, missing: Iterable[int]) -> Iterator[int]:
        """Yields the acknowledged values, and adds the others to `dirty_values`."""
        for value in missing:
            if self.values[value] == ACKNOWLEDGED:
                yield value
            else:
                self.dirty_values.add(value)

    def _aborted(self, op: Op, values: list[int]) -> None:
        """A read returned values whose create failed; `op` is that read, or the answer to the create after it."""
        verb = "was" if len(values) == 1 else "were"
        sample = f"{format_ranges(values[:LISTED_MAX])}{', ...' if len(values) > LISTED_MAX else ''}"
        message = f"{sample} {verb} read although the write had definitely failed (op {op.index})"
        self._bad_read(ABORTED_READ, message, op, len(values), values[0])

    def _bad_read(self, kind: ViolationType, message: str, op: Op, count: int, first: int) -> None:
        servers = [op.server] if op.server else []
        self.violations.add(kind, message, [op.index], servers, [], op.time, values=count, first=first)

    def _phantom(self, op: Op, count: int, sample: list[int]) -> None:
        if len(self.phantoms) < LISTED_MAX:
            self.phantoms.append((op, count, sample))

    def excuse_outsiders(self) -> None:
        """Forgets the final reads of servers that may have been no members.  Call it after the last op."""
        was_outsider = self.cluster.members.was_outsider
        self.final_reads = {host: time for host, time in self.final_reads.items() if not was_outsider(host, time)}
        reads = [read for read in self.incomplete_reads if not was_outsider(str(read.op.server), read.op.time)]
        if len(reads) < len(self.incomplete_reads):
            self.incomplete_reads, self.lost_values = reads, self._lacked_by(reads)

    def _lacked_by(self, reads: list[IncompleteRead]) -> ValueTable:
        lost = ValueTable()
        for value in (value for read in reads for value in read.values()):
            lost.page(value)[value & _IN_PAGE] = self.lost_values[value]
        return lost

    def lost(self) -> set[int]:
        """Returns the lost values that need `find_proofs`.  If there are none, no second pass is needed."""
        return {value for read in self.incomplete_reads for value in read.sample[:PROVEN_MAX]}

    def find_proofs(self, ops: Iterable[Op]) -> None:
        """Finds the ops that committed the lost values.  `ops` is the whole history, read a second time."""
        lost = self.lost()
        for op in ops:
            if op.type == "ok" and op.process.__class__ is int:
                if op.f == "create" and op.value in lost:
                    self.committed_at.setdefault(op.value, []).append(op.index)
                elif op.f == "read" and op.value[0] in lost and op.value[1] is not None:
                    self.committed_at.setdefault(op.value[0], []).append(op.index)
                elif op.f == "read-all":
                    for value in lost:
                        if value not in self.committed_at and any(a <= value <= b for a, b in op.value):
                            self.committed_at[value] = [op.index]

    def _write_reasons(self) -> Iterator[Reason]:
        if not self.acknowledged:
            error = f"; clients got {self._write_error[:200]!r}" if self._write_error else ""
            yield Reason("no-writes", f"no write was acknowledged{error}")

    def _final_read_reasons(self) -> Iterator[Reason]:
        cluster = self.cluster
        exempt = {*self.final_reads, *self.absent, *cluster.effects.hosts_in(cluster.voter_set.undecided)}
        unread = [host for host in cluster.voters if host not in exempt]
        failed = [self.failed_final_reads[host] for host in unread if host in self.failed_final_reads]
        if len(self.final_reads) == 1 and self.cluster.run.leader_reads:
            refused = [op.server for op in failed if op.type == "fail"]
            unread = [host for host in unread if host not in refused]
        errors = [f"; on {op.server}: {op.error}" for op in failed if op.error and op.server in unread]
        cause = errors[0] if errors else ""
        if not self.final_reads:
            yield Reason("no-final-read", f"there is no final read (a read-all during or after full recovery){cause}")
        elif unread:
            yield Reason("no-final-read", f"no final read of {', '.join(unread)}{cause}", tuple(unread))

    def _add_losses(self, reads: list[IncompleteRead]) -> None:
        lost = self._lacked_by(reads) if any(read.causes for read in self.incomplete_reads) else self.lost_values
        lost_in_all, only_read_in_all = lost.count(*COMMITTED), lost.count(ABORTED, READ)
        reads_differ = all(read.missing < lost_in_all for read in reads)
        for read in reads:
            ops = [read.op.index, *(index for value in read.sample for index in self.committed_at.get(value, []))]
            message = (
                f"{read.missing} committed value{'s are' if read.missing > 1 else ' is'} lost on {read.op.server}: "
                f"{format_ranges(read.sample)}{', ...' if read.missing > len(read.sample) else ''} "
                f"(acknowledged or read before, not in the final read, op {read.op.index})"
            )
            self.violations.add(
                LOST_WRITE,
                message,
                ops,
                [str(read.op.server)],
                read.causes or self.cluster.active_faults(),
                read.op.time,
                lost=read.missing,
                first=read.sample[0],
                only_read=read.only_read or None,
                acknowledged=self.acknowledged,
                lost_in_all=lost_in_all if reads_differ else None,
                only_read_in_all=only_read_in_all if reads_differ else None,
            )
            if read.causes and self.violations.count == len(self.violations.listed):
                self.violations.listed[-1].excuse = DATA_FAULT

    def finish(self, facts: RunFacts) -> Result:
        """Returns the result of `durability`, after the last op."""
        reasons = [*self._write_reasons(), *self._final_read_reasons()]
        self._add_losses([read for read in self.incomplete_reads if not read.causes])
        self._add_losses([read for read in self.incomplete_reads if read.causes])
        for op, count, sample in self.phantoms:
            listing = f"{format_ranges(sample)}{', ...' if count > len(sample) else ''}"
            failed = [value for value in sample if self.values[value] == FAILED]
            if self.cluster.lines_missing and failed and not self.cluster.run.dirty_reads:
                self._aborted(op, failed)  # of its create only the answer is there, and that came later
            elif self.cluster.lines_missing:
                message = f"op {op.index} returned {listing}, whose creates may be in the missing lines"
                reasons.append(Reason("lines-missing", message))
            else:
                message = f"a read returned values that no client wrote: {listing} (op {op.index})"
                self._bad_read(GARBAGE_READ, message, op, count, sample[0])
        exposed = self.acknowledged_at.count_near(facts.fault_spans, before_ns=FRESH_NS)
        stats: dict[str, Any] = {
            "creates": self.tried,
            "acknowledged": self.acknowledged,
            "met_a_fault": exposed,
            "reads": self.reads,
            "servers_read_at_the_end": sorted(self.final_reads),
        }
        if self.dirty_values:
            stats["dirty_reads"] = len(self.dirty_values)
        if self.tried:
            stats |= self._wait_stats()
        return self.violations.result(stats, reasons, "" if exposed or reasons else UNEXPOSED)


def _check_answer(value: int, status: int, contradict: tuple[int, ...], before: str, now: str) -> None:
    """Raises InvalidValue for a create with two outcomes: the record is wrong, and no server is to blame."""
    if status in contradict:
        raise InvalidValue(f"'create' of {value} ended as {before!r} before, and now as {now!r}; it has one outcome")


def parse_ranges(value: Any) -> Ranges:
    """Parses the value of a `read-all`: [[first, last], ...], in increasing order, both ends included.

    Raises:
        InvalidValue: It has another shape, or the ranges do not increase.
    """
    try:
        ranges = msgspec.convert(value, Ranges)
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of 'read-all' has to be [[first, last], ...]: {error}") from None
    before = -1
    for first, last in ranges:
        if first <= before or last < first:
            raise InvalidValue(f"the value of 'read-all': the range [{first}, {last}] is empty or out of order")
        before = last
    return ranges


def format_ranges(values: list[int]) -> str:
    """Formats sorted values compactly: "1-3, 7"."""
    runs: list[list[int]] = []
    for value in values:
        if runs and value == runs[-1][1] + 1:
            runs[-1][1] = value
        else:
            runs.append([value, value])
    return ", ".join(f"{a}" if a == b else f"{a}-{b}" for a, b in runs)


# ---- the declaration -------------------------------------------------------------------------------------------------


def _lost_writes(of: Phrases) -> str:
    """What any final read lacks, and where, unless every server that was read lacks something."""
    numbers = of.worst.numbers
    only_read = int(numbers.get("only_read_in_all", numbers.get("only_read", 0)))
    acknowledged = int(numbers.get("lost_in_all", numbers.get("lost", 0))) - only_read
    where = "" if of.hosts.issuperset(of.result.stats.get("servers_read_at_the_end", ())) else f" on {of.servers}"
    if only_read and not acknowledged:
        return f"Lost {plural(only_read, 'write')}{where} that clients had read"
    more = f", and {only_read:,} more that clients had read" if only_read else ""
    return f"Lost {acknowledged:,} of {plural(int(numbers.get('acknowledged', 0)), 'acknowledged write')}{where}{more}"


def _values_read(of: Phrases) -> str:
    """Counts each value once, although many reads may have returned it."""
    by_first = {violation.numbers.get("first"): int(violation.numbers.get("values", 1)) for violation in of.violations}
    return plural(sum(by_first.values()), "value")


def _held(summary: PromiseSummary) -> str:
    stats = summary.result.stats
    values = plural(stats["acknowledged"], "acknowledged value")
    return f"none of {values} was lost ({stats['met_a_fault']:,} met a fault)"


def _dirty_reads(summary: PromiseSummary) -> str:
    if not (count := summary.result.stats.get("dirty_reads")):
        return ""
    return f"Dirty reads: clients read {plural(count, 'unacknowledged value')} that later vanished."


LOST_WRITE = ViolationType(
    code="lost-write",
    severity="critical",
    title="committed values were lost",
    damage=_lost_writes,
    rank=10,
    extent=by_number("lost"),
)

ABORTED_READ = ViolationType(
    code="aborted-read",
    severity="critical",
    title="a read returned a value whose write had failed",
    damage=lambda of: f"Clients read {_values_read(of)} whose write had failed",
    rank=20,
)

GARBAGE_READ = ViolationType(
    code="garbage-read",
    severity="critical",
    title="a read returned a value that nobody wrote",
    damage=lambda of: f"Clients read {_values_read(of)} that nobody wrote",
    rank=30,
    data_fault_rule="corrupt read",
)


PROMISE = Promise(
    name="durability",
    statement="Every value that was acknowledged, or read as committed, is still there at the end of the run.",
    category="safety",
    check=FromRecord(ClientRecord, ClientRecord.finish),
    violation_types=(LOST_WRITE, ABORTED_READ, GARBAGE_READ),
    needs=("clients",),
    stat_labels={
        "creates": "writes sent",
        "acknowledged": "writes acknowledged",
        "met_a_fault": "of these, writes that met a fault",
        "dirty_reads": "values that were only read, and then vanished",
        "longest_without_write_s": "longest time without an acknowledged write",
        "without_write_from_s": "that time began at",
    },
    held=_held,
    unharmed=lambda _: "No acknowledged write was lost.",
    remark=_dirty_reads,
)
