"""What failovers cost: lost writes, and two primaries."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations, pairwise
from math import inf

from tests.checker.referee.primaries.deadlines import Finding, periods
from tests.checker.referee.primaries.moments import POLL_S, Moment, Run, Write


def final_read(run: Run) -> list[list[int]] | None:
    """The ranges of values that the primary had in the end, if it answered."""
    for op in reversed(run.ops):
        if (op["f"], op["type"]) == ("read-all", "ok"):
            moment = run.at(op["time"])
            if op["server"] == moment.primary and moment.primary in moment.leading:
                return list(op["value"])
    return None


def lost(run: Run) -> list[Write]:
    ranges = final_read(run)
    if ranges is None:
        return []
    kept = {value for first, last in ranges for value in range(first, last + 1)}
    return [write for write in run.acknowledged if write.value not in kept]


def lost_writes(run: Run) -> Iterator[Finding]:
    if not (writes := lost(run)):
        return
    windows = [[writes[0]]]
    for before, write in pairwise(writes):
        if write.answered_at - before.answered_at > 2 * run.value["client_timeout_s"]:
            windows.append([])
        windows[-1].append(write)
    sizes = {"lost_writes": len(writes), "lost_writes_s": max(one[-1].answered_at - one[0].sent_at for one in windows)}
    is_within = [size <= run.bounds[limit] for limit, size in sizes.items() if limit in run.bounds]
    yield Finding("lost-write", is_tolerated=bool(is_within) and all(is_within))


def two_primaries(run: Run) -> Iterator[Finding]:
    """An old primary acknowledges a write that was sent after the new one had acknowledged one."""
    for host in run.members:

        def rival(moment: Moment, host: str = host) -> str:
            return moment.primary if host in moment.leading and moment.primary != host else ""

        for period in periods(run, rival):
            writes = [write for write in run.acknowledged if period[0].since <= write.sent_at < period[-1].until]
            since = min((write.answered_at for write in writes if write.server == period[0].primary), default=inf)
            if late := [write.answered_at for write in writes if write.server == host and write.sent_at > since]:
                paused_s = sum(
                    min(moment.until, late[-1]) - max(moment.since, since)
                    for moment in run.within(since, late[-1])
                    if host in moment.faults.paused - moment.faults.frozen_agents
                )
                is_within = late[-1] - since - paused_s <= run.bounds.get("two_primaries_s", -1)
                yield Finding("two-primaries", is_tolerated=is_within)


def two_promotions(run: Run) -> Iterator[Finding]:
    """Under a lock, a replica is promoted while another promoted replica leads, and no fault explains that."""
    promotions = [moment for moment in run.moments if moment.promoted and run.holds_lock]
    for first, second in combinations(promotions, 2):
        pair = frozenset([first.promoted, second.promoted])
        if len(pair) < 2 or any(first.promoted not in one.leading for one in run.within(first.since, second.since)):
            continue
        before = run.within(first.since - run.settings["ttl_s"], second.since)
        is_lasting = all(pair <= moment.leading for moment in run.within(second.since, second.since + POLL_S))
        is_clear = second.since - first.since < POLL_S or is_lasting  # Otherwise one poll may just have been late.
        if is_clear and not any(moment.faults.touches(pair | run.coordinators) for moment in before):
            yield Finding("two-promotions")
