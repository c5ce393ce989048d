"""Parses recorded logs with a system's own parser, and shows what it understood and what it missed.

The logs may be those of a run, or come from anywhere else. All logs are parsed before any name is looked up, because
a server may reveal its name only in its own log.
"""

from __future__ import annotations

import itertools
import re
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.checker.text.plural import plural
from onethrone.harness import describe_unexpected
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.injector.triggers import EventMatcher
from onethrone.plugins.system_files import explain
from onethrone.plugins.system_files.findings import QUOTE_MAX, Finding, Level, shorten
from onethrone.systems import (
    GrantedEpoch,
    PromotionRefused,
    ReportedError,
    ServerReport,
    StateReport,
    StoredState,
    System,
    UnreadableLine,
)

KEPT_MAX = 2000
"""Maximum number of lines of one log that are kept with their meaning. All lines are parsed."""
SAMPLES_MAX = 5000
"""Maximum number of different lines of one log that are searched for near misses."""
LINE_MAX = 2000
"""Number of characters of a line that are kept."""
LAST_LINES, NEAR_MISSES = 8, 3

_WORD = re.compile(r"[a-z]{3,}")
_SYNTAX = re.compile(r"\(\?P<\w+>|\\[a-zA-Z]|\[[^\]]*\]|\{\w+\}")
_VARIABLE = re.compile(r"\w*\d\w*")
_ELECTION_WORDS = ("lead", "elect", "follow", "candidate", "primary", "master", "term", "epoch", "vote")
_HINTS = {
    "leads": ("lead", "elect", "won", "primary", "master"),
    "follows": ("follow", "lead", "primary", "master"),
    "no_leader": ("candidate", "election", "lost", "looking"),
    "steps_down": ("step", "follow", "lost", "quorum"),
    "votes": ("vote", "grant"),
    "epoch": ("term", "epoch"),
}
"""By key of a pattern, parts of words that suggest the line that it is looking for."""


_Error = ReportedError | UnreadableLine
Logs = Mapping[str, Callable[[], Iterable[str]]]
"""By host, a function that reads the lines of its log from the beginning."""


class ParsedLine(NamedTuple):
    """A line, or the output of a poll, in which the parser found something."""

    number: int
    text: str
    matches: Sequence[explain.PatternMatch]
    reports: Sequence[ServerReport]


class ExplainedLine(msgspec.Struct, frozen=True):
    """A `ParsedLine` for people: what it means, and which patterns matched with which values."""

    number: int
    meaning: str
    matches: list[str]
    text: str
    reported: bool
    """Whether the line produced a report, and so changed what a run knows about the server."""


class ServerLog:
    """Parses one server's log, and keeps what the parser found and samples of the lines."""

    def __init__(self, system: System, host: str, lines: Iterable[str]) -> None:
        self.host = host
        server = system.server(host)
        self.parser = server.parser()
        self._unwrap = server.unwrap
        explain.assume_ready(self.parser)
        self.count = 0
        self.lines: list[ParsedLine] = []
        self.last_lines: deque[str] = deque(maxlen=LAST_LINES)
        self.last_poll: str | None = None
        self.unanswered_polls = 0
        self.samples: dict[str, dict[str, str]] = {"patterns": {}, "poll": {}, "stored": {}}
        """For the patterns of each table, one text of each form, by that text without numbers and ids."""
        self.events: Counter[str] = Counter()
        self._matchers = {name: EventMatcher(lines) for name, lines in server.events.items()}
        self._poll_matches: list[explain.PatternMatch] = []
        for line in lines:
            self._feed(line)

    @property
    def states(self) -> list[StateReport]:
        """All state reports in the lines that were kept."""
        return [report for line in self.lines for report in line.reports if isinstance(report, StateReport)]

    def _feed(self, line: str) -> None:
        """Parses the next line, updates the counts and samples, and keeps the line if the parser found news."""
        self.count += 1
        try:
            reports = list(self.parser.parse(line))
        except Exception as error:  # noqa: BLE001 - a plug-in's parser, which a run would treat in the same way
            reports = [UnreadableLine(line, f"the parser failed: {describe_unexpected(error)}")]
        output, poll = self._split(line)
        stored = explain.stored_output(line)
        self._sample(output, poll, stored)
        self.events.update(name for name, matcher in self._matchers.items() if matcher.feed(line))
        if explain.is_unanswered_poll(line):
            self.unanswered_polls += 1
        reports = [
            report for report in reports if isinstance(report, StateReport | StoredState | PromotionRefused | _Error)
        ]
        matches = explain.last_matches(self.parser)
        repeats = poll is not None and matches == self._poll_matches
        self._poll_matches = self._poll_matches if poll is None else matches
        if (reports or (matches and not repeats)) and len(self.lines) < KEPT_MAX:
            text = output if poll is None else f"poll: {poll}"
            errors = (report.line for report in reports if isinstance(report, _Error))
            text = text or stored or next(errors, explain.describe_own_line(line))
            self.lines.append(ParsedLine(self.count, text[:LINE_MAX], matches, reports))

    def _split(self, line: str) -> tuple[str, str | None]:
        """Returns the server's own output in a line, and the output of a poll (None if the line has none).

        A long poll output is reduced to its fields about elections, if it has any.
        """
        if explain.has_patterns(self.parser):
            output, poll = explain.split_line(line)
            if poll and len(poll) > QUOTE_MAX:
                poll = explain.election_fields(poll) or poll
            return output, poll
        return self._unwrap(line), None

    def _sample(self, output: str, poll: str | None, stored: str | None) -> None:
        """Remembers the latest output, and one example of each form of line for finding near misses."""
        if output.strip():
            self.last_lines.append(output[:LINE_MAX])
        if poll is not None:
            self.last_poll = poll
        for text, samples in zip((output, poll, stored), self.samples.values(), strict=True):
            if text and text.strip() and len(samples) < SAMPLES_MAX:
                samples.setdefault(_VARIABLE.sub("", text[:LINE_MAX]), text[:LINE_MAX])


class LogCheck:
    """Checks a system's parser against the logs of some or all of its servers.

    Args:
        system: The system, with the addresses that its servers had.
        hosts: The whole ensemble.
        logs: The logs that are available, by host.
    """

    def __init__(self, system: System, hosts: Sequence[str], logs: Logs) -> None:
        self._system = system
        self._events = system.server(hosts[-1]).events
        self._profile = system.profile()
        self._readers = logs
        self._complete = set(logs) == set(hosts)
        self._from_file = explain.has_patterns(system.server(hosts[0]).parser())
        for _ in range(2 if self._from_file else 1):  # the first pass learns the names that servers report
            self.logs = {host: ServerLog(system, host, read()) for host, read in logs.items()}
        self.names = {host: explain.names(system, host) for host in hosts}
        self._hosts = {system.server(host).identity: host for host in hosts}

    # ---- line by line ------------------------------------------------------------------------------------------------

    def explained_lines(self, host: str) -> list[ExplainedLine]:
        """Returns each line of a server's log in which the parser found something, with its meaning."""
        return [
            ExplainedLine(
                line.number,
                "; ".join(dict.fromkeys(map(self._describe, line.reports))) or "no change",
                [str(match) for match in line.matches],
                shorten(line.text),
                bool(line.reports),
            )
            for line in self.logs[host].lines
        ]

    def _describe(self, report: ServerReport) -> str:
        """Returns the meaning of a report in words, such as "follows n1 in term 3"."""
        if isinstance(report, ReportedError):
            return f"error: {report.signature}"
        if isinstance(report, PromotionRefused):
            return f"cannot be promoted because of {report.setting}"
        if isinstance(report, UnreadableLine):
            return f"cannot be parsed: {report.why}"
        word = self._profile.words.epoch
        if isinstance(report, StoredState):
            epoch = f"no {word}" if report.accepted_epoch is None else f"{word} {report.accepted_epoch}"
            return f"had {epoch} on disk{self._describe_vote(report.granted)}"
        assert isinstance(report, StateReport)
        epoch = f"an unknown {word}" if report.epoch is None else f"{word} {report.epoch}"
        if report.role == "LEADING":
            meaning = {True: "is leader", None: "may be leader", False: "is about to become leader"}[report.established]
            meaning = f"{meaning} in {epoch}"
        elif report.role == "LOOKING":
            meaning = "has no leader" if report.epoch is None else f"has no leader in {epoch}"
        else:
            meaning = f"follows {self._name(report.leader, 'an unknown leader')} in {epoch}"
        meaning += self._describe_vote(report.granted)
        return meaning if report.group is None else f"{report.group}: {meaning}"

    def _describe_vote(self, vote: GrantedEpoch | None) -> str:
        """Returns a suffix such as ", voted for n1 in term 3", or "" if there is no vote."""
        if vote is None:
            return ""
        return f", voted for {self._name(vote.leader, 'nobody')} in {self._profile.words.epoch} {vote.epoch}"

    def _name(self, name: str | None, default: str) -> str:
        """Returns the host that has this server name, the quoted name if no host does, or `default` for None."""
        return default if name is None else self._hosts.get(name, repr(name))

    # ---- findings ----------------------------------------------------------------------------------------------------

    @property
    def shows_leader(self) -> bool:
        """Whether a server is an established leader or, if some logs are missing, names a leader."""
        states = [state for log in self.logs.values() for state in log.states]
        return any(state.established or (state.leader and not self._complete) for state in states)

    def findings(self) -> Iterator[Finding]:
        """Yields all findings on the names, the patterns and the events."""
        yield from self._check_names()
        yield from self._check_states()
        yield from self._check_patterns()
        yield from self._check_polls()
        yield from self._check_epochs()
        yield from self._check_inferred_epochs()
        yield from self._check_events()

    def log_endings(self, counts: Mapping[str, int]) -> Iterator[Finding]:
        """Yields findings that quote the end of each host's log. Similar endings are shown once.

        `counts` maps each host to the number of lines after which its log is considered to end.
        """
        alike: dict[str, list[ServerLog]] = {}
        for host in (host for host in self._readers if host in counts):
            log = ServerLog(self._system, host, itertools.islice(self._readers[host](), counts[host]))
            alike.setdefault(_VARIABLE.sub("", "\n".join([*log.last_lines, log.last_poll or ""])), []).append(log)
        for log, *others in alike.values():
            subject = log.host + (f" (similar on {join_names([other.host for other in others])})" if others else "")
            message = "the log ends with:" if log.last_lines else "the log is empty"
            yield Finding("Start", "note", "last-lines", subject, message, quotes=tuple(log.last_lines))
            if log.last_poll is not None:
                message = "the last poll printed:" if log.last_poll.strip() else "the last poll printed nothing"
                yield Finding("Start", "note", "last-poll", subject, message, quotes=_wrapped(log.last_poll))

    def _check_names(self) -> Iterator[Finding]:
        """Yields findings on names that match no server, and on aliases that several servers report."""
        unknown: dict[str, tuple[str, ParsedLine]] = {}
        for log in self.logs.values():
            for line in log.lines:
                for name in (name for report in line.reports for name in _names_in(report)):
                    if name not in self._hosts:
                        unknown.setdefault(name, (log.host, line))
                for name in explain.unknown_names(log.parser, log.host, line.matches):
                    unknown.setdefault(name, (log.host, line))
        level: Level = "problem" if self._complete else "note"
        remedy = "Add the name to `aliases`, or capture it with an `alias` pattern." if self._from_file else ""
        if not self._complete:
            remedy = (
                "If the name is derived from an address, pass --addresses. If another server's log reveals it, add "
                "that log with --log."
            )
        for name, (host, line) in list(unknown.items())[:LAST_LINES]:
            message = f"{host} mentions this name in line {line.number}, but it matches no server"
            yield Finding("Names", level, "unknown-name", repr(name), message, remedy, (line.text,))
        for name in dict.fromkeys(name for names in self.names.values() for name in names):
            hosts = [host for host in self.logs if name in self.names[host]]
            if len(hosts) > 1 and any(name == match.values.get("alias") for match in self._matches(hosts)):
                message = f"{join_names(hosts)} each report this as their own name"
                remedy = "Make the `alias` pattern match only lines in which a server logs its own name."
                yield Finding("Names", "problem", "shared-name", repr(name), message, remedy)

    def _matches(self, hosts: Iterable[str]) -> Iterator[explain.PatternMatch]:
        """Yields all pattern matches in the logs of these hosts."""
        return (match for host in hosts for line in self.logs[host].lines for match in line.matches)

    def _check_states(self) -> Iterator[Finding]:
        """Yields problems if no leader is seen, a server reports no state, or lines cannot be parsed."""
        silent = [host for host, log in self.logs.items() if not log.states]
        if held := [host for host in silent if any(match.has_role for match in self._matches([host]))]:
            message = "patterns match, but the server is never considered started"
            remedy = "Check `ready`, `init` and `after_start`. Each of these commands must exit with status 0."
            yield Finding("Patterns", "problem", "never-ready", join_names(held), message, remedy)
        elif not self.shows_leader:
            quotes = self._near_misses((), _ELECTION_WORDS, 2 * NEAR_MISSES)
            message = "no line shows a leader" + ("; these lines look related to an election:" if quotes else "")
            yield Finding("Patterns", "problem", "no-leader", join_names(list(self.logs)), message, quotes=quotes)
        elif silent:
            remedy = "Every server must report its state. Otherwise Onethrone cannot tell that it has started."
            yield Finding(
                "Patterns", "problem", "no-state", join_names(silent), "no line shows the server's state", remedy
            )
        for host, log in self.logs.items():
            unreadable = [(line, one) for line in log.lines for one in line.reports if isinstance(one, UnreadableLine)]
            if unreadable:
                line, report = unreadable[0]
                message = f"{plural(len(unreadable), 'line')} cannot be parsed; line {line.number}: {report.why}"
                yield Finding("Patterns", "problem", "unreadable", host, message, quotes=(line.text,))

    def _check_patterns(self) -> Iterator[Finding]:
        """Yields a finding for each pattern: how often it matched, or the lines that nearly matched.

        A pattern that never matched is only a note, because it may be meant for a rare event.
        """
        uses = [explain.pattern_uses(log.parser) for log in self.logs.values()]
        for of_each_server in zip(*uses, strict=True):
            use, count = of_each_server[0], sum(use.matches for use in of_each_server)
            subject = f"[{use.table}] {use.key}"
            if use.table == "patterns" and not any(log.samples["patterns"] for log in self.logs.values()) and not count:
                continue  # there was nothing to match
            if count:
                yield Finding("Patterns", "ok", "matched", subject, f"matched {plural(count, 'time')}: {use.text}")
                continue
            words = _WORD.findall(_SYNTAX.sub(" ", use.text).lower())
            quotes = self._near_misses(words, _HINTS.get(use.key, ()), NEAR_MISSES, table=use.table)
            quotes = () if use.key == "error" else quotes
            yield Finding("Patterns", "note", "never-matched", subject, f"never matched: {use.text}", quotes=quotes)

    def _check_polls(self) -> Iterator[Finding]:
        """Yields a note if any poll timed out or printed too much output."""
        if hosts := [host for host, log in self.logs.items() if log.unanswered_polls]:
            count = sum(log.unanswered_polls for log in self.logs.values())
            message = f"{plural(count, 'poll')} on {join_names(hosts)} timed out or printed too much output"
            remedy = (
                "If a running server does not answer polls for a long time, the run is inconclusive. Poll a status "
                "that is available even without a leader."
            )
            yield Finding("Patterns", "note", "poll-unanswered", "[poll] command", message, remedy)

    def _check_epochs(self) -> Iterator[Finding]:
        """Yields a note if a follower names a leader for an epoch in which that leader never reported.

        The `unique-leader` guarantee cannot see such a leader.
        """
        if not self._complete or any(len(log.lines) == KEPT_MAX for log in self.logs.values()):
            return
        leading = [(host, state) for host, log in self.logs.items() for state in log.states if state.role == "LEADING"]
        led = {(host, state.group, state.epoch) for host, state in leading}
        word = self._profile.words.epoch
        for log in self.logs.values():
            for line in log.lines:
                for state in (one for one in line.reports if isinstance(one, StateReport) and one.role == "FOLLOWING"):
                    leader = self._hosts.get(state.leader or "")
                    if leader and state.epoch is not None and (leader, state.group, state.epoch) not in led:
                        message = (
                            f"follows {leader} in {word} {state.epoch}, but {leader} never reports being leader in "
                            f"that {word}"
                        )
                        remedy = (
                            f"Either the patterns miss the leader's log line, or this {word} was only proposed, as in "
                            "a pre-vote."
                        )
                        yield Finding("Patterns", "note", "epoch-not-led", log.host, message, remedy, (line.text,))
                        return

    def _check_inferred_epochs(self) -> Iterator[Finding]:
        """Yields a note if a leader's epoch had to be inferred because its line has none."""
        states = [state for log in self.logs.values() for state in log.states if state.established]
        if inferred := sum(bool(state.extra.get("epoch_inferred")) for state in states):
            word = self._profile.words.epoch
            message = (
                f"the {word} of {plural(inferred, 'leader')} had to be inferred, so two leaders in one {word} would "
                "make a run inconclusive instead of failing it"
            )
            remedy = f"Capture the {word} in the `leads` pattern itself, or use a two-line pattern."
            yield Finding("Patterns", "note", "epoch-inferred", "leads", message, remedy)

    def _check_events(self) -> Iterator[Finding]:
        """Yields a finding for each trigger event: how often it was seen, or the lines that came close."""
        for name, lines in self._events.items():
            if count := sum(log.events[name] for log in self.logs.values()):
                yield Finding("Events", "ok", "event-seen", name, f"seen {plural(count, 'time')}")
            else:
                words = _WORD.findall(" ".join(part for line in lines for part in line).lower())
                quotes = self._near_misses(words, (), NEAR_MISSES) if self._from_file else ()
                remedy = (
                    "This check writes too little data to trigger a snapshot. Declare the server's snapshot threshold "
                    "under [lowest_thresholds], and try `run --low-thresholds`."
                    if name == "snapshot"
                    else ""
                )
                yield Finding("Events", "note", "event-never-seen", name, "never seen", remedy, quotes)

    def _near_misses(
        self, words: Sequence[str], hints: Sequence[str], count: int, *, table: str = "patterns"
    ) -> tuple[str, ...]:
        """Returns up to `count` sample lines that a pattern may have been meant to match.

        Lines are ranked by how many `words` they contain, then by how many `hints`, and then shortest first.
        """
        samples = {form: text for log in self.logs.values() for form, text in log.samples[table].items()}

        def score(text: str) -> tuple[int, int]:
            lower = text.lower()
            return sum(word in lower for word in set(words)), sum(hint in lower for hint in hints)

        scores = {text: score(text) for text in samples.values()}
        close = [
            text
            for text, (hits, hinted) in scores.items()
            if table != "patterns" or hinted or 2 * hits > len(set(words))
        ]
        return tuple(sorted(close, key=lambda text: (scores[text], -len(text)), reverse=True)[:count])


def _names_in(report: ServerReport) -> list[str]:
    """Returns the server names in a state report: its leader, and the candidate that it voted for."""
    if not isinstance(report, StateReport):
        return []
    return [name for name in (report.leader, report.granted and report.granted.leader) if name]


def _wrapped(text: str, width: int = 200) -> tuple[str, ...]:
    """Splits the beginning of a poll's output, which may be one long line of JSON, into lines of this width."""
    line = " ".join(text.split())
    return tuple(line[start : start + width] for start in range(0, min(len(line), LAST_LINES * width), width))
