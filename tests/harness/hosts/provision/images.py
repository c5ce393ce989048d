"""The container image that tests make hosts from."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.hosts.provision.images import Recipe


def image_of(recipe: Recipe) -> Path:
    """`make test-all` has built the default one, if this machine reaches a mirror of Debian."""
    try:
        return recipe.folder()
    except UsageError as error:
        pytest.skip(f"hosts of the image {recipe.name} are not tested: {error}")
