"""Measures each application's downtime next to the cluster's (docs/applications.md).

An *outage* is a time in which requests were sent to an application, and none succeeded. The cluster has *recovered*
once it accepts the writes of Onethrone's own clients again:

    cluster        ok ok  x  x  x  x  ok ok ok ok ok ok ok ok ok ok
    application    ok ok  x  x  x  x  x  x  x  x  x  x  x  x  ok ok
    outage               |<-- cluster ->|<---- application ---->|
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from onethrone.checker.facts import applications, writes
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.facts.writes import Attempt
from onethrone.checker.guarantees import application_writes

OUTAGE_MIN_NS: Final = 1_000_000_000
"""A shorter time without a successful request is not listed as an outage."""


class ApplicationOutage(msgspec.Struct, frozen=True):
    """A time in which no request to an application succeeded. Times are in ns since the start of the run."""

    since: int
    until: int
    is_over: bool
    """False if the application had not recovered when the run ended."""
    cluster_recovered_at: int
    """From when the cluster was serving. It equals `since` if the cluster had no outage, and is at most `until`."""
    is_failover: bool
    """Whether another server became the leader during the outage."""
    faults: tuple[str, ...]
    """The ids of the faults that were active when it began."""
    error: str
    """The most common error of its requests, or "" if they only hung."""


class ApplicationSummary(msgspec.Struct, frozen=True):
    """What happened to one application during a run. `Verdict.applications` has one for each application."""

    name: str
    succeeded: int
    failed: int
    """The number of requests that were refused, got an error or got no answer."""
    lost: int | None
    """The number of acknowledged writes that are missing at the end. None if they were not counted."""
    duplicated: int | None
    outages: list[ApplicationOutage]


def summaries(table: Table) -> list[ApplicationSummary]:
    """Returns a summary of each of the run's applications."""
    return [_summary(table, name) for name in table.run.applications]


def _summary(table: Table, name: str) -> ApplicationSummary:
    """Counts an application's requests by outcome, and lists its outages."""
    requests = applications.requests(table, name)
    succeeded = sum(1 for request in requests if request.is_ok)
    lost, duplicated = application_writes.lost_writes(table, name), application_writes.duplicate_writes(table, name)
    return ApplicationSummary(
        name,
        succeeded,
        len(requests) - succeeded,
        None if lost is None else len(lost),
        None if duplicated is None else len(duplicated),
        outages(table, name),
    )


@derived
def outages(table: Table, name: str) -> list[ApplicationOutage]:
    """Returns an application's outages after its first successful request, by time."""
    requests = applications.requests(table, name)
    found = []
    for since, until, is_over in _gaps(requests):
        served = writes.served(table.written)
        unserved = [gap for gap in served.gaps(since, until) if gap[1] - gap[0] >= OUTAGE_MIN_NS]
        answers = [one.answer for one in requests if since <= one.invoke.time < until and one.answer]
        errors = Counter(answer.error for answer in answers if answer.error)
        outage = ApplicationOutage(
            since,
            until,
            is_over,
            cluster_recovered_at=unserved[-1][1] if unserved else since,
            is_failover=len(table.hosts("leads", since - OUTAGE_MIN_NS, until)) > 1,
            faults=tuple(fault.name for fault in table.faults_at(since + OUTAGE_MIN_NS // 2)),
            error=next((error for error, _ in errors.most_common(1)), ""),
        )
        found.append(outage)
    return found


def _gaps(requests: Sequence[Attempt]) -> Iterator[tuple[int, int, bool]]:
    """Yields the start and end of each long time without a success, and whether a success ended it."""
    successes = sorted(request.answer.time for request in requests if request.answer and request.is_ok)
    if not successes:
        return
    end = max((request.answer or request.invoke).time for request in requests)
    for number, (since, until) in enumerate(zip(successes, [*successes[1:], end], strict=True), 1):
        if until - since >= OUTAGE_MIN_NS:
            yield since, until, number < len(successes)
