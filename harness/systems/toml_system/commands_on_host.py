"""Runs on a host: the commands of a system that is described in a file.  Standard library only, Python 3.9.

    python3 commands_on_host.py commands.json

The model.  The injector starts this program as the server and appends its output to `server.log`.  The program runs the
command `start`, and ends when that ends.  Besides, it runs short commands: `ask`, again and again, `ready`, until it
succeeds, and those of clients, who come to a port of this host.  What it has to say itself is a line among the server's
own, after MARK:

    {"started": 4711}                                      the command `start` runs
    {"ready": true}                                        the command `ready` succeeded
    {"answer": "...", "at_s": 12.3, "took_s": 0.01}        what `ask` printed; null: it took too long, or was too long
    {"ended": "..."}                                       why this program ended the server itself

The rules:

1.  Commands run in the folder `data` beside this program, as the user that `commands.json` names.
2.  A short command is killed after its time, and when it prints more than OUTPUT_MAX bytes.  `timeout` does so even if
    this program is gone.
3.  Whoever kills this program's process group kills the server with it.  No process of the group outlives the server,
    and no daemon that `start` leaves behind when it ends.
4.  A server that prints more than LOG_MAX bytes is killed, or that runs longer than `for_s`, if that is given.
5.  Only root and the owner of this program's folder, as whom the controller logs in, may run the clients' commands.
"""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from typing import Any

PREFIX = "onethrone> "
OUTPUT_MAX = 64 << 10
"""Maximum number of bytes that a short command may print."""
READ_ALL_MAX = 16 << 20
"""The same of a client that reads every value."""
LOG_MAX = 256 << 20
LOG_PERIOD_S = 0.1
"""Seconds between two looks at its size."""
ASK_S = 5.0
"""Maximum number of seconds that `ask` and `ready` may take."""
READY_PAUSE_S = 0.1
READY_AGAIN_S = 0.5
LINGER_S = 2.0
"""Seconds that the rest of the group has to end after the server."""
PR_SET_CHILD_SUBREAPER = 36
CLIENT_COMMANDS = ("write", "read", "read_all")
SESSIONS_MAX = 64
"""Maximum number of clients at the same time."""


class Commands:
    def __init__(self, place: str) -> None:
        with open(place, encoding="utf-8") as file:
            self.said: dict[str, Any] = json.load(file)
        self.folder = os.path.join(os.path.dirname(os.path.abspath(place)), "data")
        self.who = self._who()

    def _who(self) -> dict[str, Any]:
        """What makes a process that of the user; nothing where we are not root, and cannot."""
        if os.geteuid() != 0:
            return {}
        user = pwd.getpwnam(self.said["user"])
        return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}

    def make_files(self) -> None:
        """At the first start; later ones find what the server made of them."""
        if os.path.isdir(self.folder):
            return
        os.mkdir(self.folder, 0o755)
        made = [self.folder]
        for name, text in self.said["files"].items():
            path = os.path.join(self.folder, name)
            above = os.path.dirname(path)
            if above not in made:
                os.makedirs(above, 0o755, exist_ok=True)
                made.append(above)
            with open(path, "w", encoding="utf-8") as file:
                file.write(text)
            os.chmod(path, 0o700)
            made.append(path)
        if self.who:
            for path in made:
                os.chown(path, self.who["user"], self.who["group"])

    def begin(self, words: list[str], **more: Any) -> subprocess.Popen[bytes]:
        environment = {**os.environ, "HOME": self.folder}
        return subprocess.Popen(
            words, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, umask=0o022, **self.who, **more
        )

    def output(self, command: str, deadline_s: float, bytes_max: int = OUTPUT_MAX) -> tuple[int, str | None]:
        """The exit code of a short command, and what it printed; None where that is not all."""
        words = ["timeout", "-s", "KILL", f"{max(0.1, deadline_s):.3f}", "sh", "-c", command]
        try:
            process = self.begin(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True)
        except OSError:  # out of processes or memory, say: the thread that asks has to go on
            return 127, None
        assert process.stdout is not None
        until = time.monotonic() + deadline_s + 1
        parts, size, whole = [], 0, False
        with process.stdout as pipe:
            while size <= bytes_max and select.select([pipe], [], [], max(0.0, until - time.monotonic()))[0]:
                part = os.read(pipe.fileno(), 1 << 16)
                if not part:
                    whole = True
                    break
                parts.append(part)
                size += len(part)
        if not whole:
            with contextlib.suppress(OSError):
                os.killpg(process.pid, signal.SIGKILL)
        code = process.wait()
        whole = whole and code not in (124, 137, -signal.SIGKILL)
        return code, b"".join(parts).decode("utf-8", "replace") if whole else None

    # ---- besides the server ------------------------------------------------------------------------------------------

    def get_ready(self) -> None:
        """Says when `ready` succeeds.  Beside an attached server it keeps trying, as it does not see the restarts."""
        while True:
            while self.output(self.said["ready"], ASK_S)[0] != 0:
                time.sleep(READY_PAUSE_S)
            say(ready=True)
            if not self.said.get("attached"):
                return
            time.sleep(READY_AGAIN_S)

    def ask(self) -> None:
        while True:
            began = time.monotonic()
            answer = self.output(self.said["ask"], ASK_S)[1]
            now = time.monotonic()
            say(answer=answer, at_s=round(now, 3), took_s=round(now - began, 3))
            time.sleep(max(0.01, began + self.said["every_s"] - time.monotonic()))

    def listen(self) -> None:
        places = threading.Semaphore(SESSIONS_MAX)
        with socket.socket() as listener:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.bind((self.said["clients"]["address"], self.said["clients"]["port"]))
            listener.listen(16)
            while True:
                places.acquire()
                connection = listener.accept()[0]
                if peer_uid(connection) not in (0, os.stat(os.path.dirname(self.folder)).st_uid):
                    connection.close()
                    places.release()
                    continue
                threading.Thread(target=self._serve, args=(connection, places), daemon=True).start()

    def _serve(self, connection: socket.socket, places: threading.Semaphore) -> None:
        """Requests are lines, {"do": "write", "value": 7, "within_s": 2.0}, and so are the answers."""
        try:
            with connection, connection.makefile("rw", encoding="utf-8") as stream:
                while True:
                    line = stream.readline(1000)
                    if not line:
                        return
                    request = json.loads(line)
                    what = str(request["do"])
                    if what not in CLIENT_COMMANDS:
                        return
                    command = self.said["clients"][what].replace("{value}", str(int(request.get("value", 0))))
                    most = READ_ALL_MAX if what == "read_all" else OUTPUT_MAX
                    code, printed = self.output(command, float(request["within_s"]), most)
                    stream.write(json.dumps({"code": code, "printed": printed}) + "\n")
                    stream.flush()
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            pass  # it hung up, or it is no client of ours
        finally:
            places.release()


def peer_uid(connection: socket.socket) -> int | None:
    """The user at the other end of a TCP connection within this host; None if that end is closed or not found.

    A password would not do: any user could listen on the port while the server is down, and learn it.
    """
    with contextlib.suppress(OSError):
        ends = [
            f"{int.from_bytes(socket.inet_aton(address), sys.byteorder):08X}:{port:04X}"
            for address, port in (connection.getpeername(), connection.getsockname())
        ]
        for _ in range(3):  # the kernel may skip a line while other sockets come and go
            with open("/proc/net/tcp", encoding="ascii") as table:
                for fields in map(str.split, table):
                    if fields[1:3] == ends and fields[9] != "0":  # a closed socket has no inode, and may show uid 0
                        return int(fields[7])
    return None


def say(**what: Any) -> None:
    """A line of our own among those of the server: one write, so that no other line gets into it."""
    os.write(1, f"{PREFIX}{json.dumps(what)}\n".encode())


def adopt() -> None:
    """Become the parent of daemons that the server leaves behind, where Python can ask for that."""
    with contextlib.suppress(ImportError, AttributeError, OSError):
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def others() -> list[int]:
    """The processes of our group, and our children, but for this one."""
    found = []
    for name in os.listdir("/proc"):
        if name.isdigit() and int(name) != os.getpid():
            with contextlib.suppress(OSError, ValueError):
                with open(f"/proc/{name}/stat", encoding="utf-8", errors="replace") as file:
                    state, parent, group = file.read().rpartition(")")[2].split()[:3]
                if state != "Z" and (int(group) == os.getpgrp() or int(parent) == os.getpid()):
                    found.append(int(name))
    return found


def end_others(number: int) -> None:
    for pid in others():
        with contextlib.suppress(OSError):
            os.kill(pid, number)


def main(place: str) -> int:
    try:
        commands = Commands(place)
    except KeyError as error:
        print(f"commands run as a user that this host does not have: {error}", file=sys.stderr)
        return 1
    signal.signal(signal.SIGTERM, lambda *_: None)  # the server gets it, too, and we end with the server
    adopt()
    commands.make_files()
    if commands.who:
        os.fchown(1, commands.who["user"], commands.who["group"])  # a server may open /dev/stdout anew
    server = commands.begin(["sh", "-c", commands.said["start"]])
    if not commands.said.get("attached"):
        say(started=server.pid)
    for wanted, work in (("ready", commands.get_ready), ("ask", commands.ask), ("clients", commands.listen)):
        if commands.said.get(wanted):
            threading.Thread(target=work, daemon=True).start()
    until = time.monotonic() + commands.said.get("for_s", float("inf"))
    while server.poll() is None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            server.wait(LOG_PERIOD_S)
        too_long = os.fstat(1).st_size > LOG_MAX
        if too_long or time.monotonic() > until:
            say(
                ended=f"the server printed more than {LOG_MAX >> 20} MB"
                if too_long
                else "the time of the server is over"
            )
            server.kill()
            server.wait()
    end_others(signal.SIGTERM)
    until = time.monotonic() + LINGER_S
    while others() and time.monotonic() < until:
        time.sleep(0.02)
    end_others(signal.SIGKILL)
    return server.returncode if server.returncode >= 0 else 128 - server.returncode


if __name__ == "__main__":
    code = main(sys.argv[1])
    sys.stdout.flush()
    os._exit(code)  # threads may be in the middle of a command
