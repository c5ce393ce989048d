"""Promise `stepping-down`: a leader that lost its quorum stops leading within its bound.

The rule.  An established leader has *lost its quorum* while the voters that may still be talking with it, and itself,
hold no quorum.  A voter surely does not talk with it if it is surely down or paused, or surely cut from it in at least
one direction.  One direction is enough: a follower that does not hear the leader's pings goes away, and a leader that
does not hear the follower's answers gives it up.

The clock of the promise runs while the leader is fit: a paused leader cannot step down, and our clock must not measure
one whose own is slow.  It starts again when the leader resumes, since the leader first has to read what had arrived.

The bound is the run's `bounds.stepping_down_s`.  In a history that does not state it (version 0.1) it is

    (max(init_limit, sync_limit) + 2) * tick + 1 s

A leader gives a follower up `sync_limit` ticks after its last packet, or `init_limit` ticks while that follower was
still being synchronized (LearnerHandler's read timeout).  The ticks are whole, and Leader.lead counts the synced
followers once a tick, hence two more.  The last second is for a busy host.

Clock errors: the loss counts from `Availability.settled`, and ends at the earliest instant that the op allows in which
the leader no longer leads without a quorum.  A report that is sorted behind that op may still have come first:

    n1 cut off at 1.0 s     healed at 4.0 s     n1 LOOKING at 4.2 s, error 2 s      n1 surely led alone until 2.2 s

Memory: one entry a host, and the losses that seem longer than the bound.
"""

from __future__ import annotations

from checker.availability import Availability
from checker.history import Op
from checker.promises.base import OF_THE_WORLD, Reason, Result, Violations, seconds
from checker.vocabulary import EVERY, RunOp

LOSSES_MAX = 1000
"""Maximum number of losses that are kept of those longer than the bound; the others are counted."""


def bound_ns(run: RunOp) -> int:
    if run.bounds.stepping_down_s is not None:
        return round(run.bounds.stepping_down_s * 1e9)
    settings = run.settings
    ticks = max(settings.init_limit, settings.sync_limit) + 2
    return ticks * settings.tick_ms * 1_000_000 + 1_000_000_000


class Loss:
    """The time in which one leader leads without a quorum."""

    def __init__(self, world: Availability, host: str, op: Op) -> None:
        state = world.states[host]
        self.since = world.settled(op, (host,))
        self.op = op.index
        """The index of the op that took the quorum."""
        self.state_op = world.state_ops[host]
        """The index of the report that it leads."""
        self.epoch = state.epoch if state is not None else None
        self.faults = world.faults_now()
        self.host = host
        self.until = world.knowledge_ends
        """The run time, in ns, at which it may have been over."""
        self.until_ops: list[int] = []
        """The index of the op that ended it, if one did."""
        self.heard = world.now
        """The run time, in ns, that the history had reached when it ended."""


class SteppingDown:
    name = "stepping-down"
    takes: tuple[type, ...] = EVERY
    states = OF_THE_WORLD

    def __init__(self, world: Availability) -> None:
        self.world = world
        self.bound_ns = bound_ns(world.run)
        self.too_long: list[Loss] = []
        self.more = 0
        self.lost: dict[str, Loss] = {}
        self._leading: list[str] = []
        self._revision = -1
        self.losses = 0
        self.longest_ns = 0

    def feed(self, op: Op) -> None:
        world = self.world
        if self.too_long:
            self._look_back(op)
        leading = world.leading
        if not self.lost and (not leading or (leading is self._leading and world.revision == self._revision)):
            return
        self._leading, self._revision = leading, world.revision
        if not self.lost and world.majority is not None and world.majority.issuperset(leading):
            return
        lost = [host for host in leading if world.fit(host) and not world.may_have_quorum(host)]
        if not (lost or self.lost):
            return
        for host in list(self.lost):
            if host not in lost or world.overtakes_a_stop(op, self.lost[host].since):
                self._judge(self.lost.pop(host), op.earliest, [op.index])
        for host in lost:
            if host not in self.lost:
                self.losses += 1
                self.lost[host] = Loss(world, host, op)

    def _judge(self, loss: Loss, until: int, ops: list[int]) -> None:
        loss.until, loss.until_ops, loss.heard = min(until, loss.until), ops, self.world.now
        lasted = loss.until - loss.since
        if lasted > self.bound_ns and len(self.too_long) < LOSSES_MAX:
            self.too_long.append(loss)
        else:
            self.more += lasted > self.bound_ns
            self.longest_ns = max(self.longest_ns, lasted)

    def _look_back(self, op: Op) -> None:
        """Shortens the losses that `op` may have ended, though it is sorted behind their end."""
        earliest = self.world.earliest(op)
        for loss in reversed(self.too_long):
            if loss.heard <= earliest:
                break
            steps_down = op.process == loss.host and op.f == "state" and not op.value.established
            if earliest < loss.until and (steps_down or self.world.interrupts(op, (loss.host,))):
                loss.until, loss.until_ops = earliest, [op.index]

    @property
    def violations(self) -> Violations:
        """As far as the ops so far show them."""
        found = Violations(self.name)
        for loss in self.too_long:
            if loss.until - loss.since > self.bound_ns:
                message = (
                    f"{loss.host} led epoch {loss.epoch} without a quorum for {seconds(loss.until - loss.since)} s "
                    f"(bound {seconds(self.bound_ns)} s; from op {loss.op})"
                )
                ops = [loss.state_op, loss.op, *loss.until_ops]
                found.add(
                    "stale-leader",
                    message,
                    ops,
                    [loss.host],
                    loss.faults,
                    loss.since + self.bound_ns,
                    (loss.since, loss.until),
                    epoch=loss.epoch,
                    duration_s=seconds(loss.until - loss.since),
                    bound_s=seconds(self.bound_ns),
                )
        found.count += self.more if found.kept else 0
        return found

    def finish(self) -> Result:
        for loss in self.lost.values():
            self._judge(loss, self.world.end, [])
        stats = {
            "bound_s": seconds(self.bound_ns),
            "leaders_without_quorum": self.losses,
            "longest_s": seconds(max([self.longest_ns, *(loss.until - loss.since for loss in self.too_long)])),
        }
        reasons = [Reason("too-many", f"only the first {LOSSES_MAX} late leaders were judged")] if self.more else []
        return self.violations.result(stats, reasons)
