"""Runs one command of a TOML system beside its server, when the harness asks.  Standard library only, Python 3.9.

    python3 steps_on_host.py commands.json STEP SECONDS [COMMAND]

A cluster is initialized in three rounds.  In each round the hosts take turns, and each step reads the output of the
step before it:

    ready          wait until the command `ready` succeeds, but no longer than a server may take to boot
    init, join     server 1 runs `init`, and the others run `join`.  Each saves and prints the output of `init`
    initialized    from now on the server counts as started, so no promise is judged on the time that this took

`init` and `join` are retried for SECONDS.  A step that fails says why on standard error, and exits with 1.  The step
`step_down` is the fault of that name.  Two more steps change the members:

    renew          before a server joins: make its working directory anew, with the output of `init` from standard input
    run            run COMMAND once, and print its output.  Exit with REFUSED if it does
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import IO, TYPE_CHECKING, NamedTuple

if TYPE_CHECKING or __package__:
    from onethrone.harness.systems.toml_system.commands_on_host import (
        INIT_OUTPUT,
        OUTPUT_MAX,
        PREFIX,
        QUOTED_MAX,
        Commands,
    )
else:
    from commands_on_host import INIT_OUTPUT, OUTPUT_MAX, PREFIX, QUOTED_MAX, Commands

RETRY_S = 0.25
"""Seconds between two attempts."""
CHECK_S = 0.05
"""Seconds between checks that the server still runs."""
TAIL_BYTES = 1 << 20
"""How much of a file is searched for the last words of a command."""
FLOOD_BYTES = 64 << 20
"""A command that has printed more is killed, so that it cannot fill the disk."""
NOT_RUN = (126, 127)
"""The shell's exit codes for a command that it cannot find or execute."""
REASON_MAX = 150
"""Maximum number of characters that `run` quotes.  A progress line has room for them, and the reason comes last."""
REFUSED = 3
"""As in `harness.systems.members`."""


class StepFailed(Exception):
    """The message says why, for the user."""

    exit_code = 1


class Refused(StepFailed):
    exit_code = REFUSED


class Attempt(NamedTuple):
    """One run of a command.  `code` is None if it was killed, and `stdout` has at most OUTPUT_MAX + 1 bytes."""

    code: int | None
    stdout: bytes
    quoted: str
    """The end of what it printed."""

    @property
    def failure(self) -> str:
        ended = "it did not finish" if self.code is None else f"exit code {self.code}"
        return f"({ended}): {self.quoted or 'it printed nothing'}"


def attempt(commands: Commands, command: str, deadline: float) -> Attempt:
    """Run a command until it ends or prints too much, the deadline passes, or the server exits."""
    argv = ["timeout", "-s", "KILL", f"{max(0.0, deadline - time.monotonic()) + 1:.3f}"]
    argv += commands.shell(command)
    with tempfile.TemporaryFile(dir=commands.base) as stdout, tempfile.TemporaryFile(dir=commands.base) as stderr:
        for file in (stdout, stderr):
            commands.chown(file.fileno())  # a command may open /dev/stderr again
        process = commands.spawn(argv, stdout=stdout, stderr=stderr, start_new_session=True)
        while process.poll() is None and time.monotonic() < deadline and commands.server_runs():
            if sum(os.fstat(file.fileno()).st_size for file in (stdout, stderr)) > FLOOD_BYTES:
                break
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(CHECK_S)
        code = process.poll()
        if code is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        stdout.seek(0)
        output = stdout.read(OUTPUT_MAX + 1)
        return Attempt(code, output, f"{ending(stdout)} {ending(stderr)}".strip())


def ending(file: IO[bytes]) -> str:
    """The last characters of a file, in one line, and without our own lines, such as the answers to polls."""
    file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES))
    text = re.sub(f"{PREFIX}.*\n?", "", file.read(TAIL_BYTES).decode("utf-8", "replace"))
    return " ".join(text[-QUOTED_MAX:].split())


def check_server(commands: Commands) -> None:
    """Raises StepFailed if the server has exited."""
    if not commands.server_runs():
        with open(os.path.join(commands.base, "server.log"), "rb") as log:
            raise StepFailed(f"the server exited before the cluster was initialized; its log ends with: {ending(log)}")


def retry(commands: Commands, key: str, within_s: float) -> bytes:
    """Run a command until it succeeds, and return its standard output.  Raises StepFailed."""
    deadline, failure = time.monotonic() + within_s, ""
    while True:
        last = attempt(commands, commands.config[key], deadline)
        if last.code == 0:
            return last.stdout
        check_server(commands)
        if last.code is not None or not failure or last.quoted not in failure:  # the deadline cuts the last one short
            failure = last.failure
        if time.monotonic() + RETRY_S >= deadline:
            raise StepFailed(f"`{key}` did not succeed within {within_s:g} s {failure}")
        time.sleep(RETRY_S)


def ready(commands: Commands, within_s: float) -> None:
    """A server that is not ready may be waiting for `init`, so that is no error."""
    deadline = time.monotonic() + within_s
    while not os.path.exists(commands.pid_file):
        if time.monotonic() > deadline:
            raise StepFailed(f"the server was not started within {within_s:g} s")
        time.sleep(CHECK_S)
    booted = time.monotonic() + commands.config["boot_s"] - (time.time() - os.stat(commands.pid_file).st_mtime)
    if commands.config["ready"]:
        with contextlib.suppress(StepFailed):
            retry(commands, "ready", min(deadline, booted) - time.monotonic())
    check_server(commands)


def init(commands: Commands, within_s: float) -> None:
    output = retry(commands, "init", within_s)
    if len(output) > OUTPUT_MAX:
        raise StepFailed(f"`init` printed more than {OUTPUT_MAX >> 10} KB")
    commands.write_file(INIT_OUTPUT, output)
    sys.stdout.buffer.write(output)


def join(commands: Commands, within_s: float) -> None:
    output = sys.stdin.buffer.read(OUTPUT_MAX)
    commands.write_file(INIT_OUTPUT, output)
    if commands.config["join"]:
        retry(commands, "join", within_s)
    sys.stdout.buffer.write(output)


def initialized(commands: Commands, within_s: float) -> None:
    check_server(commands)
    commands.mark_initialized()
    sys.stdout.buffer.write(sys.stdin.buffer.read(OUTPUT_MAX))


def renew(commands: Commands, within_s: float) -> None:
    shutil.rmtree(commands.folder, ignore_errors=True)  # `data_dir` may be a mount point
    with contextlib.suppress(FileNotFoundError):
        os.unlink(commands.pid_file)
    commands.create_files()
    commands.write_file(INIT_OUTPUT, sys.stdin.buffer.read(OUTPUT_MAX))


def step_down(commands: Commands, within_s: float) -> None:
    """Most servers refuse the request unless they lead.  So a failure is an answer, unless the command did not run."""
    last = attempt(commands, commands.config["step_down"], time.monotonic() + within_s)
    if last.code in NOT_RUN:
        raise StepFailed(f"`step_down` cannot be run: {last.quoted}")
    print(f"exit code {last.code}: {last.quoted}" if last.code else last.quoted)


def run(commands: Commands, within_s: float, command: str) -> None:
    if not commands.server_runs():
        raise Refused("the server is not running")
    last = attempt(commands, command, time.monotonic() + within_s)
    last = last._replace(quoted=last.quoted[-REASON_MAX:])
    if last.code == REFUSED:
        raise Refused(last.quoted or "refused")
    if len(last.stdout) > OUTPUT_MAX:
        raise StepFailed(f"the command printed more than {OUTPUT_MAX >> 10} KB")
    if last.code != 0:
        raise StepFailed(f"the command failed {last.failure}")
    sys.stdout.buffer.write(last.stdout)


STEPS: dict[str, Callable[..., None]] = {
    step.__name__: step for step in (ready, init, join, initialized, renew, step_down, run)
}


def main(config_path: str, step: str, within_s: str, *command: str) -> int:
    try:
        STEPS[step](Commands(config_path), float(within_s), *command)
    except KeyError as error:
        print(f"the user that should run the commands does not exist on this host: {error}", file=sys.stderr)
        return 1
    except (StepFailed, OSError) as error:
        print(error, file=sys.stderr)
        return getattr(error, "exit_code", 1)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
