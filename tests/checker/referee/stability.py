"""The guarantee `stability`: lost leaders without a reason, and calm times in which most writes fail.

Each rule is applied twice. `surely=True` gives the system the benefit of every doubt, so the checker must find at least
that much. `surely=False` gives it none, so the checker must not find more.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from math import inf
from typing import NamedTuple

from tests.checker.referee import cpu
from tests.checker.referee.answers import NOT_HELD, OPEN, UNCERTAIN, VIOLATED, Answer, with_uncertainty
from tests.checker.referee.case import LIFE, SECOND, Case, Op, Span, earliest, latest
from tests.checker.referee.faults import GRAY, allowances, faults, is_over, steps
from tests.checker.referee.levels import Finding
from tests.checker.referee.members import changes
from tests.checker.referee.moments import Moment, certain, first_absence, has, joined, leaders, majority, moments
from tests.checker.referee.safety import leaderships
from tests.checker.referee.waits import is_unobserved, within


def stability(case: Case) -> Iterator[Finding]:
    if case.run.get("simulated") or case.run.get("standing_leader") is False:
        return
    if any(_unprovoked(case, surely=False)):
        yield from (Finding(answer, ("unprovoked-failover",)) for answer in list(_proofs_of_losses(case)) or [OPEN])
    if _rejections(case, surely=False):
        answers = [_proof(case, span) for span in _rejections(case, surely=True)] or [OPEN]
        yield from (Finding(answer, ("writes-rejected",)) for answer in answers)


def _proof(case: Case, span: Span) -> Answer:
    """What a finding counts as, given the time in which its cause must lie."""
    if case.run.get("speedup", 1) > 1 or is_unobserved(case):
        return with_uncertainty(VIOLATED)
    busy = cpu.stalls(case, frozenset(case.roles))
    unheard = joined(m for m in moments(case) if any(has(m.may, host, "unheard") for host in case.voters))
    return NOT_HELD if _touches([*busy, *unheard], *span) or case.silent else VIOLATED


def _touches(spans: list[Span], since: float, until: float) -> bool:
    return any(begin <= until and since < end for begin, end in spans)


@lru_cache(maxsize=8)
def _trouble(case: Case, *, surely: bool) -> list[Span]:
    """The times at which something may cost any number of leaders their role."""
    lasting = (*GRAY, "degraded", "names")
    spans = joined(m for m in moments(case) if m.members.changing or any(fact[0] in lasting for fact in m.may))
    spans += [(earliest(op), latest(op) + 1) for op in case.those("reconfigure", "child-exited")]
    for fault in (fault for fault in faults(case) if fault.effects or not fault.had_no_effect):
        value = fault.value
        has_moved_clock = value.get("runs_ordinarily") and any("clock" in one for one in value.get("effects", ()))
        if value.get("is_load") or value.get("size", {}).get("loss") or has_moved_clock:
            spans.append((fault.since, fault.ops[-1]["time"] if is_over(fault.ops) else inf))
        elif not (value.get("effects") or value.get("cuts_clients")):
            spans += [(first["time"], last["time"] + 1) for first, last in fault.steps]
    if surely:
        spans += joined(m for m in moments(case) if m.members.joining or m.members.removed)
        spans += steps(case, "fail") + [span for _, span in allowances(case)]
        spans += [(f.since, f.until + 30 * SECOND) for f in faults(case) if f.value.keys() & {"lookups", "moved"}]
        spans += [(fault.since, inf) for fault in faults(case) if "forgets" in fault.value]
    return spans


@lru_cache(maxsize=4)
def _absences(case: Case) -> list[tuple[str, Span]]:
    """When each server was offline after its first boot, and when each of its links dropped all packets."""
    found = []
    for host in case.roles:
        since = first_absence(case, host) if host in case.voters or not case.group else inf
        offline = (
            moment
            for moment in moments(case)
            if has(moment.may, host, "down", "paused") or (moment.since >= since and has(moment.may, host, "absent"))
        )
        found += [(host, span) for span in joined(offline)]
    for link in {fact for moment in moments(case) for fact in moment.may if fact[0] == "drops"}:
        found += [(link[1], span) for span in joined(moment for moment in moments(case) if link in moment.may)]
    return found


def _settled(case: Case, host: str, back: float, *, surely: bool) -> float:
    """One detection time after a server joined a leader, unless that took it longer than a boot."""
    joins = (m.since for m in moments(case) if back < m.until and has(m.sure if surely else m.may, host, "joined"))
    time = max(back, next(joins, inf))
    if time <= back + case.boot:
        return time + case.detection
    may_be_in_time = surely and _settled(case, host, back, surely=False) > back
    return back + case.boot + case.detection if may_be_in_time else back


# Lost leaders


class Tenure(NamedTuple):
    host: str
    epoch: int | None
    began: Op
    ended: Op | None


class Loss(NamedTuple):
    """A leader lost its role at some time from `since` to `until`, as `report` shows."""

    tenure: Tenure
    successor: Tenure | None
    report: Op
    since: float
    until: float


def _tenures(case: Case) -> list[Tenure]:
    """The leaders in order, without those of an outdated epoch."""
    found = []
    for led in leaderships(case):
        host, reports = led[0]["process"], case.those(*LIFE, by=led[0]["process"])
        serving = [op for op in led if op["value"].get("phase", "broadcast") == "broadcast"]
        serving = [op for op in serving if op["value"].get("established") is not False]
        epochs = [
            op["value"]["epoch"] for op in led if "epoch" in op["value"] and not op["value"].get("epoch_inferred")
        ]
        after = [op for before, op in pairwise(reports) if before is led[-1]]
        if serving:
            found.append(Tenure(host, max(epochs, default=None), serving[0], after[0] if after else None))
    found.sort(key=lambda tenure: (tenure.began["time"], tenure.epoch or 0))
    return [
        one for n, one in enumerate(found) if one.epoch is None or all((t.epoch or 0) <= one.epoch for t in found[:n])
    ]


def _has_quorum(case: Case, moment: Moment, host: str, *, surely: bool) -> bool:
    roles, effects = (moment.sure, moment.may) if surely else (moment.may, moment.sure)
    return host in leaders(case, roles, effects, moment.members, any_quorum=True)


def _losses(case: Case, *, surely: bool) -> Iterator[Loss]:
    for tenure, successor in pairwise([*_tenures(case), None]):
        assert tenure
        began = tenure.began["time"]
        ends = [op for op in (tenure.ended, successor and successor.began) if op and op["time"] >= began]
        report = min(ends, key=lambda op: op["time"], default=None)
        if not report or latest(report) >= min(case.shutdown, case.horizon):
            continue
        if successor and tenure.epoch is not None and tenure.epoch == successor.epoch and tenure.host != successor.host:
            continue  # a matter of `unique-leader`
        during = [moment for moment in moments(case) if began < moment.until and moment.since < report["time"]]
        followed = (m.until for m in reversed(during) if _has_quorum(case, m, tenure.host, surely=surely))
        yield Loss(tenure, successor, report, min(earliest(report), next(followed, began)), latest(report))


def _is_at_once(case: Case, loss: Loss) -> bool:
    return bool(loss.successor and 2 * (earliest(loss.successor.began) - loss.until) < case.detection)


def _needs_no_fault(case: Case, loss: Loss, *, is_first: bool, surely: bool) -> bool:
    """Whether the cluster was starting, the leader is a witness, or it handed over on purpose."""
    boots = [(host, latest(op)) for host in case.voters for op in case.those("state", by=host)[:1]]
    started = max((_settled(case, host, time, surely=surely) for host, time in boots), default=case.first)
    if loss.since <= started or loss.tenure.host in case.run.get("without_data", ()):
        return True
    if not case.run.get("automatic_handover") and not (is_first and loss.since <= started + case.convergence):
        return False
    if not loss.successor:
        return loss.until + case.detection >= case.horizon
    return loss.successor.host != loss.tenure.host and _is_at_once(case, loss)


def _lead_up(case: Case, loss: Loss) -> Span:
    since = max(loss.tenure.began["time"], loss.since - case.stepping_down)
    return since, max(since + 1, loss.report["time"])


def _kept_majority(case: Case, loss: Loss) -> bool:
    since, until = _lead_up(case, loss)
    healthy, members = frozenset(case.roles), changes(case).at(until)
    for moment in (moment for moment in moments(case) if since < moment.until and moment.since < until):
        found = majority(case, moment.may, moment.members)
        healthy &= found.hosts if found and not found.is_gray else frozenset()
    return loss.tenure.host in healthy and case.is_quorum(healthy, members.decided)


def _was_untouched(case: Case, loss: Loss, *, surely: bool) -> bool:
    is_calm = not _touches(_trouble(case, surely=surely), _lead_up(case, loss)[0], loss.until)
    return is_calm and _kept_majority(case, loss)


def _has_reason(case: Case, loss: Loss, previous: Loss | None, *, surely: bool) -> bool:
    aftermath = [(since, until + case.convergence) for since, until in _trouble(case, surely=surely)]
    for host, (_, back) in _absences(case):
        is_still_away = any(other == host and since <= back < until for other, (since, until) in _absences(case))
        is_returning = not is_still_away and (surely or host in case.voters)
        settled = _settled(case, host, back, surely=surely) if is_returning else back
        aftermath.append((back, max(back + case.convergence, settled)))
    if any(since <= loss.until and loss.since <= until for since, until in aftermath):
        return True
    absences = [span for _, span in _absences(case)]
    is_first = any((previous.until if previous else -inf) < since <= loss.until for since, _ in absences)
    return _touches(absences, loss.since, loss.until) and (is_first or not _kept_majority(case, loss))


def _may_be_deposed(case: Case, loss: Loss, previous: Loss | None, *, surely: bool) -> bool:
    """Whether a member that came back with a higher epoch can explain the loss."""
    epoch = loss.tenure.epoch
    if epoch is not None and loss.successor and loss.successor.epoch == epoch + 1 and not _is_at_once(case, loss):
        return False
    if not previous or not _was_untouched(case, previous, surely=surely):
        return True
    spans = [*(span for _, span in _absences(case)), *_trouble(case, surely=surely)]
    return any(previous.since < until <= loss.until for _, until in spans)


def _was_outvoted(case: Case, loss: Loss) -> bool:
    since = latest(loss.tenure.began)
    acks = [op["time"] for op in case.clients if op["f"] in ("create", "append") and op["type"] == "ok"]
    has_written = case.gets_writes and any(since <= time < loss.since for time in acks)
    return loss.since - since < case.detection and not has_written


@lru_cache(maxsize=4)
def _unprovoked(case: Case, *, surely: bool) -> tuple[list[Loss], list[Loss]]:
    """The losses that count against the cluster: those without a reason, and frequent coincidences."""
    losses = list(_losses(case, surely=surely))
    found, coincidences, provoked = [], [], -inf
    for previous, loss in pairwise([None, *losses]):
        assert loss
        if loss.report["f"] != "state" or _needs_no_fault(case, loss, is_first=not previous, surely=surely):
            provoked = loss.until
        elif loss.since <= provoked + case.convergence and _was_outvoted(case, loss):
            continue
        elif not _has_reason(case, loss, previous, surely=surely):
            found.append(loss)
        elif _was_untouched(case, loss, surely=surely) and not _may_be_deposed(case, loss, previous, surely=surely):
            coincidences.append(loss)
        else:
            provoked = loss.until
    return found, coincidences if len(coincidences) >= max(3, len(losses) / 10) else []


def _proofs_of_losses(case: Case) -> Iterator[Answer]:
    stalls = cpu.stalls(case, frozenset(case.roles))

    def proof(loss: Loss) -> Answer:
        return _proof(case, (loss.since - case.convergence, loss.successor.began["time"] if loss.successor else inf))

    def are_three_unstalled(losses: list[Loss]) -> bool:
        return sum(not _touches(stalls, loss.since - case.convergence, loss.until) for loss in losses) >= 3

    found, coincidences = _unprovoked(case, surely=True)
    may_be_found, may_coincide = _unprovoked(case, surely=False)
    yield from map(proof, found)
    if are_three_unstalled(coincidences):
        yield from map(proof, coincidences)
    elif coincidences:
        yield NOT_HELD if may_be_found or are_three_unstalled(may_coincide) else UNCERTAIN


# Rejected writes


def _calm_periods(case: Case, *, surely: bool) -> Iterator[tuple[Span, frozenset[str]]]:
    """Each time without trouble in which a healthy majority has one leader, and that majority."""
    trouble = _trouble(case, surely=surely)
    isolated = [(fault.since, fault.until) for fault in faults(case) if fault.value.get("cuts_clients") and surely]
    end = min(case.shutdown, case.horizon) if surely else case.shutdown
    calm: dict[tuple[frozenset[str], ...], list[Moment]] = {}
    for moment in moments(case):
        due = certain(case, moment)
        if not due or due.is_gray or within(moment, trouble + isolated) or moment.since >= end:
            continue
        led = [host for host in due.hosts if _has_quorum(case, moment, host, surely=surely)]
        if led and not (surely and sum(fact[0] == "leads" for fact in moment.may) > 1):
            calm.setdefault((due.hosts, frozenset(led if surely else ())), []).append(moment)
    yield from ((span, hosts) for (hosts, _), some in calm.items() for span in joined(some))


def _counted(case: Case, outcomes: tuple[str, ...], *, surely: bool) -> list[int]:
    """The second of each write with one of these outcomes that a healthy cluster had to acknowledge."""
    writes = [(invoke, op) for invoke, op in case.calls("create") if invoke]
    acks = [(invoke, op) for invoke, op in writes if op["type"] == "ok"]
    times = sorted([case.first, case.last, *(op["time"] for _, op in acks)])
    outages = [(a, b) for a, b in pairwise(times) if b - a > case.convergence + case.timeout]
    seconds = []
    for (since, until), hosts in _calm_periods(case, surely=surely):
        for invoke, op in writes:
            if op["type"] in outcomes and since <= invoke["time"] and op["time"] < until and op["server"] in hosts:
                has_served = any(
                    since <= i["time"] <= invoke["time"] for i, ack in acks if ack["server"] == op["server"]
                )
                is_outage = op["type"] != "ok" and _touches(outages, invoke["time"], invoke["time"])
                if not surely or (has_served and not is_outage):
                    seconds.append(invoke["time"] // SECOND)
    return seconds


def _rejections(case: Case, *, surely: bool) -> list[Span]:
    """A series of whole seconds in which most writes failed: at least 20, in 10 different seconds."""
    if sum(op["type"] != "ok" for _, op in case.calls("create")) < 20 or (surely and case.groups):
        return []
    failures = _counted(case, ("fail", "info"), surely=surely)
    successes = [] if case.groups else _counted(case, ("ok",), surely=not surely)
    seconds, found = sorted(set(failures)), list[tuple[float, float]]()
    for n, first in enumerate(seconds):
        for last in seconds[n + 9 :]:
            failed, succeeded = ([one for one in some if first <= one <= last] for some in (failures, successes))
            # The page does not say where such a period begins and ends, so only a clear one has to be found.
            is_clear = all(failed.count(one) > succeeded.count(one) for one in succeeded)
            if len(failed) >= 20 and len(failed) > len(succeeded) and (is_clear or not surely):
                found.append((first * SECOND, (last + 1) * SECOND))
    return found[-1:]
