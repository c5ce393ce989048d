"""`onethrone hosts images kubernetes`. The suite in `tests/kubernetes_cluster` runs the image that it builds."""

from __future__ import annotations

import hashlib
import json
import tarfile
from pathlib import Path

import pytest

from onethrone.harness.hosts.provision.images import Recipe
from onethrone.plugins.kubernetes.cluster import agent_image
from onethrone.plugins.kubernetes.plan.schema import DEFAULT_IMAGE
from tests.journeys.command import onethrone

COMMAND = ("hosts", "images", "kubernetes")


@pytest.fixture(autouse=True)
def tiny_cached_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for name in ("etc/ssh/sshd_config", "etc/ssh/ssh_host_ed25519_key", "etc/apt/sources.list"):
        file = tmp_path / "cache/onethrone/images" / Recipe().name / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()


def test_the_archive_has_the_default_tag_and_no_private_files() -> None:
    assert "kind load image-archive onethrone-agent.tar" in onethrone(*COMMAND).expect(0).stdout
    archive = Path("onethrone-agent.tar").read_bytes()
    with tarfile.open("onethrone-agent.tar") as tar:
        parts = {part.name: archive[part.offset_data : part.offset_data + part.size] for part in tar}
        (manifest,) = json.loads(parts["manifest.json"])
        (layer,) = manifest["Layers"]
        with tarfile.open(fileobj=tar.extractfile(layer)) as files:
            assert [(file.name, file.uid) for file in files if file.isfile()] == [("./etc/ssh/sshd_config", 0)]
    assert manifest["RepoTags"] == [DEFAULT_IMAGE]
    digest = hashlib.sha256(parts[layer]).hexdigest()
    assert json.loads(parts[manifest["Config"]])["rootfs"]["diff_ids"] == [f"sha256:{digest}"]


def test_an_output_in_a_missing_folder_is_a_usage_error() -> None:
    assert "cannot write missing/a.tar" in onethrone(*COMMAND, "--out=missing/a.tar").expect(254).stderr


def test_without_mmdebstrap_the_error_shows_how_to_build_with_docker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent_image, "PATH", "/missing")
    assert "--containerfile | docker build" in onethrone(*COMMAND, "trixie+jq").expect(254).stderr
    containerfile = onethrone(*COMMAND, "trixie+jq", "--containerfile").expect(0).stdout
    assert {"docker.io/library/debian:trixie-slim", "nftables", "jq"} <= set(containerfile.split())
