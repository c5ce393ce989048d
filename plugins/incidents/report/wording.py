"""Writes the sentences about an incident. They say what the logs show, presume no fault, and are safe to print."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.report.formatting import duration, sentence, visible
from onethrone.harness.systems.logs.log_parsing import shorten
from onethrone.plugins.incidents.analysis.summary_file import Clue, Flapping, Incident, Leader, LeaderGap
from onethrone.plugins.incidents.report.causes import CLAUSES
from onethrone.plugins.incidents.report.wall_clock import WallClock

QUOTE_MAX = 140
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

    This is the longest gap, except that routine gaps and gaps that only some servers saw rank last.
    """

    def rank(gap: LeaderGap) -> tuple[bool, bool, bool, int]:
        is_loss = gap.old_leader is not None or gap.length_ns > EXCERPT_NS
        return not gap.is_routine, is_loss, not gap.is_partial, gap.weight_ns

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

    def __init__(self, incident: Incident, words: Vocabulary, clock: WallClock, hosts: Collection[str]) -> None:
        self._incident, self._words, self._clock, self._hosts = incident, words, clock, hosts

    def headline(self) -> str:
        """Returns one sentence that summarizes the incident."""
        incident, leader, gap = self._incident, self._words.leader, notable_gap(self._incident)
        flapping = max(incident.flapping, key=lambda flapping: flapping.losses, default=None)
        if (
            flapping
            and gap
            and (flapping.since <= gap.since <= flapping.until or gap.weight_ns < flapping.leaderless_ns)
        ):
            return self.flapping(flapping)
        if gap and not (gap.is_routine and gap.new_leader):
            return self._group_sentence(gap.group, self._gap_headline(gap))
        if incident.unfinished_transfer:
            return self.unfinished_transfer()
        led = [total for total in incident.symptoms if total.first.kind == "led-before"]
        if led and not incident.leaders:
            seen = f"{led[-1].first.host} was last seen as {leader} at {self._clock.second(led[-1].last_time)}"
            return self._group_sentence(None, f'{seen}, and logged "{visible(shorten(led[-1].first.line, QUOTE_MAX))}"')
        if not incident.leaders:
            return f"The logs show no confirmed {leader}."
        return self._leaders_headline()

    def unfinished_transfer(self) -> str:
        """Returns a sentence about a leadership transfer whose end is not in the logs, or "" if there is none."""
        clues = self._incident.unfinished_transfer
        if not clues:
            return ""
        what = "a manual failover" if self._incident.is_about_primaries else "a leadership transfer"
        if target := next(filter(None, (clue.peer or clue.peer_name for clue in reversed(clues))), None):
            what += f" to {target}"
        clause = f"{what} began at {self._clock.second(clues[0].time)}, but the logs end without showing it finish"
        return self._group_sentence(clues[0].group, clause)

    def _leaders_headline(self) -> str:
        """Returns the headline for logs that show leaders but no notable gap."""
        incident, leader, last = self._incident, self._words.leader, self._incident.leaders[-1]
        if failed := next((total.first for total in incident.symptoms if total.first.kind == "failover-failed"), None):
            return self._group_sentence(failed.group, f"a failover failed at {self._clock.second(failed.time)}")
        if lost := next((own for own in reversed(incident.leaders) if own.ends_unseen), None):
            seen = f"{self.leader(lost)} was last seen as {leader} at {self._clock.second(lost.until or 0)}"
            return self._group_sentence(lost.group, f"{seen}; the logs do not show who was {leader} after that")
        if len(incident.leaders) > 1 and len({leader.group for leader in incident.leaders}) == len(incident.leaders):
            each, starts = plural(len(incident.leaders), self._words.group), {gap.new_op for gap in incident.gaps}
            new = [own.since for own in incident.leaders if own.op not in starts and not incident.is_about_primaries]
            if not new:
                return f"Each of the {each} kept its {leader}."
            return (
                f"Each of the {each} elected a {leader}, starting at {self._clock.second(new[0])}. The logs show no "
                f"earlier {leader}."
            )
        at = self._clock.second(last.since)
        if len(incident.leaders) > 1:
            return self._group_sentence(
                last.group,
                f"the logs show {len(incident.leaders)} elections; {self.leader(last)} won the last one at {at}",
            )
        return self._group_sentence(
            last.group, f"{self.leader(last)} is the only {leader} in the logs, starting at {at}"
        )

    def _gap_headline(self, gap: LeaderGap) -> str:
        """Returns the headline's clause about a gap, according to how the gap began and ended."""
        leader, at, length = self._words.leader, self._clock.second(gap.since), _headline_length(gap)
        who = f"{join_with_and(gap.seen_by[:3])} had no {leader}" if gap.is_partial else f"there was no {leader}"
        if gap.began_unseen and gap.last_seen is not None:
            seen = f"{gap.old_leader} was last seen as {leader} at {self._clock.second(gap.last_seen)}"
            successor = (
                f"{gap.new_leader} had taken over by {self._clock.second(gap.until)}, after {length} without a {leader}"
            )
            return f"{seen}; {successor}" if gap.new_leader else f"{seen}, and the logs show no successor"
        if gap.has_unnamed_successor or gap.is_same_leadership:
            sequel = (
                f"then {gap.new_leader} continued as {leader}"
                if gap.new_leader
                else f"the logs do not name the next {leader}"
            )
            return f"{who} for {length}, starting at {at}; {sequel}"
        if gap.new_leader is None:
            successors = (own for own in self._incident.leaders if own.group == gap.group and own.since > gap.until)
            if later := next(successors, None):
                lost = f"{gap.old_leader} lost leadership" if gap.old_leader and not gap.is_partial else who
                return (
                    f"{lost} at {at}, and the outage lasted {length}; {later.host} had taken over by "
                    f"{self._clock.second(later.since)}"
                )
            is_end = not (gap.length_ns or gap.is_partial)
            if gap.old_leader and (gap.cause == "stopped" or is_end or gap.seen_by == [gap.old_leader]):
                return f"{gap.old_leader} stopped being {leader} at {at}, and the logs show no successor"
            faded = f"{who} for {length}, starting at {at}; the logs do not show how the outage ended"
            return faded if gap.fades_out else f"{who} from {at} until the end of the logs"
        return self._failover_headline(gap)

    def _failover_headline(self, gap: LeaderGap) -> str:
        """Returns the headline's clause about a gap that ended with the election of a known leader."""
        leader, at, length = self._words.leader, self._clock.second(gap.since), _headline_length(gap)
        if gap.old_leader is None:
            wait = f", after {length} without a {leader}" if (gap.figure_ns or 0) >= INSTANT_NS else ""
            return f"{gap.new_leader} became {leader} at {self._clock.second(gap.until)}{wait}"
        successor = "it was reelected" if gap.new_leader == gap.old_leader else f"{gap.new_leader} took over"
        if (gap.began_earlier or gap.ended_earlier) and (gap.figure_ns or 0) < INSTANT_NS and not gap.is_uncertain:
            return f"{gap.old_leader} lost leadership at {at}, and {successor}"
        proviso = (
            ", assuming that the servers' clocks agree"
            if len(gap.clocks) > 1 and gap.figure_ns and _needs_clocks(gap)
            else ""
        )
        return f"{gap.old_leader} lost leadership at {at}; {successor} after {length}{proviso}"

    def details(self) -> str:
        """Returns sentences that add to the headline: all leader losses, unconfirmed wins, and caveats."""
        hosts = self._incident.unestablished
        verb = "were" if len(hosts) > 1 else "was"
        wins = ""
        if hosts:
            winners = join_with_and(hosts[:5])
            wins = f"{winners} won an election, but {verb} never confirmed as {self._words.leader} in these logs."
        unclear = sum(total.count for total in self._incident.symptoms if total.first.kind == "unclear")
        caveat = (
            f"This summary may be incomplete: Onethrone could not interpret {plural(unclear, 'line')} about the "
            f"{self._words.leader}."
        )
        failed = sum(total.count for total in self._incident.symptoms if total.first.kind == "failover-failed")
        wins = f"{plural(failed, 'failover')} failed." if failed else wins
        return visible(" ".join(filter(None, [self._losses(), wins, caveat if unclear else "", self.placeholders()])))

    def placeholders(self) -> str:
        """Returns a sentence about configured primaries that never responded, or "" if there are none."""
        addresses = join_with_and(self._incident.placeholders[:3])
        return visible(f"{addresses} never responded, and the configuration was later changed." if addresses else "")

    def _losses(self) -> str:
        """Returns sentences on the number and length of the leader losses, or "" if there are fewer than two."""
        gaps = [gap for gap in self._incident.gaps if gap.old_leader and not (gap.is_routine or gap.is_partial)]
        if len(gaps) < 2:
            return ""
        longest, leader = max(gaps, key=lambda gap: gap.weight_ns), self._words.leader
        is_measured = longest.weight_ns >= INSTANT_NS or not (longest.began_earlier or longest.new_leader is None)
        is_exact = not any(gap.figure_ns is None or any(_may_be_longer_or_shorter(gap)) for gap in gaps)
        total_ns = sum((gap.figure_ns if is_exact else gap.at_least_ns) or 0 for gap in gaps)
        total = f", {'' if is_exact else 'at least '}{duration(total_ns)} in total" if total_ns >= INSTANT_NS else ""
        groups = len({gap.group for gap in gaps})
        where = f", in {plural(groups, self._words.group)}" if groups > 1 else ""
        if not is_measured:
            return f"Leadership was lost {len(gaps)} times{where}. The logs do not show for how long."
        return (
            f"The logs show {len(gaps)} periods without a {leader}{where or total}. The longest began at "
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
        peer = clue.peer or clue.peer_name or "another server"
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
            yield f"The logs do not show who the previous {words.leader} was, or why {clue.host} had no {words.leader}."
        elif gap.cause == "transferred" and gap.old_leader is None:
            yield f"{clue.host} took part in a leadership transfer."
        elif gap.cause == "silent" and not (gap.old_leader or clue.peer):
            yield f"{clue.host} timed out waiting for a {words.leader}."
        elif gap.cause == "unknown" and (clue.kind == "LEADING" or gap.began_unseen):
            yield f"The logs do not show what happened to server {gap.old_leader}."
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
        if gap.down:
            yield f"{join_with_and(gap.down)} {'was' if len(gap.down) == 1 else 'were'} down."
        if gap.failed_elections and self._incident.is_about_primaries:
            yield f"{plural(gap.failed_elections, 'failover')} failed."
        elif gap.failed_elections:
            yield f"At least {plural(gap.failed_elections, 'election')} failed."
        if gap.is_partial:
            yield (
                f"Only {join_with_and(gap.seen_by)} saw this; the other servers may still have had a "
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


def _duration_suffix(clue: Clue, bound: str = "") -> str:
    """Returns a suffix such as " for 4.2 s", or "" if the clue has no duration. `bound` precedes the number."""
    return f" for {bound}{duration(round(clue.duration_s * 1e9))}" if clue.duration_s else ""
