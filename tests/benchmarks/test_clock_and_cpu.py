"""The sizes of `clock` and `cpu-throttle` on real systems, measured from outside by a user without root.

Target: each is within 15 % or 10 ms of what was asked.
"""

from __future__ import annotations

import json
import shutil
import sys
import sysconfig
import tempfile
from pathlib import Path

import pytest

import onethrone
from tests.support import ordinary_user

pytestmark = pytest.mark.benchmark


@pytest.mark.parametrize("system", ["etcd", "nats", "zookeeper"])
def test_each_size_is_within_15_percent_or_10_ms(system: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)  # the repository may be where only root can read
        shutil.copytree(Path(onethrone.__file__).parent, folder / "onethrone")
        shutil.copy(Path(__file__).with_name("clock_and_cpu.py"), folder)
        ordinary_user.own(folder)
        path = f"{folder}:{sysconfig.get_path('purelib')}"
        argv = ["env", f"PYTHONPATH={path}", str(ordinary_user.python()), "clock_and_cpu.py"]
        done = ordinary_user.run(folder / "etc", folder, [*argv, system], 600)
    sys.stdout.write(done.stdout)
    assert done.returncode == 0, done.stderr
    sizes = [json.loads(line) for line in done.stdout.splitlines()]
    assert len(sizes) == 8
    for size in sizes:
        slack = max(0.15 * abs(size["asked"]), 10 if size["size"].endswith("_ms") else 0)
        assert size["measured"] == pytest.approx(size["asked"], abs=slack), size
