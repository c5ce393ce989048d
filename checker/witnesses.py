"""Silence is not evidence: witnesses against what servers did *not* report (docs/checking.md, "Witnesses").

A log can drop a line, and a pattern can miss one.  So in a run with `complete_reports: false`, three kinds of witness
can contradict the reports: a reply to a `status` request, an acknowledged write, and followers that name a leader which
has not said that it leads.  Each is a `Uncertainty` for as long as it lasts.  The time before and after it is still
judged:

    reports    n1 has no leader ------------------------------------------|
    write via n1                     |--ok--|
    mild waits |<------------------->|      |<--------------------------->|
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.facts import dns, writes
from onethrone.checker.facts.conditions import Majority, conditions
from onethrone.checker.facts.fact import IMPAIRING, Fact, Uncertainty
from onethrone.checker.facts.intervals import FOREVER, Intervals, sweep
from onethrone.checker.facts.servers import is_following
from onethrone.checker.facts.table import Table, derived, last_until
from onethrone.checker.history import Op
from onethrone.checker.results import Reason
from onethrone.checker.schema import State

QUOTE_CHARS = 200
"""Maximum number of characters that a reason quotes of a line."""

Roles = dict[Fact, Intervals]


def of_a_leader(table: Table, majority: Majority, since: int, until: int) -> Iterator[Uncertainty]:
    """Yields the witnesses that a majority had a leader within a span, in ns, in which its reports show none."""
    if table.run.complete_reports is not False:
        return
    roles = {fact: extent.may for fact, extent in table.rows("leads", "follows") if extent.may.touches(since, until)}
    for op in _statuses(table, majority.hosts, since, until):
        if op.value["role"] in ("LEADING", "FOLLOWING") and not _was_reported(table, roles, op):
            proof = f"{op.process}'s status response contradicts its log (op {op.index})"
            yield Uncertainty(_reason(table, str(op.process), proof, until), ("wait",), op.earliest, op.latest + 1)
    for invoke, ok in (attempt for attempt in writes.attempts(table, since, until) if attempt.is_ok):
        if ok is not None and ok.time <= until and ok.server in majority.hosts:
            current = [
                fact for fact in roles if fact.host in majority.hosts and roles[fact].touches(invoke.time, ok.time)
            ]
            if majority.gray or not _has_leader(ok.server, current):
                proof = f"a write through {ok.server} succeeded (op {ok.index})"
                yield Uncertainty(_reason(table, ok.server, proof, until), ("wait",), invoke.time, ok.time + 1)
    yield from sorted(
        _followers(table, majority, roles, since, until), key=lambda uncertainty: uncertainty.since - uncertainty.until
    )
    yield from _strangers(table, majority, roles, since, until) if table.run.replication else ()


def _strangers(table: Table, majority: Majority, roles: Roles, since: int, until: int) -> Iterator[Uncertainty]:
    """A replica that joins a primary while no member leads has found one that the run does not know."""
    for follows in (fact for fact in roles if fact.kind == "follows" and not fact.peer and fact.host in majority.hosts):
        for start, end in roles[follows].overlapping(since, until):
            is_lasting = min(end, until) - start > table.run.convergence_ns // 4
            if start > since and is_lasting and start not in table.when("leads", of=majority.hosts).may:
                message = (
                    f"{follows.host} seems to follow a {table.run.words.leader} that is not a member of the cluster; "
                    "check the member list"
                )
                yield Uncertainty(Reason("contradicted", message, (follows.host,)), ("wait",), start, end)


def of_stepping_down(table: Table, host: str, since: int, until: int) -> Iterator[Uncertainty]:
    """Yields the witnesses that a leader had stepped down within a span.  Without a quorum, it cannot come back."""
    for op in _statuses(table, frozenset([host]), since, until) if table.run.complete_reports is False else ():
        if op.value["role"] != "LEADING":
            reason = _reason(table, host, f"{host}'s status response contradicts its log (op {op.index})", until)
            yield Uncertainty(reason, ("wait",), op.earliest, until, frozenset([host]))


@derived
def _remarks(table: Table, f: str, host: str) -> list[Op]:
    return [op for op in table.record.remarks if op.f == f and op.process == host and isinstance(op.value, dict)]


def _statuses(table: Table, hosts: frozenset[str], since: int, until: int) -> Iterator[Op]:
    for host in sorted(hosts):
        for op in _remarks(table.root, "status", host):
            if op.value.get("group") == table.group and since <= op.earliest and op.latest <= until:
                yield op


def _was_reported(table: Table, roles: Roles, status: Op) -> bool:
    kind = "leads" if status.value["role"] == "LEADING" else "follows"
    sid, epoch = status.value.get("leader"), status.value.get("epoch")
    return any(
        (sid is None or fact.peer in ("", table.run.host(sid))) and (epoch is None or fact.epoch in (None, epoch))
        for fact, times in roles.items()
        if (fact.kind, fact.host) == (kind, status.process) and times.touches(status.earliest, status.latest)
    )


def _has_leader(host: str, roles: list[Fact]) -> bool:
    return any(
        is_following(own, leads) for own in roles if own.host == host for leads in roles if leads.kind == "leads"
    )


def _followers(table: Table, majority: Majority, roles: Roles, since: int, until: int) -> Iterator[Uncertainty]:
    """Like a leadership, their word has to last for the time of failure detection."""
    for follows in (fact for fact in roles if fact.kind == "follows" and fact.peer in table.run.ensemble):
        agreed = _agreed(table, majority, roles, follows, since).within(since, until)
        for named_at, named_until in roles[follows].overlapping(since, until) if agreed else ():
            for start, end in agreed.within(named_at, min(named_until, _objects_at(table, follows, named_at))):
                if end - start >= table.run.detection_ns and (report := table.report_at(follows.host, end - 1)):
                    proof = f"{follows.host} reports {follows.peer} as its {table.run.words.leader} (op {report.index})"
                    yield Uncertainty(_reason(table, follows.peer, proof, until), ("wait",), start, end)


def _agreed(table: Table, majority: Majority, roles: Roles, follows: Fact, time: int) -> Intervals:
    """When enough servers may follow the leader that this follower names, and that leader is able to lead."""
    leader, now = follows.peer, conditions(table, "sure").at(time)
    leads = Fact("leads", leader, leader, follows.epoch)
    able = now.voters - now.offline if majority.gray else majority.hosts

    def suffice(facts: frozenset[Fact]) -> bool:
        hosts = frozenset([leader, *(fact.host for fact in facts)])
        return now.has_quorum(leader, hosts) if majority.gray else majority.hosts - majority.undecided <= hosts

    if follows.host not in able - {leader}:
        return Intervals()
    agreed = sweep({fact: times for fact, times in roles.items() if is_following(fact, leads)}, suffice).where()
    impaired = table.when(*(kind for kind in IMPAIRING if kind != "absent"), of=leader).sure
    return agreed if leader in able else agreed & (table.when("booting", of=leader).may - impaired)


def _objects_at(table: Table, follows: Fact, named_at: int) -> int:
    """When the named leader's own reports know better, in ns.  So nobody vouches for one that died or stepped down."""
    named = follows.epoch
    leading: State | None = None
    for op in table.by_host("state", "started", "stopped")[follows.peer]:
        state = op.value if op.f == "state" else None
        led, leading = leading, state if state and state.role == "LEADING" else None
        resigned = led if leading is None else None
        ends = op.f == "stopped" or (resigned and None in (named, resigned.epoch))
        is_past = named is not None and state and (state.epoch or 0) > named
        gave_it_up = named is not None and resigned and resigned.epoch == named
        has_noticed = op.earliest > named_at + table.run.detection_ns
        if is_past or gave_it_up or has_noticed or (ends and op.latest >= named_at):
            return op.latest
    return FOREVER


def _reason(table: Table, host: str, proof: str, until: int) -> Reason:
    if unmatched := last_until(_remarks(table.root, "unmatched", host), until):
        proof += (
            f", and {host} logged a line that no pattern matched: {str(unmatched.value.get('line'))[:QUOTE_CHARS]!r}"
        )
    advice = table.run.reports_from or "how its log is parsed"
    faults = dns.causes(table, table.run.ensemble, 0, until)
    if stale := [one for one in faults if one["lookups"].get("answer") in ("stale", dns.CACHED)]:
        advice += f", and whether one server was mistaken for another after {stale[0]['f']} {stale[0]['fault']}"
    return Reason("contradicted", f"{proof}; check {advice}", (host,))
