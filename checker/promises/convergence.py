"""Promise `convergence`: a majority that is up and can talk has one established leader within a stated bound.

The rule.  `ClusterState.majority` is the majority M that has to have a leader: all of M are fit, every pair in M hears
each other both ways, and every other voter is down, paused, or cut from all of M in both directions.  M has *converged*
when one member of M is established as leader, in broadcast, and every other member follows it, in broadcast and in its
epoch, as far as they say.  As long as M has to have a leader, it is never without one for longer than the bound:

    window:        |------------ M = {n1,n2,n3} has to have a leader -------|
    converged:             |====================|             |============|
    without:       |<-- a->|                    |<---- b ---->|                  a <= bound and b <= bound

A *window* is the time in which one M has to have a leader without a break.  A step of the nemesis that fails is no
break.  A window that ended before its bound, and without convergence, tests nothing and is counted as `short`.

The time in which a member's host was starved is not held against M (`checker.excuses`), nor is the time that a second
witness contradicts (`checker.cross_check`).  That M is not accused does not acquit it: `checker.time_account` does that.

Clock errors: a window begins at `ClusterState.settled`.  M *may have converged* while possibly current states of its
members (`Spell`) make it so.  A stretch without a leader is a part of the window in which it never may have, so no
error makes it longer, and an op that has nothing to do with M proves nothing.  A report may tell of a time that is over
when it is sorted in, and may even have ended a window before the op that closed it.  So stretches are judged two
minutes (`SETTLED_NS`) later.

A degraded link (loss, rate, delay, ...) between members of M suspends the promise: no window is open while one may be
in force.  A degraded link between M and the rest changes nothing, since they are cut anyway.

The bound is the run's `bounds.convergence_s`.  In a history that does not state it (version 0.1) it is

    3 * init_limit * tick + sync_limit * tick + max_notification_interval + 1 s

The servers need `sync_limit` ticks to notice that an old leader or an old quorum is gone.  The longest pause between
two notifications of one LOOKING server follows; after it each has heard the vote of each other.  Then come discovery,
its acknowledgement and that of NEWLEADER, each of which waits at most `init_limit` ticks before the attempt is given
up.  The last second is for finalizeWait (200 ms) and busy hosts.  An attempt that fails for one straggler is covered by
the same three waits.

The end's two acts.  In phase `majority` some majority, and in phase `everyone` all voters together, must have been
seen converged while they had to have a leader: while no op of the nemesis was under way, after the last fault that
began in the act, and in `everyone` when no fault had an effect any more.  Otherwise the run showed little (an ensemble
that nothing has broken yet), and the result is unknown.

Memory: the windows and the states (at most 200 of a server) of the last four minutes.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final, NamedTuple

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.excuses import Excuse
from onethrone.checker.history import Op
from onethrone.checker.intervals import Spell
from onethrone.checker.results import OF_THE_WORLD, VIOLATIONS_MAX, Reason, Result, Violations, seconds, withdrawn
from onethrone.checker.schema import EVERY, RunOp
from onethrone.checker.servers import FOR_EVER, Servers, Serves, may_follow
from onethrone.checker.time_account import FAILED_STEP_MAX_NS, SPANS_MAX, Suspect, TimeAccount, overlaps

ACTS: Final = ("majority", "everyone")

SETTLED_NS = 120 * 1_000_000_000
"""After this time nothing more is learned of an instant.  A report that may tell of an earlier one withdraws all
violations."""

WINDOWS_MAX = 10_000
"""Maximum number of windows that wait for their judgement."""


def bound_ns(run: RunOp) -> int:
    if run.bounds.convergence_s is not None:
        return round(run.bounds.convergence_s * 1e9)
    settings = run.settings
    ticks = 3 * settings.init_limit + settings.sync_limit
    return (ticks * settings.tick_ms + settings.max_notification_interval_ms) * 1_000_000 + 1_000_000_000


ENDED, RECOVERED = "until the history ended", "until they had one"


class Picture(NamedTuple):
    """The world when a stretch without a leader seemed to last longer than the bound."""

    time: int
    servers: Servers
    faults: list[dict[str, Any]]


class Window:
    """The time in which one majority has to have a leader."""

    def __init__(self, majority: frozenset[str], start: int, op_index: int) -> None:
        self.majority = majority
        self.opened = start
        self.without_since = start
        """The run time, in ns, at which the last stretch without a leader that was not judged yet began, or may end."""
        self.without_op = op_index
        self.closed = FOR_EVER
        """The run time, in ns, at which it may have been over."""
        self.closed_heard = FOR_EVER
        """The run time, in ns, that the history had reached when it was closed."""
        self.closed_op: int | None = None
        self.pictures: list[Picture] = []
        self.ever = False
        """Whether it may have converged at some time."""
        self.accused = False
        self.failed_steps: list[Excuse] = []
        self.events = -1
        """`ClusterState.events` when an `invoke` closed it; it goes on if that step fails."""


class Leaderless(Suspect):
    """A time in which a majority never may have converged, and that is longer than the bound."""

    def __init__(self, window: Window, until: int) -> None:
        super().__init__(window.majority, window.without_since, until, window.failed_steps)
        self.first_op = window.without_op
        self.ops: list[int] = []
        self.faults: list[dict[str, Any]] = []
        self.ended = ""
        """What ended it, in words."""
        self.why = ""
        """What the members were doing, in words."""
        self.spells: dict[str, list[Spell]] = {}
        """Whom each member reported to serve, and when; only where witnesses are consulted."""

    def contradicted_by_status(self, answer: Op) -> bool:
        role, serves = answer.value["role"], (answer.value.get("leader"), answer.value.get("epoch"))
        return role in ("LEADING", "FOLLOWING") and not any(
            spell.leads is (role == "LEADING") and _same_leader(serves, spell.serves)
            for spell in self._spells(str(answer.process), answer.earliest, answer.latest)
        )

    def contradicted_by_write(self, server: str, invoked: int, acknowledged: int) -> bool:
        leaders = [spell for host in self.hosts for spell in self._spells(host, invoked, acknowledged) if spell.leads]
        own = self._spells(server, invoked, acknowledged)
        return not any(may_follow(spell.serves, lead.serves) for spell in own for lead in leaders)

    def _spells(self, host: str, since: int, until: int) -> list[Spell]:
        return [spell for spell in self.spells[host] if spell.since <= until and spell.until >= since]


def _same_leader(one: Serves, other: Serves) -> bool:
    return all(a is None or b is None or a == b for a, b in zip(one, other, strict=True))


class Convergence:
    name = "convergence"
    takes: tuple[type, ...] = EVERY
    states = OF_THE_WORLD

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.bound_ns = bound_ns(cluster.run)
        self.account = TimeAccount(cluster, self.bound_ns)
        self.suspects: list[Leaderless] = []
        self.more = 0
        """Suspects beyond those that are kept."""
        self.window: Window | None = None
        self.closed: deque[Window] = deque()
        """Windows that are over and not judged yet."""
        self.windows = 0
        self.short = 0
        self.proving = 0
        self.longest_ns = 0
        self.shown: set[str] = set()
        """The acts of the end in which a majority was seen converged after the act's faults held."""
        self.blurred: int | None = None
        """The index of a report that may tell of a time more than `SETTLED_NS` before."""
        self._majority: frozenset[str] | None = None
        self._leaders_revision = -1
        self._converged = False
        """Whether the majority had converged at `_leaders_revision`."""

    def feed(self, op: Op) -> None:
        cluster = self.cluster
        self.account.feed(op)
        if self.shown and op.type == "invoke" and op.value.step == "start":
            self.shown.discard(str(cluster.fault_state.phase))
        if op.time - (op.time_error or 0) < cluster.now:
            self._look_back(op)
        if cluster.before is not None:
            if self.window is not None and len(self.window.pictures) < VIOLATIONS_MAX:
                self.window.pictures.append(Picture(op.time, *cluster.before))
            cluster.before = None
        if (
            self.window is not None
            and (op.f != "state" or op is cluster.joined)
            and cluster.overtakes_a_stop(op, self.window.opened)
        ):
            self._close(op)
            self._majority = None
        if self._majority is not cluster.majority:
            self._open_or_close(op)
        if cluster.now > cluster.look_after:
            cluster.look_after = cluster.now + SETTLED_NS
            self._judge_until(cluster.now - SETTLED_NS)
        if self.window is not None and (self._leaders_revision != cluster.leaders_revision or self._converged):
            self._watch(self.window, op)

    def _watch(self, window: Window, op: Op) -> None:
        """Notes whether the majority has converged: for the picture of a violation, and for the acts of the end."""
        cluster = self.cluster
        if self._leaders_revision != cluster.leaders_revision:
            before, opened = self._converged, self._leaders_revision < 0
            self._leaders_revision = cluster.leaders_revision
            self._converged = self.account.converged
            if self._converged:
                cluster.picture_due = FOR_EVER
            elif before or opened:
                since = window.without_since if opened else op.latest
                cluster.picture_due = since + self.bound_ns
        fault_state = cluster.fault_state
        if self._converged and fault_state.phase in ACTS and not fault_state.under_way:
            whole = len(window.majority) == len(cluster.voters) and not fault_state.possible
            if whole or fault_state.phase == "majority":
                self.shown.add(str(fault_state.phase))

    def _look_back(self, op: Op) -> None:
        """Takes an op that may have happened before those that are sorted ahead of it."""
        cluster, host = self.cluster, str(op.process)
        if op.f in ("stored", "recovered") or host not in cluster.voters:  # no other clock has a part in it
            return
        if cluster.now - op.earliest > SETTLED_NS:
            self.blurred = op.index
            return
        if op.f == "state" and op is not cluster.joined:
            return
        earliest = cluster.earliest(op)
        for window in reversed(self.closed):
            if window.closed_heard <= earliest:
                break
            if earliest < window.closed and cluster.interrupts(op, window.majority):
                window.closed, window.closed_op = earliest, op.index

    def _open_or_close(self, op: Op) -> None:
        self._majority = majority = self.cluster.majority
        if self.window is not None and self.window.majority != majority:
            self._close(op)
        if self.window is None and majority is not None:
            start = self.cluster.settled(op, majority)
            self.window = self._reopened(op, majority, start) or Window(majority, start, op.index)
            self.windows += not self.window.failed_steps
            self._leaders_revision = -1

    def _reopened(self, op: Op, majority: frozenset[str], start: int) -> Window | None:
        """The last window, if only steps of the nemesis that failed have interrupted it."""
        if op.type != "fail" or not self.closed:
            return None
        window = self.closed[-1]
        if window.majority != majority or window.events != self.cluster.events:
            return None
        if self.cluster.now - window.closed > FAILED_STEP_MAX_NS or len(window.failed_steps) >= SPANS_MAX:
            return None
        window.failed_steps.append(Excuse(window.closed, start, False))
        window.closed = window.closed_heard = FOR_EVER
        return self.closed.pop()

    def _close(self, op: Op | None) -> None:
        """`op`: the one that closes the window; None if the history ends."""
        cluster, window = self.cluster, self.window
        assert window is not None
        window.closed, window.closed_op = (cluster.end, None) if op is None else (op.earliest, op.index)
        window.closed_heard = cluster.now
        window.events = cluster.events if op is not None and op.type == "invoke" else -1
        self.closed.append(window)
        self.window = None
        self.cluster.picture_due = FOR_EVER
        if len(self.closed) > WINDOWS_MAX:
            self._conclude(self.closed.popleft())

    def _judge_until(self, time: int) -> None:
        """Judges what was before this time, in ns: no report changes it any more."""
        while self.closed and self.closed[0].closed <= time:
            self._conclude(self.closed.popleft())
        if self.window is not None:
            self._account(self.window, time)
        waiting = [*self.closed, *([self.window] if self.window is not None else [])]
        self.cluster.spells.forget(min([time, *(window.without_since for window in waiting)]))

    def _account(self, window: Window, until: int) -> None:
        """Judges the stretches without a leader that ended before this time, in ns."""
        spells = self.cluster.spells
        window.without_since = max(window.without_since, spells.lost_until)
        for began, began_op, ended, ended_op in spells.may_have_converged(window.majority, window.without_since, until):
            window.ever = True
            self._judge(window, began, began_op, RECOVERED)
            if min(ended, until) >= window.without_since:
                window.without_since = min(ended, until)
                if ended <= until and ended_op is not None:
                    window.without_op = ended_op

    def _conclude(self, window: Window) -> None:
        """Judges a window that is over."""
        self._account(window, window.closed)
        self._judge(
            window, window.closed, window.closed_op, ENDED if window.closed_op is None else "until the majority changed"
        )
        if window.ever:
            self.proving += 1
        elif not window.accused:
            self.short += 1

    def _judge(self, window: Window, now: int, op_index: int | None, ended: str) -> None:
        """Keeps the stretch without a leader that lasted until `now`, if it is longer than the bound."""
        cluster = self.cluster
        until = min(now, cluster.knowledge_ends)
        if until - window.without_since <= self.longest_ns:
            return
        suspect = Leaderless(window, until)
        waited_ns = max((wait.waited_ns for wait in suspect.waits(cluster, self.bound_ns)), default=0)
        if waited_ns <= self.bound_ns:
            self.longest_ns = max(self.longest_ns, waited_ns)
            return
        window.accused = True
        if len(self.suspects) >= SPANS_MAX:
            self.more += 1
            return
        members = sorted(window.majority, key=cluster.run.sid)
        servers, suspect.faults = self._picture(window)
        suspect.ended, suspect.why = ended if until == now else ENDED, _why(servers, members, suspect.faults)
        suspect.ops = [window.without_op, *(servers.state_ops[h] for h in members if h in servers.state_ops)]
        suspect.ops += [] if op_index is None else [op_index]
        if cluster.run.complete_reports is False:
            suspect.spells = {host: list(cluster.spells.kept[host]) for host in members}
        self.suspects.append(suspect)

    def _picture(self, window: Window) -> tuple[Servers, list[dict[str, Any]]]:
        """The world in the stretch that began last, or as near to it as there is a picture."""
        taken = [p for p in window.pictures if window.without_since < p.time]
        for picture in taken[:1] or window.pictures[-1:]:
            return picture.servers, picture.faults
        return self.cluster.picture(), self.cluster.faults_now()

    @property
    def violations(self) -> Violations:
        """As far as the ops that are judged so far show them."""
        violations = Violations(self.name)
        for suspect in self.suspects:
            members = sorted(suspect.hosts, key=self.cluster.run.sid)
            for wait in suspect.waits(self.cluster, self.bound_ns):
                if wait.overdue_at is not None:
                    ended = suspect.ended if wait.until == suspect.until else "and longer"
                    message = (
                        f"{', '.join(members)} had no common leader for {seconds(wait.until - wait.since)} s ({ended}; "
                        f"{wait.terms(self.bound_ns)}; from op {suspect.first_op}): {suspect.why}"
                    )
                    span, numbers = (wait.since, wait.until), wait.numbers(self.bound_ns)
                    if ended == RECOVERED:
                        numbers["recovered_s"] = seconds(wait.until)
                    violations.add(
                        "no-leader", message, suspect.ops, members, suspect.faults, wait.overdue_at, span, **numbers
                    )
        violations.count += self.more if violations.kept else 0
        return violations

    def close(self) -> list[Leaderless]:
        """Judges what is left, since the history is at its end.  Returns the suspects, for the witnesses."""
        if self.window is not None:
            self._close(None)
        while self.closed:
            self._conclude(self.closed.popleft())
        self.account.close(self.cluster.now)
        return self.suspects

    def finish(self) -> Result:
        self.close()
        violations, account = self.violations, self.account
        waits = [wait.waited_ns for suspect in self.suspects for wait in suspect.waits(self.cluster, self.bound_ns)]
        stats = {
            "bound_s": seconds(self.bound_ns),
            "windows": self.windows,
            "proving": self.proving,
            "short": self.short,
            "longest_without_leader_s": seconds(max([self.longest_ns, *waits])),
            "longest_leaderless_s": seconds(account.longest_leaderless_ns),
            "account_s": {state: seconds(total_ns) for state, total_ns in account.totals_ns.items()},
        }
        reasons = [*self._doubts(), *account.boot_reasons()]
        for act, who in zip(ACTS, ("no majority", "no ensemble with all voters fit"), strict=True):
            if act not in self.shown:
                message = f"in phase {act!r} {who} was seen with an established leader while it had to have one"
                reasons.append(Reason("no-recovery", message))
        if self.blurred is not None:
            message = f"op {self.blurred} may be more than {seconds(SETTLED_NS)} s older than ops that precede it"
            reasons.append(cause := Reason("clock-error", message))
            reasons += [withdrawn(violation, cause) for violation in violations.kept]
            violations = Violations(self.name)
        untested = "" if self.proving or self.suspects else "no healthy majority lasted until it had a leader"
        return violations.result(stats, reasons, untested)

    def _doubts(self) -> list[Reason]:
        """Why the long stretches that no violation covers are not acquitted either."""
        cluster, bound_ns, stretches = self.cluster, self.bound_ns, self.account.stretches
        cleared = [s for s in self.suspects if all(wait.overdue_at is None for wait in s.waits(cluster, bound_ns))]
        reasons = [
            s.contradiction(cluster, f"by their reports, {_named(s.hosts)} had no common leader") for s in cleared
        ]
        suspected = [
            (suspect.since, suspect.until) for suspect in self.suspects if suspect.witness or suspect not in cleared
        ]
        reasons += [
            stretch.doubt(cluster, bound_ns, f"{_named(stretch.hosts)} had no common leader")
            for stretch in stretches
            if not overlaps(stretch, suspected)
        ]
        if self.more or len(stretches) > SPANS_MAX:
            reasons.insert(0, Reason("too-many", f"only the first {SPANS_MAX} long stretches were judged"))
        return [reason for reason in reasons if reason is not None][:VIOLATIONS_MAX]


def _named(hosts: frozenset[str]) -> str:
    return ", ".join(sorted(hosts))


def _why(servers: Servers, members: list[str], faults: list[dict[str, Any]]) -> str:
    """What the members were doing when the bound ran out, and which faults were on those outside whom they followed."""
    leaders = [host for host in servers.leading if host in members]
    if len(leaders) == 1:
        apart = [host for host in members if host != leaders[0] and not servers.follows(host, leaders[0])]
        return f"{servers.describe(leaders[0])}, but {', '.join(apart)} did not follow it ({servers.doing(apart)})"
    head = "none of them leads" if not leaders else f"{len(leaders)} of them lead"
    followed = dict.fromkeys(servers.followed(host) for host in members)
    outside = [
        f"{host} is under {fault['f']} {fault['fault']}"
        for host in followed
        for fault in faults
        if host not in members and host in fault["hosts"] and fault["surely"]
    ]
    return "; ".join([f"{head}: {servers.doing(members)}", *outside])
