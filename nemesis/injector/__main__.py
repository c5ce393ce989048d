"""The injector's commands.

`serve` starts the daemon, `relay` connects to it, and `capabilities` prints what this host can do. `heal` undoes what a
daemon left that was killed together with its watchdog. `clean` does so for all runs below a folder.

    python3 onethrone-injector.pyz serve --dir /run/onethrone --heal-after 30
    {"ready": 812, "already": false}
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import select
import socket
import sys
import time
from typing import Callable

from onethrone.nemesis.injector import relay
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused

USAGE_ERROR = 254
FAILED = 255


def main(arguments: list[str] | None = None) -> int:
    """Runs the command that `arguments` name (by default `sys.argv`), and returns the exit code."""
    parser = argparse.ArgumentParser(prog="onethrone-injector", description=__doc__)
    parser.add_argument("command", choices=("serve", "relay", "capabilities", "heal", "clean"))
    parser.add_argument("--dir", required=True, help="the injector's working directory on this host")
    parser.add_argument(
        "--heal-after", type=float, default=30.0, help="undo all faults after this many seconds without a request"
    )
    parser.add_argument("--slowness", type=float, default=1.0, help="multiply all timeouts by this factor")
    parser.add_argument("--force", action="store_true", help="with clean, also stop active runs")
    options = parser.parse_args(arguments)
    for name, low, high, unit in (("heal-after", 0.2, 86400, " seconds"), ("slowness", 1, 100, "")):
        value = getattr(options, name.replace("-", "_"))
        if not low <= value <= high:
            return _fail("--%s: %g is not between %g and %g%s" % (name, value, low, high, unit), USAGE_ERROR)
    DEADLINES.slowness, DEADLINES.heal_after_s = options.slowness, options.heal_after
    folder = os.path.abspath(options.dir)
    try:
        os.makedirs(folder, mode=0o700, exist_ok=True)
    except OSError as error:
        return _fail("--dir: %s: %s" % (folder, error.strerror), USAGE_ERROR)
    if options.command == "relay":
        return run_relay(os.path.join(folder, "socket"))
    # Imported late so that a relay starts fast: no heartbeat arrives meanwhile, and a slow host needs seconds for this.
    from onethrone.nemesis.injector import capabilities, leftovers, watchdog

    commands: dict[str, Callable[[], object]] = {
        "capabilities": capabilities.probe_all,
        "heal": lambda: watchdog.heal_folder(folder),
        "clean": lambda: leftovers.clean(folder, options.force),
    }
    if options.command in commands:
        try:
            print(json.dumps(commands[options.command]()))
        except OSError as error:
            return _fail(str(error), FAILED)
        return 0
    return serve(folder, options.heal_after)


def run_relay(path: str) -> int:
    """Relays between stdin/stdout and the daemon's socket at `path` until one closes. Returns the exit code."""
    try:
        error_text = relay.relay(path)
    except OSError as error:
        return _fail("cannot connect to the injector at %s: %s" % (path, error.strerror), relay.NO_INJECTOR)
    return _fail(error_text, FAILED) if error_text else 0


def serve(folder: str, heal_after_s: float) -> int:
    """Starts the daemon in the background, waits until it is ready, and returns the exit code.

    Prints a line of JSON with the daemon's pid on success, and an error message otherwise.
    """
    path = os.path.join(folder, "socket")
    if len(path.encode()) > 100:  # the kernel allows about 108 bytes
        return _fail("--dir: %s is too long for a Unix socket path" % folder, USAGE_ERROR)
    read_fd, write_fd = os.pipe()
    # Fork twice, so that the daemon is neither our child nor a session leader.
    if os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            os.close(read_fd)
            _become_daemon(folder, path, heal_after_s, write_fd)
        os._exit(0)
    os.close(write_fd)
    os.wait()
    output, until = b"", time.monotonic() + DEADLINES.scaled(20)
    while not output.endswith(b"\n") and select.select([read_fd], [], [], max(0.0, until - time.monotonic()))[0]:
        chunk = os.read(read_fd, 4096)
        if not chunk:
            break
        output += chunk
    if not output.endswith(b"\n"):
        return _fail("the injector failed to start; see %s" % os.path.join(folder, "injector.log"), FAILED)
    answer = json.loads(output)
    if "error" in answer:
        return _fail(answer["error"], FAILED)
    print(json.dumps(answer), flush=True)
    return 0


def _become_daemon(folder: str, path: str, heal_after_s: float, write_fd: int) -> None:
    """Runs the daemon in this forked process, and then exits the process.

    Writes one line of JSON to the pipe `write_fd`: the pid of the daemon that listens at `path` (which may have been
    running already), or the reason why the daemon cannot start.
    """
    import traceback

    from onethrone.nemesis.injector.network import net

    def report(answer: object) -> None:
        os.write(write_fd, json.dumps(answer).encode() + b"\n")
        os.close(write_fd)

    code = FAILED
    try:
        _detach_from_channel(folder)
        lock = net.lock_host()
        if lock is None:
            pid = _daemon_pid(path)
            report({"ready": pid, "already": True} if pid is not None else {"error": _ANOTHER_INJECTOR})
        else:
            _run_daemon(folder, path, heal_after_s, report)
        code = 0
    except BaseException as error:  # noqa: BLE001 - the last chance to report anything
        traceback.print_exc()
        with contextlib.suppress(OSError):
            report({"error": "the injector failed to start: %s" % error})
    finally:
        os._exit(code)


_ANOTHER_INJECTOR = (
    "another run's injector is active on this host; it exits on its own once its controller has been "
    "silent for twice the --heal-after time"
)


def _detach_from_channel(folder: str) -> None:
    """Changes into `folder`, reads stdin from /dev/null, and sends all output to `injector.log`.

    sshd would wait for the daemon if it kept a descriptor of the SSH channel open.
    """
    os.chdir(folder)
    os.umask(0o077)
    null = os.open(os.devnull, os.O_RDWR)
    log = os.open("injector.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for descriptor, standard in ((null, 0), (log, 1), (log, 2)):
        os.dup2(descriptor, standard)
    os.close(null)
    os.close(log)


def _run_daemon(folder: str, path: str, heal_after_s: float, report: Callable[[object], None]) -> None:
    """Starts the watchdog, and serves requests on the Unix socket `path` until the daemon is told to exit.

    Calls `report` once: when the daemon is ready, or with an error if an earlier run left faults that cannot be undone.
    """
    from onethrone.nemesis.injector.daemon import Daemon
    from onethrone.nemesis.injector.leftovers import abandon, still_broken
    from onethrone.nemesis.injector.watchdog import Watchdog

    stuck = still_broken(os.path.dirname(os.path.dirname(folder)))
    if stuck:
        report({"error": "an earlier run left faults on this host: %s; repair the host first" % "; ".join(stuck)})
        return
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)
    guard = Watchdog(folder, heal_after_s)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(path)
    listener.listen(4)
    daemon = Daemon(folder, listener, guard, heal_after_s)
    with open("pid", "w", encoding="ascii") as stream:
        stream.write("%d\n" % os.getpid())
    with contextlib.suppress(Refused):  # a host without nft can still kill, pause and skew clocks
        daemon.host.rules.nft.warm_up()
    report({"ready": os.getpid(), "already": False})
    try:
        daemon.serve()
        if daemon.silent_periods == 2:  # the daemon exited because the controller was gone
            abandon(folder)
    finally:
        for name in (path, "pid"):
            with contextlib.suppress(OSError):
                os.unlink(name)


def _daemon_pid(path: str) -> int | None:
    """Returns the pid of the daemon that listens on the Unix socket `path`, or None if nobody listens."""
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
            sock.settimeout(2)
            sock.connect(path)
        with open(os.path.join(os.path.dirname(path), "pid"), encoding="ascii") as stream:
            return int(stream.read())
    except (OSError, ValueError):
        return None


def _fail(message: str, code: int) -> int:
    """Prints an error message to stderr, and returns `code` for use as the exit code."""
    print("onethrone-injector: " + message, file=sys.stderr)
    return code


if __name__ == "__main__":
    sys.exit(main())
