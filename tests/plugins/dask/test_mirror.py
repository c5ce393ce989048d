"""The user's files reach a worker that shares no file system with the controller, and its paths stay there."""

from __future__ import annotations

import gzip
import shutil
import stat
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from onethrone.harness import UsageError
from onethrone.harness.campaign.planning import plan as plans
from onethrone.plugins.dask import messages, mirror
from onethrone.plugins.dask.messages import Kit, PackedFile, unpack
from onethrone.plugins.dask.mirror import Mirror, kit_of
from tests.journeys.record import USURPER

PLAN = """
[notify]
url = "https://hooks.example.org/secret"
[hosts]
ensembles = ["lab:3"]
[[targets]]
system = "systems/toy.toml"
servers = [3]
guarantees = ["checks/own.py:always"]
"""
LOAD = """
import sys, msgspec
from pathlib import Path
from onethrone.harness.campaign.planning import plan
from onethrone.plugins.dask import runner, messages, mirror
runner.JobRunner(Path(sys.argv[1]), msgspec.msgpack.decode(sys.stdin.buffer.read(), type=messages.Kit))
for path in sorted(mirror.uploads_of(plan.load(Path("results/campaign.toml")))):
    print(path.name, (path / "link" if path.is_dir() else path).read_text())
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A user's working directory, whose system names files in every way."""
    folder = tmp_path / "project"
    tables = f"""
[settings]
version = "1.2"
[files]
"a.conf" = {{ from = "../a.conf" }}
"b.conf" = {{ from = "{folder}/b.conf" }}
[programs]
near = {{ upload = "build" }}
far = {{ upload = "{folder}/far-{{version}}" }}
"""
    texts = {"campaign.toml": PLAN, "systems/toy.toml": USURPER.read_text() + tables, "a.conf": "a", "b.conf": "b"}
    texts |= {"systems/build/server": "built", "far-1.2": "released", "unrelated.txt": "private"}
    texts |= {"checks/own.py": "from mirrored_helper import always", "checks/mirrored_helper.py": "always = len"}
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    (folder / "systems/build/link").symlink_to("server")
    monkeypatch.chdir(folder)
    monkeypatch.delitem(sys.modules, "mirrored_helper", raising=False)
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    return folder


@pytest.mark.slow
def test_a_worker_loads_the_plan_with_its_files_uploads_and_checks_from_the_kit_alone(project: Path) -> None:
    kit = kit_of(project / "results", plans.load(project / "campaign.toml"))
    assert "secret" not in kit.plan
    assert not [name for name in kit.files if b"unrelated" in name]
    shutil.rmtree(project)
    (root := project.with_name("root")).mkdir()
    command = [sys.executable, "-P", "-c", LOAD, str(root)]
    loaded = subprocess.run(command, input=msgspec.msgpack.encode(kit), capture_output=True, cwd=root, check=False)
    assert loaded.stdout.decode().splitlines() == ["far-1.2 released", "build built"], loaded.stderr.decode()


def test_uploads_that_are_too_large_for_the_workers_are_refused(project: Path) -> None:
    (project / "campaign.toml").write_text(PLAN.partition("guarantees")[0])
    with (project / "far-1.2").open("wb") as file:
        file.truncate(messages.BYTES_MAX + 1)
    with pytest.raises(UsageError, match=r"limit is 256 MB; the largest file is .*far-1\.2"):
        mirror.needed_files(plans.load(project / "campaign.toml"))


def test_a_folder_comes_back_with_the_controllers_paths_and_without_logs_that_are_too_large(tmp_path: Path) -> None:
    there = Mirror(tmp_path / "root", Kit(b"/srv/nightly", b"/srv", b"/home/me", "", {}, []))
    run = there.campaign / "runs/h1/h1/1Z"
    (run / "n1").mkdir(parents=True)
    (run / "report.html").write_text(f"onethrone shrink {run}")
    (run / "history.jsonl.gz").write_bytes(gzip.compress(bytes(there.cwd / "checks.py")))
    (run / "n1/small.log").write_text("small")
    with (run / "n1/large.log").open("wb") as file:
        file.truncate(messages.BYTES_MAX)
    unpack(there.pack(there.campaign / "runs/h1"), here := tmp_path / "here")
    assert (here / "h1/1Z/report.html").read_text() == "onethrone shrink /srv/nightly/runs/h1/h1/1Z"
    assert gzip.decompress((here / "h1/1Z/history.jsonl.gz").read_bytes()) == b"/srv/checks.py"
    assert [path.name for path in (here / "h1/1Z/n1").iterdir()] == ["small.log"]
    assert "n1/large.log was too large" in (here / "left-out.txt").read_text()


@pytest.mark.parametrize("name", ["../outside/file", "{outside}/file", "link/file"])
def test_nothing_is_unpacked_outside_its_folder(tmp_path: Path, name: str) -> None:
    (outside := tmp_path / "outside").mkdir()
    files = {
        b"link": PackedFile.of(bytes(outside), stat.S_IFLNK),
        name.format(outside=outside).encode(): PackedFile.of(b"x"),
    }
    with pytest.raises(OSError, match=r"is not a valid path|File exists"):
        unpack(files, tmp_path / "inside")
    assert not list(outside.iterdir())


@pytest.mark.needs_plugins
def test_a_worker_gets_the_files_of_an_application(project: Path) -> None:
    target = 'system = "etcd"\napplications = [{ command = "cat", upload = ["a.conf"] }]'
    (project / "campaign.toml").write_text(f'[hosts]\nensembles = ["lab:3"]\n[[targets]]\n{target}')
    assert mirror.uploads_of(plans.load(project / "campaign.toml")) == {project / "a.conf"}
