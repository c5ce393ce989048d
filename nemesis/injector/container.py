"""A server's container, as the injector sees it.  `harness.systems.container_on_host` starts it, and has the model.

A server's definition has the container's folder as `container`.  There, the launcher keeps `status.json`:

    {"relay": [pid, started], "init": [pid, started], "stop_signal": 15}        or {"failed": "why"}

`relay` copies the container's output to the log, and `init` is its process 1.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from typing import Any, NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.errors import Refused


class Container:
    """Without a `folder`, the server has no container, and nothing here has an effect."""

    def __init__(self, folder: str | None) -> None:
        self._path = folder and os.path.join(folder, "status.json")

    def _status(self) -> dict[str, Any]:
        with contextlib.suppress(OSError, ValueError):
            if self._path:
                with open(self._path, encoding="utf-8") as file:
                    return dict(json.load(file))
        return {}

    def _living(self, role: str) -> linux.Identity | None:
        process = linux.Identity(*self._status().get(role, (0, 0)))
        return process if linux.alive(process) else None

    @property
    def init(self) -> linux.Identity | None:
        """Process 1, while it runs.  It leads a process group."""
        return self._living("init")

    def stop(self) -> bool:
        """Send process 1 its stop signal, as Docker does.  False if there is no such process."""
        if init := self.init:
            linux.send(init, self._status().get("stop_signal", 0))
        return init is not None

    def has_output(self) -> bool:
        """Whether lines may still be on their way to the log.  Call this once the server's processes are gone."""
        return self._living("relay") is not None

    def pop_failure(self) -> str:
        """Why we could not start it; empty if we could."""
        failure = str(self._status().get("failed", ""))
        if failure and self._path:
            os.unlink(self._path)
        return failure


class Layers(NamedTuple):
    """The two folders of which an overlay makes a container's root."""

    writable: str
    image: str

    def below(self, path: str) -> str:
        """The file in the writable layer that a path through /proc stands for.  Raises OSError and Refused.

        The overlay gives it another device, and only the name tells which file it is.
        """
        descriptor = os.open(path, os.O_PATH)
        try:
            name = os.readlink("/proc/self/fd/%d" % descriptor)
            real = os.path.realpath(self.writable) + name
            if os.path.exists(real) and os.path.realpath(real) == real:
                return real
            if os.readlink("/proc/self/fd/%d" % descriptor) not in (name, name + " (deleted)"):
                raise Refused("it renames a file while syncing that file")
            raise FileNotFoundError(path)
        finally:
            os.close(descriptor)

    def is_of_image(self, path: str) -> bool:
        """Whether this file of the writable layer covers one of the image."""
        name = os.path.relpath(path, os.path.realpath(self.writable))
        return not name.startswith("../") and os.path.isfile(os.path.join(self.image, name))


def image_of(pid: int) -> list[str]:
    """The folder of the image in which the process runs, if it does."""
    with open("/proc/%d/mountinfo" % pid, "rb") as mounts:
        roots = [line for line in mounts if line.split()[4] == b"/" and is_inside(pid)]
    return [os.fsdecode(folder) for root in roots for folder in re.findall(rb"lowerdir=([^,]+)", root)]


def is_inside(pid: int) -> bool:
    """Whether the process has a PID namespace below ours, as those of a container do."""
    try:
        return os.readlink("/proc/%d/ns/pid" % pid) != os.readlink("/proc/self/ns/pid")
    except OSError:
        return False
