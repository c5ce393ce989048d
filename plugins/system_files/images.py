"""Supports system files whose `[programs]` name a container image, in which the server or the candidate then runs.

The rules:

1.  A file has at most one image. Without `start`, the container runs the image's own entrypoint and command.
2.  `user` is a user of the image. The default is the image's own.
3.  Commands run in the image's working directory, unless the file uses Onethrone's working directory. That directory
    is mounted in the container at the same path as on the host.
4.  Without a `data_dir` in our working directory, disk faults hit the container's volumes and its writable layer.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.images.containers import Container, Volume
from onethrone.plugins.system_files.commands_on_host import WORKING_DIRECTORY
from onethrone.systems import Program


def image_of(programs: Mapping[str, Program]) -> Program | None:
    """Returns the first program that is a container image, or None if there is none."""
    return next((program for program in programs.values() if program.origin_in("image")), None)


def problems(programs: Mapping[str, Program], log_files: Sequence[str]) -> Iterator[Problem]:
    """Yields the mistakes in a file's use of images: more than one image, or a log file inside the image."""
    names = [name for name, program in programs.items() if program.origin_in("image")]
    for name in names[1:]:
        yield Problem("programs", name, f"only one program can be an image, and {names[0]} already is one")
    if names and any(name.startswith("/") for name in log_files):
        yield Problem(
            "",
            "log_files",
            "files inside the image cannot be read; log to stdout, or to a path in the working directory",
        )


def container_of(programs: Mapping[str, Program], user: str, directory: str, *, uses_folder: bool) -> Container | None:
    """Returns the container that runs the image among `programs`, or None if no program is an image.

    `directory` is the run's folder on the host. Uploaded programs are mounted read-only. Commands run in Onethrone's
    working directory if there are uploads or `uses_folder` is true, and otherwise in the image's own.
    """
    image = image_of(programs)
    if image is None:
        return None
    uploads = [f"{directory}/programs/{name}" for name, program in programs.items() if program.upload]
    return Container(
        image=image.origin,
        name=image.name,
        user=user,
        working_dir=f"{directory}/{WORKING_DIRECTORY}" if uses_folder or uploads else "",
        volumes=[Volume(target=path, host_path=path, read_only=True) for path in uploads],
    )


def with_folder(container: Container, directory: str) -> Container:
    """Returns a copy of the container that mounts the working directory of the run's folder `directory`."""
    folder = f"{directory}/{WORKING_DIRECTORY}"
    return replace(container, volumes=[*container.volumes, Volume(target=folder, host_path=folder)])
