"""Enters the writes to the user's applications into the ledger, with the proven cause of each loss.

We cannot see what an application sends to the cluster. So the only evidence is what became of the writes that
Onethrone's own clients sent to the same leader. Servers replicate in order, and a failover loses only the last writes:

    our writes to n1          kept        kept       lost       lost    | n1 is replaced
    missing from its list            a          b          c          d |

    a   the application's loss: n1 would have kept the write, as it kept a later one
    c   the cluster's loss, provided that the application could reach n1 and no other leader
    b   cause unknown, and the same for d
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from onethrone.checker.facts.fact import ON_HOSTS, ON_LINKS
from onethrone.checker.facts.intervals import ALWAYS, NEVER, Intervals, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model import ledger
from onethrone.checker.model.ledger import Account, Write
from onethrone.checker.violations import client_writes
from onethrone.plugins.applications.checker import recovery_rules as rules
from onethrone.plugins.applications.checker import requests as applications
from onethrone.plugins.applications.checker.ops import (
    APPLICATION_WRITE,
)
from onethrone.plugins.applications.checker.recovery_rules import ROLE_LAG_NS, TestedApplication
from onethrone.plugins.applications.checker.requests import FinalList
from onethrone.plugins.applications.checker.run_part import applications_of

APPLICATION: Final = "application"
"""The cause of a loss that provably happened outside the cluster."""
SAME_TIME_NS: Final = 1_000_000_000
"""Writes that are at most this far apart count as written at the same time. The built-in clients write more often."""
NEAR_FAULT_NS: Final = 3_000_000_000
"""A gap in a list that begins or ends this close to a fault may be due to that fault, and not to paging."""
PAGE_MULTIPLE: Final = 50
"""Page sizes are usually a multiple of this number, or a power of two."""


@derived
def account(table: Table, name: str) -> Account:
    """Returns the record of each write that an application acknowledged or stored twice."""
    listed = applications.final_list(table, name)
    repeats = set(listed.repeats if listed else ())
    writes = [
        Write(one.invoke.value, one.invoke, one.answer or one.invoke, "unverified", is_acknowledged=one.is_ok)
        for one in applications.requests(table, name)
        if one.invoke.f == APPLICATION_WRITE and (one.is_ok or one.invoke.value in repeats)
    ]
    if listed is not None:
        is_complete = not _looks_paged(table, [write for write in writes if write.is_acknowledged], listed)
        may_be_capped = has_page_size(listed)
        for write in writes:
            if write.value in repeats:
                write.fate = "duplicated"
            elif write.value in listed.values:
                write.fate = "found"
            elif is_complete:
                write.fate, write.cause = "lost", _cause(table, name, write, may_be_capped)
    return Account("application-writes", name, writes)


def has_page_size(listed: FinalList) -> bool:
    """Returns True if a list has a length at which APIs commonly cut off their answers."""
    count = listed.values.length_ns + len(listed.repeats)
    return count > 0 and (count % PAGE_MULTIPLE == 0 or count.bit_count() == 1)


def _looks_paged(table: Table, acknowledged: Sequence[Write], listed: FinalList) -> bool:
    """Returns True if an application's final list looks like one page of a longer list, and not like data loss.

    It looks so if it lacks the oldest or the newest writes, and has a typical page size or ends far from any fault.
    Other writes may be missing too, because the cluster can lose writes within the page.
    """
    kept_at = [write.request.time for write in acknowledged if write.value in listed.values]
    if not kept_at:
        return False
    ends = []
    if acknowledged[-1].request.time > kept_at[-1]:
        ends.append(kept_at[-1])
    if acknowledged[0].value not in listed.values:
        ends.append(kept_at[0])
    steps_at = rules.steps_at(table)
    return any(has_page_size(listed) or all(abs(time - end) > NEAR_FAULT_NS for time in steps_at) for end in ends)


# ---- who lost a write ------------------------------------------------------------------------------------------------


def _cause(table: Table, name: str, write: Write, may_be_capped: bool) -> str:
    """Returns who provably lost a write. A list that `may_be_capped` proves nothing against the application."""
    since, until = write.request.time, write.answer.time + 1
    # A server may accept writes shortly before it reports that it leads, and for as long as its role is unknown.
    if not client_writes.account(table).counts.is_verified or _has_unknown_roles(table, since, until):
        return ledger.UNKNOWN
    leaders = table.hosts("leads", since, until + ROLE_LAG_NS)
    reachable = [host for host in leaders if _unreachable(table, name, host).gaps(since, until)]
    if reachable and not any(_losing(table, name, host).gaps(since, until) for host in reachable):
        return ledger.CLUSTER
    if may_be_capped or _near_own_losses(table).touches(since, until):
        return ledger.UNKNOWN
    return APPLICATION if all(_kept_later_write(table, host, since, until) for host in leaders) else ledger.UNKNOWN


def _has_unknown_roles(table: Table, since: int, until: int) -> bool:
    """Returns True if we do not know all leaders in a period. With groups, we do not know which group was written."""
    return table.written is not table or table.when("booting", "assumed").may.touches(since, until)


def _kept_later_write(table: Table, host: str, since: int, until: int) -> bool:
    """Returns True if each time that a server led during a write, it went on to acknowledge a write that it kept."""
    kept = _kept_spans(table, host)
    position = bisect_left(kept, (until, 0))
    tenures = table.when("leads", of=host).may.overlapping(since, until + ROLE_LAG_NS)
    return position < len(kept) and all(kept[position][1] <= ended for _, ended in tenures)


def _own_writes(table: Table, host: str) -> list[Write]:
    """Returns the writes of Onethrone's own clients that a server acknowledged, in the order of its answers."""
    return [one for one in client_writes.account(table).writes if one.is_acknowledged and one.answer.server == host]


@derived
def _kept_spans(table: Table, host: str) -> list[tuple[int, int]]:
    """Returns when each of our own writes that a server kept was sent and acknowledged, sorted, in ns."""
    return sorted((one.request.time, one.answer.time) for one in _own_writes(table, host) if one.fate == "found")


@derived
def _near_own_losses(table: Table) -> Intervals:
    """Returns the times around our own missing writes. A cluster with a bug need not lose its writes in order."""
    missing = (one for one in client_writes.account(table).writes if one.value in client_writes.missing(table))
    return Intervals((one.request.time - SAME_TIME_NS, one.answer.time + SAME_TIME_NS) for one in missing)


@derived
def _losing(table: Table, name: str, host: str) -> Intervals:
    """Returns when a server acknowledged and lost all of our own writes, and an application was free to reach it."""
    losing = Intervals(
        (earlier.answer.time, later.answer.time)
        for earlier, later in pairwise(_own_writes(table, host))
        if earlier.fate == later.fate == "lost" and later.request.time - earlier.answer.time <= SAME_TIME_NS
    )
    hosts = _senders(table, name) | {host}
    links = union(extent.may for fact, extent in table.rows(*ON_LINKS) if {fact.host, fact.peer} <= hosts)
    return losing - links - table.when(*ON_HOSTS, "unknown", "no-clients", "service-down", of=hosts).may


@derived
def _unreachable(table: Table, name: str, host: str) -> Intervals:
    """Returns when a server certainly received nothing from an application or its proxies."""
    drops = {fact.peer: extent.sure for fact, extent in table.rows("drops") if fact.host == host}
    return ALWAYS - union(ALWAYS - drops.get(sender, NEVER) for sender in _senders(table, name))


def _senders(table: Table, name: str) -> frozenset[str]:
    """Returns the hosts through which an application's writes may travel to the cluster."""
    entry = applications_of(table.run)[name]
    if entry.behind_service:  # we do not know where it runs
        return frozenset(table.run.ensemble)
    return rules.proxies(table, TestedApplication(name, entry.host)) | {entry.host}
