"""Decides during a run whether the cluster has converged after the latest step of the nemesis.

The model (docs/schedules.md, "Conditions").  The watch feeds the ops so far to the promises `convergence`,
`stepping-down` and `availability`, and reads their clocks.  It ends waits, and judges nothing: the verdict comes from
the whole history.

A wait goes on while the clock of a bound runs in any group: a healthy majority has not converged, a leader leads
without a quorum, or a server boots or has yet to rejoin after a data fault.  Or a majority that has a leader has not
acknowledged a write: none at all although clients have tried, or in a recovery phase none lately.
A wait also goes on while a change of members is undecided, for the bound of `convergence` since the last step.
Each clock runs to 4/3 of its bound, so that a violation can be proved.  Excuses
stop it, as they do for the promise.  Then the wait ends as `CONVERGED` when every group has been stable:

1.  for a third of `detect_s` since the last step, and since a server last took a role;
2.  for 1.2 times `detect_s` instead, if a fault has just started and the leader is still the same: the failure detector
    may be about to fire.  Likewise in full recovery, after which nobody is watching;
3.  until a client's write was acknowledged under the new leader, or for `WRITE_WAIT_NS`;
4.  in a recovery phase, until `convergence` has seen that recovery.

A group without a healthy majority needs no leader, so it is stable.  Beside something gray, any leader will do.
A group is not stable while the state of a healthy voter is `assumed`: one that hangs has answered nothing.
Otherwise the wait ends as `BOUND`.  It always ends: at the latest after the bound for booting and four times the longer
of the other two.  The allowance for wrong names (`checker.wrong_names`) comes on top of all these times.

In a fast run the bounds are those of the user's own settings (`checker.fast_runs`).  The cluster `is_late` from when a
clock passes its fast bound until that clock stops or runs out.  No fault starts or stops meanwhile.

Example: the leader is cut off, `detect_s` is 1.5 s, and the bound for stepping down is 4 s.

    0.0 s cut    1.2 s new leader    1.3 s a write    1.4 s the old leader steps down    1.7 s  CONVERGED
    0.0 s cut    1.2 s new leader    1.3 s a write    the old leader goes on             5.3 s  BOUND
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from onethrone.checker.dispatch import Dispatcher
from onethrone.checker.excuses import waits
from onethrone.checker.history import Op, Process
from onethrone.checker.intervals import FOREVER
from onethrone.checker.promises.availability import PROMISE as AVAILABILITY
from onethrone.checker.promises.availability import Availability
from onethrone.checker.promises.convergence import PROMISE as CONVERGENCE
from onethrone.checker.promises.convergence import RECOVERY_PHASES, Convergence, bound_ns
from onethrone.checker.promises.stepping_down import PROMISE as STEPPING_DOWN
from onethrone.checker.promises.stepping_down import SteppingDown
from onethrone.checker.promises.stepping_down import bound_ns as stepping_down_bound_ns
from onethrone.checker.schema import InvalidValue, RunOp
from onethrone.checker.time_account import FAULTED, LED

CONVERGED: Final = "converged"
BOUND: Final = "bound"

PAST_BOUND: Final = 4 / 3
"""How long a clock runs, as a multiple of its bound.  The rest is for clock errors and late reports."""
STABLE: Final = 1 / 3
DETECTED: Final = 1.2
"""The times of rules 1 and 2, as multiples of `detect_s`."""
UNCLAIMED: Final = 2
"""A brief wait for a leader that the system does not promise, as a multiple of `detect_s`."""
WRITE_WAIT_NS: Final = 2_500_000_000
"""Longer than a client waits for a server that does not answer."""

_copy: Final = Op.__copy__  # type: ignore[attr-defined]  # what `copy.copy` calls once it has found it


def longest_clock_ns(run: RunOp) -> int:
    """How long the clock of `convergence` or of a claimed `stepping-down` may run, whichever is longer."""
    stepping_down_ns = 0 if STEPPING_DOWN.name in run.unjudged else stepping_down_bound_ns(run)
    return round(PAST_BOUND * max(bound_ns(run), stepping_down_ns))


def longest_wait_ns(run: RunOp) -> float:
    """How long a wait may last, whatever excuses there are."""
    return PAST_BOUND * run.boot_ns + 3 * longest_clock_ns(run)


class ConvergenceWatch:
    """`feed` it the ops of a run as they are recorded, from the op `run` on, and ask for the `outcome`.

    Args:
        detect_s: How long the system takes to notice that a peer is gone.
        lag_s: How long an op is held back, so that earlier ones from other sources can still be sorted ahead of it.
    """

    def __init__(self, detect_s: float, lag_s: float = 0.0) -> None:
        self._detect_ns = round(detect_s * 1e9)
        self._lag_ns = round(lag_s * 1e9)
        self._dispatcher = Dispatcher(promises=(CONVERGENCE, STEPPING_DOWN, AVAILABILITY))
        self._held_back: list[Op] = []
        self._acknowledged: list[int] = []
        """The times of the acknowledged writes that the promises have yet to see."""
        self._tried_ns: dict[str | None, int] = {}
        """By server, when a client last sent it a write, or failed to connect."""
        self._step_ns = 0
        """The time of the last op of the nemesis, or of a change of members."""
        self._started_ns: int | None = None
        """When the last fault began, unless a stop has followed."""
        self._procedures: set[str] = set()
        """The faults that change the members."""
        self._write_ns: int | None = None
        """The time of the last acknowledged write; None in a run without clients."""
        self._malformed = False
        self._waiting_ns: int | None = None
        """When the current wait began."""
        self._stayed_leaderless = False
        """Whether a wait for a leader has run to the bound."""

    def feed(self, ops: Iterable[Op]) -> None:
        """Takes the next ops of the history, with their values as they were recorded.  It does not change them."""
        for op in ops:
            if type(op.process) is int:
                if op.type == "invoke" and op.f in ("create", "connect"):
                    self._tried_ns[op.server] = op.time
                if op.f == "create":
                    if op.type == "ok":
                        self._acknowledged.append(op.time)
                    self._write_ns = op.time if op.type == "ok" else self._write_ns or 0
                continue
            if op.process == "nemesis" or op.f == "reconfigure":
                self._step_ns = max(self._step_ns, op.time)
                if op.type == "invoke":
                    self._started_ns = op.time if op.process != "nemesis" or op.value["step"] == "start" else None
            if op.f == "reconfigure" and isinstance(op.value, dict):
                self._procedures.add(op.value.get("fault", ""))
            if op.f != "stored":  # no promise about time reads it
                self._held_back.append(_copy(op))

    def catch_up(self, now_ns: int) -> None:
        """Processes the ops that are older than the lag.  Call it now and then between waits, to free their memory."""
        ready: list[Op] = []
        later: list[Op] = []
        blocked: set[Process] = set()
        undeclared: list[object] = []  # a report may have an earlier time than the op that declares its group
        for op in self._held_back:
            group = op.value.get("group") if isinstance(op.value, dict) else None
            if op.time > now_ns - self._lag_ns or group in undeclared:
                blocked.add(op.process)
            if op.f == "group" and op.process in blocked:
                undeclared.append(group)
            (later if op.process in blocked else ready).append(op)
        self._held_back = later
        acknowledged, self._acknowledged = self._acknowledged, []
        if self._malformed:
            return
        try:
            self._dispatcher.feed(ready)
        except InvalidValue:  # the verdict will say what is wrong
            self._malformed = True
            return
        if (cluster := self._dispatcher.cluster) is not None:
            for time in acknowledged:
                cluster.writes.acknowledge(time)
        if ready:
            self._dispatcher.drain()

    def outcome(self, now_ns: int) -> str:
        """Returns `CONVERGED` or `BOUND` if a wait is over at this time of the run; otherwise "".

        A wait begins with the first call after the last one's end.
        """
        self.catch_up(now_ns)
        run = self._dispatcher.run
        if run is None:
            return ""
        waiting_ns = now_ns if self._waiting_ns is None else self._waiting_ns
        if self._malformed:
            outcome = BOUND if now_ns - self._step_ns > longest_clock_ns(run) else ""
        elif self._has_waited_too_long(run, max(waiting_ns, self._step_ns), now_ns):
            outcome = BOUND
        else:
            outcome = self._answer(run, now_ns)
        self._waiting_ns = None if outcome else waiting_ns
        return outcome

    def is_late(self, now_ns: int) -> bool:
        """Whether a fast run has missed a fast bound, and the faults have to stay as they are until the user's own."""
        self.catch_up(now_ns)
        run = self._dispatcher.run
        if run is None or run.fast_bounds is None or self._malformed:
            return False
        if self._has_waited_too_long(run, self._step_ns, now_ns):
            return False
        is_trying = now_ns - max(self._tried_ns.values(), default=-FOREVER) <= 2 * run.client_timeout_ns
        return any(group.is_late(now_ns, is_trying and self._must_serve(group)) for group in self._groups())

    def _has_waited_too_long(self, run: RunOp, since_ns: int, now_ns: int) -> bool:
        assert self._dispatcher.cluster is not None
        allowed_ns = self._dispatcher.cluster.fault_state.names.allowed_ns(run.ensemble, since_ns, now_ns)
        return now_ns - since_ns > longest_wait_ns(run) + allowed_ns

    def _answer(self, run: RunOp, now_ns: int) -> str:
        if any(op.process in ("nemesis", "controller") for op in self._held_back):
            return ""
        groups = self._groups()
        may_be_decided = now_ns - self._step_ns < PAST_BOUND * bound_ns(run)
        if any(group.clock_runs(now_ns) or (may_be_decided and group.is_undecided) for group in groups):
            return ""
        unserved = [group for group in groups if self._owes_write(group, now_ns)]
        if any(group.write_clock_runs(now_ns) for group in unserved):
            return ""
        if all(self._stayed_stable(group, now_ns) for group in groups):
            return BOUND if unserved or any(group.overdue() for group in groups) else CONVERGED
        joined_ns = max((group.cluster.joined.time for group in groups if group.cluster.joined), default=0)
        quiet_ns = now_ns - max(self._step_ns, joined_ns)
        is_claimed = CONVERGENCE.name not in run.unjudged
        if quiet_ns >= round(PAST_BOUND * bound_ns(run if is_claimed else run.at_fast_bounds())):
            self._stayed_leaderless = True
            return BOUND
        return BOUND if quiet_ns >= UNCLAIMED * self._detect_ns and self._may_rest_leaderless(run, groups) else ""

    def _may_rest_leaderless(self, run: RunOp, groups: list[_Group]) -> bool:
        """Whether a brief wait will do.  Some systems promise no leader, and elect one only for a failover.

        That holds between faults.  Without clients, it holds everywhere once the report has one full wait to show.
        """
        if CONVERGENCE.name not in run.unjudged or any(group.assumed() for group in groups):
            return False
        return (self._stayed_leaderless and self._write_ns is None) or all(group.between_faults() for group in groups)

    def _groups(self) -> list[_Group]:
        checkers = self._dispatcher.checkers
        convergence = [checker for checker in checkers if isinstance(checker, Convergence)]
        stepping_down = [checker for checker in checkers if isinstance(checker, SteppingDown)]
        availability = [checker for checker in checkers if isinstance(checker, Availability)]
        return [
            _Group(*three, self._procedures) for three in zip(convergence, stepping_down, availability, strict=True)
        ]

    def _must_serve(self, group: _Group) -> bool:
        """Whether the group has a leader and a healthy majority, and has to acknowledge the writes of clients."""
        cluster = group.cluster
        is_written = cluster is self._dispatcher.by_group[self._dispatcher.written_group].cluster
        is_claimed = AVAILABILITY.name not in cluster.run.unjudged
        return bool(group.availability.window.connected and is_written and is_claimed and cluster.has_leader())

    def _owes_write(self, group: _Group, now_ns: int) -> bool:
        cluster, window = group.cluster, group.availability.window
        if not (self._tried_ns and self._must_serve(group)):
            return False
        if cluster.fault_state.phase in RECOVERY_PHASES:
            return cluster.writes.last < max(window.since, now_ns - group.availability.recent_ns // 2)
        servers = cluster.effects.hosts_in(window.situations[-1].servers)
        tried = any(self._tried_ns.get(server, -FOREVER) >= window.since for server in servers)
        return tried and -FOREVER < cluster.writes.last < window.since

    def _stayed_stable(self, group: _Group, now_ns: int) -> bool:
        if not group.stable() or group.assumed():
            return False
        cluster = group.cluster
        elected_ns = group.last_role_ns(cluster.followers)
        stable_ns = now_ns - max(self._step_ns, group.last_role_ns(cluster.voters))
        unnoticed = self._started_ns is not None and elected_ns < self._started_ns
        if stable_ns < self._detect_ns * (DETECTED if unnoticed or cluster.fault_state.phase == "everyone" else STABLE):
            return False
        unwritten = self._write_ns is not None and self._write_ns < elected_ns and cluster.has_leader()
        return not unwritten or stable_ns >= WRITE_WAIT_NS


class _Clock(NamedTuple):
    """Since when these hosts have had to meet a bound.  All times are in ns."""

    hosts: frozenset[str]
    since: int
    bound_ns: int
    fast_bound_ns: int


class _Group:
    """Reads the clocks of one group's promises.  A promise that the system does not claim has no clock."""

    def __init__(
        self, convergence: Convergence, stepping_down: SteppingDown, availability: Availability, procedures: set[str]
    ) -> None:
        self.cluster = cluster = convergence.cluster
        self.availability = availability
        self._convergence = convergence
        self._stepping_down = stepping_down
        self._claims_convergence = CONVERGENCE.name not in cluster.run.unjudged
        self._losses = [] if STEPPING_DOWN.name in cluster.run.unjudged else list(stepping_down.open_losses.values())
        recovering = cluster.recovering & cluster.voter_set.voters
        if cluster.fault_state.possible:  # another fault may keep it from rejoining
            recovering = 0
        booting = (cluster.health.booting & cluster.servers | recovering) & ~cluster.fault_state.unhealthy
        booting &= ~cluster.voter_set.roles.outsiders
        self._booting = cluster.effects.hosts_in(booting if self._claims_convergence else 0)
        # A procedure may be waiting for the end of the very fault that is held, so it gets no more time than a change.
        self._unanswered = cluster.fault_state.unanswered - procedures
        self.is_undecided = cluster.members.membership.has_undecided or bool(
            cluster.fault_state.unanswered & procedures
        )

    def clock_runs(self, now_ns: int) -> bool:
        """Whether a host has yet to answer the nemesis, or the servers still have time to meet a bound."""
        boot_ns = PAST_BOUND * self.cluster.run.boot_ns
        return (
            bool(self._unanswered)
            or any(self._booted_for_ns(host, now_ns) < boot_ns for host in self._booting)
            or not all(self._ran_out(clock, now_ns) for clock in self._clocks())
        )

    def write_clock_runs(self, now_ns: int) -> bool:
        """Whether the majority still has time to acknowledge a write."""
        return not self._ran_out(self._write_clock(), now_ns)

    def is_late(self, now_ns: int, must_serve: bool) -> bool:
        """Whether a clock has passed its fast bound, and has not run out."""
        has_served = self.cluster.writes.last > -FOREVER
        clocks = [*self._clocks(), *([self._write_clock()] if must_serve and has_served else [])]
        return any(
            self._passed(clock, now_ns, clock.fast_bound_ns) and not self._ran_out(clock, now_ns) for clock in clocks
        )

    def _clocks(self) -> list[_Clock]:
        """The clocks of `stepping-down` and `convergence`."""
        stretch, fast = self._convergence.account.stretch, self.cluster.run.at_fast_bounds()
        own_ns = self._stepping_down.bound_ns
        clocks = [_Clock(loss.hosts, loss.since, own_ns, stepping_down_bound_ns(fast)) for loss in self._losses]
        if stretch is not None and self._claims_convergence:
            led_ns, own_ns = sum(led.until - led.since for led in stretch.brief), self._convergence.bound_ns
            clocks.append(_Clock(stretch.hosts, stretch.since, own_ns + led_ns, bound_ns(fast) + led_ns))
        return clocks

    def _write_clock(self) -> _Clock:
        cluster, window = self.cluster, self.availability.window
        hosts, since = frozenset(cluster.effects.hosts_in(window.connected)), max(window.since, cluster.writes.last)
        fast_ns = bound_ns(cluster.run.at_fast_bounds()) + self.availability.timeout_ns
        return _Clock(hosts, since, self.availability.bound_ns, fast_ns)

    def _booted_for_ns(self, host: str, now_ns: int) -> int:
        began_ns = self._boot_began_ns(host)
        return now_ns - began_ns - self.cluster.fault_state.names.hindered_ns(host, began_ns, now_ns)

    def _boot_began_ns(self, host: str) -> int:
        fault_state = self.cluster.fault_state
        released_ns = fault_state.released_at.get(host, 0)
        if not self.cluster.recovering & self.cluster.effects.down[host]:
            return released_ns
        repaired = fault_state.data.repaired & self.cluster.effects.down[host]
        return max(released_ns, fault_state.last_step, fault_state.stopped_at.get(host, 0) if repaired else 0)

    def _ran_out(self, clock: _Clock, now_ns: int) -> bool:
        return self._passed(clock, now_ns, clock.bound_ns, PAST_BOUND)

    def _passed(self, clock: _Clock, now_ns: int, limit_ns: int, times: float = 1.0) -> bool:
        fault_state = self.cluster.fault_state
        excuses = fault_state.starvation.excuses(clock.hosts, clock.since, now_ns, self.cluster.error_ns)
        limit_ns = round(times * fault_state.small.grown(limit_ns, clock.since, now_ns))
        limit_ns += fault_state.names.allowed_ns(clock.hosts, clock.since, now_ns)
        parts = waits(clock.since, now_ns, excuses, limit_ns)
        return any(part.overdue_at is not None for part in parts)

    def overdue(self) -> bool:
        """Given that no clock runs: whether a step-down, a boot or the decision of a change is still missing."""
        return bool(self._losses or self._booting or self.is_undecided)

    def between_faults(self) -> bool:
        """Whether the storm has paused."""
        fault_state = self.cluster.fault_state
        return not (fault_state.possible or fault_state.phase in RECOVERY_PHASES)

    def assumed(self) -> bool:
        """Whether a healthy voter has stopped showing its state."""
        return self.cluster.any_assumed(host for host in self.cluster.voters if self.cluster.healthy(host))

    def stable(self) -> bool:
        """Whether the group has a leader now, or needs none."""
        cluster, phase = self.cluster, self.cluster.fault_state.phase
        if not self._claims_convergence or cluster.health.gray_majority:
            return cluster.has_leader()
        if phase in RECOVERY_PHASES and phase not in self._convergence.recovered_phases:
            return False
        return self._convergence.account.state in (LED, FAULTED)

    def last_role_ns(self, hosts: Iterable[str]) -> int:
        """The last time at which one of these hosts began to lead, or to follow a leader."""
        intervals = self.cluster.intervals.by_host
        return max((intervals[host][-1].since for host in hosts if intervals[host]), default=0)
