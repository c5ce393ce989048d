"""Tracks the role, leader, epoch and votes of one server process, from its log lines and its polls.

A line of the log, or the answer to a poll, is an `Update`. It sets some fields and leaves the others.

The rules:

1.  A higher epoch clears the leader and the role of leader, unless the same update sets them. A restart clears all.
2.  `steps_down` ends a leadership, and leaves a known other leader alone.
3.  Only an epoch that was named together with the leadership can prove a violation. A leader that names no epoch gets
    the last epoch in its log, unless that is known to be over or another server's. It is marked `epoch_inferred`.
4.  A status may be read piece by piece, and pair one moment's role with another's epoch. So a leader's epoch, and a
    vote, count once two answers in a row agree: the role was then read between two readings of the same epoch.
5.  An answer describes some instant of its poll. If the log changed the state since the previous answer, the log may
    be newer, and an answer that disagrees is dropped. Any other answer corrects the log.
6.  The log may lag behind the polls. So with polls, a return to an epoch that the process has led is inferred too, and
    a vote is dropped if the other source has shown one in a later epoch.
7.  If an answer showed the role and the next shows none, the state is `assumed`. It cannot prove a violation.
8.  A line may quote an epoch that is over. It ends no role that was taken in a later epoch, and makes no leader.
    Only `leads` and `votes` always count: with an old epoch they are evidence against the server.

Example: the log drops the line in which a leader steps down.

    log    leads 5                                               follows n3
    poll             leads 5    leads 5    no_leader                           follows n3 in 6
    state  LEADING 5 --------------------- LOOKING ------------- FOLLOWING n3  FOLLOWING n3 in 6
"""

from __future__ import annotations

import contextlib
import re
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from onethrone.plugins.system_files.patterns import FIELDS, INTERRUPTED, Captures, PatternSet, Text, parse_epoch
from onethrone.systems import GrantedEpoch, HostTime, StateReport, StoredState

ROLE_KEYS = ("leads", "follows", "no_leader", "steps_down")
"""The keys whose patterns show a role. If several match one text, the first counts."""
NAME_MAX = 200
"""Maximum number of characters of a server's name."""
LEADERSHIPS_MAX = 1000
"""Maximum number of a process's past leaderships that are remembered."""
VOTES_MAX = 100
"""Maximum number of votes that wait for the name of their candidate."""
NO_VOTE = ("", "0", "-1", "none", "null", "nil")
"""The values with which systems store that they have not voted, unless a server has that name."""

Resolve = Callable[[str], str | None]
"""Takes a name, and returns the ID of the server that it refers to, or None."""

_LISTED_NAME = re.compile(r"[\w.:-]+")
_NOW = HostTime()
_LOOKING = StateReport(_NOW, "LOOKING")
_FOLLOWING = StateReport(_NOW, "FOLLOWING")
_INFERRED = {"epoch_inferred": True}


@dataclass(frozen=True)
class Update:
    """The information in one log line or in one poll's output. Server names are as the server wrote them.

    Attributes:
        keys: The keys of the patterns that matched.
        role: The one of `ROLE_KEYS` that counts.
        leader: Whom the server follows.
        epoch: The epoch that it is in.
        vote: A vote that it cast.
        alias: A name of its own.
        error: The message of an error.
        replicas: The server names in each list that a `replicas` pattern captured, by the name of the capture.
        from_poll: Whether this comes from a poll, and not from the log.
        interrupted: Whether the role comes from several lines, between which the state changed.
    """

    keys: tuple[str, ...] = ()
    role: str | None = None
    leader: str | None = None
    epoch: int | None = None
    vote: GrantedEpoch | None = None
    alias: str | None = None
    error: str | None = None
    replicas: Mapping[str, list[str]] | None = None
    from_poll: bool = False
    interrupted: bool = False

    @classmethod
    def of(cls, matches: Mapping[str, Captures], resolve: Resolve, *, from_poll: bool = False) -> Update:
        """Builds the update from the patterns that one text matched.

        Raises ValueError if an epoch is not an integer.
        """
        roles = [key for key in ROLE_KEYS if key in matches]
        named = matches.get("follows", {}).get("leader")
        if roles[:2] == ["follows", "no_leader"] and named is not None and resolve(named) is None:
            del roles[0]  # a text such as "leader: none" matches both patterns, and means `no_leader`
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
            _lists(matches["replicas"]) if "replicas" in matches else None,
            from_poll,
            INTERRUPTED in captures,
        )

    @property
    def highest_epoch(self) -> int:
        """The higher of `epoch` and the epoch of `vote`, or -1 if there is neither."""
        return max(-1 if self.epoch is None else self.epoch, -1 if self.vote is None else self.vote.epoch)


def _epoch(captures: Captures) -> int | None:
    """Returns the captured epoch, or None if it is missing or negative. Raises ValueError if it is not an integer.

    Some systems log a negative epoch when they have none.
    """
    epoch = parse_epoch(captures.get("epoch", "-1"))
    return None if epoch < 0 else epoch


def _lists(captures: Captures) -> dict[str, list[str]]:
    """Returns the names in each list that a `replicas` pattern may capture, whatever separates or quotes them."""
    return {field: _LISTED_NAME.findall(captures.get(field, "")) for field in FIELDS["replicas"]}


def _name(captures: Captures, field: str) -> str | None:
    """Returns the server name that was captured as `field`, truncated to NAME_MAX, or None if there is none."""
    return captures[field][:NAME_MAX] if field in captures else None


@dataclass(frozen=True)
class Visibility:
    """Which facts the patterns of a system file are able to show.

    Attributes:
        epochs: The epochs of leaders.
        followers: That a server follows. If not, a server that does not lead may always be following.
        polled_roles: Roles in the answers to polls.
    """

    epochs: bool
    followers: bool
    polled_roles: bool


class ProcessStateTracker:
    """Derives the state of one server process from its updates, which must be applied in the order of its log.

    Args:
        identity: The server's id.
        resolve: Looks up names. It may know more of them later.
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
        """Whether the polls have stopped showing a role, so that the state is only assumed."""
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
        """The current state as a report without a time, or None if nothing is known yet."""
        state = self._state
        if state is None:
            return None
        if self.assumed:  # with `established=None`, the checkers take a leader to continue as before
            unknown = replace(state, established=None) if state.role == "LEADING" else _FOLLOWING
            return replace(unknown, extra={**unknown.extra, "assumed": True})
        return _FOLLOWING if state.role == "LOOKING" and not self._visibility.followers else state

    def apply_line(self, update: Update) -> None:
        """Updates the state from a log line, and queues its vote. A line about an outdated epoch changes no role."""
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
        if self._state != before:
            self._log_is_newer = True

    def _is_stale(self, line: Update) -> bool:
        """Returns True if a line only mentions an epoch that is over, so that it must not change the role.

        A `leads` line is never stale, because a leader in an old epoch may be a violation.
        """
        state = self._state
        if line.role in (None, "leads") or line.epoch is None or line.interrupted or line.highest_epoch >= self._epoch:
            return False
        has_later_role = state is not None and state.leader is not None and line.epoch < (state.epoch or 0)
        return has_later_role or self._claims_lead(line)

    def apply_answer(self, update: Update) -> None:
        """Updates the state from a poll's output. A failed poll is passed as an update that sets nothing.

        The answer is ignored if it contradicts a log line that changed the state since the previous poll. A vote or a
        leader's epoch counts only once two answers in a row show it.
        """
        log_is_newer, self._log_is_newer = self._log_is_newer, False
        previous = self._answer
        if update.keys:
            self._answer = update
        if update.vote == previous.vote:
            self._add_vote(update)
        if log_is_newer and not self._agrees(update):
            return
        if update.role == "steps_down" and self._polled:  # do not keep the leader that an earlier answer named
            update = replace(update, role="no_leader")
        confirmed = self._claims_lead(previous) and previous.epoch == update.epoch
        self._apply(update, update.highest_epoch, confirmed=confirmed)
        if update.role is not None:
            self._polled = update.role != "steps_down" or not self._has_role("FOLLOWING")
        self.assumed = update.role is None and self._polled

    def _agrees(self, answer: Update) -> bool:
        """Returns True if a poll's answer shows the same role and leader as the current state, and no older epoch."""
        state = self._state
        if state is None or 0 <= answer.highest_epoch < self._epoch:
            return False
        if self._claims_lead(answer):
            return state.role == "LEADING"
        if answer.role == "follows":
            return state.role == "FOLLOWING" and state.leader in (None, self._leader(answer))
        return answer.role is not None and state.role == "LOOKING"

    def _apply(self, update: Update, highest_epoch: int, *, confirmed: bool = True) -> None:
        """Moves to `highest_epoch` if that is newer, and then sets the role that the update shows.

        `confirmed` is False if a leader's epoch comes from a single poll, and so cannot be trusted yet.
        """
        if highest_epoch > self._epoch:
            self._epoch = highest_epoch
            self.highest_epoch = max(highest_epoch, self.highest_epoch or 0)
            if not (self._claims_lead(update) and update.epoch is not None):
                self._enter_epoch(update)
        if update.role in ("leads", "follows") and update.epoch is not None:
            self._epoch = update.epoch
        if self._claims_lead(update):
            self._become_leader(update, confirmed)
        elif update.role == "follows":
            self._become_follower(update)
        elif update.role == "no_leader" or (update.role == "steps_down" and not self._has_role("FOLLOWING")):
            self._set(_LOOKING)

    def _enter_epoch(self, update: Update) -> None:
        """Clears the known leader, or ends this server's leadership, because the process has entered a higher epoch.

        The exception is a leader without an epoch. If the update has no role and no vote, its epoch becomes that
        leader's.
        """
        state = self._state
        if state is None or state.role == "LOOKING":
            return
        if state.role == "FOLLOWING":
            self._set(replace(_FOLLOWING, epoch=self._epoch))
        elif state.established and state.epoch is None and update.role is None and update.vote is None:
            self._set(self._leader_state(self._epoch, inferred=True))
        else:
            self._set(_LOOKING)

    def _become_leader(self, update: Update, confirmed: bool) -> None:
        """Makes this server the leader, with the update's epoch if that is `confirmed`.

        If the update has no epoch, one is inferred from the log where possible. With an unconfirmed epoch, or a
        `follows` line that names the server itself, a new leadership is not marked as established.
        """
        epoch, state = update.epoch, self._state
        if epoch is not None and confirmed:
            # If polls have already shown the end of this leadership, the log may only be lagging behind them.
            may_be_late = self._visibility.polled_roles and epoch in self._led_epochs
            report = self._leader_state(epoch, inferred=may_be_late)
            if not may_be_late and epoch in self._led_epochs and epoch < self._log_epoch:
                report = replace(report, extra={"seen_epoch": self._log_epoch})
            self._set(report)
        elif state is not None and state.role == "LEADING" and self._continues(state, update):
            return
        elif not self._visibility.epochs:
            self._set(self._leader_state(None, inferred=False))
        elif epoch is not None or update.role == "follows":  # an inconsistent status, or an outdated message
            self._set(StateReport(_NOW, "LEADING", self._identity, established=None))
        else:
            usable = self._spent_epoch < self._log_epoch == self._epoch
            self._set(self._leader_state(self._log_epoch if usable else None, inferred=True))

    @staticmethod
    def _continues(state: StateReport, update: Update) -> bool:
        """Returns True if an update without a confirmed epoch only repeats the leadership in `state`."""
        if update.epoch is not None:
            return state.epoch in (None, update.epoch)
        return bool(state.established) or update.role == "follows"

    def _leader_state(self, epoch: int | None, *, inferred: bool) -> StateReport:
        """Returns the state of this server as an established leader. `inferred` marks the epoch as a guess."""
        return StateReport(_NOW, "LEADING", self._identity, epoch, True, extra=_INFERRED if inferred else {})

    def _become_follower(self, update: Update) -> None:
        """Makes this server a follower of the update's leader, unless a log line only repeats part of the known state.

        If the leader's name is unknown, the update is kept for `review_leader`.
        """
        leader, state = self._leader(update), self._state
        if state is not None and state.role == "FOLLOWING" and not update.from_poll:
            same = leader in (None, state.leader) and update.epoch in (None, state.epoch)
            if same and (leader is not None or update.epoch is not None):
                return
        self._set(StateReport(_NOW, "FOLLOWING", leader, update.epoch))
        self._unresolved = update if update.leader is not None and self._resolve(update.leader) is None else None

    def _set(self, state: StateReport) -> None:
        """Replaces the state, and records which epochs are used up and which this server has finished leading."""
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
        """Returns True if the state is known and has this role, such as "FOLLOWING"."""
        return self._state is not None and self._state.role == role

    def _leader(self, update: Update) -> str | None:
        """Returns the ID of the update's leader, the raw name if that is unknown, or None if it names no leader."""
        if update.leader is None:
            return None
        return self._resolve(update.leader) or update.leader

    def _claims_lead(self, update: Update) -> bool:
        """Returns True if an update says that this server leads, or that it follows itself."""
        return update.role == "leads" or (update.role == "follows" and self._leader(update) == self._identity)

    # ---- votes, and names that become known later ----

    def _add_vote(self, update: Update) -> None:
        """Queues the update's vote for `take_votes`, unless it repeats the previous vote from the same source.

        The vote is also dropped if the other source (log or polls) has already shown a vote in a later epoch.
        """
        vote, other = update.vote, self._last_votes.get(not update.from_poll)
        if vote is None or vote == self._last_votes.get(update.from_poll):
            return
        self._last_votes[update.from_poll] = vote
        if self._resolve(vote.leader or "") not in (None, self._identity):
            self._spent_epoch = max(self._spent_epoch, vote.epoch)
        if other is None or vote.epoch >= other.epoch:
            self._votes.append(vote)

    def review_leader(self) -> None:
        """Looks up the leader's name again if it was unknown, and updates the state if it is known now."""
        update = self._unresolved
        if update is not None and self._resolve(update.leader or "") is not None:
            self._apply(update, -1, confirmed=not update.from_poll)

    def take_votes(self, *, all_named: bool) -> Iterator[GrantedEpoch | str]:
        """Removes the queued votes and yields them in order, each with the ID of its candidate.

        A vote for an unknown name stays in the queue, and so do the votes behind it. If no more names will be learned
        (`all_named`), or if the queue is full, the unknown name is yielded as a string instead of the vote.
        """
        while self._votes:
            vote = self._votes[0]
            candidate = self._resolve(vote.leader or "")
            if candidate is None and not all_named and len(self._votes) < VOTES_MAX:
                return
            self._votes.popleft()
            if candidate is None:
                yield vote.leader or ""
            else:
                yield GrantedEpoch(vote.epoch, candidate)


def stored_state(patterns: PatternSet, text: str, resolve: Resolve) -> StoredState:
    """Returns the epoch and the vote in `text`, the output of the `[stored]` command. The last match of each counts.

    The text is matched line by line, and as a whole if it is a JSON document or if no line matches. A last line without
    a newline may be a torn write, so it cannot lower an epoch.
    """
    patterns.reset()
    *lines, rest = text.split("\n")
    by_line: dict[str, Captures] = {}
    for line in lines:
        by_line |= patterns.match_line(line.removesuffix("\r"))
    in_last_line = patterns.match_line(rest) if rest else {}
    for key, captures in in_last_line.items():
        with contextlib.suppress(ValueError):
            if (_epoch(captures) or 0) >= (_epoch(by_line.get(key, {})) or 0):
                by_line[key] = captures
    whole = patterns.match_answer(text)
    is_document = len(Text(text).documents) == 1 and text.lstrip().startswith("{")
    matches = (by_line | whole) if is_document else (whole | by_line)  # the right operand takes precedence
    with contextlib.suppress(ValueError):
        update = Update.of(matches, resolve)
        return StoredState(update.epoch, granted=_stored_vote(update, resolve) if patterns.has("votes") else None)
    return StoredState()


def _stored_vote(disk: Update, resolve: Resolve) -> GrantedEpoch | None:
    """Returns the vote that is stored on disk, or None if the output does not show it or names an unknown server.

    If the disk shows that the server has not voted in its epoch, the result has that epoch and no leader.
    """
    if disk.vote is None:
        return None if disk.epoch is None else GrantedEpoch(disk.epoch, None)
    name = disk.vote.leader or ""
    candidate = resolve(name)
    return GrantedEpoch(disk.vote.epoch, candidate) if candidate is not None or name.lower() in NO_VOTE else None
