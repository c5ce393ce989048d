"""Whatever cleans up after us removes only what is ours."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.hosts.provision import registry, supervisor
from onethrone.harness.hosts.provision.lab import Lab
from tests.support.lab_runs import until
from tests.support.sandbox import NEEDS_ROOT

pytestmark = [pytest.mark.lab, NEEDS_ROOT]
NOBODY = 65534


def folder_with(path: Path, marker: str = '{"supervisor": 1, "ephemeral": true}') -> Path:
    """Makes a folder that looks like a lab's, and returns a file in it that a sweep would remove."""
    path.mkdir()
    (path / "lab.json").write_text(marker)
    (path / "hosts").touch()
    return path / "hosts"


def test_a_sweep_follows_no_link(tmp_path: Path) -> None:
    precious = folder_with(tmp_path / "other")
    (tmp_path / "lab").symlink_to("other")
    supervisor.sweep_when_dead(str(tmp_path / "lab"))
    assert precious.exists()


def test_a_supervisor_spares_what_has_taken_the_place_of_its_folder(tmp_path: Path) -> None:
    program = "import sys; from onethrone.harness.hosts.provision.lab import Lab; "
    program += "print(Lab.up(1, sys.argv[1]).supervisor_pid); input()"
    argv = [sys.executable, "-u", "-c", program, str(tmp_path / "lab")]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as creator:
        assert creator.stdout is not None
        its_supervisor = Path(f"/proc/{int(creator.stdout.readline())}/cwd")
        shutil.rmtree(tmp_path / "lab")
        with Lab.up(1, tmp_path / "lab") as new:
            creator.kill()
            until(lambda: not its_supervisor.exists(), 60, "the old supervisor has ended")
            assert new.ssh_config.exists()


@pytest.mark.parametrize(("owner", "mode"), [(NOBODY, 0o755), (0, 0o777)])
def test_no_lab_is_kept_where_another_user_could_change_its_ssh_config(tmp_path: Path, owner: int, mode: int) -> None:
    os.chown(tmp_path, owner, -1)
    tmp_path.chmod(mode)
    with pytest.raises(UsageError, match="writable by another user"):
        Lab.up(1, tmp_path).down()


@pytest.mark.parametrize("marker", ['{"name": "mine"}', "[]", "text"])
def test_down_refuses_a_folder_whose_lab_json_is_somebody_elses(tmp_path: Path, marker: str) -> None:
    precious = folder_with(tmp_path / "project", marker)
    assert not supervisor.is_abandoned(str(precious.parent))
    with pytest.raises(UsageError):
        registry.provisioner("lab").down(precious.parent)
    assert precious.exists()


def test_clean_spares_a_folder_that_merely_holds_an_injector(tmp_path: Path) -> None:
    for name in ("app", "nightly-20261225T120000Z"):
        (tmp_path / name / "injector").mkdir(parents=True)
    program = "import sys; from onethrone.nemesis.injector.leftovers import clean; clean(sys.argv[1], force=True)"
    subprocess.run(["unshare", "--net", sys.executable, "-c", program, tmp_path], check=True, timeout=120)
    assert [path.name for path in tmp_path.iterdir()] == ["app"]
