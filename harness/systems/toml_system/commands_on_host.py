"""Runs the commands of a TOML system on a host.  Standard library only, Python 3.9.

    python3 commands_on_host.py commands.json
    python3 commands_on_host.py commands.json --check-log       prints which of `log_files` cannot be read, and why

The model.  The injector starts this program as the server, and appends its output to `server.log`.  The program runs
the `start` command, and exits when that does.  It also runs short commands: `poll` repeatedly, and `ready` until
it succeeds.  `clients_on_host` runs those of clients.  It logs its own events among the server's lines,
after PREFIX:

    {"stored": "..."}                                      the output of the command under [stored], before a restart
    {"started": 4711, "held": false}                       `start` runs next.  If `held`, wait for the next event
    {"ready": true}                                        `init`, `after_start` and `ready` have succeeded
    {"failed": "ready", "code": 1, "output": "..."}        a command failed, or keeps failing
    {"answer": "...", "at_s": 12.3, "took_s": 0.01}        the output of `poll`; null if it was too slow or too long
    {"tick_s": 4}                                          time has passed, and other servers may have named themselves
    {"ended": "..."}                                       why this program killed the server

The rules:

1.  Commands run in the folder `data` beside this program, as the user that `commands.json` names.
2.  A short command is killed at its deadline, or when it prints more than OUTPUT_MAX bytes.  `timeout` enforces the
    deadline even if this program has died.
3.  Faults reach this program and all that `start` has started, daemons too.  They spare what this program starts after
    that, because it then has the mark of a helper (`nemesis.injector.server.process_tree`).  No daemon outlives the
    server.
4.  A server is killed if its log exceeds LOG_MAX bytes.  The answers to polls count, too.
5.  If the server has a container, the image's programs run in there (`container_on_host.Setup.shell`), as its user.
    What is left for the host runs as root, who alone can enter the container.  The container may write to the
    working directory, so that is then not HOME, and no link in it is followed out of it.
"""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import resource
import select
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from types import TracebackType
from typing import IO, TYPE_CHECKING, Any

if TYPE_CHECKING:
    from onethrone.harness.systems.container_on_host import Setup

PREFIX = "onethrone> "
OUTPUT_MAX = 64 << 10
"""Maximum number of bytes that a short command may print."""
LOG_MAX = 256 << 20
LOG_PERIOD_S = 0.1
"""Seconds between checks of the log's size."""
POLL_DEADLINE_S = 5.0
"""Maximum number of seconds that `poll` and `ready` may take."""
READY_PAUSE_S = 0.1
READY_AGAIN_S = 0.5
TICKS_S = (0.25, 1, 2, 4, 8, 16)
"""Seconds from the start to each tick.  Ticks make a quiet log grow, so that its parser retries unknown names."""
LINGER_S = 2.0
"""Seconds that the rest of the session has to exit after the server."""
PR_SET_CHILD_SUBREAPER = 36
WAIT_NOT_THREAD = 0x20000000
RLIMIT_LOCKS, HELPER_MARK = 10, 0x6F6E6574
FOLLOW_PERIOD_S = 0.02
"""Seconds between reads of a server's own log file, where the kernel does not announce its changes."""
QUOTED_MAX = 600
"""Maximum number of characters of an output that an error quotes."""
WORKING_DIRECTORY = "data"
INIT_OUTPUT = "init.out"
"""The file in each server's working directory that holds what `init` printed."""
LIBRARY = "lib"
"""The folder beside this program with what scripts may import (`onethrone.on_host`)."""
CHECK_LOG = "--check-log"
CLIENTS_PROGRAM, CLIENTS_LOG = "clients_on_host.py", "clients.log"
OWN_ERRORS = "onethrone-errors.log"
"""The file beside `commands.json` that gets the tracebacks of our own programs."""


class Commands:
    """The contents of `commands.json`, and the means to run its commands as the configured user."""

    def __init__(self, config_path: str) -> None:
        self.config_path = os.path.abspath(config_path)
        with open(config_path, encoding="utf-8") as file:
            self.config: dict[str, Any] = json.load(file)
        self.base = os.path.dirname(self.config_path)
        self.folder = os.path.join(self.base, WORKING_DIRECTORY)
        self.pid_file = os.path.join(self.base, "server.pid")
        """It exists from the first start on."""
        self._initialized_file = os.path.join(self.base, "initialized")
        self.container = _container(self.base) if self.config.get("container") else None
        self.folder_of_container = os.path.join(os.path.realpath(self.folder), "") if self.container else ""
        """How the real path of each file begins that we may read for a container."""
        self.credentials = self._credentials()

    def _credentials(self) -> dict[str, Any]:
        """The arguments of `Popen` that switch to the configured user.  Only root can do that."""
        if os.geteuid() != 0 or self.container:
            return {}
        user = pwd.getpwnam(self.config["user"])
        return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}

    def create_files(self) -> None:
        """At the first start, and after a fault has changed the data.  A file that is there stays as it is."""
        self._make_folder(".")
        if self.config.get("data_dir"):  # a disk fault may have mounted it already, for root
            os.chmod(self._make_folder(self.config["data_dir"]), self._mode)
        for name, text in self.config["files"].items():
            self._make_folder(os.path.dirname(name))
            if not (os.path.exists(self.pid_file) and os.path.exists(os.path.join(self.folder, name))):
                self.write_file(name, text.encode("utf-8", "surrogateescape"))

    @property
    def _mode(self) -> int:
        """For what is the user's alone.  In a container, an entrypoint may become any user."""
        return 0o777 if self.container else 0o700

    def _make_folder(self, name: str) -> str:
        """Give the user this folder of the working directory, and those above it.  Returns its path."""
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
        """Make the configured user the owner of a path or a descriptor."""
        if self.credentials:
            os.chown(file, self.credentials["user"], self.credentials["group"])

    def write_file(self, name: str, content: bytes) -> None:
        """Write a file of the working directory, for the user alone.  It appears whole, and survives a power cut."""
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
        """Whether the program that runs the server is alive.  Other programs ask this."""
        try:
            with open(self.pid_file, encoding="ascii") as file:
                return os.path.exists(f"/proc/{file.read()}")
        except OSError:
            return False

    def mark_running(self) -> None:
        _write_durably(self.pid_file, str(os.getpid()))

    def mark_initialized(self) -> None:
        _write_durably(self._initialized_file, "")

    def awaits_init(self) -> bool:
        """Whether the cluster has yet to be initialized."""
        return bool(self.config.get("init")) and not os.path.exists(self._initialized_file)

    def environment(self) -> dict[str, str]:
        variables = {**os.environ, "HOME": self.base if self.container else self.folder, **self.config.get("env", {})}
        if os.path.isdir(library := os.path.join(self.base, LIBRARY)):
            paths = filter(None, [variables.get("PYTHONPATH"), library])
            variables.update(PYTHONPATH=":".join(paths), ONETHRONE_RUN=self.base)
        return {**variables, "ONETHRONE_HOST_VARIABLES": " ".join(variables)} if self.container else variables

    def shell(self, script: str, starts: bool = False) -> list[str]:
        """The command that runs a script.  `starts`: the server's container, if it has one, is not running."""
        return self.container.shell(script, "run" if starts else "exec") if self.container else ["sh", "-c", script]

    def spawn(self, argv: list[str], **options: Any) -> subprocess.Popen[bytes]:
        environment = self.environment()
        options.setdefault("stdin", subprocess.DEVNULL)
        return subprocess.Popen(argv, cwd=self.folder, env=environment, umask=0o022, **self.credentials, **options)

    def output(
        self, command: str, deadline_s: float, stderr: IO[bytes] | int = subprocess.STDOUT, starts: bool = False
    ) -> tuple[int, str | None]:
        """Run a short command.  Returns its exit code and its output, which is None if it is incomplete."""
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
        complete = complete and code not in (124, 137, -signal.SIGKILL)
        return code, b"".join(parts).decode("utf-8", "replace") if complete else None

    # ---- beside the server -------------------------------------------------------------------------------------------

    def wait_until_ready(self) -> None:
        """Log when the server is up.  Keep trying beside an attached server, whose restarts we cannot see."""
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
        """Logs one error if the command still fails when the server should have booted."""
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
        """Log what the previous process of the server left on the disk."""
        code, output = self.output(self.config["stored"], POLL_DEADLINE_S, starts=True)
        if code == 0 and output is not None:
            log_event(stored=output)
        else:
            log_event(failed="[stored] command", code=code, output=(output or "")[-QUOTED_MAX:])

    def follow(self, name: str) -> None:
        """Copy the lines that the server adds to a file of its own from now on.  The user reads it, not root."""
        try:
            size = os.stat(os.path.join(self.folder, name)).st_size
        except OSError:
            size = 0
        argv = ["tail", "-F", "-s", str(FOLLOW_PERIOD_S), "-c", f"+{size + 1}", "--", name]
        if self.container:
            argv = self.container.follower(self.folder_of_container, name, size)
        lines = self.spawn(argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL).stdout
        threading.Thread(target=_copy_lines, args=(lines,), daemon=True).start()

    def log_file_problem(self, name: str) -> str:
        """Why nothing can be read from one of `log_files`; "" if it can."""
        import difflib  # not at each start of a server

        path = os.path.join(self.folder, name)
        if os.path.isdir(path):
            return f"{name} (listed in log_files) is a folder"
        if os.path.exists(path):
            denied = self.output(f"test -r {shlex.quote(path)}", POLL_DEADLINE_S)[0] == 1
            return f"{name} (listed in log_files) cannot be read by the user {self.config['user']}" if denied else ""
        folder, missing = os.path.split(name)
        others = next(os.walk(os.path.dirname(path)), ("", [], []))[2]
        close = difflib.get_close_matches(missing, others, 1, cutoff=0.75)
        guess = f" (did you mean {os.path.join(folder, close[0])}?)" if close else ""
        return f"{name} (listed in log_files) does not exist{guess}"

    def _answers(self) -> Iterator[str | None]:
        """The answers to polls.  A driver that misses one is replaced, or its late answer would pass for the next."""
        while not self.config.get("poll_driver"):
            yield self.output(self.config["poll"], POLL_DEADLINE_S)[1]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "bufsize": 0}
        while True:
            last = None
            with (
                contextlib.suppress(OSError),
                self.spawn(self.shell(self.config["poll"]), start_new_session=True, **pipes) as driver,
            ):
                while (last := _next_line(driver)) and driver.poll() is None:
                    yield last
                os.killpg(driver.pid, signal.SIGKILL)
            yield last

    def poll_forever(self) -> None:
        answers = self._answers()
        while True:
            started = time.monotonic()
            answer = next(answers)
            now = time.monotonic()
            log_event(answer=answer, at_s=round(now, 3), took_s=round(now - started, 3))
            time.sleep(max(0.01, started + self.config["every_s"] - time.monotonic()))

    def run_clients(self) -> None:
        """Run `clients_on_host`, which a pause does not reach.  It exits when we do, because that closes its stdin."""
        directory = os.path.dirname(self.folder)
        argv = [sys.executable, "-B", os.path.join(directory, CLIENTS_PROGRAM), self.config_path]
        with open(os.path.join(directory, CLIENTS_LOG), "ab") as log:
            subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True).wait()


def _container(base: str) -> Setup:
    """Only a host with a container has that module."""
    if TYPE_CHECKING or __package__:
        from onethrone.harness.systems.container_on_host import Setup
    else:
        from container_on_host import Setup
    return Setup(base)


def _next_line(driver: subprocess.Popen[bytes]) -> str | None:
    """Ask a driver of polls.  Returns what it prints up to the end of a line; None if that is too slow or too long."""
    assert driver.stdin is not None
    assert driver.stdout is not None
    deadline, text = time.monotonic() + POLL_DEADLINE_S, b""
    if select.select([driver.stdout], [], [], 0)[0]:  # a late answer, or the last words of a driver that has ended
        unasked = driver.stdout.read(OUTPUT_MAX)
        text = b"" if driver.poll() is None else unasked
    with contextlib.suppress(OSError):  # its output says why it has ended
        driver.stdin.write(b"\n")
    while not text.endswith(b"\n"):
        is_readable = select.select([driver.stdout], [], [], max(0.0, deadline - time.monotonic()))[0]
        if not is_readable or len(text) > OUTPUT_MAX or not (part := driver.stdout.read(OUTPUT_MAX)):
            return None
        text += part
    return text.decode("utf-8", "replace")


def log_event(**fields: Any) -> None:
    """Log with a single write, so that the server's output cannot split the line."""
    os.write(1, f"{PREFIX}{json.dumps(fields)}\n".encode())


def record_crashes(config_path: str) -> None:
    """From now on, append each uncaught exception to `OWN_ERRORS`, where the controller looks for it.

    Our standard error is the server's log, so a traceback there would pass for the server's own.
    """
    path = os.path.join(os.path.dirname(os.path.abspath(config_path)), OWN_ERRORS)

    def record(kind: type[BaseException], error: BaseException | None, stack: TracebackType | None) -> None:
        import traceback  # not at each start of a server

        try:
            with open(path, "a", encoding="utf-8") as file:
                traceback.print_exception(kind, error, stack, file=file)
        except OSError:
            traceback.print_exception(kind, error, stack)

    def record_and_die(kind: type[BaseException], error: BaseException, stack: TracebackType | None) -> None:
        try:
            record(kind, error, stack)
        finally:
            # Our exit code passes for the server's.  Unlike an exit with 1, a SIGKILL is never blamed on the server.
            os.kill(os.getpid(), signal.SIGKILL)

    sys.excepthook = record_and_die
    threading.excepthook = lambda failure: record(failure.exc_type, failure.exc_value, failure.exc_traceback)


def _copy_lines(lines: IO[bytes]) -> None:
    for line in iter(lambda: lines.readline(OUTPUT_MAX), b""):
        os.write(1, line.rstrip(b"\n") + b"\n")


def _write_durably(path: str, text: str) -> None:
    with open(f"{path}.new", "w", encoding="ascii") as file:
        file.write(text)
        file.flush()
        os.rename(file.name, path)
        os.fsync(file.fileno())


def tick() -> None:
    started = time.monotonic()
    for tick_s in TICKS_S:
        time.sleep(max(0.0, started + tick_s - time.monotonic()))
        log_event(tick_s=tick_s)


def become_subreaper() -> None:
    """Become the parent of any daemon that the server leaves behind, if this Python has ctypes."""
    with contextlib.suppress(ImportError, AttributeError, OSError):
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def mark_as_helper(marked: bool = True) -> None:
    """Set whether faults spare this process, unless it is the server's first, and the children that it starts now."""
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    resource.setrlimit(RLIMIT_LOCKS, (HELPER_MARK if marked else hard, hard))


def living_processes() -> list[tuple[int, int, int]]:
    """The pid, the parent and the session of each other process."""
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
    """The other processes in our session, and our children."""
    return [pid for pid, parent, session in living_processes() if session == os.getsid(0) or parent == os.getpid()]


def signal_others(signum: int) -> None:
    for pid in other_processes():
        with contextlib.suppress(OSError):
            os.kill(pid, signum)


def stop_others() -> None:
    signal_others(signal.SIGTERM)
    deadline = time.monotonic() + LINGER_S
    while other_processes() and time.monotonic() < deadline:
        time.sleep(0.02)
    signal_others(signal.SIGKILL)


def reap_daemons(server: subprocess.Popen[bytes]) -> None:
    """A server may wait for a daemon of its own to vanish.  Our other threads wait for their own children."""
    with contextlib.suppress(OSError):
        while (child := os.waitpid(-1, os.WNOHANG | WAIT_NOT_THREAD))[0]:
            if child[0] == server.pid:
                server.returncode = os.waitstatus_to_exitcode(child[1])


def supervise(server: subprocess.Popen[bytes]) -> None:
    """Wait until the server exits.  Kill it if it prints too much."""
    while server.poll() is None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            server.wait(LOG_PERIOD_S)
        reap_daemons(server)
        if os.fstat(1).st_size > LOG_MAX:
            log_event(ended=f"its log, including the poll output, exceeded Onethrone's limit of {LOG_MAX >> 20} MB")
            server.kill()
            server.wait()


def start(commands: Commands, wrappers: tuple[str, ...]) -> subprocess.Popen[bytes]:
    """Start the server, and the threads that run beside it."""
    config = commands.config
    commands.chown(1)  # a server may open /dev/stdout again
    held = bool(commands.awaits_init() or config.get("after_start") or config.get("ready"))
    if not config.get("attached"):
        log_event(started=os.getpid(), held=held)  # first, or the server's first lines would belong to its predecessor
    for name in config.get("log_files", ()):
        commands.follow(name)
    server = commands.spawn([*wrappers, *commands.shell(config["start"], starts=True)])
    mark_as_helper()
    for wanted, task in (
        (held, commands.wait_until_ready),
        (config.get("poll"), commands.poll_forever),
        (config.get("ticks"), tick),
        (config.get("clients"), commands.run_clients),
    ):
        if wanted:
            threading.Thread(target=task, daemon=True).start()
    return server


def main(config_path: str, *wrappers: str) -> int:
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
        time.sleep(5 * FOLLOW_PERIOD_S)  # its last lines say why it exited
    stop_others()
    return server.returncode if server.returncode >= 0 else 128 - server.returncode


if __name__ == "__main__":
    record_crashes(sys.argv[1])
    code = main(*sys.argv[1:])
    sys.stdout.flush()
    os._exit(code)  # threads may be in the middle of a command
