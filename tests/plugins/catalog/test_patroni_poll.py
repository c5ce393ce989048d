"""Patroni's poll against real PostgreSQL servers of each supported release, while no Patroni answers."""

from __future__ import annotations

import contextlib
import os
import platform
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.harness.systems import programs
from onethrone.harness.systems.interface import Program
from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.harness.util.filesystem.user_dirs import PROGRAM_LINKS
from tests.support.paths import ROOT

pytestmark = [pytest.mark.catalog, pytest.mark.pypi, pytest.mark.timeout(900)]

RELEASES = ("10.6", "11.5", "12.3", "13.23", "14.23", "15.18", "16.14", "17.10", "18.6")
HERE = HostPlatform(platform.machine(), "{}.{}".format(*sys.version_info), platform.libc_ver()[1])
NOT_ROOT = "unshare --map-user=1000 --map-group=1000"


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextlib.contextmanager
def postgres(folder: Path, programs: Path, port: int, create: str) -> Iterator[subprocess.Popen]:
    """Runs a server whose WAL folder exists only in its own mount namespace, as in a container."""
    (folder / "wal").mkdir(parents=True)
    options = f"-p {port} -h 127.0.0.1 -k '' -c cluster_name=idle -c fsync=off"
    start = f"{create} -D db --waldir=$PWD/wal/pg && exec postgres -D db {options}"
    # The package has this path built in.
    install = f"mount -t tmpfs run /run && mkdir {PROGRAM_LINKS} && ln -s {programs} {PROGRAM_LINKS}/"
    script = f"{install} && mount -t tmpfs wal wal && exec {NOT_ROOT} sh -c {shlex.quote(start)}"
    environment = {"PATH": f"{programs}/bin:{os.environ['PATH']}", "PGUSER": "postgres"}
    argv = ["unshare", "--map-root-user", "--mount", "sh", "-c", script]
    with subprocess.Popen(argv, cwd=folder, env=environment) as server:
        try:
            yield server
        finally:
            server.send_signal(signal.SIGQUIT)


@contextlib.contextmanager
def poll(folder: Path, port: int) -> Iterator[subprocess.Popen]:
    for name in ("client", "status"):
        shutil.copy(ROOT / f"plugins/catalog/patroni/patroni_{name}.py", folder / f"{name}.py")
    (folder / "psycopg2.py").write_text("errorcodes = __import__('unittest.mock').mock.Mock()")  # it never logs in
    environment = {"PYTHONPATH": str(ROOT), "ONETHRONE_PORTS": str(port)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen([sys.executable, "status.py"], cwd=folder, env=environment, **pipes) as driver:
        yield driver


def wait_for(driver: subprocess.Popen, expected: str) -> None:
    deadline, answer = time.monotonic() + 90, ""
    while answer != expected and time.monotonic() < deadline:
        time.sleep(0.1)
        driver.stdin.write("\n")
        answer = driver.stdout.readline().strip()
        assert answer, "the poll has crashed"
    assert answer == expected


@pytest.mark.parametrize("release", RELEASES)
def test_a_promotion_next_to_a_living_primary_shows_two_primaries(release: str, tmp_path: Path) -> None:
    first, second = free_port(), free_port()
    with contextlib.ExitStack() as stack:
        tree = stack.enter_context(programs.fetched(Program("postgres", conda="postgresql", version=release), HERE))
        polls = [stack.enter_context(poll(tmp_path, port)) for port in (first, second)]
        wait_for(polls[0], "not running")
        primary = stack.enter_context(postgres(tmp_path / "a", tree.path, first, "initdb -N -U postgres --no-locale"))
        wait_for(polls[0], "primary on timeline 1")
        copy = f"pg_basebackup -h 127.0.0.1 -p {first} -R -c fast --no-sync"
        stack.enter_context(postgres(tmp_path / "b", tree.path, second, copy))
        wait_for(polls[1], "streaming from 127.0.0.1")

        subprocess.run([*NOT_ROOT.split(), tree.path / "bin/pg_ctl", "promote", "-D", tmp_path / "b/db"], check=True)
        wait_for(polls[1], "primary on timeline 2")
        wait_for(polls[0], "primary on timeline 1")

        primary.kill()
        wait_for(polls[0], "not running")
