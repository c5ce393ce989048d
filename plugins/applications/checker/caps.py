"""Decides whether an application's list may be capped, in which case a missing value proves no loss.

A list was complete if it was longer at another time. So only a list that ends at its greatest length is suspect:

    the oldest N      1 2 3    1 2 3    1 2 3      it stops growing, as it does if a worker stalls
    the newest N      1 2 3    2 3 4    3 4 5      values leave while others arrive
    any N             1 2 3    1 3 4    1 4 5

A list that stops growing counts as complete only if it stopped just as a fault hit, and its length is not round.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from onethrone.checker.facts.fact import ON_HOSTS, ON_LINKS
from onethrone.checker.facts.intervals import FOREVER, Intervals, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.ledger import Write
from onethrone.plugins.applications.checker import delivery
from onethrone.plugins.applications.checker.observations import ListSeries, series
from onethrone.plugins.applications.checker.run_part import applications_of

ONSET_NS: Final = 500_000_000
"""How close to the start of a fault a list must stop growing. A cap is rarely reached at just that moment."""
FIRST_ERROR_NS: Final = 3_000_000_000
"""How long a link that loses only some replies may take to cause an error."""


@derived
def full_from(table: Table, name: str) -> int | None:
    """Returns the position of the first observation that may have left out stored values, or None if none did."""
    lists, writes = series(table, name), delivery.acknowledged(table, name)
    if lists.is_lookup or not lists.first_seen or not writes:
        return None
    positions = (_expires_from(lists), _plateau_from(table, name))
    return min((position for position in positions if position is not None), default=None)


def _plateau_from(table: Table, name: str) -> int | None:
    """Returns where a list reached its final and greatest length, if a cap at that length explains missing values."""
    lists, writes = series(table, name), delivery.acknowledged(table, name)
    sizes = [one.size for one in lists.observations]
    if sizes[-1] < max(sizes):
        return None
    position = sizes.index(sizes[-1])
    full_at, last_at = lists.observations[position].answer.time, lists.observations[-1].asked_at
    if any(gone.until >= full_at for gone in lists.vanished.values()):
        return position
    waiting = [write for write in writes if write.value > lists.newest and write.answer.time < last_at]
    if waiting and (_is_round(sizes[-1]) or not _stopped_at_fault(table, name, waiting[0])):
        return position
    lacks_oldest = writes[0].value not in lists.first_seen
    if lacks_oldest or (not lists.has_polls and not waiting and _is_round(sizes[-1])):
        return position
    return None


def _is_round(size: int) -> bool:
    """Returns True for the lengths at which APIs commonly cut off their answers."""
    return size % 50 == 0 or (size >= 256 and size.bit_count() == 1)


def _expires_from(lists: ListSeries) -> int | None:
    """Returns where a list began to drop its oldest values, as one that is limited by age or bytes does, or None.

    A list that drops all of its values at once was wiped.
    """
    last = lists.observations[-1].values
    for position, (earlier, later) in enumerate(pairwise(lists.observations), start=1):
        if earlier.values and later.values:
            oldest = earlier.values.spans[0][0]
            if oldest < later.values.spans[0][0] <= earlier.newest and oldest not in last:
                return position
    return None


def _stopped_at_fault(table: Table, name: str, first_missing: Write) -> bool:
    """Returns True if a fault or an exit hit the application just as its list stopped growing."""
    lists = series(table, name)
    arrived = (one.request.time for one in delivery.acknowledged(table, name) if one.value <= lists.newest)
    since, until = max(arrived, default=0), first_missing.answer.time
    if lists.has_polls and (position := lists.arrivals[-1][0]):
        # A worker with a backlog stopped later than its last write was sent.
        previous_at = lists.observations[position - 1].asked_at
        if previous_at > until:
            since, until = previous_at, lists.observations[position].answer.time
    return _hits(table.written, name).touches(since, until)


def _hits(table: Table, name: str) -> Intervals:
    """Returns the moments at which an application's connections to the leader may have broken."""
    own = delivery.used_hosts(table, name)
    # A program must answer `read_all` with everything, so a cap is a less likely explanation than for a service.
    margin_ns = FIRST_ERROR_NS if applications_of(table.run)[name].kind == "program" else ONSET_NS
    links = [(fact.kind, extent) for fact, extent in table.rows(*ON_LINKS) if own & {fact.host, fact.peer}]
    faults = [table.when(*ON_HOSTS, "service-down", of=own), *(extent for _, extent in links)]
    moments = [since for extent in faults for since, _ in (*extent.may, *extent.sure)]
    for fact, extent in table.rows("leads"):
        moments += [until for _, until in (*extent.sure, *extent.recorded) if until < FOREVER]
        starts = (since for since, _ in table.when(*ON_HOSTS, of=fact.host).may)
        moments += [since for since in starts if extent.may.touches(since, since)]
    lossy = union(extent.may for kind, extent in links if kind == "degraded")
    spans = [(time - margin_ns, time + margin_ns) for time in moments]
    return Intervals([*spans, *((since - margin_ns, since + FIRST_ERROR_NS + margin_ns) for since, _ in lossy)])
