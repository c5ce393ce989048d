"""`lease-expiry`: a leader that is cut off stops before its lease ends (docs/judging.md, "lease-expiry").

A candidate that reaches no server of the store cannot renew its lease.  One lease later it must have stopped, whether
or not a rival has taken over.  So this promise finds on every cut what `mutual-exclusion` finds only when a rival is
quick.

    cut off    |------------------------------------|
    lease      |<------------->| expiry
    acts     | | | | | | | | | | | | |              late by the last three
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from functools import partial
from itertools import accumulate

from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.excuses import Excuses, assumed_lease
from onethrone.checker.leases.findings import Findings
from onethrone.checker.leases.leaderships import earliest
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.promises.interface import FromRecord, Promise, ViolationType, by_number
from onethrone.checker.results import Result, Violation, format_age, seconds
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.schema import Act
from onethrone.checker.wording import PromiseSummary, name_servers


def judge(record: LeaseRecord, facts: RunFacts) -> Result:
    """Judges the promise."""
    excuses, findings = Excuses(record), Findings(PROMISE, record, facts)
    lease, leaders_cut_off, longest_ns = record.lease, 0, 0
    for host in record.candidates:
        acts = _Acts([op for op in record.ops if op.process == host and type(op.value) is Act])
        for cut, healed in record.spans("cut-off", host):
            expiry = cut + lease.duration_ns
            leaders_cut_off += healed > expiry and acts.led_at(cut, lease.duration_ns)
            until, act = acts.acted_until(healed)
            if act is None or until <= expiry:
                continue
            judgment = excuses.judge([host], expiry, until)
            if judgment.excuse is None:
                longest_ns = max(longest_ns, until - expiry)
                late_s, lease_s = seconds(until - expiry), seconds(lease.duration_ns)
                message = (
                    f"{host} was cut off from the store at {seconds(cut)} s, "
                    f"and still acted {format_age(late_s)} after its lease of {lease_s:g} s had expired"
                )
                violation = findings.describe(ACTED_AFTER_EXPIRY, message, [act], [host], expiry, (expiry, until))
                violation.numbers = {"late_s": late_s, "lease_s": lease_s}
                findings.accuse(violation, judgment.doubt or (assumed_lease(record) if lease.assumed else None))
    stats = {"leaders_cut_off": leaders_cut_off, "longest_late_s": seconds(longest_ns)}
    return findings.result(stats, "" if leaders_cut_off else "no leader was cut off for longer than its lease")


class _Acts:
    """The sorted acts of one candidate."""

    def __init__(self, acts: Sequence[Op]) -> None:
        self._acts = acts
        self._by_time = sorted(acts, key=lambda act: act.time)
        self._by_latest = sorted(acts, key=lambda act: act.latest)
        self._surest: list[Op] = list(accumulate(self._by_latest, partial(max, key=earliest)))
        """For each of `_by_latest`, the act with the greatest earliest time up to it."""
        self._reached = list(accumulate((act.latest for act in acts), max))

    def led_at(self, time: int, lease_ns: int) -> bool:
        """Whether it acted at this time, in ns, or within a lease before."""
        acts = self._by_time
        position = bisect_right(acts, time, key=lambda act: act.time)
        folded = position < len(acts) and acts[position].value.folded > 0
        return position > 0 and (folded or time - acts[position - 1].time <= lease_ns)

    def acted_until(self, end: int) -> tuple[int, Op | None]:
        """Returns the last time, in ns, at which it surely acted before `end`, and the op that shows it."""
        before = bisect_right(self._by_latest, end, key=lambda act: act.latest)
        shown = [(earliest(act), act) for act in self._surest[max(0, before - 1) : before]]
        position = bisect_right(self._reached, end)
        if 0 < position < len(self._acts) and (following := self._acts[position]).value.folded:
            unsure_ns = 2 * following.value.gap_ns + 2 * (following.time_error or 0)
            shown.append((min(end, earliest(following)) - unsure_ns, following))
        return max(shown, key=lambda pair: pair[0]) if shown else (-FOREVER, None)


# ---- the declaration -------------------------------------------------------------------------------------------------


def _acted_late(violation: Violation) -> str:
    late = format_age(violation.numbers.get("late_s", 0))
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
    check=FromRecord(LeaseRecord, judge),
    violation_types=(ACTED_AFTER_EXPIRY,),
    opt_in=True,
    rests_on_timing=True,
    is_broken_unclaimed=lambda _: False,  # many leaders are meant to go on without their store
    stat_labels={
        "leaders_cut_off": "leaders cut off for longer than the lease",
        "longest_late_s": "longest time acting after the expiry",
    },
    condition="acts without a lease",
    held=lambda _: "no leader that was cut off outlasted its lease",
    remark=_remark,
)
