"""The watchdog: heals the host when the daemon is killed.

The model.  A fork of the daemon, made before the daemon opens anything, with the reading end of a pipe.  The
daemon sends what will have to be undone *before* it does it.  When the pipe ends without a `dismissed` line, the
daemon is dead: the watchdog undoes the last thing written, and `heal_after_s` later kills the servers, which nobody
supervises now.

One line is one whole state:

    {"table": true, "queues": ["eth0"], "servers": [[pid, started]], "guardians": [[pid, started]],
     "attached": [{"who", "start", "find", ...}],
     "clocks": [...], "host_clock": {"boot", "lead"}, "mounts": [...],
     "commands": [["ip", "route", "flush", ...]], "files": [...]}

The last state is in the folder, too, with the processes of the injector itself: when both were killed, the controller
has `heal_folder` undo it by a command of its own.  A process is known by its number and the time of its start, so
nobody else's is ever touched.

What cannot be undone stays in that file, under "stuck".  `heal_folder` tries it again, and until it succeeds no other
injector starts on this host (`nemesis.injector.leftovers.still_broken`).
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import sys
import time
import traceback
from typing import Any

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.clock import vdso, wall_clock
from onethrone.nemesis.injector.disk.volume import Volume, unmount
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.network import addresses, net, packet_queues
from onethrone.nemesis.injector.server import attached
from onethrone.nemesis.injector.server.process_tree import ProcessTree

DELETE_RULES_S = 20.0
"""Maximum seconds to try again to remove the rules of the network."""
STATE = "state.json"
"""The last state, in the injector's folder."""


class Watchdog:
    """The daemon's end of the pipe."""

    def __init__(self, folder: str, heal_after_s: float) -> None:
        self._path = os.path.join(folder, STATE)
        read_fd, self._write_fd = os.pipe()
        watchdog = os.fork()
        if watchdog == 0:
            code = 1
            try:
                os.close(self._write_fd)
                _watch(read_fd, self._path, heal_after_s)
                code = 0
            except Exception:  # noqa: BLE001 - `finally` ends the process silently
                traceback.print_exc()
            finally:
                os._exit(code)
        os.close(read_fd)
        self._injector = [linux.identity(pid) for pid in (watchdog, os.getpid())]
        self._saved: dict[str, Any] | None = None
        """The state that is in the folder."""
        self._save({})

    def _save(self, state: dict[str, Any]) -> None:
        if state == self._saved:
            return  # it takes half a millisecond, too long for a triggered fault
        self._saved = None
        try:
            _write(self._path, {"injector": self._injector, **state})
            self._saved = state
        except OSError as error:  # the pipe still works, and a full disk must not prevent faults
            _log("cannot save the state file: %s" % error)

    def update(self, state: dict[str, Any]) -> None:
        """Set what would have to be undone from now on.  Raises OSError if the watchdog is gone."""
        self._save(state)
        os.write(self._write_fd, json.dumps(state).encode() + b"\n")

    def dismiss(self) -> None:
        """Let the watchdog exit: everything is undone."""
        _delete(self._path)
        try:
            os.write(self._write_fd, b'{"dismissed": true}\n')
        except OSError:
            return


def _watch(read_fd: int, path: str, heal_after_s: float) -> None:
    os.setsid()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGPIPE):
        signal.signal(number, signal.SIG_IGN)
    last: dict[str, Any] = {}
    with os.fdopen(read_fd, "rb") as states:
        for line in states:
            try:
                last = json.loads(line)
            except ValueError:
                continue  # cut short by the daemon's death: the state before it holds
    if not last.get("dismissed"):
        _save_stuck(path, last, heal(last, heal_after_s))


def heal_folder(folder: str) -> dict[str, list[Any]] | None:
    """Undo what an injector of this folder left, whose processes were killed or do not answer; they are ended first.

    Returns the process numbers of the servers that were `ended`, and in sentences what is still broken (`stuck`).
    None: nothing was left.
    """
    path = os.path.join(folder, STATE)
    try:
        with open(path, encoding="ascii") as file:
            state = json.load(file)
    except (FileNotFoundError, ValueError):
        return None
    for proc in state["injector"]:
        if proc is not None:
            linux.kill_one(linux.Identity(*proc))
    servers = [proc for proc in (linux.Identity(*proc) for proc in state.get("servers", [])) if linux.alive(proc)]
    servers = servers or [process.identity for process in _tree(state).members()]
    stuck = heal(state, 0.0)
    _save_stuck(path, state, stuck)
    return {"ended": [proc.pid for proc in servers if not linux.alive(proc)], "stuck": stuck}


def _tree(state: dict[str, Any]) -> ProcessTree:
    """The processes of all our servers."""
    servers, guardians = ([linux.Identity(*proc) for proc in state.get(key, [])] for key in ("servers", "guardians"))
    return ProcessTree(None, servers, guardians)


def _save_stuck(path: str, state: dict[str, Any], stuck: list[str]) -> None:
    """After a healing: keep the state for the next try if something is still broken."""
    if not stuck:
        _delete(path)
        return
    try:
        _write(path, {**state, "injector": [], "stuck": stuck})
    except OSError as error:  # the state that was there before serves `heal` as well
        _log("cannot save the list of remaining faults: %s" % error)


def _write(path: str, state: dict[str, Any]) -> None:
    with open(path + ".new", "w", encoding="ascii") as file:
        json.dump(state, file)
    os.replace(path + ".new", path)


def _delete(path: str) -> None:
    try:
        os.unlink(path)
    except OSError:
        return


def heal(state: dict[str, Any], heal_after_s: float) -> list[str]:
    """Undo what the state says; `heal_after_s` later, end the servers.  Returns what is still broken, in sentences."""
    _log("the injector is gone: healing %s" % json.dumps(state))
    rules_removed = not state.get("table") or _remove_rules(0.0)
    stuck = [
        "Onethrone's tc qdisc is still delaying packets (`tc qdisc del dev %s root` removes it)" % device
        for device in state.get("queues", [])
        if not packet_queues.delete_root(device)
    ]
    stuck.extend(filter(None, map(_undo_by_command, state.get("commands", []))))
    for path in filter(os.path.ismount, state.get("mounts", [])):
        with contextlib.suppress(Refused, OSError):  # the volume is unmounted below, and that is verified
            Volume(path).empty()
    tree = _tree(state)
    _heal_clocks(state.get("clocks", []), tree)
    clock_error = wall_clock.heal(state.get("host_clock"))
    if clock_error:
        stuck.append("the host's clock is still wrong (%s)" % clock_error)
    stuck.extend(filter(None, map(attached.restore, state.get("attached", []))))
    tree.signal(signal.SIGCONT, helpers=True)
    if not (rules_removed or _remove_rules(DELETE_RULES_S)):  # nothing else had to wait for that
        stuck.append("cannot remove Onethrone's firewall rules (see `nft list ruleset`)")
    until = time.monotonic() + heal_after_s
    while time.monotonic() < until and tree.members(helpers=True):
        time.sleep(0.05)
    stuck.extend("cannot kill the server under test (process %d)" % pid for pid in tree.destroy())
    stuck.extend(filter(None, [addresses.why_not_restored()]))
    still_mounted = [path for path in state.get("mounts", []) if not unmount(path)]
    stuck.extend("Onethrone's file system is still mounted (`umount %s` removes it)" % path for path in still_mounted)
    _delete_files(state)
    _log("; ".join(stuck) or "healed; the servers are gone")
    return stuck


def _undo_by_command(command: list[str]) -> str:
    """Why the command failed; empty if it succeeded."""
    try:
        linux.run(*command)
    except Refused as error:
        return "a fault is still active (`%s`: %s)" % (" ".join(command), error)
    return ""


def _delete_files(state: dict[str, Any]) -> None:
    for path in state.get("folders", []):
        shutil.rmtree(path, ignore_errors=True)
    for path in state.get("files", []):
        _delete(path)


def _heal_clocks(clocks: list[str], tree: ProcessTree) -> None:
    if clocks:
        vdso.heal(process.identity for process in tree.members(helpers=True))


def _remove_rules(within_s: float) -> bool:
    try:
        remaining = net.delete_tables(within_s)
    except Refused as error:
        remaining = [str(error)]
    if remaining:
        _log("cannot remove the rules: %s" % "; ".join(remaining))
    return not remaining


def _log(text: str) -> None:
    try:
        print("watchdog: " + text, file=sys.stderr, flush=True)
    except OSError:
        return
