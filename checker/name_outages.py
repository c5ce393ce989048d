"""What wrong names have cost, even where that breaks no promise (docs/judging.md, "Wrong names").

A wrong name often leaves no healthy majority, and its allowance lengthens the bounds.  The run is then valid, but the
outage is what you came to see.  So a promise lists a *name outage* in `Result.name_outages`:

`no-leader`     a majority that is healthy but for its names has no leader
`left-out`      it has one, and a member that asked or was looked up does not follow it
`not-serving`   it acknowledges no write for longer than the bound, which only the allowance excuses
`no-takeover`   no candidate acts for longer than the bound
`exit`          a server exits while its own name is wrong

The first two count from `NOTICED` times the failure detection, or from the bound if that is shorter.  They show what
happened together, and prove no cause.

Memory: at most `VIOLATIONS_MAX` outages of a group.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final

from onethrone.checker import wrong_names
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.plural import plural
from onethrone.checker.results import VIOLATIONS_MAX, Result, Violation, format_duration, seconds

WRONG_NAME: Final = "wrong-name"
"""The `excuse` of a name outage."""

NOTICED: Final = 4
"""An election with one split vote takes up to this many times the failure detection."""

_RANKS: Final = ("no-leader", "no-takeover", "not-serving", "exit", "left-out")
"""The codes, worst first."""


def name_outage(
    promise: str, code: str, what: str, servers: Sequence[str], faults: list[dict[str, Any]], span: tuple[int, int]
) -> list[Violation]:
    """Returns an outage in this time, in ns; or none if `faults`, from `WrongNames.causes`, is empty.

    `what` begins its message: "n2 exited".
    """
    since, until = span
    length = f" for {format_duration(seconds(until - since))}" if until > since else ""
    message = f"{what}{length}, when {wrong_names.describe(faults)}"
    outage = Violation(promise, message, [], list(servers), faults, since, since, until, code, excuse=WRONG_NAME)
    outage.numbers = {"duration_s": seconds(until - since)}
    return [outage] if faults else []


class NameOutages:
    """Finds the outages `no-leader` and `left-out` of the group whose state is `cluster`, given its bound."""

    def __init__(self, cluster: ClusterState, bound_ns: int) -> None:
        self._cluster = cluster
        self._least_ns = min(bound_ns, NOTICED * cluster.run.detection_ns)
        self._since: dict[tuple[int, str], int] = {}
        """When each open outage began, by its majority and its server.  The server is "" if there is no leader."""
        self._long: list[tuple[int, str, tuple[int, int]]] = []
        """The same for those that are over, with their times."""

    def outages(self) -> list[Violation]:
        """Returns the outages, after the last op.  Only the end of a fault tells which names were looked up."""
        return [outage for members, host, span in self._long for outage in self._outage(members, host, span)]

    def update(self, is_over: bool = False) -> None:
        """Call it after each op, and at the end of the history."""
        cluster = self._cluster
        if not cluster.fault_state.names.is_watching:
            return
        current = [] if is_over or cluster.fault_state.phase == "end" else self._current()
        for (members, host), since in self._since.items():
            has_ended = cluster.now - since > self._least_ns and (members, host) not in current
            if has_ended and len(self._long) < VIOLATIONS_MAX and self._outage(members, host, (since, cluster.now)):
                self._long.append((members, host, (since, cluster.now)))
        self._since = {key: self._since.get(key, cluster.now) for key in current}

    def _current(self) -> list[tuple[int, str]]:
        cluster = self._cluster
        effects, fault_state = cluster.effects, cluster.fault_state
        possible = fault_state.possible & fault_state.but_for_names()
        healthy = cluster.with_state & ~effects.unhealthy(possible) & ~cluster.recovering
        members = cluster.voter_set.majority(possible, fault_state.sure & possible, cluster.health.offline, healthy)
        if not members or "convergence" in cluster.run.unjudged:
            return []
        if not cluster.has_leader():
            return [(members, "")]
        followers = max(cluster.followers.values(), key=lambda hosts: (hosts & members).bit_count())
        return [(members, host) for host in effects.hosts_in(members & cluster.voter_set.settled & ~followers)]

    def _outage(self, majority: int, host: str, span: tuple[int, int]) -> list[Violation]:
        cluster, members = self._cluster, self._cluster.effects.hosts_in(majority)
        faults, leader = cluster.fault_state.names.causes(members, *span), cluster.run.words.leader
        if not host:
            return name_outage("convergence", "no-leader", f"there was no {leader}", members, faults, span)
        own = [one for one in faults if host in one["asked"] or any(host in named for named in one["asked"].values())]
        return name_outage("convergence", "left-out", f"{host} followed no {leader}", [host], own, span)


def name_causes(result: Result, cluster: ClusterState) -> None:
    """Adds to each violation the names that were wrong in its time, in place."""
    names = cluster.fault_state.names
    for violation in result.violations if names.is_watching else ():
        span = (violation.since or violation.time, violation.until or violation.time)
        if causes := {cause["fault"]: cause for cause in names.causes(cluster.run.ensemble, *span)}:
            violation.message += f"; meanwhile, {wrong_names.describe(causes.values())}"
            active = [causes.pop(fault["fault"], {}) | fault for fault in violation.faults]
            violation.faults = [*active, *causes.values()]


def listed(results: Collection[Result]) -> list[Violation]:
    """Returns the name outages, worst first, except those that a violation or a worse outage already shows."""
    shown = [one for result in results if result.judged for one in (*result.violations, *result.known_limits)]
    outages = [outage for result in results for outage in result.name_outages]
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
    return f"Wrong names, not held against the system: {events}{more}."
