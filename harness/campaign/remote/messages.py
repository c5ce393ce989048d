"""What travels between a controller and a runner, as MessagePack: one `Kit`, then `Request`s, each with its `Reply`."""

from __future__ import annotations

import errno
import hashlib
import os
import stat
import zlib
from pathlib import Path

import msgspec

import onethrone

BYTES_MAX = 256 << 20
"""Maximum size of the user's files, and of those of one job, before compression."""


class File(msgspec.Struct, array_like=True):
    """A file, a link or a folder.  `data` is its content or its target, compressed."""

    mode: int
    data: bytes = b""

    @classmethod
    def of(cls, content: bytes, mode: int = stat.S_IFREG | 0o644) -> File:
        return cls(mode, zlib.compress(content, 1))

    def content(self) -> bytes:
        """Raises OSError."""
        stream = zlib.decompressobj()
        try:
            content = stream.decompress(self.data, BYTES_MAX + 1)
        except zlib.error:
            content = b""
        if not stream.eof:
            raise OSError(errno.EBADMSG, "a transferred file is corrupted or too large")
        return content


Files = dict[bytes, File]
"""By relative path."""


class Kit(msgspec.Struct):
    """What a runner needs of the controller's machine (`harness.campaign.remote.mirror`).  Paths are absolute."""

    campaign: bytes
    cwd: bytes
    home: bytes
    plan: str
    files: Files
    named: list[bytes]
    """The paths that a plan or a system file may name."""
    secrets: str = ""
    """Those of Compose files, which the runner keeps in its environment."""


class Order(msgspec.Struct):
    """A run to start, with the files of its folder."""

    id: str
    files: Files
    plan: str
    length_s: float


class Request(msgspec.Struct):
    start: list[Order] = []
    stop: dict[str, str] = {}
    """Why to stop a job, by its id."""


class Finished(msgspec.Struct):
    """A job that has ended and is judged: the exit code and `why` of its child, and its folder."""

    id: str
    code: int = 0
    why: str = ""
    files: Files = {}
    lost: str = ""
    """Why it has no result, and is to run again."""


class Reply(msgspec.Struct):
    finished: list[Finished] = []
    has_room: bool = False
    """Whether one more run may start."""
    problem: str = ""
    """Why this machine takes no runs on hosts."""


def code_digest() -> bytes:
    """Differs between two installations whose sources differ."""
    package, digest = Path(onethrone.__path__[0]), hashlib.sha256()
    for part in ("harness", "nemesis", "checker", "node"):
        for path in sorted(path for pattern in ("*.py", "*.toml") for path in (package / part).rglob(pattern)):
            digest.update(path.read_bytes())
    return digest.digest()


def unpack(files: Files, folder: Path) -> None:
    """Write the files below a folder that has no links, in their order.  Raises OSError.

    Links are made last, so that nothing is written through one.
    """
    paths = {}
    for name, file in files.items():
        path = Path(os.fsdecode(name))
        if path.is_absolute() or ".." in path.parts or not path.parts or b"\0" in name:
            raise OSError(errno.EBADMSG, f"{name!r} is not a valid path inside the target folder")
        paths[folder / path] = file
    for directory in {path if stat.S_ISDIR(file.mode) else path.parent for path, file in paths.items()}:
        directory.mkdir(parents=True, exist_ok=True)
    for path, file in paths.items():
        if stat.S_ISREG(file.mode):
            path.write_bytes(file.content())
            path.chmod(file.mode & 0o777 | 0o600)
    for path, file in paths.items():
        if stat.S_ISLNK(file.mode):
            path.symlink_to(os.fsdecode(file.content()))
