"""Promise `lease-expiry`: a leader that is cut off stops within its lease (docs/judging.md, "lease-expiry").

A candidate that reaches no server of the store cannot renew its lease.  One lease later it must have stopped, whether
or not a rival has taken over.  So this promise finds on every cut what `mutual-exclusion` finds only when a rival is
quick.  The time from the expiry to its last sure act within the cut is judged by `checker.leases.excuses`.  A lease
that is only assumed accuses nobody.

    cut off    |------------------------------------|
    lease      |<------------->| expiry
    acts     | | | | | | | | | | | | |              late by the last three
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from operator import attrgetter

from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.facts.candidates import earliest, lease_of
from onethrone.checker.facts.table import Table
from onethrone.checker.findings import Findings
from onethrone.checker.history import Op
from onethrone.checker.interface import Promise, ViolationType, by_number
from onethrone.checker.leases.excuses import assumed_lease, judge
from onethrone.checker.results import Result, Violation, format_duration, seconds
from onethrone.checker.wording import PromiseSummary, name_servers


def check(table: Table) -> Result:
    """Judges each cut that surely outlasted the lease."""
    lease, findings = lease_of(table), Findings(table, PROMISE.name, rests_on_timing=True)
    leaders_cut_off, longest_ns = 0, 0
    for fact, extent in table.rows("cut-off"):
        for cut, healed in (span for span in extent.sure if span[1] - span[0] > lease.duration_ns):
            if table.when("acts", of=fact.host).recorded.touches(cut - lease.duration_ns, cut):
                leaders_cut_off += 1
            longest_ns = max(longest_ns, _judge_cut(table, findings, fact.host, cut, healed))
    stats = {"leaders_cut_off": leaders_cut_off, "longest_late_s": seconds(longest_ns)}
    return findings.result(stats, untested="" if leaders_cut_off else "no leader was cut off for longer than its lease")


def _judge_cut(table: Table, findings: Findings, host: str, cut: int, healed: int) -> int:
    """Returns for how long the host acted too late, in ns; 0 if that is excused."""
    lease = lease_of(table)
    expiry = cut + lease.duration_ns
    until, index = max(_sure_acts(table.by_host("act")[host], cut, healed), default=(cut, 0))
    if until <= expiry:
        return 0
    judgment = judge(table, (host,), expiry, until)
    if judgment.excuse and not judgment.doubt:
        return 0
    late_s, lease_s = seconds(until - expiry), seconds(lease.duration_ns)
    message = (
        f"{host} was cut off from the store at {seconds(cut)} s, "
        f"and still acted {format_duration(late_s)} after its lease of {lease_s:g} s had expired"
    )
    finding = findings.new(ACTED_AFTER_EXPIRY, message, [index], [host], expiry, late_s=late_s, lease_s=lease_s)
    finding.since, finding.until = expiry, until
    doubt = judgment.doubt or (assumed_lease(lease) if lease.assumed else None)
    findings.append(finding, ("presence", "absence"), doubt)
    return until - expiry


def _sure_acts(acts: Sequence[Op], cut: int, healed: int) -> Iterator[tuple[int, int]]:
    """Yields times, in ns, after which a host surely acted before the heal, each with the op that shows it."""
    for position in range(bisect_right(acts, cut, key=attrgetter("time")), len(acts)):
        act = acts[position]
        if act.latest <= healed:
            yield earliest(act), act.index
        elif act.value.folded and position and acts[position - 1].latest <= healed:
            yield min(healed, earliest(act)) - 2 * act.value.gap_ns - 2 * (act.time_error or 0), act.index
        if act.earliest > healed:
            return


# ---- the declaration -------------------------------------------------------------------------------------------------


def _acted_late(violation: Violation) -> str:
    late = format_duration(violation.numbers.get("late_s", 0))
    return f"{name_servers(violation.servers)} acted {late} after its lease had expired"


def _remark(summary: PromiseSummary) -> str:
    """A sentence on acts after the lease's expiry, if they are no violation and led to no overlap; or nothing."""
    result = summary.result
    if result.judged or not result.violations or summary.results["mutual-exclusion"].violations:
        return ""
    return f"{_acted_late(max(result.violations, key=ACTED_AFTER_EXPIRY.extent))} ({result.name} is not claimed)."


ACTED_AFTER_EXPIRY = ViolationType(
    code="acted-after-expiry",
    severity="high",
    title="a candidate acted after its lease had expired",
    damage=lambda of: _acted_late(of.worst),
    rank=30,
    extent=by_number("late_s"),
)


PROMISE = Promise(
    name="lease-expiry",
    statement="A candidate that is cut off from the store stops acting before its lease ends.",
    category="safety",
    check=check,
    election=THROUGH_LEASE,
    violation_types=(ACTED_AFTER_EXPIRY,),
    opt_in=True,
    is_broken_unclaimed=lambda _: False,  # many leaders are meant to go on without their store
    stat_labels={
        "leaders_cut_off": "leaders cut off for longer than the lease",
        "longest_late_s": "longest time acting after the expiry",
    },
    condition="acts without a lease",
    held=lambda _: "no leader that was cut off outlasted its lease",
    remark=_remark,
)
