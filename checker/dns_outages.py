"""What wrong names have cost, even where that breaks no promise (docs/checking.md, "Wrong names").

A wrong name often leaves no healthy majority, and its allowance lengthens the bounds.  The run is then valid, but the
outage is what you came to see.  So a promise lists a *name outage* in `Result.dns_outages`:

`no-leader`     a majority that is healthy but for its names has no leader
`left-out`      it has one, and a member that asked or was looked up does not follow it
`not-serving`   it acknowledges no write for longer than the bound, which only the allowance excuses
`failover-timeout`   no candidate acts for longer than the bound
`exit`          a server exits while its own name is wrong

The first two count from `NOTICED` times the failure detection, or from the bound if that is shorter.  They show what
happened together, and prove no cause.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, Final

from onethrone.checker import account
from onethrone.checker.facts import dns
from onethrone.checker.facts.conditions import NOBODY, Conditions, Hosts, conditions, parties
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.plural import plural
from onethrone.checker.results import Result, Violation, format_duration, seconds

DNS_FAULT: Final = "dns-fault"
"""The `explained_by` of a name outage."""

NOTICED: Final = 4
"""An election with one split vote takes up to this many times the failure detection."""

_RANKS: Final = ("no-leader", "failover-timeout", "not-serving", "exit", "left-out")
"""The codes, worst first."""


def dns_outage(
    guarantee: str, code: str, what: str, servers: Sequence[str], faults: list[dict[str, Any]], span: tuple[int, int]
) -> list[Violation]:
    """Returns an outage in this time, in ns; or none if `faults`, from `dns.causes`, is empty.

    `what` begins its message: "n2 exited".
    """
    since, until = span
    length = f" for {format_duration(seconds(until - since))}" if until > since else ""
    message = f"{what}{length} after {dns.describe(faults)}"
    outage = Violation(guarantee, message, [], list(servers), faults, since, since, until, code, explained_by=DNS_FAULT)
    outage.numbers = {"duration_s": seconds(until - since)}
    return [outage] if faults else []


def of_leaders(table: Table) -> Iterator[Violation]:
    """Yields the outages `no-leader` and `left-out` of a group."""
    if not dns.fault_times(table.root) or "convergence" in table.run.unchecked:
        return
    run, led = table.run, account.led(table)
    least_ns, end = min(run.convergence_ns, NOTICED * run.detection_ns), min(table.shutdown_at, table.last_time)
    for since, until, hosts in conditions(table, "may").map(_but_for_names).within(table.started_at, end):
        members = sorted(hosts, key=run.sid)
        for span in (span for span in led.gaps(since, until) if span[1] - span[0] > least_ns):
            faults = dns.causes(table, hosts, *span)
            yield from dns_outage("convergence", "no-leader", f"there was no {run.words.leader}", members, faults, span)
        for host in members:
            for span in (span for span in _left_out(table, host).within(since, until) if span[1] - span[0] > least_ns):
                faults = [one for one in dns.causes(table, hosts, *span) if _involves(one, host)]
                yield from dns_outage(
                    "convergence", "left-out", f"{host} did not follow any {run.words.leader}", [host], faults, span
                )


def _but_for_names(now: Conditions) -> Hosts:
    majority = now.without(fact for fact in now.facts if fact.kind in ("name", "names")).majority
    return majority.hosts if majority and not majority.gray else NOBODY


@derived
def _left_out(table: Table, host: str) -> Intervals:
    largest = parties(table, "recorded").map(lambda now: max((hosts for _, hosts in now), key=len, default=NOBODY))
    return (
        account.led(table)
        - largest.where(lambda hosts: host in hosts)
        - table.when("undecided", "joining", of=host).may
    )


def _involves(fault: dict[str, Any], host: str) -> bool:
    return any(host == asker or host in named for asker, named in fault["asked"].items())


def listed(results: Collection[Result]) -> list[Violation]:
    """Returns the name outages, worst first, except those that a violation or a worse outage already shows."""
    shown = [one for result in results if result.checked for one in (*result.violations, *result.known_limits)]
    outages = [outage for result in results for outage in result.dns_outages]
    kept: list[Violation] = []
    for outage in sorted(outages, key=lambda one: (_RANKS.index(one.code), -one.numbers["duration_s"])):
        if outage.code == "exit" or not _overlaps(outage, [*shown, *(one for one in kept if one.code != outage.code)]):
            kept.append(outage)
    return kept


def _overlaps(outage: Violation, others: Iterable[Violation]) -> bool:
    """Whether half of it lies within one of the others."""
    since, until = outage.since or 0, outage.until or 0
    shared = (min(until, one.until or 0) - max(since, one.since or 0) for one in others if one.group == outage.group)
    return 2 * max(shared, default=0) > until - since


def name_cause(outage: Violation) -> str:
    """Names the fault of an outage so that those of many runs can be counted: "dns (timeout)"."""
    fault = outage.faults[0]
    return f"{fault['f']} ({fault['lookups'].get('answer', 'unknown')})"


def describe(outages: Sequence[Violation]) -> str:
    """Returns a sentence on the worst of the `listed` outages, and one on the first exit; or nothing."""
    if not outages:
        return ""
    shown = [outages[0], *[one for one in outages if one.code == "exit" != outages[0].code][:1]]
    more = f" (and {plural(len(outages) - len(shown), 'more outage')})" if len(outages) > len(shown) else ""
    events = ". Also, ".join(f"at {seconds(one.time):.1f} s, {one.message}" for one in shown)
    return f"Impact of DNS faults (not counted as a violation): {events}{more}."
