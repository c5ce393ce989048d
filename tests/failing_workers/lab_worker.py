"""A worker of the campaign: three lab hosts that can be broken one way each, and repaired.

Campaigns reach all workers through one OpenSSH config, `<base>/ssh_config`.  It calls the hosts of the worker `frozen`
frozen1, frozen2 and frozen3.  Everything that breaks a worker breaks its second host.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from onethrone.harness.hosts.provision.lab import Lab
from tests.support.processes import ONETHRONE

HOSTS = 3
VICTIM = "n2"
RUNS_HERE = "/var/lib/onethrone"
DISK = "96M"
"""More than a run asks for (64 MB), and soon full."""
COMMAND_S = 60.0


class LabWorker:
    """Made by `onethrone hosts up`; `down` removes it, and may be called twice."""

    def __init__(self, base: Path, name: str) -> None:
        self.base = base
        self.name = name
        self.directory = base / "labs" / name
        self.directory.parent.mkdir(exist_ok=True)
        onethrone("hosts", "up", "--hosts", f"lab:{HOSTS}", "--dir", str(self.directory))
        self.lab = Lab.open(self.directory)
        self.namespaces = {host: os.readlink(f"/proc/{pid}/ns/pid") for host, pid in self.lab.pids.items()}
        self._closed: socket.socket | None = None
        self._key = b""
        self._freezing = threading.Event()
        self._freezer: threading.Thread | None = None

    @property
    def ensemble(self) -> str:
        """As a campaign's plan names this worker."""
        return ",".join(f"{self.name}{number}" for number in range(1, HOSTS + 1))

    @property
    def victim(self) -> str:
        """Its second host, as the campaign calls it."""
        return f"{self.name}{VICTIM[1:]}"

    def config(self) -> str:
        """Its part of the OpenSSH config.  A closed port is one that this process holds and nobody listens at."""
        text = self.lab.ssh_config.read_text()
        if self._closed is not None:
            blocks = text.split("Host ")
            port = self._closed.getsockname()[1]
            for at, block in enumerate(blocks):
                if block.startswith(f"{VICTIM}\n"):
                    there = re.sub(r"HostName .*", f"HostName 127.0.0.1\n  Port {port}", block)
                    blocks[at] = re.sub(r"  ProxyCommand .*\n", "", there)
            text = "Host ".join(blocks)
        return re.sub(r"^Host n", f"Host {self.name}", text, flags=re.MULTILINE)

    def processes(self, host: str) -> Iterator[int]:
        """Ids of all processes of a host, as this machine knows them."""
        return in_namespaces({self.namespaces[host]})

    def on_host(self, host: str, command: str) -> str:
        argv = ["ssh", "-F", str(self.lab.ssh_config), host, command]
        return subprocess.run(argv, capture_output=True, text=True, timeout=COMMAND_S, check=True).stdout

    def down(self) -> None:
        self.thaw()
        if self._closed is not None:
            self._closed.close()
        _workers.get(self.base, {}).pop(self.name, None)
        subprocess.run(
            [*ONETHRONE, "hosts", "down", "--dir", str(self.directory)], capture_output=True, timeout=120, check=False
        )

    # ---- breaking and mending --------------------------------------------------------------------------------------

    def close_port(self) -> None:
        """Nobody listens at the SSH port any more, and every connection breaks."""
        self._closed = socket.socket()
        self._closed.bind(("127.0.0.1", 0))
        write_config(self.base, self)
        end(pid for pid in self.processes(VICTIM) if command_of(pid).startswith("sshd"))

    def open_port(self) -> None:
        if self._closed is not None:
            self._closed.close()
            self._closed = None
            write_config(self.base, self)

    def reject(self) -> None:
        """A firewall that lets in SSH alone, as firewalld does by default."""
        rule = "nft add table inet t; nft 'add chain inet t i { type filter hook input priority 0; }'; "
        self.on_host(VICTIM, rule + "nft add rule inet t i tcp dport { 2181, 2888, 3888 } reject with tcp reset")

    def accept(self) -> None:
        self.on_host(VICTIM, "nft delete table inet t")

    def replace_key(self) -> None:
        key = self.directory / "hosts" / VICTIM / "ssh" / "ssh_host_ed25519_key"
        self._key = key.read_bytes()
        key.unlink()
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], input=b"y\n", timeout=60, check=True)

    def restore_key(self) -> None:
        (self.directory / "hosts" / VICTIM / "ssh" / "ssh_host_ed25519_key").write_bytes(self._key)

    def small_disk(self) -> None:
        self.on_host(VICTIM, f"mount -t tmpfs -o size={DISK} none {RUNS_HERE}")

    def fill_disk(self) -> None:
        self.on_host(VICTIM, f"head -c 1G /dev/zero > {RUNS_HERE}/filling 2>/dev/null || :")

    def empty_disk(self) -> None:
        self.on_host(VICTIM, f"rm {RUNS_HERE}/filling")

    def freeze(self) -> None:
        """Stops every process of the host, those that begin later too (an sshd for each connection)."""

        def keep_stopped() -> None:
            while self._freezing.is_set():
                signal_all(self.processes(VICTIM), signal.SIGSTOP)
                time.sleep(0.02)

        self._freezing.set()
        self._freezer = threading.Thread(target=keep_stopped)
        self._freezer.start()

    def thaw(self) -> None:
        if self._freezer is not None:
            self._freezing.clear()
            self._freezer.join()
            self._freezer = None
            signal_all(self.processes(VICTIM), signal.SIGCONT)

    def remove_host(self) -> None:
        """The machine is gone: its first process, and with it all others."""
        os.kill(self.lab.pids[VICTIM], signal.SIGKILL)

    def kill_injectors(self, run: Path, hosts: Iterable[str] = (VICTIM,)) -> None:
        """SIGKILL to the injector of the run with this folder, by its own process id."""
        for host in hosts:
            self.on_host(host, f"kill -9 $(cat {RUNS_HERE}/{run.parent.name}-{run.name}/injector/pid)")


def onethrone(*argv: str) -> None:
    ended = subprocess.run([*ONETHRONE, *argv], capture_output=True, text=True, timeout=120, check=False)
    if ended.returncode:
        raise RuntimeError(f"onethrone {' '.join(argv)} exited with {ended.returncode}: {ended.stderr}")


_workers: dict[Path, dict[str, LabWorker]] = {}


def write_config(base: Path, *workers: LabWorker) -> None:
    """The OpenSSH config of all workers, with these anew; whole, since a campaign may read it at any moment."""
    known = _workers.setdefault(base, {})
    known.update({worker.name: worker for worker in workers})
    half = base / "ssh_config.half"
    half.write_text("".join(worker.config() for worker in known.values()))
    half.replace(base / "ssh_config")


def in_namespaces(namespaces: set[str]) -> Iterator[int]:
    """Processes in these namespaces of process ids."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                if os.readlink(entry / "ns" / "pid") in namespaces:
                    yield int(entry.name)


def command_of(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except OSError:
        return ""


def command_line(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
    except OSError:
        return ""


def signal_all(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def end(pids: Iterable[int]) -> None:
    signal_all(pids, signal.SIGKILL)
