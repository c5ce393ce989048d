"""The test that `shrink` writes for pysyncobj, run as a user would: by pytest, in a project of its own."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.harness.plan.file import load
from onethrone.harness.plan.written_schedule import complete
from onethrone.harness.reproduce.shrink_on_hosts import pytest_file
from tests.support.paths import TESTS
from tests.support.shrunk_tests import measured

pytestmark = [pytest.mark.lab, pytest.mark.pypi]

PLAN, SCHEDULE = TESTS / "findings" / "forgets-term.toml", TESTS / "findings" / "forgets-term.json"


def python(folder: Path, *arguments: object) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", *map(str, arguments)]
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=3600, check=False
    )


def run_pytest(test: Path, *options: str) -> subprocess.CompletedProcess[str]:
    return python(test.parent, "pytest", "-p", "onethrone.plugins.pytest.hooks", test.name, *options)


@pytest.mark.long_journey  # in CI, shrink_on_hosts/test_pytest_file.py runs the written test without hosts
def test_it_fails_on_the_bad_release(tmp_path: Path) -> None:
    """Every restart takes the servers of that release back to term 0, whatever the timing."""
    schedule = complete([{"type": "kill", "targets": "all", "for_s": 1.0}], servers=3, seed=7)
    test = pytest_file.write(load(PLAN), schedule, measured("epochs", 3, 3), "", tmp_path)
    done = run_pytest(test)
    assert (done.returncode, "epochs was violated" in done.stdout) == (1, True), done.stdout + done.stderr


@pytest.mark.long_journey
@pytest.mark.timeout(7200)
def test_it_comes_from_a_real_search_and_tells_the_releases_apart(tmp_path: Path) -> None:
    """By design, the bad release slips through in up to 5 % of the attempts."""
    for file in (PLAN, SCHEDULE):
        shutil.copy(file, tmp_path / ("plan.toml" if file == PLAN else "schedule.json"))
    options = ("--guarantee", "durability", "--failures", 2, "--tries", 3, "--budget", "6m", "--json")
    shrunk = python(tmp_path, "onethrone", "shrink", "schedule.json", "--out", "small", *options)
    assert shrunk.returncode == 0, shrunk.stderr
    written = tmp_path / json.loads(shrunk.stdout)["test"]
    test = shutil.copytree(written.parent, tmp_path / "project") / written.name
    bad = run_pytest(test)
    assert (bad.returncode, "durability was violated" in bad.stdout) == (1, True), bad.stdout
    good = run_pytest(test, "--onethrone-system", "pysyncobj@0.3.17")
    assert good.returncode == 0, good.stdout
