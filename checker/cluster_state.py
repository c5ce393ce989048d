"""The world of one group at an instant, as the history knows it: who is fit, who leads, and who has to have a leader.

The model.  The world is made of the run's conditions (`checker.fault_state`), which all groups share, and of the states
that the group's servers reported last (`checker.servers`).

A server is *fit* while it runs, its state is known, and no possible effect on it says otherwise.  A server *boots* from
its start to its first report, and counts as down meanwhile: the others must converge without it.

What a report does not say equals nothing and differs from nothing: a follower whose leader or epoch is unknown follows
whoever leads, as far as anybody knows.

The time of a host's report has an error bound.  `settled` is the latest instant at which all that matters has surely
happened: a window that opens now opens then, and a window that an op closes was over at `op.earliest`.  A state is
*possibly current* from the earliest time of its report to the latest time of what ended it (`checker.intervals`).

Example: a partition cuts n1 off; n2 and n3 have to have a leader from the moment when it is surely there:

    {"process":"nemesis","type":"invoke","f":"partition","value":{"fault":"f1","step":"start",
     "effects":[{"drops":{"n1":["n2","n3"],"n2":["n1"],"n3":["n1"]}}]}}      majority is None: n1 may be cut, or not
    {"process":"nemesis","type":"ok", ...}                                   majority is {n2, n3}
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from onethrone.checker.effects import Atom
from onethrone.checker.fault_state import Conditions
from onethrone.checker.history import Op, Process
from onethrone.checker.intervals import Spells
from onethrone.checker.majority import Electorate
from onethrone.checker.schema import OnDisk, RunOp, State
from onethrone.checker.servers import FOR_EVER, Servers, Serves, may_follow


class _HeardUntil:
    """The times, in ns, that the reports of one host have reached."""

    def __init__(self) -> None:
        self.settled = -FOR_EVER
        """The greatest latest time of its reports."""
        self.not_before = -FOR_EVER
        """The greatest earliest time of its states."""
        self.last_state = -FOR_EVER
        """The latest time of its last state, unless a start or a stop has followed that."""


class ClusterState(Servers):
    """Feed it every op of controller, nemesis and servers, in order and with typed values, before the checkers."""

    def __init__(self, run: RunOp, knowledge_ends: int = FOR_EVER, created: int | None = None) -> None:
        """`created`: for one of a run's many groups, the run time, in ns, at which it was made."""
        hosts = run.ensemble
        self.fault_state = Conditions(run)
        super().__init__(run, self.fault_state.running, dict.fromkeys(hosts), dict.fromkeys(hosts), {})
        self.knowledge_ends = knowledge_ends
        """Run time, in ns, after which silence proves nothing (the end of a history that was cut)."""
        self.lines_missing = 0
        """Lines that are missing from the history, once it was read to its end."""
        self.now = 0
        """The greatest `time`, in ns, of the ops so far."""
        self.electorate = Electorate(run)
        self.quorums = self.electorate.quorums
        self.voters = run.voters
        self.effects = run.effects
        self.spells = Spells(hosts)
        self.majority: frozenset[str] | None = None
        """The majority that has to have a leader now."""
        self.followers: dict[str, int] = {}
        """For each server that leads: itself, and those that follow it.  A set of hosts is an `int` (`Conditions`)."""
        self.created = -FOR_EVER if created is None else created
        self.servers = self.effects.downs if created is None else self.electorate.voters
        """The hosts that take part in the group."""
        self.known = 0
        """The hosts whose servers run in a known state."""
        self.situation = self.electorate.situation(self.fault_state, 0, 0, self.effects.downs, 0)
        self.joined: Op | None = None
        """The last `state` of a server that had no known state before it."""
        self.error_ns = 0
        """The greatest `time_error` so far."""
        self.revision = 0
        """Rises when anything but a state changes: who runs, and what is in force."""
        self.look_after = -FOR_EVER
        """Promises about time are fed the first op after this time, in ns, whatever it says."""
        self.picture_due = FOR_EVER
        """The first op after this time, in ns, leaves a copy of the world before it in `before`."""
        self.before: tuple[Servers, list[dict[str, Any]]] | None = None
        """The servers and the faults in force when the picture was due."""
        self._once_fit = self._joins = 0
        self._unheard = self.effects.downs
        self._reports_followers = "convergence" not in run.unjudged
        self._heard: dict[Process, _HeardUntil] = {host: _HeardUntil() for host in hosts}
        self._in_words: tuple[int, frozenset[Atom]] = (0, frozenset())

    def share(self, fault_state: Conditions) -> None:
        """From now on the caller feeds these conditions, and calls `take_picture` before and `follow` after that."""
        self.fault_state, self.running = fault_state, fault_state.running

    # ---- what happens ----

    def feed(self, op: Op) -> None:
        if type(op.value) is State:
            self.feed_state(op, op.value)
        else:
            self.take_picture(op)
            self.follow(op, type(op.value) is not OnDisk and self.fault_state.feed(op))

    def take_picture(self, op: Op) -> None:
        """Leaves a picture in `before`, if one is due before this op."""
        if op.time >= self.picture_due:
            self.before = (self.picture(), self.faults_now())
            self.picture_due = FOR_EVER

    def follow(self, op: Op, changed: bool) -> None:
        """Takes an op that is not a `state`.  `changed`: it changed the conditions."""
        time = op.time
        if time > self.now:  # noqa: PLR1730 - twice as fast as max
            self.now = time
        heard = self._heard.get(op.process)
        if heard is not None:
            error = op.time_error or 0
            if time + error > heard.settled:  # noqa: PLR1730
                heard.settled = time + error
            if error > self.error_ns:  # noqa: PLR1730
                self.error_ns = error
            if op.f in ("started", "stopped"):
                heard.last_state = -FOR_EVER
        if changed:
            self._unheard &= self.fault_state.unheard
            if lost := self.known & self.fault_state.stateless:
                self.known ^= lost
                for host in self.effects.hosts_down(lost):
                    self.states[host] = None
                    self._serve(op, host, None, False, False)
            self._look()

    def feed_state(self, op: Op, state: State) -> bool:
        """The same as `feed` for a `state`.  Returns whether a promise about time may learn anything from it."""
        time, error = op.time, op.time_error or 0
        host: Any = op.process
        news = time - error < self.now or time > self.look_after
        if time >= self.picture_due:
            self.take_picture(op)
            news = True
        if time > self.now:  # noqa: PLR1730 - twice as fast as max
            self.now = time
        heard = self._heard[host]
        heard.last_state = time + error
        if time + error > heard.settled:  # noqa: PLR1730
            heard.settled = time + error
        if time - error > heard.not_before:  # noqa: PLR1730
            heard.not_before = time - error
        if error > self.error_ns:  # noqa: PLR1730
            self.error_ns = error
        if self.states[host] is None:
            self.joined = op
            self._joins += 1
            if self.running[host] is False:
                self._look()
                return True
            self.running[host] = news = True
            self.known |= self.effects.down[host]
            self._unheard &= ~self.known
            self._look()
        self.states[host] = state
        self.state_ops[host] = op.index
        role, phase = state.role, state.phase
        in_broadcast = phase is None or phase == "broadcast"
        if role == "LEADING":
            leads = in_broadcast and state.established is not False  # as far as anybody knows
            serves = (self.run.sid(host), state.epoch) if leads else None
            return self._serve(op, host, serves, True, state.established is True) or news
        if in_broadcast and role == "FOLLOWING":
            return self._serve(op, host, (state.leader, state.epoch), False, False) or news
        if self.serves[host] is not None or host in self.leading:
            return self._serve(op, host, None, False, False)
        return news

    def _serve(self, op: Op, host: str, serves: Serves | None, leads: bool, established: bool) -> bool:
        """Returns whether that is new."""
        new = serves is not self.serves[host] and self.spells.feed(op, self.now, host, serves, leads)
        self.serves[host] = serves
        if new and (leads or self.followers):
            self._regroup(host, serves, leads)
        if established is not (host in self.leading):
            self.find_leading()
            new = True
        self.leaders_revision += new
        return new

    def _regroup(self, host: str, serves: Serves | None, leads: bool) -> None:
        """Brings `followers` up to date with what `host` serves now."""
        followers, down = self.followers, self.effects.down
        followers.pop(host, None)
        for leader in followers:
            lead = self.serves[leader]
            follows = serves is not None and lead is not None and may_follow(serves, lead)
            followers[leader] = followers[leader] | down[host] if follows else followers[leader] & ~down[host]
        if leads and serves is not None:
            followers[host] = sum(
                [down[h] for h, own in self.serves.items() if own is not None and may_follow(own, serves)]
            )

    def _look(self) -> None:
        self.revision += 1
        silent = self.servers & ~(self.known | self.fault_state.sure)
        self.situation = situation = self.electorate.situation(
            self.fault_state, self.known, self.situation.crashed, self._unheard, silent and self._may_be_back(silent)
        )
        self._once_fit |= situation.fit & ~self.fault_state.starvation.now
        self.majority = situation.majority

    def _may_be_back(self, hosts: int) -> int:
        """A clock error can sort the reports of a restarted server ahead of its kill, which then erases its state."""
        back = 0
        for host in self.effects.hosts_down(hosts):
            if self._heard[host].last_state >= self.fault_state.released_at.get(host, FOR_EVER):
                back |= self.effects.down[host]
        return back

    # ---- what is ----

    @property
    def possible(self) -> frozenset[Atom]:
        """The effects that may be in force."""
        if self._in_words[0] != self.fault_state.possible:
            self._in_words = (self.fault_state.possible, self.effects.atoms(self.fault_state.possible))
        return self._in_words[1]

    @property
    def sure(self) -> frozenset[Atom]:
        """The effects that are surely in force."""
        return self.effects.atoms(self.fault_state.sure)

    @property
    def events(self) -> int:
        """Rises with each op that may end a span, except the nemesis's `invoke` and `fail`."""
        return self.fault_state.events + self._joins

    @property
    def end(self) -> int:
        """The run time, in ns, up to which what no op has ended is known to last."""
        reported = max(heard.not_before for heard in self._heard.values())
        return min(self.now, max(self.fault_state.ended, self.fault_state.last_step, reported))

    def earliest(self, op: Op) -> int:
        """The run time, in ns, before which a report did not happen: it came after its server's earlier states."""
        heard = self._heard.get(op.process)
        return op.earliest if heard is None else max(op.earliest, heard.not_before)

    def fit(self, host: str) -> bool:
        """Whether it surely runs in a known state, and suffers nothing that keeps it from work."""
        return self.situation.fit & self.effects.down[host] != 0

    def settled(self, op: Op, hosts: Iterable[str]) -> int:
        """The run time, in ns, by which all this has surely happened: `op`, what the nemesis did, what these hosts
        reported, and the stop of each other voter that is down by its own word alone."""
        fault_state = self.fault_state
        time = max(op.latest, fault_state.last_step)
        for host in hosts:
            time = max(time, self._heard[host].settled)
        return time if fault_state.last_stop <= time else max(time, fault_state.stopped_by(self.electorate.voters))

    def overtakes_a_stop(self, op: Op, since: int) -> bool:
        """Whether `op` may have given something back before the stop of a voter that is sorted ahead of it.  What seems
        to last from `since` on, in ns, may then have had a break between the two."""
        fault_state = self.fault_state
        if fault_state.last_stop <= since or fault_state.last_stop <= op.earliest:
            return False
        gives_back = op.value.step in ("change", "stop") if op.process == "nemesis" else self.interrupts(op, ())
        return gives_back and fault_state.stopped_by(self.electorate.voters & fault_state.gone) > max(
            since, op.earliest
        )

    def interrupts(self, op: Op, hosts: Collection[str]) -> bool:
        """Whether this is a report that may end the situation of these hosts: who is fit, and who can talk to them."""
        if op.f == "stopped":
            return op.process in hosts
        gives_back = op is self.joined or op.f in ("started", "healed")
        return gives_back and (op.process in hosts or op.process in self.voters)

    def may_have_quorum(self, host: str, others: int = -1) -> bool:
        """Whether `host` holds a quorum with those of the other voters that may still be talking with it."""
        situation, fault_state = self.situation, self.fault_state
        silent = situation.gone
        if not self._reports_followers or self.run.complete_reports is False:  # a follower may then work unreported
            silent &= fault_state.gone
        key = (host, silent | ~others)
        quorate = situation.quorate.get(key)
        if quorate is None:
            quorate = situation.quorate[key] = self.electorate.may_have_quorum(fault_state.sure, key[1], host)
        return quorate

    def converged(self, without: int = 0) -> bool:
        """Whether there is a healthy majority, one of its members leads, and all others follow it.

        `without`: members that need not follow, and may not lead.
        """
        members = self.situation.members & ~without
        for leader, followers in self.followers.items():
            if members & self.effects.down[leader] and not members & ~followers:
                return True
        return False

    def has_leader(self) -> bool:
        """Whether a server leads, and a quorum follows it that no fault has surely paused or cut from it.

        Where `convergence` is not judged, the system may not report followers.  There every voter that runs counts.
        """
        for leader, followers in self.followers.items():
            runs = not self.fault_state.gone & self.effects.down[leader]
            if runs and self.may_have_quorum(leader, followers if self._reports_followers else -1):
                return True
        return False

    def doubt(self) -> str:
        """Why there is no healthy majority although verified faults leave one, in words."""
        silent = self.effects.hosts_down((self._unheard | self.situation.back) & self.electorate.voters)
        if silent and self.fault_state.possible == self.fault_state.verified:
            return f"nothing was known of {', '.join(silent)}"
        return f"nobody verified whether a fault was in force ({', '.join(self.fault_state.unverified())})"

    def sids(self, hosts: Iterable[str]) -> list[int]:
        ensemble = self.run.ensemble
        return [ensemble[host].sid for host in hosts]

    def never_got_the_processor(self) -> bool:
        """Whether each voter's host was starved, and no voter ever was fit while its host was not."""
        starved = self.fault_state.starvation.periods
        return all(host in starved for host in self.voters) and not self._once_fit & self.electorate.voters

    def faults_now(self) -> list[dict[str, Any]]:
        """The faults that may be in force, for a violation."""
        return self.fault_state.faults_now()
