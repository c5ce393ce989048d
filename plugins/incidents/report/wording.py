"""Writes the sentences about an incident. They say what the logs show, presume no fault, and are safe to print.

Any line may say more than its reader understood. So a sentence never says what the logs lack, only what Onethrone did
not find.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.report.formatting import duration, sentence, visible
from onethrone.harness.systems.logs.log_parsing import shorten
from onethrone.plugins.incidents.analysis.summary_file import Clue, Flapping, Incident, Leader, LeaderGap
from onethrone.plugins.incidents.report.causes import CLAUSES
from onethrone.plugins.incidents.report.wall_clock import WallClock

QUOTE_MAX = 140
NAMED_MAX = 3
"""Maximum number of servers that a list in a summary names."""
INSTANT_NS = 20_000_000
"""A gap this short is only the election. If the old leader failed unseen, that says nothing about its length."""
IDLE_NS = 120_000_000_000
"""An upper bound that is this much longer than a gap says only that the logs were quiet before it."""
SHORT_NS = 1_000_000_000
"""A gap below this looks harmless."""
EXCERPT_NS = 2_000_000_000
"""A shorter gap with no leader before it may be only the beginning of an excerpt."""
FAILSAFE_NS = 60_000_000_000
"""How long after an error of the lock service a failed request to a peer is taken for a failsafe check."""
WORDS = ("", "at least ", "at most ", "about ", "an unknown time")
"""How `gap_length` marks an exact length, a minimum, a maximum, an estimate, and an unknown length."""
SIGNS = ("", "≥ ", "≤ ", "≈ ", "unknown")
"""Short forms of `WORDS`, for a number in large type."""

_UNQUOTED = {
    "silence": "{host} has logged nothing",
    "starting": "{host} starts",
    "down": "{host} shuts down",
    "LOOKING": "{host} has no {leader}",
    "FOLLOWING": "{host} starts following another {leader}",
    "LEADING": "{host} wins an election",
}
"""The wording of the clues that may have no line to quote."""


def notable_gap(incident: Incident) -> LeaderGap | None:
    """Returns the main gap, which the report opens with, or None if there are no gaps.

    A possible overlap ranks first, and then the longest gap. Routine gaps and those that only some saw rank last.
    """

    def rank(gap: LeaderGap) -> tuple[bool, bool, bool, bool, int]:
        is_loss = gap.old_leader is not None or gap.length_ns > EXCERPT_NS
        return gap.is_overlap, not gap.is_routine, is_loss, not gap.is_partial, gap.weight_ns

    return max(incident.gaps, key=rank, default=None)


def _may_be_longer_or_shorter(gap: LeaderGap) -> tuple[bool, bool]:
    """Returns whether the gap's true length may be longer than its displayed length, and whether shorter."""
    if gap.is_uncertain or gap.figure_ns != gap.length_ns:
        return gap.figure_ns == gap.at_least_ns, gap.figure_ns != gap.at_least_ns
    return gap.began_earlier or not (gap.new_leader or gap.has_unnamed_successor), gap.ended_earlier


def _needs_clocks(gap: LeaderGap) -> bool:
    """Returns True if the displayed length is a minimum only under the assumption that the clocks agree."""
    return gap.at_least_ns == 0 and not _may_be_longer_or_shorter(gap)[1]


def gap_length(gap: LeaderGap, words: Sequence[str] = WORDS) -> str:
    """Formats the length of a gap with its qualifier, such as "at least 290 ms"."""
    if gap.figure_ns is None:
        return words[-1]
    is_longer, is_shorter = _may_be_longer_or_shorter(gap)
    exactly, at_least, at_most, about = words[:4]
    if is_longer:
        return (about if is_shorter else at_least) + duration(gap.figure_ns)
    return (at_most if is_shorter else exactly) + duration(gap.figure_ns)


def gap_bounds(gap: LeaderGap) -> str:
    """Formats the bounds of a gap's length, such as "at most 2.0 s", or returns "" if they add nothing."""
    figure, least, most = gap.figure_ns or 0, gap.at_least_ns or 0, gap.at_most_ns
    is_longer, is_shorter = (True, True) if gap.figure_ns is None else _may_be_longer_or_shorter(gap)
    says_least = least >= INSTANT_NS and (is_shorter or figure - least >= INSTANT_NS) and (is_longer or is_shorter)
    if most is None or not is_longer or (figure and most > figure + IDLE_NS):
        return f"at least {duration(least)}" if says_least and is_shorter else ""
    return f"between {duration(least)} and {duration(most)}" if says_least else f"at most {duration(most)}"


def _headline_length(gap: LeaderGap) -> str:
    """Formats a gap's length for the headline, adding the upper bound if a short minimum would mislead.

    Readers take "at least 43 ms" for a short gap, even if it may have lasted much longer.
    """
    is_short = (
        gap.figure_ns is not None and gap.figure_ns < SHORT_NS and _may_be_longer_or_shorter(gap) == (True, False)
    )
    if is_short and gap.at_most_ns and gap.at_most_ns > 2 * SHORT_NS and gap_bounds(gap):
        return f"{gap_length(gap)} and at most {duration(gap.at_most_ns)}"
    return gap_length(gap)


class Wording:
    """Writes the sentences about one incident, using its system's vocabulary and the wall-clock times of its logs."""

    def __init__(
        self,
        incident: Incident,
        words: Vocabulary,
        clock: WallClock,
        hosts: Collection[str],
        *,
        server: str = "server",
        has_lock: bool = False,
    ) -> None:
        """`server` is what the writers of the logs are called. `has_lock` says that a leader holds a lock."""
        self._incident, self._words, self._clock, self._hosts = incident, words, clock, hosts
        self._server, self._has_lock = server, has_lock

    def headline(self) -> str:
        """Returns one sentence that summarizes the incident."""
        incident, leader, gap = self._incident, self._words.leader, notable_gap(self._incident)
        flapping = max(incident.flapping, key=lambda flapping: flapping.losses, default=None)
        if (
            flapping
            and gap
            and not gap.is_overlap
            and (flapping.since <= gap.since <= flapping.until or gap.weight_ns < flapping.leaderless_ns)
        ):
            return self.flapping(flapping)
        if gap and not (gap.is_routine and gap.new_leader):
            return self._group_sentence(gap.group, self._gap_headline(gap))
        if incident.unfinished_transfer:
            return self.unfinished_transfer()
        led = [total for total in incident.symptoms if total.first.kind == "led-before"]
        if led and not incident.leaders:
            last = max(led, key=lambda total: total.last_time)
            seen = f"{last.first.host} was last seen as {leader} at {self._clock.second(last.last_time)}"
            quote = visible(shorten(last.first.line, QUOTE_MAX))
            return self._group_sentence(None, f'{seen}; only a {leader} logs lines such as "{quote}"')
        if not incident.leaders:
            return f"Onethrone found no confirmed {leader}."
        return self._leaders_headline()

    def unfinished_transfer(self) -> str:
        """Returns a sentence about a leadership transfer whose end is not in the logs, or "" if there is none."""
        clues = self._incident.unfinished_transfer
        if not clues:
            return ""
        what = "a manual failover" if self._incident.is_about_primaries else "a leadership transfer"
        if target := next(filter(None, (clue.peer or clue.peer_name for clue in reversed(clues))), None):
            what += f" to {target}"
        clause = f"{what} began at {self._clock.second(clues[0].time)}, but Onethrone found no sign that it finished"
        return self._group_sentence(clues[0].group, clause)

    def _leaders_headline(self) -> str:
        """Returns the headline for logs that show leaders but no notable gap."""
        incident, leader, last = self._incident, self._words.leader, self._incident.leaders[-1]
        if failed := self._failed_failovers():
            return failed
        if lost := next((own for own in reversed(incident.leaders) if own.ends_unseen), None):
            seen = f"{self.leader(lost)} was still {leader} at {self._clock.second(lost.until or 0)}"
            seen = seen if lost.seen_by == lost.host else self._named(lost)
            return self._group_sentence(lost.group, f"{seen}; Onethrone could not tell who was {leader} after that")
        groups, at = len({own.group for own in incident.leaders}), self._clock.second(last.since)
        if groups < len(incident.leaders):
            clause = f"Onethrone found {plural(len(incident.leaders), leader, self._words.leaders)}"
            return self._group_sentence(last.group, f"{clause}; the last is {self.leader(last)}, first seen at {at}")
        # A follower also names its leader when it reconnects, so a leader's first line need not be its election.
        if groups > 1:
            return f"Onethrone found one {leader} for each of {plural(groups, self._words.group)}, and no failover."
        if incident.is_about_primaries and all(total.first.kind != "primary-back" for total in incident.symptoms):
            return self._group_sentence(
                last.group, f"Onethrone found no report that the {leader}, {last.host}, was down"
            )
        clause = f"{self.leader(last)} is the only {leader} that Onethrone found, first seen at {at}"
        if last.seen_by != last.host:
            clause = f"{self._named(last)}; Onethrone found no other {leader}"
        return self._group_sentence(last.group, clause)

    def _failed_failovers(self) -> str:
        """Returns a sentence about the failovers that failed, or "" if there are none or the main gap counts them."""
        totals = [total for total in self._incident.symptoms if total.first.kind == "failover-failed"]
        count, gap = sum(total.count for total in totals), notable_gap(self._incident)
        if count == (gap.failed_elections if gap else 0) or not totals:
            return ""
        first, at = totals[0].first, self._clock.second(totals[0].first.time)
        if count > 1:
            return f"{count} failovers failed, the first at {at}."
        return self._group_sentence(first.group, f"a failover failed at {at}")

    def _named(self, leader: Leader) -> str:
        """Returns a clause about a leader that only a follower's log shows. That leader may already have been dead."""
        at = self._clock.second(leader.since)
        return f"{leader.seen_by} named {self.leader(leader)} as {self._words.leader} at {at}"

    def _gap_headline(self, gap: LeaderGap) -> str:
        """Returns the headline's clause about a gap, according to how the gap began and ended."""
        leader, at, length = self._words.leader, self._clock.second(gap.since), _headline_length(gap)
        if gap.is_overlap:
            return f"{self._overlap(gap)}. There may have been two {self._words.leaders}"
        if gap.began_unseen and gap.last_seen is not None:
            seen = f"{gap.old_leader} was still {leader} at {self._clock.second(gap.last_seen)}"
            if gap.new_leader is None:
                return f"{seen}, and Onethrone found no successor"
            wait = "" if gap.figure_ns is None else f", after {length} without a {leader}"
            return f"{seen}; {self._successor(gap, gap.new_leader, gap.until)}{wait}"
        if gap.has_unnamed_successor or gap.is_same_leadership:
            sequel = (
                f"then {gap.new_leader} continued as {leader}"
                if gap.new_leader
                else f"Onethrone could not identify the next {leader}"
            )
            return f"{self._who_had_none(gap)} for {length}, starting at {at}; {sequel}"
        return self._failover_headline(gap) if gap.new_leader else self._open_gap_headline(gap)

    def _open_gap_headline(self, gap: LeaderGap) -> str:
        """Returns the headline's clause about a gap whose end the logs do not show."""
        leader, at, length = self._words.leader, self._clock.second(gap.since), _headline_length(gap)
        who = self._who_had_none(gap)
        successors = (own for own in self._incident.leaders if own.group == gap.group and own.since > gap.until)
        if later := next(successors, None):
            is_opinion = gap.is_partial or self._incident.is_about_primaries
            lost = f"{gap.old_leader} lost leadership" if gap.old_leader and not is_opinion else who
            outage = "" if gap.figure_ns is None else f", and the outage lasted {length}"
            return f"{lost} at {at}{outage}; {self._successor(gap, later.host, later.since)}"
        is_end = not (gap.length_ns or gap.is_partial or self._incident.is_about_primaries)
        if gap.old_leader and (gap.cause == "stopped" or is_end or gap.seen_by == [gap.old_leader]):
            return f"{gap.old_leader} stopped being {leader} at {at}, and Onethrone found no successor"
        when = f"for {length}, starting at {at}" if gap.fades_out else f"from {at}"
        return f"{who} {when}; Onethrone found no sign of a recovery"

    def _who_had_none(self, gap: LeaderGap) -> str:
        """Returns a clause that says who had no leader: some servers, or the whole cluster."""
        leader, who = self._words.leader, join_with_and(gap.seen_by[:3])
        if self._incident.is_about_primaries:  # a watcher may have missed a failover, and still watch the old primary
            return f"{who} considered {gap.old_leader} down"
        return f"{who} had no {leader}" if gap.is_partial else f"there was no {leader}"

    def _successor(self, gap: LeaderGap, host: str, time: int) -> str:
        """Returns a clause about the server that led by this time, after a gap. It may be the old leader."""
        verb = f"was {self._words.leader} again" if host == gap.old_leader else "had taken over"
        return f"{host} {verb} by {self._clock.second(time)}"

    def _overlap(self, gap: LeaderGap) -> str:
        """Returns a clause about a successor that took over before the old leader stepped down."""
        verb = "held the lock" if self._has_lock else "had taken over"
        takeover = f"{gap.new_leader} {verb} by {self._clock.second(gap.until)}"
        if gap.demoted is None:
            return f"{takeover}, but Onethrone found no sign of {gap.old_leader} stepping down"
        return f"{takeover}, before {gap.old_leader} logged stepping down at {self._clock.second(gap.demoted)}"

    def summary_of(self, gap: LeaderGap, note: str = "") -> str:
        """Returns a short sentence about a gap, with a `note` on its length. It claims no outage that no line shows."""
        if gap.is_overlap:
            text = self._overlap(gap)
        elif gap.is_failover and gap.figure_ns is None and not (gap.length_ns or note):
            text = f"{gap.new_leader} replaced {gap.old_leader}"
        elif gap.old_leader in gap.seen_by and gap.figure_ns is None and not note:
            text = f"{gap.old_leader} stopped being {self._words.leader}"
        elif self._incident.is_about_primaries and not gap.is_failover:
            text = f"{self._who_had_none(gap)} for {gap_length(gap)}"
        else:
            is_own_view = gap.is_one_view or gap.figure_ns is None
            who = f"{join_with_and(gap.seen_by[:3])} had " if is_own_view and gap.seen_by else ""
            text = f"{who}no leader for {gap_length(gap)}"
        return visible(f"{text} {note}." if note and not gap.is_overlap else f"{text}.")

    def _failover_headline(self, gap: LeaderGap) -> str:
        """Returns the headline's clause about a gap that ended with the election of a known leader."""
        leader, at, length = self._words.leader, self._clock.second(gap.since), _headline_length(gap)
        if gap.old_leader is None:
            # In a transfer, the old leader may lead until the election is over.
            is_outage = (gap.figure_ns or 0) >= INSTANT_NS and gap.cause != "transferred"
            wait = f", after {length} without a {leader}" if is_outage else ""
            if gap.ended_earlier and gap.clocks[-1] == gap.new_leader:
                return f"{gap.new_leader} was {leader} by {self._clock.second(gap.until)}{wait}"
            if gap.ended_earlier:  # a follower names its leader after an election, but also after a reconnect
                return f"{gap.clocks[-1]} followed {gap.new_leader} at {self._clock.second(gap.until)}{wait}"
            return f"{gap.new_leader} became {leader} at {self._clock.second(gap.until)}{wait}"
        successor = "it was reelected" if gap.new_leader == gap.old_leader else f"{gap.new_leader} took over"
        is_instant = (gap.began_earlier or gap.ended_earlier) and (gap.figure_ns or 0) < INSTANT_NS
        if gap.figure_ns is None or (is_instant and not gap.is_uncertain):
            return f"{gap.old_leader} had lost leadership by {at}, and {successor}"
        proviso = (
            ", assuming that the servers' clocks agree"
            if len(gap.clocks) > 1 and gap.figure_ns and _needs_clocks(gap)
            else ""
        )
        return f"{gap.old_leader} lost leadership at {at}; {successor} after {length}{proviso}"

    def details(self) -> str:
        """Returns sentences that add to the headline: all leader losses, unconfirmed wins, and caveats."""
        hosts = self._incident.unestablished
        wins = ""
        if hosts:
            winners = join_with_and(hosts[:5])
            wins = f"{winners} won an election, but Onethrone found no confirmation that a quorum followed."
        unclear = sum(total.count for total in self._incident.symptoms if total.first.kind == "unclear")
        caveat = (
            f"This summary may be incomplete: Onethrone could not interpret {plural(unclear, 'line')} about the "
            f"{self._words.leader}."
        )
        if self._failed_failovers() not in ("", self.headline()):
            wins = self._failed_failovers()
        return visible(" ".join(filter(None, [*self.other_facts(), self._losses(), wins, caveat if unclear else ""])))

    def other_facts(self) -> list[str]:
        """Returns the sentences that every summary adds to the headline, such as the number of failovers."""
        incident, gap, facts = self._incident, notable_gap(self._incident), []
        if self.unfinished_transfer() not in ("", self.headline()):
            facts.append(self.unfinished_transfer())
        failovers = [other for other in incident.gaps if other.is_failover]
        if len(failovers) > 1 or (failovers and gap not in failovers):
            ends = dict.fromkeys(self._clock.second(other.until) for other in (failovers[0], failovers[-1]))
            when = f"{'between' if len(ends) > 1 else 'at'} {' and '.join(ends)}"
            facts.append(f"Onethrone found {plural(len(failovers), 'failover')} {when}.")
        is_hearsay = all(own.seen_by != own.host for own in incident.leaders) and not incident.is_about_primaries
        if incident.leaders and is_hearsay and gap is None:
            facts.append(
                f"Onethrone found no election: a follower also names its {self._words.leader} when it reconnects."
            )
        if gap is None or gap.is_routine or incident.is_about_primaries:
            facts += self._unreachable_peers()
        facts += self._tilts()
        if addresses := join_with_and(incident.placeholders[:3]):
            facts.append(f"Onethrone found no response from {addresses} before the configuration was changed.")
        return [visible(fact) for fact in facts]

    def _unreachable_peers(self) -> list[str]:
        """Returns a sentence for each of the first few servers that could not reach some of their peers."""
        losses: defaultdict[str, list[Clue]] = defaultdict(list)
        for clue in (total.first for total in self._incident.symptoms):
            is_named = (clue.peer or clue.peer_name) not in (None, clue.host)
            if is_named and clue.kind in ("peer-lost", "peer-timeout", "peer-refused"):
                losses[clue.host].append(clue)
        sentences = []
        for host, clues in list(losses.items())[:NAMED_MAX]:
            peers = list({clue.peer or clue.peer_name: _peer_of(clue) for clue in clues}.values())
            names = peers if len(peers) <= NAMED_MAX else [*peers[:NAMED_MAX], f"{len(peers) - NAMED_MAX} more"]
            sentences.append(
                f"{host} could not reach {self._server}{'s' if len(peers) > 1 else ''} {join_with_and(names)}, "
                f"first at {self._clock.second(clues[0].time)}."
            )
        return sentences

    def _tilts(self) -> list[str]:
        """Returns a sentence for each of the first few Sentinels that entered TILT mode."""
        totals = {(total.first.host, total.first.kind): total for total in self._incident.symptoms}
        sentences = []
        for clue in [total.first for total in totals.values() if total.first.kind == "tilt"][:NAMED_MAX]:
            text, ends = (
                f"{clue.host} entered TILT mode at {self._clock.second(clue.time)}",
                totals.get((clue.host, "tilt-ended")),
            )
            if ends and ends.count > 1:
                text += f", and left it {ends.count} times. It stayed in it{_duration_suffix(ends.first, 'up to ')}"
            elif ends and ends.first.duration_s:
                text += f", and stayed in it{_duration_suffix(ends.first)}"
            sentences.append(f"{text}.")
        return sentences

    def _losses(self) -> str:
        """Returns sentences on the number and length of the leader losses, or "" if there are fewer than two."""
        gaps = [gap for gap in self._incident.gaps if gap.old_leader and not (gap.is_routine or gap.is_partial)]
        gaps = [gap for gap in gaps if not gap.is_overlap]
        if len(gaps) < 2:
            return ""
        longest, leader = max(gaps, key=lambda gap: gap.weight_ns), self._words.leader
        is_measured = longest.weight_ns >= INSTANT_NS or not (longest.began_earlier or longest.new_leader is None)
        is_exact = not any(gap.figure_ns is None or any(_may_be_longer_or_shorter(gap)) for gap in gaps)
        total_ns = sum((gap.figure_ns if is_exact else gap.at_least_ns) or 0 for gap in gaps)
        total = f", {'' if is_exact else 'at least '}{duration(total_ns)} in total" if total_ns >= INSTANT_NS else ""
        groups = len({gap.group for gap in gaps})
        where = f", in {plural(groups, self._words.group)}" if groups > 1 else ""
        source = f", according to the {self._server}s" if self._incident.is_about_primaries else ""
        if not is_measured:
            return f"Leadership was lost {len(gaps)} times{where}. Onethrone could not tell for how long."
        return (
            f"Onethrone found {len(gaps)} periods without a {leader}{where or total}{source}. The longest began at "
            f"{self._clock.second(longest.since)} and lasted {gap_length(longest)}."
        )

    def flapping(self, flapping: Flapping) -> str:
        """Returns a sentence about several leader losses in quick succession."""
        span, at = duration(flapping.until - flapping.since), self._clock.second(flapping.since)
        return self._group_sentence(
            flapping.group,
            f"leadership flapped: the {self._words.leader} was lost {flapping.losses} times in {span}, starting at "
            f"{at}",
        )

    def _group_sentence(self, group: str | None, clause: str) -> str:
        """Turns a clause into a sentence, and names the group if the incident has several groups."""
        label = self._incident.labels.get(group or "", "") if len(self._incident.labels) > 1 else ""
        return sentence(f"in {label}, {clause}" if label else clause, self._hosts)

    def leader(self, leader: Leader) -> str:
        """Returns a leader's name with its epoch, such as "n2 (term 8)"."""
        return visible(leader.host + ("" if leader.epoch is None else f" ({self._words.epoch} {leader.epoch})"))

    def cause(self, gap: LeaderGap) -> str:
        """Returns a guess at why there was no leader, and what prolonged the gap. Label it as a guess."""
        return visible(" ".join([*self._cause(gap), *self._circumstances(gap)]))

    def failed_failsafe(self) -> str:
        """Returns a guess about a server that reached neither its lock service nor a peer, or "" if there is none."""
        losses = [total for total in self._incident.symptoms if total.first.kind == "store-lost"]
        for clue in (total.first for total in self._incident.symptoms if total.first.kind == "failure"):
            peer, own = clue.peer or clue.peer_name, (loss for loss in losses if loss.first.host == clue.host)
            if peer and any(loss.first.time <= clue.time <= loss.last_time + FAILSAFE_NS for loss in own):
                return visible(
                    f"{clue.host} could not reach the lock service, and its failsafe check of {peer} failed."
                )
        return ""

    def _cause(self, gap: LeaderGap) -> Iterator[str]:
        """Yields the one sentence that states the cause of a gap."""
        words, clue = self._words, next(iter(gap.clues), Clue("A server", 0, 0, ""))
        peer = _peer_of(clue) or "another server"
        if clue.kind == "fatal":
            yield f"{clue.host} crashed."
        elif clue.kind == "silence":
            has_answer = any(other.kind == "lock-lost" for other in gap.clues)
            sequel = (
                "its lock expired. The lock service was still responding"
                if has_answer
                else "then could not renew its lock"
            )
            yield f"{clue.host} logged nothing{_duration_suffix(clue)}, and {sequel}."
        elif clue.kind == "renewal-timeout":
            yield f"{clue.host} could not renew its lease in time."
        elif clue.kind == "removed":
            yield f"{clue.peer or clue.host} was removed from the cluster."
        elif gap.cause == "unknown" and gap.old_leader is None:
            yield f"Onethrone could not tell who led before, or why {clue.host} had no {words.leader}."
        elif gap.cause == "transferred" and gap.old_leader is None:
            yield f"{clue.host} took part in a leadership transfer."
        elif gap.cause == "silent" and not (gap.old_leader or clue.peer):
            yield f"{clue.host} timed out waiting for a {words.leader}."
        elif gap.cause == "unknown" and (clue.kind in ("LEADING", "failover") or gap.began_unseen):
            yield f"Onethrone could not tell what happened to server {gap.old_leader}."
        else:
            fields = {
                "old": gap.old_leader or peer,
                "witness": clue.host,
                "peer": peer,
                "stall": _duration_suffix(clue),
            }
            yield sentence(CLAUSES.get(gap.cause, "").format(epoch=words.epoch, **fields), self._hosts)

    def _circumstances(self, gap: LeaderGap) -> Iterator[str]:
        """Yields sentences on a gap's context: suspected or down servers, failed elections, who saw it."""
        suspects = [hint.peer or hint.peer_name or "" for hint in gap.hints if hint.kind == "peer-suspected"]
        if any(suspects):
            yield f"The gossip protocol suspected that {join_with_and([*filter(None, suspects)])} had failed."
        if gap.demoted is not None and not gap.is_overlap:
            yield f"{self._overlap(gap)}, so both may have acted as {self._words.leader}."
        if gap.down:
            yield f"{join_with_and(gap.down)} {'was' if len(gap.down) == 1 else 'were'} down."
        if gap.failed_elections and self._incident.is_about_primaries:
            yield f"{plural(gap.failed_elections, 'failover')} failed."
        elif gap.failed_elections:
            yield f"At least {plural(gap.failed_elections, 'election')} failed."
        if gap.is_partial:
            yield (
                f"This is the view of {join_with_and(gap.seen_by)}; the other servers may still have had a "
                f"{self._words.leader}."
            )

    def clue(self, clue: Clue, times: int = 1) -> str:
        """Returns a clue's line in quotes after its file, or a clause such as "n3 starts" if it has no line.

        If the clue occurred several `times`, its duration is worded as a maximum.
        """
        lasted = _duration_suffix(clue, "up to " if times > 1 else "")
        if not clue.line:
            template = _UNQUOTED.get(clue.kind, "{host} logs a problem")
            return visible(template.format(host=clue.host, leader=self._words.leader) + lasted)
        line, notes = shorten(" ".join(clue.line.split()), QUOTE_MAX), []
        if clue.peer and clue.peer not in line:  # the line has only an ID or an address
            notes.append(f"about {clue.peer}")
        if lasted and clue.kind in ("stall", "slow-disk"):  # the duration may be in a field that is not quoted
            notes.append(lasted.strip())
        note = f" ({', '.join(notes)})" if notes else ""
        return visible(f'{self.origin(clue)}: "{line}"{note}')

    def origin(self, clue: Clue) -> str:
        """Returns where a clue's line is: its file, its server unless the file has that name, and any other time."""
        text = clue.host
        if clue.file:
            text = clue.file if clue.file.startswith(f"{clue.host}.") else f"{clue.host} in {clue.file}"
        if clue.logged is not None and self._clock.second(clue.logged) != self._clock.second(clue.time):
            text += f", logged at {self._clock.second(clue.logged)}"
        return visible(text)


def _peer_of(clue: Clue) -> str:
    """Returns the name of a clue's peer, or "". A port that the log reader only assumed is left out."""
    name = clue.peer_name or ""
    host, _, port = name.rpartition(":")
    is_assumed = host and port.isdigit() and f"{host}:" in clue.line and name not in clue.line
    return clue.peer or (host if is_assumed else name)


def _duration_suffix(clue: Clue, bound: str = "") -> str:
    """Returns a suffix such as " for 4.2 s", or "" if the clue has no duration. `bound` precedes the number."""
    return f" for {bound}{duration(round(clue.duration_s * 1e9))}" if clue.duration_s else ""
