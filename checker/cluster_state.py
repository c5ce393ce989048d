"""The state of one group at one instant: who is healthy, who leads, and which majority must have a leader.

The model (docs/judging.md, "The cluster state").  The state combines the run's faults (`checker.fault_state`), which
all groups share, with what the group's servers reported last.

A server is *healthy* while it runs, its state is known, and no fault may impair it.  A server *boots* from its start to
its first report.  Meanwhile it counts as down, so the others must converge without it.

A server whose data a fault has changed is *recovering* until it leads or follows.  It belongs to no majority, and
neither its exit nor its boot is held against it.  It is recovering again if it exits or drops out alone, either within
the bound for booting after it rejoined, or at any time while its data is corrupt.

The voters may change (`checker.member_record`).  `voter_set`, `voters` and `quorums` are those of the instant.

An unreported field matches anything: a follower that names no leader or epoch is taken to follow whoever leads.

The time of a host's report has an error bound.  So a window opens at `settled`, when everything that caused it has
surely happened, and closes at the `earliest` time of the op that ends it.  A state is *possibly current* from the
earliest time of its report to the latest time of the op that ended it (`checker.intervals`).

Example: a partition cuts n1 off.  n2 and n3 must have a leader from the moment when it is surely active:

    {"process":"nemesis","type":"invoke","f":"partition","value":{"fault":"f1","step":"start",
     "effects":[{"drops":{"n1":["n2","n3"],"n2":["n1"],"n3":["n1"]}}]}}      majority is None: n1 may be cut, or not
    {"process":"nemesis","type":"ok", ...}                                   majority is {n2, n3}
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from onethrone.checker.fault_effects import Effect
from onethrone.checker.fault_state import FaultState
from onethrone.checker.gray_faults import Gray, GrayFault
from onethrone.checker.history import Op, Process
from onethrone.checker.intervals import FOREVER, LeaderRef, RoleIntervals, may_follow
from onethrone.checker.majority import VoterSet
from onethrone.checker.member_record import MemberRecord
from onethrone.checker.schema import Members, Reconfigure, Repaired, RunOp, State, Stopped, Stored
from onethrone.checker.write_log import WriteLog

EXITS_MAX = 1000
"""Maximum number of exits on changed data that are recorded."""


class ServerStates:
    """The last reports of a group's servers: who leads, and who follows whom."""

    def __init__(
        self,
        run: RunOp,
        running: dict[str, bool | None],
        states: dict[str, State | None],
        leader_refs: dict[str, LeaderRef | None],
        state_ops: dict[str, int],
    ) -> None:
        self.run = run
        self.running = running
        """Whether each server runs; None if nothing is known of it yet."""
        self.states = states
        """The last state of each server; None if it does not run, or its state is unknown."""
        self.leader_refs = leader_refs
        """Whom each server follows, or itself if it leads; None if it does neither, or is not yet in broadcast."""
        self.state_ops = state_ops
        """The index of the op that reported each state."""
        self.leaders_revision = 0
        """Increases when `leader_refs` or `leading` changes."""
        self.leading: list[str] = []
        """The hosts that last reported being an established leader.  The list is replaced, never modified."""
        self._find_leading()

    def _find_leading(self) -> None:
        self.leading = [host for host, state in self.states.items() if state is not None and state.established]

    def follows(self, host: str, leader: str) -> bool:
        """Whether `host` is `leader`, or follows it in its epoch and in broadcast, as far as is known."""
        lead, leader_ref = self.leader_refs[leader], self.leader_refs[host]
        return lead is not None and leader_ref is not None and may_follow(leader_ref, lead)

    def any_assumed(self, hosts: Iterable[str]) -> bool:
        """Whether one of these servers has stopped showing its state."""
        return any(state is not None and state.assumed for state in map(self.states.get, hosts))

    def snapshot(self) -> ServerStates:
        """Returns a copy, for a message that may have to be written later."""
        return ServerStates(
            self.run, self.running.copy(), self.states.copy(), self.leader_refs.copy(), self.state_ops.copy()
        )

    def leader_of(self, host: str) -> str | None:
        """Returns the host that `host` names as its leader, if any."""
        state = self.states[host]
        return None if state is None or state.leader is None else self.run.host(state.leader)

    def describe(self, hosts: Iterable[str]) -> str:
        """Describes servers for a message, grouped by state: "n1, n2 are LOOKING; n3 is down"."""
        by_state: dict[str, list[str]] = {}
        for host in hosts:
            by_state.setdefault(self._describe_state(host), []).append(host)
        return "; ".join(f"{', '.join(h)} {'is' if len(h) == 1 else 'are'} {state}" for state, h in by_state.items())

    def _describe_state(self, host: str) -> str:
        state = self.states[host]
        if self.running[host] is False:
            return "down"
        if state is None:
            return "in an unknown state"
        words = self.run.words
        text = words.role(state.role)
        if state.role in ("FOLLOWING", "OBSERVING") and state.leader is not None:
            text += f" {self.run.host(state.leader)}"
        if state.epoch is not None:
            text += f" in {words.epoch} {state.epoch}"
        return text + (f" ({state.phase})" if state.phase and state.phase not in ("broadcast", "election") else "")


class _ReportTimes:
    """The times, in ns, that the reports of one host have reached."""

    def __init__(self) -> None:
        self.settled = -FOREVER
        """The greatest latest time of its reports."""
        self.not_before = -FOREVER
        """The greatest earliest time of its states."""
        self.last_state = -FOREVER
        """The latest time of its last state, unless a start or a stop has followed that."""


class ClusterState(ServerStates):
    """The state of one group after the ops so far.  `feed` it each op before any promise sees that op.

    Sets of hosts are bit sets, as in `checker.fault_effects`, unless their type says otherwise.

    Args:
        run: The run, or one of its groups (`RunOp.for_group`).
        horizon: The time after which missing reports prove nothing, in nanoseconds of the run.
        created: For one of many groups, when it was created, in nanoseconds of the run.
    """

    first_leader_at: int | None = None
    """The run time, in ns, at which the group first had a leader.  The `TimeAccount` sets it."""

    def __init__(self, run: RunOp, horizon: int = FOREVER, created: int | None = None) -> None:
        hosts = run.ensemble
        self.fault_state = FaultState(run)
        super().__init__(run, self.fault_state.running, dict.fromkeys(hosts), dict.fromkeys(hosts), {})
        self.horizon = horizon
        """The time, in ns, after which missing reports prove nothing (`inconclusive.find_horizon`)."""
        self.lines_missing = 0
        """Lines that are missing from the history, once it was read to its end."""
        self.now = 0
        """The greatest `time`, in ns, of the ops so far."""
        self.members = MemberRecord(run)
        self.voter_set = VoterSet(run)
        self.quorums, self.voters = self.voter_set.quorums, run.voters
        self.effects = run.effects
        self.intervals = RoleIntervals(hosts)
        self.writes = WriteLog(run.detection_ns)
        """The acknowledged writes, also those ahead of the sorted ops.  Empty unless clients write to this group."""
        self.majority: frozenset[str] | None = None
        """The healthy majority, which must have a leader; None if there is none."""
        self.followers: dict[str, int] = {}
        """For each server that leads, the set of itself and its followers."""
        self.created = -FOREVER if created is None else created
        self.servers = self.effects.downs if created is None else self.voter_set.voters
        """The hosts that take part in the group."""
        self.with_state = 0
        """The hosts whose servers run in a known state."""
        self.health = self.voter_set.health(self.fault_state, 0, 0, self.effects.downs, 0, 0)
        self.recovering = 0
        """The hosts whose servers have not rejoined since a fault changed their data."""
        self.exits: list[Op] = []
        """The first `stopped` reports that only changed data explains."""
        self._rejoined_at: dict[str, int] = {}
        """When each server last stopped recovering, in ns."""
        self.joined: Op | None = None
        """The last `state` of a server that had no known state before it."""
        self.error_ns = 0
        """The greatest `time_error` so far."""
        self.revision = 0
        """Increases when the active faults or the running servers change."""
        self.next_review = -FOREVER
        """Liveness promises are fed the first op after this time, in ns, even if it changes nothing."""
        self.snapshot_due = FOREVER
        """The first op after this time, in ns, saves the state that precedes it in `due_snapshot`."""
        self.due_snapshot: tuple[ServerStates, list[dict[str, Any]]] | None = None
        """The servers and the active faults at `snapshot_due`."""
        self._leaders_at_start: dict[str, tuple[str, ...]] = {}  # by active fault
        self._once_healthy = self._joins = self._joining = 0
        self._unseen = self.effects.downs
        self._reports_followers = "convergence" not in run.unjudged
        self._report_times: dict[Process, _ReportTimes] = {host: _ReportTimes() for host in hosts}
        self._possible_tuples: tuple[int, frozenset[Effect]] = (0, frozenset())

    def share_fault_state(self, fault_state: FaultState) -> None:
        """Switches to a `FaultState` that the caller feeds, between its calls of `take_snapshot` and `advance`."""
        self.fault_state, self.running = fault_state, fault_state.running

    # ---- updates ----

    def feed(self, op: Op) -> None:
        """Applies the next op: a parsed op of the controller, the nemesis or a server, in sorted order."""
        if type(op.value) is State:
            self.feed_state(op, op.value)
        else:
            self.take_snapshot(op)
            self.advance(op, type(op.value) is not Stored and self.fault_state.feed(op))

    def take_snapshot(self, op: Op) -> None:
        """Sets `due_snapshot`, if a snapshot is due before this op."""
        if op.time >= self.snapshot_due:
            self.due_snapshot = (self.snapshot(), self.active_faults())
            self.snapshot_due = FOREVER

    def advance(self, op: Op, changed: bool) -> None:
        """Applies an op that is not a `state`.  `changed` is what `FaultState.feed` returned for it."""
        time = op.time
        if time > self.now:  # noqa: PLR1730 - twice as fast as max
            self.now = time
        times = self._report_times.get(op.process)
        if times is not None:
            error = op.time_error or 0
            times.settled, self.error_ns = max(times.settled, time + error), max(self.error_ns, error)
            if op.f in ("started", "stopped"):
                times.last_state = -FOREVER
        elif op.process == "nemesis":
            self._note_leaders(op.value.fault)
        if self.members.last_step is not None or type(op.value) is Reconfigure or type(op.value) is Members:
            changed = self._follow_members(op) or changed
        if changed:
            self._unseen &= self.fault_state.unseen
            if self.fault_state.data.changes:
                self._note_changed_data(op)
            if erased := self.with_state & self.fault_state.state_lost:
                self.with_state ^= erased
                for host in self.effects.hosts_in(erased):
                    self.states[host] = None
                    self._set_role(op, host, None, False, False)
            self._update_health()

    def _follow_members(self, op: Op) -> bool:
        """Returns whether the op changed the roles, or decided a change."""
        if op.index in self.members.new_servers:
            down = self.effects.down[str(op.process)]
            self.recovering &= ~down
            self.fault_state.data.corrupted &= ~down
            self._rejoined_at.pop(str(op.process), None)
        changed = self.members.feed(op, self.fault_state, (*self.leading, *self.followers), self.now)
        if changed:
            self._take_voters()
        return changed or self.members.decided_by is op

    def _take_voters(self) -> None:
        roles = self.members.roles
        self.voter_set = VoterSet(self.run, roles)
        self.quorums, self._joining = self.voter_set.quorums, roles.joining
        self.voters = sorted(self.effects.hosts_in(roles.voters), key=self.run.sid)
        self._joins += 1

    def _note_leaders(self, fault: str) -> None:
        if fault not in self.fault_state.faults:
            self._leaders_at_start.pop(fault, None)
        elif fault not in self._leaders_at_start:
            self._leaders_at_start[fault] = (*self.leading, *self.followers)

    def _note_changed_data(self, op: Op) -> None:
        fault_state, host = self.fault_state, str(op.process)
        if op.process != "nemesis" or op.type != "invoke":
            self.recovering |= fault_state.state_lost & self.effects.of_kind("data", fault_state.possible)
        if type(op.value) is Repaired:
            self.recovering |= self.effects.down[host]
        elif type(op.value) is Stopped and fault_state.crashed & self.effects.down[host] and self._on_probation(host):
            self.recovering |= self.effects.down[host]
            if len(self.exits) < EXITS_MAX:
                self.exits.append(op)

    def _on_probation(self, host: str) -> bool:
        fault_state = self.fault_state
        is_over = fault_state.phase == "end" or fault_state.data.repaired & self.effects.down[host]
        return not is_over and self.may_fail_on_data(host)

    def may_fail_on_data(self, host: str) -> bool:
        """Whether the server's changed data may explain that it fails now."""
        lately = self.now - self._rejoined_at.get(host, -FOREVER) <= self.run.boot_ns
        return lately or (self.recovering | self.fault_state.data.corrupted) & self.effects.down[host] != 0

    def _note_membership(self, op: Op, host: str) -> bool:
        """Handles a state of a server that has had its data changed.  Returns whether it rejoined or dropped out."""
        down = self.effects.down[host]
        if self.recovering & down and self.leader_refs[host] is not None:
            self._rejoined_at[host] = self.now
        elif self.recovering & down or self.leader_refs[host] is not None or not self._drops_out(host):
            return False
        self.recovering ^= down
        self.joined = op
        self._joins += 1
        self._update_health()
        return True

    def _drops_out(self, host: str) -> bool:
        down = self.effects.down[host]
        return self.health.members & down != 0 and self._on_probation(host) and self.converged(down)

    def feed_state(self, op: Op, state: State) -> bool:
        """Applies a `state` op with this value.  Returns whether the liveness promises need to see it."""
        time, error = op.time, op.time_error or 0
        host: Any = op.process
        joins = self.states[host] is None
        relevant = joins or time - error < self.now or time > self.next_review
        if time >= self.snapshot_due:
            self.take_snapshot(op)
            relevant = True
        if time > self.now:  # noqa: PLR1730 - twice as fast as max
            self.now = time
        times = self._report_times[host]
        times.last_state = time + error
        if time + error > times.settled:  # noqa: PLR1730
            times.settled = time + error
        if time - error > times.not_before:  # noqa: PLR1730
            times.not_before = time - error
        if error > self.error_ns:  # noqa: PLR1730
            self.error_ns = error
        if joins and not self._join(op, host):
            return True
        self.states[host] = state
        self.state_ops[host] = op.index
        relevant = self._take_role(op, host, state, relevant)
        if self._joining and self._joining & self.effects.down[host] and state.has_joined:
            self.members.note_joined(host, self.now)
            self._take_voters()
            self._update_health()
            relevant = True
        if self.recovering or host in self._rejoined_at:
            return self._note_membership(op, host) or relevant
        return relevant

    def _take_role(self, op: Op, host: str, state: State, relevant: bool) -> bool:
        role, phase = state.role, state.phase
        in_broadcast = phase is None or phase == "broadcast"
        if role == "LEADING":
            leads = in_broadcast and state.established is not False  # unreported counts as established
            leader_ref = (self.run.sid(host), None if state.epoch_inferred else state.epoch) if leads else None
            return self._set_role(op, host, leader_ref, True, state.established is True) or relevant
        if in_broadcast and role == "FOLLOWING":
            return self._set_role(op, host, (state.leader, state.epoch), False, False) or relevant
        if self.leader_refs[host] is not None or host in self.leading:
            return self._set_role(op, host, None, False, False)
        return relevant

    def _join(self, op: Op, host: str) -> bool:
        """Handles a report of a server without a known state.  Returns False if the server is known to be down."""
        self.joined = op
        self._joins += 1
        runs = self.running[host] is not False
        if runs:
            self.running[host] = True
            self.with_state |= self.effects.down[host]
            self._unseen &= ~self.with_state
        self._update_health()
        return runs

    def _set_role(self, op: Op, host: str, leader_ref: LeaderRef | None, leads: bool, established: bool) -> bool:
        """Returns whether that is a change."""
        changed = leader_ref is not self.leader_refs[host] and self.intervals.feed(
            op, self.now, host, leader_ref, leads
        )
        self.leader_refs[host] = leader_ref
        if changed and (leads or self.followers):
            self._regroup(host, leader_ref, leads)
        if established is not (host in self.leading):
            self._find_leading()
            changed = True
        self.leaders_revision += changed
        return changed

    def _regroup(self, host: str, leader_ref: LeaderRef | None, leads: bool) -> None:
        """Updates `followers` with the new role of `host`."""
        followers, down = self.followers, self.effects.down
        followers.pop(host, None)
        for leader in followers:
            lead = self.leader_refs[leader]
            follows = leader_ref is not None and lead is not None and may_follow(leader_ref, lead)
            followers[leader] = followers[leader] | down[host] if follows else followers[leader] & ~down[host]
        if leads and leader_ref is not None:
            followers[host] = sum(
                [down[h] for h, own in self.leader_refs.items() if own is not None and may_follow(own, leader_ref)]
            )

    def _update_health(self) -> None:
        self.revision += 1
        silent = self.servers & ~(self.with_state | self.fault_state.sure)
        self.health = health = self.voter_set.health(
            self.fault_state,
            self.with_state,
            self.health.crashed,
            self._unseen,
            silent and self._maybe_restarted(silent),
            self.recovering,
        )
        self._once_healthy |= health.healthy & ~self.fault_state.starvation.now
        self.majority = health.majority

    def _maybe_restarted(self, hosts: int) -> int:
        """A clock error can sort the reports of a restarted server ahead of its kill, which then erases its state."""
        maybe_restarted = 0
        for host in self.effects.hosts_in(hosts):
            if self._report_times[host].last_state >= self.fault_state.released_at.get(host, FOREVER):
                maybe_restarted |= self.effects.down[host]
        return maybe_restarted

    # ---- queries ----

    @property
    def possible(self) -> frozenset[Effect]:
        """The effects that may be active."""
        if self._possible_tuples[0] != self.fault_state.possible:
            self._possible_tuples = (self.fault_state.possible, self.effects.to_tuples(self.fault_state.possible))
        return self._possible_tuples[1]

    @property
    def sure(self) -> frozenset[Effect]:
        """The effects that are surely active."""
        return self.effects.to_tuples(self.fault_state.sure)

    @property
    def small(self) -> frozenset[Effect]:
        """The effects that are too small to be among those."""
        return self.effects.to_tuples(self.fault_state.small.effects)

    @property
    def absent(self) -> int:
        """The voters that are recovering, and still have their changed data.  Full recovery does not need them."""
        return self.recovering & self.voter_set.voters & ~self.fault_state.data.repaired

    def data_faults(self) -> int:
        """Returns `ChangedData.changes` of the fault state that is current."""
        return self.fault_state.data.changes

    @property
    def events(self) -> int:
        """Increases with each op that may end a span, except the nemesis's `invoke` and `fail`."""
        return self.fault_state.events + self._joins

    @property
    def end(self) -> int:
        """The time, in ns, until which a span that is still open is known to have lasted."""
        reported = max(times.not_before for times in self._report_times.values())
        return min(self.now, max(self.fault_state.ended, self.fault_state.last_step, reported))

    @property
    def bounds_end(self) -> int:
        """The time, in ns, after which no bound runs: the `horizon`, or when the run began to stop its servers."""
        return min(self.horizon, self.fault_state.stopping_at)

    def earliest(self, op: Op) -> int:
        """Returns the earliest time of a report, in ns, given that it followed its server's earlier states."""
        times = self._report_times.get(op.process)
        return op.earliest if times is None else max(op.earliest, times.not_before)

    def healthy(self, host: str) -> bool:
        """Whether the server surely runs in a known state, and no fault may impair it."""
        return self.health.healthy & self.effects.down[host] != 0

    def settled(self, op: Op, hosts: Iterable[str]) -> int:
        """Returns the time at which a span that `op` opens has surely begun (docs/judging.md, "Clock errors").

        Args:
            op: The op that opens the span.
            hosts: The hosts whose reports the span depends on.

        Returns:
            The time, in nanoseconds of the run, by which all of these had happened: `op`, every step of the nemesis so
            far, every report of `hosts`, and the stop of each voter that is known to be down only from its own report.
        """
        fault_state = self.fault_state
        time = max(op.latest, fault_state.last_step)
        for host in hosts:
            time = max(time, self._report_times[host].settled)
        return time if fault_state.last_stop <= time else max(time, fault_state.stopped_by(self.voter_set.voters))

    def may_precede_a_stop(self, op: Op, since: int) -> bool:
        """Whether `op` may have restored a server or link before a voter's stop that is sorted ahead of it.

        A span that seems to have lasted from `since`, in ns, may then have had a break between the two
        (docs/judging.md, "When the order is in doubt").
        """
        fault_state = self.fault_state
        if fault_state.last_stop <= since or fault_state.last_stop <= op.earliest:
            return False
        restores = op.value.step in ("change", "stop") if op.process == "nemesis" else self.interrupts(op, ())
        return restores and fault_state.stopped_by(self.voter_set.voters & fault_state.offline) > max(
            since, op.earliest
        )

    def interrupts(self, op: Op, hosts: Collection[str]) -> bool:
        """Whether `op` is a report that may end a span of `hosts`, by changing who is healthy or can reach them."""
        if op.f == "stopped":
            return op.process in hosts
        restores = op is self.joined or op.f in ("started", "healed")
        return restores and (op.process in hosts or op.process in self.voters)

    def may_have_quorum(self, host: str, others: int = -1) -> bool:
        """Whether `host` forms a quorum with the voters in `others` (default: all) that may still reach it."""
        health, fault_state = self.health, self.fault_state
        silent = health.offline
        if not self._reports_followers or self.run.complete_reports is False:  # a follower may then work unreported
            silent &= fault_state.offline | self._unseen & self.voter_set.spares
        key = (host, silent | ~others)
        quorate = health.quorate.get(key)
        if quorate is None:
            quorate = health.quorate[key] = self.voter_set.may_have_quorum(fault_state.sure, key[1], host)
        return quorate

    def converged(self, without: int = 0) -> bool:
        """Whether there is a healthy majority, one of its members leads, and all other sure voters in it follow.

        Args:
            without: Members that need not follow, and must not be the leader.
        """
        members, undecided = self.health.members & ~without, self.voter_set.undecided
        for leader, followers in self.followers.items():
            if members & self.effects.down[leader] and not members & ~(followers | undecided):
                return True
        return False

    def has_leader(self) -> bool:
        """Whether there are any `leaders`."""
        return bool(self.leaders())

    def leaders(self) -> list[str]:
        """Returns the servers that lead a quorum of followers that no fault has surely paused or cut from them.

        If `convergence` is not judged, the system may not report followers, so every running voter counts as one.
        """
        leaders = []
        for leader, followers in self.followers.items():
            runs = not self.fault_state.offline & self.effects.down[leader]
            if runs and self.may_have_quorum(leader, followers if self._reports_followers else -1):
                leaders.append(leader)
        return leaders

    def describe_doubt(self) -> str:
        """Explains why there is no healthy majority, although the verified faults would leave one."""
        unseen = self._unseen & ~self.voter_set.spares
        silent = self.effects.hosts_in((unseen | self.health.maybe_restarted) & self.voter_set.voters)
        if silent and self.fault_state.possible == self.fault_state.verified:
            return f"no report had arrived from {', '.join(silent)}"
        unsettled = self.effects.hosts_in(self.voter_set.voters & ~self.voter_set.settled)
        if unsettled and self.fault_state.possible == self.fault_state.verified:
            return f"no majority was certain while {', '.join(unsettled)} joined or left"
        if self.fault_state.possible == self.fault_state.verified:
            return "this history is too old to say whether its faults were large enough to explain that"
        return f"a fault may have been active that was never verified ({', '.join(self.fault_state.unverified())})"

    def sids(self, hosts: Iterable[str]) -> list[int]:
        """Returns the server ids of these hosts."""
        ensemble = self.run.ensemble
        return [ensemble[host].sid for host in hosts]

    def was_always_starved(self) -> bool:
        """Whether every voter's host was starved, and no voter was ever healthy on a host that was not."""
        starved = self.fault_state.starvation.periods
        return all(host in starved for host in self.voters) and not self._once_healthy & self.voter_set.voters

    def gray_faults(self) -> dict[str, Gray]:
        """Returns, by name, the faults that leave a member or link gray, and the removals of servers that linger."""
        gray, lingering = self.health.gray_effects, self.health.conditions.lingering
        if not gray and not lingering:
            return {}
        faults: dict[str, Gray] = {
            name: GrayFault(fault, fault.possible & gray, self._leaders_at_start.get(name, ()))
            for name, fault in self.fault_state.faults.items()
            if fault.possible & gray
        }
        return faults | self.members.removed(lingering)

    def active_faults(self) -> list[dict[str, Any]]:
        """Returns the faults that may be active, in the form of `Violation.faults`."""
        return self.fault_state.active_faults()
