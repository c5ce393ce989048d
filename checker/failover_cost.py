"""What the failovers of a primary cost: lost writes, and time with two primaries (docs/checking.md, "Primaries").

The model.  Asynchronous replication may lose writes, and a primary that is not fenced may go on taking them.  So both
are measured in every run with `replication`.  `durability` and `unique-leader` convict only if they are claimed, and
only beyond the limits in `schema.Deadlines`.

The rules:

1.  An acknowledged write is *lost* if a final read of the primary lacks it.  Without such a read, nothing is counted.
    What a replica lacks is a matter of `catch-up`.
2.  Lost writes are in one *window* while they follow each other within twice the clients' timeout.
3.  A server is a second primary if it acknowledges a write that was invoked after the new primary had acknowledged one.
    It must have led without a break since that one was invoked, so no new promotion explains it.  Epochs prove nothing.
4.  An old primary's write counts whatever role it reports, if the new primary is not lost then, and the old one does
    not replace it within a bound.  But if a member that has never led acknowledges writes, replicas may pass them on.

    n1 acknowledges    1  2 | 3  4  5  6  7            3 to 7 are lost, in one window
    n2 acknowledges         |       8  9  10  11       6 and 7 prove two primaries, from 8 to 7
                           cut   promotion
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

import msgspec

from onethrone.checker.facts import replicas, values, writes
from onethrone.checker.facts.fact import EFFECTS, Extent, Fact
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, NEVER, Intervals, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.replication import Replication
from onethrone.checker.results import format_duration, seconds
from onethrone.checker.schema import Count
from onethrone.checker.units import Seconds

OWN_LOSS: Final = " (a primary restarted without its data; check its persistence settings)"


class Window(NamedTuple):
    """The `acknowledgements` of lost writes, in order, from `since` when the first was invoked, in ns."""

    since: int
    acknowledgements: list[Op]

    @property
    def length_s(self) -> float:
        """For how long clients were told of writes that did not last."""
        return seconds(self.acknowledgements[-1].time - self.since)


class Split(NamedTuple):
    """The first acknowledgement of a `new` primary, and the later ones of the `old` primary."""

    new: Op
    old: list[Op]
    paused_ns: int
    """For how long the old one stood still in between.  A frozen agent does not count."""

    @property
    def length_s(self) -> float:
        """For how long both took writes."""
        return seconds(self.old[-1].time - self.new.time - self.paused_ns)


@derived
def primary_reads(table: Table) -> list[values.Listing]:
    """Returns the final reads that the primary answered while it led."""
    return [
        read
        for read in values.final_reads(table)
        if read.answer.type == "ok" and read.answer.server == replicas.primaries(table).at(read.invoke.time)
        if read.invoke.time in table.when("leads", of=read.answer.server).may
    ]


def is_counted(table: Table) -> bool:
    """Whether the primary was read after the last fault."""
    last = {read.answer.index for reads in values.last_reads(table).values() for read in reads}
    return any(read.answer.index in last for read in primary_reads(table))


@derived
def losses(table: Table) -> list[values.Loss]:
    """Applies rule 1."""
    reads = {read.answer.index for read in primary_reads(table)}
    return [loss for loss in values.losses(table) if loss.read.index in reads]


def windows(table: Table, lost: Collection[int]) -> list[Window]:
    """Applies rule 2."""
    known, found = values.of(table), list[Window]()
    for ok in sorted((known.acknowledged[value] for value in lost), key=lambda op: op.index):
        if not found or ok.time - found[-1].acknowledgements[-1].time > 2 * table.run.client_timeout_ns:
            found.append(Window(known.tried[ok.value].time, []))
        found[-1].acknowledgements.append(ok)
    return found


def next_kept(table: Table, window: Window, lost: Collection[int]) -> Op | None:
    """Returns the first write that lasted, of those that were sent after a window began.  Its server lacked them."""
    known, first = values.of(table), window.acknowledgements[0]
    later = (ok for value, ok in known.acknowledged.items() if known.tried[value].index > first.index)
    return next((ok for ok in later if ok.server and ok.value not in lost), None)


def is_own_loss(table: Table, window: Window, lost: Collection[int]) -> bool:
    """Whether a primary itself came back without these writes.  No setting of replication would have kept them."""
    last = next((ok for ok in reversed(window.acknowledgements) if ok.server), None)
    kept = next_kept(table, window, lost)
    if last is None or kept is None or kept.server != last.server or kept.time < last.time:
        return False
    return table.when("absent", of=kept.server).may.touches(last.time, kept.time)


def has_diverged(table: Table, lost: Collection[int]) -> bool:
    """Whether the last read of some server has one of these writes."""
    lists = (reads[-1].values for reads in values.last_reads(table).values())
    return any(listed & values.as_ranges(lost) for listed in lists)


@derived
def splits(table: Table) -> list[Split]:
    """Applies rule 3."""
    return [
        split
        for since, until, primary in replicas.primaries(table)
        for host in table.run.voters
        if primary not in ("", host)
        for span in (table.when("leads", of=host).sure | _denials(table, host, primary)).within(since, until)
        for split in _split(table, primary, host, *span)
    ]


@derived
def _unpromoted(table: Table, host: str) -> Intervals:
    """When no promotion of this host, however late its report, explains a write."""
    tenures = replicas.primaries(table).where(lambda primary: primary == host)
    return ALWAYS - Intervals((since - table.run.convergence_ns, until) for since, until in tenures)


@derived
def _replicas_take_writes(table: Table) -> bool:
    return any(
        ok.time < table.when("leads", of=ok.server).may.first_from(-FOREVER)
        and ok.time in _unpromoted(table, ok.server)
        for ok in writes.acknowledgements(table)
        if ok.server
    )


@derived
def _denials(table: Table, host: str, primary: str) -> Intervals:
    """Applies rule 4: the time around such writes, from the primary's last acknowledged write before each."""
    denying = _unpromoted(table, host) - table.when("leads", of=host).sure - replicas.lost(table, primary)
    times = [ok.time for ok in writes.acknowledgements(table) if ok.server == host and ok.time in denying]
    if not times or _replicas_take_writes(table):
        return NEVER
    attempts, spans = writes.attempts(table, -FOREVER, times[-1]), []
    rivals = [invoke.time for invoke, ok in attempts if ok and (ok.type, ok.server) == ("ok", primary)]
    for time in times:
        earlier = rivals[: bisect_left(rivals, time)][-2:]  # the last one may overlap this write
        spans.append((min(earlier, default=time), time + table.run.client_timeout_ns))
    return Intervals(spans) & _unpromoted(table, host)


def _split(table: Table, primary: str, host: str, since: int, until: int) -> Iterator[Split]:
    leads_again_at = table.when("leads", of=host).may.first_from(_gap_after(table, host, until))
    answered = [(invoke, ok) for invoke, ok in writes.attempts(table, since, until) if ok and ok.type == "ok"]
    if new := min((ok for _, ok in answered if ok.server == primary), key=lambda op: op.index, default=None):
        old = [ok for invoke, ok in answered if ok.server == host and invoke.index > new.index]
        if old := sorted((ok for ok in old if ok.time < leads_again_at), key=lambda op: op.index):
            pauses = (one.effects.get(Fact("paused", host), Extent()) for one in table.faults if not one.value.process)
            yield Split(new, old, union(pause.sure for pause in pauses).within(new.time, old[-1].time).length_ns)


def _gap_after(table: Table, host: str, time: int) -> int:
    gaps = table.when("leads", of=host).may.gaps(time, FOREVER)
    return gaps[0][0] if gaps else FOREVER


def _reconnect_wait_s(table: Table) -> float:
    served, deadline_ns = writes.served(table), table.run.convergence_ns
    waits = ((since, until) for since, until in writes.waits_of_application(table) if until - since > deadline_ns)
    return seconds(
        max((end - start for start, end in waits if served.within(start, end).length_ns > deadline_ns), default=0)
    )


class FailoverCost(msgspec.Struct, frozen=True, omit_defaults=True):
    """The figures of one run, or of many.  Counts add up, and times are the longest."""

    settings: Replication
    acknowledged: Count = 0
    lost: Count = 0
    """Of the `acknowledged` writes, in the runs in which the primary was read at the end."""
    uncounted: Count = 0
    """The number of other runs with writes."""
    windows: Count = 0
    window_s: Seconds = 0.0
    diverged: bool = False
    """Whether another server still has some of the lost writes."""
    own_loss: bool = False
    """Whether a primary lost some of them in a restart."""
    splits: Count = 0
    two_primaries_s: Seconds = 0.0
    not_rejoined: tuple[str, ...] = ()
    """The members that may have diverged, and had not rejoined after full recovery."""
    read_only: bool = False
    """Whether that left the primary with fewer replicas than it needs to acknowledge a write."""
    reconnect_wait_s: Seconds = 0.0
    """The longest wait of the application's client in which servers took writes for more than `convergence` allows."""

    @classmethod
    def of(cls, table: Table) -> FailoverCost | None:
        """Measures a run; None unless it has `replication`."""
        if (settings := table.run.replication) is None:
            return None
        acknowledged, lost = values.of(table).acknowledged, {one for loss in losses(table) for one in loss.values}
        spans, is_known = windows(table, lost), bool(lost) or is_counted(table)
        healed = Intervals([(table.shutdown_at, table.stopping_at)]) - table.when(*EFFECTS).may
        gone = tuple(host for _, end in healed.spans[-1:] for host in table.hosts("diverged", end - 1, end))
        return cls(
            Replication(**msgspec.structs.asdict(settings)),  # results do not use the history's keys
            acknowledged=len(acknowledged) if is_known else 0,
            lost=len(lost),
            uncounted=int(bool(acknowledged) and not is_counted(table)),
            windows=len(spans),
            window_s=max((window.length_s for window in spans), default=0.0),
            own_loss=any(is_own_loss(table, window, lost) for window in spans),
            diverged=has_diverged(table, lost),
            splits=len(splits(table)),
            two_primaries_s=max((split.length_s for split in splits(table)), default=0.0),
            not_rejoined=gone,
            read_only=bool(gone) and len(table.run.voters) - len(gone) <= settings.replicas_required,
            reconnect_wait_s=_reconnect_wait_s(table),
        )

    @property
    def is_harmed(self) -> bool:
        """Whether there is more to say than that no write was lost."""
        return bool(self.lost or self.uncounted or self.splits or self.not_rejoined or self.reconnect_wait_s)

    def __add__(self, other: FailoverCost | None) -> FailoverCost:
        if other is None:
            return self
        counts = ("acknowledged", "lost", "uncounted", "windows", "splits")
        fields = {name: getattr(self, name) + getattr(other, name) for name in counts}
        greatest = ("window_s", "two_primaries_s", "diverged", "own_loss", "read_only", "reconnect_wait_s")
        fields |= {name: max(getattr(self, name), getattr(other, name)) for name in greatest}
        hosts = tuple(sorted({*self.not_rejoined, *other.not_rejoined}))
        return FailoverCost(self.settings, not_rejoined=hosts, **fields)

    def describe(self, reported_codes: Collection[str] = ()) -> str:
        """Returns sentences for a headline, less those that the violations with these codes say already.

        >>> FailoverCost(Replication(loss_setting="WAIT"), 900, 102, windows=1, window_s=8.2).describe()
        'Lost 102 of 900 acknowledged writes in a window of 8.20 s (configure WAIT to reduce this).'
        """
        return " ".join(self.sentences(reported_codes))

    def sentences(self, reported_codes: Collection[str] = ()) -> list[str]:
        """Returns the sentences of `describe`. Any harm comes first."""
        return [f"{impact}{details}." for impact, details in self._sentences(reported_codes)]

    def describe_briefly(self) -> str:
        """Returns `describe`, without the windows and the advice."""
        return " ".join(f"{impact}." for impact, _ in self._sentences(()))

    def _sentences(self, reported_codes: Collection[str]) -> Iterator[tuple[str, str]]:
        settings = self.settings
        if self.lost and "lost-write" not in reported_codes:
            loss, length = describe_loss(self.lost, self.acknowledged, self.diverged, self.windows, self.window_s)
            yield loss, length + (OWN_LOSS if self.own_loss else advice(settings.loss_setting))
        if self.uncounted:
            runs = f" in {plural(self.uncounted, 'run')}" if self.acknowledged else ""
            yield f"Lost writes could not be counted{runs}", ", because no primary answered the final read"
        if self.splits and "two-primaries" not in reported_codes:
            length = f"{f'{self.splits:,} times, for up to' if self.splits > 1 else 'for'}"
            split = f"Two primaries accepted writes {length} {format_duration(self.two_primaries_s)}"
            yield split, advice(settings.fencing_setting)
        if self.not_rejoined:
            remedy = f" (configure {settings.rewind_setting} to allow this)" if settings.rewind_setting else ""
            yield f"{join_with_and(list(self.not_rejoined))} did not rejoin after a failover", remedy
        if self.read_only:
            yield "The primary was left with too few replicas to accept writes", ""
        if self.reconnect_wait_s and "did-not-reconnect" not in reported_codes:
            wait = f"The application could not write for {format_duration(self.reconnect_wait_s)}"
            yield wait, ", although the primary accepted writes (check how the application finds the primary)"
        if self.acknowledged and not (self.lost or self.uncounted):
            yield f"None of {plural(self.acknowledged, 'acknowledged write')} was lost", ""


def describe_loss(lost: int, acknowledged: int, diverged: bool, windows: int, window_s: float) -> tuple[str, str]:
    """Returns a sentence on lost writes, without its period, in two parts: how many, and for how long."""
    loss = f"Lost {lost:,} of {plural(acknowledged, 'acknowledged write')}"
    if diverged:
        loss += " on the primary (the servers diverged)"
    if windows > 1:
        return loss, f" in {windows:,} windows of up to {format_duration(window_s)}"
    return loss, f" in a window of {format_duration(window_s)}"


def advice(setting: str) -> str:
    """Returns the words, after a space, that name a setting which would limit the damage; or nothing."""
    return f" (configure {setting} to reduce this)" if setting else ""
