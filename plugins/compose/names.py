"""Recognizes the names of Compose files."""

from __future__ import annotations

from onethrone.harness.systems import registry


def is_compose(name: str) -> bool:
    """Returns True for the path of a Compose file, or of a system file that refers to one. Nothing is validated."""
    return "compose" in registry.plugins_of(name)
