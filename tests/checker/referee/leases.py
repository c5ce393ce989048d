"""The guarantees of an election through a lease."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise, permutations, takewhile
from math import inf
from statistics import median_low
from typing import Any, NamedTuple

from tests.checker.referee.answers import HELD, NOT_VIOLATED, OPEN, UNCERTAIN, VIOLATED, Answer, with_uncertainty
from tests.checker.referee.case import SECOND, Case, Op, Span, earliest, latest, ns
from tests.checker.referee.faults import GRAY, OF_LINKS, faults, periods, with_effect
from tests.checker.referee.levels import CODES, Finding
from tests.checker.referee.moments import Moment, certain, drops, has, joined, leaders, moments, works
from tests.checker.referee.waits import Tick, becomes_unreliable, late_in_best_case, within


def _term(case: Case, name: str) -> int:
    return ns(case.run["lease"].get(name, 0))


def _dated(op: Op) -> int:
    """The earliest time of the work behind a line."""
    return int(earliest(op) - op["value"].get("window_ns", 0))


class Leadership(NamedTuple):
    host: str
    work_reports: list[Op]
    token: int | None
    announced: bool

    @property
    def begun(self) -> int:
        return min(map(latest, self.work_reports))

    @property
    def lasted(self) -> int:
        return max(map(_dated, self.work_reports))


def _silence(case: Case, one: Op, two: Op) -> int:
    gap = two["time"] - one["time"]
    return gap if gap > min(SECOND, _term(case, "duration_s") // 4) and not two["value"].get("folded") else 0


def _own_leaderships(case: Case, host: str) -> list[Leadership]:
    terms, found = case.run["lease"], list[Leadership]()
    ended, led, token = True, False, None
    for op in case.those("act", "lead", "want", *(() if terms.get("probed") else ("started", "stopped")), by=host):
        if op["f"] != "act":
            ended, led, token = True, op["f"] == "lead", op["value"].get("token")
            continue
        if not ended:
            silence = _silence(case, found[-1].work_reports[-1], op)
            announced = led or (token is not None and not terms.get("volatile"))
            ended = silence > (0 if terms.get("probed") else inf if announced else _term(case, "duration_s"))
            ended |= token is not None and op["value"].get("token", token) != token
        token = op["value"].get("token", token)
        if ended:
            found.append(Leadership(host, [], token, led))
            ended = False
        found[-1] = found[-1]._replace(
            work_reports=[*found[-1].work_reports, op], token=token, announced=led or token is not None
        )
    return found


@lru_cache(maxsize=1)
def leaderships(case: Case) -> list[Leadership]:
    whole = [one for host in case.hosts("candidate") for one in _own_leaderships(case, host)]
    found = []
    for one in whole:
        ends = [
            it.work_reports[-1]["time"]
            for it in whole
            if it.host != one.host and it.work_reports[0]["time"] > one.work_reports[0]["time"]
        ]
        found.append(one._replace(work_reports=one.work_reports[:1]))
        for a, b in pairwise(one.work_reports):
            if not one.announced and _silence(case, a, b) and any(a["time"] <= end <= b["time"] for end in ends):
                found.append(one._replace(work_reports=[]))
            found[-1].work_reports.append(b)
    return found


def _uncovered(span: Span, covers: list[Span]) -> float:
    times = sorted({*span, *(time for cover in covers for time in cover if span[0] < time < span[1])})
    return sum(b - a for a, b in pairwise(times) if not any(since <= a < until for since, until in covers))


def _data_losses(case: Case) -> list[Span]:
    spans = [(fault.since, fault.until) for fault in with_effect(case, "data")]
    if case.run["lease"].get("volatile"):
        spans += [(m.since, m.until) for m in moments(case) if any(has(m.may, h, "down") for h in case.voters)]
    return spans


class Grace(NamedTuple):
    """How long a candidate may work after a pause: certainly, and at the very most."""

    least: int
    most: int


def _is_grace_set(case: Case) -> bool:
    return bool(case.run["lease"].get("grace_stated")) or _term(case, "grace_s") != _term(case, "duration_s")


@lru_cache(maxsize=1)
def _grace(case: Case) -> Grace:
    """One unit of work and 0.1 s. The rest of a job and scheduling delays are not weighed exactly."""
    lease, grace = _term(case, "duration_s"), _term(case, "grace_s")
    if _is_grace_set(case) or case.run["lease"].get("probed"):
        return Grace(grace, max(lease, grace))
    lines = [op["value"] for one in leaderships(case) for op in one.work_reports[1:]]
    least = median_low([line.get("window_ns", 0) for line in lines] or [0]) + ns(0.1)
    most = least + max((line.get("gap_ns", 0) for line in lines), default=0)
    if periods(case) or case.those("cpu-wait"):
        return Grace(least, most + 2 * lease)
    successions = pairwise(sorted(leaderships(case), key=lambda one: one.begun))
    return Grace(least, most + lease if any(_is_turn(case, *pair) for pair in successions) else most)


def _is_needed_clock(case: Case, fault: Any, fact: tuple[str, ...]) -> bool:
    """Whether an effect is on the lock service's clock, or on a monotonic one."""
    if fact[0] != "clock":
        return False
    readings = (op["value"].get("evidence", {}).get(fact[1], {}) for op in fault.ops)
    return fact[1] in case.voters or any(reading.get("mode") == "monotonic" for reading in readings)


def _causes(case: Case, hosts: set[str]) -> Iterator[Span]:
    """All that may explain the behavior of these candidates, each with the most time that it can cover."""
    tail = max(_term(case, "duration_s"), _term(case, "grace_s"))
    probed = case.run["lease"].get("probed")
    spans = [*_data_losses(case), *(period.may for period in periods(case) if period.host in hosts)]
    yield from ((since, until + tail) for since, until in spans)
    yield from case.phases("end") if probed else ()
    for fault in faults(case):
        kinds = {fact[0] for fact in fault.effects if fact[1] in hosts}
        if kinds & {"paused", "disk", "cpu"}:
            yield fault.since, fault.until + _grace(case).most
        if "unknown" in kinds or any(_is_needed_clock(case, fault, fact) for fact in fault.effects):
            yield fault.since, fault.until + tail
        if probed and "down" in kinds:
            yield fault.since, fault.until + case.boot + tail
        if not case.voters and kinds & set(OF_LINKS):
            yield fault.since, 2 * fault.until - fault.since + _term(case, "takeover_s")


def _too_long(case: Case, span: Span, holder: str, *rivals: str) -> Answer:
    """Classifies the holder's work in this interval.  Of the allowances, only a long pause is weighed exactly."""
    lease, tolerance = _term(case, "duration_s"), _term(case, "tolerance_s")
    if span[1] - span[0] <= tolerance:
        return HELD
    causes = [
        (since, until) for since, until in _causes(case, {holder, *rivals}) if since <= span[1] and span[0] <= until
    ]
    near = span[0] - max(lease, _term(case, "grace_s"))
    is_unknown = any(has(m.may, holder, "unknown") for m in moments(case) if near <= m.until and m.since <= span[1])
    if not causes or (_uncovered(span, causes) > tolerance + lease / 2 and not case.run["lease"].get("assumed")):
        return UNCERTAIN if is_unknown else VIOLATED
    for since, until in joined(moment for moment in moments(case) if has(moment.sure, holder, "paused")):
        if until - since >= lease / 2 and _uncovered(span, [(since, until + _grace(case).least)]) <= tolerance:
            return HELD
    return OPEN


def _may_be_fenced_pause(case: Case, old: Leadership, new: Leadership) -> bool:
    """Whether the candidate with the lower token may have been paused in the last lease before the overlap."""
    if old.token is None or new.token is None or old.token == new.token or _is_grace_set(case):
        return False
    stale = old.host if old.token < new.token else new.host
    pauses = joined(moment for moment in moments(case) if has(moment.may, stale, "paused"))
    return any(since <= new.begun <= until + _term(case, "duration_s") for since, until in pauses)


def mutual_exclusion(case: Case) -> Iterator[Answer | Finding]:
    calm = min((fault.since for fault in faults(case)), default=inf)
    pairs = [(a, b) for a, b in permutations(leaderships(case), 2) if a.host != b.host and a.begun <= b.begun]
    turns = any(not (a.announced or b.announced) and b.begun < min(a.lasted, calm) for a, b in pairs)
    for old, new in pairs:
        span = new.begun, max(new.begun + 1, min(old.lasted, new.lasted))
        if new.begun < old.lasted and old.begun < new.lasted and span[1] - span[0] > _term(case, "tolerance_s"):
            answer = VIOLATED if case.run["lease"].get("strict") else _too_long(case, span, old.host, new.host)
            if not case.run["lease"].get("strict") and _may_be_fenced_pause(case, old, new):
                answer |= HELD | UNCERTAIN
            is_unclear = turns or becomes_unreliable(case) or case.by_silence_of(old.host, new.host) != VIOLATED
            yield answer | UNCERTAIN if is_unclear else answer
            if answer & HELD:
                certainty = VIOLATED if answer == HELD and not is_unclear else OPEN
                may_follow_pause = any(fault.since <= new.begun for fault in with_effect(case, "paused"))
                codes = CODES["mutual-exclusion"] if may_follow_pause or certainty == OPEN else ("overlap",)
                yield Finding(certainty, codes, is_tolerated=True)
        if _too_long(case, (new.begun, earliest(old.work_reports[-1])), old.host, new.host) != HELD:
            yield NOT_VIOLATED
    split = len(leaderships(case)) > sum(len(_own_leaderships(case, host)) for host in case.hosts("candidate"))
    lines = Counter[bool]()
    for one in leaderships(case):
        lines[one.begun < one.lasted] += sum(1 + op["value"].get("folded", 0) for op in one.work_reports)
    if turns or split or not lines or lines[False] > lines[True]:
        yield NOT_VIOLATED


def _is_turn(case: Case, old: Leadership, new: Leadership) -> bool:
    """Whether a candidate gave up the lease although nothing forced it to."""
    hosts, since = {old.host, *case.voters}, old.begun - _term(case, "duration_s")
    causes = [(f.since, f.until) for f in faults(case) if any(hosts.issuperset(fact[1:]) for fact in f.effects)]
    causes += [period.may for period in periods(case) if period.host == old.host]
    exits = [op for op in case.those("stopped", by=old.host) if old.begun <= op["time"] <= new.begun]
    is_forced = any(op["value"].get("code") != 0 for op in exits) or any(
        begin <= new.begun and since <= end for begin, end in causes
    )
    return old.lasted <= new.begun < case.shutdown and not is_forced


def _is_repeat(case: Case, new: Leadership) -> bool:
    """Whether the host has had this token before, since its last `lead` or start."""
    claimed = max(
        (
            op["index"]
            for op in case.those("lead", "started", by=new.host)
            if op["index"] < new.work_reports[0]["index"]
        ),
        default=0,
    )
    same = (one for one in leaderships(case) if (one.host, one.token) == (new.host, new.token))
    return any(claimed < one.work_reports[0]["index"] < new.work_reports[0]["index"] for one in same)


def _acquired_after(case: Case, new: Leadership) -> float:
    """A time before the host got this lease: its request, its start, or any request before it announced the lease."""
    kinds = ("act", "lead", "want") if case.run["lease"].get("probed") else ("act", "lead", "want", "started")
    lines = case.those(*kinds, by=new.host)
    before = lines[: lines.index(new.work_reports[0])]
    tokens = [op["value"].get("token") if op["f"] == "act" else None for op in before]
    if new.token not in tokens:
        while tokens and tokens[-1] is not None and tokens[-1] in tokens[:-1]:  # late work answers no request
            tokens.pop()
        if tokens and before[len(tokens) - 1]["f"] == "want":
            return _dated(before[len(tokens) - 1])
        process = list(takewhile(lambda op: op["f"] != "started", reversed(before)))[::-1]
        if process and process[0]["f"] == "want" and process[-1]["f"] == "act":
            return _dated(process[0])
    proofs = ("started",) if before and before[-1]["f"] == "act" else ("started", "want")
    return next((_dated(op) for op in reversed(before) if op["f"] in proofs), -inf)


def fencing_tokens(case: Case) -> Iterator[Answer]:
    lost = inf if case.run["lease"].get("strict") else min((since for since, _ in _data_losses(case)), default=inf)
    for old, new in permutations(leaderships(case), 2):
        if old.token is None or new.token is None or old.begun > new.begun:
            continue
        if old.token == new.token and old.host != new.host:
            yield UNCERTAIN if lost <= new.begun else VIOLATED
        elif new.token < old.token and old.begun < _acquired_after(case, new) and not _is_repeat(case, new):
            yield UNCERTAIN if lost <= new.begun else case.by_silence_of(old.host, new.host)
        elif new.token < old.token:
            yield NOT_VIOLATED


def lease_expiry(case: Case) -> Iterator[Answer]:
    for host in case.hosts("candidate") if case.voters else ():
        for isolated_at, healed in joined(m for m in moments(case) if all(drops(m.sure, host, h) for h in case.voters)):
            expiry = isolated_at + _term(case, "duration_s")
            work_reports = case.those("act", by=host)
            times = [_dated(op) for op in work_reports if latest(op) <= healed]
            times += [
                min(healed, _dated(b)) - 2 * (b["value"].get("gap_ns", 0) + b.get("time_error", 0))
                for a, b in pairwise(work_reports)
                if b["value"].get("folded") and latest(a) <= healed < latest(b)
            ]
            answer = _too_long(case, (expiry, max(times, default=-inf)), host)
            yield with_uncertainty(answer) if case.run["lease"].get("assumed") or host in case.silent else answer


def _working(case: Case) -> Iterator[Span]:
    for host in case.hosts("candidate"):
        work_reports = case.those("act", by=host)
        yield from (
            (_dated(op) if case.run["lease"].get("probed") else earliest(op), latest(op)) for op in work_reports
        )
        yield from ((earliest(a), latest(b)) for a, b in pairwise(work_reports) if b["value"].get("folded"))


def _is_served(case: Case, moment: Moment, host: str) -> bool:
    if not case.voters:
        return all(works(moment.may, host, rival) for rival in case.roles)
    due = certain(case, moment)
    if not due or due.is_gray or not leaders(case, moment.sure, moment.may, moment.members):
        return False
    uses = due.hosts.intersection(case.run["ensemble"][host].get("uses", case.voters))
    return bool(uses) and all(works(moment.may, host, store) for store in case.voters)


def _not_ready(case: Case, host: str) -> list[Span]:
    unable = (m for m in moments(case) if has(m.may, host, "down", "paused", *GRAY) or not _is_served(case, m, host))
    silent: list[Span] = [
        (op["time"], op["time"] + ns(remaining_ms / 1000) + case.boot)
        for fault in faults(case)
        for op in fault.ops
        for remaining_ms in op["value"].get("evidence", {}).get(host, {}).get("silent_ms", {}).values()
    ]
    return silent + [(since, 2 * until - since + case.boot) for since, until in joined(unable)]


def _crashes(case: Case) -> Iterator[Finding]:
    """Whether a fault explains a candidate's own exit with an error is left open."""
    for host in case.hosts("candidate"):
        for op in case.those("stopped", by=host):
            if op["value"].get("code") and not op["value"].get("asked") and op["time"] < case.shutdown:
                yield Finding(OPEN, ("candidate-crash",), is_tolerated=True)


def failover(case: Case) -> Iterator[Answer | Finding]:
    """An outage is left open if it is longer than the deadline, but not with the longest back-off and boot."""
    terms, deadline, working = case.run["lease"], _term(case, "takeover_s"), list(_working(case))
    yield from _crashes(case)
    if not working:
        yield NOT_VIOLATED
        return
    end = min(case.horizon - 30 * SECOND if case.is_truncated else case.horizon, case.shutdown)
    steps = [op["time"] for fault in faults(case) for op in fault.ops]
    blur = 4 * max(op.get("time_error", 0) for op in case.those("act"))
    not_ready = [_not_ready(case, host) for host in case.hosts("candidate")]
    gray = with_effect(case, "degraded", "names", *GRAY) or any("moved" in fault.value for fault in faults(case))
    guessed = terms.get("assumed") and not terms.get("takeover_stated")
    guessed = guessed and "failover" not in case.run.get("unjudged", ())
    for since in {until for _, until in working if until < end}:
        until = min([end, *(begin for begin, finish in working if finish > since)])
        if until - since + blur > deadline:
            outage = [moment for moment in moments(case) if since <= moment.since and moment.until <= until]
            ticks = (
                Tick(
                    m,
                    not all(within(m, of) for of in not_ready) and [sum(t <= m.since for t in steps)],
                    frozenset(case.roles),
                )
                for m in outage
            )
            late = not gray and any(late_in_best_case(case, ticks, deadline + 1))  # a work report fills its own ns
            yield (UNCERTAIN if late else NOT_VIOLATED) if guessed else VIOLATED if late else OPEN
    yield _recovery(case)


def _recovery(case: Case) -> Answer:
    """Whether work was seen at the end. If something is still wrong by then, it is left open whether work was due."""
    steps = [op["time"] for fault in faults(case) for op in fault.ops if op["time"] <= case.shutdown]
    worked_at = max(op["time"] for op in case.those("act"))
    if case.shutdown == inf or worked_at >= max([case.shutdown - _term(case, "duration_s"), *steps]):
        return HELD
    facts = frozenset(fact for m in moments(case) if m.since < case.shutdown <= m.until for fact in m.may)
    is_away = any(has(facts, host, "absent") and not has(facts, host, "unheard") for host in case.voters)
    is_stopped = any(has(facts, host, "stopped") for host in case.roles)
    is_faulted = any(fault.since < case.shutdown <= fault.until for fault in faults(case))
    return NOT_VIOLATED if is_away or is_stopped or is_faulted else UNCERTAIN
