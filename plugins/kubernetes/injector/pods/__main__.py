"""The commands that the controller runs in a privileged pod. An error goes to standard error, with exit code 1.

    serve REGEX           starts the process that holds pods back (`holds.serve`)
    await POD_ID          prints "ready" if the pod's network is set up within a few seconds
    resolv-conf POD_ID CONTAINER
                          prints the container's DNS settings
    enter PODS_JSON RESOLV_CONF
                          turns pods into hosts, and prints their addresses (`host_folders.enter`)
    leave HOST            disconnects a host from its old pod
    export HOST           prints a host's files as a tar archive, and deletes them
    import HOST           unpacks such an archive from standard input
    heal                  undoes the faults that killed injectors have left in the pods

These commands run in a login to a host, and refer to its server's container:

    pid, recent-log, follow-log
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Callable

from onethrone.nemesis.injector.errors import Refused
from onethrone.plugins.kubernetes.injector.pods import containers, holds, host_folders, logs
from onethrone.plugins.kubernetes.injector.pods.host_folders import HostPod

AWAIT_S = 5.0
HEAL_S = 30.0
TAR_S = 120.0


def _serve(replacements: str) -> None:
    """Runs `holds.serve` in the background, until the privileged pod ends."""
    holds.HOLDS.mkdir(exist_ok=True)
    if os.fork() == 0:
        os.setsid()
        null = os.open(os.devnull, os.O_RDWR)
        for descriptor in (0, 1, 2):  # `kubectl exec` waits until these are closed
            os.dup2(null, descriptor)
        holds.serve(replacements)


def _await(pod_id: str) -> None:
    """Prints "ready" as soon as the pod has a sandbox, or nothing after AWAIT_S."""
    until = time.monotonic() + AWAIT_S
    while time.monotonic() < until:
        if containers.sandbox_of(pod_id):
            print("ready")
            return
        time.sleep(0.05)


def _resolv_conf(pod_id: str, container: str) -> None:
    """Prints a container's /etc/resolv.conf, or that of the sandbox if the container is not running."""
    process = containers.first_process(pod_id, container)
    pid = process.pid if process else host_folders.sandbox_pid(pod_id)
    print(Path("/proc/%d/root/etc/resolv.conf" % pid).read_text())


def _enter(pods_json: str, resolv_conf: str) -> None:
    """Enters the pods, given by host as the fields of a `HostPod` or null, and prints their addresses by host."""
    pods = {host: fields and HostPod(*fields) for host, fields in json.loads(pods_json).items()}
    print(json.dumps({host: host_folders.enter(host, pod, resolv_conf) for host, pod in pods.items()}))


def _export(host: str) -> None:
    """Prints a host's files as a tar archive, and deletes them."""
    subprocess.run(["tar", "--create", "."], cwd=host_folders.files_of(host), timeout=TAR_S, check=True)
    host_folders.remove(host)


def _import(host: str) -> None:
    """Unpacks a host's files from standard input."""
    host_folders.files_of(host).mkdir(parents=True)
    subprocess.run(["tar", "--extract"], cwd=host_folders.files_of(host), timeout=TAR_S, check=True)


def _heal() -> None:
    """Undoes the faults in the state files that injectors have left. Raises Refused if some are still active."""
    stuck: list[str] = []
    for pod, folder in host_folders.unhealed():
        # Logins went through mounts of the old container, so the pod's network has to be found again.
        if sandbox := containers.sandbox_of(pod.pod_id):  # otherwise the faults have vanished with the pod
            network = "--net=/proc/%d/ns/net" % sandbox.process.pid
            command = ["nsenter", network, sys.executable, "-S", "-m", "onethrone.nemesis.injector", "heal"]
            outcome = json.loads(subprocess.check_output([*command, "--dir", str(folder)], timeout=HEAL_S)) or {}
            stuck += ["%s: %s" % (pod.pod_id, problem) for problem in outcome.get("stuck", ())]
    if stuck:
        raise Refused("; ".join(stuck))


def _pid() -> None:
    """Prints the ID of the container's first process, or nothing if the container is not running."""
    pod = HostPod.current()
    if process := containers.first_process(pod.pod_id, pod.container):
        print(process.pid)


def _recent_log() -> None:
    """Prints the end of the container's log."""
    pod = HostPod.current()
    sys.stdout.buffer.write(logs.recent(logs.folder_of(pod.pod_id, pod.container)))


def _follow_log() -> None:
    """Prints the container's new output forever. All output of a replacement pod is new."""
    pod = HostPod.current()
    for output in logs.follow(logs.folder_of(pod.pod_id, pod.container), from_start=pod.is_replacement):
        sys.stdout.buffer.write(output)
        sys.stdout.buffer.flush()


COMMANDS: dict[str, Callable[..., None]] = {
    "serve": _serve,
    "await": _await,
    "resolv-conf": _resolv_conf,
    "enter": _enter,
    "leave": host_folders.leave,
    "export": _export,
    "import": _import,
    "heal": _heal,
    "pid": _pid,
    "recent-log": _recent_log,
    "follow-log": _follow_log,
}

if __name__ == "__main__":
    os.umask(0o022)
    try:
        COMMANDS[sys.argv[1]](*sys.argv[2:])
    except (Refused, OSError, subprocess.SubprocessError) as error:
        sys.exit(str(error))
