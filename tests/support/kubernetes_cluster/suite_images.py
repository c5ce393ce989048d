"""The images that the manifests in `tests/kubernetes_cluster` and `examples/kubernetes` use."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

from onethrone.harness.hosts.provision.images import BUILD_DEADLINE_S
from tests.recall import libraries
from tests.support import images, patroni
from tests.support.kubernetes_cluster import Cluster


def load_into(cluster: Cluster) -> None:
    """Loads the image of Onethrone's pods, built by the command that users run, and those of the systems under test."""
    with tempfile.TemporaryDirectory() as folder:
        archive = Path(folder, "agent.tar")
        command = [sys.executable, "-m", "onethrone", "hosts", "images", "kubernetes", f"--out={archive}"]
        subprocess.run(command, stdout=subprocess.DEVNULL, timeout=BUILD_DEADLINE_S, check=True)
        cluster.load_archive(archive)
    for image in (images.busybox(), images.etcd(), images.python(), images.redis(), patroni.image()):
        cluster.load(image)


def planted_bugs() -> images.Image:
    """Builds the server of `tests/recall/etcd-raft`, and returns an image with it. This needs Go."""
    build = libraries.BUILDS / "etcd-raft"
    libraries.build(libraries.HERE / "etcd-raft", build)
    return images.busybox().derive("kv", {"/usr/local/bin/kv": (build / "kv").read_bytes()})


def scheduler(cluster: Cluster) -> images.Image:
    """Returns an image with the cluster's own kube-scheduler, as a real program that holds a Lease."""
    program = cluster.folder / "usr/bin/kube-scheduler"
    link = images.symlink("usr/local/bin/kube-scheduler", str(program))
    return images.with_programs("scheduler", program).derive("scheduler", [link])
