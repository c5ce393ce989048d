"""Fast leader election (FastLeaderElection; protocol sections 2 and 3).

A LOOKING server is in a numbered *round* and votes for one *proposal*: at first itself.  It sends the
proposal to all voters.  Votes are ordered (`votes.py`); a server that receives a better one adopts it and sends it to
all voters.  When a quorum votes for the same proposal in the same round, and 200 ms pass without a better one, the
server leaves the election: LEADING if the proposal is itself, else FOLLOWING (or OBSERVING).

1.  Votes count for one round.  A server joins a higher round at once, and discards the votes that it has counted.  It
    answers a vote of a lower round with its own, and does not count it.
2.  A server that is not LOOKING answers LOOKING ones with its final vote.  If a quorum of such answers names one
    leader, and that leader confirms that it leads, there is nothing to elect: the server joins.  It also joins its own
    candidate if that has won the round.  Voters that cannot reach each other never see the quorum that they form, and
    two winners could otherwise take turns at waiting for them.
3.  A server that receives nothing resends its vote after 200, 400, 800 ... ms, up to maxNotificationInterval.  Any new
    vote resets the interval to 200 ms.
4.  Observers and other non-voters receive our vote when they ask, and do not count.
5.  A voter that has waited in vain for its leader, or has lost it twice in a short time, *sets it aside*: in the next
    elections, it adopts no vote for that candidate.  Otherwise a majority could elect the same server forever, although
    it cannot reach that server, their links lose packets, or the server's disk is too slow to store an epoch.  The
    voter also skips one round.  The others see that and set its leader aside too.  A candidate that we need for a
    quorum is not set aside.
6.  We still join a leader that a quorum follows.  After the second loss we wait first, because followers that come
    back at once could keep a leader in its role that never has a quorum for long enough to commit a write.
7.  A server takes its candidates back once it has served clients, or has won an election itself.
8.  It also does so when setting them aside has not helped: an election stays undecided for longer than any voter waits
    for a winner, or the next winner fails and cannot be set aside.  The voters may then disagree on who is set aside.
    So the server skips to the next round that is a multiple of 100, and each server that joins that round takes its
    candidates back too.  All then elect the same winner, and join it or set it aside together.  If each took its
    candidates back in its own time, they could take turns at failing forever.

Setting a candidate aside is safe, even if it has the highest zxid.  It only makes a server refuse votes: the server
still votes only for itself or for a better candidate, so it never votes for a log that is behind its own.
The winner's log is thus as new as those of a quorum, and every committed transaction is in one of them.  Whatever only
the candidate has was never committed.  Discovery checks the logs again, and does not depend on the election.

The election is not an agreement: two servers may come out of it LEADING.  What makes a leader unique is the epoch that
a quorum promises it (`leader.py`).

Example: 1, 2, 3 start on empty disks.  1 receives 3's vote (0, 0, 3), which beats its own (0, 0, 1), adopts it, and
sends it to 2 and 3; so does 2.  All count three votes for 3; 200 ms later 3 leads, and 1 and 2 follow.
"""

from __future__ import annotations

from typing import Any, Dict, List, Optional, Set

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.connections import ConnectionLayer
from onethrone.node.protocol.core import BROADCAST, DISCOVERY, ELECTION_PHASE, INT64_MIN, MAX_EPOCH, MS, epoch_of
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.votes import Ballot, Vote, ballot_of, beats, same_vote, votes_evidence
from onethrone.node.wire.messages import FOLLOWING, LEADING, LOOKING, OBSERVING, Notification

FINALIZE_WAIT_MS = 200
NON_VOTER_INTERVAL_MS = 400
"""Maximum time between two notifications of a non-voter, which receives votes only when it asks."""
MAX_ROUND = 1 << 62
"""Votes of higher rounds are ignored.  A server that reaches this round stays in it, and elections still work."""
SET_ASIDE_MARGIN_MS = 500
"""Time for a candidate to return before an election ends, and for its supporters' own final wait."""
REPEATED_LOSS_INIT_LIMITS = 2
"""Two losses of one leader are a pattern if less than this many initLimits lie between them."""
FRESH_START_ROUNDS = 100
"""A server takes back the candidates that it has set aside when it joins a round past a multiple of this."""
NOTIFICATION_VERSION = 2


def config_text(config: ServerConfig) -> str:
    """Returns the cluster configuration as the text that notifications carry (section 2.4).

    The version is always 0, because any other version disrupts ZooKeeper 3.8 servers (trap 1).
    """
    lines = []
    for member in config.members:
        client = "" if member.client is None else ";%s:%d" % member.client
        address = "%s:%d:%d" % (member.host, member.quorum_port, member.election_port)
        lines.append("server.%d=%s:%s%s" % (member.sid, address, member.role, client))
    lines += ["group.%d=%s" % (group, ":".join(map(str, sorted(sids)))) for group, sids in config.groups]
    lines += ["weight.%d=%d" % weight for weight in config.weights]
    return "\n".join([*lines, "version=0"])


class ElectionLayer(ConnectionLayer):
    """The layer of a server that exchanges and counts votes to elect a leader."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.config_text = config_text(config)
        self.vote = Vote(self.sid, self.database.last_zxid, -1, self.current_epoch)
        """The final vote of the last election: our answer to LOOKING servers while we follow or lead."""
        self.proposal = self.vote
        self.recvset: Dict[int, Ballot] = {}
        """The newest vote of each voter in this round."""
        self.outofelection: Dict[int, Ballot] = {}
        """The newest vote of each voter that follows or leads, from any round."""
        self.finalize_at: Optional[int] = None
        self.interval = 0
        self.set_aside: Set[int] = set()
        """The candidates that have failed as our leader, and that we do not vote for."""
        self.lost_leader: Optional[int] = None
        self.lost_leader_at = 0
        self.waits_before_joining = False
        """Whether we stay away from a leader that is set aside, until the timer `set-aside` fires."""
        self.heard_from = {self.sid}
        """This server, and the voters that have sent us a notification since the last election began."""

    # ---- provided by the layers above ------------------------------------------------------------------------------

    def start_role(self) -> None:
        """Starts to lead, or to follow `self.vote.leader`, once the election is over."""
        raise NotImplementedError

    def on_looking_while_leading(self, sid: int) -> None:
        """Handles a LOOKING notification from the voter `sid` while we are the leader."""
        raise NotImplementedError

    # ---- a round ---------------------------------------------------------------------------------------------------

    def look_for_leader(self, reason: str, evidence: Optional[Dict[str, Any]] = None) -> None:
        """Becomes LOOKING and starts a new election round, voting for ourselves (lookForLeader)."""
        if self.role == LEADING:
            self.set_aside = set()
        self.start_set_aside_timer()
        self.heard_from = {self.sid}
        self.role = LOOKING
        self.phase = ELECTION_PHASE
        self.round = min(self.round + 1, MAX_ROUND)
        self.recvset, self.outofelection = {}, {}
        self.finalize_at = None
        self.proposal = self.initial_proposal()
        self.interval = self.first_interval()
        self.report(reason, evidence)
        for peer in self.peers.values():
            peer.unanswered_since = 0
        self.check_connections()
        self.broadcast_proposal()
        self.count_own_vote()

    def initial_proposal(self) -> Vote:
        """Returns our first vote of a round: for ourselves, or for nobody if we are not a voter (section 3.1)."""
        if self.config.is_observer:
            return Vote(INT64_MIN, INT64_MIN, self.round, INT64_MIN)
        leader = self.sid if self.is_voter else INT64_MIN
        return Vote(leader, self.database.last_zxid, self.round, self.current_epoch)

    def notification(self, vote: Vote, round_: int) -> Notification:
        """Returns a notification message with this vote, this round and our current role."""
        return Notification(
            self.role, vote.leader, vote.zxid, round_, vote.epoch, NOTIFICATION_VERSION, self.config_text
        )

    def broadcast_proposal(self) -> None:
        """Sends our proposed vote to every other voter, and sets the timer to resend it (section 3.2)."""
        message = self.notification(self.proposal, self.round)
        for sid in self.voting_peers():
            self.send_to(sid, message)
        self.set_timer("election", self.now + self.interval)

    def voting_peers(self) -> List[int]:
        """Returns the sids of all voters except this server."""
        return [sid for sid in self.peers if sid in self.voters]

    def on_election_timer(self) -> None:
        """Resends our vote and increases the resend interval, because the election has not ended (section 3.4)."""
        self.interval = self.next_interval(self.interval)
        self.broadcast_proposal()

    def first_interval(self) -> int:
        """Returns the initial delay before our vote is resent, in ns."""
        return self.config.min_notification_interval_ms * MS

    def next_interval(self, interval: int) -> int:
        """Returns the resend interval that follows `interval`, in ns: twice as long, up to a maximum."""
        longest = self.config.max_notification_interval_ms
        if not self.is_voter:
            longest = min(longest, NON_VOTER_INTERVAL_MS)
        return min(2 * interval, longest * MS)

    def reset_backoff(self) -> None:
        """Resets the resend interval to its minimum and advances the timer. Called when a new vote arrives."""
        shortest = self.first_interval()
        if self.interval > shortest:
            self.reached("back-off-reset")
            self.interval = shortest
            self.set_timer("election", min(self.timers.get("election", self.now + shortest), self.now + shortest))

    # ---- order -----------------------------------------------------------------------------------------------------

    def is_better_vote(self, a: Vote, b: Vote) -> bool:
        """Returns True if vote `a` beats `b`. A vote for a server of weight 0 never wins (ZOOKEEPER-491)."""
        if self.verifier.weight(a.leader) == 0:
            return False
        return beats(a, b)

    def should_adopt(self, vote: Vote, current: Vote) -> bool:
        """Returns True if `vote` beats our `current` vote, and its candidate is not set aside."""
        return vote.leader not in self.set_aside and self.is_better_vote(vote, current)

    # ---- candidates that have failed as our leader -----------------------------------------------------------------

    def on_leaving(self, leader: int, has_waited_in_vain: bool) -> None:
        """Sets aside the leader that we are leaving if it has failed us. If we need it, takes all candidates back."""
        is_recent = self.now - self.lost_leader_at < REPEATED_LOSS_INIT_LIMITS * self.init_limit
        is_repeated = leader == self.lost_leader and is_recent
        self.lost_leader, self.lost_leader_at = leader, self.now
        self.waits_before_joining = is_repeated
        has_served = self.phase == BROADCAST
        if has_served:
            self.set_aside = set()
        if not has_waited_in_vain and not (has_served and is_repeated):
            return
        self.set_candidate_aside(leader)
        if leader in self.set_aside:
            self.round += 1  # tells the other voters
        elif self.set_aside:
            self.take_candidates_back()

    def set_candidate_aside(self, candidate: int) -> None:
        """Stops voting for a candidate, unless the voters that we have heard from are no quorum without it."""
        candidates = self.set_aside | {candidate}
        if self.is_voter and candidate not in self.set_aside and self.is_quorum(self.heard_from - candidates):
            self.reached("candidate-set-aside")
            self.log("INFO", "Not voting for server %d for now, since it has failed as a leader" % candidate)
            self.set_aside = candidates

    def start_set_aside_timer(self) -> None:
        """Gives the other voters time to elect a candidate that is set aside once more, and to give up on it too."""
        if self.set_aside and "set-aside" not in self.timers:
            self.set_timer("set-aside", self.now + self.init_limit + SET_ASIDE_MARGIN_MS * MS)

    def on_follower_gave_up(self, leader: int) -> None:
        """Sets aside a leader that another voter has given up on, and votes for the next best if we voted for it."""
        if leader != self.sid:
            self.set_candidate_aside(leader)
            self.start_set_aside_timer()
        if self.proposal.leader not in self.set_aside:
            return
        self.reached("vote-withdrawn")
        best = self.initial_proposal()
        for other in self.recvset.values():
            vote = Vote(other.leader, other.zxid, other.round, other.epoch)
            if other.state == LOOKING and self.should_adopt(vote, best):
                best = vote
        self.propose(best)

    def on_set_aside_timer(self) -> None:
        """Joins the leader that we have stayed away from, or else starts a new election with all candidates."""
        if self.finalize_at is not None:  # the election is about to end without them
            self.set_timer("set-aside", self.now + FINALIZE_WAIT_MS * MS)
            return
        self.waits_before_joining = False
        for ballot in self.outofelection.values():
            if self.is_settled(self.outofelection, ballot):
                self.reached("joined-after-waiting")
                self.round = ballot.round
                self.join(self.outofelection, ballot)
                return
        self.take_candidates_back()
        self.look_for_leader("no quorum agrees without the candidates that we set aside")

    def take_candidates_back(self) -> None:
        """Takes all candidates back, and skips rounds so that the next election makes the other voters do the same."""
        self.reached("candidates-taken-back")
        self.set_aside = set()
        self.round = (self.round // FRESH_START_ROUNDS + 1) * FRESH_START_ROUNDS - 1

    # ---- notifications ---------------------------------------------------------------------------------------------

    def current_notification(self, sid: int) -> Notification:
        """Returns the notification to send to `sid`: our proposal while LOOKING, else our final vote."""
        if self.role == LOOKING:
            return self.notification(self.proposal, self.round)
        return self.notification(self.vote, self.vote.round if sid in self.voters else self.round)

    def on_notification(self, sid: int, n: Notification) -> None:
        """Handles a notification from `sid`: replies if it needs our vote, and counts it if we are LOOKING.

        This is the dispatch of section 2.6.
        """
        self.peers[sid].unanswered_since = 0
        if sid in self.voters:
            self.heard_from.add(sid)
        if not LOOKING <= n.state <= OBSERVING:
            return
        if sid not in self.voters:
            if n.state == LOOKING:
                self.reached("non-voter-asks")
                self.send_vote(sid)
        elif self.role == LOOKING:
            if n.state == LOOKING and n.round < self.round:
                self.reached("lower-round-answered")
                self.send_vote(sid)
            self.on_vote(sid, n)
        elif n.state == LOOKING:
            if self.role == LEADING:
                self.on_looking_while_leading(sid)
            self.send_vote(sid)

    def send_vote(self, sid: int) -> None:
        """Sends our vote to the LOOKING server `sid`, unless we are not a voter.

        In ZooKeeper, observers reply too, and always get a reply. An observer and a LOOKING voter then exchange
        messages as fast as the network allows, until a quorum elects a leader.
        """
        if self.is_voter:
            self.send_to(sid, self.current_notification(sid))

    def on_vote(self, sid: int, n: Notification) -> None:
        """Validates and handles a voter's notification while we are LOOKING (section 3.5)."""
        if n.leader not in self.voters:
            self.log("WARN", "Ignoring notification for non-cluster member sid %d from sid %d" % (n.leader, sid))
            return
        if n.round > MAX_ROUND or n.peer_epoch > MAX_EPOCH or epoch_of(n.zxid) > MAX_EPOCH:
            self.reached("vote-out-of-range")
            return
        if n.state == LOOKING:
            self.on_looking_vote(sid, n)
        elif n.state in (FOLLOWING, LEADING):
            self.on_settled_vote(sid, n)

    def on_looking_vote(self, sid: int, n: Notification) -> None:
        """Counts the vote of a LOOKING server, after joining its round if later and adopting the vote if better.

        A vote from an earlier round is not counted.
        """
        former = self.outofelection.pop(sid, None)
        if n.zxid == -1 or n.round < self.round:
            return
        if former is not None and former.state == FOLLOWING and n.round == former.round + 2:  # it skipped a round
            self.on_follower_gave_up(former.leader)
        elif n.round == self.vote.round + 2 and n.leader != self.vote.leader:  # it skipped the one after our last
            self.on_follower_gave_up(self.vote.leader)
        vote = Vote(n.leader, n.zxid, n.round, n.peer_epoch)
        if n.round > self.round:
            self.reached("round-jump")
            self.join_round(vote)
        elif self.should_adopt(vote, self.proposal):
            if self.finalize_at is not None:
                self.reached("better-vote-in-finalize-wait")
            self.propose(vote)
        elif sid not in self.recvset and self.is_better_vote(self.proposal, vote):
            # The sender has only just entered our round. While it was still following, it dropped our vote, so we
            # send it again. ZooKeeper does not, and loses 200 ms until its next resend.
            self.reached("late-voter-told")
            self.send_to(sid, self.current_notification(sid))
        self.record_vote(sid, ballot_of(n, 0))

    def join_round(self, vote: Vote) -> None:
        """Moves to the later round of `vote`, discards the counted votes, and proposes the better of it and our own."""
        if vote.round // FRESH_START_ROUNDS > self.round // FRESH_START_ROUNDS:
            self.set_aside = set()
            self.set_timer("set-aside", None)
        self.round = vote.round
        self.recvset = {}
        own = self.initial_proposal()
        self.propose(vote if self.should_adopt(vote, own) else own)

    def propose(self, vote: Vote) -> None:
        """Makes `vote` our proposal, sends it to all voters, and counts it as our own vote."""
        self.proposal = Vote(vote.leader, vote.zxid, self.round, vote.epoch)
        self.finalize_at = None
        self.interval = self.first_interval()
        self.broadcast_proposal()
        self.count_own_vote()

    def count_own_vote(self) -> None:
        """Counts our proposal as a vote in this round, if we are a voter."""
        if self.is_voter:
            self.record_vote(self.sid, self.own_ballot())

    def own_ballot(self) -> Ballot:
        """Returns our current proposal as a ballot, for comparison with received ballots."""
        return Ballot(self.proposal.leader, self.proposal.zxid, self.round, self.proposal.epoch, LOOKING, 0)

    def record_vote(self, sid: int, ballot: Ballot) -> None:
        """Counts a vote of this round. Starts the final 200 ms wait if a quorum backs our proposal, else cancels it.

        ZooKeeper restarts the 200 ms with any message, and drops the messages that arrive meanwhile (trap 6). Here a
        vote that changes nothing does not extend the wait, and no vote is dropped.
        """
        if not ballot.repeats(self.recvset.get(sid)):
            self.recvset[sid] = ballot
            if sid != self.sid:
                self.reset_backoff()
        if not self.is_quorum(self.supporters(self.recvset, self.own_ballot())):
            if self.finalize_at is not None:
                self.reached("quorum-lost-in-finalize-wait")
                self.finalize_at = None
                self.set_timer("finalize", None)
        elif self.finalize_at is None:
            self.finalize_at = self.now + FINALIZE_WAIT_MS * MS
            self.set_timer("finalize", self.finalize_at)

    def supporters(self, votes: Dict[int, Ballot], reference: Ballot) -> List[int]:
        """Returns the sids of the voters in `votes` whose ballot agrees with `reference`."""
        return [sid for sid, ballot in votes.items() if same_vote(ballot, reference)]

    def on_finalize_timer(self) -> None:
        """Ends the election in favor of our proposal, since no better vote arrived during the final wait."""
        if self.finalize_at is not None:
            votes = {sid: self.recvset[sid] for sid in self.supporters(self.recvset, self.own_ballot())}
            self.decide(self.proposal, votes, "a quorum stands for server %d" % self.proposal.leader)

    # ---- joining an established ensemble ---------------------------------------------------------------------------

    def on_settled_vote(self, sid: int, n: Notification) -> None:
        """Counts the vote of a server that follows or leads, and joins its leader if a quorum agrees (section 3.5)."""
        reference = ballot_of(n, n.version)
        if not reference.repeats(self.outofelection.get(sid)):
            self.reset_backoff()
        if n.round == self.round:
            self.record_vote(sid, ballot_of(n, 0))
            if self.is_settled(self.recvset, reference):
                self.reached("joined-in-round")
                self.join(self.recvset, reference)
                return
            if self.is_our_winner(sid, n):
                self.reached("winner-joined-without-quorum")
                self.decide(self.proposal, {sid: self.recvset[sid]}, "our candidate, server %d, has won" % sid)
                return
        self.outofelection[sid] = reference
        if self.is_settled(self.outofelection, reference):
            self.reached("joined-out-of-election")
            self.round = n.round
            self.join(self.outofelection, reference)

    def is_our_winner(self, sid: int, n: Notification) -> bool:
        """Returns True if `sid` is the candidate that we vote for, and says in `n` that it has won with that vote."""
        return n.state == LEADING and n.leader == sid and same_vote(ballot_of(n, 0), self.own_ballot())

    def is_settled(self, votes: Dict[int, Ballot], reference: Ballot) -> bool:
        """Returns True if a quorum of `votes` agrees with `reference`, and its leader leads and may be joined."""
        if self.waits_before_joining and reference.leader in self.set_aside:
            return False
        return self.is_quorum(self.supporters(votes, reference)) and self.leader_confirms(votes, reference)

    def leader_confirms(self, votes: Dict[int, Ballot], reference: Ballot) -> bool:
        """Returns True if the leader named by `reference` itself reports LEADING in `votes`.

        If we are that leader, returns whether the vote is from the current round (ZOOKEEPER-1514).
        """
        if reference.leader == self.sid:
            return reference.round == self.round
        ballot = votes.get(reference.leader)
        return ballot is not None and ballot.state == LEADING

    def join(self, votes: Dict[int, Ballot], reference: Ballot) -> None:
        """Ends the election by accepting the leader of `reference`, which a quorum already follows."""
        vote = Vote(reference.leader, reference.zxid, reference.round, reference.epoch)
        supporters = {sid: votes[sid] for sid in self.supporters(votes, reference)}
        self.decide(vote, supporters, "a quorum already follows server %d" % vote.leader)

    # ---- the end ---------------------------------------------------------------------------------------------------

    def decide(self, vote: Vote, votes: Dict[int, Ballot], reason: str) -> None:
        """Ends the election with the final `vote`, reports `votes` as evidence, and starts to lead or follow."""
        self.vote = vote
        self.finalize_at = None
        for timer in ("election", "finalize", "connections", "set-aside"):
            self.set_timer(timer, None)
        if vote.leader == self.sid:
            self.role = LEADING
        else:
            self.role = OBSERVING if not self.is_voter else FOLLOWING
        self.phase = DISCOVERY
        self.recvset, self.outofelection = {}, {}
        self.report(reason, {"votes": votes_evidence(votes.items())})
        self.start_role()

    def update_election_vote(self, epoch: int) -> None:
        """Puts the established leader's new epoch into our final vote (ZOOKEEPER-1732; section 3.8)."""
        self.vote = Vote(self.vote.leader, self.vote.zxid, self.vote.round, epoch)
