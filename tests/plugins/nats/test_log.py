"""What the log and the files of a NATS server say of roles, terms and votes, and what they do not.

The lines are from servers of 2.12.3, the last ones from 2.9.10, with shorter names of groups.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.checker.analysis.reported_errors import describe_count
from onethrone.harness import UsageError
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.reports import (
    GrantedEpoch,
    GroupCreated,
    HostTime,
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
    StoredState,
    UnreadableLine,
)
from onethrone.plugins.nats import release, tap
from onethrone.plugins.nats.log import NatsLog
from onethrone.plugins.nats.settings import NatsSettings
from onethrone.plugins.nats.system import Nats, host_modules
from onethrone.plugins.nats.vote_files import VoteFiles
from onethrone.plugins.pypi import pypi

N1, N2, N3 = "fjFyEjc1", "44jzkV9D", "BXScrY9i"
SIDS = {N1: 1, N2: 2, N3: 3}


def line(message: str, level: str = "DBG") -> str:
    return f"[168] 2026/12/19 18:05:46.006171 [{level}] {message}"


def raft(*messages: str, server: str = N2, group: str = "S1") -> list[str]:
    return [line(f"RAFT [{server} - {group}] {message}") for message in messages]


def read(*lines: str) -> list[ServerReport]:
    log = NatsLog(SIDS)
    return [report for text in lines for report in log.parse(text)]


def states(*lines: str) -> Iterator[tuple[str, str | None, int | None, GrantedEpoch | None]]:
    for report in read(*lines):
        assert isinstance(report, StateReport)
        yield report.role, report.leader, report.epoch, report.granted


WINS = raft(
    "Started",
    "Switching to candidate",
    "Sending out voteRequest {term:1 lastTerm:0 lastIndex:0 candidate:44jzkV9D reply:}",
    "Received a voteResponse &{term:1 peer:BXScrY9i granted:true empty:false}",
    "Switching to leader",
)


def test_a_server_leads_in_the_term_of_its_request_with_the_votes_of_that_term() -> None:
    own = GrantedEpoch(1, N2)
    assert [*states(*WINS)] == [
        ("LOOKING", None, None, None), ("LOOKING", None, None, own), ("LEADING", N2, 1, own),
    ]  # fmt: skip
    leads = read(*WINS)[-1]
    assert isinstance(leads, StateReport)
    assert leads.established
    assert leads.group == "S1"
    assert leads.value(2, SIDS)["evidence"] == {"votes": [2, 3], "epoch_acks": [2, 3]}


def test_votes_of_an_earlier_term_are_no_evidence() -> None:
    """2.9.10 counts them: such a leader was elected by nobody but itself."""
    late = raft(
        "Sending out voteRequest {term:7 lastTerm:5 lastIndex:7 candidate:BXScrY9i reply:}",
        "Received a voteResponse &{term:5 peer:fjFyEjc1 granted:true}",
        "Received a voteResponse &{term:7 peer:fjFyEjc1 granted:false}",
        "Switching to leader",
        server=N3,
    )
    leads = read(*late)[-1]
    assert isinstance(leads, StateReport)
    assert (leads.epoch, leads.extra["evidence"]["votes"]) == (7, [3])


def test_a_vote_counts_when_it_was_granted_and_is_of_the_term_that_was_asked_for() -> None:
    """2.9.10 answers with the term before it."""
    asks = "Received a voteRequest &{term:6 lastTerm:5 lastIndex:7 candidate:%s reply:$NRG.R.%s}"
    assert [
        *states(
            *raft(
                asks % (N1, "aaaa"),
                asks % (N3, "bbbb"),
                'Sending a voteResponse &{term:5 peer:44jzkV9D granted:true} -> "$NRG.R.aaaa"',
                'Sending a voteResponse &{term:6 peer:44jzkV9D granted:false} -> "$NRG.R.bbbb"',
            )
        )
    ] == [("LOOKING", None, None, GrantedEpoch(6, N1))]


def test_a_leader_that_steps_down_follows_whom_the_line_before_names() -> None:
    to_nobody = [*WINS, *raft("Being asked to stepdown", "Stepping down", "Switching to follower")]
    assert [*states(*to_nobody)][-1][:3] == ("LOOKING", None, None)
    to_n1 = raft(f'Received append entry from another leader, stepping down to "{N1}"', "Switching to follower")
    assert [*states(*WINS, *to_n1)][-1][:3] == ("FOLLOWING", N1, None)
    messages = raft(f'AppendEntry updating leader to "{N3}"')
    assert [*states(*to_nobody, *messages)][-1][:3] == ("FOLLOWING", N3, None)


def test_a_candidate_that_steps_down_more_than_once_follows_the_leader_that_it_logged() -> None:
    """2.9.10 steps down once for the vote, and once for each message of the new leader."""
    messages = f'Received append entry in candidate state from "{N1}", converting to follower'
    steps = [
        "Stepping down from candidate, detected higher term: 3 vs 2",
        messages,
        messages,
        *["Switching to follower"] * 3,
    ]
    assert [*states(*WINS[:3], *raft(*steps))][-1][:3] == ("FOLLOWING", N1, None)
    again = raft("Sending out voteRequest {term:4 lastTerm:1 lastIndex:1 candidate:44jzkV9D reply:}", steps[-1])
    assert [*states(*WINS[:3], *raft(*steps), *again)][-1][:3] == ("LOOKING", None, None)


def test_groups_are_apart_and_forgotten_with_the_process_that_was_in_them() -> None:
    created = "JetStream cluster creating raft group:&{Name:S1 Peers:[BXScrY9i fjFyEjc1 44jzkV9D] Storage:File}"
    other = raft("Started", "Switching to leader", group="_meta_")
    parsed = read(line(created), *WINS, *other, line("Starting nats-server", "INF"), *raft("Started"))
    assert parsed[0] == GroupCreated("S1", [N3, N1, N2])
    assert GroupCreated("_meta_", (N1, N2, N3), "the meta group") in parsed
    of_meta = [report for report in parsed if isinstance(report, StateReport) and report.group == "_meta_"]
    assert [(item.role, item.epoch, item.established) for item in of_meta] == [
        ("LOOKING", None, False), ("LEADING", None, False),
    ], "a term that nobody said is not made up"  # fmt: skip
    assert isinstance(parsed[-2], ProcessStarted)
    assert isinstance(parsed[-1], StateReport)
    assert (parsed[-1].role, parsed[-1].granted) == ("LOOKING", None)


def test_a_group_is_labeled_with_its_stream() -> None:
    created = "JetStream cluster creating raft group:&{Name:S-R3F-x Peers:[BXScrY9i] Storage:File}"
    started = "Starting stream monitor for 'ACCOUNT > orders' [S-R3F-x]"
    assert read(line(created), line(started))[-1] == GroupCreated("S-R3F-x", [N3], "stream orders")
    assert read(line(started)) == [], "its members are unknown"


def test_a_group_that_starts_with_its_size_is_known() -> None:
    """As 2.12.8 says it, and 2.15.1."""
    (created, *_) = read(*raft("Started (cluster size 2, quorum 2)", group="_meta_"))
    assert created == GroupCreated("_meta_", (N1, N2, N3), "the meta group")


def test_a_line_is_dated_within_a_microsecond() -> None:
    (started,) = read(line("Starting nats-server", "INF"))
    assert isinstance(started, ProcessStarted)
    assert started.at == HostTime(wall_ns=1_797_703_546_006_171_000, error_ns=1000)


def test_errors_are_reported_errors_but_those_of_connections_which_faults_cut() -> None:
    parsed = read(
        line(
            "Error trying to connect to route (attempt 3): dial tcp 10.0.0.1:6222: connect: connection refused", "ERR"
        ),
        line("10.0.0.1:6222 - rid:15 - Error flushing: writev tcp 10.0.0.2:41->10.0.0.1:6222: broken pipe", "ERR"),
        line("RAFT [fjFyEjc1 - S1] Critical write error: write 17 bytes: no space left on device", "ERR"),
        "panic: runtime error: index out of range [5]",
        "goroutine 1 [running]:",
        "[signal SIGSEGV: segmentation violation]",
    )
    assert [item.signature for item in parsed if isinstance(item, ReportedError)] == [
        "RAFT [fjFyEjc1 - S1] Critical write error: write N bytes: no space left on device",
        "panic: runtime error: index out of range [N]",
    ]
    assert len(parsed) == 2


@pytest.mark.parametrize("text", [WINS[0][:30], WINS[0].replace("12/19", "13/19")])
def test_a_line_that_was_cut_is_unreadable(text: str) -> None:
    (report,) = read(text)
    assert isinstance(report, UnreadableLine)


# ---- tav.idx ----


def file(term: int, vote: str = "") -> dict[str, bytes]:
    return {"data/jetstream/$SYS/_js_/S1/tav.idx": term.to_bytes(8, "little") + vote.encode()}


def watched(*files: dict[str, bytes]) -> list[GrantedEpoch | None]:
    """What N1's file says while it runs."""
    of_n1 = VoteFiles(N1)
    return [stored.granted for item in files for stored in of_n1.changed(item)]


def test_a_vote_that_vanishes_within_its_term_is_seen() -> None:
    """nats-server#7698: up to 2.12.3, a leader that steps down forgets for whom it voted, and so do its followers."""
    assert watched(file(1, N1), file(1)) == [GrantedEpoch(1, N1), GrantedEpoch(1, None)]
    assert watched(file(1, N2), file(1)) == [GrantedEpoch(1, N2), GrantedEpoch(1, None)]


def test_the_vote_of_the_term_before_is_not_taken_for_one_of_the_new_term() -> None:
    """Up to 2.12.5 a candidate writes the new term first, and then its own vote."""
    assert watched(file(1, N2), file(2, N2), file(2, N1)) == [GrantedEpoch(2, N1)]
    assert watched(file(1, N2), file(2, N2), file(5)) == [GrantedEpoch(5, None)], "a read missed its own vote"


def test_a_file_that_is_just_written_reports_nothing_and_one_that_stays_empty_has_lost_all() -> None:
    empty = dict.fromkeys(file(1), b"")
    assert watched(file(3, N1), empty, file(4, N1)) == [GrantedEpoch(3, N1), GrantedEpoch(4, N1)]
    assert list(VoteFiles(N1).after_exit(empty)) == [StoredState(0, None, GrantedEpoch(0, None), "S1")]
    assert list(VoteFiles(N1).after_exit(file(5, N2))) == [StoredState(5, None, GrantedEpoch(5, N2), "S1")]


def test_a_server_is_known_in_its_cluster_by_the_hash_of_its_name() -> None:
    system = registry.create("nats", None, Ensemble({f"n{sid}": Node(f"n{sid}", sid) for sid in (1, 2, 3)}))
    assert [system.server(host).identity for host in ("n1", "n2", "n3")] == [N1, N2, N3]


# ---- what goes over the wire ----


def test_two_servers_that_send_messages_as_leaders_of_one_term_are_named(tmp_path: Path) -> None:
    def sent(term: int, leader: str) -> str:
        parsed = tap.leader_of("$NRG.AE.S1", leader.encode() + term.to_bytes(8, "little") + bytes(26))
        return json.dumps(dict(zip(("group", "term", "leader"), parsed or (), strict=True)))

    messages = {"n1": [sent(1, N1), sent(2, N2)], "n2": [sent(1, N1), sent(2, N3), sent(3, N3)[:-9]], "n3": []}
    for host, lines in messages.items():
        (tmp_path / host).mkdir()
        (tmp_path / host / "411.jsonl").write_text("\n".join(lines))
    nodes = {f"n{sid}": Node(f"n{sid}", sid) for sid in (1, 2, 3)}
    inspection = registry.create("nats", None, Ensemble(nodes)).server("n1").inspection
    assert inspection is not None
    [(host, error)] = inspection.find_errors({host: tmp_path / host for host in messages})
    assert (host, error.line) == ("n2", "n2 and n3 sent messages as leaders of S1 in term 2")
    assert describe_count(2, error.signature) == "2 second leaders in a term on the wire"
    assert tap.leader_of("$NRG.AE.S1", b"short") is None


# ---- what a run needs ----


def test_more_replicas_than_hosts_are_refused() -> None:
    nodes = {f"n{sid}": Node(f"n{sid}", sid) for sid in (1, 2, 3)}
    with pytest.raises(UsageError, match="at least 5 hosts, but the run has 3"):
        registry.create("nats", NatsSettings(replicas=5), Ensemble(nodes))


@pytest.mark.pypy
def test_what_hosts_run_runs_on_an_old_python_and_says_what_failed(tmp_path: Path) -> None:
    """Hosts have Python 3.9; pypy3 is the one that Debian packages everywhere."""
    old = shutil.which("pypy3")
    assert old, "install pypy3"
    for path, content in host_modules().items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_bytes(content)
    command = [old, "-m", "onethrone.plugins.nats.on_host", "127.0.0.1:1", "step-down"]
    process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert process.returncode == 1
    assert process.stdout.startswith("ConnectionRefusedError: ")
    assert process.stderr == ""


def test_a_release_that_cannot_be_had_is_refused_with_what_to_do(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(release, "_version_of", lambda path: "")  # nothing is installed
    for version, message in (
        ("newest", "not 'newest'"),
        ("2.9.10", "Install the Debian package nats-server"),
    ):
        with pytest.raises(UsageError, match=message):
            registry.create(
                "nats", NatsSettings(version), Ensemble({f"n{sid}": Node(f"n{sid}", sid) for sid in (1, 2, 3)})
            )


def test_debians_release_comes_before_those_of_pypi(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pypi, "list_releases", lambda project: ("2.10.25", "2.12.4"))
    assert Nats(NatsSettings(), Ensemble({})).releases() == ("2.9.10", "2.10.25", "2.12.4")


def test_the_releases_that_the_docs_use_are_pinned() -> None:
    assert {"2.10.25", *(f"2.12.{patch}" for patch in range(9))} <= release.PINNED.keys()
