"""Runs the user's `mvn`, so that their mirrors, proxies and credentials apply."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from onethrone.errors import UsageError
from onethrone.harness.systems.packages.program_cache import DEADLINE_S, UnavailableProgram
from onethrone.harness.util.terminal import progress

REASON_MAX = 600
"""Maximum number of characters of Maven's message that an error quotes."""
REACH_REMEDY = "Check your network, and the mirrors and proxies in ~/.m2/settings.xml."
_INSTALL = "Install Maven and Java on this machine. On Debian or Ubuntu, as root: apt-get install maven"
_POM = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>onethrone</groupId><artifactId>download</artifactId><version>1</version><packaging>pom</packaging>
  {body}
</project>
"""
_ERROR = re.compile(r"^\[(?:ERROR|FATAL)\] +(\S.*)", re.MULTILINE)
_NOISE = re.compile(r"\x1b\[[\d;]*m|Failed to execute goal on project download: | -> \[Help \d\]")


class BuildFailed(Exception):
    """Maven ran, and reported an error. The exception's text is Maven's own message."""


def run(folder: Path, pom_body: str, *arguments: str, display_name: str, deadline_s: float = DEADLINE_S) -> None:
    """Creates a Maven project in the new folder `folder`, and runs `mvn` there.

    Args:
        folder: The project's folder.
        pom_body: The POM's elements, apart from the project's own coordinates.
        arguments: The goals and options.
        display_name: What is being downloaded, for messages.
        deadline_s: Seconds after which Maven is killed.

    Raises:
        BuildFailed: Maven reported an error.
        UnavailableProgram: The deadline passed.
        UsageError: Maven or Java is missing. No other release would work either.
        OSError: The folder cannot be written.
    """
    program = shutil.which("mvn")
    if program is None:
        raise UsageError(f"downloading {display_name} needs Maven, but mvn is not on your PATH", remedy=_INSTALL)
    # Maven loads options and extensions from the nearest .mvn above its folder. An empty one ends that search.
    (folder / ".mvn").mkdir(parents=True)
    (folder / "pom.xml").write_text(_POM.format(body=pom_body), encoding="utf-8")
    # Without --update-snapshots, Maven repeats a failed download's error for a day instead of trying again.
    options = ["--batch-mode", "--quiet", "--strict-checksums", "--update-snapshots"]
    command = ["setpriv", "--pdeathsig=KILL", "--", str(Path(program).absolute()), *options, *arguments]
    try:
        with progress.working(f"downloading {display_name}", at_most_s=deadline_s):
            status, output = _execute(command, folder, deadline_s)
    except subprocess.TimeoutExpired:
        raise UnavailableProgram(
            f"downloading {display_name} with Maven timed out after {deadline_s:g} s",
            remedy=REACH_REMEDY,
        ) from None
    if status:
        raise _failure(_NOISE.sub("", output), status, display_name)


def _execute(command: list[str], folder: Path, deadline_s: float) -> tuple[int, str]:
    """Runs a command, and returns its exit status and output. Raises TimeoutExpired, after killing it."""
    with (folder / "mvn.log").open("w+", encoding="utf-8", errors="replace") as log:
        child = subprocess.run(
            command, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=deadline_s, check=False
        )
        log.seek(0)
        return child.returncode, log.read()


def _failure(output: str, status: int, display_name: str) -> Exception:
    """Returns the error for a failed `mvn`. If the output has no line from Maven's logger, Maven never started."""
    if errors := _ERROR.findall(output):
        return BuildFailed(errors[0][:REASON_MAX])
    reason = " ".join(output.split())[:REASON_MAX] or f"exit status {status}"
    return UsageError(
        f"downloading {display_name} needs Maven and Java, but mvn did not start: {reason}",
        remedy=f"Check JAVA_HOME and MAVEN_OPTS with `mvn --version`.\n  {_INSTALL}",
    )
