"""`serve` makes a resident of itself, `attach` relays to it, and `capabilities` says what this host can do.  `heal`
undoes what a resident left that was killed together with its guardian.  `clean` does so for all runs below a folder.

python3 onethrone-injector.pyz serve --dir /run/onethrone --lease 30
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
from typing import Callable, Dict, List, Optional

from onethrone.nemesis.injector import relay
from onethrone.nemesis.injector.deadlines import PACE
from onethrone.nemesis.injector.errors import Refused

WRONG_USAGE = 254
FAILED = 255


def main(arguments: Optional[List[str]] = None) -> int:
    parser = argparse.ArgumentParser(prog="onethrone-injector", description=__doc__)
    parser.add_argument("command", choices=("serve", "attach", "capabilities", "heal", "clean"))
    parser.add_argument("--dir", required=True, help="the injector's own folder on this host")
    parser.add_argument("--lease", type=float, default=30.0, help="seconds without a word until every fault is undone")
    parser.add_argument("--slowness", type=float, default=1.0, help="how many times as long each step may take")
    parser.add_argument("--force", action="store_true", help="clean: end the runs that are at work, too")
    options = parser.parse_args(arguments)
    for name, low, high, unit in (("lease", 0.2, 86400, " seconds"), ("slowness", 1, 100, "")):
        if not low <= vars(options)[name] <= high:
            return _fail("--%s: %g is not from %g to %g%s" % (name, vars(options)[name], low, high, unit), WRONG_USAGE)
    PACE.slowness, PACE.lease_s = options.slowness, options.lease
    folder = os.path.abspath(options.dir)
    try:
        os.makedirs(folder, mode=0o700, exist_ok=True)
    except OSError as error:
        return _fail("--dir: %s: %s" % (folder, error.strerror), WRONG_USAGE)
    if options.command == "attach":
        return attach(os.path.join(folder, "socket"))
    # Only now: while a relay starts, the lease runs, and a slow host takes seconds to import the rest.
    from onethrone.nemesis.injector import capabilities, leftovers, watchdog

    answers: Dict[str, Callable[[], object]] = {
        "capabilities": capabilities.probe_at_once,
        "heal": lambda: watchdog.heal_folder(folder),
        "clean": lambda: leftovers.clean(folder, options.force),
    }
    if options.command in answers:
        try:
            print(json.dumps(answers[options.command]()))
        except OSError as error:
            return _fail(str(error), FAILED)
        return 0
    return serve(folder, options.lease)


def attach(path: str) -> int:
    """Relays between our standard streams and the resident that listens at `path`, until either ends."""
    try:
        why = relay.relay(path)
    except OSError as error:
        return _fail("there is no injector at %s: %s" % (path, error.strerror), relay.NO_INJECTOR)
    return _fail(why, FAILED) if why else 0


def serve(folder: str, lease_s: float) -> int:
    """Prints one line when the resident is up, or says why it is not."""
    path = os.path.join(folder, "socket")
    if len(path.encode()) > 100:
        return _fail("--dir: %s is too long for a Unix socket's path" % folder, WRONG_USAGE)
    reading, writing = os.pipe()
    if os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            os.close(reading)
            _become_resident(folder, path, lease_s, writing)
        os._exit(0)
    os.close(writing)
    os.wait()
    said, until = b"", time.monotonic() + PACE.stretched(20)
    while not said.endswith(b"\n") and select.select([reading], [], [], max(0.0, until - time.monotonic()))[0]:
        chunk = os.read(reading, 4096)
        if not chunk:
            break
        said += chunk
    if not said.endswith(b"\n"):
        return _fail("the injector did not come up: see %s" % os.path.join(folder, "injector.log"), FAILED)
    answer = json.loads(said)
    if "error" in answer:
        return _fail(answer["error"], FAILED)
    print(json.dumps(answer), flush=True)
    return 0


def _become_resident(folder: str, path: str, lease_s: float, writing: int) -> None:
    """Never returns."""
    import traceback

    from onethrone.nemesis.injector import net

    def say(answer: object) -> None:
        os.write(writing, json.dumps(answer).encode() + b"\n")
        os.close(writing)

    code = FAILED
    try:
        _leave_the_channel(folder)
        alone = net.alone()
        if alone is None:
            pid = _resident_here(path)
            say({"ready": pid, "already": True} if pid is not None else {"error": _ANOTHER})
        else:
            _serve_alone(folder, path, lease_s, say)
        code = 0
    except BaseException as error:  # noqa: BLE001 - the last chance to say anything
        traceback.print_exc()
        with contextlib.suppress(OSError):
            say({"error": "the injector did not come up: %s" % error})
    finally:
        os._exit(code)


_ANOTHER = (
    "another injector, of another folder, is at work on this host; it goes by itself when its controller has been "
    "silent for two leases"
)


def _leave_the_channel(folder: str) -> None:
    """No descriptor of the SSH channel stays open, or sshd would wait for us."""
    os.chdir(folder)
    os.umask(0o077)
    null = os.open(os.devnull, os.O_RDWR)
    log = os.open("injector.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for descriptor, standard in ((null, 0), (log, 1), (log, 2)):
        os.dup2(descriptor, standard)
    os.close(null)
    os.close(log)


def _serve_alone(folder: str, path: str, lease_s: float, say: Callable[[object], None]) -> None:
    from onethrone.nemesis.injector.daemon import Resident
    from onethrone.nemesis.injector.leftovers import abandon, still_broken
    from onethrone.nemesis.injector.watchdog import Guard

    stuck = still_broken(os.path.dirname(os.path.dirname(folder)))
    if stuck:
        say({"error": "an earlier run left this host broken: %s; repair that first" % "; ".join(stuck)})
        return
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)
    guard = Guard(folder, lease_s)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(path)
    listener.listen(4)
    resident = Resident(folder, listener, guard, lease_s)
    with open("pid", "w", encoding="ascii") as stream:
        stream.write("%d\n" % os.getpid())
    with contextlib.suppress(Refused):  # a host without nft can still kill, pause and bend clocks
        resident.host.rules.nft.warm_up()
    say({"ready": os.getpid(), "already": False})
    try:
        resident.serve()
        if resident.leases_lost == 2:
            abandon(folder)
    finally:
        for name in (path, "pid"):
            with contextlib.suppress(OSError):
                os.unlink(name)


def _resident_here(path: str) -> Optional[int]:
    """The pid of the resident of this folder, if it listens."""
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
            sock.settimeout(2)
            sock.connect(path)
        with open(os.path.join(os.path.dirname(path), "pid"), encoding="ascii") as stream:
            return int(stream.read())
    except (OSError, ValueError):
        return None


def _fail(what: str, code: int) -> int:
    print("onethrone-injector: " + what, file=sys.stderr)
    return code


if __name__ == "__main__":
    sys.exit(main())
