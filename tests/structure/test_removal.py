"""Deletes plug-ins, and uses what is left."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from onethrone import extension
from tests.journeys.command import CommandResult
from tests.structure.partial_copy import PartialCopy
from tests.support.paths import HISTORIES, ROOT, TESTS
from tests.support.simulations import short_run

pytestmark = pytest.mark.slow

PLUGINS = sorted(file.parent.name for file in ROOT.glob("plugins/*/plugin.py"))
HEAVY_LIBRARIES = {"numpy", "scipy", "rattler", "flask", "distributed"}
DRY_RUN = "run --dry-run --seed 1"
ON_LAB = f"{DRY_RUN} --hosts lab:3"

USES = {
    ON_LAB: (),
    f"{ON_LAB} --system etcd": ("etcd",),
    f"{ON_LAB} --system zookeeper": ("zookeeper",),
    f"{ON_LAB} --system nats": ("nats",),
    f"{ON_LAB} --system pysyncobj": ("pysyncobj",),
    f"{ON_LAB} --system redis-sentinel": ("catalog",),
    f"{ON_LAB} --system {TESTS}/journeys/usurper.toml": ("system_files",),
    f"{ON_LAB} --system etcd --application 'python3 app.py'": ("applications", "etcd"),
    f"{DRY_RUN} --store redis --candidate 'python3 app.py'": ("leases",),
    f"{DRY_RUN} --system {ROOT}/examples/compose/etcd/compose.yaml": ("compose", "etcd"),
    f"{DRY_RUN} --plan kubernetes.toml": ("kubernetes", "etcd"),
    f"check {min(HISTORIES.glob('good*.jsonl'))}": (),
    "check attached.jsonl": (),
    "check lease.jsonl": ("leases",),
    "check application.jsonl": ("applications",),
    "check kubernetes.jsonl": ("kubernetes",),
    "check primary.jsonl": ("failover_settings",),
    "bisect --help": ("bisect",),
    "failover --help": ("failover_times",),
    "import --help": ("incidents",),
    "serve --help": ("serve",),
}
"""Command lines, and the plug-ins that they use."""
INSTALLATIONS = [
    *(used for line, used in USES.items() if line.startswith(DRY_RUN)),
    ("bisect", "failover_settings", "failover_times", "incidents", "serve"),
]


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("project")
    (folder / "app.py").write_text("print('ACT')")
    (folder / "kubernetes.toml").write_text('system = "etcd"\n[kubernetes]\nnamespace = "shop"\nmembers = "app=etcd"')
    for name in ("attached", "lease", "application", "kubernetes", "primary"):
        shutil.unpack_archive(TESTS / f"journeys/recorded/{name}.tar.xz", folder / name)
        shutil.copy(next((folder / name).rglob("history.jsonl")), folder / f"{name}.jsonl")
    return folder


@pytest.fixture(scope="module")
def with_all(project: Path) -> dict[str, CommandResult]:
    results = PartialCopy(project, without=()).run(project, *USES)
    return {line: result.expect(0, 1, 2) for line, result in zip(USES, results, strict=True)}


@pytest.mark.parametrize("kept", INSTALLATIONS, ids=lambda kept: "+".join(kept) or "core")
def test_a_plug_in_works_with_only_those_that_it_needs(
    kept: tuple[str, ...], project: Path, with_all: dict[str, CommandResult], tmp_path: Path
) -> None:
    assert_only_users_are_affected(set(PLUGINS) - extension.with_needs(kept), project, with_all, tmp_path)


@pytest.mark.long_journey  # it takes two minutes, and the test above deletes many at a time
@pytest.mark.parametrize("name", PLUGINS)
def test_deleting_a_plug_in_affects_only_those_who_use_it(
    name: str, project: Path, with_all: dict[str, CommandResult], tmp_path: Path
) -> None:
    deleted = {other for other in PLUGINS if name in extension.with_needs([other])}
    assert_only_users_are_affected(deleted, project, with_all, tmp_path)


def assert_only_users_are_affected(
    deleted: set[str], project: Path, with_all: dict[str, CommandResult], folder: Path
) -> None:
    results = PartialCopy(folder, deleted).run(project, *USES)
    for (line, used), result in zip(USES.items(), results, strict=True):
        if "compose" in used and deleted.intersection(used) == {"etcd"}:
            result.expect(0)  # a Compose file may have a system that Onethrone does not know
        elif deleted.intersection(used):
            assert result.code == 254, f"{line}\n{result.stderr}"
        else:
            assert result.code == with_all[line].code, f"{line}\n{result.stderr}"
            if "--help" not in line:  # it lists the options of other plug-ins
                assert without_paths(result.stdout) == without_paths(with_all[line].stdout), line


def without_paths(text: str) -> str:
    """Hides the folders of the installation and of temporary files."""
    return re.sub(r"/\S+/", "/", text)


@pytest.mark.parametrize("deleted", [(), ("pytest",)], ids=["present", "deleted"])
def test_pytest_starts_with_or_without_our_plug_in_for_it(deleted: tuple[str, ...], tmp_path: Path) -> None:
    entry = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"]["onethrone"]
    environment = {"PYTHONPATH": str(PartialCopy(tmp_path, deleted).site), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-Werror", "-p", entry, "--markers"]
    markers = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True, timeout=120)
    assert ("pytest.mark.onethrone" in markers) == (not deleted)


def test_the_core_alone_finds_a_bug_and_hands_it_over(tmp_path: Path) -> None:
    core = PartialCopy(tmp_path, PLUGINS)
    failed, *others = core.run(
        tmp_path,
        f"simulate --seed 1 --bug forgets-epoch {' '.join(short_run(tmp_path))}",
        "report results/latest",
        "pack results/latest",
        "shrink results/latest --runs 8 --jobs 1 --out small",
        "list systems",
    )
    failed.expect(1)
    for result in others:
        result.expect(0)
    assert list(tmp_path.glob("small/test_*.py"))
    assert HEAVY_LIBRARIES.isdisjoint(core.loaded)


@pytest.mark.lab
@pytest.mark.long_journey  # in CI, harness/campaign/test_on_hosts.py runs a campaign without the plug-ins
def test_the_core_alone_runs_a_campaign(tmp_path: Path) -> None:
    core = PartialCopy(tmp_path, PLUGINS)
    line = "campaign --system onethrone --hosts lab:3 --for 90s --jobs 1 --time-limit 20 --speedup 1 --seed 1 --json"
    (result,) = core.run(tmp_path, line)
    folder = tmp_path / result.expect(0, 2).json["folder"]
    assert (folder / "report.html").exists()
    assert list(folder.glob("runs/*/*/*/results.json"))
    assert HEAVY_LIBRARIES.isdisjoint(core.loaded)


@pytest.mark.lab
def test_a_default_run_loads_only_the_declarations_of_plug_ins(tmp_path: Path) -> None:
    whole = PartialCopy(tmp_path, without=())
    (result,) = whole.run(tmp_path, "run --hosts lab:3 --time-limit 20 --seed 1")
    result.expect(0, 2)
    assert (tmp_path / "results/latest/report.html").exists()
    declarations = {f"onethrone.plugins.{name}{module}" for name in PLUGINS for module in ("", ".plugin")}
    assert {name for name in whole.loaded if name.startswith("onethrone.plugins.")} <= declarations
    assert HEAVY_LIBRARIES.isdisjoint(whole.loaded)
