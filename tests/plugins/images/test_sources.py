"""Images from a real registry, from podman's store, and from archives."""

from __future__ import annotations

import dataclasses
import gzip
import json
import os
import platform
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from onethrone.harness.systems.packages.program_cache import ProgramTree, UnavailableProgram
from onethrone.harness.util.filesystem import user_dirs
from onethrone.plugins.images import config, sources, workspace
from tests.support import images
from tests.support.images import PASSWORD, USER, Image, Registry
from tests.support.sandbox import NEEDS_ROOT

pytestmark = pytest.mark.containers

CHECK = {"Test": ["CMD", "true"], "Retries": 7}
OLD, NEW = (Image("").derive("thing", {"/build": text}, Healthcheck=CHECK) for text in ("old", "new"))
FOREIGN = dataclasses.replace(NEW, architecture="s390x")


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR"):
        monkeypatch.setenv(variable, str(tmp_path))
    for variable in ("DOCKER_CONFIG", "REGISTRY_AUTH_FILE", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")


@pytest.fixture(scope="module")
def served() -> Iterator[Registry]:
    with images.registry() as registry:
        yield registry


def fetch(image: str | Path, pins: Sequence[str] = ()) -> ProgramTree:
    with sources.fetched(str(image), platform.machine(), pins) as tree:
        return tree


def build_of(image: str | Path, pins: Sequence[str] = ()) -> str:
    tree = fetch(image, pins)
    assert config.read(tree).config.healthcheck == config.Healthcheck(["CMD", "true"], retries=7)
    return (tree.path / "rootfs/build").read_text()


def refusal(image: str | Path) -> str:
    with pytest.raises(UnavailableProgram) as caught:
        fetch(image)
    assert not list(user_dirs.programs().parent.glob("building/*"))
    return f"{caught.value.message}\n{caught.value.remedy}"


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o700)
    return path


def skopeo(*arguments: str) -> None:
    subprocess.run(["skopeo", "--insecure-policy", "copy", "--quiet", *arguments], timeout=120, check=True)


def test_a_tag_is_followed_unless_it_is_pinned_and_is_remembered_for_an_outage() -> None:
    with images.registry() as registry:
        name = registry.push(OLD)
        tree = fetch(name)
        assert (tree.version, f"sha256:{tree.sha256}", config.read(tree).digest) == (OLD.digest, OLD.id, OLD.id)
        registry.push(NEW)
        assert build_of(name) == "new"
        assert build_of(name, [f"{name}@sha256:{'0' * 64}"]) == "new"
    assert build_of(name) == "new"
    assert build_of(name, [f"{name}@{OLD.digest}"]) == build_of(f"{name}@{OLD.digest}") == "old"
    assert f"{registry.address} is unreachable (connection refused)" in refusal(f"{registry.address}/other")


def test_a_list_gives_the_image_for_the_hosts_platform(served: Registry) -> None:
    assert build_of(served.push_list([FOREIGN, OLD], "both")) == "old"
    assert "is not built for the hosts' platform" in refusal(served.push_list([FOREIGN], "list"))
    assert "it is built for linux/s390x" in refusal(served.push(FOREIGN, "single"))


def test_a_missing_image_and_a_damaged_one_are_refused(served: Registry) -> None:
    assert "has no such image" in refusal(f"{served.address}/access-denied:1")
    assert "invalid configuration" in refusal(served.push(OLD.derive("nul", User="a\0b")))
    lying = Image("lying", [images.Layer(NEW.layers[0].blob, OLD.layers[0].diff_id)], OLD.config)
    assert lying.id == OLD.id
    assert "cannot be unpacked" in refusal(served.push(lying))


def test_each_kind_of_login_is_used(tmp_path: Path) -> None:
    docker, podman = tmp_path / ".docker/config.json", tmp_path / "containers/auth.json"
    answer = json.dumps({"Username": USER, "Secret": PASSWORD})
    with images.registry(login=True) as registry:
        script = f"#!/bin/sh\n[ \"$1 $(cat)\" = 'get {registry.address}' ] && echo '{answer}'\n"
        write(tmp_path / "bin/docker-credential-vault", script)
        name = registry.push(OLD)
        assert f"docker login {registry.address}" in refusal(name)
        write(docker, registry.auth_file("wrong"))
        assert "requires a valid login" in refusal(name)
        docker.unlink()
        for path, text in [
            (docker, registry.auth_file()),
            (podman, registry.auth_file()),
            (docker, json.dumps({"credsStore": "vault", "auths": {registry.address: {}}})),
            (docker, json.dumps({"credHelpers": {registry.address: "vault"}})),
        ]:
            write(path, text)
            assert build_of(name) == "old"
            path.unlink()
            shutil.rmtree(user_dirs.programs().parent)


def test_archives_of_both_formats_are_read_and_a_new_one_is_noticed(tmp_path: Path) -> None:
    path = tmp_path / "a: b.tar"
    assert build_of(OLD.archive(path)) == "old"
    path.write_bytes(gzip.compress(NEW.archive(path).read_bytes()))
    assert build_of(path) == "new"
    skopeo(
        "--dest-compress-format=zstd", f"docker-archive:{OLD.archive(tmp_path / 'd')}", f"oci-archive:{tmp_path}/o:x"
    )
    path.write_bytes(gzip.compress((tmp_path / "o").read_bytes()))
    assert (fetch(path).path / "rootfs/build").read_text() == "old"
    assert "exactly one image" in refusal(write(path, "text"))
    assert "does not exist" in refusal(tmp_path / "missing")


@NEEDS_ROOT
def test_the_local_store_comes_first_and_a_rebuilt_tag_is_noticed(
    served: Registry, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = f'[storage]\ndriver = "vfs"\ngraphroot = "{tmp_path}/store"\nrunroot = "{tmp_path}/run"\n'
    monkeypatch.setenv("CONTAINERS_STORAGE_CONF", str(write(tmp_path / "storage.conf", store)))
    # podman refuses a store that is not the one in its database, and a runroot with a long path.
    podman = f'#!/bin/sh\nexec {shutil.which("podman")} --tmpdir {tmp_path}/tmp "$@"\n'
    write(tmp_path / "bin/podman", podman)
    name = served.push(OLD.derive("stored", {"/build": "remote"}))
    for image, text in [(OLD, "old"), (NEW, "new")]:
        skopeo(f"docker-archive:{image.archive(tmp_path / 'a')}", f"containers-storage:{name}")
        assert build_of(name) == text
    assert fetch(name).version == ""


def test_an_image_is_saved_by_an_id_that_dockers_containerd_store_accepts(tmp_path: Path) -> None:
    """The script answers as Docker 26 does with that store.  test_like_docker.py uses a real engine."""
    script = f"""#!/bin/sh
case "$*" in
"image inspect "*) echo {OLD.id} {images.ARCHITECTURE} ;;
"image save --output saved {OLD.id}") cp {OLD.archive(tmp_path / "archive")} saved ;;
*) echo "invalid repository name, cannot specify 64-byte hexadecimal strings" >&2; exit 1 ;;
esac
"""
    write(tmp_path / "bin/docker", script)
    assert build_of("shop-worker") == "old"


def test_runs_that_want_the_same_image_share_one_pull(served: Registry) -> None:
    name = served.push(OLD.derive("shared", {"/more": ""}))
    with ThreadPoolExecutor(4) as pool:
        (tree,) = set(pool.map(fetch, [name] * 4))
    assert list(user_dirs.programs().iterdir()) == [tree.path]


def test_a_pull_has_a_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path / "bin/skopeo", "#!/bin/sh\nexec sleep 600\n")
    monkeypatch.setattr(workspace, "DEADLINE_S", 0.3)
    assert "unpacked within 0.3 s" in refusal(OLD.archive(tmp_path / "a"))
