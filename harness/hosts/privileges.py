"""Gets root access on a host, and manages the run's folder there, which root and the login user share.

The login user either is root or uses `sudo -n`. A *privilege* is the command prefix for that: "" or SUDO. The injector
and the servers run as root. Files are uploaded and downloaded as the login user.

The rules:

1.  A run's folder belongs to the login user, who uploads files there. Parent folders that we create belong to root, and
    everybody may enter them.
2.  Only root can read root's files in it (the injector has umask 077). Before a download, `chown_to_login` gives them
    to the login user. They never become readable to others.
3.  So whoever controls the login user can choose what root runs on the host. Passwordless sudo allows that anyway.
4.  The timeout of a root command goes inside sudo, because only root can kill root's processes.
5.  If sudo refuses, the error quotes its message.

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

# -k ignores a cached password, which could expire in the middle of a run. Standard error is redirected so that errors
# of the login shell are not mistaken for sudo's.
_SUDO_ID = "LC_ALL=C sudo -n -k id -u 2>&1"
_QUOTED_CHARS_MAX = 500


def privilege_of(remote: Remote) -> str:
    """Returns the prefix that runs a command as root on the host: "" or SUDO.

    Raises HostError, quoting sudo's message, if the login user cannot become root.
    """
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
    """A run's folder on one host, which both root and the login user can use."""

    def __init__(self, remote: Remote, privilege: str, path: str, *, deadline_s: float = DEADLINE_S) -> None:
        """Describes the folder without creating it. `deadline_s` is the timeout for each command on the host."""
        self.path = path
        self._deadline_s = deadline_s
        self._remote = remote
        self._privilege = privilege
        self._existing_parent = os.path.dirname(path)
        """Its deepest parent that existed before `make`."""

    def make(self) -> None:
        """Creates the folder and its subfolder `injector` for the login user. Raises HostError if that user has no
        access.
        """
        parent = self._as_root(_MAKE, self.path, self._uid()).text
        # Keep the higher parent: a second call finds the folders that the first call created.
        self._existing_parent = min(self._existing_parent, parent, key=len)
        quoted = shlex.quote(self.path)
        if self._remote.run(f"test -x {quoted} && test -w {quoted}", check=False, idempotent=True).status != 0:
            raise HostError(
                self._remote.name,
                f"the login user cannot access {self.path}, because it may not enter a parent directory",
                remedy=("Run chmod a+x on the parent directory, or set another `directory` under [hosts] in the plan."),
            )

    def chown_to_login(self) -> None:
        """Makes the login user the owner of the folder's contents, so that they can be downloaded. Raises HostError."""
        if self._privilege:
            self._as_root('chown -R -- "$2" "$1"', self.path, self._uid())

    def remove(self) -> None:
        """Removes the folder with its contents, and the empty parents that `make` created. Raises HostError."""
        self._as_root(_REMOVE, self.path, self._existing_parent)

    def run(self, script: str, stdin: bytes | None = None) -> str:
        """Run a shell script as root, with the folder as $1, and return its output. Raises HostError."""
        return self._as_root(script, self.path, stdin=stdin).text

    def _as_root(self, script: str, *arguments: str, stdin: bytes | None = None) -> Completed:
        """Run a shell script as root. It has to be idempotent: it is retried if the connection is lost."""
        command = self._privilege + self._remote.limited(self._deadline_s, "sh", "-c", script, "sh", *arguments)
        return self._remote.run(command, deadline_s=self._deadline_s + 3, input=stdin, idempotent=True)

    def _uid(self) -> str:
        """Asks the host for the numeric ID of the login user."""
        return self._remote.run("id -u", idempotent=True).text


_MAKE = """
at=$(dirname -- "$1")
while ! test -d "$at"; do at=$(dirname -- "$at"); done
umask 022 && mkdir -p -- "$1/injector" && chown -R -- "$2" "$1" && printf %s "$at"
"""
# rmdir stops at the first parent in which somebody else has put files.
_REMOVE = """
rm -rf -- "$1" || exit
at=$(dirname -- "$1")
while test "$at" != "$2" && rmdir -- "$at" 2>/dev/null; do at=$(dirname -- "$at"); done
"""


def check_run_folder_access(remote: Remote, privilege: str, directory: str) -> None:
    """Checks that the host allows the file operations of a run, in a temporary folder under `directory`.

    Root creates the folder, the login user uploads a script, root runs it, and the login user downloads its output.
    Raises HostError for the first step that fails.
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
