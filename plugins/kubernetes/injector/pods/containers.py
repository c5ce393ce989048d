"""Finds the processes of a pod's containers, in the files that containerd keeps for running containers.

Each container has a *bundle* folder with its OCI configuration and the ID of its first process. A pod also has a
*sandbox* container, which owns the pod's network namespace and outlives the restarts of the other containers.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.plugins.kubernetes.injector.pods import NODE_ROOT

STATE_FOLDERS = ("run/containerd", "run/k3s/containerd")
_BUNDLES = "io.containerd.runtime.v2.task/k8s.io"
_ANNOTATION = "io.kubernetes.cri."


class NodeContainer(NamedTuple):
    """A running container. Only a sandbox has a `pod_id`, and only the other containers have a `name`."""

    sandbox_id: str
    pod_id: str
    name: str
    process: linux.Identity


def sandbox_of(pod_id: str) -> NodeContainer | None:
    """Returns the pod's sandbox, or None if it is not running on this node."""
    return next((container for container in _containers() if container.pod_id == pod_id), None)


def first_process(pod_id: str, name: str) -> linux.Identity | None:
    """Returns the first process of the pod's container `name`, or None if that container is not running."""
    containers = list(_containers())
    sandbox_ids = {container.sandbox_id for container in containers if container.pod_id == pod_id}
    for container in containers:
        if container.sandbox_id in sandbox_ids and container.name == name and linux.alive(container.process):
            return container.process
    return None


def _containers() -> Iterator[NodeContainer]:
    """Yields the containers that have started on this node. Some may have just exited."""
    for folder in STATE_FOLDERS:
        for bundle in Path(NODE_ROOT, folder, _BUNDLES).glob("*"):
            with contextlib.suppress(OSError, ValueError):  # the container is being created or removed
                yield _read_bundle(bundle)


@functools.lru_cache(maxsize=1024)
def _read_bundle(bundle: Path) -> NodeContainer:
    """Describes the container of a bundle. Raises OSError or ValueError unless its own program has started."""
    process = linux.identity(int((bundle / "init.pid").read_text()))
    if process is None or Path("/proc/%d/comm" % process.pid).read_bytes().startswith(b"runc:"):
        raise ProcessLookupError
    annotations = json.loads((bundle / "config.json").read_bytes()).get("annotations", {})
    return NodeContainer(
        sandbox_id=annotations.get(_ANNOTATION + "sandbox-id", ""),
        pod_id=os.path.basename(annotations.get(_ANNOTATION + "sandbox-log-directory", "")),
        name=annotations.get(_ANNOTATION + "container-name", ""),
        process=process,
    )
