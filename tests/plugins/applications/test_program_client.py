"""Client programs: real programs behind the real relay, which runs on this machine instead of on a host."""

from __future__ import annotations

import contextlib
import getpass
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from onethrone.harness import ConnectionRefused
from onethrone.harness.workloads.interface import ClientError, OperationFailed, OutcomeUnknown
from onethrone.plugins.applications import application_on_host
from onethrone.plugins.applications.runs import program_client
from onethrone.plugins.applications.runs.program_client import ProgramClient
from onethrone.plugins.system_files import commands_on_host
from tests.support.lab_runs import until

# The value of a write selects what this program does. It stores its values in a file, where a second copy finds them.
PROGRAM = """
echo "starting up"
while read -r verb value; do
    case $verb$value in
    read_all) echo ok $(cat values) ;;
    write2) echo "fail read-only" ;;
    write3) echo "info timed out" ;;
    write4) touch stuck; until [ -e released ]; do sleep 0.05; done; echo "fail too late" ;;
    write5) echo "pool exhausted" >&2; exit 7 ;;
    write6) printf 'info timed out\\nok\\n' ;;
    *) echo "writing $value"; echo $value >> values; echo ok ;;
    esac
done
"""
FAILS, TIMES_OUT, HANGS, EXITS, ANSWERS_TWICE = 2, 3, 4, 5, 6


class Host:
    """The relay and its program in a local folder, with a client for them."""

    def __init__(self, folder: Path, script: str) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            self._port = free.getsockname()[1]
        for module in (application_on_host, commands_on_host):
            source = Path(str(module.__file__))
            (folder / source.name).write_bytes(source.read_bytes())
        (folder / "programs").mkdir()
        (folder / "programs/upload1").write_text(script)
        configuration = {"start": "sh src/client.sh", "uploads": {"src/client.sh": "upload1"}, "files": {}}
        (folder / "commands.json").write_text(
            json.dumps(configuration | {"user": getpass.getuser(), "is_client": True, "port": self._port})
        )
        self.data, self.log = folder / "data", folder / "service.log"
        self._argv = [sys.executable, str(folder / "application_on_host.py"), str(folder / "commands.json")]
        with self.log.open("ab") as log:
            self.relay = subprocess.Popen(self._argv, stdout=log, stderr=log, start_new_session=True)
        self.client = ProgramClient(self._connect, self._ask_copy)

    def _connect(self) -> socket.socket:
        try:
            return socket.create_connection(("127.0.0.1", self._port))
        except ConnectionRefusedError:
            raise ConnectionRefused("app", "nothing listens") from None

    def _ask_copy(self, timeout_s: float) -> bytes:
        return subprocess.check_output([*self._argv, application_on_host.LIST, str(timeout_s)])

    def is_listening(self) -> bool:
        with contextlib.suppress(ConnectionRefused), self._connect():
            return True
        return False

    def get_stuck(self) -> BaseException | None:
        """Sends a write on which the program hangs, abandons that write, and returns its error."""
        with ThreadPoolExecutor() as pool:
            write = pool.submit(self.client.send, HANGS)
            until((self.data / "stuck").exists, 20, "the program did not get the request")
            self.client.abandon()
            return write.exception(20)

    def final_list(self) -> list[int]:
        """Asks for the final list often enough to reach a second copy. Raises the error of the last attempt."""
        for _ in range(program_client.FINAL_ATTEMPTS):
            with contextlib.suppress(ClientError):
                return self.client.list_values(20, is_final=True)
        return self.client.list_values(20, is_final=True)


Start = Callable[[str], Host]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    hosts: list[Host] = []

    def start_program(script: str) -> Host:
        hosts.append(Host(tmp_path, script))
        until(hosts[0].is_listening, 30, "the relay did not start")
        return hosts[0]

    yield start_program
    with contextlib.suppress(ProcessLookupError):
        os.killpg(hosts[0].relay.pid, signal.SIGKILL)
    hosts[0].relay.wait()


def test_answers_become_outcomes_and_other_lines_go_to_the_log(start: Start) -> None:
    host = start(PROGRAM)
    host.client.send(10)
    with pytest.raises(OperationFailed, match="read-only"):
        host.client.send(FAILS)
    with pytest.raises(OutcomeUnknown, match="timed out"):
        host.client.send(TIMES_OUT)
    host.client.send(10)
    assert host.client.list_values(20) == [10, 10]
    assert host.log.read_text().splitlines() == ["starting up", "writing 10", "writing 10"]


def test_a_late_answer_is_not_matched_to_the_next_request(start: Start) -> None:
    host = start(PROGRAM)
    error = host.get_stuck()
    assert isinstance(error, OutcomeUnknown)
    assert "flush" in str(error), "a program that has never answered needs a hint"
    with ThreadPoolExecutor() as pool:
        write = pool.submit(host.client.send, 10)
        (host.data / "released").touch()
        assert write.exception(20) is None
    assert host.client.list_values(20) == [10]


def test_a_program_that_answers_twice_is_not_trusted_with_a_list(start: Start) -> None:
    host = start(PROGRAM)
    with pytest.raises(OutcomeUnknown):
        host.client.send(ANSWERS_TWICE)
    until(lambda: "ok" in host.log.read_text(), 20, "the second answer was not logged")
    with pytest.raises(OutcomeUnknown, match="printed 'ok' without a request"):
        host.final_list()


def test_an_exit_leaves_the_open_request_unknown_and_fails_later_ones(start: Start) -> None:
    host = start(PROGRAM)
    host.client.send(10)
    with pytest.raises(OutcomeUnknown, match="exited"):
        host.client.send(EXITS)
    assert host.relay.wait(20) == 7
    assert "pool exhausted" in host.log.read_text()
    with pytest.raises(OperationFailed, match="not running"):
        host.client.send(11)
    with pytest.raises(OperationFailed, match="not running"):
        host.client.list_values(20)
    assert host.final_list() == [10]


def test_a_second_copy_lists_for_a_stuck_program(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_client, "FINAL_ANSWER_S", 0.1)
    host = start(PROGRAM)
    host.client.send(10)
    host.get_stuck()
    assert host.final_list() == [10]
    assert host.relay.poll() is None


def test_the_list_of_a_copy_that_recreates_its_table_is_rejected(start: Start) -> None:
    host = start(": > values" + PROGRAM)
    host.client.send(10)
    with pytest.raises(OutcomeUnknown):
        host.client.send(EXITS)
    host.relay.wait(20)
    with pytest.raises(OutcomeUnknown, match="may have recreated its table"):
        host.final_list()
