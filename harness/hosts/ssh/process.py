"""Reads the output of SSH channels, and runs long-lived remote commands with line-based input and output."""

from __future__ import annotations

import contextlib
import threading
from collections import deque
from collections.abc import Iterator

from paramiko import Channel, SSHException

from onethrone.harness import HostError
from onethrone.harness.hosts.ssh.alarms import Alarms
from onethrone.harness.hosts.ssh.connection import Deadline, SshConnection

LINE_MAX_BYTES = 16 << 20
CHUNK_BYTES = 1 << 16
_STDERR_TAIL_BYTES = 16 << 10
_CLOSE_S = 2.0
_ALARMS = Alarms("SSH deadlines")


class _Wake(threading.Event):
    """An event that is set when a channel has new data, and that paramiko cannot clear.

    paramiko clears its event when one stream is empty, although the other stream may still have data.
    """

    def clear(self) -> None:
        """Ignores paramiko's attempt to clear the event. The reader calls `reset` instead."""

    def reset(self) -> None:
        """Clears the event."""
        super().clear()


class Streams:
    """Reads a channel's standard output and standard error without blocking, and waits for data on either.

    We cannot use `select`: the pipe behind `Channel.fileno()` may be closed while another thread is about to write to
    it.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._wake = _Wake()
        channel.in_buffer.set_event(self._wake)
        channel.in_stderr_buffer.set_event(self._wake)

    def drain(self) -> tuple[bytes, bytes, bool]:
        """Returns the available standard output, the available standard error, and whether the output has ended."""
        self._wake.reset()
        at_eof = bool(self._channel.eof_received) or self._channel.closed
        out, err = bytearray(), bytearray()
        while self._channel.recv_ready():
            out += self._channel.recv(CHUNK_BYTES)
        while self._channel.recv_stderr_ready():
            err += self._channel.recv_stderr(CHUNK_BYTES)
        return bytes(out), bytes(err), at_eof

    def wait(self, seconds: float) -> None:
        """Waits up to `seconds` for data or an EOF that arrived since the last `drain`."""
        self._wake.wait(seconds)


class RemoteProcess:
    """A long-running command with line-based input and output. One thread reads; any number may send.

    `close` closes the channel, which the command sees as the end of its input. It may keep running.
    """

    def __init__(self, connection: SshConnection, channel: Channel, command: str, marker: bytes = b"") -> None:
        """Wraps a command's channel. Output is skipped through the first line that ends with `marker`, if given."""
        self.command = command
        self._marker = marker
        self._connection = connection
        self._channel = channel
        self._streams = Streams(channel)
        self._lines: deque[bytes] = deque()
        self._partial = bytearray()
        self._stderr = bytearray()
        self._at_eof = False
        self._send_lock = threading.Lock()
        self._close_lock = threading.Lock()
        self._closed = False

    @property
    def alive(self) -> bool:
        """Whether the channel is open: the command has not ended, and the connection has not broken."""
        return (
            not self._closed and not self._channel.closed and not self._channel.eof_received and self._connection.alive
        )

    @property
    def status(self) -> int | None:
        """The command's exit status; None while it runs, or when it is unknown."""
        status = self._channel.exit_status if self._channel.status_event.is_set() else -1
        return None if status < 0 else status

    def wait(self, deadline_s: float) -> int | None:
        """Waits for the command to exit, and returns its exit status, or None if that is unknown. Raises
        DeadlinePassed.
        """
        if not self._channel.status_event.wait(deadline_s):
            deadline = Deadline(deadline_s)
            raise self._connection.failed("the command did not finish", TimeoutError(), deadline, self.command)
        return self.status

    @property
    def stderr(self) -> str:
        """The end of what the command wrote to standard error."""
        return self._stderr.decode(errors="replace").strip()

    def send_line(self, line: bytes, deadline_s: float = 10.0) -> None:
        """Sends a line, with a newline, to the command. Raises HostError.

        After a DeadlinePassed, close the process, because part of the line may have been sent.
        """
        deadline = Deadline(deadline_s)
        if not self._send_lock.acquire(timeout=deadline_s):
            raise self._connection.failed("could not send input to the command", TimeoutError(), deadline, self.command)
        try:
            with enforce_deadline(self._connection, self._channel, deadline):
                self._channel.settimeout(max(0.001, deadline.remaining_s()))
                self._channel.sendall(line.rstrip(b"\n") + b"\n")
        except (SSHException, EOFError, OSError) as error:
            if self._connection.alive and self._channel.closed and not deadline.passed:
                problem = "could not send input to the command, because it has exited"
                raise HostError(self._connection.name, problem, command=self.command, output=self.stderr) from None
            raise self._connection.failed(
                "could not send input to the command", error, deadline, self.command
            ) from None
        finally:
            self._send_lock.release()

    def has_line(self, deadline_s: float) -> bool:
        """Returns True if a line of output arrives within `deadline_s`. The line stays queued for `read_line`."""
        try:
            line = self.read_line(deadline_s)
        except HostError:
            return False
        if line is not None:
            self._lines.appendleft(line)
        return line is not None

    def read_line(self, deadline_s: float) -> bytes | None:
        """Returns the next line of output without its newline, or None once the output has ended.

        Raises DeadlinePassed if no line arrives in time (nothing is lost, so you may call again), and ConnectionLost if
        the connection broke.
        """
        deadline = Deadline(deadline_s)
        while not self._lines:
            if self._at_eof:
                if self._partial and not self._marker:
                    self._lines.append(bytes(self._partial))
                    self._partial.clear()
                    break
                if not self._closed and not self._connection.alive and self.status is None:
                    raise self._connection.lost("the command's output is incomplete", self.command)
                return None
            out, err, self._at_eof = self._streams.drain()
            self._stderr = (self._stderr + err)[-_STDERR_TAIL_BYTES:]
            if out:
                self._buffer_output(out)
                if len(self._partial) > LINE_MAX_BYTES:
                    self.close()
                    raise HostError(
                        self._connection.name,
                        f"the command printed a line longer than {LINE_MAX_BYTES} bytes",
                        command=self.command,
                    )
            elif not self._at_eof:
                if deadline.passed:
                    raise self._connection.failed(
                        "the command printed no further line", TimeoutError(), deadline, self.command
                    )
                self._streams.wait(deadline.remaining_s())
        return self._lines.popleft()

    def _buffer_output(self, output: bytes) -> None:
        """Queues the lines that new output completes, and keeps the unterminated rest for later."""
        if b"\n" not in output:
            self._partial += output
            return
        *lines, rest = (bytes(self._partial) + output).split(b"\n")
        self._partial = bytearray(rest)
        self._lines.extend(self._after_marker(lines))

    def _after_marker(self, lines: list[bytes]) -> Iterator[bytes]:
        """Yields the lines that follow the marker, dropping whatever the login shell printed before it."""
        for line in lines:
            if not self._marker:
                yield line
            elif line.endswith(self._marker):
                self._marker = b""

    def close(self) -> None:
        """Close the channel. Closing twice is allowed."""
        with self._close_lock:
            if self._closed:
                return
            self._closed = True
        with enforce_deadline(self._connection, self._channel, Deadline(_CLOSE_S)):
            self._connection.close_session(self._channel)


def send_some(channel: Channel, data: bytes) -> int:
    """Sends part of `data`, and returns the number of bytes sent. Returns 0 if the command has just exited."""
    try:
        return channel.send(data)
    except OSError:
        if not channel.closed:
            raise
        return 0


@contextlib.contextmanager
def enforce_deadline(connection: SshConnection, channel: Channel, deadline: Deadline) -> Iterator[None]:
    """Interrupts a blocked paramiko call in the `with` block by closing the channel at the deadline.

    If the block still does not finish, closes the whole connection. That is needed when a stopped peer blocks a sender
    on a full socket buffer, because closing the channel then blocks too.
    """
    finished = threading.Event()

    def interrupt() -> None:
        threading.Thread(target=_close_quietly, args=(channel,), daemon=True).start()
        if not finished.wait(_CLOSE_S):
            connection.close()

    try:
        with _ALARMS.after(deadline.remaining_s(), interrupt):
            yield
    finally:
        finished.set()


def _close_quietly(channel: Channel) -> None:
    """Closes a channel, and ignores connection errors."""
    with contextlib.suppress(SSHException, EOFError, OSError):
        channel.close()
