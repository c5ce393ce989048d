"""Reads the production logs of a TOML system, for `onethrone import`.

The patterns of `[imports]` and `[patterns]` go to the same `PatternLogParser` as in a run. But there are
no polls, and no server is known in advance. So a report names other servers as the log does, and `[imports]` has keys
for what a run knows by itself: who wrote a line, which names belong together, and when a process started.

The rules:

1.  Patterns see a line without the envelope that a log collector added. A JSON line is rewritten as
    `[LEVEL] logger: message: key=value ...` if more patterns match that form, which is how most loggers write text.
2.  A placeholder such as `{id}` stands for the name of the server that wrote the log, and never for any other server.
3.  Lines may be missing. If the lines of a multi-line pattern are over GAP_MAX_S apart, the epoch is only inferred.
4.  A `hears` line names a leader at second hand, and may be late. It never begins or ends a leadership, but a leader
    that steps down right afterward follows the server that the line named. If a leader hears of another leader,
    that is the symptom `other-leader`, unless it may be old news from before its own election.
5.  Each group has a state of its own. A line that names no group is about all of them. A group may start while
    others run, so its start is a new process only if it is the first, or if the server still led that group.
6.  A server may log a vote before it has stored it. So votes are reported only if the file guarantees `votes`.
7.  On a line of `remembers`, a server names a leader only if the epoch is higher than any that it has named before,
    or if its log begins with this start.
8.  If the system logs a periodic `contact` line, any other line about the state is reported after a silence, even if
    the state is unchanged. So is each timeout of a server without a leader, which may have had a leader in between.
9.  A line of `echoes` may be late. It gives a state only in an excerpt that has had no other line about the state.
10. A line of `misses` shows a request that found no leader. It clears a follower's leader, unless that leader is so
    new that the request may have begun before its election.
11. A line of `sees` shows the leader at work, although its lock may be free. A line of `no_leader` just after it does
    not count. Its report is marked, so that the importer also retracts a loss of that leader just before it.
12. A line of `unrelated` has no symptom, whatever else it matches. RE2 has no lookahead that could say so.

>>> from onethrone.harness.systems.logs.log_layout import message
>>> reader = built_in()["kraft"].reader("1")
>>> line = "INFO Completed transition to Leader(localId=1, epoch=8, epochStartOffset=100) from CandidateState(...)"
>>> [(report.role, report.epoch) for report in reader.read(Record(line, message(line)), HostTime())]
[('LEADING', 8)]
"""

from __future__ import annotations

import math
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache, cached_property
from pathlib import Path
from typing import cast

from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.systems.logs import log_formats
from onethrone.harness.systems.logs.log_formats import (
    SEEN_AT_WORK,
    SEEN_S,
    LogFormatFiles,
    Record,
    Report,
    Symptom,
    SymptomKind,
)
from onethrone.harness.systems.logs.log_parsing import (
    LINE_MAX,
    ErrorLimiter,
    go_duration_s,
    is_wildcard_address,
    signature_of,
)
from onethrone.harness.util.formats import toml
from onethrone.plugins.system_files import catalog, patterns, placeholders, schema
from onethrone.plugins.system_files.commands_on_host import PREFIX
from onethrone.plugins.system_files.heartbeats import Heartbeats
from onethrone.plugins.system_files.log import PatternLogParser
from onethrone.plugins.system_files.names import UNNAMED, OwnNames
from onethrone.plugins.system_files.patterns import Captures, PatternSet
from onethrone.plugins.system_files.state import NAME_MAX, ROLE_KEYS, Update
from onethrone.plugins.system_files.tables import Patterns, SystemFile
from onethrone.systems import (
    GroupCreated,
    HostTime,
    ProcessStarted,
    ProcessStopped,
    StateReport,
    UnreadableLine,
)

GAP_MAX_S = 60
"""Maximum seconds between the lines of one election."""
STEP_DOWN_S = 2
"""Maximum seconds from when a leader hears of its successor until it steps down."""
LATE_S = 10
"""Requests that began without a leader may fail for this long after an election."""
LATENESS = 1.25
"""A timeout may fire later than the logged duration by this factor. MongoDB adds up to 15% at random."""
GROUPS_MAX = 200
"""Maximum number of groups in one server's log."""
RECENT_MAX = 8
"""Number of lines without a group that are kept for the next new group."""
NAMES_MAX = 1000
"""Maximum number of reported names that are remembered, so that they are not reported again."""

_STATE_KEYS = (*ROLE_KEYS, "epoch", "votes")
_NOTE_KEYS = ("alias", "writer", "cluster", "version", "group", "started", "stopped", "hears", "error")
_MARK_KEYS = ("remembers", "echoes", "misses", "sees", "no_leader", "unrelated")
_LEADER_NAMING_KINDS = ("led-before", *log_formats.NAMING_KINDS)
"""The kinds of symptom that only name a leader. Of all other kinds, a line gets only the first that matches."""
_SERVER_PLACEHOLDER = re.compile(r"(?<!\$)\{(host|sid|index|address)\}")
_CLUSTER_PLACEHOLDER = re.compile(r"(?<!\$)\{(first|count|peers|others|programs)\}")
_HEX_ID, _IP_ADDRESS = re.compile(r"[0-9a-f-]{16,}"), re.compile(r"\d+(\.\d+){3}(:\d+)?")


def load(path: Path, run_as: str = "") -> FileLogFormat:
    """Reads a system file, and returns its log format. Raises UsageError.

    `run_as` is the name under which a run can start the system. The default is the file's path.
    """
    file = schema.read_for_import(path)
    return FileLogFormat(file, run_as=(run_as or str(path.resolve())) if file.start else "")


def built_in() -> dict[str, FileLogFormat]:
    """Returns the log formats of the catalog, by name.

    If the system file of the same name uses the log format, the patterns of that file are included.
    """
    return _read_formats(tuple(catalog.log_formats().items()))


@cache
def _read_formats(paths: tuple[tuple[str, Path], ...]) -> dict[str, FileLogFormat]:
    formats = {}
    for name, path in paths:
        system = catalog.systems().get(name)
        if system and toml.read(system, noun="system file").get("log_format") == name:
            file = schema.read_for_import(system)
        else:
            file = schema.read_for_import(path)
        formats[name] = FileLogFormat(file, run_as=name if system else "")
    for name, path in paths:
        if base := toml.read(path, noun="log format").get("log_format"):
            formats[base].variants.append(formats[name])
    return formats


def of_servers() -> dict[str, FileLogFormat]:
    """Maps each catalog system to its log format, unless a built-in format already covers its servers' logs."""
    return _read_server_formats(tuple(catalog.systems().items()))


@cache
def _read_server_formats(paths: tuple[tuple[str, Path], ...]) -> dict[str, FileLogFormat]:
    files = {name: schema.read_for_import(path) for name, path in paths if _logs_its_leader(path)}
    others = [name for name, file in files.items() if name not in built_in() or name in file.imports.decided_by]
    return {name: FileLogFormat(files[name], run_as=name) for name in others}


def polled_systems() -> set[str]:
    """Returns the catalog systems whose roles come only from a poll. Any log format of theirs is only for imports."""
    return {name for name, path in catalog.systems().items() if not _logs_its_leader(path)}


def _logs_its_leader(path: Path) -> bool:
    """Returns False for a system whose roles come only from a poll. Its servers cannot be recognized by their logs."""
    document = toml.read(path, noun="system file")
    return "log_format" in document or any("leads" in document.get(table, {}) for table in ("patterns", "imports"))


class FileLogFormat:
    """The log format that the patterns of a system file describe. Implements `LogFormat`.

    `run_as` is the `--system` value that runs the system, or empty if the file cannot start a server.
    """

    def __init__(self, file: SystemFile, run_as: str) -> None:
        own, shared = file.imports.by_key(), file.log_patterns
        self.sources = {key: (*own.get(key, ()), *shared.get(key, ())) for key in own | shared}
        """The alternative patterns of each key: first from `[imports]`, then from `[patterns]`."""
        self.file = file
        self.variants: list[FileLogFormat] = []
        """The formats that extend this one. This format does not recognize a line that one of them recognizes."""
        self.name, self.title, self.run_as = file.name, file.title or file.name, run_as
        self.standing_leader, self.has_quorum = file.imports.standing_leader, file.imports.quorum
        self.decided_by, self.is_sharded = file.imports.decided_by, file.imports.sharded
        self.words = Vocabulary(
            file.epoch_word, file.leader_word, file.follower_word, f"looking for a {file.leader_word}"
        )
        epochs = (source for key in ("leads", "no_leader", "epoch") for source in self.sources.get(key, ()))
        is_enforced = not file.guarantees or "unique-leader" in file.guarantees
        self.has_epochs = is_enforced and any(patterns.captures(source, "epoch") for source in epochs)

    def pattern_set(self, keys: Iterable[str], identity: str | None = None) -> PatternSet:
        """Compiles the patterns of these keys for the server `identity`. Without one, placeholders match any word."""
        values = _placeholder_values(self.file, identity or "1")

        def fill(text: str, quote: Callable[[str], str]) -> str:
            if quote is patterns.escape:
                text = _CLUSTER_PLACEHOLDER.sub(".*?", text)
                if not identity:
                    return placeholders.fill(text, values, lambda _: r"\S+")
            return placeholders.fill(text, values, quote)

        sources: dict[str, Patterns] = {key: self.sources[key] for key in keys if key in self.sources}
        return PatternSet("patterns", sources, fill)

    @cached_property
    def _own_lines(self) -> PatternSet:
        """The patterns that identify a line as this system's: `recognize`, or by default those for the state."""
        return self.pattern_set(["recognize"] if "recognize" in self.sources else _STATE_KEYS)

    @cached_property
    def _writers(self) -> PatternSet:
        """The `writer` patterns, which capture the name of the server that wrote a line."""
        return self.pattern_set(["writer"])

    def recognizes(self, record: Record) -> bool:
        """Returns True if a log record looks like this system's, and not like one of its variants'."""
        if not _matchable_text(record, self._own_lines):
            return False
        return not any(variant.recognizes(record) for variant in self.variants)

    def writer(self, record: Record) -> str | None:
        """Returns the name of the server that wrote a log record, or None if the record does not show it."""
        text = _matchable_text(record, self._writers)
        if not text:
            return None
        return _captured(self._writers.match_answer(text), "writer", "alias") or None

    def reader(self, identity: str) -> PatternReader:
        """Returns a new reader for the log of the server named `identity`."""
        return PatternReader(self, identity)


def _placeholder_values(file: SystemFile, identity: str) -> dict[str, str]:
    """Returns the values of the placeholders for the server named `identity`, which wrote the log.

    By default, each value is the name itself. If the name has the form of the file's `id`, as `node-2` does for
    `node-{sid}`, the values are taken from its parts.
    """
    values = dict.fromkeys(("host", "sid", "index", "address"), identity)
    parts = _SERVER_PLACEHOLDER.split(file.id)
    # `parts` alternates between literal text and the names of placeholders, so 5 parts have two placeholders.
    form = "".join("(.+)" if index % 2 else re.escape(part) for index, part in enumerate(parts))
    match = re.fullmatch(form, identity) if len(parts) <= 5 else None
    known = dict(zip(parts[1::2], match.groups(), strict=True)) if match else {}
    values |= known
    if "index" in known and re.fullmatch("[0-9]{1,9}", known["index"]):
        values["sid"] = known.get("sid", str(int(known["index"]) + 1))
    elif re.fullmatch("[0-9]{1,9}", values["sid"]):
        values["index"] = str(int(values["sid"]) - 1)
    return values | {"id": placeholders.fill(file.id, values)}


def _matchable_text(record: Record, wanted: PatternSet) -> str:
    """Returns the text of a record to match against the `wanted` patterns, or "" if none of them can match.

    A JSON record is rewritten as a text line if more patterns can match that form. Onethrone's own records are removed.
    """
    line = record.line.partition(PREFIX)[0]
    count = wanted.count_candidates(line)
    if record.fields and line:
        fields = [f"{name}={value}" for name, value in record.fields.items() if type(value) in (str, int, float)]
        text = f"[{(record.level or '').upper()}] {record.context}: {record.message}: "
        text += " ".join([field for field in fields if field[0] != "@"])
        if wanted.count_candidates(text) > count:
            line, count = text, 1
    return line.encode(errors="replace").decode() if count else ""  # RE2 takes no lone surrogates


class PatternReader:
    """Turns the lines of one server's imported log into reports, using a system file. Implements `MessageReader`."""

    def __init__(self, log_format: FileLogFormat, identity: str) -> None:
        self._format, self._identity = log_format, identity
        values = _placeholder_values(log_format.file, identity)
        own = [placeholders.fill(name, values) for name in (log_format.file.id, *log_format.file.aliases)]
        self._names = OwnNames(identity, own)
        self._all = log_format.pattern_set(log_format.sources.keys() - {"recognize"}, identity)
        self._states = log_format.pattern_set(_STATE_KEYS, identity)
        self._notes = log_format.pattern_set([*_NOTE_KEYS, *_MARK_KEYS, *patterns.SYMPTOM_FIELDS], identity)
        self._members = log_format.pattern_set(["names"], identity)
        self._has_groups = "group" in log_format.sources
        self._reports_votes = "votes" in log_format.file.guarantees and not self._has_groups
        self._errors = ErrorLimiter()
        self._version = ""
        """The version that a startup banner has named, for the next `ProcessStarted`. Empty if there is none."""
        self._has_started = False
        self._start_without_version: HostTime | None = None
        self._reported: set[log_formats.ServerNames] = set()
        self._parsers: dict[str | None, PatternLogParser] = {} if self._has_groups else {None: self._parser()}
        self._last: dict[str | None, StateReport] = {}
        """The latest report of each group, without its time."""
        self._hearsay: dict[str | None, tuple[str, HostTime]] = {}
        self._rivaled: set[str | None] = set()
        """The groups in which this server has heard of another leader, and has not changed its own state since."""
        self._recent: deque[str] = deque(maxlen=RECENT_MAX)
        self._line = ""
        self._remembers = False
        """Whether the current line matches `remembers`, so that the leader it names may be outdated."""
        self._epoch: int | None = None
        """The latest epoch in any state of this server."""
        self._state_line_at: HostTime | None = None
        """When the latest line about the state was logged."""
        self._heard_at: HostTime | None = None
        """When a `hears` line last named the leader that this server follows."""
        self._needs_echoes = True
        self._changed_at: HostTime | None = None
        self._sees = False
        """Whether the current line matches `sees`, which shows the leader working."""
        self._seen_at: HostTime | None = None
        """When the latest line of `sees` was logged."""
        self._heartbeats = Heartbeats() if "contact" in log_format.sources else None

    def _parser(self) -> PatternLogParser:
        """Creates the parser that tracks the server's state in one group."""
        log, nothing = self._format.pattern_set(_STATE_KEYS, self._identity), PatternSet("poll", {})
        return PatternLogParser(self._identity, self._names, log, nothing, nothing, started=True)

    def read(self, record: Record, at: HostTime) -> Iterable[Report]:
        """Returns the reports for the next record of the log, which was written at the time `at`."""
        text = _matchable_text(record, self._all)
        reports = list(self._read(text, record.line[:LINE_MAX], at)) if text else []
        return self._heartbeats.read(record, at, reports) if self._heartbeats else reports

    def _read(self, text: str, line: str, at: HostTime) -> Iterator[Report]:
        """Yields all reports for one line: names, a start or stop, symptoms, errors and state changes.

        `text` is the form of the line that patterns match, and `line` is the form that reports quote.
        """
        notes = self._notes.match_line(text)
        group = "/".join(filter(None, (_captured(notes, "group", field) for field in ("scope", "group")))) or None
        yield from self._read_names(text, notes, at)
        is_same_start = (
            "version" in notes and not self._last and _is_within(at, self._start_without_version, STEP_DOWN_S)
        )
        if "started" in notes and self._is_new_process(group) and not is_same_start:
            yield self._start(at)
        if group is not None and group not in self._parsers:
            if len(self._parsers) >= GROUPS_MAX:
                yield UnreadableLine(line, f"the log has more than {GROUPS_MAX} groups")
                return
            yield self._add_group(group)
        yield from self._read_symptoms(notes, line, group, at)
        if "error" in notes and "failover-failed" not in notes:
            yield from self._errors.report(at, signature_of(notes["error"]["message"]), line)
        if "no_leader" in notes and _is_within(at, self._seen_at, SEEN_S):
            return  # the leader was just seen working, so this line does not count
        self._sees = "sees" in notes
        if self._sees:
            self._seen_at = at
        self._remembers = "remembers" in notes and (self._epoch is not None or "started" not in notes)
        self._line = line
        self._forget_outdated_state(text, notes, group, at)
        self._needs_echoes &= "echoes" in notes or not self._states.count_candidates(text)
        if self._needs_echoes or "echoes" not in notes:
            yield from self._read_state(text, group, _captured(notes, "hears", "leader"), at)
        if "misses" in notes:
            yield from self._apply_missing_leader(group, at)
        if "stopped" in notes:
            self._restart()
            yield ProcessStopped(at)

    def _forget_outdated_state(self, text: str, notes: Mapping[str, Captures], group: str | None, at: HostTime) -> None:
        """Forgets a group's state if it may have changed unseen, so that even the same state is reported again.

        This applies to a line about the state after a long gap, in a log with heartbeats. It also applies to another
        timeout of a server without a leader.
        """
        is_news = "contact" in self._format.sources and "contact" not in notes and self._states.count_candidates(text)
        tries_again = "leader-timeout" in notes and group in self._last and self._last[group].role == "LOOKING"
        is_recent = _is_within(at, self._state_line_at) or _is_within(at, self._heard_at)
        if (tries_again or (is_news and not is_recent)) and group in self._last:
            del self._last[group]
            self._parsers[group].restart()

    def _read_symptoms(
        self, notes: Mapping[str, Captures], line: str, group: str | None, at: HostTime
    ) -> Iterator[Symptom | log_formats.ServerNames]:
        """Yields the symptoms among a line's matches (`notes`), and the name of any former leader in them."""
        if "unrelated" in notes:
            return
        kinds = [kind for kind in patterns.SYMPTOM_FIELDS if kind in notes]
        main_kind = next((kind for kind in kinds if kind not in _LEADER_NAMING_KINDS), None)
        for kind in kinds:
            if kind != main_kind and kind not in _LEADER_NAMING_KINDS:
                continue
            peer = _captured(notes, kind, "peer") or None
            if peer and is_wildcard_address(peer):
                peer = None
            if peer and kind in ("leader-timeout", "led-before"):
                yield from self._report_names_once(log_formats.ServerNames((peer,)))
            duration_s = _duration_s(notes[kind])
            longest_s = duration_s * LATENESS if duration_s and kind == "leader-timeout" else None
            yield Symptom(at, cast(SymptomKind, kind), line, peer, duration_s, group, longest_s)

    def _read_names(self, text: str, notes: Mapping[str, Captures], at: HostTime) -> Iterator[log_formats.ServerNames]:
        """Yields the new server names, cluster name and version in a line. `notes` has the patterns that it matched."""
        own = [name for key in ("alias", "writer") if (name := _captured(notes, key, "alias"))]
        cluster, version = _captured(notes, "cluster", "cluster"), _captured(notes, "version", "version")
        if version and not _is_within(at, self._start_without_version):
            self._version = version  # no recent start is missing its version, so it belongs to the next start
            if self._has_started:
                version = ""
        if own or cluster or version:
            yield from self._report_names_once(
                log_formats.ServerNames(tuple(own or [self._identity]), True, cluster, version)
            )
        for captures in self._members.match_repeatedly(text):
            names = [captures[field][:NAME_MAX] for field in patterns.IMPORT_FIELDS["names"] if field in captures]
            # Readable names come first, then IP addresses, then hexadecimal IDs.
            names.sort(key=lambda name: (bool(_HEX_ID.fullmatch(name)), bool(_IP_ADDRESS.fullmatch(name))))
            yield from self._report_names_once(log_formats.ServerNames(tuple(dict.fromkeys(names))))

    def _report_names_once(self, report: log_formats.ServerNames) -> Iterator[log_formats.ServerNames]:
        """Yields the report unless it was yielded before. If it is about this server, learns its names as aliases."""
        if report.is_self or any(name in self._names for name in report.names):
            for name in report.names:
                self._names.learn(self._identity, name)
        if report.names and report not in self._reported:
            if len(self._reported) >= NAMES_MAX:
                self._reported.clear()
            self._reported.add(report)
            yield report

    def _is_new_process(self, group: str | None) -> bool:
        """Returns True if a `started` line for this group means that the whole process has started.

        A group can also start within a running process. So its line counts only if no state is known yet, or if the
        server was still the leader of that group.
        """
        return group is None or not self._last or (group in self._last and self._last[group].role == "LEADING")

    def _start(self, at: HostTime) -> ProcessStarted:
        """Resets the reader for a new process, and returns its `ProcessStarted`, with the version if that is known."""
        self._restart()
        version, self._version, self._has_started = self._version, "", True
        self._start_without_version = None if version else at
        return ProcessStarted(at, {"version": version} if version else {})

    def _restart(self) -> None:
        """Forgets the states, the partial matches and the reported names of the previous process."""
        for memory in (self._last, self._hearsay, self._recent, self._reported):
            memory.clear()
        self._notes.reset()
        for parser in self._parsers.values():
            parser.restart()

    def _add_group(self, group: str) -> GroupCreated:
        """Starts to track a new group, and returns its `GroupCreated` report.

        Recent lines that name no group are replayed for it, because its first election may have begun with them.
        """
        parser = self._parsers[group] = self._parser()
        for text in self._recent:
            list(parser.parse(text))  # only to update the parser's state; the reports are dropped
        return GroupCreated(group, [self._identity])

    def _read_state(self, text: str, group: str | None, hearsay: str, at: HostTime) -> Iterator[Report]:
        """Applies a line to the state of `group`, or of every group if that is None, and yields the changes.

        `hearsay` is the leader that a `hears` pattern captured in the line, or empty.
        """
        is_state_line = self._states.count_candidates(text) > 0
        if is_state_line:
            self._check_gap(at)
            if group is None:
                self._recent.append(text)
        groups: Iterable[str | None] = self._parsers if group is None else [group]
        for name in groups:
            parser = self._parsers[name]
            if is_state_line:
                for report in parser.parse(text):
                    if isinstance(report, StateReport):
                        yield from self._store_state(report, name, at)
                    else:
                        yield report
            if hearsay and not (is_state_line and any(update.role for update in parser.updates)):
                self._hearsay[name] = (hearsay, at)
                yield from self._report_rival(name, hearsay, at)
            yield from self._apply_hearsay(name, at)

    def _report_rival(self, group: str | None, leader: str, at: HostTime) -> Iterator[Report]:
        """Yields the symptom `other-leader` if this server leads, and a `hears` line has just named another server.

        If a later line names this server again, its leadership is reported again.
        """
        last, named = self._last.get(group), self._names.resolve(leader, self._identity)
        if last is None or last.role != "LEADING" or named in (None, UNNAMED):
            return
        if named == self._identity:
            if group in self._rivaled:
                self._rivaled.remove(group)
                yield replace(last, at=at, group=group, extra={**last.extra, "reason": self._line})
        elif not (self._format.has_quorum and _is_within(at, self._changed_at, LATE_S)):
            self._rivaled.add(group)
            yield from self._report_names_once(log_formats.ServerNames((leader,)))
            yield Symptom(at, "other-leader", self._line, leader, group=group)

    def _check_gap(self, at: HostTime) -> None:
        """Records the time of a line about the state. After a long gap, stops trusting the lines before the gap.

        Lines may be missing in the gap. So the recent lines are dropped, and partial matches are marked as interrupted.
        """
        before, self._state_line_at = self._state_line_at, at
        if not _is_within(at, before):
            self._recent.clear()
            for parser in self._parsers.values():
                parser.log.skip()

    def _apply_hearsay(self, group: str | None, at: HostTime) -> Iterator[StateReport]:
        """Makes a server that is not leader follow the leader that a `hears` line just named, and yields the change."""
        if group not in self._hearsay or (group in self._last and self._last[group].role == "LEADING"):
            return
        leader, heard_at = self._hearsay.pop(group)
        named = self._names.resolve(leader, self._identity)
        if named not in (None, self._identity) and _is_within(at, heard_at, STEP_DOWN_S):
            self._heard_at = at
            for report in self._parsers[group].apply(Update(("hears",), "follows", leader)):
                if isinstance(report, StateReport):
                    yield from self._store_state(report, group, at)

    def _apply_missing_leader(self, group: str | None, at: HostTime) -> Iterator[StateReport]:
        """Marks the server as having no leader after a request found none (`misses`), and yields the change.

        This applies only if no state is known, or if the server follows a leader and has not changed state within
        LATE_S.
        """
        last, is_late = self._last.get(group), _is_within(at, self._changed_at, LATE_S)
        if group in self._parsers and (last is None or (last.role == "FOLLOWING" and last.leader and not is_late)):
            for report in self._parsers[group].apply(Update(("misses",), "no_leader")):
                if isinstance(report, StateReport):
                    yield from self._store_state(report, group, at)

    def _store_state(self, report: StateReport, group: str | None, at: HostTime) -> Iterator[StateReport]:
        """Stores a parser's report as the state of `group`, and yields it if the state changed or it has a new vote.

        A leader or an epoch that the line does not reliably show is removed first. The yielded report has the time
        `at`.
        """
        state, last = replace(report, granted=None), self._last.get(group)
        vote = report.granted if self._reports_votes else None
        if state.leader == UNNAMED:
            state = replace(state, leader=None)
        if vote is not None and vote.leader == UNNAMED:
            vote = None
        if last is not None and last.role == state.role == "FOLLOWING" and (state.leader, state.epoch) == (None, None):
            state = last  # a bare "I am a follower" does not clear the known leader or epoch
        if self._remembers and state.role == "FOLLOWING" and (state.epoch or 0) <= (self._epoch or math.inf):
            state = replace(state, leader=None, extra={**state.extra, "remembered": True})
        self._epoch = report.epoch or self._epoch
        if state.role == "FOLLOWING" and state.leader is None:  # the epoch may be one that it is about to propose
            state = replace(state, epoch=None)
        self._last[group] = state
        if last is not None and last.role == "LEADING" and state.role != "LEADING":
            self._notes.reset()  # multi-line matches that began while the server was leader no longer apply
        if state != last or vote is not None:
            self._changed_at = at
            self._rivaled.discard(group)
            lost_leadership = state.role == "LOOKING" and (last is None or last.role == "LEADING")
            extra = {**state.extra, "reason": self._line} if lost_leadership or state.established else state.extra
            if self._sees:
                extra = {**extra, SEEN_AT_WORK: True}
            yield replace(state, at=at, granted=vote, group=group, extra=extra)


def _is_within(at: HostTime, before: HostTime | None, within_s: float = GAP_MAX_S) -> bool:
    """Returns True if `before` is not None, and is at most `within_s` seconds away from `at`."""
    return before is not None and abs((at.wall_ns or 0) - (before.wall_ns or 0)) <= within_s * 1e9


def _captured(matches: Mapping[str, Captures], key: str, field: str) -> str:
    """Returns the value that the pattern `key` captured for `field`, truncated to NAME_MAX, or "" if there is none."""
    return matches[key].get(field, "")[:NAME_MAX] if key in matches else ""


def _duration_s(captures: Captures) -> float | None:
    """Returns the captured `ms` or `duration` (such as `2.5`, `500ms` or `1m2.5s`) in seconds, or None."""
    text = f"{captures['ms']}ms" if "ms" in captures else captures.get("duration", "")
    return go_duration_s(f"{text}s" if text[-1:].isdigit() else text)


class TomlLogFormats(LogFormatFiles):
    """The log formats in system files and `log.toml` files."""

    def installed(self) -> list[FileLogFormat]:
        """Returns the formats in the folders that come with plug-ins."""
        return list(built_in().values())

    def load(self, path: Path, run_as: str) -> FileLogFormat | None:
        """Reads a TOML file. Raises UsageError."""
        return load(path, run_as) if path.name.lower().endswith(".toml") else None
