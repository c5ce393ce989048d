"""Turns a pod into a host that accepts SSH logins, and moves that host on when the pod is replaced.

A login gets the pod's network and host name, the privileged pod's programs, and the host's own files:

    /onethrone/hosts/etcd-0/net, uts      the pod's namespaces, which stay usable even after the pod is gone
    /onethrone/hosts/etcd-0/files/        mounted over /run, /tmp and so on; they move with the host to another node
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.errors import Refused
from onethrone.plugins.kubernetes.injector.pods import FOLDER, containers, holds

OWN_FOLDERS = ("run", "tmp", "var/tmp", "var/lib/onethrone")
OWN_FILES = ("etc/hosts", "etc/resolv.conf")
CURRENT_POD = "run/onethrone-pod.json"
STATE_FILES = "var/lib/onethrone/*/injector/state.json"
NAMESPACES = ("net", "uts")
EXIT_S = 10.0

LOGIN_SCRIPT = """
cd {folder}/hosts/"$1"
exec nsenter --net=net --uts=uts unshare --mount sh -ec '
    for path in {paths}; do mount --bind files/$path /$path; done
    exec /usr/sbin/sshd -i -f /dev/null -h {folder}/key -o AuthorizedKeysFile={folder}/key.pub -o StrictModes=no \\
        -o PasswordAuthentication=no -e -o LogLevel=ERROR'
""".format(folder=FOLDER, paths=" ".join(OWN_FOLDERS + OWN_FILES))
"""A shell script that serves one SSH connection to the host $1 on its standard input and output. It opens no port."""


class HostPod(NamedTuple):
    """The pod behind a host, and the server's container. `is_replacement` is False for the host's first pod."""

    pod_id: str
    container: str
    is_replacement: bool

    @classmethod
    def current(cls) -> HostPod:
        """Returns the pod of the host that this process is logged in to."""
        return cls(*json.loads(Path("/", CURRENT_POD).read_bytes()))


def files_of(host: str) -> Path:
    """Returns the folder with a host's own files."""
    return Path(FOLDER, "hosts", host, "files")


def enter(host: str, pod: HostPod | None, resolv_conf: str) -> list[str]:
    """Makes logins to `host` go into `pod`, and returns its IP addresses. Raises Refused.

    Without a pod, the host is a placeholder that has no network.
    """
    files = files_of(host)
    for folder in (*OWN_FOLDERS, "etc", "run/sshd"):
        (files / folder).mkdir(parents=True, exist_ok=True)
        Path("/", folder).mkdir(parents=True, exist_ok=True)
    for folder in ("tmp", "var/tmp"):
        (files / folder).chmod(0o1777)
    (files / "etc/resolv.conf").write_text(resolv_conf)
    (files / "etc/hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")
    options = ["--%s=%s" % (name, files.with_name(name)) for name in NAMESPACES]
    for name in NAMESPACES:
        files.with_name(name).touch()
    if pod is None:
        linux.run("unshare", *options, "ip", "link", "set", "lo", "up")
        return []
    (files / CURRENT_POD).write_text(json.dumps(pod))
    for name in NAMESPACES:
        linux.run("mount", "--bind", "/proc/%d/ns/%s" % (sandbox_pid(pod.pod_id), name), str(files.with_name(name)))
    hostname, *addresses = linux.run("nsenter", *options, "sh", "-c", "hostname; hostname -I").split()
    with (files / "etc/hosts").open("a") as hosts:
        hosts.writelines("%s %s\n" % (address, hostname) for address in addresses)
    return addresses


def sandbox_pid(pod_id: str) -> int:
    """Returns the process that owns a pod's network. Raises Refused if faults cannot be injected into that pod."""
    sandbox, name = containers.sandbox_of(pod_id), pod_id.split("_")[1]
    if sandbox is None:
        raise Refused("containerd has no running pod %s under /%s" % (name, " or /".join(containers.STATE_FOLDERS)))
    if not holds.hosts_file(pod_id).parent.is_dir():
        raise Refused("the kubelet does not keep the files of %s under /var/lib/kubelet" % name)
    if os.path.samefile("/proc/%d/ns/net" % sandbox.process.pid, "/proc/1/ns/net"):
        raise Refused("%s uses the node's network, so a network fault would affect the whole node" % name)
    return sandbox.process.pid


def leave(host: str) -> None:
    """Ends all of our processes on a host whose pod is gone, and refuses new logins. The host's files stay."""
    files, until = files_of(host), time.monotonic() + EXIT_S
    for name in NAMESPACES:
        linux.run("umount", "--lazy", str(files.with_name(name)))
        files.with_name(name).unlink()
    while processes := _logged_in(files):
        if time.monotonic() > until:
            raise Refused("Onethrone's process %d in the old pod cannot be killed" % processes[0].pid)
        for process in processes:
            linux.kill_one(process)
    # The faults have vanished with the pod, so the next injector must not try to undo them.
    for state in files.glob(STATE_FILES):
        state.unlink(missing_ok=True)


def unhealed() -> Iterator[tuple[HostPod, Path]]:
    """Yields the pod and the folder of each injector on this node that has not undone all of its faults."""
    for files in Path(FOLDER).glob("hosts/*/files"):
        if (files / CURRENT_POD).exists():  # a placeholder has no pod
            pod = HostPod(*json.loads((files / CURRENT_POD).read_bytes()))
            for state in files.glob(STATE_FILES):
                yield pod, state.parent


def remove(host: str) -> None:
    """Deletes the files of a host that has left this node."""
    shutil.rmtree(files_of(host).parent)


def _logged_in(files: Path) -> list[linux.Identity]:
    """Returns the processes that have a host's `files` mounted, which are exactly those that its logins started."""
    found = []
    for process in linux.processes().values():
        with contextlib.suppress(OSError):  # the process has exited, or has no such folder
            if os.path.samefile("/proc/%d/root/var/lib/onethrone" % process.pid, files / "var/lib/onethrone"):
                found.append(process.identity)
    return found
