"""The program source `image`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager

from onethrone.extension import NO_PARTS, Parts
from onethrone.harness.systems.packages import uploads
from onethrone.harness.systems.packages.program_cache import ProgramTree
from onethrone.harness.systems.packages.source import FetchedProgram, FetchRequest, ProgramSource
from onethrone.plugins.images import sources
from onethrone.plugins.images.plan import ImagesPart
from onethrone.systems import Program


class ImageFetcher(ProgramSource):
    """Fetches a container image from a registry, or unpacks the image archive at an absolute path."""

    title = "image"
    has_commands = False
    has_digests = True

    def fetched(self, request: FetchRequest) -> AbstractContextManager[ProgramTree]:
        """Unpacks the image, with the digest that the plan's `images` has for it."""
        pinned = request.pins.get(ImagesPart) or ImagesPart()
        return sources.fetched(request.program.origin, request.host.machine, pinned.images, request.program.build)

    def problems(self, program: Program) -> Iterator[str]:
        """Yields the mistakes in the image's reference."""
        yield from sources.problems(program.origin)

    def releases(self, program: Program) -> tuple[str, ...]:
        """Returns the values of `{version}` in the image's name for which a tag or an archive exists."""
        image = program.origin
        if "{version}" not in image:
            return ()
        return uploads.list_releases(image) if image.startswith("/") else sources.list_releases(image)

    def describe(self, program: Program) -> str:
        """Names the image."""
        return f"the image {program.origin}"

    def pins(self, installed: Sequence[FetchedProgram], upgrades: Sequence[FetchedProgram]) -> Parts:
        """Returns `TAG@DIGEST` for each tag that a registry resolved, as the plan's `images`."""
        images = {(request.program.origin, tree.version) for request, tree in installed}
        pinned = sorted(f"{image}@{digest}" for image, digest in images if digest and "@" not in image)
        return Parts(ImagesPart(tuple(pinned))) if pinned else NO_PARTS
