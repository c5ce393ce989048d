"""The launcher of containers, on this machine and without a lab."""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import platform
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from onethrone.harness.hosts.provision import linux
from onethrone.harness.systems import programs
from onethrone.harness.systems.interface import Command, ServerSpec
from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.plugins.images import container_on_host, containers
from onethrone.plugins.images.containers import Container
from tests.support.lab_runs import until

DEADLINE_S = 60
_AS_ON_A_HOST = ("env", f"PATH={linux.PATH}", "unshare", "--net", "--")


@dataclass(frozen=True)
class Installed:
    """A run's folder with a container in it."""

    folder: Path

    @property
    def log(self) -> str:
        return (self.folder / "server.log").read_text()

    @property
    def status(self) -> dict[str, object]:
        path = self.folder / "container/status.json"
        return dict(json.loads(path.read_text())) if path.exists() else {}

    def start(self, *argv: str) -> subprocess.Popen[bytes]:
        with (self.folder / "server.log").open("ab") as log:
            command = [*_AS_ON_A_HOST, *container_on_host.launcher(str(self.folder), "run"), *argv]
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def run(self, *argv: str) -> tuple[int, str]:
        """The status of one start, and what it printed."""
        (self.folder / "server.log").write_text("")
        return self.start(*argv).wait(DEADLINE_S), self.log.strip()

    def shell(self, script: str) -> str:
        status, output = self.run("sh", "-ec", script)
        assert status == 0, output
        return output

    @contextlib.contextmanager
    def running(self, *argv: str) -> Iterator[subprocess.Popen[bytes]]:
        (self.folder / "container/status.json").unlink(missing_ok=True)
        launcher = self.start(*argv)
        until(lambda: "init" in self.status or launcher.poll() is not None, DEADLINE_S, "it has started")
        init = json.loads((self.folder / "container/pid").read_text())
        try:
            yield launcher
        finally:
            if launcher.poll() is None:
                os.kill(init, 9)
            launcher.wait(DEADLINE_S)

    def exec(self, *argv: str) -> subprocess.Popen[str]:
        command = [*_AS_ON_A_HOST, *containers.exec_command(str(self.folder), argv)]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def install(folder: Path, container: Container) -> Installed:
    """What a run puts on a host for this container."""
    spec = ServerSpec(identity="1", command=Command((), str(folder), ""), parser=NotImplemented, sandbox=container)
    folder.mkdir(parents=True, exist_ok=True)
    if subprocess.check_output(["sh", "-c", containers.LEAVE_OVERLAY, "sh", folder], timeout=DEADLINE_S):
        atexit.register(subprocess.run, ["umount", "--lazy", folder], check=False)
    (folder / "programs").mkdir()
    for name, content in spec.read_files().items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    for program in spec.needed_programs:
        with programs.fetched(program, HostPlatform(platform.machine(), "3.9.0", "")) as tree:
            (folder / "programs" / program.name).symlink_to(tree.path / program.name if program.upload else tree.path)
    return Installed(folder)
