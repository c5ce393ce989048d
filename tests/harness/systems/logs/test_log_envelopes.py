"""A line gives the same record in every layout and behind every envelope."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from functools import reduce
from itertools import permutations

import pytest

from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import Timestamp
from onethrone.harness.systems.logs.log_timestamps import read_time, with_year

MS = 10**6
HOUR = 3_600_000 * MS
TEN = 1_930_384_800_000 * MS
"""2031-03-04 10:00:00 UTC."""
T = "2031-03-04 10:00:00,250"
Z = "2031-03-04T10:00:00.250Z"
THREAD = "Peer[myid=2](plain=[0:0:0:0:0:0:0:0]:2181)(secure=disabled)"

LAYOUTS = [
    ("log4j", f"{T} [myid:2] - WARN  [{THREAD}:o.a.Learner$Connector@384] - %s"),
    ("log4j", f"{T} [myid:] - WARN  [NIO Worker 1:Learner@1] - %s"),
    ("log4j", f"{T} - WARN  [{THREAD}:Learner@384] - %s"),
    ("log4j", f"{T} WARN org.apache.Learner: %s"),
    ("log4j", f"{T} WARN  [{THREAD}] quorum.Learner: %s"),
    ("log4j", f"{T} WARN  [{THREAD}] Learner:384 - %s"),
    ("log4j", f"{T}  WARN QuorumPeer:384 - %s"),
    ("log4j", f"{T} [{THREAD}] WARN  org.apache.Learner - %s"),
    ("log4j", f"{T} [myid:2] [a thread] WARN  Learner - %s"),
    ("log4j", f"{T} [WARN ] [{THREAD}] org.apache.Learner - %s"),
    ("log4j", f"{T} [WARN] [{THREAD}] org.apache.Learner - %s"),
    ("log4j", f"{T} WARN  [org.apache.Learner] ({THREAD}) %s"),
    ("log4j", f"{T} WARN [{THREAD}] org.apache.Learner %s"),
    ("log4j", f"{T} WARN [{THREAD}] %s"),
    ("log4j", f"{T} WARN %s"),
    ("log4j", f"{T} - raft.node - WARNING - %s"),
    ("log4j", f"{T} | WARN  | main | Learner | %s"),
    ("log4j", f"{T}  WARN 7 --- [           main] o.a.Learner     : %s"),
    ("log4j", f"[{T}][WARN ][o.a.Learner] %s"),
    ("log4j", f"WARN  [main] {T} Learner.java:384 - %s"),
    ("log4j", f"[WARN] {T} %s"),
    ("log4j", "04 Mar 2031 10:00:00,250 WARN  [main] (org.apache.Learner.run:384)  - %s"),
    ("log4j", "31/03/04 10:00:00,250 WARN quorum.Learner: %s"),
    ("kafka", f"[{T}] WARN %s (org.apache.Learner)"),
    ("kafka", f"{T} WARN %s (org.apache.Learner) [{THREAD}]"),
    ("python", f"{T} WARNING: %s"),
    ("capnslog", "2031-03-04 10:00:00.250000 W | etcdserver/api: %s"),
    ("raft", "raft2031/03/04 10:00:00.250 WARN: %s"),
    ("nats", "[7] 2031/03/04 10:00:00.250000 [WRN] %s"),
    ("nats", "2031/03/04 10:00:00.250000 [WRN] %s"),
    ("hclog", f"    {Z} [WARN]  agent.server.raft: %s"),
    ("hclog", "    2031/03/04 10:00:00.250 [WARN] raft: %s"),
    ("zap", f'{Z}\twarn\traft\tserver/raft.go:77\t%s\t{{"term": 7}}'),
    ("zap", "1.93038480025e+09\tWARN\t%s"),
    ("mongodb", "2031-03-04T11:00:00.250+0100 W  REPL     [replexec-1] %s"),
    ("redis", "9:X 04 Mar 2031 10:00:00.250 # %s"),
    ("logfmt", f'time="{Z}" level=warning msg="%s" term=7'),
    ("zap JSON", f'{{"level":"warn","ts":"{Z}","caller":"raft.go:77","msg":"%s"}}'),
    ("zap JSON", '{"level":"warn","ts":1930384800.25,"caller":"raft.go:77","msg":"%s"}'),
    ("hclog JSON", f'{{"@level":"warn","@message":"%s","@module":"raft","@timestamp":"{Z}","host":"a peer"}}'),
    ("mongodb JSON", f'{{"t":{{"$date":"{Z}"}},"s":"W",  "c":"REPL","ctx":"conn1","msg":"%s","attr":{{}}}}'),
    ("ECS JSON", f'{{"@timestamp":"{Z}","log.level":"WARN","message":"%s"}}'),
    ("JSON", f'{{"@timestamp":"{Z}","log":{{"level":"WARN"}},"message":"%s"}}'),
    ("logstash JSON", f'{{"@timestamp":"{Z}","message":"%s","logger_name":"a.B","level":"WARN"}}'),
    ("log4j2 JSON", '{"timeMillis":1930384800250,"level":"WARN","loggerName":"a.B","message":"%s"}'),
    (
        "log4j2 JSON",
        '{"instant":{"epochSecond":1930384800,"nanoOfSecond":250000000},"level":"WARN","loggerName":"a","message":"%s"}',
    ),
]
MESSAGES = ["LEADING - LEADER ELECTION TOOK - 7 MS", "Notification: my state:LOOKING; n.sid:2", "LOOKING", "a1 led (b)"]


def wrapped(**fields: object) -> str:
    return json.dumps(fields)


ENVELOPES: list[tuple[str, str, Callable[[str], str]]] = [
    ("", "", lambda line: line + "\r\n"),
    ("journal", "n1", lambda line: f"Mar  4 10:00:01 n1 server[7]: {line}"),
    ("journal", "n1", lambda line: f"Mar 04 10:00:01.000001 n1 start.sh: {line}"),
    ("journal", "n1", lambda line: f"2031-03-04T12:00:01+0200 n1 server[7]: {line}"),
    ("journal", "n1", lambda line: f"2031-03-04T12:00:01.000001+02:00 n1 server: {line}"),
    ("journal", "n1", lambda line: f"Tue 2031-03-04 11:00:01 CET n1 server.service[7]: {line}"),
    ("journal", "n1", lambda line: f"[  843.052611] n1 server[7]: {line}"),
    ("journal", "n1", lambda line: f"1930384801.000001 n1 server[7]: {line}"),
    ("journal", "", lambda line: f"Mar 04 10:00:01 server[7]: {line}"),
    ("journal", "n1", lambda line: f"Mär 04 10:00:01 n1 server[7]: {line}"),
    ("journal", "n1", lambda line: f"> 3月 04 10:00:01 n1 server[7]: {line}"),
    ("host prefix", "db-1", lambda line: f"[db-1] {line}"),
    ("Compose", "db", lambda line: f"    db | {line}"),
    ("journal JSON", "n1", lambda line: wrapped(MESSAGE=line, _HOSTNAME="n1", __REALTIME_TIMESTAMP="1930384801000000")),
    ("journal JSON", "", lambda line: wrapped(MESSAGE=list(f"\x1b[32m{line}".encode()))),
    ("syslog", "n1", lambda line: f"<30>Mar  4 10:00:01 n1 server[7]: {line}"),
    ("syslog", "n1", lambda line: f"<30>1 2031-03-04T10:00:01Z n1 server 7 - - {line}"),
    ("CRI", "", lambda line: f"2031-03-04T10:00:01.000000001Z stderr F {line}"),
    ("Docker", "", lambda line: wrapped(log=line + "\n", stream="stderr", time="2031-03-04T10:00:01Z")),
    ("Docker", "db-1", lambda line: wrapped(log=line, kubernetes={"pod_name": "db-1"})),
    ("JSON", "n1", lambda line: wrapped(message=line, host={"name": "n1"})),
    ("timestamps", "", lambda line: f"2031-03-04T10:00:01Z {line}"),
    ("timestamps", "", lambda line: f"Mar 4, 2031 @ 10:00:01.000\t{line}"),
    ("Compose", "db_1", lambda line: f"\x1b[36mdb_1   |\x1b[0m {line}"),
    ("Compose", "db-1", lambda line: f"\x1b[36mdb-1  | \x1b[0m{line}"),
    ("kubectl + timestamps", "db-1", lambda line: f"[pod/db-1/db] 2031-03-04T10:00:01.000000001Z {line}"),
    ("stern", "db-1", lambda line: f"db-1 db {line}"),
    ("stern", "db-1", lambda line: f"prod db-1 db {line}"),
    ("stern + timestamps", "db-1", lambda line: f"db-1 db 2031-03-04T10:00:01.000000001Z {line}"),
    ("host prefix", "n1", lambda line: f"n1: {line}"),
    ("grep", "n1/server", lambda line: f"n1/server.log:{line}"),
    ("grep", "n1.log.1", lambda line: f"n1.log.1:17:{line}"),
    ("line numbers", "", lambda line: f"17:{line}"),
    ("line numbers", "", lambda line: f"    17\t{line}"),
    ("line numbers", "", lambda line: f"\tLine    17: {line}"),
    ("timestamps", "", lambda line: f"2031-03-04 @ 10:00:01.000\t{line}"),
    ("logfmt", "", lambda line: f'time="{Z}" level=info msg={json.dumps(line)} component=db stream=stderr'),
    ("logfmt", "db-1", lambda line: f"stream=stderr time={Z} pod=db-1 log={json.dumps(line)}"),
    ("timestamps + prefix + Docker", "", lambda line: f"{Z}\tkubernetes.containers.{'db_' * 9}\t{wrapped(log=line)}"),
    ("zap JSON", "", lambda line: wrapped(level="info", ts=Z, caller="run.go:1", msg=line)),
    ("journal + Compose", "db-1", lambda line: f"Mar 04 10:00:01 n1 docker[7]: db-1  | {line}"),
]


@pytest.mark.parametrize(("layout", "template"), LAYOUTS)
def test_every_layout_in_every_envelope(layout: str, template: str) -> None:
    for message in MESSAGES:
        for envelope, source, wrap in ENVELOPES:
            line = wrap(template % message)
            record = parse_record(line)
            assert (record.message, record.level, record.layout) == (message, "warn", layout), line
            assert (record.envelope, record.source, record.line) == (envelope, source, template % message), line
            assert record.time is not None, line
            assert record.time.ns == TEN + 250 * MS, line


def test_envelopes_nest_in_any_order() -> None:
    line = "W0304 10:00:00.250000       7 a.go:1] x"
    wraps = {name: wrap for name, _, wrap in reversed(ENVELOPES) if name}
    del wraps["stern"], wraps["stern + timestamps"]  # plain words, which could be anything before another prefix
    orders = [*permutations(wraps, 2), ["logfmt", "CRI", "Docker", "journal", "zap JSON", "kubectl + timestamps"]]
    nested = {" in ".join(order): reduce(lambda text, name: wraps[name](text), order, line) for order in orders}
    assert [order for order, text in nested.items() if parse_record(text).line != line] == []


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (f"{T} INFO x", Timestamp(TEN + 250 * MS, MS, False)),
        ("raft2031/03/04 10:00:00 INFO: x", Timestamp(TEN, 1000 * MS, False)),
        ("2031-03-04T04:30:00-05:30 INFO x", Timestamp(TEN, 1000 * MS, True)),
        ("2031-03-04 10:00:00 CST INFO x", Timestamp(TEN, 1000 * MS, False)),
        # The envelope gives the zone and the year, and the server the digits.
        ("2031-03-04T10:00:09Z stdout F 2031-03-04 18:00:00,250 INFO x", Timestamp(TEN + 250 * MS, MS, True)),
        ("2031-03-04T10:00:09Z stdout F 9:X 04 Mar 15:45:00.250 # x", Timestamp(TEN + 250 * MS, MS, True)),
        ("2031-03-04T10:00:09Z stdout F I0304 10:00:00.250 7 a.go:1] x", Timestamp(TEN + 250 * MS, MS, True)),
        ("2031-03-04T10:00:09Z stdout F 12:00:00.250 [main] INFO x", Timestamp(TEN + 250 * MS, MS, True)),
        ("2031-03-04T10:00:00.000000001Z stdout F [7] [INF] x", Timestamp(TEN + 1, 1, True)),
        # A line that was collected late is in no other zone.
        (f"2031-03-04T10:20:00Z stdout F {T} INFO x", Timestamp(TEN + 250 * MS, MS, True)),
        (wrapped(message=f"{T} INFO x", time="2031-03-04T13:00:00Z"), Timestamp(TEN + 250 * MS, MS, False)),
        # An old log that a container prints has nothing to do with the container's time.
        (f"2031-04-04T10:00:00Z stdout F {T} INFO x", Timestamp(TEN + 250 * MS, MS, False)),
        ("  * 04.03.2031 10:00:00 INFO x  ", Timestamp(TEN, 1000 * MS, False)),
        (f'db[7]: {{"level":"info","ts":"{Z}","msg":"x"}}', Timestamp(TEN + 250 * MS, MS, True)),
        ("03/04/2031 10:00:00 INFO x", Timestamp((730 * 24 + 10) * HOUR, 1000 * MS, False, False, False)),
        ("INFO:raft.node:x", None),
        ("[7] [INF] x", None),
    ],
)
def test_a_time_says_what_the_log_does_not(line: str, expected: Timestamp | None) -> None:
    record = parse_record(line)
    assert (record.time, record.message) == (expected, "x")


def test_a_time_without_a_year_gets_one() -> None:
    leap_day, line = read_time("Feb 29 10:00:00"), "2031-01-01T00:00:01Z stdout F 9:X 31 Dec 23:59:59.000 # x"
    assert leap_day is not None
    assert not leap_day[0].has_year
    assert with_year(leap_day[0], 2031).ns == TEN - 72 * HOUR
    assert parse_record(line).time == parse_record("2030-12-31T23:59:59.000Z x").time


@pytest.mark.parametrize(
    "line",
    [
        "\tat org.apache.Learner.run(Learner.java:100)",
        "java.net.UnknownHostException: zk-c",
        "Caused by: java.io.EOFException",
        "panic: out of range",
        "built on 2031-03-04 10:00:00 UTC",
        "02:42:10:00:00:11 is gone",
        "2031-02-30 10:00:00 no such day",
        "9999-03-04 10:00:00 too late",
        "4294967296 bytes were free",
        "{not JSON}",
        "",
    ],
)
def test_other_lines_stay_as_they_are(line: str) -> None:
    record = parse_record(line)
    assert (record.message, record.time, record.source, record.envelope, record.layout) == (line, None, "", "", "")


@pytest.mark.parametrize("paste", ["    %s", "\t%s", "`%s`", "> %s", f"{Z}\t %s", "DB-02 %s"])
@pytest.mark.parametrize("line", ["[7] 2031/03/04 10:00:00.25 [INF] x", "9:X 04 Mar 2031 10:00:00.250 # x"])
def test_a_pasted_line_is_read(paste: str, line: str) -> None:
    record = parse_record(paste % line)
    assert (record.message, record.source) == ("x", "DB-02" if "DB" in paste else "")


def test_a_prefix_of_the_message_stays_in_it() -> None:
    assert parse_record(f"[{T}] INFO [Raft id=1] Completed (org.a.State)").message == "[Raft id=1] Completed"
    assert parse_record(f"{T} INFO [Raft id=1] Completed").message == "[Raft id=1] Completed"
    assert parse_record("Mar 04 10:00:00 n1 server[7]: raft.node: a1 elected").message == "raft.node: a1 elected"
    assert parse_record(f"{T} INFO: Lock owner: n3; I am n1").message == "Lock owner: n3; I am n1"


def test_json_that_was_cut_off_never_gives_a_part_of_a_value() -> None:
    fields = {"ts": Z, "msg": "became leader at term 12", "term": 12, "attr": {"term": 12}}
    line = json.dumps(fields)
    for end in range(2, len(line)):
        record = parse_record(line[:end])
        assert record.fields.items() <= fields.items()
        assert record.message in ("", fields["msg"])
    assert parse_record(line[:-1]).fields == fields


@pytest.mark.slow
@pytest.mark.parametrize("start", ["", f"{T} ", f"{T} INFO ", f"{T} INFO [", "time=", '{"a":'])
def test_no_line_makes_a_pattern_slow(start: str) -> None:
    for unit in (
        "(",
        "1",
        "[",
        "[a] ",
        "] ",
        '{"a":',
        "a.",
        "Aa",
        " ",
        "a | ",
        "| ",
        ' a="',
        " (a.b) [",
        "a - ",
        "a\t",
    ):
        line, began = start + unit * (50_000 // len(unit)) + "!)", time.process_time()
        parse_record(line)
        assert time.process_time() - began < 0.5, unit
