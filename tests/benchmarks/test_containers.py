"""What containers cost: the time from the command to the first leader of etcd, with cached images.

Target: at most 1.5 times as long as the same system needs without containers.  etcd picks its first timeout, so the
runs take turns, and their medians count.
"""

from __future__ import annotations

import json
import statistics
from pathlib import Path

import pytest

from tests.benchmarks.first_lines import seconds_until
from tests.plugins.images import systems
from tests.support import images
from tests.support.processes import ONETHRONE

pytestmark = [pytest.mark.benchmark, pytest.mark.timeout(1800)]

STARTS = 7
SERVICE = """
  etcd{n}:
    image: {image}
    command: >-
      etcd --name etcd{n} --data-dir /data --logger zap
      --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://etcd{n}:2380
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd{n}:2379
      --initial-cluster etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380"""


def compare(name: str, folder: Path, contained: Path, plain: str | Path) -> None:
    def first_leader_s(system: str | Path) -> float:
        command = [*ONETHRONE, "run", "--system", str(system), "--hosts", "lab:3", "-v"]
        return seconds_until(command, " became leader", folder)

    first_leader_s(contained)  # fills the cache
    pairs = [(first_leader_s(contained), first_leader_s(plain)) for _ in range(STARTS)]
    with_s, without_s = (round(statistics.median(times), 2) for times in zip(*pairs, strict=True))
    print(json.dumps({"benchmark": f"first_leader_{name}", "with_s": with_s, "without_s": without_s}))
    assert with_s <= 1.5 * without_s


def test_an_image_in_a_system_file(tmp_path: Path) -> None:
    text = systems.ETCD.replace("/var/lib/etcd", "etcd")
    (tmp_path / "plain.toml").write_text(text)
    with images.registry() as served:
        (tmp_path / "image.toml").write_text(f'{text}[programs]\netcd = {{ image = "{served.push(images.etcd())}" }}')
        compare("image", tmp_path, tmp_path / "image.toml", tmp_path / "plain.toml")


def test_a_compose_file(tmp_path: Path) -> None:
    with images.registry() as served:
        image = served.push(images.etcd())
        services = "".join(SERVICE.format(n=n, image=image) for n in (1, 2, 3))
        (tmp_path / "compose.yaml").write_text(f"services:{services}\n")
        compare("compose", tmp_path, tmp_path / "compose.yaml", "etcd")
