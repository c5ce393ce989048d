"""Tells the sender of a pack how to send the local images that its run used."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from onethrone.harness.reproduce.pack.inputs import PackAdvice, Packing
from onethrone.harness.runs import programs
from onethrone.plugins.images import tools


class ImagePacking(Packing):
    """A pack never includes an image."""

    def advice(self, run: Path) -> PackAdvice:
        records = [record for record in programs.recorded(run) if record.is_local]
        how_to_send: dict[str, str | None] = {}
        for record in records:
            if record.origin == tools.container_init():  # Onethrone looks for one on the recipient's machine
                how_to_send[record.origin] = None
            elif record.source == "image" and not Path(record.origin).is_absolute():  # else it is already an archive
                how_to_send[record.origin] = _how_to_export(record.origin)
        return PackAdvice(how_to_send=how_to_send)


def _how_to_export(image: str) -> str:
    archive = re.sub(r"\W+", "-", image.rpartition("/")[2]) + ".tar"
    return (
        f"export this image with `docker save -o {archive} {shlex.quote(image)}` and send the file. "
        f"The recipient must run `docker load -i {archive}` (podman has the same commands)"
    )
