"""Containers as hosts: made of an image, with few rights, used by a user with sudo, and gone when they end."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from checker.history import read
from harness import UsageError
from harness.hosts.provision import registry
from harness.hosts.provision.images import Image, Recipe
from harness.hosts.provision.lab import Lab
from harness.hosts.ssh.remote import Remote
from tests.lab.test_lab import as_a_user, isolated
from tests.lab.test_run import faults, onethrone, run_of

ROOT = Path(__file__).resolve().parents[2]
HOSTS = ("n1", "n2", "n3")
USER = """
useradd --password '*' --create-home --shell /bin/bash someone
echo 'someone ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/someone
"""


@pytest.fixture(scope="module")
def image() -> Path:
    """`make test` has built it, if this machine reaches a mirror of Debian."""
    try:
        return Recipe().folder()
    except UsageError as error:
        pytest.skip(f"containers are not tested: {error}")


@pytest.fixture(scope="module")
def lab(image: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Three containers, with a user who may use sudo."""
    with Lab.up(3, tmp_path_factory.mktemp("containers") / "lab", scheme="containers", image=str(image)) as made:
        for host in made.hosts:
            with Remote(host, made.ssh_config) as remote:
                remote.run(["sh", "-ec", USER])
        yield made


def test_a_host_has_the_images_files_and_writes_its_own(lab: Lab, image: Path) -> None:
    with Remote("n1", lab.ssh_config) as remote:
        assert remote.run("hostname; . /etc/os-release; echo $VERSION_CODENAME").text == "n1\nbookworm"
        remote.run("rm /usr/bin/sudo; echo mine > /etc/mine; useradd nobody-else")
    with Remote("n2", lab.ssh_config) as remote:
        assert remote.run("test -x /usr/bin/sudo; ls /etc/mine 2>&1 || true").text.endswith("No such file or directory")
    assert (image / "usr/bin/sudo").exists()
    with Remote("n1", lab.ssh_config) as remote:
        remote.put((image / "usr/bin/sudo").read_bytes(), "/usr/bin/sudo", 0o4755)


def test_root_has_the_rights_that_faults_need_and_none_over_this_machine(lab: Lab) -> None:
    with Remote("n1", lab.ssh_config) as remote:
        rights = int(remote.run("grep CapEff /proc/self/status").text.split()[1], 16)
    net_admin, net_raw, sys_admin = 12, 13, 21
    sys_module, sys_boot, sys_time = 16, 22, 25
    assert all(rights >> right & 1 for right in (net_admin, net_raw, sys_admin))
    assert not any(rights >> right & 1 for right in (sys_module, sys_boot, sys_time))


def test_an_image_that_hosts_use_cannot_be_removed(lab: Lab, image: Path) -> None:
    with pytest.raises(UsageError, match="hosts use the image"):
        Image(image).remove()
    assert image.is_dir()


@pytest.fixture(scope="module")
def run(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A run on these hosts as somebody who has an ssh_config makes it, and no root."""
    config = lab.directory.parent / "ssh_config"
    config.write_text(lab.ssh_config.read_text().replace("User root", "User someone"))
    results = tmp_path_factory.mktemp("results")
    ended = onethrone(
        "run", "-F", config, "--hosts", "n1,n2,n3", "--time-limit", "32", "--seed", "7", "--results", results
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return run_of(results)


def test_a_run_is_valid_under_verified_faults_of_many_kinds(run: Path) -> None:
    verified = [op for op in faults(run / "history.jsonl", "ok") if op.value["evidence"]]
    assert len({op.f for op in verified}) >= 5
    refused = [op.value["error"] for op in read(run) if op.process == "nemesis" and "not permitted" in str(op.value)]
    assert refused == [], "a container lacks no right"


def test_logs_and_journals_come_from_containers_and_replay(run: Path) -> None:
    for host in HOSTS:
        for name in ("server.log", "events.jsonl", "journal.jsonl"):
            assert (run / host / name).stat().st_size > 0, f"{host}/{name}"
    ended = onethrone("replay", run, "--json")
    assert json.loads(ended.stdout)["verdict_same"] is True, ended.stderr


@pytest.mark.parametrize("way", ["down", "kill the creator", "kill the warden", "kill the keeper"])
def test_nothing_is_left_of_containers_however_they_end(image: Path, tmp_path: Path, way: str) -> None:
    assert_nothing_is_left("containers", image, tmp_path, way)


def assert_nothing_is_left(scheme: str, image: Path, tmp_path: Path, way: str, timeout_s: float = 240) -> None:
    program = Path(__file__).with_name("traces.py")
    script = f"mount -t sysfs none /sys; exec {sys.executable} {program} '{way}' {tmp_path}/at/lab {scheme} {image}"
    (tmp_path / "at").mkdir()
    done = subprocess.run(
        isolated(["sh", "-c", script]),
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    )
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout.splitlines()[-1])
    assert result["during"]["processes"] > 4
    assert result["left"] == {"processes": [], "mounts": [], "interfaces": [], "files": []}


WITHOUT_ROOT = """
import subprocess, sys, tempfile
from harness.hosts.provision.lab import Lab
from harness.hosts.provision.rootless import as_root
image = tempfile.mkdtemp(dir="/var/tmp")
subprocess.run(as_root("tar", "-C", image, "-xf", "image.tar"), check=True, timeout=120)
try:
    with Lab.up(2, scheme="containers", image=image) as lab:
        command = "id -un; hostname; nft add table inet trial && nft list tables; su someone -c 'id -u'"
        command = "useradd someone; " + command + "; timeout 9 bash -c 'exec 3<>/dev/tcp/n1/22; head -c 7 <&3'"
        done = subprocess.run(["ssh", "-F", lab.ssh_config, "n2", command], capture_output=True, timeout=60)
        print(done.stdout.split())
finally:
    subprocess.run(as_root("rm", "-rf", image), check=True, timeout=120)
print(lab.directory.exists())
"""


def test_containers_can_be_made_without_root(image: Path) -> None:
    """Of a copy of the image, whose files belong to this user, and under a low limit that the user cannot raise."""
    with tempfile.TemporaryDirectory(prefix="onethrone-") as made:
        subprocess.run(["tar", "-C", image, "-cf", f"{made}/image.tar", "."], check=True, timeout=120)
        done = as_a_user(Path(made), "labuser:300000:65536\n", WITHOUT_ROOT, "ulimit -n 4096")
    found = "[b'root', b'n2', b'table', b'inet', b'trial', b'1000', b'SSH-2.0']"
    assert done.stdout.splitlines() == [found, "False"], done.stderr


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("containers:3@sid", "'sid' is not a release of Debian"),
        ("containers:3@bookworm+a/b", "'a/b' is not the name of a package"),
        ("containers:0", "from 1 to 50"),
        ("containers:@trixie", "it is missing"),
    ],
)
def test_containers_that_cannot_be_are_refused_with_the_reason(text: str, says: str) -> None:
    with pytest.raises(UsageError, match=says):
        registry.parse(text)


@pytest.mark.parametrize("text", ["containers:3", "containers:2@trixie", "containers:1@+zookeeper"])
def test_a_spec_of_containers_says_how_it_was_written(text: str) -> None:
    assert registry.parse(text).text == text
