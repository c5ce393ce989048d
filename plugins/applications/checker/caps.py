"""Decides whether an application's list may be capped, in which case a missing value proves no loss.

A list was complete if it was longer at another time. So only a list that ends at its greatest length is suspect:

    the oldest N      1 2 3    1 2 3    1 2 3      it stops growing, as it does if a worker stalls
    the newest N      1 2 3    2 3 4    3 4 5      values leave while others arrive
    any N             1 2 3    1 3 4    1 4 5

A worker can die at any length, and at any time after a fault. But people choose round numbers for caps. So a list that
stops growing counts as complete unless its length is round, or it stopped before the first fault.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.ledger import Write
from onethrone.plugins.applications.checker import delivery
from onethrone.plugins.applications.checker.observations import ListSeries, series

ONSET_NS: Final = 3_000_000_000
"""A fault can hit a write that was acknowledged this long before it."""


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
    last = lists.observations[-1]
    # In a response that is not JSON, stray numbers add to the size.
    is_round = _is_round(last.size) or _is_round(last.values.length_ns + len(last.repeats))
    if waiting and (is_round or not _stopped_after_fault(table, name, waiting[0])):
        return position
    lacks_oldest = writes[0].value not in lists.first_seen
    if lacks_oldest or (not lists.has_polls and not waiting and is_round):
        return position
    return None


def _is_round(size: int) -> bool:
    """Returns True for the lengths at which APIs commonly cut off their answers. `LRANGE 0 1000` returns 1,001.

    >>> [size for size in (128, 150, 256, 301, 350, 999, 1001, 1100, 3000) if _is_round(size)]
    [150, 256, 999, 1001, 3000]
    """
    digits = str(size).rstrip("0")
    if size % 50 == 0 and (len(digits) == 1 or digits in ("12", "15", "25", "75")):
        return True
    is_off_by_one = any(near % 100 == 0 and str(near).rstrip("0") in ("1", "2", "5") for near in (size - 1, size + 1))
    return is_off_by_one or size == 255 or (size >= 256 and size.bit_count() == 1)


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


def _stopped_after_fault(table: Table, name: str, first_missing: Write) -> bool:
    """Returns True if a fault had begun by the time that an application's list stopped growing."""
    lists, stopped_at = series(table, name), first_missing.answer.time
    if lists.has_polls:  # a worker with a backlog stopped later than its last write was sent
        stopped_at = max(stopped_at, lists.observations[lists.arrivals[-1][0]].answer.time)
    return any(fault.since < stopped_at + ONSET_NS for fault in table.faults)
