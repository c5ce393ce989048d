"""A machine for one test: its own processes, mounts, network, /var/tmp and /dev/shm, and perhaps an ordinary user.

Everything in it was made by the test.  So other work on the real machine neither hides a trace nor looks like one.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support import ordinary_user
from tests.support.paths import ROOT
from tests.support.processes import wait_for_exit

DEADLINE_S = 800
NEEDS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a sandbox")

# The code and its packages may be where only root can read.  Process 1 reaps orphans, and ends with its input.
_BOOT = """
mount --bind "$1" code; mount --bind "$2" packages; mount --bind var-tmp /var/tmp; mount -t tmpfs none /dev/shm
ip link set lo up
exec env --ignore-signal=CHLD cat
"""

_TRACES = """
ps -eo pid=,ppid=,stat=,args= | awk -v us=$$ '$1 != us && $2 != us && $3 !~ /^Z/ { $2 = $3 = ""; print "process", $0 }'
cut -d' ' -f1-3 /proc/mounts | sed 's/^/mount /'
ip -brief link | cut -d' ' -f1 | sed 's/^/interface /'
nft list tables
find /var/tmp /dev/shm -mindepth 1 -maxdepth 1
"""


@dataclass
class Sandbox:
    """`home` is the user's, and has the same path inside and outside."""

    home: Path
    enter: list[str]
    become: list[str]
    python: str

    def start(self, *command: str | Path) -> subprocess.Popen[str]:
        """Start a program as the user."""
        return _start([*self.enter, *self.become, *map(str, command)])

    def start_onethrone(self, *arguments: str | Path) -> subprocess.Popen[str]:
        return self.start(self.python, "-c", "from onethrone.harness.cli import main; main()", *arguments)

    def onethrone(self, *arguments: str | Path) -> str:
        """The output of a command that has to succeed."""
        return output_of(self.start_onethrone(*arguments))

    def as_root(self, script: str) -> str:
        return output_of(_start([*self.enter, "sh", "-c", script]))

    def traces(self) -> set[str]:
        """Its processes, mounts, interfaces, rules, files (the hosts' disks among them) and shared memory."""
        return set(self.as_root(_TRACES).splitlines())


def _start(command: list[str]) -> subprocess.Popen[str]:
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def output_of(process: subprocess.Popen[str]) -> str:
    output, errors = wait_for_exit(process, DEADLINE_S)
    assert process.returncode == 0, output + errors
    return output


@contextlib.contextmanager
def sandbox(*, ordinary: bool = False) -> Iterator[Sandbox]:
    """Needs root.  Everything in it ends with the block."""
    with tempfile.TemporaryDirectory(prefix="onethrone-sandbox-", dir="/tmp") as name:
        folder = Path(name)
        folder.chmod(0o755)
        for part in ("code", "packages", "var-tmp", "home"):
            (folder / part).mkdir()
        (folder / "var-tmp").chmod(0o1777)
        home, boot = folder / "home", [f"cd {folder}"]
        python, become = sys.executable, ["env", "-C", str(home)]
        if ordinary:
            ordinary_user.own(home)
            boot += ordinary_user.mounts(folder / "etc", home)
            python = str(ordinary_user.python())
            become += [f"HOME={home}", "XDG_CACHE_HOME=", f"PYTHONPATH={folder}/code:{folder}/packages"]
            become += ordinary_user.BECOME.split()
        unshare = ["unshare", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc", "--net"]
        init = _start(
            [*unshare, "sh", "-ec", "\n".join([*boot, _BOOT]), "sh", str(ROOT), sysconfig.get_path("purelib")]
        )
        try:
            assert init.stdin is not None
            assert init.stdout is not None
            print("up", file=init.stdin, flush=True)  # until `cat` repeats it, process 1 has another name
            assert init.stdout.readline() == "up\n"
            enter = ["nsenter", "-t", str(init.pid), "-m", "-n", f"--pid=/proc/{init.pid}/ns/pid_for_children"]
            yield Sandbox(home, enter, become, python)
        finally:
            output_of(init)
