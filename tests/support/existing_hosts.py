"""Hosts that Onethrone did not create, like a user's own.

`existing_hosts.sh` makes some with systemd, `existing_containers.sh` some with podman.
"""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.support.injectors import wait_for

SYSTEMD, PODMAN = (Path(__file__).with_name(f"existing_{kind}.sh") for kind in ("hosts", "containers"))
TOOLS = ("podman", "runc", "java", "nc")


@contextlib.contextmanager
def existing_hosts(directory: Path, count: int = 3, script: Path = SYSTEMD) -> Iterator[Path]:
    """The OpenSSH config of the hosts n1, n2, ..., which `script` makes."""
    directory.mkdir()
    for key in ("host", "user"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / key], check=True, timeout=60)
    shutil.copy(directory / "user.pub", directory / "authorized_keys")
    log = directory / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            [
                *("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"),
                *(script, directory, str(count)),
            ],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
        )
    try:
        wait_for(lambda: (directory / "ready").exists() or process.poll() is not None, "the hosts are ready", 120)
        assert process.poll() is None, log.read_text()
        config = directory / "ssh_config"
        config.write_text(_config(directory, process.pid, count))
        for number in range(1, count + 1):
            wait_for(partial(_accepts_login, config, f"n{number}"), f"sshd of n{number} answers", 120)
        yield config
    finally:
        assert process.stdin is not None
        process.stdin.close()
        try:
            process.wait(60)
        finally:
            process.kill()
            process.wait(60)
        groups = f"*/somebodys-hosts-{directory.stat().st_ino}"
        wait_for(lambda: all(map(_removed, Path("/sys/fs/cgroup").glob(groups))), "the control groups are empty")


def _accepts_login(config: Path, name: str) -> bool:
    login = subprocess.run(["ssh", "-F", config, name, "true"], capture_output=True, timeout=60, check=False)
    return login.returncode == 0


def _removed(group: Path) -> bool:
    """Remove a control group whose processes have ended."""
    for folder in sorted(group.rglob("*/"), reverse=True):
        with contextlib.suppress(OSError):
            folder.rmdir()
    with contextlib.suppress(OSError):
        group.rmdir()
    return not group.exists()


def _config(directory: Path, pid: int, count: int) -> str:
    """An OpenSSH config that connects through the script's network namespace."""
    key = (directory / "host.pub").read_text().rsplit(" ", 1)[0]
    (directory / "known_hosts").write_text("".join(f"n{number} {key}\n" for number in range(1, count + 1)))
    lines = [
        "Host *",
        "User root",
        f"IdentityFile {directory}/user",
        "IdentitiesOnly yes",
        f"UserKnownHostsFile {directory}/known_hosts",
    ]
    for number in range(1, count + 1):
        address = f"10.77.0.{number}"
        lines += [f"Host n{number}", f"HostName {address}", f"HostKeyAlias n{number}"]
        lines.append(f"ProxyCommand nsenter --target {pid} --net nc {address} 22")
    return "\n".join(lines) + "\n"
