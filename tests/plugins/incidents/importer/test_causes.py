"""A cause that stands in a log is shown and guessed, in every reader.  One that does not is not invented."""

from __future__ import annotations

import os
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from onethrone.harness.plan import written_schedule
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.importer import guess
from onethrone.plugins.incidents.report import terminal_text
from onethrone.plugins.incidents.report.wording import notable_gap
from tests.plugins.incidents.importer.logs import import_paths
from tests.support.paths import TESTS

A, B = "a1" * 8, "b2" * 8
LAYOUTS = {
    "etcd": "2031-03-04 {}.000000 I | {}",
    "zookeeper": "2031-03-04 {},000 [myid:1] - INFO  [QuorumPeer[myid=1]:QuorumPeer@1] - {}",
    "vault": "2031-03-04T{}.000Z [INFO]  storage.raft: {}",
    "kraft": "[2031-03-04 {},000] INFO [RaftManager id=1] {}",
    "mongodb": "2031-03-04T{}.000+0000 I  REPL     [replexec-1] {}",
    "nats": "[7] 2031/03/04 {}.000000 [INF] {}",
    "patroni": "2031-03-04 {},000 INFO: {}",
    "client-go": "I0304 {}.000000       1 leaderelection.go:1] {}",
}
REIGNS = {
    "etcd": (f"raft: {A} became leader at term 7", f"raft: {A} became follower at term 7"),
    "zookeeper": (
        "Have quorum of supporters, sids: [[1, 2]]; starting up and setting last processed zxid: 0x700000000",
        "LOOKING",
    ),
    "vault": ("election won: term=7 tally=2", 'entering follower state: follower="Node at a:8201 [Follower]"'),
    "kraft": (
        "Completed transition to Leader(localId=1, epoch=7) from CandidateState(epoch=7)",
        "Completed transition to ResignedState(localId=1, epoch=7) from Leader(epoch=7)",
    ),
    "mongodb": ("election succeeded, assuming primary role in term 7", "transition to SECONDARY from PRIMARY"),
    "nats": ("Self is new JetStream cluster metadata leader", "JetStream cluster no metadata leader"),
    "patroni": ("no action. I am (a), the leader with the lock", "Demoting self (immediate)"),
    "client-go": (
        "successfully acquired lease ns/x",
        "failed to renew lease ns/x: timed out waiting for the condition",
    ),
}
"""The line with which a server begins to lead, and one with which it ends."""
LOCK = "error retrieving resource lock ns/x: "


class ImportSummary(NamedTuple):
    cause: str
    faults: list[dict[str, Any]]
    text: str

    @property
    def fault_types(self) -> list[str]:
        return [fault["type"] for fault in self.faults]


def summary_of(path: Path, folder: Path) -> ImportSummary:
    result = import_paths(folder, path)
    summary, schedule = summarize.summarize_history(result.folder), result.folder / "schedule.toml"
    guess.write(result.folder, summary)
    gap, faults = notable_gap(summary), []
    if schedule.exists():
        written_schedule.load(schedule)
        faults = tomllib.loads(schedule.read_text())["fault"]
    return ImportSummary(gap.cause if gap else "", faults, terminal_text.render(result.folder, result.verdict, summary))


def fell(system: str, message: str, folder: Path, at: str = "10:19:59") -> ImportSummary:
    """A server leads from 10:00, logs the message, and steps down at 10:20."""
    lines = zip(("10:00:00", at, "10:20:00"), (REIGNS[system][0], message, REIGNS[system][1]), strict=True)
    (folder / "a.log").write_text("".join(LAYOUTS[system].format(*line) + "\n" for line in lines))
    return summary_of(folder / "a.log", folder)


@pytest.mark.slow
@pytest.mark.parametrize("system", REIGNS)
def test_every_reader_shows_a_full_disk(system: str, tmp_path: Path) -> None:
    result = fell(system, f"cannot write {'/deep' * 200}: no space left on device", tmp_path)
    assert (result.cause, [(f["type"], f["targets"]) for f in result.faults]) == (
        "disk-full",
        [("disk-full", "leader")],
    )
    assert "no space left on device" in result.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "message", "cause", "fault_types"),
    [
        ("etcd", "wal: sync duration of 4.5s, expected less than 1s", "disk-slow", ["disk-slow"]),
        ("etcd", "wal: failed to save: input/output error", "disk-failed", ["disk-failing"]),
        ("etcd", f"etcdserver/membership: removed member {A} from cluster c1", "removed", ["remove-member"]),
        ("etcd", f"etcdserver/membership: removed member {B} from cluster c1", "resigned", []),
        ("zookeeper", "Unexpected exception\njava.lang.NullPointerException: no header", "failed", []),
        ("zookeeper", "Unexpected exception\njava.io.IOException: Failed connect to b:2888", "resigned", []),
        ("vault", "removed ourself, transitioning to follower", "removed", ["stop"]),
        ("vault", 'failed to commit logs: error="open raft.db: too many open files"', "failed", []),
        ("mongodb", "stepping down from primary, because a new term has begun: 9", "deposed", ["partition"]),
        ("kraft", "Encountered fatal fault: bad record", "crashed", ["kill"]),
        ("nats", "JetStream being DISABLED, our server was removed from the cluster", "removed", ["stop"]),
        ("client-go", LOCK + "request canceled (Client.Timeout exceeded)", "store-slow", ["slow-store"]),
        ("client-go", LOCK + "dial tcp 192.0.2.1:443: connect: connection refused", "store-lost", ["refuse"]),
        ("client-go", LOCK + "dial tcp: lookup api.test on 192.0.2.1:53: no such host", "unresolved", ["dns"]),
        ("client-go", LOCK + "x509: certificate has expired or is not yet valid", "bad-certificate", []),
        ("client-go", '"Reconciler error" err="write /backup/a: no space left on device"', "resigned", ["slow-store"]),
        ("client-go", LOCK + 'leases "x" is forbidden: User "a" cannot get', "refused", []),
    ],
)
def test_the_line_before_a_fall_is_its_cause(
    system: str, message: str, cause: str, fault_types: list[str], tmp_path: Path
) -> None:
    result = fell(system, message, tmp_path)
    assert (result.cause, result.fault_types) == (cause, fault_types)
    assert (terminal_text.NO_GUESS in result.text) == (not fault_types)
    assert ("--store kubernetes --candidate" in result.text) == (system == "client-go" and bool(fault_types))


@pytest.mark.parametrize(
    ("message", "at"),
    [
        ("wal: sync duration of 1.5s, expected less than 1s", "10:10:00"),
        ("webhook: lookup hooks.test on 192.0.2.1:53: no such host", "10:19:59"),
        ("auth: a user's x509: certificate has expired", "10:19:59"),
    ],
)
def test_an_old_or_unrelated_trouble_is_no_cause(message: str, at: str, tmp_path: Path) -> None:
    assert fell("etcd", message, tmp_path, at)[:2] == ("resigned", [])


@pytest.mark.parametrize(
    ("name", "cause", "fault_types", "words"),
    [
        ("sentinel-dns", "unresolved", ["refuse"], "could not resolve the address of cache-0.example.test"),
        ("zk-leader-cannot-write", "disk-full", ["disk-full"], "No space left on device"),
        ("zk-zxid-rollover", "resigned", [], "rolled over"),
        ("consul-leader-died", "crashed", ["kill"], "192.0.2.11 crashed.\n"),
    ],
)
def test_a_sample_gives_its_cause(name: str, cause: str, fault_types: list[str], words: str, tmp_path: Path) -> None:
    result = summary_of(TESTS / "logs" / f"{name}.log", tmp_path)
    assert (result.cause, result.fault_types) == (cause, fault_types)
    assert words in result.text


OFFLINE = """
import os, platform, sys
def refuse(event, arguments):
    if event.startswith(("socket.get", "socket.connect", "socket.send")) and event != "socket.gethostname" or (
        event == "subprocess.Popen" and arguments[0] != "git"
    ):
        print(event, arguments, flush=True)
        os._exit(1)
sys.addaudithook(refuse)
platform.machine = lambda: "aarch64"  # where no release of NATS has a pinned hash
import onethrone
print((onethrone.import_logs(sys.argv[1], results=sys.argv[2]).folder / "plan.toml").read_text())
"""


@pytest.mark.slow
def test_an_import_opens_no_connection_and_resolves_no_name(tmp_path: Path) -> None:
    start = [LAYOUTS["nats"].format("08:00:00", text) for text in ("Starting nats-server", "  Version:  2.11.3")]
    text = "\n".join([*start, (TESTS / "logs/nats-no-meta-leader.log").read_text()]).replace("03/04", "05/14")
    (tmp_path / "a.log").write_text(text)
    command = [sys.executable, "-c", OFFLINE, str(tmp_path / "a.log"), str(tmp_path)]
    environment = os.environ | {"XDG_CACHE_HOME": str(tmp_path / "cache")}
    process = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)
    assert (process.returncode, 'version = "2.11.3"' in process.stdout) == (0, True), process


def test_a_reason_to_resign_is_quoted(tmp_path: Path) -> None:
    result = fell("zookeeper", "Shutdown called\njava.lang.Exception: shutdown Leader! reason: zxid rolled", tmp_path)
    assert (result.cause, result.fault_types, ': "zxid rolled"' in result.text) == ("resigned", [], True)


def test_a_leader_whose_connections_had_closed_lost_its_quorum(tmp_path: Path) -> None:
    closed = [f"192.0.2.{n}:6222 - rid:{n} - Router connection closed: Client Closed - Remote: n{n}" for n in (2, 3)]
    lines = f"{closed[0]}\n{LAYOUTS['nats'].format('10:19:48', closed[1])}"
    assert fell("nats", lines, tmp_path, "10:19:48").cause == "lost-quorum"
