"""Commands, files and connections on a host, over one SSH connection that cannot hang its caller.

    remote = Remote("n3", ssh_config=lab.ssh_config)
    remote.connect()
    remote.run(["hostname"], deadline_s=10).text          # 'n3'
    remote.put(archive, "/var/lib/onethrone/node.pyz", 0o644)
    injector = remote.spawn("python3 injector.pyz attach --dir /run/onethrone")
    injector.send_line(b'{"id": 1, "do": "hello"}')
    injector.read_line(deadline_s=5)

The rules, each learned from a failure (paramiko 5.1, OpenSSH 9.2; tests/harness/hosts/ssh/ holds them):

1. We make the socket: TCP_NODELAY (a command takes 3 ms instead of 46), TCP_USER_TIMEOUT (a black hole is noticed).
2. Everything has a deadline: TCP, banner, authentication, opening a channel, starting a command (for whose answer
   paramiko waits for ever), the command, its exit status.
3. At most five commands at a time per connection; sshd refuses more, and takes ended sessions down late.
4. Both streams are read while the command runs: more than 2 MiB in the unread one stops the command.
5. A command has its deadline on the host as well (`timeout -k`): to close a channel ends nothing there.
6. Never an EOF on a connection that others use: paramiko may send it after its CLOSE, and OpenSSH then drops the whole
   connection.  A command reads /dev/null, or exactly the bytes it is given (`head -c`).  Only a forwarded channel
   may send one, since it sends nothing after its CLOSE (`SilentAfterClose`).
7. A host key that is not known, or has changed, is refused.
8. The config is OpenSSH's (`config.py`, `login.py`, `host_keys.py`), or `ssh` itself connects (`openssh.py`).
   Everything else is the same over both transports.
9. A file is put beside its place, synced, renamed; or not sent at all when the host has it already.  It is sent again
    when the connection is lost.
10. What a login shell prints of itself (an `echo` in .bashrc) is no output of the command: a marker stands between
    them, and `exec` lets nothing come after.  Files go the same way, as such a shell also spoils what an sftp-server
    says.
11. The deadlines of logins, commands and files are those of a quick host.  Once a host is measured, they are multiplied
    by its `slowness`.  Those of `spawn`, `revives` and `forward` are not: heartbeats and clients depend on them.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
import random
import secrets
import shlex
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from paramiko import Channel, ChannelException, SSHException

from onethrone.harness import ConnectionLost, ConnectionRefused, DeadlinePassed, HostError, UsageError
from onethrone.harness.common import files
from onethrone.harness.hosts.ssh import SshTransport, connect, openssh
from onethrone.harness.hosts.ssh.connection import Deadline, SilentAfterClose, SshConnection
from onethrone.harness.hosts.ssh.process import CHUNK_BYTES, RemoteProcess, Streams, enforce_deadline, send_some

_CONNECT = {"paramiko": connect.connect, "openssh": openssh.connect}

CONNECTING_AT_ONCE = 10
"""sshd's MaxStartups turns connections away at random from the eleventh on; hosts may share one jump host."""

UNREACHABLE = (HostError, UsageError)
"""What every use of a host may raise.  A UsageError: a new connection was needed, and the ssh_config is gone."""

GRACE_S = 5.0
"""Seconds that we wait beyond a command's deadline on the host, so that the host can report the timeout."""

REVIVAL_S = 0.2
"""Seconds to wait for output of a silent process, once its host has accepted a new connection."""

QUICK_S = 0.5
"""A host that starts Python for us within this time is not slow."""
SLOWNESS_MAX = 8.0

OUTPUT_MAX_BYTES = 64 << 20
BLOCK_BYTES = 1 << 20
PART_BYTES = 16 * BLOCK_BYTES
"""Maximum bytes of a file that are fetched by one command."""


# Each process has a file of its own: one whose connection was lost may still be there.  It reads the end of its input
# too early, and must not put what it has in the place of the file.
PUT = """
test ! -d "$1" || { echo "$1: Is a directory" >&2; exit 1; }
new=$2.$$.tmp
cat > "$new" && test "$(wc -c < "$new")" -eq "$4" && chmod "$3" -- "$new" && sync -- "$new" && mv -f -- "$new" "$1" ||
{ rm -f -- "$new"; exit 1; }
"""


@dataclass(frozen=True)
class Completed:
    """A command that ended: its output, and its exit status."""

    stdout: bytes
    stderr: bytes
    status: int

    @property
    def text(self) -> str:
        """Standard output as text, without the newline at its end."""
        return self.stdout.decode(errors="replace").rstrip("\n")


class Remote:
    """A host.  Threads may share it.  It connects at first use, and again after the connection broke."""

    def __init__(
        self,
        name: str,
        ssh_config: Path | str | None = None,
        *,
        ssh: SshTransport = "paramiko",
        connect_deadline_s: float = 15.0,
    ) -> None:
        self.name = name
        self.ssh_config = None if ssh_config is None else Path(ssh_config)
        self.ssh = ssh
        self.connect_deadline_s = connect_deadline_s
        self.slowness = 1.0
        """How many times as long as a quick host it may take for everything."""
        self._connection: SshConnection | None = None
        self._lock = threading.Lock()

    def __enter__(self) -> Remote:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def connected(self) -> bool:
        """Whether there is a connection, as far as this end knows."""
        return self._connection is not None and self._connection.alive

    def connect(self) -> None:
        """Connect and log in; nothing happens when that is done already."""
        self._connected(Deadline(self.connect_deadline_s * self.slowness))

    def measure(self) -> None:
        """Connect, and find out the host's `slowness`."""
        self.connect()
        began = time.monotonic()
        self.run("python3 -c pass", deadline_s=60, check=False, idempotent=True)
        self.slowness = round(min(SLOWNESS_MAX, max(1.0, (time.monotonic() - began) / QUICK_S)), 1)

    def limited(self, deadline_s: float, *argv: str) -> str:
        """Wrap a command in its own timeout, which it needs under sudo, and pass it the host's slowness."""
        timeout = ("timeout", "-k", "2", f"{deadline_s * self.slowness:.3f}")
        return shlex.join([*timeout, "env", f"ONETHRONE_SLOWNESS={self.slowness:g}", *argv])

    def reconnect(self) -> None:
        """Give up the connection, with all of its channels, and make a new one."""
        self.close()
        self.connect()

    def revives(self, silent: RemoteProcess | None, deadline_s: float) -> bool:
        """Reconnect, unless this process sends output before the new connection is up.  Returns True if it did.

        The old connection stays in use meanwhile, since a host that was only frozen answers there first.
        """
        try:
            new = self._connect(Deadline(deadline_s))
        except HostError:
            if silent is not None and silent.has_line(REVIVAL_S):
                return True
            self.close()
            raise
        if silent is not None and silent.has_line(REVIVAL_S):
            new.close()
            return True
        self._replace(new)
        return False

    def close(self) -> None:
        """Close the connection.  Processes on the host go on; `run` and `connect` make a new connection."""
        self._replace(None)

    def _replace(self, new: SshConnection | None) -> None:
        with self._lock:
            connection, self._connection = self._connection, new
        if connection is not None:
            connection.close()

    def _connected(self, deadline: Deadline) -> SshConnection:
        if not self._lock.acquire(timeout=deadline.remaining_s()):
            raise DeadlinePassed(
                self.name, f"timed out after {deadline.seconds:g} s waiting for another thread to connect"
            )
        try:
            if self._connection is not None and not self._connection.alive:
                self._connection.close()
                self._connection = None
            if self._connection is None:
                self._connection = self._connect(deadline)
            return self._connection
        finally:
            self._lock.release()

    def _connect(self, deadline: Deadline) -> SshConnection:
        return _CONNECT[self.ssh](self.name, self.ssh_config, deadline)

    # --- commands -----------------------------------------------------------------------------------------------------

    def run(
        self,
        command: str | Sequence[str],
        *,
        deadline_s: float = 30.0,
        input: bytes | None = None,
        check: bool = True,
        idempotent: bool = False,
    ) -> Completed:
        """Run a command (an argv, or a string for the host's `sh`) to its end.

        It reads `input`, or nothing.  After `deadline_s` the host ends it; the call returns within GRACE_S more.  With
        `check`, an exit status other than 0 is a HostError.  `idempotent` says that it may run twice: then it is run
        again, on a new connection, when the connection is lost, until its deadline has passed.
        """
        text = command if isinstance(command, str) else shlex.join(command)
        deadline_s *= self.slowness
        deadline, was_lost = Deadline(deadline_s + GRACE_S), False
        while True:
            try:
                completed = self._run_once(text, deadline_s, deadline, input)
                break
            except (ConnectionLost, DeadlinePassed) as error:  # a frozen host accepts no new connection either
                was_lost |= isinstance(error, ConnectionLost)
                if not (idempotent and was_lost) or deadline.remaining_s() < GRACE_S:
                    raise
                time.sleep(random.uniform(0.05, 0.2))
        if check and completed.status != 0:
            output = (completed.stderr or completed.stdout).decode(errors="replace").strip()
            raise HostError(
                self.name, "the command failed", command=text, status=completed.status, output=output[-2000:]
            )
        return completed

    def _run_once(self, text: str, deadline_s: float, deadline: Deadline, stdin: bytes | None) -> Completed:
        connection = self._connected(Deadline(min(self.connect_deadline_s * self.slowness, deadline.remaining_s())))
        timed = f"timeout -k 2 {max(0.001, deadline_s):.3f} sh -c {shlex.quote(text)}"
        marker = secrets.token_hex(8)
        started = time.monotonic()
        channel = connection.open_session(deadline)
        stdin = stdin or b""
        with enforce_deadline(connection, channel, deadline):
            try:
                streams = Streams(channel)
                fed = f"head -c {len(stdin)} | {timed}" if stdin else f"exec {timed} </dev/null"
                channel.exec_command(_with_marker(marker, fed))
                out, err = self._exchange(channel, streams, stdin, deadline, text)
                channel.status_event.wait(deadline.remaining_s())
            except (SSHException, EOFError, OSError) as error:
                raise connection.failed("the command did not finish", error, deadline, text) from None
            finally:
                connection.close_session(channel)
        status = channel.exit_status
        if status < 0:
            # Either the connection broke, or sshd reported a signal, which paramiko does not read.
            raise connection.failed("the command ended without an exit status", None, deadline, text)
        if status in (124, 137) and time.monotonic() - started >= deadline_s:
            raise DeadlinePassed(
                self.name,
                f"the command timed out after {deadline_s:g} s and was killed",
                command=text,
                output=(err or out).decode(errors="replace").strip()[-2000:],
            )
        _, separator, stdout = out.partition(f"{marker}\n".encode())
        if not separator:
            output = (err or out).decode(errors="replace").strip()[-2000:]
            problem = "the login shell did not run the command"
            raise HostError(self.name, problem, command=text, status=status, output=output)
        return Completed(stdout, err, status)

    def _exchange(
        self, channel: Channel, streams: Streams, stdin: bytes, deadline: Deadline, command: str
    ) -> tuple[bytes, bytes]:
        """Send the command its input, and read its standard output and error to their end."""
        out, err, sent = bytearray(), bytearray(), 0
        while True:
            new_out, new_err, at_eof = streams.drain()
            out += new_out
            err += new_err
            if len(out) + len(err) > OUTPUT_MAX_BYTES:
                problem = f"the command wrote more than {OUTPUT_MAX_BYTES} bytes"
                raise HostError(
                    self.name,
                    problem,
                    command=command,
                    remedy="Write the output to a file on the host, and download that file.",
                )
            if at_eof and not new_out and not new_err:
                return bytes(out), bytes(err)
            if sent < len(stdin) and channel.send_ready() and not at_eof:
                sent += send_some(channel, stdin[sent : sent + CHUNK_BYTES])
            elif not new_out and not new_err:
                if deadline.passed:
                    raise TimeoutError
                # Nothing wakes us when there is room to send again.
                streams.wait(min(0.005, deadline.remaining_s()) if sent < len(stdin) else deadline.remaining_s())

    def spawn(self, command: str | Sequence[str], *, deadline_s: float = 15.0) -> RemoteProcess:
        """Start a long-running command with line-based input and output."""
        text = command if isinstance(command, str) else shlex.join(command)
        deadline = Deadline(deadline_s)
        connection = self._connected(deadline)
        channel = connection.open_session(deadline)
        with enforce_deadline(connection, channel, deadline):
            marker = secrets.token_hex(8)
            process = RemoteProcess(connection, channel, text, marker.encode())
            try:
                channel.exec_command(_with_marker(marker, f"exec sh -c {shlex.quote(text)}"))
            except (SSHException, EOFError, OSError) as error:
                connection.close_session(channel)
                raise connection.failed("the command did not start", error, deadline, text) from None
        return process

    def count_sessions(self, up_to: int, *, deadline_s: float = 15.0) -> int:
        """How many sessions sshd lets one connection have at once, found by opening them on a connection of its own."""
        deadline = Deadline(deadline_s * self.slowness)
        connection = self._connect(deadline)
        # Held: paramiko closes a channel that nobody refers to.
        opened: list[Channel] = []
        try:
            while len(opened) < up_to:
                opened.append(connection.transport.open_session(timeout=max(0.001, deadline.remaining_s())))
        except ChannelException:
            pass
        except (SSHException, EOFError, OSError) as error:
            raise connection.failed("could not count the allowed SSH sessions", error, deadline) from None
        finally:
            connection.close()
        return len(opened)

    # --- files --------------------------------------------------------------------------------------------------------

    def put(self, source: Path | str | bytes, path: str, mode: int = 0o644, *, deadline_s: float = 60.0) -> bool:
        """Put a file (or these bytes) at `path`, making its directory.  False when the host had it already.

        Readers of `path` see the old file or the new one, whole, even across a crash of the host.
        """
        deadline = Deadline(deadline_s * self.slowness)
        with _source(source) as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
            file.seek(0)
            quoted, parent = shlex.quote(path), shlex.quote(os.path.dirname(path) or ".")
            checksum = f"if test -f {quoted}; then sha256sum < {quoted} && chmod {mode:o} -- {quoted}; fi"
            remote_sum = self._transfer(f"mkdir -p -- {parent} && {checksum}", deadline)
            if remote_sum.text.split()[:1] == [digest]:
                return False
            content = file.read()
            argv = ["sh", "-c", PUT, "sh", path, f"{path}.{digest[:8]}", f"{mode:o}", str(len(content))]
            self._transfer(shlex.join(argv), deadline, content)
        return True

    def get(self, path: str, local: Path | str, *, deadline_s: float = 60.0) -> None:
        """Fetch the file at `path`.  `local` appears when it is whole."""
        deadline = Deadline(deadline_s * self.slowness)
        with files.replacing(Path(local)) as partial_path, partial_path.open("wb") as sink:
            while True:
                blocks = f"bs={BLOCK_BYTES} skip={sink.tell() // BLOCK_BYTES} count={PART_BYTES // BLOCK_BYTES}"
                data = self._transfer(f"dd if={shlex.quote(path)} {blocks} status=none", deadline).stdout
                sink.write(data)
                if len(data) < PART_BYTES:
                    break

    def _transfer(self, command: str, deadline: Deadline, content: bytes | None = None) -> Completed:
        """One step of a transfer, whose deadline is stretched already."""
        return self.run(command, input=content, deadline_s=deadline.remaining_s() / self.slowness, idempotent=True)

    # --- connections --------------------------------------------------------------------------------------------------

    def forward(self, host: str, port: int, deadline_s: float = 10.0) -> Channel:
        """A TCP connection from the host to `host`:`port`, to be used like a socket.

        ConnectionRefused when nothing listens there, DeadlinePassed when nothing answers.
        """
        deadline = Deadline(deadline_s)
        connection = self._connected(deadline)
        try:
            channel = connection.transport.open_channel(
                "direct-tcpip", (host, port), ("127.0.0.1", 0), timeout=max(0.001, deadline.remaining_s())
            )
        except ChannelException as error:
            if error.code == 1:
                raise HostError(
                    self.name,
                    "sshd does not allow port forwarding",
                    remedy="Set AllowTcpForwarding yes in the host's sshd_config.",
                ) from None
            raise ConnectionRefused(
                self.name, f"cannot connect from the host to {host} port {port}: {error.text}"
            ) from None
        except (SSHException, EOFError, OSError) as error:
            raise connection.failed(f"{host} port {port} did not answer", error, deadline) from None
        vars(channel)["transport"] = SilentAfterClose(connection.transport)
        return channel


def _with_marker(marker: str, command: str) -> str:
    """A command for a login shell of any kind, with the marker before its output."""
    return f"exec sh -c {shlex.quote(f'echo {marker}; {command}')}"


@contextlib.contextmanager
def _source(source: Path | str | bytes) -> Iterator[io.BytesIO | io.BufferedReader]:
    if isinstance(source, bytes):
        yield io.BytesIO(source)
        return
    try:
        file = Path(source).open("rb")  # noqa: SIM115 - an error of opening is not one of what is done with it
    except OSError as error:
        raise UsageError(f"cannot read this file: {error.strerror}", where=str(source)) from None
    with file:
        yield file
