"""The injector's view of a server's container, which `plugins.images.container_on_host` starts and describes.

The key `container` of a server's definition is the container's folder. The launcher keeps `status.json` there:

    {"relay": [pid, started], "init": [pid, started], "stop_signal": 15}        or {"failed": "why"}

`relay` copies the container's output to the log, and `init` is the container's process 1.
"""

from __future__ import annotations

import contextlib
import json
import os
from typing import Any

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.host_code import HostCode
from onethrone.nemesis.injector.sandbox import ServerSandbox


class ServerContainer(ServerSandbox):
    """A server's container, whose status file is in `folder`."""

    end_s = 3.0  # a container's process 1 ignores SIGTERM unless it has a handler
    needs_polling = True

    def __init__(self, folder: str) -> None:
        self._path = os.path.join(folder, "status.json")

    def _status(self) -> dict[str, Any]:
        """Returns the content of `status.json`, or {} if it is missing or unreadable."""
        with contextlib.suppress(OSError, ValueError), open(self._path, encoding="utf-8") as file:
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
        if failure:
            os.unlink(self._path)
        return failure or None


HOST_CODE = HostCode(sandboxes={"container": ServerContainer})
