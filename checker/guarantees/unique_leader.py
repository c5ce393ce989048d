"""Guarantee `unique-leader`: each epoch has at most one established leader, over the whole run.

This is Leadership2 in ZooKeeper's TLA+ specification, and Election Safety in Raft (docs/checking.md, "unique-leader").
Two leaders of one epoch can give two transactions the same zxid even if they never lead at the same time. So times and
clock errors do not matter here.

The rules:

1.  An epoch belongs to the first server that is established in it. Winning a vote is not enough. If a leader's report
    does not say whether it is established, its previous status holds.
2.  That server may stop leading and *resume* its epoch, unless it has restarted or seen a later epoch in between.
    Under `RunOp.strict_epochs` it may never resume. Under `RunOp.durable_epochs` it may resume even after a restart.
3.  An epoch that is only inferred never fails a run. Unless the leader later names its epoch, the result is
    inconclusive if another server led that epoch too, or if no epoch could be inferred.
4.  The first leader needs no epoch, since it may be *appointed*. It is inferred to lead any epoch that its followers
    name.
5.  In imported logs, only two different servers make a violation, since logs may repeat lines. A leader that is marked
    `restarts_epochs` starts the numbering of epochs again, and makes the result inconclusive.
6.  Primaries may reuse an epoch, even that of another primary. With `replication`, only writes can prove a split brain
    (`checker.analysis.failover_cost`), which is only a warning within the limit `two_primaries_s`.
7.  A lock lets only one replica win a failover. Two promoted replicas that lead at the same time fail the run even if
    the guarantee is not enforced, unless a fault touched either of them or the DCS, from one `ttl` before the first
    promotion until the second.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from itertools import groupby, pairwise, permutations, takewhile
from operator import attrgetter
from typing import NamedTuple

from onethrone.checker.analysis import failover_cost
from onethrone.checker.facts import cpu, replicas, writes
from onethrone.checker.facts.fact import EFFECTS, Proof
from onethrone.checker.facts.leaderships import stretches
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, Requirement, ViolationType, by_number
from onethrone.checker.model.levels import ALWAYS_FAILURE
from onethrone.checker.model.results import Reason, Result, format_duration, seconds
from onethrone.checker.model.wording import GuaranteeSummary, Phrases
from onethrone.checker.text.plural import plural
from onethrone.checker.violations.findings import Findings

UNNAMED_MAX_NS = 2_000_000_000
"""A leadership without any epoch is ignored if it is shorter than this, just as polling could have missed it."""


class DoublePromotion(NamedTuple):
    """The reports of two promoted replicas, and for how many ns both then certainly led."""

    first: Op
    second: Op
    overlap_ns: int

    @property
    def hosts(self) -> frozenset[str]:
        """The hosts of the two replicas that were both promoted."""
        return frozenset([str(self.first.process), str(self.second.process)])

    @property
    def is_simultaneous(self) -> bool:
        """Whether the promotions are so close that the first server cannot have stepped down unnoticed in between."""
        return self.second.time - self.first.time < replicas.POLL_NS


def check(table: Table) -> Result:
    """Checks that no epoch had two leaders, and that no leader reused its epoch when it was not allowed to."""
    if table.run.replication:
        return _check_primaries(table, table.run.replication.fencing_setting)
    findings, claims = Findings(table, GUARANTEE.name), sorted(_claims(table), key=attrgetter("time", "index"))
    recounts = [op for op in claims if op.value.restarts_epochs and not table.run.faults_known]
    reasons = [_recounted(table, op) for op in recounts]
    by_epoch: dict[tuple[int, int], list[Op]] = defaultdict(list)

    def leaders_of(epoch: int, op: Op) -> list[Op]:
        return by_epoch[bisect_right(recounts, (op.time, op.index), key=attrgetter("time", "index")), epoch]

    for op in filter(_names_epoch, claims):
        earlier = leaders_of(op.value.epoch, op)
        if earlier:
            _compare(table, findings, earlier, op)
        earlier.append(op)
    for epoch, op in _inferences(table):
        if epoch is None:
            reasons.append(_inferred(table, [op], f"was leader without reporting its {table.run.words.epoch}"))
        else:
            leaders_of(epoch, op).append(op)
    for (_, epoch), ops in by_epoch.items():
        if len({op.process for op in ops}) > 1 and not all(map(_names_epoch, ops)):
            what = (
                f"may have led {table.run.words.epoch} {epoch}, "
                f"but not all of them reported their {table.run.words.epoch} while leading"
            )
            reasons.append(_inferred(table, ops, what))
    return findings.result({"epochs": len(by_epoch), "established": len(claims)}, reasons)


def _check_primaries(table: Table, setting: str) -> Result:
    """Checks that two primaries never acknowledged writes at the same time, beyond what the run's limit tolerates.

    `setting` names the system's fencing setting, for the finding's advice.
    """
    findings, limit_s = Findings(table, GUARANTEE.name, rests_on_timing=True), table.run.deadlines.two_primaries_s
    splits, doubles = failover_cost.split_brains(table), list(_double_promotions(table))
    for double in doubles:
        if not _was_disturbed(table, double):
            _report_double_promotion(table, findings, double)
    for split in splits:
        new, old, last = split.new, split.old[0], split.old[-1]
        message = (
            f"{old.server} acknowledged {plural(len(split.old), 'write')} after {new.server} had taken over and "
            f"acknowledged a write (op {new.index}); the split brain lasted {format_duration(split.length_s)}"
        )
        if limit_s is not None:
            message += f"; the limit is {failover_cost.describe_limit('two_primaries_s', limit_s)}"
        ops, servers = [new.index, old.index, last.index], [str(new.server), str(old.server)]
        numbers = {"duration_s": split.length_s, "writes": len(split.old), "deadline_s": limit_s}
        finding = findings.new(TWO_PRIMARIES, message, ops, servers, old.time, **numbers)
        finding.since, finding.until = new.time, last.time
        # Fencing stops a primary that has lost its lock. It does not stop a replica that believes that it has won.
        is_race = any(
            double.is_simultaneous and double.hosts == set(servers)
            for double in doubles
            if double.first.time <= new.time <= double.second.latest + double.overlap_ns
        )
        if not is_race:
            usual_advice = f"Configure {setting} to shorten a split brain" if setting else ""
            finding.advice = failover_cost.advice_on_unprovoked(table, new.time, last.time) or usual_advice
        findings.append(finding, ("presence", "absence"), is_tolerated=bool(limit_s and split.length_s <= limit_s))
    writers = {op.server for op in writes.acknowledgements(table)} - {None}
    stats = {
        # The first two entries are the time without a primary and the first primary, which are not promotions.
        "promotions": max(0, len(replicas.primaries(table).times) - 2),
        "two_primaries_s": max((split.length_s for split in splits), default=0.0),
        "splits": len(splits),
    }
    return findings.result(stats, untested=None if len(writers) > 1 else "at most one server acknowledged writes")


def _double_promotions(table: Table) -> Iterator[DoublePromotion]:
    """Yields each promotion at which another promoted replica was certainly still leading, in a system with a lock."""
    if not (table.run.replication and table.run.replication.holds_lock):
        return
    for one, other in permutations(table.run.voters, 2):
        leads = table.when("leads", of=one)
        both = (leads.sure & table.when("leads", of=other).sure) - table.when("assumed", of=frozenset([one, other])).may
        for time in replicas.promotions(table, other):
            for since, until in leads.recorded.overlapping(time, time + 1):
                first, second = table.report_at(one, since), table.report_at(other, time)
                if not (first and second) or (first.time, first.index) > (second.time, second.index):
                    continue
                overlap_ns = sum(end - start for start, end in both.within(time, min(until, table.last_time)).spans[:1])
                double = DoublePromotion(first, second, overlap_ns)
                # Otherwise, a late poll may only make a quick handover look like an overlap.
                is_proven = double.is_simultaneous or overlap_ns > replicas.POLL_NS or _shared_epoch(double) is not None
                if overlap_ns and is_proven and since in replicas.promotions(table, one):
                    yield double


def _shared_epoch(double: DoublePromotion) -> int | None:
    """Returns the epoch that both promoted replicas reported, or None if they did not report the same one."""
    first, second = double.first, double.second
    is_shared = _names_epoch(first) and _names_epoch(second) and first.value.epoch == second.value.epoch
    return first.value.epoch if is_shared else None


def _was_disturbed(table: Table, double: DoublePromotion) -> bool:
    """Returns True if a fault may have affected either promoted replica or the DCS around a double promotion.

    The period runs from one lock TTL before the first promotion until the second promotion. Faults on other members,
    such as the old primary, and on their links do not count. They only start the failover.
    """
    since, until = double.first.earliest - replicas.lock_ttl_ns(table.run), double.second.latest
    bystanders = table.run.ensemble.keys() - double.hosts - set(table.run.coordinators)
    return replicas.requests_to(table, double.hosts).touches(since, until) or any(
        extent.may.touches(since, until)
        for fact, extent in table.rows(*EFFECTS, "service-down")
        if bystanders.isdisjoint([fact.host, fact.peer])
    )


def _report_double_promotion(table: Table, findings: Findings, double: DoublePromotion) -> None:
    """Adds a `two-promotions` violation for two promoted replicas. It is unproven if either was short of CPU time."""
    first, second, epoch = double.first, double.second, _shared_epoch(double)
    in_epoch = "" if epoch is None else f" to {table.run.words.epoch} {epoch}"
    message = (
        f"{first.process} (op {first.index}) and {second.process} (op {second.index}) were both promoted{in_epoch}, "
        f"{format_duration(seconds(second.time - first.time))} apart, although only one of them can hold the lock; "
        f"both were primary for {format_duration(seconds(double.overlap_ns))}"
    )
    ops, numbers = [first.index, second.index], {"epoch": epoch, "duration_s": seconds(double.overlap_ns)}
    finding = findings.new(TWO_PROMOTIONS, message, ops, double.hosts, second.time, **numbers)
    # A stall is like a pause: the first replica may have lost the lock before it got to promote its server.
    shortage = cpu.shortage(table, double.hosts, first.earliest - replicas.lock_ttl_ns(table.run), second.latest)
    rests_on: list[Proof] = ["presence", "lines"] if double.is_simultaneous else ["presence", "lines", "absence"]
    findings.append(finding, rests_on, shortage.stall_reason)


def _names_epoch(op: Op) -> bool:
    """Returns True if a report says that its server is established, in an epoch that is stated rather than inferred."""
    return bool(op.value.established and op.value.epoch is not None and not op.value.epoch_inferred)


def _claims(table: Table) -> Iterator[Op]:
    """Yields the reports in which a server claims to have become the established leader."""
    for stretch in stretches(table):
        epoch: int | None = None
        for op in stretch.reports:
            state = op.value
            if state.may_be_established and state.epoch in (None, epoch):
                continue
            previous = epoch
            epoch = state.epoch if _names_epoch(op) else None
            if state.established and (epoch is None or epoch != previous or state.restarts_epochs):
                yield op


def _compare(table: Table, findings: Findings, earlier: list[Op], op: Op) -> None:
    """Adds a violation if the leader in `op` is the second of its epoch, or resumes its epoch when it may not.

    `earlier` are the previous reports of becoming leader in the same epoch.
    """
    first, host, epoch, words = earlier[0], str(op.process), op.value.epoch, table.run.words
    own = next((one for one in reversed(earlier) if one.process == host), None)
    ops = [first.index, op.index]
    if own is None:
        leaders = f"{first.process} (op {first.index}) and {host} (op {op.index})"
        message = f"{words.epoch} {epoch} had two {words.leaders}: {leaders}"
        findings.add(TWO_LEADERS, message, ops, [str(first.process), host], op.time, epoch=epoch)
    elif table.run.faults_known and (why := _why_not_again(table, own, op)):
        when = f"at op {own.index} and again at op {op.index}"
        message = f"{host} became {words.leader} of {words.epoch} {epoch} twice: {when}, {why}"
        findings.add(EPOCH_REUSED, message, [own.index, op.index], [host], op.time, rests_on=["order"], epoch=epoch)


def _why_not_again(table: Table, before: Op, again: Op) -> str | None:
    """Returns a clause that says why a leader was not allowed to resume its epoch, or None if it was allowed to."""
    words, host = table.run.words, str(again.process)
    if table.run.strict_epochs:
        return f'although unique-leader = "strict" forbids a {words.leader} from resuming its {words.epoch}'
    first, last = sorted(_positions(table, host)[op.index] for op in (before, again))
    for op in table.by_host("state", "started", "stopped")[host][first + 1 : last + 1]:
        if op.f != "state" and not table.run.durable_epochs:
            return f"after a restart (op {op.index})"
        if op.f == "state" and op.value.highest_epoch > again.value.epoch:
            return f"after it had seen {words.epoch} {op.value.highest_epoch} (op {op.index})"
    return None


@derived
def _positions(table: Table, host: str) -> dict[int, int]:
    """Maps the index of each `state`, `started` and `stopped` op of a host to its position among those ops."""
    return {op.index: position for position, op in enumerate(table.by_host("state", "started", "stopped")[host])}


def _inferences(table: Table) -> Iterator[tuple[int | None, Op]]:
    """Yields each epoch that a server may have led without stating it, along with the server's report.

    The epoch is None if it could not even be inferred.
    """
    appointed, epochs = _appointment(table)
    yield from ((epoch, appointed[0]) for epoch in epochs)
    exempt = {op.index for op in appointed}
    for stretch in stretches(table):
        reports = [op for op in stretch.reports if op.value.established and op.index not in exempt]
        changes = [next(same) for _, same in groupby(reports, attrgetter("value.epoch", "value.epoch_inferred"))]
        for op, following in pairwise(changes):
            if op.value.epoch_inferred and op.value.epoch is not None and following.value.epoch_inferred:
                yield op.value.epoch, op
        until = stretch.ended_by.time if stretch.ended_by else table.last_time
        for op in changes[-1:]:
            if op.value.epoch_inferred and (op.value.epoch is not None or until - op.time > UNNAMED_MAX_NS):
                yield op.value.epoch, op


def _appointment(table: Table) -> tuple[list[Op], list[int]]:
    """Returns the reports of a first leader that has no epoch, and the epochs that its followers name.

    This covers only the time until some leader has an epoch, and only systems whose reports are incomplete.
    """
    if table.run.complete_reports is not False or not table.run.faults_known:
        return [], []
    early = list(takewhile(lambda op: not op.value.established or op.value.epoch is None, table.ops("state")))
    if (first := next((op for op in early if op.value.established), None)) is None:
        return [], []
    sid = table.run.sid(str(first.process))
    epochs = {op.value.epoch for op in early if op.value.leader == sid and op.time >= first.time} - {None}
    return [op for op in early if op.value.established and op.process == first.process], sorted(epochs)


def _inferred(table: Table, ops: list[Op], what: str) -> Reason:
    """Returns an inconclusive reason about leaders that did not report their epoch. `what` follows their names."""
    by_host = {str(op.process): op.index for op in reversed(ops)}
    leaders = " and ".join(f"{host} (op {index})" for host, index in by_host.items())
    advice = table.run.reports_from or "how its log is parsed"
    return Reason("epoch-inferred", f"{leaders} {what}; check {advice}", tuple(by_host))


def _recounted(table: Table, op: Op) -> Reason:
    """Returns the inconclusive reason for an imported leader whose epoch suggests that the numbering started again."""
    message = (
        f"{op.process} led {table.run.words.epoch} {op.value.epoch} (op {op.index}), which already had a leader, "
        "but the logs do not prove that these were two servers in the same cluster"
    )
    return Reason("epochs-recounted", message, (str(op.process),))


# ---- the declaration -------------------------------------------------------------------------------------------------


def _unharmed(summary: GuaranteeSummary) -> str:
    """Returns the sentence saying that there were never two leaders, or "" if two primaries did accept writes."""
    if "splits" in summary.result.stats:
        return "" if summary.result.stats["splits"] else "No two primaries accepted writes at the same time."
    return f"No {summary.words.epoch} had two {summary.words.leaders}."


def _held(summary: GuaranteeSummary) -> str:
    """Returns the summary's clause for a run in which the guarantee held, or "" after a tolerated split brain."""
    if "splits" in summary.result.stats:
        return "" if summary.result.stats["splits"] else "no two primaries accepted writes at the same time"
    epochs, words = summary.result.stats["epochs"], summary.words
    if not epochs:  # only an appointed leader led
        return f"no {words.epoch} had two {words.leaders}"
    return f"{plural(epochs, words.epoch)} had one {words.leader}{'' if epochs == 1 else ' each'}"


def _two_leaders(of: Phrases) -> str:
    """Describes the impact of `two-leaders`. Each violation names only a pair, but an epoch may have had more."""
    leaders = defaultdict(set)
    for violation in of.violations:
        leaders[violation.group, violation.numbers.get("epoch")].update(violation.servers)
    count = "Two or more" if any(len(hosts) > 2 for hosts in leaders.values()) else "Two"
    return f"{count} {of.words.leaders}{of.in_epochs}"


TWO_LEADERS = ViolationType(
    code="two-leaders",
    shown_as="split",
    requires=Requirement(lambda _, result: result.stats.get("epochs"), "no leader reported an epoch"),
    severity="critical",
    title="two leaders were elected in the same epoch",
    impact=_two_leaders,
    headline="{cluster} had {impact}",
    rank=50,
    data_fault_rule="second leader",
)

TWO_PRIMARIES = ViolationType(
    code="two-primaries",
    shown_as="split",
    requires=Requirement(lambda table, _: table.run.replication, "the system has no primary with replicas"),
    severity="critical",
    title="two primaries accepted writes at the same time",
    impact=lambda of: f"Two primaries accepted writes for {of.duration}",
    rank=51,
    extent=by_number("duration_s"),
)

TWO_PROMOTIONS = ViolationType(
    code="two-promotions",
    # A lock rules this out, even in a system that tolerates an old primary and so does not enforce `unique-leader`.
    levels=ALWAYS_FAILURE,
    severity="critical",
    title="two replicas were promoted at the same time",
    impact=lambda of: f"Two replicas, {of.worst_servers}, were promoted at the same time",
    rank=49,
    extent=by_number("duration_s"),
)

EPOCH_REUSED = ViolationType(
    code="epoch-reused",
    requires=Requirement(lambda _, result: result.stats.get("epochs"), "no leader reported an epoch"),
    severity="high",
    title="the same server was elected twice in one epoch",
    impact=lambda of: f"{of.servers}{of.each} became {of.words.leader} twice{of.in_one_epoch}",
    rank=40,
    data_fault_rule="second leader",
)


GUARANTEE = Guarantee(
    name="unique-leader",
    statement="No two servers become the {leader} of the same {epoch}.",
    category="safety",
    check=check,
    violation_types=(TWO_LEADERS, TWO_PRIMARIES, TWO_PROMOTIONS, EPOCH_REUSED),
    needs=("epochs",),
    needs_faults=False,
    stat_labels={
        "established": "leaders elected, including the first",
        "splits": "periods with two primaries",
        "two_primaries_s": "longest time with two primaries",
    },
    held=_held,
    unharmed=_unharmed,
)
