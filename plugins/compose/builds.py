"""Finds the images of services that have `build`. The user builds them, with any version of Compose."""

from __future__ import annotations

import os
import shlex
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from onethrone.plugins.compose.copies import Header
from onethrone.plugins.compose.model import Model
from onethrone.plugins.images import sources, tools


def command(model: Model, header: Header) -> str:
    """Returns the command that builds the images of the original Compose file, or "" if no service has `build`."""
    if not any(entry.build for entry in model.services.values()):
        return ""
    if header.overrides:  # Compose finds them again only in the project's folder, and without -f
        folder = header.folder or os.path.dirname(header.origin)
        return shlex.join(["env", "-C", folder, *tools.users_compose(), "build"])
    return shlex.join([*tools.users_compose(), "-f", header.origin, "build"])


def name_images(project: dict[str, Any]) -> list[str]:
    """Sets the `image` of each service that only Compose 1 has built, in place. Returns notes on ignored images.

    Without `image`, Compose 1 names an image PROJECT_SERVICE, and later versions name it PROJECT-SERVICE.
    """

    def name_image(service: str) -> list[str]:
        old, new = f"{project['name']}_{service}", f"{project['name']}-{service}"
        if not sources.is_stored(old):
            return []
        if sources.is_stored(new):
            return [f"the image {old} from Compose 1 is ignored, because {new} exists; remove the outdated image"]
        project["services"][service]["image"] = old
        return []

    unnamed = [name for name, entry in project["services"].items() if "build" in entry and not entry.get("image")]
    with ThreadPoolExecutor() as pool:  # if the engine hangs, each question takes a minute
        return [note for notes in pool.map(name_image, unnamed) for note in notes]
