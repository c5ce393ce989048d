"""A server's container, as the injector sees it.  `harness.systems.container_on_host` starts it, and has the model.

A server's definition has the container's folder as `container`.  There, the launcher keeps `status.json`:

    {"relay": [pid, started], "init": [pid, started], "stop_signal": 15}        or {"failed": "why"}

`relay` copies the container's output to the log, and `init` is its process 1.
"""

from __future__ import annotations

import contextlib
import json
import os
from typing import Any

from onethrone.nemesis.injector import linux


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

    def stop(self) -> bool:
        """Send process 1 its stop signal, as Docker does.  False if there is no such process."""
        if init := self._living("init"):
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


def is_inside(pid: int) -> bool:
    """Whether the process has a PID namespace below ours, as those of a container do."""
    try:
        return os.readlink("/proc/%d/ns/pid" % pid) != os.readlink("/proc/self/ns/pid")
    except OSError:
        return False
