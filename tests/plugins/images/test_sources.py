"""Images from a real registry, from podman's store, and from archives."""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import gzip
import http.client
import http.server
import json
import os
import platform
import shutil
import subprocess
import tarfile
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from onethrone.harness.systems.packages.program_cache import ProgramTree, UnavailableProgram
from onethrone.harness.util.filesystem import user_dirs
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.images import config, sources, unpacking, workspace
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
    for variable in ("DOCKER_CONFIG", "DOCKER_AUTH_CONFIG", "REGISTRY_AUTH_FILE", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")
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


def test_the_login_in_docker_auth_config_comes_first_and_is_not_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path / "bin/skopeo", f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\nexec {shutil.which("skopeo")} "$@"\n')
    with images.registry(login=True) as registry:
        name, in_parts = registry.push(OLD), {"username": USER, "password": PASSWORD}
        write(tmp_path / ".docker/config.json", registry.auth_file("wrong"))
        for text in (registry.auth_file(), json.dumps({"auths": {f"https://{registry.address}/v1/": in_parts}})):
            monkeypatch.setenv("DOCKER_AUTH_CONFIG", text)
            assert build_of(name) == "old"
            shutil.rmtree(user_dirs.programs().parent / "tags")  # or the last digest would hide a refused login
        encoded = json.loads(registry.auth_file())["auths"][registry.address]["auth"]
        saved = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
        assert not [secret for secret in (encoded, PASSWORD) if secret.encode() in saved]

        monkeypatch.setenv("DOCKER_AUTH_CONFIG", json.dumps({"auths": {"127.0.0.1:1": in_parts}}))
        assert "requires a valid login" in refusal(name)


def test_an_invalid_docker_auth_config_is_named_and_ignored(
    served: Registry, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", served.auth_file().replace('"', "'"))
    with Progress().as_current():
        assert build_of(served.push(OLD)) == "old"
    assert "DOCKER_AUTH_CONFIG is ignored" in capsys.readouterr().err


@pytest.mark.parametrize("save", ["cp {archive} saved", "echo content digest not found >&2; exit 1"])
def test_the_registry_replaces_an_incomplete_copy_in_docker(
    served: Registry, tmp_path: Path, save: str, capsys: pytest.CaptureFixture[str]
) -> None:
    archive = tmp_path / "partial"
    with tarfile.open(OLD.archive(tmp_path / "whole")) as whole, tarfile.open(archive, "w") as partial:
        (layer,) = json.load(whole.extractfile("manifest.json"))[0]["Layers"]
        for entry in whole:
            if entry.name != layer:
                partial.addfile(entry, whole.extractfile(entry))
    script = f"case $2 in inspect) echo {OLD.id} {images.ARCHITECTURE} ;; save) {save.format(archive=archive)} ;; esac"
    write(tmp_path / "bin/docker", f"#!/bin/sh\n{script}\n")
    with Progress().as_current():
        assert build_of(served.push(OLD, tmp_path.name.lower())) == "old"
    assert "because docker could not export a complete copy" in capsys.readouterr().err
    assert "docker could not export a complete copy" in refusal(f"{served.address}/only-local")


@contextlib.contextmanager
def failing_proxy(served: Registry, fails: Callable[[str], bool]) -> Iterator[str]:
    """The address of a proxy for the registry, which answers 503 if `fails` says so for a request's path."""

    class Proxy(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if fails(self.path):
                self.send_error(503)
                return
            with contextlib.closing(http.client.HTTPConnection(served.address)) as connection:
                connection.request("GET", self.path, headers={"Accept": ", ".join(self.headers.get_all("Accept", ()))})
                answer = connection.getresponse()
                self.send_response(answer.status)
                self.send_header("Content-Type", answer.headers["Content-Type"])
                self.end_headers()
                self.wfile.write(answer.read())

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def test_a_passing_error_of_the_registry_is_retried_a_few_times(
    served: Registry, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unpacking, "RETRY_AFTER_S", (0, 0))
    served.push(OLD, "flaky:1.0")
    asked: collections.Counter[str] = collections.Counter()

    def fails(path: str) -> bool:
        asked[path] += 1
        return asked[path] == 1 or "/down/" in path

    with failing_proxy(served, fails) as address:
        assert build_of(f"{address}/flaky:1.0") == "old"
        assert sources.list_releases(f"{address}/flaky:{{version}}") == ("1.0",)
        assert "503" in refusal(f"{address}/down:1")
        asked["/v2/absent/manifests/1"] = 1
        assert "has no such image" in refusal(f"{address}/absent:1")
    assert (asked["/v2/down/manifests/1"], asked["/v2/absent/manifests/1"]) == (3, 2)
