"""Keeps the kubelet from starting a pod's containers, without changing any Kubernetes object.

The kubelet rewrites a pod's /etc/hosts before it starts any of its containers. While we have a read lease on that file
(see "Leases" in fcntl(2)), the kernel makes the kubelet wait. Other pods are not affected. To Kubernetes this looks
like a slow image pull: it knows that the old container has exited, marks the pod as not ready, and runs no probes.

    hold(pod_id, 10)      # then kill the container, and repeat this call for as long as it should stay down
    release(pod_id)       # the kubelet goes on

One process on each node (`serve`) owns the leases. It also holds each new pod that replaces a pod under test, so that
the active faults can be applied to that pod before its server sends a single packet.

A hold cannot be left behind. It expires unless it is renewed, and the lease ends with its process. The kernel also
breaks a lease after the kubelet has waited for 45 s (fs.lease-break-time), so one container may then start.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import signal
import time
from pathlib import Path
from typing import NoReturn

from onethrone.plugins.kubernetes.injector.pods import FOLDER, NODE_ROOT, POD_LOGS

HOLDS = Path(FOLDER, "holds")
"""Has a file for each held pod, whose modification time says when the hold expires."""
KUBELET_PODS = Path(NODE_ROOT, "var/lib/kubelet/pods")
NEW_POD_S = 45.0
"""How long a new pod waits for the controller, in seconds."""
POLL_S = 0.02
"""Much less than the time between the creation of a pod's log folder and the start of its first container."""


def hold(pod_id: str, for_s: float) -> None:
    """Keeps the kubelet from starting this pod's containers for the next `for_s` seconds."""
    draft, expires_at = HOLDS.with_name("hold-%d" % os.getpid()), time.time() + for_s
    draft.touch()
    os.utime(draft, (expires_at, expires_at))
    draft.replace(HOLDS / pod_id)


def release(pod_id: str) -> None:
    """Ends the pod's hold, if it has one."""
    (HOLDS / pod_id).unlink(missing_ok=True)


def hosts_file(pod_id: str) -> Path:
    """Returns the path of the file that the kubelet mounts as /etc/hosts in the pod's containers."""
    return KUBELET_PODS / pod_id.rpartition("_")[2] / "etc-hosts"


def serve(replacements: str) -> NoReturn:
    """Keeps a lease for each hold, and holds every new pod whose ID matches the regular expression `replacements`."""
    signal.signal(signal.SIGIO, signal.SIG_IGN)  # the kernel's request to give up a lease
    known_ids = set(os.listdir(POD_LOGS))
    descriptors: dict[str, int] = {}
    while True:
        pod_ids = set(os.listdir(POD_LOGS))
        for pod_id in pod_ids - known_ids:
            if re.fullmatch(replacements, pod_id):
                hold(pod_id, NEW_POD_S)
        known_ids = pod_ids
        _update_leases(descriptors)
        time.sleep(POLL_S)


def _update_leases(descriptors: dict[str, int]) -> None:
    """Takes a lease for each current hold, and gives up the others. `descriptors` has the open files by pod ID."""
    held_ids = set(filter(_is_held, os.listdir(HOLDS)))
    for pod_id in descriptors.keys() - held_ids:
        os.close(descriptors.pop(pod_id))
    for pod_id in held_ids:
        # This fails if the pod is gone, or if the kubelet is already waiting for our lease, which then stays in force.
        with contextlib.suppress(OSError):
            if pod_id not in descriptors:
                descriptors[pod_id] = os.open(hosts_file(pod_id), os.O_RDONLY | os.O_CREAT, 0o644)
            fcntl.fcntl(descriptors[pod_id], fcntl.F_SETLEASE, fcntl.F_RDLCK)


def _is_held(pod_id: str) -> bool:
    """Returns True if the pod has a hold that has not expired."""
    try:
        return (HOLDS / pod_id).stat().st_mtime > time.time()
    except FileNotFoundError:
        return False
