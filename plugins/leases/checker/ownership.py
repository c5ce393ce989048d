"""Compares the candidates' work with who held the lock, for `mutual-exclusion` (checker/rules.md, "Ownership").

`work-without-lock` is work that none of the `plugins.leases.checker.lock_keys` explains. While no key is confirmed, or
where the owners were only sampled, the key may mislead us. Work then only counts if it also lies inside a rival's
uninterrupted leadership. Work that belongs to a reported overlap gets no second finding.

`lock-not-renewed` is a confirmed lock that expired while its holder was still working. It is a failure if nothing had
disturbed the holder or the lock service for a whole lease, and otherwise a warning. It is neither if the holder could
not reach the lock service, or if the program never renews a lock, and so lets each expire by design.

Later ops can confirm another key, or show that a key has no owner. So neither finding stops a run early.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping
from operator import attrgetter

from onethrone.checker.facts import cpu
from onethrone.checker.facts.intervals import NEVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.interface import Requirement, ViolationType, by_number
from onethrone.checker.model.results import Reason, Result, ViolationRecord, format_duration, seconds
from onethrone.checker.model.wording import Phrases
from onethrone.checker.text.plural import plural
from onethrone.checker.violations.findings import Findings
from onethrone.plugins.leases.checker.allowances import allowance_for
from onethrone.plugins.leases.checker.candidates import earliest, lease_of
from onethrone.plugins.leases.checker.leaderships import LINE_DELAY_NS, CandidateLeadership, leaderships, usual_pace_ns
from onethrone.plugins.leases.checker.lock_keys import lock_keys, workers
from onethrone.plugins.leases.checker.tenures import LockTenure, WorkProof, last_work, sampled, seen_tenures
from onethrone.plugins.leases.checker.unowned_work import UnownedWork, disturbed, is_released_by, unowned_work

KEY_SHOWN_MAX = 80
"""Maximum number of characters of a key that a message quotes."""
RENEWED = 1.1
"""A tenure that lasted this many times as long as one without a renewal shows that the program renews its lock."""
JITTER_NS = 50_000_000
"""How much longer than usual the time from one unit of work to the next may be."""
QUIET_MAX_NS = 6_000_000_000
"""While the lock service answers, `locks` ops are never further apart than this."""


def report(table: Table, findings: Findings, overlaps: Mapping[str, Intervals]) -> set[int]:
    """Adds the findings about the lock's owners, and returns the indexes of the work reports that they include.

    `overlaps` maps a candidate to the times of its overlaps that already have a finding.
    """
    included: set[int] = set()
    named: set[tuple[CandidateLeadership, bool]] = set()
    lost: set[LockTenure] = set()
    for work in _unexplained_work(table):
        leadership = _leadership_by_report(table)[work.last.report.index]
        since = max(work.lost.lasted, earliest(leadership.work_reports[0]))
        lost.add(work.lost)
        if overlaps.get(work.host, NEVER).touches(since, leadership.work_reports[-1].latest + LINE_DELAY_NS):
            continue
        included.add(work.last.report.index)
        uncertainty = work.uncertainty or _missing_answers(table, work.last.until)
        if {(leadership, True), (leadership, uncertainty is None)}.isdisjoint(named):
            named.add((leadership, uncertainty is None))
            findings.append(_describe_work(table, findings, work, leadership), ("presence", "absence"), uncertainty)
    for tenure, host, last in _expiries_under_holders(table):
        if tenure not in lost and not overlaps.get(host, NEVER).touches(tenure.lasted, last.report.latest):
            _add_expiry(table, findings, tenure, host, last)
    return included


@derived
def certainly_unowned(table: Table) -> set[int]:
    """Returns the index of the last work report of each period in which a candidate certainly had no lock."""
    certain = (work for work in _unexplained_work(table) if not work.uncertainty)
    return {work.last.report.index for work in certain if not _missing_answers(table, work.last.until)}


def stats(table: Table) -> dict[str, float]:
    """Returns how many keys may be the lock, and how often it was granted if it is confirmed, for `Result.stats`."""
    if not table.ops("locks"):
        return {}
    keys = lock_keys(table)
    if not keys.is_confirmed:
        return {"lock_keys": len(keys.likely)}
    tenures = seen_tenures(table)
    # A lock service may list one lock under two keys, such as a queue and its only entry.
    distinct = {tuple((one.since, one.until) for one in tenures[key]) for key in (*keys.likely, *keys.doubtful)}
    return {"lock_keys": len(distinct), "lock_grants": len(tenures[keys.likely[0]])}


def why_unchecked(result: Result) -> str | None:
    """Returns a clause that says why the work was not compared with the lock's owners, or None if there is no need."""
    if "lock_keys" not in result.stats or any(finding.code == WORK_WITHOUT_LOCK.code for finding in result.findings):
        return None
    if "lock_grants" in result.stats:
        return (
            "several keys may be the lock, and holding any one of them counted"
            if result.stats["lock_keys"] > 1
            else None
        )
    if result.stats["lock_keys"]:
        return "no key of the lock service changed hands together with the work"
    return "no key of the lock service showed who held the lock"


def shows_every_turn(table: Table) -> bool:
    """Returns True if all work was done in a tenure of its own candidate, so that the turns need no announcement."""
    keys = lock_keys(table)
    if not keys.is_confirmed or keys.doubtful:
        return False
    ops, reports = table.ops("locks"), table.ops("act")
    if all(op.value.is_sampled for op in ops) or min(reports[-1].time, table.shutdown_at) > ops[-1].time + QUIET_MAX_NS:
        return False
    return not any(unowned_work(table, keys.likely[0], table.shutdown_at, knows_each_end=True))


def is_by_owner(table: Table, work_report: Op) -> bool:
    """Returns True if a line came while its candidate was the only one to work in a tenure of the confirmed lock."""
    keys = lock_keys(table)
    if not keys.is_confirmed:
        return False
    tenure = _tenure_at(table, keys.likely[0], work_report.time)
    return tenure is not None and workers(table, tenure) == [work_report.process]


def _tenure_at(table: Table, key: str, time: int) -> LockTenure | None:
    """Returns the latest seen tenure of a key that may include a time, or None."""
    tenures = seen_tenures(table)[key]
    position = bisect_right(tenures, time, key=attrgetter("since"))
    return tenures[position - 1] if position and time <= tenures[position - 1].until else None


def _missing_answers(table: Table, until: int) -> Reason | None:
    """Returns a reason if a `locks` op before this time may have been lost. Each op builds on all earlier ones."""
    uncertainty = table.uncertainty(("presence", "absence"), table.run.voters, 0, until)
    return uncertainty.reason if uncertainty else None


def quote_key(key: str) -> str:
    """Returns a key in quotes, shortened, and without characters that a terminal would interpret."""
    shown = "".join(filter(str.isprintable, key))
    return f'"{shown}"' if len(shown) <= KEY_SHOWN_MAX else f'"{shown[:KEY_SHOWN_MAX]}..."'


# ---- work without the lock -------------------------------------------------------------------------------------------


def _unexplained_work(table: Table) -> Iterator[UnownedWork]:
    """Yields the work that the likeliest key does not explain, if no other key that may be the lock explains it."""
    keys = lock_keys(table)
    if not keys.likely:
        return
    likeliest, *others = keys.likely
    by_others = [_unowned_times(table, key, shows_owner=key in others) for key in (*others, *keys.doubtful)]
    for work in unowned_work(table, likeliest):
        span = (work.first.since, work.last.until)
        if not all(times[work.host].touches(*span) for times in by_others):
            continue
        # Between two samples, a key may have gone to a rival and come back under the same name.
        is_sampled = work.owner not in (None, work.host) and sampled(table).touches(work.last.since, work.last.until)
        needs_announcement = is_sampled or len(keys.likely) > 1
        if (keys.is_confirmed and not is_sampled) or _is_inside_rival(table, work, needs_announcement):
            yield work


def _unowned_times(table: Table, key: str, *, shows_owner: bool) -> dict[str, Intervals]:
    """Maps each candidate to the times of its work that a key certainly does not explain."""
    spans: dict[str, list[Span]] = defaultdict(list)
    for work in unowned_work(table, key, shows_owner=shows_owner):
        if not work.uncertainty:
            spans[work.host].append((work.first.since, work.last.until))
    return defaultdict(Intervals, {host: Intervals(own) for host, own in spans.items()})


def _is_inside_rival(table: Table, work: UnownedWork, needs_announcement: bool) -> bool:
    """Returns True if the evident owner led undisturbed around the last of this work, and no fault explains it."""
    if work.owner is None or work.owner == work.host:
        return False
    since, until = work.last.since - LINE_DELAY_NS, work.last.until
    reports = table.by_host("act")[work.owner]
    position = bisect_left(reports, until, key=attrgetter("earliest"))
    if position == len(reports):
        return False
    rival = _leadership_by_report(table)[reports[position].index]
    if not (rival.begun < since and until < rival.lasted) or (needs_announcement and not rival.announced):
        return False
    if disturbed(table, rival.host).touches(max(rival.begun, since - 2 * lease_of(table).tail_ns), until):
        return False
    allowance = allowance_for(table, (work.host, rival.host), rival.begun, since, is_last_line=True)
    return not (allowance.explained_by or allowance.uncertainty)


@derived
def _leadership_by_report(table: Table) -> dict[int, CandidateLeadership]:
    """Maps the index of each work report to its leadership."""
    return {op.index: leadership for leadership in leaderships(table) for op in leadership.work_reports}


def _describe_work(
    table: Table, findings: Findings, work: UnownedWork, leadership: CandidateLeadership
) -> ViolationRecord:
    """Builds the finding for work without the lock, without recording it."""
    host, lost, last = work.host, work.lost, work.last
    ops, lock, late_s = [last.report.index], f"the lock {quote_key(lost.key)}", None
    if lost.ended and leadership.work_reports[0].time <= lost.until + lease_of(table).pace_ns:
        late_s = seconds(last.time - lost.ended.time)
        ops.append(lost.ended.index)
        how = f"it had lost {lock}"
        if lost.has_expired:
            how = f"{lock} had expired"
        elif is_released_by(table, lost, host):
            how = f"it had released {lock}"
        message = f"{host} worked as leader at {seconds(last.time)} s, {format_duration(late_s)} after {how}"
    else:
        holder = "nobody"
        if work.during and work.during.began and last.time <= work.during.until:
            holder = work.owner or "another candidate"
            ops.append(work.during.began.index)
        elif work.during and work.during.ended:
            ops.append(work.during.ended.index)
        message = f"{host} worked as leader at {seconds(last.time)} s, while {holder} held {lock}"
    finding = findings.new(WORK_WITHOUT_LOCK, message, ops, [host], work.first.time, late_s=late_s)
    finding.since, finding.until = work.first.time, last.time
    return finding


# ---- locks that expire under their holder ----------------------------------------------------------------------------


def _expiries_under_holders(table: Table) -> Iterator[tuple[LockTenure, str, WorkProof]]:
    """Yields each tenure of the confirmed lock that expired while its holder worked, with the holder's last work."""
    keys = lock_keys(table)
    if not keys.is_confirmed or not _is_ever_renewed(table, keys.likely[0]):
        return
    likeliest, *others = [*keys.likely, *keys.doubtful]
    unit_ns = min(usual_pace_ns(table), lease_of(table).pace_ns) + JITTER_NS
    for tenure in seen_tenures(table)[likeliest]:
        if not tenure.has_expired or len(hosts := workers(table, tenure)) != 1:
            continue
        if RENEWED * (tenure.until - tenure.since) < lease_of(table).duration_ns:  # too brief to be this lease
            continue
        host = hosts[0]
        last = last_work(table, host, tenure.until - 3 * unit_ns, tenure.until)
        if last is None or last.until + unit_ns < tenure.until:
            continue
        helpless = table.when("isolated", "paused", "down", of=frozenset([host, *table.run.voters])).may
        outlasts = (_tenure_at(table, key, tenure.lasted) for key in others)
        is_other_key_held = any(other and other.lasted > tenure.until for other in outlasts)
        if not (is_other_key_held or helpless.touches(tenure.lasted - lease_of(table).duration_ns // 2, tenure.until)):
            yield tenure, host, last


def _is_ever_renewed(table: Table, key: str) -> bool:
    """Returns True if some tenure clearly outlasted both the lease and the shortest tenure that expired."""
    tenures = seen_tenures(table)[key]
    expired_ns = min((tenure.until - tenure.since for tenure in tenures if tenure.has_expired), default=0)
    longest_ns = max(tenure.lasted - tenure.seen_at for tenure in tenures)
    return longest_ns > RENEWED * max(expired_ns, lease_of(table).duration_ns)


def _add_expiry(table: Table, findings: Findings, tenure: LockTenure, host: str, last: WorkProof) -> None:
    """Adds the finding for a lock that expired under its holder."""
    assert tenure.began
    assert tenure.ended
    lease, time = lease_of(table), tenure.ended.time
    since, hosts = tenure.lasted - lease.duration_ns, frozenset([host, *table.run.voters])
    is_calm = not (
        lease.assumed
        or table.shutdown_at <= tenure.until
        or disturbed(table, host).touches(since, tenure.until)
        or cpu.shortage(table, hosts, since, tenure.until).stalls
    )
    message = f"the lock {quote_key(tenure.key)} expired at {seconds(time)} s while {host} was working as leader"
    if is_calm:
        message += f", although nothing had disturbed {host} or the lock service for a whole lease"
    ops = [tenure.began.index, tenure.ended.index, last.report.index]
    finding = findings.new(LOCK_NOT_RENEWED, message, ops, [host], time, held_s=seconds(time - tenure.began.time))
    findings.append(finding, ("presence", "absence"), _missing_answers(table, time), is_tolerated=not is_calm)


# ---- the declarations ------------------------------------------------------------------------------------------------


def _worked_without_lock(phrases: Phrases) -> str:
    if "late_s" in phrases.worst.numbers:
        late = format_duration(phrases.worst.numbers["late_s"])
        return f"{phrases.worst_servers} worked as leader {late} after it no longer held the lock"
    return f"{phrases.worst_servers} worked as leader without holding the lock"


def _expired(phrases: Phrases) -> str:
    count = len(phrases.violations)
    how_often = "" if count == 1 else f" {phrases.at_least}{plural(count, 'time')}"
    return f"The lock expired{how_often} while its holder, {phrases.servers}, was still working"


_KNOWN_LOCK = Requirement(
    lambda _, result: "lock_grants" in result.stats and result.stats["lock_keys"] == 1,
    "the run did not show who held the lock",
)

WORK_WITHOUT_LOCK = ViolationType(
    code="work-without-lock",
    severity="critical",
    title="a candidate worked as leader without holding the lock",
    hint=(
        "Start working only after the lock service has granted the lock, and stop before you release it. Before each "
        "unit of work, check that the last successful renewal was sent less than a lease duration ago"
    ),
    impact=_worked_without_lock,
    rank=63,
    requires=_KNOWN_LOCK,
    extent=by_number("late_s"),
    needs_whole_run=True,
)
LOCK_NOT_RENEWED = ViolationType(
    code="lock-not-renewed",
    severity="high",
    title="the lock expired while its holder was still working",
    hint=(
        "Renew the lock when a third of the lease has passed, retry a failed renewal at once, and start renewing "
        "again each time you acquire the lock"
    ),
    impact=_expired,
    states_count=True,
    rank=64,
    requires=_KNOWN_LOCK,
    needs_whole_run=True,
)
