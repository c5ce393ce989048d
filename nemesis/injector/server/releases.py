"""Switches a server to another release, and verifies that its processes run that release.

The controller has uploaded each release's files next to the server's. A switch links them to the server's own paths, so
no file is ever half replaced, and switching back needs no upload. The *marks* of a release are the files and folders
that no other release has. A process runs the release if it executes or maps a mark, or has one among its arguments.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import Any

from onethrone.nemesis.injector import linux, sandbox
from onethrone.nemesis.injector.errors import Refused


def check(request: dict[str, Any]) -> None:
    """Raises Refused unless all the source files of an `upgrade` request exist on this host."""
    for field in ("files", "symlinks"):
        if not isinstance(request.get(field), dict):
            raise Refused('"%s" must be an object: path -> replacement' % field)
        for source in request[field].values():
            if not os.path.exists(source):
                raise Refused(
                    "release %s is not installed on this host: %s does not exist" % (request.get("version"), source)
                )


def switch(request: dict[str, Any]) -> list[str]:
    """Links the release's files to the server's paths, and returns those paths. Raises OSError."""
    for make_link, sources in ((os.link, request["files"]), (os.symlink, request["symlinks"])):
        for path, source in sources.items():
            os.makedirs(os.path.dirname(path), exist_ok=True)
            with contextlib.suppress(FileNotFoundError):
                os.unlink(path)
            make_link(source, path)
    return [*request["files"], *request["symlinks"]]


def mark_in_use(pids: list[int], marks: list[str], imports: bool) -> str | None:
    """Returns a path at or below one of `marks` that one of these processes uses, or None if there is none.

    Without marks, returns the first process's executable. With `imports`, an entry of PYTHONPATH is enough, because an
    imported Python module leaves no trace in /proc.
    """
    if not marks:
        return linux.program(pids[0]) if pids else None
    roots = tuple(os.path.realpath(mark) + "/" for mark in marks)
    paths = (path for pid in pids for path in _paths_of(pid, imports))
    return next((path for path in paths if (path + "/").startswith(roots)), None)


def _paths_of(pid: int, imports: bool) -> Iterator[str]:
    """Yields the paths that a process uses: its container image, its mapped files and its arguments.

    With `imports`, also yields the PYTHONPATH entries of a Python process.
    """
    folder = "/proc/%d/" % pid
    with contextlib.suppress(OSError):  # it has exited
        yield from sandbox.image_of(pid)
        yield from (line[line.index("/") :] for line in _read(folder + "maps").splitlines() if "/" in line)
        words = [part for word in _read(folder + "cmdline").split("\0") for part in word.split(":")]
        if imports and "python" in os.path.basename(os.readlink(folder + "exe")):
            variables = dict(entry.partition("=")[::2] for entry in _read(folder + "environ").split("\0"))
            words += variables.get("PYTHONPATH", "").split(":")
        yield from (os.path.realpath(os.path.join(folder + "cwd", word)) for word in words if word)


def _read(path: str) -> str:
    """Returns a file's content, decoded like a file name."""
    with open(path, "rb") as file:
        return os.fsdecode(file.read())
