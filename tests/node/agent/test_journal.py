"""The journal: what was told to a core comes back and repeats; whatever was changed is noticed."""

from __future__ import annotations

import hashlib
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.node.agent.journal import (
    Entry,
    JournalError,
    JournalStep,
    ServerJournalWriter,
    Start,
    digest,
    read,
    replay,
)
from onethrone.node.agent.storage import STORAGE_EFFECTS, Disk
from onethrone.node.config import OBSERVER, EnsembleMember, ServerConfig
from onethrone.node.protocol import events
from onethrone.node.protocol.events import (
    Accepted,
    ClientRequest,
    Connected,
    DiskBusy,
    Durable,
    Effect,
    Event,
    Lost,
    Received,
    Send,
    SetTimer,
    StepDown,
    StoreEpoch,
    StoreSnapshot,
    TimerDue,
)
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import (
    ELECTION,
    PING,
    InitialMessage,
    Notification,
    QuorumPacket,
    SnapshotStream,
    Txn,
)
from onethrone.node.wire.packets import CreateRequest, encode_create_request

EMPTY = Durable(0, 0, 0, b"", ())
ALONE = ServerConfig(sid=1, members=(EnsembleMember(1, "n1", 2888, 3888),), tick_ms=500)
FULL = ServerConfig(
    sid=2,
    members=(
        EnsembleMember(1, "n1", 1, 2),
        EnsembleMember(2, "::1", 1, 2, client=("::", 5)),
        EnsembleMember(3, "n3", 1, 2, OBSERVER),
    ),
    groups=((1, frozenset({1, 2})), (2, frozenset({3}))),
    weights=((1, 2), (3, 0)),
    client_address=("0.0.0.0", 2181),
    four_letter_words=frozenset({"srvr", "mntr"}),
    other={"a": "b"},
)


class JournaledServer:
    """A server that is alone in its ensemble, its disk and its journal; `crash` after a number of disk effects."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.now = 1000
        self.disk = Disk(EMPTY)
        self.start()

    def start(self) -> None:
        self.journal = ServerJournalWriter(str(self.path))
        self.timers: dict[str, int] = {}
        durable = self.disk.load()
        self.server = Server(ALONE, durable)
        effects = self.server.start(self.now)
        self.journal.start(self.now, effects, config=ALONE, durable=durable, bug="", code="c")
        self.perform(effects)

    def deliver(self, event: Event, performed: int | None = None, behind: bool = False) -> None:
        self.now += 7
        effects = self.server.step(self.now, event)
        self.journal.step(self.now, event, effects, behind)
        self.perform(effects, performed)

    def perform(self, effects: list[Effect], performed: int | None = None) -> None:
        stored = [effect for effect in effects if isinstance(effect, STORAGE_EFFECTS)]
        for effect in stored[:performed]:
            self.disk.perform(effect)
        for timer in effects:
            if isinstance(timer, SetTimer):
                self.timers.pop(timer.name, None)
                if timer.due is not None:
                    self.timers[timer.name] = timer.due

    def next_timer(self) -> TimerDue:
        name = min(self.timers, key=lambda name: self.timers[name])
        self.now = max(self.now, self.timers.pop(name))
        return TimerDue(name)

    def serve(self) -> None:
        while not self.server.serving:
            self.deliver(self.next_timer())

    def create(self, number: int, performed: int | None = None, behind: bool = False) -> None:
        request = encode_create_request(CreateRequest(f"/{number}", b"data"))
        self.deliver(ClientRequest(5, number, 1, request, 99), performed, behind)


def same(path: Path) -> tuple[int, int]:
    """Repeats the journal; the numbers of its starts and of its steps."""
    starts = steps = 0
    for entry, effects in replay(read(str(path))):
        assert digest(effects) == entry.effects
        starts += isinstance(entry, Start)
        steps += isinstance(entry, JournalStep)
    return starts, steps


def test_a_server_replays_after_a_power_cut_though_the_journal_lost_its_end(tmp_path: Path) -> None:
    journaled = JournaledServer(tmp_path / "journal")
    journaled.serve()
    journaled.create(1)
    lines = journaled.path.read_bytes().splitlines(keepends=True)
    journaled.path.write_bytes(b"".join(lines[:2]))
    os.utime(journaled.path, (1, 1))  # before the host booted
    journaled.start()
    journaled.serve()
    assert same(journaled.path)[0] == 2


def test_a_journal_from_before_the_hosts_boot_is_not_continued(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    JournaledServer(path).serve()
    os.utime(path, (1, 1))
    program = f"from onethrone.node.agent import journal; print(journal.ServerJournalWriter({str(path)!r})._empty)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "True\n"


def test_a_server_that_crashed_after_any_disk_write_replays(tmp_path: Path) -> None:
    journaled = JournaledServer(tmp_path / "journal")
    for performed in (0, 1, 0, 1):
        journaled.serve()
        journaled.create(1000 + journaled.now)
        journaled.create(journaled.now, performed)  # and here the process is killed
        journaled.start()
    matches = journaled.disk.load()
    assert len(matches.log) == 6
    assert matches.current_epoch == 4
    starts, steps = same(tmp_path / "journal")
    assert starts == 5
    assert steps > 12


def test_a_disk_that_another_hand_changed_between_two_starts_is_noticed(tmp_path: Path) -> None:
    journaled = JournaledServer(tmp_path / "journal")
    journaled.serve()
    journaled.create(1)
    journaled.create(2)
    journaled.disk.log.clear()  # the last input may have left its transaction unwritten, but not the one before
    journaled.start()
    with pytest.raises(JournalError, match="do not match the journal"):
        same(tmp_path / "journal")


@pytest.mark.parametrize("synced", range(4))
def test_a_crash_before_or_after_the_sync_that_appends_share_repeats(tmp_path: Path, synced: int) -> None:
    """Group commit: of three creates, the last two `behind`, any first ones may be on the disk."""
    journaled = JournaledServer(tmp_path / "journal")
    journaled.serve()
    journaled.create(1)
    before = len(journaled.disk.log)
    for number in range(3):
        journaled.create(10 + number, performed=int(number < synced), behind=number > 0)
    assert len(journaled.disk.log) == before + synced
    journaled.start()
    journaled.serve()
    journaled.create(2)
    assert same(tmp_path / "journal")[0] == 2


def test_another_core_gives_another_digest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    journaled = JournaledServer(tmp_path / "journal")
    journaled.serve()
    monkeypatch.setattr("onethrone.node.protocol.election.FINALIZE_WAIT_MS", 201)
    with pytest.raises(AssertionError):
        same(tmp_path / "journal")


def entries(path: Path, notes: list[str] | None = None) -> list[Entry]:
    return list(read(str(path), (notes if notes is not None else []).append))


def test_every_changed_byte_is_noticed_with_its_line_or_cuts_the_end(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    journaled = JournaledServer(path)
    journaled.serve()
    journaled.create(1)
    data = path.read_bytes()
    whole = entries(path)
    rng = random.Random(1)
    for at in range(0, len(data) - 1, 3):
        changed = bytearray(data)
        changed[at] ^= 1 << rng.randrange(8)
        path.write_bytes(changed)
        line = data.count(b"\n", 0, at) + 1
        with pytest.raises(JournalError, match=f"journal:({line}|{line + 1}): "):
            entries(path)
    lines = data.splitlines(keepends=True)
    for broken in (
        lines[:1] + lines[2:],
        [lines[0], lines[2], lines[1], *lines[3:]],
        [*lines[:2], lines[1], *lines[2:]],
    ):
        path.write_bytes(b"".join(broken))
        with pytest.raises(JournalError):
            entries(path)
    path.write_bytes(data)
    assert entries(path) == whole


def test_a_server_starts_after_a_last_checksum_that_is_not_ascii_and_reading_names_that_line(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    journaled = JournaledServer(path)
    journaled.serve()
    *before, last = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join(before) + last[:9] + b"\xff" + last[10:])
    journaled.start()
    with pytest.raises(JournalError, match=f":{len(before) + 1}: this line was modified"):
        entries(path)


def test_a_truncated_last_line_is_passed_over_with_a_note_and_removed_by_the_next_start(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    journaled = JournaledServer(path)
    journaled.serve()
    data = path.read_bytes()
    last = data[:-1].rfind(b"\n") + 1
    for size in range(last + 1, len(data)):
        path.write_bytes(data[:size])
        notes: list[str] = []
        assert len(entries(path, notes)) == data.count(b"\n") - 1
        assert len(notes) == 1
    journaled.start()  # without its last input, whose effects were never let go
    assert path.read_bytes().startswith(data[:last] + b'{"crc":')
    assert len(entries(path)) == data.count(b"\n")


@pytest.mark.parametrize("config", [ALONE, FULL])
def test_a_start_comes_back(tmp_path: Path, config: ServerConfig) -> None:
    durable = Durable(5, 4, 9, b"\0\xff", (Txn(1, 2, 3, 4, 5, b"6"),))
    journal = ServerJournalWriter(str(tmp_path / "journal"))
    journal.start(17, [], config=config, durable=durable, bug="half-quorum", code="abc")
    journal.start(18, [], config=config, durable=durable, bug="half-quorum", code="abc")
    journal.close()
    first, second = entries(tmp_path / "journal")
    assert first == Start(17, config, durable, digest(durable), "half-quorum", "abc", digest([]))
    assert second == first._replace(now=18, durable=None)
    assert isinstance(first, Start)
    assert first.config.other == config.other


INT = st.integers(-(2**63), 2**63 - 1)
TEXT = st.text(max_size=9)
ADDRESSES = st.lists(st.tuples(TEXT, st.integers(1, 65535)), max_size=2).map(tuple)
MESSAGES = st.one_of(
    st.builds(InitialMessage, INT, INT, ADDRESSES),
    st.builds(Notification, INT, INT, INT, INT, INT, INT, st.none() | TEXT),
    st.builds(QuorumPacket, INT, INT, st.none() | st.binary(max_size=9)),
    st.builds(SnapshotStream, INT, st.binary(max_size=9)),
)
EVENTS = st.one_of(
    st.builds(Accepted, INT, st.just(ELECTION)),
    st.builds(Connected, INT),
    st.builds(Received, INT, MESSAGES),
    st.builds(Lost, INT, TEXT),
    st.builds(TimerDue, TEXT),
    st.builds(ClientRequest, INT, INT, INT, st.binary(max_size=9), INT),
    st.builds(StepDown),
    st.builds(DiskBusy, st.integers(0, 2**62)),
)


def test_every_kind_of_event_is_tried_below() -> None:
    tried = {Accepted, Connected, Received, Lost, TimerDue, ClientRequest, StepDown, DiskBusy}
    assert set(events.Event.__args__) == tried  # type: ignore[attr-defined]


@pytest.mark.slow
@given(delivered=st.lists(EVENTS, max_size=5))
def test_every_event_comes_back(tmp_path_factory: pytest.TempPathFactory, delivered: list[Event]) -> None:
    path = tmp_path_factory.mktemp("journal") / "journal"
    journal = ServerJournalWriter(str(path))
    for now, event in enumerate(delivered):
        journal.step(now, event, [])
    journal.close()
    matches = entries(path)
    assert matches == [JournalStep(now, event, digest([])) for now, event in enumerate(delivered)]
    assert all(
        isinstance(step, JournalStep) and type(step.event) is type(event)
        for step, event in zip(matches, delivered, strict=True)
    )


@pytest.mark.slow
@given(
    stream=st.lists(st.sampled_from([b"'", b'"', b"\\", b"\0", b"abc", b"\xff" * 70_000, b"x" * 65_536])).map(b"".join),
    number=st.integers(),
)
def test_a_digest_in_pieces_is_that_of_the_whole(stream: bytes, number: int) -> None:
    """Journals of every version hold them."""
    for value in (
        [Send(number, SnapshotStream(number, stream)), Send(number, QuorumPacket(PING, number, stream))],
        [StoreSnapshot(number, stream, (Txn(number, 1, 2, 3, 4, stream),)), StoreEpoch("currentEpoch", number)],
        [StoreEpoch("currentEpoch", number)],
        [],
        Durable(1, 2, number, stream, ()),
    ):
        assert digest(value) == hashlib.blake2b(repr(value).encode(), digest_size=8).hexdigest()
