"""Runs the commands of a TOML system on a host. Standard library only, Python 3.9.

    python3 commands_on_host.py commands.json
    python3 commands_on_host.py commands.json --check-log       prints which of `log_files` cannot be read, and why

The injector starts this program as the server, and appends its output to `server.log`. The program runs the `start`
command, and exits when that command exits. It also runs short commands: `poll` repeatedly, and `ready` until it
succeeds. The clients' commands are run by `clients_on_host`. This program logs its own events among the server's
lines, each after PREFIX:

    {"stored": "..."}                                      the output of the command under [stored], before a restart
    {"started": 4711, "held": false}                       `start` runs next. If `held`, wait for the next event
    {"ready": true}                                        `init`, `after_start` and `ready` have succeeded
    {"failed": "ready", "code": 1, "output": "..."}        a command failed, or keeps failing
    {"answer": "...", "at_s": 12.3, "took_s": 0.01}        the output of `poll`; null if it was too slow or too long
    {"tick_s": 4}                                          time has passed, and other servers may have named themselves

The rules:

1.  Commands run in the folder `data` beside this program, as the user that `commands.json` names.
2.  A short command is killed at its deadline, or when it prints more than OUTPUT_MAX bytes. `timeout` enforces the
    deadline even if this program has died.
3.  Faults hit this program and every process that `start` has started, including daemons. They spare the other
    processes of this program, which are marked as helpers (`nemesis.injector.server.process_tree`). No daemon
    outlives the server.
4.  If the server has a container, the image's programs run in there (`container_on_host.Setup.shell`), as its user.
    Any other program runs on the host as root, because only root can enter the container. The container can write
    to the working directory. So that directory is not used as HOME, and links that lead out of it are not followed.
"""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import re
import resource
import select
import shlex
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from types import TracebackType
from typing import IO, TYPE_CHECKING, Any

if TYPE_CHECKING:
    from onethrone.plugins.images.container_on_host import Setup

PREFIX = "onethrone> "
OUTPUT_MAX = 64 << 10
"""Maximum number of bytes that a short command may print."""
POLL_DEADLINE_S = 5.0
"""Maximum number of seconds that `poll` and `ready` may take."""
REPEATS_LOGGED, REPEAT_S = 3, 1.0
"""While nothing else is logged, this many equal answers to polls are logged in a row, and then one per REPEAT_S."""
READY_PAUSE_S = 0.1
"""Seconds between attempts while we wait for a server to become ready."""
READY_AGAIN_S = 0.5
"""Seconds between health checks that keep running after their first success."""
TICKS_S = (0.25, 1, 2, 4, 8, 16)
"""Seconds from the start to each tick. Ticks make a quiet log grow, so that its parser retries unknown names."""
LINGER_S = 2.0
"""Seconds that the server's remaining processes get between SIGTERM and SIGKILL."""
PR_SET_CHILD_SUBREAPER = 36
WAIT_NOT_THREAD = 0x20000000
"""Linux's `__WNOTHREAD` flag, with which `waitpid` ignores the children of other threads."""
RLIMIT_LOCKS, HELPER_MARK = 10, 0x6F6E6574
FOLLOW_PERIOD_S = 0.02
"""Seconds between reads of a server's own log file, if the kernel does not notify us of changes."""
QUOTED_MAX = 600
"""Maximum number of characters of an output that an error quotes."""
WORKING_DIRECTORY = "data"
INIT_OUTPUT = "init.out"
"""The file in each server's working directory that holds what `init` printed."""
LIBRARY = "lib"
"""The folder next to this program with the modules that scripts may import (`onethrone.on_host`)."""
CHECK_LOG = "--check-log"
CLIENTS_PROGRAM, CLIENTS_LOG = "clients_on_host.py", "clients.log"
UNBUFFERED = {"PYTHONUNBUFFERED": "1"}
"""For drivers, whose most common mistake is a missing flush."""
FORKS_PROGRAM = "forks_on_host.py"
FORK_S = 20.0
"""Maximum number of seconds to wait for the fork server, which first has to import the driver's libraries."""
_PYTHON_COMMAND = re.compile(r"\s*(?:exec +)?python3 +(?:-u +)?(\w[\w./-]*\.py(?: +[\w./:=,@+-]+)*)\s*", re.ASCII)
"""Matches a command that only runs a Python script, and needs no shell. Its group has the script's argv."""
OWN_ERRORS = "onethrone-errors.log"
"""The file next to `commands.json` that gets the tracebacks of Onethrone's own programs."""


class ForkedDriver:
    """A driver that the fork server has started (`forks_on_host`), with those members of `Popen` that we use.

    The constructor raises OSError if the fork server has exited or does not answer. `merges_stderr` sends the driver's
    stderr to its stdout.
    """

    def __init__(self, server: socket.socket, argv: list[str], variables: dict[str, str], merges_stderr: bool) -> None:
        self.returncode: int | None = None
        self.stderr: IO[bytes] | None
        with contextlib.ExitStack() as ours, contextlib.ExitStack() as theirs:
            stdin, self.stdin = _pipe(theirs, ours)
            self.stdout, stdout = _pipe(ours, theirs)
            self.stderr, stderr = (None, stdout) if merges_stderr else _pipe(ours, theirs)
            self._status, status = _pipe(ours, theirs)
            request = json.dumps({"argv": argv, "variables": variables}).encode()
            socket.send_fds(server, [request], [end.fileno() for end in (stdin, stdout, stderr, status)])
            theirs.close()
            if not select.select([self._status], [], [], FORK_S)[0] or not (line := self._status.readline()):
                raise OSError("the fork server does not answer")
            self.pid = int(line)
            ours.pop_all()

    def wait(self, timeout: float = FORK_S) -> int:
        """Waits up to `timeout` seconds for the driver to exit, and returns its exit code. Raises TimeoutExpired."""
        if self.returncode is None:
            if not select.select([self._status], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired("driver", timeout)
            with self._status:
                self.returncode = int(self._status.readline() or -signal.SIGKILL)  # the fork server was killed
        return self.returncode

    def poll(self) -> int | None:
        """Returns the driver's exit code, or None while it runs."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode


def _script_argv(command: str) -> list[str]:
    """Returns the script and its arguments if a command only runs a Python script, and else an empty list."""
    match = _PYTHON_COMMAND.fullmatch(command)
    return match[1].split() if match else []


def _pipe(reader: contextlib.ExitStack, writer: contextlib.ExitStack) -> tuple[IO[bytes], IO[bytes]]:
    """Returns the two ends of a new, unbuffered pipe. `reader` and `writer` will close them."""
    read_end, write_end = os.pipe()
    return reader.enter_context(open(read_end, "rb", 0)), writer.enter_context(open(write_end, "wb", 0))


def end_client(process: subprocess.Popen[bytes] | ForkedDriver) -> None:
    """Kills the process group of a driver or a client's command, waits for it, and closes its stdin and stdout."""
    with contextlib.suppress(OSError):
        os.killpg(process.pid, signal.SIGKILL)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait()
    for pipe in filter(None, (process.stdin, process.stdout)):
        pipe.close()


class Commands:
    """Loads `commands.json`, and runs its commands as the configured user, or in the server's container.

    The constructor raises KeyError if that user does not exist.
    """

    def __init__(self, config_path: str) -> None:
        self.config_path = os.path.abspath(config_path)
        with open(config_path, encoding="utf-8") as file:
            self.config: dict[str, Any] = json.loads(_with_pod_address(file.read()))
        self.base = os.path.dirname(self.config_path)
        self.folder = os.path.join(self.base, WORKING_DIRECTORY)
        self.pid_file = os.path.join(self.base, "server.pid")
        """The file with the pid of the program that runs the server. It exists from the first start on."""
        self._initialized_file = os.path.join(self.base, "initialized")
        self.container = _container(self.base) if self.config.get("container") else None
        self.folder_of_container = os.path.join(os.path.realpath(self.folder), "") if self.container else ""
        """The prefix that a file's real path must have for us to read it for a container. Empty without a container."""
        self.credentials = self._credentials()
        self._fork_servers: dict[str, socket.socket] = {}
        """By the script that each of them runs."""

    def _credentials(self) -> dict[str, Any]:
        """Returns the `Popen` arguments that switch to the configured user.

        Empty unless we are root, without a container.
        """
        if os.geteuid() != 0 or self.container:
            return {}
        user = pwd.getpwnam(self.config["user"])
        return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}

    def create_files(self) -> None:
        """Creates the working directory, the data directory, and the files from `[files]`.

        It is called at the first start, and after a fault has changed the data. After the first start, it keeps
        existing files.
        """
        self._make_folder(".")
        if self.config.get("data_dir"):  # a disk fault may have mounted it already, for root
            os.chmod(self._make_folder(self.config["data_dir"]), self._mode)
        for name, text in self.config["files"].items():
            self._make_folder(os.path.dirname(name))
            if not (os.path.exists(self.pid_file) and os.path.exists(os.path.join(self.folder, name))):
                self.write_file(name, text.encode("utf-8", "surrogateescape"))

    @property
    def _mode(self) -> int:
        """The mode of private folders: 0o700, or 0o777 in a container, whose entrypoint may switch to any user."""
        return 0o777 if self.container else 0o700

    def _make_folder(self, name: str) -> str:
        """Creates a folder in the working directory, with its parents, owned by the configured user.

        Returns its path.
        """
        path = self.folder
        for part in name.split("/"):
            path = os.path.join(path, part)
            if self.container and os.path.islink(path):
                os.unlink(path)
            os.makedirs(path, exist_ok=True)
            self.chown(path)
            if self.container:
                os.chmod(path, self._mode)
        return path

    def chown(self, file: str | int) -> None:
        """Makes the configured user the owner of a path or a file descriptor, if we switch to that user."""
        if self.credentials:
            os.chown(file, self.credentials["user"], self.credentials["group"])

    def write_file(self, name: str, content: bytes) -> None:
        """Writes a file in the working directory, owned by the configured user. The write is atomic and is synced."""
        import tempfile  # imported late, to keep each restart of a server fast

        path = os.path.join(self.folder, name)
        descriptor, partial = tempfile.mkstemp(dir=os.path.dirname(path))
        with open(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fchmod(descriptor, self._mode & 0o755)
            self.chown(descriptor)
            os.rename(partial, path)
            os.fsync(descriptor)

    def server_runs(self) -> bool:
        """Returns True if the process in the pid file, which runs the server, is alive."""
        try:
            with open(self.pid_file, encoding="ascii") as file:
                return os.path.exists(f"/proc/{file.read()}")
        except OSError:
            return False

    def mark_running(self) -> None:
        """Writes our pid to the pid file, so that other programs can tell that the server is running."""
        _write_durably(self.pid_file, str(os.getpid()))

    def mark_initialized(self) -> None:
        """Records on disk that the cluster has been initialized."""
        _write_durably(self._initialized_file, "")

    def awaits_init(self) -> bool:
        """Returns True if the system has an `init` command and the cluster has not been initialized yet."""
        return bool(self.config.get("init")) and not os.path.exists(self._initialized_file)

    def environment(self) -> dict[str, str]:
        """Returns the environment for commands: ours, plus HOME, the configured variables, and our library's path."""
        variables = {**os.environ, "HOME": self.base if self.container else self.folder, **self.config.get("env", {})}
        if os.path.isdir(library := os.path.join(self.base, LIBRARY)):
            paths = filter(None, [variables.get("PYTHONPATH"), library])
            variables.update(PYTHONPATH=":".join(paths), ONETHRONE_RUN=self.base)
        if self.container:
            return {**variables, "ONETHRONE_HOST_VARIABLES": " ".join(variables)}
        return variables

    def shell(self, script: str, starts: bool = False) -> list[str]:
        """Returns the argv that runs a shell script, in the server's container if it has one.

        Pass `starts=True` if that container is not running, so that it has to be started for the script.
        """
        if self.container:
            return self.container.shell(script, "run" if starts else "exec")
        return ["sh", "-c", script]

    def spawn(self, argv: list[str], **options: Any) -> subprocess.Popen[bytes]:
        """Starts a process in the working directory, as the configured user. `options` are passed to `Popen`."""
        environment = self.environment()
        options.setdefault("stdin", subprocess.DEVNULL)
        return subprocess.Popen(argv, cwd=self.folder, env=environment, umask=0o022, **self.credentials, **options)

    def start_fork_servers(self) -> None:
        """Starts a fork server for each Python script that runs as a driver outside a container."""
        if self.container:
            return
        clients = self.config.get("clients") or {}
        drivers = [self.config["poll"] if self.config.get("poll_driver") else "", clients.get("command", "")]
        argv = ["python3", "-u", os.path.join(self.base, FORKS_PROGRAM)]
        for script in {words[0] for words in map(_script_argv, drivers) if words}:
            self._fork_servers[script], theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            # Without Python, or after an error in the fork server, the driver's ordinary start will say what is wrong.
            with theirs, contextlib.suppress(OSError):
                silent = dict.fromkeys(("stdout", "stderr"), subprocess.DEVNULL)
                self.spawn(argv, stdin=theirs, start_new_session=True, **silent)

    def start_client(
        self, command: str, variables: dict[str, str], merges_stderr: bool = False
    ) -> subprocess.Popen[bytes] | ForkedDriver:
        """Starts a driver or a client's command in its own process group, with unbuffered pipes. Raises OSError.

        It gets the extra `variables`. `merges_stderr` sends its stderr to its stdout.
        """
        argv = _script_argv(command)
        if argv and (server := self._fork_servers.get(argv[0])):
            try:
                return ForkedDriver(server, argv, variables, merges_stderr)
            except OSError:
                self._fork_servers.pop(argv[0], None)
        exports = "".join(f"export {name}={shlex.quote(value)}; " for name, value in variables.items())
        stderr = subprocess.STDOUT if merges_stderr else subprocess.PIPE
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": stderr, "bufsize": 0}
        return self.spawn(self.shell(exports + command), start_new_session=True, **pipes)

    def output(
        self, command: str, deadline_s: float, stderr: IO[bytes] | int = subprocess.STDOUT, starts: bool = False
    ) -> tuple[int, str | None]:
        """Runs a short shell command for at most `deadline_s` seconds, and returns its exit code and its output.

        The output is None if the command timed out, printed too much, or could not be started. `starts` is as in
        `shell`.
        """
        argv = ["timeout", "-s", "KILL", f"{max(0.1, deadline_s):.3f}", *self.shell(command, starts)]
        try:
            process = self.spawn(argv, stdout=subprocess.PIPE, stderr=stderr, start_new_session=True)
        except OSError:  # out of processes or memory, for example: the polling thread must survive
            return 127, None
        assert process.stdout is not None
        deadline = time.monotonic() + deadline_s + 1
        parts, size, complete = [], 0, False
        with process.stdout as pipe:
            while size <= OUTPUT_MAX and select.select([pipe], [], [], max(0.0, deadline - time.monotonic()))[0]:
                part = os.read(pipe.fileno(), 1 << 16)
                if not part:
                    complete = True
                    break
                parts.append(part)
                size += len(part)
        if not complete:
            with contextlib.suppress(OSError):
                os.killpg(process.pid, signal.SIGKILL)
        code = process.wait()
        complete = complete and code not in (124, 137, -signal.SIGKILL)  # how `timeout` exits at its deadline
        return code, b"".join(parts).decode("utf-8", "replace") if complete else None

    # ---- while the server runs ---------------------------------------------------------------------------------------

    def wait_until_ready(self) -> None:
        """Waits until `init`, `after_start` and `ready` have succeeded, and then logs the event `ready`.

        For an attached server, whose restarts we cannot see, it repeats the check and the event forever.
        """
        if self.config.get("after_start"):
            while self.awaits_init() and not os.path.exists(os.path.join(self.folder, INIT_OUTPUT)):
                time.sleep(READY_PAUSE_S)
            self._repeat_until_success("after_start", max(POLL_DEADLINE_S, self.config["boot_s"]))
        while self.awaits_init():
            time.sleep(READY_PAUSE_S)
        while True:
            if self.config.get("ready"):
                self._repeat_until_success("ready", POLL_DEADLINE_S)
            log_event(ready=True)
            if not self.config.get("attached"):
                return
            time.sleep(READY_AGAIN_S)

    def _repeat_until_success(self, key: str, deadline_s: float) -> None:
        """Runs the command under `key` until it succeeds, with `deadline_s` seconds for each attempt.

        Logs one failure if the command still fails after the server's boot deadline.
        """
        overdue = float("inf") if self.config.get("attached") else time.monotonic() + self.config.get("boot_s", 60)
        while True:
            code, output = self.output(self.config[key], deadline_s)
            if code == 0:
                return
            if time.monotonic() > overdue and not self.awaits_init():
                overdue = float("inf")
                log_event(failed=key, code=code, output=(output or "")[-QUOTED_MAX:])
            time.sleep(READY_PAUSE_S)

    def log_stored_state(self) -> None:
        """Runs the `[stored]` command, and logs its output: the state that the previous process left on disk."""
        code, output = self.output(self.config["stored"], POLL_DEADLINE_S, starts=True)
        if code == 0 and output is not None:
            log_event(stored=output)
        else:
            log_event(failed="[stored] command", code=code, output=(output or "")[-QUOTED_MAX:])

    def follow(self, name: str) -> None:
        """Starts to copy the new lines of one of the server's log files to our stdout, in the background.

        The file is read with the permissions of the configured user, not as root.
        """
        try:
            size = os.stat(os.path.join(self.folder, name)).st_size
        except OSError:
            size = 0
        argv = ["tail", "-F", "-s", str(FOLLOW_PERIOD_S), "-c", f"+{size + 1}", "--", name]
        if self.container:
            argv = self.container.follower(self.folder_of_container, name, size)
        lines = self.spawn(argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL).stdout
        threading.Thread(target=_copy_lines, args=(lines,), daemon=True).start()

    def log_file_problem(self, name: str) -> str | None:
        """Returns why a file in `log_files` cannot be read, or None if it can be read."""
        import difflib  # imported late, to keep each start of a server fast

        path = os.path.join(self.folder, name)
        if os.path.isdir(path):
            return f"{name} (listed in log_files) is a folder"
        if os.path.exists(path):
            denied = self.output(f"test -r {shlex.quote(path)}", POLL_DEADLINE_S)[0] == 1
            return f"{name} (listed in log_files) cannot be read by the user {self.config['user']}" if denied else None
        folder, missing = os.path.split(name)
        others = next(os.walk(os.path.dirname(path)), ("", [], []))[2]
        close = difflib.get_close_matches(missing, others, 1, cutoff=0.75)
        guess = f" (did you mean {os.path.join(folder, close[0])}?)" if close else ""
        return f"{name} (listed in log_files) does not exist{guess}"

    def _answers(self) -> Iterator[str | None]:
        """Polls the server once for each item, and yields the output, or None if it was too slow or too long.

        A long-running poll driver that misses an answer is restarted, or its late answer would be mistaken for the next
        one.
        """
        while not self.config.get("poll_driver"):
            yield self.output(self.config["poll"], POLL_DEADLINE_S)[1]
        while True:
            last = None
            with contextlib.suppress(OSError):
                driver = self.start_client(self.config["poll"], UNBUFFERED, merges_stderr=True)
                try:
                    while (last := _next_line(driver)) and driver.poll() is None:
                        yield last
                finally:
                    end_client(driver)
            yield last

    def poll_forever(self) -> None:
        """Polls the server every `every_s` seconds, and logs the answers with their times and durations.

        Most answers only repeat the last one, and sending those to the controller costs more than the poll. The parser
        needs three to learn all that an answer has to say (`plugins.system_files.state`), and again after any log line.
        """
        answers = self._answers()
        last: tuple[str | None, int] | None = None  # the last logged answer, and the size of the log right after it
        repeats, logged_at = 0, 0.0
        while True:
            started = time.monotonic()
            answer = next(answers)
            now, log_size = time.monotonic(), os.fstat(1).st_size
            repeats = repeats + 1 if (answer, log_size) == last else 0
            if repeats < REPEATS_LOGGED or started - logged_at >= REPEAT_S:
                log_size += log_event(answer=answer, at_s=round(now, 3), took_s=round(now - started, 3))
                last, logged_at = (answer, log_size), started
            time.sleep(max(0.01, started + self.config["every_s"] - time.monotonic()))

    def fork_clients(self) -> None:
        """Runs `clients_on_host` in a fork of this process, which must not have threads yet.

        A new interpreter would cost twice as much CPU time. The fork exits when we do, because that closes its stdin.
        """
        lifeline, held_open = os.pipe()
        if os.fork():
            os.close(lifeline)
            return
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.setsid()
        log = os.open(os.path.join(self.base, CLIENTS_LOG), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o666)
        for number, descriptor in enumerate((lifeline, log, log)):
            os.dup2(descriptor, number)
        for descriptor in (lifeline, held_open, log):
            os.close(descriptor)
        sys.dont_write_bytecode = True  # the run's folder must not get files that only root can remove
        sys.modules["commands_on_host"] = sys.modules[__name__]  # or the import would load this program again
        __import__(CLIENTS_PROGRAM.removesuffix(".py")).main(self)


def _with_pod_address(text: str) -> str:
    """In a pod that has replaced another one, replaces the first pod's IP address in `text` with this pod's."""
    first = os.environ.get("ONETHRONE_POD")
    if not first or first not in text:
        return text
    own = subprocess.run(["hostname", "-I"], capture_output=True, text=True, check=True).stdout.split()
    current = next((address for address in own if (":" in address) == (":" in first)), first)
    return re.sub(rf"(?<![\d.]){re.escape(first)}\b", current, text)


def _container(base: str) -> Setup:
    """Loads the container setup in the folder `base`.

    The import is late because only hosts with a container have it.
    """
    if TYPE_CHECKING or __package__:
        from onethrone.plugins.images.container_on_host import Setup
    else:
        from container_on_host import Setup
    return Setup(base)


def _next_line(driver: subprocess.Popen[bytes] | ForkedDriver) -> str | None:
    """Sends an empty line to a long-running poll driver, and returns its output up to the end of a line.

    Returns None if the answer is too slow or too long, or if the driver's output ends first.
    """
    assert driver.stdin is not None
    assert driver.stdout is not None
    deadline, text = time.monotonic() + POLL_DEADLINE_S, b""
    # Output that is already waiting is a late answer, which we drop, or the last output of a driver that has exited.
    if select.select([driver.stdout], [], [], 0)[0]:
        unasked = driver.stdout.read(OUTPUT_MAX)
        text = b"" if driver.poll() is None else unasked
    with contextlib.suppress(OSError):  # the driver has exited, and its output says why
        driver.stdin.write(b"\n")
    while not text.endswith(b"\n"):
        is_readable = select.select([driver.stdout], [], [], max(0.0, deadline - time.monotonic()))[0]
        if not is_readable or len(text) > OUTPUT_MAX:
            return None
        part = driver.stdout.read(OUTPUT_MAX)
        if not part:
            return None
        text += part
    return text.decode("utf-8", "replace")


def log_event(**fields: Any) -> int:
    """Logs one of our own events as a JSON line, and returns its length in bytes.

    A single write keeps the server's output from splitting the line.
    """
    return os.write(1, f"{PREFIX}{json.dumps(fields)}\n".encode())


def record_crashes(config_path: str) -> None:
    """Installs hooks that append each uncaught exception to `OWN_ERRORS`, where the controller looks for it.

    Our stderr is the server's log, so a traceback there would be mistaken for the server's own. After an exception in
    the main thread, the process kills itself.
    """
    path = os.path.join(os.path.dirname(os.path.abspath(config_path)), OWN_ERRORS)

    def record(kind: type[BaseException], error: BaseException | None, stack: TracebackType | None) -> None:
        import traceback  # imported late, to keep each start of a server fast

        try:
            with open(path, "a", encoding="utf-8") as file:
                traceback.print_exception(kind, error, stack, file=file)
        except OSError:
            traceback.print_exception(kind, error, stack)

    def record_and_die(kind: type[BaseException], error: BaseException, stack: TracebackType | None) -> None:
        try:
            record(kind, error, stack)
        finally:
            # Our exit code is taken to be the server's. Unlike an exit with 1, a SIGKILL is never blamed on the server.
            os.kill(os.getpid(), signal.SIGKILL)

    sys.excepthook = record_and_die
    threading.excepthook = lambda failure: record(failure.exc_type, failure.exc_value, failure.exc_traceback)


def _copy_lines(lines: IO[bytes]) -> None:
    """Copies lines from a pipe to our stdout until the pipe ends, with one write for each line."""
    for line in iter(lambda: lines.readline(OUTPUT_MAX), b""):
        os.write(1, line.rstrip(b"\n") + b"\n")


def _write_durably(path: str, text: str) -> None:
    """Replaces a small file, so that other processes see either the old text or the new text.

    The new text is on disk when this returns. The file is renamed before it is synced, so a power cut in between can
    leave it empty. The folder is not synced, so the rename is durable only if the file system commits it with the file.
    """
    with open(f"{path}.new", "w", encoding="ascii") as file:
        file.write(text)
        file.flush()
        os.rename(file.name, path)
        os.fsync(file.fileno())


def tick() -> None:
    """Logs a `tick_s` event at each of the times in TICKS_S, counted from now."""
    started = time.monotonic()
    for tick_s in TICKS_S:
        time.sleep(max(0.0, started + tick_s - time.monotonic()))
        log_event(tick_s=tick_s)


def become_subreaper() -> None:
    """Makes this process adopt the daemons that its descendants leave behind. Does nothing without ctypes."""
    with contextlib.suppress(ImportError, AttributeError, OSError):
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def mark_as_helper(marked: bool = True) -> None:
    """Sets or clears the helper mark, which makes faults spare this process and the children that it starts next.

    The mark is a special value of a resource limit, so children inherit it. Faults hit the server's first process even
    if it is marked.
    """
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    resource.setrlimit(RLIMIT_LOCKS, (HELPER_MARK if marked else hard, hard))


def living_processes() -> list[tuple[int, int, int]]:
    """Returns (pid, parent pid, session ID) for each process on the host, except zombies and this process."""
    processes = []
    for name in os.listdir("/proc"):
        if name.isdigit() and int(name) != os.getpid():
            with contextlib.suppress(OSError, ValueError):
                with open(f"/proc/{name}/stat", encoding="utf-8", errors="replace") as file:
                    state, parent, _, session = file.read().rpartition(")")[2].split()[:4]
                if state != "Z":
                    processes.append((int(name), int(parent), int(session)))
    return processes


def other_processes() -> list[int]:
    """Returns the pids of our children and of the other processes in our session."""
    return [pid for pid, parent, session in living_processes() if session == os.getsid(0) or parent == os.getpid()]


def signal_others(signum: int) -> None:
    """Sends a signal to our children and to the other processes in our session."""
    for pid in other_processes():
        with contextlib.suppress(OSError):
            os.kill(pid, signum)


def stop_others() -> None:
    """Stops our children and the rest of our session with SIGTERM, and with SIGKILL after LINGER_S seconds."""
    signal_others(signal.SIGTERM)
    deadline = time.monotonic() + LINGER_S
    while other_processes() and time.monotonic() < deadline:
        time.sleep(0.02)
    signal_others(signal.SIGKILL)


def supervise(server: subprocess.Popen[bytes]) -> None:
    """Waits until the server exits, and sets its `returncode`.

    Meanwhile it reaps the adopted daemons that exit, because the server may be waiting for them to disappear. Our other
    threads wait for their own children.
    """
    while server.returncode is None:
        pid, status = os.waitpid(-1, WAIT_NOT_THREAD)
        if pid == server.pid:
            server.returncode = os.waitstatus_to_exitcode(status)


def start(commands: Commands, wrappers: tuple[str, ...]) -> subprocess.Popen[bytes]:
    """Starts the server and returns its process. Also starts the clients, and threads for readiness, polls and ticks.

    `wrappers` is a command prefix from the injector, under which the server runs.
    """
    config = commands.config
    commands.chown(1)  # a server may open /dev/stdout again
    held = bool(commands.awaits_init() or config.get("after_start") or config.get("ready"))
    if not config.get("attached"):
        # This must come first, or the server's first lines would be attributed to its previous process.
        log_event(started=os.getpid(), held=held)
    mark_as_helper()
    commands.start_fork_servers()
    if config.get("clients"):
        commands.fork_clients()
    mark_as_helper(False)
    for name in config.get("log_files", ()):
        commands.follow(name)
    server = commands.spawn([*wrappers, *commands.shell(config["start"], starts=True)])
    mark_as_helper()  # after the spawn, so that faults hit the server but not the commands below
    for wanted, task in (
        (held, commands.wait_until_ready),
        (config.get("poll"), commands.poll_forever),
        (config.get("ticks"), tick),
    ):
        if wanted:
            threading.Thread(target=task, daemon=True).start()
    return server


def main(config_path: str, *wrappers: str) -> int:
    """Runs the server until it exits, and returns its exit code. With `--check-log`, only checks the log files."""
    try:
        commands = Commands(config_path)
    except KeyError as error:
        print(f"the user that should run the commands does not exist on this host: {error}", file=sys.stderr)
        return 1
    if wrappers == (CHECK_LOG,):
        print("; ".join(filter(None, map(commands.log_file_problem, commands.config["log_files"]))))
        return 0
    restarts = os.path.exists(commands.pid_file)
    if not restarts or os.environ.get("ONETHRONE_DATA_CHANGED"):
        commands.create_files()
    if restarts and commands.config.get("stored"):
        commands.log_stored_state()
    commands.mark_running()
    signal.signal(signal.SIGTERM, lambda *_: None)  # the server gets it, too, and we exit when it does
    become_subreaper()
    server = start(commands, wrappers)
    supervise(server)
    if commands.config.get("log_files"):
        time.sleep(5 * FOLLOW_PERIOD_S)  # let the server's last lines be copied: they say why it exited
    stop_others()
    # Like a shell, report a death by signal N as exit code 128 + N.
    return server.returncode if server.returncode >= 0 else 128 - server.returncode


if __name__ == "__main__":
    record_crashes(sys.argv[1])
    code = main(*sys.argv[1:])
    sys.stdout.flush()
    os._exit(code)  # threads may be in the middle of a command
