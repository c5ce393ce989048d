"""What happens to packages that were written for release 0.6."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.hosts.provision import registry as hosts
from onethrone.harness.plan import custom
from onethrone.harness.systems import registry as systems


@pytest.mark.parametrize(
    ("group", "look_up"),
    [
        ("onethrone.systems", systems.load),
        ("onethrone.hosts", hosts.provisioner),
        ("onethrone.guarantees", lambda name: custom.load(name, "guarantee")),
        ("onethrone.workloads", lambda name: custom.load(name, "workload")),
    ],
)
def test_a_name_in_an_old_entry_point_group_says_which_package_to_update(
    group: str, look_up: Callable[[str], object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    info = tmp_path / "acme-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Name: acme\nVersion: 1\n")
    (info / "entry_points.txt").write_text(f"[{group}]\nthing = acme:Thing\n")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(UsageError, match=rf"the package acme declares 'thing' in .* {group},.* onethrone\.plugins"):
        look_up("thing")
    with pytest.raises(UsageError, match=r"unknown|is installed"):
        look_up("other")
