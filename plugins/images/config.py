"""The file `image.json` of an image's tree: the part of the image's configuration that says how to run it.

The keys are Docker's.  The values come from whoever made the image, so their types are checked, and each path is made
absolute and free of `..`.  A path may still lead through the image's links, and has to be resolved inside `rootfs`.
"""

from __future__ import annotations

import posixpath
from typing import Annotated, Any

import msgspec

from onethrone.harness.systems.packages.program_cache import ProgramTree, UnavailableProgram
from onethrone.harness.util.filesystem import files

FILE = "image.json"
Text = Annotated[str, msgspec.Meta(pattern=r"^[^\x00]*\Z")]
Count = Annotated[int, msgspec.Meta(ge=0, le=1 << 62)]


class Healthcheck(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """An image's HEALTHCHECK. `test` begins with CMD, CMD-SHELL or NONE. Times are in ns; 0 means Docker's default."""

    test: list[Text] | None = None
    interval: Count = 0
    timeout: Count = 0
    start_period: Count = 0
    retries: Count = 0


class ImageConfig(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """The settings that a Dockerfile gives an image. The keys of `exposed_ports` look like "2379/tcp"."""

    entrypoint: list[Text] | None = None
    cmd: list[Text] | None = None
    env: list[Text] | None = None
    user: Text = ""
    working_dir: Text = ""
    volumes: dict[Text, Any] | None = None
    exposed_ports: dict[Text, Any] | None = None
    stop_signal: Text = ""
    shell: list[Text] | None = None
    healthcheck: Healthcheck | None = None
    labels: dict[str, str] | None = None


class Image(msgspec.Struct, frozen=True):
    """The content of `image.json`. `digest` is the image's ID, as in "sha256:3f9a..."."""

    digest: str = ""
    os: str = ""
    architecture: str = ""
    config: ImageConfig = ImageConfig()


def decode(text: bytes, digest: str) -> Image:
    """Parses an image's untrusted configuration, checking types and normalizing paths. Raises msgspec.DecodeError."""
    document = msgspec.json.decode(text, type=dict[str, Any])
    settings = document.get("config") or {}
    if isinstance(settings, dict):  # Docker writes null for what is not set
        settings = {key: value for key, value in settings.items() if value is not None}
    image = msgspec.convert(document | {"digest": digest, "config": settings}, Image)
    config = msgspec.structs.replace(
        image.config,
        working_dir=image.config.working_dir and _absolute(image.config.working_dir),
        volumes={path: {} for path in map(_absolute, image.config.volumes or ()) if path != "/"} or None,
    )
    return msgspec.structs.replace(image, config=config)


def _absolute(path: str) -> str:
    """Returns the path as a normalized absolute path, without `..`."""
    return posixpath.normpath("/" + path.lstrip("/"))


def read(tree: ProgramTree) -> Image:
    """Returns the configuration of a fetched image. Raises UnavailableProgram if the file is corrupted."""
    if (image := files.read_record(tree.path / FILE, Image)) is None:
        raise UnavailableProgram(
            f"{tree.path / FILE} is corrupted", remedy=f"Move or delete {tree.path}, and try again."
        )
    return image
