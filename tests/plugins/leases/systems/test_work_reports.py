"""From a candidate's lines to reports, with time passed in: matching, dating, buffering and folding."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable
from typing import Any

import pytest

from onethrone.checker.history.op import Op, encode
from onethrone.harness.runs.servers.intake import BEFORE_STOP_NS, ReportOrder
from onethrone.harness.systems.reports import OpReport, ReportedError, UnreadableLine
from onethrone.plugins.leases.systems import work_reports
from onethrone.plugins.leases.systems.work_reports_on_host import (
    SECOND,
    WORDS,
    CandidateEvent,
    EventTimestamper,
    MarkerMatcher,
    WorkReportCollapser,
    strip_escapes,
)
from onethrone.plugins.system_files.commands_on_host import PREFIX

MS = 1_000_000
TICK_MS = 20


class Reader:
    """A reader that is never late, unless a test says so.  Times are in milliseconds."""

    def __init__(self, lease_s: float = 4) -> None:
        self.records: list[dict[str, Any]] = []
        self.heartbeats: list[int] = []
        self.folder = WorkReportCollapser(self._emit, lease_s)
        self.dater = EventTimestamper(self.folder, self._emit, self.heartbeats.append)
        self.now_ms = 0

    def _emit(self, **record: Any) -> None:
        self.records.append(record)

    def wait(self, until_ms: int) -> None:
        for now_ms in range(self.now_ms + TICK_MS, until_ms, TICK_MS):
            self.now_ms = now_ms
            self.dater.tick(now_ms * MS)
            self.folder.tick(now_ms * MS)

    def lines(self, times_ms: Iterable[int], kind: str = "act", token: int | None = None, awake: bool = True) -> None:
        for at_ms in times_ms:
            if awake:
                self.wait(at_ms)
            self.dater.add(CandidateEvent(kind, self.now_ms * MS, at_ms * MS, token))
        self.now_ms = at_ms

    def end(self) -> list[dict[str, Any]]:
        self.dater.flush()
        self.folder.interrupt()
        return [record for record in self.records if "f" in record]

    def times_ms(self) -> list[int]:
        return [record["until_ns"] // MS for record in self.end()]

    @property
    def refused(self) -> bool:
        return any("buffered" in record for record in self.records)


@pytest.mark.parametrize(
    ("line", "tokens"),
    [
        ("ACT", {"act": None}),
        ("\x1b[1;32m ACT 007 \x1b[0m\r", {"act": 7}),
        ("LEAD 0xFF", {"lead": 255}),
        (f"ACT {2**64 - 1}", {"act": 2**64 - 1}),
        (f"ACT {-(2**63)}", {"act": -(2**63)}),
        ("WANT", {"want": None}),
        ("ACTIVE", {}),
        ("EXACT", {}),
        ("will ACT soon", {}),
    ],
)
def test_the_words_of_the_contract(line: str, tokens: dict[str, int | None]) -> None:
    assert MarkerMatcher(WORDS).match(strip_escapes(line)) == tokens


@pytest.mark.parametrize("line", [".ACT", "12:00 ACT", "retryingLEAD 7", "50% WANT"])
def test_a_word_after_other_output_is_an_error_unless_a_pattern_replaces_it(line: str) -> None:
    with pytest.raises(ValueError, match="on a line of its own"):
        MarkerMatcher(WORDS).match(line)
    assert MarkerMatcher({kind: [kind] for kind in WORDS}).match(line) == {}


@pytest.mark.parametrize("line", ["ACT None", "ACT 1.5", "LEAD 1 2", "ACT 1_0", "ACT \u0661", f"ACT {2**64}", "ACT 0x"])
def test_a_malformed_token_is_an_error(line: str) -> None:
    with pytest.raises(ValueError, match="not an integer"):
        MarkerMatcher(WORDS).match(line)


@pytest.mark.parametrize(
    ("key", "pattern", "problem"),
    [
        ("act", r"(?i)synced (?<token>[[:xdigit:]]+)\z", ""),
        ("act", "(?=x)", "not a valid RE2"),
        ("act", r"\pL", "valid in Python's re"),
        ("lead", "(?P<epoch>1)", "allowed: token"),
        ("want", "(?P<token>1)", "allowed: none"),
        ("lead", "one\ntwo", "a single line"),
        ("lead", {"when": "leader"}, "a single line"),
    ],
)
def test_a_pattern_must_work_on_the_hosts(key: str, pattern: object, problem: str) -> None:
    problems = list(work_reports.pattern_problems(key, pattern))
    assert [problem in text for text in problems] == ([True] if problem else [])


def test_only_the_first_work_report_after_a_pause_reaches_back_before_it() -> None:
    reader = Reader()
    reader.lines([100, 300, 500, 9000, 9200])
    assert [record["since_ns"] // MS for record in reader.end()] == [0, 80, 280, 480, 8980]


def test_a_work_report_says_how_long_its_line_may_have_waited_for_the_reader() -> None:
    reader = Reader()
    reader.lines([100])
    reader.lines([190], awake=False)
    assert [record["unread_ns"] // MS for record in reader.end()] == [20, 90]


def test_a_work_report_reaches_back_to_its_lead_and_a_want_only_to_its_own_line() -> None:
    reader = Reader()
    reader.lines([1000], "want")
    reader.lines([5000], "lead")
    reader.lines([5000], awake=False)
    assert [record["since_ns"] // MS for record in reader.end() if record["f"] != "lead"] == [980, 4980]


@pytest.mark.parametrize("flush_ms", [50, 450, 1000, 20_000])
@pytest.mark.parametrize("cut_line", [False, True])
def test_buffered_work_reports_lie_in_their_windows(flush_ms: int, cut_line: bool) -> None:
    """A hundred work reports a second.  Each token is the work's true time.  A buffer's last line may wait for the next
    one.
    """
    reader = Reader()
    late_ms = 10 * cut_line
    for at_ms in range(1000 + flush_ms, 2000 + 4 * flush_ms, flush_ms):
        reader.wait(at_ms)
        for token in range(at_ms - flush_ms + 10 - late_ms, at_ms + 10 - late_ms, 10):
            reader.dater.add(CandidateEvent("act", reader.now_ms * MS, at_ms * MS, token))
        reader.now_ms = at_ms
    assert all(record["since_ns"] <= record["token"] * MS <= record["until_ns"] for record in reader.end())
    assert reader.refused == (flush_ms >= 1000)
    assert bool(reader.heartbeats) != reader.refused


def test_a_buffer_that_arrives_in_pieces_is_one_burst() -> None:
    reader = Reader()
    for at_ms, count in ((9000, 1000), (9010, 1000), (9100, 1000), (9110, 1)):
        reader.lines([at_ms] * count)
    reader.wait(10_000)
    assert (reader.refused, reader.heartbeats, {record["since_ns"] for record in reader.end()}) == (True, [], {0})


def test_one_huge_first_burst_is_refused_at_once_and_a_small_one_when_it_repeats() -> None:
    huge, small = Reader(), Reader()
    for reader, count in ((huge, 1000), (small, 5)):
        reader.lines([1000] * count)
        reader.wait(2000)
    assert (huge.refused, small.refused) == (True, False)
    small.lines([2000] * 5)
    small.wait(3000)
    assert small.refused


def test_a_stalled_reader_and_a_loop_that_catches_up_are_no_buffering() -> None:
    reader = Reader()
    for start_ms in (0, 20_000, 40_000):
        reader.lines([start_ms + 1000, start_ms + 2000])
        reader.lines([start_ms + 9000] * 100)
        reader.lines([start_ms + 10_000])
        for stalled_ms in (13_000, 16_000):
            reader.lines([start_ms + stalled_ms] * 100, awake=False)
            reader.wait(start_ms + stalled_ms + 1000)
    assert not reader.refused


def test_the_work_reports_around_each_change_are_recorded() -> None:
    reader = Reader()
    reader.lines(range(100, 1001, 100))
    reader.lines(range(1100, 2001, 100), token=2)
    reader.lines([2050], "lead")
    reader.lines(range(2100, 3001, 100), token=2)
    reader.wait(4100)
    assert (reader.records[-1]["until_ns"], reader.records[-1]["last"]) == (3000 * MS, True)
    reader.lines(range(5100, 40_001, 100), token=2)
    assert reader.times_ms() == [
        *(100, 200, 300, 1000, 1100, 1200, 1300, 2000, 2050, 2100, 2200, 2300, 3000),
        *(5100, 5200, 5300, 35_300, 40_000),
    ]


def test_a_slow_steady_pace_is_folded_but_a_silence_longer_than_the_lease_never_is() -> None:
    slow, slower = Reader(lease_s=4), Reader(lease_s=1)
    for reader in (slow, slower):
        reader.lines(range(2000, 200_001, 2000))
    assert (len(slow.end()) < 15, len(slower.end())) == (True, 100)


def test_a_repeated_want_is_recorded_once() -> None:
    reader = Reader()
    reader.lines([100, 200], "want")
    reader.lines([300])
    reader.lines([400, 500], "want")
    assert reader.times_ms() == [100, 300, 400]


@pytest.mark.parametrize("seed", range(10))
def test_folding_accounts_for_every_work_report(seed: int) -> None:
    rng, records = random.Random(seed), []
    folder = WorkReportCollapser(lambda **record: records.append(record), 4)
    events, now_ns, token = [], 0, 1
    for _ in range(500):
        since_ns, now_ns = now_ns, now_ns + rng.choices((10, 300, 5000), (20, 20, 1))[0] * MS
        token += rng.random() < 0.02
        events.append(CandidateEvent("act", since_ns, now_ns, token))
        folder.tick(now_ns - rng.randrange(now_ns - since_ns))
        folder.add(events[-1])
    folder.interrupt()
    previous = -1
    for record in records:
        index = [event.until_ns for event in events].index(record["until_ns"])
        folded = events[previous + 1 : index]
        assert record.get("folded", 0) == len(folded)
        assert record.get("gap_ns", 0) == max((event.until_ns - event.since_ns for event in folded), default=0)
        assert not folded or {event.token for event in events[previous : index + 1]} == {record["token"]}
        previous = index
    assert previous == len(events) - 1


def test_ten_candidates_at_100_work_reports_a_second_add_less_than_a_megabyte_an_hour() -> None:
    minutes, reader, parser = 5, Reader(), work_reports.CandidateLogParser()
    reader.lines(range(10, minutes * 60_000, 10), token=2**63)
    reports = [report for record in reader.end() for report in parser.parse(PREFIX + json.dumps(record))]
    campaign_ns = 12 * 3600 * SECOND
    ops = [
        Op(10**6, campaign_ns, "n10", "info", report.f, dict(report.fields), 100 * campaign_ns, 10 * MS)
        for report in reports
        if isinstance(report, OpReport)
    ]
    assert sum(op.value.get("folded", 0) + 1 for op in ops) == minutes * 6000 - 1
    assert 10 * sum(len(encode(op)) for op in ops) * 60 / minutes < 500_000


def test_the_parser_tells_a_process_from_what_it_left_behind() -> None:
    parser = work_reports.CandidateLogParser(["^E "])
    work = {"f": "act", "since_ns": 6, "until_ns": 9}
    lines = [PREFIX + json.dumps(record) for record in ({"started": 1, "at_ns": 5}, work, {"exited": 0}, work)]
    _, own, orphan, error, damaged = (
        report for line in (*lines, "E lost", f"{PREFIX}{{") for report in parser.parse(line)
    )
    assert isinstance(own, OpReport)
    assert isinstance(orphan, OpReport)
    assert (own.process_ns, orphan.process_ns, own.fields) == (5, None, {"window_ns": 3})
    assert (type(error), type(damaged)) == (ReportedError, UnreadableLine)


@pytest.mark.parametrize(
    ("output", "code", "quoted"),
    [
        (["starting", "no such table", ""], 3, ["no such table"]),
        (["panic: nil map", "goroutine 1 [running]:", "main.main()"], 2, ["panic: nil map"]),
        (["bye"], 0, []),
        ([], 3, []),
    ],
)
def test_the_parser_quotes_the_line_that_explains_an_exit(output: list[str], code: int, quoted: list[str]) -> None:
    parser = work_reports.CandidateLogParser()
    started, exited = (PREFIX + json.dumps(record) for record in ({"started": 1}, {"exited": code}))
    reports = [report for line in ("of an earlier process", started, *output, exited) for report in parser.parse(line)]
    fields = [report.fields for report in reports if isinstance(report, OpReport)]
    assert [one["line"] for one in fields if one["kind"] == "fatal"] == quoted


def test_exceptions_are_errors_without_a_pattern() -> None:
    python = ["Exception in thread Thread-1 (work):", "Traceback (most recent call last):", '  File "a.py", line 1']
    errors = ["KeyError: 7", "panic: nil map", 'Exception in thread "main" java.io.IOException']
    parser = work_reports.CandidateLogParser()
    reports = [report for line in (*python, *errors, "KeyError: 8", "no panic: ok") for report in parser.parse(line)]
    assert [report.line for report in reports if isinstance(report, ReportedError)] == errors


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("2026-01-02 03:04:05,678 WARNING redis: timeout", "redis: timeout"),
        ('time=1 level=error msg="no lease"', "no lease"),
        ('{"level":"warn","ts":1,"msg":"retrying","error":"deadline exceeded"}', "deadline exceeded"),
        ("E0102 03:04:05.678 1 leaderelection.go:332] cannot renew", "cannot renew"),
        ("INFO finished without an error today", None),
        ("2026-01-02T03:04:05.678Z redis error: read ECONNRESET", "redis error: read ECONNRESET"),
        ("aborted: ExecutionError: no quorum", "aborted: ExecutionError: no quorum"),
        ("INFO recovered from the error: timeout", None),
        ("renewed, error: <nil>", None),
        ("clock error: 3ms", None),
        ("synced, max error: -1.5 µs, stratum 2", None),
        ("redis error: 5s deadline exceeded", "redis error: 5s deadline exceeded"),
        ("timeout error: 5s", "timeout error: 5s"),
        ("LockError: 500ms", "LockError: 500ms"),
        ("http error: 503", "http error: 503"),
    ],
)
def test_a_warning_is_a_symptom_and_no_error(line: str, message: str | None) -> None:
    reports = list(work_reports.CandidateLogParser().parse(line))
    assert [report.fields["line"] for report in reports if isinstance(report, OpReport)] == [message][: bool(message)]
    assert not any(isinstance(report, ReportedError) for report in reports)


def test_a_line_that_is_read_late_is_dated_before_the_stop_of_its_own_process() -> None:
    order = ReportOrder()
    order.on_stop(2 * SECOND)
    order.on_stop(4 * SECOND)
    late_ns = [order.time_past_stop(started * SECOND, 6 * SECOND) for started in (1, 3, 5)]
    assert late_ns == [4 * SECOND + BEFORE_STOP_NS, 2 * SECOND + BEFORE_STOP_NS, 0]
    assert order.time_past_stop(SECOND, SECOND + 1) == 0
