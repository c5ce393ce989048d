"""How a login becomes root on a host, and the folder there that a run shares between root and the login.

The model.  A login is root, or becomes root by `sudo -n`.  What it takes is a *privilege*: the prefix of a command, ""
or SUDO.  The injector and the servers run as root.  Files go to the host and back as the login user.

The rules:

1.  A run's folder belongs to the login user, for files are put there by that user.  Folders above it that were missing
    belong to root, and everybody may enter them.
2.  Root's files in it are closed to everybody else (the injector has umask 077).  Before files are fetched, the login
    user gets them (`chown_to_login`).  They are never opened to others.
3.  Whoever may act as the login user may therefore choose what root runs on this host.  With sudo without a password
    that is so anyway.
4.  A command as root has its deadline inside sudo: nobody else may end a process of root's.
5.  When sudo refuses, its own message is in the error.

Example:

    folder = SharedFolder(remote, privilege_of(remote), "/var/lib/onethrone/run-7")
    folder.make()
    remote.put(archive, f"{folder.path}/node.pyz")
"""

from __future__ import annotations

import os
import secrets
import shlex
import tempfile
from pathlib import Path

from onethrone.harness import HostError
from onethrone.harness.hosts.ssh.remote import Completed, Remote

SUDO = "sudo -n "
DEADLINE_S = 20.0

# A password that sudo remembers (-k: do not use it) may be forgotten in the middle of a run.  Standard error comes with
# the output, or a login shell's own errors would pass for sudo's.
_SUDO_ID = "LC_ALL=C sudo -n -k id -u 2>&1"
_QUOTED_CHARS_MAX = 500


def privilege_of(remote: Remote) -> str:
    """The prefix that makes a command run as root: "" or SUDO. Raises HostError, quoting sudo, if there is none."""
    if remote.run("id -u", idempotent=True).text == "0":
        return ""
    result = remote.run(_SUDO_ID, check=False, idempotent=True)
    lines = [line.strip() for line in result.text.splitlines() if line.strip()] or [f"exit status {result.status}"]
    if result.status == 0 and lines[-1] == "0":
        return SUDO
    problem, remedy = f'sudo says "{"; ".join(lines)[:_QUOTED_CHARS_MAX]}"', _NOPASSWD
    if result.status == 0:
        problem = f"sudo switches to user {lines[-1]} instead of root"
    elif result.status == 127:
        problem, remedy = f"sudo is not installed ({lines[-1]})", _INSTALL
    elif "tty" in result.text:
        remedy = _NO_TERMINAL
    raise HostError(remote.name, f"the login user is not root and has no passwordless sudo: {problem}", remedy=remedy)


_INSTALL = "Install sudo on the host (Debian: apt-get install sudo), or log in as root."
_NO_TERMINAL = 'Allow sudo without a terminal ("Defaults:USER !requiretty" in the host\'s sudoers), or log in as root.'
_NOPASSWD = 'Log in as root, or allow sudo without a password ("USER ALL=(ALL) NOPASSWD: ALL" in the host\'s sudoers).'


class SharedFolder:
    """The folder of a run on one host."""

    def __init__(self, remote: Remote, privilege: str, path: str, *, deadline_s: float = DEADLINE_S) -> None:
        """`deadline_s`: the maximum seconds of each of its commands on the host."""
        self.path = path
        self._deadline_s = deadline_s
        self._remote = remote
        self._privilege = privilege
        self._existing_parent = os.path.dirname(path)
        """Its deepest parent that existed before `make`."""

    def make(self) -> None:
        """Create it, with `injector` in it, for the login user.  Raises HostError if that user cannot use it."""
        parent = self._as_root(_MAKE, self.path, self._uid()).text
        self._existing_parent = min(
            self._existing_parent, parent, key=len
        )  # a second time, the folders of the first are there
        quoted = shlex.quote(self.path)
        if self._remote.run(f"test -x {quoted} && test -w {quoted}", check=False, idempotent=True).status != 0:
            raise HostError(
                self._remote.name,
                f"the login user cannot access {self.path}, because it may not enter a parent directory",
                remedy=("Run chmod a+x on the parent directory, or set another `directory` under [hosts] in the plan."),
            )

    def chown_to_login(self) -> None:
        """Give all that is in it to the login user, who is about to fetch it.  Raises HostError."""
        if self._privilege:
            self._as_root('chown -R -- "$2" "$1"', self.path, self._uid())

    def remove(self) -> None:
        """Remove it with all its contents, and the parents that `make` created.  Raises HostError."""
        self._as_root(_REMOVE, self.path, self._existing_parent)

    def run(self, script: str, stdin: bytes | None = None) -> str:
        """Run a shell script as root, with the folder as $1, and return its output.  Raises HostError."""
        return self._as_root(script, self.path, stdin=stdin).text

    def _as_root(self, script: str, *arguments: str, stdin: bytes | None = None) -> Completed:
        """Run a shell script as root.  It has to be idempotent: it is retried if the connection is lost."""
        command = self._privilege + self._remote.limited(self._deadline_s, "sh", "-c", script, "sh", *arguments)
        return self._remote.run(command, deadline_s=self._deadline_s + 3, input=stdin, idempotent=True)

    def _uid(self) -> str:
        return self._remote.run("id -u", idempotent=True).text


_MAKE = """
at=$(dirname -- "$1")
while ! test -d "$at"; do at=$(dirname -- "$at"); done
umask 022 && mkdir -p -- "$1/injector" && chown -R -- "$2" "$1" && printf %s "$at"
"""
# Others may have put something into a folder above it by now: then that stays, and all above.
_REMOVE = """
rm -rf -- "$1" || exit
at=$(dirname -- "$1")
while test "$at" != "$2" && rmdir -- "$at" 2>/dev/null; do at=$(dirname -- "$at"); done
"""


def rehearse(remote: Remote, privilege: str, directory: str) -> None:
    """Take the steps by which a run starts, in a folder of their own below `directory`, and undo them.

    Root makes a folder, the login user puts a file into it, root runs it, and the login user fetches what root wrote.
    HostError says which of these steps the host does not allow.
    """
    folder = SharedFolder(remote, privilege, f"{directory}/check-{secrets.token_hex(4)}")
    try:
        folder.make()
        remote.put(b"print('it runs')\n", f"{folder.path}/injector/trial.py", deadline_s=DEADLINE_S)
        folder.run('umask 077 && python3 "$1/injector/trial.py" > "$1/output"')
        folder.chown_to_login()
        with tempfile.TemporaryDirectory() as here:
            remote.get(f"{folder.path}/output", Path(here, "output"), deadline_s=DEADLINE_S)
    finally:
        folder.remove()
