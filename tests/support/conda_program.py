"""Runs the newest release of a program from conda-forge, for tools that Debian and PyPI do not have.

For example: `python -m tests.support.conda_program actionlint ci.yml`.
"""

from __future__ import annotations

import platform
import subprocess
import sys

from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.plugins.conda import conda


def main(name: str, *arguments: str) -> int:
    """Runs the program from the package of the same name, and returns its exit code."""
    here = HostPlatform(platform.machine(), platform.python_version(), platform.libc_ver()[1])
    with conda.fetched(name, "", here) as tree:
        return subprocess.call([tree.path / "bin" / name, *arguments], timeout=600)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
