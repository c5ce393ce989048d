"""What the injector must know about a server that runs in its own namespaces, with its own root file system."""

from __future__ import annotations

import os
import re
from typing import NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.errors import Refused


class ServerSandbox:
    """Whatever a plug-in has put around a server's processes. These defaults are for a server without a sandbox."""

    end_s: float | None = None
    """If set, the seconds between SIGTERM and SIGKILL at the end of a run."""
    needs_polling = False
    """Whether the injector has to poll even a supporting service without a health check."""

    @property
    def init(self) -> linux.Identity | None:
        """The sandbox's process 1, which leads a process group, or None if it is not running."""
        return None

    def stop(self) -> bool:
        """Asks the server to stop gracefully. Returns False to have the injector signal its processes instead."""
        return False

    def has_output(self) -> bool:
        """Returns True if output may still be on its way to the log, after the server's processes are gone."""
        return False

    def pop_failure(self) -> str | None:
        """Returns why the sandbox itself failed to start and forgets that, or None if it did not fail."""
        return None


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
