"""Locks existing hosts, so that tests in several processes never run two clusters on the same host.

1.  A host is identified by its name and its OpenSSH config. Each host has a lock file in the user's state folder.
2.  The process that runs the cluster holds the locks. The kernel releases them however that process ends.
3.  Locks are taken in the order of the hosts' names, so two clusters on overlapping hosts cannot deadlock.
4.  A test's process never waits for itself. Its PID is in the lock file, so its second cluster is refused.
5.  Hosts that are created for one run need no lock.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.hosts.provision.interface import HostSpec
from onethrone.harness.util.filesystem import user_dirs

WAIT_S = 3600.0
"""Seconds that a cluster waits for its hosts."""
POLL_S = 0.1
LOG_EVERY_S = 10.0
_REMEDY = "Close the other cluster first, or use different hosts."


@contextlib.contextmanager
def reserved(spec: HostSpec, log: Callable[[str], object], owner: int, wait_s: float = WAIT_S) -> Iterator[None]:
    """Waits until no other cluster uses these hosts, and keeps them locked for the duration of the block.

    Args:
        owner: The pid of the test's process.

    Raises:
        UsageError: The owner already has a cluster on one of them.
        HarnessError: A host is still in use after `wait_s`.
    """
    deadline = time.monotonic() + wait_s
    with contextlib.ExitStack() as stack:
        shared_hosts = [] if spec.provisioned else sorted(spec.names)
        for host in shared_hosts:
            path, next_log = _lock_path(spec, host), 0.0
            while not _try_lock(path, owner, stack):
                if _owner(path) == str(owner):
                    raise UsageError(f"this process already has a cluster on {host}", remedy=_REMEDY)
                if time.monotonic() >= deadline:
                    raise HarnessError(f"another cluster is still using {host} after {wait_s:g} s", remedy=_REMEDY)
                if time.monotonic() >= next_log:
                    log(f"waiting for {host}, which another cluster is using")
                    next_log = time.monotonic() + LOG_EVERY_S
                time.sleep(POLL_S)
        yield


def _lock_path(spec: HostSpec, host: str) -> Path:
    """Returns the path of a host's lock file, which depends on its name and its OpenSSH config."""
    config = spec.ssh_config.resolve() if spec.ssh_config else ""
    return user_dirs.state() / "reservations" / hashlib.sha256(os.fsencode(f"{config}\0{host}")).hexdigest()[:16]


def _owner(path: Path) -> str:
    """Returns the PID that is written in a lock file, as text, or "" if the file does not exist."""
    try:
        return path.read_text(encoding="ascii")
    except FileNotFoundError:
        return ""


def _try_lock(path: Path, owner: int, stack: contextlib.ExitStack) -> bool:
    """Tries to lock the file until `stack` closes, which also deletes it. Returns False if it is already locked."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        file = path.open("ab", buffering=0)
    except OSError as error:
        remedy = "Set XDG_STATE_HOME to a folder that you can write to."
        raise HarnessError(f"{path}: cannot reserve the hosts: {error.strerror}", remedy=remedy) from None
    with contextlib.ExitStack() as attempt, contextlib.suppress(BlockingIOError, FileNotFoundError):
        fcntl.flock(attempt.enter_context(file), fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(file.fileno()), path.stat()):  # otherwise its last holder just deleted it
            attempt.callback(path.unlink, missing_ok=True)
            file.truncate(0)
            file.write(b"%d" % owner)
            stack.enter_context(attempt.pop_all())
            return True
    return False
