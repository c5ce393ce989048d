"""What ZooKeeper itself reports as wrong: seen among all that faults make it log, and shown with the verdict."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.cli.check import render
from onethrone.harness.report import write_report
from onethrone.harness.systems.logs.log_parsing import LENGTH_MAX, LINE_MAX, PER_SIGNATURE_MAX, SIGNATURES_MAX
from onethrone.harness.systems.reports import HostTime, ReportedError
from onethrone.plugins.zookeeper.log import ErrorDetector
from tests.checker.history_builder import good
from tests.plugins.zookeeper.log_lines import PEER, Server, vote

FOLLOWER = "QuorumPeer[myid={sid}](plain=[0:0:0:0:0:0:0:0]:2181)(secure=disabled):Follower"
NULL = 'java.lang.NullPointerException: Cannot read field "hdr" because "pif" is null'
SIGNATURE = "NullPointerException in Learner.syncWithLeader"
PLACE = "\tat org.apache.zookeeper.server.quorum.Learner.syncWithLeader(Learner.java:655)"


def log(server: Server, *lines: tuple[str, str, str] | str) -> list[str]:
    """The signatures after these lines: level, source and message, or a bare line."""
    before = len(server.reports)
    for line in lines:
        if isinstance(line, str):
            server.parse(line)
        else:
            level, source, message = line
            server.parse(server.line(source, message).replace(" - INFO ", f" - {level} ", 1))
    return [s.signature for s in server.reports[before:] if isinstance(s, ReportedError)]


def test_an_exception_that_is_no_fault_of_the_network_is_a_reported_error() -> None:
    server = Server(1)
    following = ("WARN", FOLLOWER, "Exception when following the leader")
    of_java = "\tat java.base/java.util.Objects.requireNonNull(Objects.java:208)"
    assert log(server, following, NULL, of_java, PLACE, PLACE) == [SIGNATURE]
    (reported,) = server.reports
    assert isinstance(reported, ReportedError)
    assert reported.line == NULL
    assert reported.at is not None
    assert reported.at.wall_ns is not None
    assert reported.at.wall_ns % 10**9 == 7_500_000, "of the line above it"
    assert log(server, following, NULL, ("INFO", PEER, "LOOKING")) == ["NullPointerException in Follower"], (
        "a JVM leaves out the places of an exception that comes often"
    )


def test_what_faults_make_it_log_all_day_is_none() -> None:
    server = Server(1)
    for exception in (
        "java.io.EOFException",
        "java.io.IOException: ZooKeeperServer not running",
        "java.net.SocketTimeoutException: Read timed out",
        "java.lang.InterruptedException: Timeout while waiting for epoch from quorum",
    ):
        for level in ("WARN", "ERROR"):
            assert (
                log(server, (level, FOLLOWER, "Exception when following the leader"), exception, "\tat x.y(Z.java:7)")
                == []
            )
    assert log(server, ("WARN", PEER, "PeerState set to LOOKING"), ("INFO", PEER, "LOOKING")) == []


def test_an_io_exception_is_reported_if_the_server_cannot_load_its_database() -> None:
    entry = ("ERROR", "main:QuorumPeer", "Unable to load database on disk")
    signatures = log(Server(1), entry, "java.io.EOFException", PLACE, ("INFO", PEER, "LOOKING"))
    assert signatures == ["EOFException in loading the database"]


def test_an_error_without_an_exception_and_a_warning_of_damaged_data_are_reported_errors() -> None:
    server = Server(1)
    lines = [
        ("ERROR", "main:FileTxnSnapLog", "111669149704(highestZxid) > 111669149697(next log) for type -11"),
        ("WARN", "SyncThread:1:FileTxnLog", "Current zxid 17179869201 is <= 21474836481 for create"),
        ("ERROR", "main:DataTree", "First digest mismatch on txn: 72,1,2,3,-10"),
        ("WARN", "main:DataTree", "Message:Digests are not matching. Value is Zxid. Value:0x500000001"),
        ("INFO", PEER, "LOOKING"),
    ]
    assert log(server, *lines) == [
        "transaction out of order in the log at a start",
        "write out of order",
        "digest mismatch",
    ], "the last line says again what the one before said, at most once a minute"
    first = next(s for s in server.reports if isinstance(s, ReportedError))
    assert first.line.endswith(lines[0][2]), "it is the line that the server wrote, numbers and all"
    log(server, ("ERROR", "main:DataTree", "long " * 1000), ("INFO", PEER, "LOOKING"))
    last = [s for s in server.reports if isinstance(s, ReportedError)][-1]
    assert len(last.line) == LINE_MAX


def test_a_reported_error_takes_nothing_from_what_the_line_says_of_leadership() -> None:
    server = Server(1)
    server.logs((PEER, "LOOKING"), vote(1, 1))
    assert log(
        server, ("ERROR", "main:DataTree", "trouble"), ("INFO", PEER, "Peer state changed: leading - discovery")
    ) == ["DataTree: trouble"]
    assert server.last.role == "LEADING"


def test_reported_errors_are_bounded() -> None:
    at = HostTime(1)

    def complain(*messages: str) -> list[ReportedError]:
        reported = [errors.entry(at, "ERROR", "X", message, message) for message in messages]
        return [item for item in reported if item is not None]

    errors = ErrorDetector()
    assert len(complain(*["the same"] * (PER_SIGNATURE_MAX + 50))) == PER_SIGNATURE_MAX
    others = complain(*("other " + chr(1000 + n) for n in range(SIGNATURES_MAX + 50)))
    assert len(others) == SIGNATURES_MAX - 1
    errors = ErrorDetector()
    (long,) = complain("long" * 1000, "")
    assert (len(long.signature), len(long.line)) == (LENGTH_MAX, LINE_MAX)


def test_they_are_in_the_summary_and_the_report_and_change_no_verdict(tmp_path: Path) -> None:
    builder = good()
    for at, host, value in (
        (3.0, "n1", {"signature": SIGNATURE, "line": NULL}),
        (3.1, "n2", {"signature": SIGNATURE}),
        (3.2, "n2", {"signature": "write out of order", "count": 229}),
        (3.3, "n2", {"signature": "<b>DataTree</b>: this is odd", "count": "many"}),
        (3.4, "n3", None),
    ):
        builder.add(host, "info", "complaint", value, at=at)
    verdict = builder.check(tmp_path)
    assert verdict.valid is True
    assert verdict.summary.endswith(
        " The servers logged 2 NullPointerExceptions in Learner.syncWithLeader, 229 writes out of order, "
        '1 occurrence of "<b>DataTree</b>: this is odd" and 1 error without a signature.'
    )
    first = verdict.reported_errors[0]
    assert (first.hosts, first.time, first.line) == (["n1", "n2"], 3_000_000_000, NULL)
    assert f"  - {first.description} (n1, n2); first at 3.000 s: {NULL}\n" in render(verdict)
    page = write_report(tmp_path / "history.jsonl", verdict, tmp_path / "report.html", "again").read_text()
    assert page.count(NULL.replace('"', "&#34;")) == 1
    assert "&lt;b&gt;DataTree&lt;/b&gt;" in page
    assert "complaints" not in good().check(tmp_path).to_dict()
