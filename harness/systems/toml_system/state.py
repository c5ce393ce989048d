"""What we know of one server's process: its role, leader, epoch and vote.

The model.  A line of the log, or the answer to a poll, is an `Update`.  It sets some fields and leaves the others.

The rules:

1.  A higher epoch clears the leader and the role of leader, unless the same update sets them.  A restart clears all.
2.  `steps_down` ends a leadership, and leaves a known other leader alone.
3.  Only an epoch that was named together with the leadership can convict.  A leader that names none gets the last
    epoch of its log, unless that is known to be over or somebody else's.  Such an epoch is marked `epoch_inferred`.
4.  A status may be read piece by piece, and pair one moment's role with another's epoch.  So a leader's epoch, and a
    vote, count once two answers in a row agree: the role was then read between two readings of the same epoch.
5.  An answer describes some instant of its poll.  If the log changed the state since the previous answer, the log may
    be newer, and an answer that disagrees is dropped.  Any other answer corrects the log.
6.  The log may lag behind the polls.  So with polls, a return to an epoch that the process has led is inferred too, and
    a vote is dropped if the other source has shown one in a later epoch.
7.  If an answer showed the role and the next shows none, the state is `assumed`.  It then accuses nobody.
8.  A line may quote an epoch that is over.  It ends no role that was taken in a later epoch, and makes no leader.
    Only `leads` and `votes` always count: with an old epoch they are evidence against the server.

Example: the log drops the line in which a leader steps down.

    log    leads 5                                               follows n3
    poll             leads 5    leads 5    no_leader                           follows n3 in 6
    state  LEADING 5 --------------------- LOOKING ------------- FOLLOWING n3  FOLLOWING n3 in 6
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from onethrone.harness.systems.reports import GrantedEpoch, HostTime, StateReport, StoredState
from onethrone.harness.systems.toml_system.patterns import INTERRUPTED, Captures, PatternSet, Text, integer

ROLE_KEYS = ("leads", "follows", "no_leader", "steps_down")
"""The keys whose patterns show a role.  If several match one text, the first counts."""
NAME_MAX = 200
"""Maximum number of characters of a server's name."""
LEADERSHIPS_MAX = 1000
"""Maximum number of a process's past leaderships that are remembered."""
VOTES_MAX = 100
"""Maximum number of votes that wait for the name of their candidate."""
NO_VOTE = ("", "0", "-1", "none", "null", "nil")
"""How systems store that they have not voted, unless a server has that name."""

Resolve = Callable[[str], str | None]
"""Gives the id of the server that has a name, or None."""

_NOW = HostTime()
_LOOKING = StateReport(_NOW, "LOOKING")
_FOLLOWING = StateReport(_NOW, "FOLLOWING")
_INFERRED = {"epoch_inferred": True}


@dataclass(frozen=True)
class Update:
    """What one line or one answer says.  Names are as the server wrote them.

    Attributes:
        keys: The keys of the patterns that matched.
        role: The one of `ROLE_KEYS` that counts.
        leader: Whom the server follows.
        epoch: The epoch that it is in.
        vote: A vote that it cast.
        alias: A name of its own.
        error: The message of an error.
        from_poll: Whether this is an answer.
        interrupted: Whether the role comes from several lines, between which the state changed.
    """

    keys: tuple[str, ...] = ()
    role: str | None = None
    leader: str | None = None
    epoch: int | None = None
    vote: GrantedEpoch | None = None
    alias: str | None = None
    error: str | None = None
    from_poll: bool = False
    interrupted: bool = False

    @classmethod
    def of(cls, matches: Mapping[str, Captures], resolve: Resolve, *, from_poll: bool = False) -> Update:
        """Combine the matches in one text.  Raises ValueError if an epoch is not a whole number."""
        roles = [key for key in ROLE_KEYS if key in matches]
        named = matches.get("follows", {}).get("leader")
        if roles[:2] == ["follows", "no_leader"] and named is not None and resolve(named) is None:
            del roles[0]  # as in "leader: none"
        captures = matches[roles[0]] if roles else {}
        vote = matches.get("votes", {})
        vote_epoch, candidate = _epoch(vote), _name(vote, "leader")
        return cls(
            tuple(matches),
            roles[0] if roles else None,
            _name(captures, "leader"),
            _epoch(matches.get("epoch", {}) | captures),
            None if vote_epoch is None or candidate is None else GrantedEpoch(vote_epoch, candidate),
            _name(matches.get("alias", {}), "alias"),
            matches.get("error", {}).get("message"),
            from_poll,
            INTERRUPTED in captures,
        )

    @property
    def highest_epoch(self) -> int:
        """The higher of its epoch and the epoch of its vote; -1 if it has neither."""
        return max(-1 if self.epoch is None else self.epoch, -1 if self.vote is None else self.vote.epoch)


def _epoch(captures: Captures) -> int | None:
    """A negative epoch is how some systems say that they have none.  Raises ValueError."""
    epoch = integer(captures.get("epoch", "-1"))
    return None if epoch < 0 else epoch


def _name(captures: Captures, field: str) -> str | None:
    return captures[field][:NAME_MAX] if field in captures else None


@dataclass(frozen=True)
class Visibility:
    """What the patterns of a file can show.

    Attributes:
        epochs: The epochs of leaders.
        followers: That a server follows.  If not, a server that does not lead may always be following.
        polled_roles: Roles in the answers to polls.
    """

    epochs: bool
    followers: bool
    polled_roles: bool


class ServerState:
    """Applies the updates of one process, in the order of its log.

    Args:
        identity: The server's id.
        resolve: Looks up names.  It may know more of them later.
        visibility: What the file can show.
        fresh: Whether we see the process from its start, when it has no leader.
    """

    def __init__(self, identity: str, resolve: Resolve, visibility: Visibility, *, fresh: bool = True) -> None:
        self._identity = identity
        self._resolve = resolve
        self._visibility = visibility
        self._fresh = fresh
        self._state: StateReport | None = None
        self.assumed = False
        """Whether the polls have stopped showing a role, so that the state is only assumed (rule 7)."""
        self._polled = False
        """Whether the role was last set by a poll."""
        self._epoch = -1
        """The epoch that the process is in."""
        self.highest_epoch: int | None = None
        """The highest epoch that it has been in."""
        self._log_epoch = -1
        """The highest epoch in the log."""
        self._spent_epoch = -1
        """The highest epoch that a new leadership cannot belong to."""
        self._led_epochs: deque[int] = deque(maxlen=LEADERSHIPS_MAX)
        """The epochs of the leaderships that have ended."""
        self._leads_epoch: int | None = None
        """The epoch that the present leadership has established."""
        self._answer = Update()
        """The previous answer that showed anything."""
        self._log_is_newer = False
        """Whether the log has changed the state since that answer."""
        self._unresolved: Update | None = None
        """The update that set the state, if we do not know the leader that it names."""
        self._last_votes: dict[bool, GrantedEpoch] = {}
        """The latest vote in the polls (key True), and in the log (key False)."""
        self._votes: deque[GrantedEpoch] = deque(maxlen=VOTES_MAX)
        """The votes that are not reported yet."""

    @property
    def report(self) -> StateReport | None:
        """The state, or None if nothing is known yet."""
        state = self._state
        if state is None:
            return None
        if self.assumed:  # with `established=None`, the checkers take a leader to continue as before
            unknown = replace(state, established=None) if state.role == "LEADING" else _FOLLOWING
            return replace(unknown, extra={**unknown.extra, "assumed": True})
        return _FOLLOWING if state.role == "LOOKING" and not self._visibility.followers else state

    def apply_line(self, update: Update) -> None:
        """Apply what a line of the log says."""
        before = self._state
        self._log_epoch = max(self._log_epoch, update.highest_epoch)
        self._add_vote(update)
        if self._is_stale(update):
            return
        self._apply(replace(update, epoch=None) if update.interrupted else update, update.highest_epoch)
        if self._state is None and self._fresh and update.highest_epoch >= 0:
            self._set(_LOOKING)
        if self._state != before or update.role not in (None, "steps_down"):
            self._polled = self.assumed = False
        self._log_is_newer |= self._state != before

    def _is_stale(self, line: Update) -> bool:
        """Whether the line only quotes an epoch that is over (rule 8)."""
        state = self._state
        if line.role in (None, "leads") or line.epoch is None or line.interrupted or line.highest_epoch >= self._epoch:
            return False
        has_later_role = state is not None and state.leader is not None and line.epoch < (state.epoch or 0)
        return has_later_role or self._claims_lead(line)

    def apply_answer(self, update: Update) -> None:
        """Apply what a poll says.  One that failed is an update that sets nothing."""
        log_is_newer, self._log_is_newer = self._log_is_newer, False
        previous, self._answer = self._answer, update if update.keys else self._answer
        if update.vote == previous.vote:
            self._add_vote(update)
        if log_is_newer and not self._agrees(update):
            return
        if update.role == "steps_down" and self._polled:  # what an earlier answer said is no part of this one
            update = replace(update, role="no_leader")
        confirmed = self._claims_lead(previous) and previous.epoch == update.epoch
        self._apply(update, update.highest_epoch, confirmed=confirmed)
        if update.role is not None:
            self._polled = update.role != "steps_down" or not self._has_role("FOLLOWING")
        self.assumed = update.role is None and self._polled

    def _agrees(self, answer: Update) -> bool:
        state = self._state
        if state is None or 0 <= answer.highest_epoch < self._epoch:
            return False
        if self._claims_lead(answer):
            return state.role == "LEADING"
        if answer.role == "follows":
            return state.role == "FOLLOWING" and state.leader in (None, self._leader(answer))
        return answer.role is not None and state.role == "LOOKING"

    def _apply(self, update: Update, highest_epoch: int, *, confirmed: bool = True) -> None:
        if highest_epoch > self._epoch:
            self._epoch = highest_epoch
            self.highest_epoch = max(highest_epoch, self.highest_epoch or 0)
            if not (self._claims_lead(update) and update.epoch is not None):
                self._enter_epoch(update)
        if update.role in ("leads", "follows") and update.epoch is not None:
            self._epoch = update.epoch
        if self._claims_lead(update):
            self._lead(update, confirmed)
        elif update.role == "follows":
            self._follow(update)
        elif update.role == "no_leader" or (update.role == "steps_down" and not self._has_role("FOLLOWING")):
            self._set(_LOOKING)

    def _enter_epoch(self, update: Update) -> None:
        """Clear the leader (rule 1), unless this is a leader without an epoch, which may be naming its own now."""
        state = self._state
        if state is None or state.role == "LOOKING":
            return
        if state.role == "FOLLOWING":
            self._set(replace(_FOLLOWING, epoch=self._epoch))
        elif state.established and state.epoch is None and update.role is None and update.vote is None:
            self._set(self._leading(self._epoch, inferred=True))
        else:
            self._set(_LOOKING)

    def _lead(self, update: Update, confirmed: bool) -> None:
        epoch, state = update.epoch, self._state
        if epoch is not None and confirmed:
            returns = self._visibility.polled_roles and epoch in self._led_epochs
            report = self._leading(epoch, inferred=returns)
            if not returns and epoch in self._led_epochs and epoch < self._log_epoch:
                report = replace(report, extra={"seen_epoch": self._log_epoch})
            self._set(report)
        elif state is not None and state.role == "LEADING" and self._continues(state, update):
            return
        elif not self._visibility.epochs:
            self._set(self._leading(None, inferred=False))
        elif epoch is not None or update.role == "follows":  # a torn status, or gossip about an earlier leadership
            self._set(StateReport(_NOW, "LEADING", self._identity, established=None))
        else:
            usable = self._spent_epoch < self._log_epoch == self._epoch
            self._set(self._leading(self._log_epoch if usable else None, inferred=True))

    @staticmethod
    def _continues(state: StateReport, update: Update) -> bool:
        """Whether an update without a confirmed epoch adds nothing to this state of a leader."""
        if update.epoch is not None:
            return state.epoch in (None, update.epoch)
        return bool(state.established) or update.role == "follows"

    def _leading(self, epoch: int | None, *, inferred: bool) -> StateReport:
        return StateReport(_NOW, "LEADING", self._identity, epoch, True, extra=_INFERRED if inferred else {})

    def _follow(self, update: Update) -> None:
        leader, state = self._leader(update), self._state
        if state is not None and state.role == "FOLLOWING" and not update.from_poll:
            same = leader in (None, state.leader) and update.epoch in (None, state.epoch)
            if same and (leader is not None or update.epoch is not None):
                return
        self._set(StateReport(_NOW, "FOLLOWING", leader, update.epoch))
        self._unresolved = update if update.leader is not None and self._resolve(update.leader) is None else None

    def _set(self, state: StateReport) -> None:
        before, self._state, self._unresolved = self._state, state, None
        if before is not None and before.role == "LEADING" and before.epoch is not None:
            self._spent_epoch = max(self._spent_epoch, before.epoch)
        if state.role == "FOLLOWING" and state.leader is not None:
            self._spent_epoch = max(self._spent_epoch, self._epoch)
        if state.established is not None:  # one that may lead continues, as it does for the checkers
            epoch = state.epoch if state.established and state.extra != _INFERRED else None
            if self._leads_epoch is not None and self._leads_epoch != epoch:
                self._led_epochs.append(self._leads_epoch)
            self._leads_epoch = epoch

    def _has_role(self, role: str) -> bool:
        return self._state is not None and self._state.role == role

    def _leader(self, update: Update) -> str | None:
        """The id of the leader that an update names, or else its name."""
        return None if update.leader is None else self._resolve(update.leader) or update.leader

    def _claims_lead(self, update: Update) -> bool:
        return update.role == "leads" or (update.role == "follows" and self._leader(update) == self._identity)

    # ---- votes, and names that become known later ----

    def _add_vote(self, update: Update) -> None:
        vote, other = update.vote, self._last_votes.get(not update.from_poll)
        if vote is None or vote == self._last_votes.get(update.from_poll):
            return
        self._last_votes[update.from_poll] = vote
        if self._resolve(vote.leader or "") not in (None, self._identity):
            self._spent_epoch = max(self._spent_epoch, vote.epoch)
        if other is None or vote.epoch >= other.epoch:
            self._votes.append(vote)

    def review_leader(self) -> None:
        """Look up the leader's name again, if it was unknown."""
        update = self._unresolved
        if update is not None and self._resolve(update.leader or "") is not None:
            self._apply(update, -1, confirmed=not update.from_poll)

    def take_votes(self, *, all_named: bool) -> Iterator[GrantedEpoch | str]:
        """The new votes in their order, each with its candidate's id.

        A vote for an unknown name waits, and so do those behind it.  Once there are no more names to come
        (`all_named`), or too many votes wait, the name is given in its place.
        """
        while self._votes:
            vote = self._votes[0]
            candidate = self._resolve(vote.leader or "")
            if candidate is None and not all_named and len(self._votes) < VOTES_MAX:
                return
            self._votes.popleft()
            yield (vote.leader or "") if candidate is None else GrantedEpoch(vote.epoch, candidate)


def stored_state(patterns: PatternSet, text: str, resolve: Resolve) -> StoredState:
    """The epoch and the vote in what a server left on its disk.  The last match of each counts.

    The text is matched line by line, and as a whole if it is a JSON document of several lines or no line matches.
    A last line without its end may be a torn write, so it cannot lower an epoch.
    """
    patterns.reset()
    *lines, rest = text.split("\n")
    by_line: dict[str, Captures] = {}
    for line in lines:
        by_line |= patterns.match_line(line.removesuffix("\r"))
    for key, captures in (patterns.match_line(rest) if rest else {}).items():
        with contextlib.suppress(ValueError):
            if (_epoch(captures) or 0) >= (_epoch(by_line.get(key, {})) or 0):
                by_line[key] = captures
    whole = patterns.match_answer(text)
    is_document = len(Text(text).documents) == 1 and text.lstrip().startswith("{")
    with contextlib.suppress(ValueError):
        update = Update.of(by_line | whole if is_document else whole | by_line, resolve)
        return StoredState(update.epoch, granted=_stored_vote(update, resolve) if patterns.has("votes") else None)
    return StoredState()


def _stored_vote(disk: Update, resolve: Resolve) -> GrantedEpoch | None:
    """A disk that shows its epoch, and no vote, holds none.  A vote for an unknown name says nothing."""
    if disk.vote is None:
        return None if disk.epoch is None else GrantedEpoch(disk.epoch, None)
    name = disk.vote.leader or ""
    candidate = resolve(name)
    return GrantedEpoch(disk.vote.epoch, candidate) if candidate is not None or name.lower() in NO_VOTE else None
