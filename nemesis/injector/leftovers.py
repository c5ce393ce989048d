"""What killed runs left on this host: their folders, and in each what its injector had done and could not undo.

A run's folder has another one in it, `injector`.  It is in use while the injector or its watchdog lives.  An injector
that has ended in order leaves no state; then its run may still fetch files, and a run that begins has no injector yet.
So a folder without a state is left alone while it is recent, unless its injector ended because the controller was gone.
By `force`, whatever a run has here is ended, too.

Where no injector is running, our table of rules and our queues are nobody's, and go as well: their folder may be gone.
A host that has moved gets its first address back.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import re
import shutil
import time
from typing import Any

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import NotInstalled, Refused
from onethrone.nemesis.injector.network import addresses, net, packet_queues
from onethrone.nemesis.injector.watchdog import STATE, heal_folder

RECENT_S = 900.0
"""More than a run needs before its injector, and after it."""
REMOVE_S = 3.0
"""Maximum seconds to remove a folder."""
ABANDONED = "abandoned"
"""A file in the folder of an injector whose controller was silent for twice `heal_after_s`."""


def abandon(injector: str) -> None:
    """Mark the folder as one that no run needs any more."""
    with contextlib.suppress(OSError):  # on a full disk it goes when it is old
        open(os.path.join(injector, ABANDONED), "wb").close()


def clean(parent: str, force: bool = False) -> dict[str, dict[str, str]]:
    """Remove the folders below `parent`, and undo what was done from there.

    Returns, by name, those that are `gone`, those of runs that are `live` or may be (`needed`), those that are `stuck`,
    and why.
    """
    outcome: dict[str, dict[str, str]] = {"gone": {}, "live": {}, "needed": {}, "stuck": {}}
    for injector in sorted(glob.glob(glob.escape(parent) + "/*/injector")):
        run = os.path.dirname(injector)
        name = os.path.basename(run)
        if not _is_ours(name, injector):
            continue
        try:
            state = _state(injector)
            if state is not None and _is_alive(state) and not force:
                outcome["live"][name] = "its injector is running"
                continue
            if state is None and _may_be_needed(injector) and not force:
                outcome["needed"][name] = "it is less than %d minutes old" % (RECENT_S / 60)
                continue
            stuck = [] if state is None else (heal_folder(injector) or {}).get("stuck", [])
            if stuck:
                raise OSError("; ".join(stuck))
            _remove(run)
        except (OSError, ValueError, KeyError, TypeError) as error:
            outcome["stuck"][name] = str(error)
        else:
            outcome["gone"][name] = ""
    if not outcome["live"] and _no_injector_runs(REMOVE_S if outcome["gone"] else 0.0):
        _remove_orphans(outcome)
    return outcome


def still_broken(parent: str) -> list[str]:
    """What earlier runs below `parent` left broken, after one more try to undo it.  No injector may be running."""
    stuck: list[str] = []
    for injector in sorted(glob.glob(glob.escape(parent) + "/*/injector")):
        if _is_ours(os.path.basename(os.path.dirname(injector)), injector):
            with contextlib.suppress(OSError):  # a folder that we may not read is not of a run of ours
                if (_state(injector) or {}).get("stuck"):
                    stuck += (heal_folder(injector) or {}).get("stuck", [])
                    abandon(injector)
    return stuck


def _is_ours(name: str, injector: str) -> bool:
    """Whether the folder has a run's name or our program.  Other people's folders may hold an `injector`, too."""
    has_run_name = re.search(r"-\d{8}T\d{6}Z|^clean-[0-9a-f]{8}$", name)
    return bool(has_run_name or glob.glob(glob.escape(injector) + "/onethrone-*"))


def _may_be_needed(injector: str) -> bool:
    young = time.time() - os.stat(injector).st_mtime < RECENT_S
    return young and not os.path.exists(os.path.join(injector, ABANDONED))


def _no_injector_runs(within_s: float) -> bool:
    """Whether no injector is running.  One that was killed just now may take a moment to be gone."""
    until = time.monotonic() + within_s
    while net.lock_host() is None:
        if time.monotonic() >= until:
            return False
        time.sleep(0.05)
    return True


def _remove(folder: str) -> None:
    """A program of an injector that was killed just now may still write its last file there."""
    until = time.monotonic() + DEADLINES.scaled(REMOVE_S)
    while True:
        try:
            return shutil.rmtree(folder)
        except OSError:
            if time.monotonic() > until:
                raise
        time.sleep(0.05)


def _remove_orphans(outcome: dict[str, dict[str, str]]) -> None:
    """Delete the rules and queues of ours that no folder knows of, and add them to the outcome."""
    for kind, remove in (("rules", _remove_tables), ("queues", _remove_queues), ("address", addresses.restore)):
        try:
            outcome["gone"].update(dict.fromkeys(remove(), ""))
        except NotInstalled:
            continue  # without nft there are no rules, and without tc no queues
        except (Refused, OSError) as error:
            outcome["stuck"][kind] = str(error)


def _remove_tables() -> list[str]:
    ours = net.our_tables()
    remaining = net.delete_tables() if ours else []
    if remaining:
        raise Refused("nft did not delete the %s" % ", ".join(remaining))
    return ours


def _remove_queues() -> list[str]:
    devices = packet_queues.our_devices()
    for device in devices:
        if not packet_queues.delete_root(device):
            raise Refused("tc did not delete the queue on %s" % device)
    return ["queue on %s" % device for device in devices]


def _is_alive(state: dict[str, Any]) -> bool:
    return any(proc is not None and linux.alive(linux.Identity(*proc)) for proc in state["injector"])


def _state(injector: str) -> dict[str, Any] | None:
    try:
        with open(os.path.join(injector, STATE), encoding="ascii") as file:
            state: dict[str, Any] = json.load(file)
            return state
    except (FileNotFoundError, ValueError):  # the host lost its power while it was written, and all that it says
        return None
