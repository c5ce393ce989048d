"""Builds the image of Onethrone's own pods, as an archive in the format of `docker save`.

The image has the same files as a host of `--hosts containers:N`, so building it needs no container engine or registry.
"""

from __future__ import annotations

import hashlib
import json
import platform
import shlex
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path

from onethrone.errors import UsageError
from onethrone.harness.hosts.provision.images import BUILD_DEADLINE_S, PACKAGES, TOOL, Recipe
from onethrone.harness.hosts.provision.linux import PATH
from onethrone.harness.util.process.user_namespace import as_root
from onethrone.plugins.images.unpacking import architecture_of
from onethrone.plugins.kubernetes.plan.schema import DEFAULT_IMAGE

_PRIVATE_FILES = ("./etc/ssh/ssh_host_*", "./etc/apt/*", "./etc/hostname", "./etc/resolv.conf", "./var/log/*")
"""Keys, and settings copied from this machine. They are left out because users may push the image to a registry."""
_IMAGE_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def containerfile(recipe: Recipe) -> str:
    """Returns a Containerfile for an image with the same packages, for machines that lack Debian's build tool."""
    packages = " ".join((*PACKAGES, *recipe.packages))
    return (
        f"FROM docker.io/library/debian:{recipe.release}-slim\n"
        f"RUN apt-get update && apt-get install --yes --no-install-recommends {packages} \\\n"
        "    && mkdir -p /run/sshd && rm -rf /etc/ssh/ssh_host_* /var/lib/apt/lists/*"
    )


def write_archive(path: Path, recipe: Recipe) -> None:
    """Writes the image to `path` atomically, tagged as `DEFAULT_IMAGE`. Raises UsageError if that fails."""
    if not recipe.is_built and shutil.which(TOOL.tool, path=PATH) is None:
        command = f"onethrone hosts images kubernetes {recipe.text}".strip()
        raise UsageError(
            f"building the image needs {TOOL.tool}, which is not installed",
            remedy=f"On Debian or Ubuntu, run `sudo apt-get install {TOOL.tool}`. Or build the image with Docker:\n"
            f"  {command} --containerfile | docker build --tag {DEFAULT_IMAGE} -\n"
            f"  docker save --output {shlex.quote(str(path))} {DEFAULT_IMAGE}",
        )
    try:
        with tempfile.TemporaryDirectory(prefix=".onethrone-image-", dir=path.parent) as name:
            scratch = Path(name)
            _write_layer(recipe.folder(), scratch / "layer.tar")
            _write_metadata(scratch / "layer.tar")
            parts = sorted(scratch.iterdir())
            with tarfile.open(scratch / "image.tar", "w") as archive:
                for part in parts:
                    archive.add(part, part.name)
            (scratch / "image.tar").replace(path)
    except OSError as error:
        raise UsageError(f"cannot write {path}: {error.strerror}", remedy="Choose another --out.") from None


def _write_layer(root: Path, layer: Path) -> None:
    """Packs a root file system into a tar file. Only root of our user namespace sees the files' true owners."""
    excluded = [f"--exclude={pattern}" for pattern in _PRIVATE_FILES]
    command = as_root("tar", "--create", "--numeric-owner", "--sort=name", *excluded, f"--directory={root}", ".")
    with layer.open("wb") as file:
        result = subprocess.run(command, stdout=file, stderr=subprocess.PIPE, timeout=BUILD_DEADLINE_S, check=False)
    if result.returncode != 0:
        raise UsageError(f"cannot pack the image in {root}: {result.stderr.decode(errors='replace').strip()[:300]}")


def _write_metadata(layer: Path) -> None:
    """Writes the configuration and the manifest of an image with this one layer into the layer's folder."""
    with layer.open("rb") as file:
        layer_digest = hashlib.file_digest(file, "sha256").hexdigest()
    config = json.dumps(
        {
            "architecture": architecture_of(platform.machine()),
            "os": "linux",
            "config": {"Env": [f"PATH={_IMAGE_PATH}"], "Cmd": ["bash"]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer_digest}"]},
        }
    )
    config_name = f"{hashlib.sha256(config.encode()).hexdigest()}.json"
    layer.with_name(config_name).write_text(config)
    manifest = [{"Config": config_name, "RepoTags": [DEFAULT_IMAGE], "Layers": [layer.name]}]
    layer.with_name("manifest.json").write_text(json.dumps(manifest))
