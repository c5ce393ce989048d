"""Starts the program that runs a TOML system's commands, as an injector does on a host."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from onethrone.plugins.system_files import clients_on_host, commands_on_host, forks_on_host
from onethrone.plugins.system_files.commands_on_host import PREFIX
from tests.support.deadlines import wait_until

USER = "nobody"


class Server:
    """The program, begun as an injector begins it, and what it has printed."""

    def __init__(self, folder: Path, process: subprocess.Popen[bytes]) -> None:
        self.folder = folder
        self.process = process

    @property
    def log(self) -> str:
        return (self.folder / "server.log").read_text()

    def events(self) -> list[dict[str, Any]]:
        return [json.loads(line.partition(PREFIX)[2]) for line in self.log.splitlines() if PREFIX in line]

    def wait(self, what: Callable[[], object], within_s: float = 60.0) -> None:
        until = time.monotonic() + within_s
        while not what():
            assert time.monotonic() < until, self.log[-2000:]
            time.sleep(0.02)

    def group(self) -> list[str]:
        process = subprocess.run(
            ["pgrep", "-r", "D,R,S,T", "-g", str(self.process.pid)], capture_output=True, text=True, check=False
        )
        return process.stdout.split()


@contextlib.contextmanager
def running(python: str, start: str, **more: Any) -> Iterator[Server]:
    """In a folder that every user may enter, as those of runs are."""
    folder = Path("/tmp") / f"described-{time.monotonic_ns()}"
    folder.mkdir(0o755)
    commands = {"user": USER, "start": start, "ready": "", "poll": "", "every_s": 0.1, "files": {}, "clients": None}
    (folder / "commands.json").write_text(json.dumps(commands | more))
    program = folder / "commands_on_host.py"
    shutil.copy(commands_on_host.__file__, program)
    shutil.copy(clients_on_host.__file__, folder)
    shutil.copy(forks_on_host.__file__, folder)
    process = None
    try:
        with (folder / "server.log").open("ab") as log:
            process = subprocess.Popen(
                [python, program, folder / "commands.json"], stdout=log, stderr=log, start_new_session=True
            )
        yield Server(folder, process)
    finally:
        if process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        remove_folder(folder)


def remove_folder(folder: Path) -> None:
    """Commands in sessions of their own outlive a killed server for a moment, and may still create files."""

    def is_removed() -> bool:
        shutil.rmtree(folder, ignore_errors=True)
        return not folder.exists()

    wait_until(is_removed)
    assert not folder.exists()
