"""Messages reconstructed from journals, compared with what the simulated network really delivered."""

from __future__ import annotations

import json
import shutil
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.replay import messages, saved_messages
from onethrone.harness.replay.messages import Exchange, ReplayedMessage, exchange
from onethrone.harness.report.chart.messages import read_messages
from onethrone.harness.simulator.network import Network
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.harness.simulator.topology import Pipe
from onethrone.harness.simulator.world import World
from onethrone.nemesis.schedule import Schedule, load
from onethrone.node.agent.journal import ServerJournalWriter
from onethrone.node.protocol import describe
from onethrone.node.protocol.events import Received, Send
from tests.support.paths import SCHEDULES

pytestmark = pytest.mark.slow

ONE_BURST = load(SCHEDULES / "one-burst.json")
"""Under these faults seed 7 has no two equal dials at once, which journals cannot tell apart."""

Truth = Counter[tuple[str, int, str, int, str]]
"""Sender, line of its journal, receiver, line of its journal, and the message's text."""


class Traffic:
    """What a world's network truly carried, seen as it happens."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.arrived: Truth = Counter()
        self.lines: Counter[int] = Counter()
        self.sent: dict[Pipe, list[tuple[str, int]]] = {}
        write, send, step = ServerJournalWriter._write, Network.send, World.step

        def counting_write(journal: ServerJournalWriter, body: Any) -> None:
            self.lines[id(journal)] += 1
            write(journal, body)

        def noting_send(network: Network, pipe: Pipe, message: Any) -> None:
            sender = next(network.world.hosts[a] for (a, _), path in network.paths.items() if path is pipe.path)
            self.sent.setdefault(pipe, []).append((sender.name, self.lines[id(sender.journal)]))
            send(network, pipe, message)

        def noting_step(world: World, process: Any, event: Any) -> None:
            pipe = process.conns.get(event.conn) if isinstance(event, Received) else None
            if pipe is not None and isinstance(event, Received):
                line = self.lines[id(process.host.journal)] + 1
                text = describe.message(event.message)
                self.arrived[*self.sent[pipe.other].pop(0), process.host.name, line, text] += 1
            step(world, process, event)

        monkeypatch.setattr(ServerJournalWriter, "_write", counting_write)
        monkeypatch.setattr(Network, "send", noting_send)
        monkeypatch.setattr(World, "step", noting_step)


@pytest.mark.parametrize(("seed", "bug", "schedule"), [(3, "", None), (7, "half-quorum", ONE_BURST)])
def test_every_message_that_a_simulated_network_carried_is_found_with_both_its_ends_and_no_other_arrived(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, bug: str, schedule: Schedule | None
) -> None:
    carried = Traffic(monkeypatch)
    simulate(seed, bug=bug, schedule=schedule, settings=SimulatorSettings(duration_s=35), save_to=tmp_path)
    assert carried.arrived.total() > 500
    for exchanged in (exchange(tmp_path), saved_messages.read(tmp_path)):
        assert exchanged is not None
        arrived = [(m.sender, m.sent_line, m.receiver, m.received_line, m.text) for m in exchanged if m.received_line]
        assert Counter(arrived) == carried.arrived
        assert exchanged.notes == []


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("run")
    simulate(7, bug="half-quorum", schedule=ONE_BURST, save_to=folder)
    return folder


@pytest.fixture(scope="module")
def exchanged(run: Path) -> Exchange:
    return exchange(run)


def test_what_was_sent_and_never_arrived_is_listed_too(run: Path, exchanged: Exchange) -> None:
    lost = [m for m in exchanged if m.received_ns is None]
    assert lost
    assert all(m.received_line is None for m in lost)
    sends = sum(
        isinstance(effect, Send)
        for host in exchanged.hosts
        for step in moments_of(run, host)
        for effect in step.effects
    )
    assert len(exchanged) == sends


def test_every_dial_that_failed_is_found_and_no_other(run: Path, exchanged: Exchange) -> None:
    failed: Counter[tuple[str, str]] = Counter()
    for host in exchanged.hosts:
        up: set[int] = set()
        for line in (run / host / "journal.jsonl").read_text().splitlines():
            entry = json.loads(line)
            event = entry.get("event") or {}
            if "start" in entry:
                up = set()
            elif "Connected" in event:
                up.add(event["Connected"][0])
            elif "Lost" in event and event["Lost"][0] % 2 and event["Lost"][0] not in up:
                failed[host, event["Lost"][1]] += 1
    assert failed.total() > 10
    assert Counter((r.sender, r.reason) for r in exchanged.refusals) == failed
    assert [r.at_ns for r in exchanged.refusals] == sorted(r.at_ns for r in exchanged.refusals)
    assert all(r.receiver in exchanged.hosts and r.receiver != r.sender for r in exchanged.refusals)


def moments_of(run: Path, host: str) -> Any:
    from onethrone.harness.replay.server import JOURNAL, replay_steps

    return replay_steps(run / host / JOURNAL)


def test_no_message_arrives_before_it_was_sent_and_each_connection_keeps_its_order(exchanged: Exchange) -> None:
    assert all(m.received_ns >= m.sent_ns for m in exchanged if m.received_ns is not None)
    assert [m.sent_ns for m in exchanged] == sorted(m.sent_ns for m in exchanged)


def test_a_window_has_what_was_sent_received_or_in_flight_in_it(exchanged: Exchange) -> None:
    complete = list(exchanged)
    under_way = next(m for m in complete[len(complete) // 3 :] if (m.received_ns or 0) > m.sent_ns)
    since, until = under_way.sent_ns + 1, complete[len(complete) // 2].sent_ns
    inside = list(exchanged.within(since, until))

    def belongs(m: ReplayedMessage) -> bool:
        return m.sent_ns <= until and max(m.sent_ns, m.received_ns or 0) >= since

    assert inside == [m for m in complete if belongs(m)]
    assert 0 < len(inside) < len(complete)
    assert any(m.sent_ns < since for m in inside)


def test_messages_are_described_in_the_fields_words(exchanged: Exchange) -> None:
    kinds = Counter(m.kind for m in exchanged)
    for kind in ("vote", "introduction", "FOLLOWERINFO", "LEADERINFO", "ACKEPOCH", "NEWLEADER", "UPTODATE", "PING"):
        assert kinds[kind], kind
    vote = next(m for m in exchanged if m.kind == "vote")
    assert vote.text.startswith("vote for server ")
    assert vote.label.startswith("vote ")
    assert vote.port == "election"


# ---- what is missing or damaged --------------------------------------------------------------------------------------


@pytest.fixture
def copy(run: Path, tmp_path: Path) -> Path:
    return Path(shutil.copytree(run, tmp_path / "copy"))


def test_messages_from_and_to_a_server_without_a_journal_are_left_out_and_not_shown_as_lost(
    copy: Path, exchanged: Exchange
) -> None:
    (copy / "n2" / "journal.jsonl").unlink()
    rest = exchange(copy)
    assert list(rest) == [m for m in exchanged if "n2" not in (m.sender, m.receiver)]
    assert "no journal for n2" in rest.notes[0]
    assert "messages are not shown" in rest.notes[1]


def test_a_damaged_journal_is_used_up_to_the_damage_and_nothing_after_it_counts_as_lost(
    copy: Path, exchanged: Exchange
) -> None:
    path = copy / "n2" / "journal.jsonl"
    original_lines = path.read_text().splitlines(keepends=True)
    half = len(original_lines) // 2
    path.write_text(
        "".join([*original_lines[:half], original_lines[half].replace("now", "mow"), *original_lines[half + 1 :]])
    )
    rest = exchange(copy)
    assert f"n2/journal.jsonl:{half + 1}: this line was modified" in rest.notes[0]
    complete = {(m.sender, m.sent_line, m.receiver, m.received_line, m.text) for m in exchanged}
    assert {(m.sender, m.sent_line, m.receiver, m.received_line, m.text) for m in rest} < complete
    assert all(m.sent_line <= half for m in rest if m.sender == "n2")
    assert max(m.received_line or 0 for m in rest if m.receiver == "n2") == half


def test_another_core_than_the_one_that_ran_is_noticed_at_its_first_difference(copy: Path, exchanged: Exchange) -> None:
    history = copy / "history.jsonl"
    original_lines = history.read_text().splitlines(keepends=True)
    number = next(n for n, line in enumerate(original_lines) if '"process":"n3"' in line and '"f":"state"' in line)
    original_lines[number] = original_lines[number].replace('"reason":"', '"reason":"not ')
    history.write_text("".join(original_lines))
    rest = exchange(copy)
    assert "of its journal replays differently" in rest.notes[0]
    assert len(rest) < len(exchanged)


def test_a_run_whose_messages_cannot_be_reconstructed_is_refused_with_the_reason(
    copy: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(messages, "JOURNALS_BYTES_MAX", 1000)
    with pytest.raises(UsageError, match="too large"):
        exchange(copy)
    (copy / "history.jsonl").unlink()
    monkeypatch.undo()
    with pytest.raises(UsageError, match="times of its messages are unknown"):
        exchange(copy)
    bare = tmp_path / "bare"
    bare.mkdir()
    with pytest.raises(UsageError, match="do not write a journal"):
        exchange(bare)


def test_the_report_replays_the_journals_only_without_valid_saved_messages(run: Path, tmp_path: Path) -> None:
    copy = Path(shutil.copytree(run, tmp_path / "copy"))
    saved = saved_messages.read(copy)
    assert saved is not None
    count, saved.rows = len(saved), saved.rows[:1]
    saved_messages.write(copy, saved)
    assert read_messages(copy, saved.hosts, []).exchange == saved
    saved.descriptions.clear()
    saved_messages.write(copy, saved)
    assert len(read_messages(copy, saved.hosts, []).exchange or ()) == count
