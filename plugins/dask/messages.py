"""The MessagePack messages between a controller and a runner: one `Kit`, then `RemoteRequest`s, each with a reply."""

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
"""Maximum total size, before compression, of the user's files, and also of the files of one job."""


class PackedFile(msgspec.Struct, array_like=True):
    """A file, symbolic link or folder in a message. `data` is the compressed content, or link target."""

    mode: int
    data: bytes = b""

    @classmethod
    def of(cls, content: bytes, mode: int = stat.S_IFREG | 0o644) -> PackedFile:
        """Compresses `content` into a file for sending."""
        return cls(mode, zlib.compress(content, 1))

    def content(self) -> bytes:
        """Returns the decompressed content. Raises OSError if it is corrupted or too large."""
        stream = zlib.decompressobj()
        try:
            content = stream.decompress(self.data, BYTES_MAX + 1)
        except zlib.error:
            content = b""
        if not stream.eof:
            raise OSError(errno.EBADMSG, "a transferred file is corrupted or too large")
        return content


Files = dict[bytes, PackedFile]
"""Files by their relative path."""


class Kit(msgspec.Struct):
    """The plan and files that a runner needs from the controller (`plugins.dask.mirror`). Paths are
    absolute.
    """

    campaign: bytes
    cwd: bytes
    home: bytes
    plan: str
    files: Files
    named: list[bytes]
    """The paths that a plan or a system file may name."""
    secrets: dict[str, str] = {}
    """The environment variables that plug-ins pass on (`SystemInputs.secret_variables`)."""


class Order(msgspec.Struct):
    """A run to start, with the files of its folder."""

    id: str
    files: Files
    plan: str
    length_s: float
    left_s: float
    """The seconds until the run's final reads should begin. Two machines have no common clock for a deadline."""


class RemoteRequest(msgspec.Struct):
    """A message from the controller to a runner, with the jobs to start and to stop."""

    start: list[Order] = []
    stop: dict[str, str] = {}
    """Why to stop a job, by its id."""
    kill: list[str] = []
    """The ids of the jobs whose runs are to be killed. The runner then checks what they recorded."""


class Finished(msgspec.Struct):
    """A job that has ended and was checked: its exit code, `why` it was stopped, and the files in its folder."""

    id: str
    code: int = 0
    why: str = ""
    files: Files = {}
    lost: str = ""
    """Why the job has no result and must run again. Empty if it has a result."""


class RemoteReply(msgspec.Struct):
    """A runner's answer to a request: the jobs that have finished, and whether it can take more."""

    finished: list[Finished] = []
    has_room: bool = False
    """Whether one more run may start."""
    problem: str = ""
    """Why this machine takes no runs on hosts."""


def code_digest() -> bytes:
    """Returns a hash of Onethrone's source files, to check that two machines have the same version."""
    package, digest = Path(onethrone.__path__[0]), hashlib.sha256()
    for part in onethrone.FOLDERS:
        for path in sorted(path for pattern in ("*.py", "*.toml") for path in (package / part).rglob(pattern)):
            digest.update(path.read_bytes())
    return digest.digest()


def unpack(files: Files, folder: Path) -> None:
    """Writes the files, in order, into a folder that contains no symbolic links. Raises OSError.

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
