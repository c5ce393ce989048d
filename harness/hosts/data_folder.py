"""A folder of a host, fetched whole: what its server left on its disk.

It comes as one compressed archive, over one command.  A host may send anything, so what arrives is bounded: only plain
files are taken, out of the folder itself and no other, and no more than `MAX_BYTES` of them all together.
"""

from __future__ import annotations

import io
import shutil
import tarfile
import zlib
from pathlib import Path

from onethrone.harness import HostError
from onethrone.harness.hosts.ssh.remote import Remote

MAX_BYTES = 48 << 20
ARCHIVE_MAX_BYTES = MAX_BYTES + (8 << 20)
"""With the headers and the padding of each file."""

_SEND = """
kib=$(du -sk -- "$1" | cut -f1) || exit 1
test "$kib" -le "$2" || { echo "it has $((kib / 1024)) MiB, and $(($2 / 1024)) are the limit" >&2; exit 1; }
tar -C "$1" -czf - .
"""


def fetch(remote: Remote, path: str, local: Path, deadline_s: float) -> None:
    """Copies the files in the folder `path` into a new folder `local`, or leaves none.  Raises HostError."""
    argv = ["sh", "-c", _SEND, "sh", path, str(MAX_BYTES >> 10)]
    packed = remote.run(argv, deadline_s=deadline_s, idempotent=True).stdout
    try:
        local.mkdir()
        _unpack(packed, local)
    except (OSError, tarfile.TarError, zlib.error, ValueError) as error:
        shutil.rmtree(local, ignore_errors=True)
        raise HostError(remote.name, f"cannot save a copy of {path} in {local}: {error}") from None


def _unpack(packed: bytes, local: Path) -> None:
    gzip = zlib.decompressobj(wbits=31)
    data = gzip.decompress(packed, ARCHIVE_MAX_BYTES)
    if gzip.unconsumed_tail:
        raise ValueError("the archive is larger than the host reported")
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
        for member in archive:
            name = member.name.removeprefix("./")
            file = archive.extractfile(member) if member.isreg() and "/" not in name and name != ".." else None
            if file is not None:
                (local / name).write_bytes(file.read())
