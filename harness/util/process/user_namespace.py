"""Lets an ordinary user run commands as root, in a user namespace with the user's subordinate IDs.

Every such namespace maps the same IDs, so a file has the same owner in all of them, including those of a lab. This
module uses only the standard library.
"""

from __future__ import annotations

import os
import pwd
from pathlib import Path


def as_root(*command: str) -> list[str]:
    """Returns the command line that runs `command` as root, in a user namespace unless we are root already.

    Inside the namespace, the user's own files belong to root.
    """
    if os.geteuid() == 0:
        return list(command)
    return ["unshare", "--user", "--map-root-user", "--map-auto", "--", *command]


def missing_ids_remedy() -> str | None:
    """Returns advice on adding subordinate user and group IDs, or None if this user has them or is root."""
    user = _user_name()
    if os.geteuid() == 0 or all(_has_sub_ids(file, user) for file in ("/etc/subuid", "/etc/subgid")):
        return None
    ranges = "--add-subuids 100000-165535 --add-subgids 100000-165535"
    return (
        f"{user} has no subordinate IDs in /etc/subuid or /etc/subgid. To add them, run: sudo usermod {ranges} {user}"
    )


def _user_name() -> str:
    """Returns the effective user's name, or the numeric ID if the user has no name."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def _has_sub_ids(file: str, user: str) -> bool:
    """Returns True if `file` (/etc/subuid or /etc/subgid) has an entry for this user, by name or by ID."""
    try:
        lines = Path(file).read_text(errors="replace").splitlines()
    except OSError:
        return False
    return any(line.split(":")[0] in (user, str(os.geteuid())) for line in lines)
