"""Runs the clients of a TOML system on a host, for the controller. Standard library only, Python 3.9.

`commands_on_host` runs this program in a fork of itself. It is marked as a helper process, so that a fault that
pauses the server does not pause its clients. Each connection to our port is a session. Its requests either run one
command each, or go to a *driver*, the long-running process that `[clients] command` starts. Requests (left) and
responses (right) are JSON lines:

    {"do": "open", "within_s": 2}                  {"code": 0, "start_s": 0.03, "cpu_s": 0.02}
    {"do": "write", "value": 7, "within_s": 2}     {"code": 0, "stdout": "ok", "stderr": ""}
    {"do": "read", "value": 7, "within_s": 2}      {"error": "no answer in time"}

The rules:

1.  A driver counts as started once it has answered `read 0`. Nobody writes that value. One driver is kept in reserve,
    so that a session seldom waits for a start. But a server without a quorum answers no read. So once the controller
    has seen that drivers start quickly, it sends their `start_s`, and a driver counts as started after that time.
2.  A driver has one session at a time. It gets another request only if it answered the last one with `ok` or `fail`,
    before `within_s` passed or its session was closed, and has printed nothing since. Otherwise it is killed: its
    late answer could be mistaken for the next one.
3.  What clients print on stderr goes to ours, up to STDERR_MAX bytes. It is never part of an answer.
4.  This program kills its clients and exits when its stdin is closed, which happens when its parent exits.
5.  Only root and the owner of this program's folder, the controller's SSH user, may open a session.
6.  Bursts of load have their own pool of drivers, so they never delay other sessions. It has no reserve, because
    a burst opens its sessions in advance. The client for a proxy also has its own pool, whose drivers get the variable
    ONETHRONE_VIA.
7.  Now and then a response has `operation_cpu_s`, the mean CPU time of the latest operations. The controller derives
    the rate of operations from it.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import IO, TYPE_CHECKING, Any, NoReturn

if TYPE_CHECKING or __package__:
    from onethrone.plugins.system_files.commands_on_host import OUTPUT_MAX, UNBUFFERED, Commands, end_client
else:
    from commands_on_host import OUTPUT_MAX, UNBUFFERED, Commands, end_client

OPERATIONS = ("write", "read", "read_all", "append")
READ_ALL_MAX = 16 << 20
"""Maximum number of bytes that `read_all` may print."""
STDERR_MAX = 4 << 20
"""Maximum size in bytes of the file that collects the stderr of all clients."""
PIPE_MAX = 64 << 10
"""The capacity of a pipe in bytes."""
QUOTED_MAX = 400
"""Maximum number of bytes of a client's output that an error quotes."""
SESSIONS_MAX = 256
START_S = 20.0
"""Maximum number of seconds from a driver's start to its first answer."""
QUICK_S = 0.25
"""A driver that is known to start within this many seconds is not tested with `read 0` at each start."""
EXIT_S = 5.0
"""Maximum number of seconds to wait for the exit code of a driver that has closed its stdout."""
RESTART_PAUSE_S = 1.0
"""Seconds to wait after a driver has failed to start, before the next attempt."""
BIND_S = 5.0
"""Maximum number of seconds to wait for our port, which the previous instance of this program may still hold."""
SAMPLE_OPERATIONS = 16
"""The number of operations whose CPU time is measured together. The kernel counts it in steps of 10 ms."""

Response = dict[str, Any]


class NoAnswer(Exception):
    """A client did not answer properly. The message says why."""


class CpuMeter:
    """Measures the CPU time per operation. `cpu_s` returns the CPU seconds that have been used so far. Thread-safe."""

    def __init__(self, cpu_s: Callable[[], float]) -> None:
        self._cpu_s = cpu_s
        self._lock = threading.Lock()
        self._operations = 0
        self._used_s: float | None = None
        """The CPU seconds that had been used when the current sample began."""

    def count(self) -> Response:
        """Counts a finished operation, and returns extra fields for its response, usually none.

        After every `SAMPLE_OPERATIONS` operations, the field `operation_cpu_s` has their average CPU time.
        """
        with self._lock:
            if self._used_s is None:  # the first operation may include the client's start and its login
                self._used_s = self._cpu_s()
                return {}
            self._operations += 1
            if self._operations < SAMPLE_OPERATIONS:
                return {}
            before_s, self._used_s, self._operations = self._used_s, self._cpu_s(), 0
            return {"operation_cpu_s": max(0.0, self._used_s - before_s) / SAMPLE_OPERATIONS}


def _own_cpu_s() -> float:
    """Returns the CPU seconds of this program and of the commands that it has run to their end."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class ClientProcess:
    """A running client command or driver, in its own process group.

    The constructor starts it with the extra `variables`, or raises NoAnswer.
    """

    running: set[ClientProcess] = set()  # noqa: RUF012 - shared on purpose
    """All clients that have not been closed, so that they can be killed at exit. None starts while `lock` is held."""
    lock = threading.Lock()

    def __init__(self, commands: Commands, command: str, variables: dict[str, str] | None = None) -> None:
        with self.lock:
            try:
                self._process = commands.start_client(command, variables or {})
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
        self.meter = CpuMeter(self.cpu_s)
        threading.Thread(target=self._follow_stderr, daemon=True).start()

    def _follow_stderr(self) -> None:
        """Copies the client's stderr until the pipe ends, and then closes the pipe. Runs in its own thread."""
        while select.select([self._stderr_pipe], [], []) and self._copy_stderr():
            pass
        with self._stderr_lock:
            self._stderr_pipe.close()

    def _copy_stderr(self) -> bool:
        """Copies what is now in the client's stderr pipe to our stderr, and keeps its end for error messages.

        Returns False once the pipe has ended. That may never happen if the client left a daemon behind.
        """
        with self._stderr_lock:
            data = b"" if self._stderr_pipe.closed else self._stderr_pipe.read(PIPE_MAX)
            if data:
                self._stderr = (self._stderr + data)[-QUOTED_MAX:]
                with contextlib.suppress(OSError):  # a full disk must not block the client
                    if os.fstat(2).st_size < STDERR_MAX:
                        os.write(2, data)
        return data != b""  # a non-blocking read returns None if the pipe is open but empty

    def run(self, within_s: float, bytes_max: int, session: socket.socket) -> Response:
        """Waits for a one-shot command to exit, and returns its exit code, its stdout and the end of its stderr.

        Raises NoAnswer if it takes over `within_s` seconds, prints over `bytes_max` bytes, or the controller closes
        `session`.
        """
        deadline = time.monotonic() + within_s
        self._stdin.close()
        output = bytearray()
        while self._receive(output, deadline, bytes_max, session):
            pass
        code, stderr = self._wait_for_exit(deadline - time.monotonic())
        if code is None:
            raise NoAnswer("no answer in time")
        return {"code": code, "stdout": _decode(output), "stderr": stderr}

    def ask(self, request: str, within_s: float, bytes_max: int, session: socket.socket | None = None) -> str:
        """Sends a request line to a driver, and returns the line that it answers.

        Raises NoAnswer if the driver exits, takes over `within_s` seconds, prints over `bytes_max` bytes, or prints
        anything but one answer line, or if the controller closes `session`.
        """
        deadline = time.monotonic() + within_s
        output = bytearray()
        if not select.select([self._stdout], [], [], 0)[0]:
            with contextlib.suppress(OSError):  # the driver has exited, which the loop below reports
                self._stdin.write(f"{request}\n".encode())
        elif self._receive(output, deadline, bytes_max, session):
            raise NoAnswer(f"the client printed a line without being sent a request: {_quote(output)}")
        while b"\n" not in output[-(1 << 16) :]:
            if not self._receive(output, deadline, bytes_max, session):
                code, stderr = self._wait_for_exit(EXIT_S)
                how = "closed its stdout" if code is None else f"exited with code {code}"
                raise NoAnswer(f"the client {how}: {stderr}" if stderr else f"the client {how}")
        line, _, rest = output.partition(b"\n")
        if rest:
            raise NoAnswer(f"the client answered `{request}` with more than one line: {_quote(output)}")
        return _decode(line)

    def _receive(self, output: bytearray, deadline: float, bytes_max: int, session: socket.socket | None) -> bool:
        """Waits for the next piece of the client's stdout, and appends it to `output`. Returns False at end of file.

        Raises NoAnswer at the monotonic time `deadline`, if `output` exceeds `bytes_max`, or if the controller closes
        `session`.
        """
        watched: list[IO[bytes] | socket.socket] = [self._stdout, session] if session else [self._stdout]
        if self._stdout not in select.select(watched, [], [], max(0.0, deadline - time.monotonic()))[0]:
            raise NoAnswer("no answer in time")
        data = self._stdout.read(1 << 16)
        output += data
        if len(output) > bytes_max:
            raise NoAnswer(f"the client printed more than {bytes_max >> 10} KiB")
        return bool(data)

    def _wait_for_exit(self, within_s: float) -> tuple[int | None, str]:
        """Waits up to `within_s` seconds, and returns the exit code (None if still running) and the end of stderr."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(max(0.01, within_s))
        self._copy_stderr()  # without its error message, a failed read could look like a read that found nothing
        return self._process.returncode, self.stderr

    @property
    def stderr(self) -> str:
        """The end of what the client has written to stderr, on one line."""
        return " ".join(_decode(self._stderr).split())

    def stays_silent(self, for_s: float) -> bool:
        """Waits up to `for_s` seconds, and returns True if the client has neither printed anything nor exited."""
        return not select.select([self._stdout], [], [], for_s)[0]

    def cpu_s(self) -> float:
        """Returns the CPU seconds that the client's process group has used, rounded up."""
        ticks = 1
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                if os.getpgid(int(pid)) == self._process.pid:
                    with open(f"/proc/{pid}/stat", "rb") as stat:
                        # These fields are utime, stime, cutime and cstime; see proc(5).
                        ticks += sum(map(int, stat.read().rpartition(b")")[2].split()[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")

    def kill(self) -> None:
        """Sends SIGKILL to the client's whole process group, without waiting for it to exit."""
        with contextlib.suppress(OSError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def close(self) -> None:
        """Kills the client, waits for it to exit, and closes its stdin and stdout."""
        end_client(self._process)
        self.running.discard(self)


class DriverPool:
    """Keeps started drivers ready for new sessions. A background thread starts another one when none is idle.

    Without `has_reserve`, a driver is only started while a session is waiting for one. `via` is the proxy that the
    drivers go through.
    """

    def __init__(self, commands: Commands, command: str, has_reserve: bool = True, via: str | None = None) -> None:
        self._has_reserve = has_reserve
        self._waiting = 0
        """The number of sessions that are waiting in `take`."""
        self._commands = commands
        self._command = command
        self._variables = dict(UNBUFFERED)
        if via is not None:
            self._variables["ONETHRONE_VIA"] = via
        self._idle: list[ClientProcess] = []
        self._changed = threading.Condition()
        self._wanted = False
        self.known_start_s = self.timed_start_s = 0.0
        """The shortest start time of a driver, as the controller reports it and as measured here. 0 means unknown."""
        self.start_cpu_s = 0.0
        self._failure: str | None = None
        """Why the last start failed, or None if it did not fail."""
        threading.Thread(target=self._refill, daemon=True).start()

    def take(self, within_s: float) -> ClientProcess:
        """Removes an idle driver from the pool and returns it, after waiting up to `within_s` seconds for one.

        If none is available, raises NoAnswer if the last start failed, and TimeoutError otherwise.
        """
        with self._changed:
            self._wanted = True
            self._changed.notify_all()
            self._waiting += 1
            is_in_time = self._changed.wait_for(lambda: self._idle or (self._failure and not self._wanted), within_s)
            self._waiting -= 1
            if not is_in_time:
                if self._failure:
                    raise NoAnswer(self._failure)
                raise TimeoutError
            if not self._idle:
                raise NoAnswer(self._failure)
            self._wanted = self._has_reserve or self._waiting > 0
            self._changed.notify_all()
            return self._idle.pop()

    def release(self, driver: ClientProcess) -> None:
        """Puts a working driver into the pool, where the next session can take it."""
        with self._changed:
            self._idle.append(driver)
            self._changed.notify_all()

    def _refill(self) -> None:
        """Starts a driver whenever one is wanted and none is idle. Runs forever, in its own thread.

        After a failed start, it tries again only when another session asks for a driver.
        """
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
                self._failure = None
                self.release(driver)

    def _start(self) -> ClientProcess:
        """Starts a driver, and returns it once it is ready for requests. Raises NoAnswer if it fails to start.

        A driver is ready once it has answered `read 0`. If drivers are known to start quickly, it only has to keep
        running silently for the known start time.
        """
        driver = ClientProcess(self._commands, self._command, self._variables)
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


class ControllerSession:
    """Serves the requests on one connection from the controller.

    `pools` has three pools of drivers: the default pool, the pool for bursts, and the proxy's pool. It is empty
    if the system runs one command for each operation.
    """

    _command_meter = CpuMeter(_own_cpu_s)
    """Measures the commands of all sessions together, including what it costs this program to start them."""

    def __init__(self, commands: Commands, pools: list[DriverPool], connection: socket.socket) -> None:
        self._commands = commands
        self._pools = pools
        self._pool = pools[0] if pools else None
        self._connection = connection
        self._driver: ClientProcess | None = None

    def serve(self) -> None:
        """Answers requests until the connection closes, and then returns the session's driver to its pool."""
        try:
            with self._connection, self._connection.makefile("rb") as requests:
                while line := requests.readline(1000):
                    self._connection.sendall(json.dumps(self._respond(json.loads(line))).encode() + b"\n")
        except (OSError, ValueError, KeyError, TypeError):
            pass  # the other end has disconnected, or is not our controller
        finally:
            if self._pool and self._driver:
                self._pool.release(self._driver)

    def _respond(self, request: dict[str, Any]) -> Response:
        """Performs one request, and returns its response. Raises ValueError for an unknown operation."""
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
        """Handles the request `open`: takes a driver for this session from the matching pool, if it needs one.

        The response is `{"starting": true}` if no driver has started in time.
        """
        if not self._pools or self._driver:
            return {"code": 0}
        default_pool, burst_pool, proxy_pool = self._pools
        if request.get("via"):
            pool = proxy_pool
        elif request.get("burst"):
            pool = burst_pool
        else:
            pool = default_pool
        self._pool = pool
        pool.known_start_s = float(request.get("start_s", 0))
        try:
            self._driver = pool.take(float(request["within_s"]))
        except TimeoutError:
            return {"starting": True}
        return {"code": 0, "start_s": pool.timed_start_s, "cpu_s": pool.start_cpu_s}

    def _run_command(self, operation: str, key: int, value: int, within_s: float, bytes_max: int) -> Response:
        """Runs the shell command for one operation, and returns its exit code and output. Raises NoAnswer."""
        command = self._commands.config["clients"][operation].replace("{value}", str(value))
        if operation == "append":
            command = command.replace("{key}", str(key))
        with contextlib.closing(ClientProcess(self._commands, command)) as client:
            response = client.run(within_s, bytes_max, self._connection)
        return response | self._command_meter.count()

    def _ask_driver(self, operation: str, key: int, value: int, within_s: float, bytes_max: int) -> Response:
        """Sends one operation to the session's driver, and returns a response with its answer. Raises NoAnswer.

        The driver is killed unless its answer is a definite `ok` or `fail`.
        """
        driver, self._driver = self._driver, None
        if driver is None:
            raise NoAnswer("the session is not open")
        if operation == "read_all":
            request = operation
        elif operation == "append":
            request = f"append {key} {value}"
        else:
            request = f"{operation} {value}"
        try:
            answer = driver.ask(request, within_s, bytes_max, self._connection)
            if _is_definite(answer, operation, value):
                self._driver = driver
        finally:
            if self._driver is None:
                driver.close()
        return {"code": 0, "stdout": answer, "stderr": ""} | driver.meter.count()


def _is_definite(answer: str, operation: str, value: int) -> bool:
    """Returns True if a driver's answer is `fail`, or an `ok` that fits the request."""
    words = answer.split()
    fits = operation in ("read_all", "append") or words[1:] in ([], [str(value)])
    return words[:1] == ["fail"] or (words[:1] == ["ok"] and fits)


def _decode(data: bytes | bytearray) -> str:
    """Decodes UTF-8, and replaces invalid bytes."""
    return data.decode("utf-8", "replace")


def _quote(output: bytearray) -> str:
    """Returns the start of a client's output in quotes, for an error message."""
    return repr(_decode(output[:QUOTED_MAX]))


def peer_uids(connections: list[socket.socket]) -> dict[socket.socket, int]:
    """Maps each local TCP connection to the uid of the process at its other end.

    Connections whose other end is closed or not found are left out. This is how sessions are authenticated. A password
    would not be safe, because any user could listen on the port while the server is down, and learn it.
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
                # Fields 1 and 2 are the two addresses, 7 is the uid, and 9 is the inode. A closed socket has no inode,
                # and may show uid 0.
                if tuple(fields[1:3]) in by_ends and fields[9] != "0":
                    uids[by_ends.pop(tuple(fields[1:3]))] = int(fields[7])
                if not by_ends:
                    return uids
    return uids


def bind(address: str, port: int) -> socket.socket:
    """Returns a listening socket. Retries for BIND_S seconds, and then raises OSError."""
    deadline = time.monotonic() + BIND_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            return socket.create_server((address, port))
        time.sleep(0.05)
    return socket.create_server((address, port))


def _create_pools(commands: Commands) -> list[DriverPool]:
    """Returns three pools of client processes: for normal operations, for bursts, and for going through the proxy.

    Returns [] if `[clients]` has no `command`.
    """
    config = commands.config["clients"]
    if not (command := config.get("command")):
        return []
    return [
        DriverPool(commands, command),
        DriverPool(commands, command, has_reserve=False),
        DriverPool(commands, command, via=config.get("via", "")),
    ]


def listen(commands: Commands) -> None:
    """Accepts connections forever, and serves each in its own thread.

    A connection is closed at once if there are too many, or unless it comes from root or from the owner of the run's
    folder.
    """
    config = commands.config["clients"]
    pools = _create_pools(commands)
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
                    sessions.append(
                        threading.Thread(target=ControllerSession(commands, pools, connection).serve, daemon=True)
                    )
                    sessions[-1].start()
                else:
                    connection.close()


def _interrupt_once(*_: object) -> NoReturn:
    """Handles the first SIGTERM by raising KeyboardInterrupt, and ignores any later SIGTERM."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise KeyboardInterrupt


def main(commands: Commands) -> NoReturn:
    """Serves sessions until stdin closes or SIGTERM arrives, and then kills all clients and exits."""
    with contextlib.suppress(KeyboardInterrupt):  # outside this block, it would be recorded as a crash
        signal.signal(signal.SIGTERM, _interrupt_once)
        threading.Thread(target=listen, args=(commands,), daemon=True).start()
        sys.stdin.read()
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    with ClientProcess.lock:
        for client in list(ClientProcess.running):
            client.kill()
        os._exit(0)  # threads may be in the middle of a request
