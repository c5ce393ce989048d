"""The servers of a TOML system without hosts.  The programs for hosts run here, in a folder for each server."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.reports import (
    ServerReport,
)
from onethrone.plugins.system_files.schema import read
from onethrone.plugins.system_files.system import TomlSystem
from tests.support.lab_runs import until

HOSTS = ("n1", "n2")
"""The hosts whose servers are started."""
ALL = (*HOSTS, "n3")
PATTERNS = "\n[patterns]\nleads = 'I lead (?P<epoch>\\d+)'\nvotes = 'I vote for (?P<leader>\\w+) in (?P<epoch>\\d+)'\n"
LEADS = "start = 'echo I lead 1; exec sleep 600'\n"
PATIENT_S = 60.0


class Servers:
    """Starts servers and runs steps, as the injectors and the controller would."""

    def __init__(self, root: Path, text: str, python: str, spares: Sequence[str] = ()) -> None:
        self.root, self._python = root, python
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        (root / "thing.toml").write_text(text + PATTERNS)
        nodes = {host: Node(host, sid, f"127.0.0.{sid}", str(root / host)) for sid, host in enumerate(ALL, 1)}
        self.ensemble = Ensemble(nodes, spares=spares)
        self.system = TomlSystem(read(root / "thing.toml"), self.ensemble)
        for host in HOSTS:
            self.install(host)

    def install(self, host: str) -> None:
        (self.root / host).mkdir(0o755, exist_ok=True)
        for name, content in self.system.server(host).read_files().items():
            (self.root / host / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / host / name).write_bytes(content)

    def start(self, host: str = "n1", wrappers: Sequence[Sequence[str]] = ()) -> subprocess.Popen[bytes]:
        with (self.root / host / "server.log").open("ab") as log:
            argv = [self._python, *replace(self.system.server(host), wrappers=wrappers).argv[1:]]
            self._processes[host] = subprocess.Popen(argv, stdout=log, stderr=log, start_new_session=True, umask=0o077)
        return self._processes[host]

    def kill(self) -> None:
        while self._processes:
            process = self._processes.popitem()[1]
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def run(self, argv: Sequence[str] | None, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        assert argv
        return subprocess.run([self._python, *argv[1:]], input=stdin, capture_output=True, timeout=120, check=False)

    def step(self, host: str, number: int, stdin: bytes = b"", within_s: float = PATIENT_S) -> tuple[bytes, str]:
        """The output of a step of the initialization, and its error."""
        init = self.system.server(host).init
        assert init is not None
        result = self.run(init(within_s)[number], stdin)
        assert bool(result.returncode) == bool(result.stderr)
        return result.stdout, result.stderr.decode().strip()

    def log(self, host: str = "n1") -> str:
        return (self.root / host / "server.log").read_text()

    def reports(self, kind: type, host: str = "n1") -> list[ServerReport]:
        parser, lines = self.system.server(host).parser(), self.log(host).split("\n")[:-1]
        return [report for line in lines for report in parser.parse(line) if isinstance(report, kind)]

    def wait_for(self, kind: type, count: int = 1, host: str = "n1") -> list[ServerReport]:
        until(lambda: len(self.reports(kind, host)) >= count, PATIENT_S, f"{count} of {kind.__name__}", 0.01)
        return self.reports(kind, host)


Create = Callable[..., Servers]
