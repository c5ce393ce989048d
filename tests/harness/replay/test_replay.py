"""Replay: journals of real servers that were killed and started again come out the same, or the difference is shown."""

from __future__ import annotations

import json
import random
import shutil
import signal
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import Writer
from onethrone.harness import UsageError
from onethrone.harness.replay.messages import exchange
from onethrone.harness.replay.run import replay_run
from onethrone.harness.replay.server import ClockMap
from onethrone.harness.replay.stepper import Position
from onethrone.harness.systems.zookeeper_protocol.settings import ZooKeeperSettings
from onethrone.harness.workloads.interface import ClientError
from tests.support.ensembles import Servers
from tests.support.input_journals import command, lines, rewrite

SETTINGS = ZooKeeperSettings(
    tick_ms=500, init_limit=10, sync_limit=8, client_port=22181, quorum_port=22888, election_port=23888
)


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A run's folder: three servers elect, the leader is killed and started again, another is stopped gracefully."""
    folder = tmp_path_factory.mktemp("recorded")
    with Servers(folder, dict.fromkeys(("n1", "n2", "n3"), "onethrone"), SETTINGS) as servers:
        servers.start()
        leader = servers.wait_until_all_serve()
        write(servers, leader, "/a")
        servers.kill(leader)
        rest = [host for host in servers.hosts if host != leader]
        write(servers, servers.wait_until_all_serve(*rest), "/b")
        servers.start(leader)
        servers.wait_until_all_serve()
        servers.kill(rest[0], signal.SIGTERM)
        servers.start(rest[0])
        servers.wait_until_all_serve()
        for host in servers.hosts:
            servers.kill(host, signal.SIGTERM)
    write_history(folder)
    return folder


def write(servers: Servers, host: str, path: str) -> None:
    def done() -> bool:
        try:
            client = servers.client(host)
        except (OSError, ClientError):
            return False
        try:
            client.create(path, b"data")
            return True
        except (OSError, ClientError):
            return False
        finally:
            client.close()

    servers.wait_for(f"a write through {host}", done)


def events(folder: Path) -> list[tuple[int, str, str, Any]]:
    collected = []
    for path in folder.glob("*/events.jsonl"):
        for line in path.read_text().splitlines():
            result = json.loads(line)
            collected.append((result["host_time"], path.parent.name, result["f"], result["value"]))
    return sorted(collected, key=lambda event: event[0])


def write_history(folder: Path) -> None:
    collected = events(folder)
    origin = collected[0][0]
    with Writer(folder / "history.jsonl") as history:
        ensemble = {f"n{sid}": {"sid": sid, "role": "participant"} for sid in (1, 2, 3)}
        settings = {"tick_ms": 500, "init_limit": 10, "sync_limit": 8, "max_notification_interval_ms": 1000}
        run = {"schema": 1, "name": "recorded", "seed": 0, "system": "onethrone", "ensemble": ensemble}
        run |= {"quorum": {"kind": "majority"}, "settings": settings, "bounds": {}}
        history.append("controller", "info", "run", run, time=0)
        for host_time, host, f, value in collected:
            history.append(host, "info", f, value, time=host_time - origin, host_time=host_time, time_error=0)
        counts = {host: sum(event[1] == host for event in collected) for host in ensemble}
        streams = {host: {"sent": count, "received": count} for host, count in counts.items()}
        history.append(
            "controller", "info", "end", {"complete": True, "streams": streams}, time=collected[-1][0] - origin
        )


@pytest.fixture
def run(recorded: Path, tmp_path: Path) -> Path:
    """A copy, to be damaged."""
    return Path(shutil.copytree(recorded, tmp_path / "run"))


def end_of_an_election(run: Path) -> tuple[Path, int]:
    """A journal, and its line in which the core ends an election; a server that came late may have held none."""
    journals = sorted(run.glob("*/journal.jsonl"))
    return next((path, n) for path in journals for n, line in enumerate(lines(path), 1) if '"finalize"' in line)


# ---- the same ------------------------------------------------------------------------------------------------------


def test_servers_that_were_killed_and_started_again_repeat_every_effect_and_transition(recorded: Path) -> None:
    result = replay_run(recorded)
    assert result.same
    assert sorted(server.starts for server in result.servers) == [1, 2, 2]
    states = [event for event in events(recorded) if event[2] == "state"]
    assert sum(server.transitions - server.cut_short for server in result.servers) == len(states) > 10
    assert sum(len(server.repeated) for server in result.servers) == len(states)
    assert sum(server.inputs for server in result.servers) == sum(
        len(lines(recorded / host / "journal.jsonl")) for host in ("n1", "n2", "n3")
    )
    assert not result.notes
    assert result.verdict is not None
    assert result.verdict_same


def test_the_command_ends_with_0_and_prints_the_counts(recorded: Path) -> None:
    result = command(recorded)
    assert result.return_value == 0, result.output
    assert "The replay matches: " in result.output
    assert "Verdict     same as the recorded run: " in result.output
    as_json = json.loads(command(recorded, "--json").output)
    assert as_json["same"] is True
    assert [server["host"] for server in as_json["servers"]] == ["n1", "n2", "n3"]


def test_a_run_without_a_history_is_repeated_and_not_checked(run: Path) -> None:
    (run / "history.jsonl").unlink()
    result = replay_run(run)
    assert result.same
    assert result.verdict is None
    assert "no history" in result.notes[0]


def test_transitions_that_a_crash_kept_from_the_records_are_counted_and_no_difference(run: Path) -> None:
    """A process may have died before it performed the effects of its last input."""
    path = run / "n1" / "journal.jsonl"
    original_lines = lines(path)
    last = max(n for n, line in enumerate(original_lines) if '"finalize"' in line)
    path.write_text("".join(original_lines[: last + 1]))
    transition_count = replay_run(run, "n1").servers[0].transitions
    states = [event for event in lines(run / "n1" / "events.jsonl") if '"f":"state"' in event]
    (run / "n1" / "events.jsonl").write_text("".join(states[: transition_count - 1]))
    (run / "history.jsonl").unlink()
    server = replay_run(run, "n1").servers[0]
    assert server.same
    assert server.cut_short == 1
    (run / "n1" / "events.jsonl").write_text("".join(states[: transition_count - 2]))
    assert replay_run(run, "n1").servers[0].difference is not None


def test_the_messages_of_real_servers_are_found_with_sender_receiver_and_times(recorded: Path) -> None:
    collected = exchange(recorded)
    assert collected.notes == []
    arrived = [message for message in collected if message.received_ns is not None]
    received = sum(
        '"event":{"Received":' in line for host in collected.hosts for line in lines(recorded / host / "journal.jsonl")
    )
    assert len(arrived) == received > 100
    latencies = sorted(message.received_ns - message.sent_ns for message in arrived if message.received_ns is not None)
    assert latencies[len(latencies) // 2] < 100_000_000  # loopback, on a machine that is busy
    offered = [message for message in arrived if message.kind == "LEADERINFO"]
    assert all(m.text.startswith("LEADERINFO, epoch ") for m in offered)
    assert len({m.text for m in offered}) >= 2
    assert {m.kind for m in arrived} >= {"vote", "introduction", "FOLLOWERINFO", "NEWLEADER", "UPTODATE", "PROPOSAL"}


# ---- corruption ------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_any_changed_byte_of_a_journal_is_noticed_with_its_file_and_line(run: Path) -> None:
    path = run / "n2" / "journal.jsonl"
    full = path.read_bytes()
    rng = random.Random(5)
    for _ in range(30):
        at = rng.randrange(len(full) - 1)
        changed = bytes([(full[at] + rng.randint(1, 255)) % 256])
        path.write_bytes(full[:at] + changed + full[at + 1 :])
        result = replay_run(run, "n2")
        assert not result.same
        # A newline that came or went moves the line's end by one.
        line = full.count(b"\n", 0, at) + 1
        assert result.damaged[0].startswith((f"{path}:{line}: ", f"{path}:{line + 1}: "))


def test_a_damaged_journal_ends_the_command_with_254(run: Path) -> None:
    path = run / "n2" / "journal.jsonl"
    path.write_text("".join(lines(path)[:3] + lines(path)[4:]))
    result = command(run)
    assert result.return_value == 254
    assert f"{path}:4: this line was modified, or an earlier line is missing" in result.output
    assert "corruption in 1 of 3" in result.output


def test_an_empty_journal_ends_the_command_with_254(run: Path) -> None:
    path = run / "n3" / "journal.jsonl"
    path.write_text("")
    result = command(run)
    assert result.return_value == 254, result.exception
    assert f"{path}: the journal is empty" in result.output
    walked = command(run, "--server", "n3", "--step")
    assert isinstance(walked.exception, UsageError), walked.output
    assert f"{path}: the journal is empty" in str(walked.exception)


def test_a_folder_in_the_place_of_a_journal_is_bad_input(run: Path) -> None:
    path = run / "n3" / "journal.jsonl"
    path.unlink()
    path.mkdir()
    result = command(run)
    assert isinstance(result.exception, UsageError), result.output
    assert str(result.exception).startswith(f"{path}: cannot be read: Is a directory")


def test_a_history_without_an_op_is_bad_input(run: Path) -> None:
    (run / "history.jsonl").write_text("")
    result = command(run)
    assert isinstance(result.exception, UsageError), result.output
    assert str(result.exception).startswith(f"{run / 'history.jsonl'}: the history is empty")


def test_a_truncated_last_line_is_noted_and_the_rest_is_repeated(run: Path) -> None:
    path = run / "n3" / "journal.jsonl"
    full = path.read_bytes()
    path.write_bytes(full[:-20])
    result = replay_run(run)
    assert result.same
    assert "the last line is truncated" in result.servers[2].notes[0]
    assert result.servers[2].inputs == full.count(b"\n") - 1


def test_a_journal_that_lost_an_earlier_process_is_noticed(run: Path) -> None:
    """The chain of CRCs may be right: what the next start found on its disk does not follow."""
    path = next(path for path in run.glob("*/journal.jsonl") if sum('"start"' in line for line in lines(path)) == 2)
    number = next(n for n, line in enumerate(lines(path), 1) if '"start"' in line and n > 1)
    rewrite(path, number, lambda body: {**body, "start": {**body["start"], "disk": "0" * 16}})
    result = replay_run(run, path.parent.name)
    assert "do not match the journal" in result.damaged[0]
    assert result.damaged[0].startswith(f"{path}:{number}: ")


# ---- differences -----------------------------------------------------------------------------------------------------


def test_an_input_that_was_another_is_the_first_difference_shown(run: Path) -> None:
    path, number = end_of_an_election(run)
    host = path.parent.name
    rewrite(path, number, lambda body: {**body, "event": {"TimerDue": ["connections"]}})
    result = command(run)
    assert result.return_value == 1
    assert f"{host}: the effects differ, at {host}/journal.jsonl:{number}" in result.output
    assert "input:    timer connections is due" in result.output
    assert "replayed: nothing" in result.output
    assert "The replay differs: 1 of 3" in result.output


def test_another_core_behaves_differently_and_both_sets_of_effects_are_described(recorded: Path) -> None:
    result = command(recorded, "--bug", "half-quorum")
    assert result.return_value == 1
    assert "recorded: " in result.output
    assert "set timer finalize" in result.output
    difference = replay_run(recorded, bug="half-quorum").differences[0]
    assert set(difference.recorded) != set(difference.repeated)
    assert "with the digest" not in " ".join(difference.recorded)


@pytest.mark.parametrize("file", ["events.jsonl", "history.jsonl"])
def test_a_transition_that_was_another_is_shown_with_its_input(run: Path, file: str) -> None:
    path = run / "history.jsonl" if file == "history.jsonl" else run / "n1" / "events.jsonl"
    original_lines = lines(path)
    number = next(
        n
        for n, line in enumerate(original_lines)
        if '"phase":"discovery"' in line and (file == "events.jsonl" or '"process":"n1"' in line)
    )
    original_lines[number] = original_lines[number].replace('"phase":"discovery"', '"phase":"broadcast"')
    path.write_text("".join(original_lines))
    difference = replay_run(run).servers[0].difference
    assert difference is not None
    assert difference.problem == "a transition differs"
    assert file in difference.recorded[0]
    assert "broadcast" in difference.recorded[0]
    assert "discovery" in difference.repeated[0]
    assert difference.input


def test_a_transition_too_many_and_one_too_few_in_the_records_are_differences(run: Path) -> None:
    path = run / "n1" / "events.jsonl"
    original_lines = lines(path)
    states = [n for n, line in enumerate(original_lines) if '"f":"state"' in line]
    path.write_text("".join([*original_lines, original_lines[states[0]]]))
    difference = replay_run(run).servers[0].difference
    assert difference is not None
    assert "did not produce" in difference.problem
    path.write_text("".join(original_lines[: states[1]] + original_lines[states[1] + 1 :]))
    difference = replay_run(run).servers[0].difference
    assert difference is not None
    assert difference.problem == "a transition differs"


# ---- wrong input ---------------------------------------------------------------------------------------------------


def test_a_host_without_a_journal_makes_the_result_inconclusive(run: Path) -> None:
    (run / "n2" / "journal.jsonl").unlink()
    result = command(run)
    assert result.return_value == 2
    assert "n2" in result.output
    assert "its journal is missing" in result.output


def test_the_servers_of_a_mixed_run_that_keep_no_journal_are_named_and_the_others_are_replayed(run: Path) -> None:
    history = run / "history.jsonl"
    first, _, rest = history.read_text().partition("\n")
    about = json.loads(first)
    for host, server in about["value"]["ensemble"].items():
        server["system"] = "ZooKeeper 3.8.0" if host == "n2" else "Onethrone"
    history.write_text(f"{json.dumps(about)}\n{rest}")
    (run / "n2" / "journal.jsonl").unlink()
    result = command(run)
    assert result.return_value == 0, result.output
    assert "Not tested  n2: ZooKeeper 3.8.0 does not write a journal" in result.output
    assert "Verdict     same as the recorded run: " in result.output
    (run / "n1" / "journal.jsonl").unlink()
    result = command(run)
    assert result.return_value == 2
    assert "n1: its journal is missing" in result.output


def test_what_cannot_be_replayed_gets_a_clear_error(run: Path, tmp_path: Path) -> None:
    for argv, expected in (
        ([tmp_path / "nowhere"], "no such folder"),
        ([tmp_path], "there is nothing to replay"),
        ([run, "--server", "n9"], "choose from: n1, n2, n3"),
        ([run, "--step"], "Choose one with --server"),
        ([run, "--bug", "nonsense"], "unknown bug"),
        ([run, "--server", "n1", "--until", "soon"], "expected a time such as 12.5s"),
        ([run, "--server", "n1", "--until", "-1s"], "--until '-1s': the time cannot be negative"),
        ([run, "--server", "n1", "--until", "line:0"], "--until 'line:0': line numbers start at line:1"),
    ):
        result = command(*argv)
        assert isinstance(result.exception, UsageError), result.output
        assert expected in str(result.exception)


# ---- stepping ------------------------------------------------------------------------------------------------------


def state_of(output: str) -> dict[str, str]:
    """The full state that stepping ends with."""
    tail = output[output.index("Full state of") :].splitlines()[1:]
    return dict(line.strip().split(": ", 1) for line in tail)


def test_stepping_shows_each_input_its_effects_and_what_changed(recorded: Path) -> None:
    """The changes, added up, are the state that is printed at the end."""
    result = command(recorded, "--server", "n3", "--until", "line:40", "--step")
    assert result.return_value == 0, result.exception
    assert "line 1, " in result.output
    assert "the server starts" in result.output
    assert "=> REPORT LOOKING" in result.output
    state: dict[str, str] = {}
    for line in result.output[: result.output.index("Full state of")].splitlines():
        if line.endswith("the server starts"):
            state = {}
        if not line.startswith("       "):
            continue
        name, _, value = line.strip().partition(": ")
        if value.endswith(" (gone)"):
            del state[name]
        else:
            state[name] = value.rpartition(" -> ")[2].removesuffix(" (new)")
    assert {n: v for n, v in state_of(result.output).items() if v != "{}"} == {
        n: v for n, v in state.items() if v != "{}"
    }


def test_stepping_ends_at_the_run_time_that_it_was_given(recorded: Path) -> None:
    """The server is in the state of its last transition before that time."""
    states = [(e[0], e[3]) for e in events(recorded) if e[1] == "n3" and e[2] == "state"]
    origin = events(recorded)[0][0]
    times = replay_run(recorded, "n3").servers[0].times
    inputs = {time + origin: (line, now) for line, points in times._processes for now, time in points}
    for (time, value), (after, _) in pairwise(states):
        if after - time < 10_000 or inputs[time] == inputs[after]:
            continue  # there is no whole microsecond between them, or one input made both: nothing is between them
        middle = (time + after - 2 * origin) / 2e9
        result = command(recorded, "--server", "n3", "--until", f"{middle:.6f}s")
        state = state_of(result.output)
        assert state["role"] == value["role"]
        assert state["phase"] == repr(value["phase"])
        assert state["current_epoch"] == str(value["current_epoch"])


def test_stepping_shows_the_full_state_at_both_ends(recorded: Path) -> None:
    result = command(recorded, "--server", "n3", "--until", "line:2", "--step")
    assert result.output.count("database.log: ") == 2  # at its first input, and at the end


def test_times_are_mapped_between_the_transitions_of_one_process() -> None:
    times = ClockMap()
    times.begin(1)
    times.add(100, 1000)
    times.add(200, 3000)
    times.begin(10)
    assert times.at(1, 100) == 1000
    assert times.at(3, 150) == 2000
    assert times.at(9, 210) == 3010
    assert times.at(2, 90) == 990
    assert times.at(10, 5) is None
    times.add(5, 7000)
    assert times.at(12, 6) == 7001


def test_a_run_time_is_written_like_any_other_duration() -> None:
    assert [Position(text).ns / 1e9 for text in ("0", "12.5s", "1m", "2h")] == [0, 12.5, 60, 7200]
