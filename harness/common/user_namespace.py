"""Root for an ordinary user: a user namespace with the user's subordinate ids.  Standard library only.

Every such namespace maps the same ids.  So a file that gets its owner in one of them has that owner in a lab, too.
"""

from __future__ import annotations

import os
import pwd
from pathlib import Path


def as_root(*command: str) -> list[str]:
    """The command that runs `command` as root.  An ordinary user's files are then root's."""
    return [*(() if os.geteuid() == 0 else ("unshare", "--user", "--map-root-user", "--map-auto", "--")), *command]


def missing_ids() -> str:
    """What to do if this user needs subordinate ids and has none, or else ""."""
    user = _user_name()
    if os.geteuid() == 0 or all(_has_sub_ids(file, user) for file in ("/etc/subuid", "/etc/subgid")):
        return ""
    ranges = "--add-subuids 100000-165535 --add-subgids 100000-165535"
    return (
        f"{user} has no subordinate IDs in /etc/subuid or /etc/subgid. To add them, run: sudo usermod {ranges} {user}"
    )


def _user_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def _has_sub_ids(file: str, user: str) -> bool:
    try:
        lines = Path(file).read_text(errors="replace").splitlines()
    except OSError:
        return False
    return any(line.split(":")[0] in (user, str(os.geteuid())) for line in lines)
