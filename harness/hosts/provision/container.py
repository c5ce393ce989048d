"""One host made by podman, of an image's files.  Standard library only.

Podman runs inside the keeper's namespaces (see `warden`).  It keeps everything in the lab's directory, and in memory of
the keeper's own.  So containers end as other hosts of a lab do, and nobody's `podman ps` shows them.
"""

from __future__ import annotations

import os
import resource
import socket
import subprocess
import time

from harness.hosts.provision import linux

READY_DEADLINE_S = 30.0
TOOL = ("podman", "--runtime=crun", "--cgroup-manager=cgroupfs", "--events-backend=none")
OPTIONS = (
    # A fault may need network rules and mounts, but no other right that podman does not give.
    *("--detach", "--network=none", "--no-hosts", "--cap-add=NET_ADMIN,NET_RAW,SYS_ADMIN"),
    "--cgroups=disabled",
)
LIMIT = 16384
"""Maximum number of open files, and of processes, in a container."""
FOLDER = "containers"
"""In the lab's directory: all that podman keeps."""
PODMAN = "/run/containers"
"""Where the keeper sees that folder: podman refuses long paths."""
VOLUMES = {"ssh": "/etc/ssh", "etc/hosts": "/etc/hosts", "state": "/var/lib/onethrone"}
"""What a container has in the lab's directory, on a disk whose syncs count: an overlay's of podman do not."""
IN_MEMORY = ("/run", "/dev/shm", "/sys/fs/cgroup")
"""Where podman and crun would leave something on this machine, or find a kind of cgroup that they refuse."""


def prepare(directory: str, image: str) -> None:
    """See `harness.hosts.provision.warden.Maker`."""
    linux.hold(image)
    linux.mount("proc", "/proc", "proc", linux.MS_NOSUID | linux.MS_NODEV | linux.MS_NOEXEC)
    for place in IN_MEMORY:
        linux.mount("tmpfs", place, "tmpfs", linux.MS_NOSUID | linux.MS_NODEV)
    for folder in (os.path.join(directory, FOLDER), PODMAN):
        os.mkdir(folder)
    linux.mount(os.path.join(directory, FOLDER), PODMAN, None, linux.MS_BIND)


def make(directory: str, number: int, network: str, report: socket.socket, image: str) -> None:
    """Make host `n<number>` of the files in `image`; returns when its sshd has been started."""
    name = f"n{number}"
    own, pid_file = os.path.join(directory, "hosts", name), f"/run/{name}.pid"
    command = [
        *TOOL,
        *(f"--root={PODMAN}/root", f"--runroot={PODMAN}/run", "--tmpdir=/run/libpod"),
        *("run", f"--name={name}", f"--hostname={name}", f"--pidfile={pid_file}", *OPTIONS),
        *(_ulimit("nofile", resource.RLIMIT_NOFILE), _ulimit("nproc", resource.RLIMIT_NPROC)),
        *(f"--volume={own}/{here}:{there}" for here, there in VOLUMES.items()),
        *("--rootfs", f"{image}:O", "/usr/sbin/sshd", "-D", "-E", "/var/log/sshd.log"),
    ]
    home = {**os.environ, "HOME": "/run"}  # podman keeps locks there
    done = subprocess.run(command, env=home, capture_output=True, text=True, timeout=READY_DEADLINE_S, check=False)
    if done.returncode != 0:
        raise OSError(f"podman: {done.stderr.strip()[-500:]}")
    with open(pid_file, encoding="ascii") as file:
        pid = int(file.read())
    linux.ip([f"link add eth0 netns {pid} address 02:00:0a:2a:00:{number:02x} type veth peer name {name}"])
    linux.ip([f"addr add {network}.{number}/24 dev eth0", "link set eth0 up"], inside=pid)
    until = time.monotonic() + READY_DEADLINE_S
    while not _sshd_listens(pid):
        if time.monotonic() > until:
            raise OSError(f"its sshd did not listen within {READY_DEADLINE_S:.0f} s")
        time.sleep(0.005)
    linux.report_ready(report, name, pid)


def _ulimit(name: str, which: int) -> str:
    """The option for a limit that is not above ours: without the right to raise it, podman's default is refused."""
    _, ours = resource.getrlimit(which)
    limit = LIMIT if ours == resource.RLIM_INFINITY else min(LIMIT, ours)
    return f"--ulimit={name}={limit}:{limit}"


def _sshd_listens(pid: int) -> bool:
    with open(f"/proc/{pid}/net/tcp", encoding="ascii") as file:
        return any(line.split()[1].endswith(":0016") for line in file)
