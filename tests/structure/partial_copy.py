"""An installation from which some plug-ins' folders were deleted. Their entry points remain."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

from tests.journeys.command import CommandResult
from tests.support.paths import ROOT

_RUN_COMMANDS = """
import json, runpy, shlex, sys

onethrone = runpy.run_path(sys.argv[1])["onethrone"]
results = [onethrone(*shlex.split(line)) for line in sys.argv[2:]]
files = {name: getattr(module, "__file__", None) for name, module in list(sys.modules.items())}
print(json.dumps([results, files]))
"""


class PartialCopy:
    """Onethrone without some plug-ins. It consists of links, so it uses the bytecode of the checkout."""

    def __init__(self, folder: Path, without: Collection[str]) -> None:
        self.site = folder / "site"
        self.loaded: dict[str, str | None] = {}
        """The file of each module that the last `run` imported."""
        _link_entries(ROOT / "onethrone", self.site / "onethrone", ["plugins"])
        _link_entries(ROOT / "plugins", self.site / "onethrone/plugins", without)

    def run(self, cwd: Path, *lines: str) -> list[CommandResult]:
        """Runs command lines one after the other, in one new process."""
        command = [sys.executable, "-P", "-c", _RUN_COMMANDS, str(ROOT / "tests/journeys/command.py"), *lines]
        # Without a kubeconfig, a dry run cannot contact a cluster of yours.
        environment = os.environ | {"PYTHONPATH": str(self.site), "KUBECONFIG": os.devnull}
        results, self.loaded = json.loads(subprocess.check_output(command, cwd=cwd, env=environment, timeout=500))
        assert self.loaded["onethrone"] == str(self.site / "onethrone/__init__.py")
        return [CommandResult(*result) for result in results]


def _link_entries(source: Path, target: Path, without: Collection[str]) -> None:
    target.mkdir(parents=True)
    for entry in source.iterdir():
        if entry.name not in without:
            (target / entry.name).symlink_to(entry)
