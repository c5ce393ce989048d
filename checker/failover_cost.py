"""Measures what a primary's failovers cost: lost writes and split brain (docs/checking.md, "Primaries").

Asynchronous replication can lose writes, and an old primary that is not fenced can keep accepting them. Both are
measured in every run with `replication`. They only fail the run if `durability` or `unique-leader` is enforced, and
only beyond the limits in `schema.Deadlines`.

The rules:

1.  An acknowledged write is *lost* if it is missing from a final read of the primary. Without such a read, nothing is
    counted. Writes that are only missing from a replica are checked by `catch-up`.
2.  Lost writes belong to the same *window* while they are at most twice the client timeout apart.
3.  A server is a second primary if it acknowledges a write that was sent after the new primary had acknowledged a
    write. It must have been primary without a break since the new primary's write was sent, so that a new promotion
    cannot be the explanation. Epochs are not used as proof.
4.  An old primary's write counts whatever role that server reports, provided that the new primary is not lost at the
    time, and that the old primary does not replace it within one failover deadline. This rule is skipped if a member
    that was never primary acknowledges writes, because the replicas may then be forwarding writes.

    n1 acknowledges    1  2 | 3  4  5  6  7            3 to 7 are lost, in one window
    n2 acknowledges         |       8  9  10  11       6 and 7 prove two primaries, from 8 to 7
                        partition   promotion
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


class LossWindow(NamedTuple):
    """Lost writes in close succession: their `acknowledgements`, and `since` when the first was sent, in ns."""

    since: int
    acknowledgements: list[Op]

    @property
    def length_s(self) -> float:
        """The time from sending the first lost write until the last lost write was acknowledged."""
        return seconds(self.acknowledgements[-1].time - self.since)


class SplitBrain(NamedTuple):
    """Proof of two primaries: the `new` primary's first acknowledgement, and the `old` primary's later ones."""

    new: Op
    old: list[Op]
    paused_ns: int
    """How long the old primary was paused during that time. Pausing only its agent does not count."""

    @property
    def length_s(self) -> float:
        """How long both primaries accepted writes."""
        return seconds(self.old[-1].time - self.new.time - self.paused_ns)


@derived
def primary_reads(table: Table) -> list[values.Listing]:
    """Returns the successful final reads that were answered by the server that was primary at the time."""
    return [
        read
        for read in values.final_reads(table)
        if read.answer.type == "ok" and read.answer.server == replicas.primaries(table).at(read.invoke.time)
        if read.invoke.time in table.when("leads", of=read.answer.server).may
    ]


def has_final_primary_read(table: Table) -> bool:
    """Returns True if the primary was read after the last fault, so that lost writes can be counted."""
    last = {read.answer.index for reads in values.last_reads(table).values() for read in reads}
    return any(read.answer.index in last for read in primary_reads(table))


@derived
def losses(table: Table) -> list[values.LostValues]:
    """Returns the committed values that are missing from each final read of the primary."""
    reads = {read.answer.index for read in primary_reads(table)}
    return [loss for loss in values.losses(table) if loss.read.index in reads]


def windows(table: Table, lost: Collection[int]) -> list[LossWindow]:
    """Groups the `lost` values into windows of writes acknowledged at most two client timeouts apart."""
    known, found = values.of(table), list[LossWindow]()
    for ok in sorted((known.acknowledged[value] for value in lost), key=lambda op: op.index):
        if not found or ok.time - found[-1].acknowledgements[-1].time > 2 * table.run.client_timeout_ns:
            found.append(LossWindow(known.tried[ok.value].time, []))
        found[-1].acknowledgements.append(ok)
    return found


def next_surviving_write(table: Table, window: LossWindow, lost: Collection[int]) -> Op | None:
    """Returns the acknowledgement of the first write that was sent after a window began and was not lost.

    The server that acknowledged it did not have the lost writes. Returns None if there is no such write.
    """
    known, first = values.of(table), window.acknowledgements[0]
    later = (ok for value, ok in known.acknowledged.items() if known.tried[value].index > first.index)
    return next((ok for ok in later if ok.server and ok.value not in lost), None)


def was_lost_in_restart(table: Table, window: LossWindow, lost: Collection[int]) -> bool:
    """Returns True if the primary lost a window's writes by restarting without its data, not by a failover.

    No replication setting would have saved these writes.
    """
    last = next((ok for ok in reversed(window.acknowledgements) if ok.server), None)
    kept = next_surviving_write(table, window, lost)
    if last is None or kept is None or kept.server != last.server or kept.time < last.time:
        return False
    return table.when("absent", of=kept.server).may.touches(last.time, kept.time)


def has_diverged(table: Table, lost: Collection[int]) -> bool:
    """Returns True if some server's last read still contains one of the `lost` values."""
    lists = (reads[-1].values for reads in values.last_reads(table).values())
    return any(listed & values.as_ranges(lost) for listed in lists)


@derived
def split_brains(table: Table) -> list[SplitBrain]:
    """Returns each period in which an old primary acknowledged writes after the new primary had begun to do so."""
    return [
        split
        for since, until, primary in replicas.primaries(table)
        for host in table.run.voters
        if primary not in ("", host)
        for span in (table.when("leads", of=host).sure | _unreported_primary_times(table, host, primary)).within(
            since, until
        )
        for split in _find_split_brain(table, primary, host, *span)
    ]


@derived
def _unpromoted(table: Table, host: str) -> Intervals:
    """Returns when `host` was neither the primary nor within one failover deadline of being reported as primary.

    At these times, a late report of a promotion cannot explain a write that the host acknowledged.
    """
    tenures = replicas.primaries(table).where(lambda primary: primary == host)
    return ALWAYS - Intervals((since - table.run.convergence_ns, until) for since, until in tenures)


@derived
def _replicas_take_writes(table: Table) -> bool:
    """Returns True if a member acknowledged a write before it was ever primary, which suggests forwarding."""
    return any(
        ok.time < table.when("leads", of=ok.server).may.first_from(-FOREVER)
        and ok.time in _unpromoted(table, ok.server)
        for ok in writes.acknowledgements(table)
        if ok.server
    )


@derived
def _unreported_primary_times(table: Table, host: str, primary: str) -> Intervals:
    """Returns the times around the writes that `host` acknowledged without reporting that it was primary.

    Each span starts at an earlier write that the real `primary` acknowledged, so that it contains the proof of a split
    brain. The result is empty if replicas seem to forward writes.
    """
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


def _find_split_brain(table: Table, primary: str, host: str, since: int, until: int) -> Iterator[SplitBrain]:
    """Yields one split brain if `host` acknowledged a write that was sent after `primary` had acknowledged a write.

    Only writes between `since` and `until`, in ns, are considered.
    """
    leads_again_at = table.when("leads", of=host).may.first_from(_gap_after(table, host, until))
    answered = [(invoke, ok) for invoke, ok in writes.attempts(table, since, until) if ok and ok.type == "ok"]
    new = min((ok for _, ok in answered if ok.server == primary), key=lambda op: op.index, default=None)
    if new is None:
        return
    later = [ok for invoke, ok in answered if ok.server == host and invoke.index > new.index]
    old = sorted((ok for ok in later if ok.time < leads_again_at), key=lambda op: op.index)
    if old:
        pauses = (
            fault.effects.get(Fact("paused", host), Extent()) for fault in table.faults if not fault.value.process
        )
        yield SplitBrain(new, old, union(pause.sure for pause in pauses).within(new.time, old[-1].time).length_ns)


def _gap_after(table: Table, host: str, time: int) -> int:
    """Returns the first instant from `time` on at which `host` was certainly not primary, or `FOREVER`."""
    gaps = table.when("leads", of=host).may.gaps(time, FOREVER)
    return gaps[0][0] if gaps else FOREVER


def _reconnect_wait_s(table: Table) -> float:
    """Returns the application's longest write outage during which the servers were working, or 0.

    An outage counts only if the servers accepted other clients' writes for longer than the failover deadline during it.
    """
    served, deadline_ns = writes.served(table), table.run.convergence_ns
    waits = ((since, until) for since, until in writes.waits_of_application(table) if until - since > deadline_ns)
    return seconds(
        max((end - start for start, end in waits if served.within(start, end).length_ns > deadline_ns), default=0)
    )


class FailoverCost(msgspec.Struct, frozen=True, omit_defaults=True):
    """What failovers cost in one run, or in many. Adding two costs sums the counts and keeps the longest times."""

    settings: Replication
    acknowledged: Count = 0
    lost: Count = 0
    """How many of the `acknowledged` writes were lost, in the runs whose primary was read at the end."""
    uncounted: Count = 0
    """The number of runs that had writes but no final read of the primary."""
    windows: Count = 0
    """The number of windows of lost writes. `window_s` is the length of the longest."""
    window_s: Seconds = 0.0
    diverged: bool = False
    """Whether another server still has some of the lost writes."""
    own_loss: bool = False
    """Whether a primary lost some of the writes by restarting without its data."""
    splits: Count = 0
    """The number of split brains. `two_primaries_s` is the length of the longest."""
    two_primaries_s: Seconds = 0.0
    not_rejoined: tuple[str, ...] = ()
    """The members that may have diverged, and had not rejoined after full recovery."""
    read_only: bool = False
    """Whether the members in `not_rejoined` left the primary with too few replicas to accept writes."""
    reconnect_wait_s: Seconds = 0.0
    """The application's longest write outage in which servers accepted writes for over a failover deadline."""

    @classmethod
    def of(cls, table: Table) -> FailoverCost | None:
        """Measures the cost of a run's failovers, or returns None if the run has no primary and replicas."""
        if (settings := table.run.replication) is None:
            return None
        acknowledged, lost = values.of(table).acknowledged, {value for loss in losses(table) for value in loss.values}
        spans, is_known = windows(table, lost), bool(lost) or has_final_primary_read(table)
        healed = Intervals([(table.shutdown_at, table.stopping_at)]) - table.when(*EFFECTS).may
        gone = tuple(host for _, end in healed.spans[-1:] for host in table.hosts("diverged", end - 1, end))
        return cls(
            Replication(**msgspec.structs.asdict(settings)),  # results do not use the history's keys
            acknowledged=len(acknowledged) if is_known else 0,
            lost=len(lost),
            uncounted=1 if acknowledged and not has_final_primary_read(table) else 0,
            windows=len(spans),
            window_s=max((window.length_s for window in spans), default=0.0),
            own_loss=any(was_lost_in_restart(table, window, lost) for window in spans),
            diverged=has_diverged(table, lost),
            splits=len(split_brains(table)),
            two_primaries_s=max((split.length_s for split in split_brains(table)), default=0.0),
            not_rejoined=gone,
            read_only=bool(gone) and len(table.run.voters) - len(gone) <= settings.replicas_required,
            reconnect_wait_s=_reconnect_wait_s(table),
        )

    @property
    def is_harmed(self) -> bool:
        """Whether there are lost or uncounted writes, a split brain, or a failure to rejoin or reconnect."""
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
        """Describes the cost for a headline, leaving out what violations with the `reported_codes` already say.

        >>> FailoverCost(Replication(loss_setting="WAIT"), 900, 102, windows=1, window_s=8.2).describe()
        'Lost 102 of 900 acknowledged writes in a window of 8.20 s (configure WAIT to reduce this).'
        """
        return " ".join(self.sentences(reported_codes))

    def sentences(self, reported_codes: Collection[str] = ()) -> list[str]:
        """Returns the sentences of `describe` as a list, with the bad news first."""
        return [f"{impact}{details}." for impact, details in self._sentences(reported_codes)]

    def describe_briefly(self) -> str:
        """Describes the cost without the windows of lost writes and without advice."""
        return " ".join(f"{impact}." for impact, _ in self._sentences(()))

    def _sentences(self, reported_codes: Collection[str]) -> Iterator[tuple[str, str]]:
        """Yields each sentence as (impact, details), without a period, skipping what `reported_codes` already cover."""
        settings = self.settings
        if self.lost and "lost-write" not in reported_codes:
            loss, length = describe_loss(self.lost, self.acknowledged, self.diverged, self.windows, self.window_s)
            yield loss, length + (OWN_LOSS if self.own_loss else advice(settings.loss_setting))
        if self.uncounted:
            runs = f" in {plural(self.uncounted, 'run')}" if self.acknowledged else ""
            yield f"Lost writes could not be counted{runs}", ", because no primary answered the final read"
        if self.splits and "two-primaries" not in reported_codes:
            length = f"{self.splits:,} times, for up to" if self.splits > 1 else "for"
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
            yield f"No acknowledged write was lost ({self.acknowledged:,} checked)", ""


def describe_loss(lost: int, acknowledged: int, diverged: bool, windows: int, window_s: float) -> tuple[str, str]:
    """Describes lost writes in two parts, without a period: how many were lost, and over how much time."""
    loss = f"Lost {lost:,} of {plural(acknowledged, 'acknowledged write')}"
    if diverged:
        loss += " on the primary (the servers diverged)"
    if windows > 1:
        return loss, f" in {windows:,} windows of up to {format_duration(window_s)}"
    return loss, f" in a window of {format_duration(window_s)}"


def advice(setting: str) -> str:
    """Returns " (configure SETTING to reduce this)", or "" if `setting` is empty."""
    return f" (configure {setting} to reduce this)" if setting else ""
