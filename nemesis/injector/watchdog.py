"""The guardian: heals the host when the resident is killed.

The model.  A fork of the resident, made before the resident opens anything, with the reading end of a pipe.  The
resident writes down what will have to be undone *before* it does it.  When the pipe ends without a farewell, the
resident is dead: the guardian undoes the last thing written, and after one more lease kills the servers, which nobody
supervises now.

One line is one whole state:

    {"table": true, "queues": ["eth0"], "servers": [[pid, started]], "attached": [{"who", "start", "find", ...}],
     "clocks": [...], "host_clock": {"boot", "lead"}, "mounts": [...], "disk": [path, name, file],
     "files": [...]}

The last state is in the folder, too, with the processes of the injector itself: when both were killed, the controller
has `heal_folder` undo it by a command of its own.  A process is known by its number and the time of its start, so
nobody else's is ever touched.

What cannot be undone stays in that file, under "stuck".  `heal_folder` tries it again, and until it succeeds no other
injector starts on this host (`nemesis.injector.leftovers.still_broken`).
"""

from __future__ import annotations

import json
import os
import signal
import sys
import time
import traceback
from typing import Any, Dict, List, Optional

from onethrone.nemesis.injector import attached, faketime, linux, mapped_disk, net, queues, wall_clock
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.volume import unmount

DELETING_S = 20.0
"""Maximum seconds to try again to remove the rules of the network."""
STATE = "state.json"
"""The last state, in the injector's folder."""


class Guard:
    """The resident's end of the pipe."""

    def __init__(self, folder: str, lease_s: float) -> None:
        self._path = os.path.join(folder, STATE)
        reading, self._writing = os.pipe()
        guardian = os.fork()
        if guardian == 0:
            code = 1
            try:
                os.close(self._writing)
                _watch(reading, self._path, lease_s)
                code = 0
            except Exception:  # noqa: BLE001 - `finally` ends the process without a word
                traceback.print_exc()
            finally:
                os._exit(code)
        os.close(reading)
        self._injector = [linux.identity(pid) for pid in (guardian, os.getpid())]
        self._kept: Optional[Dict[str, Any]] = None
        """The state that is in the folder."""
        self._keep({})

    def _keep(self, state: Dict[str, Any]) -> None:
        if state == self._kept:
            return  # it takes half a millisecond, which a fault that waited for an event has not
        self._kept = None
        try:
            _write(self._path, {"injector": self._injector, **state})
            self._kept = state
        except OSError as error:  # the guardian is told by another way; a full disk is no reason to do nothing
            _say("the state is not in the folder: %s" % error)

    def tell(self, state: Dict[str, Any]) -> None:
        """What would have to be undone from now on.  Raises OSError when there is no guardian any more."""
        self._keep(state)
        os.write(self._writing, json.dumps(state).encode() + b"\n")

    def dismiss(self) -> None:
        """All is undone: nothing is left to guard."""
        _forget(self._path)
        try:
            os.write(self._writing, b'{"farewell": true}\n')
        except OSError:
            return


def _watch(reading: int, path: str, lease_s: float) -> None:
    os.setsid()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGPIPE):
        signal.signal(number, signal.SIG_IGN)
    last: Dict[str, Any] = {}
    with os.fdopen(reading, "rb") as states:
        for line in states:
            try:
                last = json.loads(line)
            except ValueError:
                continue  # cut short by the resident's death: the state before it holds
    if not last.get("farewell"):
        _keep_stuck(path, last, heal(last, lease_s))


def heal_folder(folder: str) -> Optional[Dict[str, List[Any]]]:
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
    for who in state["injector"]:
        if who is not None:
            linux.kill_one(linux.Identity(*who))
    servers = [who for who in (linux.Identity(*who) for who in state.get("servers", [])) if linux.alive(who)]
    stuck = heal(state, 0.0)
    _keep_stuck(path, state, stuck)
    return {"ended": [who.pid for who in servers if not linux.alive(who)], "stuck": stuck}


def _keep_stuck(path: str, state: Dict[str, Any], stuck: List[str]) -> None:
    """After a healing: keep the state for the next try if something is still broken."""
    if not stuck:
        _forget(path)
        return
    try:
        _write(path, {**state, "injector": [], "stuck": stuck})
    except OSError as error:  # the state that was there before serves `heal` as well
        _say("what is still broken is not in the folder: %s" % error)


def _write(path: str, state: Dict[str, Any]) -> None:
    with open(path + ".new", "w", encoding="ascii") as file:
        json.dump(state, file)
    os.replace(path + ".new", path)


def _forget(path: str) -> None:
    try:
        os.unlink(path)
    except OSError:
        return


def heal(state: Dict[str, Any], lease_s: float) -> List[str]:
    """Undo what the state says; then, a lease later, end the servers.  Returns what is still broken, in sentences."""
    _say("the injector is gone: healing %s" % json.dumps(state))
    whole = not state.get("table") or _remove_rules(0.0)
    stuck = [
        "our queue still holds up packets (`tc qdisc del dev %s root` removes it)" % device
        for device in state.get("queues", [])
        if not queues.delete_root(device)
    ]
    mapped_disk.repair(state.get("disk"))
    for clock in state.get("clocks", []):
        try:
            faketime.heal_file(clock)
        except OSError as error:
            _say("cannot heal a clock: %s" % error)
    wrong = wall_clock.heal(state.get("host_clock"))
    if wrong:
        stuck.append("the host's clock is still wrong (%s)" % wrong)
    stuck.extend(filter(None, map(attached.give_back, state.get("attached", []))))
    servers: List[linux.Identity] = [linux.Identity(*who) for who in state.get("servers", [])]
    for who in servers:
        linux.signal_group(who, signal.SIGCONT)
    if not (whole or _remove_rules(DELETING_S)):  # nothing else had to wait for that
        stuck.append("our firewall rules cannot be removed (see `nft list ruleset`)")
    until = time.monotonic() + lease_s
    while time.monotonic() < until and any(linux.alive(who) for who in servers):
        time.sleep(0.05)
    for who in servers:
        linux.kill(who)
    stuck.extend("our server cannot be killed (process %d)" % who.pid for who in servers if linux.alive(who))
    for path in state.get("mounts", []):
        unmount(path)
    mapped_disk.remove(state.get("disk"))
    for path in state.get("files", []):
        try:
            os.unlink(path)
        except OSError:
            continue
    _say("; ".join(stuck) or "healed; the servers are gone")
    return stuck


def _remove_rules(within_s: float) -> bool:
    try:
        left = net.delete_tables(within_s)
    except Refused as error:
        left = [str(error)]
    if left:
        _say("cannot remove the rules: %s" % "; ".join(left))
    return not left


def _say(text: str) -> None:
    try:
        print("guardian: " + text, file=sys.stderr, flush=True)
    except OSError:
        return
