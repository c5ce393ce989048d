"""Recognizes the names of Compose files."""

from __future__ import annotations

import os

from onethrone.harness.systems import registry
from onethrone.plugins.compose.plugin import SUFFIXES


def is_compose(name: str) -> bool:
    """Returns True for the path of a Compose file, or of a system file that refers to one. Nothing is validated."""
    return "compose" in registry.plugins_of(name)


def is_compose_file(path: str | os.PathLike[str]) -> bool:
    """Returns True if the path has the suffix of a Compose file. The file is not opened."""
    return os.fspath(path).endswith(SUFFIXES)
