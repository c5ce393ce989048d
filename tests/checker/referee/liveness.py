"""The guarantees about time, among servers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache, partial
from itertools import dropwhile, groupby, pairwise
from math import inf

from tests.checker.referee.answers import HELD, NOT_HELD, NOT_VIOLATED, OPEN, UNCERTAIN, VIOLATED, Answer
from tests.checker.referee.case import ATTEMPTS, LIFE, Case, Op, Span, earliest, latest, ns
from tests.checker.referee.faults import GRAY, Facts, faults, periods, steps, with_effect
from tests.checker.referee.levels import Finding
from tests.checker.referee.members import Hosts
from tests.checker.referee.moments import (
    Majority,
    Moment,
    certain,
    drops,
    expected,
    has,
    is_healthy,
    leaders,
    moments,
)
from tests.checker.referee.recovery import EFFECTS, forwarding
from tests.checker.referee.restarts import moments_with_head_starts, slow_rejoins
from tests.checker.referee.waits import (
    Tick,
    Wait,
    becomes_unreliable,
    grown,
    late_in_best_case,
    late_in_worst_case,
    length,
    span_of,
    waits,
    within,
)

Due = tuple[Moment, Majority | None]
NOBODY: Hosts = frozenset()
BEST_CASE, WORST_CASE = "best case", ("with uncertain faults", "without them")
RECOVERIES = ("majority", "core"), ("everyone", "all")


@lru_cache(maxsize=8)
def _majorities(case: Case, reading: str) -> list[Due]:
    """The majority that must act in each moment. The worst case ignores a change that repeats briefly."""
    if reading == BEST_CASE:
        return [(moment, certain(case, moment)) for moment in moments_with_head_starts(case)]

    def facts(moment: Moment) -> Facts:
        return moment.may if reading == WORST_CASE[0] else moment.sure

    def causes(moment: Moment) -> object:
        return {fact for fact in facts(moment) if fact[0] in EFFECTS}, moment.members.decided

    found = []
    for _, period in groupby(moments_with_head_starts(case), causes):
        current: Majority | None = None
        changes = set()
        for due, same in groupby(period, lambda m: expected(case, facts(m), m.may, m.members)):
            stretch = list(same)
            if not current or (current, due) not in changes or stretch[-1].until - stretch[0].since > case.convergence:
                changes.add((current, due))
                current = due
            found += [(moment, current) for moment in stretch]
    return list(_without_false_changes(case, found))


def _without_false_changes(case: Case, dues: list[Due]) -> Iterator[Due]:
    """A server that crashes while it boots was no part of the majority, so its crash changes nothing."""
    current = real = None
    for due, same in groupby(dues, lambda pair: pair[1]):
        stretch = [moment for moment, _ in same]
        if not (due and current and real and real == certain(case, stretch[0])):
            current = due
        real = certain(case, stretch[-1])
        yield from ((moment, current) for moment in stretch)


def _leaders(case: Case, moment: Moment, reading: str) -> Hosts:
    roles = moment.may if reading == BEST_CASE else moment.sure
    return leaders(case, roles, moment.may if reading == WORST_CASE[0] else moment.sure, moment.members)


def _acks(case: Case) -> list[int]:
    ops = case.clients if case.gets_writes else []
    return [op["time"] for op in ops if op["f"] in ("create", "append") and op["type"] == "ok"]


def _tick(case: Case, moment: Moment, duty: object, due: Majority | None, *, runs: bool = True) -> Tick:
    hosts, real = due.hosts if due else NOBODY, certain(case, moment)
    return Tick(moment, duty, hosts, runs, missing=hosts - real.hosts if real else NOBODY)


@lru_cache(maxsize=8)
def _leaderless(case: Case, reading: str) -> list[Tick]:
    ticks = []
    for due, same in groupby(_majorities(case, reading), lambda pair: pair[1]):
        period = [moment for moment, _ in same]
        for led, some in groupby(period, lambda moment: bool(_leaders(case, moment, reading))):
            stretch = list(some)
            is_inside = stretch[0] is not period[0] and stretch[-1] is not period[-1]
            met = led and not (is_inside and _is_brief(case, stretch[0].since, stretch[-1].until, reading))
            ticks += [_tick(case, moment, None if met else due, due, runs=not led) for moment in stretch]
    return ticks


def _is_brief(case: Case, since: float, until: float, reading: str) -> bool:
    starts = [
        (a["time"], b["time"])
        for fault in faults(case)
        for a, b in fault.steps[:1]
        if b["type"] != "fail" and (fault.is_large() or not (fault.effects or fault.had_no_effect))
        if a["value"]["step"] == "start" and (fault.verified or reading == BEST_CASE)
    ]
    if reading != BEST_CASE:
        starts = [(max(begin, end - case.convergence), end) for begin, end in starts]
    cut_short = any(begin <= until and since <= end for begin, end in [*starts, *case.phases("end")])
    wrote = any(since <= time <= since + case.detection for time in _acks(case))
    return until - since < case.detection and not cut_short and not wrote


def _best_case(case: Case, ticks: Callable[[Case, str], Iterable[Tick]]) -> Iterator[Tick]:
    """If the majority is uncertain in a piece of the worst case, a stall of any expected member splits that piece."""
    hosts = {
        tick.moment.since: tick.hosts
        for wait in waits(case, ticks(case, WORST_CASE[1]))
        if len({certain(case, tick.moment) for tick in wait}) > 1
        for tick in wait
    }
    return (tick._replace(expected=hosts.get(tick.moment.since, NOBODY)) for tick in ticks(case, BEST_CASE))


@lru_cache(maxsize=4)
def _proven(case: Case) -> list[Wait]:
    """The outages that are late even in the best case."""
    late = late_in_best_case(case, _best_case(case, _leaderless), case.convergence, list(slow_rejoins(case)))
    return [wait for wait in late if not _is_too_old(case, wait)]


@lru_cache(maxsize=4)
def _unproven(case: Case) -> list[Wait]:
    """The other outages that are late in the worst case. Each is listed once."""
    found: list[Wait] = []
    for reading in reversed(WORST_CASE):
        for wait in late_in_worst_case(case, _leaderless(case, reading), case.convergence):
            known = [span_of(other) for other in [*_proven(case), *found] if other[0].hosts & wait[0].hosts]
            since, until = span_of(wait)
            if all(min(until, end) - max(since, begin) <= case.convergence / 2 for begin, end in known):
                found.append(wait)
    return found


def _is_gray(case: Case, wait: Wait) -> bool:
    """Whether there was a gray failure during an outage, which ends with its last moment without a leader."""
    ticks = dropwhile(lambda tick: not tick.runs, reversed(wait))
    return any((due := certain(case, tick.moment)) and due.is_gray for tick in ticks)


def _may_turn_gray(case: Case, proof: Wait) -> bool:
    """If a proof does not stand, the whole piece around it is inconclusive, and another part of that may be gray."""
    return not _is_surely_reported(case, proof) and any(
        within(proof[0].moment, [span_of(wait)]) and _is_gray(case, wait)
        for wait in waits(case, _leaderless(case, WORST_CASE[1]))
    )


def _unless_witnessed(case: Case, wait: Wait) -> Answer:
    """Classifies a best-case wait.  The referee asks only whether there is independent evidence, not what it says."""
    since, until = span_of(wait)
    witnessed = case.run.get("complete_reports") is False and (
        any(since <= latest(op) and earliest(op) <= until for op in case.those("status"))
        or any(since <= time <= until for time in _acks(case))
        or any(fact[0] == "follows" for tick in wait for fact in tick.moment.may)
    )
    return NOT_HELD if witnessed else VIOLATED


def _may_be_known_limit(case: Case, wait: Wait) -> bool:
    limits = [(one["kind"], one.get("shape"), one.get("port")) for one in case.run.get("known_limits", ())]
    return any(
        (fault.type, fault.value.get("shape"), fault.value.get("port")) in limits
        for fault in faults(case)
        if fault.since <= wait[-1].moment.until and wait[0].moment.since <= fault.until
    )


def _uncertain(case: Case, wait: Wait) -> Answer:
    """Classifies a worst-case wait."""
    return NOT_VIOLATED if _may_be_known_limit(case, wait) else UNCERTAIN


def _codes(case: Case, wait: Wait) -> tuple[str, ...]:
    """An outage is `not-following` if one leader had a quorum, except for an election of half the deadline."""
    sure = [leaders(case, t.moment.sure, t.moment.may, t.moment.members, any_quorum=True) for t in wait]
    may = [leaders(case, t.moment.may, t.moment.sure, t.moment.members, any_quorum=True) for t in wait]
    if 2 * length(tick for tick, led in zip(wait, may, strict=True) if not led) > grown(case, wait, case.convergence):
        # Evidence of a leader may take the leaderless time out of the piece.
        may_be_split = any(may) and _unless_witnessed(case, wait) != VIOLATED
        return ("no-leader", "not-following") if may_be_split else ("no-leader",)
    election = [tick for tick, led in zip(wait, sure, strict=True) if not led]
    claims = {fact[1] for tick in wait for fact in tick.moment.may if fact[0] in ("leads", "established")}
    is_steady = len(claims) == 1 and claims <= wait[0].hosts and all(tick.runs for tick in wait)
    if is_steady and all(tick.moment.until <= wait[0].moment.since + case.convergence / 2 for tick in election):
        return ("not-following",)
    return "no-leader", "not-following"


def _outage(case: Case, wait: Wait, answer: Answer, *codes: str) -> Finding:
    """If `convergence` is not enforced, a system that always has a leader may simply not report its followers."""
    has_leader = any(fact[0] == "leads" for tick in wait for fact in tick.moment.may)
    is_harmless = "convergence" in case.run.get("unjudged", ()) and has_leader
    return Finding(answer | HELD if is_harmless else answer, codes)


def convergence(case: Case) -> Iterator[Answer | Finding]:
    for wait in _proven(case):
        if not _is_gray(case, wait):
            answer = VIOLATED | HELD if _may_turn_gray(case, wait) else _unless_witnessed(case, wait)
            yield _outage(case, wait, answer, *_codes(case, wait))
    for wait in _unproven(case):
        if not _is_gray(case, wait):
            yield _outage(case, wait, UNCERTAIN, "no-leader", "not-following")
    yield from (_recovery(case, names) for names in RECOVERIES)
    yield from (_boots(case, host) for host in (case.voters if case.group else case.roles))


def _recovery(case: Case, names: tuple[str, str]) -> Answer:
    if not case.phases(*names):
        return UNCERTAIN
    since, until = case.phases(*names)[-1]
    starts = [fault.since for fault in faults(case) if fault.ops[0]["value"]["step"] == "start"]
    starts += [op["time"] for op in case.those("reconfigure") if op["type"] == "invoke"]
    since = max([since, *(time for time in starts if time < until)])
    blurred = [*(period.may for period in periods(case)), *steps(case, "ok", "info", "fail")]
    answer = UNCERTAIN
    for moment in moments(case):
        due = certain(case, moment) if since <= moment.since < until else None
        if not due or due.beside or not _leaders(case, moment, BEST_CASE):
            continue
        if "everyone" in names and (due.hosts != moment.members.voters or moment.members.changing):
            continue
        answer = NOT_VIOLATED
        faulted = "everyone" in names and any(fault.at(moment.since)[1] for fault in faults(case))
        shown = all(has(moment.sure, host, "joined") and not has(moment.may, host, "assumed") for host in due.hosts)
        if shown and not faulted and not within(moment, blurred) and _leaders(case, moment, WORST_CASE[0]):
            return NOT_VIOLATED if case.silent else HELD
    return answer


def _boots(case: Case, host: str) -> Answer:
    def is_slow(*, surely: bool) -> bool:
        ticks = (
            Tick(m, has(m.sure if surely else m.may, host, "boots"), NOBODY, not (surely and is_explained(m)))
            for m in moments(case)
            if case.first <= m.since < min(case.stopping, case.last)
        )
        boots = (list(wait) for is_booting, wait in groupby(ticks, lambda tick: tick.duty) if is_booting)
        return any(length(boot) > grown(case, boot, case.boot, is_best_case=surely) for boot in boots)

    def is_explained(moment: Moment) -> bool:
        return host in moment.members.outsiders or has(moment.may, host, "down", "paused", *GRAY)

    if not is_slow(surely=False):
        return HELD
    return UNCERTAIN if is_slow(surely=True) and not with_effect(case, "name", "names") else NOT_VIOLATED


def _is_too_old(case: Case, wait: Wait) -> bool:
    due = certain(case, wait[0].moment)
    return bool(due and due.beside) and "known_limits" not in case.run


def _under_known_limit(case: Case, wait: Wait, code: str) -> Iterator[Finding]:
    if _may_be_known_limit(case, wait):
        yield Finding(OPEN, (code,), is_tolerated=True)


def gray_failures(case: Case) -> Iterator[Answer | Finding]:
    for wait in _proven(case):
        if _is_gray(case, wait):
            yield from _under_known_limit(case, wait, "gray-outage")
            answer = OPEN if _may_be_known_limit(case, wait) else _unless_witnessed(case, wait)
            yield _outage(case, wait, answer, "gray-outage")
    yield from (_uncertain(case, wait) for wait in _unproven(case) if _is_gray(case, wait))
    yield from (NOT_VIOLATED for wait in _proven(case) if _may_turn_gray(case, wait))


def stepping_down(case: Case) -> Iterator[Answer]:
    deadline = case.stepping_down
    for host in {op["process"] for op in case.those("state") if op["value"].get("established")}:
        alone = frozenset([host])
        best_case = [Tick(m, _is_alone(case, m, host, m.sure, m.may), alone) for m in moments(case)]
        worst_case = [Tick(m, _is_alone(case, m, host, m.may, m.sure), alone) for m in moments(case)]
        asked = case.run.get("complete_reports") is False and case.those("status", by=host)
        for _ in late_in_best_case(case, best_case, deadline, extension=partial(_round_trip, case, is_sure=False)):
            yield NOT_HELD if asked else VIOLATED
        for wait in late_in_worst_case(case, worst_case, deadline):
            if length(wait) > grown(case, wait, deadline, is_best_case=False) + _round_trip(case, wait, is_sure=True):
                yield UNCERTAIN


def _round_trip(case: Case, wait: Wait, *, is_sure: bool) -> float:
    """How much faults delay a leader's heartbeat and the reply to it, when its wait begins."""
    (leader,), total = wait[0].hosts, 0.0
    for fault in faults(case):
        sure, may = fault.at(wait[0].moment.since)
        links = [fact for fact in (sure if is_sure else may) if fact[0] == "degraded"]
        for end in (1, 2):
            if any(link[end] == leader for link in links):
                total += (fault.value.get("size") or {}).get("delay_s", 0)
    return ns(total)


def _is_alone(case: Case, moment: Moment, leader: str, against: Facts, allowances: Facts) -> bool:
    if (
        ("established", leader) not in against
        or not is_healthy(allowances, leader)
        or leader in moment.members.outsiders
    ):
        return False
    complete = case.run.get("complete_reports", True) and "convergence" not in case.run.get("unjudged", ())
    lost = ["down", "paused", "stopped"] + ["absent"] * complete
    reached = {host for host in case.roles if not has(against, host, *lost) and not drops(against, host, leader)}
    return not any(case.is_quorum({leader, *reached}, voters) for voters in moment.members.configurations)


def availability(case: Case) -> Iterator[Answer | Finding]:
    for found in _not_serving(case):
        yield found if isinstance(found, Finding) or not found & VIOLATED else Finding(found, ("not-serving",))
    yield from forwarding(case)


def _is_surely_reported(case: Case, wait: Wait) -> bool:
    return _unless_witnessed(case, wait) == VIOLATED and not becomes_unreliable(case) and not with_effect(case, "data")


def _not_serving(case: Case) -> Iterator[Answer | Finding]:
    acks, deadline = _acks(case), case.convergence + case.timeout
    if not case.gets_writes or not any(op["f"] in ATTEMPTS for op in case.clients):
        return
    if not acks:
        yield NOT_VIOLATED
        return
    maybe_reported = [span_of(wait) for wait in _proven(case)]  # `_unserved` leaves out those that surely are
    unclear = case.groups or any(fault.value.get("cuts_clients") for fault in faults(case))
    for wait in late_in_best_case(case, _best_case(case, _unserved), deadline):
        yield from _under_known_limit(case, wait, "not-serving")
        if unclear or _may_be_known_limit(case, wait) or any(within(tick.moment, maybe_reported) for tick in wait):
            yield OPEN
        else:
            yield UNCERTAIN if _is_too_old(case, wait) else VIOLATED
    busy = "client_timeout_s" in case.run
    failures = [time for invoke, op in _failed(case) for time in (invoke["time"], op["time"])]
    for wait in (
        wait for reading in WORST_CASE for wait in late_in_worst_case(case, _unserved(case, reading), deadline)
    ):
        if busy and not unclear and not any(within(tick.moment, maybe_reported) for tick in wait):
            yield _uncertain(case, wait)
        elif busy or any(wait[0].moment.since <= time <= wait[-1].moment.until for time in failures):
            yield _uncertain(case, wait) | HELD
    for begin, end in (span for names in RECOVERIES for span in case.phases(*names)):
        since, until = _last_majority(case, begin, end)
        last = max((time for time in acks if since <= time <= until), default=None)
        if (
            (busy and last is None)
            or case.is_truncated
            or (unclear and failures)
            or any((last or since - deadline) <= time <= end for time in failures)
        ):
            yield NOT_VIOLATED


def _last_majority(case: Case, since: float, until: float) -> Span:
    """The last period between these times in which there was one healthy majority, if there was any."""
    dues = [(m, certain(case, m)) for m in moments(case) if since <= m.since < until]
    ticks = (Tick(m, due and (due.hosts, due.beside), NOBODY) for m, due in dues)
    return max(map(span_of, waits(case, ticks)), default=(since, until))


def _unserved(case: Case, reading: str) -> Iterator[Tick]:
    restarts = [*_acks(case), *_handovers(case)]
    first = min(op["time"] for op in case.clients if op["f"] in ATTEMPTS)
    reported = [span_of(wait) for wait in _proven(case) if _is_surely_reported(case, wait)]
    left_out = [*reported, *_pauses_for_final_reads(case)]
    for moment, majority in _majorities(case, reading):
        due = majority if first <= moment.since < case.shutdown and not within(moment, left_out) else None
        if due and reading == BEST_CASE:
            servers = due.hosts | (_leaders(case, moment, BEST_CASE) if case.run.get("leader_reads") else NOBODY)
            due = (
                due
                if within(moment, _trying(case, servers & moment.members.sure_voters - moment.members.joining))
                else None
            )
        duty = due and (due, sum(time <= moment.since for time in restarts), reading == BEST_CASE and moment.members)
        yield _tick(case, moment, duty, due)


def _pauses_for_final_reads(case: Case) -> Iterator[Span]:
    """From each read of all values in full recovery until the next attempt to write, but not before that phase."""
    invokes = [op for op in case.clients if op["type"] == "invoke"]
    for read in (op for op in invokes if op["f"] == "read-all"):
        phases = [op for op in case.file if op["f"] == "phase" and op["index"] < read["index"]]
        if phases and phases[-1]["value"]["phase"] in ("everyone", "all", "end"):
            writes = (op["time"] for op in invokes if op["f"] in ATTEMPTS and op["index"] > read["index"])
            yield max(read["time"], phases[-1]["time"]), next(writes, inf)


def _handovers(case: Case) -> Iterator[int]:
    """When a leader reported something else, soon after it was asked to."""
    for fault in (
        fault for fault in faults(case) if not (fault.value.get("effects") or fault.value.get("cuts_clients"))
    ):
        asked, answer = fault.steps[0]
        for host in fault.value.get("hosts", ()):
            for old, new in pairwise(case.those(*LIFE, by=host)):
                fell = old["value"].get("role") == "LEADING" != new["value"].get("role")
                if fell and asked["time"] <= new["time"] <= answer["time"] + case.detection:
                    yield new["time"]


def _failed(case: Case) -> Iterator[tuple[Op, Op]]:
    """The attempts that did not succeed.  One without an answer has timed out."""
    answers = {invoke["index"]: op for invoke, op in case.calls(*ATTEMPTS) if invoke}
    for invoke in (op for op in case.clients if op["type"] == "invoke" and op["f"] in ATTEMPTS):
        answer = answers.get(invoke["index"], invoke | {"time": invoke["time"] + case.timeout})
        if answer["type"] != "ok" and (answer["f"], answer["type"]) != ("append", "fail"):
            yield invoke, answer


def _moments_at(case: Case, time: float) -> list[Moment]:
    return [moment for moment in moments_with_head_starts(case) if moment.since <= time < moment.until]


@lru_cache(maxsize=20)
def _trying(case: Case, servers: Hosts) -> list[Span]:
    """The failed attempts through these servers, and the short pauses between them."""
    tries = [
        (invoke["time"], min(op["time"], invoke["time"] + case.timeout))
        for invoke, op in _failed(case)
        if op["server"] in servers and op["time"] - invoke["time"] <= 2 * case.timeout
        if not any(has(m.may, op["server"], "starting") for m in _moments_at(case, invoke["time"]))
        if not case.run.get("leader_reads")
        or any(op["server"] in _leaders(case, m, BEST_CASE) for m in _moments_at(case, invoke["time"]))
    ]
    due = [(m.since, m.until) for m in moments(case) if certain(case, m)] if tries else []
    tries = [span for span in tries if all(any(since <= time < until for since, until in due) for time in span)]
    pause = max(case.timeout, case.convergence / 3)
    pauses = [(end, begin) for _, end in tries for begin, _ in tries if 0 < begin - end <= pause]
    return tries + [(end, begin) for end, begin in pauses if not any(end <= time <= begin for time in _acks(case))]
