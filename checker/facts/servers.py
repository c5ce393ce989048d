"""Turns the servers' reports about themselves into facts.

    stopped       its process does not run
    booting       it runs, and has not reported a state since it started
    absent        it is stopped or booting, so the other servers have to do without it
    leads         it leads, and serves.  The fact has its epoch
    follows       it follows, and is in sync.  The fact has its leader and epoch, as far as it names them
    established   it says that a quorum has acknowledged its epoch
    joined        it leads, follows or observes
    assumed       it has stopped reporting its state, so the previous state is assumed
    broken        its disk fails, is full, or may have delayed a sync for longer than the failure detection time
    crashed       it is absent, and no verified fault explains that
    recovering    it has not rejoined since a fault changed its data.  `recoveries` also has `changed` and `suspect`

The rules:

1.  A report holds until the host's next report. It possibly holds from its earliest time to the latest time of the
    next, and certainly holds from its latest time to the earliest time of the next. A report's latest time is never
    after that of a later report, so one exact report limits the clock errors of all earlier ones. If two recorded times
    contradict the order of their reports, the less precise time moves to the other.
2.  A killed server cannot report its death, and some do not report their start.  The nemesis's `ok` is used instead.
3.  A state that follows a `stopped` is a late line of the old process.

    reports      FOLLOWING     stopped        started    LOOKING     FOLLOWING
    facts        |-- follows --|-- stopped ---|- booting -|          |-- follows -->
                               |--------- absent ---------|
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import accumulate, groupby
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.checker.facts.fact import Extent, Fact, Rows
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span, sweep, union
from onethrone.checker.facts.sizes import large_effects
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.schema import RunOp, State

LeaderRef = tuple[int | None, int | None]
"""The sid and epoch of the leader that a server follows, or its own if it leads.  None means not reported."""

REPORTS = ("state", "started", "stopped", "stored")

_BEGINNING = Op(-1, -FOREVER, "controller", "info", "run")
_ETERNITY = Op(-1, FOREVER, "controller", "info", "end")


class _Moment(NamedTuple):
    """When a report can have happened, and when it is recorded, in ns."""

    earliest: int
    time: int
    latest: int

    @property
    def is_exact(self) -> bool:
        """Whether the report has no clock error."""
        return self.earliest == self.time == self.latest


class AbsentPeriod(NamedTuple):
    """One period in which a server was stopped or booting, in ns. Unlike the fact `absent`, it never merges with the
    next one, whatever the clock errors.
    """

    since: int
    """The earliest time of the exit, or of the restart if no exit was reported."""
    until: int
    """The latest time of the next state."""
    restarted_at: int
    """The recorded time of the last restart, or `FOREVER` if the server stayed stopped."""
    has_exit: bool
    is_first_boot: bool
    """Whether the server had not reported any state yet."""


def may_follow(follower: LeaderRef, leader: LeaderRef) -> bool:
    """Returns True if a server that names the leader `follower` may be following `leader`. None matches anything."""
    return follower[0] in (None, leader[0]) and (leader[1] is None or follower[1] in (None, leader[1]))


def is_following(follows: Fact, leads: Fact) -> bool:
    """Returns True if the fact `follows` is compatible with the leader and epoch in `leads`. Missing fields match."""
    return follows.peer in ("", leads.host) and (leads.epoch is None or follows.epoch in (None, leads.epoch))


def facts(table: Table) -> Rows:
    """Yields the facts about each server's process and role, such as `stopped`, `leads` and `follows`."""
    for host in table.run.ensemble:
        ends: dict[Fact, list[tuple[_Moment, _Moment]]] = defaultdict(list)
        began: dict[Fact, _Moment] = {}
        previous: list[Fact] = []
        for _, moment, current in _timeline(table, host):
            if current != previous:
                for fact in previous:
                    if fact not in current:
                        ends[fact].append((began.pop(fact), moment))
                for fact in current:
                    began.setdefault(fact, moment)
                previous = current
        yield from ((fact, _between(pairs)) for fact, pairs in ends.items())


@derived
def _timeline(table: Table, host: str) -> list[tuple[Op, _Moment, list[Fact]]]:
    """Returns each of a host's state changes in order, with its time and the facts that hold after it."""
    ops, after = zip(*_changes(table, host), strict=True)
    return list(zip(ops, _moments(ops), after, strict=True))


def _moments(ops: Sequence[Op]) -> list[_Moment]:
    """Returns the earliest, recorded and latest time of each of a host's reports, which are in order.

    A later report limits how late an earlier one can have happened. The recorded times never decrease, or else a server
    would be recorded as stopped and as leading at once.
    """
    moments: list[_Moment] = []
    limit, next_time, next_error = FOREVER, FOREVER, 0
    for op in reversed(ops):
        earliest, latest, error = op.earliest, op.latest, op.time_error or 0
        if op.index >= 0:  # the ops that this module inserts have no certain place among the host's reports
            latest = limit = max(earliest, min(latest, limit))
        if op.time <= next_time or error <= next_error:
            next_time, next_error = op.time, error
        moments.append(_Moment(earliest, max(earliest, min(next_time, latest)), latest))
    moments.reverse()
    times = accumulate((moment.time for moment in moments), max)
    return [_Moment(earliest, time, latest) for (earliest, _, latest), time in zip(moments, times, strict=True)]


@derived
def absences(table: Table, host: str) -> list[AbsentPeriod]:
    """Returns each period from an exit or a restart of a server until its next state, in order."""
    absent, stopped = Fact("absent", host), Fact("stopped", host)
    found, timeline = [], _timeline(table, host)
    for is_absent, group in groupby(range(len(timeline)), lambda position: absent in timeline[position][2]):
        if not is_absent:
            continue
        positions = list(group)
        exits = [position for position in positions if position > 0 and stopped in timeline[position][2]]
        is_first_boot = positions[0] == 0
        if is_first_boot and not exits:
            continue
        began = timeline[exits[0] if is_first_boot else positions[0]][1]
        restarted = timeline[exits[-1] + 1][1] if exits else began
        until = max(timeline[positions[-1] + 1][1].latest, began.earliest + 1)
        found.append(AbsentPeriod(began.earliest, until, restarted.time, bool(exits), is_first_boot))
    return found


def latest_time(table: Table, report: Op) -> int:
    """Returns the latest time at which a host's report can have happened, given the host's later reports."""
    host = str(report.process)
    if table.uncertainty(["order"], [host], report.earliest, report.latest):
        return report.latest
    groups = table.root.groups.values()
    return min((_latest_times(group, host).get(report.index, report.latest) for group in groups), default=report.latest)


@derived
def _latest_times(table: Table, host: str) -> dict[int, int]:
    """Maps the index of each of a host's reports to its latest time."""
    return {op.index: moment.latest for op, moment, _ in _timeline(table, host)}


def _between(pairs: list[tuple[_Moment, _Moment]]) -> Extent:
    """Returns when a fact holds, given pairs of the report that begins it and the report that ends it.

    Clock errors narrow the certain times and widen the possible times. A state of zero length may still have held for
    an instant.
    """
    recorded = Intervals([(first.time, last.time) for first, last in pairs])
    if all(first.time < last.time and first.is_exact and last.is_exact for first, last in pairs):
        return Extent.exactly(recorded)
    return Extent(
        Intervals([(first.latest, last.earliest) for first, last in pairs]),
        Intervals([(first.earliest, max(last.latest, first.earliest + 1)) for first, last in pairs]),
        recorded,
    )


def _changes(table: Table, host: str) -> Iterator[tuple[Op, list[Fact]]]:
    """Yields each report of a host with the facts that hold after it, plus placeholders for the start and end."""
    stopped, booting = ([Fact("absent", host), Fact(kind, host)] for kind in ("stopped", "booting"))
    reports, runs = _with_kills(table, host), True
    ran_before = table.run.ensemble[host].role != "spare" and not (reports and reports[0].f == "started")
    yield _BEGINNING, booting if ran_before else stopped
    for op in reports:
        if op.f == "state":
            if runs:
                yield op, _roles(host, op.value, table.run)
        elif op.f != "restarted" or not runs:
            runs = op.f != "stopped"
            yield op, booting if runs else stopped
    yield _ETERNITY, []


def _roles(host: str, state: State, run: RunOp) -> list[Fact]:
    """Returns the facts that one state report implies, such as `leads` or `follows`."""
    roles = []
    if state.has_joined:
        roles.append(Fact("joined", host))
        if state.role == "LEADING":
            roles.append(Fact("leads", host, host, None if state.epoch_inferred else state.epoch))
        elif state.role == "FOLLOWING":
            roles.append(Fact("follows", host, "" if state.leader is None else run.host(state.leader), state.epoch))
    if state.established:
        roles.append(Fact("established", host))
    if state.assumed:
        roles.append(Fact("assumed", host))
    return roles


def _widened(reports: list[Op]) -> list[Op]:
    """Returns one host's reports, with a larger clock error on each report that is dated after the next one."""
    widened = list(reports)
    for position in reversed(range(len(reports) - 1)):
        op, later = widened[position : position + 2]
        if op.time > later.time and op.earliest > later.latest:
            widened[position] = replace(op, time=later.time, time_error=op.latest - later.earliest)
    return widened


def _with_kills(table: Table, host: str) -> list[Op]:
    """Returns a host's reports, with a `stopped` and a `restarted` op inserted for each kill that the host did not
    report.

    A state that may date from after the restart is assumed to do so.
    """
    reports, down = _widened(table.by_host("state", "started", "stopped")[host]), table.when("down", of=host)
    stops = Intervals((op.earliest, op.latest + 1) for op in reports if op.f == "stopped")
    for since, until in down.may:
        killed = down.recorded.within(since, until).spans
        near = range(
            bisect_left(reports, since, key=attrgetter("latest")),
            bisect_right(reports, until, key=attrgetter("earliest")),
        )
        # Whatever the clock errors, the restart comes after the report of the death.
        dead_at, back_at = (killed[0][0], killed[-1][1]) if killed else (since, since)
        after = next((n + 1 for n in near if reports[n].f == "stopped" and reports[n].earliest <= dead_at), near.start)
        starts = [n for n in range(after, near.stop) if reports[n].f == "started" and reports[n].latest >= back_at]
        position = bisect_left(reports, back_at if killed else until, lo=after, key=attrgetter("latest"))
        if starts:
            position = starts[0]  # the states before a reported start belong to the old process
        elif until < FOREVER:
            time = min([until, *(op.time for op in reports[position : position + 1])])
            reports.insert(position, Op(-1, time, host, "info", "restarted"))
        if killed and not stops.touches(since, until):
            position = bisect_left(reports, killed[0][0], hi=position, key=attrgetter("time"))
            reports.insert(position, Op(-1, killed[0][0], host, "info", "stopped"))
    return reports


def broken_disks(table: Table) -> Rows:
    """Yields the fact `broken` for each disk that fails, is full, or delays syncs beyond the failure detection time.

    Only a slow disk states a size. The delays of several faults on one disk add up.
    """
    detection_ns = table.run.detection_ns
    for disk, _ in table.rows("disk"):
        broken, slow = Fact("broken", disk.host), {}
        for fault in (fault for fault in table.faults if disk in fault.effects):
            if fault.value.size is None:
                yield broken, fault.effects[disk]
            elif (held_s := fault.longest_sync_s(disk.host)) is None or held_s * 1e9 > detection_ns:
                slow[fault, held_s or fault.value.size.delay_s] = fault.effects[disk].may
        hanging = sweep(slow, lambda faults: sum(delay_s for _, delay_s in faults) * 1e9 > detection_ns).where()
        yield broken, Extent(may=Intervals((since + detection_ns, until) for since, until in hanging))


def crashes(table: Table) -> Rows:
    """Yields the fact `crashed` for the times at which a server is absent and no verified fault explains it.

    A crash lasts until the server reports a state again, or until a verified fault keeps it down.
    """
    explained: dict[str, list[Intervals]] = defaultdict(list)
    for fault in table.faults:
        for fact, extent in large_effects(table.root, fault).items():
            if fault.started and fact.kind in ("down", "disk", "name"):
                times = extent.sure | (extent.may & fault.pending("ok", "info"))
                fatal = table.when("broken" if fact.kind == "disk" else fact.kind, of=fact.host).may
                explained[fact.host].append(times & fatal)
            elif fault.started and fault.value.process:
                explained[fact.host].append(_our_stops(table, fact.host, extent.may))
    for fact, (_, absent, _) in table.rows("absent"):
        stopped, down = (table.when(kind, of=fact.host).sure for kind in ("stopped", "down"))
        ran_at = stopped.spans[0][1] if -FOREVER in stopped else -FOREVER  # before its first start, it has not crashed
        ours = union(explained[fact.host]) | table.when("supervised-stop", of=fact.host).may
        # A crash may begin before the server has certainly stopped: an exit has a clock error, and a restart may show
        # only in its `started`. As an ordinary absence, that time would restart a deadline's timer.
        early = [
            (one.since, one.until)
            for one in absences(table, fact.host)
            if not one.is_first_boot and not ours.touches(one.since, min(one.until, stopped.first_from(one.since)))
        ]
        spans = [
            (since, min(until, down.first_from(since)))
            for since, _ in [*(stopped.within(ran_at, FOREVER) - ours), *early]
            for _, until in absent.overlapping(since, since + 1)
        ]
        yield Fact("crashed", fact.host), Extent.exactly(Intervals(spans))


def _our_stops(table: Table, host: str, during: Intervals) -> Intervals:
    """Returns the times at which a server was absent because we asked it to stop at some point in `during`.

    If we kill one of a server's programs, the whole server is restarted when that fault ends. That is not a crash.
    """
    asked = [op for op in table.by_host("stopped").get(host, ()) if op.value.asked and op.time in during]
    absent = table.when("absent", of=host).may
    return Intervals(span for op in asked for span in absent.overlapping(op.earliest, op.latest + 1))


def is_same_process(table: Table, one: Op, later: Op) -> bool:
    """Returns True if two reports come from the same server, and it did not stop or start between them."""
    lives = _lives(table, str(one.process))
    was_killed = table.when("down", of=str(one.process)).sure.within(one.latest, later.earliest)
    return lives[one.index] == lives.get(later.index) and not was_killed


@derived
def _lives(table: Table, host: str) -> dict[int, int]:
    """Maps the index of each report of a host to the number of starts and stops so far, to identify its process."""
    reports = table.by_host(*REPORTS)[host]
    lives = accumulate(1 if op.f in ("started", "stopped") else 0 for op in reports)
    return {op.index: life for op, life in zip(reports, lives, strict=True)}


# ---- changed data ----------------------------------------------------------------------------------------------------


@derived
def new_servers(table: Table) -> list[Op]:
    """Returns the first `started` of each member that was added with empty data, and any `stored` just before it.

    This follows the order of the file, which no clock error can change.
    """
    reports = []
    emptied: dict[object, Op] = {}
    seen = set()
    for op in sorted(table.ops("reconfigure", "started", "stored"), key=attrgetter("index")):
        if op.f != "reconfigure":
            if op.process in emptied:
                reports.append(op)
            if op.f == "started":
                emptied.pop(op.process, None)
            continue
        change = op.value
        if change.change not in seen and change.empty and change.action in ("add-voter", "add-learner"):
            emptied[change.host] = op
        if op.type == "fail" and change.host in emptied and emptied[change.host].value.change == change.change:
            del emptied[change.host]
        seen.add(change.change)
    return reports


def recoveries(table: Table) -> Rows:
    """Yields the facts `recovering`, `changed` and `suspect` for the servers whose data a fault or a repair changed.

    A server's data is `changed` until it is repaired or the server is replaced. Changed data is `suspect` if it is
    corrupt, or until the server has been back for `boot_s`. If only this server drops out in that time, it is
    `recovering`
    again.
    """
    for fault in table.faults:
        for fact, extent in fault.effects.items():
            if fact.kind == "data" and extent.may:
                yield from _recovery(table, fact.host, extent.may, any(op.value.corrupts for op in fault.ops))
    for op in table.ops("repaired"):
        host = str(op.process)
        yield Fact("recovering", host), Extent.exactly(Intervals([(op.time, _rejoined_at(table, host, op.time))]))


def _rejoined_at(table: Table, host: str, time: int) -> int:
    """Returns when a server next began to lead, follow or observe, from `time` on, or `FOREVER` if it never did."""
    return next((since for since, _ in table.when("joined", of=host).recorded if since >= time), FOREVER)


def _recovery(table: Table, host: str, changing: Intervals, corrupts: bool) -> Rows:
    """Yields the facts `recovering`, `changed` and `suspect` for one data fault that is active during `changing`."""
    restarts = (changing & table.when("absent", of=host).recorded).spans
    since = (restarts or changing.spans)[0][0]
    renewals = [*table.by_host("repaired")[host], *(op for op in new_servers(table) if op.process == host)]
    until = min((op.time for op in renewals if op.time > since and op.time not in changing), default=FOREVER)
    away: list[Span] = [(start, _rejoined_at(table, host, start)) for start, _ in restarts]
    suspect_until = FOREVER if corrupts else max([since, *(end + table.run.boot_ns for _, end in away)])
    for start, end in table.when("joined", of=host).recorded.gaps(since, until):
        if since < start <= suspect_until:
            exited_at = table.when("crashed", of=host).recorded.first_from(start)
            left_at = start if _others_go_on(table, host, start) else exited_at
            if left_at < min(end, suspect_until, table.shutdown_at):
                away.append((left_at, end))
                suspect_until = max(suspect_until, end + table.run.boot_ns)
    yield Fact("recovering", host), Extent.exactly(Intervals(away).within(since, until))
    yield Fact("changed", host), Extent.exactly(Intervals([(since, until)]))
    yield Fact("suspect", host), Extent.exactly(Intervals([(since, min(until, suspect_until))]))


def _others_go_on(table: Table, host: str, time: int) -> bool:
    """Returns True if `host` dropped out alone at `time`, without being killed or partitioned.

    That is, another server keeps leading and no other server loses its role, for one failure detection time.
    """
    until, others = time + table.run.detection_ns, frozenset(table.run.ensemble) - {host}
    ends = (end for other in others for _, end in table.when("joined", of=other).recorded.overlapping(time, until))
    is_led = not table.when("leads", of=others).recorded.gaps(time, until)
    return is_led and all(end >= until for end in ends) and time not in table.when("down", "drops", of=host).may
