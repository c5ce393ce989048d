"""The time that a restarted server gets for its boot, before a deadline of a guarantee begins to run."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from tests.checker.referee import cpu
from tests.checker.referee.case import Case, Span
from tests.checker.referee.faults import GRAY, Facts
from tests.checker.referee.moments import Moment, has, lives, moments


def cut(some: Iterable[Moment], times: Iterable[float]) -> Iterator[Moment]:
    """The same moments, also cut at these times."""
    cuts = sorted(set(times))
    for moment in some:
        inside = [time for time in cuts if moment.since < time < moment.until]
        for since, until in pairwise([moment.since, *inside, moment.until]):
            yield moment._replace(since=since, until=until) if inside else moment


def head_starts(case: Case, host: str, deadline: float) -> Iterator[Span]:
    """The longest head starts that the server may have."""
    return _head_starts(case, host, lives(case, host), deadline, surely=False)


def sure_head_starts(case: Case, host: str, deadline: float, ready_at: list[float]) -> Iterator[Span]:
    """The head starts that are certain, given the times at which the host did what the guarantee asks for."""
    boots: list[Span] = []
    for since, ended in lives(case, host):
        goes_on = boots and boots[-1][1] == since and not any(boots[-1][0] <= time < since for time in ready_at)
        boots.append((boots.pop()[0] if goes_on else since, ended))
    return _head_starts(case, host, boots, deadline, surely=True)


def _head_starts(case: Case, host: str, boots: list[Span], deadline: float, *, surely: bool) -> Iterator[Span]:
    """From each restart until one `deadline` is left of `boot_s`. Faults on the host use up nothing."""
    for since, ended in boots if case.boot > deadline else ():
        left, until = case.boot - deadline, since
        for moment in (moment for moment in moments(case) if since < moment.until and left > 0):
            length = moment.until - until
            if not has(moment.sure if surely else moment.may, host, "down", "paused", *GRAY):
                length = min(length, left)
                left -= length
            until += length
        yield since, min(ended, until)


class Boot(NamedTuple):
    """A restarted server `lost` some of its head start to a shortage of CPU, and was still not ready in `overtime`."""

    host: str
    lost: float
    overtime: Span


def slow_boots(case: Case, host: str, deadline: float, ready_at: list[float]) -> Iterator[Boot]:
    """The rule `cpu-during-boot`, given the times at which the host did what the guarantee asks for."""
    for (since, until), (_, ended) in zip(head_starts(case, host, deadline), lives(case, host), strict=False):
        during = [moment for moment in cut(moments(case), [since, until]) if since <= moment.since < until]
        ready = min([ended, *(time for time in ready_at if time >= since)])
        yield Boot(host, cpu.lost_time(case, frozenset([host]), during), (until, ready))


def slow_rejoins(case: Case) -> Iterator[Boot]:
    for host in case.roles:
        yield from slow_boots(case, host, case.convergence, _rejoined_at(case, host))


def _rejoined_at(case: Case, host: str) -> list[float]:
    return [moment.since for moment in moments(case) if _has_rejoined(case, moment.sure, host)]


def _has_rejoined(case: Case, facts: Facts, host: str) -> bool:
    """Whether the host leads, observes, or follows a server that leads."""
    follows = [fact for fact in facts if fact[:2] == ("follows", host)]
    return (has(facts, host, "joined") and not follows) or any(
        sid in (None, case.sids[fact[1]]) and len({epoch, fact[2]} - {None}) < 2
        for _, _, sid, epoch in follows
        for fact in facts
        if fact[0] == "leads"
    )


def _joins(case: Case, host: str) -> Iterator[int]:
    """The recorded time of each report in which the host has a role, and is no longer synchronizing."""
    for op in case.those("state", by=host):
        if op["value"]["role"] != "LOOKING" and op["value"].get("phase", "broadcast") == "broadcast":
            yield op["time"]


@lru_cache(maxsize=4)
def moments_with_head_starts(case: Case) -> list[Moment]:
    """The moments, with the fact `starting` for each server that does not have to follow the leader yet."""
    spans = [(host, span) for host in case.roles for span in head_starts(case, host, case.convergence)]
    sure = {host: list(sure_head_starts(case, host, case.convergence, _rejoined_at(case, host))) for host, _ in spans}
    ends = [until for own in sure.values() for _, until in own]
    found = list(cut(moments(case), [*ends, *(time for _, span in spans for time in span)]))
    for host, (since, until) in spans:
        starting, may_have_rejoined, is_sure = frozenset([("starting", host)]), False, True
        for n, moment in enumerate(found):
            if not since <= moment.since < until:
                continue
            if _has_rejoined(case, moment.sure, host):
                break
            if _has_rejoined(case, moment.may, host):
                may_have_rejoined |= not has(moment.may, host, "stopped")  # or else that is the role of its last life
                if may_have_rejoined and any(since <= time <= moment.since for time in _joins(case, host)):
                    is_sure = False
            elif may_have_rejoined:
                is_sure = False  # it gets no second head start if it drops out again
            is_sure &= any(begin <= moment.since < end for begin, end in sure[host])
            found[n] = moment._replace(
                sure=moment.sure | starting if is_sure else moment.sure, may=moment.may | starting
            )
    return found
