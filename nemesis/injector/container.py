"""The injector's view of a server's container, which `plugins.images.container_on_host` starts and describes.

The key `container` of a server's definition is the container's folder. The launcher keeps `status.json` there:

    {"relay": [pid, started], "init": [pid, started], "stop_signal": 15}        or {"failed": "why"}

`relay` copies the container's output to the log, and `init` is the container's process 1.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from typing import Any, NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.errors import Refused


class ServerContainer:
    """A server's container, whose status file is in `folder`.

    For a server without a container, `folder` is None and the methods do nothing.
    """

    def __init__(self, folder: str | None) -> None:
        self._path = folder and os.path.join(folder, "status.json")

    def _status(self) -> dict[str, Any]:
        """Returns the content of `status.json`, or {} if it is missing or unreadable."""
        with contextlib.suppress(OSError, ValueError):
            if self._path:
                with open(self._path, encoding="utf-8") as file:
                    return dict(json.load(file))
        return {}

    def _living(self, role: str) -> linux.Identity | None:
        """Returns the container's "init" or "relay" process, or None if that process is not running."""
        process = linux.Identity(*self._status().get(role, (0, 0)))
        return process if linux.alive(process) else None

    @property
    def init(self) -> linux.Identity | None:
        """The container's process 1, which leads a process group, or None if it is not running."""
        return self._living("init")

    def stop(self) -> bool:
        """Sends process 1 its stop signal, as Docker does. Returns False if there is no such process."""
        if init := self.init:
            linux.send(init, self._status().get("stop_signal", 0))
        return init is not None

    def has_output(self) -> bool:
        """Returns True if the relay may still be copying output to the log.

        Call this once the server's processes are gone.
        """
        return self._living("relay") is not None

    def pop_failure(self) -> str | None:
        """Returns why the container failed to start and deletes that record, or None if it did not fail."""
        failure = str(self._status().get("failed", ""))
        if failure and self._path:
            os.unlink(self._path)
        return failure or None


class Layers(NamedTuple):
    """The two folders that an overlay mount combines into a container's root file system."""

    writable: str
    image: str

    def writable_path(self, path: str) -> str:
        """Translates a path that leads through /proc into the container to its path in the writable layer.

        The overlay reports a different device for the file, so only its name can identify it. Raises FileNotFoundError
        if the writable layer has no such file, and Refused if the file is being renamed.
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

    def is_from_image(self, path: str) -> bool:
        """Returns True if the image also has a file at this path of the writable layer."""
        name = os.path.relpath(path, os.path.realpath(self.writable))
        return not name.startswith("../") and os.path.isfile(os.path.join(self.image, name))


def image_of(pid: int) -> list[str]:
    """Returns the image folder (the overlay's `lowerdir`) of a process in a container, or [] for other processes."""
    with open("/proc/%d/mountinfo" % pid, "rb") as mounts:
        roots = [line for line in mounts if line.split()[4] == b"/" and is_in_container(pid)]
    return [os.fsdecode(folder) for root in roots for folder in re.findall(rb"lowerdir=([^,]+)", root)]


def is_in_container(pid: int) -> bool:
    """Returns True if the process is in a different PID namespace than we are, as in a container."""
    try:
        return os.readlink("/proc/%d/ns/pid" % pid) != os.readlink("/proc/self/ns/pid")
    except OSError:
        return False
