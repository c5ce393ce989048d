"""Drivers that are Python scripts are forks of one interpreter, and share only libraries that we have tested."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from onethrone.harness.workloads.interface import ClientNotStarted, ListClient, OutcomeUnknown
from onethrone.plugins.system_files.clients import CommandClients
from tests.plugins.system_files.on_host import Server, running
from tests.support.addresses import network

PORT = 7099
DRIVER = """
'''Answers `read_all` with its pid, and with the pids of the processes that imported the two modules.'''
import os
import sys
import time
from redis import IMPORTER
import own

for stream in (sys.stdout, sys.stderr):
    stream.reconfigure(encoding="utf-8")  # this fails if Python takes the pipe for a file in which it can seek
for line in sys.stdin:
    if line == "write 3\\n":
        sys.exit("out of memory")
    if line == "\\n":
        print("polled", os.getpid(), IMPORTER, *sys.argv[1:])
    elif line == "read_all\\n":
        print("ok", os.getpid(), IMPORTER, own.IMPORTER)
    else:
        print("info timeout" if line == "write 2\\n" else "ok")
if IMPORTER != os.getpid():
    time.sleep(100)  # a fork must be killed, even if it does not notice the end of its input
"""
MODULE = "import os\nIMPORTER = os.getpid()\n"


@contextlib.contextmanager
def serving(
    library: str = MODULE, command: str = "python3 driver.py", more_files: dict[str, str] | None = None
) -> Iterator[tuple[Server, Callable[[], ListClient]]]:
    """Runs a server whose poll and clients are DRIVER. `library` is the code of the installed `redis`."""
    address, clients = f"{network()}.1", CommandClients(PORT, driver=True)
    files = {"driver.py": DRIVER, "own.py": MODULE, "site/redis.py": library, "site/redis-1.dist-info/RECORD": ""}
    files |= more_files or {}

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((address, PORT)) == 0

    with (
        running(
            sys.executable,
            "exec sleep 1000",
            files=files,
            env={"PYTHONPATH": "site", "PATH": "/usr/bin:/bin"},
            poll="python3 driver.py with arguments",
            poll_driver=True,
            clients={"address": address, "port": PORT, "command": command},
        ) as server,
        contextlib.ExitStack() as stack,
    ):

        def session() -> ListClient:
            client = clients.connect(lambda port: socket.create_connection((address, port), 60), 60)
            return stack.enter_context(contextlib.closing(client))

        server.wait(listens)
        yield server, session
    server.wait(lambda: not listens())


def polled(server: Server) -> list[str]:
    """Waits for a poll, and returns the words of its answer."""
    server.wait(lambda: "polled" in server.log)
    return str(next(event["answer"] for event in server.events() if event.get("answer"))).split()


def is_gone(pid: int) -> bool:
    with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", encoding="ascii") as stat:
        return stat.read().rpartition(")")[2].split()[0] == "Z"
    return True


def test_a_library_is_imported_once_but_the_users_own_module_by_each_driver() -> None:
    with serving() as (server, session):
        client = session()
        first, library, own = client.read_all(60)
        assert own == first != library
        with pytest.raises(OutcomeUnknown, match="timeout"):
            client.write(2)
        server.wait(lambda: is_gone(first))
        second, same_library, own = session().read_all(60)
        assert (own, same_library) == (second, library)
        assert polled(server)[2:] == [str(library), "with", "arguments"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        {"library": MODULE + "import socket\nSHARED = socket.socket()\n"},
        {"library": MODULE + "import _thread, time\n_thread.start_new_thread(time.sleep, (100,))\n"},
        {"command": "OPTION=1 python3 driver.py"},
        {"more_files": {"redis.py": MODULE}},
        {"more_files": {"json.py": ""}},
    ],
    ids=["a connection", "a thread", "shell syntax", "the user's copy of a library", "a module named like one of ours"],
)
def test_a_driver_that_cannot_be_forked_safely_is_an_ordinary_process(change: dict[str, Any]) -> None:
    with serving(**change) as (server, session):
        driver, library, _ = session().read_all(60)
        assert library == driver
        assert polled(server)[3:] == ["with", "arguments"]


def test_an_untested_library_is_imported_by_each_driver() -> None:
    """At import, it may pick a client id, or read the driver's own variables."""
    files = {"driver.py": DRIVER.replace("redis", "untested"), "site/untested.py": MODULE}
    with serving(more_files=files) as (_, session):
        driver, library, _ = session().read_all(60)
        assert library == driver


def test_a_script_can_vouch_for_its_library() -> None:
    script = "# onethrone: shareable untested\n" + DRIVER.replace("redis", "untested")
    with serving(more_files={"driver.py": script, "site/untested.py": MODULE}) as (_, session):
        driver, library, _ = session().read_all(60)
        assert library != driver


def test_a_driver_gets_the_patched_library_that_its_own_module_puts_first() -> None:
    """The poll is another script, which uses the installed copy."""
    files = {
        "client.py": DRIVER.replace("from redis", "import bootstrap\nfrom redis"),
        "bootstrap.py": "import sys\nsys.path.insert(0, 'patched')\n",
        "patched/redis.py": "IMPORTER = 0\n",
    }
    with serving(command="python3 client.py", more_files=files) as (server, session):
        assert polled(server)[2] != "0"
        _, library, _ = session().read_all(60)
        assert library == 0


def test_a_forked_driver_that_exits_says_why() -> None:
    with serving() as (_, session), pytest.raises(OutcomeUnknown, match="exited with code 1: out of memory"):
        session().write(3)


def test_a_driver_whose_library_is_broken_says_why() -> None:
    with serving("import missing") as (_, session), pytest.raises(ClientNotStarted, match="No module named 'missing'"):
        session()


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
def test_no_fork_outlives_the_server(how: signal.Signals) -> None:
    with serving() as (server, session):
        driver, fork_server, _ = session().read_all(60)
        poll = int(polled(server)[1])
        os.killpg(server.process.pid, how)
        server.wait(lambda: all(map(is_gone, (driver, fork_server, poll))), within_s=30)
