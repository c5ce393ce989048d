"""Promise `stepping-down`: a leader that lost its quorum stops leading within its bound.

The rule (docs/judging.md, "stepping-down"; ZooKeeper's Leader.lead, and CheckQuorum in etcd's Raft).
An established leader has *lost its quorum* while it forms no quorum with the voters that may still reach it.  A voter
cannot reach it if that voter is down, booting, surely paused, or surely cut from it in at least one direction.  One
direction is enough: a follower that receives no pings leaves, and a leader that receives no replies drops the follower.

The clock runs only while the leader is healthy: a paused leader cannot step down, and one with a slow clock is entitled
to be late.  It restarts when the leader resumes, since the leader first has to read its backlog.  Excuses and
cross-checks work as they do for `convergence`.  The promise is tested by a loss that lasts until the leader steps down,
or until the bound.  A leader whose state is only `assumed` is not accused, but it is in doubt for as long.

A server that may be no member is never accused: a removed one does not have to step down.

The bound is the run's `bounds.stepping_down_s`.  In a history that does not state it (version 0.1) it is

    (max(init_limit, sync_limit) + 2) * tick + 1 s

A leader gives a follower up `sync_limit` ticks after its last packet, or `init_limit` ticks while that follower was
still being synchronized (LearnerHandler's read timeout).  The ticks are whole, and Leader.lead counts the synced
followers once a tick, hence two more.  The last second is for a busy host.

Clock errors: the loss counts from `ClusterState.settled`, and ends at the earliest instant that the op allows in which
the leader no longer leads without a quorum.  A report that is sorted behind that op may still have come first:

    n1 cut off at 1.0 s     healed at 4.0 s     n1 LOOKING at 4.2 s, error 2 s      n1 surely led alone until 2.2 s

Memory: one entry a host, and the losses that seem longer than the bound.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.cross_check import Naming, SuspectedViolation
from onethrone.checker.excuses import Excuse
from onethrone.checker.history import Op
from onethrone.checker.promises.interface import CLUSTER_CHANGES, Bound, Promise, Violations, ViolationType, by_number
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, seconds
from onethrone.checker.schema import SORTED_TYPES, RunOp
from onethrone.checker.time_account import FAILED_STEP_MAX_NS, SPANS_MAX, WaitingStretch


def bound_ns(run: RunOp) -> int:
    """Returns the run's bound for stepping down in nanoseconds: the stated one, or else the formula above."""
    if run.bounds.stepping_down_s is not None:
        return round(run.bounds.stepping_down_s * 1e9)
    settings = run.settings
    ticks = max(settings.init_limit, settings.sync_limit) + 2
    return ticks * settings.tick_ms * 1_000_000 + 1_000_000_000


class QuorumLoss(SuspectedViolation):
    """The time, starting with `op`, in which the leader on `host` leads without a quorum."""

    def __init__(self, cluster: ClusterState, host: str, op: Op) -> None:
        super().__init__(frozenset([host]), cluster.settled(op, (host,)), cluster.horizon, [])
        state = cluster.states[host]
        self.host = host
        self.epoch = state.epoch if state is not None else None
        self.op = op.index
        """The index of the op after which it had no quorum."""
        self.state_op = cluster.state_ops[host]
        """The index of the report that it leads."""
        self.faults = cluster.active_faults()
        self.until_ops: list[int] = []
        """The index of the op that ended it, if one did."""
        self.stretch = WaitingStretch(self.hosts, cluster.now)
        """The same time without regard to the clocks' errors."""
        self.interrupted = (-1, -1)
        """`ClusterState.events` and the leader's last report when an `invoke` ended it: that step may fail."""

    def contradicted_by_status(self, answer: Op) -> bool:
        """Whether the server replied that it no longer leads."""
        return bool(answer.value["role"] != "LEADING")

    def contradict(self, witness: Op | Naming, since: int, until: int, bound_ns: int) -> None:
        """A leader that has stepped down cannot come back without a quorum, so nothing after the witness counts."""
        self.witness = self.witness or witness
        self.contradictions = [min([*self.contradictions, Excuse(since, self.until, True)])]


class SteppingDown:
    """Checks `stepping-down` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = SORTED_TYPES
    state_filter = CLUSTER_CHANGES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.bound_ns = bound_ns(cluster.run)
        self.too_long: list[QuorumLoss] = []
        self.overflow = 0
        self.open_losses: dict[str, QuorumLoss] = {}
        self.losses = 0
        self.stepped_down = 0
        """Losses that ended because the leader stepped down."""
        self.longest_ns = 0
        self._ended: dict[str, QuorumLoss] = {}
        """The last loss of each leader that is over."""
        self._in_doubt: dict[str, WaitingStretch] = {}
        """Leaders without a quorum that an unverified fault may impair, or whose state is only assumed."""
        self._source = cluster.run.reports_from or "how its log is parsed"
        self._may_assume = cluster.run.complete_reports is False
        self._long_in_doubt: list[WaitingStretch] = []

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        cluster = self.cluster
        if self.too_long:
            self._shorten_losses(op)
        if self.open_losses or self._in_doubt or (self._may_assume and cluster.any_assumed(cluster.followers)):
            self._update_losses(op)
            return
        for host in cluster.leading:
            if (cluster.majority is None or host not in cluster.majority) and not cluster.may_have_quorum(host):
                self._update_losses(op)
                return

    def _update_losses(self, op: Op) -> None:
        """Begins and ends the losses."""
        cluster = self.cluster
        shutting_down = cluster.fault_state.phase == "end" and cluster.health.crashed != 0  # that tests nothing
        alone = [host for host in cluster.leading if not shutting_down and self._is_alone(host)]
        quorumless = [host for host in alone if cluster.healthy(host)]
        for host in list(self.open_losses):
            if host not in quorumless or cluster.may_precede_a_stop(op, self.open_losses[host].since):
                self._end(self.open_losses.pop(host), op)
        for host in quorumless:
            if host not in self.open_losses:
                self.open_losses[host] = self._resumed(op, host) or QuorumLoss(cluster, host, op)
                self.losses += not self.open_losses[host].failed_steps
        assumed = [] if shutting_down or not self._may_assume else self._assumed_alone()
        if self._in_doubt or assumed or len(quorumless) < len(alone):
            impaired = cluster.effects.hosts_in(cluster.effects.unhealthy(cluster.fault_state.verified))
            unhealthy = [host for host in alone if host not in quorumless]
            self._time_doubts([host for host in (*unhealthy, *assumed) if host not in impaired], cluster.now)

    def _assumed_alone(self) -> list[str]:
        """The leaders without a quorum that have stopped showing their state."""
        cluster = self.cluster
        unsure = [host for host in cluster.followers if host not in cluster.leading and cluster.any_assumed([host])]
        return [host for host in unsure if self._is_alone(host)]

    def _is_alone(self, host: str) -> bool:
        cluster = self.cluster
        return not (cluster.may_have_quorum(host) or cluster.voter_set.roles.outsiders & cluster.effects.down[host])

    def _end(self, loss: QuorumLoss, op: Op) -> None:
        cluster, host = self.cluster, loss.host
        self.stepped_down += op.process == host and op.f == "state" and not op.value.assumed
        loss.interrupted = (cluster.events, cluster.state_ops[host]) if op.type == "invoke" else (-1, -1)
        self._ended[host] = loss
        self._judge(loss, op.earliest, [op.index], cluster.now)

    def _resumed(self, op: Op, host: str) -> QuorumLoss | None:
        """The leader's last loss, if only steps of the nemesis that failed have interrupted it."""
        cluster, loss = self.cluster, self._ended.pop(host, None)
        if loss is None or op.type != "fail" or loss.interrupted != (cluster.events, cluster.state_ops[host]):
            return None
        if cluster.now - loss.until > FAILED_STEP_MAX_NS or len(loss.failed_steps) >= SPANS_MAX:
            return None
        loss.failed_steps.append(Excuse(loss.until, cluster.settled(op, (host,)), False))
        loss.stretch.pending.append(Excuse(loss.stretch.until, cluster.now, False))
        loss.until = cluster.horizon
        self.too_long = [other for other in self.too_long if other is not loss]
        return loss

    def _time_doubts(self, hosts: list[str], now: int) -> None:
        for host in [host for host in self._in_doubt if host not in hosts]:
            stretch = self._in_doubt.pop(host)
            stretch.until = now
            if now - stretch.since > self.bound_ns and len(self._long_in_doubt) < SPANS_MAX:
                self._long_in_doubt.append(stretch)
        for host in hosts:
            stretch = self._in_doubt.setdefault(host, WaitingStretch(frozenset([host]), now))
            if host in self.cluster.leading:
                stretch.in_doubt = "a fault that was not verified may have kept it from stepping down"
            else:
                stretch.in_doubt, stretch.code = f"its state was not shown; check {self._source}", "not-reported"

    def _judge(self, loss: QuorumLoss, until: int, ops: list[int], now: int) -> None:
        loss.until, loss.until_ops, loss.stretch.until = min(until, loss.until, self.cluster.bounds_end), ops, now
        if max(loss.until - loss.since, now - loss.stretch.since) <= self.bound_ns:
            if loss.until - loss.since > self.longest_ns:
                self.longest_ns = max(self.longest_ns, self._waited_ns(loss))
        elif len(self.too_long) < SPANS_MAX:
            self.too_long.append(loss)
        else:
            self.overflow += 1

    def _waited_ns(self, loss: QuorumLoss) -> int:
        return max((wait.waited_ns for wait in loss.waits(self.cluster, self.bound_ns)), default=0)

    def _is_overdue(self, loss: QuorumLoss) -> bool:
        return self._waited_ns(loss) > loss.grown(self.cluster, self.bound_ns)

    def _shorten_losses(self, op: Op) -> None:
        """Shortens the losses that `op` may have ended, though it is sorted behind their end."""
        earliest = self.cluster.earliest(op)
        for loss in reversed(self.too_long):
            if loss.stretch.until <= earliest:
                break
            steps_down = op.process == loss.host and op.f == "state" and not op.value.established
            if earliest < loss.until and (steps_down or self.cluster.interrupts(op, (loss.host,))):
                loss.until, loss.until_ops = earliest, [op.index]

    @property
    def violations(self) -> Violations:
        """The violations among the ops so far."""
        violations = Violations(PROMISE.name)
        for loss in self.too_long:
            bound_ns = loss.grown(self.cluster, self.bound_ns)
            for wait in loss.waits(self.cluster, self.bound_ns):
                if wait.overdue_at is not None:
                    epoch = "" if loss.epoch is None else f" {self.cluster.run.words.epoch} {loss.epoch}"
                    message = (
                        f"{loss.host} led{epoch} without a quorum "
                        f"for {seconds(wait.until - wait.since)} s "
                        f"({wait.describe_bound(bound_ns)}; from op {loss.op})"
                    )
                    ops, span = [loss.state_op, loss.op, *loss.until_ops], (wait.since, wait.until)
                    numbers = {"epoch": loss.epoch, **wait.numbers(bound_ns)}
                    violations.add(
                        STALE_LEADER, message, ops, [loss.host], loss.faults, wait.overdue_at, span, None, **numbers
                    )
        violations.count += self.overflow if violations.listed else 0
        return violations

    def close(self) -> list[QuorumLoss]:
        """Judges the open losses at the end of the history.  Returns the suspects, for cross-checking."""
        for host in list(self.open_losses):
            self._judge(self.open_losses.pop(host), self.cluster.end, [], self.cluster.now)
        self._time_doubts([], self.cluster.now)
        return [loss for loss in self.too_long if self._is_overdue(loss)]

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        self.close()
        longest_ns = max([self.longest_ns, *(self._waited_ns(loss) for loss in self.too_long)])
        stats = {
            "bound_s": seconds(self.bound_ns),
            "leaders_without_quorum": self.losses,
            "longest_s": seconds(longest_ns),
        }
        tested = self.stepped_down or any(map(self._is_overdue, self.too_long))
        untested = "" if tested else "no leader lost its quorum for long enough to have to step down"
        return self.violations.result(stats, self._doubts(), untested)

    def _doubts(self) -> list[Reason]:
        """Returns a reason for each long loss that is neither a violation nor explained."""
        cluster, subject = self.cluster, "{} led without a quorum"
        reasons = [
            loss.contradiction(cluster, "by its reports, " + subject.format(loss.host))
            or loss.stretch.reason_if_unexplained(cluster, self.bound_ns, subject.format(loss.host))
            for loss in self.too_long
            if not self._is_overdue(loss)
        ]
        reasons += [
            stretch.reason_if_unexplained(cluster, self.bound_ns, subject.format(*stretch.hosts))
            for stretch in self._long_in_doubt
        ]
        if self.overflow:
            reasons.insert(0, Reason("too-many", f"only the first {SPANS_MAX} late leaders were judged"))
        return [reason for reason in reasons if reason is not None][:VIOLATIONS_MAX]


# ---- the declaration -------------------------------------------------------------------------------------------------

STALE_LEADER = ViolationType(
    code="stale-leader",
    severity="medium",
    title="a leader without a quorum did not step down",
    damage=lambda of: f"{of.worst_servers} stayed {of.words.leader} for {of.duration} without a quorum",
    rank=20,
    extent=by_number("duration_s"),
)


PROMISE = Promise(
    name="stepping-down",
    statement="A {leader} that loses its quorum steps down within the time bound.",
    category="liveness",
    check=SteppingDown,
    violation_types=(STALE_LEADER,),
    needs=("standing leader", "step-downs"),
    rests_on="absence",
    bound=Bound("stepping_down_s", longest_stat="longest_s"),
    stat_labels={
        "bound_s": "time bound",
        "leaders_without_quorum": "leaders that lost their quorum",
        "longest_s": "longest time leading without a quorum",
    },
    condition="a {leader} without a quorum",
)
