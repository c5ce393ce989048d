"""Refuses to build from a checkout whose links are plain files.  The wheel would build, and hold almost nothing."""

import runpy
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class RequireLinks(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        for name in runpy.run_path(f"{self.root}/onethrone/__init__.py")["FOLDERS"]:
            if not Path(self.root, "onethrone", name, "__init__.py").is_file():
                self.app.abort(
                    f"onethrone/{name} must be a symbolic link to ../{name}, and is not in this checkout: "
                    "clone with `git clone -c core.symlinks=true`, or build from the source distribution"
                )
