"""An image under `[programs]`, and where each command of such a file runs."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest

from onethrone.plugins.images import container_on_host
from onethrone.plugins.images.containers import container_in
from onethrone.plugins.leases.systems import from_options
from onethrone.plugins.leases.systems.from_options import CandidateOptions
from tests.support.toml_systems import load_system, refused

FILE = """
{top}
[programs]
thing = {{ image = "{image}" }}
[patterns]
leads = 'leads'
follows = 'follows (?P<leader>n\\d)'
[guarantees]
convergence = "10s"
"""


def text(top: str = "", image: str = "example.org/thing:1") -> str:
    return FILE.format(top=top, image=image)


def shell(folder: Path, script: str, *has: str) -> str:
    """The command for a script, with IN for the way into an image that has these programs."""
    (folder / "container.json").write_bytes(load_system(folder, text()).server("n1").read_files()["container.json"])
    (programs := folder / "programs/thing/rootfs/bin").mkdir(parents=True)
    (folder / "programs/thing/image.json").write_text(json.dumps({"config": {}}))
    for name in has:
        (programs / name).touch()
    argv = container_on_host.Setup(str(folder)).shell(script, "exec")
    return (
        " | ".join(argv)
        .replace(" | ".join(way := container_on_host.launcher(str(folder), "exec")), "IN")
        .replace(shlex.join(way), "IN")
    )


@pytest.mark.parametrize(
    ("script", "has", "command"),
    [
        ("", "", "IN"),
        ("exec ctl 'a b' c", "ctl", "IN | ctl | a b | c"),
        ("thing --fast", "sh", "IN | thing | --fast"),
        ("ctl $X > out; echo 'a; cat'", "ctl sh", "IN | sh | -c | ctl $X > out; echo 'a; cat'"),
        ("A=1 ctl get | cat", "ctl sh", "sh | -c | A=1 IN ctl get | cat"),
        ('test "$(timeout 2 /bin/ctl)" = up', "ctl", 'sh | -c | test "$(timeout 2 IN /bin/ctl)" = up'),
        ("ID=$X exec thing", "sh", "sh | -c | ID=$X exec IN thing"),
        ("python3 status.py", "sh", "sh | -c | python3 status.py"),
    ],
)
def test_the_images_programs_run_in_it_and_others_on_the_host(
    script: str, has: str, command: str, tmp_path: Path
) -> None:
    assert shell(tmp_path, script, *has.split()) == command


@pytest.mark.parametrize(
    ("top", "working_dir", "data_dir"),
    [
        ("", "", "container/data"),
        ('data_dir = "db"', "/run/7/data", "data/db"),
        ('files.conf = "x"', "/run/7/data", ""),
        ('files.conf = "x"\ndata_dir = "/var/lib/thing"', "/run/7/data", "container/data"),
    ],
)
def test_faults_hit_the_data_wherever_the_file_keeps_it(
    top: str, working_dir: str, data_dir: str, tmp_path: Path
) -> None:
    server = load_system(tmp_path, text(top)).server("n1")
    container = container_in(server)
    assert container is not None
    assert (container.working_dir, container.user, server.data_dir) == (working_dir, "", data_dir)


def test_the_version_selects_among_archives(tmp_path: Path) -> None:
    for version in ("1.9", "1.10"):
        (tmp_path / f"thing-{version}.tar").touch()
    system = load_system(tmp_path, text('settings.version = "1.9"', "thing-{version}.tar"))
    assert system.releases() == ("1.9", "1.10")  # type: ignore[attr-defined]
    assert [program.origin_in("image") for program in system.server("n1").needed_programs] == [
        f"{tmp_path}/thing-1.9.tar"
    ]


def test_a_second_image_is_refused(tmp_path: Path) -> None:
    [problem] = refused(tmp_path, text().replace("[patterns]", 'other = { image = "redis" }\n[patterns]'))
    assert "only one program can be an image, and thing already is one" in problem


def test_a_candidate_may_be_an_image_with_arguments(tmp_path: Path) -> None:
    written = from_options.document(CandidateOptions("etcd", "ghcr.io/me/operator:1.2 --leader-elect"), tmp_path)
    assert (written["name"], written["start"]) == ("operator", "exec image --leader-elect")
    assert written["programs"] == {"image": {"image": "ghcr.io/me/operator:1.2"}}
