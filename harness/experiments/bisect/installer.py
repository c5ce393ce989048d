"""The user's command that installs a version: `bisect --install './fetch.sh {version}'`.

The shell runs it on the controller.  Each line of its output that has the form KEY=VALUE is a setting of the system for
that version, such as `jars=/opt/zookeeper-3.9.3`.  Other lines are ignored.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.common import signals

PLACEHOLDER = "{version}"
DEADLINE_S = 1800
"""Long enough to build a release from source."""


class Installer(msgspec.Struct, frozen=True):
    """The command, and the working directory that it keeps when a bisection is resumed."""

    command: str
    directory: str

    def install(self, version: str) -> list[str]:
        """Runs the command, and returns the settings that it printed.  Raises UsageError."""
        command = self.command.replace(PLACEHOLDER, version)
        try:
            return re.findall(r"^\w+=.*", _output(command, self.directory), re.MULTILINE)
        except subprocess.CalledProcessError as error:
            last_line = error.stderr.strip().rpartition("\n")[2][-300:]
            problem = f"failed: {last_line or f'exit status {error.returncode}'}"
        except subprocess.TimeoutExpired:
            problem = f"did not finish within {DEADLINE_S} s"
        except OSError as error:
            problem = f"cannot run in {self.directory}: {error.strerror}"
        raise UsageError(f"`{command}` {problem}", where="--install")


def _output(command: str, directory: str) -> str:
    """Like `subprocess.check_output`, but a timeout or a signal also kills the shell's children."""
    with (
        signals.handled(signals.TERMINATING, signal.default_int_handler),
        subprocess.Popen(
            ["sh", "-c", command], cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.PIPE, text=True, errors="replace", start_new_session=True,
        ) as shell,
    ):  # fmt: skip
        try:
            output, errors = shell.communicate(timeout=DEADLINE_S)
        except BaseException:  # Ctrl-C, too: in its own session the shell does not receive it
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            raise
    if shell.returncode:
        raise subprocess.CalledProcessError(shell.returncode, command, output, errors)
    return output
