"""Runs a Go that is new enough for examples/leases/go, which Debian's is not.

For example: `python -m tests.support.go build ./client-go`.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys

from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.plugins.conda import conda
from tests.support.paths import ROOT

MODULE = ROOT / "examples/leases/go"
DEADLINE_S = 3000
SETTINGS = {"CGO_ENABLED": "0", "GO111MODULE": "on", "GOTOOLCHAIN": "local", "GOWORK": "off"}
"""Programs are linked statically, so that they run on any host."""


def has_recent_go() -> bool:
    """Whether there is a `go` on the PATH that accepts the examples' go.mod."""
    if shutil.which("go") is None:
        return False
    command = ["go", "list", "-m"]
    process = subprocess.run(command, cwd=MODULE, env=os.environ | SETTINGS, capture_output=True, check=False)
    return process.returncode == 0


def go(*arguments: str) -> int:
    """Runs the `go` on the PATH, or conda-forge's if that one is missing or too old. Returns its exit code."""
    environment = os.environ | SETTINGS
    if has_recent_go():
        return subprocess.call(["go", *arguments], env=environment, timeout=DEADLINE_S)
    environment.pop("GOROOT", None)  # it belongs to the old Go
    here = HostPlatform(platform.machine(), platform.python_version(), platform.libc_ver()[1])
    with conda.fetched("go-nocgo", "", here) as tree:
        return subprocess.call([tree.path / "bin/go", *arguments], env=environment, timeout=DEADLINE_S)


if __name__ == "__main__":
    sys.exit(go(*sys.argv[1:]))
