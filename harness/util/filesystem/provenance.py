"""Finds out where a file comes from: whether it is in a run's folder, and whether this user wrote it on this machine.

A *seal* is an HMAC whose key never leaves `$XDG_STATE_HOME/onethrone/key` (by default below `~/.local/state`).
Somebody who sends you a folder does not have that key, so they cannot make their files look like yours.
"""

from __future__ import annotations

import contextlib
import hmac
import os
import secrets
from pathlib import Path

from onethrone.checker.history import FILE_NAMES
from onethrone.harness import UsageError
from onethrone.harness.util.filesystem import files, user_dirs

KEY_BYTES = 32
_KEY_VARIABLE = "ONETHRONE_SESSION_KEY"

_IDENTIFYING_FILES = (
    *(("plan.toml", name) for name in (*FILE_NAMES, "results.json", "simulated.json", "bisect.json", "tried.jsonl")),
    *((name, other) for name in FILE_NAMES for other in ("SHA256SUMS", "schedule.json", "results.json")),
    ("campaign.toml", "campaign.jsonl"),
    ("failover.json", "plans", "runs"),
)
"""Sets of names by which the folder of a run, a pack, a campaign or another experiment is recognized."""
_FIRST_NAMES = frozenset(names[0] for names in _IDENTIFYING_FILES)


def is_run(folder: Path) -> bool:
    """Returns True if the folder has the files of a run, a campaign or another experiment, whoever created it."""
    # This runs for each folder above each file that a plan names, and most of those have none of the first names.
    present = {name for name in _FIRST_NAMES if os.path.lexists(f"{folder}/{name}")}
    return any(
        first in present and all(os.path.lexists(folder / name) for name in others)
        for first, *others in _IDENTIFYING_FILES
    )


def in_run(file: Path) -> bool:
    """Returns True if the file is below the folder of a run or experiment, before or after resolving symlinks."""
    paths = (Path(os.path.abspath(file)), Path(os.path.realpath(file)))
    return any(map(is_run, {folder for path in paths for folder in path.parents}))


def seal(data: bytes) -> bytes:
    """Returns an HMAC of the data, which only this user on this machine can compute."""
    return hmac.digest(_key(), data, "sha256")


def _key() -> bytes:
    """Returns this user's secret key for seals, and creates the key on first use.

    If the key cannot be stored, a temporary key is passed to child processes in the environment, so that a campaign
    still trusts its own runs.
    """
    if _KEY_VARIABLE not in os.environ:
        with contextlib.suppress(OSError, UsageError):  # UsageError: there is no home directory
            key = _stored_key()
            if len(key) == KEY_BYTES:
                return key
    return os.fsencode(os.environ.setdefault(_KEY_VARIABLE, secrets.token_hex(KEY_BYTES)))


def _stored_key() -> bytes:
    """Reads the key file in the user's state folder, creating it if necessary. Raises OSError or UsageError."""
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
