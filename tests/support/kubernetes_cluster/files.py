"""Fills a test cluster's folder with its programs, images and credentials."""

from __future__ import annotations

import dataclasses
import json
import platform
import secrets
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.plugins.conda import conda
from tests.support.images import Image, busybox

CONTEXT = "onethrone-test"
VERSION = "1.34.3"
DEADLINE_S = 300

_CONDA_PROGRAMS = {
    ("kubernetes-server", VERSION): ("kube-apiserver", "kube-controller-manager", "kube-scheduler"),
    ("kubernetes-node", VERSION): ("kubelet", "kube-proxy"),
    ("kubernetes-client", VERSION): ("kubectl",),
    ("kubernetes-helm", ""): ("helm",),
    ("coredns", ""): ("coredns",),
}
_DEBIAN_PACKAGES = ("containerd", "runc", "containernetworking-plugins")
"""These are unpacked instead of installed, because they would conflict with the packages of a developer's Docker."""


def add_programs(folder: Path) -> None:
    """Copies the cluster's scripts into the folder, and its programs into the subfolder `usr`."""
    for script in Path(__file__).parent.glob("*.sh"):
        shutil.copy(script, folder)
    _run(folder, "apt-get", "download", *_DEBIAN_PACKAGES)
    for archive in folder.glob("*.deb"):
        _run(folder, "dpkg", "--extract", archive.name, "unpacked")
    (folder / "unpacked/usr").rename(folder / "usr")
    here = HostPlatform(platform.machine(), platform.python_version(), platform.libc_ver()[1])
    for (package, version), programs in _CONDA_PROGRAMS.items():
        with conda.fetched(package, version, here) as tree:
            for program in programs:
                shutil.copy(tree.path / "bin" / program, folder / "usr/bin")
    (folder / "clients").mkdir()
    for program in ("kubectl", "helm"):
        (folder / "clients" / program).symlink_to(folder / "usr/bin" / program)


def add_images(folder: Path, images: Sequence[Image]) -> None:
    """Saves the images for the nodes to load, each as `lab.invalid/NAME`. Adds the image for the pods' sandboxes."""
    (folder / "images").mkdir()
    for image in (busybox().derive("pause", Cmd=["sleep", "99999999"]), *images):
        save_image(image, folder / "images")


def save_image(image: Image, folder: Path) -> Path:
    """Writes an archive of the image, named `lab.invalid/NAME`, into the folder and returns its path."""
    return dataclasses.replace(image, name=f"lab.invalid/{image.name}").archive(folder / f"{image.name}.tar")


def add_credentials(folder: Path, api_port: int) -> None:
    """Writes a certificate, an administrator's token, and one kubeconfig each for inside and outside the cluster."""
    names = "subjectAltName=IP:127.0.0.1,IP:10.77.0.1,IP:10.96.0.1,DNS:kubernetes.default.svc"
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", "-addext", names]
    _run(folder, *request, "-keyout", "api.key", "-out", "api.crt")
    token = secrets.token_hex(16)
    (folder / "tokens.csv").write_text(f"{token},admin,1,system:masters\n")
    for name, endpoint in {"kubeconfig": f"127.0.0.1:{api_port}", "internal-kubeconfig": "10.77.0.1:6443"}.items():
        server = {"server": f"https://{endpoint}", "certificate-authority": str(folder / "api.crt")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": CONTEXT,
            "contexts": [{"name": CONTEXT, "context": {"cluster": CONTEXT, "user": "admin"}}],
            "clusters": [{"name": CONTEXT, "cluster": server}],
            "users": [{"name": "admin", "user": {"token": token}}],
        }
        (folder / name).write_text(json.dumps(config))


def _run(folder: Path, *command: str) -> None:
    """Runs a command in the folder, and fails the test with the command's error output if it does not succeed."""
    result = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert result.returncode == 0, result.stderr
