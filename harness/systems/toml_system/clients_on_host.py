"""Runs the clients of a TOML system on a host, for the controller.  Standard library only, Python 3.9.

    python3 clients_on_host.py commands.json

The model.  `commands_on_host` starts this program beside the server, but as a helper: a fault that
pauses the server must not pause its clients.  Each connection to our port is a session.  Its requests either run one
command each, or go to a *driver*, the long-lived process that `[clients] command` starts.  They are JSON lines:

    {"do": "open", "within_s": 2}                  {"code": 0, "start_s": 0.03, "cpu_s": 0.02}
    {"do": "write", "value": 7, "within_s": 2}     {"code": 0, "stdout": "ok", "stderr": ""}
    {"do": "read", "value": 7, "within_s": 2}      {"error": "no answer in time"}

The rules:

1.  A driver counts as started once it has answered `read 0`.  Nobody writes that value.  One driver is kept in reserve,
    so that a session seldom waits for a start.  But a server without a quorum answers no read.  So once the controller
    knows that drivers are quick, it sends their `start_s`, and a driver counts as started after that time.
2.  A driver has one session at a time.  It gets another request only if it answered the last one in time, with `ok` or
    `fail`, and has printed nothing since.  Otherwise it is killed: a late answer must not pass for the next one.
3.  What clients print on stderr goes to ours, up to STDERR_MAX bytes.  It is never part of an answer.
4.  This program kills its clients and exits when its stdin is closed, as happens however its parent ends.
5.  Only root and the owner of this program's folder, the controller's SSH user, may open a session.
6.  Bursts have drivers of their own, so they never delay other sessions.  So has the application's client, whose
    drivers get the variable ONETHRONE_VIA.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import shlex
import signal
import socket
import subprocess
import sys
import threading
import time
from typing import IO, TYPE_CHECKING, Any, NoReturn

if TYPE_CHECKING or __package__:
    from onethrone.harness.systems.toml_system.commands_on_host import OUTPUT_MAX, Commands, record_crashes
else:
    from commands_on_host import OUTPUT_MAX, Commands, record_crashes

OPERATIONS = ("write", "read", "read_all", "append")
READ_ALL_MAX = 16 << 20
"""Maximum number of bytes that `read_all` may print."""
STDERR_MAX = 4 << 20
PIPE_MAX = 64 << 10
"""Number of bytes that a pipe holds."""
QUOTED_MAX = 400
"""Maximum number of bytes of a client's output that an error quotes."""
SESSIONS_MAX = 256
START_S = 20.0
"""Maximum number of seconds from a driver's start to its first answer."""
QUICK_S = 0.25
"""Maximum number of seconds in which a quick driver starts."""
EXIT_S = 5.0
"""Maximum number of seconds to wait for the exit code of a driver that has closed its stdout."""
RESTART_PAUSE_S = 1.0
"""Seconds between a start that failed and the next one."""
BIND_S = 5.0
"""Maximum number of seconds to wait for the port, which the program of the last start may still hold."""

Response = dict[str, Any]


class NoAnswer(Exception):
    """A client did not answer properly.  The message says why."""


class Client:
    """A running command or driver, in a process group of its own.  The constructor raises NoAnswer."""

    running: set[Client] = set()  # noqa: RUF012 - shared on purpose
    lock = threading.Lock()

    def __init__(self, commands: Commands, command: str) -> None:
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with self.lock:
            try:
                self._process = commands.spawn(commands.shell(command), start_new_session=True, bufsize=0, **pipes)
            except OSError as error:
                raise NoAnswer(f"the client cannot be started: {error}") from None
            self.running.add(self)
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        self._stdin, self._stdout, self._stderr_pipe = self._process.stdin, self._process.stdout, self._process.stderr
        for pipe in (self._stdin, self._stderr_pipe):
            os.set_blocking(pipe.fileno(), False)
        self._stderr = b""
        self._stderr_lock = threading.Lock()
        threading.Thread(target=self._follow_stderr, daemon=True).start()

    def _follow_stderr(self) -> None:
        while select.select([self._stderr_pipe], [], []) and self._copy_stderr():
            pass
        with self._stderr_lock:
            self._stderr_pipe.close()

    def _copy_stderr(self) -> bool:
        """Copy all that the pipe holds now.  Returns False at its end, which a daemon may put off for ever."""
        with self._stderr_lock:
            data = b"" if self._stderr_pipe.closed else self._stderr_pipe.read(PIPE_MAX)
            if data:
                self._stderr = (self._stderr + data)[-QUOTED_MAX:]
                with contextlib.suppress(OSError):  # a full disk must not block the client
                    if os.fstat(2).st_size < STDERR_MAX:
                        os.write(2, data)
        return data != b""  # None: it is empty for now

    def run(self, within_s: float, bytes_max: int, session: socket.socket) -> Response:
        """Wait for a command to exit.  Raises NoAnswer."""
        deadline = time.monotonic() + within_s
        self._stdin.close()
        output = bytearray()
        while self._receive(output, deadline, bytes_max, session):
            pass
        code, stderr = self._exit(deadline - time.monotonic())
        if code is None:
            raise NoAnswer("no answer in time")
        return {"code": code, "stdout": _text(output), "stderr": stderr}

    def ask(self, request: str, within_s: float, bytes_max: int, session: socket.socket | None = None) -> str:
        """Send a line to a driver, and return the line that it answers.  Raises NoAnswer."""
        deadline = time.monotonic() + within_s
        output = bytearray()
        if not select.select([self._stdout], [], [], 0)[0]:
            with contextlib.suppress(OSError):  # it has exited, which the next step reports
                self._stdin.write(f"{request}\n".encode())
        elif self._receive(output, deadline, bytes_max, session):
            raise NoAnswer(f"the client printed a line without being sent a request: {_quote(output)}")
        while b"\n" not in output[-(1 << 16) :]:
            if not self._receive(output, deadline, bytes_max, session):
                code, stderr = self._exit(EXIT_S)
                how = "closed its stdout" if code is None else f"exited with code {code}"
                raise NoAnswer(f"the client {how}: {stderr}" if stderr else f"the client {how}")
        line, _, rest = output.partition(b"\n")
        if rest:
            raise NoAnswer(f"the client answered `{request}` with more than one line: {_quote(output)}")
        return _text(line)

    def _receive(self, output: bytearray, deadline: float, bytes_max: int, session: socket.socket | None) -> bool:
        """Append to `output`.  Returns False at its end.  Raises NoAnswer, also when the controller hangs up."""
        watched: list[IO[bytes] | socket.socket] = [self._stdout, session] if session else [self._stdout]
        if self._stdout not in select.select(watched, [], [], max(0.0, deadline - time.monotonic()))[0]:
            raise NoAnswer("no answer in time")
        data = self._stdout.read(1 << 16)
        output += data
        if len(output) > bytes_max:
            raise NoAnswer(f"the client printed more than {bytes_max >> 10} KiB")
        return bool(data)

    def _exit(self, within_s: float) -> tuple[int | None, str]:
        """The exit code, or None if the process still runs, and the end of its stderr."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(max(0.01, within_s))
        self._copy_stderr()  # without it, a read that failed could pass for one that found nothing
        return self._process.returncode, self.stderr

    @property
    def stderr(self) -> str:
        """The end of what it has printed there, on one line."""
        return " ".join(_text(self._stderr).split())

    def stays_silent(self, for_s: float) -> bool:
        """Whether it neither prints nor exits in this time."""
        return not select.select([self._stdout], [], [], for_s)[0]

    def cpu_s(self) -> float:
        """The CPU time that its process group has used, rounded up."""
        ticks = 1
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                if os.getpgid(int(pid)) == self._process.pid:
                    with open(f"/proc/{pid}/stat", "rb") as stat:
                        ticks += sum(map(int, stat.read().rpartition(b")")[2].split()[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")

    def kill(self) -> None:
        with contextlib.suppress(OSError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def close(self) -> None:
        self.kill()
        with self.lock:
            self.running.discard(self)
        self._process.wait()
        self._stdin.close()
        self._stdout.close()


class DriverPool:
    """The drivers that have started and have no session."""

    def __init__(self, commands: Commands, command: str) -> None:
        self._commands = commands
        self._command = f"export PYTHONUNBUFFERED=1; {command}"  # a missing flush is the most common mistake
        self._idle: list[Client] = []
        self._changed = threading.Condition()
        self._wanted = False
        self.known_start_s = self.timed_start_s = 0.0
        """The shortest start, according to the controller and to our own clock; 0 if it is unknown."""
        self.start_cpu_s = 0.0
        self._failure = ""
        """Why the last start failed; empty if it did not."""
        threading.Thread(target=self._refill, daemon=True).start()

    def take(self, within_s: float) -> Client:
        """Raises NoAnswer if the last start failed, or else TimeoutError."""
        with self._changed:
            self._wanted = True
            self._changed.notify_all()
            if not self._changed.wait_for(lambda: self._idle or (self._failure and not self._wanted), within_s):
                raise NoAnswer(self._failure) if self._failure else TimeoutError
            if not self._idle:
                raise NoAnswer(self._failure)
            self._wanted = True
            self._changed.notify_all()
            return self._idle.pop()

    def release(self, driver: Client) -> None:
        with self._changed:
            self._idle.append(driver)
            self._changed.notify_all()

    def _refill(self) -> None:
        """Start one driver at a time.  After a failure, try again only when a session asks."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._wanted and not self._idle)
            try:
                driver = self._start()
            except NoAnswer as error:
                with self._changed:
                    self._failure, self._wanted = str(error), False
                    self._changed.notify_all()
                time.sleep(RESTART_PAUSE_S)
            else:
                self._failure = ""
                self.release(driver)

    def _start(self) -> Client:
        """Raises NoAnswer."""
        driver = Client(self._commands, self._command)
        started = time.monotonic()
        if 0 < self.known_start_s < QUICK_S and driver.stays_silent(self.known_start_s):
            return driver
        try:
            answer = driver.ask("read 0", START_S, OUTPUT_MAX)
            if answer.split() != ["ok"] and answer.split()[:1] != ["fail"]:
                raise NoAnswer(
                    f"the client answered `read 0` with {answer[:QUOTED_MAX]!r}; the value 0 is never written, so the "
                    "answer must be just `ok`, or `fail REASON`"
                )
        except NoAnswer:
            driver.close()
            if time.monotonic() - started < START_S:
                raise
            problem = f"the client did not answer `read 0` within {START_S:g} s (does it flush its stdout?)"
            raise NoAnswer(f"{problem}: {driver.stderr}" if driver.stderr else problem) from None
        self.timed_start_s = min(self.timed_start_s or START_S, time.monotonic() - started)
        self.start_cpu_s = driver.cpu_s()
        return driver


class Session:
    """One connection.  `pools` has the usual one, that of bursts and the application's; none without a driver."""

    def __init__(self, commands: Commands, pools: list[DriverPool], connection: socket.socket) -> None:
        self._commands = commands
        self._pools = pools
        self._pool = pools[0] if pools else None
        self._connection = connection
        self._driver: Client | None = None

    def serve(self) -> None:
        try:
            with self._connection, self._connection.makefile("rb") as requests:
                while line := requests.readline(1000):
                    self._connection.sendall(json.dumps(self._respond(json.loads(line))).encode() + b"\n")
        except (OSError, ValueError, KeyError, TypeError):
            pass  # it disconnected, or it is not our controller
        finally:
            if self._pool and self._driver:
                self._pool.release(self._driver)

    def _respond(self, request: dict[str, Any]) -> Response:
        operation, within_s = request["do"], float(request["within_s"])
        try:
            if operation == "open":
                return self._open(request)
            if operation not in OPERATIONS:
                raise ValueError(operation)
            call = self._ask_driver if self._pool else self._run_command
            bytes_max = READ_ALL_MAX if operation == "read_all" else OUTPUT_MAX
            return call(operation, int(request.get("key", 0)), int(request["value"]), within_s, bytes_max)
        except NoAnswer as error:
            return {"error": str(error)}

    def _open(self, request: dict[str, Any]) -> Response:
        if not self._pools or self._driver:
            return {"code": 0}
        pool = self._pool = self._pools[2 if request.get("via") else bool(request.get("burst"))]
        pool.known_start_s = float(request.get("start_s", 0))
        try:
            self._driver = pool.take(float(request["within_s"]))
        except TimeoutError:
            return {"starting": True}
        return {"code": 0, "start_s": pool.timed_start_s, "cpu_s": pool.start_cpu_s}

    def _run_command(self, operation: str, key: int, value: int, within_s: float, bytes_max: int) -> Response:
        command = self._commands.config["clients"][operation].replace("{value}", str(value))
        command = command.replace("{key}", str(key)) if operation == "append" else command
        with contextlib.closing(Client(self._commands, command)) as client:
            return client.run(within_s, bytes_max, self._connection)

    def _ask_driver(self, operation: str, key: int, value: int, within_s: float, bytes_max: int) -> Response:
        driver, self._driver = self._driver, None
        if driver is None:
            raise NoAnswer("the session is not open")
        request = {"read_all": operation, "append": f"append {key} {value}"}.get(operation, f"{operation} {value}")
        try:
            answer = driver.ask(request, within_s, bytes_max, self._connection)
            if _is_definite(answer, operation, value):
                self._driver = driver
        finally:
            if self._driver is None:
                driver.close()
        return {"code": 0, "stdout": answer, "stderr": ""}


def _is_definite(answer: str, operation: str, value: int) -> bool:
    """Whether this is `fail`, or an `ok` that fits the request."""
    words = answer.split()
    fits = operation in ("read_all", "append") or words[1:] in ([], [str(value)])
    return words[:1] == ["fail"] or (words[:1] == ["ok"] and fits)


def _text(data: bytes | bytearray) -> str:
    return data.decode("utf-8", "replace")


def _quote(output: bytearray) -> str:
    return repr(_text(output[:QUOTED_MAX]))


def peer_uids(connections: list[socket.socket]) -> dict[socket.socket, int]:
    """The users at the other ends of TCP connections within this host, without ends that are closed or not found.

    A password would not do: any user could listen on the port while the server is down, and learn it.
    """
    by_ends, uids = {}, {}
    for connection in connections:
        with contextlib.suppress(OSError):
            ends = tuple(
                f"{int.from_bytes(socket.inet_aton(address), sys.byteorder):08X}:{port:04X}"
                for address, port in (connection.getpeername(), connection.getsockname())
            )
            by_ends[ends] = connection
    for _ in range(3):  # the kernel may skip a line while other sockets come and go
        with contextlib.suppress(OSError), open("/proc/net/tcp", encoding="ascii") as table:
            for fields in map(str.split, table):
                if tuple(fields[1:3]) in by_ends and fields[9] != "0":  # a closed one has no inode, and may show uid 0
                    uids[by_ends.pop(tuple(fields[1:3]))] = int(fields[7])
                if not by_ends:
                    return uids
    return uids


def bind(address: str, port: int) -> socket.socket:
    """Raises OSError."""
    deadline = time.monotonic() + BIND_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            return socket.create_server((address, port))
        time.sleep(0.05)
    return socket.create_server((address, port))


def listen(commands: Commands) -> None:
    config = commands.config["clients"]
    prefixes = ("", "", f"export ONETHRONE_VIA={shlex.quote(config.get('via', ''))}; ")
    pools = [DriverPool(commands, prefix + config["command"]) for prefix in prefixes if config.get("command")]
    sessions: list[threading.Thread] = []
    with bind(config["address"], config["port"]) as listener:
        while True:
            connections = [listener.accept()[0]]
            while len(connections) < SESSIONS_MAX and select.select([listener], [], [], 0)[0]:
                connections.append(listener.accept()[0])  # `peer_uids` takes milliseconds, and a burst opens dozens
            sessions = [session for session in sessions if session.is_alive()]
            owner, uids = os.stat(os.path.dirname(commands.folder)).st_uid, peer_uids(connections)
            for connection in connections:
                if len(sessions) < SESSIONS_MAX and uids.get(connection) in (0, owner):
                    sessions.append(threading.Thread(target=Session(commands, pools, connection).serve, daemon=True))
                    sessions[-1].start()
                else:
                    connection.close()


def _interrupt_once(*_: object) -> NoReturn:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise KeyboardInterrupt


def main(config_path: str) -> NoReturn:
    commands = Commands(config_path)
    with contextlib.suppress(KeyboardInterrupt):  # outside this block, it would be recorded as a crash
        signal.signal(signal.SIGTERM, _interrupt_once)
        threading.Thread(target=listen, args=(commands,), daemon=True).start()
        sys.stdin.read()
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    with Client.lock:
        for client in Client.running:
            client.kill()
        os._exit(0)  # threads may be in the middle of a request


if __name__ == "__main__":
    record_crashes(sys.argv[1])
    main(sys.argv[1])
