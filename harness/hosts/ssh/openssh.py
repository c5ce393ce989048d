"""OpenSSH's own connection: the system's `ssh` as a control master, and paramiko's channels over it.

The model.  One `ssh` process per host connects, checks the host's key and logs in, by its own rules: security keys,
GSSAPI, certificates, vendors' proxies, all that its config says.  Its control socket then carries the packets of the
SSH connection protocol in the clear (PROTOCOL.mux, MUX_C_PROXY; OpenSSH 7.6 and later).  paramiko's `Transport` speaks
that protocol from its first packet on, without the handshake.  So commands, files and forwarded connections are the
same code over both transports, and a command starts no process here.

The rules:

1.  The master asks nobody anything: BatchMode, no terminal, no askpass.  It forwards nothing.
2.  The control socket lies in a directory of its own, which nobody else may enter.
3.  The master ends with `close`, and with this process, even if that dies by SIGKILL: a watcher in the master's group
    reads a pipe whose other end is ours alone.  At its end it ends the group, ProxyCommands and jumps with it, and
    removes the directory.  The parent-death signal would not do: it comes with the end of the thread that forked.
4.  A black hole is noticed by the master's ServerAliveInterval.

A ControlMaster that the user's config gives to a jump host is the user's, and stays as long as that config says.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from paramiko import Message, Transport
from paramiko.packet import Packetizer

from onethrone.harness import ConnectionLost, DeadlinePassed, HostError
from onethrone.harness.hosts.ssh.config import check_name, login_command, read_settings
from onethrone.harness.hosts.ssh.connection import LOG_CHANNEL, Deadline, SshConnection

_OPTIONS = {
    "BatchMode": "yes",
    "ClearAllForwardings": "yes",
    "ControlMaster": "yes",
    "ControlPersist": "no",
    "ForwardAgent": "no",
    "ForwardX11": "no",
    "LogLevel": "INFO",
    "PermitLocalCommand": "no",
    "RemoteCommand": "none",
    "RequestTTY": "no",
    "ServerAliveCountMax": "2",
    "ServerAliveInterval": "5",
    "Tunnel": "no",
    "UpdateHostKeys": "no",
}

# The watcher is in the background; `exec` makes the shell itself the master, so the master's pid is the group's.
_WATCHED = """
dir=$1; shift
exec 3<&0 </dev/null
{ trap '' HUP INT TERM; read -r _ <&3; kill -TERM 0; sleep 1; rm -rf -- "$dir"; kill -KILL 0; } &
exec 3<&- "$@"
"""
_DIRECTORY_LENGTH_MAX = 60
"""A socket's path has 107 bytes at most, and OpenSSH adds 17 to it while it makes one."""
_POLL_S = 0.01
_TERM_S = 2.0
_KILL_S = 5.0
_OUTPUT_TAIL_BYTES = 2000

_REFUSED = r"Permission denied|[Vv]erification failed|Too many authentication failures|requested strict checking"
"""What `ssh` says where it makes no sense to try again."""

_HELLO, _C_PROXY, _S_PROXY, _VERSION = 1, 0x1000000F, 0x8000000F, 4
_MESSAGE_BYTES_MAX = 1 << 20


@dataclass
class MasterProcess:
    """An `ssh` that holds one connection, and all that goes with it."""

    process: subprocess.Popen[bytes]
    directory: Path
    lock: threading.Lock = field(default_factory=threading.Lock)
    ended: bool = False

    @property
    def socket_path(self) -> Path:
        return self.directory / "master"

    def stderr_tail(self) -> str:
        """The end of what `ssh` and its ProxyCommand wrote to standard error."""
        with contextlib.suppress(OSError), (self.directory / "stderr").open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - _OUTPUT_TAIL_BYTES))
            return file.read().decode(errors="replace").replace("\r", "").strip()
        return ""

    def end(self) -> None:
        """End the master with all that it started.  Ending twice is allowed, and does nothing more."""
        with self.lock:
            if self.ended:  # and the group's number may be somebody else's
                return
            self.ended = True
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(_TERM_S)
        # The watcher ignores SIGTERM, so the group is there until this kills it, and its number is nobody else's.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)
        with contextlib.suppress(subprocess.TimeoutExpired):  # in the kernel's hands, which will finish the kill
            self.process.wait(_KILL_S)
        assert self.process.stdin is not None
        self.process.stdin.close()
        shutil.rmtree(self.directory, ignore_errors=True)


def connect(name: str, ssh_config: Path | None, deadline: Deadline) -> SshConnection:
    """Let `ssh` connect and log in.  HostError, ConnectionLost or DeadlinePassed quote its error.

    UsageError when OpenSSH does not accept the config.
    """
    settings = read_settings(name, ssh_config)
    destination = f"{settings.get('hostname', [name])[0]} port {settings.get('port', ['22'])[0]}"
    options = {"ConnectTimeout": str(max(1, int(deadline.remaining_s()) + 1))}
    if "forkafterauthentication" in settings:  # OpenSSH 8.7 and later
        options["ForkAfterAuthentication"] = "no"
    master = _start(name, ssh_config, _OPTIONS | options)
    try:
        return SshConnection(name, _attach(master, name, destination, ssh_config, deadline), master=master)
    except BaseException:  # Ctrl-C, too: nobody else ends the master
        master.end()
        raise


def _start(name: str, ssh_config: Path | None, options: Mapping[str, str]) -> MasterProcess:
    parent = tempfile.gettempdir()
    directory = Path(
        tempfile.mkdtemp(prefix="onethrone-ssh-", dir=parent if len(parent) <= _DIRECTORY_LENGTH_MAX else "/tmp")
    )
    try:
        command = [check_name(name, ssh_config), "-N", "-T", "-S", str(directory / "master")]
        command += [word for keyword, value in options.items() for word in ("-o", f"{keyword}={value}")]
        command += ["-F", str(ssh_config)] if ssh_config else []
        with (directory / "stderr").open("wb") as errors:
            process = subprocess.Popen(
                ["/bin/sh", "-c", _WATCHED, "sh", str(directory), *command, "--", name],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=errors,
                env={**os.environ, "SSH_ASKPASS_REQUIRE": "never"},
                # A group of its own, to be ended as a whole; and Ctrl-C is for the controller.
                start_new_session=True,
            )
    except BaseException:
        shutil.rmtree(directory, ignore_errors=True)
        raise
    return MasterProcess(process, directory)


def _attach(
    master: MasterProcess, name: str, destination: str, ssh_config: Path | None, deadline: Deadline
) -> Transport:
    """Wait until the master has logged in, which is when it makes its socket, and begin to talk through that."""
    sock = socket.socket(socket.AF_UNIX)
    try:
        while True:
            sock.settimeout(max(0.001, deadline.remaining_s()))
            # The socket is bound under another name, listens, and is renamed: once it is there, it answers.
            with contextlib.suppress(FileNotFoundError):
                sock.connect(str(master.socket_path))
                break
            exited = master.process.poll() is not None
            if deadline.passed:  # ssh may have ended for the same reason
                raise TimeoutError
            if exited:
                output = master.stderr_tail()
                refused = re.search(_REFUSED, output)
                problem = f"OpenSSH could not {'log in to' if refused else 'connect to'} {destination}"
                remedy = f"Try: {login_command(name, ssh_config)}"
                raise (HostError if refused else ConnectionLost)(name, problem, output=output, remedy=remedy)
            time.sleep(min(_POLL_S, deadline.remaining_s()))
        _request_proxy(sock)
        return _MasterTransport(sock)
    except (OSError, EOFError) as error:
        sock.close()
        if not deadline.passed:
            raise ConnectionLost(
                name, f"OpenSSH's control socket failed: {error or type(error).__name__}", output=master.stderr_tail()
            ) from None
        raise DeadlinePassed(
            name,
            f"OpenSSH did not log in to {destination} within {deadline.seconds:g} s",
            output=master.stderr_tail(),
            remedy="The host or its sshd may be stopped, overloaded or unreachable. Try: "
            + login_command(name, ssh_config),
        ) from None
    except HostError:
        sock.close()
        raise


# --- the control socket -----------------------------------------------------------------------------------------------


def _request_proxy(sock: socket.socket) -> None:
    """The two messages after which the socket carries packets of the SSH connection protocol."""
    sock.sendall(struct.pack(">III", 8, _HELLO, _VERSION))
    sock.sendall(struct.pack(">III", 8, _C_PROXY, 0))
    kind, version = struct.unpack(">II", _receive(sock)[:8])
    if (kind, version) != (_HELLO, _VERSION):
        raise OSError(f"unexpected greeting (type {kind}, version {version})")
    kind, number = struct.unpack(">II", _receive(sock)[:8])
    if (kind, number) != (_S_PROXY, 0):
        raise OSError("proxy mode is not supported (it requires OpenSSH 7.6 or later)")


def _receive(sock: socket.socket) -> bytes:
    (size,) = struct.unpack(">I", _exactly(sock, 4))
    if not 8 <= size <= _MESSAGE_BYTES_MAX:
        raise OSError(f"invalid message size: {size} bytes")
    return _exactly(sock, size)


def _exactly(sock: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        part = sock.recv(size - len(data))
        if not part:
            raise EOFError("the socket was closed")
        data += part
    return data


class _PlainPackets(Packetizer):
    """Packets as MUX_C_PROXY has them: a length, an empty padding, the message.  The master does all the rest."""

    def send_message(self, data: Any) -> None:
        message = data.asbytes()
        # One call, under paramiko's lock: two threads may send at once.
        with self._Packetizer__write_lock:  # type: ignore[attr-defined]
            super().write_all(struct.pack(">IB", len(message) + 1, 0) + message)

    def read_message(self) -> tuple[int, Message]:
        size, _ = struct.unpack(">IB", self.read_all(5))
        if not 2 <= size <= _MESSAGE_BYTES_MAX:
            raise EOFError
        data = self.read_all(size - 1)
        message = Message(data[1:])
        message.seqno = 0
        return data[0], message

    def write_all(self, out: Any) -> None:
        """What paramiko writes beside messages is its banner, and the master has exchanged those."""

    def start_handshake(self, timeout: float) -> None:
        """There is none."""


class _MasterTransport(Transport):
    """paramiko's transport after the handshake and the login, which were the master's."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        self.set_log_channel(LOG_CHANNEL)
        self.packetizer = _PlainPackets(sock)
        self.packetizer.set_log(self.logger)
        self.initial_kex_done = True
        self.clear_to_send.set()
        self.active = True
        self.start()

    def _check_banner(self) -> None:
        pass

    def _send_kex_init(self) -> None:
        pass

    def _expect_packet(self, *kinds: Any) -> None:
        pass
