"""Where a file comes from: whether it lies in a run's folder, and whether this user wrote it on this machine.

A *seal* is an HMAC under a key that never leaves `$XDG_STATE_HOME/onethrone/key` (by default below `~/.local/state`).
Whoever sends you a folder does not have that key, so nothing in the folder can pass for yours.
"""

from __future__ import annotations

import contextlib
import hmac
import os
import secrets
from pathlib import Path

from onethrone.checker.history import FILE_NAMES
from onethrone.harness import UsageError
from onethrone.harness.common import files, user_dirs

KEY_BYTES = 32
_KEY_VARIABLE = "ONETHRONE_SESSION_KEY"

_SIGNS = (
    *(("plan.toml", name) for name in (*FILE_NAMES, "results.json", "simulated.json", "bisect.json", "tried.jsonl")),
    *((name, other) for name in FILE_NAMES for other in ("SHA256SUMS", "schedule.json", "results.json")),
    ("campaign.toml", "campaign.jsonl"),
    ("failover.json", "plans", "runs"),
)
"""Sets of names by which the folder of a run, a pack, a campaign or another experiment is recognized."""


def is_run(folder: Path) -> bool:
    """Whether the folder holds a run or an experiment, whoever made it."""
    return any(all(os.path.lexists(folder / name) for name in names) for names in _SIGNS)


def in_run(file: Path) -> bool:
    """Whether the file lies in or below such a folder, by the path that is given or by its real one."""
    paths = (Path(os.path.abspath(file)), Path(os.path.realpath(file)))
    return any(map(is_run, {folder for path in paths for folder in path.parents}))


def seal(data: bytes) -> bytes:
    """A digest that only this user can compute from the data."""
    return hmac.digest(_key(), data, "sha256")


def _key() -> bytes:
    """This user's key, made at its first use.

    Where it cannot be stored, a key lasts for this command and its children: a campaign still trusts its own runs.
    """
    if _KEY_VARIABLE not in os.environ:
        with contextlib.suppress(OSError, UsageError):  # UsageError: there is no home directory
            key = _stored_key()
            if len(key) == KEY_BYTES:
                return key
    return os.fsencode(os.environ.setdefault(_KEY_VARIABLE, secrets.token_hex(KEY_BYTES)))


def _stored_key() -> bytes:
    path = user_dirs.state() / "key"
    if not path.exists():
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        new = files.temporary_path(path)
        try:
            with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                file.write(secrets.token_bytes(KEY_BYTES))
            with contextlib.suppress(FileExistsError):  # another process was faster, and its key counts
                os.link(new, path)
        finally:
            new.unlink(missing_ok=True)
    return files.read(path, KEY_BYTES)
