"""The findings about time: late failovers, primaries that step down too late, and those that do so for no reason.

Each function yields `Finding`s. One that is not certain may or may not be reported.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from itertools import groupby, pairwise, takewhile
from math import inf
from typing import NamedTuple

from tests.checker.referee.primaries import duties
from tests.checker.referee.primaries.moments import Moment, Run


class Finding(NamedTuple):
    code: str
    is_certain: bool = True
    is_tolerated: bool = False
    """Whether this case is only a warning even if its guarantee is enforced."""
    is_proven: bool = True
    """If not, it only matters to a run that it would have failed, and makes that run inconclusive."""


def periods(run: Run, key: Callable[[Moment], Hashable]) -> Iterator[list[Moment]]:
    """Yields each series of moments for which `key` is the same, and is true."""
    return (list(moments) for value, moments in groupby(run.moments, key) if value)


def length_s(moments: list[Moment]) -> float:
    return moments[-1].until - moments[0].since


def convergence(run: Run) -> Iterator[Finding]:
    def unmet(moment: Moment) -> duties.Duty | None:
        due = duties.duty(run, moment)
        return due if due and not duties.is_met(run, moment, due) else None

    for wait in periods(run, unmet):
        if length_s(wait) > run.deadline_s and (due := unmet(wait[0])):
            code = "gray-outage" if due.bad_links else _name_outage(run, wait, due)
            refused = [_is_refused(run, host, wait) for host in due.hosts - run.ineligible]
            is_asked_for = any(refused) and all(refused)
            is_open = any(refused) and not is_asked_for and run.settings.get("synchronous")
            yield Finding(code, is_certain=not is_open, is_tolerated=is_asked_for)
    if any(op["f"] == "promotion-refused" for op in run.ops):  # Whether an optional failover was refused is left open.
        yield Finding("no-leader", is_certain=False, is_tolerated=True)
    if run.moments[-1].diverged:
        yield Finding("did-not-rejoin")


def _is_refused(run: Run, host: str, wait: list[Moment]) -> bool:
    """Whether a refusal to promote this host stood from the deadline to the end of the wait."""
    stands_until = wait[0].since + run.deadline_s
    for op in run.ops:
        is_refusal = op["f"] == "promotion-refused" and host in (op["value"].get("replicas") or [op["process"]])
        if is_refusal and op["time"] <= stands_until:
            stands_until = max(stands_until, op["time"] + run.deadline_s / 3)
    return stands_until >= wait[-1].until


def _name_outage(run: Run, wait: list[Moment], due: duties.Duty) -> str:
    """Only the followers are to blame if there is one leader, and there was one for most of the time."""
    leaderless_s = sum(moment.until - moment.since for moment in wait if not moment.leading & due.hosts)
    has_one_leader = len(run.at(wait[0].since + run.deadline_s).leading & due.hosts) == 1
    return "not-following" if has_one_leader and 2 * leaderless_s <= run.deadline_s else "no-leader"


def availability(run: Run) -> Iterator[Finding]:
    """Whether clients tried hard enough, and whether the outage is already another finding, is left open."""
    for period in periods(run, lambda moment: (due := duties.duty(run, moment)) and not due.is_read_only and due):
        since, until = period[0].since, period[-1].until
        times = [since, *(write.answered_at for write in run.acknowledged if since < write.answered_at < until), until]
        if any(later - time > run.deadline_s for time, later in pairwise(times)):
            yield Finding("not-serving", is_certain=False)


def stuck_leaders(run: Run) -> Iterator[Finding]:
    """It is proven if clients kept trying. It is left open if another finding may cover the outage."""
    deadline_s = run.deadline_s + run.timeout_s
    for period in periods(run, lambda moment: (others := duties.successors(run, moment)) and (moment.primary, others)):
        primary, since, until = period[0].primary, period[0].since, period[-1].until
        times = [since, *(write.answered_at for write in run.acknowledged if since < write.answered_at < until), until]
        for time, later in pairwise(times):
            if later - time > deadline_s and (tried := _kept_trying_s(run, primary, time, later)):
                is_certain = _is_only_stuck(run, primary, time, later)
                yield Finding("stuck-leader", is_certain=is_certain, is_proven=max(tried) > deadline_s)


def _kept_trying_s(run: Run, primary: str, since: float, until: float) -> list[float]:
    """For each series of failed writes on the primary, how much of it lies between these times."""
    timeout_s = run.timeout_s
    series: list[tuple[float, float]] = []
    for write in (write for write in run.writes if write.server == primary and not write.is_acknowledged):
        goes_on = series and write.sent_at - series[-1][1] <= max(timeout_s, run.deadline_s / 3)
        series.append(
            (series.pop()[0] if goes_on else write.sent_at, min(write.answered_at, write.sent_at + timeout_s))
        )
    return [min(end, until) - max(begin, since) for begin, end in series if begin < until and since <= end]


def _is_only_stuck(run: Run, primary: str, since: float, until: float) -> bool:
    """Whether neither `convergence` nor `not-serving` can be late between these times."""
    for moment in (moment for moment in run.within(since, until) if moment.since < until):
        due = duties.duty(run, moment)
        if not (due and due.is_read_only and duties.is_met(run, moment, due)) or moment.leading != {primary}:
            return False
    return True


def stepping_down(run: Run) -> Iterator[Finding]:
    for host in run.members:

        def must_step_down(moment: Moment, host: str = host) -> bool:
            return host in moment.leading - moment.offline and not duties.may_stay(run, moment, host)

        if any(length_s(wait) > run.bounds["stepping_down_s"] for wait in periods(run, must_step_down)):
            yield Finding("stale-leader")


def stability(run: Run) -> Iterator[Finding]:
    """A primary that loses its role needs a reason. Whether a reason is only a coincidence is left open."""
    pairs = list(pairwise(run.moments))
    begins = [now.since for before, now in pairs if _absences(now) - _absences(before)]
    started_at = next(moment.since for moment in run.moments if not moment.absent)
    ends = [now.since for before, now in pairs if _absences(before) - _absences(now) and now.since > started_at]
    previous_at, replaced_absent, coincidences = -inf, False, 0
    for host, tenure, now in _tenures(run):
        time = now.since
        is_untouched = _is_untouched(run, tenure) and host not in now.absent
        is_aftermath = time <= started_at + run.bounds["detection_s"] or _has_any(ends, time - run.deadline_s, time)
        if time > started_at + run.bounds["detection_s"] and _is_undone(run, tenure):
            yield Finding("failover-undone")
        elif not _absences(now) and not is_aftermath:
            yield Finding("unprovoked-failover")
        elif is_untouched and not _has_any(begins, previous_at, time):
            is_second = replaced_absent and not _has_any(ends, previous_at, time)
            if is_second or not is_aftermath:
                yield Finding("unprovoked-failover")
        coincidences += int(is_untouched)
        previous_at = time
        replaced_absent = host in now.offline or any(host in link for link in now.faults.drops)
    if coincidences >= 3:
        yield Finding("unprovoked-failover", is_certain=False)


def _is_undone(run: Run, tenure: list[Moment]) -> bool:
    """Whether this tenure began with a completed failover, and the old primary came back without a new fault."""
    host, since, until = tenure[0].primary, tenure[0].since, tenure[-1].until
    old = run.at(since - 1e-6).primary
    back = next((moment for moment in run.within(since, inf) if moment.primary != host), None)
    if not tenure[0].promoted or not back or back.primary != old:
        return False
    earlier = takewhile(lambda moment: moment.primary == old, reversed(run.within(0, since - 1e-6)))
    if not any(run.is_lost(moment, old) and old in moment.leading | moment.offline for moment in earlier):
        return False
    followers = {other for other in run.members for moment in tenure if moment.follows(other, host)}
    is_complete = run.holds_lock or followers or until - since > run.deadline_s
    if not is_complete or (run.value.get("automatic_handover") and old in followers):
        return False
    for op in (op for op in run.ops if since < op["time"] <= back.since):
        if op["f"] == "stopped" or (op["process"] == "nemesis" and op["value"]["step"] == "start"):
            return False
    dues = [duties.duty(run, moment) for moment in tenure if moment.until > until - run.bounds["stepping_down_s"]]
    return all(due and host in due.hosts and not due.bad_links for due in dues)


def _tenures(run: Run) -> Iterator[tuple[str, list[Moment], Moment]]:
    """Yields each chosen primary that lost its role, with its time in that role and the moment after it."""
    for tenure in periods(run, lambda moment: moment.primary if moment.primary in moment.leading else ""):
        host = tenure[0].primary
        before = run.at(tenure[0].since - 1e-6)
        has_only_restarted = before.primary not in ("", host) and not (run.holds_lock or tenure[0].promoted)
        was_left_over = host in before.leading or has_only_restarted
        if tenure[-1] is not run.moments[-1] and not was_left_over:
            yield host, tenure, run.at(tenure[-1].until)


def _absences(moment: Moment) -> set[object]:
    return {*moment.offline, *moment.faults.drops}


def _has_any(times: list[float], since: float, until: float) -> bool:
    return any(since < time <= until for time in times)


def _is_untouched(run: Run, tenure: list[Moment]) -> bool:
    """Whether a primary was healthy and had the same coordinators for the last step-down deadline of its tenure."""
    since = tenure[-1].until - run.bounds["stepping_down_s"]
    dues = [duties.duty(run, moment) for moment in tenure if moment.until > since]
    calm = [due for due in dues if due and due.primary in due.hosts and not due.bad_links]
    return len(calm) == len(dues) and len({due.coordinators for due in calm}) == 1
