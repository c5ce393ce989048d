"""Runs an application's command on its host, and relays requests to it. Standard library only, Python 3.9.

    python3 application_on_host.py commands.json [WRAPPER...]     runs the command, and exits when it exits
    python3 application_on_host.py commands.json --list SECONDS   asks a second copy for `read_all`, and ends that copy

The injector starts this program as a service, and appends its output to `service.log`. An HTTP service is only
supervised. For a client program, we listen on a loopback port. Each connection carries one request (left) and one
response (right):

    write 700000017     {"answer": "ok", "surplus": ""}
    read_all            {"answer": "ok 700000017", "surplus": ""}

The rules:

1.  The program gets a request only after it has answered the last one, however long that takes. If the controller has
    stopped waiting by then, the answer is dropped. So a late answer is never matched to another request.
2.  An answer is a line whose first word is `ok`, `fail` or `info`. Any other line on stdout goes to the log.
3.  An `ok` or a `fail` that nobody asked for means that answers may have been matched to the wrong requests. Every
    later response quotes the first such line as `surplus`.
"""

from __future__ import annotations

import contextlib
import json
import os
import queue
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING or __package__:
    from onethrone.plugins.system_files import commands_on_host
else:
    import commands_on_host

PORT = 7099
LIST = "--list"
LINE_BYTES_MAX = 32 << 20
REQUEST_BYTES_MAX = 100
QUOTED_CHARS = 200
LIST_PAUSE_S = 0.5
"""Seconds between the attempts of a second copy, which may answer `fail` until it has connected."""
HANGUP_CHECK_S = 0.2
"""How often a request that waits for its turn checks whether the controller is still there."""


class ClientProgram:
    """A running client program. The constructor starts it, in a session of its own if `is_copy`."""

    def __init__(self, commands: commands_on_host.Commands, argv: list[str], is_copy: bool = False) -> None:
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = commands.spawn(argv, start_new_session=is_copy, **pipes)
        self.surplus = ""
        """The first answer that nobody had asked for, or "" if there was none."""
        self.turn = threading.Lock()
        """Held from a request until its answer."""
        self._is_asked = False
        self._answers: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self.reader = threading.Thread(target=self._read_stdout, daemon=True)
        self.reader.start()

    def ask(self, request: bytes, timeout_s: float | None = None) -> str | None:
        """Sends a request line, and returns the answer, or None if stdout has ended. Raises `queue.Empty` if late."""
        assert self.process.stdin is not None
        self._is_asked = True
        with contextlib.suppress(OSError):  # the program has exited, so its stdout ends as well
            os.write(self.process.stdin.fileno(), request)
        answer = self._answers.get(timeout=timeout_s)
        if answer is None:
            self._answers.put(None)  # for the next request
        return answer

    def _read_stdout(self) -> None:
        """Passes each answer to `ask`, and copies every other line to the log, until stdout ends.

        The first `ok` or `fail` line that arrives without a request is remembered in `surplus`.
        """
        assert self.process.stdout is not None
        while line := self.process.stdout.readline(LINE_BYTES_MAX):
            text = line.decode("utf-8", "replace").strip()
            outcome = text.split(None, 1)[0] if text else ""
            # Without its newline, an answer may have been cut short, and a list would then lack values.
            if self._is_asked and outcome in ("ok", "fail", "info") and line.endswith(b"\n"):
                self._is_asked = False
                self._answers.put(text)
                continue
            if outcome in ("ok", "fail") and not self._is_asked:  # many loggers begin their lines with `info`
                self.surplus = self.surplus or text[:QUOTED_CHARS]
            with contextlib.suppress(OSError):  # a full disk must not block the program
                os.write(2, line)
        self._answers.put(None)


def relay(program: ClientProgram, connection: socket.socket) -> None:
    """Reads one request from the controller, passes it to the program when that is free, and sends the response."""
    with contextlib.suppress(OSError), connection, connection.makefile("rb") as requests:
        request = requests.readline(REQUEST_BYTES_MAX)
        if not request.endswith(b"\n"):
            return
        while not program.turn.acquire(timeout=HANGUP_CHECK_S):
            if _has_hung_up(connection):
                return
        try:
            answer = None if _has_hung_up(connection) else program.ask(request)
        finally:
            program.turn.release()
        connection.sendall(json.dumps({"answer": answer, "surplus": program.surplus}).encode() + b"\n")


def _has_hung_up(connection: socket.socket) -> bool:
    """Returns True if the controller has closed the connection. It sends nothing else after its request."""
    return bool(select.select([connection], [], [], 0)[0])


def serve(program: ClientProgram, port: int) -> None:
    """Accepts the controller's connections forever. Only lab hosts run this, so no other user can connect."""
    with socket.create_server(("127.0.0.1", port)) as listener:
        while True:
            threading.Thread(target=relay, args=(program, listener.accept()[0]), daemon=True).start()


def copy_uploads(commands: commands_on_host.Commands) -> None:
    """Creates the working directory, and copies the uploads into it.

    Links would not do: Node.js and Python resolve them, and then miss the modules next to a script.
    """
    commands.create_files()
    for name, upload in sorted(commands.config["uploads"].items()):
        source, target = os.path.join(commands.base, "programs", upload), os.path.join(commands.folder, name)
        os.makedirs(os.path.dirname(target), exist_ok=True)
        if os.path.isdir(source):
            shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
        else:
            shutil.copy(source, target)
            with open(target, "rb") as file:
                if file.read(2) == b"#!":  # a script that comes from a pack has lost its permissions
                    os.chmod(target, 0o755)
    for folder, _, names in os.walk(commands.folder):
        for path in (folder, *(os.path.join(folder, name) for name in names)):
            if not os.path.islink(path):
                commands.chown(path)
                os.chmod(path, os.stat(path).st_mode | 0o200)


def run(commands: commands_on_host.Commands, wrappers: tuple[str, ...]) -> int:
    """Runs the application until it exits, and returns its exit code, which is 128 + N if signal N killed it.

    `wrappers` are put in front of its command line. The first start copies the uploads. A client program also gets the
    controller's requests relayed to its stdin.
    """
    if not os.path.exists(commands.pid_file):
        copy_uploads(commands)
    commands.mark_running()
    commands.chown(2)  # the application may open /dev/stderr again
    signal.signal(signal.SIGTERM, lambda *_: None)  # the application gets it, too, and we exit when it does
    commands_on_host.become_subreaper()
    argv = [*wrappers, *commands.shell(commands.config["start"])]
    program = ClientProgram(commands, argv) if commands.config["is_client"] else None
    process = program.process if program else commands.spawn(argv)
    if program:
        threading.Thread(target=serve, args=(program, commands.config["port"]), daemon=True).start()
    commands_on_host.supervise(process)
    commands_on_host.stop_others()
    if program:
        program.reader.join(commands_on_host.LINGER_S)  # its last lines may say why it exited
    return process.returncode if process.returncode >= 0 else 128 - process.returncode


def list_with_copy(commands: commands_on_host.Commands, timeout_s: float) -> str | None:
    """Starts a second copy of the program, and asks it for `read_all` until that succeeds or the time is up.

    Returns its last answer, or None if it gave none.
    """
    deadline, last_answer = time.monotonic() + timeout_s, None
    copy = ClientProgram(commands, commands.shell(commands.config["start"]), is_copy=True)
    with contextlib.suppress(queue.Empty):
        while (left_s := deadline - time.monotonic()) > 0 and (answer := copy.ask(b"read_all\n", left_s)):
            last_answer = answer
            if answer.startswith("ok"):
                break
            time.sleep(LIST_PAUSE_S)
    with contextlib.suppress(OSError):
        os.killpg(copy.process.pid, signal.SIGKILL)
    return last_answer


def main(config_path: str, *arguments: str) -> int:
    """Runs the application and returns its exit code. The `arguments` are put in front of its command line.

    With `--list SECONDS`, it instead asks a second copy for the stored values, prints the JSON answer, and returns 0.
    """
    commands = commands_on_host.Commands(config_path)
    if arguments[:1] != (LIST,):
        return run(commands, arguments)
    print(json.dumps({"answer": list_with_copy(commands, float(arguments[1]))}), flush=True)
    return 0


if __name__ == "__main__":
    commands_on_host.record_crashes(sys.argv[1])
    os._exit(main(*sys.argv[1:]))  # threads may be in the middle of a request
