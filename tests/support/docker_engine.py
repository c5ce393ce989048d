"""Debian's Docker engine, as the reference for how a container behaves.  It needs root.

    with docker_engine() as engine:
        engine.run("docker", "load", "--input", archive)
        subprocess.run(["onethrone", ...], env=os.environ | engine.environment)

The packages are unpacked into the user's cache instead of being installed, because installing them would start a
daemon on this machine.  The engine runs in its own user, network, mount and PID namespaces, and leaves nothing behind.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.support import images
from tests.support.lab_runs import until

PACKAGES = ("docker.io", "containerd", "runc", "tini", "iputils-ping")
DEADLINE_S = 180

# The shell waits for its id maps, and gets its capabilities only with the next exec.
_IN_USER_NAMESPACE = ("unshare", "--user", "sh", "-c", 'echo; read -r _; exec "$@"', "sh")
_IN_OTHER_NAMESPACES = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
# This shell is process 1.  It exits when its input is closed, however the test ends, and that kills the engine.
_START = """
mount -t tmpfs none /run; mkdir /run/opt; mount --bind /run/opt /opt; ip link set lo up
ln -s /bin/true /run/rootlesskit-docker-proxy
export HOME=$PWD XDG_RUNTIME_DIR=/run ROOTLESSKIT_STATE_DIR=/run/kit PATH=$PATH:/run
dockerd --rootless --data-root "$PWD/data" --host "$DOCKER_HOST" --userland-proxy=false >log 2>&1 &
read -r _
"""


@dataclass(frozen=True)
class Engine:
    """A running engine.  `environment` has the variables with which `docker` and Compose find it."""

    environment: dict[str, str]

    def run(self, *argv: str | Path) -> str:
        """Run a client of the engine, and return its output."""
        environment = os.environ | self.environment
        result = subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        assert result.returncode == 0, result.stderr
        return result.stdout


def unpacked_packages() -> Path:
    """The folder that has the files of PACKAGES."""
    root = images.CACHE / "-".join(PACKAGES)
    if not root.exists():
        images.CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=images.CACHE) as folder:
            subprocess.run(["apt-get", "download", *PACKAGES], cwd=folder, timeout=DEADLINE_S, check=True)
            for package in Path(folder).glob("*.deb"):
                subprocess.run(["dpkg", "--extract", package, "root"], cwd=folder, timeout=DEADLINE_S, check=True)
            Path(folder, "root").rename(root)
    return root


@contextlib.contextmanager
def docker_engine() -> Iterator[Engine]:
    """An engine with an empty store."""
    root = unpacked_packages()
    with tempfile.TemporaryDirectory(prefix="onethrone-docker-") as folder:
        path = f"{root}/usr/sbin:{root}/usr/bin:{os.environ['PATH']}"
        engine = Engine({"DOCKER_HOST": f"unix://{folder}/socket", "DOCKER_CONFIG": f"{folder}/client", "PATH": path})
        command = [*_IN_USER_NAMESPACE, *_IN_OTHER_NAMESPACES, "sh", "-c", _START]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, cwd=folder, env=engine.environment, stdin=pipe, stdout=pipe, bufsize=0) as shell:
            assert shell.stdin is not None
            assert shell.stdout is not None
            shell.stdout.readline()
            for name in ("uid_map", "gid_map"):
                Path(f"/proc/{shell.pid}/{name}").write_text("0 0 65536\n")
            shell.stdin.write(b"\n")
            log = Path(folder, "log")
            until(lambda: log.exists() and "API listen on" in log.read_text(), DEADLINE_S, "dockerd listens")
            yield engine
