"""Creates one lab host, with its own PID, network and mount namespaces. Standard library only.

A host sees this machine's file system read-only, except for its own /tmp, /var/tmp, /run, /root, /home, /var/log,
/var/lib/onethrone, /etc/ssh, and the few files of /etc that name the host and its users. It also sees the
controller's cache of programs, so that nothing has to be uploaded.

Its process 1 adopts orphans, and is its resolver (`nemesis.injector.network.resolver`). The hosts' names are not in
/etc/hosts, so that they can follow a new address.

Process 1 runs on the host's own `python3`, like all our programs on hosts. It cannot keep the controller's Python,
which may be installed in a home folder (pyenv, conda, uv): the host hides that folder, and the next import would fail.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
from pathlib import Path
from typing import NoReturn

from onethrone.harness.hosts.provision import linux
from onethrone.nemesis.injector.network import resolver

OWN_DIRECTORIES = {
    "tmp": "/tmp",
    "var-tmp": "/var/tmp",
    "run": "/run",
    "root": "/root",
    "home": "/home",
    "log": "/var/log",
    "ssh": "/etc/ssh",
}
"""Each host's private folders: maps the name under `<lab>/hosts/<host>` to the mount point."""

OWN_FILES = ("passwd", "shadow", "group", "hosts", "hostname")
"""Files of /etc that each host has of its own, below `<lab>/hosts/<host>/etc`."""

RESOLV_CONF = "/etc/resolv.conf"

RESOLVER_PROGRAM = "/run/onethrone-resolver.py"
"""Where a host has its copy of the resolver's source."""

PROGRAMS = "programs"
"""A link below `<lab>/hosts/<host>` to the controller's cache of programs, if it can have one."""

SHARED, SHARED_AT = "shared", "/run/onethrone-shared"
"""A folder below `<lab>` that all hosts can write to, and where they see it. It holds the volumes that they share."""

READY_DEADLINE_S = 30.0
"""Maximum seconds for all hosts to start. Five hosts take about 0.3 s; the rest allows for a busy machine."""


def prepare(directory: str, image: str) -> None:
    """Does nothing, because plain lab hosts need no shared setup."""


def make(directory: str, number: int, network: str, report: socket.socket, image: str) -> None:
    """Creates the namespaces and the network interface of host `n<number>`, and forks its process 1.

    This returns only in the calling process. The child becomes the host's DNS resolver, and reports on `report` whether
    the host started.
    """
    name, hosts = f"n{number}", os.listdir(os.path.join(directory, "hosts"))
    addresses = {host: f"{network}.{host.removeprefix('n')}" for host in hosts}
    linux.unshare(linux.CLONE_NEWNET, "network")
    linux.unshare(linux.CLONE_NEWNS | linux.CLONE_NEWUTS | linux.CLONE_NEWIPC, "mount")
    linux.ip(
        [
            "link set lo up",
            # The other end is put into the namespace of process 1 of the lab: its init.
            f"link add eth0 address 02:00:0a:2a:00:{number:02x} type veth peer name {name} netns 1",
            f"addr add {network}.{number}/24 dev eth0",
            "link set eth0 up",
        ]
    )
    linux.unshare(linux.CLONE_NEWPID, "pid")
    if os.fork() != 0:
        return
    try:
        resolver_source = Path(resolver.__file__).read_bytes()  # the host's mounts may hide this file
        socket.sethostname(name)
        _mount_host(os.path.join(directory, "hosts", name))
        _mount_resolver()
        _become_resolver(resolver_source, addresses, report, f"ready {name}")
    except BaseException as error:  # noqa: BLE001 - a process of its own: it reports its failure, and exits
        report.send(f"failed {name}: {error}".encode())
        os._exit(1)


def _become_resolver(source: bytes, addresses: dict[str, str], report: socket.socket, ready_message: str) -> NoReturn:
    """Replace this process with the resolver, which sends `ready_message` once it listens. Raises OSError."""
    python = shutil.which("python3", path=linux.PATH)
    if python is None:
        raise OSError(
            "python3 was not found. Lab hosts cannot see a Python in a home directory, so also install your "
            "distribution's Python (Debian: apt-get install python3)"
        )
    Path(RESOLVER_PROGRAM).write_bytes(source)
    report.set_inheritable(True)
    # Both settings survive the exec. With SIGCHLD ignored, the kernel reaps the orphans that process 1 inherits.
    # Python would otherwise exit on SIGINT, and the whole host with it.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    os.execv(python, [python, "-I", "-S", RESOLVER_PROGRAM, json.dumps(addresses), str(report.fileno()), ready_message])


def _mount_resolver() -> None:
    """Mounts the resolver's folder, and points the host's /etc/resolv.conf at the resolver."""
    os.mkdir(resolver.FOLDER)
    linux.mount("tmpfs", resolver.FOLDER, "tmpfs", linux.MS_NOSUID | linux.MS_NODEV, "mode=755,size=4m")
    own, target = Path("/run/resolv.conf"), Path(RESOLV_CONF).resolve()
    own.write_text(f"nameserver {resolver.ADDRESS}\n")
    own.chmod(0o644)
    if target.is_relative_to("/run"):  # as with systemd-resolved; the host's own /run lacks the file
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    if target.exists():
        linux.mount(str(own), str(target), None, linux.MS_BIND)


def can_resolve() -> bool:
    """Returns True if we can point a host's /etc/resolv.conf at its resolver.

    /etc is read-only, so the file must already exist as a mount point, or be a link into /run.
    """
    target = Path(RESOLV_CONF).resolve()
    return target.exists() or target.is_relative_to("/run")


def _rebuild_var_lib() -> None:
    """Covers /var/lib with a read-only tmpfs that has the same subfolders, plus an empty `onethrone` to mount on."""
    folders = {name for name in os.listdir("/var/lib") if os.path.isdir(f"/var/lib/{name}")} - {"onethrone"}
    held = {name: os.open(f"/var/lib/{name}", os.O_PATH) for name in folders}
    linux.mount("tmpfs", "/var/lib", "tmpfs", linux.MS_NOSUID | linux.MS_NODEV, "mode=755")
    os.mkdir("/var/lib/onethrone")
    for name, descriptor in held.items():
        os.mkdir(f"/var/lib/{name}")
        linux.mount(f"/proc/self/fd/{descriptor}", f"/var/lib/{name}", None, linux.MS_BIND | linux.MS_REC)
        os.close(descriptor)
    linux.set_read_only("/var/lib", read_only=True, recursive=True)


def _mount_host(host_dir: str) -> None:
    """Sets up a host's file system: makes this machine's read-only, and mounts the host's own files over it.

    This also mounts the lab's shared folder, the program cache, and a new /proc, /sys, /dev/shm and /dev/pts.
    """
    # Held open because /tmp and /root may hide the lab's directory a few lines below.
    held: list[tuple[int, str]] = [
        (os.open(os.path.join(host_dir, part), os.O_PATH), at) for part, at in OWN_DIRECTORIES.items()
    ]
    held += [(os.open(os.path.join(host_dir, "etc", name), os.O_PATH), f"/etc/{name}") for name in OWN_FILES]
    skeleton = os.open(os.path.join(host_dir, "var-lib"), os.O_PATH)
    state = os.open(os.path.join(host_dir, "state"), os.O_PATH)
    shared = os.open(os.path.join(host_dir, "..", "..", SHARED), os.O_PATH)
    cache = os.path.join(host_dir, PROGRAMS)
    programs = os.open(cache, os.O_PATH) if os.path.isdir(cache) else None

    linux.set_read_only("/", read_only=True, recursive=True)
    try:
        # This read-only overlay only adds the mount point /var/lib/onethrone.
        linux.mount("overlay", "/var/lib", "overlay", 0, f"lowerdir=/proc/self/fd/{skeleton}:/var/lib")
    except OSError:  # without root, the kernel refuses a layer that has mounts below it, such as Docker's
        _rebuild_var_lib()
    for descriptor, target in [*held, (state, "/var/lib/onethrone")]:
        if os.path.lexists(target):
            linux.mount(f"/proc/self/fd/{descriptor}", target, None, linux.MS_BIND)
            linux.set_read_only(target, read_only=False, recursive=False)
        os.close(descriptor)
    os.close(skeleton)
    os.mkdir(SHARED_AT)
    linux.mount(f"/proc/self/fd/{shared}", SHARED_AT, None, linux.MS_BIND)
    linux.set_read_only(SHARED_AT, read_only=False, recursive=False)
    os.close(shared)
    if programs is not None:
        os.mkdir(linux.SHARED_PROGRAMS)
        linux.mount(f"/proc/self/fd/{programs}", linux.SHARED_PROGRAMS, None, linux.MS_BIND)
        linux.set_read_only(linux.SHARED_PROGRAMS, read_only=True, recursive=False)
        os.close(programs)

    linux.mount("tmpfs", "/dev/shm", "tmpfs", linux.MS_NOSUID | linux.MS_NODEV, "mode=1777")
    linux.mount(
        "devpts", "/dev/pts", "devpts", linux.MS_NOSUID | linux.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620"
    )
    linux.mount("/dev/pts/ptmx", "/dev/ptmx", None, linux.MS_BIND)
    linux.mount("proc", "/proc", "proc", linux.MS_NOSUID | linux.MS_NODEV | linux.MS_NOEXEC)
    # /sys/class/net is to show the host's interfaces, not the machine's.
    flags = linux.MS_NOSUID | linux.MS_NODEV | linux.MS_NOEXEC
    try:
        linux.mount("sysfs", "/sys", "sysfs", flags)
    except OSError:  # in a rootless container, the kernel allows no more than the container's own /sys does
        linux.mount("sysfs", "/sys", "sysfs", flags | linux.MS_RDONLY)
