"""Cleans up after killed runs: removes their folders, and undoes the faults that their injectors left behind.

A run's folder contains the folder `injector`, which is in use while the injector or its watchdog is alive. There is no
state file in it before the injector starts or after it exits cleanly, but the run may still need its files at those
times. So a recent folder without a state file is left alone, unless its injector exited because the controller was
gone. With `force`, active runs are stopped and removed too.

If no injector is running, our firewall tables and queues belong to nobody, and are removed even if their run's folder
is gone. A host whose address was changed gets its original address back.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import re
import shutil
import sys
import time
from typing import Any

from onethrone.nemesis.injector import ARCHIVE, linux
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import NotInstalled, Refused
from onethrone.nemesis.injector.network import addresses, net, packet_queues
from onethrone.nemesis.injector.watchdog import STATE, can_restore, heal_folder

RECENT_S = 900.0
"""Seconds for which a folder without a state file is kept: more than a run needs before or after its injector."""
REMOVE_S = 3.0
"""Maximum seconds to remove a folder."""
RETRY_S = 120.0
"""Maximum seconds for an earlier run's injector to repeat its cleanup."""
ABANDONED = "abandoned"
"""A file in the folder of an injector whose controller was silent for twice `heal_after_s`."""


def abandon(injector: str) -> None:
    """Marks an injector's folder as no longer needed, so that `clean` removes it even if it is recent."""
    with contextlib.suppress(OSError):  # on a full disk, the folder is removed once it is old
        open(os.path.join(injector, ABANDONED), "wb").close()


def clean(parent: str, force: bool = False) -> dict[str, dict[str, str]]:
    """Removes the run folders below `parent`, and undoes their faults. With `force`, also stops active runs.

    Returns four groups that each map a name to a reason: `gone` (removed), `live` (its injector is running), `needed`
    (too recent to remove) and `stuck` (could not be cleaned up).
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
    """Retries the cleanups that failed for earlier runs below `parent`, and returns what is still broken.

    Call this only while no injector is running.
    """
    stuck: list[str] = []
    for injector in sorted(glob.glob(glob.escape(parent) + "/*/injector")):
        if _is_ours(os.path.basename(os.path.dirname(injector)), injector):
            with contextlib.suppress(OSError):  # a folder that we may not read is not of a run of ours
                state = _state(injector) or {}
                if state.get("stuck"):
                    stuck += _retry(injector, state)
                    abandon(injector)
    return stuck


def _retry(injector: str, state: dict[str, Any]) -> list[str]:
    """Repeats an earlier run's cleanup, and returns what is still broken."""
    if not can_restore(state):
        # That run had other plug-ins than ours. Their code is in its own archive, next to its state file.
        command = [sys.executable, "-S", os.path.join(injector, ARCHIVE), "heal", "--dir", injector]
        with contextlib.suppress(Refused):  # we then undo what we can, and report the rest
            linux.run(*command, "--slowness", "%g" % DEADLINES.scaled(1.0), deadline_s=DEADLINES.scaled(RETRY_S))
            return list((_state(injector) or {}).get("stuck", []))
    return (heal_folder(injector) or {}).get("stuck", [])


def _is_ours(name: str, injector: str) -> bool:
    """Returns True if the folder `name` is named like a run, or its `injector` folder contains our program.

    Other people's folders may have a subfolder named `injector`, too.
    """
    has_run_name = re.search(r"-\d{8}T\d{6}Z|^clean-[0-9a-f]{8}$", name)
    return bool(has_run_name or glob.glob(glob.escape(injector) + "/onethrone-*"))


def _may_be_needed(injector: str) -> bool:
    """Returns True if the injector's folder was modified recently and is not marked as abandoned."""
    young = time.time() - os.stat(injector).st_mtime < RECENT_S
    return young and not os.path.exists(os.path.join(injector, ABANDONED))


def _no_injector_runs(within_s: float) -> bool:
    """Returns True if no injector is running, waiting up to `within_s` for a killed one to exit."""
    until = time.monotonic() + within_s
    while net.lock_host() is None:
        if time.monotonic() >= until:
            return False
        time.sleep(0.05)
    return True


def _remove(folder: str) -> None:
    """Deletes a folder, retrying for a few seconds, because a dying injector may still be writing there."""
    until = time.monotonic() + DEADLINES.scaled(REMOVE_S)
    while True:
        try:
            return shutil.rmtree(folder)
        except OSError:
            if time.monotonic() > until:
                raise
        time.sleep(0.05)


def _remove_orphans(outcome: dict[str, dict[str, str]]) -> None:
    """Removes our firewall tables and queues, restores the host's address, and records that in `outcome`."""
    for kind, remove in (("rules", _remove_tables), ("queues", _remove_queues), ("address", addresses.restore)):
        try:
            outcome["gone"].update(dict.fromkeys(remove(), ""))
        except NotInstalled:
            continue  # without nft there are no rules, and without tc no queues
        except (Refused, OSError) as error:
            outcome["stuck"][kind] = str(error)


def _remove_tables() -> list[str]:
    """Deletes our nftables tables, and returns their names. Raises Refused if any remain."""
    ours = net.our_tables()
    remaining = net.delete_tables() if ours else []
    if remaining:
        raise Refused("nft did not delete the %s" % ", ".join(remaining))
    return ours


def _remove_queues() -> list[str]:
    """Deletes our tc queues from all devices, and returns a description of each. Raises Refused."""
    devices = packet_queues.our_devices()
    for device in devices:
        if not packet_queues.delete_root(device):
            raise Refused("tc did not delete the queue on %s" % device)
    return ["queue on %s" % device for device in devices]


def _is_alive(state: dict[str, Any]) -> bool:
    """Returns True if the daemon or the watchdog that wrote this state file is still running."""
    return any(proc is not None and linux.alive(linux.Identity(*proc)) for proc in state["injector"])


def _state(injector: str) -> dict[str, Any] | None:
    """Returns the content of the state file in an injector's folder, or None if it is missing or corrupt."""
    try:
        with open(os.path.join(injector, STATE), encoding="ascii") as file:
            state: dict[str, Any] = json.load(file)
            return state
    except (FileNotFoundError, ValueError):  # a power loss corrupted the file, and also ended all faults in it
        return None
