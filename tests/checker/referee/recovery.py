"""What each single member must do for its clients whenever all faults are healed: catch up, and forward writes.

Both rules time a series of requests that one member failed to serve. The referee does so twice: over the moments in
which the member surely had to serve, and over those in which it may have had to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import lru_cache
from itertools import groupby, pairwise
from math import inf

from tests.checker.referee import values
from tests.checker.referee.answers import FAILED, HELD, INCONCLUSIVE, NOT_VIOLATED, PASSED, UNCERTAIN, Answer
from tests.checker.referee.case import SECOND, Case, Op, Span
from tests.checker.referee.faults import GRAY, OF_LINKS, Facts, faults
from tests.checker.referee.levels import Finding
from tests.checker.referee.moments import Moment, has, joined, leaders, moments
from tests.checker.referee.restarts import cut, head_starts, slow_boots, sure_head_starts
from tests.checker.referee.waits import Tick, is_unobserved, late_in_best_case, late_in_worst_case, length, within

Call = tuple[Op, Op]
Restarts = Callable[[list[Span]], list[Span]]
"""Given the failed requests that count, returns the times that restart the timer in the best case."""
EFFECTS = ("down", "paused", *GRAY, *OF_LINKS)
RETRY = 10 * SECOND
"""The longest pause between two writes of a client that keeps trying."""


def deadline(case: Case) -> int:
    return max(case.convergence + case.timeout, 10 * SECOND)


def _is_faulted(facts: Facts) -> bool:
    return any(fact[0] in EFFECTS for fact in facts)


@lru_cache(maxsize=8)
def healed(case: Case, *, surely: bool) -> list[Span]:
    """The times without a fault, after the first fault or from the start of full recovery."""
    starts = [since for since, _ in case.phases("everyone", "all", "end")]
    first = min([*starts, *(moment.since for moment in moments(case) if _is_faulted(moment.may))], default=inf)
    return joined(m for m in moments(case) if m.since >= first and not _is_faulted(m.may if surely else m.sure))


def _served_at(case: Case, host: str) -> list[float]:
    return [op["time"] for op in case.clients if op.get("server") == host and op["type"] == "ok"]


@lru_cache(maxsize=40)
def serving(case: Case, host: str, *, surely: bool, boots_early: bool) -> list[Span]:
    """When all faults were healed, and the host had booted and had joined a converged cluster.

    With `boots_early`, the host gets only the head start that is certain.
    """
    served_at = _served_at(case, host)
    starts = head_starts(case, host, deadline(case))
    if boots_early:
        starts = sure_head_starts(case, host, deadline(case), served_at)
    booting = [(since, min([until, *(time for time in served_at if time >= since)])) for since, until in starts]
    booting += [(f.since, f.until) for f in faults(case) if f.value.get("cuts_clients") and surely]

    def must_serve(moment: Moment) -> bool:
        roles = moment.sure if surely else moment.may
        if not within(moment, healed(case, surely=surely)) or within(moment, booting):
            return False
        if case.groups:  # the referee does not know in which group a value is
            return not surely
        if not has(roles, host, "joined") or (surely and host in moment.members.outsiders):
            return False
        views = [bool(leaders(case, roles, effects, moment.members)) for effects in (moment.sure, moment.may)]
        return all(views) if surely else any(views)

    return joined(filter(must_serve, cut(moments(case), (time for span in booting for time in span))))


def is_in(time: float, spans: list[Span]) -> bool:
    return any(since <= time < until for since, until in spans)


def _timed(case: Case, host: str, series: list[Span], restarts: Restarts, most: float, *, is_due: bool) -> Answer:
    """Classifies a series of failed requests. Only those count that were sent while the member had to serve.

    `is_due` is False if the member may not have had to serve these requests.
    """

    def ticks(*, surely: bool, is_best_case: bool) -> list[Tick]:
        due = serving(case, host, surely=surely, boots_early=not is_best_case)
        own = [span for span in series if is_in(span[0], due)]
        whole = (own[0][0], max(until for _, until in own)) if own else (0, 0)
        breaks = restarts(own) if is_best_case else []
        some = cut(moments(case), (time for span in [whole, *due, *breaks] for time in span))
        hosts = frozenset(case.roles if surely and is_best_case else [host])
        return [
            Tick(m, not is_best_case or (within(m, due) and not within(m, breaks)), hosts, within(m, due))
            for m in some
            if within(m, [whole])
        ]

    longest = max(until for _, until in series) - series[0][0]
    if longest <= most or length(ticks(surely=False, is_best_case=False)) <= most:
        return HELD
    is_observed = not is_unobserved(case, host)
    boots = list(slow_boots(case, host, deadline(case), _served_at(case, host)))
    if is_due and any(late_in_best_case(case, ticks(surely=True, is_best_case=True), most, boots)):
        return frozenset([FAILED])
    answer = {INCONCLUSIVE}
    stretches = groupby(ticks(surely=False, is_best_case=True), lambda tick: tick.duty)
    if is_observed and any(duty and length(stretch) > most for duty, stretch in stretches):
        answer.add(FAILED)
    if not is_due or not any(late_in_worst_case(case, ticks(surely=True, is_best_case=False), most)):
        answer.add(PASSED)
    return frozenset(answer)


def _pauses(spans: list[Span], most: float) -> list[Span]:
    """The gaps between these spans that are longer than `most`."""
    ends = {until for _, until in spans if until < inf}
    gaps = [(end, min((since for since, until in spans if until > end), default=end)) for end in ends]
    return [(since, until) for since, until in gaps if until - since > most]


# Reads


def catch_up(case: Case) -> Iterator[Answer | Finding]:
    answered = {op["server"] for _, op in values.final_reads(case)}
    for host in case.roles if answered else ():
        reads = [op for op in case.clients if op["f"] in ("read", "read-all") and op.get("server") == host]
        for series, has_ended in _backlogs(case, host):
            answers = [op["index"] for _, op in series]
            if any(op["type"] == "ok" and op["index"] <= max(answers) for op in reads):
                has_read = any(op["type"] == "ok" and op["index"] <= min(answers) for op in reads)
                is_due = has_read and (not case.run.get("leader_reads") or len(answered) > 1)
                yield from _backlog(case, host, series, is_due=is_due, has_ended=has_ended)


def _is_miss(case: Case, invoke: Op, op: Op) -> bool:
    allowed_lag = case.timeout + values.delay(case, invoke)
    if op["f"] == "read-all":
        is_final = (invoke, op) in values.final_reads(case, op["type"])
        if is_final and values.delay(case, invoke) and "value" in op:
            return values.lag(case, invoke, op) > allowed_lag
        unchecked = {"durability", "best-history"} & set(case.run.get("unjudged", ()))
        missed = values.lacking(case, op, values.durable(case)) if is_final and unchecked else []
        return is_final and (op["type"] != "ok" or any(commit["index"] < invoke["index"] for commit in missed))
    if op["f"] == "read" and op["type"] == "ok" and op["value"][1] is None:
        commit = values.commits(case).get(op["value"][0], invoke)
        return bool(invoke["time"] - commit["time"] > allowed_lag)
    return bool(op["type"] != "ok")


def _found_at(case: Case, invoke: Op | None, op: Op) -> float:
    """When the value was committed that a read found, if that was before the read began, or else -inf."""
    commit = values.commits(case).get(op["value"][1]) if (op["f"], op["type"]) == ("read", "ok") else None
    return float(commit["time"]) if commit and invoke and commit["time"] < invoke["time"] else -inf


def _backlogs(case: Case, host: str) -> Iterator[tuple[list[Call], bool]]:
    """The misses from the first one until the host shows a value that was current then, and whether it did."""
    # A confirmed fault ends a series, too.
    calls = [(i, op) for i, op in case.calls("read", "read-all", "connect") if i and i.get("server") == host]
    calls.sort(key=lambda call: call[1]["time"] if _found_at(case, *call) > -inf else call[0]["time"])
    for span in healed(case, surely=False) if any(_is_miss(case, *call) for call in calls) else ():
        series: list[Call] = []
        current = -inf
        for invoke, op in (call for call in calls if is_in(call[0]["time"], [span])):
            if not _is_miss(case, invoke, op):
                is_current = _found_at(case, invoke, op) >= current > -inf
                if series and (is_current or (invoke, op) in values.final_reads(case)):
                    yield series, True
                    series = []
            elif is_in(invoke["time"], serving(case, host, surely=False, boots_early=True)):
                if not series:
                    times = (commit["time"] for commit in values.commits(case).values())
                    current = max((time for time in times if time <= invoke["time"]), default=0)
                series.append((invoke, op))
        if series:
            yield series, False


def _progress(case: Case, host: str, series: list[Call]) -> Iterator[float]:
    """When the host found a value as new as one that it had missed, or listed more than before."""
    missed = inf
    for invoke, op in case.calls("read"):
        if op.get("server") == host and series[0][0]["time"] <= op["time"] <= series[-1][1]["time"]:
            if _found_at(case, invoke, op) >= missed:
                missed = inf
                yield op["time"]
            elif op["type"] == "ok" and op["value"][1] is None and op["value"][0] in values.commits(case):
                missed = min(missed, values.commits(case)[op["value"][0]]["time"])
    finals = [call for outcome in ("ok", "info", "fail") for call in values.final_reads(case, outcome)]
    lists = sorted((c for c in finals if c[1]["server"] == host and "value" in c[1]), key=lambda c: c[1]["index"])
    for n, (invoke, op) in enumerate(lists[1:]):
        if case.run["ensemble"][host].get("delay_s"):
            has_gained = any(
                values.lag(case, invoke, op) < values.lag(case, *old) - case.timeout for old in lists[: n + 1]
            )
        else:
            has_gained = bool(values.listed(op) - values.listed(lists[n][1]))
        if has_gained and invoke["time"] <= series[-1][1]["time"]:
            yield op["time"]


def _backlog(case: Case, host: str, series: list[Call], *, is_due: bool, has_ended: bool) -> Iterator[Answer | Finding]:
    spans: list[Span] = [(invoke["time"], op["time"]) for invoke, op in series]
    finals = [call for outcome in ("ok", "info", "fail") for call in values.final_reads(case, outcome)]
    patience = 2 * case.timeout if "client_timeout_s" in case.run else inf  # or else the client itself has stalled

    def restarts(misses: list[Span]) -> list[Span]:
        asking = [(since, min(until, since + patience)) for since, until in misses]
        asking += [(invoke["time"], op["time"]) for invoke, op in finals]
        progress = [(0.0, time) for time in _progress(case, host, series)]
        return _pauses([*asking, (inf, inf)], deadline(case) / 2) + progress

    answer = _timed(case, host, spans, restarts, deadline(case) + values.delay(case, series[0][0]), is_due=is_due)
    yield Finding(answer, ("not-caught-up",))
    last = max((call for call in finals if call[1]["server"] == host), key=lambda c: c[1]["index"], default=None)
    later = [i for i, op in values.final_reads(case) if op["server"] == host and i["time"] > series[-1][0]["time"]]
    if last and last in series and not later and not has_ended:
        due = serving(case, host, surely=True, boots_early=True)
        is_sure = is_due and is_in(last[0]["time"], due) and last[0]["time"] < case.horizon
        yield UNCERTAIN if is_sure else NOT_VIOLATED


# Writes


def _attempts(case: Case) -> list[Call]:
    calls = [(invoke, op) for invoke, op in case.calls("create", "append", "connect") if invoke]
    return sorted((c for c in calls if (c[1]["f"], c[1]["type"]) != ("append", "fail")), key=lambda c: c[0]["time"])


def _must_forward(case: Case, host: str, *, surely: bool) -> bool:
    """Whether a follower in the host's role forwarded a write before the first fault, and the host did not refuse."""
    first = min((fault.since for fault in faults(case)), default=inf)
    calm = [moment for moment in moments(case) if moment.since < first]
    led = {fact[1] for moment in calm for fact in moment.may if fact[0] == "leads"}
    answers = {
        (op["server"], op["type"])
        for _, op in case.calls("create", "append")
        if op["time"] < first and op["server"] not in led and (op["f"], op["type"]) != ("append", "fail")
        if any(m.since <= op["time"] < m.until and has(m.may, op["server"], "joined") for m in calm)
    }
    if (host, "fail") in answers and (host, "ok") not in answers:
        return False
    roles = {server in case.voters for server, outcome in answers if outcome == "ok"}
    if case.those("reconfigure") or case.groups:  # the referee does not follow a member from role to role
        return not surely
    return (host in case.voters) in roles


def forwarding(case: Case) -> Iterator[Answer | Finding]:
    attempts = _attempts(case)
    acks = [op["time"] for _, op in attempts if op["type"] == "ok"]
    for host in {op["server"] for _, op in attempts if op["type"] != "ok"}:
        has_served = any(op.get("server") == host and op["type"] == "ok" for op in case.clients)
        if not acks or not has_served or not _must_forward(case, host, surely=False):
            continue
        calm = healed(case, surely=False)
        for span in calm:
            own = [call for call in attempts if call[1]["server"] == host and is_in(call[0]["time"], [span])]
            for is_ok, calls in groupby(own, lambda call: call[1]["type"] == "ok"):
                if not is_ok:
                    yield from _refusal(case, host, list(calls), attempts)
            never_recovered = span == calm[-1] and own and all(op["type"] != "ok" for _, op in own)
            if never_recovered and own[0][1]["time"] < max(acks) < own[-1][0]["time"] + RETRY:
                yield NOT_VIOLATED  # its writes were still failing when the run ended


def _refusal(case: Case, host: str, series: list[Call], attempts: list[Call]) -> Iterator[Finding]:
    spans: list[Span] = [(i["time"], min(op["time"], i["time"] + case.timeout)) for i, op in series]
    since, until, pause = spans[0][0], spans[-1][1], deadline(case) / 2
    others = [op for i, op in attempts if since - pause <= i["time"] < until and op["server"] != host]
    acks = [op["time"] for op in others if op["type"] == "ok"]
    always_work = any(all(op["type"] == "ok" for op in others if op["server"] == one["server"]) for one in others)
    is_steady = always_work and all(b - a < pause for a, b in pairwise([min([since, *acks]), *sorted(acks), until]))
    if acks:
        is_due = is_steady and min(acks) <= since and _must_forward(case, host, surely=True)
        answer = _timed(case, host, spans, lambda failed: _pauses(failed, RETRY), deadline(case), is_due=is_due)
        yield Finding(answer, ("not-forwarding",))
