"""The plug-ins' code in the injector's archive."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.harness.hosts.injector_archive import HOST_CODE, injector_archive


@pytest.mark.slow
@pytest.mark.needs_plugins
@pytest.mark.parametrize("plugin", ["", *sorted({plugin for plugin, _ in HOST_CODE.installed()})])
def test_host_code_loads_from_the_archive_alone_and_only_if_it_was_asked_for(plugin: str, tmp_path: Path) -> None:
    archive = tmp_path / "injector.pyz"
    archive.write_bytes(injector_archive([plugin] if plugin else []))
    script = "from onethrone.nemesis.injector import daemon, host_code; print(any(host_code.in_archive()))"
    output = subprocess.check_output(
        [sys.executable, "-S", "-c", script], env={"PYTHONPATH": str(archive)}, cwd=tmp_path, text=True
    )
    assert output.strip() == str(bool(plugin))
