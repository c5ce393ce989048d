"""The watchdog: a process that undoes all faults if the daemon is killed.

The watchdog is forked before the daemon opens anything, and reads from a pipe. The daemon sends what will have to be
undone *before* it makes a change. If the pipe closes without a `dismissed` line, the daemon has died. The watchdog then
undoes the last state that it received, and `heal_after_s` later kills the servers, which nobody supervises any more.

Each line is a complete state:

    {"table": true, "queues": ["eth0"], "servers": [[pid, started]], "guardians": [[pid, started]],
     "clocks": [...], "host_clock": {"boot", "lead"}, "mounts": [...],
     "commands": [["ip", "route", "flush", ...]], "files": [...]}

Any other key lists servers that somebody else runs, which a plug-in restores (`HostCode.restore`).

The last state is also saved in the injector's folder, along with the pids of the daemon and the watchdog. If both are
killed, the controller runs `heal_folder` through a separate command. Processes are identified by pid and start time, so
an unrelated process is never touched.

Whatever cannot be undone stays in that file, under "stuck". `heal_folder` retries it, and no other injector starts on
this host until that succeeds (`nemesis.injector.leftovers.still_broken`).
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
from collections.abc import Iterator
from typing import Any

from onethrone.nemesis.injector import host_code, linux
from onethrone.nemesis.injector.clock import vdso, wall_clock
from onethrone.nemesis.injector.disk.volume import DataVolume, unmount
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.network import addresses, net, packet_queues
from onethrone.nemesis.injector.server.process_tree import ProcessTree

DELETE_RULES_S = 20.0
"""Maximum seconds to retry removing the firewall rules."""
STATE = "state.json"
"""The file in the injector's folder that holds the last state."""
_OWN_KEYS = (
    *("injector", "stuck", "dismissed", "table", "queues", "servers", "guardians"),
    *("clocks", "host_clock", "mounts", "commands", "folders", "files"),
)


class Watchdog:
    """The daemon's handle on the watchdog. Creating it forks the watchdog process."""

    def __init__(self, folder: str, heal_after_s: float) -> None:
        self._path = os.path.join(folder, STATE)
        host_code.in_archive()  # before the fork, because the archive may be gone when the watchdog needs it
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
        """Writes the state to the state file if it has changed. A failure is only logged."""
        if state == self._saved:
            return  # writing takes half a millisecond, which is too long for a triggered fault
        self._saved = None
        try:
            _write(self._path, {"injector": self._injector, **state})
            self._saved = state
        except OSError as error:  # the pipe still works, and a full disk must not prevent faults
            _log("cannot save the state file: %s" % error)

    def update(self, state: dict[str, Any]) -> None:
        """Saves the state to undo, and sends it to the watchdog. Raises OSError if the watchdog is gone."""
        self._save(state)
        os.write(self._write_fd, json.dumps(state).encode() + b"\n")

    def dismiss(self) -> None:
        """Deletes the state file, and tells the watchdog to exit because nothing is left to undo."""
        _delete(self._path)
        try:
            os.write(self._write_fd, b'{"dismissed": true}\n')
        except OSError:
            return


def _watch(read_fd: int, path: str, heal_after_s: float) -> None:
    """Runs the watchdog: reads states from the pipe until it closes, then undoes the last one unless dismissed.

    `path` is the state file.
    """
    os.setsid()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGPIPE):
        signal.signal(number, signal.SIG_IGN)
    last: dict[str, Any] = {}
    with os.fdopen(read_fd, "rb") as states:
        for line in states:
            try:
                last = json.loads(line)
            except ValueError:
                continue  # the daemon died while writing this line, so the previous state applies
    if not last.get("dismissed"):
        _save_stuck(path, last, heal(last, heal_after_s))


def heal_folder(folder: str) -> dict[str, list[Any]] | None:
    """Kills the daemon and watchdog of this folder if they still run, and undoes what their state file lists.

    Returns the pids of the servers that were `ended`, and messages about what is still broken (`stuck`). Returns None
    if there is no readable state file.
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
    """Returns one process tree with all the servers and guardians in a state."""
    servers, guardians = ([linux.Identity(*proc) for proc in state.get(key, [])] for key in ("servers", "guardians"))
    return ProcessTree(None, servers, guardians)


def _save_stuck(path: str, state: dict[str, Any], stuck: list[str]) -> None:
    """Saves the state with its `stuck` messages for the next attempt, or deletes the file if there are none."""
    if not stuck:
        _delete(path)
        return
    try:
        _write(path, {**state, "injector": [], "stuck": stuck})
    except OSError as error:  # the next attempt can use the previous state file
        _log("cannot save the list of remaining faults: %s" % error)


def _write(path: str, state: dict[str, Any]) -> None:
    """Atomically replaces the file at `path` with the state as JSON."""
    with open(path + ".new", "w", encoding="ascii") as file:
        json.dump(state, file)
    os.replace(path + ".new", path)


def _delete(path: str) -> None:
    """Deletes a file, and ignores errors."""
    try:
        os.unlink(path)
    except OSError:
        return


def heal(state: dict[str, Any], heal_after_s: float) -> list[str]:
    """Undoes every fault in the state, waits up to `heal_after_s` for the servers to exit, kills them and cleans up.

    Returns a message for each thing that is still broken.
    """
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
            DataVolume(path).empty()
    tree = _tree(state)
    _heal_clocks(state.get("clocks", []), tree)
    clock_error = wall_clock.heal(state.get("host_clock"))
    if clock_error:
        stuck.append("the host's clock is still wrong (%s)" % clock_error)
    stuck.extend(filter(None, _restore_external(state)))
    tree.signal(signal.SIGCONT, helpers=True)
    if not (rules_removed or _remove_rules(DELETE_RULES_S)):  # retried only now, so that it delays no other undo
        stuck.append("cannot remove Onethrone's firewall rules (see `nft list ruleset`)")
    until = time.monotonic() + heal_after_s
    while time.monotonic() < until and tree.members(helpers=True):
        time.sleep(0.05)
    stuck.extend("cannot kill the server under test (process %d)" % pid for pid in tree.destroy())
    stuck.extend(filter(None, [addresses.try_restore()]))
    still_mounted = [path for path in state.get("mounts", []) if not unmount(path)]
    stuck.extend("Onethrone's file system is still mounted (`umount %s` removes it)" % path for path in still_mounted)
    _delete_files(state)
    _log("; ".join(stuck) or "healed; the servers are gone")
    return stuck


def can_restore(state: dict[str, Any]) -> bool:
    """Returns False if the state has a server that only a plug-in can restore, and this injector lacks its code."""
    return all(key in _OWN_KEYS or key in host_code.in_archive().restore for key in state if state[key])


def _restore_external(state: dict[str, Any]) -> Iterator[str | None]:
    """Restores the servers that somebody else runs, and yields an error message or None for each."""
    restore = host_code.in_archive().restore
    for key in sorted(state.keys() - set(_OWN_KEYS)):
        for server in state[key]:
            if key in restore:
                yield restore[key](server)
            else:  # the state is from an earlier run with other plug-ins, and must not be forgotten
                yield "a server (%s) may still be paused or down (`onethrone heal` restores it)" % key


def _undo_by_command(command: list[str]) -> str | None:
    """Runs a command that undoes a fault. Returns an error message if it fails, and None otherwise."""
    try:
        linux.run(*command)
    except Refused as error:
        return "a fault is still active (`%s`: %s)" % (" ".join(command), error)
    return None


def _delete_files(state: dict[str, Any]) -> None:
    """Deletes the folders and files that the state lists, and ignores errors."""
    for path in state.get("folders", []):
        shutil.rmtree(path, ignore_errors=True)
    for path in state.get("files", []):
        _delete(path)


def _heal_clocks(clocks: list[str], tree: ProcessTree) -> None:
    """Removes the clock skew from all processes in the tree, if `clocks` names any server that may have one."""
    if clocks:
        vdso.heal(process.identity for process in tree.members(helpers=True))


def _remove_rules(within_s: float) -> bool:
    """Deletes our nftables tables, retrying for up to `within_s`. Returns True if they are gone."""
    try:
        remaining = net.delete_tables(within_s)
    except Refused as error:
        remaining = [str(error)]
    if remaining:
        _log("cannot remove the rules: %s" % "; ".join(remaining))
    return not remaining


def _log(text: str) -> None:
    """Writes a line to the injector's log, and ignores errors."""
    try:
        print("watchdog: " + text, file=sys.stderr, flush=True)
    except OSError:
        return
