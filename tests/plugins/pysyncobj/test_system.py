"""What our server on pysyncobj reports, what is read of its disk, and the releases that run under it."""

from __future__ import annotations

import json
import pickle
import socket
import subprocess
import sys
import time
import zipfile
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan import checks
from onethrone.harness.plan.file import load
from onethrone.harness.plan.schema import HostsPlan, Plan
from onethrone.harness.systems.reports import (
    GrantedEpoch,
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
    StoredState,
    UnreadableLine,
)
from onethrone.plugins.pypi import pypi
from onethrone.plugins.pysyncobj import journal_meta, release
from onethrone.plugins.pysyncobj.client import JsonLinesClients
from onethrone.plugins.pysyncobj.events import PySyncObjEvents
from onethrone.plugins.pysyncobj.system import PySyncObjSettings
from tests.support.addresses import network

N1, N2 = "10.0.0.1:4321", "10.0.0.2:4321"


def read(*events: dict[str, object] | str) -> list[ServerReport]:
    log = PySyncObjEvents()
    lines = [event if isinstance(event, str) else json.dumps({"at": 5, **event}) for event in events]
    return [report for line in lines for report in log.parse(line)]


def state(role: int, term: int, leader: str | None, vote: list[object] | None = None) -> StateReport:
    (reported,) = read({"role": role, "term": term, "leader": leader, "vote": vote})
    assert isinstance(reported, StateReport)
    return reported


def test_only_a_leader_is_established_in_its_term() -> None:
    leads = state(2, 7, N1)
    assert (leads.role, leads.leader, leads.epoch, leads.established) == ("LEADING", N1, 7, True)
    follows = state(0, 7, N1)
    assert (follows.role, follows.leader, follows.epoch, follows.established) == ("FOLLOWING", N1, 7, False)


def test_a_server_without_a_leader_follows_nobody_whether_it_campaigns_or_not() -> None:
    for reported in (state(0, 7, None), state(1, 8, None)):
        assert (reported.role, reported.leader, reported.epoch, reported.established) == ("LOOKING", None, None, False)
    assert state(1, 8, None).extra == {"accepted_epoch": 8}


def test_the_vote_is_that_of_the_term_in_which_it_was_sent() -> None:
    assert state(0, 9, N2, [8, N1]).granted == GrantedEpoch(8, N1)
    assert state(0, 9, N2).granted is None, "a server that sent no vote yet says nothing of one"


def test_starts_and_errors_are_told_apart_from_lines_that_are_damaged() -> None:
    started, error, cut, wrong = read(
        {"started": 411}, {"error": "a step failed: 7 of 9"}, '{"at": 5, "ro', {"role": 3, "term": 1}
    )
    assert isinstance(started, ProcessStarted)
    assert isinstance(error, ReportedError)
    assert error.signature == "a step failed: N of N"
    assert isinstance(cut, UnreadableLine)
    assert isinstance(wrong, UnreadableLine)


def test_the_disk_holds_the_term_and_the_vote_since_0_3_16() -> None:
    def stored(meta: dict[str, object]) -> list[StoredState]:
        return list(journal_meta.read({journal_meta.PATH: pickle.dumps(meta, 2)}))

    new = {"raftCommitIndex": 300, "currentTerm": 70_000, "votedForNodeId": N2}
    assert stored(new) == [StoredState(70_000, granted=GrantedEpoch(70_000, N2))]
    assert stored({"currentTerm": 3, "votedForNodeId": None}) == [StoredState(3, granted=GrantedEpoch(3, None))]
    assert stored({"raftCommitIndex": 300}) == []
    assert list(journal_meta.read({})) == []


def test_what_a_host_left_on_its_disk_is_never_unpickled() -> None:
    class Trap:
        def __reduce__(self) -> tuple[object, tuple[str]]:
            return pytest.fail, ("it was unpickled",)

    hostile = pickle.dumps({"currentTerm": 3, "votedForNodeId": Trap()}, 2)
    assert all(stored.accepted_epoch == 3 for stored in journal_meta.read({journal_meta.PATH: hostile}))
    with pytest.raises(ValueError):
        list(journal_meta.read({journal_meta.PATH: b"\xff\xff"}))


@pytest.mark.pypi
def test_hosts_get_the_library_of_the_release_and_our_server_in_one_archive() -> None:
    with zipfile.ZipFile(BytesIO(release.server("0.3.14"))) as archive:
        assert archive.read("pysyncobj/version.py") == b"VERSION = '0.3.14'\n"
        assert archive.read("__main__.py") == release.SERVER.read_bytes()


@pytest.mark.pypi
def test_an_archive_with_another_hash_than_the_pinned_one_is_refused() -> None:
    with pytest.raises(UsageError, match=r"checksum for pysyncobj 0\.3\.14"):
        pypi.fetch_release(release.PROJECT, "0.3.14", {"0.3.14": "0" * 64})


@pytest.mark.pypi
def test_releases_are_listed_from_the_oldest() -> None:
    versions = pypi.list_releases(release.PROJECT)
    assert [version for version in versions if version in release.PINNED] == list(release.PINNED)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        (PySyncObjSettings(raft_min_timeout_s=2), "raft_min_timeout_s"),
        (PySyncObjSettings(client_port=4321), "client_port must be different from peer_port"),
    ],
)
def test_settings_with_which_no_server_would_start_are_refused(settings: PySyncObjSettings, message: str) -> None:
    plan = Plan(system="pysyncobj", system_settings=settings, hosts=HostsPlan(make="lab:3"))
    assert any(message in str(problem) for problem in checks.problems(plan))


@pytest.mark.parametrize("value", ["1e308", "nan", f"'{400 * '9'}s'"], ids=["huge", "nan", "huge duration"])
def test_a_timeout_that_would_overflow_the_deadlines_is_refused(tmp_path: Path, value: str) -> None:
    file = tmp_path / "plan.toml"
    file.write_text(f"[hosts]\nmake = 'lab:3'\n[system.pysyncobj]\nraft_max_timeout_s = {value}")
    with pytest.raises(UsageError, match="raft_max_timeout_s: must be a finite number"):
        checks.check(load(file), file)


def test_a_version_that_is_none_is_refused() -> None:
    with pytest.raises(UsageError, match="not 'latest'"):
        release.sha256("latest")


@pytest.fixture
def client_port() -> Iterator[int]:
    """A port of 127.0.0.1 at which a server may listen, and which the kernel gives to nobody else meanwhile."""
    with socket.socket() as held:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


@pytest.mark.slow
@pytest.mark.pypi
@pytest.mark.parametrize(
    ("python", "version"), [(sys.executable, "0.3.11"), pytest.param("pypy3", "0.3.17", marks=pytest.mark.pypy)]
)
def test_a_server_alone_keeps_what_it_acknowledged_when_it_is_killed(
    tmp_path: Path, client_port: int, python: str, version: str
) -> None:
    (tmp_path / "server.pyz").write_bytes(release.server(version))
    address = f"{network()}.1:4321"
    config = {"name": address, "listen": address, "peers": [], "client_port": client_port, "options": {}}
    (tmp_path / "server.json").write_text(json.dumps(config))

    def connect(port: int) -> socket.socket:
        deadline = time.monotonic() + 30
        while True:
            try:
                return socket.create_connection(("127.0.0.1", port), 5)
            except ConnectionRefusedError:
                assert time.monotonic() < deadline
                time.sleep(0.05)

    for value in (1, 2):
        with subprocess.Popen([python, "server.pyz", "server.json"], cwd=tmp_path) as server:
            try:
                client = JsonLinesClients(client_port).connect(connect, 30)
                client.write(value)
                assert sorted(client.read_all(30)) == list(range(1, value + 1))
            finally:
                server.kill()
    log = PySyncObjEvents()
    reported = [item for line in (tmp_path / "events.jsonl").read_text().splitlines() for item in log.parse(line)]
    assert sum(isinstance(item, ProcessStarted) for item in reported) == 2
    terms = [item.epoch for item in reported if isinstance(item, StateReport) and item.established]
    assert terms == ([1, 2] if version == "0.3.17" else [1, 1]), "up to 0.3.15 the library forgets its term"
