"""The program that runs the commands of a described system on a host, on the oldest Python that a host may have."""

from __future__ import annotations

import os
import pwd
import re
import signal
import socket
import subprocess
import sys

import pytest

from onethrone.harness.systems import supervisors
from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown
from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.server.process_tree import ProcessTree
from onethrone.plugins.system_files import clients_on_host, commands_on_host
from onethrone.plugins.system_files.clients import CommandClients
from onethrone.plugins.system_files.commands_on_host import PREFIX
from tests.plugins.system_files.on_host import USER, running
from tests.support.addresses import network
from tests.support.pythons import PYTHONS

DAEMON = "(setsid timeout 120 sh -c 'while test -e ../commands.json; do sleep 1; done' &)"
"""Keeps its output open for as long as the test lasts."""


@pytest.fixture(params=PYTHONS)
def python(request: pytest.FixtureRequest) -> str:
    python: str = request.param
    return python


def test_commands_run_unprivileged_among_their_files(python: str) -> None:
    files = {"conf/a.conf": "hello\n"}
    with running(python, "id -un; cat conf/a.conf; echo more >> conf/a.conf; pwd", files=files) as server:
        assert server.process.wait(30) == 0
        user = USER if os.geteuid() == 0 else pwd.getpwuid(os.geteuid()).pw_name
        printed = [line for line in server.log.splitlines() if PREFIX not in line]
        assert printed == [user, "hello", str(server.folder / "data")]


def test_its_exit_code_is_the_servers_and_nobody_outlives_the_server(python: str) -> None:
    with running(python, "sleep 1000 & trap '' TERM; exit 7") as server:
        assert server.process.wait(30) == 7
        server.wait(lambda: not server.group())


def test_a_daemon_does_not_outlive_the_command_that_started_it() -> None:
    """PyPy's ctypes is not everywhere, so only our own Python is held to it."""
    with running(sys.executable, "setsid sleep 1000 & echo daemon $!; sleep 0.3") as server:
        assert server.process.wait(30) == 0
        (daemon,) = re.findall(r"^daemon (\d+)$", server.log, re.MULTILINE)
        state = ["ps", "-o", "stat=", "-p", daemon]
        server.wait(lambda: subprocess.run(state, capture_output=True, check=False).stdout.strip()[:1] in (b"", b"Z"))


def test_a_daemon_that_has_exited_vanishes_while_the_server_runs() -> None:
    """Patroni waits for that, after it has stopped PostgreSQL."""
    start = "pid=$(setsid true & echo $!); while test -e /proc/$pid; do sleep 0.05; done; exit 7"
    with running(sys.executable, start) as server:
        assert server.process.wait(30) == 7


def test_log_files_that_cannot_be_read_are_named(python: str) -> None:
    start = "touch server.log good secret; chmod 0 secret; mkdir logs"
    with running(python, start, log_files=["sever.log", "good", "secret", "logs", "nowhere/x"]) as server:
        assert server.process.wait(30) == 0
        argv = [python, "commands_on_host.py", "commands.json", commands_on_host.CHECK_LOG]
        assert subprocess.check_output(argv, cwd=server.folder, text=True, timeout=60).strip().split("; ") == [
            "sever.log (listed in log_files) does not exist (did you mean server.log?)",
            f"secret (listed in log_files) cannot be read by the user {USER}",
            "logs (listed in log_files) is a folder",
            "nowhere/x (listed in log_files) does not exist",
        ]


def test_the_family_of_a_server_has_its_daemon_but_not_our_polls() -> None:
    with running(sys.executable, f"{DAEMON}; exec sleep 1000", poll="exec sleep 4") as server:
        family = ProcessTree(linux.identity(server.process.pid))

        def commands(helpers: bool) -> set[str]:
            pids = ",".join(str(process.pid) for process in family.members(helpers))
            return set(subprocess.check_output(["ps", "-o", "args=", "-p", pids], text=True, timeout=60).splitlines())

        server.wait(lambda: {"sleep 1000", "sleep 1", "sleep 4"} <= commands(helpers=True))
        server.wait(lambda: "sleep 1" in commands(helpers=False))
        assert "sleep 4" not in commands(helpers=False)
        family.destroy()


def test_a_signal_to_the_group_ends_the_server_in_its_own_way(python: str) -> None:
    with running(python, "trap 'echo bye; exit 3' TERM; echo trapped; while :; do sleep 0.1; done") as server:
        server.wait(server.events)
        server.wait(lambda: "trapped" in server.log.splitlines())
        os.killpg(server.process.pid, signal.SIGTERM)
        assert server.process.wait(30) == 3
        assert "bye" in server.log


def test_it_is_ready_when_the_command_succeeds(python: str) -> None:
    with running(python, "sleep 0.5; touch ready; sleep 1000", ready="test -e ready") as server:
        server.wait(lambda: {"ready": True} in server.events())
        assert (server.folder / "data/ready").exists()


@pytest.mark.slow
@pytest.mark.parametrize("command", ["sleep 1000", "yes", "sleep 1000 & echo hello", DAEMON])
def test_a_command_that_hangs_or_prints_without_end_has_no_answer(command: str) -> None:
    with running(sys.executable, "sleep 1000", poll=command) as server:
        server.wait(lambda: len(server.events()) > 1)
        answer = server.events()[1]
        assert answer["answer"] is None
        assert answer["took_s"] < commands_on_host.POLL_DEADLINE_S + 15


def test_a_command_that_changes_its_directory_changes_nobody_elses(python: str) -> None:
    with running(python, "sleep 1000", poll="pwd; cd /") as server:
        server.wait(lambda: len(server.events()) > 2)
        assert {event["answer"] for event in server.events()[1:]} == {f"{server.folder}/data\n"}


def test_equal_answers_are_logged_rarely_until_the_answer_or_the_log_changes() -> None:
    poll = """for n in $(seq 1000); do
        read -r _ || exit
        test $n = 6 && echo spoken >> ../server.log
        test $n -lt 9 && echo a || echo b
    done"""
    with running(sys.executable, "exec sleep 1000", poll=poll, poll_driver=True, every_s=0.05) as server:
        server.wait(lambda: server.log.count('"b\\n"') >= 4)
        before, _, after = server.log.partition("spoken")
        times_s = [event["at_s"] for event in server.events() if event.get("answer") == "b\n"]
    assert before.count('"a\\n"') >= 3
    assert after.count('"a\\n"') >= 3
    assert times_s[3] - times_s[0] > commands_on_host.REPEAT_S - 0.1


def test_clients_write_and_read_with_commands(python: str) -> None:
    address, port = f"{network()}.1", 7099
    commands = {
        "address": address,
        "port": port,
        "write": "case {value} in 4) exit 3;; 5) exit 1;; *) touch v{value};; esac",
        "read": "test ! -e v{value} || echo {value}",
        "read_all": "ls | tr -d v",
    }

    def connect(to: int) -> socket.socket:
        return socket.create_connection((address, to), 5)

    with running(python, "sleep 1000", clients=commands) as server:
        server.wait(lambda: socket.socket().connect_ex((address, port)) == 0)
        clients = CommandClients(port, [3])
        client = clients.connect(connect, 60)
        for value in (1, 2, 30):
            client.write(value)
        assert client.read(2) == 2
        assert client.read(7) is None
        assert sorted(client.read_all(60)) == [1, 2, 30]
        with pytest.raises(OperationFailed):
            client.write(4)
        assert client.usable
        with pytest.raises(OutcomeUnknown):
            client.write(5)
        assert not client.usable
        client.close()


def test_a_poll_that_cannot_start_has_no_output_and_is_retried(python: str) -> None:
    """If the questions ended in silence, the server would be checked by its last answer for the rest of the run."""
    with running(python, "sleep 1000", poll="printf leader") as server:
        server.wait(lambda: '"answer": "leader"' in server.log)
        (server.folder / "data").rename(server.folder / "away")
        server.wait(lambda: '"answer": null' in server.log)
        (server.folder / "away").rename(server.folder / "data")
        server.wait(lambda: '"answer": "leader"' in server.log.rpartition('"answer": null')[2])


ASK_AS = """
import os, socket, sys
os.setuid(int(sys.argv[1]))
with socket.socket() as connection:
    connection.connect((sys.argv[2], int(sys.argv[3])))
    connection.sendall(b'{"do": "write", "value": %d, "within_s": 30}\\n' % os.getuid())
    connection.recv(100)
"""


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become other users")
def test_only_root_and_the_login_user_may_run_the_commands_of_clients(python: str) -> None:
    login, outsider, address = 4242, 4243, "127.0.0.1"
    with socket.create_server((address, 0)) as probe:
        port = probe.getsockname()[1]
    clients = {"address": address, "port": port, "write": "echo {value} >> written", "read": "", "read_all": ""}
    with running(python, "sleep 1000", clients=clients) as server:

        def ask(uid: int) -> int:
            arguments = [sys.executable, "-S", "-c", ASK_AS, str(uid), address, str(port)]
            return subprocess.run(arguments, capture_output=True, timeout=60, check=False).returncode

        os.chown(server.folder, login, login)
        server.wait(lambda: ask(0) == 0)
        ask(outsider)
        assert ask(login) == 0
        assert (server.folder / "data" / "written").read_text().split() == ["0", str(login)]


def test_a_client_that_has_hung_up_is_nobody() -> None:
    """The kernel may show root as the owner of a closed socket, whose request is still there to be read."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as connection,
    ):
        assert clients_on_host.peer_uids([connection]) == {connection: os.geteuid()}
        client.close()
        assert clients_on_host.peer_uids([connection]) == {}


def test_stopping_the_clients_while_they_start_is_no_crash_of_ours() -> None:
    """This happens whenever a server exits right after its start."""
    with running(sys.executable, "exit 3", clients={"address": "127.0.0.1", "port": 0}) as server:
        assert server.process.wait(30) == 3
        assert not (server.folder / commands_on_host.OWN_ERRORS).exists()


def test_it_follows_the_conventions_for_supervisors() -> None:
    for name in ("PREFIX", "OWN_ERRORS"):
        assert getattr(commands_on_host, name) == getattr(supervisors, name)
