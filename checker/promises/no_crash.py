"""Promise `no-crash`: a server exits only when something explains it (docs/judging.md, "no-crash").

The rules.  The first that applies to a `stopped` decides:

1.  It is ours if we asked for it, or if a fault on the server's process, disk, data or name may have been active.
2.  It is by design if the system declares it, and a fault that permits it is active or has just ended, or the
    run is stopping its servers.
3.  It is in doubt if it was a SIGKILL, or if nobody knows how the process ended.  The run is then unknown.
    So is an exit of rule 5, after a service has exited by itself.
4.  It is explained if the server has not rejoined since a fault of rule 1.  A server that may be no member is free
    to exit in any way, unless that is only because of a removal that fails, or it has joined by an accepted addition.
5.  Any other is a crash.  Partitions, delays, pauses and clocks explain none, and no later restart hides it.

    n1 killed ---- restarted ---- follows n2 ------------------>
    |<--- ours --->|<- explained ->|<------- a crash ---------->

An exit concerns a process, not a group, so a run has one `ExitRecord`.  A candidate's exits are not judged.

Memory: at most `EXITS_MAX` exits that nothing explains.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, ClassVar, Final, NamedTuple

from onethrone.checker import services
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.member_record import CONTRADICTED
from onethrone.checker.membership import NONE
from onethrone.checker.name_outages import name_outage
from onethrone.checker.plural import plural
from onethrone.checker.promises.interface import FromRecord, Promise, Violations, ViolationType
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, Violation, seconds
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.schema import FaultOp, Phase, Reconfigure, State, Stopped
from onethrone.checker.wording import Phrases, PromiseSummary

EXITS_MAX: Final = 1000
"""Maximum number of unexplained exits that are kept."""


class Exit(NamedTuple):
    """A `stopped` that nothing has explained so far, with the faults of its time."""

    op: Op
    faults: list[dict[str, Any]]
    doubt: str
    """The code of the reason why it is not surely a crash; empty if there is none."""
    removals: tuple[str, ...] = ()
    """The changes that explain it, unless they all fail."""
    addition: Reconfigure | None = None
    """The change by which its server had joined.  That explains it if it stays undecided."""

    @property
    def message(self) -> str:
        """What happened, with the server's own words."""
        stopped: Stopped = self.op.value
        words = str(stopped.reason or next(iter(stopped.last_lines), ""))
        event = f"{self.op.process} {stopped.describe()} (op {self.op.index})"
        return f"{event}, {_CONCLUSIONS[self.doubt]}" + (f": {words[:200]!r}" if words and not self.doubt else "")


_CONCLUSIONS: Final = {
    "": "and no fault explains that",
    "killed": "and no fault sent that signal",
    "crashed": "and no fault explains that, but how it ended is not known",
    "in-doubt": "perhaps because of a fault whose effects are not known",
    "service-exited": "perhaps because a service exited",
    CONTRADICTED: "perhaps because it was no member",
}


def _has_rejoined(state: State | None) -> bool:
    return state is not None and state.has_joined


class ExitRecord:
    """Sorts the exits of a run's servers by the rules above.

    Args:
        cluster: What all groups share.  The caller feeds it each op first.
        groups: Returns the state of each group.
    """

    election: ClassVar[ElectionKind] = AMONG_SERVERS

    def __init__(self, cluster: ClusterState, groups: Callable[[], list[ClusterState]]) -> None:
        self.cluster = cluster
        self.rejoining: dict[str, int] = {}
        """By host, the time in ns until which a past fault explains an exit, unless the server rejoins first."""
        self.unexplained: list[Exit] = []
        self.counts: Counter[str] = Counter()
        """The exits `by_design`, those `explained` because the server had not rejoined, and those of `non_members`."""
        self._misnamed: list[Op] = []
        self._groups = groups
        self._candidates = frozenset(cluster.run.candidates)
        self._hit = 0
        """The hosts whose process, disk, data or name a fault may affect now."""
        self._hit_until: dict[str, int] = {}
        """The time, in ns, at which each host last left that set."""
        self._bad_disks = 0
        """Those of them with a fault of the disk or the name that did not fail to start."""
        self._kinds_until: dict[str, int] = {}
        """The time, in ns, of the last step of each kind of fault, other than one that failed."""
        self._last_stops: dict[str, Op] = {}
        """The first `stopped` of each server since its last start."""
        self._end_at = FOREVER
        """The time, in ns, at which the phase `end` began."""
        self._marks_shutdown = False
        """Whether the history says which exits in the phase `end` we asked for."""

    def feed(self, op: Op) -> None:
        """Processes the next sorted op that is not a `state` or `stored`."""
        if type(op.value) is FaultOp:
            if op.type in ("ok", "info") and op.value.step != "arm":
                self._kinds_until[op.f] = op.time
            self._note_faults(op)
        elif op.f == "started":
            self._last_stops.pop(str(op.process), None)
            self._note_faults(op)
        elif type(op.value) is Phase and op.value.phase == "end":
            self._end_at = min(self._end_at, op.time)
        elif type(op.value) is Stopped and op.process not in self._candidates:
            self._feed_stop(op, str(op.process), op.value)
        elif type(op.value) is Reconfigure and op.type == "invoke" and op.value.action == "remove":
            self.unexplained = [  # a clock error can sort an exit ahead of its removal
                one._replace(removals=(*one.removals, op.value.change))
                if one.op.process == op.value.host and one.op.latest >= op.time
                else one
                for one in self.unexplained
            ]

    def feed_state(self, op: Op, state: State) -> None:
        """Processes a `state` of a host that is in `rejoining`."""
        host, run = str(op.process), self.cluster.run
        if self.cluster.running[host] is False:  # a late line of the previous process
            return
        if _has_rejoined(state):
            del self.rejoining[host]
        elif "convergence" in run.unjudged:  # it may never report that it follows
            self.rejoining[host] = min(self.rejoining[host], op.time + run.boot_ns)

    def _note_faults(self, op: Op) -> None:
        cluster = self.cluster
        effects, possible = cluster.effects, cluster.fault_state.possible
        disks = effects.may_exit(possible)
        hit = (possible | possible >> effects.first["data"]) & effects.downs | disks
        if not hit | self._hit:
            return
        for host in effects.hosts_in(self._hit & ~hit):
            self._hit_until[host] = cluster.now  # a `started` may be sorted behind ops of a later time
            if cluster.running[host]:  # the fault has restarted it, whether or not it reports that
                self._last_stops.pop(host, None)
        for host in effects.hosts_in(self._bad_disks & ~disks):
            # A server that kept its role has nothing to rejoin, but may still act on an error that it has seen.
            kept_role = any(_has_rejoined(group.states[host]) for group in self._groups())
            self.rejoining[host] = op.time + cluster.run.boot_ns if kept_role else FOREVER
        for host in effects.hosts_in(hit & cluster.fault_state.stopped):
            self.rejoining[host] = FOREVER
        if self.unexplained and (begun := hit & ~self._hit):  # a clock error can sort an exit ahead of its fault
            self.unexplained = [
                one for one in self.unexplained if one.op.latest < op.time or not begun & effects.down[_host(one)]
            ]
        self._hit, self._bad_disks = hit, self._bad_disks & disks if op.type == "invoke" else disks

    def _feed_stop(self, op: Op, host: str, stopped: Stopped) -> None:
        fault_state, membership = self.cluster.fault_state, self.cluster.members.membership
        self._marks_shutdown |= bool(stopped.asked) and fault_state.phase == "end"
        first = self._last_stops.get(host)
        if first is not None and (None in (first.value.pid, stopped.pid) or first.value.pid == stopped.pid):
            self._merge(first, stopped)
            return
        self._last_stops[host] = op
        unexplained = len(self.unexplained)
        if stopped.asked or stopped.how == "power" or self._hit & self.cluster.effects.down[host]:
            self.rejoining[host] = FOREVER
        elif op.earliest <= self._hit_until.get(host, -FOREVER):
            pass
        elif self._is_permitted(op, stopped):
            self.counts["by_design"] += 1
        elif not stopped.is_sigkill and self._is_rejoining(op, host):
            self.counts["explained"] += 1
        elif membership.roles[host] == NONE and self._joined_by(host) is None:
            self.counts["non_members"] += 1
        elif len(self.unexplained) < EXITS_MAX:
            removals = [one.change for one in membership.undecided if one.host == host and one.action == "remove"]
            faults, doubt = fault_state.active_faults(), self._doubt(stopped)
            self.unexplained.append(Exit(op, faults, doubt, tuple(removals), self._joined_by(host)))
        if fault_state.names.is_watching and len(self.unexplained) == unexplained:
            self._note_own_name(op, stopped)

    def _joined_by(self, host: str) -> Reconfigure | None:
        """Returns the accepted change that makes a member of a spare or removed host, if its server has joined."""
        members = self.cluster.members
        change = members.membership.accepted(host) if members.membership.roles[host] == NONE else None
        is_joining = members.roles.joining & self.cluster.effects.down[host]
        return None if change is None or change.action == "remove" or is_joining else change

    def _note_own_name(self, op: Op, stopped: Stopped) -> None:
        is_ours = stopped.asked or stopped.how == "power" or stopped.is_sigkill or stopped.is_graceful
        if not is_ours and len(self._misnamed) < VIOLATIONS_MAX and self._name_outage(op):
            self._misnamed.append(op)

    def _name_outage(self, op: Op) -> list[Violation]:
        host, cluster = str(op.process), self.cluster
        faults = cluster.fault_state.names.causes([host], op.time - cluster.run.boot_ns, op.time)[:1]  # the latest
        what = f"{host} {op.value.describe()}"
        return name_outage(PROMISE.name, "exit", what, [host], faults, (op.time, op.time))

    def name_outages(self) -> list[Violation]:
        """Returns the exits that a server's own name may explain, after the last op."""
        return [outage for op in self._misnamed for outage in self._name_outage(op)]

    def _merge(self, first: Op, again: Stopped) -> None:
        """A server may report its own exit before its host does.  Only the host knows whether we asked for it."""
        if again.asked and first.value.is_graceful:
            self.unexplained = [one for one in self.unexplained if one.op is not first]

    def _is_permitted(self, op: Op, stopped: Stopped) -> bool:
        if stopped.permitted_by and self.cluster.fault_state.phase == "end":  # a leader loses its quorum then
            return True
        since = op.earliest - self.cluster.run.boot_ns
        active = {fault["f"] for fault in self.cluster.active_faults()}
        return any(kind in active or self._kinds_until.get(kind, -FOREVER) >= since for kind in stopped.permitted_by)

    def _is_rejoining(self, op: Op, host: str) -> bool:
        is_recent = op.earliest <= self.rejoining.get(host, -FOREVER)
        return is_recent or any(group.may_fail_on_data(host) for group in self._groups())

    def _doubt(self, stopped: Stopped) -> str:
        if stopped.is_sigkill:
            return "killed"
        if stopped.how not in ("exit", "signal") or (stopped.how == "signal" and stopped.code is None):
            return "crashed"
        return "in-doubt" if self.cluster.fault_state.possible >> self.cluster.effects.unknown_from else ""

    def findings(self, facts: RunFacts) -> list[Exit]:
        """Returns the exits that nothing explains, after the last op."""
        is_complete = facts.end is not None and facts.end.complete
        if self.cluster.fault_state.phase is None and not is_complete:  # the servers never came up; the run says why
            return []
        exits = [one for one in self.unexplained if not self._may_be_shutdown(one, is_complete, facts)]
        return [
            one._replace(doubt=one.doubt or self._later_doubt(one, facts)) for one in exits if not self.was_outside(one)
        ]

    def was_outside(self, one: Exit) -> bool:
        """Whether its server may have been no member, after the last op."""
        members = self.cluster.members
        is_undecided = one.addition is not None and members.membership.is_undecided(one.addition)
        return is_undecided or not members.failed.issuperset(one.removals)

    def _later_doubt(self, one: Exit, facts: RunFacts) -> str:
        contradiction = self.cluster.members.contradiction
        if contradiction is not None and one.op.time >= contradiction[0]:
            return CONTRADICTED
        if self.cluster.lines_missing:
            return "in-doubt"
        return "service-exited" if services.failure(facts.service_exits, one.op.time) else ""

    def _may_be_shutdown(self, one: Exit, is_complete: bool, facts: RunFacts) -> bool:
        stopped: Stopped = one.op.value
        if stopped.is_graceful and (not is_complete or self._end_at == FOREVER or _host(one) in facts.gaps):
            return True
        if one.op.latest < self._end_at:
            return False
        if stopped.pid is None:
            return stopped.is_graceful or stopped.how is None
        return stopped.is_graceful and not self._marks_shutdown

    def store_reasons(self, facts: RunFacts) -> list[Reason]:
        """With a lease, the store is not under test.  So its crash accuses nobody, and makes the run unknown."""
        return [_reason(one) for one in self.findings(facts)[:VIOLATIONS_MAX]]


def _host(one: Exit) -> str:
    return str(one.op.process)


def _reason(one: Exit) -> Reason:
    return Reason(one.doubt or "crashed", f"at {seconds(one.op.time)} s, {one.message}", (_host(one),))


def _judge(record: ExitRecord, facts: RunFacts) -> Result:
    violations, exits = Violations(PROMISE.name), record.findings(facts)
    for one in exits:
        if not one.doubt:
            numbers = {"signal" if one.op.value.how == "signal" else "status": one.op.value.code}
            violations.add(CRASH, one.message, [one.op.index], [_host(one)], one.faults, one.op.time, **numbers)
    removed = Counter("non_members" for one in record.unexplained if record.was_outside(one))
    stats = {"crashes": violations.count, **(record.counts + removed)}
    result = violations.result(stats, [_reason(one) for one in exits if one.doubt][:VIOLATIONS_MAX])
    result.name_outages = record.name_outages()
    return result


# ---- the declaration -------------------------------------------------------------------------------------------------


def _damage(of: Phrases) -> str:
    repeats = f" {of.at_least}{len(of.violations)} times" if len(of.violations) > len(of.hosts) else ""
    return f"{of.servers} crashed{repeats}"


def _remark(summary: PromiseSummary) -> str:
    """The summary of an unknown run begins with these reasons.  No other would mention them."""
    result = summary.result
    sentences = [f"Also, {reason.message}." for reason in result.unknown[:1] if summary.valid != "unknown"]
    if count := result.stats.get("by_design"):
        sentences.append(f"Servers exited by design {plural(count, 'time')}.")
    if count := result.stats.get("explained"):
        sentences.append(f"Servers exited {plural(count, 'time')} before they had rejoined after a fault.")
    return " ".join(sentences)


CRASH = ViolationType(code="crash", severity="high", title="a server crashed", damage=_damage)

PROMISE = Promise(
    name="no-crash",
    statement="No server exits unless it was killed or stopped, or a fault hit its own disk, data or name.",
    category="safety",
    check=FromRecord(ExitRecord, _judge),
    violation_types=(CRASH,),
    presumed=True,
    stat_labels={
        "by_design": "exits by design",
        "explained": "exits before rejoining",
        "non_members": "exits of servers that were no members",
    },
    remark=_remark,
)
