"""Parses the versions of a bisection, and installs a version with the user's own command.

`--versions` is a range, `0.3.11..0.3.17`, or a list, `0.3.11,0.3.14,0.3.17`.

`--install './fetch.sh {version}'` runs in a shell on this machine. Each KEY=VALUE line of its output is a setting of
the system for that version, such as `jars=/opt/zookeeper-3.9.3`. Other lines are ignored.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
from collections.abc import Sequence

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.util.formats.toml import did_you_mean
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.progress import working

_VERSION = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,39}")
"""Matches versions that are safe to use in a shell command and as a folder name."""


def select_releases(text: str, released: Sequence[str]) -> list[str]:
    """Returns the releases that `text` selects with a range `A..B` or a list `A,B`, in the order of `released`.

    Either end of a range may be omitted. Raises UsageError for an unknown release, or if fewer than two are selected.
    """
    first, dots, last = text.partition("..")
    named = [word.strip() for word in text.split(",")]
    if dots and released:
        named = [first.strip() or released[0], last.strip() or released[-1]]
    for version in named:
        if version not in released:
            raise UsageError(f"unknown release {version!r}{did_you_mean(version, released)}")
    if dots and released.index(named[0]) > released.index(named[1]):
        raise UsageError(f"{named[0]} is newer than {named[1]}; put the older release first")
    requested = released[released.index(named[0]) : released.index(named[1]) + 1] if dots else named
    selected = [version for version in released if version in requested]
    if dots and not last.strip() and len(selected) < 2:
        raise UsageError(
            f"{named[0]} is the newest release; to find the release that introduced the bug, use ..{named[0]}"
        )
    if len(selected) < 2:
        raise UsageError(f"{text!r} selects only one release; list at least two, such as 0.3.11,0.3.17")
    return selected


def parse_versions(text: str) -> list[str]:
    """Parses the comma-separated versions for `--install`, keeping their order. Raises UsageError."""
    if ".." in text:
        raise UsageError(
            "--install needs a list of versions instead of a range, oldest first, such as 3.8.4,3.9.2,3.9.3"
        )
    named = list(dict.fromkeys(word.strip() for word in text.split(",")))
    for version in named:
        if not _VERSION.fullmatch(version):
            raise UsageError(
                f"{version!r} is not a valid version; use up to 40 letters, digits, dots, dashes or underscores"
            )
    return select_releases(text, named)


PLACEHOLDER = "{version}"
DEADLINE_S = 1800
"""The timeout of the install command, which is long enough to build a release from source."""


class Installer(msgspec.Struct, frozen=True):
    """The user's `--install` command and its working directory, which is saved for resuming the bisection."""

    command: str
    directory: str

    def install(self, version: str) -> list[str]:
        """Runs the command for this version, and returns the KEY=VALUE lines it printed. Raises UsageError."""
        command = self.command.replace(PLACEHOLDER, version)
        try:
            with working(f"installing {version}", at_most_s=DEADLINE_S):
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
    """Runs a shell command and returns its standard output.

    Unlike with `subprocess.check_output`, a timeout or a signal also kills the shell's children.
    """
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
